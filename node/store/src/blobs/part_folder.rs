//! The folder of a part.

use super::data_file::{DataFile, FileTail};
use super::layout::PartKind;
use super::shared::BlobsContext;
use super::spare::FolderContents;
use super::state_file;
use crate::error::StoreError;
use crate::files;
use parking_lot::Mutex;
use portolan_keyring::DataKey;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

/// The bytes of the part.
pub(super) const DATA: &str = "data";
/// The state of its durable bytes ([`super::progress`], [`super::chunks`]), or that it has none ([`super::unsynced`]).
pub(super) const STATE: &str = "state";
/// The note of the creator.
pub(super) const NOTE: &str = "note";

/// The folder of a part. It is claimed until its last user is dropped: the part, or a sync that outlives it.
pub(super) struct PartFolder {
    pub(super) shared: Arc<BlobsContext>,
    pub(super) id: String,
    pub(super) dir: PathBuf,
    kind: PartKind,
    /// The key of the state file; empty if the part is plain.
    pub(super) key: OnceLock<DataKey>,
    /// Whether the names of the folder and its files are durable.
    pub(super) names_durable: AtomicBool,
    /// Whether the state file is that of [`super::unsynced`]. A sync replaces it.
    pub(super) never_synced: AtomicBool,
    /// The files with which the part was created; empty if it was opened again, has chunks, or is encrypted.
    pub(super) created_with: OnceLock<FolderContents>,
    /// Whether the disk was full when a sync failed; empty if none has. After a failed sync, bytes since the last
    /// successful one may be lost, even if a later sync succeeds.
    sync_failure: OnceLock<bool>,
    /// Number of bytes that [`Self::sync_data`] has made durable.
    synced_bytes: Mutex<Option<u64>>,
}

impl PartFolder {
    pub(super) fn claim(shared: &Arc<BlobsContext>, kind: PartKind, id: &str) -> Result<Arc<Self>, StoreError> {
        let id = files::checked_name(id)?.to_owned();
        if !shared.open.claimed().insert((kind, id.clone())) {
            return Err(StoreError::Busy { id });
        }
        Ok(Arc::new(Self {
            shared: Arc::clone(shared),
            dir: shared.layout.parts(kind).join(&id),
            id,
            kind,
            key: OnceLock::new(),
            names_durable: AtomicBool::new(false),
            never_synced: AtomicBool::new(false),
            created_with: OnceLock::new(),
            sync_failure: OnceLock::new(),
            synced_bytes: Mutex::new(None),
        }))
    }

    pub(super) fn data(&self) -> PathBuf {
        self.dir.join(DATA)
    }

    /// Returns the contents of the state file.
    pub(super) fn stored_state(&self, state: Vec<u8>, tail: &FileTail) -> Vec<u8> {
        // Sabotaged: the last bytes of an upload are readable.
        if portolan_sabotage::is(portolan_sabotage::Sabotage::PlainState) {
            let _ = std::fs::write(self.dir.join("state.plain"), [&tail.bytes[..], &state].concat());
        }
        self.key.get().map(|key| state_file::encrypt(key, &state, tail)).unwrap_or(state)
    }

    /// Makes the next [`Self::sync_data`] sync, because the file has changed without growing.
    pub(super) fn forget_syncs(&self) {
        *self.synced_bytes.lock() = None;
    }

    /// Removes the folder, whose data file must be empty or gone, or keeps it for another part. Not durable on return.
    pub(super) fn release(&self) -> Result<(), StoreError> {
        let is_unchanged = self.never_synced.load(Ordering::Acquire) && self.sync_failure.get().is_none();
        match self.created_with.get().filter(|_| is_unchanged) {
            Some(contents) => self.shared.spare.put(contents.clone(), &self.dir),
            None => files::remove_dir(&self.dir),
        }
    }

    /// Fails if written bytes may be lost: with [`StoreError::Full`] if a full disk is the cause.
    pub(super) fn check_synced(&self) -> Result<(), StoreError> {
        let Some(was_full) = self.sync_failure.get() else { return Ok(()) };
        if *was_full {
            let space = &self.shared.space;
            return Err(StoreError::Full { free_bytes: space.free_bytes()?, reserve_bytes: space.reserve_bytes });
        }
        let reason = "an earlier sync failed, and written data may be lost".to_owned();
        Err(StoreError::Corrupt { what: self.data().display().to_string(), reason })
    }

    /// Converts and records the error of a write of the data.
    pub(super) fn write_error(&self, source: std::io::Error) -> StoreError {
        let error = files::io("writing", &self.data(), source);
        self.shared.health.record(&error);
        match error {
            StoreError::Full { free_bytes, .. } => {
                StoreError::Full { free_bytes, reserve_bytes: self.shared.config.reserve_bytes }
            }
            error => error,
        }
    }

    /// Records the error of a sync. From now on, [`Self::check_synced`] fails.
    pub(super) fn record_failure(&self, error: &StoreError) {
        self.shared.health.record(error);
        // The first error counts.
        let _ = self.sync_failure.set(error.is_full());
    }

    /// Makes the first `length` bytes durable, unless they are. The file must have them. Waits for other threads that
    /// sync them: the kernel reports a failed write to a single sync, and the next one succeeds.
    pub(super) fn sync_data(&self, file: &DataFile, length: u64) -> Result<(), StoreError> {
        let mut synced_bytes = self.synced_bytes.lock();
        self.check_synced()?;
        if *synced_bytes < Some(length) {
            files::sync_file(&file.raw, &self.data()).inspect_err(|error| self.record_failure(error))?;
            *synced_bytes = Some(length);
        }
        Ok(())
    }

    /// Truncates the data; durable on return. Waits for other syncs like [`Self::sync_data`], because this one may get
    /// the error of an earlier write.
    pub(super) fn truncate(&self, file: &DataFile, length: u64) -> Result<(), StoreError> {
        let _others = self.synced_bytes.lock();
        let path = self.data();
        file.raw
            .set_len(file.stored_len(length))
            .map_err(|source| files::io("truncating", &path, source))
            .and_then(|()| files::sync_file(&file.raw, &path))
            .inspect_err(|error| self.record_failure(error))
    }

    /// Makes the names of the folder and its files durable, if they are not yet.
    pub(super) fn sync_names(&self) -> Result<(), StoreError> {
        if !self.names_durable.load(Ordering::Acquire) {
            files::sync_dir(&self.dir)?;
            files::sync_dir(self.dir.parent().unwrap_or(&self.dir))?;
            self.names_durable.store(true, Ordering::Release);
        }
        Ok(())
    }
}

impl std::fmt::Debug for PartFolder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.dir.fmt(f)
    }
}

impl Drop for PartFolder {
    fn drop(&mut self) {
        self.shared.open.claimed().remove(&(self.kind, std::mem::take(&mut self.id)));
        self.shared.open.freed.notify_waiters();
    }
}
