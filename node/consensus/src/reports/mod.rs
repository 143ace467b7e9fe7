//! What this node knows about itself and about the other members. Pings carry these facts between the nodes, and the
//! status shows them to operators.
//!
//! - `ping_reports`, `reason`: the latest reply of each node, and why a ping failed.
//! - `divergence`: compares the digests of the replicas.
//! - `status`: the report that other crates read.

pub(crate) mod divergence;
pub(crate) mod ping_reports;
pub(crate) mod reason;
pub(crate) mod status;
