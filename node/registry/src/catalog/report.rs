//! Requests and responses: search results, folders of repositories, tags, and the parts of an image.

use super::tag_order::{TagOrder, TagPosition};
use portolan_oci::{Digest, RepoName};
use portolan_registry_base::open_enum::OpenEnum;
use portolan_registry_gates::report::{QuarantineReport, SignatureState, SignaturesReport};
use portolan_registry_scanning::report::ScanSummary;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Repositories, tags and images that a search has found.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Search")]
pub struct SearchReport {
    /// Names of repositories: first those with exactly a name in the request, then those that begin with it.
    pub repositories: Vec<String>,
    /// Images that were found by their digest, then tags in the same order as the repositories.
    pub tags: Vec<FoundTag>,
    /// Whether there are more results, or the search ended before it had read all names.
    pub truncated: bool,
}

/// A tag or an image that a search has found.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FoundTag {
    /// Name of the repository.
    pub repository: String,
    /// The tag; `null` for an image without a tag, which was found by its digest.
    pub tag: Option<String>,
    /// Digest of the image.
    #[schemars(with = "String")]
    pub digest: Digest,
    /// Artifact type; `null` for a container image.
    pub artifact_type: Option<String>,
    /// Time of the last change of the tag, or of the push of an image without a tag, by the cluster's clock, in UTC, in
    /// the format of RFC 3339.
    #[schemars(extend("format" = "date-time"))]
    pub pushed_at: String,
}

/// The folders directly below a prefix. A repository is a folder, too.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Folders")]
pub struct FoldersReport {
    /// The requested prefix. The empty prefix covers all repositories.
    pub prefix: String,
    /// The folders with an image that the client may read, in lexical order.
    pub folders: Vec<FolderSummary>,
    /// Value of the parameter `after` for the next page; `null` on the last page.
    pub next: Option<String>,
}

/// A page of the images that have no tag.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Untagged")]
pub struct UntaggedReport {
    /// Name of the repository.
    pub repository: String,
    /// In the order of their digests. Platforms, signatures and SBOMs of other images are not listed.
    pub images: Vec<UntaggedImage>,
    /// Value of the parameter `after` for the next page; `null` on the last page. An earlier page may be empty.
    #[schemars(with = "Option<String>")]
    pub next: Option<Digest>,
}

/// An image without a tag.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UntaggedImage {
    /// Digest of its manifest.
    #[schemars(with = "String")]
    pub digest: Digest,
    /// Type of an artifact; `null` for a container image.
    pub artifact_type: Option<String>,
    /// Size of all its blobs in bytes.
    pub bytes: u64,
    /// Time of its push (RFC 3339).
    pub pushed_at: String,
    /// Time of its last recorded pull (RFC 3339); `null` if none is known.
    pub pulled_at: Option<String>,
}

/// A folder of repositories.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Folder")]
pub struct FolderSummary {
    /// The whole name, such as `team/web`.
    pub name: String,
    /// Whether a repository has this name.
    pub is_repository: bool,
    /// Number of repositories below the folder, at most 1,000.
    pub below: u64,
}

/// A summary of the repositories that the client may read. Tags of signatures do not count.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Highlights")]
pub struct HighlightsReport {
    /// Number of repositories.
    pub repositories: u64,
    /// Number of their tags.
    pub tags: u64,
    /// Up to six tags that changed last, the latest first.
    pub pushes: Vec<RecentPush>,
    /// Number of repositories in which a tag has a critical finding. Exceptions hide none.
    pub critical_repositories: u64,
    /// Up to six of them, first the one in which such a tag changed last.
    pub critical: Vec<CriticalRepo>,
    /// When the count began; `null` without one.
    pub counted_at: Option<String>,
    /// Whether the node has no count yet, so that the numbers say nothing. Ask again.
    #[serde(default)]
    pub counting: bool,
}

/// A tag that changed recently.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RecentPush {
    /// Name of the repository.
    pub repository: String,
    /// The tag.
    pub tag: String,
    /// Total size of the blobs of its image in bytes.
    pub bytes: u64,
    /// Time of the change by the cluster's clock, in UTC, in the format of RFC 3339.
    #[schemars(extend("format" = "date-time"))]
    pub pushed_at: String,
    /// Identity that changed the tag.
    pub pushed_by: String,
    /// The copies in each region, as in the list of tags.
    pub regions: Vec<TagRegion>,
}

/// A repository with critical findings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CriticalRepo {
    /// Name of the repository.
    pub repository: String,
    /// Number of tags with a critical finding.
    pub tags: u64,
    /// The one that changed last.
    pub latest_tag: String,
}

/// The requested page of tags.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TagsQuery {
    /// The repository.
    pub repo: RepoName,
    /// Text that the tags contain, in upper or lower case.
    pub text: Option<String>,
    /// Manifest that the tags point to.
    pub digest: Option<Digest>,
    /// Maximum number of tags.
    pub n: usize,
    pub order: TagOrder,
    /// End of the previous page. Its tag need not exist any more.
    pub after: Option<TagPosition>,
}

/// Tags of a repository, without those of signatures.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Tags")]
pub struct TagsReport {
    /// Name of the repository.
    pub repository: String,
    /// Number of matching tags on all pages.
    pub total: u64,
    /// The tags of this page. By default the highest version first, then tags without a number in lexical order.
    pub tags: Vec<TagSummary>,
    /// Value of the parameter `after` for the next page; `null` on the last page.
    pub next: Option<String>,
}

/// A tag with its image.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Tag")]
pub struct TagSummary {
    /// The tag.
    pub tag: String,
    /// Digest of its manifest.
    #[schemars(with = "String")]
    pub digest: Digest,
    /// Artifact type; `null` for a container image.
    pub artifact_type: Option<String>,
    /// Platforms of the image, such as `linux/arm64/v8`. Empty also if this node could not read them in time.
    pub platforms: Vec<String>,
    /// Total size of the blobs in bytes, each counted once. Includes all platforms, signatures and SBOMs, unless the
    /// image has more than 4,096 manifests and blobs.
    pub bytes: u64,
    /// Time of the last change of the tag by the cluster's clock, in UTC, in the format of RFC 3339.
    #[schemars(extend("format" = "date-time"))]
    pub pushed_at: String,
    /// Identity that changed the tag.
    pub pushed_by: String,
    /// Time of the last known pull of the image, accurate to a day; `null` if none is known.
    #[schemars(extend("format" = "date-time"))]
    pub pulled_at: Option<String>,
    /// Number of signatures that refer to the manifest. Invalid ones count too.
    pub signatures: u64,
    /// `verified`: a signer verifies a signature. `unverified`: no signer verifies any of the signatures. `unknown`: a
    /// signature was not read in time. `unsigned`: there is none.
    #[serde(default)]
    pub signature_state: OpenEnum<SignatureState>,
    /// The signer of the newest verified signature; `null` if there is none.
    #[serde(default)]
    pub signer: Option<String>,
    /// Whether a quarantine refuses pulls of the manifest.
    #[serde(default)]
    pub quarantined: bool,
    /// The result of its vulnerability scan; `null` if there is none, and the cluster does not scan the repository.
    #[serde(default)]
    pub scan: Option<ScanSummary>,
    /// Number of other manifests that refer to it, such as SBOMs and attestations.
    pub attached: u64,
    /// The copies in each region that can store blobs. Empty if the image has too many manifests and blobs for this
    /// list.
    pub regions: Vec<TagRegion>,
}

/// The copies of an image in a region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TagRegion {
    /// Name of the region.
    pub region: String,
    /// Whether the region has the image. `complete`: all copies that the settings require. `arriving`: some copies are
    /// missing. `missing`: a blob has no copy in any region; push the image again. `streamed`: the settings require no
    /// copies, so that the region reads from another one.
    pub copies: OpenEnum<CopyState>,
}

/// See [`TagRegion::copies`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CopyState {
    /// The region has all required copies.
    Complete,
    /// Some required copies are missing.
    Arriving,
    /// A blob has no copy in any region.
    Missing,
    /// The region requires no copies.
    Streamed,
}

/// An image with its parts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ImageDetails {
    /// Name of the repository.
    pub repository: String,
    /// Digest of the manifest.
    #[schemars(with = "String")]
    pub digest: Digest,
    /// Media type of the manifest.
    pub media_type: String,
    /// Artifact type; `null` for a container image.
    pub artifact_type: Option<String>,
    /// Manifest that this one refers to; `null` if there is none.
    #[schemars(with = "Option<String>")]
    pub subject: Option<Digest>,
    /// Total size of the blobs in bytes, each counted once. Includes all platforms, signatures and SBOMs, unless the
    /// image has more than 4,096 manifests and blobs.
    pub bytes: u64,
    /// Time of the first push by the cluster's clock, in UTC, in the format of RFC 3339.
    #[schemars(extend("format" = "date-time"))]
    pub pushed_at: String,
    /// Time of the last known pull, accurate to a day; `null` if none is known.
    #[schemars(extend("format" = "date-time"))]
    pub pulled_at: Option<String>,
    /// The tags that point to the manifest, in lexical order.
    pub tags: Vec<String>,
    /// Annotations of the manifest.
    pub annotations: BTreeMap<String, String>,
    /// The platforms of an index. Empty for an image of one platform, whose configuration names it.
    pub platforms: Vec<PlatformReport>,
    /// The layers in their order.
    pub layers: Vec<LayerReport>,
    /// Configuration of a container image; `null` for an index or another artifact, or if this node could not read it
    /// in time.
    pub config: Option<ConfigReport>,
    /// Signatures, SBOMs and other manifests that refer to this one.
    pub referrers: Vec<ReferrerReport>,
    /// The verdicts of its signatures and attestations.
    #[serde(default)]
    pub verification: Option<SignaturesReport>,
    /// The quarantine that refuses its pulls; `null` if there is none.
    #[serde(default)]
    pub quarantine: Option<QuarantineReport>,
    /// Whether one of the lists is incomplete.
    pub truncated: bool,
}

/// An image for one platform, which an index lists.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Platform")]
pub struct PlatformReport {
    /// Operating system and architecture, such as `linux/arm64/v8`.
    pub platform: String,
    /// Digest of the manifest.
    #[schemars(with = "String")]
    pub digest: Digest,
    /// Size of its blobs in bytes, according to the manifest; 0 if the repository does not have it.
    pub bytes: u64,
}

/// A layer of an image, or a file of another artifact.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Layer")]
pub struct LayerReport {
    /// Digest of the blob.
    #[schemars(with = "String")]
    pub digest: Digest,
    /// Media type of the blob.
    pub media_type: String,
    /// Size in bytes, according to the manifest.
    pub bytes: u64,
    /// Command that created the layer, according to the configuration; `null` if it is unknown.
    pub command: Option<String>,
    /// Name of the file in the annotation `org.opencontainers.image.title`.
    pub title: Option<String>,
    /// Name of the file in the annotation `org.cncf.model.filepath`.
    pub model_path: Option<String>,
}

impl LayerReport {
    /// The name of the file, if the layer is one.
    #[must_use]
    pub fn file_name(&self) -> Option<&str> {
        self.model_path.as_deref().or(self.title.as_deref())
    }
}

/// The texts for people in a Helm chart, a model or another artifact.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Documents")]
pub struct DocumentsReport {
    /// The README, and the values of a chart.
    pub documents: Vec<DocumentReport>,
    /// Why some may be missing; `null` if the list is complete.
    pub error: Option<String>,
}

/// A text file in an artifact.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Document")]
pub struct DocumentReport {
    /// Name of the file.
    pub name: String,
    /// Its first 64 KiB.
    pub text: String,
    /// Whether the file is longer.
    pub truncated: bool,
}

/// The configuration of a container image. The registry does not check its values.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ImageConfig")]
pub struct ConfigReport {
    /// Operating system and architecture, such as `linux/arm64/v8`; empty if they are unknown.
    pub platform: String,
    /// Time of the build, as the build tool wrote it; `null` if there is none.
    pub created_at: Option<String>,
    /// User that runs the command; `null` if there is none.
    pub user: Option<String>,
    /// The entry point with its arguments.
    pub entrypoint: Vec<String>,
    /// The default command, or the default arguments of the entry point.
    pub command: Vec<String>,
    /// Working directory; `null` if there is none.
    pub working_dir: Option<String>,
    /// Environment variables, as `NAME=value`.
    pub environment: Vec<String>,
    /// Ports that the image exposes, such as `8080/tcp`.
    pub ports: Vec<String>,
    /// Labels of the image.
    pub labels: BTreeMap<String, String>,
}

/// A manifest that refers to an image.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Referrer")]
pub struct ReferrerReport {
    /// Digest of the manifest.
    #[schemars(with = "String")]
    pub digest: Digest,
    /// Artifact type; `null` if there is none.
    pub artifact_type: Option<String>,
    /// Whether it claims to be a signature. The field `verification` of the image says whether it is valid.
    pub signature: bool,
    /// Tag that names the image, such as `sha256-….sig`, with which some clients attach signatures; else `null`.
    pub tag: Option<String>,
    /// Size of its blobs in bytes, according to the manifest.
    pub bytes: u64,
    /// Annotations of the manifest. Empty if they are very long.
    pub annotations: BTreeMap<String, String>,
}
