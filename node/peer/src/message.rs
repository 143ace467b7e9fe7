//! Requests and responses of the calls, in the types that other crates use.

use crate::error::PeerError;
use crate::identity::{ExpectedIdentity, LogPosition};
use bytes::Bytes;
use futures::stream::BoxStream;
use portolan_meta::id::NodeId;
use portolan_oci::Digest;
use portolan_trace::TraceContext;
use portolan_trust::KeyFingerprint;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// A member of the cluster, as the client needs it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Its id.
    pub node: NodeId,
    pub name: String,
    pub region: String,
    /// Its zone; empty if it has none.
    pub zone: String,
    /// Address of its peer port, `host:port`.
    pub address: String,
}

/// Connections that a call uses. They are separate, so that bulk data never delays an election.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ConnectionClass {
    /// Appends, votes and leadership transfers.
    Raft,
    /// Raft heartbeats.
    Heartbeat,
    /// Blobs, snapshots and forwarded uploads, over several connections in turn.
    Bulk,
    /// Blobs, over the bulk connection with this number, modulo their count.
    Pinned(usize),
    /// Blobs for readers that may be as slow as clients, over separate connections in turn. Data that waits for such a
    /// reader occupies the window of the connection, which would stall other transfers.
    Paced,
    /// All other calls.
    Control,
}

impl ConnectionClass {
    pub(crate) const fn carries_blobs(self) -> bool {
        matches!(self, Self::Bulk | Self::Pinned(_) | Self::Paced)
    }
}

/// A request of an append stream.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AppendCall {
    /// The Raft message, opaque to this crate.
    pub payload: Bytes,
    /// Log indices and trace contexts of the entries in it that belong to a trace. Only spans may depend on them.
    pub traces: Vec<(u64, TraceContext)>,
    /// Index of the newest entry that the leader has appended and fsynced, up to the end of this request; 0 if that is
    /// unknown or of no use to the follower.
    pub synced: u64,
}

impl From<Bytes> for AppendCall {
    fn from(payload: Bytes) -> Self {
        Self { payload, ..Self::default() }
    }
}

/// A frame of a snapshot stream: one header, then the data of the files, in the order of the header and without gaps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SnapshotFrame {
    /// The first frame.
    Header(SnapshotHeader),
    /// A piece of a file.
    Data(SnapshotChunk),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotHeader {
    /// Raft metadata of the snapshot, opaque to this crate.
    pub meta: Bytes,
    pub files: Vec<SnapshotFile>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotFile {
    /// Its name, without a directory.
    pub name: String,
    /// Its size in bytes.
    pub size: u64,
    /// SHA-256 of the whole file.
    pub sha256: [u8; 32],
}

/// A piece of a file of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotChunk {
    /// Index into the header's files.
    pub file: u32,
    /// Offset of the piece in the file, in bytes.
    pub offset: u64,
    /// The data.
    pub bytes: Bytes,
}

/// A proposal that a node forwards to the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProposeCall {
    /// The proposal, encoded by `portolan-meta`.
    pub proposal: Bytes,
}

/// A vote in an election. The leader needs no answer of a follower whose newest vote is for no newer leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ReadVote {
    pub term: u64,
    /// The node that it is for. One term can have several leaders, and the highest id is the newest.
    pub node: NodeId,
}

/// The leader's answer, after it has applied the proposal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProposeReply {
    /// Log index of the proposal.
    pub index: u64,
    /// The outcome, encoded by `portolan-meta`.
    pub outcome: Bytes,
}

/// State of a node, as it reports it in its answer to a ping.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PingReply {
    /// Index of the newest entry that it has applied.
    pub applied: u64,
    pub term: u64,
    /// The leader that it knows.
    pub leader: Option<NodeId>,
    /// Whether it can accept uploads.
    pub writable: bool,
    /// Whether it can serve pulls.
    pub ready: bool,
    /// Version of its software.
    pub version: String,
    /// Its load; `None` until it was measured for the first time.
    pub load: Option<NodeLoad>,
    /// Its smoothed round trips to the nodes that answered it recently.
    pub round_trips: BTreeMap<NodeId, Duration>,
    /// On a leader, whether a majority of the voters has answered it within its lease.
    pub quorum: Option<bool>,
    /// Free disk space in bytes below which its uploads and copies stop.
    pub disk_reserve_bytes: Option<u64>,
    /// The duties that have failed recently: the name of the warning, and the reason.
    pub failures: BTreeMap<String, String>,
    /// Certificates that it uses.
    pub certificates: Vec<CertificateDates>,
    /// Its clocks. The first release sends neither this field nor the following ones.
    pub clock: Option<PeerClock>,
    /// The newest committed entry and the newest term that are durable on its disk.
    pub durable_position: Option<LogPosition>,
    /// Its level, and the newest one that it supports.
    pub levels: Option<PeerLevels>,
    /// Digest of its state.
    pub replica: Option<ReplicaDigest>,
    /// URL of its registry port; empty if unknown.
    pub registry: String,
    /// New nodes that load the state from it, with their progress.
    pub state_loads: Vec<(NodeId, StateLoadProgress)>,
    /// The CAs that it accepts, and that have signed its certificate.
    pub trust: Option<PeerTrust>,
    /// Name of its timing profile; empty if unknown.
    pub profile: String,
}

/// Progress of a new node that loads the state of a peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StateLoadProgress {
    /// Number of bytes that have arrived, also in earlier starts.
    pub loaded_bytes: u64,
    /// Size of the state.
    pub total_bytes: u64,
    /// Speed over the last seconds.
    pub bytes_per_second: u64,
}

/// The CAs of the certificates between nodes, as a node uses them. They are named by the fingerprints of their keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerTrust {
    /// CAs whose certificates it accepts.
    pub roots: Vec<KeyFingerprint>,
    /// CA that has signed its certificate; `None` if the chain of the certificate does not contain it.
    pub issuer: Option<KeyFingerprint>,
    /// CAs whose private key it has.
    pub signers: Vec<KeyFingerprint>,
}

/// Validity of a certificate; of a chain, that of the certificate that expires first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CertificateDates {
    /// Use of the certificate: `peer`, `peer_ca` or `public`.
    pub purpose: String,
    /// Start of the validity, in seconds since 1970.
    pub begins: i64,
    /// End of the validity, in seconds since 1970.
    pub ends: i64,
}

/// Data that a node sends about itself with each ping.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PingCall {
    /// Its name; empty for a node of an older version.
    pub name: String,
    /// Its peer address; empty for a node of an older version.
    pub address: String,
}

/// Clocks of a node when it answered, in milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerClock {
    pub wall_ms: u64,
    /// Its estimate of the cluster time; `None` unless the clocks of a majority agree.
    pub time_ms: Option<u64>,
}

/// Levels of a node; see `portolan_meta::level`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerLevels {
    /// The committed level that it has applied.
    pub applied: u32,
    /// The newest level that its software supports.
    pub newest: u32,
}

/// Digest of the state after a log entry. If two replicas have different digests after the same entry, one of them is
/// wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaDigest {
    /// Index of the newest applied entry.
    pub index: u64,
    /// SHA-256 over all changes up to that entry.
    pub digest: [u8; 32],
}

/// Load of a node. Totals count from its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeLoad {
    /// Uptime in milliseconds at the time of the measurement. It gives correct rates however late a report arrives, and
    /// reveals a restart.
    pub up_ms: u64,
    /// Completed requests.
    pub requests: u64,
    /// Requests that failed because of the node (5xx).
    pub faults: u64,
    /// Bytes of request bodies from clients.
    pub received_bytes: u64,
    /// Bytes of response bodies to clients.
    pub sent_bytes: u64,
    /// Blobs that it lacks and does not fetch yet.
    pub queue: u64,
    /// Size of these blobs in bytes.
    pub queue_bytes: u64,
    /// Blobs that it is fetching.
    pub fetches: u64,
    /// Open upload sessions.
    pub uploads: u64,
    /// Free disk space in bytes; `None` if unknown.
    pub disk_free_bytes: Option<u64>,
    /// Bytes that it did not have to receive because of deltas.
    pub delta_saved_bytes: u64,
}

/// Request of a node that may not have an identity yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HelloCall {
    /// Name of the caller in its configuration.
    pub name: String,
    /// Id of the caller's data folder, if it has one.
    pub storage_uuid: Option<String>,
}

/// The answer to [`HelloCall`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HelloReply {
    /// Name of the responding node in its configuration.
    pub name: String,
    /// Id of the cluster that it belongs to, if it knows one.
    pub cluster_id: Option<String>,
    /// Its id in that cluster; `None` also from an older version.
    pub node: Option<NodeId>,
    /// Epoch of that cluster.
    pub epoch: u64,
    /// Id of the data folder that it knows for the caller.
    pub known_storage_uuid: Option<String>,
    /// Node id that it knows for the caller.
    pub known_node: Option<NodeId>,
    /// Names in its member list, in order.
    pub members: Vec<String>,
    /// What it knows about the caller's earlier starts, if anything.
    pub known: Option<ExpectedIdentity>,
    /// The newest level that its software supports; `None` from the first release.
    pub newest_level: Option<u32>,
    /// Fingerprint of the master key of its cluster, if there is one.
    pub master_key: Option<String>,
}

/// Request for a range of a blob.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadBlobCall {
    /// The blob.
    pub digest: Digest,
    /// Offset of the first byte.
    pub offset: u64,
    /// Maximum number of bytes; `None` for all up to the end.
    pub limit: Option<u64>,
    /// Whether the peer may fetch missing data from a third node.
    pub relay: RelayMode,
}

/// What a node may do if a peer requests a blob that it lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RelayMode {
    /// Nothing. It serves complete files from its disk, or answers that it lacks the blob.
    Never,
    /// Fetch the whole blob, and serve the bytes in order.
    Whole,
    /// Fetch the requested bytes before all others, and serve those. An older version does not know this option, and
    /// answers that it lacks the blob.
    Range,
}

impl RelayMode {
    /// Returns the factor by which the progress timeout is longer than for a holder. If a node fetches a range for its
    /// region, that range waits for its turn among the ranges of all readers there.
    #[must_use]
    pub const fn timeout_factor(self) -> u32 {
        match self {
            Self::Range => 3,
            Self::Never | Self::Whole => 1,
        }
    }
}

/// Most blobs that one call may name: [`crate::Peers::read_many`], [`crate::Peers::transfers`],
/// [`crate::Peers::erase`].
pub const MAX_BATCH_BLOBS: usize = 1_024;

/// Size limit of a blob that is sent in a batch, in bytes.
pub const MAX_BATCH_BLOB_BYTES: u64 = 1 << 20;

/// A blob that a node is fetching.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransferState {
    /// The blob.
    pub digest: Digest,
    /// Bytes received so far.
    pub received: u64,
    /// The node that it is read from now.
    pub from: Option<NodeId>,
    /// Recent transfer rate.
    pub bytes_per_second: u64,
}

/// A batch of small blobs: each item has its position in the request, in that order, and `None` for a blob that the
/// peer lacks. Each blob has passed its CRC32C, but the caller has to check its digest. The stream ends without an
/// error only after the last position. Dropping it ends the transfer.
pub type BlobBatchStream = BoxStream<'static, Result<(usize, Option<Bytes>), PeerError>>;

/// Data of a blob between nodes, as a handler returns it and a caller receives it.
pub struct RemoteBlob {
    /// Size of the whole blob in bytes, not of the requested range.
    pub size: u64,
    /// The requested bytes. For a caller, each item has passed its CRC32C, and the stream ends without an error only
    /// after the last byte. Dropping it ends the transfer.
    pub stream: BoxStream<'static, Result<Bytes, PeerError>>,
}

impl std::fmt::Debug for RemoteBlob {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RemoteBlob").field("size", &self.size).finish_non_exhaustive()
    }
}
