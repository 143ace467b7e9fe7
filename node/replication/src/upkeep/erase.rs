//! Deletes what is left on this node of blobs that the cluster has collected, so that a purge can promise that no byte
//! remains: unrecorded files, files that wait for their deletion, damaged ones in quarantine, and partial files of
//! transfers. A cache deletes its files itself. A full node also deletes the objects in the buckets of its region.
//!
//! Why no location can name a deleted file: the files are listed first, and the state is read afterwards. An upload
//! that has committed one of them before is in that state, and one without an outcome still holds its file. A transfer
//! has proposed the generation of the blob that it has read, and the state shows that this generation has ended. A file
//! that another task verifies in order to record it is reserved ([`LocationCommitter::reserve`]).

use crate::buckets::upkeep::BucketUpkeep;
use crate::disk::confirm::LocationCommitter;
use crate::disk::parts::blocking;
use crate::disk::unrecorded::{BlobFolder, folder_of, is_collected};
use crate::fetch::Fetches;
use portolan_consensus::Consensus;
use portolan_meta::id::FileId;
use portolan_oci::Digest;
use portolan_store::{Blobs, StoreError};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use tracing::warn;

/// Deletes the remains of collected blobs.
pub(crate) struct BlobEraser {
    blobs: Arc<Blobs>,
    consensus: Arc<Consensus>,
    fetches: Arc<Fetches>,
    confirm: Arc<LocationCommitter>,
    upkeep: Arc<BucketUpkeep>,
}

impl BlobEraser {
    pub(crate) fn new(
        (blobs, consensus): (&Arc<Blobs>, &Arc<Consensus>),
        (fetches, confirm): (&Arc<Fetches>, &Arc<LocationCommitter>),
        upkeep: &Arc<BucketUpkeep>,
    ) -> Arc<Self> {
        Arc::new(Self {
            blobs: Arc::clone(blobs),
            consensus: Arc::clone(consensus),
            fetches: Arc::clone(fetches),
            confirm: Arc::clone(confirm),
            upkeep: Arc::clone(upkeep),
        })
    }

    /// Deletes what is left of these blobs. Returns those of which something remains.
    pub(crate) async fn erase(&self, digests: Vec<Digest>) -> Vec<Digest> {
        let (mut remaining, unused): (Vec<Digest>, Vec<Digest>) =
            digests.into_iter().partition(|digest| self.is_in_use(digest));
        let (blobs, consensus) = (Arc::clone(&self.blobs), Arc::clone(&self.consensus));
        let (confirm, wanted) = (Arc::clone(&self.confirm), unused.clone());
        let erased = blocking(move || erase_files(&blobs, &consensus, &confirm, &wanted)).await;
        let erased = erased.unwrap_or_else(|error| {
            warn!(%error, "cannot delete the remains of collected blobs");
            HashSet::new()
        });
        let in_bucket = self.upkeep.erase(&unused).await.unwrap_or_else(|error| {
            warn!(%error, "cannot delete the objects of collected blobs");
            unused.clone()
        });
        for digest in unused {
            if !erased.contains(&digest) || !self.fetches.remove_partial(&digest).await || in_bucket.contains(&digest) {
                remaining.push(digest);
            }
        }
        remaining
    }

    fn is_in_use(&self, digest: &Digest) -> bool {
        self.fetches.is_running(digest) || self.fetches.cache().contains(digest)
    }
}

/// Deletes the complete files of collected blobs, also those that the node would delete later anyway. Returns the blobs
/// of which none remains. Blocks.
fn erase_files(
    blobs: &Blobs,
    consensus: &Consensus,
    confirm: &Arc<LocationCommitter>,
    digests: &[Digest],
) -> Result<HashSet<Digest>, StoreError> {
    let mut found: HashMap<Digest, Vec<FileId>> = digests.iter().map(|digest| (*digest, Vec::new())).collect();
    // Lists each folder once, because it may have thousands of files.
    let folders: HashMap<BlobFolder, Digest> = digests.iter().map(|digest| (folder_of(digest), *digest)).collect();
    for folder in folders.values() {
        for (digest, file) in blobs.files_in_folder(folder)? {
            if let Some(files) = found.get_mut(&digest) {
                files.push(file);
            }
        }
    }
    let (mut reserved, mut doomed) = (Vec::new(), Vec::new());
    found.retain(|digest, files| {
        let unprotected: Vec<FileId> = files.iter().copied().filter(|file| !blobs.is_protected(*file)).collect();
        if let Some(file) = unprotected.first() {
            let Some(reservation) = confirm.reserve(*digest, *file) else { return false };
            reserved.push(reservation);
        }
        let is_collected = is_collected(consensus, digest, true);
        if is_collected {
            doomed.extend(unprotected.into_iter().map(|file| (file, *digest)));
        }
        is_collected
    });
    let removed: HashSet<FileId> = blobs.remove_many(&doomed).into_iter().collect();
    // Also for files that this node has deleted before, which may not be durable.
    folders.values().try_for_each(|digest| blobs.sync_removals(digest))?;
    found.retain(|_, files| files.iter().all(|file| removed.contains(file)));
    blobs.empty_quarantine(|digest, _| found.contains_key(digest))?;
    Ok(found.into_keys().collect())
}
