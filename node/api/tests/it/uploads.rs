//! Upload sessions: chunks, streams, dropped connections, restarts.

use crate::support::{Server, assert_error, header, random, until, until_holds};
use futures::FutureExt;
use portolan_oci::{Algorithm, Digest};
use portolan_registry::config::UploadSettings;
use portolan_registry::{RegistryConfig, WriteOrigin};
use portolan_testing::Setup;
use std::fs::{File, read_dir};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

#[tokio::test]
async fn chunks_out_of_order_get_416_with_the_current_range() {
    let server = Server::start().await;
    let client = server.client(1);
    let bytes = random(1, 3000);
    let session = client.begin("a").await;
    let status = client.get(&session).await;
    assert_eq!((status.status().as_u16(), header(&status, "Range")), (204, "0-0".to_owned()));
    let first = client.patch(&session, Some("0-999"), bytes[..1000].to_vec()).await;
    assert_eq!((first.status().as_u16(), header(&first, "Range")), (202, "0-999".to_owned()));
    for wrong in ["0-999", "999-1998", "1001-2000", "2000-2999"] {
        let response = client.patch(&session, Some(wrong), vec![0; 1000]).await;
        assert_eq!(header(&response, "Range"), "0-999", "{wrong}");
        assert_error(response, 416, "RANGE_INVALID").await;
    }
    assert_error(client.patch(&session, Some("1000-1999"), vec![0; 10]).await, 400, "SIZE_INVALID").await;
    assert_error(client.patch(&session, Some("here"), vec![0; 10]).await, 400, "BLOB_UPLOAD_INVALID").await;
    assert_eq!(header(&client.get(&session).await, "Range"), "0-999");
    assert_eq!(client.patch(&session, Some("1000-1999"), bytes[1000..2000].to_vec()).await.status(), 202);
    // The closing PUT may contain the last chunk.
    let digest = Digest::sha256_of(&bytes);
    let put = client.request("PUT", &format!("{session}?digest={digest}")).header("Content-Range", "2000-2999");
    assert_eq!(put.body(bytes[2000..].to_vec()).send().await.unwrap().status(), 201);
    assert_eq!(client.get(&format!("/v2/a/blobs/{digest}")).await.bytes().await.unwrap(), bytes);
    // The client may have lost the first response, so the same PUT succeeds again. Any other use is an error.
    assert_eq!(client.finish(&session, &digest.to_string()).await.status(), 201);
    assert_error(client.get(&session).await, 404, "BLOB_UPLOAD_UNKNOWN").await;
    server.stop().await;
}

#[tokio::test]
async fn a_wrong_digest_leaves_the_session_usable() {
    let server = Server::start().await;
    let client = server.client(1);
    let bytes = random(2, 5000);
    let session = client.begin("a").await;
    assert_eq!(client.patch(&session, None, bytes[..4000].to_vec()).await.status(), 202);
    let correct = Digest::sha256_of(&bytes).to_string();
    assert_error(client.finish(&session, &correct).await, 400, "DIGEST_INVALID").await;
    assert_error(client.finish(&session, "sha256:1234").await, 400, "DIGEST_INVALID").await;
    assert_error(client.send("PUT", &session).await, 400, "DIGEST_INVALID").await;
    assert_eq!(client.patch(&session, None, bytes[4000..].to_vec()).await.status(), 202);
    assert_eq!(client.finish(&session, &correct).await.status(), 201);
    server.stop().await;
}

#[tokio::test]
async fn a_single_request_upload_with_a_wrong_digest_leaves_no_session() {
    let server = Server::start().await;
    let client = server.client(1);
    let digest = Digest::sha256_of(b"right");
    let target = format!("/v2/a/blobs/uploads/?digest={digest}");
    assert_error(client.request("POST", &target).body("wrong").send().await.unwrap(), 400, "DIGEST_INVALID").await;
    assert_error(client.send("POST", "/v2/a/blobs/uploads/?digest=x").await, 400, "DIGEST_INVALID").await;
    let left = std::fs::read_dir(server.cluster.folder(1).join("uploads")).unwrap().count();
    assert_eq!(left, 0);
    assert_eq!(client.request("POST", &target).body("right").send().await.unwrap().status(), 201);
    // The empty blob is valid too.
    client.push_blob("a", b"").await;
    let empty = client.get(&format!("/v2/a/blobs/{}", Digest::sha256_of(b""))).await;
    assert_eq!((empty.status().as_u16(), empty.bytes().await.unwrap().len()), (200, 0));
    server.stop().await;
}

/// The node receives the shorter blob in memory, and writes the longer one to the file of the session.
const CLOSING_PUT_BYTES: [usize; 2] = [3_000, (1 << 20) + 1];

#[tokio::test]
async fn a_closing_put_with_a_wrong_digest_leaves_its_bytes_in_the_session() {
    let server = Server::start().await;
    let client = server.client(1);
    for length in CLOSING_PUT_BYTES {
        let bytes = random(12, length);
        let (digest, wrong) = (Digest::sha256_of(&bytes), Digest::sha256_of(b"wrong"));
        let session = client.begin("a").await;
        let put = client.request("PUT", &format!("{session}?digest={wrong}")).body(bytes.clone());
        assert_error(put.send().await.unwrap(), 400, "DIGEST_INVALID").await;
        assert_eq!(header(&client.get(&session).await, "Range"), format!("0-{}", length - 1));
        assert_eq!(client.finish(&session, &digest.to_string()).await.status(), 201);
        assert!(client.get(&format!("/v2/a/blobs/{digest}")).await.bytes().await.unwrap() == bytes, "{length} bytes");
        assert_eq!(read_dir(server.cluster.folder(1).join("uploads")).unwrap().count(), 0);
    }
    server.stop().await;
}

#[tokio::test]
async fn a_closing_put_that_is_cut_leaves_its_bytes_in_the_session() {
    let mut server = Server::start().await;
    for length in CLOSING_PUT_BYTES {
        let (bytes, client) = (random(13, length), server.client(1));
        let digest = Digest::sha256_of(&bytes);
        let session = client.begin("a").await;
        let target = format!("{session}?digest={digest}");
        let mut stream = TcpStream::connect(server.ports(1).public).await.unwrap();
        let head = format!("PUT {target} HTTP/1.1\r\nHost: x\r\nContent-Length: {length}\r\n\r\n");
        stream.write_all(&[head.as_bytes(), &bytes[..1000]].concat()).await.unwrap();
        drop(stream);
        // The node may not have read the request yet.
        until(async || match header(&client.get(&session).await, "Range") {
            range if range == "0-999" => Ok(()),
            range => Err(format!("the session has the bytes {range}")),
        })
        .await;
        server.restart(1).await;
        let client = server.client(1);
        assert_eq!(header(&client.get(&session).await, "Range"), "0-999");
        let put = client.request("PUT", &target).header("Content-Range", format!("1000-{}", length - 1));
        assert_eq!(put.body(bytes[1000..].to_vec()).send().await.unwrap().status(), 201);
        assert!(client.get(&format!("/v2/a/blobs/{digest}")).await.bytes().await.unwrap() == bytes, "{length} bytes");
    }
    server.stop().await;
}

#[tokio::test]
async fn a_closing_put_with_a_small_blob_can_be_repeated() {
    let server = Server::start().await;
    let client = server.client(1);
    let bytes = random(14, 3_000);
    let digest = Digest::sha256_of(&bytes);
    let session = client.begin("a").await;
    for _ in 0..2 {
        let put = client.request("PUT", &format!("{session}?digest={digest}")).body(bytes.clone());
        assert_eq!(put.send().await.unwrap().status(), 201);
        assert_eq!(read_dir(server.cluster.folder(1).join("uploads")).unwrap().count(), 0);
        assert_error(client.get(&session).await, 404, "BLOB_UPLOAD_UNKNOWN").await;
    }
    assert_eq!(client.get(&format!("/v2/a/blobs/{digest}")).await.bytes().await.unwrap(), bytes);
    server.stop().await;
}

#[tokio::test]
async fn a_cancelled_session_is_removed_with_its_bytes() {
    let server = Server::start().await;
    let client = server.client(1);
    let session = client.begin("a").await;
    assert_eq!(client.patch(&session, None, random(3, 1000)).await.status(), 202);
    assert_eq!(client.send("DELETE", &session).await.status(), 204);
    for method in ["GET", "PATCH", "DELETE"] {
        assert_error(client.send(method, &session).await, 404, "BLOB_UPLOAD_UNKNOWN").await;
    }
    assert_eq!(std::fs::read_dir(server.cluster.folder(1).join("uploads")).unwrap().count(), 0);
    server.stop().await;
}

#[tokio::test]
async fn a_session_belongs_to_its_repository() {
    let server = Server::start().await;
    let client = server.client(1);
    let session = client.begin("a").await;
    let other_repository = session.replace("/v2/a/", "/v2/b/");
    assert_error(client.get(&other_repository).await, 404, "BLOB_UPLOAD_UNKNOWN").await;
    for (unknown, code) in [
        ("x", "BLOB_UPLOAD_UNKNOWN"),
        ("1.x", "BLOB_UPLOAD_UNKNOWN"),
        ("1.01ARZ3NDEKTSV4RRFFQ69G5FAV", "BLOB_UPLOAD_UNKNOWN"),
        ("99.01ARZ3NDEKTSV4RRFFQ69G5FAV", "BLOB_UPLOAD_UNKNOWN"),
        ("..%2f..%2fx", "BLOB_UPLOAD_UNKNOWN"),
    ] {
        assert_error(client.get(&format!("/v2/a/blobs/uploads/{unknown}")).await, 404, code).await;
    }
    server.stop().await;
}

/// Sends the head of a chunked PATCH and a part of its body, as docker does.
async fn stream_part(server: &Server, session: &str, bytes: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect(server.ports(1).public).await.unwrap();
    let head = format!("PATCH {session} HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n");
    stream.write_all(head.as_bytes()).await.unwrap();
    stream.write_all(format!("{:x}\r\n", bytes.len()).as_bytes()).await.unwrap();
    stream.write_all(bytes).await.unwrap();
    stream.write_all(b"\r\n").await.unwrap();
    stream
}

/// The folder of a session that node 1 owns.
fn folder(server: &Server, session: &str) -> PathBuf {
    server.cluster.folder(1).join("uploads").join(session.rsplit('.').next().unwrap())
}

/// Waits until the file of a session has `length` bytes.
async fn wait_for_bytes(server: &Server, session: &str, length: u64) {
    let data = folder(server, session).join("data");
    until_holds("the bytes never arrived", || std::fs::metadata(&data).unwrap().len() >= length).await;
}

#[tokio::test]
async fn a_disconnected_client_continues_after_its_last_stored_byte() {
    let server = Server::start().await;
    let client = server.client(1);
    let bytes = random(4, 400_000);
    let session = client.begin("a").await;
    drop(stream_part(&server, &session, &bytes[..250_000]).await);
    // From now on, every response has to include these bytes, however long the disk takes to sync them.
    wait_for_bytes(&server, &session, 250_000).await;
    let status = client.get(&session).await;
    assert_eq!(header(&status, "Range"), "0-249999");
    assert_eq!(client.patch(&session, Some("250000-399999"), bytes[250_000..].to_vec()).await.status(), 202);
    assert_eq!(client.finish(&session, &Digest::sha256_of(&bytes).to_string()).await.status(), 201);
    server.stop().await;
}

#[tokio::test]
async fn a_new_writer_replaces_the_old_one_and_keeps_its_bytes() {
    let server = Server::start().await;
    let client = server.client(1);
    let bytes = random(5, 2000);
    let session = client.begin("a").await;
    // The old writer hangs in the middle of its body, and its connection stays open.
    let mut stalled = stream_part(&server, &session, &bytes[..1000]).await;
    wait_for_bytes(&server, &session, 1000).await;
    assert_eq!(client.patch(&session, Some("1000-1999"), bytes[1000..].to_vec()).await.status(), 202);
    let mut response = vec![0; 12];
    stalled.read_exact(&mut response).await.unwrap();
    assert_eq!(response, b"HTTP/1.1 409");
    assert_eq!(client.finish(&session, &Digest::sha256_of(&bytes).to_string()).await.status(), 201);
    server.stop().await;
}

#[tokio::test]
async fn a_status_request_stops_a_stalled_writer() {
    let server = Server::start().await;
    let client = server.client(1);
    let bytes = random(8, 2000);
    let session = client.begin("a").await;
    let mut stalled = stream_part(&server, &session, &bytes[..1000]).await;
    wait_for_bytes(&server, &session, 1000).await;
    assert_eq!(header(&client.get(&session).await, "Range"), "0-999");
    let mut response = vec![0; 12];
    stalled.read_exact(&mut response).await.unwrap();
    assert_eq!(response, b"HTTP/1.1 409");
    assert_eq!(client.patch(&session, Some("1000-1999"), bytes[1000..].to_vec()).await.status(), 202);
    assert_eq!(client.finish(&session, &Digest::sha256_of(&bytes).to_string()).await.status(), 201);
    server.stop().await;
}

fn with_uploads(uploads: UploadSettings) -> Setup {
    Setup { registry: RegistryConfig { uploads, ..portolan_testing::config() }, ..Setup::default() }
}

#[tokio::test]
async fn a_small_blob_without_a_quorum_needs_no_second_upload() {
    let uploads = UploadSettings { commit_timeout_ms: 2_000, ..UploadSettings::default() };
    let server = Server::with(Setup { nodes: 2, ..with_uploads(uploads) }).await;
    let client = server.client(1);
    let bytes = random(15, 3_000);
    let digest = Digest::sha256_of(&bytes).to_string();
    let session = client.begin("a").await;
    server.cluster.cut(1);
    let put = client.request("PUT", &format!("{session}?digest={digest}")).body(bytes.clone());
    assert_error(put.send().await.unwrap(), 503, "UNAVAILABLE").await;
    assert_eq!(header(&client.get(&session).await, "Range"), "0-2999");
    assert_eq!(read_dir(server.cluster.folder(1).join("uploads")).unwrap().count(), 0);
    server.cluster.heal(1);
    until(async || match client.finish(&session, &digest).await.status().as_u16() {
        201 => Ok(()),
        status => Err(format!("the blob was never committed: {status}")),
    })
    .await;
    assert_eq!(client.get(&format!("/v2/a/blobs/{digest}")).await.bytes().await.unwrap(), bytes);
    server.stop().await;
}

#[tokio::test]
async fn disconnected_clients_do_not_exceed_the_session_limit() {
    let server = Server::with(with_uploads(UploadSettings { sessions: 4, ..UploadSettings::default() })).await;
    let (registry, repo) = (server.cluster.registry(1), "a".parse().unwrap());
    for _ in 0..50 {
        // The start is cancelled, as by a client that disconnects.
        assert!(
            registry
                .uploads
                .start(WriteOrigin::Client, &repo, Algorithm::Sha256)
                .now_or_never()
                .is_none_or(|refused| refused.is_err())
        );
    }
    let uploads = server.cluster.folder(1).join("uploads");
    drop(registry);
    until_holds("the started sessions never appeared", || read_dir(&uploads).unwrap().count() >= 4).await;
    assert_error(server.client(1).send("POST", "/v2/a/blobs/uploads/").await, 429, "TOOMANYREQUESTS").await;
    assert_eq!(read_dir(&uploads).unwrap().count(), 4);
    server.stop().await;
}

/// Whether this process, which contains the node, has a file of a folder open.
fn is_open(folder: &Path) -> bool {
    let open = read_dir("/proc/self/fd").unwrap().filter_map(|entry| std::fs::read_link(entry.ok()?.path()).ok());
    open.into_iter().any(|path| path.starts_with(folder))
}

#[tokio::test]
async fn an_idle_session_holds_no_open_file() {
    let server =
        Server::with(with_uploads(UploadSettings { sweep_interval_ms: 50, ..UploadSettings::default() })).await;
    let client = server.client(1);
    let bytes = random(9, 700_000);
    let session = client.begin("a").await;
    let session_folder = folder(&server, &session).canonicalize().unwrap();
    until_holds("the file of an empty session was never closed", || !is_open(&session_folder)).await;
    assert_eq!(client.patch(&session, None, bytes[..300_000].to_vec()).await.status(), 202);
    assert!(!is_open(&session_folder), "a chunk left the file open");
    assert_error(client.patch(&session, Some("1-2"), vec![0; 2]).await, 416, "RANGE_INVALID").await;
    assert!(!is_open(&session_folder), "a refused chunk left the file open");
    assert_eq!(client.patch(&session, None, bytes[300_000..].to_vec()).await.status(), 202);
    assert_eq!(client.finish(&session, &Digest::sha256_of(&bytes).to_string()).await.status(), 201);
    server.stop().await;
}

#[tokio::test]
async fn a_start_resumes_the_latest_sessions_and_removes_the_rest() {
    let uploads = UploadSettings { sessions: 1, session_ttl_ms: 3_600_000, ..UploadSettings::default() };
    let mut server = Server::with(with_uploads(uploads)).await;
    let session = server.client(1).begin("a").await;
    assert_eq!(server.client(1).patch(&session, None, random(10, 1000)).await.status(), 202);
    let original = folder(&server, &session);
    for (name, age_s) in [
        ("is-no-session", 0),
        // One session has expired, and the other exceeds the limit.
        ("01ARZ3NDEKTSV4RRFFQ69G5FAV", 7200),
        ("01ARZ3NDEKTSV4RRFFQ69G5FAW", 600),
    ] {
        let copy = original.with_file_name(name);
        std::fs::create_dir(&copy).unwrap();
        for file in ["data", "note", "state"] {
            std::fs::copy(original.join(file), copy.join(file)).unwrap();
        }
        // A synced session is as old as its state file, and another one as old as its data.
        for file in ["data", "state"] {
            let file = File::options().write(true).open(copy.join(file)).unwrap();
            file.set_modified(SystemTime::now() - Duration::from_secs(age_s)).unwrap();
        }
    }
    server.restart(1).await;
    let left: Vec<PathBuf> = read_dir(original.parent().unwrap()).unwrap().map(|entry| entry.unwrap().path()).collect();
    assert_eq!(left, [original]);
    assert_eq!(header(&server.client(1).get(&session).await, "Range"), "0-999");
    server.stop().await;
}

#[tokio::test]
async fn a_session_survives_a_restart_of_its_node() {
    let mut server = Server::start().await;
    let bytes = random(6, 300_000);
    let session = server.client(1).begin("a/b").await;
    let patched = server.client(1).patch(&session, None, bytes[..200_000].to_vec()).await;
    assert_eq!(patched.status(), 202);
    server.restart(1).await;
    let state = std::fs::read(folder(&server, &session).join("state")).unwrap();
    assert!(state.starts_with(b"PPRT1"), "a regular stop must sync the session, because the machine may restart");
    let client = server.client(1);
    assert_eq!(header(&client.get(&session).await, "Range"), "0-199999");
    assert_eq!(client.patch(&session, Some("200000-299999"), bytes[200_000..].to_vec()).await.status(), 202);
    let digest = Digest::sha256_of(&bytes);
    assert_eq!(client.finish(&session, &digest.to_string()).await.status(), 201);
    assert_eq!(client.get(&format!("/v2/a/b/blobs/{digest}")).await.bytes().await.unwrap(), bytes);
    server.stop().await;
}

#[tokio::test]
async fn repeated_uploads_of_a_blob_store_one_file() {
    let server = Server::start().await;
    let client = server.client(1);
    let bytes = random(7, 1000);
    let digest = client.push_blob("a", &bytes).await;
    assert_eq!(client.push_blob("a", &bytes).await, digest);
    assert_eq!(client.push_blob("b", &bytes).await, digest);
    let hex = digest.hex();
    let folder = server.cluster.folder(1).join("blobs/sha256").join(&hex[..2]);
    let files = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    assert_eq!(files.filter(|name| name.starts_with(&hex) && !name.ends_with(".sum")).count(), 1);
    server.stop().await;
}

#[tokio::test]
async fn an_early_error_response_announces_the_end_of_the_connection() {
    let server = Server::start().await;
    let target = "/v2/a/blobs/uploads/1.01ARZ3NDEKTSV4RRFFQ69G5FAV";
    // The server must never parse the body as a request, whether or not the client sends it.
    let smuggled = "GET /v2/ HTTP/1.1\r\nHost: x\r\n\r\n".repeat(1000);
    for (head, body) in [
        (format!("PATCH {target} HTTP/1.1\r\nHost: x\r\nContent-Length: {}\r\n\r\n", smuggled.len()), &smuggled[..]),
        (format!("PATCH {target} HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\nContent-Length: 9\r\n\r\n"), ""),
    ] {
        let mut stream = TcpStream::connect(server.ports(1).public).await.unwrap();
        stream.write_all(head.as_bytes()).await.unwrap();
        // The server may respond and close the connection before everything is written.
        let _ = stream.write_all(body.as_bytes()).await;
        let (mut response, mut piece) = (Vec::new(), [0; 4096]);
        while let Ok(read @ 1..) = stream.read(&mut piece).await {
            response.extend_from_slice(&piece[..read]);
        }
        let response = String::from_utf8(response).unwrap().to_lowercase();
        assert!(response.starts_with("http/1.1 404") && response.contains("connection: close"), "{response}");
        assert_eq!(response.matches("http/1.1").count(), 1, "{response}");
    }
    server.stop().await;
}
