//! The files of uploads on the disk of this node: the parts of sessions, and finished blobs.

use super::session::{SessionMetadata, UploadId, UploadSession};
use portolan_oci::Algorithm;
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::tasks::blocking;
use portolan_sabotage::Sabotage;
use portolan_store::{Blobs, Part, PartKind, Parts, StoreError, StoredFile};
use std::sync::Arc;

#[derive(Clone)]
pub(crate) struct UploadFiles(Arc<Blobs>);

impl UploadFiles {
    pub(crate) const fn new(blobs: Arc<Blobs>) -> Self {
        Self(blobs)
    }

    /// The parts of all sessions on the disk.
    pub(crate) fn parts(&self) -> Parts {
        self.0.parts(PartKind::Upload)
    }

    /// Creates the part of a new session.
    pub(crate) async fn create(
        &self,
        id: UploadId,
        metadata: &SessionMetadata,
        algorithm: Algorithm,
    ) -> Result<Part, RegistryError> {
        let metadata = serde_json::to_vec(metadata).unwrap_or_default();
        let (parts, name) = (self.parts(), id.session.to_string());
        blocking(move || parts.create(&name, algorithm, &metadata)).await
    }

    /// Opens the part of a session without a writer. It was closed after its last chunk, by a restart, or by a failed
    /// write.
    pub(crate) async fn reopen(&self, session: &UploadSession) -> Result<Part, RegistryError> {
        let (parts, name) = (self.parts(), session.part_id());
        parts.wait_free(&name).await;
        let part = blocking(move || parts.open(&name)).await.map_err(|error| match error {
            RegistryError::Store(error) if matches!(*error, StoreError::NotFound { .. }) => {
                RegistryError::upload_unknown(session.id)
            }
            other => other,
        })?;
        session.set_length(part.len());
        Ok(part)
    }

    /// Removes the part of a session. Waits until the part is closed, so the caller must not hold it.
    pub(crate) async fn remove(&self, session: &UploadSession) -> Result<(), RegistryError> {
        // Sabotaged: the bytes stay on the disk.
        if portolan_sabotage::is(Sabotage::LeaveUploads) {
            return Ok(());
        }
        let (parts, id) = (self.parts(), session.part_id());
        parts.wait_free(&id).await;
        blocking(move || parts.remove(&id)).await.map(|_| ())
    }

    /// Whether the file of a blob is still on the disk.
    pub(crate) async fn has(&self, stored: &StoredFile) -> Result<bool, RegistryError> {
        let (blobs, StoredFile { digest, file, .. }) = (Arc::clone(&self.0), *stored);
        Ok(blocking(move || blobs.size_of(&digest, file)).await?.is_some())
    }

    /// Removes the file of a blob that no commit uses.
    pub(crate) async fn unlink(&self, stored: &StoredFile) {
        let (blobs, StoredFile { digest, file, .. }) = (Arc::clone(&self.0), *stored);
        if let Err(error) = blocking(move || blobs.remove(&digest, file)).await {
            tracing::error!(%digest, %error, "cannot remove an unused blob file");
        }
    }
}

/// Removes the part of a session whose blob was stored without it. If this fails, the next start finds a session
/// without bytes, which expires.
pub(crate) async fn discard_empty(part: Option<Part>) {
    let Some(part) = part else { return };
    let id = part.id().to_owned();
    if let Err(error) = blocking(move || part.discard()).await {
        tracing::error!(session = id, %error, "cannot remove the folder of a finished upload");
    }
}
