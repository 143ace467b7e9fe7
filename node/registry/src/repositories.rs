//! The requests of clients for the content of a repository. This file chooses between the stored content and an
//! upstream, so that no handler can forget a cache or a migration.

use portolan_oci::{ByteRanges, Digest, Reference, RepoName, Tag};
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::image::ImageRef;
use portolan_registry_content::admission::WriteOrigin;
use portolan_registry_content::list::{Listing, Lists, Referrer};
use portolan_registry_content::pull::{BlobDownload, BlobStat, ManifestAnswer, Pulls};
use portolan_registry_content::push::{ManifestPush, PushResult, Pushes};
use portolan_registry_deletion::delete::{DeleteResult, Deletions};
use portolan_registry_upstreams::Upstreams;
use portolan_replication::deltas::DeltaOffer;
use std::sync::Arc;

/// Manifests, blobs, tags and referrers of all repositories. Each method has the errors of the use case that it names,
/// and those of the upstream.
pub struct Repositories {
    pub(crate) pulls: Arc<Pulls>,
    pub(crate) pushes: Arc<Pushes>,
    pub(crate) lists: Lists,
    pub(crate) deletions: Deletions,
    pub(crate) upstreams: Arc<Upstreams>,
}

impl Repositories {
    /// See [`Pulls::manifest`].
    pub async fn manifest(&self, repo: &RepoName, reference: &Reference) -> Result<ManifestAnswer, RegistryError> {
        self.check_selected(repo, || RegistryError::manifest_unknown(repo, reference.clone()))?;
        match self.upstreams.of(repo)? {
            Some(upstream) => upstream.manifest(repo, reference).await,
            None => self.pulls.manifest(repo, reference).await,
        }
    }

    /// For a conditional request; see [`Pulls::blob_stat`].
    pub async fn blob_stat(&self, repo: &RepoName, digest: &Digest) -> Result<BlobStat, RegistryError> {
        self.check_selected(repo, || RegistryError::blob_unknown(repo, *digest))?;
        match self.upstreams.of(repo)? {
            Some(upstream) => upstream.blob_stat(repo, digest).await,
            None => self.pulls.blob_stat(repo, digest).await,
        }
    }

    /// For `HEAD`; see [`Pulls::blob_check`].
    pub async fn blob_check(&self, repo: &RepoName, digest: &Digest) -> Result<BlobStat, RegistryError> {
        self.check_selected(repo, || RegistryError::blob_unknown(repo, *digest))?;
        match self.upstreams.of(repo)? {
            Some(upstream) => upstream.blob_check(repo, digest).await,
            None => self.pulls.blob_check(repo, digest).await,
        }
    }

    /// See [`Pulls::blob_download`].
    pub async fn blob_download(
        &self,
        repo: &RepoName,
        digest: &Digest,
        ranges: Option<&ByteRanges>,
        may_redirect: bool,
    ) -> Result<BlobDownload, RegistryError> {
        self.check_selected(repo, || RegistryError::blob_unknown(repo, *digest))?;
        match self.upstreams.of(repo)? {
            Some(upstream) => upstream.blob_open(repo, digest, ranges, may_redirect).await,
            None => self.pulls.blob_download(repo, digest, ranges, may_redirect).await,
        }
    }

    /// See [`Pulls::blob_delta`]. It uses only stored blobs, also in a cache.
    pub async fn blob_delta(
        &self,
        repo: &RepoName,
        digest: &Digest,
        bases: &[Digest],
    ) -> Result<DeltaOffer, RegistryError> {
        self.check_selected(repo, || RegistryError::blob_unknown(repo, *digest))?;
        self.pulls.blob_delta(repo, digest, bases).await
    }

    /// See [`Lists::tags`].
    pub async fn tags(&self, repo: &RepoName, n: usize, last: Option<&Tag>) -> Result<Listing<Tag>, RegistryError> {
        self.check_selected(repo, || RegistryError::RepoUnknown(repo.clone()))?;

        let stored = self.lists.tags(repo, Some(n), last).await;
        match self.upstreams.of(repo)? {
            Some(upstream) => upstream.tags(repo, (n, last), stored).await,
            None => stored,
        }
    }

    /// See [`Lists::referrers`].
    pub async fn referrers(
        &self,
        repo: &RepoName,
        subject: Digest,
        artifact_type: Option<&str>,
        n: Option<usize>,
        last: Option<Digest>,
    ) -> Result<Listing<Referrer>, RegistryError> {
        if self.upstreams.is_excluded(repo)? {
            return Ok(Listing { entries: Vec::new(), more: false, stale: None });
        }

        let stored = self.lists.referrers(repo, &subject, artifact_type, n, last.as_ref()).await?;
        Ok(match self.upstreams.of(repo)? {
            Some(upstream) => upstream.referrers((repo, subject), (artifact_type, n, last), stored).await,
            None => stored,
        })
    }

    /// See [`Pushes::put_manifest`].
    pub async fn put_manifest(&self, repo: &RepoName, push: ManifestPush) -> Result<PushResult, RegistryError> {
        if let Some(upstream) = self.upstreams.of(repo)? {
            upstream.before_push(repo, &push).await?;
        }
        self.pushes.put_manifest(WriteOrigin::Client, repo, push).await
    }

    /// See [`Deletions::delete_manifest`].
    pub async fn delete_manifest(
        &self,
        repo: &RepoName,
        reference: &Reference,
        by: &str,
    ) -> Result<DeleteResult, RegistryError> {
        if let Some(upstream) = self.upstreams.of(repo)? {
            upstream.before_delete(repo, reference).await?;
        }
        self.deletions.delete_manifest(repo, reference, by).await
    }

    /// See [`Deletions::image_of`].
    pub async fn image_of(&self, image: &ImageRef) -> Result<(Digest, Vec<Tag>), RegistryError> {
        self.deletions.image_of(&image.repo, &image.reference).await
    }

    /// A repository that its cache excludes answers as if the cache had never stored it.
    fn check_selected(&self, repo: &RepoName, unknown: impl FnOnce() -> RegistryError) -> Result<(), RegistryError> {
        if self.upstreams.is_excluded(repo)? { Err(unknown()) } else { Ok(()) }
    }
}
