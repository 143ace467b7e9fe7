//! The regions that an operator has taken out of the routing. Their nodes fail the health check by which DNS and load
//! balancers choose a node. They still serve, store and vote.

use crate::codec::read;
use crate::family::Family;
use crate::key;
use crate::query;
use crate::row::{NodeRole, NodeRow, NodeState};
use crate::view::{View, ViewError};
use std::collections::BTreeSet;

/// Returns the regions that are out of the routing.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn unrouted_regions(view: &dyn View) -> Result<BTreeSet<String>, ViewError> {
    Ok(read(view, Family::Sys, key::UNROUTED)?.unwrap_or_default())
}

/// Whether a region in the routing has a node that takes clients.
#[must_use]
pub fn has_routed_node(nodes: &[NodeRow], unrouted: &BTreeSet<String>) -> bool {
    nodes.iter().any(|node| {
        let answers = matches!(node.state, NodeState::Up | NodeState::Draining);
        answers && node.role != NodeRole::Witness && !unrouted.contains(&node.region)
    })
}

/// Whether clients should avoid a region. One that is out of the routing takes them again while all regions in the routing
/// are down, because they would have nowhere else to go.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn is_avoided(view: &dyn View, region: &str) -> Result<bool, ViewError> {
    let unrouted = unrouted_regions(view)?;
    Ok(unrouted.contains(region) && has_routed_node(&query::nodes(view)?, &unrouted))
}
