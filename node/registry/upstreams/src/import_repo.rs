//! Copies the images of one repository, or compares them.

use crate::gated::{MoveCause, WantedMove, Withholding};
use crate::import_plan::{WantedImages, has_fetched_tag};
use crate::resolver::FetchedImages;
use crate::upstream::{Upstream, if_present};
use portolan_meta::immutable::immutable;
use portolan_meta::row::ChildKind;
use portolan_meta::upstream::{self, FollowedTag};
use portolan_meta::view::{View, ViewError};
use portolan_meta::{cache_gate, gate, query};
use portolan_oci::{Digest, Reference, RepoName, Tag, media_type};
use portolan_registry_base::config::ms;
use portolan_registry_base::error::{RegistryError, UpstreamError};
use portolan_registry_base::telemetry::gate_decisions;
use portolan_registry_remote::page::referrers_tag;
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use tokio::time::Instant;

struct ForeignImage {
    digest: Digest,
    tag: Option<ImportedTag>,
}

/// A tag with its state here, and its digest at the upstream.
struct ImportedTag {
    tag: Tag,
    known: FollowedTag,
    digest: Digest,
}

/// What a pass has done about an image, or found out.
pub(crate) enum ImportResult {
    /// It is complete here, after fetching this many bytes.
    Stored(u64),
    /// The same, but it waits for its age or its scan.
    Withheld(u64),
    /// A client has replaced or deleted it here. The pass has fetched this many bytes of the upstream's image.
    Changed(u64),
}

pub(crate) struct ImportedRepo {
    upstream: Arc<Upstream>,
    pub(crate) name: RepoName,
    /// All tags at the upstream, in order.
    pub(crate) tags: Vec<Tag>,
    pub(crate) invalid_tags: Vec<String>,
    /// The first image decides. Later refusals may concern only their subject.
    has_referrers_api: OnceLock<bool>,
}

impl ImportedRepo {
    pub(crate) async fn list(
        upstream: &Arc<Upstream>,
        name: &str,
        wanted: &WantedImages,
    ) -> Result<Self, RegistryError> {
        let name: RepoName = name.parse().map_err(|error| UpstreamError::invalid("name", error))?;
        if upstream.read(|view| upstream::upstream_of(view, &name))?.is_none_or(|row| row.id != upstream.row.id) {
            return Err(UpstreamError::Conflict("its name belongs to another upstream here".to_owned()).into());
        }
        let tags = match upstream.foreign_tags(&name).await {
            Err(RegistryError::Upstream(error)) if error.is_permanent() => {
                let had_tags = upstream.read(|view| has_fetched_tag(view, &name))?;
                if wanted.may_have_no_list(&error, had_tags) { Vec::new() } else { return Err(error.into()) }
            }
            tags => tags?,
        };
        let invalid_tags = tags.iter().filter(|tag| tag.parse::<Tag>().is_err()).cloned().collect();
        let tags: BTreeSet<Tag> = tags.iter().filter_map(|tag| tag.parse().ok()).collect();
        Ok(Self {
            upstream: Arc::clone(upstream),
            name,
            tags: tags.into_iter().collect(),
            invalid_tags,
            has_referrers_api: OnceLock::new(),
        })
    }

    /// Has the results of [`Self::import`], but changes nothing, and fails if the image is missing.
    pub(crate) async fn compare(&self, image: &Reference) -> Result<ImportResult, RegistryError> {
        let result = Box::pin(self.compare_image(image)).await?;
        let Some(replaced) = self.replaced_image(image, &result).await? else { return Ok(result) };

        if self.first_missing(replaced).await?.is_some() {
            let reason = format!("it has changed here, and the upstream's image {replaced} is not fully imported");
            return Err(UpstreamError::Denied(reason).into());
        }
        Ok(result)
    }

    /// Returns the upstream's image of a tag that a client has changed here during a migration. Deployments may pin its
    /// digest, so the cluster needs that image although the tag does not move.
    async fn replaced_image(&self, image: &Reference, result: &ImportResult) -> Result<Option<Digest>, RegistryError> {
        let (Reference::Tag(tag), ImportResult::Changed(_)) = (image, result) else { return Ok(None) };
        if !self.upstream.followed(&self.name, tag)?.is_local {
            return Ok(None);
        }

        let Some(digest) = if_present(self.upstream.digest_of(&self.name, tag).await)? else { return Ok(None) };
        Ok((!self.upstream.is_deleted(&self.name, &digest)?).then_some(digest))
    }

    async fn compare_image(&self, image: &Reference) -> Result<ImportResult, RegistryError> {
        let (upstream, repo) = (&self.upstream, &self.name);
        let missing = |reason: &str| Err(UpstreamError::Denied(reason.to_owned()).into());
        let Some(ForeignImage { digest, tag }) = self.find(image).await? else { return Ok(ImportResult::Changed(0)) };
        match tag.filter(|tag| tag.known.digest != Some(digest)) {
            Some(ImportedTag { tag, .. }) if upstream.read(|view| is_immutable(view, repo, &tag, &digest))? => {
                Ok(ImportResult::Changed(0))
            }
            Some(ImportedTag { known, .. }) if known.digest.is_some() => missing("it has moved since its import"),
            Some(_) => missing("it is not imported"),
            None => match self.first_missing(digest).await? {
                Some(part) => missing(&format!("its part or attachment {part} is not stored")),
                None => Ok(ImportResult::Stored(0)),
            },
        }
    }

    /// Returns a manifest, blob or referrer of an image that the repository lacks.
    async fn first_missing(&self, image: Digest) -> Result<Option<Digest>, RegistryError> {
        let has_blob = |digest| self.upstream.has(&self.name, ChildKind::Blob, &digest);
        let (mut open, mut seen) = (vec![image], BTreeSet::new());
        while let Some(digest) = open.pop() {
            match self.upstream.stored_manifest(&self.name, &digest)? {
                Some(parsed) => {
                    let entries = [parsed.manifests, parsed.either, parsed.blobs].into_iter().flatten();
                    open.extend(entries.map(|entry| entry.digest).filter(|digest| seen.insert(*digest)));
                    for referrer in self.referrers(&digest).await? {
                        if seen.insert(referrer) && !self.upstream.is_deleted(&self.name, &referrer)? {
                            open.push(referrer);
                        }
                    }
                }
                None if has_blob(digest)? => {}
                None => return Ok(Some(digest)),
            }
        }
        Ok(None)
    }

    /// A denied list is not empty: a migration would lose the signatures on it.
    async fn referrers(&self, subject: &Digest) -> Result<Vec<Digest>, RegistryError> {
        if self.has_referrers_api.get() == Some(&false) {
            return Ok(Vec::new());
        }
        let listed = match self.upstream.foreign_referrers(&self.name, subject).await {
            Err(RegistryError::Upstream(UpstreamError::Hidden)) if self.upstream.row.migrates => {
                let reason = "the upstream denies its list of referrers, so signatures may be missing";
                return Err(UpstreamError::Denied(reason.to_owned()).into());
            }
            listed => if_present(listed)?.flatten(),
        };
        self.has_referrers_api.get_or_init(|| listed.is_some());
        // The attestations of other builds come with their own indexes. A migration must not leave anything behind.
        let is_wanted = |kind: Option<&str>| self.upstream.row.migrates || kind != Some(media_type::BUILD_ATTESTATION);
        let wanted = listed.into_iter().flatten().filter(|referrer| is_wanted(referrer.artifact_type.as_deref()));
        Ok(wanted.map(|referrer| referrer.digest).collect())
    }

    /// Asks the upstream for an image. Returns `None` if a client has replaced or deleted it here.
    async fn find(&self, reference: &Reference) -> Result<Option<ForeignImage>, RegistryError> {
        let (upstream, repo) = (&self.upstream, &self.name);
        let image = match reference {
            Reference::Digest(digest) => ForeignImage { digest: *digest, tag: None },
            Reference::Tag(tag) => {
                let known = upstream.followed(repo, tag)?;
                let digest = match upstream.digest_of(repo, tag).await {
                    Err(RegistryError::Upstream(error)) if known.is_local && error.is_permanent() => return Ok(None),
                    Ok(digest) if known.is_local && known.digest != Some(digest) => return Ok(None),
                    digest => digest?,
                };
                ForeignImage { digest, tag: Some(ImportedTag { tag: tag.clone(), known, digest }) }
            }
        };
        Ok((!upstream.is_deleted(repo, &image.digest)?).then_some(image))
    }

    /// Copies an image. If a client has changed its tag here, the image is stored without the tag.
    pub(crate) async fn import(&self, image: &Reference) -> Result<ImportResult, RegistryError> {
        let result = Box::pin(self.import_image(image)).await?;
        let Some(replaced) = self.replaced_image(image, &result).await? else { return Ok(result) };

        let untagged = Reference::Digest(replaced);
        match Box::pin(self.import_image(&untagged)).await {
            Ok(ImportResult::Stored(bytes) | ImportResult::Withheld(bytes) | ImportResult::Changed(bytes)) => {
                Ok(ImportResult::Changed(bytes))
            }
            Err(RegistryError::Upstream(error)) if error.is_permanent() => {
                let advice = "to give it up, delete this digest here and at the upstream";
                Err(UpstreamError::Denied(format!("cannot import its image {replaced} ({advice}): {error}")).into())
            }
            Err(error) => Err(error),
        }
    }

    /// Copies an image with everything that is attached to it.
    async fn import_image(&self, image: &Reference) -> Result<ImportResult, RegistryError> {
        let (mut open, mut seen, mut total) = (vec![image.clone()], BTreeSet::new(), FetchedImages::default());
        let is_gated = self.upstream.read(|view| has_gates(view, &self.name))?;
        let mut last = None;
        while let Some(reference) = open.pop() {
            let before = seen.clone();
            let Some(ForeignImage { digest, tag }) = self.find(&reference).await? else {
                if reference == *image {
                    return Ok(ImportResult::Changed(0));
                }
                continue;
            };
            let fetched = match self.copy(digest, tag.is_some(), &mut seen).await {
                Err(RegistryError::Upstream(error)) if error.is_absent() && reference != *image => {
                    total.lacking.push(digest);
                    continue;
                }
                fetched => fetched?,
            };
            total.bytes += fetched.bytes;
            total.lacking.extend(fetched.lacking);
            // A gate needs the signatures, so the tag of the image then moves last.
            if is_gated && reference == *image {
                last = tag;
            } else if matches!(self.point(tag).await?, ImportResult::Changed(_)) && reference == *image {
                return Ok(ImportResult::Changed(0));
            }
            for subject in seen.difference(&before) {
                let stem = referrers_tag(subject);
                let later = &self.tags[self.tags.partition_point(|tag| tag.as_str() < stem.as_str())..];
                open.extend(
                    later.iter().take_while(|tag| tag.as_str().starts_with(&stem)).cloned().map(Reference::Tag),
                );
                if !total.lacking.contains(subject) {
                    open.extend(self.referrers(subject).await?.into_iter().map(Reference::Digest));
                }
            }
        }
        let root = match image {
            Reference::Tag(_) => last.as_ref().map(|tag| tag.digest),
            Reference::Digest(digest) => Some(*digest),
        };
        let result = match (self.point(last).await?, root) {
            (ImportResult::Stored(_), Some(root)) => self.admit(root).await?,
            (result, _) => result,
        };
        Ok(match result {
            ImportResult::Stored(_) => ImportResult::Stored(total.whole()?),
            ImportResult::Withheld(_) => ImportResult::Withheld(total.whole()?),
            ImportResult::Changed(_) => ImportResult::Changed(total.bytes),
        })
    }

    /// Moves a tag if its gates allow it.
    async fn point(&self, wanted: Option<ImportedTag>) -> Result<ImportResult, RegistryError> {
        let Some(ImportedTag { tag, known, digest }) = wanted else { return Ok(ImportResult::Stored(0)) };
        let upstream = &self.upstream;
        let repo = &self.name;
        let wanted = WantedMove { repo, tag: &tag, known, digest, cause: MoveCause::Import };
        if let Some(withholding) = upstream.move_tag(wanted).await? {
            return self.withheld(&withholding);
        }

        let now = upstream.followed(repo, &tag)?;
        if now.digest != Some(digest) && now.revision != known.revision && !now.is_local {
            return Err(UpstreamError::failed("a pull has moved the tag meanwhile").into());
        }
        Ok(if now.digest == Some(digest) { ImportResult::Stored(0) } else { ImportResult::Changed(0) })
    }

    /// Ends the marks of an image and of its platforms, so that their first pulls need no leader.
    async fn admit(&self, image: Digest) -> Result<ImportResult, RegistryError> {
        let upstream = &self.upstream;
        let repo = &self.name;
        let platforms = upstream.read(|view| match query::repo(view, repo)? {
            Some(row) => gate::platforms(view, row.id, &image),
            None => Ok(BTreeSet::new()),
        })?;

        for digest in [image].into_iter().chain(platforms) {
            if upstream.is_withheld(repo, &digest)?
                && let Some(withholding) = upstream.check_first_pull(repo, digest, false).await?
            {
                return self.withheld(&withholding);
            }
        }
        Ok(ImportResult::Stored(0))
    }

    /// An image that only has to wait is no failure of the import.
    fn withheld(&self, withholding: &Withholding) -> Result<ImportResult, RegistryError> {
        if withholding.is_refused {
            gate_decisions("refused").increment(1);
            return Err(withholding.error(&self.name).into());
        }
        Ok(ImportResult::Withheld(0))
    }

    async fn copy(
        &self,
        digest: Digest,
        has_tag: bool,
        seen: &mut BTreeSet<Digest>,
    ) -> Result<FetchedImages, RegistryError> {
        let (upstream, repo, node) = (&self.upstream, &self.name, &self.upstream.node);
        // The `HEAD` of a tag has just reported the remaining pulls.
        let is_scarce = has_tag && upstream.client()?.backoff.lock().scarcity().is_some();
        if is_scarce && !upstream.has(repo, ChildKind::Manifest, &digest)? {
            return Err(UpstreamError::RateLimited { retry_s: 60 }.into());
        }
        let fetched = upstream.complete(repo, vec![digest], seen).await?;
        let contents =
            upstream.read(|view| portolan_registry_base::contents::contents(view, repo, &digest, usize::MAX))?;
        let (blobs, deadline) = (
            contents.ok().flatten().unwrap_or_default().blobs,
            Instant::now() + ms(node.config.uploads.ack_timeout_ms),
        );
        node.layers.replication.wait_durable(repo, &blobs, deadline).await.map_err(UpstreamError::failed)?;
        if !upstream.row.migrates {
            node.pull_times.record(repo, &digest, false);
        }
        Ok(fetched)
    }
}

fn is_immutable(view: &dyn View, name: &RepoName, tag: &Tag, to: &Digest) -> Result<bool, ViewError> {
    let Some(repo) = query::repo(view, name)? else { return Ok(false) };
    Ok(immutable(view, (name, repo.id), std::slice::from_ref(tag), to)?.is_some())
}

fn has_gates(view: &dyn View, repo: &RepoName) -> Result<bool, ViewError> {
    Ok(!gate::gates_of(view, repo)?.is_empty() || !cache_gate::gates(view, repo)?.is_empty())
}
