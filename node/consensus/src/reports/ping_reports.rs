//! Reports of the nodes in pings: the latest replies of the others, and the data for replies of this node.
//!
//! [`portolan_peer::FailureDetector`] decides whether a node answers.

use parking_lot::Mutex;
use portolan_meta::id::NodeId;
use portolan_peer::{CertificateDates, NodeLoad, PeerTrust, PingCall, PingReply, StateLoadProgress};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// Name of the failure in the pings of a node whose Raft log or state is stalled or short of space. Both cases have
/// this name, because it also keeps a leader of 0.4 from transferring the leadership to the node.
pub(crate) const STALLED: &str = "stalled";

/// Condition of a node, which it reports in pings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeCondition {
    /// Whether the node can serve pulls. In pings this also requires a small lag; see
    /// [`crate::ConsensusConfig::ready_lag_entries`].
    pub ready: bool,
    /// Whether the node can store blobs.
    pub writable: bool,
    /// Free disk space in bytes below which uploads and copies stop; `None` if unknown.
    pub disk_reserve_bytes: Option<u64>,
    /// The duties that have failed recently: the name of the warning, and the reason.
    pub failures: BTreeMap<String, String>,
    /// Certificates that the node uses.
    pub certificates: Vec<CertificateDates>,
    /// URL of the registry port of the node; empty if unknown.
    pub registry: String,
}

impl NodeCondition {
    /// Name of the failure of a node whose state no leader has confirmed for some seconds.
    pub const STALE: &'static str = "node_stale";
}

/// A node that pings this one but is not in its member list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnlistedNode {
    pub id: NodeId,
    /// Its name; empty for a node of an older version.
    pub name: String,
    /// Its peer address; empty for a node of an older version.
    pub address: String,
}

/// Time for which a ping from an unlisted node is remembered.
const UNLISTED_TTL: Duration = Duration::from_secs(10);
/// Time for which the progress of a new node is remembered. The node reports it every few seconds.
const STATE_LOAD_TTL: Duration = Duration::from_secs(10);
/// Most unlisted nodes that are remembered.
const MAX_UNLISTED: usize = 64;

/// The latest reply of each node, and the data for replies of this node.
pub(crate) struct PingReports {
    seen: Mutex<BTreeMap<NodeId, LastPingReply>>,
    unlisted: Mutex<BTreeMap<NodeId, (Instant, PingCall)>>,
    /// New nodes that load the state from this one.
    state_loads: Mutex<BTreeMap<NodeId, (Instant, StateLoadProgress)>>,
    condition: Mutex<NodeCondition>,
    /// See [`crate::Consensus::set_fenced_level`].
    fenced_level: AtomicU32,
    load: Mutex<Option<NodeLoad>>,
    trust: Mutex<Option<PeerTrust>>,
}

/// The latest reply of a node.
#[derive(Clone, Debug)]
pub(crate) struct LastPingReply {
    /// When it arrived. An old reply says nothing about the present.
    pub(crate) at: Instant,
    pub(crate) reply: PingReply,
}

impl PingReports {
    pub(crate) fn new() -> Self {
        let condition = NodeCondition {
            ready: true,
            writable: true,
            disk_reserve_bytes: None,
            failures: BTreeMap::new(),
            certificates: Vec::new(),
            registry: String::new(),
        };
        Self {
            seen: Mutex::default(),
            unlisted: Mutex::default(),
            state_loads: Mutex::default(),
            condition: Mutex::new(condition),
            fenced_level: AtomicU32::new(u32::MAX),
            load: Mutex::default(),
            trust: Mutex::default(),
        }
    }

    pub(crate) fn record_reply(&self, node: NodeId, reply: PingReply) {
        let last_reply = LastPingReply { at: Instant::now(), reply };
        self.seen.lock().insert(node, last_reply);
    }

    /// Records a ping from a node that is not in the member list.
    pub(crate) fn record_unlisted(&self, node: NodeId, call: PingCall) {
        let mut unlisted = self.unlisted.lock();
        unlisted.retain(|_, (at, _)| at.elapsed() <= UNLISTED_TTL);
        // Pings that only open a connection contain no name, and must not replace a known one.
        if unlisted.len() < MAX_UNLISTED && (!call.name.is_empty() || !unlisted.contains_key(&node)) {
            unlisted.insert(node, (Instant::now(), call));
        }
    }

    /// Returns the unlisted nodes that have called recently.
    pub(crate) fn unlisted(&self) -> Vec<UnlistedNode> {
        let unlisted = self.unlisted.lock();
        let recent = unlisted.iter().filter(|(_, (at, _))| at.elapsed() <= UNLISTED_TTL);
        let named = recent.map(|(id, (_, call))| UnlistedNode {
            id: *id,
            name: call.name.clone(),
            address: call.address.clone(),
        });
        named.collect()
    }

    /// Records the progress of a new node that loads the state from this one.
    pub(crate) fn record_state_load(&self, node: NodeId, progress: StateLoadProgress) {
        let mut loads = self.state_loads.lock();
        loads.retain(|_, (at, _)| at.elapsed() <= STATE_LOAD_TTL);
        loads.insert(node, (Instant::now(), progress));
    }

    /// Returns the new nodes that load the state from this one, with their progress.
    pub(crate) fn state_loads(&self) -> Vec<(NodeId, StateLoadProgress)> {
        let loads = self.state_loads.lock();
        let recent = loads.iter().filter(|(_, (at, _))| at.elapsed() <= STATE_LOAD_TTL);
        recent.map(|(node, (_, progress))| (*node, *progress)).collect()
    }

    pub(crate) fn last_reply(&self, node: NodeId) -> Option<LastPingReply> {
        self.seen.lock().get(&node).cloned()
    }

    pub(crate) fn condition(&self) -> NodeCondition {
        self.condition.lock().clone()
    }

    pub(crate) fn set_condition(&self, condition: NodeCondition) {
        *self.condition.lock() = condition;
    }

    pub(crate) fn fenced_level(&self) -> u32 {
        self.fenced_level.load(Ordering::Acquire)
    }

    pub(crate) fn set_fenced_level(&self, level: u32) {
        self.fenced_level.store(level, Ordering::Release);
    }

    pub(crate) fn load(&self) -> Option<NodeLoad> {
        *self.load.lock()
    }

    pub(crate) fn set_load(&self, load: NodeLoad) {
        *self.load.lock() = Some(load);
    }

    pub(crate) fn trust(&self) -> Option<PeerTrust> {
        self.trust.lock().clone()
    }

    pub(crate) fn set_trust(&self, trust: PeerTrust) {
        *self.trust.lock() = Some(trust);
    }
}

#[cfg(test)]
mod tests {
    use super::{NodeId, PingCall, PingReports};

    #[test]
    fn a_ping_without_a_name_does_not_erase_a_known_name() {
        let reports = PingReports::new();
        let call = PingCall { name: "ap-2".to_owned(), address: "10.0.3.11:7000".to_owned() };
        reports.record_unlisted(NodeId(4), PingCall::default());
        reports.record_unlisted(NodeId(4), call.clone());
        reports.record_unlisted(NodeId(4), PingCall::default());
        let unlisted = reports.unlisted();
        assert_eq!(unlisted.len(), 1);
        assert_eq!((&unlisted[0].name, &unlisted[0].address), (&call.name, &call.address));
    }
}
