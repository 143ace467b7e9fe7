//! Targets of a blob, according to the policies of all repositories that show it.

use super::rendezvous;
use super::sharing::PolicySearch;
use super::topology::Topology;
use super::union::PolicyUnion;
use crate::id::StoreId;
use crate::policy::Policy;
use crate::query;
use crate::row::Location;
use crate::view::{View, ViewError};
use portolan_oci::Digest;
use std::collections::{BTreeMap, BTreeSet};

/// Placement of one blob. If several repositories show the blob, each region gets the copies that one of them requires,
/// and may store the blob if one of them permits it. So residency binds only blobs that no unrestricted repository
/// shows. A blob without a repository has no targets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DesiredPlacement {
    /// The targets, by region in lexical order, and by rank within a region.
    pub targets: Vec<StoreId>,
    /// Number of copies per region. Regions without copies are omitted.
    pub copies: BTreeMap<String, u32>,
    /// Whether a target stands in for a disk that takes no new copies now.
    pub(super) has_substitute: bool,
    /// Regions that must not store the blob.
    barred: BTreeSet<String>,
}

impl DesiredPlacement {
    /// Whether a region may store a copy.
    #[must_use]
    pub fn may_store(&self, region: &str) -> bool {
        !self.barred.contains(region)
    }
}

/// Computes the placement of a blob from its repositories, their policies and the topology.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn desired_placement(view: &dyn View, topology: &Topology, digest: &Digest) -> Result<DesiredPlacement, ViewError> {
    let mut union = PolicyUnion::default();
    let mut search = PolicySearch::new(view, topology, digest);
    while let Some(policy) = search.find(&|policy| union.lacks(topology.region_names(), policy))? {
        union.add(topology.region_names(), &policy.regions, policy.copies);
    }

    let copies = if topology.has_outage() { query::locations(view, digest)? } else { Vec::new() };
    Ok(select_targets(union, topology, digest, &copies))
}

/// Whether a region may store copies of a blob. Same as [`DesiredPlacement::may_store`], but reads no repositories if
/// no policy forbids copies.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn may_store(view: &dyn View, topology: &Topology, digest: &Digest, region: &str) -> Result<bool, ViewError> {
    Ok(!topology.all_regions().any(|known| known == region) || may_cache(view, topology, digest, region)?)
}

/// Whether an edge node of a region may cache a blob. Same as [`may_store`], but policies also bind regions without
/// full nodes.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn may_cache(view: &dyn View, topology: &Topology, digest: &Digest, region: &str) -> Result<bool, ViewError> {
    if !topology.has_residency() {
        return Ok(true);
    }
    Ok(PolicySearch::new(view, topology, digest).find(&|policy| policy.regions.allow(region))?.is_some())
}

/// Returns the targets of a blob whose repositories all have this policy.
#[must_use]
pub fn targets(digest: &Digest, topology: &Topology, policy: &Policy) -> Vec<StoreId> {
    let mut union = PolicyUnion::default();
    union.add(topology.region_names(), &policy.regions, policy.copies);
    select_targets(union, topology, digest, &[]).targets
}

/// The only target of a bucket region is its bucket. During an outage, the disks take the blobs that have no object among
/// the `recorded` copies.
fn select_targets(union: PolicyUnion, topology: &Topology, digest: &Digest, recorded: &[Location]) -> DesiredPlacement {
    let mut has_substitute = false;
    let best = |(region, copies): (&String, &u32)| {
        let disks = topology.stores_in(region);
        let is_object = |copy: &Location| topology.bucket(copy.store).is_some_and(|row| row.region == *region);
        match topology.active_bucket(region) {
            Some((bucket, row)) if !disks.is_empty() && (!row.is_down || recorded.iter().any(is_object)) => {
                vec![bucket]
            }
            _ => {
                let best = best_disks(topology, digest, disks, *copies, recorded);
                has_substitute |= topology.has_outage() && best != rendezvous::best(digest, disks, best.len());
                best
            }
        }
    };
    let targets = union.copies.iter().flat_map(best).collect();
    let barred = topology.all_regions().filter(|region| !union.allowed.contains(*region));
    DesiredPlacement { targets, has_substitute, barred: barred.map(str::to_owned).collect(), copies: union.copies }
}

/// A disk that takes no new copies stays the target of those that it has, so that its failure moves none. For other
/// blobs it comes last: a push must not wait for it, but a deficit has to show if no other disk can step in.
fn best_disks(
    topology: &Topology,
    digest: &Digest,
    disks: &[(StoreId, u32)],
    copies: u32,
    recorded: &[Location],
) -> Vec<StoreId> {
    let copies = usize::try_from(copies).unwrap_or(usize::MAX);
    if !topology.has_outage() || disks.len() <= copies {
        return rendezvous::best(digest, disks, copies);
    }
    let mut ranked = rendezvous::best(digest, disks, disks.len());
    ranked.sort_by_key(|disk| topology.is_skipped(*disk) && !recorded.iter().any(|copy| copy.store == *disk));
    ranked.truncate(copies);
    ranked
}
