//! Whether the disk can store blobs, by the outcomes of its writes.
//!
//! A failed write is a fault until a later probe succeeds. Probes also run without a fault, so that no client has to
//! find it. They have a fixed size, so their time shows a stall, unlike that of a large blob.

use super::inode_reserve::InodeReserve;
use super::layout::{BlobLayout, PartKind};
use super::space::DiskSpace;
use crate::error::StoreError;
use crate::files;
use crate::sync_timer::{SYNC_OVERDUE, SyncTimer};
use parking_lot::Mutex;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// Time for which a failed write counts although probes succeed. A load balancer needs it to notice the fault.
const FAILURE_KEPT: Duration = Duration::from_secs(5);

/// Why a disk cannot store blobs.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WriteFault {
    /// Only the reserve is left. Contains the message.
    #[error("{0}")]
    Full(String),
    /// Smaller blobs still fit.
    #[error("the disk is too full for the blobs that it has refused lately")]
    NearlyFull,
    #[error("the disk has no free inodes")]
    NoInodes,
    #[error("a write to the disk takes more than {SYNC_OVERDUE:?}")]
    Stalled,
    /// Contains the error of a write.
    #[error("{0}")]
    Failed(String),
}

#[derive(Debug, Default)]
pub(super) struct WriteHealth {
    /// The last failed write, with its time.
    failure: Mutex<Option<(Instant, String)>>,
    probe: SyncTimer,
    inodes: InodeReserve,
    /// Number of good probes, which selects the next folder.
    turn: AtomicUsize,
    /// The folders of the databases, as far as the first probe found them.
    databases: OnceLock<Vec<PathBuf>>,
}

impl WriteHealth {
    /// Records the error of a write, if the disk is its cause.
    pub(super) fn record(&self, error: &StoreError) {
        let is_of_disk = match error {
            StoreError::Io { source, .. } => source.kind() != ErrorKind::AlreadyExists,
            other => other.is_full(),
        };
        if is_of_disk {
            self.fail(error);
        }
    }

    fn fail(&self, error: &StoreError) {
        let reason = if error.is_full() {
            "the file system refuses writes for lack of space or quota".to_owned()
        } else {
            error.to_string()
        };
        *self.failure.lock() = Some((Instant::now(), reason));
    }

    pub(super) fn fault(&self, space: &DiskSpace) -> Option<WriteFault> {
        // First, because a stalled disk may not report its free space either.
        if self.probe.is_overdue() {
            return Some(WriteFault::Stalled);
        }
        match space.check() {
            Err(StoreError::Full { free_bytes, reserve_bytes }) if free_bytes >= reserve_bytes => {
                Some(WriteFault::NoInodes)
            }
            Err(error) if error.is_full() => Some(WriteFault::Full(error.to_string())),
            Err(error) => Some(WriteFault::Failed(error.to_string())),
            Ok(()) => {
                let failure = self.failure.lock().clone().map(|(_, reason)| WriteFault::Failed(reason));
                failure.or_else(|| space.has_refused().then_some(WriteFault::NearlyFull))
            }
        }
    }

    /// The folders take turns, but a faulty one keeps its turn.
    pub(super) fn probe_next(&self, layout: &BlobLayout, space: &DiskSpace) {
        if let Ok(files::FreeSpace { inodes: Some(free), .. }) = files::free_space(&space.root)
            && let Err(error) = self.inodes.adjust(&space.root, free)
        {
            // The probe or the check of the space reports such a disk.
            tracing::debug!(%error, "cannot adjust the reserve of inodes");
        }
        if space.check().is_err() {
            return;
        }
        let folders = [layout.parts(PartKind::Upload), layout.parts(PartKind::Fetch), space.root.join("blobs")];
        let folder = &folders[self.turn.load(Ordering::Relaxed) % folders.len()];
        match self.probe.time(|| self.check_folders(layout, &space.root).and_then(|()| probe(folder))) {
            Err(error) => self.fail(&error),
            Ok(()) if self.probe.is_overdue() => {}
            Ok(()) => {
                self.turn.fetch_add(1, Ordering::Relaxed);
                self.failure.lock().take_if(|(at, _)| at.elapsed() >= FAILURE_KEPT);
            }
        }
    }

    fn check_folders(&self, layout: &BlobLayout, root: &Path) -> Result<(), StoreError> {
        let existing = || ["raft", "state"].iter().map(|name| root.join(name)).filter(|path| path.exists()).collect();
        // Writes to the open files of a removed database still succeed, but no start would find them.
        for folder in self.databases.get_or_init(existing) {
            files::first_name_in(folder)?;
        }
        // Parts are not acknowledged yet, so an empty folder hides no loss.
        for folder in PartKind::ALL.map(|kind| layout.parts(kind)) {
            if !folder.exists() {
                files::create_dir(&folder).and_then(|()| files::sync_dir(root))?;
            }
        }
        Ok(())
    }
}

/// The file has no name, so that nothing remains after a crash.
fn probe(folder: &Path) -> Result<(), StoreError> {
    let written = tempfile::tempfile_in(folder).and_then(|mut file| {
        file.write_all(&[1; 512])?;
        file.sync_data()
    });
    written.map_err(|source| files::io("writing a file in", folder, source))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{FAILURE_KEPT, PartKind, Path, WriteFault};
    use crate::blobs::{Blobs, WholeBlob};
    use crate::config::StoreConfig;
    use portolan_oci::{Algorithm, Digest};
    use std::fs;
    use std::sync::Arc;

    fn open(dir: &Path, reserve_bytes: u64) -> Arc<Blobs> {
        Blobs::open(dir, &StoreConfig { reserve_bytes, ..StoreConfig::default() }).unwrap()
    }

    #[test]
    fn a_failed_write_is_a_fault_until_a_later_probe_succeeds() {
        let dir = tempfile::tempdir().unwrap();
        let (blobs, uploads) = (open(dir.path(), 0), dir.path().join("uploads"));
        let probe_later = || {
            blobs.shared.health.failure.lock().as_mut().unwrap().0 -= FAILURE_KEPT;
            blobs.probe_writes();
            blobs.write_fault()
        };
        fs::remove_dir(&uploads).unwrap();
        fs::write(&uploads, "no folder").unwrap();
        assert_eq!(blobs.write_fault(), None);
        assert!(blobs.parts(PartKind::Upload).create("one", Algorithm::Sha256, b"").is_err());
        assert!(blobs.write_fault().unwrap().to_string().contains("uploads"));
        assert!((0..4).all(|_| probe_later().is_some()), "a probe of another folder must not end the fault");
        fs::remove_file(&uploads).unwrap();
        assert_eq!(probe_later(), None);
    }

    #[test]
    fn probes_find_each_missing_folder_without_a_client() {
        for name in ["raft", "state", "blobs"] {
            let dir = tempfile::tempdir().unwrap();
            let blobs = open(dir.path(), 0);
            fs::create_dir_all(dir.path().join(name)).unwrap();
            blobs.probe_writes();
            fs::remove_dir_all(dir.path().join(name)).unwrap();
            (0..3).for_each(|_| blobs.probe_writes());
            assert!(blobs.write_fault().unwrap().to_string().ends_with(&format!("{name} does not exist")));
        }
    }

    #[test]
    fn a_disk_below_its_reserve_is_full() {
        let dir = tempfile::tempdir().unwrap();
        assert!(matches!(open(dir.path(), u64::MAX).write_fault(), Some(WriteFault::Full(_))));
    }

    #[test]
    fn a_removed_folder_of_digests_is_created_again() {
        let dir = tempfile::tempdir().unwrap();
        let (blobs, digest) = (open(dir.path(), 0), Digest::sha256_of(b"layer"));
        fs::remove_dir(blobs.shared.layout.folder(&digest)).unwrap();
        blobs.store_many(&[WholeBlob::check(digest, "layer".into()).unwrap()]).unwrap();
    }
}
