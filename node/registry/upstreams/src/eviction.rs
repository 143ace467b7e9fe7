//! Deletions in a cache beyond its retention rules: near its quota, and at its end.

use crate::upstream::Upstream;
use portolan_meta::command::{Command, DeletionCommand, ExpiredImage};
use portolan_meta::deletion::TrashEntry;
use portolan_meta::limits::{PULL_INTERVAL_MS, TAGS_PER_EXPIRE};
use portolan_meta::manifest_tree::manifests_in;
use portolan_meta::outcome::Outcome;
use portolan_meta::row::{ChildKind, ManifestPlace, ManifestRow};
use portolan_meta::site_images::ImageSelection;
use portolan_meta::upstream::{UPSTREAM_AUTHOR, UpstreamRow, selects};
use portolan_meta::view::{View, ViewError};
use portolan_meta::{deletion, lifecycle, query};
use portolan_oci::{Digest, RepoName};
use portolan_registry_base::contents::contents;
use portolan_registry_base::error::RegistryError;
use std::collections::BinaryHeap;
use std::sync::Arc;

/// Number of images that one step considers.
pub(crate) const MAX_IMAGES: usize = 1_000;
/// Pulls are recorded once in a day, so this spares everything that was used within the last day.
const MIN_UNUSED_MS: u64 = 2 * PULL_INTERVAL_MS;

/// Why a site keeps an image beyond its use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Protection {
    None,
    /// A selection has had it until less than `--keep` ago.
    Former,
    Selected,
}

/// In the order of their eviction.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CachedImage {
    protection: Protection,
    used_ms: u64,
    pub(crate) name: RepoName,
    pub(crate) place: ManifestPlace,
}

pub(crate) fn protection(
    view: &dyn View,
    row: &UpstreamRow,
    name: &RepoName,
    digest: Digest,
) -> Result<Protection, ViewError> {
    let Some(follow) = row.follow.as_ref().filter(|_| !row.is_ending) else { return Ok(Protection::None) };
    if selects(&row.prefix, &row.only, name) && follow.selection().has_image(view, name, digest)? {
        return Ok(Protection::Selected);
    }

    for former in follow.recent_selections(row.keep_ms, query::clock_ms(view)?) {
        let images = ImageSelection { tags: former.tags.as_ref(), platforms: &[] };
        if selects(&row.prefix, &former.only, name) && images.has_image(view, name, digest)? {
            return Ok(Protection::Former);
        }
    }
    Ok(Protection::None)
}

/// The least recently used manifests that no index lists and nobody holds. `rank` returns `None` for further ones that stay.
pub(crate) fn oldest_images(
    view: &dyn View,
    row: &UpstreamRow,
    rank: impl Fn(&RepoName, &ManifestPlace, &ManifestRow) -> Result<Option<Protection>, ViewError>,
) -> Result<Vec<CachedImage>, ViewError> {
    let mut oldest = BinaryHeap::new();
    for entry in deletion::all_repos_below(view, &row.prefix, None) {
        let (name, repo) = entry?;
        if !row.covers(view, &name)? {
            continue;
        }

        let mut last = None;
        while let Some((digest, manifest)) = manifests_in(view, repo.id, last.as_ref(), 1)?.pop() {
            last = Some(digest);
            let place = ManifestPlace { repo: repo.id, digest };
            if let Some(used_ms) = last_use(view, &place, &manifest)?
                && let Some(protection) = rank(&name, &place, &manifest)?
            {
                oldest.push(CachedImage { protection, used_ms, name: name.clone(), place });
            }
            if oldest.len() > MAX_IMAGES {
                oldest.pop();
            }
        }
    }
    Ok(oldest.into_sorted_vec())
}

/// Whether the trash of an upstream has such an entry.
pub(crate) fn has_trash(
    view: &dyn View,
    row: &UpstreamRow,
    is_meant: fn(&TrashEntry) -> bool,
) -> Result<bool, ViewError> {
    for entry in deletion::all_repos_below(view, &row.prefix, None) {
        let (name, repo) = entry?;
        if deletion::trash_of(view, repo.id, None, usize::MAX)?.iter().any(is_meant) && row.covers(view, &name)? {
            return Ok(true);
        }
    }
    Ok(false)
}

impl Upstream {
    /// The images that may be evicted, and whether evicted ones wait in the trash.
    async fn evictable_images(self: &Arc<Self>) -> Result<(Vec<CachedImage>, bool), RegistryError> {
        let own = Arc::clone(self);
        let read = move || {
            own.read(|view| {
                let rank = |name: &RepoName, place: &ManifestPlace, _: &ManifestRow| {
                    Ok(Some(protection(view, &own.row, name, place.digest)?).filter(|found| *found == Protection::None))
                };
                let has_evicted = has_trash(view, &own.row, |entry| entry.row.until_ms == entry.row.at_ms)?;
                Ok((oldest_images(view, &own.row, rank)?, has_evicted))
            })
        };
        self.node.state.long_reads.run(read).await?
    }

    /// Above 90 % of the quota, expires the least recently used images early.
    pub(crate) async fn make_room(self: Arc<Self>) -> Result<(), RegistryError> {
        let settings = self.read(lifecycle::Lifecycles::with_upstreams)?.below(&self.row.prefix);
        let Some((prefix, quota)) = settings.quota.filter(|_| !settings.retention.is_empty()) else { return Ok(()) };
        let mut excess =
            self.node.usage.used_of_quota(&prefix, quota).await.unwrap_or(0).saturating_sub(quota / 10 * 9);
        if excess == 0 {
            return Ok(());
        }
        // A node that has not reported its pulls may have used any image.
        let reported = self.read(deletion::reported_pulls)?.into_iter().map(|(_, until_ms)| until_ms).min();
        let as_of_ms = reported.unwrap_or(0).saturating_sub(MIN_UNUSED_MS);
        // The effect of the last step shows only after the garbage collection.
        let (images, false) = self.evictable_images().await? else { return Ok(()) };
        for CachedImage { name, place, .. } in images.into_iter().take_while(|image| image.used_ms < as_of_ms) {
            let ManifestPlace { repo, digest } = place;
            let (bytes, tags) = self.read(|view| {
                Ok((size(view, &name, &digest)?, query::tags_of(view, repo, &digest, TAGS_PER_EXPIRE)?))
            })?;
            let images =
                vec![ExpiredImage { digest, tags: tags.into_iter().map(|(tag, row)| (tag, row.revision)).collect() }];
            let expire = DeletionCommand::Expire {
                repo,
                images,
                rules: self.read(|view| lifecycle::effective(view, &name))?.retention,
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
            for CachedImage { name: repo, place: ManifestPlace { digest, .. }, .. } in self.evictable_images().await?.0
            {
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
