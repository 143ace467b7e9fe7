//! Mounts the blobs of a release, and puts its manifests, children first.

use super::plan::{PlannedManifest, ReleasePlan};
use super::union::{JoinedManifest, join};
use futures::stream::{self, StreamExt, TryStreamExt};
use portolan_meta::command::ManifestMatch;
use portolan_meta::query::{self, Manifest};
use portolan_oci::{Digest, Reference, RepoName, Tag};
use portolan_registry_base::error::{GateError, RegistryError};
use portolan_registry_base::state::StateReader;
use portolan_registry_content::admission::WriteOrigin;
use portolan_registry_content::push::{ManifestPush, PushCondition, Pushes};
use portolan_registry_content::uploads::Uploads;
use portolan_registry_upstreams::Upstreams;
use std::collections::BTreeMap;

const MOUNTS_AT_ONCE: usize = 256;
const MANIFESTS_AT_ONCE: usize = 32;
/// Number of times that a list of signatures is joined with one that keeps changing.
const JOIN_ATTEMPTS: usize = 8;

pub(super) struct ReleaseCopy<'a> {
    pub(super) reader: &'a StateReader,
    pub(super) pushes: &'a Pushes,
    pub(super) uploads: &'a Uploads,
    pub(super) upstreams: &'a Upstreams,
    pub(super) by: &'a str,
}

impl ReleaseCopy<'_> {
    pub(super) async fn run(&self, plan: &ReleasePlan) -> Result<(), RegistryError> {
        let mounts: Vec<_> = plan.blobs.iter().map(|((to, digest), from)| self.mount(from, to, digest)).collect();
        stream::iter(mounts).buffer_unordered(MOUNTS_AT_ONCE).try_collect::<()>().await?;
        let mut pending: BTreeMap<_, _> = plan.manifests.iter().collect();
        // Digests cannot form a circle, so each round has at least one manifest.
        while !pending.is_empty() {
            let is_pending = |to: &RepoName, child: &Digest| pending.contains_key(&(to.clone(), *child));
            let is_ready = |((to, _), planned): &(&(RepoName, Digest), &PlannedManifest)| {
                !planned.children.iter().any(|child| is_pending(to, child))
            };
            let (ready, later): (BTreeMap<_, _>, _) = pending.clone().into_iter().partition(is_ready);
            let puts: Vec<_> =
                ready.into_iter().map(|((to, digest), planned)| self.copy(to, *digest, planned)).collect();
            stream::iter(puts).buffer_unordered(MANIFESTS_AT_ONCE).try_collect::<()>().await?;
            pending = later;
        }
        Ok(())
    }

    async fn mount(&self, from: &RepoName, to: &RepoName, digest: &Digest) -> Result<(), RegistryError> {
        let is_mounted = self.uploads.mount(WriteOrigin::Promotion, to, std::slice::from_ref(from), digest).await?;
        if is_mounted { Ok(()) } else { Err(RegistryError::blob_unknown(from, *digest)) }
    }

    async fn copy(&self, to: &RepoName, digest: Digest, planned: &PlannedManifest) -> Result<(), RegistryError> {
        let stored = self.reader.local().read(|view| query::manifest(view, &planned.from, &digest))?;
        let source = stored.ok_or_else(|| RegistryError::manifest_unknown(&planned.from, Reference::Digest(digest)))?;
        if planned.is_needed {
            self.put(to, Reference::Digest(digest), &source, PushCondition::default()).await?;
        }
        for tag in &planned.tags {
            self.attach(to, tag, &source).await?;
        }
        Ok(())
    }

    /// Lets a tag such as `sha256-….sig` list what the source lists. It loses nothing, also in a race with a client.
    async fn attach(&self, to: &RepoName, tag: &Tag, source: &Manifest) -> Result<(), RegistryError> {
        let reference = Reference::Tag(tag.clone());
        for _ in 0..JOIN_ATTEMPTS {
            let (joined, condition) = match self.reader.local().read(|view| query::resolve(view, to, &reference))? {
                None => (source.clone(), PushCondition { only_if: None, unless: Some(ManifestMatch::Any) }),
                Some(own) => {
                    let only_if = Some(ManifestMatch::These(vec![own.digest]));
                    let joined = match join(&own.bytes, &source.bytes) {
                        Some(JoinedManifest::First) => return Ok(()),
                        Some(JoinedManifest::Second) => source.clone(),
                        Some(JoinedManifest::Both(bytes)) => Manifest { bytes, ..own },
                        None => {
                            let reason = format!(
                                "{to}:{tag} has another kind of content than its source; delete that tag first"
                            );
                            return Err(GateError::Conflict(reason).into());
                        }
                    };
                    (joined, PushCondition { only_if, unless: None })
                }
            };
            match self.put(to, reference.clone(), &joined, condition).await {
                Err(RegistryError::ConditionFailed { .. }) => {}
                result => return result,
            }
        }
        Err(GateError::Outdated.into())
    }

    async fn put(
        &self,
        to: &RepoName,
        reference: Reference,
        manifest: &Manifest,
        condition: PushCondition,
    ) -> Result<(), RegistryError> {
        let (content_type, bytes) = (Some(manifest.row.media_type.clone()), manifest.bytes.clone());
        let push = ManifestPush { reference, content_type, bytes, tags: Vec::new(), by: self.by.to_owned(), condition };
        // In a migration, a list of signatures may exist only in the old registry so far.
        if let (Reference::Tag(_), Some(upstream)) = (&push.reference, self.upstreams.of(to)?) {
            upstream.before_push(to, &push).await?;
        }
        Box::pin(self.pushes.put_manifest(WriteOrigin::Promotion, to, push)).await.map(drop)
    }
}
