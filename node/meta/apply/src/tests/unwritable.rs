use super::world::{World, boot, digest, image, repo};
use portolan_meta::command::Command;
use portolan_meta::id::{NodeId, StoreId};
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::placement::{AckCapacity, Topology, desired_placement};
use portolan_meta::row::{AckPolicy, NodeState};

/// A cluster with further nodes beside node 1 in `eu`.
pub(super) fn world(level: u32, further: &[u64]) -> World {
    let mut world = World::at_level_3();
    if level > 3 {
        assert_eq!(world.run(1, Command::RaiseLevel { level }), Outcome::Done);
    }
    for &node in further {
        assert_eq!(world.run(node, Command::NodeBoot(boot(node, "eu", 1))), Outcome::Done);
    }
    world
}

pub(super) fn set_unwritable(world: &mut World, nodes: &[u64]) -> Outcome {
    world.run(1, Command::SetUnwritable { nodes: nodes.iter().copied().map(NodeId).collect() })
}

fn targets_in_eu(world: &World, blob: &str) -> Vec<StoreId> {
    let topology = Topology::read(&world.state).unwrap();
    let mut targets = desired_placement(&world.state, &topology, &digest(blob)).unwrap().targets;
    targets.retain(|store| topology.region_of(*store) == Some("eu"));
    targets
}

#[test]
fn only_the_default_ack_policy_skips_a_node_that_cannot_store() {
    let mut world = world(4, &[4]);
    world.upload(1, "app", "layer");
    let accepts =
        |world: &mut World, name| matches!(world.put(image(name, &["layer"], &[])), Outcome::ManifestPut { .. });
    assert!(!accepts(&mut world, "before"));
    set_unwritable(&mut world, &[4]);
    assert!(accepts(&mut world, "during"));
    assert!(targets_in_eu(&world, "layer").contains(&StoreId(4)), "the second copy is still a deficit");
    set_unwritable(&mut world, &[]);
    assert!(!accepts(&mut world, "after"));
    set_unwritable(&mut world, &[4]);
    world.set_ack("app", AckPolicy { regions: 1, copies: 2 });
    assert!(!accepts(&mut world, "explicit"));
}

#[test]
fn another_node_takes_only_the_copies_that_a_sick_one_lacks() {
    for is_down in [false, true] {
        let mut world = world(4, &[4, 5]);
        world.upload(2, "app", "layer");
        let before = targets_in_eu(&world, "layer");
        let sick = before[0];
        if is_down {
            world.set_state(sick.0, NodeState::Down);
        } else {
            set_unwritable(&mut world, &[sick.0]);
        }
        let during = targets_in_eu(&world, "layer");
        assert!(during.len() == 2 && !during.contains(&sick), "{during:?}");
        world.upload(sick.0, "app", "layer");
        assert_eq!(targets_in_eu(&world, "layer"), before);
    }
}

#[test]
fn level_3_keeps_its_targets() {
    let mut world = world(3, &[4, 5]);
    assert_eq!(set_unwritable(&mut world, &[4]), Outcome::Refused(Refusal::LevelTooLow { required: 4, now: 3 }));
    world.upload(2, "app", "layer");
    let before = targets_in_eu(&world, "layer");
    world.set_state(before[0].0, NodeState::Down);
    assert_eq!(targets_in_eu(&world, "layer"), before);
}

#[test]
fn a_shortfall_names_the_missing_nodes_and_a_policy_that_works() {
    let mut world = world(4, &[4]);
    set_unwritable(&mut world, &[4]);
    world.set_state(2, NodeState::Down);
    let ack = |regions, copies| AckPolicy { regions, copies };
    for (needed, text, possible) in [
        (ack(3, 1), " (2 of 3; node-2 is down)", ack(2, 1)),
        (ack(1, 2), " with 2 nodes that can store (0 of 1; node-2 is down; node-4 cannot store)", ack(1, 1)),
    ] {
        let mut shortfall = |ack| {
            world.set_ack("app", ack);
            let topology = Topology::read(&world.state).unwrap();
            AckCapacity::of(&topology, &topology.policies().of(&repo("app"))).shortfall()
        };
        let found = shortfall(needed).unwrap();
        assert_eq!(found.to_string(), format!("too few regions are up{text}"));
        assert_eq!(found.possible, Some(possible));
        assert_eq!(shortfall(possible), None);
    }
}
