//! Queries about recoveries from a lost majority, drills, and the scrub.

use crate::codec::read;
use crate::family::Family;
use crate::id::NodeId;
use crate::key;
use crate::limits::BACKUP_TARGETS;
use crate::query::{cluster, list, node};
use crate::row::{BackupRow, DrillRow, GivenUpFolder, RecoveryRow, ScrubRow};
use crate::view::{View, ViewError};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Key of the set of [`GivenUpFolder`]s that nobody has compared with the cluster, in `sys`.
pub const UNCOMPARED: &[u8] = b"meta.uncompared";

/// Key of the [`EpochLogEnd`] of the log that the latest recovery has kept, in `sys`.
pub const RECOVERED_LOG: &[u8] = b"meta.recovered_log";

/// The last entry of a log, with the epoch of that log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct EpochLogEnd {
    pub epoch: u64,
    pub term: u64,
    /// The node that has appended the entry.
    pub leader: NodeId,
    pub index: u64,
}

/// The description that a member stores in a [`GivenUpFolder`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GivenUpLog {
    pub folder: GivenUpFolder,
    /// `None` if the log could not be read.
    pub end: Option<EpochLogEnd>,
}

impl GivenUpLog {
    /// Whether the latest recovery has kept every committed entry of this log. As in an election, a log that ends later
    /// has all committed entries of another log of the same epoch.
    ///
    /// # Errors
    /// See [`recovery`].
    pub fn is_recovered(&self, view: &dyn View) -> Result<bool, ViewError> {
        let kept: Option<EpochLogEnd> = read(view, Family::Sys, RECOVERED_LOG)?;
        Ok(self.end.zip(kept).is_some_and(|(end, kept)| end.epoch == kept.epoch && end <= kept))
    }
}

/// Returns the latest recovery from a lost majority.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn recovery(view: &dyn View) -> Result<Option<RecoveryRow>, ViewError> {
    read(view, Family::Sys, key::RECOVERY)
}

/// Returns the folders that may have images and decisions which a recovery has lost. A member that is still awaited
/// creates its folder when it returns. The folders of removed members are omitted.
///
/// # Errors
/// See [`recovery`].
pub fn uncompared(view: &dyn View) -> Result<BTreeSet<GivenUpFolder>, ViewError> {
    let stored: Option<BTreeSet<GivenUpFolder>> = read(view, Family::Sys, UNCOMPARED)?;
    let mut folders = BTreeSet::new();
    for folder in stored.into_iter().flatten() {
        if node(view, folder.node)?.is_some() {
            folders.insert(folder);
        }
    }
    Ok(folders)
}

/// Whether the state has all images whose blobs are on the disks of the nodes. Until then, blobs and files that no row
/// refers to must stay. After a recovery this is the case once every member has returned or left, a day has passed, and
/// no folder is [`uncompared`].
///
/// # Errors
/// See [`recovery`].
pub fn is_settled(view: &dyn View, now_ms: u64) -> Result<bool, ViewError> {
    match recovery(view)? {
        Some(row) => Ok(row.awaited.is_empty() && row.until_ms <= now_ms && uncompared(view)?.is_empty()),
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
