//! Planned stops of nodes, one at a time.

use super::tx::{ApplyTransaction, refused};
use portolan_meta::command::{MaintenanceCommand, NodeBoot};
use portolan_meta::family::Family;
use portolan_meta::id::NodeId;
use portolan_meta::key;
use portolan_meta::level::{MAINTENANCE, level};
use portolan_meta::limits;
use portolan_meta::membership::maintenance;
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::query;
use portolan_meta::row::MaintenanceRow;
use portolan_meta::view::ViewError;

pub(super) fn change(tx: &mut ApplyTransaction<'_>, command: MaintenanceCommand) -> Result<Outcome, ViewError> {
    let now = level(tx.view())?;
    if now < MAINTENANCE {
        return refused(Refusal::LevelTooLow { required: MAINTENANCE, now });
    }
    match command {
        MaintenanceCommand::Begin { incarnation, return_within_ms } => begin(tx, incarnation, return_within_ms),
        MaintenanceCommand::End { incarnation } => end(tx, incarnation),
    }
}

fn begin(tx: &mut ApplyTransaction<'_>, incarnation: u64, return_within_ms: u64) -> Result<Outcome, ViewError> {
    let node = tx.proposer;
    if query::node(tx.view(), node)?.is_none() {
        return refused(Refusal::UnknownNode);
    }
    if let Some(other) = maintenance(tx.view())?.filter(|row| row.node != node && row.ends_ms > tx.now_ms) {
        return refused(Refusal::InMaintenance(other.node));
    }
    let ends_ms = tx.now_ms.saturating_add(return_within_ms);
    tx.put(Family::Sys, key::MAINTENANCE.to_vec(), &MaintenanceRow { node, incarnation, ends_ms });
    Ok(Outcome::Done)
}

/// A delayed command of this start must not end the maintenance that the same start has begun since.
fn end(tx: &mut ApplyTransaction<'_>, incarnation: u64) -> Result<Outcome, ViewError> {
    if maintenance(tx.view())?.is_some_and(|row| row.node == tx.proposer && row.incarnation < incarnation) {
        tx.delete(Family::Sys, key::MAINTENANCE.to_vec());
    }
    Ok(Outcome::Done)
}

/// A node that has started again gets more time, in which it becomes ready.
pub(super) fn record_start(tx: &mut ApplyTransaction<'_>, boot: &NodeBoot) -> Result<(), ViewError> {
    if let Some(row) = maintenance(tx.view())?.filter(|row| row.node == boot.id && row.incarnation < boot.incarnation) {
        let ends_ms = tx.now_ms.saturating_add(limits::READY_MS);
        tx.put(Family::Sys, key::MAINTENANCE.to_vec(), &MaintenanceRow { ends_ms, ..row });
    }
    Ok(())
}

/// A removed node does not return.
pub(super) fn record_removal(tx: &mut ApplyTransaction<'_>, node: NodeId) -> Result<(), ViewError> {
    if maintenance(tx.view())?.is_some_and(|row| row.node == node) {
        tx.delete(Family::Sys, key::MAINTENANCE.to_vec());
    }
    Ok(())
}
