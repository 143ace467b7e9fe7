//! The partial file of a transfer. It continues that of an earlier transfer if there is one.

use portolan_oci::Digest;
use portolan_store::{Blobs, ChunkedPart, PartKind, Parts, StoreError};
use std::sync::Arc;

/// Creates and removes partial files, one per digest.
#[derive(Clone)]
pub(crate) struct FetchParts {
    parts: Parts,
}

impl FetchParts {
    pub(crate) fn new(blobs: &Arc<Blobs>) -> Self {
        Self { parts: blobs.parts(PartKind::Fetch) }
    }

    /// Opens the partial file of a digest, or creates it. Waits while an earlier transfer of this process still uses
    /// it.
    pub(crate) async fn open(&self, digest: &Digest, size: u64) -> Result<ChunkedPart, StoreError> {
        let id = part_id(digest);
        loop {
            match self.open_once(*digest, size, &id).await {
                Err(StoreError::Busy { .. }) => self.parts.wait_free(&id).await,
                opened => return opened,
            }
        }
    }

    /// See [`Parts::admit`].
    pub(crate) async fn admit(&self, bytes: u64) -> Result<(), StoreError> {
        let parts = self.parts.clone();
        blocking(move || parts.admit(bytes)).await
    }

    /// Removes the partial file of a digest, if there is one. Waits while a transfer uses it.
    pub(crate) async fn remove(&self, digest: &Digest) -> Result<(), StoreError> {
        let id = part_id(digest);
        loop {
            let (parts, name) = (self.parts.clone(), id.clone());
            match blocking(move || parts.remove(&name)).await {
                Ok(_) => return Ok(()),
                Err(StoreError::Busy { .. }) => self.parts.wait_free(&id).await,
                Err(error) => return Err(error),
            }
        }
    }

    /// Removes the partial file of a digest, unless a transfer uses it. Returns whether there is none now.
    pub(crate) async fn try_remove(&self, digest: &Digest) -> Result<bool, StoreError> {
        let (parts, id) = (self.parts.clone(), part_id(digest));
        match blocking(move || parts.remove(&id)).await {
            Ok(_) => Ok(true),
            Err(StoreError::Busy { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Returns the digests with a partial file. Ignores files whose name contains no digest.
    pub(crate) async fn leftovers(&self) -> Result<Vec<Digest>, StoreError> {
        let parts = self.parts.clone();
        let list = blocking(move || parts.list()).await?;
        Ok(list.iter().filter_map(|part| part.id.replacen('-', ":", 1).parse().ok()).collect())
    }

    async fn open_once(&self, digest: Digest, size: u64, id: &str) -> Result<ChunkedPart, StoreError> {
        let (parts, id) = (self.parts.clone(), id.to_owned());
        blocking(move || match parts.open_chunked(&id, digest.algorithm(), size) {
            Ok(part) => {
                // Hashes chunks that arrived out of order and are now part of the front.
                part.advance()?;
                Ok(part)
            }
            Err(StoreError::NotFound { .. }) => parts.create_chunked(&id, digest.algorithm(), size),
            // The partial file is unusable, so start again.
            Err(StoreError::Corrupt { what, reason }) => {
                tracing::warn!(%digest, what, reason, "cannot resume an earlier transfer; starting it again");
                parts.remove(&id)?;
                parts.create_chunked(&id, digest.algorithm(), size)
            }
            Err(error) => Err(error),
        })
        .await
    }
}

/// Runs disk access on a blocking thread.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, StoreError> {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // The runtime is shutting down.
        Err(_) => Err(StoreError::Closed { what: "the runtime" }),
    }
}

pub(crate) fn part_id(digest: &Digest) -> String {
    format!("{}-{}", digest.algorithm(), digest.hex())
}
