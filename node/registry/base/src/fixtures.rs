//! Test data: nodes `n1`, `n2` and so on of a healthy cluster, as `n1` sees them.

use portolan_consensus::{ClusterTime, ConsensusStatus, NodeProgress};
use portolan_meta::id::NodeId;
use portolan_meta::row::{NodeRole, NodeRow, NodeState};

/// All nodes answer, the first `voters` of them vote, and `n1` leads.
pub fn cluster_status(nodes: u64, voters: u64) -> ConsensusStatus {
    let progress = NodeProgress { answers: true, lag: Some(0), ..NodeProgress::default() };
    ConsensusStatus {
        node: NodeId(1),
        cluster_id: "c".to_owned(),
        epoch: 0,
        term: 1,
        leader: Some(NodeId(1)),
        committed: 1,
        applied: 1,
        last_log: 1,
        snapshot: 0,
        purged: 0,
        voters: (1..=voters).map(NodeId).collect(),
        learners: (voters + 1..=nodes).map(NodeId).collect(),
        nodes: (1..=nodes).map(|id| (NodeId(id), progress.clone())).collect(),
        unlisted: Vec::new(),
        time: ClusterTime { at_ms: 1, ..ClusterTime::default() },
        divergence: None,
    }
}

/// A full node that is up and has started once.
pub fn node_row(id: u64, region: &str) -> NodeRow {
    NodeRow {
        id: NodeId(id),
        name: format!("n{id}"),
        region: region.to_owned(),
        zone: String::new(),
        role: NodeRole::Full,
        peer: String::new(),
        storage_uuid: String::new(),
        incarnation: 1,
        state: NodeState::Up,
        version: String::new(),
    }
}
