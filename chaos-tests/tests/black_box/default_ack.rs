//! Without any setting, an acknowledged push survives the loss of its region, however the cluster came to its regions.

use portolan_test_kit::client::Failure;
use portolan_test_kit::cluster::{Cluster, Machines, Options, PATIENT, fast_changes};
use portolan_test_kit::image::Image;
use portolan_test_kit::{Result, wait};
use std::time::Duration;

const REPO: &str = "team/app";
const WITHIN: Duration = Duration::from_secs(90);

fn options() -> Options {
    let mut environment = fast_changes();
    environment.push((PATIENT.0, PATIENT.1.to_owned()));
    environment.push(("PORTOLAN_UPLOADS_ACK_TIMEOUT_MS", "2s".to_owned()));
    // The receiver enforces a bandwidth limit. With a small window, the limit also stops the sender, as a slow link does.
    environment.push(("PORTOLAN_PEER_STREAM_WINDOW_BYTES", "512KiB".to_owned()));
    Options { environment, ..Options::default() }
}

async fn wait_survives(cluster: &Cluster, at: usize, expected: &str) -> Result<()> {
    wait::until(&format!("survives: {expected}"), WITHIN, async || {
        let response = cluster.registry(at).get("/api/v1/cluster").await.map_err(|error| error.to_string())?;
        let status: serde_json::Value = response.json().await.map_err(|error| error.to_string())?;
        let summary = &status["tolerance"]["summary"];
        if summary == expected { Ok(()) } else { Err(summary.to_string()) }
    })
    .await
}

/// Waits until the text of a status says that the next push survives the loss of a region.
pub(crate) async fn wait_survives_a_region(status: impl AsyncFn() -> Result<String>) -> Result<()> {
    wait::until("a cluster that survives any one region", WITHIN, async || {
        let text = status().await.map_err(|error| error.to_string())?;
        if text.contains("any one region, or any one node") { Ok(()) } else { Err(text) }
    })
    .await
}

async fn push_until_acknowledged(cluster: &Cluster, at: usize, tag: &str, image: &Image) -> Result<()> {
    wait::until("the acknowledgement", WITHIN, async || {
        cluster.registry(at).push(REPO, tag, image).await.map_err(|error| error.to_string())
    })
    .await?;
    Ok(())
}

/// Loses the first region directly after a push. `afterwards` is the line `survives` of the remaining cluster.
async fn check_loss_of_the_first_region(mut cluster: Cluster, afterwards: &str) -> Result<()> {
    wait_survives(&cluster, 0, "any one region, or any one node").await?;

    let image = Image::seeded(1, &[4_000_000]);
    cluster.command(1, &["bandwidth", "set", "10kB"]).await?;
    let slow = cluster.registry(0).push(REPO, "v1", &image).await;
    let is_pending = matches!(&slow, Err(Failure::Status { body, .. }) if body.contains("ACK_PENDING"));
    assert!(is_pending, "only one region has the layer: {slow:?}");

    cluster.command(1, &["bandwidth", "set", "none"]).await?;
    push_until_acknowledged(&cluster, 0, "v1", &image).await?;
    cluster.kill(0).await?;

    push_until_acknowledged(&cluster, 1, "v2", &Image::seeded(2, &[1_000])).await?;
    cluster.registry(1).pull_and_compare(REPO, "v1", &image).await?;
    wait_survives(&cluster, 1, afterwards).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_that_has_grown_to_three_regions_loses_no_push() -> Result<()> {
    let mut cluster = Cluster::create(Machines::loopback(&["eu", "us", "ap"]), options()).await?;
    wait_survives(&cluster, 0, "no further failure; a push waits for only one region").await?;

    cluster.join(&["us", "ap"]).await?;
    check_loss_of_the_first_region(cluster, "no further failure").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_regions_and_a_witness_lose_no_push_and_continue() -> Result<()> {
    let arguments = vec!["--witness".to_owned(), "ap".to_owned()];
    let cluster = Cluster::start(Options { regions: vec!["eu", "us", "ap"], arguments, ..options() }).await?;

    check_loss_of_the_first_region(cluster, "no further failure; a push waits for only one region").await
}
