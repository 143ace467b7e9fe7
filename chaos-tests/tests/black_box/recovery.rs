//! Recoveries from a lost majority: one survivor continues the cluster, and the others follow it.

use portolan_test_kit::cluster::{Cluster, Machines, Options, PATIENT, fast_changes};
use portolan_test_kit::image::Image;
use portolan_test_kit::{Result, wait};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// Time limit for each step, on a busy machine.
const WITHIN: Duration = Duration::from_secs(90);
const REPO: &str = "team/app";
const REGIONS: [&str; 3] = ["eu", "us", "ap"];
const EU: usize = 0;
const US: usize = 1;
const AP: usize = 2;
const RECOVER: [&str; 4] = ["cluster", "recover", "--force-new-cluster", "--yes"];

fn options() -> Options {
    let patient = (PATIENT.0, PATIENT.1.to_owned());
    Options { environment: fast_changes().into_iter().chain([patient]).collect(), ..Options::default() }
}

/// A cluster whose nodes have joined with tokens.
async fn joined_cluster() -> Result<Cluster> {
    let cluster = Cluster::create(Machines::loopback(&REGIONS), Options { nodes_per_region: 1, ..options() }).await?;
    cluster.wait_voters(&[EU], WITHIN, |voters| voters.len() == REGIONS.len()).await?;
    Ok(cluster)
}

/// Requests a report of the admin API.
async fn report(cluster: &Cluster, at: usize, path: &str) -> std::result::Result<Value, String> {
    let (_, text) = cluster.request(at, Method::GET, path, None).await.map_err(|error| error.to_string())?;
    serde_json::from_str(&text).map_err(|error| format!("{error}: {text}"))
}

pub(crate) async fn report_until(
    cluster: &Cluster,
    at: usize,
    path: &str,
    wanted: impl Fn(&Value) -> bool,
) -> Result<Value> {
    wait::until(path, WITHIN, async || {
        let report = report(cluster, at, path).await?;
        if wanted(&report) { Ok(report) } else { Err(report.to_string()) }
    })
    .await
}

/// Waits until a node can recover the cluster.
async fn wait_recoverable(cluster: &Cluster, at: usize) -> Result<Value> {
    report_until(cluster, at, "recovery", |report| report["refusal"].is_null() && report["node"].is_string()).await
}

/// The folders with the data that a node has given up.
fn given_up(cluster: &Cluster, node: usize) -> Result<Vec<PathBuf>> {
    let entries = std::fs::read_dir(&cluster.nodes()[node].data)?.collect::<std::io::Result<Vec<_>>>()?;
    let is_old = |path: &PathBuf| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("before-"));
    Ok(entries.into_iter().map(|entry| entry.path()).filter(is_old).collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_continues_with_all_acknowledged_images_and_the_others_return() -> Result<()> {
    let mut cluster = Cluster::start(options()).await?;
    let images: Vec<Image> = (0..6).map(|seed| Image::seeded(seed, &[100_000])).collect();
    for (number, image) in images.iter().enumerate() {
        cluster.registry(number % 3).push(REPO, &format!("v{number}"), image).await?;
    }
    cluster.wait_settled(0..3, WITHIN).await?;
    let refused = cluster.command(0, &RECOVER).await.err().map(|error| error.to_string()).unwrap_or_default();
    assert!(refused.contains("has a leader"), "{refused}");

    let survivor = (cluster.leader().await? + 1) % 3;
    let others: Vec<usize> = (0..3).filter(|node| *node != survivor).collect();
    for node in &others {
        cluster.kill(*node).await?;
    }
    let lost = Instant::now();
    let survey = wait_recoverable(&cluster, survivor).await?;
    assert_eq!(survey["silent"].as_array().map(Vec::len), Some(2), "{survey}");
    assert!(survey["complete_until"].is_string(), "{survey}");
    let unconfirmed = cluster.command(survivor, &RECOVER[..3]).await.err().map(|error| error.to_string());
    assert!(unconfirmed.unwrap_or_default().contains("--yes"));
    let recovered = cluster.portolan(survivor, &RECOVER).await?;
    assert_eq!(recovered["awaited"].as_array().map(Vec::len), Some(2), "{recovered}");
    let new = Image::seeded(100, &[100_000]);
    cluster.registry(survivor).push(REPO, "new", &new).await?;
    eprintln!("first push {:.1} s after the loss of the majority", lost.elapsed().as_secs_f64());
    for (number, image) in images.iter().enumerate() {
        cluster.registry(survivor).pull_and_compare(REPO, &format!("v{number}"), image).await?;
    }

    for node in &others {
        cluster.restart(*node)?;
    }
    for node in &others {
        cluster.wait_writable(*node).await?;
        cluster.registry(*node).pull_and_compare(REPO, "new", &new).await?;
        assert_eq!(given_up(&cluster, *node)?.len(), 1, "{}", cluster.logs(*node)?);
    }
    cluster.wait_voters(&[survivor], WITHIN, |voters| voters.len() == 3).await?;
    report_until(&cluster, survivor, "recovery", |report| report["awaited"] == json!([])).await?;
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_recoveries_at_the_same_time_result_in_one_cluster() -> Result<()> {
    let regions = vec!["one", "two", "three", "four", "five"];
    let mut cluster = Cluster::start(Options { regions, ..options() }).await?;
    let image = Image::seeded(1, &[100_000]);
    cluster.registry(0).push(REPO, "v1", &image).await?;
    cluster.wait_settled(0..5, WITHIN).await?;
    let voters = cluster.wait_voters(&[0], WITHIN, |voters| !voters.is_empty()).await?;
    let mut nodes: Vec<usize> = (0..5).collect();
    nodes.sort_by_key(|node| !voters.contains(&cluster.nodes()[*node].name));
    let (lost, survivors) = nodes.split_at(3);
    for node in lost {
        cluster.kill(*node).await?;
    }
    for node in survivors {
        // One of the two logs may end earlier.
        let is_lost = |report: &Value| {
            let refusal = report["refusal"].as_str().unwrap_or_default();
            report["node"].is_string() && (refusal.is_empty() || refusal.contains("run the command on the machine of"))
        };
        report_until(&cluster, *node, "recovery", is_lost).await?;
    }
    let request = |node: usize| cluster.request(node, Method::POST, "recovery", None);
    let (first, second) = tokio::join!(request(survivors[0]), request(survivors[1]));
    let answers = [first?, second?];
    assert!(answers.iter().any(|(status, _)| status.is_success()), "{answers:?}");

    let mut epochs = BTreeSet::new();
    for node in survivors {
        let is_recovered = |report: &Value| report["epoch"].as_u64() > Some(0) && report["pushes"] == "ok";
        let report = report_until(&cluster, *node, "cluster", is_recovered).await?;
        epochs.insert(report["epoch"].as_u64());
    }
    assert_eq!(epochs.len(), 1, "{epochs:?}: {answers:?}");
    cluster.registry(survivors[0]).push(REPO, "v2", &image).await?;
    cluster.registry(survivors[1]).pull_and_compare(REPO, "v2", &image).await?;
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_recovery_continues_with_the_next_start() -> Result<()> {
    let mut cluster = joined_cluster().await?;
    let image = Image::seeded(1, &[100_000]);
    cluster.registry(EU).push(REPO, "v1", &image).await?;
    cluster.wait_settled(0..3, WITHIN).await?;
    for node in [EU, US] {
        cluster.kill(node).await?;
    }
    wait_recoverable(&cluster, AP).await?;
    let (status, text) = cluster.request(AP, Method::POST, "recovery", None).await?;
    assert_eq!(status, StatusCode::OK, "{text}");
    let task = cluster.nodes()[AP].data.join("recovery.json");
    // First when the node is about to restart, and then while it changes its data folder.
    for is_changing in [false, true] {
        wait::until("the next step of the recovery", WITHIN, async || {
            let has_changed = !given_up(&cluster, AP).map_err(|error| error.to_string())?.is_empty();
            let is_due = has_changed || !is_changing && task.exists();
            if is_due { Ok(()) } else { Err("not yet".to_owned()) }
        })
        .await?;
        cluster.kill(AP).await?;
        cluster.restart(AP)?;
    }
    cluster.wait_writable(AP).await?;
    assert!(!task.exists());
    cluster.registry(AP).pull_and_compare(REPO, "v1", &image).await?;
    cluster.registry(AP).push(REPO, "v2", &image).await?;
    cluster.stop().await?;
    Ok(())
}

/// Whether the status asks for a comparison with the old metadata of a node.
fn asks_for_comparison(status: &Value, node: &str) -> bool {
    let mut warnings = status["warnings"].as_array().into_iter().flatten().filter_map(Value::as_str);
    warnings.any(|text| text.starts_with(node) && text.contains("recover --compare"))
}

/// The tags in the output of `portolan cluster recover --compare`.
fn tags(comparison: &Value) -> BTreeSet<&str> {
    comparison["images"].as_array().into_iter().flatten().filter_map(|image| image["tag"].as_str()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn returned_nodes_follow_and_their_own_images_can_be_pushed_again() -> Result<()> {
    let mut cluster = joined_cluster().await?;
    let images = [1, 2, 3].map(|seed| Image::seeded(seed, &[100_000]));
    cluster.registry(EU).push(REPO, "before", &images[0]).await?;
    cluster.wait_settled(0..3, WITHIN).await?;
    cluster.kill(AP).await?;
    cluster.registry(EU).push(REPO, "late", &images[1]).await?;
    cluster.registry(US).push(REPO, "later", &images[2]).await?;
    for node in [EU, US] {
        cluster.kill(node).await?;
    }
    cluster.restart(AP)?;
    wait_recoverable(&cluster, AP).await?;
    cluster.command(AP, &RECOVER).await?;
    let epoch = report(&cluster, AP, "cluster").await?["epoch"].clone();
    for node in [EU, US] {
        cluster.restart(node)?;
    }
    for node in [EU, US] {
        cluster.wait_writable(node).await?;
        report_until(&cluster, node, "cluster", |report| report["epoch"] == epoch).await?;
        cluster.registry(node).pull_and_compare(REPO, "before", &images[0]).await?;
    }

    let folders = given_up(&cluster, US)?;
    let [folder] = &folders[..] else { return Err(format!("{folders:?}").into()) };
    let folder = folder.to_str().ok_or("a path that is not UTF-8")?;
    let compare = ["cluster", "recover", "--compare", folder];
    assert_eq!(tags(&cluster.portolan(AP, &compare).await?), BTreeSet::from(["late", "later"]));
    let name = cluster.nodes()[US].name.clone();
    report_until(&cluster, AP, "cluster", |report| asks_for_comparison(report, &name)).await?;
    cluster.command(AP, &[&compare[..], &["--yes"]].concat()).await?;
    for (tag, image) in [("late", &images[1]), ("later", &images[2])] {
        cluster.registry(AP).pull_and_compare(REPO, tag, image).await?;
    }
    assert_eq!(tags(&cluster.portolan(AP, &compare).await?), BTreeSet::new());
    report_until(&cluster, AP, "cluster", |report| !asks_for_comparison(report, &name)).await?;
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_parts_that_both_accept_pushes_become_one_by_a_command() -> Result<()> {
    let mut cluster = joined_cluster().await?;
    let images = [1, 2, 3].map(|seed| Image::seeded(seed, &[100_000]));
    cluster.registry(EU).push(REPO, "before", &images[0]).await?;
    cluster.wait_settled(0..3, WITHIN).await?;
    for node in [EU, US] {
        cluster.kill(node).await?;
    }
    wait_recoverable(&cluster, AP).await?;
    cluster.command(AP, &RECOVER).await?;
    // The majority was not lost, but only cut off. It has a leader again before it hears about the recovery.
    cluster.kill(AP).await?;
    for node in [EU, US] {
        cluster.restart(node)?;
    }
    for node in [EU, US] {
        cluster.wait_writable(node).await?;
    }
    cluster.restart(AP)?;
    cluster.wait_writable(AP).await?;
    cluster.registry(EU).push(REPO, "old", &images[1]).await?;
    cluster.registry(AP).push(REPO, "new", &images[2]).await?;
    let is_warned = |report: &Value| report["warnings"].to_string().contains("portolan cluster recover --rejoin");
    report_until(&cluster, EU, "cluster", is_warned).await?;
    assert!(cluster.registry(US).manifest(REPO, "new").await.is_err(), "the parts refuse each other");

    for node in [EU, US] {
        cluster.command(node, &["cluster", "recover", "--rejoin", "--yes"]).await?;
        cluster.registry(node).pull_and_compare(REPO, "new", &images[2]).await?;
    }
    let folders = given_up(&cluster, EU)?;
    let folder = folders.first().and_then(|folder| folder.to_str()).ok_or("no folder with the data of the old part")?;
    cluster.command(AP, &["cluster", "recover", "--compare", folder, "--yes"]).await?;
    for (tag, image) in [("before", &images[0]), ("old", &images[1])] {
        cluster.registry(US).pull_and_compare(REPO, tag, image).await?;
    }
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blobs_on_lost_disks_are_unavailable_until_the_disks_are_given_up() -> Result<()> {
    let mut cluster = joined_cluster().await?;
    let settings = json!({ "regions": { "only": ["eu"] }, "ack": { "regions": 1, "copies": 1 } });
    cluster.set_repos(EU, "local", &settings).await?;
    let (local, everywhere) = (Image::seeded(1, &[100_000]), Image::seeded(2, &[100_000, 100_000]));
    cluster.registry(EU).push("local/app", "v1", &local).await?;
    cluster.registry(EU).push(REPO, "v1", &everywhere).await?;
    cluster.wait_settled(0..3, WITHIN).await?;
    for node in [EU, US] {
        cluster.kill(node).await?;
    }
    wait_recoverable(&cluster, AP).await?;
    let is_complete = |report: &Value| report["unreadable_images"] == json!(["local/app:v1"]);
    report_until(&cluster, AP, "recovery", is_complete).await?;
    cluster.command(AP, &RECOVER).await?;
    cluster.registry(AP).pull_and_compare(REPO, "v1", &everywhere).await?;
    let layer = format!("/v2/local/app/blobs/{}", local.layers[0].digest);
    assert_eq!(cluster.registry(AP).get(&layer).await?.status(), StatusCode::SERVICE_UNAVAILABLE);

    for node in [EU, US] {
        cluster.wait_down(AP, node, WITHIN).await?;
        let name = cluster.nodes()[node].name.clone();
        cluster.command(AP, &["cluster", "remove", &name, "--lost", "--yes"]).await?;
    }
    report_until(&cluster, AP, "recovery", |report| report["awaited"] == json!([])).await?;
    let is_lost = |report: &Value| report["damaged"][0]["image"] == "local/app:v1";
    report_until(&cluster, AP, "rpo", is_lost).await?;
    cluster.registry(AP).pull_and_compare(REPO, "v1", &everywhere).await?;
    cluster.stop().await?;
    Ok(())
}
