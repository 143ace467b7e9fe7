//! Keeps the objects of a bucket in line with the state: deletions, listings, the scrub, conversions, purges and the
//! removal of a bucket that its region has left. One gateway does the periodic work. Two at a time only cost requests.

mod checks;
mod conversion;
mod listing;
mod objects;
mod scrub;
mod uploads;

use super::backlog::BucketBacklog;
use super::clients::BucketClients;
use super::suspects::{SuspectCheck, SuspectReason};
use crate::config::ReplicationConfig;
use crate::disk::confirm::LocationCommitter;
use crate::disk::parts::FetchParts;
use crate::disk::unrecorded::is_collected;
use conversion::{BucketConversion, ConversionPass};
use futures::future::join_all;
use futures::stream::iter;
use futures::{StreamExt, TryStreamExt};
use listing::BucketLister;
use objects::{BucketObjects, BucketUpkeepError, CONCURRENT_REQUESTS, change_storage};
use parking_lot::Mutex;
use portolan_bucket::ObjectKey;
use portolan_meta::id::StoreId;
use portolan_meta::level::BUCKET_OWNERS;
use portolan_meta::outcome::Outcome;
use portolan_meta::placement::Topology;
use portolan_meta::query;
use portolan_meta::recovery::scrub_request;
use portolan_meta::storage::{self, BucketListing, BucketRow, BucketStage, StorageCommand};
use portolan_meta::view::ViewError;
use portolan_oci::Digest;
use portolan_store::{Blobs, ScrubProgress};
use portolan_workers::WorkerSet;
use scrub::ObjectScrub;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tracing::{info, warn};

/// Interval at which the controllers look for work.
const POLL: Duration = Duration::from_secs(1);
/// Shortest interval of the claims of a node that writes objects.
const CLAIM_INTERVAL: Duration = Duration::from_secs(2);
/// Interval of claims without writes. A copy of a running node could take the bucket if it starts within that time.
const IDLE_CLAIM_INTERVAL: Duration = Duration::from_secs(60);
const STOP_TIMEOUT: Duration = Duration::from_secs(3);
/// Number of purged blobs whose deletion a node repeats without a further request.
const MAX_UNERASED: usize = 4_096;
const MAX_REMOVAL_PAUSE: Duration = Duration::from_secs(3_600);

/// The pause until the next step of a controller.
type UpkeepStep = Result<Duration, BucketUpkeepError>;

/// The background work on the buckets of this node's region.
pub(crate) struct BucketUpkeep {
    config: ReplicationConfig,
    clients: Arc<BucketClients>,
    lister: BucketLister,
    scrub: ObjectScrub,
    /// Emptied buckets with orphans that had to stay, each with the time of its listing and the pause after it.
    delayed: Mutex<HashMap<StoreId, (Instant, Duration)>>,
    /// Purged blobs whose deletion a bucket has refused.
    unerased: Mutex<HashSet<Digest>>,
    /// For each bucket and revision of the encryption settings.
    conversions: tokio::sync::Mutex<HashMap<(StoreId, u64), ConversionPass>>,
    pub(crate) backlog: BucketBacklog,
}

impl BucketUpkeep {
    pub(crate) fn start(
        config: &ReplicationConfig,
        clients: &Arc<BucketClients>,
        (blobs, confirm): (&Arc<Blobs>, &Arc<LocationCommitter>),
        workers: &WorkerSet,
    ) -> Arc<Self> {
        let upkeep = Arc::new(Self {
            config: config.clone(),
            clients: Arc::clone(clients),
            lister: BucketLister { parts: FetchParts::new(blobs), confirm: Arc::clone(confirm) },
            scrub: ObjectScrub::new(config.scrub_bytes_per_second),
            delayed: Mutex::default(),
            unerased: Mutex::default(),
            conversions: tokio::sync::Mutex::default(),
            backlog: BucketBacklog::default(),
        });
        workers.controller_of("bucket_deletion", &upkeep, Self::delete_marked);
        workers.controller_of("bucket_listing", &upkeep, Self::list_and_scrub);
        workers.controller_of("bucket_damage", &upkeep, Self::check_accused);
        workers.controller_of("bucket_removal", &upkeep, Self::remove_left);
        workers.controller_of("bucket_conversion", &upkeep, Self::convert);
        workers.controller_of("bucket_claims", &upkeep, Self::claim);
        workers.controller_of("bucket_keys", &upkeep, Self::store_keys);
        workers.controller_of("bucket_uploads", &upkeep, Self::abort_uploads);
        workers.controller_of("bucket_purges", &upkeep, Self::erase_again);
        workers.controller_of("bucket_reads", &upkeep, Self::read_again);
        upkeep
    }

    /// Returns the active bucket, if this node can use it now.
    fn active_bucket(&self) -> Result<Option<BucketObjects<'_>>, ViewError> {
        let is_usable = |store| !self.clients.is_failing(store) && self.clients.consensus.status().leader.is_some();
        let active =
            self.clients.own()?.into_iter().find(|(store, row)| row.stage == BucketStage::Active && is_usable(*store));
        // The probes report a client that cannot be created.
        Ok(active.and_then(|(store, _)| BucketObjects::open(&self.clients, store).ok()))
    }

    async fn claim(self: Arc<Self>) -> UpkeepStep {
        let Some(objects) = self.active_bucket()? else { return Ok(POLL) };
        let (clients, store) = (&self.clients, objects.store);
        let contact = clients.contact(store);
        let is_due = match contact.claimed.filter(|_| clients.has_claimed(store)) {
            None => true,
            Some(_) if clients.level() < BUCKET_OWNERS => false,
            Some(claimed) if contact.written_at > Some(claimed.at) => claimed.at.elapsed() >= CLAIM_INTERVAL,
            Some(claimed) => claimed.at.elapsed() >= IDLE_CLAIM_INTERVAL && !self.assigned_buckets()?.is_empty(),
        };
        if is_due {
            let claimed = clients.claim(store).await.inspect_err(|_| clients.note_failure(store));
            objects.observe("renewal of the marker", claimed.map_err(Into::into))?;
        }
        Ok(POLL)
    }

    async fn store_keys(self: Arc<Self>) -> UpkeepStep {
        let Some(objects) = self.active_bucket()? else { return Ok(POLL) };
        let stored = self.clients.store_keys(objects.store).await;
        objects.observe("update of the data keys", stored.map_err(Into::into)).map(|()| POLL)
    }

    async fn abort_uploads(self: Arc<Self>) -> UpkeepStep {
        let Some(objects) = self.active_bucket()? else { return Ok(POLL) };
        objects.observe("removal of incomplete uploads", objects.abort_own_uploads().await).map(|()| POLL)
    }

    /// Aborts the uploads that the stop of this node has interrupted. Otherwise its next start does.
    pub(crate) async fn abort_at_stop(&self) {
        let interrupted = self.clients.own().unwrap_or_default().into_iter().map(|(store, _)| store);
        for store in interrupted.filter(|store| self.clients.contact(*store).open_uploads > 0) {
            let abort = async { BucketObjects::open(&self.clients, store)?.abort_uploads(&|_| false).await };
            if !matches!(timeout(STOP_TIMEOUT, abort).await, Ok(Ok(None))) {
                warn!("cannot abort the uploads to the bucket; the next start does");
            }
        }
    }

    async fn read_again(self: Arc<Self>) -> UpkeepStep {
        let reads = checks::run_due(&self.clients, SuspectReason::ReadFailed).await;
        let uploads = checks::run_due(&self.clients, SuspectReason::UploadedAgain).await;
        reads.and(uploads).map(|()| POLL)
    }

    /// Drops the location of an object that cannot replace an upload of its blob. Returns false if the server has left
    /// that open.
    pub(crate) async fn drop_if_unusable(&self, store: StoreId, key: ObjectKey) -> Result<bool, BucketUpkeepError> {
        let check = SuspectCheck { store, key, reason: SuspectReason::UploadedAgain, offset: 0 };
        checks::run(&self.clients, check, self.clients.contact(store).is_unreadable).await
    }

    /// Returns the buckets whose periodic work this node does now.
    fn assigned_buckets(&self) -> Result<Vec<(BucketObjects<'_>, BucketRow)>, BucketUpkeepError> {
        let (mut buckets, consensus) = (self.clients.own()?, &self.clients.consensus);
        if buckets.is_empty() || consensus.status().leader.is_none() {
            return Ok(Vec::new());
        }
        let topology = consensus.local().read(Topology::read)?;
        buckets.retain(|(store, row)| {
            let elected = topology.elect_gateway(&Digest::sha256_of(row.url.as_bytes()), *store, &[]);
            // No node probes an emptied bucket, so its failures may be outdated.
            let is_emptied = row.stage == BucketStage::Emptied;
            elected
                .map_or(is_emptied, |node| node == consensus.node() && (is_emptied || !self.clients.is_failing(*store)))
        });
        buckets.into_iter().map(|(store, row)| Ok((BucketObjects::open(&self.clients, store)?, row))).collect()
    }

    async fn delete_marked(self: Arc<Self>) -> UpkeepStep {
        let buckets = self.assigned_buckets()?;
        let results = join_all(buckets.iter().map(|(objects, _)| objects.delete_marked())).await;
        let observed = buckets.iter().zip(results).map(|((objects, _), result)| objects.observe("deletion", result));
        observed.fold(Ok(()), Result::and).map(|()| self.config.reclaim())
    }

    async fn list_and_scrub(self: Arc<Self>) -> UpkeepStep {
        let (consensus, mut pause) = (&self.clients.consensus, POLL);
        for (objects, row) in self.assigned_buckets()? {
            let last = objects.details()?.listing;
            let (at_ms, epoch) = (consensus.time().at_ms, consensus.status().epoch);
            let mut next = BucketListing { index: objects.applied(), at_ms, epoch, ..last };
            if let Some(request_ms) = self.open_request(objects.store, &row)? {
                if self.scrub.advance(&objects, request_ms).await? {
                    next.scrubbed_ms = request_ms;
                }
                pause = Duration::ZERO;
            }
            let has_changed = epoch != last.epoch || last.index < row.revision;
            let is_due = has_changed || at_ms.abs_diff(last.at_ms) >= self.config.bucket_list_ms;
            if row.has_objects() && (is_due || next.scrubbed_ms != last.scrubbed_ms) {
                let raise = |listing| StorageCommand::RaiseFloor { store: objects.store, floor: last.index, listing };
                change_storage(&self.clients, raise(None)).await?;
                objects.observe("listing", self.lister.list(&objects, false).await)?;
                change_storage(&self.clients, raise(Some(next))).await?;
                // Somebody may have deleted the data keys too.
                self.clients.update(objects.store, |contact| contact.doubts_keys = true);
            }
        }
        Ok(pause)
    }

    async fn convert(self: Arc<Self>) -> UpkeepStep {
        let mut passes = self.conversions.lock().await;
        // A step continues to the end of a pass, so that an error in each pass counts as a lasting one.
        loop {
            for (store, _) in self.clients.own()? {
                if let Some(conversion) = BucketConversion::of(&self.clients, store)? {
                    conversion.report_writes(&self.clients, store).await?;
                }
            }
            let mut continues = false;
            for (objects, row) in &self.assigned_buckets()? {
                let conversion = BucketConversion::of(&self.clients, objects.store)?;
                let Some(conversion) = conversion.filter(|_| row.has_objects()) else { continue };
                passes.retain(|(_, revision), _| *revision == conversion.revision);
                let pass = passes.entry((objects.store, conversion.revision)).or_default();
                continues |= match conversion.advance(pass, (objects, row), &self.lister).await {
                    // The failure of a page shows at the end of its pass.
                    Ok(true) => true,
                    ended => objects.observe("conversion", ended)?,
                };
            }
            if !continues {
                return Ok(POLL);
            }
        }
    }

    /// Returns the time of a request for a scrub that a bucket still needs. One from before a move does not apply.
    fn open_request(&self, store: StoreId, row: &BucketRow) -> Result<Option<u64>, ViewError> {
        self.clients.consensus.local().read(|view| {
            let served_ms = storage::details(view, store)?.listing.scrubbed_ms.max(row.moving_since.1);
            let request_ms = scrub_request(view)?.map(|request| request.requested_ms);
            Ok(request_ms.filter(|request_ms| *request_ms > served_ms && row.has_objects()))
        })
    }

    /// Adds the objects that this node has hashed to the scrub of its disk. Another node may take that work over, so a
    /// request is open on all of them until it is done.
    pub(crate) fn with_objects(&self, mut progress: ScrubProgress) -> ScrubProgress {
        for (store, row) in self.clients.own().unwrap_or_default() {
            if !matches!(self.open_request(store, &row), Ok(None)) {
                (progress.is_running, progress.served_ms) = (true, 0);
            }
            self.scrub.add_to(store, &mut progress);
        }
        progress
    }

    async fn check_accused(self: Arc<Self>) -> UpkeepStep {
        checks::run_due(&self.clients, SuspectReason::SeemsDamaged).await.map(|()| POLL)
    }

    async fn remove_left(self: Arc<Self>) -> UpkeepStep {
        let consensus = &self.clients.consensus;
        for (store, row) in consensus.local().read(query::stores)? {
            let is_abandoned = row.bucket().is_some_and(|row| row.stage == BucketStage::Abandoned);
            if is_abandoned && consensus.status().leader == Some(consensus.node()) {
                self.remove_rows(store).await?;
            }
        }
        for (objects, row) in self.assigned_buckets()? {
            let delay = self.delayed.lock().get(&objects.store).copied();
            if row.stage == BucketStage::Active
                || delay.is_some_and(|(at, pause)| at.elapsed() < pause)
                || !objects.copies(None, 1).await?.is_empty()
            {
                continue;
            }
            if row.stage == BucketStage::Leaving {
                change_storage(&self.clients, StorageCommand::MarkEmptied { store: objects.store }).await?;
            }
            if objects.observe("cleanup", self.clean_up(&objects).await)? {
                self.remove_rows(objects.store).await?;
                info!(bucket = row.url, "the region has left a bucket");
            } else {
                warn!(bucket = row.url, "cannot leave the bucket yet, because it has orphans that may be needed");
                let pause = delay.map_or(POLL, |(_, pause)| MAX_REMOVAL_PAUSE.min(2 * pause));
                self.delayed.lock().insert(objects.store, (Instant::now(), pause));
            }
        }
        Ok(POLL)
    }

    /// Deletes the orphans and the marker of an emptied bucket. Returns false if orphans have to stay.
    async fn clean_up(&self, objects: &BucketObjects<'_>) -> Result<bool, BucketUpkeepError> {
        match self.clients.own_marker(objects.store).await {
            // An earlier attempt has deleted the marker, or the prefix has a new owner.
            Err(error) if error.is_not_owner() => return Ok(true),
            marker => marker?,
        };
        if self.lister.list(objects, true).await? > 0 {
            return Ok(false);
        }
        objects.delete_all_versions().await?;
        // Refused if another node has removed the bucket, which the region may have been given again since.
        let confirm = StorageCommand::RaiseFloor { store: objects.store, floor: 0, listing: None };
        change_storage(&self.clients, confirm).await?;
        objects.bucket.delete_marker().await?;
        Ok(true)
    }

    async fn remove_rows(&self, store: StoreId) -> Result<(), BucketUpkeepError> {
        while change_storage(&self.clients, StorageCommand::Remove { store }).await? == Outcome::MoreToDo {}
        Ok(())
    }

    /// Deletes all objects of collected blobs, and returns the blobs that still have some. Each full node does this,
    /// because nodes that disagree about the elected one would confirm a purge that none has carried out.
    pub(crate) async fn erase(&self, digests: &[Digest]) -> Result<Vec<Digest>, BucketUpkeepError> {
        let mut remaining: Vec<_> =
            digests.iter().copied().filter(|digest| self.clients.is_writing(|key| key.digest == *digest)).collect();
        for (store, _) in self.clients.own()? {
            if digests.is_empty() || self.clients.is_failing(store) {
                return Ok(digests.to_vec());
            }
            let objects = BucketObjects::open(&self.clients, store)?;
            let erased = objects.observe("purge", erase_objects(&objects, digests).await);
            remaining.extend(erased.inspect_err(|_| self.note_unerased(digests))?);
        }
        Ok(remaining)
    }

    fn note_unerased(&self, digests: &[Digest]) {
        let mut unerased = self.unerased.lock();
        let room = MAX_UNERASED.saturating_sub(unerased.len());
        unerased.extend(digests.iter().take(room));
    }

    /// Repeats refused purges, so that their warning lasts as long as its cause.
    async fn erase_again(self: Arc<Self>) -> UpkeepStep {
        let digests = Vec::from_iter(std::mem::take(&mut *self.unerased.lock()));
        if !digests.is_empty() {
            self.erase(&digests).await?;
        }
        Ok(POLL)
    }
}

/// Deletes the objects, parts and versions of collected blobs. Returns the blobs that were pushed again.
async fn erase_objects(objects: &BucketObjects<'_>, digests: &[Digest]) -> Result<Vec<Digest>, BucketUpkeepError> {
    let is_doomed = |key: &ObjectKey| is_collected(&objects.clients.consensus, &key.digest, true);
    objects.check_marker().await?;
    objects.abort_uploads(&|key| digests.contains(&key.digest) && is_doomed(key)).await?;
    let folders: Vec<_> = digests.iter().map(|digest| objects.keys_of(*digest)).collect();
    let keys = iter(folders).buffer_unordered(CONCURRENT_REQUESTS).try_concat().await?;
    let (doomed, pushed_again): (Vec<_>, Vec<_>) = keys.into_iter().partition(is_doomed);
    objects.discard(&doomed).await?;
    if objects.bucket.is_versioned().await? {
        let versions: Vec<_> =
            digests.iter().map(|digest| objects.bucket.delete_versions(Some(*digest), &is_doomed)).collect();
        iter(versions).buffer_unordered(CONCURRENT_REQUESTS).try_collect::<()>().await?;
    }
    Ok(pushed_again.iter().map(|key| key.digest).collect())
}
