//! Simulates the clocks of a cluster.

use super::current_lead;
use super::estimate::{ClockReading, ClusterTime, TOLERANCE_MS, TimeEstimator};
use portolan_meta::id::NodeId;
use portolan_meta::time_lead::TimeLead;
use portolan_peer::PeerClock;

const SECOND: u64 = 1_000;
const MINUTE: u64 = 60 * SECOND;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;
const WEEKEND: u64 = 64 * HOUR;
const TEN_YEARS: u64 = 3_650 * DAY;
/// Correct time at the start of the tests.
const MONDAY: u64 = 1_800_000_000_000;

/// Nodes that ping each other once a second while real time passes. One of them stamps the time.
struct Cluster {
    now_ms: u64,
    state_ms: u64,
    /// The row in the state.
    lead: Option<TimeLead>,
    /// The last stamp before the first gap of over a day.
    gap_since_ms: Option<u64>,
    nodes: Vec<Node>,
}

struct Node {
    /// `None` while the process is stopped.
    clocks: Option<TimeEstimator>,
    wall_ahead: i64,
    booted_ms: u64,
    time: ClusterTime,
}

impl Node {
    fn reading(&self, now_ms: u64) -> ClockReading {
        ClockReading { boot_ms: now_ms - self.booted_ms, wall_ms: now_ms.saturating_add_signed(self.wall_ahead) }
    }
}

impl Cluster {
    fn new(wall_ahead: [i64; 3]) -> Self {
        let time = ClusterTime::default();
        let node = |wall_ahead| Node { clocks: None, wall_ahead, booted_ms: MONDAY - DAY, time };
        let mut cluster =
            Self { now_ms: MONDAY, state_ms: 0, lead: None, gap_since_ms: None, nodes: wall_ahead.map(node).into() };
        for node in 0..3 {
            cluster.start(node);
        }
        cluster
    }

    fn start(&mut self, node: usize) {
        self.nodes[node].clocks = Some(TimeEstimator::new(3, self.lead));
    }

    /// Restarts all nodes with clocks that are wrong by this time, and runs them briefly.
    fn restart_with(&mut self, wall_ahead: i64) {
        self.nodes.iter_mut().for_each(|node| node.wall_ahead = wall_ahead);
        (0..3).for_each(|node| self.start(node));
        self.run(5 * SECOND, |_| 0);
    }

    /// Lets time pass. Each second all nodes exchange pings, and the leader stamps the time if at least two nodes run.
    fn run(&mut self, for_ms: u64, leader: impl Fn(u64) -> usize) {
        for _ in 0..for_ms / SECOND {
            self.now_ms += SECOND;
            self.ping();
            let running = self.nodes.iter().filter(|node| node.clocks.is_some()).count();
            let leader = leader(self.now_ms);
            if running > 1 && self.nodes[leader].clocks.is_some() {
                let stamp = self.nodes[leader].time.at_ms;
                assert!(stamp >= self.state_ms, "a stamp went back from {} to {stamp}", self.state_ms);
                if self.state_ms > 0 && stamp > self.state_ms + DAY {
                    self.gap_since_ms.get_or_insert(self.state_ms);
                }
                self.state_ms = stamp;
                self.lead = current_lead(self.nodes[leader].time, self.lead, self.gap_since_ms);
            }
        }
    }

    fn ping(&mut self) {
        let now_ms = self.now_ms;
        for at in 0..self.nodes.len() {
            let reading = self.nodes[at].reading(now_ms);
            let others = (0..self.nodes.len()).filter(|other| *other != at && self.nodes[*other].clocks.is_some());
            let pings: Vec<(usize, PeerClock)> = others
                .map(|other| (other, &self.nodes[other]))
                .map(|(other, node)| {
                    let time_ms = node.clocks.as_ref().and_then(TimeEstimator::agreed_ms);
                    (other, PeerClock { wall_ms: node.reading(now_ms).wall_ms, time_ms })
                })
                .collect();
            let state_ms = self.state_ms;
            let node = &mut self.nodes[at];
            let Some(clocks) = &mut node.clocks else { continue };
            for (other, clock) in pings {
                clocks.record_peer(NodeId(other as u64 + 1), clock, reading);
            }
            node.time = clocks.time(reading, state_ms);
        }
    }

    fn assert_correct(&self, case: &str) {
        let off = self.state_ms.abs_diff(self.now_ms);
        assert!(off <= TOLERANCE_MS, "{case}: the state's clock is {off} ms off");
    }
}

#[test]
fn a_single_wrong_clock_does_not_change_the_cluster_time() {
    for off in [DAY as i64, -(DAY as i64), TEN_YEARS as i64] {
        for wrong in 0..3 {
            let mut clocks = [0, 40, -40];
            clocks[wrong] = off;
            let mut cluster = Cluster::new(clocks);
            cluster.run(10 * SECOND, |_| wrong);
            cluster.assert_correct("the node with the wrong clock is the leader");
            cluster.run(MINUTE, |now| (now / (3 * SECOND)) as usize % 3);
            cluster.assert_correct("a new leader every three seconds");
            cluster.start(wrong);
            cluster.run(10 * SECOND, |_| wrong);
            cluster.assert_correct("the node with the wrong clock has restarted");
            let offsets = cluster.nodes[0]
                .clocks
                .as_ref()
                .expect("the node must be running")
                .offsets(NodeId(1), cluster.nodes[0].reading(cluster.now_ms));
            assert!((offsets[&NodeId(wrong as u64 + 1)] - off).abs() < 2_000, "{offsets:?}");
        }
    }
}

#[test]
fn the_cluster_time_includes_a_stop_of_the_whole_cluster() {
    let mut cluster = Cluster::new([0, 100, -100]);
    cluster.run(MINUTE, |_| 0);
    for node in &mut cluster.nodes {
        node.clocks = None;
    }
    cluster.now_ms += WEEKEND;
    // Two of three nodes are a majority.
    cluster.start(1);
    cluster.start(2);
    cluster.run(5 * SECOND, |_| 1);
    cluster.assert_correct("after a weekend");
}

#[test]
fn the_cluster_time_advances_without_writes_and_during_a_suspension() {
    let mut cluster = Cluster::new([0, 100, -100]);
    cluster.run(MINUTE, |_| 0);
    let stamped = cluster.state_ms;
    // The nodes ping each other, but no node writes.
    for _ in 0..30 {
        cluster.now_ms += MINUTE;
        cluster.ping();
    }
    assert_eq!(cluster.state_ms, stamped);
    cluster.run(SECOND, |_| 0);
    cluster.assert_correct("after half an hour without a write");
    // The boot-time clock includes the sleep.
    cluster.now_ms += WEEKEND;
    cluster.run(2 * SECOND, |_| 2);
    cluster.assert_correct("after a suspension");
}

#[test]
fn a_jump_of_most_clocks_at_most_doubles_the_speed_of_time() {
    let mut cluster = Cluster::new([0, 0, 0]);
    cluster.run(MINUTE, |_| 0);
    let (before, began) = (cluster.state_ms, cluster.now_ms);
    cluster.nodes[0].wall_ahead = DAY as i64;
    cluster.nodes[1].wall_ahead = DAY as i64;
    cluster.run(HOUR, |now| (now / (3 * SECOND)) as usize % 3);
    let passed = cluster.now_ms - began;
    assert!(
        cluster.state_ms - before <= 2 * passed + TOLERANCE_MS,
        "the cluster time must run at most at twice the normal speed"
    );
    assert!(cluster.nodes[2].time.held_back_ms > 20 * HOUR, "the delay of the cluster time must be reported");
    // A node that restarts meanwhile adopts the estimate of the others.
    cluster.start(0);
    cluster.run(10 * SECOND, |_| 0);
    assert!(cluster.state_ms - before <= 2 * (cluster.now_ms - began) + TOLERANCE_MS);
    // After the clocks are corrected, the estimate is ahead until the cluster was off for that long.
    cluster.nodes[0].wall_ahead = 0;
    cluster.nodes[1].wall_ahead = 0;
    cluster.run(MINUTE, |_| 1);
    assert_eq!(cluster.nodes[2].time.wall_ms(), cluster.now_ms);
    cluster.now_ms += cluster.nodes[2].time.lead_ms;
    (0..3).for_each(|node| cluster.start(node));
    cluster.run(MINUTE, |_| 1);
    cluster.assert_correct("after the clocks were corrected");
}

#[test]
fn with_too_few_clocks_the_time_continues_from_the_state() {
    for wall_ms in [MONDAY + DAY, MONDAY - DAY] {
        let mut clocks = TimeEstimator::new(3, None);
        let mut read_time = |boot_ms: u64, state_ms: u64| {
            let now = ClockReading { boot_ms, wall_ms: wall_ms + boot_ms };
            clocks.time(now, state_ms).at_ms
        };
        // With an empty state there is only the node's own clock, which must not count later.
        assert_eq!(read_time(0, 0), wall_ms);
        let mut state_ms = MONDAY;
        // Stamp as often as a busy cluster: no stamp may add time again that earlier ones have added.
        for boot_ms in (MINUTE..=2 * MINUTE).step_by(10) {
            state_ms = read_time(boot_ms, state_ms);
        }
        assert_eq!(state_ms, MONDAY + MINUTE);
        // After a sleep, the stamps of other nodes include that time.
        assert_eq!(read_time(2 * MINUTE + DAY, state_ms + DAY + MINUTE), state_ms + DAY + MINUTE);
    }
}

#[test]
fn two_nodes_with_wrong_clocks_keep_the_speed_of_time_in_bounds() {
    // Errors of the clocks of the two nodes. The second one begins ten seconds after the first.
    for (first, second) in [(DAY as i64, DAY as i64), (-(DAY as i64), 0), (0, DAY as i64)] {
        let mut cluster = Cluster::new([0, 0, 0]);
        cluster.run(MINUTE, |_| 0);
        cluster.nodes[2].clocks = None;
        cluster.nodes[0].wall_ahead = first;
        cluster.run(10 * SECOND, |_| 0);
        cluster.nodes[1].wall_ahead = second;
        let before = cluster.state_ms;
        cluster.run(MINUTE, |now| (now / (3 * SECOND)) as usize % 2);
        let moved = cluster.state_ms - before;
        assert!((55 * SECOND..=2 * MINUTE + TOLERANCE_MS).contains(&moved), "{first} {second}: {moved} ms in a minute");
    }
}

#[test]
fn time_keeps_its_speed_while_the_state_is_ahead_of_all_clocks() {
    let mut cluster = Cluster::new([0, 0, 0]);
    cluster.state_ms = MONDAY + 6 * HOUR;
    cluster.run(HOUR, |now| (now / (3 * SECOND)) as usize % 3);
    let moved = cluster.state_ms - MONDAY - 6 * HOUR;
    assert!((HOUR - 10 * SECOND..HOUR).contains(&moved), "{moved} ms in an hour");
    // The speed does not depend on the number of readings.
    let (before, reading) = (cluster.state_ms, cluster.nodes[0].reading(cluster.now_ms));
    let clocks = cluster.nodes[0].clocks.as_mut().expect("the node must be running");
    for passed in 1..=1_000 {
        let now = ClockReading { boot_ms: reading.boot_ms + passed, wall_ms: reading.wall_ms + passed };
        cluster.state_ms = clocks.time(now, cluster.state_ms).at_ms;
    }
    assert!((998..=1_000).contains(&(cluster.state_ms - before)), "{} ms in a second", cluster.state_ms - before);
}

#[test]
fn a_node_without_a_majority_of_clocks_judges_ends_by_the_later_time() {
    let now = |wall_ms| ClockReading { boot_ms: 0, wall_ms };
    let mut clocks = TimeEstimator::new(3, None);
    assert_eq!(clocks.time(now(MONDAY + HOUR), MONDAY).at_ms, MONDAY);
    assert_eq!(clocks.expiry_time_ms(now(MONDAY + HOUR), MONDAY), MONDAY + HOUR);
    assert_eq!(clocks.expiry_time_ms(now(MONDAY - HOUR), MONDAY), MONDAY);
    for node in [2, 3] {
        clocks.record_peer(NodeId(node), PeerClock { wall_ms: MONDAY, time_ms: Some(MONDAY) }, now(0));
    }
    assert_eq!(clocks.expiry_time_ms(now(MONDAY + TEN_YEARS), MONDAY), MONDAY);
}

#[test]
fn a_stop_counts_while_the_state_is_ahead_of_all_clocks() {
    let mut cluster = Cluster::new([0, 0, 0]);
    cluster.state_ms = MONDAY + 365 * DAY;
    cluster.run(MINUTE, |_| 0);
    let before = cluster.state_ms;

    // A start with unset clocks does not change the lead.
    for wall_ahead in [-MONDAY.cast_signed(), 0] {
        cluster.now_ms += 15 * DAY;
        cluster.restart_with(wall_ahead);
    }

    assert!((cluster.state_ms - before).abs_diff(30 * DAY) < MINUTE, "{} ms", cluster.state_ms - before);
}

#[test]
fn clocks_that_were_behind_leave_no_lead() {
    let mut cluster = Cluster::new([0, 0, 0]);
    cluster.run(MINUTE, |_| 0);

    for wall_ahead in [-DAY.cast_signed(), 0] {
        cluster.nodes.iter_mut().for_each(|node| node.wall_ahead = wall_ahead);
        (0..3).for_each(|node| cluster.start(node));
        cluster.run(MINUTE, |_| 0);
        assert_eq!(cluster.lead.is_some(), wall_ahead < 0);
    }

    cluster.assert_correct("after the clocks were set");
}

#[test]
fn a_start_in_the_past_does_not_lengthen_a_lead() {
    for (future_ms, past_ms) in [(2 * HOUR, 300 * DAY), (30 * DAY, 10 * DAY), (30 * DAY, 200 * DAY)] {
        let mut cluster = Cluster::new([0, 0, 0]);
        for wall_ahead in [0, future_ms.cast_signed(), 0, -past_ms.cast_signed(), 0] {
            cluster.restart_with(wall_ahead);
        }

        let lead_ms = cluster.state_ms - cluster.now_ms;
        assert!(lead_ms.abs_diff(future_ms) < MINUTE, "{lead_ms} ms after {future_ms} ms and {past_ms} ms");
    }
}

#[test]
fn after_starts_in_the_future_a_stop_of_any_length_counts_and_the_skipped_time_is_known() {
    let mut cluster = Cluster::new([0, 0, 0]);
    for days in [0, 30, 0, 10, 0] {
        cluster.restart_with(days * DAY.cast_signed());
    }
    let before = cluster.state_ms;

    cluster.now_ms += 100 * DAY;
    cluster.restart_with(0);

    assert!((cluster.state_ms - before).abs_diff(100 * DAY) < MINUTE, "{} ms", cluster.state_ms - before);
    let lead = cluster.lead.expect("the lead must outlast the stop");
    assert!(lead.skipped_since(MONDAY).abs_diff(40 * DAY) < MINUTE, "{lead:?}");
    assert_eq!(lead.skipped_since(before), 0);
}

#[test]
fn a_node_that_is_cut_off_remembers_the_lead() {
    let mut cluster = Cluster::new([0, 0, 0]);
    cluster.state_ms = MONDAY + 365 * DAY;
    cluster.run(MINUTE, |_| 0);

    cluster.nodes[1].clocks = None;
    cluster.nodes[2].clocks = None;
    cluster.run(HOUR, |_| 0);

    let time = cluster.nodes[0].time;
    assert!(time.median_ms.is_none() && time.wall_ms().abs_diff(cluster.now_ms) <= TOLERANCE_MS, "{time:?}");
}
