use super::super::world::{GRACE_MS, PIN_MS, World, digest, image, repo};
use super::{WorldEvent, delete, deleted, progress, ready_world, refused, run};
use crate::apply;
use portolan_meta::codec::encode;
use portolan_meta::command::{Command, DeletionCommand, Proposal, PutManifest};
use portolan_meta::deletion::{expired_pins, freed_space, gc};
use portolan_meta::family::Family;
use portolan_meta::id::{RepoId, StoreId};
use portolan_meta::key;
use portolan_meta::limits;
use portolan_meta::outcome::{DeletionProgress, DeletionRefusal, Outcome, Refusal};
use portolan_meta::query;
use portolan_meta::row::{EdgeRepairRow, GcPauseRow, LocationRow, PinRow};
use portolan_meta::view::View;

fn collect(blobs: &[&str]) -> DeletionCommand {
    DeletionCommand::Collect { blobs: blobs.iter().map(|blob| digest(blob)).collect(), ends_audit: false }
}

fn mount(world: &mut World, to: &str, pin_ms: u64) {
    let command = Command::MountBlob { repo: repo(to), from: repo("app"), digest: digest("layer"), pin_ms };
    assert_eq!(world.run(1, command), Outcome::Done);
}

fn exists(world: &World, blob: &str) -> bool {
    query::blob(&world.state, &digest(blob)).unwrap().is_some()
}

/// Collects until the command is done. Returns the number of applies and the result of all together.
fn collect_all(world: &mut World, command: &DeletionCommand) -> (u32, DeletionProgress) {
    let mut total = DeletionProgress::default();
    for applies in 1.. {
        let Outcome::Deletion(step) = run(world, command.clone()) else { panic!("refused") };
        total.blobs += step.blobs;
        total.bytes += step.bytes;
        total.is_complete = step.is_complete;
        if step.is_complete {
            return (applies, total);
        }
        assert!(applies < 100, "the collection does not end");
    }
    unreachable!()
}

#[test]
fn a_blob_is_collected_once_no_repository_references_it() {
    // What happens after the upload, and whether the blob stays when the pin of the upload has expired.
    let cases: [(&str, WorldEvent, bool); 9] = [
        ("nothing", |_| {}, false),
        ("an image lists it", |world| world.put_ok(image("m", &["layer"], &[])), true),
        (
            "an image in the trash lists it",
            |world| {
                world.put_ok(image("m", &["layer"], &[]));
                assert_eq!(delete(world, "m"), deleted(0));
            },
            true,
        ),
        (
            "an image of another repository lists it",
            |world| {
                mount(world, "other", PIN_MS);
                world.put_ok(PutManifest { repo: repo("other"), ..image("m", &["layer"], &[]) });
            },
            true,
        ),
        ("another repository has a pin that lasts", |world| mount(world, "other", GRACE_MS), true),
        ("another repository has a pin that expires", |world| mount(world, "other", PIN_MS), false),
        ("its pin is renewed", |world| mount(world, "app", GRACE_MS), true),
        (
            "a client deletes the pinned blob in another repository",
            |world| {
                mount(world, "other", GRACE_MS);
                let command = Command::DeleteBlob { repo: repo("other"), digest: digest("layer"), pin_ms: PIN_MS };
                assert_eq!(world.run(1, command), Outcome::Done);
            },
            false,
        ),
        (
            "a client deletes it here",
            |world| {
                let command = Command::DeleteBlob { repo: repo("app"), digest: digest("layer"), pin_ms: PIN_MS };
                assert_eq!(world.run(1, command), Outcome::Done);
                assert!(!exists(world, "layer"), "it must not wait for a collection");
            },
            false,
        ),
    ];
    for (case, happens, stays) in cases {
        let mut world = ready_world();
        for node in [1, 2] {
            world.upload(node, "app", "layer");
        }
        happens(&mut world);
        let early = world.collect(&["layer"]);
        assert_eq!(early, 0, "{case}");
        world.now_ms += PIN_MS;
        world.collect(&["layer"]);
        assert_eq!(exists(&world, "layer"), stays, "{case}");
        let (copies, files) = if stays { (2, 0) } else { (0, 2) };
        assert_eq!((world.count(Family::Loc), world.count(Family::Reclaim)), (copies, files), "{case}");
        let row = gc(&world.state).unwrap();
        assert_eq!((row.blobs, row.bytes), if stays { (0, 0) } else { (1, 2 * 5) }, "{case}");
        world.check();
    }
}

#[test]
fn a_pinned_blob_survives_a_collection_that_was_proposed_late() {
    let mut world = ready_world();
    world.upload(1, "app", "layer");
    world.now_ms += PIN_MS;
    // The leader reads the expired pin here. Before it proposes, a client pushes the layer again.
    let command = collect(&["layer", "unknown"]);
    world.upload(1, "app", "layer");
    assert_eq!(run(&mut world, command), progress(0, 0));
    assert!(world.visible("app", "layer"));
}

#[test]
fn a_collection_continues_where_an_apply_has_reached_its_limit() {
    let mut world = ready_world();
    let names: Vec<String> = (0..limits::BLOBS_PER_COLLECT).map(|number| format!("blob-{number}")).collect();
    for name in &names {
        world.upload(1, "app", name);
    }
    world.now_ms += PIN_MS;
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let (applies, total) = collect_all(&mut world, &collect(&names));
    assert_eq!(total.blobs as usize, names.len());
    assert!(applies > 1, "1,024 blobs need more rows than one apply may write");
    assert_eq!((world.count(Family::Blobs), world.count(Family::Pins)), (0, 0));
    let too_many = collect(&[&names[..], &["one more"]].concat());
    assert!(matches!(run(&mut world, too_many), Outcome::Refused(Refusal::TooMany { .. })));
}

#[test]
fn the_largest_number_of_copies_and_many_pins_fit() {
    let mut world = ready_world();
    world.upload(1, "app", "small");
    world.upload(1, "app", "layer");
    let generation = query::blob(&world.state, &digest("layer")).unwrap().unwrap().generation;
    for number in 1..limits::NODES as u64 {
        let (store, file, row) = (StoreId(100 + number), world.file(), encode(&LocationRow { generation }));
        world.state.put(Family::Loc, key::location(&digest("layer"), store, file), row.clone());
        world.state.put(Family::LocByStore, key::location_by_store(store, &digest("layer"), file), row);
    }
    for number in 0..300 {
        mount(&mut world, &format!("repo-{number}"), PIN_MS);
    }
    world.now_ms += PIN_MS;
    // `run` checks after each apply that a later round would find the blob, too.
    let (applies, total) = collect_all(&mut world, &collect(&["small", "layer"]));
    assert_eq!(applies, 2, "one for the small blob and most pins, and one for the copies");
    assert_eq!((total.blobs, total.bytes), (2, 5 + 5 * limits::NODES as u64));
    assert_eq!((world.count(Family::Loc), world.count(Family::Pins)), (0, 0));
    assert_eq!(world.count(Family::Reclaim), limits::NODES + 1);
}

#[test]
fn a_deleted_blob_with_many_expired_pins_is_collected_by_the_next_round() {
    let mut world = ready_world();
    world.upload(1, "app", "layer");
    for number in 0..300 {
        mount(&mut world, &format!("repo-{number}"), PIN_MS);
    }
    world.now_ms += PIN_MS;
    world.upload(1, "app", "layer");
    let command = Command::DeleteBlob { repo: repo("app"), digest: digest("layer"), pin_ms: PIN_MS };
    assert_eq!(world.run(1, command), Outcome::Done);
    let due = expired_pins(&world.state, None, 1_000).unwrap().blobs;
    assert_eq!(due, [digest("layer")]);
    let (_, total) = collect_all(&mut world, &collect(&["layer"]));
    assert_eq!((total.blobs, world.count(Family::Pins)), (1, 0));
}

#[test]
fn an_apply_reads_a_limited_number_of_pins() {
    let mut world = ready_world();
    let layers = ["one", "two", "three", "four", "five", "six", "seven", "eight", "nine"];
    for layer in layers {
        world.upload(1, "app", layer);
        // Rows without commands, because so many mounts take long.
        for repo in 0..3_000 {
            let until_ms = world.now_ms + GRACE_MS;
            world.state.put(Family::Pins, key::pin(&digest(layer), RepoId(1_000 + repo)), encode(&PinRow { until_ms }));
        }
    }
    world.now_ms += PIN_MS;
    let (applies, total) = collect_all(&mut world, &collect(&layers));
    assert!(applies > 1, "27,000 pins are more than one apply may read");
    assert_eq!((total.blobs, world.count(Family::Pins)), (0, 9 * 3_000), "the expired pins are gone");
}

#[test]
fn nothing_is_collected_during_a_pause_a_repair_and_after_a_recovery() {
    let recovered = || {
        let mut world = World::empty();
        let init = Command::InitCluster { cluster_id: "test".to_owned(), epoch: 1, level: 2 };
        assert_eq!(world.run(1, init), Outcome::Done);
        world
    };
    let too_low = Outcome::Refused(Refusal::LevelTooLow { required: 2, now: 1 });
    let cases = [
        ("level 1", World::new(), too_low),
        ("not all manifests are repaired", World::at_level_2(), refused(DeletionRefusal::NotReady)),
        ("after a recovery", recovered(), refused(DeletionRefusal::NotReady)),
    ];
    for (case, mut world, outcome) in cases {
        assert_eq!(run(&mut world, collect(&["layer"])), outcome, "{case}");
    }

    let mut world = ready_world();
    world.upload(1, "app", "layer");
    let until_ms = world.now_ms + GRACE_MS;
    let pause = GcPauseRow { until_ms, by: "tester".to_owned(), reason: "backup".to_owned() };
    assert_eq!(run(&mut world, DeletionCommand::Pause(Some(pause))), Outcome::Done);
    let command = Command::DeleteBlob { repo: repo("app"), digest: digest("layer"), pin_ms: PIN_MS };
    assert_eq!(world.run(1, command), Outcome::Done);
    assert!(!world.visible("app", "layer") && exists(&world, "layer"), "the file must stay for the backup");
    assert_eq!(run(&mut world, collect(&["layer"])), refused(DeletionRefusal::Paused { until_ms }));
    world.now_ms = until_ms;
    assert_eq!(world.collect(&["layer"]), 1);
}

#[test]
fn the_check_of_all_blobs_ends_only_with_a_complete_command() {
    let mut world = World::at_level_2();
    let repair = EdgeRepairRow::default();
    let to = EdgeRepairRow { is_done: true, ..repair };
    assert_eq!(world.run(1, Command::RepairEdges { from: repair, to, found: Vec::new() }), Outcome::Done);
    let names: Vec<String> = (0..limits::BLOBS_PER_COLLECT).map(|number| format!("blob-{number}")).collect();
    for name in &names {
        world.upload(1, "app", name);
    }
    world.now_ms += PIN_MS;
    let blobs: Vec<_> = names.iter().map(|name| digest(name)).collect();
    let command = DeletionCommand::Collect { blobs, ends_audit: true };
    assert!(matches!(run(&mut world, command.clone()), Outcome::Deletion(step) if !step.is_complete));
    assert!(!gc(&world.state).unwrap().is_audited);
    collect_all(&mut world, &command);
    assert!(gc(&world.state).unwrap().is_audited);
}

#[test]
fn a_blob_counts_as_changed_only_if_a_repository_ceases_to_show_it() {
    for (is_listed, is_changed) in [(true, false), (false, true)] {
        let mut world = ready_world();
        world.upload(1, "app", "layer");
        mount(&mut world, "other", GRACE_MS);
        if is_listed {
            world.put_ok(image("m", &["layer"], &[]));
        }
        world.now_ms += PIN_MS;
        let command = Command::Deletion(Box::new(collect(&["layer"])));
        let proposal = Proposal { key: world.next_key(1, &command), at_ms: world.now_ms, command };
        let (writes, outcome) = apply(&world.state, world.index + 1, &proposal).unwrap();
        assert_eq!(outcome, progress(0, 0));
        assert_eq!(writes.changed_blobs.contains(&digest("layer")), is_changed);
    }
}

#[test]
fn the_space_that_was_freed_in_the_last_day_and_month_is_known() {
    const HOUR_MS: u64 = 60 * 60 * 1_000;
    let mut world = ready_world();
    let began_ms = world.now_ms;
    for hours in [0, 20] {
        world.now_ms = began_ms + hours * HOUR_MS;
        for layer in ["one", "other"] {
            world.upload(1, "app", layer);
            world.now_ms += PIN_MS;
            assert_eq!(world.collect(&[layer]), 1);
        }
    }
    let freed = |world: &World, hours: u64| {
        let space = freed_space(&world.state, began_ms + hours * HOUR_MS).unwrap();
        (space.day_bytes, space.month_bytes)
    };
    for (hours, expected) in [(21, (16, 16)), (30, (8, 16)), (60, (0, 16)), (730, (0, 8)), (800, (0, 0))] {
        assert_eq!(freed(&world, hours), expected, "after {hours} hours");
    }
    // No report needs the old rows any more.
    world.upload(1, "app", "last");
    world.now_ms = began_ms + 800 * HOUR_MS;
    assert_eq!(world.collect(&["last"]), 1);
    assert_eq!(freed(&world, 801), (4, 4));
    assert_eq!(world.state.scan(Family::Sys, key::deletion::FREED, None, 100).unwrap().len(), 1);
}

#[test]
fn a_lasting_pin_behind_more_expired_ones_than_an_apply_reads_keeps_its_blob() {
    let mut world = ready_world();
    world.upload(1, "app", "base");
    for repo in 0..=4_096 {
        let until_ms = if repo == 4_096 { u64::MAX } else { 0 };
        world.state.put(Family::Pins, key::pin(&digest("base"), RepoId(1_000 + repo)), encode(&PinRow { until_ms }));
    }
    world.now_ms += PIN_MS;

    collect_all(&mut world, &collect(&["base"]));

    assert!(exists(&world, "base"));
    assert_eq!(world.count(Family::Pins), 1);
}
