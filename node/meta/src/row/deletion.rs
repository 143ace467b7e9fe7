//! Rows about the trash, the uses and holds of images, the garbage collection, and lifecycle settings.

use crate::id::NodeId;
use crate::tag_pattern::TagPattern;
use portolan_oci::Tag;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A manifest or a tag in the trash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrashRow {
    /// Time of the deletion, by the state's clock.
    pub at_ms: u64,
    /// End of the restore window, by the state's clock.
    pub until_ms: u64,
    /// Identity of the client; empty if a rule deleted the content, or if it was removed with its image.
    /// A purge writes [`crate::deletion::PURGED_WITH_IMAGE`] instead.
    pub by: String,
    /// Text of the retention rule that deleted the content; else empty.
    pub rule: String,
    /// Revision of the tag after its deletion; 0 for a manifest.
    pub revision: u64,
}

/// Uses of a manifest that its other rows do not show. All times are by the state's clock; 0 means that none is known.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManifestUseRow {
    /// Time at which the same manifest was last pushed again.
    pub pushed_ms: u64,
    /// Time at which a tag last stopped pointing to the manifest.
    pub untagged_ms: u64,
    /// Time of the last recorded pull or restore; see [`crate::limits::PULL_INTERVAL_MS`].
    pub pulled_ms: u64,
    /// Time until which no rule deletes the manifest, because a client has restored it.
    pub protected_ms: u64,
}

/// Protects an image from deletion by clients and rules. The name of the hold is in the key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HoldRow {
    /// End of the hold, by the state's clock; `None` if only a client ends it.
    pub until_ms: Option<u64>,
    /// Identity of the client.
    pub by: String,
    /// Reason that the client gave; may be empty.
    pub reason: String,
    /// Time of the request, by the state's clock.
    pub at_ms: u64,
}

impl HoldRow {
    /// Whether the hold has not ended at a time of [`crate::deletion::protection_time_ms`].
    #[must_use]
    pub fn protects_at(&self, now_ms: u64) -> bool {
        self.until_ms.is_none_or(|until_ms| until_ms > now_ms)
    }
}

/// State of the garbage collection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GcRow {
    /// Time since which uses of images are recorded and collected blobs are counted, by the state's clock.
    pub since_ms: u64,
    /// Number of collected blobs.
    pub blobs: u64,
    /// Total size of their copies in bytes.
    pub bytes: u64,
    /// Whether all blobs were checked once, because the first release leaves some without an edge or a pin.
    pub is_audited: bool,
    /// The current or last pause.
    pub pause: Option<GcPauseRow>,
}

/// A pause of the garbage collection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GcPauseRow {
    /// End of the pause, by the state's clock.
    pub until_ms: u64,
    /// Identity of the client.
    pub by: String,
    /// Reason that the client gave; may be empty.
    pub reason: String,
}

/// An unfinished purge. The key has the image, and further rows have its blobs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PurgeRow {
    /// The tag in the request; `None` if the request had the digest.
    pub tag: Option<Tag>,
    /// Time of the last request, by the state's clock.
    pub requested_ms: u64,
    /// The nodes that may still have bytes of the image.
    pub nodes: BTreeSet<NodeId>,
}

/// Settings of a repository prefix for the lifecycle of images. A field without a value is inherited.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LifecycleRow {
    /// Rules that delete images and tags; at most [`crate::limits::RETENTION_RULES`]. Their order has no meaning.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retention: Option<Vec<RetentionRule>>,
    /// Tags that can be deleted, but can never point to another image. Tags of signatures and SBOMs always can.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub immutable: Option<TagPattern>,
    /// Maximum total size of all blobs below the prefix in bytes, each counted once.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quota_bytes: Option<u64>,
    /// How long deleted images and tags can be restored, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restore_ms: Option<u64>,
}

impl LifecycleRow {
    /// Whether all fields are inherited.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// A rule that deletes or keeps the images and tags of a repository. `Keep` takes precedence over the others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RetentionRule {
    /// Deletes tags, and images that lose their last tag by that.
    Expire {
        tags: TagPattern,
        /// The age that counts.
        after: RetentionAge,
        /// Minimum age in milliseconds.
        ms: u64,
    },
    /// Keeps tags and their images.
    Keep {
        tags: TagPattern,
        /// Which of them are kept.
        what: RetentionKeep,
    },
    /// Deletes images without a tag.
    Untagged {
        /// Minimum time since the last push, pull or tag of the image, in milliseconds.
        ms: u64,
    },
    /// Lets the other rules judge images, as ECR and Harbor do: a tag stays while a `keep` rule, or an `expire` rule that
    /// is not due, applies to any tag of its image.
    WholeImages,
}

/// The age of an image for a [`RetentionRule::Expire`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RetentionAge {
    /// Time since the last push, also one of the same image.
    Older,
    /// Time since the last push or pull.
    Unused,
}

/// The images that a [`RetentionRule::Keep`] keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RetentionKeep {
    /// The given number of images that were pushed last.
    Newest(u32),
    /// The given number of images with the highest versions.
    Versions(u32),
    /// All.
    Always,
}
