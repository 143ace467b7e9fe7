//! Keeps the objects of a bucket in line with the state: deletions, listings, the scrub, conversions, purges and the
//! removal of a bucket that its region has left. One gateway does the periodic work. Two at a time only cost requests.

mod conversion;
mod listing;
mod objects;
mod scrub;

use super::backlog::BucketBacklog;
use super::clients::BucketClients;
use crate::config::ReplicationConfig;
use crate::confirm::LocationCommitter;
use crate::parts::FetchParts;
use crate::unrecorded::is_collected;
use conversion::{BucketConversion, ConversionPass};
use futures::future::join_all;
use futures::stream::iter;
use futures::{StreamExt, TryStreamExt};
use listing::BucketLister;
use objects::{BucketObjects, BucketUpkeepError, CONCURRENT_REQUESTS, change_storage};
use parking_lot::Mutex;
use portolan_bucket::ObjectKey;
use portolan_meta::id::{FileId, StoreId};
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
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tracing::{info, warn};

/// Interval at which the controllers look for work.
const POLL: Duration = Duration::from_secs(1);
const MAX_REMOVAL_PAUSE: Duration = Duration::from_secs(3_600);

/// The pause until the next step of a controller.
type UpkeepStep = Result<Duration, BucketUpkeepError>;

/// The background work on the buckets of this node's region.
pub(crate) struct BucketUpkeep {
    config: ReplicationConfig,
    clients: Arc<BucketClients>,
    lister: BucketLister,
    scrub: ObjectScrub,
    /// When accused objects were last checked. Reads cost money, so further accusations are ignored for a while.
    checked: Mutex<HashMap<FileId, Instant>>,
    /// Emptied buckets with orphans that had to stay, each with the time of its listing and the pause after it.
    delayed: Mutex<HashMap<StoreId, (Instant, Duration)>>,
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
            checked: Mutex::default(),
            delayed: Mutex::default(),
            conversions: tokio::sync::Mutex::default(),
            backlog: BucketBacklog::default(),
        });
        workers.controller_of("bucket_deletion", &upkeep, Self::delete_marked);
        workers.controller_of("bucket_listing", &upkeep, Self::list_and_scrub);
        workers.controller_of("bucket_damage", &upkeep, Self::check_accused);
        workers.controller_of("bucket_removal", &upkeep, Self::remove_left);
        workers.controller_of("bucket_conversion", &upkeep, Self::convert);
        upkeep
    }

    /// Returns the buckets that this node may contact.
    fn own_buckets(&self) -> Result<Vec<(StoreId, BucketRow)>, ViewError> {
        let mut buckets =
            self.clients.consensus.local().read(|view| storage::buckets(view, &self.clients.me.region))?;
        buckets.retain(|(store, _)| self.clients.row(*store).is_some());
        Ok(buckets)
    }

    /// Returns the buckets whose periodic work this node does now.
    fn assigned_buckets(&self) -> Result<Vec<(BucketObjects<'_>, BucketRow)>, BucketUpkeepError> {
        let (mut buckets, consensus) = (self.own_buckets()?, &self.clients.consensus);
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
        results.into_iter().collect::<Result<(), _>>().map(|()| self.config.reclaim())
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
            let is_due = at_ms.abs_diff(last.at_ms) >= self.config.bucket_list_ms || epoch != last.epoch;
            if row.has_objects() && (is_due || next.scrubbed_ms != last.scrubbed_ms) {
                let raise = |listing| StorageCommand::RaiseFloor { store: objects.store, floor: last.index, listing };
                change_storage(&self.clients, raise(None)).await?;
                self.lister.list(&objects, false).await?;
                change_storage(&self.clients, raise(Some(next))).await?;
            }
        }
        Ok(pause)
    }

    async fn convert(self: Arc<Self>) -> UpkeepStep {
        let mut passes = self.conversions.lock().await;
        // A step continues to the end of a pass, so that an error in each pass counts as a lasting one.
        loop {
            for (store, _) in self.own_buckets()? {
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
                continues |= conversion.advance(pass, (objects, row), &self.lister).await?;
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
        for (store, row) in self.own_buckets().unwrap_or_default() {
            if !matches!(self.open_request(store, &row), Ok(None)) {
                (progress.is_running, progress.served_ms) = (true, 0);
            }
            self.scrub.add_to(store, &mut progress);
        }
        progress
    }

    async fn check_accused(self: Arc<Self>) -> UpkeepStep {
        let pause = Duration::from_millis(self.config.accusation_pause_ms);
        self.checked.lock().retain(|_, at| at.elapsed() < pause);
        for (store, digest, id) in self.clients.accused() {
            if !self.clients.is_failing(store)
                && !self.checked.lock().contains_key(&id)
                && let Ok(objects) = BucketObjects::open(&self.clients, store)
            {
                match objects.drop_if_damaged(ObjectKey::blob(digest, id)).await {
                    Ok(_) => self.checked.lock().extend([(id, Instant::now())]),
                    Err(error) => warn!(%digest, %error, "cannot verify an object; the next read reports it again"),
                }
            }
            self.clients.acquit(id);
        }
        Ok(POLL)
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
            // Otherwise an earlier attempt has deleted the marker, and the prefix may have a new owner.
            let marker = objects.bucket.marker().await?;
            if marker.is_some_and(|marker| marker.cluster_id == consensus.cluster_id() && marker.region == row.region) {
                if self.lister.list(&objects, true).await? > 0 {
                    warn!(bucket = row.url, "cannot leave the bucket yet, because it has orphans that may be needed");
                    let pause = delay.map_or(POLL, |(_, pause)| MAX_REMOVAL_PAUSE.min(2 * pause));
                    self.delayed.lock().insert(objects.store, (Instant::now(), pause));
                    continue;
                }
                // Refused if another node has removed the bucket, which the region may have been given again since.
                let confirm = StorageCommand::RaiseFloor { store: objects.store, floor: 0, listing: None };
                change_storage(&self.clients, confirm).await?;
                objects.bucket.delete_marker().await?;
            }
            self.remove_rows(objects.store).await?;
            info!(bucket = row.url, "the region has left a bucket");
        }
        Ok(POLL)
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
        for (store, _) in self.own_buckets()? {
            if digests.is_empty() || self.clients.is_failing(store) {
                return Ok(digests.to_vec());
            }
            let objects = BucketObjects::open(&self.clients, store)?;
            objects.check_marker().await?;
            let folders: Vec<_> = digests.iter().map(|digest| objects.keys_of(*digest)).collect();
            let keys = iter(folders).buffer_unordered(CONCURRENT_REQUESTS).try_concat().await?;
            let (doomed, pushed_again): (Vec<_>, Vec<_>) =
                keys.into_iter().partition(|key| is_collected(&self.clients.consensus, &key.digest, true));
            objects.discard(&doomed).await?;
            remaining.extend(pushed_again.iter().map(|key| key.digest));
        }
        Ok(remaining)
    }
}
