//! One pass of an import, on the resolver. It commits its cursor as it goes, so any node can continue it.

use crate::client::UpstreamClient;
use crate::downloads::BLOB_BACKOFF;
use crate::lists::{ForeignPage, referrers_tag};
use crate::upstream::Upstream;
use futures::future::join_all;
use portolan_meta::gate;
use portolan_meta::outcome::Outcome;
use portolan_meta::row::ChildKind;
use portolan_meta::tag_pattern::TagPattern;
use portolan_meta::upstream::{self, FollowedTag, ImportProgress, ImportRow, UpstreamChange, UpstreamRow};
use portolan_oci::{Digest, Reference, RepoName, Tag};
use portolan_registry_base::config::ms;
use portolan_registry_base::error::{GateError, RegistryError, UpstreamError};
use portolan_registry_content::gating::{GATE_ATTEMPTS, TagWrite};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const CONCURRENT_IMAGES: usize = 16;
const MAX_ATTEMPTS: u32 = 3;
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);
/// With these limits, the failures of one step fit into a log entry.
const LISTED_PER_STEP: usize = 64;
const ERROR_CHARS: usize = 300;

/// What to import of one repository.
#[derive(Default)]
pub(crate) struct WantedImages {
    tags: Vec<TagPattern>,
    digests: Vec<Digest>,
}

/// Reads lines `REPO`, `REPO:GLOB` and `REPO@DIGEST`. Returns the names that the repositories have here.
pub(crate) fn parse_list(row: &UpstreamRow, lines: &[String]) -> Result<BTreeMap<String, WantedImages>, UpstreamError> {
    let mut repos: BTreeMap<String, WantedImages> = BTreeMap::new();
    for line in lines {
        let invalid =
            |reason: &dyn std::fmt::Display| UpstreamError::invalid("from", format_args!("{line:.200}: {reason}"));
        let (image, digest) =
            line.split_once('@').map_or((line.as_str(), None), |(image, digest)| (image, Some(digest)));
        let (remote, tags) = image.split_once(':').unwrap_or((image, "*"));
        let outside = || invalid(&"the namespace of --url, or --only, excludes it");
        let name: RepoName = row.local_name(remote).ok_or_else(outside)?.parse().map_err(|error| invalid(&error))?;
        // Docker Hub's short names are stored as mirror clients ask for them.
        let wanted = repos
            .entry(row.remote_name(&name).and_then(|remote| row.local_name(&remote)).ok_or_else(outside)?)
            .or_default();
        match digest {
            Some(digest) => wanted.digests.push(digest.parse().map_err(|error| invalid(&error))?),
            None => wanted.tags.push(TagPattern::parse(tags).map_err(|error| invalid(&error))?),
        }
    }
    Ok(repos)
}

pub(crate) struct ImportPass {
    upstream: Arc<Upstream>,
    revision: u64,
    step: ImportProgress,
    committed: Instant,
}

impl ImportPass {
    pub(crate) async fn run(upstream: Arc<Upstream>, row: ImportRow) -> Result<(), RegistryError> {
        let step = ImportProgress {
            cursor: row.progress.cursor,
            permille: row.progress.permille,
            ..ImportProgress::default()
        };
        let mut pass = Self { upstream, revision: row.revision, step, committed: Instant::now() };
        let repos = pass.persist(None, || pass.repositories()).await?;
        let repos = pass.unless_failed("_catalog", repos).unwrap_or_default();
        for (number, (name, wanted)) in repos.iter().enumerate() {
            let (last, reference) = pass.step.cursor.clone();
            if *name > last || *name == last && reference.is_some() {
                let permille = |done: usize, of: usize| ((1_000 * number + 1_000 * done / of) / repos.len()) as u64;
                pass.import_repo(name, wanted, reference.filter(|_| *name == last), permille).await?;
                pass.step.repositories += 1;
                pass.advance((name.clone(), None), permille(1, 1)).await?;
            }
        }
        if row.is_last {
            pass.complete_pulled().await?;
        }
        pass.step.permille = 1_000;
        pass.commit(true).await
    }

    async fn repositories(&self) -> Result<BTreeMap<String, WantedImages>, RegistryError> {
        let row = &self.upstream.row;
        let lines = self.upstream.read(|view| upstream::import_list(view, &row.prefix))?;
        let mut repos = parse_list(row, &lines)?;
        if lines.is_empty() {
            let pages: Vec<ForeignPage> = self.upstream.client()?.pages(None, "_catalog").await?;
            let names = pages
                .into_iter()
                .filter_map(|page| page.repositories)
                .flatten()
                .filter_map(|remote| row.local_name(&remote));
            // An invalid name stays, and is listed as a failure.
            for name in names.filter(|name| name.parse().map_or(true, |repo| row.remote_name(&repo).is_some())) {
                repos.entry(name).or_default().tags.extend(TagPattern::parse("*"));
            }
        }
        Ok(repos)
    }

    async fn import_repo(
        &mut self,
        name: &str,
        wanted: &WantedImages,
        after: Option<String>,
        permille: impl Fn(usize, usize) -> u64,
    ) -> Result<(), RegistryError> {
        let listed = self.persist(None, || ImportedRepo::list(&self.upstream, name)).await?;
        let Some(repo) = self.unless_failed(name, listed) else { return Ok(()) };
        let tags = repo.tags.iter().filter(|tag| wanted.tags.iter().any(|pattern| pattern.matches(tag))).cloned();
        let mut references: Vec<Reference> =
            tags.map(Reference::Tag).chain(wanted.digests.iter().copied().map(Reference::Digest)).collect();
        references.sort_by_cached_key(Reference::to_string);
        if references.is_empty()
            && !self.upstream.read(|view| upstream::import_list(view, &self.upstream.row.prefix))?.is_empty()
        {
            self.unless_failed::<()>(name, Err(UpstreamError::NotFound));
        }
        let mut done = references.partition_point(|reference| Some(reference.to_string()) <= after);
        for batch in references[done..].chunks(CONCURRENT_IMAGES) {
            let mut last = None;
            for (reference, first) in
                batch.iter().zip(join_all(batch.iter().map(|reference| repo.import(reference))).await)
            {
                let image =
                    format!("{name}{}{reference}", if matches!(reference, Reference::Tag(_)) { ':' } else { '@' });
                let result = self.persist(Some(first), || repo.import(reference)).await?;
                match self.unless_failed(&image, result) {
                    Some(Some(bytes)) => {
                        (self.step.tags, self.step.bytes) = (self.step.tags + 1, self.step.bytes + bytes);
                    }
                    Some(None) => self.step.conflicts.push(image),
                    None => {}
                }
                (last, done) = (Some(reference.to_string()), done + 1);
            }
            self.advance((name.to_owned(), last), permille(done, references.len())).await?;
        }
        Ok(())
    }

    /// Completes the images that clients have pulled, and that no tag of the upstream names any more.
    async fn complete_pulled(&mut self) -> Result<(), RegistryError> {
        let mut after = None;
        while let Some(row) =
            self.upstream.read(|view| upstream::pending(view, &self.upstream.row.prefix, after.as_ref(), 1))?.pop()
        {
            let result = self.persist(None, || self.upstream.complete_pending(&row)).await?;
            self.unless_failed(&format!("{}@{}", row.repo, row.digest), result);
            self.advance(self.step.cursor.clone(), self.step.permille).await?;
            after = Some(row);
        }
        Ok(())
    }

    /// Makes up to three attempts, each while the upstream and the cluster work: an outage only pauses the pass. The
    /// outer error ends the pass on this node.
    async fn persist<T, F: Future<Output = Result<T, RegistryError>>>(
        &self,
        mut first: Option<Result<T, RegistryError>>,
        attempt: impl Fn() -> F,
    ) -> Result<Result<T, UpstreamError>, RegistryError> {
        let mut attempts = 0;
        loop {
            let result = match first.take() {
                Some(result) => result,
                None => attempt().await,
            };
            let pause = match result.map_err(UpstreamError::from) {
                Err(UpstreamError::RateLimited { retry_s }) => Duration::from_secs(retry_s),
                Err(UpstreamError::Down(_) | UpstreamError::Failed(_)) if attempts + 1 < MAX_ATTEMPTS => {
                    attempts += 1;
                    BLOB_BACKOFF * (attempts - 1)
                }
                result => return Ok(result),
            };
            let until = Instant::now() + pause;
            while Instant::now() < until || self.usable_client().await?.sign_in().await.is_err() {
                self.usable_client().await?;
                sleep(COMMIT_INTERVAL).await;
            }
        }
    }

    /// Fails if this node should no longer run the pass.
    async fn usable_client(&self) -> Result<&UpstreamClient, RegistryError> {
        let row = self
            .upstream
            .node
            .state
            .reader
            .linearizable()
            .await?
            .read(|view| upstream::import(view, &self.upstream.row.prefix))?;
        if row.is_some_and(|row| row.revision == self.revision) && self.upstream.is_resolver()? {
            self.upstream.client()
        } else {
            Err(RegistryError::Stopping)
        }
    }

    fn unless_failed<T>(&mut self, reference: &str, result: Result<T, UpstreamError>) -> Option<T> {
        result
            .map_err(|error| {
                self.step.failed.push((format!("{reference:.400}"), format!("{:.ERROR_CHARS$}", error.to_string())));
            })
            .ok()
    }

    async fn advance(&mut self, cursor: (String, Option<String>), permille: u64) -> Result<(), RegistryError> {
        (self.step.cursor, self.step.permille) = (cursor, permille);
        if self.committed.elapsed() < COMMIT_INTERVAL
            && self.step.failed.len() + self.step.conflicts.len() < LISTED_PER_STEP
        {
            return Ok(());
        }
        self.commit(false).await
    }

    async fn commit(&mut self, is_done: bool) -> Result<(), RegistryError> {
        let next = ImportProgress {
            cursor: self.step.cursor.clone(),
            permille: self.step.permille,
            ..ImportProgress::default()
        };
        let change = UpstreamChange::RecordPass {
            revision: self.revision,
            step: std::mem::replace(&mut self.step, next),
            is_done,
        };
        match self.upstream.node.state.writer.propose(self.upstream.command(change)).await? {
            Outcome::Revised(revision) if self.upstream.is_resolver()? => {
                (self.revision, self.committed) = (revision, Instant::now());
            }
            _ => return Err(RegistryError::Stopping),
        }
        Ok(())
    }
}

/// A tag whose image is stored.
struct ImportedTag {
    tag: Tag,
    known: FollowedTag,
    digest: Digest,
}

struct ImportedRepo {
    upstream: Arc<Upstream>,
    name: RepoName,
    /// All tags at the upstream, in order.
    tags: Vec<Tag>,
    has_referrers_api: AtomicBool,
}

impl ImportedRepo {
    async fn list(upstream: &Arc<Upstream>, name: &str) -> Result<Self, RegistryError> {
        let name: RepoName = name.parse().map_err(|error| UpstreamError::invalid("name", error))?;
        if upstream.read(|view| upstream::upstream_of(view, &name))?.is_none_or(|row| row.id != upstream.row.id) {
            return Err(UpstreamError::Conflict("its name belongs to another upstream here".to_owned()).into());
        }
        let tags = match upstream.foreign_tags(&name).await {
            // A catalog also lists repositories that have never had a tag.
            Err(RegistryError::Upstream(UpstreamError::NotFound)) => Vec::new(),
            tags => tags?,
        };
        let tags: BTreeSet<Tag> = tags.iter().filter_map(|tag| tag.parse().ok()).collect();
        Ok(Self {
            upstream: Arc::clone(upstream),
            name,
            tags: tags.into_iter().collect(),
            has_referrers_api: AtomicBool::new(true),
        })
    }

    /// Copies an image with everything that is attached to it. Returns the fetched bytes, or `None` if a client has
    /// replaced or deleted it here.
    async fn import(&self, image: &Reference) -> Result<Option<u64>, RegistryError> {
        let (mut open, mut seen, mut total) = (vec![image.clone()], BTreeSet::new(), 0);
        let is_gated = !self.upstream.read(|view| gate::gates_of(view, &self.name))?.is_empty();
        let mut last = None;
        while let Some(reference) = open.pop() {
            let before = seen.clone();
            let Some((bytes, tag)) = self.copy(&reference, &mut seen).await? else {
                if reference == *image {
                    return Ok(None);
                }
                continue;
            };
            total += bytes;
            // A gate needs the signatures, so the tag of the image then moves last.
            if is_gated && reference == *image {
                last = tag;
            } else if !self.point(tag).await? && reference == *image {
                return Ok(None);
            }
            for subject in seen.difference(&before) {
                let stem = referrers_tag(subject);
                let later = &self.tags[self.tags.partition_point(|tag| tag.as_str() < stem.as_str())..];
                open.extend(
                    later.iter().take_while(|tag| tag.as_str().starts_with(&stem)).cloned().map(Reference::Tag),
                );
                if self.has_referrers_api.load(Ordering::Relaxed) {
                    let referrers = self.upstream.foreign_referrers(&self.name, subject).await?;
                    self.has_referrers_api.store(referrers.is_some(), Ordering::Relaxed);
                    open.extend(referrers.into_iter().flatten().map(|referrer| Reference::Digest(referrer.digest)));
                }
            }
        }
        Ok(self.point(last).await?.then_some(total))
    }

    /// Moves a tag if its gates allow it. Returns false if something else has kept it.
    async fn point(&self, wanted: Option<ImportedTag>) -> Result<bool, RegistryError> {
        let Some(ImportedTag { tag, known, digest }) = wanted else { return Ok(true) };
        let (upstream, repo, tags) = (&self.upstream, &self.name, std::slice::from_ref(&tag));
        let write = TagWrite { repo, digest, tags, manifest: None, source: None, overriding: None, verb: "import" };
        for _ in 0..GATE_ATTEMPTS {
            let verdict = upstream.node.admission.gates.check(&write).await?;
            if let Some(error) = verdict.error() {
                verdict.count();
                return Err(error.into());
            }
            match upstream.follow(repo, &tag, known, Some(digest), Some(verdict.evidence.clone())).await {
                Err(RegistryError::Gate(GateError::Outdated)) => {}
                result => {
                    result.inspect(|()| verdict.count())?;
                    return Ok(upstream.followed(repo, &tag)?.digest == Some(digest));
                }
            }
        }
        Err(GateError::Outdated.into())
    }

    /// Returns the fetched bytes, and the tag that still has to move.
    async fn copy(
        &self,
        reference: &Reference,
        seen: &mut BTreeSet<Digest>,
    ) -> Result<Option<(u64, Option<ImportedTag>)>, RegistryError> {
        let (upstream, repo, node) = (&self.upstream, &self.name, &self.upstream.node);
        let (tag, digest) = match reference {
            Reference::Tag(tag) => (Some((tag, upstream.followed(repo, tag)?)), upstream.digest_of(repo, tag).await?),
            Reference::Digest(digest) => (None, *digest),
        };
        if tag.is_some_and(|(_, known)| known.is_local && known.digest != Some(digest))
            || upstream.is_deleted(repo, &digest)?
        {
            return Ok(None);
        }
        // The last fifth of the permitted pulls is for clients. The `HEAD` of a tag has just reported them.
        let is_scarce =
            tag.is_some() && upstream.client()?.backoff.lock().pulls.is_some_and(|(left, limit)| left < limit / 5);
        if is_scarce && !upstream.has(repo, ChildKind::Manifest, &digest)? {
            return Err(UpstreamError::RateLimited { retry_s: 60 }.into());
        }
        let bytes = upstream.complete(repo, vec![digest], seen).await?;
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
        Ok(Some((bytes, tag.map(|(tag, known)| ImportedTag { tag: tag.clone(), known, digest }))))
    }
}
