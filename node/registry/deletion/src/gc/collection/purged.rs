//! What a purge removes: an image with everything attached to it, and its blobs.

use portolan_meta::Overlay;
use portolan_meta::codec::encode;
use portolan_meta::deletion::{self, BlobReference, ManifestState, TrashEntry};
use portolan_meta::family::Family;
use portolan_meta::id::RepoId;
use portolan_meta::key;
use portolan_meta::manifest_tree;
use portolan_meta::query;
use portolan_meta::row::{ChildKind, HoldRow, ManifestPlace};
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, Reference};
use portolan_registry_base::contents::{ImageTooLarge, contents};
use portolan_registry_base::image::ImageRef;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of manifests and blobs of an image.
const MAX_CONTENTS: usize = 65_536;

/// Number of manifests per blob that are compared with a purged image. A blob with more is a common layer, and the
/// search finds each platform through its configuration too.
const COMPARED_PER_BLOB: usize = 1_000;

/// Blobs with their sizes in bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PurgedBlobs(BTreeMap<Digest, u64>);

impl PurgedBlobs {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn contains(&self, digest: &Digest) -> bool {
        self.0.contains_key(digest)
    }

    pub(super) fn size(&self, digest: &Digest) -> u64 {
        self.0.get(digest).copied().unwrap_or_default()
    }

    pub(super) fn digests(&self) -> Vec<Digest> {
        self.0.keys().copied().collect()
    }

    pub(super) fn sizes(&self) -> impl Iterator<Item = (Digest, u64)> {
        self.0.iter().map(|(digest, size)| (*digest, *size))
    }

    pub(super) fn extend(&mut self, others: &Self) {
        self.0.extend(&others.0);
    }

    pub(super) fn remove(&mut self, digest: &Digest) {
        self.0.remove(digest);
    }

    /// Finds the images, in all repositories, that have only these blobs. They are copies of the purged image or of its
    /// platforms.
    pub(super) fn images(&self, view: &dyn View) -> Result<Vec<Digest>, ViewError> {
        let mut compared = BTreeSet::new();
        let mut images = Vec::new();

        for blob in self.0.keys() {
            for reference in deletion::references(view, blob, COMPARED_PER_BLOB)? {
                if let BlobReference::Image { repo, digest } | BlobReference::Trash { repo, digest, .. } = reference
                    && compared.insert(digest)
                    && self.contains_image(view, &ManifestPlace { repo, digest })?
                {
                    images.push(digest);
                }
            }
        }
        Ok(images)
    }

    fn contains_image(&self, view: &dyn View, place: &ManifestPlace) -> Result<bool, ViewError> {
        let Some((_, row)) = deletion::stored_manifest(view, place)? else { return Ok(false) };
        if row.subject.is_some() {
            return Ok(false);
        }

        let mut listed = BTreeSet::new();
        manifest_tree::for_each_group(view, place.repo, &place.digest, row, |children| {
            listed.extend(children.into_iter().map(|child| child.digest));
            true
        })?;
        // Unrelated artifacts consist of the one blob `{}`, which most signatures have too.
        Ok(listed.len() > 1 && listed.iter().all(|digest| self.contains(digest)))
    }

    /// Adds a blob that the cluster has.
    fn add(&mut self, view: &dyn View, digest: Digest) -> Result<(), ViewError> {
        if let Some(row) = query::blob(view, &digest)? {
            self.0.insert(digest, row.size);
        }
        Ok(())
    }
}

impl FromIterator<(Digest, u64)> for PurgedBlobs {
    fn from_iter<T: IntoIterator<Item = (Digest, u64)>>(sizes: T) -> Self {
        Self(sizes.into_iter().collect())
    }
}

/// An image, active or in the trash.
#[derive(Debug)]
pub(super) struct PurgedImage {
    pub(super) repo: RepoId,
    pub(super) digest: Digest,
    /// The manifest of the image first, then its platforms and everything that refers to them.
    pub(super) manifests: Vec<Digest>,
    pub(super) blobs: PurgedBlobs,
    /// Whether clients can read the image.
    pub(super) is_active: bool,
    /// The hold that protects the image.
    pub(super) hold: Option<(String, HoldRow)>,
}

impl PurgedImage {
    /// Finds the image that a tag or a digest names, or named before its deletion.
    pub(super) fn find(view: &dyn View, image: &ImageRef) -> Result<Result<Option<Self>, ImageTooLarge>, ViewError> {
        let Some(repo) = query::repo(view, &image.repo)? else { return Ok(Ok(None)) };
        let current = match &image.reference {
            Reference::Tag(tag) => query::tag(view, &image.repo, tag)?.map(|row| row.digest),
            Reference::Digest(digest) => Some(*digest),
        };
        let digest = match current {
            Some(digest) => digest,
            None => match deletion::trashed_reference(view, &image.repo, &image.reference)? {
                Some(entry) => entry.manifest.digest,
                None => return Ok(Ok(None)),
            },
        };
        let place = ManifestPlace { repo: repo.id, digest };
        let Some((state, row)) = deletion::stored_manifest(view, &place)? else { return Ok(Ok(None)) };
        let hold = deletion::held(view, &place, &row)?;
        let is_active = state == ManifestState::Active;
        // An image in the trash has the contents that it would have after a restore.
        let mut restored = Overlay::new(view);
        if !is_active {
            restored.put(Family::Manifests, key::manifest(repo.id, &digest), encode(&row));
        }
        let found = match contents(&restored, &image.repo, &digest, MAX_CONTENTS)? {
            Ok(found) => found.unwrap_or_default(),
            Err(error) => return Ok(Err(error)),
        };
        let mut blobs = PurgedBlobs::default();
        for blob in found.blobs {
            blobs.add(view, blob)?;
        }
        Ok(Ok(Some(Self { repo: repo.id, digest, manifests: found.manifests, blobs, is_active, hold })))
    }
}

/// The blobs that the manifests among some entries of the trash list.
pub(super) fn blob_sizes(view: &dyn View, entries: &[TrashEntry]) -> Result<PurgedBlobs, ViewError> {
    let mut blobs = PurgedBlobs::default();
    for TrashEntry { manifest, .. } in entries.iter().filter(|entry| entry.tag.is_none()) {
        let Some((_, row)) = deletion::trashed(view, manifest)? else { continue };
        let mut listed = Vec::new();
        manifest_tree::for_each_group(view, manifest.repo, &manifest.digest, row, |children| {
            listed.extend(children.into_iter().filter(|child| child.kind == ChildKind::Blob));
            true
        })?;
        for child in listed {
            blobs.add(view, child.digest)?;
        }
    }
    Ok(blobs)
}
