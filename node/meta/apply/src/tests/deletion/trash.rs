//! Content goes to the trash when a client or a rule deletes it.

use super::super::world::{PIN_MS, World, digest, image, index, large, large_part, repo, tag};
use super::{
    WINDOW_MS, WorldEvent, delete, delete_tag, deleted, expire, forget, held, hold, is_active, place, progress,
    ready_world, refused, restore, run, set_lifecycle, trash,
};
use portolan_meta::command::{Command, DeletionCommand, PutManifest};
use portolan_meta::deletion::{trash_after, trashed_reference};
use portolan_meta::family::Family;
use portolan_meta::limits;
use portolan_meta::outcome::{DeletionProgress, DeletionRefusal, Outcome, Refusal};
use portolan_meta::query;
use portolan_meta::row::{LifecycleRow, RetentionRule, TrashRow};

#[test]
fn a_deleted_image_disappears_for_clients_but_keeps_its_blobs() {
    let mut world = ready_world();
    world.upload(1, "app", "layer");
    world.put_ok(PutManifest { subject: Some(digest("subject")), ..image("m", &["layer"], &["v1", "v2"]) });
    world.now_ms += PIN_MS;
    let at_ms = world.now_ms;
    assert_eq!(delete(&mut world, "m"), deleted(2));
    assert!(!is_active(&world, "m"));
    assert_eq!((world.tags("app").unwrap().len(), world.count(Family::Referrers)), (0, 0));
    assert_eq!(query::catalog(&world.state, None, 10).unwrap(), []);
    assert_eq!(delete(&mut world, "m"), Outcome::Refused(Refusal::UnknownManifest));
    assert_eq!(trash(&world, &["m"]), ["m", "m:v1", "m:v2"]);
    for entry in trash_after(&world.state, None, 10).unwrap() {
        // The tags were pushed and then deleted.
        let revision = if entry.tag.is_some() { 2 } else { 0 };
        let (by, rule) = ("tester".to_owned(), String::new());
        assert_eq!(entry.row, TrashRow { at_ms, until_ms: at_ms + WINDOW_MS, by, rule, revision });
    }
    assert_eq!(world.collect(&["layer"]), 0);
    assert!(world.visible("app", "layer"));
}

#[test]
fn a_deleted_tag_can_be_found_by_its_name_until_it_is_pushed_again() {
    let mut world = ready_world();
    world.put_ok(image("m", &[], &["v1"]));
    let found = |world: &World| {
        let entry = trashed_reference(&world.state, &repo("app"), &tag("v1").into()).unwrap();
        entry.map(|entry| (entry.manifest, entry.tag))
    };
    assert_eq!(found(&world), None);
    assert_eq!(delete_tag(&mut world, "v1"), Outcome::Done);
    assert_eq!(found(&world), Some((place(&world, "m"), Some(tag("v1")))));
    assert!(is_active(&world, "m"));
    world.put_ok(image("other", &[], &["v1"]));
    assert_eq!(found(&world), None);
    world.check();
}

#[test]
fn an_index_protects_its_platforms_until_it_is_in_the_trash() {
    let mut world = ready_world();
    world.put_ok(image("m", &[], &["v1"]));
    world.put_ok(index("all", &["m"], &["latest"]));
    assert_eq!(delete(&mut world, "m"), Outcome::Refused(Refusal::ListedByIndex(vec![digest("all")])));
    assert_eq!(delete(&mut world, "all"), deleted(1));
    assert!(is_active(&world, "m"), "a platform stays until its index is removed permanently");
    assert_eq!(delete(&mut world, "m"), deleted(1));
    assert_eq!(trash(&world, &["m", "all"]), ["all", "all:latest", "m", "m:v1"]);
}

#[test]
fn a_held_image_cannot_be_deleted_by_a_client_or_a_rule() {
    let until_ms = |world: &World| Some(world.now_ms + PIN_MS);
    for held_manifest in ["all", "m"] {
        let mut world = ready_world();
        world.put_ok(image("m", &[], &[]));
        world.put_ok(index("all", &["m"], &["v1"]));
        let until_ms = until_ms(&world);
        hold(&mut world, held_manifest, until_ms);
        assert_eq!(delete(&mut world, "all"), held(until_ms), "{held_manifest}");
        assert_eq!(delete_tag(&mut world, "v1"), held(until_ms), "{held_manifest}");
        world.now_ms += PIN_MS / 2;
        let rule = expire(&world, "all", &["v1"]);
        assert_eq!(run(&mut world, rule), progress(0, 0), "{held_manifest}");
        world.now_ms += PIN_MS;
        assert_eq!(delete(&mut world, "all"), deleted(1), "the hold has ended");
    }
}

#[test]
fn the_signature_and_the_sbom_of_a_held_image_cannot_be_deleted() {
    let mut world = ready_world();
    world.put_ok(image("platform", &[], &[]));
    world.put_ok(index("all", &["platform"], &["v1"]));
    let signature = format!("sha256-{}.sig", digest("all").hex());
    world.put_ok(image("signature", &[], &[&signature]));
    world.put_ok(PutManifest { subject: Some(digest("all")), ..image("sbom", &[], &[]) });
    for held_manifest in ["all", "platform"] {
        let until_ms = Some(world.now_ms + PIN_MS);
        hold(&mut world, held_manifest, until_ms);
        assert_eq!(delete(&mut world, "sbom"), held(until_ms), "{held_manifest}");
        assert_eq!(delete(&mut world, "signature"), held(until_ms), "{held_manifest}");
        assert_eq!(delete_tag(&mut world, &signature), held(until_ms), "{held_manifest}");
        world.now_ms += PIN_MS;
    }
    assert_eq!(delete(&mut world, "sbom"), deleted(0), "the holds have ended");
    assert_eq!(delete(&mut world, "signature"), deleted(1));
}

#[test]
fn a_rule_deletes_only_what_has_not_changed_since_it_was_evaluated() {
    // What happens between the evaluation and the apply, and the deleted tags and images.
    let cases: [(&str, &[&str], WorldEvent, u32, u32); 13] = [
        ("nothing", &["v1"], |_| {}, 1, 1),
        ("the tag moves", &["v1"], |world| world.put_ok(image("other", &[], &["v1"])), 0, 0),
        ("one of two tags moves", &["v1", "v2"], |world| world.put_ok(image("other", &[], &["v1"])), 1, 1),
        (
            "the tag is deleted and pushed again",
            &["v1"],
            |world| {
                assert_eq!(delete_tag(world, "v1"), Outcome::Done);
                world.put_ok(image("m", &[], &["v1"]));
            },
            0,
            0,
        ),
        ("the same image is pushed", &["v1", "v2"], |world| world.put_ok(image("m", &[], &[])), 0, 0),
        ("the image is pulled", &["v1", "v2"], |world| record_pull(world, "m"), 0, 0),
        ("another image is pulled", &["v1", "v2"], |world| record_pull(world, "other"), 2, 1),
        ("an index lists the image", &["v1", "v2"], |world| world.put_ok(index("all", &["m"], &[])), 2, 0),
        (
            "the tag that another rule keeps moves",
            &["v1", "keep"],
            |world| world.put_ok(image("other", &[], &["keep"])),
            1,
            1,
        ),
        ("nothing; another tag is left", &["v1", "keep"], |_| {}, 1, 0),
        ("the image is deleted", &["v1"], |world| assert_eq!(delete(world, "m"), deleted(1)), 0, 0),
        (
            "a client changes the rules",
            &["v1"],
            |world| {
                let retention = Some(vec![RetentionRule::Untagged { ms: 1 }]);
                set_lifecycle(world, LifecycleRow { retention, ..LifecycleRow::default() });
            },
            0,
            0,
        ),
        ("nothing; the rule is about images without tags", &[], |_| {}, 0, 1),
    ];
    for (case, tags, happens, expired_tags, images) in cases {
        let mut world = ready_world();
        world.put_ok(image("other", &[], &[]));
        world.put_ok(image("m", &[], tags));
        world.now_ms += 10;
        // A rule never names the tag that another one keeps.
        let expired: Vec<&str> = tags.iter().copied().filter(|tag| *tag != "keep").collect();
        let rule = expire(&world, "m", &expired);
        world.now_ms += 10;
        happens(&mut world);
        assert_eq!(run(&mut world, rule), progress(expired_tags, images), "{case}");
        assert_eq!(is_active(&world, "m"), images == 0 && case != "the image is deleted", "{case}");
    }
}

fn record_pull(world: &mut World, manifest: &str) {
    let pulled = vec![place(world, manifest)];
    let command = DeletionCommand::RecordPulls { pulled, pushed: Vec::new(), reported_ms: world.now_ms, counts: None };
    assert_eq!(run(world, command), Outcome::Done);
}

#[test]
fn an_image_that_has_just_lost_its_tag_is_not_yet_untagged_for_a_rule() {
    let mut world = ready_world();
    world.put_ok(image("m", &[], &["v1"]));
    world.now_ms += 10;
    let rule = expire(&world, "m", &[]);
    world.now_ms += 10;
    assert_eq!(delete_tag(&mut world, "v1"), Outcome::Done);
    assert_eq!(run(&mut world, rule), progress(0, 0));
    world.now_ms += 10;
    let rule = expire(&world, "m", &[]);
    assert_eq!(run(&mut world, rule.clone()), progress(0, 1));
    assert_eq!(run(&mut world, rule), progress(0, 0), "a repeated command must change nothing");
}

#[test]
fn a_rule_never_deletes_what_belongs_to_another_image() {
    let mut world = ready_world();
    world.put_ok(image("m", &[], &["v1"]));
    let signature = format!("sha256-{}.sig", digest("m").hex());
    world.put_ok(image("signature", &[], &[&signature]));
    world.put_ok(PutManifest { subject: Some(digest("m")), ..image("sbom", &[], &[]) });
    world.now_ms += 10;
    let rules = [expire(&world, "signature", &[&signature]), expire(&world, "sbom", &[])];
    for _ in 0..2 {
        for rule in &rules {
            assert_eq!(run(&mut world, rule.clone()), progress(0, 0));
        }
        // They also stay while their image is in the trash.
        assert!(matches!(delete(&mut world, "m"), Outcome::ManifestDeleted { .. } | Outcome::Refused(_)));
    }
    assert!(is_active(&world, "signature") && is_active(&world, "sbom"));
}

#[test]
fn the_largest_images_are_deleted_in_bounded_applies() {
    let mut world = ready_world();
    let layers: Vec<String> = (0..limits::MANIFEST_CHILDREN).map(|number| format!("layer-{number}")).collect();
    for layer in &layers {
        world.upload(1, "app", layer);
    }
    let layers: Vec<&str> = layers.iter().map(String::as_str).collect();
    let names: Vec<String> = (0..2 * limits::TAGS_PER_DELETE + 1).map(|number| format!("v{number}")).collect();
    for names in names.chunks(limits::TAGS_PER_PUT) {
        world.put_ok(image("m", &layers, &names.iter().map(String::as_str).collect::<Vec<_>>()));
    }
    // `World::apply` checks the limit of rows.
    for outcome in [Outcome::MoreToDo, Outcome::MoreToDo, deleted(1)] {
        assert_eq!(delete(&mut world, "m"), outcome);
    }
    assert_eq!(trash(&world, &["m"]).len(), 1 + names.len());
    let restored = |tags, images, is_complete| {
        Outcome::Deletion(DeletionProgress { tags, images, is_complete, ..DeletionProgress::default() })
    };
    for outcome in [restored(256, 1, false), restored(256, 0, false), restored(1, 0, true)] {
        assert_eq!(restore(&mut world, "m", None), outcome);
    }
    assert_eq!(world.tags("app").unwrap().len(), names.len());
    let rule =
        |world: &World, names: &[String]| expire(world, "m", &names.iter().map(String::as_str).collect::<Vec<_>>());
    world.now_ms += 10;
    // All commands of a rule are proposed after one evaluation.
    let rules: Vec<_> = names.chunks(limits::TAGS_PER_EXPIRE).map(|names| rule(&world, names)).collect();
    for (rule, outcome) in rules.into_iter().zip([progress(256, 0), progress(256, 0), progress(1, 1)]) {
        assert_eq!(run(&mut world, rule), outcome);
    }
}

#[test]
fn without_a_restore_window_nothing_can_be_restored() {
    let mut world = World::ready();
    set_lifecycle(&mut world, LifecycleRow { restore_ms: Some(0), ..LifecycleRow::default() });
    world.put_ok(image("m", &[], &["v1"]));
    assert_eq!(delete(&mut world, "m"), deleted(1));
    assert_eq!(restore(&mut world, "m", None), refused(DeletionRefusal::RestoreExpired));
    assert_eq!(forget(&mut world, &["m"]), progress(0, 1));
    assert_eq!(world.count(Family::Manifests), 0);
}

#[test]
fn until_all_manifests_are_repaired_there_is_no_trash() {
    let mut world = World::at_level_2();
    world.upload(1, "app", "layer");
    world.run(1, large_part("large"));
    world.put_ok(large(image("large", &["layer"], &["v1", "v2"])));
    let until_ms = Some(world.now_ms + 1);
    hold(&mut world, "large", until_ms);
    assert_eq!(delete(&mut world, "large"), held(until_ms));
    world.now_ms += 1;
    assert_eq!(delete_tag(&mut world, "v1"), Outcome::Done);
    assert_eq!(delete(&mut world, "large"), deleted(1));
    assert_eq!(trash(&world, &["large"]), Vec::<String>::new());
    assert_eq!(world.count(Family::Manifests), 0, "uses and holds go with the manifest");
    let command = Command::DeleteBlob { repo: repo("app"), digest: digest("layer"), pin_ms: PIN_MS };
    assert_eq!(world.run(1, command), Outcome::Done);
    assert_eq!((world.count(Family::Pins), world.count(Family::Loc)), (0, 1), "nothing is collected yet");
    world.check();
}
