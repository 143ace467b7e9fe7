//! Finds files without a location: those of earlier starts, one folder at a time, and those of collected blobs.

use portolan_consensus::Consensus;
use portolan_meta::id::{FileId, StoreId};
use portolan_meta::query;
use portolan_meta::recovery::is_settled;
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Algorithm, Digest};
use portolan_store::{Blobs, StoreError};
use std::collections::HashSet;
use tracing::error;

/// Number of rows per read of the state.
const PAGE: usize = 4_096;

/// A folder of blob files: all digests with the same algorithm and first byte.
pub(crate) type BlobFolder = (Algorithm, u8);

pub(crate) fn folder_of(digest: &Digest) -> BlobFolder {
    (digest.algorithm(), digest.raw().first().copied().unwrap_or_default())
}

/// Returns the files of earlier starts in the folder of a digest, sorted. Blocks for a listing.
pub(crate) fn earlier_files(blobs: &Blobs, folder_digest: &Digest) -> Result<Vec<(Digest, FileId)>, StoreError> {
    let mut files = blobs.files_in_folder(folder_digest)?;
    files.retain(|(_, file)| blobs.is_from_earlier_start(*file));
    files.sort_unstable();
    Ok(files)
}

/// Returns those of these sorted files that have a location in the store.
pub(crate) fn recorded(
    consensus: &Consensus,
    store: StoreId,
    files: &[(Digest, FileId)],
) -> Result<HashSet<(Digest, FileId)>, ViewError> {
    consensus.local().read(|view| recorded_in(view, store, files))
}

fn recorded_in(
    view: &dyn View,
    store: StoreId,
    files: &[(Digest, FileId)],
) -> Result<HashSet<(Digest, FileId)>, ViewError> {
    let (Some((first, _)), Some((last, _))) = (files.first(), files.last()) else { return Ok(HashSet::new()) };
    let mut recorded = HashSet::with_capacity(files.len());
    // No file has this id, so the files of the first digest are included.
    let mut after = (*first, FileId(0));
    loop {
        let page = query::copies_in(view, store, Some((&after.0, after.1)), PAGE)?;
        recorded.extend(page.iter().map(|copy| (copy.digest, copy.file)));
        match page.last() {
            Some(copy) if page.len() == PAGE && copy.digest <= *last => after = (copy.digest, copy.file),
            _ => return Ok(recorded),
        }
    }
}

/// Whether no blob has this digest, and no proposal of an earlier start of this node can create one from a file here.
/// `false` if the state cannot be read.
pub(crate) fn is_collected(consensus: &Consensus, digest: &Digest, is_purged: bool) -> bool {
    let now_ms = consensus.time().at_ms;
    let read = consensus.local().read(|view| {
        // The apply refuses the proposals of earlier starts as soon as it knows this one.
        let own = query::node(view, consensus.node())?;
        let is_known = own.is_some_and(|node| node.incarnation == consensus.incarnation());
        // After a recovery from a lost majority, the rows may be incomplete. A purge wants the bytes gone anyway.
        Ok::<_, ViewError>(is_known && (is_purged || is_settled(view, now_ms)?) && query::blob(view, digest)?.is_none())
    });
    read.unwrap_or_else(|error| {
        error!(%digest, %error, "cannot read whether a blob is collected");
        false
    })
}

#[cfg(test)]
mod tests {
    use super::{Digest, FileId, HashSet, PAGE, StoreId, ViewError, recorded_in};
    use portolan_meta::codec::encode;
    use portolan_meta::family::Family;
    use portolan_meta::key;
    use portolan_meta::memory::MemoryState;
    use portolan_meta::row::LocationRow;

    #[test]
    fn no_file_after_the_first_page_of_locations_counts_as_unrecorded() -> Result<(), ViewError> {
        let store = StoreId(1);
        let mut files = Vec::from_iter((0..=PAGE).map(|number| (Digest::sha256_of(&number.to_be_bytes()), FileId(7))));
        files.sort_unstable();
        let mut state = MemoryState::new();
        for (digest, file) in &files {
            let row = LocationRow { generation: 1 };
            state.put(Family::LocByStore, key::location_by_store(store, digest, *file), encode(&row));
        }

        assert_eq!(recorded_in(&state, store, &files)?, HashSet::from_iter(files));
        Ok(())
    }
}
