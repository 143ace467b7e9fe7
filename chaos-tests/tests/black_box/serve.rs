//! Tests `portolan serve` with the configuration in `docs/member-list.md`, with TLS for clients, and restarts.

use crate::pages::markdown::{example, replace_required};
use portolan_test_kit::Result;
use portolan_test_kit::binary::binary;
use portolan_test_kit::client::Registry;
use portolan_test_kit::image::Image;
use portolan_test_kit::{tool, wait};
use rustix::process::{Pid, Signal, kill_process};
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::process::{Child, Command};

const WITHIN: Duration = Duration::from_secs(60);
const MEMBER_LIST_PAGE: &str = "docs/member-list.md";
const NAMES: [&str; 3] = ["eu-west-1", "us-east-1", "ap-south-1"];

/// Texts in the configuration of the page, with their replacements.
const OPEN: (&str, &str) = ("mode = \"enforce\"", "mode = \"open\"");
const PLAIN_HTTP: (&str, &str) =
    ("tls_cert = \"/etc/portolan/registry.pem\"\ntls_key = \"/etc/portolan/registry.key\"", "plain_http = true");

/// A node of a cluster with a fixed member list.
struct Node {
    config: PathBuf,
    registry: String,
    ops: String,
    child: Child,
}

impl Node {
    async fn wait_ready(&self) -> Result<()> {
        let ops = Registry::new(&self.ops, Duration::from_secs(5));
        wait::until("a node to be ready", WITHIN, || async {
            let response = ops.get("/readyz/write").await.map_err(|error| error.to_string())?;
            if response.status().is_success() { Ok(()) } else { Err(response.status().to_string()) }
        })
        .await
    }

    fn terminate(&self) -> Result<()> {
        let pid = self.child.id().and_then(|id| Pid::from_raw(id.cast_signed())).ok_or("the node has stopped")?;
        Ok(kill_process(pid, Signal::TERM)?)
    }

    async fn wait_exit(&mut self) -> Result<ExitStatus> {
        Ok(tokio::time::timeout(WITHIN, self.child.wait()).await??)
    }
}

fn free_ports(count: usize) -> Result<Vec<u16>> {
    let listeners = (0..count).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<std::io::Result<Vec<_>>>()?;
    Ok(listeners
        .iter()
        .map(TcpListener::local_addr)
        .collect::<std::io::Result<Vec<_>>>()?
        .iter()
        .map(SocketAddr::port)
        .collect())
}

fn start(config: &Path) -> Result<Child> {
    let log = std::fs::File::options().create(true).append(true).open(config.with_extension("log"))?;
    Ok(Command::new(binary()).args(["serve", "--config"]).arg(config).stderr(log).kill_on_drop(true).spawn()?)
}

/// Creates `registry.pem` and `registry.key`, and returns the path of the certificate.
async fn create_registry_certificate(folder: &Path) -> Result<String> {
    let command = "openssl req -x509 -newkey rsa:2048 -nodes -days 9 -subj /CN=registry \
                -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:FALSE \
                -keyout registry.key -out registry.pem";
    tool::run_in(WITHIN, Some(folder), "bash", &["-ec", command]).await?;
    Ok(folder.join("registry.pem").display().to_string())
}

/// Follows the steps in `docs/member-list.md` within `folder`, with addresses of this machine, and with these changes
/// of the configuration.
async fn follow_the_member_list_page(folder: &Path, changes: &[(&str, &str)]) -> Result<Vec<Node>> {
    let recipe = example(MEMBER_LIST_PAGE, "sh", "openssl req")?;
    tool::run_in(WITHIN, Some(folder), "bash", &["-ec", &recipe]).await?;
    let ports = free_ports(9)?;
    let mut config = example(MEMBER_LIST_PAGE, "toml", "members")?;
    for (at, address) in ["10.0.1.10:7000", "10.0.2.10:7000", "10.0.3.10:7000"].iter().enumerate() {
        config = replace_required(&config, address, &format!("127.0.0.1:{}", ports[at]))?;
    }
    config = replace_required(&config, "/etc/portolan/ca.pem", &folder.join("ca.pem").display().to_string())?;
    for (from, to) in changes {
        config = replace_required(&config, from, to)?;
    }
    config = config.replace("/etc/portolan/registry", &folder.join("registry").display().to_string());
    let mut nodes = Vec::new();
    for (at, name) in NAMES.iter().enumerate() {
        let region = name.trim_end_matches("-1");
        let [registry, ops] = [3, 6].map(|offset| format!("127.0.0.1:{}", ports[offset + at]));
        let mut node_config = replace_required(
            &config,
            "[node]\nname = \"eu-west-1\"\nregion = \"eu-west\"",
            &format!("[node]\nname = \"{name}\"\nregion = \"{region}\""),
        )?;
        node_config = replace_required(
            &node_config,
            "/var/lib/portolan",
            &folder.join(format!("data-{name}")).display().to_string(),
        )?;
        node_config = replace_required(&node_config, "0.0.0.0:5000", &registry)?;
        node_config = replace_required(&node_config, "0.0.0.0:7000", &format!("127.0.0.1:{}", ports[at]))?;
        node_config = replace_required(&node_config, "/etc/portolan/node", &folder.join(name).display().to_string())?;
        node_config.push_str(&format!("\n[ops]\nlisten = \"{ops}\"\n\n[limits]\nleave_ms = 500\n"));
        let path = folder.join(format!("{name}.toml"));
        std::fs::write(&path, node_config)?;
        nodes.push(Node { child: start(&path)?, config: path, registry, ops });
    }
    for node in &nodes {
        node.wait_ready().await?;
    }
    Ok(nodes)
}

async fn stop(nodes: &mut [Node]) -> Result<()> {
    for node in nodes.iter() {
        node.terminate()?;
    }
    for node in nodes {
        assert_eq!(node.wait_exit().await?.code(), Some(0), "SIGTERM causes a clean exit");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_documented_configuration_refuses_anonymous_clients() -> Result<()> {
    let test = "the_documented_configuration_refuses_anonymous_clients";
    if !tool::installed_or_skip("openssl", test) || !tool::installed_or_skip("curl", test) {
        return Ok(());
    }
    let folder = tempfile::tempdir()?;
    let cert = create_registry_certificate(folder.path()).await?;
    let mut nodes = follow_the_member_list_page(folder.path(), &[]).await?;

    let push = format!("https://{}/v2/team/app/blobs/uploads/", nodes[0].registry);
    let curl = ["-sS", "--cacert", &cert, "-o", "/dev/null", "-w", "%{http_code}", "-X", "POST", &push];
    let status = tool::run(WITHIN, "curl", &curl).await?;

    assert_eq!(status.trim(), "401");
    stop(&mut nodes).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_connect_over_tls_with_certificates_from_files() -> Result<()> {
    if !tool::installed_or_skip("openssl", "clients_connect_over_tls_with_certificates_from_files")
        || !tool::installed_or_skip("curl", "clients_connect_over_tls_with_certificates_from_files")
    {
        return Ok(());
    }
    let folder = tempfile::tempdir()?;
    let cert = create_registry_certificate(folder.path()).await?;
    let mut nodes = follow_the_member_list_page(folder.path(), &[OPEN]).await?;
    let server = format!("https://{}", nodes[1].registry);
    let program = binary();
    let program = program.to_str().ok_or("a path that is not UTF-8")?;
    let status = tool::run(WITHIN, program, &["cluster", "status", "--server", &server, "--ca", &cert]).await?;
    assert!(NAMES.iter().all(|name| status.contains(name)), "{status}");
    let untrusted = tool::run(WITHIN, program, &["cluster", "status", "--server", &server]).await;
    let message = untrusted.err().map(|error| error.to_string()).unwrap_or_default();
    assert!(message.contains("UnknownIssuer") && message.contains("--ca"), "{message}");
    for version in ["--http1.1", "--http2"] {
        let layer = folder.path().join("layer");
        std::fs::write(&layer, version.repeat(1_000_000))?;
        let sum = tool::run(WITHIN, "sha256sum", &[&layer.display().to_string()]).await?;
        let digest = sum.split_whitespace().next().ok_or("no sum")?;
        let push = format!("{server}/v2/tls/blobs/uploads/?digest=sha256:{digest}");
        let data = format!("@{}", layer.display());
        let curl = ["-sSf", version, "--cacert", &cert];
        let body = ["-X", "POST", "-H", "Content-Type: application/octet-stream", "--data-binary", &data, &push];
        tool::run(WITHIN, "curl", &[&curl[..], &body].concat()).await?;
        let back = folder.path().join("back").display().to_string();
        let pull = format!("https://{}/v2/tls/blobs/sha256:{digest}", nodes[2].registry);
        tool::run(WITHIN, "curl", &[&curl[..], &["-o", &back, &pull]].concat()).await?;
        assert_eq!(std::fs::read(&layer)?, std::fs::read(&back)?, "{version}");
    }
    stop(&mut nodes).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolling_restart_interrupts_no_pull() -> Result<()> {
    if !tool::installed_or_skip("openssl", "a_rolling_restart_interrupts_no_pull") {
        return Ok(());
    }
    let folder = tempfile::tempdir()?;
    let mut nodes = follow_the_member_list_page(folder.path(), &[OPEN, PLAIN_HTTP]).await?;
    let image = Image::seeded(7, &[24 << 20, 40_000]);
    let client = |node: &Node| Registry::new(&node.registry, Duration::from_secs(30));
    client(&nodes[0]).push("roll/app", "v1", &image).await?;
    for node in &nodes {
        client(node).pull_and_compare("roll/app", "v1", &image).await?;
    }
    let large = image.blobs().max_by_key(|blob| blob.bytes.len()).ok_or("no blob")?.clone();
    for at in 0..nodes.len() {
        let others: Vec<Registry> =
            nodes.iter().enumerate().filter(|(other, _)| *other != at).map(|(_, node)| client(node)).collect();
        let (stop_load, rounds) = (Arc::new(AtomicBool::new(false)), AtomicUsize::new(0));
        let load = async {
            while !stop_load.load(Ordering::Relaxed) {
                for other in &others {
                    other.pull_and_compare("roll/app", "v1", &image).await?;
                }
                rounds.fetch_add(1, Ordering::Relaxed);
            }
            Ok::<_, portolan_test_kit::client::Failure>(())
        };
        let restart = async {
            let result = restart(&mut nodes[at], &large).await;
            stop_load.store(true, Ordering::Relaxed);
            result
        };
        let (load, restart) = tokio::join!(load, restart);
        load?;
        restart?;
        assert!(rounds.load(Ordering::Relaxed) > 0, "no pull ended during the restart");
    }
    stop(&mut nodes).await
}

/// Stops a node during a download and restarts it.
async fn restart(node: &mut Node, blob: &portolan_test_kit::image::Blob) -> Result<()> {
    let client = Registry::new(&node.registry, Duration::from_secs(30));
    let mut download = client.get(&format!("/v2/roll/app/blobs/{}", blob.digest)).await?;
    let mut bytes = download.chunk().await?.ok_or("no bytes")?.to_vec();
    node.terminate()?;
    let ops = Registry::new(&node.ops, Duration::from_secs(5));
    wait::until("/readyz to fail", WITHIN, || async {
        let response = ops.get("/readyz").await.map_err(|error| error.to_string())?;
        if response.status().is_success() { Err("it succeeds".to_owned()) } else { Ok(()) }
    })
    .await?;
    while let Some(chunk) = download.chunk().await? {
        bytes.extend_from_slice(&chunk);
    }
    assert!(bytes == blob.bytes, "received {} of {} bytes", bytes.len(), blob.bytes.len());
    assert_eq!(node.wait_exit().await?.code(), Some(0), "SIGTERM causes a clean exit");
    node.child = start(&node.config)?;
    node.wait_ready().await
}
