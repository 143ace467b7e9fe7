//! Folders of finished uploads and batches, which later ones use again.
//!
//! For a small blob, the creation and removal of its folder cost more than its bytes. On ext4 without a journal they
//! also slow down the creation of all files, because the kernel skips each recently deleted inode. Two renames replace
//! both.
//!
//! A spare folder has no bytes of a blob. It is used only where a new one would get the same files, so none of them is
//! written again. Each start removes all spare folders.

use crate::error::StoreError;
use crate::files;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use ulid::Ulid;

/// Maximum number of spare folders. A further one replaces the oldest.
const MAX_FOLDERS: usize = 64;

/// What a folder contains.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum FolderContents {
    Nothing,
    /// The note and the state file of a new part. The data file is empty or missing.
    NewPart {
        note: Vec<u8>,
        state: Vec<u8>,
    },
}

/// The folders in `spare/`.
#[derive(Debug)]
pub(super) struct SpareFolders {
    root: PathBuf,
    /// The oldest comes first.
    folders: Mutex<VecDeque<(FolderContents, PathBuf)>>,
}

impl SpareFolders {
    /// Removes the spare folders of an earlier start.
    pub(super) fn open(data_dir: &Path) -> Result<Self, StoreError> {
        let root = data_dir.join("spare");
        for name in files::names_in(&root)? {
            files::remove_dir(&root.join(name))?;
        }
        // A node also starts with a full disk.
        if let Err(error) = files::create_dir(&root) {
            tracing::warn!(%error, "small uploads are slower until the next start");
        }
        Ok(Self { root, folders: Mutex::default() })
    }

    /// Moves a folder with these contents to `target`. Returns false if there is none, or if it cannot be moved.
    pub(super) fn take(&self, contents: &FolderContents, target: &Path) -> Result<bool, StoreError> {
        let found = {
            let mut folders = self.folders.lock();
            folders.iter().rposition(|(known, _)| known == contents).and_then(|index| folders.remove(index))
        };
        found.map_or(Ok(false), |(_, spare)| move_or_remove(&spare, target))
    }

    /// Moves a folder with these contents here, or else removes it. Not durable on return.
    pub(super) fn put(&self, contents: FolderContents, folder: &Path) -> Result<(), StoreError> {
        let spare = self.root.join(Ulid::generate().to_string());
        if !move_or_remove(folder, &spare)? {
            return Ok(());
        }
        let oldest = {
            let mut folders = self.folders.lock();
            folders.push_back((contents, spare));
            if folders.len() > MAX_FOLDERS { folders.pop_front() } else { None }
        };
        // The caller has nothing to do with that folder, and its own work is complete.
        if let Some(Err(error)) = oldest.map(|(_, oldest)| files::remove_dir(&oldest)) {
            tracing::warn!(%error, "cannot remove a spare folder; the next start removes it");
        }
        Ok(())
    }
}

/// Returns whether the folder was moved.
fn move_or_remove(folder: &Path, target: &Path) -> Result<bool, StoreError> {
    match files::rename(folder, target) {
        Ok(()) => Ok(true),
        Err(error) => {
            tracing::debug!(%error, "cannot use a folder again");
            files::remove_dir(folder).map(|()| false)
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::MAX_FOLDERS;
    use crate::blobs::{Blobs, Part, PartKind, WholeBlob};
    use crate::config::StoreConfig;
    use crate::error::StoreError;
    use crate::files::names_in;
    use portolan_oci::{Algorithm, Digest};
    use std::fs;
    use std::path::Path;
    use std::sync::Arc;

    fn open(dir: &Path) -> Arc<Blobs> {
        Blobs::open(dir, &StoreConfig { reserve_bytes: 0, ..StoreConfig::default() }).unwrap()
    }

    fn begin(blobs: &Blobs, id: &str, note: &str, bytes: &[u8]) -> Part {
        let mut part = blobs.parts(PartKind::Upload).create(id, Algorithm::Sha256, note.as_bytes()).unwrap();
        part.append(bytes).unwrap();
        part
    }

    fn upload(blobs: &Blobs, id: &str, note: &str) {
        begin(blobs, id, note, id.as_bytes()).seal(&Digest::sha256_of(id.as_bytes())).unwrap();
    }

    fn spares(dir: &Path) -> usize {
        names_in(&dir.join("spare")).unwrap().len()
    }

    #[test]
    fn a_part_in_a_used_folder_has_only_its_own_bytes_also_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let blobs = open(dir.path());
        upload(&blobs, "sealed", "app");
        assert_eq!(spares(dir.path()), 1);
        begin(&blobs, "empty", "app", b"").discard().unwrap();
        assert_eq!(spares(dir.path()), 1);
        drop(begin(&blobs, "open", "app", b"new"));
        assert_eq!(spares(dir.path()), 0);

        let parts = open(dir.path()).parts(PartKind::Upload);
        assert_eq!(names_in(&dir.path().join("uploads")).unwrap(), ["open"]);
        let mut part = parts.open("open").unwrap();
        assert_eq!(part.note(), "app");
        part.seal(&Digest::sha256_of(b"new")).unwrap();
        let earlier = Digest::sha256_of(b"sealed");
        let reader = blobs.reader(&earlier, blobs.files_of(&earlier).unwrap()[0]).unwrap();
        assert_eq!(reader.read_whole().unwrap(), "sealed");
    }

    #[test]
    fn another_note_or_algorithm_gets_a_new_folder() {
        let dir = tempfile::tempdir().unwrap();
        let blobs = open(dir.path());
        let parts = blobs.parts(PartKind::Upload);
        upload(&blobs, "first", "app");
        drop(begin(&blobs, "note", "other", b""));
        drop(parts.create("algorithm", Algorithm::Sha512, b"app").unwrap());
        assert_eq!(spares(dir.path()), 1);
        assert_eq!(parts.info("note").unwrap().note, "other");
    }

    #[test]
    fn a_folder_with_bytes_or_with_the_state_of_a_sync_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let blobs = open(dir.path());
        begin(&blobs, "cancelled", "app", b"secret").discard().unwrap();
        let mut synced = begin(&blobs, "synced", "app", b"long");
        synced.sync().unwrap();
        synced.seal(&Digest::sha256_of(b"long")).unwrap();
        assert_eq!(spares(dir.path()), 0);
        assert!(names_in(&dir.path().join("uploads")).unwrap().is_empty());
    }

    #[test]
    fn a_spare_folder_does_not_replace_an_existing_part() {
        let dir = tempfile::tempdir().unwrap();
        let blobs = open(dir.path());
        let parts = blobs.parts(PartKind::Upload);
        drop(begin(&blobs, "existing", "app", b"bytes"));
        upload(&blobs, "finished", "app");
        assert!(matches!(parts.create("existing", Algorithm::Sha256, b"app"), Err(StoreError::Io { .. })));
        assert_eq!(parts.info("existing").unwrap().bytes, 5);
    }

    #[test]
    fn batches_share_a_folder() {
        let dir = tempfile::tempdir().unwrap();
        let blobs = open(dir.path());
        for bytes in ["one", "two", "three"] {
            blobs.store_many(&[WholeBlob::check(Digest::sha256_of(bytes.as_bytes()), bytes.into()).unwrap()]).unwrap();
            assert_eq!(spares(dir.path()), 1);
        }
    }

    #[test]
    fn an_upload_succeeds_if_the_oldest_spare_folder_cannot_be_removed() {
        let dir = tempfile::tempdir().unwrap();
        let blobs = open(dir.path());
        for number in 0..MAX_FOLDERS {
            begin(&blobs, "empty", &number.to_string(), b"").discard().unwrap();
        }
        for name in names_in(&dir.path().join("spare")).unwrap() {
            let spare = dir.path().join("spare").join(name);
            fs::remove_dir_all(&spare).unwrap();
            fs::write(&spare, "no folder").unwrap();
        }
        upload(&blobs, "next", "app");
    }

    #[test]
    fn spare_folders_are_limited_and_may_be_deleted_at_any_time() {
        let dir = tempfile::tempdir().unwrap();
        let blobs = open(dir.path());
        for number in 0..=MAX_FOLDERS {
            begin(&blobs, "empty", &number.to_string(), b"").discard().unwrap();
        }
        assert_eq!(spares(dir.path()), MAX_FOLDERS);
        let blobs = open(dir.path());
        assert_eq!(spares(dir.path()), 0, "a start removes them");
        upload(&blobs, "before", "app");
        fs::remove_dir_all(dir.path().join("spare")).unwrap();
        upload(&blobs, "after", "app");
        assert!(names_in(&dir.path().join("uploads")).unwrap().is_empty());
    }
}
