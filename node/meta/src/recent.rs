//! The images of a repository by the time of their push, in which deltas find their bases. The rows of manifests are in
//! the order of their digests, so only a scan of all of them would find the latest.

use crate::codec::corrupt;
use crate::family::Family;
use crate::id::RepoId;
use crate::key;
use crate::level::{SUMMARY_ROWS, level};
use crate::query;
use crate::row::{ChildKind, ManifestPlace, ManifestRow};
use crate::view::{View, ViewError};

/// Size of the smallest layer that can be the base of a delta. Manifests without one, such as signatures, would only
/// displace the images.
const BASE_BYTES: u64 = 512 << 10;

/// Returns the key of a manifest in the index, if it belongs there.
///
/// # Errors
/// See [`ViewError`].
pub fn index_key(view: &dyn View, place: &ManifestPlace, row: &ManifestRow) -> Result<Option<Vec<u8>>, ViewError> {
    let has_base = row.children.iter().any(|child| child.kind == ChildKind::Blob && child.size >= BASE_BYTES);
    Ok((has_base && level(view)? >= SUMMARY_ROWS).then(|| key::recent_image(place, row.at_ms)))
}

/// Returns the latest images with a large layer, the newest first. Those that were pushed below level 5 are missing.
///
/// # Errors
/// See [`ViewError`].
pub fn images(view: &dyn View, repo: RepoId, limit: usize) -> Result<Vec<ManifestRow>, ViewError> {
    let prefix = key::recent_images(repo);
    let mut found = Vec::new();
    for (key, _) in view.scan(Family::Manifests, &prefix, None, limit)? {
        let digest = key::split_number(&key[prefix.len()..]).and_then(|(_, rest)| Some(key::split_digest(rest)?.0));
        let digest = digest.ok_or_else(|| corrupt(Family::Manifests, &key, "the key does not end in a digest"))?;
        found.extend(query::manifest_row(view, repo, &digest)?);
    }
    Ok(found)
}
