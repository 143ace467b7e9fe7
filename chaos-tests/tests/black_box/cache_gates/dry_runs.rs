//! The dry runs that have to ask the upstream of a gated cache.

use super::setup::{GatedCache, build, three_nodes};
use crate::clients::upstreams::origin::assert_fails;
use portolan_test_kit::Result;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_outside_via_does_not_connect_to_the_upstream_for_a_dry_run() -> Result<()> {
    let Some(mut cache) = GatedCache::start(three_nodes(), &[]).await? else { return Ok(()) };
    // The commands go to the first node.
    cache.run(&format!("upstream set hub --merge --via {}", cache.cluster.nodes()[1].region)).await?;
    cache.run("gate set hub --caches moves --min-age 1h").await?;
    let digest = cache.publish("app:v1", &build(1)).await?;
    let unpublished = build(2).manifest.digest;
    let before = cache.requests_of(0).await?;

    let overridden = cache.run(&format!("gate override hub/app@{digest} --reason fix --dry-run")).await?;
    assert!(overridden.contains("would pass the gate of hub"), "{overridden}");
    let refused = cache.run(&format!("gate override hub/app@{unpublished} --reason fix --dry-run")).await;
    assert_fails(refused, &unpublished.to_string());

    let promoted = cache.run("image promote hub/app:v1 prod/app:v1 --dry-run --json").await?;
    assert!(promoted.contains(&digest.to_string()), "{promoted}");

    assert!(cache.requests_of(1).await? > 0.0);
    assert!(cache.requests_of(0).await? <= before, "the first node has sent a request");
    cache.cluster.kill_all().await
}
