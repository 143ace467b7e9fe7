//! Facts for the readiness of this node. None of them makes a call.

use super::Consensus;
use crate::quorum::early_commit::is_majority;
use std::sync::atomic::Ordering;

impl Consensus {
    /// Whether a sync of the Raft log or a write of the state is overdue.
    #[must_use]
    pub fn is_stalled(&self) -> bool {
        self.group.is_stalled()
    }

    /// Sets whether the disk may lack the bytes or the inodes for the next write of the metadata. Such a node hands the
    /// leadership over, and no leader transfers it to this node.
    pub fn set_short_of_space(&self, is_short: bool) {
        self.group.is_short_of_space.store(is_short, Ordering::Relaxed);
    }

    /// See [`Self::set_short_of_space`].
    #[must_use]
    pub fn is_short_of_space(&self) -> bool {
        self.group.is_short_of_space.load(Ordering::Relaxed)
    }

    /// Whether a majority of the voters answers this node, so that they can elect a leader.
    #[must_use]
    pub fn reaches_majority(&self) -> bool {
        let (health, within) = (self.group.peers.health(), self.group.config.answers_within());
        is_majority(&self.group.synced.voters(), |node| node == self.group.node || health.answers(node, within))
    }
}
