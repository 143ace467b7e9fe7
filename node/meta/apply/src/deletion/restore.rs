//! Restores deleted images and tags.

use super::trash::restore_manifest;
use crate::events;
use crate::tag::point;
use crate::tx::{ApplyTransaction, refused};
use portolan_meta::codec::{corrupt, decode, read};
use portolan_meta::deletion::{DowntimeRow, downtime_wait, held, is_restorable, trashed};
use portolan_meta::events::{EventCause, EventType};
use portolan_meta::family::Family;
use portolan_meta::gate::quarantine_within;
use portolan_meta::key;
use portolan_meta::level::{DOWNTIME, level};
use portolan_meta::lifecycle::effective;
use portolan_meta::limits;
use portolan_meta::manifest_tree::for_each_group;
use portolan_meta::outcome::{DeletionProgress, DeletionRefusal, Outcome, Refusal};
use portolan_meta::query;
use portolan_meta::row::{ChildKind, ManifestPlace, ManifestRow, TrashRow};
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, RepoName, Tag};

/// See [`portolan_meta::command::DeletionCommand::Restore`].
pub(super) fn restore(
    tx: &mut ApplyTransaction<'_>,
    name: &RepoName,
    digest: &Digest,
    (wanted, by): (Option<&[Tag]>, &str),
) -> Result<Outcome, ViewError> {
    let Some(repo) = query::repo(tx.view(), name)? else {
        return refused(Refusal::UnknownRepo);
    };
    let place = ManifestPlace { repo: repo.id, digest: *digest };
    let mut progress = DeletionProgress { is_complete: true, ..DeletionProgress::default() };
    let wait = current_wait(tx)?;
    if let Some((deleted, row)) = trashed(tx.view(), &place)? {
        // A hold and an index in the trash keep the image after its restore window.
        let is_kept = is_restorable(&deleted, tx.now_ms, wait)
            || held(tx.view(), &place, &row)?.is_some()
            || !query::parents(tx.view(), ChildKind::Manifest, digest, repo.id, 1)?.is_empty();
        if !is_kept || is_incomplete(tx.view(), &place)? {
            return refused(Refusal::Deletion(DeletionRefusal::RestoreExpired));
        }
        let lacks = missing_manifests(tx.view(), &place, &row)?;
        if !lacks.is_empty() {
            return refused(Refusal::Deletion(DeletionRefusal::LacksManifests(lacks)));
        }
        restore_manifest(tx, name, &place, &row)?;
        progress.images = 1;
    } else if query::manifest_row(tx.view(), place.repo, digest)?.is_none() {
        return refused(Refusal::Deletion(DeletionRefusal::NotInTrash));
    }
    let mut tags = trashed_tags(tx.view(), &place, wanted)?;
    if progress.images == 0 && tags.is_empty() {
        return refused(Refusal::Deletion(DeletionRefusal::NotInTrash));
    }
    if progress.images == 0
        && wanted.is_some()
        && tags.iter().all(|(_, deleted)| !is_restorable(deleted, tx.now_ms, wait))
    {
        return refused(Refusal::Deletion(DeletionRefusal::RestoreExpired));
    }
    if tags.len() > limits::TAGS_PER_DELETE {
        tags.truncate(limits::TAGS_PER_DELETE);
        progress.is_complete = false;
    }
    // No gate applies: a deployment may need the last image of its tag.
    if let Some(refusal) = quarantine_within(tx.view(), name, digest)? {
        return refused(Refusal::Gate(refusal));
    }
    tx.cause = EventCause::Restore;
    for (tag, deleted) in &tags {
        progress.tags += u32::from(restore_tag(tx, &place, tag, (deleted, by))?);
    }
    if progress.images > 0 && progress.tags == 0 {
        events::of_manifest(tx, EventType::ManifestPushed, &place, by)?;
    }
    if progress.images + progress.tags > 0 {
        // Otherwise a rule could delete the image again soon.
        let (now_ms, protection_ms) = (tx.now_ms, effective(tx.view(), name)?.restore_ms);
        tx.record_use(&place, |uses| {
            uses.pulled_ms = now_ms;
            uses.protected_ms = now_ms.saturating_add(protection_ms);
        })?;
    }
    Ok(Outcome::Deletion(progress))
}

/// The restore of a backup records a downtime at any level, but nodes of earlier versions do not know the row.
fn current_wait(tx: &ApplyTransaction<'_>) -> Result<Option<DowntimeRow>, ViewError> {
    if level(tx.view())? >= DOWNTIME { downtime_wait(tx.view(), tx.now_ms) } else { Ok(None) }
}

/// Returns the wanted tags of the manifest that are in the trash, or all its tags there, one more than an apply
/// restores.
fn trashed_tags(
    view: &dyn View,
    place: &ManifestPlace,
    wanted: Option<&[Tag]>,
) -> Result<Vec<(Tag, TrashRow)>, ViewError> {
    if let Some(wanted) = wanted {
        let mut tags = Vec::new();
        for tag in wanted {
            let row: Option<TrashRow> = read(view, Family::Sys, &key::deletion::trashed_tag(place, tag))?;
            tags.extend(row.map(|row| (tag.clone(), row)));
        }
        return Ok(tags);
    }
    // The key of the manifest is the prefix of those of its tags.
    let prefix = key::deletion::trash(place);
    let mut tags = Vec::new();
    for (key, value) in view.scan(Family::Sys, &prefix, Some(&prefix), limits::TAGS_PER_DELETE + 1)? {
        let Some((_, Some(tag))) = key::deletion::split_trash(&key) else {
            return Err(corrupt(Family::Sys, &key, "the key does not end in a valid tag"));
        };
        tags.push((tag, decode(Family::Sys, &key, &value)?));
    }
    Ok(tags)
}

/// Points a tag to its manifest again, unless it has moved since its deletion. It can then never be restored, so its
/// row goes in any case. Returns whether the tag was restored.
fn restore_tag(
    tx: &mut ApplyTransaction<'_>,
    place: &ManifestPlace,
    tag: &Tag,
    (deleted, by): (&TrashRow, &str),
) -> Result<bool, ViewError> {
    // The time too, because the revisions begin again after the removal of a history.
    let latest = query::tag_moves(tx.view(), place.repo, tag, 1)?.first().map(|(revision, row)| (*revision, row.at_ms));
    let is_restored =
        latest == Some((deleted.revision, deleted.at_ms)) && is_restorable(deleted, tx.now_ms, current_wait(tx)?);
    if is_restored {
        point(tx, place.repo, tag, Some(&place.digest), by)?;
    }
    tx.delete(Family::Sys, key::deletion::trashed_tag(place, tag));
    Ok(is_restored)
}

/// Whether the removal of a manifest in the trash has begun, so that it may lack groups of children.
pub(crate) fn is_incomplete(view: &dyn View, place: &ManifestPlace) -> Result<bool, ViewError> {
    Ok(view.get(Family::Sys, &key::partial_manifest(place.repo, &place.digest))?.is_some())
}

/// Returns the manifests that an index in the trash lists, but that are not active. Its blobs exist in any case.
pub(crate) fn missing_manifests(
    view: &dyn View,
    place: &ManifestPlace,
    row: &ManifestRow,
) -> Result<Vec<Digest>, ViewError> {
    let mut listed = Vec::new();
    for_each_group(view, place.repo, &place.digest, row.clone(), |children| {
        listed.extend(children.iter().filter(|child| child.kind == ChildKind::Manifest).map(|child| child.digest));
        true
    })?;
    let mut missing = Vec::new();
    for digest in listed {
        if missing.len() < limits::REFUSAL_DIGESTS
            && view.get(Family::Manifests, &key::manifest(place.repo, &digest))?.is_none()
        {
            missing.push(digest);
        }
    }
    Ok(missing)
}
