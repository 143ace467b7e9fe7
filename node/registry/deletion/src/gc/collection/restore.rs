//! Restores images and tags from the trash.

use super::scan::{PAGE, trash_of_manifest};
use super::selection::{DeletedImage, DeletionFilter, deleted_images};
use super::session::DeletionSession;
use super::writer::DeletionWriter;
use crate::gc::{FailedRestore, RestoreReport, RestoreRequest, RestoredImage};
use futures::StreamExt;
use futures::stream::iter;
use portolan_consensus::Consensus;
use portolan_meta::command::DeletionCommand;
use portolan_meta::deletion::{self, TrashEntry};
use portolan_meta::id::RepoId;
use portolan_meta::limits::TAGS_PER_DELETE;
use portolan_meta::outcome::{DeletionRefusal, Outcome, Refusal};
use portolan_meta::policy::RepoPrefix;
use portolan_meta::query;
use portolan_meta::row::ManifestPlace;
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, Reference, RepoName, Tag};
use portolan_registry_base::contents::{ImageContents, contents};
use portolan_registry_base::error::{DeletionError, RegistryError};
use portolan_registry_base::image::ImageRef;
use portolan_registry_base::state::{StateReader, refused};
use portolan_registry_base::tasks::outcome;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::task::spawn_blocking;

/// Maximum number of manifests and blobs of an image whose attached manifests are counted.
const MAX_CONTENTS: usize = 65_536;
/// Number of images that a request restores at the same time. Each one takes some round trips, and a wrong rule may
/// have deleted 100,000.
const AT_ONCE: usize = 32;

/// Restores images on behalf of one client.
pub(super) struct TrashRestorer<'a> {
    pub(super) consensus: &'a Arc<Consensus>,
    pub(super) reader: &'a StateReader,
    pub(super) writer: &'a DeletionWriter,
    /// Identity of the client.
    pub(super) by: &'a str,
    pub(super) is_dry_run: bool,
}

impl TrashRestorer<'_> {
    /// Restores what a tag or a digest named: the manifest, and the tag or all tags that were deleted with it.
    pub(super) async fn image(&self, image: &ImageRef) -> Result<RestoreReport, RegistryError> {
        let (state, wanted) = (self.reader.linearizable().await?, image.clone());
        let found = outcome(spawn_blocking(move || state.read(|view| find(view, &wanted)))).await??;
        let Some(deleted) = found else { return Err(DeletionError::NotInTrash(image.to_string()).into()) };
        let restored = vec![self.restore(&image.repo, deleted, &image.to_string()).await?];
        Ok(RestoreReport { restored, failed: Vec::new(), dry_run: self.is_dry_run })
    }

    /// Restores a manifest without its tags. Does nothing if it is not in the trash any more.
    pub(super) async fn manifest(&self, repo: &RepoName, digest: &Digest) -> Result<(), RegistryError> {
        let Some(row) = self.reader.local().read(|view| query::repo(view, repo))? else {
            return Err(RegistryError::RepoUnknown(repo.clone()));
        };
        let manifest = ManifestPlace { repo: row.id, digest: *digest };
        let deleted = DeletedImage { manifest, tags: Some(Vec::new()) };
        self.restore(repo, deleted, &format!("{repo}@{digest}")).await?;
        Ok(())
    }

    /// Restores what a request selects below a prefix. An image that cannot be restored does not stop the others.
    pub(super) async fn below(
        &self,
        prefix: &RepoPrefix,
        request: &RestoreRequest,
    ) -> Result<RestoreReport, RegistryError> {
        let state = self.reader.linearizable().await?;
        let filter = DeletionFilter::new(request, self.consensus.time().at_ms);
        let mut report = RestoreReport { dry_run: self.is_dry_run, ..RestoreReport::default() };
        let mut after: Option<RepoName> = None;
        loop {
            let (state, prefix, from) = (state.clone(), prefix.clone(), after.take());
            let read = move || state.read(|view| deletion::repos_below(view, &prefix, from.as_ref(), PAGE));
            let page = outcome(spawn_blocking(read)).await??;
            let Some((last, _)) = page.last() else { return Ok(report) };
            after = Some(last.clone());
            for (name, row) in page {
                self.repo(&name, row.id, filter, &mut report).await?;
            }
        }
    }

    async fn repo(
        &self,
        name: &RepoName,
        repo: RepoId,
        filter: DeletionFilter,
        report: &mut RestoreReport,
    ) -> Result<(), RegistryError> {
        let mut after: Option<TrashEntry> = None;
        loop {
            let (state, from) = (self.reader.local(), after.take());
            let read = move || state.read(|view| deleted_images(view, repo, from.as_ref(), filter));
            let (images, next) = outcome(spawn_blocking(read)).await??;
            let restore = |deleted: DeletedImage| async move {
                let image = format!("{name}@{}", deleted.manifest.digest);
                let result = self.restore(name, deleted, &image).await;
                (image, result)
            };
            // A dry run computes instead of waiting for the cluster.
            let mut results = iter(images).map(restore).buffered(if self.is_dry_run { 1 } else { AT_ONCE });
            while let Some((image, result)) = results.next().await {
                match result {
                    Ok(restored) => report.restored.push(restored),
                    Err(error @ (RegistryError::Deletion(_) | RegistryError::Gate(_))) => {
                        report.failed.push(FailedRestore { image, reason: error.to_string() });
                    }
                    Err(error) => return Err(error),
                }
            }
            after = next;
            if after.is_none() {
                return Ok(());
            }
        }
    }

    /// `image`: the name for errors.
    async fn restore(
        &self,
        repo: &RepoName,
        deleted: DeletedImage,
        image: &str,
    ) -> Result<RestoredImage, RegistryError> {
        let DeletedImage { manifest, tags } = deleted;
        let mut session = DeletionSession::new(self.consensus, self.writer, self.is_dry_run);
        let Some(tags) = tags else {
            let entries = session.read(move |view| trash_of_manifest(view, &manifest)).await?;
            let all_tags = entries.into_iter().filter_map(|entry| entry.tag).collect();
            self.restore_manifest(&mut session, repo, (manifest, None), image).await?;
            return restored_image(&session, repo, manifest, all_tags, self.consensus.time().at_ms).await;
        };
        let mut parts: Vec<Vec<Tag>> = tags.chunks(TAGS_PER_DELETE).map(<[Tag]>::to_vec).collect();
        if parts.is_empty() {
            parts.push(Vec::new());
        }
        for part in parts {
            self.restore_manifest(&mut session, repo, (manifest, Some(part)), image).await?;
        }
        restored_image(&session, repo, manifest, tags, self.consensus.time().at_ms).await
    }

    /// Restores a manifest and these tags, or all its tags. If it lists manifests that were deleted individually,
    /// restores those first.
    async fn restore_manifest(
        &self,
        session: &mut DeletionSession,
        repo: &RepoName,
        (root, tags): (ManifestPlace, Option<Vec<Tag>>),
        image: &str,
    ) -> Result<(), RegistryError> {
        let mut pending = vec![(root.digest, tags)];
        let mut seen = BTreeSet::from([root.digest]);
        while let Some((digest, tags)) = pending.last().cloned() {
            let command = DeletionCommand::Restore { repo: repo.clone(), digest, tags, by: self.by.to_owned() };
            match session.propose(command).await? {
                Outcome::Deletion(progress) if !progress.is_complete => {}
                Outcome::Deletion(_) => {
                    pending.pop();
                }
                Outcome::Refused(Refusal::Deletion(DeletionRefusal::LacksManifests(lacks))) => {
                    let lost = lost_manifests(session, root.repo, &lacks).await?;
                    let is_repeated = lacks.iter().any(|digest| !seen.insert(*digest));
                    if is_repeated || !lost.is_empty() {
                        let lacks = if lost.is_empty() { lacks } else { lost };
                        return Err(DeletionError::Incomplete { image: image.to_owned(), lacks }.into());
                    }
                    pending.extend(lacks.into_iter().map(|digest| (digest, None)));
                }
                Outcome::Refused(Refusal::Deletion(DeletionRefusal::NotInTrash)) => {
                    // Another client has restored it meanwhile, or this request has, with an index that lists it.
                    if digest == root.digest && !lost_manifests(session, root.repo, &[digest]).await?.is_empty() {
                        return Err(DeletionError::NotInTrash(image.to_owned()).into());
                    }
                    pending.pop();
                }
                Outcome::Refused(refusal) => return Err(restore_error(image, refusal)),
                _ => return Err(RegistryError::Outcome("RestoreImage")),
            }
        }
        Ok(())
    }
}

/// The deleted content that a reference names: a tag, or a manifest with all its deleted tags.
fn find(view: &dyn View, image: &ImageRef) -> Result<Option<DeletedImage>, ViewError> {
    let Reference::Digest(digest) = &image.reference else {
        let entry = deletion::trashed_reference(view, &image.repo, &image.reference)?;
        return Ok(
            entry.map(|entry| DeletedImage { manifest: entry.manifest, tags: Some(entry.tag.into_iter().collect()) })
        );
    };
    let Some(repo) = query::repo(view, &image.repo)? else { return Ok(None) };
    let manifest = ManifestPlace { repo: repo.id, digest: *digest };
    // Perhaps only its tags were deleted.
    let is_deleted = !trash_of_manifest(view, &manifest)?.is_empty();
    Ok(is_deleted.then_some(DeletedImage { manifest, tags: None }))
}

fn restore_error(image: &str, refusal: Refusal) -> RegistryError {
    match refusal {
        Refusal::Deletion(DeletionRefusal::RestoreExpired) => DeletionError::RestoreExpired(image.to_owned()).into(),
        other => refused(other),
    }
}

/// Returns the manifests that are not even in the trash.
async fn lost_manifests(
    session: &DeletionSession,
    repo: RepoId,
    lacks: &[Digest],
) -> Result<Vec<Digest>, RegistryError> {
    let lacks = lacks.to_vec();
    let read = move |view: &dyn View| {
        let mut lost = Vec::new();
        for digest in lacks {
            if deletion::stored_manifest(view, &ManifestPlace { repo, digest })?.is_none() {
                lost.push(digest);
            }
        }
        Ok::<_, ViewError>(lost)
    };
    session.read(read).await
}

/// Reports which of the tags point to the image after its restore, and which others can still be restored.
async fn restored_image(
    session: &DeletionSession,
    repo: &RepoName,
    manifest: ManifestPlace,
    tags: Vec<Tag>,
    now_ms: u64,
) -> Result<RestoredImage, RegistryError> {
    let name = repo.clone();
    let read = move |view: &dyn View| {
        let (mut restored, mut moved) = (Vec::new(), Vec::new());
        for tag in tags {
            match query::tag(view, &name, &tag)? {
                Some(row) if row.digest == manifest.digest => restored.push(tag.to_string()),
                Some(_) => moved.push(tag.to_string()),
                // Its restore window has ended.
                None => {}
            }
        }
        let mut deleted_tags = Vec::new();
        let wait = deletion::downtime_wait(view, now_ms)?;
        let entries = trash_of_manifest(view, &manifest)?
            .into_iter()
            .filter(|entry| deletion::is_restorable(&entry.row, now_ms, wait));
        for tag in entries.filter_map(|entry| entry.tag) {
            if query::tag(view, &name, &tag)?.is_none() {
                deleted_tags.push(tag.to_string());
            }
        }
        let manifests = match contents(view, &name, &manifest.digest, MAX_CONTENTS)? {
            Ok(Some(ImageContents { manifests, .. })) => manifests.len(),
            Ok(None) | Err(_) => 0,
        };
        let image = ImageRef { repo: name, reference: Reference::Digest(manifest.digest) }.to_string();
        let attached = manifests.saturating_sub(1) as u64;
        Ok::<_, ViewError>(RestoredImage { image, tags: restored, moved_tags: moved, deleted_tags, attached })
    };
    session.read(read).await
}
