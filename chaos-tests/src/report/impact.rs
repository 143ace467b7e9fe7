//! The effect of each kind of fault on clients.
//!
//! A call belongs to a fault if both overlap in time. With several active faults, it belongs to each of them. A gap is
//! the time between two consecutive acknowledged calls of the same kind, either of all clients or of those of one
//! region, and belongs to a fault if both overlap. Without an acknowledged call, the gap begins with the first call or
//! ends with the last one. It counts only the time in which a call waits: the pauses of clients say nothing about the
//! cluster, and immediate refusals count as failed calls.

use super::acks::{Acks, Gap, merged};
use super::calls::{Failure, Kind, is_acknowledged};
use crate::history::{Micros, Record};
use crate::invariants::{Event, Evidence};
use portolan_test_kit::report::text_format;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// The effect of a kind of fault, over all its occurrences.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Impact {
    pub kind: String,
    /// Number of occurrences.
    pub times: usize,
    /// Number of pulls during these faults.
    pub pulls: usize,
    pub failed_pulls: usize,
    /// Number of pushes during these faults.
    pub pushes: usize,
    pub failed_pushes: usize,
    /// The longest wait without an acknowledged pull.
    pub pull_gap: Gap,
    /// The longest wait without an acknowledged write.
    pub write_gap: Gap,
    /// The longest time from the end of a fault to the next acknowledged write.
    #[serde(rename = "writes_back")]
    pub write_recovery: Gap,
    /// Number of faults after which no further write was acknowledged before the end of the run.
    #[serde(rename = "open")]
    pub unrecovered: usize,
    /// The longest time until the clients of a region had a write acknowledged again. It starts with the fault. It
    /// starts with the end of the fault for a region whose nodes were all stopped or cut off, and for all regions
    /// without a majority.
    pub rto: Micros,
    /// Number of writes that were acknowledged before or during such a fault and that no node had at the end. `None`:
    /// not checked.
    pub lost: Option<usize>,
}

impl Impact {
    /// Describes the time from the end of the faults to the next acknowledged write.
    #[must_use]
    pub fn describe_recovery(&self) -> String {
        let unrecovered = format!("{} × not before the end", self.unrecovered);
        match (self.times.saturating_sub(self.unrecovered), self.unrecovered) {
            (0, 0) => "–".to_owned(),
            (0, _) => unrecovered,
            (_, 0) => self.write_recovery.describe(),
            _ => format!("{}, {unrecovered}", self.write_recovery.describe()),
        }
    }

    /// The RTO, or a lower bound if writes did not always resume before the end of the run.
    #[must_use]
    pub fn describe_rto(&self) -> String {
        let rto = text_format::duration(self.rto);
        match (self.times.saturating_sub(self.unrecovered), self.unrecovered) {
            (0, _) => "not seen".to_owned(),
            (_, 0) => rto,
            _ => format!("≥ {rto}"),
        }
    }

    /// Number of lost writes; empty if it was not checked.
    #[must_use]
    pub fn describe_lost(&self) -> String {
        self.lost.map_or_else(|| "not checked".to_owned(), text_format::count)
    }

    /// Adds another occurrence of the same kind of fault.
    pub fn join(&mut self, other: &Self) {
        self.times += other.times;
        self.pulls += other.pulls;
        self.failed_pulls += other.failed_pulls;
        self.pushes += other.pushes;
        self.failed_pushes += other.failed_pushes;
        self.pull_gap.join(&other.pull_gap);
        self.write_gap.join(&other.write_gap);
        self.write_recovery.join(&other.write_recovery);
        self.unrecovered += other.unrecovered;
        self.rto = self.rto.max(other.rto);
        self.lost = match (self.lost, other.lost) {
            (Some(ours), Some(theirs)) => Some(ours + theirs),
            (known, None) | (None, known) => known,
        };
    }
}

/// The effect of each kind of fault, ordered by name, and the figures for the time without faults.
pub(super) fn of(evidence: &Evidence, span: Micros) -> (Vec<Impact>, Impact) {
    let pulls = Acks::of(evidence, span, |record| Kind::of(&record.call) == Kind::Pull);
    let writes = Acks::of(evidence, span, |record| record.call.is_write());
    let lost = lost(evidence);
    let mut kinds: BTreeMap<&str, Vec<&Event>> = BTreeMap::new();
    for event in &evidence.events {
        kinds.entry(&event.kind).or_default().push(event);
    }
    let mut impacts = Vec::new();
    let start_of_nodes = 0..all_started(evidence, 0);
    let mut busy = vec![start_of_nodes];
    for (kind, events) in kinds {
        let mut impact = Impact { kind: kind.to_owned(), ..Impact::default() };
        for event in &events {
            let window = window(event, span);
            let mut once = Impact { times: 1, ..Impact::default() };
            once.pull_gap = pulls.gap(&window);
            once.write_gap = writes.gap(&window);
            let next_write = event.end.and_then(|end| writes.all.next(end.0));
            match (event.end, next_write) {
                (Some(end), Some(_)) => once.write_recovery = writes.recovery(end.0),
                _ => once.unrecovered = 1,
            }
            once.rto = rto(event, &writes, evidence);
            busy.push(window.start..next_write.unwrap_or(window.end).max(all_started(evidence, window.end)));
            impact.join(&once);
        }
        count(&mut impact, evidence, &merged(events.iter().map(|event| window(event, span)).collect()));
        impact.lost = lost.as_ref().map(|lost| {
            let ends: Vec<u64> = events.iter().map(|event| event.end.map_or(u64::MAX, |end| end.0)).collect();
            lost.values().filter(|acked| ends.iter().any(|end| *end >= acked.0)).count()
        });
        impacts.push(impact);
    }
    (impacts, baseline(evidence, &pulls, &writes, &merged(busy)))
}

fn window(event: &Event, span: Micros) -> Range<u64> {
    event.begin.0..event.end.unwrap_or(span).0.max(event.begin.0)
}

/// The time by which each node has acknowledged a call that began after `since`. Until then, a node may still be
/// starting. Nodes that never do so again do not count.
fn all_started(evidence: &Evidence, since: u64) -> u64 {
    let records = &evidence.history.0;
    let later = &records[records.partition_point(|record| record.end.0 < since)..];
    let first_ack = |node: usize| {
        later.iter().find(|record| record.node == node && record.start.0 >= since && is_acknowledged(record))
    };
    (0..evidence.nodes.len()).filter_map(first_ack).map(|record| record.end.0).max().unwrap_or(since)
}

/// Whether a call overlaps one of the windows.
fn touches(windows: &[Range<u64>], record: &Record) -> bool {
    let first = windows.partition_point(|window| window.end < record.start.0);
    windows.get(first).is_some_and(|window| window.start <= record.end.0)
}

fn tally(impact: &mut Impact, record: &Record) {
    let failed = usize::from(Failure::of(record).is_some());
    match Kind::of(&record.call) {
        Kind::Pull => (impact.pulls, impact.failed_pulls) = (impact.pulls + 1, impact.failed_pulls + failed),
        Kind::Push => (impact.pushes, impact.failed_pushes) = (impact.pushes + 1, impact.failed_pushes + failed),
        Kind::Delete | Kind::Listing => {}
    }
}

fn count(impact: &mut Impact, evidence: &Evidence, windows: &[Range<u64>]) {
    evidence.history.filter(|record| touches(windows, record)).for_each(|record| tally(impact, record));
}

/// The figures for the time between faults, which show the effect of the load alone.
fn baseline(evidence: &Evidence, pulls: &Acks, writes: &Acks, busy: &[Range<u64>]) -> Impact {
    let mut baseline = Impact { kind: "no fault".to_owned(), ..Impact::default() };
    evidence.history.filter(|record| !touches(busy, record)).for_each(|record| tally(&mut baseline, record));
    let mut start = 0;
    for window in busy.iter().cloned().chain(std::iter::once(pulls.span..pulls.span)) {
        let between = start..window.start.max(start);
        for (gap, acks) in [(&mut baseline.pull_gap, pulls), (&mut baseline.write_gap, writes)] {
            gap.join(&acks.measure(|ends| ends.gap_within(&between)));
        }
        start = window.end;
    }
    baseline
}

fn rto(event: &Event, writes: &Acks, evidence: &Evidence) -> Micros {
    let window = window(event, Micros(writes.span));
    let is_cut_off = |region: &str| {
        let mut nodes = evidence.nodes.iter().enumerate().filter(|(_, node)| node.region == region).peekable();
        nodes.peek().is_some() && nodes.all(|(node, _)| event.nodes.contains(&node) || event.minority.contains(&node))
    };
    let took = writes.regions.iter().map(|(region, ends)| {
        if event.stops_writes || is_cut_off(region) {
            ends.next(window.end).unwrap_or(writes.span).saturating_sub(window.end)
        } else {
            ends.gap_since(&window)
        }
    });
    Micros(took.max().unwrap_or(0))
}

/// Acknowledged objects that no node had at the end, with the time of their first acknowledgement.
pub(super) fn lost(evidence: &Evidence) -> Option<BTreeMap<(String, String), Micros>> {
    let pulls = &evidence.final_state.pulls;
    if pulls.is_empty() {
        return None;
    }
    let key = |repo: &str, digest: &str| (repo.to_owned(), digest.to_owned());
    let mut missing: BTreeSet<_> = pulls.iter().map(|pull| key(&pull.repo, &pull.digest)).collect();
    for pull in pulls.iter().filter(|pull| pull.correct) {
        missing.remove(&key(&pull.repo, &pull.digest));
    }
    let mut lost = BTreeMap::new();
    for record in evidence.history.filter(|record| Kind::of(&record.call) == Kind::Push && record.is_ok()) {
        if let (Some(repo), Some(digest)) = (record.call.repo(), record.call.digest()) {
            let key = key(repo, digest);
            if missing.contains(&key) {
                lost.entry(key).or_insert(record.end);
            }
        }
    }
    Some(lost)
}
