//! The transfers of this node: at most one per digest, however many readers it has.

use crate::config::ReplicationConfig;
use crate::deltas::Deltas;
use crate::disk::arrival::ArrivingBlobs;
use crate::disk::cache::BlobCache;
use crate::disk::confirm::{FinishedFile, LocationCommitter};
use crate::disk::parts::FetchParts;
use crate::error::BlobOpenError;
use crate::holders::Holders;
use crate::outcome::TransferOutcome;
use crate::sources::chunk_sums::ChunkSumsLookup;
use crate::sources::source::{FailoverReadError, SourceClient};
use crate::status::FetchStatus;
use crate::telemetry;
use crate::transfers::fill::{FillResult, PartFiller};
use crate::transfers::transfer::{Fetch, FetchHandle, ReadScope};
use futures::FutureExt;
use parking_lot::Mutex;
use portolan_meta::id::FileId;
use portolan_meta::row::TrafficClass;
use portolan_oci::Digest;
use portolan_store::{ChunkReader, ChunkedPart, StoreError};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{Instrument, debug, debug_span, info, info_span, warn};

/// Length above which readers do not wait for the syncs of a blob's file.
const SLOW_SYNC_BYTES: u64 = 16 << 20;

/// Why a transfer is joined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FetchReason {
    /// A pull at this node.
    Pull,
    /// A pull at another node of the region that reads through this one.
    Relay,
    /// A pull of a range at this node.
    Range,
    /// One of the long ranges in which a client of this node pulls a whole object.
    LongRange,
    /// A pull of a range at another node of the region that reads through this one.
    RelayRange,
    /// The worker fetches a copy that a policy requires.
    Policy(TrafficClass),
}

impl FetchReason {
    const fn is_relay(self) -> bool {
        matches!(self, Self::Relay | Self::RelayRange)
    }

    const fn scope(self) -> ReadScope {
        match self {
            Self::Range | Self::RelayRange => ReadScope::Range,
            Self::LongRange => ReadScope::LongRange,
            Self::Pull | Self::Relay | Self::Policy(_) => ReadScope::Whole,
        }
    }
}

/// All transfers of this node.
pub(crate) struct Fetches {
    running: Mutex<HashMap<Digest, Arc<Fetch>>>,
    /// Notified when a transfer ends.
    freed: Notify,
    max_fetches: usize,
    max_restarts: u32,
    place_wait: Duration,
    range_keep: Duration,
    holders: Arc<Holders>,
    sources: Arc<SourceClient>,
    filler: PartFiller,
    parts: FetchParts,
    confirm: Arc<LocationCommitter>,
    /// Gets the finished files that need no location.
    cache: Arc<BlobCache>,
    tasks: TaskTracker,
    stop: CancellationToken,
    pub(crate) arriving: Arc<ArrivingBlobs>,
    pub(crate) deltas: Arc<Deltas>,
}

impl Fetches {
    pub(crate) fn new(
        config: &ReplicationConfig,
        deltas: Arc<Deltas>,
        tables: Arc<ChunkSumsLookup>,
        parts: FetchParts,
        confirm: Arc<LocationCommitter>,
        (tasks, stop): (TaskTracker, CancellationToken),
    ) -> Arc<Self> {
        let filler = PartFiller::new(config, Arc::clone(&deltas.region.sources), tables, tasks.clone());
        Arc::new(Self {
            running: Mutex::default(),
            arriving: Arc::default(),
            freed: Notify::new(),
            max_fetches: config.max_fetches,
            max_restarts: config.max_restarts,
            place_wait: config.place_wait(),
            range_keep: Duration::from_millis(config.range_keep_ms),
            holders: Arc::clone(&deltas.region.holders),
            sources: Arc::clone(&deltas.region.sources),
            filler,
            parts,
            confirm,
            cache: Arc::clone(&deltas.region.cache),
            deltas,
            tasks,
            stop,
        })
    }

    /// Like [`Self::join`]. If the maximum number of transfers is reached, waits a while for a free slot.
    pub(crate) async fn join_soon(
        self: &Arc<Self>,
        digest: Digest,
        size: u64,
        generation: u64,
        reason: FetchReason,
    ) -> Result<Option<FetchHandle>, BlobOpenError> {
        let deadline = Instant::now() + self.place_wait;
        loop {
            // Registers for the notification before the check, so that none is missed.
            let mut freed = std::pin::pin!(self.freed.notified());
            freed.as_mut().enable();
            let joined = self.join(digest, size, generation, reason);
            if !matches!(joined, Err(BlobOpenError::Busy(_))) || timeout_at(deadline, freed).await.is_err() {
                return joined;
            }
        }
    }

    /// Joins the transfer of a digest, or begins one. Returns `None` if the blob is already here, in the cache or in a
    /// file that waits for its committed location.
    pub(crate) fn join(
        self: &Arc<Self>,
        digest: Digest,
        size: u64,
        generation: u64,
        reason: FetchReason,
    ) -> Result<Option<FetchHandle>, BlobOpenError> {
        let mut running = self.running.lock();
        if self.stop.is_cancelled() {
            return Err(BlobOpenError::Stopped);
        }
        if self.confirm.file(&digest).is_some() || self.cache.contains(&digest) {
            return Ok(None);
        }
        if let Some(fetch) = running.get(&digest) {
            if reason.is_relay() && !fetch.relay.serve() {
                // The transfer itself reads through another node.
                return Err(BlobOpenError::Busy("transfers for other nodes"));
            }
            if let FetchReason::Policy(traffic) = reason {
                fetch.urgent.fetch_or(traffic == TrafficClass::Ack, Ordering::AcqRel);
                fetch.wanted.store(true, Ordering::Release);
            }
            return Ok(Some(FetchHandle::new(fetch, reason.scope(), false)));
        }
        // The worker has its own, lower limit.
        if running.len() >= self.max_fetches && !matches!(reason, FetchReason::Policy(_)) {
            // Ends a transfer that only waits for further ranges, to free its slot.
            let idle = running.values().find(|fetch| fetch.is_idle()).map(|fetch| fetch.digest);
            let idle = idle.and_then(|digest| running.remove(&digest)).ok_or(BlobOpenError::Busy("transfers"))?;
            idle.halt.cancel();
        }
        let policy = if let FetchReason::Policy(traffic) = reason { Some(traffic) } else { None };
        let fetch = Fetch::new(digest, (size, generation), policy, self.stop.child_token());
        if reason.is_relay() {
            fetch.relay.serve();
        }
        let handle = FetchHandle::new(&fetch, reason.scope(), true);
        running.insert(digest, Arc::clone(&fetch));
        let span = info_span!("fetch", %digest, size);
        self.tasks.spawn(Arc::clone(self).run(fetch).instrument(span));
        Ok(Some(handle))
    }

    /// Returns the finished file of a digest that waits for its committed location.
    pub(crate) fn finished(&self, digest: &Digest) -> Option<FileId> {
        self.confirm.file(digest)
    }

    /// Returns a file of a digest without a location: a finished or a cached one.
    pub(crate) fn unrecorded(&self, digest: &Digest) -> Option<FileId> {
        self.finished(digest).or_else(|| Some(self.cache.open(digest)?.file()))
    }

    pub(crate) fn cache(&self) -> &Arc<BlobCache> {
        &self.cache
    }

    /// Returns the running transfers, except those that only wait for further ranges.
    pub(crate) fn status(&self) -> Vec<FetchStatus> {
        let running = self.running.lock();
        running.values().filter(|fetch| !fetch.is_idle()).map(|fetch| fetch.status()).collect()
    }

    /// Whether a digest has a transfer.
    pub(crate) fn is_running(&self, digest: &Digest) -> bool {
        self.running.lock().contains_key(digest)
    }

    pub(crate) fn receives_delta(&self, digest: &Digest) -> bool {
        self.running.lock().get(digest).is_some_and(|fetch| fetch.is_delta.load(Ordering::Relaxed))
    }

    /// Returns the present chunks of a running transfer.
    pub(crate) fn chunks(&self, digest: &Digest) -> Option<ChunkReader> {
        self.running.lock().get(digest).and_then(|fetch| fetch.chunks())
    }

    /// Removes the partial file of an earlier transfer, unless a transfer uses it. Returns whether there is none now.
    pub(crate) async fn remove_partial(&self, digest: &Digest) -> bool {
        // If a transfer has just begun, it keeps the file and continues it.
        !self.is_running(digest)
            && self.parts.try_remove(digest).await.unwrap_or_else(|error| {
                warn!(%digest, %error, "cannot remove the partial file of an earlier transfer");
                false
            })
    }

    /// Checks the transfers for policies again. One that has no readers and is no longer required here ends, because
    /// an upload has brought the copy, or its bytes might arrive where they must no longer be stored.
    pub(crate) fn recheck_policies(&self, has_changed: impl Fn(&Digest) -> bool) {
        let running: Vec<_> =
            self.running.lock().values().filter(|fetch| has_changed(&fetch.digest)).map(Arc::clone).collect();
        for fetch in running.iter().filter(|fetch| fetch.wanted.load(Ordering::Acquire)) {
            if matches!(self.holders.lacks(&fetch.digest), Ok(false)) {
                let running = self.running.lock();
                // A transfer that was removed is ending, and another may have replaced it.
                if running.get(&fetch.digest).is_some_and(|found| Arc::ptr_eq(found, fetch)) {
                    fetch.mark_unwanted();
                }
            }
        }
    }

    /// Returns the digests with a partial file of an earlier transfer.
    pub(crate) async fn leftovers(&self) -> Result<Vec<Digest>, StoreError> {
        self.parts.leftovers().await
    }

    async fn run(self: Arc<Self>, fetch: Arc<Fetch>) {
        let end = {
            let transfer = self.transfer(&fetch);
            tokio::pin!(transfer);
            loop {
                tokio::select! {
                    end = &mut transfer => break end,
                    () = fetch.wait_idle(self.range_keep) => self.drop_unless_wanted(&fetch),
                }
            }
        };
        debug!(?end, "a transfer ended");
        telemetry::ended(end);
        {
            let mut running = self.running.lock();
            if running.get(&fetch.digest).is_some_and(|found| Arc::ptr_eq(found, &fetch)) {
                running.remove(&fetch.digest);
            }
        }
        self.freed.notify_waiters();
        fetch.progress.send_modify(|progress| progress.end = Some(end));
    }

    /// Ends a transfer without readers, unless a policy requires the copy.
    fn drop_unless_wanted(&self, fetch: &Arc<Fetch>) {
        if self.holders.lacks(&fetch.digest).unwrap_or(false) {
            fetch.wanted.store(true, Ordering::Release);
            fetch.demands.wake();
            return;
        }
        let mut running = self.running.lock();
        // Readers join under the same lock, so none can join between the check and the removal.
        if fetch.is_idle() {
            // Another transfer may have replaced this one.
            if running.get(&fetch.digest).is_some_and(|found| Arc::ptr_eq(found, fetch)) {
                running.remove(&fetch.digest);
            }
            fetch.halt.cancel();
            // The transfer is ending, so `wait_idle` must not return again.
            fetch.wanted.store(true, Ordering::Release);
        }
    }

    /// Fetches a blob. For the cache, reserves the space before. Otherwise has the file recorded.
    async fn transfer(&self, fetch: &Fetch) -> TransferOutcome {
        if self.arriving.wait(&fetch.digest).await
            && matches!(self.holders.local_copies(&fetch.digest), Ok(Some(copies)) if !copies.own.is_empty())
        {
            return TransferOutcome::Redundant;
        }
        let (digest, generation) = (fetch.digest, fetch.generation);
        let is_target = || self.holders.missing(&digest).is_ok_and(|own| own.is_some_and(|own| own.write.is_none()));
        let mut reservation = None;
        if self.cache.is_edge || (self.cache.is_on() && !is_target()) {
            reservation = self.cache.reserve(fetch.size).await;
            // A blob for the bucket that does not fit into the cache waits as a recorded copy.
            if reservation.is_none() && (self.cache.is_edge || !fetch.wanted.load(Ordering::Acquire)) {
                return TransferOutcome::Full;
            }
        }
        let end = self.receive(fetch).await;
        if let TransferOutcome::Sealed(file) = end {
            // Before the transfer is removed, so that no other one begins in between.
            match reservation {
                Some(reservation) => reservation.fill(digest, file).await,
                None => self.confirm.push(FinishedFile { digest, file, generation, adopted: false }),
            }
        }
        end
    }

    async fn receive(&self, fetch: &Fetch) -> TransferOutcome {
        // Whether the committed checksums are trusted. If all chunks match them and the blob is still wrong, the
        // checksums themselves are wrong.
        let (mut restarts, mut trusted) = (0, true);
        loop {
            let part = match self.parts.open(&fetch.digest, fetch.size).await {
                Ok(part) => part,
                Err(error) => return self.disk_error(fetch, &error).await,
            };
            // Otherwise each attempt would use the link until the disk is full, and then delete what it has received.
            if fetch.is_whole()
                && let Err(error) = self.parts.admit(fetch.size.saturating_sub(part.bytes())).await
            {
                drop(part);
                return self.disk_error(fetch, &error).await;
            }

            let table = self.filler.table(fetch, &part, trusted).await;
            fetch.begin_attempt(restarts + 1, &part);
            // A delta always begins at the front.
            if restarts == 0 && part.bytes() <= fetch.size / 2 && fetch.is_whole() {
                Box::pin(self.deltas.receive(fetch, &part, &table)).await;
            }
            let resumed = part.bytes();
            let measurement = self.deltas.begin_measurement(fetch, resumed);
            let contributors = match self.filler.fill(fetch, &part, table.clone()).await {
                FillResult::Whole { contributors } => contributors,
                ended => return self.ended(fetch, part, ended).await,
            };
            if let Some(measurement) = &measurement {
                self.deltas.end_measurement(fetch, measurement, &contributors);
            }
            match self.seal(fetch, part).await {
                Ok(end) => return end,
                Err(DigestMismatch) => {
                    warn!(resumed, sources = ?contributors, "the received content does not match the digest");
                    if table.now_or_never().flatten().is_some() {
                        trusted = false;
                    } else if resumed == 0 {
                        // The sources of chunks from an earlier transfer are unknown, so no node is accused in that
                        // case.
                        self.sources.wrong_bytes(&fetch.digest, &contributors).await;
                    }
                    restarts += 1;
                    if restarts > self.max_restarts {
                        return TransferOutcome::Wrong;
                    }
                }
            }
        }
    }

    /// Turns a complete file into a blob. Returns an error if the digest is wrong. The file is removed then.
    async fn seal(&self, fetch: &Fetch, part: ChunkedPart) -> Result<TransferOutcome, DigestMismatch> {
        let span = debug_span!("store", digest = %fetch.digest, size = fetch.size);
        // Readers of a short file wait for its syncs, which are quick, so a completed pull implies a stored file.
        if fetch.size > SLOW_SYNC_BYTES && part.reader().digest() == Some(fetch.digest) {
            fetch.progress.send_modify(|progress| progress.is_verified = true);
        }
        match part.seal_async(fetch.digest).instrument(span).await {
            Ok(stored) => Ok(TransferOutcome::Sealed(stored.file)),
            Err(StoreError::DigestMismatch { .. }) => match self.parts.remove(&fetch.digest).await {
                Ok(()) => Err(DigestMismatch),
                Err(error) => Ok(self.disk_error(fetch, &error).await),
            },
            Err(error) => Ok(self.disk_error(fetch, &error).await),
        }
    }

    /// Processes the end of an incomplete transfer.
    async fn ended(&self, fetch: &Fetch, part: ChunkedPart, filled: FillResult) -> TransferOutcome {
        let end = match filled {
            FillResult::Halted => return self.halted(fetch, part).await,
            FillResult::Disk(error) => {
                drop(part);
                return self.disk_error(fetch, &error).await;
            }
            FillResult::Ended(FailoverReadError::Lost { asked }) => TransferOutcome::Lost { asked },
            FillResult::Ended(FailoverReadError::View(error)) => {
                tracing::error!(digest = %fetch.digest, %error, "a transfer failed: cannot read the state");
                TransferOutcome::Broken
            }
            FillResult::Ended(FailoverReadError::Gone) => TransferOutcome::Gone,
            FillResult::Wrong => TransferOutcome::Wrong,
            // Unreachable: a complete file is sealed.
            FillResult::Whole { .. } => TransferOutcome::Broken,
        };
        fetch.progress.send_modify(|progress| progress.ending = true);
        self.keep(fetch, part).await;
        end
    }

    async fn halted(&self, fetch: &Fetch, part: ChunkedPart) -> TransferOutcome {
        if self.stop.is_cancelled() {
            self.keep(fetch, part).await;
            return TransferOutcome::Stopped;
        }
        // The transfer was ended to free its slot. The worker continues with the received chunks.
        if self.holders.lacks(&fetch.digest).unwrap_or(false) {
            self.keep(fetch, part).await;
            return TransferOutcome::Unwanted;
        }
        drop(part);
        if let Err(error) = self.parts.remove(&fetch.digest).await {
            warn!(%error, "cannot remove the partial file of a cancelled transfer");
        }
        TransferOutcome::Unwanted
    }

    /// Makes the received chunks durable, so that a later transfer can continue with them.
    async fn keep(&self, fetch: &Fetch, part: ChunkedPart) {
        if let Err(error) = part.sync_async().await {
            warn!(digest = %fetch.digest, %error, "cannot sync the partial file of an interrupted transfer");
        }
    }

    /// Processes a disk error. If the disk is full, frees the space immediately; readers keep the file open.
    async fn disk_error(&self, fetch: &Fetch, error: &StoreError) -> TransferOutcome {
        if !error.is_full() {
            tracing::error!(digest = %fetch.digest, %error, "a transfer failed: cannot use the disk");
            return TransferOutcome::Broken;
        }
        info!(digest = %fetch.digest, %error, "the disk is full; streaming a blob without storing it");
        if let Err(error) = self.parts.remove(&fetch.digest).await {
            warn!(digest = %fetch.digest, %error, "cannot remove a partial file from the full disk");
        }
        TransferOutcome::Full
    }
}

/// The content does not match the digest.
struct DigestMismatch;
