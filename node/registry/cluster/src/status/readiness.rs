//! Readiness of this node for pulls and for pushes.

use parking_lot::Mutex;
use portolan_consensus::Consensus;
use portolan_meta::query;
use portolan_meta::routing::is_avoided;
use portolan_meta::row::{NodeRole, NodeRow};
use portolan_registry_base::config::{ReadSettings, ms};
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::layers::LowerLayers;
use portolan_registry_base::state::{StateReader, StateServices};
use portolan_store::{Blobs, WriteFault};
use serde::Serialize;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::spawn_blocking;
use tokio::time::{MissedTickBehavior, interval, timeout};
use tokio_util::sync::CancellationToken;

/// Time limit for the disk check, which lists a folder. A slower disk cannot serve pulls.
const DISK_TIMEOUT: Duration = Duration::from_secs(1);

/// Readiness of this node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Readiness {
    /// Reasons why the node is not ready; empty if it is ready.
    pub reasons: Vec<String>,
}

impl Readiness {
    /// Whether the node is ready.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.reasons.is_empty()
    }
}

/// Checks whether this node can serve clients.
pub struct ReadinessCheck {
    consensus: Arc<Consensus>,
    region: String,
    blobs: Arc<Blobs>,
    reader: Arc<StateReader>,
    settings: ReadSettings,
    started: Instant,
    /// Cancelled when the node leaves or stops.
    leaving: CancellationToken,
    /// The reason why the last check could not read the disk.
    unreadable: Mutex<Option<String>>,
}

impl ReadinessCheck {
    pub fn new(
        layers: &LowerLayers,
        state: &StateServices,
        settings: ReadSettings,
        leaving: &CancellationToken,
    ) -> Self {
        Self {
            consensus: Arc::clone(&layers.consensus),
            region: layers.replication.region().to_owned(),
            blobs: Arc::clone(&layers.blobs),
            reader: Arc::clone(&state.reader),
            settings,
            started: Instant::now(),
            leaving: leaving.clone(),
            unreadable: Mutex::default(),
        }
    }

    /// See `Registry::pull_readiness`.
    pub fn for_pulls(&self) -> Result<Readiness, RegistryError> {
        let mut reasons = Vec::new();
        if self.leaving.is_cancelled() {
            reasons.push("the node is stopping".to_owned());
        }
        reasons.extend(self.unreadable.lock().clone());
        reasons.extend(self.state_problems()?);
        Ok(Readiness { reasons })
    }

    /// Reasons why the state of this node does not suffice to serve clients: the node has not joined the cluster yet,
    /// or lags behind. The cluster report uses them too: a leader alone does not mean that this node accepts pushes.
    pub(crate) fn state_problems(&self) -> Result<Vec<String>, RegistryError> {
        let mut reasons = Vec::new();
        let known = self.reader.local().read(|view| query::node(view, self.consensus.node()))?;
        match known {
            None => reasons.push("this node has not joined the cluster yet".to_owned()),
            Some(row) if !self.is_confirmed(&row) => {
                reasons.push("the cluster has not confirmed the start of this node yet".to_owned());
            }
            Some(_) => {}
        }
        let status = self.consensus.status();
        let lag = status.committed.saturating_sub(status.applied);
        if lag > self.settings.ready_lag_entries {
            reasons.push(format!("this node is {lag} log entries behind"));
        }
        Ok(reasons)
    }

    /// Whether this node has caught up with the cluster since its start: it has applied the record of this start, or
    /// passed a read barrier. Before that, its state is as old as its last stop. It does not know how many entries it
    /// lacks, so a lag of 0 means nothing, and it would return 503 for newer content that other nodes serve.
    ///
    /// After `reads.ready_wait_ms` the node is ready anyway, like one that lost its leader while it ran. Without a
    /// quorum it still serves every digest that it can reach (P7 in `node/ARCHITECTURE.md`), and a region that restarts
    /// while it is cut off must not lose its pulls.
    fn is_confirmed(&self, own: &NodeRow) -> bool {
        own.incarnation >= self.consensus.incarnation()
            || self.reader.has_been_confirmed()
            || self.started.elapsed() >= ms(self.settings.ready_wait_ms)
    }

    /// Why this node cannot store; `None` if it can. Readiness, pings and the status all use this one fact.
    pub fn write_fault(&self) -> Option<WriteFault> {
        if self.consensus.is_stalled() {
            return Some(WriteFault::Stalled);
        }
        let unreadable = self.unreadable.lock().clone();
        unreadable.map(WriteFault::Failed).or_else(|| self.blobs.write_fault())
    }

    fn has_writable_peer(&self) -> Result<bool, RegistryError> {
        let (status, rows) = (self.consensus.status(), self.reader.local().read(query::nodes)?);
        let others = rows.iter().filter(|row| row.id != status.node && row.role == NodeRole::Full);
        let answering = others.filter_map(|row| status.nodes.get(&row.id)).filter(|progress| progress.answers);
        Ok(answering.filter_map(|progress| progress.condition.as_ref()).any(|other| other.ready && other.writable))
    }

    /// Whether the node stops on purpose.
    pub(super) fn is_leaving(&self) -> bool {
        self.leaving.is_cancelled()
    }

    /// Why the tags of this node may be old. With a stalled log, they are as soon as the leader changes.
    pub fn staleness(&self) -> Option<String> {
        if self.consensus.is_stalled() {
            return Some(WriteFault::Stalled.to_string());
        }
        let is_cut_off = self.reader.is_cut_off() || self.reader.is_confirmation_overdue();
        is_cut_off.then(|| "this node is cut off from the majority of the voters".to_owned())
    }

    /// Checks at an interval whether the disk can be read and written, until `stop` is cancelled.
    /// While a check hangs, no other one starts.
    pub async fn watch_disk(&self, every: Duration, stop: &CancellationToken) {
        tokio::join!(self.watch_reads(every, stop), stop.run_until_cancelled(self.probe_writes(every)));
    }

    async fn probe_writes(&self, every: Duration) {
        loop {
            tokio::time::sleep(every).await;
            let blobs = Arc::clone(&self.blobs);
            if let Err(error) = spawn_blocking(move || blobs.probe_writes()).await {
                tracing::error!(%error, "cannot probe the disk");
            }
        }
    }

    async fn watch_reads(&self, every: Duration, stop: &CancellationToken) {
        let mut ticks = interval(every);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut running = None;
        while stop.run_until_cancelled(ticks.tick()).await.is_some() {
            let blobs = Arc::clone(&self.blobs);
            let check = running.get_or_insert_with(|| spawn_blocking(move || blobs.check_readable()));
            let found = timeout(DISK_TIMEOUT, &mut *check).await;
            if found.is_ok() {
                running = None;
            }
            self.note_disk(match found {
                Ok(Ok(Ok(()))) => None,
                Ok(Ok(Err(error))) => Some(format!("the disk cannot be read: {error}")),
                Ok(Err(error)) => Some(format!("the disk check failed: {error}")),
                Err(_) => Some("the disk does not respond".to_owned()),
            });
        }
    }

    fn note_disk(&self, reason: Option<String>) {
        let mut known = self.unreadable.lock();
        if let Some(reason) = reason.as_ref().filter(|_| known.is_none()) {
            tracing::error!(reason, "this node cannot serve blobs from its disk");
        }
        *known = reason;
    }

    /// See `Registry::push_readiness`.
    pub async fn for_pushes(&self) -> Result<Readiness, RegistryError> {
        let mut readiness = self.for_pulls()?;
        if self.consensus.role() != NodeRole::Full {
            // The other roles pass uploads on to full nodes.
            readiness.reasons.extend((!self.has_writable_peer()?).then(|| "no full node can store".to_owned()));
        } else if let Some(fault) = self.write_fault()
            // Otherwise the load balancer would have no node for the small pushes that fit.
            && (fault != WriteFault::NearlyFull || self.has_writable_peer()?)
        {
            readiness.reasons.push(fault.to_string());
        }
        // Pushes wait for an election, so the node accepts them meanwhile.
        if let Err(error) = self.reader.try_linearizable().await
            && !(matches!(error, RegistryError::NotConfirmed) && self.reader.awaits_election())
        {
            readiness.reasons.push(error.to_string());
        }
        Ok(readiness)
    }

    /// Whether the node serves pulls, its tags are current, and its region is in the routing and the expected one.
    pub fn for_current_tags(&self, expected_region: Option<&str>) -> Result<Readiness, RegistryError> {
        let mut readiness = self.for_pulls()?;
        readiness.reasons.extend(self.staleness());

        if let Some(expected) = expected_region.filter(|expected| *expected != self.region) {
            readiness.reasons.push(format!("the node is in the region {}, not in {expected:?}", self.region));
        }

        // Raft stops as soon as RocksDB cannot create a file. The reads that wait for it at that moment fail, and clients
        // do not repeat a `HEAD`.
        if self.consensus.is_short_of_space() {
            readiness.reasons.push("the disk has almost no space or inodes left for the metadata".to_owned());
        }

        if self.reader.local().read(|view| is_avoided(view, &self.region))? {
            readiness.reasons.push(format!("an operator has taken the region {} out of the routing", self.region));
        }
        Ok(readiness)
    }
}
