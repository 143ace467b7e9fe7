//! The knowledge of the worker about all copies of the cluster, shared with reports.

use crate::config::ReplicationConfig;
use crate::locality::NodeLocality;
use crate::planning::exposure::ExposureTracker;
use crate::planning::lag::lags;
use crate::planning::plan::{MissingCopies, ReplicationPlan, SizeClassLimits};
use crate::planning::pulled::PulledCopies;
use crate::planning::surplus::Surplus;
use crate::status::{Exposure, RegionLag, RegionMissing};
use parking_lot::{Mutex, MutexGuard};
use portolan_meta::id::{NodeId, StoreId};
use portolan_meta::placement::{PlacementStatus, Topology, serving_nodes};
use portolan_oci::Digest;
use portolan_peer::MAX_BATCH_BLOB_BYTES;
use portolan_sabotage::Sabotage;
use portolan_store::Blobs;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use tokio::time::Instant;

/// The results of all scans and changes so far.
pub(crate) struct CopyInventory {
    pub(crate) me: NodeLocality,
    plan: Mutex<ReplicationPlan>,
    exposed: Mutex<ExposureTracker>,
    surplus: Mutex<Surplus>,
    /// The blobs with a target that stands in for another node; `None` if there were too many.
    substituted: Mutex<Option<HashSet<Digest>>>,
    max_substituted: usize,
    pub(crate) pulled: PulledCopies,
    scanning: Mutex<bool>,
    /// The nodes whose copies could be read when the latest scan began.
    serving: Mutex<BTreeSet<NodeId>>,
}

impl CopyInventory {
    pub(crate) fn new(config: &ReplicationConfig, me: &NodeLocality, blobs: &Arc<Blobs>) -> Arc<Self> {
        let own = StoreId::from(me.node);
        let sizes =
            SizeClassLimits { tiny: config.batch_blob_bytes.min(MAX_BATCH_BLOB_BYTES), large: config.large_bytes };
        let plan = ReplicationPlan::new(own, sizes, config.max_planned);
        let surplus = Surplus::new(own, me.region.clone(), config.surplus_keep(), config.max_planned);
        Arc::new(Self {
            me: me.clone(),
            plan: Mutex::new(plan),
            exposed: Mutex::new(ExposureTracker::new(config.max_planned)),
            surplus: Mutex::new(surplus),
            substituted: Mutex::default(),
            max_substituted: config.max_planned,
            pulled: PulledCopies::open(config, blobs),
            scanning: Mutex::new(true),
            serving: Mutex::default(),
        })
    }

    pub(crate) fn plan(&self) -> MutexGuard<'_, ReplicationPlan> {
        self.plan.lock()
    }

    pub(crate) fn exposed(&self) -> MutexGuard<'_, ExposureTracker> {
        self.exposed.lock()
    }

    pub(crate) fn surplus(&self) -> MutexGuard<'_, Surplus> {
        self.surplus.lock()
    }

    /// Records the copies of blobs.
    pub(crate) fn note(&self, facts: Vec<(Digest, Option<PlacementStatus>)>) {
        let now = Instant::now();
        let (mut plan, mut exposed, mut surplus) = (self.plan(), self.exposed(), self.surplus());
        // Sabotaged: ignores one blob in four, in changes and in scans.
        let is_missed =
            |digest: &Digest| portolan_sabotage::is(Sabotage::DropWakeUps) && digest.raw()[0].is_multiple_of(4);
        for (digest, status) in facts.into_iter().filter(|(digest, _)| !is_missed(digest)) {
            self.note_substitute(digest, status.as_ref().is_some_and(|status| status.has_substitute));
            exposed.note(digest, status.as_ref());
            surplus.note(digest, status.as_ref(), now);
            plan.note(digest, status.as_ref().and_then(|status| MissingCopies::of(status, self.me.node)));
        }
    }

    fn note_substitute(&self, digest: Digest, has_substitute: bool) {
        let mut substituted = self.substituted.lock();
        match &mut *substituted {
            Some(known) if !has_substitute => _ = known.remove(&digest),
            Some(known) if known.len() < self.max_substituted => _ = known.insert(digest),
            _ => *substituted = None,
        }
    }

    /// Whether [`Self::digests`] has each blob whose targets depend on a node without a copy of it.
    pub(crate) fn knows_all_targets(&self) -> bool {
        let has_overflowed = self.plan().overflowed();
        !has_overflowed && self.substituted.lock().is_some()
    }

    /// Returns all blobs with an entry.
    pub(crate) fn digests(&self) -> Vec<Digest> {
        let mut known: HashSet<Digest> = self.plan().digests().into_iter().collect();
        known.extend(self.exposed().digests());
        known.extend(self.surplus().digests());
        known.extend(self.substituted.lock().iter().flatten());
        known.into_iter().collect()
    }

    /// Whether another scan is necessary, because earlier ones found more than can be remembered.
    pub(crate) fn needs_scan(&self) -> bool {
        self.plan().needs_scan() || self.exposed().needs_scan() || self.surplus().needs_scan()
    }

    /// Marks the beginning of a scan of some repositories or nodes.
    pub(crate) fn begin_partial_scan(&self) {
        *self.scanning.lock() = true;
    }

    /// Marks the beginning of a complete scan.
    pub(crate) fn begin_scan(&self) {
        *self.scanning.lock() = true;
        *self.substituted.lock() = Some(HashSet::new());
        self.plan().begin_scan();
        self.exposed().begin_scan();
        self.surplus().begin_scan();
    }

    /// Sets the nodes whose copies can be read. Call this when a scan begins.
    pub(crate) fn set_serving(&self, serving: BTreeSet<NodeId>) {
        *self.serving.lock() = serving;
    }

    /// Marks the end of a scan.
    pub(crate) fn end_scan(&self) {
        *self.scanning.lock() = false;
    }

    fn is_scanning(&self) -> bool {
        *self.scanning.lock()
    }

    /// Whether more copies may be missing than are known.
    pub(crate) fn incomplete(&self) -> bool {
        self.is_scanning() || self.plan().overflowed()
    }

    /// Returns the blobs that the loss of each region would take, and those that cannot be read. The report is
    /// incomplete if a node has failed or returned since the latest scan began, because another scan follows.
    pub(crate) fn exposure(&self, topology: &Topology) -> Exposure {
        let is_scan_due = *self.serving.lock() != serving_nodes(topology);
        self.exposed().report(topology.all_regions(), is_scan_due || self.is_scanning())
    }

    /// Returns the missing copies of each region.
    pub(crate) fn regions(&self, topology: &Topology) -> Vec<RegionMissing> {
        let mut regions: BTreeMap<&str, (u64, u64)> = topology.regions().map(|region| (region, (0, 0))).collect();
        let plan = self.plan();
        for missing in plan.missing() {
            for store in &missing.stores {
                if let Some(region) = topology.region_of(*store) {
                    let (copies, bytes) = regions.entry(region).or_default();
                    *copies += 1;
                    *bytes += missing.size;
                }
            }
        }
        let row =
            |(region, (copies, bytes)): (&str, (u64, u64))| RegionMissing { region: region.to_owned(), copies, bytes };
        regions.into_iter().map(row).collect()
    }

    /// Returns the lag between all regions at the given cluster time.
    pub(crate) fn lags(&self, topology: &Topology, now_ms: u64) -> Vec<RegionLag> {
        lags(self.plan().missing(), topology, now_ms)
    }
}
