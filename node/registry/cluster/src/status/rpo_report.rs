//! The data that the loss of each region would destroy, that no node can read now, and that is already lost: as blobs
//! and as images.

use portolan_consensus::StateView;
use portolan_meta::view::ViewError;
use portolan_oci::Digest;
use portolan_registry_base::contents::{ImageName, ImageSearch};
use portolan_registry_base::image::{MANIFESTS_ABOVE, STEPS, affected_images};
use portolan_replication::{RegionExposure, Replication};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Maximum number of blobs per region whose images are looked up.
const BLOBS_NAMED: usize = 4_096;
/// Maximum number of images that the report names per region.
const IMAGES_NAMED: usize = 50;
/// Maximum number of lost blobs whose images are looked up, and of their images in the report.
const DAMAGED_NAMED: usize = 1_000;

/// Data that the loss of each region would destroy, as far as this node knows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Rpo")]
pub struct RpoReport {
    /// All regions that can store blobs, in lexical order, with the blobs that only they have.
    pub regions: Vec<RegionRpo>,
    /// Number of blobs that cannot be read now, because no node with a copy answers. They are lost only if these nodes
    /// are.
    pub unreachable_blobs: u64,
    /// Total size of these blobs in bytes.
    pub unreachable_bytes: u64,
    /// Silent regions with copies of the unreachable blobs, in lexical order. The blobs of a region are readable again
    /// when it is reachable. A blob with copies in several regions is in each of them.
    pub unreachable: Vec<RegionRpo>,
    /// Number of blobs without any copy.
    pub damaged_blobs: u64,
    /// Images that the lost blobs belong to. Push an image again to repair it.
    pub damaged: Vec<DamagedImage>,
    /// Whether `damaged` has all of these images.
    pub all_damaged_named: bool,
    /// Whether the report is known to be incomplete: the node has not examined all blobs since its start, or the number
    /// of such blobs exceeds its memory for them.
    pub incomplete: bool,
}

/// Blobs that depend on one region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RegionRpo {
    /// Name of the region.
    pub region: String,
    /// Number of blobs.
    pub blobs: u64,
    /// Total size in bytes.
    pub bytes: u64,
    /// Milliseconds since the oldest of these blobs was committed; `null` if there are none.
    pub oldest_ms: Option<u64>,
    /// Images that these blobs belong to, those with the oldest blobs first.
    pub images: Vec<String>,
    /// Number of further images; a lower bound if `all_named` is false.
    pub more_images: u64,
    /// Whether the report covers all images of all these blobs.
    pub all_named: bool,
}

/// An image that lacks a blob.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DamagedImage {
    /// The image: a repository with a tag, or with the digest of its manifest.
    pub image: String,
    /// Digest of the missing blob.
    #[schemars(with = "String")]
    pub digest: Digest,
}

impl RpoReport {
    /// Creates the report. `now_ms` is in milliseconds since the Unix epoch. Blocks, and takes long if many blobs
    /// depend on one region.
    pub fn read(replication: &Replication, view: &StateView, now_ms: u64) -> Result<Self, ViewError> {
        let exposure = replication.exposure();
        let rows = |rows: Vec<RegionExposure>, blobs: &dyn Fn(&str) -> Vec<Digest>| {
            let row = |row: RegionExposure| {
                let digests = if row.blobs > 0 { blobs(&row.region) } else { Vec::new() };
                region(view, row, &digests, now_ms)
            };
            rows.into_iter().map(row).collect::<Result<Vec<_>, _>>()
        };
        let regions = rows(exposure.regions, &|region| replication.only_in(region, BLOBS_NAMED))?;
        let silent = exposure.unreachable.into_iter().filter(|row| row.blobs > 0).collect();
        let unreachable = rows(silent, &|region| replication.unreachable_in(region, BLOBS_NAMED))?;
        let lost = if exposure.damaged > 0 { replication.damaged(DAMAGED_NAMED) } else { Vec::new() };
        let (damaged, all_named) = damaged(view, &lost)?;
        Ok(Self {
            regions,
            unreachable_blobs: exposure.unreachable_blobs,
            unreachable_bytes: exposure.unreachable_bytes,
            unreachable,
            damaged_blobs: exposure.damaged,
            damaged,
            all_damaged_named: all_named && lost.len() as u64 >= exposure.damaged,
            incomplete: exposure.incomplete,
        })
    }
}

fn region(view: &StateView, row: RegionExposure, blobs: &[Digest], now_ms: u64) -> Result<RegionRpo, ViewError> {
    let (images, all_named) = affected_images(view, blobs)?;
    let named = images.len().min(IMAGES_NAMED);
    Ok(RegionRpo {
        oldest_ms: row.oldest_at_ms.map(|at_ms| now_ms.saturating_sub(at_ms)),
        images: images[..named].iter().map(ImageName::to_string).collect(),
        more_images: (images.len() - named) as u64,
        all_named: all_named && blobs.len() as u64 >= row.blobs,
        region: row.region,
        blobs: row.blobs,
        bytes: row.bytes,
    })
}

/// The images of some lost blobs, with one entry per blob and image; and whether the list is complete.
fn damaged(view: &StateView, blobs: &[Digest]) -> Result<(Vec<DamagedImage>, bool), ViewError> {
    let (mut found, mut all_named, mut steps) = (Vec::new(), true, STEPS);
    for blob in blobs {
        let remaining = DAMAGED_NAMED - found.len();
        if remaining == 0 || steps == 0 {
            return Ok((found, false));
        }
        let mut images = ImageSearch::new(steps);
        let names = view.read(|view| images.of(view, blob, MANIFESTS_ABOVE))?;
        steps = images.steps();
        all_named &= names.len() <= remaining && !images.is_truncated();
        found.extend(names.iter().take(remaining).map(|name| DamagedImage { image: name.to_string(), digest: *blob }));
    }
    Ok((found, all_named))
}
