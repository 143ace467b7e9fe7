//! Requests and responses about the garbage collection, the trash, and holds.

use crate::lifecycle::RetentionReport;
use portolan_meta::policy::RepoPrefix;
use portolan_oci::{Digest, RepoName};
use portolan_registry_base::image::ImageRef;
use portolan_registry_base::open_enum::OpenEnum;
use portolan_registry_base::remaining::RemainingCopies;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// State of the garbage collection. All times are by the cluster's clock, in UTC, in the format of RFC 3339.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Gc")]
pub struct GcReport {
    /// Whether blobs are collected. If not, the upgrade of the cluster is not finished, or its data is being repaired.
    pub ready: bool,
    /// Why no blobs are collected after a recovery, until when, and how to end the wait; `null` without such a wait.
    #[serde(default)]
    pub recovery_wait: Option<String>,
    /// Why nothing is deleted by age after a downtime, until when, and how to end the wait; `null` without such a wait.
    #[serde(default)]
    pub downtime_wait: Option<String>,
    /// The current pause; `null` if there is none.
    pub pause: Option<GcPauseReport>,
    /// Time since which collected blobs are counted, and uses of images are recorded; `null` before that.
    #[schemars(extend("format" = "date-time"))]
    pub since: Option<String>,
    /// Number of blobs that were collected since then.
    pub freed_blobs: u64,
    /// Total size of their copies on all nodes in bytes.
    pub freed_bytes: u64,
    /// Total size of the copies that were collected in the last 24 hours, in bytes.
    pub freed_day_bytes: u64,
    /// Total size of the copies that were collected in the last 30 days, in bytes.
    pub freed_month_bytes: u64,
    /// Number of images in the trash.
    pub trash_images: u64,
    /// Number of tags in the trash.
    pub trash_tags: u64,
    /// The next end of a restore window; `null` if the trash is empty.
    #[schemars(extend("format" = "date-time"))]
    pub next_expiry: Option<String>,
    /// Number of images, tags and blobs that the next round removes.
    pub due: u64,
    /// Time since which the first of them is due; `null` if nothing is.
    #[schemars(extend("format" = "date-time"))]
    pub due_since: Option<String>,
    /// Files of collected blobs that nodes have not deleted yet.
    pub pending_files: Vec<PendingFiles>,
    /// Purges that are in progress, or that have to be repeated.
    pub unfinished_purges: Vec<UnfinishedPurge>,
    /// Images that clients pulled although they are in the trash: at most 20.
    pub trash_pulls: Vec<TrashPull>,
    /// Nodes that have not reported their pulls recently. Until they do, rules with `unused` or `untagged` delete
    /// nothing.
    pub missing_pull_reports: Vec<MissingPullReport>,
}

impl GcReport {
    /// The reasons for which the garbage collection waits, apart from a pause.
    pub fn waits(&self) -> impl Iterator<Item = &str> {
        self.recovery_wait.iter().chain(&self.downtime_wait).map(String::as_str)
    }
}

/// A pause of the garbage collection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "GcPause")]
pub struct GcPauseReport {
    /// End of the pause.
    #[schemars(extend("format" = "date-time"))]
    pub until: String,
    /// Identity that requested the pause.
    pub by: String,
    /// Reason for the pause; may be empty.
    pub reason: String,
}

/// Files of collected blobs on a node that has not deleted them yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PendingFiles {
    /// Name of the node.
    pub node: String,
    /// Number of files.
    pub files: u64,
    /// Total size of the files in bytes.
    pub bytes: u64,
    /// Whether the node answers.
    pub answers: bool,
    /// The operation that keeps failing in the bucket of the node, with the answer of the server.
    #[serde(default)]
    pub error: Option<String>,
}

/// A purge after which nodes may still have bytes of the image.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UnfinishedPurge {
    /// Name of the image, with its digest. A purge of this name continues at any node.
    pub image: String,
    /// Time of the last request.
    #[schemars(extend("format" = "date-time"))]
    pub requested_at: String,
    /// Names of the nodes that have not confirmed that nothing is left.
    pub waiting_for: Vec<String>,
}

/// An image that a client pulled although it is in the trash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TrashPull {
    /// Name of the image, with its digest.
    pub image: String,
    /// Time of the last such pull.
    #[schemars(extend("format" = "date-time"))]
    pub pulled_at: String,
}

/// A node that has not reported its pulls recently.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MissingPullReport {
    /// Name of the node.
    pub node: String,
    /// Time of its last report; `null` if there was none.
    #[schemars(extend("format" = "date-time"))]
    pub since: Option<String>,
}

/// Result of a round of the garbage collection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "GcRun")]
pub struct GcRunReport {
    /// Number of tags that retention rules have moved to the trash.
    pub expired_tags: u64,
    /// Number of images that retention rules have moved to the trash.
    pub expired_images: u64,
    /// Number of images that were removed from the trash permanently.
    pub removed_images: u64,
    /// Number of collected blobs.
    pub freed_blobs: u64,
    /// Total size of their copies on all nodes in bytes.
    pub freed_bytes: u64,
    /// Files of collected blobs that nodes have not deleted yet.
    pub pending_files: Vec<PendingFiles>,
    /// Whether everything that was due is removed. If the request waits, also whether the nodes that answer have
    /// deleted the files.
    pub done: bool,
}

/// A request to pause or resume the garbage collection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("example" = { "for_ms": 172800000, "reason": "backup" }))]
pub struct GcPauseRequest {
    /// Length of the pause in milliseconds, at most 7 days. 0 resumes the garbage collection.
    pub for_ms: u64,
    /// Reason for the pause.
    #[serde(default)]
    pub reason: String,
}

/// What `gc/explain` explains.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExplainSubject {
    Image(ImageRef),
    Repository(RepoName),
    /// A blob, in all repositories.
    Blob(Digest),
}

/// Why a blob or an image is kept, and what the retention rules decide.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "GcExplanation")]
pub struct ExplainReport {
    /// The image, the repository or the digest in the request.
    pub subject: String,
    /// What keeps the blob; `null` unless the request has the digest of a blob.
    pub blob: Option<BlobReferences>,
    /// Matching images in the trash.
    pub trash: Vec<TrashedImage>,
    /// Verdicts of the retention rules; `null` for a blob.
    pub retention: Option<RetentionReport>,
}

/// A blob, and what keeps it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BlobReferences {
    /// Size in bytes.
    pub size: u64,
    /// Number of copies on all nodes.
    pub copies: u64,
    /// What keeps the blob, by repository.
    pub referenced_by: Vec<BlobReferenceReport>,
    /// Whether the list is incomplete.
    pub truncated: bool,
}

/// What keeps a blob in one repository.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "BlobReference")]
pub struct BlobReferenceReport {
    /// Name of the repository.
    pub repository: String,
    /// `image`: an image lists the blob. `trash`: an image in the trash lists it. `upload`: a client has uploaded or
    /// mounted it recently, or its last image was removed recently.
    pub kind: OpenEnum<BlobReferenceKind>,
    /// Tags or digests of some of these images.
    pub images: Vec<String>,
    /// Number of further images.
    pub more: u64,
    /// Time at which the reference ends; `null` if it has no end.
    #[schemars(extend("format" = "date-time"))]
    pub until: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BlobReferenceKind {
    /// An image lists the blob.
    Image,
    /// An image in the trash lists the blob.
    Trash,
    /// A pin keeps the blob.
    Upload,
}

/// An image in the trash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TrashedImage {
    /// Name of the image, with its tag or digest.
    pub image: String,
    /// Time of the deletion.
    #[schemars(extend("format" = "date-time"))]
    pub deleted_at: String,
    /// Identity that deleted the image; empty if a rule did.
    pub by: String,
    /// The retention rule that deleted the image; `null` if a client did.
    pub rule: Option<String>,
    /// End of the restore window.
    #[schemars(extend("format" = "date-time"))]
    pub until: String,
    /// Name of a hold that keeps the image in the trash, also after the restore window; `null` if there is none.
    pub held_as: Option<String>,
}

/// What a restore or a purge applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TrashTarget {
    Image(ImageRef),
    /// The trash of all repositories below a prefix.
    Below(RepoPrefix),
}

/// Selects what is restored below a prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("example" = { "within_ms": 7200000, "by_rule": true }))]
pub struct RestoreRequest {
    /// Restores only what was deleted within this time, in milliseconds. Absent or `null`: everything.
    pub within_ms: Option<u64>,
    /// Restores only what retention rules have deleted.
    pub by_rule: bool,
    /// Only reports what would be restored.
    pub dry_run: bool,
}

/// Result of a restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Restore")]
pub struct RestoreReport {
    /// The restored images.
    pub restored: Vec<RestoredImage>,
    /// Images that could not be restored.
    pub failed: Vec<FailedRestore>,
    /// Whether nothing was changed.
    pub dry_run: bool,
}

/// A restored image.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RestoredImage {
    /// Name of the image, with its digest.
    pub image: String,
    /// The restored tags.
    pub tags: Vec<String>,
    /// Tags that point to another image by now, and were not changed.
    pub moved_tags: Vec<String>,
    /// Other tags of the image, which are still in the trash.
    #[serde(default)]
    pub deleted_tags: Vec<String>,
    /// Number of platforms, signatures and other attached manifests of the image.
    pub attached: u64,
}

/// An image that could not be restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FailedRestore {
    /// Name of the image, with its digest.
    pub image: String,
    /// The reason.
    pub reason: String,
}

/// A request to remove images permanently.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("example" = { "reason": "token in layer 3" }))]
pub struct PurgeRequest {
    /// Reason for the purge, for the log and the audit log.
    pub reason: String,
    /// The same as the parameter. Version 0.3 refuses this field, but ignores the parameter and purges.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

/// Result of a purge.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Purge")]
pub struct PurgeReport {
    /// Digest of the image; `null` for the trash below a prefix.
    #[schemars(with = "Option<String>")]
    pub digest: Option<Digest>,
    /// Number of removed images.
    pub images: u64,
    /// Number of sites that follow this prefix. They take the change over at their next contact.
    #[serde(default)]
    pub sites: usize,
    /// Whether this cluster does not have the digest, so that the purge is only an order to its sites. Then `done` is false,
    /// because the cluster cannot check the digest, and a repetition gets 404.
    #[serde(default)]
    pub sites_only: bool,
    /// Number of removed blobs.
    pub freed_blobs: u64,
    /// Total size of their copies on all nodes in bytes.
    pub freed_bytes: u64,
    /// Blobs of the image that stay, because other images reference them. Empty for the trash below a prefix.
    pub shared: Vec<SharedBlob>,
    /// Copies of the image in other repositories, or in their trash.
    #[serde(default)]
    pub remaining: RemainingCopies,
    /// Files of removed blobs that nodes have not deleted yet.
    pub pending_files: Vec<PendingFiles>,
    /// Nodes whose databases may still have bytes of the removed manifests. Empty for the trash below a prefix.
    pub pending_metadata: Vec<String>,
    /// Regions whose bucket may keep versions or soft-deleted copies of the blobs, which the nodes cannot see.
    #[serde(default)]
    pub unverified_regions: Vec<String>,
    /// Whether no node has a byte of the removed blobs and manifests. If not, repeat the request.
    pub done: bool,
    /// Whether the counts are those of a dry run. Then `done` is false.
    #[serde(default)]
    pub dry_run: bool,
}

/// A blob that stays after a purge.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SharedBlob {
    /// Digest of the blob.
    #[schemars(with = "String")]
    pub digest: Digest,
    /// What keeps the blob, by repository. Lacks the repositories that the client may not read.
    pub referenced_by: Vec<BlobReferenceReport>,
}

/// A request to protect images from deletion.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("example" = { "name": "prod-eu", "images": ["v2.4.1"], "for_ms": 604800000 }))]
pub struct HoldRequest {
    /// Name of the hold. A hold with this name on the same image is changed.
    pub name: String,
    /// Tags or digests of the images.
    pub images: Vec<String>,
    /// Length of the hold in milliseconds. `null`: until a client ends it. Absent: an existing hold keeps its end, and a
    /// new one lasts until a client ends it.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<u64>")]
    pub for_ms: Option<Option<u64>>,
    /// Reason for the hold. Absent or empty: an existing hold keeps its reason.
    #[serde(default)]
    pub reason: String,
}

/// Distinguishes `null` from an absent field.
fn present<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<Option<u64>>, D::Error> {
    Option::<u64>::deserialize(deserializer).map(Some)
}

/// Holds on images.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Holds")]
pub struct HoldsReport {
    /// The holds, by repository, digest of the image, and name.
    pub holds: Vec<ActiveHold>,
    /// Value of `after` for the next page; `null` if this is the last one.
    pub next: Option<String>,
}

impl HoldsReport {
    /// The value of `after` with which a page begins at the holds of an image, which is named with its digest.
    #[must_use]
    pub fn start_of(image: &str) -> String {
        format!("{image}:")
    }
}

/// A hold on an image.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ActiveHold {
    /// Name of the image, with its digest.
    pub image: String,
    /// One of its tags; `null` if it has none.
    pub tag: Option<String>,
    /// Name of the hold.
    pub name: String,
    /// Reason for the hold; may be empty.
    pub reason: String,
    /// Identity that requested the hold.
    pub by: String,
    /// Time of the request.
    #[schemars(extend("format" = "date-time"))]
    pub held_at: String,
    /// End of the hold; `null` if only a client ends it.
    #[schemars(extend("format" = "date-time"))]
    pub until: Option<String>,
}

/// Result of a change of holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Hold")]
pub struct HoldReport {
    /// Name of the hold.
    pub name: String,
    /// Names of the images that are now held, or released.
    pub images: Vec<String>,
    /// Tags and digests in the request that the repository does not have.
    pub unknown: Vec<String>,
    /// Those of the unknown ones whose repository exists.
    #[serde(default)]
    pub missing: Vec<String>,
    /// Those of the unknown ones that belong to this registry, but that the client may not hold.
    #[serde(default)]
    pub denied: Vec<String>,
    /// Earliest end of the holds; `null` if only a client ends them, or if they have ended.
    #[schemars(extend("format" = "date-time"))]
    pub until: Option<String>,
}
