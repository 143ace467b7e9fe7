//! `portolan backup --list`: the backups in a target, and the moments that they can restore.

use super::error::BackupError;
use portolan_backup::{BackupRecord, BackupTarget, stored_backups, stored_log};
use portolan_cli::cli::BackupTargetArgs;
use portolan_cli::commands::formatting::counted;
use portolan_cli::commands::terminal::{print_line, render_table, table};
use portolan_units::time::rfc3339;
use serde::Serialize;

/// The content of a target, as `--json` prints it.
#[derive(Serialize)]
struct BackupListing {
    /// The complete backups, latest first.
    backups: Vec<ListedBackup>,
    /// Time of the state that `portolan restore` creates without `--at`.
    latest_moment: Option<String>,
    /// Descriptions that cannot be read, each with the reason.
    damaged: Vec<String>,
}

#[derive(Serialize)]
struct ListedBackup {
    id: String,
    /// Time of its state by the cluster's clock, in the format of RFC 3339.
    at: String,
    /// Version of the software that created it.
    version: String,
    metadata_only: bool,
    /// Number of blobs that the cluster could not return.
    missing_blobs: u64,
}

impl From<BackupRecord> for ListedBackup {
    fn from(record: BackupRecord) -> Self {
        let BackupRecord { id, at_ms, version, blobs, missing, .. } = record;
        Self { id, at: rfc3339(at_ms), version, metadata_only: blobs.is_none(), missing_blobs: missing.len() as u64 }
    }
}

/// Prints the backups of a target. Reads only their descriptions.
///
/// # Errors
/// The target failed, or a description is damaged.
pub(super) async fn print_backups(args: &BackupTargetArgs, json: bool) -> Result<(), BackupError> {
    let target = BackupTarget::open(&args.target, args.access())?;
    let listing = read(&target).await?;
    let text = if json {
        serde_json::to_string(&listing).map_err(|error| BackupError::Output(error.into()))?
    } else {
        render(&listing, target.place())
    };
    print_line(&text).map_err(BackupError::Output)?;
    if listing.damaged.is_empty() { Ok(()) } else { Err(BackupError::DamageFound(listing.damaged.len())) }
}

async fn read(target: &BackupTarget) -> Result<BackupListing, BackupError> {
    let stored = stored_backups(target).await?;
    let mut damaged: Vec<String> = stored.damaged.iter().map(ToString::to_string).collect();
    let mut latest_moment = None;
    if let Some(latest) = stored.complete.first() {
        match stored_log(target, latest, None).await {
            Ok(log) => latest_moment = Some(rfc3339(log.records.last().map_or(latest.at_ms, |record| record.at_ms))),
            Err(error) if error.is_damage() => damaged.push(error.to_string()),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(BackupListing { backups: stored.complete.into_iter().map(ListedBackup::from).collect(), latest_moment, damaged })
}

fn render(listing: &BackupListing, place: &str) -> String {
    let mut rows = table(&["BACKUP", "STATE OF", "VERSION", "BLOBS"]);
    for backup in &listing.backups {
        let blobs = match backup.missing_blobs {
            _ if backup.metadata_only => "none".to_owned(),
            0 => "all".to_owned(),
            missing => format!("lacks {}", counted(missing, "blob")),
        };
        rows.add_row([&backup.id, &backup.at, &backup.version, &blobs]);
    }
    let mut lines =
        vec![if listing.backups.is_empty() { format!("{place} has no complete backup") } else { render_table(&rows) }];
    lines.extend(listing.latest_moment.iter().map(|moment| format!("\nchanges are stored until {moment}")));
    lines.extend(listing.damaged.iter().map(|damage| format!("damaged: {damage}")));
    lines.join("\n")
}
