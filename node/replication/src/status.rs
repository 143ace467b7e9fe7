//! The reports of this crate.

use portolan_meta::id::NodeId;
use portolan_oci::Digest;

/// The transfers of this node, and the missing copies of the cluster as this node sees them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicationStatus {
    /// Number of blobs that this node lacks and does not fetch yet.
    pub queue: usize,
    /// Their total length in bytes.
    pub queue_bytes: u64,
    /// Running transfers.
    pub in_flight: Vec<FetchStatus>,
    /// Number of finished files that wait for their committed location.
    pub unconfirmed: usize,
    /// Missing copies of each region.
    pub missing: Vec<RegionMissing>,
    /// Lag between all ordered pairs of regions.
    pub lags: Vec<RegionLag>,
    /// Whether `missing` and `lags` are incomplete: a scan is running, or more copies are missing than can be
    /// remembered.
    pub incomplete: bool,
}

/// A transfer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchStatus {
    /// Digest of the blob.
    pub digest: Digest,
    /// Length of the blob in bytes.
    pub size: u64,
    /// Number of received bytes.
    pub received: u64,
    /// The node that currently sends.
    pub from: Option<NodeId>,
    /// Number of pulls that read the transfer.
    pub readers: usize,
    /// Speed over the last few seconds.
    pub bytes_per_second: u64,
}

/// Missing copies in one region, according to placement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegionMissing {
    /// Name of the region.
    pub region: String,
    /// Number of missing copies.
    pub copies: u64,
    /// Their total length in bytes.
    pub bytes: u64,
}

/// The lag of one region behind another: blobs with a copy in `from` but none in `to`, although placement requires one
/// there.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RegionLag {
    /// The region with the copies.
    pub from: String,
    /// The region without them.
    pub to: String,
    /// Number of blobs.
    pub blobs: u64,
    /// Their total length in bytes.
    pub bytes: u64,
    /// Age of the oldest of these blobs in milliseconds, since its commit.
    pub age_ms: u64,
}

/// Blobs that the loss of one region would take now, and blobs that cannot be read now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exposure {
    /// Blobs that the loss of each region would take, in lexical order of the regions.
    pub regions: Vec<RegionExposure>,
    /// Blobs with copies in each region but none on a node that answers, in lexical order of the regions. They can be
    /// read again once such a region is back. A blob with copies in several regions is counted in each.
    pub unreachable: Vec<RegionExposure>,
    /// Number of these unreachable blobs, each counted once.
    pub unreachable_blobs: u64,
    /// Their total length in bytes.
    pub unreachable_bytes: u64,
    /// Whether these are all unreachable blobs: no scan is running or due, and all can be remembered.
    pub all_unreachable: bool,
    /// Number of blobs without any copy.
    pub damaged: u64,
    /// Whether there may be more blobs: a scan is running or due, or more are exposed than can be remembered.
    pub incomplete: bool,
}

/// Blobs that cannot be read now, at any node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UnreadableBlobs {
    /// Number of blobs without any copy.
    pub damaged: u64,
    /// Number of other blobs without a copy on a node that answers.
    pub unreachable: u64,
    /// Regions with copies of the latter.
    pub unreachable_regions: Vec<String>,
}

/// Blobs that depend on one region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegionExposure {
    /// Name of the region.
    pub region: String,
    /// Number of blobs.
    pub blobs: u64,
    /// Their total length in bytes.
    pub bytes: u64,
    /// Commit time of the oldest of them, in milliseconds of the cluster's clock; `None` if there are no blobs.
    pub oldest_at_ms: Option<u64>,
}

/// A lasting failure of a bucket or of a key at this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlobFault {
    pub text: String,
    /// Some of the blobs that cannot be read because of it.
    pub blobs: Vec<Digest>,
}

impl BlobFault {
    /// A list of this length may be incomplete.
    pub const MAX_BLOBS: usize = 8;

    pub(crate) fn new(text: String, mut blobs: Vec<Digest>) -> Self {
        blobs.sort();
        blobs.truncate(Self::MAX_BLOBS);
        Self { text, blobs }
    }
}
