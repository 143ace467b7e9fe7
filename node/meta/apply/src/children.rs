//! Edges from children to their manifest, and the groups of children of large manifests. The groups keep each apply
//! within its limit of rows.
//!
//! A group's edges exist as soon as the group is put, before the manifest exists, so that its children cannot be
//! deleted meanwhile. A manifest that has groups but no row has a [`PartialManifestRow`]: its put is still to come, or
//! it was deleted. The leader finds it by that row and removes the remains. A manifest in the trash has such a row only
//! while its groups are being removed permanently.
//!
//! Each child is in exactly one list, that of the manifest's row or that of one group, so that its edge is removed with
//! that list. The manifest alone determines which list that is.

use super::tx::{ApplyTransaction, refused, too_many};
use super::{awaited, parts};
use portolan_meta::codec::{corrupt, decode, read};
use portolan_meta::continuation::{Continuation, continuation_key};
use portolan_meta::deletion::{ManifestState, stored_manifest};
use portolan_meta::family::Family;
use portolan_meta::id::RepoId;
use portolan_meta::key;
use portolan_meta::level::{COMPLETE_SCANS, LARGE_MANIFESTS, level};
use portolan_meta::limits;
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::query;
use portolan_meta::row::{AwaitedRow, Child, ChildKind, ManifestPlace, ManifestRow, PartialManifestRow, TrashRow};
use portolan_meta::view::{Row, ViewError};
use portolan_oci::{Digest, RepoName};
use std::collections::BTreeSet;

/// The pin of a blob after a manifest has stopped listing the blob.
#[derive(Clone, Copy)]
pub(super) enum RemainingPin {
    /// It lasts for at least this time, in milliseconds.
    For(u64),
    /// It ends now, also that of an upload.
    Ended,
}

/// Returns the children that the repository does not show, each once, in the order of the manifest.
pub(super) fn unknown_children(
    tx: &ApplyTransaction<'_>,
    repo: RepoId,
    children: &[Child],
) -> Result<Vec<Digest>, ViewError> {
    let mut unknown = Vec::new();
    for child in children {
        let is_visible = match child.kind {
            ChildKind::Blob => query::visible_blob_in(tx.view(), repo, &child.digest)?.is_some(),
            ChildKind::Manifest => tx.view().get(Family::Manifests, &key::manifest(repo, &child.digest))?.is_some(),
        };
        if !is_visible && !unknown.contains(&child.digest) {
            unknown.push(child.digest);
        }
    }
    Ok(unknown)
}

/// Returns blobs that the proposer reported as absent although the repository shows them. The proposer then has to read
/// the repository again.
pub(super) fn falsely_absent(
    tx: &ApplyTransaction<'_>,
    repo: RepoId,
    absent: &[Digest],
) -> Result<Vec<Digest>, ViewError> {
    let mut visible = Vec::new();
    for digest in absent {
        if query::visible_blob_in(tx.view(), repo, digest)?.is_some() {
            visible.push(*digest);
        }
    }
    Ok(visible)
}

pub(super) fn put_edges(tx: &mut ApplyTransaction<'_>, repo: RepoId, manifest: &Digest, children: &[Child]) {
    for child in children {
        tx.put_raw(Family::Edges, key::edge(child.kind, &child.digest, repo, manifest), Vec::new());
        if child.kind == ChildKind::Blob {
            tx.visibility_changed(&child.digest);
        }
    }
}

/// Removes the edges. Each blob keeps at least an expired pin, by which the garbage collection finds it; a child
/// manifest stays because of its own row.
pub(super) fn remove_edges(
    tx: &mut ApplyTransaction<'_>,
    repo: RepoId,
    manifest: &Digest,
    children: &[Child],
    pin: RemainingPin,
) -> Result<(), ViewError> {
    for child in children {
        let edge = key::edge(child.kind, &child.digest, repo, manifest);
        // Without its edge, the blob may be gone. A manifest can list a child twice.
        if tx.view().get(Family::Edges, &edge)?.is_none() {
            continue;
        }
        tx.delete(Family::Edges, edge);
        match pin {
            _ if child.kind == ChildKind::Manifest => {}
            // A pin that lasts would show the deleted blob again.
            _ if tx.is_hidden(&child.digest, repo)? => {
                tx.end_pin(&child.digest, repo);
                if query::parents(tx.view(), ChildKind::Blob, &child.digest, repo, 1)?.is_empty() {
                    tx.unhide(&child.digest, repo)?;
                }
            }
            RemainingPin::For(ms) => tx.pin(&child.digest, repo, ms)?,
            RemainingPin::Ended => tx.end_pin(&child.digest, repo),
        }
    }
    Ok(())
}

pub(super) fn put_group(
    tx: &mut ApplyTransaction<'_>,
    name: &RepoName,
    digest: &Digest,
    group: u16,
    children: &[Child],
    absent: &[Digest],
) -> Result<Outcome, ViewError> {
    if children.len() + absent.len() > limits::MANIFEST_CHILDREN {
        return refused(too_many("children in one group", limits::MANIFEST_CHILDREN));
    }
    if group >= limits::MANIFEST_GROUPS {
        return refused(too_many("groups of children", usize::from(limits::MANIFEST_GROUPS)));
    }
    let repo = tx.repo_or_new(name)?;
    let mut unknown = unknown_children(tx, repo.id, children)?;
    unknown.extend(falsely_absent(tx, repo.id, absent)?);
    if !unknown.is_empty() {
        return refused(Refusal::ChildrenUnknown(unknown));
    }
    let place = ManifestPlace { repo: repo.id, digest: *digest };
    if let Some(stored) = stored_manifest(tx.view(), &place)? {
        if stored.0 == ManifestState::Trashed {
            keep_for_push(tx, &place, group)?;
        }
        add(tx, &place, stored, Some(group), children)?;
    } else {
        add_to_group(tx, &place, group, children)?;
        let key = key::partial_manifest(repo.id, digest);
        // If a deletion is still in progress, this push reuses its remaining groups.
        let mut row: PartialManifestRow = read(tx.view(), Family::Sys, &key)?.unwrap_or_default();
        row.groups.insert(group);
        row.until_ms = tx.now_ms.saturating_add(limits::STAGED_MS);
        row.grace_ms = row.grace_ms.max(limits::ABANDONED_PIN_MS);
        tx.put(Family::Sys, key, &row);
    }
    awaited::add(tx, &place, Some(group), absent)?;
    Ok(Outcome::Done)
}

/// Prolongs the restore window of a manifest that is pushed again. If the removal of its groups has begun, records that
/// this one is complete again.
fn keep_for_push(tx: &mut ApplyTransaction<'_>, place: &ManifestPlace, group: u16) -> Result<(), ViewError> {
    let key = key::deletion::trash(place);
    if let Some(row) = read::<TrashRow>(tx.view(), Family::Sys, &key)? {
        let until_ms = row.until_ms.max(tx.now_ms.saturating_add(limits::STAGED_MS));
        tx.put(Family::Sys, key, &TrashRow { until_ms, ..row });
    }
    let key = key::partial_manifest(place.repo, &place.digest);
    if let Some(mut row) = read::<PartialManifestRow>(tx.view(), Family::Sys, &key)? {
        row.groups.insert(group);
        tx.put(Family::Sys, key, &row);
    }
    Ok(())
}

/// Adds children and their edges to a group, and creates the group if necessary, even without children: a deletion
/// finds the awaited blobs by group. Existing children stay, because another push may have found more of the optional
/// ones.
fn add_to_group(
    tx: &mut ApplyTransaction<'_>,
    place: &ManifestPlace,
    group: u16,
    children: &[Child],
) -> Result<(), ViewError> {
    let key = key::manifest_group(place.repo, &place.digest, group);
    let known: Option<Vec<Child>> = read(tx.view(), Family::Manifests, &key)?;
    let is_new = known.is_none();
    let mut all = known.unwrap_or_default();
    let missing = missing_in(&all, children);
    if is_new || !missing.is_empty() {
        put_edges(tx, place.repo, &place.digest, &missing);
        all.extend(missing);
        tx.put(Family::Manifests, key, &all);
    }
    Ok(())
}

/// Adds missing children to a manifest that exists or is in the trash: to a group if the manifest lists more than one
/// put can carry, else to its row.
pub(super) fn add(
    tx: &mut ApplyTransaction<'_>,
    place: &ManifestPlace,
    (state, mut row): (ManifestState, ManifestRow),
    group: Option<u16>,
    children: &[Child],
) -> Result<(), ViewError> {
    let missing = missing_in(&row.children, children);
    if let Some(group) = group {
        return add_to_group(tx, place, group, &missing);
    }
    if missing.is_empty() {
        return Ok(());
    }
    put_edges(tx, place.repo, &place.digest, &missing);
    row.children.extend(missing);
    tx.put(Family::Manifests, state.key(place), &row);
    Ok(())
}

/// Returns the children that `known` lacks, in order.
fn missing_in(known: &[Child], children: &[Child]) -> Vec<Child> {
    let identity = |child: &Child| (child.kind == ChildKind::Blob, child.digest);
    let mut seen: BTreeSet<(bool, Digest)> = known.iter().map(identity).collect();
    children.iter().filter(|child| seen.insert(identity(child))).cloned().collect()
}

/// Whether the current push has put all groups, and none has been removed since.
pub(super) fn has_all_groups(
    tx: &ApplyTransaction<'_>,
    repo: RepoId,
    digest: &Digest,
    groups: u16,
) -> Result<bool, ViewError> {
    let row: Option<PartialManifestRow> = read(tx.view(), Family::Sys, &key::partial_manifest(repo, digest))?;
    Ok(row.is_some_and(|row| (0..groups).all(|group| row.groups.contains(&group))))
}

/// Removes the mark of an incomplete manifest. Its groups now belong to the manifest's row.
pub(super) fn complete(tx: &mut ApplyTransaction<'_>, repo: RepoId, digest: &Digest) {
    tx.delete(Family::Sys, key::partial_manifest(repo, digest));
}

/// Marks a deleted manifest as incomplete if it has groups. [`sweep`] removes them step by step.
pub(super) fn mark_remaining_groups(
    tx: &mut ApplyTransaction<'_>,
    repo: RepoId,
    digest: &Digest,
    grace_ms: u64,
) -> Result<(), ViewError> {
    if !tx.view().scan(Family::Manifests, &key::manifest_groups(repo, digest), None, 1)?.is_empty() {
        let row = PartialManifestRow { until_ms: tx.now_ms, grace_ms, groups: BTreeSet::new() };
        tx.put(Family::Sys, key::partial_manifest(repo, digest), &row);
    }
    Ok(())
}

/// See [`portolan_meta::command::Command::SweepManifest`].
pub(super) fn sweep(tx: &mut ApplyTransaction<'_>, place: &ManifestPlace) -> Result<Outcome, ViewError> {
    let ManifestPlace { repo, digest } = place;
    let key = key::partial_manifest(*repo, digest);
    let row: Option<PartialManifestRow> = read(tx.view(), Family::Sys, &key)?;
    // A new push has started, or the manifest is complete.
    let Some(mut row) = row.filter(|row| row.until_ms <= tx.now_ms) else { return Ok(Outcome::Done) };
    if !row.groups.is_empty() {
        // A later push has to put the groups again.
        row.groups.clear();
        tx.put(Family::Sys, key, &row);
    }
    Ok(if remove_batch(tx, *repo, digest, row.grace_ms)? { Outcome::Done } else { Outcome::MoreToDo })
}

/// Removes up to the permitted number of children. Returns true if nothing is left, after removing the mark.
fn remove_batch(
    tx: &mut ApplyTransaction<'_>,
    repo: RepoId,
    digest: &Digest,
    grace_ms: u64,
) -> Result<bool, ViewError> {
    let groups = tx.view().scan(Family::Manifests, &key::manifest_groups(repo, digest), None, 1)?;
    let Some((key, value)) = groups.first() else {
        parts::remove_abandoned(tx, repo, digest)?;
        tx.delete(Family::Sys, key::partial_manifest(repo, digest));
        return Ok(true);
    };
    let mut children: Vec<Child> = decode(Family::Manifests, key, value)?;
    let remaining = children.split_off(children.len().min(limits::MANIFEST_CHILDREN));
    let (place, pin) = (ManifestPlace { repo, digest: *digest }, RemainingPin::For(grace_ms));
    if remaining.is_empty() {
        remove_group(tx, &place, key, &children, pin)?;
    } else {
        remove_edges(tx, repo, digest, &children, pin)?;
        tx.put(Family::Manifests, key.to_vec(), &remaining);
    }
    Ok(false)
}

/// Removes a group with its edges and awaited blobs. `key` is that of the group.
pub(super) fn remove_group(
    tx: &mut ApplyTransaction<'_>,
    place: &ManifestPlace,
    key: &[u8],
    children: &[Child],
    pin: RemainingPin,
) -> Result<(), ViewError> {
    let Some(group) = key.last_chunk().map(|group| u16::from_be_bytes(*group)) else {
        return Err(corrupt(Family::Manifests, key, "the key does not end in a group number"));
    };
    remove_edges(tx, place.repo, &place.digest, children, pin)?;
    awaited::remove(tx, place, Some(group))?;
    tx.delete(Family::Manifests, key.to_vec());
    Ok(())
}

/// Adds the edges of a blob that manifests of the repository have awaited. If there are too many for one apply, the
/// leader proposes further steps.
pub(super) fn add_awaited_edges(tx: &mut ApplyTransaction<'_>, repo: RepoId, digest: &Digest) -> Result<(), ViewError> {
    if level(tx.view())? < LARGE_MANIFESTS {
        return Ok(());
    }
    let prefix = key::awaited_in(digest, repo);
    let awaiting = tx.view().scan(Family::Edges, &prefix, None, limits::AWAITED_AT_ONCE + 1)?;
    let marker = key::arrived(repo, digest);
    if awaiting.len() > limits::AWAITED_AT_ONCE {
        tx.put_raw(Family::Sys, marker, Vec::new());
    } else if tx.view().get(Family::Sys, &marker)?.is_some() {
        // Necessary even if the manifests were deleted: the leader proposes steps as long as the mark exists.
        tx.delete(Family::Sys, marker);
    }
    if awaiting.is_empty() {
        return Ok(());
    }
    let size = query::blob(tx.view(), digest)?.map_or(0, |row| row.size);
    let child = Child { digest: *digest, size, kind: ChildKind::Blob };
    end_waits(tx, repo, &child, &awaiting[..awaiting.len().min(limits::AWAITED_AT_ONCE)])
}

/// Adds the edges from the fetched indexes that await a manifest.
pub(super) fn add_awaited_manifest(
    tx: &mut ApplyTransaction<'_>,
    repo: RepoId,
    child: &Child,
) -> Result<(), ViewError> {
    let mut awaiting =
        tx.view().scan(Family::Edges, &key::awaited_in(&child.digest, repo), None, limits::AWAITED_AT_ONCE + 1)?;

    // An index without the edge would not protect its platform.
    if awaiting.len() > limits::AWAITED_AT_ONCE && level(tx.view())? >= COMPLETE_SCANS {
        let rest = Continuation::AwaitedManifest { repo, manifest: child.clone() };
        tx.put(Family::Sys, continuation_key(tx.index), &rest);
    }

    awaiting.truncate(limits::AWAITED_AT_ONCE);
    end_waits(tx, repo, child, &awaiting)
}

fn end_waits(tx: &mut ApplyTransaction<'_>, repo: RepoId, child: &Child, awaiting: &[Row]) -> Result<(), ViewError> {
    let (digest, prefix) = (&child.digest, key::awaited_in(&child.digest, repo));
    for (key, value) in awaiting {
        let AwaitedRow { group } = decode(Family::Edges, key, value)?;
        let Some((parent, _)) = key::split_digest(&key[prefix.len()..]) else {
            return Err(corrupt(Family::Edges, key, "the key does not end in a digest"));
        };
        let place = ManifestPlace { repo, digest: parent };
        tx.delete(Family::Edges, key.to_vec());
        let list = key::manifest_awaited(&place, group);
        let mut remaining: Vec<Digest> = read(tx.view(), Family::Manifests, &list)?.unwrap_or_default();
        remaining.retain(|awaited| awaited != digest);
        if remaining.is_empty() {
            tx.delete(Family::Manifests, list);
        } else {
            tx.put(Family::Manifests, list, &remaining);
        }
        add_to_any(tx, &place, group, std::slice::from_ref(child))?;
        super::hub::note_late_layer(tx, &place)?;
    }
    Ok(())
}

/// Adds children to a manifest that is complete, incomplete or in the trash.
fn add_to_any(
    tx: &mut ApplyTransaction<'_>,
    place: &ManifestPlace,
    group: Option<u16>,
    children: &[Child],
) -> Result<(), ViewError> {
    match (stored_manifest(tx.view(), place)?, group) {
        (Some(stored), group) => add(tx, place, stored, group, children),
        (None, Some(group)) => add_to_group(tx, place, group, children),
        (None, None) => Ok(()),
    }
}
