//! Loads the files of one checkpoint, and installs them.

use super::progress::PreloadTracker;
use super::search::PreloadSource;
use crate::encoding::types::index_of;
use crate::error::PreloadError;
use crate::storage::markers;
use crate::storage::pace::TransferPace;
use crate::storage::snapshot::announced_file;
use futures::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use portolan_peer::{DescribeStateCall, PeerError, Peers, ReadCheckpointCall, RemoteBlob, RemoteCheckpoint};
use portolan_store::{CheckpointFile, PreloadFolder, StoreConfig, StoreError};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Files that are loaded at the same time, over separate connections.
const PARALLEL_FILES: usize = 4;
/// Interval at which the source gets the progress, and returns the bandwidth limit.
const LIMIT_INTERVAL: Duration = Duration::from_secs(2);
/// Time limit of a request for the bandwidth limit.
const LIMIT_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause before a busy source is asked again.
const BUSY_PAUSE: Duration = Duration::from_millis(500);

/// Why a transfer ended early.
#[derive(Debug, thiserror::Error)]
pub(super) enum TransferFailure {
    /// The source does not answer, or refuses. The files that have arrived can be used again.
    #[error(transparent)]
    Source(#[from] PeerError),
    /// The source sends damaged files.
    #[error("damaged data: {0}")]
    Damaged(String),
    /// This node cannot store the files.
    #[error(transparent)]
    Local(PreloadError),
}

impl From<StoreError> for TransferFailure {
    fn from(error: StoreError) -> Self {
        Self::Local(PreloadError::Store(error))
    }
}

/// Transfers from one source.
pub(super) struct StateTransfer<'a> {
    pub(super) peers: &'a Peers,
    pub(super) source: &'a PreloadSource,
    pub(super) folder: Arc<PreloadFolder>,
    pub(super) storage: &'a StoreConfig,
    /// Region of this node.
    pub(super) region: &'a str,
    pub(super) tracker: &'a PreloadTracker,
}

impl StateTransfer<'_> {
    /// Loads the missing files of a checkpoint. Returns all of its files.
    pub(super) async fn load(&self, checkpoint: &RemoteCheckpoint) -> Result<Vec<CheckpointFile>, TransferFailure> {
        let announced = checkpoint.files.iter().map(announced_file).collect::<io::Result<Vec<_>>>();
        let announced = announced.map_err(|error| TransferFailure::Damaged(error.to_string()))?;
        let total: u64 = announced.iter().map(|file| file.size).sum();
        let (folder, files, node) = (Arc::clone(&self.folder), announced.clone(), self.source.node);
        let prepared = on_disk(move || Ok((folder.prepare(node, &files)?, folder.free_bytes()?))).await;
        let (missing, free) = prepared.map_err(|error| self.local_failure(error, total))?;
        if let Some(error) = self.disk_full(missing, free) {
            return Err(TransferFailure::Local(error));
        }
        self.tracker.begin(&self.source.name, total - missing, total);
        let pace = Mutex::new(TransferPace::default());
        pace.lock().set_limit(self.source.description.bytes_per_second);
        let files = stream::iter(announced.clone())
            .map(|file| self.load_file(&checkpoint.id, file, &pace))
            .buffer_unordered(PARALLEL_FILES);
        tokio::select! {
            loaded = files.try_collect::<()>() => loaded?,
            never = self.follow_limit(&pace) => match never {},
        }
        Ok(announced)
    }

    /// Requests the bandwidth limit again and again, because operators may change it. The source shows the progress of
    /// this node to them.
    async fn follow_limit(&self, pace: &Mutex<TransferPace>) -> Infallible {
        loop {
            sleep(LIMIT_INTERVAL).await;
            // The transfer itself notices that the source is gone.
            let call = DescribeStateCall { region: self.region.to_owned(), progress: self.tracker.transfer() };
            if let Ok(found) = self.peers.describe_state(self.source.node, call, LIMIT_TIMEOUT).await {
                pace.lock().set_limit(found.bytes_per_second);
            }
        }
    }

    /// Loads a file, and a second time if it is damaged: its first bytes may come from an earlier start.
    async fn load_file(
        &self,
        checkpoint: &str,
        announced: CheckpointFile,
        pace: &Mutex<TransferPace>,
    ) -> Result<(), TransferFailure> {
        let mut damage = String::new();
        for _ in 0..2 {
            match self.load_once(checkpoint, &announced, pace).await? {
                Ok(()) => return Ok(()),
                Err(reason) => {
                    tracing::warn!(source = self.source.name, reason, "a file of the state arrived damaged");
                    damage = reason;
                }
            }
        }
        Err(TransferFailure::Damaged(damage))
    }

    /// Loads the missing bytes of a file. Returns the reason if the file is damaged.
    async fn load_once(
        &self,
        checkpoint: &str,
        announced: &CheckpointFile,
        pace: &Mutex<TransferPace>,
    ) -> Result<Result<(), String>, TransferFailure> {
        let (folder, wanted) = (Arc::clone(&self.folder), announced.clone());
        let Some(mut file) = on_disk(move || folder.file(&wanted)).await? else { return Ok(Ok(())) };
        if file.received() < announced.size {
            let (checkpoint, name) = (checkpoint.to_owned(), announced.name.clone());
            let read = ReadCheckpointCall { checkpoint, file: name, offset: file.received() };
            let mut remote = self.open(&read).await?;
            while let Some(bytes) = remote.stream.next().await {
                let bytes = bytes?;
                let length = bytes.len() as u64;
                file = match self.store(move || file.write(&bytes).map(|()| file)).await? {
                    Ok(file) => file,
                    Err(reason) => return Ok(Err(reason)),
                };
                self.tracker.add(length);
                let delay = pace.lock().delay(length, Instant::now());
                if !delay.is_zero() {
                    sleep(delay).await;
                }
            }
        }
        let received = file.received();
        let finished = self.store(move || file.finish()).await?;
        if finished.is_err() {
            self.tracker.discard(received);
        }
        Ok(finished)
    }

    /// Opens a file of the source. If other new nodes read too many files at the same time, waits for its turn. That
    /// ends at the latest when the source removes the checkpoint.
    async fn open(&self, read: &ReadCheckpointCall) -> Result<RemoteBlob, PeerError> {
        loop {
            match self.peers.read_checkpoint(self.source.node, read).await {
                Err(PeerError::Busy) => sleep(BUSY_PAUSE).await,
                result => return result,
            }
        }
    }

    /// Writes to the disk. Returns the reason if the data are damaged.
    async fn store<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
    ) -> Result<Result<T, String>, TransferFailure> {
        match on_disk(work).await {
            Ok(done) => Ok(Ok(done)),
            Err(StoreError::Corrupt { what, reason }) => Ok(Err(format!("{what}: {reason}"))),
            Err(error) => Err(self.local_failure(error, self.tracker.missing_bytes())),
        }
    }

    fn local_failure(&self, error: StoreError, missing_bytes: u64) -> TransferFailure {
        let full = match &error {
            StoreError::Full { free_bytes, .. } => self.disk_full(missing_bytes, *free_bytes),
            _ => None,
        };
        TransferFailure::Local(full.unwrap_or(PreloadError::Store(error)))
    }

    /// Returns an error if the missing bytes do not fit on the disk.
    fn disk_full(&self, missing_bytes: u64, free_bytes: u64) -> Option<PreloadError> {
        let reserve_bytes = self.storage.reserve_bytes;
        let lacking_bytes = missing_bytes.saturating_add(reserve_bytes).saturating_sub(free_bytes);
        let error = PreloadError::DiskFull { lacking_bytes, missing_bytes, reserve_bytes, free_bytes };
        (lacking_bytes > 0).then_some(error)
    }

    /// Makes the loaded files the state of this node.
    pub(super) async fn install(&self, files: Vec<CheckpointFile>, applied: u64) -> Result<(), TransferFailure> {
        let (folder, storage) = (Arc::clone(&self.folder), self.storage.clone());
        let verify = move |markers: &BTreeMap<String, Vec<u8>>| match markers::of_received(markers) {
            Ok(found) if index_of(found) == applied => Ok(()),
            Ok(found) => Err(format!("it ends with log entry {}, not {applied} as announced", index_of(found))),
            Err(error) => Err(error.to_string()),
        };
        match on_disk(move || folder.install(&files, &storage, verify)).await {
            Err(StoreError::Corrupt { what, reason }) => Err(TransferFailure::Damaged(format!("{what}: {reason}"))),
            result => Ok(result?),
        }
    }
}

/// Runs disk work on the blocking thread pool, so that it does not delay async tasks.
pub(super) async fn on_disk<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, StoreError> {
    let done = tokio::task::spawn_blocking(work).await;
    done.unwrap_or(Err(StoreError::Closed { what: "the folder for the state of another node" }))
}
