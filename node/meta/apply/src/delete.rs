//! Deletion of tags, manifests and blobs by clients. Tags and manifests go to the trash, unless the cluster still
//! repairs manifests of the first release: then deletion works as in that release.

use super::children::{self, RemainingPin};
use super::deletion::{collect, forget, trash};
use super::events;
use super::scanned;
use super::tx::{ApplyTransaction, refused};
use super::{awaited, cache_marks, parts, tag};
use portolan_meta::codec::read;
use portolan_meta::deletion::{active_parents, is_ready};
use portolan_meta::events::EventType;
use portolan_meta::family::Family;
use portolan_meta::key;
use portolan_meta::level::{DELETION, HIDDEN_BLOBS, level};
use portolan_meta::limits;
use portolan_meta::manifest_tree;
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::query;
use portolan_meta::row::{ChildKind, ManifestPlace, ManifestRow, TagRow};
use portolan_meta::view::ViewError;
use portolan_oci::{Digest, RepoName, Tag};

/// Maximum number of parents in a refusal.
const MAX_PARENTS: usize = 16;

pub(super) fn tag(tx: &mut ApplyTransaction<'_>, name: &RepoName, tag: &Tag, by: &str) -> Result<Outcome, ViewError> {
    let Some(repo) = query::repo(tx.view(), name)? else {
        return refused(Refusal::UnknownRepo);
    };
    let Some(TagRow { digest, .. }) = read(tx.view(), Family::Tags, &key::tag(repo.id, tag))? else {
        return refused(Refusal::UnknownTag);
    };
    let place = ManifestPlace { repo: repo.id, digest };
    if let Some(row) = query::manifest_row(tx.view(), repo.id, &digest)?
        && let Some(refusal) = trash::hold_refusal(tx.view(), &place, &row)?
    {
        return refused(refusal);
    }
    if let Some(refusal) = trash::attached_hold_refusal(tx.view(), repo.id, tag)? {
        return refused(refusal);
    }
    if is_ready(tx.view())? {
        let deleted = trash::deleted_now(tx, name, by, "")?;
        trash::trash_tag(tx, &place, tag, &deleted)?;
    } else {
        tag::point(tx, repo.id, tag, None, by)?;
    }
    Ok(Outcome::Done)
}

/// Deletes a manifest and its tags. This takes one apply, unless the manifest has more than
/// [`limits::TAGS_PER_DELETE`] tags: then the tags are deleted first, in steps.
pub(super) fn manifest(
    tx: &mut ApplyTransaction<'_>,
    name: &RepoName,
    digest: &Digest,
    grace_ms: u64,
    by: &str,
) -> Result<Outcome, ViewError> {
    let Some(repo) = query::repo(tx.view(), name)? else {
        return refused(Refusal::UnknownRepo);
    };
    let Some(row) = query::manifest_row(tx.view(), repo.id, digest)? else {
        return refused(Refusal::UnknownManifest);
    };
    let place = ManifestPlace { repo: repo.id, digest: *digest };
    let indexes = active_parents(tx.view(), ChildKind::Manifest, digest, repo.id, MAX_PARENTS)?;
    if !indexes.is_empty() {
        return refused(Refusal::ListedByIndex(indexes));
    }
    if let Some(refusal) = trash::hold_refusal(tx.view(), &place, &row)? {
        return refused(refusal);
    }
    let tags = query::tags_of(tx.view(), repo.id, digest, limits::TAGS_PER_DELETE + 1)?;
    for (tag, _) in &tags {
        if let Some(refusal) = trash::attached_hold_refusal(tx.view(), repo.id, tag)? {
            return refused(refusal);
        }
    }
    let deleted = if is_ready(tx.view())? { Some(trash::deleted_now(tx, name, by, "")?) } else { None };
    for (tag, _) in tags.iter().take(limits::TAGS_PER_DELETE) {
        match &deleted {
            Some(deleted) => trash::trash_tag(tx, &place, tag, deleted)?,
            None => {
                tag::point(tx, repo.id, tag, None, by)?;
            }
        }
    }
    if tags.len() > limits::TAGS_PER_DELETE {
        return Ok(Outcome::MoreToDo);
    }
    match &deleted {
        Some(deleted) => trash::trash_manifest(tx, &place, &row, deleted)?,
        None => {
            events::of_manifest(tx, EventType::ManifestDeleted, &place, by)?;
            remove(tx, &place, &row, grace_ms)?;
        }
    }
    tx.bar_from_upstream(name, digest, false)?;
    Ok(Outcome::ManifestDeleted { tags: u32::try_from(tags.len()).unwrap_or(u32::MAX) })
}

/// Removes a manifest permanently, as in the first release: its edges (each blob gets a pin), its referrer row and its
/// bytes. `SweepManifest` removes the groups of children later, and stops if the manifest is pushed again.
fn remove(
    tx: &mut ApplyTransaction<'_>,
    place: &ManifestPlace,
    row: &ManifestRow,
    grace_ms: u64,
) -> Result<(), ViewError> {
    let ManifestPlace { repo, digest } = place;
    children::remove_edges(tx, *repo, digest, &row.children, RemainingPin::For(grace_ms))?;
    awaited::remove(tx, place, None)?;
    parts::remove(tx, *repo, digest)?;
    trash::hide(tx, place, row)?;
    if level(tx.view())? >= DELETION {
        trash::remove_uses(tx, place)?;
    }
    if manifest_tree::may_have_groups(row) {
        children::mark_remaining_groups(tx, *repo, digest, grace_ms)?;
    }
    cache_marks::note_removal(tx, place, row)?;
    scanned::forget(tx, place)
}

/// Removes a blob from a repository. If no other repository references the blob, its files go too. A blob that images in
/// the trash need is only hidden. Below level 6, these images are removed, and their other blobs stay pinned for `pin_ms`.
pub(super) fn blob(
    tx: &mut ApplyTransaction<'_>,
    name: &RepoName,
    digest: &Digest,
    pin_ms: u64,
) -> Result<Outcome, ViewError> {
    let Some(repo) = query::repo(tx.view(), name)? else {
        return refused(Refusal::UnknownRepo);
    };
    let manifests = active_parents(tx.view(), ChildKind::Blob, digest, repo.id, MAX_PARENTS)?;
    if !manifests.is_empty() {
        return refused(Refusal::ReferredTo(manifests));
    }
    if query::visible_blob_in(tx.view(), repo.id, digest)?.is_none() {
        return refused(Refusal::UnknownBlob);
    }
    if !is_ready(tx.view())? {
        tx.delete(Family::Pins, key::pin(digest, repo.id));
        tx.visibility_changed(digest);
        return Ok(Outcome::Done);
    }

    if level(tx.view())? < HIDDEN_BLOBS {
        if let Some(outcome) = forget::forget_images_with(tx, repo.id, digest, pin_ms)? {
            return Ok(outcome);
        }
    } else if !query::parents(tx.view(), ChildKind::Blob, digest, repo.id, 1)?.is_empty() {
        tx.put_raw(Family::Sys, key::deletion::hidden_blob(digest, repo.id), Vec::new());
    }

    tx.end_pin(digest, repo.id);
    collect::collect_now(tx, digest)?;
    Ok(Outcome::Done)
}
