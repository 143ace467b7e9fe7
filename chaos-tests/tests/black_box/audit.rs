//! The audit log leaves the node by syslog and OTLP, and the commands evaluate and verify it.

use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::Image;
use portolan_test_kit::{Result, tool, wait};
use serde_json::json;
use std::fs::File;
use std::net::SocketAddr;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Stdio;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::{Child, Command};

const WITHIN: Duration = Duration::from_secs(60);
const REPO: &str = "team/app";

/// Everything that a server has received.
#[derive(Clone, Default)]
struct Received(Arc<Mutex<Vec<u8>>>);

impl Received {
    /// Adds the bytes of a stream until it ends.
    async fn collect(self, mut stream: impl AsyncRead + Unpin) {
        let mut buffer = [0; 4096];
        while let Ok(length @ 1..) = stream.read(&mut buffer).await {
            self.0.lock().expect("no panic").extend(&buffer[..length]);
        }
    }

    async fn wait_for(&self, texts: &[&str]) -> Result<()> {
        wait::until(&format!("{texts:?}"), WITHIN, async || {
            let received = String::from_utf8_lossy(&self.0.lock().expect("no panic")).into_owned();
            if texts.iter().all(|text| received.contains(text)) { Ok(()) } else { Err(received) }
        })
        .await
    }
}

/// Starts a syslog server with TLS, whose certificate is `ca.pem` in the folder.
async fn syslog_server(folder: &Path) -> Result<(Child, String, Received)> {
    let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?;
    std::fs::write(folder.join("ca.pem"), own.cert.pem())?;
    std::fs::write(folder.join("key.pem"), own.signing_key.serialize_pem())?;
    let address = std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?.to_string();
    let mut server = Command::new("openssl")
        .args(["s_server", "-quiet", "-accept", &address, "-cert", "ca.pem", "-key", "key.pem"])
        .current_dir(folder)
        // It would end at the end of its input.
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()?;
    let received = Received::default();
    tokio::spawn(received.clone().collect(server.stdout.take().ok_or("no standard output")?));
    Ok((server, address, received))
}

/// Starts a collector for OTLP over HTTP.
async fn collector() -> Result<(SocketAddr, Received)> {
    let (listener, received) = (TcpListener::bind("127.0.0.1:0").await?, Received::default());
    let (address, bodies) = (listener.local_addr()?, received.clone());
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let bodies = bodies.clone();
            // A killed node closes its connection with an error, which does not matter here.
            tokio::spawn(async move { drop(accept_logs(stream, &bodies).await) });
        }
    });
    Ok((address, received))
}

/// Accepts all requests of a connection, and keeps their bodies.
async fn accept_logs(stream: TcpStream, bodies: &Received) -> std::io::Result<()> {
    let mut stream = BufReader::new(stream);
    loop {
        let mut length = 0;
        loop {
            let mut line = String::new();
            if stream.read_line(&mut line).await? == 0 {
                return Ok(());
            }
            if line.trim().is_empty() {
                break;
            }
            if let Some(value) = line.to_ascii_lowercase().strip_prefix("content-length:") {
                length = value.trim().parse().map_err(std::io::Error::other)?;
            }
        }
        let mut body = vec![0; length];
        stream.read_exact(&mut body).await?;
        bodies.0.lock().expect("no panic").extend(body);
        stream.get_mut().write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").await?;
    }
}

/// Changes a line of the log on the disk of a node, without a change of its length.
fn forge(data: &Path) -> Result<()> {
    let path = data.join("audit/00000000000000000001.jsonl");
    let text = std::fs::read_to_string(&path)?;
    let at = text.find("\"manifest.put\"").ok_or("the push is not in the log")?;
    Ok(File::options().write(true).open(path)?.write_all_at(b"\"manifest.get\"", at as u64)?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_audit_log_is_exported_evaluated_and_verified() -> Result<()> {
    if !tool::installed_or_skip("openssl", "the_audit_log_is_exported_evaluated_and_verified") {
        return Ok(());
    }
    let folder = tempfile::tempdir()?;
    let (_server, syslog, messages) = syslog_server(folder.path()).await?;
    let (otlp, logs) = collector().await?;
    let environment = vec![
        ("PORTOLAN_AUDIT_SYSLOG", syslog),
        ("PORTOLAN_AUDIT_OTLP", format!("http://{otlp}/v1/logs")),
        ("PORTOLAN_AUDIT_CA", folder.path().join("ca.pem").display().to_string()),
    ];
    let options = Options { regions: vec!["solo"], access: true, environment, ..Options::default() };
    let mut cluster = Cluster::start(options).await?;
    let (node, admin) = (cluster.nodes()[0].clone(), cluster.admin().ok_or("no admin")?.clone());
    let registry = cluster.registry(0);
    registry.clone().with_login(&admin.name, &admin.secret).push(REPO, "v1", &Image::seeded(1, &[1_000])).await?;
    messages.wait_for(&[&format!(" {} portolan - AUDIT - {{\"seq\":", node.name), "\"manifest.put\""]).await?;
    logs.wait_for(&["resourceLogs", "\\\"manifest.put\\\""]).await?;

    cluster.portolan(0, &["access", "rehearse"]).await?;
    let eve = cluster.portolan(0, &["robot", "add", "eve"]).await?;
    let secret = eve["secret"].as_str().ok_or("no secret")?;
    registry.with_login("eve", secret).manifest(REPO, "v1").await?;
    wait::until("the expected refusal of eve", WITHIN, async || {
        let report = cluster.portolan(0, &["access", "report"]).await.map_err(|error| error.to_string())?;
        let refusals = report["refusals"].as_array().into_iter().flatten();
        let mut found = refusals.map(|refusal| ["principal", "wanted", "missing"].map(|field| refusal[field].clone()));
        let expected = ["eve", "pull team/app", "reader"].map(|text| json!(text));
        if found.any(|refusal| refusal == expected) { Ok(()) } else { Err(report.to_string()) }
    })
    .await?;

    let verified = cluster.portolan(0, &["audit", "verify"]).await?;
    assert_eq!(verified["nodes"][0]["breaks"], json!([]), "{verified}");
    assert!(verified["nodes"][0]["lines"].as_u64() > Some(3), "{verified}");
    forge(&node.data)?;
    assert!(cluster.portolan(0, &["audit", "verify"]).await.is_err(), "the change was not found");
    cluster.stop().await?;
    Ok(())
}

const RSYSLOG: &str = r#"
global(defaultNetstreamDriverCAFile="HOME/ca.pem" defaultNetstreamDriverCertFile="HOME/ca.pem"
  defaultNetstreamDriverKeyFile="HOME/key.pem")
module(load="imtcp" streamDriver.name="gtls" streamDriver.mode="1" streamDriver.authMode="anon")
input(type="imtcp" address="127.0.0.1" port="PORT")
action(type="omfile" file="HOME/received")
"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rsyslog_gets_the_lines_from_the_time_in_which_it_hung() -> Result<()> {
    if !tool::installed_or_skip("rsyslogd", "a syslog server that hangs") {
        return Ok(());
    }
    let (home, own) = (tool::Home::new()?, rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?);
    let (folder, port) =
        (home.path().display().to_string(), std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?.port());
    let config = RSYSLOG.replace("PORT", &port.to_string()).replace("HOME", &folder);
    for (name, text) in [("ca.pem", own.cert.pem()), ("key.pem", own.signing_key.serialize_pem()), ("conf", config)] {
        std::fs::write(home.path().join(name), text)?;
    }
    let start = || home.start("log", "rsyslogd", &["-n", "-iNONE", "-f", &format!("{folder}/conf")]);
    let environment =
        vec![("PORTOLAN_AUDIT_SYSLOG", format!("127.0.0.1:{port}")), ("PORTOLAN_AUDIT_CA", format!("{folder}/ca.pem"))];
    let mut server = start()?;
    let cluster =
        Cluster::start(Options { regions: vec!["solo"], access: true, environment, ..Options::default() }).await?;
    let arrived = async |texts: &[String]| {
        let received = std::fs::read_to_string(home.path().join("received")).unwrap_or_default();
        texts.iter().find(|text| !received.contains(*text)).cloned().map_or(Ok(()), Err)
    };
    wait::until("the first line", WITHIN, async || arrived(&["\"seq\":1,".to_owned()]).await).await?;
    home.run("kill", &["-STOP", &server.id().ok_or("rsyslog has ended")?.to_string()]).await?;
    let tags: Vec<String> = (10..60).map(|number| format!("during-{number}")).collect();
    for tag in &tags {
        cluster.admin_registry(0, WITHIN).get(&format!("/v2/{REPO}/manifests/{tag}")).await?;
    }
    let unread = format!("ss -Htn sport = :{port} | awk '$2 > 0' | grep .");
    wait::until("unread bytes", WITHIN, async || {
        home.run("sh", &["-c", &unread]).await.map_err(|error| error.to_string())
    })
    .await?;
    server.kill().await?;
    let _restarted = start()?;
    wait::until("all lines", WITHIN, || arrived(&tags)).await
}
