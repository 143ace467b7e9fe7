//! Requests and reports about the storage of regions.

use portolan_registry_base::open_enum::OpenEnum;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum StorageKind {
    #[default]
    Disks,
    Bucket,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StorageState {
    Up,
    Down,
}

/// The storage of a region. If the region already has the bucket, absent options keep their values, and empty ones
/// return to their defaults.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StorageRequest {
    /// Where the region stores its blobs.
    pub kind: StorageKind,
    /// `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX` or `az://CONTAINER/PREFIX`.
    pub url: Option<String>,
    /// The keys as `NAME=value` lines; for `gs://`, the JSON key of a service account.
    pub credentials: Option<String>,
    /// Whether each node uses the credentials of its machine instead.
    #[serde(default)]
    pub machine_credentials: bool,
    /// Address of the server, instead of that of the provider. A new one needs the credentials again.
    pub endpoint: Option<String>,
    /// The provider's name for the region of the bucket.
    pub bucket_region: Option<String>,
    /// CA certificates in PEM, instead of those of the system.
    pub ca: Option<String>,
    /// Whether the nodes redirect downloads to the bucket.
    pub redirect: Option<bool>,
    /// Whether the name of an S3 bucket is a part of the host name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub virtual_hosted: Option<bool>,
    /// The server-side encryption that writes request: `AES256`, `aws:kms` or `aws:kms:dsse`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sse: Option<String>,
    /// Id or ARN of its KMS key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sse_kms_key: Option<String>,
    /// Take the prefix from another copy of this cluster, or from a store that the region has abandoned.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub take_over: bool,
    /// Move, or change the endpoint, although the server lacks the only copies of blobs.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accept_loss: bool,
    /// With `disks`: forget the buckets of the region that are down, or all if none is.
    #[serde(default)]
    pub abandon: bool,
    /// The field `abandoned` of a dry run. If the change would abandon other buckets, the response is 412.
    pub abandoned: Option<Vec<String>>,
}

/// The result of a change of the storage of a region.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct StorageChange {
    /// Whether the change was only checked.
    pub dry_run: bool,
    /// URL of the bucket; `null` for disks.
    pub url: Option<String>,
    /// Value for `If-Match`.
    pub revision: u64,
    /// URLs of the buckets that the cluster forgets.
    pub abandoned: Vec<String>,
    /// Number of blobs that have no other copy.
    pub lost_blobs: u64,
    /// Images with such blobs.
    pub lost_images: Vec<String>,
    /// Whether `lost_images` is complete.
    pub all_lost_named: bool,
    /// The protections that the change ends, and the checks that were not possible.
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// The storage of all regions.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Storage")]
pub struct StorageReport {
    /// The regions with a full node or a bucket, in lexical order.
    pub regions: Vec<RegionStorage>,
    /// Number of blobs in repositories that have no copy in any region.
    #[serde(default)]
    pub lost_blobs: u64,
    /// Some of the images with such blobs.
    #[serde(default)]
    pub lost_images: Vec<String>,
    /// When the count began; `null` without one.
    pub counted_at: Option<String>,
    /// Whether the node has no count yet, so that the numbers say nothing. Ask again.
    #[serde(default)]
    pub counting: bool,
}

/// The storage of one region. With many blobs, the counts may be minutes old.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct RegionStorage {
    /// Name of the region.
    pub region: String,
    /// Where the region stores new blobs.
    pub kind: OpenEnum<StorageKind>,
    /// URL of the bucket; `null` for disks.
    pub url: Option<String>,
    /// Address of its server; `null` for that of the provider.
    pub endpoint: Option<String>,
    /// The provider's name for the region of the bucket; `null` for the default.
    #[serde(default)]
    pub bucket_region: Option<String>,
    /// CA certificates of its server in PEM; `null` for those of the system.
    #[serde(default)]
    pub ca: Option<String>,
    /// Whether each node uses the credentials of its machine.
    #[serde(default)]
    pub machine_credentials: bool,
    /// Whether its name is a part of the host name.
    #[serde(default)]
    pub virtual_hosted: bool,
    /// The server-side encryption that writes request.
    pub sse: Option<String>,
    /// Its KMS key.
    pub sse_kms_key: Option<String>,
    /// Whether the nodes redirect downloads to it.
    pub redirect: bool,
    /// `down`: no node can use a bucket of the region, or no full node of the region answers.
    pub state: OpenEnum<StorageState>,
    /// Why at least one node cannot use a bucket, or the operation that keeps failing, with the answer of the server.
    pub error: Option<String>,
    /// Number of blobs in the buckets of the region.
    pub objects: u64,
    /// Their size.
    pub bucket_bytes: u64,
    /// Size of all recorded copies on the disks of the region.
    pub disk_bytes: u64,
    /// Size of the caches of the full nodes that answer; 0 without a bucket.
    pub cache_bytes: u64,
    /// Size of the blobs that a target in the region still lacks.
    pub moving_bytes: u64,
    /// Whether a move into or out of a bucket is in progress, or may be while the node is `counting`.
    pub moving: bool,
    /// URLs of the buckets that the region is leaving.
    pub leaving: Vec<String>,
    /// Number of blobs that have not left the previous store yet.
    pub remaining_blobs: u64,
    /// Their size.
    pub remaining_bytes: u64,
    /// Estimated time until they have; `null` if unknown.
    pub eta_ms: Option<u64>,
    /// Value for `If-Match`.
    pub revision: u64,
}
