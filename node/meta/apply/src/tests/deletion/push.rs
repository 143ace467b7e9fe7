//! Pushes of manifests in the trash, and of immutable tags.

use super::super::world::{World, child, digest, image, index, large, large_part, repo};
use super::{
    WINDOW_MS, delete, delete_tag, deleted, forget, is_active, place, progress, purge, ready_world, refused, restore,
    set_lifecycle, trash,
};
use portolan_meta::command::{Command, PutManifest};
use portolan_meta::deletion::ages;
use portolan_meta::family::Family;
use portolan_meta::limits;
use portolan_meta::outcome::{DeletionProgress, DeletionRefusal, Outcome, Refusal};
use portolan_meta::query;
use portolan_meta::row::{Child, ChildKind, LifecycleRow};
use portolan_meta::tag_pattern::TagPattern;

#[test]
fn a_push_of_a_deleted_image_restores_it_without_its_old_tags() {
    for is_large in [false, true] {
        let mut world = ready_world();
        world.upload(1, "app", "layer");
        let put = |tags: &[&str]| {
            let put = image("m", &["layer"], tags);
            if is_large { large(put) } else { put }
        };
        assert_eq!(world.run(1, large_part("m")), Outcome::Done);
        world.put_ok(put(&["v1"]));
        assert_eq!(delete(&mut world, "m"), deleted(1));
        // The rounds have not removed it yet.
        world.now_ms += WINDOW_MS;
        assert_eq!(world.run(1, large_part("m")), Outcome::Done);
        world.put_ok(put(&["v2"]));
        world.check();
        assert!(is_active(&world, "m"));
        assert_eq!(world.tags("app").unwrap(), ["v2"]);
        assert_eq!(trash(&world, &["m"]), ["m:v1"]);
        let row = query::manifest_row(&world.state, place(&world, "m").repo, &digest("m")).unwrap().unwrap();
        assert_eq!(ages(&world.state, &place(&world, "m"), &row).unwrap().pushed_ms, world.now_ms);
        assert_eq!(forget(&mut world, &["m"]), progress(0, 0), "an active image is not removed");
    }
}

#[test]
fn an_index_cannot_be_pushed_while_a_platform_is_in_the_trash() {
    let mut world = ready_world();
    world.put_ok(image("m", &[], &[]));
    world.put_ok(index("all", &["m"], &[]));
    for name in ["all", "m"] {
        assert_eq!(delete(&mut world, name), deleted(0));
    }
    let unknown = Outcome::Refused(Refusal::ChildrenUnknown(vec![digest("m")]));
    assert_eq!(world.put(index("all", &["m"], &[])), unknown);
    world.put_ok(image("m", &[], &[]));
    world.put_ok(index("all", &["m"], &[]));
    world.check();
}

fn layers() -> Vec<String> {
    (0..limits::MANIFEST_CHILDREN).map(|number| format!("layer-{number}")).collect()
}

/// Two groups: a full one with layers, and one with a platform.
fn groups() -> [Vec<Child>; 2] {
    let layers = layers().iter().map(|layer| child(layer, ChildKind::Blob)).collect();
    [layers, vec![child("platform", ChildKind::Manifest)]]
}

fn put_group(world: &mut World, group: usize) -> Outcome {
    let (repo, digest, children) = (repo("app"), digest("huge"), groups()[group].clone());
    let group = u16::try_from(group).unwrap();
    world.run(1, Command::PutManifestChildren { repo, digest, group, children, absent: Vec::new() })
}

fn huge() -> PutManifest {
    PutManifest { groups: 2, is_durable: true, ..large(image("huge", &[], &["v1"])) }
}

/// A state in which the image with these groups was pushed and deleted.
fn world_with_groups() -> World {
    let mut world = ready_world();
    for layer in layers() {
        world.upload(1, "app", &layer);
    }
    world.put_ok(image("platform", &[], &[]));
    assert_eq!(world.run(1, large_part("huge")), Outcome::Done);
    for group in [0, 1] {
        assert_eq!(put_group(&mut world, group), Outcome::Done);
    }
    world.put_ok(huge());
    assert_eq!(delete(&mut world, "huge"), deleted(1));
    world
}

#[test]
fn an_image_with_groups_of_children_is_restored_by_a_push() {
    let mut world = world_with_groups();
    assert_eq!(restore(&mut world, "huge", None), progress(1, 1));
    assert_eq!(delete(&mut world, "huge"), deleted(1));
    assert_eq!(delete(&mut world, "platform"), deleted(0));
    let unknown = Outcome::Refused(Refusal::ChildrenUnknown(vec![digest("platform")]));
    assert_eq!(world.put(huge()), unknown);
    world.put_ok(image("platform", &[], &[]));
    world.put_ok(huge());
    world.check();
    assert_eq!(world.count(Family::Edges), limits::MANIFEST_CHILDREN + 1);
}

#[test]
fn a_push_of_a_half_removed_image_has_to_put_its_groups_again() {
    let mut world = world_with_groups();
    world.now_ms += WINDOW_MS;
    world.put_ok(image("platform", &[], &[]));
    // The platform was pushed right before, so another index that lists it may still follow. The first apply has no
    // room to look for abandoned parts.
    let is_unfinished = Outcome::Deletion(DeletionProgress::default());
    assert_eq!(forget(&mut world, &["huge"]), is_unfinished);
    assert_eq!(forget(&mut world, &["huge"]), progress(0, 0));
    assert_eq!(world.count(Family::Edges), 1, "only the platform is left");
    assert_eq!(world.put(huge()), Outcome::Refused(Refusal::PartsMissing));
    assert_eq!(put_group(&mut world, 1), Outcome::Done);
    assert_eq!(world.put(huge()), Outcome::Refused(Refusal::PartsMissing));
    // The push prolongs the restore window, but the image still lacks a group.
    assert_eq!(restore(&mut world, "huge", None), refused(DeletionRefusal::RestoreExpired));
    assert_eq!(forget(&mut world, &["huge"]), progress(0, 0));
    assert_eq!(put_group(&mut world, 0), Outcome::Done);
    world.put_ok(huge());
    world.check();
    assert_eq!(world.count(Family::Edges), limits::MANIFEST_CHILDREN + 1);

    assert_eq!(delete(&mut world, "huge"), deleted(1));
    assert_eq!(purge(&mut world, &["huge"]), is_unfinished);
    assert_eq!(purge(&mut world, &["huge"]), progress(0, 1));
    assert_eq!((world.count(Family::Edges), trash(&world, &["platform"])), (0, vec!["platform".to_owned()]));
    assert_eq!(purge(&mut world, &["platform"]), progress(0, 1));
    assert_eq!(world.count(Family::Manifests), 0);
}

#[test]
fn an_immutable_tag_never_points_to_another_image() {
    type Step = fn(&mut World);
    // The steps before the push of image `m` with the tag `v1`, and whether the push succeeds.
    let cases: [(&str, Step, bool); 7] = [
        ("the tag is new", |_| {}, true),
        ("it points to the same image", |world| world.put_ok(image("m", &[], &["v1"])), true),
        ("it points to another image", |world| world.put_ok(image("other", &[], &["v1"])), false),
        (
            "it was deleted, and pointed to the same image",
            |world| {
                world.put_ok(image("m", &[], &["v1"]));
                assert_eq!(delete_tag(world, "v1"), Outcome::Done);
            },
            true,
        ),
        (
            "it was deleted, and pointed to another image",
            |world| {
                world.put_ok(image("other", &[], &["v1"]));
                assert_eq!(delete_tag(world, "v1"), Outcome::Done);
            },
            false,
        ),
        (
            "it was removed permanently with another image",
            |world| {
                world.put_ok(image("other", &[], &["v1"]));
                assert_eq!(delete(world, "other"), deleted(1));
                assert_eq!(purge(world, &["other"]), progress(0, 1));
            },
            false,
        ),
        ("another tag points to another image", |world| world.put_ok(image("other", &[], &["latest"])), true),
    ];
    for (case, before, succeeds) in cases {
        let mut world = ready_world();
        before(&mut world);
        let immutable = Some(TagPattern::parse("v*").unwrap());
        set_lifecycle(&mut world, LifecycleRow { immutable, ..LifecycleRow::default() });
        let outcome = world.put(image("m", &[], &["latest", "v1"]));
        if succeeds {
            assert!(matches!(outcome, Outcome::ManifestPut { .. }), "{case}: {outcome:?}");
        } else {
            let refusal = DeletionRefusal::Immutable { tag: "v1".parse().unwrap(), digest: digest("other") };
            assert_eq!(outcome, refused(refusal), "{case}");
            assert!(!is_active(&world, "m"), "{case}");
        }
        if succeeds {
            assert_eq!(delete_tag(&mut world, "v1"), Outcome::Done, "{case}: clients may delete the tag");
        }
    }
}

#[test]
fn signatures_can_be_added_to_an_image_although_all_tags_are_immutable() {
    let mut world = ready_world();
    let immutable = Some(TagPattern::parse("*").unwrap());
    set_lifecycle(&mut world, LifecycleRow { immutable, ..LifecycleRow::default() });
    world.put_ok(image("m", &[], &["v1"]));
    let tag = format!("sha256-{}.sig", digest("m").hex());
    for signatures in ["one", "two"] {
        world.put_ok(image(signatures, &[], &[&tag]));
    }
}

#[test]
fn the_history_of_the_first_release_protects_an_immutable_tag() {
    let mut world = World::new();
    world.put_ok(image("other", &[], &["v1"]));
    assert_eq!(delete(&mut world, "other"), deleted(1));
    assert_eq!(world.run(1, Command::RaiseLevel { level: 2 }), Outcome::Done);
    let immutable = Some(TagPattern::parse("v1").unwrap());
    set_lifecycle(&mut world, LifecycleRow { immutable, ..LifecycleRow::default() });
    let refusal = DeletionRefusal::Immutable { tag: "v1".parse().unwrap(), digest: digest("other") };
    assert_eq!(world.put(image("m", &[], &["v1"])), refused(refusal));
}
