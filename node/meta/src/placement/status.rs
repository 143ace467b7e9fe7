//! Compares the copies of a blob with its targets.

use super::desired::desired_placement;
use super::sharing::has_repository;
use super::topology::{Topology, can_serve};
use crate::id::{FileId, NodeId, StoreId};
use crate::query;
use crate::row::BlobState;
use crate::storage::BucketStage;
use crate::view::{View, ViewError};
use portolan_oci::Digest;
use portolan_sabotage::Sabotage;
use std::collections::BTreeSet;

/// The copies of a Live blob: deficit, surplus, and the risk of a loss.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlacementStatus {
    /// Size in bytes.
    pub size: u64,
    /// Generation of the blob. Only copies of this generation count.
    pub generation: u64,
    /// Time of the commit, by the state's clock.
    pub at_ms: u64,
    /// Whether a repository shows the blob.
    pub is_shown: bool,
    /// Stores with a copy.
    pub holders: Vec<StoreId>,
    /// Number of stores that serve a copy.
    pub live_copies: usize,
    /// The region of all these stores, if there is only one. Its failure would make the blob unavailable.
    pub only_region: Option<String>,
    /// Regions of the copies, if no node with a copy answers. The blob is unavailable until one of these nodes returns.
    /// Empty if a node answers.
    pub unreachable_regions: BTreeSet<String>,
    /// Targets without a copy: the deficit.
    pub missing: Vec<StoreId>,
    /// Whether the targets change when a node can store again, although it has no copy.
    pub has_substitute: bool,
    /// Files in stores that are no targets: the surplus. The apply of `DropLocation` decides whether a file may be
    /// dropped.
    pub surplus: Vec<(StoreId, FileId)>,
    /// Regions of surplus files that must not store the blob.
    pub forbidden_regions: BTreeSet<String>,
    /// What the nodes of regions with a bucket have to do now.
    pub tasks: Vec<(NodeId, BucketTask)>,
}

/// A step that brings a blob into a bucket or out of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BucketTask {
    /// Write an object. `is_awaited`: a push may be waiting for it.
    Write { store: StoreId, is_awaited: bool },
    /// Drop a copy. `has_moved`: the region no longer uses its store.
    Drop { store: StoreId, file: FileId, has_moved: bool },
}

/// Returns the copies of a blob, or `None` if there is no Live blob with the digest. The blob may be unavailable.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn placement_status(
    view: &dyn View,
    topology: &Topology,
    digest: &Digest,
) -> Result<Option<PlacementStatus>, ViewError> {
    let Some(row) = query::blob(view, digest)?.filter(|row| row.state == BlobState::Live) else {
        return Ok(None);
    };
    let desired = desired_placement(view, topology, digest)?;
    let mut copies = query::locations(view, digest)?;
    copies.retain(|copy| copy.generation == row.generation);
    let holders: Vec<StoreId> = copies.iter().map(|copy| copy.store).collect();
    let region_of = |store| topology.region_of(store);
    let live: BTreeSet<StoreId> = holders.iter().copied().filter(|store| topology.serves(*store)).collect();
    let regions: BTreeSet<&str> = live.iter().copied().filter_map(region_of).collect();
    let unreachable = holders.iter().copied().filter(|_| live.is_empty()).filter_map(region_of);
    let surplus: Vec<_> = copies.iter().filter(|copy| !desired.targets.contains(&copy.store)).collect();
    let forbidden_regions =
        surplus.iter().filter_map(|copy| region_of(copy.store)).filter(|region| !desired.may_store(region));
    let status = PlacementStatus {
        size: row.size,
        generation: row.generation,
        at_ms: row.at_ms,
        // Its repositories may require copies only in regions whose nodes were all removed.
        is_shown: !desired.copies.is_empty() || has_repository(view, digest)?,
        live_copies: live.len(),
        only_region: regions.first().filter(|_| regions.len() == 1).map(|region| (*region).to_owned()),
        unreachable_regions: unreachable.map(str::to_owned).collect(),
        missing: desired.targets.iter().copied().filter(|target| !holders.contains(target)).collect(),
        forbidden_regions: forbidden_regions.map(str::to_owned).collect(),
        surplus: surplus.iter().map(|copy| (copy.store, copy.file)).collect(),
        holders,
        has_substitute: desired.has_substitute,
        tasks: Vec::new(),
    };
    Ok(Some(PlacementStatus { tasks: bucket_tasks(view, topology, digest, &status)?, ..status }))
}

fn bucket_tasks(
    view: &dyn View,
    topology: &Topology,
    digest: &Digest,
    status: &PlacementStatus,
) -> Result<Vec<(NodeId, BucketTask)>, ViewError> {
    let mut tasks = Vec::new();
    for (store, row) in topology.buckets().filter(|(store, row)| !row.is_down && status.missing.contains(store)) {
        let task = BucketTask::Write { store, is_awaited: row.up_since <= status.generation };
        tasks.extend(topology.elect_gateway(digest, store, &status.holders).map(|node| (node, task)));
    }
    for &(store, file) in &status.surplus {
        let has_moved = is_replaced(topology, store);
        if (has_moved || store.is_bucket()) && is_surplus(view, topology, store, digest)? {
            let node = topology.owner(store).map(|node| node.id).or_else(|| topology.elect_gateway(digest, store, &[]));
            tasks.extend(node.map(|node| (node, BucketTask::Drop { store, file, has_moved })));
        }
    }
    Ok(tasks)
}

/// Whether a store is a leaving bucket, or a disk in a region with an active one.
fn is_replaced(topology: &Topology, store: StoreId) -> bool {
    topology.bucket(store).is_some_and(|row| row.stage == BucketStage::Leaving)
        || topology.owner(store).is_some_and(|node| topology.active_bucket(&node.region).is_some())
}

/// Returns the nodes whose copies can be read now.
#[must_use]
pub fn serving_nodes(topology: &Topology) -> BTreeSet<NodeId> {
    let serving = topology.nodes().filter(|node| can_serve(topology.observed_state(node)));
    serving.map(|node| node.id).collect()
}

/// Whether a store's copy may be dropped: there are targets, the store is not one of them, and all of them have the
/// blob on a node that answers. A node that drains or leaves may also drop a blob that no repository shows: nobody can
/// pull it, and it would keep the node in the cluster for ever. So may a store that its region has replaced. That one
/// waits only for the targets of its own region, so that a slow region fills no disks elsewhere.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn is_surplus(view: &dyn View, topology: &Topology, store: StoreId, digest: &Digest) -> Result<bool, ViewError> {
    let Some(row) = query::blob(view, digest)?.filter(|row| row.state == BlobState::Live) else {
        return Ok(false);
    };
    let mut targets = desired_placement(view, topology, digest)?.targets;
    let (region, has_moved) = (topology.region_of(store), is_replaced(topology, store));
    // A bucket without nodes is no target, but waits for a new node.
    if store.is_bucket() && region.is_none_or(|region| topology.full_nodes(region) == 0) {
        return Ok(false);
    }
    if has_moved && targets.iter().any(|target| topology.region_of(*target) == region) {
        targets.retain(|target| topology.region_of(*target) == region);
    }
    let is_leaving = topology.owner(store).is_some_and(|node| topology.is_leaving(node.id));
    if targets.is_empty() {
        return Ok((is_leaving || has_moved) && !has_repository(view, digest)?);
    }
    // Sabotaged: drops copies that the targets lack.
    if is_leaving && portolan_sabotage::is(Sabotage::DropLastCopies) {
        return Ok(true);
    }
    let copies = query::locations(view, digest)?;
    let counts = |target: &StoreId| {
        let held = copies.iter().any(|copy| copy.store == *target && copy.generation == row.generation);
        held && topology.serves(*target)
    };
    Ok(targets.iter().all(|target| *target != store && counts(target)))
}
