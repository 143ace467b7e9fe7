//! Finds an image for each blob that a backup lacks.

use super::archive::{ArchiveFrames, read_archive};
use super::contents::{StateContents, split_edge};
use super::error::BackupError;
use portolan_backup::{BackupFile, BackupTarget, MissingBlob};
use portolan_meta::family::Family;
use portolan_meta::id::RepoId;
use portolan_meta::key::{split_digest, split_number};
use portolan_meta::row::ChildKind;
use portolan_meta_archive::ArchiveFrame;
use portolan_oci::Digest;
use std::collections::{BTreeMap, HashMap};

/// Number of passes over the state. The first one finds the manifests of the blobs. Each further one finds their tags,
/// or goes up from the manifest of a platform to its index.
const PASSES: usize = 4;

/// Names an image for each blob, by its tag if there is one. Reads the stored state again, because blobs are rarely
/// missing, and the tags of all images would need much memory.
///
/// # Errors
/// The state cannot be read.
pub(super) async fn name_images(
    target: &BackupTarget,
    state: &BackupFile,
    contents: &StateContents,
    missing: Vec<Digest>,
) -> Result<Vec<MissingBlob>, BackupError> {
    let mut search = TagSearch::new(missing);
    for _ in 0..PASSES {
        search = read_archive(target, state, move |content| {
            for frame in ArchiveFrames::new(content) {
                if let ArchiveFrame::Row { family, key, .. } = frame? {
                    search.add(family, &key);
                }
            }
            Ok(search)
        })
        .await?;
        if !search.go_up() {
            break;
        }
    }
    Ok(search.result(contents))
}

/// A manifest in a repository.
type ManifestKey = (RepoId, Digest);

/// What a pass has found about a manifest.
#[derive(Default)]
struct ParentManifest {
    tag: Option<String>,
    index: Option<Digest>,
}

/// Goes from blobs to the manifests above them, until these have tags.
struct TagSearch {
    /// The highest known manifest above each blob.
    blobs: BTreeMap<Digest, Option<ManifestKey>>,
    manifests: HashMap<ManifestKey, ParentManifest>,
}

impl TagSearch {
    fn new(missing: Vec<Digest>) -> Self {
        Self { blobs: missing.into_iter().map(|digest| (digest, None)).collect(), manifests: HashMap::new() }
    }

    /// Adds the key of a row.
    fn add(&mut self, family: Family, key: &[u8]) {
        if family == Family::TagsByManifest {
            if let Some((repo, rest)) = split_number(key)
                && let Some((digest, tag)) = split_digest(rest)
                && let Some(found) = self.manifests.get_mut(&(RepoId(repo), digest))
            {
                found.tag.get_or_insert_with(|| String::from_utf8_lossy(tag).into_owned());
            }
        } else if family == Family::Edges
            && let Some((kind, child, repo, parent)) = split_edge(key)
        {
            match kind {
                ChildKind::Blob => {
                    if let Some(manifest) = self.blobs.get_mut(&child) {
                        manifest.get_or_insert((repo, parent));
                    }
                }
                ChildKind::Manifest => {
                    if let Some(found) = self.manifests.get_mut(&(repo, child)) {
                        found.index.get_or_insert(parent);
                    }
                }
            }
        }
    }

    /// Ends a pass. Returns whether another one may find more tags.
    fn go_up(&mut self) -> bool {
        let mut has_new = false;
        for manifest in self.blobs.values_mut().flatten() {
            if let Some(ParentManifest { tag: None, index: Some(index) }) = self.manifests.get(manifest) {
                manifest.1 = *index;
            }
            self.manifests.entry(*manifest).or_insert_with(|| {
                has_new = true;
                ParentManifest::default()
            });
        }
        has_new
    }

    fn result(&self, contents: &StateContents) -> Vec<MissingBlob> {
        let image = |manifest: &ManifestKey| {
            let repo = contents.repo_name(manifest.0);
            match self.manifests.get(manifest).and_then(|found| found.tag.as_ref()) {
                Some(tag) => format!("{repo}:{tag}"),
                None => format!("{repo}@{}", manifest.1),
            }
        };
        let blobs = self.blobs.iter();
        blobs
            .map(|(digest, manifest)| MissingBlob {
                digest: *digest,
                image: manifest.as_ref().map(image).unwrap_or_default(),
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{ChildKind, Digest, Family, RepoId, TagSearch};
    use portolan_meta::key;

    #[test]
    fn a_blob_is_named_by_the_tag_of_its_image_or_of_the_index_above() {
        let [platform, alone, index, manifest] = [&b"a"[..], b"b", b"c", b"d"].map(Digest::sha256_of);
        let (repo, tag) = (RepoId(5), "v1".parse().expect("a tag"));
        let rows = [
            (Family::TagsByManifest, key::tag_of_manifest(repo, &index, &tag)),
            (Family::Edges, key::edge(ChildKind::Blob, &platform, repo, &manifest)),
            (Family::Edges, key::edge(ChildKind::Blob, &alone, repo, &alone)),
            (Family::Edges, key::edge(ChildKind::Manifest, &manifest, repo, &index)),
        ];
        let mut search = TagSearch::new(vec![platform, alone]);
        let mut passes = 0;
        loop {
            passes += 1;
            rows.iter().for_each(|(family, key)| search.add(*family, key));
            if !search.go_up() {
                break;
            }
        }
        assert_eq!(passes, 3, "one for the manifests, one for the index, one for its tag");
        let tag_above = |digest| {
            let manifest = search.blobs[&digest].expect("a manifest lists the blob");
            (manifest.1, search.manifests[&manifest].tag.as_deref())
        };
        assert_eq!((tag_above(platform), tag_above(alone)), ((index, Some("v1")), (alone, None)));
    }
}
