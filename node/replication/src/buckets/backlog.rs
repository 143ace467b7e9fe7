//! Counts the bytes in the buckets of all regions that do not follow the encryption settings yet.

use crate::disk::parts::blocking;
use portolan_consensus::StateView;
use portolan_meta::id::{FileId, StoreId};
use portolan_meta::keyring::{EncryptionScope, KeyringRow, keyring};
use portolan_meta::query;
use portolan_meta::storage::{BucketStage, details};
use portolan_meta::view::ViewError;
use std::collections::{BTreeMap, HashMap};
use tokio::sync::Mutex;
use tokio::time::Instant;

/// Number of rows per snapshot.
const PAGE: usize = 1_000;
/// A count is reused for this multiple of its duration.
const REUSE_FACTOR: u32 = 10;

/// For each bucket and revision of the settings: the latest count, and the end of its use.
#[derive(Default)]
pub(crate) struct BucketBacklog(Mutex<HashMap<(StoreId, u64), (u64, Instant)>>);

impl BucketBacklog {
    /// See [`crate::Replication::bucket_backlog`].
    pub(crate) async fn read(&self, state: StateView) -> Result<Vec<(String, u64)>, ViewError> {
        let (mut counts, mut regions) = (self.0.lock().await, BTreeMap::new());
        counts.retain(|_, (_, until)| *until > Instant::now());
        let keys = state.read(keyring)?;
        let revision = keys.encryption.as_ref().map_or(0, |row| row.revision);
        for (store, row) in state.read(query::stores)? {
            let Some(row) = row.bucket().filter(|row| row.stage != BucketStage::Abandoned) else { continue };
            let total = regions.entry(row.region.clone()).or_default();
            if state.read(|view| details(view, store))?.converted >= revision {
                continue;
            }
            if let Some((bytes, _)) = counts.get(&(store, revision)) {
                *total += bytes;
                continue;
            }
            let (state, keys, began) = (state.clone(), keys.clone(), Instant::now());
            // Only the final listing proves that no orphan is left.
            let bytes = blocking(move || Ok(count(&state, store, &keys))).await.unwrap_or(Ok(0))?.max(1);
            counts.insert((store, revision), (bytes, Instant::now() + began.elapsed() * REUSE_FACTOR));
            *total += bytes;
        }
        Ok(regions.into_iter().collect())
    }
}

/// Counts recorded objects, and then those that wait for their deletion, so that a replacement hides none.
fn count(state: &StateView, store: StoreId, keys: &KeyringRow) -> Result<u64, ViewError> {
    let is_pending = |id: FileId| !keys.accepts(EncryptionScope::Buckets, id.key_number());
    let (mut bytes, mut after) = (0, None);
    loop {
        let page =
            state.read(|view| query::copies_in(view, store, after.as_ref().zip(Some(FileId(u128::MAX))), PAGE))?;
        for copy in page.iter().filter(|copy| is_pending(copy.file)) {
            bytes += state.read(|view| query::blob(view, &copy.digest))?.map_or(0, |blob| blob.size);
        }
        let Some(last) = page.get(PAGE - 1) else { break };
        after = Some(last.digest);
    }
    let mut after = None;
    loop {
        let page = state.read(|view| query::reclaims(view, store, after, PAGE))?;
        bytes +=
            page.iter().filter(|(id, _)| is_pending(*id)).flat_map(|(_, row)| row).map(|row| row.size).sum::<u64>();
        let Some((last, _)) = page.get(PAGE - 1) else { return Ok(bytes) };
        after = Some(*last);
    }
}
