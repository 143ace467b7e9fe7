//! The one check before each write of content, at the node that took the request. Rules that must survive a race, such
//! as immutable tags, belong to the apply instead. A restore from the trash only undoes a deletion, and is not checked.

use portolan_oci::RepoName;
use portolan_registry_base::error::RegistryError;
use portolan_registry_deletion::lifecycle::UsageReports;
use std::sync::Arc;

/// The cause of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteOrigin {
    /// A push by a client.
    Client,
    /// The return of a tag to an earlier manifest.
    Rollback,
}

/// The content of a write.
#[derive(Clone, Copy)]
pub(crate) enum WriteKind {
    Upload,
    Mount,
    Manifest,
}

/// Decides whether a write may begin.
#[derive(Clone)]
pub struct WriteAdmission {
    usage: Arc<UsageReports>,
}

impl WriteAdmission {
    #[must_use]
    pub fn new(usage: &Arc<UsageReports>) -> Self {
        Self { usage: Arc::clone(usage) }
    }

    /// The match has no wildcard, so that a new origin or kind does not compile without a decision.
    pub(crate) async fn admit(
        &self,
        origin: WriteOrigin,
        kind: WriteKind,
        repo: &RepoName,
    ) -> Result<(), RegistryError> {
        match (origin, kind) {
            (WriteOrigin::Client, WriteKind::Upload) => self.usage.admit_upload(repo).await,
            // These store no new blobs, and a full quota must not prevent a rollback.
            (WriteOrigin::Client, WriteKind::Mount | WriteKind::Manifest)
            | (WriteOrigin::Rollback, WriteKind::Upload | WriteKind::Mount | WriteKind::Manifest) => Ok(()),
        }
    }
}
