//! A state with three nodes in three regions, and helpers for tests.

use super::invariants;
use crate::apply;
use bytes::Bytes;
use portolan_meta::codec;
use portolan_meta::command::{
    Command, DeletionCommand, ListedMember, ManifestBytes, MembershipCommand, NodeBoot, Proposal, ProposalKey,
    PutManifest,
};
use portolan_meta::continuation::next_continuation;
use portolan_meta::family::Family;
use portolan_meta::id::{FileId, NodeId, StoreId};
use portolan_meta::limits;
use portolan_meta::memory::MemoryState;
use portolan_meta::outcome::Outcome;
use portolan_meta::policy::{PolicyRow, RepoPrefix};
use portolan_meta::query;
use portolan_meta::row::{AckPolicy, Child, ChildKind, MemberIntent, NodeRole, NodeState};
use portolan_oci::{Digest, RepoName, Tag};
use std::collections::BTreeMap;

pub(super) const PIN_MS: u64 = 1_000;
pub(super) const GRACE_MS: u64 = 5_000;

pub(super) fn repo(name: &str) -> RepoName {
    name.parse().unwrap()
}

pub(super) fn tag(name: &str) -> Tag {
    name.parse().unwrap()
}

pub(super) fn digest(name: &str) -> Digest {
    Digest::sha256_of(name.as_bytes())
}

pub(super) fn boot(id: u64, region: &str, incarnation: u64) -> NodeBoot {
    NodeBoot {
        id: NodeId(id),
        name: format!("node-{id}"),
        region: region.to_owned(),
        zone: String::new(),
        role: NodeRole::Full,
        peer: format!("127.0.0.1:{}", 7000 + id),
        storage_uuid: format!("uuid-{id}"),
        incarnation,
        version: "1".to_owned(),
        start: format!("start-{id}-{incarnation}"),
        starts_before: Vec::new(),
    }
}

/// The entry of a node in a static list, as in its [`boot`].
pub(super) fn listed(id: u64, region: &str) -> ListedMember {
    let NodeBoot { id, name, region, peer, .. } = boot(id, region, 1);
    ListedMember { id, name, region, peer }
}

/// A manifest whose children are blobs. Its digest is that of its name.
pub(super) fn image(name: &str, blobs: &[&str], tags: &[&str]) -> PutManifest {
    put(name, blobs.iter().map(|blob| child(blob, ChildKind::Blob)).collect(), tags)
}

/// A manifest whose children are manifests.
pub(super) fn index(name: &str, manifests: &[&str], tags: &[&str]) -> PutManifest {
    put(name, manifests.iter().map(|name| child(name, ChildKind::Manifest)).collect(), tags)
}

pub(super) fn child(name: &str, kind: ChildKind) -> Child {
    Child { digest: digest(name), size: name.len() as u64, kind }
}

fn put(name: &str, children: Vec<Child>, tags: &[&str]) -> PutManifest {
    PutManifest {
        repo: repo("app"),
        digest: digest(name),
        media_type: "application/vnd.oci.image.manifest.v1+json".to_owned(),
        size: name.len() as u64,
        bytes: ManifestBytes::Inline(Bytes::copy_from_slice(name.as_bytes())),
        children,
        subject: None,
        artifact_type: None,
        annotations: BTreeMap::new(),
        tags: tags.iter().map(|name| tag(name)).collect(),
        by: "tester".to_owned(),
        absent: Vec::new(),
        groups: 0,
        is_durable: false,
        condition: None,
        evidence: Default::default(),
    }
}

/// Size in bytes of a manifest that may have groups of children.
pub(super) const LARGE: usize = limits::MANIFEST_INLINE_BYTES + 1;

/// A manifest whose bytes are put before, in one part.
pub(super) fn large(put: PutManifest) -> PutManifest {
    PutManifest { size: LARGE as u64, bytes: ManifestBytes::Parts(1), ..put }
}

/// The part of a [`large`] manifest.
pub(super) fn large_part(name: &str) -> Command {
    Command::PutManifestPart { repo: repo("app"), digest: digest(name), part: 0, bytes: Bytes::from(vec![7; LARGE]) }
}

pub(super) struct World {
    pub(super) state: MemoryState,
    pub(super) index: u64,
    pub(super) now_ms: u64,
    next: BTreeMap<u64, ProposalKey>,
    files: u128,
}

impl World {
    /// A state with nodes 1, 2 and 3 in `eu`, `us` and `ap`.
    pub(super) fn new() -> Self {
        let mut world = Self::empty();
        world.boot_all();
        world
    }

    fn boot_all(&mut self) {
        for (id, region) in [(1, "eu"), (2, "us"), (3, "ap")] {
            assert_eq!(self.run(id, Command::NodeBoot(boot(id, region, 1))), Outcome::Done);
        }
    }

    /// A state like that of [`World::new`], at level 2.
    pub(super) fn at_level_2() -> Self {
        let mut world = Self::new();
        assert_eq!(world.run(1, Command::RaiseLevel { level: 2 }), Outcome::Done);
        world
    }

    /// A state like that of [`World::new`], but of a new cluster at level 2: deleted content goes to the trash, and
    /// blobs can be collected.
    pub(super) fn ready() -> Self {
        let mut world = Self::empty();
        let init = Command::InitCluster { cluster_id: "test".to_owned(), epoch: 0, level: 2 };
        assert_eq!(world.run(1, init), Outcome::Done);
        world.boot_all();
        world
    }

    pub(super) fn empty() -> Self {
        Self { state: MemoryState::new(), index: 0, now_ms: 1_000, next: BTreeMap::new(), files: 0 }
    }

    /// Returns the next proposal key of a node. A command of a new incarnation starts a new sequence.
    pub(super) fn next_key(&mut self, node: u64, command: &Command) -> ProposalKey {
        let first = ProposalKey { node: NodeId(node), incarnation: 1, sequence: 0, settled_below: 0 };
        let last = self.next.entry(node).or_insert(first);
        match command {
            Command::NodeBoot(boot) if boot.incarnation > last.incarnation => {
                *last = ProposalKey { incarnation: boot.incarnation, ..first };
            }
            _ => {}
        }
        last.sequence += 1;
        last.settled_below = last.sequence;
        *last
    }

    /// Applies a command as a proposal of a node.
    pub(super) fn run(&mut self, node: u64, command: Command) -> Outcome {
        let key = self.next_key(node, &command);
        self.apply(&Proposal { key, at_ms: self.now_ms, command })
    }

    pub(super) fn apply(&mut self, proposal: &Proposal) -> Outcome {
        // The encoding must preserve the proposal.
        let bytes = codec::encode_proposal(proposal);
        assert_eq!(&codec::decode_proposal(&bytes).unwrap(), proposal);
        self.index += 1;
        let (writes, outcome) = apply(&self.state, self.index, proposal).unwrap();
        assert!(writes.rows.len() <= limits::ROWS_PER_APPLY, "{} rows: {proposal:?}", writes.rows.len());
        self.state.write(&writes);
        assert_eq!(codec::decode_outcome(&codec::encode_outcome(&outcome)).unwrap(), outcome);
        outcome
    }

    pub(super) fn at_level_3() -> Self {
        let mut world = Self::ready();
        assert_eq!(world.run(1, Command::RaiseLevel { level: 3 }), Outcome::Done);
        world
    }

    /// Takes the steps that the leader would propose.
    pub(super) fn finish_work(&mut self) {
        while next_continuation(&self.state).unwrap().is_some() {
            assert_eq!(self.run(1, Command::ContinueWork), Outcome::Done);
        }
    }

    pub(super) fn check(&self) {
        invariants::check(&self.state);
    }

    pub(super) fn file(&mut self) -> FileId {
        self.files += 1;
        FileId(self.files)
    }

    pub(super) fn upload(&mut self, node: u64, to: &str, blob: &str) -> FileId {
        let file = self.file();
        let command = Command::CommitBlob {
            repo: repo(to),
            digest: digest(blob),
            size: blob.len() as u64,
            store: StoreId(node),
            file,
            pin_ms: PIN_MS,
            sums: None,
        };
        match self.run(node, command) {
            Outcome::BlobCommitted { file, .. } => file,
            other => panic!("upload of {blob}: {other:?}"),
        }
    }

    pub(super) fn put(&mut self, put: PutManifest) -> Outcome {
        self.run(1, Command::PutManifest(Box::new(put)))
    }

    pub(super) fn put_ok(&mut self, put: PutManifest) {
        let outcome = self.put(put);
        assert!(matches!(outcome, Outcome::ManifestPut { .. }), "{outcome:?}");
    }

    pub(super) fn set_state(&mut self, node: u64, state: NodeState) {
        let incarnation = query::node(&self.state, NodeId(node)).unwrap().unwrap().incarnation;
        let command = Command::SetNodeState { node: NodeId(node), incarnation, state };
        assert_eq!(self.run(1, command), Outcome::Done);
    }

    pub(super) fn change_members(&mut self, command: MembershipCommand) -> Outcome {
        self.run(1, Command::Membership(command))
    }

    pub(super) fn set_intent(&mut self, node: u64, intent: MemberIntent) -> Outcome {
        self.change_members(MembershipCommand::SetIntent { node: NodeId(node), intent, by: "operator".to_owned() })
    }

    pub(super) fn set_ack(&mut self, name: &str, ack: AckPolicy) {
        self.set_policy(name, PolicyRow { ack: Some(ack), ..PolicyRow::default() });
    }

    pub(super) fn set_policy(&mut self, prefix: &str, policy: PolicyRow) {
        let prefix = RepoPrefix::parse(prefix).unwrap();
        assert_eq!(self.run(1, Command::SetPolicy { prefix, policy }), Outcome::Done);
    }

    /// Collects blobs, and returns how many are gone.
    pub(super) fn collect(&mut self, blobs: &[&str]) -> u32 {
        let blobs = blobs.iter().map(|blob| digest(blob)).collect();
        let command = DeletionCommand::Collect { blobs, ends_audit: false };
        match self.run(1, Command::Deletion(Box::new(command))) {
            Outcome::Deletion(progress) if progress.is_complete => progress.blobs,
            other => panic!("collection: {other:?}"),
        }
    }

    pub(super) fn visible(&self, name: &str, blob: &str) -> bool {
        query::visible_blob(&self.state, &repo(name), &digest(blob)).unwrap().is_some()
    }

    pub(super) fn tags(&self, name: &str) -> Option<Vec<String>> {
        let tags = query::tags(&self.state, &repo(name), None, 1_000).unwrap()?;
        Some(tags.iter().map(ToString::to_string).collect())
    }

    pub(super) fn count(&self, family: Family) -> usize {
        self.state.rows(family).count()
    }
}

/// Raises the level of a state from 2 or more.
pub(super) fn raised(mut world: World, to: u32) -> World {
    for level in 3..=to {
        assert_eq!(world.run(1, Command::RaiseLevel { level }), Outcome::Done);
    }
    world
}
