//! The results and the costs of a cluster with many repositories and images.

use super::machines::eventually;
use crate::upgrade::binary_or_skip;
use futures::{StreamExt, TryStreamExt, stream};
use portolan_test_kit::Result;
use portolan_test_kit::binary::binary;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::Image;
use portolan_test_kit::plain_http::http_client;
use serde_json::{Value, json};

/// The latest release that places a blob by its first 1,024 repositories.
const LIMITED_RELEASE: &str = "2084bf5c";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_end_of_the_upgrade_makes_the_omitted_copies_of_a_shared_layer() -> Result<()> {
    let Some(released) = binary_or_skip(LIMITED_RELEASE) else { return Ok(()) };
    let mut options = Options { regions: vec!["eu", "us"], program: Some(released), ..Options::patient() };
    // The regular check must not be what finds the layer.
    options.environment.push(("PORTOLAN_REPLICATION_RESCAN_MS", "1h".to_owned()));
    let mut cluster = Cluster::start(options).await?;
    cluster.command(0, &["repo", "set", "builds", "--never-outside", "eu"]).await?;

    let image = Image::seeded(1, &[1_000]);
    cluster.registry(0).push_blob("builds/r0", &image.layers[0]).await?;
    let http = http_client();
    let query = format!("mount={}&from=builds/r0", image.layers[0].digest);
    let mounts = stream::iter(1..1_024).map(|number| {
        http.post(format!("http://{}/v2/builds/r{number}/blobs/uploads/?{query}", cluster.nodes()[0].registry)).send()
    });
    mounts.buffer_unordered(32).try_for_each(async |response| response.error_for_status().map(drop)).await?;
    cluster.registry(0).push("prod/app", "v1", &image).await?;

    for node in 0..2 {
        cluster.terminate(node).await?;
        cluster.replace_program(node, &binary());
        cluster.restart(node)?;
        cluster.wait_writable(node).await?;
    }
    let wait = async |limit| {
        cluster.command(0, &["image", "wait", "prod/app:v1", "--regions", "us", "--timeout", limit]).await
    };
    assert!(wait("2s").await.is_err());

    eventually("the end of the upgrade", async || cluster.command(0, &["cluster", "upgrade", "finish"]).await).await?;
    wait("60s").await?;

    cluster.kill(0).await?;
    cluster.registry(1).blob("prod/app", &image.layers[0].digest.to_string()).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn four_collected_images_cost_at_most_one_log_entry() -> Result<()> {
    const IMAGES: u32 = 500;
    let mut options = Options { regions: vec!["eu"], ..Options::patient() };
    let times = [("PORTOLAN_UPLOADS_PIN_MS", "10s"), ("PORTOLAN_DELETES_GRACE_MS", "1s")];
    options.environment.extend(times.map(|(name, time)| (name, time.to_owned())));
    let cluster = Cluster::start(options).await?;
    let registry = cluster.registry(0);
    let push =
        async |seed: u32| registry.push("ci/app", &format!("b{seed}"), &Image::seeded(seed.into(), &[100])).await;
    stream::iter(0..IMAGES).map(push).buffer_unordered(8).try_collect::<()>().await?;

    // The gauge of the applied index is set at an interval, so it would lack the last pushes.
    let count_entries = async || cluster.metrics(0).await.map(|all| all.sum("portolan_raft_applied_entries_total"));
    let before = count_entries().await?;
    assert!(before >= f64::from(3 * IMAGES), "{before} log entries for the pushes");

    cluster.set_lifecycle(0, "ci", &json!({"retention": ["expire * older 1s"], "restore_ms": 0})).await?;
    eventually("the removal of all images", async || {
        cluster.command(0, &["gc", "run"]).await?;
        let tags: Value = registry.get("/v2/ci/app/tags/list").await?.json().await?;
        let status = cluster.portolan(0, &["gc", "status"]).await?;
        let is_removed = tags["tags"][0].is_null() && status["trash_images"] == 0;
        if is_removed { Ok(()) } else { Err(format!("{tags} {status}").into()) }
    })
    .await?;

    // A round for each poll would collect only the few blobs whose pins have just ended.
    eventually("the end of all pins", async || {
        let status = cluster.portolan(0, &["gc", "status"]).await?;
        let blobs: u64 = ["due", "freed_blobs"].iter().filter_map(|field| status[field].as_u64()).sum();
        if blobs == u64::from(2 * IMAGES) { Ok(()) } else { Err(status.to_string().into()) }
    })
    .await?;
    cluster.command(0, &["gc", "run", "--wait"]).await?;
    assert_eq!(cluster.portolan(0, &["gc", "status"]).await?["freed_blobs"], 2 * IMAGES);

    let entries = count_entries().await? - before;
    eprintln!("{entries} log entries for {IMAGES} images");
    assert!(entries <= f64::from(IMAGES) / 4.0);
    Ok(())
}
