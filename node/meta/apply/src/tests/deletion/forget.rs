use super::super::world::{GRACE_MS, PIN_MS, World, digest, image, index, large_part, tag};
use super::{
    WINDOW_MS, WorldEvent, delete, delete_tag, deleted, forget, held, hold, is_active, place, progress, purge,
    ready_world, run, trash,
};
use portolan_meta::command::{Command, DeletionCommand, PutManifest, TrashedTag};
use portolan_meta::family::Family;
use portolan_meta::id::RepoId;
use portolan_meta::limits;
use portolan_meta::manifest_tree::abandoned_parts;
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::query;

#[test]
fn an_image_is_removed_after_its_window_and_its_blobs_stay_pinned() {
    let mut world = ready_world();
    world.upload(1, "app", "layer");
    world.put_ok(image("m", &["layer"], &["v1"]));
    assert_eq!(delete(&mut world, "m"), deleted(1));
    world.now_ms += WINDOW_MS - 1;
    assert_eq!(forget(&mut world, &["m"]), progress(0, 0), "it can still be restored");
    world.now_ms += 1;
    assert_eq!(forget(&mut world, &["m"]), progress(0, 1));
    assert_eq!((world.count(Family::Manifests), world.count(Family::Edges)), (0, 0));
    assert_eq!(trash(&world, &["m"]), Vec::<String>::new());
    assert_eq!(world.collect(&["layer"]), 0, "a push may skip the layer because it has just seen it");
    assert!(world.visible("app", "layer"));
    world.now_ms += GRACE_MS;
    assert_eq!(world.collect(&["layer"]), 1);
    assert_eq!(forget(&mut world, &["m"]), progress(0, 0), "a repeated command must change nothing");
}

#[test]
fn a_tag_in_the_trash_is_removed_after_its_window() {
    let mut world = ready_world();
    world.put_ok(image("m", &[], &["v1", "v2"]));
    for name in ["v1", "v2"] {
        assert_eq!(delete_tag(&mut world, name), Outcome::Done);
    }
    let command = |world: &World, name: &str, is_purge| {
        let tags = vec![TrashedTag { manifest: place(world, "m"), tag: tag(name) }];
        DeletionCommand::Forget { manifests: Vec::new(), tags, pin_ms: GRACE_MS, is_purge }
    };
    for (name, is_purge, waits, tags) in [("v1", false, 0, 0), ("v2", true, 0, 1), ("v1", false, WINDOW_MS, 1)] {
        world.now_ms += waits;
        let command = command(&world, name, is_purge);
        assert_eq!(run(&mut world, command), progress(tags, 0), "{name}");
    }
    assert!(trash(&world, &["m"]).is_empty() && is_active(&world, "m"));
}

#[test]
fn a_platform_in_the_trash_stays_as_long_as_its_index() {
    let mut world = ready_world();
    world.put_ok(image("m", &[], &[]));
    world.put_ok(index("inner", &["m"], &[]));
    world.put_ok(index("outer", &["inner"], &[]));
    for name in ["outer", "inner", "m"] {
        assert_eq!(delete(&mut world, name), deleted(0));
    }
    world.now_ms += WINDOW_MS;
    assert_eq!(forget(&mut world, &["m", "inner"]), progress(0, 0));
    assert_eq!(forget(&mut world, &["m", "inner", "outer"]), progress(0, 1));
    assert_eq!(forget(&mut world, &["inner", "m"]), progress(0, 2));
}

#[test]
fn purging_a_platform_removes_the_indexes_that_need_it() {
    let mut world = ready_world();
    world.upload(1, "app", "layer");
    world.put_ok(image("m", &["layer"], &[]));
    world.put_ok(image("sibling", &[], &[]));
    world.put_ok(index("inner", &["m", "sibling"], &[]));
    world.put_ok(index("outer", &["inner"], &["v1"]));
    for (name, tags) in [("outer", 1), ("inner", 0), ("m", 0)] {
        assert_eq!(delete(&mut world, name), deleted(tags));
    }
    world.now_ms += WINDOW_MS / 2;
    world.upload(1, "app", "layer");
    assert_eq!(purge(&mut world, &["m"]), progress(0, 1));
    assert_eq!(trash(&world, &["sibling"]), ["sibling"], "the indexes are gone, and their platforms follow");
    assert_eq!(forget(&mut world, &["sibling"]), progress(0, 1));
    assert!(!world.visible("app", "layer"), "a purge also ends the pin of the upload");
    assert_eq!(world.collect(&["layer"]), 1);
}

#[test]
fn what_belongs_to_an_image_is_removed_with_it_unless_something_else_needs_it() {
    // A change while the index is in the trash, and the attached images that stay.
    let cases: [(&str, WorldEvent, &[&str]); 7] = [
        ("nothing", |_| {}, &[]),
        ("a tag", |world| world.put_ok(image("platform", &[], &["v2"])), &["platform"]),
        ("another tag of the signature", |world| world.put_ok(image("signature", &[], &["key"])), &["signature"]),
        ("another index", |world| world.put_ok(index("other", &["platform"], &[])), &["platform"]),
        (
            "another index in the trash",
            |world| {
                world.put_ok(index("other", &["platform"], &[]));
                world.now_ms += 1;
                assert_eq!(delete(world, "other"), deleted(0));
            },
            &["platform"],
        ),
        ("a hold", |world| hold(world, "sbom", None), &["sbom"]),
        ("a hold on the signature", |world| hold(world, "signature", None), &["signature"]),
    ];
    for (case, happens, stay) in cases {
        let mut world = ready_world();
        world.put_ok(image("platform", &[], &[]));
        world.put_ok(index("all", &["platform"], &["v1"]));
        let signature = format!("sha256-{}.sig", digest("all").hex());
        world.put_ok(image("signature", &[], &[&signature]));
        world.put_ok(PutManifest { subject: Some(digest("all")), ..image("sbom", &[], &[]) });
        world.put_ok(PutManifest { subject: Some(digest("sbom")), ..image("sbom-signature", &[], &[]) });
        assert_eq!(delete(&mut world, "all"), deleted(1));
        happens(&mut world);
        let attached = ["platform", "signature", "sbom", "sbom-signature"];
        assert!(attached.iter().all(|name| is_active(&world, name)), "{case}");
        world.now_ms += WINDOW_MS;
        // The rounds repeat this while something is removed.
        let all = ["all", "platform", "signature", "sbom", "sbom-signature"];
        while forget(&mut world, &all) != progress(0, 0) {}
        let remaining: Vec<&str> = attached.into_iter().filter(|name| is_active(&world, name)).collect();
        let expected: Vec<&str> = if stay == ["sbom"] { vec!["sbom", "sbom-signature"] } else { stay.to_vec() };
        assert_eq!(remaining, expected, "{case}");
        world.check();
    }
}

#[test]
fn what_is_still_pulled_after_the_deletion_of_its_image_stays() {
    let mut world = World::ready();
    let platforms = ["used", "unused"];
    for name in platforms {
        world.put_ok(image(name, &[], &[]));
    }
    world.put_ok(index("all", &platforms, &["v1"]));
    let signature = format!("sha256-{}.sig", digest("all").hex());
    world.put_ok(image("signature", &[], &[&signature]));
    let pull = |world: &mut World, names: &[&str]| {
        let pulled = names.iter().map(|name| place(world, name)).collect();
        let command =
            DeletionCommand::RecordPulls { pulled, pushed: Vec::new(), reported_ms: world.now_ms, counts: None };
        assert_eq!(run(world, command), Outcome::Done);
    };
    assert_eq!(delete(&mut world, "all"), deleted(1));
    // A node reports pulls of the image from before its deletion.
    pull(&mut world, &["used", "unused", "signature"]);
    world.now_ms += limits::PULL_INTERVAL_MS;
    pull(&mut world, &["used", "signature"]);
    world.now_ms += limits::RESTORE_MS;
    assert_eq!(forget(&mut world, &["all"]), progress(0, 1));
    assert!(is_active(&world, "used") && is_active(&world, "signature"));
    assert_eq!(world.tags("app").unwrap(), [signature]);
    assert_eq!(trash(&world, &["unused"]), ["unused"]);
}

#[test]
fn an_image_stays_in_the_trash_while_an_index_may_follow_its_new_platform() {
    let mut world = ready_world();
    world.put_ok(image("platform", &[], &[]));
    world.put_ok(index("all", &["platform"], &[]));
    assert_eq!(delete(&mut world, "all"), deleted(0));
    world.now_ms += WINDOW_MS;
    // A client pushes a new index. It begins with the platform, which has not changed.
    world.put_ok(image("platform", &[], &[]));
    assert_eq!(forget(&mut world, &["all"]), progress(0, 0));
    world.put_ok(index("new", &["platform"], &["v1"]));
    assert_eq!(forget(&mut world, &["all"]), progress(0, 1));
    assert!(is_active(&world, "platform"));
}

#[test]
fn a_hold_also_protects_an_image_in_the_trash() {
    let mut world = ready_world();
    world.put_ok(image("m", &[], &[]));
    world.put_ok(image("other", &[], &[]));
    for name in ["m", "other"] {
        assert_eq!(delete(&mut world, name), deleted(0));
    }
    let until_ms = Some(world.now_ms + 2 * WINDOW_MS);
    hold(&mut world, "m", until_ms);
    world.now_ms += WINDOW_MS;
    assert_eq!(forget(&mut world, &["m"]), progress(0, 0));
    assert_eq!(purge(&mut world, &["m"]), held(until_ms), "a client must learn why nothing was purged");
    assert_eq!(purge(&mut world, &["m", "other"]), progress(0, 1));
    world.now_ms += WINDOW_MS;
    assert_eq!(forget(&mut world, &["m"]), progress(0, 1));
    assert_eq!(world.count(Family::Manifests), 0);
}

#[test]
fn parts_are_removed_if_their_manifest_is_not_put_in_time() {
    let mut world = ready_world();
    assert_eq!(world.run(1, large_part("m")), Outcome::Done);
    assert_eq!(abandoned_parts(&world.state, RepoId(0), world.now_ms).unwrap(), (vec![], None));
    world.now_ms += limits::STAGED_MS - 1;
    assert_eq!(forget(&mut world, &["m"]), progress(0, 0));
    assert_eq!(world.count(Family::Manifests), 2, "the part and its expiry row");
    world.now_ms += 1;
    let found = abandoned_parts(&world.state, RepoId(0), world.now_ms).unwrap();
    assert_eq!(found, (vec![place(&world, "m")], None));
    assert_eq!(forget(&mut world, &["m"]), progress(0, 0));
    assert_eq!(world.count(Family::Manifests), 0);
}

#[test]
fn many_images_are_removed_in_bounded_applies() {
    let mut world = ready_world();
    let names: Vec<String> = (0..limits::TRASH_PER_FORGET).map(|number| format!("image-{number}")).collect();
    let layers: Vec<String> = (0..10).map(|number| format!("layer-{number}")).collect();
    for layer in &layers {
        world.upload(1, "app", layer);
    }
    let layers: Vec<&str> = layers.iter().map(String::as_str).collect();
    for name in &names {
        world.put_ok(image(name, &layers, &[]));
    }
    // Deleted without checks of the whole state, which take long.
    for name in &names {
        let (repo, digest) = ("app".parse().unwrap(), digest(name));
        let command = Command::DeleteManifest { repo, digest, grace_ms: 0, by: String::new() };
        assert_eq!(world.run(1, command), deleted(0));
    }
    world.now_ms += WINDOW_MS;
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let (mut removed, mut applies) = (0, 0);
    loop {
        let Outcome::Deletion(step) = forget(&mut world, &names) else { panic!("refused") };
        (removed, applies) = (removed + step.images, applies + 1);
        if step.is_complete {
            break;
        }
        assert!(step.images > 0, "each apply must remove something");
    }
    assert_eq!((removed as usize, world.count(Family::Edges)), (names.len(), 0));
    assert!(applies > 1);
    let too_many = forget(&mut world, &[&names[..], &["one more"]].concat());
    assert!(matches!(too_many, Outcome::Refused(Refusal::TooMany { .. })));
    world.now_ms += PIN_MS + GRACE_MS;
    assert_eq!(world.collect(&layers), 10);
    assert_eq!(query::blobs_after(&world.state, None, 10).unwrap(), []);
}
