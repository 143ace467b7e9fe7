//! Commands: all changes of the state. They carry parsed facts, because an apply parses nothing.

use crate::events::FeedCommand;
use crate::gate::{GateCommand, TagEvidence};
use crate::id::{FileId, NodeId, StoreId};
use crate::keyring::KeyringCommand;
use crate::policy::{PolicyRow, RepoPrefix};
use crate::row::{
    BandwidthRow, Child, EdgeRepairRow, ManifestPlace, MemberIntent, NodeRole, NodeState, VotePreference,
    VoterSettingsRow, WriteIntent,
};
use crate::scan::ScanCommand;
use crate::site::HubCommand;
use crate::stats::StatsCommand;
use crate::storage::StorageCommand;
use crate::time_lead::TimeLead;
use crate::upstream::UpstreamChange;
use crate::webhook::{WebhookChange, WebhookName};
use bytes::Bytes;
use portolan_oci::{Digest, RepoName, Tag};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

mod access;
mod deletion;
mod join;
mod maintenance;
mod recovery;
mod trust;

pub use access::{AccessChange, AccessCommand, Author, NewSecret, SecretUse};
pub use deletion::{DeletionCommand, ExpiredImage, TrashedTag};
pub use join::{Admission, JoinCommand};
pub use maintenance::MaintenanceCommand;
pub use recovery::RecoveryCommand;
pub use trust::AuthorityCommand;

/// Key of a proposal. A repeated proposal has the same key, and is applied only once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ProposalKey {
    /// The proposing node.
    pub node: NodeId,
    /// Number of the node's start. The first proposal of a new start replaces the dedupe window of the previous one.
    pub incarnation: u64,
    /// Number of the proposal within that start, from 1.
    pub sequence: u64,
    /// The node will not repeat proposals below this sequence, so their outcomes may be removed.
    pub settled_below: u64,
}

/// An entry of the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    pub key: ProposalKey,
    /// Time stamp of the leader, in milliseconds since the Unix epoch. The state's clock is the maximum of all stamps.
    pub at_ms: u64,
    pub command: Command,
}

/// A change of the state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Records the id of a new cluster; its first command. Repeating it with the same id has no effect.
    InitCluster {
        cluster_id: String,
        /// Changes with each recovery from a lost majority; 0 for a new cluster.
        epoch: u64,
        /// Initial level; 0 means [`crate::level::RELEASED`], which has no row.
        #[serde(default, skip_serializing_if = "is_zero")]
        level: u32,
    },
    /// Raises the committed level by one. The leader proposes it when all members support the new level.
    RaiseLevel { level: u32 },
    /// Records a start of a node: updates its row and its store, and replaces its dedupe window.
    NodeBoot(NodeBoot),
    /// Changes the state of a node. The leader proposes it when a node fails or returns, an operator on request. The
    /// outcome is `Done` without a change if the node has restarted since, or if a node that is out would become down.
    SetNodeState {
        node: NodeId,
        /// Incarnation that the proposer observed. After a later start the command has no effect.
        incarnation: u64,
        state: NodeState,
    },
    /// Completes an upload whose bytes are durable in one store: makes the blob Live, records its location and pins it.
    CommitBlob {
        /// Repository of the upload.
        repo: RepoName,
        /// Digest of the blob.
        digest: Digest,
        /// Size in bytes.
        size: u64,
        /// Store that has the file.
        store: StoreId,
        /// Id of the file.
        file: FileId,
        /// How long the repository shows the blob without an edge, in milliseconds.
        pin_ms: u64,
        /// See [`crate::row::BlobRow::sums`].
        #[serde(default)]
        sums: Option<Digest>,
    },
    /// Records copies that replication has made. The apply accepts or rejects each one separately.
    AddLocations {
        /// Store that has the files.
        store: StoreId,
        /// The copies; at most [`crate::limits::LOCATIONS_PER_ADD`].
        found: Vec<NewCopy>,
    },
    /// Removes a location.
    DropLocation {
        /// Digest of the blob.
        digest: Digest,
        /// Store that has the file.
        store: StoreId,
        /// Id of the file.
        file: FileId,
        /// Reason for the removal.
        reason: DropReason,
    },
    /// Confirms that a node has unlinked files that were marked for it.
    Unlinked {
        /// Store of the node.
        store: StoreId,
        /// The files; at most [`crate::limits::LOCATIONS_PER_ADD`].
        files: Vec<FileId>,
    },
    /// Replaces the policy of a repository prefix. An empty policy removes it.
    SetPolicy { prefix: RepoPrefix, policy: PolicyRow },
    /// The same, if the prefix still has the policy that the client has read. Requires level 6.
    ReplacePolicy { prefix: RepoPrefix, policy: PolicyRow, expected: Box<PolicyRow> },
    /// Replaces the bandwidth limits between regions.
    SetBandwidth(BandwidthRow),
    /// Replaces the bandwidth limits only if they are still `old`. Requires level 6.
    ReplaceBandwidth { old: BandwidthRow, new: BandwidthRow },
    /// Shows a blob in a repository because another repository shows it. The proposer has checked that the client may
    /// pull from that one.
    MountBlob {
        /// Repository that will show the blob.
        repo: RepoName,
        /// Repository that shows the blob now.
        from: RepoName,
        /// Digest of the blob.
        digest: Digest,
        /// How long the repository shows the blob without an edge, in milliseconds.
        pin_ms: u64,
    },
    /// Stores one part of a manifest that is too large for one log entry.
    PutManifestPart {
        /// Repository of the manifest.
        repo: RepoName,
        /// Digest of the whole manifest.
        digest: Digest,
        /// Number of the part, from 0.
        part: u16,
        /// Bytes of the part.
        bytes: Bytes,
    },
    /// Puts a manifest with its edges, tags and referrer row, in one step.
    PutManifest(Box<PutManifest>),
    /// Puts one group of children of a manifest that lists more than one put can carry. Their edges protect the
    /// children immediately. Requires level 2.
    PutManifestChildren {
        /// Repository of the manifest.
        repo: RepoName,
        /// Digest of the manifest.
        digest: Digest,
        /// Number of the group, from 0. All nodes divide a list into the same groups.
        group: u16,
        /// The children; together with `absent` at most [`crate::limits::MANIFEST_CHILDREN`].
        children: Vec<Child>,
        /// See [`PutManifest::absent`].
        absent: Vec<Digest>,
    },
    /// Removes part of the remains of an abandoned push or a deleted manifest. The outcome is `MoreToDo` until nothing
    /// is left. Requires level 2.
    SweepManifest { manifest: ManifestPlace },
    /// Adds edges that manifests of the first release lack: those to layers that need not be pushed, but were. Each
    /// command is one step of a scan over all manifests. Requires level 2.
    RepairEdges {
        /// Progress that the proposer has seen. If another step has been applied since, the command has no effect.
        from: EdgeRepairRow,
        /// Progress after this step.
        to: EdgeRepairRow,
        /// Manifests without these edges; at most [`crate::limits::REPAIRED_MANIFESTS`].
        found: Vec<MissingEdges>,
    },
    /// Deletes a tag, but not its manifest.
    DeleteTag {
        /// Repository of the tag.
        repo: RepoName,
        tag: Tag,
        /// Identity of the client.
        by: String,
    },
    /// Deletes a manifest with its tags and edges.
    DeleteManifest {
        /// Repository of the manifest.
        repo: RepoName,
        /// Digest of the manifest.
        digest: Digest,
        /// How long the blobs of the manifest stay pinned, in milliseconds.
        grace_ms: u64,
        /// Identity of the client.
        by: String,
    },
    /// Removes a blob from a repository. Images in the trash keep it; below level 6, they are removed with it.
    DeleteBlob {
        /// The repository.
        repo: RepoName,
        /// Digest of the blob.
        digest: Digest,
        /// How long the other blobs of removed images stay pinned, in milliseconds. Only levels 2 to 5 use it.
        #[serde(default, skip_serializing_if = "is_zero_ms")]
        pin_ms: u64,
    },
    /// Changes the members. Requires level 2.
    Membership(MembershipCommand),
    /// Changes the join tokens, or admits a node. Requires level 2.
    Join(JoinCommand),
    /// Begins or ends a planned stop of a node. Requires level 2.
    Maintenance(MaintenanceCommand),
    /// Changes the CAs that sign the certificates of the nodes. Requires level 2.
    Authority(Box<AuthorityCommand>),
    /// Changes who may do what. Requires level 2.
    Access(Box<AccessCommand>),
    /// Moves content to the trash and back, and removes unreferenced blobs. Requires level 2.
    Deletion(Box<DeletionCommand>),
    /// Begins a drill, or requests a scrub. Requires level 2.
    Recovery(RecoveryCommand),
    /// Changes the keys of credentials. Requires level 3.
    Keyring(KeyringCommand),
    /// Repeats a command that has opened a write intent, and removes the intent. Requires level 3.
    WithIntent { intent: WriteIntent, command: Box<Command> },
    /// Removes the write intents whose proposers have not returned. Requires level 3.
    RemoveAbandonedIntents,
    /// Changes the upstream of a prefix. Requires level 3.
    Upstream { prefix: RepoPrefix, change: Box<UpstreamChange> },
    /// Puts a manifest of an upstream, whose children need not exist yet. Requires level 3.
    PutFetched(Box<PutManifest>),
    /// Announces replicated images, or removes old events.
    Feed(FeedCommand),
    /// Changes a webhook.
    Webhook { name: WebhookName, change: Box<WebhookChange> },
    /// Changes a signer, a gate or a quarantine. Requires level 3.
    Gate(Box<GateCommand>),
    /// Points tags to active manifests: all of them, or none. Requires level 3.
    MoveTags { moves: Vec<ReleasedTag>, by: String },
    /// Changes the settings or the results of vulnerability scans. Requires level 3.
    Scan(Box<ScanCommand>),
    /// Changes the buckets. Requires level 3.
    Storage(Box<StorageCommand>),
    /// Records stored sizes, or rolls old counts up. Requires level 3.
    Stats(StatsCommand),
    /// Replaces the list of the full nodes that cannot store blobs. The leader proposes it. Requires level 4.
    SetUnwritable { nodes: Vec<NodeId> },
    /// Changes the list of the sites of this cluster. Requires level 4.
    Site(HubCommand),
    /// Records or removes the lead of the cluster time. The leader proposes it. Requires level 5.
    SetTimeLead(Option<TimeLead>),
    /// Takes one step of the oldest [`crate::continuation::Continuation`]. Requires level 5.
    ContinueWork,
    /// Takes a region out of the [`mod@crate::routing`], or returns it. Requires level 5.
    SetRouting { region: String, is_on: bool },
    /// Records what a gated cache has seen, and what it serves. Requires level 5.
    CacheGate(Box<crate::cache_gate::CacheChange>),
    /// Changes a downstream, or records what it has received. Requires level 5.
    Downstream(Box<crate::downstream::DownstreamCommand>),
}

/// Omits a level of 0 from the encoding, because the first release does not know the field.
const fn is_zero(level: &u32) -> bool {
    *level == 0
}

/// Omits a time of 0 from the encoding, because the first release does not know the field.
const fn is_zero_ms(time: &u64) -> bool {
    *time == 0
}

impl Command {
    /// Name of the command in traces.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::InitCluster { .. } => "InitCluster",
            Self::RaiseLevel { .. } => "RaiseLevel",
            Self::NodeBoot(_) => "NodeBoot",
            Self::SetNodeState { .. } => "SetNodeState",
            Self::CommitBlob { .. } => "CommitBlob",
            Self::AddLocations { .. } => "AddLocations",
            Self::DropLocation { .. } => "DropLocation",
            Self::Unlinked { .. } => "Unlinked",
            Self::SetPolicy { .. } => "SetPolicy",
            Self::ReplacePolicy { .. } => "ReplacePolicy",
            Self::SetBandwidth(_) => "SetBandwidth",
            Self::ReplaceBandwidth { .. } => "ReplaceBandwidth",
            Self::MountBlob { .. } => "MountBlob",
            Self::PutManifestPart { .. } => "PutManifestPart",
            Self::PutManifest(_) => "PutManifest",
            Self::PutManifestChildren { .. } => "PutManifestChildren",
            Self::SweepManifest { .. } => "SweepManifest",
            Self::RepairEdges { .. } => "RepairEdges",
            Self::DeleteTag { .. } => "DeleteTag",
            Self::DeleteManifest { .. } => "DeleteManifest",
            Self::DeleteBlob { .. } => "DeleteBlob",
            Self::Membership(MembershipCommand::AdmitMembers { .. }) => "AdmitMembers",
            Self::Membership(MembershipCommand::SetIntent { .. }) => "SetIntent",
            Self::Membership(MembershipCommand::SetVotePreference { .. }) => "SetVotePreference",
            Self::Membership(MembershipCommand::SetVoterSettings { .. }) => "SetVoterSettings",
            Self::Membership(MembershipCommand::ForgetCopies { .. }) => "ForgetCopies",
            Self::Membership(MembershipCommand::RemoveMember { .. }) => "RemoveMember",
            Self::Join(command) => command.name(),
            Self::Maintenance(command) => command.name(),
            Self::Authority(command) => command.name(),
            Self::Access(command) => command.change.name(),
            Self::Deletion(command) => command.name(),
            Self::Recovery(command) => command.name(),
            Self::Keyring(_) => "Keyring",
            Self::Upstream { .. } => "Upstream",
            Self::PutFetched(_) => "PutFetched",
            Self::Feed(_) => "Feed",
            Self::Webhook { .. } => "Webhook",
            Self::Gate(_) => "Gate",
            Self::MoveTags { .. } => "MoveTags",
            Self::Scan(_) => "Scan",
            Self::Storage(_) => "Storage",
            Self::Stats(_) => "Stats",
            Self::SetUnwritable { .. } => "SetUnwritable",
            Self::Site(_) => "Site",
            Self::SetRouting { .. } => "SetRouting",
            Self::CacheGate(_) => "CacheGate",
            Self::Downstream(_) => "Downstream",
            Self::SetTimeLead(_) => "SetTimeLead",
            Self::ContinueWork => "ContinueWork",
            Self::WithIntent { command, .. } => command.name(),
            Self::RemoveAbandonedIntents => "RemoveAbandonedIntents",
        }
    }

    /// Separates a command from its write intent.
    #[must_use]
    pub fn split_intent(&self) -> (&Self, Option<&WriteIntent>) {
        match self {
            Self::WithIntent { intent, command } => (command, Some(intent)),
            command => (command, None),
        }
    }
}

/// A change of the members of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MembershipCommand {
    /// Records nodes of the leader's static list as members. Has no effect on nodes that have started or were removed,
    /// and on names that another member has; see [`crate::membership::admissible_members`].
    AdmitMembers {
        /// The nodes; at most [`crate::limits::MEMBERS_PER_ADMISSION`].
        members: Vec<ListedMember>,
    },
    /// Changes what an operator has requested for a member. Only a node that does not answer can be lost.
    SetIntent {
        node: NodeId,
        intent: MemberIntent,
        /// Identity of the client.
        by: String,
    },
    /// Changes whether a member should vote. Refused for a member that drains or leaves.
    SetVotePreference {
        node: NodeId,
        /// The new preference.
        vote: VotePreference,
        /// Identity of the client.
        by: String,
    },
    /// Replaces the settings for the selection of voters.
    SetVoterSettings {
        settings: VoterSettingsRow,
        /// The settings that the client has read, if it has set a condition. Others must not be replaced.
        expected: Option<VoterSettingsRow>,
    },
    /// Removes the locations of copies on a silent node that leaves the cluster. Of a lost node it removes all given
    /// ones, of others only those that are surplus; see [`crate::membership::forgettable_copies`].
    ForgetCopies {
        /// Store of the node.
        store: StoreId,
        /// Digests of the blobs; at most [`crate::limits::COPIES_PER_FORGET`].
        digests: Vec<Digest>,
    },
    /// Removes a member without copies that leaves the cluster, or that a token has admitted but that has not started
    /// in time. From then on the state refuses each start and each proposal of the node. The outcome is `MoreToDo`
    /// until all of its rows are gone.
    RemoveMember {
        /// The node. It cannot propose this itself.
        node: NodeId,
    },
}

/// A node in the static member list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedMember {
    /// Id of the node, which is its position in the list.
    pub id: NodeId,
    /// Name of the node.
    pub name: String,
    /// Region of the node.
    pub region: String,
    /// Address for peers, `host:port`.
    pub peer: String,
}

/// A start of a node. The fields are those of [`crate::row::NodeRow`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeBoot {
    pub id: NodeId,
    pub name: String,
    pub region: String,
    pub zone: String,
    pub role: NodeRole,
    /// Address for peers, `host:port`.
    pub peer: String,
    /// Id of the data folder.
    pub storage_uuid: String,
    /// Number of starts of the node.
    pub incarnation: u64,
    /// Software version.
    pub version: String,
    /// Random name of this start; see [`crate::row::StartRow`]. Ignored below level 2.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub start: String,
    /// Names of the previous starts on the same data folder, latest first. Ignored below level 2.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub starts_before: Vec<String>,
}

/// A copy that replication has made.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewCopy {
    /// Digest of the blob.
    pub digest: Digest,
    /// Id of the file.
    pub file: FileId,
    /// Generation of the blob when the transfer began.
    pub generation: u64,
}

/// Reason why a location is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DropReason {
    /// The node found the file damaged or missing. The apply always accepts this.
    Damaged,
    /// No policy requires the copy. The apply refuses this unless all current targets have the blob.
    Surplus,
}

/// See [`Command::PutManifest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutManifest {
    /// The repository.
    pub repo: RepoName,
    pub digest: Digest,
    pub media_type: String,
    /// Size in bytes.
    pub size: u64,
    /// The manifest's bytes.
    pub bytes: ManifestBytes,
    /// Children that must exist; at most [`crate::limits::MANIFEST_CHILDREN`].
    pub children: Vec<Child>,
    /// Subject of the manifest. It need not exist.
    pub subject: Option<Digest>,
    pub artifact_type: Option<String>,
    pub annotations: BTreeMap<String, String>,
    /// Tags to point to the manifest; at most [`crate::limits::TAGS_PER_PUT`].
    pub tags: Vec<Tag>,
    /// Identity of the client.
    pub by: String,
    /// Listed layers that need not exist, and do not. The manifest awaits them: a later push of such a layer adds its
    /// edge. Requires level 2.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub absent: Vec<Digest>,
    /// Number of preceding [`Command::PutManifestChildren`] with the children, if there are any. Requires level 2.
    #[serde(default, skip_serializing_if = "is_no_group")]
    pub groups: u16,
    /// Whether the proposer has checked that everything below the manifest satisfies the ack policy. Required if there
    /// is more than one apply can read. Ignored below level 2.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_durable: bool,
    /// Condition for the manifest that the put replaces. Ignored below level 2.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub condition: Option<PutCondition>,
    /// Why the tags pass the gates of the repository, if it has any.
    #[serde(default, skip_serializing_if = "TagEvidence::is_empty")]
    pub evidence: TagEvidence,
}

const fn is_no_group(groups: &u16) -> bool {
    *groups == 0
}

/// Precondition of a put (RFC 9110, section 13.1).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutCondition {
    /// Tag whose manifest is compared. Without a tag, the condition applies to the existence of the manifest itself.
    pub tag: Option<Tag>,
    /// `If-Match`: the current manifest must be one of these.
    pub only_if: Option<ManifestMatch>,
    /// `If-None-Match`: the current manifest must be none of these.
    pub unless: Option<ManifestMatch>,
}

/// Manifests that a condition matches.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ManifestMatch {
    Any,
    /// Manifests with these digests.
    These(Vec<Digest>),
}

impl ManifestMatch {
    fn matches(&self, digest: Option<&Digest>) -> bool {
        match (self, digest) {
            (_, None) => false,
            (Self::Any, Some(_)) => true,
            (Self::These(digests), Some(digest)) => digests.contains(digest),
        }
    }
}

impl PutCondition {
    /// Whether the condition permits a put that replaces `current`.
    #[must_use]
    pub fn allows(&self, current: Option<&Digest>) -> bool {
        self.only_if.as_ref().is_none_or(|manifests| manifests.matches(current))
            && !self.unless.as_ref().is_some_and(|manifests| manifests.matches(current))
    }
}

/// One tag in [`Command::MoveTags`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleasedTag {
    /// The source of the image, whose quarantines also count.
    pub from: RepoName,
    pub repo: RepoName,
    pub tag: Tag,
    pub digest: Digest,
    /// The manifest to which the tag must point before.
    pub only_if: Option<Digest>,
    pub evidence: TagEvidence,
}

impl ReleasedTag {
    /// Whether the condition permits the move of a tag that points to `current`. It also does after the move, so that a
    /// client can repeat a release whose outcome it does not know (RFC 9110, section 13.1.1).
    #[must_use]
    pub fn allows(&self, current: Option<Digest>) -> bool {
        self.only_if.is_none() || current == self.only_if || current == Some(self.digest)
    }
}

/// See [`Command::RepairEdges`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingEdges {
    pub manifest: ManifestPlace,
    /// Group of the children, if the manifest lists more than one put can carry.
    pub group: Option<u16>,
    /// Listed blobs without edges. The manifest awaits those that were never pushed.
    pub children: Vec<Child>,
}

/// The manifest's bytes in a [`PutManifest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ManifestBytes {
    /// The bytes are in the command.
    Inline(Bytes),
    /// The bytes are in this number of preceding [`Command::PutManifestPart`].
    Parts(u16),
}
