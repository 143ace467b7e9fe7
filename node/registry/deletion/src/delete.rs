//! Deletes tags, manifests and blobs (P8 in `node/ARCHITECTURE.md`). The apply decides about each deletion. The
//! response waits until the other nodes have applied it too, so that no live node still serves the deleted content.
//!
//! Tags and manifests go to the trash, from which `gc` restores them or removes them permanently. While the cluster
//! still repairs manifests of the first release, they are removed immediately.

use portolan_meta::command::Command;
use portolan_meta::family::Family;
use portolan_meta::key;
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::query;
use portolan_meta::row::ManifestPlace;
use portolan_meta::view::ViewError;
use portolan_oci::{Digest, Reference, RepoName, Tag};
use portolan_registry_base::config::RegistryConfig;
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::state::{ChangeFence, StateReader, StateServices, StateWriter, refused};
use std::sync::Arc;
use tokio::time::Instant;

/// The result of a deletion.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeleteResult {
    /// Names of the nodes that did not confirm the deletion in time. They may serve the content by digest a little
    /// longer.
    pub silent: Vec<String>,
    /// The manifest to which a deleted tag pointed.
    pub untagged: Option<Digest>,
}

/// Deletions through this node.
#[derive(Clone)]
pub struct Deletions {
    reader: Arc<StateReader>,
    writer: StateWriter,
    fence: ChangeFence,
    /// Time for which the blobs of a manifest stay available if it is removed immediately.
    grace_ms: u64,
    /// Below level 6: time for which the other blobs of images in the trash stay available after a blob that these
    /// images need was deleted.
    pin_ms: u64,
}

impl Deletions {
    pub fn new(state: &StateServices, config: &RegistryConfig) -> Self {
        let (grace_ms, pin_ms) = (config.deletes.grace_ms, config.uploads.pin_ms);
        Self {
            reader: Arc::clone(&state.reader),
            writer: state.writer.clone(),
            fence: state.fence.clone(),
            grace_ms,
            pin_ms,
        }
    }

    /// Deletes a manifest and its tags if `reference` is a digest, or only a tag. Both can be restored for some time.
    ///
    /// # Errors
    /// `RepoUnknown`, `ManifestUnknown`, `ListedByIndex`, `Deletion` (the image is held), `NoQuorum`.
    pub async fn delete_manifest(
        &self,
        repo: &RepoName,
        reference: &Reference,
        by: &str,
    ) -> Result<DeleteResult, RegistryError> {
        match reference {
            Reference::Tag(tag) => self.delete_tag(repo, tag, by).await,
            Reference::Digest(digest) => self.delete_manifest_by_digest(repo, *digest, by).await,
        }
    }

    /// The digest that a reference names now, with its first 100 tags. An outdated one would delete another image.
    ///
    /// # Errors
    /// An unknown tag, or a missing quorum.
    pub async fn image_of(&self, repo: &RepoName, reference: &Reference) -> Result<(Digest, Vec<Tag>), RegistryError> {
        let state = self.reader.linearizable().await?;
        let digest = match reference {
            Reference::Digest(digest) => *digest,
            Reference::Tag(tag) => {
                state
                    .read(|view| query::tag(view, repo, tag))?
                    .ok_or_else(|| RegistryError::tag_unknown(repo, tag))?
                    .digest
            }
        };
        let tags = state
            .read(|view| query::repo(view, repo)?.map(|row| query::tags_of(view, row.id, &digest, 100)).transpose())?;
        Ok((digest, tags.into_iter().flatten().map(|(tag, _)| tag).collect()))
    }

    async fn delete_tag(&self, repo: &RepoName, tag: &Tag, by: &str) -> Result<DeleteResult, RegistryError> {
        let command = Command::DeleteTag { repo: repo.clone(), tag: tag.clone(), by: by.to_owned() };
        match self.writer.propose(command).await? {
            Outcome::Done => {
                // A push may have created the tag again since.
                let history = self.reader.local().read(|view| query::tag_history(view, repo, tag, usize::MAX))?;
                let untagged =
                    history.iter().map(|(_, moved)| moved.digest).skip_while(Option::is_some).flatten().next();
                Ok(DeleteResult { untagged, ..self.confirmed().await? })
            }
            Outcome::Refused(Refusal::UnknownTag) => Err(RegistryError::tag_unknown(repo, tag)),
            Outcome::Refused(Refusal::UnknownRepo) => Err(RegistryError::RepoUnknown(repo.clone())),
            Outcome::Refused(refusal) => Err(refused(refusal)),
            _ => Err(RegistryError::Outcome("DeleteTag")),
        }
    }

    async fn delete_manifest_by_digest(
        &self,
        repo: &RepoName,
        digest: Digest,
        by: &str,
    ) -> Result<DeleteResult, RegistryError> {
        let deadline = self.writer.deadline();
        let mut has_begun = false;
        loop {
            let grace_ms = self.grace_ms;
            let command = Command::DeleteManifest { repo: repo.clone(), digest, grace_ms, by: by.to_owned() };
            match self.writer.propose_until(command, deadline).await? {
                Outcome::MoreToDo => has_begun = true,
                // A concurrent deletion of the same manifest has finished first.
                Outcome::Refused(Refusal::UnknownManifest) if has_begun => return self.confirmed().await,
                Outcome::ManifestDeleted { .. } | Outcome::Done => {
                    if let Err(error) = self.sweep_deleted(repo, digest, deadline).await {
                        tracing::debug!(%error, %digest, "the leader will remove the rest of a deleted manifest");
                    }
                    return self.confirmed().await;
                }
                Outcome::Refused(Refusal::UnknownManifest) => {
                    return Err(RegistryError::manifest_unknown(repo, Reference::Digest(digest)));
                }
                Outcome::Refused(Refusal::UnknownRepo) => return Err(RegistryError::RepoUnknown(repo.clone())),
                Outcome::Refused(refusal) => return Err(refused(refusal)),
                _ => return Err(RegistryError::Outcome("DeleteManifest")),
            }
        }
    }

    /// Removes the remains of a large manifest after its deletion, so that the client can delete its blobs next.
    async fn sweep_deleted(&self, repo: &RepoName, digest: Digest, deadline: Instant) -> Result<(), RegistryError> {
        let partial = self.reader.local().read(|view| {
            let Some(repo) = query::repo(view, repo)? else { return Ok(None) };
            let partial = view.get(Family::Sys, &key::partial_manifest(repo.id, &digest))?;
            Ok::<_, ViewError>(partial.map(|_| ManifestPlace { repo: repo.id, digest }))
        })?;
        let Some(manifest) = partial else { return Ok(()) };
        while matches!(
            self.writer.propose_until(Command::SweepManifest { manifest }, deadline).await?,
            Outcome::MoreToDo
        ) {}
        Ok(())
    }

    /// Deletes a blob from a repository. The nodes delete their files when neither an image in the trash nor another
    /// repository needs the blob.
    ///
    /// # Errors
    /// `BlobUnknown`, `ReferredTo`, `NoQuorum`; below level 6, `Deletion` (a hold keeps an image in the trash).
    pub async fn delete_blob(&self, repo: &RepoName, digest: &Digest) -> Result<DeleteResult, RegistryError> {
        let deadline = self.writer.deadline();
        let mut has_begun = false;
        loop {
            let command = Command::DeleteBlob { repo: repo.clone(), digest: *digest, pin_ms: self.pin_ms };
            match self.writer.propose_until(command, deadline).await? {
                Outcome::MoreToDo => has_begun = true,
                Outcome::Done => return self.confirmed().await,
                // A concurrent deletion of the same blob has finished first.
                Outcome::Refused(Refusal::UnknownBlob) if has_begun => return self.confirmed().await,
                Outcome::Refused(Refusal::UnknownBlob | Refusal::UnknownRepo) => {
                    return Err(RegistryError::blob_unknown(repo, *digest));
                }
                Outcome::Refused(refusal) => return Err(refused(refusal)),
                _ => return Err(RegistryError::Outcome("DeleteBlob")),
            }
        }
    }

    /// The result of a deletion, once the other nodes have applied it.
    async fn confirmed(&self) -> Result<DeleteResult, RegistryError> {
        Ok(DeleteResult { silent: self.fence.wait().await?, untagged: None })
    }
}
