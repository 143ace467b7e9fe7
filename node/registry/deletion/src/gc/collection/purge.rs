//! Removes images permanently, and deletes their files on all nodes.

use super::erase::{ErasedNode, erase_everywhere, erase_metadata};
use super::forget::{collect_command, purge_command};
use super::pending::{answering_nodes, pending_files, wait_for_deletion};
use super::purge_record::PurgeRecord;
use super::purged::{PurgedBlobs, PurgedImage, blob_sizes};
use super::references::blob_references;
use super::scan::{PAGE, trash_of_manifest, trash_page};
use super::steps::DeletionSteps;
use crate::gc::{PendingFiles, PurgeReport, SharedBlob, TrashTarget};
use futures::future::BoxFuture;
use portolan_meta::command::{Command, DeletionCommand};
use portolan_meta::deletion::{self, PURGED_WITH_IMAGE, TrashEntry};
use portolan_meta::gate::platforms;
use portolan_meta::id::RepoId;
use portolan_meta::level::{FLEETS, level};
use portolan_meta::limits::{BLOBS_PER_COLLECT, TRASH_PER_FORGET};
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::policy::RepoPrefix;
use portolan_meta::query;
use portolan_meta::row::{ManifestPlace, NodeRow};
use portolan_meta::short_name::other_name;
use portolan_meta::site::{self, HubCommand, ITEMS_PER_CHANGE, sites};
use portolan_meta::storage;
use portolan_meta::upstream::UPSTREAM_AUTHOR;
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, Reference, RepoName};
use portolan_registry_base::error::{DeletionError, RegistryError};
use portolan_registry_base::image::ImageRef;
use portolan_registry_base::layers::LowerLayers;
use portolan_registry_base::remaining::RemainingCopies;
use portolan_registry_base::state::{ChangeFence, StateReader, StateWriter, refused};
use portolan_registry_base::tasks::outcome;
use portolan_units::time::rfc3339;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::Instant;

/// Time in which the nodes have to delete the files.
const ERASE_TIME: Duration = Duration::from_secs(60);
/// Number of blobs after which a purge of the trash ends early. The client repeats it then.
const MAX_BLOBS: usize = 131_072;
/// Maximum number of references of a shared blob in a report.
const REFERENCES: usize = 100;

/// Purges through this node.
#[derive(Clone)]
pub(super) struct Purges {
    layers: LowerLayers,
    reader: Arc<StateReader>,
    writer: StateWriter,
    steps: DeletionSteps,
    fence: ChangeFence,
}

impl Purges {
    pub(super) fn new(
        layers: &LowerLayers,
        reader: &Arc<StateReader>,
        (writer, fence): (&StateWriter, &ChangeFence),
        steps: &DeletionSteps,
    ) -> Self {
        Self {
            layers: layers.clone(),
            reader: Arc::clone(reader),
            writer: writer.clone(),
            steps: steps.clone(),
            fence: fence.clone(),
        }
    }

    pub(super) fn for_dry_run(&self) -> Self {
        Self { steps: self.steps.for_dry_run(), ..self.clone() }
    }

    /// Not an `async fn`: each crate that awaits one compiles its body again.
    pub(super) fn purge<'a>(
        &'a self,
        target: &'a TrashTarget,
        by: &'a str,
    ) -> BoxFuture<'a, Result<PurgeReport, RegistryError>> {
        Box::pin(async move {
            let (report, prefix) = match target {
                TrashTarget::Image(image) => (self.purge_named(image, by).await?, (&image.repo).into()),
                TrashTarget::Below(prefix) => (self.purge_trash(prefix).await?, prefix.clone()),
            };
            let is_order = matches!(target, TrashTarget::Image(_)) || self.reader.local().read(level)? < FLEETS;
            let sites = if is_order { self.steps.read(move |view| sites(view, &prefix)).await?.len() } else { 0 };
            let unverified_regions = self.steps.read(storage::regions_that_hide_versions).await?;
            Ok(PurgeReport { sites, unverified_regions, ..report })
        })
    }

    /// Removes one image as a purge of the trash would: without an order to sites.
    pub(super) async fn free(&self, image: &ImageRef, by: &str) -> Result<PurgeReport, RegistryError> {
        let mut report = PurgeReport::default();
        let (Some(found), _) = self.find(image).await? else { return Ok(PurgeReport { done: true, ..report }) };
        if found.is_active
            && let Some(refusal) = self.delete(&image.repo, found.digest, by).await?
        {
            return Err(refused(refusal));
        }

        let PurgedImage { repo, manifests, blobs, .. } = found;
        let (images, is_complete) = self.remove_all(move |view| trashed_among(view, repo, &manifests), false).await?;
        self.collect(&blobs, true, &mut report).await?;

        let (gone, _) = self.split_shared(&blobs).await?;
        (report.pending_files, report.pending_metadata) =
            tokio::try_join!(self.erase(&gone), self.erase_manifests(&image.repo))?;
        let done = is_complete && report.pending_files.is_empty() && report.pending_metadata.is_empty();
        Ok(PurgeReport { images, done, ..report })
    }

    /// The platforms of an index. Of a deleted or purged one, the blobs identify those that are still stored. This has to
    /// precede the purge, whose end removes its record.
    pub(super) async fn platforms_of(&self, image: &ImageRef) -> Result<Vec<Digest>, RegistryError> {
        let blobs = match self.find(image).await? {
            (Some(PurgedImage { repo, digest, is_active: true, .. }), _) => {
                return self.steps.read(move |view| platforms(view, repo, &digest).map(Vec::from_iter)).await;
            }
            (_, Some(unfinished)) => unfinished.blobs,
            (Some(deleted), None) => deleted.blobs,
            (None, None) => return Ok(Vec::new()),
        };
        self.steps.read(move |view| blobs.images(view)).await
    }

    /// Finds a purged image, or its platforms, outside the repositories that its purge covers.
    pub(super) async fn find_copies(
        &self,
        repo: &RepoName,
        image: Digest,
        platforms: Vec<Digest>,
        readable: Vec<RepoPrefix>,
    ) -> Result<RemainingCopies, RegistryError> {
        let repo = repo.clone();
        let search = move |view: &dyn View| {
            let other = other_name(view, &repo)?;
            let is_purged = |name: &RepoName, _: &Digest, _| Ok(*name == repo || Some(name) == other.as_ref());
            RemainingCopies::find(view, &image, &platforms, &readable, is_purged)
        };
        self.steps.read(search).await
    }

    /// Sites keep images longer than their hub. So the purge of a digest that it no longer has is an order to them.
    async fn purge_named(&self, image: &ImageRef, by: &str) -> Result<PurgeReport, RegistryError> {
        let unknown = match self.purge_all_names(image, by).await {
            Err(error @ RegistryError::ManifestUnknown { .. }) => error,
            result => return result,
        };
        let Reference::Digest(digest) = image.reference else { return Err(unknown) };
        if !self.reader.local().read(|view| only_sites_may_have(view, &image.repo, &digest))? {
            return Err(unknown);
        }

        let dry_run = self.steps.is_dry_run();
        if !dry_run {
            // The digest may be that of a layer or of a manifest. The second order makes a repetition fail, so it is last.
            self.order_blobs(&image.repo, &[digest], by).await?;
            self.writer.commit(Command::Site(HubCommand::PurgeAbsent { repo: image.repo.clone(), digest })).await?;
        }

        // It is never done, because a mistyped digest has the same result.
        Ok(PurgeReport { digest: Some(digest), sites_only: true, dry_run, ..PurgeReport::default() })
    }

    /// Sites may have these blobs in earlier images. A site records those of its own hub when it follows.
    async fn order_blobs(&self, repo: &RepoName, blobs: &[Digest], by: &str) -> Result<(), RegistryError> {
        if by == UPSTREAM_AUTHOR || self.reader.local().read(level)? < FLEETS {
            return Ok(());
        }
        for blobs in blobs.chunks(ITEMS_PER_CHANGE) {
            let order = HubCommand::PurgeBlobs { repo: repo.clone(), blobs: blobs.to_vec() };
            self.writer.commit(Command::Site(order)).await?;
        }
        Ok(())
    }

    /// A cache may store an image under two names. The requested one comes last, so that a repetition still finds it.
    async fn purge_all_names(&self, image: &ImageRef, by: &str) -> Result<PurgeReport, RegistryError> {
        let Some(other) = self.other_copy(image).await? else { return self.purge_image(image, by).await };
        let first = self.purge_image(&other, by).await?;
        let mut report = match self.purge_image(image, by).await {
            Err(RegistryError::ManifestUnknown { .. }) => return Ok(first),
            report => report?,
        };
        report.images += first.images;
        report.freed_blobs += first.freed_blobs;
        report.freed_bytes += first.freed_bytes;
        report.done &= first.done;
        Ok(report)
    }

    /// Finds the same image under the other name of its repository, unless its purge is going to be refused.
    async fn other_copy(&self, image: &ImageRef) -> Result<Option<ImageRef>, RegistryError> {
        let Some(repo) = self.reader.local().read(|view| other_name(view, &image.repo))? else { return Ok(None) };
        let reference = match self.find(image).await? {
            (Some(found), _) if found.hold.is_some() => return Ok(None),
            (_, Some(unfinished)) => Reference::Digest(unfinished.image.digest),
            (Some(found), None) => Reference::Digest(found.digest),
            (None, None) => image.reference.clone(),
        };
        let other = ImageRef { repo, reference };
        Ok((!matches!(self.find(&other).await?, (None, None))).then_some(other))
    }

    async fn purge_image(&self, image: &ImageRef, by: &str) -> Result<PurgeReport, RegistryError> {
        let (found, unfinished) = self.find(image).await?;
        let (mut report, mut is_complete) = (PurgeReport::default(), true);
        let is_new = unfinished.is_none();
        let record = match (found, unfinished) {
            // The image that clients have pushed under the tag since must not disappear because of a repeated request.
            (Some(found), Some(purge)) if found.digest != purge.image.digest => {
                let (image, repo) = (image.to_string(), image.repo.clone());
                let (purged, current) = (purge.image.digest, found.digest);
                return Err(DeletionError::TagMoved { image, repo, purged, current }.into());
            }
            (Some(PurgedImage { hold: Some((name, hold)), .. }), _) => {
                return Err(DeletionError::Held { name, until: hold.until_ms.map(rfc3339) }.into());
            }
            (Some(found), unfinished) => {
                let record = PurgeRecord::of(image, &found, unfinished);
                // The client may leave before this request ends, and repeat it at another node.
                for command in record.commands() {
                    self.steps.record(command).await?;
                }
                if found.is_active
                    && let Some(refusal) = self.delete(&image.repo, found.digest, by).await?
                {
                    if is_new {
                        self.steps.record(record.end()).await?;
                    }
                    return Err(refused(refusal));
                }
                let PurgedImage { repo, manifests, .. } = found;
                (report.images, is_complete) =
                    self.remove_all(move |view| trashed_among(view, repo, &manifests), true).await?;
                record
            }
            // An earlier request has removed the image, which may have had no blobs.
            (None, Some(purge)) => purge,
            (None, None) => return Err(RegistryError::manifest_unknown(&image.repo, image.reference.clone())),
        };
        report.digest = Some(record.image.digest);
        if !is_new {
            let repo = record.image.repo;
            let (images, is_gone) = self.remove_all(move |view| left_by_purges(view, repo), true).await?;
            report.images += images;
            is_complete &= is_gone;
        }
        self.collect(&record.blobs, true, &mut report).await?;
        let (gone, shared) = self.split_shared(&record.blobs).await?;
        report.shared = self.describe_shared(shared).await?;
        if self.steps.is_dry_run() {
            return Ok(PurgeReport { dry_run: true, ..report });
        }
        self.order_blobs(&image.repo, &record.blobs.digests(), by).await?;
        (report.pending_files, report.pending_metadata) =
            tokio::try_join!(self.erase(&gone), self.erase_manifests(&image.repo))?;
        report.done = is_complete && report.pending_files.is_empty() && report.pending_metadata.is_empty();
        self.record_result(&record, &report).await?;
        Ok(report)
    }

    async fn purge_trash(&self, prefix: &RepoPrefix) -> Result<PurgeReport, RegistryError> {
        let (mut report, mut blobs) = (PurgeReport::default(), PurgedBlobs::default());
        let is_complete = self.remove_trash(prefix, &mut blobs, &mut report).await?;
        self.collect(&blobs, false, &mut report).await?;
        if self.steps.is_dry_run() {
            return Ok(PurgeReport { dry_run: true, ..report });
        }
        let (gone, _) = self.split_shared(&blobs).await?;
        report.pending_files = if gone.is_empty() {
            // An earlier request may have removed the images, but not all files.
            wait_for_deletion(&self.layers.consensus, Instant::now() + ERASE_TIME).await?
        } else {
            self.erase(&gone).await?
        };
        report.done = is_complete && report.pending_files.is_empty();
        Ok(report)
    }

    /// Finds the image, and the unfinished purge that the request repeats.
    async fn find(&self, image: &ImageRef) -> Result<(Option<PurgedImage>, Option<PurgeRecord>), RegistryError> {
        // Another node may have committed the image or its deletion.
        self.reader.linearizable().await?;
        let (wanted, now_ms) = (image.clone(), self.steps.now_ms());
        let read = move |view: &dyn View| {
            let found = match PurgedImage::find(view, &wanted)? {
                Ok(found) => found,
                Err(error) => return Ok(Err(error)),
            };
            let unfinished = PurgeRecord::find(view, &wanted, found.as_ref(), now_ms)?;
            Ok::<_, ViewError>(Ok((found, unfinished)))
        };
        self.steps.read(read).await?.map_err(|error| RegistryError::ImageTooLarge { limit: error.limit })
    }

    /// Records which nodes a purge waits for, or that it is complete.
    async fn record_result(&self, record: &PurgeRecord, report: &PurgeReport) -> Result<(), RegistryError> {
        if report.done {
            return self.steps.record(record.end()).await;
        }
        let has_remains = |node: &NodeRow| {
            report.pending_files.iter().any(|pending| pending.node == node.name)
                || report.pending_metadata.contains(&node.name)
        };
        let nodes = self.steps.read(query::nodes).await?.into_iter().filter(has_remains).map(|node| node.id).collect();
        self.steps.record(DeletionCommand::UpdatePurge { image: record.image, nodes, is_complete: false }).await
    }

    /// Removes the entries of an image from the trash, as long as `find` has any. Returns the number of removed
    /// manifests, and whether none of them is left in the trash.
    async fn remove_all(
        &self,
        find: impl Fn(&dyn View) -> Result<Vec<TrashEntry>, ViewError> + Clone + Send + 'static,
        is_for_image: bool,
    ) -> Result<(u64, bool), RegistryError> {
        let mut removed = 0;
        loop {
            // What is attached to the image comes to the trash once the image is removed, unless others need it.
            let entries = self.steps.read(find.clone()).await?;
            let (images, is_useful) = self.forget(&entries, is_for_image).await?;
            removed += images;
            if !is_useful {
                return Ok((removed, entries.is_empty()));
            }
        }
    }

    /// Moves the image to the trash. Returns the reason if that is refused.
    async fn delete(&self, repo: &RepoName, digest: Digest, by: &str) -> Result<Option<Refusal>, RegistryError> {
        loop {
            let command = Command::DeleteManifest { repo: repo.clone(), digest, grace_ms: 0, by: by.to_owned() };
            let outcome = if self.steps.is_dry_run() {
                self.steps.rehearse(command).await
            } else {
                self.writer.propose(command).await
            };
            match outcome? {
                Outcome::MoreToDo => {}
                // Another client may have deleted it meanwhile.
                Outcome::ManifestDeleted { .. } | Outcome::Done | Outcome::Refused(Refusal::UnknownManifest) => {
                    return Ok(None);
                }
                Outcome::Refused(refusal) => return Ok(Some(refusal)),
                _ => return Err(RegistryError::Outcome("DeleteManifest")),
            }
        }
    }

    /// Removes everything below a prefix from the trash, and adds its blobs. Returns false if there is more than one
    /// request removes.
    async fn remove_trash(
        &self,
        prefix: &RepoPrefix,
        blobs: &mut PurgedBlobs,
        report: &mut PurgeReport,
    ) -> Result<bool, RegistryError> {
        self.reader.linearizable().await?;
        let mut after: Option<RepoName> = None;
        loop {
            let (prefix, from) = (prefix.clone(), after.take());
            let page = self.steps.read(move |view| deletion::repos_below(view, &prefix, from.as_ref(), PAGE)).await?;
            let Some((last, _)) = page.last() else { return Ok(true) };
            after = Some(last.clone());
            for (_, row) in page {
                if !self.remove_trash_of(row.id, blobs, report).await? {
                    return Ok(false);
                }
            }
        }
    }

    async fn remove_trash_of(
        &self,
        repo: RepoId,
        blobs: &mut PurgedBlobs,
        report: &mut PurgeReport,
    ) -> Result<bool, RegistryError> {
        loop {
            // What was attached to the removed images is in the trash afterwards.
            let (mut after, mut is_useful): (Option<TrashEntry>, bool) = (None, false);
            loop {
                let read = move |view: &dyn View| {
                    let (entries, next) = trash_page(view, Some(repo), after.as_ref())?;
                    let sizes = blob_sizes(view, &entries)?;
                    Ok::<_, ViewError>((entries, sizes, next))
                };
                let (entries, sizes, next) = self.steps.read(read).await?;
                blobs.extend(&sizes);
                let (images, has_removed) = self.forget(&entries, false).await?;
                report.images += images;
                is_useful |= has_removed;
                if blobs.len() >= MAX_BLOBS {
                    return Ok(false);
                }
                after = next;
                if after.is_none() {
                    break;
                }
            }
            if !is_useful {
                return Ok(true);
            }
        }
    }

    /// Returns the number of removed manifests, and whether anything was removed.
    async fn forget(&self, entries: &[TrashEntry], is_for_image: bool) -> Result<(u64, bool), RegistryError> {
        let purge = self.reader.local().read(|view| purge_command(view, is_for_image))?;
        let (mut images, mut is_useful) = (0, false);
        for entries in entries.chunks(TRASH_PER_FORGET) {
            let removed = self.steps.carry_out(entries.to_vec(), purge).await?;
            images += u64::from(removed.images);
            is_useful |= removed.images > 0 || removed.tags > 0;
        }
        Ok((images, is_useful))
    }

    async fn collect(
        &self,
        blobs: &PurgedBlobs,
        is_for_image: bool,
        report: &mut PurgeReport,
    ) -> Result<(), RegistryError> {
        let collect = self.reader.local().read(|view| collect_command(view, is_for_image))?;
        for digests in blobs.digests().chunks(BLOBS_PER_COLLECT) {
            let collected = self.steps.carry_out(digests.to_vec(), collect).await?;
            report.freed_blobs += u64::from(collected.blobs);
            report.freed_bytes += collected.bytes;
        }
        Ok(())
    }

    /// Separates the collected blobs from those that something else needs.
    async fn split_shared(&self, blobs: &PurgedBlobs) -> Result<(PurgedBlobs, Vec<Digest>), RegistryError> {
        let blobs = blobs.clone();
        let read = move |view: &dyn View| {
            let (mut gone, mut shared) = (blobs, Vec::new());
            for digest in gone.digests() {
                if query::blob(view, &digest)?.is_some() {
                    gone.remove(&digest);
                    shared.push(digest);
                }
            }
            Ok::<_, ViewError>((gone, shared))
        };
        self.steps.read(read).await
    }

    /// Finds out what needs the remaining blobs of an image. That would take too long for those of the whole trash.
    async fn describe_shared(&self, blobs: Vec<Digest>) -> Result<Vec<SharedBlob>, RegistryError> {
        let read = move |view: &dyn View| {
            let mut shared = Vec::new();
            for digest in blobs {
                let (referenced_by, _) = blob_references(view, &digest, REFERENCES)?;
                shared.push(SharedBlob { digest, referenced_by });
            }
            Ok::<_, ViewError>(shared)
        };
        self.steps.read(read).await
    }

    /// Removes the bytes of the deleted manifests of a repository from the databases of all nodes. Returns the nodes
    /// that have not confirmed that.
    async fn erase_manifests(&self, repo: &RepoName) -> Result<Vec<String>, RegistryError> {
        let name = repo.clone();
        match self.steps.read(move |view| query::repo(view, &name)).await? {
            Some(repo) => erase_metadata(&self.layers, repo.id, Instant::now() + ERASE_TIME).await,
            None => Ok(Vec::new()),
        }
    }

    /// Deletes the files of collected blobs on all nodes. Returns the nodes that still have some or do not answer.
    async fn erase(&self, blobs: &PurgedBlobs) -> Result<Vec<PendingFiles>, RegistryError> {
        if blobs.is_empty() {
            return Ok(Vec::new());
        }
        // A node deletes nothing before it has applied the collection.
        self.fence.wait_for_all().await?;
        let digests = blobs.digests();
        let nodes = erase_everywhere(&self.layers, &digests, Instant::now() + ERASE_TIME).await?;
        if nodes.iter().all(|node| node.left.is_empty()) {
            return Ok(Vec::new());
        }
        let answering = answering_nodes(&self.layers.consensus.status());
        let (state, wanted) = (self.layers.consensus.local(), blobs.clone());
        let read = move || pending_files(&state, &answering, |digest| wanted.contains(digest));
        let recorded = outcome(spawn_blocking(read)).await??;
        let pending = nodes.into_iter().filter(|node| !node.left.is_empty());
        Ok(pending.map(|node| pending_of(node, blobs, &recorded)).collect())
    }
}

/// Whether a repository has sites that have no order about a digest yet, and this cluster has no such blob.
fn only_sites_may_have(view: &dyn View, repo: &RepoName, digest: &Digest) -> Result<bool, ViewError> {
    Ok(level(view)? >= FLEETS
        && query::repo(view, repo)?.is_some()
        && query::blob(view, digest)?.is_none()
        && site::purged(view, repo, digest)?.is_none()
        && !sites(view, &repo.into())?.is_empty())
}

/// The entries of the trash for those of the manifests that are there, and for their tags.
fn trashed_among(view: &dyn View, repo: RepoId, manifests: &[Digest]) -> Result<Vec<TrashEntry>, ViewError> {
    let mut entries = Vec::new();
    for digest in manifests {
        let place = ManifestPlace { repo, digest: *digest };
        if deletion::trashed(view, &place)?.is_some() {
            entries.extend(trash_of_manifest(view, &place)?);
        }
    }
    Ok(entries)
}

/// The platforms and referrers that interrupted purges have left in the trash of a repository.
fn left_by_purges(view: &dyn View, repo: RepoId) -> Result<Vec<TrashEntry>, ViewError> {
    let (mut left, mut after) = (Vec::new(), None);
    loop {
        let (entries, next) = trash_page(view, Some(repo), after.as_ref())?;
        left.extend(entries.into_iter().filter(|entry| entry.row.by == PURGED_WITH_IMAGE));
        after = next;
        if after.is_none() {
            return Ok(left);
        }
    }
}

/// What is left on a node. The state knows the files of a node that does not answer.
fn pending_of(node: ErasedNode, blobs: &PurgedBlobs, recorded: &[PendingFiles]) -> PendingFiles {
    let ErasedNode { name, left, answers, error } = node;
    if answers {
        let bytes = left.iter().map(|digest| blobs.size(digest)).sum();
        return PendingFiles { node: name, files: left.len() as u64, bytes, answers, error };
    }
    let known = recorded.iter().find(|pending| pending.node == name);
    let (files, bytes) = known.map_or((0, 0), |pending| (pending.files, pending.bytes));
    PendingFiles { node: name, files, bytes, answers, error }
}
