//! Pulls over a link that is full, and pushes over one that is long.

use super::{MIB, WITHIN, seed};
use futures::future::try_join_all;
use portolan_test_kit::client::Registry;
use portolan_test_kit::geo::{self, Geo, Plan};
use portolan_test_kit::image::Image;
use portolan_test_kit::large_blob::LargeBlob;
use portolan_test_kit::wan::namespace;
use portolan_test_kit::{Result, tool, wait};
use serde_json::json;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const REPO: &str = "geo/slow";
const CALLS: &str = "portolan_peer_calls_total";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn layers_that_wait_behind_others_on_a_full_link_all_arrive() -> Result<()> {
    if !tool::root_or_skip("a full link") {
        return Ok(());
    }
    let geo = Geo::start(geo::TWO, Plan { nodes_per_region: 1, ..Plan::default() }).await?;
    let [holder, reader] = ["eu-west", "ap-south"].map(|region| geo.nodes_of(region)[0]);
    geo.set_repos(holder, REPO, &json!({"regions": {"only": ["eu-west"]}})).await?;
    let image = Image::seeded(seed(), &[800_000; 16]);
    geo.cluster.registry(holder).push(REPO, "v1", &image).await?;
    let client = Registry::new(&geo.node(reader).registry, Duration::from_secs(300));
    client.manifest(REPO, "v1").await?;

    // One chunk of each layer takes 16 s, which is longer than the timeouts of a read.
    geo.set_all("rate=2mbit")?;
    let before = geo.bytes_into("ap-south").await?;
    let digests: Vec<String> = image.layers.iter().map(|layer| layer.digest.to_string()).collect();
    try_join_all(digests.iter().map(|digest| client.blob(REPO, digest))).await?;

    let per_byte = (geo.bytes_into("ap-south").await? - before) as f64 / (16.0 * 800_000.0);
    eprintln!("bytes on the link per byte of the layers: {per_byte:.2}");
    // Usually 1.05. A connection whose ping waits too long loses the chunks that are on their way.
    assert!(per_byte < 1.6, "{per_byte}");
    geo.down().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_layers_reach_their_mirror_in_three_calls_over_one_connection() -> Result<()> {
    if !tool::root_or_skip("a long link") {
        return Ok(());
    }
    let geo = Geo::start(geo::THREE, Plan { nodes_per_region: 1, ..Plan::default() }).await?;
    let owner = geo.nodes_of("eu-west")[0];
    let settings = json!({"regions": {"only": ["eu-west", "us-east"]}, "ack": {"regions": 2, "copies": 1}});
    geo.set_repos(owner, REPO, &settings).await?;
    geo.set("eu-west", "us-east", "rtt=200ms")?;

    let seeds = AtomicU64::new(seed());
    let all_calls = async || geo.metrics(owner).await.map(|all| all.sum_with(CALLS, "write_mirror") as u64);
    let calls_of_upload = async || -> Result<u64> {
        let before = all_calls().await?;
        LargeBlob::new(seeds.fetch_add(1, Ordering::Relaxed), 20).push(geo.node(owner), REPO).await?;
        Ok(all_calls().await? - before)
    };

    // On a busy machine, a call may take so long that the next one shrinks.
    wait::until("an upload with three calls", 2 * WITHIN, async || match calls_of_upload().await {
        Ok(3) => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await?;

    assert_eq!(busy_connections(&geo, owner)?, 1, "the calls have used several connections");
    geo.down().await
}

/// The number of connections over which a node has sent at least a mebibyte.
fn busy_connections(geo: &Geo, node: usize) -> Result<usize> {
    let sockets = ["netns", "exec", &namespace::name(&geo.node(node).region), "ss", "--tcp", "--info"];
    let listing = String::from_utf8(Command::new("ip").args(sockets).output()?.stdout)?;
    let sent = listing.split_whitespace().filter_map(|word| word.strip_prefix("bytes_sent:")?.parse::<u64>().ok());
    Ok(sent.filter(|bytes| *bytes >= MIB).count())
}
