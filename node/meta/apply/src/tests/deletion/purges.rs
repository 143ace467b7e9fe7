//! Records of unfinished purges.

use super::super::world::{self, World, digest, index, repo, tag};
use super::{WINDOW_MS, WorldEvent, delete, forget, forget_or_purge, place, progress, purge, ready_world, run};
use portolan_meta::command::{Command, DeletionCommand};
use portolan_meta::decisions::purged_at;
use portolan_meta::deletion::{purged_blobs, unfinished_purges};
use portolan_meta::family::Family;
use portolan_meta::founding::restored;
use portolan_meta::id::{NodeId, RepoId};
use portolan_meta::key;
use portolan_meta::limits;
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::row::ManifestPlace;
use portolan_meta::site;
use portolan_meta::view::View;
use std::collections::BTreeSet;

fn image(name: &str) -> ManifestPlace {
    ManifestPlace { repo: RepoId(7), digest: digest(name) }
}

fn begin(world: &mut World, name: &str, part: u16, blobs: &[&str]) -> Outcome {
    let blobs = blobs.iter().map(|blob| (digest(blob), blob.len() as u64)).collect();
    run(world, DeletionCommand::BeginPurge { image: image(name), tag: Some(tag("leak")), part, blobs })
}

fn update(world: &mut World, name: &str, nodes: &[u64], is_complete: bool) {
    let nodes = nodes.iter().copied().map(NodeId).collect();
    let command = DeletionCommand::UpdatePurge { image: image(name), nodes, is_complete };
    assert_eq!(run(world, command), Outcome::Done);
}

/// The unfinished purges.
fn unfinished(world: &World) -> BTreeSet<ManifestPlace> {
    unfinished_purges(&world.state, world.now_ms).unwrap().into_iter().map(|(image, _)| image).collect()
}

/// The number of rows about purges.
fn rows(world: &World) -> usize {
    world.state.scan(Family::Sys, key::deletion::PURGES, None, usize::MAX).unwrap().len()
}

#[test]
fn a_purge_is_recorded_until_no_node_has_anything_left() {
    let mut world = World::ready();
    assert_eq!(begin(&mut world, "m", 0, &["a", "bc"]), Outcome::Done);
    assert_eq!(begin(&mut world, "m", 1, &["def"]), Outcome::Done);
    let waiting = |world: &World| {
        let purges = unfinished_purges(&world.state, world.now_ms).unwrap();
        let [(found, row)] = &purges[..] else { panic!("{purges:?}") };
        assert_eq!((*found, row.tag.clone(), row.requested_ms), (image("m"), Some(tag("leak")), world.now_ms));
        row.nodes.iter().map(|node| node.0).collect::<Vec<_>>()
    };
    assert_eq!(waiting(&world), [1, 2, 3], "no node has confirmed anything yet");
    let blobs = [(digest("a"), 1), (digest("bc"), 2), (digest("def"), 3)];
    assert_eq!(purged_blobs(&world.state, &image("m")).unwrap(), blobs);
    world.now_ms += 5;
    update(&mut world, "m", &[3], false);
    assert_eq!(waiting(&world), [3]);

    let mut new = world.state.clone();
    new.write(&restored(&new, "new").unwrap());
    assert!(unfinished_purges(&new, world.now_ms).unwrap().is_empty(), "a restored cluster has other nodes");

    update(&mut world, "m", &[], true);
    assert_eq!(rows(&world), 0);
    update(&mut world, "m", &[3], false);
    assert_eq!(rows(&world), 0, "a slower request must not record a completed purge again");
}

#[test]
fn the_number_and_the_age_of_recorded_purges_are_limited() {
    let mut world = World::ready();
    let too_many = vec!["x"; limits::BLOBS_PER_COLLECT + 1];
    for (part, blobs) in [(0, &too_many[..]), (limits::PURGE_PARTS, &["x"])] {
        let outcome = begin(&mut world, "m", part, blobs);
        assert!(matches!(outcome, Outcome::Refused(Refusal::TooMany { .. })), "{outcome:?}");
    }
    let names: Vec<String> = (0..=limits::EARLY_PURGES).map(|number| format!("m{number}")).collect();
    for name in &names {
        world.now_ms += 1;
        assert_eq!(begin(&mut world, name, 0, &["x"]), Outcome::Done);
    }
    let expected: BTreeSet<_> = names[1..].iter().map(|name| image(name)).collect();
    assert_eq!(unfinished(&world), expected, "the last one must replace the oldest");
    assert_eq!(begin(&mut world, &names[1], 1, &["y"]), Outcome::Done);
    assert_eq!(unfinished(&world), expected, "a known purge needs no room");

    world.now_ms += limits::PURGE_MS;
    assert!(unfinished(&world).is_empty());
    let before = rows(&world);
    assert_eq!(begin(&mut world, "new", 0, &["x"]), Outcome::Done);
    assert_eq!(unfinished(&world), BTreeSet::from([image("new")]));
    assert!(rows(&world) < before, "old rows must disappear");
}

/// A purge has moved the index `all` with the platform `m` to the trash, and the restore window is over.
fn interrupted_purge(level: u32) -> World {
    let mut world = ready_world();
    for level in 3..=level {
        assert_eq!(world.run(1, Command::RaiseLevel { level }), Outcome::Done);
    }
    world.upload(1, "app", "layer");
    world.put_ok(world::image("m", &["layer"], &[]));
    world.put_ok(index("all", &["m"], &["leak"]));
    let begin = DeletionCommand::BeginPurge { image: place(&world, "all"), tag: None, part: 0, blobs: Vec::new() };
    assert_eq!(run(&mut world, begin), Outcome::Done);
    delete(&mut world, "all");
    world.now_ms += WINDOW_MS;
    world
}

#[test]
fn a_purge_lasts_whichever_of_its_steps_the_collection_takes() {
    for steps in [[false, false], [false, true], [true, false], [true, true]] {
        let mut world = interrupted_purge(4);
        for (is_purge, name) in steps.into_iter().zip(["all", "m"]) {
            assert_eq!(forget_or_purge(&mut world, &[name], is_purge), progress(0, 1), "{name}");
            assert!(purged_at(&world.state, &repo("app"), digest(name)).unwrap().is_some(), "{name}: no decision");
            assert!(site::purged(&world.state, &repo("app"), &digest(name)).unwrap().is_some(), "sites keep {name}");
        }
        assert_eq!(world.collect(&["layer"]), 1, "the layer is still pinned");
    }
}

#[test]
fn a_collection_continues_no_purge_that_is_over_or_older_than_the_push() {
    let pushed_again: WorldEvent = |world| {
        assert_eq!(purge(world, &["all", "m"]), progress(0, 2));
        world.upload(1, "app", "layer");
        world.put_ok(world::image("m", &["layer"], &[]));
        world.put_ok(index("all", &["m"], &[]));
        delete(world, "all");
        world.now_ms += WINDOW_MS;
    };
    let cases: [(&str, u32, WorldEvent); 3] = [
        ("pushed again", 4, pushed_again),
        ("over", 4, |world| world.now_ms += limits::PURGE_MS),
        ("nodes of 0.3 apply the same log", 3, |_| ()),
    ];
    for (case, level, event) in cases {
        let mut world = interrupted_purge(level);
        event(&mut world);
        assert_eq!(forget(&mut world, &["all", "m"]), progress(0, 2), "{case}");
        assert_ne!(purged_at(&world.state, &repo("app"), digest("all")).unwrap(), Some(world.now_ms), "{case}");
        assert_eq!(world.collect(&["layer"]), 0, "{case}");
    }
}

#[test]
fn a_purge_displaces_no_unfinished_one_and_none_ends_in_a_downtime() {
    let mut world = world::raised(World::ready(), 5);
    for number in 0..limits::PURGES {
        assert_eq!(begin(&mut world, &format!("m{number}"), 0, &["x"]), Outcome::Done);
    }

    world.now_ms += limits::PURGE_MS;
    assert!(matches!(begin(&mut world, "further", 0, &["x"]), Outcome::Refused(Refusal::TooMany { .. })));
    assert_eq!(unfinished(&world).len(), limits::PURGES);

    update(&mut world, "m0", &[], true);
    assert_eq!(begin(&mut world, "further", 0, &["x"]), Outcome::Done);
}
