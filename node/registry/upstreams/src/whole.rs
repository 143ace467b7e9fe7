//! Fetches an image with everything that belongs to it, from any node.

use crate::questions::{ListQuestion, ResolveQuestion};
use crate::upstream::{Upstream, if_present};
use portolan_meta::query;
use portolan_oci::{Digest, Reference, RepoName, Tag};
use portolan_registry_base::error::RegistryError;
use portolan_registry_remote::page::referrers_tag;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The ends of the tags with which cosign attaches something. Asking for these is cheaper than a list of all tags.
const ATTACHED: [&str; 3] = ["sig", "att", "sbom"];
const MAX_REFERRERS: usize = 1_024;

impl Upstream {
    /// Stores an image with all its platforms, signatures and SBOMs. Fails if the upstream does not answer, because
    /// something could be missing then, and if a gate would refuse the pull of a part. Whether the image exists is left to the caller.
    pub async fn complete_image(self: Arc<Self>, repo: &RepoName, reference: &Reference) -> Result<(), RegistryError> {
        if let Reference::Tag(tag) = reference
            && !self.followed(repo, tag)?.is_local
        {
            self.resolve_for_client(ResolveQuestion::Tag(repo.clone(), tag.clone())).await?;
        }

        let Some(root) = self.stored_root(repo, reference).await? else { return Ok(()) };
        self.store_whole(repo, root, None).await
    }

    /// [`Self::complete_image`] for a stored manifest. A dry run passes `previewed`, which collects the parts that a
    /// real pull would admit.
    pub(crate) async fn store_whole(
        self: &Arc<Self>,
        repo: &RepoName,
        root: Digest,
        mut previewed: Option<&mut BTreeSet<Digest>>,
    ) -> Result<(), RegistryError> {
        // A refused image needs no layers.
        self.check_part(repo, root, previewed.as_deref_mut()).await?;

        let mut open = vec![root];
        let mut seen = BTreeSet::new();
        while !open.is_empty() {
            let mut fetched = self.complete(repo, std::mem::take(&mut open), &mut seen).await?;
            let parts = std::mem::take(&mut fetched.manifests);
            fetched.whole()?;

            // An index comes before its platforms, which inherit from it.
            for part in parts {
                self.check_part(repo, part, previewed.as_deref_mut()).await?;
                open.extend(self.attached(repo, part).await?);
            }
        }
        Ok(())
    }

    async fn check_part(
        self: &Arc<Self>,
        repo: &RepoName,
        part: Digest,
        previewed: Option<&mut BTreeSet<Digest>>,
    ) -> Result<(), RegistryError> {
        self.check_other_name(repo, part)?;
        match previewed {
            Some(previewed) => self.preview_admission(repo, part, previewed).await,
            None => self.require_admission(repo, part).await,
        }
    }

    /// Stores the manifest of an image and what is attached to it, without its platforms and layers.
    pub async fn fetch_attached(self: Arc<Self>, repo: &RepoName, reference: &Reference) -> Result<(), RegistryError> {
        let Some(root) = self.stored_root(repo, reference).await? else { return Ok(()) };
        self.complete(repo, self.attached(repo, root).await?, &mut BTreeSet::new()).await?.whole()?;
        Ok(())
    }

    /// Stores only the manifest of an image, and returns its digest.
    pub async fn stored_root(
        self: &Arc<Self>,
        repo: &RepoName,
        reference: &Reference,
    ) -> Result<Option<Digest>, RegistryError> {
        match reference {
            Reference::Tag(tag) => self.tagged(repo, tag).await,
            Reference::Digest(digest) => Ok(self.has_or_gets(repo, *digest).await?.then_some(*digest)),
        }
    }

    pub(crate) async fn attached(
        self: &Arc<Self>,
        repo: &RepoName,
        subject: Digest,
    ) -> Result<Vec<Digest>, RegistryError> {
        if self.read(|view| self.follows_image(view, repo, subject))? {
            return Ok(Vec::new());
        }
        let question = ListQuestion {
            repo: repo.clone(),
            subject: Some(subject),
            artifact_type: None,
            after: String::new(),
            limit: MAX_REFERRERS + 1,
            is_fresh: true,
        };
        let referrers = if_present(self.foreign_page(question).await)?.unwrap_or_default();
        if referrers.len() > MAX_REFERRERS {
            let what = format!("referrers of {repo}@{subject} at the upstream");
            return Err(RegistryError::TooMany { what, limit: MAX_REFERRERS });
        }

        let mut found: Vec<Digest> = referrers.into_values().flatten().map(|referrer| referrer.digest).collect();
        for tag in ATTACHED.iter().filter_map(|kind| format!("{}.{kind}", referrers_tag(&subject)).parse().ok()) {
            found.extend(self.tagged(repo, &tag).await?);
        }
        Ok(found)
    }

    async fn tagged(self: &Arc<Self>, repo: &RepoName, tag: &Tag) -> Result<Option<Digest>, RegistryError> {
        if !self.followed(repo, tag)?.is_local {
            self.resolve(ResolveQuestion::Tag(repo.clone(), tag.clone())).await?;
        }
        Ok(self.read(|view| query::tag(view, repo, tag))?.map(|row| row.digest))
    }
}
