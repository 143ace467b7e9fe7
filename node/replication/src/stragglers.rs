//! Finds streams that delay the end of a transfer. Pure.
//!
//! A stream has up to two segments. If its connection is slow, the transfer would wait for them while the other streams
//! are idle. So it gives them back. That drops its bytes in flight, so a single pause is no reason.

use std::time::Duration;

/// Shortest wait for a source over which a rate is measured.
const PERIOD: Duration = Duration::from_millis(100);
/// Number of slow periods in a row after which a stream is a straggler.
const SLOW_PERIODS: u32 = 4;
/// Factor by which an idle stream has to be faster.
const FASTER: u128 = 4;
/// Time that a straggler would still need, at least. Another stream begins with a round trip and a small window.
const REMAINING: Duration = Duration::from_secs(1);

/// Bytes that took a time.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct StreamRate {
    pub(crate) bytes: u64,
    pub(crate) time: Duration,
}

impl StreamRate {
    fn bytes_per_second(self) -> u128 {
        u128::from(self.bytes) * 1_000_000 / self.time.as_micros().max(1)
    }
}

/// The recent rate of one stream. Only its waits for the source count, not those for the disk.
#[derive(Debug, Default)]
pub(crate) struct StreamPace {
    period: StreamRate,
    slow_periods: u32,
}

/// What the streams of a transfer know about each other.
#[derive(Debug)]
pub(crate) struct Stragglers {
    /// Bytes per second of the fastest stream that found no further segment; 0 if there is none.
    idle_rate: u128,
    /// Number of streams that may still give up. One always remains.
    spare_streams: usize,
}

impl Stragglers {
    pub(crate) const fn new(streams: usize) -> Self {
        Self { idle_rate: 0, spare_streams: streams.saturating_sub(1) }
    }

    /// Records the average rate of a stream that found no further segment.
    pub(crate) fn note_idle(&mut self, rate: StreamRate) {
        self.idle_rate = self.idle_rate.max(rate.bytes_per_second());
    }

    /// Records a piece of a stream whose segment lacks `remaining` more bytes. Returns whether it has to give up.
    pub(crate) fn note_piece(&mut self, pace: &mut StreamPace, piece: StreamRate, remaining: u64) -> bool {
        pace.period.bytes += piece.bytes;
        pace.period.time += piece.time;
        if pace.period.time < PERIOD {
            return false;
        }
        let rate = std::mem::take(&mut pace.period).bytes_per_second();
        pace.slow_periods = if rate * FASTER < self.idle_rate { pace.slow_periods.saturating_add(1) } else { 0 };
        let is_late = rate < StreamRate { bytes: remaining, time: REMAINING }.bytes_per_second();
        let gives_up = pace.slow_periods >= SLOW_PERIODS && is_late && self.spare_streams > 0;
        self.spare_streams -= usize::from(gives_up);
        gives_up
    }
}

#[cfg(test)]
mod tests {
    use super::{Stragglers, StreamPace, StreamRate};
    use std::time::Duration;

    const MB: u64 = 1_000_000;

    fn with_idle_stream(streams: usize) -> Stragglers {
        let mut stragglers = Stragglers::new(streams);
        stragglers.note_idle(StreamRate { bytes: 300 * MB, time: Duration::from_secs(10) });
        stragglers.note_idle(StreamRate { bytes: 0, time: Duration::ZERO });
        stragglers
    }

    /// The index of the piece of 250 kB after which a stream gives up.
    fn gives_up(stragglers: &mut Stragglers, waits_ms: &[u64], remaining: u64) -> Option<usize> {
        let mut pace = StreamPace::default();
        waits_ms.iter().position(|wait_ms| {
            let piece = StreamRate { bytes: MB / 4, time: Duration::from_millis(*wait_ms) };
            stragglers.note_piece(&mut pace, piece, remaining)
        })
    }

    #[test]
    fn a_stream_gives_up_only_if_it_stays_far_slower_than_an_idle_one_and_has_much_left() {
        let pauses = [[5_000].as_slice(), &[5; 20]].concat().repeat(10);
        let cases: [(&str, &[u64], u64, Option<usize>); 5] = [
            ("2 MB/s", &[125; 20], 8 * MB, Some(3)),
            ("5 MB/s", &[50; 20], 8 * MB, Some(7)),
            ("10 MB/s", &[25; 100], 80 * MB, None),
            ("almost done", &[125; 20], 2 * MB, None),
            ("pauses", &pauses, 8 * MB, None),
        ];
        for (case, waits_ms, remaining, expected) in cases {
            assert_eq!(gives_up(&mut with_idle_stream(4), waits_ms, remaining), expected, "{case}");
        }
        assert_eq!(gives_up(&mut Stragglers::new(4), &[1_000; 20], 8 * MB), None, "no stream is idle");
    }

    #[test]
    fn the_last_stream_never_gives_up() {
        let mut stragglers = with_idle_stream(3);
        assert_eq!([(); 3].map(|()| gives_up(&mut stragglers, &[125; 20], 8 * MB)), [Some(3), Some(3), None]);
    }
}
