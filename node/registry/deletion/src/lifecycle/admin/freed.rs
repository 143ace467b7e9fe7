//! The size of what retention rules delete.

use crate::lifecycle::usage::BlobSample;
use bytes::Bytes;
use portolan_meta::family::Family;
use portolan_meta::key;
use portolan_meta::manifest_tree::for_each_group;
use portolan_meta::query;
use portolan_meta::row::{ChildKind, ManifestPlace};
use portolan_meta::view::{View, ViewError};
use portolan_oci::Digest;
use std::collections::HashMap;

/// Number of edges per read. A base layer may have a million.
const EDGES_PER_READ: usize = 1_024;

/// Finds the blobs that only deleted images reference.
#[derive(Default)]
pub(super) struct FreedBlobs {
    /// Number of deleted manifests that list a blob.
    blobs: BlobSample<usize>,
    /// Number of deleted indexes that list a platform of the current repository.
    platforms: HashMap<Digest, usize>,
    /// For each tagged manifest of the current repository, whether the rules delete all of its tags.
    loses_all_tags: HashMap<Digest, bool>,
}

impl FreedBlobs {
    /// Records the verdict for a tag of the current repository. Add its images only after all of its tags.
    pub(super) fn note_tag(&mut self, manifest: Digest, is_due: bool) {
        *self.loses_all_tags.entry(manifest).or_insert(true) &= is_due;
    }

    /// Returns the tagged manifests of the current repository whose tags are all due.
    pub(super) fn untagged_manifests(&self) -> Vec<Digest> {
        self.loses_all_tags.iter().filter(|(_, loses_all)| **loses_all).map(|(digest, _)| *digest).collect()
    }

    /// Adds an image that the rules of its repository delete, with the platforms that no other image needs.
    pub(super) fn add(&mut self, view: &dyn View, image: ManifestPlace) -> Result<(), ViewError> {
        let mut pending = vec![image];
        while let Some(place) = pending.pop() {
            let Some(row) = query::manifest_row(view, place.repo, &place.digest)? else { continue };
            let mut platforms = Vec::new();
            for_each_group(view, place.repo, &place.digest, row, |mut children| {
                // A manifest may list a child twice, but then it has only one edge.
                children.sort_by_key(|child| child.digest);
                children.dedup_by_key(|child| child.digest);
                for child in children {
                    if child.kind == ChildKind::Manifest {
                        platforms.push(child.digest);
                    } else if let Some(references) = self.blobs.entry(&child.digest) {
                        *references += 1;
                    }
                }
                true
            })?;
            for digest in platforms {
                let (platform, listed) = (ManifestPlace { digest, ..place }, self.platforms.entry(digest).or_default());
                *listed += 1;
                let indexes = key::edges_in(ChildKind::Manifest, &digest, place.repo);
                if has_edges(view, &indexes, *listed)? && self.loses_all_tags.get(&digest) != Some(&false) {
                    pending.push(platform);
                }
            }
        }
        Ok(())
    }

    /// Forgets the manifests before another repository.
    pub(super) fn end_repo(&mut self) {
        self.platforms.clear();
        self.loses_all_tags.clear();
    }

    /// Returns the total size of the blobs.
    pub(super) fn bytes(&self, view: &dyn View) -> Result<u64, ViewError> {
        let mut bytes = 0;
        for (digest, references) in self.blobs.iter() {
            if has_edges(view, &key::edges(ChildKind::Blob, digest), *references)? {
                bytes += query::blob(view, digest)?.map_or(0, |row| row.size);
            }
        }
        Ok(self.blobs.estimate(bytes))
    }
}

/// Whether there are as many edges with a prefix, and no more.
fn has_edges(view: &dyn View, prefix: &[u8], count: usize) -> Result<bool, ViewError> {
    let (mut found, mut after): (usize, Option<Bytes>) = (0, None);
    while found <= count {
        let limit = EDGES_PER_READ.min(count + 1 - found);
        let page = view.scan(Family::Edges, prefix, after.as_deref(), limit)?;
        found += page.len();
        if page.len() < limit {
            return Ok(found == count);
        }
        after = page.last().map(|(key, _)| key.clone());
    }
    Ok(false)
}
