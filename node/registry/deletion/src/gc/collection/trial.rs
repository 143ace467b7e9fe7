//! Applies commands about deletion in memory, as if the cluster had committed them now.
//!
//! Rounds do this before each proposal. So they do not propose a command that changes nothing, nor one about content
//! with a damaged row, which would stop every node that applies it. Dry runs do it too, so they report exactly what the
//! same request without `dry_run` would do.

use portolan_consensus::{Consensus, StateView};
use portolan_meta::Overlay;
use portolan_meta::command::{Command, DeletionCommand, Proposal, ProposalKey};
use portolan_meta::outcome::Outcome;
use portolan_meta::view::{View, ViewError, Writes};
use portolan_meta_apply::apply;

/// The state of this node, to which commands can be applied in memory.
pub(super) struct TrialState {
    state: StateView,
    key: ProposalKey,
    index: u64,
    at_ms: u64,
}

impl TrialState {
    pub(super) fn new(consensus: &Consensus) -> Self {
        let (node, incarnation) = (consensus.node(), consensus.incarnation());
        let key = ProposalKey { node, incarnation, sequence: u64::MAX, settled_below: 0 };
        let index = *consensus.applied().borrow() + 1;
        Self { state: consensus.local(), key, index, at_ms: consensus.time().at_ms }
    }

    /// Applies a command after earlier ones, whose changes are `before`. Blocks on disk reads.
    pub(super) fn apply(&self, before: &[Writes], command: DeletionCommand) -> Result<(Writes, Outcome), ViewError> {
        let number = before.len() as u64;
        // With the sequence of an earlier command, the apply would return the outcome of that one.
        let key = ProposalKey { sequence: self.key.sequence - number, ..self.key };
        let proposal = Proposal { key, at_ms: self.at_ms, command: Command::Deletion(Box::new(command)) };
        self.read(before, |view| apply(view, self.index + number, &proposal))
    }

    /// Reads the state with the changes of earlier commands. Blocks on disk reads.
    pub(super) fn read<T>(&self, before: &[Writes], read: impl FnOnce(&dyn View) -> T) -> T {
        self.state.read(|view| {
            let mut changed = Overlay::new(view);
            for writes in before {
                changed.absorb(writes.clone());
            }
            read(&changed)
        })
    }
}
