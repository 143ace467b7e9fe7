//! Plans the faults of a run from a seed, never more at the same time than a cluster must survive.

use crate::fault::Fault;
use crate::faults::kind::{LinkProperty, Reach};
use crate::faults::sides::{Place, sides};
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, IteratorRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

/// Number of attempts with other nodes and regions, if a fault conflicts with the active ones.
const MAX_ATTEMPTS: usize = 6;

/// Placeholder for any node or region in the faults of a pool.
const ANY: &str = "*";

/// The possible faults of a schedule and their limits.
#[derive(Clone, Debug, PartialEq)]
pub struct Pool {
    /// Faults with their number of occurrences in each round. `*` is replaced by a random node or region each time.
    pub faults: Vec<(Fault, u32)>,
    /// Maximum number of active faults. 1: no overlap.
    pub max_active: usize,
    /// Whether faults may stop or cut off so many nodes that no majority remains.
    pub lose_majority: bool,
    /// Duration of a fault.
    pub durations: Range<Duration>,
    /// Time between the starts of two faults. If the maximum number is active, the next one waits for the end of
    /// another.
    pub gaps: Range<Duration>,
    /// Time without faults at the end of the run.
    pub quiet: Duration,
    /// Time after which the same faults repeat, so that the periods of a long run can be compared.
    pub period: Option<Duration>,
}

impl Pool {
    /// A pool of faults in text form, with equal frequency and without overlap. `*` stands for any node or region.
    ///
    /// # Errors
    /// When a text is not a fault.
    pub fn of(texts: &[&str]) -> crate::Result<Self> {
        let faults: Result<Vec<(Fault, u32)>, _> = texts.iter().map(|text| Ok((text.parse()?, 1))).collect();
        Ok(Self {
            faults: faults.map_err(|error: crate::fault::ParseFaultError| error.to_string())?,
            max_active: 1,
            lose_majority: false,
            durations: Duration::from_secs(3)..Duration::from_secs(10),
            gaps: Duration::from_secs(1)..Duration::from_secs(5),
            quiet: Duration::from_secs(10),
            period: None,
        })
    }
}

/// A fault of a schedule. Times are relative to the start of the run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PlannedFault {
    pub fault: Fault,
    pub begin: Duration,
    pub end: Duration,
}

impl PlannedFault {
    fn overlaps(&self, other: &Self) -> bool {
        self.begin <= other.end && other.begin <= self.end
    }
}

/// An event of a schedule, with the index of its fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    /// The end of the fault.
    Heal(usize),
    /// The start of the fault.
    Inject(usize),
}

/// All faults of a run, ordered by start.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Schedule(pub Vec<PlannedFault>);

impl Schedule {
    /// Creates a random schedule. As with a deck of cards, every fault of the pool occurs before one occurs again, if
    /// possible. The same seed, length, pool and nodes give the same schedule.
    #[must_use]
    pub fn draw(seed: u64, length: Duration, pool: &Pool, places: &[Place]) -> Self {
        let period = pool.period.unwrap_or(length).min(length);
        let first = Self::draw_period(seed, period, pool, places).0;

        let mut planned = Vec::new();
        let mut offset = Duration::ZERO;
        while offset < length {
            let shifted = first.iter().map(|one| PlannedFault {
                begin: one.begin + offset,
                end: one.end + offset,
                ..one.clone()
            });
            planned.extend(shifted.filter(|one| one.end + pool.quiet <= length));
            offset += period;
        }
        Self(planned)
    }

    fn draw_period(seed: u64, length: Duration, pool: &Pool, places: &[Place]) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let (mut planned, mut deck) = (Vec::<PlannedFault>::new(), Deck { pool, remaining: Vec::new() });
        let last = length.saturating_sub(pool.quiet);
        let mut begin = random_duration(&mut random, &pool.gaps);
        while begin < last {
            // The others have ended, and faults begin in order.
            let active: Vec<PlannedFault> = planned.iter().filter(|other| other.end >= begin).cloned().collect();
            let mut ends: Vec<_> = active.iter().map(|other| other.end).collect();
            if ends.len() >= pool.max_active.max(1) {
                ends.sort();
                begin = ends[ends.len() - pool.max_active.max(1)] + random_duration(&mut random, &pool.gaps);
                continue;
            }
            let end = begin + random_duration(&mut random, &pool.durations);
            let fits = |fault: Fault| {
                let new = PlannedFault { fault, begin, end };
                is_allowed(&new, &active, pool, places).then_some(new)
            };
            if end <= last {
                planned.extend(deck.draw(&mut random, places, fits));
            }
            // At least one millisecond, so that the loop ends.
            begin += random_duration(&mut random, &pool.gaps).max(Duration::from_millis(1));
        }
        Self(planned)
    }

    /// All events in order. At the same time, ends come before starts.
    #[must_use]
    pub fn steps(&self) -> Vec<(Duration, Step)> {
        let both =
            |(at, planned): (usize, &PlannedFault)| [(planned.begin, Step::Inject(at)), (planned.end, Step::Heal(at))];
        let mut steps: Vec<_> = self.0.iter().enumerate().flat_map(both).collect();
        steps.sort();
        steps
    }
}

fn random_duration(random: &mut StdRng, range: &Range<Duration>) -> Duration {
    if range.is_empty() { range.start } else { random.random_range(range.clone()) }
}

/// The remaining faults of the current round.
struct Deck<'a> {
    pool: &'a Pool,
    remaining: Vec<&'a Fault>,
}

impl Deck<'_> {
    /// The next fault without a conflict; `None` if all conflict.
    fn draw(
        &mut self,
        random: &mut StdRng,
        places: &[Place],
        fits: impl Fn(Fault) -> Option<PlannedFault>,
    ) -> Option<PlannedFault> {
        self.take(random, places, &fits).or_else(|| {
            let faults = self.pool.faults.iter();
            self.remaining = faults.flat_map(|(fault, weight)| vec![fault; *weight as usize]).collect();
            self.remaining.shuffle(random);
            self.take(random, places, &fits)
        })
    }

    fn take(
        &mut self,
        random: &mut StdRng,
        places: &[Place],
        fits: impl Fn(Fault) -> Option<PlannedFault>,
    ) -> Option<PlannedFault> {
        for at in 0..self.remaining.len() {
            if let Some(planned) =
                (0..MAX_ATTEMPTS).find_map(|_| fits(fill_placeholders(self.remaining[at], random, places)?))
            {
                self.remaining.remove(at);
                return Some(planned);
            }
        }
        None
    }
}

/// The fault with random nodes and regions instead of `*`; `None` if there are too few of them.
fn fill_placeholders(fault: &Fault, random: &mut StdRng, places: &[Place]) -> Option<Fault> {
    let mut fault = fault.clone();
    let arguments = fault.arguments_mut();
    if let Some(node) = arguments.node_mut().filter(|node| *node == ANY) {
        *node = places.choose(random)?.name.clone();
    }
    let mut remaining: BTreeSet<String> = places.iter().map(|place| place.region.clone()).collect();
    for region in arguments.regions() {
        remaining.remove(region);
    }
    for region in arguments.regions_mut().filter(|region| *region == ANY) {
        *region = remaining.iter().choose(random)?.clone();
        remaining.remove(region);
    }
    Some(fault)
}

/// Whether the fault may be active at the same time as the others.
fn is_allowed(new: &PlannedFault, planned: &[PlannedFault], pool: &Pool, places: &[Place]) -> bool {
    let others: Vec<&PlannedFault> = planned.iter().filter(|other| other.overlaps(new)).collect();
    if others.len() >= pool.max_active.max(1) || others.iter().any(|other| conflict(&new.fault, &other.fault, places)) {
        return false;
    }
    let together: Vec<&Fault> = others.iter().map(|other| &other.fault).chain([&new.fault]).collect();
    // After a power failure, all nodes return together.
    let is_power_cut = matches!(together[..], [alone] if alone.kind().reach == Reach::StopsAll);
    let may_stop = pool.lose_majority || is_power_cut || keeps_majority(&together, places);
    may_stop && can_restart(&together, places)
}

/// Whether one of the faults may end, hide or worsen the other.
fn conflict(a: &Fault, b: &Fault, places: &[Place]) -> bool {
    let (one, other) = (affected(a, places), affected(b, places));
    // Damage on two nodes at the same time may affect all copies of a blob.
    let never_twice = matches!(a.kind().reach, Reach::BlobFiles | Reach::Leadership | Reach::StopsLeader);
    (never_twice && a.name() == b.name())
        || (a.kind().reach == Reach::Bucket && b.kind().reach == Reach::Bucket)
        || !one.nodes.is_disjoint(&other.nodes)
        || (one.property == other.property && !one.pairs.is_disjoint(&other.pairs))
}

/// The parts of a cluster that a fault changes.
struct AffectedParts {
    nodes: BTreeSet<usize>,
    /// The changed property of the links.
    property: Option<LinkProperty>,
    /// Pairs of regions, in alphabetical order.
    pairs: BTreeSet<(String, String)>,
}

fn affected(fault: &Fault, places: &[Place]) -> AffectedParts {
    let (reach, named) = (fault.kind().reach, fault.arguments().regions());
    let is_affected = |place: &Place| match reach {
        // Any of them may be the leader.
        Reach::StopsAll | Reach::StopsLeader => true,
        Reach::LosesRegion => named.contains(&place.region.as_str()),
        _ => fault.arguments().node() == Some(&place.name),
    };
    let property = match reach {
        Reach::Links(property) => Some(property),
        Reach::CutsLeader => Some(LinkProperty::Cut),
        _ => None,
    };
    let is_linked = |a: &str, b: &str| match named[..] {
        [region] => a == region || b == region,
        [one, other] => (a == one && b == other) || (a == other && b == one),
        _ => reach == Reach::CutsLeader,
    };
    // Most faults change no link.
    let may_be_linked = reach == Reach::CutsLeader || !named.is_empty();
    let regions: BTreeSet<&String> = places.iter().filter(|_| may_be_linked).map(|place| &place.region).collect();
    let pairs = regions.iter().enumerate().flat_map(|(at, a)| regions.iter().skip(at + 1).map(move |b| (*a, *b)));
    AffectedParts {
        nodes: (0..places.len()).filter(|at| is_affected(&places[*at])).collect(),
        property,
        pairs: pairs.filter(|(a, b)| is_linked(a, b)).map(|(a, b)| (a.clone(), b.clone())).collect(),
    }
}

/// Whether a majority of the voters runs and is connected, whichever node leads.
fn keeps_majority(faults: &[&Fault], places: &[Place]) -> bool {
    voters(places).all(|leader| {
        let (stopped, cut) = stopped_and_cut(faults, leader, places);
        !sides(places, &stopped, &cut).stops_writes
    })
}

/// Whether each stopped node can reach the leader after its restart, whichever node leads. Otherwise it is not ready
/// before the links are restored, and the run would wait until the time limit. A connected majority is not sufficient:
/// if it has a leader that the node cannot reach, that leader remains.
fn can_restart(faults: &[&Fault], places: &[Place]) -> bool {
    voters(places).all(|leader| {
        let (stopped, cut) = stopped_and_cut(faults, leader, places);
        let is_cut_off = |node: &usize| {
            let region = &places[*node].region;
            cut.iter().any(|(a, b)| a == region || b == region)
        };
        !stopped.iter().any(is_cut_off)
    })
}

/// Any of them may be the leader.
fn voters(places: &[Place]) -> impl Iterator<Item = usize> {
    (0..places.len()).filter(|at| places[*at].voter)
}

/// The stopped nodes and the cut links during some faults.
fn stopped_and_cut(
    faults: &[&Fault],
    leader: usize,
    places: &[Place],
) -> (BTreeSet<usize>, BTreeSet<(String, String)>) {
    let (mut stopped, mut cut) = (BTreeSet::new(), BTreeSet::new());
    for fault in faults {
        stopped.extend(stops(fault, leader, places));
        let affected = affected(fault, places);
        let region = &places[leader].region;
        let of_leader = |pair: &(String, String)| pair.0 == *region || pair.1 == *region;
        if affected.property == Some(LinkProperty::Cut) {
            let only_leader = fault.kind().reach == Reach::CutsLeader;
            cut.extend(affected.pairs.into_iter().filter(|pair| !only_leader || of_leader(pair)));
        }
    }
    (stopped, cut)
}

/// The nodes that a fault stops, or may stop.
fn stops(fault: &Fault, leader: usize, places: &[Place]) -> BTreeSet<usize> {
    match fault.kind().reach {
        Reach::StopsLeader => [leader].into(),
        Reach::Node | Reach::BlobFiles => BTreeSet::new(),
        _ => affected(fault, places).nodes,
    }
}

#[cfg(test)]
mod tests;
