//! Tests of planned stops.

use super::world::{World, boot};
use portolan_meta::command::{Command, MaintenanceCommand, MembershipCommand};
use portolan_meta::id::NodeId;
use portolan_meta::limits;
use portolan_meta::membership::maintenance;
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::row::{MaintenanceRow, MemberIntent, NodeState};

const RETURN_MS: u64 = 60_000;

fn begin(world: &mut World, node: u64, incarnation: u64) -> Outcome {
    let command = MaintenanceCommand::Begin { incarnation, return_within_ms: RETURN_MS };
    world.run(node, Command::Maintenance(command))
}

fn end(world: &mut World, node: u64, incarnation: u64) {
    let outcome = world.run(node, Command::Maintenance(MaintenanceCommand::End { incarnation }));
    assert_eq!(outcome, Outcome::Done);
}

fn restart(world: &mut World, node: u64, region: &str, incarnation: u64) {
    assert_eq!(world.run(node, Command::NodeBoot(boot(node, region, incarnation))), Outcome::Done);
}

fn refused_by(node: u64) -> Outcome {
    Outcome::Refused(Refusal::InMaintenance(NodeId(node)))
}

#[test]
fn below_level_2_there_is_no_maintenance() {
    let mut world = World::new();
    assert_eq!(begin(&mut world, 1, 1), Outcome::Refused(Refusal::LevelTooLow { required: 2, now: 1 }));
    assert_eq!(maintenance(&world.state).unwrap(), None);
}

#[test]
fn one_node_at_a_time_is_in_maintenance_until_it_is_ready_again() {
    let mut world = World::at_level_2();
    assert_eq!(begin(&mut world, 9, 1), Outcome::Refused(Refusal::UnknownNode));
    for _ in 0..2 {
        assert_eq!(begin(&mut world, 1, 1), Outcome::Done, "a repetition is harmless");
    }
    let row = MaintenanceRow { node: NodeId(1), incarnation: 1, ends_ms: 1_000 + RETURN_MS };
    assert_eq!(maintenance(&world.state).unwrap(), Some(row));
    assert_eq!(begin(&mut world, 2, 1), refused_by(1));
    restart(&mut world, 1, "eu", 2);
    assert_eq!(begin(&mut world, 2, 1), refused_by(1), "the node has started, but is not ready");
    end(&mut world, 1, 2);
    assert_eq!(begin(&mut world, 2, 1), Outcome::Done);
    world.check();
}

#[test]
fn only_a_later_start_of_the_same_node_ends_a_maintenance() {
    let mut world = World::at_level_2();
    assert_eq!(begin(&mut world, 1, 1), Outcome::Done);
    // The first command is one that was delayed, the second one belongs to another node.
    for node in [1, 2] {
        end(&mut world, node, if node == 1 { 1 } else { 7 });
        assert_eq!(begin(&mut world, 3, 1), refused_by(1));
    }
}

#[test]
fn a_maintenance_ends_by_time_if_the_node_does_not_return_or_become_ready() {
    for restarts in [false, true] {
        let mut world = World::at_level_2();
        assert_eq!(begin(&mut world, 1, 1), Outcome::Done);
        let mut remaining_ms = RETURN_MS;
        if restarts {
            world.now_ms += RETURN_MS - 1;
            restart(&mut world, 1, "eu", 2);
            remaining_ms = limits::READY_MS;
        }
        world.now_ms += remaining_ms - 1;
        assert_eq!(begin(&mut world, 2, 1), refused_by(1), "restarts: {restarts}");
        world.now_ms += 1;
        assert_eq!(begin(&mut world, 2, 1), Outcome::Done, "restarts: {restarts}");
        // The first node is ready at last. The maintenance of the other one continues.
        end(&mut world, 1, 2);
        assert_eq!(begin(&mut world, 3, 1), refused_by(2));
    }
}

#[test]
fn the_removal_of_a_node_ends_its_maintenance() {
    let mut world = World::at_level_2();
    assert_eq!(begin(&mut world, 3, 1), Outcome::Done);
    world.set_state(3, NodeState::Down);
    assert_eq!(world.set_intent(3, MemberIntent::Lost), Outcome::Done);
    assert_eq!(world.change_members(MembershipCommand::RemoveMember { node: NodeId(3) }), Outcome::Done);
    assert_eq!(maintenance(&world.state).unwrap(), None);
    world.check();
}
