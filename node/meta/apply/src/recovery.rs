//! Members that return after a recovery from a lost majority, drills, and requests for a scrub.

use super::decisions::{self, Dispatch};
use super::tx::{ApplyTransaction, refused, too_many};
use portolan_meta::command::RecoveryCommand;
use portolan_meta::family::Family;
use portolan_meta::id::NodeId;
use portolan_meta::key;
use portolan_meta::level::level;
use portolan_meta::limits;
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::query;
use portolan_meta::recovery::{UNCOMPARED, backups, drill, is_settled, recovery, uncompared};
use portolan_meta::row::{BackupRow, DrillRow, NodeRole, NodeState, RecoveryRow, ScrubRow};
use portolan_meta::view::ViewError;

pub(super) fn change(
    tx: &mut ApplyTransaction<'_>,
    command: &RecoveryCommand,
    dispatch: Dispatch,
) -> Result<Outcome, ViewError> {
    let now = level(tx.view())?;
    if now < command.level() {
        return refused(Refusal::LevelTooLow { required: command.level(), now });
    }
    match command {
        RecoveryCommand::StartDrill { region, for_ms, by } => start_drill(tx, region, *for_ms, by),
        RecoveryCommand::EndWait => end_wait(tx),
        RecoveryCommand::RecordComparison(folder) => {
            let mut folders = uncompared(tx.view())?;
            if folders.remove(folder) {
                tx.put(Family::Sys, UNCOMPARED.to_vec(), &folders);
            }
            Ok(Outcome::Done)
        }
        RecoveryCommand::RecordBackup { target, every_ms } => record_backup(tx, target, *every_ms),
        RecoveryCommand::EndBackups { target } => {
            if let Some(row) = backups(tx.view())?.into_iter().find(|row| row.target == *target) {
                tx.put(Family::Sys, backup_key(target), &BackupRow { every_ms: None, ..row });
            }
            Ok(Outcome::Done)
        }
        RecoveryCommand::RepeatDecision(row) => decisions::repeat(tx, row, dispatch),
        RecoveryCommand::DismissDecisions => decisions::dismiss(tx),
        RecoveryCommand::RequestScrub { by } => {
            let row = ScrubRow { requested_ms: tx.now_ms, by: by.clone() };
            tx.put(Family::Sys, key::SCRUB.to_vec(), &row);
            Ok(Outcome::Done)
        }
    }
}

fn end_wait(tx: &mut ApplyTransaction<'_>) -> Result<Outcome, ViewError> {
    let Some(row) = recovery(tx.view())?.filter(|row| row.awaited.is_empty()) else { return Ok(Outcome::Done) };
    tx.put(Family::Sys, key::RECOVERY.to_vec(), &RecoveryRow { until_ms: 0, ..row });

    // Even the removal of a missing row changes the digest of the replica, which earlier levels compute too.
    if !uncompared(tx.view())?.is_empty() {
        tx.delete(Family::Sys, UNCOMPARED.to_vec());
    }
    Ok(Outcome::Done)
}

fn record_backup(tx: &mut ApplyTransaction<'_>, target: &str, every_ms: Option<u64>) -> Result<Outcome, ViewError> {
    let rows = backups(tx.view())?;
    let known = rows.iter().find(|row| row.target == target);
    // Single backups to many targets must not displace a target whose backups fail.
    let oldest = rows.iter().min_by_key(|row| (row.every_ms.is_some(), row.at_ms));
    if let Some(oldest) = oldest.filter(|_| known.is_none() && rows.len() >= limits::BACKUP_TARGETS) {
        tx.delete(Family::Sys, backup_key(&oldest.target));
    }
    let every_ms = every_ms.or_else(|| known?.every_ms);
    tx.put(Family::Sys, backup_key(target), &BackupRow { target: target.to_owned(), at_ms: tx.now_ms, every_ms });
    Ok(Outcome::Done)
}

fn backup_key(target: &str) -> Vec<u8> {
    [key::BACKUPS, target.as_bytes()].concat()
}

fn start_drill(tx: &mut ApplyTransaction<'_>, region: &str, for_ms: u64, by: &str) -> Result<Outcome, ViewError> {
    if for_ms > limits::DRILL_MS {
        return refused(too_many("milliseconds of a drill", usize::try_from(limits::DRILL_MS).unwrap_or(usize::MAX)));
    }
    if drill(tx.view(), tx.now_ms)?.is_some() || !is_settled(tx.view(), tx.now_ms)? {
        return refused(too_many("drills or recoveries in progress", 1));
    }
    let row = DrillRow { region: region.to_owned(), started_ms: tx.now_ms, for_ms, by: by.to_owned() };
    tx.put(Family::Sys, key::DRILL.to_vec(), &row);
    tx.topology_changed();
    Ok(Outcome::Done)
}

/// Records a recovery that was made below this level. It left only an epoch, with which deletion would stay suspended
/// permanently.
pub(super) fn record_earlier(tx: &mut ApplyTransaction<'_>) -> Result<(), ViewError> {
    if query::cluster(tx.view())?.is_none_or(|cluster| cluster.epoch == 0) {
        return Ok(());
    }
    let mut nodes = query::nodes(tx.view())?;
    nodes.retain(|node| node.role != NodeRole::Edge && matches!(node.state, NodeState::Down | NodeState::Out));
    let row = RecoveryRow {
        // The time is not known any more.
        at_ms: 0,
        awaited: nodes.into_iter().map(|node| node.id).collect(),
        until_ms: tx.now_ms.saturating_add(limits::RECOVERY_KEPT_MS),
    };
    tx.put(Family::Sys, key::RECOVERY.to_vec(), &row);
    Ok(())
}

/// Records that a member has started after a recovery, or has left the cluster.
pub(super) fn record_end_of_absence(tx: &mut ApplyTransaction<'_>, node: NodeId) -> Result<(), ViewError> {
    if let Some(mut row) = recovery(tx.view())?
        && row.awaited.remove(&node)
    {
        row.until_ms = tx.now_ms.saturating_add(limits::RECOVERY_KEPT_MS);
        tx.put(Family::Sys, key::RECOVERY.to_vec(), &row);
    }
    Ok(())
}
