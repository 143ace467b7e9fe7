//! What a gate adds to the pull of an image that the cache has served.

use super::setup::{CHANGE_WITHIN, GatedCache, build, three_nodes};
use portolan_test_kit::{Result, wait};

/// The calls of a node to its peers, and the log entries that it has applied.
async fn counters(cache: &GatedCache, node: usize) -> Result<[f64; 2]> {
    let metrics = cache.cluster.metrics(node).await?;
    Ok(["portolan_peer_calls_total", "portolan_raft_applied_entries_total"].map(|name| metrics.sum(name)))
}

/// The least that one of twenty pulls adds to each of the [`counters`]. Work in the background only ever adds more.
async fn cost_of_pull(cache: &GatedCache, node: usize, name: &str) -> Result<[f64; 2]> {
    let mut least = [f64::MAX; 2];
    for _ in 0..20 {
        let before = counters(cache, node).await?;
        let response = cache.pull_at(node, name).await?;
        assert_eq!(response.status, 200, "{name}: {response:?}");

        let after = counters(cache, node).await?;
        least = [0, 1].map(|counter| least[counter].min(after[counter] - before[counter]));
    }
    Ok(least)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gate_adds_no_round_trip_and_no_log_entry_to_the_pull_of_a_served_image() -> Result<()> {
    let Some(mut cache) = GatedCache::start(three_nodes(), &[]).await? else { return Ok(()) };
    cache.run("upstream set hub --merge --check 1h").await?;
    cache.run(&format!("upstream set ungated --url http://{} --check 1h", cache.proxy.address)).await?;
    cache.run("gate set hub --caches all --min-age 1s").await?;

    let digest = cache.publish("app:v1", &build(1)).await?;
    cache.wait_passed("hub/app:v1", digest).await?;
    cache.run("gate set hub --merge --min-age 1h").await?;

    let follower = (cache.cluster.leader().await? + 1) % 3;
    for image in ["app:v1".to_owned(), format!("app@{digest}")] {
        let [usual_calls, _] = cost_of_pull(&cache, follower, &format!("ungated/{image}")).await?;

        wait::until(
            &format!("a pull of {image} with {usual_calls} calls"),
            CHANGE_WITHIN,
            async || match cost_of_pull(&cache, follower, &format!("hub/{image}")).await {
                Ok([calls, entries]) if calls <= usual_calls && entries < 1.0 => Ok(()),
                other => Err(format!("calls and log entries: {other:?}")),
            },
        )
        .await?;
    }
    cache.cluster.kill_all().await
}
