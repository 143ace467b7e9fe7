//! Decides whether the operations on a register have an order that explains all responses and agrees with their times.
//!
//! The algorithm is that of Wing, Gong and Lowe: from a state, apply any operation that may be next, remember the
//! visited states, and backtrack. `todc-utils` implements it too, but without a bound, and its cost doubles with every
//! write without a response. The tests use it as an oracle. The following rules reduce the cost here without excluding
//! a valid order:
//!
//! - Apply a matching read immediately, because it changes nothing.
//! - Do not replace a value that no later write restores while reads of it remain.
//! - Do not write such a value before another value that must come first.
//! - Apply a write without an end only directly before an operation that needs it, and the oldest of several equal ones
//!   first.

use super::operations::{Operation, Span};
use std::collections::{BTreeMap, HashSet};

/// Maximum number of visited states, some hundred times the number for thousands of operations.
const MAX_STATES: usize = 500_000;

/// End of an operation without a response.
const NEVER: u64 = u64::MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// There is a valid order.
    Linearizable,
    /// There is no valid order.
    Contradictory,
    /// The search reached its limit.
    Undecided,
}

/// The effect of an operation. Digests are numbers; 0 means that the tag does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Effect {
    Put(u32),
    Remove { was_there: bool },
    RemoveIf(u32),
    Get(u32),
}

/// An operation that took effect before its end.
#[derive(Clone, Copy, Debug)]
struct Op {
    start: u64,
    end: u64,
    effect: Effect,
}

/// Writes with the same effect and without a response: each may have taken effect at any time after its start, or
/// never.
struct OpenWrites {
    effect: Effect,
    starts: Vec<u64>,
}

/// A state of the search.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct State {
    /// All operations before this one are applied.
    first: usize,
    /// Applied operations after `first`, in order.
    done: Vec<usize>,
    value: u32,
    /// Number of applied writes of each open group.
    used: Vec<u16>,
}

struct Search {
    /// Ordered by start.
    ops: Vec<Op>,
    open: Vec<OpenWrites>,
    /// For each value, the indexes in `ops` of its reads and writes.
    gets: BTreeMap<u32, Vec<usize>>,
    puts: BTreeMap<u32, Vec<usize>>,
}

pub(super) fn search<'a>(spans: impl IntoIterator<Item = &'a Span<'a>>) -> Verdict {
    let search = Search::new(spans);
    let start = State { first: 0, done: Vec::new(), value: 0, used: vec![0; search.open.len()] };
    let mut tried = HashSet::new();
    let mut stack = vec![start];
    while let Some(mut state) = stack.pop() {
        search.take_reads(&mut state);
        if state.first == search.ops.len() {
            return Verdict::Linearizable;
        }
        if !tried.insert(state.clone()) {
            continue;
        }
        if tried.len() > MAX_STATES {
            return Verdict::Undecided;
        }
        search.push_next(&state, &mut stack);
    }
    Verdict::Contradictory
}

impl Search {
    fn new<'a>(spans: impl IntoIterator<Item = &'a Span<'a>>) -> Self {
        let mut numbers: BTreeMap<&str, u32> = BTreeMap::new();
        let mut ops = Vec::new();
        let mut open: BTreeMap<Effect, Vec<u64>> = BTreeMap::new();
        for span in spans {
            let mut number = |digest: &'a str| {
                let next = u32::try_from(numbers.len()).unwrap_or(u32::MAX - 1) + 1;
                *numbers.entry(digest).or_insert(next)
            };
            let effect = match &span.operation {
                Operation::Put(digest) => Effect::Put(number(digest)),
                Operation::Remove { was_there } => Effect::Remove { was_there: *was_there },
                Operation::RemoveIf(digest) => Effect::RemoveIf(number(digest)),
                Operation::Get(None) => Effect::Get(0),
                Operation::Get(Some(digest)) => Effect::Get(number(digest)),
            };
            match span.end {
                Some(end) => ops.push(Op { start: span.start.0, end: end.0, effect }),
                None => open.entry(effect).or_default().push(span.start.0),
            }
        }
        ops.sort_by_key(|op| (op.start, op.end));
        let (mut gets, mut puts): (BTreeMap<_, Vec<_>>, BTreeMap<_, Vec<_>>) = Default::default();
        for (at, op) in ops.iter().enumerate() {
            match op.effect {
                Effect::Get(value) => gets.entry(value).or_default().push(at),
                Effect::Put(value) => puts.entry(value).or_default().push(at),
                Effect::Remove { .. } | Effect::RemoveIf(_) => {}
            }
        }
        let mut open: Vec<OpenWrites> =
            open.into_iter().map(|(effect, starts)| OpenWrites { effect, starts }).collect();
        open.iter_mut().for_each(|group| group.starts.sort_unstable());
        Self { ops, open, gets, puts }
    }

    /// Operations that may be next, and the first end of all remaining ones: the next operation must start before it.
    fn eligible(&self, state: &State) -> (Vec<usize>, u64) {
        let mut until = NEVER;
        let mut next = Vec::new();
        let mut done = state.done.iter().peekable();
        for (at, op) in self.ops.iter().enumerate().skip(state.first) {
            if done.next_if_eq(&&at).is_some() {
                continue;
            }
            if op.start > until {
                break;
            }
            until = until.min(op.end);
            next.push(at);
        }
        next.retain(|&at| self.ops[at].start <= until);
        (next, until)
    }

    /// Applies all matching reads.
    fn take_reads(&self, state: &mut State) {
        loop {
            let (next, _) = self.eligible(state);
            let reads: Vec<usize> = next.into_iter().filter(|&at| self.is_read(state, at)).collect();
            if reads.is_empty() {
                return;
            }
            for at in reads {
                self.finish(state, at);
            }
        }
    }

    fn is_read(&self, state: &State, at: usize) -> bool {
        match self.ops[at].effect {
            Effect::Get(value) => state.value == value,
            Effect::Remove { was_there: false } => state.value == 0,
            Effect::RemoveIf(value) => state.value != value && !self.can_return(state, value),
            Effect::Put(_) | Effect::Remove { was_there: true } => false,
        }
    }

    fn finish(&self, state: &mut State, at: usize) {
        if let Err(place) = state.done.binary_search(&at) {
            state.done.insert(place, at);
        }
        let run = state.done.iter().enumerate().take_while(|&(offset, &at)| at == state.first + offset).count();
        state.done.drain(..run);
        state.first += run;
    }

    /// Whether a later write may restore the value.
    fn can_return(&self, state: &State, value: u32) -> bool {
        let open = |(group, open): (usize, &OpenWrites)| {
            open.effect == Effect::Put(value) && self.left(state, group).is_some()
        };
        self.is_pending(state, self.puts.get(&value)) || self.open.iter().enumerate().any(open)
    }

    fn is_pending(&self, state: &State, places: Option<&Vec<usize>>) -> bool {
        let places = places.map_or(&[][..], Vec::as_slice);
        let from = places.partition_point(|&at| at < state.first);
        places[from..].iter().any(|at| state.done.binary_search(at).is_err())
    }

    /// Start of the next unused write of a group.
    fn left(&self, state: &State, group: usize) -> Option<u64> {
        self.open[group].starts.get(usize::from(state.used[group])).copied()
    }

    /// Whether the value may be replaced: no reads of it remain, or a later write may restore it.
    fn may_leave(&self, state: &State) -> bool {
        state.value == 0 || !self.is_pending(state, self.gets.get(&state.value)) || self.can_return(state, state.value)
    }

    /// Whether a write comes too early: its last read starts only after another operation that needs a different value,
    /// and no other write restores the value.
    fn is_early(&self, next: &[usize], at: usize) -> bool {
        let Effect::Put(value) = self.ops[at].effect else { return false };
        let is_single = self.puts.get(&value).is_some_and(|puts| puts.len() == 1)
            && self.open.iter().all(|open| open.effect != Effect::Put(value));
        // Ordered by start, so that the last one starts last.
        let Some(&last) = self.gets.get(&value).and_then(|gets| gets.last()) else { return false };
        let needs_another = |effect: Effect| effect != Effect::Get(value) && !matches!(effect, Effect::RemoveIf(_));
        is_single
            && next.iter().any(|&other| {
                let op = &self.ops[other];
                other != at && op.end < self.ops[last].start && needs_another(op.effect)
            })
    }

    /// Adds all following states. The one with the earliest deadline comes last, so that it is visited first.
    fn push_next(&self, state: &State, stack: &mut Vec<State>) {
        let (mut next, until) = self.eligible(state);
        next.sort_by_key(|&at| std::cmp::Reverse(self.ops[at].end));
        for &at in &next {
            if self.is_early(&next, at) {
                continue;
            }
            let effect = self.ops[at].effect;
            for (value, groups) in self.transitions(state, effect, until) {
                if value != state.value && !self.may_leave(state) {
                    continue;
                }
                let mut after = State { value, ..state.clone() };
                for group in groups.into_iter().flatten() {
                    after.used[group] += 1;
                }
                self.finish(&mut after, at);
                stack.push(after);
            }
        }
    }

    /// The ways to apply an operation now.
    fn transitions(&self, state: &State, effect: Effect, until: u64) -> Vec<Transition> {
        let is_ready = |group: usize| self.left(state, group).is_some_and(|start| start <= until);
        let ready: Vec<(usize, Effect)> = (0..self.open.len())
            .filter(|&group| is_ready(group))
            .map(|group| (group, self.open[group].effect))
            .collect();
        let here = (state.value, [None, None]);
        match effect {
            Effect::Put(value) => vec![(value, [None, None])],
            Effect::Get(0) | Effect::Remove { was_there: false } if state.value == 0 => vec![here],
            Effect::Get(0) | Effect::Remove { was_there: false } => removed_before(state.value, &ready),
            Effect::Get(value) if state.value == value => vec![here],
            Effect::Get(value) => put_before(value, &ready).map(|group| (value, [Some(group), None])).collect(),
            Effect::Remove { was_there: true } if state.value != 0 => vec![(0, [None, None])],
            Effect::Remove { was_there: true } => {
                let puts = ready.iter().filter(|(_, effect)| matches!(effect, Effect::Put(_)));
                puts.map(|&(group, _)| (0, [Some(group), None])).collect()
            }
            Effect::RemoveIf(value) if state.value == value => vec![(0, [None, None])],
            Effect::RemoveIf(value) => {
                let after_put = put_before(value, &ready).map(|group| (0, [Some(group), None]));
                std::iter::once(here).chain(after_put).collect()
            }
        }
    }
}

/// The resulting value, and the groups of the open writes that take effect directly before the operation.
type Transition = (u32, [Option<usize>; 2]);

/// Groups of open writes of a value.
fn put_before(value: u32, ready: &[(usize, Effect)]) -> impl Iterator<Item = usize> {
    ready.iter().filter(move |(_, effect)| *effect == Effect::Put(value)).map(|&(group, _)| group)
}

/// The ways in which open writes remove a value: a delete of the tag, a delete of the manifest, or another push without
/// a response followed by the delete of its manifest.
fn removed_before(value: u32, ready: &[(usize, Effect)]) -> Vec<Transition> {
    let mut transitions = Vec::new();
    for &(group, effect) in ready {
        match effect {
            Effect::Remove { .. } => transitions.push((0, [Some(group), None])),
            Effect::RemoveIf(of) if of == value => transitions.push((0, [Some(group), None])),
            Effect::RemoveIf(of) => {
                for put in put_before(of, ready) {
                    transitions.push((0, [Some(put), Some(group)]));
                }
            }
            Effect::Put(_) | Effect::Get(_) => {}
        }
    }
    transitions
}
