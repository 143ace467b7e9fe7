//! Reads the copies in a store page by page, because a long-lived snapshot of the state would hold back compaction.

use portolan_consensus::StateView;
use portolan_meta::id::StoreId;
use portolan_meta::query::{StoredCopy, copies_in};
use portolan_meta::view::{View, ViewError};

/// Number of copies in a page.
const PAGE: usize = 1_000;

/// Calls `process` with each page of the copies in a store, ordered by digest, until it returns false. Blocks.
pub(crate) fn for_each_page(
    state: &StateView,
    store: StoreId,
    mut process: impl FnMut(&dyn View, &[StoredCopy]) -> Result<bool, ViewError>,
) -> Result<(), ViewError> {
    let mut after: Option<StoredCopy> = None;
    loop {
        after = state.read(|view| {
            let page = copies_in(view, store, after.as_ref().map(|copy| (&copy.digest, copy.file)), PAGE)?;
            let has_more = process(view, &page)? && page.len() == PAGE;
            Ok::<_, ViewError>(page.last().copied().filter(|_| has_more))
        })?;
        if after.is_none() {
            return Ok(());
        }
    }
}

/// Counts the copies in a store. Blocks.
pub(crate) fn count(state: &StateView, store: StoreId) -> Result<u64, ViewError> {
    let mut copies = 0;
    for_each_page(state, store, |_, page| {
        copies += page.len() as u64;
        Ok(true)
    })?;
    Ok(copies)
}
