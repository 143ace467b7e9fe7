//! A state with the full nodes 1 and 2 and the edge node 4 in `eu`, and the full node 3 in `us`.

use crate::real_state::boot;
use portolan_meta::command::{Command, DeletionCommand, DropReason, NewCopy, NodeBoot, Proposal, ProposalKey};
use portolan_meta::id::{FileId, NodeId, StoreId};
use portolan_meta::keyring::{DataKeyId, EncryptionScope, KeyringCommand, keyring};
use portolan_meta::level::BUCKETS;
use portolan_meta::limits::ROWS_PER_APPLY;
use portolan_meta::memory::MemoryState;
use portolan_meta::outcome::Outcome;
use portolan_meta::placement::Topology;
use portolan_meta::query;
use portolan_meta::row::{NodeRole, NodeState};
use portolan_meta::storage::{self, BucketOptions, BucketRow, StorageCommand};
use portolan_meta_apply::apply;
use portolan_oci::Digest;

pub(super) const REGION: &str = "eu";
pub(super) const URL: &str = "s3://blobs/eu";

/// A [`NewCopy`] that a test can use repeatedly.
#[derive(Clone, Copy)]
pub(super) struct WrittenCopy {
    digest: Digest,
    pub(super) file: FileId,
    generation: u64,
}

impl From<WrittenCopy> for NewCopy {
    fn from(WrittenCopy { digest, file, generation }: WrittenCopy) -> Self {
        Self { digest, file, generation }
    }
}

#[derive(Clone)]
pub(super) struct ClusterState {
    pub(super) state: MemoryState,
    /// Index of the last entry.
    pub(super) index: u64,
}

impl ClusterState {
    pub(super) fn at_level(level: u32) -> Self {
        let mut cluster = Self { state: MemoryState::new(), index: 0 };
        cluster.run(1, Command::InitCluster { cluster_id: "test".to_owned(), epoch: 0, level });
        let nodes =
            [(REGION, NodeRole::Full), (REGION, NodeRole::Full), ("us", NodeRole::Full), (REGION, NodeRole::Edge)];
        for (at, (region, role)) in nodes.into_iter().enumerate() {
            let boot = NodeBoot { region: region.to_owned(), role, ..boot(at, 0) };
            cluster.run(boot.id.0, Command::NodeBoot(boot));
        }
        cluster
    }

    pub(super) fn with_bucket() -> (Self, StoreId) {
        let mut cluster = Self::at_level(BUCKETS);
        let store = cluster.use_bucket(URL);
        (cluster, store)
    }

    /// Each proposal has a new key, so the dedupe window does not hide repetitions.
    pub(super) fn propose(&mut self, node: u64, command: Command) -> Outcome {
        self.index += 1;
        let key = ProposalKey { node: NodeId(node), incarnation: 1, sequence: self.index, settled_below: self.index };
        let (writes, outcome) = apply(&self.state, self.index, &Proposal { key, at_ms: self.index, command }).unwrap();
        assert!(writes.rows.len() <= ROWS_PER_APPLY, "{} rows", writes.rows.len());
        self.state.write(&writes);
        outcome
    }

    #[track_caller]
    pub(super) fn run(&mut self, node: u64, command: Command) {
        let outcome = self.propose(node, command);
        assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
    }

    pub(super) fn change(&mut self, command: StorageCommand) -> Outcome {
        self.propose(1, of_storage(command))
    }

    pub(super) fn set_bucket(&self, url: &str) -> StorageCommand {
        let (region, url, options) = (REGION.to_owned(), url.to_owned(), BucketOptions::default());
        let expected = storage::revision(&self.state, REGION).unwrap();
        StorageCommand::SetBucket { region, url, options, redirects: false, credentials: None, expected }
    }

    pub(super) fn set_disks(&self, abandon: &[StoreId]) -> StorageCommand {
        let expected = storage::revision(&self.state, REGION).unwrap();
        StorageCommand::SetDisks { region: REGION.to_owned(), abandon: abandon.to_vec(), expected }
    }

    pub(super) fn use_bucket(&mut self, url: &str) -> StoreId {
        assert_eq!(self.change(self.set_bucket(url)), Outcome::Done);
        self.topology().active_bucket(REGION).unwrap().0
    }

    pub(super) fn use_disks(&mut self, abandon: &[StoreId]) {
        assert_eq!(self.change(self.set_disks(abandon)), Outcome::Done);
    }

    pub(super) fn report(&mut self, node: u64, store: StoreId, error: Option<&str>, is_lasting: bool) {
        self.run(node, of_storage(StorageCommand::Report { store, error: error.map(str::to_owned), is_lasting }));
    }

    pub(super) fn begin_outage(&mut self, store: StoreId) {
        self.report(1, store, Some("403"), true);
        self.report(2, store, Some("403"), true);
    }

    pub(super) fn set_state(&mut self, node: u64, state: NodeState) {
        self.run(3, Command::SetNodeState { node: NodeId(node), incarnation: 1, state });
    }

    pub(super) fn set_encryption(&mut self, is_on: bool) {
        let (master_key, scopes) =
            ("master".to_owned(), is_on.then_some(EncryptionScope::Buckets).into_iter().collect());
        let expected = keyring(&self.state).unwrap().encryption.map_or(0, |row| row.revision);
        self.run(1, Command::Keyring(KeyringCommand::SetEncryption { master_key, scopes, expected }));
    }

    /// Activates a new data key.
    pub(super) fn rotate(&mut self) {
        let id = DataKeyId(self.index.to_string());
        let add = KeyringCommand::AddKey { id: id.clone(), replaces: None, is_protected: true };
        for command in [KeyringCommand::Rotate { after_removal: None }, add, KeyringCommand::ActivateKey(id)] {
            self.run(1, Command::Keyring(command));
        }
    }

    /// Uploads a blob to the disk of a node. Its pin ends with the next entry.
    pub(super) fn push(&mut self, node: u64, content: &str) -> Digest {
        let (repo, digest) = ("app".parse().unwrap(), Digest::sha256_of(content.as_bytes()));
        let (store, file) = (StoreId(node), FileId(self.index.into()));
        self.run(node, Command::CommitBlob { repo, digest, size: 4, store, file, pin_ms: 1, sums: None });
        digest
    }

    pub(super) fn collect(&mut self, digest: Digest) {
        self.run(1, Command::Deletion(Box::new(DeletionCommand::Collect { blobs: vec![digest], ends_audit: false })));
    }

    /// The copy that a writer with this view makes, if the blob exists.
    pub(super) fn new_copy(&self, digest: Digest, random: u64) -> Option<WrittenCopy> {
        let generation = query::blob(&self.state, &digest).unwrap()?.generation;
        let keys = keyring(&self.state).unwrap();
        let number = keys.file_key(EncryptionScope::Buckets).and_then(|id| keys.number_of(id));
        Some(WrittenCopy { digest, file: FileId::of_object(self.index, random).with_key_number(number), generation })
    }

    /// Proposes a location, and returns whether it was accepted.
    pub(super) fn record(&mut self, store: StoreId, copy: WrittenCopy) -> bool {
        match self.propose(proposer(store), Command::AddLocations { store, found: vec![copy.into()] }) {
            Outcome::LocationsAdded(accepted) => accepted[0],
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn copy_to(&mut self, store: StoreId, digest: Digest) -> WrittenCopy {
        let copy = self.new_copy(digest, 0).unwrap();
        assert!(self.record(store, copy));
        copy
    }

    /// Proposes to drop a copy, and returns whether that was accepted.
    pub(super) fn drop_copy(&mut self, store: StoreId, digest: Digest, reason: DropReason) -> bool {
        let file = self.location(store, digest).unwrap();
        self.propose(proposer(store), Command::DropLocation { digest, store, file, reason }) == Outcome::Done
    }

    pub(super) fn location(&self, store: StoreId, digest: Digest) -> Option<FileId> {
        query::copy_in(&self.state, &digest, store).unwrap()
    }

    pub(super) fn may_delete(&self, store: StoreId, copy: WrittenCopy) -> bool {
        storage::may_delete(&self.state, store, &copy.digest, copy.file).unwrap()
    }

    pub(super) fn row(&self, store: StoreId) -> BucketRow {
        storage::bucket(&self.state, store).unwrap().unwrap()
    }

    pub(super) fn topology(&self) -> Topology {
        Topology::read(&self.state).unwrap()
    }
}

pub(super) fn of_storage(command: StorageCommand) -> Command {
    Command::Storage(Box::new(command))
}

fn proposer(store: StoreId) -> u64 {
    if store.is_bucket() { 2 } else { store.0 }
}
