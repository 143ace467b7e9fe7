//! Records files that an earlier start of this node finished but did not record, instead of fetching their blobs again.

use crate::disk::confirm::LocationCommitter;
use portolan_meta::id::FileId;
use portolan_oci::Digest;
use portolan_store::Blobs;
use std::collections::HashSet;
use std::sync::Arc;

/// Records such files among those found on the disk, each with the generation of its blob. Returns their digests. Files
/// of this start are skipped, because the task that created them records them. Reads the files completely, and blocks.
pub(crate) fn adopt(
    confirm: &Arc<LocationCommitter>,
    blobs: &Blobs,
    found: &[(Digest, FileId)],
    generation: impl Fn(&Digest) -> Option<u64>,
) -> HashSet<Digest> {
    let mut adopted = HashSet::new();
    for (digest, file) in found {
        if blobs.is_from_earlier_start(*file)
            && let Some(generation) = generation(digest)
            && let Some(protected) = confirm.protect(*digest, *file)
            && blobs.verify_whole(digest, *file).is_ok()
        {
            protected.announce(generation);
            adopted.insert(*digest);
        }
    }
    adopted
}
