//! Unfinished purges. The image is gone by then, so only these rows name its blobs.

use super::downtime::protection_time_ms;
use super::trashed;
use crate::codec::read;
use crate::family::Family;
use crate::id::RepoId;
use crate::key;
use crate::level::{RESUMED_PURGES, level};
use crate::limits;
use crate::query::list;
use crate::row::{ManifestPlace, PurgeRow};
use crate::view::{View, ViewError};
use portolan_oci::Digest;

/// The author in the trash of the platforms and referrers that a purge has yet to remove. No account has such a name.
pub const PURGED_WITH_IMAGE: &str = "the purge of its image";

/// Whether a manifest waits in the trash for the next step of a purge. A push after the request is not part of that.
pub fn is_being_purged(view: &dyn View, place: &ManifestPlace, now_ms: u64) -> Result<bool, ViewError> {
    let (RESUMED_PURGES.., Some((trash, manifest))) = (level(view)?, trashed(view, place)?) else { return Ok(false) };
    let purge: Option<PurgeRow> = read(view, Family::Sys, &key::deletion::purge(place))?;
    let now_ms = protection_time_ms(view, now_ms)?;
    let is_requested =
        purge.is_some_and(|purge| manifest.at_ms <= purge.requested_ms && !is_purge_over(&purge, now_ms));
    Ok(is_requested || trash.by == PURGED_WITH_IMAGE)
}

/// Returns the images with an unfinished purge, unless its last request was more than [`limits::PURGE_MS`] ago.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn unfinished_purges(view: &dyn View, now_ms: u64) -> Result<Vec<(ManifestPlace, PurgeRow)>, ViewError> {
    let now_ms = protection_time_ms(view, now_ms)?;
    let mut purges = recorded_purges(view)?;
    purges.retain(|(_, row)| !is_purge_over(row, now_ms));
    Ok(purges)
}

/// Returns the blobs of an image with an unfinished purge, and their sizes in bytes.
///
/// # Errors
/// See [`unfinished_purges`].
pub fn purged_blobs(view: &dyn View, image: &ManifestPlace) -> Result<Vec<(Digest, u64)>, ViewError> {
    let (prefix, limit) = (key::deletion::purged_blobs(image), usize::from(limits::PURGE_PARTS));
    let parts: Vec<Vec<(Digest, u64)>> = list(view, Family::Sys, &prefix, None, limit, |_, blobs| Some(blobs))?;
    Ok(parts.concat())
}

/// Returns all recorded purges, also those that can no longer be continued.
pub fn recorded_purges(view: &dyn View) -> Result<Vec<(ManifestPlace, PurgeRow)>, ViewError> {
    list(view, Family::Sys, &key::deletion::purges(), None, limits::PURGES, |rest, row| {
        let (repo, rest) = key::split_number(rest)?;
        let (digest, _) = key::split_digest(rest)?;
        Some((ManifestPlace { repo: RepoId(repo), digest }, row))
    })
}

pub fn is_purge_over(row: &PurgeRow, now_ms: u64) -> bool {
    row.requested_ms.saturating_add(limits::PURGE_MS) <= now_ms
}
