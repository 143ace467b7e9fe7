//! Group commit for small blobs: while some batches are being made durable, later ones wait, and then are stored
//! together. A sync for hundreds of blobs costs hardly more than one for a few.

use crate::disk::parts::blocking;
use crate::outcome::TransferOutcome;
use parking_lot::Mutex;
use portolan_store::{Blobs, StoredFile, WholeBlob};
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::sync::{Semaphore, oneshot};
use tracing::{error, info};

/// Number of groups that are stored at the same time: while one waits for the disk, another is written.
const MAX_CONCURRENT_GROUPS: usize = 2;
/// Maximum number of blobs in a group, and approximate maximum of their bytes. Larger groups save nothing, and a batch
/// that waits for thousands of other blobs requests no new ones meanwhile.
const GROUP_LIMITS: (usize, u64) = (1_024, 16 << 20);

/// Makes blobs durable in groups.
pub(super) struct BatchWriter {
    blobs: Arc<Blobs>,
    permits: Arc<Semaphore>,
    waiting: Mutex<VecDeque<BatchWriteJob>>,
}

/// The blobs of one batch.
struct BatchWriteJob {
    blobs: Vec<WholeBlob>,
    done: oneshot::Sender<BatchWriteResult>,
}

/// The files in the order of the blobs, or the outcome for all of them if they were not stored. The log has the
/// details.
type BatchWriteResult = Result<Vec<StoredFile>, TransferOutcome>;

impl BatchWriter {
    pub(super) fn new(blobs: Arc<Blobs>) -> Self {
        Self { blobs, permits: Arc::new(Semaphore::new(MAX_CONCURRENT_GROUPS)), waiting: Mutex::default() }
    }

    /// Stores blobs; durable on return. If the future is dropped, they may still be stored, and the next start finds
    /// their files.
    pub(super) async fn store(&self, blobs: Vec<WholeBlob>) -> BatchWriteResult {
        if blobs.is_empty() {
            return Ok(Vec::new());
        }
        let (done, mut result) = oneshot::channel();
        self.waiting.lock().push_back(BatchWriteJob { blobs, done });
        loop {
            let permit = tokio::select! {
                biased;
                stored = &mut result => return stored.unwrap_or(Err(TransferOutcome::Broken)),
                permit = Arc::clone(&self.permits).acquire_owned() => permit,
            };
            let jobs = next(&self.waiting);
            if jobs.is_empty() {
                // Another group has included these blobs.
                drop(permit);
                return result.await.unwrap_or(Err(TransferOutcome::Broken));
            }
            let disk = Arc::clone(&self.blobs);
            let written = blocking(move || {
                // Released when the disk is done, even if no caller waits any more.
                let _permit = permit;
                store_group(&disk, jobs);
                Ok(())
            });
            if written.await.is_err() {
                return Err(TransferOutcome::Broken);
            }
        }
    }
}

/// Takes the jobs of the next group in order: at least one, if any waits. Drops jobs without a caller.
fn next(waiting: &Mutex<VecDeque<BatchWriteJob>>) -> Vec<BatchWriteJob> {
    let mut waiting = waiting.lock();
    waiting.retain(|job| !job.done.is_closed());
    let (mut blobs, mut bytes, mut jobs) = (0, 0, 0);
    for job in waiting.iter() {
        blobs += job.blobs.len();
        bytes += job.blobs.iter().map(WholeBlob::size).sum::<u64>();
        if jobs > 0 && (blobs > GROUP_LIMITS.0 || bytes > GROUP_LIMITS.1) {
            break;
        }
        jobs += 1;
    }
    waiting.drain(..jobs).collect()
}

/// Stores the blobs of several jobs, and returns the result to each.
fn store_group(disk: &Blobs, jobs: Vec<BatchWriteJob>) {
    let mut callers = Vec::with_capacity(jobs.len());
    let mut all = Vec::with_capacity(jobs.iter().map(|job| job.blobs.len()).sum());
    for job in jobs {
        callers.push((job.blobs.len(), job.done));
        all.extend(job.blobs);
    }
    let stored = disk.store_many(&all).map_err(|error| {
        if error.is_full() {
            info!(blobs = all.len(), %error, "cannot store small blobs: the disk is full");
            TransferOutcome::Full
        } else {
            error!(blobs = all.len(), %error, "cannot store small blobs");
            TransferOutcome::Broken
        }
    });
    let mut remaining = stored.as_ref().map_or(&[][..], Vec::as_slice);
    for (count, done) in callers {
        let (own, others) = remaining.split_at(count.min(remaining.len()));
        remaining = others;
        let result = stored.as_ref().map(|_| own.to_vec()).map_err(|reason| *reason);
        // The caller may no longer wait.
        let _ = done.send(result);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::{BatchWriter, MAX_CONCURRENT_GROUPS, TransferOutcome};
    use portolan_oci::Digest;
    use portolan_store::{Blobs, StoreConfig, WholeBlob};
    use std::path::Path;
    use std::sync::Arc;
    use tokio::sync::OwnedSemaphorePermit;
    use tokio::task::JoinHandle;

    fn open(dir: &Path, reserve_bytes: u64) -> (Arc<Blobs>, Arc<BatchWriter>) {
        let blobs = Blobs::open(dir, &StoreConfig { reserve_bytes, ..StoreConfig::default() }).unwrap();
        (Arc::clone(&blobs), Arc::new(BatchWriter::new(blobs)))
    }

    fn small_blobs(seeds: std::ops::Range<u32>) -> Vec<WholeBlob> {
        let blob = |seed: u32| {
            let bytes = seed.to_le_bytes().repeat(100);
            WholeBlob::check(Digest::sha256_of(&bytes), bytes.into()).unwrap()
        };
        seeds.map(blob).collect()
    }

    /// Begins to store ten batches of ten blobs, which wait until the permits are released.
    async fn begin(disk: &Arc<BatchWriter>) -> (OwnedSemaphorePermit, Vec<JoinHandle<super::BatchWriteResult>>) {
        let busy =
            Arc::clone(&disk.permits).acquire_many_owned(u32::try_from(MAX_CONCURRENT_GROUPS).unwrap()).await.unwrap();
        let batches: Vec<_> = (0..10)
            .map(|batch| {
                let disk = Arc::clone(disk);
                tokio::spawn(async move { disk.store(small_blobs(batch * 10..batch * 10 + 10)).await })
            })
            .collect();
        while disk.waiting.lock().len() < batches.len() {
            tokio::task::yield_now().await;
        }
        (busy, batches)
    }

    #[tokio::test]
    async fn batches_that_wait_for_the_disk_are_stored_in_one_group() {
        let dir = tempfile::tempdir().unwrap();
        let (blobs, disk) = open(dir.path(), 0);
        let (busy, mut batches) = begin(&disk).await;
        // An aborted batch must not be stored.
        batches.remove(7).abort();
        while disk.waiting.lock().iter().all(|job| !job.done.is_closed()) {
            tokio::task::yield_now().await;
        }
        let jobs = super::next(&disk.waiting);
        assert_eq!(jobs.len(), 9);
        disk.waiting.lock().extend(jobs);
        drop(busy);
        for (batch, stored) in [0, 1, 2, 3, 4, 5, 6, 8, 9].into_iter().zip(batches) {
            let stored = stored.await.unwrap().unwrap();
            let digests: Vec<Digest> = stored.iter().map(|file| file.digest).collect();
            let expected: Vec<Digest> =
                small_blobs(batch * 10..batch * 10 + 10).iter().map(WholeBlob::digest).collect();
            assert_eq!(digests, expected);
            for file in stored {
                assert_eq!(blobs.files_of(&file.digest).unwrap(), [file.file]);
            }
        }
        assert!(small_blobs(70..80).iter().all(|blob| blobs.files_of(&blob.digest()).unwrap().is_empty()));
        assert_eq!(disk.store(Vec::new()).await.unwrap(), []);
    }

    #[tokio::test]
    async fn a_full_disk_fails_all_waiting_batches() {
        let dir = tempfile::tempdir().unwrap();
        let (_, disk) = open(dir.path(), u64::MAX / 2);
        let (busy, batches) = begin(&disk).await;
        drop(busy);
        for stored in batches {
            assert_eq!(stored.await.unwrap().unwrap_err(), TransferOutcome::Full);
        }
    }
}
