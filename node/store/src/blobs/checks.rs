//! The running verifications of blob files. A client may read a large file in thousands of ranges, so its readers share
//! one checksum table, and together complete its verification.

use super::data_file::as_length;
use super::sums::{CHUNK_BYTES, FileChunkSums};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

const KEPT_CHECKS: usize = 16;
/// Time for which a verified chunk counts.
const KEPT_FOR: Duration = Duration::from_secs(3_600);
/// Length in bytes up to which clients read a file in one piece. Such files would only displace the large ones.
const UNSHARED_BYTES: u64 = 4 << 20;

/// The verification of one file.
#[derive(Debug)]
pub(super) struct ChecksumCheck {
    pub(super) sums: FileChunkSums,
    pub(super) sidecar: PathBuf,
    began: Instant,
    verified: Mutex<VerifiedChunks>,
}

#[derive(Debug)]
struct VerifiedChunks {
    flags: Vec<bool>,
    missing: usize,
}

impl ChecksumCheck {
    /// Records verified bytes, which are whole chunks. Returns whether they complete the file.
    pub(super) fn add(&self, bytes: Range<u64>) -> bool {
        let mut verified = self.verified.lock();
        let flags =
            &mut verified.flags[as_length(bytes.start / CHUNK_BYTES)..as_length(bytes.end.div_ceil(CHUNK_BYTES))];
        let added = flags.iter().filter(|is_verified| !**is_verified).count();
        flags.fill(true);
        verified.missing -= added;
        added > 0 && verified.missing == 0
    }
}

/// The incomplete verifications, the last used one first.
#[derive(Debug, Default)]
pub(super) struct RunningChecks(Mutex<VecDeque<Arc<ChecksumCheck>>>);

impl RunningChecks {
    pub(super) fn get(&self, sidecar: &Path) -> Option<Arc<ChecksumCheck>> {
        let mut checks = self.0.lock();
        checks.retain(|check| check.began.elapsed() < KEPT_FOR && check.verified.lock().missing > 0);
        let position = checks.iter().position(|check| check.sidecar == sidecar)?;
        checks.remove(position).inspect(|check| checks.push_front(Arc::clone(check)))
    }

    /// Begins a verification, or joins one that another reader has just begun.
    pub(super) fn begin(&self, sidecar: PathBuf, sums: FileChunkSums) -> Arc<ChecksumCheck> {
        let mut checks = self.0.lock();
        if let Some(check) = checks.iter().find(|check| check.sidecar == sidecar) {
            return Arc::clone(check);
        }
        let missing = as_length(sums.size.div_ceil(CHUNK_BYTES));
        let verified = Mutex::new(VerifiedChunks { flags: vec![false; missing], missing });
        let check = Arc::new(ChecksumCheck { sums, sidecar, began: Instant::now(), verified });
        if check.sums.size > UNSHARED_BYTES {
            checks.truncate(KEPT_CHECKS - 1);
            checks.push_front(Arc::clone(&check));
        }
        check
    }

    /// Ends a verification, because its table was replaced.
    pub(super) fn forget(&self, sidecar: &Path) {
        self.0.lock().retain(|check| check.sidecar != sidecar);
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use crate::blobs::{Blobs, PartKind};
    use crate::config::StoreConfig;
    use portolan_oci::{Algorithm, Digest};
    use std::fs::{self, File};
    use std::time::UNIX_EPOCH;

    const MIB: usize = 1 << 20;

    #[test]
    fn ranges_read_the_table_once_and_complete_the_verification_together() {
        let (dir, content) = (tempfile::tempdir().unwrap(), vec![7; 4 * MIB + 1]);
        let blobs = Blobs::open(dir.path(), &StoreConfig { reserve_bytes: 0, ..StoreConfig::default() }).unwrap();
        let mut part = blobs.parts(PartKind::Upload).create("one", Algorithm::Sha256, b"").unwrap();
        part.append(&content).unwrap();
        let stored = part.seal(&Digest::sha256_of(&content)).unwrap();
        let sidecar = blobs.shared.layout.sums(&stored.digest, stored.file);
        let open = || blobs.reader(&stored.digest, stored.file).unwrap();
        File::open(&sidecar).unwrap().set_modified(UNIX_EPOCH).unwrap();
        open();
        // A second read of the table would find it empty, and write it again.
        File::create(&sidecar).unwrap().set_modified(UNIX_EPOCH).unwrap();
        for range in [3, 0, 0, 4, 1, 1, 2] {
            assert!(open().is_checked(), "before range {range}");
            open().read_at((range * MIB) as u64, MIB).unwrap();
        }
        assert!(!open().is_checked(), "the next pull cannot use sendfile");
        assert_eq!(fs::metadata(&sidecar).unwrap().len(), 0);
    }
}
