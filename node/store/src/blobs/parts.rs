//! The folders of parts: `uploads/<id>/` and `fetches/<id>/`, each with `data`, `state` and `note`.

use super::chunked::ChunkedPart;
use super::chunks::ReceivedChunks;
use super::layout::PartKind;
use super::part::Part;
use super::part_folder::{DATA, NOTE, PartFolder, STATE};
use super::progress::{PartProgress, SavedProgress};
use super::reader;
use super::shared::BlobsContext;
use super::spare::FolderContents;
use super::unsynced;
use crate::error::StoreError;
use crate::files;
use bytes::Bytes;
use portolan_oci::Algorithm;
use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::SystemTime;

/// A part on the disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartInfo {
    pub id: String,
    /// Number of bytes that remain if the part is opened again. An open part may be longer.
    pub bytes: u64,
    /// When the last of these bytes was saved.
    pub modified: SystemTime,
    /// Note of the creator.
    pub note: Bytes,
}

/// The parts of one kind. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Parts {
    kind: PartKind,
    shared: Arc<BlobsContext>,
}

impl Parts {
    pub(super) fn new(kind: PartKind, shared: Arc<BlobsContext>) -> Self {
        Self { kind, shared }
    }

    /// Creates an empty part, which is hashed with `algorithm` while it grows. Stores `note` for the creator. Until its
    /// first [`Part::sync`], the part survives the end of the process, but not a restart of the machine.
    ///
    /// # Errors
    /// [`StoreError::Full`]; [`StoreError::Busy`] if the part is open; [`StoreError::Io`] if it exists;
    /// [`StoreError::BadName`] if the id is not a plain file name.
    pub fn create(&self, id: &str, algorithm: Algorithm, note: &[u8]) -> Result<Part, StoreError> {
        self.shared.space.check()?;
        let folder = PartFolder::claim(&self.shared, self.kind, id)?;
        let state = unsynced::encode(algorithm, &self.shared.boot_id);
        let contents =
            folder.created_with.get_or_init(|| FolderContents::NewPart { note: note.to_vec(), state: state.clone() });
        let is_spare = self.shared.spare.take(contents, &folder.dir)?;
        let file = if is_spare { reset_data(&folder)? } else { create_files(&folder, note, &state)? };
        folder.never_synced.store(true, Ordering::Release);
        Ok(Part::new(folder, file, Bytes::copy_from_slice(note), Box::new(PartProgress::new(algorithm))))
    }

    /// Creates an empty part for a blob of `size` bytes whose chunks arrive in any order. It is hashed with
    /// `algorithm`, and not durable before its first sync.
    ///
    /// # Errors
    /// As [`Parts::create`].
    pub fn create_chunked(&self, id: &str, algorithm: Algorithm, size: u64) -> Result<ChunkedPart, StoreError> {
        self.shared.space.check()?;
        let folder = PartFolder::claim(&self.shared, self.kind, id)?;
        let chunks = ReceivedChunks::new(algorithm, size);
        let file = create_files(&folder, b"", &chunks.encode())?;
        Ok(ChunkedPart::new(folder, file, chunks))
    }

    /// Opens a chunked part with the chunks of its last sync, and drops later ones. Does not read the data:
    /// [`ChunkedPart::advance`] hashes the part of the front that was not hashed yet.
    ///
    /// # Errors
    /// [`StoreError::NotFound`]; [`StoreError::Busy`] if the part is open; [`StoreError::Corrupt`] if it is shorter
    /// than at its last sync, its state is damaged, or its size, algorithm or kind is another. Remove it then.
    pub fn open_chunked(&self, id: &str, algorithm: Algorithm, size: u64) -> Result<ChunkedPart, StoreError> {
        let folder = PartFolder::claim(&self.shared, self.kind, id)?;
        let Some(saved) = self.read_state(&folder.dir)? else {
            return Err(StoreError::NotFound { what: format!("partial file {id}") });
        };
        let path = folder.dir.join(DATA);
        let corrupt = |reason| StoreError::Corrupt { what: path.display().to_string(), reason };
        let SavedProgress::Chunks(chunks) = saved else {
            return Err(corrupt("it was not written in chunks".to_owned()));
        };
        if chunks.size() != size || chunks.hasher.algorithm() != algorithm {
            return Err(corrupt(format!("it belongs to another blob, of {} bytes", chunks.size())));
        }
        let (file, length) = open_data(&path)?;
        if length < chunks.end() {
            return Err(corrupt(format!("it has {length} bytes, but {} bytes were synced", chunks.end())));
        }
        file.set_len(chunks.end()).map_err(|source| files::io("truncating", &path, source))?;
        folder.names_durable.store(true, Ordering::Release);
        Ok(ChunkedPart::new(folder, file, *chunks))
    }

    /// Opens a part with the bytes of its last sync, and truncates later ones. Without a sync, it has all bytes that
    /// were written.
    ///
    /// # Errors
    /// [`StoreError::NotFound`]; [`StoreError::Busy`] if the part is open; [`StoreError::Corrupt`] if it is shorter
    /// than at its last sync, the machine has restarted before that, its state is damaged, or it is a chunked part.
    /// Remove it then.
    pub fn open(&self, id: &str) -> Result<Part, StoreError> {
        let folder = PartFolder::claim(&self.shared, self.kind, id)?;
        let not_found = || StoreError::NotFound { what: format!("partial file {id}") };
        let note = files::read_optional(&folder.dir.join(NOTE))?.ok_or_else(not_found)?;
        let saved = self.read_state(&folder.dir)?.ok_or_else(not_found)?;
        let path = folder.data();
        let (file, length) = open_data(&path)?;
        let corrupt = |reason| StoreError::Corrupt { what: path.display().to_string(), reason };
        let truncate_to = |offset| {
            if length < offset {
                return Err(corrupt(format!("it has {length} bytes, but {offset} bytes were synced")));
            }
            if length == offset { Ok(()) } else { folder.truncate(&file, offset) }
        };
        let progress = match saved {
            SavedProgress::Unsynced(algorithm) => {
                let progress = Box::new(rewrite(&file, &path, algorithm)?);
                folder.never_synced.store(true, Ordering::Release);
                return Ok(Part::new(folder, file, note.into(), progress));
            }
            SavedProgress::Complete(progress) => {
                truncate_to(progress.offset())?;
                progress
            }
            SavedProgress::OffsetOnly(algorithm, offset) => {
                truncate_to(offset)?;
                Box::new(rehash(&file, &path, algorithm)?)
            }
            SavedProgress::Chunks(_) => return Err(corrupt("it was written in chunks".to_owned())),
        };
        folder.names_durable.store(true, Ordering::Release);
        Ok(Part::new(folder, file, note.into(), progress))
    }

    /// Returns all parts with a valid state, in no order.
    ///
    /// # Errors
    /// Fails on a disk error.
    pub fn list(&self) -> Result<Vec<PartInfo>, StoreError> {
        let mut found = Vec::new();
        for id in files::names_in(&self.folder())? {
            match self.info(&id) {
                Ok(info) => found.push(info),
                // Removed meanwhile, or damaged.
                Err(StoreError::NotFound { .. } | StoreError::Corrupt { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(found)
    }

    /// Returns the saved state of a part, whether the part is open or not.
    ///
    /// # Errors
    /// [`StoreError::NotFound`]; [`StoreError::Corrupt`] if the state is damaged.
    pub fn info(&self, id: &str) -> Result<PartInfo, StoreError> {
        let dir = self.folder().join(files::checked_name(id)?);
        let not_found = || StoreError::NotFound { what: format!("partial file {id}") };
        let note = files::read_optional(&dir.join(NOTE))?.ok_or_else(not_found)?;
        let synced_bytes = self.read_state(&dir)?.ok_or_else(not_found)?.offset();
        let path = dir.join(if synced_bytes.is_some() { STATE } else { DATA });
        let (length, modified) = fs::metadata(&path)
            .and_then(|metadata| Ok((metadata.len(), metadata.modified()?)))
            .map_err(|source| files::io("reading the size of", &path, source))?;
        Ok(PartInfo { id: id.to_owned(), bytes: synced_bytes.unwrap_or(length), modified, note: note.into() })
    }

    fn read_state(&self, dir: &Path) -> Result<Option<SavedProgress>, StoreError> {
        let path = dir.join(STATE);
        let Some(bytes) = files::read_optional(&path)? else { return Ok(None) };
        let corrupt =
            |reason: &str| StoreError::Corrupt { what: path.display().to_string(), reason: reason.to_owned() };
        if let Some((algorithm, boot_id)) = unsynced::decode(&bytes) {
            if boot_id != self.shared.boot_id {
                return Err(corrupt("the machine has restarted before the first sync, and written data may be lost"));
            }
            return Ok(Some(SavedProgress::Unsynced(algorithm)));
        }
        let chunks = || ReceivedChunks::decode(&bytes).map(|chunks| SavedProgress::Chunks(Box::new(chunks)));
        let damaged = || corrupt("its checksum does not match");
        PartProgress::decode(&bytes).or_else(chunks).ok_or_else(damaged).map(Some)
    }

    /// Removes a part. Returns whether it existed.
    ///
    /// # Errors
    /// [`StoreError::Busy`] while the part is open.
    pub fn remove(&self, id: &str) -> Result<bool, StoreError> {
        let folder = PartFolder::claim(&self.shared, self.kind, id)?;
        let existed = folder.dir.exists();
        files::remove_dir(&folder.dir)?;
        Ok(existed)
    }

    /// Waits until no writer and no background sync of this process uses the part. Another task may open it before the
    /// caller does.
    pub async fn wait_free(&self, id: &str) {
        let key = (self.kind, id.to_owned());
        loop {
            let freed = self.shared.open.freed.notified();
            let mut freed = std::pin::pin!(freed);
            // Registers for the notification before the check, so that none is missed.
            freed.as_mut().enable();
            if !self.shared.open.claimed().contains(&key) {
                return;
            }
            freed.await;
        }
    }

    /// Removes parts that lack a file or have a damaged state, as a crash leaves them when it interrupts their creation
    /// or removal.
    pub(super) fn sweep(&self) -> Result<(), StoreError> {
        for id in files::names_in(&self.folder())? {
            let dir = self.folder().join(&id);
            let is_complete = [DATA, STATE, NOTE].iter().all(|name| dir.join(name).exists());
            if !is_complete || matches!(self.info(&id), Err(StoreError::Corrupt { .. })) {
                tracing::info!(part = id, "removing a partial file that cannot be resumed");
                files::remove_dir(&dir)?;
            }
        }
        Ok(())
    }

    fn folder(&self) -> PathBuf {
        self.shared.layout.parts(self.kind)
    }
}

fn write_new(path: &Path, contents: &[u8]) -> Result<File, StoreError> {
    use std::io::Write;
    let opened = File::options().read(true).write(true).create_new(true).open(path);
    let mut file = opened.map_err(|source| files::io("creating", path, source))?;
    file.write_all(contents).map_err(|source| files::io("writing", path, source))?;
    Ok(file)
}

/// Creates the folder and files of an empty part. Returns its open data file.
fn create_files(folder: &PartFolder, note: &[u8], state: &[u8]) -> Result<File, StoreError> {
    fs::create_dir(&folder.dir).map_err(|source| files::io("creating", &folder.dir, source))?;
    let result = write_new(&folder.dir.join(NOTE), note)
        .and_then(|_| write_new(&folder.dir.join(STATE), state))
        .and_then(|_| write_new(&folder.dir.join(DATA), &[]));
    if result.is_err() {
        files::remove_dir(&folder.dir)?;
    }
    result
}

/// Returns the data file of a spare folder. The truncation sets its time, by which an unused part expires.
fn reset_data(folder: &PartFolder) -> Result<File, StoreError> {
    let path = folder.data();
    let opened = File::options().read(true).write(true).create(true).truncate(true).open(&path);
    if opened.is_err() {
        files::remove_dir(&folder.dir)?;
    }
    opened.map_err(|source| files::io("creating", &path, source))
}

/// Opens the data file of a part. Returns its length as well.
fn open_data(path: &Path) -> Result<(File, u64), StoreError> {
    let file =
        File::options().read(true).write(true).open(path).map_err(|source| files::io("opening", path, source))?;
    let length = file.metadata().map_err(|source| files::io("reading the size of", path, source))?.len();
    Ok((file, length))
}

/// Hashes a part that was never synced, and writes the same bytes again. So the next sync covers all of them, even if a
/// sync has failed before: the kernel does not repeat a failed write.
fn rewrite(file: &File, path: &Path, algorithm: Algorithm) -> Result<PartProgress, StoreError> {
    let mut progress = PartProgress::new(algorithm);
    loop {
        let offset = progress.offset();
        let bytes = reader::read_up_to(file, path, offset, 256 << 10)?;
        if bytes.is_empty() {
            return Ok(progress);
        }
        file.write_all_at(&bytes, offset).map_err(|source| files::io("writing", path, source))?;
        progress.update(&bytes);
    }
}

fn rehash(mut file: &File, path: &Path, algorithm: Algorithm) -> Result<PartProgress, StoreError> {
    let mut progress = PartProgress::restorable(algorithm);
    let mut buffer = vec![0; 256 << 10];
    loop {
        let read = file.read(&mut buffer).map_err(|source| files::io("reading", path, source))?;
        if read == 0 {
            return Ok(progress);
        }
        progress.update(&buffer[..read]);
    }
}
