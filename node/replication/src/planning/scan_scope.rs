//! The inputs of placement, and the blobs that a change of them may affect.

use portolan_meta::id::{NodeId, StoreId};
use portolan_meta::placement::{Topology, serving_nodes};
use portolan_meta::policies::Policies;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::query;
use portolan_meta::row::{NodeRole, NodeState, StoreRow};
use portolan_meta::view::{View, ViewError};
use std::collections::{BTreeMap, BTreeSet};

/// What the placement of blobs depends on, apart from their own rows.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct PlacementInputs {
    pub(crate) cluster: ClusterInputs,
    /// The states that affect only the blobs of their node, and those that it lacks.
    nodes: BTreeMap<NodeId, NodeAvailability>,
    policies: Policies,
}

#[derive(Debug, PartialEq, Eq)]
struct NodeAvailability {
    region: String,
    state: NodeState,
    /// Whether its copies can be read. Without a leader, that may differ from its committed state.
    serves: bool,
    can_store: bool,
}

/// The inputs that affect all blobs.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct ClusterInputs {
    /// Whether an operator drains or removes this node, which then drops more copies.
    pub(crate) is_leaving: bool,
    /// A new level may require copies that the previous one did not.
    level: u32,
    /// The buckets, and the disks of full nodes.
    stores: Vec<(StoreId, StoreRow)>,
    /// Region and state of each full node. `Down` counts as `Up`, because such a node stays a target.
    nodes: BTreeMap<NodeId, (String, NodeState)>,
    /// The nodes that serve the objects of a bucket.
    gateways: BTreeSet<NodeId>,
}

impl PlacementInputs {
    pub(crate) fn read(view: &dyn View, topology: &Topology, own: NodeId) -> Result<Self, ViewError> {
        let (serving, mut stores) = (serving_nodes(topology), query::stores(view)?);
        stores.retain(|(store, _)| topology.owner(*store).is_none_or(|node| node.role == NodeRole::Full));
        let mut cluster = ClusterInputs {
            is_leaving: topology.is_leaving(own),
            level: topology.level(),
            stores,
            ..ClusterInputs::default()
        };
        let mut nodes = BTreeMap::new();
        for node in topology.nodes() {
            let (is_full, serves) = (node.role == NodeRole::Full, serving.contains(&node.id));
            if is_full {
                let state = if node.state == NodeState::Down { NodeState::Up } else { node.state };
                cluster.nodes.insert(node.id, (node.region.clone(), state));
                cluster.gateways.extend((serves && topology.has_bucket(&node.region)).then_some(node.id));
            }
            let (region, can_store) = (node.region.clone(), topology.can_store(node));
            nodes.insert(node.id, NodeAvailability { region, state: node.state, serves, can_store });
        }
        Ok(Self { cluster, nodes, policies: topology.policies().clone() })
    }

    /// Returns the nodes whose copies can be read.
    pub(crate) fn serving(&self) -> BTreeSet<NodeId> {
        self.nodes.iter().filter(|(_, node)| node.serves).map(|(id, _)| *id).collect()
    }

    pub(crate) fn has_full_node(&self, nodes: &BTreeSet<NodeId>) -> bool {
        nodes.iter().any(|node| self.cluster.nodes.contains_key(node))
    }
}

/// Returns the keys whose values differ between two maps.
fn changed_keys<K: Ord + Clone, V: PartialEq>(one: &BTreeMap<K, V>, other: &BTreeMap<K, V>) -> BTreeSet<K> {
    one.keys().chain(other.keys()).filter(|key| one.get(*key) != other.get(*key)).cloned().collect()
}

/// The blobs that have to be read again.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ScanScope {
    /// Those of the repositories below these prefixes.
    Below(BTreeSet<RepoPrefix>),
    /// Those with a copy on these nodes. If one is a full node, also those with a missing copy or a substitute.
    On(BTreeSet<NodeId>),
    All,
}

impl ScanScope {
    pub(crate) const NOTHING: Self = Self::Below(BTreeSet::new());

    /// Adds the blobs whose placement may differ between two inputs. `None` stands for inputs that could not be read.
    /// Returns whether there may be such blobs.
    pub(crate) fn add_difference(&mut self, one: Option<&PlacementInputs>, other: Option<&PlacementInputs>) -> bool {
        let Some((one, other)) = one.zip(other).filter(|(one, other)| one.cluster == other.cluster) else {
            *self = Self::All;
            return true;
        };
        let prefixes = one.policies.placed_differently(&other.policies);
        let nodes = changed_keys(&one.nodes, &other.nodes);
        let differs = !prefixes.is_empty() || !nodes.is_empty();
        match self {
            Self::Below(known) if nodes.is_empty() && !prefixes.contains(&RepoPrefix::default()) => {
                known.extend(prefixes);
            }
            Self::Below(known) if known.is_empty() && prefixes.is_empty() => *self = Self::On(nodes),
            Self::On(known) if prefixes.is_empty() => known.extend(nodes),
            _ => *self = Self::All,
        }
        differs
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::{ClusterInputs, NodeId, NodeRole, NodeState, PlacementInputs, ScanScope, Topology};
    use crate::planning::node_blobs::NodeBlobSearch;
    use crate::planning::rows::Rows;
    use portolan_meta::command::Command;
    use portolan_meta::id::FileId;
    use portolan_meta::placement::{PlacementStatus, placement_status};
    use portolan_meta::policies::Policies;
    use portolan_meta::policy::{PolicyRow, Regions, RepoPrefix, TagReads};
    use portolan_oci::Digest;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    fn inputs(rows: &[(&str, &PolicyRow)]) -> PlacementInputs {
        let add = |policies: Policies, (prefix, row): &(&str, &PolicyRow)| {
            policies.with(&RepoPrefix::parse(prefix).unwrap(), row)
        };
        PlacementInputs { policies: rows.iter().fold(Policies::default(), add), ..PlacementInputs::default() }
    }

    fn below(prefixes: &[&str]) -> ScanScope {
        ScanScope::Below(prefixes.iter().map(|prefix| RepoPrefix::parse(prefix).unwrap()).collect())
    }

    fn read(rows: &Rows) -> PlacementInputs {
        PlacementInputs::read(&rows.state, &Topology::read(&rows.state).unwrap(), NodeId(1)).unwrap()
    }

    /// Returns the blobs with a copy that the scan reads after a change of nodes, and whether the inventory follows.
    fn narrowed_scan(before: &PlacementInputs, rows: &Rows) -> (Vec<Digest>, bool) {
        let (mut scope, mut found) = (ScanScope::NOTHING, Vec::new());
        scope.add_difference(Some(before), Some(&read(rows)));
        assert_ne!(scope, ScanScope::All);
        let ScanScope::On(nodes) = scope else { return (found, false) };
        let mut search = Some(NodeBlobSearch::new(nodes.clone()));
        while let Some(rest) = search {
            let page;
            (page, search) = rest.next_page(&rows.state, 3).unwrap();
            found.extend(page);
        }
        (found, before.has_full_node(&nodes))
    }

    #[test]
    fn an_edge_node_that_joins_or_fails_makes_no_node_read_a_blob() {
        let mut rows = Rows::of(&["a", "b"]);
        rows.push(1, Digest::sha256_of(b"layer"), FileId(1));
        let before = read(&rows);
        rows.set_role(3, "c", NodeRole::Edge);
        for state in [NodeState::Down, NodeState::Out, NodeState::Up] {
            rows.mark(3, state);
            assert_eq!(narrowed_scan(&before, &rows), (Vec::new(), false), "{state:?}");
        }
    }

    #[test]
    fn a_narrowed_scan_reads_each_blob_that_a_complete_one_would_find_changed() {
        let seed = rand::random();
        let (mut rng, mut rows) = (StdRng::seed_from_u64(seed), Rows::of(&["a", "a", "a", "a", "b", "c"]));
        (2..=4).for_each(|level| _ = rows.apply(1, Command::RaiseLevel { level }));
        let digests: Vec<Digest> = (0..60_u8).map(|number| Digest::sha256_of(&[number])).collect();
        let statuses = |rows: &Rows| -> Vec<Option<PlacementStatus>> {
            let topology = Topology::read(&rows.state).unwrap();
            digests.iter().map(|digest| placement_status(&rows.state, &topology, digest).unwrap()).collect()
        };
        for (number, digest) in digests.iter().enumerate() {
            rows.push(rng.random_range(1..=6), *digest, FileId(number as u128 + 1));
            for store in statuses(&rows).swap_remove(number).unwrap().missing.iter().filter(|_| rng.random_bool(0.9)) {
                rows.push(store.0, *digest, FileId(number as u128 + 1));
            }
            let (inputs, before, node) = (read(&rows), statuses(&rows), rng.random_range(1..=6));
            match rng.random_range(0..4) {
                0 => _ = rows.apply(1, Command::SetUnwritable { nodes: vec![NodeId(node)] }),
                1 => rows.mark(node, NodeState::Down),
                _ => rows.mark(node, NodeState::Up),
            }
            let (scanned, reads_inventory) = narrowed_scan(&inputs, &rows);
            for ((digest, old), new) in digests.iter().zip(before).zip(statuses(&rows)) {
                let is_known = old.as_ref().is_some_and(|old| !old.missing.is_empty() || old.has_substitute);
                let is_read = scanned.contains(digest) || reads_inventory && is_known;
                assert!(is_read || old == new, "seed {seed}: {old:?} became {new:?}");
            }
        }
    }

    #[test]
    fn the_restart_of_a_node_does_not_affect_placement() {
        let mut rows = Rows::of(&["a", "b", "c"]);
        let before = read(&rows);
        rows.restart(3, "c");
        assert_eq!(read(&rows), before);
        rows.mark(2, NodeState::Down);
        let down = read(&rows);
        assert_ne!(down, before);
        rows.set_role(2, "b", NodeRole::Edge);
        let edge = read(&rows);
        assert_ne!(edge.cluster.nodes, down.cluster.nodes);
        let policy = PolicyRow { copies: Some(1), ..PolicyRow::default() };
        rows.apply(1, Command::SetPolicy { prefix: RepoPrefix::default(), policy });
        assert_ne!(read(&rows), edge);
    }

    #[test]
    fn a_change_of_a_policy_affects_only_its_prefix_and_only_if_it_places_copies() {
        let copies = |copies| PolicyRow { copies: Some(copies), ..PolicyRow::default() };
        let regions = PolicyRow { regions: Some(Regions::All), ..copies(1) };
        let reads = PolicyRow { tag_reads: Some(TagReads::default()), ..PolicyRow::default() };
        let known = inputs(&[("a", &copies(1))]);
        let leaving = ClusterInputs { is_leaving: true, ..ClusterInputs::default() };
        for (current, expected) in [
            (Some(inputs(&[("a", &copies(1))])), ScanScope::NOTHING),
            (Some(inputs(&[("a", &PolicyRow { copies: Some(1), ..reads.clone() }), ("", &reads)])), ScanScope::NOTHING),
            (Some(inputs(&[("a", &copies(2))])), below(&["a"])),
            (Some(inputs(&[("a", &regions)])), below(&["a"])),
            (Some(inputs(&[("b", &copies(1))])), below(&["a", "b"])),
            (Some(inputs(&[("a", &copies(1)), ("a/b", &regions)])), below(&["a/b"])),
            (Some(inputs(&[("a", &copies(1)), ("", &regions)])), ScanScope::All),
            (Some(PlacementInputs { cluster: leaving, ..inputs(&[("a", &copies(1))]) }), ScanScope::All),
            (None, ScanScope::All),
        ] {
            let mut scope = ScanScope::NOTHING;
            let differs = scope.add_difference(Some(&known), current.as_ref());
            assert_eq!((&scope, differs), (&expected, expected != ScanScope::NOTHING), "{current:?}");
            // The change is undone, but some blobs may have been read meanwhile.
            assert!(!scope.add_difference(Some(&known), Some(&known)));
            assert_eq!(scope, expected);
        }
    }
}
