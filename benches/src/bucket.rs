//! Pushes and pulls with the blobs in a bucket: one node beside Debian's docker-registry, on the same `MinIO`.

use crate::compare::package::Package;
use crate::compare::push::next_seed;
use crate::peer::Peer;
use crate::report::Report;
use crate::scenario::progress;
use futures::future::try_join_all;
use portolan_test_kit::bucket::Minio;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::data_folder::blob_files;
use portolan_test_kit::image::MANIFEST;
use portolan_test_kit::large_blob::{LargeBlob, PullPattern};
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::{Result, wait};
use reqwest::Client;
use std::time::{Duration, Instant};

const SERVERS: [&str; 2] = ["portolan", "docker-registry"];
const REGION: &str = "solo";
const REPO: &str = "bench/bucket";
const WITHIN: Duration = Duration::from_secs(60);
/// The name of each kind of image, and the sizes of its layers. The large layer needs a multipart upload.
const IMAGES: [(&str, &[u64]); 2] = [("5 × 1 MB", &[1_000_000; 5]), ("64 MiB", &[64 << 20])];
const STEPS: [(&str, Step); 3] = [("push", Step::Push), ("cold pull", Step::ColdPull), ("warm pull", Step::WarmPull)];

/// What S3 gives one connection.
const S3_BYTES_PER_SECOND: u64 = 90_000_000;
const S3_LATENCY: Duration = Duration::from_millis(50);
/// The size of each layer in MiB, and how it is pulled from Portolan.
const LIMITED_PULLS: [(u64, PullPattern); 5] = [
    (32, PullPattern::Whole),
    (48, PullPattern::Whole),
    (128, PullPattern::Whole),
    (128, PullPattern::Containerd),
    (128, PullPattern::Ollama),
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Push,
    /// The first pull after a restart with empty caches.
    ColdPull,
    WarmPull,
}

/// The proxy that counts requests also delays them, so times come from servers that do not use it.
#[derive(Clone, Copy)]
enum Quantity {
    Time,
    Requests,
    /// The time through the proxy, while that has limits.
    LimitedTime,
}

/// Measures the time and the requests to the bucket for pushes, cold pulls and warm pulls.
///
/// # Errors
/// A server does not start, a request fails, or a pull has wrong bytes.
pub async fn run(report: &mut Report, repetitions: usize) -> Result<()> {
    let (minio, bar) = (Minio::start().await?, progress("bucket", 2 * STEPS.len()));
    for (quantity, unit, count) in [(Quantity::Time, "ms", repetitions), (Quantity::Requests, "requests", 1)] {
        let mut servers = Servers::start(&minio, quantity).await?;
        let generate = |sizes| (0..count).map(|_| Package::seeded(next_seed(), sizes)).collect::<Vec<_>>();
        let kinds = IMAGES.map(|(kind, sizes)| (kind, generate(sizes)));
        for (name, step) in STEPS {
            if step == Step::ColdPull {
                servers.empty_caches().await?;
            }
            for (kind, images) in &kinds {
                let values = servers.measure(step, images).await?;
                for (server, values) in SERVERS.iter().zip(&values) {
                    report.add(format!("bucket, {name} of {kind}: {server}"), unit, values.clone());
                }
                if matches!(quantity, Quantity::Time) {
                    let title = format!("bucket, {name} of {kind}: portolan / docker-registry");
                    report.add_ratio(title, &values[0], &values[1]);
                }
            }
            bar.inc(1);
        }
        for image in kinds.iter().filter_map(|(_, images)| images.first()) {
            for address in servers.addresses() {
                image.verify(address, REPO, &image.tag()).await?;
            }
        }
        servers.cluster.stop().await?;
    }
    pull_within_limits(report, &minio, repetitions).await?;
    bar.finish();
    Ok(())
}

/// Measures cold pulls of large layers behind the limits of S3. A redirected client reads with one connection.
async fn pull_within_limits(report: &mut Report, minio: &Minio, repetitions: usize) -> Result<()> {
    let mut servers = Servers::start(minio, Quantity::LimitedTime).await?;
    minio.proxy.limit(S3_BYTES_PER_SECOND, S3_LATENCY);
    for (mib, pattern) in LIMITED_PULLS {
        let (layer, mut seconds) = (LargeBlob::new(next_seed(), mib), [Vec::new(), Vec::new()]);
        for address in servers.addresses() {
            layer.push_streamed(address, REPO).await?;
        }
        for _ in 0..repetitions {
            servers.empty_caches().await?;
            for (server, pattern) in [pattern, PullPattern::Whole].into_iter().enumerate() {
                let started = Instant::now();
                layer.pull_as(pattern, servers.addresses()[server], REPO).await?;
                seconds[server].push(started.elapsed().as_secs_f64());
            }
        }
        let title =
            format!("bucket with the limits of S3, cold pull of {mib} MiB, {pattern:?}: portolan / docker-registry");
        report.add_ratio(title, &seconds[0], &seconds[1]);
    }
    servers.cluster.stop().await.map(drop)
}

struct Servers<'a> {
    cluster: Cluster,
    peer: Peer,
    minio: &'a Minio,
    quantity: Quantity,
}

impl Quantity {
    /// The endpoint and the prefix of a server.
    fn place(self, minio: &Minio, server: &str) -> (String, String) {
        match self {
            Self::Time => (minio.direct_endpoint(), format!("time/{server}")),
            Self::LimitedTime => (minio.proxy.endpoint(), format!("limited/{server}")),
            Self::Requests => (minio.proxy.endpoint(), format!("requests/{server}")),
        }
    }

    async fn start_peer(self, minio: &Minio) -> Result<Peer> {
        let (endpoint, prefix) = self.place(minio, SERVERS[1]);
        Peer::docker_registry_on(minio, &endpoint, &prefix).await
    }
}

impl<'a> Servers<'a> {
    async fn start(minio: &'a Minio, quantity: Quantity) -> Result<Self> {
        let cluster = Cluster::start(Options { regions: vec![REGION], ..Options::default() }).await?;
        let (endpoint, prefix) = quantity.place(minio, SERVERS[0]);
        let (url, keys) = (Minio::url(&prefix), minio.credentials_file());
        let bucket = ["--bucket", &url, "--endpoint", &endpoint, "--credentials-file", &keys];
        cluster.command(0, &[&["storage", "set", REGION, "--wait"][..], &bucket].concat()).await?;
        Ok(Self { cluster, peer: quantity.start_peer(minio).await?, minio, quantity })
    }

    fn addresses(&self) -> [&str; 2] {
        [&self.cluster.nodes()[0].registry, &self.peer.address]
    }

    /// The requests of each server so far. Those of Portolan exclude its marker and its daily listing.
    fn requests(&self) -> [usize; 2] {
        let (own, all) = (self.minio.proxy.counts(), self.minio.proxy.requests());
        // A bulk delete has its keys in the body.
        let of_peer = all.iter().filter(|request| request.contains(SERVERS[1]) || request.contains("?delete"));
        [own.total() - own.lists, of_peer.count()]
    }

    /// Returns the values of each server.
    async fn measure(&self, step: Step, images: &[Package]) -> Result<[Vec<f64>; 2]> {
        let (http, mut values) = (http_client(), [Vec::new(), Vec::new()]);
        for (number, image) in images.iter().enumerate() {
            // The order alternates, so that the state of the disk affects both equally.
            for server in [number % 2, 1 - number % 2] {
                let (address, before, started) = (self.addresses()[server], self.requests()[server], Instant::now());
                match step {
                    Step::Push => image.push(&http, address, REPO, &image.tag()).await?,
                    Step::ColdPull | Step::WarmPull => pull(&http, address, image).await?,
                }
                values[server].push(match self.quantity {
                    Quantity::Time | Quantity::LimitedTime => started.elapsed().as_secs_f64() * 1e3,
                    Quantity::Requests => (self.requests()[server] - before) as f64,
                });
            }
        }
        Ok(values)
    }

    async fn empty_caches(&mut self) -> Result<()> {
        wait::until("the blobs to be only in the bucket", WITHIN, async || {
            let status = self.cluster.portolan(0, &["storage", "status"]).await.map_err(|error| error.to_string())?;
            if status["regions"][0]["disk_bytes"] == 0 { Ok(()) } else { Err(status.to_string()) }
        })
        .await?;
        self.cluster.kill(0).await?;
        for file in blob_files(&self.cluster.nodes()[0].data)? {
            std::fs::remove_file(file.path)?;
        }
        self.cluster.restart(0)?;
        self.cluster.wait_writable(0).await?;
        self.peer = self.quantity.start_peer(self.minio).await?;
        Ok(())
    }
}

/// Reads the manifest by its tag, and then all blobs concurrently.
async fn pull(http: &Client, address: &str, image: &Package) -> Result<()> {
    let read = async |path: String, size: u64| {
        let request = http.get(format!("http://{address}/v2/{REPO}/{path}")).header("accept", MANIFEST);
        let (mut response, mut length) = (request.send().await?.error_for_status()?, 0);
        while let Some(chunk) = response.chunk().await? {
            length += chunk.len() as u64;
        }
        if length == size { Result::Ok(()) } else { Err(format!("{path}: {length} bytes instead of {size}").into()) }
    };
    read(format!("manifests/{}", image.tag()), image.manifest.bytes.len() as u64).await?;
    let layers = image.layers.iter().map(|layer| read(format!("blobs/{}", layer.digest()), layer.size()));
    let config = read(format!("blobs/{}", image.config.digest), image.config.bytes.len() as u64);
    try_join_all(layers.chain([config])).await.map(drop)
}
