//! Makes a cache a site: the resolver follows the inventories of a hub.
//!
//! ```text
//!  hub ◄─one open request─► link ──inventories──► follower ──► quarantines and purges
//!                             ▲                      ├──► downloads ──► one log entry per release
//!                             └───────report─────────┴──► deletions
//! ```
//!
//! The wanted state is in memory, and only for repositories with work left. A new follower asks again from the last
//! cursor that was carried out in full. Only one task commits changes, and the apply refuses those of an earlier
//! follower, so a late proposal cannot undo a newer one.
//!
//! Reading order: `link`; `writer`; `orders`; `images`; `plan`; `releases`; `follower`.

mod follower;
mod images;
mod link;
mod orders;
mod plan;
mod releases;
mod writer;

pub(crate) use follower::run;
pub(crate) use link::check_hub;
