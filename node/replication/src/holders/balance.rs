//! Orders the nodes for a read, from measurements. Pure.
//!
//! Nearer tiers come first. Within a tier the cost decides: latency × (running reads + 1). The latency is a
//! peak-sensitive moving average of the time to the first byte: it rises immediately and then decays, but never below
//! the round trip of pings. Among the nodes of the first tier with a cost near the best, two are drawn at random, and
//! the cheaper one comes first (power of two choices). So nodes with the same information do not all choose the same
//! source, and a distant one is never chosen by chance.

use portolan_meta::id::NodeId;
use std::time::Duration;
use tokio::time::Instant;

/// Time after which about a third of a peak is left.
const DECAY: Duration = Duration::from_secs(10);
/// Cost, relative to the best, up to which a node counts as near the best.
const COMPARABLE: f64 = 1.5;
/// Minimum latency in seconds. Smaller differences are noise.
const NEAREST: f64 = 0.001;
/// Assumed latency in seconds of a node without measurements.
const UNKNOWN: f64 = 10.0;

/// The distance of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Proximity {
    /// In the zone of this node.
    Zone,
    /// In the region of this node.
    Region,
    /// In another region.
    Elsewhere,
}

/// A peak-sensitive moving average of the time to the first byte, in seconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Latency {
    value: f64,
    at: Instant,
}

impl Latency {
    pub(crate) fn new(now: Instant) -> Self {
        Self { value: 0.0, at: now }
    }

    /// Adds the time that a read took to its first byte, or until it failed.
    pub(crate) fn note(&mut self, took: Duration, now: Instant) {
        let took = took.as_secs_f64();
        let weight = self.weight(now);
        let value = if took > self.value * weight { took } else { self.value * weight + took * (1.0 - weight) };
        *self = Self { value, at: now };
    }

    /// Returns the current value. It decays to zero without reads, so that a slow node is tried again.
    pub(crate) fn seconds(&self, now: Instant) -> f64 {
        self.value * self.weight(now)
    }

    fn weight(&self, now: Instant) -> f64 {
        (-now.saturating_duration_since(self.at).as_secs_f64() / DECAY.as_secs_f64()).exp()
    }
}

/// A node that may be asked, with its measurements.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct SourceScore {
    pub(crate) node: NodeId,
    /// Whether the node is tried only after all others: it has no recorded copy, or the cluster considers it down.
    pub(crate) last: bool,
    /// Whether the node seems unhealthy.
    pub(crate) unhealthy: bool,
    pub(crate) tier: Proximity,
    /// Latency in seconds.
    pub(crate) latency: f64,
    /// Number of running reads from the node by this one.
    pub(crate) in_flight: usize,
}

impl SourceScore {
    fn group(&self) -> (bool, bool, Proximity) {
        (self.last, self.unhealthy, self.tier)
    }

    fn cost(&self) -> f64 {
        self.latency * number(self.in_flight + 1)
    }
}

/// Returns the latency of a node in seconds, from the measurements of its reads and pings.
pub(crate) fn latency(reads: f64, rtt: Option<Duration>) -> f64 {
    match rtt {
        None if reads == 0.0 => UNKNOWN,
        rtt => reads.max(rtt.unwrap_or_default().as_secs_f64()).max(NEAREST),
    }
}

/// Sorts nodes in the order in which to try them. `draw` returns a random number below its argument.
pub(crate) fn order(scores: &mut [SourceScore], mut draw: impl FnMut(usize) -> usize) {
    scores.sort_by(|a, b| a.group().cmp(&b.group()).then(a.cost().total_cmp(&b.cost())).then(a.node.cmp(&b.node)));
    let Some(best) = scores.first().copied() else { return };
    let is_comparable =
        |score: &&SourceScore| score.group() == best.group() && score.cost() <= best.cost() * COMPARABLE;
    let comparable = scores.iter().take_while(is_comparable).count();
    // They are sorted by cost, so the smaller index is the cheaper one.
    let chosen = draw(comparable).min(draw(comparable));
    scores[..=chosen].rotate_right(1);
}

#[expect(clippy::cast_precision_loss, reason = "there are fewer than 2^53 reads in flight")]
fn number(count: usize) -> f64 {
    count as f64
}

#[cfg(test)]
mod tests {
    use super::{Duration, Instant, Latency, NodeId, Proximity, SourceScore, latency, order};
    use std::collections::BTreeMap;

    fn score(node: u64, tier: Proximity, latency_ms: f64, in_flight: usize) -> SourceScore {
        SourceScore { node: NodeId(node), last: false, unhealthy: false, tier, latency: latency_ms / 1000.0, in_flight }
    }

    fn ordered(scores: &[SourceScore], draw: impl FnMut(usize) -> usize) -> Vec<u64> {
        let mut scores = scores.to_vec();
        order(&mut scores, draw);
        scores.iter().map(|score| score.node.0).collect()
    }

    /// Counts how often each node comes first, over all possible draws.
    fn firsts(scores: &[SourceScore]) -> BTreeMap<u64, usize> {
        let mut firsts = BTreeMap::new();
        for one in 0..8 {
            for other in 0..8 {
                let mut draws = [one, other].into_iter();
                let order = ordered(scores, |below| draws.next().unwrap_or(0) % below);
                *firsts.entry(order[0]).or_default() += 1;
            }
        }
        firsts
    }

    #[test]
    fn nodes_are_ordered_by_health_tier_and_cost() {
        let unhealthy = |score: SourceScore| SourceScore { unhealthy: true, ..score };
        let last = |score: SourceScore| SourceScore { last: true, ..score };
        let scores = [
            last(score(1, Proximity::Zone, 1.0, 0)),
            unhealthy(score(2, Proximity::Zone, 1.0, 0)),
            score(3, Proximity::Elsewhere, 200.0, 0),
            score(4, Proximity::Elsewhere, 90.0, 0),
            score(5, Proximity::Region, 5.0, 9),
            score(6, Proximity::Zone, 400.0, 3),
            last(unhealthy(score(7, Proximity::Zone, 1.0, 0))),
            unhealthy(score(8, Proximity::Elsewhere, 1.0, 0)),
        ];
        assert_eq!(ordered(&scores, |_| 0), [6, 5, 4, 3, 2, 8, 1, 7]);
        assert_eq!(ordered(&[], |_| 0), [0; 0]);
    }

    #[test]
    fn random_choice_is_limited_to_nodes_with_comparable_cost() {
        let two = [score(1, Proximity::Elsewhere, 80.0, 0), score(2, Proximity::Elsewhere, 200.0, 0)];
        assert_eq!(firsts(&two), BTreeMap::from([(1, 64)]));
        let four = [
            score(1, Proximity::Elsewhere, 80.0, 0),
            score(2, Proximity::Elsewhere, 90.0, 0),
            score(3, Proximity::Elsewhere, 100.0, 0),
            score(4, Proximity::Elsewhere, 140.0, 0),
        ];
        let firsts = firsts(&four);
        assert_eq!(firsts.keys().copied().collect::<Vec<_>>(), [1, 2, 3], "the fourth node is too far away");
        assert!(firsts[&1] > firsts[&2] && firsts[&2] > firsts[&3], "{firsts:?}");
    }

    #[test]
    fn load_outweighs_latency_only_within_a_tier() {
        for (in_flight, first) in [(0, 1), (1, 1), (2, 2), (5, 2)] {
            let scores = [score(1, Proximity::Elsewhere, 80.0, in_flight), score(2, Proximity::Elsewhere, 200.0, 0)];
            assert_eq!(ordered(&scores, |_| 0)[0], first, "{in_flight} in flight");
        }
        let near = [score(1, Proximity::Region, 1.0, 50), score(2, Proximity::Elsewhere, 1.0, 0)];
        assert_eq!(ordered(&near, |_| 0), [1, 2]);
    }

    #[test]
    fn latency_rises_immediately_and_decays_slowly() {
        let start = Instant::now();
        let after = |ms| start + Duration::from_millis(ms);
        let mut measured = Latency::new(start);
        measured.note(Duration::from_millis(10), after(0));
        measured.note(Duration::from_secs(5), after(10));
        assert!((measured.seconds(after(10)) - 5.0).abs() < 0.01);
        measured.note(Duration::from_millis(10), after(20));
        assert!(measured.seconds(after(20)) > 4.9, "one fast response must not outweigh a slow one");
        let decayed = measured.seconds(after(10_020));
        assert!((1.5..2.2).contains(&decayed), "{decayed}");
        assert!(measured.seconds(after(120_000)) < 0.001);
    }

    #[test]
    fn latency_is_at_least_the_round_trip_and_high_if_unknown() {
        let ms = |ms| Some(Duration::from_millis(ms));
        for (reads, rtt, expected) in
            [(0.0, ms(80), 0.08), (0.2, ms(80), 0.2), (0.05, ms(80), 0.08), (0.0, ms(0), 0.001), (0.3, None, 0.3)]
        {
            assert!((latency(reads, rtt) - expected).abs() < 1e-9, "{reads} {rtt:?}");
        }
        assert!(latency(0.0, None) > 5.0);
    }
}
