//! Deletes the files of collected blobs on all nodes immediately, also damaged and cached ones. Without this, the nodes
//! delete the files one after another, and keep damaged ones for some time. The same applies to the bytes of manifests,
//! which are in the databases of the nodes.

use super::pending::{answering_nodes, buckets};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use portolan_meta::id::{NodeId, RepoId};
use portolan_meta::placement::Topology;
use portolan_meta::query;
use portolan_oci::Digest;
use portolan_peer::{MAX_BATCH_BLOBS, PeerError};
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::layers::LowerLayers;
use std::borrow::Cow;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Time limit for a call to a node.
const CALL_TIME: Duration = Duration::from_secs(10);
/// Pause before a node is asked again.
const PAUSE: Duration = Duration::from_millis(250);
/// The same while its bucket keeps failing.
const PAUSE_AFTER_REFUSAL: Duration = Duration::from_secs(2);

/// The blobs of which a node still has something.
pub(super) struct ErasedNode {
    pub(super) name: String,
    pub(super) left: Vec<Digest>,
    /// Whether the node has answered each of the last calls.
    pub(super) answers: bool,
    /// The failure in its bucket.
    pub(super) error: Option<String>,
}

/// Asks every node to delete what it has of these blobs, until nothing is left on those that answer, or until the
/// deadline. Does not wait for nodes and buckets that are down. The result also has the buckets that no node reaches.
pub(super) async fn erase_everywhere(
    layers: &LowerLayers,
    blobs: &[Digest],
    deadline: Instant,
) -> Result<Vec<ErasedNode>, RegistryError> {
    let topology = layers.consensus.local().read(Topology::read)?;
    let mut silent = buckets(&topology, &answering_nodes(&layers.consensus.status()));
    silent.retain(|(_, _, answers)| !answers);
    let calls: FuturesUnordered<_> =
        topology.nodes().map(|node| erase_on(layers, (node.id, node.name.clone()), blobs, deadline)).collect();
    let mut erased: Vec<ErasedNode> = calls.collect().await;
    for (store, name, answers) in silent {
        let row = topology.buckets().find(|(known, _)| *known == store);
        let error = row.and_then(|(_, row)| row.failures.values().next().cloned());
        erased.push(ErasedNode { name, left: blobs.to_vec(), answers, error });
    }
    Ok(erased)
}

async fn erase_on(
    layers: &LowerLayers,
    (id, name): (NodeId, String),
    blobs: &[Digest],
    deadline: Instant,
) -> ErasedNode {
    let mut blobs = Cow::Borrowed(blobs);
    loop {
        let (left, answers) = erase_all_once(layers, id, &blobs, deadline).await;
        let is_down = (!answers && !is_up(layers, id)) || has_bucket_outage(layers, id);
        if left.is_empty() || is_down || Instant::now() + PAUSE >= deadline {
            return ErasedNode { name, left, answers, error: layers.bucket_fault(id) };
        }
        blobs = Cow::Owned(left);
        let pause = if layers.bucket_fault(id).is_some() { PAUSE_AFTER_REFUSAL } else { PAUSE };
        sleep(pause.min(deadline.saturating_duration_since(Instant::now() + PAUSE))).await;
    }
}

/// Returns the blobs of which something is left, and whether the node answers. Does not continue after a failed call,
/// because the others may wait as long for a node that is down.
async fn erase_all_once(
    layers: &LowerLayers,
    node: NodeId,
    blobs: &[Digest],
    deadline: Instant,
) -> (Vec<Digest>, bool) {
    let mut left = Vec::new();
    for (number, part) in blobs.chunks(MAX_BATCH_BLOBS).enumerate() {
        match erase_once(layers, node, part.to_vec(), deadline).await {
            Ok(remaining) => left.extend(remaining),
            Err(error) => {
                tracing::debug!(peer = %node, %error, "a node cannot confirm that it has deleted blobs");
                left.extend_from_slice(&blobs[number * MAX_BATCH_BLOBS..]);
                return (left, false);
            }
        }
    }
    (left, true)
}

/// Asks every node to remove the bytes of the manifests that were deleted in a repository until now, until all that
/// answer have done so, or until the deadline. Returns the names of the others.
pub(super) async fn erase_metadata(
    layers: &LowerLayers,
    repo: RepoId,
    deadline: Instant,
) -> Result<Vec<String>, RegistryError> {
    let index = *layers.consensus.applied().borrow();
    let nodes = layers.consensus.local().read(query::nodes)?;
    let calls: FuturesUnordered<_> = nodes
        .into_iter()
        .map(|node| erase_metadata_on(layers, (node.id, node.name), (repo, index), deadline))
        .collect();
    let pending: Vec<Option<String>> = calls.collect().await;
    Ok(pending.into_iter().flatten().collect())
}

/// Returns the name of the node if it has not done so.
async fn erase_metadata_on(
    layers: &LowerLayers,
    (id, name): (NodeId, String),
    (repo, index): (RepoId, u64),
    deadline: Instant,
) -> Option<String> {
    loop {
        match erase_metadata_once(layers, id, (repo, index), deadline).await {
            Ok(true) => return None,
            Ok(false) => {}
            Err(error) => {
                tracing::debug!(peer = %id, %error, "a node cannot confirm that it has removed purged manifests");
                if !is_up(layers, id) {
                    return Some(name);
                }
            }
        }
        if Instant::now() + PAUSE >= deadline {
            return Some(name);
        }
        sleep(PAUSE).await;
    }
}

async fn erase_metadata_once(
    layers: &LowerLayers,
    node: NodeId,
    (repo, index): (RepoId, u64),
    deadline: Instant,
) -> Result<bool, PeerError> {
    if node == layers.consensus.node() {
        return Ok(layers.consensus.erase_metadata(repo, index));
    }
    let timeout = CALL_TIME.min(deadline.saturating_duration_since(Instant::now()));
    layers.peers.erase_metadata(node, repo, index, timeout).await
}

/// Returns the blobs of which something is left.
async fn erase_once(
    layers: &LowerLayers,
    node: NodeId,
    blobs: Vec<Digest>,
    deadline: Instant,
) -> Result<Vec<Digest>, PeerError> {
    if node == layers.consensus.node() {
        return layers.replication.erase(blobs).await;
    }
    let timeout = CALL_TIME.min(deadline.saturating_duration_since(Instant::now()));
    layers.peers.erase(node, blobs, timeout).await
}

fn has_bucket_outage(layers: &LowerLayers, node: NodeId) -> bool {
    let stores = layers.consensus.local().read(query::stores).unwrap_or_default();
    stores.iter().filter_map(|(_, row)| row.bucket()).any(|row| row.is_down && row.failures.contains_key(&node))
}

fn is_up(layers: &LowerLayers, node: NodeId) -> bool {
    layers.consensus.status().answers(node)
}
