//! Requests that wait for a change. One task wakes them at most once a second, and equal ones share their response.

use crate::selection::InventorySelection;
use crate::telemetry;
use bytes::Bytes;
use flate2::Compression;
use flate2::bufread::GzDecoder;
use flate2::write::GzEncoder;
use lru::LruCache;
use parking_lot::Mutex;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::site::{self, OriginAge, Revision};
use portolan_meta::view::{View, ViewError};
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::inventory::Inventory;
use portolan_registry_content::services::ContentServices;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Cursor, Read, Write};
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

const WAKE_INTERVAL: Duration = Duration::from_secs(1);
/// Bounds how often a busy log is examined.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
const SHARED_RESPONSES: NonZeroUsize = NonZeroUsize::new(32).expect("not zero");
/// Bounds the memory, and leaves the other slots of long reads to people.
const CONCURRENT_READS: usize = 2;
const CHUNK_BYTES: u64 = 16 << 10;

/// An [`Inventory`] as JSON in gzip.
#[derive(Clone)]
pub struct CompressedInventory(pub Bytes);

impl CompressedInventory {
    fn of(inventory: &Inventory) -> Self {
        let json = serde_json::to_vec(inventory).expect("an inventory has only texts and numbers");
        let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
        Self(encoder.write_all(&json).and_then(|()| encoder.finish()).expect("memory accepts all writes").into())
    }

    /// The JSON, for a client that does not accept gzip. In chunks, so that a thousand slow clients do not each hold a
    /// whole copy.
    pub fn decompressed(self) -> impl Iterator<Item = io::Result<Vec<u8>>> {
        let mut decoder = GzDecoder::new(Cursor::new(self.0));
        std::iter::from_fn(move || {
            let mut chunk = Vec::new();
            let read = (&mut decoder).take(CHUNK_BYTES).read_to_end(&mut chunk);
            read.map(|length| (length > 0).then_some(chunk)).transpose()
        })
    }
}

#[derive(Clone)]
struct SharedInventory {
    /// The last revision of the cluster in its snapshot.
    as_of: Revision,
    /// These change without a revision.
    caches: BTreeSet<u64>,
    origins: BTreeMap<String, OriginAge>,
    has_changes: bool,
    body: CompressedInventory,
}

/// Locked during a read.
type InventorySlot = tokio::sync::Mutex<Option<SharedInventory>>;

pub(crate) struct InventoryWaits {
    node: Arc<ContentServices>,
    leaving: CancellationToken,
    published: watch::Sender<Revision>,
    shared: Mutex<LruCache<InventorySelection, Arc<InventorySlot>>>,
    reads: Semaphore,
}

impl InventoryWaits {
    pub(crate) fn new(node: &Arc<ContentServices>, leaving: &CancellationToken) -> Arc<Self> {
        Arc::new(Self {
            node: Arc::clone(node),
            leaving: leaving.clone(),
            published: watch::Sender::default(),
            shared: Mutex::new(LruCache::new(SHARED_RESPONSES)),
            reads: Semaphore::new(CONCURRENT_READS),
        })
    }

    /// A step of the task that wakes the requests.
    pub(crate) async fn publish(self: Arc<Self>) -> Result<Duration, RegistryError> {
        let mut applied = self.node.layers.consensus.applied();
        applied.mark_unchanged();
        let last = self.node.state.reader.local().read(last_revision)?;
        if self.published.send_if_modified(|known| std::mem::replace(known, last) != last) {
            return Ok(WAKE_INTERVAL);
        }
        Ok(if applied.changed().await.is_ok() { CHECK_INTERVAL } else { WAKE_INTERVAL })
    }

    /// Returns as soon as the selection has changed. The caller has made a barrier.
    pub(crate) async fn next(
        &self,
        selection: &InventorySelection,
        wait: Duration,
    ) -> Result<CompressedInventory, RegistryError> {
        let (reader, deadline) = (&self.node.state.reader, Instant::now() + wait);
        let mut published = self.published.subscribe();
        let cursor = || reader.local().read(|view| site::cursor(view, &selection.prefix));
        let now = cursor()?;
        if let Some(mut seen) = selection.after.and_then(|after| after.within(now)).filter(|_| !wait.is_zero()) {
            loop {
                let last = *published.borrow_and_update();
                if last > seen && cursor()?.revision > seen {
                    let inventory = self.shared(selection, last).await?;
                    if inventory.has_changes {
                        return Ok(inventory.body);
                    }
                    seen = inventory.as_of;
                }
                let woken = self.leaving.run_until_cancelled(timeout_at(deadline, published.changed())).await;
                if !matches!(woken, Some(Ok(_))) {
                    break;
                }
            }
            // A node that was cut off meanwhile must not say that nothing has changed.
            reader.linearizable().await?;
        }
        Ok(self.shared(selection, cursor()?.revision).await?.body)
    }

    /// Returns an inventory that has at least this revision.
    async fn shared(&self, selection: &InventorySelection, needed: Revision) -> Result<SharedInventory, RegistryError> {
        let state = self.node.state.reader.local();
        let caches = state.read(|view| selection.caches(view))?;
        let origins = state.read(|view| selection.origins(view))?;
        let slot = Arc::clone(self.shared.lock().get_or_insert_ref(selection, Arc::default));
        let mut slot = slot.lock_owned().await;
        let is_valid =
            |known: &&SharedInventory| known.as_of >= needed && known.caches == caches && known.origins == origins;
        if let Some(known) = slot.as_ref().filter(is_valid) {
            return Ok(known.clone());
        }
        let (_permit, selection) = (self.reads.acquire().await, selection.clone());
        // The read holds the lock, so its result is kept even if this client leaves.
        let read = move |view: &dyn View| {
            let inventory = selection.read(view)?;
            let has_changes = inventory.quarantines.is_some() || !inventory.repositories.is_empty();
            telemetry::inventories().increment(has_changes.into());
            let (as_of, body) = (last_revision(view)?, CompressedInventory::of(&inventory));
            Ok(slot.insert(SharedInventory { as_of, caches: inventory.caches, origins, has_changes, body }).clone())
        };
        self.node.state.long_reads.run(move || state.read(read)).await?
    }
}

fn last_revision(view: &dyn View) -> Result<Revision, ViewError> {
    Ok(site::cursor(view, &RepoPrefix::default())?.revision)
}

#[cfg(test)]
mod tests {
    use super::{CompressedInventory, Compression, GzEncoder, Write, io};

    #[test]
    fn a_large_inventory_is_decompressed_in_small_chunks() -> io::Result<()> {
        let json = serde_json::to_vec(&Vec::from_iter(0..100_000))?;
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(&json)?;
        let chunks = CompressedInventory(encoder.finish()?.into()).decompressed().collect::<io::Result<Vec<_>>>()?;
        assert_eq!(chunks.iter().map(Vec::len).max(), Some(16 << 10));
        assert_eq!(chunks.concat(), json);
        Ok(())
    }
}
