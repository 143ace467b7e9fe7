//! The background work of a resolver. Each chore reads its work from the state, and runs at most once at a time.

use crate::chores::CHORE_PAUSE;
use crate::follow;
use crate::import::ImportPass;
use crate::questions::{CompareQuestion, HealthQuestion, ResolverHealth};
use crate::upstream::{FailedObject, Upstream};
use futures::FutureExt;
use futures::future::join_all;
use portolan_meta::outcome::Outcome;
use portolan_meta::row::ManifestPlace;
use portolan_meta::upstream::{self, ImportRow, PendingManifest, UpstreamChange};
use portolan_meta::view::{View, ViewError};
use portolan_meta::{deletion, query};
use portolan_registry_base::error::{RegistryError, UpstreamError};
use portolan_registry_base::state::refused;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const PENDING_PAGE: usize = 64;
/// Pause before the cache asks again for a layer that the upstream lacks, if no client has got its manifest.
const UNSERVED_PAUSE: Duration = Duration::from_secs(600);

impl Upstream {
    /// Starts the chores that do not run. Returns the recent error of one of them.
    pub(crate) fn start_chores(self: &Arc<Self>) -> Option<String> {
        let own = || Arc::clone(self);
        let start =
            |name, work| self.chores.start((&self.workers, &self.node.tasks), (name, self.row.prefix.as_str()), work);
        if self.row.is_ending {
            start("upstream_end", own().end().boxed());
        } else {
            start("upstream_health", own().record_health().boxed());
            start("upstream_pending", own().complete_all_pending().boxed());
            start("upstream_follow", follow::run(own()).boxed());
            start("upstream_import", own().continue_import().boxed());
            start("upstream_tags", own().watch_tags().boxed());
            start("upstream_platforms", own().store_other_platforms().boxed());
            start("upstream_quota", own().make_room().then(|result| sleep(CHORE_PAUSE).map(|()| result)).boxed());
        }
        self.chores.recent_error()
    }

    async fn end(self: Arc<Self>) -> Result<(), RegistryError> {
        self.delete_images().await?;
        self.remove(false).await
    }

    /// A node that has joined after `upstream set` may not permit its helper, and would fail its share of the blobs.
    pub(crate) fn unlisted_helper(&self) -> Result<Option<String>, RegistryError> {
        let permitted = &self.node.config.upstreams.credential_helpers;
        let Some(name) = self.row.credential_helper.as_ref().filter(|name| !permitted.contains(name)) else {
            return Ok(None);
        };
        let connects = self.resolvers()?.iter().any(|node| node.id == self.node.layers.consensus.node());
        Ok(connects.then(|| format!("upstreams.credential_helpers of this node lacks {name:?}")))
    }

    pub(crate) async fn health_here(self: Arc<Self>, _: HealthQuestion) -> Result<ResolverHealth, RegistryError> {
        let client = self.client()?;
        let following = self.follow_status();
        // A site learns from its own requests when its hub returns.
        let needs_probe = following.outage.is_none() && client.backoff.lock().needs_probe(Instant::now());
        if needs_probe {
            // The backoff paces the probes, and records the result.
            let _ = client.sign_in().await;
        }
        let backoff = client.backoff.lock();
        Ok(ResolverHealth {
            trouble: following.outage.clone().map(UpstreamError::Down).or_else(|| backoff.trouble(Instant::now())),
            following,
            pulls_left: backoff.pulls.map(|(left, _)| left),
            last_miss_ms: *self.last_miss_ms.lock(),
            last_failure: self.last_failure.get(&()).map(|(text, _)| text),
            import_wait: self.import_wait.lock().clone(),
            comparison: self.comparison.lock().clone(),
            platforms_wait: self.backlog.wait(),
        })
    }

    pub(crate) async fn compare_here(self: Arc<Self>, _: CompareQuestion) -> Result<(), RegistryError> {
        self.node.state.reader.linearizable().await?;
        let mut comparison = self.comparison.lock();
        if comparison.as_ref().is_none_or(|pass| pass.ended_ms.is_some()) {
            let row = ImportRow { is_last: true, began_ms: self.node.state.reader.now_ms(), ..ImportRow::default() };
            let pass = ImportPass::new(Arc::clone(&self), &row, true);
            *comparison = Some(row);
            self.node.tasks.spawn(Arc::clone(&self).compare(pass).boxed());
        }
        Ok(())
    }

    /// Runs a comparison under the supervisor. After an error or a panic, the next request starts a new one.
    async fn compare(self: Arc<Self>, pass: ImportPass) {
        if let Err(error) = self.workers.watch("upstream_comparison", pass.run().boxed()).await {
            tracing::warn!(error, prefix = %self.row.prefix, "the comparison with an upstream has ended early");
            *self.comparison.lock() = None;
        }
    }

    async fn record_health(self: Arc<Self>) -> Result<(), RegistryError> {
        let trouble = Arc::clone(&self)
            .health_here(HealthQuestion {})
            .await
            .map_or_else(|error| Some(error.into()), |health| health.trouble);
        // Only an inventory shows that the right cluster answers.
        if trouble.is_none() && self.row.follow.is_some() && self.follow_status().pending_bytes.is_none() {
            return Ok(());
        }
        if self.read(|view| self.current_row(view))?.is_some_and(|row| row.trouble.is_some() != trouble.is_some()) {
            self.change(UpstreamChange::SetTrouble {
                revision: self.row.revision,
                error: trouble.map(|error| error.to_string()),
            })
            .await?;
        }
        Ok(())
    }

    /// Fetches what stored manifests lack, because clients skip the layers that they have.
    async fn complete_all_pending(self: Arc<Self>) -> Result<(), RegistryError> {
        let mut after = None;
        while self.is_resolver()? {
            let mut page = self.read(|view| upstream::pending(view, &self.row.prefix, after.as_ref(), PENDING_PAGE))?;
            let completed: Vec<_> =
                join_all(page.iter().map(|row| self.try_pending(row))).await.into_iter().flatten().collect();
            if !completed.is_empty() {
                self.change(UpstreamChange::Settle(
                    completed.into_iter().map(|row| (row.repo.clone(), row.digest)).collect(),
                ))
                .await?;
            }
            let Some(last) = page.pop() else { break };
            after = Some(last);
        }
        Ok(())
    }

    async fn try_pending<'r>(self: &Arc<Self>, row: &'r PendingManifest) -> Option<&'r PendingManifest> {
        let name = FailedObject::Pending(row.repo.clone(), row.digest);
        if self.failed.get(&name).is_some() {
            return None;
        }
        let Err(error) = self.complete_pending(row).await.map_err(UpstreamError::from) else { return Some(row) };

        let is_unserved = self.is_withheld(&row.repo, &row.digest).unwrap_or(false);
        let pause = if error.is_absent() && is_unserved { UNSERVED_PAUSE } else { CHORE_PAUSE };
        self.failed.put(name, error, pause);
        None
    }

    pub(crate) async fn complete_pending(self: &Arc<Self>, row: &PendingManifest) -> Result<(), RegistryError> {
        let missing = self.read(|view| upstream::missing_children(view, &self.row.prefix, &row.repo, &row.digest))?;
        if !missing.is_empty() {
            if self.row.follow.is_some() && !self.read(|view| was_pulled(view, row))? {
                return Err(UpstreamError::failed("the follower fetches it, if a tag needs it").into());
            }
            self.complete(&row.repo, vec![row.digest], &mut BTreeSet::new()).await?.whole()?;
        }
        Ok(())
    }

    async fn continue_import(self: Arc<Self>) -> Result<(), RegistryError> {
        let Some(row) = self.read(|view| upstream::import(view, &self.row.prefix))? else { return Ok(()) };
        if row.ended_ms.is_none() {
            let result = ImportPass::new(Arc::clone(&self), &row, false).run().await;
            *self.import_wait.lock() = None;
            return result;
        }
        if row.is_last
            && row.progress.failed.is_empty()
            && self.read(|view| upstream::pending(view, &self.row.prefix, None, 1))?.is_empty()
        {
            return self.remove(false).await;
        }
        if row.every_ms.is_some_and(|every_ms| row.began_ms.saturating_add(every_ms) <= self.node.state.reader.now_ms())
        {
            self.change(UpstreamChange::BeginPass { revision: row.revision, every_ms: row.every_ms }).await?;
        }
        Ok(())
    }

    pub(crate) async fn remove(&self, force: bool) -> Result<(), RegistryError> {
        loop {
            match self.node.state.writer.propose(self.command(UpstreamChange::Remove { force })).await? {
                Outcome::MoreToDo => {}
                Outcome::Refused(refusal) => return Err(refused(refusal)),
                _ => return Ok(()),
            }
        }
    }

    /// Fails as a change would, and changes nothing.
    pub(crate) async fn rehearse(&self, change: UpstreamChange) -> Result<(), RegistryError> {
        match self.node.state.writer.propose_or_rehearse(self.command(change), true).await? {
            Outcome::Refused(refusal) => Err(refused(refusal)),
            _ => Ok(()),
        }
    }
}

fn was_pulled(view: &dyn View, PendingManifest { repo, digest, .. }: &PendingManifest) -> Result<bool, ViewError> {
    let Some(repo) = query::repo(view, repo)? else { return Ok(false) };
    let Some(row) = query::manifest_row(view, repo.id, digest)? else { return Ok(false) };
    Ok(deletion::ages(view, &ManifestPlace { repo: repo.id, digest: *digest }, &row)?.pulled_ms > 0)
}
