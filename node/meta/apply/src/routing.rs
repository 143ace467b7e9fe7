//! The regions that are out of the routing.

use super::tx::{ApplyTransaction, refused};
use portolan_meta::key;
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::query;
use portolan_meta::routing::{has_routed_node, unrouted_regions};
use portolan_meta::view::ViewError;

/// Changes the routing of one region. The apply decides whether another region is left for the clients, because two
/// operators may take out two regions at the same time.
pub(super) fn set(tx: &mut ApplyTransaction<'_>, region: &str, is_on: bool) -> Result<Outcome, ViewError> {
    let nodes = query::nodes(tx.view())?;
    let mut unrouted = unrouted_regions(tx.view())?;

    if is_on {
        unrouted.remove(region);
    } else if unrouted.insert(region.to_owned()) && !has_routed_node(&nodes, &unrouted) {
        return refused(Refusal::Policy(format!(
            "cannot take {region} out of the routing: no other region in the routing has a full node or an edge node \
             that is up; turn another region on, or start its nodes"
        )));
    }

    // The row stays bounded, although regions come and go.
    unrouted.retain(|region| nodes.iter().any(|node| node.region == *region));
    tx.set(key::UNROUTED.to_vec(), Some(&unrouted).filter(|regions| !regions.is_empty()));
    Ok(Outcome::Done)
}
