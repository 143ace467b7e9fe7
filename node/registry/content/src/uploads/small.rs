//! Small blobs, which are received in memory and stored together. One by one, each would need a part, and syncs that it
//! shares with no other.
//!
//! While some batches are on their way to the disk, later blobs wait, and form the next one. So a single upload waits
//! for no other. There is no task for this: one of the waiting callers stores the next batch.

use bytes::Bytes;
use parking_lot::Mutex;
use portolan_oci::Digest;
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::tasks::{blocking, outcome};
use portolan_store::{Blobs, SealedFile, StoreError, WholeBlob};
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::task::spawn_blocking;

/// Maximum length in bytes of a small blob.
const MAX_BYTES: u64 = 1 << 20;
/// Maximum length in bytes of all small blobs in memory. Further ones are written to parts.
const MEMORY_BYTES: usize = 32 << 20;
/// Maximum number of blobs in a batch.
const BATCH_BLOBS: usize = 64;
/// Number of batches that are stored at the same time: while one waits for the disk, another is written.
const CONCURRENT_BATCHES: usize = 2;
/// Length in bytes up to which a blob is hashed in place, because that takes no longer than a change of the thread.
const HASHED_IN_PLACE: usize = 32 << 10;

/// Stores small blobs in batches.
pub(crate) struct SmallUploads {
    blobs: Arc<Blobs>,
    memory: Arc<Semaphore>,
    batches: Arc<Semaphore>,
    waiting: Mutex<VecDeque<QueuedBlob>>,
}

struct QueuedBlob {
    blob: WholeBlob,
    done: oneshot::Sender<Result<SealedFile, StoreError>>,
}

impl SmallUploads {
    pub(crate) fn new(blobs: Arc<Blobs>) -> Self {
        let (memory, batches) = (Semaphore::new(MEMORY_BYTES), Semaphore::new(CONCURRENT_BATCHES));
        Self { blobs, memory: Arc::new(memory), batches: Arc::new(batches), waiting: Mutex::default() }
    }

    /// Reserves memory for a blob. Returns `None` if the blob is large, or the memory is in use, or the disk is full:
    /// then a part refuses the upload before its body arrives.
    pub(crate) fn reserve(&self, length: u64) -> Option<OwnedSemaphorePermit> {
        self.blobs.check_space().ok()?;
        let length = u32::try_from(length).ok().filter(|_| length <= MAX_BYTES)?;
        Arc::clone(&self.memory).try_acquire_many_owned(length).ok()
    }

    /// Stores a blob; durable on return, but no location records it yet. If the future is dropped, the blob may still
    /// be stored, and the next start finds its file.
    ///
    /// # Errors
    /// `DigestMismatch`, `StorageFull`, `Store`.
    pub(crate) async fn store(&self, digest: Digest, bytes: Bytes) -> Result<SealedFile, RegistryError> {
        let blob = verify(digest, bytes).await?;
        let (done, mut result) = oneshot::channel();
        self.waiting.lock().push_back(QueuedBlob { blob, done });
        let lost = |_| Err(StoreError::Closed { what: "the batch of small uploads" });
        loop {
            let permit = tokio::select! {
                biased;
                stored = &mut result => return Ok(stored.unwrap_or_else(lost)?),
                permit = Arc::clone(&self.batches).acquire_owned() => permit,
            };
            let batch = next_batch(&self.waiting);
            if batch.is_empty() {
                // Another caller stores this blob.
                drop(permit);
                return Ok(result.await.unwrap_or_else(lost)?);
            }
            let blobs = Arc::clone(&self.blobs);
            blocking(move || {
                // Released when the disk is done, even if no caller waits any more.
                let _permit = permit;
                store_batch(&blobs, batch);
                Ok(())
            })
            .await?;
        }
    }
}

async fn verify(digest: Digest, bytes: Bytes) -> Result<WholeBlob, RegistryError> {
    let is_short = bytes.len() <= HASHED_IN_PLACE;
    let check = move || WholeBlob::check(digest, bytes);
    let checked = if is_short { check() } else { outcome(spawn_blocking(check)).await? };
    checked.map_err(|error| match error {
        StoreError::DigestMismatch { expected, .. } => RegistryError::DigestMismatch { expected },
        other => other.into(),
    })
}

/// Takes the blobs of the next batch in order. Drops those without a caller.
fn next_batch(waiting: &Mutex<VecDeque<QueuedBlob>>) -> Vec<QueuedBlob> {
    let mut waiting = waiting.lock();
    waiting.retain(|queued| !queued.done.is_closed());
    let count = waiting.len().min(BATCH_BLOBS);
    waiting.drain(..count).collect()
}

/// Stores a batch, and returns its file to each caller. After an error, stores each blob alone, so that a blob that
/// cannot be stored does not fail the others.
fn store_batch(disk: &Blobs, batch: Vec<QueuedBlob>) {
    let (blobs, callers): (Vec<_>, Vec<_>) = batch.into_iter().map(|queued| (queued.blob, queued.done)).unzip();
    let results: Vec<Result<SealedFile, StoreError>> = match disk.store_protected(&blobs) {
        Ok(files) => files.into_iter().map(Ok).collect(),
        Err(error) if blobs.len() == 1 => vec![Err(error)],
        Err(_) => blobs.iter().map(|blob| store_alone(disk, blob)).collect(),
    };
    for (done, result) in callers.into_iter().zip(results) {
        // The caller may no longer wait.
        let _ = done.send(result);
    }
}

fn store_alone(disk: &Blobs, blob: &WholeBlob) -> Result<SealedFile, StoreError> {
    let mut files = disk.store_protected(std::slice::from_ref(blob))?;
    files.pop().ok_or(StoreError::Closed { what: "the batch of small uploads" })
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{CONCURRENT_BATCHES, MAX_BYTES, MEMORY_BYTES, SmallUploads, next_batch};
    use bytes::Bytes;
    use portolan_oci::Digest;
    use portolan_registry_base::error::RegistryError;
    use portolan_store::{Blobs, SealedFile, StoreConfig};
    use std::path::Path;
    use std::sync::Arc;
    use tokio::task::JoinHandle;

    fn open(dir: &Path, reserve_bytes: u64) -> Arc<SmallUploads> {
        let blobs = Blobs::open(dir, &StoreConfig { reserve_bytes, ..StoreConfig::default() }).unwrap();
        Arc::new(SmallUploads::new(blobs))
    }

    fn content(number: usize) -> Bytes {
        number.to_le_bytes().repeat(100).into()
    }

    /// Begins to store 50 blobs while the disk is busy, calls `prepare`, and returns the results.
    async fn store_fifty(
        uploads: &Arc<SmallUploads>,
        prepare: impl FnOnce(),
    ) -> Vec<Result<SealedFile, RegistryError>> {
        let permits = u32::try_from(CONCURRENT_BATCHES).unwrap();
        let busy = Arc::clone(&uploads.batches).acquire_many_owned(permits).await.unwrap();
        let begin = |number| {
            let (uploads, bytes) = (Arc::clone(uploads), content(number));
            tokio::spawn(async move { uploads.store(Digest::sha256_of(&bytes), bytes).await })
        };
        let tasks: Vec<JoinHandle<_>> = (0..50).map(begin).collect();
        while uploads.waiting.lock().len() < tasks.len() {
            tokio::task::yield_now().await;
        }
        prepare();
        drop(busy);
        let mut results = Vec::new();
        for task in tasks {
            results.push(task.await.unwrap());
        }
        results
    }

    #[tokio::test]
    async fn blobs_that_wait_for_the_disk_are_stored_in_one_batch() {
        let dir = tempfile::tempdir().unwrap();
        let uploads = open(dir.path(), 0);
        let files = store_fifty(&uploads, || {
            let batch = next_batch(&uploads.waiting);
            assert_eq!(batch.len(), 50);
            uploads.waiting.lock().extend(batch);
        })
        .await;
        for (number, file) in files.into_iter().enumerate() {
            let file = file.unwrap();
            let stored = file.stored;
            assert_eq!(stored.digest, Digest::sha256_of(&content(number)));
            assert!(uploads.blobs.is_protected(stored.file), "the commit has no outcome yet");
            let reader = uploads.blobs.reader(&stored.digest, stored.file).unwrap();
            assert_eq!(reader.read_whole().unwrap(), content(number));
            drop(file);
            assert!(!uploads.blobs.is_protected(stored.file));
        }
        assert!(uploads.waiting.lock().is_empty());
    }

    #[tokio::test]
    async fn a_blob_that_cannot_be_stored_does_not_fail_the_others() {
        let dir = tempfile::tempdir().unwrap();
        let uploads = open(dir.path(), 0);
        let folder = |number| {
            let hex = Digest::sha256_of(&content(number)).hex();
            dir.path().join("blobs/sha256").join(&hex[..2])
        };
        let missing = folder(7);
        let replace_by_file = || std::fs::remove_dir(&missing).and_then(|()| std::fs::write(&missing, "")).unwrap();
        let results = store_fifty(&uploads, replace_by_file).await;
        for (number, result) in results.into_iter().enumerate() {
            match result {
                Ok(file) => assert!(uploads.blobs.files_of(&file.stored.digest).unwrap() == [file.stored.file]),
                Err(error) => assert!(folder(number) == missing, "blob {number}: {error}"),
            }
        }
        assert!(missing.is_file());
    }

    #[tokio::test]
    async fn a_full_disk_and_a_wrong_digest_store_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let full = open(dir.path(), u64::MAX / 2);
        for result in store_fifty(&full, || ()).await {
            assert!(matches!(result, Err(RegistryError::StorageFull)), "{result:?}");
        }
        let uploads = open(dir.path(), 0);
        let wrong = Digest::sha256_of(b"another");
        for length in [10, 100_000] {
            let result = uploads.store(wrong, vec![1; length].into()).await;
            assert!(matches!(result, Err(RegistryError::DigestMismatch { expected }) if expected == wrong));
        }
        let is_empty = |folder: std::fs::DirEntry| std::fs::read_dir(folder.path()).unwrap().next().is_none();
        let mut folders = std::fs::read_dir(dir.path().join("blobs/sha256")).unwrap();
        assert!(folders.all(|folder| is_empty(folder.unwrap())));
        assert!(std::fs::read_dir(dir.path().join("fetches")).unwrap().next().is_none());
    }

    #[test]
    fn the_memory_of_small_blobs_is_limited() {
        let dir = tempfile::tempdir().unwrap();
        let uploads = open(dir.path(), 0);
        assert!(uploads.reserve(MAX_BYTES + 1).is_none() && uploads.reserve(1 << 32).is_none());
        let largest = MEMORY_BYTES / usize::try_from(MAX_BYTES).unwrap();
        let mut reserved: Vec<_> = (0..largest).map(|_| uploads.reserve(MAX_BYTES).unwrap()).collect();
        assert!(uploads.reserve(1).is_none());
        assert!(uploads.reserve(0).is_some(), "an empty blob needs no memory");
        reserved.pop();
        assert!(uploads.reserve(1).is_some());
    }
}
