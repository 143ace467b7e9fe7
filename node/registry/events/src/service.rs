//! What the parts of this crate share.

use crate::reach::AllowedReceivers;
use crate::telemetry;
use parking_lot::Mutex;
use portolan_consensus::{Consensus, StateView};
use portolan_meta::events::{self, EventRow};
use portolan_meta::placement::{Topology, rendezvous_rank};
use portolan_meta::row::{NodeRole, NodeRow, NodeState};
use portolan_meta::webhook::WebhookRow;
use portolan_registry_base::credentials::CredentialStore;
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::state::StateServices;
use portolan_workers::WorkerSet;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

const ROWS_PER_READ: usize = 200;
const ROWS_PER_SEARCH: usize = 10_000;
/// Bounds how often a busy log wakes each waiting request and sender.
const WAKE_INTERVAL: Duration = Duration::from_millis(50);

/// The feed of events, and the webhooks.
pub struct EventService {
    pub(crate) consensus: Arc<Consensus>,
    pub(crate) state: StateServices,
    pub(crate) credentials: Arc<CredentialStore>,
    pub(crate) allowed: AllowedReceivers,
    pub(crate) tasks: TaskTracker,
    /// Cancelled when this node begins to stop.
    pub(crate) leaving: CancellationToken,
    /// The senders on this node, by the ids of their webhooks.
    pub(crate) senders: Mutex<HashMap<u64, (CancellationToken, JoinHandle<()>)>>,
    /// The pending move that the leader has examined last.
    pub(crate) examined: Mutex<Option<EventRow>>,
    pub(crate) trouble: Mutex<Option<String>>,
}

impl EventService {
    pub fn start(
        consensus: &Arc<Consensus>,
        state: &StateServices,
        credentials: &Arc<CredentialStore>,
        allowed: AllowedReceivers,
        tasks: &TaskTracker,
        leaving: &CancellationToken,
        workers: &WorkerSet,
    ) -> Arc<Self> {
        telemetry::describe();
        let service = Arc::new(Self {
            consensus: Arc::clone(consensus),
            state: state.clone(),
            credentials: Arc::clone(credentials),
            allowed,
            tasks: tasks.clone(),
            leaving: leaving.clone(),
            senders: Mutex::default(),
            examined: Mutex::default(),
            trouble: Mutex::default(),
        });
        workers.controller_of("event_feed", &service, Self::keep_feed);
        let stop = workers.stop().clone();
        workers.controller_of("webhooks", &service, move |service| std::future::ready(service.assign_senders(&stop)));
        workers.controller_of("webhook_health", &service, Self::check_health);
        service
    }

    pub(crate) fn applied(&self) -> u64 {
        *self.consensus.applied().borrow()
    }

    /// Waits for a log entry after `applied`. Returns false at the deadline, and if this node stops.
    pub(crate) async fn has_changed(&self, applied: u64, deadline: Instant) -> bool {
        let changed = async {
            sleep(WAKE_INTERVAL).await;
            self.consensus.applied().wait_for(|index| *index > applied).await.is_ok()
        };
        self.leaving.run_until_cancelled(timeout_at(deadline, changed)).await == Some(Ok(true))
    }
}

/// Returns up to `limit` events behind a cursor, and the cursor behind the rows that were read.
pub(crate) async fn search(
    state: &StateView,
    mut cursor: u64,
    limit: usize,
    selects: impl Fn(&EventRow) -> Result<bool, RegistryError>,
) -> Result<(Vec<EventRow>, u64), RegistryError> {
    let mut found = Vec::new();
    for _ in 0..ROWS_PER_SEARCH / ROWS_PER_READ {
        let rows = state.read(|view| events::after(view, cursor, ROWS_PER_READ))?;
        let is_end = rows.len() < ROWS_PER_READ;
        for event in rows {
            if found.len() == limit {
                return Ok((found, cursor));
            }
            cursor = event.id.number;
            found.extend(selects(&event)?.then_some(event));
        }
        if is_end {
            break;
        }
        tokio::task::yield_now().await;
    }
    Ok((found, cursor))
}

/// Depends only on committed rows, so that all nodes agree.
pub(crate) fn sender_of<'t>(topology: &'t Topology, row: &WebhookRow) -> Option<&'t NodeRow> {
    let nodes = topology.nodes().filter(|node| node.role == NodeRole::Full && node.state == NodeState::Up);
    let name = row.name.to_string();
    nodes
        .filter(|node| row.via.is_empty() || row.via.contains(&node.region))
        .min_by_key(|node| rendezvous_rank(&name, node.id))
}
