//! The metadata as the apply keeps them.

use crate::metadata::{Answer, FileSet, ImageStatus, LogEntry, Metadata, Past, ProposedStep, Safeguards, Step};
use bytes::Bytes;
use portolan_meta::codec::read;
use portolan_meta::command::{
    Command, DeletionCommand, ManifestBytes, MissingEdges, NewCopy, NodeBoot, Proposal, ProposalKey, PutManifest,
};
use portolan_meta::deletion::{self, BlobReference};
use portolan_meta::family::Family;
use portolan_meta::id::{FileId, NodeId, RepoId, StoreId};
use portolan_meta::level::NEWEST;
use portolan_meta::limits::ROWS_PER_APPLY;
use portolan_meta::manifest_tree::edge_repair;
use portolan_meta::memory::MemoryState;
use portolan_meta::outcome::Outcome;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::row::{Child, ChildKind, DedupeRow, EdgeRepairRow, LifecycleRow, ManifestPlace, NodeRole};
use portolan_meta::{key, query};
use portolan_meta_apply::apply;
use portolan_oci::{Digest, RepoName};
use std::collections::BTreeMap;

/// Length of a tick in milliseconds.
const TICK_MS: u64 = 10;

/// The state's clock at tick 0.
const BEGIN_MS: u64 = 1_000;

/// Ends between two ticks, so that it is over from the third one on, like [`crate::metadata::PIN`].
const PIN_MS: u64 = 25;

/// Is over from the second tick on, like [`crate::metadata::RESTORE_WINDOW`].
const RESTORE_MS: u64 = 15;

/// Sequence of the first proposal that has no key in the world.
const FIRST_WITHOUT_KEY: u64 = 1_000;

/// Maximum number of rows that a query returns. There are never as many.
const PAGE: usize = 16;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RealState {
    state: MemoryState,
    /// Index of the last entry.
    index: u64,
    /// Sequence of the next proposal that has no key in the world.
    next_sequence: u64,
    /// The generations of the blob, in order.
    generations: Vec<u64>,
}

impl RealState {
    pub(crate) fn after(past: Past) -> Self {
        let mut real =
            Self { state: MemoryState::new(), index: 0, next_sequence: FIRST_WITHOUT_KEY, generations: Vec::new() };
        let level = if past == Past::Nothing { NEWEST } else { 0 };
        real.run(Command::InitCluster { cluster_id: "test".to_owned(), epoch: 0, level });
        for node in [0, 1] {
            real.run(Command::NodeBoot(boot(node, 0)));
        }
        if past != Past::Nothing {
            real.run_step(Step::CommitBlob { repo: 0, file: 0 });
            match past {
                Past::Image => real.run(put_manifest(0, Vec::new())),
                _ => real.run_step(Step::DeleteBlob { repo: 0 }),
            }
            for level in 2..=NEWEST {
                real.run(Command::RaiseLevel { level });
            }
        }
        let row = LifecycleRow { restore_ms: Some(RESTORE_MS), ..LifecycleRow::default() };
        let prefix = RepoPrefix::default();
        real.run(Command::Deletion(Box::new(DeletionCommand::SetLifecycle { prefix, row, expected: None })));
        real
    }

    /// Applies a command of node 0 at tick 0, which must succeed.
    fn run(&mut self, command: Command) {
        let name = command.name();
        let proposal = ProposedStep { node: 0, start: 0, key: None, settled_below: 0, step: Step::StartNode };
        let answer = self.commit(&LogEntry { proposal, at: 0 }, command);
        assert_ne!(answer, Answer::Refused, "{name}");
    }

    fn run_step(&mut self, step: Step) {
        let proposal = ProposedStep { node: 0, start: 0, key: None, settled_below: 0, step };
        self.run(self.command(&proposal));
    }

    fn commit(&mut self, LogEntry { proposal, at }: &LogEntry, command: Command) -> Answer {
        self.index += 1;
        let sequence = match proposal.key {
            Some(key) => 1 + u64::from(key),
            None => self.next_sequence,
        };
        self.next_sequence += u64::from(proposal.key.is_none());
        let key = ProposalKey {
            node: node_id(proposal.node),
            incarnation: 1 + u64::from(proposal.start),
            sequence,
            settled_below: 1 + u64::from(proposal.settled_below),
        };
        let proposal = Proposal { key, at_ms: at_ms(*at), command };
        let (writes, outcome) = apply(&self.state, self.index, &proposal).unwrap();
        assert!(writes.rows.len() <= ROWS_PER_APPLY, "{} rows", writes.rows.len());
        self.state.write(&writes);
        self.answer(&outcome)
    }

    fn answer(&mut self, outcome: &Outcome) -> Answer {
        match outcome {
            Outcome::BlobCommitted { generation, file } => {
                if !self.generations.contains(generation) {
                    self.generations.push(*generation);
                }
                Answer::Recorded { file: file_number(*file) }
            }
            Outcome::LocationsAdded(accepted) if *accepted == [false] => Answer::NotRecorded,
            Outcome::Refused(_) => Answer::Refused,
            // One apply is sufficient for one blob and two images.
            Outcome::MoreToDo => panic!("more to do"),
            Outcome::Deletion(progress) if !progress.is_complete => panic!("incomplete: {progress:?}"),
            _ => Answer::Done,
        }
    }

    fn command(&self, proposal: &ProposedStep) -> Command {
        let (store, digest) = (StoreId::from(node_id(proposal.node)), blob().digest);
        match proposal.step {
            Step::CommitBlob { repo, file } => {
                let (repo, file, size) = (repo_name(repo), file_id(file), blob().size);
                Command::CommitBlob { repo, digest, size, store, file, pin_ms: PIN_MS, sums: None }
            }
            Step::AddLocation { file, generation } => {
                let generation = self.generations[usize::from(generation) - 1];
                Command::AddLocations { store, found: vec![NewCopy { digest, file: file_id(file), generation }] }
            }
            Step::Unlinked { file } => Command::Unlinked { store, files: vec![file_id(file)] },
            Step::StartNode => Command::NodeBoot(boot(proposal.node, proposal.start)),
            Step::MountBlob { repo } => {
                let (repo, from) = (repo_name(repo), repo_name(1 - repo));
                Command::MountBlob { repo, from, digest, pin_ms: PIN_MS }
            }
            Step::PutImage { repo } => put_manifest(repo, vec![blob()]),
            Step::DeleteImage { repo } => {
                let (repo, digest) = (repo_name(repo), image_digest());
                Command::DeleteManifest { repo, digest, grace_ms: PIN_MS, by: "tester".to_owned() }
            }
            Step::DeleteBlob { repo } => Command::DeleteBlob { repo: repo_name(repo), digest, pin_ms: PIN_MS },
            Step::RepairEdges => self.repair(),
            Step::RestoreImage { repo } => {
                let (repo, digest) = (repo_name(repo), image_digest());
                let restore = DeletionCommand::Restore { repo, digest, tags: None, by: "tester".to_owned() };
                Command::Deletion(Box::new(restore))
            }
            Step::ForgetImage { repo, is_purge } => {
                let manifests = self.place(repo).into_iter().collect();
                let forget = DeletionCommand::Forget { manifests, tags: Vec::new(), pin_ms: PIN_MS, is_purge };
                Command::Deletion(Box::new(forget))
            }
            Step::Collect { ends_audit } => {
                Command::Deletion(Box::new(DeletionCommand::Collect { blobs: vec![digest], ends_audit }))
            }
        }
    }

    /// Returns a command that repairs all images in one step.
    fn repair(&self) -> Command {
        let exists =
            |place: &ManifestPlace| query::manifest_row(&self.state, place.repo, &place.digest).unwrap().is_some();
        let images = [0, 1].into_iter().filter_map(|repo| self.place(repo)).filter(exists);
        let found = images.map(|manifest| MissingEdges { manifest, group: None, children: vec![blob()] }).collect();
        let to = EdgeRepairRow { after: None, is_done: true };
        Command::RepairEdges { from: edge_repair(&self.state).unwrap(), to, found }
    }

    fn repo(&self, repo: usize) -> Option<RepoId> {
        query::repo(&self.state, &repo_name(repo)).unwrap().map(|row| row.id)
    }

    /// Returns the place of the image of a repository.
    fn place(&self, repo: usize) -> Option<ManifestPlace> {
        Some(ManifestPlace { repo: self.repo(repo)?, digest: image_digest() })
    }

    /// Returns the latest tick that the clock of the state has reached.
    pub(crate) fn now(&self) -> u8 {
        let clock_ms = query::clock_ms(&self.state).unwrap();
        u8::try_from((clock_ms - BEGIN_MS) / TICK_MS).unwrap()
    }
}

impl Metadata for RealState {
    fn apply(&mut self, _: Safeguards, entry: &LogEntry) -> (Answer, bool) {
        let command = self.command(&entry.proposal);
        (self.commit(entry, command), true)
    }

    fn generation(&self) -> Option<u8> {
        let row = query::blob(&self.state, &blob().digest).unwrap()?;
        let position = self.generations.iter().position(|generation| *generation == row.generation);
        Some(u8::try_from(position.unwrap() + 1).unwrap())
    }

    fn refers(&self, repo: usize, at: u8) -> bool {
        let Some(id) = self.repo(repo) else { return false };
        let references = deletion::references(&self.state, &blob().digest, PAGE).unwrap();
        references.iter().any(|reference| match reference {
            BlobReference::Image { repo, .. } | BlobReference::Trash { repo, .. } => *repo == id,
            BlobReference::Pin { repo, until_ms } => *repo == id && *until_ms > at_ms(at),
        })
    }

    fn hides(&self, repo: usize) -> bool {
        let Some(id) = self.repo(repo) else { return false };
        let mark = key::deletion::hidden_blob(&blob().digest, id);
        self.state.rows(Family::Sys).any(|(key, _)| *key == *mark)
    }

    fn image(&self, repo: usize, at: u8) -> ImageStatus {
        let Some(place) = self.place(repo) else { return ImageStatus::Absent };
        match deletion::trashed(&self.state, &place).unwrap() {
            Some((trash, _)) if trash.until_ms > at_ms(at) => ImageStatus::Restorable,
            Some(_) => ImageStatus::Expired,
            None => match query::manifest_row(&self.state, place.repo, &place.digest).unwrap() {
                Some(_) => ImageStatus::Active,
                None => ImageStatus::Absent,
            },
        }
    }

    fn location(&self, node: usize) -> Option<u8> {
        let file = query::copy_in(&self.state, &blob().digest, StoreId::from(node_id(node))).unwrap();
        file.map(file_number)
    }

    fn reclaims(&self, node: usize) -> FileSet {
        let found = query::reclaims(&self.state, StoreId::from(node_id(node)), None, PAGE).unwrap();
        found.iter().map(|(file, _)| file_number(*file)).collect()
    }

    fn known_start(&self, node: usize) -> u8 {
        let window: Option<DedupeRow> = read(&self.state, Family::Dedupe, &key::dedupe_window(node_id(node))).unwrap();
        window.map_or(0, |window| u8::try_from(window.incarnation - 1).unwrap())
    }

    fn due(&self, _: Safeguards, at: u8) -> Vec<Step> {
        let state = &self.state;
        if !edge_repair(state).unwrap().is_done {
            return vec![Step::RepairEdges];
        }
        let trash = deletion::trash_after(state, None, PAGE).unwrap();
        let is_expired = |repo: &usize| {
            let id = self.repo(*repo);
            trash.iter().any(|entry| Some(entry.manifest.repo) == id && entry.row.until_ms <= at_ms(at))
        };
        let expired = [0, 1].into_iter().filter(is_expired);
        let mut due: Vec<Step> = expired.map(|repo| Step::ForgetImage { repo, is_purge: false }).collect();
        if !deletion::expired_pins(state, None, PAGE).unwrap().blobs.is_empty() {
            due.push(Step::Collect { ends_audit: false });
        }
        if !deletion::gc(state).unwrap().is_audited {
            due.push(Step::Collect { ends_audit: true });
        }
        due
    }
}

fn at_ms(tick: u8) -> u64 {
    BEGIN_MS + TICK_MS * u64::from(tick)
}

fn node_id(node: usize) -> NodeId {
    NodeId(node as u64 + 1)
}

fn file_id(file: u8) -> FileId {
    FileId(u128::from(file) + 1)
}

fn file_number(file: FileId) -> u8 {
    u8::try_from(file.0 - 1).unwrap()
}

fn repo_name(repo: usize) -> RepoName {
    format!("repo-{repo}").parse().unwrap()
}

fn blob() -> Child {
    Child { digest: Digest::sha256_of(b"blob"), size: 4, kind: ChildKind::Blob }
}

fn image_digest() -> Digest {
    Digest::sha256_of(b"image")
}

fn put_manifest(repo: usize, children: Vec<Child>) -> Command {
    let bytes = Bytes::from_static(b"image");
    Command::PutManifest(Box::new(PutManifest {
        repo: repo_name(repo),
        digest: image_digest(),
        media_type: "application/vnd.oci.image.manifest.v1+json".to_owned(),
        size: bytes.len() as u64,
        bytes: ManifestBytes::Inline(bytes),
        children,
        subject: None,
        artifact_type: None,
        annotations: BTreeMap::new(),
        tags: Vec::new(),
        by: "tester".to_owned(),
        absent: Vec::new(),
        groups: 0,
        is_durable: true,
        condition: None,
        evidence: Default::default(),
    }))
}

pub(crate) fn boot(node: usize, start: u8) -> NodeBoot {
    let (id, incarnation) = (node_id(node), 1 + u64::from(start));
    NodeBoot {
        id,
        name: format!("node-{id}"),
        region: "eu".to_owned(),
        zone: String::new(),
        role: NodeRole::Full,
        peer: format!("127.0.0.1:{}", 7_000 + id.0),
        storage_uuid: format!("uuid-{id}"),
        incarnation,
        version: "1".to_owned(),
        start: format!("start-{id}-{incarnation}"),
        starts_before: Vec::new(),
    }
}
