//! Fetches what gates need to know about an image, and commits their verdicts.

use super::withholding::Withholding;
use crate::questions::LookupQuestion;
use crate::upstream::{Upstream, if_present};
use http::Method;
use portolan_meta::cache_gate::{self, CacheAdmission, CacheChange, ROWS_PER_CHANGE};
use portolan_meta::command::Command;
use portolan_meta::gate::GateRow;
use portolan_oci::manifest::ManifestKind;
use portolan_oci::{Digest, Reference, RepoName, Tag};
use portolan_registry_base::error::{RegistryError, UpstreamError};
use portolan_registry_base::telemetry::gate_decisions;
use portolan_registry_content::gating::{CacheCheck, CacheVerdict};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Time for which the resolver waits for a scan. The node that has taken the pull then asks again.
pub(super) const SCAN_WAIT: Duration = Duration::from_secs(5);
const SCAN_POLL: Duration = Duration::from_millis(200);

impl Upstream {
    /// Evaluates gates for a stored image, after fetching its signatures if they need some. While it only lacks a scan,
    /// this waits for up to `patience`.
    pub(super) async fn examine(
        self: &Arc<Self>,
        check: &CacheCheck<'_>,
        patience: Duration,
    ) -> Result<CacheVerdict, RegistryError> {
        if !check.has_passed && check.gates.iter().any(|gate| !gate.requirements.is_empty()) {
            let attached = Box::pin(self.attached(check.repo, check.digest)).await?;
            if_present(self.complete(check.repo, attached, &mut BTreeSet::new()).await)?;
        }
        self.evaluate(check, patience).await
    }

    /// [`Self::examine`] with what is stored.
    pub(super) async fn evaluate(
        &self,
        check: &CacheCheck<'_>,
        patience: Duration,
    ) -> Result<CacheVerdict, RegistryError> {
        let deadline = Instant::now() + patience;
        loop {
            let verdict = self.node.admission.gates.check_cached(check).await?;
            if !verdict.is_pending() || Instant::now() >= deadline {
                return Ok(verdict);
            }
            sleep(SCAN_POLL).await;
        }
    }

    /// Stores these manifests of an image without their layers, and the entries of those that are indexes. Returns the
    /// ones that the upstream has.
    pub(super) async fn store_platforms(
        self: &Arc<Self>,
        repo: &RepoName,
        mut open: Vec<Digest>,
    ) -> Result<Vec<Digest>, RegistryError> {
        let mut seen = BTreeSet::new();
        let mut stored = Vec::new();
        while let Some(digest) = open.pop() {
            if !seen.insert(digest) {
                continue;
            }
            if seen.len() > ROWS_PER_CHANGE {
                let what = "platforms of an image in a gated cache".to_owned();
                return Err(RegistryError::TooMany { what, limit: ROWS_PER_CHANGE });
            }

            if self.has_or_gets(repo, digest).await? {
                open.extend(self.entries(repo, &digest)?.into_iter().flatten());
                stored.push(digest);
            }
        }
        Ok(stored)
    }

    /// The manifests that a stored index lists; `None` for any other manifest.
    pub(super) fn entries(&self, repo: &RepoName, digest: &Digest) -> Result<Option<Vec<Digest>>, RegistryError> {
        let index = self.stored_manifest(repo, digest)?.filter(|parsed| {
            let has_blobs = !parsed.blobs.is_empty() || !parsed.optional.is_empty();
            parsed.kind == ManifestKind::Index && !has_blobs
        });
        Ok(index.map(|index| index.manifests.iter().chain(&index.either).map(|entry| entry.digest).collect()))
    }

    /// The manifests whose findings count at the first pull of an image. The platforms of an index have first pulls of
    /// their own, so nobody waits for one that nobody uses.
    pub(super) fn own_platforms(&self, repo: &RepoName, digest: Digest) -> Result<Vec<Digest>, RegistryError> {
        Ok(if self.entries(repo, &digest)?.is_some() { Vec::new() } else { vec![digest] })
    }

    /// Whether the upstream still has a manifest. Its publisher may have deleted it while it was coming of age.
    pub(super) async fn is_at_upstream(
        self: &Arc<Self>,
        repo: &RepoName,
        digest: &Digest,
    ) -> Result<bool, RegistryError> {
        Ok(self.look_up(repo, Reference::Digest(*digest)).await?.is_some())
    }

    /// The digest of a reference at the upstream. A dry run asks at any node, and `--via` may forbid that one to connect.
    pub(super) async fn look_up(
        self: &Arc<Self>,
        repo: &RepoName,
        reference: Reference,
    ) -> Result<Option<Digest>, RegistryError> {
        let question = LookupQuestion(repo.clone(), reference.to_string());
        Ok(self.ask(&self.resolvers()?, question, Self::look_up_here).await?.1)
    }

    pub(crate) async fn look_up_here(
        self: Arc<Self>,
        LookupQuestion(repo, reference): LookupQuestion,
    ) -> Result<Option<Digest>, RegistryError> {
        let digest = match reference.parse().map_err(UpstreamError::failed)? {
            Reference::Tag(tag) => return if_present(self.digest_of(&repo, &tag).await),
            Reference::Digest(digest) => digest,
        };

        let path = format!("manifests/{digest}");
        let answer = match self.client()?.get(&Method::HEAD, &self.remote_name(&repo)?, &path, None).await {
            // The registry may have no `HEAD`.
            Err(UpstreamError::Denied(_)) => self.get_manifest(&repo, &digest.to_string()).await.map(drop),
            answer => answer.map(drop).map_err(RegistryError::from),
        };
        Ok(if_present(answer)?.map(|()| digest))
    }

    pub(super) async fn commit(&self, change: CacheChange) -> Result<(), RegistryError> {
        Box::pin(self.node.state.writer.commit(Command::CacheGate(Box::new(change)))).await
    }

    /// Commits that an image is served, and counts the decision if some of `gates` have made one.
    pub(super) async fn admit(&self, admission: CacheAdmission, gates: &[GateRow]) -> Result<(), RegistryError> {
        self.commit(CacheChange::Admit(admission)).await?;
        if !gates.is_empty() {
            gate_decisions("passed").increment(1);
        }
        Ok(())
    }

    /// Records the reason for `gate withheld`, if it is news.
    pub(super) async fn explain(
        &self,
        repo: &RepoName,
        tag: Option<&Tag>,
        withholding: &Withholding,
    ) -> Result<(), RegistryError> {
        let Withholding { digest, reason, .. } = withholding;
        let known = self.read(|view| match tag {
            Some(tag) => Ok(cache_gate::waiting_tag(view, repo, tag)?.map(|row| row.reason)),
            None => cache_gate::mark(view, repo, digest),
        })?;

        // The scanner skips an image that nobody has used for a month, and the minimum age may be longer.
        self.node.pull_times.record(repo, digest, false);

        if known.is_none_or(|known| known == *reason) {
            return Ok(());
        }
        let repo = repo.clone();
        let tag = tag.cloned();
        self.commit(CacheChange::Explain { repo, tag, digest: *digest, reason: reason.clone() }).await
    }
}
