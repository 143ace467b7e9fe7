//! Announces this command in the target, because others must not remove the blobs that it relies on.
//!
//! Each command first writes its own record and then reads the others. So of a command that begins and one that removes
//! old backups, at least one sees the other, and waits or removes nothing.

use super::error::BackupError;
use portolan_backup::{BackupTarget, BackupTargetError, RunRecord, run_path};
use portolan_cli::commands::formatting::now_ms;
use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};
use ulid::Ulid;

/// Age from which a record belongs to a command that was killed, in milliseconds.
const FORGOTTEN_MS: i64 = 24 * 60 * 60 * 1_000;
/// Interval at which a command renews its record.
const RENEWAL: Duration = Duration::from_secs(60 * 60);
/// Time without a renewal after which such a command was killed.
const SILENCE: Duration = Duration::from_secs(120);
/// Interval at which a command renews its record while it removes files, and the time limit for that.
pub(super) const REMOVAL_RENEWAL: Duration = Duration::from_secs(30);
/// Interval between two looks at the records of others.
const POLL: Duration = Duration::from_millis(500);

/// The record of this command, which it renews while it runs.
pub(super) struct RunLease {
    target: BackupTarget,
    path: String,
    is_removing: AtomicBool,
}

impl RunLease {
    /// Waits until no other command removes old backups.
    ///
    /// # Errors
    /// The target failed.
    pub(super) async fn begin(target: &BackupTarget) -> Result<Self, BackupError> {
        let path = run_path(&Ulid::generate().to_string());
        let lease = Self { target: target.clone(), path, is_removing: AtomicBool::new(false) };
        lease.renew().await?;
        let mut seen: HashMap<String, (RunRecord, Instant)> = HashMap::new();
        loop {
            let mut is_removing = false;
            for (path, record) in lease.others().await?.into_iter().filter(|(_, record)| record.is_removing) {
                let (known, since) = seen.entry(path).or_insert_with(|| (record.clone(), Instant::now()));
                if *known != record {
                    (*known, *since) = (record, Instant::now());
                }
                is_removing |= since.elapsed() < SILENCE;
            }
            if !is_removing {
                return Ok(lease);
            }
            sleep(POLL).await;
        }
    }

    /// Shows that this command is alive.
    ///
    /// # Errors
    /// The target failed.
    pub(super) async fn renew(&self) -> Result<(), BackupTargetError> {
        let is_removing = self.is_removing.load(Ordering::Acquire);
        self.target.write_json(&self.path, &RunRecord { at_ms: now_ms(), is_removing }).await
    }

    /// Renews the record during long backups.
    pub(super) async fn keep_alive(&self) -> Infallible {
        loop {
            sleep(RENEWAL).await;
            // The next renewal is early enough, too.
            let _ = self.renew().await;
        }
    }

    /// Announces a removal. Returns `false` if it must not begin, because other commands are running.
    ///
    /// # Errors
    /// The target failed.
    pub(super) async fn begin_removal(&self) -> Result<bool, BackupTargetError> {
        self.is_removing.store(true, Ordering::Release);
        self.renew().await?;
        let is_alone = self.others().await?.is_empty();
        if !is_alone {
            self.end_removal().await?;
        }
        Ok(is_alone)
    }

    /// Renews the record at an interval during a removal. Returns when that fails. The removal has to end then: after
    /// two minutes, others take it for dead, and rely on the blobs that are left.
    pub(super) async fn keep_removal_visible(&self, interval: Duration) -> BackupError {
        loop {
            sleep(interval).await;
            match timeout(REMOVAL_RENEWAL, self.renew()).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => return error.into(),
                Err(_) => return BackupError::SlowRemoval(self.target.place().to_owned()),
            }
        }
    }

    /// Lets other commands begin again.
    ///
    /// # Errors
    /// The target failed.
    pub(super) async fn end_removal(&self) -> Result<(), BackupTargetError> {
        self.is_removing.store(false, Ordering::Release);
        self.renew().await
    }

    /// The records of the other commands that are running.
    async fn others(&self) -> Result<Vec<(String, RunRecord)>, BackupTargetError> {
        let files = self.target.change_times("running").await?;
        // The clocks of the machines may differ by years. So the target says how much older a record is than this one.
        let own_ms = files.iter().find(|(path, _)| *path == self.path).map_or(i64::MIN, |(_, own_ms)| *own_ms);
        let mut others = Vec::new();
        for (path, changed_ms) in files.into_iter().filter(|(path, _)| *path != self.path) {
            if own_ms.saturating_sub(changed_ms) >= FORGOTTEN_MS {
                self.target.remove(&path).await?;
            } else if let Some(record) = self.target.read_json::<RunRecord>(&path).await? {
                others.push((path, record));
            }
        }
        Ok(others)
    }

    /// Removes the record.
    ///
    /// # Errors
    /// The target failed.
    pub(super) async fn end(self) -> Result<(), BackupTargetError> {
        self.target.remove(&self.path).await
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{BackupTarget, Duration, FORGOTTEN_MS, RunLease, RunRecord, now_ms, run_path, sleep};
    use std::fs::File;
    use std::time::SystemTime;

    #[tokio::test]
    async fn nobody_removes_files_while_others_write() {
        let folder = tempfile::tempdir().unwrap();
        let target = BackupTarget::open(folder.path().to_str().unwrap(), Default::default()).unwrap();
        target.write_json(&run_path("killed"), &RunRecord { at_ms: now_ms(), is_removing: true }).await.unwrap();
        let killed = File::options().write(true).open(folder.path().join(run_path("killed"))).unwrap();
        // A second more, because the times of files are less exact than the clock.
        let age = Duration::from_millis(FORGOTTEN_MS.unsigned_abs()) + Duration::from_secs(1);
        killed.set_modified(SystemTime::now() - age).unwrap();
        let (first, second) = (RunLease::begin(&target).await.unwrap(), RunLease::begin(&target).await.unwrap());
        assert!(!first.begin_removal().await.unwrap());
        second.end().await.unwrap();
        assert!(first.begin_removal().await.unwrap());
        // A new command waits for the end of the removal.
        let (third, ()) = tokio::join!(RunLease::begin(&target), async {
            tokio::task::yield_now().await;
            first.end().await.unwrap();
        });
        third.unwrap().end().await.unwrap();
        assert!(target.list("running").await.unwrap().is_empty());
    }

    #[tokio::test]
    async fn a_removal_stays_visible_however_long_it_takes() {
        let folder = tempfile::tempdir().unwrap();
        let target = BackupTarget::open(folder.path().to_str().unwrap(), Default::default()).unwrap();
        let lease = RunLease::begin(&target).await.unwrap();
        assert!(lease.begin_removal().await.unwrap());
        target.remove(&lease.path).await.unwrap();
        let is_renewed = async {
            while target.read_json::<RunRecord>(&lease.path).await.unwrap().is_none_or(|record| !record.is_removing) {
                sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::select! {
            error = lease.keep_removal_visible(Duration::from_millis(1)) => panic!("{error}"),
            () = is_renewed => {}
        }
    }
}
