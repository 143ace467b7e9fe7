//! Deltas between regions. The tests of `replication` have the failures, and `sites/deltas.rs` has sites.

use crate::buckets::shared as buckets;
use crate::upgrade::binary_or_skip;
use portolan_test_kit::binary::binary;
use portolan_test_kit::bucket::Minio;
use portolan_test_kit::cluster::{Cluster, MasterKeyFile, Options};
use portolan_test_kit::image::{Blob, Image, source_tree};
use portolan_test_kit::site::{CAUGHT_UP_WITHIN, eventually};
use portolan_test_kit::{Result, layout, tool};
use serde_json::Value;

const APP: &str = "team/app";
pub(crate) const OUTCOMES: &str = "portolan_replication_deltas_total";

pub(crate) fn version(number: u64, changed_percent: u64) -> Image {
    Image::of_layers(&[source_tree(number, changed_percent)], "amd64")
}

async fn outcomes(cluster: &Cluster, outcome: &str) -> Result<f64> {
    let mut sum = 0.0;
    for node in cluster.running() {
        sum += cluster.metrics(node).await?.sum_with(OUTCOMES, &format!("outcome=\"{outcome}\""));
    }
    Ok(sum)
}

/// Limits all links, so that they count as slow.
pub(crate) async fn limit_links(cluster: &Cluster) -> Result<()> {
    cluster.command(0, &["bandwidth", "set", "3MB"]).await.map(drop)
}

pub(crate) async fn wait_copies(cluster: &Cluster, tag: &str) -> Result<()> {
    let image = format!("{APP}:{tag}");
    eventually("all copies", async || cluster.command(0, &["image", "status", &image, "--watch"]).await).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rebuild_that_skopeo_compresses_crosses_a_limited_link_with_a_tenth_of_its_bytes() -> Result<()> {
    if !tool::installed_or_skip("skopeo", "deltas") {
        return Ok(());
    }
    let (cluster, home) = (Cluster::start(buckets::options(1, &["us-east"])).await?, tool::Home::new()?);
    limit_links(&cluster).await?;
    let mut fetched = Vec::new();
    for number in [1, 2] {
        let (archive, tag) = (source_tree(number, 1), format!("v{number}"));
        let image = Image::of_blob("application/vnd.oci.image.layer.v1.tar", Blob::new(archive.clone()), &archive);
        layout::write_image(&home.path().join(&tag), &image, &tag)?;
        let [near, far] = [0, 1].map(|node| format!("docker://{}/{APP}:{tag}", cluster.nodes()[node].registry));
        let copy = ["--insecure-policy", "copy", "--src-tls-verify=false", "--dest-tls-verify=false"];
        home.run("skopeo", &[&copy[..], &[&format!("oci:{tag}"), &near]].concat()).await?;
        wait_copies(&cluster, &tag).await?;
        home.run("skopeo", &[&copy[..], &[&far, "oci:pulled"]].concat()).await?;
        fetched.push(cluster.metrics(1).await?.sum("portolan_replication_fetched_bytes_total"));
    }
    assert!(fetched[0] < 3e6 && fetched[1] - fetched[0] < fetched[0] / 10.0, "{fetched:?}");
    eventually("the saved bytes in the status", async || {
        let (text, json) =
            (cluster.command(0, &["cluster", "status"]).await?, cluster.registry(0).get("/api/v1/cluster").await?);
        let saved = json.json::<Value>().await?["nodes"][1]["load"]["delta_saved_bytes"].as_f64();
        if saved > Some(0.9 * fetched[0]) && text.contains("deltas have saved") { Ok(()) } else { Err(text.into()) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_encrypted_bucket_has_the_base_for_deltas_in_both_directions() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("deltas").await? else { return Ok(()) };
    let key = MasterKeyFile::create()?;
    let options = buckets::hurried(buckets::options(1, &["us-east"])).with_master_key(&key);
    let mut cluster = buckets::start(&minio, options).await?;
    cluster.set_encryption("all").await?;
    limit_links(&cluster).await?;
    for (number, node, deltas) in [(1, 1, 0.0), (2, 1, 1.0), (3, 0, 1.0)] {
        let (image, tag) = (version(number, 1), format!("v{number}"));
        cluster.registry(node).push(APP, &tag, &image).await?;
        wait_copies(&cluster, &tag).await?;
        assert_eq!(outcomes(&cluster, "used").await?, deltas, "{tag}");
        // Also resets the metrics of that region.
        buckets::empty_caches(&mut cluster).await?;
    }
    for (number, node) in [(2, 0), (3, 1)] {
        cluster.registry(node).pull_and_compare(APP, &format!("v{number}"), &version(number, 1)).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_released_sender_sends_the_blob_itself_and_is_not_avoided() -> Result<()> {
    let Some(released) = binary_or_skip("6d68b630") else { return Ok(()) };
    let mut cluster = Cluster::start(Options { program: Some(released), ..buckets::options(1, &["us-east"]) }).await?;
    limit_links(&cluster).await?;
    cluster.kill(1).await?;
    cluster.replace_program(1, &binary());
    buckets::restart(&mut cluster, &[1]).await?;
    for number in [1, 2] {
        let image = version(number, 1);
        cluster.admin_registry(0, CAUGHT_UP_WITHIN).push(APP, "latest", &image).await?;
        wait_copies(&cluster, "latest").await?;
        cluster.registry(1).pull_and_compare(APP, "latest", &image).await?;
    }
    assert_eq!(outcomes(&cluster, "unsupported").await?, 1.0);
    assert_eq!(cluster.metrics(1).await?.sum("portolan_replication_source_failures_total"), 0.0);
    Ok(())
}
