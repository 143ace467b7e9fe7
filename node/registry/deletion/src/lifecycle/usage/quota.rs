//! Measurements for quotas. They run in the background when clients upload, and never delay a deletion or a pull.

use super::walk::UsageWalk;
use futures::FutureExt;
use parking_lot::Mutex;
use portolan_consensus::StateView;
use portolan_meta::limits::LIFECYCLES;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::view::ViewError;
use portolan_registry_base::state::{LongReads, StateReader};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// Time that an upload waits for a measurement.
const MAX_WAIT: Duration = Duration::from_secs(1);
/// Minimum time between two measurements.
const INTERVAL: Duration = Duration::from_secs(10);
/// The same if more than 90 % of the quota are in use. So a client that deletes images can push again soon.
const SHORT_INTERVAL: Duration = Duration::from_secs(1);
/// A measurement starts after this multiple of the duration of the last one, so it uses at most 10 % of a core.
const PAUSE_FACTOR: u32 = 10;

/// The last measurements, by prefix.
pub(super) struct QuotaMeters {
    reader: Arc<StateReader>,
    long_reads: Arc<LongReads>,
    meters: Mutex<HashMap<RepoPrefix, Arc<QuotaMeter>>>,
}

/// The measurements of one prefix.
struct QuotaMeter {
    last: watch::Sender<Option<MeasuredQuota>>,
    is_running: AtomicBool,
}

#[derive(Clone, Copy, Debug)]
struct MeasuredQuota {
    bytes: u64,
    at: Instant,
    duration: Duration,
}

/// A running measurement. Dropping it permits the next one.
struct RunningMeasurement(Arc<QuotaMeter>);

impl Drop for RunningMeasurement {
    fn drop(&mut self) {
        self.0.is_running.store(false, Ordering::Release);
    }
}

impl MeasuredQuota {
    fn is_outdated(&self, quota_bytes: u64, now: Instant) -> bool {
        let interval = if self.bytes >= quota_bytes / 10 * 9 { SHORT_INTERVAL } else { INTERVAL };
        now.saturating_duration_since(self.at) >= interval.max(self.duration.saturating_mul(PAUSE_FACTOR))
    }
}

impl QuotaMeters {
    pub(super) fn new(reader: &Arc<StateReader>, long_reads: &Arc<LongReads>) -> Self {
        Self { reader: Arc::clone(reader), long_reads: Arc::clone(long_reads), meters: Mutex::default() }
    }

    /// Returns the size of the blobs that count for the quota of a prefix; `None` if there is no measurement yet.
    pub(super) async fn used_bytes(&self, prefix: &RepoPrefix, quota_bytes: u64) -> Option<u64> {
        let meter = self.meter(prefix);
        let mut measured = meter.last.subscribe();
        let last = *measured.borrow_and_update();
        if last.is_none_or(|last| last.is_outdated(quota_bytes, Instant::now())) {
            self.start(&meter, prefix);
            if last.is_none_or(|last| last.bytes >= quota_bytes) {
                // Without a new measurement in time, the last one decides.
                let _ = timeout(MAX_WAIT, measured.changed()).await;
            }
        }
        let newest = *measured.borrow();
        newest.map(|measured| measured.bytes)
    }

    fn meter(&self, prefix: &RepoPrefix) -> Arc<QuotaMeter> {
        let mut meters = self.meters.lock();
        // More than all prefixes that can have a quota: some no longer have one.
        if meters.len() > LIFECYCLES {
            meters.clear();
        }
        let new = || Arc::new(QuotaMeter { last: watch::Sender::new(None), is_running: AtomicBool::new(false) });
        Arc::clone(meters.entry(prefix.clone()).or_insert_with(new))
    }

    /// Starts a measurement, unless one is running. If all slots for long reads are in use, a later upload starts it.
    fn start(&self, meter: &Arc<QuotaMeter>, prefix: &RepoPrefix) {
        if meter.is_running.swap(true, Ordering::AcqRel) {
            return;
        }
        let running = RunningMeasurement(Arc::clone(meter));
        let (state, prefix) = (self.reader.local(), prefix.clone());
        let measurement = move || {
            let running = running;
            let begin = Instant::now();
            match measure(&state, prefix) {
                Ok(bytes) => {
                    let measured = MeasuredQuota { bytes, at: Instant::now(), duration: begin.elapsed() };
                    running.0.last.send_replace(Some(measured));
                }
                Err(error) => tracing::warn!(%error, "cannot measure the use of a quota; uploads continue"),
            }
        };
        // The first poll starts the read, which then continues without its future.
        let _ = self.long_reads.run(measurement).now_or_never();
    }
}

/// Measures the repositories whose quota is that of the prefix.
pub(super) fn measure(state: &StateView, prefix: RepoPrefix) -> Result<u64, ViewError> {
    let mut walk = state.read(|view| UsageWalk::for_quota(view, prefix))?;
    while state.read(|view| walk.step(view))? {}
    state.read(|view| walk.bytes(view))
}

#[cfg(test)]
mod tests {
    use super::{Duration, INTERVAL, Instant, MeasuredQuota, SHORT_INTERVAL};

    #[test]
    fn measurements_are_frequent_near_the_quota_and_rare_if_they_take_long() {
        let (now, ms) = (Instant::now(), Duration::from_millis(1));
        for (bytes, duration, expected) in [
            (10, ms, INTERVAL),
            (89, ms, INTERVAL),
            (90, ms, SHORT_INTERVAL),
            (200, ms, SHORT_INTERVAL),
            (200, Duration::from_secs(3), Duration::from_secs(30)),
            (10, Duration::from_secs(3), Duration::from_secs(30)),
        ] {
            let measured = MeasuredQuota { bytes, at: now, duration };
            assert!(!measured.is_outdated(100, now + expected - ms), "{measured:?}");
            assert!(measured.is_outdated(100, now + expected), "{measured:?}");
        }
    }
}
