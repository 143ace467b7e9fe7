//! The times of acknowledged calls, and the gaps between them.

use super::calls::is_acknowledged;
use crate::history::{Micros, Record};
use crate::invariants::Evidence;
use portolan_test_kit::report::text_format;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;

/// The longest time in which calls waited and none was acknowledged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// For the clients of all regions together.
    pub anywhere: Micros,
    /// For the clients of the most affected region.
    pub worst: Micros,
    /// The most affected region.
    pub region: String,
}

impl Gap {
    /// Formats the gap of all clients, followed by that of the most affected region in parentheses if it is longer.
    #[must_use]
    pub fn describe(&self) -> String {
        let (anywhere, worst) = (text_format::duration(self.anywhere), text_format::duration(self.worst));
        if self.region.is_empty() || anywhere == worst {
            anywhere
        } else {
            format!("{anywhere} ({} {worst})", self.region)
        }
    }

    /// Takes the maximum of both values.
    pub(super) fn join(&mut self, other: &Self) {
        self.anywhere = self.anywhere.max(other.anywhere);
        if other.worst > self.worst {
            (self.worst, self.region) = (other.worst, other.region.clone());
        }
    }
}

/// Merges overlapping windows and orders them.
pub(super) fn merged(mut windows: Vec<Range<u64>>) -> Vec<Range<u64>> {
    windows.sort_by_key(|window| window.start);
    let mut merged: Vec<Range<u64>> = Vec::new();
    for window in windows {
        match merged.last_mut() {
            Some(last) if window.start <= last.end => last.end = last.end.max(window.end),
            _ => merged.push(window),
        }
    }
    merged
}

/// Ordered times of the acknowledged calls of some clients, and the interval in which the clients sent requests. The
/// time outside of this interval is not a gap.
#[derive(Default)]
pub(super) struct AckTimes {
    acked: Vec<u64>,
    load: Range<u64>,
    /// The ordered intervals in which at least one call waited for its response.
    waiting: Vec<Range<u64>>,
}

impl AckTimes {
    fn add(&mut self, record: &Record) {
        let first = self.load.end == 0;
        self.load.start = if first { record.start.0 } else { self.load.start.min(record.start.0) };
        self.load.end = self.load.end.max(record.end.0);
        self.waiting.push(record.start.0..record.end.0);
        if is_acknowledged(record) {
            self.acked.push(record.end.0);
        }
    }

    fn sort(&mut self) {
        self.acked.sort_unstable();
        self.waiting = merged(std::mem::take(&mut self.waiting));
    }

    /// The part of an interval in which a call waited.
    fn waited(&self, start: u64, end: u64) -> u64 {
        let first = self.waiting.partition_point(|wait| wait.end <= start);
        let waits = self.waiting[first..].iter().take_while(|wait| wait.start < end);
        waits.map(|wait| wait.end.min(end).saturating_sub(wait.start.max(start))).sum()
    }

    /// The first acknowledged call at or after a time.
    pub(super) fn next(&self, after: u64) -> Option<u64> {
        self.acked.get(self.acked.partition_point(|end| *end < after)).copied()
    }

    /// The longest gap that overlaps the window.
    pub(super) fn gap(&self, window: &Range<u64>) -> u64 {
        let before = self.acked.partition_point(|end| *end <= window.start).checked_sub(1);
        let start = before.map_or(self.load.start, |before| self.acked[before]);
        self.longest(start, window, |start, end| self.waited(start, end))
    }

    /// The longest time without an acknowledged call from the start of the window on. It includes the pauses of
    /// clients, because a region that refuses each call immediately has not recovered.
    pub(super) fn gap_since(&self, window: &Range<u64>) -> u64 {
        self.longest(window.start.max(self.load.start), window, |start, end| end.saturating_sub(start))
    }

    fn longest(&self, mut start: u64, window: &Range<u64>, length: impl Fn(u64, u64) -> u64) -> u64 {
        let mut longest = 0;
        for at in self.acked.partition_point(|end| *end <= window.start)..=self.acked.len() {
            if start > window.end {
                break;
            }
            let end = self.acked.get(at).copied().unwrap_or(self.load.end);
            if end > window.start {
                longest = longest.max(length(start, end));
            }
            start = end;
        }
        longest
    }

    /// The longest gap within an interval, without the parts outside of it.
    pub(super) fn gap_within(&self, between: &Range<u64>) -> u64 {
        let between = between.start.max(self.load.start)..between.end.min(self.load.end);
        let place = |at| self.acked.partition_point(|end| *end < at);
        let inside = self.acked.get(place(between.start)..place(between.end)).unwrap_or_default();
        let starts = [between.start].into_iter().chain(inside.iter().copied());
        let ends = inside.iter().copied().chain([between.end]);
        starts.zip(ends).map(|(start, end)| self.waited(start, end)).max().unwrap_or(0)
    }
}

/// The acknowledged calls of all clients, and of the clients of each region.
pub(super) struct Acks {
    pub(super) all: AckTimes,
    pub(super) regions: BTreeMap<String, AckTimes>,
    pub(super) span: u64,
}

impl Acks {
    pub(super) fn of(evidence: &Evidence, span: Micros, test: impl Fn(&Record) -> bool) -> Self {
        let mut acks = Self { all: AckTimes::default(), regions: BTreeMap::new(), span: span.0 };
        for record in evidence.history.filter(test) {
            acks.all.add(record);
            match acks.regions.get_mut(&record.region) {
                Some(ends) => ends.add(record),
                None => acks.regions.entry(record.region.clone()).or_default().add(record),
            }
        }
        acks.regions.values_mut().chain([&mut acks.all]).for_each(AckTimes::sort);
        acks
    }

    /// Applies a measure to all clients, and finds the region with its maximum.
    pub(super) fn measure(&self, measure: impl Fn(&AckTimes) -> u64) -> Gap {
        let mut gap = Gap { anywhere: Micros(measure(&self.all)), ..Gap::default() };
        for (region, ends) in &self.regions {
            let worst = Micros(measure(ends));
            if worst > gap.worst {
                (gap.worst, gap.region) = (worst, region.clone());
            }
        }
        gap
    }

    pub(super) fn gap(&self, window: &Range<u64>) -> Gap {
        self.measure(|ends| ends.gap(window))
    }

    /// Time from `after` to the next acknowledged call, or to the end of the run.
    pub(super) fn recovery(&self, after: u64) -> Gap {
        self.measure(|ends| ends.next(after).unwrap_or(self.span).saturating_sub(after))
    }
}
