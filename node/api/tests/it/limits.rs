//! Limits of requests, and of their concurrency.

use crate::raw::{exchange, request};
use crate::support::{Server, assert_error, header, location, random, until_holds, until_status};
use futures::StreamExt;
use portolan_oci::Digest;
use portolan_registry::config::{LimitSettings, UploadSettings};
use portolan_registry::{BackupNote, ChunkHeaders, RegistryConfig, RegistryError, WriteOrigin};
use portolan_testing::Setup;
use reqwest::StatusCode;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(20);

async fn with_limits(limits: LimitSettings) -> Server {
    let registry = RegistryConfig { limits, ..portolan_testing::config() };
    Server::with(Setup { registry, ..Setup::default() }).await
}

#[tokio::test]
async fn an_announced_oversized_blob_is_refused_before_its_body() {
    let server = with_limits(LimitSettings { blob_bytes: 1000, ..LimitSettings::default() }).await;
    let client = server.client(1);
    let session = client.begin("a").await;
    let port = server.ports(1).public;
    let (largest, oversized) = (random(1, 1000), random(2, 1001));
    let digest = Digest::sha256_of(&oversized);
    let post = format!("/v2/a/blobs/uploads/?digest={digest}");
    let put = format!("{session}?digest={digest}");
    for (method, target, headers) in [
        ("POST", post.as_str(), vec![("Content-Length", "1001")]),
        ("PATCH", &session, vec![("Content-Length", "1001")]),
        ("PATCH", &session, vec![("Content-Length", "10"), ("Content-Range", "991-1000")]),
        ("PUT", &put, vec![("Content-Length", "9999999999999999999")]),
    ] {
        let headers = [headers, vec![("Expect", "100-continue")]].concat();
        // The client sends no body, and the node neither waits for it nor asks for it.
        let response = exchange(port, &request(method, target, &headers, b"")).await.unwrap();
        assert_eq!((response.status, response.code().as_str()), (413, "SIZE_INVALID"), "{method} {headers:?}");
        assert!(!response.continued, "{method} {headers:?}");
        assert_eq!(response.header("Connection"), Some("close"), "{method} {headers:?}");
    }
    // The refused requests did not change the session, and a blob of the largest size is accepted.
    assert_eq!(client.patch(&session, None, largest.clone()).await.status(), 202);
    assert_eq!(client.finish(&session, &Digest::sha256_of(&largest).to_string()).await.status(), 201);
    server.stop().await;
}

#[tokio::test]
async fn an_unannounced_oversized_blob_is_refused_during_the_upload() {
    let server = with_limits(LimitSettings { blob_bytes: 1_000_000, ..LimitSettings::default() }).await;
    let client = server.client(1);
    let bytes = random(3, 1_200_000);
    let digest = Digest::sha256_of(&bytes);
    // The length is unknown, as in uploads by docker, in one request and in several.
    let stream = |from: usize, to: usize| {
        let piece = bytes[from..to].to_vec();
        reqwest::Body::wrap_stream(futures::stream::iter([Ok::<_, std::io::Error>(piece)]))
    };
    let session = client.begin("a").await;
    let patched = client.request("PATCH", &session).body(stream(0, 1_200_000)).send().await.unwrap();
    assert_error(patched, 413, "SIZE_INVALID").await;
    let post = client.request("POST", &format!("/v2/a/blobs/uploads/?digest={digest}")).body(stream(0, 1_200_000));
    assert_error(post.send().await.unwrap(), 413, "SIZE_INVALID").await;
    let session = client.begin("a").await;
    assert_eq!(client.request("PATCH", &session).body(stream(0, 900_000)).send().await.unwrap().status(), 202);
    assert_error(
        client.request("PATCH", &session).body(stream(900_000, 1_200_000)).send().await.unwrap(),
        413,
        "SIZE_INVALID",
    )
    .await;
    let announced = client.patch(&session, None, bytes[..200_000].to_vec()).await;
    assert_error(announced, 413, "SIZE_INVALID").await;
    assert_error(client.get(&format!("/v2/a/blobs/{digest}")).await, 404, "BLOB_UNKNOWN").await;
    server.stop().await;
}

#[tokio::test]
async fn an_announced_oversized_manifest_is_refused_before_its_body() {
    let server = with_limits(LimitSettings { manifest_bytes: 1000, ..LimitSettings::default() }).await;
    let headers = [("Content-Length", "1001"), ("Expect", "100-continue")];
    let bytes = request("PUT", "/v2/a/manifests/t", &headers, b"");
    let response = exchange(server.ports(1).public, &bytes).await.unwrap();
    assert_eq!((response.status, response.code().as_str(), response.continued), (413, "SIZE_INVALID", false));
    server.stop().await;
}

/// Sends the head of a PATCH and a part of its body.
async fn stalled_upload(server: &Server, session: &str) -> TcpStream {
    let mut stream = TcpStream::connect(server.ports(1).public).await.unwrap();
    let head = format!("PATCH {session} HTTP/1.1\r\nHost: x\r\nContent-Length: 4\r\n\r\nab");
    stream.write_all(head.as_bytes()).await.unwrap();
    stream
}

#[tokio::test]
async fn only_upload_bodies_beyond_the_limit_get_429() {
    let server = with_limits(LimitSettings { uploads: 2, queued_requests: 0, ..LimitSettings::default() }).await;
    let client = server.client(1);
    let (digest, _) = client.push_image("a", "t", 1).await;
    let complete = client.begin("a").await;
    assert_eq!(client.patch(&complete, None, b"abc".to_vec()).await.status(), 202);
    let (third, fourth) = (client.begin("a").await, client.begin("a").await);
    let mut streams = Vec::new();
    for _ in 0..2 {
        let session = client.begin("a").await;
        streams.push(stalled_upload(&server, &session).await);
    }
    // A new upload is refused at its start, when its client has sent no data yet.
    let post = || client.send("POST", "/v2/a/blobs/uploads/");
    let refusal = until_status(StatusCode::TOO_MANY_REQUESTS, post).await;
    assert_eq!(header(&refusal, "Retry-After"), "1");
    assert_error(refusal, 429, "TOOMANYREQUESTS").await;
    assert_error(client.patch(&third, None, b"abc".to_vec()).await, 429, "TOOMANYREQUESTS").await;
    // Requests without blob data still succeed.
    assert_eq!(client.get(&fourth).await.status(), 204);
    assert_eq!(client.send("DELETE", &fourth).await.status(), 204);
    assert_eq!(client.finish(&complete, &Digest::sha256_of(b"abc").to_string()).await.status(), 201);
    let pulled = client.get(&format!("/v2/a/manifests/{digest}")).await;
    let again =
        client.put_manifest("a", "u", &header(&pulled, "Content-Type"), pulled.bytes().await.unwrap().to_vec()).await;
    assert_eq!(again.status(), 201);
    // One upload succeeds and the other is aborted. Both release their slots.
    streams[0].write_all(b"cd").await.unwrap();
    let mut response = vec![0; 12];
    timeout(TIMEOUT, streams[0].read_exact(&mut response)).await.unwrap().unwrap();
    assert_eq!(response, b"HTTP/1.1 202");
    drop(streams);
    let session = location(&until_status(StatusCode::ACCEPTED, post).await);
    let held = stalled_upload(&server, &session).await;
    until_status(StatusCode::ACCEPTED, || client.patch(&third, None, b"abc".to_vec())).await;
    drop(held);
    server.stop().await;
}

#[tokio::test]
async fn a_request_waits_for_a_free_slot() {
    let server = with_limits(LimitSettings { uploads: 1, ..LimitSettings::default() }).await;
    let client = server.client(1);
    let (first, second) = (client.begin("a").await, client.begin("a").await);
    let mut stream = stalled_upload(&server, &first).await;
    let post = || client.send("POST", "/v2/a/blobs/uploads/");
    // If no slot becomes free in time, a new upload is refused, but a running one continues to wait.
    until_status(StatusCode::TOO_MANY_REQUESTS, post).await;
    let appending = client.patch(&second, None, b"abc".to_vec());
    let mut appending = std::pin::pin!(appending);
    assert!(timeout(Duration::from_millis(2500), appending.as_mut()).await.is_err(), "answered without a slot");
    stream.write_all(b"cd").await.unwrap();
    assert_eq!(timeout(TIMEOUT, appending).await.unwrap().status(), 202);
    assert_eq!(post().await.status(), 202);
    server.stop().await;
}

#[tokio::test]
async fn only_downloads_beyond_the_limit_get_429() {
    let server = with_limits(LimitSettings { downloads: 1, queued_requests: 0, ..LimitSettings::default() }).await;
    let client = server.client(1);
    // More than the buffers of client and server hold.
    let large = client.push_blob("a", &random(1, 48 << 20)).await;
    let (image, _) = client.push_image("a", "t", 1).await;
    let target = format!("/v2/a/blobs/{large}");
    let first = until_status(StatusCode::OK, || client.get(&target)).await;
    for _ in 0..2 {
        let second = client.request("GET", &target).header("Range", "bytes=0-0").send().await.unwrap();
        assert_eq!(header(&second, "Retry-After"), "1");
        assert_error(second, 429, "TOOMANYREQUESTS").await;
    }
    assert_eq!(client.send("HEAD", &target).await.status(), 200);
    let known = client.request("GET", &target).header("If-None-Match", format!("\"{large}\"")).send().await.unwrap();
    assert_eq!(known.status(), 304);
    assert_eq!(client.get(&format!("/v2/a/manifests/{image}")).await.status(), 200);
    let session = client.begin("a").await;
    assert_eq!(client.patch(&session, None, b"abc".to_vec()).await.status(), 202);
    // The client disconnects in the middle of the response, which releases the slot.
    drop(first);
    until_status(StatusCode::PARTIAL_CONTENT, || async {
        client.request("GET", &target).header("Range", "bytes=0-0").send().await.unwrap()
    })
    .await;
    server.stop().await;
}

#[tokio::test]
async fn a_refused_download_releases_its_slot() {
    let server = with_limits(LimitSettings { downloads: 1, ..LimitSettings::default() }).await;
    let client = server.client(1);
    let blob = client.push_blob("a", b"abc").await;
    let target = format!("/v2/a/blobs/{blob}");
    for _ in 0..3 {
        let outside = client.request("GET", &target).header("Range", "bytes=9-").send().await.unwrap();
        assert_error(outside, 416, "RANGE_INVALID").await;
        assert_error(client.get(&format!("/v2/b/blobs/{blob}")).await, 404, "BLOB_UNKNOWN").await;
        let response = until_status(StatusCode::OK, || client.get(&target)).await;
        assert_eq!(response.bytes().await.unwrap().as_ref(), b"abc");
    }
    server.stop().await;
}

#[tokio::test]
async fn a_client_with_a_limited_rate_gets_a_blob_in_small_steps() {
    const STEP: usize = 256 << 10;
    let server = with_limits(LimitSettings { principal_bytes: 64 << 10, ..LimitSettings::default() }).await;
    let bytes = random(4, 2 << 20);
    let digest = Digest::sha256_of(&bytes);
    // The limit also applies to pushes over HTTP.
    let (registry, body) = (server.cluster.registry(1), futures::stream::iter([Ok(bytes.into())]).boxed());
    registry
        .uploads
        .store_blob(WriteOrigin::Client, &"a".parse().unwrap(), digest, ChunkHeaders::default(), body)
        .await
        .unwrap();
    drop(registry);
    let mut stream = TcpStream::connect(server.ports(1).public).await.unwrap();
    stream.write_all(&request("GET", &format!("/v2/a/blobs/{digest}"), &[], b"")).await.unwrap();
    let mut received = vec![0; STEP];
    timeout(TIMEOUT, stream.read_exact(&mut received)).await.unwrap().unwrap();
    // The second step follows after three seconds.
    let rest = async { while stream.read_buf(&mut received).await.unwrap() > 0 {} };
    assert!(timeout(Duration::from_secs(1), rest).await.is_err(), "the response has ended");
    assert!(received.len() < 2 * STEP, "the first step has {} bytes", received.len());
    drop(stream);
    server.stop().await;
}

#[tokio::test]
async fn an_idle_session_expires() {
    let uploads = UploadSettings { session_ttl_ms: 200, sweep_interval_ms: 20, ..UploadSettings::default() };
    let registry = RegistryConfig { uploads, ..portolan_testing::config() };
    let server = Server::with(Setup { registry, ..Setup::default() }).await;
    let client = server.client(1);
    let session = client.begin("a").await;
    // A status request would extend the lifetime of the session, so the test checks its folder.
    let folder = server.cluster.folder(1).join("uploads");
    until_holds("the expired session was never removed", || std::fs::read_dir(&folder).unwrap().count() == 0).await;
    assert_error(client.get(&session).await, 404, "BLOB_UPLOAD_UNKNOWN").await;
    server.stop().await;
}

#[tokio::test]
async fn a_backup_target_that_would_displace_a_regular_one_is_refused() {
    const BACKUP_TARGETS: usize = 32;

    let server = Server::start().await;
    let registry = server.cluster.registry(1);
    let note = |number: usize| BackupNote { target: format!("/mnt/backup-{number}"), every_ms: Some(3_600_000) };
    for number in 0..BACKUP_TARGETS {
        registry.recovery.backup.record(&note(number)).await.unwrap();
    }

    let further = registry.recovery.backup.record(&note(BACKUP_TARGETS)).await;
    assert!(matches!(further, Err(RegistryError::TooMany { limit: BACKUP_TARGETS, .. })), "{further:?}");

    // The known targets still accept their backups.
    registry.recovery.backup.record(&note(0)).await.unwrap();
    drop(registry);
    server.stop().await;
}
