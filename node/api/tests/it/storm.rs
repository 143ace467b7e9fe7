//! Random, mostly malformed requests: none may cause a server error, and the registry has to continue to serve.

mod dice;
mod grammar;
mod manifests;

use crate::raw::{excerpt, exchange};
use crate::support::{Client, IMAGE, Server, manifest, random};
use futures::{StreamExt, stream};
use grammar::{Grammar, Known};
use portolan_oci::Digest;
use portolan_registry::RegistryConfig;
use portolan_registry::config::{LimitSettings, UploadSettings};
use portolan_testing::Setup;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Numbers of HTTP/1 requests, of HTTP/2 connections and of pushes of manifests.
const REQUESTS: usize = 2500;
const STREAMS: usize = 400;
const MANIFESTS: usize = 400;
/// Number of operations on the same manifests, tag and blob.
const RACES: usize = 1500;
/// Number of upload sessions that requests may name. Some requests end them.
const SESSIONS: usize = 64;
const CONCURRENCY: usize = 24;

/// A server, and the content that the requests may name.
struct Fixture {
    server: Server,
    /// Port for raw bytes. Its timeouts are short, because many of them are incomplete requests. Clients that expect a
    /// response use the server's own port.
    port: SocketAddr,
    known: Known,
    seed: u64,
}

impl Fixture {
    async fn start() -> Self {
        let seed = std::env::var("PORTOLAN_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(20_260_101);
        eprintln!("seed {seed} (replay with PORTOLAN_SEED={seed})");
        let registry = RegistryConfig {
            uploads: UploadSettings { idle_timeout_ms: 1_000, ..UploadSettings::default() },
            limits: LimitSettings { blob_bytes: 100_000, ..LimitSettings::default() },
            ..portolan_testing::config()
        };
        let mut server = Server::with(Setup { registry, ..Setup::default() }).await;
        let port = server.add_port_with_timeout(1, Duration::from_millis(400)).await;
        let client = server.client(1);
        let (image, _) = client.push_image("a", "t", 1).await;
        let blob = client.push_blob("a", b"abc").await;
        let mut sessions = Vec::new();
        for _ in 0..SESSIONS {
            sessions.push(client.begin("a").await);
        }
        let known = Known { image: image.to_string(), blob: blob.to_string(), sessions };
        Self { server, port, known, seed }
    }

    fn grammar(&self) -> Grammar<'_> {
        Grammar::new(StdRng::seed_from_u64(self.seed), &self.known)
    }

    /// Checks that no request got a server error, and that pushes, pulls and deletes still work.
    async fn assert_healthy(self) {
        let faults = self.server.cluster.registry(1).traffic().faults();
        assert_eq!(faults, 0, "responses with 5xx (the log lists them)");
        let client = self.server.client(1);
        let (digest, bytes) = client.push_image("after", "storm", 99).await;
        assert_eq!(client.get("/v2/after/manifests/storm").await.bytes().await.unwrap(), bytes);
        let layer = random(99, 3000);
        let response = client.get(&format!("/v2/after/blobs/{}", Digest::sha256_of(&layer))).await;
        assert_eq!(response.bytes().await.unwrap(), layer);
        assert_eq!(client.send("DELETE", &format!("/v2/after/manifests/{digest}")).await.status(), 202);
        for path in ["/readyz", "/readyz/write"] {
            assert_eq!(self.server.ops(1, path).await.0, 200, "{path}");
        }
        self.server.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_http1_requests_cause_no_server_error() {
    let fixture = Fixture::start().await;
    let mut grammar = fixture.grammar();
    let requests: Vec<Vec<u8>> = (0..REQUESTS).map(|_| grammar.request()).collect();
    let port = fixture.port;
    let responses: Vec<(u16, usize)> = stream::iter(requests.iter().enumerate())
        .map(|(at, bytes)| async move { (exchange(port, bytes).await.map_or(0, |response| response.status), at) })
        .buffer_unordered(CONCURRENCY)
        .collect()
        .await;
    let mut tally = BTreeMap::<u16, usize>::new();
    for (status, at) in responses {
        assert!(status < 500, "seed {}, request {at}: {status} for {}", fixture.seed, excerpt(&requests[at]));
        *tally.entry(status).or_default() += 1;
    }
    eprintln!("responses by status (0: none): {tally:?}");
    // The test is worthless if the server refuses all requests at an early stage.
    for status in [200, 202, 400, 404, 405, 416] {
        assert!(tally.contains_key(&status), "no {status} among {tally:?}");
    }
    fixture.assert_healthy().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_http2_requests_cause_no_server_error() {
    let fixture = Fixture::start().await;
    let mut grammar = fixture.grammar();
    let connections: Vec<Vec<u8>> = (0..STREAMS).map(|_| grammar.http2()).collect();
    let port = fixture.port;
    let responses = stream::iter(&connections)
        .map(|bytes| async move { gets_response(port, bytes).await })
        .buffer_unordered(CONCURRENCY)
        .filter(|responses| std::future::ready(*responses))
        .count()
        .await;
    assert!(responses > STREAMS / 4, "only {responses} connections got a response");
    fixture.assert_healthy().await;
}

/// Sends bytes, and reads until a response begins or the connection ends. Returns whether there was a response.
async fn gets_response(port: SocketAddr, bytes: &[u8]) -> bool {
    const HEADERS: u8 = 1;
    let conversation = async {
        let mut stream = TcpStream::connect(port).await.unwrap();
        if stream.write_all(bytes).await.is_err() {
            return false;
        }
        let mut head = [0; 9];
        while stream.read_exact(&mut head).await.is_ok() {
            if head[3] == HEADERS {
                return true;
            }
            let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
            let mut payload = vec![0; length as usize];
            if stream.read_exact(&mut payload).await.is_err() {
                return false;
            }
        }
        false
    };
    timeout(Duration::from_secs(30), conversation).await.expect("the server neither responds nor closes the connection")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_manifests_cause_no_server_error() {
    let fixture = Fixture::start().await;
    let client = fixture.server.client(1);
    client.push_blob("a", b"{}").await;
    let mut random = StdRng::seed_from_u64(fixture.seed);
    let pushes: Vec<_> = (0..MANIFESTS).map(|_| manifests::push(&mut random, &fixture.known)).collect();
    let responses: Vec<(u16, usize)> = stream::iter(pushes.iter().enumerate())
        .map(|(at, (target, kind, body))| {
            let mut request = client.request("PUT", target).body(body.clone());
            if let Some(kind) = kind {
                request = request.header("Content-Type", *kind);
            }
            async move { (request.send().await.expect("the node responds").status().as_u16(), at) }
        })
        .buffer_unordered(CONCURRENCY)
        .collect()
        .await;
    for (status, at) in &responses {
        let (target, kind, body) = &pushes[*at];
        assert!(*status < 500, "seed {}: {status} for {target} {kind:?} {}", fixture.seed, excerpt(body));
    }
    for expected in [201, 400, 404] {
        assert!(responses.iter().any(|(status, _)| *status == expected), "no {expected} among the responses");
    }
    // Accepted manifests can be listed and read.
    for target in ["/v2/a/tags/list", &format!("/v2/a/referrers/{}", fixture.known.image)] {
        assert_eq!(client.get(target).await.status(), 200, "{target}");
    }
    fixture.assert_healthy().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_operations_on_the_same_content_cause_no_server_error() {
    let fixture = Fixture::start().await;
    let client = fixture.server.client(1);
    client.push_blob("a", b"{}").await;
    // One manifest is small enough for its put command. The other is sent in parts before the command.
    let manifests = [10, 300_000].map(|length| {
        let mut image = manifest(b"{}", &[]);
        image["padding"] = json!("p".repeat(length));
        image.to_string().into_bytes()
    });
    let mut random = StdRng::seed_from_u64(fixture.seed);
    let operations: Vec<(usize, usize)> =
        (0..RACES).map(|_| (random.random_range(0..OPERATIONS), random.random_range(0..2))).collect();
    let responses: Vec<(usize, u16)> = stream::iter(operations)
        .map(|(operation, which)| {
            let (client, bytes) = (client.clone(), manifests[which].clone());
            async move { (operation, run_operation(&client, operation, bytes).await) }
        })
        .buffer_unordered(CONCURRENCY)
        .collect()
        .await;
    let tally: BTreeSet<(usize, u16)> = responses.into_iter().collect();
    eprintln!("operations and statuses: {tally:?}");
    assert!(tally.iter().all(|(_, status)| *status < 500), "seed {}: {tally:?}", fixture.seed);
    for expected in [(0, 201), (1, 202), (1, 404), (2, 201), (3, 202), (4, 201), (5, 202), (6, 200), (6, 404)] {
        assert!(tally.contains(&expected), "seed {}: no {expected:?} in {tally:?}", fixture.seed);
    }
    fixture.assert_healthy().await;
}

/// Number of operations of [`run_operation`].
const OPERATIONS: usize = 8;

/// Performs one operation on a manifest, a tag or a blob that concurrent operations use as well. Returns the status.
async fn run_operation(client: &Client, operation: usize, manifest: Vec<u8>) -> u16 {
    const LAYER: &[u8] = b"a shared layer";
    let (digest, layer) = (Digest::sha256_of(&manifest), Digest::sha256_of(LAYER));
    let response = match operation {
        0 => client.put_manifest("a", &digest.to_string(), IMAGE, manifest).await,
        1 => client.send("DELETE", &format!("/v2/a/manifests/{digest}")).await,
        2 => client.put_manifest("a", "race", IMAGE, manifest).await,
        3 => client.send("DELETE", "/v2/a/manifests/race").await,
        4 => {
            let push = client.request("POST", &format!("/v2/a/blobs/uploads/?digest={layer}"));
            push.body(LAYER).send().await.expect("the node responds")
        }
        5 => client.send("DELETE", &format!("/v2/a/blobs/{layer}")).await,
        6 => client.get(&format!("/v2/a/blobs/{layer}")).await,
        _ => client.send("POST", &format!("/v2/b/blobs/uploads/?mount={layer}&from=a")).await,
    };
    response.status().as_u16()
}
