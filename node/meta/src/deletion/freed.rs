//! The disk space that the garbage collection has freed recently.

use crate::family::Family;
use crate::key;
use crate::limits::FREED_HOURS;
use crate::query::list;
use crate::view::{View, ViewError};

const HOUR_MS: u64 = 60 * 60 * 1_000;

/// More rows than there can be: the first collection in an hour adds one, and removes up to two old ones.
const MAX_ROWS: usize = 1_024;

/// Total size of all copies of recently collected blobs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FreedSpace {
    /// In the last 24 hours, in bytes.
    pub day_bytes: u64,
    /// In the last 30 days, in bytes.
    pub month_bytes: u64,
}

/// The hour of a time. The state has one row for each hour in which blobs were collected.
pub fn freed_hour(at_ms: u64) -> u64 {
    at_ms / HOUR_MS
}

/// Returns what was freed until now. An hour that began earlier than 24 hours or 30 days ago counts if it ended later.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn freed_space(view: &dyn View, now_ms: u64) -> Result<FreedSpace, ViewError> {
    let now = freed_hour(now_ms);
    let hours = list(view, Family::Sys, key::deletion::FREED, None, MAX_ROWS, |rest, bytes: u64| {
        Some((key::split_number(rest)?.0, bytes))
    })?;
    let since = |hours_ago: u64| {
        let recent = hours.iter().filter(|(hour, _)| hour.saturating_add(hours_ago) >= now);
        recent.fold(0_u64, |total, (_, bytes)| total.saturating_add(*bytes))
    };
    Ok(FreedSpace { day_bytes: since(24), month_bytes: since(FREED_HOURS) })
}
