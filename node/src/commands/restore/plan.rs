//! Chooses the backup and the log entries for a moment.

use crate::commands::backup::archive::read_blob_list;
use crate::commands::backup::error::BackupError;
use portolan_backup::{
    BackupFile, BackupRecord, BackupTarget, BackupTargetError, FileDefect, FileReader, StoredLog, stored_backups,
    stored_log,
};
use portolan_units::time::rfc3339;

/// What is restored.
pub(super) struct RestorePlan {
    pub(super) backup: BackupRecord,
    pub(super) log: StoredLog,
    /// The requested moment; `None` for the latest one.
    pub(super) until_ms: Option<u64>,
    /// Why the descriptions of other backups cannot be read.
    ignored: Vec<String>,
}

impl RestorePlan {
    /// For the plan of the latest moment: why the target may have had later changes than those of the plan.
    pub(super) fn gap(&self) -> Option<String> {
        describe_gap(&self.log, &self.ignored)
    }
}

fn describe_gap(log: &StoredLog, ignored: &[String]) -> Option<String> {
    if log.has_gap {
        Some("the target lacks some of the changes after its latest backup".to_owned())
    } else if log.is_cut {
        Some("the latest changes, or the file log-end.json, were removed from the target".to_owned())
    } else {
        ignored.first().cloned()
    }
}

/// Finds the backup with an id, or else the latest one that is not later than the moment, and the log up to the moment.
///
/// # Errors
/// The target failed, has no such backup, or may have a later one whose description is damaged.
pub(super) async fn choose(
    target: &BackupTarget,
    id: Option<&str>,
    until_ms: Option<u64>,
) -> Result<RestorePlan, BackupError> {
    let stored = stored_backups(target).await?;
    let oldest = stored.complete.last().map(|backup| rfc3339(backup.at_ms));
    let mut early = stored.complete.into_iter().filter(|backup| until_ms.is_none_or(|until| backup.at_ms <= until));
    let backup = early.find(|backup| id.is_none_or(|id| backup.id == id));
    let ignored = stored.damaged.iter().map(ToString::to_string).collect();
    for damage in stored.damaged {
        // The damaged one may be the latest, so only the operator may pass over it.
        if id.is_none() && until_ms.is_none() {
            let intact = latest_intact(target, (u64::MAX, u64::MAX), None).await;
            return Err(BackupError::DamagedBackup { source: damage, intact });
        }
        eprintln!("portolan: ignoring a backup: {damage}");
    }
    let Some(backup) = backup else {
        let place = target.place().to_owned();
        return Err(match (oldest, id) {
            (None, _) => BackupError::NoBackup(place),
            (Some(_), Some(id)) => BackupError::UnknownBackup { place, id: id.to_owned() },
            (Some(oldest), None) => BackupError::NoBackupBefore { place, oldest },
        });
    };
    let log = match stored_log(target, &backup, until_ms).await {
        Ok(log) => log,
        Err(error) => return Err(explain(target, &backup, until_ms, error.into()).await),
    };
    Ok(RestorePlan { backup, log, until_ms, ignored })
}

/// Adds to the error of a damaged file what can be restored instead.
pub(super) async fn explain(
    target: &BackupTarget,
    backup: &BackupRecord,
    until_ms: Option<u64>,
    error: BackupError,
) -> BackupError {
    match error {
        BackupError::Target(source) if source.is_damage() => {
            // Its files would pass the check.
            let is_forged = matches!(source, BackupTargetError::Defect { defect: FileDefect::Forged, .. });
            let position = (backup.epoch, backup.index.saturating_sub(is_forged.into()));
            BackupError::DamagedBackup { source, intact: latest_intact(target, position, until_ms).await }
        }
        other => other,
    }
}

/// Returns the options that restore the latest intact backup up to an epoch and index, and its log up to `until_ms` or
/// up to the first damaged file.
async fn latest_intact(target: &BackupTarget, position: (u64, u64), until_ms: Option<u64>) -> Option<String> {
    let stored = stored_backups(target).await.ok()?;
    for backup in stored.complete.into_iter().filter(|backup| (backup.epoch, backup.index) <= position) {
        let has_list = match &backup.blobs {
            Some(list) => read_blob_list(target, list).await.is_ok(),
            None => true,
        };
        if has_list && check(target, &backup.state).await.is_ok() {
            let end = end_before_damage(target, &backup, until_ms).await;
            let at = end.map_or_else(String::new, |end_ms| format!(" --at {}", rfc3339(end_ms)));
            return Some(format!("--backup {}{at}", backup.id));
        }
    }
    None
}

/// Returns the time up to which the log of a backup is intact; `None` if all of it is, up to `until_ms`.
async fn end_before_damage(target: &BackupTarget, backup: &BackupRecord, until_ms: Option<u64>) -> Option<u64> {
    let mut end_ms = backup.at_ms;
    let Ok(log) = stored_log(target, backup, until_ms).await else { return Some(end_ms) };
    for record in log.records {
        if check(target, &record.entries).await.is_err() {
            return Some(end_ms);
        }
        end_ms = record.at_ms;
    }
    None
}

/// Reads a file, which verifies its digest.
async fn check(target: &BackupTarget, file: &BackupFile) -> Result<(), BackupTargetError> {
    let mut reader = FileReader::new(target, file);
    while reader.next().await?.is_some() {}
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{StoredLog, describe_gap};

    #[test]
    fn missing_changes_and_unreadable_backups_are_gaps() {
        assert_eq!(describe_gap(&StoredLog::default(), &[]), None);
        assert_eq!(describe_gap(&StoredLog::default(), &["damaged".to_owned()]).as_deref(), Some("damaged"));

        for (log, words) in [
            (StoredLog { has_gap: true, ..StoredLog::default() }, "lacks some of the changes"),
            (StoredLog { is_cut: true, ..StoredLog::default() }, "log-end.json"),
        ] {
            assert!(describe_gap(&log, &[]).is_some_and(|gap| gap.contains(words)), "{words}");
        }
    }
}
