//! Waits until the other nodes have applied a change that they would otherwise miss: they read digests and settings
//! from their own state.

use crate::config::ms;
use crate::error::RegistryError;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use portolan_consensus::Consensus;
use portolan_meta::id::NodeId;
use portolan_meta::lease::is_reader;
use portolan_meta::row::{NodeRow, NodeState};
use portolan_meta::{level, query};
use portolan_peer::{PeerQuestion, Peers, QuestionHandlers};
use portolan_sabotage::Sabotage;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Pause between two pings to a node that has not applied the change yet.
const FENCE_PAUSE: Duration = Duration::from_millis(20);

/// Longest time for which a node delays its answer to a fence.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// Asks whether a node has applied a log index. It answers as soon as it has.
#[derive(Serialize, Deserialize)]
struct AwaitApplied(u64);

impl PeerQuestion for AwaitApplied {
    const TOPIC: &'static str = "await_applied";
    type Answer = bool;
}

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

    /// Lets this node answer the fences of others.
    pub fn answer(consensus: &Arc<Consensus>, handlers: &mut QuestionHandlers) {
        handlers.add(consensus, async |own, _, AwaitApplied(index)| {
            Ok(own.wait_applied(index, Instant::now() + ANSWER_WITHIN).await)
        });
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
        let index = *self.consensus.applied().borrow();
        self.silent_until(nodes, index, Instant::now() + self.timeout).await
    }

    /// The same for a given log index. If it returns a name, the deadline has passed.
    pub(super) async fn silent_until(&self, nodes: Vec<NodeRow>, index: u64, deadline: Instant) -> Vec<String> {
        let own = self.consensus.node();
        let mut waiting: FuturesUnordered<_> = nodes
            .into_iter()
            .filter(|node| node.id != own && is_reader(node))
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
        let can_wait = self.consensus.local().read(level::level).is_ok_and(|level| level >= level::GEO_READS);
        loop {
            let remaining = deadline.saturating_duration_since(Instant::now());
            if remaining.is_zero() {
                return false;
            }
            let has_applied = if can_wait {
                self.peers.ask(node, &AwaitApplied(index), remaining).await
            } else {
                self.peers.ping(node, remaining).await.map(|reply| reply.applied >= index)
            };
            if has_applied == Ok(true) {
                return true;
            }
            tokio::time::sleep(FENCE_PAUSE.min(remaining)).await;
        }
    }
}
