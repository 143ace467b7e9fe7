//! Failures: no quorum, a full disk, overload, a stop during a request.

use crate::support::{IMAGE, Server, assert_error, header, manifest, random, until, until_holds};
use portolan_oci::Digest;
use portolan_registry::RegistryConfig;
use portolan_registry::config::{LimitSettings, ReadSettings, UploadSettings};
use portolan_testing::{Cluster, Setup, TIMEOUT};
use serde_json::json;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::Instant;

/// Short timeouts for pushes that find no quorum or too few copies. They are long enough for the earlier pushes of a
/// test to survive a machine that stalls.
fn short_timeouts() -> RegistryConfig {
    let uploads = UploadSettings { commit_timeout_ms: 5_000, ack_timeout_ms: 5_000, ..UploadSettings::default() };
    RegistryConfig { uploads, ..portolan_testing::config() }
}

#[tokio::test]
async fn without_a_quorum_pulls_by_digest_work_and_writes_get_503() {
    // A short timeout is safe: while there is a leader, the test reads only a blob that this node knows.
    let reads = ReadSettings { linearizable_timeout_ms: 300, ..ReadSettings::default() };
    let registry = RegistryConfig { reads, ..short_timeouts() };
    let server = Server::with(Setup { nodes: 2, registry, ..Setup::default() }).await;
    let client = server.client(1);
    let (digest, bytes) = client.push_image("a", "t", 1).await;
    let layer = random(9, 200_000);
    let session = client.begin("a").await;
    assert_eq!(client.patch(&session, None, layer.clone()).await.status(), 202);
    server.cluster.cut(1);
    // Pulls by digest need no leader.
    assert_eq!(client.get(&format!("/v2/a/manifests/{digest}")).await.bytes().await.unwrap(), bytes);
    let config = Digest::sha256_of(b"{\"seed\":1}");
    assert_eq!(client.get(&format!("/v2/a/blobs/{config}")).await.status(), 200);
    // The last known target of a tag is served, marked as stale.
    let stale = client.get("/v2/a/manifests/t").await;
    assert_eq!(stale.status(), 200);
    assert!(header(&stale, "Warning").starts_with("299 - \""));
    assert!(header(&stale, "Age").parse::<u64>().unwrap() < 60);
    assert_eq!(stale.bytes().await.unwrap(), bytes);
    assert_eq!(client.get("/v2/a/tags/list").await.status(), 200);
    // Without a leader, the node cannot know whether content that it lacks exists.
    let missing = Digest::sha256_of(b"nowhere");
    for target in ["manifests/none".to_owned(), format!("manifests/{missing}"), format!("blobs/{missing}")] {
        assert_error(client.get(&format!("/v2/a/{target}")).await, 503, "UNAVAILABLE").await;
    }
    // Writes are refused in time, with a `Retry-After`, and the upload is kept.
    let put = client.finish(&session, &Digest::sha256_of(&layer).to_string()).await;
    assert_eq!(header(&put, "Retry-After"), "2");
    assert_error(put, 503, "UNAVAILABLE").await;
    let image = client.put_manifest("a", "u", IMAGE, bytes.clone()).await;
    assert_eq!(header(&image, "Retry-After"), "2");
    assert_error(image, 503, "UNAVAILABLE").await;
    assert_eq!(client.get(&session).await.status(), 204);
    let (status, reasons) = server.ops(1, "/readyz/write").await;
    assert_eq!(status, 503, "{reasons}");
    server.cluster.heal(1);
    let deadline = Instant::now() + Duration::from_secs(30);
    loop {
        let put = client.finish(&session, &Digest::sha256_of(&layer).to_string()).await;
        if put.status() == 201 {
            break;
        }
        assert!(Instant::now() < deadline, "{put:?}");
    }
    let blob = client.get(&format!("/v2/a/blobs/{}", Digest::sha256_of(&layer))).await;
    assert_eq!(blob.bytes().await.unwrap(), layer);
    server.stop().await;
}

/// Three nodes, of which the second was restarted while it was cut off from the others, and has not announced its
/// start.
async fn restarted_without_peers(ready_wait_ms: u64) -> Cluster {
    let reads = ReadSettings { linearizable_timeout_ms: 1_000, ready_wait_ms, ..ReadSettings::default() };
    let registry = RegistryConfig { reads, ..portolan_testing::config() };
    let mut cluster = Cluster::start(Setup { nodes: 3, registry, ..Setup::default() }).await;
    assert_eq!(reasons(&cluster), NO_REASON);
    cluster.cut(2);
    cluster.reopen(2).await;
    cluster
}

const NO_REASON: [&str; 0] = [];

/// Reasons for which the second node is not ready for pulls.
fn reasons(cluster: &Cluster) -> Vec<String> {
    cluster.registry(2).pull_readiness().unwrap().reasons
}

#[tokio::test]
async fn a_restarted_node_is_not_ready_until_its_start_is_applied() {
    let cluster = restarted_without_peers(3_600_000).await;
    assert_eq!(reasons(&cluster), ["the cluster has not confirmed the start of this node yet"]);
    cluster.heal(2);
    cluster.announce(2).await;
    assert_eq!(reasons(&cluster), NO_REASON);
    // Readiness for pulls does not depend on a leader: a node that loses it later stays ready.
    cluster.cut(2);
    assert!(cluster.registry(2).push_readiness().await.unwrap().reasons.len() == 1);
    assert_eq!(reasons(&cluster), NO_REASON);
    cluster.stop().await;
}

#[tokio::test]
async fn a_confirmed_read_makes_a_restarted_node_ready() {
    let cluster = restarted_without_peers(3_600_000).await;
    cluster.heal(2);
    let deadline = Instant::now() + TIMEOUT;
    // Until a read is confirmed, the failed read is a second reason.
    while cluster.registry(2).push_readiness().await.unwrap().reasons.len() > 1 {
        assert!(Instant::now() < deadline, "no read was confirmed");
    }
    assert_eq!(reasons(&cluster), NO_REASON);
    cluster.stop().await;
}

#[tokio::test]
async fn a_node_without_a_quorum_becomes_ready_for_pulls_after_a_timeout() {
    let cluster = restarted_without_peers(500).await;
    let ready =
        || reasons(&cluster).is_empty().then_some(()).ok_or_else(|| format!("never ready: {:?}", reasons(&cluster)));
    until(async || ready()).await;
    assert!(!cluster.registry(2).push_readiness().await.unwrap().is_ready());
    cluster.stop().await;
}

#[tokio::test]
async fn a_push_is_immediately_visible_at_the_other_node() {
    let server = Server::with(Setup { nodes: 2, ..Setup::default() }).await;
    let (writer, reader) = (server.client(1), server.client(2));
    for seed in 0..5 {
        let (digest, bytes) = writer.push_image("a", "t", seed).await;
        let response = reader.get("/v2/a/manifests/t").await;
        assert_eq!(header(&response, "Docker-Content-Digest"), digest.to_string());
        assert_eq!(response.bytes().await.unwrap(), bytes);
        let layer = random(seed, 3000);
        let blob = reader.get(&format!("/v2/a/blobs/{}", Digest::sha256_of(&layer))).await;
        assert!(["local", "following", "peer 1"].contains(&header(&blob, "Portolan-Source").as_str()), "{blob:?}");
        assert_eq!(blob.bytes().await.unwrap(), layer);
        // The response to a delete waits until the other node has applied it.
        let deleted = writer.send("DELETE", &format!("/v2/a/manifests/{digest}")).await;
        assert_eq!(deleted.status(), 202);
        assert!(deleted.headers().get("Warning").is_none(), "{deleted:?}");
        assert_error(reader.get(&format!("/v2/a/manifests/{digest}")).await, 404, "MANIFEST_UNKNOWN").await;
    }
    server.stop().await;
}

#[tokio::test]
async fn a_node_with_a_full_disk_refuses_uploads_but_serves_reads() {
    let mut setup = Setup::default();
    setup.store.reserve_bytes = u64::MAX;
    let server = Server::with(setup).await;
    let client = server.client(1);
    assert_error(client.send("POST", "/v2/a/blobs/uploads/").await, 507, "STORAGE_FULL").await;
    let target = format!("/v2/a/blobs/uploads/?digest={}", Digest::sha256_of(b"x"));
    assert_error(client.request("POST", &target).body("x").send().await.unwrap(), 507, "STORAGE_FULL").await;
    assert_eq!(std::fs::read_dir(server.cluster.folder(1).join("uploads")).unwrap().count(), 0);
    let (status, reasons) = server.ops(1, "/readyz/write").await;
    assert!(status == 503 && reasons.contains("full"), "{status} {reasons}");
    assert_eq!(server.ops(1, "/readyz").await.0, 200);
    assert_error(client.get("/v2/a/manifests/t").await, 404, "MANIFEST_UNKNOWN").await;
    server.stop().await;
}

#[tokio::test]
async fn a_push_without_its_second_copy_lists_the_durable_copies() {
    let server =
        Server::with(Setup { nodes: 2, one_region: true, registry: short_timeouts(), ..Setup::default() }).await;
    let client = server.client(1);
    client.push_image("a", "t", 1).await;
    // The second node fetches no more blobs.
    server.cluster.layers(2).replication.shutdown().await;
    let config = random(2, 100);
    client.push_blob("a", &config).await;
    let image = manifest(&config, &[]).to_string().into_bytes();
    let put = client.put_manifest("a", "u", IMAGE, image).await;
    assert_eq!(header(&put, "Retry-After"), "5");
    let body = assert_error(put, 429, "ACK_PENDING").await;
    let detail = body.errors[0].detail.clone().unwrap();
    let expected = json!({
        "digest": Digest::sha256_of(&config),
        "durable_on": ["n1"],
        "durable_in": {"r1": ["n1"]},
        "needed": {"regions": 1, "copies": 2},
    });
    assert_eq!(detail, expected);
    assert_error(client.get("/v2/a/manifests/u").await, 404, "MANIFEST_UNKNOWN").await;
    server.stop().await;
}

#[tokio::test]
async fn a_pending_push_lists_only_copies_that_count() {
    let server = Server::with(Setup { nodes: 3, registry: short_timeouts(), ..Setup::default() }).await;
    let client = server.client(1);
    let set = async |settings: serde_json::Value| {
        let request = client.request("PUT", "/api/v1/repos?prefix=a").bearer_auth("s3cret");
        assert_eq!(request.body(settings.to_string()).send().await.unwrap().status(), 200, "{settings}");
    };
    server.cluster.layers(2).replication.shutdown().await;
    set(json!({"regions": {"only": ["r1"]}})).await;
    let (_, bytes) = client.push_image("a", "t", 1).await;
    // A pull leaves copies in r3, where policy requires none.
    for blob in [b"{\"seed\":1}".to_vec(), random(1, 3000)] {
        let target = format!("/v2/a/blobs/{}", Digest::sha256_of(&blob));
        assert_eq!(server.client(3).get(&target).await.bytes().await.unwrap(), blob);
    }
    client.report_until("replication?image=a:t", |report| report["regions"][2]["blobs"] == 2).await;
    set(json!({"regions": {"only": ["r1", "r2"]}, "ack": {"regions": 2, "copies": 1}})).await;
    let body = assert_error(client.put_manifest("a", "u", IMAGE, bytes).await, 429, "ACK_PENDING").await;
    assert_eq!(body.errors.len(), 2, "{body:?}");
    for error in &body.errors {
        let detail = error.detail.as_ref().unwrap();
        assert_eq!((&detail["durable_on"], &detail["durable_in"]), (&json!(["n1"]), &json!({"r1": ["n1"]})));
        assert_eq!(detail["needed"], json!({"regions": 2, "copies": 1}));
    }
    server.stop().await;
}

#[tokio::test]
async fn an_upload_waits_for_copies_in_other_regions_until_a_timeout() {
    let uploads = UploadSettings { ack_timeout_ms: 8_000, ..UploadSettings::default() };
    let registry = RegistryConfig { uploads, ..portolan_testing::config() };
    // At this level, no mirror replaces the fetched copy of such a blob.
    let server = Server::with(Setup { nodes: 2, registry, level: 4, ..Setup::default() }).await;
    let client = server.client(1);
    let ack = json!({"ack": {"regions": 2, "copies": 1}}).to_string();
    let set = client.request("PUT", "/api/v1/repos?prefix=a").bearer_auth("s3cret").body(ack);
    assert_eq!(set.send().await.unwrap().status(), 200);
    // So large that its copy would not be complete at the next request if the upload did not wait for it.
    let digest = client.push_blob("a", &random(3, 16 << 20)).await;
    let pulled = server.client(2).get(&format!("/v2/a/blobs/{digest}")).await;
    assert_eq!(header(&pulled, "Portolan-Source"), "local", "the upload must wait for the copy");
    drop(pulled);
    // The other region receives no more copies.
    server.cluster.layers(2).replication.shutdown().await;
    let began = Instant::now();
    client.push_blob("a", b"alone").await;
    assert!(began.elapsed() >= Duration::from_secs(8), "the upload waited only {:?}", began.elapsed());
    server.stop().await;
}

#[tokio::test]
async fn an_upload_whose_mirror_fails_waits_for_a_copy_until_a_timeout() {
    let uploads = UploadSettings { ack_timeout_ms: 8_000, sessions: 1, ..UploadSettings::default() };
    let registry = RegistryConfig { uploads, ..portolan_testing::config() };
    let server = Server::with(Setup { nodes: 2, registry, ..Setup::default() }).await;
    let client = server.client(1);
    let ack = json!({"ack": {"regions": 2, "copies": 1}}).to_string();
    let set = client.request("PUT", "/api/v1/repos?prefix=a").bearer_auth("s3cret").body(ack);
    assert_eq!(set.send().await.unwrap().status(), 200);

    // The other region has no session left for a mirror, and fetches no copies.
    server.client(2).begin("b").await;
    server.cluster.layers(2).replication.shutdown().await;

    let began = Instant::now();
    client.push_blob("a", &random(3, 2 << 20)).await;
    assert!(began.elapsed() >= Duration::from_secs(8), "the upload waited only {:?}", began.elapsed());
    server.stop().await;
}

#[tokio::test]
async fn more_sessions_than_allowed_get_429() {
    let uploads = UploadSettings { sessions: 2, ..UploadSettings::default() };
    let registry = RegistryConfig { uploads, ..portolan_testing::config() };
    let server = Server::with(Setup { registry, ..Setup::default() }).await;
    let client = server.client(1);
    let first = client.begin("a").await;
    client.begin("a").await;
    let third = client.send("POST", "/v2/a/blobs/uploads/").await;
    assert_eq!(header(&third, "Retry-After"), "1");
    assert_error(third, 429, "TOOMANYREQUESTS").await;
    assert_eq!(client.send("DELETE", &first).await.status(), 204);
    client.begin("a").await;
    server.stop().await;
}

#[tokio::test]
async fn more_requests_than_allowed_get_429() {
    let registry = RegistryConfig {
        limits: LimitSettings { requests: 1, ..LimitSettings::default() },
        ..portolan_testing::config()
    };
    let server = Server::with(Setup { registry, ..Setup::default() }).await;
    let client = server.client(1);
    let session = client.begin("a").await;
    let mut stalled = TcpStream::connect(server.ports(1).public).await.unwrap();
    let head = format!("PATCH {session} HTTP/1.1\r\nHost: x\r\nContent-Length: 4\r\n\r\nab");
    stalled.write_all(head.as_bytes()).await.unwrap();
    let deadline = Instant::now() + Duration::from_secs(20);
    loop {
        let response = client.get("/v2/").await;
        if response.status() == 429 {
            assert_error(response, 429, "TOOMANYREQUESTS").await;
            break;
        }
        assert!(Instant::now() < deadline, "the limit was never reached");
    }
    stalled.write_all(b"cd").await.unwrap();
    let mut status_line = vec![0; 12];
    stalled.read_exact(&mut status_line).await.unwrap();
    assert_eq!(status_line, b"HTTP/1.1 202");
    server.stop().await;
}

#[tokio::test]
async fn an_idle_upload_request_gets_408_and_its_bytes_are_kept() {
    let uploads = UploadSettings { idle_timeout_ms: 200, ..UploadSettings::default() };
    let registry = RegistryConfig { uploads, ..portolan_testing::config() };
    let server = Server::with(Setup { registry, ..Setup::default() }).await;
    let client = server.client(1);
    let session = client.begin("a").await;
    let mut stalled = TcpStream::connect(server.ports(1).public).await.unwrap();
    let head = format!("PATCH {session} HTTP/1.1\r\nHost: x\r\nContent-Length: 4\r\n\r\nab");
    stalled.write_all(head.as_bytes()).await.unwrap();
    let mut response = vec![0; 12];
    stalled.read_exact(&mut response).await.unwrap();
    assert_eq!(response, b"HTTP/1.1 408");
    assert_eq!(header(&client.get(&session).await, "Range"), "0-1");
    server.stop().await;
}

#[tokio::test]
async fn an_expired_session_is_removed() {
    let uploads = UploadSettings { session_ttl_ms: 3_000, sweep_interval_ms: 50, ..UploadSettings::default() };
    let registry = RegistryConfig { uploads, ..portolan_testing::config() };
    let server = Server::with(Setup { registry, ..Setup::default() }).await;
    let client = server.client(1);
    let session = client.begin("a").await;
    assert_eq!(client.patch(&session, None, random(1, 1000)).await.status(), 202);
    let folder = server.cluster.folder(1).join("uploads");
    until_holds("the expired session was never removed", || std::fs::read_dir(&folder).unwrap().count() == 0).await;
    assert_error(client.get(&session).await, 404, "BLOB_UPLOAD_UNKNOWN").await;
    server.stop().await;
}

#[tokio::test]
async fn a_stop_finishes_requests_in_flight() {
    let mut server = Server::start().await;
    let client = server.client(1);
    let session = client.begin("a").await;
    let port = server.ports(1).public;
    let mut stream = TcpStream::connect(port).await.unwrap();
    let head = format!("PATCH {session} HTTP/1.1\r\nHost: x\r\nContent-Length: 4\r\n\r\nab");
    stream.write_all(head.as_bytes()).await.unwrap();
    let part = server.cluster.folder(1).join("uploads").join(session.rsplit('.').next().unwrap()).join("data");
    until_holds("the first bytes never arrived", || std::fs::metadata(&part).unwrap().len() >= 2).await;
    let finish = async {
        // The client sends the rest only after the stop has begun.
        until(async || TcpStream::connect(port).await.err().ok_or_else(|| "the port is still open".to_owned())).await;
        stream.write_all(b"cd").await.unwrap();
        let mut response = vec![0; 12];
        stream.read_exact(&mut response).await.unwrap();
        response
    };
    let (aborted, response) = tokio::join!(server.close(1), finish);
    assert_eq!((aborted, response.as_slice()), (0, b"HTTP/1.1 202".as_slice()));
    server.cluster.stop().await;
}
