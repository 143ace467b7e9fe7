//! The time since a leader last confirmed the state.

use parking_lot::Mutex;
use portolan_consensus::BootInstant;
use std::time::Duration;

/// Marks a response that no leader confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Staleness {
    /// Maximum age of the state behind the response.
    pub age: Duration,
}

pub(crate) struct FreshnessClock(Mutex<Option<BootInstant>>);

impl FreshnessClock {
    pub(crate) const fn new() -> Self {
        Self(Mutex::new(None))
    }

    /// Records a confirmation that was requested at `sent`. The state is fresh as of the request, because the response
    /// may miss later commits.
    pub(crate) fn confirmed(&self, sent: BootInstant) {
        let mut last = self.0.lock();
        if last.is_none_or(|known| known < sent) {
            *last = Some(sent);
        }
    }

    pub(crate) fn last(&self) -> Option<BootInstant> {
        *self.0.lock()
    }
}
