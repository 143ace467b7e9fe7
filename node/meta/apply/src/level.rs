//! Conditions that depend on the committed level.

use super::tx::{ApplyTransaction, refused};
use portolan_meta::level::{CONDITIONAL_SETTINGS, EXCLUSIVE_CHANGES, level};
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::view::{View, ViewError};

/// Whether a command expects another revision than the current one. Earlier versions do not see the condition.
pub(crate) fn is_outdated(view: &dyn View, expected: Option<u64>, current: u64) -> Result<bool, ViewError> {
    Ok(expected.is_some_and(|expected| expected != current) && level(view)? >= CONDITIONAL_SETTINGS)
}

/// Whether a row that may be absent has the expected revision. From level 6 on, an absent row has the revision 0.
pub(crate) fn has_revision(view: &dyn View, expected: Option<u64>, current: Option<u64>) -> Result<bool, ViewError> {
    Ok(match (expected, current) {
        (None, _) => true,
        (Some(0), None) => level(view)? >= EXCLUSIVE_CHANGES,
        _ => expected == current,
    })
}

/// Applies a command that requires a level.
pub(super) fn from(
    tx: &mut ApplyTransaction<'_>,
    required: u32,
    apply: impl FnOnce(&mut ApplyTransaction<'_>) -> Result<Outcome, ViewError>,
) -> Result<Outcome, ViewError> {
    let now = level(tx.view())?;
    if now < required { refused(Refusal::LevelTooLow { required, now }) } else { apply(tx) }
}
