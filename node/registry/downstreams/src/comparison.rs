//! Finds out what a downstream lacks, by asking it. No record of the sender is a proof that an image is still there.

use crate::destination::{ManifestThere, RemoteRepository, SendFailure};
use crate::link::DownstreamLink;
use crate::report::{DownstreamComparison, DownstreamFailure};
use crate::selection::SendVerdict;
use crate::survey;
use futures::stream::{self, StreamExt};
use portolan_meta::downstream;
use portolan_oci::{Digest, RepoName, Tag};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const TAGS_PER_PAGE: usize = 256;
/// Time after which a page compares no further tag.
const PAGE_TIME: Duration = Duration::from_secs(10);
const CONCURRENT_TAGS: usize = 4;

impl DownstreamLink {
    /// Fails unless the downstream has the image under this tag, with all its platforms, attachments and blobs.
    pub(crate) async fn find_image(
        self: &Arc<Self>,
        repo: &RepoName,
        tag: &Tag,
        image: Digest,
    ) -> Result<(), SendFailure> {
        let there = self.destination(repo)?;
        let sent = self.read(|selection| downstream::sent_tag(selection.view, self.row.id, repo, tag))?;
        match self.expect(repo, &there, &format!("the tag {tag}"), tag.as_str(), &image).await {
            Err(SendFailure::Failed(problem)) if sent.is_some_and(|sent| sent.digest == image) => {
                let advice = "it had arrived earlier, and only `portolan downstream sync` sends it again";
                return Err(SendFailure::Failed(format!("{problem}; {advice}")));
            }
            result => result?,
        }

        let plan = self.plan(repo, image).await?;
        for manifest in plan.manifests.iter().filter(|manifest| manifest.digest != image) {
            let digest = manifest.digest.to_string();
            let kind = if manifest.is_attachment { "attachment" } else { "platform" };
            self.expect(repo, &there, &format!("the {kind} {digest}"), &digest, &manifest.digest).await?;
        }
        for (tag, row) in &plan.tags {
            let found = self.expect(repo, &there, &format!("the attachment {tag}"), tag.as_str(), &row.digest).await;
            if found.is_err() && !self.has_signatures(repo, &there, tag, &row.digest).await? {
                return found;
            }
        }
        for blob in plan.manifests.iter().flat_map(|manifest| &manifest.blobs).collect::<BTreeSet<_>>() {
            if !there.has_blob(blob).await? {
                return Err(SendFailure::Failed(format!("the blob {blob} is missing there")));
            }
        }
        for (subject, referrers) in &plan.referrers {
            if self.completed_index(&there, subject, referrers).await?.is_some() {
                return Err(SendFailure::Failed(format!(
                    "the list of the attachments of {subject} is incomplete there"
                )));
            }
        }
        Ok(())
    }

    async fn expect(
        &self,
        repo: &RepoName,
        there: &RemoteRepository<'_>,
        what: &str,
        reference: &str,
        ours: &Digest,
    ) -> Result<(), SendFailure> {
        Err(SendFailure::Failed(match there.manifest(reference).await? {
            ManifestThere::Present(theirs) if self.is_same(repo, ours, &theirs)? => return Ok(()),
            ManifestThere::Present(theirs) => format!("{what} is {theirs} there, not {ours}"),
            ManifestThere::Absent => format!("{what} is missing there"),
            ManifestThere::Unknown(reason) => reason,
        }))
    }

    pub(crate) async fn compare_page(
        self: &Arc<Self>,
        after: Option<(RepoName, Tag)>,
    ) -> Result<DownstreamComparison, SendFailure> {
        let mut page = DownstreamComparison::default();
        if after.is_none() {
            self.client()?.sign_in().await?;
            page.total = Some(self.read_long(survey::count_tags).await?);
            page.untagged = Some(self.read_long(survey::count_untagged).await?);
        }

        let deadline = Instant::now() + PAGE_TIME;
        if after.is_none() {
            page.missing = self.missing_held_images(deadline).await?;
        }

        let tags = self
            .read_long(move |selection| selection.tags_after(&selection.row.name.prefix, after.as_ref(), TAGS_PER_PAGE))
            .await?;
        let comparisons: Vec<_> = tags.iter().map(|(repo, tag)| self.compare_tag(repo, tag)).collect();
        let mut results = stream::iter(comparisons).buffered(CONCURRENT_TAGS);

        for (repo, tag) in &tags {
            let image = format!("{repo}:{tag}");
            match results.next().await {
                Some(Ok(is_quarantined)) => page.quarantined += u64::from(is_quarantined),
                Some(Err(SendFailure::Failed(error))) => {
                    page.missing.push(DownstreamFailure { image: image.clone(), error });
                }
                Some(Err(failure)) => return Err(failure),
                None => break,
            }

            page.compared += 1;
            if Instant::now() >= deadline || page.compared == TAGS_PER_PAGE as u64 {
                page.next = Some(image);
                break;
            }
        }
        Ok(page)
    }

    /// Returns the held images without a tag that the downstream is not known to have. It may have got one under an
    /// earlier tag, or as a platform of another image.
    async fn missing_held_images(self: &Arc<Self>, deadline: Instant) -> Result<Vec<DownstreamFailure>, SendFailure> {
        let images = self.read_long(survey::held_without_tag).await?;
        let searches: Vec<_> = images.iter().map(|(repo, digest)| self.find_digest(repo, digest, deadline)).collect();
        let mut results = stream::iter(searches).buffered(CONCURRENT_TAGS);

        let mut missing = Vec::new();
        for (repo, digest) in &images {
            match results.next().await {
                Some(Ok(())) => {}
                Some(Err(SendFailure::Failed(problem))) => {
                    let image = format!("{repo}@{digest}");
                    let advice = format!("only tags are sent, so run `portolan image promote {image} {repo}:TAG`");
                    missing.push(DownstreamFailure { image, error: format!("{problem}; {advice}") });
                }
                Some(Err(failure)) => return Err(failure),
                None => break,
            }
        }
        Ok(missing)
    }

    async fn find_digest(&self, repo: &RepoName, digest: &Digest, deadline: Instant) -> Result<(), SendFailure> {
        if Instant::now() >= deadline {
            return Err(SendFailure::Failed("too many held images have no tag to compare them all".to_owned()));
        }
        if let Some(reason) = self.read(|selection| selection.refusal(repo))? {
            return Err(SendFailure::Failed(reason));
        }

        let there = self.destination(repo)?;
        self.expect(repo, &there, "this held image", &digest.to_string(), digest).await
    }

    /// Returns whether the tag is left out because of a quarantine.
    async fn compare_tag(self: &Arc<Self>, repo: &RepoName, tag: &Tag) -> Result<bool, SendFailure> {
        match self.read(|selection| selection.verdict(repo, tag))? {
            SendVerdict::Deleted | SendVerdict::Unselected => Ok(false),
            SendVerdict::Quarantined => Ok(true),
            SendVerdict::Refused(reason) => Err(SendFailure::Failed(reason)),
            SendVerdict::Wanted(row) => self.find_image(repo, tag, row.digest).await.map(|()| false),
        }
    }
}
