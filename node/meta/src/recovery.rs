//! Queries about recoveries from a lost majority, drills, and the scrub.

use crate::codec::read;
use crate::family::Family;
use crate::key;
use crate::limits::BACKUP_TARGETS;
use crate::query::{cluster, list};
use crate::row::{BackupRow, DrillRow, RecoveryRow, ScrubRow};
use crate::view::{View, ViewError};

/// Returns the latest recovery from a lost majority.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn recovery(view: &dyn View) -> Result<Option<RecoveryRow>, ViewError> {
    read(view, Family::Sys, key::RECOVERY)
}

/// Whether the state has all images whose blobs are on the disks of the nodes. Until then, blobs and files that no row
/// refers to must stay. After a recovery this is the case once every member has returned or left, and a day has passed
/// in which operators can push what only a returned node had.
///
/// # Errors
/// See [`recovery`].
pub fn is_settled(view: &dyn View, now_ms: u64) -> Result<bool, ViewError> {
    match recovery(view)? {
        Some(row) => Ok(row.awaited.is_empty() && row.until_ms <= now_ms),
        // A cluster that was recovered at level 1 has no row until it finishes the upgrade.
        None => Ok(cluster(view)?.is_none_or(|cluster| cluster.epoch == 0)),
    }
}

/// Returns the latest drill, even if it is over.
///
/// # Errors
/// See [`recovery`].
pub fn latest_drill(view: &dyn View) -> Result<Option<DrillRow>, ViewError> {
    read(view, Family::Sys, key::DRILL)
}

/// Returns the drill that is in progress at a time of the state's clock.
///
/// # Errors
/// See [`recovery`].
pub fn drill(view: &dyn View, now_ms: u64) -> Result<Option<DrillRow>, ViewError> {
    Ok(latest_drill(view)?.filter(|row| row.started_ms.saturating_add(row.for_ms) > now_ms))
}

/// Returns the latest backup to each target.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn backups(view: &dyn View) -> Result<Vec<BackupRow>, ViewError> {
    list(view, Family::Sys, key::BACKUPS, None, BACKUP_TARGETS, |_, row| Some(row))
}

/// Returns the latest request for a scrub.
///
/// # Errors
/// See [`recovery`].
pub fn scrub_request(view: &dyn View) -> Result<Option<ScrubRow>, ViewError> {
    read(view, Family::Sys, key::SCRUB)
}
