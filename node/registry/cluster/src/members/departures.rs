//! The progress of members that drain or leave the cluster. Each node counts their copies in the background, so that
//! frequent reports cost nothing.

use super::copies;
use parking_lot::Mutex;
use portolan_consensus::{Consensus, StateView};
use portolan_meta::id::{NodeId, StoreId};
use portolan_meta::membership::{copies_left, members};
use portolan_meta::row::MemberIntent;
use portolan_meta::view::{View, ViewError};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// Shortest pause between two counts.
const PAUSE: Duration = Duration::from_secs(1);
/// The pause is this many times as long as the previous count, so that the counts of large nodes cost little.
const PAUSE_FACTOR: u32 = 20;

/// Number of counts from which the speed of a departure follows.
const COUNTS: usize = 60;

/// A member that drains or leaves the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Departure {
    pub(crate) node: NodeId,
    pub(crate) intent: MemberIntent,
    /// Number of copies that the node still has; `None` if they are not counted yet.
    pub(crate) copies_left: Option<u64>,
    /// Estimated time until it has none; `None` if unknown.
    pub(crate) time_left: Option<Duration>,
}

/// The latest counts of the copies of one node, the newest last.
#[derive(Debug, Default)]
struct CopyCounts(VecDeque<(Instant, u64)>);

impl CopyCounts {
    fn add(&mut self, at: Instant, copies: u64) {
        // The node may have fetched more copies before it began to drain.
        if self.latest().is_some_and(|latest| latest < copies) {
            self.0.clear();
        }
        self.0.push_back((at, copies));
        if self.0.len() > COUNTS {
            self.0.pop_front();
        }
    }

    fn latest(&self) -> Option<u64> {
        self.0.back().map(|(_, copies)| *copies)
    }

    /// Estimates the time until no copies are left; `None` while their number does not fall.
    fn time_left(&self) -> Option<Duration> {
        let ((began, before), (at, left)) = (self.0.front()?, self.0.back()?);
        let nanos = at.duration_since(*began).as_nanos().checked_mul(u128::from(*left))?;
        let left = nanos.checked_div(u128::from(before.saturating_sub(*left)))?;
        Some(Duration::from_nanos(u64::try_from(left).ok()?))
    }
}

/// Counts the copies of members that drain or leave.
pub struct DepartureTracker {
    consensus: Arc<Consensus>,
    copies: Mutex<BTreeMap<NodeId, CopyCounts>>,
}

impl DepartureTracker {
    pub fn new(consensus: Arc<Consensus>) -> Arc<Self> {
        Arc::new(Self { consensus, copies: Mutex::default() })
    }

    /// The members that drain or leave, by id.
    pub(crate) fn current(&self, view: &dyn View) -> Result<Vec<Departure>, ViewError> {
        let leaving = members(view)?.into_iter().filter(|(_, row)| row.intent != MemberIntent::Member);
        leaving.map(|(node, row)| self.departure(view, node, row.intent)).collect()
    }

    fn departure(&self, view: &dyn View, node: NodeId, intent: MemberIntent) -> Result<Departure, ViewError> {
        // The end must be exact. Before that, the last count is sufficient.
        let is_empty = copies_left(view, StoreId::from(node), 1)? == 0;
        if is_empty {
            return Ok(Departure { node, intent, copies_left: Some(0), time_left: None });
        }
        let copies = self.copies.lock();
        let counts = copies.get(&node);
        let copies_left = counts.and_then(CopyCounts::latest).map(|copies| copies.max(1));
        Ok(Departure { node, intent, copies_left, time_left: counts.and_then(CopyCounts::time_left) })
    }

    /// Adds new counts, and removes those of nodes that do not leave any more.
    fn record(&self, at: Instant, counted: BTreeMap<NodeId, u64>) {
        let mut copies = self.copies.lock();
        copies.retain(|node, _| counted.contains_key(node));
        for (node, count) in counted {
            copies.entry(node).or_default().add(at, count);
        }
    }

    /// Counts the copies until the node stops.
    pub async fn run_until(self: Arc<Self>, stop: CancellationToken) {
        loop {
            let (began, state, stopping) = (Instant::now(), self.consensus.local(), stop.clone());
            // The count ends soon after the stop. It is awaited, because it keeps the database open.
            match tokio::task::spawn_blocking(move || count_copies(&state, &stopping)).await {
                _ if stop.is_cancelled() => return,
                Ok(Ok(copies)) => self.record(Instant::now(), copies),
                Ok(Err(error)) => tracing::error!(%error, "cannot count the copies of a leaving node"),
                Err(error) => tracing::error!(%error, "the count of the copies of a leaving node failed"),
            }
            let pause = PAUSE.max(began.elapsed() * PAUSE_FACTOR);
            if stop.run_until_cancelled(tokio::time::sleep(pause)).await.is_none() {
                return;
            }
        }
    }
}

/// Counts the copies of each member that drains or leaves. Ends early when the node stops. Blocks.
fn count_copies(state: &StateView, stop: &CancellationToken) -> Result<BTreeMap<NodeId, u64>, ViewError> {
    let mut counts = BTreeMap::new();
    for (node, row) in state.read(|view| members(view))? {
        if row.intent != MemberIntent::Member {
            let count: &mut u64 = counts.entry(node).or_default();
            copies::for_each_page(state, node.into(), |_, page| {
                *count += page.len() as u64;
                Ok(!stop.is_cancelled())
            })?;
        }
    }
    Ok(counts)
}

#[cfg(test)]
mod tests {
    use super::{CopyCounts, Duration, Instant};

    #[test]
    fn the_time_left_follows_from_the_copies_that_have_moved() {
        let (mut counts, began) = (CopyCounts::default(), Instant::now());
        for (second, copies, expected) in
            [(0, 100, None), (1, 100, None), (2, 120, None), (12, 60, Some(10)), (22, 20, Some(4)), (32, 0, Some(0))]
        {
            counts.add(began + Duration::from_secs(second), copies);
            let found = counts.time_left();
            assert_eq!(found, expected.map(Duration::from_secs), "after {second} s, {copies} copies");
        }
    }
}
