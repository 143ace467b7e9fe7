//! A state with images, created by the real commands.

use portolan_meta::command::{Command, DeletionCommand, ManifestBytes, NodeBoot, Proposal, ProposalKey, PutManifest};
use portolan_meta::id::{FileId, NodeId, StoreId};
use portolan_meta::level;
use portolan_meta::memory::MemoryState;
use portolan_meta::outcome::Outcome;
use portolan_meta::row::{Child, ChildKind, ManifestPlace, NodeRole};
use portolan_oci::{Digest, media_type};
use std::collections::BTreeMap;

pub use portolan_units::time::DAY_MS as DAY;

/// A registry with one node. Content has the digest of its name.
pub struct TestRegistry {
    pub state: MemoryState,
    /// Time of the next command.
    pub now_ms: u64,
    index: u64,
}

pub fn digest(name: &str) -> Digest {
    Digest::sha256_of(name.as_bytes())
}

impl TestRegistry {
    #[expect(clippy::new_without_default, reason = "only tests create it")]
    pub fn new() -> Self {
        Self::named("test")
    }

    pub fn named(cluster_id: &str) -> Self {
        let mut registry = Self { state: MemoryState::new(), now_ms: 20_000 * DAY, index: 0 };
        registry.run(Command::InitCluster { cluster_id: cluster_id.to_owned(), epoch: 0, level: level::NEWEST });
        registry.run(Command::NodeBoot(NodeBoot {
            id: NodeId(1),
            name: "n1".to_owned(),
            region: "eu".to_owned(),
            zone: String::new(),
            role: NodeRole::Full,
            peer: "127.0.0.1:7001".to_owned(),
            storage_uuid: "folder-1".to_owned(),
            incarnation: 1,
            version: "1".to_owned(),
            start: "start-1".to_owned(),
            starts_before: Vec::new(),
        }));
        registry
    }

    /// Applies a command, which has to succeed.
    pub fn run(&mut self, command: Command) {
        let name = command.name();
        let outcome = self.propose(command);
        assert!(!matches!(outcome, Outcome::Refused(_)), "{name}: {outcome:?}");
    }

    /// Applies a command, which may be refused.
    pub fn propose(&mut self, command: Command) -> Outcome {
        self.index += 1;
        let key = ProposalKey { node: NodeId(1), incarnation: 1, sequence: self.index, settled_below: self.index };
        let proposal = Proposal { key, at_ms: self.now_ms, command };
        let (writes, outcome) = portolan_meta_apply::apply(&self.state, self.index, &proposal).unwrap();
        self.state.write(&writes);
        outcome
    }

    /// Commits the upload of a blob.
    pub fn upload(&mut self, repo: &str, digest: Digest, size: u64) {
        let file = FileId(self.index.into());
        let repo = repo.parse().unwrap();
        self.run(Command::CommitBlob { repo, digest, size, store: StoreId(1), file, pin_ms: DAY, sums: None });
    }

    /// Pushes an image with layers of these sizes, and tags it.
    pub fn push(&mut self, repo: &str, image: &str, layers: &[(&str, u64)], tags: &[&str]) {
        for (layer, size) in layers {
            self.upload(repo, digest(layer), *size);
        }
        let layers: Vec<&str> = layers.iter().map(|(layer, _)| *layer).collect();
        self.put(repo, (digest(image), image), ChildKind::Blob, &layers, tags);
    }

    /// Pushes a manifest without children, which may have a digest of another algorithm, and tags it.
    pub fn push_manifest(&mut self, repo: &str, digest: Digest, tags: &[&str]) {
        self.put(repo, (digest, "{}"), ChildKind::Blob, &[], tags);
    }

    /// Pushes an index of these images, and tags it.
    pub fn push_index(&mut self, repo: &str, index: &str, images: &[&str], tags: &[&str]) {
        self.put(repo, (digest(index), index), ChildKind::Manifest, images, tags);
    }

    fn put(
        &mut self,
        repo: &str,
        (manifest, content): (Digest, &str),
        kind: ChildKind,
        children: &[&str],
        tags: &[&str],
    ) {
        // The sizes in a manifest may be wrong.
        let child = |name: &&str| Child { digest: digest(name), size: 1, kind };
        self.run(Command::PutManifest(Box::new(PutManifest {
            repo: repo.parse().unwrap(),
            digest: manifest,
            media_type: media_type::OCI_MANIFEST.to_owned(),
            size: content.len() as u64,
            bytes: ManifestBytes::Inline(content.as_bytes().to_vec().into()),
            children: children.iter().map(child).collect(),
            subject: None,
            artifact_type: None,
            annotations: BTreeMap::new(),
            tags: tags.iter().map(|tag| tag.parse().unwrap()).collect(),
            by: String::new(),
            absent: Vec::new(),
            groups: 0,
            is_durable: false,
            condition: None,
            evidence: Default::default(),
        })));
    }

    /// Records a pull of an image.
    pub fn pull(&mut self, repo: &str, image: &str) {
        let repo = portolan_meta::query::repo(&self.state, &repo.parse().unwrap()).unwrap().unwrap().id;
        let pulled = vec![ManifestPlace { repo, digest: digest(image) }];
        let record =
            DeletionCommand::RecordPulls { pulled, pushed: Vec::new(), reported_ms: self.now_ms, counts: None };
        self.run(Command::Deletion(Box::new(record)));
    }

    pub fn delete(&mut self, repo: &str, image: &str) {
        let (repo, by) = (repo.parse().unwrap(), String::new());
        self.run(Command::DeleteManifest { repo, digest: digest(image), grace_ms: DAY, by });
    }
}
