//! The side of a hub. `follow` in `portolan-registry-upstreams` is that of a site.
//!
//! ```text
//!  site ──request with its report──► waits for a revision ──► inventory, shared by equal requests
//!                 └──► reports of this node ──every 10 s──► state ──► list of sites
//! ```
//!
//! A hub lists the current state of each changed repository instead of replaying events. So the first contact, a push
//! and the return after months take the same path, and the hub keeps no queue for a site.
//!
//! Reading order: `inventory`; `waiting`; `reports`; `listing`; `hub`.

mod hub;
mod inventory;
mod listing;
mod reports;
mod telemetry;
mod waiting;

pub use hub::Hub;
pub use listing::{SiteReport, SiteState, SitesReport, SitesSubject};
pub use waiting::CompressedInventory;
