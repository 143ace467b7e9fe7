//! The first push of a layer succeeds with each client, although its copy takes longer than a client waits.

use super::daemon::Daemon;
use super::docker::start_engine;
use crate::buckets::shared as buckets;
use crate::upload_mirrors::{FETCHED, MIRRORS, wait_metric, wait_outcomes};
use portolan_test_kit::bucket::Minio;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::Image;
use portolan_test_kit::{Result, layout, tool};

const CLIENTS: [&str; 3] = ["skopeo", "docker", "oras"];
const LAYER_BYTES: usize = 96 << 20;

fn is_skipped(test: &str) -> bool {
    !["skopeo", "dockerd", "oras"].iter().all(|program| tool::installed_or_skip(program, test))
        || !tool::root_or_skip(test)
}

async fn push(engine: &Daemon, client: &str, image: &Image, cluster: &Cluster) -> Result<String> {
    let (home, name) = (engine.home(), format!("{}/team/{client}:v1", cluster.nodes()[0].registry));
    std::fs::write(home.path().join("layer"), &image.layers[0].bytes)?;
    match client {
        "skopeo" => {
            layout::write_image(&home.path().join("image"), image, "v1")?;
            home.run(client, &["copy", "--dest-tls-verify=false", "oci:image:v1", &format!("docker://{name}")]).await
        }
        "docker" => {
            let host = format!("--host=unix://{}", home.path().join("socket").display());
            home.run(client, &[&host, "import", "layer", &name]).await?;
            home.run(client, &[&host, "push", &name]).await
        }
        _ => home.run(client, &["push", "--plain-http", &name, "layer"]).await,
    }
}

/// Pushes one new layer with each client at the first node, and checks that the second one got it once. Each push has this
/// number of `mirrors`.
async fn push_with_all(cluster: &Cluster, layer_bytes: usize, mirrors: u32) -> Result<()> {
    let engine = start_engine("{}").await?;
    for (pushes, client) in (1_u32..).zip(CLIENTS) {
        let stored_before = cluster.metrics(0).await?.sum_with(MIRRORS, "stored");
        push(&engine, client, &Image::seeded(pushes.into(), &[layer_bytes]), cluster).await?;
        wait_metric(cluster, 0, (MIRRORS, ""), (pushes * mirrors).into()).await?;
        // A node may decline the config, if its commit has come first, but never the layer.
        assert!(cluster.metrics(0).await?.sum_with(MIRRORS, "stored") > stored_before, "{client}");
        wait_outcomes(cluster, "failed", 0).await?;
        wait_outcomes(cluster, "cancelled", 0).await?;
    }
    let per_byte = cluster.metrics(1).await?.sum(FETCHED) / (CLIENTS.len() * layer_bytes) as f64;
    eprintln!("copied bytes per byte of the layers: {per_byte:.3}");
    assert!(per_byte <= 1.3, "{per_byte}");
    engine.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn in_a_region_with_a_slow_link_between_its_nodes() -> Result<()> {
    if is_skipped("large layers in one region") {
        return Ok(());
    }
    let cluster = Cluster::start(Options { regions: vec!["eu"], nodes_per_region: 2, ..Options::patient() }).await?;
    // Each of the two nodes gets half of it.
    cluster.command(1, &["bandwidth", "set", "8MB", "--from", "eu", "--to", "eu"]).await?;
    push_with_all(&cluster, LAYER_BYTES, 1).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_an_ack_in_two_regions() -> Result<()> {
    if is_skipped("large layers in two regions") {
        return Ok(());
    }
    let cluster = Cluster::start(Options { regions: vec!["eu", "us", "ap"], ..Options::patient() }).await?;
    cluster.command(0, &["repo", "set", "team", "--regions", "eu,us"]).await?;
    cluster.command(1, &["bandwidth", "set", "3MB"]).await?;
    // The config has a mirror too.
    push_with_all(&cluster, LAYER_BYTES, 2).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn in_a_region_with_a_slow_bucket() -> Result<()> {
    const NAME: &str = "large layers in a bucket";
    let Some(minio) = Minio::start_or_skip(NAME).await?.filter(|_| !is_skipped(NAME)) else { return Ok(()) };
    let cluster = buckets::start(&minio, buckets::options(2, &[])).await?;
    minio.proxy.limit(800_000, std::time::Duration::ZERO);
    push_with_all(&cluster, 20 << 20, 1).await?;
    buckets::wait_in_bucket(&cluster).await.map(drop)
}
