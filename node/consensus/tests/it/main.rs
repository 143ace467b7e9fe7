//! Tests of a whole group in one process, with real stores, and real gRPC over an in-memory network.

mod cluster;
mod early_commits;
mod failover;
mod faulty_source;
mod faulty_transfer;
mod founding;
mod leadership;
mod membership;
mod partition;
mod preload;
mod reads;
mod replicas;
mod snapshots;
mod writes;
