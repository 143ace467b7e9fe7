//! Proposes commands about deletion.

use portolan_consensus::Consensus;
use portolan_meta::command::{Command, DeletionCommand};
use portolan_meta::level::{DELETION, level};
use portolan_meta::outcome::Outcome;
use portolan_registry_base::error::{DeletionError, RegistryError};
use portolan_registry_base::state::{StateReader, StateWriter};
use std::sync::Arc;

/// Difference between the clocks of nodes for which the longest holds and pauses leave room.
const CLOCK_MARGIN_MS: u64 = 60_000;

/// Proposes commands about deletion once the cluster knows them.
#[derive(Clone)]
pub(in crate::gc) struct DeletionWriter {
    consensus: Arc<Consensus>,
    reader: Arc<StateReader>,
    writer: StateWriter,
}

impl DeletionWriter {
    pub(in crate::gc) fn new(consensus: &Arc<Consensus>, reader: &Arc<StateReader>, writer: &StateWriter) -> Self {
        Self { consensus: Arc::clone(consensus), reader: Arc::clone(reader), writer: writer.clone() }
    }

    /// The current cluster time. The state's clock stands still while nothing is written.
    pub(in crate::gc) fn now_ms(&self) -> u64 {
        self.consensus.time().at_ms
    }

    /// Returns the end of a time that begins now. The apply refuses more than `max_ms`.
    pub(in crate::gc) fn end_ms(&self, for_ms: u64, max_ms: u64) -> u64 {
        self.now_ms().saturating_add(accepted_ms(for_ms, max_ms))
    }

    /// Proposes a command and waits until this node has applied it. A refusal is an outcome, not an error.
    pub(in crate::gc) async fn propose(&self, command: DeletionCommand) -> Result<Outcome, RegistryError> {
        // Nodes of the first release cannot decode these commands, and would stop.
        if self.reader.local().read(level)? < DELETION {
            return Err(DeletionError::NotReady.into());
        }
        self.writer.propose(Command::Deletion(Box::new(command))).await
    }
}

/// The time that the apply accepts. It measures by the clock of the leader, which may be behind the time of this node.
fn accepted_ms(for_ms: u64, max_ms: u64) -> u64 {
    for_ms.min(max_ms.saturating_sub(CLOCK_MARGIN_MS))
}

#[cfg(test)]
mod tests {
    use super::{CLOCK_MARGIN_MS, accepted_ms};

    #[test]
    fn the_longest_time_leaves_a_margin_for_differences_between_clocks() {
        let max_ms = 10 * CLOCK_MARGIN_MS;
        assert_eq!(accepted_ms(5, max_ms), 5);
        assert_eq!(accepted_ms(max_ms, max_ms), max_ms - CLOCK_MARGIN_MS);
    }
}
