//! What keeps a blob, by repository.

use super::scan::trash_position;
use crate::gc::{BlobReferenceKind, BlobReferenceReport};
use portolan_meta::deletion::{self, BlobReference};
use portolan_meta::id::RepoId;
use portolan_meta::query;
use portolan_meta::row::{ChildKind, ManifestPlace};
use portolan_meta::view::{View, ViewError};
use portolan_oci::Digest;
use portolan_units::time::rfc3339;

/// Maximum number of names of images per repository in a report.
const NAMES: usize = 3;
/// Maximum number of manifests per repository whose image is looked for. Several platforms have the same one.
const NAMED_MANIFESTS: usize = 32;
/// Maximum number of indexes above each other that are read to find the tag of a platform.
const INDEX_LEVELS: usize = 4;

/// The references of one kind in one repository.
struct ReferenceGroup {
    repo: RepoId,
    kind: BlobReferenceKind,
    manifests: Vec<Digest>,
    until_ms: Option<u64>,
}

/// Returns what keeps a blob, and whether the list is incomplete because of the limit.
pub(super) fn blob_references(
    view: &dyn View,
    blob: &Digest,
    limit: usize,
) -> Result<(Vec<BlobReferenceReport>, bool), ViewError> {
    let mut references = deletion::references(view, blob, limit + 1)?;
    let is_truncated = references.len() > limit;
    references.truncate(limit);
    let mut reports = Vec::new();
    for group in groups(references) {
        if let Some(repo) = query::repo_name(view, group.repo)? {
            reports.push(report(view, repo.to_string(), &group)?);
        }
    }
    reports.sort_by(|one, other| one.repository.cmp(&other.repository));
    Ok((reports, is_truncated))
}

fn groups(references: Vec<BlobReference>) -> Vec<ReferenceGroup> {
    let mut groups: Vec<ReferenceGroup> = Vec::new();
    for reference in references {
        let (repo, kind, manifest, until_ms) = match reference {
            BlobReference::Image { repo, digest } => (repo, BlobReferenceKind::Image, Some(digest), None),
            BlobReference::Trash { repo, digest, until_ms } => {
                (repo, BlobReferenceKind::Trash, Some(digest), Some(until_ms))
            }
            BlobReference::Pin { repo, until_ms } => (repo, BlobReferenceKind::Upload, None, Some(until_ms)),
        };
        match groups.iter_mut().find(|group| group.repo == repo && group.kind == kind) {
            Some(group) => {
                group.manifests.extend(manifest);
                group.until_ms = group.until_ms.max(until_ms);
            }
            None => groups.push(ReferenceGroup { repo, kind, manifests: manifest.into_iter().collect(), until_ms }),
        }
    }
    groups
}

fn report(view: &dyn View, repository: String, group: &ReferenceGroup) -> Result<BlobReferenceReport, ViewError> {
    let mut images: Vec<String> = Vec::new();
    for digest in group.manifests.iter().take(NAMED_MANIFESTS) {
        let place = ManifestPlace { repo: group.repo, digest: *digest };
        let name = match group.kind {
            BlobReferenceKind::Trash => deleted_name(view, &place)?,
            BlobReferenceKind::Image | BlobReferenceKind::Upload => image_name(view, &place)?,
        };
        if !images.contains(&name) {
            images.push(name);
        }
    }
    let unnamed = group.manifests.len().saturating_sub(NAMED_MANIFESTS);
    let more = images.len().saturating_sub(NAMES) + unnamed;
    images.truncate(NAMES);
    let until = group.until_ms.map(rfc3339);
    Ok(BlobReferenceReport { repository, kind: group.kind.into(), images, more: more as u64, until })
}

/// The tag of an image or of an index that lists it, else its digest.
fn image_name(view: &dyn View, place: &ManifestPlace) -> Result<String, ViewError> {
    let mut manifest = place.digest;
    for _ in 0..INDEX_LEVELS {
        if let Some((tag, _)) = query::tags_of(view, place.repo, &manifest, 1)?.first() {
            return Ok(tag.to_string());
        }
        match query::parents(view, ChildKind::Manifest, &manifest, place.repo, 1)?.first() {
            Some(index) => manifest = *index,
            None => break,
        }
    }
    Ok(place.digest.to_string())
}

/// A tag that an image in the trash had, else its digest.
fn deleted_name(view: &dyn View, place: &ManifestPlace) -> Result<String, ViewError> {
    // The tags follow their manifest.
    let next = deletion::trash_of(view, place.repo, Some(&trash_position(*place, None)), 1)?.pop();
    let tag = next.filter(|entry| entry.manifest == *place).and_then(|entry| entry.tag);
    Ok(tag.map_or_else(|| place.digest.to_string(), |tag| tag.to_string()))
}

#[cfg(test)]
mod tests {
    use super::{BlobReference, BlobReferenceKind, Digest, RepoId, groups};

    #[test]
    fn references_are_grouped_by_repository_and_kind() {
        let (a, b) = (RepoId(1), RepoId(2));
        let digest = |name: &str| Digest::sha256_of(name.as_bytes());
        let found = groups(vec![
            BlobReference::Image { repo: a, digest: digest("one") },
            BlobReference::Trash { repo: a, digest: digest("two"), until_ms: 9 },
            BlobReference::Trash { repo: a, digest: digest("three"), until_ms: 5 },
            BlobReference::Image { repo: b, digest: digest("one") },
            BlobReference::Pin { repo: b, until_ms: 7 },
        ]);
        let found: Vec<_> =
            found.iter().map(|group| (group.repo, group.kind, group.manifests.len(), group.until_ms)).collect();
        let expected = [
            (a, BlobReferenceKind::Image, 1, None),
            (a, BlobReferenceKind::Trash, 2, Some(9)),
            (b, BlobReferenceKind::Image, 1, None),
            (b, BlobReferenceKind::Upload, 0, Some(7)),
        ];
        assert_eq!(found, expected);
    }
}
