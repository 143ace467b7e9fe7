//! The handle for the crates above, which owns all tasks of this one.

use crate::buckets::clients::BucketClients;
use crate::buckets::upkeep::BucketUpkeep;
use crate::buckets::writer::ObjectWriter;
use crate::config::ReplicationConfig;
use crate::copying::batch::BatchFetcher;
use crate::copying::durability;
use crate::copying::late::LateCopies;
use crate::copying::mirrored::MirroredCopies;
use crate::copying::worker::ReplicationWorker;
use crate::deltas::{Deltas, NearbyBlobs};
use crate::disk::arrival::ArrivingBlobs;
use crate::disk::body::OpenedBlob;
use crate::disk::cache::BlobCache;
use crate::disk::confirm::LocationCommitter;
use crate::disk::local::LocalFiles;
use crate::disk::missing_files::MissingFiles;
use crate::disk::parts::FetchParts;
use crate::disk::scrub::ScrubWorker;
use crate::error::{BlobOpenError, DurabilityError};
use crate::fetch::Fetches;
use crate::holders::{BlobRecord, Holders};
use crate::locality::NodeLocality;
use crate::planning::inventory::CopyInventory;
use crate::planning::observed::{ObservedStates, observed_states};
use crate::serving::duplicate::DuplicateCheck;
use crate::serving::open::Opener;
use crate::serving::passthrough::PassthroughReads;
use crate::serving::prefetch::LayerPrefetcher;
use crate::serving::ranged::RangeReads;
use crate::serving::read_ahead::ReadAheadBudget;
use crate::serving::serve::BlobReadHandler;
use crate::sources::bandwidth::BandwidthLimiter;
use crate::sources::chunk_sums::ChunkSumsLookup;
use crate::sources::source::SourceClient;
use crate::status::{BlobFault, Exposure, FetchStatus, ReplicationStatus, UnreadableBlobs};
use crate::telemetry;
use crate::upkeep::conversion::{ConversionBacklog, DiskConversion, follow_settings};
use crate::upkeep::erase::BlobEraser;
use crate::upkeep::lost_keys::LostKeys;
use crate::upkeep::reclaim::ReclaimWorker;
use crate::upkeep::sweep::SweepWorker;
use bytes::Bytes;
use futures::FutureExt;
use portolan_consensus::Consensus;
use portolan_meta::id::{NodeId, StoreId};
use portolan_meta::placement::Topology;
use portolan_meta::row::Location;
use portolan_meta::view::ViewError;
use portolan_oci::{Digest, RepoName};
use portolan_peer::{BlobHandler, PeerError, Peers, QuestionHandlers};
use portolan_store::{Blobs, ScrubProgress, StoredFile};
use portolan_workers::WorkerSet;
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{error, warn};

/// Creates the parts that find and fetch blobs, and read them for clients and for other nodes.
fn readers(
    config: &ReplicationConfig,
    (blobs, peers, buckets): (&Arc<Blobs>, &Arc<Peers>, &Arc<BucketClients>),
    (confirm, upkeep): (&Arc<LocationCommitter>, &Arc<BucketUpkeep>),
    owner: &(TaskTracker, CancellationToken),
) -> (Arc<BlobReadHandler>, Arc<SourceClient>) {
    let (me, consensus) = (&buckets.me, &buckets.consensus);
    let inventory = CopyInventory::new(config, me, blobs);
    let bandwidth = BandwidthLimiter::new(config, me.region.clone(), Arc::clone(consensus));
    let holders = Arc::new(Holders::new(config, me.clone(), Arc::clone(consensus), Arc::clone(peers)));
    let (buckets, callers) = (|| Arc::clone(buckets), Arc::clone(peers));
    let tables = Arc::new(ChunkSumsLookup::new(buckets(), Arc::clone(&holders), callers, config.open_timeout()));
    let sources = Arc::new(SourceClient::new(config, Arc::clone(&holders), (Arc::clone(peers), buckets()), bandwidth));
    let local = LocalFiles::new(config, me.node.into(), Arc::clone(blobs), Arc::clone(consensus), owner.clone());
    let region = NearbyBlobs {
        name: me.region.clone(),
        consensus: Arc::clone(consensus),
        holders: Arc::clone(&holders),
        sources: Arc::clone(&sources),
        local: Arc::clone(&local),
        cache: BlobCache::new(&me.region, blobs, consensus),
    };
    let (deltas, parts) = (Deltas::new(config, region, owner.clone()), FetchParts::new(blobs));
    let fetches = Fetches::new(config, deltas, Arc::clone(&tables), parts, Arc::clone(confirm), owner.clone());
    let budget = ReadAheadBudget::new(config.max_cold_bytes);
    let ranges =
        RangeReads::new(budget.clone(), Arc::clone(&sources), Arc::clone(&tables), Arc::clone(&fetches), owner.clone());
    let passthrough = Arc::new(PassthroughReads::new(config, budget, Arc::clone(&sources), owner.1.clone()));
    let eraser = BlobEraser::new((blobs, consensus), (&fetches, confirm), upkeep);
    let opener = Opener::new(Arc::clone(&holders), Arc::clone(&local), Arc::clone(&fetches), passthrough, ranges);
    let (buckets, permits) = (buckets(), Arc::new(Semaphore::new(config.max_served)));
    let serve = BlobReadHandler { opener, holders, local, fetches, eraser, inventory, buckets, tables, permits };
    (Arc::new(serve), sources)
}

/// Starts the tasks that take the files of transfers: they record them, or keep them in the cache.
fn keep_finished_files(
    config: &ReplicationConfig,
    confirm: &Arc<LocationCommitter>,
    cache: &Arc<BlobCache>,
    workers: &WorkerSet,
) {
    for _ in 0..config.confirmations.max(1) {
        workers.spawn("locations", Arc::clone(confirm).run(workers.stop().clone()));
    }
    let name = if cache.is_edge { "edge_cache" } else { "bucket_cache" };
    workers.spawn(name, Arc::clone(cache).run(config.rescan(), workers.stop().clone()));
}

/// Replication of blobs between nodes.
pub struct Replication {
    consensus: Arc<Consensus>,
    holders: Arc<Holders>,
    opener: Arc<Opener>,
    serve: Arc<BlobReadHandler>,
    fetches: Arc<Fetches>,
    confirm: Arc<LocationCommitter>,
    upkeep: Arc<BucketUpkeep>,
    inventory: Arc<CopyInventory>,
    scrub: Arc<ScrubWorker>,
    conversion: Arc<DiskConversion>,
    duplicates: DuplicateCheck,
    late: Arc<LateCopies>,
    lost_keys: Arc<LostKeys>,
    missing_files: Arc<MissingFiles>,
    tasks: TaskTracker,
    /// Takes the files of mirrors.
    pub mirrored: Arc<MirroredCopies>,
    /// Fetches layers ahead of a cold pull.
    pub prefetcher: LayerPrefetcher,
    /// The background work.
    pub workers: WorkerSet,
}

impl Replication {
    /// Starts the worker and all other background tasks on the current runtime. [`Replication::shutdown`] ends them.
    #[must_use]
    pub fn start(
        config: ReplicationConfig,
        me: NodeLocality,
        blobs: Arc<Blobs>,
        consensus: Arc<Consensus>,
        peers: Arc<Peers>,
    ) -> Arc<Self> {
        follow_settings(&blobs, &consensus);
        telemetry::describe(peers.members().iter().map(|member| member.node));
        let store = StoreId::from(me.node);
        let stop = CancellationToken::new();
        let tasks = TaskTracker::new();
        let workers = WorkerSet::new(&stop);
        let confirm = LocationCommitter::new(&config, store, Arc::clone(&blobs), Arc::clone(&consensus));
        let buckets = BucketClients::new(&config, &me, &consensus, blobs.keyring());
        let upkeep = BucketUpkeep::start(&config, &buckets, (&blobs, &confirm), &workers);
        let (serve, sources) =
            readers(&config, (&blobs, &peers, &buckets), (&confirm, &upkeep), &(tasks.clone(), stop.clone()));
        let BlobReadHandler { opener, holders, local, fetches, inventory, .. } = BlobReadHandler::clone(&serve);
        keep_finished_files(&config, &confirm, fetches.cache(), &workers);
        let reclaim = ReclaimWorker::new(&config, store, (&inventory, &confirm, fetches.cache()), (&blobs, &buckets));
        let mirrored = MirroredCopies::new(&consensus, &peers, &sources.bandwidth, &confirm, &fetches);
        let sweep = SweepWorker::new(&config, me, (&blobs, &consensus), (&fetches, &confirm));
        let scrub = ScrubWorker::new(&config, store, (&blobs, &consensus), &local);
        let conversion = DiskConversion::start(&config, (&blobs, &consensus), &local, (&workers, &stop));
        let batches = BatchFetcher::new(blobs, &local.unrecorded, &holders, sources, &fetches, &confirm);
        let worker = Arc::new(ReplicationWorker {
            config,
            inventory: Arc::clone(&inventory),
            local: Arc::clone(&local),
            mirrored: Arc::clone(&mirrored),
            consensus: Arc::clone(&consensus),
            holders: Arc::clone(&holders),
            fetches: Arc::clone(&fetches),
            batches,
            confirm: Arc::clone(&confirm),
            objects: ObjectWriter::start(&buckets, opener.clone(), &holders, &peers, &workers),
            stop: stop.clone(),
        });
        workers.spawn("reclaim", reclaim.run(stop.clone()));
        workers.spawn("file_sweep", sweep.run(stop.clone()));
        workers.spawn("scrub", Arc::clone(&scrub).run(stop.clone()));
        worker.start(&workers);
        Arc::new(Self {
            late: Arc::new(LateCopies { worker, peers: Arc::clone(&peers) }),
            duplicates: DuplicateCheck { serve: Arc::clone(&serve), upkeep: Arc::clone(&upkeep), peers },
            lost_keys: LostKeys::start(&local.blobs, &buckets, &workers),
            missing_files: MissingFiles::start(&consensus, &local, &inventory, &workers),
            prefetcher: LayerPrefetcher::new(&holders, &fetches, &tasks),
            consensus,
            holders,
            opener,
            serve,
            fetches,
            confirm,
            upkeep,
            inventory,
            scrub,
            conversion,
            tasks,
            mirrored,
            workers,
        })
    }

    /// Returns what this node still has to encrypt or decrypt on its disk.
    #[must_use]
    pub fn disk_backlog(&self) -> ConversionBacklog {
        self.conversion.backlog()
    }

    /// Opens a blob, or the bytes `range` of it (half open, within the blob), on this node or another. Without a range,
    /// a missing blob is fetched completely and stored. With a range, its bytes are fetched before all others. Returns
    /// once the first bytes arrive.
    ///
    /// # Errors
    /// See [`BlobOpenError`].
    pub async fn open(&self, digest: &Digest, range: Option<Range<u64>>) -> Result<OpenedBlob, BlobOpenError> {
        self.opener.open(digest, None, range, false).await
    }

    /// [`Self::open`] for a caller that has just read the record of the blob, so that it is not read again.
    ///
    /// # Errors
    /// See [`BlobOpenError`].
    pub async fn open_recorded(
        &self,
        digest: &Digest,
        record: BlobRecord,
        range: Option<Range<u64>>,
    ) -> Result<OpenedBlob, BlobOpenError> {
        self.opener.open(digest, Some(record), range, false).await
    }

    /// See [`Blobs::verifies_each_read`].
    #[must_use]
    pub fn verifies_each_read(&self) -> bool {
        self.serve.local.blobs.verifies_each_read()
    }

    /// Opens a whole blob whose bytes the caller has in memory, and has verified against the digest.
    #[must_use]
    pub fn open_in_memory(&self, bytes: Bytes) -> OpenedBlob {
        self.opener.open_in_memory(bytes)
    }

    /// Reports that this node has read wrong bytes from its own copy of a blob. It verifies the recorded file soon, and
    /// replaces it if it is damaged. It deletes a cached file immediately.
    pub fn report_damage(&self, digest: &Digest) {
        match self.opener.replace_damaged(digest) {
            Ok(files) => {
                let files = files.unwrap_or(0);
                warn!(%digest, files, "a local file does not match its digest; the node verifies its recorded files");
            }
            Err(error) => error!(%digest, %error, "cannot read the copies of a damaged blob"),
        }
    }

    /// Waits until each blob satisfies the ack policy of the repository for a push through this node, according to the
    /// state of this node.
    ///
    /// # Errors
    /// See [`DurabilityError`].
    pub async fn wait_durable(
        &self,
        repo: &RepoName,
        digests: &[Digest],
        deadline: Instant,
    ) -> Result<(), DurabilityError> {
        let node = self.consensus.node();
        tokio::select! {
            result = durability::wait_durable(&self.consensus, node, repo, digests, deadline) => result,
            Err(error) = self.late.request(repo, digests, deadline).boxed() => Err(error.into()),
            () = self.workers.stop().cancelled() => Err(DurabilityError::Stopped),
        }
    }

    /// Deletes what is left on this node of blobs that the cluster has collected: unrecorded and damaged files, and
    /// partial files of transfers. Returns the blobs of which something remains, because another task still uses it or
    /// is deleting it. Repeat the call for them.
    ///
    /// # Errors
    /// [`PeerError::Stopped`].
    pub async fn erase(&self, digests: Vec<Digest>) -> Result<Vec<Digest>, PeerError> {
        self.workers.stop().run_until_cancelled(self.serve.eraser.erase(digests)).await.ok_or(PeerError::Stopped)
    }

    /// Returns this node's estimate of the cluster time, in milliseconds since the Unix epoch. The state's clock may be
    /// far behind on a node that is cut off.
    #[must_use]
    pub fn now_ms(&self) -> u64 {
        self.consensus.time().at_ms
    }

    /// Whether one of these copies is on this node, or in a store that is not down. Reads nothing for an own copy.
    ///
    /// # Errors
    /// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
    pub fn has_live_copy(&self, copies: &[Location]) -> Result<bool, ViewError> {
        let own = StoreId::from(self.consensus.node());
        if copies.iter().any(|copy| copy.store == own) {
            return Ok(true);
        }
        let topology = self.consensus.local().read(|view| Topology::read(view))?;
        Ok(copies.iter().any(|copy| topology.serves(copy.store)))
    }

    /// Whether this node knows that none of the copies of a blob can be read: the server refuses them, or their key is
    /// lost.
    #[must_use]
    pub fn is_unreadable(&self, digest: &Digest, copies: &[Location]) -> bool {
        let is_unreadable = |copy: &Location| {
            (copy.store.is_bucket() && self.buckets().is_unreadable(*digest, copy.file))
                || self.lost_keys.is_locked(digest, copy.store, copy.file)
        };
        !copies.is_empty() && copies.iter().all(is_unreadable)
    }

    /// Whether a copy of a blob is recorded on this node, and its file is missing or has a wrong length.
    pub async fn has_lost_copy(&self, digest: &Digest, blob: &BlobRecord) -> bool {
        let own = StoreId::from(self.consensus.node());
        let Some(copy) = blob.locations.iter().find(|copy| copy.store == own) else { return false };
        self.serve.local.is_lost(*digest, blob.size, copy.file).await
    }

    /// Drops the recorded copies of a blob that are missing or unreadable, before the commit of an upload. Copies at
    /// other nodes are verified in the background.
    pub async fn verify_recorded(&self, upload: &StoredFile) {
        if let Err(error) = Box::pin(self.duplicates.run(upload)).await {
            error!(digest = %upload.digest, %error, "cannot read the copies of an uploaded blob");
        }
    }

    /// Says so if this node lacks the data key of its copies or of new ones.
    #[must_use]
    pub fn lost_key(&self) -> Option<BlobFault> {
        self.lost_keys.fault()
    }

    /// The region of this node.
    #[must_use]
    pub fn region(&self) -> &str {
        &self.serve.buckets.me.region
    }

    /// The buckets of this node's region.
    #[must_use]
    pub fn buckets(&self) -> &BucketClients {
        &self.serve.buckets
    }

    /// Returns the handler for blob calls of other nodes.
    #[must_use]
    pub fn blob_handler(&self) -> Arc<dyn BlobHandler> {
        Arc::clone(&self.serve) as Arc<dyn BlobHandler>
    }

    /// Adds the questions of other nodes.
    pub fn answer(&self, handlers: &mut QuestionHandlers) {
        self.mirrored.answer(handlers);
        self.late.answer(handlers);
        ObjectWriter::answer(&self.serve.buckets, handlers);
    }

    fn topology(&self) -> Topology {
        self.consensus.local().read(|view| Topology::read(view)).unwrap_or_else(|error| {
            error!(%error, "cannot read the topology");
            Topology::default()
        })
    }

    /// Returns the blobs that the loss of one region would take now, and those that cannot be read, as far as this node
    /// knows. Reads the state.
    #[must_use]
    pub fn exposure(&self) -> Exposure {
        let observed = observed_states(&self.consensus).unwrap_or_else(|error| {
            error!(%error, "cannot read the nodes from the state");
            ObservedStates::new()
        });
        self.inventory.exposure(&self.topology().with_observed(observed))
    }

    /// Returns the blobs that cannot be read now, as far as this node knows. Cheaper than [`Self::exposure`], for
    /// frequent callers.
    #[must_use]
    pub fn unreadable_blobs(&self) -> UnreadableBlobs {
        self.inventory.exposed().unreadable_blobs()
    }

    /// Counts how often a blob has lost its last copy since the start of this node. Unlike the number of such blobs, it
    /// also shows a loss while another blob is repaired.
    #[must_use]
    pub fn lost_blobs(&self) -> u64 {
        self.inventory.exposed().losses()
    }

    /// Returns some of the blobs that the loss of a region would take, oldest first.
    #[must_use]
    pub fn only_in(&self, region: &str, limit: usize) -> Vec<Digest> {
        self.inventory.exposed().only_in(region, limit)
    }

    /// Returns some of the unreachable blobs with copies in a region, oldest first.
    #[must_use]
    pub fn unreachable_in(&self, region: &str, limit: usize) -> Vec<Digest> {
        self.inventory.exposed().unreachable_in(region, limit)
    }

    /// Returns some of the blobs without any copy.
    #[must_use]
    pub fn damaged(&self, limit: usize) -> Vec<Digest> {
        self.inventory.exposed().damaged(limit)
    }

    /// Returns the running transfers of these blobs to this node.
    #[must_use]
    pub fn transfers(&self, digests: &[Digest]) -> Vec<FetchStatus> {
        let mut running = self.fetches.status();
        running.retain(|fetch| digests.contains(&fetch.digest));
        running
    }

    /// Returns all nodes in the order in which a reader in a region would try them. The distances are those reported by
    /// the nodes of that region, and the health is that seen by this node.
    #[must_use]
    pub fn order(&self, region: &str) -> Vec<NodeId> {
        self.holders.order(region).unwrap_or_else(|error| {
            error!(%error, "cannot read the nodes from the state");
            Vec::new()
        })
    }

    /// Returns the running transfers and the missing copies at this moment.
    #[must_use]
    pub fn status(&self) -> ReplicationStatus {
        let topology = self.topology();
        let (queue, queue_bytes) = self.inventory.plan().queued();
        ReplicationStatus {
            queue,
            queue_bytes,
            in_flight: self.fetches.status(),
            unconfirmed: self.confirm.len(),
            missing: self.inventory.regions(&topology),
            lags: self.inventory.lags(&topology, self.consensus.time().at_ms),
            incomplete: self.inventory.incomplete(),
        }
    }

    /// Returns the number and bytes of the blobs that this node lacks and does not fetch yet. Cheaper than
    /// [`Self::status`], for frequent callers.
    #[must_use]
    pub fn queued(&self) -> (usize, u64) {
        self.inventory.plan().queued()
    }

    /// Returns how many recorded files were missing on this node, until it has fetched what it lacks.
    #[must_use]
    pub fn missing_files(&self) -> u64 {
        self.missing_files.count()
    }

    /// Returns how far this node has checked its copies of all blobs.
    #[must_use]
    pub fn scrub_progress(&self) -> ScrubProgress {
        self.upkeep.with_objects(self.scrub.progress())
    }

    /// Returns the number of running transfers.
    #[must_use]
    pub fn fetching(&self) -> usize {
        self.fetches.status().len()
    }

    /// Stops all transfers, whose partial files remain for a later start, and waits for all tasks. Repeated calls
    /// return immediately.
    pub async fn shutdown(&self) {
        self.workers.shutdown().await;
        self.tasks.close();
        self.tasks.wait().await;
        self.upkeep.abort_at_stop().await;
    }

    /// Records that a client pulls a blob, which keeps a surplus copy on this node.
    pub fn note_pull(&self, digest: &Digest) {
        self.inventory.pulled.note(digest);
    }

    /// Returns each region with a bucket, and the bytes there that do not follow the encryption settings yet: at least
    /// one until a listing has found no such object.
    ///
    /// # Errors
    /// The state cannot be read.
    pub async fn bucket_backlog(&self) -> Result<Vec<(String, u64)>, ViewError> {
        self.upkeep.backlog.read(self.consensus.local()).await
    }

    /// Returns a signed URL for a blob, if the bucket of this region has it, redirects clients, and works. Never log it.
    pub async fn redirect(&self, digest: &Digest, record: &BlobRecord) -> Option<String> {
        self.serve.buckets.redirect(*digest, record).await
    }

    /// Returns the total size of the blobs in the cache of this node.
    #[must_use]
    pub fn cached_bytes(&self) -> u64 {
        self.fetches.cache().stored_bytes()
    }

    /// The deltas that this node sends and receives.
    #[must_use]
    pub fn deltas(&self) -> &Arc<Deltas> {
        &self.fetches.deltas
    }

    /// The blobs that arrive from outside the cluster.
    #[must_use]
    pub fn arriving(&self) -> &Arc<ArrivingBlobs> {
        &self.fetches.arriving
    }
}
