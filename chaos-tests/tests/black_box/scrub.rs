//! Damaged and missing copies of blobs, found without a pull.

use crate::operator_cli::{program, run};
use portolan_oci::Digest;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::data_folder::files_of;
use portolan_test_kit::image::{Blob, Image};
use portolan_test_kit::{Result, wait};
use reqwest::Method;
use serde_json::{Value, json};
use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::time::Duration;

const WITHIN: Duration = Duration::from_secs(60);
const REPO: &str = "scrub/app";

/// Waits until the first check of a new node is complete. It has few copies to check.
async fn wait_checked(cluster: &Cluster, node: usize) -> Result<()> {
    wait::until("the first check", WITHIN, async || {
        let (_, text) = cluster.request(node, Method::GET, "scrub", None).await.map_err(|error| error.to_string())?;
        let report: Value = serde_json::from_str(&text).map_err(|error| error.to_string())?;
        if report["finished_at"].is_string() { Ok(()) } else { Err(text) }
    })
    .await
}

/// Waits until a node has an intact file of a blob.
async fn wait_intact(cluster: &Cluster, node: usize, blob: &Blob) -> Result<()> {
    let data = &cluster.nodes()[node].data;
    wait::until("an intact copy", WITHIN, async || {
        let files = files_of(data, &blob.digest).map_err(|error| error.to_string())?;
        let is_intact = |file| fs::read(file).is_ok_and(|bytes| Digest::sha256_of(&bytes) == blob.digest);
        if files.iter().any(is_intact) { Ok(()) } else { Err(format!("{files:?}")) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_check_repairs_copies_that_nobody_pulls() -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    for node in 0..3 {
        wait_checked(&cluster, node).await?;
    }
    let image = Image::seeded(1, &[600_000, 2_000]);
    cluster.registry(0).push(REPO, "v1", &image).await?;
    for node in 0..3 {
        for blob in image.blobs() {
            wait_intact(&cluster, node, blob).await?;
        }
    }
    cluster.wait_settled(0..3, WITHIN).await?;
    // Different blobs, because the repair of one could notice that its other copy is missing.
    let broken = [(1, &image.layers[0]), (2, &image.layers[1])];
    let [damaged, missing] = broken.map(|(node, layer)| files_of(&cluster.nodes()[node].data, &layer.digest));
    OpenOptions::new().write(true).open(&damaged?[0])?.write_all_at(b"rot", 300_000)?;
    fs::remove_file(&missing?[0])?;

    let report = cluster.portolan(0, &["scrub", "--now"]).await?;
    let found: Vec<&Value> = report["nodes"].as_array().into_iter().flatten().map(|node| &node["damaged"]).collect();
    assert_eq!(found, [&json!(0), &json!(1), &json!(1)], "{report}");
    assert_eq!(report["unknown"], json!({}));
    for (node, layer) in broken {
        wait_intact(&cluster, node, layer).await?;
        cluster.registry(node).pull_and_compare(REPO, "v1", &image).await?;
        assert!(cluster.metrics(node).await?.sum("portolan_scrub_damaged_total") > 0.0);
    }
    let text = cluster.command(2, &["scrub"]).await?;
    assert!(cluster.nodes().iter().all(|node| text.contains(&node.name)), "{text}");
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scrub_and_the_rpo_fail_and_name_the_image_while_a_blob_has_no_copy() -> Result<()> {
    let cluster = Cluster::start(Options { regions: vec!["eu"], ..Options::patient() }).await?;
    wait_checked(&cluster, 0).await?;
    let image = Image::seeded(1, &[2_000]);
    cluster.registry(0).push(REPO, "v1", &image).await?;
    cluster.command(0, &["rpo"]).await?;

    let node = &cluster.nodes()[0];
    fs::remove_file(&files_of(&node.data, &image.layers[0].digest)?[0])?;
    let token = node.data.join("admin.token").display().to_string();
    for command in [&["scrub", "--now"][..], &["scrub", "--now", "--json"], &["rpo"], &["rpo", "--json"]] {
        let output = run(program(&[command, &["--server", &node.registry, "--token-file", &token]].concat())).await?;
        let text = output.stdout + &output.stderr;
        assert!(output.code == Some(1) && text.contains("scrub/app:v1"), "{command:?}: {text}");
    }
    Ok(())
}
