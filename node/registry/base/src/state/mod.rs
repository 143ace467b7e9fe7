//! Access to the replicated state, which all use cases share.
//!
//! - `reader`: views of the required freshness; `staleness`: the mark of responses without a leader.
//! - `long_reads`: reads that take long, with a limit on their number.
//! - `writer`: proposals with a deadline; `fence`: waits until the other nodes have applied a change.

mod fence;
mod long_reads;
mod reader;
mod staleness;
mod writer;

pub use fence::ChangeFence;
pub use long_reads::{CachedResult, LongReads};
pub use reader::{FreshView, StateReader};
pub use staleness::Staleness;
pub use writer::{StateWriter, refused};
