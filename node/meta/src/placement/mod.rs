//! Placement: computes the stores that should have copies of a blob. It is a pure function of topology, policies and
//! digest, so that all nodes agree.
//!
//! - [`Topology`]: the nodes, stores and policies;
//! - [`desired_placement`]: the targets of a blob; rendezvous hashing selects among the stores of a region;
//! - [`placement_status`]: the copies of a blob compared with its targets: deficit and surplus;
//! - [`residency_conflict`]: whether a promotion or a mount would take blobs out of their regions;
//! - [`RepoBlobSearch`]: the blobs that a change of a policy affects;
//! - [`ack_policy`], [`durable`]: the copies that a push waits for;
//! - [`AckCapacity`]: whether the nodes can make these copies now; [`mirror_nodes`]: those that make them during
//!   an upload;
//! - [`voters`]: the voters of a new cluster.

mod ack;
mod capacity;
mod desired;
mod mirrors;
mod rendezvous;
mod residency;
mod search;
mod sharing;
mod status;
#[cfg(test)]
mod tests;
mod topology;
mod union;
mod voters;

pub use ack::{
    BUCKET_COPIES, DEFAULT_ACK, QUICK_OBJECT_BYTES, ack_across_regions, ack_policy, counted_copies, counts_for_acks,
    default_ack, durability, durable, late_copies,
};
pub use capacity::{AckCapacity, AckShortfall};
pub use desired::{DesiredPlacement, desired_placement, may_cache, may_store, targets};
pub use mirrors::mirror_nodes;
pub use rendezvous::rendezvous_rank;
pub use residency::{is_shared_as_widely, residency_conflict};
pub use search::RepoBlobSearch;
pub use status::{BucketTask, PlacementStatus, is_surplus, placement_status, serving_nodes};
pub use topology::{DISK_WEIGHT, Topology};
pub use voters::voters;
