//! Calls between nodes over gRPC. Only this crate and `proto` use tonic.
//!
//! The calls run over any byte stream: mutual TLS over TCP, or a simulated network. Consensus, replication and the
//! registry call [`Peers`] and implement the traits in [`handlers`]. This crate makes no decisions about the state of
//! the cluster: the payloads of Raft and of proposals are opaque bytes here.
//!
//! Each call and each answer carries the identity of its sender, and a [`IdentityVerifier`] on both sides checks it.
//! Only `hello` needs none, and `join`, which a node calls before it is a member. Reading order: [`message`],
//! [`upload`], [`state`], [`trust`] and [`handlers`] (the interface for other crates); [`identity`], [`certificate`],
//! [`rejection`] and [`guard`] (the identity check); [`peers`] (the client); [`health`] and [`detector`] (the health of
//! each peer); [`server`]; [`io`], [`tls`] and [`memory`] (the transports).

mod append;
mod blob;
mod blob_batch;
pub mod certificate;
pub mod config;
mod convert;
mod delta;
pub mod detector;
pub mod error;
pub mod guard;
pub mod handlers;
mod header;
pub mod health;
pub mod identity;
mod identity_layer;
pub mod io;
mod link;
pub mod memory;
pub mod message;
pub mod peers;
mod question;
pub mod rejection;
mod rejection_log;
mod response_timeout;
pub mod server;
mod service;
mod snapshot;
mod span;
pub mod state;
mod status;
mod stub;
mod telemetry;
pub mod throughput;
pub mod tls;
pub mod trust;
pub mod upload;

pub use certificate::{CommittedKeys, ConnectedPeer, Newcomer};
pub use config::PeerConfig;
pub use delta::{DeltaFrame, DeltaFrames, ReadDeltaCall};
pub use detector::{FailureDetector, ObservedRead, ReadFailure};
pub use error::PeerError;
pub use guard::{IdentityTable, IdentityVerifier, check_history};
pub use handlers::{
    BlobHandler, ClusterHandler, HandlerFuture, Handlers, HelloHandler, ManualTrust, RaftHandler, StateHandler,
    TrustHandler, UploadHandler,
};
pub use health::{EjectionLimits, FailureDetectorConfig, PeerContact, PeerHealth};
pub use identity::{
    AcknowledgedPosition, ExpectedIdentity, FolderHistory, LaterEpoch, LocalIdentity, LogPosition, PROTOCOL_VERSION,
    PeerIdentity,
};
pub use io::{Connector, IoStream, PeerConnection};
pub use memory::{MemoryNetwork, MemoryNode};
pub use message::{
    AppendCall, BlobBatchStream, CertificateDates, ConnectionClass, HelloCall, HelloReply, MAX_BATCH_BLOB_BYTES,
    MAX_BATCH_BLOBS, Member, NodeLoad, PeerClock, PeerLevels, PeerTrust, PingCall, PingReply, ProposeCall,
    ProposeReply, ReadBlobCall, ReadVote, RelayMode, RemoteBlob, ReplicaDigest, SnapshotChunk, SnapshotFile,
    SnapshotFrame, SnapshotHeader, StateLoadProgress, TransferState,
};
pub use peers::Peers;
pub use question::{PeerQuestion, QuestionHandlers};
pub use rejection::{CallSide, Rejection, RejectionKind};
pub use response_timeout::ResponseTimeout;
pub use server::PeerServer;
pub use state::{DescribeStateCall, ReadCheckpointCall, RemoteCheckpoint, StateDescription};
pub use throughput::ThroughputMeter;
pub use tls::{PeerTlsAcceptor, PeerTlsConnector, TlsMaterial};
pub use trust::{
    CertifyCall, CertifyReply, JoinAccepted, JoinCall, JoinReply, MemberAddress, ServerCertificateRequest,
    SharedAuthority, TrustCaller,
};
pub use upload::{
    ChunkHeaders, ForwardResult, ForwardedBody, IncompleteBody, MirrorEnd, MirrorWrite, UploadAction, UploadBodySender,
    UploadCall, UploadFault, UploadReply, WaitingBody,
};
