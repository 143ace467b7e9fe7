//! The tasks that fetch releases.

use super::disk::SiteDisk;
use super::plan::{FetchPlan, FetchResult, FollowEvent, ImageSurvey, Release, StepFailure, WantedTag, lack_of_room};
use crate::questions::ForeignBlob;
use crate::upstream::{Upstream, if_present};
use futures::{StreamExt, TryStreamExt, stream};
use portolan_oci::Digest;
use portolan_registry_base::config::ms;
use portolan_registry_base::error::{RegistryError, UpstreamError};
use portolan_registry_base::tasks::outcome;
use std::collections::HashMap;
use std::sync::Arc;
use tokio::task::{AbortHandle, Id, JoinSet, spawn_blocking};
use tokio::time::Instant;

const CONCURRENT_RELEASES: usize = 2;
const CONCURRENT_BLOBS: usize = 3;

/// Dropping it ends all fetches. Their received bytes stay.
pub(super) struct ReleaseFetches {
    upstream: Arc<Upstream>,
    /// Without the releases whose fetch has ended.
    plan: FetchPlan,
    running: HashMap<Id, (Release, AbortHandle)>,
    tasks: JoinSet<FetchResult>,
}

impl ReleaseFetches {
    pub(super) fn new(upstream: &Arc<Upstream>) -> Self {
        Self {
            upstream: Arc::clone(upstream),
            plan: FetchPlan::default(),
            running: HashMap::new(),
            tasks: JoinSet::new(),
        }
    }

    pub(super) fn follow(&mut self, plan: FetchPlan) {
        self.plan = plan;
        self.adjust();
    }

    fn adjust(&mut self) {
        let FetchPlan { queue, complete } = &self.plan;
        let wanted: Vec<&Release> = queue.iter().take(CONCURRENT_RELEASES).chain(complete).collect();
        for (_, (_, task)) in self.running.extract_if(|_, (release, _)| !wanted.contains(&&*release)) {
            task.abort();
        }

        for release in wanted {
            if !self.running.values().any(|(running, _)| running == release) {
                let task = self.tasks.spawn(fetch(Arc::clone(&self.upstream), release.clone()));
                self.running.insert(task.id(), (release.clone(), task));
            }
        }
    }

    /// Waits for the end of a fetch, and starts the next one. Returns `None` if none runs.
    pub(super) async fn next_ended(&mut self) -> Option<FollowEvent> {
        loop {
            let (id, result) = match self.tasks.join_next_with_id().await? {
                Ok(ended) => ended,
                Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                Err(_) => continue,
            };
            let Some((release, _)) = self.running.remove(&id) else { continue };

            self.plan.queue.retain(|other| *other != release);
            self.plan.complete.retain(|other| *other != release);
            self.adjust();
            return Some(FollowEvent::Fetched(release, result));
        }
    }
}

async fn fetch(upstream: Arc<Upstream>, release: Release) -> FetchResult {
    let blame = |tag: &WantedTag, error| (tag.name.clone(), StepFailure::of(&tag.name, &error));

    // All manifests come first, because they show a quarantined platform.
    for tag in &release {
        if !Box::pin(fetch_manifests(&upstream, tag)).await.map_err(|error| blame(tag, error))? {
            return Ok(false);
        }
    }

    if let Some(failure) = check_room(&upstream, &release).await.map_err(|error| blame(&release[0], error))? {
        return Err((release[0].name.clone(), failure));
    }
    for tag in &release {
        Box::pin(fetch_blobs(&upstream, tag)).await.map_err(|error| blame(tag, error))?;
    }

    for tag in &release {
        if !survey(&upstream, tag).map_err(|error| blame(tag, error))?.is_complete() {
            let evicted = UpstreamError::failed("a part of it was evicted during its download; raise --keep");
            return Err(blame(tag, evicted.into()));
        }
    }
    Ok(true)
}

async fn check_room(upstream: &Arc<Upstream>, release: &Release) -> Result<Option<StepFailure>, RegistryError> {
    let upstream = Arc::clone(upstream);
    let release = release.clone();
    let measuring = spawn_blocking(move || {
        let disk = SiteDisk::measure(&upstream)?;
        let Some(free_bytes) = disk.free_bytes else { return Ok(None) };
        upstream.read(|view| lack_of_room(view, &upstream.row, &release, free_bytes, &|blob| disk.received(blob)))
    });
    outcome(measuring).await?
}

fn survey(upstream: &Upstream, tag: &WantedTag) -> Result<ImageSurvey, RegistryError> {
    upstream.read(|view| ImageSurvey::of(view, &upstream.row, tag))
}

/// Returns false if the image has an obstacle.
async fn fetch_manifests(upstream: &Arc<Upstream>, tag: &WantedTag) -> Result<bool, RegistryError> {
    let repo = &tag.name.repo;
    loop {
        let found = survey(upstream, tag)?;
        if found.obstacle.is_some() || found.has_manifests() {
            return Ok(found.obstacle.is_none());
        }

        for digest in found.missing_manifests {
            upstream.store_manifest(repo, digest).await?;
        }
        for (digest, size) in found.missing_entries {
            if if_present(upstream.store_manifest(repo, digest).await)?.is_none() {
                upstream.await_blob(ForeignBlob { repo: repo.clone(), digest, size }, true).await?;
            }
        }
    }
}

/// Stores the blobs as durably as a push would.
async fn fetch_blobs(upstream: &Arc<Upstream>, tag: &WantedTag) -> Result<(), RegistryError> {
    let ImageSurvey { missing_blobs, stored_blobs, .. } = survey(upstream, tag)?;
    let all: Vec<Digest> = stored_blobs.keys().chain(missing_blobs.keys()).copied().collect();

    let repo = &tag.name.repo;
    let fetch = |(digest, size)| upstream.await_blob(ForeignBlob { repo: repo.clone(), digest, size }, true);
    let fetches: Vec<_> = missing_blobs.into_iter().map(fetch).collect();
    stream::iter(fetches).buffer_unordered(CONCURRENT_BLOBS).try_collect::<Vec<_>>().await?;

    let deadline = Instant::now() + ms(upstream.node.config.uploads.ack_timeout_ms);
    upstream.node.layers.replication.wait_durable(repo, &all, deadline).await.map_err(UpstreamError::failed)?;
    Ok(())
}
