//! Removes blob files.

use super::forms::in_form;
use super::shared::BlobsContext;
use crate::error::StoreError;
use crate::files;
use portolan_meta::id::FileId;
use portolan_oci::Digest;
use tracing::error;

/// Removes a blob file and its checksum file. Returns whether the blob file existed. Not durable before the folder is
/// synced.
pub(super) fn unlink(shared: &BlobsContext, digest: &Digest, file: FileId) -> Result<bool, StoreError> {
    let (plain, _names) = (shared.layout.blob(digest, file), shared.forms.names.read());
    let existed = files::remove_file(&plain)? | files::remove_file(&in_form(plain, true))?;
    files::remove_file(&shared.layout.sums(digest, file))?;
    Ok(existed)
}

/// See [`super::Blobs::remove_many`].
pub(super) fn remove_many(shared: &BlobsContext, doomed: &[(FileId, Digest)]) -> Vec<FileId> {
    let (mut removed, mut errors) = (Vec::with_capacity(doomed.len()), Vec::new());
    for (file, digest) in doomed.iter().filter(|(file, _)| !shared.protected.contains(*file)) {
        match unlink(shared, digest, *file) {
            Ok(_) => removed.push(*file),
            Err(error) => errors.push(error),
        }
    }
    // One message: on a broken disk, every file fails.
    if let Some(error) = errors.first() {
        error!(files = errors.len(), %error, "cannot remove blob files; the node retries");
    }
    removed
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use crate::blobs::{Blobs, PartKind, WholeBlob};
    use crate::config::StoreConfig;
    use bytes::Bytes;
    use portolan_meta::id::FileId;
    use portolan_oci::{Algorithm, Digest};
    use std::fs;
    use std::path::Path;
    use std::sync::Arc;

    fn open(dir: &Path) -> Arc<Blobs> {
        Blobs::open(dir, &StoreConfig { reserve_bytes: 0, ..StoreConfig::default() }).unwrap()
    }

    #[test]
    fn a_file_that_cannot_be_removed_does_not_keep_the_others() {
        let dir = tempfile::tempdir().unwrap();
        let blobs = open(dir.path());
        let input = [b"one", b"two"]
            .map(|bytes| WholeBlob::check(Digest::sha256_of(bytes), Bytes::from_static(bytes)).unwrap());
        let stored = blobs.store_many(&input).unwrap();
        let doomed: Vec<(FileId, Digest)> = stored.iter().map(|file| (file.file, file.digest)).collect();
        let path = blobs.shared.layout.blob(&stored[0].digest, stored[0].file);
        fs::remove_file(&path).unwrap();
        fs::create_dir(&path).unwrap();
        assert_eq!(blobs.remove_many(&doomed), [stored[1].file]);
        fs::remove_dir(&path).unwrap();
        assert_eq!(blobs.remove_many(&doomed).len(), 2, "missing files count as removed");
        for digest in [stored[0].digest, stored[1].digest, Digest::sha256_of(b"a folder that does not exist")] {
            assert_eq!(blobs.files_of(&digest).unwrap(), []);
            blobs.sync_removals(&digest).unwrap();
        }
    }

    #[tokio::test]
    async fn the_file_of_an_upload_is_removed_only_after_the_upload_has_ended() {
        let dir = tempfile::tempdir().unwrap();
        let blobs = open(dir.path());
        let digest = Digest::sha256_of(b"layer");
        let mut part = blobs.parts(PartKind::Upload).create("upload", Algorithm::Sha256, b"").unwrap();
        part.append(b"layer").unwrap();
        let sealed = part.seal_async(digest).await.unwrap();
        let file = sealed.stored.file;
        assert!(blobs.is_protected(file));
        assert_eq!(blobs.remove_many(&[(file, digest)]), []);
        assert_eq!(blobs.files_of(&digest).unwrap(), [file]);
        drop(sealed);
        assert!(!blobs.is_protected(file));
        assert_eq!(blobs.remove_many(&[(file, digest)]), [file]);
        assert_eq!(blobs.files_of(&digest).unwrap(), []);
    }

    #[test]
    fn the_files_of_a_batch_of_uploads_are_protected_one_by_one() {
        let dir = tempfile::tempdir().unwrap();
        let blobs = open(dir.path());
        let input = [b"one", b"two", b"six"]
            .map(|bytes| WholeBlob::check(Digest::sha256_of(bytes), Bytes::from_static(bytes)).unwrap());
        let mut sealed = blobs.store_protected(&input).unwrap();
        let files: Vec<(FileId, Digest)> = sealed.iter().map(|file| (file.stored.file, file.stored.digest)).collect();
        assert_eq!(blobs.remove_many(&files), []);
        drop(sealed.remove(1));
        assert_eq!(blobs.remove_many(&files), [files[1].0]);
        drop(sealed);
        assert_eq!(blobs.remove_many(&files).len(), 3);
        let copies = blobs.store_many(&input).unwrap();
        assert!(
            copies.iter().all(|copy| !blobs.is_protected(copy.file)),
            "copies from other nodes must not be protected"
        );
    }
}
