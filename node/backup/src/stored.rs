//! The backups and log entries that a target has.

use crate::error::BackupTargetError;
use crate::record::{AUTHENTICATED_FORMAT, BackupRecord, LogRecord, NEWEST_FORMAT, indexes_in};
use crate::target::BackupTarget;
use futures::{StreamExt, stream};
use serde::{Deserialize, Serialize};

/// Descriptions that are read at the same time.
const CONCURRENT_READS: usize = 8;

/// The backups of a target.
#[derive(Debug, Default)]
pub struct StoredBackups {
    /// The complete ones, latest first.
    pub complete: Vec<BackupRecord>,
    /// The reasons why others cannot be used.
    pub damaged: Vec<BackupTargetError>,
}

/// Finds all backups. Those without a description are incomplete, and left out.
///
/// # Errors
/// The target failed.
pub async fn stored_backups(target: &BackupTarget) -> Result<StoredBackups, BackupTargetError> {
    let files = target.list("backups").await?;
    let records = files.into_iter().map(|(path, _)| path).filter(|path| path.ends_with("/backup.json"));
    let read = |path: String| async move {
        // A newer format is refused anyway, with the advice to upgrade.
        let needs_mac = |record: &BackupRecord| (AUTHENTICATED_FORMAT..=NEWEST_FORMAT).contains(&record.format);
        let record = target.read_record(&path, needs_mac).await;
        record.and_then(|record| record.map(|record| supported(target, &path, record.format, record)).transpose())
    };
    let mut records = stream::iter(records.map(read)).buffer_unordered(CONCURRENT_READS);
    let mut found = StoredBackups::default();
    while let Some(record) = records.next().await {
        match record {
            Ok(record) => found.complete.extend(record),
            Err(error) if error.is_damage() || matches!(error, BackupTargetError::Newer { .. }) => {
                found.damaged.push(error);
            }
            Err(error) => return Err(error),
        }
    }
    // Not by time, which a recovery can set back.
    found
        .complete
        .sort_by(|left, right| (right.epoch, right.index, &right.id).cmp(&(left.epoch, left.index, &left.id)));
    Ok(found)
}

fn supported<T>(target: &BackupTarget, path: &str, format: u32, record: T) -> Result<T, BackupTargetError> {
    if format <= NEWEST_FORMAT {
        return Ok(record);
    }
    Err(BackupTargetError::Newer { place: target.place().to_owned(), path: path.to_owned(), format })
}

/// Log entries that follow a backup.
#[derive(Debug, Default)]
pub struct StoredLog {
    /// The files in their order. Each one begins at or before the end of the previous one.
    pub records: Vec<LogRecord>,
    /// Whether there are later entries of the same epoch, but not the next ones.
    pub has_gap: bool,
    /// Whether an encrypted target once had further entries, or lacks the file that records their end.
    pub is_cut: bool,
}

const LOG_END: &str = "log-end.json";

/// The last log entry that was stored.
#[derive(Default, Serialize, Deserialize)]
struct StoredLogEnd {
    epoch: u64,
    index: u64,
}

/// Records in an encrypted target where the log ends. Without entries, it only creates the file.
///
/// # Errors
/// The target failed.
pub async fn mark_log_end(target: &BackupTarget, last: Option<&LogRecord>) -> Result<(), BackupTargetError> {
    if !target.is_encrypted() || (last.is_none() && target.size(LOG_END).await?.is_some()) {
        return Ok(());
    }
    let end = last.map(|last| StoredLogEnd { epoch: last.epoch, index: last.until });
    target.write_record(LOG_END, &end.unwrap_or_default()).await
}

/// Finds the log entries that follow a backup, up to a time if there is one.
///
/// # Errors
/// The target failed, or a description is damaged.
pub async fn stored_log(
    target: &BackupTarget,
    backup: &BackupRecord,
    until_ms: Option<u64>,
) -> Result<StoredLog, BackupTargetError> {
    let files = target.list("logs").await?.into_iter().map(|(path, _)| path);
    let files = files.filter(|path| path.ends_with(".json")).filter_map(|path| Some((indexes_in(&path)?, path)));
    let mut later: Vec<_> = files.filter(|((_, until), _)| *until > backup.index).collect();
    let (mut found, mut end, mut end_ms) = (StoredLog::default(), backup.index, backup.at_ms);
    while until_ms.is_none_or(|until_ms| end_ms < until_ms) {
        later.retain(|((_, until), _)| *until > end);
        // The longest one of those that leave no gap.
        let continuing = later.iter().enumerate().filter(|(_, ((after, _), _))| *after <= end);
        let Some(next) = continuing.max_by_key(|(_, ((_, until), _))| *until).map(|(position, _)| position) else {
            break;
        };
        let (_, path) = later.swap_remove(next);
        let is_own = |record: &LogRecord| backup.format >= AUTHENTICATED_FORMAT && record.epoch == backup.epoch;
        let Some(record) = target.read_record(&path, is_own).await? else { continue };
        let record = supported(target, &path, record.format, record)?;
        // A recovery has replaced the entries of another epoch.
        if record.epoch == backup.epoch {
            (end, end_ms) = (record.until, record.at_ms);
            found.records.push(record);
        }
    }
    if target.is_encrypted() && until_ms.is_none_or(|until_ms| end_ms < until_ms) {
        found.is_cut = match target.read_record::<StoredLogEnd>(LOG_END, |_| true).await {
            Ok(Some(last)) => last.epoch == backup.epoch && last.index > end,
            Err(error) if !error.is_damage() => return Err(error),
            _ => backup.format >= AUTHENTICATED_FORMAT,
        };
    }
    // Log indexes only rise, also from one epoch to the next.
    let next = later.into_iter().filter(|((after, _), _)| *after > end).min();
    if let Some((_, path)) = next.filter(|_| until_ms.is_none_or(|until_ms| end_ms < until_ms)) {
        found.has_gap =
            target.read_description::<LogRecord>(&path).await?.is_some_and(|record| record.epoch == backup.epoch);
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{
        BackupRecord, BackupTarget, BackupTargetError, LOG_END, LogRecord, NEWEST_FORMAT, mark_log_end, stored_backups,
        stored_log,
    };
    use crate::record::{BackupFile, FORMAT, backup_record_path, key_path, log_path};
    use portolan_keyring::{DataKey, MasterKey, MasterKeys};
    use portolan_oci::Digest;

    fn file() -> BackupFile {
        BackupFile { path: "a".to_owned(), size: 0, digest: Digest::sha256_of(b"") }
    }

    fn backup(id: &str, at_ms: u64) -> BackupRecord {
        BackupRecord {
            format: FORMAT,
            id: id.to_owned(),
            version: "0.2.0".to_owned(),
            cluster_id: "c".to_owned(),
            epoch: 0,
            index: at_ms,
            at_ms,
            state: file(),
            blobs: None,
            missing: Vec::new(),
        }
    }

    #[tokio::test]
    async fn backups_are_found_latest_first_and_damaged_ones_are_named() {
        let folder = tempfile::tempdir().unwrap();
        let target = BackupTarget::open(folder.path().to_str().unwrap(), Default::default()).unwrap();
        assert!(stored_backups(&target).await.unwrap().complete.is_empty());
        for (id, at_ms) in [("b", 3), ("a", 5), ("c", 4)] {
            target.write_json(&backup_record_path(id), &backup(id, at_ms)).await.unwrap();
        }
        let newer = BackupRecord { format: NEWEST_FORMAT + 1, ..backup("d", 9) };
        target.write_json(&backup_record_path("d"), &newer).await.unwrap();
        std::fs::create_dir(folder.path().join("backups/e")).unwrap();
        std::fs::write(folder.path().join("backups/e/backup.json"), "{").unwrap();
        std::fs::create_dir(folder.path().join("backups/f")).unwrap();
        std::fs::write(folder.path().join("backups/f/state.gz"), "incomplete").unwrap();
        let mut found = stored_backups(&target).await.unwrap();
        assert_eq!(found.complete, [backup("a", 5), backup("c", 4), backup("b", 3)]);
        found.damaged.sort_by_key(ToString::to_string);
        assert!(
            matches!(
                &found.damaged[..],
                [BackupTargetError::Newer { path: newer, .. }, BackupTargetError::Damaged { path: damaged, .. }]
                    if newer == "backups/d/backup.json" && damaged == "backups/e/backup.json"
            ),
            "{:?}",
            found.damaged
        );
    }

    async fn encrypted_target(folder: &tempfile::TempDir) -> BackupTarget {
        let master = MasterKey::generate();
        let key = DataKey::generate();
        let masters = MasterKeys::parse(master.export().as_bytes()).unwrap();
        let target = BackupTarget::open(folder.path().to_str().unwrap(), Default::default()).unwrap();
        let target = target.unlocked(masters.clone());
        target.write_json(&key_path(&key.id().0), &master.wrap(&key)).await.unwrap();
        target.encrypt_with(key, masters);
        target
    }

    #[tokio::test]
    async fn an_encrypted_backup_needs_a_mac_in_each_format_since_the_third() {
        let folder = tempfile::tempdir().unwrap();
        let target = encrypted_target(&folder).await;
        let path = backup_record_path("a");

        for format in 3..=NEWEST_FORMAT {
            let record = BackupRecord { format, ..backup("a", 5) };
            target.write_json(&path, &record).await.unwrap();
            let found = stored_backups(&target).await;
            assert!(!found.is_ok_and(|found| found.complete.contains(&record)), "format {format}");

            target.write_record(&path, &record).await.unwrap();
            assert_eq!(stored_backups(&target).await.unwrap().complete, [record]);
        }
    }

    #[tokio::test]
    async fn the_removal_of_the_last_entries_from_an_encrypted_target_shows() {
        let folder = tempfile::tempdir().unwrap();
        let target = encrypted_target(&folder).await;
        let record =
            LogRecord { format: FORMAT, epoch: 0, after: 5, until: 9, at_ms: 90, entries: file(), blobs: Vec::new() };
        let path = format!("{}.json", log_path(5, 9));
        let backup = BackupRecord { format: NEWEST_FORMAT, ..backup("a", 5) };
        let is_cut = async || stored_log(&target, &backup, None).await.map(|log| log.is_cut);

        target.write_json(&path, &record).await.unwrap();
        assert!(is_cut().await.unwrap_err().to_string().contains("MAC"));
        target.write_record(&path, &record).await.unwrap();
        mark_log_end(&target, Some(&record)).await.unwrap();
        assert!(!is_cut().await.unwrap());
        for removed in [&path, LOG_END] {
            target.remove(removed).await.unwrap();
            assert!(is_cut().await.unwrap(), "{removed}");
        }
    }

    #[tokio::test]
    async fn the_log_continues_a_backup_without_a_gap() {
        let folder = tempfile::tempdir().unwrap();
        let target = BackupTarget::open(folder.path().to_str().unwrap(), Default::default()).unwrap();
        let log = |epoch, after, until| LogRecord {
            format: FORMAT,
            epoch,
            after,
            until,
            at_ms: until * 10,
            entries: file(),
            blobs: Vec::new(),
        };
        // The second one of two commands stored more, and a recovery began a new epoch.
        let stored =
            [(0, 5, 10), (0, 10, 12), (0, 10, 20), (0, 20, 30), (0, 40, 50), (7, 1_000, 1_010), (7, 1_010, 1_020)];
        for (epoch, after, until) in stored {
            let path = format!("{}.json", log_path(after, until));
            target.write_json(&path, &log(epoch, after, until)).await.unwrap();
        }
        for (epoch, after, until_ms, expected, has_gap) in [
            (0, 7, None, &[(5, 10), (10, 20), (20, 30)][..], true),
            (0, 7, Some(200), &[(5, 10), (10, 20)], false),
            (0, 7, Some(201), &[(5, 10), (10, 20), (20, 30)], false),
            (0, 7, Some(70), &[], false),
            (0, 30, None, &[], true),
            (0, 45, None, &[(40, 50)], false),
            (7, 1_000, None, &[(1_000, 1_010), (1_010, 1_020)], false),
        ] {
            let backup = BackupRecord { epoch, index: after, ..backup("a", after * 10) };
            let found = stored_log(&target, &backup, until_ms).await.unwrap();
            let ranges: Vec<_> = found.records.iter().map(|record| (record.after, record.until)).collect();
            assert_eq!((&ranges[..], found.has_gap), (expected, has_gap), "{epoch} {after} {until_ms:?}");
        }
    }

    #[tokio::test]
    async fn a_backup_after_a_recovery_is_the_latest_whatever_its_time() {
        let folder = tempfile::tempdir().unwrap();
        let target = BackupTarget::open(folder.path().to_str().unwrap(), Default::default()).unwrap();
        for (id, epoch, index, at_ms) in [("lost", 0, 90, 9), ("first", 2, 50, 2), ("latest", 2, 51, 1)] {
            target
                .write_json(&backup_record_path(id), &BackupRecord { epoch, index, ..backup(id, at_ms) })
                .await
                .unwrap();
        }
        let found = stored_backups(&target).await.unwrap().complete;
        assert_eq!(found.iter().map(|backup| backup.id.as_str()).collect::<Vec<_>>(), ["latest", "first", "lost"]);
    }
}
