//! Reads the state and the log for backups.

use crate::encoding::decode;
use crate::encoding::types::{LogEntry, LogId, index_of};
use crate::storage::markers::LAST_APPLIED;
use bytes::Bytes;
use openraft::EntryPayload;
use portolan_meta::family::Family;
use portolan_meta_archive::ArchiveFrame;
use portolan_store::{MARKER_PREFIX, RaftLog, StateDatabase};
use std::io;

/// Number of rows per read of the state.
const PAGE_ROWS: usize = 1_024;
/// Number of bytes per read of the log.
const PAGE_BYTES: u64 = 4 << 20;

/// See [`crate::Consensus::export_state`].
pub(crate) fn export_state(state: &StateDatabase, mut send: impl FnMut(ArchiveFrame) -> bool) -> io::Result<()> {
    state.read(|view| {
        let marker = [MARKER_PREFIX, LAST_APPLIED].concat();
        let applied = view.get(Family::Sys, marker.as_bytes()).map_err(io::Error::other)?;
        let applied = applied.map(|bytes| decode::<LogId>(&bytes)).transpose()?;
        for family in Family::ALL {
            let mut after: Option<Bytes> = None;
            loop {
                let rows = view.scan(family, &[], after.as_deref(), PAGE_ROWS).map_err(io::Error::other)?;
                let Some((last, _)) = rows.last() else { break };
                after = Some(last.clone());
                for (key, value) in rows {
                    let is_marker = family == Family::Sys && key.starts_with(MARKER_PREFIX.as_bytes());
                    if !is_marker && !send(ArchiveFrame::Row { family, key, value }) {
                        return Ok(());
                    }
                }
            }
        }
        send(ArchiveFrame::End { index: index_of(applied) });
        Ok(())
    })
}

/// Sends the entries after the first index, up to the second one.
pub(crate) fn export_log(
    log: &RaftLog,
    (after, until): (u64, u64),
    mut send: impl FnMut(ArchiveFrame) -> bool,
) -> io::Result<()> {
    let mut next = after.saturating_add(1);
    while next <= until {
        let page = log.entries(next, until + 1, PAGE_BYTES).map_err(io::Error::other)?;
        if page.first().is_none_or(|(index, _)| *index != next) {
            return Err(io::Error::new(io::ErrorKind::NotFound, format!("the log no longer has entry {next}")));
        }
        for (index, bytes) in page {
            next = index + 1;
            let entry: LogEntry = decode(&bytes)?;
            if let EntryPayload::Normal(request) = entry.payload
                && !send(ArchiveFrame::Entry { index, proposal: request.bytes })
            {
                return Ok(());
            }
        }
    }
    send(ArchiveFrame::End { index: until.max(after) });
    Ok(())
}
