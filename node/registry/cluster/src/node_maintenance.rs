//! Maintenance of this node: its planned stop, until it has started again and is ready. Only one node at a time is in
//! maintenance, so nodes that are to restart at the same moment restart one after the other.
//!
//! While another node is in maintenance, a node that is to stop continues to serve. It cannot know whether the other
//! node will start again, and a service manager kills a node that takes too long to stop. So a node waits only if all
//! of these conditions hold:
//! - SIGTERM has requested the stop. Service managers send it, and start the node again. A user at a terminal and
//!   `portolan dev` stop nodes permanently, with SIGINT or by closing a pipe.
//! - The operator has set `limits.maintenance_wait_ms`, together with the time limit of the service manager.
//! - The other node began to stop recently (see `RETURN_TIME`), or has started again.
//! - A majority of the voters answers. Without one, a stop interrupts no writes. So when three voters stop permanently,
//!   the second one waits for the first, but the third one for nobody.
//!
//! A second signal ends the wait at any time.

use parking_lot::Mutex;
use portolan_consensus::{Consensus, ProposeError};
use portolan_meta::command::{Command, MaintenanceCommand};
use portolan_meta::id::NodeId;
use portolan_meta::level::{MAINTENANCE, level};
use portolan_meta::membership::maintenance;
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::query;
use portolan_meta::view::{View, ViewError};
use portolan_units::time::milliseconds;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

/// Time in which a service manager starts a stopped node again. In Kubernetes, this includes the download of an image
/// and the move of a volume.
const RETURN_TIME: Duration = Duration::from_secs(2 * 60);
/// Pause between two checks of the state.
const POLL: Duration = Duration::from_millis(250);
/// Time limit for one proposal, before the node checks again whether a majority answers.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(5);

/// A node in maintenance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OngoingMaintenance {
    pub(crate) node: NodeId,
    /// Latest end, by the cluster time.
    pub(crate) ends_ms: u64,
    /// Whether this node waits for that one before it stops.
    pub(crate) is_awaited: bool,
}

/// Begins and ends the maintenance of this node.
pub struct NodeMaintenance {
    consensus: Arc<Consensus>,
    awaited: Mutex<Option<AwaitedNode>>,
}

/// The node for which the stop of this one waits.
#[derive(Clone, Debug, PartialEq, Eq)]
struct AwaitedNode {
    id: NodeId,
    name: String,
}

/// Why a node stops without maintenance.
#[derive(Debug, thiserror::Error)]
enum MaintenanceObstacle {
    #[error("the cluster has no other node")]
    SingleNode,
    #[error("the upgrade of the cluster is not finished")]
    LevelTooLow,
    #[error("no majority of the voters answers")]
    NoMajority,
    #[error(transparent)]
    Refused(Refusal),
    #[error("consensus has stopped")]
    Stopped,
    #[error("cannot read the state: {0}")]
    View(#[from] ViewError),
}

/// Ends the wait for another node, also if the waiting future is dropped.
struct WaitGuard<'a>(&'a NodeMaintenance);

impl Drop for WaitGuard<'_> {
    fn drop(&mut self) {
        *self.0.awaited.lock() = None;
    }
}

impl NodeMaintenance {
    pub fn new(consensus: Arc<Consensus>) -> Arc<Self> {
        Arc::new(Self { consensus, awaited: Mutex::default() })
    }

    /// Begins the maintenance of this node, which stops within `stop_limit` afterwards. While another node is in
    /// maintenance, waits for at most `max_wait`. The node stops in any case when this returns.
    pub async fn begin(&self, max_wait: Duration, stop_limit: Duration) {
        let began = Instant::now();
        let _guard = WaitGuard(self);
        match timeout(max_wait, self.begin_when_free(stop_limit + RETURN_TIME)).await {
            Ok(Ok(())) => tracing::info!(waited_ms = milliseconds(began.elapsed()), "this node is in maintenance"),
            Ok(Err(reason)) => tracing::info!(%reason, "stopping without maintenance"),
            Err(_) => tracing::warn!(
                peer = self.awaited_node(),
                waited_ms = milliseconds(began.elapsed()),
                "limits.maintenance_wait_ms has passed; stopping although another node may be in maintenance"
            ),
        }
    }

    /// The name of the node for which the stop of this one waits.
    #[must_use]
    pub fn awaited_node(&self) -> Option<String> {
        self.awaited.lock().as_ref().map(|node| node.name.clone())
    }

    /// The maintenance that is in progress.
    pub(crate) fn current(&self, view: &dyn View) -> Result<Option<OngoingMaintenance>, ViewError> {
        let now_ms = self.consensus.time().at_ms;
        let Some(row) = maintenance(view)?.filter(|row| row.ends_ms > now_ms) else { return Ok(None) };
        let is_awaited = self.awaited.lock().as_ref().is_some_and(|node| node.id == row.node);
        Ok(Some(OngoingMaintenance { node: row.node, ends_ms: row.ends_ms, is_awaited }))
    }

    async fn begin_when_free(&self, return_within: Duration) -> Result<(), MaintenanceObstacle> {
        loop {
            self.check_preconditions()?;
            if let Some(other) = self.other_node()? {
                self.wait_for(other);
            } else if self.propose_begin(return_within).await? {
                return Ok(());
            }
            sleep(POLL).await;
        }
    }

    fn check_preconditions(&self) -> Result<(), MaintenanceObstacle> {
        let state = self.consensus.local();
        let (nodes, committed_level) = (state.read(query::nodes)?.len(), state.read(level)?);
        let status = self.consensus.status();
        if nodes < 2 {
            Err(MaintenanceObstacle::SingleNode)
        } else if committed_level < MAINTENANCE {
            Err(MaintenanceObstacle::LevelTooLow)
        } else if status.leader.is_none() && status.voters_answering() < status.majority() {
            // During an election the voters answer, and the node waits for the new leader.
            Err(MaintenanceObstacle::NoMajority)
        } else {
            Ok(())
        }
    }

    /// The other node that is in maintenance, if there is one.
    fn other_node(&self) -> Result<Option<AwaitedNode>, ViewError> {
        self.consensus.local().read(|view| {
            let ongoing = self.current(view)?.filter(|ongoing| ongoing.node != self.consensus.node());
            let Some(OngoingMaintenance { node: id, .. }) = ongoing else { return Ok(None) };
            let name = query::node(view, id)?.map_or_else(|| format!("node {id}"), |row| row.name);
            Ok(Some(AwaitedNode { id, name }))
        })
    }

    fn wait_for(&self, other: AwaitedNode) {
        let mut awaited = self.awaited.lock();
        if awaited.as_ref() != Some(&other) {
            tracing::info!(id = %other.id, peer = other.name, "waiting to stop: another node is in maintenance");
            *awaited = Some(other);
        }
    }

    /// Returns false if another node was faster, or if the outcome is unknown.
    async fn propose_begin(&self, return_within: Duration) -> Result<bool, MaintenanceObstacle> {
        let (incarnation, return_within_ms) = (self.consensus.incarnation(), milliseconds(return_within));
        match self.propose(MaintenanceCommand::Begin { incarnation, return_within_ms }).await {
            Ok(Outcome::Refused(Refusal::InMaintenance(_))) => Ok(false),
            Ok(Outcome::Refused(refusal)) => Err(MaintenanceObstacle::Refused(refusal)),
            Ok(_) => Ok(true),
            Err(ProposeError::Stopped) => Err(MaintenanceObstacle::Stopped),
            Err(error @ (ProposeError::NoLeader | ProposeError::Deadline | ProposeError::TooLarge { .. })) => {
                tracing::debug!(%error, "cannot begin the maintenance of this node yet");
                Ok(false)
            }
        }
    }

    async fn propose(&self, command: MaintenanceCommand) -> Result<Outcome, ProposeError> {
        self.consensus.propose(Command::Maintenance(command), Instant::now() + PROPOSAL_TIMEOUT).await
    }

    /// Waits until this node is ready after its start, and ends the maintenance that an earlier start began.
    pub async fn end_when_ready(self: Arc<Self>, is_ready: impl Fn() -> bool, stop: CancellationToken) {
        let ended = async {
            while !(is_ready() && self.end().await) {
                sleep(POLL).await;
            }
        };
        stop.run_until_cancelled(ended).await;
    }

    /// Returns whether no maintenance of an earlier start is left.
    async fn end(&self) -> bool {
        let (node, incarnation) = (self.consensus.node(), self.consensus.incarnation());
        match self.consensus.local().read(maintenance) {
            Ok(Some(row)) if row.node == node && row.incarnation < incarnation => {}
            Ok(_) => return true,
            Err(error) => {
                tracing::error!(%error, "cannot read the node in maintenance from the state");
                return false;
            }
        }
        match self.propose(MaintenanceCommand::End { incarnation }).await {
            Ok(_) => {
                tracing::info!("this node is ready again; its maintenance has ended");
                true
            }
            Err(error) => {
                tracing::debug!(%error, "cannot end the maintenance of this node yet");
                false
            }
        }
    }
}
