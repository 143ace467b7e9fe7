//! Which connections calls use, and when these are opened.

use crate::support::{TIMEOUT, TestServer, address, client, eventually, identity, pair};
use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use portolan_meta::id::NodeId;
use portolan_oci::Digest;
use portolan_peer::{
    AppendCall, ConnectionClass, Connector, IdentityTable, IoStream, LocalIdentity, MemoryNetwork, PeerConfig,
    ReadBlobCall, RelayMode,
};
use portolan_trust::CertifiedNode;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::time::timeout;

const PEER: NodeId = NodeId(2);

#[tokio::test]
async fn paused_readers_block_neither_each_other_nor_transfers() {
    let config = PeerConfig {
        stream_window_bytes: 1 << 20,
        connection_window_bytes: 2 << 20,
        bulk_connections: 1,
        ..PeerConfig::default()
    };
    let (_network, peers, server) = pair(&config);
    let bytes = Bytes::from(vec![7; 8 << 20]);
    let digest = Digest::sha256_of(&bytes);
    server.echo.blobs.lock().insert(digest, bytes.clone());
    let read = ReadBlobCall { digest, offset: 0, limit: None, relay: RelayMode::Never };
    let mut paused = Vec::new();
    for _ in 0..8 {
        let mut remote = peers.read_blob_over(PEER, ConnectionClass::Paced, read.clone()).await.unwrap();
        remote.stream.next().await.unwrap().unwrap();
        paused.push(remote);
    }
    let counter = Arc::clone(&server.echo.read);
    // Wait until the windows of all streams are full. Together they exceed the window of a connection.
    eventually("full windows", async || counter.load(Ordering::SeqCst) > 8 << 20).await;
    for class in [ConnectionClass::Paced, ConnectionClass::Bulk, ConnectionClass::Pinned(7)] {
        let remote = peers.read_blob_over(PEER, class, read.clone()).await.unwrap();
        let pieces: Vec<_> = timeout(TIMEOUT, remote.stream.map(Result::unwrap).collect()).await.unwrap();
        assert_eq!(pieces.concat().len(), bytes.len(), "{class:?}");
    }
    drop(paused);
    server.stop().await;
}

#[tokio::test]
async fn one_connection_for_blobs_opens_ahead_and_a_running_read_outlives_the_idle_timeout() {
    let config =
        PeerConfig { bulk_connections: 3, idle_timeout_ms: 0, stream_window_bytes: 1 << 20, ..PeerConfig::default() };
    let (network, dialed) = (MemoryNetwork::new(), Arc::new(AtomicU64::new(0)));
    let table = IdentityTable::new(LocalIdentity::known(identity(2)));
    let server = TestServer::start(config.clone(), identity(2), table, network.listen(&address(2)));
    let connector = CountingConnector { inner: network.connector(&address(1)), dialed: Arc::clone(&dialed) };
    let (peers, _) = client(config, 1, Arc::new(connector));
    (0..10).for_each(|_| peers.open_bulk_connection(PEER, TIMEOUT));
    eventually("a connection", async || dialed.load(Ordering::SeqCst) == 1).await;

    let digest = Digest::sha256_of(b"any");
    server.echo.blobs.lock().insert(digest, vec![7; 8 << 20].into());
    let read = async || {
        peers.read_blob(PEER, ReadBlobCall { digest, offset: 0, limit: None, relay: RelayMode::Never }).await.unwrap()
    };
    let first = read().await;
    assert_eq!(dialed.load(Ordering::SeqCst), 1);
    drop((read().await, read().await));
    eventually("the other connections", async || dialed.load(Ordering::SeqCst) == 3).await;
    peers.close_idle_connections();
    drop(read().await);
    assert_eq!(dialed.load(Ordering::SeqCst), 4);
    assert_eq!(first.stream.map(Result::unwrap).collect::<Vec<_>>().await.concat().len(), 8 << 20);
    server.stop().await;
}

#[tokio::test]
async fn connections_for_raft_messages_are_open_before_the_first_message() {
    let network = MemoryNetwork::new();
    let table = IdentityTable::new(LocalIdentity::known(identity(2)));
    let server = TestServer::start(PeerConfig::default(), identity(2), table, network.listen(&address(2)));
    let dialed = Arc::new(AtomicU64::new(0));
    let connector = CountingConnector { inner: network.connector(&address(1)), dialed: Arc::clone(&dialed) };
    let (peers, _) = client(PeerConfig::default(), 1, Arc::new(connector));
    for _ in 0..10 {
        peers.open_raft_connections(PEER, TIMEOUT);
    }
    eventually("both connections", async || dialed.load(Ordering::SeqCst) == 2).await;
    peers.vote(PEER, Bytes::from_static(b"x"), TIMEOUT).await.unwrap();
    let heartbeats = futures::stream::iter([AppendCall::from(Bytes::from_static(b"x"))]);
    let mut answers = peers.append_stream(PEER, ConnectionClass::Heartbeat, heartbeats).await.unwrap();
    assert_eq!(answers.next().await, Some(Ok(Bytes::from_static(b"x"))));
    assert_eq!(dialed.load(Ordering::SeqCst), 2);
    drop(answers);
    server.stop().await;
}

#[tokio::test]
async fn only_a_long_checksum_table_shares_a_connection_with_blobs() {
    let (config, network) = (PeerConfig { bulk_connections: 1, ..PeerConfig::default() }, MemoryNetwork::new());
    let table = IdentityTable::new(LocalIdentity::known(identity(2)));
    let server = TestServer::start(config.clone(), identity(2), table, network.listen(&address(2)));
    let dialed = Arc::new(AtomicU64::new(0));
    let connector = CountingConnector { inner: network.connector(&address(1)), dialed: Arc::clone(&dialed) };
    let (peers, _) = client(config, 1, Arc::new(connector));
    let digest = Digest::sha256_of(b"x");
    server.echo.blobs.lock().insert(digest, Bytes::from_static(b"x"));
    peers.read_blob(PEER, ReadBlobCall { digest, offset: 0, limit: None, relay: RelayMode::Never }).await.unwrap();
    for (chunks, connections) in [(2_049, 1), (2_048, 2)] {
        peers.blob_sums(PEER, &digest, chunks).await.unwrap();
        assert_eq!(dialed.load(Ordering::SeqCst), connections, "{chunks} chunks");
    }
    server.stop().await;
}

/// Counts the connections that it opens.
struct CountingConnector {
    inner: Arc<dyn Connector>,
    dialed: Arc<AtomicU64>,
}

impl Connector for CountingConnector {
    fn connect(
        &self,
        address: String,
        expected: Option<CertifiedNode>,
    ) -> BoxFuture<'static, io::Result<Box<dyn IoStream>>> {
        self.dialed.fetch_add(1, Ordering::SeqCst);
        self.inner.connect(address, expected)
    }
}
