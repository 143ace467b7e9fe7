//! P1 on disks that lose power: each kill destroys all unsynced data, but nothing acknowledged.

use crate::kill_loop::{kills, run_with_kills};
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::forget::{Forgetting, Survives};
use portolan_test_kit::image::{Blob, Image};
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::wait;
use portolan_test_kit::{Result, seed};
use reqwest::StatusCode;
use std::ffi::OsString;
use std::path::Path;
use std::time::{Duration, Instant};

const REPO: &str = "chaos/disk";
/// Approximate number of disk operations in a first start and a push. The node creates 256 folders for blobs.
const FIRST_START_OPERATIONS: usize = 430;
const FIRST_START_STEP: usize = 13;

async fn start(survives: Survives, disk_faults: &str) -> Result<Cluster> {
    let forgetting = Some(Forgetting { survives, disk_faults: disk_faults.to_owned() });
    Cluster::start(Options { forgetting, ..Options::patient() }).await
}

/// Half as many kills as in the kill loop.
async fn check_kills(survives: Survives, seed: u64) -> Result<()> {
    let forgetting = Some(Forgetting { survives, disk_faults: String::new() });
    let options = Options { forgetting, ..Options::patient() };
    let mut cluster = run_with_kills(options, seed, kills().div_ceil(2)).await?;
    let lost_data = cluster.lost_data();
    eprintln!("{survives:?}: {lost_data:?}");
    assert!(lost_data.names > 0 && lost_data.bytes > 0, "the disk lost no data: nothing was tested");
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_pushes_survive_the_loss_of_all_unsynced_data() -> Result<()> {
    check_kills(Survives::Nothing, seed()).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_pushes_survive_the_loss_of_some_unsynced_data() -> Result<()> {
    let seed = seed();
    check_kills(Survives::Prefixes(seed), seed ^ 1).await
}

/// A single node, which cannot get data from others. Its snapshot replaces a part of the log, and must therefore be
/// durable.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_node_with_a_purged_log_survives_power_failures() -> Result<()> {
    let mut cluster = Cluster::start(Options {
        regions: vec!["solo"],
        environment: vec![("PORTOLAN_CLUSTER_SNAPSHOT_LOG_BYTES", (16 << 10).to_string())],
        forgetting: Some(Forgetting::default()),
        ..Options::default()
    })
    .await?;
    let checkpoints = cluster.nodes()[0].data.join("state/checkpoints");
    let mut images: Vec<(String, Image)> = Vec::new();
    for round in 0..3 {
        // `portolan dev` removes these variables from the environment of its nodes; restarted nodes have them.
        cluster.kill(0).await?;
        cluster.restart(0)?;
        cluster.wait_writable(0).await?;
        for (tag, image) in &images {
            cluster.registry(0).pull_and_compare(REPO, tag, image).await?;
        }
        let before = list_names(&checkpoints)?;
        let deadline = Instant::now() + Duration::from_secs(60);
        while list_names(&checkpoints)? == before {
            assert!(Instant::now() < deadline, "no snapshot after {} pushes", images.len());
            let (tag, image) = (format!("v{}", images.len()), Image::seeded(images.len() as u64, &[2_000]));
            cluster.registry(0).push(REPO, &tag, &image).await?;
            images.push((tag, image));
        }
        eprintln!("round {round}: {} pushes, {:?}", images.len(), cluster.lost_data());
    }
    cluster.stop().await?;
    Ok(())
}

/// A power failure may happen at any time of the first start and of the first push. The next start must always succeed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_survives_a_power_failure_during_its_first_start() -> Result<()> {
    let mut cluster = Cluster::start(Options {
        regions: vec!["solo"],
        forgetting: Some(Forgetting::default()),
        ..Options::default()
    })
    .await?;
    let image = Image::seeded(1, &[2_000]);
    cluster.kill(0).await?;
    for operations in (1..FIRST_START_OPERATIONS).step_by(FIRST_START_STEP) {
        cluster.lose_disk(0)?;
        cluster.restart_with_kill_after(0, operations)?;
        // The node may acknowledge the push before its end, or end during it.
        let registry = cluster.registry(0);
        let acknowledged = wait::until("a push, or the exit of the node", Duration::from_secs(60), async || {
            if !cluster.is_running(0) {
                return Ok(false);
            }
            registry.push(REPO, "first", &image).await.map(|()| true).map_err(|error| error.to_string())
        });
        let acknowledged = acknowledged.await.map_err(|error| format!("after {operations} operations: {error}"))?;
        if acknowledged {
            cluster.kill(0).await.map_err(|error| format!("after {operations} operations: {error}"))?;
        } else {
            let ended = cluster.wait_ended(0, Duration::from_secs(10)).await;
            ended.map_err(|error| format!("after {operations} operations: {error}"))?;
        }
        cluster.restart(0)?;
        let ready = cluster.wait_writable(0).await;
        ready.map_err(|error| {
            format!("after {operations} operations: {error}\n{}", cluster.logs(0).unwrap_or_default())
        })?;
        if !acknowledged {
            cluster.registry(0).push(REPO, "first", &image).await?;
        }
        cluster.kill(0).await?;
        let state = cluster.nodes()[0].data.join("state");
        let live = std::fs::read_to_string(state.join("CURRENT-STATE"))?;
        assert!(state.join(&live).is_dir(), "after {operations} operations: the applied state has no folder");
        cluster.restart(0)?;
        cluster.wait_writable(0).await?;
        cluster.registry(0).pull_and_compare(REPO, "first", &image).await?;
        cluster.kill(0).await?;
    }
    Ok(())
}

fn list_names(folder: &Path) -> Result<Vec<OsString>> {
    let mut names: Vec<_> = std::fs::read_dir(folder)?.map(|entry| Ok(entry?.file_name())).collect::<Result<_>>()?;
    names.sort();
    Ok(names)
}

/// Cuts the power of all nodes at the same time, and then pulls an image from each.
async fn check_power_failure(cluster: &mut Cluster, tag: &str, image: &Image) -> Result<()> {
    cluster.kill_all().await?;
    for node in 0..cluster.nodes().len() {
        cluster.restart(node)?;
    }
    for node in 0..cluster.nodes().len() {
        cluster.wait_ready(node).await?;
        let pulled = cluster.registry(node).pull_and_compare(REPO, tag, image).await;
        pulled.map_err(|error| format!("{REPO}:{tag} at {}: {error}", cluster.nodes()[node].name))?;
    }
    Ok(())
}

/// Verifies the tests above: they must fail if a sync is skipped, and for one of these reasons.
async fn check_skipped_sync(pattern: &str, reasons: &[&str]) -> Result<()> {
    let mut cluster = start(Survives::Nothing, &format!("skip={pattern}")).await?;
    let image = Image::seeded(4, &[30_000, 3_000]);
    cluster.registry(0).push(REPO, "unsynced", &image).await?;
    let error = check_power_failure(&mut cluster, "unsynced", &image).await;
    let error = error.expect_err("the skipped sync was not detected").to_string();
    eprintln!("caught: {error}");
    assert!(reasons.iter().any(|reason| error.contains(reason)), "unexpected error: {error}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_skipped_sync_of_uploads_is_caught() -> Result<()> {
    check_skipped_sync("*/uploads/*/data skip=*/fetches/*", &["BLOB_UNKNOWN"]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_skipped_sync_of_a_blob_folder_is_caught() -> Result<()> {
    check_skipped_sync("*/blobs/sha256/??", &["BLOB_UNKNOWN"]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_skipped_sync_of_the_raft_log_is_caught() -> Result<()> {
    check_skipped_sync("*/raft/*.log", &["MANIFEST_UNKNOWN", "/readyz of"]).await
}

/// Pushes small blobs to one node. Another node fetches and records them, and then loses power. Returns the number of
/// blobs that it has lost, and therefore reads from other nodes.
async fn lost_small_copies(disk_faults: &str) -> Result<u64> {
    let mut cluster = start(Survives::Nothing, disk_faults).await?;
    let image = Image::seeded(3, &[9_000; 40]);
    let blobs = image.blobs().count() as u64;
    cluster.registry(0).push(REPO, "small", &image).await?;
    wait::until("the commit of the copies", Duration::from_secs(60), async || {
        let metrics = cluster.metrics(1).await.map_err(|error| error.to_string())?;
        let copies = metrics.sum("portolan_replication_copies_total") as u64;
        if copies >= blobs { Ok(()) } else { Err(format!("{copies} of {blobs}")) }
    })
    .await?;
    cluster.kill(1).await?;
    cluster.restart(1)?;
    cluster.wait_ready(1).await?;
    cluster.registry(1).pull_and_compare(REPO, "small", &image).await?;
    let local = cluster.metrics(1).await?.sum_with("portolan_blob_open_total", r#"source="local""#) as u64;
    cluster.stop().await?;
    Ok(blobs - local)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn small_blobs_that_were_stored_in_a_batch_survive_a_power_failure() -> Result<()> {
    assert_eq!(lost_small_copies("").await?, 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_skipped_sync_of_a_batch_of_blobs_is_caught() -> Result<()> {
    let lost = lost_small_copies("skip=*/fetches/batch-*").await?;
    assert!(lost > 0, "the skipped sync was not detected");
    eprintln!("lost: {lost}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pushes_to_slow_disks_succeed() -> Result<()> {
    let mut cluster = start(Survives::Nothing, "").await?;
    for node in 0..cluster.nodes().len() {
        cluster.set_disk_faults(node, "slow=100")?;
    }
    let image = Image::seeded(1, &[100_000, 3_000]);
    let started = Instant::now();
    cluster.registry(0).push(REPO, "slow", &image).await?;
    // At least one sync of a layer, followed by one of the log.
    assert!(started.elapsed() > Duration::from_millis(200), "{:?}", started.elapsed());
    for node in 0..cluster.nodes().len() {
        cluster.registry(node).pull_and_compare(REPO, "slow", &image).await?;
    }
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_stops_if_it_cannot_sync_its_log_and_the_others_continue() -> Result<()> {
    let mut cluster = start(Survives::Nothing, "").await?;
    let (before, after) = (Image::seeded(1, &[50_000]), Image::seeded(2, &[50_000]));
    cluster.registry(0).push(REPO, "before", &before).await?;
    let leader = cluster.leader().await?;
    let other = (leader + 1) % cluster.nodes().len();
    cluster.set_disk_faults(leader, "fail=*/raft/*.log")?;
    // The node exits at the next log entry, and the response may be lost with it.
    let _ = cluster.registry(leader).push(REPO, "lost", &Image::seeded(3, &[1_000])).await;
    cluster.wait_ended(leader, Duration::from_secs(30)).await?;
    let logs = cluster.logs(leader)?;
    assert!(logs.contains("ERROR") && logs.contains("the Raft log could not be made durable"), "{logs}");
    cluster.wait_writable(other).await?;
    cluster.registry(other).push(REPO, "after", &after).await?;
    cluster.restart(leader)?;
    cluster.wait_writable(leader).await?;
    for (tag, image) in [("before", &before), ("after", &after)] {
        cluster.registry(leader).pull_and_compare(REPO, tag, image).await?;
    }
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upload_that_cannot_be_synced_is_not_acknowledged() -> Result<()> {
    let mut cluster = start(Survives::Nothing, "").await?;
    let image = Image::seeded(1, &[50_000]);
    cluster.set_disk_faults(0, "fail=*/uploads/*/data")?;
    let result = cluster.registry(0).push(REPO, "v1", &image).await;
    assert!(result.is_err(), "an unsynced push was acknowledged");
    cluster.set_disk_faults(0, "")?;
    cluster.registry(0).push(REPO, "v1", &image).await?;
    check_power_failure(&mut cluster, "v1", &image).await?;
    cluster.stop().await?;
    Ok(())
}

/// The node has acknowledged the bytes of an unfinished upload, and the disk has lost some or all of them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unfinished_upload_is_unknown_after_a_power_failure() -> Result<()> {
    for survives in [Survives::Nothing, Survives::Prefixes(seed())] {
        let forgetting = Some(Forgetting { survives, disk_faults: String::new() });
        let mut cluster = Cluster::start(Options { regions: vec!["solo"], forgetting, ..Options::default() }).await?;
        let (blob, base) = (Blob::new(vec![7; 300_000]), format!("http://{}", cluster.nodes()[0].registry));
        let begun = http_client().post(format!("{base}/v2/{REPO}/blobs/uploads/")).send().await?.error_for_status()?;
        let session = format!("{base}{}", begun.headers()["location"].to_str()?);
        let sent = http_client().patch(&session).body(blob.bytes.clone()).send().await?;
        assert_eq!(sent.status(), StatusCode::ACCEPTED);
        cluster.kill(0).await?;
        cluster.restart(0)?;
        cluster.wait_writable(0).await?;
        let client = http_client();
        for request in [client.get(&session), client.put(format!("{session}?digest={}", blob.digest))] {
            let response = request.send().await?;
            let (status, text) = (response.status(), response.text().await?);
            assert!(status == StatusCode::NOT_FOUND && text.contains("BLOB_UPLOAD_UNKNOWN"), "{status} {text}");
        }
        cluster.registry(0).push_blob(REPO, &blob).await?;
        cluster.stop().await?;
    }
    Ok(())
}
