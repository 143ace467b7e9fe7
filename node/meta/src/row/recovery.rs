//! Rows about recoveries, drills and the scrub.

use crate::id::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The latest recovery from a lost majority. The recovered state may lack images whose blobs are on the disks of the
/// other members, so nothing is collected until these members have returned or left.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryRow {
    /// Time since which images may be missing, by the state's clock: that of the last entry before the recovery that
    /// was certainly committed, or the same of an earlier recovery that was not settled yet.
    pub at_ms: u64,
    /// Members at that time that have neither started since nor left the cluster.
    pub awaited: BTreeSet<NodeId>,
    /// Time by the state's clock until which nothing is collected, once no member is awaited any more.
    pub until_ms: u64,
}

/// The folder `before-EPOCH`, to which a member moves its metadata when it follows a recovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct GivenUpFolder {
    pub node: NodeId,
    /// The epoch that the recovery has begun.
    pub epoch: u64,
}

/// The drill in progress: for a while, the nodes of a region behave as if it had failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrillRow {
    pub region: String,
    /// Time of the start, by the state's clock. It identifies the drill.
    pub started_ms: u64,
    /// Duration in milliseconds. Each node of the region measures it with its own clock.
    pub for_ms: u64,
    /// Identity of the client that started the drill.
    pub by: String,
}

/// The latest request for a scrub.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScrubRow {
    /// Time of the request, by the state's clock. Each node checks the copies that it has last checked before.
    pub requested_ms: u64,
    /// Identity of the client.
    pub by: String,
}

/// The latest complete backup to a target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupRow {
    /// Folder or bucket.
    pub target: String,
    /// Time of its end, by the state's clock.
    pub at_ms: u64,
    /// Interval of the backups; `None` if no further one is expected.
    pub every_ms: Option<u64>,
}
