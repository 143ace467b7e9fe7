//! A node that leaves: load balancers notice it first, and no request is lost.

use crate::support::{Client, Server, until_status};
use portolan_api::ServerStop;
use portolan_testing::Setup;
use portolan_testing::plain_http::http_builder;
use reqwest::StatusCode;
use serde_json::Value;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(20);
const REQUEST: &[u8] = b"GET /v2/ HTTP/1.1\r\nHost: x\r\n\r\n";

/// Reads one response to `REQUEST`, whose body is empty or short.
async fn read_response(stream: &mut TcpStream) -> String {
    let mut response = String::new();
    while !response.contains("\r\n\r\n") {
        let mut buffer = [0; 1024];
        let read = timeout(TIMEOUT, stream.read(&mut buffer)).await.unwrap().unwrap();
        assert!(read > 0, "closed without a response");
        response.push_str(&String::from_utf8_lossy(&buffer[..read]));
    }
    response.to_lowercase()
}

async fn connect(address: SocketAddr) -> TcpStream {
    TcpStream::connect(address).await.unwrap()
}

#[tokio::test]
async fn the_public_port_reports_readiness_without_reasons() {
    let server = Server::start().await;
    let client = server.client(1);
    for path in ["/readyz", "/readyz/write"] {
        let ready = until_status(StatusCode::OK, || client.get(path)).await;
        assert_eq!(ready.text().await.unwrap(), "ready\n");
    }
    server.cluster.registry(1).leave();
    for path in ["/readyz", "/readyz/write"] {
        let leaving = client.get(path).await;
        assert_eq!(leaving.status(), 503);
        assert_eq!(leaving.text().await.unwrap(), "not ready\n");
        assert!(server.ops(1, path).await.1.contains("the node is stopping"));
    }
    // The node serves requests for as long as its port is open.
    assert_eq!(client.get("/v2/").await.status(), 200);
    server.stop().await;
}

#[tokio::test]
async fn a_node_that_is_short_of_space_closes_the_connection_of_a_push() {
    let server = Server::start().await;
    let client = server.client(1);

    for is_short in [false, true] {
        server.cluster.layers(1).consensus.set_short_of_space(is_short);

        let response = client.send("POST", "/v2/app/blobs/uploads/").await;
        assert_eq!(response.status(), 202);
        assert_eq!(response.headers().contains_key("connection"), is_short);
    }
    server.stop().await;
}

#[tokio::test]
async fn a_leaving_node_serves_its_clients_and_closes_their_connections() {
    let mut server = Server::start().await;
    let stop = ServerStop::default();
    let address = server.add_port(1, stop.clone()).await;
    let (mut kept, mut late) = (connect(address).await, connect(address).await);
    kept.write_all(REQUEST).await.unwrap();
    assert!(!read_response(&mut kept).await.contains("connection: close"));
    let http2 = http_builder().http2_prior_knowledge().build().unwrap();
    let over_http2 = || async { http2.get(format!("http://{address}/v2/")).send().await.unwrap().status() };
    assert_eq!(over_http2().await, 200);

    stop.leaving.cancel();
    kept.write_all(REQUEST).await.unwrap();
    assert!(read_response(&mut kept).await.contains("connection: close"));
    assert_eq!(timeout(TIMEOUT, kept.read(&mut [0; 64])).await.unwrap().unwrap(), 0);
    for _ in 0..20 {
        assert_eq!(over_http2().await, 200);
    }
    let mut new = connect(address).await;
    new.write_all(REQUEST).await.unwrap();
    assert!(read_response(&mut new).await.starts_with("http/1.1 200"));

    // Clients that have connected before the port closes are still served.
    let mut last = connect(address).await;
    stop.closing.cancel();
    for stream in [&mut last, &mut late] {
        stream.write_all(REQUEST).await.unwrap();
        assert!(read_response(stream).await.starts_with("http/1.1 200"));
    }
    crate::support::until(async || match TcpStream::connect(address).await {
        Ok(_) => Err("the port is still open".to_owned()),
        Err(_) => Ok(()),
    })
    .await;
    server.stop().await;
}

/// Waits until the status of the cluster has a notice about maintenance with this text.
async fn until_notice(client: &Client, expected: &str) {
    let is_expected = |issue: &Value| {
        issue["name"] == "node_in_maintenance" && issue["text"].as_str().is_some_and(|text| text.contains(expected))
    };
    client.report_until("cluster", |report| report["issues"].as_array().unwrap().iter().any(is_expected)).await;
}

#[tokio::test]
async fn a_node_waits_to_stop_until_the_previous_one_is_ready_again() {
    let mut server = Server::with(Setup { nodes: 3, ..Setup::default() }).await;
    let stop_limit = Duration::from_secs(1);
    timeout(TIMEOUT, server.cluster.registry(1).maintenance.begin(TIMEOUT, stop_limit)).await.unwrap();
    until_notice(&server.client(3), "n1 (n1:7000) is in maintenance").await;
    let is_in_progress = |report: &Value| {
        let operation = &report["operations"][0];
        operation["kind"] == "maintenance" && operation["node"] == "n1" && operation["ends_at"].is_string()
    };
    server.client(3).report_until("cluster", is_in_progress).await;

    // The limit of its own wait ends this one.
    let began = Instant::now();
    server.cluster.registry(3).maintenance.begin(Duration::from_millis(600), stop_limit).await;
    assert!(began.elapsed() >= Duration::from_millis(600), "node 3 did not wait for node 1");

    let second = server.cluster.registry(2);
    let waiting = tokio::spawn(async move { second.maintenance.begin(TIMEOUT, stop_limit).await });
    until_notice(&server.client(2), "n2 (n2:7000) has received SIGTERM").await;
    for path in ["/readyz", "/readyz/write"] {
        let (status, text) = server.ops(2, path).await;
        assert_eq!((status.as_u16(), text.lines().next()), (200, Some("ready")), "{path}: {text}");
        assert!(text.contains("stops when n1 is ready"), "{path}: {text}");
    }
    assert!(!waiting.is_finished());

    server.restart(1).await;
    timeout(TIMEOUT, waiting).await.unwrap().unwrap();
    until_notice(&server.client(1), "n2 (n2:7000) is in maintenance").await;
    assert_eq!(server.ops(2, "/readyz").await.1, "ready\n");
    server.stop().await;
}

#[tokio::test]
async fn a_node_does_not_wait_to_stop_if_no_majority_or_no_other_node_is_left() {
    let single = Server::start().await;
    let begin = |server: &Server, node| {
        let registry = server.cluster.registry(node);
        async move { timeout(TIMEOUT, registry.maintenance.begin(10 * TIMEOUT, TIMEOUT)).await.is_ok() }
    };
    assert!(begin(&single, 1).await, "a single node waited");
    single.stop().await;

    let server = Server::with(Setup { nodes: 3, ..Setup::default() }).await;
    assert!(begin(&server, 1).await);
    for node in [1, 2] {
        server.cluster.cut(node);
    }
    assert!(begin(&server, 3).await, "node 3 waited, although no majority answers");
    server.stop().await;
}
