//! The encoded deltas in the memory of a hub.

use bytes::Bytes;
use futures::Stream;
use lru::LruCache;
use parking_lot::Mutex;
use portolan_oci::Digest;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::Instant;

/// Time for which a pair without a delta is not encoded again.
const FAILURE_KEPT: Duration = Duration::from_secs(600);
const MAX_PAIRS: usize = 1_024;
const MAX_QUEUED: usize = 64;

/// The response to a site.
#[derive(Clone)]
pub enum DeltaOffer {
    Ready(Arc<EncodedDelta>),
    /// The site should ask again.
    Pending,
    /// The site gets the blob.
    Refused,
}

/// A delta in memory. It may cover only the beginning of its blob.
pub struct EncodedDelta {
    pub base: Digest,
    /// The digest of its own bytes. Another version may encode the same pair differently.
    pub digest: Digest,
    pub size: u64,
    pub(super) segments: Vec<KeptSegment>,
}

pub(super) struct KeptSegment {
    bytes: Bytes,
    _memory: OwnedSemaphorePermit,
}

impl EncodedDelta {
    /// Its memory counts until the stream is dropped.
    pub fn read(self: Arc<Self>, range: Range<u64>) -> impl Stream<Item = Bytes> + Send {
        let mut end = 0;
        futures::stream::iter((0..self.segments.len()).filter_map(move |number| {
            let (bytes, start) = (&self.segments[number].bytes, end);
            end += bytes.len() as u64;
            let index = |offset: u64| (offset.clamp(start, end) - start) as usize;
            Some(bytes.slice(index(range.start)..index(range.end))).filter(|piece| !piece.is_empty())
        }))
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct BlobPair {
    pub(super) blob: Digest,
    pub(super) base: Digest,
}

struct CachedOffer {
    offer: watch::Receiver<DeltaOffer>,
    began: Instant,
}

impl CachedOffer {
    fn is_pending(&self) -> bool {
        matches!(*self.offer.borrow(), DeltaOffer::Pending)
    }

    fn is_expired(&self) -> bool {
        matches!(*self.offer.borrow(), DeltaOffer::Refused) && self.began.elapsed() >= FAILURE_KEPT
    }

    fn has_unused_memory(&self) -> bool {
        matches!(&*self.offer.borrow(), DeltaOffer::Ready(delta) if Arc::strong_count(delta) == 1)
    }
}

pub(super) struct DeltaCache {
    pairs: Mutex<LruCache<BlobPair, CachedOffer>>,
    /// One permit per byte, also for deltas that are being encoded or sent.
    memory: Arc<Semaphore>,
}

impl DeltaCache {
    pub(super) fn new(bytes: u64) -> Self {
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX).min(Semaphore::MAX_PERMITS);
        Self { pairs: Mutex::new(LruCache::unbounded()), memory: Arc::new(Semaphore::new(bytes)) }
    }

    /// Returns the offer for a pair. For a new one, `begin` has to start the task that decides it.
    pub(super) fn join(
        &self,
        pair: BlobPair,
        begin: impl FnOnce(watch::Sender<DeltaOffer>),
    ) -> Option<watch::Receiver<DeltaOffer>> {
        let mut pairs = self.pairs.lock();
        if let Some(cached) = pairs.get(&pair).filter(|cached| !cached.is_expired()) {
            return Some(cached.offer.clone());
        }
        if pairs.iter().filter(|(_, cached)| cached.is_pending()).count() >= MAX_QUEUED {
            return None;
        }
        if pairs.len() >= MAX_PAIRS {
            pairs.pop_lru();
        }
        let (result, offer) = watch::channel(DeltaOffer::Pending);
        pairs.put(pair, CachedOffer { offer: offer.clone(), began: Instant::now() });
        begin(result);
        Some(offer)
    }

    /// Makes room for a segment, by dropping deltas that no site reads.
    pub(super) fn keep(&self, bytes: Bytes) -> Option<KeptSegment> {
        let mut pairs = self.pairs.lock();
        loop {
            if let Ok(memory) = Arc::clone(&self.memory).try_acquire_many_owned(bytes.len() as u32) {
                return Some(KeptSegment { bytes, _memory: memory });
            }
            let (&oldest, _) = pairs.iter().rev().find(|(_, cached)| cached.has_unused_memory())?;
            pairs.pop(&oldest);
        }
    }
}
