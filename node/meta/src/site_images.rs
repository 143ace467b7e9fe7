//! The manifests and tags that a site gets together with an image.

use crate::deletion::{attached_tag, attached_tag_stem, owning_subject};
use crate::family::Family;
use crate::id::RepoId;
use crate::key;
use crate::manifest_tree::for_each_group;
use crate::query::{self, list};
use crate::row::{ChildKind, ReferrerRow, TagEntry, TagRow};
use crate::tag_pattern::TagPattern;
use crate::view::{View, ViewError};
use portolan_oci::{Digest, RepoName, Tag, media_type};
use std::collections::{BTreeMap, BTreeSet};

const TAGS_PER_READ: usize = 1_024;

/// The signatures, SBOMs and other referrers of an image, of its platforms, and of these referrers.
#[derive(Debug, Default)]
pub struct ImageAttachments {
    pub manifests: BTreeSet<Digest>,
    /// The tags `sha256-…` by which some of them refer.
    pub tags: BTreeMap<Tag, TagRow>,
    /// Size of the blobs, with those of the image.
    pub bytes: u64,
    /// The last push of a manifest or such a tag.
    pub changed_ms: u64,
    /// Whether a platform has an attestation of BuildKit as its referrer.
    pub has_attestations: bool,
}

/// The image to which a tag attaches its manifest. A tag that names its own manifest is an ordinary one.
#[must_use]
pub fn subject_of(tag: &Tag, manifest: &Digest) -> Option<Digest> {
    attached_tag(tag).filter(|subject| subject != manifest)
}

/// Omits the attestations of BuildKit, which arrive with the index that lists them. This does not depend on the level,
/// because a site and its hub have to agree.
pub fn attachments(view: &dyn View, repo: RepoId, image: Digest) -> Result<ImageAttachments, ViewError> {
    walk(view, repo, image, false)
}

/// The attachments as a site of version 0.4 counts them: with the attestations of all builds that share a platform.
pub fn attachments_with_attestations(
    view: &dyn View,
    repo: RepoId,
    image: Digest,
) -> Result<ImageAttachments, ViewError> {
    walk(view, repo, image, true)
}

fn walk(view: &dyn View, repo: RepoId, image: Digest, with_attestations: bool) -> Result<ImageAttachments, ViewError> {
    let mut found = ImageAttachments::default();
    let mut seen = BTreeSet::from([image]);
    let mut open = vec![image];
    let mut blobs = BTreeMap::new();
    while let Some(digest) = open.pop() {
        let Some(row) = query::manifest_row(view, repo, &digest)? else { continue };
        found.changed_ms = found.changed_ms.max(row.at_ms);
        let referrer = |rest: &[u8], row: ReferrerRow| Some((key::split_digest(rest)?.0, row.artifact_type));
        let mut next = Vec::new();
        for (referrer, kind) in
            list(view, Family::Referrers, &key::referrers(repo, &digest), None, usize::MAX, referrer)?
        {
            let is_attestation = kind.as_deref() == Some(media_type::BUILD_ATTESTATION);
            found.has_attestations |= is_attestation;
            next.extend((with_attestations || !is_attestation).then_some(referrer));
        }
        for (tag, row) in attached_tags(view, repo, &digest)? {
            next.push(row.digest);
            found.changed_ms = found.changed_ms.max(row.at_ms);
            found.tags.insert(tag, row);
        }
        found.manifests.extend(&next);
        for_each_group(view, repo, &digest, row, |children| {
            for child in children {
                match child.kind {
                    ChildKind::Manifest => next.push(child.digest),
                    ChildKind::Blob => _ = blobs.insert(child.digest, child.size),
                }
            }
            true
        })?;
        open.extend(next.into_iter().filter(|digest| seen.insert(*digest)));
    }
    Ok(ImageAttachments { bytes: blobs.into_values().fold(0, u64::saturating_add), ..found })
}

fn attached_tags(view: &dyn View, repo: RepoId, image: &Digest) -> Result<Vec<TagEntry>, ViewError> {
    let Some(stem) = attached_tag_stem(image) else { return Ok(Vec::new()) };
    let mut tags = query::tags_with_stem(view, repo, &stem)?;
    tags.retain(|(tag, row)| subject_of(tag, &row.digest).is_some());
    Ok(tags)
}

/// Returns the tags of images that a pattern selects. It ends early once it has more than `limit`.
pub fn tags_in(
    view: &dyn View,
    repo: RepoId,
    pattern: Option<&TagPattern>,
    limit: usize,
) -> Result<Vec<TagEntry>, ViewError> {
    let (mut found, mut after) = (Vec::new(), None);
    while found.len() <= limit {
        let entry = |rest: &[u8], row| Some((std::str::from_utf8(rest).ok()?.parse().ok()?, row));
        let page: Vec<TagEntry> = list(view, Family::Tags, &key::tags(repo), after.as_deref(), TAGS_PER_READ, entry)?;
        let Some((last, _)) = page.last() else { break };
        after = Some(key::tag(repo, last));
        found.extend(
            page.into_iter().filter(|(tag, row)| subject_of(tag, &row.digest).is_none() && matches(pattern, tag)),
        );
    }
    Ok(found)
}

fn matches(pattern: Option<&TagPattern>, tag: &Tag) -> bool {
    pattern.is_none_or(|pattern| pattern.matches(tag))
}

/// Whether a pattern selects a tag, or the stored image to which that is attached.
pub fn is_selected_tag(
    view: &dyn View,
    repo: &RepoName,
    pattern: Option<&TagPattern>,
    tag: &Tag,
) -> Result<bool, ViewError> {
    attached_tag(tag).map_or(Ok(matches(pattern, tag)), |image| is_selected_image(view, repo, pattern, image))
}

/// Whether a stored manifest has a selected tag, or belongs to an image with one.
pub fn is_selected_image(
    view: &dyn View,
    repo: &RepoName,
    pattern: Option<&TagPattern>,
    manifest: Digest,
) -> Result<bool, ViewError> {
    let Some(repo) = query::repo(view, repo)? else { return Ok(false) };
    let (mut seen, mut open) = (BTreeSet::from([manifest]), vec![manifest]);
    while let Some(digest) = open.pop() {
        let Some(row) = query::manifest_row(view, repo.id, &digest)? else { continue };
        let mut owners = query::parents(view, ChildKind::Manifest, &digest, repo.id, usize::MAX)?;
        for (tag, _) in query::tags_of(view, repo.id, &digest, usize::MAX)? {
            match subject_of(&tag, &digest) {
                None if matches(pattern, &tag) => return Ok(true),
                image => owners.extend(image),
            }
        }
        open.extend(owners.into_iter().chain(owning_subject(view, &row)?).filter(|owner| seen.insert(*owner)));
    }
    Ok(false)
}
