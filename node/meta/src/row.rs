//! Rows of the state, stored as MessagePack with field names. A field that is added later needs `#[serde(default)]`, so
//! that older rows stay readable.

use crate::id::{FileId, NodeId, RepoId, StoreId};
use crate::storage::BucketRow;
use portolan_oci::{Digest, Tag};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

mod access;
mod ack;
mod decision;
mod deletion;
mod recovery;
mod trust;

pub use access::{
    AccessCountRow, AccessMode, AccessRow, AuditHeadRow, BUILT_IN, ExternalId, GrantPlace, GrantRow, LdapRow,
    LdapSearch, OidcRow, PrincipalActivityRow, PrincipalKind, PrincipalRow, ProviderRow, Role, RoleGrant, SecretRow,
    TokenKeyRow, TokenKeysRow, UnknownRole, WorkloadRow, is_principal_name,
};
pub use ack::AckPolicy;
pub use decision::{Decision, DecisionRow, DownstreamSelection};
pub use deletion::{
    GcPauseRow, GcRow, HoldRow, LifecycleRow, ManifestUseRow, PurgeRow, RetentionAge, RetentionKeep, RetentionRule,
    TrashRow,
};
pub use recovery::{BackupRow, DrillRow, GivenUpFolder, RecoveryRow, ScrubRow};
pub use trust::{AuthorityRow, RotationRequest, TrustPhase, TrustRow};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NodeRole {
    /// Stores blobs. May be a voter.
    Full,
    /// Voter that stores metadata but no blobs.
    Witness,
    /// Non-voter that caches blobs without recording locations.
    Edge,
}

impl fmt::Display for NodeRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Full => "full",
            Self::Witness => "witness",
            Self::Edge => "edge",
        })
    }
}

/// State of a node, as committed by the leader or an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NodeState {
    /// The node answers, and its copies count.
    Up,
    /// The node does not answer. Its copies do not count for acks, and reads avoid it.
    Down,
    /// The node has been silent for long. Placement replaces its targets.
    Out,
    /// An operator removes the node. Placement replaces its targets; meanwhile the node still serves. The leader never
    /// commits this state: [`crate::placement::Topology`] derives it from the [`MemberIntent`].
    Draining,
}

/// A node that has started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRow {
    /// Id of the node, never reused.
    pub id: NodeId,
    /// Name of the node in the configuration.
    pub name: String,
    pub region: String,
    /// Zone within the region; empty if there is none.
    pub zone: String,
    pub role: NodeRole,
    /// Address for peers, `host:port`.
    pub peer: String,
    /// Id of the node's data folder.
    pub storage_uuid: String,
    /// Number of starts of the node.
    pub incarnation: u64,
    pub state: NodeState,
    /// Software version at the last start.
    pub version: String,
}

/// The latest start of a node. Each start names the previous ones on its data folder. So a data folder that was
/// restored from an older copy is detected: it does not know the start that is committed here.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartRow {
    /// Number of the start, from 1.
    pub incarnation: u64,
    /// Random name of the start.
    pub start: String,
}

/// What an operator has requested for a member. Whether the node answers is its [`NodeState`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MemberIntent {
    /// The node keeps copies and may vote.
    #[default]
    Member,
    /// The node gives away its copies and its vote, and stays until an operator decides.
    Draining,
    /// The node gives away its copies and its vote, and then leaves the cluster.
    Removing,
    /// The node will not return. Its copies are written off, and then it leaves the cluster.
    Lost,
}

impl MemberIntent {
    /// Whether the node is to leave the cluster.
    #[must_use]
    pub const fn is_removal(self) -> bool {
        matches!(self, Self::Removing | Self::Lost)
    }
}

/// Whether a member should vote.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum VotePreference {
    /// The planner of [`crate::membership`] decides.
    #[default]
    Auto,
    /// The node votes before others, while it is not out.
    Always,
    /// The node does not vote, unless no other member can take over its vote.
    Never,
}

/// A member of the cluster. From level 2 on, every node has this row, and a listed node has it before its first start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberRow {
    /// Name of the node, unique among the members.
    pub name: String,
    /// Region of the node.
    pub region: String,
    /// Zone within the region; empty if there is none.
    pub zone: String,
    /// Role of the node.
    pub role: NodeRole,
    /// Address for peers, `host:port`.
    pub peer: String,
    /// What an operator has requested for the node.
    pub intent: MemberIntent,
    /// Whether the node should vote.
    pub vote: VotePreference,
    /// Time of the last change of `intent` or `vote`, by the state's clock. Before the first, the time of the admission
    /// with a join token, or 0.
    pub changed_ms: u64,
    /// Identity of the client that made this change, or that created the join token; else empty.
    pub changed_by: String,
}

/// A node that was removed from the cluster. Its id is never used again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemovedNodeRow {
    pub name: String,
    /// Id of the node's data folder; empty if the node never started.
    pub storage_uuid: String,
    /// Identity of the client that requested the removal.
    pub by: String,
    /// Time of the removal, by the state's clock.
    pub at_ms: u64,
}

/// A join token, which admits nodes to the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRow {
    /// SHA-256 of the secret.
    #[serde(with = "crate::hash_bytes")]
    pub secret_hash: [u8; 32],
    /// Region of the nodes; `None` permits any.
    pub region: Option<String>,
    /// Role of the nodes.
    pub role: NodeRole,
    /// Pattern for the names of the nodes, in which `*` stands for any text; `None` permits any name.
    pub names: Option<String>,
    /// Member that the admitted node replaces.
    pub replaces: Option<NodeId>,
    /// Whether the replaced member may still answer. It then leaves as soon as its replacement is up.
    pub live: bool,
    /// Number of nodes that the token can still admit.
    pub uses_left: u32,
    /// End of the token, by the state's clock.
    pub ends_ms: u64,
    /// Time of the creation, by the state's clock.
    pub created_ms: u64,
    /// Identity of the client that created the token.
    pub created_by: String,
}

/// The key that a node proves its identity with. A node keeps it for life.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeKeyRow {
    /// SHA-256 of the public key.
    #[serde(with = "crate::hash_bytes")]
    pub fingerprint: [u8; 32],
    /// Id of the join token that admitted the node; empty if there was none.
    pub token: String,
}

/// A member that leaves the cluster as soon as its replacement is up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplacementRow {
    /// The node that takes its place.
    pub node: NodeId,
    /// Identity of the client that requested this.
    pub by: String,
}

/// The planned stop of a node, until the node has started again and is ready. There is at most one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MaintenanceRow {
    pub node: NodeId,
    /// Number of the start that the stop ended.
    pub incarnation: u64,
    /// Latest end by the state's clock, because the node may never return.
    pub ends_ms: u64,
}

/// How the cluster selects its voters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VoterSettingsRow {
    /// Whether only an operator gives votes. The cluster still takes them from members that leave.
    pub is_manual: bool,
    /// Number of voters, which is odd; `None` derives it from the members and their regions.
    pub count: Option<u32>,
    /// Regions that get free votes and the leadership first, in this order. The others get votes in the order of their
    /// oldest members.
    pub preferred_regions: Vec<String>,
}

/// A place for copies of blobs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoreRow {
    /// The disk of one node. Its store id equals the node's id.
    Disk {
        node: NodeId,
        /// Weight in placement, relative to the other stores.
        weight: u32,
    },
    /// The bucket of a region. Requires level 3.
    Bucket(Box<BucketRow>),
}

impl StoreRow {
    #[must_use]
    pub fn bucket(&self) -> Option<&BucketRow> {
        if let Self::Bucket(row) = self { Some(row) } else { None }
    }
}

/// A repository.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepoRow {
    /// Id of the repository in keys.
    pub id: RepoId,
    /// Whether the repository has ever had a manifest. Until then clients see it as unknown.
    #[serde(default)]
    pub ever_held: bool,
}

/// Identity of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterRow {
    pub cluster_id: String,
    /// Distinguishes the cluster from itself before a recovery from a lost majority: 0 at first, and greater after each
    /// recovery. Nodes with different epochs refuse each other.
    pub epoch: u64,
}

/// Class of traffic between regions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TrafficClass {
    /// A client pulls the blob.
    Pull,
    /// A push waits for the copy.
    Ack,
    /// Background copies: lost or newly required ones.
    Repair,
}

/// Bandwidth limit for one class of traffic from one region to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BandwidthLimit {
    /// Sending region; `None` matches any other region.
    pub from: Option<String>,
    /// Receiving region; `None` matches any other region. Traffic within a region is limited only if both fields name
    /// it.
    pub to: Option<String>,
    /// Class of traffic; `None` applies the limit to each class separately.
    pub class: Option<TrafficClass>,
    /// Total for all nodes of the receiving region.
    pub bytes_per_second: u64,
}

/// All bandwidth limits. The first match applies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BandwidthRow {
    /// The limits in the order of evaluation.
    pub limits: Vec<BandwidthLimit>,
}

impl BandwidthRow {
    /// Limit for a class of traffic from one region to another, in bytes per second. `None` means unlimited.
    #[must_use]
    pub fn limit(&self, from: &str, to: &str, class: TrafficClass) -> Option<u64> {
        let fits = |limit: &&BandwidthLimit| {
            (from != to || limit.from.is_some() && limit.to.is_some())
                && limit.from.as_deref().is_none_or(|name| name == from)
                && limit.to.as_deref().is_none_or(|name| name == to)
                && limit.class.is_none_or(|named| named == class)
        };
        self.limits.iter().find(fits).map(|limit| limit.bytes_per_second)
    }
}

/// Marks parts of a manifest that has not been put yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StagedRow {
    /// Time by the state's clock after which the parts may be removed.
    pub until_ms: u64,
}

/// An incomplete manifest: it has groups of children but no [`ManifestRow`]. Either its put is still to come, or it was
/// deleted and had more children than one apply removes. The edges of the groups protect the children until then.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartialManifestRow {
    /// Time by the state's clock after which the groups may be removed.
    pub until_ms: u64,
    /// How long the blobs stay pinned after the removal, in milliseconds.
    pub grace_ms: u64,
    /// Groups that the current push has put; empty after a deletion.
    pub groups: BTreeSet<u16>,
}

/// A manifest awaits this blob: it lists the blob, the blob need not be pushed, and it was not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AwaitedRow {
    /// The group of children that contains the blob, if the manifest has groups.
    pub group: Option<u16>,
}

/// Repository and digest of a manifest. The order is that of a scan over all manifests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ManifestPlace {
    /// Id of the repository.
    pub repo: RepoId,
    pub digest: Digest,
}

/// Progress of [`crate::command::Command::RepairEdges`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EdgeRepairRow {
    /// The last repaired manifest; `None` before the first.
    pub after: Option<ManifestPlace>,
    /// Whether all manifests are repaired.
    pub is_done: bool,
}

/// A blob or manifest that a manifest lists and that exists in the repository.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Child {
    pub digest: Digest,
    /// Size in bytes, according to the manifest.
    pub size: u64,
    /// Whether the child is a blob or a manifest.
    pub kind: ChildKind,
}

/// The kind of a [`Child`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ChildKind {
    /// A config or a layer.
    Blob,
    /// A manifest that an index lists.
    Manifest,
}

/// Parsed content of a manifest. The manifest's bytes are in separate rows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManifestRow {
    pub media_type: String,
    /// Size in bytes.
    pub size: u64,
    /// Number of rows with the manifest's bytes.
    pub parts: u16,
    /// Children that exist in the repository. A manifest larger than [`crate::limits::MANIFEST_INLINE_BYTES`] may have
    /// more children in groups; see [`crate::manifest_tree::for_each_group`].
    pub children: Vec<Child>,
    pub subject: Option<Digest>,
    /// Artifact type, or the media type of the config, as the specification defines for referrers.
    pub artifact_type: Option<String>,
    pub annotations: BTreeMap<String, String>,
    /// Time of the put, by the state's clock.
    pub at_ms: u64,
}

/// The manifest that a tag points to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TagRow {
    /// Digest of the manifest.
    pub digest: Digest,
    /// Number of moves of the tag. Deletions are moves too, so that the revision never decreases.
    pub revision: u64,
    /// Identity of the client that moved the tag.
    pub by: String,
    /// Time of the move, by the state's clock.
    pub at_ms: u64,
}

/// One move of a tag.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TagHistoryRow {
    /// Manifest after the move; `None` for a deletion.
    pub digest: Option<Digest>,
    /// Identity of the client that moved the tag.
    pub by: String,
    /// Time of the move, by the state's clock.
    pub at_ms: u64,
}

/// A manifest with a subject, as the list of referrers shows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReferrerRow {
    pub media_type: String,
    /// Size in bytes.
    pub size: u64,
    pub artifact_type: Option<String>,
    pub annotations: BTreeMap<String, String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum BlobState {
    /// Repositories may show the blob.
    Live,
    /// Exists only for the encoding. No command sets this state: the garbage collection removes the row of a blob.
    Condemned,
}

/// A blob, independent of its copies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlobRow {
    /// Size in bytes.
    pub size: u64,
    pub state: BlobState,
    /// Log index of the entry that made the blob Live. If a blob is collected and pushed again, this tells the new
    /// copies from the old ones: the apply refuses a late location of an old copy. So a node may delete the unrecorded
    /// files of a collected blob although a proposal for them may still be on its way.
    pub generation: u64,
    /// Time of that entry, by the state's clock.
    pub at_ms: u64,
    /// SHA-256 of the checksum table: the CRC32C of each chunk of 256 KiB, as little-endian `u32`. With the table, a
    /// node can verify any range. `None` if no node has reported it yet.
    #[serde(default)]
    pub sums: Option<Digest>,
}

/// Keeps a blob visible in a repository without an edge.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinRow {
    /// End of the pin, by the state's clock.
    pub until_ms: u64,
}

/// Records that a file has the fsynced bytes of a blob.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocationRow {
    /// Generation of the blob when the location was recorded.
    pub generation: u64,
}

/// A file that the node of the store has to unlink.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReclaimRow {
    /// Digest of the blob in the file.
    pub digest: Digest,
    /// Size of the file in bytes, if it is in a bucket or the garbage collection has removed the blob; else 0.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub size: u64,
}

/// Omits a size of 0 from the encoding, because the first release does not know the field.
const fn is_zero(size: &u64) -> bool {
    *size == 0
}

/// The dedupe window of a node: proposals that the node may still repeat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DedupeRow {
    /// Incarnation of the node that the window belongs to.
    pub incarnation: u64,
    /// Proposals below this sequence are settled. The apply refuses their repetition.
    pub settled_below: u64,
    /// Outcomes below this sequence are removed. Lags behind `settled_below`, because one apply removes a limited
    /// number.
    #[serde(default)]
    pub trimmed_below: u64,
    /// Whether outcomes of older incarnations may remain.
    #[serde(default)]
    pub leftovers: bool,
}

/// A location of a blob, as queries return it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Location {
    /// Store that has the file.
    pub store: StoreId,
    /// Id of the file.
    pub file: FileId,
    /// Generation of the blob when the location was recorded.
    pub generation: u64,
}

/// A tag with its row.
pub type TagEntry = (Tag, TagRow);

/// Announces a change of [leased](crate::lease) tags.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteIntent {
    /// The log entry that has opened it.
    pub index: u64,
    pub repos: Vec<RepoId>,
}
