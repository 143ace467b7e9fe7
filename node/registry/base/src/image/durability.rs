//! The durability of an image in each region, computed from one view. Pure.

use crate::contents::contents;
use crate::error::RegistryError;
use portolan_meta::placement::{self, Topology};
use portolan_meta::policies;
use portolan_meta::policy::Policy;
use portolan_meta::query;
use portolan_meta::row::{BlobState, ChildKind};
use portolan_meta::upstream::{missing_children, upstream_of};
use portolan_meta::view::View;
use portolan_oci::{Digest, RepoName};
use portolan_replication::ObservedStates;
use portolan_sabotage::Sabotage;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of manifests and blobs of an image in a report. The largest possible manifest lists about 49,000.
pub(crate) const IMAGE_OBJECTS: usize = 65_536;

/// The regions in which an image has to be durable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DurabilityGoal {
    /// All regions where the policy requires copies.
    Policy,
    /// These regions. One copy suffices where the policy requires none.
    Regions(BTreeSet<String>),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ImageState {
    pub(crate) manifests: u64,
    pub(crate) blobs: Vec<ImageBlob>,
    pub(crate) regions: Vec<RegionState>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ImageBlob {
    pub(crate) digest: Digest,
    pub(crate) size: u64,
    /// No store has a copy.
    pub(crate) lost: bool,
    /// Number of nodes with a durable copy, by region. A bucket counts as any number.
    pub(crate) durable: BTreeMap<String, u32>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RegionState {
    pub(crate) name: String,
    /// Number of copies that the policy requires.
    pub(crate) copies: u32,
    /// Number of copies that the goal requires.
    pub(crate) needed: u32,
    pub(crate) blobs: u64,
    pub(crate) bytes: u64,
    pub(crate) missing_bytes: u64,
    /// Blobs with fewer copies than the goal requires.
    pub(crate) pending: Vec<Digest>,
}

impl ImageState {
    /// Reads the state of an image. Returns `None` if the repository has no such manifest. `observed`: the states of
    /// nodes that no leader can commit now.
    ///
    /// # Errors
    /// `ImageTooLarge`, `RegionUnknown`, `View`.
    pub(crate) fn read(
        view: &dyn View,
        repo: &RepoName,
        digest: &Digest,
        goal: &DurabilityGoal,
        observed: ObservedStates,
    ) -> Result<Option<Self>, RegistryError> {
        let contents = contents(view, repo, digest, IMAGE_OBJECTS)?
            .map_err(|error| RegistryError::ImageTooLarge { limit: error.limit })?;
        let Some(contents) = contents else { return Ok(None) };
        let topology = Topology::read(view)?.with_observed(observed);
        let policy = policies::effective(view, repo)?;
        let needed = needed(&topology, &policy, goal)?;
        let mut blobs = Vec::with_capacity(contents.blobs.len());
        for digest in contents.blobs {
            let row = query::blob(view, &digest)?.filter(|row| row.state == BlobState::Live);
            blobs.push(ImageBlob {
                digest,
                size: row.as_ref().map_or(0, |row| row.size),
                lost: row.is_none() || query::locations(view, &digest)?.is_empty(),
                durable: placement::durability(view, &topology, &digest)?,
            });
        }
        blobs.extend(awaited_blobs(view, repo, &contents.manifests)?);
        let regions = needed.into_iter().map(|(name, copies, needed)| region(name, copies, needed, &blobs)).collect();
        Ok(Some(Self { manifests: contents.manifests.len() as u64, blobs, regions }))
    }

    /// Whether every region has the copies that the goal requires.
    pub(crate) fn is_done(&self) -> bool {
        self.regions.iter().all(|region| region.pending.is_empty())
    }

    /// Blobs with missing copies in at least one region.
    pub(crate) fn pending(&self) -> BTreeSet<Digest> {
        self.regions.iter().flat_map(|region| region.pending.iter().copied()).collect()
    }

    /// At most `limit` blobs of which a region lacks wanted or required copies. The largest come first, because they
    /// dominate the progress in the report.
    pub(crate) fn lacked_in(&self, region: &RegionState, limit: usize) -> Vec<Digest> {
        let counted = region.copies.max(region.needed);
        let copies_of = |blob: &ImageBlob| blob.durable.get(&region.name).copied().unwrap_or_default();
        let mut lacked: Vec<&ImageBlob> = self.blobs.iter().filter(|blob| copies_of(blob) < counted).collect();
        lacked.sort_by_key(|blob| std::cmp::Reverse(blob.size));
        lacked.into_iter().take(limit).map(|blob| blob.digest).collect()
    }

    /// Number of copies of each blob that the goal requires, by region. Omits regions where it requires none.
    pub(crate) fn needs(&self) -> BTreeMap<String, u32> {
        let needing = self.regions.iter().filter(|region| region.needed > 0);
        needing.map(|region| (region.name.clone(), region.needed)).collect()
    }
}

/// Number of copies of each blob that a policy requires in a region.
pub fn required_copies(topology: &Topology, policy: &Policy, region: &str) -> u32 {
    if !policy.regions.places_copies_in(region) {
        return 0;
    }
    if topology.active_bucket(region).is_some() {
        return 1;
    }
    let nodes = u32::try_from(topology.full_nodes(region)).unwrap_or(u32::MAX);
    // A region whose nodes are all out still lacks the copies that the policy requires there.
    policy.copies.min(nodes).max(1)
}

/// All regions, each with the number of copies that the policy requires and the number that the goal requires.
fn needed(
    topology: &Topology,
    policy: &Policy,
    goal: &DurabilityGoal,
) -> Result<Vec<(String, u32, u32)>, RegistryError> {
    let known: BTreeSet<&str> = topology.all_regions().collect();
    if let DurabilityGoal::Regions(requested) = goal
        && let Some(region) = requested.iter().find(|region| !known.contains(region.as_str()))
    {
        return Err(RegistryError::RegionUnknown {
            region: region.clone(),
            known: known.into_iter().map(str::to_owned).collect(),
        });
    }
    let each = |region: &str| {
        let copies = required_copies(topology, policy, region);
        let needed = match goal {
            DurabilityGoal::Policy => copies,
            DurabilityGoal::Regions(requested) if requested.contains(region) => copies.max(1),
            DurabilityGoal::Regions(_) => 0,
        };
        (region.to_owned(), copies, needed)
    };
    Ok(known.into_iter().map(each).collect())
}

fn region(name: String, copies: u32, needed: u32, blobs: &[ImageBlob]) -> RegionState {
    let mut state = RegionState { copies, needed, ..RegionState::default() };
    let counted = copies.max(needed);
    for blob in blobs {
        let durable = blob.durable.get(&name).copied().unwrap_or_default();
        state.blobs += u64::from(durable >= counted.max(1));
        state.bytes += blob.size * u64::from(durable.min(counted.max(1)));
        state.missing_bytes += blob.size * u64::from(counted.saturating_sub(durable));
        if durable < needed {
            state.pending.push(blob.digest);
        }
    }
    state.name = name;
    state
}

/// The blobs of these manifests that have yet to arrive from an upstream.
fn awaited_blobs(view: &dyn View, repo: &RepoName, manifests: &[Digest]) -> Result<Vec<ImageBlob>, RegistryError> {
    let Some(upstream) = upstream_of(view, repo)? else { return Ok(Vec::new()) };
    let mut sizes = BTreeMap::new();
    for manifest in manifests {
        let missing = missing_children(view, &upstream.prefix, repo, manifest)?.into_iter();
        sizes.extend(missing.filter(|child| child.kind == ChildKind::Blob).map(|blob| (blob.digest, blob.size)));
    }
    // A foreign manifest can state any size, and the report adds them up.
    Ok(sizes
        .into_iter()
        .map(|(digest, size)| ImageBlob { digest, size: size.min(1 << 40), lost: false, durable: BTreeMap::new() })
        .collect())
}

/// Returns the regions of an image, if it is durable in all of them.
pub fn replicated_in(view: &dyn View, repo: &RepoName, digest: &Digest) -> Result<Option<Vec<String>>, RegistryError> {
    let state = match ImageState::read(view, repo, digest, &DurabilityGoal::Policy, ObservedStates::default()) {
        Err(RegistryError::ImageTooLarge { .. }) => None,
        state => state?,
    };
    let done = state.filter(|state| state.is_done() || portolan_sabotage::is(Sabotage::ReplicatedWithoutCheck));
    Ok(done.map(|state| state.needs().into_keys().collect()))
}

#[cfg(test)]
mod tests {
    use super::{ImageBlob, region};
    use portolan_oci::Digest;
    use std::collections::BTreeMap;

    fn blob(size: u64, durable: &[(&str, u32)]) -> ImageBlob {
        ImageBlob {
            digest: Digest::sha256_of(&size.to_be_bytes()),
            size,
            lost: durable.is_empty(),
            durable: durable.iter().map(|(name, copies)| ((*name).to_owned(), *copies)).collect::<BTreeMap<_, _>>(),
        }
    }

    #[test]
    fn bytes_are_counted_once_per_required_copy() {
        let blobs = [blob(100, &[("eu", 2), ("us", 1)]), blob(10, &[("eu", 3)]), blob(1, &[])];
        let cases = [
            // name, wanted, needed: durable blobs, bytes, missing bytes, pending
            ("eu", 2, 2, (2, 220, 2, 1)),
            ("us", 2, 2, (0, 100, 122, 3)),
            ("us", 1, 1, (1, 100, 11, 2)),
            // The policy requires no copies, but existing ones are reported.
            ("us", 0, 0, (1, 100, 0, 0)),
            ("us", 0, 1, (1, 100, 11, 2)),
            // The policy requires copies, but the request was for another region.
            ("us", 1, 0, (1, 100, 11, 0)),
        ];
        for (name, copies, needed, expected) in cases {
            let state = region(name.to_owned(), copies, needed, &blobs);
            let got = (state.blobs, state.bytes, state.missing_bytes, state.pending.len());
            assert_eq!(got, expected, "{name} {copies} {needed}");
        }
    }
}
