//! Tests of join tokens, of the nodes that they admit, and of the keys of nodes.

use super::world::{World, boot, listed};
use portolan_meta::codec::{decode, encode};
use portolan_meta::command::{Admission, Command, JoinCommand, ListedMember, MembershipCommand, NodeBoot};
use portolan_meta::family::Family;
use portolan_meta::id::NodeId;
use portolan_meta::key;
use portolan_meta::limits;
use portolan_meta::membership::{
    follow_up_of_admissions, member, members, node_key, node_keys, removed_nodes, replacements, token, tokens,
};
use portolan_meta::outcome::{JoinRefusal, MembershipRefusal, NodeConflict, Outcome, Refusal};
use portolan_meta::row::{
    MemberIntent, MemberRow, NodeKeyRow, NodeRole, NodeState, ReplacementRow, TokenRow, VotePreference,
};

/// The first id above those of static lists.
const FIRST: u64 = limits::NODES as u64 + 1;
const SECRET_HASH: [u8; 32] = [7; 32];

/// A token for one node, without conditions.
pub(super) fn any_node() -> TokenRow {
    TokenRow {
        secret_hash: SECRET_HASH,
        region: None,
        role: NodeRole::Full,
        names: None,
        replaces: None,
        live: false,
        uses_left: 1,
        ends_ms: u64::MAX,
        created_ms: 0,
        created_by: "operator".to_owned(),
    }
}

fn create(id: &str, row: TokenRow) -> JoinCommand {
    JoinCommand::CreateToken { id: id.to_owned(), row }
}

/// A state at level 2 with the token `one`.
fn world_with(row: TokenRow) -> World {
    let mut world = World::at_level_2();
    assert_eq!(run(&mut world, create("one", row)), Outcome::Done);
    world
}

fn run(world: &mut World, command: JoinCommand) -> Outcome {
    world.run(1, Command::Join(command))
}

/// A node that joins with the token `one`.
pub(super) fn newcomer(name: &str, key: u8) -> Admission {
    Admission {
        token: "one".to_owned(),
        secret_hash: SECRET_HASH,
        key: [key; 32],
        name: name.to_owned(),
        region: "eu".to_owned(),
        zone: "a".to_owned(),
        role: NodeRole::Full,
        peer: format!("{name}:7000"),
    }
}

fn admit(world: &mut World, name: &str, key: u8) -> Outcome {
    run(world, JoinCommand::AdmitNode(Box::new(newcomer(name, key))))
}

fn admitted(node: u64) -> Outcome {
    Outcome::Admitted { node: NodeId(node) }
}

fn refused(refusal: JoinRefusal) -> Outcome {
    Outcome::Refused(Refusal::Join(refusal))
}

fn remove(world: &mut World, node: u64) -> Outcome {
    world.change_members(MembershipCommand::RemoveMember { node: NodeId(node) })
}

fn row_of(world: &World, node: u64) -> MemberRow {
    member(&world.state, NodeId(node)).unwrap().unwrap()
}

/// The next change of the leader, if only `steady` has answered for long enough.
fn follow_up(world: &World, steady: u64) -> Option<MembershipCommand> {
    let members = members(&world.state).unwrap();
    follow_up_of_admissions(&world.state, &members, |id| id == NodeId(steady)).unwrap()
}

#[test]
fn below_level_2_no_node_can_join() {
    let mut world = World::new();
    let commands = [
        create("one", any_node()),
        JoinCommand::RemoveToken { id: "one".to_owned() },
        JoinCommand::AdmitNode(Box::new(newcomer("eu4", 4))),
        JoinCommand::RecordKey { key: [1; 32] },
    ];
    for command in commands {
        assert_eq!(run(&mut world, command), Outcome::Refused(Refusal::LevelTooLow { required: 2, now: 1 }));
    }
    world.check();
}

#[test]
fn a_token_admits_as_many_nodes_as_it_has_uses() {
    let mut world = world_with(TokenRow { uses_left: 2, ..any_node() });
    // A node that has lost the answer asks again, and does not use the token a second time.
    for (name, key, node) in [("eu4", 4, FIRST), ("eu4", 4, FIRST), ("eu5", 5, FIRST + 1), ("eu4", 4, FIRST)] {
        assert_eq!(admit(&mut world, name, key), admitted(node));
        world.check();
    }
    assert_eq!(admit(&mut world, "eu6", 6), refused(JoinRefusal::TokenUsedUp("one".to_owned())));
    let row = MemberRow {
        name: "eu4".to_owned(),
        region: "eu".to_owned(),
        zone: "a".to_owned(),
        role: NodeRole::Full,
        peer: "eu4:7000".to_owned(),
        intent: MemberIntent::Member,
        vote: VotePreference::Auto,
        changed_ms: 1_000,
        changed_by: "operator".to_owned(),
    };
    assert_eq!(row_of(&world, FIRST), row);
    let key = |key| NodeKeyRow { fingerprint: [key; 32], token: "one".to_owned() };
    assert_eq!(node_keys(&world.state).unwrap(), [(NodeId(FIRST), key(4)), (NodeId(FIRST + 1), key(5))]);
    let unknown = || refused(JoinRefusal::UnknownToken("one".to_owned()));
    for expected in [Outcome::Done, unknown()] {
        assert_eq!(run(&mut world, JoinCommand::RemoveToken { id: "one".to_owned() }), expected);
    }
    assert_eq!(admit(&mut world, "eu6", 6), unknown());
    assert_eq!(admit(&mut world, "eu4", 4), admitted(FIRST));
}

#[test]
fn a_node_that_the_token_or_the_members_do_not_permit_is_refused() {
    let text = str::to_owned;
    let (one, node_2) = (text("one"), Some(NodeId(2)));
    let cases = [
        (TokenRow { secret_hash: [8; 32], ..any_node() }, "eu4", JoinRefusal::WrongSecret(one.clone())),
        (TokenRow { ends_ms: 1_000, ..any_node() }, "eu4", JoinRefusal::TokenEnded(one.clone())),
        (TokenRow { uses_left: 0, ..any_node() }, "eu4", JoinRefusal::TokenUsedUp(one)),
        (
            TokenRow { region: Some(text("us")), ..any_node() },
            "eu4",
            JoinRefusal::RegionMismatch { region: text("eu"), required: text("us") },
        ),
        (
            TokenRow { names: Some(text("us*")), ..any_node() },
            "eu4",
            JoinRefusal::NameMismatch { name: text("eu4"), pattern: text("us*") },
        ),
        (
            TokenRow { role: NodeRole::Edge, ..any_node() },
            "eu4",
            JoinRefusal::RoleMismatch { role: NodeRole::Full, required: NodeRole::Edge },
        ),
        (any_node(), "node-1", JoinRefusal::NameInUse(text("node-1"))),
        (TokenRow { replaces: node_2, ..any_node() }, "node-2", JoinRefusal::ReplacedNodeAnswers(text("node-2"))),
        (TokenRow { replaces: node_2, live: true, ..any_node() }, "node-1", JoinRefusal::NameInUse(text("node-1"))),
    ];
    for (row, name, refusal) in cases {
        let mut world = world_with(row);
        assert_eq!(admit(&mut world, name, 4), refused(refusal));
        assert_eq!(members(&world.state).unwrap().len(), 3);
    }
    let mut world = world_with(any_node());
    for id in 4..FIRST {
        let row = MemberRow { name: format!("m{id}"), ..row_of(&world, 1) };
        world.state.put(Family::Sys, key::member(NodeId(id)), encode(&row));
    }
    assert_eq!(admit(&mut world, "eu4", 4), refused(JoinRefusal::TooManyMembers));
}

#[test]
fn a_token_can_be_created_twice_but_not_renewed() {
    let mut world = world_with(any_node());
    assert_eq!(admit(&mut world, "eu4", 4), admitted(FIRST));
    assert_eq!(run(&mut world, create("one", any_node())), Outcome::Done);
    let row = token(&world.state, "one").unwrap().unwrap();
    assert_eq!((row.uses_left, row.created_ms), (0, 1_000));
    let other = TokenRow { secret_hash: [8; 32], ..any_node() };
    assert_eq!(run(&mut world, create("one", other)), refused(JoinRefusal::TokenExists("one".to_owned())));
}

#[test]
fn a_new_token_removes_those_that_have_ended() {
    let mut world = World::at_level_2();
    let row = TokenRow { ends_ms: 5_000, ..any_node() };
    for number in 0..limits::TOKENS {
        world.state.put(Family::Sys, key::token(&format!("t{number}")), encode(&row));
    }
    let outcome = run(&mut world, create("new", any_node()));
    assert_eq!(outcome, Outcome::Refused(Refusal::TooMany { what: "join tokens".to_owned(), limit: limits::TOKENS }));
    world.now_ms = 5_000;
    assert_eq!(run(&mut world, create("new", any_node())), Outcome::Done);
    let ids: Vec<String> = tokens(&world.state).unwrap().into_iter().map(|(id, _)| id).collect();
    assert_eq!(ids, ["new"]);
}

#[test]
fn only_admitted_nodes_can_start_above_the_list_positions() {
    let mut world = world_with(any_node());
    let start = Command::NodeBoot(boot(FIRST, "eu", 1));
    let not_admitted = Outcome::Refused(Refusal::NodeIdentity(NodeConflict::NotAdmitted));
    assert_eq!(world.run(FIRST, start.clone()), not_admitted);
    assert_eq!(admit(&mut world, "eu4", 4), admitted(FIRST));
    assert_eq!(world.run(FIRST, start), Outcome::Done);
    world.check();
    // The name of a node that has not started yet is reserved as well.
    let mut world = world_with(any_node());
    assert_eq!(admit(&mut world, "node-4", 4), admitted(FIRST));
    let name_taken = Outcome::Refused(Refusal::NodeIdentity(NodeConflict::NameTaken));
    assert_eq!(world.run(4, Command::NodeBoot(boot(4, "eu", 1))), name_taken);
}

#[test]
fn a_node_cannot_start_with_another_region_or_role_than_it_was_admitted_with() {
    let mut world = world_with(any_node());
    assert_eq!(admit(&mut world, "eu4", 4), admitted(FIRST));
    let list = MembershipCommand::AdmitMembers { members: vec![listed(FIRST, "us")] };
    assert_eq!(world.change_members(list), Outcome::Done);
    let witness = |node, region| NodeBoot { role: NodeRole::Witness, ..boot(node, region, 1) };
    for start in [boot(FIRST, "us", 1), witness(FIRST, "eu")] {
        let conflict = NodeConflict::NotAsAdmitted {
            region: start.region.clone(),
            role: start.role,
            admitted_region: "eu".to_owned(),
            admitted_role: NodeRole::Full,
        };
        let outcome = world.run(FIRST, Command::NodeBoot(start));
        assert_eq!(outcome, Outcome::Refused(Refusal::NodeIdentity(conflict)));
    }
    // The node may have another name, zone and address than at its admission.
    assert_eq!(world.run(FIRST, Command::NodeBoot(boot(FIRST, "eu", 1))), Outcome::Done);
    assert_eq!(world.run(4, Command::NodeBoot(witness(4, "eu"))), Outcome::Done, "node 4 is in a static list");
    assert_eq!(world.run(4, Command::NodeBoot(boot(4, "us", 2))), Outcome::Done);
    world.check();
}

#[test]
fn a_node_that_joins_again_may_correct_its_region_if_the_token_permits_that() {
    let mismatch = JoinRefusal::RegionMismatch { region: "us".to_owned(), required: "eu".to_owned() };
    for (region, outcome, expected) in [(None, admitted(FIRST), "us"), (Some("eu"), refused(mismatch), "eu")] {
        let mut world = world_with(TokenRow { region: region.map(str::to_owned), ..any_node() });
        assert_eq!(admit(&mut world, "node-4", 4), admitted(FIRST));
        let again = Admission { region: "us".to_owned(), ..newcomer("node-4", 4) };
        assert_eq!(run(&mut world, JoinCommand::AdmitNode(Box::new(again))), outcome);
        assert_eq!(row_of(&world, FIRST).region, expected);
    }
}

#[test]
fn ids_and_keys_of_removed_nodes_are_never_used_again() {
    let mut world = world_with(TokenRow { uses_left: 2, ..any_node() });
    assert_eq!(admit(&mut world, "eu4", 4), admitted(FIRST));
    assert_eq!(world.set_intent(FIRST, MemberIntent::Removing), Outcome::Done);
    assert_eq!(remove(&mut world, FIRST), Outcome::Done);
    world.check();
    assert_eq!(node_key(&world.state, NodeId(FIRST)).unwrap(), None);
    let removed: Vec<u64> = removed_nodes(&world.state).unwrap().iter().map(|(id, _)| id.0).collect();
    assert_eq!(removed, [FIRST]);
    let (node, by) = (NodeId(FIRST), "operator".to_owned());
    assert_eq!(admit(&mut world, "eu4", 4), refused(JoinRefusal::RemovedKey { node, by }));
    assert_eq!(admit(&mut world, "eu4", 5), admitted(FIRST + 1));
    world.check();
}

#[test]
fn a_node_that_does_not_start_within_a_day_is_removed() {
    let mut world = world_with(TokenRow { uses_left: 3, ..any_node() });
    for (name, key) in [("late", 4), ("started", 5), ("moved", 6)] {
        admit(&mut world, name, key);
    }
    assert_eq!(world.run(FIRST + 1, Command::NodeBoot(boot(FIRST + 1, "eu", 1))), Outcome::Done);
    world.now_ms += limits::ADMISSION_MS - 1;
    // A node that joins again may have another address, and gets another day.
    let moved = Admission { peer: "other:7000".to_owned(), ..newcomer("moved", 6) };
    assert_eq!(run(&mut world, JoinCommand::AdmitNode(Box::new(moved))), admitted(FIRST + 2));
    assert_eq!(row_of(&world, FIRST + 2).peer, "other:7000");
    let not_removing = Outcome::Refused(Refusal::Membership(MembershipRefusal::NotRemoving));
    assert_eq!(remove(&mut world, FIRST), not_removing);
    assert_eq!(follow_up(&world, 0), None);
    world.now_ms += 1;
    world.set_state(1, NodeState::Up);
    assert_eq!(follow_up(&world, 0), Some(MembershipCommand::RemoveMember { node: NodeId(FIRST) }));
    for (node, expected) in [(FIRST, Outcome::Done), (FIRST + 1, not_removing.clone()), (FIRST + 2, not_removing)] {
        assert_eq!(remove(&mut world, node), expected, "node {node}");
    }
    assert_eq!(follow_up(&world, 0), None);
    let removed = removed_nodes(&world.state).unwrap();
    assert!(removed[0].1.by.starts_with("the leader"), "{removed:?}");
    world.check();
}

#[test]
fn a_silent_node_is_written_off_when_its_replacement_joins() {
    let mut world = world_with(TokenRow { replaces: Some(NodeId(2)), ..any_node() });
    world.set_state(2, NodeState::Down);
    assert_eq!(admit(&mut world, "node-2", 4), admitted(FIRST));
    world.check();
    let old = row_of(&world, 2);
    assert_eq!(
        (old.name.as_str(), old.intent, old.changed_by.as_str()),
        ("node-2-replaced-2", MemberIntent::Lost, "operator")
    );
    assert_eq!(row_of(&world, FIRST).name, "node-2");
    // The old machine still has its old name in its configuration. It gets the name back if its replacement is gone.
    assert_eq!(world.run(2, Command::NodeBoot(boot(2, "us", 2))), Outcome::Done);
    assert_eq!(row_of(&world, 2).name, "node-2-replaced-2");
    world.check();
    assert_eq!(world.set_intent(FIRST, MemberIntent::Lost), Outcome::Done);
    assert_eq!(remove(&mut world, FIRST), Outcome::Done);
    assert_eq!(world.run(2, Command::NodeBoot(boot(2, "us", 3))), Outcome::Done);
    assert_eq!(row_of(&world, 2).name, "node-2");
    world.check();
}

#[test]
fn a_node_that_may_answer_leaves_as_soon_as_its_replacement_is_up() {
    let mut world = world_with(TokenRow { replaces: Some(NodeId(2)), live: true, ..any_node() });
    // It restarts just now, and must not lose its copies.
    world.set_state(2, NodeState::Down);
    assert_eq!(admit(&mut world, "node-2", 4), admitted(FIRST));
    world.check();
    assert_eq!(row_of(&world, 2).intent, MemberIntent::Member);
    assert_eq!(follow_up(&world, 2), None);
    let (node, intent, by) = (NodeId(2), MemberIntent::Removing, "operator".to_owned());
    let removal = MembershipCommand::SetIntent { node, intent, by };
    assert_eq!(follow_up(&world, FIRST), Some(removal.clone()));
    assert_eq!(world.change_members(removal), Outcome::Done);
    assert!(replacements(&world.state).unwrap().is_empty());
    // An operator can still cancel the removal.
    assert_eq!(world.set_intent(2, MemberIntent::Member), Outcome::Done);
    assert_eq!(follow_up(&world, FIRST), None);
    world.check();
}

#[test]
fn a_listed_member_that_loses_its_name_waits_for_no_replacement() {
    let mut world = world_with(TokenRow { replaces: Some(NodeId(4)), live: true, ..any_node() });
    // The list had node-5 at position 4, until another node was inserted there.
    let moved = ListedMember { name: "node-5".to_owned(), ..listed(4, "eu") };
    assert_eq!(world.change_members(MembershipCommand::AdmitMembers { members: vec![moved] }), Outcome::Done);
    assert_eq!(admit(&mut world, "eu4", 4), admitted(FIRST));
    assert_eq!(replacements(&world.state).unwrap().len(), 1);
    assert_eq!(world.run(5, Command::NodeBoot(boot(5, "eu", 1))), Outcome::Done);
    assert_eq!(follow_up(&world, FIRST), None, "the leader would repeat a refused command for ever");
    world.check();
}

#[test]
fn a_node_has_one_key_for_life() {
    let mut world = world_with(any_node());
    let record =
        |world: &mut World, node, key| world.run(node, Command::Join(JoinCommand::RecordKey { key: [key; 32] }));
    let cases = [
        (9, 1, Outcome::Refused(Refusal::UnknownNode)),
        (1, 1, Outcome::Done),
        (1, 1, Outcome::Done),
        (1, 2, refused(JoinRefusal::OtherKey(NodeId(1)))),
        (2, 1, refused(JoinRefusal::KeyInUse(NodeId(1)))),
    ];
    for (node, key, expected) in cases {
        assert_eq!(record(&mut world, node, key), expected, "key {key} of node {node}");
        world.check();
    }
    // A machine that has lost everything but its key is not that node any more.
    assert_eq!(admit(&mut world, "eu4", 1), refused(JoinRefusal::KeyInUse(NodeId(1))));
}

#[test]
fn rows_have_a_compact_stored_form() {
    let row = TokenRow {
        region: Some("eu".to_owned()),
        replaces: Some(NodeId(2)),
        live: true,
        ends_ms: 5,
        created_ms: 4,
        created_by: "a".to_owned(),
        ..any_node()
    };
    let stored = [
        &b"\x8a\xabsecret_hash\xc4\x20"[..],
        &SECRET_HASH[..],
        &b"\xa6region\xa2eu\xa4role\xa4full\xa5names\xc0\xa8replaces\x02\xa4live\xc3\xa9uses_left\x01"[..],
        &b"\xa7ends_ms\x05\xaacreated_ms\x04\xaacreated_by\xa1a"[..],
    ];
    assert_eq!(encode(&row), stored.concat());
    let row = NodeKeyRow { fingerprint: [3; 32], token: "t1".to_owned() };
    let stored = |length: u8| {
        let fingerprint = vec![3_u8; usize::from(length)];
        [&b"\x82\xabfingerprint\xc4"[..], &[length], &fingerprint, &b"\xa5token\xa2t1"[..]].concat()
    };
    assert_eq!(encode(&row), stored(32));
    assert_eq!(decode::<NodeKeyRow>(Family::Sys, b"", &stored(32)).unwrap(), row);
    let error = decode::<NodeKeyRow>(Family::Sys, b"", &stored(31)).unwrap_err().to_string();
    assert!(error.contains("32 bytes"), "{error}");
    let row = ReplacementRow { node: NodeId(7), by: "a".to_owned() };
    assert_eq!(encode(&row), b"\x82\xa4node\x07\xa2by\xa1a");
}
