//! The limits and counters that all deltas of a node share.

use super::cache::DeltaCache;
use crate::config::{DeltaMode, ReplicationConfig};
use crate::disk::cache::BlobCache;
use crate::disk::local::LocalFiles;
use crate::holders::Holders;
use crate::sources::source::SourceClient;
use crate::telemetry;
use lru::LruCache;
use parking_lot::Mutex;
use portolan_consensus::Consensus;
use portolan_delta::BlobProbe;
use portolan_meta::id::NodeId;
use portolan_oci::Digest;
use std::collections::HashMap;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{OnceCell, Semaphore};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Number of bases that a receiver proposes. An image may have a dozen layers of about the same size.
pub const MAX_CANDIDATES: usize = 16;
/// A shorter blob is not worth the search for a base.
const MIN_BLOB_BYTES: u64 = 1 << 20;
/// Interval of the frames that tell a peer to keep waiting.
pub(super) const HEARTBEAT: Duration = Duration::from_secs(1);
/// Each takes about 150 kB.
const CACHED_PROBES: NonZeroUsize = NonZeroUsize::new(128).expect("not zero");

/// The blob of a delta, or its base.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SizedBlob {
    pub digest: Digest,
    pub size: u64,
}

/// How the attempt to receive a delta has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeltaOutcome {
    Used,
    /// It has ended early, or could not begin.
    Partial,
    NoBase,
    FastLink,
    /// No job became free in time.
    Busy,
    /// The sender is older, or has `never`.
    Unsupported,
    /// The rebuilt bytes were wrong, most likely because a base is damaged.
    Wrong,
}

impl DeltaOutcome {
    pub fn count(self) {
        telemetry::deltas(telemetry::DELTA_OUTCOMES[self as usize]).increment(1);
    }
}

/// Where deltas find and read blobs.
pub(crate) struct NearbyBlobs {
    pub(crate) name: String,
    pub(crate) consensus: Arc<Consensus>,
    pub(crate) holders: Arc<Holders>,
    pub(crate) sources: Arc<SourceClient>,
    pub(crate) local: Arc<LocalFiles>,
    pub(crate) cache: Arc<BlobCache>,
}

/// The deltas that this node sends and receives.
pub struct Deltas {
    pub(super) config: ReplicationConfig,
    pub(crate) region: NearbyBlobs,
    /// Separate limits, so that two nodes never wait for each other.
    pub(super) sending: Arc<Semaphore>,
    pub(super) receiving: Arc<Semaphore>,
    pub(super) cores: Arc<Semaphore>,
    /// All regions and sites propose the same few bases.
    pub(super) probes: Mutex<LruCache<Digest, Arc<OnceCell<BlobProbe>>>>,
    /// When each node has last refused to send deltas.
    pub(super) refused_at: Mutex<HashMap<NodeId, Instant>>,
    pub(super) encoded: DeltaCache,
    saved_bytes: AtomicU64,
    pub(super) tasks: TaskTracker,
    pub(super) stop: CancellationToken,
}

impl Deltas {
    pub(crate) fn new(
        config: &ReplicationConfig,
        region: NearbyBlobs,
        (tasks, stop): (TaskTracker, CancellationToken),
    ) -> Arc<Self> {
        let permits = |count: usize| Arc::new(Semaphore::new(count.clamp(1, Semaphore::MAX_PERMITS)));
        Arc::new(Self {
            config: config.clone(),
            region,
            sending: permits(config.delta_jobs),
            receiving: permits(config.delta_jobs),
            cores: permits(std::thread::available_parallelism().map_or(1, |cores| cores.get() / 2)),
            probes: Mutex::new(LruCache::new(CACHED_PROBES)),
            refused_at: Mutex::default(),
            encoded: DeltaCache::new(config.delta_cache_bytes),
            saved_bytes: AtomicU64::new(0),
            tasks,
            stop,
        })
    }

    /// Whether this node uses deltas for blobs of this size.
    #[must_use]
    pub fn applies_to(&self, size: u64) -> bool {
        self.config.deltas != DeltaMode::Never && size >= MIN_BLOB_BYTES
    }

    /// The bytes that this node did not have to receive since its start.
    #[must_use]
    pub fn saved_bytes(&self) -> u64 {
        self.saved_bytes.load(Ordering::Relaxed)
    }

    /// Records the end of a delta that has begun.
    pub fn record(&self, base: &Digest, outcome: DeltaOutcome, saved_bytes: u64) {
        outcome.count();
        self.saved_bytes.fetch_add(saved_bytes, Ordering::Relaxed);
        telemetry::delta_saved_bytes().increment(saved_bytes);
        // The sender is not accused, because the base of either side may be damaged.
        if outcome == DeltaOutcome::Wrong {
            tracing::warn!(%base, "a delta gave wrong bytes; fetching the blob itself, and verifying the local base");
            self.region.verify(base);
        }
    }
}
