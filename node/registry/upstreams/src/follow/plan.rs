//! Compares a listed repository with the site, and groups the differing tags into releases.

use super::images::WantedTag;
use crate::upstream::Upstream;
use portolan_meta::deletion::active_parents;
use portolan_meta::limits::PARENTS_PER_DELETION;
use portolan_meta::manifest_tree::manifests_in;
use portolan_meta::row::ChildKind;
use portolan_meta::site::{FollowChange, ITEMS_PER_CHANGE};
use portolan_meta::site_images::{attachments, subject_of, tags_in};
use portolan_meta::view::{View, ViewError};
use portolan_meta::{gate, query};
use portolan_oci::{Digest, RepoName, Tag};
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::inventory::InventoryTag;
use std::collections::{BTreeMap, BTreeSet};

/// Returns the tags that have another image at the site, or an incomplete one.
pub(super) fn wanted_tags(
    upstream: &Upstream,
    repo: &RepoName,
    listed: &[InventoryTag],
) -> Result<Vec<WantedTag>, RegistryError> {
    let stored = |tag: &Tag| upstream.read(|view| Ok(query::tag(view, repo, tag)?.map(|row| row.digest)));
    let (attached, images): (Vec<_>, Vec<_>) =
        listed.iter().partition(|entry| subject_of(&entry.tag, &entry.digest).is_some());
    let (mut differing, mut wanted) = (BTreeMap::<Digest, Vec<&InventoryTag>>::new(), Vec::new());
    for entry in attached {
        if stored(&entry.tag)? != Some(entry.digest)
            && upstream.read(|view| gate::quarantine(view, repo, &entry.digest))?.is_none()
        {
            differing.entry(entry.digest).or_default().push(entry);
        }
    }
    for entry in images {
        let (known, attached) = (stored(&entry.tag)?, entry.attached.iter().filter_map(|digest| differing.get(digest)));
        let tag = WantedTag {
            repo: repo.clone(),
            listed: entry.clone(),
            attached_tags: attached.flatten().map(|entry| (entry.tag.clone(), entry.digest)).collect(),
            replaces: known.is_some_and(|known| known != entry.digest),
        };
        // An error shows in the download, and concerns only this release.
        let is_served = || {
            tag.survey(upstream)
                .is_ok_and(|found| found.is_complete() && (found.quarantine.is_none() || found.is_withheld()))
        };
        if known != Some(entry.digest) || !tag.attached_tags.is_empty() || !is_served() {
            wanted.push(tag);
        }
    }
    Ok(wanted)
}

/// Whether a listed attachment is quarantined. Its image arrives without it.
pub(super) fn withholds_attachment(
    view: &dyn View,
    repo: &RepoName,
    listed: &[InventoryTag],
) -> Result<bool, ViewError> {
    for digest in listed.iter().flat_map(|entry| &entry.attached) {
        if gate::quarantine(view, repo, digest)?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the deletions of the selected tags and of the attachments that the hub no longer has. An image that has lost
/// its tag keeps its signatures, because pods may have pinned its digest.
pub(super) fn deletions(
    view: &dyn View,
    upstream: &Upstream,
    name: &RepoName,
    listed: &[InventoryTag],
) -> Result<Vec<FollowChange>, ViewError> {
    let (Some(repo), Some(follow)) = (query::repo(view, name)?, &upstream.row.follow) else { return Ok(Vec::new()) };
    // No purge of the hub would reach a repository that `--only` excludes. An index has to go before its platforms.
    if upstream.row.remote_name(name).is_none() {
        let mut all = manifests_in(view, repo.id, None, usize::MAX)?;
        all.sort_by_key(|(_, row)| row.children.iter().all(|child| child.kind == ChildKind::Blob));
        return Ok(all
            .into_iter()
            .map(|(digest, _)| FollowChange::DeleteManifest { repo: name.clone(), digest })
            .collect());
    }
    let selected = tags_in(view, repo.id, follow.tags.as_ref(), usize::MAX)?;
    let (mut tags, mut manifests): (BTreeSet<Tag>, _) =
        (selected.into_iter().map(|(tag, _)| tag).collect(), BTreeSet::new());
    for entry in listed.iter().filter(|entry| subject_of(&entry.tag, &entry.digest).is_none()) {
        let found = attachments(view, repo.id, entry.digest)?;
        tags.extend(found.tags.into_keys());
        manifests.extend(found.manifests.difference(&entry.attached).copied());
    }
    for entry in listed {
        tags.remove(&entry.tag);
    }
    let mut changes: Vec<_> = tags.into_iter().map(|tag| FollowChange::DeleteTag { repo: name.clone(), tag }).collect();
    for digest in manifests {
        // Other attachments end with their tags.
        if query::manifest_row(view, repo.id, &digest)?.is_some_and(|row| row.subject.is_some()) {
            // Earlier lists of referrers would keep it.
            let lists = active_parents(view, ChildKind::Manifest, &digest, repo.id, PARENTS_PER_DELETION)?;
            let deleted = lists.into_iter().chain([digest]);
            changes.extend(deleted.map(|digest| FollowChange::DeleteManifest { repo: name.clone(), digest }));
        }
    }
    Ok(changes)
}

/// Groups tags that have moved together, the latest move first.
///
/// If `a` and `b` were released together and `a` has moved again since, neither may move alone: the hub never had the
/// old `a` beside the new `b`. So the earlier moves of tags that the site serves join groups too.
pub(super) fn releases(tags: Vec<WantedTag>) -> Vec<Vec<WantedTag>> {
    let mut by_time = BTreeMap::<u64, Vec<WantedTag>>::new();
    let mut linked = BTreeMap::<u64, BTreeSet<u64>>::new();
    for tag in tags {
        for at_ms in shared_moves(&tag) {
            linked.entry(at_ms).or_default().insert(tag.listed.moved_at);
        }
        by_time.entry(tag.listed.moved_at).or_default().push(tag);
    }
    let mut releases = Vec::new();
    while let Some((_, mut release)) = by_time.pop_last() {
        let mut visited = 0;
        while let Some(tag) = release.get(visited) {
            let times: Vec<u64> = shared_moves(tag).filter_map(|at_ms| linked.remove(&at_ms)).flatten().collect();
            for at_ms in times {
                if by_time.get(&at_ms).is_some_and(|more| release.len() + more.len() <= ITEMS_PER_CHANGE) {
                    release.extend(by_time.remove(&at_ms).unwrap_or_default());
                }
            }
            visited += 1;
        }
        release.sort_by_cached_key(WantedTag::name);
        releases.extend(release.chunks(ITEMS_PER_CHANGE).map(<[_]>::to_vec));
    }
    releases
}

fn shared_moves(tag: &WantedTag) -> impl Iterator<Item = u64> {
    tag.listed.earlier.iter().copied().chain([tag.listed.moved_at]).filter(|_| tag.replaces)
}

#[cfg(test)]
mod tests {
    use super::{Digest, InventoryTag, WantedTag, releases};

    /// A tag named `stable` exists at the site. The last time is its last move.
    fn grouped(moves: &[(&str, &[u64])]) -> Vec<String> {
        let wanted = moves.iter().filter_map(|(name, times)| {
            let ((repo, tag), (moved_at, earlier)) = (name.split_once(':')?, times.split_last()?);
            let listed = InventoryTag {
                tag: tag.parse().ok()?,
                digest: Digest::sha256_of(name.as_bytes()),
                moved_at: *moved_at,
                earlier: earlier.iter().copied().collect(),
                attached: [].into(),
                skipped: [].into(),
                bytes: 0,
            };
            Some(WantedTag { repo: repo.parse().ok()?, listed, attached_tags: [].into(), replaces: tag == "stable" })
        });
        let names = |release: Vec<WantedTag>| Vec::from_iter(release.iter().map(WantedTag::name)).join(" ");
        releases(wanted.collect()).into_iter().map(names).collect()
    }

    #[test]
    fn a_release_stays_whole_after_one_of_its_tags_has_moved_again() {
        assert_eq!(grouped(&[("a:v1", &[1]), ("c:v1", &[2]), ("b:v1", &[1])]), ["c:v1", "a:v1 b:v1"]);
        assert_eq!(grouped(&[("a:stable", &[1, 2]), ("b:stable", &[1])]), ["a:stable b:stable"]);
        let chain: [(&str, &[u64]); 4] =
            [("a:stable", &[1, 5]), ("b:stable", &[1, 2, 4]), ("c:stable", &[2]), ("d:stable", &[3])];
        assert_eq!(grouped(&chain), ["a:stable b:stable c:stable", "d:stable"]);
    }

    #[test]
    fn the_current_release_does_not_wait_for_skipped_versions() {
        assert_eq!(grouped(&[("a:stable", &[1, 2]), ("a:v1", &[1]), ("a:v2", &[2])]), ["a:stable a:v2", "a:v1"]);
    }
}
