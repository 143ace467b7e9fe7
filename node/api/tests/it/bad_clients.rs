//! Clients that send no request, or do not read the response: none of them keeps its slot.

use crate::support::{Client, Server, random};
use portolan_registry::RegistryConfig;
use portolan_registry::config::{LimitSettings, UploadSettings};
use portolan_testing::Setup;
use portolan_testing::plain_http::{http_builder, http_client};
use reqwest::StatusCode;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(20);

async fn with_limits(limits: LimitSettings) -> Server {
    let registry = RegistryConfig { limits, ..portolan_testing::config() };
    Server::with(Setup { registry, ..Setup::default() }).await
}

/// Sends some bytes, then nothing more, and waits until the server closes the connection.
async fn assert_closed_after(address: SocketAddr, bytes: &[u8]) {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(bytes).await.unwrap();
    let mut response = Vec::new();
    // The connection may also end with a reset.
    let result = timeout(TIMEOUT, stream.read_to_end(&mut response)).await;
    assert!(result.is_ok(), "still open after {:?}", String::from_utf8_lossy(bytes));
}

/// The preface of an HTTP/2 connection, with empty settings.
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\x00\x00\x00\x04\x00\x00\x00\x00\x00";
const REQUEST: &[u8] = b"GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n";

#[tokio::test]
async fn a_connection_without_a_request_is_closed() {
    let server =
        with_limits(LimitSettings { idle_timeout_ms: 200, header_timeout_ms: 200, ..LimitSettings::default() }).await;
    let prefixes: [&[u8]; 6] = [b"", b"P", b"PRI * HTTP/2.0\r\n", b"GET /v2/ HTTP/1.1\r\nHost", HTTP2_PREFACE, REQUEST];
    for address in [server.ports(1).public, server.ports(1).ops] {
        for bytes in prefixes {
            assert_closed_after(address, bytes).await;
        }
    }
    server.stop().await;
}

#[tokio::test]
async fn the_header_timeout_applies_only_to_started_requests() {
    let server = with_limits(LimitSettings { header_timeout_ms: 200, ..LimitSettings::default() }).await;
    let address = server.ports(1).public;
    for idle in [&b""[..], HTTP2_PREFACE, REQUEST] {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(idle).await.unwrap();
        // Responses and pings arrive, but the connection stays open.
        let end = timeout(Duration::from_millis(1500), stream.read_to_end(&mut Vec::new())).await;
        assert!(end.is_err(), "closed after {:?}", String::from_utf8_lossy(idle));
        if idle != HTTP2_PREFACE {
            stream.write_all(REQUEST).await.unwrap();
            let mut response = [0; 8];
            timeout(TIMEOUT, stream.read_exact(&mut response)).await.unwrap().unwrap();
            assert_eq!(&response, b"HTTP/1.1");
        }
    }
    // The second request of a connection begins, but does not continue.
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(REQUEST).await.unwrap();
    timeout(TIMEOUT, stream.read_exact(&mut [0; 8])).await.unwrap().unwrap();
    stream.write_all(b"GET /v2/ HT").await.unwrap();
    assert!(timeout(TIMEOUT, stream.read_to_end(&mut Vec::new())).await.is_ok(), "still open");
    server.stop().await;
}

#[tokio::test]
async fn idle_connections_are_closed_for_new_ones() {
    let server = with_limits(LimitSettings::default()).await;
    for address in [server.ports(1).public, server.ports(1).ops] {
        // More connections than the ports of this test accept.
        let mut idle = Vec::new();
        for index in 0..100 {
            let mut stream = TcpStream::connect(address).await.unwrap();
            stream.write_all([&b""[..], HTTP2_PREFACE, REQUEST][index % 3]).await.unwrap();
            idle.push(stream);
        }
        let ready = http_client().get(format!("http://{address}/readyz")).send();
        assert_eq!(timeout(TIMEOUT, ready).await.unwrap().unwrap().status(), 200);
        // The first connection was idle for longest, so the server closed it.
        timeout(TIMEOUT, idle[0].read_to_end(&mut Vec::new())).await.unwrap().unwrap();
    }
    server.stop().await;
}

#[tokio::test]
async fn a_client_that_reads_only_after_sending_gets_the_error_response() {
    let server = with_limits(LimitSettings::default()).await;
    let head = "PATCH /v2/a/blobs/uploads/1.01MA4VZ79Z943EV2DRRDVRMBZC HTTP/1.1\r\nHost: x\r\n";
    let (length, chunk) = (20 << 20, vec![7; 1 << 20]);
    for framing in [format!("Content-Length: {length}\r\n\r\n"), "Transfer-Encoding: chunked\r\n\r\n".to_owned()] {
        for _ in 0..10 {
            let mut stream = TcpStream::connect(server.ports(1).public).await.unwrap();
            stream.write_all(format!("{head}{framing}").as_bytes()).await.unwrap();
            for _ in 0..20 {
                let chunk_header = if framing.starts_with('C') { Vec::new() } else { b"100000\r\n".to_vec() };
                timeout(TIMEOUT, stream.write_all(&[&chunk_header[..], &chunk[..]].concat())).await.unwrap().unwrap();
                if !framing.starts_with('C') {
                    stream.write_all(b"\r\n").await.unwrap();
                }
            }
            let mut response = Vec::new();
            timeout(TIMEOUT, stream.read_to_end(&mut response)).await.unwrap().unwrap();
            let response = String::from_utf8_lossy(&response);
            assert!(response.starts_with("HTTP/1.1 404 ") && response.contains("BLOB_UPLOAD_UNKNOWN"), "{response}");
        }
    }
    server.stop().await;
}

#[tokio::test]
async fn a_stalled_manifest_upload_gets_408() {
    let uploads = UploadSettings { idle_timeout_ms: 200, ..UploadSettings::default() };
    let registry = RegistryConfig { uploads, ..portolan_testing::config() };
    let server = Server::with(Setup { registry, ..Setup::default() }).await;
    let mut stalled = TcpStream::connect(server.ports(1).public).await.unwrap();
    stalled.write_all(b"PUT /v2/a/manifests/t HTTP/1.1\r\nHost: x\r\nContent-Length: 100\r\n\r\n{").await.unwrap();
    let mut response = vec![0; 12];
    timeout(TIMEOUT, stalled.read_exact(&mut response)).await.unwrap().unwrap();
    assert_eq!(response, b"HTTP/1.1 408");
    server.stop().await;
}

async fn wait_for_status(client: &Client, status: StatusCode) {
    client.until_status("/v2/", status).await;
}

#[tokio::test]
async fn a_client_that_stops_reading_loses_its_slot() {
    let server = with_limits(LimitSettings {
        requests: 1,
        queued_requests: 0,
        stall_timeout_ms: 3_000,
        ..LimitSettings::default()
    })
    .await;
    let client = server.client(1);
    // More than the buffers of client and server hold.
    let layer = random(1, 48 << 20);
    let digest = client.push_blob("a", &layer).await;
    let http2 = http_builder().http2_prior_knowledge().build().unwrap();
    for http in [http_client(), http2] {
        wait_for_status(&client, StatusCode::OK).await;
        let target = format!("http://{}/v2/a/blobs/{digest}", server.ports(1).public);
        let stalled = http.get(target).send().await.unwrap();
        assert_eq!(stalled.status(), 200);
        // The response holds the only slot until the stall timeout.
        wait_for_status(&client, StatusCode::TOO_MANY_REQUESTS).await;
        wait_for_status(&client, StatusCode::OK).await;
        assert!(stalled.bytes().await.is_err(), "an aborted response must not look complete");
    }
    server.stop().await;
}
