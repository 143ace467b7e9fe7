//! Measures what reads and copies across regions cost the nodes: CPU time, connections, calls and bytes.

use super::plan::GeoPlan;
use crate::compare::bench::Bench;
use crate::compare::outcome::Better;
use futures::{StreamExt, TryStreamExt, stream};
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::geo::{self, Geo, Plan};
use portolan_test_kit::image::{Blob, Image};
use portolan_test_kit::{Result, process, wait};
use serde_json::json;
use std::time::Duration;
use tokio::time::sleep;

const SCENARIO: &str = "wan-costs";
const WITHIN: Duration = Duration::from_secs(120);
const READS: u32 = 50_000;
const SMALL_BLOBS: u32 = 2_000;
const SMALL_BYTES: u32 = 10 << 10;

/// Takes all measurements.
///
/// # Errors
/// A cluster fails.
pub async fn run(bench: &mut Bench<GeoPlan>) -> Result<()> {
    leased_reads(bench).await?;
    connections(bench).await?;
    copies(bench).await
}

async fn leased_reads(bench: &mut Bench<GeoPlan>) -> Result<()> {
    let note = "CPU time of the node for each read of one tag by 32 clients. The two clusters alternate.";
    let chart = bench.chart(SCENARIO, "Tag reads", ("µs", Better::Lower), note);
    let single = Cluster::start(Options { regions: vec!["solo"], ..Options::default() }).await?;
    let three = Cluster::start(Options::default()).await?;
    three.set_repos(0, "app", &json!({"tag_reads": "local"})).await?;
    for (name, cluster, at) in [("single node", &single, 0), ("leased", &three, 2)].repeat(3 * bench.plan.repetitions) {
        let (client, pid) = (cluster.registry(at), cluster.nodes()[at].pid);
        client.push("app", "v1", &Image::seeded(1, &[100])).await?;
        let before = process::cpu_seconds(pid)?;
        stream::iter(0..READS)
            .map(Ok)
            .try_for_each_concurrent(32, async |_| client.manifest("app", "v1").await.map(drop))
            .await?;
        bench.add_value(chart, "CPU time", name, (process::cpu_seconds(pid)? - before) * 1e6 / f64::from(READS));
    }
    Ok(())
}

async fn sum(cluster: &Cluster, metric: &str) -> Result<f64> {
    let all = futures::future::try_join_all(cluster.running().into_iter().map(|at| cluster.metrics(at))).await?;
    Ok(all.iter().map(|metrics| metrics.sum(metric)).sum())
}

async fn connections(bench: &mut Bench<GeoPlan>) -> Result<()> {
    let note = "Three regions. The connections of the start have closed.";
    let chart = bench.chart(SCENARIO, "Idle connections", ("connections", Better::Lower), note);
    for nodes_per_region in [1, 3, 9] {
        let environment =
            vec![("PORTOLAN_PEER_IDLE_TIMEOUT_MS", "5s".to_owned()), ("PORTOLAN_CLUSTER_PROFILE", "wan".to_owned())];
        let mut cluster = Cluster::start(Options { nodes_per_region, environment, ..Options::default() }).await?;
        sleep(Duration::from_secs(12)).await;
        let open = sum(&cluster, "portolan_peer_connections").await?;
        bench.add_value(chart, "between all nodes", &format!("{} nodes", 3 * nodes_per_region), open);
        cluster.kill_all().await?;
    }
    Ok(())
}

async fn copies(bench: &mut Bench<GeoPlan>) -> Result<()> {
    let note = "A region pulls a blob for 30 s that no policy places there (`surplus_keep_ms` 5 s). Then the policy \
                sends it 2,000 blobs of 10 KiB.";
    let chart = bench.chart(SCENARIO, "Copies", ("", Better::Lower), note);
    let environment = vec![
        ("PORTOLAN_REPLICATION_SURPLUS_KEEP_MS", "5s".to_owned()),
        ("PORTOLAN_REPLICATION_RECLAIM_MS", "1s".to_owned()),
    ];
    let geo = Geo::start(geo::TWO, Plan { nodes_per_region: 1, environment, ..Plan::default() }).await?;
    let (near, far) = (geo.cluster.registry(0), &geo.node(1).region);
    geo.set_repos(0, "", &json!({"regions": {"only": [geo.node(0).region]}})).await?;
    let pulled = Blob::new(vec![1; 1 << 20]);
    near.push_blob("pulled", &pulled).await?;
    let small = |number: u32| Blob::new(number.to_be_bytes().repeat(SMALL_BYTES as usize / 4));
    stream::iter(0..SMALL_BLOBS)
        .map(Ok)
        .try_for_each_concurrent(64, async |number| near.push_blob("small", &small(number)).await)
        .await?;
    for _ in 0..30 {
        geo.cluster.registry(1).blob("pulled", &pulled.digest.to_string()).await?;
        sleep(Duration::from_secs(1)).await;
    }
    let (before, bytes) = (geo.metrics(1).await?, geo.bytes_into(far).await?);
    bench.add_value(chart, "pulled blob", "transfers", before.sum("portolan_replication_fetches_total"));
    geo.set_repos(0, "small", &json!({"regions": "all"})).await?;
    let after = wait::until("the copies", WITHIN, async || {
        let (metrics, name) =
            (geo.metrics(1).await.map_err(|error| error.to_string())?, "portolan_replication_copies_total");
        let copies = metrics.sum(name) - before.sum(name);
        if copies >= SMALL_BLOBS.into() { Ok(metrics) } else { Err(copies.to_string()) }
    })
    .await?;
    let rise = |name, label| after.sum_with(name, label) - before.sum_with(name, label);
    bench.add_value(chart, "small blobs", "calls", rise("portolan_peer_calls_total", "call=\"read_many\""));
    bench.add_value(chart, "small blobs", "log entries", rise("portolan_raft_applied_entries_total", ""));
    let bytes = (geo.bytes_into(far).await? - bytes) as f64 / f64::from(SMALL_BLOBS * SMALL_BYTES);
    bench.add_value(chart, "small blobs", "WAN bytes per byte", bytes);
    geo.down().await
}
