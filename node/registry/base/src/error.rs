//! Errors of the use cases. Each variant tells the caller what it can do. `api` maps each variant to an HTTP status.

mod access;
mod credentials;
mod downstream;
mod events;
mod gates;
mod gc;
mod members;
mod scans;
mod settings;
mod storage;
mod tokens;
mod trust;
mod upstream;

use portolan_auth::AccessDenied;
use portolan_consensus::{IneligibleReason, UpgradeError};
use portolan_meta::id::NodeId;
use portolan_meta::outcome::Refusal;
use portolan_meta::placement::AckShortfall;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::row::AckPolicy;
use portolan_meta::view::ViewError;
use portolan_oci::manifest::ManifestError;
use portolan_oci::{Digest, Reference, RepoName, Tag};
use portolan_peer::PeerError;
use portolan_store::StoreError;
use std::collections::BTreeMap;
use std::fmt;

pub use access::AccessChangeError;
pub use credentials::CredentialError;
pub use downstream::DownstreamError;
pub use events::EventError;
pub use gates::GateError;
pub use gc::DeletionError;
pub use members::{MemberChangeError, MemberObjection};
pub use scans::ScanError;
pub(crate) use settings::MAX_BYTES_PER_SECOND;
pub use settings::{PolicyError, shown_prefix};
pub use storage::StorageChangeError;
pub use tokens::TokenRequestError;
pub use trust::TrustChangeError;
pub use upstream::UpstreamError;

/// The body of a request ended early.
#[derive(Debug, thiserror::Error)]
#[error("the request body ended early")]
pub struct BodyError(#[source] pub Box<dyn std::error::Error + Send + Sync>);

/// The reason why a use case failed.
#[derive(Debug, thiserror::Error)]
pub enum RegistryError {
    /// The repository does not exist.
    #[error("repository {0} not found")]
    RepoUnknown(RepoName),
    /// The repository has no such manifest or tag.
    #[error("manifest {reference} not found in repository {repo}")]
    ManifestUnknown {
        /// The repository.
        repo: RepoName,
        /// The requested tag or digest.
        reference: Reference,
    },
    /// The repository has never had the tag, not even one that was removed.
    #[error("repository {repo} has never had a tag {tag}")]
    TagNeverExisted {
        /// The repository.
        repo: RepoName,
        /// The requested tag.
        tag: Tag,
    },
    /// The repository does not show the blob, or no copy of it is left. In both cases a push of the blob helps.
    #[error("blob {digest} not found in repository {repo}")]
    BlobUnknown {
        /// The repository.
        repo: RepoName,
        /// The requested digest.
        digest: Digest,
    },
    /// This node must not store the bytes of the repository, and no node that may store them is up.
    #[error("cannot reach a node in the regions that may store blobs of repository {0}")]
    Unplaceable(RepoName),
    /// The upload session does not exist: it never began, is finished or expired, belongs to another repository, or its
    /// node has left the cluster.
    #[error("upload session {0} not found or expired; restart the upload")]
    UploadUnknown(String),
    /// The manifest is malformed or violates the specification.
    #[error("{0}")]
    ManifestInvalid(#[from] ManifestError),
    /// The manifest is larger than `limits.manifest_bytes`.
    #[error("the manifest exceeds the limit of {limit} bytes")]
    ManifestTooLarge {
        /// The limit in bytes.
        limit: u64,
    },
    /// The blob is larger than `limits.blob_bytes`.
    #[error("the blob exceeds the limit of {limit} bytes")]
    BlobTooLarge {
        /// The limit in bytes.
        limit: u64,
    },
    /// A push exceeds a limit of the state machine.
    #[error("too many {what}; the limit is {limit}")]
    TooMany {
        /// The limited items, for example tags.
        what: String,
        /// The maximum number.
        limit: usize,
    },
    /// A manifest exceeds a limit that applies until all nodes run this version.
    #[error(
        "the cluster is being upgraded and accepts at most {limit} {what} until the upgrade is finished; push again \
         afterwards"
    )]
    UpgradeFirst {
        /// The limited items.
        what: &'static str,
        /// The maximum number until then.
        limit: usize,
    },
    /// The condition of the push does not hold for the manifest that the reference currently names.
    #[error("precondition failed: {}", match .now {
        Some(digest) => format!("the current manifest is {digest}"),
        None => "the manifest does not exist".to_owned(),
    })]
    ConditionFailed {
        /// Digest of that manifest; `None` if there is none.
        now: Option<Digest>,
    },
    /// An upstream, a webhook, a provider or a placement is not the one that the client has read.
    #[error(
        "another client has changed these settings since you read them, so nothing was changed; repeat the command"
    )]
    SettingsChanged,
    /// The image, with everything that belongs to it, is too large for a report.
    #[error(
        "the image and its referrers have more than {limit} manifests and blobs; give the digest of one of its child \
         manifests instead"
    )]
    ImageTooLarge {
        /// Maximum number of manifests and blobs.
        limit: usize,
    },
    /// No full node of the cluster is in that region.
    #[error("unknown region {region:?}; known regions: {}", .known.join(", "))]
    RegionUnknown {
        /// The requested region.
        region: String,
        /// All regions that can store blobs.
        known: Vec<String>,
    },
    /// A request would wait for copies that never arrive, because the policy places none there.
    #[error(
        "repository {repo} is not replicated to {}; its regions: {}; change them with `portolan repo set`",
        .regions.join(", "), if .wanted.is_empty() { "none".to_owned() } else { .wanted.join(", ") }
    )]
    NotWanted {
        /// The repository.
        repo: RepoName,
        /// The requested regions that lack blobs and get no copies.
        regions: Vec<String>,
        /// The regions where the policy places copies.
        wanted: Vec<String>,
    },
    /// The settings of a prefix are invalid.
    #[error("{0}")]
    Policy(#[from] PolicyError),
    /// The leadership was not transferred.
    #[error(transparent)]
    Leader(#[from] LeaderChangeError),
    /// The members or the voters were not changed.
    #[error(transparent)]
    Members(#[from] MemberChangeError),
    /// The join token does not exist, or was not created.
    #[error(transparent)]
    Tokens(#[from] TokenRequestError),
    /// The CA of the cluster was not changed.
    #[error(transparent)]
    Trust(#[from] TrustChangeError),
    /// The client may not do this, or has to sign in.
    #[error(transparent)]
    Denied(#[from] AccessDenied),
    /// The principals, their roles or the providers were not changed.
    #[error(transparent)]
    Access(#[from] AccessChangeError),
    /// Content was deleted, or cannot be deleted, restored or replaced.
    #[error(transparent)]
    Deletion(#[from] DeletionError),
    /// A credential cannot be stored or used.
    #[error(transparent)]
    Credential(#[from] CredentialError),
    /// A fetch from another registry failed, or a change of an upstream.
    #[error(transparent)]
    Upstream(#[from] UpstreamError),
    /// A command about a downstream failed.
    #[error(transparent)]
    Downstream(#[from] DownstreamError),
    /// A read of the feed failed, or a change of a webhook.
    #[error(transparent)]
    Event(#[from] EventError),
    /// A gate or a quarantine refuses, or a change of one has failed.
    #[error(transparent)]
    Gate(#[from] GateError),
    /// A request about vulnerability scans has failed.
    #[error(transparent)]
    Scan(#[from] ScanError),
    /// The storage of a region was not changed.
    #[error(transparent)]
    Storage(#[from] StorageChangeError),
    /// No tag of a release has moved. Each failure has the destination that it is about.
    #[error("the promotion has moved no tag")]
    NotPromoted(Vec<(String, RegistryError)>),
    /// The committed level lacks a feature, which is named in the plural.
    #[error("{0} require a finished upgrade; upgrade all nodes, then run `portolan cluster upgrade finish`")]
    LevelTooLow(&'static str),
    /// A recovery, a drill or a check of the blobs is not possible now. The text says why.
    #[error("{0}")]
    Recovery(String),
    /// The audit log of this node cannot be read.
    #[error("cannot read the audit log")]
    Audit(#[source] std::io::Error),
    /// A report of another node cannot be read now.
    #[error("cannot get {subject} of {node}: {reason}")]
    MemberReport { subject: &'static str, node: String, reason: String },
    /// The upgrade cannot be finished.
    #[error(transparent)]
    Upgrade(#[from] UpgradeError),
    /// The prefix has no settings.
    #[error("there are no settings for {}", shown_prefix(.0))]
    PolicyUnknown(RepoPrefix),
    /// The manifest lists blobs or manifests that the repository does not show.
    #[error("the repository lacks {} of the manifests and blobs that the manifest lists; push them first", .0.len())]
    ChildrenUnknown(Vec<Digest>),
    /// The content does not match the digest. An upload session stays usable.
    #[error("the content does not match the digest {expected}")]
    DigestMismatch {
        /// The digest in the request.
        expected: Digest,
    },
    /// The body does not have the announced length, or the blob is recorded with another size.
    #[error("size mismatch: expected {expected} bytes, received {found}")]
    SizeMismatch {
        /// The announced or recorded size in bytes.
        expected: u64,
        /// The received size in bytes.
        found: u64,
    },
    /// The chunk does not begin at the end of the session.
    #[error("the chunk starts at byte {start}, but the upload session has {length} bytes; continue at byte {length}")]
    OutOfOrder {
        /// The first byte of the chunk.
        start: u64,
        /// Length of the session in bytes.
        length: u64,
    },
    /// The range is outside the blob.
    #[error("the range is outside the blob, which has {size} bytes")]
    RangeUnsatisfiable {
        /// Size of the blob in bytes.
        size: u64,
    },
    /// The manifest cannot be deleted while these indexes list it.
    #[error(
        "indexes of the repository list the manifest, such as {}; delete them first, or wait until their push has \
         finished",
        .0.first().map(Digest::to_string).unwrap_or_default()
    )]
    ListedByIndex(Vec<Digest>),
    /// The blob cannot be deleted while these manifests refer to it.
    #[error(
        "manifests of the repository refer to the blob, such as {}; delete them first, or wait until their push has \
         finished",
        .0.first().map(Digest::to_string).unwrap_or_default()
    )]
    ReferredTo(Vec<Digest>),
    /// The body of a request ended early. An upload session keeps the received bytes.
    #[error(transparent)]
    Body(#[from] BodyError),
    /// The client sent nothing for `uploads.idle_timeout_ms`. An upload session keeps the received bytes.
    #[error("the client sent no data for {idle_ms} ms")]
    Idle {
        /// The time limit in milliseconds.
        idle_ms: u64,
    },
    /// Another request took over the upload session, which keeps the received bytes.
    #[error("another request took over the upload session")]
    Superseded,
    /// The owner of the upload session cannot be reached, or was lost during the request. It keeps the bytes that it
    /// has stored.
    #[error("cannot reach node {0}, which owns the upload session")]
    OwnerUnreachable(NodeId),
    /// The owner of the upload session failed. Its log has the reason.
    #[error("node {0}, which owns the upload session, failed; see its log")]
    OwnerFailed(NodeId),
    /// This node has the maximum number of open upload sessions.
    #[error("limit of {limit} open upload sessions reached; retry later")]
    TooManySessions {
        /// The maximum number.
        limit: usize,
    },
    /// This node has reached a limit of concurrent work.
    #[error("too many concurrent {0}; retry later")]
    Busy(&'static str),
    /// The blobs do not have the copies that the ack policy requires within the deadline. Repeat the push.
    #[error("{} not have enough copies yet; {}", pending_subject(.0.len()), ack_advice(.0.first()))]
    AckPending(Vec<PendingBlob>),
    /// The write found no quorum in time. It may still take effect; repeating it is safe.
    #[error("the cluster did not confirm the write in time")]
    NoQuorum,
    /// The response needs the confirmation of a leader, and none confirmed it in time. The content may exist, so this
    /// is not an "unknown" error.
    #[error("no leader confirmed the read in time")]
    NotConfirmed,
    /// The blob has recorded copies, but none of their nodes can be reached.
    #[error("cannot reach a node with a copy of blob {0}")]
    Unreachable(Digest),
    /// The free space of the disk is below the reserve. The received bytes of the upload are removed.
    #[error("the disk is full")]
    StorageFull,
    /// The node is stopping.
    #[error("the node is stopping")]
    Stopping,
    /// The disk of this node failed.
    #[error("the storage of this node failed")]
    Store(#[source] Box<StoreError>),
    /// The metadata cannot be read.
    #[error("cannot read the metadata of this node")]
    View(#[from] ViewError),
    /// The state machine refused a command that should be valid: a defect of this program.
    #[error("the state machine rejected the command: {0}")]
    Refused(Refusal),
    /// The state machine returned an outcome of another command: a defect of this program.
    #[error("unexpected outcome of {0}")]
    Outcome(&'static str),
}

/// The reason why the leadership was not transferred.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum LeaderChangeError {
    /// The requested node does not exist.
    #[error("unknown node {node:?}; known nodes: {}", known.join(", "))]
    Unknown {
        /// The requested name or id.
        node: String,
        /// Names of all nodes.
        known: Vec<String>,
    },
    /// The requested node cannot be the leader now.
    #[error("cannot transfer the leadership to {node}: {why}; {}", instead_of(*why))]
    Unfit {
        /// Name of the node.
        node: String,
        /// The reason.
        why: IneligibleReason,
    },
    /// No other voter can be the leader now.
    #[error(
        "cannot transfer the leadership: no other voter answers the leader and is up to date; `portolan cluster \
         status` shows the nodes to restore"
    )]
    NoCandidate,
    /// The cluster has no leader that could transfer the leadership.
    #[error(
        "cannot transfer the leadership: the cluster has no leader; retry when `portolan cluster status` shows one"
    )]
    NoLeader,
    /// The leader gave up the leadership, but no other node took over in time. An election may be running.
    #[error(
        "the leadership transfer did not finish in time; check the leader with `portolan cluster status` before you \
         retry"
    )]
    NotTaken,
    /// The version of the leader does not support leadership transfer. Nothing has changed.
    #[error("the version of the leader {leader} does not support leadership transfer; upgrade it first")]
    NotUnderstood {
        /// Name of the leader.
        leader: String,
    },
}

/// Advice for an operator who requested a node that cannot be the leader.
const fn instead_of(why: IneligibleReason) -> &'static str {
    match why {
        IneligibleReason::NoVote => "choose a voter, or omit the node",
        IneligibleReason::CannotWrite => "repair the disk, or choose another node",
        IneligibleReason::Silent => "restore it, or choose another node",
        IneligibleReason::Behind { .. } => "wait until it has caught up, or choose another node",
    }
}

/// A blob that a push waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingBlob {
    pub digest: Digest,
    /// Names of the nodes whose durable copies count, by region: the nodes are up, and the policy requires copies in
    /// their region.
    pub durable_in: BTreeMap<String, Vec<String>>,
    /// The required number of regions, and of copies in each of them.
    pub needed: AckPolicy,
    /// Names of the buckets that lack the blob or are down, each with the answer of a server that fails.
    pub awaited_buckets: Vec<String>,
    /// Why the copies cannot be made now, if so.
    pub shortfall: Option<AckShortfall>,
}

fn ack_advice(blob: Option<&PendingBlob>) -> String {
    match blob.and_then(|blob| blob.shortfall.as_ref()) {
        Some(shortfall) => format!("{shortfall}; see `portolan cluster status`, then push again"),
        None => "copying continues, push again".to_owned(),
    }
}

fn pending_subject(blobs: usize) -> String {
    if blobs == 1 { "1 blob of the image does".to_owned() } else { format!("{blobs} blobs of the image do") }
}

/// The name of a bucket in reports that otherwise name nodes. Their readers need not know its URL.
#[must_use]
pub fn bucket_name(region: &str) -> String {
    format!("the bucket of {region}")
}

/// The message for the client that pushes.
impl fmt::Display for PendingBlob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.durable_in.is_empty() && !self.awaited_buckets.is_empty() {
            let buckets = self.awaited_buckets.join(" or ");
            return write!(f, "blob {} is not available in {buckets} yet; push again", self.digest);
        }
        let nodes: Vec<&str> = self.durable_in.values().flatten().map(String::as_str).collect();
        let location = if nodes.is_empty() { "no node".to_owned() } else { nodes.join(", ") };
        let AckPolicy { regions, copies } = self.needed;
        let (s_nodes, s_regions) = (if copies == 1 { "" } else { "s" }, if regions == 1 { "" } else { "s" });
        write!(
            f,
            "blob {} is on {location}, but the push requires it on {copies} node{s_nodes} in {regions} \
             region{s_regions}; {}",
            self.digest,
            ack_advice(Some(self))
        )
    }
}

impl RegistryError {
    pub fn manifest_unknown(repo: &RepoName, reference: Reference) -> Self {
        Self::ManifestUnknown { repo: repo.clone(), reference }
    }

    pub fn tag_unknown(repo: &RepoName, tag: &Tag) -> Self {
        Self::manifest_unknown(repo, Reference::Tag(tag.clone()))
    }

    /// The upload session does not exist.
    pub fn upload_unknown(session: impl fmt::Display) -> Self {
        Self::UploadUnknown(session.to_string())
    }

    pub fn blob_unknown(repo: &RepoName, digest: Digest) -> Self {
        Self::BlobUnknown { repo: repo.clone(), digest }
    }

    /// The error for the node that has asked a question.
    pub fn for_peer(error: impl Into<Self>) -> PeerError {
        PeerError::Remote(error.into().to_string())
    }
}

/// A full disk has its own error. Every other error of the store is a defect or a failing disk.
impl From<StoreError> for RegistryError {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::Full { .. } => Self::StorageFull,
            StoreError::KeyMissing { .. } => CredentialError::NoKey.into(),
            other => Self::Store(Box::new(other)),
        }
    }
}

/// Describes the failures of a promotion, each with its destination.
#[must_use]
pub fn promotion_failures(failures: &[(String, RegistryError)]) -> Vec<String> {
    let describe = |(destination, error): &(String, RegistryError)| match error.to_string() {
        text if text.contains(&format!(" {destination}: ")) => text,
        text => format!("{destination}: {text}"),
    };
    failures.iter().map(describe).collect()
}

impl RegistryError {
    /// Whether the disk or a quota is full. The error of a fetch may come from another node, which sends only its text.
    #[must_use]
    pub fn is_lack_of_room(&self) -> bool {
        match self {
            Self::StorageFull | Self::Deletion(DeletionError::QuotaFull { .. }) => true,
            Self::Upstream(UpstreamError::Failed(text)) => *text == Self::StorageFull.to_string(),
            Self::Upstream(UpstreamError::Denied(text)) => text.starts_with("the quota of "),
            _ => false,
        }
    }
}

impl From<RegistryError> for UpstreamError {
    fn from(error: RegistryError) -> Self {
        match error {
            RegistryError::Upstream(error) => error,
            RegistryError::Deletion(error @ DeletionError::QuotaFull { .. }) => Self::Denied(error.to_string()),
            RegistryError::Gate(GateError::Denied(reason) | GateError::Quarantined { message: reason, .. }) => {
                Self::Denied(reason)
            }
            RegistryError::TooMany { .. } | RegistryError::BlobTooLarge { .. } => Self::Denied(error.to_string()),
            other => Self::failed(other),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{DeletionError, RegistryError, UpstreamError};
    use portolan_meta::policy::RepoPrefix;

    #[test]
    fn a_lack_of_room_is_recognized_in_the_error_of_another_node() {
        let quota = DeletionError::QuotaFull { prefix: RepoPrefix::default(), used_bytes: 2, quota_bytes: 1 };
        for (error, expected) in
            [(quota.into(), true), (RegistryError::StorageFull, true), (RegistryError::NoQuorum, false)]
        {
            assert_eq!(error.is_lack_of_room(), expected);
            assert_eq!(RegistryError::from(UpstreamError::from(error)).is_lack_of_room(), expected);
        }
    }
}
