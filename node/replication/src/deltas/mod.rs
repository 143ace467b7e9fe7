//! Sends a blob as its difference from a *base*: an earlier blob that both sides have. `portolan-delta` has the format.
//!
//! ```text
//!  receiver ──candidates──► sender: chooses the base by content
//!  its base + segments ◄─── encodes
//!     └──► verified chunks ──► partial file ◄── an ordinary transfer adds whatever is missing
//! ```
//!
//! So each failure only ends the delta. Both sides read their base within their own region.
//!
//! Reading order: `node`, `bases`, `coding`; for regions `links`, `sender`, `receiver`; for sites `cache`, `offers`.

mod bases;
mod cache;
mod coding;
mod links;
mod node;
mod offers;
mod receiver;
mod sender;

pub use cache::{DeltaOffer, EncodedDelta};
pub use coding::DeltaRebuilder;
pub(crate) use links::LinkMeasurement;
pub(crate) use node::NearbyBlobs;
pub use node::{DeltaOutcome, Deltas, MAX_CANDIDATES, SizedBlob};
pub(crate) use sender::with_heartbeat;
