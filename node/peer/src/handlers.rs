//! Handlers of the calls. Other crates implement these traits, so that this crate depends on none of them.

use crate::certificate::Newcomer;
use crate::delta::{DeltaFrames, ReadDeltaCall};
use crate::error::PeerError;
use crate::identity::PeerIdentity;
use crate::message::{
    AppendCall, HelloCall, HelloReply, PingCall, PingReply, ProposeCall, ProposeReply, ReadBlobCall, ReadVote,
    RemoteBlob, SnapshotFrame, TransferState,
};
use crate::question::QuestionHandlers;
use crate::state::{DescribeStateCall, ReadCheckpointCall, RemoteCheckpoint, StateDescription};
use crate::trust::{CertifyCall, CertifyReply, JoinCall, JoinReply, SharedAuthority, TrustCaller};
use crate::upload::{UploadCall, UploadReply, WaitingBody};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use portolan_meta::id::RepoId;
use portolan_oci::Digest;
use portolan_trust::KeyFingerprint;
use std::sync::Arc;

/// Answer of a handler. The future is dropped when the caller gives up or its deadline passes.
pub type HandlerFuture<'a, T> = BoxFuture<'a, Result<T, PeerError>>;

/// Handles Raft messages.
pub trait RaftHandler: Send + Sync + 'static {
    /// Answers each request in order. It must return the stream of answers without waiting for the first request. Both
    /// streams end when the caller disconnects. An error in `requests` is its last item.
    fn append_stream(
        &self,
        from: PeerIdentity,
        requests: BoxStream<'static, Result<AppendCall, PeerError>>,
    ) -> HandlerFuture<'_, BoxStream<'static, Result<Bytes, PeerError>>>;

    /// Answers a vote request.
    fn vote(&self, from: PeerIdentity, request: Bytes) -> HandlerFuture<'_, Bytes>;

    /// Answers whether a vote would be granted.
    fn pre_vote(&self, from: PeerIdentity, request: Bytes) -> HandlerFuture<'_, Bytes>;

    /// Takes over the leadership.
    fn transfer_leader(&self, from: PeerIdentity, request: Bytes) -> HandlerFuture<'_, Bytes>;

    /// On the leader, transfers the leadership for an operator. Answers once another node leads.
    fn request_leadership_transfer(&self, from: PeerIdentity, request: Bytes) -> HandlerFuture<'_, Bytes>;

    /// Receives a snapshot. The frames have been checked: one header, then all bytes of all files in order. If the
    /// stream ends without an error, it is complete. The receiver has to check the SHA-256 of each file.
    fn snapshot(
        &self,
        from: PeerIdentity,
        frames: BoxStream<'static, Result<SnapshotFrame, PeerError>>,
    ) -> HandlerFuture<'_, Bytes>;
}

/// Handles pings, forwarded proposals and read-index requests.
pub trait ClusterHandler: Send + Sync + 'static {
    /// Reports the state of this node.
    fn ping(&self, from: PeerIdentity, call: PingCall) -> HandlerFuture<'_, PingReply>;

    /// On the leader, proposes a command for another node.
    fn propose(&self, from: PeerIdentity, call: ProposeCall) -> HandlerFuture<'_, ProposeReply>;

    /// On the leader, returns a read index that a quorum has confirmed since the caller looked up its newest vote, or
    /// since this call arrived if it sent none.
    fn read_index(&self, from: PeerIdentity, vote: Option<ReadVote>) -> HandlerFuture<'_, u64>;
}

/// Serves blobs.
pub trait BlobHandler: Send + Sync + 'static {
    /// Opens a blob at the requested offset. Items may have any size, and are read only as fast as the caller takes
    /// them. An offset beyond the end is [`PeerError::Malformed`]. An empty item of a relay asks the caller to keep
    /// waiting.
    fn read_blob(&self, from: PeerIdentity, read: ReadBlobCall) -> HandlerFuture<'_, RemoteBlob>;

    /// Returns the frames of a delta. They end with [`PeerError::NotFound`] if no candidate is a base.
    ///
    /// # Errors
    /// [`PeerError::Malformed`] if this node sends no deltas, which is also the response of an older version.
    fn read_delta(&self, _call: ReadDeltaCall) -> Result<DeltaFrames, PeerError> {
        Err(PeerError::Malformed("this node sends no deltas".to_owned()))
    }

    /// Records that a peer received damaged bytes of this blob from this node. Answers before the file is hashed again.
    fn accuse(&self, from: PeerIdentity, digest: Digest) -> HandlerFuture<'_, ()>;

    /// Returns the CRC32C of each chunk of 256 KiB of a complete blob, else [`PeerError::NotFound`].
    fn sums(&self, from: PeerIdentity, digest: Digest) -> HandlerFuture<'_, Vec<u32>>;

    /// Returns the bytes of small blobs, one item for each digest in their order; `None` for a blob that is not
    /// complete here. They are read only as fast as the caller takes them. A blob above
    /// [`crate::message::MAX_BATCH_BLOB_BYTES`] ends the stream.
    fn read_many(
        &self,
        from: PeerIdentity,
        digests: Vec<Digest>,
    ) -> HandlerFuture<'_, BoxStream<'static, Result<Option<Bytes>, PeerError>>>;

    /// Returns which of these blobs are being fetched now.
    fn transfers(&self, from: PeerIdentity, digests: Vec<Digest>) -> HandlerFuture<'_, Vec<TransferState>>;

    /// Deletes what is left on this node of blobs that the cluster has collected. Returns those of which something
    /// remains. Does nothing for blobs that exist.
    fn erase(&self, from: PeerIdentity, digests: Vec<Digest>) -> HandlerFuture<'_, Vec<Digest>>;
}

/// Handles requests for the upload sessions of this node.
pub trait UploadHandler: Send + Sync + 'static {
    /// Handles a client's request that reached another node. The body is sent once it is accepted, and no faster than
    /// it is read. A handler that refuses the request must not accept the body. Dropping the future of the answer must
    /// not undo what has begun.
    fn forwarded(&self, from: PeerIdentity, call: UploadCall, body: WaitingBody) -> HandlerFuture<'_, UploadReply>;
}

/// Shares the state with new nodes, which load it before they take part in Raft, and removes purged manifests from it.
pub trait StateHandler: Send + Sync + 'static {
    /// Describes this node as a source.
    fn describe_state(&self, from: PeerIdentity, call: DescribeStateCall) -> HandlerFuture<'_, StateDescription>;

    /// Returns a checkpoint that covers the log entry at index `covering`, and keeps it while it is read.
    fn open_checkpoint(&self, from: PeerIdentity, covering: u64) -> HandlerFuture<'_, RemoteCheckpoint>;

    /// Opens a file of a checkpoint at the requested offset. Items may have any size, and are read only as fast as the
    /// caller takes them.
    fn read_checkpoint(&self, from: PeerIdentity, read: ReadCheckpointCall) -> HandlerFuture<'_, RemoteBlob>;

    /// Returns whether this node has no byte left of the manifests that were deleted in a repository up to a log index.
    /// Otherwise begins to remove them, and does not wait for that.
    fn erase_metadata(&self, from: PeerIdentity, repo: RepoId, index: u64) -> HandlerFuture<'_, bool>;
}

/// Admits new nodes, and issues the certificates of all nodes.
pub trait TrustHandler: Send + Sync + 'static {
    /// Handles the request of a new node to join. Nothing about the node is verified except that it has its key. The
    /// handler calls [`Newcomer::confirm_token`] as soon as it has checked the token.
    fn join(&self, newcomer: Newcomer, call: JoinCall) -> HandlerFuture<'_, JoinReply>;

    /// Issues a certificate for a member: for the caller, or for a node that joins through it. A node without the key
    /// of the requested CA returns [`PeerError::NotFound`].
    fn certify(&self, caller: TrustCaller, call: CertifyCall) -> HandlerFuture<'_, CertifyReply>;

    /// Returns the private key of this CA, if the caller may have it. A node without that key returns
    /// [`PeerError::NotFound`].
    fn share_authority(&self, caller: TrustCaller, authority: KeyFingerprint) -> HandlerFuture<'_, SharedAuthority>;
}

/// The handler of a node without certificates, as in a simulated network. It admits no nodes, and issues nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct ManualTrust;

impl TrustHandler for ManualTrust {
    fn join(&self, _: Newcomer, _: JoinCall) -> HandlerFuture<'_, JoinReply> {
        let reason = "this node cannot issue certificates; create one for the new node with the cluster's CA";
        Box::pin(async move { Ok(JoinReply::Refused(reason.to_owned())) })
    }

    fn certify(&self, _: TrustCaller, _: CertifyCall) -> HandlerFuture<'_, CertifyReply> {
        Box::pin(async { Err(PeerError::NotFound) })
    }

    fn share_authority(&self, _: TrustCaller, _: KeyFingerprint) -> HandlerFuture<'_, SharedAuthority> {
        Box::pin(async { Err(PeerError::NotFound) })
    }
}

/// Answers `hello`, from the moment the port is bound.
pub trait HelloHandler: Send + Sync + 'static {
    /// Returns what this node knows. A member of a cluster that cannot tell yet must return [`PeerError::Starting`],
    /// because an empty answer would mean that it knows no cluster.
    fn hello(&self, call: HelloCall) -> HandlerFuture<'_, HelloReply>;
}

/// All handlers except that of `hello`. Calls that arrive before they are set get [`PeerError::Starting`].
#[derive(Clone)]
pub struct Handlers {
    /// Handler of Raft messages.
    pub raft: Arc<dyn RaftHandler>,
    /// Handler of pings, proposals and read-index requests.
    pub cluster: Arc<dyn ClusterHandler>,
    pub blobs: Arc<dyn BlobHandler>,
    /// Handler of upload sessions.
    pub uploads: Arc<dyn UploadHandler>,
    /// Handler of new nodes that load the state.
    pub state: Arc<dyn StateHandler>,
    /// Handler of new nodes and of certificates.
    pub trust: Arc<dyn TrustHandler>,
    /// Handlers of the questions of use cases.
    pub questions: QuestionHandlers,
}
