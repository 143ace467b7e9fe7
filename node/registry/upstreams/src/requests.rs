//! The requests of clients for repositories with an upstream. The caller has checked the rights of the client.

use crate::feed::BlobFeed;
use crate::gated::Withholding;
use crate::questions::{ForeignBlob, Resolution, ResolveQuestion};
use crate::upstream::{MISS_WAIT, Upstream, if_present, within};
use futures::future::BoxFuture;
use portolan_meta::row::ChildKind;
use portolan_meta::upstream::awaiting_manifest;
use portolan_meta::{gate, lifecycle, query};
use portolan_oci::{ByteRanges, Digest, Reference, RepoName, Tag, manifest};
use portolan_registry_base::config::ms;
use portolan_registry_base::error::{GateError, RegistryError, UpstreamError};
use portolan_registry_base::state::Staleness;
use portolan_registry_content::pull::{BlobDownload, BlobStat, ManifestAnswer};
use portolan_registry_content::push::{ManifestPush, PushCondition};
use portolan_replication::{BlobSource, OpenedBlob};
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// Time for which a stored tag waits for its check.
const CHECK_WAIT: Duration = Duration::from_secs(2);
/// The pauses of a pull whose image has disappeared after its check. Each is twice as long as the one before.
const REFETCH_PAUSES: Range<Duration> = Duration::from_millis(25)..Duration::from_secs(5);

/// What a pull has learnt from the upstream.
struct Refreshed {
    /// False if the upstream should have the reference, and does not.
    exists: bool,
    /// Why a gate keeps the tag at an older image.
    withheld: Option<Box<Withholding>>,
}

impl Refreshed {
    const STORED: Self = Self { exists: true, withheld: None };
}

/// What a reference needs before it is read, as the state of this node shows.
struct RefreshPlan {
    is_stored: bool,
    /// `None` if the upstream cannot change the answer: for a stored digest, and for a tag that was written here.
    question: Option<ResolveQuestion>,
    /// Time for which the request waits for the resolver.
    limit: Duration,
}

/// The two results of a pull. A stored manifest is served even if its check has failed.
struct CheckedManifest {
    confirmed: Result<Refreshed, RegistryError>,
    stored: Result<ManifestAnswer, RegistryError>,
}

impl Upstream {
    /// Returns a manifest. A stored one is served whatever the upstream does, unless a gate still withholds it.
    pub fn manifest<'a>(
        self: Arc<Self>,
        repo: &'a RepoName,
        reference: &'a Reference,
    ) -> BoxFuture<'a, Result<ManifestAnswer, RegistryError>> {
        Box::pin(async move {
            if let Reference::Tag(tag) = reference
                && self.follows_tag(repo, tag)?
                && self.followed(repo, tag)?.digest.is_some()
            {
                let found = self.node.pulls.manifest(repo, reference).await?;
                return Ok(ManifestAnswer { stale: found.stale.or(self.hub_staleness()?), ..found });
            }
            // Also offline, and for an image that has never arrived.
            if let (Reference::Digest(digest), Some(_)) = (reference, &self.row.follow)
                && let Some(row) = self.read(|view| gate::quarantine(view, repo, digest))?
            {
                return Err(GateError::from(row.refusal(repo, *digest)).into());
            }
            let CheckedManifest { confirmed, stored } = self.refresh_and_read(repo, reference).await?;
            if let Ok(found) = &stored {
                self.check_other_name(repo, found.digest)?;
                self.require_admission(repo, found.digest).await?;
            }
            let withheld = confirmed.as_ref().ok().and_then(|refreshed| refreshed.withheld.as_ref());
            let warning = withheld.map(|newer| {
                format!("a gate withholds the newer image {} of this tag: {}", newer.digest, newer.reason)
            });
            let stored = stored.map(|found| ManifestAnswer { warning, ..found });
            match (stored, confirmed.map(|refreshed| refreshed.exists), reference) {
                (Ok(mut found), confirmed @ (Ok(false) | Err(_)), Reference::Tag(tag)) => {
                    let cause = if confirmed.is_ok() {
                        "the upstream no longer has this tag"
                    } else {
                        "the upstream has not confirmed this tag"
                    };
                    found.stale.get_or_insert(Staleness { age: self.age(repo, tag)?, cause });
                    Ok(found)
                }
                (Err(_), Err(error), _) => Err(error),
                (stored, ..) => stored,
            }
        })
    }

    /// Checks a reference, and then reads it. A cache fetches an image again that is deleted or evicted in between.
    /// In a migration, a deletion is final.
    async fn refresh_and_read(
        self: &Arc<Self>,
        repo: &RepoName,
        reference: &Reference,
    ) -> Result<CheckedManifest, RegistryError> {
        let mut pause = REFETCH_PAUSES.start;
        loop {
            let plan = self.plan_refresh(repo, reference, CHECK_WAIT)?;
            let was_stored = plan.is_stored;
            let confirmed = self.run_refresh(plan).await;
            let stored = self.node.pulls.manifest(repo, reference).await;

            let was_expected = confirmed.as_ref().map_or(was_stored, |refreshed| refreshed.exists);
            let is_missing = matches!(stored, Err(RegistryError::ManifestUnknown { .. } | RegistryError::Deletion(_)));
            if !was_expected || !is_missing || self.row.migrates || pause >= REFETCH_PAUSES.end {
                return Ok(CheckedManifest { confirmed, stored });
            }

            // The resolver repeats its last answer until it has applied the deletion too.
            sleep(pause).await;
            pause *= 2;
        }
    }

    /// `patience` applies to a stored tag.
    async fn refresh(
        self: &Arc<Self>,
        repo: &RepoName,
        reference: &Reference,
        patience: Duration,
    ) -> Result<Refreshed, RegistryError> {
        self.run_refresh(self.plan_refresh(repo, reference, patience)?).await
    }

    fn plan_refresh(
        &self,
        repo: &RepoName,
        reference: &Reference,
        patience: Duration,
    ) -> Result<RefreshPlan, RegistryError> {
        match reference {
            Reference::Digest(digest) => {
                let is_stored = self.has(repo, ChildKind::Manifest, digest)?;
                let question = (!is_stored).then(|| ResolveQuestion::Manifest(repo.clone(), *digest));
                Ok(RefreshPlan { is_stored, question, limit: MISS_WAIT })
            }
            Reference::Tag(tag) => {
                let known = self.followed(repo, tag)?;
                let is_stored = known.digest.is_some();
                let question = (!known.is_local).then(|| ResolveQuestion::Tag(repo.clone(), tag.clone()));
                Ok(RefreshPlan { is_stored, question, limit: if is_stored { patience } else { MISS_WAIT } })
            }
        }
    }

    async fn run_refresh(self: &Arc<Self>, plan: RefreshPlan) -> Result<Refreshed, RegistryError> {
        let Some(question) = plan.question else { return Ok(Refreshed::STORED) };
        let resolution = within(plan.limit, self.resolve_for_client(question)).await?;

        let Resolution { exists, is_barred, withheld, .. } = resolution;
        if is_barred { Err(UpstreamError::Barred.into()) } else { Ok(Refreshed { exists, withheld }) }
    }

    /// The time since the last check that this node knows, or else since the tag was fetched.
    fn age(&self, repo: &RepoName, tag: &Tag) -> Result<Duration, RegistryError> {
        let fetched_ms = self.read(|view| query::tag(view, repo, tag))?.map_or(0, |row| row.at_ms);
        let stored = ms(self.node.state.reader.now_ms().saturating_sub(fetched_ms));
        Ok(self
            .resolved
            .overdue(&format!("{repo}:{tag}"))
            .map_or(stored, |overdue| stored.min(overdue + ms(self.row.check_ms))))
    }

    /// Returns a blob that a stored manifest awaits.
    fn awaited(&self, repo: &RepoName, digest: &Digest) -> Result<Option<ForeignBlob>, RegistryError> {
        let Some(parent) = self.read(|view| awaiting_manifest(view, repo, digest))? else { return Ok(None) };
        let parsed = manifest::parse(Some(&parent.row.media_type), &parent.bytes)?;
        let entry =
            [parsed.blobs, parsed.either, parsed.optional].into_iter().flatten().find(|entry| entry.digest == *digest);
        Ok(entry.map(|entry| ForeignBlob { repo: repo.clone(), digest: *digest, size: entry.size }))
    }

    /// Finds a blob that is stored or that a stored manifest awaits, without fetching it.
    pub fn blob_stat<'a>(
        self: Arc<Self>,
        repo: &'a RepoName,
        digest: &'a Digest,
    ) -> BoxFuture<'a, Result<BlobStat, RegistryError>> {
        Box::pin(async move {
            match self.node.pulls.blob_stat(repo, digest).await {
                Err(unknown @ RegistryError::BlobUnknown { .. }) => {
                    self.awaited(repo, digest)?.map(|blob| BlobStat { size: blob.size }).ok_or(unknown)
                }
                stored => stored,
            }
        })
    }

    /// Answers `HEAD`. In a migration, a client may skip its upload after that, so the blob has to be stored first.
    pub fn blob_check<'a>(
        self: Arc<Self>,
        repo: &'a RepoName,
        digest: &'a Digest,
    ) -> BoxFuture<'a, Result<BlobStat, RegistryError>> {
        Box::pin(async move {
            let unknown = match self.node.pulls.blob_check(repo, digest).await {
                Err(unknown @ RegistryError::BlobUnknown { .. }) => unknown,
                stored => return stored,
            };
            match self.awaited(repo, digest)? {
                Some(blob) if !self.row.migrates => return Ok(BlobStat { size: blob.size }),
                // After a failure, the client uploads the blob.
                Some(blob) => drop(within(ms(self.node.config.uploads.ack_timeout_ms), self.store_blob(blob)).await),
                None => {}
            }
            if self.has(repo, ChildKind::Blob, digest)? {
                self.node.pulls.blob_check(repo, digest).await
            } else {
                Err(unknown)
            }
        })
    }

    /// Opens a blob. The bytes of one that is not stored yet flow while they arrive.
    pub fn blob_open<'a>(
        self: Arc<Self>,
        repo: &'a RepoName,
        digest: &'a Digest,
        ranges: Option<&'a ByteRanges>,
        may_redirect: bool,
    ) -> BoxFuture<'a, Result<BlobDownload, RegistryError>> {
        Box::pin(async move {
            let open_stored = || self.node.pulls.blob_download(repo, digest, ranges, may_redirect);
            if self.awaited(repo, digest)?.is_none() {
                match open_stored().await {
                    // The barrier before this answer may have brought the manifest.
                    Err(RegistryError::BlobUnknown { .. }) => {}
                    stored => return stored,
                }
            }
            // containerd may have got the manifest from another mirror.
            let awaited = self.awaited(repo, digest)?;
            let blob = awaited.clone().unwrap_or_else(|| ForeignBlob { repo: repo.clone(), digest: *digest, size: 0 });
            if awaited.is_none()
                && (!self.is_upgraded()?
                    || self.has(repo, ChildKind::Blob, digest)?
                    // Some registries also serve manifests as blobs, and containerd tries that after a refusal.
                    || self.is_withheld(repo, digest)?
                    || within(MISS_WAIT, self.is_barred(&blob)).await?)
            {
                return open_stored().await;
            }
            let feed = if_present(within(MISS_WAIT, BlobFeed::open(&self, &blob, None, 0)).await)?;
            let feed = feed.ok_or_else(|| RegistryError::blob_unknown(repo, *digest))?;
            let size = feed.size();
            let parts = match ranges {
                Some(ranges) => ranges.resolve(size).map_err(|_| RegistryError::RangeUnsatisfiable { size })?,
                None => std::iter::once(0..size).collect(),
            };
            if parts.len() != 1 || size == 0 {
                drop(feed);
                if_present(within(MISS_WAIT, self.store_blob(blob)).await)?;
                return open_stored().await;
            }
            let stream = feed.verified(parts[0].clone());
            Ok(BlobDownload::Opened(OpenedBlob { size, parts, source: BlobSource::Following, stream, direct: None }))
        })
    }

    /// In a migration, fetches what a deletion is about, so that it does not return.
    pub fn before_delete<'a>(
        self: Arc<Self>,
        repo: &'a RepoName,
        reference: &'a Reference,
    ) -> BoxFuture<'a, Result<(), RegistryError>> {
        Box::pin(async move {
            if self.row.migrates {
                if_present(self.refresh(repo, reference, MISS_WAIT).await).map(drop)
            } else {
                Ok(())
            }
        })
    }

    /// In a migration, fetches a tag before a promotion moves it, if that may forbid the move.
    pub fn before_move<'a>(
        self: Arc<Self>,
        repo: &'a RepoName,
        tag: &'a Tag,
        has_condition: bool,
    ) -> BoxFuture<'a, Result<(), RegistryError>> {
        Box::pin(async move {
            if !self.row.migrates {
                return Ok(());
            }
            self.fetch_if_decisive(repo, &Reference::Tag(tag.clone()), has_condition).await
        })
    }

    /// The apply knows only imported tags. So a tag that is immutable, or that a condition is about, has to arrive
    /// before the write. The caller has made a barrier.
    async fn fetch_if_decisive(
        self: &Arc<Self>,
        repo: &RepoName,
        reference: &Reference,
        has_condition: bool,
    ) -> Result<(), RegistryError> {
        let immutable = self.read(|view| lifecycle::effective(view, repo))?.immutable;
        let is_immutable =
            matches!((reference, &immutable), (Reference::Tag(tag), Some(pattern)) if pattern.matches(tag));
        if is_immutable || has_condition {
            if_present(self.refresh(repo, reference, MISS_WAIT).await)?;
        }
        Ok(())
    }

    /// In a migration, fetches the tags that may forbid a push, and the children that only the old registry has.
    pub fn before_push<'a>(
        self: Arc<Self>,
        repo: &'a RepoName,
        push: &'a ManifestPush,
    ) -> BoxFuture<'a, Result<(), RegistryError>> {
        Box::pin(async move {
            if !self.row.migrates {
                return Ok(());
            }
            self.node.state.reader.linearizable().await?;
            for reference in push.tags.iter().cloned().map(Reference::Tag).chain([push.reference.clone()]) {
                self.fetch_if_decisive(repo, &reference, push.condition != PushCondition::default()).await?;
            }
            let children = async {
                let (manifests, _) =
                    self.store_blobs(repo, manifest::parse(push.content_type.as_deref(), &push.bytes)?).await?;
                self.complete(repo, manifests, &mut BTreeSet::new()).await
            };
            // The push itself names the children that neither registry has.
            if_present(within(ms(self.node.config.uploads.ack_timeout_ms), children).await).map(drop)
        })
    }
}
