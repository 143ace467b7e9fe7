//! Remembers the failures of real operations, which a probe of a few bytes does not meet. A failed probe explains all
//! others, so it ends those that are not confirmed.

use parking_lot::Mutex;
use portolan_bucket::BucketError;
use portolan_meta::id::StoreId;
use portolan_oci::Digest;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Number of blobs with failed writes that are remembered.
const MAX_ENTRIES: usize = 1_024;
/// A write lasts if it has failed for this time. It is short, because a push waits.
const WRITE_PATIENCE: Duration = Duration::from_secs(2);
/// Number of failures of one operation, before which it does not last.
const ATTEMPTS: u32 = 3;
/// A failure that was not repeated within this time is forgotten. It exceeds all backoffs.
const LIFETIME: Duration = Duration::from_secs(10 * 60);
const MAX_READ_PAUSE: Duration = Duration::from_secs(60);

/// The failures of one operation since its last success.
#[derive(Clone)]
pub(super) struct RepeatedFailure {
    pub(super) error: Arc<BucketError>,
    pub(super) since: Instant,
    last: Instant,
    attempts: u32,
}

impl RepeatedFailure {
    pub(super) fn after(earlier: Option<&Self>, error: Arc<BucketError>, now: Instant) -> Self {
        let earlier = earlier.filter(|earlier| now < earlier.last + LIFETIME);
        let (since, attempts) = earlier.map_or((now, 0), |earlier| (earlier.since, earlier.attempts));
        Self { error, since, last: now, attempts: attempts.saturating_add(1) }
    }

    /// Whether the next attempt of a read is due. The pause grows with the duration of the failure.
    pub(super) fn is_due(&self) -> bool {
        self.last.elapsed() >= ((self.last - self.since) / 2).min(MAX_READ_PAUSE)
    }

    pub(super) fn lasts(&self, patience: Duration) -> bool {
        self.attempts >= ATTEMPTS && self.last >= self.since + patience && self.last.elapsed() < LIFETIME
    }
}

#[derive(Default)]
pub(super) struct BucketFaults {
    writes: Mutex<HashMap<(StoreId, Digest), RepeatedFailure>>,
    /// By the name of the background work.
    tasks: Mutex<BTreeMap<(StoreId, &'static str), RepeatedFailure>>,
}

impl BucketFaults {
    pub(super) fn note_write(&self, store: StoreId, digest: Digest, error: Option<BucketError>) {
        let mut writes = self.writes.lock();
        let earlier = writes.remove(&(store, digest));
        let Some(error) = error else { return };
        writes.retain(|_, failure| failure.last.elapsed() < LIFETIME);
        if writes.len() < MAX_ENTRIES {
            writes.insert((store, digest), RepeatedFailure::after(earlier.as_ref(), error.into(), Instant::now()));
        }
    }

    /// Returns the blob whose writes have failed for the longest time, if that lasts.
    pub(super) fn refused_write(&self, store: StoreId) -> Option<(Digest, RepeatedFailure)> {
        let writes = self.writes.lock();
        let lasting = writes.iter().filter(|((known, _), failure)| *known == store && failure.lasts(WRITE_PATIENCE));
        lasting.min_by_key(|(_, failure)| failure.since).map(|((_, digest), failure)| (*digest, failure.clone()))
    }

    pub(super) fn forget_writes(&self, store: StoreId) {
        self.writes.lock().retain(|(known, _), _| *known != store);
    }

    pub(super) fn note_task(&self, store: StoreId, task: &'static str, error: Option<Arc<BucketError>>) {
        let mut tasks = self.tasks.lock();
        let earlier = tasks.remove(&(store, task));
        tasks.extend(
            error.map(|error| ((store, task), RepeatedFailure::after(earlier.as_ref(), error, Instant::now()))),
        );
    }

    /// Returns the first background work that has failed for this time.
    pub(super) fn failing_task(&self, store: StoreId, patience: Duration) -> Option<(&'static str, Arc<BucketError>)> {
        let tasks = self.tasks.lock();
        let mut lasting = tasks.iter().filter(|((known, _), failure)| *known == store && failure.lasts(patience));
        lasting.next().map(|((_, task), failure)| (*task, Arc::clone(&failure.error)))
    }

    pub(super) fn note_outage(&self, store: StoreId) {
        self.forget_writes(store);
        self.tasks.lock().retain(|(known, _), _| *known != store);
    }
}

#[cfg(test)]
mod tests {
    use super::{Arc, BucketError, Duration, Instant, RepeatedFailure, WRITE_PATIENCE};

    #[test]
    fn a_failure_lasts_after_some_attempts_and_some_time() {
        let cases: [(&[u64], bool); 5] =
            [(&[0, 1, 2], true), (&[0, 9], false), (&[0, 0, 1, 1], false), (&[0, 1, 700], false), (&[0, 1, 500], true)];
        for (seconds, expected) in cases {
            let (start, mut failure) = (Instant::now(), None);
            for second in seconds {
                let (error, now) = (Arc::new(BucketError::Removed), start + Duration::from_secs(*second));
                failure = Some(RepeatedFailure::after(failure.as_ref(), error, now));
            }
            assert_eq!(failure.is_some_and(|failure| failure.lasts(WRITE_PATIENCE)), expected, "{seconds:?}");
        }
    }
}
