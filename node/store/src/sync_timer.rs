//! Notices syncs and writes that take too long, while they still run.

use parking_lot::Mutex;
use std::time::{Duration, Instant};

/// Time after which a small sync is overdue. A push needs several in a row.
pub(crate) const SYNC_OVERDUE: Duration = Duration::from_secs(3);

/// Time for which a late sync still counts. It outlasts the start of the next one, so that a slow disk does not flap.
const LATE_KEPT: Duration = Duration::from_secs(5);

/// Times syncs or writes that follow each other.
#[derive(Debug, Default)]
pub(crate) struct SyncTimer(Mutex<SyncTimes>);

#[derive(Debug, Default)]
struct SyncTimes {
    running_since: Option<Instant>,
    /// The end of the last sync, if that was overdue.
    late_at: Option<Instant>,
}

impl SyncTimer {
    pub(crate) fn time<T>(&self, sync: impl FnOnce() -> T) -> T {
        self.0.lock().running_since = Some(Instant::now());
        let result = sync();
        self.0.lock().end(Instant::now());
        result
    }

    pub(crate) fn is_overdue(&self) -> bool {
        self.0.lock().is_overdue(Instant::now())
    }
}

impl SyncTimes {
    fn end(&mut self, now: Instant) {
        self.late_at = self.running_since.take().filter(|since| now - *since >= SYNC_OVERDUE).map(|_| now);
    }

    fn is_overdue(&self, now: Instant) -> bool {
        self.running_since.is_some_and(|since| now - since >= SYNC_OVERDUE)
            || self.late_at.is_some_and(|at| now - at < LATE_KEPT)
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Instant, SyncTimes};

    #[test]
    fn a_slow_disk_stays_overdue_until_a_sync_is_quick() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut times = SyncTimes { running_since: Some(start), late_at: None };
        assert!(!times.is_overdue(at(2)) && times.is_overdue(at(3)));
        times.end(at(4));
        assert!(!times.is_overdue(at(9)), "an idle disk must not stay overdue");
        times.running_since = Some(at(5));
        assert!((5..20).all(|second| times.is_overdue(at(second))));
        times.end(at(6));
        assert!(!times.is_overdue(at(6)));
    }
}
