//! Tests of members, and of what operators have requested for them.

use super::world::{World, boot, digest, image, listed};
use portolan_meta::command::{Command, MembershipCommand, NodeBoot};
use portolan_meta::id::{NodeId, StoreId};
use portolan_meta::limits;
use portolan_meta::membership::{admissible_members, member, members, voter_settings};
use portolan_meta::outcome::{MembershipRefusal, NodeConflict, Outcome, Refusal};
use portolan_meta::placement::{Topology, default_ack, desired_placement, durability};
use portolan_meta::query;
use portolan_meta::row::{MemberIntent, NodeRole, NodeState, VotePreference, VoterSettingsRow};

fn admit(members: &[(u64, &str)]) -> MembershipCommand {
    MembershipCommand::AdmitMembers { members: members.iter().map(|(id, region)| listed(*id, region)).collect() }
}

fn set_vote(node: u64, vote: VotePreference) -> MembershipCommand {
    MembershipCommand::SetVotePreference { node: NodeId(node), vote, by: "operator".to_owned() }
}

fn refused(refusal: MembershipRefusal) -> Outcome {
    Outcome::Refused(Refusal::Membership(refusal))
}

fn set_voters(settings: VoterSettingsRow, expected: Option<VoterSettingsRow>) -> MembershipCommand {
    MembershipCommand::SetVoterSettings { settings, expected }
}

/// Ids and regions of all members.
fn regions(world: &World) -> Vec<(u64, String)> {
    members(&world.state).unwrap().into_iter().map(|(id, row)| (id.0, row.region)).collect()
}

#[test]
fn below_level_2_no_member_can_change() {
    let mut world = World::new();
    let commands = [
        admit(&[(4, "eu")]),
        MembershipCommand::SetIntent { node: NodeId(1), intent: MemberIntent::Draining, by: String::new() },
        set_vote(1, VotePreference::Never),
        set_voters(VoterSettingsRow::default(), None),
        MembershipCommand::ForgetCopies { store: StoreId(1), digests: Vec::new() },
        MembershipCommand::RemoveMember { node: NodeId(2) },
    ];
    for command in commands {
        let outcome = world.change_members(command);
        assert_eq!(outcome, Outcome::Refused(Refusal::LevelTooLow { required: 2, now: 1 }));
    }
    world.check();
}

#[test]
fn every_node_is_a_member_from_level_2_on() {
    let expected = [(1, "eu".to_owned()), (2, "us".to_owned()), (3, "ap".to_owned())];
    let upgraded = World::at_level_2();
    upgraded.check();
    assert_eq!(regions(&upgraded), expected);
    // In a new cluster, nodes may start before the first one has committed the level.
    let mut new = World::new();
    assert_eq!(new.run(1, Command::InitCluster { cluster_id: "one".to_owned(), epoch: 0, level: 2 }), Outcome::Done);
    new.check();
    assert_eq!(regions(&new), expected);
}

#[test]
fn a_listed_node_is_a_member_before_its_first_start() {
    let mut world = World::at_level_2();
    let list = [listed(1, "moved"), listed(4, "eu"), listed(0, "eu"), listed(limits::NODES as u64 + 1, "eu")];
    assert_eq!(admissible_members(&world.state, &list).unwrap(), [listed(4, "eu")]);
    for _ in 0..2 {
        assert_eq!(world.change_members(MembershipCommand::AdmitMembers { members: list.to_vec() }), Outcome::Done);
        world.check();
        let expected = [(1, "eu"), (2, "us"), (3, "ap"), (4, "eu")].map(|(id, region)| (id, region.to_owned()));
        assert_eq!(regions(&world), expected);
        assert_eq!(admissible_members(&world.state, &list).unwrap(), []);
    }
    // Its entry may be corrected until it starts. From then on the node itself reports its address.
    world.change_members(admit(&[(4, "us")]));
    assert_eq!(member(&world.state, NodeId(4)).unwrap().unwrap().region, "us");
    world.set_intent(4, MemberIntent::Draining);
    world.run(4, Command::NodeBoot(boot(4, "ap", 1)));
    world.change_members(admit(&[(4, "eu")]));
    let row = member(&world.state, NodeId(4)).unwrap().unwrap();
    assert_eq!((row.region.as_str(), row.intent), ("ap", MemberIntent::Draining));
    let many = vec![listed(5, "eu"); limits::MEMBERS_PER_ADMISSION + 1];
    let outcome = world.change_members(MembershipCommand::AdmitMembers { members: many });
    assert!(matches!(outcome, Outcome::Refused(Refusal::TooMany { .. })), "{outcome:?}");
}

#[test]
fn names_of_members_are_unique() {
    let mut world = World::at_level_2();
    let mut same_name = listed(4, "eu");
    same_name.name = "node-1".to_owned();
    world.change_members(MembershipCommand::AdmitMembers { members: vec![same_name] });
    assert_eq!(member(&world.state, NodeId(4)).unwrap(), None);
    // The list had node-5 at position 4, until another node was inserted there.
    let mut listed_before = listed(4, "eu");
    listed_before.name = "node-5".to_owned();
    world.change_members(MembershipCommand::AdmitMembers { members: vec![listed_before] });
    assert_eq!(world.run(5, Command::NodeBoot(boot(5, "eu", 1))), Outcome::Done);
    assert_eq!(member(&world.state, NodeId(4)).unwrap(), None);
    world.change_members(admit(&[(4, "eu"), (5, "eu")]));
    assert_eq!(member(&world.state, NodeId(4)).unwrap().unwrap().name, "node-4");
    world.check();
}

#[test]
fn a_node_beyond_the_last_list_position_cannot_start() {
    let mut world = World::at_level_2();
    let last = limits::NODES as u64;
    assert_eq!(world.run(last, Command::NodeBoot(boot(last, "eu", 1))), Outcome::Done);
    let outcome = world.run(last + 1, Command::NodeBoot(boot(last + 1, "eu", 1)));
    assert_eq!(outcome, Outcome::Refused(Refusal::NodeIdentity(NodeConflict::NotAdmitted)));
}

#[test]
fn an_intent_stays_until_an_operator_changes_it() {
    let mut world = World::at_level_2();
    world.now_ms = 5_000;
    assert_eq!(world.set_intent(9, MemberIntent::Draining), Outcome::Refused(Refusal::UnknownNode));
    assert_eq!(world.set_intent(2, MemberIntent::Removing), Outcome::Done);
    world.now_ms = 6_000;
    assert_eq!(world.set_intent(2, MemberIntent::Removing), Outcome::Done);
    world.run(2, Command::NodeBoot(boot(2, "us", 2)));
    let row = member(&world.state, NodeId(2)).unwrap().unwrap();
    assert_eq!((row.intent, row.changed_ms, row.changed_by.as_str()), (MemberIntent::Removing, 5_000, "operator"));
    assert_eq!(world.set_intent(2, MemberIntent::Member), Outcome::Done);
    assert_eq!(member(&world.state, NodeId(2)).unwrap().unwrap().changed_ms, 6_000);
}

#[test]
fn only_a_silent_node_can_be_lost() {
    let mut world = World::at_level_2();
    assert_eq!(world.set_intent(2, MemberIntent::Lost), refused(MembershipRefusal::NodeAnswers));
    world.set_state(2, NodeState::Down);
    assert_eq!(world.set_intent(2, MemberIntent::Lost), Outcome::Done);
    world.change_members(admit(&[(4, "eu")]));
    assert_eq!(world.set_intent(4, MemberIntent::Lost), Outcome::Done, "node 4 has never started");
}

#[test]
fn a_leaving_member_cannot_be_promoted() {
    let mut world = World::at_level_2();
    assert_eq!(world.change_members(set_vote(9, VotePreference::Always)), Outcome::Refused(Refusal::UnknownNode));
    assert_eq!(world.change_members(set_vote(2, VotePreference::Always)), Outcome::Done);
    assert_eq!(member(&world.state, NodeId(2)).unwrap().unwrap().vote, VotePreference::Always);
    assert_eq!(world.change_members(set_vote(2, VotePreference::Auto)), Outcome::Done);
    assert_eq!(member(&world.state, NodeId(2)).unwrap().unwrap().vote, VotePreference::Auto);
    world.change_members(set_vote(2, VotePreference::Always));
    world.set_intent(2, MemberIntent::Draining);
    assert_eq!(world.change_members(set_vote(2, VotePreference::Always)), Outcome::Done, "nothing changes");
    assert_eq!(world.change_members(set_vote(2, VotePreference::Never)), refused(MembershipRefusal::Leaving));
}

#[test]
fn the_number_of_voters_must_be_odd() {
    let mut world = World::at_level_2();
    let settings = |count| VoterSettingsRow { is_manual: true, count: Some(count), preferred_regions: Vec::new() };
    let even = world.change_members(set_voters(settings(4), None));
    assert_eq!(even, refused(MembershipRefusal::EvenVoters(4)));
    assert_eq!(voter_settings(&world.state).unwrap(), VoterSettingsRow::default());
    assert_eq!(world.change_members(set_voters(settings(5), None)), Outcome::Done);
    assert_eq!(voter_settings(&world.state).unwrap(), settings(5));
    let many = VoterSettingsRow { preferred_regions: vec![String::new(); 65], ..settings(5) };
    let outcome = world.change_members(set_voters(many, None));
    assert!(matches!(outcome, Outcome::Refused(Refusal::TooMany { .. })), "{outcome:?}");
}

#[test]
fn settings_that_have_changed_since_the_client_read_them_stay() {
    let mut world = World::at_level_2();
    let settings = |count| VoterSettingsRow { count: Some(count), ..VoterSettingsRow::default() };
    let before = || Some(VoterSettingsRow::default());
    assert_eq!(world.change_members(set_voters(settings(3), before())), Outcome::Done);
    assert_eq!(world.change_members(set_voters(settings(5), before())), refused(MembershipRefusal::SettingsChanged));
    assert_eq!(voter_settings(&world.state).unwrap(), settings(3));
    assert_eq!(world.change_members(set_voters(settings(5), Some(settings(3)))), Outcome::Done);
}

#[test]
fn placement_combines_the_intent_with_the_state_of_a_node() {
    let cases = [
        (MemberIntent::Member, NodeState::Up, NodeState::Up),
        (MemberIntent::Member, NodeState::Down, NodeState::Down),
        (MemberIntent::Draining, NodeState::Up, NodeState::Draining),
        (MemberIntent::Draining, NodeState::Down, NodeState::Out),
        (MemberIntent::Removing, NodeState::Up, NodeState::Draining),
        (MemberIntent::Removing, NodeState::Out, NodeState::Out),
        (MemberIntent::Lost, NodeState::Down, NodeState::Out),
    ];
    for (intent, committed, effective) in cases {
        let mut world = World::at_level_2();
        world.upload(1, "app", "layer");
        world.set_state(2, committed);
        assert_eq!(world.set_intent(2, intent), Outcome::Done);
        let topology = Topology::read(&world.state).unwrap();
        assert_eq!(topology.node(NodeId(2)).unwrap().state, effective, "{intent:?} {committed:?}");
        assert_eq!(query::node(&world.state, NodeId(2)).unwrap().unwrap().state, committed);
        let targets = desired_placement(&world.state, &topology, &digest("layer")).unwrap().targets;
        assert_eq!(targets.contains(&StoreId(2)), intent == MemberIntent::Member, "{intent:?} {committed:?}");
    }
}

#[test]
fn copies_on_a_node_that_has_become_an_edge_node_do_not_count_for_a_push() {
    let mut world = World::at_level_2();
    world.upload(2, "app", "layer");
    world.run(2, Command::NodeBoot(NodeBoot { role: NodeRole::Edge, ..boot(2, "us", 2) }));
    let outcome = world.put(image("manifest", &["layer"], &[]));
    assert_eq!(outcome, Outcome::Refused(Refusal::NotYetDurable(vec![digest("layer")])));
    world.upload(1, "app", "layer");
    world.put_ok(image("manifest", &["layer"], &[]));
    world.check();
}

#[test]
fn copies_on_a_draining_node_do_not_count_for_a_push() {
    let mut world = World::at_level_2();
    assert_eq!(default_ack(1).copies, 1);
    world.upload(2, "app", "layer");
    world.set_intent(2, MemberIntent::Draining);
    for incarnation in [1, 2] {
        world.run(2, Command::NodeBoot(boot(2, "us", incarnation)));
        let topology = Topology::read(&world.state).unwrap();
        assert!(durability(&world.state, &topology, &digest("layer")).unwrap().is_empty(), "start {incarnation}");
        let outcome = world.put(image("manifest", &["layer"], &[]));
        assert_eq!(outcome, Outcome::Refused(Refusal::NotYetDurable(vec![digest("layer")])));
    }
    world.upload(1, "app", "layer");
    world.put_ok(image("manifest", &["layer"], &[]));
    world.check();
}
