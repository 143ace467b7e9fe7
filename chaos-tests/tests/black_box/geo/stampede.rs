//! Many clients that pull the same blob at the same time: only one transfer crosses the WAN.

use super::{MIB, WITHIN, holders, push_while_isolated, seed};
use futures::future::join_all;
use portolan_test_kit::cluster::Node;
use portolan_test_kit::geo::{self, Geo, Plan};
use portolan_test_kit::large_blob::LargeBlob;
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::{Result, tool, wait};
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

const REPO: &str = "geo/stampede";
const SIZE_MIB: u64 = 32;
/// Size of the second blob, whose fetching node is killed.
const SECOND_MIB: u64 = 48;
const CLIENTS: usize = 200;
/// Overhead of packet headers (3.6 %), frames, acknowledgements, and other traffic between the nodes.
const MAX_RATIO: f64 = 1.1;

/// The result of one client.
struct Pull {
    node: usize,
    elapsed: Duration,
    failure: Option<String>,
}

/// Lets this number of clients within a region pull a blob at the same time, distributed over these nodes. `received`
/// counts the bytes that all of them have received.
async fn pull_concurrently(
    region: String,
    nodes: Vec<(usize, Node)>,
    clients: usize,
    blob: LargeBlob,
    received: Arc<AtomicU64>,
) -> Result<Vec<Pull>> {
    let expected: Arc<[u8]> = blob.bytes(0..blob.size()).into();
    geo::run_in_region(region, async move || {
        let started = Instant::now();
        let pulls = (0..clients).map(|client| {
            let (node, address) = (nodes[client % nodes.len()].0, &nodes[client % nodes.len()].1.registry);
            let url = format!("http://{address}/v2/{REPO}/blobs/{}", blob.digest);
            let (expected, received) = (Arc::clone(&expected), Arc::clone(&received));
            async move {
                let failure = compare(&url, &expected, &received).await.err();
                Pull { node, elapsed: started.elapsed(), failure }
            }
        });
        Ok(join_all(pulls).await)
    })
    .await
}

/// Pulls a blob and compares every byte, which costs less than a digest for each client.
async fn compare(url: &str, expected: &[u8], received: &AtomicU64) -> std::result::Result<(), String> {
    // Its own connection.
    let mut response = http_client().get(url).send().await.map_err(|error| format!("{error:?}"))?;
    if response.status() != 200 {
        return Err(format!("{}: {}", response.status(), response.text().await.unwrap_or_default()));
    }
    let mut at = 0;
    while let Some(bytes) = response.chunk().await.map_err(|error| format!("cut after {at} bytes: {error:?}"))? {
        // A panic instead of an error, which would allow a retry: no response may contain wrong bytes, even if it is
        // incomplete.
        assert!(expected[at..].starts_with(&bytes), "wrong bytes at {at} from {url}");
        at += bytes.len();
        received.fetch_add(bytes.len() as u64, Ordering::Relaxed);
    }
    if at == expected.len() { Ok(()) } else { Err(format!("completed after {at} bytes")) }
}

fn report(label: &str, pulls: &[Pull], wan: u64, blob: &LargeBlob) {
    let mut elapsed: Vec<_> = pulls.iter().filter(|pull| pull.failure.is_none()).map(|pull| pull.elapsed).collect();
    elapsed.sort();
    let at = |share: usize| elapsed.get(elapsed.len() * share / 100).copied().unwrap_or_default().as_secs_f64();
    eprintln!(
        "{label}: {} of {} pulls complete, p50 {:.1} s, p99 {:.1} s, WAN bytes {:.3} x the blob",
        elapsed.len(),
        pulls.len(),
        at(50),
        at(99),
        wan as f64 / blob.size() as f64,
    );
    for failure in pulls.iter().filter_map(|pull| Some((pull.node, pull.failure.as_ref()?))).take(5) {
        eprintln!("  at node {}: {}", failure.0, failure.1);
    }
}

/// Pushes a blob that the far region with three nodes knows, but does not have.
async fn push_cold_blob(geo: &Geo, far: &str, blob: LargeBlob) -> Result<u64> {
    push_while_isolated(geo, far, REPO, &[blob]).await?;
    let before = geo.bytes_into(far).await?;
    geo.wan.heal();
    geo.set_all("rate=200mbit")?;
    for at in geo.nodes_of(far) {
        geo.wait_known(at, &blob, REPO, WITHIN).await?;
    }
    assert!(
        !holders(geo, &blob).iter().any(|at| geo.nodes_of(far).contains(at)),
        "the region has a copy: nothing is tested"
    );
    Ok(before)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_cold_pulls_share_one_transfer_even_if_a_node_is_killed() -> Result<()> {
    if !tool::root_or_skip("concurrent_cold_pulls_share_one_transfer_even_if_a_node_is_killed") {
        return Ok(());
    }
    let mut geo = Geo::start(geo::TWO, Plan { nodes_per_region: 3, ..Plan::default() }).await?;
    let seed = seed();
    let far = geo.regions().await?[1].clone();
    let nodes: Vec<_> = geo.nodes_of(&far).into_iter().map(|at| (at, geo.node(at).clone())).collect();
    // By default, a push would wait for the isolated region and send it a mirror.
    geo.set_repos(geo.cluster.leader().await?, REPO, &json!({"ack": {"regions": 1, "copies": 2}})).await?;

    let blob = LargeBlob::new(seed, SIZE_MIB);
    let before = push_cold_blob(&geo, &far, blob).await?;
    let pulls = pull_concurrently(far.clone(), nodes.clone(), CLIENTS, blob, Arc::default()).await?;
    let wan = geo.bytes_into(&far).await? - before;
    report("stampede", &pulls, wan, &blob);
    assert!(pulls.iter().all(|pull| pull.failure.is_none()), "a pull failed");
    assert!(wan as f64 <= MAX_RATIO * blob.size() as f64, "the blob crossed the WAN more than once");

    let blob = LargeBlob::new(seed + 1, SECOND_MIB);
    let before = push_cold_blob(&geo, &far, blob).await?;
    let fetched = fetched_from_other_regions(&geo, &far).await?;
    let received = Arc::<AtomicU64>::default();
    let pulls = tokio::spawn(pull_concurrently(far.clone(), nodes, CLIENTS, blob, Arc::clone(&received)));
    let fetcher = wait::until("the node that crosses the WAN", WITHIN, async || {
        let now = fetched_from_other_regions(&geo, &far).await.map_err(|error| error.to_string())?;
        let grown = now.iter().zip(&fetched).map(|((at, now), (_, before))| (now - before, *at)).max();
        grown.filter(|(bytes, _)| *bytes > blob.size() / 4).map(|(_, at)| at).ok_or(format!("{grown:?}"))
    })
    .await?;
    geo.cluster.kill(fetcher).await?;
    let (at_kill, crossed) = (received.load(Ordering::Relaxed), geo.bytes_into(&far).await? - before);
    let pulls = pulls.await??;
    let wan = geo.bytes_into(&far).await? - before;
    report(&format!("stampede, {} killed", geo.node(fetcher).name), &pulls, wan, &blob);
    assert!(at_kill < blob.size() * CLIENTS as u64 / 2, "the node was killed too late: nothing was tested");
    let failed = pulls.iter().filter(|pull| pull.failure.is_some() && pull.node != fetcher).count();
    assert_eq!(failed, 0, "clients of the other nodes had failures");
    // At most, another node fetches the bytes of the killed one again.
    let refetched = wan - crossed;
    assert!(
        refetched as f64 <= MAX_RATIO * blob.size() as f64,
        "{} MiB crossed the WAN for {SECOND_MIB} after {} had",
        refetched / MIB,
        crossed / MIB
    );
    geo.cluster.restart(fetcher)?;
    geo.cluster.wait_ready(fetcher).await?;
    geo.down().await
}

/// Number of bytes that each node of a region has read from nodes of other regions.
pub(super) async fn fetched_from_other_regions(geo: &Geo, region: &str) -> Result<Vec<(usize, u64)>> {
    let mut fetched = Vec::new();
    for at in geo.nodes_of(region) {
        let metrics = geo.metrics(at).await?;
        let far = |peer: &str| peer.parse::<usize>().is_ok_and(|id| geo.node(id - 1).region != region);
        let bytes = metrics.by_label("portolan_replication_fetched_bytes_total", "peer");
        fetched.push((at, bytes.filter(|(peer, _)| far(peer)).map(|(_, bytes)| bytes as u64).sum()));
    }
    Ok(fetched)
}
