//! Proposes the commands of this module.

use portolan_meta::command::{Command, DeletionCommand, RecoveryCommand};
use portolan_meta::level::level;
use portolan_meta::outcome::Outcome;
use portolan_oci::{Digest, RepoName};
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::state::{StateReader, StateWriter, refused};
use std::sync::Arc;

#[derive(Clone)]
pub(super) struct RecoveryWriter {
    pub(super) reader: Arc<StateReader>,
    pub(super) writer: StateWriter,
}

impl RecoveryWriter {
    /// Proposes a command, unless a member may run a version that cannot decode it.
    pub(super) async fn propose(&self, command: RecoveryCommand) -> Result<Outcome, RegistryError> {
        if self.reader.local().read(level)? < command.level()
            && self.reader.linearizable().await?.read(level)? < command.level()
        {
            let reason = "the upgrade of the cluster is not finished; see `portolan cluster upgrade status`";
            return Err(RegistryError::Recovery(reason.to_owned()));
        }
        self.commit(Command::Recovery(command)).await
    }

    /// Ends a hold.
    pub(super) async fn release(
        &self,
        repo: &RepoName,
        digest: Digest,
        name: String,
    ) -> Result<Outcome, RegistryError> {
        self.commit(Command::Deletion(Box::new(DeletionCommand::Release {
            repo: repo.clone(),
            digests: vec![digest],
            name,
        })))
        .await
    }

    async fn commit(&self, command: Command) -> Result<Outcome, RegistryError> {
        match self.writer.propose(command).await? {
            Outcome::Refused(refusal) => Err(refused(refusal)),
            outcome => Ok(outcome),
        }
    }
}
