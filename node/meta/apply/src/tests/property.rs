//! Property tests with random logs.

use super::deletion::random;
use super::invariants;
use super::world::{GRACE_MS, PIN_MS, boot, child, digest, image, index, large, large_part, listed, repo, tag};
use crate::apply;
use portolan_meta::codec::{decode_proposal, encode_proposal};
use portolan_meta::command::{
    Admission, AuthorityCommand, Command, DeletionCommand, DropReason, JoinCommand, MaintenanceCommand, ManifestMatch,
    MembershipCommand, MissingEdges, NewCopy, NodeBoot, Proposal, ProposalKey, PutCondition, PutManifest,
};
use portolan_meta::id::{FileId, NodeId, RepoId, StoreId};
use portolan_meta::limits;
use portolan_meta::membership::is_list_position;
use portolan_meta::memory::MemoryState;
use portolan_meta::outcome::Outcome;
use portolan_meta::overlay::Overlay;
use portolan_meta::policy::{PolicyRow, Regions, RepoPrefix};
use portolan_meta::query;
use portolan_meta::row::{
    AuthorityRow, Child, ChildKind, EdgeRepairRow, LifecycleRow, ManifestPlace, MemberIntent, NodeRole, NodeState,
    TokenRow, VotePreference, VoterSettingsRow,
};
use portolan_meta::view::Writes;
use portolan_oci::Digest;
use proptest::collection::vec;
use proptest::prelude::{Strategy, any};
use proptest::{prop_assert, prop_assert_eq, proptest};
use std::collections::{BTreeMap, BTreeSet};

const REPOS: [&str; 2] = ["app", "other"];
const BLOBS: [&str; 4] = ["b0", "b1", "b2", "b3"];
const TAGS: [&str; 3] = ["v1", "v2", "v3"];
const STATES: [NodeState; 4] = [NodeState::Up, NodeState::Down, NodeState::Out, NodeState::Draining];
const INTENTS: [MemberIntent; 4] =
    [MemberIntent::Member, MemberIntent::Draining, MemberIntent::Removing, MemberIntent::Lost];

/// Random numbers from which [`Log`] generates a command.
#[derive(Clone, Copy, Debug)]
struct Step {
    kind: u8,
    node: u8,
    a: u8,
    b: u8,
    c: u8,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = any::<(u8, u8, u8, u8, u8)>();
    vec(step.prop_map(|(kind, node, a, b, c)| Step { kind, node, a, b, c }), 1..120)
}

enum Entry {
    Proposal(Box<Proposal>),
    Repeat(usize),
}

/// Two nodes are in the same region.
fn region(node: u64) -> &'static str {
    if node == 3 { "us" } else { "eu" }
}

fn pick<T: Copy>(from: &[T], number: u8) -> T {
    from[usize::from(number) % from.len()]
}

/// Generates a log from steps. File ids are new, unless a step repeats an old one on purpose.
struct Log {
    keys: BTreeMap<u64, ProposalKey>,
    at_ms: u64,
    files: u128,
    last_file: BTreeMap<Digest, FileId>,
    repaired: EdgeRepairRow,
}

const KINDS: u8 = 42;
/// Number of entries before the first step.
const FIRST_ENTRIES: usize = 5;
/// The first id that a join token can give to a node.
const FIRST_JOINED: u64 = limits::NODES as u64 + 1;
/// An occasional pause between steps. After eight of them, an unfinished push counts as abandoned.
const PAUSE_MS: u64 = limits::STAGED_MS / 8;

impl Log {
    fn of(steps: &[Step]) -> Vec<Entry> {
        let (keys, last_file, repaired) = (BTreeMap::new(), BTreeMap::new(), EdgeRepairRow::default());
        let mut log = Self { keys, at_ms: 1_000, files: 0, last_file, repaired };
        // Half of the logs are those of a new cluster, in which deleted content goes to the trash.
        let level = if steps.first().is_some_and(|step| step.c.is_multiple_of(2)) { 2 } else { 0 };
        let init = Command::InitCluster { cluster_id: "test".to_owned(), epoch: 0, level };
        let row = LifecycleRow { restore_ms: Some(3_000), ..LifecycleRow::default() };
        let settings = DeletionCommand::SetLifecycle { prefix: RepoPrefix::default(), row, expected: None };
        let mut entries = vec![log.propose(1, init), log.propose(1, Command::Deletion(Box::new(settings)))];
        entries.extend((1..=3).map(|id| log.propose(id, Command::NodeBoot(boot(id, region(id), 1)))));
        assert_eq!(entries.len(), FIRST_ENTRIES);
        for (number, step) in steps.iter().enumerate() {
            let entry = match step.kind % KINDS {
                18 => Entry::Repeat(usize::from(step.a) % (number + FIRST_ENTRIES)),
                33 => {
                    // Without a store, the node changes no placement.
                    let id = FIRST_JOINED + u64::from(step.a % 2);
                    let boot = NodeBoot { role: NodeRole::Witness, ..boot(id, "eu", 1) };
                    log.propose(id, Command::NodeBoot(boot))
                }
                _ => {
                    let node = 1 + u64::from(step.node % 3);
                    log.at_ms += u64::from(step.c) + if step.node >= 250 { PAUSE_MS } else { 0 };
                    let command = log.command(node, *step);
                    log.propose(node, command)
                }
            };
            entries.push(entry);
        }
        entries
    }

    fn propose(&mut self, node: u64, command: Command) -> Entry {
        let first = ProposalKey { node: NodeId(node), incarnation: 1, sequence: 0, settled_below: 0 };
        let key = self.keys.entry(node).or_insert(first);
        if let Command::NodeBoot(boot) = &command
            && boot.incarnation > key.incarnation
        {
            *key = ProposalKey { incarnation: boot.incarnation, ..first };
        }
        key.sequence += 1;
        key.settled_below = key.sequence.saturating_sub(3);
        Entry::Proposal(Box::new(Proposal { key: *key, at_ms: self.at_ms, command }))
    }

    fn command(&mut self, node: u64, step: Step) -> Command {
        let Step { kind, a, b, c, .. } = step;
        let (name, store) = (repo(pick(&REPOS, b)), StoreId(node));
        let blob = digest(pick(&BLOBS, a));
        match kind % KINDS {
            0..=4 => {
                let file = self.file(blob, c);
                Command::CommitBlob { repo: name, digest: blob, size: 2, store, file, pin_ms: PIN_MS, sums: None }
            }
            5 | 6 => {
                let found = BLOBS
                    .iter()
                    .map(|blob| NewCopy {
                        digest: digest(blob),
                        file: self.file(digest(blob), c),
                        generation: u64::from(b % 32),
                    })
                    .collect();
                Command::AddLocations { store, found }
            }
            7 => {
                let reason = if c % 2 == 0 { DropReason::Damaged } else { DropReason::Surplus };
                Command::DropLocation { digest: blob, store, file: FileId(1 + u128::from(b % 32)), reason }
            }
            8 => Command::MountBlob { repo: name, from: repo(pick(&REPOS, c)), digest: blob, pin_ms: PIN_MS },
            9..=12 => Command::PutManifest(Box::new(put(step))),
            13 => Command::DeleteTag { repo: name, tag: tag(pick(&TAGS, a)), by: String::new() },
            14 => {
                let digest = put(step).digest;
                Command::DeleteManifest { repo: name, digest, grace_ms: GRACE_MS * u64::from(c % 2), by: String::new() }
            }
            15 => match c % 3 {
                0 => {
                    Command::SetPolicy { prefix: RepoPrefix::parse(pick(&["", "app"], a)).unwrap(), policy: policy(b) }
                }
                1 => Command::Unlinked { store, files: vec![FileId(1 + u128::from(b % 32))] },
                _ => Command::DeleteBlob { repo: name, digest: blob, pin_ms: 0 },
            },
            16 => {
                let incarnation = 1 + u64::from(b % 2);
                Command::SetNodeState { node: NodeId(1 + u64::from(a % 3)), incarnation, state: pick(&STATES, c) }
            }
            17 => {
                let incarnation = self.keys[&node].incarnation + u64::from(c % 2);
                Command::NodeBoot(boot(node, region(node), incarnation))
            }
            20 => Command::RaiseLevel { level: 2 },
            21 | 22 => Command::PutManifestChildren {
                repo: repo("app"),
                digest: digest("huge"),
                group: u16::from(a % 2),
                children: group(a % 2, b),
                absent: absent(a % 2, b),
            },
            23 => large_part(pick(&["large", "huge"], a)),
            24 => Command::SweepManifest { manifest: place(a, b) },
            25 => {
                // Every unfinished push counts as abandoned.
                self.at_ms += limits::STAGED_MS;
                Command::SweepManifest { manifest: place(2, b) }
            }
            26 => self.repair(step),
            27..=30 => Command::Membership(membership(step)),
            34 => Command::Maintenance(maintenance(self.keys[&node].incarnation, step)),
            35 => Command::Authority(Box::new(trust(step))),
            19 | 36..=41 => Command::Deletion(Box::new(random::command([a, b, c], self.at_ms))),
            _ => Command::Join(join(step)),
        }
    }

    /// A step of the edge repair, whose progress is any manifest of the log.
    fn repair(&mut self, step: Step) -> Command {
        let from = self.repaired;
        let after = Some(place(step.a, step.b));
        self.repaired = EdgeRepairRow { after, is_done: step.c.is_multiple_of(8) };
        let children = BLOBS.iter().map(|blob| child(blob, ChildKind::Blob)).collect();
        let found = vec![MissingEdges {
            manifest: place(step.a, step.b),
            group: (place(step.a, step.b).digest == digest("huge")).then_some(0),
            children,
        }];
        Command::RepairEdges { from, to: self.repaired, found }
    }

    /// Returns a new file id or, now and then, the last one of the same blob, as in a delayed message.
    fn file(&mut self, blob: Digest, number: u8) -> FileId {
        if number.is_multiple_of(8)
            && let Some(last) = self.last_file.get(&blob)
        {
            return *last;
        }
        self.files += 1;
        self.last_file.insert(blob, FileId(self.files));
        FileId(self.files)
    }
}

/// A change of the join token, or a node that joins with it and may replace node 3.
fn join(step: Step) -> JoinCommand {
    let (id, hash) = ("token".to_owned(), [7; 32]);
    match step.c % 8 {
        0..=2 => {
            let row = TokenRow {
                secret_hash: hash,
                region: None,
                role: NodeRole::Full,
                names: None,
                replaces: step.b.is_multiple_of(2).then_some(NodeId(3)),
                live: step.b % 4 < 2,
                uses_left: 2,
                ends_ms: pick(&[u64::MAX, u64::MAX, limits::STAGED_MS], step.a),
                created_ms: 0,
                created_by: "operator".to_owned(),
            };
            JoinCommand::CreateToken { id, row }
        }
        3 if step.b.is_multiple_of(2) => JoinCommand::RemoveToken { id },
        3 => JoinCommand::RecordKey { key: [step.a % 4; 32] },
        _ => JoinCommand::AdmitNode(Box::new(Admission {
            token: id,
            secret_hash: hash,
            key: [step.a % 4; 32],
            name: pick(&["joined", "node-3"], step.b).to_owned(),
            region: "eu".to_owned(),
            zone: String::new(),
            role: NodeRole::Full,
            peer: "joined:7000".to_owned(),
        })),
    }
}

/// A change of the CAs of the cluster.
fn trust(step: Step) -> AuthorityCommand {
    let (key, by) = ([step.a; 32], "operator".to_owned());
    let authority = AuthorityRow { key, certificate: String::new(), chain: String::new() };
    match step.c % 8 {
        0 => AuthorityCommand::Record(authority),
        1 | 2 => {
            let (adopts, without) = (step.b.is_multiple_of(2), (step.b % 8 == 1).then_some(NodeId(3)));
            AuthorityCommand::Request { adopts, without, by }
        }
        3 | 4 => AuthorityCommand::Introduce(authority),
        5 | 6 => AuthorityCommand::Advance { revision: u64::from(step.b % 8) },
        _ => AuthorityCommand::Cancel { by },
    }
}

/// The beginning or the end of a planned stop.
fn maintenance(incarnation: u64, step: Step) -> MaintenanceCommand {
    match step.c % 3 {
        0 => MaintenanceCommand::End { incarnation },
        _ => MaintenanceCommand::Begin { incarnation, return_within_ms: PAUSE_MS },
    }
}

/// A change of the members, mostly of node 3, so that some logs remove it. Node 4 never starts.
fn membership(step: Step) -> MembershipCommand {
    let (node, by) = (NodeId(pick(&[1, 2, 3, 3, 3, 3, 4, FIRST_JOINED], step.a)), "operator".to_owned());
    match step.c % 8 {
        0 => MembershipCommand::AdmitMembers {
            members: vec![listed(4, "eu"), listed(4 + u64::from(step.b % 2), "us"), listed(1, "eu")],
        },
        1 | 2 => MembershipCommand::SetIntent { node, intent: pick(&INTENTS, step.b), by },
        3 => {
            let vote = pick(&[VotePreference::Auto, VotePreference::Always, VotePreference::Never], step.b);
            MembershipCommand::SetVotePreference { node, vote, by }
        }
        4 => {
            let count = Some(u32::from(step.b % 4));
            let settings = VoterSettingsRow { count, ..VoterSettingsRow::default() };
            MembershipCommand::SetVoterSettings { settings, expected: None }
        }
        5 | 6 => {
            let digests = BLOBS.iter().map(|blob| digest(blob)).collect();
            MembershipCommand::ForgetCopies { store: StoreId(node.0), digests }
        }
        _ => MembershipCommand::RemoveMember { node },
    }
}

fn policy(number: u8) -> PolicyRow {
    let one = |region: &str| BTreeSet::from([region.to_owned()]);
    let regions = match number % 4 {
        0 => None,
        1 => Some(Regions::Only(one("us"))),
        2 => Some(Regions::NeverOutside(one("eu"))),
        _ => Some(Regions::All),
    };
    PolicyRow { regions, copies: (number % 5 == 1).then_some(1), ..PolicyRow::default() }
}

/// Returns one of eight manifests, whose children depend only on its name: four images, an index of one image, an index
/// of that index, a manifest with parts, and a manifest with parts and groups.
fn put(step: Step) -> PutManifest {
    let tags = [pick(&TAGS, step.c)];
    let put = match step.a % 9 {
        0 => image("m0", &["b0", "b1"], &tags),
        1 => image("m1", &["b1"], &tags),
        2 => PutManifest { subject: Some(digest("m1")), ..image("m2", &["b2"], &tags) },
        3 => image("m3", &[], &tags),
        4 => index("i4", &["m3"], &tags),
        5 => index("i5", &["i4", "m1"], &tags),
        // The push has found a random subset of the optional children.
        6 => {
            return PutManifest {
                children: group(0, step.b),
                absent: absent(0, step.b),
                ..large(image("large", &[], &tags))
            };
        }
        _ => return PutManifest { groups: 2, is_durable: true, ..large(image("huge", &[], &tags)) },
    };
    let condition = step.node.is_multiple_of(4).then(|| PutCondition {
        tag: (step.b % 4 < 2).then(|| tags[0]).map(tag),
        only_if: step.b.is_multiple_of(3).then(|| ManifestMatch::These(vec![digest("m0"), put.digest])),
        unless: (step.b % 3 == 1).then_some(ManifestMatch::Any),
    });
    PutManifest { repo: repo(pick(&REPOS, step.b)), condition, ..put }
}

/// Children in a group of the largest manifest. Those of group 0 are optional.
fn group(number: u8, found: u8) -> Vec<Child> {
    match number {
        0 => [0, 1].iter().filter(|at| found >> *at & 1 == 0).map(|at| child(BLOBS[*at], ChildKind::Blob)).collect(),
        _ => vec![child("b2", ChildKind::Blob), child("m3", ChildKind::Manifest)],
    }
}

fn absent(number: u8, found: u8) -> Vec<Digest> {
    match number {
        0 => [0, 1].iter().filter(|at| found >> *at & 1 == 1).map(|at| digest(BLOBS[*at])).collect(),
        _ => Vec::new(),
    }
}

/// Only the first commands create repositories, so their ids are in this range.
fn place(a: u8, b: u8) -> ManifestPlace {
    let repo = RepoId(FIRST_ENTRIES as u64 + 1 + u64::from(b % 4));
    ManifestPlace { repo, digest: digest(pick(&["m0", "large", "huge"], a)) }
}

fn index_of(number: usize) -> u64 {
    number as u64 + 1
}

/// Applies a log entry by entry. `each` gets every state with the writes that led to it.
fn apply_log(log: &[Entry], mut each: impl FnMut(&MemoryState, &Writes, &Entry)) -> (MemoryState, Vec<Outcome>) {
    let mut state = MemoryState::new();
    let mut outcomes = Vec::new();
    for (number, entry) in log.iter().enumerate() {
        let proposal = match entry {
            Entry::Proposal(proposal) => proposal,
            Entry::Repeat(earlier) => match &log[*earlier] {
                Entry::Proposal(proposal) if is_list_position(proposal.key.node) => proposal,
                // The refusal of a start is not stored, and the node may have been admitted since.
                Entry::Proposal(_) | Entry::Repeat(_) => continue,
            },
        };
        let (writes, outcome) = apply(&state, index_of(number), proposal).unwrap();
        state.write(&writes);
        each(&state, &writes, entry);
        outcomes.push(outcome);
    }
    (state, outcomes)
}

/// States that random logs lead to.
pub(super) fn states() -> impl Strategy<Value = MemoryState> {
    steps().prop_map(|steps| apply_log(&Log::of(&steps), |_, _, _| {}).0)
}

proptest! {
    #[test]
    fn invariants_hold_after_every_command_and_the_clock_only_advances(steps in steps()) {
        let mut clock = 0;
        apply_log(&Log::of(&steps), |state, writes, _| {
            invariants::check(state);
            assert!(writes.rows.len() <= limits::ROWS_PER_APPLY);
            let now = query::clock_ms(state).unwrap();
            assert!(now >= clock);
            clock = now;
        });
    }

    #[test]
    fn a_repeated_proposal_changes_nothing(steps in steps()) {
        apply_log(&Log::of(&steps), |_, writes, entry| {
            assert!(!matches!(entry, Entry::Repeat(_)) || *writes == Writes::default());
        });
    }

    #[test]
    fn replaying_a_log_produces_the_same_state(steps in steps()) {
        let log = Log::of(&steps);
        // The replay decodes the entries from their encoded form, like a node at its start.
        let replayed: Vec<Entry> = log
            .iter()
            .map(|entry| match entry {
                Entry::Proposal(proposal) => {
                    Entry::Proposal(Box::new(decode_proposal(&encode_proposal(proposal)).unwrap()))
                }
                Entry::Repeat(earlier) => Entry::Repeat(*earlier),
            })
            .collect();
        prop_assert_eq!(apply_log(&log, |_, _, _| {}), apply_log(&replayed, |_, _, _| {}));
    }

    #[test]
    fn batched_and_single_applies_produce_the_same_state(steps in steps(), batch in 1_usize..20) {
        let log: Vec<Entry> =
            Log::of(&steps).into_iter().filter(|entry| matches!(entry, Entry::Proposal(_))).collect();
        let mut changed = Vec::new();
        let (single, outcomes) = apply_log(&log, |_, writes, _| changed.extend(writes.changed_blobs.clone()));
        let mut state = MemoryState::new();
        let mut batched = Vec::new();
        let mut changed_by_batches = Vec::new();
        let proposals: Vec<(usize, &Proposal)> = log
            .iter()
            .enumerate()
            .filter_map(|(number, entry)| match entry {
                Entry::Proposal(proposal) => Some((number, proposal.as_ref())),
                Entry::Repeat(_) => None,
            })
            .collect();
        for entries in proposals.chunks(batch) {
            let mut overlay = Overlay::new(&state);
            overlay.prefetch(entries.iter().map(|(_, proposal)| *proposal)).unwrap();
            for (number, proposal) in entries {
                let (writes, outcome) = apply(&overlay, index_of(*number), proposal).unwrap();
                overlay.absorb(writes);
                batched.push(outcome);
            }
            let writes = overlay.into_writes();
            state.write(&writes);
            changed_by_batches.extend(writes.changed_blobs);
        }
        prop_assert_eq!(batched, outcomes);
        prop_assert!(state == single, "the states differ");
        changed.sort();
        changed.dedup();
        changed_by_batches.sort();
        changed_by_batches.dedup();
        prop_assert_eq!(changed_by_batches, changed);
    }
}

/// Properties over logs in which every command fails would prove nothing.
#[test]
fn random_logs_reach_every_outcome() {
    use proptest::strategy::ValueTree;
    use proptest::test_runner::TestRunner;
    let mut missing = vec![
        "Done",
        "BlobCommitted",
        "LocationsAdded",
        "ManifestPut",
        "ManifestDeleted",
        "Refused(OldIncarnation",
        "Refused(Settled",
        "Refused(UnknownTag",
        "Refused(UnknownManifest",
        "Refused(UnknownBlob",
        "Refused(UnknownLocation",
        "Refused(ChildrenUnknown",
        "Refused(NotYetDurable",
        "Refused(ListedByIndex",
        "Refused(ReferredTo",
        "Refused(TargetLacks",
        "Refused(FileGivenUp",
        "Refused(Barred",
        "Refused(ConditionFailed",
        "Refused(PartsMissing",
        "Refused(LevelTooLow",
        "Refused(NodeIdentity(Removed",
        "Refused(NodeIdentity(NotAdmitted",
        "Admitted",
        "Refused(Join(UnknownToken",
        "Refused(Join(NameInUse",
        "Refused(Join(ReplacedNodeAnswers",
        "Refused(Membership(NodeAnswers",
        "Refused(Membership(NotRemoving",
        "Refused(Membership(Leaving",
        "Refused(Membership(HasCopies",
        "Refused(Membership(OwnRemoval",
        "Refused(Membership(EvenVoters",
        "Refused(InMaintenance",
        "Deletion(",
        "Refused(Deletion(NotReady",
        "Refused(Deletion(NotInTrash",
        "MoreToDo",
    ];
    let mut runner = TestRunner::deterministic();
    let mut seen: BTreeMap<String, usize> = BTreeMap::new();
    for _ in 0..2_000 {
        if missing.is_empty() {
            return;
        }
        let log = Log::of(&steps().new_tree(&mut runner).unwrap().current());
        for outcome in apply_log(&log, |_, _, _| {}).1 {
            let text = format!("{outcome:?}");
            missing.retain(|name| !text.starts_with(*name));
            let name: String = text.chars().take_while(|letter| !"{[0".contains(*letter)).collect();
            *seen.entry(name).or_default() += 1;
        }
    }
    assert!(missing.is_empty(), "no run produced the outcomes {missing:?}: {seen:?}");
}
