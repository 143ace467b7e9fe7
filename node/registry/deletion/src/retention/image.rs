//! Facts about images that retention rules depend on.

use portolan_meta::codec::decode;
use portolan_meta::deletion::{self, ImageAges};
use portolan_meta::family::Family;
use portolan_meta::key;
use portolan_meta::limits::PULL_INTERVAL_MS;
use portolan_meta::manifest_tree::{for_each_group, may_have_groups};
use portolan_meta::query;
use portolan_meta::row::{Child, ChildKind, ManifestPlace, ManifestRow, ManifestUseRow, ReferrerRow, TagRow};
use portolan_meta::view::{View, ViewError};
use portolan_oci::Digest;
use std::collections::BTreeSet;

/// Returns the last uses of an image. A pull of a platform is one of its index too, because some clients request the
/// platform by its digest.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn ages(view: &dyn View, place: &ManifestPlace, row: &ManifestRow) -> Result<ImageAges, ViewError> {
    let mut ages = deletion::ages(view, place, row)?;
    if !row.children.iter().any(is_platform) && !may_have_groups(row) {
        return Ok(ages);
    }
    let mut keys = Vec::new();
    for_each_group(view, place.repo, &place.digest, row.clone(), |children| {
        let platforms = children.iter().filter(|child| is_platform(child));
        keys.extend(
            platforms.map(|child| key::deletion::uses(&ManifestPlace { repo: place.repo, digest: child.digest })),
        );
        true
    })?;
    for (key, value) in keys.iter().zip(view.multi_get(Family::Manifests, &keys)?) {
        if let Some(value) = value {
            let uses: ManifestUseRow = decode(Family::Manifests, key, &value)?;
            ages.pulled_ms = ages.pulled_ms.max(uses.pulled_ms);
        }
    }
    Ok(ages)
}

fn is_platform(child: &Child) -> bool {
    child.kind == ChildKind::Manifest
}

/// Time until which an image counts as pulled; 0 if no pull is known.
pub(super) const fn pulled_until_ms(ages: &ImageAges) -> u64 {
    if ages.pulled_ms == 0 { 0 } else { ages.pulled_ms.saturating_add(PULL_INTERVAL_MS) }
}

/// Returns the time of the last write of an image, for its rank and for reports. Before uses were recorded, the times of
/// the manifest and of its tag tell the order: if all images had the same age, `newest` would keep arbitrary ones.
pub(super) fn last_push_ms(written_ms: u64, manifest: &ManifestRow, tag: &TagRow, since_ms: u64) -> u64 {
    if written_ms > since_ms {
        return written_ms;
    }
    // A later move is a restore of the tag, which must not displace images that were pushed last.
    let moved_ms = if tag.at_ms <= since_ms { tag.at_ms } else { 0 };
    manifest.at_ms.max(moved_ms)
}

/// Returns the image that a tagged manifest counts for: the newest index that lists it, or the image that it describes,
/// or else itself. So an index and the tags of its platforms are one image.
pub(super) fn counted_image(view: &dyn View, place: &ManifestPlace, row: &ManifestRow) -> Result<Digest, ViewError> {
    let ManifestPlace { repo, digest } = place;
    let mut newest = None;
    for index in query::parents(view, ChildKind::Manifest, digest, *repo, usize::MAX)? {
        // An index that is being pushed, or that is in the trash, has no such row.
        let pushed = query::manifest_row(view, *repo, &index)?.map(|row| (row.at_ms, index));
        newest = newest.max(pushed);
    }
    if let Some((_, index)) = newest {
        return Ok(index);
    }
    match deletion::owning_subject(view, row)? {
        Some(subject) if query::manifest_row(view, *repo, &subject)?.is_some() => Ok(subject),
        _ => Ok(*digest),
    }
}

/// Returns the manifests whose tags name the same image: the image that a manifest counts for with its platforms and
/// referrers, and the indexes that list the manifest.
pub(super) fn manifests_of_image(
    view: &dyn View,
    place: &ManifestPlace,
    row: &ManifestRow,
) -> Result<BTreeSet<Digest>, ViewError> {
    let repo = place.repo;
    let image = counted_image(view, place, row)?;
    let mut manifests = BTreeSet::from([place.digest, image]);
    manifests.extend(query::parents(view, ChildKind::Manifest, &place.digest, repo, usize::MAX)?);
    if let Some(row) = query::manifest_row(view, repo, &image)? {
        for_each_group(view, repo, &image, row, |children| {
            manifests.extend(children.iter().filter(|child| is_platform(child)).map(|child| child.digest));
            true
        })?;
    }
    let prefix = key::referrers(repo, &image);
    for (key, value) in view.scan(Family::Referrers, &prefix, None, usize::MAX)? {
        let referrer: ReferrerRow = decode(Family::Referrers, &key, &value)?;
        if !deletion::belongs_to_indexes(view, referrer.artifact_type.as_deref())? {
            manifests.extend(key::split_digest(&key[prefix.len()..]).map(|(digest, _)| digest));
        }
    }
    Ok(manifests)
}

/// Returns the image that a manifest belongs to, also one in the trash: an index that lists it, or the image that it
/// describes. As long as there is one, no rule deletes the manifest.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn attached_to(view: &dyn View, place: &ManifestPlace, row: &ManifestRow) -> Result<Option<Digest>, ViewError> {
    let indexes = query::parents(view, ChildKind::Manifest, &place.digest, place.repo, 1)?;
    if let Some(index) = indexes.first() {
        return Ok(Some(*index));
    }
    let Some(subject) = deletion::owning_subject(view, row)? else { return Ok(None) };
    let is_stored = deletion::stored_manifest(view, &ManifestPlace { repo: place.repo, digest: subject })?.is_some();
    Ok(is_stored.then_some(subject))
}

/// Whether a tag points to a manifest.
pub(super) fn has_tag(view: &dyn View, place: &ManifestPlace) -> Result<bool, ViewError> {
    let prefix = key::tags_of_manifest(place.repo, &place.digest);
    Ok(!view.scan(Family::TagsByManifest, &prefix, None, 1)?.is_empty())
}
