//! A round of the garbage collection: deletes what the retention rules select, empties the trash, and collects blobs
//! that nothing references.
//!
//! A round reads everything anew, and each apply decides again. So a round can end at any point, and another node can
//! run one at the same time.

use super::clock_view::ClockView;
use super::expiry::{DueImages, RuledPrefix};
use super::forget::forget;
use super::scan::{PAGE, histories_page, pins_page, trash_page, unreferenced_page};
use super::steps::DeletionSteps;
use crate::gc::GcRunReport;
use crate::gc::recovery_wait::downtime_wait;
use crate::lifecycle::rule_text;
use crate::retention::{RetentionClock, RetentionPlan, UntaggedPage};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use portolan_meta::command::DeletionCommand;
use portolan_meta::deletion::{self, ExpiredPins, OldHistories};
use portolan_meta::id::RepoId;
use portolan_meta::lifecycle::Lifecycles;
use portolan_meta::limits::{BLOBS_PER_COLLECT, TRASH_PER_FORGET};
use portolan_meta::manifest_tree::abandoned_parts;
use portolan_meta::recovery::is_settled;
use portolan_meta::row::RetentionRule;
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, RepoName, Tag};
use portolan_registry_base::error::RegistryError;
use portolan_sabotage::Sabotage;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Pages of the histories of tags that a round reads. They have more rows than everything else that it looks at, and no
/// hurry.
const HISTORY_PAGES: usize = 64;

/// The tag after which the next round continues with the histories of tags.
#[derive(Debug, Default)]
pub(super) struct HistoryCursor(Mutex<Option<(RepoId, Tag)>>);

/// The outcome of a round so far.
#[derive(Debug, Default)]
pub(super) struct RoundProgress {
    /// The deleted content. `pending_files` and `done` are left to the caller.
    pub(super) report: GcRunReport,
    /// Duration of the reads that a round without any work makes too. Does not include their wait for a thread, which
    /// can be much longer on a busy machine.
    pub(super) read_time: Duration,
}

pub(super) struct Round<'a> {
    steps: &'a DeletionSteps,
    /// How long the blobs of removed images stay pinned.
    pin_ms: u64,
    histories: &'a HistoryCursor,
    progress: &'a mut RoundProgress,
}

impl<'a> Round<'a> {
    pub(super) fn new(
        steps: &'a DeletionSteps,
        pin_ms: u64,
        histories: &'a HistoryCursor,
        progress: &'a mut RoundProgress,
    ) -> Self {
        Self { steps, pin_ms, histories, progress }
    }

    /// Runs all parts, also after a failed one, and returns the first error.
    pub(super) fn run(self) -> BoxFuture<'a, Result<(), RegistryError>> {
        // Not an `async fn`: each crate that awaits one compiles its body again.
        Box::pin(self.run_parts())
    }

    async fn run_parts(mut self) -> Result<(), RegistryError> {
        if !self.read_also_in_wait(deletion::is_ready).await? {
            return Ok(());
        }

        let expired = self.expire().await;
        let emptied = self.empty_trash().await;
        let collected = self.collect().await;
        let swept = self.remove_parts().await;
        let forgotten = self.remove_histories().await;
        expired.and(emptied).and(collected).and(swept).and(forgotten)
    }

    /// Fails during the wait after a downtime. Each read checks that, because the time may jump during a round: when a
    /// machine wakes up, or when a node learns the clocks of the others.
    async fn read<T: Send + 'static>(
        &mut self,
        read: impl FnOnce(&dyn View) -> Result<T, ViewError> + Send + 'static,
    ) -> Result<T, RegistryError> {
        let now_ms = self.steps.now_ms();
        let unless_waiting = move |view: &dyn View| match downtime_wait(view, now_ms)? {
            Some(wait) => Ok(Err(wait.into())),
            None => read(view).map(Ok),
        };
        self.read_also_in_wait(unless_waiting).await?
    }

    /// Content that nobody can restore is removed during the wait too. Otherwise a full cache would get no room.
    async fn read_also_in_wait<T: Send + 'static>(
        &mut self,
        read: impl FnOnce(&dyn View) -> Result<T, ViewError> + Send + 'static,
    ) -> Result<T, RegistryError> {
        let timed_read = move |view: &dyn View| {
            let began = Instant::now();
            Ok((read(view)?, began.elapsed()))
        };
        let (result, read_time) = self.steps.read(timed_read).await?;
        self.progress.read_time += read_time;
        Ok(result)
    }

    /// Moves the tags and images that the retention rules select to the trash.
    async fn expire(&mut self) -> Result<(), RegistryError> {
        let lifecycles = self.read(Lifecycles::with_upstreams).await?;
        for ruled in RuledPrefix::all(&lifecycles) {
            let mut after: Option<RepoName> = None;
            loop {
                let (prefix, from) = (ruled.prefix.clone(), after.take());
                let page =
                    self.read(move |view| deletion::repos_with_images(view, &prefix, from.as_ref(), PAGE)).await?;
                let Some((last, _)) = page.last() else { break };
                after = Some(last.clone());
                for (name, row) in page {
                    if !ruled.applies_to(&name) {
                        continue;
                    }
                    match self.expire_in(row.id, &lifecycles.of(&name).retention.into()).await {
                        Err(RegistryError::View(error @ ViewError::Corrupt { .. })) => {
                            tracing::error!(%error, repo = %name, "skipping the retention rules of a repository");
                        }
                        result => result?,
                    }
                }
            }
        }
        Ok(())
    }

    /// Reads the tags and images of a repository once, and deletes what is due in parts.
    async fn expire_in(&mut self, repo: RepoId, rules: &Arc<[RetentionRule]>) -> Result<(), RegistryError> {
        let own = Arc::clone(rules);
        let read = move |view: &dyn View| {
            let clock = RetentionClock::read(view)?;
            Ok::<_, ViewError>((Arc::new(RetentionPlan::read(view, repo, &own, clock)?), clock.now_ms))
        };
        // The apply skips images that were used since this time.
        let (plan, as_of_ms) = self.read(read).await?;
        let mut due = DueImages::default();
        let mut after: Option<Tag> = None;
        loop {
            let (plan, from) = (Arc::clone(&plan), after.take());
            let page = self.read(move |view| plan.tags(view, from.as_ref(), PAGE)).await?;
            let Some(last) = page.last() else { break };
            after = Some(last.tag.clone());
            due.add_tags(page);
            if due.is_full() {
                self.expire_images(repo, rules, (std::mem::take(&mut due), as_of_ms)).await?;
            }
        }
        let mut after: Option<Digest> = None;
        let mut has_more = rules.iter().any(|rule| matches!(rule, RetentionRule::Untagged { .. }));
        while has_more {
            let plan = Arc::clone(&plan);
            let read = move |view: &dyn View| plan.untagged(view, after.as_ref(), PAGE);
            let UntaggedPage { images, next } = self.read(read).await?;
            due.add_untagged(images);
            if due.is_full() {
                self.expire_images(repo, rules, (std::mem::take(&mut due), as_of_ms)).await?;
            }
            (after, has_more) = (next, next.is_some());
        }
        self.expire_images(repo, rules, (due, as_of_ms)).await
    }

    async fn expire_images(
        &mut self,
        repo: RepoId,
        rules: &[RetentionRule],
        (due, as_of_ms): (DueImages, u64),
    ) -> Result<(), RegistryError> {
        let batches = due.into_batches();
        // Sabotaged: clients have time to push the images again.
        if portolan_sabotage::is(Sabotage::ExpireMovedTags) && !batches.is_empty() {
            sleep(Duration::from_secs(3)).await;
        }
        for (rule, images) in batches {
            let rule = rules.get(rule).map(rule_text).unwrap_or_default();
            let expire = |images| {
                let (rules, rule) = (rules.to_vec(), rule.clone());
                DeletionCommand::Expire { repo, images, rules, rule, as_of_ms }
            };
            let expired = self.steps.carry_out(images, expire).await?;
            self.progress.report.expired_tags += u64::from(expired.tags);
            self.progress.report.expired_images += u64::from(expired.images);
        }
        Ok(())
    }

    /// Removes everything from the trash whose restore window has ended. What was attached to a removed image is in the
    /// trash afterwards, so this continues until a pass removes nothing.
    async fn empty_trash(&mut self) -> Result<(), RegistryError> {
        let pin_ms = self.pin_ms;
        loop {
            let (mut after, mut is_useful) = (None, false);
            loop {
                let now_ms = self.steps.now_ms();
                let read = move |view: &dyn View| {
                    let wait = deletion::downtime_wait(view, now_ms)?;
                    let (mut entries, next) = trash_page(view, None, after.as_ref())?;
                    entries.retain(|entry| !deletion::is_restorable(&entry.row, now_ms, wait));
                    Ok((entries, next))
                };
                let (entries, next) = self.read_also_in_wait(read).await?;
                for due in entries.chunks(TRASH_PER_FORGET) {
                    let removed = self.steps.carry_out(due.to_vec(), |due| forget(due, pin_ms, false)).await?;
                    self.progress.report.removed_images += u64::from(removed.images);
                    is_useful |= removed.images > 0 || removed.tags > 0;
                }
                after = next;
                if after.is_none() {
                    break;
                }
            }
            if !is_useful {
                return Ok(());
            }
        }
    }

    /// Removes the parts of large manifests that clients never put. The next large push to the repository would remove
    /// them too, but there may be none.
    async fn remove_parts(&mut self) -> Result<(), RegistryError> {
        let (pin_ms, now_ms, mut after) = (self.pin_ms, self.steps.now_ms(), Some(RepoId(0)));
        while let Some(repo) = after {
            let (manifests, next) = self.read(move |view| abandoned_parts(view, repo, now_ms)).await?;
            for manifests in manifests.chunks(TRASH_PER_FORGET) {
                let remove =
                    |manifests| DeletionCommand::Forget { manifests, tags: Vec::new(), pin_ms, is_purge: false };
                self.steps.carry_out(manifests.to_vec(), remove).await?;
            }
            after = next;
        }
        Ok(())
    }

    /// Removes the histories of tags that were deleted long ago.
    async fn remove_histories(&mut self) -> Result<(), RegistryError> {
        for _ in 0..HISTORY_PAGES {
            let after = self.histories.0.lock().clone();
            let OldHistories { tags, next } = self.read(move |view| histories_page(view, after.as_ref())).await?;
            for tags in tags.chunks(TRASH_PER_FORGET) {
                self.steps.carry_out(tags.to_vec(), |tags| DeletionCommand::ForgetHistories { tags }).await?;
            }
            let has_more = next.is_some();
            *self.histories.0.lock() = next;
            if !has_more {
                break;
            }
        }
        Ok(())
    }

    /// Removes expired pins, and the blobs that nothing else references.
    async fn collect(&mut self) -> Result<(), RegistryError> {
        let now_ms = self.steps.now_ms();
        let (gc, is_settled) =
            self.read_also_in_wait(move |view| Ok((deletion::gc(view)?, is_settled(view, now_ms)?))).await?;
        if !is_settled || gc.pause.is_some_and(|pause| pause.until_ms > now_ms) {
            return Ok(());
        }
        // Sabotaged: all pins count as expired.
        let clock_ms = if portolan_sabotage::is(Sabotage::CollectPinned) { u64::MAX } else { now_ms };
        let (mut after, mut due): (Option<(Digest, RepoId)>, Vec<Digest>) = (None, Vec::new());
        loop {
            let read = move |view: &dyn View| pins_page(&ClockView::new(view, clock_ms), after.as_ref());
            let ExpiredPins { blobs, next } = self.read_also_in_wait(read).await?;
            due.extend(blobs);
            // A blob may have pins in several repositories.
            due.dedup();
            while due.len() >= BLOBS_PER_COLLECT || (next.is_none() && !due.is_empty()) {
                let rest = due.split_off(due.len().min(BLOBS_PER_COLLECT));
                self.collect_blobs(std::mem::replace(&mut due, rest), false).await?;
            }
            after = next;
            if after.is_none() {
                break;
            }
        }
        if gc.is_audited { Ok(()) } else { self.audit().await }
    }

    /// Collects the blobs that the first release left without an edge or a pin. This reads all blobs, but only once in
    /// the life of a cluster.
    async fn audit(&mut self) -> Result<(), RegistryError> {
        let mut after: Option<Digest> = None;
        loop {
            let (blobs, next) = self.steps.read(move |view| unreferenced_page(view, after.as_ref())).await?;
            for blobs in blobs.chunks(BLOBS_PER_COLLECT) {
                self.collect_blobs(blobs.to_vec(), false).await?;
            }
            after = next;
            if after.is_none() {
                break;
            }
        }
        self.collect_blobs(Vec::new(), true).await
    }

    async fn collect_blobs(&mut self, blobs: Vec<Digest>, ends_audit: bool) -> Result<(), RegistryError> {
        let collect = |blobs| DeletionCommand::Collect { blobs, ends_audit };
        let collected = self.steps.carry_out(blobs, collect).await?;
        self.progress.report.freed_blobs += u64::from(collected.blobs);
        self.progress.report.freed_bytes += collected.bytes;
        Ok(())
    }
}
