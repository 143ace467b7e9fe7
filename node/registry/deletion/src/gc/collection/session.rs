//! Related commands and reads that are real, or happen only in memory for a dry run.

use super::writer::DeletionWriter;
use portolan_consensus::{Consensus, TrialState};
use portolan_meta::command::{Command, DeletionCommand};
use portolan_meta::outcome::Outcome;
use portolan_meta::view::{View, ViewError, Writes};
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::tasks::outcome;
use std::sync::Arc;
use tokio::task::spawn_blocking;

pub(super) struct DeletionSession {
    consensus: Arc<Consensus>,
    writer: DeletionWriter,
    /// The changes of a dry run so far; `None` if the commands are proposed.
    trial: Option<Arc<Vec<Writes>>>,
}

impl DeletionSession {
    pub(super) fn new(consensus: &Arc<Consensus>, writer: &DeletionWriter, is_dry_run: bool) -> Self {
        let trial = is_dry_run.then(Arc::default);
        Self { consensus: Arc::clone(consensus), writer: writer.clone(), trial }
    }

    pub(super) async fn propose(&mut self, command: DeletionCommand) -> Result<Outcome, RegistryError> {
        let Some(trial) = &mut self.trial else { return self.writer.propose(command).await };
        let (state, before) = (TrialState::new(&self.consensus), Arc::clone(trial));
        let (writes, result) =
            outcome(spawn_blocking(move || state.apply(&before, Command::Deletion(Box::new(command))))).await??;
        Arc::make_mut(trial).push(writes);
        Ok(result)
    }

    /// Reads the state of this node with the changes of this session.
    pub(super) async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&dyn View) -> Result<T, ViewError> + Send + 'static,
    ) -> Result<T, RegistryError> {
        let (state, before) = (TrialState::new(&self.consensus), self.trial.clone().unwrap_or_default());
        Ok(outcome(spawn_blocking(move || state.read(&before, read))).await??)
    }
}
