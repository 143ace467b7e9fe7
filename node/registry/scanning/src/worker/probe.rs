//! Tries Trivy with a database, so that a node takes no images that would all fail.

use super::setup::ScanningNode;
use portolan_oci::Digest;
use portolan_scan::{DatabaseKind, JobFolder, TrivyError};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;

const RETRY_PAUSE: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct TrivyProbes {
    /// The inode of the program, and the second of its last change.
    program: Option<(u64, i64)>,
    /// The database with which that has worked last.
    proven: Option<Digest>,
    /// Why it fails with the database in use, and the time of the next attempt.
    failure: Option<(String, Instant)>,
}

impl TrivyProbes {
    /// Returns whether the program was replaced. Earlier results no longer count then.
    pub(super) async fn notice_program(&mut self, node: &ScanningNode) -> bool {
        let program = tokio::fs::metadata(&node.trivy.program).await.ok().map(|file| (file.ino(), file.ctime()));
        let is_new = program != self.program;
        if is_new {
            *self = Self { program, ..Self::default() };
        }
        is_new
    }

    pub(super) async fn run(&mut self, node: &ScanningNode, database: Digest, path: &Path) -> Result<(), TrivyError> {
        let folder = JobFolder::create(node.jobs.join("probe"), &[(DatabaseKind::Vulnerabilities, path)]).await?;
        node.trivy.probe(&folder).await?;
        (self.proven, self.failure) = (Some(database), None);
        Ok(())
    }

    /// Returns why Trivy does not work with the database in use.
    pub(super) async fn hindrance(&mut self, node: &ScanningNode, database: Digest, path: &Path) -> Option<String> {
        if self.proven != Some(database)
            && self.failure.as_ref().is_none_or(|(_, retry_at)| *retry_at <= Instant::now())
            && let Err(error) = self.run(node, database, path).await
        {
            self.failure = Some((describe(&error), Instant::now() + RETRY_PAUSE));
        }
        self.failure.as_ref().map(|(reason, _)| reason.clone())
    }
}

pub(super) fn describe(error: &TrivyError) -> String {
    format!("a test scan fails: {error}; check the database, and that Trivy has at least version 0.68")
}
