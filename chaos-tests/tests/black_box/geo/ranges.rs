//! Reads of ranges from a blob in another region.

use super::stampede::fetched_from_other_regions;
use super::{MIB, WITHIN, holders, seed};
use futures::{StreamExt, TryStreamExt};
use portolan_test_kit::geo::{self, Geo, Plan};
use portolan_test_kit::large_blob::LargeBlob;
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::{Result, tool};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;
use std::time::{Duration, Instant};

const REPO: &str = "geo/ranges";
const SIZE_MIB: u64 = 256;
const RANGES: u32 = 5;
const RTT: Duration = Duration::from_millis(80);
/// One for the request, one for the checksums, and the rest for the window of an idle connection to grow to one
/// mebibyte.
const ROUND_TRIPS: u32 = 14;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cold_range_needs_few_round_trips_and_little_extra_traffic() -> Result<()> {
    if !tool::root_or_skip("a_cold_range_needs_few_round_trips_and_little_extra_traffic") {
        return Ok(());
    }
    let geo = Geo::start(geo::TWO, Plan { nodes_per_region: 1, ..Plan::default() }).await?;
    let seed = seed();
    let mut rng = StdRng::seed_from_u64(seed);
    let (from, reader) = (geo.nodes_of("eu-west")[0], geo.nodes_of("ap-south")[0]);
    // The settings require no copy there, so no other transfer is active.
    geo.set_repos(from, REPO, &json!({"regions": {"only": ["eu-west"]}})).await?;
    let blob = LargeBlob::new(seed, SIZE_MIB);
    blob.push(geo.node(from), REPO).await?;
    geo.wait_known(reader, &blob, REPO, WITHIN).await?;
    // The whole blob would take ten seconds.
    geo.set_all("rate=200mbit")?;

    let url = format!("http://{}/v2/{REPO}/blobs/{}", geo.node(reader).registry, blob.digest);
    let before = geo.bytes_into("ap-south").await?;
    let started = Instant::now();
    let mut times = Vec::new();
    for _ in 0..RANGES {
        let start = rng.random_range(0..blob.size() - MIB);
        let request_started = Instant::now();
        let response =
            http_client().get(&url).header("Range", format!("bytes={start}-{}", start + MIB - 1)).send().await?;
        assert_eq!(response.status(), 206);
        assert_eq!(
            response.headers()["content-range"],
            format!("bytes {start}-{}/{}", start + MIB - 1, blob.size()).as_str()
        );
        let bytes = response.bytes().await?;
        times.push(request_started.elapsed());
        assert!(bytes == blob.bytes(start..start + MIB), "wrong bytes at {start}");
    }
    let elapsed = started.elapsed();
    let each = (geo.bytes_into("ap-south").await? - before) / u64::from(RANGES);
    let ms: Vec<_> = times.iter().map(Duration::as_millis).collect();
    eprintln!(
        "{RANGES} ranges of 1 MiB in {ms:?} ms, each {:.2} MiB of WAN, {elapsed:?} in all",
        each as f64 / MIB as f64
    );
    // The whole chunks at both ends, headers, and the checksum table.
    assert!(each < MIB * 8 / 5, "a range of 1 MiB cost {each} bytes");
    times.sort();
    assert!(times[times.len() / 2] < RTT * ROUND_TRIPS, "{ms:?} ms");
    assert!(!holders(&geo, &blob).contains(&reader), "the node stored the whole blob");
    geo.down().await
}

/// Number of bytes that a client reads of each range before it disconnects.
const PIECE: u64 = 8 * MIB;
const CLIENTS: usize = 32;

/// Reads a piece like containerd with parallel fetches: it requests everything up to the end, and disconnects early.
async fn read_piece(url: &str, blob: &LargeBlob, start: u64) -> Result<()> {
    let mut response = http_client().get(url).header("Range", format!("bytes={start}-")).send().await?;
    if response.status() != 206 {
        return Err(format!("the range from {start} on got {}: {}", response.status(), response.text().await?).into());
    }
    let length = usize::try_from(PIECE.min(blob.size() - start))?;
    let mut piece = Vec::with_capacity(length);
    while piece.len() < length {
        piece.extend_from_slice(
            &response.chunk().await?.ok_or_else(|| format!("the range from {start} on ended early"))?,
        );
    }
    assert!(piece == blob.bytes(start..start + piece.len() as u64), "wrong bytes from {start} on");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn parallel_ranges_of_a_cold_layer_cross_the_wan_only_once() -> Result<()> {
    if !tool::root_or_skip("parallel_ranges_of_a_cold_layer_cross_the_wan_only_once") {
        return Ok(());
    }
    // On a busy machine, late answers to pings would make the relay of the region suspect. The other node would then
    // fetch the layer, too, which is correct.
    let environment = vec![("PORTOLAN_CLUSTER_SUSPECT_PHI", "1000.0".to_owned())];
    let geo = Geo::start(geo::TWO, Plan { nodes_per_region: 2, environment, ..Plan::default() }).await?;
    let from = geo.nodes_of("eu-west")[0];
    // The settings require no copy there, so only the clients cause transfers.
    geo.set_repos(from, REPO, &json!({"regions": {"only": ["eu-west"]}})).await?;
    let blob = LargeBlob::new(seed(), SIZE_MIB);
    blob.push(geo.node(from), REPO).await?;
    let readers = geo.nodes_of("ap-south");
    for reader in &readers {
        geo.wait_known(*reader, &blob, REPO, WITHIN).await?;
    }
    let url = |node: usize| format!("http://{}/v2/{REPO}/blobs/{}", geo.node(node).registry, blob.digest);
    let (before, started) = (geo.bytes_into("ap-south").await?, Instant::now());
    let pieces = (0..blob.size()).step_by(usize::try_from(PIECE)?).enumerate();
    let pieces = pieces.map(|(index, start)| (url(readers[index % readers.len()]), start));
    futures::stream::iter(pieces)
        .map(|(url, start)| {
            let blob = &blob;
            async move { read_piece(&url, blob, start).await }
        })
        .buffer_unordered(CLIENTS)
        .try_collect::<()>()
        .await?;
    let crossed = geo.bytes_into("ap-south").await? - before;
    let times = crossed as f64 / blob.size() as f64;
    eprintln!("{SIZE_MIB} MiB in ranges by {CLIENTS} clients: {times:.3} times over the WAN, {:?}", started.elapsed());
    let fetched = fetched_from_other_regions(&geo, "ap-south").await?;
    assert!(times < 1.05, "the layer crossed {times:.3} times; bytes by node: {fetched:?}");
    geo.down().await
}
