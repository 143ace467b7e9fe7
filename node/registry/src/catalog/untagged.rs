//! The images of a repository that have no tag, and are no part of another image.

use super::copies::image_bytes;
use super::fields;
use super::report::{UntaggedImage, UntaggedReport};
use portolan_meta::id::RepoId;
use portolan_meta::manifest_tree::manifests_in;
use portolan_meta::query;
use portolan_meta::row::{ManifestPlace, ManifestRow};
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, RepoName};
use portolan_registry_deletion::retention;
use portolan_units::time::rfc3339;

/// Number of manifests per read.
const PAGE: usize = 256;
/// Number of reads for one response, so that its cost does not grow with the repository.
const READS: usize = 8;

/// At most `n` images after the digest `after`.
pub(super) fn untagged(
    view: &dyn View,
    name: &RepoName,
    repo: RepoId,
    after: Option<Digest>,
    n: usize,
) -> Result<UntaggedReport, ViewError> {
    let mut report = UntaggedReport { repository: name.to_string(), images: Vec::new(), next: after };

    for _ in 0..READS {
        let page = manifests_in(view, repo, report.next.as_ref(), PAGE)?;
        for (digest, row) in &page {
            let place = ManifestPlace { repo, digest: *digest };
            if is_untagged(view, &place, row)? {
                if report.images.len() == n {
                    return Ok(report);
                }
                report.images.push(describe(view, name, &place, row)?);
            }
            report.next = Some(*digest);
        }

        if page.len() < PAGE {
            return Ok(UntaggedReport { next: None, ..report });
        }
    }
    Ok(report)
}

fn is_untagged(view: &dyn View, place: &ManifestPlace, row: &ManifestRow) -> Result<bool, ViewError> {
    let has_tag = !query::tags_of(view, place.repo, &place.digest, 1)?.is_empty();
    Ok(!has_tag && retention::attached_to(view, place, row)?.is_none())
}

fn describe(
    view: &dyn View,
    name: &RepoName,
    place: &ManifestPlace,
    row: &ManifestRow,
) -> Result<UntaggedImage, ViewError> {
    let pulled_ms = retention::ages(view, place, row)?.pulled_ms;
    Ok(UntaggedImage {
        digest: place.digest,
        artifact_type: fields::artifact_type(row),
        bytes: image_bytes(view, name, &place.digest, row)?,
        pushed_at: rfc3339(row.at_ms),
        pulled_at: (pulled_ms > 0).then(|| rfc3339(pulled_ms)),
    })
}
