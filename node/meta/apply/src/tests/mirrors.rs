use super::settings::never_outside;
use super::unwritable::{set_unwritable, world};
use super::world::{World, repo};
use portolan_meta::id::NodeId;
use portolan_meta::placement::{Topology, mirror_nodes};
use portolan_meta::row::{AckPolicy, NodeState};

/// Returns the mirrors of an upload to node 1, which is in `eu` like the nodes from 4 on.
fn mirrors(world: &World, candidates: &[u64]) -> Vec<u64> {
    let topology = Topology::read(&world.state).unwrap();
    let candidates: Vec<NodeId> = candidates.iter().copied().map(NodeId).collect();
    let chosen = mirror_nodes(&topology, &topology.policies().of(&repo("app")), NodeId(1), &candidates);
    chosen.into_iter().map(|node| node.0).collect()
}

#[test]
fn mirrors_are_the_first_nodes_that_complete_the_ack_policy() {
    let mut world = world(4, &[4, 5]);
    assert_eq!(mirrors(&world, &[2, 3, 5, 4]), [5]);
    set_unwritable(&mut world, &[5]);
    assert_eq!(mirrors(&world, &[2, 3, 5, 4]), [4]);
    world.set_ack("app", AckPolicy { regions: 2, copies: 1 });
    assert_eq!(mirrors(&world, &[4, 3, 2]), [3]);
    world.set_state(3, NodeState::Down);
    assert_eq!(mirrors(&world, &[4, 3, 2]), [2]);
}

#[test]
fn no_mirror_begins_if_one_copy_suffices_or_no_choice_does() {
    let mut world = world(4, &[4]);
    for ack in [AckPolicy { regions: 1, copies: 1 }, AckPolicy { regions: 2, copies: 2 }] {
        world.set_ack("app", ack);
        assert!(mirrors(&world, &[2, 3, 4]).is_empty(), "{ack:?}");
    }
}

#[test]
fn no_mirror_begins_in_a_forbidden_region() {
    let mut world = world(4, &[4]);
    assert_eq!(mirrors(&world, &[2, 3, 4]), [4]);
    world.set_policy("app", never_outside("eu"));
    world.set_ack("", AckPolicy { regions: 2, copies: 1 });
    assert!(mirrors(&world, &[2, 3, 4]).is_empty());
}

#[test]
fn level_3_has_no_mirrors() {
    assert!(mirrors(&world(3, &[4]), &[4]).is_empty());
}
