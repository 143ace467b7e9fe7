//! Limits the disk space of blobs.

use crate::error::StoreError;
use crate::files;
use parking_lot::Mutex;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// Number of written bytes after which the free space is checked again.
const SPACE_CHECK_BYTES: u64 = 1 << 20;

/// Number of inodes that blobs leave to the metadata. A node stops if RocksDB cannot create its next file.
const RESERVE_INODES: u64 = 128;

/// Free bytes that the databases may need at any moment for their next logs and tables.
const METADATA_BYTES: u64 = 128 << 20;

/// Time for which a refused write counts.
const REFUSAL_KEPT: Duration = Duration::from_secs(15 * 60);

/// Keeps a reserve of the disk free for the metadata.
#[derive(Debug)]
pub(super) struct DiskSpace {
    pub(super) root: PathBuf,
    pub(super) reserve_bytes: u64,
    /// Time of the last refused write, and the bytes that the recently refused ones had written.
    pub(super) refused: Mutex<Option<(Instant, u64)>>,
}

impl DiskSpace {
    pub(super) fn free_bytes(&self) -> Result<u64, StoreError> {
        files::free_bytes(&self.root)
    }

    pub(super) fn total_bytes(&self) -> Result<u64, StoreError> {
        files::total_bytes(&self.root)
    }

    pub(super) fn check(&self) -> Result<(), StoreError> {
        self.check_room(0)
    }

    /// Checks that so many bytes fit beside the reserve.
    pub(super) fn check_room(&self, bytes: u64) -> Result<(), StoreError> {
        let files::FreeSpace { bytes: free_bytes, inodes } = files::free_space(&self.root)?;
        if free_bytes < self.reserve_bytes.saturating_add(bytes) || inodes.is_some_and(|free| free < RESERVE_INODES) {
            return Err(StoreError::Full { free_bytes, reserve_bytes: self.reserve_bytes });
        }
        Ok(())
    }

    /// Like [`Self::check_room`], for a write that would otherwise fail at the reserve. It counts as refused until it fits.
    pub(super) fn admit(&self, bytes: u64) -> Result<(), StoreError> {
        self.check_room(bytes).inspect_err(|error| {
            if error.is_full() {
                // `has_refused` doubles the bytes, because it usually knows only the beginning of a write.
                let refused = self.refused_bytes().unwrap_or(0).max(bytes.div_ceil(2));
                *self.refused.lock() = Some((Instant::now(), refused));
            }
        })
    }

    /// Whether the next file of a database may not fit.
    pub(super) fn endangers_metadata(&self) -> bool {
        files::free_space(&self.root).is_ok_and(|free| is_nearly_used_up(&free, self.reserve_bytes))
    }

    /// Checks the free space each time that a growing file crosses a multiple of [`SPACE_CHECK_BYTES`].
    pub(super) fn check_step(&self, length: u64, added: u64) -> Result<(), StoreError> {
        if length.is_multiple_of(SPACE_CHECK_BYTES)
            || length / SPACE_CHECK_BYTES != (length + added) / SPACE_CHECK_BYTES
        {
            return self.check().inspect_err(|error| {
                if error.is_full() {
                    let bytes = self.refused_bytes().unwrap_or(0).saturating_add(length + added);
                    *self.refused.lock() = Some((Instant::now(), bytes));
                }
            });
        }
        Ok(())
    }

    /// Whether a write was refused recently, and nobody has made room since. A refused write frees its own bytes, so the free
    /// space alone looks sufficient.
    pub(super) fn has_refused(&self) -> bool {
        self.refused_bytes().is_some_and(|bytes| {
            let needed = self.reserve_bytes.saturating_add(bytes.saturating_mul(2));
            self.free_bytes().is_ok_and(|free| free < needed)
        })
    }

    fn refused_bytes(&self) -> Option<u64> {
        self.refused.lock().filter(|(at, _)| at.elapsed() < REFUSAL_KEPT).map(|(_, bytes)| bytes)
    }
}

/// Blobs stop at the reserve, so they alone never use half of its bytes.
fn is_nearly_used_up(free: &files::FreeSpace, reserve_bytes: u64) -> bool {
    free.bytes < METADATA_BYTES.min(reserve_bytes / 2) || free.inodes.is_some_and(|inodes| inodes < RESERVE_INODES)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{DiskSpace, Mutex, files, is_nearly_used_up};

    #[test]
    fn the_metadata_is_endangered_only_far_below_the_reserve_or_without_inodes() {
        for (free_mib, inodes, reserve_mib, expected) in [
            (900, None, 1_024, false),
            (100, None, 1_024, true),
            (900, Some(16), 1_024, true),
            (5_000, Some(16), 1_024, true),
            (60, Some(1_000), 64, false),
            (8, Some(1_000), 64, true),
        ] {
            let free = files::FreeSpace { bytes: free_mib << 20, inodes };
            assert_eq!(is_nearly_used_up(&free, reserve_mib << 20), expected, "{free_mib} MiB, {inodes:?}");
        }
    }

    #[test]
    fn a_refused_write_counts_until_there_is_room_for_it() {
        for (written, is_full) in [(1 << 60, true), (1 << 20, false)] {
            let mut space =
                DiskSpace { root: std::env::temp_dir(), reserve_bytes: u64::MAX, refused: Mutex::default() };
            assert!(!space.has_refused() && space.check_step(written, 1).is_err());
            // As if the bytes were freed.
            space.reserve_bytes = 0;
            space.check().unwrap();
            assert_eq!(space.has_refused(), is_full);
        }
    }
}
