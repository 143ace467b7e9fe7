//! Limits the number of allocations per request. It shows that a request has become more expensive, and unlike times it
//! does not depend on the speed of the machine.

use portolan_test_kit::Result;
use portolan_test_kit::allocations::AllocationCounter;
use portolan_test_kit::client::Registry;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::{Blob, Image};
use portolan_test_kit::plain_http::http_client;
use reqwest::{Client, Method};
use std::time::{Duration, Instant};

/// The run with the fewest allocations counts, because background work such as a flush of RocksDB may disturb one.
const RUNS: usize = 3;
/// Time in which the allocations of the idle node are counted.
const IDLE: Duration = Duration::from_secs(2);
const REPO: &str = "count/app";

#[derive(Clone, Copy, Debug)]
enum CountedRequest {
    ManifestByTag,
    ManifestByDigest,
    ManifestHead,
    SmallBlob,
    /// HEAD, POST, PATCH and PUT.
    BlobPush,
}

/// Most allocations of the node for each request. The test prints the current numbers; a limit should be a fifth
/// higher.
const LIMITS: [(CountedRequest, f64); 5] = [
    (CountedRequest::ManifestByTag, 39.0),
    (CountedRequest::ManifestByDigest, 38.0),
    (CountedRequest::ManifestHead, 38.0),
    (CountedRequest::SmallBlob, 39.0),
    (CountedRequest::BlobPush, 1_170.0),
];

/// A client with a single connection, because each request waits for the response to the previous one.
struct SingleClient {
    http: Client,
    registry: Registry,
    url: String,
    image: Image,
    pushed: u64,
}

impl SingleClient {
    async fn send(&mut self, request: CountedRequest) -> Result<()> {
        let (method, path) = match request {
            CountedRequest::ManifestByTag => (Method::GET, "manifests/v1".to_owned()),
            CountedRequest::ManifestByDigest => (Method::GET, format!("manifests/{}", self.image.manifest.digest)),
            CountedRequest::ManifestHead => (Method::HEAD, "manifests/v1".to_owned()),
            CountedRequest::SmallBlob => (Method::GET, format!("blobs/{}", self.image.layers[0].digest)),
            CountedRequest::BlobPush => {
                self.pushed += 1;
                let blob = Blob::new(self.pushed.to_le_bytes().repeat(512));
                return Ok(self.registry.push_blob(REPO, &blob).await?);
            }
        };
        let response = self.http.request(method, format!("{}/{path}", self.url)).send().await?.error_for_status()?;
        response.bytes().await?;
        Ok(())
    }

    async fn send_many(&mut self, request: CountedRequest, count: u32) -> Result<()> {
        for _ in 0..count {
            self.send(request).await?;
        }
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_need_no_more_allocations_than_before() -> Result<()> {
    let counter = AllocationCounter::new()?;
    let options = Options { regions: vec!["solo"], environment: counter.environment(), ..Options::default() };
    let mut cluster = Cluster::start(options).await?;
    let (node, registry, image) = (cluster.nodes()[0].clone(), cluster.registry(0), Image::seeded(1, &[4_096]));
    registry.push(REPO, "v1", &image).await?;
    let url = format!("http://{}/v2/{REPO}", node.registry);
    let mut client = SingleClient { http: http_client(), registry, url, image, pushed: 0 };
    let (mut counts, mut exceeded) = (Vec::new(), Vec::new());
    for (request, limit) in LIMITS {
        let requests = if matches!(request, CountedRequest::BlobPush) { 90 } else { 600 };
        client.send_many(request, requests / 3).await?;
        let before = counter.count(&node.name)?;
        tokio::time::sleep(IDLE).await;
        let idle_per_second = (counter.count(&node.name)? - before) as f64 / IDLE.as_secs_f64();
        let mut least = f64::INFINITY;
        for _ in 0..RUNS {
            let (before, started) = (counter.count(&node.name)?, Instant::now());
            client.send_many(request, requests).await?;
            let all = (counter.count(&node.name)? - before) as f64;
            least = least.min((all - idle_per_second * started.elapsed().as_secs_f64()) / f64::from(requests));
        }
        counts.push(format!("{request:?}: {least:.0} of {limit}"));
        if least > limit {
            exceeded.push(request);
        }
    }
    let counts = counts.join(", ");
    eprintln!("allocations per request: {counts}");
    assert!(exceeded.is_empty(), "too many allocations for {exceeded:?}: {counts}");
    cluster.stop().await?;
    Ok(())
}
