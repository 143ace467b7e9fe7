//! What a site removes when its disk or its quota is full.

use super::releases::{ComparedTag, PlannedRelease};
use super::survey::ImageSurvey;
use super::terms::{FailureKind, Release, SiteFacts, StepFailure, UnusedContent};
use crate::eviction::{CachedImage, MAX_IMAGES, Protection, has_trash, oldest_images, protection};
use portolan_meta::deletion::{self, owning_subject, stored_manifest};
use portolan_meta::family::Family;
use portolan_meta::id::RepoId;
use portolan_meta::key;
use portolan_meta::query;
use portolan_meta::row::{ChildKind, ManifestPlace, ManifestRow, PinRow};
use portolan_meta::site_images::is_image_tag;
use portolan_meta::upstream::UpstreamRow;
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, RepoName};
use portolan_registry_base::contents::contents;
use portolan_units::rounded::size;
use std::collections::{BTreeMap, BTreeSet};

const PINS_PER_READ: usize = 1_024;

/// Returns the failure of a release whose missing blobs do not fit. Its download does not begin, because its first layers
/// would take the room of a later fix. Only the manifests show the sizes, so a fetch asks once it has stored them.
pub(crate) fn lack_of_room(
    view: &dyn View,
    row: &UpstreamRow,
    release: &Release,
    free_bytes: u64,
    received: &dyn Fn(&Digest) -> u64,
) -> Result<Option<StepFailure>, ViewError> {
    let images: Vec<ImageSurvey> =
        release.iter().map(|tag| ImageSurvey::of(view, row, tag)).collect::<Result<_, _>>()?;
    let needed = needed_bytes(view, &images, received)?;
    if needed <= free_bytes {
        return Ok(None);
    }

    let text = format!(
        "{}: the disk is full: the release needs {}, and {} are free; enlarge the disk, or narrow the selection",
        release[0].name,
        size(needed as f64),
        size(free_bytes as f64)
    );
    Ok(Some(StepFailure { kind: FailureKind::NoRoom, text }))
}

/// The least room that the rest of these images takes.
fn needed_bytes<'a>(
    view: &dyn View,
    images: impl IntoIterator<Item = &'a ImageSurvey>,
    received: &dyn Fn(&Digest) -> u64,
) -> Result<u64, ViewError> {
    let missing: BTreeMap<&Digest, &u64> = images.into_iter().flat_map(|image| &image.missing_blobs).collect();
    let mut bytes = 0_u64;
    for (blob, size) in missing {
        // Another repository of the site may have it.
        if query::blob(view, blob)?.is_none() {
            bytes = bytes.saturating_add(size.saturating_sub(received(blob)));
        }
    }
    Ok(bytes)
}

/// Returns the content that makes room for a release: first what is deleted already, then the least recently used images
/// without a selected tag or a hold. Those of former selections go last, and `arriving` stays. No image goes if the
/// release would not fit even then. Returns `None` if nothing can go.
pub(super) fn unused_content(
    site: &SiteFacts<'_>,
    arriving: &[&ComparedTag],
    needy: &PlannedRelease<'_>,
) -> Result<Option<UnusedContent>, ViewError> {
    if deletion::gc(site.view)?.pause.is_some_and(|pause| pause.until_ms > site.now_ms) {
        return Ok(None);
    }

    let wanted: BTreeSet<(&RepoName, &Digest)> =
        arriving.iter().flat_map(|tag| tag.survey.manifests.iter().map(|digest| (&tag.name().repo, digest))).collect();
    let rank = |name: &RepoName, place: &ManifestPlace, row: &ManifestRow| {
        if wanted.contains(&(name, &place.digest)) || is_attached(site.view, place, row)? {
            return Ok(None);
        }
        let protection = protection(site.view, site.row, name, place.digest)?;
        Ok(Some(protection).filter(|protection| *protection != Protection::Selected))
    };
    let images = oldest_images(site.view, site.row, rank)?;
    let has_trash = has_trash(site.view, site.row, |entry| entry.tag.is_none())?;

    let mut found = UnusedContent::default();
    let mut bytes = 0;
    for (repo, digest) in unlisted_blobs(site)? {
        bytes += query::blob(site.view, &digest)?.map_or(0, |row| row.size);
        found.blobs.push((repo, digest));
    }

    // Without a shortfall, a quota is full or the room is unknown.
    let needed = needed_bytes(site.view, needy.0.iter().map(|tag| &tag.survey), site.received)?;
    let shortfall = site.free_bytes.map_or(0, |free| needed.saturating_sub(free));
    let goal = if shortfall > 0 { shortfall } else { needed.max(1) };
    let may_fit = images.len() == MAX_IMAGES || bytes + joint_bytes(site.view, &images)? >= shortfall;

    // The size of the trash shows only after its removal.
    for image in images.into_iter().filter(|_| may_fit && !has_trash) {
        if bytes >= goal {
            break;
        }
        bytes += joint_bytes(site.view, std::slice::from_ref(&image))?;
        found.images.push((image.name, image.place.digest));
    }
    Ok((has_trash || !found.blobs.is_empty() || !found.images.is_empty()).then_some(found))
}

/// Whether a manifest goes with another one.
fn is_attached(view: &dyn View, place: &ManifestPlace, row: &ManifestRow) -> Result<bool, ViewError> {
    for (tag, _) in query::tags_of(view, place.repo, &place.digest, usize::MAX)? {
        if !is_image_tag(view, place.repo, &tag, &place.digest)? {
            return Ok(true);
        }
    }
    let Some(digest) = owning_subject(view, row)? else { return Ok(false) };
    Ok(stored_manifest(view, &ManifestPlace { digest, ..*place })?.is_some())
}

/// The size of the blobs that only these images list.
fn joint_bytes(view: &dyn View, images: &[CachedImage]) -> Result<u64, ViewError> {
    let mut manifests = BTreeSet::new();
    let mut blobs = BTreeSet::new();
    for image in images {
        let found = contents(view, &image.name, &image.place.digest, usize::MAX)?.ok().flatten().unwrap_or_default();
        manifests.extend(found.manifests.iter().map(|digest| (image.place.repo, *digest)));
        blobs.extend(found.blobs);
    }

    let mut bytes = 0;
    for blob in blobs {
        if listing_manifests(view, &blob, manifests.len() + 1)?.iter().all(|manifest| manifests.contains(manifest)) {
            bytes += query::blob(view, &blob)?.map_or(0, |row| row.size);
        }
    }
    Ok(bytes)
}

/// Returns up to `limit` manifests that list a blob.
fn listing_manifests(view: &dyn View, blob: &Digest, limit: usize) -> Result<Vec<(RepoId, Digest)>, ViewError> {
    let prefix = key::edges(ChildKind::Blob, blob);
    let manifest = |key: &[u8]| {
        let (repo, rest) = key::split_number(key.get(prefix.len()..)?)?;
        Some((RepoId(repo), key::split_digest(rest)?.0))
    };
    Ok(view.scan(Family::Edges, &prefix, None, limit)?.iter().filter_map(|(key, _)| manifest(key)).collect())
}

/// The blobs of evicted images, which their pins keep for a day.
fn unlisted_blobs(site: &SiteFacts<'_>) -> Result<Vec<(RepoName, Digest)>, ViewError> {
    let pin = |rest: &[u8], _: PinRow| {
        let (blob, rest) = key::split_digest(rest)?;
        Some((blob, RepoId(key::split_number(rest)?.0)))
    };

    let mut found = Vec::new();
    let mut after = None;
    loop {
        let page = query::list(site.view, Family::Pins, &[], after.as_deref(), PINS_PER_READ, pin)?;
        let Some((blob, repo)) = page.last() else { return Ok(found) };
        after = Some(key::pin(blob, *repo));

        for (blob, repo) in page {
            if listing_manifests(site.view, &blob, 1)?.is_empty()
                && query::visible_blob_in(site.view, repo, &blob)?.is_some()
                && let Some(name) = query::repo_name(site.view, repo)?
                && site.row.covers(site.view, &name)?
            {
                found.push((name, blob));
            }
        }
    }
}
