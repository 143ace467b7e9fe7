//! Outcomes: results of commands. The dedupe window stores them, so that a repeated proposal gets the outcome of the
//! first.

use crate::gate::GateRefusal;
use crate::id::{FileId, NodeId, PrincipalId, RepoId};
use crate::row::NodeRole;
use crate::row::WriteIntent;
use crate::storage::StorageRefusal;
use portolan_oci::Digest;
use serde::{Deserialize, Serialize};

mod access;
mod deletion;
mod join;
mod trust;

pub use access::AccessRefusal;
pub use deletion::{DeletionProgress, DeletionRefusal};
pub use join::JoinRefusal;
pub use trust::RotationRefusal;

/// Result of a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The command succeeded, or had no effect.
    Done,
    /// The blob is Live and the repository shows it.
    BlobCommitted {
        /// Generation of the blob.
        generation: u64,
        /// The file that the location refers to. If it is not the proposed one, the store already had a copy, and the
        /// node may unlink the proposed file.
        file: FileId,
    },
    /// For each proposed copy, in order, whether its location was recorded. If not, the node may unlink the file.
    LocationsAdded(Vec<bool>),
    /// The manifest exists, and its tags point to it.
    ManifestPut {
        /// Id of the repository.
        repo: RepoId,
    },
    /// The manifest and its remaining tags are deleted.
    ManifestDeleted {
        /// Number of tags that this apply deleted.
        tags: u32,
    },
    /// The node is a member and may start.
    Admitted {
        /// Id of the node.
        node: NodeId,
    },
    /// The user, robot or group is created or confirmed, or has a new secret.
    PrincipalChanged {
        /// Its id.
        principal: PrincipalId,
        /// Number of the new secret, if there is one.
        secret: Option<u32>,
    },
    /// One bounded step of a long operation is done. Propose the command again.
    MoreToDo,
    /// The command has moved content to the trash or back, or has removed it.
    Deletion(DeletionProgress),
    /// The command was refused and changed nothing.
    Refused(Refusal),
    /// The command changes leased tags, and has not been applied yet; see [`crate::lease`].
    IntentOpened(WriteIntent),
    /// The changed row has this revision now.
    Revised(u64),
}

/// Reason why a command was refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// The node that sent the proposal has started again since.
    #[error("the proposal is from incarnation {proposed} of the node, but incarnation {known} has already started")]
    OldIncarnation {
        /// Incarnation in the proposal.
        proposed: u64,
        /// Latest incarnation in the state.
        known: u64,
    },
    /// The proposal was settled, and its outcome may have been removed.
    #[error("the outcome of proposal {sequence} is no longer stored; the oldest stored one is {settled_below}")]
    Settled {
        /// Sequence of the proposal.
        sequence: u64,
        /// The lowest sequence that is not settled.
        settled_below: u64,
    },
    /// The identity of a starting node conflicts with a committed node.
    #[error("node identity conflict: {0}")]
    NodeIdentity(NodeConflict),
    /// The cluster was initialized with another id.
    #[error("the command is for another cluster; the id of this one is {known}")]
    OtherCluster {
        /// Id of the cluster.
        known: String,
    },
    /// The node does not exist.
    #[error("the node does not exist")]
    UnknownNode,
    /// The store does not exist or is not that of the proposing node. Only a node itself may report about its files,
    /// because its incarnation distinguishes a delayed message from a current one.
    #[error("the store does not exist or belongs to another node")]
    ForeignStore,
    /// The repository does not exist.
    #[error("the repository does not exist")]
    UnknownRepo,
    /// The tag does not exist.
    #[error("the tag does not exist")]
    UnknownTag,
    /// The manifest does not exist in the repository.
    #[error("the manifest does not exist in the repository")]
    UnknownManifest,
    /// The repository does not show the blob.
    #[error("the blob does not exist in the repository")]
    UnknownBlob,
    /// The store has no such copy of the blob.
    #[error("the store has no such copy of the blob")]
    UnknownLocation,
    /// The file is marked for unlinking and may disappear at any time. Store the bytes in a new file.
    #[error("the file is marked for deletion; store the blob in a new file")]
    FileGivenUp,
    /// The manifest lists blobs or manifests that the repository does not show.
    #[error("the repository lacks {} blobs or manifests that the manifest lists", .0.len())]
    ChildrenUnknown(Vec<Digest>),
    /// These blobs do not have the copies that the ack policy requires yet.
    #[error("{} blobs do not have the required copies yet", .0.len())]
    NotYetDurable(Vec<Digest>),
    /// The manifest depends on more manifests and blobs than one apply can read. The proposer has to check their
    /// durability.
    #[error("the manifest depends on more than {} manifests and blobs", crate::limits::ACK_CLOSURE)]
    DurabilityUnseen,
    /// The condition of the put does not hold.
    #[error("the condition of the push is not met: {}", match .now {
        Some(digest) => format!("the manifest is now {digest}"),
        None => "there is no such manifest".to_owned(),
    })]
    ConditionFailed {
        /// Digest of the current manifest, if there is one.
        now: Option<Digest>,
    },
    /// Parts or groups of the manifest are missing, or the length of the parts differs from the size. Put them again.
    #[error("parts of the manifest are missing")]
    PartsMissing,
    /// These indexes of the repository list the manifest.
    #[error("{} indexes list the manifest", .0.len())]
    ListedByIndex(Vec<Digest>),
    /// These manifests of the repository refer to the blob.
    #[error("{} manifests refer to the blob", .0.len())]
    ReferredTo(Vec<Digest>),
    /// The size of the blob differs from the recorded size.
    #[error("the size of the blob differs from the recorded {recorded} bytes")]
    OtherSize {
        /// Recorded size in bytes.
        recorded: u64,
    },
    /// The copy is no surplus while a target does not have the blob.
    #[error("a target node does not have the blob yet")]
    TargetLacks,
    /// The policy of the repository forbids copies in the region of the store.
    #[error("the policy of the repository allows blobs only in {}, not in {region}", .allowed.join(", "))]
    Barred {
        /// Region of the store.
        region: String,
        /// Regions that may store the blobs.
        allowed: Vec<String>,
    },
    /// The policy is invalid.
    #[error("invalid policy: {0}")]
    Policy(String),
    /// The level can only rise by one.
    #[error("cannot raise the level from {now} to {asked}: it rises by one at a time")]
    Level {
        /// Level in the command.
        asked: u32,
        /// Committed level.
        now: u32,
    },
    /// The committed level does not know the command.
    #[error("the command requires level {required}, but the cluster is at level {now}; finish the upgrade first")]
    LevelTooLow {
        /// Level that introduces the command.
        required: u32,
        /// Committed level.
        now: u32,
    },
    /// The member does not permit the change.
    #[error("{0}")]
    Membership(MembershipRefusal),
    /// The node cannot join, or the join token cannot change.
    #[error("{0}")]
    Join(JoinRefusal),
    /// The CAs of the cluster do not permit the change.
    #[error("{0}")]
    Rotation(RotationRefusal),
    /// The rules for users, robots, groups and their roles do not permit the change.
    #[error("{0}")]
    Access(AccessRefusal),
    /// The image or the blob cannot be deleted, restored or replaced now.
    #[error("{0}")]
    Deletion(DeletionRefusal),
    /// This node is in maintenance, so no other one can begin its own.
    #[error("node {0} is in maintenance, and only one node at a time can be")]
    InMaintenance(NodeId),
    /// The command exceeds a limit of [`crate::limits`].
    #[error("the command exceeds the limit of {limit} {what}")]
    TooMany {
        /// Unit of the limit.
        what: String,
        /// The maximum.
        limit: usize,
    },
    /// A repository has the maximum number of write intents.
    #[error("too many changes of leased tags are in progress")]
    TooManyIntents,
    /// A change conflicts with the upstreams.
    #[error("{0}")]
    Upstream(String),
    /// A change conflicts with the downstreams.
    #[error("{0}")]
    Downstream(String),
    /// A change conflicts with the webhooks.
    #[error("{0}")]
    Webhook(String),
    /// See [`mod@crate::gate`].
    #[error("{0}")]
    Gate(GateRefusal),
    /// A result, a setting or an exception of a scan has changed since the proposer read it.
    #[error("the state of the scan has changed")]
    ScanOutdated,
    /// See [`mod@crate::storage`].
    #[error("{0}")]
    Storage(StorageRefusal),
    /// The settings are not those that the proposer has read.
    #[error("the settings of the encryption have changed")]
    EncryptionChanged,
    /// An upstream, a provider or a policy is not the one that the command expects.
    #[error("the settings have changed")]
    RevisionChanged,
}

/// Reason why a change of a member was refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum MembershipRefusal {
    /// The node answers, so it is not lost, and drops its copies itself.
    #[error("the node answers, so its copies cannot be written off")]
    NodeAnswers,
    /// The node stays in the cluster.
    #[error("the node is not marked for removal")]
    NotRemoving,
    /// The node drains or leaves, so it cannot vote.
    #[error("the node is draining or leaving the cluster, so it cannot vote")]
    Leaving,
    /// The node still has copies. Contains at most [`crate::limits::REMAINING_COPIES`] of them.
    #[error("the node still has copies of blobs, such as {}", .0.first().map(Digest::to_string).unwrap_or_default())]
    HasCopies(Vec<Digest>),
    /// A node cannot remove itself, because the state would have to store the outcome for it.
    #[error("a node cannot remove itself; another node has to propose it")]
    OwnRemoval,
    /// An even number of voters tolerates no more failures than one less.
    #[error("the number of voters must be odd, but is {0}")]
    EvenVoters(u32),
    /// The settings for the selection of voters are not those that the client has read.
    #[error("the settings of the voters have changed")]
    SettingsChanged,
}

/// Conflict between the identity of a starting node and the committed nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum NodeConflict {
    /// The id belongs to a node with another data folder.
    #[error("the node id belongs to the data folder with the storage id {known}")]
    OtherStorage {
        /// Committed id of that data folder.
        known: String,
    },
    /// The data folder does not know the latest start of the node, so it was restored from an older copy.
    #[error("the data folder is an outdated copy: it has no record of the node's start {start}")]
    OlderFolder {
        /// Name of the latest committed start.
        start: String,
    },
    /// Another node has this name.
    #[error("another node has this name; set a new one in node.name")]
    NameTaken,
    /// The id is none of a static member list, and no admission has given it to a node.
    #[error("the cluster has not admitted a node with this id; run `portolan cluster join`")]
    NotAdmitted,
    /// The configuration of the node has another region or role than its admission with a join token.
    #[error(
        "the configuration of this node has role {role} and region {region}, but the cluster has admitted it with role \
         {admitted_role} and region {admitted_region}; restore both, or remove the node and join again with a token \
         from `portolan cluster token --region {region} --role {role}`"
    )]
    NotAsAdmitted {
        /// Region in the configuration.
        region: String,
        /// Role in the configuration.
        role: NodeRole,
        /// Region of the admission.
        admitted_region: String,
        /// Role of the admission.
        admitted_role: NodeRole,
    },
    /// The node was removed from the cluster.
    #[error("{by} removed this node from the cluster; its id cannot be used again")]
    Removed {
        /// Identity of the client that requested the removal.
        by: String,
        /// Time of the removal, by the state's clock.
        at_ms: u64,
    },
}
