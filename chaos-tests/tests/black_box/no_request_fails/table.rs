//! The failed operations of each fault, as a table in Markdown.

use super::load::{Direction, Operation};
use portolan_test_kit::report::text_format;
use std::fmt;
use std::time::Instant;

pub(super) const HEAD: &str = "| fault | node | under way | in the check time | later | slowest pull | slowest push |\n\
    |---|---|---:|---:|---:|---:|---:|";

/// The time of an operation, relative to the fault.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// It ended before the fault began.
    Before,
    UnderWay,
    /// It began before the balancer had to notice the fault.
    CheckTime,
    /// It began later, during the fault or the recovery.
    Later,
}

/// One fault at one node.
pub(super) struct Row {
    fault: String,
    role: &'static str,
    pub(super) began: Instant,
    /// No operation that begins from this time on may fail.
    pub(super) hidden_from: Instant,
    pub(super) ended: Instant,
    pub(super) operations: Vec<Operation>,
}

impl Row {
    pub(super) fn new(fault: &str, role: &'static str) -> Self {
        let now = Instant::now();
        Self { fault: fault.to_owned(), role, began: now, hidden_from: now, ended: now, operations: Vec::new() }
    }

    /// Describes the failures that the fault does not excuse.
    pub(super) fn forbidden_failures(&self) -> Vec<String> {
        let describe = |operation: &Operation| {
            let Operation { client, direction, start, end, error } = operation;
            let when = if *start >= self.ended {
                format!("{:.1?} after the end of", *start - self.ended)
            } else if *start >= self.began {
                format!("{:.1?} into", *start - self.began)
            } else {
                "before".to_owned()
            };
            let what = format!("{client:?} {direction:?} began {when} {} of the {}", self.fault, self.role);
            Some(format!("{what}, and failed after {:.1?}: {}", *end - *start, error.as_ref()?))
        };
        self.of(Phase::Before).chain(self.of(Phase::Later)).filter_map(describe).collect()
    }

    fn phase(&self, operation: &Operation) -> Phase {
        if operation.end < self.began {
            Phase::Before
        } else if operation.start < self.began {
            Phase::UnderWay
        } else if operation.start < self.hidden_from {
            Phase::CheckTime
        } else {
            Phase::Later
        }
    }

    fn of(&self, phase: Phase) -> impl Iterator<Item = &Operation> {
        self.operations.iter().filter(move |operation| self.phase(operation) == phase)
    }

    fn failed(&self, phase: Phase) -> String {
        match self.of(phase).count() {
            0 => "–".to_owned(),
            all => format!("{} of {all}", self.of(phase).filter(|operation| operation.error.is_some()).count()),
        }
    }

    /// The longest time for which a client waited for a success.
    fn slowest(&self, direction: Direction) -> String {
        let successes = self.operations.iter().filter(|done| done.direction == direction && done.error.is_none());
        text_format::duration(successes.map(|done| done.end - done.start).max().unwrap_or_default())
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let failed = [Phase::UnderWay, Phase::CheckTime, Phase::Later].map(|phase| self.failed(phase));
        let slowest = [Direction::Pull, Direction::Push].map(|direction| self.slowest(direction));
        write!(f, "| `{}` | {} | {} | {} |", self.fault, self.role, failed.join(" | "), slowest.join(" | "))
    }
}
