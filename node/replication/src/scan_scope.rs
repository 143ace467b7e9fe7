//! The inputs of placement, and the blobs that a change of them may affect.

use portolan_meta::id::{NodeId, StoreId};
use portolan_meta::placement::{Topology, serving_nodes};
use portolan_meta::policies::Policies;
use portolan_meta::policy::{Regions, RepoPrefix};
use portolan_meta::query;
use portolan_meta::row::{NodeRole, NodeState, StoreRow};
use portolan_meta::view::{View, ViewError};
use std::collections::{BTreeMap, BTreeSet};

/// The regions and the number of copies of each prefix that sets one of them.
type PlacementRules = BTreeMap<RepoPrefix, (Option<Regions>, Option<u32>)>;

/// What the placement of blobs depends on, apart from their own rows.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct PlacementInputs {
    pub(crate) cluster: ClusterInputs,
    rules: PlacementRules,
}

/// The inputs that affect all blobs.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct ClusterInputs {
    /// Whether an operator drains or removes this node, which then drops more copies.
    pub(crate) is_leaving: bool,
    /// Nodes whose copies can be read. Without a leader, they may differ from the nodes that are committed as up.
    pub(crate) serving: BTreeSet<NodeId>,
    unwritable: Vec<NodeId>,
    stores: Vec<(StoreId, StoreRow)>,
    /// Id, region, role and state of each node.
    nodes: Vec<(NodeId, String, NodeRole, NodeState)>,
}

impl PlacementInputs {
    pub(crate) fn read(view: &dyn View, topology: &Topology, own: NodeId) -> Result<Self, ViewError> {
        let cluster = ClusterInputs {
            is_leaving: topology.is_leaving(own),
            serving: serving_nodes(topology),
            unwritable: topology.unwritable().to_vec(),
            stores: query::stores(view)?,
            nodes: topology.nodes().map(|node| (node.id, node.region.clone(), node.role, node.state)).collect(),
        };
        Ok(Self { cluster, rules: rules_of(topology.policies()) })
    }
}

fn rules_of(policies: &Policies) -> PlacementRules {
    let placing = policies.iter().filter(|(_, row)| row.regions.is_some() || row.copies.is_some());
    placing.map(|(prefix, row)| (prefix.clone(), (row.regions.clone(), row.copies))).collect()
}

/// The blobs that have to be read again.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ScanScope {
    /// Those of the repositories below these prefixes.
    Below(BTreeSet<RepoPrefix>),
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
        if let Self::Below(prefixes) = self {
            let all = one.rules.keys().chain(other.rules.keys());
            prefixes.extend(all.filter(|prefix| one.rules.get(*prefix) != other.rules.get(*prefix)).cloned());
            if prefixes.contains(&RepoPrefix::default()) {
                *self = Self::All;
            }
        }
        one.rules != other.rules
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::{ClusterInputs, NodeId, NodeRole, NodeState, PlacementInputs, ScanScope, Topology, rules_of};
    use crate::rows::Rows;
    use portolan_meta::command::Command;
    use portolan_meta::policies::Policies;
    use portolan_meta::policy::{PolicyRow, Regions, RepoPrefix, TagReads};

    fn inputs(rows: &[(&str, &PolicyRow)]) -> PlacementInputs {
        let add = |policies: Policies, (prefix, row): &(&str, &PolicyRow)| {
            policies.with(&RepoPrefix::parse(prefix).unwrap(), row)
        };
        PlacementInputs { rules: rules_of(&rows.iter().fold(Policies::default(), add)), ..PlacementInputs::default() }
    }

    fn below(prefixes: &[&str]) -> ScanScope {
        ScanScope::Below(prefixes.iter().map(|prefix| RepoPrefix::parse(prefix).unwrap()).collect())
    }

    #[test]
    fn the_restart_of_a_node_does_not_affect_placement() {
        let mut rows = Rows::of(&["a", "b", "c"]);
        let read = |rows: &Rows| {
            let topology = Topology::read(&rows.state).unwrap();
            PlacementInputs::read(&rows.state, &topology, NodeId(1)).unwrap()
        };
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
