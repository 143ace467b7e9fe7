//! The images that contain some blobs.

use crate::contents::{ImageName, ImageSearch};
use portolan_consensus::StateView;
use portolan_meta::view::ViewError;
use portolan_oci::Digest;
use std::collections::BTreeSet;

/// Maximum number of manifests that are examined for one blob.
pub const MANIFESTS_ABOVE: usize = 256;
/// Maximum number of manifests and rows that are read to find the images of several blobs.
pub const STEPS: usize = 16_384;

/// The images of some blobs, each once, in the order of the blobs; and whether the list is complete. Blocks.
pub fn affected_images(view: &StateView, blobs: &[Digest]) -> Result<(Vec<ImageName>, bool), ViewError> {
    let (mut seen, mut found) = (BTreeSet::new(), Vec::new());
    let mut images = ImageSearch::new(STEPS);
    for blob in blobs {
        if images.is_exhausted() {
            return Ok((found, false));
        }
        // One snapshot per blob, because a long-lived snapshot would hold back compaction.
        let names = view.read(|view| images.of(view, blob, MANIFESTS_ABOVE))?;
        found.extend(names.into_iter().filter(|name| seen.insert(name.clone())));
    }
    Ok((found, !images.is_truncated()))
}
