//! The announced changes that the worker processes at one time.

use portolan_consensus::AppliedChange;
use portolan_oci::Digest;
use std::collections::HashSet;
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::TryRecvError;

/// Several changes together, so that a burst causes only one read of the state.
#[derive(Debug, Default)]
pub(crate) struct ChangeBurst {
    /// Blobs whose rows or copies have changed.
    pub(crate) blobs: HashSet<Digest>,
    /// Whether a node or a policy has changed.
    pub(crate) topology: bool,
    /// Whether anything may have changed: a snapshot has replaced the state, or the receiver has missed changes.
    pub(crate) everything: bool,
}

impl ChangeBurst {
    /// Adds the changes that have arrived since `first`, until there are `limit` blobs.
    pub(crate) fn collect(first: AppliedChange, changes: &mut Receiver<AppliedChange>, limit: usize) -> Self {
        let mut burst = Self::default();
        burst.add(first);
        while burst.blobs.len() < limit {
            match changes.try_recv() {
                Ok(change) => burst.add(change),
                // The channel reports a loss only once, and then continues with the oldest change that it has.
                Err(TryRecvError::Lagged(_)) => burst.everything = true,
                Err(TryRecvError::Empty | TryRecvError::Closed) => break,
            }
        }
        burst
    }

    fn add(&mut self, change: AppliedChange) {
        match change {
            AppliedChange::Blobs(changed) => self.blobs.extend(changed.iter().copied()),
            AppliedChange::Topology => self.topology = true,
            AppliedChange::Reset => self.everything = true,
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::{AppliedChange, ChangeBurst, Digest};
    use tokio::sync::broadcast;

    fn blob(seed: u8) -> AppliedChange {
        AppliedChange::Blobs([Digest::sha256_of(&[seed])].into())
    }

    #[test]
    fn a_burst_contains_all_changes_and_tells_whether_some_were_missed() {
        let (sender, mut changes) = broadcast::channel(2);
        for change in [AppliedChange::Topology, blob(1)] {
            sender.send(change).unwrap();
        }
        let burst = ChangeBurst::collect(blob(2), &mut changes, 10);
        assert_eq!((burst.blobs.len(), burst.topology, burst.everything), (2, true, false));
        for seed in 1..5 {
            sender.send(blob(seed)).unwrap();
        }
        // The channel has only the last two.
        let burst = ChangeBurst::collect(blob(9), &mut changes, 10);
        assert_eq!((burst.blobs.len(), burst.topology, burst.everything), (3, false, true));
    }
}
