//! The other nodes stop using a node that cannot serve within two seconds, and use it again after its return.

use portolan_test_kit::binary::binary;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::Image;
use portolan_test_kit::{Result, wait};
use serde_json::Value;
use std::fs;
use std::process::Stdio;
use std::time::{Duration, Instant};
use tokio::process::Command;

/// The promised time, and the additional delay of a busy machine.
const DETECTED_WITHIN: Duration = Duration::from_secs(2);
const SLACK: Duration = Duration::from_millis(500);
const WITHIN: Duration = Duration::from_secs(30);

/// Two regions with two nodes each.
async fn cluster() -> Result<Cluster> {
    let cluster =
        Cluster::start(Options { regions: vec!["eu", "us"], nodes_per_region: 2, ..Options::default() }).await?;
    for server in 0..cluster.nodes().len() {
        let all_healthy = || async {
            let response = status(&cluster, server).await?;
            let nodes = response["nodes"].as_array().ok_or("no nodes")?;
            let healthy = nodes.iter().filter(|node| node["health"]["state"] == "ok").count();
            if healthy == 4 { Ok(()) } else { Err(response.to_string()) }
        };
        wait::until("all nodes to report all others as healthy", WITHIN, all_healthy).await?;
    }
    Ok(cluster)
}

async fn status(cluster: &Cluster, server: usize) -> std::result::Result<Value, String> {
    let response = cluster.registry(server).get("/api/v1/cluster").await.map_err(|error| error.to_string())?;
    let text = response.text().await.map_err(|error| error.to_string())?;
    serde_json::from_str(&text).map_err(|error| error.to_string())
}

fn health(response: &Value, node: u64) -> &str {
    let nodes = response["nodes"].as_array().into_iter().flatten();
    let found = nodes.filter(|found| found["id"] == node).find_map(|found| found["health"]["state"].as_str());
    found.unwrap_or("unknown")
}

/// Whether the node is the last choice for readers in all regions, according to the response of another node.
fn is_last(response: &Value, node: u64) -> bool {
    let orders = response["orders"].as_array().into_iter().flatten();
    let lasts: Vec<_> = orders.filter_map(|order| order["nodes"].as_array()?.last()?.as_u64()).collect();
    lasts.len() == 2 && lasts.iter().all(|last| *last == node)
}

/// Waits until every other node tries this one last and reports one of these states. Returns the duration.
async fn wait_tried_last(cluster: &Cluster, victim: usize, states: &[&str]) -> Result<Duration> {
    let (started, id) = (Instant::now(), cluster.nodes()[victim].id);
    for server in (0..cluster.nodes().len()).filter(|server| *server != victim) {
        let tried_last = || async {
            let response = status(cluster, server).await?;
            let state = health(&response, id);
            if states.contains(&state) && is_last(&response, id) { Ok(()) } else { Err(response.to_string()) }
        };
        wait::until("the node to be tried last", WITHIN, tried_last).await?;
    }
    Ok(started.elapsed())
}

async fn wait_healthy(cluster: &Cluster, victim: usize) -> Result<()> {
    let id = cluster.nodes()[victim].id;
    for server in (0..cluster.nodes().len()).filter(|server| *server != victim) {
        let healthy = || async {
            let response = status(cluster, server).await?;
            if health(&response, id) == "ok" && !is_last(&response, id) { Ok(()) } else { Err(response.to_string()) }
        };
        wait::until("the node to be healthy again", WITHIN, healthy).await?;
    }
    Ok(())
}

/// Maximum number of attempts until the other nodes react in time: a busy machine is late once, a slow implementation
/// each time.
const ATTEMPTS: usize = 3;

/// In the first region, because a healthy node of the last one may be the last choice anyway.
const VICTIM: usize = 0;

/// Whether the reaction was in time. Panics if all attempts were too slow.
fn is_in_time(elapsed: Duration, within: Duration, attempt: usize) -> bool {
    assert!(
        elapsed <= within || attempt < ATTEMPTS,
        "{elapsed:?}, more than {within:?}, in each of {attempt} attempts"
    );
    elapsed <= within
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_paused_node_is_tried_last_within_two_seconds_until_it_resumes() -> Result<()> {
    let cluster = cluster().await?;
    for attempt in 1.. {
        wait_healthy(&cluster, VICTIM).await?;
        cluster.pause(VICTIM)?;
        let elapsed = wait_tried_last(&cluster, VICTIM, &["suspect"]).await;
        let output = command(&cluster, 1).await;
        cluster.resume(VICTIM)?;
        let (elapsed, output) = (elapsed?, output?);
        eprintln!("all other nodes try a paused node last after {elapsed:?}");
        assert!(output.contains("suspect phi "), "{output}");
        wait_healthy(&cluster, VICTIM).await?;
        if is_in_time(elapsed, DETECTED_WITHIN + SLACK, attempt) {
            break;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_node_is_tried_last_until_it_is_restarted() -> Result<()> {
    let mut cluster = cluster().await?;
    for attempt in 1.. {
        cluster.kill(VICTIM).await?;
        let elapsed = wait_tried_last(&cluster, VICTIM, &["gone", "suspect"]).await?;
        eprintln!("all other nodes try a killed node last after {elapsed:?}");
        cluster.restart(VICTIM)?;
        cluster.wait_ready(VICTIM).await?;
        wait_healthy(&cluster, VICTIM).await?;
        if is_in_time(elapsed, DETECTED_WITHIN, attempt) {
            break;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_an_unreadable_disk_is_not_ready_and_pulls_succeed() -> Result<()> {
    let cluster = cluster().await?;
    let image = Image::seeded(7, &[300_000]);
    cluster.registry(VICTIM).push("health/app", "v1", &image).await?;
    let blobs = cluster.nodes()[VICTIM].data.join("blobs");
    let aside = blobs.with_extension("aside");
    for attempt in 1.. {
        fs::rename(&blobs, &aside)?;
        let elapsed = wait_tried_last(&cluster, VICTIM, &["not_ready"]).await;
        let ready = cluster.ops(VICTIM).get("/readyz").await;
        let pulled = cluster.registry(2).pull_and_compare("health/app", "v1", &image).await;
        fs::rename(&aside, &blobs)?;
        let (elapsed, ready) = (elapsed?, ready?);
        eprintln!("all other nodes try a node without its disk last after {elapsed:?}");
        assert_eq!(ready.status().as_u16(), 503);
        let body = ready.text().await?;
        assert!(body.contains("the disk cannot be read"), "{body}");
        pulled?;
        wait_healthy(&cluster, VICTIM).await?;
        if is_in_time(elapsed, DETECTED_WITHIN + SLACK, attempt) {
            break;
        }
    }
    Ok(())
}

/// The output of `portolan cluster status`, with any exit code.
async fn command(cluster: &Cluster, server: usize) -> Result<String> {
    let mut command = Command::new(binary());
    command.args(["cluster", "status", "--server", &cluster.nodes()[server].registry]);
    let output = tokio::time::timeout(WITHIN, command.stdin(Stdio::null()).kill_on_drop(true).output()).await??;
    Ok(String::from_utf8(output.stdout)?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_resumes_after_a_long_pause_is_not_fresh_until_it_is_confirmed() -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    let leader = cluster.leader().await?;
    let victim = (leader + 1) % 3;
    let others = [leader, (leader + 2) % 3];
    let ops = cluster.ops(victim);
    let is_fresh = async || match ops.get("/readyz/fresh").await {
        Ok(response) if response.status() == 200 => Ok(()),
        other => Err(format!("{other:?}")),
    };
    wait::until("a fresh node", WITHIN, &is_fresh).await?;

    cluster.pause(victim)?;
    wait::until("the node to be down", WITHIN, async || {
        let response = status(&cluster, leader).await?;
        let mut nodes = response["nodes"].as_array().into_iter().flatten();
        let is_down = nodes.any(|node| node["id"] == cluster.nodes()[victim].id && node["state"] == "down");
        if is_down { Ok(()) } else { Err(response.to_string()) }
    })
    .await?;

    // Nobody can confirm the node, and none of its attempts has failed yet.
    others.iter().try_for_each(|node| cluster.pause(*node))?;
    cluster.resume(victim)?;
    assert_eq!(ops.get("/readyz/fresh").await?.status(), 503);

    others.iter().try_for_each(|node| cluster.resume(*node))?;
    wait::until("a fresh node", WITHIN, &is_fresh).await?;
    cluster.kill_all().await
}
