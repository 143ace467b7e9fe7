//! A state becomes the start of a cluster with one voter: after the loss of a majority, and from a backup.
//!
//! These changes are made to the state of a stopped node, so no log entry contains them. The other nodes get them with
//! the state, which they load from the first one.

use crate::codec::{corrupt, encode, read};
use crate::deletion::new_downtime;
use crate::events::{self, EventRow, EventType};
use crate::family::Family;
use crate::id::{FileId, NodeId, StoreId};
use crate::key;
use crate::keyring::{KEYRING, KeyringRow, keyring};
use crate::level::{COMPARED_FOLDERS, DOWNTIME, EVENTS, RECOVERY, level};
use crate::limits;
use crate::membership::{members, tokens};
use crate::overlay::Overlay;
use crate::query;
use crate::recovery::{EpochLogEnd, RECOVERED_LOG, UNCOMPARED, is_settled, recovery, uncompared};
use crate::row::{ClusterRow, GivenUpFolder, LocationRow, NodeRole, RecoveryRow};
use crate::view::{RowWrite, View, ViewError, Writes};
use crate::webhook::{self, DeliveryRow, WebhookRow};
use portolan_oci::Digest;
use std::collections::BTreeSet;

/// Distance from the last log index before a founding to the first one after it. Ids of repositories and principals,
/// and generations of blobs, are log indices. So none of those that the lost part of a cluster has created later is
/// used again for something else.
pub const INDEX_GAP: u64 = 1 << 24;

/// Column families that describe only the nodes of a cluster. A restored state begins without their rows.
pub const NODE_FAMILIES: [Family; 6] =
    [Family::Nodes, Family::Stores, Family::Loc, Family::LocByStore, Family::Reclaim, Family::Dedupe];

/// Prefixes of the rows about nodes in `sys`.
const NODE_ROWS: [&[u8]; 25] = [
    key::BACKUPS,
    key::STARTS,
    key::MEMBERS,
    key::REMOVED,
    key::VOTERS,
    key::TOKENS,
    key::NODE_KEYS,
    key::KEY_OWNERS,
    key::NEXT_NODE,
    key::REPLACEMENTS,
    key::MAINTENANCE,
    key::UNWRITABLE,
    key::TRUST,
    key::RECOVERY,
    RECOVERED_LOG,
    UNCOMPARED,
    key::DRILL,
    key::SCRUB,
    key::access::TOKEN_KEYS,
    key::access::AUDIT_HEADS,
    key::deletion::PULL_REPORTS,
    key::deletion::PURGES,
    crate::stats::BATCHES,
    crate::scan::SCANNER,
    crate::storage::OWNERS,
];

/// Number of ids of nodes that a recovery skips, because the lost part may have given them to others.
const NODE_ID_GAP: u64 = limits::NODES as u64;

/// Returns the changes that let `node` continue a cluster alone, with a new epoch. All other members stay in the
/// cluster, and nothing is collected until they have returned or left. What only the lost part could complete ends: a
/// planned stop, a drill, and the join tokens, which it may have used up. `since_ms` is the time since which the lost
/// part may have had other changes: that of the last entry that was certainly committed.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid or the state has no cluster.
pub fn recovered(view: &dyn View, node: NodeId, epoch: u64, since_ms: u64) -> Result<Writes, ViewError> {
    let cluster = query::cluster(view)?;
    let cluster = cluster.ok_or_else(|| corrupt(Family::Sys, key::CLUSTER, "the state belongs to no cluster"))?;
    let mut changes = Overlay::new(view);
    changes.put(Family::Sys, key::CLUSTER.to_vec(), encode(&ClusterRow { epoch, ..cluster }));
    // The previous version does not know the other rows.
    if level(view)? < RECOVERY {
        return Ok(changes.into_writes());
    }
    let members = members(view)?;
    // An edge node has no blobs that others lack, and no votes.
    let is_awaited = |id: NodeId, role: NodeRole| id != node && role != NodeRole::Edge;
    let earlier = if is_settled(view, query::clock_ms(view)?)? { None } else { recovery(view)? };
    let row = RecoveryRow {
        at_ms: earlier.as_ref().map_or(since_ms, |earlier| earlier.at_ms),
        awaited: members.iter().filter(|(id, row)| is_awaited(*id, row.role)).map(|(id, _)| *id).collect(),
        until_ms: earlier.map_or(0, |earlier| earlier.until_ms),
    };
    changes.put(Family::Sys, key::RECOVERY.to_vec(), encode(&row));
    if level(view)? >= COMPARED_FOLDERS {
        changes.put(Family::Sys, UNCOMPARED.to_vec(), encode(&folders_to_compare(view, &row.awaited, epoch)?));
    }
    changes.delete(Family::Sys, key::MAINTENANCE.to_vec());
    changes.delete(Family::Sys, key::DRILL.to_vec());
    request_rotation(&mut changes, keyring(view)?);
    announce(&mut changes)?;
    for (id, _) in tokens(view)? {
        changes.delete(Family::Sys, key::token(&id));
    }
    let next: NodeId = read(view, Family::Sys, key::NEXT_NODE)?.unwrap_or_default();
    let last = members.last().map(|(id, _)| *id).unwrap_or_default();
    let first_unused = next.0.max(last.0 + 1).max(limits::NODES as u64 + 1);
    changes.put(Family::Sys, key::NEXT_NODE.to_vec(), encode(&NodeId(first_unused + NODE_ID_GAP)));
    Ok(changes.into_writes())
}

/// Returns the folders that the awaited members will give up, and those that remain from an earlier recovery.
fn folders_to_compare(
    view: &dyn View,
    awaited: &BTreeSet<NodeId>,
    epoch: u64,
) -> Result<BTreeSet<GivenUpFolder>, ViewError> {
    // A member that has missed the earlier recovery has no folder for it.
    let absent = recovery(view)?.map(|row| row.awaited).unwrap_or_default();
    let mut folders = uncompared(view)?;
    folders.retain(|folder| !absent.contains(&folder.node));

    folders.extend(awaited.iter().map(|node| GivenUpFolder { node: *node, epoch }));
    Ok(folders)
}

/// Returns the record of the end of the log that a recovery keeps. It shows a returning member whether it has lost
/// entries.
///
/// # Errors
/// See [`recovered`].
pub fn recovered_log(view: &dyn View, end: Option<EpochLogEnd>) -> Result<Option<RowWrite>, ViewError> {
    let is_known = level(view)? >= COMPARED_FOLDERS;
    Ok(end.filter(|_| is_known).map(|end| RowWrite::Put(Family::Sys, RECOVERED_LOG.to_vec(), encode(&end))))
}

/// Returns the changes that make a state from a backup the start of a new cluster without nodes. Also remove all rows
/// of the [`NODE_FAMILIES`].
///
/// # Errors
/// See [`recovered`].
pub fn restored(view: &dyn View, cluster_id: &str) -> Result<Writes, ViewError> {
    let mut changes = Overlay::new(view);
    // A restored cluster imports nothing and contacts no bucket until an operator asks for it.
    let bucket_keys = crate::keyring::sealed_key("bucket/");
    for prefix in NODE_ROWS.into_iter().chain([crate::upstream::IMPORTS, crate::storage::DETAILS, &bucket_keys]) {
        for (key, _) in view.scan(Family::Sys, prefix, None, usize::MAX)? {
            changes.delete(Family::Sys, key.to_vec());
        }
    }
    request_rotation(&mut changes, KeyringRow { compromised: [].into(), ..keyring(view)? });
    if level(view)? >= crate::level::SITES {
        changes.put(Family::Sys, crate::site::LINEAGE.to_vec(), encode(&crate::site::lineage(view)?));
    }
    let row = ClusterRow { cluster_id: cluster_id.to_owned(), epoch: 0 };
    changes.put(Family::Sys, key::CLUSTER.to_vec(), encode(&row));
    announce(&mut changes)?;
    // A rehearsal must not call production.
    for row in webhook::webhooks(view)? {
        let progress = DeliveryRow { test: None, ..webhook::progress(view, &row)? };
        changes.put(Family::Sys, webhook::progress_key(row.id), encode(&progress));
        let paused = Some("the cluster was restored from a backup".to_owned());
        changes.put(Family::Sys, webhook::settings_key(&row.name), encode(&WebhookRow { paused, ..row }));
    }
    Ok(changes.into_writes())
}

/// Returns the record of the time since an old backup. Below level 5, no apply would write it, and the retention rules
/// would delete the restored images immediately.
///
/// # Errors
/// See [`recovered`].
pub fn restored_downtime(view: &dyn View, now_ms: u64) -> Result<Option<RowWrite>, ViewError> {
    let downtime = new_downtime(view, query::clock_ms(view)?, now_ms)?;
    let is_needed = level(view)? < DOWNTIME;
    Ok(downtime
        .filter(|_| is_needed)
        .map(|row| RowWrite::Put(Family::Sys, key::deletion::DOWNTIME.to_vec(), encode(&row))))
}

/// Returns the locations of restored files in a store. Omits files of blobs that the state does not have.
///
/// # Errors
/// See [`recovered`].
pub fn restored_copies(view: &dyn View, store: StoreId, copies: &[(Digest, FileId)]) -> Result<Writes, ViewError> {
    let mut changes = Overlay::new(view);
    for (digest, file) in copies {
        let Some(blob) = query::blob(view, digest)? else { continue };
        let row = encode(&LocationRow { generation: blob.generation });
        changes.put(Family::Loc, key::location(digest, store, *file), row.clone());
        changes.put(Family::LocByStore, key::location_by_store(store, digest, *file), row);
    }
    Ok(changes.into_writes())
}

/// The lost changes may include a rotation, and nodes outside the new cluster have the active key.
fn request_rotation(changes: &mut Overlay<'_>, row: KeyringRow) {
    if row.listed().next().is_some() {
        changes.put(Family::Sys, KEYRING.to_vec(), encode(&KeyringRow { is_rotation_requested: true, ..row }));
    }
}

/// Shows consumers of the feed that changes may have been undone.
fn announce(changes: &mut Overlay<'_>) -> Result<(), ViewError> {
    if level(changes)? >= EVENTS {
        let mut event = EventRow { kind: EventType::ClusterRecovered, ..EventRow::default() };
        for (key, value) in events::appended(changes, &mut event)? {
            changes.put(Family::Sys, key, value);
        }
    }
    Ok(())
}
