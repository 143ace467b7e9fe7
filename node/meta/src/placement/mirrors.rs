//! The nodes that copy an upload while it arrives. Its digest is not known yet, so they need not be its targets.

use super::ack::ack_policy;
use super::topology::Topology;
use crate::id::NodeId;
use crate::level::LARGE_BLOBS;
use crate::policy::Policy;
use crate::row::NodeRow;

/// Returns the fewest nodes whose copies complete the ack policy together with that of the `owner`; none if no choice
/// does. `candidates` are other nodes, the preferred ones first.
#[must_use]
pub fn mirror_nodes(topology: &Topology, policy: &Policy, owner: NodeId, candidates: &[NodeId]) -> Vec<NodeId> {
    if topology.level() < LARGE_BLOBS {
        return Vec::new();
    }
    let ack = ack_policy(topology, policy, owner);
    let (regions, copies) = (ack.regions as usize, ack.copies as usize);
    let counts = |node: &&NodeRow| topology.can_store(node) && policy.regions.places_copies_in(&node.region);
    let mut groups: Vec<Vec<&NodeRow>> = Vec::new();
    for node in [&owner].into_iter().chain(candidates).filter_map(|id| topology.node(*id)).filter(counts) {
        match groups.iter_mut().find(|group| group[0].region == node.region) {
            Some(group) => group.push(node),
            None => groups.push(vec![node]),
        }
    }
    // One node suffices to write an object. Further ones count if that is late.
    groups.retain(|group| group.len() >= copies || topology.active_bucket(&group[0].region).is_some());
    let chosen = groups.get(..regions).unwrap_or_default().iter().flat_map(|group| group.iter().take(copies));
    chosen.map(|node| node.id).filter(|node| *node != owner).collect()
}
