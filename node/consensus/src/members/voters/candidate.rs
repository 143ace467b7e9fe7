//! The members as candidates for votes.

use portolan_meta::id::NodeId;
use portolan_meta::row::{MemberIntent, NodeRole, VotePreference};

/// Maximum number of log entries that a new voter may lack. Until it has them, writes could wait for it.
const MAX_MISSING_ENTRIES: u64 = 1_000;

/// Whether a candidate answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CandidateHealth {
    /// The node answers.
    Up {
        /// Whether it has answered for long enough to get a vote.
        is_steady: bool,
    },
    /// The node has been silent for a short time, as during a restart. It keeps its vote.
    Down,
    /// The node has been silent for long. Its vote may move to another node.
    Out,
}

/// A member of the cluster, as the leader sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VoterCandidate {
    /// Id of the node.
    pub id: NodeId,
    /// Region of the node.
    pub region: String,
    /// Role of the node.
    pub role: NodeRole,
    /// What an operator has requested for the node.
    pub intent: MemberIntent,
    /// Whether the node should vote.
    pub vote: VotePreference,
    /// Whether the node answers.
    pub health: CandidateHealth,
    /// Number of log entries that the node lacks; `None` if unknown.
    pub missing_entries: Option<u64>,
    /// Whether the node is a learner or a voter of the Raft group.
    pub is_in_raft: bool,
}

impl VoterCandidate {
    /// Whether the node, if it votes, may go on until another member takes over its vote. A node that leaves the
    /// cluster may not. Neither may an edge node, which can only have a vote from the creation of the cluster.
    pub(super) fn is_staying(&self) -> bool {
        self.intent == MemberIntent::Member && self.role != NodeRole::Edge
    }

    /// Whether the node should have a vote if one is free.
    pub(super) fn may_vote(&self) -> bool {
        self.is_staying() && self.vote != VotePreference::Never
    }

    /// Whether the node, if it votes, keeps its vote even if others could take it over.
    pub(super) fn keeps_vote(&self) -> bool {
        self.may_vote() && self.health != CandidateHealth::Out
    }

    pub(super) fn is_up(&self) -> bool {
        matches!(self.health, CandidateHealth::Up { .. })
    }

    /// Whether the node can vote immediately.
    pub(super) fn is_ready(&self) -> bool {
        self.is_in_raft && self.is_up() && self.missing_entries.is_some_and(|missing| missing <= MAX_MISSING_ENTRIES)
    }

    /// Whether the node may take over a vote.
    pub(super) fn is_successor(&self) -> bool {
        self.may_vote() && self.is_ready() && self.health == CandidateHealth::Up { is_steady: true }
    }
}
