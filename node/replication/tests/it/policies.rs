//! Copies that policies require are created automatically, and others are dropped, but never before every target has
//! its copy.

use crate::cluster::{Cluster, Node, Plan, random, read_all, until};
use futures::future::join_all;
use portolan_meta::command::Command;
use portolan_meta::outcome::Outcome;
use portolan_meta::placement::{self, Topology};
use portolan_meta::policy::{PolicyRow, Regions};
use portolan_meta::query;
use portolan_meta::row::{BandwidthLimit, BandwidthRow, NodeState, TrafficClass};
use portolan_oci::Digest;
use portolan_replication::{BlobSource, ReplicationConfig};
use portolan_store::CHUNK_BYTES;
use tokio::time::Instant;

/// A cluster that drops surplus copies soon.
fn quick(regions: &[&'static str], surplus_keep_ms: u64) -> Plan {
    let plan = Plan::default();
    let config = ReplicationConfig { surplus_keep_ms, reclaim_ms: 100, ..plan.config };
    Plan { regions: regions.to_vec(), config, ..plan }
}

fn regions(regions: Regions) -> PolicyRow {
    PolicyRow { regions: Some(regions), ..PolicyRow::default() }
}

fn region_names(names: &[&str]) -> std::collections::BTreeSet<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

/// Returns the number of files of the blob on each node's disk.
fn files(cluster: &Cluster, digest: &Digest) -> Vec<usize> {
    cluster.nodes.iter().map(|node| node.on_disk(digest)).collect()
}

/// Whether every node knows the same copies, one per file, and no file waits for its deletion.
fn is_settled(cluster: &Cluster, digest: &Digest, expected: &[usize]) -> bool {
    let total: usize = expected.iter().sum();
    files(cluster, digest) == expected
        && cluster.nodes.iter().all(|node| {
            let reclaims = node.consensus.local().read(|view| query::reclaims(view, node.id.into(), None, 10));
            node.holders(digest) == total && reclaims.unwrap().is_empty()
        })
}

/// Whether every target has its copy, as far as a node knows. No further copies are created then.
fn is_placed(node: &Node, digest: &Digest) -> bool {
    let state = node.consensus.local();
    let status = state
        .read(|view| Topology::read(view).and_then(|topology| placement::placement_status(view, &topology, digest)));
    status.unwrap().is_some_and(|status| status.missing.is_empty())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn copies_follow_changes_of_the_placement_policy() {
    let cluster = Cluster::start(quick(&["a", "b", "c"], 0)).await;
    let digest = cluster.nodes[0].push(&random(1, 700_000)).await;
    until("all regions have a copy", || is_settled(&cluster, &digest, &[1, 1, 1])).await;
    cluster.nodes[1].set_policy(regions(Regions::Only(region_names(&["b"])))).await;
    until("the only copy is in b", || is_settled(&cluster, &digest, &[0, 1, 0])).await;
    cluster.nodes[2].set_policy(regions(Regions::NeverOutside(region_names(&["c"])))).await;
    until("the only copy is in c", || is_settled(&cluster, &digest, &[0, 0, 1])).await;
    cluster.nodes[0].set_policy(PolicyRow::default()).await;
    until("all regions have a copy", || is_settled(&cluster, &digest, &[1, 1, 1])).await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn copies_follow_changes_of_the_policy_of_a_prefix() {
    let plan = quick(&["a", "b"], 0);
    // The blobs fill several pages, and no regular check finds one that the scan has missed.
    let config = ReplicationConfig { scan_page: 2, rescan_ms: 3_600_000, ..plan.config };
    let cluster = Cluster::start(Plan { config, ..plan }).await;
    let node = &cluster.nodes[0];
    let only = |region| regions(Regions::Only(region_names(&[region])));
    node.set_policy(only("a")).await;
    let (mut inside, mut outside) = (Vec::new(), Vec::new());
    for seed in 0..5 {
        inside.push(node.push_to("team/app", &random(seed, 1_000)).await);
        outside.push(node.push_to("other", &random(10 + seed, 1_000)).await);
    }
    let are_settled = |digests: &[Digest], files| digests.iter().all(|digest| is_settled(&cluster, digest, files));
    until("all copies are in a", || are_settled(&inside, &[1, 0]) && are_settled(&outside, &[1, 0])).await;
    node.set_policy_of("team", only("b")).await;
    until("the copies of the prefix are in b", || are_settled(&inside, &[0, 1])).await;
    node.set_policy_of("team", PolicyRow::default()).await;
    until("all copies are in a again", || are_settled(&inside, &[1, 0]) && are_settled(&outside, &[1, 0])).await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn residency_allows_streaming_but_no_storage_in_other_regions() {
    let cluster = Cluster::start(quick(&["a", "b", "c"], 3_600_000)).await;
    cluster.nodes[0].set_policy(regions(Regions::NeverOutside(region_names(&["a"])))).await;
    let bytes = random(2, 3 << 20);
    let digest = cluster.nodes[0].push(&bytes).await;
    for node in &cluster.nodes[1..] {
        let body = node.open(&digest).await;
        assert!(matches!(body.source, BlobSource::Through(_)), "{:?}", body.source);
        assert!(read_all(body).await.unwrap() == bytes);
    }
    assert!(is_settled(&cluster, &digest, &[1, 0, 0]), "{:?}", files(&cluster, &digest));
    assert_eq!(cluster.nodes[1].replication.status().missing.iter().map(|row| row.copies).sum::<u64>(), 0);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn slow_clients_of_a_streaming_node_share_its_memory_and_lock_nobody_out() {
    const CLIENTS: u64 = 24;
    const BUDGET: u64 = 2 << 20;
    let plan = quick(&["a", "b"], 3_600_000);
    let config = ReplicationConfig { max_passthroughs: 1, max_cold_bytes: BUDGET, max_served: 4, ..plan.config };
    let cluster = Cluster::start(Plan { config, ..plan }).await;
    let (holder, node) = (&cluster.nodes[0], &cluster.nodes[1]);
    holder.set_policy(regions(Regions::NeverOutside(region_names(&["a"])))).await;
    let bytes = random(2, (2 << 20) + 17);
    let (digest, size) = (holder.push(&bytes).await, bytes.len() as u64);
    node.wait_known(&digest).await;
    for range in [None, Some(1..size)] {
        let (earlier_reads, mut bodies) = (holder.tamper.reads().len(), Vec::new());
        for _ in 0..CLIENTS {
            bodies.push(node.replication.open(&digest, range.clone()).await.unwrap());
        }
        let requested: u64 = holder.tamper.reads()[earlier_reads..].iter().map(|read| read.limit.unwrap_or(size)).sum();
        assert!(requested <= size + BUDGET + CLIENTS * CHUNK_BYTES, "{requested} bytes wait in memory");
        // More at a time than the holder serves.
        for body in join_all(bodies.into_iter().map(read_all)).await {
            assert!(body.unwrap() == bytes[usize::from(range.is_some())..]);
        }
    }
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_pulled_surplus_copy_is_kept_for_the_configured_time() {
    let cluster = Cluster::start(quick(&["a", "b", "c"], 1_500)).await;
    cluster.nodes[0].set_policy(regions(Regions::Only(region_names(&["a"])))).await;
    let bytes = random(3, 3 << 20);
    let digest = cluster.nodes[0].push(&bytes).await;
    let node = &cluster.nodes[1];
    assert!(read_all(node.open(&digest).await).await.unwrap() == bytes);
    node.wait_recorded(&digest).await;
    let reopened = node.open(&digest).await;
    assert_eq!(reopened.source, BlobSource::Local, "the second pull must read the local copy");
    until("the surplus copy is dropped", || is_settled(&cluster, &digest, &[1, 0, 0])).await;
    assert!(read_all(reopened).await.unwrap() == bytes, "an open reader must finish after the copy was dropped");
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn copies_of_a_draining_node_are_replaced_and_of_a_down_node_not() {
    let cluster = Cluster::start(quick(&["a", "a", "a"], 3_600_000)).await;
    let mut digests = Vec::new();
    for seed in 0..6 {
        digests.push(cluster.nodes[0].push(&random(10 + seed, 50_000)).await);
    }
    let copies = |digest: &Digest| cluster.nodes[0].holders(digest);
    // If the node of the push is not a target, the second copy is not the last one.
    until("every target has its copy", || digests.iter().all(|digest| is_placed(&cluster.nodes[0], digest))).await;
    let before: Vec<usize> = digests.iter().map(copies).collect();
    assert!(before.iter().all(|copies| *copies >= 2), "{before:?}");
    cluster.nodes[0].set_node_state(2, NodeState::Down).await;
    cluster.nodes[0].set_node_state(2, NodeState::Up).await;
    assert_eq!(digests.iter().map(copies).collect::<Vec<_>>(), before, "a short failure must not move copies");
    // "Draining", because the node still answers, so that the leader would immediately revoke "down".
    cluster.nodes[0].set_node_state(2, NodeState::Draining).await;
    until("the two remaining nodes have all copies", || {
        digests.iter().all(|digest| cluster.nodes[..2].iter().all(|node| !node.recorded(digest).is_empty()))
    })
    .await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn more_missing_copies_than_can_be_planned_at_once_are_all_made() {
    let plan = quick(&["a", "b"], 3_600_000);
    let config = ReplicationConfig { max_planned: 4, scan_page: 5, rescan_ms: 100, ..plan.config };
    let cluster = Cluster::start(Plan { config, ..plan }).await;
    cluster.nodes[0].set_policy(regions(Regions::Only(region_names(&["a"])))).await;
    let mut digests = Vec::new();
    for seed in 0..20 {
        digests.push(cluster.nodes[0].push(&random(60 + seed, 1_000)).await);
    }
    cluster.nodes[0].set_policy(PolicyRow::default()).await;
    let has_copy = |digest: &Digest| !cluster.nodes[1].recorded(digest).is_empty();
    until("the other region has all copies", || digests.iter().all(has_copy)).await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_blob_in_a_single_region_is_reported_until_another_has_a_copy() {
    let cluster = Cluster::start(Plan::without_workers()).await;
    let bytes = random(5, 300_000);
    let digest = cluster.nodes[0].push(&bytes).await;
    let node = &cluster.nodes[1];
    until("the only copy is in a", || node.replication.only_in("a", 10) == [digest]).await;
    let exposure = node.replication.exposure();
    let rows: Vec<_> = exposure.regions.iter().map(|row| (row.region.as_str(), row.blobs, row.bytes)).collect();
    assert_eq!(rows, [("a", 1, 300_000), ("b", 0, 0), ("c", 0, 0)]);
    assert!(read_all(cluster.nodes[2].open(&digest).await).await.unwrap() == bytes);
    until("c has a copy", || node.replication.only_in("a", 10).is_empty()).await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_node_without_a_leader_reports_the_blobs_of_all_silent_regions() {
    let plan = quick(&["a", "b", "c"], 0);
    let config = ReplicationConfig { rescan_ms: 100, ..plan.config };
    let cluster = Cluster::start(Plan { config, ..plan }).await;
    cluster.nodes[0].set_policy(regions(Regions::Only(region_names(&["a", "b"])))).await;
    let digest = cluster.nodes[0].push(&random(8, 300_000)).await;
    until("the silent regions have all copies", || is_settled(&cluster, &digest, &[1, 1, 0])).await;
    let node = &cluster.nodes[2];
    let unreachable = || {
        let exposure = node.replication.exposure();
        let rows = exposure.unreachable.iter().map(|row| (row.region.clone(), row.blobs));
        (exposure.all_unreachable, exposure.unreachable_blobs, rows.collect::<Vec<_>>())
    };
    let rows = |blobs: u64| vec![("a".to_owned(), blobs), ("b".to_owned(), blobs), ("c".to_owned(), 0)];
    until("the blob can be read", || unreachable() == (true, 0, rows(0))).await;
    for silent in 0..2 {
        cluster.cut(silent, 2);
    }
    until("the blob cannot be read", || unreachable() == (true, 1, rows(1))).await;
    assert_eq!(node.replication.unreachable_in("b", 10), [digest]);
    for silent in 0..2 {
        cluster.heal(silent, 2);
    }
    until("the blob can be read again", || unreachable() == (true, 0, rows(0))).await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn bandwidth_limits_delay_copies_but_not_pulls() {
    const RATE: u64 = 200_000;
    let cluster = Cluster::start(Plan { regions: vec!["a", "b"], ..Plan::default() }).await;
    let node = &cluster.nodes[1];
    let limit =
        |class| BandwidthLimit { from: None, to: Some("b".to_owned()), class: Some(class), bytes_per_second: RATE };
    let limits = vec![limit(TrafficClass::Ack), limit(TrafficClass::Repair)];
    assert_eq!(node.propose(Command::SetBandwidth(BandwidthRow { limits })).await, Outcome::Done);
    let bytes = random(7, 8 << 20);
    let began = Instant::now();
    let digest = cluster.nodes[0].push(&bytes).await;
    let received = || node.replication.transfers(&[digest]).first().map_or(0, |fetch| fetch.received);
    until("1 MiB has arrived", || received() >= 1 << 20).await;
    // The bucket is full at first, and another chunk may be on its way.
    let min_seconds = (received() as f64 - 2.0 * f64::from(1 << 18)) / RATE as f64;
    assert!(began.elapsed().as_secs_f64() >= min_seconds, "{} bytes after {:?}", received(), began.elapsed());
    assert!(read_all(node.open(&digest).await).await.unwrap() == bytes, "a pull must join the running transfer");
    let unlimited = BandwidthRow::default();
    assert_eq!(node.propose(Command::SetBandwidth(unlimited)).await, Outcome::Done);
    node.wait_recorded(&digest).await;
    cluster.shutdown().await;
}
