//! What a site removes when its disk or its quota is full.

use super::releases::ComparedTag;
use super::terms::{SiteFacts, UnusedContent};
use crate::eviction::{CachedImage, Protection, has_trash, oldest_images, protection};
use portolan_meta::deletion::{self, owning_subject, stored_manifest};
use portolan_meta::family::Family;
use portolan_meta::id::RepoId;
use portolan_meta::key;
use portolan_meta::query;
use portolan_meta::row::{ChildKind, ManifestPlace, ManifestRow, PinRow};
use portolan_meta::site_images::is_image_tag;
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, RepoName};
use portolan_registry_base::contents::contents;
use std::collections::BTreeSet;

const PINS_PER_READ: usize = 1_024;

/// Returns content of about this size: first what is deleted already, then the least recently used images without a
/// selected tag or a hold. Those of former selections go last, and `arriving` stays. Returns `None` if nothing can go.
pub(super) fn unused_content(
    site: &SiteFacts<'_>,
    arriving: &[&ComparedTag],
    needed_bytes: u64,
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

    // The size of the trash shows only after its removal.
    for image in images.into_iter().filter(|_| !has_trash) {
        if bytes >= needed_bytes.max(1) {
            break;
        }
        bytes += own_bytes(site.view, &image)?;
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

/// The size of the blobs that no other manifest lists.
fn own_bytes(view: &dyn View, image: &CachedImage) -> Result<u64, ViewError> {
    let mut bytes = 0;
    for blob in contents(view, &image.name, &image.place.digest, usize::MAX)?.ok().flatten().unwrap_or_default().blobs {
        if edges(view, &blob)? <= 1 {
            bytes += query::blob(view, &blob)?.map_or(0, |row| row.size);
        }
    }
    Ok(bytes)
}

/// Counts up to two.
fn edges(view: &dyn View, blob: &Digest) -> Result<usize, ViewError> {
    Ok(view.scan(Family::Edges, &key::edges(ChildKind::Blob, blob), None, 2)?.len())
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
            if edges(site.view, &blob)? == 0
                && query::visible_blob_in(site.view, repo, &blob)?.is_some()
                && let Some(name) = query::repo_name(site.view, repo)?
                && site.row.covers(site.view, &name)?
            {
                found.push((name, blob));
            }
        }
    }
}
