//! Whether the other nodes can take the copies of a node that leaves.

use super::copies;
use portolan_consensus::StateView;
use portolan_meta::id::{NodeId, StoreId};
use portolan_meta::placement::{Topology, ack_across_regions, placement_status};
use portolan_meta::policy::{Regions, RepoPrefix};
use portolan_meta::row::NodeRole;
use portolan_meta::storage::BucketStage;
use portolan_meta::view::ViewError;
use portolan_registry_base::error::MemberObjection;
use portolan_registry_base::settings::can_hold;
use std::collections::BTreeMap;

/// Number of copies whose new places are computed. Digests are random, so the first copies of a store are a random
/// sample of all.
const SAMPLE: u64 = 20_000;

/// The topologies before and after a node leaves.
pub(crate) struct TopologyChange {
    pub(crate) before: Topology,
    pub(crate) after: Topology,
    /// Region of the node.
    pub(crate) region: String,
}

impl TopologyChange {
    /// The settings that the cluster can satisfy with the node, but not without it.
    pub(crate) fn objections(&self) -> Vec<MemberObjection> {
        let Self { before, after, region } = self;
        let left = after.full_nodes(region);
        // `full_nodes` omits a node that is out, which may still be the last one.
        let is_reached = |topology: &Topology| {
            topology
                .nodes()
                .any(|node| node.role == NodeRole::Full && node.region == *region && !topology.is_leaving(node.id))
        };
        let is_last = (is_reached(before) && !is_reached(after)) || (left == 0 && before.full_nodes(region) > 0);
        if is_last && after.buckets().any(|(_, row)| row.region == *region && row.stage != BucketStage::Abandoned) {
            return vec![MemberObjection::LastBucketNode(region.clone())];
        }
        if left == before.full_nodes(region) {
            // The node stores no blobs, or drains already.
            return Vec::new();
        }
        if after.regions().next().is_none() {
            return vec![MemberObjection::LastStore];
        }
        let mut objections = Vec::new();
        for (prefix, row) in after.policies().iter() {
            let named = row.regions.as_ref().and_then(Regions::named);
            if left == 0 && named.is_some_and(|named| named.contains(region)) {
                objections.push(MemberObjection::NoPlace { prefix: prefix.clone(), region: region.clone() });
            }
            let policy = after.policies().below(prefix);
            // A longer prefix that inherits both settings would repeat the objection.
            let Some(ack) = policy.ack.filter(|_| row.ack.is_some() || row.regions.is_some()) else { continue };
            let capable = |topology: &Topology| {
                let can_store =
                    |region: &&str| policy.regions.places_copies_in(region) && can_hold(topology, region, ack.copies);
                topology.regions().filter(can_store).count()
            };
            let (needed, remaining) = (ack.regions as usize, capable(after));
            if remaining < needed && capable(before) >= needed {
                objections.push(MemberObjection::AckImpossible {
                    prefix: prefix.clone(),
                    copies: ack.copies,
                    regions: ack.regions,
                    capable: remaining,
                });
            }
        }
        objections
    }

    /// Consequences for the region of the node.
    pub(crate) fn warning(&self) -> Option<String> {
        let region = &self.region;
        let left = self.after.full_nodes(region);
        if left == self.before.full_nodes(region) {
            return None;
        }

        let policy = self.after.policies().below(&RepoPrefix::default());
        let waits_for_one_region = ack_across_regions(&self.after, &policy).is_none();
        match left {
            0 => Some(format!("no node in {region} will store blobs any more")),
            1 if waits_for_one_region && self.after.active_bucket(region).is_none() => {
                Some(format!("one node that stores blobs is left in {region}: pushes there get only one copy at first"))
            }
            _ => None,
        }
    }

    /// The nodes that lack space for their copies once a store leaves. `free_bytes` is the space that blobs may use.
    /// Blocks.
    pub(crate) fn full_disks(
        &self,
        state: &StateView,
        store: StoreId,
        free_bytes: &BTreeMap<NodeId, u64>,
    ) -> Result<Vec<MemberObjection>, ViewError> {
        let needed = self.needed_bytes(state, store)?.into_iter();
        let objections = needed.filter_map(|(store, needed_bytes)| {
            let owner = self.after.owner(store)?;
            let free_bytes = *free_bytes.get(&owner.id)?;
            let node = owner.name.clone();
            (needed_bytes > free_bytes).then_some(MemberObjection::NoRoom { node, needed_bytes, free_bytes })
        });
        Ok(objections.collect())
    }

    /// The space that each store needs for copies of the blobs in the store that leaves.
    fn needed_bytes(&self, state: &StateView, store: StoreId) -> Result<BTreeMap<StoreId, u64>, ViewError> {
        let (mut needed, mut examined): (BTreeMap<StoreId, u64>, u64) = (BTreeMap::new(), 0);
        copies::for_each_page(state, store, |view, page| {
            for copy in page {
                let Some(status) = placement_status(view, &self.after, &copy.digest)? else { continue };
                for target in status.missing {
                    *needed.entry(target).or_default() += status.size;
                }
            }
            examined += page.len() as u64;
            Ok(examined < SAMPLE)
        })?;
        if examined >= SAMPLE {
            let all = copies::count(state, store)?;
            for bytes in needed.values_mut() {
                let scaled = u128::from(*bytes) * u128::from(all) / u128::from(examined);
                *bytes = u64::try_from(scaled).unwrap_or(u64::MAX);
            }
        }
        Ok(needed)
    }
}
