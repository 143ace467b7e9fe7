//! Makes a cache a site: the resolver follows the inventories of a hub.
//!
//! ```text
//!  hub ◄─one open request─► link ──inventories──► follower ◄──► plan::decide
//!                             ▲                      ├──► steps: orders, moves, deletions
//!                             └───────report─────────┴──► fetches
//! ```
//!
//! All decisions are in `plan`, which does no IO. The other modules carry them out, and return the results as events.
//!
//! The open work is in memory. A new follower asks again from the last cursor that was carried out in full. Only one
//! task commits changes, and the apply refuses those of an earlier follower, so a late proposal cannot undo a newer one.
//!
//! Reading order: `plan`; `writer`; `link`; `steps`; `fetches`; `follower`.

mod disk;
mod fetches;
mod follower;
mod link;
mod plan;
mod steps;
mod writer;

pub(crate) use follower::run;
pub(crate) use link::check_hub;
