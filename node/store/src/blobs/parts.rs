//! The folders of parts: `uploads/<id>/` and `fetches/<id>/`, each with `data`, `state` and `note`.

use super::chunked::ChunkedPart;
use super::chunks::ReceivedChunks;
use super::data_file::{DataFile, FileTail};
use super::layout::PartKind;
use super::part::Part;
use super::part_folder::{DATA, NOTE, PartFolder, STATE};
use super::progress::{PartProgress, SavedProgress};
use super::shared::BlobsContext;
use super::spare::FolderContents;
use super::{state_file, unsynced};
use crate::error::StoreError;
use crate::files;
use bytes::Bytes;
use portolan_cipher::{HEADER_BYTES, key_of};
use portolan_keyring::DataKey;
use portolan_oci::Algorithm;
use std::fs::{self, File};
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

/// The contents of a state file. A plain part has no key and an empty tail.
struct SavedPart {
    progress: SavedProgress,
    key: Option<DataKey>,
    tail: FileTail,
}

/// The parts of one kind. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Parts {
    pub(super) kind: PartKind,
    pub(super) shared: Arc<BlobsContext>,
}

impl Parts {
    /// Checks that the remaining bytes of a part fit on the disk.
    ///
    /// # Errors
    /// [`StoreError::Full`] if they do not. The health of the disk then reports a refused write.
    pub fn admit(&self, bytes: u64) -> Result<(), StoreError> {
        self.shared.space.admit(bytes)
    }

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
        let key = self.shared.forms.new_key()?;
        let contents = || FolderContents::NewPart { note: note.to_vec(), state: state.clone() };
        // An encrypted state file is never the same twice.
        let is_spare =
            key.is_none() && self.shared.spare.take(folder.created_with.get_or_init(contents), &folder.dir)?;
        let file = if is_spare { reset_data(&folder) } else { create_files(&folder, key, note, state) };
        let file = file.inspect_err(|error| self.shared.health.record(error))?.with_tail(FileTail::default());
        self.shared.forms.note_part(folder.key.get());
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
        let file = create_files(&folder, self.shared.forms.new_key()?, b"", chunks.encode())
            .inspect_err(|error| self.shared.health.record(error))?;
        self.shared.forms.note_part(folder.key.get());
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
        let SavedProgress::Chunks(chunks) = saved.progress else {
            return Err(corrupt("it was not written in chunks".to_owned()));
        };
        if chunks.size() != size || chunks.hasher.algorithm() != algorithm {
            return Err(corrupt(format!("it belongs to another blob, of {} bytes", chunks.size())));
        }
        let (file, length) = self.open_data(&folder, saved.key)?;
        let synced = file.stored_len(chunks.end());
        if length < synced {
            return Err(corrupt(format!("it has {length} bytes, but {synced} bytes were synced")));
        }
        file.raw.set_len(synced).map_err(|source| files::io("truncating", &path, source))?;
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
        let (file, length) = self.open_data(&folder, saved.key)?;
        let file =
            file.with_tail(if saved.progress.offset().is_none() { saved.tail.updated(length) } else { saved.tail });
        let corrupt = |reason| StoreError::Corrupt { what: path.display().to_string(), reason };
        let truncate_to = |offset| {
            let synced = file.stored_len(offset);
            if length < synced {
                return Err(corrupt(format!("it has {length} bytes, but {synced} bytes were synced")));
            }
            if length == synced { Ok(()) } else { folder.truncate(&file, offset) }
        };
        let progress = match saved.progress {
            SavedProgress::Unsynced(algorithm) => {
                if file.is_encrypted() {
                    // A killed process may have left the beginning of a chunk.
                    truncate_to(file.tail().end())?;
                }
                file.rewrite()?;
                let progress = rehash(&file, PartProgress::new(algorithm))?;
                folder.never_synced.store(true, Ordering::Release);
                return Ok(Part::new(folder, file, note.into(), progress));
            }
            SavedProgress::Complete(progress) => {
                truncate_to(progress.offset())?;
                progress
            }
            SavedProgress::OffsetOnly(algorithm, offset) => {
                truncate_to(offset)?;
                rehash(&file, PartProgress::restorable(algorithm))?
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
                // The part can be opened once the node has fetched its key.
                Err(StoreError::KeyMissing { .. }) => {
                    let note = files::read_optional(&self.folder().join(&id).join(NOTE))?.unwrap_or_default().into();
                    found.push(PartInfo { id, bytes: 0, modified: SystemTime::now(), note });
                }
                Err(error) => return Err(error),
            }
        }
        Ok(found)
    }

    /// Returns the saved state of a part, whether the part is open or not.
    ///
    /// # Errors
    /// [`StoreError::NotFound`]; [`StoreError::Corrupt`] if the state is damaged, or the part is not fully created.
    pub fn info(&self, id: &str) -> Result<PartInfo, StoreError> {
        let dir = self.folder().join(files::checked_name(id)?);
        let not_found = || StoreError::NotFound { what: format!("partial file {id}") };
        let note = files::read_optional(&dir.join(NOTE))?.ok_or_else(not_found)?;
        let saved = self.read_state(&dir)?.ok_or_else(not_found)?;
        if saved.key.is_some() && files::size_of(&dir.join(DATA))? < Some(HEADER_BYTES) {
            let reason = "its creation ended before the encryption header was written".to_owned();
            return Err(StoreError::Corrupt { what: dir.display().to_string(), reason });
        }
        let synced_bytes = saved.progress.offset();
        let path = dir.join(if synced_bytes.is_some() { STATE } else { DATA });
        let (length, modified) = fs::metadata(&path)
            .and_then(|metadata| Ok((metadata.len(), metadata.modified()?)))
            .map_err(|source| files::io("reading the size of", &path, source))?;
        let length = if saved.key.is_some() { saved.tail.updated(length).end() } else { length };
        Ok(PartInfo { id: id.to_owned(), bytes: synced_bytes.unwrap_or(length), modified, note: note.into() })
    }

    fn read_state(&self, dir: &Path) -> Result<Option<SavedPart>, StoreError> {
        let path = dir.join(STATE);
        let Some(stored) = files::read_optional(&path)? else { return Ok(None) };
        let corrupt =
            |reason: &str| StoreError::Corrupt { what: path.display().to_string(), reason: reason.to_owned() };
        let damaged = || corrupt("its checksum does not match");
        let (id, plain) = (key_of(&stored), self.shared.forms.decode(&path, state_file::NAME, stored)?);
        let key = id.and_then(|id| self.shared.forms.keyring.get(&id));
        let split =
            if key.is_some() { state_file::split_tail(&plain) } else { Some((FileTail::default(), &plain[..])) };
        let (tail, bytes) = split.ok_or_else(damaged)?;
        if let Some((algorithm, boot_id)) = unsynced::decode(bytes) {
            if boot_id != self.shared.boot_id {
                return Err(corrupt("the machine has restarted before the first sync, and written data may be lost"));
            }
            return Ok(Some(SavedPart { progress: SavedProgress::Unsynced(algorithm), key, tail }));
        }
        let chunks = || ReceivedChunks::decode(bytes).map(|chunks| SavedProgress::Chunks(Box::new(chunks)));
        Ok(Some(SavedPart { progress: PartProgress::decode(bytes).or_else(chunks).ok_or_else(damaged)?, key, tail }))
    }

    /// Opens the data file of a part. Returns its length on the disk as well.
    fn open_data(&self, folder: &PartFolder, key: Option<DataKey>) -> Result<(DataFile, u64), StoreError> {
        let path = folder.data();
        let opened = File::options().read(true).write(true).open(&path);
        let file = DataFile::plain(opened.map_err(|source| files::io("opening", &path, source))?, path);
        let length = file.metadata()?.len();
        let Some(key) = key else { return Ok((file, length)) };
        folder.key.get_or_init(|| key);
        Ok((file.unlock(&self.shared.forms, None)?, length))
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

    pub(super) fn folder(&self) -> PathBuf {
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
fn create_files(
    folder: &PartFolder,
    key: Option<DataKey>,
    note: &[u8],
    state: Vec<u8>,
) -> Result<DataFile, StoreError> {
    let key = key.map(|key| folder.key.get_or_init(|| key));
    fs::create_dir(&folder.dir).map_err(|source| files::io("creating", &folder.dir, source))?;
    let result = write_new(&folder.dir.join(NOTE), note)
        .and_then(|_| write_new(&folder.dir.join(STATE), &folder.stored_state(state, &FileTail::default())))
        .and_then(|_| write_new(&folder.dir.join(DATA), &[]))
        .and_then(|raw| DataFile::begin(raw, folder.data(), key));
    if result.is_err() {
        files::remove_dir(&folder.dir)?;
    }
    result
}

/// Returns the data file of a spare folder. The truncation sets its time, by which an unused part expires.
fn reset_data(folder: &PartFolder) -> Result<DataFile, StoreError> {
    let path = folder.data();
    let opened = File::options().read(true).write(true).create(true).truncate(true).open(&path);
    if opened.is_err() {
        files::remove_dir(&folder.dir)?;
    }
    Ok(DataFile::plain(opened.map_err(|source| files::io("creating", &path, source))?, path))
}

fn rehash(file: &DataFile, mut progress: PartProgress) -> Result<Box<PartProgress>, StoreError> {
    loop {
        let bytes = file.read(progress.offset(), 256 << 10)?;
        if bytes.is_empty() {
            return Ok(Box::new(progress));
        }
        progress.update(&bytes);
    }
}
