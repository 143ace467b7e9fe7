//! The loss of two of three voters: the remaining node, whether leader or follower, reports it within seconds in
//! `portolan cluster status`, in `portolan top`, in its metrics and in responses to changes.

use portolan_test_kit::binary::binary;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::metrics::Metrics;
use portolan_test_kit::{Result, wait};
use serde_json::{Value, json};
use std::process::{Output, Stdio};
use std::time::{Duration, Instant};
use tokio::process::Command;

/// Time limit for one command.
const WITHIN: Duration = Duration::from_secs(60);
/// Time limit for a correct status after a kill, on a busy machine.
const REPORTED_WITHIN: Duration = Duration::from_secs(10);

async fn portolan(arguments: &[&str]) -> Result<Output> {
    let mut command = Command::new(binary());
    command.args(arguments).stdin(Stdio::null()).kill_on_drop(true);
    for variable in ["PORTOLAN_SERVER", "PORTOLAN_ADMIN_TOKEN_FILE", "PORTOLAN_NODE_DATA_DIR"] {
        command.env_remove(variable);
    }
    Ok(tokio::time::timeout(WITHIN, command.output()).await??)
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Runs `portolan cluster status` until its first line and its exit code are the expected ones.
async fn status_until(cluster: &Cluster, server_node: usize, code: i32, start: &str) -> Result<String> {
    let server = &cluster.nodes()[server_node].registry;
    wait::until(&format!("{start:?} and exit code {code}"), WITHIN, || async {
        let output = portolan(&["cluster", "status", "--server", server]).await.map_err(|error| error.to_string())?;
        let stdout = text(&output.stdout);
        let is_right = output.status.code() == Some(code) && stdout.starts_with(start);
        if is_right { Ok(stdout) } else { Err(format!("{:?}: {stdout}", output.status)) }
    })
    .await
}

/// Kills all nodes except the leader, or except one follower, and returns the remaining one.
async fn kill_majority(cluster: &mut Cluster, keep_leader: bool) -> Result<usize> {
    let leader = cluster.leader().await?;
    let survivor = if keep_leader { leader } else { (leader + 1) % cluster.nodes().len() };
    for node in (0..cluster.nodes().len()).filter(|node| *node != survivor) {
        cluster.kill(node).await?;
    }
    Ok(survivor)
}

async fn check_reports(keep_leader: bool) -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    for node in 0..cluster.nodes().len() {
        status_until(
            &cluster,
            node,
            0,
            "pushes and pulls work: 3 of 3 voters answer; the cluster survives 1 more failure",
        )
        .await?;
    }
    let survivor = kill_majority(&mut cluster, keep_leader).await?;
    let lost = Instant::now();
    let output = status_until(&cluster, survivor, 1, "pushes fail: 1 of 3 voters answers; missing: ").await?;
    let reported_after = lost.elapsed();
    let expected = [("portolan_raft_has_leader", 0.0), ("portolan_raft_leader", 0.0), ("portolan_raft_voters_up", 1.0)];
    wait::until("correct metrics", WITHIN, || async {
        let metrics = Metrics::of(&cluster.nodes()[survivor].ops, WITHIN).await.map_err(|error| error.to_string())?;
        for (name, value) in expected {
            let found = metrics.sum(name);
            if (found - value).abs() > f64::EPSILON {
                return Err(format!("{name} is {found}"));
            }
        }
        Ok(())
    })
    .await?;
    let measured_after = lost.elapsed();
    let role = if keep_leader { "the old leader" } else { "a follower" };
    eprintln!("{role} reports the lost majority after {reported_after:?}, its metrics after {measured_after:?}");
    assert!(
        reported_after < REPORTED_WITHIN && measured_after < REPORTED_WITHIN,
        "{reported_after:?} {measured_after:?}"
    );
    let first = output.lines().next().unwrap_or_default();
    for node in cluster.nodes().iter().filter(|node| node.id != cluster.nodes()[survivor].id) {
        assert!(first.contains(&format!("{} ({}) since ", node.name, node.peer)), "{output}");
        let row = output.lines().find(|line| line.trim_start().starts_with(&node.id.to_string())).unwrap_or_default();
        assert!(row.contains(&node.peer) && row.contains(" down "), "{output}");
    }
    assert!(first.contains("connection refused") && output.contains("leader none"), "{output}");

    let server = cluster.nodes()[survivor].registry.clone();
    let json = portolan(&["cluster", "status", "--json", "--server", &server]).await?;
    let report: Value = serde_json::from_slice(&json.stdout)?;
    assert_eq!(json.status.code(), Some(1));
    let fields = ["health", "pushes", "pulls", "voters", "voters_answering", "failures_tolerated", "leader"];
    let found: Vec<&Value> = fields.iter().map(|field| &report[field]).collect();
    let expected_values =
        [json!("critical"), json!("failing"), json!("stale"), json!(3), json!(1), json!(0), Value::Null];
    assert_eq!(found, expected_values.iter().collect::<Vec<_>>(), "{report}");
    let top = portolan(&["top", "--once", "--server", &server]).await?;
    assert!(text(&top.stdout).trim_start().starts_with("pushes fail: 1 of 3 voters answers"), "{}", text(&top.stdout));
    check_change_errors(&cluster, survivor).await?;

    for node in (0..cluster.nodes().len()).filter(|node| *node != survivor) {
        cluster.restart(node)?;
    }
    status_until(&cluster, survivor, 0, "pushes and pulls work: 3 of 3 voters answer").await?;
    wait_logged_once(&cluster, survivor).await?;
    cluster.stop().await?;
    Ok(())
}

async fn check_change_errors(cluster: &Cluster, survivor: usize) -> Result<()> {
    let node = &cluster.nodes()[survivor];
    let token = node.data.join("admin.token");
    let token = token.to_str().ok_or("a path that is not UTF-8")?;
    for change in [&["repo", "set", "a", "--copies", "1"][..], &["cluster", "transfer-leader"]] {
        let output = portolan(&[change, &["--token-file", token, "--server", &node.registry]].concat()).await?;
        let stderr = text(&output.stderr);
        assert!(
            output.status.code() == Some(1) && stderr.contains("2 of 3 voters do not answer"),
            "{change:?}: {stderr}"
        );
    }
    Ok(())
}

/// Waits for one line at the start of the warning, and one at its end.
async fn wait_logged_once(cluster: &Cluster, node: usize) -> Result<()> {
    wait::until("the log line at the end of the warning", WITHIN, || async {
        let logs = cluster.logs(node).map_err(|error| error.to_string())?;
        let lines = logs.lines().filter(|line| line.contains(r#""warning":"no_majority""#));
        // On a busy machine, the first start may have lacked a majority, too.
        let lines: Vec<&str> = lines.skip_while(|line| line.contains("the node is starting")).collect();
        let ended = lines.iter().filter(|line| line.contains("resolved: pushes fail")).count();
        assert!(lines.len() <= 2, "{lines:#?}");
        if (lines.len(), ended) == (2, 1) { Ok(()) } else { Err(format!("{lines:?}")) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_old_leader_reports_a_lost_majority_within_seconds() -> Result<()> {
    check_reports(true).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_reports_a_lost_majority_within_seconds() -> Result<()> {
    check_reports(false).await
}
