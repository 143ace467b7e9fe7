//! Log position of a data folder, read before Raft starts.

use crate::encoding::decode;
use crate::encoding::types::{LogId, Vote, index_of};
use crate::storage::log_store::VOTE;
use crate::storage::markers;
use portolan_peer::LogPosition;
use portolan_store::{RaftLog, StateDatabase};
use std::io;

/// Returns the newest log entry and term that a data folder contains. If peers remember newer ones, the folder was
/// restored from an older copy; see [`portolan_peer::FolderHistory`].
///
/// # Errors
/// The log or the state cannot be read.
pub fn log_position(log: &RaftLog, state: &StateDatabase) -> io::Result<LogPosition> {
    let last = log.last().map_err(io::Error::other)?.map_or(0, |(index, _)| index);
    let purged: Option<LogId> =
        log.purge_marker().map_err(io::Error::other)?.map(|marker| decode(&marker)).transpose()?;
    // After a snapshot, the state covers entries that this log never contained.
    let (applied, _) = markers::of_state(state)?;
    let vote: Option<Vote> = log.get_meta(VOTE).map_err(io::Error::other)?.map(|vote| decode(&vote)).transpose()?;
    let index = last.max(index_of(purged)).max(index_of(applied));
    Ok(LogPosition { index, term: vote.map_or(0, |vote| vote.leader_id.term) })
}
