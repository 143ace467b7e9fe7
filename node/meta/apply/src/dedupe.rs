//! The dedupe window, which makes repeated proposals safe.

use super::removal;
use super::tx::ApplyTransaction;
use portolan_meta::codec::{encode, read};
use portolan_meta::command::ProposalKey;
use portolan_meta::family::Family;
use portolan_meta::key;
use portolan_meta::limits;
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::row::DedupeRow;
use portolan_meta::view::{View, ViewError};
use portolan_sabotage::Sabotage;

pub(super) enum DedupeResult {
    /// The proposal is new. Contains the current window of the node, if there is one.
    Fresh(Option<DedupeRow>),
    /// The proposal was applied before, is too old, or comes from a removed node. Contains the outcome to return.
    Repeated(Outcome),
}

pub(super) fn check(view: &dyn View, proposal_key: &ProposalKey) -> Result<DedupeResult, ViewError> {
    let window: Option<DedupeRow> = read(view, Family::Dedupe, &key::dedupe_window(proposal_key.node))?;
    let Some(known) = &window else {
        // The window of a removed node is gone, so a repetition would be applied a second time.
        let conflict = removal::conflict(view, proposal_key.node)?;
        return Ok(conflict.map_or(DedupeResult::Fresh(None), |conflict| {
            DedupeResult::Repeated(Outcome::Refused(Refusal::NodeIdentity(conflict)))
        }));
    };
    // Sabotaged: treats every proposal as new.
    if portolan_sabotage::is(Sabotage::NoDedupe) {
        return Ok(DedupeResult::Fresh(window));
    }
    if proposal_key.incarnation < known.incarnation {
        let refusal = Refusal::OldIncarnation { proposed: proposal_key.incarnation, known: known.incarnation };
        return Ok(DedupeResult::Repeated(Outcome::Refused(refusal)));
    }
    if proposal_key.incarnation > known.incarnation {
        return Ok(DedupeResult::Fresh(window));
    }
    if proposal_key.sequence < known.settled_below {
        let refusal = Refusal::Settled { sequence: proposal_key.sequence, settled_below: known.settled_below };
        return Ok(DedupeResult::Repeated(Outcome::Refused(refusal)));
    }
    let outcome = read(
        view,
        Family::Dedupe,
        &key::dedupe_outcome(proposal_key.node, proposal_key.incarnation, proposal_key.sequence),
    )?;
    Ok(outcome.map_or(DedupeResult::Fresh(window), DedupeResult::Repeated))
}

/// Stores the outcome, advances the window, and removes some of the settled outcomes.
pub(super) fn store_outcome(
    tx: &mut ApplyTransaction<'_>,
    window: Option<DedupeRow>,
    proposal_key: &ProposalKey,
    outcome: &Outcome,
) -> Result<(), ViewError> {
    // The outcome of this proposal must remain available.
    let settled_below = proposal_key.settled_below.min(proposal_key.sequence);
    let before = window.clone();
    let mut now = match window {
        Some(window) if window.incarnation == proposal_key.incarnation => window,
        // A scan removes the outcomes of the older incarnation, because this apply does not know their last sequence.
        // The new window starts at the oldest sequence that may still arrive.
        older => DedupeRow {
            incarnation: proposal_key.incarnation,
            settled_below,
            trimmed_below: settled_below,
            leftovers: older.is_some(),
        },
    };
    now.settled_below = now.settled_below.max(settled_below);
    trim_settled(tx, &mut now, proposal_key);
    if now.leftovers {
        now.leftovers = trim_leftovers(tx, proposal_key)?;
    }
    tx.put_raw(
        Family::Dedupe,
        key::dedupe_outcome(proposal_key.node, proposal_key.incarnation, proposal_key.sequence),
        encode(outcome),
    );
    if before.as_ref() != Some(&now) {
        tx.put(Family::Dedupe, key::dedupe_window(proposal_key.node), &now);
    }
    Ok(())
}

/// Removes settled outcomes by their sequence. A scan would have to skip the tombstones of all earlier removals.
fn trim_settled(tx: &mut ApplyTransaction<'_>, window: &mut DedupeRow, proposal_key: &ProposalKey) {
    let until = window.settled_below.min(window.trimmed_below.saturating_add(limits::DEDUPE_TRIM));
    for sequence in window.trimmed_below..until {
        tx.delete(Family::Dedupe, key::dedupe_outcome(proposal_key.node, proposal_key.incarnation, sequence));
    }
    window.trimmed_below = window.trimmed_below.max(until);
}

/// Removes outcomes of older incarnations, which sort before the current ones. Returns whether some may remain.
fn trim_leftovers(tx: &mut ApplyTransaction<'_>, proposal_key: &ProposalKey) -> Result<bool, ViewError> {
    let prefix = key::dedupe_window(proposal_key.node);
    let limit = usize::try_from(limits::DEDUPE_TRIM).unwrap_or(usize::MAX);
    let rows = tx.view().scan(Family::Dedupe, &prefix, Some(&prefix), limit)?;
    let current = key::dedupe_outcome(proposal_key.node, proposal_key.incarnation, 0);
    let old: Vec<Vec<u8>> = rows.iter().map(|(key, _)| key.to_vec()).take_while(|key| *key < current).collect();
    let more = old.len() == limit;
    for key in old {
        tx.delete(Family::Dedupe, key);
    }
    Ok(more)
}
