//! The one check before each write of content, at the node that took the request. Rules that must survive a race, such
//! as immutable tags, belong to the apply instead. A restore from the trash only undoes a deletion, and is not checked.

use crate::gating::TagGates;
use portolan_meta::placement::{is_shared_as_widely, residency_conflict};
use portolan_meta::query;
use portolan_meta::upstream::upstream_of;
use portolan_oci::{Digest, RepoName};
use portolan_registry_base::error::{GateError, RegistryError, UpstreamError};
use portolan_registry_base::state::{StateReader, StateServices};
use portolan_registry_deletion::lifecycle::UsageReports;
use std::sync::Arc;

/// The cause of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteOrigin {
    /// A push by a client.
    Client,
    /// The return of a tag to an earlier manifest.
    Rollback,
    /// A cache or a migration fetches from another registry.
    Upstream,
    /// The copy of an image from another repository.
    Promotion,
    /// The SBOM that the cluster has made of an image.
    Scanner,
}

/// The content of a write.
#[derive(Clone, Copy)]
pub enum WriteKind {
    Upload,
    Mount,
    Manifest,
}

/// Decides whether a write may begin.
#[derive(Clone)]
pub struct WriteAdmission {
    usage: Arc<UsageReports>,
    reader: Arc<StateReader>,
    pub gates: Arc<dyn TagGates>,
}

impl WriteAdmission {
    #[must_use]
    pub fn new(state: &StateServices, usage: &Arc<UsageReports>, gates: Arc<dyn TagGates>) -> Self {
        Self { usage: Arc::clone(usage), reader: Arc::clone(&state.reader), gates }
    }

    /// The match has no wildcard, so that a new origin or kind does not compile without a decision.
    pub async fn admit(&self, origin: WriteOrigin, kind: WriteKind, repo: &RepoName) -> Result<(), RegistryError> {
        if !matches!(origin, WriteOrigin::Upstream | WriteOrigin::Scanner)
            && self.reader.local().read(|view| upstream_of(view, repo))?.is_some_and(|row| !row.migrates)
        {
            return Err(UpstreamError::Denied(format!(
                "{repo} is a cache of another registry; push to another repository"
            ))
            .into());
        }
        match (origin, kind) {
            (WriteOrigin::Client | WriteOrigin::Promotion, WriteKind::Upload) | (WriteOrigin::Upstream, _) => {
                self.usage.admit_upload(repo).await
            }
            // These store no new blobs, and a full quota must prevent neither a rollback nor a scan.
            (WriteOrigin::Client | WriteOrigin::Promotion, WriteKind::Mount | WriteKind::Manifest)
            | (
                WriteOrigin::Rollback | WriteOrigin::Scanner,
                WriteKind::Upload | WriteKind::Mount | WriteKind::Manifest,
            ) => Ok(()),
        }
    }

    /// Checks that a mount does not let further regions store a blob that `never-outside` restricts. Returns false if
    /// the check has found that `from` lacks the blob.
    pub(crate) async fn admit_mount(
        &self,
        from: &RepoName,
        repo: &RepoName,
        digest: &Digest,
    ) -> Result<bool, RegistryError> {
        let Some(reason) = self.reader.local().read(|view| residency_conflict(view, from, repo))? else {
            return Ok(true);
        };

        // A node that lags would miss a new blob of `from`, and the client would upload it.
        let state = self.reader.linearizable().await?;
        if state.read(|view| query::visible_blob(view, from, digest))?.is_none() {
            return Ok(false);
        }

        let is_shared = state.read(|view| is_shared_as_widely(view, digest, repo))?;
        if is_shared { Ok(true) } else { Err(GateError::Denied(reason).into()) }
    }
}
