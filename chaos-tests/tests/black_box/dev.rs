//! Tests `portolan dev` and `portolan serve` from the perspective of a new user.

use portolan_test_kit::binary::binary;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::Image;
use portolan_test_kit::ports::Ports;
use portolan_test_kit::{Result, tool, wait};
use std::time::Duration;
use tokio::process::Command;

const WITHIN: Duration = Duration::from_secs(30);
/// Time limit for the demo on a busy machine.
const DEMO_WITHIN: Duration = Duration::from_secs(600);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_cluster_has_all_its_data() -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    let image = Image::seeded(1, &[100_000, 5_000]);
    cluster.registry(0).push("dev/kept", "v1", &image).await?;
    let code = cluster.stop().await?;
    assert_eq!(code, Some(0), "SIGINT causes a clean exit");
    cluster.start_again().await?;
    for node in 0..3 {
        cluster.registry(node).pull_and_compare("dev/kept", "v1", &image).await?;
    }
    cluster.stop().await?;
    Ok(())
}

#[tokio::test]
async fn the_demo_shows_the_loss_of_a_region() -> Result<()> {
    let (ports, folder) = (Ports::take()?, tempfile::tempdir()?);
    let (program, data) = (binary().display().to_string(), folder.path().join("data").display().to_string());
    let demo = ["dev", "--demo", "--data", &data, "--base-port", &ports.base().to_string()];
    let output = tool::run(DEMO_WITHIN, &program, &demo).await?;
    assert!(output.contains("Every pull returned the pushed image, bit for bit"), "{output}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_stop_when_portolan_dev_is_killed() -> Result<()> {
    let mut cluster = Cluster::start(Options { regions: vec!["solo"], ..Options::default() }).await?;
    let pid = cluster.nodes()[0].pid;
    cluster.kill_parent().await?;
    portolan_test_kit::wait::until("the child to end", WITHIN, || async {
        match tokio::fs::metadata(format!("/proc/{pid}")).await {
            Ok(_) => Err(format!("process {pid} is still running")),
            Err(_) => Ok(()),
        }
    })
    .await
}

#[tokio::test]
async fn a_port_in_use_is_named_in_the_error() -> Result<()> {
    let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
    let port = listener.local_addr()?.port();
    let folder = tempfile::tempdir()?;
    let mut dev = Command::new(binary());
    dev.args(["dev", "--base-port", &port.to_string(), "--data"]).arg(folder.path()).kill_on_drop(true);
    let output = tokio::time::timeout(WITHIN, dev.output()).await??;
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success());
    assert!(message.contains(&port.to_string()) && message.contains("--base-port"), "{message}");
    Ok(())
}

#[tokio::test]
async fn a_misspelled_key_is_refused_with_a_suggestion() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let config = folder.path().join("portolan.toml");
    std::fs::write(&config, "[node]\nname = \"a\"\nregoin = \"eu\"\n")?;
    let mut serve = Command::new(binary());
    serve.args(["serve", "--config"]).arg(&config).kill_on_drop(true);
    let output = tokio::time::timeout(WITHIN, serve.output()).await??;
    let message = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(2), "{message}");
    assert!(message.contains("regoin") && message.contains("region"), "{message}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_known_node_with_an_empty_folder_is_refused() -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    cluster.kill(2).await?;
    let data = cluster.nodes()[2].data.clone();
    cluster.lose_disk(2)?;
    let mut serve = Command::new(binary());
    serve.args(["serve", "--config"]).arg(data.join("portolan.toml")).kill_on_drop(true);
    let output = tokio::time::timeout(WITHIN, serve.output()).await??;
    let message = String::from_utf8_lossy(&output.stderr).into_owned() + &String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(2), "{message}");
    assert!(message.contains("must not rejoin under its old id"), "{message}");
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_status_shows_every_node_and_the_leader() -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    let server = cluster.nodes()[1].registry.clone();
    let program = binary();
    let program = program.to_str().ok_or("a path that is not UTF-8")?;
    let (json, status) = wait::until("a status with a leader", WITHIN, async || {
        let arguments = ["cluster", "status", "--json", "--server", &server];
        let json = tool::run(WITHIN, program, &arguments).await.map_err(|error| error.to_string())?;
        let status: serde_json::Value = serde_json::from_str(&json).map_err(|error| error.to_string())?;
        if status["leader"].is_null() { Err(json) } else { Ok((json, status)) }
    })
    .await?;
    for field in ["cluster_id", "epoch", "term", "leader", "nodes", "warnings"] {
        assert!(!status[field].is_null(), "{field} in {json}");
    }
    for (node, expected) in status["nodes"].as_array().ok_or("nodes")?.iter().zip(cluster.nodes()) {
        assert_eq!(node["name"], expected.name.as_str());
        for field in
            ["id", "name", "region", "zone", "role", "voter", "state", "applied", "lag", "last_seen_ms", "version"]
        {
            assert!(node.get(field).is_some(), "{field} in {node}");
        }
    }
    let table = tool::run(WITHIN, program, &["cluster", "status", "--server", &server]).await?;
    for node in cluster.nodes() {
        assert!(table.contains(&node.name), "{table}");
    }
    assert!(!table.contains('\x1b'), "only a terminal gets colors");
    let verbose = tool::run(WITHIN, program, &["cluster", "status", "--verbose", "--server", &server]).await?;
    assert!(verbose.contains("CERTIFICATES END") && !table.contains("CERTIFICATES END"), "{table}\n{verbose}");
    cluster.stop().await?;
    Ok(())
}
