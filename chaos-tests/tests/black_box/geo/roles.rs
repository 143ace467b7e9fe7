//! Node roles: two regions with a witness in a third one, and an edge node whose cache is smaller than its images.

use super::{MIB, WITHIN, seed};
use futures::future::try_join_all;
use portolan_test_kit::data_folder::blob_files;
use portolan_test_kit::geo::{self, Geo, Plan};
use portolan_test_kit::image::Image;
use portolan_test_kit::{Result, tool, wait};
use serde_json::Value;
use std::time::Duration;

const REPO: &str = "geo/roles";
/// Disk space of the cache. Two images fit.
const CACHE_BYTES: u64 = 3 * MIB;
/// Time limit for votes and the leadership to move. A failed attempt is repeated after a pause.
const SETTLED_WITHIN: Duration = Duration::from_secs(150);

/// Pushes an image. Repeats failed pushes, as clients do, because an election may be running.
async fn push(geo: &Geo, at: usize, tag: &str, image: &Image) -> Result<()> {
    wait::until(&format!("a push of {tag} at {}", geo.node(at).name), WITHIN, async || {
        geo.cluster.registry(at).push(REPO, tag, image).await.map_err(|error| error.to_string())
    })
    .await
}

/// Pulls an image. Repeats failed pulls, because a node may not know the new leader yet.
async fn pull(geo: &Geo, at: usize, tag: &str, image: &Image) -> Result<()> {
    wait::until(&format!("a pull of {tag} at {}", geo.node(at).name), WITHIN, async || {
        geo.cluster.registry(at).pull_and_compare(REPO, tag, image).await.map_err(|error| error.to_string())
    })
    .await
}

/// Waits until the status of the cluster is acceptable.
async fn wait_status(geo: &Geo, at: usize, what: &str, is_met: impl Fn(&Value) -> bool) -> Result<()> {
    wait::until(what, SETTLED_WITHIN, async || {
        let status = geo.get_admin(at, "cluster").await.map_err(|error| error.to_string())?;
        if is_met(&status) { Ok(()) } else { Err(status.to_string()) }
    })
    .await
}

/// Total size of the blobs on the disk of a node.
fn stored_bytes(geo: &Geo, at: usize) -> Result<u64> {
    let files = blob_files(&geo.node(at).data)?;
    Ok(files.iter().filter_map(|file| file.path.metadata().ok()).map(|metadata| metadata.len()).sum())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_regions_and_a_witness_survive_the_loss_of_either_region() -> Result<()> {
    if !tool::root_or_skip("two_regions_and_a_witness_survive_the_loss_of_either_region") {
        return Ok(());
    }
    let arguments = vec!["--witness".to_owned(), "ap-south".to_owned()];
    let geo = Geo::start(geo::THREE, Plan { nodes_per_region: 2, arguments, ..Plan::default() }).await?;
    let witness = geo.nodes_of("ap-south")[0];
    let id = geo.node(witness).id;
    wait_status(&geo, witness, "the witness to vote and not to lead", |status| {
        let row = status["nodes"].as_array().and_then(|nodes| nodes.iter().find(|node| node["id"] == id));
        let votes = row.is_some_and(|row| row["role"] == "witness" && row["voter"] == true);
        votes && status["leader"] != id && status["failures_tolerated"] == 1
    })
    .await?;

    let (seed, mut images) = (seed(), Vec::new());
    for (number, (lost, left)) in (0..).zip([("eu-west", "us-east"), ("us-east", "eu-west")]) {
        let image = Image::seeded(seed + 2 * number, &[300_000, 20_000]);
        images.push((format!("before-{lost}"), image));
        let (tag, image) = &images[images.len() - 1];
        push(&geo, witness, tag, image).await?;
        // A push during the previous loss has waited for only one region.
        for (tag, _) in &images {
            geo.get_admin(witness, &format!("wait?image={REPO}:{tag}&regions={left}&timeout=60s")).await?;
        }

        geo.wan.cut(lost)?;
        let image = Image::seeded(seed + 2 * number + 1, &[200_000]);
        images.push((format!("without-{lost}"), image));
        let (tag, image) = &images[images.len() - 1];
        push(&geo, geo.nodes_of(left)[1], tag, image).await?;
        for at in geo.nodes_of(left).into_iter().chain([witness]) {
            for (tag, image) in &images {
                pull(&geo, at, tag, image).await?;
            }
        }
        geo.wan.heal();
    }
    assert_eq!(stored_bytes(&geo, witness)?, 0, "a witness stores no blobs");
    geo.down().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_edge_node_serves_more_images_than_its_cache_holds() -> Result<()> {
    if !tool::root_or_skip("an_edge_node_serves_more_images_than_its_cache_holds") {
        return Ok(());
    }
    let arguments = vec!["--edge".to_owned(), "ap-south".to_owned()];
    let environment = vec![("PORTOLAN_STORAGE_CACHE_BYTES", CACHE_BYTES.to_string())];
    let plan = Plan { nodes_per_region: 1, arguments, environment, ..Plan::default() };
    let mut geo = Geo::start(geo::THREE, plan).await?;
    let edge = geo.nodes_of("ap-south")[0];
    let id = geo.node(edge).id;
    wait_status(&geo, edge, "the edge node to have no vote", |status| {
        let row = status["nodes"].as_array().and_then(|nodes| nodes.iter().find(|node| node["id"] == id));
        row.is_some_and(|row| row["role"] == "edge" && row["voter"] == false)
    })
    .await?;

    let (near, seed) = (geo.cluster.registry(edge), seed());
    let image = |number: u64| (format!("v{number}"), Image::seeded(seed + number, &[1 << 20]));
    let images: Vec<(String, Image)> = (0..8).map(image).collect();
    for (number, (tag, image)) in images.iter().enumerate() {
        // Half of them through the edge node, which passes them on.
        push(&geo, if number % 2 == 0 { edge } else { 0 }, tag, image).await?;
    }
    try_join_all(images.iter().map(|(tag, image)| near.pull_and_compare(REPO, tag, image))).await?;
    for (tag, image) in &images {
        near.pull_and_compare(REPO, tag, image).await?;
        let stored = stored_bytes(&geo, edge)?;
        assert!((MIB..=CACHE_BYTES).contains(&stored), "the cache has {stored} bytes after the pull of {tag}");
    }
    let metrics = geo.metrics(edge).await?;
    assert!(metrics.sum("portolan_cache_evicted_total") > 0.0, "the cache must have replaced images");
    assert!(metrics.sum("portolan_replication_copies_total") < 1.0, "an edge node must not record copies");

    // The cache survives a restart, and serves the latest image without the other regions.
    geo.cluster.terminate(edge).await?;
    geo.cluster.restart(edge)?;
    geo.cluster.wait_ready(edge).await?;
    geo.wan.cut("ap-south")?;
    for blob in images[images.len() - 1].1.blobs() {
        near.blob(REPO, &blob.digest.to_string()).await?;
    }
    geo.down().await
}
