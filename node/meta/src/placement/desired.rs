//! Targets of a blob, according to the policies of all repositories that show it.

use super::rendezvous;
use super::topology::Topology;
use super::union::PolicyUnion;
use crate::family::Family;
use crate::id::{RepoId, StoreId};
use crate::key;
use crate::limits;
use crate::policy::Policy;
use crate::query;
use crate::row::{ChildKind, Location};
use crate::view::{View, ViewError};
use portolan_oci::Digest;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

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
    for_each_policy(view, topology, digest, |policy| {
        union.add(topology.region_names(), &policy.regions, policy.copies);
        // When the union equals that of all policies, further repositories cannot change it.
        union != *topology.largest_union()
    })?;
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
    let mut allowed = false;
    for_each_policy(view, topology, digest, |policy| {
        allowed = policy.regions.allow(region);
        !allowed
    })?;
    Ok(allowed)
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

/// Calls `each` with the policy of each repository that shows a blob, until it returns false.
fn for_each_policy(
    view: &dyn View,
    topology: &Topology,
    digest: &Digest,
    mut each: impl FnMut(&Policy) -> bool,
) -> Result<(), ViewError> {
    for_each_repo(view, digest, |repo| Ok(each(&*topology.policy_of(view, repo)?)))
}

/// Whether a repository shows a blob, if only by an expired pin.
pub(super) fn has_repository(view: &dyn View, digest: &Digest) -> Result<bool, ViewError> {
    let mut found = false;
    for_each_repo(view, digest, |_| {
        found = true;
        Ok(false)
    })?;
    Ok(found)
}

/// Number of rows in the first read of a blob's repositories. Most blobs have fewer.
const FIRST_ROWS: usize = 4;
/// Number of rows in further reads.
const MORE_ROWS: usize = 64;

/// Calls `each` for every repository with an edge to the blob or a pin of it, until it returns false, and at most
/// [`limits::PLACEMENT_REPOS`] times. Expired pins count too: the expiry changes no row, so no node would plan the blob
/// again.
fn for_each_repo(
    view: &dyn View,
    digest: &Digest,
    mut each: impl FnMut(RepoId) -> Result<bool, ViewError>,
) -> Result<(), ViewError> {
    let mut edges = RepoScan::new(view, Family::Edges, key::edges(ChildKind::Blob, digest));
    let mut pins = RepoScan::new(view, Family::Pins, key::pins(digest));
    let mut after = None;
    for _ in 0..limits::PLACEMENT_REPOS {
        let Some(repo) = [edges.next(after)?, pins.next(after)?].into_iter().flatten().min() else { return Ok(()) };
        if !each(repo)? {
            return Ok(());
        }
        after = Some(repo);
    }
    Ok(())
}

/// Iterates in batches over the repositories in rows whose keys are `prefix`, a repository, and possibly more.
struct RepoScan<'a> {
    view: &'a dyn View,
    family: Family,
    prefix: Vec<u8>,
    /// Repositories that were read but not returned yet, in ascending order.
    read: VecDeque<RepoId>,
    /// Repository of the last row that was read; `None` before the first read.
    last: Option<RepoId>,
    is_at_end: bool,
}

impl<'a> RepoScan<'a> {
    fn new(view: &'a dyn View, family: Family, prefix: Vec<u8>) -> Self {
        Self { view, family, prefix, read: VecDeque::new(), last: None, is_at_end: false }
    }

    /// Returns the first repository after `after`, and discards all before it.
    fn next(&mut self, after: Option<RepoId>) -> Result<Option<RepoId>, ViewError> {
        loop {
            while self.read.front().is_some_and(|repo| Some(*repo) <= after) {
                self.read.pop_front();
            }
            if !self.read.is_empty() || self.is_at_end {
                return Ok(self.read.front().copied());
            }
            let limit = if self.last.is_none() { FIRST_ROWS } else { MORE_ROWS };
            let rows = query::repos_after(self.view, self.family, &self.prefix, after.max(self.last), limit)?;
            self.is_at_end = rows.len() < limit;
            self.last = rows.last().copied().max(self.last);
            self.read.extend(rows);
        }
    }
}
