//! Files that an earlier start of this node finished but did not record. A disk may have millions of files and hardly
//! any of these, so each folder is listed once per start, and only files without a location are remembered.

use crate::disk::unrecorded::{BlobFolder, earlier_files, folder_of, recorded};
use parking_lot::Mutex;
use portolan_consensus::Consensus;
use portolan_meta::id::{FileId, StoreId};
use portolan_oci::Digest;
use portolan_store::{Blobs, StoreError};
use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use tracing::warn;

/// The unrecorded files of earlier starts. Each folder is listed on the first request for it.
pub(crate) struct UnrecordedFiles {
    store: StoreId,
    blobs: Arc<Blobs>,
    consensus: Arc<Consensus>,
    folders: Mutex<HashMap<BlobFolder, HashMap<Digest, Vec<FileId>>>>,
}

impl UnrecordedFiles {
    pub(crate) fn new(store: StoreId, blobs: Arc<Blobs>, consensus: Arc<Consensus>) -> Self {
        Self { store, blobs, consensus, folders: Mutex::default() }
    }

    /// Returns such files of these blobs. Some may be deleted by now. Blocks.
    pub(crate) fn find(&self, digests: &[Digest]) -> Result<Vec<(Digest, FileId)>, StoreError> {
        let mut folders = self.folders.lock();
        let mut found = Vec::new();
        for digest in digests {
            let files = match folders.entry(folder_of(digest)) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => new.insert(self.list(digest)?),
            };
            found.extend(files.get(digest).into_iter().flatten().map(|file| (*digest, *file)));
        }
        Ok(found)
    }

    /// Lists the files of earlier starts without a location in the folder of a digest.
    fn list(&self, digest: &Digest) -> Result<HashMap<Digest, Vec<FileId>>, StoreError> {
        let files = earlier_files(&self.blobs, digest)?;
        // If the state cannot be read, all files count as unrecorded. That only costs time when they are requested.
        let recorded = recorded(&self.consensus, self.store, &files).unwrap_or_else(|error| {
            warn!(%error, "cannot read the recorded copies of this node");
            HashSet::new()
        });
        let mut unknown: HashMap<Digest, Vec<FileId>> = HashMap::new();
        for (digest, file) in files.into_iter().filter(|file| !recorded.contains(file)) {
            unknown.entry(digest).or_default().push(file);
        }
        Ok(unknown)
    }
}
