//! Protective decisions, which older data must not undo: a decision is protective if it takes access away, removes bytes
//! permanently, or restricts deletion or placement.
//!
//! A comparison of two states cannot tell a revocation in one from a grant in the other. So apply records the latest
//! decision about each subject. `classify` says what each command decides, and `remedy` what a state lacks of a decision.
//! `inferred` serves states from before this record.

mod classify;
mod gates;
mod inferred;
mod remedy;
mod selections;

use crate::codec::{decode, read};
use crate::family::Family;
use crate::key;
use crate::limits::DECISION_KEPT_MS;
use crate::policy::RepoPrefix;
use crate::query::{self, list};
use crate::row::{Decision, DecisionRow};
use crate::view::{View, ViewError};
pub use classify::decisions_of;
pub use inferred::inferred;
use portolan_oci::{Digest, RepoName};
pub use remedy::Remedy;
use remedy::{remedy, stored_place};
use std::collections::BTreeMap;

/// Number of rows per read.
const PAGE: usize = 1_024;

/// A protective decision that a state lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostDecision {
    pub row: DecisionRow,
    /// The decision for people, such as `revoke secret 1 of ci`.
    pub text: String,
    pub remedy: Remedy,
}

/// Returns the decisions that `other` has made and `view` has neither made nor replaced, oldest first.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn unknown(view: &dyn View, other: &dyn View) -> Result<Vec<DecisionRow>, ViewError> {
    let (mut found, mut after) = (Vec::new(), None);
    loop {
        let page = other.scan(Family::Sys, key::DECISIONS, after.as_deref(), PAGE)?;
        let Some((last, _)) = page.last() else { break };
        after = Some(last.clone());
        for (key, value) in &page {
            let row: DecisionRow = decode(Family::Sys, key, value)?;
            let is_pushed_again = match &row.decision {
                Decision::Purge { repo, digest, .. } => stored_place(other, repo, digest)?.is_some(),
                _ => false,
            };
            if !is_pushed_again && !is_known(view, &row)? {
                found.push(row);
            }
        }
    }
    found.sort_by_key(|row| row.index);
    Ok(found)
}

/// Returns those of the decisions that would protect something in this state.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn lacking(view: &dyn View, rows: &[DecisionRow]) -> Result<Vec<LostDecision>, ViewError> {
    rows.iter().filter_map(|row| lacks(view, row).transpose()).collect()
}

/// [`lacking`] for one decision.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn lacks(view: &dyn View, row: &DecisionRow) -> Result<Option<LostDecision>, ViewError> {
    if is_known(view, row)? || is_over(row, query::clock_ms(view)?) {
        return Ok(None);
    }
    Ok(remedy(view, row)?.map(|(text, remedy)| LostDecision { row: row.clone(), text, remedy }))
}

/// Returns up to `limit` decisions that a restore has undone, oldest first.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn undone(view: &dyn View, limit: usize) -> Result<Vec<DecisionRow>, ViewError> {
    let mut rows = list(view, Family::Sys, key::UNDONE, None, limit, |_, row: DecisionRow| Some(row))?;
    rows.sort_by_key(|row| row.index);
    Ok(rows)
}

/// Returns the time of the last purge of a manifest.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn purged_at(view: &dyn View, repo: &RepoName, digest: Digest) -> Result<Option<u64>, ViewError> {
    Ok(last_purge(view, repo, digest)?.map(|row| row.at_ms))
}

/// Whether the last purge of a manifest was an order to sites. The manifest may have been pushed again since.
///
/// # Errors
/// See [`ViewError`].
pub fn is_purged_by_name(view: &dyn View, repo: &RepoName, digest: Digest) -> Result<bool, ViewError> {
    let row = last_purge(view, repo, digest)?;
    Ok(row.is_some_and(|row| matches!(row.decision, Decision::Purge { frees_space: false, .. })))
}

fn last_purge(view: &dyn View, repo: &RepoName, digest: Digest) -> Result<Option<DecisionRow>, ViewError> {
    let decision = Decision::Purge { repo: repo.clone(), digest, frees_space: false };
    read(view, Family::Sys, &decision.key(key::DECISIONS))
}

/// Returns the recorded purges below a prefix that are orders to sites, by repository. Reads every decision.
///
/// # Errors
/// See [`ViewError`].
pub fn purges(view: &dyn View, prefix: &RepoPrefix) -> Result<BTreeMap<RepoName, Vec<Digest>>, ViewError> {
    let (mut found, mut after) = (BTreeMap::<_, Vec<_>>::new(), None);
    loop {
        let page = view.scan(Family::Sys, key::DECISIONS, after.as_deref(), PAGE)?;
        let Some((last, _)) = page.last() else { return Ok(found) };
        after = Some(last.clone());
        for (key, value) in &page {
            let row: DecisionRow = decode(Family::Sys, key, value)?;
            if let Decision::Purge { repo, digest, frees_space: false } = row.decision
                && prefix.covers(&repo)
                && stored_place(view, &repo, &digest)?.is_none()
            {
                found.entry(repo).or_default().push(digest);
            }
        }
    }
}

/// Whether a state has this decision, or a later one about its subject.
fn is_known(view: &dyn View, row: &DecisionRow) -> Result<bool, ViewError> {
    let own: Option<DecisionRow> = read(view, Family::Sys, &row.decision.key(key::DECISIONS))?;
    // No command extends a secret, so a later rotation does not replace its revocation.
    let is_final = matches!(row.decision, Decision::SecretEnd { .. });
    Ok(own.is_some_and(|own| own == *row || own.index > row.index && !is_final))
}

/// Whether the state may forget a decision.
pub fn is_over(row: &DecisionRow, now_ms: u64) -> bool {
    let until_ms = match &row.decision {
        Decision::Hold { hold: Some(hold), .. } => hold.until_ms,
        Decision::Pause(Some(pause)) => Some(pause.until_ms),
        _ => None,
    };
    until_ms.unwrap_or(u64::MAX).min(row.at_ms.saturating_add(DECISION_KEPT_MS)) <= now_ms
}
