//! Makes one backup: the state, the blobs that the target lacks, and at the end the record that makes it complete.

use super::archive::{ArchiveWriter, write_archive, write_blob_list};
use super::contents::StateContents;
use super::copier::BlobCopy;
use super::error::BackupError;
use super::follower::{LogFollower, LogMoment};
use super::images::name_images;
use super::progress::progress_bar;
use super::session::BackupSession;
use portolan_backup::{
    BackupFile, BackupRecord, ENCRYPTED_FORMAT, StoredBlob, StoredLog, backup_folder, backup_format,
    backup_record_path, mark_log_end, stored_backups, stored_log,
};
use portolan_cli::commands::formatting::now_ms;
use portolan_meta::level::KEYRING;
use portolan_meta_archive::ArchiveDecoder;
use portolan_oci::Digest;
use portolan_units::time::rfc3339;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::pending;
use std::time::{Duration, Instant};

/// A complete backup.
pub(super) struct CreatedBackup {
    pub(super) record: BackupRecord,
    pub(super) blobs: BackupBlobs,
    pub(super) took: Duration,
    pub(super) is_encrypted: bool,
    /// The credentials whose keys the backup lacks.
    pub(super) omitted_credentials: Vec<String>,
}

#[derive(Default)]
pub(super) struct BackupBlobs {
    /// Number and size of all blobs that the state needs and the target has.
    pub(super) count: u64,
    pub(super) bytes: u64,
    /// The same for those that this backup has copied.
    pub(super) new_count: u64,
    pub(super) new_bytes: u64,
    /// Blobs of images that the cluster could not return.
    missing: Vec<Digest>,
}

/// Makes a backup. Stores the log meanwhile, if it is followed.
///
/// # Errors
/// The cluster or the target failed, or the command has to stop. The next backup uses the blobs that were copied.
pub(super) async fn create_backup(
    session: &BackupSession,
    log: &mut LogFollower,
) -> Result<CreatedBackup, BackupError> {
    // Ids sort by time. Some systems refuse colons in the names of files.
    let id = rfc3339(now_ms()).replace(':', "");
    let began = Instant::now();
    let cluster = session.client.cluster().await?.data;
    if cluster.leader.is_none() {
        let node = session.client.server();
        eprintln!("portolan: {node} knows no leader, so the backup may lack the latest changes of the other nodes");
    }
    session.copier.begin(&cluster);
    if session.target.is_encrypted() {
        session.keys.store(&session.client, &session.target).await?;
    }
    let (state, contents) = store_state(session, &id).await?;
    let (Some(cluster), Some(index)) = (&contents.cluster, contents.index) else {
        return Err(BackupError::Truncated);
    };
    if cluster.cluster_id != session.cluster_id {
        let place = session.target.place().to_owned();
        let found = session.cluster_id.clone();
        return Err(BackupError::OtherCluster { place, found, cluster: cluster.cluster_id.clone() });
    }
    // The state may need keys that did not exist before it was read.
    let lacks_keys = contents.level >= KEYRING && !session.keys.store(&session.client, &session.target).await?;
    let moment = LogMoment { epoch: cluster.epoch, index, at_ms: contents.clock_ms };
    log.begin(moment);
    let (list, blobs) = if session.is_metadata_only {
        (None, BackupBlobs::default())
    } else {
        let blobs = store_blobs(session, &contents, log).await?;
        (Some(store_list(session, &id, &contents).await?), blobs)
    };
    // The node may have purged the entries during a long backup.
    log.begin(moment);
    let missing = if blobs.missing.is_empty() {
        Vec::new()
    } else {
        name_images(&session.target, &state, &contents, blobs.missing.clone()).await?
    };
    let record = BackupRecord {
        format: backup_format(contents.level),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        cluster_id: session.cluster_id.clone(),
        epoch: moment.epoch,
        index,
        at_ms: moment.at_ms,
        state,
        blobs: list,
        missing,
        id,
    };
    let mut stored = record.clone();
    if session.target.is_encrypted() {
        stored.format = stored.format.max(ENCRYPTED_FORMAT);
        stored.missing.iter_mut().for_each(|blob| blob.image.clear());
    }
    mark_log_end(&session.target, None).await?;
    session.target.write_record(&backup_record_path(&record.id), &stored).await?;

    let omitted_credentials = if lacks_keys { contents.credentials } else { Vec::new() };
    let is_encrypted = session.target.is_encrypted();
    Ok(CreatedBackup { record, blobs, took: began.elapsed(), is_encrypted, omitted_credentials })
}

/// Stores the state of the node, and evaluates it on the way.
async fn store_state(session: &BackupSession, id: &str) -> Result<(BackupFile, StateContents), BackupError> {
    let path = format!("{}/state.gz", backup_folder(id));
    let stored = write_archive(&session.target, path, async |archive: &mut ArchiveWriter| {
        let mut body = session.client.download(&session.export_path(None), 0).await?;
        let (mut decoder, mut contents) = (ArchiveDecoder::default(), StateContents::default());
        while let Some(piece) = body.next().await {
            let piece = piece.map_err(|error| session.client.connection_error(error))?;
            archive.write(&piece).await?;
            decoder.push(&piece);
            while let Some(frame) = decoder.next_frame()? {
                contents.add(&frame)?;
            }
        }
        // A response that was cut short has no end.
        if contents.index.is_some() { Ok(contents) } else { Err(BackupError::Truncated) }
    });
    stored.await
}

/// Copies the blobs that the target lacks.
async fn store_blobs(
    session: &BackupSession,
    contents: &StateContents,
    log: &mut LogFollower,
) -> Result<BackupBlobs, BackupError> {
    session.read_present().await?;
    let new: Vec<StoredBlob> = contents.blobs().filter(|blob| !session.has(blob)).collect();
    let progress = progress_bar(new.iter().map(|blob| blob.size).sum());
    let following = async {
        log.run(session).await;
        pending::<Infallible>().await
    };
    let copies = tokio::select! {
        copies = session.copy_all(new.iter().map(|blob| contents.wanted(blob)), &progress) => copies,
        never = following => match never {},
    };
    progress.finish_and_clear();
    let mut blobs = BackupBlobs::default();
    for (digest, copy) in copies? {
        match copy {
            BlobCopy::Stored(size) => {
                blobs.new_count += 1;
                blobs.new_bytes += size;
            }
            BlobCopy::Gone | BlobCopy::Unreachable if contents.has_image(&digest) => blobs.missing.push(digest),
            // An upload that was abandoned meanwhile.
            BlobCopy::Gone | BlobCopy::Unreachable => {}
        }
    }
    for blob in contents.blobs().filter(|blob| session.has(blob)) {
        blobs.count += 1;
        blobs.bytes += blob.size;
    }
    Ok(blobs)
}

/// Stores the list of the blobs that this backup and the log before it need.
async fn store_list(session: &BackupSession, id: &str, contents: &StateContents) -> Result<BackupFile, BackupError> {
    let mut listed: BTreeMap<Digest, u64> = contents.blobs().map(|blob| (blob.digest, blob.size)).collect();
    let previous = stored_backups(&session.target).await?.complete.into_iter().find(|backup| backup.blobs.is_some());
    if let Some(previous) = previous {
        let log = match stored_log(&session.target, &previous, None).await {
            // Without the new backup, the next one would find the same damage.
            Err(error) if error.is_damage() => {
                eprintln!("portolan: some changes since the previous backup are lost: {error}");
                StoredLog::default()
            }
            log => log?,
        };
        listed.extend(log.records.into_iter().flat_map(|record| record.blobs).map(|blob| (blob.digest, blob.size)));
    }
    let listed = listed.into_iter().map(|(digest, size)| StoredBlob { digest, size });
    let listed: Vec<StoredBlob> = listed.filter(|blob| session.has(blob)).collect();
    write_blob_list(&session.target, format!("{}/blobs.gz", backup_folder(id)), &listed).await
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{BackupRecord, BackupSession, StateContents, backup_record_path, store_list};
    use crate::commands::backup::keys::BackupKeys;
    use portolan_backup::{BackupTarget, FORMAT, log_path};
    use portolan_cli::client::NodeClient;
    use portolan_cli::fake_node::serve;
    use tokio_util::sync::CancellationToken;

    #[tokio::test]
    async fn damage_in_the_log_does_not_prevent_the_next_backup() {
        let address = serve(|_| (200, r#"{"cluster_id":"c","epoch":0,"term":1,"leader":1,"nodes":[]}"#.to_owned()));
        let folder = tempfile::tempdir().unwrap();
        let target = BackupTarget::open(folder.path().to_str().unwrap(), Default::default()).unwrap();
        let client = NodeClient::new(&address).unwrap();
        let session =
            BackupSession::open(client, target.clone(), (false, BackupKeys::Omitted), CancellationToken::new())
                .await
                .unwrap();
        let (contents, id) = (StateContents::default(), "a".to_owned());
        let list = store_list(&session, &id, &contents).await.unwrap();
        let previous = BackupRecord {
            format: FORMAT,
            version: String::new(),
            cluster_id: "c".to_owned(),
            epoch: 0,
            index: 7,
            at_ms: 7,
            state: list.clone(),
            blobs: Some(list),
            missing: Vec::new(),
            id,
        };
        target.write_json(&backup_record_path(&previous.id), &previous).await.unwrap();
        target.write_json(&format!("{}.json", log_path(7, 9)), &"no description").await.unwrap();
        store_list(&session, "b", &contents).await.unwrap();
    }
}
