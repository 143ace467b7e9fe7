//! Empty files that keep inodes for the metadata. Blobs leave some free, but other programs do not, and a node stops if
//! RocksDB cannot create its next file.

use crate::error::StoreError;
use crate::files;
use parking_lot::Mutex;
use std::path::Path;

/// Number of files.
const HELD: u64 = 64;
/// Number of free inodes to which removed files bring the disk back. The other program may take these too.
const KEPT_FREE: u64 = 16;
/// Number of free inodes from which the files are created.
const PLENTY: u64 = 512;

/// The number of existing files. Each start removes their folder.
#[derive(Debug, Default)]
pub(super) struct InodeReserve(Mutex<u64>);

impl InodeReserve {
    /// Creates or removes files, by the number of free inodes.
    pub(super) fn adjust(&self, data_dir: &Path, free: u64) -> Result<(), StoreError> {
        let (folder, mut held) = (data_dir.join("spare/inodes"), self.0.lock());
        let wanted = if free >= PLENTY { HELD } else { held.saturating_sub(KEPT_FREE.saturating_sub(free)) };
        while *held < wanted {
            files::create_dir(&folder)?;
            files::create(&folder.join(held.to_string()), b"")?;
            *held += 1;
        }
        while *held > wanted {
            files::remove_file(&folder.join((*held - 1).to_string()))?;
            *held -= 1;
        }
        Ok(())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{InodeReserve, files};

    #[test]
    fn inodes_are_released_in_steps_and_taken_back_when_there_are_plenty() {
        let (dir, reserve) = (tempfile::tempdir().unwrap(), InodeReserve::default());
        for (free, expected) in [(0, 0), (9_000, 64), (100, 64), (0, 48), (16, 48), (14, 46), (200, 46), (9_000, 64)] {
            reserve.adjust(dir.path(), free).unwrap();
            assert_eq!(files::names_in(&dir.path().join("spare/inodes")).unwrap().len(), expected, "{free} free");
        }
    }
}
