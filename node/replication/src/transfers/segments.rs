//! The bytes of a blob that no stream reads yet. They are assigned in segments from the front, because equal stripes
//! would starve readers that follow the front. Towards the end the segments become shorter, so that all streams finish
//! together. Pure.

use portolan_store::CHUNK_BYTES;
use std::collections::BTreeMap;
use std::ops::Range;

/// Minimum length of a segment in bytes, because each one costs a round trip and a header.
const SHORTEST: u64 = 1 << 20;

/// Length and alignment of the segments of an object. Each request to a bucket costs money, and waits long for its
/// first byte.
pub(crate) const OBJECT_SEGMENT_BYTES: u64 = 8 << 20;

/// The remaining bytes of a blob, in whole chunks.
#[derive(Debug)]
pub(crate) struct Segments {
    /// Beginning and end of each run. Runs never touch.
    remaining: BTreeMap<u64, u64>,
    remaining_bytes: u64,
    longest: u64,
    readers: u64,
}

impl Segments {
    /// Creates the segments for the `missing` ranges, which are sorted and do not overlap. A segment has at most
    /// `longest` bytes, and `readers` streams share them.
    pub(crate) fn new(missing: impl IntoIterator<Item = Range<u64>>, longest: u64, readers: usize) -> Self {
        let longest = longest.max(1).checked_next_multiple_of(CHUNK_BYTES).unwrap_or(u64::MAX);
        let remaining: BTreeMap<u64, u64> = missing.into_iter().map(|range| (range.start, range.end)).collect();
        let remaining_bytes = remaining.iter().map(|(start, end)| end - start).sum();
        Self { remaining, remaining_bytes, longest, readers: (readers as u64).max(1) }
    }

    /// Takes the next segment from the front.
    pub(crate) fn take(&mut self) -> Option<Range<u64>> {
        let longest = self.longest_now();
        let (start, end) = self.remaining.pop_first()?;
        let cut = end.min(start.saturating_add(longest));
        if cut < end {
            self.remaining.insert(cut, end);
        }
        self.remaining_bytes -= cut - start;
        Some(start..cut)
    }

    /// Takes the first remaining segment of `wanted`. It has a quarter of that length, so that several streams can
    /// share the range and each gets its first bytes soon.
    pub(crate) fn take_within(&mut self, wanted: &Range<u64>) -> Option<Range<u64>> {
        let (start, end) = self.run_within(wanted)?;
        let (from, to) = whole_chunks(wanted);
        let begin = start.max(from);
        let quarter = ((to - from) / 4).next_multiple_of(CHUNK_BYTES);
        let longest = quarter.clamp(SHORTEST, self.longest.max(SHORTEST));
        Some(self.take_from(start..end, begin..to.min(begin.saturating_add(longest))))
    }

    /// Takes all that remains of the first segment of an object in which `wanted` lacks bytes.
    pub(crate) fn take_aligned(&mut self, wanted: &Range<u64>) -> Option<Range<u64>> {
        let (start, end) = self.run_within(wanted)?;
        let begin = start.max(wanted.start) / OBJECT_SEGMENT_BYTES * OBJECT_SEGMENT_BYTES;
        Some(self.take_from(start..end, begin..begin + OBJECT_SEGMENT_BYTES))
    }

    /// Takes the part of a remaining run that is within a range.
    fn take_from(&mut self, Range { start, end }: Range<u64>, within: Range<u64>) -> Range<u64> {
        let (begin, cut) = (start.max(within.start), end.min(within.end));
        self.remaining.remove(&start);
        if start < begin {
            self.remaining.insert(start, begin);
        }
        if cut < end {
            self.remaining.insert(cut, end);
        }
        self.remaining_bytes -= cut - begin;
        begin..cut
    }

    /// Returns the first remaining run that overlaps `wanted`.
    fn run_within(&self, wanted: &Range<u64>) -> Option<(u64, u64)> {
        let (from, to) = whole_chunks(wanted);
        if from >= to {
            return None;
        }
        let around = self.remaining.range(..=from).next_back().filter(|(_, end)| **end > from);
        let run = around.or_else(|| self.remaining.range(from..to).next())?;
        Some((*run.0, *run.1))
    }

    /// Returns the current maximum length of a segment: half of a stream's share in the remaining bytes, if that is
    /// less than usual.
    fn longest_now(&self) -> u64 {
        if self.readers == 1 {
            return self.longest;
        }
        let share = (self.remaining_bytes / (2 * self.readers)).max(SHORTEST).next_multiple_of(CHUNK_BYTES);
        share.min(self.longest)
    }

    /// Extends a segment that was taken up to the next one that is not available.
    pub(crate) fn extend(&mut self, taken: &mut Range<u64>) {
        if let Some(end) = self.remaining.remove(&taken.end) {
            self.remaining_bytes -= end - taken.end;
            taken.end = end;
        }
    }

    /// Limits a segment that was taken to the usual length, counted from the chunk with the byte `at`, and returns the
    /// rest.
    pub(crate) fn shorten(&mut self, taken: &mut Range<u64>, at: u64) {
        let chunk = at - at % CHUNK_BYTES;
        let cut = chunk.saturating_add(self.longest);
        if cut < taken.end {
            self.give_back(cut..taken.end);
            taken.end = cut;
        }
    }

    /// Returns bytes that were taken but not read, in whole chunks.
    pub(crate) fn give_back(&mut self, range: Range<u64>) {
        if range.is_empty() {
            return;
        }
        self.remaining_bytes += range.end - range.start;
        let (mut start, mut end) = (range.start, range.end);
        if let Some((before, touches)) = self.remaining.range(..start).next_back()
            && *touches == start
        {
            start = *before;
        }
        if let Some(after) = self.remaining.remove(&end) {
            end = after;
        }
        self.remaining.insert(start, end);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.remaining.is_empty()
    }
}

/// Returns the beginning of the first chunk and the end of the last chunk of a range. An empty range has no chunks.
fn whole_chunks(range: &Range<u64>) -> (u64, u64) {
    if range.is_empty() {
        return (0, 0);
    }
    (range.start - range.start % CHUNK_BYTES, range.end.checked_next_multiple_of(CHUNK_BYTES).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::{CHUNK_BYTES, Range, Segments};
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use std::iter::once;

    const SIZE: u64 = 100 * CHUNK_BYTES + 5;

    #[test]
    fn every_byte_is_assigned_exactly_once() {
        for seed in 0..200 {
            eprintln!("seed {seed}");
            let mut rng = StdRng::seed_from_u64(seed);
            let readers = rng.random_range(1..6);
            let mut segments = Segments::new(once(0..SIZE), rng.random_range(1..20 * CHUNK_BYTES), readers);
            let mut taken: Vec<Range<u64>> = Vec::new();
            let mut read: Vec<Range<u64>> = Vec::new();
            loop {
                match rng.random_range(0..7) {
                    6 => {
                        let begin = rng.random_range(0..SIZE);
                        let wanted = begin..rng.random_range(begin..=SIZE);
                        let is_remaining = segments.run_within(&wanted).is_some();
                        let found = segments.take_within(&wanted);
                        assert_eq!(found.is_some(), is_remaining);
                        taken.extend(found);
                    }
                    0..3 => {
                        let Some(range) = segments.take() else {
                            if taken.is_empty() {
                                break;
                            }
                            read.push(taken.pop().unwrap());
                            continue;
                        };
                        taken.push(range);
                    }
                    3 if !taken.is_empty() => {
                        // Reads a part of a segment and returns the rest.
                        let range = taken.swap_remove(rng.random_range(0..taken.len()));
                        let chunks = (range.end - range.start).div_ceil(CHUNK_BYTES);
                        let cut = (range.start + rng.random_range(0..=chunks) * CHUNK_BYTES).min(range.end);
                        read.push(range.start..cut);
                        segments.give_back(cut..range.end);
                    }
                    4 if !taken.is_empty() => {
                        let at = rng.random_range(0..taken.len());
                        segments.extend(&mut taken[at]);
                        if rng.random_bool(0.5) {
                            let inside = rng.random_range(taken[at].clone());
                            segments.shorten(&mut taken[at], inside);
                            assert!(taken[at].contains(&inside));
                        }
                    }
                    _ => {}
                }
            }
            assert!(segments.is_empty() && segments.remaining_bytes == 0);
            read.retain(|range| !range.is_empty());
            read.sort_by_key(|range| range.start);
            assert_eq!((read[0].start, read.last().unwrap().end), (0, SIZE));
            assert!(read.windows(2).all(|pair| pair[0].end == pair[1].start), "{read:?}");
            assert!(read.iter().all(|range| range.start % CHUNK_BYTES == 0));
        }
    }

    #[test]
    fn returned_bytes_are_assigned_next() {
        let mut segments = Segments::new(once(0..SIZE), 4 * CHUNK_BYTES, 1);
        let (first, second) = (segments.take().unwrap(), segments.take().unwrap());
        assert_eq!((first.clone(), second.start), (0..4 * CHUNK_BYTES, 4 * CHUNK_BYTES));
        segments.give_back(2 * CHUNK_BYTES..first.end);
        assert_eq!(segments.take().unwrap(), 2 * CHUNK_BYTES..first.end);
        segments.give_back(second.clone());
        assert_eq!(segments.take().unwrap(), second);
    }

    #[test]
    fn requested_ranges_are_assigned_before_the_front() {
        let mib = |count: u64| count << 20;
        let mut segments = Segments::new(once(0..mib(100) + 5), mib(8), 4);
        assert_eq!(segments.take_within(&(mib(50) + 7..mib(50) + 8)), Some(mib(50)..mib(50) + CHUNK_BYTES));
        assert_eq!(segments.take_within(&(mib(50) + 7..mib(50) + 8)), None, "another stream already reads the range");
        let wanted = mib(50)..mib(58);
        let rest: Vec<_> = std::iter::from_fn(|| segments.take_within(&wanted)).collect();
        let first = mib(50) + CHUNK_BYTES;
        assert_eq!((rest[0].clone(), rest.last().unwrap().end), (first..first + mib(2), mib(58)));
        assert_eq!(segments.take_within(&(mib(100) + 4..mib(100) + 5)), Some(mib(100)..mib(100) + 5));
        assert_eq!(segments.take_within(&(7..7)), None);
        assert_eq!(segments.take(), Some(0..mib(8)), "reads of ranges must not move the front");
    }

    #[test]
    fn segments_shrink_towards_the_end_down_to_a_minimum() {
        let mib = |count: u64| count << 20;
        let mut segments = Segments::new(once(0..mib(128)), mib(8), 4);
        let mut lengths = Vec::new();
        while let Some(range) = segments.take() {
            lengths.push(range.end - range.start);
        }
        assert_eq!(lengths.iter().sum::<u64>(), mib(128));
        assert_eq!(lengths.iter().filter(|length| **length == mib(8)).count(), 9, "{lengths:?}");
        assert!(lengths.is_sorted_by(|one, next| one >= next), "{lengths:?}");
        let (last, before) = lengths.split_last().unwrap();
        assert!(*last <= mib(1) && before.iter().all(|length| *length >= mib(1)), "{lengths:?}");
        let mut single = Segments::new(once(0..mib(20)), mib(8), 1);
        assert_eq!(
            (single.take(), single.take()),
            (Some(0..mib(8)), Some(mib(8)..mib(16))),
            "a single stream must take whole segments"
        );
    }
}
