use super::world::{PIN_MS, World, boot, digest};
use portolan_meta::command::{Command, DropReason, NewCopy};
use portolan_meta::family::Family;
use portolan_meta::id::{FileId, StoreId};
use portolan_meta::limits;
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::query;
use portolan_meta::row::NodeState;

fn add(store: u64, copies: &[(&str, u128, u64)]) -> Command {
    let found = copies
        .iter()
        .map(|(blob, file, generation)| NewCopy { digest: digest(blob), file: FileId(*file), generation: *generation })
        .collect();
    Command::AddLocations { store: StoreId(store), found }
}

fn drop(blob: &str, store: u64, file: FileId, reason: DropReason) -> Command {
    Command::DropLocation { digest: digest(blob), store: StoreId(store), file, reason }
}

#[test]
fn copies_are_accepted_or_rejected_individually() {
    let mut world = World::new();
    world.upload(1, "app", "a");
    world.upload(1, "app", "b");
    let generation = |world: &World, blob| query::blob(&world.state, &digest(blob)).unwrap().unwrap().generation;
    let (a, b) = (generation(&world, "a"), generation(&world, "b"));
    let found = [("a", 70, a), ("b", 71, b + 1), ("none", 72, 1), ("a", 70, a), ("a", 73, a), ("b", 74, b)];
    let outcome = world.run(2, add(2, &found));
    assert_eq!(outcome, Outcome::LocationsAdded(vec![true, false, false, true, false, true]));
    assert_eq!(
        world.run(2, add(2, &[("a", 70, a)])),
        Outcome::LocationsAdded(vec![true]),
        "adding the same copy again must succeed"
    );
    assert_eq!(world.run(2, add(3, &[("a", 75, a)])), Outcome::Refused(Refusal::ForeignStore));
    world.check();
}

#[test]
fn copies_of_a_collected_blob_are_rejected_even_if_it_was_pushed_again() {
    let mut world = World::ready();
    world.upload(1, "app", "a");
    let fetched = query::blob(&world.state, &digest("a")).unwrap().unwrap().generation;
    world.now_ms += PIN_MS;
    assert_eq!(world.collect(&["a"]), 1);
    assert_eq!(world.run(2, add(2, &[("a", 80, fetched)])), Outcome::LocationsAdded(vec![false]));
    world.upload(1, "app", "a");
    assert_eq!(world.run(2, add(2, &[("a", 80, fetched)])), Outcome::LocationsAdded(vec![false]));
    world.check();
}

#[test]
fn the_maximum_number_of_locations_fits_in_one_apply() {
    let mut world = World::new();
    let names: Vec<String> = (0..=limits::LOCATIONS_PER_ADD).map(|number| format!("blob-{number}")).collect();
    let mut found = Vec::new();
    for (number, name) in names.iter().enumerate() {
        world.upload(1, "app", name);
        let generation = query::blob(&world.state, &digest(name)).unwrap().unwrap().generation;
        found.push((name.as_str(), 10_000 + number as u128, generation));
    }
    let limit = limits::LOCATIONS_PER_ADD;
    assert_eq!(world.run(2, add(2, &found[..limit])), Outcome::LocationsAdded(vec![true; limit]));
    assert!(matches!(world.run(2, add(2, &found)), Outcome::Refused(Refusal::TooMany { .. })));
}

#[test]
fn only_the_holder_can_drop_a_damaged_copy() {
    let mut world = World::new();
    let file = world.upload(1, "app", "a");
    let other = world.file();
    let cases = [
        (
            "a node without the copy",
            2,
            drop("a", 1, file, DropReason::Damaged),
            Outcome::Refused(Refusal::ForeignStore),
        ),
        ("another file", 1, drop("a", 1, other, DropReason::Damaged), Outcome::Refused(Refusal::UnknownLocation)),
        ("the node with the copy", 1, drop("a", 1, file, DropReason::Damaged), Outcome::Done),
        ("again", 1, drop("a", 1, file, DropReason::Damaged), Outcome::Refused(Refusal::UnknownLocation)),
    ];
    for (case, node, command, outcome) in cases {
        assert_eq!(world.run(node, command), outcome, "{case}");
    }
    assert_eq!(world.count(Family::Reclaim), 0, "the node removes a damaged file itself");
    world.check();
}

#[test]
fn a_surplus_copy_stays_until_every_target_holds_the_blob() {
    let mut world = World::new();
    // Region `eu` has three full nodes, so one of them is not a target.
    for id in [4, 5] {
        world.run(id, Command::NodeBoot(boot(id, "eu", 1)));
    }
    let mut files: Vec<(u64, FileId)> = Vec::new();
    for id in [1, 4, 5, 2] {
        let file = world.upload(id, "app", "a");
        files.push((id, file));
    }
    let topology = portolan_meta::placement::Topology::read(&world.state).unwrap();
    let targets = portolan_meta::placement::targets(&digest("a"), &topology, &portolan_meta::policy::Policy::default());
    let (surplus, file) = *files.iter().find(|(id, _)| !targets.contains(&StoreId(*id))).unwrap();
    let refused = Outcome::Refused(Refusal::TargetLacks);
    assert_eq!(
        world.run(surplus, drop("a", surplus, file, DropReason::Surplus)),
        refused,
        "region ap does not have the blob yet"
    );
    world.upload(3, "app", "a");
    let (target, target_file) = *files.iter().find(|(id, _)| targets.contains(&StoreId(*id))).unwrap();
    assert_eq!(
        world.run(target, drop("a", target, target_file, DropReason::Surplus)),
        refused,
        "the copy of a target is not a surplus"
    );
    assert_eq!(world.run(surplus, drop("a", surplus, file, DropReason::Surplus)), Outcome::Done);
    let listed = query::reclaims(&world.state, StoreId(surplus), None, 10).unwrap();
    let listed: Vec<_> = listed.into_iter().map(|(file, row)| (file, row.unwrap().digest)).collect();
    assert_eq!(listed, [(file, digest("a"))]);
    world.check();
}

#[test]
fn without_targets_no_copy_is_surplus() {
    let mut world = World::new();
    let file = world.upload(1, "app", "a");
    for node in [1, 2, 3] {
        world.set_state(node, NodeState::Draining);
    }
    let outcome = world.run(1, drop("a", 1, file, DropReason::Surplus));
    assert_eq!(outcome, Outcome::Refused(Refusal::TargetLacks));
}
