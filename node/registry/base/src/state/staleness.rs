//! The time since a leader last confirmed the state.

use parking_lot::Mutex;
use portolan_consensus::BootInstant;
use portolan_meta::lease::LEASE;
use std::time::Duration;

/// Marks a response that may be out of date.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Staleness {
    /// Maximum age of the state behind the response.
    pub age: Duration,
    /// Why nobody has confirmed it.
    pub cause: &'static str,
}

#[derive(Default)]
pub(crate) struct FreshnessClock(Mutex<LastBarriers>);

#[derive(Default)]
struct LastBarriers {
    confirmed: Option<BootInstant>,
    /// The applied index at the last barrier, if that has failed.
    failed_at: Option<u64>,
}

impl FreshnessClock {
    /// Records a confirmation that was requested at `sent`. The state is fresh as of the request, because the response
    /// may miss later commits.
    pub(crate) fn confirmed(&self, sent: BootInstant) {
        let mut last = self.0.lock();
        *last = LastBarriers { confirmed: last.confirmed.max(Some(sent)), failed_at: None };
    }

    pub(crate) fn failed(&self, applied: u64) {
        self.0.lock().failed_at = Some(applied);
    }

    pub(crate) fn last(&self) -> Option<BootInstant> {
        self.0.lock().confirmed
    }

    /// Whether the node holds a lease.
    pub(crate) fn is_fresh(&self) -> bool {
        self.last().is_some_and(|last| last.elapsed() < LEASE)
    }

    /// If the node is not fresh and its last barrier has failed, returns what it had applied then.
    pub(crate) fn cut_off_at(&self) -> Option<u64> {
        let failed_at = self.0.lock().failed_at;
        failed_at.filter(|_| !self.is_fresh())
    }
}
