//! Snapshots: checkpoints of the state, built here or received from a leader.

use crate::encoding::types::RaftTypes;
use crate::metrics;
use crate::storage::disk::blocking;
use crate::storage::markers;
use crate::storage::pace::TransferPace;
use openraft::storage::RaftSnapshotBuilder;
use parking_lot::Mutex;
use portolan_oci::{Algorithm, Digest};
use portolan_peer::SnapshotFile;
use portolan_sabotage::Sabotage;
use portolan_store::{Checkpoint, CheckpointFile, IncomingCheckpoint, StateDatabase};
use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::Instant;

pub(crate) type Snapshot = openraft::alias::SnapshotOf<RaftTypes, SnapshotData>;

/// Size of the pieces in which files are read and sent.
pub(crate) const PIECE_BYTES: usize = 256 << 10;
/// Speed at which a node sends its state, to all receivers together. A faster transfer would delay client writes.
const SEND_BYTES_PER_SECOND: u64 = 50_000_000;

/// A snapshot on this node's disk.
pub(crate) enum SnapshotData {
    /// Built from this node's state; can be sent.
    Built(Arc<Checkpoint>),
    /// Received completely and verified; can be installed.
    Received(IncomingCheckpoint),
}

pub(crate) struct SnapshotBuilder {
    state: Arc<StateDatabase>,
}

impl SnapshotBuilder {
    pub(crate) fn new(state: Arc<StateDatabase>) -> Self {
        Self { state }
    }
}

impl RaftSnapshotBuilder<RaftTypes> for SnapshotBuilder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let state = Arc::clone(&self.state);
        let checkpoint = blocking(move || state.checkpoint().map_err(io::Error::other)).await?;
        metrics::built();
        tracing::info!(checkpoint = checkpoint.id(), bytes = checkpoint.total_bytes(), "made a snapshot");
        describe(&self.state, checkpoint)
    }
}

/// Returns the newest checkpoint, if there is one. Does not wait for one in progress, because openraft calls this on
/// the task that applies entries.
pub(crate) fn current(state: &StateDatabase) -> io::Result<Option<Snapshot>> {
    state.current_checkpoint().map(|checkpoint| describe(state, checkpoint)).transpose()
}

/// Reads the metadata from the checkpoint, because the live state may be newer.
fn describe(state: &StateDatabase, checkpoint: Arc<Checkpoint>) -> io::Result<Snapshot> {
    let mut meta = markers::of_checkpoint(&checkpoint)?;
    // Sabotaged: claim that the snapshot is as new as the live state.
    if portolan_sabotage::is(Sabotage::SnapshotWithoutApplied) {
        (meta.last_log_id, meta.last_membership) = markers::of_state(state)?;
    }
    Ok(Snapshot { meta, snapshot: SnapshotData::Built(checkpoint) })
}

/// Lists the files of a checkpoint for another node.
pub(crate) fn list_files(checkpoint: &Checkpoint) -> io::Result<Vec<SnapshotFile>> {
    let files = checkpoint.files().iter().map(|file| {
        let sha256 = file.digest.raw().try_into().map_err(io::Error::other)?;
        Ok(SnapshotFile { name: file.name.clone(), size: file.size, sha256 })
    });
    files.collect()
}

/// Converts the description of a file that another node sends.
pub(crate) fn announced_file(file: &SnapshotFile) -> io::Result<CheckpointFile> {
    let digest = Digest::from_raw(Algorithm::Sha256, &file.sha256);
    let digest = digest.ok_or_else(|| io::Error::other("the checksum of a file is not a SHA-256 digest"))?;
    Ok(CheckpointFile { name: file.name.clone(), size: file.size, digest })
}

/// Copies a checkpoint of this machine, so that it can be installed like a received one.
pub(crate) fn copy_checkpoint(state: &StateDatabase, checkpoint: &Checkpoint) -> io::Result<IncomingCheckpoint> {
    let incoming = state.incoming().map_err(io::Error::other)?;
    let mut piece = vec![0; PIECE_BYTES];
    for file in checkpoint.files() {
        let mut source = checkpoint.open_file(&file.name).map_err(io::Error::other)?;
        let mut target = incoming.file(file).map_err(io::Error::other)?;
        loop {
            let count = source.read(&mut piece)?;
            if count == 0 {
                break;
            }
            target.write(&piece[..count]).map_err(io::Error::other)?;
        }
        target.finish().map_err(io::Error::other)?;
    }
    Ok(incoming)
}

/// Counts the snapshot transfers in progress, and limits their speed. The log is not purged during a transfer, because
/// the receiver needs the entries that follow its snapshot.
#[derive(Clone)]
pub(crate) struct SnapshotTransfers {
    count: Arc<AtomicUsize>,
    pace: Arc<Mutex<TransferPace>>,
}

impl Default for SnapshotTransfers {
    fn default() -> Self {
        let pace = TransferPace::limited(SEND_BYTES_PER_SECOND);
        Self { count: Arc::default(), pace: Arc::new(Mutex::new(pace)) }
    }
}

impl SnapshotTransfers {
    /// Counts a transfer until the guard is dropped.
    pub(crate) fn begin(&self) -> SnapshotTransferGuard {
        self.count.fetch_add(1, Ordering::AcqRel);
        SnapshotTransferGuard(self.clone())
    }

    pub(crate) fn count(&self) -> usize {
        self.count.load(Ordering::Acquire)
    }

    /// Counts bytes of any transfer, and returns the time to wait before they are sent.
    pub(crate) fn delay(&self, bytes: usize) -> Duration {
        self.pace.lock().delay(bytes as u64, Instant::now())
    }
}

pub(crate) struct SnapshotTransferGuard(SnapshotTransfers);

impl Drop for SnapshotTransferGuard {
    fn drop(&mut self) {
        self.0.count.fetch_sub(1, Ordering::AcqRel);
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, SEND_BYTES_PER_SECOND, SnapshotTransfers};

    #[test]
    fn all_transfers_of_a_node_share_the_limit() {
        let transfers = SnapshotTransfers::default();
        let minute = usize::try_from(60 * SEND_BYTES_PER_SECOND).unwrap_or(usize::MAX);
        assert_eq!(transfers.delay(minute), Duration::from_secs(60));
        let second = transfers.clone().delay(minute);
        assert!(second > Duration::from_secs(60), "{second:?}");
    }
}
