//! The tags and attachments that the hub no longer has.

use super::releases::ComparedTag;
use super::terms::{Deletion, SiteFacts, SiteTag};
use portolan_meta::deletion::active_parents;
use portolan_meta::query;
use portolan_meta::row::ChildKind;
use portolan_meta::site_images::{attachments, is_image_tag, tags_in};
use portolan_meta::view::ViewError;
use portolan_oci::RepoName;
use std::collections::BTreeSet;

/// Whether the site has a tag that the hub has deleted. An image that has lost its tag keeps its signatures, because
/// pods may have pinned its digest.
pub(super) fn is_left(site: &SiteFacts<'_>, SiteTag { repo, tag }: &SiteTag) -> Result<bool, ViewError> {
    match query::repo(site.view, repo)?.zip(site.digest_of(repo, tag)?) {
        Some((repo, digest)) => is_image_tag(site.view, repo.id, tag, &digest),
        None => Ok(false),
    }
}

/// Returns the deletions of what is attached to an image only at the site.
pub(super) fn surplus(site: &SiteFacts<'_>, image: &ComparedTag) -> Result<Vec<Deletion>, ViewError> {
    let name = &image.name().repo;
    let Some(repo) = query::repo(site.view, name)? else { return Ok(Vec::new()) };
    let found = attachments(site.view, repo.id, image.wanted.listed.digest, site.selection().platforms)?;

    let tags = found.tags.into_keys().filter(|tag| !image.wanted.attached_tags.contains_key(tag));
    let mut deletions: Vec<_> = tags.map(|tag| Deletion::Tag(SiteTag { repo: name.clone(), tag })).collect();
    for digest in found.manifests.difference(&image.survey.manifests) {
        // Other attachments end with their tags.
        if query::manifest_row(site.view, repo.id, digest)?.is_some_and(|row| row.subject.is_some()) {
            // Earlier lists of referrers would keep it.
            let lists = active_parents(site.view, ChildKind::Manifest, digest, repo.id, usize::MAX)?;
            deletions
                .extend(lists.into_iter().chain([*digest]).map(|digest| Deletion::Attachment(name.clone(), digest)));
        }
    }
    Ok(deletions)
}

/// Returns the latest selected tag of a repository, if the hub has deleted all of them.
pub(super) fn last_tag(
    site: &SiteFacts<'_>,
    name: &RepoName,
    deleted: &BTreeSet<SiteTag>,
) -> Result<Option<Deletion>, ViewError> {
    let Some(repo) = query::repo(site.view, name)? else { return Ok(None) };
    let tags = tags_in(site.view, repo.id, site.selection().tags, usize::MAX)?.into_iter();
    let tags: Vec<_> = tags.map(|(tag, row)| (row.at_ms, SiteTag { repo: name.clone(), tag })).collect();

    let are_all_deleted = tags.iter().all(|(_, tag)| deleted.contains(tag));
    Ok(tags.into_iter().max().filter(|_| are_all_deleted).map(|(_, tag)| Deletion::Tag(tag)))
}
