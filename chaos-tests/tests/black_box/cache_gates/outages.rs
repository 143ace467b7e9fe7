//! What a gated cache serves after restarts, outages, evictions, quarantines and restores.

use super::setup::{CHANGE_WITHIN, GatedCache, ManifestResponse, build, one_node, three_nodes};
use crate::backup::Place;
use crate::clients::skopeo::pull_and_compare;
use crate::clients::upstreams::origin::{OriginFault, until, words};
use crate::restore::{Machine, administer};
use crate::runbook::operator::set_clock;
use futures::future::try_join_all;
use portolan_chaos_tests::faults::clock;
use portolan_oci::Digest;
use portolan_test_kit::{Result, wait};
use reqwest::Method;
use serde_json::{Value, json};
use std::cell::Cell;
use std::path::Path;

/// Lets the images with these numbers pass a gate as `v1` of their repositories. Afterwards, no other image passes.
async fn serve_through_gate(cache: &GatedCache, images: &[(&str, u64)]) -> Result<()> {
    cache.run("gate set hub --caches all --min-age 1s").await?;
    for (repo, number) in images {
        let digest = cache.publish(&format!("{repo}:v1"), &build(*number)).await?;
        cache.wait_passed(&format!("hub/{repo}:v1"), digest).await?;
        pull_and_compare(&cache.cluster, 0, &format!("hub/{repo}:v1"), &build(*number)).await?;
    }
    cache.run("gate set hub --merge --min-age 90d").await.map(drop)
}

fn digest_of(number: u64) -> Digest {
    build(number).manifest.digest
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_resolver_and_a_restart_keep_the_dates_and_the_served_images() -> Result<()> {
    let Some(mut cache) = GatedCache::start(three_nodes(), &["skopeo"]).await? else { return Ok(()) };
    cache.run("upstream set hub --merge --via eu-west").await?;
    serve_through_gate(&cache, &[("app", 1)]).await?;
    let old = digest_of(1);
    let new = cache.publish("app:v1", &build(2)).await?;
    cache.wait_held("hub/app:v1", old, new).await?;

    // The message has the time at which the image reaches the age.
    let refusal = cache.verdict(&format!("hub/app@{new}")).await?;
    refusal.assert_refuses(&["minimum age of 90d at"]);
    let row = cache.withheld(new).await?;
    let first_seen = humantime::parse_rfc3339(row["first_seen_at"].as_str().ok_or(row.to_string())?)?;
    until("a later second", async || Ok(first_seen.elapsed()?.as_secs() >= 2)).await?;

    let assert_unchanged = async |cache: &GatedCache| {
        cache.wait_held("hub/app:v1", old, new).await?;
        for node in 0..3 {
            cache.pull_at(node, &format!("hub/app@{old}")).await?.assert_serves(old);
            cache.pull_at(node, &format!("hub/app@{new}")).await?.assert_refuses(&[&refusal.message]);
        }
        assert_eq!(cache.withheld(new).await?["first_seen_at"], row["first_seen_at"]);
        Result::Ok(())
    };
    cache.run("upstream set hub --merge --via us-east").await?;
    assert_unchanged(&cache).await?;
    cache.restart().await?;
    assert_unchanged(&cache).await?;

    cache.run("gate set hub --merge --min-age 1s").await?;
    cache.wait_moved("hub/app:v1", old, new).await?;
    cache.cluster.kill_all().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_the_upstream_or_a_leader_only_the_served_images_are_served() -> Result<()> {
    let Some(mut cache) = GatedCache::start(three_nodes(), &["skopeo"]).await? else { return Ok(()) };
    serve_through_gate(&cache, &[("app", 1)]).await?;
    cache.run("image wait hub/app:v1 --regions eu-west --timeout 60s").await?;
    let old = digest_of(1);
    let new = cache.publish("app:v1", &build(2)).await?;
    cache.wait_held("hub/app:v1", old, new).await?;

    let assert_only_old = async |cache: &GatedCache| {
        let by_digest = format!("hub/app@{old}");
        let withheld = format!("hub/app@{new}");
        let image = build(1);
        let ((), (), response) = tokio::try_join!(
            pull_and_compare(&cache.cluster, 0, "hub/app:v1", &image),
            pull_and_compare(&cache.cluster, 0, &by_digest, &image),
            cache.pull(&withheld),
        )?;
        assert!([403, 503].contains(&response.status), "{response:?}");
        Result::Ok(())
    };
    cache.proxy.fail("/v2/", OriginFault::Status(500));
    assert_only_old(&cache).await?;

    // The image is old enough now, but the upstream cannot confirm that it still has it.
    let row = cache.withheld(new).await?;
    let first_seen = humantime::parse_rfc3339(row["first_seen_at"].as_str().ok_or(row.to_string())?)?;
    cache.run("gate set hub --merge --min-age 1s").await?;
    until("the age", async || Ok(first_seen.elapsed()?.as_secs() >= 3)).await?;
    assert_only_old(&cache).await?;

    // The upstream could confirm it now, but no leader can record that the image was served.
    for node in [1, 2] {
        cache.cluster.kill(node).await?;
    }
    cache.proxy.heal();
    assert_only_old(&cache).await?;

    cache.cluster.restart(1)?;
    cache.wait_moved("hub/app:v1", old, new).await?;
    cache.cluster.kill_all().await
}

/// Lets five days pass, and waits until the cache has evicted all images.
async fn evict_all(cache: &mut GatedCache) -> Result<()> {
    cache.run("upstream set hub --merge --keep 20s").await?;
    cache.cluster.terminate(0).await?;
    set_clock(&cache.cluster, 0, &format!("+{}.000", 5 * 86_400))?;
    cache.cluster.restart(0)?;

    until("the eviction", async || {
        // The leap looks like a long stop, after which nothing is deleted by age.
        cache.run("gc run --end-wait --wait").await?;
        let catalog: Value = cache.cluster.registry(0).get("/v2/_catalog").await?.json().await?;
        if catalog["repositories"] == json!([]) { Ok(true) } else { Err(catalog.to_string().into()) }
    })
    .await?;
    cache.run("upstream set hub --merge --keep 30d").await.map(drop)
}

/// Starts a cache for [`evict_all`], unless a program is missing. The clock of its node is in this folder.
async fn start_evicting(clocks: &Path) -> Result<Option<GatedCache>> {
    if !clock::settable_or_skip("a gate and an eviction") {
        return Ok(None);
    }

    let mut options = one_node();
    options.environment.extend(clock::environment(clocks));
    options.environment.push(("PORTOLAN_DELETES_GC_INTERVAL_MS", "500".to_owned()));
    GatedCache::start(options, &["skopeo"]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unpulled_platform_is_evicted_with_its_index_and_passes_with_it_again() -> Result<()> {
    let clocks = tempfile::tempdir()?;
    let Some(mut cache) = start_evicting(clocks.path()).await? else { return Ok(()) };
    cache.run("gate set hub --caches all --min-age 1s").await?;
    let unpulled = build(1);
    let index = cache.publish_index("app:v1", &[(unpulled.clone(), "s390x")]).await?;
    cache.wait_passed("hub/app:v1", index).await?;

    let layer = format!("GET {}", unpulled.layers[0].digest);
    until("the request for the layer", async || Ok(cache.proxy.count(&layer) > 0)).await?;
    cache.run("gate set hub --merge --min-age 90d").await?;
    evict_all(&mut cache).await?;

    cache.verdict("hub/app:v1").await?.assert_serves(index);
    pull_and_compare(&cache.cluster, 0, &format!("hub/app@{}", digest_of(1)), &unpulled).await?;
    cache.cluster.kill_all().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_served_image_returns_after_its_deletion_or_eviction() -> Result<()> {
    let clocks = tempfile::tempdir()?;
    let Some(mut cache) = start_evicting(clocks.path()).await? else { return Ok(()) };

    let earlier = cache.publish("before-gate:v1", &build(0)).await?;
    pull_and_compare(&cache.cluster, 0, "hub/before-gate:v1", &build(0)).await?;
    serve_through_gate(&cache, &[("by-digest", 1), ("by-tag", 2), ("withdrawn", 3)]).await?;
    let returning = [
        (format!("hub/before-gate@{earlier}"), build(0)),
        (format!("hub/by-digest@{}", digest_of(1)), build(1)),
        ("hub/by-tag:v1".to_owned(), build(2)),
    ];

    for (name, _) in &returning[..2] {
        cache.run(&format!("image rm {name} --yes")).await?;
    }
    cache.run(&format!("image rm hub/by-tag@{} --yes", digest_of(2))).await?;
    cache.publish("by-tag:v1", &build(4)).await?;
    for (name, image) in &returning {
        pull_and_compare(&cache.cluster, 0, name, image).await?;
    }

    evict_all(&mut cache).await?;
    cache.publish("withdrawn:v1", &build(5)).await?;
    cache.withdraw("withdrawn", digest_of(3)).await?;
    for (name, image) in &returning {
        pull_and_compare(&cache.cluster, 0, name, image).await?;
    }
    // The upstream lacks the last image of this tag, so the tag counts as new.
    cache.verdict("hub/withdrawn:v1").await?.assert_refuses(&[&digest_of(5).to_string(), "minimum age"]);
    cache.cluster.kill_all().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pull_succeeds_while_its_cached_image_is_deleted() -> Result<()> {
    let Some(mut cache) = GatedCache::start(three_nodes(), &[]).await? else { return Ok(()) };
    let digest = cache.publish("app:v1", &build(1)).await?;
    cache.run("upstream set hub --merge --check 1h").await?;
    cache.run("gate set hub --caches moves --min-age 1h").await?;

    // A follower checks the tag, asks the leader for its state, and only then reads the tag.
    let follower = (cache.cluster.leader().await? + 1) % 3;
    for _ in 0..10 {
        cache.pull_at(follower, "hub/app:v1").await?.assert_serves(digest);

        let is_deleted = Cell::new(false);
        let delete = async {
            cache.cluster.registry(follower).delete_manifest("hub/app", &digest.to_string()).await?;
            is_deleted.set(true);
            Result::Ok(())
        };
        let pull = async |_| {
            while !is_deleted.get() {
                cache.pull_at(follower, "hub/app:v1").await?.assert_serves(digest);
            }
            Result::Ok(())
        };
        tokio::try_join!(delete, try_join_all((0..8).map(&pull)))?;
    }
    cache.cluster.kill_all().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_override_moves_a_tag_from_a_quarantined_image_to_its_young_fix() -> Result<()> {
    let Some(mut cache) = GatedCache::start(one_node(), &["skopeo"]).await? else { return Ok(()) };
    // With the usual interval, only the override can end what the node remembers about the tag.
    cache.run("upstream set hub --merge --check 5m").await?;

    for (repo, mode) in [("first", "moves"), ("second", "all")] {
        let tag = format!("hub/{repo}:v1");
        let old = cache.publish(&format!("{repo}:v1"), &build(1)).await?;
        cache.pull(&tag).await?.assert_serves(old);
        cache.run(&format!("gate set hub --caches {mode} --min-age 1h")).await?;
        let fix = cache.publish(&format!("{repo}:v1"), &build(2)).await?;
        // New settings end the interval.
        cache.run("upstream set hub --merge --check 5m").await?;
        cache.wait_held(&tag, old, fix).await?;

        cache.run(&format!("image quarantine hub/{repo}@{old} --reason malware --yes")).await?;
        cache.head_and_pull(0, &tag).await?.assert_refuses(&["quarantined", "malware"]);

        cache.run(&format!("gate override hub/{repo}@{fix} --reason INC-42")).await?;
        let is_moved = |response: &ManifestResponse| response.serves(fix);
        let moving = cache.pull_until(&tag, |response| response.message.contains("quarantined"), is_moved);
        tokio::time::timeout(CHANGE_WITHIN / 4, moving).await.map_err(|_| format!("{tag} has not moved"))??;
        pull_and_compare(&cache.cluster, 0, &tag, &build(2)).await?;
        cache.pull(&format!("hub/{repo}@{old}")).await?.assert_refuses(&["quarantined"]);
    }
    cache.cluster.kill_all().await
}

/// Waits until the status of a restored cluster has the warning `gate_suspended`, or until it lacks it.
async fn wait_suspended(machine: &Machine, is_expected: bool) -> Result<()> {
    let issues = async || {
        let mut status: Value = machine.registry().get("/api/v1/cluster").await?.json().await?;
        Result::Ok(serde_json::from_value::<Vec<Value>>(status["issues"].take())?)
    };
    wait::until("the status", CHANGE_WITHIN, async || match issues().await {
        Ok(issues) if issues.iter().any(|issue| issue["name"] == "gate_suspended") == is_expected => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_restore_all_acts_as_moves_until_the_gate_is_set_again() -> Result<()> {
    let Some(mut cache) = GatedCache::start(one_node(), &["skopeo"]).await? else { return Ok(()) };
    serve_through_gate(&cache, &[("app", 1)]).await?;
    let waiting = cache.publish("waiting:v1", &build(2)).await?;
    cache.verdict("hub/waiting:v1").await?.assert_refuses(&["minimum age"]);
    let root = tempfile::tempdir()?;
    let place = Place::folder(&root.path().join("backup"));
    place.back_up(&cache.cluster, &["--same-disk"]).await?.success_output()?;

    // The backup knows the first of these images as withheld, and the second one not at all.
    serve_through_gate(&cache, &[("waiting", 2), ("later", 3)]).await?;
    cache.cluster.kill_all().await?;
    let mut machine = Machine::new(root.path(), "eu1")?;
    machine.restore(&place, &[]).await?.success_output()?;
    machine.start().await?;
    let address = &machine.addresses[0];
    let pull = async |name: &str| ManifestResponse::request(Method::GET, address, name).await;

    wait_suspended(&machine, true).await?;
    cache.publish("app:v1", &build(4)).await?;
    let served = [
        ("hub/app:v1".to_owned(), digest_of(1)),
        (format!("hub/waiting@{waiting}"), waiting),
        ("hub/later:v1".to_owned(), digest_of(3)),
    ];
    for (name, digest) in &served {
        pull(name).await?.assert_serves(*digest);
    }

    administer(address, &machine.folder, &words("gate set hub --merge")).await?;
    wait_suspended(&machine, false).await?;
    cache.publish("new:v1", &build(5)).await?;
    pull("hub/new:v1").await?.assert_refuses(&["minimum age of 90d"]);
    for (name, digest) in &served {
        pull(name).await?.assert_serves(*digest);
    }
    Ok(())
}
