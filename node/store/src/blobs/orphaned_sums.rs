//! Checksum files without a blob file. A crash leaves them if it comes before the blob gets its name, or after the blob
//! was removed. Nothing else lists or reads them.

use super::forms::ENCRYPTED;
use super::layout;
use super::shared::BlobsContext;
use crate::error::StoreError;
use crate::files;
use portolan_meta::id::FileId;
use portolan_oci::Digest;
use std::collections::HashSet;

/// Removes such files from the folder of a digest if `is_removable` accepts their file id. It must refuse ids of this
/// start, which may create a checksum file before its blob. If the blob exists, even a temporary checksum file stays: a
/// thread that hashes the blob may be writing it.
pub(super) fn remove(
    shared: &BlobsContext,
    folder_digest: &Digest,
    is_removable: impl Fn(FileId) -> bool,
) -> Result<usize, StoreError> {
    let folder = shared.layout.folder(folder_digest);
    let names = files::names_in(&folder)?;
    let existing: HashSet<&str> = names.iter().map(|name| name.trim_end_matches(ENCRYPTED)).collect();
    let mut removed = 0;
    for name in &names {
        let Some(blob_name) = layout::file_of_sums(name).filter(|blob_name| !existing.contains(blob_name)) else {
            continue;
        };
        let Some((digest, file)) = layout::blob_in(blob_name, folder_digest.algorithm()) else { continue };
        // The listing is no consistent snapshot, so check for the blob itself.
        if is_removable(file) && shared.layout.find(&digest, file)?.is_none() {
            removed += usize::from(files::remove_file(&folder.join(name))?);
        }
    }
    Ok(removed)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use crate::blobs::{Blobs, PartKind, StoredFile};
    use crate::config::StoreConfig;
    use portolan_meta::id::FileId;
    use portolan_oci::{Algorithm, Digest};
    use std::path::{Path, PathBuf};
    use std::sync::Arc;
    use ulid::Ulid;

    fn open(dir: &Path) -> Arc<Blobs> {
        Blobs::open(dir, &StoreConfig { reserve_bytes: 0, ..StoreConfig::default() }).unwrap()
    }

    fn store(blobs: &Blobs, bytes: &[u8]) -> StoredFile {
        let mut part = blobs.parts(PartKind::Upload).create("store", Algorithm::Sha256, b"").unwrap();
        part.append(bytes).unwrap();
        part.seal(&Digest::sha256_of(bytes)).unwrap()
    }

    fn path_of(dir: &Path, digest: &Digest, file: FileId, suffix: &str) -> PathBuf {
        let hex = digest.hex();
        dir.join("blobs").join("sha256").join(&hex[..2]).join(format!("{hex}.{}{suffix}", Ulid(file.0)))
    }

    #[test]
    fn orphaned_checksum_files_of_earlier_starts_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let blobs = open(dir.path());
        // Only a blob of several chunks has a checksum file.
        let stored = store(&blobs, &[7; 300_000]);
        let digest = stored.digest;
        let (old, ahead) = (FileId(Ulid::from_parts(1, 1).0), FileId(Ulid::from_parts(u64::MAX >> 16, 1).0));
        let new = blobs.shared.file_ids.create();
        let create = |file, suffix| {
            let path = path_of(dir.path(), &digest, file, suffix);
            std::fs::write(&path, b"sums").unwrap();
            path
        };
        let orphans = [create(old, ".sum"), create(old, ".sum.tmp"), create(ahead, ".sum")];
        let remaining = [
            create(new, ".sum"),
            path_of(dir.path(), &digest, stored.file, ""),
            path_of(dir.path(), &digest, stored.file, ".sum"),
            create(stored.file, ".sum.tmp"),
            create(FileId(2), ""),
            create(FileId(2), ".sum"),
        ];
        let unrelated = dir.path().join("blobs/sha256").join(&digest.hex()[..2]).join("unrelated.sum");
        std::fs::write(&unrelated, b"?").unwrap();
        assert_eq!(blobs.remove_orphaned_sums(&digest).unwrap(), orphans.len());
        assert!(orphans.iter().all(|path| !path.exists()));
        assert!(remaining.iter().chain([&unrelated]).all(|path| path.exists()));
        assert_eq!(blobs.remove_orphaned_sums(&Digest::sha256_of(b"another folder, perhaps")).unwrap(), 0);
    }

    #[test]
    fn a_file_is_of_an_earlier_start_only_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let first = open(dir.path());
        let stored = store(&first, b"some bytes");
        assert!(!first.is_from_earlier_start(stored.file));
        let second = open(dir.path());
        assert!(second.is_from_earlier_start(stored.file));
        assert_eq!(second.size_of(&stored.digest, stored.file).unwrap(), Some(10));
        assert_eq!(second.size_of(&stored.digest, FileId(7)).unwrap(), None);
    }
}
