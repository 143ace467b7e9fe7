//! Tests the guarantees of replication with several nodes in one process, each with its own disk, over in-memory
//! connections.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod batching;
mod behind;
mod caching;
mod cluster;
mod crossing;
mod deltas;
mod draining;
mod losing;
mod lying;
mod policies;
mod pulling;
mod ranges;
mod reclaiming;
mod replicating;
mod resuming;
mod scrubbing;
mod steering;
mod sweeping;
mod tamper;
