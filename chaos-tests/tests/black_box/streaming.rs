//! P3 and P4: pulls from a node without the blob, while sources are killed, damaged or removed, or the disk is full.

use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::large_blob::{LargeBlob, PullOutcome};
use portolan_test_kit::tmpfs::Tmpfs;
use portolan_test_kit::{Result, tool, wait};
use serde_json::json;
use std::os::unix::fs::FileExt;
use std::time::Duration;

const REPO: &str = "streaming/blobs";
/// Metric: bytes that a node has read from each peer.
const FETCHED: &str = "portolan_replication_fetched_bytes_total";
const MIB: u64 = 1 << 20;
const WITHIN: Duration = Duration::from_secs(180);

/// Lets a push end before any other node has its blob.
async fn require_one_copy(cluster: &Cluster) -> Result<()> {
    cluster.set_repos(0, REPO, &json!({"ack": {"regions": 1, "copies": 1}})).await
}

/// Pulls until a response is complete. All others must have been cut or refused.
async fn pull_until_complete(cluster: &Cluster, node: usize, blob: &LargeBlob) -> Result<()> {
    wait::until("a complete pull", WITHIN, async || match blob.pull(&cluster.nodes()[node], REPO, async |_| {}).await {
        Ok(PullOutcome::Complete) => Ok(()),
        Ok(other) => Err(format!("{other:?}")),
        Err(error) => panic!("{error}"),
    })
    .await
}

async fn wait_for_copy(cluster: &Cluster, node: usize, blob: &LargeBlob) -> Result<()> {
    let node = &cluster.nodes()[node];
    wait::until(&format!("a copy at {}", node.name), WITHIN, async || blob.check_file(node)).await
}

/// The peers from which a node has fetched bytes.
async fn sources(cluster: &Cluster, node: usize) -> Result<Vec<usize>> {
    let metrics = cluster.metrics(node).await?;
    let bytes = metrics.by_label(FETCHED, "peer").filter(|(_, bytes)| *bytes > 0.0);
    Ok(bytes.filter_map(|(peer, _)| Some(peer.parse::<usize>().ok()? - 1)).collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pull_survives_the_death_of_its_source() -> Result<()> {
    let mut cluster = Cluster::start(Options::patient()).await?;
    let blob = LargeBlob::new(1, 512);
    cluster.kill(2).await?;
    blob.push(&cluster.nodes()[0], REPO).await?;
    wait_for_copy(&cluster, 1, &blob).await?;
    cluster.restart(2)?;
    let reader = cluster.nodes()[2].clone();
    let mut killed = None;
    let deadline = tokio::time::Instant::now() + WITHIN;
    let pulled = loop {
        let pulled = blob
            .pull(&reader, REPO, async |_| {
                if killed.is_none() {
                    let source = sources(&cluster, 2).await.unwrap_or_default().first().copied();
                    if let Some(source) = source {
                        cluster.kill(source).await.expect("the source can be killed");
                        killed = Some(source);
                    }
                }
            })
            .await?;
        if killed.is_some() || tokio::time::Instant::now() > deadline {
            break pulled;
        }
    };
    assert_eq!(pulled, PullOutcome::Complete, "the kill of {killed:?} interrupted the pull");
    assert_eq!(sources(&cluster, 2).await?.len(), 2, "the source died too late: nothing was tested");
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_another_holder_a_pull_is_truncated_and_the_transfer_resumes() -> Result<()> {
    let mut cluster = Cluster::start(Options::patient()).await?;
    require_one_copy(&cluster).await?;

    let blob = LargeBlob::new(2, 256);
    blob.push(&cluster.nodes()[0], REPO).await?;
    let reader = cluster.nodes()[2].clone();
    let mut killed = false;
    let pulled = blob
        .pull(&reader, REPO, async |_| {
            if !killed {
                cluster.kill(0).await.expect("the source can be killed");
                killed = true;
            }
        })
        .await?;
    assert!(matches!(pulled, PullOutcome::Truncated(_)), "{pulled:?}");
    cluster.restart(0)?;
    pull_until_complete(&cluster, 2, &blob).await?;
    for node in 0..3 {
        wait_for_copy(&cluster, node, &blob).await?;
    }
    let fetched = cluster.metrics(2).await?.sum(FETCHED) as u64;
    assert!(fetched < blob.size() + 64 * MIB, "{fetched} bytes were fetched: the transfer started again");
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_corrupt_copy_never_completes_a_pull_and_is_repaired() -> Result<()> {
    let mut cluster = Cluster::start(Options::patient()).await?;
    let blob = LargeBlob::new(3, 64);
    cluster.kill(2).await?;
    blob.push(&cluster.nodes()[0], REPO).await?;
    wait_for_copy(&cluster, 1, &blob).await?;
    cluster.kill(1).await?;
    let rotten = blob.files(&cluster.nodes()[0])?.remove(0);
    std::fs::OpenOptions::new().write(true).open(&rotten)?.write_all_at(b"rot", 20 * MIB)?;
    cluster.restart(2)?;
    // Only the damaged copy is reachable: `pull` panics if a complete response has its bytes.
    wait::until("the quarantine of the damaged file", WITHIN, async || {
        match blob.pull(&cluster.nodes()[2], REPO, async |_| {}).await {
            Ok(PullOutcome::Complete) => panic!("a complete response with damaged bytes"),
            Ok(_) if !rotten.exists() => Ok(()),
            Ok(other) => Err(format!("{other:?}")),
            Err(error) => panic!("{error}"),
        }
    })
    .await?;
    cluster.restart(1)?;
    pull_until_complete(&cluster, 2, &blob).await?;
    for node in 0..3 {
        wait_for_copy(&cluster, node, &blob).await?;
    }
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_file_is_streamed_from_another_node_and_restored() -> Result<()> {
    let mut cluster = Cluster::start(Options::patient()).await?;
    let blob = LargeBlob::new(4, 64);
    blob.push(&cluster.nodes()[0], REPO).await?;
    for node in 0..3 {
        wait_for_copy(&cluster, node, &blob).await?;
    }
    std::fs::remove_file(blob.files(&cluster.nodes()[1])?.remove(0))?;
    // The copy may not be recorded yet. The first pull then detects the missing file before any node is recorded.
    pull_until_complete(&cluster, 1, &blob).await?;
    wait_for_copy(&cluster, 1, &blob).await?;
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_disk_space_streams_a_blob_without_storing_it() -> Result<()> {
    if !tool::root_or_skip("a_node_without_disk_space_streams_a_blob_without_storing_it") {
        return Ok(());
    }
    let folder = tempfile::Builder::new().prefix("portolan-chaos").tempdir()?;
    let data = folder.path().join("data");
    let disk = Tmpfs::mount_at(&data.join("b-1"), 256).await?;
    let reserve = 64 * MIB;
    let mut cluster = Cluster::start(Options {
        regions: vec!["a", "b", "c"],
        folder: Some(data),
        environment: vec![("PORTOLAN_STORAGE_RESERVE_BYTES", reserve.to_string())],
        ..Options::default()
    })
    .await?;
    assert_eq!(cluster.nodes()[1].data, disk.path());
    require_one_copy(&cluster).await?;

    let blob = LargeBlob::new(5, 300);
    blob.push(&cluster.nodes()[0], REPO).await?;
    // A part of the file fits at first. Its readers must not notice that the node removes it.
    let node = &cluster.nodes()[1];
    for round in 0..3 {
        let pulled = blob.pull(node, REPO, async |_| {}).await?;
        assert_eq!(pulled, PullOutcome::Complete, "round {round}");
    }
    wait::until("the removal of the unfinished file", WITHIN, async || {
        let free = disk.free().map_err(|error| error.to_string())? as u64;
        if free > reserve { Ok(()) } else { Err(format!("{free} bytes free")) }
    })
    .await?;
    assert_eq!(blob.files(node)?.len(), 0);
    // The node still stores a blob that fits.
    let small = LargeBlob::new(6, 2);
    small.push(&cluster.nodes()[0], REPO).await?;
    pull_until_complete(&cluster, 1, &small).await?;
    wait_for_copy(&cluster, 1, &small).await?;
    cluster.stop().await?;
    Ok(())
}
