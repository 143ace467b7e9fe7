//! Implements openraft's log and state machine on the databases of `portolan-store`, and announces what this node has
//! applied.
//!
//! - `log_store`, `traces`: the log, and the trace contexts of its recent entries.
//! - `state_machine`, `markers`: the apply, and Raft's own metadata in the state.
//! - `change`, `awaited_outcomes`, `state_view`: notifications about applied entries, and read access.
//! - `snapshot`, `pace`: checkpoints of the state, and the bandwidth of their transfer.
//! - `disk`: runs blocking calls for async tasks.
//! - `storage_suite`: openraft's own tests of all this.

mod awaited_outcomes;
pub(crate) mod change;
pub(crate) mod disk;
pub(crate) mod log_store;
pub(crate) mod markers;
pub(crate) mod pace;
pub(crate) mod snapshot;
pub(crate) mod state_machine;
pub(crate) mod state_view;
#[cfg(test)]
mod storage_suite;
pub(crate) mod traces;
