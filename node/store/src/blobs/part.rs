//! A part that grows sequentially, and its conversion into a blob.
//!
//! A sync first makes the bytes durable, and then saves their number with the state of the hash and checksums. After a
//! crash the file may be longer than that, but never shorter, and is truncated to it. A part that was never synced
//! keeps all its bytes if the process is killed, and is removed after a restart of the machine ([`super::unsynced`]).
//!
//! The disk begins to store the bytes as soon as a writer has finished, while they are hashed and while the client
//! prepares its next request. So the sync before the seal has less to do.
//!
//! If the last sync covers all bytes, further syncs do nothing, and the seal does not sync them again. So each
//! truncation is synced immediately: otherwise the blob could be longer after a power failure.
//!
//! Seal: make the bytes durable, and create the checksum file under its final name if the blob has several chunks →
//! rename the file to its final name → sync the folder. A crash before the rename leaves a part, and perhaps a checksum
//! file without a blob, which [`super::orphaned_sums`] removes. A crash after it leaves a complete blob.

use super::data_file::{DataFile, FileTail};
use super::install::install;
use super::part_folder::{PartFolder, STATE};
use super::progress::PartProgress;
use super::protection::SealedFile;
use super::reader;
use super::stored::StoredFile;
use super::unsynced;
use crate::error::StoreError;
use crate::files;
use crate::telemetry::{DiskOperation, timed};
use bytes::Bytes;
use portolan_oci::{Algorithm, Digest};
use portolan_sabotage::Sabotage;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::task::{JoinHandle, spawn_blocking};

/// Length in bytes above which a second thread pays off, so that a batch is hashed and written at the same time.
const PARALLEL_BYTES: u64 = 1 << 20;

/// Number of new bytes from which the disk begins to store them while a part still grows.
const WRITE_BACK_BYTES: u64 = 8 << 20;

/// A failed [`Part::seal_async`].
#[derive(Debug)]
pub struct SealFailure {
    /// The part, which is still usable; `None` if its thread panicked.
    pub part: Option<Part>,
    /// The cause.
    pub error: StoreError,
}

/// A part that is hashed while it grows. If it is dropped, it stays on the disk in the state of its last sync.
#[derive(Debug)]
pub struct Part {
    pub(super) folder: Arc<PartFolder>,
    file: Arc<DataFile>,
    note: Bytes,
    progress: Box<PartProgress>,
    /// Number of durable bytes, which the state file describes.
    synced_len: u64,
    /// Number of bytes that the disk has begun to store.
    write_back_len: u64,
    /// The thread that waits for the disk.
    write_back: Option<JoinHandle<()>>,
    sealed: bool,
}

impl Part {
    pub(super) fn new(folder: Arc<PartFolder>, file: DataFile, note: Bytes, progress: Box<PartProgress>) -> Self {
        let length = progress.offset();
        let synced_len = if folder.never_synced.load(Ordering::Acquire) { 0 } else { length };
        let (file, write_back) = (Arc::new(file), None);
        Self { folder, file, note, progress, synced_len, write_back_len: length, write_back, sealed: false }
    }

    /// Returns the id of the part.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.folder.id
    }

    /// Returns the note of the creator.
    #[must_use]
    pub fn note(&self) -> &Bytes {
        &self.note
    }

    /// Returns the algorithm with which the part is hashed while it grows.
    #[must_use]
    pub fn algorithm(&self) -> Algorithm {
        self.progress.hasher.algorithm()
    }

    /// Returns the length in bytes.
    #[must_use]
    pub fn len(&self) -> u64 {
        self.progress.offset()
    }

    /// Whether the part has no bytes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the number of durable bytes.
    #[must_use]
    pub fn synced_len(&self) -> u64 {
        self.synced_len
    }

    /// Whether all bytes are durable, and a reopened part would have them even after a restart of the machine. Never
    /// true for an empty part, because the names of its files may not be durable.
    #[must_use]
    pub fn is_durable(&self) -> bool {
        !self.is_empty() && self.synced_len == self.len()
    }

    /// Whether the part could be opened again without reading its bytes.
    #[must_use]
    pub fn is_cheap_to_reopen(&self) -> bool {
        self.is_durable() && self.progress.hasher.is_restorable()
    }

    /// Appends bytes. After an error the part has none of them and remains usable.
    ///
    /// # Errors
    /// [`StoreError::Full`] if the disk is full or only its reserve is left.
    pub fn append(&mut self, bytes: &[u8]) -> Result<(), StoreError> {
        self.check_usable()?;
        let length = self.len();
        self.folder.shared.space.check_step(length, bytes.len() as u64)?;
        let written = timed(DiskOperation::Append, || {
            self.file.write(&[bytes], length).inspect(|()| self.progress.update(bytes))
        });
        written.map_err(|source| self.undo_write(source))
    }

    /// Appends all pieces or none, with few system calls. Large batches are written and hashed at the same time. Call
    /// this from a thread of the tokio runtime. `is_last`: as in [`Part::begin_write_back`].
    pub(super) fn append_pieces(&mut self, pieces: &[Bytes], is_last: bool) -> Result<(), StoreError> {
        timed(DiskOperation::Append, || self.append_all(pieces, is_last))
    }

    fn append_all(&mut self, pieces: &[Bytes], is_last: bool) -> Result<(), StoreError> {
        self.check_usable()?;
        let (length, added) = (self.len(), pieces.iter().map(|piece| piece.len() as u64).sum());
        self.folder.shared.space.check_step(length, added)?;
        // Sabotaged: the first bytes of a resumed upload are written one byte too far.
        let resumes = length > 0 && length == self.write_back_len;
        let start = length + u64::from(resumes && portolan_sabotage::is(Sabotage::ResumeOffByOne));
        if added <= PARALLEL_BYTES {
            self.file.write(pieces, start).map_err(|source| self.undo_write(source))?;
            self.begin_write_back(length + added, is_last);
            if is_last {
                // The thread of the sync may wait for this core. It needs it briefly, and then waits for the disk.
                std::thread::yield_now();
            }
            pieces.iter().for_each(|piece| self.progress.update(piece));
            return Ok(());
        }
        let mark = self.progress.mark();
        let (file, progress) = (&self.file, &mut self.progress);
        let written = std::thread::scope(|scope| {
            let writing = scope.spawn(|| file.write(pieces, start));
            pieces.iter().for_each(|piece| progress.update(piece));
            writing.join().unwrap_or_else(|_| Err(std::io::Error::other("the writer thread panicked")))
        });
        written.map_err(|source| {
            self.progress.rewind(mark);
            self.undo_write(source)
        })?;
        self.begin_write_back(self.len(), is_last);
        Ok(())
    }

    /// Lets the disk begin to store the first `length` bytes, which are in the file. A later sync has less to do then.
    /// `is_last`: the writer has no further bytes. Otherwise this does nothing for a few new bytes, or while the disk
    /// stores earlier ones.
    pub(super) fn begin_write_back(&mut self, length: u64, is_last: bool) {
        let waiting = length.saturating_sub(self.write_back_len);
        let is_busy = self.write_back.as_ref().is_some_and(|thread| !thread.is_finished());
        if waiting == 0 || (!is_last && (is_busy || waiting < WRITE_BACK_BYTES)) {
            return;
        }
        self.write_back_len = length;
        let (folder, file) = (Arc::clone(&self.folder), Arc::clone(&self.file));
        self.write_back = Some(spawn_blocking(move || {
            // The next call returns the error too, because the part is unusable then.
            if let Err(error) = timed(DiskOperation::Sync, || folder.sync_data(&file, length)) {
                tracing::warn!(%error, part = folder.id, "cannot store the bytes of a transfer");
            }
        }));
    }

    /// Makes all bytes durable. Does nothing if they are.
    ///
    /// # Errors
    /// Fails on a disk error. After a failed sync the part can only be removed.
    pub fn sync(&mut self) -> Result<(), StoreError> {
        self.check_usable()?;
        if !self.is_durable() {
            self.synced_len = self.save_point().persist()?;
        }
        Ok(())
    }

    /// Runs [`Part::sync`] on the blocking pool.
    ///
    /// # Errors
    /// As [`Part::sync`]. The part is closed then.
    pub async fn sync_async(mut self) -> Result<Self, StoreError> {
        if self.is_durable() {
            return self.check_usable().map(|()| self);
        }
        if let Some(thread) = self.write_back.take() {
            // It reports its own errors.
            let _ = thread.await;
        }
        let work = move || self.sync().map(|()| self);
        spawn_blocking(work).await.unwrap_or(Err(StoreError::Closed { what: "the partial file" }))
    }

    /// Makes sure that the part has all its bytes when it is opened again, also after the process was killed. This
    /// needs no sync if there was none before. Then a restart of the machine removes the part.
    ///
    /// # Errors
    /// As [`Part::sync`]. The part is closed then.
    pub async fn preserve_async(self) -> Result<Self, StoreError> {
        if !self.folder.never_synced.load(Ordering::Acquire) {
            return self.sync_async().await;
        }
        self.check_usable()?;
        if !self.file.is_encrypted() {
            return Ok(self);
        }
        let save_tail = move || {
            let state = unsynced::encode(self.algorithm(), &self.folder.shared.boot_id);
            let (path, new) = (self.folder.dir.join(STATE), self.folder.dir.join("state.tmp"));
            let written = std::fs::write(&new, self.folder.stored_state(state, &self.file.tail()));
            written.map_err(|source| files::io("writing", &new, source))?;
            files::rename(&new, &path).map(|()| self)
        };
        spawn_blocking(save_tail).await.unwrap_or(Err(StoreError::Closed { what: "the partial file" }))
    }

    /// Verifies the digest and turns the part into a blob. On return the blob is durable and readable under `expected`,
    /// but no location records it yet. The part refuses further calls, but each [`PartReader`] continues to work.
    ///
    /// # Errors
    /// [`StoreError::DigestMismatch`] if the digest is another, and [`StoreError::Full`]. The part remains usable then.
    pub fn seal(&mut self, expected: &Digest) -> Result<StoredFile, StoreError> {
        self.become_blob(expected).map(|sealed| sealed.stored)
    }

    fn become_blob(&mut self, expected: &Digest) -> Result<SealedFile, StoreError> {
        timed(DiskOperation::Seal, || self.install(expected))
    }

    fn install(&mut self, expected: &Digest) -> Result<SealedFile, StoreError> {
        self.check_usable()?;
        let actual = self.digest_like(expected)?;
        if actual != *expected {
            return Err(StoreError::DigestMismatch { expected: *expected, actual: Box::new(actual) });
        }
        install(&self.folder, &self.file, self.is_durable(), expected, &self.progress.sums.finish(), || {
            self.sealed = true;
        })
    }

    /// Runs [`Part::seal`] on the blocking pool. The file stays on the disk as long as the returned value exists.
    ///
    /// # Errors
    /// As [`Part::seal`]. The error contains the part.
    pub async fn seal_async(mut self, expected: Digest) -> Result<SealedFile, SealFailure> {
        let work = move || match self.become_blob(&expected) {
            Ok(sealed) => Ok(sealed),
            Err(error) => Err(SealFailure { part: Some(self), error }),
        };
        let panicked = SealFailure { part: None, error: StoreError::Closed { what: "the partial file" } };
        spawn_blocking(work).await.unwrap_or(Err(panicked))
    }

    /// Removes the part.
    ///
    /// # Errors
    /// Fails on a disk error.
    pub fn discard(self) -> Result<(), StoreError> {
        if self.is_empty() { self.folder.release() } else { files::remove_dir(&self.folder.dir) }
    }

    /// Returns a reader of the growing file. It continues to work after the part is sealed or removed.
    #[must_use]
    pub fn reader(&self) -> PartReader {
        PartReader::new(Arc::clone(&self.file))
    }

    /// Prepares a sync of the current bytes that can run in parallel with further appends.
    pub(super) fn save_point(&self) -> SavePoint {
        SavePoint {
            folder: Arc::clone(&self.folder),
            file: Arc::clone(&self.file),
            progress: self.progress.clone(),
            tail: self.file.tail(),
        }
    }

    /// Records the result of a [`SavePoint`].
    pub(super) fn record_synced(&mut self, synced_len: u64) {
        self.synced_len = synced_len;
    }

    /// Returns the digest of all bytes with the algorithm of `expected`. Reads the file again if the part was hashed
    /// with another algorithm.
    fn digest_like(&self, expected: &Digest) -> Result<Digest, StoreError> {
        if expected.algorithm() == self.progress.hasher.algorithm() {
            return Ok(self.progress.hasher.clone().finish());
        }
        reader::hash_file(&self.file, expected.algorithm()).map(|(digest, _)| digest)
    }

    fn check_usable(&self) -> Result<(), StoreError> {
        if self.sealed {
            return Err(StoreError::Closed { what: "the partial file" });
        }
        self.folder.check_synced()
    }

    /// Truncates the remains of a failed write, and converts its error.
    fn undo_write(&self, source: std::io::Error) -> StoreError {
        if let Err(error) = self.folder.truncate(&self.file, self.len()) {
            tracing::warn!(%error, part = self.id(), "cannot undo a failed write; the partial file is closed");
        }
        self.folder.write_error(source)
    }
}

/// A prefix of a part that is about to become durable.
#[derive(Debug)]
pub(super) struct SavePoint {
    folder: Arc<PartFolder>,
    file: Arc<DataFile>,
    progress: Box<PartProgress>,
    tail: FileTail,
}

impl SavePoint {
    /// Makes the prefix durable and saves its progress. Returns its length. Blocks.
    pub(super) fn persist(self) -> Result<u64, StoreError> {
        timed(DiskOperation::Sync, || {
            let length = self.progress.offset();
            self.folder.sync_data(&self.file, length)?;
            let state = self.folder.stored_state(self.progress.encode(), &self.tail);
            // A crash may restore the previous state file. That is safe, because it describes durable bytes or none.
            files::replace_unsynced_name(&self.folder.dir.join(STATE), &state)?;
            self.folder.never_synced.store(false, Ordering::Release);
            self.folder.sync_names()?;
            Ok(length)
        })
    }
}

/// Reads the file of a part while it grows. Cheap to clone.
#[derive(Clone, Debug)]
pub struct PartReader {
    file: Arc<DataFile>,
}

impl PartReader {
    pub(super) const fn new(file: Arc<DataFile>) -> Self {
        Self { file }
    }

    /// Reads `length` bytes, fewer at the current end of the file. Blocks.
    ///
    /// # Errors
    /// Fails on a disk error.
    pub fn read_at(&self, offset: u64, length: usize) -> Result<Bytes, StoreError> {
        self.file.read(offset, length)
    }

    /// Runs [`PartReader::read_at`] on the blocking pool.
    ///
    /// # Errors
    /// As [`PartReader::read_at`].
    pub async fn read(&self, offset: u64, length: usize) -> Result<Bytes, StoreError> {
        let reader = self.clone();
        let work = move || reader.read_at(offset, length);
        spawn_blocking(work).await.unwrap_or(Err(StoreError::Closed { what: "the partial file" }))
    }
}
