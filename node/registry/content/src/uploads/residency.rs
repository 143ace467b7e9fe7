//! Residency of uploads: an upload file is storage too, so that a session begins only where the policy permits its
//! bytes, and not on a witness, an edge node, or a node that drains or leaves the cluster.

use portolan_meta::id::NodeId;
use portolan_meta::membership::member;
use portolan_meta::placement::Topology;
use portolan_meta::policies;
use portolan_meta::query;
use portolan_meta::row::{MemberIntent, NodeRole, NodeRow, NodeState};
use portolan_oci::RepoName;
use portolan_peer::PeerHealth;
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::layers::LowerLayers;
use std::time::Duration;

/// The nodes that may store the bytes of a repository, if this node must not. Healthy nodes come first, then the
/// nearest. `None` if this node may store them.
pub(crate) fn nodes_elsewhere(layers: &LowerLayers, repo: &RepoName) -> Result<Option<Vec<NodeId>>, RegistryError> {
    let LowerLayers { consensus, peers, .. } = layers;
    let (view, own) = (consensus.local(), consensus.node());
    let regions = view.read(|view| policies::effective(view, repo))?.regions;
    let (row, member) = view.read(|view| Ok::<_, RegistryError>((query::node(view, own)?, member(view, own)?)))?;
    let is_allowed =
        consensus.role() == NodeRole::Full && regions.allow(row.as_ref().map_or("", |node| node.region.as_str()));
    let is_leaving = member.is_some_and(|member| member.intent != MemberIntent::Member);
    if is_allowed && !is_leaving {
        return Ok(None);
    }
    // The state of a node that drains or leaves is `Draining` there.
    let topology = view.read(|view| Topology::read(view))?;
    let may_store =
        |node: &&NodeRow| node.role == NodeRole::Full && node.state == NodeState::Up && regions.allow(&node.region);
    let health = peers.health();
    let rtt = |node: NodeId| health.contact(node).and_then(|contact| contact.rtt).unwrap_or(Duration::MAX);
    let mut nodes: Vec<NodeId> = topology.nodes().filter(may_store).map(|node| node.id).collect();
    let is_sick = |node: &NodeId| health.of(*node) != PeerHealth::Healthy || topology.unwritable().contains(node);
    nodes.sort_by_cached_key(|node| (is_sick(node), rtt(*node)));
    // A push that delays a drain is better than one that fails.
    Ok((!is_allowed || !nodes.is_empty()).then_some(nodes))
}
