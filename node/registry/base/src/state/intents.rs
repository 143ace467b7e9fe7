//! The wait of a writer for the holders of leases; see [`portolan_meta::lease`].
//!
//! The timers here stand still while the machine sleeps. That only makes a wait longer.

use super::fence::ChangeFence;
use crate::error::RegistryError;
use crate::telemetry;
use parking_lot::Mutex;
use portolan_consensus::Consensus;
use portolan_meta::command::Command;
use portolan_meta::lease::{LEASE_EXPIRY, abandoned, last_departure};
use portolan_meta::query;
use portolan_meta::view::ViewError;
use portolan_sabotage::Sabotage;
use portolan_workers::WorkerSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

const UPKEEP_INTERVAL: Duration = Duration::from_secs(1);
/// A node that fails is down long before this time, and then no writer waits for it.
const WARN_AFTER: Duration = Duration::from_secs(60);
/// Time without a wait after which the earlier ones say nothing about the present.
const FORGET_AFTER: Duration = Duration::from_secs(600);

/// Consecutive waits that have expired.
struct ExpiredWaits {
    first: Instant,
    last: Instant,
    nodes: Vec<String>,
}

/// The waits of this node for write intents.
pub struct IntentWaits {
    consensus: Arc<Consensus>,
    fence: ChangeFence,
    /// The last departure of a reader, and when this start of the node first saw it.
    departure: Mutex<(Option<u64>, Option<Instant>)>,
    expired: Mutex<Option<ExpiredWaits>>,
}

impl IntentWaits {
    /// Also starts the removal of abandoned intents.
    pub fn start(consensus: &Arc<Consensus>, fence: &ChangeFence, workers: &WorkerSet) -> Arc<Self> {
        let waits = Arc::new(Self {
            consensus: Arc::clone(consensus),
            fence: fence.clone(),
            departure: Mutex::default(),
            expired: Mutex::default(),
        });
        workers.controller_of("write_intents", &waits, Self::upkeep);
        waits
    }

    async fn upkeep(self: Arc<Self>) -> Result<Duration, ViewError> {
        self.last_departure()?;
        let now_ms = self.consensus.time().at_ms;
        if !self.consensus.local().read(|view| abandoned(view, now_ms))?.is_empty()
            && self.consensus.status().is_leader()
        {
            // It fails only without a majority, and the next step repeats it.
            let _ = self.consensus.propose(Command::RemoveAbandonedIntents, Instant::now() + LEASE_EXPIRY).await;
        }
        Ok(UPKEEP_INTERVAL)
    }

    fn last_departure(&self) -> Result<Option<Instant>, ViewError> {
        let index = self.consensus.local().read(last_departure)?;
        let mut known = self.departure.lock();
        if known.0 < index {
            *known = (index, Some(Instant::now()));
        }
        Ok(known.1)
    }

    /// Waits until no node can read under a lease without having applied the intent, which this node has applied.
    pub(super) async fn wait(&self, index: u64) -> Result<(), RegistryError> {
        if portolan_sabotage::is(Sabotage::MoveWithoutWait) {
            return Ok(());
        }
        // In this order, each reader is either asked, or has departed.
        let nodes = self.consensus.local().read(query::nodes)?;
        let departure = self.last_departure()?;
        let nodes = self.fence.silent_until(nodes, index, Instant::now() + LEASE_EXPIRY).await;
        if let Some(departure) = departure {
            sleep_until(departure + LEASE_EXPIRY).await;
        }
        telemetry::intent_waits(if nodes.is_empty() { "confirmed" } else { "expired" }).increment(1);
        let (mut expired, last) = (self.expired.lock(), Instant::now());
        let first = expired
            .take()
            .filter(|earlier| earlier.last.elapsed() < FORGET_AFTER)
            .map_or(last, |earlier| earlier.first);
        *expired = (!nodes.is_empty()).then_some(ExpiredWaits { first, last, nodes });
        Ok(())
    }

    /// The first nodes that do not confirm intents, if waits keep expiring.
    pub fn failure(&self) -> Option<String> {
        let expired = self.expired.lock();
        let expired = expired
            .as_ref()
            .filter(|waits| waits.last - waits.first >= WARN_AFTER && waits.last.elapsed() < FORGET_AFTER)?;
        expired.nodes.chunks(8).next().map(|names| names.join(", "))
    }
}
