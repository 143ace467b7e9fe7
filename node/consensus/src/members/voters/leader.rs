//! Selects the voters that should lead.

use super::candidate::VoterCandidate;
use portolan_meta::id::NodeId;
use portolan_meta::row::NodeRole;
use std::collections::BTreeSet;

/// How well a node is suited as the leader. The lowest rank is the best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LeaderRank {
    /// A witness leads only while no full node can: it may be far from all clients, on a small machine.
    is_witness: bool,
    /// Position of the region in the order of preference. All other regions come after the preferred ones.
    region: usize,
}

impl LeaderRank {
    /// Returns the rank of a node with this role in this region.
    #[must_use]
    pub fn new(role: NodeRole, region: &str, preferred_regions: &[String]) -> Self {
        let position = preferred_regions.iter().position(|preferred| preferred == region);
        Self { is_witness: role == NodeRole::Witness, region: position.unwrap_or(preferred_regions.len()) }
    }
}

/// Returns the voters that should lead instead of `leader`, with their ranks. A full node relieves a witness as soon as
/// it is ready. Among full nodes, the leadership moves to a preferred region only if the node there has been up for a
/// while: each transfer interrupts writes, and a region that often fails would cause many.
#[must_use]
pub fn better_leaders(
    candidates: &[VoterCandidate],
    voters: &BTreeSet<NodeId>,
    leader: NodeId,
    preferred_regions: &[String],
) -> Vec<(LeaderRank, NodeId)> {
    let rank = |candidate: &VoterCandidate| LeaderRank::new(candidate.role, &candidate.region, preferred_regions);
    let Some(own) = candidates.iter().find(|candidate| candidate.id == leader).map(rank) else { return Vec::new() };
    let is_suitable = |candidate: &&VoterCandidate| {
        voters.contains(&candidate.id)
            && candidate.role != NodeRole::Witness
            && if own.is_witness { candidate.is_ready() } else { candidate.is_successor() && rank(candidate) < own }
    };
    candidates.iter().filter(is_suitable).map(|candidate| (rank(candidate), candidate.id)).collect()
}
