//! Nodes for the tests: identities, handlers that echo, and a readable log.

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::{BoxStream, iter, pending};
use parking_lot::Mutex;
use portolan_meta::id::NodeId;
use portolan_meta::row::NodeRole;
use portolan_oci::Digest;
use portolan_peer::{
    AppendCall, BlobHandler, CertifyCall, CertifyReply, ClusterHandler, ConnectionClass, Connector, FolderHistory,
    HandlerFuture, Handlers, HelloCall, HelloHandler, HelloReply, IdentityTable, IdentityVerifier, JoinAccepted,
    JoinCall, JoinReply, LocalIdentity, Member, MemoryNetwork, Newcomer, PeerConfig, PeerConnection, PeerError,
    PeerIdentity, PeerServer, Peers, PingCall, PingReply, ProposeCall, ProposeReply, RaftHandler, ReadBlobCall,
    ReadVote, RemoteBlob, SharedAuthority, SnapshotFrame, TransferState, TrustCaller, TrustHandler,
};
use portolan_trust::{KeyFingerprint, TokenSecret};
use std::collections::HashMap;
use std::io;
use std::io::Write;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tracing_subscriber::fmt::MakeWriter;

/// Longer than any step of a test.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);
/// Shorter than the timeouts that a test must not wait for, and longer than a busy machine stalls.
pub(crate) const SHORT_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) fn identity(node: u64) -> PeerIdentity {
    PeerIdentity {
        past: FolderHistory::default(),
        cluster_id: "cluster-a".to_owned(),
        epoch: 1,
        node: NodeId(node),
        storage_uuid: format!("folder-{node}"),
        incarnation: 5,
        boot: "first".to_owned(),
    }
}

pub(crate) fn address(node: u64) -> String {
    format!("node-{node}:7000")
}

pub(crate) fn member(node: u64, address: &str) -> Member {
    Member {
        node: NodeId(node),
        name: format!("node-{node}"),
        region: "here".to_owned(),
        zone: String::new(),
        address: address.to_owned(),
    }
}

/// Handlers that return their input, and misbehave on request.
#[derive(Default)]
pub(crate) struct EchoHandler {
    pub(crate) blobs: Mutex<HashMap<Digest, Bytes>>,
    /// Bytes of blobs that the transport has read.
    pub(crate) read: Arc<AtomicU64>,
    /// Calls that were dropped before they were answered.
    pub(crate) dropped: Arc<AtomicU64>,
    pub(crate) accused: Mutex<Vec<Digest>>,
    /// The last error in a snapshot stream.
    pub(crate) snapshot_error: Mutex<Option<PeerError>>,
    /// Secrets in the requests to join.
    pub(crate) secrets: Mutex<Vec<TokenSecret>>,
}

struct OnDrop(Arc<AtomicU64>);

impl Drop for OnDrop {
    fn drop(&mut self) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

impl RaftHandler for EchoHandler {
    /// Echoes the requests. It is silent after "mute", and fails after "fail".
    fn append_stream(
        &self,
        _from: PeerIdentity,
        requests: BoxStream<'static, Result<AppendCall, PeerError>>,
    ) -> HandlerFuture<'_, BoxStream<'static, Result<Bytes, PeerError>>> {
        let answers = requests.flat_map(|request| match request.map(|request| request.payload) {
            Ok(request) if request == "mute" => pending().boxed(),
            Ok(request) if request == "fail" => iter([Err(PeerError::Busy)]).boxed(),
            other => iter([other]).boxed(),
        });
        Box::pin(async move { Ok(answers.boxed()) })
    }

    fn vote(&self, from: PeerIdentity, request: Bytes) -> HandlerFuture<'_, Bytes> {
        let reply = format!("vote of {} {}", from.node, String::from_utf8_lossy(&request));
        Box::pin(async move { Ok(reply.into()) })
    }

    fn pre_vote(&self, _from: PeerIdentity, request: Bytes) -> HandlerFuture<'_, Bytes> {
        let reply = format!("pre-vote {}", String::from_utf8_lossy(&request));
        Box::pin(async move { Ok(reply.into()) })
    }

    fn transfer_leader(&self, _from: PeerIdentity, request: Bytes) -> HandlerFuture<'_, Bytes> {
        let reply = format!("transfer {}", String::from_utf8_lossy(&request));
        Box::pin(async move { Ok(reply.into()) })
    }

    fn request_leadership_transfer(&self, _from: PeerIdentity, request: Bytes) -> HandlerFuture<'_, Bytes> {
        let reply = format!("hand over {}", String::from_utf8_lossy(&request));
        Box::pin(async move { Ok(reply.into()) })
    }

    /// Returns all received bytes in a row.
    fn snapshot(
        &self,
        _from: PeerIdentity,
        mut frames: BoxStream<'static, Result<SnapshotFrame, PeerError>>,
    ) -> HandlerFuture<'_, Bytes> {
        Box::pin(async move {
            let mut all = Vec::new();
            while let Some(frame) = frames.next().await {
                match frame {
                    Ok(SnapshotFrame::Header(header)) => all.extend_from_slice(&header.meta),
                    Ok(SnapshotFrame::Data(data)) => all.extend_from_slice(&data.bytes),
                    Err(error) => {
                        *self.snapshot_error.lock() = Some(error.clone());
                        return Err(error);
                    }
                }
            }
            Ok(all.into())
        })
    }
}

impl ClusterHandler for EchoHandler {
    fn ping(&self, from: PeerIdentity, _: PingCall) -> HandlerFuture<'_, PingReply> {
        let reply = PingReply { applied: from.incarnation, leader: Some(from.node), ..PingReply::default() };
        Box::pin(async move { Ok(reply) })
    }

    /// Echoes the proposal. It never answers "stall", and returns the error that other texts name.
    fn propose(&self, _from: PeerIdentity, call: ProposeCall) -> HandlerFuture<'_, ProposeReply> {
        let dropped = Arc::clone(&self.dropped);
        Box::pin(async move {
            match &call.proposal[..] {
                b"stall" => {
                    let _on_drop = OnDrop(dropped);
                    std::future::pending().await
                }
                b"not-leader" => Err(PeerError::NotLeader { leader: Some(NodeId(9)) }),
                b"busy" => Err(PeerError::Busy),
                b"remote" => Err(PeerError::Remote("disk".to_owned())),
                _ => Ok(ProposeReply { index: 12, outcome: call.proposal }),
            }
        })
    }

    /// Returns a number that contains the vote.
    fn read_index(&self, _from: PeerIdentity, vote: Option<ReadVote>) -> HandlerFuture<'_, u64> {
        let index = vote.map_or(77, |vote| 1_000 * vote.term + vote.node.0);
        Box::pin(async move { Ok(index) })
    }
}

impl BlobHandler for EchoHandler {
    fn read_blob(&self, _from: PeerIdentity, read: ReadBlobCall) -> HandlerFuture<'_, RemoteBlob> {
        let found = self.blobs.lock().get(&read.digest).cloned();
        let counter = Arc::clone(&self.read);
        Box::pin(async move {
            let bytes = found.ok_or(PeerError::NotFound)?;
            let size = bytes.len() as u64;
            let end = read.limit.map_or(size, |limit| size.min(read.offset + limit));
            let range = usize::try_from(read.offset).unwrap()..usize::try_from(end).unwrap();
            let wanted = bytes.slice(range);
            let pieces: Vec<Bytes> = wanted.chunks(100_000).map(|piece| wanted.slice_ref(piece)).collect();
            let stream = iter(pieces).map(move |piece| {
                counter.fetch_add(piece.len() as u64, Ordering::SeqCst);
                Ok(piece)
            });
            Ok(RemoteBlob { size, stream: stream.boxed() })
        })
    }

    fn accuse(&self, _from: PeerIdentity, digest: Digest) -> HandlerFuture<'_, ()> {
        self.accused.lock().push(digest);
        Box::pin(async move { Ok(()) })
    }

    /// Returns one checksum for each byte of the blob.
    fn sums(&self, _from: PeerIdentity, digest: Digest) -> HandlerFuture<'_, Vec<u32>> {
        let found = self.blobs.lock().get(&digest).cloned();
        let sums = found.ok_or(PeerError::NotFound).map(|bytes| bytes.iter().map(|byte| u32::from(*byte)).collect());
        Box::pin(async move { sums })
    }

    fn read_many(
        &self,
        _from: PeerIdentity,
        digests: Vec<Digest>,
    ) -> HandlerFuture<'_, BoxStream<'static, Result<Option<Bytes>, PeerError>>> {
        let blobs = self.blobs.lock();
        let found: Vec<_> = digests.iter().map(|digest| Ok(blobs.get(digest).cloned())).collect();
        let counter = Arc::clone(&self.read);
        let stream = iter(found).inspect(move |item: &Result<Option<Bytes>, PeerError>| {
            let bytes = item.as_ref().ok().and_then(Option::as_ref).map_or(0, Bytes::len);
            counter.fetch_add(bytes as u64, Ordering::SeqCst);
        });
        Box::pin(async move { Ok(stream.boxed()) })
    }

    /// Reports all blobs as being fetched from the caller.
    fn transfers(&self, from: PeerIdentity, digests: Vec<Digest>) -> HandlerFuture<'_, Vec<TransferState>> {
        let state = |digest| TransferState { digest, received: 7, from: Some(from.node), bytes_per_second: 9 };
        let states = digests.into_iter().map(state).collect();
        Box::pin(async move { Ok(states) })
    }

    /// Deletes all of these blobs. Reports those that it did not have as remaining.
    fn erase(&self, _from: PeerIdentity, digests: Vec<Digest>) -> HandlerFuture<'_, Vec<Digest>> {
        let mut blobs = self.blobs.lock();
        let remaining = digests.into_iter().filter(|digest| blobs.remove(digest).is_none()).collect();
        Box::pin(async move { Ok(remaining) })
    }
}

impl TrustHandler for EchoHandler {
    /// Admits the node, with its key and its address instead of certificates. Refuses the name "refuse", and never
    /// answers the name "slow", whose token is valid.
    fn join(&self, newcomer: Newcomer, call: JoinCall) -> HandlerFuture<'_, JoinReply> {
        assert_eq!(KeyFingerprint::of(&newcomer.public_key), newcomer.key);
        let is_slow = call.name == "slow";
        if is_slow {
            newcomer.confirm_token();
        }
        self.secrets.lock().push(call.secret);
        if is_slow {
            return Box::pin(std::future::pending());
        }
        let accepted = JoinAccepted {
            cluster_id: "cluster-a".to_owned(),
            epoch: 1,
            node: NodeId(9),
            role: NodeRole::Full,
            certificate: newcomer.key.to_string(),
            roots: newcomer.address.to_string(),
            members: Vec::new(),
            server_certificate: None,
        };
        let is_refused = call.name == "refuse";
        let reply = if is_refused { JoinReply::Refused(call.region) } else { JoinReply::Accepted(accepted) };
        Box::pin(async move { Ok(reply) })
    }

    fn certify(&self, caller: TrustCaller, call: CertifyCall) -> HandlerFuture<'_, CertifyReply> {
        let key = String::from_utf8_lossy(&call.public_key).into_owned();
        let reply = CertifyReply { certificate: format!("{} by {}", call.node, caller.identity.node), roots: key };
        Box::pin(async move { Ok(reply) })
    }

    /// Returns a text that says which CA was requested, by which node, and whether its certificate names it.
    fn share_authority(&self, caller: TrustCaller, authority: KeyFingerprint) -> HandlerFuture<'_, SharedAuthority> {
        let TrustCaller { identity, is_certified } = caller;
        let authority = SharedAuthority { key: format!("key {authority} for {}, {is_certified}", identity.node) };
        Box::pin(async move { Ok(authority) })
    }
}

pub(crate) struct HelloResponder;

impl HelloHandler for HelloResponder {
    fn hello(&self, call: HelloCall) -> HandlerFuture<'_, HelloReply> {
        let reply = HelloReply {
            name: "greeter".to_owned(),
            cluster_id: Some("cluster-a".to_owned()),
            known_storage_uuid: (call.name == "node-2").then(|| "folder-2".to_owned()),
            ..HelloReply::default()
        };
        Box::pin(async move { Ok(reply) })
    }
}

/// A guard that accepts all identities.
pub(crate) struct AcceptAll;

impl IdentityVerifier for AcceptAll {
    fn check(&self, _peer: &PeerIdentity) -> Result<(), portolan_peer::Rejection> {
        Ok(())
    }

    fn expected(&self, _node: NodeId) -> Option<portolan_peer::ExpectedIdentity> {
        None
    }
}

pub(crate) struct TestServer {
    pub(crate) echo: Arc<EchoHandler>,
    pub(crate) handlers: Arc<OnceLock<Handlers>>,
    stop: CancellationToken,
    task: JoinHandle<io::Result<()>>,
}

impl TestServer {
    pub(crate) fn start(
        config: PeerConfig,
        identity: PeerIdentity,
        guard: Arc<dyn IdentityVerifier>,
        incoming: BoxStream<'static, io::Result<PeerConnection>>,
    ) -> Self {
        let server = Self::without_handlers(config, LocalIdentity::known(identity), guard, incoming);
        server.set_handlers();
        server
    }

    pub(crate) fn without_handlers(
        config: PeerConfig,
        local: Arc<LocalIdentity>,
        guard: Arc<dyn IdentityVerifier>,
        incoming: BoxStream<'static, io::Result<PeerConnection>>,
    ) -> Self {
        let handlers = Arc::new(OnceLock::new());
        let server = PeerServer::new(config, local, guard, Arc::clone(&handlers), Arc::new(HelloResponder));
        let stop = CancellationToken::new();
        let task = tokio::spawn(server.serve(incoming, stop.clone()));
        Self { echo: Arc::default(), handlers, stop, task }
    }

    pub(crate) fn set_handlers(&self) {
        let echo = &self.echo;
        let handlers = Handlers {
            questions: portolan_peer::QuestionHandlers::default(),
            raft: echo.clone(),
            cluster: echo.clone(),
            blobs: echo.clone(),
            uploads: Arc::new(crate::owner::Owner),
            state: Arc::new(crate::checkpoints::SharedState),
            trust: echo.clone(),
        };
        assert!(self.handlers.set(handlers).is_ok(), "the handlers must be set once");
    }

    pub(crate) async fn stop(self) {
        self.stop.cancel();
        timeout(TIMEOUT, self.task).await.unwrap().unwrap().unwrap();
    }

    pub(crate) fn crash(self) {
        self.task.abort();
    }
}

/// Returns a client for `node`, which knows node 2.
pub(crate) fn client(config: PeerConfig, node: u64, connector: Arc<dyn Connector>) -> (Arc<Peers>, Arc<IdentityTable>) {
    let local = LocalIdentity::known(identity(node));
    let table = IdentityTable::new(Arc::clone(&local));
    let peers = Peers::new(local, table.clone(), connector, config);
    peers.set_members(vec![member(2, &address(2))]);
    (peers, table)
}

/// Returns a server for node 2, and a client for node 1 that calls it over the in-memory network.
pub(crate) fn pair(config: &PeerConfig) -> (Arc<MemoryNetwork>, Arc<Peers>, TestServer) {
    let network = MemoryNetwork::new();
    let table = IdentityTable::new(LocalIdentity::known(identity(2)));
    let server = TestServer::start(config.clone(), identity(2), table, network.listen(&address(2)));
    let (peers, _) = client(config.clone(), 1, network.connector(&address(1)));
    (network, peers, server)
}

/// Opens an append stream whose requests come from a sender.
pub(crate) async fn append(
    peers: &Peers,
) -> (tokio::sync::mpsc::Sender<Bytes>, BoxStream<'static, Result<Bytes, PeerError>>) {
    let (sender, receiver) = tokio::sync::mpsc::channel(1_024);
    let requests = tokio_stream::wrappers::ReceiverStream::new(receiver).map(AppendCall::from);
    let answers = peers.append_stream(NodeId(2), ConnectionClass::Raft, requests).await.unwrap();
    (sender, answers)
}

pub(crate) async fn eventually(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let start = Instant::now();
    while !condition().await {
        assert!(start.elapsed() < TIMEOUT, "condition not met in time: {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// The log of this thread, as text.
#[derive(Clone, Default)]
pub(crate) struct Log(Arc<Mutex<Vec<u8>>>);

impl Log {
    /// Captures the log of this thread until the guard is dropped.
    pub(crate) fn catch() -> (Self, tracing::subscriber::DefaultGuard) {
        let log = Self::default();
        let subscriber = tracing_subscriber::fmt().with_writer(log.clone()).with_ansi(false).finish();
        (log, tracing::subscriber::set_default(subscriber))
    }

    pub(crate) fn lines(&self, containing: &str) -> Vec<String> {
        let text = String::from_utf8(self.0.lock().clone()).unwrap();
        text.lines().filter(|line| line.contains(containing)).map(ToOwned::to_owned).collect()
    }
}

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl MakeWriter<'_> for Log {
    type Writer = Self;

    fn make_writer(&self) -> Self {
        self.clone()
    }
}
