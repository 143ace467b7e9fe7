//! The last uses of images.

use super::trash::gc;
use crate::codec::read;
use crate::family::Family;
use crate::id::NodeId;
use crate::key;
use crate::query::nodes;
use crate::row::{ManifestPlace, ManifestRow, ManifestUseRow};
use crate::view::{View, ViewError};

/// Times of the last uses of an image, by the state's clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ImageAges {
    /// The last push, not before [`crate::row::GcRow::since_ms`].
    pub pushed_ms: u64,
    /// The last time that a tag stopped pointing to the image, not before [`crate::row::GcRow::since_ms`].
    pub untagged_ms: u64,
    /// The last recorded pull or restore; 0 if none is known.
    pub pulled_ms: u64,
    /// Time until which no rule deletes the image, because a client has restored it; else 0.
    pub protected_ms: u64,
}

/// Returns the last uses of an image. Unknown ones count from the time since which uses are recorded, so that no image
/// looks old right after the upgrade.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn ages(view: &dyn View, place: &ManifestPlace, row: &ManifestRow) -> Result<ImageAges, ViewError> {
    let since_ms = gc(view)?.since_ms;
    let uses: ManifestUseRow = read(view, Family::Manifests, &key::deletion::uses(place))?.unwrap_or_default();
    Ok(ImageAges {
        pushed_ms: row.at_ms.max(uses.pushed_ms).max(since_ms),
        untagged_ms: uses.untagged_ms.max(since_ms),
        pulled_ms: uses.pulled_ms,
        protected_ms: uses.protected_ms,
    })
}

/// Returns the time at which a client has last written a manifest.
///
/// [`ImageAges::pushed_ms`] also counts a lookup with a token for a push, because containerd does not write an image
/// that exists. But clients also look up the previous image of a tag, and the image to which they attach a file. That
/// may keep an image longer, but must not rank it above newer ones.
///
/// # Errors
/// See [`ages`].
pub fn written_ms(view: &dyn View, place: &ManifestPlace, row: &ManifestRow) -> Result<u64, ViewError> {
    let repeated_ms = match read(view, Family::Manifests, &key::deletion::written(place))? {
        Some(before_lookups_ms) => before_lookups_ms,
        None => {
            read::<ManifestUseRow>(view, Family::Manifests, &key::deletion::uses(place))?.unwrap_or_default().pushed_ms
        }
    };
    Ok(row.at_ms.max(repeated_ms))
}

/// Returns every node that has started, with the time until which it has reported its pulls; 0 if it has reported none.
///
/// # Errors
/// See [`ages`].
pub fn reported_pulls(view: &dyn View) -> Result<Vec<(NodeId, u64)>, ViewError> {
    let mut reported = Vec::new();
    for node in nodes(view)? {
        let until_ms = read(view, Family::Sys, &key::deletion::pull_report(node.id))?.unwrap_or_default();
        reported.push((node.id, until_ms));
    }
    Ok(reported)
}
