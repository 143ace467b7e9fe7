//! The CAs of the cluster, and the phases of their replacement.

use super::tx::{ApplyTransaction, refused};
use portolan_meta::command::AuthorityCommand;
use portolan_meta::family::Family;
use portolan_meta::id::NodeId;
use portolan_meta::key;
use portolan_meta::level::{IMPORTED_AUTHORITIES, TRUST, level};
use portolan_meta::membership::{member, tokens};
use portolan_meta::outcome::{Outcome, Refusal, RotationRefusal};
use portolan_meta::row::{AuthorityRow, RotationRequest, TrustPhase, TrustRow};
use portolan_meta::trust::{is_stolen, trust};
use portolan_meta::view::ViewError;
use std::collections::BTreeSet;

pub(super) fn change(tx: &mut ApplyTransaction<'_>, command: &AuthorityCommand) -> Result<Outcome, ViewError> {
    let now = level(tx.view())?;
    let required = if matches!(command, AuthorityCommand::Import { .. }) { IMPORTED_AUTHORITIES } else { TRUST };
    if now < required {
        return refused(Refusal::LevelTooLow { required, now });
    }

    match command {
        AuthorityCommand::Record(authority) => record(tx, authority),
        AuthorityCommand::Request { adopts, without, by } => request(tx, *adopts, *without, by),
        AuthorityCommand::Introduce(authority) => introduce(tx, authority),
        AuthorityCommand::Advance { revision } => advance(tx, *revision),
        AuthorityCommand::Cancel { by } => cancel(tx, by),
        AuthorityCommand::Import { authority, by } => import(tx, authority, by),
    }
}

fn new_row(authority: Option<AuthorityRow>) -> TrustRow {
    let (phase, changed_by) = (TrustPhase::Settled, String::new());
    TrustRow { authority, next: None, phase, request: None, revision: 0, changed_ms: 0, changed_by }
}

/// Stores a change of the row. A cluster that has not gone over to its own CA, and does not want to, has no row.
fn store(tx: &mut ApplyTransaction<'_>, row: TrustRow) -> Result<Outcome, ViewError> {
    if row.phase == TrustPhase::Settled && row.authority.is_none() && row.request.is_none() {
        tx.delete(Family::Sys, key::TRUST.to_vec());
    } else {
        let row = TrustRow { revision: row.revision + 1, changed_ms: tx.now_ms, ..row };
        tx.put(Family::Sys, key::TRUST.to_vec(), &row);
    }
    Ok(Outcome::Done)
}

fn record(tx: &mut ApplyTransaction<'_>, authority: &AuthorityRow) -> Result<Outcome, ViewError> {
    match trust(tx.view())? {
        Some(_) => Ok(Outcome::Done),
        None => store(tx, new_row(Some(authority.clone()))),
    }
}

fn request(
    tx: &mut ApplyTransaction<'_>,
    adopts: bool,
    without: Option<NodeId>,
    by: &str,
) -> Result<Outcome, ViewError> {
    let row = trust(tx.view())?.unwrap_or_else(|| new_row(None));
    match (&row.authority, adopts) {
        (None, false) => return refused(Refusal::Rotation(RotationRefusal::NoAuthority)),
        (Some(_), true) => return refused(Refusal::Rotation(RotationRefusal::HasAuthority)),
        (None, true) | (Some(_), false) => {}
    }
    let is_under_way = row.phase != TrustPhase::Settled || row.request.is_some();
    if is_under_way && without.is_none() {
        return Ok(Outcome::Done);
    }

    if let Some(node) = without
        && level(tx.view())? >= IMPORTED_AUTHORITIES
    {
        for authority in row.authorities() {
            tx.put(Family::Sys, key::stolen_authority(&authority.key), &node);
        }
    }

    let mut excluded = row.request.as_ref().map_or_else(BTreeSet::new, |request| request.without.clone());
    excluded.extend(without);
    let request = Some(RotationRequest { without: excluded, by: by.to_owned() });
    store(tx, TrustRow { request, changed_by: by.to_owned(), ..row })
}

fn introduce(tx: &mut ApplyTransaction<'_>, authority: &AuthorityRow) -> Result<Outcome, ViewError> {
    let Some(row) = trust(tx.view())? else { return Ok(Outcome::Done) };
    let next = Some(authority.clone());
    match (row.phase, &row.request) {
        (TrustPhase::Settled, Some(request)) => {
            for node in &request.without {
                if member(tx.view(), *node)?.is_some() {
                    return Ok(Outcome::Done);
                }
            }
            store(tx, TrustRow { next, phase: TrustPhase::Distributing, request: None, ..row })
        }
        (TrustPhase::Distributing, _) => store(tx, TrustRow { next, ..row }),
        _ => Ok(Outcome::Done),
    }
}

fn import(tx: &mut ApplyTransaction<'_>, authority: &AuthorityRow, by: &str) -> Result<Outcome, ViewError> {
    let Some(row) = trust(tx.view())?.filter(|row| row.authority.is_some()) else {
        return refused(Refusal::Rotation(RotationRefusal::NoAuthority));
    };
    if is_stolen(tx.view(), &authority.key)? {
        return refused(Refusal::Rotation(RotationRefusal::StolenKey));
    }

    let is_repetition = row.authorities().last() == Some(authority) && row.phase != TrustPhase::Reverting;
    if is_repetition {
        return Ok(Outcome::Done);
    }
    if row.phase != TrustPhase::Settled || row.request.is_some() {
        return refused(Refusal::Rotation(RotationRefusal::UnderWay));
    }

    let next = Some(authority.clone());
    store(tx, TrustRow { next, phase: TrustPhase::Distributing, changed_by: by.to_owned(), ..row })
}

fn advance(tx: &mut ApplyTransaction<'_>, revision: u64) -> Result<Outcome, ViewError> {
    let Some(row) = trust(tx.view())?.filter(|row| row.revision == revision) else { return Ok(Outcome::Done) };
    let row = match row.phase {
        TrustPhase::Settled => return Ok(Outcome::Done),
        TrustPhase::Distributing => TrustRow { phase: TrustPhase::Issuing, ..row },
        TrustPhase::Issuing => {
            // They name the previous CA. Its key may be stolen, and then a thief could collect their secrets.
            for (id, _) in tokens(tx.view())? {
                tx.delete(Family::Sys, key::token(&id));
            }
            TrustRow { authority: row.next, next: None, phase: TrustPhase::Retiring, ..row }
        }
        TrustPhase::Reverting => TrustRow { next: None, phase: TrustPhase::Retiring, ..row },
        TrustPhase::Retiring => TrustRow { phase: TrustPhase::Settled, ..row },
    };
    store(tx, row)
}

fn cancel(tx: &mut ApplyTransaction<'_>, by: &str) -> Result<Outcome, ViewError> {
    let Some(row) = trust(tx.view())? else {
        return refused(Refusal::Rotation(RotationRefusal::NothingToCancel));
    };
    let is_requested = row.request.is_some();
    let row = TrustRow { request: None, changed_by: by.to_owned(), ..row };
    let row = match row.phase {
        TrustPhase::Settled | TrustPhase::Retiring if is_requested => row,
        TrustPhase::Settled => return refused(Refusal::Rotation(RotationRefusal::NothingToCancel)),
        TrustPhase::Retiring => return refused(Refusal::Rotation(RotationRefusal::LastPhase)),
        TrustPhase::Distributing => TrustRow { next: None, phase: TrustPhase::Retiring, ..row },
        TrustPhase::Issuing => TrustRow { phase: TrustPhase::Reverting, ..row },
        TrustPhase::Reverting => row,
    };
    store(tx, row)
}
