//! Reads of a node that is alone in its group.
//!
//! Such a node needs no read index. It acknowledges a write only after it has applied it, and no other node can have
//! the entry before. So its own state is current, once it includes what was committed before this node started.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// This node has not confirmed a read index yet.
const UNCONFIRMED: u64 = u64::MAX - 1;
/// Another node takes part in the group.
const NOT_ALONE: u64 = u64::MAX;

/// Shows whether the state of this node is current without a read index. Contains the index from which it is, or one of
/// the constants above, which no node ever applies.
#[derive(Clone, Debug)]
pub(crate) struct SoleReplica(Arc<AtomicU64>);

impl Default for SoleReplica {
    fn default() -> Self {
        Self(Arc::new(AtomicU64::new(UNCONFIRMED)))
    }
}

impl SoleReplica {
    /// Records that Raft is about to send messages to another node, which may then apply an entry before this node
    /// does. From now on all reads need a read index, until this node restarts.
    pub(crate) fn record_other_node(&self) {
        self.0.store(NOT_ALONE, Ordering::SeqCst);
    }

    /// Records a read index that this node has confirmed as the leader. It covers all entries of earlier leaders and
    /// starts. Later indices change nothing.
    pub(crate) fn record_confirmed(&self, index: u64) {
        // This fails if an index is known already, or if this node is not alone.
        let _ = self.0.compare_exchange(UNCONFIRMED, index, Ordering::SeqCst, Ordering::SeqCst);
    }

    /// Whether the state is current on a node that has applied the entries up to `applied`.
    pub(crate) fn is_current(&self, applied: u64) -> bool {
        applied >= self.0.load(Ordering::SeqCst)
    }
}

#[cfg(test)]
mod tests {
    use super::SoleReplica;

    #[test]
    fn the_state_is_current_once_the_first_confirmed_index_is_applied() {
        let replica = SoleReplica::default();
        assert!(!replica.is_current(9), "entries may have been committed before this node started");
        replica.record_confirmed(7);
        replica.record_confirmed(9);
        assert!(!replica.is_current(6));
        assert!(replica.is_current(7));
    }

    #[test]
    fn the_state_is_never_current_after_contact_with_another_node() {
        for confirmed_first in [true, false] {
            let replica = SoleReplica::default();
            if confirmed_first {
                replica.record_confirmed(1);
            }
            replica.record_other_node();
            replica.record_confirmed(1);
            assert!(!replica.is_current(9));
        }
    }
}
