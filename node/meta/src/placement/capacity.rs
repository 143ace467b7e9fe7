//! Whether the nodes that are up can make the copies that a push waits for.

use super::ack::default_ack;
use super::topology::Topology;
use crate::policy::Policy;
use crate::row::{AckPolicy, NodeRole, NodeRow, NodeState};
use std::fmt;

/// Number of nodes that a shortfall names.
const NAMED_NODES: usize = 5;

/// The regions that can acknowledge the pushes of a policy now.
pub struct AckCapacity<'a> {
    topology: &'a Topology,
    policy: &'a Policy,
    needed: AckPolicy,
    regions: Vec<&'a str>,
}

/// Why no push of a new blob can be acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AckShortfall {
    pub needed: AckPolicy,
    /// Number of regions that can make the copies.
    pub capable: u32,
    /// A weaker ack policy that the nodes can satisfy, if there is one.
    pub possible: Option<AckPolicy>,
    /// The missing nodes, for example `us-1 is down`.
    pub causes: Vec<String>,
}

impl<'a> AckCapacity<'a> {
    #[must_use]
    pub fn of(topology: &'a Topology, policy: &'a Policy) -> Self {
        // The default adapts to the nodes, down to one copy.
        let needed = policy.ack.unwrap_or(default_ack(1));
        Self { topology, policy, needed, regions: capable_regions(topology, policy, needed.copies) }
    }

    #[must_use]
    pub fn is_sufficient(&self) -> bool {
        self.regions.len() >= self.needed.regions as usize
    }

    /// Returns the regions without any one of which the pushes would stop; none if they have stopped.
    #[must_use]
    pub fn critical_regions(&self) -> &[&'a str] {
        if self.regions.len() == self.needed.regions as usize { &self.regions } else { &[] }
    }

    #[must_use]
    pub fn shortfall(&self) -> Option<AckShortfall> {
        if self.is_sufficient() {
            return None;
        }
        let count = |regions: &[&str]| u32::try_from(regions.len()).unwrap_or(u32::MAX);
        let (needed, capable) = (self.needed, count(&self.regions));
        // Further regions protect against more than further copies in one region do.
        let regions = count(&capable_regions(self.topology, self.policy, 1)).min(needed.regions);
        let copies = if regions == capable { needed.copies } else { 1 };
        let causes = self.topology.nodes().filter_map(|node| self.cause(node)).take(NAMED_NODES).collect();
        Some(AckShortfall { needed, capable, possible: (regions > 0).then_some(AckPolicy { regions, copies }), causes })
    }

    fn cause(&self, node: &NodeRow) -> Option<String> {
        let is_missed = node.role == NodeRole::Full
            && self.policy.regions.places_copies_in(&node.region)
            && !self.regions.contains(&node.region.as_str())
            && !self.topology.can_store(node);
        let problem = match node.state {
            NodeState::Up => "cannot store",
            NodeState::Down | NodeState::Out => "is down",
            NodeState::Draining => "is draining",
        };
        is_missed.then(|| format!("{} {problem}", node.name))
    }
}

fn capable_regions<'a>(topology: &'a Topology, policy: &Policy, copies: u32) -> Vec<&'a str> {
    let has_bucket = |region: &str| topology.active_bucket(region).is_some_and(|(id, _)| topology.serves(id));
    let permitted = topology.regions().filter(|region| policy.regions.places_copies_in(region));
    permitted.filter(|region| has_bucket(region) || topology.full_nodes_up(region) >= copies as usize).collect()
}

impl fmt::Display for AckShortfall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let AckPolicy { regions, copies } = self.needed;
        f.write_str("too few regions are up")?;
        if copies > 1 {
            write!(f, " with {copies} nodes that can store")?;
        }
        write!(f, " ({} of {regions}", self.capable)?;
        self.causes.iter().try_for_each(|cause| write!(f, "; {cause}"))?;
        f.write_str(")")
    }
}
