#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

use super::{AuditExporter, ExportOptions, ExportTarget};
use crate::chain::ChainHead;
use crate::log::{AuditLog, AuditOptions};
use futures::FutureExt;
use portolan_tls::tls_provider;
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use serde_json::{Value, json};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, Interest};
use tokio::net::TcpListener;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

const WITHIN: Duration = Duration::from_secs(30);
/// Time of the lines in the tests, `1970-01-01T00:16:40.000Z`.
const LINE_MS: u64 = 1_000_000;

/// A server with TLS on loopback, and the file with its certificate. It demands the same one of its clients.
async fn listen(folder: &Path) -> (TcpListener, TlsAcceptor, PathBuf) {
    let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let ca = folder.join("ca.pem");
    std::fs::write(&ca, own.cert.pem()).unwrap();
    std::fs::write(folder.join("key.pem"), own.signing_key.serialize_pem()).unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(own.cert.der().clone()).unwrap();
    let clients = WebPkiClientVerifier::builder_with_provider(roots.into(), tls_provider().into());
    let tls = ServerConfig::builder_with_provider(Arc::new(tls_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(clients.build().unwrap())
        .with_single_cert(vec![own.cert.der().clone()], own.signing_key.into())
        .unwrap();
    (TcpListener::bind("127.0.0.1:0").await.unwrap(), TlsAcceptor::from(Arc::new(tls)), ca)
}

fn open(folder: &Path) -> AuditLog {
    let options = AuditOptions { folder: folder.to_owned(), keep_bytes: 1 << 30, committed: ChainHead::default() };
    AuditLog::open(options).unwrap()
}

fn append(log: &mut AuditLog, count: usize) {
    for _ in 0..count {
        log.append(&json!({"time": "1970-01-01T00:16:40.000Z", "action": "a"})).unwrap();
    }
    log.write().unwrap();
}

fn exporter(target: ExportTarget, ca: Option<PathBuf>, folder: &Path, age_ms: u64) -> Arc<AuditExporter> {
    let identity = ca.as_ref().map(|ca| (ca.clone(), ca.with_file_name("key.pem")));
    let now_ms = Box::new(move || LINE_MS + age_ms);
    let (node, region) = ("eu-1".to_owned(), "eu".to_owned());
    Arc::new(AuditExporter::new(ExportOptions {
        target,
        ca,
        identity,
        folder: folder.to_owned(),
        node,
        region,
        now_ms,
    }))
}

/// Runs an exporter until the end of the test.
fn run(exporter: &Arc<AuditExporter>) -> CancellationToken {
    let (exporter, stop) = (Arc::clone(exporter), CancellationToken::new());
    let until = stop.clone();
    tokio::spawn(async move { exporter.run_until(&until).await });
    stop
}

/// Reads syslog messages, and reports the number of each line. Closes the connection after `limit` messages.
async fn receive(stream: impl AsyncRead + Unpin, limit: usize, received: &UnboundedSender<u64>) {
    let mut stream = BufReader::new(stream);
    for _ in 0..limit {
        let mut length = Vec::new();
        if stream.read_until(b' ', &mut length).await.unwrap_or(0) == 0 {
            return;
        }
        let length: usize = String::from_utf8(length).unwrap().trim_end().parse().unwrap();
        let mut message = vec![0; length];
        stream.read_exact(&mut message).await.unwrap();
        let message = String::from_utf8(message).unwrap();
        let (head, line) = message.split_once(" - AUDIT - ").unwrap();
        assert_eq!(head, "<110>1 1970-01-01T00:16:40.000Z eu-1 portolan");
        let line: Value = serde_json::from_str(line).unwrap();
        received.send(line["seq"].as_u64().unwrap()).unwrap();
    }
}

/// Waits for these lines, some of which may arrive several times.
async fn expect_lines(lines: RangeInclusive<u64>, received: &mut UnboundedReceiver<u64>) {
    let (mut next, last) = lines.into_inner();
    while next <= last {
        let line = timeout(WITHIN, received.recv()).await.unwrap_or_else(|_| panic!("line {next} is missing")).unwrap();
        assert!(line <= next, "line {line} arrived before line {next}");
        next = next.max(line + 1);
    }
}

#[tokio::test]
async fn a_syslog_server_that_restarts_gets_every_line() {
    let folder = tempfile::tempdir().unwrap();
    let (listener, acceptor, ca) = listen(folder.path()).await;
    let address = listener.local_addr().unwrap().to_string();
    let (sender, mut received) = unbounded_channel();
    tokio::spawn(async move {
        // Closes the first connections within a batch.
        for limit in [3, 700].into_iter().chain(std::iter::repeat(usize::MAX)) {
            let stream = acceptor.accept(listener.accept().await.unwrap().0).await.unwrap();
            receive(stream, limit, &sender).await;
        }
    });
    let log_folder = folder.path().join("audit");
    let mut log = open(&log_folder);
    append(&mut log, 1500);
    let exporter = exporter(ExportTarget::Syslog(address), Some(ca), &log_folder, 0);
    let stop = run(&exporter);
    expect_lines(1..=1500, &mut received).await;
    append(&mut log, 2);
    expect_lines(1501..=1502, &mut received).await;
    stop.cancel();
    assert_eq!(exporter.failure(), None);
}

#[tokio::test]
async fn a_collector_gets_the_lines_once_it_accepts_them() {
    let folder = tempfile::tempdir().unwrap();
    let (listener, acceptor, ca) = listen(folder.path()).await;
    let url = format!("https://{}/v1/logs?key=s3cret", listener.local_addr().unwrap());
    let (sender, mut received) = unbounded_channel();
    tokio::spawn(async move {
        for status in ["503 Service Unavailable", "200 OK"] {
            let stream = acceptor.accept(listener.accept().await.unwrap().0).await.unwrap();
            sender.send(collect(stream, |_| status).await).unwrap();
        }
    });
    append(&mut open(folder.path()), 2);
    let stop = run(&exporter(ExportTarget::Otlp(url), Some(ca), folder.path(), 0));
    for _ in 0..2 {
        let (head, body) = timeout(WITHIN, received.recv()).await.unwrap().unwrap();
        assert!(head.starts_with("POST /v1/logs?key=s3cret HTTP/1.1\r\n"), "{head}");
        let logs = &body["resourceLogs"][0];
        let names = logs["resource"]["attributes"].as_array().unwrap().iter().map(|entry| &entry["value"]);
        let names: Vec<_> = names.map(|value| value["stringValue"].as_str().unwrap()).collect();
        assert_eq!(names, ["portolan", "eu-1", "eu"]);
        assert_eq!(logs["scopeLogs"][0]["logRecords"].as_array().unwrap().len(), 2);
    }
    stop.cancel();
}

#[tokio::test]
async fn a_server_that_is_down_for_long_is_reported_without_keys() {
    let folder = tempfile::tempdir().unwrap();
    append(&mut open(folder.path()), 1);
    let closed = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
    for (age_ms, is_reported) in [(590_000, false), (660_000, true)] {
        let target = ExportTarget::Otlp(format!("http://{closed}/v1/logs?key=s3cret"));
        let exporter = exporter(target, None, folder.path(), age_ms);
        let stop = run(&exporter);
        until(|| exporter.error.lock().is_some()).await;
        stop.cancel();
        let failure = exporter.failure().unwrap_or_default();
        assert_eq!(failure.contains("lacks the lines of the last 11 min"), is_reported, "{failure}");
        assert!(!failure.contains("s3cret"), "{failure}");
    }
}

/// Answers one request with the status for its lines. Returns its head and its body.
async fn collect(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    status: impl FnOnce(Vec<u64>) -> &'static str,
) -> (String, Value) {
    let mut stream = BufReader::new(stream);
    let (mut head, mut length) = (String::new(), 0);
    while stream.read_line(&mut head).await.unwrap() > 2 {
        let last = head.lines().last().unwrap_or_default().to_ascii_lowercase();
        length = last.strip_prefix("content-length: ").map_or(length, |value| value.parse().unwrap());
    }
    let mut body = vec![0; length];
    stream.read_exact(&mut body).await.unwrap();
    let body: Value = serde_json::from_slice(&body).unwrap();
    let records = body["resourceLogs"][0]["scopeLogs"][0]["logRecords"].as_array().unwrap().iter();
    let lines = records.map(|record| serde_json::from_str::<Value>(record["body"]["stringValue"].as_str().unwrap()));
    let status = status(lines.map(|line| line.unwrap()["seq"].as_u64().unwrap()).collect());
    let response = format!("HTTP/1.1 {status}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
    stream.get_mut().write_all(response.as_bytes()).await.unwrap();
    let _ = stream.get_mut().shutdown().await;
    (head, body)
}

async fn until(condition: impl Fn() -> bool) {
    let holds = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(WITHIN, holds).await.unwrap();
}

#[tokio::test]
async fn a_collector_with_limits_gets_every_line_that_it_accepts() {
    let (folder, listener) = (tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.1:0").await.unwrap());
    append(&mut open(folder.path()), 20);
    let target = ExportTarget::Otlp(format!("http://{}", listener.local_addr().unwrap()));
    let exporter = exporter(target, None, folder.path(), 0);
    let (stop, mut received) = (run(&exporter), Vec::new());
    while received.last() != Some(&20) {
        let stream = timeout(WITHIN, listener.accept()).await.unwrap().unwrap().0;
        // At first it refuses everything, as a wrong address does.
        let is_wrong = exporter.error.lock().is_none();
        collect(stream, |lines| {
            if lines.len() > 4 {
                return "413 Too Large";
            }
            if is_wrong || lines.contains(&7) {
                return "400 Bad Request";
            }
            received.extend(lines);
            "200 OK"
        })
        .await;
    }
    assert_eq!(received, (1..=20).filter(|line| *line != 7).collect::<Vec<_>>());
    until(|| exporter.failure().is_some_and(|failure| failure.contains("has refused line 7"))).await;
    stop.cancel();
}

#[tokio::test]
async fn lines_count_as_received_only_after_the_syslog_server_has_read_them() {
    let folder = tempfile::tempdir().unwrap();
    let ((listener, acceptor, ca), (sender, mut received)) = (listen(folder.path()).await, unbounded_channel());
    append(&mut open(folder.path()), 100);
    let target = ExportTarget::Syslog(listener.local_addr().unwrap().to_string());
    let exporter = exporter(target, Some(ca), folder.path(), 7_000);
    let stop = run(&exporter);
    let accept = async || acceptor.accept(timeout(WITHIN, listener.accept()).await.unwrap().unwrap().0).await.unwrap();

    // The server hangs until the node has closed its side, and is killed then.
    let hanging = accept().await;
    let readiness = || hanging.get_ref().0.ready(Interest::READABLE).now_or_never();
    until(|| readiness().is_some_and(|ready| ready.unwrap().is_read_closed())).await;
    assert_eq!(exporter.lag().as_secs(), 7);
    drop(hanging);

    receive(accept().await, usize::MAX, &sender).await;
    expect_lines(1..=100, &mut received).await;
    until(|| exporter.lag().is_zero()).await;
    assert_eq!(std::fs::read_to_string(exporter.position()).unwrap(), "100\n");
    stop.cancel();
}
