//! What hubs and sites of the model have in common.

use bytes::Bytes;
use portolan_meta::command::{Command, DeletionCommand, ManifestBytes, PutManifest};
use portolan_meta::deletion::{self, trash_of};
use portolan_meta::outcome::Outcome;
use portolan_meta::row::{ChildKind, ManifestPlace};
use portolan_meta::{gate, query};
use portolan_oci::{Digest, RepoName, manifest};
use portolan_registry_base::contents::contents;
use portolan_registry_content::push::fetched_children;
use portolan_registry_deletion::lifecycle::fixtures::TestRegistry;
use std::collections::{BTreeMap, BTreeSet};

/// Each blob has this size.
pub(super) const BLOB_BYTES: u64 = 100;

pub(super) fn name(repo: &str) -> RepoName {
    repo.parse().unwrap()
}

pub(super) struct ModelCluster(pub(super) TestRegistry);

impl ModelCluster {
    pub(super) fn digest_of(&self, repo: &str, tag: &str) -> Option<Digest> {
        query::tag(&self.0.state, &name(repo), &tag.parse().unwrap()).unwrap().map(|row| row.digest)
    }

    pub(super) fn tags(&self, repo: &str) -> BTreeMap<String, Digest> {
        let tags = query::tags(&self.0.state, &name(repo), None, usize::MAX).unwrap().unwrap_or_default();
        tags.iter().map(|tag| (tag.to_string(), self.digest_of(repo, tag.as_str()).unwrap())).collect()
    }

    pub(super) fn manifest(&self, repo: &str, digest: &Digest) -> Option<Bytes> {
        query::manifest(&self.0.state, &name(repo), digest).unwrap().map(|stored| stored.bytes)
    }

    pub(super) fn has_blob(&self, repo: &str, digest: &Digest) -> bool {
        crate::upstream::is_usable(&self.0.state, &name(repo), ChildKind::Blob, digest).unwrap()
    }

    pub(super) fn is_quarantined(&self, repo: &str, digest: &Digest) -> bool {
        gate::quarantine(&self.0.state, &name(repo), digest).unwrap().is_some()
    }

    pub(super) fn blobs(&self) -> Vec<Digest> {
        query::blobs_after(&self.0.state, None, usize::MAX).unwrap().into_iter().map(|(digest, _)| digest).collect()
    }

    /// The manifests and the blobs of a stored image.
    pub(super) fn contents(&self, repo: &str, image: &Digest) -> (Vec<Digest>, Vec<Digest>) {
        let found = contents(&self.0.state, &name(repo), image, usize::MAX).unwrap().unwrap().unwrap_or_default();
        (found.manifests, found.blobs)
    }

    pub(super) fn put_command(repo: &str, bytes: &Bytes, tags: &[&str], by: &str) -> Box<PutManifest> {
        let parsed = manifest::parse(None, bytes).unwrap();
        Box::new(PutManifest {
            repo: name(repo),
            digest: Digest::sha256_of(bytes),
            size: bytes.len() as u64,
            bytes: ManifestBytes::Inline(bytes.clone()),
            children: fetched_children(&parsed).unwrap(),
            subject: parsed.subject.map(|subject| subject.digest),
            media_type: parsed.media_type,
            artifact_type: parsed.artifact_type,
            annotations: parsed.annotations,
            tags: tags.iter().map(|tag| tag.parse().unwrap()).collect(),
            by: by.to_owned(),
            absent: Vec::new(),
            groups: 0,
            is_durable: false,
            condition: None,
            evidence: Default::default(),
        })
    }

    pub(super) fn deletion(&mut self, command: DeletionCommand) -> Outcome {
        self.0.propose(Command::Deletion(Box::new(command)))
    }

    /// Returns whether the manifest is no longer active.
    pub(super) fn delete(&mut self, repo: &str, digest: Digest, by: &str) -> bool {
        self.0.propose(Command::DeleteManifest { repo: name(repo), digest, grace_ms: 0, by: by.to_owned() });
        self.manifest(repo, &digest).is_none()
    }

    /// Purges an active image by its name. Returns its manifests and blobs, or `None` if that is refused.
    pub(super) fn purge(&mut self, repo: &str, image: Digest, by: &str) -> Option<(Vec<Digest>, Vec<Digest>)> {
        let (mut manifests, blobs) = self.contents(repo, &image);
        if !self.delete(repo, image, by) {
            return None;
        }

        let id = query::repo(&self.0.state, &name(repo)).unwrap()?.id;
        let places: Vec<_> =
            manifests.iter().chain([&image]).map(|digest| ManifestPlace { repo: id, digest: *digest }).collect();
        for _ in 0..places.len() {
            self.deletion(DeletionCommand::Forget {
                manifests: places.clone(),
                tags: Vec::new(),
                pin_ms: 0,
                is_purge: true,
            });
        }
        self.deletion(DeletionCommand::CollectPurged { blobs: blobs.clone() });

        manifests.retain(|digest| self.manifest(repo, digest).is_none());
        Some((manifests, blobs))
    }

    /// Purges the trash of a repository.
    pub(super) fn empty_trash(&mut self, repo: &str) {
        let Some(repo) = query::repo(&self.0.state, &name(repo)).unwrap() else { return };
        for _ in 0..4 {
            let entries = trash_of(&self.0.state, repo.id, None, usize::MAX).unwrap();
            let manifests: BTreeSet<ManifestPlace> = entries.iter().map(|entry| entry.manifest).collect();
            self.deletion(DeletionCommand::EmptyTrash { manifests: manifests.into_iter().collect(), tags: Vec::new() });
        }

        let mut blobs = self.blobs();
        blobs.retain(|blob| deletion::is_referenced(&self.0.state, blob).unwrap());
        self.deletion(DeletionCommand::Collect { blobs, ends_audit: false });
    }
}
