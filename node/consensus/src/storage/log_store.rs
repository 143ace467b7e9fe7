//! openraft's log traits, implemented on [`RaftLog`].

use crate::encoding::types::{LogEntry, LogId, RaftTypes, Vote};
use crate::encoding::{decode, encode};
use crate::quorum::early_commit::SyncedLog;
use crate::storage::disk::blocking;
use crate::storage::traces::EntryTraces;
use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt, stream};
use openraft::OptionalSend;
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use portolan_store::RaftLog;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::oneshot;

/// Key of the vote in the metadata of the Raft log.
pub(crate) const VOTE: &str = "vote";

/// Implements openraft's log traits. Clones share one log.
#[derive(Clone)]
pub(crate) struct LogStore {
    log: Arc<RaftLog>,
    /// See [`crate::ConsensusConfig::append_max_bytes`].
    read_bytes: u64,
    traces: Arc<EntryTraces>,
    synced: SyncedLog,
}

impl LogStore {
    pub(crate) fn new(log: Arc<RaftLog>, read_bytes: u64, traces: Arc<EntryTraces>, synced: SyncedLog) -> Self {
        Self { log, read_bytes, traces, synced }
    }

    fn purged(&self) -> io::Result<Option<LogId>> {
        self.log.purge_marker().map_err(io::Error::other)?.map(|marker| decode(&marker)).transpose()
    }

    fn read(&self, from: u64, to: u64, max_bytes: u64) -> io::Result<Vec<LogEntry>> {
        let rows = self.log.entries(from, to, max_bytes).map_err(io::Error::other)?;
        rows.iter().map(|(_, bytes)| decode(bytes)).collect()
    }

    /// Reads the entries of `[from, to)`, or up to the end of the log. Fails if an entry before the last one is missing.
    fn read_without_holes(&self, from: u64, to: u64) -> io::Result<Vec<LogEntry>> {
        let entries = if from < to { self.read(from, to, u64::MAX)? } else { Vec::new() };
        match (from..).zip(&entries).find(|(index, entry)| entry.index() != *index) {
            Some((index, _)) => {
                Err(io::Error::new(io::ErrorKind::InvalidData, format!("entry {index} is missing from the log")))
            }
            None => Ok(entries),
        }
    }

    /// Converts any range to `[from, to)`.
    fn bounds(&self, range: &impl RangeBounds<u64>) -> io::Result<(u64, u64)> {
        let from = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(start) => start.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let to = match range.end_bound() {
            Bound::Included(end) => end.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => self.last_index()?.map_or(0, |last| last.saturating_add(1)),
        };
        Ok((from, to))
    }

    fn last_index(&self) -> io::Result<Option<u64>> {
        Ok(self.log.last().map_err(io::Error::other)?.map(|(index, _)| index))
    }
}

impl RaftLogReader<RaftTypes> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<LogEntry>, io::Error> {
        let (from, to) = self.bounds(&range)?;
        if from >= to { Ok(Vec::new()) } else { self.read(from, to, u64::MAX) }
    }

    /// openraft reads the entries to apply from this stream. It collects all of them before it applies the first, so
    /// pages would save no memory. A missing entry is an error, because the apply must not skip it.
    async fn entries_stream<RB>(&mut self, range: RB) -> impl Stream<Item = Result<LogEntry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let bounds = self.bounds(&range);
        let store = self.clone();
        let entries = blocking(move || bounds.and_then(|(from, to)| store.read_without_holes(from, to)));
        stream::once(entries).map_ok(|entries| stream::iter(entries.into_iter().map(Ok))).try_flatten().boxed()
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        self.log.get_meta(VOTE).map_err(io::Error::other)?.map(|bytes| decode(&bytes)).transpose()
    }

    /// Reads the entries of one append message: at most `read_bytes`, but at least one entry.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<LogEntry>, io::Error> {
        if start >= end { Ok(Vec::new()) } else { self.read(start, end, self.read_bytes) }
    }
}

impl RaftLogStorage<RaftTypes> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<RaftTypes>, io::Error> {
        let last_purged_log_id = self.purged()?;
        let last_log_id = match self.log.last().map_err(io::Error::other)? {
            Some((_, bytes)) => Some(decode::<LogEntry>(&bytes)?.log_id()),
            None => last_purged_log_id,
        };
        Ok(LogState { last_purged_log_id, last_log_id })
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        self.clone()
    }

    /// Uses the queue of the appends, so that votes and entries reach the disk in the order in which openraft wrote
    /// them.
    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let (done, flushed) = oneshot::channel();
        let done = Box::new(move |result| {
            // The receiver is dropped only if Raft stops during the wait.
            let _ = done.send(result);
        });
        let (log, vote) = (Arc::clone(&self.log), encode(vote)?);
        blocking(move || log.put_meta(VOTE, &vote, done).map_err(io::Error::other)).await?;
        flushed.await.map_err(io::Error::other)?.map_err(io::Error::other)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<RaftTypes>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = LogEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let (mut spans, mut last) = (Vec::new(), None);
        let rows = entries
            .into_iter()
            .map(|entry| {
                spans.extend(self.traces.append(&entry));
                last = Some(entry.log_id());
                Ok((entry.index(), encode(&entry)?))
            })
            .collect::<io::Result<Vec<(u64, Vec<u8>)>>>()?;
        let (start, synced) = (Instant::now(), self.synced.clone());
        let done = Box::new(move |result: Result<(), portolan_store::StoreError>| {
            crate::metrics::appended(start.elapsed());
            drop(spans);
            if let (Ok(()), Some(last)) = (&result, last) {
                synced.record(last);
            }
            callback.io_completed(result.map_err(io::Error::other));
        });
        // A disk that hangs must not take a thread that serves pulls and pings.
        let log = Arc::clone(&self.log);
        blocking(move || log.append(rows, done).map_err(io::Error::other)).await
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        let from = last_log_id.map_or(0, |last| last.index.saturating_add(1));
        self.traces.forget_from(from);
        let log = Arc::clone(&self.log);
        blocking(move || log.truncate_from(from).map_err(io::Error::other)).await
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        let marker = Bytes::from(encode(&log_id)?);
        let log = Arc::clone(&self.log);
        blocking(move || log.purge_to(log_id.index, &marker).map_err(io::Error::other)).await
    }
}
