//! Finds images by a digest alone, in all repositories.

use portolan_meta::deletion::BlobReference;
use portolan_meta::id::RepoId;
use portolan_meta::manifest_tree::manifests_in;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::row::{ChildKind, ManifestPlace};
use portolan_meta::view::{View, ViewError};
use portolan_meta::{deletion, query};
use portolan_oci::{Digest, RepoName};
use portolan_registry_base::error::{DeletionError, RegistryError};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of images that one search finds. The digest of a common layer would select far more.
const MAX_IMAGES: usize = 50_000;

#[derive(Debug, Default)]
pub(super) struct DigestMatches {
    pub(super) images: Vec<(RepoName, Vec<Digest>)>,
    /// The digests that have an image.
    pub(super) known: BTreeSet<Digest>,
}

/// Finds the manifests that have one of these digests or list such a blob, and the indexes above them. Includes the
/// trash.
pub(super) fn find_everywhere(
    view: &dyn View,
    digests: &BTreeSet<Digest>,
    is_permitted: impl Fn(&RepoName) -> Result<bool, RegistryError>,
) -> Result<DigestMatches, RegistryError> {
    // Each manifest comes with the digest that has led to it.
    let (mut by_blob, mut count) = (BTreeMap::<RepoId, Vec<(Digest, Digest)>>::new(), 0);
    for blob in digests {
        for reference in deletion::references(view, blob, MAX_IMAGES + 1)? {
            if let BlobReference::Image { repo, digest } | BlobReference::Trash { repo, digest, .. } = reference {
                by_blob.entry(repo).or_default().push((*blob, digest));
                count_image(&mut count)?;
            }
        }
    }
    let (mut found, mut count) = (DigestMatches::default(), 0);
    for repo in deletion::all_repos_below(view, &RepoPrefix::default(), None) {
        let (name, row) = repo?;
        if !is_permitted(&name)? {
            continue;
        }
        let (mut open, mut images) = (by_blob.remove(&row.id).unwrap_or_default(), BTreeSet::new());
        open.extend(stored_in(view, row.id, digests)?.into_iter().map(|digest| (digest, digest)));
        while let Some((wanted, manifest)) = open.pop() {
            found.known.insert(wanted);
            if images.insert(manifest) {
                count_image(&mut count)?;
                // The tag that a deployment names is that of the index.
                let indexes = query::parents(view, ChildKind::Manifest, &manifest, row.id, MAX_IMAGES + 1)?;
                open.extend(indexes.into_iter().map(|index| (wanted, index)));
            }
        }
        if !images.is_empty() {
            found.images.push((name, images.into_iter().collect()));
        }
    }
    Ok(found)
}

fn count_image(count: &mut usize) -> Result<(), DeletionError> {
    *count += 1;
    if *count <= MAX_IMAGES {
        return Ok(());
    }
    let reason = format!("the digests select more than {MAX_IMAGES} images; give fewer, and none of a layer");
    Err(DeletionError::Invalid { what: "images", reason })
}

/// Those of the manifests that a repository has. Most repositories have fewer manifests than a list has digests.
fn stored_in(view: &dyn View, repo: RepoId, digests: &BTreeSet<Digest>) -> Result<Vec<Digest>, ViewError> {
    let current = manifests_in(view, repo, None, digests.len())?.into_iter().map(|(digest, _)| digest);
    let trash = deletion::trash_of(view, repo, None, digests.len())?.into_iter().map(|entry| entry.manifest.digest);
    let mut found: Vec<Digest> = current.chain(trash).collect();
    if found.len() < digests.len() {
        found.retain(|digest| digests.contains(digest));
        return Ok(found);
    }
    found.clear();
    for digest in digests {
        found.extend(deletion::stored_manifest(view, &ManifestPlace { repo, digest: *digest })?.map(|_| *digest));
    }
    Ok(found)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{BTreeSet, find_everywhere};
    use crate::lifecycle::usage::fixtures::{TestRegistry, digest};

    #[test]
    fn a_digest_finds_its_images_and_their_indexes_in_all_permitted_repositories() {
        let mut registry = TestRegistry::new();
        for repo in ["deleted", "prod", "secret"] {
            registry.push(repo, "app", &[("config", 1)], &["v1"]);
        }
        registry.push_index("prod", "index", &["app"], &["all"]);
        registry.push("secret", "hidden", &[], &["v2"]);
        registry.push("prod", "unused", &[], &["v2"]);
        registry.delete("deleted", "app");
        let digests = |names: &[&str]| names.iter().map(|name| digest(name)).collect::<BTreeSet<_>>();
        for wanted in [&["app"][..], &["config", "hidden"], &["app", "hidden", "of", "other", "registries"]] {
            let found =
                find_everywhere(&registry.state, &digests(wanted), |repo| Ok(repo.as_str() != "secret")).unwrap();
            let images: Vec<_> =
                found.images.iter().map(|(repo, images)| (repo.as_str(), images.iter().copied().collect())).collect();
            assert_eq!(images, [("deleted", digests(&["app"])), ("prod", digests(&["app", "index"]))], "{wanted:?}");
            assert_eq!(found.known, digests(&wanted[..1]));
        }
    }
}
