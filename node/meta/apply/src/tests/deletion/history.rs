//! Histories of deleted tags.

use super::super::world::{World, image, repo, tag};
use super::{WINDOW_MS, WorldEvent, delete_tag, place, progress, ready_world, restore, run, set_lifecycle};
use portolan_meta::command::{DeletionCommand, TrashedTag};
use portolan_meta::deletion::old_histories;
use portolan_meta::family::Family;
use portolan_meta::limits;
use portolan_meta::outcome::Outcome;
use portolan_meta::query;
use portolan_meta::row::LifecycleRow;
use portolan_meta::tag_pattern::TagPattern;

/// Removes tags of a manifest from the trash.
fn forget_tags(world: &mut World, manifest: &str, names: &[&str]) {
    let manifest = place(world, manifest);
    let tags = names.iter().map(|name| TrashedTag { manifest, tag: tag(name) }).collect();
    let command = DeletionCommand::Forget { manifests: Vec::new(), tags, pin_ms: 0, is_purge: true };
    assert_eq!(run(world, command), progress(u32::try_from(names.len()).unwrap(), 0));
}

fn forget_histories(world: &mut World, names: &[&str]) -> Outcome {
    let repo = query::repo(&world.state, &repo("app")).unwrap().unwrap().id;
    run(world, DeletionCommand::ForgetHistories { tags: names.iter().map(|name| (repo, tag(name))).collect() })
}

#[test]
fn the_history_of_a_tag_ends_a_year_after_its_deletion() {
    // What happens before that, and the number of removed histories.
    let cases: [(&str, WorldEvent, u32); 5] = [
        ("the tag left the trash", |world| forget_tags(world, "m", &["v1"]), 1),
        ("the tag is in the trash", |_| {}, 0),
        (
            "the tag is pushed again",
            |world| {
                forget_tags(world, "m", &["v1"]);
                world.put_ok(image("m", &[], &["v1"]));
            },
            0,
        ),
        (
            "the tag is pushed and deleted again",
            |world| {
                forget_tags(world, "m", &["v1"]);
                world.put_ok(image("m", &[], &["v1"]));
                assert_eq!(delete_tag(world, "v1"), Outcome::Done);
                forget_tags(world, "m", &["v1"]);
            },
            0,
        ),
        (
            "the tag is immutable",
            |world| {
                forget_tags(world, "m", &["v1"]);
                let immutable = Some(TagPattern::parse("v*").unwrap());
                set_lifecycle(world, LifecycleRow { immutable, ..LifecycleRow::default() });
            },
            0,
        ),
    ];
    for (case, happens, removed) in cases {
        let mut world = ready_world();
        world.put_ok(image("m", &[], &["v1", "v2"]));
        assert_eq!(delete_tag(&mut world, "v1"), Outcome::Done);
        world.now_ms += limits::TAG_HISTORY_MS - 1;
        happens(&mut world);
        assert_eq!(forget_histories(&mut world, &["v1"]), progress(0, 0), "{case}");
        world.now_ms += 1;
        assert_eq!(forget_histories(&mut world, &["v1", "v2", "unknown"]), progress(removed, 0), "{case}");
        let moves = query::tag_history(&world.state, &repo("app"), &tag("v1"), 10).unwrap();
        assert_eq!(moves.is_empty(), removed == 1, "{case}: {moves:?}");
        assert_eq!(query::tag_history(&world.state, &repo("app"), &tag("v2"), 10).unwrap().len(), 1, "{case}");
    }
}

#[test]
fn a_search_finds_each_old_history_once() {
    let mut world = ready_world();
    world.put_ok(image("m", &[], &["a", "b", "c", "d"]));
    world.put_ok(image("other", &[], &["b"]));
    for name in ["b", "d"] {
        assert_eq!(delete_tag(&mut world, name), Outcome::Done);
    }
    let cases: [(u64, &[&str]); 2] = [(limits::TAG_HISTORY_MS - 1, &[]), (1, &["b", "d"])];
    for (waits, expected) in cases {
        world.now_ms += waits;
        // Any command moves the clock of the state.
        world.collect(&[]);
        for limit in 1..10 {
            let (mut found, mut after) = (Vec::new(), None);
            loop {
                let page = old_histories(&world.state, after.as_ref(), limit).unwrap();
                found.extend(page.tags.into_iter().map(|(_, tag)| tag.to_string()));
                after = page.next;
                if after.is_none() {
                    break;
                }
            }
            assert_eq!(found, expected, "{limit}");
        }
    }
}

#[test]
fn long_histories_are_removed_in_bounded_applies() {
    let mut world = ready_world();
    let names: Vec<String> = (0..limits::TAGS_PER_PUT).map(|number| format!("v{number}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    for _ in 0..limits::TAG_HISTORY / 2 {
        for manifest in ["m", "other"] {
            world.put_ok(image(manifest, &[], &names));
        }
    }
    for name in &names {
        assert_eq!(delete_tag(&mut world, name), Outcome::Done);
    }
    forget_tags(&mut world, "other", &names);
    world.now_ms += limits::TAG_HISTORY_MS;
    let (mut removed, mut applies) = (0, 0);
    loop {
        let Outcome::Deletion(step) = forget_histories(&mut world, &names) else { panic!("refused") };
        (removed, applies) = (removed + step.tags, applies + 1);
        if step.is_complete {
            break;
        }
        assert!(step.tags > 0, "each apply must remove something");
    }
    assert_eq!((removed as usize, world.count(Family::TagHistory)), (names.len(), 0));
    assert!(applies > 1);
}

#[test]
fn a_tag_with_a_new_history_is_not_restored_to_an_image_of_its_old_one() {
    let mut world = ready_world();
    let restore_ms = Some(2 * limits::TAG_HISTORY_MS);
    set_lifecycle(&mut world, LifecycleRow { restore_ms, ..LifecycleRow::default() });
    for manifest in ["old", "new"] {
        world.put_ok(image(manifest, &[], &["v1"]));
        world.now_ms += WINDOW_MS;
        assert_eq!(delete_tag(&mut world, "v1"), Outcome::Done);
    }
    forget_tags(&mut world, "new", &["v1"]);
    world.now_ms += limits::TAG_HISTORY_MS;
    assert_eq!(forget_histories(&mut world, &["v1"]), progress(1, 0));
    // The revisions of the tag begin again, so this deletion has the one of the first deletion.
    world.put_ok(image("new", &[], &["v1"]));
    assert_eq!(delete_tag(&mut world, "v1"), Outcome::Done);
    assert_eq!(restore(&mut world, "old", Some("v1")), progress(0, 0));
    assert_eq!(restore(&mut world, "new", Some("v1")), progress(1, 0));
}
