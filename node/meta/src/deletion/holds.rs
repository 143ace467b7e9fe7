//! Holds, which protect images from clients and rules.

use super::downtime::protection_time_ms;
use super::owners::owning_subject;
use super::trash::stored_manifest;
use crate::family::Family;
use crate::id::RepoId;
use crate::key;
use crate::limits::HOLDS_PER_IMAGE;
use crate::manifest_tree;
use crate::query::{clock_ms, list, time_lead};
use crate::row::{ChildKind, HoldRow, ManifestPlace, ManifestRow};
use crate::view::{View, ViewError};
use portolan_oci::Digest;

/// Returns the holds on a manifest with their names, also expired ones.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn holds(view: &dyn View, place: &ManifestPlace) -> Result<Vec<(String, HoldRow)>, ViewError> {
    let mut found = list(view, Family::Manifests, &key::deletion::holds(place), None, HOLDS_PER_IMAGE, |rest, row| {
        Some((std::str::from_utf8(rest).ok()?.to_owned(), row))
    })?;
    add_skipped_time(view, found.iter_mut().map(|(_, hold)| hold))?;
    Ok(found)
}

/// Returns the names of the holds on a manifest that have not ended.
///
/// # Errors
/// See [`holds`].
pub fn hold_names(view: &dyn View, place: &ManifestPlace, now_ms: u64) -> Result<Vec<String>, ViewError> {
    let found = holds(view, place)?;
    if found.is_empty() {
        return Ok(Vec::new());
    }

    let now_ms = protection_time_ms(view, now_ms)?;
    let active = found.into_iter().filter(|(_, hold)| hold.protects_at(now_ms));
    Ok(active.map(|(name, _)| name).collect())
}

/// A start with clocks in the future does not shorten a hold.
fn add_skipped_time<'a>(
    view: &dyn View,
    holds: impl ExactSizeIterator<Item = &'a mut HoldRow>,
) -> Result<(), ViewError> {
    if holds.len() == 0 {
        return Ok(());
    }

    let Some(lead) = time_lead(view)? else { return Ok(()) };
    for hold in holds {
        hold.until_ms = hold.until_ms.map(|until_ms| until_ms + lead.skipped_since(hold.at_ms));
    }
    Ok(())
}

/// Returns the holds in a repository with the digest of each image and the name of the hold, also expired ones, in the
/// order of the keys.
///
/// # Errors
/// See [`holds`].
pub fn holds_in(
    view: &dyn View,
    repo: RepoId,
    after: Option<&(Digest, String)>,
    limit: usize,
) -> Result<Vec<(Digest, String, HoldRow)>, ViewError> {
    let after = after.map(|(digest, name)| key::deletion::hold(&ManifestPlace { repo, digest: *digest }, name));
    let mut found =
        list(view, Family::Manifests, &key::deletion::holds_in(repo), after.as_deref(), limit, |rest, row| {
            let (digest, name) = key::split_digest(rest)?;
            Some((digest, std::str::from_utf8(name).ok()?.to_owned(), row))
        })?;
    add_skipped_time(view, found.iter_mut().map(|(_, _, hold)| hold))?;
    Ok(found)
}

/// Returns the hold that protects an image now: on the manifest itself, on a platform that it lists, or on the image
/// that it describes. So the signatures and SBOMs of an image stay as long as the image.
///
/// # Errors
/// See [`holds`].
pub fn held(view: &dyn View, place: &ManifestPlace, row: &ManifestRow) -> Result<Option<(String, HoldRow)>, ViewError> {
    if !has_holds(view, place.repo)? || is_purged_by_hub(view, place)? {
        return Ok(None);
    }
    let now = protection_time_ms(view, clock_ms(view)?)?;
    let mut images = vec![(place.digest, row.clone())];
    if let Some(digest) = owning_subject(view, row)? {
        let subject = stored_manifest(view, &ManifestPlace { digest, ..*place })?;
        images.extend(subject.map(|(_, row)| (digest, row)));
    }
    let mut manifests = Vec::new();
    for (digest, row) in images {
        manifests.push(digest);
        manifest_tree::for_each_group(view, place.repo, &digest, row, |children| {
            let platforms = children.iter().filter(|child| child.kind == ChildKind::Manifest);
            manifests.extend(platforms.map(|child| child.digest));
            true
        })?;
    }
    for digest in manifests {
        let found = holds(view, &ManifestPlace { digest, ..*place })?;
        if let Some(hold) = found.into_iter().find(|(_, hold)| hold.protects_at(now)) {
            return Ok(Some(hold));
        }
    }
    Ok(None)
}

fn is_purged_by_hub(view: &dyn View, place: &ManifestPlace) -> Result<bool, ViewError> {
    let Some(repo) = crate::query::repo_name(view, place.repo)? else { return Ok(false) };
    Ok(crate::site::purged(view, &repo, &place.digest)?.is_some_and(|row| row.is_from_hub))
}

/// Whether any image of the repository has a hold. In most repositories none has, so one read is sufficient.
fn has_holds(view: &dyn View, repo: RepoId) -> Result<bool, ViewError> {
    Ok(!view.scan(Family::Manifests, &key::deletion::holds_in(repo), None, 1)?.is_empty())
}
