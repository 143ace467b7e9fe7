//! Blobs that arrive from outside the cluster, and have no row yet. Any node can read one while its file grows.
//!
//! Readers name it by a random key instead of its digest. So they get only the bytes that have arrived, never a stored
//! blob that a foreign manifest merely names. These bytes are unverified: each reader hashes them itself.

use crate::body::{BlobSource, OpenedBlob};
use crate::error::BlobReadError;
use crate::parts::{blocking, part_id};
use bytes::Bytes;
use futures::stream::try_unfold;
use parking_lot::Mutex;
use portolan_oci::Digest;
use portolan_store::{Blobs, CHUNK_BYTES, Part, PartKind, PartReader, SealedFile, StoreError};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Time for which a transfer of the same blob waits, so that the blob crosses the WAN only once.
const TRANSFER_WAIT: Duration = Duration::from_secs(30);

#[derive(Clone)]
struct ArrivalFile {
    digest: Digest,
    size: u64,
    reader: PartReader,
    written: watch::Receiver<u64>,
    is_relayed: bool,
}

/// The blobs that arrive at this node.
#[derive(Default)]
pub struct ArrivingBlobs(Mutex<HashMap<Digest, ArrivalFile>>);

impl ArrivingBlobs {
    /// Creates the file of a blob. `is_relayed`: its bytes come from another node, which is about to commit it.
    ///
    /// # Errors
    /// The disk fails or is full.
    pub async fn begin(
        self: &Arc<Self>,
        blobs: &Arc<Blobs>,
        (digest, size): (Digest, u64),
        is_relayed: bool,
    ) -> Result<ArrivingBlob, StoreError> {
        let (key, parts) = (Digest::sha256_of(&rand::random::<[u8; 32]>()), blobs.parts(PartKind::Fetch));
        // After a crash, the part looks like that of an unknown blob, and is removed.
        let part = blocking(move || parts.create(&part_id(&key), digest.algorithm(), &[])).await?;
        let written = watch::Sender::new(0);
        self.0
            .lock()
            .insert(key, ArrivalFile { digest, size, reader: part.reader(), written: written.subscribe(), is_relayed });
        Ok(ArrivingBlob { all: Arc::clone(self), blobs: Arc::clone(blobs), key, part: Some(part), written })
    }

    /// Reads from an offset to the end.
    #[must_use]
    pub fn open(&self, key: &Digest, offset: u64) -> Option<OpenedBlob> {
        let file = self.0.lock().get(key).filter(|file| offset <= file.size)?.clone();
        let (digest, size) = (file.digest, file.size);
        let pieces = try_unfold((file, offset), move |(mut file, at)| async move {
            if at == size {
                return Ok(None);
            }
            let written = *file
                .written
                .wait_for(|written| *written > at)
                .await
                .map_err(|_| BlobReadError::SourcesLost { digest })?;
            let length = CHUNK_BYTES.min(written - at);
            let read = file.reader.read(at, length as usize).await;
            Ok(Some((
                read.map_err(|error| BlobReadError::Disk { digest, reason: error.to_string() })?,
                (file, at + length),
            )))
        });
        Some(OpenedBlob::new(size, offset..size, BlobSource::Following, pieces))
    }

    /// Waits for a relayed arrival of this blob. Returns whether there was one.
    pub(crate) async fn wait(&self, digest: &Digest) -> bool {
        let found = self.0.lock().values().find(|file| file.digest == *digest && file.is_relayed).cloned();
        let Some(mut file) = found else { return false };
        tokio::time::timeout(TRANSFER_WAIT, file.written.wait_for(|_| false)).await.is_ok()
    }
}

/// The writer of an arriving blob. Keep it until the blob is committed.
pub struct ArrivingBlob {
    all: Arc<ArrivingBlobs>,
    blobs: Arc<Blobs>,
    /// The name under which this node serves the bytes, also in a peer's read of a blob.
    pub key: Digest,
    part: Option<Part>,
    written: watch::Sender<u64>,
}

impl ArrivingBlob {
    fn take(&mut self) -> Result<Part, StoreError> {
        self.part.take().ok_or(StoreError::Closed { what: "the file of a download" })
    }

    /// Appends bytes, and wakes the readers.
    ///
    /// # Errors
    /// The disk fails or is full.
    pub async fn write(&mut self, bytes: Bytes) -> Result<(), StoreError> {
        let mut part = self.take()?;
        let part = blocking(move || part.append(&bytes).map(|()| part)).await?;
        self.written.send_replace(self.part.insert(part).len());
        Ok(())
    }

    /// Checks the digest, and makes the file durable.
    ///
    /// # Errors
    /// [`StoreError::DigestMismatch`], or the disk fails.
    pub async fn seal(&mut self, digest: Digest) -> Result<SealedFile, StoreError> {
        self.take()?.seal_async(digest).await.map_err(|failure| failure.error)
    }

    /// Removes the file after a failure.
    pub async fn discard(mut self) {
        self.part = None;
        let (parts, id) = (self.blobs.parts(PartKind::Fetch), part_id(&self.key));
        if let Err(error) = blocking(move || parts.remove(&id)).await {
            tracing::warn!(%error, "cannot remove the file of a failed download");
        }
    }
}

impl Drop for ArrivingBlob {
    fn drop(&mut self) {
        self.all.0.lock().remove(&self.key);
    }
}
