//! Records and repeats [`portolan_meta::decisions`].

use super::hub;
use super::tx::ApplyTransaction;
use portolan_meta::codec::{decode, read};
use portolan_meta::command::Command;
use portolan_meta::decisions::{Remedy, decisions_of, is_over, lacks};
use portolan_meta::deletion::protection_time_ms;
use portolan_meta::family::Family;
use portolan_meta::key;
use portolan_meta::level::{DECISIONS, FLEETS, level};
use portolan_meta::limits::DECISIONS_PER_DISMISSAL;
use portolan_meta::outcome::Outcome;
use portolan_meta::query;
use portolan_meta::row::{Decision, DecisionRow, ManifestPlace};
use portolan_meta::view::{View, ViewError};

/// Applies another command in the same transaction.
pub(super) type Dispatch = fn(&mut ApplyTransaction<'_>, &Command) -> Result<Outcome, ViewError>;

/// Number of rows after which an apply removes no further outdated decisions.
const MAX_REMOVED: usize = 512;

/// Records the decisions of a successful command. `before` is the state without it.
pub(super) fn record(tx: &mut ApplyTransaction<'_>, before: &dyn View, command: &Command) -> Result<(), ViewError> {
    let decisions = decisions_of(command, before, tx.view())?;
    let Some(first) = decisions.first() else { return Ok(()) };
    if level(before)? < DECISIONS {
        return Ok(());
    }
    // Keys are hashes, so each new subject checks other rows, and outdated ones never become the majority.
    let from = first.key(key::DECISIONS);
    let count = MAX_REMOVED.min(4 * decisions.len());
    let now_ms = protection_time_ms(tx.view(), tx.now_ms)?;
    for (key, value) in before.scan(Family::Sys, key::DECISIONS, Some(&from), count)? {
        let row: DecisionRow = decode(Family::Sys, &key, &value)?;
        if is_over(&row, now_ms) {
            tx.delete(Family::Sys, key.to_vec());
            if let Decision::Purge { repo, digest, frees_space } = &row.decision {
                hub::forget_purge(tx, repo, digest)?;
                // A later push would not show that sites have to readmit it.
                if !frees_space && level(before)? >= FLEETS {
                    hub::revise_purge(tx, repo, *digest)?;
                }
            }
        }
    }
    for decision in decisions {
        put(tx, &DecisionRow { decision, index: tx.index, at_ms: tx.now_ms })?;
    }
    Ok(())
}

/// Records the purge of a manifest, whichever command has removed it.
pub(super) fn record_purge(tx: &mut ApplyTransaction<'_>, place: &ManifestPlace) -> Result<(), ViewError> {
    let Some(repo) = query::repo_name(tx.view(), place.repo)? else { return Ok(()) };
    let decision = Decision::Purge { repo, digest: place.digest, frees_space: false };
    put(tx, &DecisionRow { decision, index: tx.index, at_ms: tx.now_ms })
}

fn put(tx: &mut ApplyTransaction<'_>, row: &DecisionRow) -> Result<(), ViewError> {
    if let Decision::Purge { repo, digest, frees_space } = &row.decision {
        tx.bar_from_upstream(repo, digest, true)?;
        if !frees_space {
            hub::note_purge(tx, repo, *digest, false)?;
        }
    }
    tx.put(Family::Sys, row.decision.key(key::DECISIONS), row);
    let key = row.decision.key(key::UNDONE);
    if let Some(undone) = read(tx.view(), Family::Sys, &key)?
        && lacks(tx.view(), &undone)?.is_none()
    {
        tx.delete(Family::Sys, key);
    }
    Ok(())
}

/// See [`portolan_meta::command::RecoveryCommand::RepeatDecision`].
pub(super) fn repeat(
    tx: &mut ApplyTransaction<'_>,
    row: &DecisionRow,
    dispatch: Dispatch,
) -> Result<Outcome, ViewError> {
    match lacks(tx.view(), row)?.map(|lost| lost.remedy) {
        None => {
            tx.delete(Family::Sys, row.decision.key(key::UNDONE));
            return Ok(Outcome::Done);
        }
        Some(Remedy::Purge { .. } | Remedy::Manual(_)) => return Ok(Outcome::Done),
        Some(Remedy::Access(settings)) => tx.put(Family::Sys, key::access::SETTINGS.to_vec(), &settings),
        Some(Remedy::Principal(id, principal)) => tx.put(Family::Sys, key::access::principal(id), &principal),
        Some(Remedy::Command(command)) => {
            if let refusal @ Outcome::Refused(_) = dispatch(tx, &command)? {
                return Ok(refusal);
            }
        }
    }
    // With its own index, so that a later decision in a second lost folder still counts.
    put(tx, row)?;
    Ok(Outcome::Done)
}

pub(super) fn dismiss(tx: &mut ApplyTransaction<'_>) -> Result<Outcome, ViewError> {
    let rows = tx.view().scan(Family::Sys, key::UNDONE, None, DECISIONS_PER_DISMISSAL)?;
    for (key, _) in &rows {
        tx.delete(Family::Sys, key.to_vec());
    }
    Ok(if rows.len() < DECISIONS_PER_DISMISSAL { Outcome::Done } else { Outcome::MoreToDo })
}
