//! Computes from the state which copies the cluster lacks, and which it has in excess. Nothing here reads or writes a
//! blob. The results guide `copying` and `upkeep`, and appear in the status and the metrics.
//!
//! - `plan`, `exposure`, `surplus`: missing copies, blobs in only one region, and copies that no policy requires.
//! - `pulled`: the surplus copies that clients still pull.
//! - `inventory`: holds these results for the worker and for reports.
//! - `changes`, `scan_scope`, `node_blobs`, `scan`: find the blobs whose copies have to be read again.
//! - `observed`: the nodes that answer while there is no leader.
//! - `lag`, `region_gauges`: the replication lag, and the metrics of each region.
//! - `rows`: example states for tests.

pub(crate) mod changes;
mod exposure;
pub(crate) mod inventory;
mod lag;
mod node_blobs;
pub(crate) mod observed;
pub(crate) mod plan;
mod pulled;
pub(crate) mod region_gauges;
#[cfg(test)]
pub(crate) mod rows;
pub(crate) mod scan;
mod scan_scope;
mod surplus;
