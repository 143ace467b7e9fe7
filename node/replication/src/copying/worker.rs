//! Fetches the copies that policies require on this node. Events only wake the worker: it computes the missing copies
//! from the state, so a lost event costs only a delay, and a restart plans again.

use crate::buckets::writer::ObjectWriter;
use crate::config::ReplicationConfig;
use crate::copying::batch::BatchFetcher;
use crate::copying::mirrored::{MIRRORED_BYTES, MirroredCopies};
use crate::disk::adopt::adopt;
use crate::disk::confirm::{FinishedFile, LocationCommitter};
use crate::disk::local::LocalFiles;
use crate::disk::parts::blocking;
use crate::fetch::{FetchReason, Fetches};
use crate::holders::Holders;
use crate::outcome::TransferOutcome;
use crate::planning::changes::ChangeBurst;
use crate::planning::inventory::CopyInventory;
use crate::planning::plan::{MissingCopies, SizeClass};
use crate::planning::region_gauges::RegionGauges;
use crate::planning::scan::{BlobScan, ScannedBlobs};
use crate::telemetry::{self, ReadPurpose};
use portolan_consensus::{AppliedChange, Consensus};
use portolan_meta::id::StoreId;
use portolan_meta::placement::Topology;
use portolan_meta::row::{NodeRole, TrafficClass};
use portolan_meta::view::ViewError;
use portolan_oci::Digest;
use portolan_peer::MAX_BATCH_BLOBS;
use portolan_workers::WorkerSet;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::broadcast::{Receiver, error::RecvError};
use tokio::task::{self, JoinError, JoinSet};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, warn};

/// Interval between updates of the metrics per region, which need a pass over all missing copies.
const GAUGE_INTERVAL: Duration = Duration::from_secs(5);
/// Longest interval between checks of the nodes that answer, which matter while there is no leader.
const NODE_INTERVAL: Duration = Duration::from_secs(5);

/// Interval at which the worker checks whether a mirror has become a copy.
const MIRROR_INTERVAL: Duration = Duration::from_millis(200);

/// The background task that fetches missing copies.
pub(crate) struct ReplicationWorker {
    pub(crate) config: ReplicationConfig,
    pub(crate) inventory: Arc<CopyInventory>,
    pub(crate) local: Arc<LocalFiles>,
    pub(crate) mirrored: Arc<MirroredCopies>,
    pub(crate) consensus: Arc<Consensus>,
    pub(crate) holders: Arc<Holders>,
    pub(crate) fetches: Arc<Fetches>,
    pub(crate) batches: Arc<BatchFetcher>,
    pub(crate) confirm: Arc<LocationCommitter>,
    pub(crate) objects: Arc<ObjectWriter>,
    pub(crate) stop: CancellationToken,
}

/// The outcomes of a task for its blobs.
type FetchResults = Vec<(Digest, TransferOutcome)>;

impl ReplicationWorker {
    /// Starts the worker, and the metrics of the copies that it has yet to make.
    pub(crate) fn start(self: &Arc<Self>, workers: &WorkerSet) {
        workers.spawn("replication_gauges", Arc::clone(&self.holders).publish_metrics(self.stop.clone()));
        workers.spawn("replication", Arc::clone(self).run());
    }

    /// Runs until the node stops.
    async fn run(self: Arc<Self>) {
        let mut changes = self.consensus.changes();
        let mut checks = interval(self.config.rescan());
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut node_checks = interval(self.config.rescan().min(NODE_INTERVAL));
        node_checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut gauges, mut region_gauges) = (interval(GAUGE_INTERVAL), RegionGauges::default());
        let mut scan = BlobScan::new(Arc::clone(&self.consensus), Arc::clone(&self.inventory), self.config.scan_page);
        let mut running = JoinSet::new();
        let mut busy = RunningTasks::default();
        loop {
            self.dispatch(&mut running, &mut busy);
            self.publish(&busy);
            let due = self.next_due(&busy);
            tokio::select! {
                () = self.stop.cancelled() => break,
                change = changes.recv() => match change {
                    Ok(change) => self.changed(change, &mut changes, &mut scan).await,
                    Err(RecvError::Lagged(missed)) => {
                        debug!(missed, "the worker missed state changes; scanning all blobs again");
                        scan.begin_again();
                    }
                    Err(RecvError::Closed) => break,
                },
                _ = checks.tick() => scan.check(),
                _ = node_checks.tick() => scan.check_nodes(),
                _ = gauges.tick() => self.publish_regions(&mut region_gauges).await,
                page = scan.page() => self.process_page(page, &mut scan).await,
                Some(done) = running.join_next_with_id() => self.done(done, &mut busy),
                () = sleep_until(due) => {}
            }
        }
        // Transfers end with the same token. Batches are aborted here, and the next start finds the files that they
        // stored.
        running.shutdown().await;
    }

    /// Processes a change together with those that have arrived since.
    async fn changed(&self, first: AppliedChange, changes: &mut Receiver<AppliedChange>, scan: &mut BlobScan) {
        let ChangeBurst { blobs, topology, everything } = ChangeBurst::collect(first, changes, self.config.scan_page);
        if everything {
            scan.begin_again();
        } else if topology {
            scan.topology_changed();
        }
        if !blobs.is_empty() {
            self.fetches.recheck_policies(|digest| blobs.contains(digest));
            scan.read_changed(blobs).await;
        }
    }

    /// Processes a page of a scan.
    async fn process_page(&self, page: Result<ScannedBlobs, ViewError>, scan: &mut BlobScan) {
        match scan.process_page(page) {
            Ok(false) => {}
            Ok(true) => {
                self.fetches.recheck_policies(|_| true);
                self.sweep_leftovers().await;
                scan.end();
            }
            Err(error) => error!(%error, "cannot read the copies of blobs; the next check reads all blobs"),
        }
    }

    /// Removes the partial files of transfers that will not be continued.
    async fn sweep_leftovers(&self) {
        let leftovers = match self.fetches.leftovers().await {
            Ok(leftovers) => leftovers,
            Err(error) => {
                warn!(%error, "cannot list the partial files of earlier transfers");
                return;
            }
        };
        for digest in leftovers {
            if matches!(self.holders.lacks(&digest), Ok(false)) {
                self.fetches.remove_partial(&digest).await;
            }
        }
    }

    fn dispatch(self: &Arc<Self>, running: &mut JoinSet<FetchResults>, busy: &mut RunningTasks) {
        // Until the state has the new role of a node that was full before, placement requires copies here.
        if self.consensus.role() != NodeRole::Full {
            return;
        }
        let now = Instant::now();
        for class in [SizeClass::Small, SizeClass::Large] {
            while busy.of(class) < self.limit(class) && self.confirm.len() < self.config.max_unconfirmed {
                let Some((digest, missing)) = self.inventory.plan().take(class, now) else { break };
                let (worker, traffic) = (Arc::clone(self), self.traffic(&missing));
                let task = running.spawn(async move {
                    let outcome = match missing.write {
                        Some((bucket, _)) => worker.write(bucket, digest, traffic).await,
                        None => worker.fetch(digest, traffic).await,
                    };
                    vec![(digest, outcome)]
                });
                busy.began(task.id(), class, vec![digest]);
            }
        }
        while busy.of(SizeClass::Tiny) < self.limit(SizeClass::Tiny) && self.confirm.len() < self.config.max_unconfirmed
        {
            let is_recent = |missing: &MissingCopies| self.traffic(missing) == TrafficClass::Ack;
            let (blobs, bytes) = (self.config.batch_blobs.clamp(1, MAX_BATCH_BLOBS), self.config.batch_bytes);
            let batch = self.inventory.plan().take_batch(now, blobs, bytes, is_recent);
            let Some((_, first)) = batch.first() else { break };
            let purpose = if is_recent(first) { ReadPurpose::Ack } else { ReadPurpose::Repair };
            let digests: Vec<Digest> = batch.into_iter().map(|(digest, _)| digest).collect();
            let task = running.spawn(Arc::clone(self).fetch_batch(digests.clone(), purpose));
            busy.began(task.id(), SizeClass::Tiny, digests);
        }
    }

    fn limit(&self, class: SizeClass) -> usize {
        match class {
            SizeClass::Tiny => self.config.batches.max(1),
            SizeClass::Small => self.config.small_fetches.max(1),
            SizeClass::Large => self.config.large_fetches.max(1),
        }
    }

    /// Whether a push may be waiting for the copy.
    fn traffic(&self, missing: &MissingCopies) -> TrafficClass {
        let is_recent = self.consensus.time().at_ms.saturating_sub(missing.at_ms) < self.config.recent_ms;
        if is_recent { TrafficClass::Ack } else { TrafficClass::Repair }
    }

    /// Returns when the next blob can be tried for which there is a free slot.
    fn next_due(&self, busy: &RunningTasks) -> Instant {
        let now = Instant::now();
        let plan = self.inventory.plan();
        let due = [SizeClass::Tiny, SizeClass::Small, SizeClass::Large]
            .into_iter()
            .filter(|class| busy.of(*class) < self.limit(*class))
            .filter_map(|class| plan.next_due(class, now))
            .min();
        // A committed location can free a slot but wakes no task, so check again after a moment.
        let soonest = now + Duration::from_millis(if due.is_some() { 20 } else { 3_600_000 });
        due.map_or(soonest, |due| due.max(soonest))
    }

    /// Writes a blob to a bucket. Fetches it first if this node has no file of it.
    async fn write(&self, bucket: StoreId, digest: Digest, traffic: TrafficClass) -> TransferOutcome {
        let Ok(Some(record)) = self.holders.record(&digest) else { return TransferOutcome::Gone };
        if record.locations.iter().any(|copy| copy.store == bucket) {
            return TransferOutcome::Redundant;
        }
        if let Some(outcome) = self.objects.write(bucket, digest, &record).await {
            return outcome;
        }
        match self.fetch(digest, traffic).await {
            TransferOutcome::Sealed(_) | TransferOutcome::Redundant => {
                self.objects.write(bucket, digest, &record).await.unwrap_or(TransferOutcome::Broken)
            }
            failure => failure,
        }
    }

    /// Fetches small blobs together, except those that a mirror brings.
    async fn fetch_batch(self: Arc<Self>, digests: Vec<Digest>, purpose: ReadPurpose) -> FetchResults {
        let (mirrored, wanted): (Vec<_>, _) = digests.into_iter().partition(|digest| self.mirrored.is_expected(digest));

        let mut results = self.batches.fetch(wanted, purpose).await;
        results.extend(mirrored.into_iter().map(|digest| (digest, TransferOutcome::Awaited(MIRROR_INTERVAL))));
        results
    }

    /// Fetches a blob in a separate transfer.
    async fn fetch(&self, digest: Digest, traffic: TrafficClass) -> TransferOutcome {
        if self.mirrored.is_expected(&digest) {
            return TransferOutcome::Awaited(MIRROR_INTERVAL);
        }
        let known = match self.holders.of(&digest) {
            Ok(Some(known)) => known,
            Ok(None) => return TransferOutcome::Gone,
            Err(error) => {
                error!(%digest, %error, "cannot read the holders of a blob");
                return TransferOutcome::Broken;
            }
        };
        // A copy may have been recorded since the plan was updated.
        if self.holders.local_copies(&digest).is_ok_and(|copies| copies.is_some_and(|copies| !copies.own.is_empty()))
            || self.confirm.file(&digest).is_some()
            || self.adopt(digest, known.generation).await
        {
            return TransferOutcome::Redundant;
        }
        let may_have_mirror =
            known.size > MIRRORED_BYTES || traffic == TrafficClass::Ack && self.fetches.deltas.delays_push(&digest);
        if may_have_mirror && self.mirrored.is_expected_nearby(digest).await {
            return TransferOutcome::Awaited(MIRROR_INTERVAL);
        }
        let mut progress = match self.fetches.join(digest, known.size, known.generation, FetchReason::Policy(traffic)) {
            // Drops the handle immediately, because the worker is no reader.
            Ok(Some(handle)) => handle.progress(),
            Ok(None) => return TransferOutcome::Redundant,
            // The limit of transfers does not apply to policies, so the node is stopping.
            Err(_) => return TransferOutcome::Stopped,
        };
        let ended = progress.wait_for(|progress| progress.end.is_some()).await;
        ended.ok().and_then(|progress| progress.end).unwrap_or(TransferOutcome::Stopped)
    }

    /// Looks for a cached file, or one of an earlier start. Returns whether one is being recorded.
    pub(super) async fn adopt(&self, digest: Digest, generation: u64) -> bool {
        let (local, confirm) = (Arc::clone(&self.local), Arc::clone(&self.confirm));
        let cache = Arc::clone(self.fetches.cache());
        let found = blocking(move || {
            if let Some(file) = cache.promote(&digest)? {
                confirm.push(FinishedFile { digest, file, generation, adopted: false });
                return Ok(true);
            }
            let found = local.unrecorded.find(&[digest])?;
            Ok(!adopt(&confirm, &local.blobs, &found, |_| Some(generation)).is_empty())
        });
        found.await.unwrap_or_else(|error| {
            warn!(%digest, %error, "cannot search the disk for an earlier copy");
            false
        })
    }

    /// Processes the results of a task. All blobs of a task that panicked count as failed.
    fn done(&self, done: Result<(task::Id, FetchResults), JoinError>, busy: &mut RunningTasks) {
        let (id, outcomes) = match done {
            Ok((id, outcomes)) => (id, Some(outcomes)),
            Err(error) => {
                error!(%error, "a replication task failed");
                (error.id(), None)
            }
        };
        let Some((class, digests)) = busy.ended(id) else { return };
        let failed = || digests.into_iter().map(|digest| (digest, TransferOutcome::Broken)).collect();
        for (digest, outcome) in outcomes.unwrap_or_else(failed) {
            self.note(&digest, outcome, class == SizeClass::Tiny);
        }
    }

    /// Decides when to try a blob again. `in_batch` is set if it was fetched in a batch.
    fn note(&self, digest: &Digest, outcome: TransferOutcome, in_batch: bool) {
        let now = Instant::now();
        let mut plan = self.inventory.plan();
        match outcome {
            // The location will complete the copy. If it is refused, the blob is checked again.
            TransferOutcome::Sealed(_) | TransferOutcome::Redundant => {
                plan.retry_at(digest, now + self.config.confirm_timeout());
            }
            TransferOutcome::Awaited(pause) => plan.retry_at(digest, now + pause),
            // A batch asks only some nodes. The next attempt is a separate transfer, which asks all.
            TransferOutcome::Lost { .. } | TransferOutcome::Wrong if in_batch => {
                plan.retry(digest, now, |_| Duration::ZERO);
            }
            // A blob that is gone leaves the plan with the announced change: by now, it may have been pushed again.
            TransferOutcome::Gone
            | TransferOutcome::Lost { .. }
            | TransferOutcome::Wrong
            | TransferOutcome::Full
            | TransferOutcome::Broken
            | TransferOutcome::Unwanted
            | TransferOutcome::Stopped => plan.retry(digest, now, |failures| self.config.backoff(failures)),
        }
    }

    fn publish(&self, busy: &RunningTasks) {
        let (queue, bytes) = self.inventory.plan().queued();
        telemetry::queue(queue, bytes, busy.0.len(), self.confirm.len());
    }

    /// Updates the metrics per region on a blocking thread, because that needs a pass over all missing copies.
    async fn publish_regions(&self, gauges: &mut RegionGauges) {
        let (state, inventory) = (self.consensus.local(), Arc::clone(&self.inventory));
        let (now_ms, mut updated) = (self.consensus.time().at_ms, std::mem::take(gauges));
        let publish = move || {
            match state.read(|view| Topology::read(view)) {
                Ok(topology) => updated.publish(&inventory, &topology, now_ms),
                Err(error) => error!(%error, "cannot read the topology"),
            }
            updated
        };
        match task::spawn_blocking(publish).await {
            Ok(updated) => *gauges = updated,
            Err(error) => error!(%error, "cannot compute the metrics per region"),
        }
    }
}

/// The running tasks of the worker, with the blobs of each.
#[derive(Default)]
struct RunningTasks(HashMap<task::Id, (SizeClass, Vec<Digest>)>);

impl RunningTasks {
    fn of(&self, class: SizeClass) -> usize {
        self.0.values().filter(|(of, _)| *of == class).count()
    }

    fn began(&mut self, task: task::Id, class: SizeClass, digests: Vec<Digest>) {
        self.0.insert(task, (class, digests));
    }

    fn ended(&mut self, task: task::Id) -> Option<(SizeClass, Vec<Digest>)> {
        self.0.remove(&task)
    }
}
