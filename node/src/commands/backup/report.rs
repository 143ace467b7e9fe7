//! The output of a backup.

use super::create::CreatedBackup;
use super::verify::VerificationReport;
use crate::commands::restore::TrialResult;
use portolan_backup::MissingBlob;
use portolan_cli::commands::formatting::{bytes, counted};
use portolan_cli::commands::terminal::{render_table, table};
use portolan_units::time::rfc3339;
use serde::Serialize;

/// Number of missing blobs that are printed. The JSON has all of them.
const MAX_LISTED: usize = 20;

/// A backup, as `--json` prints it.
#[derive(Serialize)]
pub(super) struct BackupReport<'a> {
    id: &'a str,
    /// Time of its state by the cluster's clock, in the format of RFC 3339.
    at: String,
    /// Newest log index in it.
    index: u64,
    blobs: u64,
    bytes: u64,
    new_blobs: u64,
    new_bytes: u64,
    seconds: f64,
    encrypted: bool,
    /// Credentials for other systems that a restored cluster cannot decrypt.
    omitted_credentials: &'a [String],
    /// Blobs that the cluster could not return.
    missing: &'a [MissingBlob],
    /// The result of `--verify`.
    verified: Option<&'a VerificationReport>,
    /// The result of `--restore`.
    restored: Option<&'a TrialResult>,
}

impl<'a> BackupReport<'a> {
    pub(super) fn new(
        created: &'a CreatedBackup,
        verified: Option<&'a VerificationReport>,
        restored: Option<&'a TrialResult>,
    ) -> Self {
        let CreatedBackup { record, blobs, took, is_encrypted, omitted_credentials } = created;
        Self {
            id: &record.id,
            at: rfc3339(record.at_ms),
            index: record.index,
            blobs: blobs.count,
            bytes: blobs.bytes,
            new_blobs: blobs.new_count,
            new_bytes: blobs.new_bytes,
            seconds: took.as_secs_f64(),
            encrypted: *is_encrypted,
            omitted_credentials,
            missing: &record.missing,
            verified,
            restored,
        }
    }

    /// The text for people.
    pub(super) fn render(&self, place: &str) -> String {
        let kind = if self.encrypted { "encrypted backup" } else { "backup" };
        let mut text = format!("{kind} {} in {place}, with all changes until {}", self.id, self.at);
        text.push_str(&format!("\n{}, {}", counted(self.blobs, "blob"), bytes(self.bytes as f64)));
        if self.new_blobs > 0 {
            let rate = bytes(self.new_bytes as f64 / self.seconds.max(0.001));
            text.push_str(&format!("; {} new, {} at {rate}/s", self.new_blobs, bytes(self.new_bytes as f64)));
        }
        if !self.missing.is_empty() {
            text.push_str(&format!("\n\n{}", render_missing(self.missing)));
        }
        if let Some(verified) = self.verified {
            text.push_str(&format!("\n{}", render_verification(verified)));
        }
        if let Some(restored) = self.restored {
            text.push_str(&format!("\n{}", render_trial(restored)));
        }
        text
    }
}

fn render_missing(missing: &[MissingBlob]) -> String {
    let mut rows = table(&["THE CLUSTER COULD NOT RETURN", "OF"]);
    for blob in missing.iter().take(MAX_LISTED) {
        rows.add_row([blob.digest.to_string(), blob.image.clone()]);
    }
    let more = missing.len().saturating_sub(MAX_LISTED);
    let more = if more > 0 { format!("\n and {more} more") } else { String::new() };
    format!("{}{more}", render_table(&rows))
}

/// The result of a verification, for people.
pub(super) fn render_verification(report: &VerificationReport) -> String {
    if report.damaged.is_empty() {
        return format!("verified: {} with {} are intact", counted(report.files, "file"), bytes(report.bytes as f64));
    }
    let mut rows = table(&["DAMAGED", "REASON", ""]);
    for file in &report.damaged {
        let result = if file.replaced { "replaced" } else { "" };
        rows.add_row([file.path.as_str(), file.reason.as_str(), result]);
    }
    format!("\n{}", render_table(&rows))
}

/// The result of a trial, for people.
pub(super) fn render_trial(trial: &TrialResult) -> String {
    let (tags, pulled) = (counted(trial.tags as u64, "tag"), counted(trial.pulled.len() as u64, "image"));
    let mut text = format!("restored: a cluster with {tags}; {pulled} pulled from it");
    for failure in &trial.failed {
        text.push_str(&format!("\n  cannot pull {failure}"));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::{BackupReport, MissingBlob, TrialResult, VerificationReport, render_trial, render_verification};
    use crate::commands::backup::verify::DamagedFile;
    use portolan_oci::Digest;

    #[test]
    fn a_backup_shows_what_is_new_and_what_is_missing() {
        let digest = Digest::sha256_of(b"x");
        let missing = [MissingBlob { digest, image: "team/app:v1".to_owned() }];
        let mut report = BackupReport {
            id: "2026-12-18T093011.042Z",
            at: "2026-12-18T09:30:10.917Z".to_owned(),
            index: 70,
            blobs: 1_204,
            bytes: 31_000_000_000,
            new_blobs: 12,
            new_bytes: 240_000_000,
            seconds: 3.0,
            encrypted: false,
            omitted_credentials: &[],
            missing: &[],
            verified: None,
            restored: None,
        };
        let expected = "backup 2026-12-18T093011.042Z in /mnt/b, with all changes until 2026-12-18T09:30:10.917Z\n\
                        1,204 blobs, 31 GB; 12 new, 240 MB at 80 MB/s";
        assert_eq!(report.render("/mnt/b"), expected);
        report.missing = &missing;
        let text = report.render("/mnt/b");
        assert!(text.contains(&digest.to_string()) && text.contains("team/app:v1"), "{text}");
    }

    #[test]
    fn a_verification_names_damaged_files() {
        let mut report = VerificationReport { files: 3, bytes: 5_000_000, damaged: Vec::new() };
        assert_eq!(render_verification(&report), "verified: 3 files with 5.0 MB are intact");
        let (path, reason) = ("blobs/sha256/aa/bb".to_owned(), "its content has changed".to_owned());
        report.damaged.push(DamagedFile { path, reason, replaced: true });
        let text = render_verification(&report);
        assert!(text.contains("blobs/sha256/aa/bb") && text.contains("replaced"), "{text}");
    }

    #[test]
    fn a_trial_names_the_images_that_cannot_be_pulled() {
        let (pulled, failed) = (vec!["team/app:v1".to_owned()], vec!["team/app:v2: unknown".to_owned()]);
        let text = render_trial(&TrialResult { tags: 1_204, pulled, failed });
        let expected =
            "restored: a cluster with 1,204 tags; 1 image pulled from it\n  cannot pull team/app:v2: unknown";
        assert_eq!(text, expected);
    }
}
