//! Reads a backup back, and compares everything with its descriptions.

use super::archive::{ArchiveFrames, read_archive, read_blob_list};
use super::contents::StateContents;
use super::copier::{BlobCopier, BlobCopy};
use super::error::BackupError;
use super::progress::progress_bar;
use futures::{StreamExt, stream};
use indicatif::ProgressBar;
use portolan_backup::{
    BackupFile, BackupRecord, BackupTarget, BackupTargetError, FileReader, StoredBlob, blob_path, stored_backups,
    stored_log,
};
use portolan_oci::Digest;
use serde::Serialize;
use std::collections::HashSet;

/// Files that are read at the same time.
const CONCURRENT_READS: usize = 8;

/// The result of a verification.
#[derive(Debug, Default, Serialize)]
pub(super) struct VerificationReport {
    /// Number and size of the files.
    pub(super) files: u64,
    pub(super) bytes: u64,
    pub(super) damaged: Vec<DamagedFile>,
}

/// A file that does not match its description.
#[derive(Debug, Serialize)]
pub(super) struct DamagedFile {
    /// Path in the target.
    pub(super) path: String,
    /// The difference.
    pub(super) reason: String,
    /// Whether the file was replaced by a copy from the cluster.
    pub(super) replaced: bool,
}

/// Reads all files of a backup, and the log that follows it. Replaces damaged blobs if there is a copier. Also names
/// damaged descriptions of other backups.
///
/// # Errors
/// The target failed, or a file other than a blob is damaged.
pub(super) async fn verify_backup(
    target: &BackupTarget,
    backup: &BackupRecord,
    copier: Option<&BlobCopier>,
) -> Result<VerificationReport, BackupError> {
    let contents = read_contents(target, &backup.state).await?;
    let damaged = damaged_descriptions(stored_backups(target).await?.damaged);
    let mut report = VerificationReport { files: 1, bytes: backup.state.size, damaged };
    let mut blobs = match &backup.blobs {
        None => Vec::new(),
        Some(list) => {
            let blobs = read_blob_list(target, list).await?;
            report.damaged.extend(unlisted_blobs(&contents, &blobs, backup));
            (report.files, report.bytes) = (report.files + 1, report.bytes + list.size);
            blobs
        }
    };
    for record in stored_log(target, backup, None).await?.records {
        read_archive(target, &record.entries, |content| {
            ArchiveFrames::new(content).try_for_each(|frame| frame.map(drop))
        })
        .await?;
        (report.files, report.bytes) = (report.files + 1, report.bytes + record.entries.size);
        blobs.extend(record.blobs.into_iter().filter(|_| backup.blobs.is_some()));
    }
    blobs.sort_unstable_by_key(|blob| blob.digest);
    blobs.dedup_by_key(|blob| blob.digest);
    for (blob, reason) in damaged_blobs(target, &blobs).await? {
        let copy = match copier {
            // Whatever fails here, the report about the damage matters more.
            Some(copier) => copier.copy(&contents.wanted(&blob)).await.unwrap_or(BlobCopy::Unreachable),
            None => BlobCopy::Unreachable,
        };
        let (path, replaced) = (blob_path(&blob.digest), matches!(copy, BlobCopy::Stored(_)));
        report.damaged.push(DamagedFile { path, reason, replaced });
    }
    report.files += blobs.len() as u64;
    report.bytes += blobs.iter().map(|blob| blob.size).sum::<u64>();
    Ok(report)
}

/// Reads and evaluates a stored state.
///
/// # Errors
/// The state cannot be read, or is damaged.
async fn read_contents(target: &BackupTarget, state: &BackupFile) -> Result<StateContents, BackupError> {
    let read = read_archive(target, state, |content| {
        let mut contents = StateContents::default();
        for frame in ArchiveFrames::new(content) {
            contents.add(&frame?)?;
        }
        Ok(contents)
    });
    read.await
}

/// The descriptions that are damaged. Those of newer versions are not.
fn damaged_descriptions(errors: Vec<BackupTargetError>) -> Vec<DamagedFile> {
    let described = errors.into_iter().filter_map(|error| match error {
        BackupTargetError::Damaged { path, source, .. } => Some((path, source.to_string())),
        BackupTargetError::Unreadable { path, source, .. } => Some((path, format!("it cannot be read: {source}"))),
        _ => None,
    });
    described.map(|(path, reason)| DamagedFile { path, reason, replaced: false }).collect()
}

/// Blobs of images that are neither in the list nor known to be missing.
fn unlisted_blobs(contents: &StateContents, listed: &[StoredBlob], backup: &BackupRecord) -> Vec<DamagedFile> {
    let known = listed.iter().map(|blob| blob.digest).chain(backup.missing.iter().map(|blob| blob.digest));
    let known: HashSet<Digest> = known.collect();
    let unlisted = contents.blobs().filter(|blob| contents.has_image(&blob.digest) && !known.contains(&blob.digest));
    let damaged = |blob: StoredBlob| DamagedFile {
        path: blob_path(&blob.digest),
        reason: "the list of the backup lacks this blob".to_owned(),
        replaced: false,
    };
    unlisted.map(damaged).collect()
}

/// Reads all blobs, and returns the damaged ones with the reasons.
async fn damaged_blobs(target: &BackupTarget, blobs: &[StoredBlob]) -> Result<Vec<(StoredBlob, String)>, BackupError> {
    let progress = &progress_bar(blobs.iter().map(|blob| blob.size).sum());
    let reads = blobs.iter().map(|blob| async move { (*blob, read_blob(target, blob, progress).await) });
    let mut results = stream::iter(reads).buffer_unordered(CONCURRENT_READS);
    let mut damaged = Vec::new();
    while let Some((blob, result)) = results.next().await {
        match result {
            Ok(()) => {}
            Err(BackupTargetError::Defect { defect, .. }) => damaged.push((blob, defect.to_string())),
            Err(BackupTargetError::Unreadable { source, .. }) => {
                damaged.push((blob, format!("it cannot be read: {source}")));
            }
            Err(error) => return Err(error.into()),
        }
    }
    progress.finish_and_clear();
    Ok(damaged)
}

async fn read_blob(target: &BackupTarget, blob: &StoredBlob, progress: &ProgressBar) -> Result<(), BackupTargetError> {
    let file = BackupFile { path: blob_path(&blob.digest), size: blob.size, digest: blob.digest };
    let mut reader = FileReader::new(target, &file);
    while let Some(part) = reader.next().await? {
        progress.inc(part.len() as u64);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{
        BackupFile, BackupRecord, BackupTarget, Digest, StateContents, StoredBlob, damaged_descriptions,
        stored_backups, unlisted_blobs,
    };
    use portolan_backup::{FORMAT, MissingBlob, backup_format, backup_record_path};
    use portolan_meta::codec::encode;
    use portolan_meta::family::Family;
    use portolan_meta::id::RepoId;
    use portolan_meta::key;
    use portolan_meta::level::NEWEST;
    use portolan_meta::row::{BlobRow, BlobState, ChildKind};
    use portolan_meta_archive::ArchiveFrame;

    fn backup(missing: Vec<MissingBlob>) -> BackupRecord {
        let state = BackupFile { path: String::new(), size: 0, digest: Digest::sha256_of(b"") };
        BackupRecord {
            format: FORMAT,
            id: "a".to_owned(),
            version: String::new(),
            cluster_id: String::new(),
            epoch: 0,
            index: 7,
            at_ms: 7,
            state,
            blobs: None,
            missing,
        }
    }

    #[test]
    fn a_blob_of_an_image_has_to_be_listed_or_known_to_be_missing() {
        let [layer, image] = [&b"layer"[..], b"image"].map(Digest::sha256_of);
        let row = BlobRow { size: 5, state: BlobState::Live, generation: 1, at_ms: 0, sums: None };
        let mut contents = StateContents::default();
        for (family, key, value) in [
            (Family::Blobs, key::blob(&layer), encode(&row)),
            (Family::Edges, key::edge(ChildKind::Blob, &layer, RepoId(5), &image), encode(&())),
        ] {
            contents.add(&ArchiveFrame::Row { family, key: key.into(), value: value.into() }).unwrap();
        }
        let unlisted = |listed: &[StoredBlob], missing| unlisted_blobs(&contents, listed, &backup(missing)).len();
        assert_eq!(unlisted(&[], Vec::new()), 1);
        assert_eq!(unlisted(&[StoredBlob { digest: layer, size: 5 }], Vec::new()), 0);
        assert_eq!(unlisted(&[], vec![MissingBlob { digest: layer, image: "team/app:v1".to_owned() }]), 0);
    }

    #[tokio::test]
    async fn damaged_descriptions_of_other_backups_are_named() {
        let folder = tempfile::tempdir().unwrap();
        let target = BackupTarget::open(folder.path().to_str().unwrap(), Default::default()).unwrap();
        target.write_json(&backup_record_path("a"), &backup(Vec::new())).await.unwrap();
        let current = BackupRecord { format: backup_format(NEWEST), ..backup(Vec::new()) };
        target.write_json(&backup_record_path("c"), &current).await.unwrap();
        let newer = BackupRecord { format: backup_format(NEWEST + 1), ..backup(Vec::new()) };
        target.write_json(&backup_record_path("b"), &newer).await.unwrap();
        target.write_json(&backup_record_path("c"), &"no description").await.unwrap();
        let damaged = damaged_descriptions(stored_backups(&target).await.unwrap().damaged);
        let paths: Vec<&str> = damaged.iter().map(|file| file.path.as_str()).collect();
        assert_eq!(paths, ["backups/c/backup.json"]);
    }
}
