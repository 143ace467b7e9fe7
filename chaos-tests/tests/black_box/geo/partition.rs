//! The partition contract: the responses to clients in a region that is cut off.

use super::{WITHIN, seed};
use portolan_test_kit::client::{Failure, Registry};
use portolan_test_kit::geo::{self, Geo, Plan};
use portolan_test_kit::image::{Blob, Image};
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::{Result, tool, wait};
use reqwest::Response;
use serde_json::json;
use std::time::{Duration, Instant};

const FAIL: &str = "geo/contract/fail";
const STALE: &str = "geo/contract/stale";
/// `reads.linearizable_timeout_ms`, plus the delay of a busy machine.
const LIMIT: Duration = Duration::from_millis(1_000 + 400);

/// Sends a GET request and returns the response time.
async fn get(geo: &Geo, at: usize, path: &str) -> Result<(Response, Duration)> {
    let started = Instant::now();
    let response = http_client().get(format!("http://{}{path}", geo.node(at).registry)).send().await?;
    Ok((response, started.elapsed()))
}

/// Repeats a request that the cluster can serve, while a busy machine exceeds the short time limits of the nodes.
async fn retry_unavailable<T>(request: impl AsyncFn() -> std::result::Result<T, Failure>) -> Result<T> {
    let response = wait::until("a response other than 503", WITHIN, async || match request().await {
        Err(Failure::Status { status, body, .. }) if status == 503 => Err(body),
        other => Ok(other),
    });
    Ok(response.await??)
}

fn header<'a>(response: &'a Response, name: &str) -> Option<&'a str> {
    response.headers().get(name)?.to_str().ok()
}

/// Reads tags and lists of each repository from a node without a leader, concurrently, because each request takes the
/// full time limit.
async fn check_contract(geo: &Geo, at: usize, old: &Image) -> Result<()> {
    let unknown = Blob::new(b"never seen".to_vec()).digest;
    let unknown_blob = format!("blobs/{unknown}");
    let (tag, list, unknown_tag) = ("manifests/v1", "tags/list", "manifests/never-seen");
    tokio::try_join!(
        check_failing(geo, at, FAIL, tag),
        check_failing(geo, at, FAIL, list),
        check_stale(geo, at, tag, Some(old)),
        check_stale(geo, at, list, None),
        // No node can confirm that the object does not exist.
        check_failing(geo, at, FAIL, unknown_tag),
        check_failing(geo, at, STALE, unknown_tag),
        check_failing(geo, at, STALE, &unknown_blob),
    )?;
    Ok(())
}

/// Checks up to three responses until one is within the time limit, because a busy machine may be late once. The time
/// limit for a missing response is longer than any stall of the machine.
async fn check_timely(geo: &Geo, at: usize, path: &str, check: impl AsyncFn(Response) -> Result<()>) -> Result<()> {
    let mut times = Vec::new();
    for _ in 0..3 {
        let (response, elapsed) = tokio::time::timeout(4 * LIMIT, get(geo, at, path)).await??;
        check(response).await?;
        if elapsed < LIMIT {
            return Ok(());
        }
        times.push(elapsed);
    }
    Err(format!("{path}, each time later than {LIMIT:?}: {times:?}").into())
}

async fn check_failing(geo: &Geo, at: usize, repo: &str, path: &str) -> Result<()> {
    check_timely(geo, at, &format!("/v2/{repo}/{path}"), async |response| {
        assert_eq!(response.status(), 503, "{repo} {path}");
        let retry = header(&response, "retry-after").and_then(|seconds| seconds.parse::<u32>().ok());
        assert!(retry.is_some(), "{repo} {path}: a 503 without Retry-After");
        Ok(())
    })
    .await
}

async fn check_stale(geo: &Geo, at: usize, path: &str, image: Option<&Image>) -> Result<()> {
    check_timely(geo, at, &format!("/v2/{STALE}/{path}"), async |response| {
        let header = |name| header(&response, name);
        assert_eq!(response.status(), 200, "{path}, where stale reads are allowed");
        assert!(header("warning").is_some_and(|warning| warning.starts_with("299 - \"")), "{path}: no Warning");
        assert!(header("age").is_some_and(|age| age.parse::<u64>().is_ok()), "{path}: no Age");
        let bytes = response.bytes().await?;
        assert!(image.is_none_or(|image| bytes == image.manifest.bytes), "{path}: the last known manifest");
        Ok(())
    })
    .await
}

/// Reads the manifest and the blobs of `image` by digest, which needs no leader under either contract.
async fn check_digests(near: &Registry, image: &Image) -> Result<()> {
    for repo in [FAIL, STALE] {
        let failed = |error| format!("{repo} by digest during the partition: {error}");
        let manifest = near.manifest(repo, &image.manifest.digest.to_string()).await.map_err(failed)?;
        assert_eq!(manifest.bytes, image.manifest.bytes);
        for blob in image.blobs() {
            near.blob(repo, &blob.digest.to_string()).await.map_err(failed)?;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_isolated_region_serves_digests_and_keeps_partition_contracts() -> Result<()> {
    if !tool::root_or_skip("an_isolated_region_serves_digests_and_keeps_partition_contracts") {
        return Ok(());
    }
    let environment = vec![("PORTOLAN_UPLOADS_COMMIT_TIMEOUT_MS", "4000".to_owned())];
    let geo = Geo::start(geo::THREE, Plan { nodes_per_region: 2, environment, ..Plan::default() }).await?;
    let regions = geo.regions().await?;
    let (here, away) = (geo.cluster.leader().await?, geo.nodes_of(&regions[1]));
    // One copy in each region, so that half of the blobs are on the neighbor of the queried node.
    for (repo, contract) in [(FAIL, "fail"), (STALE, "serve-stale")] {
        geo.set_repos(here, repo, &json!({"copies": 1, "partition": contract})).await?;
    }
    let old = Image::seeded(seed(), &[200_000, 100_000, 50_000, 25_000, 12_000, 6_000]);
    let new = Image::seeded(seed() + 1, &[1_000]);
    for repo in [FAIL, STALE] {
        retry_unavailable(async || geo.cluster.registry(here).push(repo, "v1", &old).await).await?;
        geo.get_admin(here, &format!("wait?image={repo}:v1&regions={}&timeout=60s", regions[1])).await?;
    }
    // A linearizable read, after which the region knows the tags.
    for at in &away {
        retry_unavailable(async || geo.cluster.registry(*at).manifest(STALE, "v1").await).await?;
    }

    geo.wan.cut(&regions[1])?;
    for at in &away {
        check_contract(&geo, *at, &old).await?;
        check_digests(&geo.cluster.registry(*at), &old).await?;
    }
    let client = Registry::new(&geo.node(away[0]).registry, Duration::from_secs(30));
    match client.push(STALE, "v1", &new).await {
        Err(Failure::Status { status, retry_after: Some(_), .. }) => assert_eq!(status, 503),
        other => panic!("a push without a quorum got {other:?}"),
    }
    // The other regions continue, and mark the isolated nodes as down after some time.
    retry_unavailable(async || geo.cluster.registry(here).push(STALE, "v1", &new).await).await?;
    check_contract(&geo, away[1], &old).await?;

    geo.wan.heal();
    let healed = Instant::now();
    for at in &away {
        let near = geo.cluster.registry(*at);
        for (repo, image) in [(FAIL, &old), (STALE, &new)] {
            wait::until(&format!("a confirmed response of {}", geo.node(*at).name), WITHIN, async || {
                match near.manifest(repo, "v1").await {
                    // P2: an unmarked response has the latest push.
                    Ok(pulled) if pulled.warning.is_none() => {
                        assert!(pulled.bytes == image.manifest.bytes, "{repo}: a stale response without a warning");
                        Ok(())
                    }
                    Ok(pulled) => Err(pulled.warning.unwrap_or_default()),
                    Err(error) => Err(error.to_string()),
                }
            })
            .await?;
        }
        near.pull_and_compare(STALE, "v1", &new).await.map_err(|error| format!("after the healing: {error}"))?;
    }
    eprintln!("both nodes confirm again {:.1} s after the healing", healed.elapsed().as_secs_f64());
    let last = Image::seeded(seed() + 2, &[1_000]);
    retry_unavailable(async || client.push(STALE, "v2", &last).await).await?;
    geo.wait_settled(geo.all(), WITHIN).await?;
    geo.down().await
}
