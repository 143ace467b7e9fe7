//! Applies commands in memory, as if the cluster had committed them now. So a dry run reports exactly what the same
//! request would do.

use crate::handle::Consensus;
use crate::storage::state_view::StateView;
use portolan_meta::Overlay;
use portolan_meta::command::{Command, Proposal, ProposalKey};
use portolan_meta::outcome::Outcome;
use portolan_meta::view::{View, ViewError, Writes};
use portolan_meta_apply::apply;

/// The state of this node, to which commands can be applied in memory.
pub struct TrialState {
    state: StateView,
    key: ProposalKey,
    index: u64,
    at_ms: u64,
}

impl TrialState {
    #[must_use]
    pub fn new(consensus: &Consensus) -> Self {
        let (node, incarnation) = (consensus.node(), consensus.incarnation());
        let key = ProposalKey { node, incarnation, sequence: u64::MAX, settled_below: 0 };
        let index = *consensus.applied().borrow() + 1;
        Self { state: consensus.local(), key, index, at_ms: consensus.time().at_ms }
    }

    /// Applies a command after earlier ones, whose changes are `before`. Blocks on disk reads.
    ///
    /// # Errors
    /// See [`ViewError`].
    pub fn apply(&self, before: &[Writes], command: Command) -> Result<(Writes, Outcome), ViewError> {
        let number = before.len() as u64;
        // With the sequence of an earlier command, the apply would return the outcome of that one.
        let key = ProposalKey { sequence: self.key.sequence - number, ..self.key };
        let proposal = Proposal { key, at_ms: self.at_ms, command };
        self.read(before, |view| apply(view, self.index + number, &proposal))
    }

    /// Reads the state with the changes of earlier commands. Blocks on disk reads.
    pub fn read<T>(&self, before: &[Writes], read: impl FnOnce(&dyn View) -> T) -> T {
        self.state.read(|view| {
            let mut changed = Overlay::new(view);
            for writes in before {
                changed.absorb(writes.clone());
            }
            read(&changed)
        })
    }
}
