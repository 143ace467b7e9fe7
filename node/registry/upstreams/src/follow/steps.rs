//! Carries out the steps of a decision.

use super::plan::{FailureKind, FollowStep, HubOrder, ReleaseMove, SiteTag, StepFailure, UnusedContent};
use super::writer::{FollowWriter, failure_of};
use portolan_meta::command::Command;
use portolan_meta::outcome::{DeletionRefusal, Outcome, Refusal};
use portolan_meta::site::{FollowChange, FollowedMove, ITEMS_PER_CHANGE};
use portolan_meta::upstream::UPSTREAM_AUTHOR;
use portolan_oci::{Digest, RepoName};
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::image::ImageRef;
use portolan_registry_base::state::refused;
use portolan_registry_content::gating::{GateVerdict, TagWrite};
use portolan_registry_deletion::gc::{PurgeRequest, TrashTarget};

/// The outer error ends the follower.
type StepResult = Result<Result<(), StepFailure>, RegistryError>;

fn judged(subject: impl std::fmt::Display, result: Result<(), RegistryError>) -> StepResult {
    Ok(failure_of(result)?.map_or(Ok(()), |error| Err(StepFailure::of(subject, &error))))
}

impl FollowWriter {
    pub(super) async fn carry_out(&self, step: FollowStep) -> StepResult {
        match step {
            FollowStep::Record(change) => self.commit(change).await.map(Ok),
            FollowStep::Obey(orders) => self.obey(orders).await,
            FollowStep::Move(release) => self.move_release(release).await,
            FollowStep::Delete(deletion) => self.delete(deletion.into()).await,
            FollowStep::Free(content) => judged("cannot make room", self.free(content).await),
        }
    }

    /// An order that is refused does not delay the others.
    async fn obey(&self, orders: Vec<HubOrder>) -> StepResult {
        let mut first = Ok(());
        for order in orders {
            let result = match order {
                HubOrder::Change(change) => judged("cannot take over an order of the hub", self.commit(change).await),
                HubOrder::Purge(repo, digest) => {
                    judged(format!("cannot purge an image of {repo}"), self.purge(repo, digest).await)
                }
                HubOrder::DeleteBlob(repo, digest) => {
                    judged(format!("cannot purge a blob of {repo}"), self.delete_blob(repo, digest).await)
                }
            };
            first = first.and(result?);
        }
        Ok(first)
    }

    async fn purge(&self, repo: RepoName, digest: Digest) -> Result<(), RegistryError> {
        let target = TrashTarget::Image(ImageRef { repo, reference: digest.into() });
        let request = PurgeRequest { reason: "the hub has purged it".to_owned(), dry_run: false };
        match self.upstream.node.gc.purge(&target, &request, UPSTREAM_AUTHOR).await {
            // It has gone with an earlier image.
            Ok(_) | Err(RegistryError::ManifestUnknown { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    async fn delete_blob(&self, repo: RepoName, digest: Digest) -> Result<(), RegistryError> {
        let command = Command::DeleteBlob { repo, digest, pin_ms: 0 };
        loop {
            match self.upstream.node.state.writer.propose(command.clone()).await? {
                Outcome::MoreToDo => {}
                Outcome::Refused(refusal) if refusal != Refusal::UnknownBlob => return Err(refused(refusal)),
                _ => return Ok(()),
            }
        }
    }

    async fn move_release(&self, ReleaseMove { name, attached, images }: ReleaseMove) -> StepResult {
        for tags in attached.chunks(ITEMS_PER_CHANGE).chain([images.as_slice()]).filter(|tags| !tags.is_empty()) {
            let mut moves = Vec::new();
            let mut verdicts = Vec::new();
            for (tag, digest) in tags {
                let verdict = match self.check_gates(tag, *digest).await {
                    Ok(verdict) => verdict,
                    Err(error) => return judged(tag, Err(error)),
                };

                let SiteTag { repo, tag } = tag.clone();
                moves.push(FollowedMove { repo, tag, digest: *digest, evidence: verdict.evidence.clone() });
                verdicts.push(verdict);
            }

            if let Err(error) = self.commit(FollowChange::Move(moves)).await {
                return judged(name, Err(error));
            }
            verdicts.iter().for_each(GateVerdict::count);
        }
        Ok(Ok(()))
    }

    async fn check_gates(&self, SiteTag { repo, tag }: &SiteTag, digest: Digest) -> Result<GateVerdict, RegistryError> {
        let tags = std::slice::from_ref(tag);
        let write = TagWrite { repo, digest, tags, manifest: None, source: None, overriding: None, verb: "check" };
        let verdict = self.upstream.node.admission.gates.check(&write).await?;
        match verdict.error() {
            Some(error) => {
                verdict.count();
                Err(error.into())
            }
            None => Ok(verdict),
        }
    }

    async fn delete(&self, change: FollowChange) -> StepResult {
        loop {
            return match self.propose(change.clone()).await? {
                Outcome::MoreToDo => continue,
                Outcome::Refused(Refusal::UnknownTag | Refusal::UnknownManifest) => Ok(Ok(())),
                Outcome::Refused(Refusal::Deletion(DeletionRefusal::Held { .. }) | Refusal::ListedByIndex(_)) => {
                    Ok(Err(StepFailure { kind: FailureKind::Held, text: String::new() }))
                }
                Outcome::Refused(refusal) => judged("cannot take over a deletion", Err(refused(refusal))),
                _ => Ok(Ok(())),
            };
        }
    }

    async fn free(&self, UnusedContent { images, blobs }: UnusedContent) -> Result<(), RegistryError> {
        for (repo, digest) in images {
            tracing::info!(%repo, %digest, "this site is full, and removes an image without a selected tag");
            // A client may have held it meanwhile.
            let _ = self.delete(FollowChange::DeleteManifest { repo, digest }).await?;
        }
        for (repo, digest) in blobs {
            self.delete_blob(repo, digest).await?;
        }

        let target = TrashTarget::Below(self.upstream.row.prefix.clone());
        let request = PurgeRequest { reason: "the site is full".to_owned(), dry_run: false };
        self.upstream.node.gc.purge(&target, &request, UPSTREAM_AUTHOR).await.map(drop)
    }
}
