//! `portolan dr drill`: a region fails on purpose, and returns alone, whatever happens to the command.

use crate::operator_cli::program;
use portolan_test_kit::binary::binary;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::data_folder::LogMark;
use portolan_test_kit::geo::{self, Geo, Plan};
use portolan_test_kit::image::Image;
use portolan_test_kit::{Result, tool, wait};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

/// Time limit for each step, on a busy machine.
const WITHIN: Duration = Duration::from_secs(60);
const EU: usize = 0;
const AP: usize = 2;

/// Requests a drill with the admin token of a node.
async fn begin(cluster: &Cluster, at: usize, region: &str, for_ms: u64) -> Result<(StatusCode, String)> {
    cluster.request(at, Method::POST, "drill", Some(&json!({ "region": region, "for_ms": for_ms }))).await
}

/// The latest drill, as a node reports it.
async fn latest(cluster: &Cluster, at: usize) -> std::result::Result<Value, String> {
    let (_, text) = cluster.request(at, Method::GET, "drill", None).await.map_err(|error| error.to_string())?;
    serde_json::from_str(&text).map_err(|error| format!("{error}: {text}"))
}

/// Waits until a node has closed its ports.
async fn wait_silent(cluster: &Cluster, node: usize) -> Result<()> {
    let ops = cluster.ops(node);
    wait::until("the silence of a node", WITHIN, async || match ops.get("/healthz").await {
        Ok(response) => Err(response.status().to_string()),
        Err(_) => Ok(()),
    })
    .await
}

/// Checks the result of a drill of ten seconds, and prints its figures.
fn check_result(result: &Value, region: &str) {
    let time = |value: &Value| value.as_str().map(str::to_owned);
    assert_eq!(result["region"], region, "{result}");
    for node in result["nodes"].as_array().into_iter().flatten() {
        assert!(time(&node["ready_at"]) >= time(&result["ends_at"]).map(|end| end[..19].to_owned()), "{result}");
    }
    assert!(result["copies_complete_at"].is_string(), "{result}");
    let rpo = &result["rpo"];
    assert_eq!((&rpo["lost_pushes"], &result["failed_images"]), (&json!([]), &json!([])), "{result}");
    assert!(rpo["acknowledged_pushes"].as_u64() > Some(10), "{result}");
    assert_eq!(result["rto"].as_array().map(Vec::len), Some(2), "{result}");
    for row in result["rto"].as_array().into_iter().flatten() {
        let [push, pull] = ["longest_without_push_ms", "longest_without_pull_ms"].map(|field| row[field].as_u64());
        eprintln!(
            "failure of {region}, clients in {}: {push:?} ms without a push, {pull:?} ms without a pull, lost: {}",
            row["region"], rpo["lost_pushes"]
        );
        // Less than the drill: the others have elected a leader.
        assert!(push < Some(9_000) && pull < Some(9_000), "{result}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pushes_continue_while_the_region_of_the_leader_fails() -> Result<()> {
    let mut cluster = Cluster::start(Options { access: true, ..Options::patient() }).await?;
    let failing = cluster.leader().await?;
    let (observer, region) = ((failing + 1) % cluster.nodes().len(), cluster.nodes()[failing].region.clone());
    cluster.admin_registry(observer, WITHIN).push("team/app", "v1", &Image::seeded(1, &[300_000])).await?;
    cluster.wait_settled(0..cluster.nodes().len(), WITHIN).await?;
    let folder = tempfile::tempdir()?;
    let page = folder.path().join("drill.md");
    let report = page.display().to_string();
    let drill = ["dr", "drill", "--region", &region, "--for", "10s", "--yes", "--report", &report];
    let result = cluster.portolan(observer, &drill).await?;
    check_result(&result, &region);
    assert_eq!((&result["tested_images"], &result["untested_regions"]), (&json!(1), &json!([])), "{result}");
    let page = std::fs::read_to_string(page)?;
    assert!(page.starts_with(&format!("# Drill: failure of {region}\n")), "{page}");

    // `portolan dev` has not restarted the process, because it never does.
    assert!(cluster.is_running(failing), "the node has another process");
    cluster.wait_writable(failing).await?;
    let latest = latest(&cluster, failing).await?;
    assert_eq!((&latest["running"], &latest["region"]), (&json!(false), &json!(region)), "{latest}");
    let registry = cluster.admin_registry(failing, WITHIN);
    let catalog: Value = registry.get("/v2/_catalog").await?.json().await?;
    for repo in catalog["repositories"].as_array().into_iter().flatten().filter_map(Value::as_str) {
        let tags: Value = registry.get(&format!("/v2/{repo}/tags/list")).await?.json().await?;
        let is_empty = tags["tags"].as_array().is_none_or(Vec::is_empty);
        assert_eq!(is_empty, repo.starts_with("portolan-drill/"), "{repo}: {tags}");
    }
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_of_the_region_returns_although_the_command_was_killed() -> Result<()> {
    let mut cluster = Cluster::start(Options { nodes_per_region: 2, ..Options::patient() }).await?;
    let (observer, region) = (EU, cluster.nodes()[5].region.clone());
    let nodes: Vec<usize> = (0..6).filter(|node| cluster.nodes()[*node].region == region).collect();
    assert_eq!(nodes.len(), 2);
    let server = &cluster.nodes()[observer];
    let mut command = program(&["dr", "drill", "--region", &region, "--for", "10s", "--yes"]);
    command.args(["--server", &server.registry]).env("PORTOLAN_ADMIN_TOKEN_FILE", server.data.join("admin.token"));
    let mut command = command.stdout(Stdio::null()).spawn()?;
    wait::until("the drill", WITHIN, async || {
        let drill = latest(&cluster, observer).await?;
        if drill["running"] == true { Ok(()) } else { Err(drill.to_string()) }
    })
    .await?;
    command.kill().await?;
    for node in &nodes {
        wait_silent(&cluster, *node).await?;
    }
    for node in nodes {
        cluster.wait_writable(node).await?;
        assert!(cluster.is_running(node), "{node} has another process");
    }
    let drill = latest(&cluster, observer).await?;
    assert_eq!(drill["running"], false, "{drill}");
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restart_ends_the_drill_for_its_node() -> Result<()> {
    let mut cluster = Cluster::start(Options::patient()).await?;
    let (status, text) = begin(&cluster, EU, "mars", 1_000).await?;
    assert!(status == 409 && text.contains("known regions: ap-south, eu-west, us-east"), "{status}: {text}");
    let (status, text) = begin(&cluster, EU, "ap-south", 300_000).await?;
    assert_eq!(status, 200, "{text}");
    let (status, text) = begin(&cluster, EU, "eu-west", 1_000).await?;
    assert!(status == 409 && text.contains("a drill in ap-south is in progress until"), "{status}: {text}");
    wait_silent(&cluster, AP).await?;
    let (_, text) = cluster.request(EU, Method::GET, "cluster", None).await?;
    let report: Value = serde_json::from_str(&text)?;
    assert_eq!(report["operations"][0]["kind"], "drill", "{text}");

    cluster.kill(AP).await?;
    let mark = LogMark::now(&cluster.nodes()[AP].data)?;
    cluster.restart(AP)?;
    cluster.wait_writable(AP).await?;
    // The node compares the drill with its start whenever the settings change.
    cluster.set_repos(EU, "team", &json!({ "copies": 1 })).await?;
    wait::until("the settings", WITHIN, async || {
        let (_, text) = cluster.request(AP, Method::GET, "repos", None).await.map_err(|error| error.to_string())?;
        if text.contains("\"team\"") { Ok(()) } else { Err(text) }
    })
    .await?;
    cluster.wait_writable(AP).await?;
    let drill = latest(&cluster, AP).await?;
    assert_eq!(drill["running"], true, "{drill}");
    let log = mark.since(&cluster.nodes()[AP].data)?;
    assert!(!log.contains("a drill begins"), "{log}");
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_region_that_the_majority_needs_does_not_fail_on_purpose() -> Result<()> {
    let mut cluster = Cluster::start(Options { regions: vec!["eu", "us"], ..Options::patient() }).await?;
    let leader = cluster.leader().await?;
    let region = cluster.nodes()[leader].region.clone();
    let other = 1 - leader;
    let refused = cluster.command(other, &["dr", "drill", "--region", &region, "--for", "1s", "--yes"]).await;
    let message = refused.err().ok_or("the drill has begun")?.to_string();
    assert!(message.contains(&format!("without {region}")) && message.contains("no majority"), "{message}");
    cluster.wait_writable(leader).await?;
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn on_a_terminal_only_the_name_of_the_region_begins_a_drill() -> Result<()> {
    if !tool::installed_or_skip("script", "on_a_terminal_only_the_name_of_the_region_begins_a_drill") {
        return Ok(());
    }
    let mut cluster = Cluster::start(Options::patient()).await?;
    let (region, eu, folder) = (&cluster.nodes()[AP].region, &cluster.nodes()[EU], tempfile::tempdir()?);
    let server = format!("--server {} --token-file {}/admin.token", eu.registry, eu.data.display());
    let drill = format!("{} dr drill --region {region} --for 1s {server}", binary().display());
    for (answer, begins) in [("yes", false), (region.as_str(), true)] {
        let mut script = Command::new("script");
        script.args(["-qec", &drill, "/dev/null"]).current_dir(folder.path()).kill_on_drop(true);
        let mut script = script.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let mut keyboard = script.stdin.take().ok_or("no standard input")?;
        keyboard.write_all(format!("{answer}\n").as_bytes()).await?;
        let output = tokio::time::timeout(2 * WITHIN, script.wait_with_output()).await??;
        let screen = String::from_utf8_lossy(&output.stdout);
        assert!(screen.contains("Type the name of the region"), "{screen}");
        assert_eq!(screen.contains("not confirmed"), !begins, "{screen}");
        assert_eq!(latest(&cluster, EU).await?.to_string().contains(region.as_str()), begins);
    }
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drill_on_three_continents_loses_no_push() -> Result<()> {
    if !tool::root_or_skip("a_drill_on_three_continents_loses_no_push") {
        return Ok(());
    }
    let geo = Geo::start(geo::THREE, Plan { nodes_per_region: 1, ..Plan::default() }).await?;
    let failing = geo.cluster.leader().await?;
    let region = geo.node(failing).region.clone();
    let observer = (failing + 1) % geo.cluster.nodes().len();
    let drill = ["dr", "drill", "--region", &region, "--for", "10s", "--yes"];
    check_result(&geo.cluster.portolan(observer, &drill).await?, &region);
    geo.down().await
}
