#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod sharing;

use super::{Topology, ack_policy, default_ack, desired_placement, may_cache, may_store, voters};
use crate::codec::encode;
use crate::family::Family;
use crate::id::{NodeId, RepoId, StoreId};
use crate::key;
use crate::level::{MEMBERS, NEWEST, TWO_REGION_ACKS};
use crate::memory::{CountingView, MemoryState};
use crate::policy::{COPIES_PER_REGION, Policy, PolicyRow, Regions, RepoPrefix};
use crate::row::{AckPolicy, ChildKind, NodeRole, NodeRow, NodeState, RepoRow, StoreRow};
use portolan_oci::Digest;
use proptest::prelude::{Just, Strategy};
use proptest::{prop_assert_eq, proptest};
use std::collections::BTreeMap;

fn node(id: u64, region: &str) -> NodeRow {
    NodeRow {
        id: NodeId(id),
        name: format!("node-{id}"),
        region: region.to_owned(),
        zone: String::new(),
        role: NodeRole::Full,
        peer: String::new(),
        storage_uuid: String::new(),
        incarnation: 1,
        state: NodeState::Up,
        version: String::new(),
    }
}

fn disk(id: u64, weight: u32) -> (StoreId, StoreRow) {
    (StoreId(id), StoreRow::Disk { node: NodeId(id), weight })
}

/// A region with full nodes 1 to `count`.
fn region(count: u64) -> Topology {
    Topology::new((1..=count).map(|id| node(id, "eu")).collect(), (1..=count).map(|id| disk(id, 100)).collect())
}

/// The targets under the default policy.
fn targets(digest: &Digest, topology: &Topology) -> Vec<StoreId> {
    super::targets(digest, topology, &Policy::default())
}

fn digests(count: u32) -> impl Iterator<Item = Digest> {
    (0..count).map(|number| Digest::sha256_of(&number.to_be_bytes()))
}

#[test]
fn each_region_has_up_to_two_copies() {
    let nodes = [(1, "eu"), (2, "eu"), (3, "eu"), (4, "us"), (5, "ap"), (6, "ap")];
    let topology = Topology::new(
        nodes.iter().map(|(id, region)| node(*id, region)).collect(),
        nodes.iter().map(|(id, _)| disk(*id, 100)).collect(),
    );
    for digest in digests(100) {
        let mut copies: BTreeMap<&str, usize> = BTreeMap::new();
        for store in targets(&digest, &topology) {
            *copies.entry(&topology.owner(store).unwrap().region).or_default() += 1;
        }
        assert_eq!(copies, BTreeMap::from([("eu", 2), ("us", 1), ("ap", 2)]));
    }
}

#[test]
fn only_full_nodes_that_are_up_or_down_are_targets() {
    let cases = [
        (NodeRole::Full, NodeState::Up, true),
        (NodeRole::Full, NodeState::Down, true),
        (NodeRole::Full, NodeState::Out, false),
        (NodeRole::Full, NodeState::Draining, false),
        (NodeRole::Witness, NodeState::Up, false),
        (NodeRole::Edge, NodeState::Up, false),
    ];
    for (role, state, is_target) in cases {
        let row = NodeRow { role, state, ..node(1, "eu") };
        let topology = Topology::new(vec![row], vec![disk(1, 100)]);
        let targets = targets(&Digest::sha256_of(b"x"), &topology);
        assert_eq!(targets == [StoreId(1)], is_target, "{role:?} {state:?}");
        assert_eq!(topology.full_nodes("eu"), usize::from(is_target));
        assert_eq!(topology.full_nodes_up("eu"), usize::from(is_target && state == NodeState::Up));
    }
}

#[test]
fn placement_matches_the_first_release() {
    // A change of this list would move the blobs of every cluster.
    let topology = region(5);
    let first: Vec<Vec<u64>> =
        digests(4).map(|digest| targets(&digest, &topology).iter().map(|store| store.0).collect()).collect();
    assert_eq!(first, FIRST_RELEASE);
}

const FIRST_RELEASE: [[u64; 2]; 4] = [[1, 2], [2, 3], [4, 2], [1, 3]];

#[test]
fn a_store_is_selected_in_proportion_to_its_weight() {
    let topology =
        Topology::new((1..=3).map(|id| node(id, "eu")).collect(), vec![disk(1, 100), disk(2, 200), disk(3, 0)]);
    let mut first: BTreeMap<StoreId, u32> = BTreeMap::new();
    for digest in digests(6_000) {
        let targets = targets(&digest, &topology);
        assert!(!targets.contains(&StoreId(3)), "a store with weight 0 must not be a target");
        *first.entry(targets[0]).or_default() += 1;
    }
    let share = f64::from(first[&StoreId(2)]) / 6_000.0;
    assert!((share - 2.0 / 3.0).abs() < 0.03, "{share}");
}

#[test]
fn adding_a_node_moves_only_its_share_of_copies() {
    const BLOBS: u32 = 2_000;
    let place = |count: u64| {
        let topology = region(count);
        digests(BLOBS).map(|digest| targets(&digest, &topology)).collect::<Vec<_>>()
    };
    let mut before = place(2);
    for count in 3_u64..=12 {
        let (new, after) = (StoreId(count), place(count));
        for (old, now) in before.iter().zip(&after) {
            // Existing targets may only be replaced by the new store.
            assert!(now.iter().all(|store| *store == new || old.contains(store)), "{old:?} became {now:?}");
        }
        let moved = after.iter().filter(|now| now.contains(&new)).count();
        let expected = f64::from(COPIES_PER_REGION) / count as f64;
        let share = moved as f64 / f64::from(BLOBS);
        assert!((share - expected).abs() < 0.05, "{share} instead of {expected} with {count} nodes");
        before = after;
    }
}

#[test]
fn removing_a_node_moves_only_its_own_copies() {
    for count in 3_u64..12 {
        let before = region(count);
        let placed: Vec<_> = digests(300).map(|digest| (digest, targets(&digest, &before))).collect();
        for removed in (1..=count).map(StoreId) {
            let nodes = before.nodes().cloned().map(|row| {
                let state = if StoreId::from(row.id) == removed { NodeState::Out } else { row.state };
                NodeRow { state, ..row }
            });
            let after = Topology::new(nodes.collect(), (1..=count).map(|id| disk(id, 100)).collect());
            for (digest, old) in &placed {
                let now = targets(digest, &after);
                if old.contains(&removed) {
                    assert!(old.iter().all(|store| *store == removed || now.contains(store)), "{old:?} became {now:?}");
                } else {
                    assert_eq!(*old, now);
                }
            }
        }
    }
}

proptest! {
    #[test]
    fn placement_does_not_depend_on_the_order_of_nodes(order in Just((1_u64..=9).collect::<Vec<_>>()).prop_shuffle()) {
        let shuffled = Topology::new(
            order.iter().map(|id| node(*id, "eu")).collect(),
            order.iter().rev().map(|id| disk(*id, 100)).collect(),
        );
        let ordered = region(9);
        for digest in digests(50) {
            prop_assert_eq!(targets(&digest, &shuffled), targets(&digest, &ordered));
        }
    }
}

#[test]
fn the_default_ack_policy_requires_two_copies_if_two_nodes_are_up() {
    for (full_nodes_up, copies) in [(0, 1), (1, 1), (2, 2), (3, 2)] {
        assert_eq!(default_ack(full_nodes_up), AckPolicy { regions: 1, copies });
    }
}

#[test]
fn the_default_ack_policy_follows_the_placement_policy() {
    let nodes = [(1, "eu"), (2, "eu"), (3, "us")];
    let topology = Topology::new(
        nodes.iter().map(|(id, region)| node(*id, region)).collect(),
        nodes.iter().map(|(id, _)| disk(*id, 100)).collect(),
    );
    let only = |region: &str| Regions::Only([region.to_owned()].into());
    let one = |copies| AckPolicy { regions: 1, copies };
    let own = AckPolicy { regions: 2, copies: 1 };
    let cases = [
        (Policy::default(), 1, one(2)),
        (Policy::default(), 3, one(1)),
        (Policy { copies: 1, ..Policy::default() }, 1, one(1)),
        (Policy { regions: only("eu"), ..Policy::default() }, 3, one(2)),
        (Policy { regions: only("us"), ..Policy::default() }, 1, one(1)),
        (Policy { ack: Some(own), ..Policy::default() }, 1, own),
    ];
    for (policy, proposer, expected) in cases {
        assert_eq!(ack_policy(&topology, &policy, NodeId(proposer)), expected, "{policy:?} at {proposer}");
    }
}

#[test]
fn by_default_a_push_waits_for_two_regions_while_two_can_store_it() {
    let ack = |level: u32, states: [NodeState; 3], policy: &Policy| {
        let mut state = MemoryState::new();
        state.put(Family::Sys, key::LEVEL.to_vec(), encode(&level));
        for ((id, region), node_state) in [(1, "eu"), (2, "eu"), (3, "us")].into_iter().zip(states) {
            state.put(Family::Nodes, key::node(NodeId(id)), encode(&NodeRow { state: node_state, ..node(id, region) }));
            state.put(Family::Stores, key::store(StoreId(id)), encode(&disk(id, 100).1));
        }
        state.put(Family::Nodes, key::node(NodeId(4)), encode(&NodeRow { role: NodeRole::Witness, ..node(4, "ap") }));

        let AckPolicy { regions, copies } = ack_policy(&Topology::read(&state).unwrap(), policy, NodeId(1));
        (regions, copies)
    };
    let all_up = [NodeState::Up; 3];
    let default = Policy::default();
    let only_eu = Policy { regions: Regions::Only(["eu".to_owned()].into()), ..Policy::default() };
    let stored = Policy { ack: Some(AckPolicy { regions: 1, copies: 1 }), ..Policy::default() };

    assert_eq!(ack(NEWEST, all_up, &default), (2, 1));
    assert_eq!(ack(NEWEST, [NodeState::Up, NodeState::Down, NodeState::Up], &default), (2, 1));
    assert_eq!(ack(NEWEST, [NodeState::Up, NodeState::Up, NodeState::Down], &default), (1, 2), "us is lost");
    assert_eq!(ack(NEWEST, all_up, &only_eu), (1, 2));
    assert_eq!(ack(NEWEST, all_up, &stored), (1, 1));
    assert_eq!(ack(TWO_REGION_ACKS - 1, all_up, &default), (1, 2), "the upgrade is not finished");
}

#[test]
fn a_push_through_a_region_without_full_nodes_gets_the_default_of_the_largest_region() {
    let mut state = MemoryState::new();
    for (id, region, role) in [(1, "eu", NodeRole::Full), (2, "eu", NodeRole::Full), (3, "office", NodeRole::Edge)] {
        state.put(Family::Nodes, key::node(NodeId(id)), encode(&NodeRow { role, ..node(id, region) }));
        if role == NodeRole::Full {
            state.put(Family::Stores, key::store(StoreId(id)), encode(&disk(id, 100).1));
        }
    }
    let ack = |state: &MemoryState| ack_policy(&Topology::read(state).unwrap(), &Policy::default(), NodeId(3));
    assert_eq!(
        ack(&state),
        AckPolicy { regions: 1, copies: 1 },
        "below level 2, the rule of the first release applies"
    );
    state.put(Family::Sys, key::LEVEL.to_vec(), encode(&MEMBERS));
    assert_eq!(ack(&state), AckPolicy { regions: 1, copies: 2 });
}

#[test]
fn full_and_edge_nodes_that_are_up_share_the_bandwidth_of_their_region() {
    let nodes = [
        (1, NodeRole::Full, NodeState::Up),
        (2, NodeRole::Witness, NodeState::Up),
        (3, NodeRole::Edge, NodeState::Up),
        (4, NodeRole::Full, NodeState::Down),
    ];
    let nodes = nodes.map(|(id, role, state)| NodeRow { role, state, ..node(id, "eu") });
    let topology = Topology::new(nodes.into(), Vec::new());
    assert_eq!((topology.fetching_nodes_up("eu"), topology.fetching_nodes_up("us")), (2, 0));
}

#[test]
fn elect_returns_the_highest_ranked_healthy_node() {
    let topology = region(4);
    for digest in digests(50) {
        let first = topology.elect(&digest, "eu", |_| true);
        assert_eq!(first.map(StoreId::from), targets(&digest, &topology).first().copied());
        let second = topology.elect(&digest, "eu", |node| Some(node.id) != first);
        assert_eq!(second.map(StoreId::from), targets(&digest, &topology).get(1).copied());
        assert_eq!(topology.elect(&digest, "eu", |_| false), None);
        assert_eq!(topology.elect(&digest, "us", |_| true), None);
    }
}

#[test]
fn voters_are_odd_in_number_and_spread_over_regions() {
    // Each letter is the region of a member. Upper case means that the member votes.
    let expected = [
        ("", ""),
        ("a", "A"),
        ("aa", "Aa"),
        ("aaa", "AAA"),
        ("aaaa", "AAAa"),
        ("abc", "ABC"),
        ("abcabc", "ABCabc"),
        ("aabbcc", "AaBbCc"),
        ("abab", "ABAb"),
        ("ab", "Ab"),
        ("aabb", "AABb"),
        ("abbb", "ABBb"),
        ("abcd", "ABCd"),
        ("abcdabcd", "ABCDAbcd"),
        ("abcde", "ABCDE"),
    ];
    for (members, votes) in expected {
        let regions: Vec<String> = members.chars().map(String::from).collect();
        let list: Vec<(&str, &str)> = regions.iter().map(|region| ("name", region.as_str())).collect();
        let marked: String = voters(&list)
            .into_iter()
            .zip(members.chars())
            .map(|(votes, region)| if votes { region.to_ascii_uppercase() } else { region })
            .collect();
        assert_eq!(marked, votes);
    }
}

fn add_repo(state: &mut MemoryState, name: &str, id: u64) {
    let row = RepoRow { id: RepoId(id), ever_held: true };
    state.put(Family::Repos, key::repo(&name.parse().unwrap()), encode(&row));
    state.put(Family::Repos, key::repo_by_id(row.id), name.as_bytes().to_vec());
}

/// A blob that all these repositories show: every third by a pin, the others by edges of three manifests each.
fn view_with_blob(names: &[String], digest: &Digest, policies: &[(&str, Regions)]) -> MemoryState {
    let mut state = MemoryState::new();
    state.put(Family::Sys, key::LEVEL.to_vec(), encode(&NEWEST));
    for node in [node(1, "ap"), node(2, "eu"), node(3, "us")] {
        state.put(Family::Stores, key::store(StoreId(node.id.0)), encode(&disk(node.id.0, 100).1));
        state.put(Family::Nodes, key::node(node.id), encode(&node));
    }
    for (id, name) in (1..).zip(names) {
        add_repo(&mut state, name, id);
        if id % 3 == 0 {
            state.put(Family::Pins, key::pin(digest, RepoId(id)), Vec::new());
        } else {
            for parent in digests(3) {
                state.put(Family::Edges, key::edge(ChildKind::Blob, digest, RepoId(id), &parent), Vec::new());
            }
        }
    }
    for (prefix, regions) in policies {
        let row = PolicyRow { regions: Some(regions.clone()), ..PolicyRow::default() };
        state.put(Family::Repos, key::policy(&RepoPrefix::parse(prefix).unwrap()), encode(&row));
    }
    state
}

/// Name, number of the repository with the deviating policy, policies, expected targets, and regions that may store the
/// blob.
type Case = (&'static str, usize, Vec<(&'static str, Regions)>, &'static [u64], &'static [&'static str]);

#[test]
fn placement_combines_the_policies_of_all_repositories_in_few_reads() {
    let digest = Digest::sha256_of(b"base layer");
    let only = |region: &str| Regions::Only([region.to_owned()].into());
    let never = |region: &str| Regions::NeverOutside([region.to_owned()].into());
    // 1,000 repositories, one of them with a deviating policy.
    let names = |deviating: usize| -> Vec<String> {
        (0..1_000).map(|at| if at == deviating { "odd/app".to_owned() } else { format!("team/app-{at}") }).collect()
    };
    let cases: [Case; 6] = [
        ("no policy", 0, vec![], &[1, 2, 3], &["ap", "eu", "us"]),
        ("one for all", 0, vec![("", only("eu"))], &[2], &["ap", "eu", "us"]),
        ("the first, by an edge", 0, vec![("", never("eu")), ("odd", never("us"))], &[2, 3], &["eu", "us"]),
        ("in the middle, by an edge", 600, vec![("team", never("eu")), ("odd", never("us"))], &[2, 3], &["eu", "us"]),
        ("the last, by an edge", 999, vec![("", only("eu")), ("odd", only("us"))], &[2, 3], &["ap", "eu", "us"]),
        ("near the end, by a pin", 998, vec![("", never("eu")), ("odd", never("us"))], &[2, 3], &["eu", "us"]),
    ];
    for (case, deviating, policies, stores, regions) in cases {
        let view = view_with_blob(&names(deviating), &digest, &policies);
        let topology = Topology::read(&view).unwrap();
        let view = CountingView::new(&view);
        let found = desired_placement(&view, &topology, &digest).unwrap();
        let mut targets: Vec<u64> = found.targets.iter().map(|store| store.0).collect();
        targets.sort_unstable();
        assert_eq!(targets, stores, "{case}");
        // If the first repositories already give the union of all policies, no further rows are read.
        let scans = view.scans();
        assert!(scans <= if policies.len() < 2 || deviating == 0 { 2 } else { 10 }, "{case}: {scans} scans");
        for region in ["ap", "eu", "us"] {
            let allowed = may_store(&view, &topology, &digest, region).unwrap();
            assert_eq!(allowed, regions.contains(&region), "{case}: {region}");
            assert_eq!(allowed, found.may_store(region), "{case}: {region}");
        }
    }
}

#[test]
fn residency_binds_the_caches_of_regions_without_full_nodes() {
    let digest = Digest::sha256_of(b"base layer");
    let only_eu = Regions::NeverOutside(["eu".to_owned()].into());
    for (policies, allowed) in [(vec![], true), (vec![("team", only_eu)], false)] {
        let view = view_with_blob(&["team/app".to_owned()], &digest, &policies);
        let topology = Topology::read(&view).unwrap();
        assert_eq!(may_cache(&view, &topology, &digest, "office").unwrap(), allowed, "{policies:?}");
        assert!(may_cache(&view, &topology, &digest, "eu").unwrap());
    }
}

#[test]
fn a_blob_without_repositories_has_no_targets() {
    let digest = Digest::sha256_of(b"orphan");
    for (regions, allowed) in
        [(Regions::Only(["eu".to_owned()].into()), true), (Regions::NeverOutside(["eu".to_owned()].into()), false)]
    {
        let view = view_with_blob(&[], &digest, &[("team", regions)]);
        let topology = Topology::read(&view).unwrap();
        assert!(desired_placement(&view, &topology, &digest).unwrap().targets.is_empty());
        assert_eq!(may_store(&view, &topology, &digest, "eu").unwrap(), allowed);
    }
}
