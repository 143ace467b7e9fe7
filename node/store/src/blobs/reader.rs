//! Reads blob files, and verifies them when a check is due.
//!
//! The modification time of the checksum file records the last verification. A file of one chunk needs no checksum
//! file; then its own modification time counts. Each read of an encrypted file verifies the tags of its chunks instead.

use super::checks::ChecksumCheck;
use super::data_file::{DataFile, as_length};
use super::forms::FileForms;
use super::read_ahead::ReadAheadSlots;
use super::shared::BlobsContext;
use super::sums::{CHUNK_BYTES, ChunkSumsBuilder, FileChunkSums};
use crate::config::{StoreConfig, VerifyReads};
use crate::error::StoreError;
use crate::files;
use crate::telemetry::{DiskOperation, timed};
use bytes::Bytes;
use portolan_meta::id::FileId;
use portolan_oci::{Algorithm, Digest, Hasher};
use portolan_sabotage::Sabotage::{CompleteUnproven, ServeRot, TrustPeerBytes};
use rustix::io::{Errno, ReadWriteFlags, pread, preadv2};
use std::fs::{File, FileTimes, Metadata};
use std::io::{self, ErrorKind, IoSliceMut};
use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};

/// Bytes per read while a file is hashed.
const HASH_BATCH_BYTES: usize = 1 << 20;
/// Bytes per read while a file is loaded into the page cache.
const LOAD_BATCH_BYTES: usize = 64 << 10;
/// Distance in bytes between the pages that show whether a range is in the page cache.
const PROBE_STEP: usize = 512 << 10;
/// The same while a reader loads a range, which may then have gaps. Always using this distance would take a tenth of
/// the CPU time of a pull.
const PROBE_STEP_DURING_LOADS: usize = 64 << 10;

/// An open blob file. Cheap to clone.
#[derive(Clone, Debug)]
pub struct BlobReader {
    open: Arc<OpenBlobFile>,
}

#[derive(Debug)]
struct OpenBlobFile {
    file: DataFile,
    size: u64,
    batch_bytes: u64,
    /// Present if a check is due: reads are then verified.
    check: Option<Arc<ChecksumCheck>>,
    /// See [`BlobsContext::loads`].
    loads: Arc<AtomicUsize>,
    read_ahead: ReadAheadSlots,
}

pub(super) fn open(shared: &BlobsContext, digest: &Digest, file_id: FileId) -> Result<BlobReader, StoreError> {
    let (file, sidecar) = (open_file(shared, digest, file_id)?, shared.layout.sums(digest, file_id));
    let metadata = file.metadata()?;
    let size = file.size(&metadata)?;
    let due = !file.is_encrypted() && is_due(&shared.config, &metadata, || std::fs::metadata(&sidecar));
    // Sabotaged: skips the verification of local files, so that damaged bytes get as far as the other safeguards allow.
    let skips_checks = [ServeRot, TrustPeerBytes, CompleteUnproven].into_iter().any(portolan_sabotage::is);
    let check = if due && !skips_checks {
        let check = match shared.checks.get(&sidecar) {
            Some(check) => check,
            None => shared.checks.begin(sidecar.clone(), sums_of(&shared.forms, &file, &sidecar, digest)?),
        };
        if check.sums.size != size {
            let reason = format!("it has {size} bytes instead of {}", check.sums.size);
            return Err(StoreError::Corrupt { what: file.path.display().to_string(), reason });
        }
        Some(check)
    } else {
        None
    };
    Ok(BlobReader::new(shared, file, size, check))
}

/// See [`super::Blobs::try_reader`].
pub(super) fn try_open(shared: &BlobsContext, digest: &Digest, file_id: FileId) -> Option<BlobReader> {
    let names = shared.names.filter(|_| !matches!(shared.config.verify_reads, VerifyReads::Always))?;
    let path = shared.layout.blob(digest, file_id);
    let file = names.open(&path).ok()?;
    let metadata = file.metadata().ok()?;
    let due = is_due(&shared.config, &metadata, || names.metadata(&shared.layout.sums(digest, file_id)));
    (!due).then(|| BlobReader::new(shared, DataFile::plain(file, path), metadata.len(), None))
}

/// Whether reads of a file have to be verified. With an interval, they do if the last verification is too old or
/// unknown. A time in the future counts as unknown.
fn is_due(config: &StoreConfig, file: &Metadata, sidecar: impl FnOnce() -> io::Result<Metadata>) -> bool {
    let interval = match config.verify_reads {
        VerifyReads::Always => return true,
        VerifyReads::Interval => Duration::from_millis(config.verify_interval_ms),
        VerifyReads::Never => return false,
    };
    let verified = match sidecar() {
        Err(error) if error.kind() == ErrorKind::NotFound && file.len() <= CHUNK_BYTES => file.modified(),
        sidecar => sidecar.and_then(|sidecar| sidecar.modified()),
    };
    verified.map_or(true, |verified| SystemTime::now().duration_since(verified).map_or(true, |age| age > interval))
}

fn open_file(shared: &BlobsContext, digest: &Digest, file_id: FileId) -> Result<DataFile, StoreError> {
    DataFile::open(&shared.forms, &shared.layout.blob(digest, file_id), digest)
}

pub(super) fn verify_whole(shared: &BlobsContext, digest: &Digest, file_id: FileId) -> Result<(), StoreError> {
    let file = open_file(shared, digest, file_id)?;
    file.size(&file.metadata()?)?;
    let sidecar = shared.layout.sums(digest, file_id);
    verify_and_record(&shared.forms, &file, &sidecar, digest).map(|_| shared.checks.forget(&sidecar))
}

pub(super) fn chunk_sums(shared: &BlobsContext, digest: &Digest, file_id: FileId) -> Result<FileChunkSums, StoreError> {
    sums_of(&shared.forms, &open_file(shared, digest, file_id)?, &shared.layout.sums(digest, file_id), digest)
}

/// Returns the checksums of a whole file. Hashes it if the checksum file is missing or damaged.
fn sums_of(forms: &FileForms, file: &DataFile, sidecar: &Path, digest: &Digest) -> Result<FileChunkSums, StoreError> {
    FileChunkSums::read(forms, sidecar, digest)?.map_or_else(|| verify_and_record(forms, file, sidecar, digest), Ok)
}

/// Hashes a file. If the digest is right, records the verification.
fn verify_and_record(
    forms: &FileForms,
    file: &DataFile,
    sidecar: &Path,
    digest: &Digest,
) -> Result<FileChunkSums, StoreError> {
    let ((actual, sums), path) = (hash_file(file, digest.algorithm())?, &file.path);
    if actual != *digest {
        let reason = format!("its digest is {actual}");
        return Err(StoreError::Corrupt { what: path.display().to_string(), reason });
    }
    // The blob is intact even if this fails. The disk may be full, or another thread that verifies the same blob has
    // renamed the temporary checksum file of both. That error would make the blob look missing.
    if let Err(error) = record_sums(file, sidecar, &sums, || sums.stored(forms, digest)) {
        tracing::debug!(%error, path = %path.display(), "cannot record the verification of a file");
    }
    Ok(sums)
}

/// Records that a file has just been verified, and writes its checksum file again if the blob needs one.
fn record_sums(
    file: &DataFile,
    sidecar: &Path,
    sums: &FileChunkSums,
    stored: impl FnOnce() -> Result<Vec<u8>, StoreError>,
) -> Result<(), StoreError> {
    if !sums.is_one_chunk() {
        return files::replace(sidecar, &stored()?);
    }
    // The blob does not need its checksum file, which may be damaged.
    files::remove_file(sidecar)?;
    file.raw
        .set_modified(SystemTime::now())
        .map_err(|source| files::io("recording the verification of", &file.path, source))
}

pub(super) fn hash_file(file: &DataFile, algorithm: Algorithm) -> Result<(Digest, FileChunkSums), StoreError> {
    let (mut hasher, mut builder) = (Hasher::new(algorithm), ChunkSumsBuilder::default());
    loop {
        let batch = file.read(builder.bytes(), HASH_BATCH_BYTES)?;
        if batch.is_empty() {
            return Ok((hasher.finish(), builder.finish()));
        }
        hasher.update(&batch);
        builder.update(&batch);
    }
}

/// The file, for system calls that copy its bytes elsewhere. They verify nothing, so use this only if
/// [`BlobReader::is_checked`] returns false.
impl AsFd for BlobReader {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.open.file.raw.as_fd()
    }
}

impl BlobReader {
    fn new(shared: &BlobsContext, file: DataFile, size: u64, check: Option<Arc<ChecksumCheck>>) -> Self {
        // Verification needs whole chunks, so each batch has whole chunks.
        let batch_bytes = shared.config.read_batch_bytes.next_multiple_of(CHUNK_BYTES).max(CHUNK_BYTES);
        let loads = Arc::clone(&shared.loads);
        let read_ahead = shared.read_ahead.clone();
        Self { open: Arc::new(OpenBlobFile { file, size, batch_bytes, check, loads, read_ahead }) }
    }

    /// Returns the actual length of the file in bytes, to compare with the row of the blob.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.open.size
    }

    /// Whether reads are verified against checksums or tags.
    #[must_use]
    pub fn is_checked(&self) -> bool {
        self.open.check.is_some() || self.open.file.is_encrypted()
    }

    /// Whether a range is in the page cache, judging by some of its pages. Does not block. Returns false if the file
    /// system does not report it, as on tmpfs.
    #[must_use]
    pub fn is_cached(&self, range: &Range<u64>) -> bool {
        let is_cached = |offset| {
            let mut byte = [0_u8];
            preadv2(&self.open.file.raw, &mut [IoSliceMut::new(&mut byte)], offset, ReadWriteFlags::NOWAIT).is_ok()
        };
        let step = if self.open.loads.load(Ordering::Relaxed) == 0 { PROBE_STEP } else { PROBE_STEP_DURING_LOADS };
        range.clone().step_by(step).chain(range.clone().next_back()).all(is_cached)
    }

    /// Reads a range into the page cache. Blocks.
    ///
    /// # Errors
    /// Fails on a disk error.
    pub fn load(&self, range: &Range<u64>) -> Result<(), StoreError> {
        self.open.loads.fetch_add(1, Ordering::Relaxed);
        let loaded = timed(DiskOperation::Read, || {
            let (mut discarded, mut offset) = (vec![0_u8; LOAD_BATCH_BYTES], range.start);
            while offset < range.end {
                let length = as_length(range.end - offset).min(LOAD_BATCH_BYTES);
                match pread(&self.open.file.raw, &mut discarded[..length], offset) {
                    Ok(0) => break,
                    Ok(read) => offset += read as u64,
                    Err(Errno::INTR) => {}
                    Err(error) => return Err(files::io("reading", &self.open.file.path, error.into())),
                }
            }
            Ok(())
        });
        self.open.loads.fetch_sub(1, Ordering::Relaxed);
        loaded
    }

    /// Records the current time as that of the last use, for [`super::Blobs::usage_of`]. File systems record reads at
    /// most once a day, or never.
    pub fn record_use(&self) {
        if let Err(error) = self.open.file.raw.set_times(FileTimes::new().set_accessed(SystemTime::now())) {
            tracing::debug!(%error, path = %self.open.file.path.display(), "cannot record the use of a file");
        }
    }

    /// Reads `length` bytes, fewer at the end of the file. Blocks.
    ///
    /// # Errors
    /// [`StoreError::Corrupt`] if the checksum of a chunk does not match, or the file has become shorter.
    pub fn read_at(&self, offset: u64, length: usize) -> Result<Bytes, StoreError> {
        let end = offset.saturating_add(length as u64).min(self.open.size);
        if offset >= end {
            return Ok(Bytes::new());
        }
        timed(DiskOperation::Read, || self.read_between(offset, end))
    }

    /// Reads the whole file. If the read was verified, records that. For small files. Blocks.
    ///
    /// # Errors
    /// As [`BlobReader::read_at`].
    pub fn read_whole(&self) -> Result<Bytes, StoreError> {
        self.read_at(0, as_length(self.open.size))
    }

    fn read_between(&self, offset: u64, end: u64) -> Result<Bytes, StoreError> {
        let Some(check) = &self.open.check else { return self.read_exactly(offset, end) };
        let start = offset - offset % CHUNK_BYTES;
        let bytes = self.read_exactly(start, end.next_multiple_of(CHUNK_BYTES).min(self.open.size))?;
        check.sums.check(&self.open.file.path, start, &bytes)?;
        if check.add(start..start + bytes.len() as u64) {
            self.record_verification(check);
        }
        Ok(bytes.slice(as_length(offset - start)..as_length(end - start)))
    }

    /// Bytes per read of a stream.
    pub(super) fn batch_bytes(&self) -> u64 {
        self.open.batch_bytes
    }

    pub(super) fn read_ahead_slots(&self) -> &ReadAheadSlots {
        &self.open.read_ahead
    }

    /// Records that every chunk has just been verified.
    fn record_verification(&self, check: &ChecksumCheck) {
        let result = match File::options().write(true).open(&check.sidecar) {
            Err(error) if error.kind() == ErrorKind::NotFound && check.sums.is_one_chunk() => {
                self.open.file.raw.set_modified(SystemTime::now())
            }
            sidecar => sidecar.and_then(|sidecar| sidecar.set_modified(SystemTime::now())),
        };
        if let Err(error) = result {
            // The file was removed meanwhile, or the disk has failed. The next reader verifies it again.
            tracing::debug!(%error, path = %check.sidecar.display(), "cannot record the verification of a file");
        }
    }

    fn read_exactly(&self, start: u64, end: u64) -> Result<Bytes, StoreError> {
        // The last chunk proves that the file was not cut, even if it is empty.
        let beyond = u64::from(end == self.open.size && self.open.file.is_encrypted());
        let bytes = self.open.file.read(start, as_length(end - start + beyond))?;
        if bytes.len() as u64 != end - start {
            let reason = format!("it ends at byte {} instead of {}", start + bytes.len() as u64, self.open.size);
            return Err(StoreError::Corrupt { what: self.open.file.path.display().to_string(), reason });
        }
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::FileChunkSums;
    use crate::blobs::{Blobs, WholeBlob};
    use crate::config::StoreConfig;
    use bytes::Bytes;
    use portolan_oci::Digest;
    use std::fs;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::time::{Duration, Instant};

    #[test]
    fn other_readers_see_that_a_range_is_being_loaded() {
        let dir = tempfile::tempdir().unwrap();
        let blobs = Blobs::open(dir.path(), &StoreConfig { reserve_bytes: 0, ..StoreConfig::default() }).unwrap();
        let content = Bytes::from(vec![7; 1 << 20]);
        let digest = Digest::sha256_of(&content);
        let file = blobs.store_many(&[WholeBlob::check(digest, content).unwrap()]).unwrap()[0].file;
        let (reader, seen) = (blobs.reader(&digest, file).unwrap(), AtomicBool::new(false));
        let deadline = Instant::now() + Duration::from_secs(30);
        let waits = || !seen.load(Ordering::Relaxed) && Instant::now() < deadline;
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while waits() {
                    reader.load(&(0..reader.size())).unwrap();
                }
            });
            while waits() {
                seen.store(blobs.shared.loads.load(Ordering::Relaxed) > 0, Ordering::Relaxed);
                std::thread::yield_now();
            }
        });
        assert!(seen.into_inner());
    }

    #[test]
    fn an_intact_blob_is_readable_even_if_its_verification_cannot_be_recorded() {
        let dir = tempfile::tempdir().unwrap();
        let blobs = Blobs::open(dir.path(), &StoreConfig { reserve_bytes: 0, ..StoreConfig::default() }).unwrap();
        let content = Bytes::from(vec![7; 300_000]);
        let digest = Digest::sha256_of(&content);
        let file = blobs.store_many(&[WholeBlob::check(digest, content).unwrap()]).unwrap()[0].file;
        let sidecar = blobs.shared.layout.sums(&digest, file);
        // Like many readers that find the checksum file damaged after a power failure.
        std::thread::scope(|scope| {
            for _ in 0..8 {
                scope.spawn(|| (0..10).for_each(|_| blobs.verify_whole(&digest, file).unwrap()));
            }
        });
        assert!(FileChunkSums::decode(&fs::read(&sidecar).unwrap()).is_some());
        // No checksum file can be written, as on a full disk.
        fs::remove_file(&sidecar).unwrap();
        fs::create_dir(sidecar.with_extension("sum.tmp")).unwrap();
        assert!(blobs.reader(&digest, file).unwrap().is_checked());
        assert_eq!(blobs.chunk_sums(&digest, file).unwrap().len(), 2);
        assert!(!sidecar.exists());
    }
}
