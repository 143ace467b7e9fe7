//! The clock of a node is years ahead. By this clock, all grace periods are over, and all retention rules apply.

use portolan_chaos_tests::fault::Fault;
use portolan_chaos_tests::faults::{World, clock};
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::{self, Image};
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::{Result, seed, wait};
use serde_json::json;
use std::time::Duration;

const REPO: &str = "clock/app";
/// Time limit for each step, on a busy machine.
const WITHIN: Duration = Duration::from_secs(90);
/// A node with a correct clock.
const RIGHT: usize = 0;
/// The node with the wrong clock, `us-east-1`.
const WRONG: usize = 1;

/// Makes a node the leader. Then both nodes collect garbage, and must find none.
async fn collect_under(cluster: &Cluster, leader: usize) -> Result<()> {
    let name = &cluster.nodes()[leader].name;
    wait::until("the transfer of the leadership", WITHIN, async || {
        let moved = cluster.portolan(leader, &["cluster", "transfer-leader", name]).await;
        moved.map(drop).map_err(|error| error.to_string())
    })
    .await?;
    for node in [RIGHT, WRONG] {
        let round = cluster.portolan(node, &["gc", "run", "--wait"]).await?;
        for removed in ["expired_tags", "expired_images", "removed_images", "freed_blobs"] {
            assert_eq!(round[removed], json!(0), "node {node}, while {name} leads: {round}");
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clock_that_is_years_ahead_deletes_nothing() -> Result<()> {
    if !clock::settable_or_skip("a clock that is years ahead") {
        return Ok(());
    }

    let clocks = tempfile::tempdir()?;
    let mut environment = clock::environment(clocks.path());
    let intervals =
        ["PORTOLAN_DELETES_GC_INTERVAL_MS", "PORTOLAN_REPLICATION_RECLAIM_MS", "PORTOLAN_CLUSTER_STAMP_INTERVAL_MS"];
    environment.extend(intervals.map(|name| (name, "500".to_owned())));
    let mut cluster = Cluster::start(Options { environment, ..Options::default() }).await?;
    let rules = json!({"retention": ["expire * older 30d", "untagged 30d"]});
    cluster.set_lifecycle(RIGHT, "", &rules).await?;
    let [kept, deleted, unfinished] = [1, 2, 3].map(|number| Image::seeded(number, &[10_000]));
    let registry = cluster.registry(RIGHT);
    registry.push(REPO, "kept", &kept).await?;
    registry.push(REPO, "deleted", &deleted).await?;
    let url = format!("http://{}/v2/{REPO}/manifests/{}", cluster.nodes()[RIGHT].registry, deleted.manifest.digest);
    http_client().delete(url).timeout(WITHIN).send().await?.error_for_status()?;
    for blob in unfinished.blobs() {
        registry.push_blob(REPO, blob).await?;
    }

    let mut world = World::new(&mut cluster, None, seed()).await?;
    let mut ahead = "clock us-east-1 +10years".parse::<Fault>()?.inject(&mut world).await?;
    assert!(ahead.node_errors().is_empty(), "{:?}", ahead.node_errors());
    for leader in [WRONG, RIGHT, WRONG] {
        collect_under(world.cluster, leader).await?;
    }
    // At first, a new process knows no other clock than its own.
    let mut restart = "restart us-east-1".parse::<Fault>()?.inject(&mut world).await?;
    restart.heal(&mut world).await?;
    collect_under(world.cluster, WRONG).await?;
    ahead.heal(&mut world).await?;
    collect_under(world.cluster, RIGHT).await?;

    let manifest = &unfinished.manifest;
    registry.push_manifest(REPO, "finished", image::MANIFEST, manifest).await?;
    let restored = cluster.portolan(RIGHT, &["gc", "restore", &format!("{REPO}:deleted")]).await?;
    assert_eq!(restored["restored"][0]["tags"], json!(["deleted"]), "{restored}");
    for node in 0..cluster.nodes().len() {
        for (tag, image) in [("kept", &kept), ("deleted", &deleted), ("finished", &unfinished)] {
            cluster.registry(node).pull_and_compare(REPO, tag, image).await?;
        }
    }
    cluster.stop().await?;
    Ok(())
}
