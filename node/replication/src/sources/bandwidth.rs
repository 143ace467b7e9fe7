//! Limits the bandwidth from other regions, with a token bucket per pair of regions and class of traffic.
//!
//! The limits are rows of the replicated state, and may change at any time. In addition, lower classes yield: while a
//! higher class transfers bytes between the same regions, each lower one gets at most
//! `replication.yield_bytes_per_second`. A bucket may go into debt: a caller waits until its bytes are covered, and
//! never until the bucket is full.

use crate::config::ReplicationConfig;
use parking_lot::Mutex;
use portolan_consensus::Consensus;
use portolan_meta::id::NodeId;
use portolan_meta::placement::Topology;
use portolan_meta::query;
use portolan_meta::row::{BandwidthRow, TrafficClass};
use portolan_meta::view::ViewError;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tracing::error;

/// Interval at which the limits and the regions of the nodes are read again.
const REFRESH: Duration = Duration::from_secs(1);
/// Time after its last byte for which a class counts as active.
const ACTIVE_FOR: Duration = Duration::from_millis(250);
/// Size of a full bucket, as the time in which it fills at its rate.
const BURST: Duration = Duration::from_millis(100);

/// The buckets of one node.
pub(crate) struct BandwidthLimiter {
    region: String,
    consensus: Arc<Consensus>,
    inner: Mutex<LimiterState>,
}

struct LimiterState {
    known: LimiterInputs,
    read_at: Option<Instant>,
    buckets: TokenBuckets,
}

/// The parts of the state that the limits depend on.
#[derive(Default)]
struct LimiterInputs {
    limits: BandwidthRow,
    regions: HashMap<NodeId, String>,
    /// Number of nodes of this region that share a limit.
    sharers: u64,
}

/// The traffic from another region to this node.
pub(crate) struct IncomingLink {
    pub(crate) region: String,
    /// This node's share of the limit of one class, in bytes per second.
    pub(crate) limit: Option<u64>,
    /// Of all classes, since the start of this node.
    pub(crate) received_bytes: u64,
}

impl LimiterInputs {
    fn share(&self, from: &str, to: &str, class: TrafficClass) -> Option<u64> {
        self.limits.limit(from, to, class).map(|limit| (limit / self.sharers.max(1)).max(1))
    }
}

impl BandwidthLimiter {
    pub(crate) fn new(config: &ReplicationConfig, region: String, consensus: Arc<Consensus>) -> Arc<Self> {
        let buckets = TokenBuckets { yields: config.yield_bytes_per_second.max(1), pairs: HashMap::new() };
        let inner = LimiterState { known: LimiterInputs::default(), read_at: None, buckets };
        Arc::new(Self { region, consensus, inner: Mutex::new(inner) })
    }

    /// Waits until these bytes from a node are within the limits. Call this before the next read from the connection,
    /// so that its window slows the sender down.
    pub(crate) async fn take(&self, from: NodeId, class: TrafficClass, bytes: u64) {
        let mut debt = self.request(from, class, BucketRequest::Take(bytes));
        while !debt.wait.is_zero() {
            // Sleeps in short steps, because a limit may be raised or removed meanwhile.
            sleep(debt.wait.min(REFRESH)).await;
            debt = self.request(from, class, BucketRequest::Wait(debt.until));
        }
    }

    /// Returns the link from the region of a node. Reads the state.
    pub(crate) fn link(&self, from: NodeId, class: TrafficClass) -> Option<IncomingLink> {
        let mut known = self.read().ok()?;
        let (region, inner) = (known.regions.remove(&from)?, self.inner.lock());
        let buckets = inner.buckets.pairs.get(&region).into_iter().flat_map(HashMap::values);
        let received_bytes = buckets.map(|bucket| bucket.taken as u64).sum();
        Some(IncomingLink { limit: known.share(&region, &self.region, class), region, received_bytes })
    }

    fn request(&self, from: NodeId, class: TrafficClass, request: BucketRequest) -> BucketWait {
        let now = Instant::now();
        let mut inner = self.inner.lock();
        if inner.read_at.is_none_or(|at| at + REFRESH <= now) {
            match self.read() {
                Ok(known) => inner.known = known,
                Err(error) => error!(%error, "cannot read the bandwidth limits; keeping the last known ones"),
            }
            inner.read_at = Some(now);
        }
        let LimiterState { known, buckets, .. } = &mut *inner;
        let Some(region) = known.regions.get(&from) else { return BucketWait::default() };
        let limit = known.share(region, &self.region, class);
        // Within a region, classes do not compete for a slow link.
        let yields = *region != self.region;
        buckets.request(region, class, request, ClassLimit { limit, yields }, now)
    }

    fn read(&self) -> Result<LimiterInputs, ViewError> {
        self.consensus.local().read(|view| {
            let topology = Topology::read(view)?;
            let regions = topology.nodes().map(|node| (node.id, node.region.clone())).collect();
            let sharers = topology.fetching_nodes_up(&self.region) as u64;
            Ok(LimiterInputs { limits: query::bandwidth(view)?, regions, sharers })
        })
    }
}

/// The limits of one class at one moment.
#[derive(Clone, Copy, Debug)]
struct ClassLimit {
    /// Bytes per second.
    limit: Option<u64>,
    /// Whether it yields to higher classes.
    yields: bool,
}

/// One bucket per class and sending region. Pure.
struct TokenBuckets {
    yields: u64,
    pairs: HashMap<String, HashMap<TrafficClass, TokenBucket>>,
}

#[derive(Clone, Copy, Debug)]
enum BucketRequest {
    /// Takes bytes.
    Take(u64),
    /// Asks for the remaining wait of bytes that were taken, by their [`BucketWait::until`].
    Wait(f64),
}

/// The wait for bytes that were taken.
#[derive(Clone, Copy, Debug, Default)]
struct BucketWait {
    wait: Duration,
    /// Total number of bytes that the bucket must have released before these may pass.
    until: f64,
}

#[derive(Debug)]
struct TokenBucket {
    /// Bytes that are available immediately; negative while callers wait.
    tokens: f64,
    /// Total number of bytes taken.
    taken: f64,
    at: Instant,
    active_at: Instant,
}

impl TokenBuckets {
    fn request(
        &mut self,
        from: &str,
        class: TrafficClass,
        request: BucketRequest,
        rates: ClassLimit,
        now: Instant,
    ) -> BucketWait {
        if !self.pairs.contains_key(from) {
            self.pairs.insert(from.to_owned(), HashMap::new());
        }
        let Some(pair) = self.pairs.get_mut(from) else { return BucketWait::default() };
        let higher = pair.iter().any(|(other, bucket)| *other < class && bucket.active_at + ACTIVE_FOR > now);
        let rate = match (rates.limit, rates.yields && higher) {
            (limit, true) => Some(limit.map_or(self.yields, |limit| limit.min(self.yields))),
            (limit, false) => limit,
        };
        let bucket = pair.entry(class).or_insert(TokenBucket { tokens: 0.0, taken: 0.0, at: now, active_at: now });
        let passed = now.saturating_duration_since(bucket.at).as_secs_f64();
        bucket.at = now;
        let bytes = match request {
            BucketRequest::Take(bytes) => {
                bucket.active_at = now;
                bytes as f64
            }
            BucketRequest::Wait(_) => 0.0,
        };
        bucket.taken += bytes;
        let until = if let BucketRequest::Wait(until) = request { until } else { bucket.taken };
        let Some(rate) = rate else {
            bucket.tokens = 0.0;
            return BucketWait { wait: Duration::ZERO, until };
        };
        let rate = rate as f64;
        bucket.tokens = (bucket.tokens + passed * rate).min(rate * BURST.as_secs_f64()) - bytes;
        // Later callers wait behind these bytes, so their debt does not count.
        let ahead = until - (bucket.taken + bucket.tokens);
        BucketWait { wait: Duration::try_from_secs_f64((ahead / rate).max(0.0)).unwrap_or(BURST), until }
    }
}

#[cfg(test)]
mod tests {
    use super::{BucketRequest, ClassLimit, Duration, HashMap, Instant, TokenBuckets, TrafficClass};

    const MB: u64 = 1_000_000;

    fn buckets() -> TokenBuckets {
        TokenBuckets { yields: MB, pairs: HashMap::new() }
    }

    /// Returns the bytes that pass in ten seconds, in steps of 100 kB, each as soon as the last one may pass.
    fn bytes_in_ten_seconds(
        buckets: &mut TokenBuckets,
        from: &str,
        class: TrafficClass,
        rates: ClassLimit,
        competitor: Option<TrafficClass>,
    ) -> u64 {
        let (start, mut now, mut bytes) = (Instant::now(), Instant::now(), 0);
        while now < start + Duration::from_secs(10) {
            if let Some(other) = competitor {
                buckets.request(from, other, BucketRequest::Take(1), ClassLimit { limit: None, yields: true }, now);
            }
            let debt = buckets.request(from, class, BucketRequest::Take(100_000), rates, now);
            now += debt.wait.max(Duration::from_millis(1));
            bytes += 100_000;
        }
        bytes
    }

    #[test]
    fn a_limit_applies_only_to_its_pair_of_regions() {
        let limited = ClassLimit { limit: Some(5 * MB), yields: true };
        let free = ClassLimit { limit: None, yields: true };
        let mut buckets = buckets();
        let got = bytes_in_ten_seconds(&mut buckets, "eu", TrafficClass::Repair, limited, None);
        assert!((49 * MB..=52 * MB).contains(&got), "{got}");
        assert_eq!(
            bytes_in_ten_seconds(&mut buckets, "us", TrafficClass::Repair, free, None),
            1_000 * MB,
            "an unlimited pair of regions must not be delayed"
        );
    }

    #[test]
    fn a_class_yields_only_to_active_higher_classes() {
        let free = ClassLimit { limit: None, yields: true };
        let cases = [
            (TrafficClass::Repair, TrafficClass::Pull, true),
            (TrafficClass::Repair, TrafficClass::Ack, true),
            (TrafficClass::Ack, TrafficClass::Pull, true),
            (TrafficClass::Ack, TrafficClass::Repair, false),
            (TrafficClass::Pull, TrafficClass::Ack, false),
        ];
        for (class, competitor, yields) in cases {
            let got = bytes_in_ten_seconds(&mut buckets(), "eu", class, free, Some(competitor));
            assert_eq!(got < 12 * MB, yields, "{class:?} beside {competitor:?}: {got}");
        }
        let same_region = ClassLimit { limit: None, yields: false };
        assert!(
            bytes_in_ten_seconds(&mut buckets(), "eu", TrafficClass::Repair, same_region, Some(TrafficClass::Pull))
                > 100 * MB
        );
        let (mut buckets, now) = (buckets(), Instant::now());
        buckets.request("eu", TrafficClass::Pull, BucketRequest::Take(1), free, now);
        let later = now + Duration::from_secs(1);
        assert_eq!(
            buckets.request("eu", TrafficClass::Repair, BucketRequest::Take(100 * MB), free, later).wait,
            Duration::ZERO
        );
    }

    #[test]
    fn raising_or_removing_a_limit_shortens_pending_waits() {
        let (mut buckets, now) = (buckets(), Instant::now());
        let limited = |limit| ClassLimit { limit: Some(limit), yields: true };
        let mut request = |request, rates, seconds| {
            buckets.request("eu", TrafficClass::Pull, request, rates, now + Duration::from_secs(seconds))
        };
        let first = request(BucketRequest::Take(100 * MB), limited(MB), 0);
        let second = request(BucketRequest::Take(100 * MB), limited(MB), 0);
        assert_eq!((first.wait.as_secs(), second.wait.as_secs()), (100, 200));
        // Each caller waits only for the bytes ahead of its own.
        let remaining = request(BucketRequest::Wait(first.until), limited(MB), 10).wait;
        assert_eq!(
            (remaining.as_secs(), request(BucketRequest::Wait(second.until), limited(MB), 10).wait.as_secs()),
            (90, 190)
        );
        assert_eq!(request(BucketRequest::Wait(first.until), limited(9 * MB), 10).wait.as_secs(), 10);
        let free = ClassLimit { limit: None, yields: true };
        assert_eq!(request(BucketRequest::Wait(second.until), free, 10).wait, Duration::ZERO);
        assert_eq!(
            request(BucketRequest::Take(MB), limited(MB), 10).wait.as_secs(),
            1,
            "a removed limit must clear the debt"
        );
    }
}
