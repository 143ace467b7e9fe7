//! Raft metadata in the state, written in one batch with the rows of the entries that it describes.

use crate::encoding::decode;
use crate::encoding::types::{LogId, SnapshotMeta, StoredMembership};
use portolan_store::{Checkpoint, StateDatabase};
use std::collections::BTreeMap;
use std::io;

pub(crate) const LAST_APPLIED: &str = "last_applied";
pub(crate) const MEMBERSHIP: &str = "membership";

pub(crate) fn of_state(state: &StateDatabase) -> io::Result<(Option<LogId>, StoredMembership)> {
    let read = |key| state.marker(key).map_err(io::Error::other);
    parse(read(LAST_APPLIED)?.as_deref(), read(MEMBERSHIP)?.as_deref())
}

/// Reads the markers of a checkpoint, which may be older than the live state.
pub(crate) fn of_checkpoint(checkpoint: &Checkpoint) -> io::Result<SnapshotMeta> {
    let (last_log_id, last_membership) = parse(checkpoint.marker(LAST_APPLIED), checkpoint.marker(MEMBERSHIP))?;
    Ok(SnapshotMeta { last_log_id, last_membership })
}

/// Returns the newest log id that a received state has applied.
pub(crate) fn of_received(markers: &BTreeMap<String, Vec<u8>>) -> io::Result<Option<LogId>> {
    markers.get(LAST_APPLIED).map(|bytes| decode(bytes)).transpose()
}

fn parse(last_applied: Option<&[u8]>, membership: Option<&[u8]>) -> io::Result<(Option<LogId>, StoredMembership)> {
    let last_applied = last_applied.map(decode).transpose()?;
    let membership = membership.map(decode).transpose()?;
    Ok((last_applied, membership.unwrap_or_default()))
}
