//! Commits uploaded files as blobs.

use super::files::UploadFiles;
use portolan_meta::command::Command;
use portolan_meta::id::StoreId;
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_oci::RepoName;
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::layers::LowerLayers;
use portolan_registry_base::state::{StateWriter, refused};
use portolan_replication::Replication;
use portolan_store::StoredFile;
use std::sync::Arc;

#[derive(Clone)]
pub(crate) struct BlobCommitter {
    /// The store of this node.
    store: StoreId,
    replication: Arc<Replication>,
    files: UploadFiles,
    writer: StateWriter,
    pin_ms: u64,
}

impl BlobCommitter {
    /// `pin_ms`: time for which a blob stays available before a manifest refers to it.
    pub(crate) fn new(layers: &LowerLayers, files: UploadFiles, writer: StateWriter, pin_ms: u64) -> Self {
        let (store, replication) = (layers.consensus.node().into(), Arc::clone(&layers.replication));
        Self { store, replication, files, writer, pin_ms }
    }

    /// Commits a stored file as a blob of a repository. Unlinks the file if the commit certainly does not use it, and
    /// never while that is unknown.
    pub(crate) async fn commit(&self, repo: &RepoName, stored: &StoredFile) -> Result<(), RegistryError> {
        self.replication.verify_recorded(stored).await;
        let command = Command::CommitBlob {
            repo: repo.clone(),
            digest: stored.digest,
            size: stored.size,
            store: self.store,
            file: stored.file,
            pin_ms: self.pin_ms,
            sums: Some(stored.sums),
        };
        match self.writer.propose(command).await? {
            Outcome::BlobCommitted { file, .. } => {
                if file != stored.file {
                    self.files.unlink(stored).await;
                }
                Ok(())
            }
            // The outcome is no longer stored. The blob may use the file.
            Outcome::Refused(refusal @ (Refusal::Settled { .. } | Refusal::OldIncarnation { .. })) => {
                tracing::error!(%refusal, digest = %stored.digest, "the outcome of a blob commit is unknown");
                Err(RegistryError::NoQuorum)
            }
            // The cluster has not recorded this start of the node yet. The file stays, and a retry commits it.
            Outcome::Refused(Refusal::ForeignStore) => Err(RegistryError::NoQuorum),
            // The file was marked for deletion meanwhile, or a policy now excludes this region. The client has to
            // upload the bytes again, perhaps to another node.
            Outcome::Refused(Refusal::FileGivenUp | Refusal::Barred { .. }) => {
                self.files.unlink(stored).await;
                Err(RegistryError::UploadUnknown(format!("of blob {}", stored.digest)))
            }
            Outcome::Refused(Refusal::OtherSize { recorded }) => {
                self.files.unlink(stored).await;
                Err(RegistryError::SizeMismatch { expected: recorded, found: stored.size })
            }
            Outcome::Refused(refusal) => {
                self.files.unlink(stored).await;
                Err(refused(refusal))
            }
            _ => Err(RegistryError::Outcome("CommitBlob")),
        }
    }
}
