//! Pushes of manifests. A push is acknowledged when its blobs have the copies that the ack policy requires ("Push an
//! image" in `node/ARCHITECTURE.md`).
//!
//! - `facts`: the command with the parsed facts of a manifest. `entries`: the entries of a manifest, as its repository
//!   has them.
//! - `pieces`: proposes the bytes and children that one command cannot carry.
//! - `durability`: waits for the copies of the blobs.

mod durability;
mod entries;
mod facts;
mod fetched;
mod pieces;

use crate::admission::{WriteAdmission, WriteKind, WriteOrigin};
use crate::gating::{GATE_ATTEMPTS, GateOverride, GateVerdict, TagWrite};
use bytes::Bytes;
use durability::DurabilityCheck;
use entries::{ChildGroups, all_children};
pub(crate) use entries::{ManifestEntries, accepts_large_manifests};
pub(crate) use facts::annotation_bytes;
pub use fetched::{fetched_children, put_fetched};
use portolan_meta::command::{Command, DeletionCommand, ManifestBytes, ManifestMatch, PutCondition, PutManifest};
use portolan_meta::deletion;
use portolan_meta::gate::TagEvidence;
use portolan_meta::limits::{ACK_CLOSURE, MANIFEST_BYTES, MANIFEST_CHILDREN, MANIFEST_INLINE_BYTES};
use portolan_meta::outcome::{DeletionRefusal, Outcome, Refusal};
use portolan_meta::query;
use portolan_meta::view::ViewError;
use portolan_oci::manifest;
use portolan_oci::{Digest, Reference, RepoName, Tag};
use portolan_registry_base::config::{RegistryConfig, ms};
use portolan_registry_base::error::{GateError, RegistryError};
use portolan_registry_base::layers::LowerLayers;
use portolan_registry_base::state::{StateReader, StateServices, StateWriter, refused};
use portolan_sabotage::Sabotage;
use std::sync::Arc;
use tokio::time::Instant;

/// A manifest from a client.
#[derive(Clone, Debug)]
pub struct ManifestPush {
    /// The tag to move to the manifest, or the digest that the manifest must have.
    pub reference: Reference,
    /// The media type in the request.
    pub content_type: Option<String>,
    /// Bytes of the manifest, which are stored verbatim.
    pub bytes: Bytes,
    /// Further tags to move to the manifest.
    pub tags: Vec<Tag>,
    /// Identity of the client.
    pub by: String,
    /// The condition for the manifest that the reference currently names.
    pub condition: PushCondition,
}

/// Preconditions of a push (RFC 9110, section 13.1).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PushCondition {
    /// `If-Match`: the current manifest must be one of these.
    pub only_if: Option<ManifestMatch>,
    /// `If-None-Match`: the current manifest must be none of these.
    pub unless: Option<ManifestMatch>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PushResult {
    /// Digest of the manifest.
    pub digest: Digest,
    /// Digest of the subject of the manifest.
    pub subject: Option<Digest>,
    /// The gates that were rehearsed or overridden.
    pub warnings: Vec<String>,
    /// Whether disks count in place of objects that a bucket still lacks.
    pub has_late_objects: bool,
}

/// The data that all attempts of a push share.
struct PushContext<'a> {
    repo: &'a RepoName,
    digest: Digest,
    bytes: &'a Bytes,
    entries: Arc<ManifestEntries>,
    deadline: Instant,
    /// Whether the wait for the copies has ended, and those on disks suffice.
    has_late_objects: bool,
}

/// Pushes of manifests through this node.
pub struct Pushes {
    admission: WriteAdmission,
    reader: Arc<StateReader>,
    writer: StateWriter,
    durability: DurabilityCheck,
    manifest_bytes: u64,
    ack_timeout_ms: u64,
}

impl Pushes {
    pub fn new(
        config: &RegistryConfig,
        layers: &LowerLayers,
        state: &StateServices,
        admission: WriteAdmission,
    ) -> Self {
        let StateServices { reader, writer, .. } = state;
        Self {
            admission,
            reader: Arc::clone(reader),
            writer: writer.clone(),
            durability: DurabilityCheck::new(layers, reader),
            manifest_bytes: config.limits.manifest_bytes,
            ack_timeout_ms: config.uploads.ack_timeout_ms,
        }
    }

    /// Puts a manifest and its tags atomically. Returns once they are committed and all blobs below the manifest are as
    /// durable as the ack policy of the repository requires.
    ///
    /// # Errors
    /// `ManifestInvalid`, `ManifestTooLarge`, `DigestMismatch`, `ChildrenUnknown`, `TooMany`, `UpgradeFirst`,
    /// `ConditionFailed`, `AckPending` (repeat the push), `NoQuorum`, `Gate`.
    pub async fn put_manifest(
        &self,
        origin: WriteOrigin,
        repo: &RepoName,
        push: ManifestPush,
    ) -> Result<PushResult, RegistryError> {
        self.put_overriding(origin, repo, push, None).await
    }

    /// Evaluates the gates for a write that is not to happen.
    pub async fn check_gates(&self, write: &TagWrite<'_>) -> Result<GateVerdict, RegistryError> {
        self.admission.gates.check(write).await
    }

    /// [`Self::put_manifest`] for a client that may override gates.
    pub async fn put_overriding(
        &self,
        origin: WriteOrigin,
        repo: &RepoName,
        push: ManifestPush,
        overriding: Option<&GateOverride>,
    ) -> Result<PushResult, RegistryError> {
        self.admission.admit(origin, WriteKind::Manifest, repo).await?;
        let limit = self.manifest_bytes.min(MANIFEST_BYTES);
        if push.bytes.len() as u64 > limit {
            return Err(RegistryError::ManifestTooLarge { limit });
        }
        let parsed = manifest::parse(push.content_type.as_deref(), &push.bytes)?;
        let (digest, tag) = match push.reference {
            Reference::Tag(tag) => (Digest::sha256_of(&push.bytes), Some(tag)),
            Reference::Digest(digest) if Digest::of(digest.algorithm(), &push.bytes) == digest => (digest, None),
            Reference::Digest(expected) => return Err(RegistryError::DigestMismatch { expected }),
        };
        let subject = parsed.subject.as_ref().map(|subject| subject.digest);
        let mut context = PushContext {
            repo,
            digest,
            bytes: &push.bytes,
            entries: Arc::new(ManifestEntries::of(&parsed)),
            deadline: Instant::now() + ms(self.ack_timeout_ms),
            has_late_objects: false,
        };
        let PushCondition { only_if, unless } = push.condition;
        let condition =
            (only_if.is_some() || unless.is_some()).then(|| PutCondition { tag: tag.clone(), only_if, unless });
        let tags: Vec<Tag> = tag.into_iter().chain(push.tags).collect();
        let manifest = (!tags.is_empty()).then(|| parsed.clone());
        let verb = if origin == WriteOrigin::Rollback { "roll back" } else { "push" };
        let write = TagWrite { repo, digest, tags: &tags, manifest: manifest.as_ref(), source: None, overriding, verb };
        let mut command = facts::put_command(repo, digest, &push.bytes, parsed, tags.clone(), push.by);
        command.condition = self.compare_early(&context, condition).await?;
        let put = self.put_gated(&mut context, command, &write, origin);
        let warnings = if portolan_sabotage::is(Sabotage::AckBeforeQuorum) {
            // Sabotaged: a push that takes longer than 300 ms is acknowledged without an outcome.
            tokio::time::timeout(ms(300), put).await.unwrap_or(Ok(Vec::new()))?
        } else {
            put.await?
        };
        Ok(PushResult { digest, subject, warnings, has_late_objects: context.has_late_objects })
    }

    /// Proposes the manifest with the evidence for its gates. Returns their warnings.
    async fn put_gated(
        &self,
        push: &mut PushContext<'_>,
        mut put: PutManifest,
        write: &TagWrite<'_>,
        origin: WriteOrigin,
    ) -> Result<Vec<String>, RegistryError> {
        for _ in 0..GATE_ATTEMPTS {
            let verdict = if put.tags.is_empty() { GateVerdict::default() } else { self.check_gates(write).await? };
            if let Some(error) = verdict.error() {
                // docker cannot push by digest, so this is how an image arrives before its signature.
                if origin == WriteOrigin::Client && !verdict.refused.is_empty() {
                    let mut untagged = PutManifest { tags: Vec::new(), evidence: TagEvidence::default(), ..put };
                    Box::pin(self.put_despite_late_objects(push, &mut untagged)).await?;
                }
                verdict.count();
                return Err(error.into());
            }
            put.evidence.clone_from(&verdict.evidence);
            match self.put_despite_late_objects(push, &mut put).await {
                Err(RegistryError::Gate(GateError::Outdated)) => {}
                result => return result.inspect(|()| verdict.count()).map(|()| verdict.warnings()),
            }
        }
        Err(GateError::Outdated.into())
    }

    /// Checks the condition of a push before anything is proposed, in two cases: if the apply does not check conditions
    /// yet because of an unfinished upgrade, and if a large manifest would be proposed in vain. Returns the condition
    /// that the apply has to check.
    async fn compare_early(
        &self,
        push: &PushContext<'_>,
        condition: Option<PutCondition>,
    ) -> Result<Option<PutCondition>, RegistryError> {
        let Some(condition) = condition else { return Ok(None) };
        let is_compared_by_apply = self.reader.local().read(accepts_large_manifests)?;
        if !is_compared_by_apply || push.bytes.len() > MANIFEST_INLINE_BYTES {
            let now = self.reader.linearizable().await?.read(|view| match query::repo(view, push.repo)? {
                Some(repo) => query::current_manifest(view, repo.id, condition.tag.as_ref(), &push.digest),
                None => Ok(None),
            })?;
            if !condition.allows(now.as_ref()) {
                return Err(RegistryError::ConditionFailed { now });
            }
        }
        Ok(is_compared_by_apply.then_some(condition))
    }

    /// Proposes the manifest. If its whole wait for a slow bucket is in vain, proposes it again without those objects.
    async fn put_despite_late_objects(
        &self,
        push: &mut PushContext<'_>,
        put: &mut PutManifest,
    ) -> Result<(), RegistryError> {
        loop {
            let pending = match self.put_with_platforms(push, put).await {
                Err(RegistryError::AckPending(pending)) if !push.has_late_objects => pending,
                result => return result,
            };
            if pending.iter().any(|blob| !blob.awaited_buckets.is_empty()) {
                let children = all_children(&push.entries.resolve(&self.reader, push.repo).await?);
                push.has_late_objects = self.durability.lacks_only_objects(push.repo, children).await?;
            }
            if !push.has_late_objects {
                return Err(RegistryError::AckPending(pending));
            }
            push.deadline = self.writer.deadline();
        }
    }

    /// Proposes the manifest. If it lists manifests that a retention rule has deleted, restores them first: the client
    /// could not know that.
    async fn put_with_platforms(&self, push: &PushContext<'_>, put: &mut PutManifest) -> Result<(), RegistryError> {
        let unknown = match self.put_when_durable(push, put).await {
            Err(RegistryError::ChildrenUnknown(unknown)) => unknown,
            result => return result,
        };
        if !self.restore_expired(push, &unknown, &put.by).await? {
            return Err(RegistryError::ChildrenUnknown(unknown));
        }
        self.put_when_durable(push, put).await
    }

    /// Restores manifests from the trash if a retention rule has deleted each of them. Returns whether all are back.
    async fn restore_expired(
        &self,
        push: &PushContext<'_>,
        manifests: &[Digest],
        by: &str,
    ) -> Result<bool, RegistryError> {
        let PushContext { repo, deadline, .. } = push;
        let are_expired = self.reader.local().read(|view| {
            for digest in manifests {
                let deleted = deletion::trashed_reference(view, repo, &Reference::Digest(*digest))?;
                if deleted.is_none_or(|entry| entry.row.rule.is_empty()) {
                    return Ok(false);
                }
            }
            Ok::<_, ViewError>(true)
        })?;
        if !are_expired {
            return Ok(false);
        }
        for digest in manifests {
            // A trash exists only in clusters that know this command.
            let restore =
                DeletionCommand::Restore { repo: (*repo).clone(), digest: *digest, tags: None, by: by.to_owned() };
            loop {
                let command = Command::Deletion(Box::new(restore.clone()));
                match self.writer.propose_until(command, self.writer.deadline().min(*deadline)).await? {
                    Outcome::Deletion(progress) if !progress.is_complete => {}
                    // Another push may have restored it.
                    Outcome::Deletion(_) | Outcome::Refused(Refusal::Deletion(DeletionRefusal::NotInTrash)) => break,
                    Outcome::Refused(refusal) => {
                        tracing::debug!(%refusal, %digest, "cannot restore a manifest that a pushed index lists");
                        return Ok(false);
                    }
                    _ => return Err(RegistryError::Outcome("RestoreImage")),
                }
            }
        }
        Ok(true)
    }

    /// Proposes the manifest until the apply accepts it. If the apply refuses it because something is missing that may
    /// still arrive, provides that or waits for it first.
    async fn put_when_durable(&self, push: &PushContext<'_>, put: &mut PutManifest) -> Result<(), RegistryError> {
        let PushContext { repo, bytes, deadline, .. } = push;
        let mut groups = self.prepare(push, put, None).await?;
        loop {
            let command = Command::PutManifest(Box::new(put.clone()));
            match self.writer.propose_until(command, self.writer.deadline().min(*deadline)).await? {
                Outcome::ManifestPut { .. } => {
                    if !self.has_missed_new_level(&groups, put)? {
                        return Ok(());
                    }
                    // The repeated put must not move the tags: another push may have moved them since.
                    put.tags.clear();
                    groups = self.prepare(push, put, None).await?;
                }
                Outcome::Refused(Refusal::NotYetDurable(pending)) => {
                    self.durability.wait_durable(repo, &pending, *deadline).await?;
                }
                Outcome::Refused(Refusal::DurabilityUnseen) => {
                    self.durability.wait_durable_below(repo, all_children(&groups), *deadline).await?;
                    put.is_durable = true;
                }
                // Another push of the same manifest has used the parts, and a deletion has removed the manifest since.
                // Both may happen again, until the deadline.
                Outcome::Refused(Refusal::PartsMissing) if bytes.len() > MANIFEST_INLINE_BYTES => {
                    groups = self.prepare(push, put, None).await?;
                }
                // The repository has changed since its children were read: the pin of an optional layer has expired, or
                // the manifest or blob behind an index entry was deleted.
                Outcome::Refused(Refusal::ChildrenUnknown(unknown)) if push.entries.depends_on_state(&unknown) => {
                    groups = self.prepare(push, put, Some((groups, unknown))).await?;
                }
                Outcome::Refused(Refusal::TooMany { limit: ACK_CLOSURE, .. }) => {
                    return Err(RegistryError::UpgradeFirst {
                        what: "manifests and blobs per image",
                        limit: ACK_CLOSURE,
                    });
                }
                Outcome::Refused(refusal) => return Err(refused(refusal)),
                _ => return Err(RegistryError::Outcome("PutManifest")),
            }
        }
    }

    /// Whether the upgrade was finished while a put of the previous level was in flight. Such a put does not say which
    /// of its layers are awaited, and the repair of older manifests may have passed this one already.
    fn has_missed_new_level(&self, groups: &ChildGroups, put: &PutManifest) -> Result<bool, RegistryError> {
        let awaits_some = groups.iter().any(|group| !group.absent.is_empty());
        Ok(awaits_some
            && put.absent.is_empty()
            && put.groups == 0
            && self.reader.local().read(accepts_large_manifests)?)
    }

    /// Proposes the parts that the command cannot carry, and adds the rest to the command. Returns the children.
    /// `refused_before` has the children of the last attempt, and those that the apply did not know: if nothing has
    /// changed since, they are the error.
    async fn prepare(
        &self,
        push: &PushContext<'_>,
        put: &mut PutManifest,
        mut refused_before: Option<(ChildGroups, Vec<Digest>)>,
    ) -> Result<ChildGroups, RegistryError> {
        let PushContext { repo, digest, bytes, entries, deadline, has_late_objects } = push;
        loop {
            let groups = entries.resolve(&self.reader, repo).await?;
            if let Some((_, unknown)) = refused_before.take_if(|(before, _)| *before == groups) {
                return Err(RegistryError::ChildrenUnknown(unknown));
            }
            let accepts_large = self.reader.local().read(accepts_large_manifests)?;
            let is_large = accepts_large && entries.is_long();
            // Optional layers that were not found do not count, as in the first release.
            if !is_large && groups.iter().map(|group| group.children.len()).sum::<usize>() > MANIFEST_CHILDREN {
                return Err(RegistryError::UpgradeFirst { what: "entries per manifest", limit: MANIFEST_CHILDREN });
            }
            let parts = pieces::put_parts(&self.writer, repo, *digest, bytes, *deadline).await?;
            put.bytes = if parts == 0 { ManifestBytes::Inline((*bytes).clone()) } else { ManifestBytes::Parts(parts) };
            put.is_durable = is_large || *has_late_objects;
            put.absent = Vec::new();
            if !is_large {
                (put.children, put.groups) = (all_children(&groups), 0);
                if accepts_large {
                    put.absent = groups.iter().flat_map(|group| group.absent.iter().copied()).collect();
                }
                return Ok(groups);
            }
            match pieces::put_groups(&self.writer, repo, *digest, &groups, *deadline).await? {
                None => {}
                Some(Refusal::ChildrenUnknown(unknown)) if entries.depends_on_state(&unknown) => {
                    refused_before = Some((groups, unknown));
                    continue;
                }
                Some(refusal) => return Err(refused(refusal)),
            }
            (put.children, put.groups) = (Vec::new(), u16::try_from(groups.len()).unwrap_or(u16::MAX));
            if !has_late_objects {
                self.durability.wait_durable_below(repo, all_children(&groups), *deadline).await?;
            }
            return Ok(groups);
        }
    }
}
