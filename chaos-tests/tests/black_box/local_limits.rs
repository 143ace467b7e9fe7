//! Neither the limit of open files, nor the time limit of a stop, nor the reader of the log ends the work of clients.

use crate::operator_cli::{isolated, portolan};
use portolan_oci::Digest;
use portolan_test_kit::binary::binary;
use portolan_test_kit::ports::Ports;
use portolan_test_kit::{Result, plain_http, tool, wait};
use reqwest::{Client, Method, Response};
use rustix::process::{Pid, Signal, kill_process};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tempfile::TempDir;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::process::Child;
use tokio::time::{interval, timeout};

const WITHIN: Duration = Duration::from_secs(60);
const FILES: usize = 400;
const UPLOADS: &str = "/v2/team/app/blobs/uploads/";
/// A slow client takes this many steps, which together last twice as long as `limits.shutdown_ms`.
const STEPS: usize = 32;
const STEP: Duration = Duration::from_millis(250);

/// A single node with few files and a short stop. Nobody reads its log.
struct LimitedNode {
    process: Child,
    client: Client,
    public: String,
    ops: String,
    _folder: TempDir,
    _ports: Ports,
}

impl LimitedNode {
    async fn start(drain: &str) -> Result<Self> {
        let (folder, ports) = (TempDir::with_prefix("portolan-limits")?, Ports::take()?);
        let [public, peer, ops] = ports.addresses(0)?;
        let dir = folder.path().join("node").display().to_string();
        let init = ["cluster", "init", "--name", "one", "--no-service", "--dir", &dir];
        let addresses = ["--public", &public, "--peer-address", &peer, "--ops", &ops];
        portolan(&[&init[..], &addresses].concat()).await?.success_output()?;
        let script = format!("ulimit -n {FILES} && exec \"$0\" serve --config \"$1/portolan.toml\"");
        let process = isolated(Path::new("/bin/sh"), &["-c", &script, &binary().display().to_string(), &dir])
            .env("PORTOLAN_LIMITS_LEAVE_MS", "0")
            .env("PORTOLAN_LIMITS_SHUTDOWN_MS", "4s")
            .env("PORTOLAN_LIMITS_DRAIN_MS", drain)
            .env_remove("RUST_LOG")
            .stderr(Stdio::piped())
            .spawn()?;
        let client = plain_http::http_builder().no_proxy().pool_max_idle_per_host(0).timeout(WITHIN).build()?;
        let node = Self { process, client, public, ops, _folder: folder, _ports: ports };
        let is_ready = async || node.send(Method::GET, "/readyz/write", &[]).await.map_err(|error| error.to_string());
        wait::until("the start", WITHIN, is_ready).await?;
        Ok(node)
    }

    async fn send(&self, method: Method, target: &str, body: &[u8]) -> Result<Response> {
        let request = self.client.request(method, format!("http://{}{target}", self.public));
        Ok(request.body(body.to_vec()).send().await?.error_for_status()?)
    }

    async fn begin_upload(&self) -> Result<String> {
        Ok(self.send(Method::POST, UPLOADS, &[]).await?.headers()["location"].to_str()?.to_owned())
    }

    fn terminate(&self) -> Result<()> {
        let pid = self.process.id().and_then(|id| Pid::from_raw(id.cast_signed())).ok_or("the node has stopped")?;
        Ok(kill_process(pid, Signal::TERM)?)
    }

    async fn expect_clean_exit(mut self) -> Result<()> {
        assert_eq!(timeout(WITHIN, self.process.wait()).await??.code(), Some(0));
        Ok(())
    }

    /// Stops the node during a slow download, and reads that to its end.
    async fn download_during_stop(&self) -> Result<()> {
        let blob = vec![7; STEPS << 20];
        let digest = Digest::sha256_of(&blob);
        self.send(Method::POST, &format!("{UPLOADS}?digest={digest}"), &blob).await?;
        let mut download = self.send(Method::GET, &format!("/v2/team/app/blobs/{digest}"), &[]).await?;
        self.terminate()?;
        let (mut pace, mut received) = (interval(STEP), 0);
        for step in 1..=STEPS {
            pace.tick().await;
            while received < step << 20 {
                received += download.chunk().await.ok().flatten().ok_or("the download was cut")?.len();
            }
        }
        Ok(())
    }
}

#[tokio::test]
async fn a_stop_waits_for_a_download_that_advances() -> Result<()> {
    let node = LimitedNode::start("9min").await?;
    node.download_during_stop().await?;
    node.expect_clean_exit().await
}

#[tokio::test]
async fn a_stop_waits_no_longer_than_the_service_manager_allows() -> Result<()> {
    let node = LimitedNode::start("1s").await?;
    let error = node.download_during_stop().await.err().ok_or("the stop has waited")?;
    assert_eq!(error.to_string(), "the download was cut");
    node.expect_clean_exit().await
}

#[tokio::test]
async fn a_stop_waits_for_the_next_request_of_an_upload_unless_it_is_abandoned() -> Result<()> {
    let node = LimitedNode::start("9min").await?;
    let (session, _abandoned) = (node.begin_upload().await?, node.begin_upload().await?);
    node.terminate()?;
    let mut pace = interval(STEP);
    for _ in 0..STEPS {
        pace.tick().await;
        node.send(Method::PATCH, &session, &[7]).await?;
    }
    node.send(Method::PUT, &format!("{session}?digest={}", Digest::sha256_of(&[7; STEPS])), &[]).await?;
    node.expect_clean_exit().await
}

#[tokio::test]
async fn idle_connections_and_uploads_leave_files_for_a_push() -> Result<()> {
    let node = LimitedNode::start("0").await?;
    let mut idle = Vec::new();
    for _ in 0..FILES {
        let mut connection = TcpStream::connect(&node.public).await?;
        connection.write_all(b"GET /v2/ HTTP/1.1\r\nHost: registry\r\n\r\n").await?;
        idle.push(connection);
        node.send(Method::PATCH, &node.begin_upload().await?, b"unfinished").await?;
    }
    let session = node.begin_upload().await?;
    node.send(Method::PATCH, &session, b"a").await?;
    node.send(Method::PUT, &format!("{session}?digest={}", Digest::sha256_of(b"ab")), b"b").await?;
    Ok(())
}

#[tokio::test]
async fn a_log_that_nobody_reads_delays_neither_requests_nor_the_stop() -> Result<()> {
    let node = LimitedNode::start("0").await?;
    let client = plain_http::http_builder().no_proxy().timeout(WITHIN).build()?;
    for _ in 0..8_000 {
        client.get(format!("http://{}/v2/", node.public)).send().await?.error_for_status()?.bytes().await?;
    }
    let metrics = client.get(format!("http://{}/metrics", node.ops)).send().await?.text().await?;
    let dropped = metrics.lines().find_map(|line| line.strip_prefix("portolan_log_dropped_lines_total "));
    assert!(dropped.is_some_and(|lines| lines != "0"), "{dropped:?}");
    node.terminate()?;
    node.expect_clean_exit().await
}

#[tokio::test]
async fn a_file_system_without_hard_links_is_refused_before_the_node_has_data() -> Result<()> {
    if !tool::installed_or_skip("strace", "a file system without hard links") {
        return Ok(());
    }
    let folder = TempDir::with_prefix("portolan-limits")?;
    let program = binary().display().to_string();
    let dir = folder.path().join("node").display().to_string();
    let without_links = ["-f", "-o", "/dev/null", "-e", "trace=linkat", "-e", "inject=linkat:error=EPERM"];
    let create = [program.as_str(), "cluster", "init", "--name", "one", "--no-service", "--dir", &dir];

    let output = isolated(Path::new("strace"), &[&without_links[..], &create].concat()).output().await?;

    let message = String::from_utf8(output.stderr)?;
    assert!(!output.status.success() && message.contains("has no hard links"), "{message}");
    Ok(())
}
