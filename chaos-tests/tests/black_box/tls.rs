//! TLS of the public port from the perspective of clients: versions, protocols, and the renewal of a certificate during
//! requests.

use portolan_test_kit::binary::binary;
use portolan_test_kit::client::Registry;
use portolan_test_kit::{Result, tool, wait};
use rustix::process::{Pid, Signal, kill_process};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

const WITHIN: Duration = Duration::from_secs(60);
/// Interval at which the node checks its certificate in these tests.
const RELOAD_MS: u64 = 200;

/// A single node.
struct Node {
    folder: TempDir,
    public: String,
    ops: Registry,
    child: Child,
}

/// Whether the required programs are installed.
fn have_programs(test: &str) -> bool {
    tool::installed_or_skip("openssl", test) && tool::installed_or_skip("curl", test)
}

/// Creates a self-signed certificate for the public port, as `NAME.pem` and `NAME.key`. Its subject is `name`.
async fn public_certificate(folder: &Path, name: &str, days: u32) -> Result<()> {
    let command = format!(
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days {days} -subj /CN={name} \
         -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:FALSE \
         -keyout {name}.key -out {name}.pem"
    );
    tool::run_in(WITHIN, Some(folder), "bash", &["-ec", &command]).await?;
    Ok(())
}

/// Creates a CA, and a certificate for the peer port.
async fn peer_certificates(folder: &Path) -> Result<()> {
    let command = "ec='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
        openssl req -x509 $ec -days 9 -subj /CN=authority -keyout ca.key -out ca.pem
        openssl req $ec -subj /CN=peer -keyout peer.key -out peer.csr
        printf 'subjectAltName = DNS:portolan-peer\nextendedKeyUsage = serverAuth, clientAuth\n' >peer.ext
        openssl x509 -req -in peer.csr -CA ca.pem -CAkey ca.key -CAcreateserial -days 9 -extfile peer.ext -out peer.pem";
    tool::run_in(WITHIN, Some(folder), "bash", &["-ec", command]).await?;
    Ok(())
}

/// The addresses of a node.
struct Ports {
    public: String,
    ops: String,
}

/// Writes the configuration of a single node, with `settings` in its `[public]` table.
async fn configure(folder: &Path, settings: &str) -> Result<Ports> {
    peer_certificates(folder).await?;
    let listeners = (0..3).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<std::io::Result<Vec<_>>>()?;
    let ports =
        listeners.iter().map(|listener| Ok(listener.local_addr()?.to_string())).collect::<std::io::Result<Vec<_>>>()?;
    let [public, peer, ops] = [&ports[0], &ports[1], &ports[2]];
    let path = |name: &str| folder.join(name).display().to_string();
    let config = format!(
        "[node]\nname = \"one\"\nregion = \"eu\"\ndata_dir = \"{data}\"\n\
         [cluster]\nmembers = [{{ name = \"one\", region = \"eu\", peer = \"{peer}\" }}]\n\
         [public]\nlisten = \"{public}\"\n{settings}\n\
         [peer]\nlisten = \"{peer}\"\nca = \"{ca}\"\ncert = \"{cert}\"\nkey = \"{key}\"\n\
         [ops]\nlisten = \"{ops}\"\n[limits]\nleave_ms = 0\n[auth]\nmode = \"open\"\n",
        data = path("data"),
        ca = path("ca.pem"),
        cert = path("peer.pem"),
        key = path("peer.key"),
    );
    std::fs::write(folder.join("node.toml"), config)?;
    Ok(Ports { public: public.clone(), ops: ops.clone() })
}

fn serve(folder: &Path) -> Result<Command> {
    let mut command = Command::new(binary());
    let log = std::fs::File::create(folder.join("node.log"))?;
    command.args(["serve", "--config"]).arg(folder.join("node.toml")).stderr(log).kill_on_drop(true);
    Ok(command)
}

impl Node {
    /// Starts a node with `settings` in its `[public]` table.
    async fn start(folder: TempDir, settings: &str) -> Result<Self> {
        let ports = configure(folder.path(), settings).await?;
        let child = serve(folder.path())?.spawn()?;
        let ops = Registry::new(&ports.ops, Duration::from_secs(5));
        wait::until("the node to be ready", WITHIN, || async {
            let response = ops.get("/readyz/write").await.map_err(|error| error.to_string())?;
            if response.status().is_success() { Ok(()) } else { Err(response.status().to_string()) }
        })
        .await?;
        Ok(Self { folder, public: ports.public, ops, child })
    }

    /// Starts a node with TLS, with `tls.pem` and `tls.key` in its folder.
    async fn with_tls(folder: TempDir) -> Result<Self> {
        let [cert, key] = ["tls.pem", "tls.key"].map(|name| folder.path().join(name).display().to_string());
        let settings = format!("tls_cert = \"{cert}\"\ntls_key = \"{key}\"\ntls_reload_ms = {RELOAD_MS}");
        Self::start(folder, &settings).await
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn log(&self) -> Result<String> {
        Ok(std::fs::read_to_string(self.path("node.log"))?)
    }

    /// Waits for a text in the log, and returns its number of occurrences.
    async fn count_in_log(&self, text: &str) -> Result<usize> {
        wait::until(text, WITHIN, || async {
            let log = self.log().map_err(|error| error.to_string())?;
            match log.matches(text).count() {
                0 => Err(log.lines().last().unwrap_or_default().to_owned()),
                count => Ok(count),
            }
        })
        .await
    }

    /// The subject of the certificate for a new connection.
    async fn subject(&self) -> Result<String> {
        let command =
            format!("openssl s_client -connect {} </dev/null 2>/dev/null | openssl x509 -noout -subject", self.public);
        let output = tool::run(WITHIN, "bash", &["-o", "pipefail", "-ec", &command]).await?;
        Ok(output.trim().rsplit(' ').next().unwrap_or_default().to_owned())
    }

    /// Expiry date of the public certificate in the metrics.
    async fn certificate_expiry(&self) -> Result<f64> {
        let metrics = self.ops.get("/metrics").await?.text().await?;
        let name = "portolan_certificate_expiry_timestamp_seconds{certificate=\"public\"} ";
        let value = metrics.lines().find_map(|line| line.strip_prefix(name)).ok_or("no such metric")?;
        Ok(value.parse()?)
    }

    async fn wait_for_subject(&self, name: &str) -> Result<()> {
        wait::until(name, WITHIN, || async {
            let subject = self.subject().await.map_err(|error| error.to_string())?;
            if subject == name { Ok(()) } else { Err(format!("{subject} is served")) }
        })
        .await
    }

    /// Waits until the status of a node with plain HTTP has this text, or no longer has it.
    async fn wait_for_warning(&self, text: &str, is_shown: bool) -> Result<()> {
        let registry = Registry::new(&self.public, WITHIN);
        wait::until(text, WITHIN, || async {
            let response = registry.get("/api/v1/cluster").await.map_err(|error| error.to_string())?;
            let status = response.text().await.map_err(|error| error.to_string())?;
            if status.contains(text) == is_shown { Ok(()) } else { Err(status) }
        })
        .await
    }

    async fn stop(mut self) -> Result<()> {
        let pid = self.child.id().and_then(|id| Pid::from_raw(id.cast_signed())).ok_or("the node has stopped")?;
        kill_process(pid, Signal::TERM)?;
        let ended = tokio::time::timeout(WITHIN, self.child.wait()).await??;
        assert_eq!(ended.code(), Some(0), "SIGTERM causes a clean exit: {}", self.log()?);
        Ok(())
    }
}

/// Runs curl and returns the protocol and the status.
async fn curl(arguments: &[&str]) -> Result<String> {
    let always = ["-sS", "--max-time", "30", "-o", "/dev/null", "-w", "%{http_version} %{http_code}"];
    tool::run(WITHIN, "curl", &[&always[..], arguments].concat()).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_tls_1_2_and_1_3_are_supported_with_http_1_1_and_http_2() -> Result<()> {
    if !have_programs("only_tls_1_2_and_1_3_are_supported_with_http_1_1_and_http_2") {
        return Ok(());
    }
    let folder = tempfile::tempdir()?;
    public_certificate(folder.path(), "tls", 9).await?;
    let node = Node::with_tls(folder).await?;
    let (url, plain) = (format!("https://{}/v2/", node.public), format!("http://{}/v2/", node.public));
    let ca = node.path("tls.pem").display().to_string();
    for (arguments, want) in [
        (["--http1.1", "--tlsv1.2", "--tls-max", "1.2"], "1.1 200"),
        (["--http1.1", "--tlsv1.3", "--tls-max", "1.3"], "1.1 200"),
        (["--http2", "--tlsv1.2", "--tls-max", "1.2"], "2 200"),
        (["--http2", "--tlsv1.3", "--tls-max", "1.3"], "2 200"),
    ] {
        let output = curl(&[&arguments[..], &["--cacert", &ca, &url]].concat()).await?;
        assert_eq!(output, want, "{arguments:?}");
    }
    // OpenSSL in Debian supports these versions only at security level 0.
    let old = ["--tlsv1.0", "--tls-max", "1.1", "--ciphers", "DEFAULT:@SECLEVEL=0", "--cacert", &ca, &url];
    let refused = curl(&old).await.err().ok_or("TLS 1.1 was accepted")?.to_string();
    assert!(refused.contains("alert"), "not refused by the node: {refused}");
    assert!(curl(&["--max-time", "5", &plain]).await.is_err(), "a port with TLS accepted plain HTTP");
    node.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn plain_http_is_supported_with_http_1_1_and_http_2() -> Result<()> {
    if !have_programs("plain_http_is_supported_with_http_1_1_and_http_2") {
        return Ok(());
    }
    let node = Node::start(tempfile::tempdir()?, "plain_http = true").await?;
    let url = format!("http://{}/v2/", node.public);
    assert_eq!(curl(&["--http1.1", &url]).await?, "1.1 200");
    assert_eq!(curl(&["--http2-prior-knowledge", &url]).await?, "2 200");
    node.stop().await
}

#[tokio::test]
async fn the_configuration_must_select_either_tls_or_plain_http() -> Result<()> {
    if !have_programs("the_configuration_must_select_either_tls_or_plain_http") {
        return Ok(());
    }
    for (settings, message) in [
        ("", "must be true (no TLS), or public.tls_cert and public.tls_key must be given"),
        ("plain_http = false", "must be true (no TLS), or public.tls_cert and public.tls_key must be given"),
        ("tls_cert = \"FOLDER/peer.pem\"", "requires public.tls_key"),
        (
            "plain_http = true\ntls_cert = \"FOLDER/peer.pem\"\ntls_key = \"FOLDER/peer.key\"",
            "must not be true together with public.tls_cert",
        ),
        (
            "tls_cert = \"FOLDER/peer.pem\"\ntls_key = \"FOLDER/ca.key\"",
            "public.tls_key does not match public.tls_cert",
        ),
    ] {
        let folder = tempfile::tempdir()?;
        let settings = settings.replace("FOLDER", &folder.path().display().to_string());
        configure(folder.path(), &settings).await?;
        let mut child = serve(folder.path())?.spawn()?;
        let status = tokio::time::timeout(WITHIN, child.wait()).await??;
        let log = std::fs::read_to_string(folder.path().join("node.log"))?;
        assert_eq!(status.code(), Some(2), "{settings}: {log}");
        assert!(log.contains(message), "{settings}: {log}");
        assert!(!folder.path().join("data").exists(), "{settings}: the node created its data folder");
    }
    Ok(())
}

/// A connection that stays open: its input for requests and its output with the responses.
struct OpenConnection {
    _process: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl OpenConnection {
    async fn open(node: &Node) -> Result<Self> {
        let mut process = Command::new("openssl")
            .args(["s_client", "-quiet", "-verify_quiet", "-ign_eof", "-alpn", "http/1.1", "-connect", &node.public])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .spawn()?;
        let input = process.stdin.take().ok_or("no standard input")?;
        let output = BufReader::new(process.stdout.take().ok_or("no standard output")?);
        Ok(Self { _process: process, input, output })
    }

    /// Returns the status line of `GET /v2/`.
    async fn get(&mut self) -> Result<String> {
        let talk = async {
            self.input.write_all(b"GET /v2/ HTTP/1.1\r\nHost: held\r\n\r\n").await?;
            let (mut status, mut length) = (String::new(), 0);
            self.output.read_line(&mut status).await?;
            loop {
                let mut line = String::new();
                self.output.read_line(&mut line).await?;
                if line.trim().is_empty() {
                    break;
                }
                if let Some(value) = line.to_lowercase().strip_prefix("content-length:") {
                    length = value.trim().parse().map_err(std::io::Error::other)?;
                }
            }
            self.output.read_exact(&mut vec![0; length]).await?;
            Ok::<_, std::io::Error>(status.trim().to_owned())
        };
        Ok(tokio::time::timeout(WITHIN, talk).await??)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_renewed_certificate_is_served_without_cutting_connections() -> Result<()> {
    if !have_programs("a_renewed_certificate_is_served_without_cutting_connections") {
        return Ok(());
    }
    let folder = tempfile::tempdir()?;
    for (name, days) in [("tls", 9), ("renewed", 99)] {
        public_certificate(folder.path(), name, days).await?;
    }
    let node = Node::with_tls(folder).await?;
    node.wait_for_subject("tls").await?;
    let expiry = node.certificate_expiry().await?;
    let mut connection = OpenConnection::open(&node).await?;
    assert_eq!(connection.get().await?, "HTTP/1.1 200 OK");
    let download = begin_download(&node).await?;

    // Replaces one file after the other, like most tools.
    std::fs::copy(node.path("renewed.pem"), node.path("tls.pem"))?;
    std::fs::copy(node.path("renewed.key"), node.path("tls.key"))?;
    node.wait_for_subject("renewed").await?;
    assert_eq!(node.count_in_log("the public port serves a renewed certificate").await?, 1);
    assert!(node.log()?.contains("valid_until"), "the log lacks the expiry date");
    let extension = node.certificate_expiry().await? - expiry;
    assert!((extension / 86_400.0 - 90.0).abs() < 0.01, "the metric increased by {extension} s");
    assert_eq!(connection.get().await?, "HTTP/1.1 200 OK", "the open connection still works");
    let url = format!("https://{}/v2/", node.public);
    let ca = node.path("renewed.pem").display().to_string();
    assert_eq!(curl(&["--http2", "--cacert", &ca, &url]).await?, "2 200");
    assert!(download.await??.success(), "the download was interrupted");
    node.stop().await
}

/// Starts a download of several seconds. The returned handle waits for its end.
async fn begin_download(node: &Node) -> Result<tokio::task::JoinHandle<std::io::Result<std::process::ExitStatus>>> {
    let (layer, ca) = (node.path("layer"), node.path("old.pem"));
    std::fs::copy(node.path("tls.pem"), &ca)?;
    std::fs::write(&layer, vec![7; 12 << 20])?;
    let sum = tool::run(WITHIN, "sha256sum", &[&layer.display().to_string()]).await?;
    let digest = format!("sha256:{}", sum.split_whitespace().next().ok_or("no sum")?);
    let (base, data) = (format!("https://{}/v2/tls/blobs", node.public), format!("@{}", layer.display()));
    let (ca, target) = (ca.display().to_string(), node.path("got"));
    let push = format!("{base}/uploads/?digest={digest}");
    let output = curl(&["--cacert", &ca, "-X", "POST", "--data-binary", &data, &push]).await?;
    assert!(output.ends_with("201"), "{output}");
    let mut download = Command::new("curl")
        .args(["-sSf", "--http2", "--limit-rate", "4M", "--cacert", &ca, "-o"])
        .arg(&target)
        .arg(format!("{base}/{digest}"))
        .kill_on_drop(true)
        .spawn()?;
    wait::until("the download to begin", WITHIN, || async {
        match std::fs::metadata(&target) {
            Ok(file) if file.len() > 0 => Ok(()),
            _ => Err("no byte yet".to_owned()),
        }
    })
    .await?;
    Ok(tokio::spawn(async move { download.wait().await }))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invalid_certificate_is_ignored_and_logged_once() -> Result<()> {
    if !have_programs("an_invalid_certificate_is_ignored_and_logged_once") {
        return Ok(());
    }
    let folder = tempfile::tempdir()?;
    for name in ["tls", "renewed"] {
        public_certificate(folder.path(), name, 9).await?;
    }
    let node = Node::with_tls(folder).await?;
    let refused = "the changed certificate of the public port cannot be used";
    // The new certificate without its key.
    std::fs::copy(node.path("renewed.pem"), node.path("tls.pem"))?;
    assert_eq!(node.count_in_log(refused).await?, 1);
    assert!(node.log()?.contains("public.tls_key does not match public.tls_cert"));
    assert_eq!(node.subject().await?, "tls");
    // A truncated certificate, which is another error.
    let whole = std::fs::read(node.path("renewed.pem"))?;
    std::fs::write(node.path("tls.pem"), &whole[..whole.len() / 2])?;
    wait::until("the second refusal", WITHIN, || async {
        let count = node.log().map_err(|error| error.to_string())?.matches(refused).count();
        if count == 2 { Ok(()) } else { Err(format!("{count} refusals")) }
    })
    .await?;
    assert_eq!(node.subject().await?, "tls");
    // Both files are complete now. The earlier errors must not prevent the renewal.
    std::fs::write(node.path("tls.pem"), &whole)?;
    std::fs::copy(node.path("renewed.key"), node.path("tls.key"))?;
    node.wait_for_subject("renewed").await?;
    let log = node.log()?;
    assert!(log.matches(refused).count() <= 3, "more log lines than changes: {log}");
    node.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replaced_kubernetes_secret_renews_the_certificate() -> Result<()> {
    if !have_programs("a_replaced_kubernetes_secret_renews_the_certificate") {
        return Ok(());
    }
    let folder = tempfile::tempdir()?;
    // Like a mounted secret: the files are links into `..data`, which is a link to the folder of a version.
    for name in ["first", "second"] {
        public_certificate(folder.path(), name, 9).await?;
        let version_folder = folder.path().join(format!("..{name}"));
        std::fs::create_dir(&version_folder)?;
        for kind in ["pem", "key"] {
            let from = folder.path().join(format!("{name}.{kind}"));
            std::fs::rename(from, version_folder.join(format!("tls.{kind}")))?;
        }
    }
    let link = |to: &str, name: &str| {
        let new = folder.path().join("..data_tmp");
        std::os::unix::fs::symlink(to, &new)?;
        std::fs::rename(new, folder.path().join(name))
    };
    link("..first", "..data")?;
    link("..data/tls.pem", "tls.pem")?;
    link("..data/tls.key", "tls.key")?;
    let path = folder.path().to_owned();
    let node = Node::with_tls(folder).await?;
    assert_eq!(node.subject().await?, "first");
    let new = path.join("..data_tmp");
    std::os::unix::fs::symlink("..second", &new)?;
    std::fs::rename(new, path.join("..data"))?;
    node.wait_for_subject("second").await?;
    assert!(!node.log()?.contains("cannot be used"), "an atomic replacement caused an error");
    node.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_status_warns_while_the_peer_certificate_is_invalid() -> Result<()> {
    if !have_programs("the_status_warns_while_the_peer_certificate_is_invalid") {
        return Ok(());
    }
    let node = Node::start(tempfile::tempdir()?, "plain_http = true").await?;
    let warning = "refuses the new peer certificate";

    let whole = std::fs::read(node.path("peer.pem"))?;
    std::fs::write(node.path("peer.pem"), &whole[..whole.len() / 2])?;
    node.wait_for_warning(warning, true).await?;

    std::fs::write(node.path("peer.pem"), &whole)?;
    node.wait_for_warning(warning, false).await?;
    node.stop().await
}
