//! Any sequence of upload requests, at any node and with dropped connections, ends in the exact blob or in no blob, and
//! leaves nothing behind after the lifetime of the session.

use crate::support::{Client, Server, assert_error, header, random, until};
use portolan_oci::Digest;
use portolan_registry::RegistryConfig;
use portolan_registry::config::UploadSettings;
use portolan_testing::Setup;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const NODES: usize = 3;
const SEQUENCES: u64 = 40;
const LARGEST: usize = 200_000;
/// Much longer than a sequence takes, even on a busy machine, but short enough for the test to wait for it.
const LIFETIME_MS: u64 = 8_000;

/// The client's view of its session. Every byte that it sends has a fixed position in `content`, so the session always
/// holds a prefix of it.
struct Model {
    content: Vec<u8>,
    session: String,
    length: usize,
    /// Length of the stored blob. `None` if there is none.
    stored: Option<usize>,
    /// Whether the session was neither finished nor cancelled.
    open: bool,
}

impl Model {
    fn prefix_digest(&self, length: usize) -> String {
        Digest::sha256_of(&self.content[..length]).to_string()
    }

    /// A random length for the next chunk. 0 if nothing is left to send.
    fn chunk_length(&self, rng: &mut StdRng) -> usize {
        let left = self.content.len() - self.length;
        if left == 0 { 0 } else { rng.random_range(1..=left.min(60_000)) }
    }
}

/// Sends the beginning of a chunk and disconnects.
async fn disconnect_during_chunk(server: &Server, node: usize, session: &str, announced: usize, sent: &[u8]) {
    let mut stream = TcpStream::connect(server.ports(node).public).await.unwrap();
    let head =
        format!("PATCH {session} HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\nContent-Length: {announced}\r\n\r\n");
    stream.write_all(head.as_bytes()).await.unwrap();
    // The node asks for the body when the request has the session. Before that, the next request could overtake it.
    let mut interim = [0; 25];
    stream.read_exact(&mut interim).await.unwrap();
    assert_eq!(&interim, b"HTTP/1.1 100 Continue\r\n\r\n");
    // The node may close the connection first.
    let _ = stream.write_all(sent).await;
    let _ = stream.flush().await;
}

/// Number of bytes in a session. `0-0` stands for none, because no session here starts with a chunk of one byte.
async fn length_of(client: &Client, session: &str) -> usize {
    let response = client.get(session).await;
    assert_eq!(response.status(), 204);
    match header(&response, "Range").strip_prefix("0-").and_then(|last| last.parse::<usize>().ok()) {
        Some(0) => 0,
        Some(last) => last + 1,
        None => panic!("the range must start at 0"),
    }
}

async fn step(server: &Server, model: &mut Model, rng: &mut StdRng) {
    let node = rng.random_range(1..=NODES);
    let client = server.client(node);
    let (session, length) = (model.session.clone(), model.length);
    let chunk_length = model.chunk_length(rng);
    let bytes = model.content[length..length + chunk_length].to_vec();
    match rng.random_range(0..100) {
        0..35 if chunk_length > 1 => {
            let range = rng.random_bool(0.5).then(|| format!("{length}-{}", length + chunk_length - 1));
            let response = client.patch(&session, range.as_deref(), bytes).await;
            assert_eq!(response.status(), 202);
            model.length += chunk_length;
            assert_eq!(header(&response, "Range"), format!("0-{}", model.length - 1));
        }
        35..50 => {
            let first = length + rng.random_range(1..500);
            let wrong = client.patch(&session, Some(&format!("{first}-{}", first + 9)), vec![9; 10]).await;
            assert_error(wrong, 416, "RANGE_INVALID").await;
        }
        50..65 if chunk_length > 2 => {
            let sent = rng.random_range(2..chunk_length);
            disconnect_during_chunk(server, node, &session, chunk_length, &bytes[..sent]).await;
            let now = length_of(&server.client(rng.random_range(1..=NODES)), &session).await;
            assert!((length..=length + sent).contains(&now), "{length} bytes and {sent} sent, {now} stored");
            model.length = now;
        }
        65..75 => assert_eq!(length_of(&client, &session).await, length),
        75..82 => {
            let wrong = Digest::sha256_of(b"something else").to_string();
            assert_error(client.finish(&session, &wrong).await, 400, "DIGEST_INVALID").await;
        }
        82..87 => {
            assert_eq!(client.send("DELETE", &session).await.status(), 204);
            model.open = false;
        }
        87..100 => {
            let total = length + chunk_length;
            let digest = model.prefix_digest(total);
            let put = client.request("PUT", &format!("{session}?digest={digest}")).body(bytes);
            assert_eq!(put.send().await.unwrap().status(), 201);
            (model.stored, model.open) = (Some(total), false);
        }
        _ => {}
    }
}

async fn sequence(server: &Server, seed: u64) -> Model {
    let mut rng = StdRng::seed_from_u64(seed);
    let first = server.client(rng.random_range(1..=NODES));
    let session = first.begin("any").await;
    let content = random(seed, LARGEST);
    let mut model = Model { content, session, length: 0, stored: None, open: true };
    for _ in 0..rng.random_range(1..15) {
        step(server, &mut model, &mut rng).await;
        if !model.open {
            break;
        }
    }
    model
}

/// The unfinished uploads on the disks of all nodes.
fn remaining_uploads(server: &Server) -> Vec<String> {
    let mut names = Vec::new();
    for node in 1..=NODES as u64 {
        let folder = server.cluster.folder(node).join("uploads");
        for entry in std::fs::read_dir(folder).unwrap() {
            names.push(format!("{node}/{}", entry.unwrap().file_name().to_string_lossy()));
        }
    }
    names
}

#[tokio::test]
async fn any_sequence_of_upload_requests_stores_the_exact_blob_or_nothing() {
    let seed: u64 = std::env::var("PORTOLAN_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(20);
    eprintln!("PORTOLAN_SEED={seed}");
    let uploads = UploadSettings { session_ttl_ms: LIFETIME_MS, sweep_interval_ms: 100, ..UploadSettings::default() };
    let registry = RegistryConfig { uploads, ..portolan_testing::config() };
    let server = Server::with(Setup { nodes: NODES as u64, registry, ..Setup::default() }).await;
    let mut ended = Vec::new();
    for sequence_seed in 0..SEQUENCES {
        ended.push(sequence(&server, seed * 1_000 + sequence_seed).await);
    }
    let stored = ended.iter().filter(|end| end.stored.is_some()).count();
    let open = ended.iter().filter(|end| end.open).count();
    eprintln!("{SEQUENCES} sequences: {stored} stored, {open} left open, the others cancelled");
    assert!(stored > 3 && open > 3 && stored + open < ended.len(), "the seed must cover every outcome");

    until(async || match remaining_uploads(&server) {
        left if left.is_empty() => Ok(()),
        left => Err(format!("uploads remain: {left:?}")),
    })
    .await;
    for (index, model) in ended.iter().enumerate() {
        let client = server.client(1 + index % NODES);
        assert_error(client.get(&model.session).await, 404, "BLOB_UPLOAD_UNKNOWN").await;
        match model.stored {
            Some(length) => {
                let target = format!("/v2/any/blobs/{}", model.prefix_digest(length));
                let response = client.get(&target).await.bytes().await.unwrap();
                assert!(response == model.content[..length], "sequence {index}: the blob differs from the sent bytes");
            }
            None if model.length > 0 => {
                let target = format!("/v2/any/blobs/{}", model.prefix_digest(model.length));
                assert_error(client.get(&target).await, 404, "BLOB_UNKNOWN").await;
            }
            None => {}
        }
    }
    server.stop().await;
}
