//! Writes resume (P6): while a majority of the voters is connected, the longest time without an acknowledged write is
//! within the bound, even if faults begin or end. Time during which a fault stops writes does not count. Intervals
//! without any attempt to write are not checked.

use super::evidence::{Event, Evidence, Invariant, Violation};
use crate::history::{Micros, Outcome, Record};

/// Maximum number of failed calls in a violation.
const SHOWN: usize = 5;

/// Maximum number of faults in its description.
const FAULTS: usize = 3;

/// See the module.
pub struct WritesResume;

/// The interval between two acknowledged writes, or between the last one and the end of the run.
struct WriteGap<'a> {
    from: Micros,
    to: Micros,
    next: Option<&'a Record>,
}

impl Invariant for WritesResume {
    fn name(&self) -> &'static str {
        "writes_resume"
    }

    fn promise(&self) -> &'static str {
        "P6"
    }

    fn checked_count(&self, evidence: &Evidence) -> usize {
        if evidence.bounds.writes_resume == 0 {
            return 0;
        }
        evidence.history.filter(|record| record.call.is_write() && record.is_ok()).count()
    }

    fn check(&self, evidence: &Evidence) -> Vec<Violation> {
        let bound = evidence.bounds.writes_resume;
        if bound == 0 {
            return Vec::new();
        }
        let mut writes: Vec<&Record> = evidence.history.filter(|record| record.call.is_write()).collect();
        writes.sort_by_key(|write| write.end);
        let Some(first) = writes.iter().map(|write| write.start).min() else { return Vec::new() };
        let stopped = StoppedTime::new(evidence);
        let (mut from, mut found) = (first, Vec::new());
        let acknowledged = writes.iter().copied().filter(|write| write.is_ok()).map(Some);
        for next in acknowledged.chain([None]) {
            let to = next.map_or_else(|| evidence.last_end(), |next| next.end);
            found.extend(self.judge(evidence, &writes, &stopped, &WriteGap { from, to, next }));
            from = to;
        }
        found
    }
}

impl WritesResume {
    fn judge(
        &self,
        evidence: &Evidence,
        writes: &[&Record],
        stopped: &StoppedTime,
        gap: &WriteGap<'_>,
    ) -> Option<Violation> {
        let WriteGap { from, to, next } = *gap;
        let bound = evidence.bounds.writes_resume;
        let waited = (to.0 - from.0).saturating_sub(stopped.within(from, to));
        if waited <= bound {
            return None;
        }
        // A write that started early enough to succeed within the bound, and that no fault prevented. A justified
        // refusal counts as a response too.
        let is_inside = |write: &&Record| from < write.end && write.start < to;
        let is_tried =
            |write: &&Record| write.outcome() == Outcome::Unknown || next.is_some_and(|next| next.id == write.id);
        let is_free = |write: &&Record| {
            stopped.within(write.start, write.end) < write.end.0 - write.start.0 && !meets_paused_node(evidence, write)
        };
        let is_early = |write: &&Record| write.start.0 + bound / 2 <= to.0;
        let tried: Vec<&Record> = writes.iter().copied().filter(is_inside).filter(is_tried).collect();
        if !tried.iter().filter(|write| is_free(write)).any(is_early) {
            return None;
        }
        let resumed = match next {
            Some(_) => format!("the next was acknowledged after {} ms", waited / 1000),
            None => "no further write was acknowledged".to_owned(),
        };
        let faults = describe_faults(evidence, from, to);
        let message = format!("writes did not resume within {} ms {faults}: {resumed}", bound / 1000);
        let shown = tried.into_iter().filter(|write| !write.is_ok()).take(SHOWN).chain(next);
        Some(Violation { at: to, ..Violation::new(self.name(), message, shown) })
    }
}

/// Whether the client itself sent a request to a paused process. Its wait says nothing about the other nodes.
fn meets_paused_node(evidence: &Evidence, write: &Record) -> bool {
    let mut pauses = evidence.events.iter().filter(|event| event.kind == "pause");
    pauses.any(|pause| pause.overlaps(write.start, write.end) && pause.nodes.iter().any(|node| write.is_sent_to(*node)))
}

/// Describes the faults within an interval.
fn describe_faults(evidence: &Evidence, from: Micros, to: Micros) -> String {
    let faults = evidence.events.iter().filter(|event| event.overlaps(from, to));
    let names: Vec<String> = faults.take(FAULTS).map(|event| format!("`{}`", event.fault)).collect();
    if names.is_empty() { "without any fault".to_owned() } else { format!("during {}", names.join(", ")) }
}

/// Merged intervals in which faults stopped writes, each from the start to the end of a fault.
struct StoppedTime(Vec<(Micros, Micros)>);

impl StoppedTime {
    fn new(evidence: &Evidence) -> Self {
        let stops = evidence.events.iter().filter(|event| event.stops_writes);
        let mut spans: Vec<_> =
            stops.map(|event: &Event| (event.begin, event.end.unwrap_or(Micros(u64::MAX)))).collect();
        spans.sort_unstable();
        let mut merged: Vec<(Micros, Micros)> = Vec::new();
        for (begin, end) in spans {
            match merged.last_mut() {
                Some(last) if begin <= last.1 => last.1 = last.1.max(end),
                _ => merged.push((begin, end)),
            }
        }
        Self(merged)
    }

    /// Stopped time within an interval, in microseconds.
    fn within(&self, from: Micros, to: Micros) -> u64 {
        let inside = |(begin, end): &(Micros, Micros)| end.0.min(to.0).saturating_sub(begin.0.max(from.0));
        self.0.iter().map(inside).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{Step, caught, event, evidence, get, passes, put, put_blob};
    use super::{Evidence, WritesResume};

    /// A fault stops writes from 100 to 200 ms; the bound is 50 ms.
    fn faulty(steps: impl IntoIterator<Item = Step>) -> Evidence {
        let edges = [put("first").at(98, 99), get(None).at(999, 1_000)];
        let mut evidence = evidence(edges.into_iter().chain(steps));
        let mut cut = event("cut", 100, Some(200));
        cut.stops_writes = true;
        evidence.events.push(cut);
        evidence.bounds.writes_resume = 50_000;
        evidence
    }

    #[test]
    fn a_write_that_is_acknowledged_in_time_passes() {
        passes(&WritesResume, &faulty([put("a").status(503).at(201, 202), put("a").at(210, 248)]));
    }

    #[test]
    fn a_write_that_is_acknowledged_too_late_is_caught() {
        let calls = [put("a").status(503).at(150, 151), put("a").status(503).at(201, 202), put("a").at(210, 260)];
        let message = "within 50 ms during `cut`: the next was acknowledged after 61 ms";
        caught(&WritesResume, &faulty(calls), message, 3);
    }

    #[test]
    fn writes_that_never_resume_are_caught_with_a_few_examples() {
        let calls = (0..20).map(|number| put("a").lost().at(201 + number * 20, 202 + number * 20));
        caught(&WritesResume, &faulty(calls), "no further write was acknowledged", 5);
    }

    #[test]
    fn the_bound_applies_during_a_fault_that_leaves_a_majority() {
        let calls = [put("a").status(503).at(101, 102), put("a").at(160, 161), put("a").at(201, 202)];
        let mut evidence = faulty(calls);
        passes(&WritesResume, &evidence);
        evidence.events[0].stops_writes = false;
        caught(&WritesResume, &evidence, "during `cut`: the next was acknowledged after 62 ms", 2);
    }

    #[test]
    fn a_short_fault_that_leaves_a_majority_is_no_excuse() {
        let calls = [put("a").status(503).at(201, 202), put("a").status(503).at(230, 246), put("a").at(270, 271)];
        let mut evidence = faulty(calls);
        evidence.events.push(event("kill", 220, Some(225)));
        caught(&WritesResume, &evidence, "during `cut`, `kill`: the next was acknowledged after 72 ms", 3);
        // The time of a fault that stops writes does not count.
        evidence.events[1].stops_writes = true;
        evidence.events[1].end = Some(crate::history::Micros(260_000));
        passes(&WritesResume, &evidence);
    }

    #[test]
    fn a_pause_excuses_only_the_writes_that_were_sent_to_its_node() {
        // The upload begins at node 1, and continues at node 0.
        let mut evidence = faulty([put_blob("a", 1).on(1).at(101, 201)]);
        evidence.events = vec![event("pause", 100, Some(200))];
        for addressed in [0, 1] {
            evidence.events[0].nodes = vec![addressed];
            passes(&WritesResume, &evidence);
        }
        evidence.events[0].nodes = vec![2];
        caught(&WritesResume, &evidence, "during `pause`: the next was acknowledged after 102 ms", 1);
    }

    #[test]
    fn the_bound_applies_without_any_fault() {
        let mut evidence = faulty([put("a").status(503).at(110, 111), put("a").at(170, 171)]);
        evidence.events.clear();
        caught(&WritesResume, &evidence, "without any fault", 2);
    }

    #[test]
    fn nothing_is_checked_without_a_bound_or_timely_writes() {
        passes(&WritesResume, &faulty([]));
        // A write that starts shortly before the end of the run proves nothing.
        passes(&WritesResume, &faulty([put("a").at(280, 300)]));
        // A justified refusal is a response.
        passes(&WritesResume, &faulty([put("a").status(404).at(201, 202)]));
        // A write during the fault proves nothing either.
        passes(&WritesResume, &faulty([put("a").status(503).at(150, 160), put("a").at(280, 300)]));
        let mut free = faulty([put("a").status(503).at(201, 202), put("a").at(400, 401)]);
        free.bounds.writes_resume = 0;
        passes(&WritesResume, &free);
    }
}
