//! The rules by which a node knows, with fewer round trips than plain Raft, that a majority has an entry or confirms a
//! read. These modules make no calls. Each explains why its rule is safe.
//!
//! - `early_commit`: a follower detects a commit before the leader does.
//! - `read_vote`, `read_quorum`: a read index in one round trip.
//! - `sole_replica`: a single node has nobody to ask.

pub(crate) mod early_commit;
pub(crate) mod read_quorum;
pub(crate) mod read_vote;
pub(crate) mod sole_replica;
