//! The state and the log of this node, for backups.

use super::writer::RecoveryWriter;
use bytes::Bytes;
use portolan_consensus::{Consensus, Freshness};
use portolan_meta::command::RecoveryCommand;
use portolan_meta::keyring::{EncryptionScope, keyring};
use portolan_meta::limits::BACKUP_TARGETS;
use portolan_meta::recovery::backups;
use portolan_meta_archive::ArchiveFrame;
use portolan_registry_base::error::{DeletionError, RegistryError};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::{self, Receiver};
use tokio::time::Instant;

/// Size from which a piece is sent.
const PIECE_BYTES: usize = 256 << 10;
/// Pieces that wait for a slow client.
const WAITING_PIECES: usize = 4;
/// How long a backup waits for the newest state.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);
const TARGET_CHARACTERS: usize = 1_024;

/// The targets of backups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "BackupTargets")]
pub struct BackupTargetsReport {
    /// Folders and buckets with a complete backup.
    pub targets: Vec<String>,
}

/// A complete backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("example" = { "target": "/mnt/backup", "every_ms": 21600000 }))]
pub struct BackupNote {
    /// Its folder or bucket.
    #[schemars(length(min = 1, max = TARGET_CHARACTERS))]
    pub target: String,
    /// Interval of the backups in milliseconds. The status warns after two intervals without one.
    #[serde(default)]
    pub every_ms: Option<u64>,
}

/// Reads what a backup contains besides the blobs.
pub struct BackupSource {
    consensus: Arc<Consensus>,
    writer: RecoveryWriter,
}

impl BackupSource {
    pub(super) fn new(consensus: &Arc<Consensus>, writer: &RecoveryWriter) -> Self {
        Self { consensus: Arc::clone(consensus), writer: writer.clone() }
    }

    /// Records a complete backup, so that the status can report missing ones.
    ///
    /// # Errors
    /// `Deletion` (the note is invalid), `Recovery` (the upgrade is not finished), `NoQuorum`.
    pub async fn record(&self, note: &BackupNote) -> Result<(), RegistryError> {
        let BackupNote { target, every_ms } = note.clone();
        if !(1..=TARGET_CHARACTERS).contains(&target.chars().count()) {
            let reason = format!("give the folder or the bucket, in up to {TARGET_CHARACTERS} characters");
            return Err(DeletionError::Invalid { what: "target", reason }.into());
        }

        // A further target would displace a regular one, and with it the warning that its backups are overdue.
        let known = self.consensus.local().read(backups)?;
        if known.iter().filter(|row| row.every_ms.is_some() && row.target != target).count() >= BACKUP_TARGETS {
            return Err(RegistryError::TooMany {
                what: "targets of regular backups".to_owned(),
                limit: BACKUP_TARGETS,
            });
        }
        self.writer.propose(RecoveryCommand::RecordBackup { target, every_ms }).await.map(drop)
    }

    /// Lists the targets with a complete backup.
    ///
    /// # Errors
    /// `View`.
    pub fn targets(&self) -> Result<BackupTargetsReport, RegistryError> {
        Ok(BackupTargetsReport {
            targets: self.consensus.local().read(backups)?.into_iter().map(|row| row.target).collect(),
        })
    }

    /// Expects no further backups to a target.
    ///
    /// # Errors
    /// `Recovery` (the target is unknown), `NoQuorum`.
    pub async fn end(&self, target: &str) -> Result<(), RegistryError> {
        self.writer.reader.linearizable().await?;
        let known = self.targets()?.targets;
        if !known.iter().any(|other| other == target) {
            return Err(RegistryError::Recovery(format!(
                "no backup to {target:?} is recorded; known targets: {known:?}"
            )));
        }
        self.writer.propose(RecoveryCommand::EndBackups { target: target.to_owned() }).await.map(drop)
    }

    /// Waits until this node has applied everything that was committed before. Without a leader, a backup of the state
    /// that this node has is better than none.
    pub async fn catch_up(&self) {
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        if let Err(error) = self.consensus.view(Freshness::Linearizable { deadline }).await {
            tracing::warn!(%error, "no leader confirmed the state of this node; the backup may be out of date");
        }
    }

    /// Checks that a client may store a backup without encryption.
    ///
    /// # Errors
    /// `Recovery` (the cluster encrypts its backups), `View`.
    pub fn permit_plain(&self) -> Result<(), RegistryError> {
        let settings = self.consensus.local().read(keyring)?.encryption;
        if settings.is_some_and(|settings| settings.scopes.contains(&EncryptionScope::Backups)) {
            let reason = "the cluster permits only encrypted backups; start `portolan backup` of the version that the \
                          nodes run, with a new folder or prefix";
            return Err(RegistryError::Recovery(reason.to_owned()));
        }
        Ok(())
    }

    /// Whether the log has all entries after this index.
    #[must_use]
    pub fn has_log_after(&self, index: u64) -> bool {
        self.consensus.status().purged <= index
    }

    /// Sends the whole state, or the log entries after an index, in the format of [`portolan_meta_archive`]. The last
    /// piece is an error if the rest cannot be read. Ends early if the receiver is dropped.
    #[must_use]
    pub fn read(&self, log_after: Option<u64>) -> Receiver<io::Result<Bytes>> {
        let (sender, pieces) = mpsc::channel(WAITING_PIECES);
        let consensus = Arc::clone(&self.consensus);
        tokio::task::spawn_blocking(move || {
            let mut piece = Vec::with_capacity(PIECE_BYTES * 2);
            let send = |frame: ArchiveFrame| {
                frame.encode(&mut piece);
                let is_last = matches!(frame, ArchiveFrame::End { .. });
                let is_due = is_last || piece.len() >= PIECE_BYTES;
                !is_due || sender.blocking_send(Ok(std::mem::take(&mut piece).into())).is_ok()
            };
            let read = match log_after {
                None => consensus.export_state(send),
                Some(after) => consensus.export_log(after, send),
            };
            if let Err(error) = read {
                tracing::error!(%error, "cannot read the state for a backup");
                // The client may be gone as well.
                let _ = sender.blocking_send(Err(error));
            }
        });
        pieces
    }
}
