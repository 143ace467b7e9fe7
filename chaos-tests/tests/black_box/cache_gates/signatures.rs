//! Gates that require a signature of cosign.

use super::setup::{GatedCache, build, one_node, three_nodes};
use crate::clients::cosign::{SIGN, cosign, home_with_keys};
use crate::clients::skopeo::pull_and_compare;
use crate::scanning::fixtures::{assert_fails, push, total};
use futures::future::try_join_all;
use portolan_test_kit::Result;
use portolan_test_kit::tool::Home;
use std::time::Instant;

const UNSIGNED: &str = "no signature by \"vendor\"";
/// The longest time for which a cache remembers a refusal.
const REMEMBERED_SECONDS: u64 = 30;

/// Makes a new key the signer `vendor` of all repositories, and returns the folder with the key.
async fn add_vendor(cache: &GatedCache) -> Result<Home> {
    let home = home_with_keys().await?;
    cache.run(&format!("signer set / vendor --key {}", home.path().join("cosign.pub").display())).await?;
    Ok(home)
}

async fn sign(vendor: &Home, registry: &str, name: &str) -> Result<()> {
    cosign(vendor, &[&["sign"], &SIGN[..]].concat(), &format!("{registry}/{name}")).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_signature_of_an_index_covers_its_platforms_and_a_removed_signer_stops_no_pull() -> Result<()> {
    let Some(mut cache) = GatedCache::start(three_nodes(), &["cosign", "skopeo"]).await? else { return Ok(()) };
    let vendor = add_vendor(&cache).await?;
    cache.run("gate set hub --caches all --signed-by vendor").await?;
    let platforms = [(build(1), "amd64"), (build(2), "arm64"), (build(3), "s390x")];
    let [amd64, arm64, s390x] = platforms.each_ref().map(|(image, _)| image.manifest.digest);
    let index = cache.publish_index("app:v1", &platforms).await?;

    let names = ["hub/app:v1".to_owned(), format!("hub/app@{index}"), format!("hub/app@{amd64}")];
    for node in 0..3 {
        for name in &names {
            cache.head_and_pull(node, name).await?.assert_refuses(&[UNSIGNED]);
        }
    }

    sign(&vendor, &cache.origin.address, "app:v1").await?;
    cache.wait_passed("hub/app:v1", index).await?;
    pull_and_compare(&cache.cluster, 1, &names[2], &platforms[0].0).await?;
    pull_and_compare(&cache.cluster, 2, &format!("hub/app@{arm64}"), &platforms[1].0).await?;
    assert_eq!(cache.proxy.count(&s390x.to_string()), 0, "no client needs this platform");

    let unsigned = cache.publish_index("app:v1", &[(build(4), "amd64")]).await?;
    cache.wait_held("hub/app:v1", index, unsigned).await?;

    cache.run("signer rm / vendor").await?;
    cache.wait_listed_by_check("hub/app", "vendor").await?;
    for node in 0..3 {
        for (name, digest) in names.iter().zip([index, index, amd64]) {
            cache.head_and_pull(node, name).await?.assert_serves(digest);
        }
        cache.head_and_pull(node, &format!("hub/app@{unsigned}")).await?.assert_refuses(&["is withheld"]);
    }
    cache.cluster.kill_all().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pipeline_reads_and_signs_its_pushed_image_below_a_gate_for_caches() -> Result<()> {
    let Some(mut cache) = GatedCache::start(one_node(), &["cosign", "skopeo"]).await? else { return Ok(()) };
    let vendor = add_vendor(&cache).await?;
    let image = build(1);
    let by_digest = format!("team/app@{}", image.manifest.digest);
    cache.run("gate set / --caches all --min-age 1h --signed-by vendor").await?;

    assert_fails(push(&cache.cluster, "team/app:v1", &image).await, &["has no signature"]);
    pull_and_compare(&cache.cluster, 0, &by_digest, &image).await?;
    sign(&vendor, &cache.cluster.nodes()[0].registry, &by_digest).await?;
    push(&cache.cluster, "team/app:v1", &image).await?;
    pull_and_compare(&cache.cluster, 0, "team/app:v1", &image).await?;

    // The same gate withholds the same image in the cache.
    cache.publish("app:v1", &image).await?;
    cache.verdict("hub/app:v1").await?.assert_refuses(&["minimum age", UNSIGNED]);
    cache.cluster.kill_all().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_promotion_from_the_cache_gets_what_a_pull_gets() -> Result<()> {
    let Some(mut cache) = GatedCache::start(one_node(), &["cosign", "skopeo"]).await? else { return Ok(()) };
    let vendor = add_vendor(&cache).await?;
    let images = [1, 2].map(build);
    cache.run("gate set hub --caches all --signed-by vendor").await?;

    let first = cache.publish("app:v1", &images[0]).await?;
    for source in ["hub/app:v1".to_owned(), format!("hub/app@{first}")] {
        assert_fails(cache.run(&format!("image promote {source} prod/app:v1")).await, &["is withheld", UNSIGNED]);
    }
    assert_eq!(cache.pull(&format!("prod/app@{first}")).await?.status, 404);

    sign(&vendor, &cache.origin.address, "app:v1").await?;
    cache.run("image promote hub/app:v1 prod/app:v1").await?;
    pull_and_compare(&cache.cluster, 0, "prod/app:v1", &images[0]).await?;

    let second = cache.publish("app:v1", &images[1]).await?;
    cache.run("image promote hub/app:v1 prod/app:v2").await?;
    pull_and_compare(&cache.cluster, 0, "prod/app:v2", &images[0]).await?;
    assert_fails(cache.run(&format!("image promote hub/app@{second} prod/app:v3")).await, &["is withheld"]);
    cache.cluster.kill_all().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fifty_refused_pulls_at_three_nodes_cost_the_upstream_one_lookup() -> Result<()> {
    let Some(mut cache) = GatedCache::start(three_nodes(), &["cosign"]).await? else { return Ok(()) };
    add_vendor(&cache).await?;
    cache.run("upstream set hub --merge --check 5m").await?;

    let cases = [("--min-age 1h", "minimum age"), ("--signed-by vendor", UNSIGNED)];
    let cases = cases.into_iter().flat_map(|case| [(case, true), (case, false)]);
    for (number, ((gate, reason), is_by_tag)) in cases.enumerate() {
        cache.run(&format!("gate set hub --replace --caches all {gate}")).await?;
        let repo = format!("app-{number}");
        let digest = cache.publish(&format!("{repo}:v1"), &build(number as u64)).await?;
        let name = if is_by_tag { format!("hub/{repo}:v1") } else { format!("hub/{repo}@{digest}") };
        // The layers of the first request may still arrive.
        let requests = || ["manifests", "referrers", "tags"].map(|kind| cache.proxy.count(&format!("/{repo}/{kind}/")));

        let began = Instant::now();
        cache.verdict(&name).await?.assert_refuses(&[reason]);
        let first = requests();
        for response in try_join_all((0..50).map(|pull| cache.pull_at(pull % 3, &name))).await? {
            response.assert_refuses(&[reason]);
        }

        let lookups = 1 + usize::try_from(began.elapsed().as_secs() / REMEMBERED_SECONDS)?;
        let all = requests();
        assert!(first[0] > 0, "{name}: the proxy has seen no request");
        assert!(all.iter().zip(first).all(|(all, first)| *all <= lookups * first), "{name}: {first:?}, then {all:?}");
    }

    let refused = total(&cache.cluster, "portolan_gate_decisions_total", "result=\"refused\"").await?;
    assert!(refused >= 4.0, "{refused} refusals are counted");
    // A refusal is no failure of the upstream.
    let upstreams = cache.run("upstream ls").await?;
    assert!(!upstreams.contains("is withheld"), "{upstreams}");
    cache.cluster.kill_all().await
}
