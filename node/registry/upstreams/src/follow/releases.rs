//! The releases that the site lacks: their downloads, their retries, and the move of their tags.

use super::images::WantedTag;
use super::link::backoff;
use super::plan;
use super::writer::{FollowWriter, failure_of};
use crate::upstream::Upstream;
use portolan_meta::site::{FollowChange, FollowedMove, ITEMS_PER_CHANGE};
use portolan_oci::{Digest, RepoName, Tag};
use portolan_registry_base::error::{RegistryError, UpstreamError};
use portolan_registry_content::gating::{GateVerdict, TagWrite};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{AbortHandle, Id, JoinSet};
use tokio::time::Instant;

/// More would share a slow link, and all arrive late.
const CONCURRENT_RELEASES: usize = 2;
/// With its random part, a minute.
pub(super) const MAX_RETRY_PAUSE: Duration = Duration::from_secs(40);
/// Number of failures of the link or the hub from which a release counts as failing.
const TOLERATED_FAILURES: u32 = 3;

struct PendingRelease {
    tags: Vec<WantedTag>,
    download: Option<AbortHandle>,
    /// Whether it waits for the end of a quarantine of the hub.
    is_withheld: bool,
    /// Whether the last failure was a refusal of the site itself, as by a gate, which may last forever.
    is_refused: bool,
    failures: u32,
    error: Option<String>,
    retry_at: Instant,
}

/// A release that no longer exists cancels its download.
impl Drop for PendingRelease {
    fn drop(&mut self) {
        self.pause();
    }
}

impl PendingRelease {
    fn new(tags: Vec<WantedTag>) -> Self {
        Self {
            tags,
            download: None,
            is_withheld: false,
            is_refused: false,
            failures: 0,
            error: None,
            retry_at: Instant::now(),
        }
    }

    fn pause(&mut self) {
        if let Some(download) = self.download.take() {
            download.abort();
        }
    }

    fn fail(&mut self, ReleaseFailure { name, error }: &ReleaseFailure) {
        self.failures += 1;
        self.is_refused = !matches!(error, RegistryError::Upstream(_));
        self.retry_at = Instant::now() + backoff(self.failures + 1, MAX_RETRY_PAUSE);
        let is_reported = match error {
            RegistryError::Upstream(UpstreamError::RateLimited { .. }) => false,
            RegistryError::Upstream(UpstreamError::Denied(_)) => true,
            RegistryError::Upstream(_) => self.failures >= TOLERATED_FAILURES,
            _ => true,
        };
        if is_reported && self.error.replace(format!("{name}: {error}")).is_none() {
            tracing::warn!(image = name, %error, "cannot take over a release of the hub; this site will retry");
        }
    }
}

struct ReleaseFailure {
    name: String,
    error: RegistryError,
}

fn blame(tag: &WantedTag) -> impl FnOnce(RegistryError) -> ReleaseFailure {
    move |error| ReleaseFailure { name: tag.name(), error }
}

/// False if the hub withholds an image.
type DownloadResult = Result<bool, ReleaseFailure>;

pub(super) struct EndedDownload(Id, DownloadResult);

/// The latest move comes first.
#[derive(Default)]
pub(super) struct ReleaseQueue {
    releases: Vec<PendingRelease>,
    downloads: JoinSet<DownloadResult>,
}

impl ReleaseQueue {
    pub(super) fn tags(&self) -> impl Iterator<Item = &WantedTag> {
        self.releases.iter().flat_map(|release| &release.tags)
    }

    pub(super) fn withheld(&self) -> impl Iterator<Item = &WantedTag> {
        self.releases.iter().filter(|release| release.is_withheld).flat_map(|release| &release.tags)
    }

    /// Replaces the wanted tags of some repositories. Releases that stay the same continue.
    pub(super) fn replace(&mut self, repos: BTreeMap<RepoName, Vec<WantedTag>>) {
        let (replaced, kept): (Vec<_>, Vec<_>) = self.tags().partition(|tag| repos.contains_key(&tag.repo));
        let replaced: HashMap<String, &WantedTag> = replaced.into_iter().map(|tag| (tag.name(), tag)).collect();
        let mut all: Vec<WantedTag> = kept.into_iter().cloned().collect();
        for mut tag in repos.into_values().flatten() {
            if let Some(old) = replaced.get(&tag.name()).filter(|old| old.replaces) {
                tag.listed.earlier.extend(old.listed.earlier.iter().chain([&old.listed.moved_at]));
                tag.listed.earlier.remove(&tag.listed.moved_at);
            }
            all.push(tag);
        }
        let mut old: HashMap<_, _> = self.releases.drain(..).map(|release| (release.tags[0].name(), release)).collect();
        for tags in plan::releases(all) {
            let same = old.remove(&tags[0].name()).filter(|old| old.tags == tags);
            self.releases.push(same.unwrap_or_else(|| PendingRelease::new(tags)));
        }
    }

    /// Starts all releases anew, after a change of the quarantines or an outage. Their received bytes stay.
    pub(super) fn restart(&mut self) {
        for release in &mut self.releases {
            release.pause();
            (release.is_withheld, release.failures, release.retry_at) = (false, 0, Instant::now());
        }
    }

    /// Downloads the most urgent releases, and pauses the others.
    pub(super) fn schedule(&mut self, upstream: &Arc<Upstream>) {
        let now = Instant::now();
        let mut due: Vec<_> = self.releases.iter_mut().filter(|one| !one.is_withheld && one.retry_at <= now).collect();
        due.sort_by_cached_key(|release| release.tags.iter().all(|tag| upstream.demanded.get(&tag.name()).is_none()));
        for (rank, release) in due.into_iter().enumerate() {
            if rank >= CONCURRENT_RELEASES {
                release.pause();
            } else if release.download.is_none() {
                release.download = Some(self.downloads.spawn(download(Arc::clone(upstream), release.tags.clone())));
            }
        }
    }

    pub(super) async fn next_ended(&mut self) -> Option<EndedDownload> {
        loop {
            match self.downloads.join_next_with_id().await? {
                Ok((id, result)) => return Some(EndedDownload(id, result)),
                Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                Err(_) => {}
            }
        }
    }

    /// Moves the tags of a complete release.
    pub(super) async fn finish(&mut self, writer: &FollowWriter, ended: EndedDownload) -> Result<(), RegistryError> {
        let EndedDownload(id, result) = ended;
        let is_meant = |release: &PendingRelease| release.download.as_ref().is_some_and(|download| download.id() == id);
        let Some(position) = self.releases.iter().position(is_meant) else { return Ok(()) };
        let release = &mut self.releases[position];
        release.download = None;
        match result {
            Ok(true) => match failure_of(move_tags(writer, &release.tags).await)? {
                None => drop(self.releases.remove(position)),
                Some(error) => release.fail(&ReleaseFailure { name: release.tags[0].name(), error }),
            },
            Ok(false) => (release.is_withheld, release.error) = (true, None),
            Err(failure) => release.fail(&failure),
        }
        Ok(())
    }

    /// Whether a release is left that the site could get.
    pub(super) fn is_busy(&self) -> bool {
        self.releases.iter().any(|release| !release.is_withheld)
    }

    /// The repositories with a release that is expected to arrive.
    pub(super) fn arriving(&self) -> BTreeSet<&RepoName> {
        let expected = self.releases.iter().filter(|release| !release.is_withheld && !release.is_refused);
        expected.flat_map(|release| &release.tags).map(|tag| &tag.repo).collect()
    }

    pub(super) fn error(&self) -> Option<&String> {
        self.releases.iter().find_map(|release| release.error.as_ref())
    }

    pub(super) fn pending_bytes(&self, upstream: &Upstream) -> u64 {
        let mut images = HashMap::new();
        for (rank, release) in self.releases.iter().filter(|release| !release.is_withheld).enumerate() {
            let is_begun = release.download.is_some() || rank < CONCURRENT_RELEASES;
            for tag in &release.tags {
                let bytes = || if is_begun { tag.pending_bytes(upstream) } else { tag.listed.bytes };
                images.entry(tag.listed.digest).or_insert_with(bytes);
            }
        }
        images.into_values().fold(0, u64::saturating_add)
    }
}

async fn download(upstream: Arc<Upstream>, tags: Vec<WantedTag>) -> DownloadResult {
    for tag in &tags {
        if !Box::pin(tag.fetch_manifests(&upstream)).await.map_err(blame(tag))? {
            return Ok(false);
        }
    }
    for tag in &tags {
        Box::pin(tag.fetch_blobs(&upstream)).await.map_err(blame(tag))?;
    }
    Ok(true)
}

/// The tags of signatures come first, because the gates of the site need them.
async fn move_tags(writer: &FollowWriter, release: &[WantedTag]) -> Result<(), RegistryError> {
    let mut batch = MoveBatch::default();
    for wanted in release {
        // A short `--keep` may have evicted one image during the download of the next.
        if !wanted.survey(&writer.upstream)?.is_complete() {
            return Err(UpstreamError::failed("a part of it was evicted during its download; raise --keep").into());
        }
        for (tag, digest) in &wanted.attached_tags {
            batch.add(&writer.upstream, &wanted.repo, tag, *digest).await?;
        }
    }
    std::mem::take(&mut batch).commit(writer).await?;
    for WantedTag { repo, listed, .. } in release {
        batch.add(&writer.upstream, repo, &listed.tag, listed.digest).await?;
    }
    batch.commit(writer).await
}

/// Moves that have passed the gates.
#[derive(Default)]
struct MoveBatch {
    moves: Vec<FollowedMove>,
    verdicts: Vec<GateVerdict>,
}

impl MoveBatch {
    async fn add(
        &mut self,
        upstream: &Upstream,
        repo: &RepoName,
        tag: &Tag,
        digest: Digest,
    ) -> Result<(), RegistryError> {
        if upstream.followed(repo, tag)?.digest == Some(digest) {
            return Ok(());
        }
        let tags = std::slice::from_ref(tag);
        let write = TagWrite { repo, digest, tags, manifest: None, source: None, overriding: None, verb: "check" };
        let verdict = upstream.node.admission.gates.check(&write).await?;
        if let Some(error) = verdict.error() {
            verdict.count();
            return Err(error.into());
        }
        self.moves.push(FollowedMove {
            repo: repo.clone(),
            tag: tag.clone(),
            digest,
            evidence: verdict.evidence.clone(),
        });
        self.verdicts.push(verdict);
        Ok(())
    }

    async fn commit(self, writer: &FollowWriter) -> Result<(), RegistryError> {
        for moves in self.moves.chunks(ITEMS_PER_CHANGE) {
            writer.commit(FollowChange::Move(moves.to_vec())).await?;
        }
        self.verdicts.iter().for_each(GateVerdict::count);
        Ok(())
    }
}
