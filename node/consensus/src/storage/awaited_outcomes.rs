//! Outcomes of forwarded proposals, as this node applies them.
//!
//! The leader returns the outcome of a proposal once it has applied the entry. A distant follower may have applied it
//! before (`early_commit`), and then need not wait for the answer: the outcome is the same on all nodes.

use parking_lot::Mutex;
use portolan_meta::outcome::Outcome;
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::oneshot;

/// The log index of an entry, and its outcome.
pub(crate) type AppliedOutcome = (u64, Outcome);

/// The proposals of this start whose outcome is awaited, by their sequence numbers. Clones share the data.
#[derive(Clone, Default)]
pub(crate) struct AwaitedOutcomes(Arc<Mutex<HashMap<u64, oneshot::Sender<AppliedOutcome>>>>);

impl AwaitedOutcomes {
    /// Begins to wait for the outcome of a proposal.
    pub(crate) fn wait_for(&self, sequence: u64) -> OutcomeReceiver {
        let (sender, receiver) = oneshot::channel();
        self.0.lock().insert(sequence, sender);
        OutcomeReceiver { outcomes: self.clone(), sequence, receiver }
    }

    /// Delivers the outcome of an applied proposal if it is awaited.
    pub(crate) fn deliver(&self, sequence: u64, outcome: AppliedOutcome) {
        if let Some(waiting) = self.0.lock().remove(&sequence) {
            // The caller may have stopped waiting just now.
            let _ = waiting.send(outcome);
        }
    }
}

/// Receives an outcome. Dropping it ends the wait.
pub(crate) struct OutcomeReceiver {
    outcomes: AwaitedOutcomes,
    sequence: u64,
    receiver: oneshot::Receiver<AppliedOutcome>,
}

impl OutcomeReceiver {
    /// Returns the outcome; `None` if nobody will deliver it.
    pub(crate) async fn receive(&mut self) -> Option<AppliedOutcome> {
        (&mut self.receiver).await.ok()
    }
}

impl Drop for OutcomeReceiver {
    fn drop(&mut self) {
        self.outcomes.0.lock().remove(&self.sequence);
    }
}

#[cfg(test)]
mod tests {
    use super::{AwaitedOutcomes, Outcome};

    #[tokio::test]
    async fn an_outcome_reaches_the_proposal_with_its_number_and_no_wait_is_left() {
        let outcomes = AwaitedOutcomes::default();
        let (mut first, second) = (outcomes.wait_for(1), outcomes.wait_for(2));
        outcomes.deliver(3, (7, Outcome::Done));
        outcomes.deliver(1, (8, Outcome::Done));
        assert_eq!(first.receive().await, Some((8, Outcome::Done)));
        drop(second);
        assert!(outcomes.0.lock().is_empty());
    }
}
