//! Tests the messages of a node that is starting, or cannot start.

use portolan_test_kit::binary::binary;
use portolan_test_kit::cluster::{Cluster, Machines, Options};
use portolan_test_kit::image::Image;
use portolan_test_kit::{Result, tool, wait};
use serde_json::Value;
use std::process::Output;
use std::time::Duration;
use tokio::process::Command;

const WITHIN: Duration = Duration::from_secs(30);

/// Runs `portolan` until it exits, with these log levels and, unless it is empty, this trace collector.
async fn run(levels: &str, collector: &str, arguments: &[&str]) -> Result<Output> {
    let mut command = Command::new(binary());
    command.args(arguments).env("RUST_LOG", levels).env("OTEL_EXPORTER_OTLP_ENDPOINT", collector).kill_on_drop(true);
    Ok(tokio::time::timeout(WITHIN, command.output()).await??)
}

/// The log lines that contain a text.
fn lines<'a>(log: &'a str, text: &'a str) -> impl Iterator<Item = Value> + 'a {
    log.lines().filter(move |line| line.contains(text)).filter_map(|line| serde_json::from_str(line).ok())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_starting_node_reports_the_members_that_it_waits_for() -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    cluster.kill_all().await?;
    for node in 0..3 {
        cluster.lose_disk(node)?;
    }
    // All data folders are empty: this is the first start of a cluster, and two of its nodes are missing.
    cluster.restart(0)?;
    let (client, ops) = (cluster.registry(0), cluster.ops(0));
    let reason = "the node is starting: waiting for us-east-1, ap-south-1";
    wait::until("the reason", WITHIN, || async {
        let response = client.get("/v2/").await.map_err(|error| error.to_string())?;
        assert_eq!((response.status().as_u16(), response.headers()["retry-after"].as_bytes()), (503, &b"5"[..]));
        let body: Value = response.json().await.map_err(|error| error.to_string())?;
        if body["errors"][0]["message"] == reason { Ok(()) } else { Err(body.to_string()) }
    })
    .await?;
    let ready = ops.get("/readyz").await?.text().await?;
    assert!(ready.starts_with(reason) && ready.contains("ap-south-1: "), "{ready}");
    let status = run("info", "", &["cluster", "status", "--server", &cluster.nodes()[0].registry]).await?;
    let stderr = String::from_utf8_lossy(&status.stderr).into_owned();
    assert!(!status.status.success() && stderr.contains(reason), "{stderr}");
    wait::until("a warning", WITHIN, || async {
        let log = cluster.logs(0).map_err(|error| error.to_string())?;
        let warned = lines(&log, "no cluster found yet").any(|line| line["level"] == "WARN");
        if warned { Ok(()) } else { Err("none".to_owned()) }
    })
    .await?;
    for node in [1, 2] {
        cluster.restart(node)?;
    }
    cluster.wait_writable(0).await?;
    let response = client.get("/v2/").await?;
    assert_eq!(response.status().as_u16(), 200);
    let log = cluster.logs(0)?;
    assert!(lines(&log, "\"version\"").next().is_some_and(|line| line["message"] == "portolan"), "{log}");
    let request = wait::until("the line of the request", WITHIN, || async {
        let log = cluster.logs(0).map_err(|error| error.to_string())?;
        let request = lines(&log, "\"request\"").find(|line| line["path"] == "/v2/" && line["status"] == 200);
        request.ok_or_else(|| "none".to_owned())
    })
    .await?;
    assert!(request["client"].as_str().is_some_and(|client| client.starts_with("127.0.0.1:")), "{request}");
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_reason_for_an_exit_is_printed_at_any_log_level() -> Result<()> {
    let mut cluster =
        Cluster::start(Options { regions: vec!["solo"], nodes_per_region: 1, ..Options::default() }).await?;
    let node = &cluster.nodes()[0];
    let (config, other) = (node.data.join("portolan.toml"), tempfile::tempdir()?);
    let text = std::fs::read_to_string(&config)?.replace("data_dir = ", &format!("data_dir = {:?} # ", other.path()));
    let copy = other.path().join("copy.toml");
    std::fs::write(&copy, text)?;
    let copy = copy.display().to_string();
    // The running node uses the ports.
    let nowhere = "http://127.0.0.1:9";
    for (levels, collector) in [
        ("", ""),
        ("eror", ""),
        ("off", ""),
        ("info", ""),
        ("hyper=debug", ""),
        ("off", nowhere),
        ("hyper=debug", nowhere),
    ] {
        let output = run(levels, collector, &["serve", "--config", &copy]).await?;
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(1), "{levels:?}: {stderr}");
        assert!(stderr.contains("cannot listen on ") && stderr.contains("in use"), "{levels:?}: {stderr}");
        let is_wrong = ["", "eror"].contains(&levels);
        assert_eq!(stderr.contains("WARN") && stderr.contains("RUST_LOG "), is_wrong, "{levels:?}: {stderr}");
    }
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stalled_download_does_not_prevent_a_clean_stop() -> Result<()> {
    let environment = vec![("PORTOLAN_LIMITS_SHUTDOWN_MS", "6000".to_owned())];
    let options = Options { regions: vec!["solo"], nodes_per_region: 1, environment, ..Options::default() };
    let mut cluster = Cluster::start(options).await?;
    let (client, image) = (cluster.registry(0), Image::seeded(9, &[64 << 20]));
    client.push("start/slow", "v1", &image).await?;
    let layer = image.blobs().find(|blob| blob.bytes.len() > 1 << 20).ok_or("no layer")?;
    let download = client.get(&format!("/v2/start/slow/blobs/{}", layer.digest)).await?;
    cluster.take_out_of_service(0).await?;
    let log = cluster.logs(0)?;
    assert!(log.contains("cutting requests in flight"), "the stop did not wait for the download");
    assert!(lines(&log, "stopped").any(|line| line["message"] == "stopped"), "the node did not stop cleanly");
    drop(download);
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_system_without_hard_links_is_refused_at_first_and_reported_later() -> Result<()> {
    if !tool::installed_or_skip("strace", "a_file_system_without_hard_links_is_refused_at_first_and_reported_later") {
        return Ok(());
    }
    let scripts = tempfile::tempdir()?;
    // As on FAT. The node remains the process that the test has started.
    let strace = ["strace", "-Df", "--output=/dev/null", "--trace=linkat", "--inject=linkat:error=EPERM"];
    let without_links = tool::write_wrapper(scripts.path(), &[&strace[..], &[&binary().to_string_lossy()]].concat())?;

    let options = Options { program: Some(without_links.clone()), ..Options::default() };
    let Err(refused) = Cluster::create(Machines::loopback(&["eu"]), options).await else {
        return Err("a new node has started".into());
    };
    assert!(refused.to_string().contains("hard links"), "{refused}");

    let mut cluster = Cluster::create(Machines::loopback(&["eu"]), Options::patient()).await?;
    let image = Image::seeded(1, &[1_000]);
    cluster.registry(0).push("team/app", "v1", &image).await?;
    cluster.kill(0).await?;
    cluster.replace_program(0, &without_links);
    cluster.restart(0)?;
    cluster.wait_ready(0).await?;

    cluster.registry(0).pull_and_compare("team/app", "v1", &image).await?;
    assert!(lines(&cluster.logs(0)?, "hard links").any(|line| line["level"] == "ERROR"));
    Ok(())
}
