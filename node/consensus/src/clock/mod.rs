//! The cluster time. The leader stamps each command with it, and times in the state are compared with it.
//!
//! Each node estimates it as the median of the wall clocks of all nodes that answer, so that a single wrong clock has
//! no effect. Between two readings the estimate follows the boot-time clock. If the median suddenly jumps ahead,
//! because time synchronization failed on most machines, the estimate follows at most at twice the speed of real time,
//! so that no grace period is shorter than half. After a stop of the whole cluster it starts at the median, because
//! that time has really passed. It never goes back: if the clocks are corrected backwards, it stays ahead of them and
//! keeps its speed, so that lifetimes keep their length.
//!
//! Time decides when something happens, never whether it is safe.
//!
//! - `boot_time`: the clock that continues while the machine is suspended.

pub(crate) mod boot_time;
mod estimate;
#[cfg(test)]
mod tests;

pub(crate) use estimate::ClockReading;
pub use estimate::ClusterTime;

use boot_time::{BootInstant, millis};
use estimate::{TOLERANCE_MS, TimeEstimator};
use parking_lot::Mutex;
use portolan_meta::id::NodeId;
use portolan_meta::query::time_lead;
use portolan_meta::recovery::recovery;
use portolan_meta::time_lead::TimeLead;
use portolan_peer::PeerClock;
use portolan_store::StateDatabase;
use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::sync::Notify;

/// The beginning of 2025. Earlier clocks have not been set, so the cluster time has no lead over them.
const EARLIEST_WALL_MS: u64 = 1_735_689_600_000;

/// Estimates the cluster time.
pub(crate) struct ClusterClock {
    clocks: Mutex<TimeEstimator>,
    updated: Notify,
}

impl ClusterClock {
    /// `members` is the size of the cluster, this node included.
    pub(crate) fn new(members: usize, state: &StateDatabase) -> Self {
        // If the row cannot be read, the leader records the lead again.
        let lead = state.read(time_lead).ok().flatten();
        Self { clocks: Mutex::new(TimeEstimator::new(members, lead)), updated: Notify::new() }
    }

    /// Sets the size of the cluster, this node included.
    pub(crate) fn set_members(&self, members: usize) {
        self.clocks.lock().set_members(members);
    }

    /// Records the clocks that a peer reported, corrected by half of the round trip.
    pub(crate) fn record_peer(&self, node: NodeId, clock: PeerClock, round_trip: Duration) {
        let transit_ms = millis(round_trip) / 2;
        let corrected = |reported_ms: u64| reported_ms.saturating_add(transit_ms);
        let clock = PeerClock { wall_ms: corrected(clock.wall_ms), time_ms: clock.time_ms.map(corrected) };
        self.clocks.lock().record_peer(node, clock, ClockReading::now());
        self.updated.notify_waiters();
    }

    /// Waits until the clocks of a majority are known, for at most `within`. The first time stamp of a cluster can
    /// never be taken back, so a single wrong clock must not determine it.
    pub(crate) async fn wait_for_majority(&self, within: Duration) {
        let known = async {
            loop {
                let updated = self.updated.notified();
                if self.clocks.lock().knows_majority(ClockReading::now()) {
                    return;
                }
                updated.await;
            }
        };
        let _ = tokio::time::timeout(within, known).await;
    }

    /// Returns the clocks that this node reports to its peers.
    pub(crate) fn peer_clock(&self, state_ms: u64) -> PeerClock {
        let now = ClockReading::now();
        let mut clocks = self.clocks.lock();
        clocks.time(now, state_ms);
        PeerClock { wall_ms: now.wall_ms, time_ms: clocks.agreed_ms() }
    }

    /// Returns the cluster time, which is never before `state_ms`, the newest applied time stamp.
    pub(crate) fn time(&self, state_ms: u64) -> ClusterTime {
        self.clocks.lock().time(ClockReading::now(), state_ms)
    }

    /// See [`crate::Consensus::expiry_time_ms`].
    pub(crate) fn expiry_time_ms(&self, state_ms: u64) -> u64 {
        self.clocks.lock().expiry_time_ms(ClockReading::now(), state_ms)
    }

    /// Returns how far the wall clock of each node that answers is ahead of the median, in milliseconds.
    pub(crate) fn offsets(&self, own: NodeId) -> BTreeMap<NodeId, i64> {
        self.clocks.lock().offsets(own, ClockReading::now())
    }
}

/// Returns the record of the lead that the state should have instead of `recorded`.
///
/// `gap_since_ms` is the last time stamp before a recent downtime. If the clocks have gone back, but not beyond it, that
/// downtime was a start with clocks in the future. Only such a start makes a recorded lead longer. Any other growth is
/// taken for clocks that are behind, because the cluster time would jump by it once they are set.
pub(crate) fn current_lead(
    time: ClusterTime,
    recorded: Option<TimeLead>,
    gap_since_ms: Option<u64>,
) -> Option<TimeLead> {
    let Some(median_ms) = time.median_ms.filter(|median_ms| *median_ms >= EARLIEST_WALL_MS) else { return recorded };
    let lead_ms = time.lead_ms;
    if lead_ms == 0 {
        return None;
    }

    let jumped_ms = gap_since_ms.and_then(|since_ms| {
        let earlier_lead = recorded.filter(|row| row.jumped_ms < Some(since_ms)).map_or(0, |row| row.lead_ms);
        let has_passed = median_ms + earlier_lead + TOLERANCE_MS >= since_ms;
        has_passed.then(|| since_ms.max(median_ms + recorded.map_or(0, |row| row.lead_ms)))
    });
    Some(match recorded {
        None => TimeLead { lead_ms, since_ms: median_ms, jumped_ms },
        Some(row) if lead_ms + TOLERANCE_MS < row.lead_ms => TimeLead { lead_ms, ..row },
        Some(row) if lead_ms > row.lead_ms + TOLERANCE_MS && jumped_ms.is_some() => {
            TimeLead { lead_ms, jumped_ms, ..row }
        }
        Some(row) => row,
    })
}

/// Number of the members whose clocks count for a majority. Those that a recovery awaits may never return.
pub(crate) fn counted_clocks(state: &StateDatabase, own: NodeId, members: usize) -> usize {
    // If the row cannot be read, all members count, and the status reports the error.
    let awaited = state.read(recovery).ok().flatten().into_iter().flat_map(|row| row.awaited);
    members.saturating_sub(awaited.filter(|node| *node != own).count())
}

impl ClockReading {
    fn now() -> Self {
        Self { boot_ms: BootInstant::now().millis(), wall_ms: wall_ms() }
    }
}

/// Reads this machine's wall clock, in milliseconds since the Unix epoch. A running node compares time
/// stamps in the state with [`crate::Consensus::time`] instead.
pub(crate) fn wall_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, millis)
}
