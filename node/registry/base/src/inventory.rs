//! The request of a site to its hub, and the response. Both ignore unknown fields, because their versions differ.

use portolan_meta::policy::RepoPrefix;
use portolan_meta::site::{HubState, KeptLayers, OriginAge, ResidencyRules, SiteCursor};
use portolan_meta::tag_pattern::TagPattern;
use portolan_oci::{Digest, Platform, RepoName, Tag};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

pub const INVENTORY_PATH: &str = "/api/v1/inventory";
/// The end of the `User-Agent` of a site. Its requests are no pulls, because it reports those of its clients.
pub const SITE_AGENT: &str = " (site)";
/// Headers of the `GET` of a blob: the bases that a site proposes, separated by commas, and the one that the hub has chosen.
pub const DELTA_BASES: &str = "portolan-delta-bases";
pub const DELTA_BASE: &str = "portolan-delta-base";
pub const DELTA_MEDIA_TYPE: &str = "application/vnd.portolan.delta.v1";
/// Shorter than the minute after which common proxies close a silent connection.
pub const MAX_WAIT_S: u64 = 50;
/// Limits of a report.
pub const MAX_PULLED: usize = 1_024;
pub const MAX_LACKING: usize = 128;
pub const ERROR_CHARS: usize = 400;
pub const MAX_PLATFORMS: usize = 16;
pub const MAX_KEPT_LAYERS: usize = 32;
pub const MAX_KEEPING_IMAGES: usize = 4;

/// Blobs, each with the repositories from which it was purged.
pub type InventoryPurgedBlobs = BTreeMap<Digest, BTreeSet<RepoName>>;

/// Asks for the repositories that have changed.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct InventoryRequest {
    /// The client needs the role `reader` on all of it.
    #[schemars(with = "String")]
    pub prefix: RepoPrefix,
    /// Globs for the names below the prefix; empty for all. One that begins with `!` excludes names.
    pub only: Vec<String>,
    /// Globs for tags, separated by commas; `null` for all.
    #[schemars(with = "Option<String>")]
    pub tags: Option<TagPattern>,
    /// Up to 16 platforms, such as `linux/arm64`; empty for all.
    #[schemars(with = "Vec<String>")]
    pub platforms: Vec<Platform>,
    /// Whether the client accepts `partial` repositories. It then also gets purges that `only` excludes.
    pub partial: bool,
    /// The cursor of an earlier inventory with the same selection.
    #[schemars(with = "Option<String>")]
    pub after: Option<SiteCursor>,
    /// Seconds to wait for a change; more than 50 count as 50.
    pub wait: u64,
    /// Enters the client in the list of sites.
    pub report: Option<SiteProgressReport>,
    #[serde(flatten)]
    #[schemars(skip)]
    pub unknown: BTreeMap<String, Value>,
}

/// The state of a site.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SiteProgressReport {
    /// The id of its cluster.
    pub cluster: String,
    /// Its version of Portolan.
    pub version: String,
    /// The cursor that it has carried out, except for `lacking`.
    #[schemars(with = "Option<String>")]
    pub done: Option<SiteCursor>,
    /// Up to 128 tags as `REPO:TAG` that it does not serve yet.
    pub lacking: Vec<String>,
    /// Whether it has work left. Tags that a quarantine of the hub withholds are none.
    pub busy: bool,
    /// Time since it last had no work left.
    pub lag_ms: Option<u64>,
    /// Why it cannot follow.
    pub error: Option<String>,
    /// Up to 1,024 images as `REPO@DIGEST` that its clients have pulled.
    pub pulled: Vec<String>,
    /// Bytes that it did not have to fetch because of deltas.
    pub delta_saved_bytes: u64,
    /// Number of its tags whose images have none of its platforms.
    pub without_platform: usize,
    /// Chosen at random whenever it begins to follow. It shows sites that were copied from one disk.
    pub follower: Option<u32>,
    /// Time since then.
    pub following_ms: u64,
    /// Its regions, if it skips the images that `never-outside` forbids there.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub regions: BTreeSet<String>,
    /// Up to 32 purged layers as `REPO@DIGEST` that it still stores, each with up to 4 images that contain the layer.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(with = "BTreeMap<String, Vec<String>>")]
    pub kept_layers: KeptLayers,
    #[serde(flatten)]
    #[schemars(skip)]
    pub unknown: BTreeMap<String, Value>,
}

/// The state of the changed repositories, from one snapshot.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Inventory {
    /// Identifies the hub, also after a recovery or a restore.
    pub cluster: String,
    /// Ids of the hub's own caches in the prefix. If one disappears, so have its images.
    pub caches: BTreeSet<u64>,
    /// The value of `after` in the next request.
    #[schemars(with = "String")]
    pub cursor: SiteCursor,
    /// Whether it lists all repositories, because `after` is missing or belongs to another history.
    pub complete: bool,
    /// All quarantines that overlap the prefix; `null` if none has changed.
    pub quarantines: Option<Vec<InventoryQuarantine>>,
    /// All blobs that purges have removed, and that the prefix has not got again, each with the repositories of the purged
    /// images. Present together with `quarantines`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<BTreeMap<String, Vec<String>>>")]
    pub purged_blobs: Option<InventoryPurgedBlobs>,
    /// The only regions that may store the images below each prefix; `null` for all. The longest prefix decides. Present
    /// together with `quarantines`, from version 0.6 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<BTreeMap<String, Option<Vec<String>>>>")]
    pub never_outside: Option<ResidencyRules>,
    /// In the order of their names.
    pub repositories: Vec<InventoryRepository>,
    /// If the hub is a site itself: how new its images are, by the ids of the hubs from which they come.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub origins: BTreeMap<String, InventoryOrigin>,
    /// If the hub is a site itself: what it selects. Only a complete inventory has this.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub selections: Vec<InventoryHubSelection>,
    /// The data format that the hub has finished its upgrade to. Version 0.4 omits it.
    #[serde(default)]
    pub level: u32,
}

/// What a hub fetches from its own hub.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct InventoryHubSelection {
    /// The followed prefix, or the requested one if that is longer.
    #[schemars(with = "String")]
    pub prefix: RepoPrefix,
    /// Globs for the names below the prefix; empty for all, and if they concern a shorter prefix.
    pub only: Vec<String>,
    /// Globs for tags, separated by commas; `null` for all.
    #[schemars(with = "Option<String>")]
    pub tags: Option<TagPattern>,
}

/// The states of another hub between which the images of this one are.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct InventoryOrigin {
    /// The latest one that it has heard of.
    pub heard: InventoryState,
    /// The latest one that it has carried out.
    pub reached: Option<InventoryState>,
}

/// A state of a hub.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct InventoryState {
    /// Its cursor.
    #[schemars(with = "String")]
    pub cursor: SiteCursor,
    /// When a site has first heard of it, in milliseconds since the Unix epoch.
    pub at_ms: u64,
}

impl From<OriginAge> for InventoryOrigin {
    fn from(OriginAge { heard, reached }: OriginAge) -> Self {
        let state = |HubState { cursor, at_ms }| InventoryState { cursor, at_ms };
        Self { heard: state(heard), reached: reached.map(state) }
    }
}

impl From<InventoryOrigin> for OriginAge {
    fn from(InventoryOrigin { heard, reached }: InventoryOrigin) -> Self {
        let state = |InventoryState { cursor, at_ms }| HubState { cursor, at_ms };
        Self { heard: state(heard), reached: reached.map(state) }
    }
}

/// A digest that must not be served.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct InventoryQuarantine {
    /// The covered part of the requested prefix.
    #[schemars(with = "String")]
    pub prefix: RepoPrefix,
    /// The repository for which it was ordered, if that is below the requested prefix.
    #[schemars(with = "Option<String>")]
    pub repository: Option<RepoName>,
    /// The image.
    #[schemars(with = "String")]
    pub digest: Digest,
    /// The manifests that it lists.
    #[schemars(with = "Vec<String>")]
    pub platforms: Vec<Digest>,
    /// The text that clients get.
    pub reason: String,
}

/// A repository with all its selected tags, or with its changes.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct InventoryRepository {
    /// Its name at the hub.
    #[schemars(with = "String")]
    pub name: RepoName,
    /// Includes the tags `sha256-…` of attached manifests.
    pub tags: Vec<InventoryTag>,
    /// Manifests that were purged and not pushed again.
    #[schemars(with = "Vec<String>")]
    pub purged: BTreeSet<Digest>,
    /// Present if `tags` and `purged` have only what has changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partial: Option<InventoryRemovals>,
}

/// What a partial repository no longer has.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct InventoryRemovals {
    /// Selected tags that were deleted.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    #[schemars(with = "Vec<String>")]
    pub deleted: BTreeSet<Tag>,
    /// Manifests that are no longer purged.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    #[schemars(with = "Vec<String>")]
    pub readmitted: BTreeSet<Digest>,
}

/// A tag and its image.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct InventoryTag {
    /// Its name.
    #[schemars(with = "String")]
    pub tag: Tag,
    /// The image.
    #[schemars(with = "String")]
    pub digest: Digest,
    /// Time of its last move, in milliseconds since the Unix epoch. The tags of a release have the same one.
    pub moved_at: u64,
    /// Times of its other moves since `after`. In a complete inventory, those that it shares with another tag.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub earlier: BTreeSet<u64>,
    /// The referrers of the image and of its platforms, recursively.
    #[schemars(with = "Vec<String>")]
    pub attached: BTreeSet<Digest>,
    /// The non-distributable layers of the image that the hub has.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    #[schemars(with = "Vec<String>")]
    pub foreign_layers: BTreeSet<Digest>,
    /// Size of the blobs of the image and of its referrers.
    pub bytes: u64,
}
