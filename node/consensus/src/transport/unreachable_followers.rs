//! Followers that the leader could not reach. A call from such a follower ends the leader's backoff.
//!
//! openraft waits for up to a second between attempts to reach a follower. That is long for a restarted node: until it
//! receives appends again it applies nothing, its reads wait, and it does not count for the quorum. But it calls the
//! leader as soon as it runs.
//!
//! This does not decide on the health of a follower, as [`portolan_peer::FailureDetector`] does. It records only for
//! which followers openraft waits.

use parking_lot::Mutex;
use portolan_meta::id::NodeId;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Ids of the unreachable followers, at most one per member.
#[derive(Clone, Debug, Default)]
pub(crate) struct UnreachableFollowers(Arc<Mutex<BTreeSet<NodeId>>>);

impl UnreachableFollowers {
    /// Records a failed append to a node.
    pub(crate) fn record_failure(&self, node: NodeId) {
        self.0.lock().insert(node);
    }

    /// Records a call of a node. Returns whether appends to it should be retried immediately, which is true once per
    /// failure.
    pub(crate) fn take(&self, node: NodeId) -> bool {
        self.0.lock().remove(&node)
    }
}

#[cfg(test)]
mod tests {
    use super::{NodeId, UnreachableFollowers};

    #[test]
    fn a_call_of_an_unreachable_follower_counts_once_per_failure() {
        let unreachable = UnreachableFollowers::default();
        assert!(!unreachable.take(NodeId(2)), "no call to the node has failed");
        unreachable.record_failure(NodeId(2));
        assert!(!unreachable.take(NodeId(3)), "no call to this node has failed");
        assert!(unreachable.take(NodeId(2)));
        assert!(!unreachable.take(NodeId(2)), "a failure must be reported once");
    }
}
