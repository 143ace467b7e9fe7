//! The paths of blob files and parts.

use super::forms::{ENCRYPTED, in_any_form, is_encrypted};
use crate::error::StoreError;
use crate::files;
use parking_lot::Mutex;
use portolan_cipher::plain_size;
use portolan_meta::id::FileId;
use portolan_oci::{Algorithm, Digest};
use std::collections::{BTreeSet, HashSet};
use std::fs::Metadata;
use std::path::{Path, PathBuf};
use ulid::Ulid;

/// Suffix of checksum files.
const SUMS: &str = ".sum";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum PartKind {
    /// An upload of a client, in `uploads/`.
    Upload,
    /// A copy of a blob from another node, in `fetches/`.
    Fetch,
}

impl PartKind {
    pub(super) const ALL: [Self; 2] = [Self::Upload, Self::Fetch];
}

/// The paths below a data folder.
#[derive(Debug)]
pub(super) struct BlobLayout {
    root: PathBuf,
    /// Folders of blobs whose names are durable: at most 256 per algorithm.
    durable: Mutex<HashSet<PathBuf>>,
}

impl BlobLayout {
    /// Creates the folders that must exist before the first file.
    pub(super) fn create(root: &Path) -> Result<Self, StoreError> {
        for name in ["blobs", "uploads", "fetches", "quarantine"] {
            files::create_dir(&root.join(name))?;
        }
        for algorithm in Algorithm::ALL {
            files::create_dir(&root.join("blobs").join(algorithm.name()))?;
        }
        // A node also starts with a full disk. Then each folder is created with its first blob.
        let durable = create_prefix_folders(&root.join("blobs").join(Algorithm::Sha256.name()))
            .inspect_err(|error| tracing::warn!(%error, "cannot create the folders of all blobs yet"))
            .unwrap_or_default();
        files::sync_dir(&root.join("blobs"))?;
        files::sync_dir(root)?;
        Ok(Self { root: root.to_owned(), durable: Mutex::new(durable) })
    }

    /// Checks that the folder of each algorithm can be read.
    pub(super) fn check_readable(&self) -> Result<(), StoreError> {
        for algorithm in Algorithm::ALL {
            let folder = self.root.join("blobs").join(algorithm.name());
            files::first_name_in(&folder)?;
        }
        Ok(())
    }

    pub(super) fn folder(&self, digest: &Digest) -> PathBuf {
        self.root.join("blobs").join(digest.algorithm().name()).join(&digest.hex()[..2])
    }

    /// Returns the folder of a digest. It exists and is durable.
    pub(super) fn durable_folder(&self, digest: &Digest) -> Result<PathBuf, StoreError> {
        let folder = self.folder(digest);
        // Locked during the sync, so that no other thread uses the folder before it is durable.
        let mut durable = self.durable.lock();
        if !durable.contains(&folder) || !folder.is_dir() {
            create_prefix_folder(&folder)?;
            files::sync_dir(folder.parent().unwrap_or(&folder))?;
            durable.insert(folder.clone());
        }
        Ok(folder)
    }

    /// Returns the folders of many digests without duplicates. They exist and are durable, after one sync for all new
    /// ones of an algorithm.
    pub(super) fn durable_folders<'a>(
        &self,
        digests: impl Iterator<Item = &'a Digest>,
    ) -> Result<Vec<PathBuf>, StoreError> {
        let folders: BTreeSet<PathBuf> = digests.map(|digest| self.folder(digest)).collect();
        let mut durable = self.durable.lock();
        let new: Vec<&PathBuf> =
            folders.iter().filter(|folder| !durable.contains(*folder) || !folder.is_dir()).collect();
        let mut parents = BTreeSet::new();
        for folder in &new {
            create_prefix_folder(folder)?;
            parents.extend(folder.parent());
        }
        parents.into_iter().try_for_each(files::sync_dir)?;
        durable.extend(new.into_iter().cloned());
        Ok(folders.into_iter().collect())
    }

    /// Returns the path of the plain form of a blob file.
    pub(super) fn blob(&self, digest: &Digest, file: FileId) -> PathBuf {
        self.folder(digest).join(name(digest, file))
    }

    /// Returns the length of a blob and the metadata of its file; `None` if that does not exist.
    pub(super) fn find(&self, digest: &Digest, file: FileId) -> Result<Option<(u64, Metadata)>, StoreError> {
        let found = in_any_form(&self.blob(digest, file), |path| {
            let metadata = path.metadata().map_err(|source| files::io("reading the size of", path, source))?;
            Ok((if is_encrypted(path) { plain_size(metadata.len()).unwrap_or(0) } else { metadata.len() }, metadata))
        });
        if matches!(found, Err(StoreError::NotFound { .. })) { Ok(None) } else { found.map(Some) }
    }

    pub(super) fn sums(&self, digest: &Digest, file: FileId) -> PathBuf {
        self.folder(digest).join(name(digest, file) + SUMS)
    }

    pub(super) fn quarantine(&self) -> PathBuf {
        self.root.join("quarantine")
    }

    pub(super) fn quarantined(&self, digest: &Digest, file: FileId) -> PathBuf {
        self.quarantine().join(name(digest, file))
    }

    pub(super) fn parts(&self, kind: PartKind) -> PathBuf {
        self.root.join(match kind {
            PartKind::Upload => "uploads",
            PartKind::Fetch => "fetches",
        })
    }
}

/// Creates no parent: an empty one would hide that all blobs are missing.
fn create_prefix_folder(folder: &Path) -> Result<(), StoreError> {
    if folder.is_dir() {
        return Ok(());
    }
    std::fs::create_dir(folder).map_err(|source| files::io("creating", folder, source))
}

/// Creates the 256 folders of an algorithm with one sync. Otherwise each of the first blobs would wait for the sync of
/// its own folder.
fn create_prefix_folders(parent: &Path) -> Result<HashSet<PathBuf>, StoreError> {
    let folders: HashSet<PathBuf> = (0..=u8::MAX).map(|prefix| parent.join(format!("{prefix:02x}"))).collect();
    folders.iter().try_for_each(|folder| files::create_dir(folder))?;
    files::sync_dir(parent)?;
    Ok(folders)
}

fn name(digest: &Digest, file: FileId) -> String {
    format!("{}.{}", digest.hex(), Ulid(file.0))
}

/// Parses the file id in the name of a blob file of `digest`; `None` for other names.
pub(super) fn file_id_in(name: &str, digest: &Digest) -> Option<FileId> {
    let id = name.strip_prefix(&digest.hex())?.strip_prefix('.')?;
    parse_id(id)
}

fn parse_id(text: &str) -> Option<FileId> {
    Ulid::from_string(text.strip_suffix(ENCRYPTED).unwrap_or(text)).ok().map(|id| FileId(id.0))
}

/// Returns the name of the blob file to which a checksum file belongs, whether that is complete or temporary; `None`
/// for other names.
pub(super) fn file_of_sums(name: &str) -> Option<&str> {
    name.strip_suffix(".tmp").unwrap_or(name).strip_suffix(SUMS)
}

/// Parses the name of a blob file; `None` for other names.
pub(super) fn blob_in(name: &str, algorithm: Algorithm) -> Option<(Digest, FileId)> {
    let (hex, id) = name.split_once('.')?;
    let digest = format!("{}:{hex}", algorithm.name()).parse().ok()?;
    Some((digest, parse_id(id)?))
}
