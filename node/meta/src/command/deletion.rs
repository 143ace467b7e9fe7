//! Commands that move content to the trash and back, and that remove unreferenced blobs.

use crate::id::{NodeId, RepoId};
use crate::policy::RepoPrefix;
use crate::row::{GcPauseRow, HoldRow, LifecycleRow, ManifestPlace, RetentionRule};
use crate::stats::CountBatch;
use portolan_oci::{Digest, RepoName, Tag};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A change of the trash, of stored blobs, or of the settings for them. Each apply judges by the rows at its log index.
/// So an outdated or repeated proposal does no harm, and every node may propose. The proposer checks first that
/// the committed level is [`crate::level::DELETION`], because the first release cannot decode these commands.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeletionCommand {
    /// Moves tags and images that a retention rule selects to the trash. Skips tags that have moved, and images that
    /// are held or that were pushed or pulled after `as_of_ms`. An image without named tags must not have lost a tag
    /// since then either.
    Expire {
        /// The repository.
        repo: RepoId,
        /// The images; at most [`crate::limits::IMAGES_PER_EXPIRE`], with [`crate::limits::TAGS_PER_EXPIRE`] tags.
        images: Vec<ExpiredImage>,
        /// The rules that the proposer has evaluated. Nothing is deleted if the repository has other rules by now.
        rules: Vec<RetentionRule>,
        /// Text of the rule that selects the images.
        rule: String,
        /// Time of the state that the proposer has read, by the state's clock.
        as_of_ms: u64,
    },
    /// Restores an image, and tags that point nowhere since their deletion. No rule deletes the image again within the
    /// restore window of the repository.
    Restore {
        /// The repository.
        repo: RepoName,
        /// Digest of the manifest.
        digest: Digest,
        /// The tags to restore, perhaps none; `None` for all tags of the manifest in the trash.
        tags: Option<Vec<Tag>>,
        /// Identity of the client.
        by: String,
    },
    /// Removes content from the trash permanently, unless its restore window lasts. Also removes the parts of large
    /// manifests that were not put in time.
    Forget {
        /// The manifests; together with `tags` at most [`crate::limits::TRASH_PER_FORGET`].
        manifests: Vec<ManifestPlace>,
        tags: Vec<TrashedTag>,
        /// How long the blobs of the manifests stay pinned, in milliseconds.
        pin_ms: u64,
        /// Whether this is a purge: it does not wait for the end of the restore window, and ends the pins of the blobs
        /// in the repository.
        is_purge: bool,
    },
    /// Removes the histories of tags that were deleted more than [`crate::limits::TAG_HISTORY_MS`] ago. Skips tags that
    /// can be restored, and immutable ones, whose histories say which image they belong to.
    ForgetHistories {
        /// The tags with their repositories; at most [`crate::limits::TRASH_PER_FORGET`].
        tags: Vec<(RepoId, Tag)>,
    },
    /// Removes expired pins, and blobs that have neither an edge nor a pin in any repository. Their nodes then unlink
    /// the files. Refused during a pause.
    Collect {
        /// Digests of the blobs; at most [`crate::limits::BLOBS_PER_COLLECT`].
        blobs: Vec<Digest>,
        /// Whether the proposer has checked all blobs with this command; see [`crate::row::GcRow::is_audited`].
        ends_audit: bool,
    },
    /// Replaces the lifecycle settings of a repository prefix. An empty row removes them.
    SetLifecycle {
        prefix: RepoPrefix,
        /// The new settings.
        row: LifecycleRow,
        /// The settings that the client has read, if it has set a condition. Others must not be replaced.
        expected: Option<LifecycleRow>,
    },
    /// Protects images from deletion by clients and rules. Skips unknown ones.
    Hold {
        /// The repository.
        repo: RepoName,
        /// Digests of the manifests; at most [`crate::limits::HOLDS_PER_COMMAND`].
        digests: Vec<Digest>,
        /// Name of the hold. An existing one of this name is replaced.
        name: String,
        hold: HoldRow,
    },
    /// Ends the holds with a name.
    Release {
        /// The repository.
        repo: RepoName,
        /// Digests of the manifests; at most [`crate::limits::HOLDS_PER_COMMAND`].
        digests: Vec<Digest>,
        /// Name of the hold.
        name: String,
    },
    /// Pauses the garbage collection for at most [`crate::limits::GC_PAUSE_MS`], or resumes it.
    Pause(Option<GcPauseRow>),
    /// Records the uses of images through the proposing node.
    RecordPulls {
        /// Pulled manifests; together with `pushed` at most [`crate::limits::PULLS_PER_RECORD`].
        pulled: Vec<ManifestPlace>,
        /// Manifests that a client wanted to push, and found.
        pushed: Vec<ManifestPlace>,
        /// Time until which the node has now reported all uses, by the state's clock.
        reported_ms: u64,
        /// Requires level 3.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        counts: Option<CountBatch>,
    },
    /// Records a purge before an image leaves the trash, so that every node can continue it. At most
    /// [`crate::limits::PURGES`] may be unfinished.
    BeginPurge {
        /// The purged image.
        image: ManifestPlace,
        /// The tag in the request; `None` if the request has the digest.
        tag: Option<Tag>,
        /// Number of this command, because an image may have more blobs than one command; less than
        /// [`crate::limits::PURGE_PARTS`].
        part: u16,
        /// Blobs of the image with their sizes in bytes; at most [`crate::limits::BLOBS_PER_COLLECT`].
        blobs: Vec<(Digest, u64)>,
    },
    /// Records the result of a request for a purge, unless another one has completed the purge.
    UpdatePurge {
        /// The purged image.
        image: ManifestPlace,
        /// The nodes that may still have bytes of the image.
        nodes: BTreeSet<NodeId>,
        /// Whether nothing is left. Removes the record.
        is_complete: bool,
    },
    /// [`Self::Collect`] for the blobs of a purged image, also during the wait after a recovery. Requires
    /// [`crate::level::DECISIONS`].
    CollectPurged { blobs: Vec<Digest> },
    /// [`Self::Forget`] as a purge that names no image, so a cache may fetch these manifests again. Requires level 4.
    EmptyTrash { manifests: Vec<ManifestPlace>, tags: Vec<TrashedTag> },
    /// Ends the wait after a downtime. Requires [`crate::level::DOWNTIME`].
    EndWait,
}

/// An image that a retention rule selects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpiredImage {
    /// Digest of the manifest.
    pub digest: Digest,
    /// The tags to delete, with the revisions that the proposer has seen.
    pub tags: Vec<(Tag, u64)>,
}

/// A tag in the trash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrashedTag {
    /// The manifest that the tag pointed to.
    pub manifest: ManifestPlace,
    pub tag: Tag,
}

impl DeletionCommand {
    /// See [`crate::command::Command::name`].
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Expire { .. } => "ExpireImages",
            Self::Restore { .. } => "RestoreImage",
            Self::Forget { .. } | Self::EmptyTrash { .. } => "ForgetTrash",
            Self::ForgetHistories { .. } => "ForgetTagHistories",
            Self::Collect { .. } => "CollectBlobs",
            Self::SetLifecycle { .. } => "SetLifecycle",
            Self::Hold { .. } => "HoldImages",
            Self::Release { .. } => "ReleaseImages",
            Self::Pause(_) => "PauseCollection",
            Self::EndWait => "EndDeletionWait",
            Self::RecordPulls { .. } => "RecordPulls",
            Self::BeginPurge { .. } => "BeginPurge",
            Self::UpdatePurge { .. } => "UpdatePurge",
            Self::CollectPurged { .. } => "CollectPurgedBlobs",
        }
    }

    /// Returns the blobs whose rows the apply reads.
    #[must_use]
    pub fn blobs(&self) -> &[Digest] {
        match self {
            Self::Collect { blobs, .. } | Self::CollectPurged { blobs } => blobs,
            _ => &[],
        }
    }
}
