//! Large blobs that are read in several segments at a time, and pulls of ranges.

use crate::cluster::{Cluster, Node, Plan, TIMEOUT, random, read_all, until};
use crate::tamper::Behaviour;
use futures::StreamExt;
use portolan_meta::id::NodeId;
use portolan_oci::Digest;
use portolan_peer::PeerHealth;
use portolan_replication::{BlobOpenError, BlobReadError, BlobSource, OpenedBlob, ReplicationConfig};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::time::Instant;

const MIB: u64 = 1 << 20;
const CHUNK: u64 = 256 << 10;

/// Blobs from 4 MiB on are read in segments of 1 MiB.
fn plan() -> Plan {
    let plan = Plan::without_workers();
    Plan { config: ReplicationConfig { large_bytes: 4 * MIB, range_bytes: MIB, ..plan.config }, ..plan }
}

fn blob(seed: u64, size: u64) -> Vec<u8> {
    random(seed, usize::try_from(size).unwrap())
}

fn part(bytes: &[u8], range: &Range<u64>) -> Vec<u8> {
    bytes[usize::try_from(range.start).unwrap()..usize::try_from(range.end).unwrap()].to_vec()
}

fn received(node: &Node) -> u64 {
    node.replication.status().in_flight.iter().map(|fetch| fetch.received).sum()
}

/// Returns the number of bytes that all nodes have sent.
fn sent_bytes(cluster: &Cluster) -> u64 {
    cluster.nodes.iter().map(|node| node.tamper.bytes()).sum()
}

/// Returns the same body, and a counter of the bytes that its reader has received.
fn counted(body: OpenedBlob) -> (OpenedBlob, Arc<AtomicU64>) {
    let got = Arc::new(AtomicU64::new(0));
    let counter = Arc::clone(&got);
    let stream = body.stream.inspect(move |item| {
        let bytes = item.as_ref().map_or(0, |bytes| bytes.len() as u64);
        counter.fetch_add(bytes, Ordering::Relaxed);
    });
    (OpenedBlob { stream: stream.boxed(), ..body }, got)
}

/// Waits until a node reads a range of a transfer from its own disk, because received bytes may still be on their way
/// there. Returns the number of bytes that were sent meanwhile.
async fn wait_on_disk(cluster: &Cluster, node: &Node, digest: &Digest, range: &Range<u64>) -> u64 {
    let (began, deadline) = (sent_bytes(cluster), Instant::now() + TIMEOUT);
    loop {
        let before = sent_bytes(cluster);
        let body = node.replication.open(digest, Some(range.clone())).await.unwrap();
        read_all(body).await.unwrap();
        if sent_bytes(cluster) == before {
            return before - began;
        }
        assert!(Instant::now() < deadline, "condition not met in time: {range:?} is on the disk");
    }
}

/// Creates a blob on the first two nodes, and waits until the third one knows both copies. Returns the number of bytes
/// that were sent so far.
async fn on_two_nodes(cluster: &Cluster, bytes: &[u8]) -> (Digest, u64) {
    let digest = cluster.nodes[0].push(bytes).await;
    read_all(cluster.nodes[1].open(&digest).await).await.unwrap();
    cluster.nodes[1].wait_recorded(&digest).await;
    until("both holders are known", || cluster.nodes[2].holders(&digest) == 2).await;
    (digest, sent_bytes(cluster))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn parallel_streams_of_a_large_blob_survive_a_failed_source() {
    let cluster = Cluster::start(plan()).await;
    let size = 12 * MIB + 5;
    let bytes = blob(1, size);
    let (digest, before) = on_two_nodes(&cluster, &bytes).await;
    let reads_before = cluster.nodes[0].tamper.reads().len();
    let reader = &cluster.nodes[2];
    // Every stream stops in the middle of a segment.
    let held = 2 * MIB + MIB / 2;
    for node in &cluster.nodes[..2] {
        node.tamper.set(Behaviour::HoldsAt(held));
    }
    let body = reader.open(&digest).await;
    let BlobSource::Peer(NodeId(first)) = body.source else { panic!("{:?}", body.source) };
    let (first, other) = if first == 1 { (0, 1) } else { (1, 0) };
    let reading = tokio::spawn(read_all(body));
    until("the first bytes have arrived", || received(reader) == held).await;
    let reads = || cluster.nodes[0].tamper.reads().len() + cluster.nodes[1].tamper.reads().len() - reads_before;
    until("several streams read", || reads() >= 4).await;
    cluster.nodes[other].tamper.set(Behaviour::Honest);
    cluster.cut(first, 2);
    assert!(reading.await.unwrap().unwrap() == bytes, "the reader got wrong bytes after the change of the source");
    assert_eq!(sent_bytes(&cluster) - before, size, "bytes were transferred twice");
    // The node that was cut off may be the leader, which has to commit the new copy.
    cluster.heal(first, 2);
    cluster.nodes[2].wait_recorded(&digest).await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_large_blob_crosses_the_wan_once_per_region() {
    let cluster = Cluster::start(Plan { regions: vec!["a", "b", "b"], ..plan() }.with_long_timeouts()).await;
    let size = 12 * MIB + 3;
    for seed in 20..24 {
        let bytes = blob(seed, size);
        let digest = cluster.nodes[0].push(&bytes).await;
        let before = cluster.nodes[0].tamper.bytes();
        for node in &cluster.nodes[1..] {
            node.wait_known(&digest).await;
            let others = || cluster.nodes.iter().filter(|other| other.id != node.id);
            until("all nodes are healthy", || {
                others().all(|other| node.peers.health().of(other.id) == PeerHealth::Healthy)
            })
            .await;
        }
        let pull = async |index: usize| read_all(cluster.nodes[index].open(&digest).await).await;
        let (one, other) = tokio::join!(pull(1), pull(2));
        assert!(one.unwrap() == bytes && other.unwrap() == bytes);
        assert_eq!(cluster.nodes[0].tamper.bytes() - before, size, "seed {seed}");
        for node in &cluster.nodes[1..] {
            node.wait_recorded(&digest).await;
        }
    }
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_range_crosses_the_wan_once_per_region_without_the_rest() {
    let cluster = Cluster::start(Plan { regions: vec!["a", "b", "b"], ..plan() }.with_long_timeouts()).await;
    let bytes = blob(30, 12 * MIB);
    let digest = cluster.nodes[0].push(&bytes).await;
    let range = 5 * MIB + 7..5 * MIB + 9_000;
    for node in &cluster.nodes[1..] {
        node.wait_known(&digest).await;
        let others = || cluster.nodes.iter().filter(|other| other.id != node.id);
        until("all nodes are healthy", || {
            others().all(|other| node.peers.health().of(other.id) == PeerHealth::Healthy)
        })
        .await;
    }
    for node in &cluster.nodes[1..] {
        let body = node.replication.open(&digest, Some(range.clone())).await.unwrap();
        assert!(read_all(body).await.unwrap() == part(&bytes, &range));
        assert_eq!(cluster.nodes[0].tamper.bytes(), CHUNK, "only the chunk with the range may be transferred");
    }
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_restart_keeps_chunks_that_arrived_out_of_order() {
    let workers = Plan { workers: true, ..plan() };
    let mut cluster = Cluster::start(workers).await;
    let size = 10 * MIB + 7;
    let bytes = blob(2, size);
    // The third node must not take part, so that one node sends all bytes.
    cluster.cut(0, 2);
    cluster.cut(1, 2);
    let held = MIB + CHUNK..2 * MIB;
    cluster.nodes[0].tamper.set(Behaviour::HoldsWithin(held.start, held.end));
    let digest = cluster.nodes[0].push(&bytes).await;
    let expected = size - (held.end - held.start);
    until("all other bytes have arrived", || received(&cluster.nodes[1]) == expected).await;
    // The received bytes have to reach the disk before the restart.
    let mut extra = 0;
    for range in [0..held.start, held.end..size] {
        extra += wait_on_disk(&cluster, &cluster.nodes[1], &digest, &range).await;
    }
    cluster.restart(1, |cluster| cluster.nodes[0].tamper.set(Behaviour::Honest)).await;
    let node = &cluster.nodes[1];
    node.wait_recorded(&digest).await;
    assert!(read_all(node.open(&digest).await).await.unwrap() == bytes);
    let last = cluster.nodes[0].tamper.reads().last().map(|read| (read.offset, read.limit));
    assert_eq!(last, Some((held.start, Some(held.end - held.start))));
    assert_eq!(sent_bytes(&cluster) - extra, size, "bytes were transferred twice");
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_corrupt_chunk_does_not_restart_the_transfer() {
    let cluster = Cluster::start(plan()).await;
    let size = 32 * MIB;
    let bytes = blob(3, size);
    let (digest, before) = on_two_nodes(&cluster, &bytes).await;
    let (faulty, honest) = (&cluster.nodes[0].tamper, &cluster.nodes[1].tamper);
    // Reads from the honest node wait until the other one was asked.
    honest.set(Behaviour::HoldsAt(0));
    faulty.set(Behaviour::Flips(3 * MIB + 5));
    let reading = tokio::spawn(read_all(cluster.nodes[2].open(&digest).await));
    until("the node with wrong bytes was notified", || faulty.accusations().contains(&digest)).await;
    honest.set(Behaviour::Honest);
    assert!(reading.await.unwrap().unwrap() == bytes, "the reader got wrong bytes");
    let duplicated = sent_bytes(&cluster) - before - size;
    assert!(duplicated <= 8 * MIB, "{duplicated} bytes were transferred twice, more than the open segments");
    assert_eq!(honest.accusations(), []);
    cluster.nodes[2].wait_recorded(&digest).await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_range_transfers_only_its_missing_chunks() {
    for full in [None, Some(1)] {
        let cluster = Cluster::start(Plan { full, ..plan() }).await;
        let size = 8 * MIB + 9;
        let bytes = blob(4, size);
        let digest = cluster.nodes[0].push(&bytes).await;
        let node = &cluster.nodes[1];
        node.wait_known(&digest).await;
        // (the range, the bytes that it costs, and the cost if the chunks of earlier ranges were stored)
        let ranges = [
            (0..1, CHUNK, CHUNK),
            (CHUNK - 1..CHUNK + 1, 2 * CHUNK, CHUNK),
            (1_000_000..4_000_000, 13 * CHUNK, 13 * CHUNK),
            (size - 1..size, 9, 9),
            (5 * CHUNK..6 * CHUNK, CHUNK, 0),
        ];
        for (index, (range, cost, stored_cost)) in ranges.into_iter().enumerate() {
            let before = sent_bytes(&cluster);
            let body = node.replication.open(&digest, Some(range.clone())).await.unwrap();
            let source = match (full, index) {
                (Some(_), _) => BlobSource::Through(NodeId(1)),
                (None, 0) => BlobSource::Peer(NodeId(1)),
                (None, _) => BlobSource::Following,
            };
            assert_eq!((body.source, body.parts.clone()), (source, vec![range.clone()]));
            assert!(read_all(body).await.unwrap() == part(&bytes, &range), "{range:?}");
            assert_eq!(sent_bytes(&cluster) - before, if full.is_some() { cost } else { stored_cost }, "{range:?}");
        }
        assert!(node.blobs.files_of(&digest).unwrap().is_empty());
        cluster.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_range_continues_at_the_same_offset_if_its_source_fails() {
    let cluster = Cluster::start(plan()).await;
    let bytes = blob(5, 8 * MIB);
    let (digest, before) = on_two_nodes(&cluster, &bytes).await;
    let held = 3 * MIB + 1000;
    for node in &cluster.nodes[..2] {
        node.tamper.set(Behaviour::HoldsAt(held));
    }
    let reader = &cluster.nodes[2];
    let range = MIB..6 * MIB;
    let (body, got) = counted(reader.replication.open(&digest, Some(range.clone())).await.unwrap());
    let BlobSource::Peer(NodeId(first)) = body.source else { panic!("{:?}", body.source) };
    let (first, other) = if first == 1 { (0, 1) } else { (1, 0) };
    let reading = tokio::spawn(read_all(body));
    // Bytes that were sent but have not arrived are lost with their source. The reader has no bytes of the chunk that
    // is withheld in its middle.
    until("all sent bytes have arrived", || received(reader) == held - range.start).await;
    until("every whole chunk was read", || got.load(Ordering::Relaxed) == 3 * MIB - range.start).await;
    cluster.nodes[other].tamper.set(Behaviour::Honest);
    cluster.cut(first, 2);
    assert!(
        reading.await.unwrap().unwrap() == part(&bytes, &range),
        "the reader got wrong bytes after the change of the source"
    );
    assert_eq!(sent_bytes(&cluster) - before, range.end - range.start, "bytes were transferred twice");
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_range_reads_chunks_that_a_transfer_already_has() {
    let cluster = Cluster::start(plan().with_long_timeouts()).await;
    let size = 8 * MIB;
    let bytes = blob(6, size);
    let digest = cluster.nodes[0].push(&bytes).await;
    let (node, holder) = (&cluster.nodes[1], &cluster.nodes[0].tamper);
    let held = MIB..2 * MIB;
    holder.set(Behaviour::HoldsWithin(held.start, held.end));
    let whole = node.open(&digest).await;
    until("all other bytes have arrived", || received(node) == size - (held.end - held.start)).await;
    wait_on_disk(&cluster, node, &digest, &(held.end..size)).await;
    // A range after the missing bytes, and the very last chunk.
    for range in [3 * MIB + 5..7 * MIB, size - 1..size] {
        let before = sent_bytes(&cluster);
        let body = node.replication.open(&digest, Some(range.clone())).await.unwrap();
        assert_eq!(body.source, BlobSource::Following);
        assert!(read_all(body).await.unwrap() == part(&bytes, &range));
        assert_eq!(sent_bytes(&cluster), before, "the range must be read from the local file");
    }
    holder.set(Behaviour::Honest);
    // The missing bytes in the middle come from the peer, and the others from the local file.
    let range = MIB / 2..5 * MIB;
    let body = node.replication.open(&digest, Some(range.clone())).await.unwrap();
    assert!(read_all(body).await.unwrap() == part(&bytes, &range));
    assert!(read_all(whole).await.unwrap() == bytes);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_range_with_wrong_bytes_from_its_only_source_fails() {
    let cluster = Cluster::start(plan()).await;
    let bytes = blob(7, 8 * MIB);
    let digest = cluster.nodes[0].push(&bytes).await;
    let (node, faulty) = (&cluster.nodes[1], &cluster.nodes[0].tamper);
    node.wait_known(&digest).await;
    let range = 2 * MIB + 7..3 * MIB;
    faulty.set(Behaviour::Flips(2 * MIB + 8));
    let refused = node.replication.open(&digest, Some(range.clone())).await;
    assert!(matches!(refused, Err(BlobOpenError::Unreachable { .. })), "{refused:?}");
    // A later chunk is wrong: the bytes before it are right, and then the stream fails.
    faulty.set(Behaviour::Flips(2 * MIB + 2 * CHUNK));
    let mut body = node.replication.open(&digest, Some(range.clone())).await.unwrap();
    let mut got = Vec::new();
    let error = loop {
        match body.stream.next().await.expect("the stream must end with an error") {
            Ok(bytes) => got.extend_from_slice(&bytes),
            Err(error) => break error,
        }
    };
    assert!(matches!(error, BlobReadError::WrongBytes { .. }), "{error}");
    assert!(got == part(&bytes, &(range.start..2 * MIB + 2 * CHUNK)), "the chunks before the damage must be correct");
    until("the node with wrong bytes was notified", || faulty.accusations().len() >= 2).await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_corrupt_chunk_of_a_range_is_fetched_from_another_node() {
    let cluster = Cluster::start(plan()).await;
    let bytes = blob(8, 8 * MIB);
    let (digest, _) = on_two_nodes(&cluster, &bytes).await;
    let (faulty, honest) = (&cluster.nodes[0].tamper, &cluster.nodes[1].tamper);
    faulty.set(Behaviour::Flips(4 * MIB));
    // Reads from the honest node wait, and then use the other one.
    honest.set(Behaviour::HoldsAt(0));
    let range = 3 * MIB..5 * MIB;
    let reading = tokio::spawn({
        let opening = cluster.nodes[2].replication.open(&digest, Some(range.clone())).await.unwrap();
        read_all(opening)
    });
    until("the node with wrong bytes was notified", || faulty.accusations().contains(&digest)).await;
    honest.set(Behaviour::Honest);
    assert!(reading.await.unwrap().unwrap() == part(&bytes, &range));
    assert_eq!(honest.accusations(), []);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn all_ranges_of_a_pull_share_one_request_for_the_table() {
    let cluster = Cluster::start(plan()).await;
    let digest = cluster.nodes[0].push(&blob(31, 8 * MIB)).await;
    let node = &cluster.nodes[1];
    node.wait_known(&digest).await;
    let read = async |mib: u64| {
        let body = node.replication.open(&digest, Some(mib * MIB..(mib + 1) * MIB)).await.unwrap();
        read_all(body).await.unwrap();
    };
    futures::stream::iter(0..8).for_each_concurrent(3, read).await;
    assert_eq!(cluster.nodes[0].tamper.tables(), 1);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn complete_ranges_become_a_copy_although_the_hash_is_behind() {
    let cluster =
        Cluster::start(Plan { config: ReplicationConfig { range_keep_ms: 1, ..plan().config }, ..plan() }).await;
    let (size, reader) = (48 * MIB, &cluster.nodes[2]);
    let digest = cluster.nodes[0].push(&blob(30, size)).await;
    reader.wait_known(&digest).await;
    let between_ranges = reader.replication.open(&digest, Some(CHUNK..size)).await.unwrap();
    // The hash can only begin with the last range.
    for range in [CHUNK..size, 0..CHUNK] {
        read_all(reader.replication.open(&digest, Some(range)).await.unwrap()).await.unwrap();
    }
    drop(between_ranges);
    reader.wait_recorded(&digest).await;
    cluster.shutdown().await;
}
