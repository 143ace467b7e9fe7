//! Reads a page of manifests, with the first tag and the last pull of each.

use portolan_meta::codec::{decode, decode_name};
use portolan_meta::family::Family;
use portolan_meta::id::RepoId;
use portolan_meta::key;
use portolan_meta::manifest_tree::manifests_in;
use portolan_meta::row::{ManifestPlace, ManifestRow, ManifestUseRow};
use portolan_meta::view::{Row, View, ViewError};
use portolan_oci::{Digest, Tag};
use std::collections::VecDeque;

/// Number of tags per read.
const TAGS_PER_READ: usize = 256;

/// A manifest that is not in the trash.
pub(super) struct ListedManifest {
    pub(super) digest: Digest,
    pub(super) row: ManifestRow,
    /// Its first tag in lexical order.
    pub(super) tag: Option<Tag>,
    /// The last recorded pull or restore; 0 if none is known.
    pub(super) pulled_ms: u64,
}

/// Returns the next manifests of a repository, ordered by digest.
pub(super) fn manifest_page(
    view: &dyn View,
    repo: RepoId,
    after: Option<&Digest>,
    limit: usize,
) -> Result<Vec<ListedManifest>, ViewError> {
    let manifests = manifests_in(view, repo, after, limit)?;
    let keys: Vec<Vec<u8>> =
        manifests.iter().map(|(digest, _)| key::deletion::uses(&ManifestPlace { repo, digest: *digest })).collect();
    let uses = view.multi_get(Family::Manifests, &keys)?;
    let mut tags = TagCursor { repo, rows: VecDeque::new(), has_more: true };
    let mut page = Vec::with_capacity(manifests.len());
    for ((digest, row), (key, uses)) in manifests.into_iter().zip(keys.iter().zip(uses)) {
        let uses = uses.map(|bytes| decode::<ManifestUseRow>(Family::Manifests, key, &bytes)).transpose()?;
        let (tag, pulled_ms) = (tags.first_tag(view, &digest)?, uses.map_or(0, |uses| uses.pulled_ms));
        page.push(ListedManifest { digest, row, tag, pulled_ms });
    }
    Ok(page)
}

/// A position in the index from manifests to tags, which has the order of the manifests.
struct TagCursor {
    repo: RepoId,
    rows: VecDeque<Row>,
    has_more: bool,
}

impl TagCursor {
    /// Returns the first tag of a manifest that follows those of earlier calls.
    fn first_tag(&mut self, view: &dyn View, manifest: &Digest) -> Result<Option<Tag>, ViewError> {
        let prefix = key::tags_of_manifest(self.repo, manifest);
        while self.rows.front().is_some_and(|(key, _)| key[..] < prefix[..]) {
            self.rows.pop_front();
        }
        if self.rows.is_empty() && self.has_more {
            // Skips the remaining tags of earlier manifests, however many they are.
            self.rows = view.scan(Family::TagsByManifest, &key::tags(self.repo), Some(&prefix), TAGS_PER_READ)?.into();
            self.has_more = self.rows.len() == TAGS_PER_READ;
        }
        let Some((key, _)) = self.rows.front().filter(|(key, _)| key.starts_with(&prefix)) else { return Ok(None) };
        decode_name(Family::TagsByManifest, key, prefix.len()).map(Some)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{ManifestPlace, TAGS_PER_READ, manifest_page};
    use crate::lifecycle::usage::fixtures::{TestRegistry, digest};
    use portolan_meta::{deletion, query};

    #[test]
    fn a_page_agrees_with_the_reads_of_single_manifests() {
        let mut registry = TestRegistry::new();
        // The tags of this repository come first, and those of the last one last.
        registry.push("before", "0", &[], &["other"]);
        for image in 0..2 * TAGS_PER_READ {
            let tags = if image % 200 == 0 { TAGS_PER_READ + 1 } else { image % 3 };
            registry.push("app", &image.to_string(), &[], &[]);
            for tag in 0..tags {
                registry.push("app", &image.to_string(), &[], &[&format!("v{image}-{tag}")]);
            }
        }
        registry.push("after", "3", &[], &["other"]);
        registry.pull("app", "7");
        let view = &registry.state;
        let repo = query::repo(view, &"app".parse().unwrap()).unwrap().unwrap().id;
        let page = manifest_page(view, repo, None, usize::MAX).unwrap();
        assert_eq!(page.len(), 2 * TAGS_PER_READ);
        for manifest in &page {
            let first = query::tags_of(view, repo, &manifest.digest, 1).unwrap().pop().map(|(tag, _)| tag);
            let ages = deletion::ages(view, &ManifestPlace { repo, digest: manifest.digest }, &manifest.row).unwrap();
            assert_eq!((&manifest.tag, manifest.pulled_ms), (&first, ages.pulled_ms));
            assert_eq!(manifest.pulled_ms > 0, manifest.digest == digest("7"));
        }
    }
}
