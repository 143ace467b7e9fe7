//! Ends the mark of a withheld manifest: because it passes the gates, or because a maintainer overrides them.

use super::examination::SCAN_WAIT;
use super::withholding::Withholding;
use crate::upstream::Upstream;
use futures::future::BoxFuture;
use portolan_meta::cache_gate::{self, AdmissionGround, CacheAdmission, CacheChange, CacheEvidence, ImageRecord};
use portolan_meta::gate::GateRow;
use portolan_meta::query;
use portolan_meta::row::ChildKind;
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, Reference, RepoName};
use portolan_registry_base::error::{GateError, RegistryError, UpstreamError};
use portolan_registry_content::gating::{CacheCheck, CacheVerdict, GATE_ATTEMPTS};
use portolan_registry_content::pull::missing_manifest;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Number of waiting indexes that the pull of one of their platforms examines.
const EXAMINED_INDEXES: usize = 4;
const WITHDRAWN: &str = "the upstream has rolled back or deleted its tag while it was withheld";

/// One evaluation of the gates that check first pulls.
struct FirstPull<'a> {
    upstream: &'a Arc<Upstream>,
    repo: &'a RepoName,
    gates: Vec<GateRow>,
    revision: Option<u64>,
    patience: Duration,
    /// `Some` for a dry run, which commits nothing: the manifests that it would have admitted so far.
    previewed: Option<&'a BTreeSet<Digest>>,
}

impl Upstream {
    /// Ends the mark of a stored manifest, or returns why it stays.
    pub(crate) fn check_first_pull<'a>(
        self: &'a Arc<Self>,
        repo: &'a RepoName,
        digest: Digest,
        waits_for_scan: bool,
    ) -> BoxFuture<'a, Result<Option<Withholding>, RegistryError>> {
        Box::pin(async move {
            for _ in 0..GATE_ATTEMPTS {
                self.node.state.reader.linearizable().await?;
                let patience = if waits_for_scan { SCAN_WAIT } else { Duration::ZERO };
                match FirstPull::new(self, repo, patience)?.run(digest).await {
                    Err(RegistryError::Gate(GateError::Outdated)) => {}
                    result => return result,
                }
            }
            Err(GateError::Outdated.into())
        })
    }

    /// Fails if the gates would refuse the pull of a stored manifest. Its mark stays, and `previewed` gets it instead.
    pub(crate) fn preview_admission<'a>(
        self: &'a Arc<Self>,
        repo: &'a RepoName,
        digest: Digest,
        previewed: &'a mut BTreeSet<Digest>,
    ) -> BoxFuture<'a, Result<(), RegistryError>> {
        Box::pin(async move {
            if !self.is_withheld(repo, &digest)? || previewed.contains(&digest) {
                return Ok(());
            }

            let pull = FirstPull { previewed: Some(previewed), ..FirstPull::new(self, repo, SCAN_WAIT)? };
            if let Some(withholding) = pull.run(digest).await? {
                return Err(withholding.error(repo).into());
            }
            previewed.insert(digest);
            Ok(())
        })
    }

    /// Lets an image and its platforms pass all gates of this cache from now on. Fails unless one of the two registries
    /// has the image.
    pub fn override_gates<'a>(
        self: Arc<Self>,
        repo: &'a RepoName,
        digest: Digest,
        is_dry_run: bool,
    ) -> BoxFuture<'a, Result<(), RegistryError>> {
        Box::pin(async move {
            let is_known = match self.stored_manifest(repo, &digest)? {
                None if is_dry_run => self.is_at_upstream(repo, &digest).await?,
                _ => self.has_or_gets(repo, digest).await?,
            };
            if !is_known {
                let reference = Reference::Digest(digest);
                return Err(self.read(|view| Ok(missing_manifest(view, repo, &reference)))?);
            }
            if is_dry_run {
                return Ok(());
            }

            let ground = AdmissionGround::Overridden;
            let admission =
                CacheAdmission { repo: repo.clone(), digest, platforms: Vec::new(), ground, evidence: None, tag: None };
            self.commit(CacheChange::Admit(admission)).await
        })
    }
}

impl<'a> FirstPull<'a> {
    fn new(upstream: &'a Arc<Upstream>, repo: &'a RepoName, patience: Duration) -> Result<Self, RegistryError> {
        let revision = upstream.read(cache_gate::revision)?;
        let mut gates = upstream.read(|view| cache_gate::enforced_gates(view, repo))?;
        gates.retain(GateRow::checks_first_pulls);
        Ok(Self { upstream, repo, gates, revision, patience, previewed: None })
    }

    async fn run(&self, digest: Digest) -> Result<Option<Withholding>, RegistryError> {
        let Self { upstream, repo, .. } = *self;
        let is_withheld = upstream.is_withheld(repo, &digest)?;
        // It may have been served under the other name of its repository.
        let served = upstream.read(|view| ImageRecord::read(view, repo, &digest))?.served;
        if !is_withheld {
            // A purge also removes the mark, while a pull that has read the manifest is still waiting.
            return served.map(|_| None).ok_or(UpstreamError::NotFound.into());
        }

        let indexes = upstream.read(|view| indexes_of(view, repo, &digest))?;
        let is_overridden = indexes.iter().any(|(_, record)| record.is_overridden());
        if served.is_none() && !self.gates.is_empty() && upstream.is_document(repo, digest).await? {
            return self.admit(digest, AdmissionGround::Exempt, CacheEvidence::default()).await.map(|()| None);
        }

        let verdict = if served.is_some() || is_overridden || self.gates.is_empty() {
            CacheVerdict::default()
        } else {
            self.verdict(digest, &indexes).await?
        };

        if verdict.passes() {
            let ground = if is_overridden { Some(AdmissionGround::Overridden) } else { served };
            self.admit(digest, ground.unwrap_or(AdmissionGround::Passed), verdict.evidence).await?;
            return Ok(None);
        }

        let withholding = Withholding::new(digest, &verdict, self.revision);
        if self.previewed.is_none() {
            upstream.explain(repo, None, &withholding).await?;
        }
        Ok(Some(withholding))
    }

    /// A platform inherits the age and the signatures of an index that has passed. Without one, it needs its own.
    async fn verdict(&self, digest: Digest, indexes: &[(Digest, ImageRecord)]) -> Result<CacheVerdict, RegistryError> {
        let is_previewed = |index| self.previewed.is_some_and(|previewed| previewed.contains(index));
        let passed = indexes.iter().find(|(index, record)| record.has_passed() || is_previewed(index));
        if let Some((index, _)) = passed {
            return self.inherited_verdict(digest, *index).await;
        }

        if !indexes.is_empty() && indexes.iter().all(|(_, record)| self.is_withdrawn(record)) {
            return Ok(CacheVerdict::refusal(WITHDRAWN.to_owned()));
        }

        let mut of_index = None;
        for (index, _) in indexes.iter().take(EXAMINED_INDEXES) {
            let verdict = self.own_verdict(*index).await?;
            if verdict.passes() {
                self.admit(*index, AdmissionGround::Passed, verdict.evidence).await?;
                return self.inherited_verdict(digest, *index).await;
            }
            of_index.get_or_insert(verdict);
        }

        // Publishers usually sign only the index, so its reasons are the useful ones.
        let own = self.own_verdict(digest).await?;
        Ok(of_index.filter(|_| !own.passes() && !own.is_pending()).unwrap_or(own))
    }

    async fn inherited_verdict(&self, digest: Digest, index: Digest) -> Result<CacheVerdict, RegistryError> {
        let Self { upstream, repo, .. } = *self;
        let platforms = upstream.own_platforms(repo, digest)?;
        let check = CacheCheck {
            repo,
            gates: &self.gates,
            digest: index,
            has_passed: true,
            since_ms: None,
            platforms: &platforms,
        };
        upstream.examine(&check, self.patience).await
    }

    /// Registries keep the digest of an image that has lost its tag. So its age must not let a pinned digest pass.
    fn is_withdrawn(&self, record: &ImageRecord) -> bool {
        record.is_withdrawn && cache_gate::min_age_ms(&self.gates) > 0
    }

    async fn own_verdict(&self, digest: Digest) -> Result<CacheVerdict, RegistryError> {
        let Self { upstream, repo, .. } = *self;
        if self.is_withdrawn(&upstream.read(|view| ImageRecord::read(view, repo, &digest))?) {
            return Ok(CacheVerdict::refusal(WITHDRAWN.to_owned()));
        }

        let platforms = upstream.own_platforms(repo, digest)?;
        let check =
            CacheCheck { repo, gates: &self.gates, digest, has_passed: false, since_ms: None, platforms: &platforms };
        let verdict = upstream.examine(&check, self.patience).await?;

        let passes_by_age = verdict.passes() && cache_gate::min_age_ms(&self.gates) > 0;
        if passes_by_age && !upstream.is_at_upstream(repo, &digest).await? {
            return Ok(CacheVerdict::refusal("the upstream no longer has it".to_owned()));
        }
        Ok(verdict)
    }

    async fn admit(
        &self,
        digest: Digest,
        ground: AdmissionGround,
        evidence: CacheEvidence,
    ) -> Result<(), RegistryError> {
        if self.previewed.is_some() {
            return Ok(());
        }

        let evidence = Some(CacheEvidence { revision: self.revision, ..evidence });
        let admission =
            CacheAdmission { repo: self.repo.clone(), digest, platforms: Vec::new(), ground, evidence, tag: None };
        self.upstream.admit(admission, &self.gates).await
    }
}

/// The stored indexes that list a manifest, the longest known first.
fn indexes_of(view: &dyn View, repo: &RepoName, digest: &Digest) -> Result<Vec<(Digest, ImageRecord)>, ViewError> {
    let Some(row) = query::repo(view, repo)? else { return Ok(Vec::new()) };

    let mut indexes = Vec::new();
    for index in query::parents(view, ChildKind::Manifest, digest, row.id, usize::MAX)? {
        indexes.push((index, ImageRecord::read(view, repo, &index)?));
    }
    indexes.sort_by_key(|(_, record)| record.first_seen_ms);
    Ok(indexes)
}
