//! The platforms that no client has pulled, of a tag that a gate may keep at its image.

use super::setup::{CHANGE_WITHIN, GatedCache, build, three_nodes};
use crate::clients::skopeo::{compare, reference};
use crate::clients::upstreams::origin::{OriginFault, until};
use futures::future::try_join_all;
use portolan_test_kit::image::Image;
use portolan_test_kit::tool::Home;
use portolan_test_kit::{Result, wait};

/// Pulls `hub/app:v1` for an architecture with skopeo, and compares the result.
async fn pull_for(cache: &GatedCache, node: usize, (image, architecture): &(Image, &str)) -> Result<()> {
    let home = Home::new()?;
    let source = reference(&cache.cluster, node, "hub/app:v1");
    home.run("skopeo", &["--override-arch", architecture, "copy", "--src-tls-verify=false", &source, "dir:pulled"])
        .await?;
    compare(&home.path().join("pulled"), image)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_platform_of_a_held_tag_stays_pullable_after_its_publisher_deletes_it() -> Result<()> {
    let Some(mut cache) = GatedCache::start(three_nodes(), &["skopeo"]).await? else { return Ok(()) };
    cache.run("gate set hub --caches moves --min-age 1h").await?;
    let platforms = [(build(1), "amd64"), (build(2), "arm64"), (build(3), "s390x")];
    let old = cache.publish_index("app:v1", &platforms).await?;
    pull_for(&cache, 0, &platforms[0]).await?;

    // A request to the cache would fetch the platform, so the test counts the requests at the upstream.
    wait::until("the other platforms", CHANGE_WITHIN, async || {
        let is_requested = |(image, _): &(Image, &str)| cache.proxy.count(&format!("GET {}", image.config.digest)) > 0;
        platforms.iter().all(is_requested).then_some(()).ok_or("not requested".to_owned())
    })
    .await?;

    let new = cache.publish_index("app:v1", &[(build(4), "amd64"), (build(5), "arm64"), (build(6), "s390x")]).await?;
    cache.withdraw("app", old).await?;
    for (image, _) in &platforms {
        cache.withdraw("app", image.manifest.digest).await?;
    }
    cache.wait_held("hub/app:v1", old, new).await?;

    for (node, platform) in platforms.iter().enumerate() {
        pull_for(&cache, node, platform).await?;
    }
    cache.cluster.kill_all().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_next_resolver_stores_the_platform_that_a_dead_one_was_fetching() -> Result<()> {
    let Some(mut cache) = GatedCache::start(three_nodes(), &[]).await? else { return Ok(()) };
    cache.run("gate set hub --caches moves --min-age 1h").await?;
    let image = build(1);
    let index = cache.publish_index("app:v1", &[(image.clone(), "s390x")]).await?;

    let platform = format!("manifests/{}", image.manifest.digest);
    cache.proxy.fail(&platform, OriginFault::Hang);
    cache.pull("hub/app:v1").await?.assert_serves(index);
    until("the request for the platform", async || Ok(cache.proxy.count(&platform) > 0)).await?;

    // Only the resolver fetches manifests.
    let requests = try_join_all((0..3).map(|node| cache.requests_of(node))).await?;
    let (resolver, _) = requests.iter().enumerate().max_by(|one, other| one.1.total_cmp(other.1)).ok_or("no node")?;
    cache.cluster.kill(resolver).await?;
    cache.proxy.heal();

    let layer = format!("GET {}", image.layers[0].digest);
    until("the request for its layer", async || Ok(cache.proxy.count(&layer) > 0)).await?;
    cache.cluster.kill_all().await
}
