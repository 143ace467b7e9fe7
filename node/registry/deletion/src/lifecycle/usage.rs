//! The size of repositories, and quotas.
//!
//! `walk` measures the blobs below a prefix, `page` reads the manifests for that, `sample` limits its memory, and
//! `quota` measures in the background. `sizes` measures everything for the usage statistics.

#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
pub mod fixtures;
mod page;
mod quota;
mod sample;
mod sizes;
mod walk;

use super::report::UsageReport;
use portolan_meta::lifecycle::effective;
use portolan_meta::policy::RepoPrefix;
use portolan_oci::RepoName;
use portolan_registry_base::error::{DeletionError, RegistryError};
use portolan_registry_base::state::{LongReads, StateReader, StateServices};
use quota::QuotaMeters;
pub(super) use sample::BlobSample;
pub use sizes::{MeasuredSizes, quota_sizes, repository_sizes};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;
use walk::UsageWalk;

/// Measures the size of repositories, and checks quotas.
pub struct UsageReports {
    reader: Arc<StateReader>,
    long_reads: Arc<LongReads>,
    quotas: QuotaMeters,
}

impl UsageReports {
    pub fn new(state: &StateServices) -> Arc<Self> {
        let StateServices { reader, long_reads, .. } = state;
        let quotas = QuotaMeters::new(reader, long_reads);
        Arc::new(Self { reader: Arc::clone(reader), long_reads: Arc::clone(long_reads), quotas })
    }

    /// Measures the repositories below a prefix. That takes minutes for millions of images, so it ends when the caller
    /// stops waiting.
    ///
    /// # Errors
    /// `NotConfirmed`, `View`.
    pub async fn usage(&self, prefix: &RepoPrefix) -> Result<UsageReport, RegistryError> {
        let (state, prefix) = (self.reader.linearizable().await?, prefix.clone());
        let abandoned = CancellationToken::new();
        let _waiting = abandoned.clone().drop_guard();
        let measure = move || {
            let mut walk = state.read(|view| UsageWalk::new(view, prefix))?;
            // Each step reads a new snapshot, because an old one holds back compaction.
            while state.read(|view| walk.step(view))? {
                if abandoned.is_cancelled() {
                    return Err(RegistryError::Stopping);
                }
            }
            let mut report = state.read(|view| walk.report(view))?;
            for usage in report.repositories.iter_mut().filter(|usage| usage.quota_bytes.is_some()) {
                // Repositories below the prefix may have their own quota, and do not count for this one.
                if let Ok(prefix) = RepoPrefix::parse(&usage.name) {
                    usage.quota_used_bytes = Some(quota::measure(&state, prefix)?);
                }
            }
            Ok(report)
        };
        self.long_reads.run(measure).await?
    }

    /// Refuses an upload if the quota of its repository is full. The first upload after the start of this node, and
    /// uploads below a full quota, wait up to a second for a measurement. Without any measurement, the upload is
    /// permitted.
    ///
    /// # Errors
    /// `Deletion`, `View`.
    pub async fn admit_upload(&self, repo: &RepoName) -> Result<(), RegistryError> {
        let Some((prefix, quota_bytes)) = self.reader.local().read(|view| effective(view, repo))?.quota else {
            return Ok(());
        };
        match self.quotas.used_bytes(&prefix, quota_bytes).await {
            Some(used_bytes) if used_bytes >= quota_bytes => {
                Err(DeletionError::QuotaFull { prefix, used_bytes, quota_bytes }.into())
            }
            _ => Ok(()),
        }
    }

    /// The last measured size of a prefix with a quota, in bytes.
    pub async fn used_of_quota(&self, prefix: &RepoPrefix, quota_bytes: u64) -> Option<u64> {
        self.quotas.used_bytes(prefix, quota_bytes).await
    }
}
