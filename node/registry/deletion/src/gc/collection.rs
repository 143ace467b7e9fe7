//! The garbage collection, the trash and purges.
//!
//! The leader looks for what is due and proposes to remove it. The apply of each command decides: it removes a blob
//! only if no manifest, not even one in the trash, and no pin needs it. So it does no harm if a node proposes something
//! outdated or twice, and every node can run a round.
//!
//! - `writer`, `trial`, `steps`, `session`: commands, and what they would change.
//! - `scan`, `clock_view`, `expiry`, `forget`, `round`: the rounds.
//! - `pending`, `status`: what is due, and the files that nodes still have to delete.
//! - `references`, `explain`: what keeps a blob or an image.
//! - `selection`, `restore`: back from the trash.
//! - `purged`, `purge_record`, `erase`, `purge`: images that have to disappear immediately, on all nodes.

mod clock_view;
mod erase;
mod expiry;
mod explain;
mod forget;
mod pending;
mod purge;
mod purge_record;
mod purged;
mod references;
mod restore;
mod round;
mod scan;
mod selection;
mod session;
mod status;
mod steps;
pub(super) mod writer;

use super::recovery_wait::recovery_wait;
use super::report::{
    ExplainReport, ExplainSubject, GcPauseRequest, GcReport, GcRunReport, PurgeReport, PurgeRequest, RestoreReport,
    RestoreRequest, TrashTarget,
};
use explain::{explain, unknown_subject};
use forget::collect_command;
use pending::{answering_nodes, wait_for_deletion};
use portolan_consensus::Consensus;
use portolan_meta::command::DeletionCommand;
use portolan_meta::deletion;
use portolan_meta::level::DOWNTIME;
use portolan_meta::limits::GC_PAUSE_MS;
use portolan_meta::outcome::Outcome;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::row::GcPauseRow;
use portolan_oci::{Digest, RepoName};
use portolan_registry_base::config::{RegistryConfig, ms};
use portolan_registry_base::error::{DeletionError, RegistryError};
use portolan_registry_base::image::ImageRef;
use portolan_registry_base::layers::LowerLayers;
use portolan_registry_base::state::{CachedResult, LongReads, StateReader, StateServices, refused};
use portolan_registry_base::tasks::unless_leaderless;
use portolan_registry_base::telemetry;
use portolan_workers::WorkerSet;
use purge::Purges;
use restore::TrashRestorer;
use round::{HistoryCursor, Round, RoundProgress};
use status::read_status;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use steps::DeletionSteps;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;
use writer::DeletionWriter;

/// Minimum ratio of `uploads.pin_ms` to `uploads.commit_timeout_ms`. Otherwise the pin of an upload may end while its
/// commit is repeated.
const PIN_PER_COMMIT: u64 = 10;
/// Minimum ratio of the pause between two rounds to the duration of the reads of a round. So a round in vain costs at
/// most 1 % of a core.
const PAUSE_PER_READ: u32 = 100;
/// Pause between two checks whether the leadership has moved.
const POLL: Duration = Duration::from_millis(250);
/// Ratio of the time for which requests share a status to the duration of its read, which takes seconds with a million
/// images in the trash. Usually it takes a millisecond, so a client sees the effect of its last deletion.
const STATUS_AGE_PER_READ: u32 = 10;
/// Maximum length of a reason that a client gives, in bytes.
const REASON_BYTES: usize = 1_024;

/// The garbage collection, the trash and purges.
pub struct GarbageCollection {
    consensus: Arc<Consensus>,
    reader: Arc<StateReader>,
    long_reads: Arc<LongReads>,
    writer: DeletionWriter,
    steps: DeletionSteps,
    purges: Purges,
    interval: Duration,
    /// How long the blobs of removed images stay pinned.
    pin_ms: u64,
    histories: HistoryCursor,
    status: CachedResult<GcReport>,
    /// Duration of the last read of the status, in milliseconds.
    status_read_ms: Arc<AtomicU64>,
    /// Held by a round that a client has requested.
    running: Mutex<()>,
    /// Cancelled when the node leaves or stops. Requested rounds then fail, so that clients ask another node.
    leaving: CancellationToken,
}

impl GarbageCollection {
    pub fn new(
        layers: &LowerLayers,
        state: &StateServices,
        config: &RegistryConfig,
        leaving: &CancellationToken,
    ) -> Arc<Self> {
        let StateServices { reader, long_reads, writer, fence, .. } = state;
        let (uploads, deletes) = (&config.uploads, &config.deletes);
        if uploads.pin_ms < uploads.commit_timeout_ms.saturating_mul(PIN_PER_COMMIT) {
            tracing::warn!(
                pin_ms = uploads.pin_ms,
                commit_timeout_ms = uploads.commit_timeout_ms,
                "uploads.pin_ms should be at least 10 times uploads.commit_timeout_ms; otherwise an upload may succeed \
                 although its blob has been removed"
            );
        }
        let deletion_writer = DeletionWriter::new(&layers.consensus, reader, writer);
        let steps = DeletionSteps::new(&layers.consensus, &deletion_writer);
        Arc::new(Self {
            consensus: Arc::clone(&layers.consensus),
            reader: Arc::clone(reader),
            long_reads: Arc::clone(long_reads),
            writer: deletion_writer,
            purges: Purges::new(layers, reader, (writer, fence), &steps),
            steps,
            interval: ms(deletes.gc_interval_ms.max(1)),
            pin_ms: deletes.grace_ms.max(uploads.pin_ms),
            histories: HistoryCursor::default(),
            status: CachedResult::default(),
            status_read_ms: Arc::default(),
            running: Mutex::default(),
            leaving: leaving.clone(),
        })
    }

    /// Runs rounds while this node is the leader.
    pub fn start(self: Arc<Self>, workers: &WorkerSet) {
        workers.controller("gc", self.interval, move || Box::pin(Arc::clone(&self).run_as_leader()));
    }

    /// Runs a round until it ends or another node leads. Returns the pause until the next one.
    async fn run_as_leader(self: Arc<Self>) -> Result<Duration, RegistryError> {
        if !self.consensus.status().is_leader() {
            return Ok(self.interval);
        }
        let began = Instant::now();
        let (steps, mut progress) = (self.steps.in_background(), RoundProgress::default());
        let result = tokio::select! {
            result = Round::new(&steps, self.pin_ms, &self.histories, &mut progress).run() => result,
            () = self.wait_for_other_leader() => Ok(()),
        };
        telemetry::gc_round().set(began.elapsed().as_secs_f64());
        let RoundProgress { report, read_time } = progress;
        if report != GcRunReport::default() {
            let GcRunReport { expired_tags, expired_images, removed_images, freed_blobs, freed_bytes, .. } = report;
            tracing::info!(
                expired_tags,
                expired_images,
                removed_images,
                freed_blobs,
                freed_bytes,
                "garbage collection removed content"
            );
        }
        match result {
            // The status and its log report this wait.
            Err(RegistryError::Deletion(DeletionError::AfterDowntime { .. })) => {}
            Err(RegistryError::Deletion(reason)) => tracing::info!(%reason, "garbage collection has stopped"),
            other => unless_leaderless(other)?,
        }
        Ok(self.interval.max(read_time.saturating_mul(PAUSE_PER_READ)))
    }

    async fn wait_for_other_leader(&self) {
        while self.consensus.status().is_leader() {
            sleep(POLL).await;
        }
    }

    /// The state of the garbage collection, as this node knows it. Requests share a report whose read takes long.
    ///
    /// # Errors
    /// `View`, `Stopping`.
    pub async fn status(&self) -> Result<GcReport, RegistryError> {
        let read_time = ms(self.status_read_ms.load(Ordering::Relaxed));
        self.status_within(read_time.saturating_mul(STATUS_AGE_PER_READ)).await
    }

    async fn status_within(&self, max_age: Duration) -> Result<GcReport, RegistryError> {
        let (state, now_ms) = (self.consensus.local(), self.steps.now_ms());
        let answering = answering_nodes(&self.consensus.status());
        let read_ms = Arc::clone(&self.status_read_ms);
        let read = move || {
            let began = Instant::now();
            let report = read_status(&state, now_ms, &answering);
            read_ms.store(u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX), Ordering::Relaxed);
            report
        };
        self.status.get(&self.long_reads, max_age, read).await
    }

    /// Runs a round on this node. If `is_waiting`, also waits until the nodes that answer have deleted the files of the
    /// collected blobs. At the deadline it returns a report with `done` set to false.
    ///
    /// # Errors
    /// `Deletion` (the upgrade is not finished, or the garbage collection is paused), `Busy`, `NoQuorum`, `Stopping`.
    pub async fn run(&self, deadline: Instant, is_waiting: bool) -> Result<GcRunReport, RegistryError> {
        let run = Box::pin(self.run_now(deadline, is_waiting));
        self.leaving.run_until_cancelled(run).await.unwrap_or(Err(RegistryError::Stopping))
    }

    /// Ends the wait after a downtime, if there is one.
    ///
    /// # Errors
    /// As [`Self::run`], for example during a pause. Then the wait continues.
    pub async fn end_wait(&self, by: &str) -> Result<(), RegistryError> {
        self.reader.at_level(DOWNTIME, "early ends of the wait after a downtime").await?;
        self.check_collecting(false).await?;

        match self.writer.propose(DeletionCommand::EndWait).await? {
            Outcome::Refused(refusal) => Err(refused(refusal)),
            _ => {
                tracing::info!(by, "deletions no longer wait after a downtime");
                Ok(())
            }
        }
    }

    async fn run_now(&self, deadline: Instant, is_waiting: bool) -> Result<GcRunReport, RegistryError> {
        self.check_collecting(false).await?;
        let running = timeout_at(deadline, self.running.lock()).await;
        let _running = running.map_err(|_| RegistryError::Busy("rounds of the garbage collection"))?;
        let mut progress = RoundProgress::default();
        let round = Round::new(&self.steps, self.pin_ms, &self.histories, &mut progress).run();
        let is_finished = timeout_at(deadline, round).await.ok().transpose()?.is_some();
        let files_until = if is_waiting { deadline } else { Instant::now() };
        let pending_files = wait_for_deletion(&self.consensus, files_until).await?;
        let has_files = is_waiting && pending_files.iter().any(|node| node.answers);
        Ok(GcRunReport { pending_files, done: is_finished && !has_files, ..progress.report })
    }

    /// Returns an error if blobs cannot be collected now.
    async fn check_collecting(&self, is_for_image: bool) -> Result<(), RegistryError> {
        if !self.reader.linearizable().await?.read(deletion::is_ready)? {
            return Err(DeletionError::NotReady.into());
        }
        let (state, now_ms) = (self.reader.local(), self.steps.now_ms());
        let collect = state.read(|view| collect_command(view, is_for_image))?;
        if let DeletionCommand::Collect { .. } = collect(Vec::new())
            && let Some(wait) = state.read(|view| recovery_wait(view, now_ms))?
        {
            return Err(wait.into());
        }
        // The apply knows the other reasons, such as a pause.
        self.steps.carry_out(Vec::new(), collect).await?;
        Ok(())
    }

    /// Pauses the collection of blobs, while rules and the trash continue. A time of 0 resumes it.
    ///
    /// # Errors
    /// `Deletion` (the request is invalid, or the upgrade is not finished), `NoQuorum`.
    pub async fn pause(&self, request: GcPauseRequest, by: &str) -> Result<GcReport, RegistryError> {
        check_reason(&request.reason)?;
        if request.for_ms > GC_PAUSE_MS {
            let reason = format!("{} ms exceed the maximum of {GC_PAUSE_MS} ms (7 days)", request.for_ms);
            return Err(DeletionError::Invalid { what: "for_ms", reason }.into());
        }
        let until_ms = self.writer.end_ms(request.for_ms, GC_PAUSE_MS);
        let pause = (request.for_ms > 0).then(|| GcPauseRow { until_ms, by: by.to_owned(), reason: request.reason });
        match self.writer.propose(DeletionCommand::Pause(pause)).await? {
            Outcome::Done => {
                tracing::info!(for_ms = request.for_ms, by, "the pause of the garbage collection has changed");
                self.status_within(Duration::ZERO).await
            }
            Outcome::Refused(refusal) => Err(refused(refusal)),
            _ => Err(RegistryError::Outcome("PauseCollection")),
        }
    }

    /// Explains what keeps a blob, or what the retention rules decide about an image or a repository.
    ///
    /// # Errors
    /// `ManifestUnknown`, `RepoUnknown`, `Deletion` (an unknown blob), `NotConfirmed`.
    pub async fn explain(&self, subject: &ExplainSubject) -> Result<ExplainReport, RegistryError> {
        let stale = self.reader.confirm().await?;
        let (state, wanted) = (self.reader.local(), subject.clone());
        match self.long_reads.run(move || state.read(|view| explain(view, &wanted))).await?? {
            Some(report) => Ok(report),
            None if stale.is_some() => Err(RegistryError::NotConfirmed),
            None => Err(unknown_subject(subject)),
        }
    }

    /// Restores an image from the trash, or what the request selects below a prefix.
    ///
    /// # Errors
    /// `Deletion` (the image is not in the trash, or cannot be restored), `NotConfirmed`, `NoQuorum`.
    pub async fn restore(
        &self,
        target: &TrashTarget,
        request: &RestoreRequest,
        by: &str,
    ) -> Result<RestoreReport, RegistryError> {
        let restorer = TrashRestorer {
            consensus: &self.consensus,
            reader: &self.reader,
            writer: &self.writer,
            by,
            is_dry_run: request.dry_run,
        };
        match target {
            TrashTarget::Image(image) if request.within_ms.is_some() || request.by_rule => {
                let reason = format!("`within_ms` and `by_rule` select images below a prefix, but {image} is an image");
                Err(DeletionError::Invalid { what: "request", reason }.into())
            }
            TrashTarget::Image(image) => restorer.image(image).await,
            TrashTarget::Below(prefix) => restorer.below(prefix, request).await,
        }
    }

    /// Restores a manifest from the trash, but none of its tags.
    ///
    /// # Errors
    /// `Deletion` (the manifest was removed permanently, or cannot be restored), `NoQuorum`.
    pub async fn restore_untagged(&self, repo: &RepoName, manifest: &Digest, by: &str) -> Result<(), RegistryError> {
        let restorer = TrashRestorer {
            consensus: &self.consensus,
            reader: &self.reader,
            writer: &self.writer,
            by,
            is_dry_run: false,
        };
        restorer.manifest(repo, manifest).await
    }

    /// Removes an image, or everything below a prefix that is in the trash, permanently and on all nodes. Blobs that
    /// other images need stay. Returns after a minute at the latest if a node does not confirm that it has deleted its
    /// files.
    ///
    /// # Errors
    /// `ManifestUnknown`, `ListedByIndex`, `ImageTooLarge`, `Deletion` (the image is held, the garbage collection is
    /// paused, or the upgrade is not finished), `NoQuorum`.
    pub async fn purge(
        &self,
        target: &TrashTarget,
        request: &PurgeRequest,
        by: &str,
    ) -> Result<PurgeReport, RegistryError> {
        check_reason(&request.reason)?;
        self.check_collecting(matches!(target, TrashTarget::Image(_))).await?;
        if request.dry_run {
            return self.purges.for_dry_run().purge(target, by).await;
        }
        tracing::info!(?target, by, reason = request.reason, "purging");
        self.purges.purge(target, by).await
    }

    /// As [`Self::purge`], and then searches the other repositories for copies of the image. The report names those below the
    /// `readable` prefixes.
    ///
    /// # Errors
    /// As [`Self::purge`].
    pub async fn purge_and_find_copies(
        &self,
        target: &TrashTarget,
        request: &PurgeRequest,
        by: &str,
        readable: Vec<RepoPrefix>,
    ) -> Result<PurgeReport, RegistryError> {
        let TrashTarget::Image(image) = target else { return self.purge(target, request, by).await };

        let platforms = self.purges.platforms_of(image).await?;
        let report = self.purge(target, request, by).await?;
        let Some(digest) = report.digest.filter(|_| !report.sites_only) else { return Ok(report) };

        let remaining = self.purges.find_copies(&image.repo, digest, platforms, readable).await?;
        Ok(PurgeReport { remaining, ..report })
    }

    /// Repeats the purge of the trash for one image. Unlike [`Self::purge`], that is no order to sites.
    ///
    /// # Errors
    /// As [`Self::purge`].
    pub async fn free(&self, image: &ImageRef, by: &str) -> Result<PurgeReport, RegistryError> {
        self.check_collecting(true).await?;
        Box::pin(self.purges.free(image, by)).await
    }
}

fn check_reason(reason: &str) -> Result<(), DeletionError> {
    if reason.len() > REASON_BYTES {
        let reason = format!("it has {} bytes, but at most {REASON_BYTES} are allowed", reason.len());
        return Err(DeletionError::Invalid { what: "reason", reason });
    }
    Ok(())
}
