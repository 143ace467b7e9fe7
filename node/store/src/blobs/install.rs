//! The last steps from a part to a blob, for both kinds of parts.

use super::data_file::DataFile;
use super::forms::in_form;
use super::part_folder::PartFolder;
use super::protection::{FileProtection, SealedFile};
use super::stored::StoredFile;
use super::sums::FileChunkSums;
use crate::error::StoreError;
use crate::files;
use portolan_oci::Digest;
use portolan_sabotage::Sabotage;
use std::path::Path;

/// Length in bytes up to which a blob gets its checksum file without a sync, as in [`super::batch`]. If a crash removes
/// it, hashing the blob again takes a few hundredths of a second.
const UNSYNCED_SUMS_BYTES: u64 = 32 << 20;

/// Turns the file of a part into a blob. Its bytes must have this digest. Makes the bytes durable, writes the checksum
/// file, renames the file, and syncs the folder. `is_synced`: all bytes of the part are durable already. Calls
/// `renamed` once the file no longer belongs to the part.
pub(super) fn install(
    folder: &PartFolder,
    data: &DataFile,
    is_synced: bool,
    digest: &Digest,
    sums: &FileChunkSums,
    renamed: impl FnOnce(),
) -> Result<SealedFile, StoreError> {
    if data.is_encrypted() {
        data.complete(digest, sums.size)?;
        folder.forget_syncs();
    }
    let unsynced = (!is_synced || data.is_encrypted()).then_some(data);
    let layout = &folder.shared.layout;
    let file = folder.shared.file_ids.create();
    // Before the file has its name, so that no other task finds it unprotected.
    let protection = FileProtection::new(&folder.shared.protected, file);
    let record = |error: &StoreError| folder.shared.health.record(error);
    let blob_folder = layout.durable_folder(digest).inspect_err(record)?;
    let sidecar = layout.sums(digest, file);
    if let Err(error) = make_durable(folder, unsynced, &sidecar, digest, sums).inspect_err(record) {
        files::remove_file(&sidecar)?;
        return Err(error);
    }
    let target = in_form(layout.blob(digest, file), data.is_encrypted());
    files::rename(&data.path, &target).inspect_err(record)?;
    renamed();
    folder.shared.forms.note_name(&target);
    // Sabotaged: a power loss may remove the name of the blob.
    if !portolan_sabotage::is(Sabotage::SkipFsync) {
        files::sync_dir(&blob_folder).inspect_err(record)?;
    }
    // No sync: if a crash restores the folder, it has no data, and the next start removes it.
    folder.release()?;
    folder.shared.recent.add(*digest, file);
    Ok(SealedFile::new(StoredFile { digest: *digest, size: sums.size, file, sums: sums.digest() }, protection))
}

/// Makes the bytes of a part durable, and writes its checksum file, which is durable too if the blob is long. A blob of
/// one chunk needs none (see [`super::reader`]).
fn make_durable(
    folder: &PartFolder,
    unsynced: Option<&DataFile>,
    sidecar: &Path,
    digest: &Digest,
    sums: &FileChunkSums,
) -> Result<(), StoreError> {
    let sync_data = |data: &DataFile| folder.sync_data(data, sums.size);
    if sums.size <= UNSYNCED_SUMS_BYTES {
        if !sums.is_one_chunk() {
            // First, because the disk may already be storing the data.
            files::create(sidecar, &sums.stored(&folder.shared.forms, digest)?)?;
        }
        return unsynced.map_or(Ok(()), sync_data);
    }
    let write_sums = || files::create_synced(sidecar, &sums.stored(&folder.shared.forms, digest)?);
    let Some(data) = unsynced else { return write_sums() };
    // Concurrent syncs share a flush of the disk.
    let (sums_written, data_synced) = std::thread::scope(|scope| {
        let writer = scope.spawn(write_sums);
        let data_synced = sync_data(data);
        (writer.join().unwrap_or(Err(StoreError::Closed { what: "the writer of the checksum file" })), data_synced)
    });
    data_synced.and(sums_written)
}
