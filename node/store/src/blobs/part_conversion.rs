//! Finds and converts parts that began before a change of the encryption settings. An upload may stay idle for a day.

use super::forms::key_number;
use super::layout::PartKind;
use super::part_folder::{DATA, STATE};
use super::parts::Parts;
use crate::error::StoreError;
use crate::files;
use portolan_meta::keyring::EncryptionScope;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use std::collections::BTreeMap;

/// Number of bytes that are converted at a time.
const PIECE_BYTES: usize = 1 << 20;

impl Parts {
    /// Returns the ids of the outdated parts, with their lengths on the disk, which are at least 1. Blocks.
    ///
    /// # Errors
    /// Fails on a disk error.
    pub fn outdated(&self) -> Result<BTreeMap<String, u64>, StoreError> {
        let (settings, mut found) = (self.shared.forms.settings()?, BTreeMap::new());
        for id in files::names_in(&self.folder())? {
            let dir = self.folder().join(&id);
            // The state file is empty while a part is created.
            let is_created = files::size_of(&dir.join(STATE))? > Some(0);
            let number = match key_number(&settings, &dir.join(STATE)) {
                Err(StoreError::NotFound { .. }) => continue,
                number => number?,
            };
            if is_created && !settings.accepts(EncryptionScope::Disks, number) {
                found.insert(id, files::size_of(&dir.join(DATA))?.unwrap_or(0).max(1));
            }
        }
        if found.is_empty() && self.kind == PartKind::Upload {
            *self.shared.open.conversion_failure.lock() = None;
        }
        Ok(found)
    }

    /// Asks the owner of the uploads to convert them. Only it can keep requests waiting meanwhile.
    pub fn request_conversion(&self) {
        self.shared.open.outdated.notify_one();
    }

    /// Returns why the last conversion has failed, as long as an upload is outdated.
    #[must_use]
    pub fn conversion_failure(&self) -> Option<String> {
        self.shared.open.conversion_failure.lock().clone()
    }

    /// Waits for [`Self::request_conversion`].
    pub async fn conversion_requested(&self) {
        self.shared.open.outdated.notified().await;
    }

    /// Converts a closed part that grows sequentially; durable on return. After a crash, the part is complete in one
    /// form, and another one with a longer id may be left. Gives up when `proceed` returns false. Blocks.
    ///
    /// # Errors
    /// As [`Self::open`] and [`Self::create`]. The part stays as it is then.
    pub fn convert(&self, id: &str, proceed: impl Fn() -> bool) -> Result<(), StoreError> {
        let result = self.replace(id, proceed);
        *self.shared.open.conversion_failure.lock() = result.as_ref().err().map(ToString::to_string);
        result
    }

    fn replace(&self, id: &str, proceed: impl Fn() -> bool) -> Result<(), StoreError> {
        let old = self.open(id)?;
        self.shared.space.check_room(old.len())?;
        let mut new = self.create(&format!("{id}-converted"), old.algorithm(), old.note())?;
        let mut pieces = (0..old.len()).step_by(PIECE_BYTES).take_while(|_| proceed());
        let copied = pieces.try_for_each(|offset| new.append(&old.reader().read_at(offset, PIECE_BYTES)?));
        let result = copied.and_then(|()| {
            if new.len() < old.len() {
                return Ok(());
            }
            new.sync()?;
            renameat_with(CWD, &new.folder.dir, CWD, &old.folder.dir, RenameFlags::EXCHANGE)
                .map_err(|source| files::io("replacing", &old.folder.dir, source.into()))?;
            files::sync_dir(&self.folder())
        });
        result.and(files::remove_dir(&new.folder.dir))
    }
}
