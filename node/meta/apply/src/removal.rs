//! Removal of a node that leaves the cluster, and of the copies that are lost with it.

use super::keyring::note_removal;
use super::tx::{ApplyTransaction, refused, too_many};
use super::{maintenance, recovery};
use portolan_meta::family::Family;
use portolan_meta::id::{NodeId, StoreId};
use portolan_meta::key;
use portolan_meta::limits;
use portolan_meta::membership::{
    check_forgettable, is_overdue, may_forget, member, remains, removed_node, replacements,
};
use portolan_meta::outcome::{MembershipRefusal, NodeConflict, Outcome, Refusal};
use portolan_meta::placement::Topology;
use portolan_meta::query;
use portolan_meta::row::{MemberRow, RemovedNodeRow};
use portolan_meta::scan;
use portolan_meta::view::{View, ViewError};
use portolan_oci::Digest;

/// Stands for the client in the record of a node that was removed because it did not start after its admission.
const REMOVED_BY_LEADER: &str = "the leader (no start within 24 hours of the admission)";

/// Returns the conflict of a node that was removed, but still sends proposals.
pub(super) fn conflict(view: &dyn View, id: NodeId) -> Result<Option<NodeConflict>, ViewError> {
    Ok(removed_node(view, id)?.map(|row| NodeConflict::Removed { by: row.by, at_ms: row.at_ms }))
}

/// Removes locations. The proposer may have read an older state, so copies that are needed now stay. The files stay
/// too: if the node returns after all, it reports them at its next start.
pub(super) fn forget_copies(
    tx: &mut ApplyTransaction<'_>,
    store: StoreId,
    digests: &[Digest],
) -> Result<Outcome, ViewError> {
    if digests.len() > limits::COPIES_PER_FORGET {
        return refused(too_many("copies in one command", limits::COPIES_PER_FORGET));
    }
    let topology = Topology::read(tx.view())?;
    let intent = match check_forgettable(tx.view(), &topology, store)? {
        Ok(intent) => intent,
        Err(refusal) => return refused(refusal),
    };
    for digest in digests {
        if let Some(file) = query::copy_in(tx.view(), digest, store)?
            && may_forget(tx.view(), &topology, intent, store, digest)?
        {
            tx.remove_location(digest, store, file);
        }
    }
    Ok(Outcome::Done)
}

/// Removes a member. The first step removes the rows that let the node take part; the others remove the rest.
pub(super) fn remove(tx: &mut ApplyTransaction<'_>, id: NodeId) -> Result<Outcome, ViewError> {
    if id == tx.proposer {
        return refused(Refusal::Membership(MembershipRefusal::OwnRemoval));
    }
    match member(tx.view(), id)? {
        Some(row) => {
            if let Some(reason) = why_kept(tx, id, &row)? {
                return refused(Refusal::Membership(reason));
            }
            remove_member(tx, id, row)?;
        }
        None if removed_node(tx.view(), id)?.is_some() => {}
        None => return refused(Refusal::UnknownNode),
    }
    Ok(if remove_remains(tx, id)? { Outcome::Done } else { Outcome::MoreToDo })
}

fn why_kept(tx: &ApplyTransaction<'_>, id: NodeId, row: &MemberRow) -> Result<Option<MembershipRefusal>, ViewError> {
    if !row.intent.is_removal() && !is_overdue(tx.view(), id, row)? {
        return Ok(Some(MembershipRefusal::NotRemoving));
    }
    let copies = query::copies_in(tx.view(), StoreId::from(id), None, limits::REMAINING_COPIES)?;
    let digests: Vec<Digest> = copies.iter().map(|copy| copy.digest).collect();
    Ok((!digests.is_empty()).then_some(MembershipRefusal::HasCopies(digests)))
}

/// Without a store, the node can record no further copies.
fn remove_member(tx: &mut ApplyTransaction<'_>, id: NodeId, row: MemberRow) -> Result<(), ViewError> {
    let node = query::node(tx.view(), id)?;
    let storage_uuid = node.map(|node| node.storage_uuid).unwrap_or_default();
    let by = if row.intent.is_removal() { row.changed_by } else { REMOVED_BY_LEADER.to_owned() };
    let removed = RemovedNodeRow { name: row.name, storage_uuid, by, at_ms: tx.now_ms };
    tx.put(Family::Sys, key::removed(id), &removed);
    note_removal(tx, id)?;
    tx.delete(Family::Sys, key::member(id));
    tx.delete(Family::Sys, key::start(id));
    tx.delete(Family::Sys, key::node_key(id));
    // From now on, no node accepts tokens that this one has signed.
    tx.delete(Family::Sys, key::access::token_keys(id));
    tx.delete(Family::Sys, key::access::audit_head(id));
    tx.delete(Family::Sys, key::deletion::pull_report(id));
    // Even the removal of a missing row changes the digest of the replica, which earlier levels compute too.
    if scan::scanners(tx.view())?.contains_key(&id) {
        tx.delete(Family::Sys, scan::scanner_key(id));
    }
    if tx.view().get(Family::Sys, &portolan_meta::stats::batch_key(id))?.is_some() {
        tx.delete(Family::Sys, portolan_meta::stats::batch_key(id));
    }
    for (replaced, row) in replacements(tx.view())? {
        if replaced == id || row.node == id {
            tx.delete(Family::Sys, key::replacement(replaced));
        }
    }
    maintenance::record_removal(tx, id)?;
    recovery::record_end_of_absence(tx, id)?;
    tx.delete(Family::Nodes, key::node(id));
    tx.delete(Family::Stores, key::store(StoreId::from(id)));
    tx.delete(Family::Dedupe, key::dedupe_window(id));
    tx.topology_changed();
    Ok(())
}

/// Removes the marks of dropped files, and stored outcomes. Returns whether nothing is left.
fn remove_remains(tx: &mut ApplyTransaction<'_>, id: NodeId) -> Result<bool, ViewError> {
    let mut is_done = true;
    for (family, prefix) in remains(id) {
        let rows = tx.view().scan(family, &prefix, None, limits::ROWS_PER_REMOVAL)?;
        is_done &= rows.len() < limits::ROWS_PER_REMOVAL;
        for (key, _) in rows {
            tx.delete(family, key.to_vec());
        }
    }
    Ok(is_done)
}
