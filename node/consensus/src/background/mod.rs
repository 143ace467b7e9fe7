//! The tasks that run for as long as the node does. Each compares the state with what is wanted and takes one step, so
//! a restart or a new leader loses no work.
//!
//! - `workers`: the loops for node states, cluster time and the compaction of the log.
//! - `pings`, `ping_plan`, `node_state`: detect silent nodes.
//! - `membership`: makes the Raft group follow the members in the state.
//! - `passed_commit`: passes early commits on within a region.
//! - `upgrade`: raises the committed level.
//! - `eraser`: removes purged bytes from the databases.

pub(crate) mod eraser;
pub(crate) mod membership;
mod node_state;
pub(crate) mod passed_commit;
pub(crate) mod ping_plan;
pub(crate) mod pings;
pub(crate) mod upgrade;
pub(crate) mod workers;
