//! `portolan dev --access`: a cluster with access control for tests and first steps.

use portolan_test_kit::Result;
use portolan_test_kit::binary::binary;
use portolan_test_kit::client::Registry;
use portolan_test_kit::cluster::{Cluster, Machines, Options};
use portolan_test_kit::image::Image;
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::ports::Ports;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};

/// Time limit for a start or a stop, on a busy machine.
const WITHIN: Duration = Duration::from_secs(60);

/// Starts a cluster of one node, and returns it with the line that it prints when it is ready.
async fn start(folder: &Path, ports: &Ports, options: &[&str]) -> Result<(Child, Value)> {
    let mut dev = Command::new(binary());
    dev.args(["dev", "--json", "--regions", "solo", "--base-port", &ports.base().to_string(), "--data"]).arg(folder);
    let mut dev = dev.args(options).stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
    let mut lines = BufReader::new(dev.stdout.take().ok_or("no standard output")?).lines();
    let line = tokio::time::timeout(WITHIN, lines.next_line()).await??.ok_or("portolan dev has ended")?;
    Ok((dev, serde_json::from_str(&line)?))
}

async fn stop(mut dev: Child) -> Result<()> {
    let pid = dev.id().and_then(|id| Pid::from_raw(id.cast_signed())).ok_or("portolan dev has ended")?;
    kill_process(pid, Signal::INT)?;
    assert_eq!(tokio::time::timeout(WITHIN, dev.wait()).await??.code(), Some(0));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_enforced_cluster_stays_enforced_when_it_is_resumed() -> Result<()> {
    let (folder, ports) = (tempfile::tempdir()?, Ports::take()?);
    let (dev, ready) = start(folder.path(), &ports, &["--access"]).await?;
    let [name, secret] = ["name", "secret"].map(|key| ready["admin"][key].as_str().unwrap_or_default().to_owned());
    assert!(name == "admin" && secret.starts_with("ptl_"), "{name}");
    stop(dev).await?;

    let (dev, ready) = start(folder.path(), &ports, &[]).await?;
    assert!(ready.get("admin").is_none(), "only --access prints the secret");
    let address = ready["nodes"][0]["registry"].as_str().ok_or("no address")?;
    let registry = Registry::new(address, WITHIN);
    assert_eq!(registry.get("/v2/").await?.status().as_u16(), 401);
    assert_eq!(registry.with_login(&name, &secret).get("/v2/").await?.status().as_u16(), 200);
    stop(dev).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_external_address_is_in_pull_commands_and_in_the_token_realm() -> Result<()> {
    let environment = vec![("PORTOLAN_PUBLIC_EXTERNAL_URL", "https://registry.example.org:8443/".to_owned())];
    let mut cluster = Cluster::create(
        Machines::loopback(&["eu"]),
        Options { nodes_per_region: 1, environment, ..Options::default() },
    )
    .await?;
    let registry = cluster.registry(0);
    registry.push("team/app", "v1", &Image::seeded(1, &[1_000])).await?;
    let page = registry.get("/ui/images/team/app:v1").await?.text().await?;
    assert!(page.contains("registry.example.org:8443/team/app"), "{page}");
    cluster.add_robot(0, "root", "", "admin").await?;
    cluster.command(0, &["access", "enforce"]).await?;
    let refused = http_client().get(format!("http://{}/v2/", cluster.nodes()[0].registry)).send().await?;
    let challenge = refused.headers()["www-authenticate"].to_str()?;
    assert!(challenge.contains("realm=\"https://registry.example.org:8443/v2/token\""), "{challenge}");
    cluster.stop().await?;
    Ok(())
}
