//! The identity of the cluster, and its nodes.

use super::deletion::settings;
use super::tx::{ApplyTransaction, refused};
use super::{maintenance, member, recovery, removal};
use portolan_meta::command::NodeBoot;
use portolan_meta::family::Family;
use portolan_meta::id::{NodeId, StoreId};
use portolan_meta::key;
use portolan_meta::level::{DELETION, MEMBERS, RELEASED, STARTS, UNWRITABLE, level};
use portolan_meta::limits;
use portolan_meta::outcome::{NodeConflict, Outcome, Refusal};
use portolan_meta::placement::DISK_WEIGHT;
use portolan_meta::query;
use portolan_meta::row::{ClusterRow, NodeRole, NodeRow, NodeState, StartRow, StoreRow};
use portolan_meta::time_lead::TimeLead;
use portolan_meta::view::{View, ViewError};

pub(super) fn init_cluster(
    tx: &mut ApplyTransaction<'_>,
    cluster_id: &str,
    epoch: u64,
    initial_level: u32,
) -> Result<Outcome, ViewError> {
    match query::cluster(tx.view())? {
        Some(known) if known.cluster_id == cluster_id => Ok(Outcome::Done),
        Some(known) => refused(Refusal::OtherCluster { known: known.cluster_id }),
        None => {
            let row = ClusterRow { cluster_id: cluster_id.to_owned(), epoch };
            tx.put(Family::Sys, key::CLUSTER.to_vec(), &row);
            if initial_level > RELEASED {
                tx.put(Family::Sys, key::LEVEL.to_vec(), &initial_level);
            }
            if initial_level >= MEMBERS {
                // Other nodes may have registered their start before.
                member::record_all(tx)?;
            }
            if initial_level >= DELETION {
                let is_empty = tx.view().scan(Family::Repos, &key::repos_by_id(), None, 1)?.is_empty();
                settings::introduce(tx, is_empty);
            }
            Ok(Outcome::Done)
        }
    }
}

/// Returns the conflict between the identity of a starting node and the committed nodes, if there is one.
pub(super) fn conflict(view: &dyn View, boot: &NodeBoot) -> Result<Option<NodeConflict>, ViewError> {
    if let Some(removed) = removal::conflict(view, boot.id)? {
        return Ok(Some(removed));
    }
    if let Some(node) = query::node(view, boot.id)?
        && node.storage_uuid != boot.storage_uuid
    {
        return Ok(Some(NodeConflict::OtherStorage { known: node.storage_uuid }));
    }
    if let Err(conflict) = member::name_at_start(view, boot)? {
        return Ok(Some(conflict));
    }
    if let Some(conflict) = member::admission_conflict(view, boot)? {
        return Ok(Some(conflict));
    }
    let known = if level(view)? >= STARTS { query::start(view, boot.id)? } else { None };
    Ok(known.filter(|known| !follows(boot, known)).map(|known| NodeConflict::OlderFolder { start: known.start }))
}

/// Whether a start is the latest known one or follows it on the same data folder. If the known start is older than all
/// starts that the command names, this returns true; peers check that case.
fn follows(boot: &NodeBoot, known: &StartRow) -> bool {
    let Some(distance) = boot.incarnation.checked_sub(known.incarnation) else { return false };
    let Some(position) = distance.checked_sub(1) else { return boot.start == known.start };
    let name = usize::try_from(position).ok().and_then(|position| boot.starts_before.get(position));
    name.is_none_or(|name| name.is_empty() || *name == known.start)
}

/// Records a start. The node is up again, unless an operator is removing it: a restart does not cancel that.
pub(super) fn boot(tx: &mut ApplyTransaction<'_>, boot: &NodeBoot) -> Result<Outcome, ViewError> {
    let known = query::node(tx.view(), boot.id)?;
    let level = level(tx.view())?;
    if known.is_none() && member::is_full(tx.view(), boot.id)? {
        return refused(Refusal::TooMany { what: "nodes".to_owned(), limit: limits::NODES });
    }
    if let Some(later) = known.as_ref().filter(|known| known.incarnation > boot.incarnation) {
        return refused(Refusal::OldIncarnation { proposed: boot.incarnation, known: later.incarnation });
    }
    let name = match member::name_at_start(tx.view(), boot)? {
        Ok(name) => name,
        Err(conflict) => return refused(Refusal::NodeIdentity(conflict)),
    };
    let state = match known.map(|known| known.state) {
        Some(NodeState::Draining) => NodeState::Draining,
        Some(NodeState::Up | NodeState::Down | NodeState::Out) | None => NodeState::Up,
    };
    let row = NodeRow {
        id: boot.id,
        name,
        region: boot.region.clone(),
        zone: boot.zone.clone(),
        role: boot.role,
        peer: boot.peer.clone(),
        storage_uuid: boot.storage_uuid.clone(),
        incarnation: boot.incarnation,
        state,
        version: boot.version.clone(),
    };
    tx.put(Family::Nodes, key::node(boot.id), &row);
    if level >= MEMBERS {
        member::record_start(tx, &row)?;
    }
    maintenance::record_start(tx, boot)?;
    recovery::record_end_of_absence(tx, boot.id)?;
    if level >= STARTS {
        let start = StartRow { incarnation: boot.incarnation, start: boot.start.clone() };
        tx.put(Family::Sys, key::start(boot.id), &start);
    }
    // Only full nodes record locations, so only their disks are stores. A node that was full before keeps its store,
    // because its copies still exist.
    let store = key::store(StoreId::from(boot.id));
    if boot.role == NodeRole::Full && tx.view().get(Family::Stores, &store)?.is_none() {
        tx.put(Family::Stores, store, &StoreRow::Disk { node: boot.id, weight: DISK_WEIGHT });
    }
    tx.topology_changed();
    Ok(Outcome::Done)
}

pub(super) fn set_unwritable(tx: &mut ApplyTransaction<'_>, nodes: &[NodeId]) -> Result<Outcome, ViewError> {
    super::level::from(tx, UNWRITABLE, |tx| {
        if nodes.is_empty() {
            tx.delete(Family::Sys, key::UNWRITABLE.to_vec());
        } else {
            tx.put(Family::Sys, key::UNWRITABLE.to_vec(), &nodes);
        }
        tx.topology_changed();
        Ok(Outcome::Done)
    })
}

pub(super) fn set_state(
    tx: &mut ApplyTransaction<'_>,
    id: NodeId,
    incarnation: u64,
    state: NodeState,
) -> Result<Outcome, ViewError> {
    let Some(mut row) = query::node(tx.view(), id)? else {
        return refused(Refusal::UnknownNode);
    };
    let is_regression = row.state == NodeState::Out && state == NodeState::Down;
    if row.incarnation == incarnation && row.state != state && !is_regression {
        row.state = state;
        tx.put(Family::Nodes, key::node(id), &row);
        tx.topology_changed();
    }
    Ok(Outcome::Done)
}

/// See [`portolan_meta::command::Command::SetTimeLead`].
#[allow(clippy::unnecessary_wraps, reason = "all commands have this result")]
pub(super) fn set_time_lead(tx: &mut ApplyTransaction<'_>, lead: Option<&TimeLead>) -> Result<Outcome, ViewError> {
    tx.set(key::TIME_LEAD.to_vec(), lead);
    Ok(Outcome::Done)
}
