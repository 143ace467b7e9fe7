//! Judges a peer by its recent answers and by the length of its silence.
//!
//! This uses phi accrual (Hayashibara et al. 2004). Phi is minus the decimal logarithm of the probability that a
//! healthy peer, which answers pings as regularly as before, is silent for so long. With a threshold of 8, one in a
//! hundred million silences is suspected by mistake, as long as the answers remain as regular as they were.

use crate::error::PeerError;
use crate::health::{FailureDetectorConfig, PeerContact, PeerHealth};
use parking_lot::{Mutex, MutexGuard};
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::Instant;

/// Intervals between answers that are remembered for each peer.
const MAX_INTERVALS: usize = 64;
/// Remembered intervals that are needed to compute the usual interval. With fewer, the configured one counts.
const MIN_INTERVALS: usize = 4;
const MAX_PHI: f64 = 100.0;
/// Consecutive good answers that end a suspicion, if it is the first in a while.
const GOOD_ANSWERS: u32 = 2;
/// Most times that this number doubles; each relapse doubles it once.
const MAX_DOUBLINGS: u32 = 3;
/// A suspicion within this time after the end of the last one is a relapse.
const RELAPSE_WITHIN: Duration = Duration::from_secs(60);
/// Consecutive regular pings that must be refused, or find the peer unreachable, until it counts as not answering. A
/// single one may be due to a broken connection.
const REFUSALS: u32 = 2;

/// The pings of one peer, and its other signs of life.
#[derive(Debug)]
pub(crate) struct PingRecord(Mutex<PingState>);

impl Default for PingRecord {
    fn default() -> Self {
        Self(Mutex::new(PingState::new(Instant::now())))
    }
}

impl PingRecord {
    pub(crate) fn contact(&self) -> Option<PeerContact> {
        self.lock().contact
    }

    /// Records that a ping is being sent.
    pub(crate) fn record_ping(&self) {
        self.lock().record_ping(Instant::now());
    }

    /// Records an answer to any call.
    pub(crate) fn seen(&self) {
        self.lock().seen(Instant::now());
    }

    /// Records an answer to a ping, with the peer's readiness.
    pub(crate) fn answered(&self, took: Duration, ready: bool, config: FailureDetectorConfig) {
        self.lock().answered(took, ready, Instant::now(), config);
    }

    /// Records a failed ping.
    pub(crate) fn failed(&self, error: &PeerError) {
        let problem = match error {
            // The length of the silence decides about timeouts, and errors on this side say nothing about the peer.
            PeerError::Deadline | PeerError::Stopped | PeerError::NoIdentity | PeerError::UnknownNode(_) => return,
            PeerError::Starting | PeerError::Busy => HealthProblem::NotReady,
            PeerError::Unreachable(_)
            | PeerError::Refused { .. }
            | PeerError::NotLeader { .. }
            | PeerError::NotFound
            | PeerError::Corrupt { .. }
            | PeerError::Malformed(_)
            | PeerError::Remote(_) => HealthProblem::Unreachable,
        };
        self.lock().mark_unhealthy(problem, Instant::now());
    }

    /// Records that one of the regular pings failed.
    pub(crate) fn missed(&self, error: &PeerError) {
        // Timeouts and busy peers do not count here: the length of the silence decides about them.
        let is_refusal = !matches!(error, PeerError::Deadline | PeerError::Busy);
        let mut state = self.lock();
        state.refusals += u32::from(is_refusal);
        state.error = Some(error.clone());
    }

    /// Records the start that the state names for the node. The first one that this node reads may be old, so only
    /// later ones are signs of life.
    pub(crate) fn observed_start(&self, incarnation: u64) {
        let mut state = self.lock();
        if state.incarnation.replace(incarnation).is_some_and(|known| known != incarnation) {
            state.started = Some(Instant::now());
        }
    }

    pub(crate) fn phi(&self, config: FailureDetectorConfig) -> f64 {
        self.lock().phi(Instant::now(), config)
    }

    /// Returns the health according to the pings alone.
    pub(crate) fn health(&self, config: FailureDetectorConfig) -> PeerHealth {
        self.lock().health(Instant::now(), config)
    }

    /// Whether the peer answers: it has not been silent for longer than `within`, and does not refuse pings.
    pub(crate) fn answers(&self, within: Duration) -> bool {
        let state = self.lock();
        state.refusals < REFUSALS && state.since.elapsed() <= within
    }

    /// Returns the time since the last answer to a ping; before the first answer, since the first ping.
    pub(crate) fn since_answer(&self) -> Duration {
        self.lock().since.elapsed()
    }

    /// Returns the time since the last answer to a ping or the last start, whichever is later.
    pub(crate) fn silence(&self) -> Duration {
        let state = self.lock();
        state.started.map_or(state.since, |started| started.max(state.since)).elapsed()
    }

    /// Returns why the last regular ping failed; `None` if a later one was answered.
    pub(crate) fn last_error(&self) -> Option<PeerError> {
        self.lock().error.clone()
    }

    fn lock(&self) -> MutexGuard<'_, PingState> {
        self.0.lock()
    }

    pub(crate) fn reported(&self, answers: bool, rtt: Option<Duration>) {
        let (mut state, now) = (self.lock(), Instant::now());
        if answers {
            // Without pings, no suspicion accrues.
            (state.was_pinged, state.since, state.refusals, state.error, state.problem) = (false, now, 0, None, None);
            state.contact = Some(PeerContact { last_seen: now, rtt });
        } else {
            // Pings that begin later continue this silence.
            (state.was_pinged, state.refusals) = (true, REFUSALS);
            state.mark_unhealthy(HealthProblem::Unreachable, now);
        }
    }
}

/// Why a peer is not healthy. Silence is not among the reasons, because it is computed from the last answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HealthProblem {
    Unreachable,
    NotReady,
    Returning,
}

#[derive(Debug)]
struct PingState {
    contact: Option<PeerContact>,
    /// Whether it was ever pinged. Until then its silence means nothing.
    was_pinged: bool,
    /// Time of its last answer to a ping; before the first answer, of the first ping.
    since: Instant,
    /// Regular pings since then that were refused or found it unreachable.
    refusals: u32,
    /// Why the last regular ping failed, unless a later one was answered.
    error: Option<PeerError>,
    /// The start that the state names.
    incarnation: Option<u64>,
    /// When this node observed that start, if it replaced another one.
    started: Option<Instant>,
    /// Seconds between its answers, while it was healthy.
    intervals: VecDeque<f64>,
    mean: f64,
    deviation: f64,
    problem: Option<HealthProblem>,
    /// Whether it was ever ready. Until then its first good answer is sufficient.
    was_ready: bool,
    /// Consecutive good answers since it became unhealthy.
    good: u32,
    /// Good answers that it needs to become healthy.
    needed: u32,
    relapses: u32,
    /// Time at which it last became healthy again.
    recovered: Option<Instant>,
}

impl PingState {
    fn new(now: Instant) -> Self {
        Self {
            contact: None,
            was_pinged: false,
            since: now,
            refusals: 0,
            error: None,
            incarnation: None,
            started: None,
            intervals: VecDeque::with_capacity(MAX_INTERVALS),
            mean: 0.0,
            deviation: 0.0,
            problem: None,
            was_ready: false,
            good: 0,
            needed: GOOD_ANSWERS,
            relapses: 0,
            recovered: None,
        }
    }

    fn record_ping(&mut self, now: Instant) {
        if !std::mem::replace(&mut self.was_pinged, true) {
            self.since = now;
        }
    }

    fn seen(&mut self, now: Instant) {
        let rtt = self.contact.and_then(|contact| contact.rtt);
        self.contact = Some(PeerContact { last_seen: now, rtt });
    }

    fn answered(&mut self, took: Duration, ready: bool, now: Instant, config: FailureDetectorConfig) {
        let before = self.contact.and_then(|contact| contact.rtt);
        // The new value counts for a quarter. So four pings after a change of route, the average contains two thirds of
        // it.
        let rtt = before.map_or(took, |before| (before * 3 + took) / 4);
        self.contact = Some(PeerContact { last_seen: now, rtt: Some(rtt) });
        (self.refusals, self.error) = (0, None);
        if before.is_none() || (ready && !self.was_ready) {
            self.problem = None;
        } else if self.problem.is_none() && self.is_silent(now, config) {
            self.mark_unhealthy(HealthProblem::Returning, now);
        } else if self.problem.is_none() {
            self.record_interval(now.duration_since(self.since));
        }
        self.since = now;
        self.was_ready |= ready;
        if !ready {
            self.mark_unhealthy(HealthProblem::NotReady, now);
        } else if self.problem.is_some() {
            self.good += 1;
            self.problem = (self.good < self.needed).then_some(HealthProblem::Returning);
            if self.problem.is_none() {
                self.recovered = Some(now);
            }
        }
    }

    /// Marks the peer as unhealthy. Each relapse doubles the number of good answers that it needs, so that readers do
    /// not alternate with a flapping peer.
    fn mark_unhealthy(&mut self, problem: HealthProblem, now: Instant) {
        if self.problem.is_none() {
            let relapsed = self.recovered.is_some_and(|at| now.duration_since(at) < RELAPSE_WITHIN);
            self.relapses = if relapsed { (self.relapses + 1).min(MAX_DOUBLINGS) } else { 0 };
            self.needed = GOOD_ANSWERS << self.relapses;
        }
        self.good = 0;
        self.problem = Some(problem);
    }

    fn record_interval(&mut self, interval: Duration) {
        if self.intervals.len() == MAX_INTERVALS {
            self.intervals.pop_front();
        }
        self.intervals.push_back(interval.as_secs_f64());
        let count = self.intervals.len() as f64;
        self.mean = self.intervals.iter().sum::<f64>() / count;
        let square = |interval: &f64| (interval - self.mean).powi(2);
        self.deviation = (self.intervals.iter().map(square).sum::<f64>() / count).sqrt();
    }

    /// Returns phi. Mean and deviation stay within bounds of the ping interval. So a very regular peer is not suspect
    /// for one late answer, and the silence of an irregular one is noticed after fewer than four intervals.
    fn phi(&self, now: Instant, config: FailureDetectorConfig) -> f64 {
        if !self.was_pinged {
            return 0.0;
        }
        let every = config.every.as_secs_f64();
        let known = self.intervals.len() >= MIN_INTERVALS;
        let mean = if known { self.mean.clamp(every, every * 1.25) } else { every };
        let deviation = if known { self.deviation.clamp(every * 0.25, every * 0.4) } else { every * 0.4 };
        phi(now.duration_since(self.since).as_secs_f64(), mean, deviation)
    }

    fn is_silent(&self, now: Instant, config: FailureDetectorConfig) -> bool {
        self.phi(now, config) >= config.phi
    }

    fn health(&self, now: Instant, config: FailureDetectorConfig) -> PeerHealth {
        let phi = self.phi(now, config);
        match self.problem {
            Some(HealthProblem::Unreachable) => PeerHealth::Unreachable,
            _ if phi >= config.phi => PeerHealth::Suspect { phi },
            Some(HealthProblem::NotReady) => PeerHealth::NotReady,
            Some(HealthProblem::Returning) => PeerHealth::Returning,
            None => PeerHealth::Healthy,
        }
    }
}

/// Returns minus the decimal logarithm of the probability that a normally distributed interval is longer than
/// `elapsed`. Near the mean this is the logistic approximation of the normal distribution. Further out, where that is
/// wrong by orders of magnitude, it is the continued fraction of Mills' ratio.
fn phi(elapsed: f64, mean: f64, deviation: f64) -> f64 {
    let y = (elapsed - mean) / deviation;
    let ln_tail = if y < 2.0 {
        -(y * (1.597_6 + 0.070_566 * y * y)).exp().ln_1p()
    } else {
        let mills = y + 1.0 / (y + 2.0 / (y + 3.0 / (y + 4.0 / (y + 2.0))));
        -y * y / 2.0 - (std::f64::consts::TAU.sqrt() * mills).ln()
    };
    (-ln_tail / std::f64::consts::LN_10).clamp(0.0, MAX_PHI)
}

#[cfg(test)]
mod tests {
    use super::{Duration, FailureDetectorConfig, Instant, MAX_PHI, PeerError, PeerHealth, PingRecord, PingState, phi};

    const CONFIG: FailureDetectorConfig = FailureDetectorConfig { every: Duration::from_millis(500), phi: 8.0 };
    const ROUND_TRIP: Duration = Duration::from_millis(10);

    /// The record of a peer whose first ping was just sent, with a simulated clock.
    struct SimulatedPeer {
        record: PingState,
        now: Instant,
    }

    impl SimulatedPeer {
        fn new() -> Self {
            let now = Instant::now();
            let mut record = PingState::new(now);
            record.record_ping(now);
            Self { record, now }
        }

        fn pass(&mut self, ms: u64) {
            self.now += Duration::from_millis(ms);
        }

        fn answer(&mut self, after_ms: u64, ready: bool) -> PeerHealth {
            self.pass(after_ms);
            self.record.answered(ROUND_TRIP, ready, self.now, CONFIG);
            self.health()
        }

        fn health(&self) -> PeerHealth {
            self.record.health(self.now, CONFIG)
        }

        /// Returns the silence in milliseconds after which the peer is suspect.
        fn detection_ms(&mut self) -> u64 {
            let start = self.now;
            while !matches!(self.health(), PeerHealth::Suspect { .. }) {
                self.pass(10);
            }
            u64::try_from(self.now.duration_since(start).as_millis()).expect("a short time")
        }
    }

    #[tokio::test]
    async fn the_round_trip_is_smoothed_and_unaffected_by_other_answers() {
        let record = PingRecord::default();
        assert_eq!(record.contact(), None);
        record.seen();
        assert_eq!(record.contact().and_then(|contact| contact.rtt), None);
        record.answered(Duration::from_millis(100), true, CONFIG);
        record.answered(Duration::from_millis(200), true, CONFIG);
        record.seen();
        assert_eq!(record.contact().and_then(|contact| contact.rtt), Some(Duration::from_millis(125)));
    }

    #[test]
    fn phi_is_the_logarithm_of_the_normal_tail() {
        // Deviations from the mean, and the tail of the normal distribution from a table.
        for (y, tail) in [(0.0, 0.5), (1.0, 0.158_66), (2.0, 0.022_75), (3.0, 0.001_35), (5.0, 2.867e-7_f64)] {
            let want = -tail.log10();
            let got = phi(1.0 + y / 10.0, 1.0, 0.1);
            assert!((got - want).abs() < 0.01, "{y}: {got} against {want}");
        }
        assert!(phi(0.0, 10.0, 0.001) < 1e-9);
        assert!((phi(1e6, 1.0, 0.1) - MAX_PHI).abs() < 1e-9);
    }

    #[test]
    fn silence_is_detected_within_two_seconds_despite_irregular_answers() {
        let cases: [(&str, &[u64], std::ops::Range<u64>); 4] = [
            ("never heard", &[], 1_000..2_000),
            ("like a clock", &[500; 40], 1_000..1_400),
            ("with jitter", &[400, 620, 500, 380, 700, 500, 430, 610], 1_000..2_000),
            ("every other ping lost", &[500, 1_000, 500, 1_000, 1_000, 500], 1_200..2_000),
        ];
        for (name, answers, expected) in cases {
            let mut peer = SimulatedPeer::new();
            for after in answers {
                assert_eq!(peer.answer(*after, true), PeerHealth::Healthy, "{name}");
            }
            let took = peer.detection_ms();
            assert!(expected.contains(&took), "{name}: {took} ms");
        }
    }

    #[test]
    fn each_relapse_doubles_the_good_answers_that_a_peer_needs() {
        let mut peer = SimulatedPeer::new();
        for needed in [2, 4, 8, 16, 16] {
            peer.answer(500, true);
            peer.detection_ms();
            for _ in 1..needed {
                assert_eq!(peer.answer(500, true), PeerHealth::Returning, "of {needed}");
            }
            assert_eq!(peer.answer(500, true), PeerHealth::Healthy, "after {needed}");
        }
        for _ in 0..200 {
            peer.answer(500, true);
        }
        peer.detection_ms();
        peer.answer(500, true);
        assert_eq!(
            peer.answer(500, true),
            PeerHealth::Healthy,
            "two good answers must suffice after a long healthy period"
        );
    }

    #[test]
    fn the_first_good_answer_of_a_new_peer_suffices() {
        let mut peer = SimulatedPeer::new();
        assert!(matches!(peer.health(), PeerHealth::Healthy));
        peer.pass(10_000);
        assert!(matches!(peer.health(), PeerHealth::Suspect { .. }));
        assert_eq!(peer.answer(500, false), PeerHealth::NotReady, "the node is starting");
        assert_eq!(peer.answer(500, true), PeerHealth::Healthy);
    }

    #[test]
    fn a_peer_that_reports_not_ready_is_immediately_unhealthy() {
        let mut peer = SimulatedPeer::new();
        peer.answer(500, true);
        assert_eq!(peer.answer(500, false), PeerHealth::NotReady);
        assert_eq!(peer.answer(500, true), PeerHealth::Returning);
        assert_eq!(peer.answer(500, false), PeerHealth::NotReady, "only consecutive good answers count");
        assert_eq!(peer.answer(500, true), PeerHealth::Returning);
        assert_eq!(peer.answer(500, true), PeerHealth::Healthy);
    }

    #[tokio::test]
    async fn a_refused_connection_counts_immediately_but_a_timeout_does_not() {
        let cases = [
            (PeerError::Unreachable("connection refused".to_owned()), PeerHealth::Unreachable),
            (PeerError::Starting, PeerHealth::NotReady),
            (PeerError::Deadline, PeerHealth::Healthy),
        ];
        for (error, expected) in cases {
            let record = PingRecord::default();
            record.answered(ROUND_TRIP, true, CONFIG);
            record.failed(&error);
            assert_eq!(record.health(CONFIG), expected, "{error}");
        }
    }

    #[test]
    fn a_peer_that_refuses_twice_or_stays_silent_does_not_answer() {
        let (record, long) = (PingRecord::default(), Duration::from_secs(60));
        let refusal = PeerError::Unreachable("connection refused".to_owned());
        assert!(record.answers(long), "a peer without a failed ping must count as answering");
        record.missed(&refusal);
        assert!(record.answers(long), "one failed connection must not suffice");
        record.missed(&refusal);
        assert!(!record.answers(long));
        record.answered(ROUND_TRIP, true, CONFIG);
        assert!(record.answers(long) && record.last_error().is_none());
        for _ in 0..3 {
            record.missed(&PeerError::Deadline);
        }
        assert!(record.answers(long), "late responses must be judged by the silence alone");
        std::thread::sleep(Duration::from_millis(1));
        assert!(!record.answers(Duration::ZERO));
    }

    #[test]
    fn only_a_new_start_of_a_node_ends_its_silence() {
        let record = PingRecord::default();
        let started_at = |incarnation| {
            record.observed_start(incarnation);
            record.lock().started
        };
        assert_eq!(started_at(4), None, "the time of the first known start is unknown");
        std::thread::sleep(Duration::from_millis(1));
        let silence = record.silence();
        let second = started_at(5).expect("the second start must be a sign of life");
        assert!(second > record.lock().since);
        assert_eq!(started_at(5), Some(second));
        assert!(record.silence() < silence + second.elapsed(), "the silence must be counted from the second start");
    }

    #[test]
    fn an_outage_does_not_delay_the_detection_of_the_next_one() {
        let mut peer = SimulatedPeer::new();
        for _ in 0..10 {
            peer.answer(500, true);
        }
        let before = peer.detection_ms();
        peer.pass(60_000);
        for _ in 0..10 {
            peer.answer(500, true);
        }
        assert_eq!(peer.detection_ms(), before);
    }
}
