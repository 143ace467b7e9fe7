//! Queries of the members. All return [`ViewError::Read`] if a read fails, and [`ViewError::Corrupt`] if a row is
//! invalid.

use crate::codec::read;
use crate::command::ListedMember;
use crate::family::Family;
use crate::id::{NodeId, StoreId};
use crate::key;
use crate::limits;
use crate::query::{copies_in, list, node};
use crate::row::{MaintenanceRow, MemberRow, RemovedNodeRow, VoterSettingsRow};
use crate::view::{View, ViewError};
use std::collections::BTreeMap;

/// Returns all members, by id. Empty below level 2.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn members(view: &dyn View) -> Result<Vec<(NodeId, MemberRow)>, ViewError> {
    list(view, Family::Sys, key::MEMBERS, None, limits::NODES, |rest, row| {
        Some((NodeId(key::split_number(rest)?.0), row))
    })
}

/// Returns a member.
///
/// # Errors
/// See [`members`].
pub fn member(view: &dyn View, id: NodeId) -> Result<Option<MemberRow>, ViewError> {
    read(view, Family::Sys, &key::member(id))
}

/// Returns the record of a removed node.
///
/// # Errors
/// See [`members`].
pub fn removed_node(view: &dyn View, id: NodeId) -> Result<Option<RemovedNodeRow>, ViewError> {
    read(view, Family::Sys, &key::removed(id))
}

/// Returns the records of all removed nodes, by id.
///
/// # Errors
/// See [`members`].
pub fn removed_nodes(view: &dyn View) -> Result<Vec<(NodeId, RemovedNodeRow)>, ViewError> {
    let mut removed: Vec<(NodeId, RemovedNodeRow)> = Vec::new();
    loop {
        // Their number has no limit, so they are read page by page.
        let after = removed.last().map(|(id, _)| key::removed(*id));
        let page = list(view, Family::Sys, key::REMOVED, after.as_deref(), limits::NODES, |rest, row| {
            Some((NodeId(key::split_number(rest)?.0), row))
        })?;
        let is_last = page.len() < limits::NODES;
        removed.extend(page);
        if is_last {
            return Ok(removed);
        }
    }
}

/// Prefixes of the rows that a removed node leaves behind: marks of dropped files, and stored outcomes.
pub fn remains(id: NodeId) -> [(Family, Vec<u8>); 2] {
    [(Family::Reclaim, key::reclaims(StoreId::from(id))), (Family::Dedupe, key::dedupe_window(id))]
}

/// Whether a removed node has left rows behind, so that its [`crate::command::MembershipCommand::RemoveMember`] has to
/// be repeated.
///
/// # Errors
/// See [`members`].
pub fn has_remains(view: &dyn View, id: NodeId) -> Result<bool, ViewError> {
    for (family, prefix) in remains(id) {
        if !view.scan(family, &prefix, None, 1)?.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the settings for the selection of voters.
///
/// # Errors
/// See [`members`].
pub fn voter_settings(view: &dyn View) -> Result<VoterSettingsRow, ViewError> {
    Ok(read(view, Family::Sys, key::VOTERS)?.unwrap_or_default())
}

/// Returns the latest planned stop of a node that is not ready again yet. It is over if its end has passed.
///
/// # Errors
/// See [`members`].
pub fn maintenance(view: &dyn View) -> Result<Option<MaintenanceRow>, ViewError> {
    read(view, Family::Sys, key::MAINTENANCE)
}

/// Returns the full nodes that have reported last that they cannot store blobs.
///
/// # Errors
/// See [`members`].
pub fn unwritable_nodes(view: &dyn View) -> Result<Vec<NodeId>, ViewError> {
    Ok(read(view, Family::Sys, key::UNWRITABLE)?.unwrap_or_default())
}

/// Returns how many copies a store has, up to `limit`.
///
/// # Errors
/// See [`members`].
pub fn copies_left(view: &dyn View, store: StoreId, limit: usize) -> Result<usize, ViewError> {
    Ok(copies_in(view, store, None, limit)?.len())
}

/// Returns the nodes of a static list that [`crate::command::MembershipCommand::AdmitMembers`] would record: those that
/// are not members yet, and those that have never started and whose entry has changed. Omits removed nodes, nodes with
/// the name of another member, and nodes beyond the maximum number of members.
///
/// # Errors
/// See [`members`].
pub fn admissible_members(view: &dyn View, listed: &[ListedMember]) -> Result<Vec<ListedMember>, ViewError> {
    let entry =
        |(id, row): (NodeId, MemberRow)| (id, ListedMember { id, name: row.name, region: row.region, peer: row.peer });
    let mut known: BTreeMap<NodeId, ListedMember> = members(view)?.into_iter().map(entry).collect();
    let mut admissible = Vec::new();
    for member in listed {
        let is_news = is_list_position(member.id)
            && match known.get(&member.id) {
                Some(entry) => entry != member && node(view, member.id)?.is_none(),
                None => known.len() < limits::NODES && removed_node(view, member.id)?.is_none(),
            };
        if is_news && known.values().all(|other| other.id == member.id || other.name != member.name) {
            known.insert(member.id, member.clone());
            admissible.push(member.clone());
        }
    }
    Ok(admissible)
}

/// Whether a static member list can give this id to a node. Nodes that join with a token have higher ids.
#[must_use]
pub fn is_list_position(id: NodeId) -> bool {
    (1..=limits::NODES as u64).contains(&id.0)
}
