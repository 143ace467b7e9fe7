//! The blobs that only one node has.

use super::copies;
use portolan_consensus::StateView;
use portolan_meta::id::{NodeId, StoreId};
use portolan_meta::membership::members;
use portolan_meta::query;
use portolan_meta::row::{Location, MemberIntent};
use portolan_meta::view::ViewError;
use portolan_oci::Digest;
use portolan_registry_base::image::affected_images;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Maximum number of images in a report.
const IMAGES_NAMED: usize = 1_000;

/// Blobs without a copy on another node, and their images.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LastCopies {
    pub(crate) blobs: u64,
    pub(crate) images: Vec<String>,
    /// Whether `images` has all images of these blobs.
    pub(crate) all_named: bool,
}

impl LastCopies {
    /// Maximum number of blobs whose images are looked up.
    pub(crate) const BLOBS_NAMED: usize = 4_096;
    pub(crate) const NONE: Self = Self { blobs: 0, images: Vec::new(), all_named: true };

    /// Finds the blobs of repositories that no other node has. Copies on lost nodes do not count. Blocks.
    pub(crate) fn find(state: &StateView, node: NodeId) -> Result<Self, ViewError> {
        Self::in_stores(state, &[node.into()])
    }

    /// The same for stores that are lost together.
    pub(crate) fn in_stores(state: &StateView, stores: &[StoreId]) -> Result<Self, ViewError> {
        let lost = state.read(|view| members(view))?.into_iter().filter(|(_, row)| row.intent == MemberIntent::Lost);
        let all = state.read(query::stores)?.into_iter();
        let abandoned = all.filter(|(_, row)| row.bucket().is_some_and(|bucket| !bucket.has_objects()));
        let mut lost: BTreeSet<StoreId> =
            lost.map(|(id, _)| id.into()).chain(abandoned.map(|(store, _)| store)).collect();
        let (mut blobs, mut named) = (0, Vec::new());
        // A blob counts at the last of its stores.
        for &own in stores {
            lost.insert(own);
            copies::for_each_page(state, own, |view, page| {
                for copy in page {
                    let is_copy =
                        |other: &Location| !lost.contains(&other.store) && other.generation == copy.generation;
                    if query::locations(view, &copy.digest)?.iter().any(is_copy)
                        || query::repos_showing(view, &copy.digest, 1)?.is_empty()
                    {
                        continue;
                    }
                    blobs += 1;
                    if named.len() < Self::BLOBS_NAMED {
                        named.push(copy.digest);
                    }
                }
                Ok(true)
            })?;
        }
        Self::of(state, blobs, &named)
    }

    /// Names the images of a number of blobs, given the first ones. Blocks.
    pub(crate) fn of(state: &StateView, blobs: u64, named: &[Digest]) -> Result<Self, ViewError> {
        let (images, is_complete) = affected_images(state, named)?;
        let all_named = is_complete && named.len() as u64 == blobs && images.len() <= IMAGES_NAMED;
        Ok(Self { blobs, images: images.iter().take(IMAGES_NAMED).map(ToString::to_string).collect(), all_named })
    }
}
