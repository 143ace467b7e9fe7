//! The resolver makes all requests for the manifests of an upstream, and commits the results.

use crate::gated::{MoveCause, WantedMove, Withholding};
use crate::questions::{ForeignBlob, Resolution, ResolveQuestion};
use crate::upstream::{Upstream, if_present};
use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, try_join_all};
use http::Method;
use portolan_meta::deletion::attached_tag;
use portolan_meta::gate::TagEvidence;
use portolan_meta::query;
use portolan_meta::row::ChildKind;
use portolan_meta::upstream::{FollowedTag, UpstreamChange, followed_tag};
use portolan_oci::manifest::{self, ParsedManifest};
use portolan_oci::{Digest, EntryWithPlatform, RepoName, Tag};
use portolan_registry_base::error::{GateError, RegistryError, UpstreamError};
use portolan_registry_content::admission::{WriteKind, WriteOrigin};
use portolan_registry_content::gating::GATE_ATTEMPTS;
use portolan_registry_content::push::put_fetched;
use portolan_registry_remote::transport::{header, read_body};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// Longest time for which a missing tag or manifest is remembered.
const ABSENCE_VALID: Duration = Duration::from_secs(30);
/// Maximum number of manifests in one image, with its platforms and referrers.
pub(crate) const MAX_MANIFESTS: usize = 4_096;
/// Time for which a pull at a site waits for a selected tag, and for which that is then fetched first.
const ARRIVAL_WAIT: Duration = Duration::from_secs(15);
const DEMAND_VALID: Duration = Duration::from_secs(600);
/// Time for which reports show the last failure of a single image.
const FAILURE_SHOWN: Duration = Duration::from_secs(3_600);

/// The result of [`Upstream::complete`].
#[derive(Default)]
pub(crate) struct FetchedImages {
    pub(crate) bytes: u64,
    /// The stored manifests, each after the index that has led to it.
    pub(crate) manifests: Vec<Digest>,
    /// The manifests that the upstream lacks, or of which it lacks a blob.
    pub(crate) lacking: Vec<Digest>,
}

impl FetchedImages {
    /// Returns the fetched bytes, unless something is lacking.
    pub(crate) fn whole(self) -> Result<u64, UpstreamError> {
        let Some((first, others)) = self.lacking.split_first() else { return Ok(self.bytes) };
        let others = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
        Err(UpstreamError::Denied(format!(
            "the upstream lacks the platform or attachment {first}{others}; the rest is stored"
        )))
    }
}

impl ResolveQuestion {
    pub(crate) fn name(&self) -> String {
        match self {
            Self::Tag(repo, tag) => format!("{repo}:{tag}"),
            Self::Manifest(repo, digest) => format!("{repo}@{digest}"),
            Self::FirstPull(repo, digest) => format!("the first pull of {repo}@{digest}"),
        }
    }

    pub(crate) const fn repo(&self) -> &RepoName {
        let (Self::Tag(repo, _) | Self::Manifest(repo, _) | Self::FirstPull(repo, _)) = self;
        repo
    }
}

/// What the resolver has found out.
struct CheckResult {
    /// Whether there is something to serve.
    exists: bool,
    withheld: Option<Withholding>,
}

impl CheckResult {
    const fn ungated(exists: bool) -> Self {
        Self { exists, withheld: None }
    }
}

impl Upstream {
    /// Brings the state of this node up to date with the upstream.
    pub(crate) async fn resolve(self: &Arc<Self>, question: ResolveQuestion) -> Result<Resolution, RegistryError> {
        if let Some(known) = self.remembered(&question)? {
            return Ok(known);
        }
        let name = question.name();
        let (_, resolution) = self.ask(&self.resolvers()?, question, Self::resolve_here).await?;
        self.catch_up(resolution.index).await?;
        self.resolved.put(name, resolution.clone(), resolution.valid);
        Ok(resolution)
    }

    /// An answer holds only while its result is stored: a deleted image is fetched again.
    fn remembered(&self, question: &ResolveQuestion) -> Result<Option<Resolution>, RegistryError> {
        let Some((known, valid)) = self.resolved.get(&question.name()) else { return Ok(None) };
        let holds = match question {
            _ if !self.still_withholds(question.repo(), &known)? => false,
            _ if !known.exists => true,
            ResolveQuestion::Tag(repo, tag) => self.read(|view| query::tag(view, repo, tag))?.is_some(),
            ResolveQuestion::Manifest(repo, digest) => self.has(repo, ChildKind::Manifest, digest)?,
            ResolveQuestion::FirstPull(repo, digest) => {
                self.has(repo, ChildKind::Manifest, digest)? && !self.is_withheld(repo, digest)?
            }
        };
        Ok(holds.then_some(Resolution { valid, ..known }))
    }

    pub(crate) async fn resolve_here(self: Arc<Self>, question: ResolveQuestion) -> Result<Resolution, RegistryError> {
        let (own, name) = (Arc::clone(&self), question.name());
        let work = async move {
            // The asking node may know that another one has served the image.
            if own.remembered(&question)?.is_some_and(|known| known.refusal().is_some()) {
                own.node.state.reader.confirm().await?;
            }
            if let Some(known) = own.remembered(&question)? {
                return Ok(known);
            }
            let found = own.check(&question).await;
            let is_barred = matches!(found, Err(RegistryError::Upstream(UpstreamError::Barred)));
            let CheckResult { exists, withheld } = match found {
                _ if is_barred => CheckResult::ungated(false),
                found => found.inspect_err(|error| own.note_failure(&question.name(), error))?,
            };

            let check = Duration::from_millis(own.row.check_ms);
            let valid = match &withheld {
                Some(withholding) => withholding.valid(check, exists, own.node.state.reader.now_ms()),
                None if exists => check,
                None => check.min(ABSENCE_VALID),
            };
            let withheld = withheld.map(Box::new);
            let resolution = Resolution { exists, is_barred, index: own.applied(), valid, withheld };
            own.resolved.put(question.name(), resolution.clone(), valid);
            Ok(resolution)
        };
        Ok(self.resolving.join(&self.node.tasks, name, work.boxed()).await?)
    }

    async fn check(self: &Arc<Self>, question: &ResolveQuestion) -> Result<CheckResult, RegistryError> {
        match question {
            ResolveQuestion::Tag(repo, tag) if self.follows_tag(repo, tag)? => {
                self.await_tag(repo, tag).await.map(CheckResult::ungated)
            }
            ResolveQuestion::Tag(repo, tag) => self.check_tag(repo, tag).await,
            ResolveQuestion::Manifest(repo, digest) => {
                self.check_manifest(repo, *digest).await.map(CheckResult::ungated)
            }
            ResolveQuestion::FirstPull(repo, digest) => {
                let withheld = self.check_first_pull(repo, *digest, true).await?;
                Ok(CheckResult { exists: withheld.is_none(), withheld })
            }
        }
    }

    pub(crate) fn followed(&self, repo: &RepoName, tag: &Tag) -> Result<FollowedTag, RegistryError> {
        self.read(|view| followed_tag(view, &self.row, repo, tag))
    }

    pub(crate) fn note_failure(&self, image: &str, error: &RegistryError) {
        if !matches!(error, RegistryError::Upstream(UpstreamError::Down(_) | UpstreamError::RateLimited { .. })) {
            self.last_failure.put((), format!("{image}: {error}"), FAILURE_SHOWN);
        }
    }

    async fn check_manifest(self: &Arc<Self>, repo: &RepoName, digest: Digest) -> Result<bool, RegistryError> {
        if self.is_deleted(repo, &digest)? {
            return Err(UpstreamError::Barred.into());
        }
        Ok(if_present(self.store_manifest(repo, digest).await)?.is_some())
    }

    /// A pull must not write a selected tag: the image would be incomplete, and its release too.
    async fn await_tag(&self, repo: &RepoName, tag: &Tag) -> Result<bool, RegistryError> {
        let (known, deadline) = (self.followed(repo, tag)?, Instant::now() + ARRIVAL_WAIT);
        if known.digest.is_some() || attached_tag(tag).is_some() {
            return Ok(known.digest.is_some());
        }
        let asked = match self.follow_status().outage {
            Some(cause) => Err(UpstreamError::Down(cause).into()),
            None => if_present(self.digest_of(repo, tag).await),
        };
        // Offline, a tag that the hub has deleted stays deleted.
        if asked.or_else(|error| if known.revision > 0 { Ok(None) } else { Err(error) })?.is_none() {
            return Ok(false);
        }
        if let Some(site) = &self.site {
            site.demanded.put((repo.clone(), tag.clone()), (), DEMAND_VALID);
        }
        let mut applied = self.node.layers.consensus.applied();
        while self.followed(repo, tag)?.digest.is_none() {
            if !matches!(timeout_at(deadline, applied.changed()).await, Ok(Ok(()))) {
                let reason = "its release has not arrived at this site yet; retry later, or see `portolan upstream ls`";
                return Err(UpstreamError::failed(reason).into());
            }
        }
        Ok(true)
    }

    async fn check_tag(self: &Arc<Self>, repo: &RepoName, tag: &Tag) -> Result<CheckResult, RegistryError> {
        // A resolver that lags would take a change for none, or lose its move. Without a leader it can only compare.
        self.node.state.reader.confirm().await?;
        let known = self.followed(repo, tag)?;
        let Some(digest) = if_present(self.digest_of(repo, tag).await)? else {
            return self.follow(repo, tag, known, None, None).await.map(|()| CheckResult::ungated(false));
        };
        if self.is_deleted(repo, &digest)? {
            self.follow(repo, tag, known, None, None).await?;
            return Err(UpstreamError::Barred.into());
        }

        // If the old image is deleted or evicted while a gate examines the new one, the tag has nothing left to serve.
        // That is no reason for a refusal, because the next attempt gives the tag its old image back.
        let mut known = known;
        for _ in 0..GATE_ATTEMPTS {
            let withheld = self.move_tag(WantedMove { repo, tag, known, digest, cause: MoveCause::Pull }).await?;
            let current = self.followed(repo, tag)?;
            let exists = withheld.is_none() || current.digest.is_some();
            if exists || current.revision == known.revision {
                return Ok(CheckResult { exists, withheld });
            }
            known = current;
        }
        Err(GateError::Outdated.into())
    }

    /// Commits what the upstream says about a tag, if that is news. Gates apply only if there is evidence.
    pub(crate) async fn follow(
        &self,
        repo: &RepoName,
        tag: &Tag,
        known: FollowedTag,
        to: Option<Digest>,
        evidence: Option<TagEvidence>,
    ) -> Result<(), RegistryError> {
        self.end_waiting(repo, tag, to.is_none() || to == known.digest).await?;
        if to == known.digest.filter(|_| !known.is_gone) || self.follows_tag(repo, tag)? {
            return Ok(());
        }
        self.change(UpstreamChange::Follow {
            repo: repo.clone(),
            tag: tag.clone(),
            revision: known.revision,
            to,
            evidence,
        })
        .await
    }

    /// The entries of a stored index; none for any other manifest.
    pub(crate) fn platform_entries(
        &self,
        repo: &RepoName,
        digest: Digest,
    ) -> Result<Vec<EntryWithPlatform>, RegistryError> {
        let stored = self.read(|view| query::manifest(view, repo, &digest))?;
        Ok(stored.map(|stored| EntryWithPlatform::all_of(&stored.bytes)).unwrap_or_default())
    }

    /// The manifests of a new image for the platforms that are stored of the old one. Those that were only stored
    /// because of a gate do not count.
    pub(crate) fn successors(&self, repo: &RepoName, old: Digest, new: Digest) -> Result<Vec<Digest>, RegistryError> {
        let mut before = self.platform_entries(repo, old)?;
        let after = self.platform_entries(repo, new)?;
        if before.is_empty() || after.is_empty() {
            return Ok(vec![new]);
        }
        before.retain(|entry| self.has(repo, ChildKind::Manifest, &entry.digest).unwrap_or(true));
        before.retain(|entry| !self.is_withheld(repo, &entry.digest).unwrap_or(false));
        Ok(after
            .into_iter()
            .filter(|entry| before.iter().any(|stored| stored.is_like(entry)))
            .map(|entry| entry.digest)
            .collect())
    }

    /// Asks for the digest of a tag. Docker Hub does not count a `HEAD` as a pull.
    pub(crate) async fn digest_of(&self, repo: &RepoName, tag: &Tag) -> Result<Digest, RegistryError> {
        let named = match self
            .client()?
            .get(&Method::HEAD, &self.remote_name(repo)?, &format!("manifests/{tag}"), None)
            .await
        {
            // The registry may have no `HEAD`. Otherwise, the response to a `GET` has its reason.
            Err(UpstreamError::Denied(_)) => None,
            response => header(&response?, "docker-content-digest").and_then(|digest| digest.parse().ok()),
        };
        match named {
            Some(digest) => Ok(digest),
            None => Ok(Digest::sha256_of(&self.get_manifest(repo, tag.as_str()).await?.0)),
        }
    }

    pub(crate) async fn get_manifest(
        &self,
        repo: &RepoName,
        reference: &str,
    ) -> Result<(Bytes, ParsedManifest), RegistryError> {
        let response =
            self.client()?.get(&Method::GET, &self.remote_name(repo)?, &format!("manifests/{reference}"), None).await?;
        let content_type = header(&response, "content-type").map(str::to_owned);
        let bytes =
            read_body(response, self.node.config.limits.manifest_bytes.try_into().unwrap_or(usize::MAX)).await?;
        let parsed = manifest::parse(content_type.as_deref(), &bytes).map_err(|error| {
            // Anything else may be the error page of a proxy.
            let is_manifest =
                serde_json::from_slice(&bytes).is_ok_and(|body: serde_json::Value| body["schemaVersion"].is_number());
            if is_manifest {
                UpstreamError::Denied(format!("the manifest of the upstream is refused: {error}"))
            } else {
                UpstreamError::failed(error)
            }
        })?;
        Ok((bytes, parsed))
    }

    pub(crate) async fn store_manifest(self: &Arc<Self>, repo: &RepoName, digest: Digest) -> Result<(), RegistryError> {
        let (own, name, repo) = (Arc::clone(self), format!("{repo}@{digest}"), repo.clone());
        let work = async move {
            if own.has(&repo, ChildKind::Manifest, &digest)? {
                return Ok(());
            }
            if own.is_deleted(&repo, &digest)? {
                return Err(UpstreamError::NotFound.into());
            }
            own.node.state.reader.linearizable().await?;
            own.node.admission.admit(WriteOrigin::Upstream, WriteKind::Manifest, &repo).await?;
            *own.last_miss_ms.lock() = Some(own.node.state.reader.now_ms());
            let fetched = own.get_manifest(&repo, &digest.to_string()).await?;
            if Digest::of(digest.algorithm(), &fetched.0) != digest {
                return Err(RegistryError::DigestMismatch { expected: digest });
            }
            own.put_manifest(&repo, digest, fetched).await
        };
        Ok(self.storing.join(&self.node.tasks, name, work.boxed()).await?)
    }

    /// An index in the trash keeps its edges, so it returns only after the platforms that were deleted with it.
    fn put_manifest<'a>(
        self: &'a Arc<Self>,
        repo: &'a RepoName,
        digest: Digest,
        fetched: (Bytes, ParsedManifest),
    ) -> BoxFuture<'a, Result<(), RegistryError>> {
        Box::pin(async move {
            let is_document = self.is_plain_document(&fetched.1);
            let mut restored = BTreeSet::new();
            loop {
                match put_fetched(&self.node.state.writer, repo, digest, fetched.clone(), is_document).await {
                    Err(RegistryError::ChildrenUnknown(platforms))
                        if platforms.iter().any(|one| !restored.contains(one)) =>
                    {
                        for platform in platforms {
                            self.store_manifest(repo, platform).await?;
                            restored.insert(platform);
                        }
                    }
                    result => return result,
                }
            }
        })
    }

    /// Stores these manifests with all their platforms and blobs, and adds them to `seen`. Skips those that the
    /// upstream lacks, unless that leaves no image.
    pub(crate) fn complete<'a>(
        self: &'a Arc<Self>,
        repo: &'a RepoName,
        mut open: Vec<Digest>,
        seen: &'a mut BTreeSet<Digest>,
    ) -> BoxFuture<'a, Result<FetchedImages, RegistryError>> {
        Box::pin(async move {
            let (mut fetched, mut has_image, mut absence) = (FetchedImages::default(), false, None);
            while let Some(digest) = open.pop() {
                if !seen.insert(digest) {
                    continue;
                }
                if seen.len() + open.len() > MAX_MANIFESTS {
                    return Err(RegistryError::TooMany {
                        what: "manifests in one image".to_owned(),
                        limit: MAX_MANIFESTS,
                    });
                }
                match self.store_with_blobs(repo, digest).await {
                    Ok((manifests, bytes)) => {
                        has_image = has_image || manifests.is_empty() && !self.is_attestation(repo, &digest)?;
                        open.extend(manifests);
                        fetched.bytes += bytes;
                        fetched.manifests.push(digest);
                    }
                    Err(RegistryError::Upstream(error)) if error.is_absent() => {
                        fetched.lacking.push(digest);
                        absence = Some(error);
                    }
                    Err(error) => return Err(error),
                }
            }
            absence.filter(|_| !has_image).map_or(Ok(fetched), |error| Err(error.into()))
        })
    }

    /// BuildKit lists attestations in an index like platforms.
    fn is_attestation(&self, repo: &RepoName, digest: &Digest) -> Result<bool, RegistryError> {
        let blobs = self.stored_manifest(repo, digest)?.map(|parsed| parsed.blobs).unwrap_or_default();
        Ok(blobs.iter().any(|blob| blob.media_type == "application/vnd.in-toto+json"))
    }

    async fn store_with_blobs(
        self: &Arc<Self>,
        repo: &RepoName,
        digest: Digest,
    ) -> Result<(Vec<Digest>, u64), RegistryError> {
        self.has_or_gets(repo, digest).await?;
        self.store_blobs(repo, self.stored_manifest(repo, &digest)?.ok_or(UpstreamError::NotFound)?).await
    }

    pub(crate) fn stored_manifest(
        &self,
        repo: &RepoName,
        digest: &Digest,
    ) -> Result<Option<ParsedManifest>, RegistryError> {
        let stored = self.read(|view| query::manifest(view, repo, digest))?;
        Ok(stored.map(|stored| manifest::parse(Some(&stored.row.media_type), &stored.bytes)).transpose()?)
    }

    pub(crate) async fn has_or_gets(self: &Arc<Self>, repo: &RepoName, digest: Digest) -> Result<bool, RegistryError> {
        Ok(self.has(repo, ChildKind::Manifest, &digest)?
            || self.resolve(ResolveQuestion::Manifest(repo.clone(), digest)).await?.exists)
    }

    /// Stores the blobs that a manifest lists. Returns the manifests that it lists, and the fetched bytes.
    pub(crate) async fn store_blobs(
        self: &Arc<Self>,
        repo: &RepoName,
        mut parsed: ParsedManifest,
    ) -> Result<(Vec<Digest>, u64), RegistryError> {
        for entry in parsed.either {
            let is_manifest =
                !self.has(repo, ChildKind::Blob, &entry.digest)? && self.has_or_gets(repo, entry.digest).await?;
            if is_manifest { &mut parsed.manifests } else { &mut parsed.blobs }.push(entry);
        }
        let blob = |entry: portolan_oci::Descriptor| ForeignBlob {
            repo: repo.clone(),
            digest: entry.digest,
            size: entry.size,
        };
        let mut sizes = try_join_all(parsed.blobs.into_iter().map(|entry| self.store_blob(blob(entry)))).await?;
        // The old registry may be the only one that has a non-distributable layer.
        for entry in parsed.optional.into_iter().filter(|_| self.row.migrates) {
            sizes.extend(if_present(self.store_blob(blob(entry)).await)?);
        }
        Ok((parsed.manifests.into_iter().map(|entry| entry.digest).collect(), sizes.into_iter().sum()))
    }
}
