//! A haproxy load balancer in front of a cluster. It sends each request to the next node, logs the outcome, and repeats
//! no request that a node may have received.

use crate::cluster::Node;
use crate::plain_http::http_client;
use crate::wait;
use parking_lot::Mutex;
use serde::Deserialize;
use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::process::{Child, Command};

/// Header of every response, including those of haproxy itself. Its value is the [`Entry::id`] of the log line.
pub const REQUEST_HEADER: &str = "X-Balancer-Request";

/// Time limit for haproxy to start, and to detect that a node is down or up.
const WITHIN: Duration = Duration::from_secs(15);

/// The configuration of haproxy without its servers. Clients keep their connections to the frontend `clients`, which
/// passes each request to `requests` on its own connection. Without this hop, haproxy expects the client to repeat a
/// request that is not the first of its connection and fails with its server: it closes the connection without a
/// response or a log line.
const CONFIG: &str = r#"global
    # One thread, so that the log is in the order of the ends of requests.
    nbthread 1
    maxconn 256
    log stdout len 8192 format raw local0

defaults
    mode http
    timeout connect 2s
    timeout client 60s
    timeout server 60s
    timeout check 2s
    # Only after a refused connection does a request go to another node. A node may have received any other one.
    retries 3
    retry-on conn-failure
    option redispatch 1

frontend clients
    bind 127.0.0.1:@PORT@
    http-request set-header X-Balancer-Connection %[src_port]
    default_backend requests

backend requests
    option http-server-close
    server requests abns@portolan-balancer-@PORT@

frontend requests
    bind abns@portolan-balancer-@PORT@
    http-request set-var(txn.connection) req.hdr(X-Balancer-Connection)
    http-request del-header X-Balancer-Connection
    unique-id-format %[uuid()]
    http-after-response set-header @HEADER@ %[unique-id]
    log global
    log-format '{"id":"%ID","connection":"%[var(txn.connection)]","end_ms":%[date(0,ms)],"took_ms":%Ta,"server":"%s","termination":"%ts","status":%ST,"retries":"%rc","method":"%HM","target":"%HPO%HQ"}'
    default_backend nodes

backend nodes
    log global
    balance roundrobin
    http-reuse always
    # This check fails if the node cannot reach the leader, unlike a check of the open port.
    option httpchk GET /readyz/write
    # A busy machine may delay one check. A node that is down misses the next one too.
    default-server check inter 250ms fall 2 rise 1
"#;

/// The outcome of one request.
#[derive(Clone, Debug, Deserialize)]
pub struct Entry {
    /// The value of [`REQUEST_HEADER`] in the response.
    pub id: String,
    /// Port of the client's connection.
    pub connection: String,
    /// End of the request, in milliseconds since 1970.
    pub end_ms: i64,
    /// Duration in milliseconds.
    pub took_ms: i64,
    /// Name of the last node that got the request.
    pub server: String,
    /// The two-letter termination state of haproxy: `--` is a normal end; `S` first means that the server closed the
    /// connection early.
    pub termination: String,
    /// Status of the response; -1 if there was none.
    pub status: i32,
    /// Number of refused connections before this one; it begins with `+` if haproxy then chose another node.
    pub retries: String,
    pub method: String,
    pub target: String,
}

impl Entry {
    /// Start of the request, in milliseconds since 1970.
    #[must_use]
    pub fn start_ms(&self) -> i64 {
        self.end_ms - self.took_ms.max(0)
    }

    /// Whether the request got a complete response from its node, with any status.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.termination == "--" && self.status >= 100
    }

    /// Whether the node failed during the request.
    #[must_use]
    pub fn node_failed(&self) -> bool {
        self.termination.starts_with('S')
    }
}

/// The part of haproxy's log that was read so far.
#[derive(Default)]
struct Log {
    read: u64,
    partial: String,
    entries: Vec<Entry>,
    /// Nodes that haproxy has marked as down and not yet as up.
    down: Vec<String>,
}

/// A running haproxy process. Dropping it kills the process.
pub struct Balancer {
    _process: Child,
    address: String,
    path: PathBuf,
    log: Mutex<Log>,
}

impl Balancer {
    /// Starts haproxy in front of these nodes, with its configuration and its log in `folder`, and waits until it
    /// responds.
    ///
    /// # Errors
    /// When haproxy does not start.
    pub async fn start(nodes: &[Node], folder: &Path) -> crate::Result<Self> {
        let port = TcpListener::bind(("127.0.0.1", 0))?.local_addr()?.port();
        std::fs::create_dir_all(folder)?;
        let (config, path) = (folder.join("haproxy.cfg"), folder.join("haproxy.log"));
        std::fs::write(&config, configuration(nodes, port)?)?;
        let process = Command::new("haproxy")
            .args(["-db", "-f"])
            .arg(&config)
            .stdin(Stdio::null())
            .stdout(File::create(&path)?)
            .stderr(File::create(folder.join("haproxy.err"))?)
            .kill_on_drop(true)
            .spawn()
            .map_err(|error| format!("haproxy: {error}"))?;
        let address = format!("127.0.0.1:{port}");
        let balancer = Self { _process: process, address, path, log: Mutex::default() };
        wait::until("haproxy to respond", WITHIN, || balancer.responds()).await?;
        Ok(balancer)
    }

    /// Address for clients, as `host:port`.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    async fn responds(&self) -> Result<(), String> {
        let url = format!("http://{}/v2/", self.address);
        let response = http_client().get(url).send().await.map_err(|error| error.to_string())?;
        // Nodes that enforce access respond with 401.
        let is_up = response.status().is_success() || response.status() == reqwest::StatusCode::UNAUTHORIZED;
        if is_up { Ok(()) } else { Err(response.status().to_string()) }
    }

    /// All finished requests so far, in order, including every request that was answered before this call.
    ///
    /// # Errors
    /// When the log cannot be read.
    pub async fn entries(&self) -> crate::Result<Vec<Entry>> {
        let marker = format!("/v2/?marker={}", rand::random::<u64>());
        // The log is in order: when it has this request, it has all earlier ones. The status does not matter.
        http_client().get(format!("http://{}{marker}", self.address)).send().await?;
        wait::until("haproxy's log", WITHIN, || async {
            let mut log = self.log.lock();
            log.read_new_lines(&self.path).map_err(|error| error.to_string())?;
            match log.entries.iter().position(|entry| entry.target == marker) {
                Some(end) => Ok(log.entries[..end].to_vec()),
                None => Err("the log lacks the last request".to_owned()),
            }
        })
        .await
    }

    /// Waits until haproxy marks a node as down.
    ///
    /// # Errors
    /// After the time limit.
    pub async fn wait_down(&self, node: &str) -> crate::Result<()> {
        self.wait_state(node, true).await
    }

    /// Waits until haproxy marks a node as up.
    ///
    /// # Errors
    /// After the time limit.
    pub async fn wait_up(&self, node: &str) -> crate::Result<()> {
        self.wait_state(node, false).await
    }

    async fn wait_state(&self, node: &str, down: bool) -> crate::Result<()> {
        let what = format!("haproxy to mark {node} as {}", if down { "down" } else { "up" });
        wait::until(&what, WITHIN, || async {
            let mut log = self.log.lock();
            log.read_new_lines(&self.path).map_err(|error| error.to_string())?;
            if log.down.iter().any(|found| found == node) == down { Ok(()) } else { Err("not yet".to_owned()) }
        })
        .await
    }
}

fn configuration(nodes: &[Node], port: u16) -> crate::Result<String> {
    let mut config = CONFIG.replace("@PORT@", &port.to_string()).replace("@HEADER@", REQUEST_HEADER);
    for node in nodes {
        let (_, ops) = node.ops.rsplit_once(':').ok_or("an ops address without a port")?;
        config += &format!("    server {} {} port {ops}\n", node.name, node.registry);
    }
    Ok(config)
}

impl Log {
    /// Reads the new lines of the log.
    fn read_new_lines(&mut self, path: &Path) -> crate::Result<()> {
        let mut file = File::open(path)?;
        file.seek(SeekFrom::Start(self.read))?;
        let mut added = String::new();
        self.read += file.read_to_string(&mut added)? as u64;
        self.partial += &added;
        while let Some(end) = self.partial.find('\n') {
            let line: String = self.partial.drain(..=end).collect();
            self.parse_line(line.trim_end())?;
        }
        Ok(())
    }

    fn parse_line(&mut self, line: &str) -> crate::Result<()> {
        if line.starts_with('{') {
            self.entries.push(serde_json::from_str(line).map_err(|error| format!("{error} in {line}"))?);
            return Ok(());
        }
        let state_change = line.strip_prefix("Server nodes/").and_then(|line| line.split_once(" is "));
        if let Some((node, state)) = state_change {
            self.down.retain(|found| found != node);
            if state.starts_with("DOWN") {
                self.down.push(node.to_owned());
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{Entry, Log};

    const LINE: &str = r#"{"id":"6ba7b810-9dad","connection":"40112","end_ms":1795271071350,"took_ms":6,"server":"us-east-1","termination":"SH","status":502,"retries":"0","method":"PUT","target":"/v2/a/blobs/uploads/1.01M7?digest=sha256%3Ab7"}"#;

    #[test]
    fn log_lines_have_the_start_and_the_outcome_of_each_request() -> crate::Result<()> {
        let mut log = Log::default();
        log.parse_line(LINE)?;
        log.parse_line(&LINE.replace("SH", "--").replace("502", "201"))?;
        let [cut, complete]: &[Entry; 2] = log.entries.as_slice().try_into()?;
        assert_eq!((cut.start_ms(), cut.is_complete(), cut.node_failed()), (1_795_271_071_344, false, true));
        assert_eq!((complete.status, complete.is_complete(), complete.node_failed()), (201, true, false));
        assert!(log.parse_line("{\"id\":").is_err(), "a malformed line is an error");
        Ok(())
    }

    #[test]
    fn a_node_is_down_until_haproxy_logs_that_it_is_up() -> crate::Result<()> {
        let mut log = Log::default();
        for (line, is_down) in [
            ("Server nodes/us-east-1 is DOWN, reason: Layer4 connection problem, info: \"Connection refused\"", true),
            ("Server nodes/us-east-1 is DOWN, reason: Layer4 timeout", true),
            ("Server nodes/us-east-1 is UP, reason: Layer7 check passed, code: 200", false),
        ] {
            log.parse_line(line)?;
            assert_eq!(log.down.iter().any(|node| node == "us-east-1"), is_down, "{line}");
        }
        Ok(())
    }
}
