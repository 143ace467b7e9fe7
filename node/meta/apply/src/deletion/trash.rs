//! Moves manifests and tags to the trash, and back.
//!
//! A manifest in the trash keeps its bytes, its groups of children, its awaited blobs and its edges. So nothing that it
//! needs can be collected, and a restore moves one row.

use crate::children::{self, RemainingPin};
use crate::events;
use crate::tag::point;
use crate::tx::ApplyTransaction;
use portolan_meta::deletion::{ManifestState, attached_tag, held, stored_manifest};
use portolan_meta::events::EventType;
use portolan_meta::family::Family;
use portolan_meta::id::RepoId;
use portolan_meta::key;
use portolan_meta::lifecycle;
use portolan_meta::limits;
use portolan_meta::outcome::{DeletionRefusal, Refusal};
use portolan_meta::query;
use portolan_meta::recent;
use portolan_meta::row::{ManifestPlace, ManifestRow, ReferrerRow, TrashRow};
use portolan_meta::upstream::RULE_AUTHOR;
use portolan_meta::view::{View, ViewError};
use portolan_oci::{RepoName, Tag};
use portolan_sabotage::Sabotage;

/// Returns the row for content of a repository that a client or a rule deletes now.
pub(crate) fn deleted_now(
    tx: &ApplyTransaction<'_>,
    name: &RepoName,
    by: &str,
    rule: &str,
) -> Result<TrashRow, ViewError> {
    let restore_ms = lifecycle::effective(tx.view(), name)?.restore_ms;
    let until_ms = tx.now_ms.saturating_add(restore_ms);
    Ok(TrashRow { at_ms: tx.now_ms, until_ms, by: by.to_owned(), rule: rule.to_owned(), revision: 0 })
}

/// Returns a refusal if a hold protects an image.
pub(crate) fn hold_refusal(
    view: &dyn View,
    place: &ManifestPlace,
    row: &ManifestRow,
) -> Result<Option<Refusal>, ViewError> {
    let hold = held(view, place, row)?;
    Ok(hold.map(|(name, hold)| Refusal::Deletion(DeletionRefusal::Held { name, until_ms: hold.until_ms })))
}

/// Returns a refusal if a tag such as `sha256-….sig` belongs to an image that a hold protects.
pub(crate) fn attached_hold_refusal(view: &dyn View, repo: RepoId, tag: &Tag) -> Result<Option<Refusal>, ViewError> {
    let Some(digest) = attached_tag(tag) else { return Ok(None) };
    let image = ManifestPlace { repo, digest };
    match stored_manifest(view, &image)? {
        Some((_, row)) => hold_refusal(view, &image, &row),
        None => Ok(None),
    }
}

/// Moves a tag of a manifest to the trash.
pub(crate) fn trash_tag(
    tx: &mut ApplyTransaction<'_>,
    place: &ManifestPlace,
    tag: &Tag,
    deleted: &TrashRow,
) -> Result<(), ViewError> {
    let revision = point(tx, place.repo, tag, None, &author(deleted))?;
    let row = TrashRow { revision, ..deleted.clone() };
    tx.put(Family::Sys, key::deletion::trashed_tag(place, tag), &row);
    Ok(())
}

/// Moves a manifest without tags to the trash.
pub(crate) fn trash_manifest(
    tx: &mut ApplyTransaction<'_>,
    place: &ManifestPlace,
    row: &ManifestRow,
    deleted: &TrashRow,
) -> Result<(), ViewError> {
    events::of_manifest(tx, EventType::ManifestDeleted, place, &author(deleted))?;
    hide(tx, place, row)?;
    tx.put(Family::Manifests, ManifestState::Trashed.key(place), row);
    tx.put(Family::Sys, key::deletion::trash(place), deleted);
    // Sabotaged: images in the trash do not protect their blobs.
    if portolan_sabotage::is(Sabotage::TrashWithoutEdges) {
        children::remove_edges(tx, place.repo, &place.digest, &row.children, RemainingPin::Ended)?;
    }
    Ok(())
}

/// Makes a manifest in the trash active again. Its tags stay in the trash.
pub(crate) fn restore_manifest(
    tx: &mut ApplyTransaction<'_>,
    name: &RepoName,
    place: &ManifestPlace,
    row: &ManifestRow,
) -> Result<(), ViewError> {
    tx.delete(Family::Manifests, ManifestState::Trashed.key(place));
    tx.delete(Family::Sys, key::deletion::trash(place));
    for child in &row.children {
        tx.unhide(&child.digest, place.repo)?;
    }
    show(tx, name, place, row)
}

/// Stores the row of an active manifest, and adds the manifest to the referrers of its subject and its repository to
/// the catalog.
pub(crate) fn show(
    tx: &mut ApplyTransaction<'_>,
    name: &RepoName,
    place: &ManifestPlace,
    row: &ManifestRow,
) -> Result<(), ViewError> {
    tx.put(Family::Manifests, ManifestState::Active.key(place), row);
    if let Some(subject) = &row.subject {
        let referrer = ReferrerRow {
            media_type: row.media_type.clone(),
            size: row.size,
            artifact_type: row.artifact_type.clone(),
            annotations: row.annotations.clone(),
        };
        tx.put(Family::Referrers, key::referrer(place.repo, subject, &place.digest), &referrer);
    }
    tx.put_raw(Family::Repos, key::repo_listed(name), Vec::new());
    if let Some(key) = recent::index_key(tx.view(), place, row)? {
        tx.put_raw(Family::Manifests, key, Vec::new());
    }
    Ok(())
}

/// Removes what [`show`] has stored. The catalog lists the repository until its last manifest is gone.
pub(crate) fn hide(tx: &mut ApplyTransaction<'_>, place: &ManifestPlace, row: &ManifestRow) -> Result<(), ViewError> {
    tx.delete(Family::Manifests, ManifestState::Active.key(place));
    if let Some(key) = recent::index_key(tx.view(), place, row)? {
        tx.delete(Family::Manifests, key);
    }
    if let Some(subject) = &row.subject {
        tx.delete(Family::Referrers, key::referrer(place.repo, subject, &place.digest));
    }
    let (manifests, own) = (key::manifests(place.repo), ManifestState::Active.key(place));
    let has_none = |after: Option<&[u8]>| -> Result<bool, ViewError> {
        Ok(tx.view().scan(Family::Manifests, &manifests, after, 1)?.is_empty())
    };
    // Rules delete manifests in the order of their keys. A scan from the start passes all that are deleted already, so
    // it is only used if no manifest follows.
    if has_none(Some(&own))?
        && has_none(None)?
        && let Some(name) = query::repo_name(tx.view(), place.repo)?
    {
        tx.delete(Family::Repos, key::repo_listed(&name));
    }
    Ok(())
}

/// Removes the uses and the holds of a manifest that is removed permanently.
pub(crate) fn remove_uses(tx: &mut ApplyTransaction<'_>, place: &ManifestPlace) -> Result<(), ViewError> {
    tx.delete(Family::Manifests, key::deletion::uses(place));
    forget_lookups(tx, place)?;
    for (key, _) in tx.view().scan(Family::Manifests, &key::deletion::holds(place), None, limits::HOLDS_PER_IMAGE)? {
        tx.delete(Family::Manifests, key.to_vec());
    }
    Ok(())
}

/// Records that a client has written an existing manifest again, which makes it the newest image.
pub(crate) fn record_write(tx: &mut ApplyTransaction<'_>, place: &ManifestPlace) -> Result<(), ViewError> {
    let now_ms = tx.now_ms;
    tx.record_use(place, |uses| uses.pushed_ms = now_ms)?;
    forget_lookups(tx, place)
}

/// Removes the record that the last push of a manifest was a mere lookup.
fn forget_lookups(tx: &mut ApplyTransaction<'_>, place: &ManifestPlace) -> Result<(), ViewError> {
    let key = key::deletion::written(place);
    if tx.view().get(Family::Manifests, &key)?.is_some() {
        tx.delete(Family::Manifests, key);
    }
    Ok(())
}

fn author(deleted: &TrashRow) -> String {
    match deleted.rule.as_str() {
        "" => deleted.by.clone(),
        rule => format!("{RULE_AUTHOR}{rule}\""),
    }
}
