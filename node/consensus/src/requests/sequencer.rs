//! Assigns keys to the proposals of this process, and tracks which of them may still be repeated.

use parking_lot::Mutex;
use portolan_meta::command::ProposalKey;
use portolan_meta::id::NodeId;
use portolan_meta::limits::DEDUPE_WINDOW;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Assigns sequence numbers from 1. Each key also contains the number below which all proposals are settled.
pub(crate) struct Sequencer {
    node: NodeId,
    incarnation: u64,
    open: Mutex<OpenProposals>,
}

struct OpenProposals {
    next: u64,
    unsettled: BTreeSet<u64>,
}

impl Sequencer {
    pub(crate) fn new(node: NodeId, incarnation: u64) -> Arc<Self> {
        Arc::new(Self { node, incarnation, open: Mutex::new(OpenProposals { next: 1, unsettled: BTreeSet::new() }) })
    }

    /// Returns the next key; `None` if the oldest unsettled proposal is [`DEDUPE_WINDOW`] numbers behind. The state
    /// keeps the outcome of a proposal as long as its guard exists. Afterwards its key must not be proposed again.
    pub(crate) fn reserve_key(self: &Arc<Self>) -> Option<ProposalKeyGuard> {
        let mut open = self.open.lock();
        let sequence = open.next;
        if open.unsettled.first().is_some_and(|oldest| sequence - oldest >= DEDUPE_WINDOW) {
            return None;
        }
        open.next += 1;
        open.unsettled.insert(sequence);
        let settled_below = open.unsettled.first().copied().unwrap_or(sequence);
        drop(open);
        let key = ProposalKey { node: self.node, incarnation: self.incarnation, sequence, settled_below };
        Some(ProposalKeyGuard { key, sequencer: Arc::clone(self) })
    }

    /// Returns the sequence number that the next key will have.
    pub(crate) fn next_sequence(&self) -> u64 {
        self.open.lock().next
    }
}

pub(crate) struct ProposalKeyGuard {
    pub(crate) key: ProposalKey,
    sequencer: Arc<Sequencer>,
}

impl Drop for ProposalKeyGuard {
    fn drop(&mut self) {
        let mut open = self.sequencer.open.lock();
        open.unsettled.remove(&self.key.sequence);
    }
}

#[cfg(test)]
mod tests {
    use super::{DEDUPE_WINDOW, NodeId, Sequencer};

    #[test]
    fn a_proposal_is_settled_only_after_all_older_ones() {
        let sequencer = Sequencer::new(NodeId(3), 7);
        let first = sequencer.reserve_key().expect("the window is open");
        let second = sequencer.reserve_key().expect("the window is open");
        assert_eq!((first.key.sequence, second.key.sequence), (1, 2));
        assert_eq!((second.key.node, second.key.incarnation), (NodeId(3), 7));
        drop(second);
        assert_eq!(
            sequencer.reserve_key().expect("the window is open").key.settled_below,
            1,
            "the first proposal is not settled"
        );
        drop(first);
        assert_eq!(sequencer.next_sequence(), 4);
        assert_eq!(sequencer.reserve_key().expect("the window is open").key.settled_below, 4);
    }

    #[test]
    fn no_key_is_assigned_beyond_the_deduplication_window() {
        let sequencer = Sequencer::new(NodeId(1), 1);
        let oldest = sequencer.reserve_key();
        let assigned = (1..DEDUPE_WINDOW).filter_map(|_| sequencer.reserve_key()).count() as u64;
        assert_eq!(assigned, DEDUPE_WINDOW - 1);
        assert!(sequencer.reserve_key().is_none());
        drop(oldest);
        assert!(sequencer.reserve_key().is_some());
    }
}
