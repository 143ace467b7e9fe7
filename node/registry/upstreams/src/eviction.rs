//! Deletions in a cache beyond its retention rules: near its quota, and at its end.

use crate::upstream::Upstream;
use portolan_meta::command::{Command, DeletionCommand, ExpiredImage};
use portolan_meta::id::RepoId;
use portolan_meta::limits::{PULL_INTERVAL_MS, TAGS_PER_EXPIRE};
use portolan_meta::manifest_tree::manifests_in;
use portolan_meta::outcome::Outcome;
use portolan_meta::row::{ChildKind, ManifestPlace, ManifestRow};
use portolan_meta::upstream::{UPSTREAM_AUTHOR, upstream_of};
use portolan_meta::view::{View, ViewError};
use portolan_meta::{deletion, lifecycle, query};
use portolan_oci::{Digest, RepoName};
use portolan_registry_base::contents::contents;
use portolan_registry_base::error::RegistryError;
use std::collections::BinaryHeap;
use std::sync::Arc;

/// Number of images that one step considers.
const MAX_IMAGES: usize = 1_000;
/// Pulls are recorded once in a day, so this spares everything that was used within the last day.
const MIN_UNUSED_MS: u64 = 2 * PULL_INTERVAL_MS;

/// The last use of an image, and the image.
type CachedImage = (u64, RepoName, RepoId, Digest);

impl Upstream {
    /// The least recently used manifests that no index lists and nobody holds, and whether the trash has any.
    async fn oldest_images(self: &Arc<Self>) -> Result<(Vec<CachedImage>, bool), RegistryError> {
        let own = Arc::clone(self);
        self.node.state.long_reads.run(move || own.read(|view| own.find_oldest(view))).await?
    }

    fn find_oldest(&self, view: &dyn View) -> Result<(Vec<CachedImage>, bool), ViewError> {
        let (mut oldest, mut has_trash) = (BinaryHeap::new(), false);
        for entry in deletion::all_repos_below(view, &self.row.prefix, None) {
            let (name, repo) = entry?;
            if upstream_of(view, &name)?.is_some_and(|row| row.id == self.row.id) {
                has_trash |= deletion::trash_of(view, repo.id, None, usize::MAX)?
                    .iter()
                    .any(|entry| entry.row.until_ms == entry.row.at_ms);
                let mut last = None;
                while let Some((digest, row)) = manifests_in(view, repo.id, last.as_ref(), 1)?.pop() {
                    last = Some(digest);
                    if !self.row.is_ending && self.follows_image(view, &name, digest)? {
                        continue;
                    }
                    let used_ms = last_use(view, &ManifestPlace { repo: repo.id, digest }, &row)?;
                    oldest.extend(used_ms.map(|used_ms| (used_ms, name.clone(), repo.id, digest)));
                    if oldest.len() > MAX_IMAGES {
                        oldest.pop();
                    }
                }
            }
        }
        Ok((oldest.into_sorted_vec(), has_trash))
    }

    /// Above 90 % of the quota, expires the least recently used images early.
    pub(crate) async fn make_room(self: Arc<Self>) -> Result<(), RegistryError> {
        let settings = self.read(lifecycle::Lifecycles::with_upstreams)?.below(&self.row.prefix);
        let Some((prefix, quota)) = settings.quota.filter(|_| !settings.retention.is_empty()) else { return Ok(()) };
        let mut excess =
            self.node.usage.used_of_quota(&prefix, quota).await.unwrap_or(0).saturating_sub(quota / 10 * 9);
        // After a downtime, all images look unused.
        let now_ms = self.node.state.reader.now_ms();
        if excess == 0 || self.read(|view| deletion::downtime_wait(view, now_ms))?.is_some() {
            return Ok(());
        }
        // A node that has not reported its pulls may have used any image.
        let reported = self.read(deletion::reported_pulls)?.into_iter().map(|(_, until_ms)| until_ms).min();
        let as_of_ms = reported.unwrap_or(0).saturating_sub(MIN_UNUSED_MS);
        // The effect of the last step shows only after the garbage collection.
        let (images, false) = self.oldest_images().await? else { return Ok(()) };
        for (_, name, repo, digest) in images.into_iter().take_while(|(used_ms, ..)| *used_ms < as_of_ms) {
            let (bytes, tags) = self.read(|view| {
                Ok((size(view, &name, &digest)?, query::tags_of(view, repo, &digest, TAGS_PER_EXPIRE)?))
            })?;
            let images =
                vec![ExpiredImage { digest, tags: tags.into_iter().map(|(tag, row)| (tag, row.revision)).collect() }];
            let expire = DeletionCommand::Expire {
                repo,
                images,
                rules: settings.retention.clone(),
                rule: "90 % of the quota".to_owned(),
                as_of_ms,
            };
            if matches!(self.node.state.writer.propose(Command::Deletion(Box::new(expire))).await?, Outcome::Deletion(done) if done.images > 0)
            {
                excess = excess.saturating_sub(bytes);
            }
            if excess == 0 {
                break;
            }
        }
        Ok(())
    }

    /// Moves all images to the trash, except for held ones. Platforms follow after their indexes.
    pub(crate) async fn delete_images(self: &Arc<Self>) -> Result<(), RegistryError> {
        let mut has_deleted = true;
        while std::mem::take(&mut has_deleted) {
            for (_, repo, _, digest) in self.oldest_images().await?.0 {
                if !self.is_resolver()? {
                    return Err(RegistryError::Stopping);
                }
                let delete = Command::DeleteManifest { repo, digest, grace_ms: 0, by: UPSTREAM_AUTHOR.to_owned() };
                has_deleted |= !matches!(self.node.state.writer.propose(delete).await?, Outcome::Refused(_));
            }
        }
        Ok(())
    }
}

fn last_use(view: &dyn View, place: &ManifestPlace, row: &ManifestRow) -> Result<Option<u64>, ViewError> {
    let is_listed = !deletion::active_parents(view, ChildKind::Manifest, &place.digest, place.repo, 1)?.is_empty();
    let ages = deletion::ages(view, place, row)?;
    Ok((!is_listed && deletion::held(view, place, row)?.is_none()).then_some(ages.pushed_ms.max(ages.pulled_ms)))
}

fn size(view: &dyn View, repo: &RepoName, digest: &Digest) -> Result<u64, ViewError> {
    let blobs = contents(view, repo, digest, usize::MAX)?.ok().flatten().unwrap_or_default().blobs;
    blobs.iter().map(|blob| Ok(query::blob(view, blob)?.map_or(0, |row| row.size))).sum()
}
