//! Estimates the cluster time from given clock readings.

use portolan_meta::id::NodeId;
use portolan_meta::time_lead::TimeLead;
use portolan_peer::PeerClock;
use std::collections::BTreeMap;

/// Clocks that differ by less agree. This covers drift, round trips and slow answers.
pub(crate) const TOLERANCE_MS: u64 = 5_000;

/// A cluster time that is ahead of the clocks loses one millisecond in this time. If it ran noticeably slower, roles,
/// secrets and tokens would last longer than granted.
const SLEW_INTERVAL_MS: u64 = 1_000;
/// Age up to which the clock reading of a peer is used.
const FRESH_MS: u64 = 30_000;

/// The cluster time, as this node estimates it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClusterTime {
    /// Milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// Milliseconds by which the median of the clocks is ahead, because most of them jumped; normally 0.
    pub held_back_ms: u64,
    /// The median of the wall clocks; `None` unless the clocks of a majority agree.
    pub median_ms: Option<u64>,
    /// Milliseconds by which the cluster time is ahead of the clocks, because they once were; normally 0.
    pub lead_ms: u64,
}

impl ClusterTime {
    /// The time that the world outside the cluster has, as far as it is known. Use it for certificates, and for the
    /// time stamps of other systems. Unlike the cluster time, it jumps when the clocks are corrected.
    #[must_use]
    pub fn wall_ms(self) -> u64 {
        self.median_ms.unwrap_or(self.at_ms.saturating_sub(self.lead_ms))
    }
}

/// Readings of this machine's clocks at one moment, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ClockReading {
    /// Since the machine's start, including the time in which it slept.
    pub(crate) boot_ms: u64,
    /// Wall clock, since the Unix epoch.
    pub(crate) wall_ms: u64,
}

/// Clock readings of all nodes, and the last estimate.
pub(super) struct TimeEstimator {
    members: usize,
    peers: BTreeMap<NodeId, PeerClockReading>,
    last: Option<TimeEstimate>,
    /// The lead over the clocks when a majority of them last agreed. Until then, the one in the state.
    lead_ms: u64,
    /// Whether the lead in the state has certainly been caused by clocks that were ahead.
    is_lead_certain: bool,
    /// The last result of [`Self::expiry_time_ms`] with its arguments. Many requests need it within a millisecond.
    expiry: Option<((ClockReading, u64), u64)>,
}

/// Clock reading of a peer, and the boot time at which it arrived.
struct PeerClockReading {
    clock: PeerClock,
    boot_ms: u64,
}

#[derive(Clone, Copy)]
struct TimeEstimate {
    at_ms: u64,
    boot_ms: u64,
    /// Whether the clocks of a majority of the members agreed.
    agreed: bool,
    /// Whether they have agreed since the process started. Until then the estimate may jump to their median.
    confirmed: bool,
}

impl TimeEstimator {
    pub(super) fn new(members: usize, lead: Option<TimeLead>) -> Self {
        Self {
            members: members.max(1),
            peers: BTreeMap::new(),
            last: None,
            lead_ms: lead.map_or(0, |row| row.lead_ms),
            is_lead_certain: lead.is_some_and(|row| row.jumped_ms.is_some()),
            expiry: None,
        }
    }

    pub(super) fn set_members(&mut self, members: usize) {
        self.members = members.max(1);
        self.expiry = None;
    }

    pub(super) fn record_peer(&mut self, node: NodeId, clock: PeerClock, now: ClockReading) {
        self.peers.insert(node, PeerClockReading { clock, boot_ms: now.boot_ms });
        self.expiry = None;
    }

    pub(super) fn time(&mut self, now: ClockReading, state_ms: u64) -> ClusterTime {
        let walls: Vec<u64> = self.fresh(now, |clock| Some(clock.wall_ms)).chain([now.wall_ms]).collect();
        let median = lower_median(walls.clone()).unwrap_or(now.wall_ms);
        let is_majority = |count: usize| count * 2 > self.members;
        let agreed = is_majority(walls.iter().filter(|wall| wall.abs_diff(median) <= TOLERANCE_MS).count());
        let confirmed = self.last.filter(|last| last.confirmed);
        let (at_ms, boot_ms) = match confirmed {
            Some(last) if agreed => self.follow(last, median, now),
            None if agreed || state_ms == 0 => (self.first_time(median, state_ms, now), now.boot_ms),
            None if is_majority(walls.len()) => (median.max(self.extrapolate(state_ms, now)), now.boot_ms),
            _ => (self.extrapolate(state_ms, now), now.boot_ms),
        };
        // If the state is ahead of the clocks, the estimate continues from there.
        let at_ms = at_ms.max(state_ms);
        let estimate = TimeEstimate { at_ms, boot_ms, agreed, confirmed: agreed || confirmed.is_some() };
        // Do not continue from an estimate that only this node's clock supports.
        self.last = (agreed || state_ms > 0).then_some(estimate);
        let held_back_ms = if ahead(median, at_ms) && agreed { median - at_ms } else { 0 };
        if agreed {
            self.lead_ms = if ahead(at_ms, median) { at_ms - median } else { 0 };
        }
        ClusterTime { at_ms, held_back_ms, median_ms: agreed.then_some(median), lead_ms: self.lead_ms }
    }

    /// Returns the first estimate of this process.
    ///
    /// A node that joins a running cluster adopts the estimate of the others, which may differ from the median. After a
    /// stop of all nodes, a cluster time that is ahead keeps its lead, so that the stop counts. But if the clocks have
    /// passed the state, an uncertain lead ends: the clocks may have been behind when it was recorded.
    fn first_time(&self, median: u64, state_ms: u64, now: ClockReading) -> u64 {
        let is_ahead = self.is_lead_certain || ahead(state_ms, median);
        let adopted = self.peers_time(now).filter(|time| is_ahead || ahead(median, *time));
        adopted.unwrap_or(if is_ahead { median.saturating_add(self.lead_ms) } else { median })
    }

    /// Returns the time while too few clocks are known, or while they disagree, so that this node's own may be wrong.
    /// It advances with the boot-time clock from the last estimate, not from `state_ms`: the state already includes the
    /// time up to its newest stamp, which would count twice.
    fn extrapolate(&self, state_ms: u64, now: ClockReading) -> u64 {
        let advanced = |last: TimeEstimate| last.at_ms + now.boot_ms.saturating_sub(last.boot_ms);
        self.last.map_or(state_ms, advanced).max(state_ms)
    }

    /// Returns the estimate that follows `last` while the clocks of a majority agree, and the boot time to which it
    /// belongs.
    fn follow(&self, last: TimeEstimate, median: u64, now: ClockReading) -> (u64, u64) {
        let elapsed_ms = now.boot_ms.saturating_sub(last.boot_ms);
        let mut expected = last.at_ms + elapsed_ms;
        // The boot-time clock of a paused virtual machine may stand still. The estimates of the peers include that
        // time.
        if let Some(others) = self.peers_time(now) {
            expected = expected.max(others.min(median));
        }
        let slowed = last.at_ms + elapsed_ms / 2;
        if ahead(median, expected) {
            (expected.max(median.min(last.at_ms + 2 * elapsed_ms)), now.boot_ms)
        } else if ahead(expected, median) {
            let lost_ms = (now.boot_ms / SLEW_INTERVAL_MS).saturating_sub(last.boot_ms / SLEW_INTERVAL_MS);
            (expected - lost_ms, now.boot_ms)
        } else if median > slowed {
            (median, now.boot_ms)
        } else {
            // Within the tolerance, run at half speed until the clocks have caught up.
            // An odd millisecond counts in the next reading.
            (slowed, now.boot_ms - elapsed_ms % 2)
        }
    }

    /// Returns the median of the peers' estimates, if a majority of the members supports it.
    fn peers_time(&self, now: ClockReading) -> Option<u64> {
        let times: Vec<u64> = self.fresh(now, |clock| clock.time_ms).collect();
        if (times.len() + 1) * 2 > self.members { lower_median(times) } else { None }
    }

    /// Whether the clocks of a majority of the members are known.
    pub(super) fn knows_majority(&self, now: ClockReading) -> bool {
        (self.fresh(now, |clock| Some(clock.wall_ms)).count() + 1) * 2 > self.members
    }

    /// See [`crate::Consensus::expiry_time_ms`].
    pub(super) fn expiry_time_ms(&mut self, now: ClockReading, state_ms: u64) -> u64 {
        if let Some((_, at_ms)) = self.expiry.filter(|(arguments, _)| *arguments == (now, state_ms)) {
            return at_ms;
        }
        let at_ms = self.time(now, state_ms).at_ms;
        let at_ms = if self.knows_majority(now) { at_ms } else { at_ms.max(now.wall_ms) };
        self.expiry = Some(((now, state_ms), at_ms));
        at_ms
    }

    /// Returns the last estimate if the clocks of a majority agreed. Peers must not adopt one that may be wrong.
    pub(super) fn agreed_ms(&self) -> Option<u64> {
        self.last.filter(|last| last.agreed).map(|last| last.at_ms)
    }

    fn fresh(&self, now: ClockReading, pick: impl Fn(&PeerClock) -> Option<u64>) -> impl Iterator<Item = u64> {
        let current = move |reading: &PeerClockReading| {
            let age = now.boot_ms.saturating_sub(reading.boot_ms);
            pick(&reading.clock).filter(|_| age <= FRESH_MS).map(|reported_ms| reported_ms.saturating_add(age))
        };
        self.peers.values().filter_map(current)
    }

    pub(super) fn offsets(&self, own: NodeId, now: ClockReading) -> BTreeMap<NodeId, i64> {
        let age = |reading: &PeerClockReading| now.boot_ms.saturating_sub(reading.boot_ms);
        let fresh = self.peers.iter().filter(|(_, reading)| age(reading) <= FRESH_MS);
        let mut walls: BTreeMap<NodeId, u64> =
            fresh.map(|(node, reading)| (*node, reading.clock.wall_ms + age(reading))).collect();
        walls.insert(own, now.wall_ms);
        let median = lower_median(walls.values().copied().collect()).unwrap_or(now.wall_ms);
        let offset = |wall: u64| i64::try_from(i128::from(wall) - i128::from(median)).unwrap_or(i64::MAX);
        walls.into_iter().map(|(node, wall)| (node, offset(wall))).collect()
    }
}

/// Whether `one` is ahead of `other` by more than the tolerance.
fn ahead(one: u64, other: u64) -> bool {
    one > other.saturating_add(TOLERANCE_MS)
}

/// Returns the median. Of two middle values it is the earlier one, because a time that is too early only delays things.
fn lower_median(mut times: Vec<u64>) -> Option<u64> {
    times.sort_unstable();
    times.get(times.len().checked_sub(1)? / 2).copied()
}
