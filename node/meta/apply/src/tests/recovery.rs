//! Tests of recoveries from a lost majority, of drills, and of requests for a scrub.

use super::world::{PIN_MS, World, boot, digest};
use portolan_meta::command::{Command, DeletionCommand, MembershipCommand, NodeBoot, RecoveryCommand};
use portolan_meta::founding::recovered;
use portolan_meta::id::NodeId;
use portolan_meta::level::COMPARED_FOLDERS;
use portolan_meta::limits::{DRILL_MS, RECOVERY_KEPT_MS};
use portolan_meta::outcome::{DeletionRefusal, Outcome, Refusal};
use portolan_meta::recovery::{drill, is_settled, latest_drill, recovery, scrub_request, uncompared};
use portolan_meta::row::{DrillRow, GivenUpFolder, MemberIntent, NodeRole, NodeState, ScrubRow};

fn run(world: &mut World, command: RecoveryCommand) -> Outcome {
    world.run(1, Command::Recovery(command))
}

fn start_drill(world: &mut World, for_ms: u64) -> Outcome {
    run(world, RecoveryCommand::StartDrill { region: "eu".to_owned(), for_ms, by: "operator".to_owned() })
}

fn recover(world: &mut World, epoch: u64) {
    let since_ms = world.now_ms;
    world.state.write(&recovered(&world.state, NodeId(1), epoch, since_ms).unwrap());
    world.check();
}

fn restart(world: &mut World, node: u64, region: &str, incarnation: u64) {
    assert_eq!(world.run(node, Command::NodeBoot(boot(node, region, incarnation))), Outcome::Done);
}

fn awaited(world: &World) -> Vec<u64> {
    recovery(&world.state).unwrap().unwrap().awaited.iter().map(|node| node.0).collect()
}

#[test]
fn below_level_2_there_are_no_drills_and_no_requests() {
    let mut world = World::new();
    let too_low = Outcome::Refused(Refusal::LevelTooLow { required: 2, now: 1 });
    assert_eq!(start_drill(&mut world, 1_000), too_low);
    assert_eq!(run(&mut world, RecoveryCommand::RequestScrub { by: String::new() }), too_low);
    assert_eq!((latest_drill(&world.state).unwrap(), scrub_request(&world.state).unwrap()), (None, None));
}

#[test]
fn one_drill_at_a_time_lasts_for_its_time() {
    let mut world = World::at_level_2();
    assert!(matches!(start_drill(&mut world, DRILL_MS + 1), Outcome::Refused(Refusal::TooMany { .. })));
    assert_eq!(start_drill(&mut world, 1_000), Outcome::Done);
    let started_ms = world.now_ms;
    let row = DrillRow { region: "eu".to_owned(), started_ms, for_ms: 1_000, by: "operator".to_owned() };
    assert_eq!(drill(&world.state, started_ms + 999).unwrap(), Some(row.clone()));
    assert_eq!(drill(&world.state, started_ms + 1_000).unwrap(), None);
    assert_eq!(latest_drill(&world.state).unwrap(), Some(row));
    world.now_ms += 999;
    assert!(matches!(start_drill(&mut world, 1_000), Outcome::Refused(Refusal::TooMany { .. })));
    world.now_ms += 1;
    assert_eq!(start_drill(&mut world, 1_000), Outcome::Done);
}

#[test]
fn the_latest_request_to_check_all_blobs_replaces_the_one_before() {
    let mut world = World::at_level_2();
    for by in ["one", "two"] {
        world.now_ms += 1;
        assert_eq!(run(&mut world, RecoveryCommand::RequestScrub { by: by.to_owned() }), Outcome::Done);
        let row = ScrubRow { requested_ms: world.now_ms, by: by.to_owned() };
        assert_eq!(scrub_request(&world.state).unwrap(), Some(row));
    }
}

#[test]
fn a_recovery_is_settled_a_day_after_the_last_member_has_returned_or_left() {
    let mut world = World::ready();
    let edge = NodeBoot { role: NodeRole::Edge, ..boot(4, "eu", 1) };
    assert_eq!(world.run(4, Command::NodeBoot(edge)), Outcome::Done);
    world.upload(1, "app", "layer");
    recover(&mut world, 7);
    assert_eq!(awaited(&world), [2, 3], "this node and the edge node have nothing that the state lacks");
    assert!(matches!(start_drill(&mut world, 1_000), Outcome::Refused(Refusal::TooMany { .. })));

    world.now_ms += PIN_MS;
    let collect = || DeletionCommand::Collect { blobs: vec![digest("layer")], ends_audit: false };
    let refused = Outcome::Refused(Refusal::Deletion(DeletionRefusal::NotReady));
    assert_eq!(world.run(1, Command::Deletion(Box::new(collect()))), refused);
    restart(&mut world, 1, "eu", 2);
    restart(&mut world, 2, "us", 2);
    assert_eq!(awaited(&world), [3]);
    world.set_state(3, NodeState::Down);
    assert_eq!(world.set_intent(3, MemberIntent::Lost), Outcome::Done);
    assert_eq!(world.change_members(MembershipCommand::RemoveMember { node: NodeId(3) }), Outcome::Done);
    assert_eq!(awaited(&world), [0; 0]);
    world.now_ms += RECOVERY_KEPT_MS - 1;
    assert_eq!(world.run(1, Command::Deletion(Box::new(collect()))), refused);
    world.now_ms += 1;
    assert_eq!(world.collect(&["layer"]), 1);
    assert_eq!(start_drill(&mut world, 1_000), Outcome::Done);
    world.check();
}

#[test]
fn a_second_recovery_awaits_all_members_again() {
    let mut world = World::ready();
    recover(&mut world, 7);
    let since_ms = world.now_ms;
    world.now_ms += PIN_MS;
    restart(&mut world, 2, "us", 2);
    recover(&mut world, 8);
    assert_eq!(awaited(&world), [2, 3]);
    assert_eq!(recovery(&world.state).unwrap().unwrap().at_ms, since_ms, "images are missing since the first one");
    assert!(!is_settled(&world.state, u64::MAX).unwrap());
}

#[test]
fn a_recovery_below_level_2_is_settled_after_the_upgrade() {
    let mut world = World::empty();
    let init = Command::InitCluster { cluster_id: "test".to_owned(), epoch: 0, level: 0 };
    assert_eq!(world.run(1, init), Outcome::Done);
    for (node, region) in [(1, "eu"), (2, "us"), (3, "ap")] {
        restart(&mut world, node, region, 1);
    }
    recover(&mut world, 7);
    world.set_state(3, NodeState::Down);
    assert_eq!(world.run(1, Command::RaiseLevel { level: 2 }), Outcome::Done);
    assert_eq!(awaited(&world), [3]);
    restart(&mut world, 3, "ap", 2);
    assert!(!is_settled(&world.state, world.now_ms).unwrap());
    assert!(is_settled(&world.state, world.now_ms + RECOVERY_KEPT_MS).unwrap());
}

/// A cluster that node 1 has recovered with the epoch 7, and to which node 2 has returned.
fn world_with_returned_member() -> World {
    let mut world = World::ready();
    for level in 3..=COMPARED_FOLDERS {
        assert_eq!(world.run(1, Command::RaiseLevel { level }), Outcome::Done);
    }

    recover(&mut world, 7);
    restart(&mut world, 2, "us", 2);
    world
}

fn uncompared_folders(world: &World) -> Vec<(u64, u64)> {
    uncompared(&world.state).unwrap().iter().map(|folder| (folder.node.0, folder.epoch)).collect()
}

#[test]
fn deletion_waits_until_the_folder_of_a_returned_member_is_compared_or_given_up() {
    let compared = |epoch| RecoveryCommand::RecordComparison(GivenUpFolder { node: NodeId(2), epoch });
    for (command, expected) in [(compared(7), true), (compared(6), false), (RecoveryCommand::EndWait, true)] {
        let mut world = world_with_returned_member();
        world.set_state(3, NodeState::Down);
        assert_eq!(world.set_intent(3, MemberIntent::Lost), Outcome::Done);
        assert_eq!(world.change_members(MembershipCommand::RemoveMember { node: NodeId(3) }), Outcome::Done);
        assert_eq!(uncompared_folders(&world), [(2, 7)]);
        assert!(!is_settled(&world.state, u64::MAX).unwrap());

        assert_eq!(run(&mut world, command), Outcome::Done);
        assert_eq!(is_settled(&world.state, u64::MAX).unwrap(), expected);
    }
}

#[test]
fn a_second_recovery_keeps_the_uncompared_folders_of_returned_members() {
    let mut world = world_with_returned_member();
    recover(&mut world, 8);
    assert_eq!(uncompared_folders(&world), [(2, 7), (2, 8), (3, 8)]);
}
