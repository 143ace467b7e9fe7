//! The copies that a push waits for.

use super::rendezvous;
use super::topology::{Topology, can_serve};
use crate::id::{NodeId, StoreId};
use crate::level::{MEMBERS, TWO_REGION_ACKS};
use crate::policy::{Policy, Regions};
use crate::query;
use crate::row::{AckPolicy, BlobState, NodeRole, NodeRow};
use crate::view::{View, ViewError};
use portolan_oci::Digest;
use std::collections::BTreeMap;

/// The copies that an object in a bucket counts as: it satisfies any policy.
pub const BUCKET_COPIES: u32 = u32::MAX;

/// A bucket that has not taken a blob of this length during the whole wait of a push is broken, not slow.
pub const QUICK_OBJECT_BYTES: u64 = 1 << 20;

/// Default ack policy while two regions can store a push. The push then survives the loss of any one region.
pub const DEFAULT_ACK: AckPolicy = AckPolicy { regions: 2, copies: 1 };

/// Returns the ack policy of a repository if its pushes wait for several regions now.
///
/// The default counts only regions with a full node that is up and can store. So a lost region, a restore or a prefix
/// that is stored in one region blocks no push. A repository whose pushes should fail instead needs an ack policy.
#[must_use]
pub fn ack_across_regions(topology: &Topology, policy: &Policy) -> Option<AckPolicy> {
    if let Some(stored) = policy.ack {
        return (stored.regions > 1).then_some(stored);
    }

    let can_store = |region: &&str| policy.regions.places_copies_in(region) && topology.full_nodes_up(region) > 0;
    let has_enough_regions = topology.regions().filter(can_store).count() >= DEFAULT_ACK.regions as usize;
    (has_enough_regions && topology.level() >= TWO_REGION_ACKS).then_some(DEFAULT_ACK)
}

/// Default ack policy while a push can wait for only one region, which has this number of full nodes that are up: two
/// copies if there are two nodes, else one.
///
/// Nodes that are down do not count, because their copies would not count either: a region of two nodes would refuse
/// pushes until the failed node is out. Instead it accepts them with one copy, and the second copy follows when the
/// node returns. The same holds for nodes that cannot store.
#[must_use]
pub const fn default_ack(full_nodes_up: usize) -> AckPolicy {
    AckPolicy { regions: 1, copies: if full_nodes_up >= 2 { 2 } else { 1 } }
}

/// Returns the ack policy for a put through this node: that of the repository, or [`DEFAULT_ACK`] if the regions can
/// satisfy it, or else the default of the node's region. If the repository places no copies there, or no full node is
/// there, that default is the one of the largest region with copies: a push through a witness or an edge node is as
/// durable as any other. The default never requires more copies than the repository keeps.
#[must_use]
pub fn ack_policy(topology: &Topology, policy: &Policy, proposer: NodeId) -> AckPolicy {
    policy.ack.or_else(|| ack_across_regions(topology, policy)).unwrap_or_else(|| {
        let own_region = topology.node(proposer).map_or("", |node| node.region.as_str());
        // Below level 2, a region without full nodes has a default of its own, as in the first release.
        let stores_blobs = topology.level() < MEMBERS || topology.all_regions().any(|region| region == own_region);
        let up = if stores_blobs && policy.regions.places_copies_in(own_region) {
            topology.full_nodes_up(own_region)
        } else {
            let target_regions = topology.regions().filter(|region| policy.regions.places_copies_in(region));
            target_regions.map(|region| topology.full_nodes_up(region)).max().unwrap_or(0)
        };
        let ack = default_ack(up);
        AckPolicy { copies: ack.copies.min(policy.copies.max(1)), ..ack }
    })
}

/// Whether copies on a node count for acks: the node answers, and keeps its copies. It will drop them if an operator
/// drains or removes it, or has made it a witness or an edge node. Reports may have a topology with observed states.
#[must_use]
pub fn counts_for_acks(topology: &Topology, node: &NodeRow) -> bool {
    // Below level 2, the role does not matter, as in the first release.
    if node.role != NodeRole::Full && topology.level() >= MEMBERS {
        return false;
    }
    can_serve(topology.observed_state(node)) && !topology.is_leaving(node.id)
}

/// Returns the stores whose copies of a blob count for acks; none if the blob is not Live. See [`counts_for_acks`]. Disks
/// do not count while their region has an active bucket that has been up since the push.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn counted_copies(view: &dyn View, topology: &Topology, digest: &Digest) -> Result<Vec<StoreId>, ViewError> {
    let Some(row) = query::blob(view, digest)?.filter(|row| row.state == BlobState::Live) else {
        return Ok(Vec::new());
    };
    let awaits_bucket = |region| {
        topology.active_bucket(region).is_some_and(|(_, bucket)| !bucket.is_down && bucket.up_since <= row.generation)
    };
    let counts = |store: &StoreId| match topology.owner(*store) {
        Some(node) => counts_for_acks(topology, node) && !awaits_bucket(&node.region),
        None => topology.serves(*store),
    };
    let current = query::locations(view, digest)?.into_iter().filter(|copy| copy.generation == row.generation);
    let mut stores: Vec<StoreId> = current.map(|copy| copy.store).filter(counts).collect();
    stores.dedup();
    Ok(stores)
}

/// Returns the number of [`counted_copies`] per region, or [`BUCKET_COPIES`].
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn durability(view: &dyn View, topology: &Topology, digest: &Digest) -> Result<BTreeMap<String, u32>, ViewError> {
    let mut regions = BTreeMap::<String, u32>::new();
    for store in counted_copies(view, topology, digest)? {
        let copies = regions.entry(topology.region_of(store).unwrap_or_default().to_owned()).or_default();
        *copies = copies.saturating_add(if store.is_bucket() { BUCKET_COPIES } else { 1 });
    }
    Ok(regions)
}

/// Whether a blob satisfies an ack policy: `copies` nodes in each of `regions` regions have it. Regions where the
/// repository places no copies do not count, because copies there are surplus.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn durable(
    view: &dyn View,
    topology: &Topology,
    digest: &Digest,
    policy_regions: &Regions,
    ack: AckPolicy,
) -> Result<bool, ViewError> {
    let regions = durability(view, topology, digest)?;
    let enough = regions
        .iter()
        .filter(|(region, copies)| policy_regions.places_copies_in(region) && **copies >= ack.copies)
        .count();
    Ok(enough >= ack.regions as usize)
}

/// Returns the nodes that have to store a blob, so that disks satisfy the ack policy where a bucket still lacks it.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn late_copies(
    view: &dyn View,
    topology: &Topology,
    digest: &Digest,
    policy: &Policy,
    proposer: NodeId,
) -> Result<Vec<NodeId>, ViewError> {
    let ack = ack_policy(topology, policy, proposer);
    let may_be_late = query::blob(view, digest)?.is_some_and(|row| row.size > QUICK_OBJECT_BYTES);
    let lenient = topology.clone().with_late_objects();
    if !may_be_late || durable(view, &lenient, digest, &policy.regions, ack)? {
        return Ok(Vec::new());
    }

    let holders: Vec<StoreId> = query::locations(view, digest)?.iter().map(|copy| copy.store).collect();
    let is_late = |region: &&str| {
        policy.regions.places_copies_in(region)
            && topology.active_bucket(region).is_some_and(|(bucket, row)| !row.is_down && !holders.contains(&bucket))
    };
    let mut nodes = Vec::new();
    for region in topology.regions().filter(is_late) {
        let mut ranked = rendezvous::best(digest, topology.stores_in(region), topology.full_nodes(region));
        ranked.retain(|disk| !topology.is_skipped(*disk));
        ranked.sort_by_key(|disk| !holders.contains(disk));

        let lacking = ranked.into_iter().take(ack.copies as usize).filter(|disk| !holders.contains(disk));
        nodes.extend(lacking.filter_map(|disk| topology.owner(disk)).map(|node| node.id));
    }
    Ok(nodes)
}
