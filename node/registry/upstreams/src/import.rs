//! One pass of an import, on the resolver. It commits its cursor as it goes, so any node can continue it.
//!
//! The last pass of a migration copies what any import has covered, and compares all other tags. Its dry run compares
//! every tag, and keeps its progress in memory.

use crate::downloads::BLOB_BACKOFF;
use crate::import_plan::{ImportPlan, WantedImages};
use crate::import_repo::{ImportResult, ImportedRepo};
use crate::report::ImportWait;
use crate::upstream::Upstream;
use futures::future::join_all;
use portolan_meta::outcome::Outcome;
use portolan_meta::upstream::{self, ImportProgress, ImportRow, UpstreamChange};
use portolan_oci::Reference;
use portolan_registry_base::error::{RegistryError, UpstreamError};
use portolan_registry_remote::client::RemoteClient;
use portolan_units::time::rfc3339;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The name in a failure that concerns all repositories.
pub(crate) const CATALOG: &str = "_catalog";
const CONCURRENT_IMAGES: usize = 16;
const MAX_ATTEMPTS: u32 = 3;
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);
/// With these limits, the failures of one step fit into a log entry.
const LISTED_PER_STEP: usize = 64;
const ERROR_CHARS: usize = 300;

pub(crate) struct ImportPass {
    upstream: Arc<Upstream>,
    revision: u64,
    is_last: bool,
    is_dry_run: bool,
    has_images: bool,
    has_failed: bool,
    step: ImportProgress,
    committed: Instant,
}

impl ImportPass {
    pub(crate) fn new(upstream: Arc<Upstream>, row: &ImportRow, is_dry_run: bool) -> Self {
        Self {
            upstream,
            revision: row.revision,
            is_last: row.is_last,
            is_dry_run,
            has_images: row.progress.tags + row.progress.withheld > 0 || !row.progress.conflicts.is_empty(),
            has_failed: !row.progress.failed.is_empty(),
            step: step_after(&row.progress),
            committed: Instant::now(),
        }
    }

    pub(crate) async fn run(mut self) -> Result<(), RegistryError> {
        let plan = self.persist(|| Box::pin(ImportPlan::read(&self.upstream, self.is_last))).await?;
        let ImportPlan { repos, lacks_catalog } = self.unless_failed(CATALOG, plan).unwrap_or_default();
        self.step.omitted.catalog = lacks_catalog;
        for (number, (name, wanted)) in repos.iter().enumerate() {
            let (last, reference) = self.step.cursor.clone();
            if *name > last || *name == last && reference.is_some() {
                let permille = |done: usize, of: usize| ((1_000 * number + 1_000 * done / of) / repos.len()) as u64;
                Box::pin(self.import_repo(name, wanted, reference.filter(|_| *name == last), permille)).await?;
                self.step.repositories += 1;
                self.advance((name.clone(), None), permille(1, 1)).await?;
            }
        }
        if !self.has_images && !self.has_failed {
            self.fail(CATALOG, "none of the repositories has a tag; check --url and the rights of the login");
        }
        // After a failure the upstream stays, and the same images would be listed twice.
        if self.is_last && !self.has_failed {
            self.complete_pulled().await?;
        }
        self.step.permille = 1_000;
        self.commit(true).await
    }

    async fn import_repo(
        &mut self,
        name: &str,
        wanted: &WantedImages,
        after: Option<String>,
        permille: impl Fn(usize, usize) -> u64,
    ) -> Result<(), RegistryError> {
        let listed = self.persist(|| ImportedRepo::list(&self.upstream, name, wanted)).await?;
        let Some(repo) = self.unless_failed(name, listed) else { return Ok(()) };
        if after.is_none() {
            self.check_names(&repo, wanted).await?;
        }
        // A stored digest does not prove that the old registry shows its tags.
        self.has_images |= !repo.tags.is_empty() || !self.is_last && !wanted.digests.is_empty();
        let tags = repo.tags.iter().filter(|tag| self.is_last || wanted.selects(tag)).cloned();
        let mut references: Vec<Reference> =
            tags.map(Reference::Tag).chain(wanted.digests.iter().copied().map(Reference::Digest)).collect();
        references.sort_by_cached_key(Reference::to_string);
        references.dedup();
        let mut done = references.partition_point(|reference| Some(reference.to_string()) <= after);
        for batch in references[done..].chunks(CONCURRENT_IMAGES) {
            let results = join_all(batch.iter().map(|reference| self.visit(&repo, wanted, reference))).await;
            let ended = Instant::now();
            for (reference, first) in batch.iter().zip(results) {
                let image =
                    format!("{name}{}{reference}", if matches!(reference, Reference::Tag(_)) { ':' } else { '@' });
                let result = self.repeat(first, ended, || self.visit(&repo, wanted, reference)).await?;
                match self.unless_failed(&image, result) {
                    Some(ImportResult::Stored(bytes)) => {
                        (self.step.tags, self.step.bytes) = (self.step.tags + 1, self.step.bytes + bytes);
                    }
                    Some(ImportResult::Withheld(bytes)) => {
                        self.step.withheld += 1;
                        self.step.bytes += bytes;
                    }
                    Some(ImportResult::Changed(bytes)) => {
                        self.step.conflicts.push(image);
                        self.step.bytes += bytes;
                    }
                    None => {}
                }
            }
            done += batch.len();
            let last = batch.last().map(Reference::to_string);
            self.advance((name.to_owned(), last), permille(done, references.len())).await?;
        }
        Ok(())
    }

    /// Lists the lines that match no tag, and the tags that the cluster cannot store.
    async fn check_names(&mut self, repo: &ImportedRepo, wanted: &WantedImages) -> Result<(), RegistryError> {
        let unmatched = wanted.listed.iter().filter(|pattern| !repo.tags.iter().any(|tag| pattern.matches(tag)));
        let mut failures: Vec<(&str, &str)> =
            unmatched.map(|pattern| (pattern.as_str(), "the upstream has no such tag; correct --from")).collect();
        if self.is_last || wanted.selects_all() {
            failures.extend(repo.invalid_tags.iter().map(|tag| (tag.as_str(), "it is no valid tag; rename it there")));
        }
        for (tag, reason) in failures {
            self.fail(&format!("{}:{tag}", repo.name), reason);
            self.advance(self.step.cursor.clone(), self.step.permille).await?;
        }
        Ok(())
    }

    /// See [`ImportedRepo::import`]. The last pass also covers the tags that clients have pulled or changed.
    async fn visit(
        &self,
        repo: &ImportedRepo,
        wanted: &WantedImages,
        image: &Reference,
    ) -> Result<ImportResult, RegistryError> {
        let is_copied = match image {
            _ if self.is_dry_run => false,
            Reference::Tag(tag) => {
                let known = self.upstream.followed(&repo.name, tag)?;
                wanted.selects(tag) || known.digest.is_some() || known.is_local
            }
            Reference::Digest(_) => true,
        };
        if is_copied { Box::pin(repo.import(image)).await } else { repo.compare(image).await }
    }

    /// Completes the images that clients have pulled, and that no tag of the upstream names any more.
    async fn complete_pulled(&mut self) -> Result<(), RegistryError> {
        let mut after = None;
        while let Some(row) =
            self.upstream.read(|view| upstream::pending(view, &self.upstream.row.prefix, after.as_ref(), 1))?.pop()
        {
            let (image, prefix) = (format!("{}@{}", row.repo, row.digest), &self.upstream.row.prefix);
            if !self.is_dry_run {
                if let Err(error) = self.persist(|| self.upstream.complete_pending(&row)).await? {
                    self.fail(&image, format_args!("{error}; to give it up, delete this digest here"));
                }
            } else if !self
                .upstream
                .read(|view| upstream::missing_children(view, prefix, &row.repo, &row.digest))?
                .is_empty()
            {
                self.fail(&image, "only a part of it is stored");
            }
            self.advance(self.step.cursor.clone(), self.step.permille).await?;
            after = Some(row);
        }
        Ok(())
    }

    async fn persist<T, F: Future<Output = Result<T, RegistryError>>>(
        &self,
        attempt: impl Fn() -> F,
    ) -> Result<Result<T, UpstreamError>, RegistryError> {
        self.repeat(attempt().await, Instant::now(), attempt).await
    }

    /// Makes up to two more attempts, each while the upstream and the cluster work: an outage only pauses the pass. The
    /// pauses count from the end of the first attempt, so a batch shares them. The outer error ends the pass on this node.
    async fn repeat<T, F: Future<Output = Result<T, RegistryError>>>(
        &self,
        mut result: Result<T, RegistryError>,
        first_ended: Instant,
        attempt: impl Fn() -> F,
    ) -> Result<Result<T, UpstreamError>, RegistryError> {
        let (mut attempts, mut ended) = (1, first_ended);
        loop {
            match result.map_err(UpstreamError::from) {
                Err(UpstreamError::RateLimited { retry_s }) => {
                    let reason = self.upstream.client()?.backoff.lock().scarcity();
                    self.report_wait(Some(
                        reason.unwrap_or_else(|| "the upstream limits the rate of requests".to_owned()),
                    ));
                    self.wait_for_upstream(ended + Duration::from_secs(retry_s)).await?;
                }
                Err(UpstreamError::Down(_) | UpstreamError::Failed(_)) if attempts < MAX_ATTEMPTS => {
                    self.wait_for_upstream(first_ended + BLOB_BACKOFF * (attempts - 1)).await?;
                    attempts += 1;
                }
                result => {
                    self.report_wait(None);
                    return Ok(result);
                }
            }
            (result, ended) = (attempt().await, Instant::now());
        }
    }

    /// A dry run does not outlast an outage, because nobody can cancel it.
    async fn wait_for_upstream(&self, not_before: Instant) -> Result<(), RegistryError> {
        loop {
            let client = self.usable_client().await?;
            if Instant::now() >= not_before {
                match client.sign_in().await {
                    Ok(()) => return Ok(()),
                    Err(error @ UpstreamError::Down(_)) if self.is_dry_run => return Err(error.into()),
                    Err(error) => self.report_wait(Some(error.to_string())),
                }
            }
            sleep(COMMIT_INTERVAL).await;
        }
    }

    fn report_wait(&self, reason: Option<String>) {
        if !self.is_dry_run {
            let mut wait = self.upstream.import_wait.lock();
            let since = wait.take().map(|wait| wait.since);
            let now = || rfc3339(self.upstream.node.state.reader.now_ms());
            *wait = reason.map(|reason| ImportWait { reason, since: since.unwrap_or_else(now) });
        }
    }

    /// Fails if this node should no longer run the pass.
    async fn usable_client(&self) -> Result<&RemoteClient, RegistryError> {
        let row = self
            .upstream
            .node
            .state
            .reader
            .linearizable()
            .await?
            .read(|view| upstream::import(view, &self.upstream.row.prefix))?;
        if (self.is_dry_run || row.is_some_and(|row| row.revision == self.revision)) && self.upstream.is_resolver()? {
            self.upstream.client()
        } else {
            Err(RegistryError::Stopping)
        }
    }

    fn unless_failed<T>(&mut self, reference: &str, result: Result<T, UpstreamError>) -> Option<T> {
        result.map_err(|error| self.fail(reference, error)).ok()
    }

    fn fail(&mut self, reference: &str, error: impl Display) {
        self.has_failed = true;
        self.step.failed.push((format!("{reference:.400}"), format!("{:.ERROR_CHARS$}", error.to_string())));
    }

    async fn advance(&mut self, cursor: (String, Option<String>), permille: u64) -> Result<(), RegistryError> {
        (self.step.cursor, self.step.permille) = (cursor, permille);
        if self.committed.elapsed() < COMMIT_INTERVAL
            && self.step.failed.len() + self.step.conflicts.len() < LISTED_PER_STEP
        {
            return Ok(());
        }
        self.commit(false).await
    }

    async fn commit(&mut self, is_done: bool) -> Result<(), RegistryError> {
        let next = step_after(&self.step);
        let (step, state) = (std::mem::replace(&mut self.step, next), &self.upstream.node.state);
        if self.is_dry_run {
            let mut comparison = self.upstream.comparison.lock();
            let row = comparison.get_or_insert_default();
            row.progress.add(step);
            row.ended_ms = is_done.then(|| state.reader.now_ms());
        } else {
            let change = UpstreamChange::RecordPass { revision: self.revision, step, is_done };
            let Outcome::Revised(revision) = state.writer.propose(self.upstream.command(change)).await? else {
                return Err(RegistryError::Stopping);
            };
            self.revision = revision;
        }
        self.committed = Instant::now();
        if self.upstream.is_resolver()? { Ok(()) } else { Err(RegistryError::Stopping) }
    }
}

fn step_after(progress: &ImportProgress) -> ImportProgress {
    ImportProgress { cursor: progress.cursor.clone(), permille: progress.permille, ..ImportProgress::default() }
}
