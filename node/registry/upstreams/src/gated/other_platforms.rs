//! Stores the platforms that no client has pulled, for the tags that a gate may keep at their image.
//!
//! Many registries delete an image when its tag moves. The cache then still serves the old index, and a client that
//! needs another platform of it would fail. The tag must not move early: a client with push rights could delete the old
//! image to open the gate. So the cache fetches the other platforms while the upstream has them:
//!
//! - Under a minimum age, as soon as a tag is stored, because each of its moves will wait.
//! - Under other gates, only when they have refused the next image of a tag. Most of their moves do not wait.
//!
//! No client waits for this work. The platforms keep their marks, so they count as neither served nor in use.

use super::tags::has_min_age;
use crate::import_list::is_same_host;
use crate::resolver::MAX_MANIFESTS;
use crate::upstream::{Upstream, is_usable};
use portolan_meta::deletion::{attached_tag, repos_below};
use portolan_meta::row::ChildKind;
use portolan_meta::upstream::UpstreamRow;
use portolan_meta::view::{View, ViewError};
use portolan_meta::{cache_gate, gate, lifecycle, query};
use portolan_oci::{Digest, EntryWithPlatform, RepoName, Tag};
use portolan_registry_base::error::{RegistryError, UpstreamError};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::yield_now;

/// Time after which the cache looks at all its tags again, and asks again for a platform that the upstream has refused.
const SEARCH_INTERVAL: Duration = Duration::from_secs(3_600);
const TAGS_PER_PAGE: usize = 64;
/// Eviction begins at 90 % of a quota. Unused platforms must not cause the eviction of images in use.
const QUOTA_PERCENT: u64 = 80;
/// Time after which the measured use of a quota includes a fetched platform.
const USAGE_LAG: Duration = Duration::from_secs(60);
/// Asking for the size of a platform counts against the rate limit of the upstream.
const SIZE_REMEMBERED: Duration = Duration::from_secs(86_400);

impl Upstream {
    /// Completes the tags of the backlog, and then all others if a search is due.
    pub(crate) async fn store_other_platforms(self: Arc<Self>) -> Result<(), RegistryError> {
        self.backlog.retry_postponed();
        self.work_through_backlog().await?;
        self.search_incomplete_tags().await
    }

    /// A tag that cannot be completed now is postponed, and delays no other one.
    async fn work_through_backlog(self: &Arc<Self>) -> Result<(), RegistryError> {
        while self.is_resolver()?
            && let Some((repo, tag)) = self.backlog.take_newest()
        {
            let result = self.store_platforms_of(&repo, &tag).await;
            self.backlog.record((repo, tag), result);

            // A complete tag needs only local reads, so nothing else would let other tasks run.
            yield_now().await;
        }
        Ok(())
    }

    /// Completes the tags that were stored before their gate was set, or that an earlier resolver has not completed.
    async fn search_incomplete_tags(self: &Arc<Self>) -> Result<(), RegistryError> {
        let revision = self.read(cache_gate::revision)?;
        let Some(revision) = revision.filter(|revision| self.backlog.searched.get(revision).is_none()) else {
            return Ok(());
        };

        let mut last = None;
        while self.is_resolver()? {
            let next = self.read(|view| repos_below(view, &self.row.prefix, last.as_ref(), 1))?.pop();
            let Some((repo, _)) = next else {
                self.backlog.searched.put(revision, (), SEARCH_INTERVAL);
                break;
            };

            self.search_repository(&repo).await?;
            last = Some(repo);
            yield_now().await;
        }
        Ok(())
    }

    /// The tags pass through the backlog one page at a time, so a tag that a client pulls meanwhile comes first.
    async fn search_repository(self: &Arc<Self>, repo: &RepoName) -> Result<(), RegistryError> {
        let gates = self.read(|view| cache_gate::enforced_gates(view, repo))?;
        if cache_gate::min_age_ms(&gates) == 0 || !self.read(|view| self.row.covers(view, repo))? {
            return Ok(());
        }

        let mut last = None;
        while self.is_resolver()? {
            let page = self.read(|view| query::tags(view, repo, last.as_ref(), TAGS_PER_PAGE))?;
            let Some(mut page) = page.filter(|page| !page.is_empty()) else { break };

            for tag in page.iter().filter(|tag| has_min_age(&gates, tag)) {
                self.backlog.add(repo, tag);
            }
            self.work_through_backlog().await?;
            last = page.pop();
        }
        Ok(())
    }

    /// One platform that fails does not keep the others from being stored.
    async fn store_platforms_of(self: &Arc<Self>, repo: &RepoName, tag: &Tag) -> Result<(), RegistryError> {
        if !self.read(|view| cache_gate::enforced_gates(view, repo))?.iter().any(|gate| gate.selects(tag)) {
            return Ok(());
        }

        let mut result = Ok(());
        let mut tried = BTreeSet::new();
        // A stored entry may turn out to be an index, with entries of its own.
        loop {
            let mut missing = self.read(|view| self.missing_platforms(view, repo, tag))?;
            missing.retain(|platform| tried.insert(*platform));
            if missing.is_empty() {
                return result;
            }

            for platform in missing {
                match self.store_platform(repo, platform).await {
                    // Mirrors often have only some platforms of an index.
                    Err(RegistryError::Upstream(error)) if error.is_permanent() => {
                        self.note_failure(&format!("the platform {platform} of {repo}:{tag}"), &error.into());
                        self.backlog.refused.put((repo.clone(), platform), (), SEARCH_INTERVAL);
                    }
                    stored => result = result.and(stored),
                }
            }
        }
    }

    async fn store_platform(self: &Arc<Self>, repo: &RepoName, platform: Digest) -> Result<(), RegistryError> {
        let scarcity = self.client()?.backoff.lock().scarcity();
        if let Some(reason) = scarcity {
            return Err(UpstreamError::Failed(reason).into());
        }
        self.reserve_quota(repo, platform).await?;

        self.store_manifest(repo, platform).await?;
        let manifest = self.stored_manifest(repo, &platform)?.ok_or(UpstreamError::NotFound)?;
        self.store_blobs(repo, manifest).await.map(drop)
    }

    /// Fails unless a platform fits below [`QUOTA_PERCENT`] of the quota of its repository.
    async fn reserve_quota(&self, repo: &RepoName, platform: Digest) -> Result<(), RegistryError> {
        let Some((prefix, quota)) = self.read(|view| lifecycle::effective(view, repo))?.quota else { return Ok(()) };
        let measured = self.node.usage.used_of_quota(&prefix, quota).await;
        let measured = measured.ok_or_else(|| UpstreamError::failed("the use of its quota is not measured yet"))?;
        let reserved = self.backlog.reserved.get(&()).map_or(0, |(bytes, _)| bytes);
        let room = (quota / 100 * QUOTA_PERCENT).saturating_sub(measured.saturating_add(reserved));

        let size = if room > 0 { self.platform_size(repo, platform).await? } else { 0 };
        if size >= room {
            let reason = format!(
                "{:?} would exceed {QUOTA_PERCENT} % of its quota, and the rest is for clients; raise the quota",
                prefix.as_str()
            );
            return Err(UpstreamError::Failed(reason).into());
        }
        self.backlog.reserved.put((), reserved + size, USAGE_LAG);
        Ok(())
    }

    /// The bytes that a platform would add. Its manifest is not stored, because the cache would then fetch its layers.
    async fn platform_size(&self, repo: &RepoName, platform: Digest) -> Result<u64, RegistryError> {
        let name = (repo.clone(), platform);
        if let Some((size, _)) = self.backlog.sizes.get(&name) {
            return Ok(size);
        }

        let (_, manifest) = self.get_manifest(repo, &platform.to_string()).await?;
        let mut size: u64 = 0;
        for blob in manifest.blobs.iter().chain(&manifest.either) {
            if !self.has(repo, ChildKind::Blob, &blob.digest)? {
                size = size.saturating_add(blob.size);
            }
        }
        self.backlog.sizes.put(name, size, SIZE_REMEMBERED);
        Ok(size)
    }

    /// The manifests below the image of a tag that are worth fetching. Another chore completes those that lack layers.
    fn missing_platforms(&self, view: &dyn View, repo: &RepoName, tag: &Tag) -> Result<Vec<Digest>, ViewError> {
        if attached_tag(tag).is_some() || keeps_old_images(&self.row, repo) {
            return Ok(Vec::new());
        }

        let mut open = Vec::from_iter(query::tag(view, repo, tag)?.map(|row| row.digest));
        let mut seen = BTreeSet::new();
        let mut missing = Vec::new();
        while let Some(digest) = open.pop().filter(|_| seen.len() < MAX_MANIFESTS) {
            if !seen.insert(digest) || gate::quarantine(view, repo, &digest)?.is_some() {
                continue;
            }

            if let Some(stored) = query::manifest(view, repo, &digest)? {
                open.extend(EntryWithPlatform::all_of(&stored.bytes).iter().map(|entry| entry.digest));
                continue;
            }

            // The index of a build cache lists blobs.
            let is_blob = is_usable(view, repo, ChildKind::Blob, &digest)?;
            if !is_blob && self.backlog.refused.get(&(repo.clone(), digest)).is_none() {
                missing.push(digest);
            }
        }
        Ok(missing)
    }
}

/// Docker Hub keeps the old digests of its official images. These have up to ten platforms, also large ones for Windows,
/// and each of them counts against the rate limit.
fn keeps_old_images(cache: &UpstreamRow, repo: &RepoName) -> bool {
    is_same_host(cache.host(), "docker.io") && cache.remote_name(repo).is_some_and(|name| name.starts_with("library/"))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{UpstreamRow, keeps_old_images};
    use portolan_meta::policy::RepoPrefix;

    #[test]
    fn only_docker_hub_itself_is_trusted_to_keep_its_official_images() {
        for (origin, repo, expected) in [
            ("https://registry-1.docker.io", "hub/library/alpine", true),
            ("https://registry-1.docker.io", "hub/alpine", true),
            ("https://registry-1.docker.io", "hub/vendor/app", false),
            ("https://mirror.example", "hub/library/alpine", false),
        ] {
            let cache = UpstreamRow {
                prefix: RepoPrefix::parse("hub").unwrap(),
                origin: origin.to_owned(),
                mirror_of: Some("docker.io".to_owned()),
                ..UpstreamRow::default()
            };
            assert_eq!(keeps_old_images(&cache, &repo.parse().unwrap()), expected, "{repo} at {origin}");
        }
    }
}
