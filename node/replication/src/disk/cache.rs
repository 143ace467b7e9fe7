//! The cache of an edge node, or of a full node in a region with a bucket: files of pulled blobs, within a disk budget.
//!
//! The cluster does not know these files, because they have no locations. So no other node depends on them, and the
//! least recently used ones can make room for others at any time. Files with readers stay.
//!
//! A transfer reserves its space before it begins. If that is impossible, its readers get the bytes without local
//! storage. After a restart, [`crate::upkeep::sweep`] finds the files again. The access time of each file has its last use.
//!
//! On a full node, bytes move between the cache and the recorded copies only as hard links with new ids. So no id is ever
//! both cached and recorded, and an eviction cannot take a recorded file.

mod index;

use crate::disk::parts::blocking;
use crate::telemetry;
use index::CacheIndex;
use parking_lot::Mutex;
use portolan_consensus::{AppliedChange, Consensus};
use portolan_meta::id::FileId;
use portolan_meta::placement::{Topology, may_cache, placement_status};
use portolan_meta::query;
use portolan_meta::row::{BlobState, NodeRole};
use portolan_meta::view::ViewError;
use portolan_oci::Digest;
use portolan_store::{Blobs, StoreError};
use portolan_units::time::{now_ms, unix_ms};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::broadcast::error::RecvError;
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, info, warn};

/// Number of blobs per read of the state.
const PAGE: usize = 1_000;
/// Interval at which a full node evicts files to keep space for uploads, and the most space that it keeps.
const HEADROOM: (Duration, u64) = (Duration::from_secs(1), 4 << 30);
/// Shortest time between two records of the use of a file on a full node. Each costs the pull a change of threads.
const USE_INTERVAL: Duration = Duration::from_secs(60);

/// The cached blobs of this node.
pub(crate) struct BlobCache {
    region: String,
    pub(crate) is_edge: bool,
    is_on: AtomicBool,
    limit_bytes: u64,
    blobs: Arc<Blobs>,
    consensus: Arc<Consensus>,
    index: Mutex<CacheIndex>,
    /// Whether the index still lacks files of earlier starts.
    is_loading: AtomicBool,
}

impl BlobCache {
    /// Creates the cache. `region` is that of this node.
    pub(crate) fn new(region: &str, blobs: &Arc<Blobs>, consensus: &Arc<Consensus>) -> Arc<Self> {
        let limit_bytes = blobs.cache_bytes().unwrap_or_else(|error| {
            error!(%error, "caching no blobs, because the size of the disk is unknown; set storage.cache_bytes");
            0
        });
        let cache = Arc::new(Self {
            is_edge: consensus.role() == NodeRole::Edge,
            is_on: AtomicBool::new(false),
            region: region.to_owned(),
            limit_bytes,
            blobs: Arc::clone(blobs),
            consensus: Arc::clone(consensus),
            index: Mutex::new(CacheIndex::new(limit_bytes, now_ms())),
            is_loading: AtomicBool::new(true),
        });
        cache.follow_storage();
        cache
    }

    /// Switches the cache of a full node on while its region has an active bucket.
    fn follow_storage(&self) {
        let Ok(topology) = self.consensus.local().read(|view| Topology::read(view)) else { return };
        let has_bucket = self.consensus.role() == NodeRole::Full && topology.active_bucket(&self.region).is_some();
        let is_on = self.is_edge || has_bucket;
        if !self.is_on.swap(is_on, Ordering::AcqRel) && is_on {
            info!(limit_bytes = self.limit_bytes, "caching blobs");
        }
        telemetry::cache_limit(if is_on { self.limit_bytes } else { 0 });
    }

    /// Whether pulled blobs go to the cache, instead of becoming recorded copies.
    pub(crate) fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Acquire)
    }

    pub(crate) fn is_for_bucket(&self) -> bool {
        !self.is_edge && self.is_on()
    }

    pub(crate) fn stored_bytes(&self) -> u64 {
        self.index.lock().stored_bytes()
    }

    /// Adds the bytes of a recorded file that is about to be dropped.
    pub(crate) async fn keep(self: &Arc<Self>, digest: Digest, file: FileId) {
        self.run_blocking(move |cache| cache.link(digest, file)).await;
    }

    /// Adds the bytes of a file that is about to be deleted. Blocks.
    pub(crate) fn link(&self, digest: Digest, file: FileId) -> Result<(), StoreError> {
        if !self.contains(&digest) && self.blobs.size_of(&digest, file)?.is_some_and(|size| self.accepts(size)) {
            self.adopt_files(vec![(digest, self.blobs.link(&digest, file)?)], !self.blobs.is_from_earlier_start(file));
        }
        Ok(())
    }

    /// Takes a blob out of the cache, as a verified and durable file that can be recorded. Blocks.
    pub(crate) fn promote(&self, digest: &Digest) -> Result<Option<FileId>, StoreError> {
        let Some(cached) = self.index.lock().open(digest) else { return Ok(None) };
        let linked = self.blobs.verify_whole(digest, cached).and_then(|()| self.blobs.link(digest, cached));
        self.forget(digest, cached);
        self.delete(digest, cached);
        self.blobs.sync_removals(digest)?;
        linked.map(Some)
    }

    /// Whether a blob of this length can ever be cached.
    pub(crate) fn accepts(&self, size: u64) -> bool {
        size <= self.limit_bytes
    }

    pub(crate) fn contains(&self, digest: &Digest) -> bool {
        self.index.lock().contains(digest)
    }

    /// Whether the disk may have cached files that [`Self::open`] does not know yet.
    pub(crate) fn is_loading(&self) -> bool {
        self.is_on() && self.is_loading.load(Ordering::Acquire)
    }

    /// Returns the file of a blob, which is kept until the returned value is dropped.
    pub(crate) fn open(self: &Arc<Self>, digest: &Digest) -> Option<OpenCacheFile> {
        let file = self.index.lock().open(digest)?;
        Some(OpenCacheFile { cache: Arc::clone(self), digest: *digest, file })
    }

    /// Reserves space for a transfer, and deletes the least recently used files for it. Returns `None` if the files
    /// with readers and the other transfers leave too little.
    pub(crate) async fn reserve(self: &Arc<Self>, bytes: u64) -> Option<CacheReservation> {
        let evicted = self.index.lock().reserve(bytes)?;
        let reservation = CacheReservation { cache: Arc::clone(self), bytes };
        self.run_blocking(move |cache| {
            cache.delete_evicted(&evicted);
            cache.keep_reserve(bytes)
        })
        .await;
        Some(reservation)
    }

    /// Adds files of earlier starts, which have no locations. Blocks.
    pub(crate) fn adopt(&self, files: Vec<(Digest, FileId)>) {
        self.adopt_files(files, false);
    }

    /// `are_new`: the files count as just used.
    fn adopt_files(&self, files: Vec<(Digest, FileId)>, are_new: bool) {
        let mut adopted = Vec::with_capacity(files.len());
        for (digest, file) in files {
            match self.blobs.usage_of(&digest, file) {
                Ok(Some(usage)) => {
                    if self.index.lock().adopt(digest, file, usage.size, unix_ms(usage.used_at)) {
                        adopted.push(digest);
                        if are_new {
                            self.index.lock().touch(&digest);
                        }
                    } else {
                        self.delete(&digest, file);
                    }
                }
                Ok(None) => {}
                Err(error) => warn!(%digest, %error, "cannot read the length of a cached file"),
            }
        }
        self.delete_unwanted(&adopted);
        let evicted = self.index.lock().evict_excess();
        self.delete_evicted(&evicted);
    }

    /// Records that [`Self::adopt`] has received all files of earlier starts.
    pub(crate) fn finish_loading(&self) {
        self.is_loading.store(false, Ordering::Release);
    }

    /// Removes a file from the cache immediately, so that the next pull fetches the blob again.
    pub(crate) fn forget(&self, digest: &Digest, file: FileId) {
        self.index.lock().remove(digest, file);
    }

    /// Deletes the file of a blob that left the index. Blocks.
    pub(crate) fn delete(&self, digest: &Digest, file: FileId) {
        if let Err(error) = self.blobs.remove_cached(digest, file) {
            warn!(%digest, %error, "cannot delete a cached file");
        }
    }

    /// Deletes the blobs that the cluster has deleted, and those that a policy forbids in this region, until the node
    /// stops. Only changes can make a blob unwanted, because new files are checked when they are added. Checks the free
    /// space of the disk every `period`.
    pub(crate) async fn run(self: Arc<Self>, period: Duration, stop: CancellationToken) {
        let mut changes = self.consensus.changes();
        let mut ticks = interval(if self.is_edge { period } else { HEADROOM.0 });
        self.follow_storage();
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let changed = tokio::select! {
                () = stop.cancelled() => return,
                _ = ticks.tick(), if self.is_on() || self.stored_bytes() > 0 => Vec::new(),
                change = changes.recv() => match change {
                    Ok(AppliedChange::Blobs(changed)) => match self.cached_among(&changed) {
                        cached if cached.is_empty() => continue,
                        cached => cached,
                    },
                    Ok(AppliedChange::Topology | AppliedChange::Reset) | Err(RecvError::Lagged(_)) => {
                        self.follow_storage();
                        self.index.lock().digests()
                    }
                    Err(RecvError::Closed) => return,
                },
            };
            self.run_blocking(move |cache| {
                cache.delete_unwanted(&changed);
                cache.keep_reserve(0)
            })
            .await;
        }
    }

    fn cached_among(&self, digests: &[Digest]) -> Vec<Digest> {
        let index = self.index.lock();
        digests.iter().filter(|digest| index.contains(digest)).copied().collect()
    }

    /// Deletes those of these blobs that must not be here. Blocks.
    fn delete_unwanted(&self, digests: &[Digest]) {
        for page in digests.chunks(PAGE) {
            let unwanted = self.unwanted(page).unwrap_or_else(|error| {
                error!(%error, "deleting cached blobs, because the node cannot read whether they may stay");
                page.to_vec()
            });
            for digest in unwanted {
                let taken = self.index.lock().take(&digest);
                if let Some(file) = taken {
                    debug!(%digest, "deleting a cached blob that must not be here any more");
                    self.delete(&digest, file);
                }
            }
        }
        telemetry::cached(self.index.lock().stored_bytes());
    }

    fn unwanted(&self, digests: &[Digest]) -> Result<Vec<Digest>, ViewError> {
        self.consensus.local().read(|view| {
            let topology = Topology::read(view)?;
            // After a region has abandoned its bucket, a cached file may be the last copy.
            let is_left_over = |digest| {
                let is_unused = !self.is_edge && !topology.has_bucket(&self.region);
                Ok::<_, ViewError>(
                    is_unused && placement_status(view, &topology, digest)?.is_none_or(|blob| blob.missing.is_empty()),
                )
            };
            let mut unwanted = Vec::new();
            for digest in digests {
                let is_live = query::blob(view, digest)?.is_some_and(|blob| blob.state == BlobState::Live);
                if !is_live || !may_cache(view, &topology, digest, &self.region)? || is_left_over(digest)? {
                    unwanted.push(*digest);
                }
            }
            Ok(unwanted)
        })
    }

    /// Deletes files if the disk has less free space than its reserve and `bytes` more, because the budget may exceed
    /// what other data leave. Blocks.
    fn keep_reserve(&self, bytes: u64) -> Result<(), StoreError> {
        let bytes = bytes.saturating_add(if self.is_edge { 0 } else { HEADROOM.1.min(self.limit_bytes / 4) });
        let missing = self.blobs.reserve_bytes().saturating_add(bytes).saturating_sub(self.blobs.free_bytes()?);
        if missing > 0 {
            let evicted = self.index.lock().evict(missing);
            self.delete_evicted(&evicted);
        }
        Ok(())
    }

    fn delete_evicted(&self, evicted: &[(Digest, FileId)]) {
        for (digest, file) in evicted {
            self.delete(digest, *file);
        }
        telemetry::evicted_blobs().increment(evicted.len() as u64);
        telemetry::cached(self.index.lock().stored_bytes());
    }

    async fn run_blocking(self: &Arc<Self>, work: impl FnOnce(&Self) -> Result<(), StoreError> + Send + 'static) {
        let cache = Arc::clone(self);
        if let Err(error) = blocking(move || work(&cache)).await {
            warn!(%error, "cannot update the cached blobs");
        }
    }
}

/// A cached file with a reader. The file is kept while this exists.
pub(crate) struct OpenCacheFile {
    cache: Arc<BlobCache>,
    digest: Digest,
    file: FileId,
}

impl OpenCacheFile {
    pub(crate) fn file(&self) -> FileId {
        self.file
    }

    /// Whether the reader has to record this use on the disk.
    pub(crate) fn must_record_use(&self) -> bool {
        self.cache.is_edge || self.cache.index.lock().claim_record(&self.digest, Instant::now(), USE_INTERVAL)
    }

    pub(crate) fn cache(&self) -> &Arc<BlobCache> {
        &self.cache
    }
}

impl Drop for OpenCacheFile {
    fn drop(&mut self) {
        self.cache.index.lock().close(&self.digest, self.file);
    }
}

/// Space in the cache for a running transfer, until this is dropped.
pub(crate) struct CacheReservation {
    cache: Arc<BlobCache>,
    bytes: u64,
}

impl CacheReservation {
    /// Adds the complete file of the transfer to the cache.
    pub(crate) async fn fill(mut self, digest: Digest, file: FileId) {
        let bytes = std::mem::take(&mut self.bytes);
        let replaced = {
            let mut index = self.cache.index.lock();
            index.release(bytes);
            let replaced = index.insert(digest, file, bytes);
            telemetry::cached(index.stored_bytes());
            replaced
        };
        let finish = move |cache: &BlobCache| {
            if let Some(replaced) = replaced {
                cache.delete(&digest, replaced);
            }
            // A policy may have changed during the transfer.
            cache.delete_unwanted(&[digest]);
            Ok(())
        };
        self.cache.run_blocking(finish).await;
    }
}

impl Drop for CacheReservation {
    fn drop(&mut self) {
        self.cache.index.lock().release(self.bytes);
    }
}
