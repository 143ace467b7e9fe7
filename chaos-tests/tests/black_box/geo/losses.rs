//! A blob that loses its last copy.

use super::{WITHIN, seed};
use portolan_test_kit::geo::{self, Geo, Plan};
use portolan_test_kit::image::{Blob, Image};
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::{Result, tool, wait};
use reqwest::Method;
use serde_json::Value;
use std::path::PathBuf;

const REPO: &str = "geo/losses";

/// The files of a blob on a node, including its checksums.
fn files(geo: &Geo, at: usize, blob: &Blob) -> Vec<PathBuf> {
    let hex = blob.digest.hex();
    let entries = std::fs::read_dir(geo.node(at).data.join("blobs/sha256").join(&hex[..2])).into_iter().flatten();
    let paths = entries.flatten().map(|entry| entry.path());
    paths.filter(|path| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(&hex))).collect()
}

async fn damaged(geo: &Geo, at: usize) -> std::result::Result<Vec<String>, String> {
    let (_, report) = geo.cluster.request(at, Method::GET, "rpo", None).await.map_err(|error| error.to_string())?;
    let report: Value = serde_json::from_str(&report).map_err(|error| error.to_string())?;
    let images = report["damaged"].as_array().ok_or("no list of damaged images")?;
    Ok(images.iter().filter_map(|image| image["image"].as_str().map(str::to_owned)).collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_blob_is_reported_until_it_is_pushed_again() -> Result<()> {
    if !tool::root_or_skip("a_lost_blob_is_reported_until_it_is_pushed_again") {
        return Ok(());
    }
    let environment = vec![("PORTOLAN_REPLICATION_RESCAN_MS", "2000".to_owned())];
    let geo = Geo::start(geo::THREE, Plan { nodes_per_region: 1, environment, ..Plan::default() }).await?;
    let (image, other) = (Image::seeded(seed(), &[3_000_000, 1_000]), Image::seeded(seed() + 1, &[2_000]));
    let registry = geo.cluster.registry(0);
    registry.push(REPO, "v1", &image).await?;
    registry.push(REPO, "other", &other).await?;
    let layer = &image.layers[0];
    for at in geo.all() {
        wait::until("a copy everywhere", WITHIN, async || {
            let all = image.blobs().chain(other.blobs()).all(|blob| !files(&geo, at, blob).is_empty());
            if all { Ok(()) } else { Err("not yet".to_owned()) }
        })
        .await?;
    }
    geo.wait_settled(geo.all(), WITHIN).await?;
    for file in geo.all().flat_map(|at| files(&geo, at, layer)) {
        std::fs::remove_file(file)?;
    }

    let http = http_client();
    for at in geo.all() {
        let url = format!("http://{}/v2/{REPO}/blobs/{}", geo.node(at).registry, layer.digest);
        wait::until(&format!("a HEAD at {} to be 404", geo.node(at).name), WITHIN, async || {
            // A node detects the missing file when it reads the blob. No response may contain it.
            if let Ok(response) = http.get(&url).send().await
                && response.status() == 200
                && let Ok(bytes) = response.bytes().await
            {
                panic!("{} bytes of a deleted file", bytes.len());
            }
            match http.head(&url).send().await.map(|response| response.status().as_u16()) {
                Ok(404) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await?;
    }
    for at in geo.all() {
        wait::until("the image to be listed as damaged", WITHIN, async || {
            let damaged = damaged(&geo, at).await?;
            if damaged == [format!("{REPO}:v1")] { Ok(()) } else { Err(format!("{damaged:?}")) }
        })
        .await?;
    }
    // The manifest and all other objects remain.
    registry.manifest(REPO, "v1").await?;
    geo.cluster.registry(2).pull_and_compare(REPO, "other", &other).await?;

    geo.cluster.registry(1).push(REPO, "v1", &image).await?;
    for at in geo.all() {
        geo.cluster.registry(at).pull_and_compare(REPO, "v1", &image).await?;
        wait::until("no damaged images", WITHIN, async || {
            let damaged = damaged(&geo, at).await?;
            if damaged.is_empty() && !files(&geo, at, layer).is_empty() { Ok(()) } else { Err(format!("{damaged:?}")) }
        })
        .await?;
    }
    geo.wait_settled(geo.all(), WITHIN).await?;
    geo.down().await
}
