//! The faults of this node that its clients feel. Pings carry them, so that every node names them.

use super::readiness::ReadinessCheck;
use super::traffic::{OutcomeCounters, TrafficCounters};
use portolan_consensus::NodeCondition;
use portolan_store::WriteFault;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// Names of the faults in pings, and of their warnings.
pub(super) const NOT_READY: &str = "node_not_ready";
pub(super) const STALE: &str = NodeCondition::STALE;
pub(super) const DISK_FULL: &str = "disk_full";
pub(super) const DISK_FAILING: &str = "disk_failing";
pub(super) const REQUESTS_FAILING: &str = "requests_failing";
pub(super) const COPIES_MISSING: &str = "copies_missing";
pub(super) const CERTIFICATE_REFUSED: &str = "certificate_refused";

/// Time for which a check of readiness has to fail. Each start and some elections fail one briefly.
const CHECK_FAILS_FOR: Duration = Duration::from_secs(5);

/// Requests keep failing if their failures span `FAIL_FOR` without a longer pause than `FAILURE_PAUSE`, and are at
/// least one in `FAILURE_SHARE`. One failed request of a dozen fails a whole push.
const FAIL_FOR: Duration = Duration::from_secs(30);
const FAILURE_PAUSE: Duration = Duration::from_secs(20);
const FAILURE_SHARE: u64 = 20;
/// Time over which the share is computed.
const WINDOW: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct OwnFaults {
    not_ready_since: Option<Instant>,
    stale_since: Option<Instant>,
    reads: RecentOutcomes,
    writes: RecentOutcomes,
}

impl OwnFaults {
    /// Returns the faults with their reasons. Call this at least once a second.
    pub(super) fn observe(
        &mut self,
        readiness: &ReadinessCheck,
        traffic: &TrafficCounters,
    ) -> BTreeMap<&'static str, String> {
        let now = Instant::now();
        let reasons = readiness.for_pulls().map_or_else(|error| vec![error.to_string()], |found| found.reasons);
        let not_ready = (!reasons.is_empty() && !readiness.is_leaving()).then(|| reasons.join(", and "));
        let mut faults = BTreeMap::new();
        faults.extend(lasting(&mut self.not_ready_since, not_ready, now).map(|reason| (NOT_READY, reason)));
        faults.extend(lasting(&mut self.stale_since, readiness.staleness(), now).map(|reason| (STALE, reason)));
        faults.extend(readiness.write_fault().map(|fault| match fault {
            WriteFault::Full(_) | WriteFault::NearlyFull => (DISK_FULL, String::new()),
            WriteFault::NoInodes | WriteFault::Stalled | WriteFault::Failed(_) => (DISK_FAILING, fault.to_string()),
        }));
        if faults.is_empty() {
            let reads = self.reads.observe(OutcomeSample::of(&traffic.reads, now)).map(|share| share + " reads");
            let writes = self.writes.observe(OutcomeSample::of(&traffic.writes, now)).map(|share| share + " writes");
            let shares = reads.into_iter().chain(writes).reduce(|reads, writes| reads + " and " + &writes);
            faults.extend(shares.map(|shares| (REQUESTS_FAILING, shares)));
        } else {
            // The cause is known, and no warning must outlast it.
            (self.reads, self.writes) = Default::default();
        }
        faults
    }
}

fn lasting(since: &mut Option<Instant>, reason: Option<String>, now: Instant) -> Option<String> {
    *since = reason.as_ref().map(|_| since.unwrap_or(now));
    reason.filter(|_| since.is_some_and(|since| now - since >= CHECK_FAILS_FOR))
}

#[derive(Clone, Copy)]
struct OutcomeSample {
    at: Instant,
    all: u64,
    failed: u64,
}

impl OutcomeSample {
    fn of(counters: &OutcomeCounters, at: Instant) -> Self {
        Self { at, failed: counters.failed.load(Ordering::Relaxed), all: counters.all.load(Ordering::Relaxed) }
    }
}

#[derive(Default)]
struct RecentOutcomes {
    /// One per second, the oldest first.
    samples: VecDeque<OutcomeSample>,
    /// The first and the last failure of the current series.
    series: Option<(Instant, Instant)>,
}

impl RecentOutcomes {
    /// Returns the share of the failures, such as `3 of 20`, if requests keep failing.
    fn observe(&mut self, sample: OutcomeSample) -> Option<String> {
        self.series.take_if(|(_, last)| sample.at - *last > FAILURE_PAUSE);
        let previous = self.samples.back().copied();
        if previous.is_none_or(|previous| sample.at - previous.at >= Duration::from_secs(1)) {
            if previous.is_some_and(|previous| sample.failed > previous.failed) {
                self.series = Some((self.series.map_or(sample.at, |(first, _)| first), sample.at));
            }
            self.samples.retain(|old| sample.at - old.at <= WINDOW);
            self.samples.push_back(sample);
        }
        let (oldest, (first, last)) = (self.samples.front()?, self.series?);
        let (failed, all) = (sample.failed - oldest.failed, sample.all - oldest.all);
        (last - first >= FAIL_FOR && failed * FAILURE_SHARE >= all).then(|| format!("{failed} of {all}"))
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Instant, OutcomeSample, RecentOutcomes, lasting};

    /// Returns the first and the last of 120 seconds with a warning. One request fails in each selected second.
    fn warned(per_second: u64, fails: impl Fn(u64) -> bool) -> Option<(u64, u64)> {
        let (start, mut recent, mut failed) = (Instant::now(), RecentOutcomes::default(), 0);
        let has_warning = |second: &u64| {
            failed += u64::from(fails(*second));
            let at = start + Duration::from_secs(*second);
            recent.observe(OutcomeSample { at, all: second * per_second, failed }).is_some()
        };
        let seconds: Vec<u64> = (0..120).filter(has_warning).collect();
        Some((*seconds.first()?, *seconds.last()?))
    }

    #[test]
    fn only_lasting_and_frequent_failures_of_requests_are_a_fault() {
        assert_eq!(warned(1, |second| (10..60).contains(&second)), Some((40, 79)));
        assert_eq!(warned(1, |second| second % 15 == 1), Some((31, 119)));
        assert_eq!(warned(1, |second| second % 50 < 20), None, "each outage is short");
        assert_eq!(warned(100, |_| true), None, "one request in a hundred fails");
    }

    #[test]
    fn a_check_has_to_fail_without_a_pause() {
        let (start, mut since) = (Instant::now(), None);
        let checks = [(0, true, false), (4, false, false), (6, true, false), (11, true, true), (12, false, false)];
        for (second, fails, expected) in checks {
            let reported = lasting(&mut since, fails.then(String::new), start + Duration::from_secs(second));
            assert_eq!(reported.is_some(), expected, "{second} s");
        }
    }
}
