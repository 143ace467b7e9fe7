//! Whether this node has a leader. Without one, no change of a role can arrive.

use parking_lot::Mutex;
use portolan_consensus::Consensus;
use portolan_meta::query;
use portolan_meta::view::ViewError;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Age up to which a known answer counts, because the status of the group takes long to compute.
const FRESH: Duration = Duration::from_millis(200);

pub(crate) struct LeaderWatch {
    consensus: Arc<Consensus>,
    last: Mutex<LastSighting>,
}

#[derive(Default)]
struct LastSighting {
    checked: Option<Instant>,
    /// Whether there was a leader since the start of this node.
    had_leader: bool,
    /// Since when there is none, by the cluster's clock.
    lost_ms: Option<u64>,
}

impl LastSighting {
    /// `stamp_ms`: the newest time stamp that the node has applied, for a node that has not seen a leader since its
    /// start.
    fn update(&mut self, has_leader: bool, now_ms: u64, stamp_ms: u64) {
        self.had_leader |= has_leader;
        self.lost_ms = if has_leader {
            None
        } else {
            self.lost_ms.or(Some(if self.had_leader { now_ms } else { stamp_ms.min(now_ms) }))
        };
    }
}

impl LeaderWatch {
    pub(crate) fn new(consensus: &Arc<Consensus>) -> Self {
        Self { consensus: Arc::clone(consensus), last: Mutex::default() }
    }

    /// How long this node has had no leader. `None`: it has one.
    pub(crate) fn cut_off_ms(&self) -> Option<u64> {
        let now_ms = self.consensus.time().at_ms;
        let mut last = self.last.lock();
        if last.checked.is_none_or(|at| at.elapsed() > FRESH) {
            last.checked = Some(Instant::now());
            let has_leader = self.consensus.status().leader.is_some();
            let stamp_ms = if has_leader { Ok(now_ms) } else { self.stamp_ms() };
            // Without a readable state, the node serves nobody anyway.
            last.update(has_leader, now_ms, stamp_ms.unwrap_or(now_ms));
        }
        last.lost_ms.map(|lost_ms| now_ms.saturating_sub(lost_ms))
    }

    fn stamp_ms(&self) -> Result<u64, ViewError> {
        self.consensus.local().read(query::clock_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::LastSighting;

    #[test]
    fn a_node_is_cut_off_since_it_lost_its_leader_or_since_its_last_entry() {
        let mut last = LastSighting::default();
        for (has_leader, now_ms, lost_ms) in [
            // Since its start, the node has seen no leader.
            (false, 100, Some(40)),
            (false, 200, Some(40)),
            (true, 300, None),
            (false, 400, Some(400)),
            (false, 500, Some(400)),
            (true, 600, None),
        ] {
            last.update(has_leader, now_ms, 40);
            assert_eq!(last.lost_ms, lost_ms, "{now_ms}");
        }
    }
}
