//! Describes the lasting failures of buckets and keys.

use crate::contents::ImageSearch;
use crate::layers::LowerLayers;
use portolan_consensus::StateView;
use portolan_meta::id::NodeId;
use portolan_replication::BlobFault;

/// The name of the warning, and of the failure in pings.
pub const BUCKET_FAILING: &str = "bucket_failing";
/// Number of rows that are read for the names of images. Pings ask several times a second.
const STEPS: usize = 64;
const IMAGES_NAMED: usize = 3;

/// Adds some of the affected images to the text of a failure.
pub(crate) fn describe(state: &StateView, BlobFault { text, blobs }: BlobFault) -> String {
    let mut search = ImageSearch::new(STEPS);
    let found = blobs.iter().flat_map(|blob| state.read(|view| search.of(view, blob, STEPS)).unwrap_or_default());
    let mut images: Vec<String> = found.map(|image| image.to_string()).collect();
    let has_more = images.len() > IMAGES_NAMED || search.is_truncated() || blobs.len() == BlobFault::MAX_BLOBS;
    images.truncate(IMAGES_NAMED);
    if images.is_empty() {
        return text;
    }
    format!("{text}; this affects {}{}", images.join(", "), if has_more { " and others" } else { "" })
}

impl LowerLayers {
    /// The operation of this node that keeps failing in a bucket, for pings.
    #[must_use]
    pub fn own_bucket_fault(&self) -> Option<String> {
        Some(describe(&self.consensus.local(), self.replication.buckets().fault()?))
    }

    /// The same for any node that answers.
    #[must_use]
    pub fn bucket_fault(&self, node: NodeId) -> Option<String> {
        if node == self.consensus.node() {
            return self.own_bucket_fault();
        }
        let progress = self.consensus.status().nodes.get(&node).filter(|progress| progress.answers)?.clone();
        progress.condition?.failures.remove(BUCKET_FAILING)
    }
}
