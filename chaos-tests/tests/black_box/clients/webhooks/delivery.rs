//! Events survive failures of receivers, nodes and clusters.

use crate::clients::upstreams::origin::{assert_fails, run, until, words};
use portolan_chaos_tests::receiver::EventReceiver;
use portolan_test_kit::Result;
use portolan_test_kit::binary::binary;
use portolan_test_kit::cluster::{Cluster, Machines, MasterKeyFile, Options, fast_changes};
use portolan_test_kit::data_folder::files_of;
use portolan_test_kit::image::Image;
use portolan_test_kit::tool::Home;
use reqwest::header::{HeaderMap, LOCATION, RETRY_AFTER};
use reqwest::{Method, StatusCode};
use serde_json::Value;
use std::time::Duration;

const TAG: &str = "/data/tag";

pub(super) async fn single_node() -> Result<Cluster> {
    Cluster::start(Options { regions: vec!["eu"], ..Options::patient() }).await
}

/// Sets a webhook on `team` with a name and options.
pub(super) async fn subscribe(cluster: &Cluster, arguments: &str) -> Result<EventReceiver> {
    let receiver = EventReceiver::start().await?;
    run(cluster, &format!("webhook set team {arguments} --url {}", receiver.url)).await?;
    Ok(receiver)
}

pub(super) async fn push(cluster: &Cluster, tag: &str, seed: u64) -> Result<Image> {
    let image = Image::seeded(seed, &[1_000; 4]);
    until("a push", async || Ok(cluster.registry(0).push("team/app", tag, &image).await.map(|()| true)?)).await?;
    Ok(image)
}

async fn first_webhook(cluster: &Cluster) -> Result<Value> {
    Ok(serde_json::from_str::<Value>(&cluster.request(0, Method::GET, "webhooks", None).await?.1)?["webhooks"][0]
        .take())
}

async fn until_state(cluster: &Cluster, state: &str) -> Result<()> {
    until(state, async || Ok(first_webhook(cluster).await?["state"] == state)).await
}

async fn expect_tags(receiver: &EventReceiver, tags: &str) -> Result<()> {
    until(tags, async || Ok(receiver.accepted(TAG).len() >= words(tags).len())).await?;
    assert_eq!(receiver.accepted(TAG), words(tags));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn twenty_pushes_arrive_in_order_after_the_loss_of_the_senders_region() -> Result<()> {
    let mut cluster = Cluster::start(Options { environment: fast_changes(), ..Options::default() }).await?;
    let [first, second, third] = [0, 1, 2].map(|node| cluster.nodes()[node].region.clone());
    let down = subscribe(&cluster, &format!("ci --via {second},{third}")).await?;
    down.respond(|_| StatusCode::BAD_GATEWAY);
    let (other, silent) =
        (subscribe(&cluster, &format!("other --via {first}")).await?, std::net::TcpListener::bind("127.0.0.1:0")?);
    run(&cluster, &format!("webhook set team silent --via {first} --url http://{}", silent.local_addr()?)).await?;
    let (home, follow) =
        (Home::new()?, format!("events --on image.pushed --follow --server {}", cluster.nodes()[0].registry));
    let _follower = home.start("feed", &binary().to_string_lossy(), &words(&follow))?;
    let tags: Vec<String> = (1..=20).map(|number| format!("v{number}")).collect();
    for (seed, tag) in (0..).zip(&tags) {
        push(&cluster, tag, seed).await?;
    }
    expect_tags(&other, &tags.join(" ")).await?;
    until_state(&cluster, "failing").await?;
    let sender = first_webhook(&cluster).await?["sender"].take();
    cluster.kill(if sender == *cluster.nodes()[1].name { 1 } else { 2 }).await?;
    down.respond(|_| StatusCode::NO_CONTENT);
    expect_tags(&down, &tags.join(" ")).await?;
    until("a timeout", async || {
        Ok(run(&cluster, "webhook log team silent").await?.contains("no response within 15 s"))
    })
    .await?;
    until("a warning", async || Ok(cluster.metrics(0).await?.sum_with("portolan_warnings", "webhook_failing") > 0.0))
        .await?;
    assert!(cluster.request(0, Method::GET, "cluster", None).await?.1.contains("webhook team silent fails"));
    assert_eq!(std::fs::read_to_string(home.path().join("feed"))?.matches("team/app:v").count(), 20);
    cluster.kill_all().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_image_is_announced_when_all_regions_have_it_and_never_after_its_successor() -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    let receiver =
        subscribe(&cluster, &format!("cd --on image.replicated --via {}", cluster.nodes()[0].region)).await?;
    cluster.kill(2).await?;
    push(&cluster, "prod", 1).await?;
    let image = push(&cluster, "prod", 2).await?;
    let (data, layers) = (cluster.nodes()[2].data.clone(), image.layers.clone());
    receiver.respond(move |_| {
        let is_there = layers.iter().all(|layer| files_of(&data, &layer.digest).is_ok_and(|files| !files.is_empty()));
        if is_there { StatusCode::OK } else { StatusCode::GONE }
    });
    assert!(run(&cluster, "image wait team/app:prod --timeout 3s").await.is_err());
    cluster.restart(2)?;
    expect_tags(&receiver, "prod").await?;
    assert_eq!(receiver.accepted("/data/digest"), [image.manifest.digest.to_string()]);
    assert_eq!(receiver.requests()[0].json["data"]["regions"].as_array().map(Vec::len), Some(3));
    // No other region could send a blob.
    cluster.wait_ready(2).await?;
    cluster.kill(0).await?;
    cluster.kill(1).await?;
    cluster.registry(2).pull_and_compare("team/app", "prod", &image).await?;
    let ahead = cluster.registry(2).get("/api/v1/events?after=00000000-0000000000001000").await?;
    assert!(ahead.status() == 200 && ahead.headers().contains_key("warning"));
    cluster.kill_all().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_response_has_its_result_and_the_commands_explain_it() -> Result<()> {
    let (mut cluster, elsewhere) = (single_node().await?, EventReceiver::start().await?);
    let receiver = subscribe(&cluster, "ci --tags !dev").await?;
    let headers = HeaderMap::from_iter([(LOCATION, elsewhere.url.parse()?), (RETRY_AFTER, 3.into())]);
    receiver.respond_with(headers, |event| {
        event["data"]["tag"].as_str().and_then(|tag| tag.parse().ok()).unwrap_or(StatusCode::OK)
    });
    for tag in ["a", "a", "dev", "422", "b", "307", "c", "410", "d"] {
        push(&cluster, tag, 1).await?;
    }
    let log = async || cluster.portolan(0, &words("webhook log team ci")).await.map(|mut log| log["attempts"].take());
    until("a retry", async || Ok(log().await?[3]["count"].as_u64() > Some(1))).await?;
    let requests = receiver.requests();
    assert!(requests[4].at - requests[3].at >= Duration::from_secs(3) && elsewhere.requests().is_empty());
    let id = |request: usize| requests[request].json["id"].as_str().unwrap_or_default();
    let listed = first_webhook(&cluster).await?;
    assert_eq!(listed["error"], format!("event {}: the receiver answers 307 Temporary Redirect", id(3)));
    assert!(listed["rejected"] == 1 && listed["lag_ms"] != 0 && run(&cluster, "webhook ls").await.is_err());
    run(&cluster, "webhook test team ci").await?;
    run(&cluster, "webhook resume team ci --skip").await?;
    until_state(&cluster, "paused").await?;
    receiver.respond(|_| StatusCode::UNAUTHORIZED);
    assert!(run(&cluster, "webhook test team ci").await.is_err());
    receiver.respond(|_| StatusCode::OK);
    run(&cluster, &format!("webhook set team ci --tags a,b,c,d --url {}", receiver.url)).await?;
    run(&cluster, &format!("webhook redeliver team ci --id {}", id(2))).await?;
    assert_fails(run(&cluster, &format!("webhook redeliver team ci --id {}", id(1))).await, "do not select");
    run(&cluster, "webhook resume team ci").await?;
    expect_tags(&receiver, "a b c b d").await?;
    until("the cursor", async || Ok(first_webhook(&cluster).await?["lag_ms"] == 0)).await?;
    run(&cluster, "webhook redeliver team ci --since 1h").await?;
    expect_tags(&receiver, "a b c b d a b c d").await?;
    assert_eq!(
        receiver.requests().iter().filter(|request| request.headers.contains_key("portolan-redelivery")).count(),
        5
    );
    run(&cluster, "webhook ls").await?;
    let search = format!("grep -rls secret-path {} || true", cluster.nodes()[0].data.display());
    assert_eq!(Home::new()?.run("sh", &["-c", &search]).await?.trim(), "");
    run(&cluster, "webhook rm team ci").await?;
    assert_fails(run(&cluster, "webhook test team ci").await, "there is no webhook team ci");
    cluster.kill_all().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_cluster_calls_nobody_until_it_is_resumed() -> Result<()> {
    let (mut old, folder) = (Cluster::create(Machines::loopback(&["eu"]), Options::patient()).await?, Home::new()?);
    let (receiver, backup) = (subscribe(&old, "ci").await?, folder.path().join("backup").display().to_string());
    receiver.respond(|_| StatusCode::BAD_GATEWAY);
    push(&old, "kept", 1).await?;
    let key = MasterKeyFile::create()?;
    old.command(0, &["backup", &backup, "--same-disk", "--key-file", key.path()]).await?;
    push(&old, "undone", 2).await?;
    let undone = old.portolan(0, &words("events --on image.pushed --tags undone")).await?["id"].take();
    old.stop().await?;
    receiver.respond(|_| StatusCode::OK);

    let arguments = [&backup, "--key-file", key.path()];
    let mut cluster = Cluster::restore(Machines::loopback(&["eu"]), Options::patient(), &arguments).await?;
    let later = subscribe(&cluster, "later").await?;
    push(&cluster, "new", 3).await?;
    expect_tags(&later, "new").await?;
    assert!(
        receiver.accepted("/id").is_empty() && run(&cluster, "webhook ls").await?.contains("restored from a backup")
    );
    assert_fails(run(&cluster, &format!("events --after {}", undone.as_str().unwrap_or_default())).await, "undone");
    run(&cluster, "webhook resume team ci").await?;
    expect_tags(&receiver, "kept new").await?;
    assert_eq!(receiver.accepted("/type")[1], "portolan.cluster.recovered");
    cluster.kill_all().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejected_events_are_kept_until_a_command_repeats_or_skips_them() -> Result<()> {
    let mut cluster = single_node().await?;
    let receiver = subscribe(&cluster, "ci").await?;
    let set = format!("set team ci --url {}", receiver.url);
    for (rejected, tags, command) in
        [(2, "a b", set.as_str()), (3, "c", "resume team ci --skip"), (5, "d e", "resume team ci")]
    {
        receiver.respond(|_| StatusCode::BAD_REQUEST);
        for tag in words(tags) {
            push(&cluster, tag, 1).await?;
        }
        until("the rejections", async || Ok(first_webhook(&cluster).await?["rejected"] == rejected)).await?;
        assert!(first_webhook(&cluster).await?["error"].to_string().contains("these events are kept"));
        assert!(run(&cluster, "webhook ls").await.is_err());
        receiver.respond(|_| StatusCode::OK);
        run(&cluster, &format!("webhook {command}")).await?;
        expect_tags(&receiver, if rejected < 5 { "a b" } else { "a b d e" }).await?;
        run(&cluster, "webhook ls").await?;
    }
    // Argo CD Image Updater refuses events without an image, and answers a wrong secret in the same way.
    receiver.respond(|event| if event.pointer(TAG).is_some() { StatusCode::OK } else { StatusCode::BAD_REQUEST });
    run(&cluster, "webhook test team ci").await?;
    receiver.respond(|_| StatusCode::BAD_REQUEST);
    assert!(run(&cluster, "webhook test team ci").await.is_err());
    cluster.kill_all().await
}
