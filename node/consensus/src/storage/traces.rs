//! Trace contexts of recent log entries, kept in memory and only for spans.
//!
//! openraft appends and applies many entries at a time, in its own tasks. So the trace context of a proposal
//! accompanies its entry into the leader's log, travels beside the entry to each follower, and is found by the index of
//! the entry when it is applied. It is never stored. Nothing is recorded while nothing is traced.

use crate::encoding::types::{AppendRequest, LogEntry};
use openraft::EntryPayload;
use openraft::entry::RaftEntry;
use parking_lot::Mutex;
use portolan_trace::TraceContext;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicUsize, Ordering};
use tracing::{Span, debug_span};

/// Trace contexts of the newest traced entries in this node's log.
pub(crate) struct EntryTraces(NewestByIndex<TraceContext>);

impl EntryTraces {
    /// `limit`: see [`crate::ConsensusConfig::traced_entries`].
    pub(crate) fn new(limit: usize) -> Self {
        Self(NewestByIndex::new(limit))
    }

    /// Returns the span of appending an entry, if the entry belongs to a trace. The span ends when it is dropped.
    pub(crate) fn append(&self, entry: &LogEntry) -> Option<Span> {
        let EntryPayload::Normal(request) = &entry.payload else { return None };
        let context = request.trace.as_ref()?;
        self.0.insert(entry.index(), context.clone());
        let span = debug_span!(parent: None, "append", index = entry.index());
        context.adopt(&span);
        Some(span)
    }

    /// Returns the spans of applying these entries in one batch. They end when they are dropped.
    pub(crate) fn apply(&self, entries: RangeInclusive<u64>) -> Vec<Span> {
        let span = |(index, context): (u64, TraceContext)| {
            let span = debug_span!(parent: None, "apply", index);
            context.adopt(&span);
            span
        };
        self.0.range(entries).into_iter().map(span).collect()
    }

    /// Returns the trace contexts that travel beside the entries of an append.
    pub(crate) fn contexts_of(&self, request: &AppendRequest) -> Vec<(u64, TraceContext)> {
        match (request.entries.first(), request.entries.last()) {
            (Some(first), Some(last)) => self.0.range(first.index()..=last.index()),
            _ => Vec::new(),
        }
    }

    /// Forgets the entries from this index on, which were truncated from the log.
    pub(crate) fn forget_from(&self, index: u64) {
        self.0.forget_from(index);
    }
}

/// Puts the trace contexts that came beside an append into its entries.
pub(crate) fn attach(request: &mut AppendRequest, traces: Vec<(u64, TraceContext)>) {
    if traces.is_empty() {
        return;
    }
    let mut traces: BTreeMap<_, _> = traces.into_iter().collect();
    for entry in &mut request.entries {
        let index = entry.index();
        if let EntryPayload::Normal(proposal) = &mut entry.payload {
            proposal.trace = traces.remove(&index);
        }
    }
}

/// Keeps the values of the `limit` highest indices. While it is empty, a lookup takes no lock.
struct NewestByIndex<T> {
    limit: usize,
    count: AtomicUsize,
    known: Mutex<BTreeMap<u64, T>>,
}

impl<T: Clone> NewestByIndex<T> {
    fn new(limit: usize) -> Self {
        Self { limit, count: AtomicUsize::new(0), known: Mutex::new(BTreeMap::new()) }
    }

    fn insert(&self, index: u64, value: T) {
        let mut known = self.known.lock();
        known.insert(index, value);
        while known.len() > self.limit {
            known.pop_first();
        }
        self.count.store(known.len(), Ordering::Relaxed);
    }

    fn range(&self, indices: RangeInclusive<u64>) -> Vec<(u64, T)> {
        if self.count.load(Ordering::Relaxed) == 0 {
            return Vec::new();
        }
        self.known.lock().range(indices).map(|(index, value)| (*index, value.clone())).collect()
    }

    fn forget_from(&self, index: u64) {
        if self.count.load(Ordering::Relaxed) > 0 {
            let mut known = self.known.lock();
            known.split_off(&index);
            self.count.store(known.len(), Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::NewestByIndex;

    #[test]
    fn only_the_newest_values_are_kept_and_truncated_ones_are_dropped() {
        let newest = NewestByIndex::new(3);
        assert_eq!(newest.range(0..=u64::MAX), []);
        for index in [5, 7, 6, 9] {
            newest.insert(index, index * 10);
        }
        assert_eq!(newest.range(0..=u64::MAX), [(6, 60), (7, 70), (9, 90)], "the oldest entry must be dropped");
        assert_eq!(newest.range(7..=8), [(7, 70)]);
        newest.insert(7, 71);
        newest.forget_from(9);
        assert_eq!(newest.range(0..=u64::MAX), [(6, 60), (7, 71)]);
        newest.forget_from(0);
        assert_eq!(newest.range(0..=u64::MAX), []);
        let none = NewestByIndex::new(0);
        none.insert(1, ());
        assert_eq!(none.range(0..=u64::MAX), [], "a limit of 0 must keep nothing");
    }
}
