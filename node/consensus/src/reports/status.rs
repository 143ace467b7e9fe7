//! Status of the Raft group, for operators.

use crate::clock::ClusterTime;
use crate::members::OutdatedEntry;
use crate::reports::divergence::Divergence;
use crate::reports::ping_reports::{NodeCondition, UnlistedNode};
use portolan_meta::id::NodeId;
use portolan_meta::row::{NodeRow, NodeState};
use portolan_peer::{NodeLoad, PeerTrust, StateLoadProgress};
use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

/// The Raft group as this node sees it.
#[derive(Clone, Debug)]
pub struct ConsensusStatus {
    /// This node.
    pub node: NodeId,
    pub cluster_id: String,
    /// Epoch of the cluster, which changes with each recovery from a lost majority.
    pub epoch: u64,
    /// Newest term that this node has seen.
    pub term: u64,
    /// The leader, if this node knows one that a majority of the voters answers.
    pub leader: Option<NodeId>,
    /// Newest entry that this node knows to be committed; 0 if there is none.
    pub committed: u64,
    /// Newest entry that this node has applied; 0 if there is none.
    pub applied: u64,
    /// Newest entry in this node's log; 0 if there is none.
    pub last_log: u64,
    /// Newest entry that a snapshot of this node covers; 0 if there is none.
    pub snapshot: u64,
    /// Newest entry that this node has purged from its log; 0 if there is none.
    pub purged: u64,
    /// Nodes that vote.
    pub voters: Vec<NodeId>,
    /// Nodes that follow without a vote.
    pub learners: Vec<NodeId>,
    /// Progress of each member, this node included.
    pub nodes: BTreeMap<NodeId, NodeProgress>,
    /// Nodes that ping this one but are not in its member list.
    pub unlisted: Vec<UnlistedNode>,
    /// This node's estimate of the cluster time.
    pub time: ClusterTime,
    /// Nodes whose state differs from this node's, which is the most serious fault possible.
    pub divergence: Option<Divergence>,
}

/// Progress and condition of a member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeProgress {
    /// Newest entry that it reported as applied; `None` if it never answered.
    pub applied: Option<u64>,
    /// Difference between the current commit index and `applied`.
    pub lag: Option<u64>,
    /// Milliseconds since its last answer; 0 for this node.
    pub last_seen_ms: Option<u64>,
    /// Its latest load; `None` for this node and for a silent one.
    pub load: Option<NodeLoad>,
    /// Its round trips to the nodes that answered it recently; empty for a silent node.
    pub round_trips: BTreeMap<NodeId, Duration>,
    /// Its name in this node's member list.
    pub name: String,
    /// Peer address at which this node calls it.
    pub address: String,
    /// Whether it answers the pings of this node.
    pub answers: bool,
    /// Time of its last answer; before the first one, the start of this node.
    pub seen_at: Option<SystemTime>,
    /// The leader that it reports; `None` for this node and for a silent one.
    pub leader: Option<NodeId>,
    /// Why its last ping failed; `None` if it was answered.
    pub last_error: Option<String>,
    /// Condition that it reported last; `None` if it never answered.
    pub condition: Option<NodeCondition>,
    /// Milliseconds by which its wall clock is ahead of the median of all nodes; `None` for a silent node, and for one
    /// of the first release.
    pub clock_offset_ms: Option<i64>,
    /// The CAs of the certificates between nodes, as it reported them last; `None` if it never did.
    pub trust: Option<PeerTrust>,
    /// New nodes that load the state from it, with their progress; empty for a silent node.
    pub state_loads: Vec<(NodeId, StateLoadProgress)>,
    /// Name of the timing profile that it reported last; empty if it never did.
    pub profile: String,
    /// Its entry in the static member list of this node, if that is outdated.
    pub outdated_entry: Option<OutdatedEntry>,
}

impl ConsensusStatus {
    /// Whether this node leads.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.leader == Some(self.node)
    }

    /// Returns how many voters answer this node, itself included.
    #[must_use]
    pub fn voters_answering(&self) -> usize {
        self.voters.iter().filter(|voter| self.answers(**voter)).count()
    }

    /// Returns how many voters must confirm a write.
    #[must_use]
    pub fn majority(&self) -> usize {
        self.voters.len() / 2 + 1
    }

    /// Whether a node answers the pings of this node.
    #[must_use]
    pub fn answers(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|progress| progress.answers)
    }

    /// Returns the state of a node. Without a leader no state can be committed, and the row of a node that has failed
    /// since then would remain "up". So the pings of this node decide in that case.
    #[must_use]
    pub fn state_of(&self, row: &NodeRow) -> NodeState {
        let answers = self.nodes.get(&row.id).filter(|_| self.leader.is_none()).map(|node| node.answers);
        match (row.state, answers) {
            (NodeState::Up, Some(false)) => NodeState::Down,
            (NodeState::Down | NodeState::Out, Some(true)) => NodeState::Up,
            (state, _) => state,
        }
    }
}
