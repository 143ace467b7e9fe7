//! Commits the locations of finished files, many per proposal.

use crate::config::ReplicationConfig;
use crate::disk::parts::blocking;
use crate::telemetry;
use parking_lot::{Mutex, MutexGuard};
use portolan_consensus::{Consensus, ProposeError};
use portolan_meta::command::{Command, NewCopy};
use portolan_meta::id::{FileId, StoreId};
use portolan_meta::limits;
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::query;
use portolan_oci::Digest;
use portolan_store::Blobs;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, info, warn};

/// A durable file without a committed location.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FinishedFile {
    pub(crate) digest: Digest,
    pub(crate) file: FileId,
    /// Generation of the blob when its transfer began.
    pub(crate) generation: u64,
    /// Whether an earlier start of this node created the file. After a refusal, the sweep decides about it, because it
    /// may be the only copy of the blob.
    pub(crate) adopted: bool,
}

/// A file of an earlier start that this start has proposed, and that was not accepted so far.
#[derive(Clone, Copy)]
struct AdoptedFile {
    digest: Digest,
    /// Number of times that the file waits in the queue or for the result of a proposal.
    waiting: usize,
    /// A number above those of all proposals whose outcome remained unknown; 0 if there was none. See
    /// [`Consensus::has_settled`].
    unknown_below: u64,
}

impl AdoptedFile {
    /// See [`LocationCommitter::may_be_recorded`]. `has_settled`: see [`Consensus::has_settled`].
    fn may_be_recorded(self, has_settled: impl FnOnce(u64) -> bool) -> bool {
        self.waiting > 0 || self.unknown_below > 0 && !has_settled(self.unknown_below)
    }
}

#[derive(Default)]
struct UncommittedFiles {
    queue: VecDeque<FinishedFile>,
    /// Includes files whose proposal is pending, because pulls already read them.
    files: HashMap<Digest, FileId>,
    /// Files that are being checked, and perhaps recorded afterwards. Pulls must not read them yet.
    protected: HashMap<Digest, FileId>,
    /// There are at most as many as unrecorded files of earlier starts.
    adopted: HashMap<FileId, AdoptedFile>,
}

impl UncommittedFiles {
    /// Records that a file of an earlier start will be proposed.
    fn adopt(&mut self, digest: Digest, file: FileId) {
        self.adopted.entry(file).or_insert(AdoptedFile { digest, waiting: 0, unknown_below: 0 }).waiting += 1;
    }

    /// Returns files to the front of the queue after a proposal without a result. `unknown_below`: see [`AdoptedFile`].
    fn requeue(&mut self, batch: Vec<FinishedFile>, unknown_below: u64) {
        for finished in batch.into_iter().rev() {
            if let Some(adopted) = self.adopted.get_mut(&finished.file) {
                adopted.unknown_below = adopted.unknown_below.max(unknown_below);
            }
            self.queue.push_front(finished);
        }
    }

    /// Processes the result of a proposal. An accepted file has a row, which provides more information.
    fn finish(&mut self, finished: &FinishedFile, is_accepted: bool) {
        if self.files.get(&finished.digest) == Some(&finished.file) {
            self.files.remove(&finished.digest);
        }
        if is_accepted {
            self.adopted.remove(&finished.file);
        } else if let Some(adopted) = self.adopted.get_mut(&finished.file) {
            adopted.waiting = adopted.waiting.saturating_sub(1);
        }
    }

    /// Returns the adopted files that do not wait for a result.
    fn refused(&self) -> Vec<(Digest, FileId)> {
        let refused = self.adopted.iter().filter(|(file, adopted)| self.files.get(&adopted.digest) != Some(*file));
        refused.map(|(file, adopted)| (adopted.digest, *file)).collect()
    }
}

/// A file of an earlier start that must not be deleted meanwhile.
pub(crate) struct ProtectedFile {
    confirm: Arc<LocationCommitter>,
    digest: Digest,
    file: FileId,
}

impl ProtectedFile {
    /// Proposes the location of the file, after it was verified.
    pub(crate) fn announce(self, generation: u64) {
        debug!(digest = %self.digest, "recording a file from an earlier start instead of fetching the blob");
        self.confirm.lock().adopt(self.digest, self.file);
        self.confirm.push(FinishedFile { digest: self.digest, file: self.file, generation, adopted: true });
    }
}

impl Drop for ProtectedFile {
    fn drop(&mut self) {
        self.confirm.lock().protected.remove(&self.digest);
    }
}

/// Finished files that wait for their committed location.
pub(crate) struct LocationCommitter {
    waiting: Mutex<UncommittedFiles>,
    wake: Notify,
    store: StoreId,
    batch: usize,
    timeout: Duration,
    pause: Duration,
    max_pause: Duration,
    blobs: Arc<Blobs>,
    consensus: Arc<Consensus>,
}

impl LocationCommitter {
    pub(crate) fn new(
        config: &ReplicationConfig,
        store: StoreId,
        blobs: Arc<Blobs>,
        consensus: Arc<Consensus>,
    ) -> Arc<Self> {
        Arc::new(Self {
            waiting: Mutex::default(),
            wake: Notify::new(),
            store,
            batch: config.confirm_batch.clamp(1, limits::LOCATIONS_PER_ADD),
            timeout: config.confirm_timeout(),
            pause: Duration::from_millis(config.backoff_ms),
            // A proposal waits for a leader until its time limit. A longer pause would only delay the copy.
            max_pause: config.confirm_timeout(),
            blobs,
            consensus,
        })
    }

    /// Adds a finished file. Pulls may read it from now on.
    pub(crate) fn push(&self, finished: FinishedFile) {
        let mut waiting = self.lock();
        waiting.files.insert(finished.digest, finished.file);
        waiting.queue.push_back(finished);
        self.wake.notify_one();
    }

    /// Reserves a blob, so that no other task records one of its files. Returns `None` if a file of the blob is waiting
    /// or protected.
    pub(crate) fn reserve(self: &Arc<Self>, digest: Digest, file: FileId) -> Option<ProtectedFile> {
        let mut waiting = self.lock();
        if waiting.files.contains_key(&digest) || waiting.protected.contains_key(&digest) {
            return None;
        }
        waiting.protected.insert(digest, file);
        Some(ProtectedFile { confirm: Arc::clone(self), digest, file })
    }

    /// Protects a file of an earlier start from deletion while it is being checked. Returns `None` if another file of
    /// the blob is waiting or protected, or if this one was dropped and will be deleted.
    pub(crate) fn protect(self: &Arc<Self>, digest: Digest, file: FileId) -> Option<ProtectedFile> {
        let protected = self.reserve(digest, file)?;
        let must_unlink = self.consensus.local().read(|view| query::must_unlink(view, self.store, file));
        // If this cannot be read, the file stays and is found again.
        matches!(must_unlink, Ok(false)).then_some(protected)
    }

    /// Whether a proposal of this start may still record a file of an earlier one. After a proposal with an unknown
    /// outcome, the refusal of the next one does not prove the contrary, because the first may arrive last.
    pub(crate) fn may_be_recorded(&self, file: FileId) -> bool {
        let adopted = self.lock().adopted.get(&file).copied();
        adopted.is_some_and(|adopted| adopted.may_be_recorded(|number| self.consensus.has_settled(number)))
    }

    /// Returns the files of earlier starts that were proposed and refused. No proposal can record them any more once
    /// their blob is collected.
    pub(crate) fn refused(&self) -> Vec<(Digest, FileId)> {
        self.lock().refused()
    }

    /// Forgets such a file after its deletion.
    pub(crate) fn forget(&self, file: FileId) {
        self.lock().adopted.remove(&file);
    }

    /// Whether a file must not be deleted, because it is or will be proposed.
    pub(crate) fn needs(&self, digest: &Digest, file: FileId) -> bool {
        let waiting = self.lock();
        waiting.files.get(digest) == Some(&file) || waiting.protected.get(digest) == Some(&file)
    }

    /// Returns the waiting file of a digest.
    pub(crate) fn file(&self, digest: &Digest) -> Option<FileId> {
        self.lock().files.get(digest).copied()
    }

    /// Number of waiting files.
    pub(crate) fn len(&self) -> usize {
        self.lock().files.len()
    }

    /// Proposes locations until the node stops. Several of these tasks may run in parallel. The next start finds the
    /// files that are still waiting then, and proposes them.
    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) {
        let mut failures = 0_u32;
        loop {
            let mut batch: Vec<FinishedFile> = {
                let mut waiting = self.lock();
                let count = waiting.queue.len().min(self.batch);
                waiting.queue.drain(..count).collect()
            };
            if batch.is_empty() {
                tokio::select! {
                    () = self.wake.notified() => continue,
                    () = stop.cancelled() => return,
                }
            }
            // Every node reads and writes the rows faster in the order of their keys.
            batch.sort_by_key(|finished| finished.digest);
            let proposed = tokio::select! {
                proposed = self.propose(&batch) => proposed,
                () = stop.cancelled() => return,
            };
            match proposed {
                LocationCommitResult::Decided(accepted) => {
                    failures = 0;
                    for (finished, is_accepted) in batch.into_iter().zip(accepted) {
                        self.finish(finished, is_accepted).await;
                    }
                }
                LocationCommitResult::Refused => {
                    for finished in batch {
                        // The refusal is final for this incarnation. The next start of this node decides about the
                        // file.
                        self.lock().files.remove(&finished.digest);
                    }
                }
                LocationCommitResult::Retry { unknown_below } => {
                    failures = failures.saturating_add(1);
                    self.lock().requeue(batch, unknown_below);
                }
            }
            if failures > 0 {
                let pause = self.pause.saturating_mul(1 << (failures - 1).min(16)).min(self.max_pause);
                tokio::select! {
                    () = sleep(pause) => {}
                    () = stop.cancelled() => return,
                }
            }
        }
    }

    async fn propose(&self, batch: &[FinishedFile]) -> LocationCommitResult {
        let found = batch
            .iter()
            .map(|copy| NewCopy { digest: copy.digest, file: copy.file, generation: copy.generation })
            .collect();
        let began = Instant::now();
        let outcome =
            self.consensus.propose(Command::AddLocations { store: self.store, found }, began + self.timeout).await;
        telemetry::confirm_seconds().record(began.elapsed());
        match outcome {
            Ok(Outcome::LocationsAdded(accepted)) if accepted.len() == batch.len() => {
                LocationCommitResult::Decided(accepted)
            }
            Ok(Outcome::Refused(refusal @ Refusal::OldIncarnation { .. })) => {
                error!(%refusal, "cannot record copies: the cluster knows a newer start of this node");
                LocationCommitResult::Refused
            }
            // For example, the start of this node is not committed yet.
            Ok(outcome) => {
                info!(?outcome, "cannot record copies yet; the node retries");
                LocationCommitResult::Retry { unknown_below: 0 }
            }
            Err(ProposeError::NoLeader) => LocationCommitResult::Retry { unknown_below: 0 },
            // A retry is safe, because the apply accepts files that are already recorded.
            Err(ProposeError::Deadline | ProposeError::Stopped) => {
                LocationCommitResult::Retry { unknown_below: self.consensus.next_proposal() }
            }
            Err(error @ ProposeError::TooLarge { .. }) => {
                error!(%error, copies = batch.len(), "a batch of copies is too large; lower replication.confirm_batch");
                LocationCommitResult::Refused
            }
        }
    }

    async fn finish(&self, finished: FinishedFile, is_accepted: bool) {
        let FinishedFile { digest, file, adopted, .. } = finished;
        self.lock().finish(&finished, is_accepted);
        if is_accepted {
            telemetry::copies().increment(1);
            return;
        }
        if adopted {
            return;
        }
        // The refusal is final: the blob was deleted, or another file of it is recorded here. Only now may the file be
        // deleted.
        let blobs = Arc::clone(&self.blobs);
        if let Err(error) = blocking(move || blobs.remove(&digest, file)).await {
            warn!(%digest, %error, "cannot remove a copy that the cluster refused to record");
        }
    }

    fn lock(&self) -> MutexGuard<'_, UncommittedFiles> {
        self.waiting.lock()
    }
}

enum LocationCommitResult {
    /// Which of the copies were accepted.
    Decided(Vec<bool>),
    /// None of the copies will ever be accepted.
    Refused,
    /// The result is unknown, or not available yet. `unknown_below`: see [`AdoptedFile`].
    Retry { unknown_below: u64 },
}

#[cfg(test)]
mod tests {
    use super::{FinishedFile, UncommittedFiles};
    use portolan_meta::id::FileId;
    use portolan_oci::Digest;

    #[test]
    fn an_adopted_file_is_remembered_until_its_location_is_accepted() {
        let (digest, file) = (Digest::sha256_of(b"x"), FileId(1));
        let finished = FinishedFile { digest, file, generation: 1, adopted: true };
        let mut waiting = UncommittedFiles::default();
        for (is_accepted, remembered) in [(false, true), (true, false)] {
            waiting.files.insert(digest, file);
            waiting.adopt(digest, file);
            assert!(waiting.refused().is_empty(), "a file that waits for a result is not refused");
            waiting.finish(&finished, is_accepted);
            assert_eq!(waiting.refused().contains(&(digest, file)), remembered, "accepted: {is_accepted}");
            assert!(waiting.files.is_empty());
        }
    }

    #[test]
    fn a_refused_file_may_be_recorded_until_proposals_without_an_outcome_are_settled() {
        let (digest, file) = (Digest::sha256_of(b"x"), FileId(1));
        let finished = FinishedFile { digest, file, generation: 1, adopted: true };
        for unknown_below in [0, 7] {
            let mut waiting = UncommittedFiles::default();
            let may_be_recorded = |waiting: &UncommittedFiles, settled_below| {
                waiting.adopted[&file].may_be_recorded(|number| number <= settled_below)
            };
            waiting.adopt(digest, file);
            waiting.requeue(vec![finished], unknown_below);
            assert_eq!(waiting.queue.len(), 1);
            assert!(may_be_recorded(&waiting, 9), "the file is proposed again");
            waiting.finish(&finished, false);
            assert_eq!(
                [6, 7].map(|settled_below| may_be_recorded(&waiting, settled_below)),
                [unknown_below == 7, false]
            );
            waiting.adopt(digest, file);
            assert!(may_be_recorded(&waiting, 9), "a refused file can be proposed again");
            waiting.finish(&finished, false);
            assert!(!may_be_recorded(&waiting, 9));
        }
    }

    #[test]
    fn a_result_for_one_file_keeps_another_file_of_the_blob() {
        let digest = Digest::sha256_of(b"x");
        let mut waiting = UncommittedFiles::default();
        waiting.files.insert(digest, FileId(2));
        waiting.finish(&FinishedFile { digest, file: FileId(1), generation: 1, adopted: false }, true);
        assert_eq!(waiting.files.get(&digest), Some(&FileId(2)));
    }
}
