//! The wait after a time without service.
//!
//! While a cluster is off, nobody can pull an image, renew a hold, or restore from the trash. Afterwards everything looks
//! unused and overdue. The same follows the restore of an old backup, and a start with a clock in the future. So after a
//! long gap between two time stamps, nothing is deleted by age until clients have had time to use their images again.

use crate::codec::read;
use crate::family::Family;
use crate::key;
use crate::level::{DOWNTIME, level};
use crate::query::{calendar, clock_ms};
use crate::row::TrashRow;
use crate::view::{View, ViewError};
use serde::{Deserialize, Serialize};

/// Longest gap between two time stamps that starts no wait. A running cluster commits one every ten minutes.
pub const HARMLESS_GAP_MS: u64 = 24 * 60 * 60 * 1_000;
/// The wait lasts as long as the gap, up to this time.
pub const DOWNTIME_WAIT_MS: u64 = 7 * HARMLESS_GAP_MS;

/// The latest downtime. Several count as one if each began during the wait after the previous one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DowntimeRow {
    /// The last time stamp before it.
    pub since_ms: u64,
    /// The end of the wait.
    pub wait_until_ms: u64,
}

impl DowntimeRow {
    /// The end of the wait by the clocks, which the cluster time may be ahead of.
    ///
    /// # Errors
    /// See [`ViewError`].
    pub fn wall_end_ms(self, view: &dyn View) -> Result<u64, ViewError> {
        Ok(calendar(view)?.date_ms(self.wait_until_ms))
    }
}

/// Returns the downtime that a time stamp would end, if it is long after `stamped_ms`, the clock of the state.
///
/// # Errors
/// See [`ViewError`].
pub fn new_downtime(view: &dyn View, stamped_ms: u64, now_ms: u64) -> Result<Option<DowntimeRow>, ViewError> {
    let gap_ms = now_ms.saturating_sub(stamped_ms);
    if stamped_ms == 0 || gap_ms <= HARMLESS_GAP_MS {
        return Ok(None);
    }

    let earlier = recorded_wait(view, stamped_ms)?;
    let remaining_ms = earlier.map_or(0, |earlier| earlier.wait_until_ms - stamped_ms);
    Ok(Some(DowntimeRow {
        since_ms: earlier.map_or(stamped_ms, |earlier| earlier.since_ms),
        wait_until_ms: now_ms.saturating_add(gap_ms.max(remaining_ms).min(DOWNTIME_WAIT_MS)),
    }))
}

/// Returns the downtime because of which nothing is deleted by age at this time, even if no command has recorded it yet.
///
/// # Errors
/// See [`ViewError`].
pub fn downtime_wait(view: &dyn View, now_ms: u64) -> Result<Option<DowntimeRow>, ViewError> {
    Ok(new_downtime(view, clock_ms(view)?, now_ms)?.or(recorded_wait(view, now_ms)?))
}

/// Returns the time by which holds, and the records of purges and decisions, expire. It stands still from the beginning of
/// a downtime to the end of its wait. The apply may use it, so it ignores the row below level 5.
///
/// # Errors
/// See [`ViewError`].
pub fn protection_time_ms(view: &dyn View, now_ms: u64) -> Result<u64, ViewError> {
    match downtime_wait(view, now_ms)? {
        Some(wait) if level(view)? >= DOWNTIME => Ok(wait.since_ms),
        _ => Ok(now_ms),
    }
}

fn recorded_wait(view: &dyn View, now_ms: u64) -> Result<Option<DowntimeRow>, ViewError> {
    let row: Option<DowntimeRow> = read(view, Family::Sys, key::deletion::DOWNTIME)?;
    Ok(row.filter(|row| row.wait_until_ms > now_ms))
}

/// Whether the restore window of an entry in the trash is open. No window closes during a downtime, or during its wait.
#[must_use]
pub fn is_restorable(deleted: &TrashRow, now_ms: u64, wait: Option<DowntimeRow>) -> bool {
    deleted.until_ms > wait.map_or(now_ms, |wait| wait.since_ms.max(deleted.at_ms))
}
