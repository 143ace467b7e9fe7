//! Long downtimes, and the rows that keep the work independent of the history.

use super::{WINDOW_MS, delete, place, progress, purge, ready_world, refused, restore, run};
use crate::apply;
use crate::tests::world::{World, digest, image, raised, repo};
use portolan_meta::command::{Command, DeletionCommand, Proposal};
use portolan_meta::decisions::purged_at;
use portolan_meta::deletion::{downtime_wait, held, hold_names, repos_with_images};
use portolan_meta::founding::restored_downtime;
use portolan_meta::id::RepoId;
use portolan_meta::manifest_tree::abandoned_parts;
use portolan_meta::memory::CountingView;
use portolan_meta::outcome::{DeletionRefusal, Outcome, Refusal};
use portolan_meta::policy::RepoPrefix;
use portolan_meta::row::{BlobRow, Decision, GcPauseRow, HoldRow, LifecycleRow};
use portolan_meta::view::Writes;
use portolan_meta::{codec, events, family::Family, key, limits, query, recent};

const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

/// Lets time pass without a command, and then commits one.
fn stop_for(world: &mut World, ms: u64) {
    world.now_ms += ms;
    world.upload(1, "other", "stamp");
}

fn remaining_days(world: &World) -> Option<u64> {
    downtime_wait(&world.state, world.now_ms).unwrap().map(|wait| (wait.wait_until_ms - world.now_ms) / DAY_MS)
}

#[test]
fn the_wait_lasts_as_long_as_the_downtime_up_to_seven_days() {
    let cases: [(&[u64], Option<u64>); 6] = [
        (&[1], None),
        (&[2], Some(2)),
        (&[425], Some(7)),
        (&[2, 1], Some(1)),
        (&[2, 1, 1], None),
        (&[425, 2], Some(7)),
    ];
    for (stops, expected) in cases {
        let mut world = raised(ready_world(), 5);
        stops.iter().for_each(|days| stop_for(&mut world, days * DAY_MS));

        assert_eq!(remaining_days(&world), expected, "stops of {stops:?} days");
    }
}

#[test]
fn the_trash_and_the_events_outlast_a_downtime_until_an_operator_ends_the_wait() {
    for level in [4, 5] {
        let mut world = raised(ready_world(), level);
        for name in ["early", "late", "last"] {
            world.put_ok(image(name, &[], &[name]));
            delete(&mut world, name);
            world.now_ms += if name == "early" { WINDOW_MS } else { 0 };
        }
        stop_for(&mut world, 425 * DAY_MS);

        let expired = refused(DeletionRefusal::RestoreExpired);
        assert_eq!(events::needs_trim(&world.state).unwrap(), level == 4);
        assert_eq!(restore(&mut world, "early", None), expired, "its window had closed before the stop");
        assert_eq!(restore(&mut world, "late", None), if level == 5 { progress(1, 1) } else { expired.clone() });

        run(&mut world, DeletionCommand::EndWait);
        assert_eq!(restore(&mut world, "last", None), expired);
    }
}

#[test]
fn an_old_backup_of_level_4_is_restored_with_the_wait() {
    let mut world = raised(ready_world(), 4);
    let rows = Vec::from_iter(restored_downtime(&world.state, world.now_ms + 730 * DAY_MS).unwrap());
    world.state.write(&Writes { rows, ..Writes::default() });

    stop_for(&mut world, 730 * DAY_MS);

    assert_eq!(remaining_days(&world), Some(7));
}

#[test]
fn the_walks_of_a_round_read_no_empty_repository() {
    let rows_read = |empty_repos: usize| {
        let mut world = raised(ready_world(), 5);
        for number in 0..empty_repos {
            world.upload(1, &format!("a/branch-{number}"), "layer");
        }
        world.put_ok(image("one", &[], &["v1"]));

        let view = CountingView::new(&world.state);
        assert_eq!(repos_with_images(&view, &RepoPrefix::default(), None, 100).unwrap().len(), 1);
        assert_eq!(abandoned_parts(&view, RepoId(0), world.now_ms).unwrap(), (Vec::new(), None));
        view.rows()
    };

    assert_eq!(rows_read(200), rows_read(0));
}

#[test]
fn a_further_prefix_with_lifecycle_settings_reads_no_other_and_the_limit_holds() {
    let set = |number: usize, restore_ms: Option<u64>| {
        let prefix = RepoPrefix::parse(&format!("team-{number}")).unwrap();
        let row = LifecycleRow { restore_ms, ..LifecycleRow::default() };
        Command::Deletion(Box::new(DeletionCommand::SetLifecycle { prefix, row, expected: None }))
    };
    // One prefix has its settings from before the count.
    let mut world = raised(ready_world(), 5);
    for number in 1..limits::LIFECYCLES {
        assert_eq!(world.run(1, set(number, Some(1))), Outcome::Done);
    }
    assert!(matches!(world.run(1, set(0, Some(1))), Outcome::Refused(Refusal::TooMany { .. })));
    assert_eq!(world.run(1, set(1, None)), Outcome::Done);

    let command = set(0, Some(1));
    let proposal = Proposal { key: world.next_key(1, &command), at_ms: world.now_ms, command };
    let view = CountingView::new(&world.state);
    assert_eq!(apply(&view, 1_000_000, &proposal).unwrap().1, Outcome::Done);
    assert!(view.rows() < 50, "{} rows", view.rows());
}

#[test]
fn the_index_has_the_active_images_with_large_layers_in_the_order_of_their_push() {
    let mut world = raised(ready_world(), 5);
    world.upload(1, "app", "layer");
    let large = BlobRow { size: 1 << 20, ..query::blob(&world.state, &digest("layer")).unwrap().unwrap() };
    world.state.put(Family::Blobs, key::blob(&digest("layer")), codec::encode(&large));
    let began_ms = world.now_ms;
    for name in ["first", "second", "third"] {
        let mut put = image(name, &["layer"], &[]);
        put.children[0].size = large.size;
        world.now_ms += 1;
        world.put_ok(put);
    }
    world.put_ok(image("signature", &[], &[]));
    let latest = |world: &World| -> Vec<u64> {
        let images = recent::images(&world.state, place(world, "first").repo, 2).unwrap();
        images.iter().map(|image| image.at_ms - began_ms).collect()
    };
    assert_eq!(latest(&world), [3, 2]);

    delete(&mut world, "third");
    assert_eq!(latest(&world), [2, 1]);

    restore(&mut world, "third", None);
    assert_eq!(latest(&world), [3, 2]);
}

#[test]
fn a_purge_removes_more_attached_tags_than_one_read_returns() {
    let mut world = raised(ready_world(), 5);
    world.put_ok(image("one", &[], &[]));
    // Tags with the same beginning that are not attached, and that sort before the signature.
    let stem = format!("sha256-{}", digest("one").hex());
    for number in 0..limits::TAGS_PER_DELETE {
        world.put(image("other", &[], &[&format!("{stem}-{number}")]));
    }
    world.put_ok(image("signature", &[], &[&format!("{stem}.sig")]));

    delete(&mut world, "one");
    purge(&mut world, &["one"]);

    assert!(!super::is_active(&world, "signature"));
}

#[test]
fn a_hold_outlasts_a_downtime_and_the_end_of_an_ordinary_pause() {
    let mut world = raised(ready_world(), 5);
    world.put_ok(image("one", &[], &["v1"]));
    let hold =
        HoldRow { until_ms: Some(world.now_ms + 7 * DAY_MS), by: String::new(), reason: String::new(), at_ms: 0 };
    let one = place(&world, "one");
    world.state.put(Family::Manifests, key::deletion::hold(&one, "pods"), codec::encode(&hold));
    let is_held = |world: &World| {
        let row = query::manifest_row(&world.state, one.repo, &one.digest).unwrap().unwrap();
        let is_held = held(&world.state, &one, &row).unwrap().is_some();
        assert_eq!(hold_names(&world.state, &one, world.now_ms).unwrap().len(), usize::from(is_held));
        is_held
    };

    stop_for(&mut world, 10 * DAY_MS);
    let pause = GcPauseRow { until_ms: world.now_ms + DAY_MS, by: String::new(), reason: "backup".to_owned() };
    run(&mut world, DeletionCommand::Pause(Some(pause)));
    for _ in 0..2 {
        run(&mut world, DeletionCommand::Pause(None));
    }
    assert!(is_held(&world));

    run(&mut world, DeletionCommand::EndWait);
    assert!(!is_held(&world));
}

#[test]
fn the_record_of_a_purge_outlasts_a_downtime_until_the_wait_ends() {
    let mut world = raised(World::ready(), 5);
    world.put_ok(image("one", &[], &[]));
    delete(&mut world, "one");
    assert_eq!(purge(&mut world, &["one"]), progress(0, 1));
    let is_recorded = |world: &World| purged_at(&world.state, &repo("app"), digest("one")).unwrap().is_some();

    // A new decision removes only the outdated ones that follow its own key.
    let purge_key =
        Decision::Purge { repo: repo("app"), digest: digest("one"), frees_space: false }.key(key::DECISIONS);
    let precedes_purge = |name: &String| {
        let decision = Decision::Hold { repo: repo("app"), digest: digest("other"), name: name.clone(), hold: None };
        decision.key(key::DECISIONS) < purge_key
    };
    let name = (0..1_000).map(|number| format!("hold-{number}")).find(precedes_purge).unwrap();
    let release = DeletionCommand::Release { repo: repo("app"), digests: vec![digest("other")], name };

    stop_for(&mut world, limits::DECISION_KEPT_MS);
    assert_eq!(run(&mut world, release.clone()), Outcome::Done);
    assert!(is_recorded(&world));

    run(&mut world, DeletionCommand::EndWait);
    assert_eq!(run(&mut world, release), Outcome::Done);
    assert!(!is_recorded(&world));
}
