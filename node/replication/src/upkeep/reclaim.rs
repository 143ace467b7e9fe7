//! Drops local copies that no policy requires here, and starts the deletion of files that are not needed any more
//! ([`crate::disk::unneeded`]).

use crate::buckets::clients::BucketClients;
use crate::config::ReplicationConfig;
use crate::disk::cache::BlobCache;
use crate::disk::confirm::LocationCommitter;
use crate::disk::parts::blocking;
use crate::disk::unneeded::UnneededFiles;
use crate::planning::inventory::CopyInventory;
use crate::telemetry;
use futures::StreamExt;
use futures::future::ready;
use futures::stream::iter;
use portolan_consensus::{AppliedChange, Consensus};
use portolan_meta::command::{Command, DropReason};
use portolan_meta::id::{FileId, StoreId};
use portolan_meta::outcome::Outcome;
use portolan_meta::placement::{Topology, is_surplus};
use portolan_meta::query;
use portolan_meta::view::ViewError;
use portolan_oci::Digest;
use portolan_store::Blobs;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::broadcast::error::RecvError;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::{debug, error};

/// Number of drops that are proposed at the same time. Each one takes some round trips, and a node that drains may have
/// a million copies.
const DROPS_AT_ONCE: usize = 64;
/// Maximum number of copies that are dropped per round.
const DROPS_PER_ROUND: usize = 1_024;
/// Delay between a change of blobs and the deletion of listed files. One deletion serves all changes in between.
const CHANGE_DELAY: Duration = Duration::from_millis(500);
/// Minimum ratio of this delay to the duration of the last deletion. While the cluster collects many blobs, each node
/// then confirms many files with few writes to the log, for which pushes have to wait. And after many deletions, the
/// search for further files takes long until the database has removed the traces of the deleted rows.
const DELAY_PER_DELETION: u32 = 20;
/// Interval at which old damaged files are deleted.
const QUARANTINE_INTERVAL: Duration = Duration::from_secs(3_600);

/// The background task for surplus copies and unneeded files.
pub(crate) struct ReclaimWorker {
    buckets: Arc<BucketClients>,
    cache: Arc<BlobCache>,
    inventory: Arc<CopyInventory>,
    confirm: Arc<LocationCommitter>,
    consensus: Arc<Consensus>,
    unneeded: UnneededFiles,
    period: Duration,
    propose_timeout: Duration,
}

impl ReclaimWorker {
    pub(crate) fn new(
        config: &ReplicationConfig,
        store: StoreId,
        (inventory, confirm, cache): (&Arc<CopyInventory>, &Arc<LocationCommitter>, &Arc<BlobCache>),
        (blobs, buckets): (&Arc<Blobs>, &Arc<BucketClients>),
    ) -> Self {
        let consensus = &buckets.consensus;
        Self {
            buckets: Arc::clone(buckets),
            cache: Arc::clone(cache),
            inventory: Arc::clone(inventory),
            confirm: Arc::clone(confirm),
            consensus: Arc::clone(consensus),
            unneeded: UnneededFiles::new(config, store, confirm, (blobs, consensus)),
            period: config.reclaim(),
            propose_timeout: config.confirm_timeout(),
        }
    }

    /// Runs until the node stops.
    pub(crate) async fn run(self, stop: CancellationToken) {
        let mut changes = self.consensus.changes();
        let (mut ticks, mut quarantine_ticks) = (interval(self.period), interval(QUARANTINE_INTERVAL));
        for ticks in [&mut ticks, &mut quarantine_ticks] {
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        }
        // When to delete the files of changed blobs.
        let mut delete_at = None;
        let mut deletion_time = Duration::ZERO;
        loop {
            // After a change of blobs, only the listed files are deleted. Everything else would read too much.
            let is_full_round = tokio::select! {
                () = stop.cancelled() => return,
                _ = ticks.tick() => true,
                () = sleep_until(delete_at.unwrap_or_else(Instant::now)), if delete_at.is_some() => false,
                _ = quarantine_ticks.tick() => {
                    self.unneeded.empty_quarantine().await;
                    continue;
                }
                // Changes wait until a round has ended, so none gets lost between a refusal and its record.
                change = changes.recv() => match change {
                    Ok(AppliedChange::Blobs(changed)) => {
                        self.inventory.surplus().reconsider(&changed);
                        let delay = CHANGE_DELAY.max(deletion_time.saturating_mul(DELAY_PER_DELETION));
                        delete_at = delete_at.or_else(|| Some(Instant::now() + delay));
                        continue;
                    }
                    // After a change of a policy, copies that must not be stored here are dropped without waiting for
                    // the interval.
                    Ok(AppliedChange::Topology | AppliedChange::Reset) | Err(RecvError::Lagged(_)) => {
                        self.inventory.surplus().reconsider_all();
                        true
                    }
                    Err(RecvError::Closed) => return,
                },
            };
            delete_at = None;
            let round = async {
                if is_full_round {
                    self.judge_pulled().await;
                }
                // A node that drains has many. With a bucket, each push leaves some.
                while (is_full_round || self.cache.is_for_bucket()) && self.drop_surplus().await {
                    self.unneeded.delete_listed().await;
                }
                let deletion_time = self.unneeded.delete_listed().await;
                if is_full_round {
                    self.unneeded.delete_refused().await;
                }
                deletion_time
            };
            deletion_time = tokio::select! {
                deletion_time = round => deletion_time,
                () = stop.cancelled() => return,
            };
        }
    }

    /// Drops copies that are due. Returns whether more may be due.
    async fn drop_surplus(&self) -> bool {
        let mut due = self.inventory.surplus().due(Instant::now());
        due.retain(|(digest, file)| !self.confirm.needs(digest, *file) && !self.buckets.suspects.keeps_upload(*digest));
        let may_have_more = due.len() > DROPS_PER_ROUND;
        due.truncate(DROPS_PER_ROUND);
        if due.is_empty() {
            return false;
        }
        let droppable = match self.droppable(due).await {
            Ok(droppable) => droppable,
            Err(error) => {
                error!(%error, "cannot read which surplus copies may be dropped");
                return false;
            }
        };
        if !droppable.is_empty() {
            debug!(copies = droppable.len(), "dropping surplus copies");
        }
        let drops = iter(droppable).map(|(digest, file)| self.drop_one(digest, file));
        let is_decided = drops.buffer_unordered(DROPS_AT_ONCE).fold(true, |all, one| ready(all && one)).await;
        // Decided copies are not due again, so the next round has others.
        may_have_more && is_decided
    }

    /// Returns the copies that the apply would drop now. The others stay until something changes: while a target is
    /// down, a node that drains would otherwise propose all of its copies in vain.
    async fn droppable(&self, due: Vec<(Digest, FileId)>) -> Result<Vec<(Digest, FileId)>, ViewError> {
        let (state, inventory) = (self.consensus.local(), Arc::clone(&self.inventory));
        let read = move || {
            state.read(|view| {
                let topology = Topology::read(view)?;
                let judge = |(digest, file): (Digest, FileId)| {
                    let store = inventory.surplus().store_of(&digest);
                    let exists = query::copy_in(view, &digest, store)? == Some(file);
                    Ok(((digest, file), exists && is_surplus(view, &topology, store, &digest)?))
                };
                due.into_iter().map(judge).collect::<Result<Vec<_>, ViewError>>()
            })
        };
        let judged = match spawn_blocking(read).await {
            Ok(judged) => judged?,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            Err(error) => return Err(ViewError::Read { family: "blobs", source: Box::new(error) }),
        };
        let (droppable, kept): (Vec<_>, Vec<_>) = judged.into_iter().partition(|(_, may_drop)| *may_drop);
        let mut surplus = self.inventory.surplus();
        kept.iter().for_each(|((digest, _), _)| surplus.mark_decided(digest));
        Ok(droppable.into_iter().map(|(copy, _)| copy).collect())
    }

    /// Drops a copy, and returns whether the outcome is known. The apply decides whether every target has a copy at
    /// that time.
    async fn drop_one(&self, digest: Digest, file: FileId) -> bool {
        let store = self.inventory.surplus().store_of(&digest);
        if !store.is_bucket() && self.cache.is_for_bucket() {
            // Before the drop, so that no pull in between reads the bucket.
            self.cache.keep(digest, file).await;
        }
        let command = Command::DropLocation { digest, store, file, reason: DropReason::Surplus };
        match self.consensus.propose(command, Instant::now() + self.propose_timeout).await {
            Ok(outcome) => {
                let mut surplus = self.inventory.surplus();
                // The entry may already be that of the next copy, in another store.
                if surplus.store_of(&digest) == store {
                    surplus.mark_decided(&digest);
                }
                if outcome == Outcome::Done {
                    telemetry::dropped().increment(1);
                } else {
                    debug!(%digest, ?outcome, "keeping a surplus copy for now");
                }
                true
            }
            // The next round reads the state, and tries again if necessary.
            Err(error) => {
                debug!(%digest, %error, "cannot drop a surplus copy yet");
                false
            }
        }
    }

    async fn judge_pulled(&self) {
        let (inventory, sizes) = (Arc::clone(&self.inventory), self.inventory.surplus().sizes());
        match blocking(move || inventory.pulled.judge(sizes)).await {
            Ok(pulled) => self.inventory.surplus().pulled = pulled,
            Err(error) => error!(%error, "cannot read the free space for pulled copies"),
        }
    }
}
