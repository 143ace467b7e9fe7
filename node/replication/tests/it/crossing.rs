//! One node of a region fetches a blob over the WAN for all of its readers, and another one takes over if it fails.

use crate::cluster::{Cluster, Node, Plan, TIMEOUT, random, until};
use crate::tamper::Behaviour;
use futures::StreamExt;
use futures::future::join_all;
use portolan_meta::placement::Topology;
use portolan_oci::Digest;
use portolan_peer::PeerHealth;
use portolan_replication::OpenedBlob;
use std::sync::Arc;

const SIZE: usize = 6 << 20;
const READERS_PER_NODE: usize = 100;

/// One node in region "a", three in region "b".
fn plan() -> Plan {
    Plan { regions: vec!["a", "b", "b", "b"], ..Plan::without_workers() }
}

/// Returns the index of the relay for region "b" while all nodes are healthy, except a failed one.
fn relay_of(cluster: &Cluster, digest: &Digest, failed: Option<usize>) -> usize {
    let topology = cluster.nodes[0].consensus.local().read(|view| Topology::read(view)).unwrap();
    let node =
        topology.elect(digest, "b", |node| Some(node.id) != failed.map(|index| cluster.nodes[index].id)).unwrap();
    cluster.nodes.iter().position(|found| found.id == node).unwrap()
}

async fn open_many(node: &Node, digest: &Digest, readers: usize) -> Vec<OpenedBlob> {
    let opened = join_all((0..readers).map(|_| node.replication.open(digest, None))).await;
    opened.into_iter().map(|body| body.unwrap()).collect()
}

/// Reads a body to its end, and compares each piece.
async fn check(body: OpenedBlob, expected: Arc<Vec<u8>>) {
    let (mut stream, mut at) = (body.stream, 0);
    while let Some(bytes) = tokio::time::timeout(TIMEOUT, stream.next()).await.expect("no bytes within the timeout") {
        let bytes = bytes.unwrap();
        assert!(bytes[..] == expected[at..at + bytes.len()], "a reader got wrong bytes");
        at += bytes.len();
    }
    assert_eq!(at, expected.len());
}

async fn check_all(bodies: Vec<OpenedBlob>, expected: &Arc<Vec<u8>>) {
    let readers: Vec<_> = bodies.into_iter().map(|body| tokio::spawn(check(body, Arc::clone(expected)))).collect();
    for reader in readers {
        reader.await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn concurrent_pulls_in_a_region_without_a_copy_share_one_transfer() {
    let cluster = Cluster::start(plan().with_long_timeouts()).await;
    let bytes = Arc::new(random(1, SIZE));
    let digest = cluster.nodes[0].push(&bytes).await;
    cluster.wait_known(&digest).await;
    let pulls = join_all(cluster.nodes[1..].iter().map(|node| open_many(node, &digest, READERS_PER_NODE))).await;
    for node in &cluster.nodes[1..] {
        node.wait_recorded(&digest).await;
    }
    // Only now, because so many readers would delay the calls between the nodes past their timeouts.
    check_all(pulls.into_iter().flatten().collect(), &bytes).await;
    assert_eq!(cluster.nodes[0].tamper.bytes(), SIZE as u64, "{:?}", cluster.nodes[0].tamper.reads());
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn readers_continue_at_the_same_offset_if_their_relay_fails() {
    const HELD: u64 = 2 << 20;
    // The readers share their threads with all nodes. Hundreds of them would delay the calls of the failover past their
    // timeouts, and a node that gets no answer from the next relay rightly crosses the WAN itself.
    const READERS: usize = 3;
    let cluster = Cluster::start(plan().with_long_timeouts()).await;
    let bytes = Arc::new(random(2, SIZE));
    let digest = cluster.nodes[0].push(&bytes).await;
    cluster.wait_known(&digest).await;
    let relay = relay_of(&cluster, &digest, None);
    let source = &cluster.nodes[0].tamper;
    source.set(Behaviour::HoldsAt(HELD));
    let mut bodies = Vec::new();
    for (index, node) in cluster.nodes.iter().enumerate().skip(1).filter(|(index, _)| *index != relay) {
        bodies.extend(open_many(node, &digest, READERS).await);
        let reads_from_relay = || cluster.nodes[relay].tamper.reads().len() == bodies.len() / READERS;
        until("the node reads from the relay", reads_from_relay).await;
        until("the sent bytes have arrived", || {
            let running = node.replication.status().in_flight;
            running.iter().any(|fetch| fetch.received == HELD)
        })
        .await;
        assert!(cluster.nodes[index].tamper.reads().is_empty());
    }
    assert_eq!((source.bytes(), source.reads().len()), (HELD, 1));

    // The next relay notices first. Otherwise the last node would wait for it only for about a second.
    let next = relay_of(&cluster, &digest, Some(relay));
    let last = (1..cluster.nodes.len()).find(|node| ![relay, next].contains(node)).unwrap();
    let failover = async {
        cluster.cut(relay, next);
        until("the next relay reads from the source", || source.reads().len() > 1).await;
        cluster.cut(relay, last);
        until("the last node reads from the next relay", || !cluster.nodes[next].tamper.reads().is_empty()).await;
        cluster.cut(relay, 0);
        source.set(Behaviour::Honest);
    };
    tokio::join!(failover, check_all(bodies, &bytes));
    let reads: Vec<u64> = source.reads().iter().map(|read| read.offset).collect();
    // The number of bytes is not exact: the first stream may deliver some of the withheld bytes before it notices the
    // cut.
    assert_eq!(reads, [0, HELD], "another relay must continue at the same offset");
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_disconnected_node_is_tried_last_until_it_recovers() {
    let cluster = Cluster::start(plan()).await;
    let (node, other) = (&cluster.nodes[1], &cluster.nodes[2]);
    let position = || node.replication.order("b").iter().position(|node| *node == other.id).unwrap();
    let is_healthy = || node.peers.health().of(other.id) == PeerHealth::Healthy;
    until("all nodes are healthy", || is_healthy() && position() < 3).await;
    cluster.cut(1, 2);
    until("the node is tried last", || !is_healthy() && position() == 3).await;
    cluster.heal(1, 2);
    until("the node is tried in its usual place", || is_healthy() && position() < 3).await;
    cluster.shutdown().await;
}
