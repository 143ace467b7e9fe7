//! Copies blobs from a backup into a data folder.

use crate::commands::backup::error::BackupError;
use crate::commands::backup::progress::progress_bar;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use portolan_backup::{BackupTarget, StoredBlob, blob_path};
use portolan_meta::id::FileId;
use portolan_oci::Digest;
use portolan_store::{Blobs, PartKind, SealFailure, StoreError, WholeBlob};
use portolan_units::rounded;
use std::collections::HashMap;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Size from which a blob is written while it arrives.
const LARGE_BYTES: u64 = 1 << 20;
/// Size of the parts in which such a blob is read.
pub(super) const PART_BYTES: u64 = 8 << 20;
/// Largest number and size of the small blobs that are written together.
const BATCH_BLOBS: usize = 128;
const BATCH_BYTES: u64 = 16 << 20;
/// Large blobs or batches that are copied at the same time.
const CONCURRENT_JOBS: usize = 8;
/// Small blobs of one batch that are read at the same time.
const CONCURRENT_READS: usize = 8;
/// Time for which a restoration waits for a target that does not respond, and the pause between two attempts.
const PATIENCE: [Duration; 2] = [Duration::from_secs(15 * 60), Duration::from_secs(5)];

/// The blobs of a restored cluster.
#[derive(Default)]
pub(super) struct RestoredBlobs {
    pub(super) files: Vec<(Digest, FileId)>,
    pub(super) bytes: u64,
    /// Blobs that the backup lacks, or that are damaged there.
    pub(super) missing: Vec<Digest>,
    /// Number of the blobs that the bucket already had. `bytes` does not count them.
    pub(super) reused: usize,
}

impl RestoredBlobs {
    pub(super) fn add(&mut self, blob: StoredBlob, file: Option<FileId>) {
        match file {
            Some(file) => {
                self.files.push((blob.digest, file));
                self.bytes += blob.size;
            }
            None => self.missing.push(blob.digest),
        }
    }
}

/// Blobs that are written together.
enum RestoreJob {
    Large(StoredBlob),
    Batch(Vec<StoredBlob>),
}

/// Copies blobs into the data folder, and verifies them.
///
/// # Errors
/// The target or the disk failed, or the disk is too small.
pub(super) async fn restore_blobs(
    target: &BackupTarget,
    blobs: &Arc<Blobs>,
    data_dir: &Path,
    needed: Vec<StoredBlob>,
) -> Result<RestoredBlobs, BackupError> {
    let (found, missing) = split_present(target, needed).await?;
    let needed_bytes: u64 = found.iter().map(|blob| blob.size).sum();
    let free_bytes = blobs.free_bytes()?.saturating_sub(blobs.reserve_bytes());
    if needed_bytes > free_bytes {
        return Err(BackupError::DiskTooSmall { folder: data_dir.to_owned(), needed_bytes, free_bytes });
    }
    let (progress, target) = (&progress_bar(needed_bytes), &PatientReader::new(target));
    let jobs = jobs(found).into_iter().map(|job| async move {
        let (results, bytes) = match job {
            RestoreJob::Large(blob) => (vec![(blob, restore_large(target, blobs, &blob).await?)], blob.size),
            RestoreJob::Batch(batch) => {
                let bytes: u64 = batch.iter().map(|blob| blob.size).sum();
                (restore_batch(target, blobs, batch).await?, bytes)
            }
        };
        progress.inc(bytes);
        Ok::<_, BackupError>(results)
    });
    let mut restored = RestoredBlobs { missing, ..RestoredBlobs::default() };
    let mut results = stream::iter(jobs).buffer_unordered(CONCURRENT_JOBS);
    while let Some(files) = results.try_next().await? {
        for (blob, file) in files {
            restored.add(blob, file);
        }
    }
    progress.finish_and_clear();
    Ok(restored)
}

/// Returns the blobs that the target has, and the digests of the others.
pub(super) async fn split_present(
    target: &BackupTarget,
    needed: Vec<StoredBlob>,
) -> Result<(Vec<StoredBlob>, Vec<Digest>), BackupError> {
    let present = target.blob_sizes().await?;
    let has = |blob: &StoredBlob| present.get(&blob.digest) == Some(&blob.size);
    let (found, absent): (Vec<StoredBlob>, Vec<StoredBlob>) = needed.into_iter().partition(has);
    Ok((found, absent.iter().map(|blob| blob.digest).collect()))
}

fn jobs(blobs: Vec<StoredBlob>) -> Vec<RestoreJob> {
    let (mut jobs, mut batch, mut bytes) = (Vec::new(), Vec::new(), 0);
    for blob in blobs {
        if blob.size >= LARGE_BYTES {
            jobs.push(RestoreJob::Large(blob));
            continue;
        }
        bytes += blob.size;
        batch.push(blob);
        if batch.len() == BATCH_BLOBS || bytes >= BATCH_BYTES {
            jobs.push(RestoreJob::Batch(std::mem::take(&mut batch)));
            bytes = 0;
        }
    }
    if !batch.is_empty() {
        jobs.push(RestoreJob::Batch(batch));
    }
    jobs
}

/// Reads blobs. Waits while the target does not respond, because a repetition of the command would begin again.
pub(super) struct PatientReader<'a> {
    target: &'a BackupTarget,
    /// Longest wait, and the time between two attempts.
    patience: [Duration; 2],
    /// Whether the user knows that the target does not respond.
    is_waiting: AtomicBool,
}

impl<'a> PatientReader<'a> {
    pub(super) const fn new(target: &'a BackupTarget) -> Self {
        Self { target, patience: PATIENCE, is_waiting: AtomicBool::new(false) }
    }

    /// Reads a part of a blob; `None` if only this file cannot be read.
    pub(super) async fn read(&self, path: &str, range: Range<u64>) -> Result<Option<Bytes>, BackupError> {
        let ([limit, pause], began) = (self.patience, Instant::now());
        loop {
            match self.target.read_part(path, range.clone()).await {
                Ok(part) => {
                    self.is_waiting.store(false, Ordering::Relaxed);
                    return Ok(Some(part));
                }
                Err(error) if error.is_damage() => {
                    eprintln!("portolan: {error}");
                    return Ok(None);
                }
                Err(error) if began.elapsed() >= limit => return Err(error.into()),
                Err(error) => {
                    if !self.is_waiting.swap(true, Ordering::Relaxed) {
                        eprintln!("portolan: {error}; trying again for {}", rounded::duration(limit));
                    }
                }
            }
            sleep(pause).await;
        }
    }
}

/// Returns the file of the blob; `None` if the stored bytes are damaged.
async fn restore_large(
    target: &PatientReader<'_>,
    blobs: &Arc<Blobs>,
    blob: &StoredBlob,
) -> Result<Option<FileId>, BackupError> {
    let part = blobs.parts(PartKind::Fetch).create(&blob.digest.hex(), blob.digest.algorithm(), b"")?;
    let (mut writer, path, mut offset) = (part.into_writer(), blob_path(&blob.digest), 0);
    while offset < blob.size {
        let end = blob.size.min(offset + PART_BYTES);
        let Some(piece) = target.read(&path, offset..end).await? else { return Ok(None) };
        writer.write(piece).await?;
        offset = end;
    }
    match writer.finish().await?.seal_async(blob.digest).await {
        Ok(sealed) => Ok(Some(sealed.stored.file)),
        Err(SealFailure { error: StoreError::DigestMismatch { .. }, .. }) => Ok(None),
        Err(SealFailure { error, .. }) => Err(error.into()),
    }
}

/// Does the same for small blobs, with fewer syncs.
async fn restore_batch(
    target: &PatientReader<'_>,
    blobs: &Arc<Blobs>,
    batch: Vec<StoredBlob>,
) -> Result<Vec<(StoredBlob, Option<FileId>)>, BackupError> {
    let reads = batch.iter().map(|blob| async move {
        let bytes = match blob.size {
            0 => Some(Bytes::new()),
            size => target.read(&blob_path(&blob.digest), 0..size).await?,
        };
        let Some(bytes) = bytes else { return Ok(None) };
        match WholeBlob::check(blob.digest, bytes) {
            Ok(whole) => Ok(Some(whole)),
            Err(StoreError::DigestMismatch { .. }) => Ok(None),
            Err(error) => Err(BackupError::from(error)),
        }
    });
    let whole: Vec<Option<WholeBlob>> = stream::iter(reads).buffered(CONCURRENT_READS).try_collect().await?;
    let (intact, blobs) = (whole.into_iter().flatten().collect::<Vec<_>>(), Arc::clone(blobs));
    let stored = tokio::task::spawn_blocking(move || blobs.store_many(&intact)).await??;
    let files: HashMap<Digest, FileId> = stored.into_iter().map(|stored| (stored.digest, stored.file)).collect();
    Ok(batch.into_iter().map(|blob| (blob, files.get(&blob.digest).copied())).collect())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{
        BackupTarget, Digest, Duration, LARGE_BYTES, Ordering, PatientReader, StoredBlob, blob_path, restore_blobs,
    };
    use portolan_store::{Blobs, StoreConfig};

    #[tokio::test]
    async fn intact_blobs_are_restored_and_others_are_missing() {
        let folder = tempfile::tempdir().unwrap();
        let (source, data) = (folder.path().join("backup"), folder.path().join("data"));
        std::fs::create_dir(&source).unwrap();
        let target = BackupTarget::open(source.to_str().unwrap(), Default::default()).unwrap();
        let large = usize::try_from(LARGE_BYTES).unwrap();
        let contents = [Vec::new(), b"small".to_vec(), vec![1; large], b"damaged".to_vec(), vec![2; large + 1]];
        let mut needed = Vec::new();
        for (number, content) in contents.iter().enumerate() {
            let digest = Digest::sha256_of(content);
            let mut stored = content.clone();
            if number > 2 {
                stored[3] ^= 1;
            }
            let mut writer = target.writer(&blob_path(&digest));
            writer.write(stored.into()).await.unwrap();
            writer.finish().await.unwrap();
            needed.push(StoredBlob { digest, size: content.len() as u64 });
        }
        let absent = Digest::sha256_of(b"absent");
        needed.push(StoredBlob { digest: absent, size: 6 });

        let blobs = Blobs::open(&data, &StoreConfig::default()).unwrap();
        let mut restored = restore_blobs(&target, &blobs, &data, needed).await.unwrap();
        let mut missing = vec![Digest::sha256_of(&contents[3]), Digest::sha256_of(&contents[4]), absent];
        missing.sort();
        restored.missing.sort();
        assert_eq!((restored.missing, restored.bytes), (missing, LARGE_BYTES + 5));
        assert_eq!(restored.files.len(), 3);
        for (digest, file) in restored.files {
            blobs.verify_whole(&digest, file).unwrap();
        }
    }

    #[tokio::test]
    async fn a_restoration_waits_for_a_target_that_does_not_respond() {
        let folder = tempfile::tempdir().unwrap();
        let target = BackupTarget::open(folder.path().to_str().unwrap(), Default::default()).unwrap();
        let mut reader = PatientReader::new(&target);
        reader.patience = [Duration::ZERO, Duration::from_millis(1)];
        assert!(reader.read("blob", 0..7).await.is_err(), "the disk is not mounted");
        reader.patience[0] = Duration::from_secs(60);
        let mount = async {
            while !reader.is_waiting.load(Ordering::Relaxed) {
                tokio::task::yield_now().await;
            }
            std::fs::write(folder.path().join("blob"), "content").unwrap();
        };
        let (read, ()) = tokio::join!(reader.read("blob", 0..7), mount);
        assert_eq!(read.unwrap().unwrap(), b"content"[..]);
    }
}
