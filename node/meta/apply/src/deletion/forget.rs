//! Removes content from the trash permanently.
//!
//! An apply writes a limited number of rows, so a large manifest is removed in steps: first the rows of its tags, then
//! its referrers, then its groups of children, one at a time, and last the manifest itself. It stays in the trash until
//! then, so after a crash the next round continues.

use super::attached::{RemovalStep, TrashRemoval, trash_platforms, trash_referrers};
use super::trash::{hold_refusal, remove_uses};
use crate::children::{self, RemainingPin};
use crate::scanned;
use crate::tx::{ApplyTransaction, refused, too_many};
use crate::{awaited, cache_marks, decisions, parts};
use portolan_meta::codec::{decode, read};
use portolan_meta::command::TrashedTag;
use portolan_meta::deletion::{ManifestState, is_being_purged, trashed};
use portolan_meta::family::Family;
use portolan_meta::id::RepoId;
use portolan_meta::key;
use portolan_meta::limits;
use portolan_meta::manifest_tree::may_have_groups;
use portolan_meta::outcome::{DeletionProgress, Outcome, Refusal};
use portolan_meta::query;
use portolan_meta::row::{Child, ChildKind, ManifestPlace, ManifestRow, PartialManifestRow, TrashRow};
use portolan_meta::view::{View, ViewError};
use portolan_oci::Digest;
use std::collections::BTreeSet;

/// See [`portolan_meta::command::DeletionCommand::Forget`]. A purge that removes nothing because of a hold is refused.
pub(super) fn forget(
    tx: &mut ApplyTransaction<'_>,
    manifests: &[ManifestPlace],
    tags: &[TrashedTag],
    (pin_ms, is_purge): (u64, bool),
) -> Result<Outcome, ViewError> {
    if manifests.len() + tags.len() > limits::TRASH_PER_FORGET {
        return refused(too_many("manifests and tags in one command", limits::TRASH_PER_FORGET));
    }
    let mut progress = DeletionProgress { is_complete: true, ..DeletionProgress::default() };
    for tag in tags {
        let key = key::deletion::trashed_tag(&tag.manifest, &tag.tag);
        let row: Option<TrashRow> = read(tx.view(), Family::Sys, &key)?;
        if row.is_some_and(|row| is_purge || row.until_ms <= tx.now_ms) {
            tx.delete(Family::Sys, key);
            progress.tags += 1;
        }
    }
    let removal = TrashRemoval { pin_ms, is_requested: is_purge, is_purge, continues_purge: false };
    let mut hold = None;
    for place in manifests {
        match remove(tx, place, removal)? {
            RemovalStep::Removed => progress.images += 1,
            RemovalStep::Kept if is_purge => {}
            RemovalStep::Kept if tx.has_room() => parts::remove_abandoned(tx, place.repo, &place.digest)?,
            RemovalStep::Kept | RemovalStep::MoreToDo => {
                progress.is_complete = false;
                break;
            }
            RemovalStep::Held(refusal) => hold = Some(refusal),
        }
    }
    let is_in_vain = progress.is_complete && progress.tags + progress.images == 0;
    match hold.filter(|_| is_purge && is_in_vain) {
        Some(refusal) => refused(refusal),
        None => Ok(Outcome::Deletion(progress)),
    }
}

/// Removes the images in the trash that list a blob, because a client deletes the blob below level 6. Returns `None`
/// when none is left.
pub(crate) fn forget_images_with(
    tx: &mut ApplyTransaction<'_>,
    repo: RepoId,
    blob: &Digest,
    pin_ms: u64,
) -> Result<Option<Outcome>, ViewError> {
    let removal = TrashRemoval { pin_ms, is_requested: true, is_purge: false, continues_purge: false };
    while let Some(digest) = query::parents(tx.view(), ChildKind::Blob, blob, repo, 1)?.pop() {
        match remove(tx, &ManifestPlace { repo, digest }, removal)? {
            RemovalStep::Removed => {}
            RemovalStep::MoreToDo => return Ok(Some(Outcome::MoreToDo)),
            RemovalStep::Kept => return Ok(Some(Outcome::Refused(Refusal::ReferredTo(vec![digest])))),
            RemovalStep::Held(refusal) => return Ok(Some(Outcome::Refused(refusal))),
        }
    }
    Ok(None)
}

/// Removes a manifest from the trash. If a client has requested it, the indexes in the trash that list the manifest are
/// removed first, because they can no longer be restored.
fn remove(
    tx: &mut ApplyTransaction<'_>,
    place: &ManifestPlace,
    removal: TrashRemoval,
) -> Result<RemovalStep, ViewError> {
    if removal.is_requested {
        while let Some(index) = topmost_index(tx.view(), place)? {
            match remove_one(tx, &index, TrashRemoval { is_purge: false, ..removal })? {
                RemovalStep::Removed => {}
                other => return Ok(other),
            }
        }
    }
    remove_one(tx, place, removal)
}

/// Returns an index that lists the manifest, directly or through other indexes, and that none lists itself.
fn topmost_index(view: &dyn View, place: &ManifestPlace) -> Result<Option<ManifestPlace>, ViewError> {
    let mut top = None;
    for _ in 0..limits::PARENTS_PER_DELETION {
        let below = top.unwrap_or(*place).digest;
        let Some(digest) = query::parents(view, ChildKind::Manifest, &below, place.repo, 1)?.pop() else { break };
        top = Some(ManifestPlace { digest, ..*place });
    }
    Ok(top)
}

fn remove_one(
    tx: &mut ApplyTransaction<'_>,
    place: &ManifestPlace,
    removal: TrashRemoval,
) -> Result<RemovalStep, ViewError> {
    let due = trashed(tx.view(), place)?.filter(|(trash, _)| removal.is_requested || trash.until_ms <= tx.now_ms);
    let Some((_, row)) = due else { return Ok(RemovalStep::Kept) };
    if !query::parents(tx.view(), ChildKind::Manifest, &place.digest, place.repo, 1)?.is_empty() {
        return Ok(RemovalStep::Kept);
    }
    if let Some(refusal) = hold_refusal(tx.view(), place, &row)? {
        return Ok(RemovalStep::Held(refusal));
    }
    if !tx.has_room() || !remove_tags(tx, place)? {
        return Ok(RemovalStep::MoreToDo);
    }
    let continues_purge = is_being_purged(tx.view(), place, tx.now_ms)?;
    let removal = TrashRemoval { is_purge: removal.is_purge || continues_purge, continues_purge, ..removal };
    if let Some(step) = trash_referrers(tx, place, removal)? {
        return Ok(step);
    }
    if let Some(step) = remove_groups(tx, place, &row, removal)? {
        return Ok(step);
    }
    if let Some(step) = trash_platforms(tx, place, &row.children, removal)? {
        return Ok(step);
    }
    if !has_room_for_edges(tx, place.repo, &row.children)? {
        return Ok(RemovalStep::MoreToDo);
    }
    remove_rest(tx, place, &row, removal)?;
    if continues_purge {
        decisions::record_purge(tx, place)?;
    }
    Ok(RemovalStep::Removed)
}

/// Whether this apply may remove the edges of these children. Each hidden blob takes a further row.
fn has_room_for_edges(tx: &ApplyTransaction<'_>, repo: RepoId, children: &[Child]) -> Result<bool, ViewError> {
    let mut hidden = 0;
    for child in children {
        hidden += usize::from(tx.is_hidden(&child.digest, repo)?);
    }
    Ok(tx.has_room() && tx.has_room_for(hidden))
}

/// Removes tags of the manifest from the trash. Returns whether none is left.
fn remove_tags(tx: &mut ApplyTransaction<'_>, place: &ManifestPlace) -> Result<bool, ViewError> {
    // The key of the manifest is the prefix of those of its tags.
    let prefix = key::deletion::trash(place);
    let tags = tx.view().scan(Family::Sys, &prefix, Some(&prefix), limits::TAGS_PER_DELETE + 1)?;
    for (key, _) in tags.iter().take(limits::TAGS_PER_DELETE) {
        tx.delete(Family::Sys, key.to_vec());
    }
    Ok(tags.len() <= limits::TAGS_PER_DELETE)
}

/// Removes the groups of children. Returns `None` when none is left.
fn remove_groups(
    tx: &mut ApplyTransaction<'_>,
    place: &ManifestPlace,
    row: &ManifestRow,
    removal: TrashRemoval,
) -> Result<Option<RemovalStep>, ViewError> {
    if !may_have_groups(row) {
        return Ok(None);
    }
    let prefix = key::manifest_groups(place.repo, &place.digest);
    while let Some((key, value)) = tx.view().scan(Family::Manifests, &prefix, None, 1)?.pop() {
        let children: Vec<Child> = decode(Family::Manifests, &key, &value)?;
        if let Some(step) = trash_platforms(tx, place, &children, removal)? {
            return Ok(Some(step));
        }
        if !has_room_for_edges(tx, place.repo, &children)? {
            return Ok(Some(RemovalStep::MoreToDo));
        }
        mark_incomplete(tx, place)?;
        children::remove_group(tx, place, &key, &children, remaining_pin(removal))?;
    }
    Ok(None)
}

/// Records that the manifest lacks a group. From now on it cannot be restored, and a push has to put all groups again.
fn mark_incomplete(tx: &mut ApplyTransaction<'_>, place: &ManifestPlace) -> Result<(), ViewError> {
    let key = key::deletion::trash(place);
    if let Some(row) = read::<TrashRow>(tx.view(), Family::Sys, &key)?.filter(|row| row.until_ms > tx.now_ms) {
        // A purge may stop here. Then the next round continues.
        tx.put(Family::Sys, key, &TrashRow { until_ms: tx.now_ms, ..row });
    }
    // `SweepManifest` must not touch the groups, because it does not know how the pins end.
    let row = PartialManifestRow { until_ms: u64::MAX, grace_ms: 0, groups: BTreeSet::new() };
    tx.put(Family::Sys, key::partial_manifest(place.repo, &place.digest), &row);
    Ok(())
}

/// Removes the manifest itself: its edges, its bytes, and everything that is stored about it.
fn remove_rest(
    tx: &mut ApplyTransaction<'_>,
    place: &ManifestPlace,
    row: &ManifestRow,
    removal: TrashRemoval,
) -> Result<(), ViewError> {
    children::remove_edges(tx, place.repo, &place.digest, &row.children, remaining_pin(removal))?;
    awaited::remove(tx, place, None)?;
    parts::remove(tx, place.repo, &place.digest)?;
    remove_uses(tx, place)?;
    if may_have_groups(row) {
        children::complete(tx, place.repo, &place.digest);
    }
    tx.delete(Family::Manifests, ManifestState::Trashed.key(place));
    tx.delete(Family::Sys, key::deletion::trash(place));
    cache_marks::note_removal(tx, place, row)?;
    scanned::forget(tx, place)
}

fn remaining_pin(removal: TrashRemoval) -> RemainingPin {
    if removal.is_purge { RemainingPin::Ended } else { RemainingPin::For(removal.pin_ms) }
}
