//! Use cases of the operators of a cluster.
//!
//! - [`trust`]: the CA that signs the certificates of the nodes, and its replacement.
//! - [`members`]: members and voters of the cluster, drains and removals. [`tokens`]: tokens for new members.
//! - [`node_maintenance`]: planned stops of nodes, one at a time.
//! - [`storage`]: the disks or the bucket of each region.
//! - [`status`]: the status of the cluster, warnings, readiness, and the data that the loss of a region would destroy.
//! - [`admin`]: leadership transfer, and the end of an upgrade.
//! - [`configured_access`]: the mode `enforce` for a cluster whose nodes all enforce roles.
//! - [`routing`]: the regions to which DNS and load balancers should lead clients.
//! - [`recovery`]: backups, tags of the past, the scrub, drills, and recoveries from a lost majority.

pub mod admin;
pub mod configured_access;
pub mod members;
pub mod node_maintenance;
pub mod recovery;
pub mod routing;
pub mod status;
pub mod storage;
pub mod tokens;
pub mod trust;
