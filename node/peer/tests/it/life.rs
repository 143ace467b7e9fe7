//! Peers that restart, stop and fall silent.

use crate::support::{SHORT_TIMEOUT, TIMEOUT, TestServer, address, append, client, eventually, identity, pair};
use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use portolan_meta::id::NodeId;
use portolan_oci::Digest;
use portolan_peer::{
    ConnectionClass, Connector, IdentityTable, IoStream, LocalIdentity, MemoryNetwork, PeerConfig, PeerError, Peers,
    ProposeCall, ReadBlobCall, RelayMode,
};
use portolan_trust::CertifiedNode;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

const PEER: NodeId = NodeId(2);

fn start(network: &Arc<MemoryNetwork>, incarnation: u64) -> TestServer {
    let mut own = identity(2);
    own.incarnation = incarnation;
    let table = IdentityTable::new(LocalIdentity::known(own.clone()));
    TestServer::start(PeerConfig::default(), own, table, network.listen(&address(2)))
}

#[tokio::test]
async fn a_restarted_peer_is_soon_reachable_again() {
    let network = MemoryNetwork::new();
    let server = start(&network, 5);
    let (peers, _) = client(PeerConfig::default(), 1, network.connector(&address(1)));
    peers.ping(PEER, TIMEOUT).await.unwrap();
    let (_sender, mut answers) = append(&peers).await;

    server.crash();
    network.kill(&address(2));
    let end = answers.next().await;
    assert!(matches!(end, Some(Err(PeerError::Unreachable(_)))), "{end:?}");
    // Keep the peer down until the pause between attempts has reached its maximum.
    let stopped = Instant::now();
    while stopped.elapsed() < Duration::from_millis(1_200) {
        let result = peers.ping(PEER, TIMEOUT).await;
        assert!(matches!(result, Err(PeerError::Unreachable(_))), "{result:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }

    let server = start(&network, 6);
    let restarted = Instant::now();
    eventually("the reconnection", async || peers.ping(PEER, TIMEOUT).await.is_ok()).await;
    assert!(restarted.elapsed() < SHORT_TIMEOUT, "{:?}", restarted.elapsed());
    let (sender, mut answers) = append(&peers).await;
    sender.send("a".into()).await.unwrap();
    assert_eq!(answers.next().await, Some(Ok("a".into())));
    server.stop().await;
}

#[tokio::test]
async fn a_stopping_server_ends_append_streams_immediately_and_lets_calls_finish() {
    // Far longer than a busy machine needs, to distinguish a server that waits for it from a slow one.
    let config = PeerConfig { shutdown_grace_ms: 60_000, ..PeerConfig::default() };
    let (_network, peers, server) = pair(&config);
    let (_sender, mut answers) = append(&peers).await;
    let bytes = Bytes::from(vec![7; 1 << 20]);
    let digest = Digest::sha256_of(&bytes);
    server.echo.blobs.lock().insert(digest, bytes.clone());
    let read = ReadBlobCall { digest, offset: 0, limit: None, relay: RelayMode::Never };
    let blob = peers.read_blob(PEER, read).await.unwrap();
    let start = Instant::now();
    let stopping = tokio::spawn(server.stop());
    assert!(matches!(answers.next().await, Some(Err(PeerError::Unreachable(_)))));
    let pieces: Vec<_> = blob.stream.map(Result::unwrap).collect().await;
    assert_eq!(pieces.concat(), bytes);
    stopping.await.unwrap();
    assert!(start.elapsed() < SHORT_TIMEOUT, "the stop must not wait after the last call");
}

#[tokio::test]
async fn an_unfinished_call_is_cancelled_after_the_grace_period() {
    let config = PeerConfig { shutdown_grace_ms: 100, ..PeerConfig::default() };
    let (_network, peers, server) = pair(&config);
    peers.ping(PEER, TIMEOUT).await.unwrap();
    let dropped = Arc::clone(&server.echo.dropped);
    let call = ProposeCall { proposal: "stall".into() };
    let calling = tokio::spawn(async move { peers.propose(PEER, call, TIMEOUT * 3).await });
    eventually("the call's arrival", async || Arc::strong_count(&dropped) > 2).await;
    server.stop().await;
    let result = calling.await.unwrap();
    assert!(matches!(result, Err(PeerError::Unreachable(_))), "{result:?}");
    eventually("the handler's end", async || dropped.load(Ordering::SeqCst) == 1).await;
}

/// A connector that counts its connections, and can make them silent without breaking them, as when a host loses power.
struct FreezableConnector {
    inner: Arc<dyn Connector>,
    /// Whether each connection is silent, in the order of their opening.
    frozen: Mutex<Vec<Arc<AtomicBool>>>,
}

impl FreezableConnector {
    fn connections(&self) -> usize {
        self.frozen.lock().len()
    }

    /// Makes the first connections silent.
    fn freeze(&self, count: usize) {
        self.frozen.lock()[..count].iter().for_each(|frozen| frozen.store(true, Ordering::SeqCst));
    }

    fn is_closed(&self, number: usize) -> bool {
        Arc::strong_count(&self.frozen.lock()[number]) == 1
    }
}

struct FreezableStream {
    inner: Box<dyn IoStream>,
    frozen: Arc<AtomicBool>,
}

impl Connector for FreezableConnector {
    fn connect(
        &self,
        address: String,
        expected: Option<CertifiedNode>,
    ) -> BoxFuture<'static, io::Result<Box<dyn IoStream>>> {
        let connecting = self.inner.connect(address, expected);
        let frozen = Arc::<AtomicBool>::default();
        self.frozen.lock().push(Arc::clone(&frozen));
        Box::pin(async move {
            let inner = connecting.await?;
            Ok(Box::new(FreezableStream { inner, frozen }) as Box<dyn IoStream>)
        })
    }
}

impl AsyncRead for FreezableStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_read(cx, buf)
    }
}

impl AsyncWrite for FreezableStream {
    /// Data that is written to a silent connection is lost.
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        if self.frozen.load(Ordering::SeqCst) {
            return Poll::Ready(Ok(buf.len()));
        }
        Pin::new(&mut self.inner).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

fn connector(network: &Arc<MemoryNetwork>) -> Arc<FreezableConnector> {
    Arc::new(FreezableConnector { inner: network.connector(&address(1)), frozen: Mutex::default() })
}

#[tokio::test]
async fn a_silent_peer_is_detected_on_an_idle_stream() {
    let network = MemoryNetwork::new();
    let server = start(&network, 5);
    let config = PeerConfig { keepalive_interval_ms: 500, keepalive_timeout_ms: 500, ..PeerConfig::default() };
    let connector = connector(&network);
    let (peers, _) = client(config, 1, connector.clone());
    let (_sender, mut answers) = append(&peers).await;
    connector.freeze(connector.connections());
    let silent = Instant::now();
    let end = answers.next().await;
    assert!(matches!(end, Some(Err(PeerError::Unreachable(_)))), "{end:?}");
    // The settings allow one second. The default timeout alone is as long as this limit.
    assert!(silent.elapsed() < Duration::from_secs(4), "{:?}", silent.elapsed());
    eventually("the reconnection", async || peers.ping(PEER, TIMEOUT).await.is_ok()).await;
    server.crash();
}

/// Returns a client that has opened its connection for pings and then its only one for bulk data. Only the first ends
/// when it is silent.
async fn connected_client(network: &Arc<MemoryNetwork>) -> (Arc<Peers>, Arc<FreezableConnector>) {
    let config = PeerConfig {
        keepalive_interval_ms: 500,
        keepalive_timeout_ms: 1_000,
        bulk_keepalive_timeout_ms: 3_600_000,
        bulk_connections: 1,
        stream_window_bytes: 1 << 20,
        ..PeerConfig::default()
    };
    let connector = connector(network);
    let (peers, _) = client(config, 1, connector.clone());
    peers.ping(PEER, TIMEOUT).await.unwrap();
    peers.open_bulk_connection(PEER, TIMEOUT);
    eventually("both connections", async || connector.connections() == 2).await;
    (peers, connector)
}

/// Adds a blob to a server, and returns a call that reads it.
fn add_blob(server: &TestServer, bytes: &[u8]) -> ReadBlobCall {
    let digest = Digest::sha256_of(bytes);
    server.echo.blobs.lock().insert(digest, Bytes::copy_from_slice(bytes));
    ReadBlobCall { digest, offset: 0, limit: None, relay: RelayMode::Never }
}

#[tokio::test]
async fn after_a_partition_new_reads_avoid_the_connections_that_outlived_it() {
    let network = MemoryNetwork::new();
    let server = start(&network, 5);
    let read = add_blob(&server, b"layer");
    let (peers, connector) = connected_client(&network).await;
    let read_over_all = async || {
        for class in [ConnectionClass::Bulk, ConnectionClass::Pinned(0), ConnectionClass::Paced] {
            let blob = peers.read_blob_over(PEER, class, read.clone()).await;
            let pieces: Vec<_> = blob.unwrap_or_else(|error| panic!("{class:?}: {error}")).stream.collect().await;
            assert_eq!(pieces, [Ok(Bytes::from_static(b"layer"))], "{class:?}");
        }
    };
    read_over_all().await;
    connector.freeze(connector.connections());
    eventually("the reconnection", async || peers.ping(PEER, TIMEOUT).await.is_ok()).await;
    read_over_all().await;
    server.crash();
}

#[tokio::test]
async fn a_replaced_connection_closes_only_after_its_running_read() {
    let network = MemoryNetwork::new();
    let server = start(&network, 5);
    // More than the window of the stream, so that the read needs its connection until the end.
    let bytes = vec![7; 4 << 20];
    let read = add_blob(&server, &bytes);
    let (peers, connector) = connected_client(&network).await;
    let running = peers.read_blob(PEER, read).await.unwrap();
    connector.freeze(1);
    eventually("the reconnection", async || peers.ping(PEER, TIMEOUT).await.is_ok()).await;
    peers.open_bulk_connection(PEER, TIMEOUT);
    eventually("a new connection for blobs", async || connector.connections() >= 4).await;
    assert!(!connector.is_closed(1));
    let pieces: Vec<_> = running.stream.map(Result::unwrap).collect().await;
    assert!(pieces.concat() == bytes, "wrong or missing bytes");
    eventually("the end of the old connection", async || connector.is_closed(1)).await;
    server.crash();
}

#[tokio::test]
async fn each_connection_class_has_its_own_connections() {
    let network = MemoryNetwork::new();
    let server = start(&network, 5);
    let connector = connector(&network);
    let (peers, _) = client(PeerConfig::default(), 1, connector.clone());
    let connections = || connector.connections();
    let digest = Digest::sha256_of(b"x");
    server.echo.blobs.lock().insert(digest, "x".into());
    for _ in 0..2 {
        peers.vote(PEER, "v".into(), TIMEOUT).await.unwrap();
    }
    assert_eq!(connections(), 1);
    let read = ReadBlobCall { digest, offset: 0, limit: None, relay: RelayMode::Never };
    for (class, expected) in [(ConnectionClass::Pinned(6), 2), (ConnectionClass::Bulk, 5), (ConnectionClass::Paced, 9)]
    {
        for _ in 0..8 {
            peers.read_blob_over(PEER, class, read.clone()).await.unwrap();
        }
        assert_eq!(connections(), expected, "{class:?}");
    }
    for _ in 0..2 {
        peers.ping(PEER, TIMEOUT).await.unwrap();
    }
    assert_eq!(connections(), 10, "the connections for blobs must already exist");
    server.stop().await;
}
