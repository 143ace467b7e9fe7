//! Keeps purged and quarantined images from returning: under their other name, or blob by blob.

use crate::questions::{BarredBlobQuestion, ForeignBlob};
use crate::upstream::{Upstream, if_present};
use portolan_meta::gate;
use portolan_meta::limits::QUARANTINED_DIGESTS;
use portolan_meta::row::{Child, ChildKind};
use portolan_meta::upstream::{deleted_manifests, is_deleted};
use portolan_oci::{Digest, RepoName};
use portolan_registry_base::error::{GateError, RegistryError, UpstreamError};
use portolan_registry_content::push::fetched_children;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Number of barred manifests in a repository beyond which it fetches no blob without its manifest.
const MAX_BARRED: usize = 64;
const CHILDREN_VALID: Duration = Duration::from_secs(24 * 3_600);

struct BarredManifest {
    digest: Digest,
    /// Whether it was barred in this repository. The quarantine of a prefix may be meant for another one.
    is_own: bool,
}

impl Upstream {
    /// Whether a manifest was purged under any name of its repository, or deleted during this migration.
    pub(crate) fn is_deleted(&self, repo: &RepoName, digest: &Digest) -> Result<bool, RegistryError> {
        let is_deleted_in = |name: &RepoName| self.read(|view| is_deleted(view, &self.row, name, digest));
        Ok(is_deleted_in(repo)? || self.row.other_name(repo).map_or(Ok(false), |other| is_deleted_in(&other))?)
    }

    /// Refuses a stored manifest that is purged or quarantined under the other name of its repository.
    pub(crate) fn check_other_name(&self, repo: &RepoName, digest: Digest) -> Result<(), RegistryError> {
        let Some(other) = self.row.other_name(repo) else { return Ok(()) };
        if self.read(|view| is_deleted(view, &self.row, &other, &digest))? {
            return Err(UpstreamError::Barred.into());
        }
        let quarantine = self.read(|view| gate::quarantine(view, &other, &digest))?;
        quarantine.map_or(Ok(()), |row| Err(GateError::from(row.refusal(&other, digest)).into()))
    }

    /// Whether a blob that no stored manifest awaits may be part of a barred image.
    pub(crate) async fn is_barred(self: &Arc<Self>, blob: &ForeignBlob) -> Result<bool, RegistryError> {
        Ok(!self.barred_manifests(&blob.repo)?.is_empty()
            && self.ask(&self.resolvers()?, BarredBlobQuestion(blob.clone()), Self::is_barred_here).await?.1)
    }

    /// A purge leaves only the digest of a manifest, so the upstream has to say which blobs that has.
    pub(crate) async fn is_barred_here(
        self: Arc<Self>,
        BarredBlobQuestion(blob): BarredBlobQuestion,
    ) -> Result<bool, RegistryError> {
        self.node.state.reader.linearizable().await?;
        let (mut open, mut seen) = (self.barred_manifests(&blob.repo)?, BTreeSet::new());
        while let Some(BarredManifest { digest, is_own }) = open.pop() {
            if !seen.insert(digest) {
                continue;
            }
            if seen.len() + open.len() > MAX_BARRED {
                return Ok(true);
            }
            let children = self.children_of(&blob.repo, digest).await?;
            if children.is_empty() && is_own || children.iter().any(|child| child.digest == blob.digest) {
                return Ok(true);
            }
            let platforms = children.iter().filter(|child| child.kind == ChildKind::Manifest);
            open.extend(platforms.map(|child| BarredManifest { digest: child.digest, is_own: true }));
        }
        Ok(false)
    }

    fn barred_manifests(&self, repo: &RepoName) -> Result<Vec<BarredManifest>, RegistryError> {
        self.read(|view| {
            let (mut barred, (quarantines, _)) = (Vec::new(), gate::quarantines(view, None, QUARANTINED_DIGESTS)?);
            for name in [repo.clone()].into_iter().chain(self.row.other_name(repo)) {
                let covering = quarantines.iter().filter(|row| row.prefix.covers(&name));
                barred.extend(covering.map(|row| BarredManifest { digest: row.image, is_own: row.repo == name }));
                let deleted = deleted_manifests(view, &name, MAX_BARRED + 1)?;
                barred.extend(deleted.into_iter().map(|digest| BarredManifest { digest, is_own: true }));
            }
            Ok(barred)
        })
    }

    /// Empty if neither registry has the manifest. It is not stored.
    async fn children_of(&self, repo: &RepoName, digest: Digest) -> Result<Arc<[Child]>, RegistryError> {
        let name = format!("{repo}@{digest}");
        if let Some((children, _)) = self.barred_children.get(&name) {
            return Ok(children);
        }
        let parsed = match self.stored_manifest(repo, &digest)? {
            Some(parsed) => Some(parsed),
            None => if_present(self.get_manifest(repo, &digest.to_string()).await)?.map(|(_, parsed)| parsed),
        };
        let children: Arc<[Child]> = parsed.as_ref().map(fetched_children).transpose()?.unwrap_or_default().into();
        let valid = if parsed.is_some() { CHILDREN_VALID } else { Duration::from_millis(self.row.check_ms) };
        self.barred_children.put(name, Arc::clone(&children), valid);
        Ok(children)
    }
}
