//! Makes many small blobs durable together. One by one, each blob would need three syncs, of which a disk completes
//! only a few hundred per second.
//!
//! The steps are those of [`super::part`], each for all blobs: write bytes and checksum files to a folder of the batch
//! → sync all bytes → rename all files → sync each folder once. Concurrent syncs share the flush of the disk and the
//! commit of the journal, so several threads make them several times as fast (a test prints the speed). A single
//! `syncfs` is no faster, and waits for all other pending writes of the disk, which may be gigabytes.
//!
//! A blob of one chunk gets no checksum file: writing it would cost as much as the blob, and hashing so few bytes costs
//! no more than reading it ([`super::reader`]). The checksum files of longer blobs are not synced: if a crash removes
//! one, it is created again when its blob is opened. A checksum file is renamed after its blob, so that it never exists
//! alone.

use super::forms::in_form;
use super::layout;
use super::protection::{FileProtection, SealedFile};
use super::shared::BlobsContext;
use super::spare::FolderContents;
use super::stored::StoredFile;
use super::sums::{ChunkSumsBuilder, FileChunkSums};
use crate::error::StoreError;
use crate::files;
use crate::telemetry::{DiskOperation, timed};
use bytes::Bytes;
use portolan_cipher::encrypt;
use portolan_oci::Digest;
use portolan_sabotage::Sabotage;
use std::fs::File;
use std::path::{Path, PathBuf};
use ulid::Ulid;

/// Number of concurrent syncs.
const SYNC_THREADS: usize = 64;

/// Number of written bytes after which the free space is checked again.
const SPACE_CHECK_BYTES: u64 = 1 << 20;

/// All bytes of a blob, verified against its digest.
#[derive(Clone, Debug)]
pub struct WholeBlob {
    digest: Digest,
    bytes: Bytes,
}

impl WholeBlob {
    /// Verifies the bytes.
    ///
    /// # Errors
    /// [`StoreError::DigestMismatch`] if they have another digest.
    pub fn check(digest: Digest, bytes: Bytes) -> Result<Self, StoreError> {
        let actual = Digest::of(digest.algorithm(), &bytes);
        // Sabotaged: accepts all bytes of a peer.
        if actual != digest && !portolan_sabotage::is(Sabotage::TrustPeerBytes) {
            return Err(StoreError::DigestMismatch { expected: digest, actual: Box::new(actual) });
        }
        Ok(Self { digest, bytes })
    }

    /// Returns the digest of the blob.
    #[must_use]
    pub fn digest(&self) -> Digest {
        self.digest
    }

    /// Returns the length in bytes.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.bytes.len() as u64
    }
}

/// Stores all blobs, durable on return, or none.
pub(super) fn store(shared: &BlobsContext, blobs: &[WholeBlob]) -> Result<Vec<SealedFile>, StoreError> {
    if blobs.is_empty() {
        return Ok(Vec::new());
    }
    timed(DiskOperation::Batch, || {
        shared.space.check()?;
        let folders = shared.layout.durable_folders(blobs.iter().map(|blob| &blob.digest))?;
        // No part has such a name, because their ids contain digests. The folder lacks the files of a part, so the next
        // start removes it after a crash.
        let staging = shared.layout.parts(layout::PartKind::Fetch).join(format!("batch-{}", Ulid::generate()));
        let mut batch = BlobBatch { shared, staging, files: Vec::with_capacity(blobs.len()) };
        let result = batch.create_folder().and_then(|()| batch.fill(blobs)).and_then(|()| batch.install(&folders));
        if let Err(error) = result {
            shared.health.record(&error);
            batch.undo();
            return Err(error);
        }
        // No sync, because the folder is empty.
        shared.spare.put(FolderContents::Nothing, &batch.staging)?;
        Ok(batch.files.into_iter().map(|file| file.sealed).collect())
    })
}

/// Blobs on their way from the folder of the batch to their final names.
struct BlobBatch<'a> {
    shared: &'a BlobsContext,
    staging: PathBuf,
    files: Vec<StagedFile>,
}

struct StagedFile {
    /// Protected before the file has its name, so that no other task finds it unprotected.
    sealed: SealedFile,
    staged: PathBuf,
    target: PathBuf,
    /// Temporary and final path of the checksum file, if the blob has several chunks.
    sidecar: Option<(PathBuf, PathBuf)>,
}

impl BlobBatch<'_> {
    fn create_folder(&self) -> Result<(), StoreError> {
        let is_spare = self.shared.spare.take(&FolderContents::Nothing, &self.staging)?;
        if is_spare { Ok(()) } else { files::create_dir(&self.staging) }
    }

    /// Writes the bytes and checksum files, and syncs the bytes.
    fn fill(&mut self, blobs: &[WholeBlob]) -> Result<(), StoreError> {
        let (key, mut unchecked) = (self.shared.forms.new_key()?, 0);
        for (index, blob) in blobs.iter().enumerate() {
            unchecked += blob.bytes.len() as u64;
            if unchecked >= SPACE_CHECK_BYTES {
                self.shared.space.check()?;
                unchecked = 0;
            }
            let sums = sums_of(&blob.bytes);
            self.files.push(self.plan(index, blob, &sums, key.is_some()));
            let StagedFile { staged, sidecar, .. } = &self.files[index];
            let encrypted = key.as_ref().map(|key| encrypt(key, &blob.digest.to_string(), &blob.bytes));
            files::create(staged, encrypted.as_deref().unwrap_or(&blob.bytes))?;
            if let Some((staged, _)) = sidecar {
                files::create(staged, &sums.stored(&self.shared.forms, &blob.digest)?)?;
            }
        }
        let written: Vec<&Path> = self.files.iter().map(|file| &*file.staged).collect();
        in_parallel(&written, |path| {
            let file = File::open(path).map_err(|source| files::io("opening", path, source))?;
            files::sync_file(&file, path)
        })
    }

    fn plan(&self, index: usize, blob: &WholeBlob, sums: &FileChunkSums, is_encrypted: bool) -> StagedFile {
        let (digest, file) = (blob.digest, self.shared.file_ids.create());
        let stored = StoredFile { digest, size: sums.size, file, sums: sums.digest() };
        StagedFile {
            sealed: SealedFile::new(stored, FileProtection::new(&self.shared.protected, file)),
            staged: self.staging.join(index.to_string()),
            target: in_form(self.shared.layout.blob(&digest, file), is_encrypted),
            sidecar: (!sums.is_one_chunk())
                .then(|| (self.staging.join(format!("{index}.sums")), self.shared.layout.sums(&digest, file))),
        }
    }

    /// Renames the durable files to their final names, and syncs the folders.
    fn install(&self, folders: &[PathBuf]) -> Result<(), StoreError> {
        for file in &self.files {
            files::rename(&file.staged, &file.target)?;
            if let Some((staged, target)) = &file.sidecar {
                files::rename(staged, target)?;
            }
        }
        // All have the same form.
        if let Some(file) = self.files.last() {
            self.shared.forms.note_name(&file.target);
        }
        // Sabotaged: a power loss may remove the names of the blobs.
        if portolan_sabotage::is(Sabotage::SkipFsync) { Ok(()) } else { in_parallel(folders, files::sync_dir) }
    }

    /// Removes all files of the batch, which no location records yet. A file that cannot be removed is either a
    /// complete blob or not visible as one.
    fn undo(&self) {
        for file in &self.files {
            for path in [Some(&file.target), file.sidecar.as_ref().map(|(_, target)| target)].into_iter().flatten() {
                if let Err(error) = files::remove_file(path) {
                    tracing::warn!(%error, "cannot remove a file of a failed batch");
                }
            }
        }
        if let Err(error) = files::remove_dir(&self.staging) {
            tracing::warn!(%error, "cannot remove the folder of a failed batch; the next start removes it");
        }
    }
}

fn sums_of(bytes: &[u8]) -> FileChunkSums {
    let mut builder = ChunkSumsBuilder::default();
    builder.update(bytes);
    builder.finish()
}

/// Runs `work` for each path, on up to [`SYNC_THREADS`] threads including this one. Returns the first error.
fn in_parallel<P: AsRef<Path> + Sync>(
    paths: &[P],
    work: impl Fn(&Path) -> Result<(), StoreError> + Sync,
) -> Result<(), StoreError> {
    let mut groups = paths.chunks(paths.len().div_ceil(SYNC_THREADS).max(1));
    let own = groups.next().unwrap_or_default();
    let run = |group: &[P]| group.iter().try_for_each(|path| work(path.as_ref()));
    std::thread::scope(|scope| {
        let threads: Vec<_> = groups.map(|group| scope.spawn(move || run(group))).collect();
        run(own)?;
        let panicked = || Err(StoreError::Closed { what: "the writer thread of a batch" });
        threads.into_iter().try_for_each(|thread| thread.join().unwrap_or_else(|_| panicked()))
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::{StoredFile, WholeBlob};
    use crate::blobs::{Blobs, PartKind};
    use crate::config::{StoreConfig, VerifyReads};
    use crate::error::StoreError;
    use bytes::Bytes;
    use portolan_meta::id::FileId;
    use portolan_oci::{Algorithm, Digest};
    use std::path::{Path, PathBuf};
    use std::sync::Arc;
    use std::time::{Duration, Instant, SystemTime};

    /// No reserve, so that these tests do not depend on the free space of the machine.
    fn open(dir: &Path) -> Arc<Blobs> {
        Blobs::open(dir, &StoreConfig { reserve_bytes: 0, ..StoreConfig::default() }).unwrap()
    }

    fn bytes(number: u64, length: usize) -> Bytes {
        number.to_le_bytes().iter().copied().cycle().take(length).collect::<Vec<u8>>().into()
    }

    fn whole_blob(algorithm: Algorithm, bytes: &Bytes) -> WholeBlob {
        WholeBlob::check(Digest::of(algorithm, bytes), bytes.clone()).unwrap()
    }

    fn seal(blobs: &Blobs, bytes: &[u8]) -> StoredFile {
        let mut part = blobs.parts(PartKind::Fetch).create("one", Algorithm::Sha256, b"").unwrap();
        part.append(bytes).unwrap();
        part.seal(&Digest::sha256_of(bytes)).unwrap()
    }

    fn files_below(dir: &Path) -> Vec<PathBuf> {
        let entries = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
        entries.flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] }).collect()
    }

    fn folders_in(dir: &Path) -> usize {
        std::fs::read_dir(dir).unwrap().count()
    }

    #[test]
    fn a_batch_stores_the_same_content_and_sums_as_single_seals() {
        let dir = tempfile::tempdir().unwrap();
        let blobs = open(dir.path());
        let contents: Vec<Bytes> =
            [0, 1, 10_240, 262_143, 262_144, 262_145, 1 << 20].into_iter().map(|length| bytes(7, length)).collect();
        let mut input: Vec<WholeBlob> = contents.iter().map(|bytes| whole_blob(Algorithm::Sha256, bytes)).collect();
        input.push(whole_blob(Algorithm::Sha512, &contents[3]));
        // A blob that is stored twice has two files, as with parts.
        input.push(input[2].clone());
        let stored = blobs.store_many(&input).unwrap();
        assert_eq!(stored.len(), input.len());
        for (stored, input) in stored.iter().zip(&input) {
            assert_eq!((stored.digest, stored.size), (input.digest(), input.bytes.len() as u64));
            assert!(blobs.files_of(&stored.digest).unwrap().contains(&stored.file));
            let reader = blobs.reader(&stored.digest, stored.file).unwrap();
            assert_eq!(reader.read_whole().unwrap(), input.bytes);
            blobs.verify_whole(&stored.digest, stored.file).unwrap();
        }
        assert_eq!(blobs.files_of(&input[2].digest()).unwrap().len(), 2);
        for digest in input.iter().map(WholeBlob::digest) {
            let folder = &digest.hex()[..2];
            let is_in_folder = |other: &Digest| other.algorithm() == digest.algorithm() && other.hex()[..2] == *folder;
            let matching = stored.iter().filter(|file| is_in_folder(&file.digest));
            let mut expected: Vec<(Digest, FileId)> = matching.map(|file| (file.digest, file.file)).collect();
            let mut found = blobs.files_in_folder(&digest).unwrap();
            found.sort();
            expected.sort();
            assert_eq!(found, expected, "the folder must contain the blobs and no checksum files");
        }
        let sidecars =
            |dir: &Path| files_below(dir).into_iter().filter(|path| path.extension() == Some("sum".as_ref()));
        assert_eq!(sidecars(dir.path()).count(), 2, "a blob of one chunk must not have a checksum file");
        for (batched, bytes) in stored.iter().zip(&contents) {
            let single = seal(&blobs, bytes);
            assert_eq!(single.sums, batched.sums);
            let sums = |file: &StoredFile| blobs.chunk_sums(&file.digest, file.file).unwrap();
            assert_eq!(sums(&single), sums(batched));
        }
        assert_eq!(folders_in(&dir.path().join("fetches")), 0, "the folder of the batch must be removed");
        assert_eq!(blobs.store_many(&[]).unwrap(), []);
    }

    #[test]
    fn bytes_with_another_digest_are_refused() {
        let (right, wrong) = (bytes(1, 100), bytes(2, 100));
        for algorithm in Algorithm::ALL {
            let digest = Digest::of(algorithm, &right);
            match WholeBlob::check(digest, wrong.clone()) {
                Err(StoreError::DigestMismatch { expected, actual }) => {
                    assert_eq!((expected, *actual), (digest, Digest::of(algorithm, &wrong)));
                }
                other => panic!("{other:?}"),
            }
        }
    }

    #[test]
    fn a_full_disk_refuses_the_whole_batch() {
        let dir = tempfile::tempdir().unwrap();
        let blobs =
            Blobs::open(dir.path(), &StoreConfig { reserve_bytes: u64::MAX / 2, ..StoreConfig::default() }).unwrap();
        let result = blobs.store_many(&[whole_blob(Algorithm::Sha256, &bytes(1, 10))]);
        assert!(matches!(result, Err(StoreError::Full { .. })), "{result:?}");
        assert_eq!(files_below(dir.path()), Vec::<PathBuf>::new());
    }

    #[test]
    fn a_batch_that_fails_halfway_leaves_no_files() {
        let dir = tempfile::tempdir().unwrap();
        let blobs = open(dir.path());
        let last = whole_blob(Algorithm::Sha256, &bytes(0, 10));
        let first = blobs.store_many(std::slice::from_ref(&last)).unwrap()[0];
        let folder = dir.path().join("blobs/sha256").join(&first.digest.hex()[..2]);
        // The folder leads to another file system. The other blobs have their names when the rename into it fails.
        std::fs::remove_dir_all(&folder).unwrap();
        std::os::unix::fs::symlink("/proc/self", &folder).unwrap();
        let mut input: Vec<WholeBlob> =
            (1..40).map(|number| whole_blob(Algorithm::Sha256, &bytes(number, 10))).collect();
        input.retain(|blob| blob.digest().hex()[..2] != last.digest().hex()[..2]);
        assert!(input.len() > 30);
        input.push(last);
        let result = blobs.store_many(&input);
        assert!(matches!(result, Err(StoreError::Io { action: "renaming a file to", .. })), "{result:?}");
        std::fs::remove_file(&folder).unwrap();
        assert_eq!(files_below(dir.path()), Vec::<PathBuf>::new());
        assert_eq!(folders_in(&dir.path().join("fetches")), 0);
        std::fs::create_dir(folder).unwrap();
        assert_eq!(blobs.store_many(&input).unwrap().len(), input.len());
    }

    #[test]
    fn the_next_start_removes_the_remains_of_a_batch() {
        let dir = tempfile::tempdir().unwrap();
        drop(open(dir.path()));
        let staging = dir.path().join("fetches/batch-01ARZ3NDEKTSV4RRFFQ69G5FAV");
        std::fs::create_dir(&staging).unwrap();
        std::fs::write(staging.join("0"), b"half").unwrap();
        let blobs = open(dir.path());
        assert!(!staging.exists());
        assert!(blobs.parts(PartKind::Fetch).list().unwrap().is_empty());
    }

    #[test]
    fn a_blob_without_a_checksum_file_is_verified_by_its_digest() {
        let dir = tempfile::tempdir().unwrap();
        let day = 24 * 60 * 60 * 1_000;
        let checked = StoreConfig {
            verify_reads: VerifyReads::Interval,
            verify_interval_ms: day,
            reserve_bytes: 0,
            ..StoreConfig::default()
        };
        let blobs = Blobs::open(dir.path(), &checked).unwrap();
        let content = bytes(3, 10_240);
        let stored = blobs.store_many(&[whole_blob(Algorithm::Sha256, &content)]).unwrap()[0];
        let path = files_below(&dir.path().join("blobs")).remove(0);
        let age = |ms| {
            let file = std::fs::File::options().write(true).open(&path).unwrap();
            file.set_modified(SystemTime::now() - Duration::from_millis(ms)).unwrap();
        };
        let is_checked = || blobs.reader(&stored.digest, stored.file).map(|reader| reader.is_checked());
        assert!(!is_checked().unwrap(), "the blob was verified on arrival");
        age(day + 60_000);
        assert!(is_checked().unwrap());
        assert!(!is_checked().unwrap(), "the blob was just verified");
        let mut damaged = content.to_vec();
        damaged[5_000] ^= 1;
        std::fs::write(&path, &damaged).unwrap();
        age(day + 60_000);
        assert!(matches!(is_checked(), Err(StoreError::Corrupt { .. })));
        assert!(blobs.chunk_sums(&stored.digest, stored.file).is_err());
        std::fs::write(&path, &content).unwrap();
        assert_eq!(blobs.chunk_sums(&stored.digest, stored.file).unwrap(), [crc32c::crc32c(&content)]);
        assert_eq!(files_below(dir.path()), std::slice::from_ref(&path), "no checksum file must be created");
    }

    /// Prints the speed, but asserts nothing about time, because other work shares the machine.
    #[test]
    fn many_small_blobs_can_be_stored_in_batches() {
        let dir = tempfile::tempdir().unwrap();
        let blobs = open(dir.path());
        let rate = |count: usize, start: Instant| count as f64 / start.elapsed().as_secs_f64();
        let mut number = 0;
        let mut fresh = |count: u64| -> Vec<Bytes> {
            number += count;
            (number - count..number).map(|number| bytes(number, 10_240)).collect()
        };
        let (single, batched) = (fresh(64), fresh(2_048));
        let start = Instant::now();
        let sealed: Vec<StoredFile> = single.iter().map(|bytes| seal(&blobs, bytes)).collect();
        assert_eq!(sealed.len(), single.len());
        let one_by_one = rate(single.len(), start);
        let start = Instant::now();
        for batch in batched.chunks(512) {
            let batch: Vec<WholeBlob> = batch.iter().map(|bytes| whole_blob(Algorithm::Sha256, bytes)).collect();
            assert_eq!(blobs.store_many(&batch).unwrap().len(), batch.len());
        }
        eprintln!("blobs of 10 KiB per second: {one_by_one:.0} one by one, {:.0} together", rate(batched.len(), start));
    }
}
