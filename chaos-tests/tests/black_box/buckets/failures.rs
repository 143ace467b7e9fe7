//! Lost disks, and a bucket that fails.

use super::shared::{
    REGION, WITHIN, check_objects, empty_caches, hurried, options, set_storage, start, wait_in_bucket, wait_status,
};
use portolan_test_kit::Result;
use portolan_test_kit::bucket::{BucketFault, Minio};
use portolan_test_kit::cluster::{Cluster, Machines, Options};
use portolan_test_kit::data_folder::blob_files;
use portolan_test_kit::image::Image;
use reqwest::{Method, StatusCode};
use serde_json::json;

/// A repository with copies in all regions.
const GLOBAL: &str = "team/app";
/// A repository with copies only in the bucket region.
const LOCAL: &str = "local/app";

async fn place_locally(cluster: &Cluster) -> Result<()> {
    cluster.set_repos(0, "local", &json!({ "regions": { "only": [REGION] } })).await
}

/// Checks that a node asks the client to try a layer of [`LOCAL`] again later.
async fn check_unavailable(cluster: &Cluster, node: usize, image: &Image) -> Result<()> {
    let response = cluster.registry(node).get(&format!("/v2/{LOCAL}/blobs/{}", image.layers[0].digest)).await?;
    assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE, "at node {node}");
    assert!(response.headers().contains_key("retry-after"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_acknowledged_push_survives_all_disks_of_its_region_and_a_new_node_copies_nothing() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("the loss of the disks of a bucket region").await? else { return Ok(()) };
    let machines = Machines::loopback(&[REGION, "us-east", "ap-south"]);
    let mut cluster = Cluster::create(machines, hurried(Options { nodes_per_region: 1, ..Options::patient() })).await?;
    cluster.wait_voters(&[0], WITHIN, |voters| voters.len() == 3).await?;
    set_storage(&cluster, &minio.arguments(REGION), &["--wait"]).await?;
    place_locally(&cluster).await?;
    let [global, local] = [1, 2].map(|seed| Image::seeded(seed, &[300_000, 1_000]));
    cluster.registry(1).push(GLOBAL, "v1", &global).await?;
    cluster.command(1, &["image", "wait", &format!("{GLOBAL}:v1")]).await?;
    check_objects(&minio, &global).await?;
    cluster.registry(0).push(LOCAL, "v1", &local).await?;
    cluster.kill(0).await?;
    cluster.lose_disk(0)?;
    minio.proxy.take_counts();

    cluster.wait_down(1, 0, WITHIN).await?;
    cluster.wait_writable(1).await?;
    cluster.command(1, &["cluster", "remove", &cluster.nodes()[0].name, "--lost", "--yes", "--wait"]).await?;
    check_unavailable(&cluster, 1, &local).await?;
    let new = cluster.join(&[REGION]).await?[0];
    wait_in_bucket(&cluster).await?;
    cluster.wait_settled(cluster.running(), WITHIN).await?;
    let counts = minio.proxy.counts();
    assert_eq!((counts.reads, counts.writes, counts.deletes), (0, 0, 0));
    assert_eq!(blob_files(&cluster.nodes()[new].data)?, []);

    for node in [1, 2, new] {
        cluster.registry(node).pull_and_compare(LOCAL, "v1", &local).await?;
    }
    cluster.registry(new).pull_and_compare(GLOBAL, "v1", &global).await?;
    for node in [1, 2] {
        assert_eq!(cluster.metrics(node).await?.sum("portolan_bucket_requests_total"), 0.0, "node {node}");
    }
    assert_eq!(cluster.portolan(new, &["rpo"]).await?["damaged"], json!([]));
    Ok(())
}

/// Takes a cluster through an outage of its bucket. The status has to show `answer`.
async fn check_outage(fault: BucketFault, answer: &str) -> Result<()> {
    let Some(minio) = Minio::start_or_skip("an outage of a bucket").await? else { return Ok(()) };
    let mut cluster = start(&minio, hurried(options(1, &["us-east"]))).await?;
    place_locally(&cluster).await?;
    let [global, cached, cold, new] = [1, 2, 3, 4].map(|seed| Image::seeded(seed, &[300_000]));
    for (repo, tag, image) in [(GLOBAL, "v1", &global), (LOCAL, "cached", &cached), (LOCAL, "cold", &cold)] {
        cluster.registry(0).push(repo, tag, image).await?;
    }
    cluster.command(0, &["image", "wait", &format!("{GLOBAL}:v1")]).await?;
    empty_caches(&mut cluster).await?;
    let registry = cluster.registry(0);
    registry.pull_and_compare(LOCAL, "cached", &cached).await?;

    minio.proxy.set_fault(fault);
    registry.pull_and_compare(GLOBAL, "v1", &global).await?;
    let is_down = |status: &serde_json::Value| status["state"] == "down" && status["error"].is_string();
    let status = wait_status(&cluster, "the outage", is_down).await?;
    assert_eq!(status["objects"], 6, "{status}");
    for path in ["storage", "cluster"] {
        let (_, text) = cluster.request(0, Method::GET, path, None).await?;
        assert!(text.contains(answer), "no {answer:?} in: {text}");
    }
    tokio::try_join!(check_unavailable(&cluster, 0, &cold), check_unavailable(&cluster, 1, &cold))?;
    registry.push(LOCAL, "new", &new).await?;
    for node in 0..2 {
        cluster.wait_writable(node).await?;
        cluster.registry(node).pull_and_compare(LOCAL, "cached", &cached).await?;
        cluster.registry(node).pull_and_compare(LOCAL, "new", &new).await?;
    }

    minio.proxy.set_fault(BucketFault::None);
    assert_eq!(wait_in_bucket(&cluster).await?["objects"], 8);
    check_objects(&minio, &new).await?;
    Ok(registry.pull_and_compare(LOCAL, "cold", &cold).await?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pulls_and_pushes_continue_while_the_bucket_denies_access() -> Result<()> {
    check_outage(BucketFault::Deny, "AccessDenied").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pulls_and_pushes_continue_while_the_bucket_hangs() -> Result<()> {
    check_outage(BucketFault::Hang, "no response").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_push_that_meets_a_read_only_bucket_stays_on_the_disks_and_moves_later() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("a bucket that refuses writes").await? else { return Ok(()) };
    let mut cluster = start(&minio, hurried(options(2, &[]))).await?;
    let [old, new] = [1, 2].map(|seed| Image::seeded(seed, &[100_000]));
    cluster.registry(0).push(GLOBAL, "old", &old).await?;
    empty_caches(&mut cluster).await?;

    minio.proxy.set_fault(BucketFault::DenyWrites);
    cluster.registry(0).push(GLOBAL, "new", &new).await?;
    let bytes: usize = new.blobs().map(|blob| blob.bytes.len()).sum();
    wait_status(&cluster, "two copies", |status| status["state"] == "down" && status["disk_bytes"] == 2 * bytes)
        .await?;
    // The bucket is the last source, but still a source.
    cluster.registry(1).pull_and_compare(GLOBAL, "old", &old).await?;

    minio.proxy.set_fault(BucketFault::None);
    wait_in_bucket(&cluster).await?;
    check_objects(&minio, &new).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn throttling_and_lost_responses_fail_no_client_request() -> Result<()> {
    const FAULTS: [BucketFault; 3] = [BucketFault::SlowDown, BucketFault::LoseResponse, BucketFault::Close];
    let Some(minio) = Minio::start_or_skip("single failures of a bucket").await? else { return Ok(()) };
    let mut cluster = start(&minio, options(1, &[])).await?;
    let images = [1, 2, 3].map(|seed| Image::seeded(seed, &[100_000]));
    for (fault, image) in FAULTS.into_iter().zip(&images) {
        minio.proxy.inject([fault; 2]);
        cluster.registry(0).push(GLOBAL, &format!("{fault:?}"), image).await?;
        check_objects(&minio, image).await?;
        assert_eq!(minio.proxy.take_counts().writes, 4, "{fault:?}");
    }
    empty_caches(&mut cluster).await?;
    for (fault, image) in FAULTS.into_iter().zip(&images) {
        minio.proxy.inject([fault]);
        let pulled = cluster.registry(0).pull_and_compare(GLOBAL, &format!("{fault:?}"), image).await;
        pulled.map_err(|error| format!("{fault:?}: {error}"))?;
    }
    assert_eq!(wait_in_bucket(&cluster).await?["objects"], 6);
    Ok(())
}
