//! Tests of nodes that leave the cluster, and of their copies.

use super::world::{World, boot, digest, image, listed, repo};
use portolan_meta::command::{Command, DropReason, MembershipCommand, Proposal};
use portolan_meta::family::Family;
use portolan_meta::id::{FileId, NodeId, StoreId};
use portolan_meta::key;
use portolan_meta::limits;
use portolan_meta::membership::{copies_left, forgettable_copies, has_remains, removed_node, removed_nodes};
use portolan_meta::outcome::{MembershipRefusal, NodeConflict, Outcome, Refusal};
use portolan_meta::placement::{Topology, placement_status};
use portolan_meta::policy::{PolicyRow, Regions};
use portolan_meta::query;
use portolan_meta::row::{MemberIntent, NodeState, RemovedNodeRow};

fn forget(node: u64, blobs: &[&str]) -> MembershipCommand {
    MembershipCommand::ForgetCopies { store: StoreId(node), digests: blobs.iter().map(|blob| digest(blob)).collect() }
}

fn remove(node: u64) -> MembershipCommand {
    MembershipCommand::RemoveMember { node: NodeId(node) }
}

fn refused(refusal: MembershipRefusal) -> Outcome {
    Outcome::Refused(Refusal::Membership(refusal))
}

fn removed() -> Outcome {
    let conflict = NodeConflict::Removed { by: "operator".to_owned(), at_ms: 1_000 };
    Outcome::Refused(Refusal::NodeIdentity(conflict))
}

fn has_copy(world: &World, node: u64, blob: &str) -> bool {
    query::copy_in(&world.state, &digest(blob), StoreId(node)).unwrap().is_some()
}

#[test]
fn of_a_silent_node_only_surplus_copies_are_forgotten_until_it_is_lost() {
    let mut world = World::at_level_2();
    // The nodes 1 and 3 are the targets once node 2 leaves.
    for (blob, nodes) in [("everywhere", &[1, 2, 3][..]), ("missing in ap", &[1, 2]), ("last", &[2])] {
        for node in nodes {
            world.upload(*node, "app", blob);
        }
    }
    let all = ["everywhere", "missing in ap", "last"];
    assert_eq!(world.change_members(forget(9, &all)), Outcome::Refused(Refusal::ForeignStore));
    assert_eq!(world.change_members(forget(2, &all)), refused(MembershipRefusal::NotRemoving));
    world.set_intent(2, MemberIntent::Removing);
    assert_eq!(world.change_members(forget(2, &all)), refused(MembershipRefusal::NodeAnswers));
    assert!(forgettable_copies(&world.state, StoreId(2), None, 10).unwrap().digests.is_empty());
    world.set_state(2, NodeState::Down);
    assert_eq!(forgettable_copies(&world.state, StoreId(2), None, 10).unwrap().digests, [digest("everywhere")]);
    for _ in 0..2 {
        assert_eq!(world.change_members(forget(2, &all)), Outcome::Done);
        assert_eq!(all.map(|blob| has_copy(&world, 2, blob)), [false, true, true]);
        world.check();
    }
    let outcome = world.change_members(remove(2));
    let Outcome::Refused(Refusal::Membership(MembershipRefusal::HasCopies(copies))) = outcome else {
        panic!("{outcome:?}")
    };
    assert_eq!(copies.len(), 2);
    world.set_intent(2, MemberIntent::Lost);
    assert_eq!(forgettable_copies(&world.state, StoreId(2), None, 10).unwrap().digests, copies);
    assert_eq!(world.change_members(forget(2, &all)), Outcome::Done);
    assert_eq!(copies_left(&world.state, StoreId(2), 10).unwrap(), 0);
    assert_eq!(world.change_members(remove(2)), Outcome::Done);
    world.check();
}

#[test]
fn a_blob_that_was_lost_with_its_only_region_is_still_shown() {
    let mut world = World::at_level_2();
    let regions = Some(Regions::Only(["us".to_owned()].into()));
    world.set_policy("app", PolicyRow { regions, ..PolicyRow::default() });
    world.upload(2, "app", "blob");
    world.set_state(2, NodeState::Out);
    world.set_intent(2, MemberIntent::Lost);
    assert_eq!(world.change_members(forget(2, &["blob"])), Outcome::Done);
    assert_eq!(world.change_members(remove(2)), Outcome::Done);
    let read_status = |world: &World| {
        let topology = Topology::read(&world.state).unwrap();
        placement_status(&world.state, &topology, &digest("blob")).unwrap().unwrap()
    };
    let status = read_status(&world);
    assert!(status.is_shown && status.holders.is_empty(), "{status:?}");
    world.run(1, Command::DeleteBlob { repo: repo("app"), digest: digest("blob"), pin_ms: 0 });
    assert!(!read_status(&world).is_shown);
}

#[test]
fn the_copies_of_a_store_are_read_page_by_page() {
    let mut world = World::at_level_2();
    let names: Vec<String> = (0..5).map(|number| format!("blob-{number}")).collect();
    for name in &names {
        world.upload(2, "app", name);
    }
    world.set_state(2, NodeState::Out);
    world.set_intent(2, MemberIntent::Lost);
    let mut expected: Vec<_> = names.iter().map(|name| digest(name)).collect();
    expected.sort();
    let (mut found, mut after) = (Vec::new(), None);
    loop {
        let page = forgettable_copies(&world.state, StoreId(2), after.as_ref(), 2).unwrap();
        found.extend(page.digests);
        after = page.next;
        if after.is_none() {
            break;
        }
    }
    assert_eq!(found, expected);
    assert_eq!(copies_left(&world.state, StoreId(2), 3).unwrap(), 3);
    let many = vec!["blob"; limits::COPIES_PER_FORGET + 1];
    let outcome = world.change_members(forget(2, &many));
    assert!(matches!(outcome, Outcome::Refused(Refusal::TooMany { .. })), "{outcome:?}");
}

#[test]
fn a_draining_node_drops_blobs_that_no_repository_shows() {
    let mut world = World::at_level_2();
    let hidden = world.upload(2, "app", "hidden");
    let shown = world.upload(2, "app", "shown");
    world.run(1, Command::DeleteBlob { repo: repo("app"), digest: digest("hidden"), pin_ms: 0 });
    let drop = |world: &mut World, blob: &str, file: FileId| {
        let (digest, store, reason) = (digest(blob), StoreId(2), DropReason::Surplus);
        world.run(2, Command::DropLocation { digest, store, file, reason })
    };
    let lacks = Outcome::Refused(Refusal::TargetLacks);
    assert_eq!(drop(&mut world, "hidden", hidden), lacks);
    for node in [1, 2, 3] {
        world.set_intent(node, MemberIntent::Draining);
    }
    assert_eq!(drop(&mut world, "hidden", hidden), Outcome::Done);
    assert_eq!(drop(&mut world, "shown", shown), lacks, "no other node can store the blob");
    world.check();
}

#[test]
fn a_removed_node_is_refused_for_ever() {
    let mut world = World::at_level_2();
    assert_eq!(world.change_members(remove(9)), Outcome::Refused(Refusal::UnknownNode));
    assert_eq!(world.change_members(remove(2)), refused(MembershipRefusal::NotRemoving));
    // The layer is durable on node 1, and the tag is moved by node 2.
    world.upload(1, "app", "layer");
    world.put_ok(image("first", &["layer"], &["v1"]));
    let command = Command::PutManifest(Box::new(image("second", &["layer"], &["v1"])));
    let delayed = Proposal { key: world.next_key(2, &command), at_ms: world.now_ms, command };
    assert!(matches!(world.apply(&delayed), Outcome::ManifestPut { .. }));
    world.put_ok(image("third", &["layer"], &["v1"]));
    world.set_intent(2, MemberIntent::Removing);
    assert_eq!(world.run(2, Command::Membership(remove(2))), refused(MembershipRefusal::OwnRemoval));
    for _ in 0..2 {
        assert_eq!(world.change_members(remove(2)), Outcome::Done);
        world.check();
    }
    let row = RemovedNodeRow {
        name: "node-2".to_owned(),
        storage_uuid: "uuid-2".to_owned(),
        by: "operator".to_owned(),
        at_ms: 1_000,
    };
    assert_eq!(removed_node(&world.state, NodeId(2)).unwrap(), Some(row.clone()));
    assert_eq!(removed_nodes(&world.state).unwrap(), [(NodeId(2), row)]);
    // Its dedupe window is gone, but a repetition must still not move the tag back.
    let before = world.state.clone();
    assert_eq!(world.apply(&delayed), removed());
    assert_eq!(world.run(2, Command::NodeBoot(boot(2, "us", 2))), removed());
    assert_eq!(world.state, before);
    // The name is free again, the id is not.
    let list = MembershipCommand::AdmitMembers { members: vec![listed(2, "us")] };
    assert_eq!(world.change_members(list), Outcome::Done);
    let mut successor = boot(4, "us", 1);
    successor.name = "node-2".to_owned();
    assert_eq!(world.run(4, Command::NodeBoot(successor)), Outcome::Done);
    world.check();
}

#[test]
fn the_remaining_rows_of_a_removed_node_are_removed_in_bounded_steps() {
    let mut world = World::at_level_2();
    let rows = limits::ROWS_PER_REMOVAL as u64 + 1;
    for number in 0..rows {
        world.state.put(Family::Reclaim, key::reclaim(StoreId(2), FileId(u128::from(number))), Vec::new());
        world.state.put(Family::Dedupe, key::dedupe_outcome(NodeId(2), 1, 10 + number), Vec::new());
    }
    world.set_intent(2, MemberIntent::Removing);
    assert_eq!(world.change_members(remove(2)), Outcome::MoreToDo);
    assert!(has_remains(&world.state, NodeId(2)).unwrap(), "the next leader must know that more is to do");
    world.check();
    assert_eq!(world.change_members(remove(2)), Outcome::Done);
    assert!(!has_remains(&world.state, NodeId(2)).unwrap());
    let of_node_2 = |key: &[u8]| key.starts_with(&key::node(NodeId(2)));
    for family in [Family::Reclaim, Family::Dedupe] {
        assert!(!world.state.rows(family).any(|(key, _)| of_node_2(key)), "{family:?}");
    }
}
