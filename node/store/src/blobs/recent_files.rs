//! The latest blob files of this start. Other nodes may ask for one before this node has applied its location, and to
//! list its folder would take longer with each stored blob.

use parking_lot::Mutex;
use portolan_meta::id::FileId;
use portolan_oci::Digest;
use std::collections::VecDeque;

/// More than may wait for their locations by default.
const KEPT_FILES: usize = 16_384;

#[derive(Debug, Default)]
pub(super) struct RecentFiles(Mutex<VecDeque<(Digest, FileId)>>);

impl RecentFiles {
    pub(super) fn add(&self, digest: Digest, file: FileId) {
        let mut files = self.0.lock();
        files.truncate(KEPT_FILES - 1);
        files.push_front((digest, file));
    }

    pub(super) fn of(&self, digest: &Digest) -> Vec<FileId> {
        self.0.lock().iter().filter(|(known, _)| known == digest).map(|(_, file)| *file).collect()
    }
}
