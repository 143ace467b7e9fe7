//! Clients that fetch a layer in parallel ranges: one transfer serves all of them, and none waits for the bytes before
//! its range.

use crate::cluster::{Cluster, Node, Plan, TIMEOUT, random, read_all, read_first, until};
use crate::tamper::Behaviour;
use futures::future::join_all;
use portolan_oci::Digest;
use portolan_replication::{BlobSource, ReplicationConfig};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::timeout;

const MIB: u64 = 1 << 20;
/// Bytes that a client reads of each range. Like containerd, it requests everything up to the end and then disconnects.
const PIECE: u64 = 2 * MIB;

/// Blobs from 4 MiB on are read in segments of 1 MiB.
fn plan(regions: &[&'static str]) -> Plan {
    let plan = Plan::without_workers();
    let config = ReplicationConfig { large_bytes: 4 * MIB, range_bytes: MIB, ..plan.config };
    Plan { config, regions: regions.to_vec(), ..plan }
}

fn blob(seed: u64, size: u64) -> Vec<u8> {
    random(seed, usize::try_from(size).unwrap())
}

/// Reads a blob with several parallel clients. Each of them takes the next piece.
async fn read_in_pieces(node: &Node, digest: &Digest, bytes: &[u8], clients: usize) {
    let next = AtomicU64::new(0);
    let client = async || {
        loop {
            let start = next.fetch_add(PIECE, Ordering::Relaxed);
            let size = bytes.len() as u64;
            if start >= size {
                return;
            }
            let mut body = node.replication.open(digest, Some(start..size)).await.unwrap();
            let got = read_first(&mut body, PIECE.min(size - start)).await;
            let expected = &bytes[usize::try_from(start).unwrap()..];
            assert!(got[..] == expected[..got.len()], "wrong bytes from {start} on");
        }
    };
    join_all((0..clients).map(|_| client())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn parallel_range_reads_transfer_a_layer_once_per_region() {
    for (seed, regions) in [(1, &["a", "b"][..]), (2, &["a", "b", "b"][..])] {
        let cluster = Cluster::start(plan(regions).with_long_timeouts()).await;
        let bytes = blob(seed, 50 * MIB + 7);
        let digest = cluster.nodes[0].push(&bytes).await;
        cluster.wait_known(&digest).await;
        join_all(cluster.nodes[1..].iter().map(|node| read_in_pieces(node, &digest, &bytes, 32))).await;
        assert_eq!(cluster.nodes[0].tamper.bytes(), bytes.len() as u64, "{regions:?}: bytes were transferred twice");
        cluster.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_relay_without_range_support_is_skipped() {
    let cluster = Cluster::start(plan(&["a", "b", "b"]).with_long_timeouts()).await;
    let bytes = blob(3, 8 * MIB);
    let digest = cluster.nodes[0].push(&bytes).await;
    cluster.wait_known(&digest).await;
    for node in &cluster.nodes[1..] {
        node.tamper.set(Behaviour::RelaysNoRanges);
    }
    join_all(cluster.nodes[1..].iter().map(|node| read_in_pieces(node, &digest, &bytes, 2))).await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_distant_range_does_not_wait_for_the_front_of_a_transfer() {
    let cluster = Cluster::start(plan(&["a", "b"]).with_long_timeouts()).await;
    let bytes = blob(4, 24 * MIB);
    let digest = cluster.nodes[0].push(&bytes).await;
    let (node, source) = (&cluster.nodes[1], &cluster.nodes[0].tamper);
    // The stream of the front stops in every segment that it reads.
    source.set(Behaviour::HoldsWithin(MIB / 2, 12 * MIB));
    let whole = node.open(&digest).await;
    until("every stream reads the front", || source.reads().len() >= 4).await;
    let range = 20 * MIB + 5..20 * MIB + 10;
    let body = node.replication.open(&digest, Some(range.clone())).await.unwrap();
    let expected = &bytes[usize::try_from(range.start).unwrap()..usize::try_from(range.end).unwrap()];
    assert_eq!(read_all(body).await.unwrap(), expected);
    source.set(Behaviour::Honest);
    assert!(read_all(whole).await.unwrap() == bytes);
    assert_eq!(source.bytes(), bytes.len() as u64, "the range was transferred twice");
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_pull_waits_for_a_slot_and_replaces_an_idle_range_transfer() {
    let plan = plan(&["a", "b"]).with_long_timeouts();
    let config = ReplicationConfig { max_fetches: 1, place_wait_ms: 60_000, ..plan.config };
    let cluster = Cluster::start(Plan { config, ..plan }).await;
    let contents: Vec<Arc<Vec<u8>>> = (5..8).map(|seed| Arc::new(blob(seed, 6 * MIB))).collect();
    let mut digests = Vec::new();
    for bytes in &contents {
        digests.push(cluster.nodes[0].push(bytes).await);
    }
    let node = &cluster.nodes[1];
    for digest in &digests {
        node.wait_known(digest).await;
    }
    let range = node.replication.open(&digests[0], Some(MIB..MIB + 1)).await.unwrap();
    read_all(range).await.unwrap();
    cluster.nodes[0].tamper.set(Behaviour::HoldsAt(MIB));
    let first = node.replication.open(&digests[1], None).await.unwrap();
    let mut waiting = Box::pin(node.replication.open(&digests[2], None));
    let early = timeout(Duration::from_millis(200), &mut waiting).await;
    assert!(early.is_err(), "the second transfer must wait for the only slot: {early:?}");
    cluster.nodes[0].tamper.set(Behaviour::Honest);
    assert!(read_all(first).await.unwrap() == *contents[1]);
    let second = timeout(TIMEOUT, waiting).await.expect("no free slot within the timeout").unwrap();
    assert!(read_all(second).await.unwrap() == *contents[2]);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_pull_without_a_free_slot_in_time_is_streamed() {
    let plan = plan(&["a", "b"]).with_long_timeouts();
    let config = ReplicationConfig { max_fetches: 1, place_wait_ms: 50, ..plan.config };
    let cluster = Cluster::start(Plan { config, ..plan }).await;
    let (one, other) = (cluster.nodes[0].push(&blob(9, MIB)).await, cluster.nodes[0].push(&blob(10, MIB)).await);
    let node = &cluster.nodes[1];
    node.wait_known(&other).await;
    cluster.nodes[0].tamper.set(Behaviour::HoldsAt(1));
    let first = node.replication.open(&one, None).await.unwrap();
    let second = node.replication.open(&other, None).await.unwrap();
    assert!(matches!(second.source, BlobSource::Through(_)), "{:?}", second.source);
    drop(first);
    cluster.nodes[0].tamper.set(Behaviour::Honest);
    assert!(read_all(second).await.unwrap() == *blob(10, MIB));
    cluster.shutdown().await;
}
