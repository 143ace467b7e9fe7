//! Waits until the other nodes have applied a change that they would otherwise miss: they read digests and settings
//! from their own state.

use crate::config::ms;
use crate::error::RegistryError;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use portolan_consensus::Consensus;
use portolan_meta::id::NodeId;
use portolan_meta::query;
use portolan_meta::row::{NodeRow, NodeState};
use portolan_peer::Peers;
use portolan_sabotage::Sabotage;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Pause between two pings to a node that has not applied the change yet.
const FENCE_PAUSE: Duration = Duration::from_millis(20);

#[derive(Clone)]
pub struct ChangeFence {
    consensus: Arc<Consensus>,
    peers: Arc<Peers>,
    timeout: Duration,
}

impl ChangeFence {
    /// `timeout_ms`: time for the other nodes to confirm a change.
    pub const fn new(consensus: Arc<Consensus>, peers: Arc<Peers>, timeout_ms: u64) -> Self {
        Self { consensus, peers, timeout: ms(timeout_ms) }
    }

    /// Waits until every other node that is up or draining has applied the current state of this node. Returns the
    /// names of the nodes that did not confirm this in time, in lexical order.
    pub async fn wait(&self) -> Result<Vec<String>, RegistryError> {
        // Sabotaged: the response does not wait for other nodes.
        if portolan_sabotage::is(Sabotage::DeleteWithoutFence) {
            return Ok(Vec::new());
        }
        Ok(self.silent_among(self.consensus.local().read(query::nodes)?).await)
    }

    /// As [`Self::wait`], and also names the nodes that are down or out, without waiting for them: they may serve
    /// clients on the other side of a partition.
    pub async fn wait_for_all(&self) -> Result<Vec<String>, RegistryError> {
        let nodes = self.consensus.local().read(query::nodes)?;
        let is_down = |node: &&NodeRow| matches!(node.state, NodeState::Down | NodeState::Out);
        let mut names: Vec<String> = nodes.iter().filter(is_down).map(|node| node.name.clone()).collect();
        names.extend(self.silent_among(nodes).await);
        names.sort();
        Ok(names)
    }

    /// The nodes among those that are up or draining that do not confirm the current state in time.
    async fn silent_among(&self, nodes: Vec<NodeRow>) -> Vec<String> {
        let (own, index) = (self.consensus.node(), *self.consensus.applied().borrow());
        let deadline = Instant::now() + self.timeout;
        let mut waiting: FuturesUnordered<_> = nodes
            .into_iter()
            .filter(|node| node.id != own && matches!(node.state, NodeState::Up | NodeState::Draining))
            .map(|node| async move { (self.applied_by(node.id, index, deadline).await, node.name) })
            .collect();
        let mut silent = Vec::new();
        while let Some((applied, name)) = waiting.next().await {
            if !applied {
                silent.push(name);
            }
        }
        silent.sort();
        if !silent.is_empty() {
            tracing::warn!(?silent, index, "nodes did not confirm a change in time");
        }
        silent
    }

    async fn applied_by(&self, node: NodeId, index: u64, deadline: Instant) -> bool {
        loop {
            let remaining = deadline.saturating_duration_since(Instant::now());
            if remaining.is_zero() {
                return false;
            }
            if let Ok(pong) = self.peers.ping(node, remaining).await
                && pong.applied >= index
            {
                return true;
            }
            tokio::time::sleep(FENCE_PAUSE.min(remaining)).await;
        }
    }
}
