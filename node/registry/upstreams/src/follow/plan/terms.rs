//! What a decision gets, and what it returns.

use crate::questions::FollowStatus;
use portolan_meta::id::NodeId;
use portolan_meta::site::FollowChange;
use portolan_meta::site_images::ImageSelection;
use portolan_meta::upstream::{FollowSettings, UPSTREAM_AUTHOR, UpstreamRow};
use portolan_meta::view::{View, ViewError};
use portolan_meta::{gate, query};
use portolan_oci::{Digest, RepoName, Tag};
use portolan_registry_base::error::{RegistryError, UpstreamError};
use portolan_registry_base::inventory::{Inventory, InventoryTag, SiteProgressReport};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// A site at one moment.
#[derive(Clone, Copy)]
pub(crate) struct SiteFacts<'a> {
    pub(crate) view: &'a dyn View,
    pub(crate) row: &'a UpstreamRow,
    /// The node that follows.
    pub(crate) node: NodeId,
    pub(crate) now_ms: u64,
    /// A random factor from 1 to 1.5 for pauses, so that a thousand sites do not return together.
    pub(crate) spread: f64,
    /// Whether a client waits for a tag.
    pub(crate) is_demanded: &'a dyn Fn(&SiteTag) -> bool,
    /// The bytes that have arrived of a blob that is not stored yet.
    pub(crate) received: &'a dyn Fn(&Digest) -> u64,
    /// The room for blobs, if it is known.
    pub(crate) free_bytes: Option<u64>,
}

impl<'a> SiteFacts<'a> {
    pub(super) fn selection(&self) -> ImageSelection<'a> {
        self.row.follow.as_ref().map(FollowSettings::selection).unwrap_or_default()
    }

    pub(super) fn digest_of(&self, repo: &RepoName, tag: &Tag) -> Result<Option<Digest>, ViewError> {
        Ok(query::tag(self.view, repo, tag)?.map(|row| row.digest))
    }

    pub(super) fn is_quarantined_by_hub(&self, repo: &RepoName, digest: &Digest) -> Result<bool, ViewError> {
        Ok(gate::quarantine(self.view, repo, digest)?.is_some_and(|row| row.by == UPSTREAM_AUTHOR))
    }
}

/// A tag with the name that its repository has at the site.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SiteTag {
    pub(crate) repo: RepoName,
    pub(crate) tag: Tag,
}

impl fmt::Display for SiteTag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.repo, self.tag)
    }
}

/// A tag that the site selects, with its entry in the last inventory of the hub.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WantedTag {
    pub(crate) name: SiteTag,
    pub(crate) listed: InventoryTag,
    /// The tags `sha256-…` of its attachments.
    pub(crate) attached_tags: BTreeMap<Tag, Digest>,
}

/// Tags that move together, in the order of their names.
pub(crate) type Release = Vec<Arc<WantedTag>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FailureKind {
    /// The hub limits the rate.
    Throttled,
    /// The link or the hub has failed.
    Link,
    /// The hub refuses the request.
    Denied,
    /// The site refuses, as by a gate. That may last forever.
    Refused,
    /// The disk or a quota of the site is full.
    NoRoom,
    /// A hold of the site forbids a deletion. That is no error.
    Held,
}

#[derive(Clone, Debug)]
pub(crate) struct StepFailure {
    pub(crate) kind: FailureKind,
    pub(crate) text: String,
}

impl StepFailure {
    /// `subject` says what has failed.
    pub(crate) fn of(subject: impl fmt::Display, error: &RegistryError) -> Self {
        let kind = match error {
            _ if error.is_lack_of_room() => FailureKind::NoRoom,
            RegistryError::Upstream(UpstreamError::RateLimited { .. }) => FailureKind::Throttled,
            RegistryError::Upstream(UpstreamError::Denied(_)) => FailureKind::Denied,
            RegistryError::Upstream(_) => FailureKind::Link,
            _ => FailureKind::Refused,
        };
        Self { kind, text: format!("{subject}: {error}") }
    }
}

/// Whether the images are complete and durable; they are not if the hub withholds one. Else the tag that has failed.
pub(crate) type FetchResult = Result<bool, (SiteTag, StepFailure)>;

/// What has happened since the previous decision.
#[derive(Debug)]
pub(crate) enum FollowEvent {
    Inventory(Box<Inventory>),
    /// The reason why there is no inventory.
    Outage(String),
    /// Bytes that deltas have saved.
    Saved(u64),
    Fetched(Release, FetchResult),
    Ended(WorkItem, Result<(), StepFailure>),
}

/// Work that fails and waits on its own.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum WorkItem {
    Orders,
    Tag(SiteTag),
    Deletion(Deletion),
    Room,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Deletion {
    Tag(SiteTag),
    Attachment(RepoName, Digest),
}

impl Deletion {
    pub(super) const fn repo(&self) -> &RepoName {
        match self {
            Self::Tag(SiteTag { repo, .. }) | Self::Attachment(repo, _) => repo,
        }
    }
}

impl From<Deletion> for FollowChange {
    fn from(deletion: Deletion) -> Self {
        match deletion {
            Deletion::Tag(SiteTag { repo, tag }) => Self::DeleteTag { repo, tag },
            Deletion::Attachment(repo, digest) => Self::DeleteManifest { repo, digest },
        }
    }
}

/// A change of the site. The steps of a decision are carried out in their order, and those after the orders may be
/// omitted.
#[derive(Debug)]
pub(crate) enum FollowStep {
    /// What the site knows about its hub. A failure ends the follower.
    Record(FollowChange),
    /// All are tried, also after a failure.
    Obey(Vec<HubOrder>),
    Move(ReleaseMove),
    Delete(Deletion),
    Free(UnusedContent),
}

impl FollowStep {
    /// The subject of the event about its end.
    pub(crate) fn item(&self) -> Option<WorkItem> {
        match self {
            Self::Record(_) => None,
            Self::Obey(_) => Some(WorkItem::Orders),
            Self::Move(release) => Some(WorkItem::Tag(release.name.clone())),
            Self::Delete(deletion) => Some(WorkItem::Deletion(deletion.clone())),
            Self::Free(_) => Some(WorkItem::Room),
        }
    }
}

#[derive(Debug)]
pub(crate) enum HubOrder {
    Change(FollowChange),
    Purge(RepoName, Digest),
    DeleteBlob(RepoName, Digest),
}

/// The tags of a release that differ at the site.
#[derive(Debug)]
pub(crate) struct ReleaseMove {
    /// The first tag of the release.
    pub(crate) name: SiteTag,
    /// These move first, because the gates of the site need the signatures.
    pub(crate) attached: Vec<(SiteTag, Digest)>,
    pub(crate) images: Vec<(SiteTag, Digest)>,
}

/// What a full site removes immediately, together with its trash.
#[derive(Debug, Default)]
pub(crate) struct UnusedContent {
    pub(crate) images: Vec<(RepoName, Digest)>,
    /// Blobs that only a pin keeps.
    pub(crate) blobs: Vec<(RepoName, Digest)>,
}

/// The releases to fetch. All other fetches end.
#[derive(Debug, Default)]
pub(crate) struct FetchPlan {
    /// Releases that need bytes. The first two that have not ended share the link.
    pub(crate) queue: Vec<Release>,
    /// Releases that only have to be durable.
    pub(crate) complete: Vec<Release>,
}

pub(crate) struct FollowDecision {
    pub(crate) steps: Vec<FollowStep>,
    /// `None` leaves the fetches as they are.
    pub(crate) fetches: Option<FetchPlan>,
    pub(crate) status: FollowStatus,
    /// Without the fields that identify the follower, and without its pulls.
    pub(crate) report: SiteProgressReport,
    /// Why the last inventory was not accepted.
    pub(crate) rejection: Option<String>,
}
