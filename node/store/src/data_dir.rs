//! The data folder and its lock.

use crate::error::StoreError;
use crate::files;
use rustix::io::Errno;
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

/// A data folder that this process has locked, for as long as this value exists.
#[derive(Debug)]
pub struct DataDir {
    root: PathBuf,
    /// Holds the lock, which ends when the file is closed.
    _lock: File,
}

impl DataDir {
    /// Locks the folder, and creates it if it is missing.
    ///
    /// # Errors
    /// [`StoreError::Locked`] if another process uses it, [`StoreError::NoHardLinks`] for a new folder without them.
    pub fn lock(root: &Path) -> Result<Self, StoreError> {
        files::create_dir(root)?;
        let path = root.join("lock");
        let lock = File::options()
            .create(true)
            .truncate(false)
            .write(true)
            .open(&path)
            .map_err(|source| files::io("creating", &path, source))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(StoreError::Locked { path: root.to_owned() }),
            Err(TryLockError::Error(source)) => return Err(files::io("locking", &path, source)),
        }

        let folder = Self { root: root.to_owned(), _lock: lock };
        folder.check_hard_links(try_hard_link(&path))?;
        Ok(folder)
    }

    /// Snapshots and [`crate::Blobs::link`] need hard links, and a node exits if it cannot make a snapshot. A folder with
    /// data still opens, because it serves until then.
    fn check_hard_links(&self, attempt: io::Result<()>) -> Result<(), StoreError> {
        // Other errors, such as a full disk, say nothing about the file system.
        let errno = attempt.err().as_ref().and_then(Errno::from_io_error);
        if !matches!(errno, Some(Errno::PERM | Errno::NOSYS | Errno::OPNOTSUPP)) {
            return Ok(());
        }

        let error = StoreError::NoHardLinks { path: self.root.clone() };
        if !self.holds_metadata() {
            return Err(error);
        }
        tracing::error!(%error, "the node may exit at its next snapshot; stop it, and move its data folder");
        Ok(())
    }

    /// Returns the path for [`crate::RaftLog::open`], [`crate::StateDatabase::open`], [`crate::Blobs::open`] and
    /// [`crate::FolderIdentity`].
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.root
    }

    /// Refuses a folder that lacks a database, before anything is opened. An empty log beside an applied state would
    /// look like a log that a snapshot has replaced: the node would continue without its vote and without the entries
    /// that it acknowledged. The first start creates the folder of the blobs last, so its existence proves that both
    /// databases existed.
    ///
    /// # Errors
    /// [`StoreError::Corrupt`] if one is missing. The node has to rejoin with an empty folder then.
    pub fn check_complete(&self) -> Result<(), StoreError> {
        if !self.root.join("blobs").exists() {
            return Ok(());
        }
        for part in ["raft/CURRENT", "state/CURRENT-STATE"] {
            if !self.root.join(part).exists() {
                let reason = format!("{part} is missing: the metadata was deleted, or its volume is not mounted");
                return Err(StoreError::Corrupt { what: self.root.display().to_string(), reason });
            }
        }
        Ok(())
    }

    /// Whether a node has ever stored metadata here. A folder without metadata and identity is empty.
    #[must_use]
    pub fn holds_metadata(&self) -> bool {
        self.root.join("raft").exists() || self.root.join("state").exists()
    }
}

fn try_hard_link(file: &Path) -> io::Result<()> {
    let link = file.with_extension("link");
    // A link that a crash has left behind fails this attempt, and is removed too.
    let linked = fs::hard_link(file, &link);
    linked.and(fs::remove_file(&link))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::{DataDir, Errno};
    use crate::{Blobs, RaftLog, StateDatabase, StoreConfig, StoreError};

    #[test]
    fn a_file_system_without_hard_links_is_refused_unless_it_has_data() {
        let root = tempfile::tempdir().unwrap();
        let folder = DataDir::lock(root.path()).unwrap();
        assert_eq!(std::fs::read_dir(root.path()).unwrap().count(), 1, "only the lock remains");

        for errno in [Errno::PERM, Errno::NOSYS, Errno::OPNOTSUPP] {
            assert!(
                matches!(folder.check_hard_links(Err(errno.into())), Err(StoreError::NoHardLinks { .. })),
                "{errno}"
            );
        }
        folder.check_hard_links(Err(Errno::NOSPC.into())).unwrap();

        drop(RaftLog::open(root.path(), &StoreConfig::default()).unwrap());
        folder.check_hard_links(Err(Errno::PERM.into())).unwrap();
    }

    #[test]
    fn a_folder_that_lacks_a_database_is_refused() {
        for part in ["raft", "raft/CURRENT", "state", "state/CURRENT-STATE"] {
            let root = tempfile::tempdir().unwrap();
            let (folder, config) = (DataDir::lock(root.path()).unwrap(), StoreConfig::default());
            folder.check_complete().unwrap();
            drop(RaftLog::open(root.path(), &config).unwrap());
            folder.check_complete().unwrap();
            drop(StateDatabase::open(root.path(), &config).unwrap());
            drop(Blobs::open(root.path(), &config).unwrap());
            folder.check_complete().unwrap();
            let path = root.path().join(part);
            if path.is_dir() { std::fs::remove_dir_all(path) } else { std::fs::remove_file(path) }.unwrap();
            assert!(matches!(folder.check_complete(), Err(StoreError::Corrupt { .. })), "without {part}");
        }
    }
}
