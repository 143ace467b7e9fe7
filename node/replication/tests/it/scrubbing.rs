//! Scrubs.

use crate::cluster::{Cluster, Node, Plan, random, until};
use portolan_meta::command::{Command, RecoveryCommand};
use portolan_meta::outcome::Outcome;
use portolan_oci::Digest;
use portolan_replication::ReplicationConfig;
use std::sync::atomic::{AtomicBool, Ordering};

async fn request(node: &Node) {
    let command = Command::Recovery(RecoveryCommand::RequestScrub { by: "mona".to_owned() });
    assert_eq!(node.propose(command).await, Outcome::Done);
}

async fn wait_checked(node: &Node) {
    until("the requested check is complete", || {
        let progress = node.replication.scrub_progress();
        progress.served_ms > 0 && !progress.is_running
    })
    .await;
}

/// Whether the quarantine of a node has a file of the blob.
pub(crate) fn is_quarantined(node: &Node, digest: &Digest) -> bool {
    let is_found = AtomicBool::new(false);
    let removed = node.blobs.empty_quarantine(|file, _| {
        is_found.fetch_or(file == digest, Ordering::Relaxed);
        false
    });
    assert_eq!(removed.unwrap(), 0);
    is_found.into_inner()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn damaged_and_missing_copies_are_replaced_without_a_read() {
    let cluster = Cluster::start(Plan::default()).await;
    let mut blobs = Vec::new();
    for (seed, length) in [(1, 3 << 20), (2, 600_000), (3, 2_000), (4, 2_000)] {
        blobs.push(cluster.nodes[0].push(&random(seed, length)).await);
    }
    let node = &cluster.nodes[1];
    let mut old = Vec::new();
    for digest in &blobs {
        old.push(node.wait_recorded(digest).await);
    }
    cluster.damage(1, &blobs[0], old[0]);
    cluster.truncate(1, &blobs[1], old[1], 500_000);
    assert!(node.blobs.remove(&blobs[2], old[2]).unwrap());

    request(&cluster.nodes[2]).await;
    for node in &cluster.nodes {
        wait_checked(node).await;
    }
    for (digest, old) in blobs.iter().zip(&old).take(3) {
        until("the copy is replaced", || node.recorded(digest).first().is_some_and(|file| file != old)).await;
        node.wait_recorded(digest).await;
    }
    assert_eq!(node.recorded(&blobs[3]), [old[3]], "an intact copy must stay");
    assert_eq!([0, 1, 2].map(|index: usize| is_quarantined(node, &blobs[index])), [true, true, false]);
    let damaged: Vec<u64> = cluster.nodes.iter().map(|node| node.replication.scrub_progress().damaged).collect();
    assert_eq!(damaged, [0, 3, 0]);
    let progress = node.replication.scrub_progress();
    assert_eq!((progress.copies, progress.checked), (4, 4));
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn the_only_copy_stays_in_quarantine_and_is_reported_as_lost() {
    let cluster = Cluster::start(Plan { regions: vec!["a"], ..Plan::default() }).await;
    let node = &cluster.nodes[0];
    let digest = node.push(&random(5, 2_000)).await;
    cluster.damage(0, &digest, node.recorded(&digest)[0]);
    request(node).await;
    wait_checked(node).await;
    until("the copy is dropped", || node.holders(&digest) == 0).await;
    until("the blob is reported as lost", || node.replication.damaged(10) == [digest]).await;
    assert!(is_quarantined(node, &digest));
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_restart_continues_the_check() {
    const COPIES: u64 = 24;
    let plan = Plan { regions: vec!["a"], ..Plan::default() };
    // A small copy counts 64 KiB, and a requested check is four times as fast: eight copies per second.
    let config = ReplicationConfig { scrub_bytes_per_second: 128 << 10, ..plan.config };
    let mut cluster = Cluster::start(Plan { config, ..plan }).await;
    // The first check begins without a request and has no copies.
    until("the first check is complete", || cluster.nodes[0].replication.scrub_progress().finished_ms > 0).await;
    for seed in 0..COPIES {
        cluster.nodes[0].push(&random(100 + seed, 100)).await;
    }
    request(&cluster.nodes[0]).await;
    until("some copies are checked", || cluster.nodes[0].replication.scrub_progress().checked >= 3).await;
    let before = cluster.nodes[0].replication.scrub_progress();
    cluster.restart(0, |_| {}).await;
    let node = &cluster.nodes[0];
    wait_checked(node).await;
    let after = node.replication.scrub_progress();
    assert_eq!((before.copies, after.copies, after.checked), (COPIES, COPIES, COPIES));
    assert_eq!(after.started_ms, before.started_ms, "the check must not begin again");
    cluster.shutdown().await;
}
