//! Counters of client traffic. Nodes exchange them, so that an operator can watch the whole cluster without access to
//! the metrics of every node.

use std::sync::atomic::{AtomicU64, Ordering};

/// Totals of client traffic since the start of the node.
#[derive(Debug, Default)]
pub struct TrafficCounters {
    requests: AtomicU64,
    faults: AtomicU64,
    received_bytes: AtomicU64,
    sent_bytes: AtomicU64,
    /// Requests of registry clients that read.
    pub reads: OutcomeCounters,
    /// Those that write. They are counted apart, because many pulls would hide that all pushes fail.
    pub writes: OutcomeCounters,
}

/// Totals of one kind of requests.
#[derive(Debug, Default)]
pub struct OutcomeCounters {
    pub(super) all: AtomicU64,
    pub(super) failed: AtomicU64,
}

impl OutcomeCounters {
    /// Counts a completed request. `has_failed`: the node could not serve it, or was too busy.
    pub fn ended(&self, has_failed: bool) {
        self.all.fetch_add(1, Ordering::Relaxed);
        if has_failed {
            self.failed.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl TrafficCounters {
    /// Counts a completed request. `fault`: it failed with an error of the node (5xx).
    pub fn ended(&self, fault: bool) {
        self.requests.fetch_add(1, Ordering::Relaxed);
        self.faults.fetch_add(u64::from(fault), Ordering::Relaxed);
    }

    /// Counts received bytes of a request body, as they arrive: a body may take minutes.
    pub fn received(&self, bytes: u64) {
        self.received_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Counts sent bytes of a response body.
    pub fn sent(&self, bytes: u64) {
        self.sent_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn requests(&self) -> u64 {
        self.requests.load(Ordering::Relaxed)
    }

    /// Number of requests that failed with an error of the node (5xx).
    #[must_use]
    pub fn faults(&self) -> u64 {
        self.faults.load(Ordering::Relaxed)
    }

    pub(crate) fn received_bytes(&self) -> u64 {
        self.received_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn sent_bytes(&self) -> u64 {
        self.sent_bytes.load(Ordering::Relaxed)
    }
}
