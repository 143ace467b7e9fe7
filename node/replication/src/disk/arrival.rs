//! Blobs that arrive from outside the cluster, and have no row yet. Any node can read one while its file grows.
//!
//! Readers name it by a random key instead of its digest. So they get only the bytes that have arrived, never a stored
//! blob that a foreign manifest merely names. These bytes are unverified: each reader hashes them itself.
//!
//! The file is named by its source and its digest, so a later download from the same source continues it.

use crate::disk::body::{BlobSource, OpenedBlob};
use crate::disk::parts::blocking;
use crate::error::BlobReadError;
use bytes::Bytes;
use futures::stream::try_unfold;
use parking_lot::Mutex;
use portolan_oci::{Digest, RepoName};
use portolan_store::{Blobs, CHUNK_BYTES, Part, PartInfo, PartKind, PartReader, Parts, SealedFile, StoreError};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Time for which a transfer of the same blob waits, so that the blob crosses the WAN only once.
const TRANSFER_WAIT: Duration = Duration::from_secs(30);
/// A crash loses the bytes of this time.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);
/// Time after its last byte for which a broken download can be continued.
const PART_KEPT: Duration = Duration::from_secs(7 * 24 * 3_600);
const PART_PREFIX: &str = "arrival-";

/// The file of a download, with the bytes of earlier attempts.
pub struct ArrivalPart {
    parts: Parts,
    digest: Digest,
    part: Part,
}

impl ArrivalPart {
    /// Opens or creates it. Bytes are continued only for the same `source` and repository, whose rights have fetched them.
    ///
    /// # Errors
    /// The disk fails or is full.
    pub async fn open(blobs: &Blobs, source: &str, repo: &RepoName, digest: Digest) -> Result<Self, StoreError> {
        let (parts, note) = (blobs.parts(PartKind::Fetch), format!("{repo}@{digest}"));
        let id = format!("{PART_PREFIX}{}", Digest::sha256_of(format!("{source} {note}").as_bytes()).hex());
        // A download with earlier settings may still run.
        parts.wait_free(&id).await;
        blocking(move || {
            let part = match parts.open(&id) {
                Err(StoreError::NotFound { .. } | StoreError::Corrupt { .. } | StoreError::KeyMissing { .. }) => {
                    parts.remove(&id)?;
                    parts.create(&id, digest.algorithm(), note.as_bytes())
                }
                opened => opened,
            };
            Ok(Self { parts, digest, part: part? })
        })
        .await
    }

    /// The number of bytes that it has.
    #[must_use]
    pub fn offset(&self) -> u64 {
        self.part.len()
    }

    /// Reads its bytes, also those that arrive later.
    #[must_use]
    pub fn reader(&self) -> PartReader {
        self.part.reader()
    }

    pub async fn discard(self) {
        let id = self.part.id().to_owned();
        drop(self.part);
        remove_part(self.parts, id).await;
    }

    /// Returns the saved bytes of all unfinished downloads. Blocks.
    ///
    /// # Errors
    /// The disk fails.
    pub fn saved_bytes(blobs: &Blobs) -> Result<HashMap<Digest, u64>, StoreError> {
        let all = blobs.parts(PartKind::Fetch).list()?;
        Ok(all.iter().filter_map(|part| Some((blob_of(part)?.1, part.bytes))).collect())
    }

    /// Removes the idle files that are too old or no longer needed. Blocks.
    ///
    /// # Errors
    /// The disk fails.
    pub fn sweep(blobs: &Blobs, is_needed: impl Fn(&RepoName, &Digest) -> bool) -> Result<(), StoreError> {
        let parts = blobs.parts(PartKind::Fetch);
        for part in parts.list()?.iter().filter(|part| part.id.starts_with(PART_PREFIX)) {
            let blob = blob_of(part);
            let is_old = part.modified.elapsed().is_ok_and(|age| age > PART_KEPT);
            if is_old || !blob.is_some_and(|(repo, digest)| is_needed(&repo, &digest)) {
                match parts.remove(&part.id) {
                    Ok(_) | Err(StoreError::Busy { .. }) => {}
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(())
    }
}

fn blob_of(part: &PartInfo) -> Option<(RepoName, Digest)> {
    let (repo, digest) = str::from_utf8(&part.note).ok()?.split_once('@')?;
    repo.parse().ok().zip(digest.parse().ok())
}

async fn remove_part(parts: Parts, id: String) {
    if let Err(error) = blocking(move || parts.remove(&id)).await {
        tracing::warn!(%error, "cannot remove the file of a failed download");
    }
}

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
    /// Lets nodes read a file. `is_relayed`: its bytes come from another node, which is about to commit it.
    pub fn begin(self: &Arc<Self>, opened: ArrivalPart, size: u64, is_relayed: bool) -> ArrivingBlob {
        let ArrivalPart { parts, digest, part } = opened;
        let (key, written) = (Digest::sha256_of(&rand::random::<[u8; 32]>()), watch::Sender::new(part.len()));
        self.0
            .lock()
            .insert(key, ArrivalFile { digest, size, reader: part.reader(), written: written.subscribe(), is_relayed });
        let (id, synced) = (part.id().to_owned(), Instant::now());
        ArrivingBlob { all: Arc::clone(self), parts, id, key, part: Some(part), written, synced }
    }

    /// The bytes that a running download of a blob has.
    #[must_use]
    pub fn received(&self, digest: &Digest) -> u64 {
        self.0.lock().values().find(|file| file.digest == *digest).map_or(0, |file| *file.written.borrow())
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
    parts: Parts,
    id: String,
    /// The name under which this node serves the bytes, also in a peer's read of a blob.
    pub key: Digest,
    part: Option<Part>,
    written: watch::Sender<u64>,
    synced: Instant,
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
        if self.synced.elapsed() >= SYNC_INTERVAL { self.sync().await } else { Ok(()) }
    }

    /// Keeps the bytes for the next attempt, also through a crash.
    ///
    /// # Errors
    /// The disk fails.
    pub async fn sync(&mut self) -> Result<(), StoreError> {
        self.part = Some(self.take()?.sync_async().await?);
        self.synced = Instant::now();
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
        remove_part(self.parts.clone(), self.id.clone()).await;
    }
}

impl Drop for ArrivingBlob {
    fn drop(&mut self) {
        self.all.0.lock().remove(&self.key);
    }
}
