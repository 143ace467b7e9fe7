//! The side of a hub. `follow` in `portolan-registry-upstreams` is that of a site.
//!
//! ```text
//!  site ──request with its report──► waits for a revision ──► inventory, shared by equal requests
//!                 └──► reports of this node ──every 10 s──► state ──► list of sites
//! ```
//!
//! A hub lists the current state of what has changed instead of replaying events, and keeps no queue for a site. Its log
//! of changes only narrows that list: where the log ends, a site gets each changed repository as a whole.
//!
//! Reading order: `selection`; `inventory`; `waiting`; `reports`; `listing`; `hub`.

mod hub;
mod inventory;
mod listing;
mod reports;
mod selection;
mod telemetry;
mod waiting;

pub use hub::Hub;
pub use listing::{SiteReport, SiteState, SitesReport, SitesSubject};
pub use selection::InventorySelection;
pub use waiting::CompressedInventory;
