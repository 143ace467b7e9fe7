//! The work on one item. A tag moves there last, so a client of the downstream never gets a part of an image.

use crate::destination::{ManifestThere, RemoteRepository, SendFailure};
use crate::image::{ImagePart, ImagePlan};
use crate::link::DownstreamLink;
use crate::selection::SendVerdict;
use futures::stream::{self, StreamExt, TryStreamExt};
use portolan_meta::downstream::{self, DownstreamItem, ItemChange, OpenReason, SenderRun, SentTagRow};
use portolan_meta::limits::TAG_HISTORY;
use portolan_meta::row::TagRow;
use portolan_meta::upstream::UPSTREAM_AUTHOR;
use portolan_meta::view::ViewError;
use portolan_meta::{gate, query};
use portolan_oci::{Digest, Reference, RepoName, Tag};
use portolan_sabotage::Sabotage;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::sleep;

/// Each image has its own share, so that one with many large layers delays no other.
const BLOBS_PER_IMAGE: usize = 2;
/// Interval at which an upload checks that its tag still needs it.
const WATCH_INTERVAL: Duration = Duration::from_millis(500);

/// Why an item stays open; `None` if it is done.
pub(crate) type JobResult = Result<Option<OpenReason>, SendFailure>;

pub(crate) struct ItemJob {
    pub(crate) link: Arc<DownstreamLink>,
    pub(crate) run: SenderRun,
    pub(crate) item: DownstreamItem,
    /// Whether to send a tag again that has disappeared there. Outside a full pass, that would undo its retention rules.
    pub(crate) repairs: bool,
    /// Whether a late request of a sender may have rolled the tag back.
    pub(crate) is_doubted: bool,
}

impl ItemJob {
    /// Adds the tags that have arrived to `changes`, also if a later step fails.
    pub(crate) async fn work(&self, changes: &mut Vec<ItemChange>) -> JobResult {
        let (repo, tag) = match &self.item {
            DownstreamItem::Tag(repo, tag) => (repo, tag),
            DownstreamItem::Withdrawal(repo, digest) => return self.find_withdrawn(repo, digest).await,
        };

        match self.link.read(|selection| selection.job_verdict(repo, tag))? {
            SendVerdict::Deleted => {
                changes.extend(self.sent(tag)?.map(|_| ItemChange::Forget(repo.clone(), tag.clone())));
                Ok(None)
            }
            SendVerdict::Unselected => Ok(None),
            SendVerdict::Quarantined => Ok(Some(OpenReason::Quarantined)),
            SendVerdict::Refused(reason) => Err(SendFailure::Failed(reason)),
            SendVerdict::Wanted(row) => {
                let plan = self.link.plan(repo, row.digest).await?;
                let push = TagPush { job: self, repo, tag, row, there: self.link.destination(repo)?, plan };
                if self.link.read(|selection| selection.is_imported(repo, tag, &push.row))? {
                    push.send_later_attachments(changes).await?;
                } else {
                    push.send(changes).await?;
                }
                Ok(push.plan.lacks_quarantined.then_some(OpenReason::Quarantined))
            }
        }
    }

    async fn find_withdrawn(&self, repo: &RepoName, digest: &Digest) -> JobResult {
        if !self.link.read(|selection| selection.is_withdrawn(repo, digest))? {
            return Ok(None);
        }
        match self.link.destination(repo)?.manifest(&digest.to_string()).await? {
            ManifestThere::Absent => Ok(None),
            ManifestThere::Present(_) => Ok(Some(OpenReason::Withdrawn(self.link.node.state.reader.now_ms()))),
            ManifestThere::Unknown(reason) => Err(SendFailure::Failed(reason)),
        }
    }

    fn sent(&self, tag: &Tag) -> Result<Option<SentTagRow>, ViewError> {
        self.link.read(|selection| downstream::sent_tag(selection.view, self.run.id, self.item.repo(), tag))
    }
}

/// A tag at the downstream, compared with ours.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TagThere {
    Equal,
    Absent,
    Replaceable,
}

/// The push of one image under one tag.
struct TagPush<'a> {
    job: &'a ItemJob,
    repo: &'a RepoName,
    tag: &'a Tag,
    row: TagRow,
    there: RemoteRepository<'a>,
    plan: ImagePlan,
}

impl TagPush<'_> {
    async fn send(&self, changes: &mut Vec<ItemChange>) -> Result<(), SendFailure> {
        let found = self.compare(self.tag, &self.row).await?;
        if found == TagThere::Absent && !self.job.repairs && self.job.sent(self.tag)? == Some(sent_row(&self.row)) {
            return Ok(());
        }

        for manifest in self.plan.manifests.iter().filter(|manifest| !manifest.is_attachment) {
            match (manifest.digest == self.row.digest, found) {
                (true, TagThere::Equal) => self.complete(manifest, found).await?,
                (true, _) if !self.plan.has_attachments() => self.send_blobs(manifest).await?,
                // Some registries accept a referrer only after its subject, and gates accept a tag only after these.
                _ => self.send_manifest(manifest, found).await?,
            }
        }
        self.send_attachments(found, changes).await.map_err(|failure| match failure {
            SendFailure::Failed(cause) => SendFailure::Failed(format!(
                "cannot send an attachment (--no-attachments sends images without them): {cause}"
            )),
            other => other,
        })?;

        if found != TagThere::Equal {
            self.confirm().await?;
            match self.put(self.tag.as_str(), &self.row.digest).await {
                // Sabotaged: the tag counts as sent although its `PUT` has failed.
                Err(_) if portolan_sabotage::is(Sabotage::DoneBeforePut) => {
                    self.job.link.has_lost_put.store(false, Relaxed);
                }
                result => result?,
            }
        }
        self.note_sent(self.tag, &self.row, found, changes)
    }

    /// The way back from a migration also needs the signatures that an imported image has got here.
    async fn send_later_attachments(&self, changes: &mut Vec<ItemChange>) -> Result<(), SendFailure> {
        if self.plan.has_attachments()
            && let ManifestThere::Present(digest) = self.there.manifest(self.tag.as_str()).await?
            && digest == self.row.digest
        {
            self.send_attachments(TagThere::Equal, changes).await?;
        }
        Ok(())
    }

    async fn send_attachments(&self, image: TagThere, changes: &mut Vec<ItemChange>) -> Result<(), SendFailure> {
        for manifest in self.plan.manifests.iter().filter(|manifest| manifest.is_attachment) {
            self.send_manifest(manifest, image).await?;
        }
        for (subject, referrers) in &self.plan.referrers {
            // The image itself may be a referrer, and an index can list it only after it has arrived.
            if let Some(own) = self.plan.manifests.iter().find(|manifest| manifest.digest == self.row.digest)
                && referrers.iter().any(|referrer| referrer.digest == own.digest)
            {
                self.send_manifest(own, image).await?;
            }
            self.job.link.list_referrers(&self.there, subject, referrers).await?;
        }

        for (tag, row) in &self.plan.tags {
            let found = self.compare(tag, row).await?;
            if found != TagThere::Equal {
                self.confirm().await?;
                self.put(tag.as_str(), &row.digest).await?;
            }
            self.note_sent(tag, row, found, changes)?;
        }
        Ok(())
    }

    /// Fails if somebody else has written the tag there, or if that is unknown.
    async fn compare(&self, tag: &Tag, row: &TagRow) -> Result<TagThere, SendFailure> {
        let link = &self.job.link;
        let digest = match self.there.manifest(tag.as_str()).await? {
            ManifestThere::Absent => return Ok(TagThere::Absent),
            ManifestThere::Present(digest) => digest,
            ManifestThere::Unknown(_) if link.row.overwrites => return Ok(TagThere::Replaceable),
            ManifestThere::Unknown(reason) => {
                return Err(SendFailure::Failed(format!("{reason}; --overwrite sends the tag without this check")));
            }
        };

        if link.is_same(self.repo, &row.digest, &digest)? {
            return Ok(TagThere::Equal);
        }
        if self.was_ours(tag, row, &digest)? {
            return Ok(TagThere::Replaceable);
        }
        if self.replaces_unimported(tag)? {
            self.import_replaced(digest).await?;
            return Ok(TagThere::Replaceable);
        }
        if tag != self.tag && link.has_signatures(self.repo, &self.there, tag, &row.digest).await? {
            return Ok(TagThere::Equal);
        }
        if link.row.overwrites {
            self.import_replaced(digest).await?;
            return Ok(TagThere::Replaceable);
        }

        let loss = if tag == self.tag { "" } else { ", which removes the signatures of others" };
        Err(SendFailure::Failed(format!(
            "somebody else has set {}:{tag} there to {digest}; delete that tag, or replace it with --overwrite{loss}",
            self.there.name
        )))
    }

    /// That this repository stores the image proves nothing: during a migration, any pull stores it.
    fn was_ours(&self, tag: &Tag, row: &TagRow, digest: &Digest) -> Result<bool, ViewError> {
        let link = &self.job.link;
        match self.job.sent(tag)? {
            // The current image has arrived. Unless a late request of ours followed, somebody has rolled the tag back.
            Some(sent) if sent == sent_row(row) && !self.job.is_doubted => return Ok(false),
            Some(sent) if link.is_same(self.repo, &sent.digest, digest)? => return Ok(true),
            _ => {}
        }

        let moves = link.read(|selection| query::tag_history(selection.view, self.repo, tag, TAG_HISTORY as usize))?;
        Ok(moves.iter().any(|(_, moved)| moved.digest == Some(*digest)))
    }

    /// Whether the image there is the previous one of a tag that a migration has neither imported nor sent.
    fn replaces_unimported(&self, tag: &Tag) -> Result<bool, ViewError> {
        let sent = self.job.sent(tag)?;
        self.job.link.read(|selection| {
            let moves = query::tag_history(selection.view, self.repo, tag, TAG_HISTORY as usize)?;
            let is_first_contact = sent.is_none() && moves.iter().all(|(_, moved)| moved.by != UPSTREAM_AUTHOR);
            Ok(is_first_contact && selection.replaces_unimported(self.repo, tag)?)
        })
    }

    /// Stores an image of the old registry of a migration before its tag moves there. Registries list only tags, so no
    /// import could find the image afterwards.
    async fn import_replaced(&self, digest: Digest) -> Result<(), SendFailure> {
        let link = &self.job.link;
        if !link.read(|selection| selection.is_way_back(self.repo))? {
            return Ok(());
        }
        let Some(upstream) = link.upstreams.of(self.repo)? else { return Ok(()) };

        let image = Reference::Digest(digest);
        let imported = Box::pin(upstream.complete_image(self.repo, &image)).await;
        imported.map_err(|error| match SendFailure::from(error) {
            SendFailure::Failed(cause) => SendFailure::Failed(format!(
                "cannot import the image {digest} that the tag replaces (to give it up, delete the tag there): {cause}"
            )),
            other => other,
        })
    }

    fn note_sent(
        &self,
        tag: &Tag,
        row: &TagRow,
        found: TagThere,
        changes: &mut Vec<ItemChange>,
    ) -> Result<(), SendFailure> {
        let is_written = found != TagThere::Equal;
        if is_written || self.job.sent(tag)? != Some(sent_row(row)) {
            changes.push(ItemChange::Sent {
                repo: self.repo.clone(),
                tag: tag.clone(),
                row: sent_row(row),
                is_written,
            });
        }
        Ok(())
    }

    async fn send_manifest(&self, manifest: &ImagePart, image: TagThere) -> Result<(), SendFailure> {
        let digest = manifest.digest.to_string();
        if let ManifestThere::Present(found) = self.there.manifest(&digest).await?
            && self.job.link.is_same(self.repo, &manifest.digest, &found)?
        {
            return self.complete(manifest, image).await;
        }

        self.send_blobs(manifest).await?;
        self.check_unchanged(&manifest.digest)?;
        self.put(&digest, &manifest.digest).await
    }

    /// Sends the blobs that a manifest there lacks. A garbage collection there may have removed some, and a client here
    /// may push a non-distributable layer after its manifest. A new signature is no reason to ask for all layers again.
    async fn complete(&self, manifest: &ImagePart, image: TagThere) -> Result<(), SendFailure> {
        let is_checked = |blob: &Digest| self.job.link.seen_blobs.lock().peek(blob) == Some(&self.there.name);
        let is_due = image != TagThere::Equal
            || manifest.has_foreign_layers
            || self.job.repairs && !manifest.blobs.iter().all(is_checked);
        if is_due { self.send_blobs(manifest).await } else { Ok(()) }
    }

    async fn send_blobs(&self, manifest: &ImagePart) -> Result<(), SendFailure> {
        let uploads: Vec<_> = manifest.blobs.iter().map(|blob| self.send_blob(*blob)).collect();
        let results: Vec<bool> = stream::iter(uploads).buffer_unordered(BLOBS_PER_IMAGE).try_collect().await?;
        if results.contains(&false) { Err(SendFailure::Outdated) } else { Ok(()) }
    }

    /// Returns false if the tag no longer needs the blob. The other uploads continue then, because the next image of a
    /// tag usually shares the large layers. Otherwise a tag that moves often would never arrive.
    async fn send_blob(&self, blob: Digest) -> Result<bool, SendFailure> {
        tokio::select! {
            biased;
            unneeded = self.until_unneeded(blob) => unneeded.map(|()| false),
            sent = self.job.link.send_blob(self.repo, &self.there, blob) => sent.map(|()| true),
        }
    }

    async fn until_unneeded(&self, blob: Digest) -> Result<(), SendFailure> {
        let link = &self.job.link;
        let mut checked = self.row.digest;
        while let SendVerdict::Wanted(now) = link.read(|selection| selection.job_verdict(self.repo, self.tag))? {
            if now.digest != checked && !link.plan(self.repo, now.digest).await?.has_blob(&blob) {
                break;
            }
            checked = now.digest;
            sleep(WATCH_INTERVAL).await;
        }
        Ok(())
    }

    /// Fails if the tag has moved, or if its image or this part of it must no longer be sent.
    fn check_unchanged(&self, part: &Digest) -> Result<(), SendFailure> {
        let is_unchanged = self.job.link.read(|selection| {
            let verdict = selection.job_verdict(self.repo, self.tag)?;
            Ok(matches!(verdict, SendVerdict::Wanted(now) if now.digest == self.row.digest)
                && gate::quarantine(selection.view, self.repo, part)?.is_none())
        })?;
        if is_unchanged { Ok(()) } else { Err(SendFailure::Outdated) }
    }

    /// A node that is cut off would move the tag back to an old image, after its successor has sent the new one.
    async fn confirm(&self) -> Result<(), SendFailure> {
        let state = self.job.link.node.state.reader.barrier().await?;
        if !state.read(|view| downstream::is_current(view, &self.job.run))? {
            return Err(SendFailure::Outdated);
        }
        self.check_unchanged(&self.row.digest)
    }

    async fn put(&self, reference: &str, digest: &Digest) -> Result<(), SendFailure> {
        let link = &self.job.link;
        let stored = link.read(|selection| query::manifest(selection.view, self.repo, digest))?.ok_or_else(|| {
            SendFailure::Failed(format!(
                "{} lacks the manifest {digest} in this cluster; a site has only the platforms that it follows",
                self.repo
            ))
        })?;

        let response = self.there.put_manifest(reference, &stored.row.media_type, &stored.bytes).await;
        response.inspect_err(|_| link.has_lost_put.store(true, Relaxed))?
    }
}

const fn sent_row(row: &TagRow) -> SentTagRow {
    SentTagRow { digest: row.digest, revision: row.revision }
}
