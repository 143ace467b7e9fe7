//! Clusters with many images, whose blobs the nodes delete soon after the images.

use crate::compare::push::next_seed;
use crate::geo::blobs;
use crate::transfer::{self, Payload, PushMethod};
use futures::stream::{self, StreamExt, TryStreamExt};
use portolan_oci::Digest;
use portolan_test_kit::client::Registry;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::{self, Blob};
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::{Error, Result, wait};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use std::time::Duration;

/// Number of layers of an image.
const LAYERS: usize = 4;
/// Number of blobs of an image: its layers and its configuration.
pub const BLOBS: usize = LAYERS + 1;
/// Repository of the images.
const REPO: &str = "bench/deletion";
/// Time for which the blobs of a deleted image remain. A push of an image takes less.
const PIN_MS: &str = "30000";
/// Number of concurrent requests.
const CONCURRENT: usize = 4;
const WITHIN: Duration = Duration::from_secs(120);
/// Maximum duration of a request to the admin API.
const REQUEST_WITHIN: Duration = Duration::from_secs(1_800);

/// Starts a cluster of three regions without a trash. Half a second after the pins of blobs have ended, their deletion
/// begins.
///
/// # Errors
/// The cluster does not start.
pub async fn start() -> Result<Cluster> {
    let settings = [
        ("PORTOLAN_UPLOADS_PIN_MS", PIN_MS),
        ("PORTOLAN_DELETES_GRACE_MS", PIN_MS),
        ("PORTOLAN_DELETES_GC_INTERVAL_MS", "500"),
        ("PORTOLAN_CLUSTER_STAMP_INTERVAL_MS", "1000"),
        ("RUST_LOG", "warn"),
    ];
    let environment = settings.map(|(name, value)| (name, value.to_owned())).to_vec();
    let cluster = Cluster::start(Options { environment, ..Options::default() }).await?;
    cluster.set_lifecycle(0, "", &json!({"restore_ms": 0})).await?;
    Ok(cluster)
}

/// An image that the cluster has.
#[derive(Clone, Debug)]
pub struct PushedImage {
    /// Digest of the manifest.
    pub manifest: Digest,
    /// Digests of the layers and the configuration.
    pub blobs: Vec<Digest>,
}

/// Pushes images with this total number of layers, each of `bytes` bytes, and waits until every region has its copies.
///
/// # Errors
/// A push is not acknowledged, or the copies take too long.
pub async fn push(cluster: &Cluster, layers: usize, bytes: u64) -> Result<Vec<PushedImage>> {
    let (http, address) = (http_client(), cluster.nodes()[0].registry.as_str());
    let images = (0..layers.div_ceil(LAYERS)).map(|_| push_image(&http, address, bytes));
    let images = stream::iter(images).buffer_unordered(CONCURRENT).try_collect().await?;
    cluster.wait_settled(0..cluster.nodes().len(), WITHIN).await?;
    Ok(images)
}

async fn push_image(http: &reqwest::Client, address: &str, bytes: u64) -> Result<PushedImage> {
    let (mut layers, mut pushed) = (Vec::with_capacity(LAYERS), Vec::with_capacity(BLOBS));
    for _ in 0..LAYERS {
        let layer = Payload::of_bytes(next_seed(), bytes);
        transfer::push_blob(http, address, REPO, &layer, PushMethod::Monolithic).await?;
        pushed.push(layer.digest());
        layers.push(layer);
    }
    let config = json!({"architecture": "amd64", "os": "linux", "seed": next_seed()});
    let config = Blob::new(config.to_string().into_bytes());
    blobs::push(http, address, REPO, config.digest, config.bytes.clone().into()).await?;
    pushed.push(config.digest);
    let manifest = transfer::manifest(&config, &layers);
    let reference = manifest.digest.to_string();
    Registry::new(address, WITHIN).push_manifest(REPO, &reference, image::MANIFEST, &manifest).await?;
    Ok(PushedImage { manifest: manifest.digest, blobs: pushed })
}

/// Deletes images, and waits until they have left the trash. From then on, only pins keep their blobs.
///
/// # Errors
/// The node refuses, or the trash does not get empty.
pub async fn delete(cluster: &Cluster, images: &[PushedImage]) -> Result<()> {
    let (http, address) = (http_client(), cluster.nodes()[0].registry.as_str());
    let delete = |image: &PushedImage| {
        let request = http.delete(format!("http://{address}/v2/{REPO}/manifests/{}", image.manifest));
        async move {
            let response = request.send().await?;
            match response.status() {
                StatusCode::ACCEPTED => Ok::<(), Error>(()),
                status => Err(format!("DELETE: {status}: {}", response.text().await?).into()),
            }
        }
    };
    stream::iter(images.iter().map(delete)).buffer_unordered(CONCURRENT).try_collect::<Vec<()>>().await?;
    wait::until("an empty trash", WITHIN, async || {
        let report = request(cluster, Method::GET, "gc", None).await.map_err(|error| error.to_string())?;
        let remaining = &report["trash_images"];
        if *remaining == 0 { Ok(()) } else { Err(format!("{remaining} images remain")) }
    })
    .await
}

/// Sends a request to the admin API, which may take minutes.
///
/// # Errors
/// The node refuses it or does not answer.
pub async fn request(cluster: &Cluster, method: Method, path: &str, json: Option<&Value>) -> Result<Value> {
    let node = &cluster.nodes()[0];
    let token = std::fs::read_to_string(node.data.join("admin.token"))?;
    let mut request = http_client().request(method, format!("http://{}/api/v1/{path}", node.registry));
    if let Some(json) = json {
        request = request.json(json);
    }
    let response = request.timeout(REQUEST_WITHIN).bearer_auth(token.trim()).send().await?;
    let (status, body) = (response.status(), response.text().await?);
    if status.is_success() { Ok(serde_json::from_str(&body)?) } else { Err(format!("{path}: {status}: {body}").into()) }
}
