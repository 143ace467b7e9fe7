//! The contents of images, and the images that contain a blob.
//!
//! An image includes the child manifests of its index, and the signatures, SBOMs and attestations that refer to any of
//! its manifests. Replication status, waits and losses are reported for all of them together.

use portolan_meta::deletion::belongs_to_indexes;
use portolan_meta::manifest_tree;
use portolan_meta::query;
use portolan_meta::row::ChildKind;
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, RepoName, Tag};
use std::collections::BTreeSet;

mod search;

pub use search::{ImageName, ImageSearch};

/// Number of referrers per page.
const PAGE: usize = 256;

/// Number of hex digits of the digest in such a tag. The specification truncates longer digests.
const TAG_HEX_DIGITS: usize = 64;

/// The manifests and blobs of an image.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImageContents {
    /// Digests of the manifests; the image's own is the first.
    pub manifests: Vec<Digest>,
    /// Digests of the blobs, each once.
    pub blobs: Vec<Digest>,
}

/// Returns a manifest with everything that belongs to it: its child manifests, the manifests that refer to any of them,
/// and the blobs of all. Manifests refer by their subject or, from clients of older registries, by a tag that contains
/// the digest. Returns `None` if the repository lacks the manifest, and [`ImageTooLarge`] for more than `limit`
/// manifests and blobs.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn contents(
    view: &dyn View,
    name: &RepoName,
    root: &Digest,
    limit: usize,
) -> Result<Result<Option<ImageContents>, ImageTooLarge>, ViewError> {
    let Some(repo) = query::repo(view, name)? else { return Ok(Ok(None)) };
    if query::manifest_row(view, repo.id, root)?.is_none() {
        return Ok(Ok(None));
    }
    let mut found = ImageContents::default();
    let (mut seen, mut blobs) = (BTreeSet::from([*root]), BTreeSet::new());
    let mut pending = vec![*root];
    while let Some(digest) = pending.pop() {
        // The repository may lack a child, and a tag or referrer may be deleted.
        let Some(row) = query::manifest_row(view, repo.id, &digest)? else { continue };
        found.manifests.push(digest);
        let mut next = referring_manifests(view, name, &digest)?;
        manifest_tree::for_each_group(view, repo.id, &digest, row, |children| {
            for child in children {
                match child.kind {
                    ChildKind::Manifest => next.push(child.digest),
                    ChildKind::Blob if blobs.insert(child.digest) => found.blobs.push(child.digest),
                    ChildKind::Blob => {}
                }
            }
            found.blobs.len() + next.len() <= limit
        })?;
        pending.extend(next.into_iter().filter(|digest| seen.insert(*digest)));
        if found.manifests.len() + pending.len() + found.blobs.len() > limit {
            return Ok(Err(ImageTooLarge { limit }));
        }
    }
    Ok(Ok(Some(found)))
}

/// An image has more manifests and blobs than the limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ImageTooLarge {
    /// Maximum number of manifests and blobs.
    pub limit: usize,
}

/// Returns the manifests that refer to another one, and belong to it.
fn referring_manifests(view: &dyn View, name: &RepoName, digest: &Digest) -> Result<Vec<Digest>, ViewError> {
    let mut found = Vec::new();
    let mut after = None;
    loop {
        let page = query::referrers(view, name, digest, None, after.as_ref(), PAGE)?;
        for (referrer, row) in &page {
            if !belongs_to_indexes(view, row.artifact_type.as_deref())? {
                found.push(*referrer);
            }
        }
        after = page.last().map(|(referrer, _)| *referrer);
        if page.len() < PAGE {
            break;
        }
    }
    found.extend(referrers_by_tag(view, name, digest)?);
    Ok(found)
}

/// Returns the manifests of the tags `sha256-<hex>`, the fallback of the specification for referrers, and
/// `sha256-<hex>.<kind>` of cosign.
fn referrers_by_tag(view: &dyn View, name: &RepoName, digest: &Digest) -> Result<Vec<Digest>, ViewError> {
    let hex = digest.hex();
    let stem = format!("{}-{}", digest.algorithm().name(), &hex[..hex.len().min(TAG_HEX_DIGITS)]);
    let Ok(stem) = stem.parse::<Tag>() else { return Ok(Vec::new()) };
    let Some(repo) = query::repo(view, name)? else { return Ok(Vec::new()) };
    Ok(query::tags_with_stem(view, repo.id, &stem)?.into_iter().map(|(_, row)| row.digest).collect())
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests;
