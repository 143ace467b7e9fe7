//! Removes old backups, and the blobs that no other one needs.

use super::archive::read_blob_list;
use super::error::BackupError;
use super::run_lease::REMOVAL_RENEWAL;
use super::session::BackupSession;
use futures::{StreamExt, TryStreamExt, stream};
use portolan_backup::{
    BackupRecord, BackupTarget, LogRecord, backup_record_path, digest_in, indexes_in, stored_backups,
};
use portolan_cli::commands::formatting::{milliseconds, now_ms};
use portolan_meta::deletion::{DOWNTIME_WAIT_MS, HARMLESS_GAP_MS};
use portolan_oci::Digest;
use std::collections::HashSet;
use std::time::Duration;

/// Longest time between a backup and the latest change before it, because a cluster also commits its time without
/// changes.
const CLOCK_STEP_MS: u64 = 15 * 60 * 1_000;
/// Descriptions of log entries that are read at the same time. There may be one for each minute.
const CONCURRENT_READS: usize = 16;

/// Removes backups that are older than `keep`, except for the latest ones. Returns their number; `None` if other
/// commands write to the target, so that nothing may be removed.
///
/// # Errors
/// The target failed, or a description is damaged: its blobs are unknown, so none may be removed.
pub(super) async fn remove_old_backups(session: &BackupSession, keep: Duration) -> Result<Option<usize>, BackupError> {
    if !session.lease.begin_removal().await? {
        return Ok(None);
    }
    let removed = tokio::select! {
        removed = remove(session, keep) => removed,
        error = session.lease.keep_removal_visible(REMOVAL_RENEWAL) => Err(error),
    };
    session.lease.end_removal().await?;
    removed.map(Some)
}

async fn remove(session: &BackupSession, keep: Duration) -> Result<usize, BackupError> {
    let target = &session.target;
    let stored = stored_backups(target).await?;
    if let Some(error) = stored.damaged.into_iter().next() {
        return Err(error.into());
    }
    let oldest_ms = oldest_ms(&stored.complete, keep, now_ms());
    let (kept, old) = divide_backups(stored.complete, oldest_ms);
    let logs: Vec<String> = target.list("logs").await?.into_iter().map(|(path, _)| path).collect();
    let (needed_logs, old_logs) = divide_logs(logs, &kept);
    let needed = needed_blobs(target, &kept, needed_logs).await?;

    // First the descriptions: without them, nobody expects the other files.
    target.remove_all(old.iter().map(|backup| backup_record_path(&backup.id)).collect()).await?;
    let ids: HashSet<&str> = kept.iter().map(|backup| backup.id.as_str()).collect();
    let files = target.list("backups").await?.into_iter().map(|(path, _)| path);
    // Also those of interrupted commands.
    let is_old = |path: &String| path.split('/').nth(1).is_some_and(|id| !ids.contains(id));
    target.remove_all(files.filter(is_old).collect()).await?;
    let (descriptions, entries) = old_logs.into_iter().partition(|path| path.ends_with(".json"));
    target.remove_all(descriptions).await?;
    target.remove_all(entries).await?;

    let files = target.list("blobs").await?.into_iter();
    let blobs: Vec<(Digest, String)> = files.filter_map(|(path, _)| Some((digest_in(&path)?, path))).collect();
    let unneeded = blobs.into_iter().filter(|(digest, _)| !needed.contains(digest));
    let (digests, paths): (Vec<Digest>, Vec<String>) = unneeded.unzip();
    session.forget(&digests);
    target.remove_all(paths).await?;
    Ok(old.len())
}

/// Returns the time from which backups stay. `backups` begins with the latest.
///
/// The clock of this machine may be years off, so the latest backup says what time it is. After a long gap between two
/// backups, all earlier ones would be too old at once, although an operator may need them now. So the gap counts only
/// once as much time has passed again, or a week.
fn oldest_ms(backups: &[BackupRecord], keep: Duration, now_ms: u64) -> u64 {
    let latest_ms = backups.first().map_or(0, |latest| latest.at_ms);
    let mut counted_ms = now_ms.clamp(latest_ms, latest_ms.saturating_add(CLOCK_STEP_MS));

    for (later, earlier) in backups.iter().zip(backups.iter().skip(1)) {
        let gap_ms = later.at_ms.saturating_sub(earlier.at_ms);
        let is_waiting = latest_ms.saturating_sub(later.at_ms) < gap_ms.min(DOWNTIME_WAIT_MS);
        if is_waiting && gap_ms > HARMLESS_GAP_MS + CLOCK_STEP_MS {
            counted_ms = earlier.at_ms;
        }
    }
    counted_ms.saturating_sub(milliseconds(keep))
}

/// Divides backups, latest first, into those that stay and the others. The latest one stays. So does the latest one
/// with blobs, because a restoration of a later one without blobs needs them, too.
fn divide_backups(backups: Vec<BackupRecord>, oldest_ms: u64) -> (Vec<BackupRecord>, Vec<BackupRecord>) {
    let with_blobs = backups.iter().find(|backup| backup.blobs.is_some());
    let latest: Vec<String> = backups.first().into_iter().chain(with_blobs).map(|backup| backup.id.clone()).collect();
    backups.into_iter().partition(|backup| backup.at_ms >= oldest_ms || latest.contains(&backup.id))
}

/// Divides the files of the log into those that continue one of the backups, and the others.
fn divide_logs(logs: Vec<String>, kept: &[BackupRecord]) -> (Vec<String>, Vec<String>) {
    let first = kept.iter().map(|backup| backup.index).min().unwrap_or_default();
    logs.into_iter().partition(|path| indexes_in(path).is_none_or(|(_, until)| until > first))
}

/// The blobs in the lists of the backups, and in the descriptions of all log entries that stay. The lists lack some of
/// the latter: a command may store entries when there is already a backup of a later state. If this state does not need
/// their blobs any more, only their own description names them.
async fn needed_blobs(
    target: &BackupTarget,
    kept: &[BackupRecord],
    logs: Vec<String>,
) -> Result<HashSet<Digest>, BackupError> {
    let mut needed = HashSet::new();
    for list in kept.iter().filter_map(|backup| backup.blobs.as_ref()) {
        needed.extend(read_blob_list(target, list).await?.into_iter().map(|blob| blob.digest));
    }
    let descriptions = logs.into_iter().filter(|path| path.ends_with(".json"));
    let reads = descriptions.map(|path| async move { target.read_description::<LogRecord>(&path).await });
    let mut records = stream::iter(reads).buffer_unordered(CONCURRENT_READS);
    while let Some(record) = records.try_next().await? {
        needed.extend(record.into_iter().flat_map(|record| record.blobs).map(|blob| blob.digest));
    }
    Ok(needed)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{
        BackupRecord, BackupTarget, CLOCK_STEP_MS, Digest, Duration, HashSet, LogRecord, divide_backups, divide_logs,
        needed_blobs, oldest_ms,
    };
    use crate::commands::backup::archive::write_blob_list;
    use portolan_backup::{BackupFile, FORMAT, StoredBlob, log_path};

    fn file() -> BackupFile {
        BackupFile { path: String::new(), size: 0, digest: Digest::sha256_of(b"") }
    }

    fn backup(index: u64) -> BackupRecord {
        BackupRecord {
            format: FORMAT,
            id: index.to_string(),
            version: String::new(),
            cluster_id: String::new(),
            epoch: 0,
            index,
            at_ms: index,
            state: file(),
            blobs: None,
            missing: Vec::new(),
        }
    }

    #[test]
    fn the_latest_backup_with_blobs_stays() {
        let with_blobs = |index| BackupRecord { blobs: Some(file()), ..backup(index) };
        let backups = [backup(70), backup(60), with_blobs(50), with_blobs(40)];
        for (oldest_ms, kept) in [(0, 4), (55, 3), (65, 2), (80, 2)] {
            let (found, old) = divide_backups(backups.to_vec(), oldest_ms);
            assert_eq!((found.len(), old.len()), (kept, 4 - kept), "{oldest_ms}");
            assert!(found.contains(&backups[0]) && found.contains(&backups[2]), "{oldest_ms}");
        }
    }

    #[test]
    fn a_clock_that_is_ahead_makes_no_backup_older() {
        let (keep, day_ms) = (Duration::from_secs(86_400), 86_400_000);
        let latest = [backup(10 * day_ms)];
        for (now_ms, expected) in [
            (10 * day_ms + 5, 9 * day_ms + 5),
            (400 * day_ms, 9 * day_ms + CLOCK_STEP_MS),
            // The cluster time may be ahead of the clocks for years.
            (5 * day_ms, 9 * day_ms),
        ] {
            assert_eq!(oldest_ms(&latest, keep, now_ms), expected, "{now_ms}");
        }
        assert_eq!(oldest_ms(&[], keep, 400 * day_ms), 0);
    }

    #[test]
    fn backups_from_before_a_long_stop_stay_for_a_week() {
        let day_ms = 86_400_000;
        let oldest_day = |days: &[u64]| {
            let backups: Vec<_> = days.iter().map(|day| backup(day * day_ms)).collect();
            oldest_ms(&backups, Duration::from_millis(30 * day_ms), backups[0].at_ms) / day_ms
        };

        assert_eq!(oldest_day(&[100, 99, 98]), 70);
        assert_eq!(oldest_day(&[500, 100, 99]), 70);
        assert_eq!(oldest_day(&[506, 505, 504, 503, 502, 501, 500, 100]), 70);
        assert_eq!(oldest_day(&[507, 506, 505, 504, 503, 502, 501, 500, 100]), 477);
        assert_eq!(oldest_day(&[114, 107, 100]), 77, "weekly backups must expire too");
    }

    #[test]
    fn the_log_after_the_oldest_backup_stays() {
        let files = [(0, 40), (40, 50), (50, 60)].map(|(after, until)| format!("{}.json", log_path(after, until)));
        let (needed, old) = divide_logs(files.to_vec(), &[backup(70), backup(45)]);
        assert_eq!((&needed[..], &old[..]), (&files[1..], &files[..1]));
    }

    #[tokio::test]
    async fn the_blobs_of_entries_stay_although_a_later_backup_does_not_list_them() {
        let folder = tempfile::tempdir().unwrap();
        let target = BackupTarget::open(folder.path().to_str().unwrap(), Default::default()).unwrap();
        let [listed, late] =
            [&b"a"[..], b"b"].map(|content| StoredBlob { digest: Digest::sha256_of(content), size: 1 });
        let list = write_blob_list(&target, "blobs.gz".to_owned(), &[listed]).await.unwrap();
        let kept = [BackupRecord { blobs: Some(list), ..backup(70) }, backup(45)];
        // Another command has stored these entries after the backup at index 70.
        let entries =
            LogRecord { format: FORMAT, epoch: 0, after: 40, until: 60, at_ms: 60, entries: file(), blobs: vec![late] };
        let description = format!("{}.json", log_path(40, 60));
        target.write_json(&description, &entries).await.unwrap();
        let needed = needed_blobs(&target, &kept, vec![description]).await.unwrap();
        assert_eq!(needed, HashSet::from([listed.digest, late.digest]));
    }
}
