#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use super::{BlobAvailability, NodeLocality, Proximity, SourceCandidate, SourceScore, known, local_copies};
use crate::planning::rows::Rows;
use bytes::Bytes;
use portolan_meta::command::{Command, NewCopy};
use portolan_meta::id::{FileId, NodeId, StoreId};
use portolan_meta::placement::{Topology, targets};
use portolan_meta::policy::{Policy, PolicyRow, Regions, RepoPrefix};
use portolan_meta::row::{NodeRole, NodeRow, NodeState};
use portolan_oci::Digest;

/// The rows of a cluster, as node 1 of region "a" sees them.
struct Cluster(Rows);

impl Cluster {
    /// Creates the nodes 1.. in these regions.
    fn of(regions: &[&str]) -> Self {
        Self(Rows::of(regions))
    }

    fn push(&mut self, node: u64, digest: Digest) -> u64 {
        self.0.push(node, digest, FileId(u128::from(node)))
    }

    fn replicate(&mut self, node: u64, digest: Digest, generation: u64) {
        let found = vec![NewCopy { digest, file: FileId(u128::from(node)), generation }];
        self.0.apply(node, Command::AddLocations { store: StoreId(node), found });
    }

    fn mark(&mut self, node: u64, state: NodeState) {
        self.0.mark(node, state);
    }

    /// Returns the recorded files of a node.
    fn own(&self, node: u64) -> Option<Vec<FileId>> {
        local_copies(&self.0.state, &digest(), StoreId(node)).unwrap().map(|copies| copies.own)
    }

    /// Returns the state of the blob for node 1 of region "a".
    fn known(&self, digest: &Digest, suspect: &[u64]) -> Option<BlobAvailability> {
        self.known_without(digest, suspect, &[])
    }

    /// Like `known`, after some relays have failed.
    fn known_without(&self, digest: &Digest, suspect: &[u64], failed: &[NodeId]) -> Option<BlobAvailability> {
        let score = |node: &NodeRow| SourceScore {
            node: node.id,
            last: false,
            unhealthy: suspect.contains(&node.id.0),
            tier: if node.region == "a" { Proximity::Region } else { Proximity::Elsewhere },
            // Higher ids are nearer, so that the order is not that of the ids, and no two nodes have comparable costs.
            latency: 0.5_f64.powi(i32::try_from(node.id.0).unwrap()),
            in_flight: 0,
        };
        let me = NodeLocality { node: NodeId(1), region: "a".to_owned(), zone: String::new() };
        let topology = Topology::read(&self.0.state).unwrap();
        known(&self.0.state, &topology, digest, &me, failed, &score).unwrap()
    }
}

fn digest() -> Digest {
    Digest::sha256_of(&Bytes::from_static(b"hello"))
}

fn order(known: &BlobAvailability) -> Vec<(u64, bool)> {
    known.candidates.iter().map(|SourceCandidate { node, relay, .. }| (node.0, *relay)).collect()
}

#[test]
fn holders_come_first_by_distance_then_all_other_nodes() {
    let mut cluster = Cluster::of(&["a", "b", "c", "d"]);
    assert_eq!((cluster.known(&digest(), &[]), cluster.own(1)), (None, None));
    let generation = cluster.push(2, digest());
    cluster.replicate(3, digest(), generation);
    let known = cluster.known(&digest(), &[]).unwrap();
    assert_eq!(order(&known), [(3, false), (2, false), (4, false)]);
    assert_eq!((known.size, known.generation, known.recorded, known.can_store), (5, generation, true, true));
    assert_eq!(cluster.own(1), Some(Vec::new()));
}

#[test]
fn suspect_holders_come_after_healthy_ones_and_down_nodes_last() {
    let mut cluster = Cluster::of(&["a", "b", "c", "d", "e"]);
    let generation = cluster.push(2, digest());
    cluster.replicate(3, digest(), generation);
    cluster.replicate(4, digest(), generation);
    assert_eq!(order(&cluster.known(&digest(), &[4]).unwrap()), [(3, false), (2, false), (4, false), (5, false)]);
    cluster.mark(3, NodeState::Down);
    assert_eq!(order(&cluster.known(&digest(), &[4]).unwrap()), [(2, false), (4, false), (5, false), (3, false)]);
}

#[test]
fn local_copies_are_found_and_a_region_with_one_node_has_no_relay() {
    let mut cluster = Cluster::of(&["a", "b"]);
    cluster.push(1, digest());
    let known = cluster.known(&digest(), &[]).unwrap();
    assert_eq!(cluster.own(1), Some(vec![FileId(1)]));
    assert_eq!(order(&known), [(2, false)]);
}

#[test]
fn the_next_node_becomes_the_relay_if_the_relay_is_unhealthy() {
    let mut cluster = Cluster::of(&["a", "a", "a", "b"]);
    let generation = cluster.push(4, digest());
    let topology = Topology::read(&cluster.0.state).unwrap();
    let targets: Vec<u64> = targets(&digest(), &topology, &Policy::default()).iter().map(|store| store.0).collect();
    let preferred = [targets[0], targets[1], (1..=3).find(|node| !targets[..2].contains(node)).unwrap()];
    // Each of the three in turn is unhealthy, together with those before it. Node 1, which asks, never considers itself
    // unhealthy.
    let mut unhealthy = Vec::new();
    for relay in preferred {
        let known = cluster.known(&digest(), &unhealthy).unwrap();
        let candidates = order(&known);
        assert_eq!(known.is_relay, relay == 1);
        let relays: Vec<u64> = candidates.iter().filter(|(_, relay)| *relay).map(|(node, _)| *node).collect();
        if relay == 1 {
            assert_eq!(relays, [0; 0], "the relay must not use another relay");
            break;
        }
        assert_eq!((candidates[0], &relays[..]), ((relay, true), &[relay][..]), "unhealthy nodes: {unhealthy:?}");
        let failed: Vec<NodeId> = unhealthy.iter().copied().map(NodeId).collect();
        let known = cluster.known_without(&digest(), &[], &failed).unwrap();
        assert_eq!(order(&known)[0], (relay, true), "{failed:?} failed");
        unhealthy.push(relay);
    }
    // Once another node of the region has a copy, it is read like any holder.
    cluster.replicate(3, digest(), generation);
    let known = cluster.known(&digest(), &[]).unwrap();
    assert_eq!((order(&known)[0], known.is_relay), ((3, false), false));
    let order_if_unhealthy = order(&cluster.known(&digest(), &[3]).unwrap());
    assert_ne!(order_if_unhealthy[0].0, 3, "an unhealthy holder must not be tried first");
}

#[test]
fn only_full_nodes_store_copies_and_edge_nodes_cache_what_residency_permits() {
    let mut cluster = Cluster::of(&["a", "b"]);
    cluster.push(2, digest());
    for (role, can_store, is_relay) in
        [(NodeRole::Full, true, true), (NodeRole::Witness, false, false), (NodeRole::Edge, true, true)]
    {
        cluster.0.set_role(1, "a", role);
        let known = cluster.known(&digest(), &[]).unwrap();
        assert_eq!((known.can_store, known.is_relay), (can_store, is_relay), "{role:?}");
    }
    let regions = Some(Regions::NeverOutside(["b".to_owned()].into()));
    let policy = PolicyRow { regions, ..PolicyRow::default() };
    cluster.0.apply(1, Command::SetPolicy { prefix: RepoPrefix::default(), policy });
    assert!(!cluster.known(&digest(), &[]).unwrap().can_store, "residency must bind caches too");
}

#[test]
fn the_copies_of_a_former_full_node_are_sources() {
    let mut cluster = Cluster::of(&["a", "b", "c"]);
    cluster.push(2, digest());
    cluster.0.set_role(2, "b", NodeRole::Witness);
    assert_eq!(order(&cluster.known(&digest(), &[]).unwrap()), [(2, false), (3, false)]);
}
