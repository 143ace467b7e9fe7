//! Reports about the recovery from a lost majority.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What a node knows about the survivors of a lost majority, and what a recovery from this node would keep.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Recovery")]
pub struct RecoveryReport {
    /// Name of the node that has responded.
    pub node: String,
    /// Epoch of the cluster; it changes with each recovery.
    pub epoch: u64,
    /// Why the cluster cannot be recovered from this node now, or need not be; `null` if it can.
    pub refusal: Option<String>,
    /// The members that answer, this node included; the one whose log ends last comes first.
    pub survivors: Vec<SurvivorReport>,
    /// The voters that do not answer.
    pub silent: Vec<SilentVoterReport>,
    /// Every change that was acknowledged before this time is kept; `null` if this node has no state yet.
    #[schemars(extend("format" = "date-time"))]
    pub complete_until: Option<String>,
    /// Number of log entries that are kept although they were perhaps never acknowledged.
    pub unconfirmed_entries: u64,
    /// Tags that these entries set or delete; at most 20.
    pub unconfirmed_tags: Vec<String>,
    /// Number of blobs that cannot be read until a silent node or its disk is back, as far as known.
    pub unreadable_blobs: u64,
    /// Images that need them; at most 1,000.
    pub unreadable_images: Vec<String>,
    /// Whether there may be further images: the list is full, or the node has not examined all blobs yet since the
    /// others became silent.
    pub more_unreadable_images: bool,
    /// Time since which images may be missing, because the cluster was recovered without some of its nodes; `null` if
    /// it never was.
    #[schemars(extend("format" = "date-time"))]
    pub recovered_at: Option<String>,
    /// After a recovery: the members that have neither returned nor left. Until then, nothing is collected.
    pub awaited: Vec<String>,
    /// Access mode in the state of this node: `open`, `rehearse` or `enforce`. A recovery continues with it.
    #[serde(default)]
    pub access_mode: Option<String>,
}

/// A member that answers after the loss of a majority.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SurvivorReport {
    /// Name of the node.
    pub node: String,
    /// Region of the node.
    pub region: String,
    /// Whether the node votes.
    pub voter: bool,
    /// Term of the last entry in its log.
    pub last_term: u64,
    /// Index of the last entry in its log.
    pub last_index: u64,
}

/// A voter that does not answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SilentVoterReport {
    /// Name of the node.
    pub node: String,
    /// Time of its last answer; `null` if it has not answered since the start of the responding node.
    #[schemars(extend("format" = "date-time"))]
    pub since: Option<String>,
}

/// The beginning of a recovery. The node restarts with the new epoch, and the other members follow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RecoveryStarted {
    /// The new epoch.
    pub epoch: u64,
}
