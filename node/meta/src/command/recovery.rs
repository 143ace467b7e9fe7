//! Commands for recoveries, backups, drills and the scrub.

use crate::row::{DecisionRow, GivenUpFolder};
use serde::{Deserialize, Serialize};

/// A command about recoveries, backups, drills or the scrub.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecoveryCommand {
    /// Begins a drill. Refused during another drill, and after a recovery until all members have returned or left.
    StartDrill {
        /// The region whose nodes behave as if it had failed.
        region: String,
        /// Duration in milliseconds; at most [`crate::limits::DRILL_MS`].
        for_ms: u64,
        /// Identity of the client.
        by: String,
    },
    /// Requests that every node checks its copies of blobs now.
    RequestScrub {
        /// Identity of the client.
        by: String,
    },
    /// Ends the wait after a recovery, so that blobs are collected again. No effect while a member is awaited.
    EndWait,
    /// Records a complete backup. Without an interval, that of an earlier backup to the target stays.
    RecordBackup { target: String, every_ms: Option<u64> },
    /// Expects no further backups to a target.
    EndBackups { target: String },
    /// Makes a decision of another state again, if this one lacks it. No effect on purges and others that need more steps.
    RepeatDecision(Box<DecisionRow>),
    /// Forgets the decisions that a restore has undone. Repeat it while the outcome is `MoreToDo`.
    DismissDecisions,
    /// Records that the cluster lacks nothing of the metadata that a member has given up.
    RecordComparison(GivenUpFolder),
}

impl RecoveryCommand {
    /// See [`crate::command::Command::name`].
    pub(super) const fn name(&self) -> &'static str {
        match self {
            Self::StartDrill { .. } => "StartDrill",
            Self::RequestScrub { .. } => "RequestScrub",
            Self::EndWait => "EndRecoveryWait",
            Self::RecordBackup { .. } => "RecordBackup",
            Self::EndBackups { .. } => "EndBackups",
            Self::RepeatDecision(_) => "RepeatDecision",
            Self::DismissDecisions => "DismissDecisions",
            Self::RecordComparison(_) => "RecordComparison",
        }
    }
}
