//! Shares the state with new nodes, which load it before they take part in Raft. Also handles the requests for
//! [`crate::background::eraser`].

use crate::background::eraser::{ErasedRows, MetadataEraser};
use crate::encoding::types::index_of;
use crate::group::RaftGroup;
use crate::metrics;
use crate::reports::ping_reports::PingReports;
use crate::storage::disk::blocking;
use crate::storage::markers;
use crate::storage::snapshot::{PIECE_BYTES, SnapshotTransferGuard, SnapshotTransfers, list_files};
use bytes::Bytes;
use futures::future::FutureExt;
use futures::{StreamExt, TryStreamExt, stream};
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use portolan_meta::id::RepoId;
use portolan_meta::placement::Topology;
use portolan_meta::query;
use portolan_meta::row::TrafficClass;
use portolan_meta::view::{View, ViewError};
use portolan_peer::{
    DescribeStateCall, HandlerFuture, PeerError, PeerIdentity, ReadCheckpointCall, RemoteBlob, RemoteCheckpoint,
    StateDescription, StateHandler,
};
use portolan_store::{Checkpoint, RaftLog};
use std::fmt::Display;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Mutex as AsyncMutex, Semaphore};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

/// Checkpoints that exist at the same time. A second one serves nodes for which the first is too old.
const MAX_CHECKPOINTS: usize = 2;
/// Age up to which further nodes get the same checkpoint. With an older one, they would have to read much of the log.
const SHARED_FOR: Duration = Duration::from_secs(5 * 60);
/// Time after the last read for which a checkpoint is kept, so that a node can continue after a short interruption.
const KEPT_FOR: Duration = Duration::from_secs(2 * 60);
/// The same while a purge waits, because the checkpoint may have the manifest.
const KEPT_DURING_PURGE: Duration = Duration::from_secs(10);
/// Interval at which unused checkpoints are removed.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Files that all new nodes together read at the same time.
const MAX_READS: usize = 16;

/// Serves the state of this node.
pub(crate) struct StateSource {
    group: Arc<RaftGroup>,
    log: Arc<RaftLog>,
    reports: Arc<PingReports>,
    transfers: SnapshotTransfers,
    /// Held while a checkpoint is created. Nodes that ask meanwhile wait, and share it.
    creating: AsyncMutex<()>,
    /// The oldest first.
    checkpoints: Mutex<Vec<Arc<SharedCheckpoint>>>,
    reads: Arc<Semaphore>,
    eraser: Arc<MetadataEraser>,
}

/// Only [`StateSource::checkpoints`] holds it permanently. A reader of a file has a weak reference, so that a slow one
/// cannot keep the disk space and the log for ever.
struct SharedCheckpoint {
    checkpoint: Arc<Checkpoint>,
    /// Index of the newest log entry that it covers.
    applied: u64,
    created: Instant,
    used: Mutex<Instant>,
    /// Keeps the log entries that follow the checkpoint.
    _transfer: SnapshotTransferGuard,
}

impl SharedCheckpoint {
    fn touch(&self) {
        *self.used.lock() = Instant::now();
    }

    /// Whether a node reads one of the files at the moment.
    fn is_read(self: &Arc<Self>) -> bool {
        Arc::weak_count(self) > 0
    }

    fn describe(&self) -> Result<RemoteCheckpoint, PeerError> {
        let files = list_files(&self.checkpoint).map_err(failed)?;
        Ok(RemoteCheckpoint { id: self.checkpoint.id().to_owned(), applied: self.applied, files })
    }
}

impl StateSource {
    pub(crate) fn new(
        group: Arc<RaftGroup>,
        log: Arc<RaftLog>,
        reports: Arc<PingReports>,
        transfers: SnapshotTransfers,
    ) -> Arc<Self> {
        let (creating, checkpoints) = (AsyncMutex::default(), Mutex::default());
        let eraser = MetadataEraser::new(&group, &log, &transfers);
        Arc::new(Self {
            group,
            log,
            reports,
            transfers,
            creating,
            checkpoints,
            reads: Arc::new(Semaphore::new(MAX_READS)),
            eraser,
        })
    }

    pub(crate) fn eraser(&self) -> &Arc<MetadataEraser> {
        &self.eraser
    }

    /// Removes checkpoints that no node has read for a while, and those that are older than a snapshot transfer may be.
    pub(crate) async fn remove_unused_checkpoints(self: Arc<Self>) {
        let max_age = Duration::from_millis(self.group.config.snapshot_transfer_ms);
        let mut ticks = interval(CHECK_INTERVAL.min(max_age).max(Duration::from_millis(1)));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let kept_for = if self.eraser.has_requests() { KEPT_DURING_PURGE } else { KEPT_FOR };
            let is_unused = |shared: &mut Arc<SharedCheckpoint>| {
                let is_idle = !shared.is_read() && shared.used.lock().elapsed() > kept_for;
                is_idle || shared.created.elapsed() > max_age
            };
            let unused: Vec<_> = self.checkpoints.lock().extract_if(.., is_unused).collect();
            if unused.is_empty() {
                continue;
            }
            // The last holder removes the files, which takes time.
            let removed = blocking(move || {
                drop(unused);
                Ok(())
            });
            if let Err(error) = removed.await {
                tracing::error!(%error, "cannot remove a checkpoint; the next start removes it");
            }
        }
    }

    /// Whether this node has to catch up itself.
    fn is_busy(&self) -> bool {
        let lag = self.group.raft_status().lag();
        !self.reports.condition().ready || lag > self.group.config.ready_lag_entries
    }

    fn description(&self, region: &str) -> StateDescription {
        let status = self.group.raft_status();
        let snapshot = index_of(self.group.raft.metrics().borrow_watched().snapshot);
        let bytes_per_second = self.group.state.read(|view| self.bandwidth_limit(view, region));
        StateDescription {
            applied: status.applied,
            snapshot,
            log_bytes: self.log.bytes(),
            leads: status.leader == Some(self.group.node),
            busy: self.is_busy(),
            bytes_per_second: bytes_per_second.unwrap_or_else(|error| {
                tracing::error!(%error, "cannot read the bandwidth limits from the state");
                None
            }),
        }
    }

    /// The share of a new node in the bandwidth limit between the regions. It is equal to that of each node of its
    /// region that is up and fetches blobs.
    fn bandwidth_limit(&self, view: &dyn View, region: &str) -> Result<Option<u64>, ViewError> {
        let topology = Topology::read(view)?;
        let Some(own) = topology.node(self.group.node) else { return Ok(None) };
        let limit = query::bandwidth(view)?.limit(&own.region, region, TrafficClass::Repair);
        let sharers = topology.fetching_nodes_up(region) as u64 + 1;
        Ok(limit.map(|limit| (limit / sharers).max(1)))
    }

    async fn open(&self, from: &PeerIdentity, covering: u64) -> Result<RemoteCheckpoint, PeerError> {
        let _creating = self.creating.lock().await;
        if let Some(shared) = self.newest(covering) {
            shared.touch();
            return shared.describe();
        }
        if self.is_busy() || *self.group.notifier.applied.borrow() < covering {
            return Err(PeerError::Busy);
        }
        let replaced = self.make_room()?;
        let (state, transfer) = (Arc::clone(&self.group.state), self.transfers.begin());
        let creating = blocking(move || {
            drop(replaced);
            state.temporary_checkpoint().map_err(io::Error::other)
        });
        let checkpoint = creating.await.map_err(failed)?;
        metrics::built();
        let name = self.group.peers.name(from.node);
        tracing::info!(
            peer = %from.node, name, checkpoint = checkpoint.id(), bytes = checkpoint.total_bytes(),
            "created a checkpoint for a new node"
        );
        let applied = index_of(markers::of_checkpoint(&checkpoint).map_err(failed)?.last_log_id);
        let (created, used) = (Instant::now(), Mutex::new(Instant::now()));
        let shared = Arc::new(SharedCheckpoint { checkpoint, applied, created, used, _transfer: transfer });
        self.checkpoints.lock().push(Arc::clone(&shared));
        shared.describe()
    }

    /// Removes the oldest checkpoint that no node reads at the moment, if there are too many. A node that wanted to
    /// read more of it opens another one, and continues with the files that it has.
    fn make_room(&self) -> Result<Option<Arc<SharedCheckpoint>>, PeerError> {
        let mut checkpoints = self.checkpoints.lock();
        if checkpoints.len() < MAX_CHECKPOINTS {
            return Ok(None);
        }
        let unread = checkpoints.iter().position(|shared| !shared.is_read());
        unread.map(|at| Some(checkpoints.remove(at))).ok_or(PeerError::Busy)
    }

    /// Returns the newest checkpoint, if it covers this index and is not too old for a further node.
    fn newest(&self, covering: u64) -> Option<Arc<SharedCheckpoint>> {
        let checkpoints = self.checkpoints.lock();
        let newest = checkpoints.last()?;
        (newest.applied >= covering && newest.created.elapsed() < SHARED_FOR).then(|| Arc::clone(newest))
    }

    async fn read(&self, read: ReadCheckpointCall) -> Result<RemoteBlob, PeerError> {
        // This check is first: a node that waits for a permit must learn that the checkpoint is gone.
        let found = self.checkpoints.lock().iter().find(|shared| shared.checkpoint.id() == read.checkpoint).cloned();
        let shared = found.ok_or(PeerError::NotFound)?;
        shared.touch();
        let permit = Arc::clone(&self.reads).try_acquire_owned().map_err(|_| PeerError::Busy)?;
        let file = shared.checkpoint.files().iter().find(|file| file.name == read.file).ok_or(PeerError::NotFound)?;
        let (size, reader) = (file.size, Arc::downgrade(&shared));
        let opening = blocking(move || {
            let mut file = shared.checkpoint.open_file(&read.file).map_err(io::Error::other)?;
            file.seek(SeekFrom::Start(read.offset))?;
            Ok(file)
        });
        let file = opening.await.map_err(failed)?;
        let pieces = stream::try_unfold((file, reader, permit), |(file, reader, permit)| async move {
            let (file, piece) = read_piece(file, &reader).await?;
            Ok::<_, PeerError>((!piece.is_empty()).then_some((piece, (file, reader, permit))))
        });
        let transfers = self.transfers.clone();
        let paced = pieces.and_then(move |piece| {
            let delay = transfers.delay(piece.len());
            async move {
                sleep(delay).await;
                Ok::<_, PeerError>(piece)
            }
        });
        Ok(RemoteBlob { size, stream: paced.boxed() })
    }
}

/// Reads the next bytes of a file, as long as its checkpoint exists.
async fn read_piece(mut file: File, checkpoint: &Weak<SharedCheckpoint>) -> Result<(File, Bytes), PeerError> {
    let shared = checkpoint.upgrade().ok_or(PeerError::NotFound)?;
    shared.touch();
    let reading = blocking(move || {
        let mut piece = vec![0; PIECE_BYTES];
        let count = file.read(&mut piece)?;
        piece.truncate(count);
        // The last holder removes the files, which takes time. So it must not be the async task.
        drop(shared);
        Ok((file, Bytes::from(piece)))
    });
    reading.await.map_err(failed)
}

impl StateHandler for StateSource {
    fn describe_state(&self, from: PeerIdentity, call: DescribeStateCall) -> HandlerFuture<'_, StateDescription> {
        async move {
            if let Some(progress) = call.progress {
                self.reports.record_state_load(from.node, progress);
            }
            Ok(self.description(&call.region))
        }
        .boxed()
    }

    fn open_checkpoint(&self, from: PeerIdentity, covering: u64) -> HandlerFuture<'_, RemoteCheckpoint> {
        async move { self.open(&from, covering).await }.boxed()
    }

    fn read_checkpoint(&self, _from: PeerIdentity, read: ReadCheckpointCall) -> HandlerFuture<'_, RemoteBlob> {
        self.read(read).boxed()
    }

    fn erase_metadata(&self, _from: PeerIdentity, repo: RepoId, index: u64) -> HandlerFuture<'_, bool> {
        async move { Ok(self.eraser.erase(ErasedRows::Manifests(repo), index)) }.boxed()
    }
}

fn failed(error: impl Display) -> PeerError {
    PeerError::Remote(error.to_string())
}
