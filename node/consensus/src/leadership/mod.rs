//! Changes the leader without waiting for Raft's election timeout.
//!
//! - `leadership_transfer`: on the request of an operator, or of a leader that stops.
//! - `failover`: if the leader is lost or cannot write.

pub(crate) mod failover;
pub(crate) mod leadership_transfer;
