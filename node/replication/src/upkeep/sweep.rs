//! Deletes unrecorded files of earlier starts in the background, once per start (see "Files and reports" in
//! `node/replication/README.md`).
//!
//! A start leaves such a file if it ends between the rename of a finished file and the commit of its location. If
//! placement requires the blob here, the worker records the file instead of fetching the blob ([`crate::disk::adopt`]). All
//! others would stay forever: files of blobs that were never committed, and second files of blobs whose upload was
//! repeated.
//!
//! Why no location can name a deleted file:
//!
//! - Only this node proposes locations for its own store, because the apply refuses them from any other proposer. So
//!   only an earlier start of this node, or this one, can name the file.
//! - The proposals of an earlier start have its incarnation, wherever they are: in the log, at a leader, or on the
//!   wire. Once any proposal of this start is applied, at the latest its `NodeBoot`, the apply refuses those of all
//!   earlier starts (`OldIncarnation`), including repeated and forwarded ones, because only the key decides. The sweep
//!   begins after this node has applied the `NodeBoot` of this start. So a location of an earlier start is either in
//!   the rows that are read then, or will never exist.
//! - This start names its own files, and those of earlier starts that it adopts. The file id distinguishes them: it
//!   contains a mark of the start that created it. A sealed upload exists only in memory. After a restart its session
//!   is unknown, so no repeated request of a client can name its file.
//! - A file is adopted only under protection ([`LocationCommitter::protect`]), and the sweep protects a file before it
//!   reads the rows, until after the deletion. A file that this start has proposed stays, whatever the rows contain,
//!   until no proposal can record it any more ([`LocationCommitter::may_be_recorded`]). The cluster refuses such a file
//!   if an upload or a transfer has recorded another one of the blob meanwhile. A task that listed the file earlier
//!   finds it deleted.
//!
//! Files with a row in `reclaim` are left to that task. A file of a Live blob is deleted only if this store has another
//! existing file of the blob, or every target has a copy on a node that answers. Otherwise the file is recorded if it
//! may be stored here, and the apply of a later drop decides whether it is surplus. Undecided files stay, and are
//! checked again at growing intervals. After a recovery from a lost majority the rows may be incomplete, so the sweep
//! begins only once the recovery is settled ([`portolan_meta::recovery::is_settled`]).
//!
//! On an edge node, the files without a location are cached blobs. The sweep passes them to the cache
//! ([`crate::disk::cache`]), which may delete them from then on. In a region with a bucket, the cache gets the files that
//! the sweep would delete.
//!
//! The sweep checks one of the 256 folders per algorithm at a time. It pauses after each folder, and also within large
//! ones, to leave the disk to other tasks.

mod verdict;

use crate::config::ReplicationConfig;
use crate::disk::confirm::{LocationCommitter, ProtectedFile};
use crate::disk::parts::blocking;
use crate::disk::unrecorded::{earlier_files, recorded};
use crate::fetch::Fetches;
use crate::locality::NodeLocality;
use crate::telemetry;
use portolan_consensus::{AppliedChange, Consensus};
use portolan_meta::id::{FileId, StoreId};
use portolan_meta::view::View;
use portolan_oci::{Algorithm, Digest};
use portolan_store::{Blobs, StoreError};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::broadcast::error::RecvError;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};
use verdict::{FileStatus, SweepPermission};

/// Pause after work on the disk, as a multiple of its duration, with its minimum and maximum.
const PAUSE_FACTOR: u32 = 4;
const PAUSE: (Duration, Duration) = (Duration::from_millis(10), Duration::from_secs(10));
/// Number of files in a folder after which the sweep pauses too.
const FILES_AT_A_TIME: usize = 64;
/// Number of undecided files that are remembered. The next start finds the others.
const UNDECIDED: usize = 10_000;
/// Maximum pause before undecided files are checked again.
const MAX_RECHECK_PAUSE: Duration = Duration::from_secs(3_600);

/// The background task that deletes unrecorded files.
pub(crate) struct SweepWorker {
    me: NodeLocality,
    blobs: Arc<Blobs>,
    consensus: Arc<Consensus>,
    fetches: Arc<Fetches>,
    confirm: Arc<LocationCommitter>,
    /// First pause before undecided files are checked again.
    recheck_pause: Duration,
}

/// The result for a file.
enum SweepResult {
    /// The file stays for another task, or does not exist any more.
    Kept,
    /// The file was deleted. Contains its length in bytes.
    Deleted(u64),
    /// The file should be recorded, if it is intact. Contains the generation of the blob.
    Wanted(ProtectedFile, u64),
    /// The file has to be checked again.
    Recheck,
}

/// The progress of a sweep.
#[derive(Debug)]
struct SweepTotals {
    files: u64,
    bytes: u64,
    sidecars: usize,
    undecided: Vec<(Digest, FileId)>,
    /// When the current work on the disk began.
    work_began: Instant,
}

impl SweepTotals {
    fn new() -> Self {
        Self { files: 0, bytes: 0, sidecars: 0, undecided: Vec::new(), work_began: Instant::now() }
    }

    /// Remembers a file to check it again. The next start finds the files that exceed the limit.
    fn recheck(&mut self, digest: Digest, file: FileId) {
        if self.undecided.len() < UNDECIDED {
            self.undecided.push((digest, file));
        }
    }

    /// Pauses in proportion to the work since the last pause. Returns whether the node continues to run.
    async fn throttle(&mut self, stop: &CancellationToken) -> bool {
        let pause = self.work_began.elapsed().saturating_mul(PAUSE_FACTOR).clamp(PAUSE.0, PAUSE.1);
        let is_running = stop.run_until_cancelled(tokio::time::sleep(pause)).await.is_some();
        self.work_began = Instant::now();
        is_running
    }
}

impl SweepWorker {
    /// Creates the sweep for the disk of this node.
    pub(crate) fn new(
        config: &ReplicationConfig,
        me: NodeLocality,
        (blobs, consensus): (&Arc<Blobs>, &Arc<Consensus>),
        (fetches, confirm): (&Arc<Fetches>, &Arc<LocationCommitter>),
    ) -> Self {
        Self {
            me,
            blobs: Arc::clone(blobs),
            consensus: Arc::clone(consensus),
            fetches: Arc::clone(fetches),
            confirm: Arc::clone(confirm),
            recheck_pause: config.rescan(),
        }
    }

    /// Sweeps until no file is undecided or the node stops.
    pub(crate) async fn run(self, stop: CancellationToken) {
        if !self.wait_until_known(&stop).await {
            return;
        }
        let (sweep, mut swept) = (Arc::new(self), SweepTotals::new());
        for folder_digest in folders() {
            swept.work_began = Instant::now();
            let has_files = sweep.folder(folder_digest, &mut swept, &stop).await;
            // On a small disk, most folders do not exist.
            if stop.is_cancelled() || (has_files && !swept.throttle(&stop).await) {
                return;
            }
        }
        sweep.fetches.cache().finish_loading();
        let (SweepTotals { files, bytes, sidecars, .. }, undecided) = (&swept, swept.undecided.len());
        info!(files, bytes, sidecars, undecided, "removed unrecorded files of earlier starts");
        let mut pause = sweep.recheck_pause;
        while !swept.undecided.is_empty() {
            if stop.run_until_cancelled(tokio::time::sleep(pause)).await.is_none() {
                return;
            }
            let files = std::mem::take(&mut swept.undecided);
            swept.work_began = Instant::now();
            sweep.decide(files, true, &mut swept, &stop).await;
            pause = pause.saturating_mul(2).min(MAX_RECHECK_PAUSE);
        }
    }

    /// Waits until this node has applied its own `NodeBoot`, and until the rows list all copies. Returns whether the
    /// sweep is allowed.
    async fn wait_until_known(&self, stop: &CancellationToken) -> bool {
        let mut changes = self.consensus.changes();
        let mine = self.consensus.incarnation();
        loop {
            let now_ms = self.consensus.time().at_ms;
            let read = |view: &dyn View| verdict::permission(view, self.me.node, mine, now_ms);
            match self.consensus.local().read(read) {
                Ok(SweepPermission::Granted) => return true,
                Ok(SweepPermission::Refused) => {
                    warn!("keeping unrecorded files of earlier starts, because this node has started again");
                    return false;
                }
                Ok(SweepPermission::Pending) => {}
                Err(error) => warn!(%error, "cannot read whether the cluster knows this start"),
            }
            // A recovery is settled by time.
            let recheck = tokio::time::sleep(MAX_RECHECK_PAUSE);
            tokio::pin!(recheck);
            loop {
                let change = tokio::select! {
                    () = stop.cancelled() => return false,
                    () = &mut recheck => break,
                    change = changes.recv() => change,
                };
                match change {
                    Ok(AppliedChange::Blobs(_)) => {}
                    Ok(AppliedChange::Topology | AppliedChange::Reset) | Err(RecvError::Lagged(_)) => break,
                    Err(RecvError::Closed) => return false,
                }
            }
        }
    }

    /// Checks a folder. Returns whether it had files of earlier starts.
    async fn folder(
        self: &Arc<Self>,
        folder_digest: Digest,
        swept: &mut SweepTotals,
        stop: &CancellationToken,
    ) -> bool {
        let sweep = Arc::clone(self);
        let listed = blocking(move || {
            let files = earlier_files(&sweep.blobs, &folder_digest)?;
            let has_files = !files.is_empty();
            let sidecars = sweep.blobs.remove_orphaned_sums(&folder_digest)?;
            // If the rows cannot be read, nothing is deleted, and the next start checks the folder again.
            let mut unrecorded = recorded(&sweep.consensus, sweep.store(), &files)
                .map(|recorded| files.into_iter().filter(|file| !recorded.contains(file)).collect::<Vec<_>>());
            if let (true, Ok(files)) = (sweep.fetches.cache().is_edge, &mut unrecorded) {
                sweep.fetches.cache().adopt(std::mem::take(files));
            }
            Ok((has_files, sidecars, unrecorded))
        });
        match listed.await {
            Ok((has_files, sidecars, Ok(unrecorded))) => {
                swept.sidecars += sidecars;
                self.decide(unrecorded, false, swept, stop).await;
                has_files
            }
            Ok((has_files, _, Err(error))) => {
                warn!(%error, "cannot read the recorded copies of this node; skipping a folder");
                has_files
            }
            Err(error) => {
                warn!(%error, "cannot list a folder of blobs");
                true
            }
        }
    }

    /// Decides about files, one after the other.
    async fn decide(
        self: &Arc<Self>,
        files: Vec<(Digest, FileId)>,
        is_recheck: bool,
        swept: &mut SweepTotals,
        stop: &CancellationToken,
    ) {
        for (count, (digest, file)) in (1..).zip(files) {
            if stop.is_cancelled() {
                return;
            }
            let sweep = Arc::clone(self);
            // Completed even if the node stops, because the next start must not begin while a file is being deleted.
            match blocking(move || sweep.check_file(&digest, file, is_recheck)).await {
                Ok(SweepResult::Deleted(bytes)) => {
                    debug!(%digest, bytes, "deleted an unrecorded file");
                    (swept.files, swept.bytes) = (swept.files + 1, swept.bytes + bytes);
                    telemetry::swept_files().increment(1);
                    telemetry::swept_bytes().increment(bytes);
                }
                Ok(SweepResult::Wanted(protected, generation)) => {
                    if !self.announce(digest, file, protected, generation, stop).await || !swept.throttle(stop).await {
                        return;
                    }
                    // The location may be refused.
                    swept.recheck(digest, file);
                }
                Ok(SweepResult::Recheck) => swept.recheck(digest, file),
                Ok(SweepResult::Kept) => {}
                Err(error) => warn!(%digest, %error, "cannot check an unrecorded file"),
            }
            if count % FILES_AT_A_TIME == 0 && !swept.throttle(stop).await {
                return;
            }
        }
    }

    /// Deletes a file if it is not needed. Blocks.
    fn check_file(
        self: &Arc<Self>,
        digest: &Digest,
        file: FileId,
        is_recheck: bool,
    ) -> Result<SweepResult, StoreError> {
        let Some(bytes) = self.blobs.size_of(digest, file)? else { return Ok(SweepResult::Kept) };
        // The running transfer will find the file, or create another one.
        if self.fetches.is_running(digest) {
            return Ok(SweepResult::Recheck);
        }
        // Read before the file is protected: the worker adopts files of blobs that it will fetch, and must not find
        // them protected by this task.
        match self.verdict(digest, file) {
            Some(FileStatus::Listed) => return Ok(SweepResult::Kept),
            Some(FileStatus::Wanted(_)) if !is_recheck => return Ok(SweepResult::Recheck),
            Some(FileStatus::Undecided) | None => return Ok(SweepResult::Recheck),
            Some(FileStatus::Stray | FileStatus::Second(..) | FileStatus::Wanted(_)) => {}
        }
        let Some(protected) = self.confirm.protect(*digest, file) else { return Ok(SweepResult::Recheck) };
        if self.confirm.may_be_recorded(file) {
            return Ok(SweepResult::Recheck);
        }
        let is_stray = match self.verdict(digest, file) {
            Some(FileStatus::Stray) => true,
            Some(FileStatus::Second(other, size)) => self.blobs.size_of(digest, other)? == Some(size),
            Some(FileStatus::Wanted(generation)) => return Ok(SweepResult::Wanted(protected, generation)),
            Some(FileStatus::Listed | FileStatus::Undecided) | None => false,
        };
        if !is_stray {
            return Ok(SweepResult::Recheck);
        }
        let cache = self.fetches.cache();
        if cache.is_for_bucket() {
            cache.link(*digest, file)?;
        }
        let existed = if cache.contains(digest) {
            self.blobs.remove_cached(digest, file)?;
            false
        } else {
            self.blobs.remove(digest, file)?
        };
        self.confirm.forget(file);
        drop(protected);
        Ok(if existed { SweepResult::Deleted(bytes) } else { SweepResult::Kept })
    }

    /// Returns the conclusion from the rows of one moment; `None` if they cannot be read.
    fn verdict(&self, digest: &Digest, file: FileId) -> Option<FileStatus> {
        let verdict = self.consensus.local().read(|view| verdict::of(view, &self.me, digest, file));
        verdict.inspect_err(|error| warn!(%digest, %error, "cannot read the copies of a blob")).ok()
    }

    /// Records the file if it is intact, and moves it to quarantine if it is damaged. Returns whether the node
    /// continues to run.
    async fn announce(
        &self,
        digest: Digest,
        file: FileId,
        protected: ProtectedFile,
        generation: u64,
        stop: &CancellationToken,
    ) -> bool {
        let blobs = Arc::clone(&self.blobs);
        // This only reads, but takes long for a large file. So it is not completed if the node stops.
        let verified = stop.run_until_cancelled(blocking(move || blobs.verify_whole(&digest, file))).await;
        let Some(verified) = verified.filter(|_| !stop.is_cancelled()) else { return false };
        match verified {
            Ok(()) => protected.announce(generation),
            Err(error) => {
                warn!(%digest, %error, "cannot record an unrecorded file");
                if matches!(error, StoreError::Corrupt { .. }) {
                    let blobs = Arc::clone(&self.blobs);
                    // Completed even if the node stops, like a deletion.
                    if let Err(error) = blocking(move || blobs.quarantine(&digest, file)).await {
                        warn!(%digest, %error, "cannot move a damaged unrecorded file to quarantine");
                    }
                }
                drop(protected);
            }
        }
        true
    }

    fn store(&self) -> StoreId {
        self.me.node.into()
    }
}

/// Returns one digest for each folder of blob files.
pub(crate) fn folders() -> impl Iterator<Item = Digest> {
    Algorithm::ALL.into_iter().flat_map(|algorithm| {
        (0..=u8::MAX).filter_map(move |first| {
            let mut raw = vec![0; algorithm.bytes()];
            raw[0] = first;
            Digest::from_raw(algorithm, &raw)
        })
    })
}
