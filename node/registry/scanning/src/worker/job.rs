//! Takes one image through its steps, and proposes their results.

use super::databases::{DatabaseKeeper, JobDatabases};
use super::plan::{ScanStep, plan};
use super::queue::{ScanPriority, ScanQueue};
use super::setup::{ScanningNode, WorkError};
use super::steps::ScanJob;
use crate::context::ScanContext;
use crate::exceptions::propose;
use parking_lot::Mutex;
use portolan_meta::limits::SCAN_BATCH;
use portolan_meta::scan::{FailureRow, ScanCommand, ScanDatabase, ScanRow, ScanTarget};
use portolan_registry_base::error::RegistryError;
use portolan_scan::TrivyError;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const IDLE_PAUSE: Duration = Duration::from_millis(250);
const RETRY_PAUSE: Duration = Duration::from_secs(5);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Longest time for which unchanged findings wait for others, so that they share a log entry.
const CONFIRM_DELAY: Duration = Duration::from_secs(10);

pub(super) struct JobRunner {
    node: Arc<ScanningNode>,
    databases: Arc<DatabaseKeeper>,
    queue: Arc<ScanQueue>,
    unchanged: Mutex<Option<UnchangedImages>>,
}

/// Images whose findings are the same with a new database.
struct UnchangedImages {
    targets: Vec<ScanTarget>,
    database: ScanDatabase,
    as_of: u64,
    since: Instant,
}

impl JobRunner {
    pub(super) fn new(node: Arc<ScanningNode>, databases: Arc<DatabaseKeeper>, queue: Arc<ScanQueue>) -> Self {
        Self { node, databases, queue, unchanged: Mutex::default() }
    }

    pub(super) async fn step(self: Arc<Self>) -> Result<Duration, RegistryError> {
        if self.databases.ready().is_none() || self.node.setup.state.reader.is_cut_off() {
            return Ok(IDLE_PAUSE);
        }
        let Some(taken) = self.queue.take() else {
            self.confirm(|_| true).await;
            // Both outcomes mean the same.
            let _ = timeout(IDLE_PAUSE, self.queue.added.notified()).await;
            return Ok(Duration::ZERO);
        };
        let result = tokio::select! {
            result = Box::pin(self.advance(taken.target, taken.priority)) => result,
            result = self.until_unwanted(taken.target) => result,
        };
        if let Some(pause) = result.as_ref().map_or(Some(RETRY_PAUSE), |pause| *pause) {
            self.queue.add(taken.target, taken.priority, pause);
        }
        self.confirm(|batch| batch.targets.len() >= SCAN_BATCH || batch.since.elapsed() >= CONFIRM_DELAY).await;
        match result {
            Err(error @ (RegistryError::View(_) | RegistryError::Store(_) | RegistryError::Refused(_))) => {
                return Err(error);
            }
            Err(error) => tracing::debug!(%error, digest = %taken.target.image, "cannot scan an image now; will retry"),
            Ok(_) => {}
        }
        Ok(Duration::ZERO)
    }

    /// Runs the steps of an image. Returns the pause after which it has further ones.
    async fn advance(&self, target: ScanTarget, priority: ScanPriority) -> Result<Option<Duration>, RegistryError> {
        let (node, state) = (self.node.id, &self.node.setup.state);
        // The previous owner may just have finished.
        state.reader.linearizable().await?;
        loop {
            let read = self.node.read(move |view, now_ms| {
                let context = ScanContext::read(view)?;
                Ok(plan(view, (&context, node), &target, now_ms)?.map(|planned| (planned, context)))
            });
            let Some(((step, row), context)) = read.await? else { return Ok(None) };
            let revision = context.settings.as_ref().map(|settings| settings.revision);
            let Some(databases) = self.databases.ready().filter(|ready| Some(ready.revision) == revision) else {
                return Ok(Some(IDLE_PAUSE));
            };
            if self.node.needs_work_dir()? {
                return Ok(Some(CHECK_INTERVAL));
            }
            let job = ScanJob {
                node: &self.node,
                databases: &databases,
                target,
                row: row.as_ref(),
                is_upgraded: context.is_upgraded,
            };
            let (result, database) = match &step {
                ScanStep::Wait(pause) => return Ok(Some(*pause)),
                ScanStep::Attach(place) => (
                    propose(state, ScanCommand::Attach { repo: place.repo, image: place.digest })
                        .await
                        .map_err(Into::into),
                    None,
                ),
                ScanStep::Refresh(_) if priority == ScanPriority::Walked => {
                    self.queue.add(target, ScanPriority::Refreshed, Duration::ZERO);
                    return Ok(None);
                }
                ScanStep::Sbom(repo) | ScanStep::Refresh(repo) => (Box::pin(job.read_layers(repo)).await, None),
                ScanStep::Match(_) if self.awaits_confirmation(&target) => return Ok(None),
                ScanStep::Match(repo) => match job.match_sbom(repo).await.transpose() {
                    Some(result) => (result, Some(databases.main.database.digest)),
                    None => return Ok(self.note_unchanged(target, &databases, row.as_ref())),
                },
            };
            match result {
                Ok(true) => {}
                Ok(false) => return Ok(Some(CHECK_INTERVAL)),
                Err(WorkError::Cluster(error)) => return Err(error),
                Err(WorkError::Trivy(_)) if self.node.needs_work_dir()? => return Ok(Some(CHECK_INTERVAL)),
                Err(WorkError::Trivy(error)) => {
                    tracing::warn!(%error, digest = %target.image, "cannot scan an image");
                    let conditions = (databases.revision, database);
                    let earlier =
                        row.as_ref().and_then(|row| row.failure.as_ref()).filter(|old| old.conditions == conditions);
                    let attempts = earlier.map_or(1, |old| old.attempts + 1);
                    let is_of_image = matches!(error, TrivyError::TooLarge { .. });
                    self.node.failures.fetch_add(u32::from(attempts == 1 && !is_of_image), Ordering::Relaxed);
                    let failure = FailureRow { error: error.to_string(), attempts, at_ms: 0, conditions };
                    let as_of = row.map_or(0, |row| row.changed);
                    propose(state, ScanCommand::RecordFailure { target, failure, as_of }).await?;
                    return Ok(Some(CHECK_INTERVAL));
                }
            }
        }
    }

    /// Returns once scanning is disabled, or the image is gone or must leave this region or disk. That ends the job, and
    /// removes its folder.
    async fn until_unwanted(&self, target: ScanTarget) -> Result<Option<Duration>, RegistryError> {
        loop {
            sleep(CHECK_INTERVAL).await;
            if self.node.needs_work_dir()? {
                return Ok(Some(CHECK_INTERVAL));
            }
            let region = self.node.setup.region.clone();
            let is_wanted = self.node.read(move |view, _| {
                let context = ScanContext::read(view)?;
                let is_allowed = |repo| context.topology.policies().of(repo).regions.allow(&region);
                Ok(context.settings.is_some()
                    && context.places(view, &target)?.iter().any(|(repo, _)| is_allowed(repo)))
            });
            if !is_wanted.await? {
                return Ok(None);
            }
        }
    }

    fn awaits_confirmation(&self, target: &ScanTarget) -> bool {
        self.unchanged.lock().as_ref().is_some_and(|batch| batch.targets.contains(target))
    }

    /// Returns a pause if the image has to wait for the next batch.
    fn note_unchanged(&self, target: ScanTarget, databases: &JobDatabases, row: Option<&ScanRow>) -> Option<Duration> {
        let (database, mut unchanged) = (databases.main.database, self.unchanged.lock());
        let as_of = row.map_or(0, |row| row.changed).max(*self.node.setup.layers.consensus.applied().borrow());
        let batch = unchanged.get_or_insert_with(|| UnchangedImages {
            targets: Vec::new(),
            database,
            as_of,
            since: Instant::now(),
        });
        if batch.database != database {
            return Some(CHECK_INTERVAL);
        }
        batch.targets.push(target);
        None
    }

    async fn confirm(&self, is_due: impl FnOnce(&UnchangedImages) -> bool) {
        let batch = self.unchanged.lock().take_if(|batch| is_due(batch));
        let Some(UnchangedImages { targets, database, as_of, .. }) = batch else { return };
        let images = targets.iter().map(|target| target.image).collect();
        if let Err(error) = propose(&self.node.setup.state, ScanCommand::Confirm { images, database, as_of }).await {
            tracing::debug!(%error, "cannot confirm unchanged findings; will match them again");
        }
        // The apply may have skipped some. The others need no step.
        let node = self.node.id;
        let all = targets.clone();
        let open = self.node.read(move |view, now_ms| {
            let (context, mut open) = (ScanContext::read(view)?, Vec::new());
            for target in all {
                open.extend(plan(view, (&context, node), &target, now_ms)?.map(|_| target));
            }
            Ok(open)
        });
        for target in open.await.unwrap_or(targets) {
            self.queue.add(target, ScanPriority::Walked, CHECK_INTERVAL);
        }
    }
}
