//! The report of an image: its durability in each region, and the running transfers.

use super::durability::ImageState;
use super::reference::ImageRef;
use super::transfers::RegionTransfers;
use portolan_oci::Digest;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Maximum number of lost blobs that a report names.
const MAX_LOST_LISTED: usize = 100;

/// An image in each region. It includes its child manifests and everything that refers to any of them: signatures,
/// SBOMs, attestations.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Image")]
pub struct ImageReport {
    /// Name of the repository.
    pub repository: String,
    /// The requested tag or digest.
    pub reference: String,
    /// Digest of the manifest that the reference named at the time of the request.
    #[schemars(with = "String")]
    pub digest: Digest,
    /// Number of manifests of the image. They are on every node.
    #[schemars(range(min = 1))]
    pub manifests: u64,
    /// Number of blobs of the image.
    pub blobs: u64,
    /// Total size of the blobs in bytes, each counted once.
    pub bytes: u64,
    /// Whether the image is durable in all regions that the settings require, or in all requested regions.
    pub done: bool,
    /// Number of blobs without any copy. Push them again to repair the image.
    pub lost_blobs: u64,
    /// Digests of some of these blobs.
    #[schemars(with = "Vec<String>")]
    pub lost: Vec<Digest>,
    /// All regions that can store blobs, in lexical order.
    pub regions: Vec<ImageRegion>,
}

/// An image in one region. Sizes count each copy that the settings require.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ImageRegion {
    /// Name of the region.
    pub region: String,
    /// Copies of each blob that the settings require here, at most one per node. 0: none.
    pub copies: u32,
    /// Whether the region has all required copies, or one copy if it was requested and the settings require none.
    pub done: bool,
    /// Number of blobs with all required copies durable here; with one copy if none is required.
    pub blobs: u64,
    /// Total size of the durable copies in bytes, up to the required number; up to one copy of each blob if none is
    /// required.
    pub bytes: u64,
    /// Total size of the missing copies in bytes.
    pub missing_bytes: u64,
    /// Bytes of the missing copies that have arrived in active transfers.
    pub received_bytes: u64,
    /// Transfer rate in bytes per second; 0 if no transfer is active.
    pub bytes_per_second: u64,
    /// Estimated time to completion in milliseconds; `null` if nothing is missing or nothing arrives.
    pub eta_ms: Option<u64>,
    /// Names of the nodes that the region currently reads from.
    pub sources: Vec<String>,
}

impl ImageReport {
    pub(crate) fn new(
        image: &ImageRef,
        digest: Digest,
        state: &ImageState,
        arriving: &BTreeMap<String, RegionTransfers>,
    ) -> Self {
        let lost = || state.blobs.iter().filter(|blob| blob.lost);
        let none = RegionTransfers::default();
        let regions = state.regions.iter().map(|region| {
            let transfers = arriving.get(&region.name).unwrap_or(&none);
            let received_bytes = transfers.received_bytes.min(region.missing_bytes);
            let rest = region.missing_bytes - received_bytes;
            let eta_ms = (rest > 0 && transfers.bytes_per_second > 0).then(|| {
                u64::try_from(u128::from(rest) * 1_000 / u128::from(transfers.bytes_per_second)).unwrap_or(u64::MAX)
            });
            ImageRegion {
                region: region.name.clone(),
                copies: region.copies,
                done: region.pending.is_empty(),
                blobs: region.blobs,
                bytes: region.bytes,
                missing_bytes: region.missing_bytes,
                received_bytes,
                bytes_per_second: transfers.bytes_per_second,
                eta_ms,
                sources: transfers.sources.iter().cloned().collect(),
            }
        });
        Self {
            repository: image.repo.to_string(),
            reference: image.reference.to_string(),
            digest,
            manifests: state.manifests,
            blobs: state.blobs.len() as u64,
            bytes: state.blobs.iter().map(|blob| blob.size).sum(),
            done: state.is_done(),
            lost_blobs: lost().count() as u64,
            lost: lost().take(MAX_LOST_LISTED).map(|blob| blob.digest).collect(),
            regions: regions.collect(),
        }
    }
}
