//! The request of a site to its hub, and the response. Both ignore unknown fields, because their versions differ.

use portolan_meta::policy::RepoPrefix;
use portolan_meta::site::SiteCursor;
use portolan_meta::tag_pattern::TagPattern;
use portolan_oci::{Digest, RepoName, Tag};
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

/// Asks for the repositories that have changed.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct InventoryRequest {
    /// The client needs the role `reader` on all of it.
    #[schemars(with = "String")]
    pub prefix: RepoPrefix,
    /// Globs for the names below the prefix; empty for all.
    pub only: Vec<String>,
    /// Globs for tags, separated by commas; `null` for all.
    #[schemars(with = "Option<String>")]
    pub tags: Option<TagPattern>,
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
    /// In the order of their names.
    pub repositories: Vec<InventoryRepository>,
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

/// A repository with all its selected tags.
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
    /// Those of `attached` that a site skips: attestations of BuildKit, which belong to the indexes that list them. A
    /// site of version 0.4 would delete such an index if `attached` lacked its attestation.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    #[schemars(with = "Vec<String>")]
    pub skipped: BTreeSet<Digest>,
    /// Size of the blobs of the image and of the referrers that are not skipped.
    pub bytes: u64,
}
