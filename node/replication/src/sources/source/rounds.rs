//! Decides which sources a read asks again.
//!
//! A round asks each source once. Once all have failed, another round asks those whose failure may have passed.

use crate::holders::SourceCandidate;
use std::time::Duration;
use tokio::time::Instant;

/// Maximum pause before a source is asked again. The pause is random, and at least half of this, so that two nodes that
/// ask each other do not collide forever.
const MAX_PAUSE: Duration = Duration::from_millis(300);

pub(super) fn retry_pause() -> Duration {
    MAX_PAUSE.mul_f64(rand::random_range(0.5..1.0))
}

/// The sources that one read has asked.
#[derive(Debug)]
pub(super) struct SourceRounds<Source = SourceCandidate> {
    tried: Vec<Source>,
    /// Sources whose failure in this round may pass, each with the time for which it is worth waiting.
    recovering: Vec<(Source, Duration)>,
    has_progressed: bool,
    /// The end of the first round without bytes.
    stalled_since: Option<Instant>,
}

impl<Source: PartialEq> SourceRounds<Source> {
    pub(super) const fn new() -> Self {
        Self { tried: Vec::new(), recovering: Vec::new(), has_progressed: false, stalled_since: None }
    }

    pub(super) fn has_tried(&self, source: &Source) -> bool {
        self.tried.contains(source)
    }

    pub(super) fn mark_tried(&mut self, source: Source) {
        self.tried.push(source);
    }

    /// Lets this round ask the source once more.
    pub(super) fn forget(&mut self, source: &Source) {
        self.tried.retain(|tried| tried != source);
    }

    /// Lets the next round ask a source that has failed, unless the read has stalled for longer than `patience` by then.
    pub(super) fn retry_within(&mut self, source: Source, patience: Duration) {
        self.recovering.push((source, patience));
    }

    /// Records that a source has sent bytes.
    pub(super) const fn record_progress(&mut self) {
        self.has_progressed = true;
    }

    /// Begins the next round, and returns the pause before it; `None` if no source is worth asking again.
    pub(super) fn begin_next(&mut self, now: Instant) -> Option<Duration> {
        let recovering = std::mem::take(&mut self.recovering);
        if self.has_progressed {
            *self = Self::new();
            return Some(Duration::ZERO);
        }

        let stalled = now.duration_since(*self.stalled_since.get_or_insert(now));
        let mut pause = None;
        for (source, _) in recovering.iter().filter(|(_, patience)| stalled < *patience) {
            self.forget(source);
            pause = Some(retry_pause());
        }
        pause
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Instant, SourceRounds};

    const SECOND: Duration = Duration::from_secs(1);

    /// Ends a round in which `missing` lacks the blob, and `busy` is worth two seconds.
    fn fail_round(rounds: &mut SourceRounds<&'static str>, now: Instant) -> Option<Duration> {
        rounds.mark_tried("missing");
        rounds.mark_tried("busy");
        rounds.retry_within("busy", 2 * SECOND);
        rounds.begin_next(now)
    }

    #[test]
    fn a_read_ends_after_one_round_of_lasting_failures() {
        let mut rounds = SourceRounds::new();
        rounds.mark_tried("missing");

        assert_eq!(rounds.begin_next(Instant::now()), None);
    }

    #[test]
    fn only_a_source_that_may_recover_is_asked_again_and_only_for_its_time() {
        let mut rounds = SourceRounds::new();
        let start = Instant::now();

        assert!(fail_round(&mut rounds, start) > Some(Duration::ZERO));
        assert!(rounds.has_tried(&"missing") && !rounds.has_tried(&"busy"));

        assert!(fail_round(&mut rounds, start + SECOND).is_some());
        assert_eq!(fail_round(&mut rounds, start + 2 * SECOND), None);
    }

    #[test]
    fn after_new_bytes_all_sources_are_asked_again_and_the_time_begins_anew() {
        let mut rounds = SourceRounds::new();
        let start = Instant::now();
        fail_round(&mut rounds, start);

        rounds.record_progress();

        assert_eq!(fail_round(&mut rounds, start + 9 * SECOND), Some(Duration::ZERO));
        assert!(!rounds.has_tried(&"missing"));
        assert!(fail_round(&mut rounds, start + 10 * SECOND).is_some());
    }
}
