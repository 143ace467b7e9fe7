//! The request for a layer from another region starts the transfers of the later layers, and of nothing else.

use crate::upload_mirrors::{FETCHED, wait_metric};
use portolan_test_kit::client::Registry;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::data_folder::{blob_files, files_of};
use portolan_test_kit::image::{Blob, Image};
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::{Result, wait};
use reqwest::header::RANGE;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const REPO: &str = "team/app";
const WITHIN: Duration = Duration::from_secs(60);
const HOLDER: usize = 0;
const READER: usize = 1;

/// An image of ten layers that only [`HOLDER`] has. A client of [`READER`] has read its manifest.
struct ColdPull {
    cluster: Cluster,
    client: Registry,
    image: Image,
}

impl ColdPull {
    /// `placement` is the option of `repo set` that names the region of the holder.
    async fn start(placement: &str, arguments: &[&str]) -> Result<Self> {
        let arguments = arguments.iter().map(|argument| (*argument).to_owned()).collect();
        let cluster = Cluster::start(Options { regions: vec!["eu", "us"], arguments, ..Options::patient() }).await?;
        cluster.command(HOLDER, &["repo", "set", "team", placement, "eu"]).await?;

        let sizes: Vec<usize> = (0..10).map(|layer| 1_000 << layer).collect();
        let image = Image::seeded(1, &sizes);
        cluster.registry(HOLDER).push(REPO, "v1", &image).await?;

        let client = cluster.registry(READER);
        client.manifest(REPO, "v1").await?;
        Ok(Self { cluster, client, image })
    }

    async fn get(&self, blob: &Blob) -> Result<()> {
        Ok(self.client.blob(REPO, &blob.digest.to_string()).await.map(drop)?)
    }

    fn url(&self, blob: &Blob) -> String {
        format!("http://{}/v2/{REPO}/blobs/{}", self.cluster.nodes()[READER].registry, blob.digest)
    }

    /// Waits until the reader has received exactly these blobs, and runs no transfer.
    async fn wait_fetched<'a>(&self, blobs: impl IntoIterator<Item = &'a Blob>) -> Result<()> {
        let bytes = blobs.into_iter().map(|blob| blob.bytes.len() as f64).sum();
        wait_metric(&self.cluster, READER, (FETCHED, ""), bytes).await?;
        self.cluster.wait_settled([READER], WITHIN).await?;
        wait_metric(&self.cluster, READER, (FETCHED, ""), bytes).await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_with_seven_of_ten_layers_causes_no_transfer_of_those_seven() -> Result<()> {
    for arguments in [&[][..], &["--edge", "us"]] {
        let pull = ColdPull::start("--regions", arguments).await?;
        let lacking = || pull.image.layers[7..].iter().chain([&pull.image.config]);

        pull.get(&pull.image.layers[7]).await?;
        pull.wait_fetched(lacking()).await?;

        for blob in lacking() {
            pull.get(blob).await?;
        }
        pull.wait_fetched(lacking()).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_request_for_a_whole_layer_starts_transfers() -> Result<()> {
    let pull = ColdPull::start("--regions", &[]).await?;
    let Image { config, layers, .. } = &pull.image;

    pull.get(config).await?;
    http_client().head(pull.url(&layers[0])).send().await?.error_for_status()?;
    // The node reads the whole chunk of a range, which is all of this layer.
    http_client().get(pull.url(&layers[1])).header(RANGE, "bytes=0-9").send().await?.bytes().await?;
    pull.wait_fetched([config, &layers[1]]).await?;

    // As containerd requests a layer.
    http_client().get(pull.url(&layers[8])).header(RANGE, "bytes=0-").send().await?.bytes().await?;
    pull.wait_fetched([config, &layers[1], &layers[8], &layers[9]]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_region_that_must_not_store_the_layers_fetches_none_ahead() -> Result<()> {
    let pull = ColdPull::start("--never-outside", &[]).await?;

    pull.get(&pull.image.layers[0]).await?;

    pull.wait_fetched([&pull.image.layers[0]]).await?;
    assert!(blob_files(&pull.cluster.nodes()[READER].data)?.is_empty());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_link_with_a_limit_for_pulls_carries_only_requested_layers() -> Result<()> {
    let pull = ColdPull::start("--regions", &[]).await?;
    pull.cluster.command(READER, &["bandwidth", "set", "100MB", "--class", "pull"]).await?;

    pull.get(&pull.image.layers[0]).await?;

    pull.wait_fetched([&pull.image.layers[0]]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_link_that_may_be_slow_carries_no_large_layer_ahead() -> Result<()> {
    let pull = ColdPull::start("--regions", &[]).await?;
    let image = Image::seeded(2, &[1_000, 3_000_000, 2_000]);
    pull.cluster.registry(HOLDER).push(REPO, "v2", &image).await?;
    pull.client.manifest(REPO, "v2").await?;

    pull.get(&image.layers[0]).await?;

    pull.wait_fetched([&image.config, &image.layers[0], &image.layers[2]]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_link_that_has_proved_fast_carries_a_large_layer_ahead() -> Result<()> {
    let pull = ColdPull::start("--regions", &[]).await?;
    let seeds = AtomicU64::new(2);

    // The first layer is long enough to measure the link, for the next image.
    let has_last_layer_ahead = async || -> Result<bool> {
        let image = Image::seeded(seeds.fetch_add(1, Ordering::Relaxed), &[5_000_000, 2_200_000]);
        pull.cluster.registry(HOLDER).push(REPO, "v2", &image).await?;
        pull.client.manifest(REPO, "v2").await?;

        pull.get(&image.layers[0]).await?;

        pull.cluster.wait_settled([READER], WITHIN).await?;
        Ok(!files_of(&pull.cluster.nodes()[READER].data, &image.layers[1].digest)?.is_empty())
    };
    wait::until("a large layer ahead", WITHIN, async || match has_last_layer_ahead().await {
        Ok(true) => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await
}
