//! Client for calls to other nodes.

mod delta;
mod question;
mod seeds;
mod state;
mod trust;
mod upload;

use crate::append::{AppendProgress, incoming, outgoing};
use crate::blob;
use crate::blob_batch;
use crate::config::PeerConfig;
use crate::convert::{
    hello_reply_from_wire, hello_to_wire, ping_call_to_wire, ping_from_wire, propose_reply_from_wire, read_to_wire,
    read_vote_to_wire,
};
use crate::detector::FailureDetector;
use crate::error::PeerError;
use crate::guard::IdentityVerifier;
use crate::identity::{LaterEpoch, LocalIdentity, LogPosition};
use crate::io::Connector;
use crate::link::{PeerLink, lazy_channel};
use crate::message::{
    AppendCall, BlobBatchStream, ConnectionClass, HelloCall, HelloReply, Member, PingCall, PingReply, ProposeCall,
    ProposeReply, ReadBlobCall, ReadVote, RemoteBlob, SnapshotFrame, TransferState,
};
use crate::rejection::{Rejection, RejectionKind};
use crate::rejection_log::RejectionLog;
use crate::response_timeout::ResponseTimeout;
use crate::snapshot::SnapshotSender;
use crate::status::from_status;
use crate::stub::{CallContext, CallTarget, Stub};
use crate::telemetry;
use bytes::Bytes;
use futures::Stream;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use parking_lot::RwLock;
use portolan_meta::id::NodeId;
use portolan_oci::Digest;
use portolan_proto::v1;
use portolan_proto::v1::blobs_client::BlobsClient;
use portolan_proto::v1::cluster_client::ClusterClient;
use portolan_proto::v1::raft_client::RaftClient;
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

/// Time for which the report of a split counts. Pings repeat it.
const SPLIT_KEPT_SECONDS: u64 = 10;

/// Maximum number of checksums that use the control connection: 8 KiB, for a blob of 512 MiB. On a bulk connection they
/// may queue behind the blob, whose first chunk waits for them. More of them would delay pings and proposals.
const MAX_CONTROL_SUMS: u64 = 2_048;

/// Calls other nodes. Connections are opened on first use, and again after they break.
pub struct Peers {
    connector: Arc<dyn Connector>,
    shared: Arc<CallContext>,
    members: RwLock<MemberLinks>,
    health: Arc<FailureDetector>,
    introduction: OnceLock<PingCall>,
}

#[derive(Default)]
struct MemberLinks {
    closed: bool,
    known: BTreeMap<NodeId, (Member, Arc<PeerLink>)>,
}

impl Peers {
    /// Creates a client without members.
    #[must_use]
    pub fn new(
        local: Arc<LocalIdentity>,
        guard: Arc<dyn IdentityVerifier>,
        connector: Arc<dyn Connector>,
        config: PeerConfig,
    ) -> Arc<Self> {
        telemetry::describe();
        let refusals = RejectionLog::new(&config);
        let shared = Arc::new(CallContext { local, guard, refusals, config });
        Arc::new(Self {
            connector,
            shared,
            members: RwLock::default(),
            health: Arc::default(),
            introduction: OnceLock::new(),
        })
    }

    /// Replaces the list of members. Connections to members whose address stays the same are kept.
    pub fn set_members(&self, members: Vec<Member>) {
        let mut current = self.members.write();
        if current.closed {
            return;
        }
        let mut before = std::mem::take(&mut current.known);
        for member in members {
            let link = match before.remove(&member.node) {
                Some((_, link)) if link.target.address == member.address => link,
                _ => Arc::new(self.link(&member)),
            };
            current.known.insert(member.node, (member, link));
        }
    }

    fn link(&self, member: &Member) -> PeerLink {
        telemetry::describe_peer(member.node);
        let (node, name, address) = (member.node, member.name.clone(), member.address.clone());
        let target = CallTarget { node, name, address, health: self.health.ping_record(node) };
        PeerLink::new(Arc::new(target), Arc::clone(&self.connector), Arc::clone(&self.shared))
    }

    /// Returns the members, by id.
    #[must_use]
    pub fn members(&self) -> Vec<Member> {
        let members = self.members.read();
        members.known.values().map(|(member, _)| member.clone()).collect()
    }

    /// Returns the name of a member for logs, or the id if the node is not a member.
    #[must_use]
    pub fn name(&self, node: NodeId) -> String {
        let members = self.members.read();
        members.known.get(&node).map_or_else(|| node.to_string(), |(member, _)| member.name.clone())
    }

    /// Returns the failure detector, which decides on the health of the members. It observes all calls.
    #[must_use]
    pub fn health(&self) -> &Arc<FailureDetector> {
        &self.health
    }

    /// Sets the data that this node sends about itself with each ping. Only the first call has an effect.
    pub fn introduce(&self, introduction: PingCall) {
        // A process is a single node, so later calls have the same data.
        let _ = self.introduction.set(introduction);
    }

    fn ping_request(&self) -> v1::PingRequest {
        ping_call_to_wire(self.introduction.get().cloned().unwrap_or_default())
    }

    /// Records the durable log position of a node; see [`IdentityVerifier::acknowledged`].
    pub fn acknowledged(&self, node: NodeId, position: LogPosition) {
        self.shared.guard.acknowledged(node, position);
    }

    /// Refuses peers that do not support protocol version `oldest` or a newer one; see
    /// [`LocalIdentity::require_protocol`].
    pub fn require_protocol(&self, oldest: u32) {
        self.shared.local.require_protocol(oldest);
    }

    /// Records that this node must not take part any more; see [`LocalIdentity::exclude`].
    pub fn exclude(&self, reason: &str) {
        self.shared.local.exclude(&Rejection::new(RejectionKind::Incarnation, reason));
    }

    /// Returns the latest epoch in which another member has called this node; see [`LocalIdentity::later_epoch`].
    #[must_use]
    pub fn later_epoch(&self) -> watch::Receiver<Option<LaterEpoch>> {
        self.shared.local.later_epoch()
    }

    /// Announces an epoch that this node is about to begin; see [`LocalIdentity::announce_epoch`].
    pub fn announce_epoch(&self, epoch: u64) {
        self.shared.local.announce_epoch(epoch);
    }

    /// Lets each call report whether this node has a leader, although it knows that the cluster was recovered without it.
    pub fn announce_split(&self, is_split: bool) {
        self.shared.local.is_split.store(is_split, Ordering::Relaxed);
    }

    /// A node of an earlier epoch that has recently reported a leader of its own.
    #[must_use]
    pub fn split_member(&self) -> Option<NodeId> {
        self.shared
            .local
            .split_caller
            .read()
            .filter(|(_, at)| at.elapsed().as_secs() < SPLIT_KEPT_SECONDS)
            .map(|(node, _)| node)
    }

    /// Drops all connections. Later calls fail with [`PeerError::Stopped`]. Open streams end when their owners drop
    /// them.
    pub fn close(&self) {
        let mut members = self.members.write();
        *members = MemberLinks { closed: true, known: BTreeMap::new() };
    }

    /// Returns a time limit for a response that may wait behind other blobs from the same node.
    #[must_use]
    pub fn blob_timeout(&self, node: NodeId, limit: Duration) -> ResponseTimeout {
        let received = self.members.read().known.get(&node).map(|(_, link)| link.blob_bytes.clone());
        ResponseTimeout::new(limit, received)
    }

    fn stub(&self, node: NodeId, class: ConnectionClass) -> Result<Stub, PeerError> {
        let members = self.members.read();
        if members.closed {
            return Err(PeerError::Stopped);
        }
        let (_, link) = members.known.get(&node).ok_or(PeerError::UnknownNode(node))?;
        if self.shared.local.get().is_none() {
            return Err(PeerError::NoIdentity);
        }
        Ok(link.stub(class, |stub| self.open_connection(stub, self.shared.config.open_timeout())))
    }

    fn raft(&self, target: NodeId, class: ConnectionClass) -> Result<RaftClient<Stub>, PeerError> {
        let limit = self.shared.config.max_message_bytes;
        let client = RaftClient::new(self.stub(target, class)?);
        Ok(client.max_decoding_message_size(limit).max_encoding_message_size(limit))
    }

    fn cluster(&self, target: NodeId) -> Result<ClusterClient<Stub>, PeerError> {
        Ok(self.cluster_over(self.stub(target, ConnectionClass::Control)?))
    }

    fn cluster_over(&self, stub: Stub) -> ClusterClient<Stub> {
        let limit = self.shared.config.max_message_bytes;
        ClusterClient::new(stub).max_decoding_message_size(limit).max_encoding_message_size(limit)
    }

    fn blobs(&self, target: NodeId, class: ConnectionClass) -> Result<BlobsClient<Stub>, PeerError> {
        let limit = self.shared.config.max_message_bytes;
        let client = BlobsClient::new(self.stub(target, class)?);
        Ok(client.max_decoding_message_size(limit).max_encoding_message_size(limit))
    }

    /// Opens a long-lived stream. Answers arrive in the order of the requests, of which many may be unanswered. If
    /// requests are unanswered and no answer arrives within the progress timeout, the last item is
    /// [`PeerError::Deadline`]. Dropping the answers ends the stream.
    ///
    /// # Errors
    /// The stream could not be opened.
    pub async fn append_stream(
        &self,
        target: NodeId,
        class: ConnectionClass,
        requests: impl Stream<Item = AppendCall> + Send + 'static,
    ) -> Result<BoxStream<'static, Result<Bytes, PeerError>>, PeerError> {
        let mut client = self.raft(target, class)?;
        let peer = self.target(target)?;
        let progress = Arc::new(AppendProgress::default());
        let requests = outgoing(requests, Arc::clone(&progress));
        let call = client.append(requests);
        let answers = bounded("append", self.shared.config.open_timeout(), call).await?;
        Ok(incoming(answers, progress, self.shared.config.progress_timeout(), peer))
    }

    fn target(&self, node: NodeId) -> Result<Arc<CallTarget>, PeerError> {
        let members = self.members.read();
        let (_, link) = members.known.get(&node).ok_or(PeerError::UnknownNode(node))?;
        Ok(Arc::clone(&link.target))
    }

    /// Requests a vote.
    ///
    /// # Errors
    /// See [`PeerError`].
    pub async fn vote(&self, target: NodeId, request: Bytes, timeout: Duration) -> Result<Bytes, PeerError> {
        let mut client = self.raft(target, ConnectionClass::Raft)?;
        let request = with_deadline(v1::RaftPayload { payload: request }, timeout);
        Ok(bounded("vote", timeout, client.vote(request)).await?.payload)
    }

    /// Asks whether a vote would be granted.
    ///
    /// # Errors
    /// See [`PeerError`].
    pub async fn pre_vote(&self, target: NodeId, request: Bytes, timeout: Duration) -> Result<Bytes, PeerError> {
        let mut client = self.raft(target, ConnectionClass::Raft)?;
        let request = with_deadline(v1::RaftPayload { payload: request }, timeout);
        Ok(bounded("pre_vote", timeout, client.pre_vote(request)).await?.payload)
    }

    /// Asks a voter to take over the leadership.
    ///
    /// # Errors
    /// See [`PeerError`].
    pub async fn transfer_leader(&self, target: NodeId, request: Bytes, timeout: Duration) -> Result<Bytes, PeerError> {
        let mut client = self.raft(target, ConnectionClass::Raft)?;
        let request = with_deadline(v1::RaftPayload { payload: request }, timeout);
        Ok(bounded("transfer_leader", timeout, client.transfer_leader(request)).await?.payload)
    }

    /// Asks the leader to transfer the leadership. It answers once the transfer has succeeded or failed.
    ///
    /// # Errors
    /// See [`PeerError`]. `Malformed` means that the leader does not know the call, because its version is older: it
    /// did nothing, and retrying does not help until it is upgraded. After `Unreachable`, `Deadline`, `Remote`, and a
    /// refusal by this side, the transfer may have been made.
    pub async fn request_leadership_transfer(
        &self,
        target: NodeId,
        request: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, PeerError> {
        let mut client = self.raft(target, ConnectionClass::Raft)?;
        let request = with_deadline(v1::RaftPayload { payload: request }, timeout);
        Ok(bounded("hand_over", timeout, client.hand_over(request)).await?.payload)
    }

    /// Sends a snapshot, and returns the receiver's answer after the installation. It uses a bulk connection, so that
    /// appends are not delayed. If the source fails, its stream ends early, and the receiver notices that bytes are
    /// missing. Dropping the future cancels the transfer.
    ///
    /// # Errors
    /// See [`PeerError`].
    pub async fn send_snapshot(
        &self,
        target: NodeId,
        frames: impl Stream<Item = SnapshotFrame> + Send + 'static,
    ) -> Result<Bytes, PeerError> {
        let mut client = self.raft(target, ConnectionClass::Bulk)?;
        let config = &self.shared.config;
        let sending = SnapshotSender::new();
        let call = client.snapshot(sending.frames(frames));
        let install = Duration::from_millis(config.snapshot_install_timeout_ms);
        let answer = sending.watch(Box::pin(call), config.progress_timeout(), install).await;
        let result = answer.and_then(|answer| answer.map_err(|status| from_status(&status)));
        count("snapshot", result.as_ref().err());
        Ok(result?.into_inner().payload)
    }

    /// Forwards a proposal to the leader.
    ///
    /// # Errors
    /// See [`PeerError`]. After `Unreachable`, `Deadline`, `Remote`, and a refusal by this side, the proposal may have
    /// been applied.
    pub async fn propose(
        &self,
        target: NodeId,
        call: ProposeCall,
        timeout: Duration,
    ) -> Result<ProposeReply, PeerError> {
        let mut client = self.cluster(target)?;
        let request = with_deadline(v1::ProposeRequest { proposal: call.proposal }, timeout);
        Ok(propose_reply_from_wire(bounded("propose", timeout, client.propose(request)).await?))
    }

    /// Asks the leader for a read index. The newest vote of this node spares the leader a question to the other voters.
    /// It must have been looked up after the reads began that use the index.
    ///
    /// # Errors
    /// See [`PeerError`].
    pub async fn read_index(
        &self,
        target: NodeId,
        vote: Option<ReadVote>,
        timeout: Duration,
    ) -> Result<u64, PeerError> {
        let mut client = self.cluster(target)?;
        let request = with_deadline(v1::ReadIndexRequest { vote: vote.map(read_vote_to_wire) }, timeout);
        Ok(bounded("read_index", timeout, client.read_index(request)).await?.index)
    }

    /// Asks a node for its state. The result and the round trip are evidence for [`Self::health`].
    ///
    /// # Errors
    /// See [`PeerError`].
    pub async fn ping(&self, target: NodeId, timeout: Duration) -> Result<PingReply, PeerError> {
        let mut client = self.cluster(target)?;
        let peer = self.target(target)?;
        let request = with_deadline(self.ping_request(), timeout);
        peer.health.record_ping();
        let sent = Instant::now();
        let answer = bounded("ping", timeout, client.ping(request)).await;
        let reply = answer.inspect_err(|error| peer.health.failed(error))?;
        let took = sent.elapsed();
        peer.health.answered(took, reply.ready, self.health.config());
        telemetry::round_trip(target, took);
        Ok(ping_from_wire(reply))
    }

    /// Closes the connections without a recent call. Call this regularly.
    pub fn close_idle_connections(&self) {
        self.members.read().known.values().for_each(|(_, link)| link.close_idle());
    }

    /// Keeps one connection for blobs open, so that a pull from a distant member needs no handshake.
    pub fn open_bulk_connection(&self, target: NodeId, timeout: Duration) {
        if let Some((_, link)) = self.members.read().known.get(&target) {
            link.open_bulk_connection(|stub| self.open_connection(stub, timeout));
        }
    }

    /// Opens the missing connections for Raft messages to a member, without waiting for them. A node with a vote calls
    /// this regularly. Otherwise it would open them only as a candidate and as the new leader, while writes wait.
    pub fn open_raft_connections(&self, target: NodeId, timeout: Duration) {
        if let Some((_, link)) = self.members.read().known.get(&target) {
            link.open_raft_connections(|stub| self.open_connection(stub, timeout));
        }
    }

    /// Opens the connection of a stub with a ping.
    fn open_connection(&self, stub: Stub, timeout: Duration) -> BoxFuture<'static, ()> {
        let mut client = self.cluster_over(stub);
        Box::pin(async move {
            // The next call over the connection reports its error.
            let _ = bounded("ping", timeout, client.ping(with_deadline(v1::PingRequest::default(), timeout))).await;
        })
    }

    /// Asks the node at an address who it is. Needs neither an identity nor a member.
    ///
    /// # Errors
    /// See [`PeerError`].
    pub async fn hello(&self, address: &str, call: HelloCall, timeout: Duration) -> Result<HelloReply, PeerError> {
        let channel = lazy_channel(&self.shared.config, ConnectionClass::Control, address, &self.connector);
        let mut client = self.cluster_over(Stub { channel, target: None, shared: Arc::clone(&self.shared) });
        let request = with_deadline(hello_to_wire(call), timeout);
        Ok(hello_reply_from_wire(bounded("hello", timeout, client.hello(request)).await?))
    }

    /// Reads a blob from a peer. Each chunk has passed its checksum, but the caller has to check the digest of the
    /// whole. A stream that makes no progress within the timeout ends with [`PeerError::Deadline`].
    ///
    /// # Errors
    /// See [`PeerError`].
    pub async fn read_blob(&self, target: NodeId, read: ReadBlobCall) -> Result<RemoteBlob, PeerError> {
        self.read_blob_over(target, ConnectionClass::Bulk, read).await
    }

    /// Like [`Self::read_blob`], over the connections of the given class.
    ///
    /// # Errors
    /// See [`PeerError`].
    pub async fn read_blob_over(
        &self,
        target: NodeId,
        class: ConnectionClass,
        read: ReadBlobCall,
    ) -> Result<RemoteBlob, PeerError> {
        let mut client = self.blobs(target, class)?;
        let config = &self.shared.config;
        let open = self.blob_timeout(target, config.open_timeout());
        let progress = self.blob_timeout(target, config.progress_timeout() * read.relay.timeout_factor());
        let frames = bounded("read_blob", open.clone(), client.read(read_to_wire(&read))).await?;
        blob::receive(frames, &read, open, progress).await
    }

    /// Reads the CRC32C of each chunk of 256 KiB of a blob from a node that has the complete blob. They are sufficient
    /// to check any range, but not to trust the whole. `chunks` is their expected number.
    ///
    /// # Errors
    /// [`PeerError::NotFound`] if the node does not have the complete blob; see [`PeerError`].
    pub async fn blob_sums(&self, target: NodeId, digest: &Digest, chunks: u64) -> Result<Vec<u32>, PeerError> {
        let class = if chunks <= MAX_CONTROL_SUMS { ConnectionClass::Control } else { ConnectionClass::Bulk };
        let mut client = self.blobs(target, class)?;
        let timeout = self.shared.config.open_timeout();
        let request = with_deadline(v1::SumsRequest { digest: digest.to_string() }, timeout);
        blob_batch::sums_from_wire(bounded("blob_sums", timeout, client.sums(request)).await?)
    }

    /// Reads complete small blobs in one stream, at most [`crate::message::MAX_BATCH_BLOBS`]. A stream that makes no
    /// progress within the timeout ends with [`PeerError::Deadline`].
    ///
    /// # Errors
    /// See [`PeerError`]. A missing blob is not an error, but an item without bytes.
    pub async fn read_many(&self, target: NodeId, digests: Vec<Digest>) -> Result<BlobBatchStream, PeerError> {
        let (request, count) = (blob_batch::digests_to_wire(&digests)?, digests.len());
        let mut client = self.blobs(target, ConnectionClass::Bulk)?;
        let open = self.blob_timeout(target, self.shared.config.open_timeout());
        let progress = self.blob_timeout(target, self.shared.config.progress_timeout());
        let call = client.read_many(v1::ReadManyRequest { digests: request });
        let frames = bounded("read_many", open.clone(), call).await?;
        Ok(blob_batch::receive(frames, count, open, progress))
    }

    /// Asks which of these blobs, at most [`crate::message::MAX_BATCH_BLOBS`], a node is fetching now.
    ///
    /// # Errors
    /// See [`PeerError`].
    pub async fn transfers(
        &self,
        target: NodeId,
        digests: Vec<Digest>,
        timeout: Duration,
    ) -> Result<Vec<TransferState>, PeerError> {
        let request = v1::TransfersRequest { digests: blob_batch::digests_to_wire(&digests)? };
        let mut client = self.blobs(target, ConnectionClass::Control)?;
        let reply = bounded("transfers", timeout, client.transfers(with_deadline(request, timeout))).await?;
        blob_batch::transfers_from_wire(reply, &digests)
    }

    /// Asks a node to delete what is left of blobs that the cluster has collected, at most
    /// [`crate::message::MAX_BATCH_BLOBS`]. Returns those of which something remains. The call can be repeated.
    ///
    /// # Errors
    /// See [`PeerError`].
    pub async fn erase(
        &self,
        target: NodeId,
        digests: Vec<Digest>,
        timeout: Duration,
    ) -> Result<Vec<Digest>, PeerError> {
        let request = v1::EraseRequest { digests: blob_batch::digests_to_wire(&digests)? };
        let mut client = self.blobs(target, ConnectionClass::Control)?;
        let reply = bounded("erase", timeout, client.erase(with_deadline(request, timeout))).await?;
        blob_batch::digests_from_wire(&reply.digests)
    }

    /// Tells a holder that its bytes did not match, so that it hashes its file again.
    ///
    /// # Errors
    /// See [`PeerError`].
    pub async fn accuse(&self, target: NodeId, digest: &Digest, timeout: Duration) -> Result<(), PeerError> {
        let mut client = self.blobs(target, ConnectionClass::Control)?;
        let request = with_deadline(v1::AccuseRequest { digest: digest.to_string() }, timeout);
        bounded("accuse", timeout, client.accuse(request)).await?;
        Ok(())
    }
}

/// Sends the timeout to the peer too, so that it stops working when the caller gives up.
fn with_deadline<T>(message: T, timeout: Duration) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(timeout);
    request
}

async fn bounded<T>(
    name: &'static str,
    limit: impl Into<ResponseTimeout>,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, PeerError> {
    let result = match limit.into().wait_for(Box::pin(call)).await {
        Err(error) => Err(error),
        Ok(Err(status)) => Err(from_status(&status)),
        Ok(Ok(response)) => Ok(response.into_inner()),
    };
    count(name, result.as_ref().err());
    result
}

fn count(call: &'static str, error: Option<&PeerError>) {
    telemetry::calls(call, error).increment(1);
    if let Some(error) = error {
        tracing::debug!(call, %error, "a call to a peer failed");
    }
}
