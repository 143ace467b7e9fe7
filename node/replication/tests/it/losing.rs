//! Files that vanish from the disk of a node.

use crate::cluster::{Cluster, Plan, random, read_all, until};
use futures::{StreamExt, stream};
use portolan_meta::id::FileId;
use portolan_oci::Digest;

/// The node that loses its files.
const ROBBED: usize = 1;

/// Pushes blobs, and removes their files from one node.
async fn lose_files(cluster: &Cluster, count: u64) -> Vec<(Digest, FileId)> {
    let mut files = Vec::new();
    for seed in 0..count {
        let digest = cluster.nodes[0].push(&random(seed, 1_000)).await;
        files.push((digest, cluster.nodes[ROBBED].wait_recorded(&digest).await));
        // Otherwise its fetch could be the read that misses a file.
        cluster.nodes[2].wait_recorded(&digest).await;
    }
    for (digest, file) in &files {
        assert!(cluster.nodes[ROBBED].blobs.remove(digest, *file).unwrap());
    }
    files
}

async fn wait_replaced(cluster: Cluster, files: &[(Digest, FileId)]) {
    let node = &cluster.nodes[ROBBED];
    for (digest, lost) in files {
        until("a lost file is replaced", || node.recorded(digest).iter().any(|file| file != lost)).await;
        assert_eq!(node.on_disk(digest), 1);
    }
    until("the node reports no missing files", || node.replication.missing_files() == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_finds_a_single_lost_file() {
    let mut cluster = Cluster::start(Plan::default()).await;
    let files = lose_files(&cluster, 1).await;
    cluster.restart(ROBBED, |_| {}).await;
    wait_replaced(cluster, &files).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_that_misses_one_file_finds_the_others() {
    let cluster = Cluster::start(Plan::default()).await;
    let files = lose_files(&cluster, 3).await;
    assert_eq!(read_all(cluster.nodes[ROBBED].open(&files[0].0).await).await.unwrap(), random(0, 1_000));
    wait_replaced(cluster, &files).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_node_notices_the_loss_of_all_files() {
    let cluster = Cluster::start(Plan::default()).await;
    let files = lose_files(&cluster, 6).await;
    until("the node reports missing files", || cluster.nodes[ROBBED].replication.missing_files() > 0).await;
    wait_replaced(cluster, &files).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_finds_a_lost_file_behind_a_full_page_of_others() {
    let mut cluster = Cluster::start(Plan { regions: vec!["a"], ..Plan::default() }).await;
    // With an id of this start, the sweep does not delete a file before its commit.
    let file = cluster.nodes[0].store_unrecorded(b"any").file;
    let pushes = stream::iter(0..1_025).map(|seed| cluster.push_unsynced(0, seed, file));
    let mut digests: Vec<Digest> = pushes.buffer_unordered(64).collect().await;
    digests.sort_unstable();
    let lost = digests.pop().unwrap();

    assert!(cluster.nodes[0].blobs.remove(&lost, file).unwrap());
    cluster.restart(0, |_| {}).await;

    let node = &cluster.nodes[0];
    until("the location of the lost file is dropped", || node.recorded(&lost).is_empty()).await;
    assert!(digests.iter().all(|digest| node.recorded(digest) == [file]));
    cluster.shutdown().await;
}
