//! Access to the replicated state, which all use cases share.
//!
//! - `reader`: views of the required freshness; `staleness`: the mark of responses without a leader.
//! - `long_reads`: reads that take long, with a limit on their number; `shared_pass`: those that no request awaits.
//! - `writer`: proposals with a deadline; `fence`: waits until the other nodes have applied a change.
//! - `intents`: waits before a leased tag changes; `regional`: checks for blobs that stay in the region.
//! - `services`: all of these for one node.

mod fence;
mod intents;
mod long_reads;
mod reader;
mod regional;
mod services;
mod shared_pass;
mod staleness;
mod writer;

pub use fence::ChangeFence;
pub use intents::IntentWaits;
pub use long_reads::{CachedResult, LongReads};
pub use reader::{FreshView, StateReader};
pub use regional::RegionalChecks;
pub use services::StateServices;
pub use shared_pass::{PassResult, SharedPass};
pub use staleness::Staleness;
pub use writer::{StateWriter, refused};
