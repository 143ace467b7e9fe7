//! Two states with a common past: one makes decisions, and the other one repeats them.

use portolan_meta::codec::encode;
use portolan_meta::command::{
    AccessChange, AccessCommand, Author, Command, DeletionCommand, ManifestBytes, NewSecret, Proposal, ProposalKey,
    PutManifest, RecoveryCommand,
};
use portolan_meta::decisions::{Remedy, inferred, lacking, undone, unknown};
use portolan_meta::downstream::{DownstreamCommand, DownstreamName, DownstreamRow, downstreams};
use portolan_meta::family::Family;
use portolan_meta::founding::INDEX_GAP;
use portolan_meta::gate::{GateChange, GateCommand, GateRequirement, GateRow, QuarantineRow, SignerName, SignerTrust};
use portolan_meta::id::{NodeId, PrincipalId};
use portolan_meta::lifecycle::Lifecycles;
use portolan_meta::limits::{BACKUP_TARGETS, DECISION_KEPT_MS};
use portolan_meta::memory::MemoryState;
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::policy::{PolicyRow, Regions, RepoPrefix};
use portolan_meta::row::{
    AccessMode, DecisionRow, HoldRow, LifecycleRow, ManifestPlace, PrincipalKind, RecoveryRow, RetentionAge,
    RetentionRule, Role,
};
use portolan_meta::tag_pattern::TagPattern;
use portolan_meta::upstream::{UpstreamChange, UpstreamRow};
use portolan_meta::view::View;
use portolan_meta::{access, key, query, recovery};
use portolan_oci::Digest;

/// Ids are log indexes.
const ALICE: PrincipalId = PrincipalId(3);
const CI: PrincipalId = PrincipalId(4);

#[derive(Clone)]
struct History {
    state: MemoryState,
    index: u64,
    now_ms: u64,
}

impl History {
    /// A user, a robot with a role, an image and a retention rule.
    fn new(level: u32) -> Self {
        let mut history = Self { state: MemoryState::new(), index: 1, now_ms: 1 };
        history.run([
            Command::InitCluster { cluster_id: "test".to_owned(), epoch: 0, level },
            create("alice", PrincipalKind::User, Some("old"), None),
            create("ci", PrincipalKind::Robot, None, Some(secret(1))),
            grant(CI, "team", Role::Writer, None),
            push(),
            rules(&[("pr-*", 30)], Some("v*,stable")),
        ]);
        history
    }

    fn apply(&mut self, command: Command) -> Outcome {
        self.index += 1;
        let key = ProposalKey { node: NodeId(1), incarnation: 1, sequence: self.index, settled_below: self.index };
        let (writes, outcome) =
            crate::apply(&self.state, self.index, &Proposal { key, at_ms: self.now_ms, command }).unwrap();
        self.state.write(&writes);
        outcome
    }

    fn run(&mut self, commands: impl IntoIterator<Item = Command>) {
        for command in commands {
            let outcome = self.apply(command.clone());
            assert!(!matches!(outcome, Outcome::Refused(_)), "{command:?}: {outcome:?}");
        }
    }

    /// Returns the state that a recovery continues with, and the lost one after these commands.
    fn fork(level: u32, commands: impl IntoIterator<Item = Command>) -> (Self, Self) {
        let mut lost = Self::new(level);
        let recovered = Self { index: INDEX_GAP, ..lost.clone() };
        lost.run(commands);
        (recovered, lost)
    }

    fn texts(&self, rows: &[DecisionRow]) -> Vec<String> {
        lacking(&self.state, rows).unwrap().into_iter().map(|lost| lost.text).collect()
    }

    /// Repeats the decisions of another state, and returns those that it lacked.
    fn repeat(&mut self, other: &Self) -> Vec<String> {
        let rows = unknown(&self.state, &other.state).unwrap();
        let texts = self.texts(&rows);
        self.run(rows.into_iter().map(|row| Command::Recovery(RecoveryCommand::RepeatDecision(Box::new(row)))));
        texts
    }

    /// What this state lacks by its values alone.
    fn lacks_by_value(&self, other: &Self) -> Vec<String> {
        let found = inferred(&self.state, &other.state).unwrap().into_iter();
        self.texts(&found.map(|decision| DecisionRow { decision, index: u64::MAX, at_ms: 1 }).collect::<Vec<_>>())
    }
}

fn prefix(text: &str) -> RepoPrefix {
    RepoPrefix::parse(text).unwrap()
}

fn image() -> Digest {
    Digest::sha256_of(b"{}")
}

fn access(change: AccessChange) -> Command {
    Command::Access(Box::new(AccessCommand { author: Author::AdminToken, by: String::new(), change }))
}

fn deletion(command: DeletionCommand) -> Command {
    Command::Deletion(Box::new(command))
}

fn secret(byte: u8) -> NewSecret {
    NewSecret { label: String::new(), hash: [byte; 32], until_ms: None, networks: Vec::new() }
}

fn create(name: &str, kind: PrincipalKind, password: Option<&str>, secret: Option<NewSecret>) -> Command {
    let (name, password) = (name.to_owned(), password.map(str::to_owned));
    access(AccessChange::Create { name, kind, home: None, password, external: None, secret })
}

fn grant(principal: PrincipalId, on: &str, role: Role, until_ms: Option<u64>) -> Command {
    access(AccessChange::Grant { principal, prefix: prefix(on), role, until_ms })
}

fn revoke_role() -> Command {
    access(AccessChange::Revoke { principal: CI, prefix: prefix("team"), role: None })
}

fn revoke_secret() -> Command {
    access(AccessChange::RevokeSecrets { principal: CI, number: None })
}

fn rotate() -> Command {
    access(AccessChange::AddSecret { principal: CI, secret: secret(2), others_until_ms: Some(99) })
}

fn expire(rules: &[(&str, u64)]) -> Vec<RetentionRule> {
    let rule =
        |&(tags, ms)| RetentionRule::Expire { tags: TagPattern::parse(tags).unwrap(), after: RetentionAge::Older, ms };
    rules.iter().map(rule).collect()
}

fn rules(expired: &[(&str, u64)], immutable: Option<&str>) -> Command {
    let immutable = immutable.map(|tags| TagPattern::parse(tags).unwrap());
    let row = LifecycleRow { retention: Some(expire(expired)), immutable, ..LifecycleRow::default() };
    deletion(DeletionCommand::SetLifecycle { prefix: prefix("team"), row, expected: None })
}

fn hold() -> Command {
    let hold = HoldRow { until_ms: None, by: String::new(), reason: String::new(), at_ms: 1 };
    deletion(DeletionCommand::Hold {
        repo: "team".parse().unwrap(),
        digests: vec![image()],
        name: "h".to_owned(),
        hold,
    })
}

fn push() -> Command {
    Command::PutManifest(Box::new(PutManifest {
        repo: "team".parse().unwrap(),
        digest: image(),
        media_type: "m".to_owned(),
        size: 2,
        bytes: ManifestBytes::Inline("{}".into()),
        children: Vec::new(),
        subject: None,
        artifact_type: None,
        annotations: [].into(),
        tags: Vec::new(),
        by: String::new(),
        absent: Vec::new(),
        groups: 0,
        is_durable: false,
        condition: None,
        evidence: Default::default(),
    }))
}

#[test]
fn each_protective_command_is_listed_and_repeated_once() {
    let policy = PolicyRow { regions: Some(Regions::NeverOutside(["eu".to_owned()].into())), ..PolicyRow::default() };
    for (command, start) in [
        (access(AccessChange::SetSettings { mode: AccessMode::Enforce, cut_off_limit_ms: None }), "enforce"),
        (access(AccessChange::SetSettings { mode: AccessMode::Open, cut_off_limit_ms: Some(9) }), "limit"),
        (access(AccessChange::Remove { principal: ALICE }), "remove the user alice"),
        (access(AccessChange::SetEnabled { principal: CI, is_enabled: false, is_from_file: false }), "disable ci"),
        (
            access(AccessChange::SetPassword { principal: ALICE, password: Some("new".to_owned()) }),
            "replace the password",
        ),
        (revoke_secret(), "revoke secret 1 of ci"),
        (rotate(), "end secret 1 of ci earlier"),
        (revoke_role(), "revoke the role writer of ci"),
        (grant(CI, "team", Role::Writer, Some(99)), "end the role writer of ci"),
        (Command::SetPolicy { prefix: prefix("team"), policy }, "store \"team\" never outside eu"),
        (rules(&[("pr-*", 30)], Some("*")), "make * immutable"),
        (rules(&[], Some("v*,stable")), "let the retention rules keep more"),
        (hold(), "hold team@"),
    ] {
        // The only admin is lost too.
        let (mut recovered, lost) = History::fork(3, [grant(ALICE, "", Role::Admin, None), command]);
        let by_value = recovered.lacks_by_value(&lost);
        assert!(matches!(&by_value[..], [only] if only.starts_with(start)), "{start}: {by_value:?}");
        assert_eq!(recovered.repeat(&lost), by_value);
        assert!(recovered.lacks_by_value(&lost).is_empty() && recovered.repeat(&lost).is_empty(), "{start}");
        assert!(access::grants(&recovered.state, Some(ALICE), None, 1).unwrap().is_empty());
    }
}

#[test]
fn a_sign_out_and_the_mode_from_the_configuration_are_repeated() {
    let changes = [AccessChange::EndSessions { principal: ALICE, epoch: 2 }, AccessChange::EnforceAsConfigured];
    let of_node = |change| Command::Access(Box::new(AccessCommand { author: Author::Node, by: String::new(), change }));
    let (mut recovered, lost) = History::fork(6, changes.map(of_node));

    assert_eq!(recovered.repeat(&lost), ["sign alice out of the console", "enforce access control"]);
    assert_eq!(access::session_epoch(&recovered.state, ALICE).unwrap(), 2);
}

#[test]
fn a_replacement_of_the_access_settings_is_repeated_and_undoes_no_concurrent_one() {
    let replace = |mode, cut_off_limit_ms| {
        let old_mode = AccessMode::Open;
        access(AccessChange::ReplaceSettings { old_mode, old_cut_off_limit_ms: None, mode, cut_off_limit_ms })
    };
    let (mut recovered, mut lost) = History::fork(6, [replace(AccessMode::Open, Some(9))]);

    assert_eq!(lost.apply(replace(AccessMode::Rehearse, None)), Outcome::Refused(Refusal::RevisionChanged));
    assert_eq!(recovered.repeat(&lost).len(), 1);
    assert_eq!(access::settings(&recovered.state).unwrap().cut_off_limit_ms, Some(9));
}

fn logout(login: &str) -> Command {
    let change = AccessChange::RevokeLogin { principal: ALICE, login: login.to_owned() };
    Command::Access(Box::new(AccessCommand { author: Author::Node, by: String::new(), change }))
}

#[test]
fn a_logout_is_repeated_and_remembered_until_its_tokens_have_expired() {
    let (mut recovered, lost) = History::fork(6, [logout("a")]);
    assert_eq!(recovered.repeat(&lost), ["revoke a login of alice"]);

    for (login, is_first_revoked) in [("b", true), ("c", false)] {
        recovered.now_ms += 30 * 24 * 60 * 60 * 1_000;
        recovered.run([logout(login)]);

        assert!(access::is_login_revoked(&recovered.state, login).unwrap());
        assert_eq!(access::is_login_revoked(&recovered.state, "a").unwrap(), is_first_revoked);
    }
}

#[test]
fn a_wrong_rule_and_fewer_immutable_tags_are_not_repeated() {
    for (later, expected) in [(&[("pr-*", 1), ("*", 1)][..], 30), (&[("*", 1), ("pr-*", 60)], 60)] {
        let (mut recovered, lost) = History::fork(3, [rules(later, Some("v*"))]);
        recovered.repeat(&lost);
        let effective = Lifecycles::read(&recovered.state).unwrap().below(&prefix("team"));
        assert_eq!(effective.retention, expire(&[("pr-*", expected)]));
        assert_eq!(effective.immutable.unwrap().as_str(), "v*,stable");
    }
}

#[test]
fn a_later_change_of_the_same_subject_stays_but_revives_no_secret() {
    let (mut recovered, lost) = History::fork(3, [revoke_role(), revoke_secret()]);
    recovered.run([grant(CI, "team", Role::Writer, None), rotate()]);
    assert_eq!(recovered.repeat(&lost), ["revoke secret 1 of ci"]);
    let secrets = access::principal(&recovered.state, CI).unwrap().unwrap().secrets;
    assert_eq!(secrets.iter().map(|secret| secret.hash).collect::<Vec<_>>(), [[2; 32]]);
}

#[test]
fn a_purge_is_remembered_until_the_image_is_pushed_again() {
    let repo: portolan_oci::RepoName = "team".parse().unwrap();
    let delete = Command::DeleteManifest { repo: repo.clone(), digest: image(), grace_ms: 0, by: String::new() };
    let (recovered, mut lost) = History::fork(3, [delete]);
    let lacks = |lost: &History| lacking(&recovered.state, &unknown(&recovered.state, &lost.state).unwrap()).unwrap();
    assert_eq!(lacks(&lost), []);
    let place = ManifestPlace { repo: query::repo(&lost.state, &repo).unwrap().unwrap().id, digest: image() };
    lost.run([deletion(DeletionCommand::Forget {
        manifests: vec![place],
        tags: Vec::new(),
        pin_ms: 0,
        is_purge: true,
    })]);
    assert_eq!(lacks(&lost)[0].remedy, Remedy::Purge { repo, place, holds: Vec::new() });
    lost.run([push()]);
    assert_eq!(lacks(&lost), []);
}

#[test]
fn an_undone_decision_stays_until_it_is_repeated_or_dismissed() {
    let (mut restored, lost) = History::fork(3, [revoke_role(), revoke_secret()]);
    for row in unknown(&restored.state, &lost.state).unwrap() {
        restored.state.put(Family::Sys, row.decision.key(key::UNDONE), encode(&row));
    }
    for (command, left) in
        [(rotate(), 2), (revoke_role(), 1), (Command::Recovery(RecoveryCommand::DismissDecisions), 0)]
    {
        restored.run([command]);
        assert_eq!(undone(&restored.state, 9).unwrap().len(), left);
    }
}

#[test]
fn level_2_records_nothing_and_refuses_the_new_commands() {
    let (_, mut history) = History::fork(2, [revoke_secret(), hold()]);
    assert_eq!(history.state.scan(Family::Sys, key::DECISIONS, None, 1).unwrap(), []);
    let row = LifecycleRow { retention: Some(vec![RetentionRule::WholeImages]), ..LifecycleRow::default() };
    for command in [
        Command::Recovery(RecoveryCommand::EndWait),
        deletion(DeletionCommand::CollectPurged { blobs: Vec::new() }),
        deletion(DeletionCommand::SetLifecycle { prefix: prefix(""), row, expected: None }),
    ] {
        assert!(matches!(history.apply(command), Outcome::Refused(_)));
    }
}

#[test]
fn the_record_does_not_grow_with_outdated_decisions() {
    let mut history = History::new(3);
    for number in 0..1_000 {
        history.now_ms += DECISION_KEPT_MS / 50;
        history.run([grant(CI, &format!("p{number}"), Role::Reader, Some(history.now_ms + 1))]);
    }
    let rows = history.state.scan(Family::Sys, key::DECISIONS, None, 1_000).unwrap().len();
    assert!((50..100).contains(&rows), "{rows}");
}

#[test]
fn only_a_purge_collects_until_the_wait_after_a_recovery_ends() {
    let mut history = History::new(3);
    let collects = |history: &mut History| {
        !matches!(
            history.apply(deletion(DeletionCommand::Collect { blobs: Vec::new(), ends_audit: false })),
            Outcome::Refused(_)
        )
    };
    for awaited in [Some(NodeId(2)), None] {
        let row = RecoveryRow { at_ms: 1, awaited: awaited.into_iter().collect(), until_ms: 99 };
        history.state.put(Family::Sys, key::RECOVERY.to_vec(), encode(&row));
        assert!(!collects(&mut history));
        history.run([
            deletion(DeletionCommand::CollectPurged { blobs: Vec::new() }),
            Command::Recovery(RecoveryCommand::EndWait),
        ]);
        assert_eq!(collects(&mut history), awaited.is_none());
    }
}

#[test]
fn single_backups_neither_end_nor_displace_an_interval() {
    let record = |target: String, every_ms| Command::Recovery(RecoveryCommand::RecordBackup { target, every_ms });
    let (_, mut history) = History::fork(3, [record("0".to_owned(), Some(5))]);
    history.run((0..2 * BACKUP_TARGETS).map(|number| record(number.to_string(), None)));
    let rows = recovery::backups(&history.state).unwrap();
    assert_eq!(history.state.scan(Family::Sys, key::BACKUPS, None, 99).unwrap().len(), BACKUP_TARGETS);
    assert_eq!((rows[0].target.as_str(), rows[0].every_ms), ("0", Some(5)));
}

#[test]
fn quarantines_stricter_gates_and_removed_signers_are_repeated() {
    let change = |change| Command::Gate(Box::new(GateCommand { change, expected: None, by: String::new() }));
    let name = |name: &str| SignerName { prefix: prefix("team"), name: name.to_owned() };
    let signer =
        |at, key: &str| GateChange::SetSigner { name: name(at), trust: SignerTrust::Key(key.to_owned()), root: None };
    let gate = |at, signers: &[&str], rehearses| {
        let requirements =
            vec![GateRequirement { predicate_type: None, signers: signers.iter().copied().map(name).collect() }];
        GateChange::SetGate(GateRow { prefix: prefix(at), requirements, rehearses, ..GateRow::default() })
    };
    let (repo, text) = ("team/app".parse().unwrap(), String::new);
    let row = QuarantineRow {
        prefix: prefix("team"),
        repo,
        image: image(),
        platforms: Vec::new(),
        reason: text(),
        by: text(),
        at_ms: 0,
    };
    let lift = GateChange::Lift { prefix: prefix("team"), image: image() };
    // The start of the text, and whether only an operator can repeat it.
    for (changes, expected) in [
        (vec![GateChange::RemoveSigner(name("a"))], Some(("remove the signer team a", false))),
        (vec![signer("a", "new key")], Some(("replace the signer team a", true))),
        (vec![signer("c", "key")], None),
        (vec![gate("team", &["a"], false)], Some(("set the gate team", false))),
        (vec![gate("team/app", &["c"], false)], Some(("set the gate team/app", false))),
        (vec![gate("team", &["a", "c"], false)], Some(("set the gate team", true))),
        (vec![gate("team", &["a", "b", "c"], false), gate("team/app", &["a"], true)], None),
        (vec![GateChange::RemoveGate(prefix("team"))], None),
        (vec![GateChange::Quarantine(row.clone())], Some(("quarantine sha256:", false))),
        (vec![GateChange::Quarantine(row), lift], None),
    ] {
        let mut lost = History::new(3);
        lost.run([signer("a", "key"), gate("team", &["a", "b"], false)].map(change));
        let mut recovered = History { index: INDEX_GAP, ..lost.clone() };
        lost.run(changes.iter().cloned().map(change));
        let texts = recovered.repeat(&lost);
        assert_eq!(texts.len(), usize::from(expected.is_some()), "{changes:?}: {texts:?}");
        assert!(expected.is_none_or(|(start, _)| texts[0].starts_with(start)), "{texts:?}");
        let is_left = !recovered.repeat(&lost).is_empty();
        assert_eq!(is_left, expected.is_some_and(|(_, is_manual)| is_manual), "{changes:?}");
    }
}

#[test]
fn tokens_stay_revoked_if_a_recovery_loses_both_the_disabling_and_the_enabling() {
    let switch = |is_enabled| access(AccessChange::SetEnabled { principal: ALICE, is_enabled, is_from_file: false });
    let epoch = |history: &History| access::principal(&history.state, ALICE).unwrap().unwrap().epoch;
    let mut lost = History::new(5);
    let mut recovered = History { index: INDEX_GAP, ..lost.clone() };
    lost.run([false, true].map(switch));

    assert_eq!(recovered.repeat(&lost), ["revoke the tokens of alice"]);
    assert_eq!(epoch(&recovered), epoch(&lost));
}

#[test]
fn a_removed_downstream_stays_removed_and_narrower_selections_are_named() {
    let name = |name: &str| DownstreamName { prefix: prefix("team"), name: name.to_owned() };
    let downstream = |which: &str, tags: Option<&str>| {
        let tags = tags.map(|tags| TagPattern::parse(tags).unwrap());
        let row = Box::new(DownstreamRow { name: name(which), tags, ..DownstreamRow::default() });
        Command::Downstream(Box::new(DownstreamCommand::Set { row, credentials: None, expected: None }))
    };
    let cache = |only: &[&str]| {
        let only = only.iter().map(|glob| (*glob).to_owned()).collect();
        let row = Box::new(UpstreamRow { prefix: prefix("hub"), only, ..UpstreamRow::default() });
        let change = UpstreamChange::Set { row, credentials: None, expected: None, respects_residency: false };
        Command::Upstream { prefix: prefix("hub"), change: Box::new(change) }
    };
    let expected = [
        r#"narrow the downstream "customer" of "team""#,
        r#"remove the downstream "former" of "team""#,
        "narrow the upstream of hub",
    ];

    for (level, lacking) in [(5, &[][..]), (6, &expected[..])] {
        let mut lost = History::new(level);
        lost.run([downstream("customer", None), downstream("former", None), downstream("all", Some("v*")), cache(&[])]);
        let mut recovered = History { index: INDEX_GAP, ..lost.clone() };
        lost.run([
            downstream("customer", Some("v*")),
            Command::Downstream(Box::new(DownstreamCommand::Remove(name("former")))),
            downstream("all", None),
            cache(&["library/*"]),
        ]);

        assert_eq!(recovered.repeat(&lost), lacking, "level {level}");
        assert_eq!(downstreams(&recovered.state).unwrap().len(), if level == 6 { 2 } else { 3 });

        recovered.run([downstream("customer", Some("v*")), cache(&["library/*"])]);
        assert_eq!(recovered.repeat(&lost), [""; 0], "the operator has repeated the rest");
    }
}
