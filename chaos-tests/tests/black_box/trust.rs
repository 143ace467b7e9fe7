//! The CA of a running cluster: its replacement, and the change from certificates that were made by hand.

use crate::joining::{Node, create_cluster};
use crate::operator_cli::portolan;
use portolan_test_kit::client::Registry;
use portolan_test_kit::cluster::{Cluster, Options, PATIENT};
use portolan_test_kit::image::Image;
use portolan_test_kit::{Result, wait};
use serde_json::Value;
use std::path::Path;
use std::time::Duration;

const WITHIN: Duration = Duration::from_secs(90);
const REPO: &str = "trust/app";

/// Runs a command of `portolan cluster trust` until all nodes have finished.
async fn replace_ca(action: &str, server: &str, data: &Path) -> Result<String> {
    let token = data.join("admin.token").display().to_string();
    let line = ["cluster", "trust", action, "--wait", "--server", server, "--token-file", &token];
    let output = portolan(&line).await?;
    assert_eq!(output.code, Some(0), "{}{}", output.stdout, output.stderr);
    Ok(output.stdout)
}

/// Pushes images until a command has ended. Returns its output.
async fn push_during(
    command: impl Future<Output = Result<String>>,
    registry: &Registry,
    image: &Image,
) -> Result<String> {
    let mut command = std::pin::pin!(command);
    let mut pushes = 0;
    loop {
        let tag = format!("v{pushes}");
        tokio::select! {
            output = &mut command => {
                assert!(pushes > 0, "the command ended before the first push");
                return output;
            }
            pushed = registry.push(REPO, &tag, image) => pushed?,
        }
        pushes += 1;
    }
}

/// Waits until a node accepts only the CA of the cluster and has one of its certificates. Returns the certificate of
/// the CA.
async fn settled(node: &Node) -> Result<String> {
    let report = node.report_until("/api/v1/trust", |report| report["stage"] == "settled").await?;
    let ca = report["authorities"][0]["certificate"].as_str().ok_or("no CA")?.to_owned();
    wait::until("the certificate of the new CA", WITHIN, async || {
        let read = |file| std::fs::read_to_string(node.trust(file)).map_err(|error| error.to_string());
        let (roots, chain) = (read("ca.pem")?, read("node.pem")?);
        // The previous CA has signed the new one, and follows it in the chain.
        if roots == ca && chain.matches("BEGIN CERTIFICATE").count() == 3 { Ok(()) } else { Err(chain) }
    })
    .await?;
    Ok(ca)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_ca_is_replaced_during_pushes_and_an_absent_node_returns_with_its_key() -> Result<()> {
    let root = tempfile::tempdir()?;
    let mut nodes = create_cluster(root.path()).await?;
    let before = std::fs::read_to_string(nodes[0].trust("ca.pem"))?;
    nodes[1].kill().await?;
    nodes[0].report_until("/api/v1/nodes", |report| report["nodes"][1]["state"] == "out").await?;

    let data = nodes[0].folder.join("data");
    let image = Image::seeded(7, &[100_000]);
    let output = push_during(replace_ca("rotate", &nodes[0].public, &data), &nodes[0].registry(), &image).await?;
    assert!(output.contains("all nodes use the CA of the cluster"), "{output}");
    let first = settled(&nodes[0]).await?;
    assert_ne!(first, before);
    assert_eq!(settled(&nodes[2]).await?, first);

    // The certificate of this node, and the only CA that it knows, are from before the rotation.
    nodes[1].start_until_ready().await?;
    assert_eq!(settled(&nodes[1]).await?, first);
    nodes[1].registry().pull_and_compare(REPO, "v0", &image).await?;
    let accepted = "accepted a peer certificate of an unknown CA";
    let logs = [&nodes[0], &nodes[2]].map(|node| node.log().unwrap_or_default());
    assert!(logs.iter().any(|log| log.contains(accepted)), "{}", logs[0]);

    // A crash does not stop a rotation.
    let token = data.join("admin.token").display().to_string();
    let line = ["cluster", "trust", "rotate", "--server", &nodes[0].public, "--token-file", &token];
    assert_eq!(portolan(&line).await?.code, Some(0));
    nodes[0].kill().await?;
    nodes[0].start_until_ready().await?;
    let is_new = |report: &Value| report["stage"] == "settled" && report["authorities"][0]["certificate"] != first;
    nodes[1].report_until("/api/v1/trust", is_new).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_with_certificates_made_by_hand_gets_its_own_ca_without_a_stop() -> Result<()> {
    let environment = vec![("PORTOLAN_PUBLIC_TLS_RELOAD_MS", "300".to_owned()), (PATIENT.0, PATIENT.1.to_owned())];
    let mut cluster = Cluster::start(Options { environment, ..Options::default() }).await?;
    let image = Image::seeded(8, &[100_000]);
    cluster.registry(0).push(REPO, "before", &image).await?;
    let (server, data) = (cluster.nodes()[0].registry.clone(), cluster.nodes()[0].data.clone());
    let status = portolan(&["cluster", "trust", "status", "--server", &server]).await?;
    assert!(status.stdout.contains("made by hand"), "{}{}", status.stdout, status.stderr);

    let output = push_during(replace_ca("adopt", &server, &data), &cluster.registry(1), &image).await?;
    assert!(output.contains("all nodes use the CA of the cluster"), "{output}");
    for node in cluster.nodes() {
        assert!(node.data.join("trust/node.pem").exists(), "{}", node.name);
    }
    // Now the cluster can admit nodes with a token.
    let token = data.join("admin.token").display().to_string();
    let created =
        portolan(&["cluster", "token", "--region", "new", "--server", &server, "--token-file", &token]).await?;
    assert_eq!(created.code, Some(0), "{}{}", created.stdout, created.stderr);

    // The configuration still names the files that were made by hand.
    cluster.terminate(2).await?;
    cluster.restart(2)?;
    cluster.wait_writable(2).await?;
    cluster.registry(2).pull_and_compare(REPO, "before", &image).await?;
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_cannot_read_its_names_for_clients_refuses_a_rotation() -> Result<()> {
    let root = tempfile::tempdir()?;
    let nodes = create_cluster(root.path()).await?;
    // Even root cannot read a folder as a file.
    std::fs::create_dir(nodes[0].trust("server.names"))?;

    let token = nodes[0].folder.join("data/admin.token").display().to_string();
    let output =
        portolan(&["cluster", "trust", "rotate", "--server", &nodes[0].public, "--token-file", &token]).await?;
    assert_ne!(output.code, Some(0), "{}", output.stdout);
    assert!(output.stderr.contains("server.names"), "{}", output.stderr);
    Ok(())
}
