//! What a hub knows about its sites, and what it shows them.

use super::{APP, Fleet, has_error};
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::Image;
use portolan_test_kit::site::{CAUGHT_UP_WITHIN, FLEET, Site, eventually};
use portolan_test_kit::{Result, tool};
use reqwest::Method;
use serde_json::{Value, json};
use std::path::Path;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pull_at_an_offline_site_counts_at_the_hub_but_a_fetch_does_not() -> Result<()> {
    let mut fleet = Fleet::start(&[]).await?;
    // Nodes report their pulls more often with a short rule.
    fleet.hub.set_lifecycle(0, "other", &json!({"retention": ["expire * unused 8s"]})).await?;
    let (pulled, _) = (fleet.deliver("pulled").await?, fleet.deliver("fetched").await?);
    fleet.site.set_offline(true);
    fleet.site.client.pull_and_compare(APP, "pulled", &pulled).await?;
    let is_pulled = async |cluster: &Cluster, tag: &str| -> Result<bool> {
        let path = format!("quarantine?image={APP}:{tag}&dry_run=true");
        let (_, preview) = cluster.request(0, Method::PUT, &path, Some(&json!({"reason": "a look"}))).await?;
        Ok(serde_json::from_str::<Value>(&preview)?["images"][0]["pulled_at"].is_string())
    };
    let wait_pulled = async |cluster: &Cluster| {
        eventually("the pull", async || Ok(is_pulled(cluster, "pulled").await?.then_some(()).ok_or("none")?)).await
    };
    wait_pulled(&fleet.site.cluster).await?;
    fleet.site.crash().await?;
    fleet.site.set_offline(false);
    wait_pulled(&fleet.hub).await?;
    assert!(!is_pulled(&fleet.hub, "fetched").await?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_inventory_needs_the_whole_prefix_and_two_sites_cannot_pass_for_one() -> Result<()> {
    let fleet = Fleet::start(&["--only", "app"]).await?;
    fleet.deliver("v1").await?;
    let robot = fleet.hub.registry(0).with_login("twin", &fleet.hub.add_robot(0, "twin", APP, "reader").await?);
    let ask = async |body: Value| robot.admin(Method::POST, "inventory", Some(&body)).await;
    for prefix in ["", FLEET, "fleet/web"] {
        assert_eq!(ask(json!({ "prefix": prefix })).await?.status(), 403, "{prefix}");
    }
    let first: Value = ask(json!({"prefix": APP, "of_a_later_version": 1})).await?.json().await?;
    assert_eq!([&first["complete"], &first["repositories"][0]["tags"][0]["tag"]], [&json!(true), &json!("v1")]);
    fleet.push("fleet/web", "v1", 100).await?;
    fleet.at_hub("site ls").await?;
    let next: Value = ask(json!({"prefix": APP, "after": first["cursor"], "wait": 1})).await?.json().await?;
    assert_eq!([&next["cursor"], &next["repositories"]], [&first["cursor"], &json!([])]);
    assert_eq!(ask(json!({"prefix": APP, "report": {"pulled": vec!["x"; 1_025]}})).await?.status(), 400);

    fleet.site.set_offline(true);
    fleet.at_hub("site rm ship").await?;
    eventually("two clusters", async || {
        for cluster in ["one", "other"] {
            ask(json!({"prefix": APP, "report": {"cluster": cluster, "done": first["cursor"]}})).await?;
        }
        let list: Value = robot.get("/api/v1/sites?image=fleet/app:v1").await?.json().await?;
        let is_shown = has_error(&list["sites"][0], "several clusters") && list["sites"][0]["has_image"] == false;
        if is_shown { Ok(()) } else { Err(list.to_string().into()) }
    })
    .await?;
    eventually("a warning", async || {
        let status = fleet.admin.get("/api/v1/cluster").await?.text().await?;
        if status.contains("site_failing") { Ok(()) } else { Err(status.into()) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_console_lists_the_sites_and_a_node_without_a_leader_lists_nothing() -> Result<()> {
    let mut fleet = Fleet::of(Cluster::start(Options::patient()).await?, Site::one_node(), &[]).await?;
    fleet.deliver("v1").await?;
    let image = fleet.admin.get("/ui/images/fleet/app:v1").await?.text().await?;
    assert!(image.contains("\"/ui/sites?q=fleet/app:v1\">Sites with this image"), "{image}");
    let page = fleet.admin.get("/ui/sites?q=fleet/app:v1").await?.text().await?;
    assert!(page.contains("ship") && page.contains("sites with the image: 1 of 1"), "{page}");
    fleet.hub.kill(1).await?;
    fleet.hub.kill(2).await?;
    assert_eq!(fleet.admin.admin(Method::POST, "inventory", Some(&json!({"prefix": FLEET}))).await?.status(), 503);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copies_of_one_disk_fail_the_rollout_and_restarts_do_not() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let [original, copy] = ["original", "copy"].map(|name| folder.path().join(name));
    let options = |data: &Path| Options { folder: Some(data.to_owned()), ..Site::one_node() };
    let mut fleet = Fleet::of(Cluster::start(Site::one_node()).await?, options(&original), &[]).await?;
    for tag in ["v1", "v2", "v3"] {
        fleet.site.crash().await?;
        fleet.deliver(tag).await?;
    }
    fleet.wait_current().await?;

    fleet.site.cluster.stop().await?;
    tool::run(CAUGHT_UP_WITHIN, "cp", &["-a", &original.to_string_lossy(), &copy.to_string_lossy()]).await?;
    fleet.site.cluster.start_again().await?;
    let mut clone = Cluster::start(options(&copy)).await?;
    eventually("two followers", async || {
        fleet.push(APP, "v4", 100).await?;
        let list: Value = fleet.admin.get("/api/v1/sites").await?.json().await?;
        if has_error(&list["sites"][0], "copies of one disk") { Ok(()) } else { Err(list.to_string().into()) }
    })
    .await?;

    // The copy that is off would miss this release.
    clone.stop().await?;
    fleet.push(APP, "v5", 100).await?;
    fleet.site.wait_equal(&fleet.admin, APP).await?;
    assert!(fleet.at_hub("site ls --image fleet/app:v5 --wait 3s").await.is_err());

    fleet.at_hub("site rm ship").await?;
    fleet.deliver("v6").await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_site_fails_at_the_hub_while_its_secret_or_its_role_has_ended() -> Result<()> {
    let fleet = Fleet::start(&[]).await?;
    fleet.deliver("v1").await?;
    let wait_failing = async |words: &str| {
        fleet.push(APP, "v1", 100).await?;
        fleet.wait_listed("", |site| site["state"] == "failing" && has_error(site, words)).await
    };

    // Anybody can send a wrong secret.
    let stranger = fleet.hub.registry(0).with_login("ship", "a guess");
    let request = json!({"prefix": FLEET, "report": {"cluster": "other"}});
    assert_eq!(stranger.admin(Method::POST, "inventory", Some(&request)).await?.status(), 401);
    fleet.deliver("v2").await?;
    fleet.wait_current().await?;

    let rotated = fleet.hub.portolan(0, &["robot", "rotate", "ship", "--overlap", "1s"]).await?;
    eventually("the end of the secret", async || {
        fleet.push(APP, "v1", 100).await?;
        fleet.at_site("upstream ls").await.err().map(drop).ok_or("it works".into())
    })
    .await?;
    wait_failing("its secret has ended").await?;
    fleet.site.sign_in("ship", rotated["secret"].as_str().ok_or("no secret")?, &[]).await?;
    fleet.wait_current().await?;

    fleet.at_hub("role revoke fleet ship reader").await?;
    wait_failing("lacks the role reader").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_carries_out_a_change_after_the_start_of_another_one_is_a_copy() -> Result<()> {
    let hub = Cluster::start(Options { access: true, ..Site::one_node() }).await?;
    let robot = hub.registry(0).with_login("shop", &hub.add_robot(0, "shop", FLEET, "reader").await?);
    let report = async |follower: u32, following_ms: u64| -> Result<Value> {
        let ask = async |body: Value| robot.admin(Method::POST, "inventory", Some(&body)).await;
        let inventory: Value = ask(json!({"prefix": FLEET})).await?.json().await?;
        let done = &inventory["cursor"];
        let report = json!({"cluster": "one", "done": done, "follower": follower, "following_ms": following_ms});
        ask(json!({"prefix": FLEET, "report": report})).await?.error_for_status()?;

        let list: Value = robot.get("/api/v1/sites?prefix=fleet").await?.json().await?;
        Ok(list["sites"][0].clone())
    };
    let wait_state = async |follower: u32, following_ms: u64, state: &str| {
        eventually("a state", async || {
            let site = report(follower, following_ms).await?;
            if site["state"] == state { Ok(()) } else { Err(site.to_string().into()) }
        })
        .await
    };

    // The later one goes off after its first reports.
    wait_state(2, 0, "current").await?;
    hub.admin_registry(0, CAUGHT_UP_WITHIN).push(APP, "v1", &Image::seeded(1, &[100])).await?;
    wait_state(1, 3_600_000, "failing").await
}
