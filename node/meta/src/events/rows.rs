//! An event, and filters for events.

use crate::policy::RepoPrefix;
use crate::scan::ScanEvent;
use crate::tag_pattern::TagPattern;
use portolan_oci::{Digest, RepoName, Tag};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Identifies an event, and is the cursor behind it. The default is the cursor before the first event.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventId {
    /// Changes with each recovery, after which numbers may be used again.
    pub history: u32,
    /// Counts from 1, without gaps.
    pub number: u64,
}

impl EventId {
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (history, number) = text.split_once('-')?;
        let id =
            Self { history: u32::from_str_radix(history, 16).ok()?, number: u64::from_str_radix(number, 16).ok()? };
        (id.to_string() == text).then_some(id)
    }
}

impl fmt::Display for EventId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:08x}-{:016x}", self.history, self.number)
    }
}

/// The feed has the events after `removed`, up to `last`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedRange {
    pub removed: EventId,
    pub last: EventId,
}

/// The type of an event.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum EventType {
    #[default]
    ImagePushed,
    ImageReplicated,
    TagDeleted,
    ManifestPushed,
    ManifestDeleted,
    ArtifactAttached,
    QuarantineChanged,
    ScanFinished,
    ClusterRecovered,
    /// Never in the feed.
    WebhookTest,
}

impl EventType {
    /// The types in the feed.
    pub const ALL: &[Self] = &[
        Self::ImagePushed,
        Self::ImageReplicated,
        Self::TagDeleted,
        Self::ManifestPushed,
        Self::ManifestDeleted,
        Self::ArtifactAttached,
        Self::QuarantineChanged,
        Self::ScanFinished,
        Self::ClusterRecovered,
    ];

    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::ImagePushed => "image.pushed",
            Self::ImageReplicated => "image.replicated",
            Self::TagDeleted => "tag.deleted",
            Self::ManifestPushed => "manifest.pushed",
            Self::ManifestDeleted => "manifest.deleted",
            Self::ArtifactAttached => "artifact.attached",
            Self::QuarantineChanged => "quarantine.changed",
            Self::ScanFinished => "scan.finished",
            Self::ClusterRecovered => "cluster.recovered",
            Self::WebhookTest => "webhook.test",
        }
    }
}

/// Why a tag or a manifest has appeared. Of the deletions, only those in a cache have a cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EventCause {
    Push,
    Restore,
    Upstream,
    Promotion,
}

impl EventCause {
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Push => "push",
            Self::Restore => "restore",
            Self::Upstream => "upstream",
            Self::Promotion => "promotion",
        }
    }
}

/// An event. It has no annotations, so a purge leaves only names and digests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventRow {
    pub id: EventId,
    pub at_ms: u64,
    pub kind: EventType,
    pub repo: Option<RepoName>,
    pub tag: Option<Tag>,
    pub digest: Option<Digest>,
    /// The manifest to which the tag pointed before.
    pub previous: Option<Digest>,
    /// The revision of the tag.
    pub revision: Option<u64>,
    pub media_type: Option<String>,
    pub size: Option<u64>,
    pub by: Option<String>,
    /// The region of the node that has proposed the change.
    pub region: Option<String>,
    pub cause: Option<EventCause>,
    pub subject: Option<Digest>,
    pub artifact_type: Option<String>,
    /// The regions in which the image is durable.
    pub regions: Option<Vec<String>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quarantine: Option<QuarantineEvent>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scan: Option<ScanEvent>,
}

/// The details of [`EventType::QuarantineChanged`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuarantineEvent {
    pub prefix: RepoPrefix,
    pub reason: String,
    pub is_lifted: bool,
}

/// Selects events.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventFilter {
    pub prefix: RepoPrefix,
    pub types: Vec<EventType>,
    pub tags: Option<TagPattern>,
    /// Whether it also selects the cause [`EventCause::Upstream`].
    pub has_fetched: bool,
}

impl EventFilter {
    /// Events of the whole cluster pass every filter.
    #[must_use]
    pub fn selects(&self, event: &EventRow) -> bool {
        let Some(repo) = &event.repo else { return true };
        self.types.contains(&event.kind)
            && self.prefix.covers(repo)
            && (self.has_fetched || event.cause != Some(EventCause::Upstream))
            && self.tags.as_ref().is_none_or(|tags| event.tag.as_ref().is_some_and(|tag| tags.matches(tag)))
    }
}

/// The upkeep of the feed by the leader. Requires level 3.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FeedCommand {
    /// Announces the image of each tag whose last move still is the event with this number.
    MarkReplicated { regions: Vec<String>, tags: Vec<(RepoName, Tag, u64)> },
    /// Removes some of the events that are too old or too many.
    Trim,
}
