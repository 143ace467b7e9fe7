//! Rows and commands of hubs and sites. All require level 4, and those of [`crate::level::FLEETS`] level 5.

use crate::events::EventId;
use crate::gate::{QuarantineRow, TagEvidence};
use crate::id::PrincipalId;
use crate::policy::RepoPrefix;
use crate::tag_pattern::TagPattern;
use portolan_oci::{Digest, Platform, RepoName, Tag};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Orders the changes of a hub. The upper bits are the cluster time, so it can be compared with the move of a tag.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Revision(u64);

impl Revision {
    const COUNTER_BITS: u32 = 16;

    #[must_use]
    pub fn next(self, now_ms: u64) -> Self {
        Self((self.0 + 1).max(now_ms << Self::COUNTER_BITS))
    }

    #[must_use]
    pub const fn at_ms(self) -> u64 {
        self.0 >> Self::COUNTER_BITS
    }

    #[must_use]
    pub const fn to_key(self) -> [u8; 8] {
        self.0.to_be_bytes()
    }
}

/// A state of a hub. It never expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct SiteCursor {
    /// Changes with each recovery and restore, which may undo changes.
    pub history: u32,
    pub revision: Revision,
}

impl SiteCursor {
    /// Returns the revision, if this is the state `now` or an earlier one.
    #[must_use]
    pub fn within(self, now: Self) -> Option<Revision> {
        (self.history == now.history && self.revision <= now.revision).then_some(self.revision)
    }
}

impl TryFrom<String> for SiteCursor {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let EventId { history, number } = EventId::parse(&text).ok_or("expected the cursor of an inventory")?;
        Ok(Self { history, revision: Revision(number) })
    }
}

impl From<SiteCursor> for String {
    fn from(SiteCursor { history, revision }: SiteCursor) -> Self {
        EventId { history, number: revision.0 }.to_string()
    }
}

/// The last changes at and below a prefix. So a waiting site costs a few reads, however many repositories it has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrefixRevisions {
    /// Of tags, attached manifests and purges.
    pub images: Revision,
    /// Of quarantines and purged blobs, which an inventory lists as a whole.
    pub quarantines_within: Revision,
    /// Of those with exactly this prefix.
    pub own_quarantines: Revision,
}

/// What a revision of the images of a repository is about. A site gets only the present state of these subjects.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ChangedSubjects {
    /// A tag that has moved or was deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tag: Option<Tag>,
    /// A manifest that has gained or lost an attachment or a layer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<Digest>,
    /// A manifest that was purged, or is no longer purged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub purge: Option<Digest>,
}

/// An entry in the log of changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeRow {
    pub revision: Revision,
    pub repo: RepoName,
    pub subjects: ChangedSubjects,
    /// The previous change below each prefix of the repository, the shortest prefix first. So the changes of a prefix
    /// form a list, and a site costs no read for those of other prefixes.
    pub previous: Vec<Revision>,
}

/// A blob of purged images. Its next upload removes the row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PurgedBlobRow {
    pub digest: Digest,
    /// The repositories of these images; at a site, its prefix. Only their sites learn about the blob. Otherwise anybody
    /// could remove an old base layer from the sites of others, by pushing and purging it.
    pub prefixes: BTreeSet<RepoPrefix>,
    /// The repositories of these images, also at a site. Only there can a purge of the blob override a hold.
    pub repos: BTreeSet<RepoName>,
    /// False as long as each purge has left the blob to other images.
    pub is_removed: bool,
    pub at_ms: u64,
}

/// A manifest that was purged, and not pushed again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PurgedRow {
    pub digest: Digest,
    pub revision: Revision,
    /// Whether the hub of this cluster has ordered it. Then no hold applies, and the hub can take it back.
    pub is_from_hub: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SiteName {
    pub principal: PrincipalId,
    pub prefix: RepoPrefix,
}

/// The purged layers that a site still stores, as `REPO@DIGEST` with the names at the hub, each with images that contain it.
pub type KeptLayers = BTreeMap<String, Vec<Digest>>;

/// A report of a site. Empty fields are omitted, so that a thousand fit into a log entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteStatement {
    pub name: SiteName,
    /// The id of its own cluster.
    pub cluster: String,
    pub version: String,
    /// It has carried out this state, except for `lacking`.
    pub done: Option<SiteCursor>,
    /// When it last had nothing to do.
    pub current_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub only: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tags: Option<TagPattern>,
    /// As `REPO:TAG`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lacking: Vec<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_busy: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub saved_bytes: Option<u64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub platforms: Vec<Platform>,
    /// Number of its tags whose images have none of these platforms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub without_platform: Option<usize>,
    /// A site of version 0.4 names none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub follower: Option<FollowerRun>,
    /// Its regions, if it respects `never-outside`. Requires level 6, which stores them under a key of their own.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub regions: BTreeSet<String>,
    /// Requires level 6, which stores them under a key of their own.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub kept_layers: KeptLayers,
}

impl SiteStatement {
    /// Removes the fields that require level 5.
    #[must_use]
    pub fn for_level_4(self) -> Self {
        Self { platforms: Vec::new(), without_platform: None, follower: None, ..self }
    }
}

/// The follower that has sent a report. Copies of one disk have the same cluster id, but not the same follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FollowerRun {
    /// Random.
    pub id: u32,
    /// Its start and its report, by the clock of the hub.
    pub began_ms: u64,
    pub reported_ms: u64,
}

/// A site as its hub knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteRow {
    pub last: SiteStatement,
    pub seen_ms: u64,
    /// Since when its reports have an error.
    pub failing_ms: Option<u64>,
    /// The last two times at which another cluster has reported under this name, the earlier one first.
    pub replaced_ms: [u64; 2],
    /// When a follower has last reported after one that began later. After a restart, the earlier one stays silent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub returned_ms: Option<u64>,
    /// The follower that began last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub newest: Option<FollowerRun>,
    /// Whether followers have run at the same time. It lasts, because any of them may be off now.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_shared: bool,
}

/// A change of the list of sites, or an order to them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HubCommand {
    Record(Vec<SiteStatement>),
    /// Removes the sites of a principal, until they report again.
    Remove(PrincipalId),
    /// Purges a manifest that this cluster no longer has.
    PurgeAbsent {
        repo: RepoName,
        digest: Digest,
    },
    /// Records the blobs of a purged image, after their collection.
    PurgeBlobs {
        repo: RepoName,
        blobs: Vec<Digest>,
    },
}

/// The origin of the images of a hub.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HubIdentity {
    pub cluster: String,
    /// The ids of its own caches in the prefix. The removal of one deletes images that nobody has meant to delete.
    pub caches: BTreeSet<u64>,
}

/// A state of a hub, with the time at which a site has first heard of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HubState {
    pub cursor: SiteCursor,
    pub at_ms: u64,
}

impl HubState {
    /// Revisions of different histories say nothing about each other, so the times decide there.
    #[must_use]
    pub fn is_before(self, other: Self) -> bool {
        if self.cursor.history == other.cursor.history {
            self.cursor.revision < other.cursor.revision
        } else {
            self.at_ms < other.at_ms
        }
    }
}

/// How new the images of a site are, in the states of one hub from which they come, directly or through other sites.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OriginAge {
    /// The site has nothing newer.
    pub heard: HubState,
    /// The site has nothing older. `None` until it was current.
    pub reached: Option<HubState>,
}

/// The ages of a site, by the ids of these hubs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OriginAges {
    pub hubs: BTreeMap<String, OriginAge>,
    /// The id of the last source.
    pub source: String,
}

impl OriginAges {
    fn is_empty(&self) -> bool {
        self.hubs.is_empty()
    }
}

/// How far a site has followed its hub since the last `upstream set`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FollowProgress {
    /// Log index at which the present follower has begun. Changes of other ones are refused.
    pub run: u64,
    pub hub: Option<HubIdentity>,
    /// The last state that is carried out in full.
    pub done: Option<SiteCursor>,
    /// When the hub last had nothing to add.
    pub current_ms: Option<u64>,
    /// Bytes that it did not have to fetch because of deltas.
    #[serde(default)]
    pub saved_bytes: u64,
    /// These outlast `upstream set`, which is how a site gets to another source.
    #[serde(default, skip_serializing_if = "OriginAges::is_empty")]
    pub origins: OriginAges,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PulledImage {
    pub repo: RepoName,
    pub digest: Digest,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FollowedMove {
    pub repo: RepoName,
    pub tag: Tag,
    pub digest: Digest,
    pub evidence: TagEvidence,
}

/// An order that a site has carried out, and that its hub lacks after a restore or a recovery. Its absence from an
/// inventory does not end it. Repositories and prefixes have their names at the site.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum LostOrder {
    Quarantine(RepoPrefix, Digest),
    Purge(RepoName, Digest),
    BlobPurge(Digest),
    /// The only regions that may store the images directly below a prefix.
    Residency(RepoPrefix, BTreeSet<String>),
}

/// The only regions that may store the images below each prefix; `None` for all. The longest prefix decides.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ResidencyRules(pub BTreeMap<RepoPrefix, Option<BTreeSet<String>>>);

impl ResidencyRules {
    /// Returns the only regions that may store the images directly below a prefix.
    #[must_use]
    pub fn regions(&self, prefix: &RepoPrefix) -> Option<&BTreeSet<String>> {
        prefix.with_ancestors().iter().rev().find_map(|above| self.0.get(above))?.as_ref()
    }
}

/// A step with which a site follows its hub.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FollowChange {
    Record(FollowProgress),
    /// Has no effect if an operator of the site has ordered the same one.
    Quarantine(QuarantineRow),
    Lift {
        prefix: RepoPrefix,
        image: Digest,
    },
    /// Records purges of the hub, so that these manifests are not fetched.
    Bar {
        repo: RepoName,
        digests: Vec<Digest>,
    },
    /// Ends that.
    Readmit {
        repo: RepoName,
        digests: Vec<Digest>,
    },
    /// Moves all tags or none.
    Move(Vec<FollowedMove>),
    DeleteTag {
        repo: RepoName,
        tag: Tag,
    },
    DeleteManifest {
        repo: RepoName,
        digest: Digest,
    },
    /// Removes pulls that the hub has received.
    ConfirmPulls(Vec<PulledImage>),
    /// Records blobs that the hub has purged from these repositories, for the sites of this cluster.
    BarBlobs {
        repos: BTreeSet<RepoName>,
        blobs: Vec<Digest>,
    },
    /// Ends that.
    ReadmitBlobs(Vec<Digest>),
    /// Records orders that the hub has lost. Requires level 6.
    MarkLost(Vec<LostOrder>),
    /// Ends that, because the hub has repeated the orders or the site has lifted them. Requires level 6.
    UnmarkLost(Vec<LostOrder>),
    /// Records the `never-outside` settings of the hub. If the site respects them, it then compares everything again.
    /// Requires level 6.
    SetResidency(ResidencyRules),
}
