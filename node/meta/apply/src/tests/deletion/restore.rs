use super::super::world::{PIN_MS, World, digest, image, index, raised, tag};
use super::{
    WINDOW_MS, delete, delete_tag, deleted, forget, hold, is_active, place, progress, purge, ready_world, refused,
    restore, restore_tags, set_lifecycle, trash,
};
use portolan_meta::command::{Command, PutManifest};
use portolan_meta::deletion::ages;
use portolan_meta::family::Family;
use portolan_meta::level::HIDDEN_BLOBS;
use portolan_meta::outcome::{DeletionRefusal, Outcome, Refusal};
use portolan_meta::query;
use portolan_meta::row::{AckPolicy, LifecycleRow};
use portolan_oci::RepoName;

fn app() -> RepoName {
    "app".parse().unwrap()
}

#[test]
fn an_image_comes_back_whole_with_the_tags_that_have_not_moved() {
    let mut world = ready_world();
    world.upload(1, "app", "layer");
    world.put_ok(PutManifest { subject: Some(digest("subject")), ..image("m", &["layer"], &["v1", "v2", "v3"]) });
    assert_eq!(restore(&mut world, "m", None), refused(DeletionRefusal::NotInTrash));
    assert_eq!(delete(&mut world, "m"), deleted(3));
    world.put_ok(image("other", &[], &["v2", "v3"]));
    assert_eq!(delete_tag(&mut world, "v3"), Outcome::Done);
    world.now_ms += WINDOW_MS - 1;
    world.collect(&["layer"]);
    assert_eq!(restore(&mut world, "m", None), progress(1, 1));
    assert_eq!(world.tags("app").unwrap(), ["v1", "v2"]);
    let row = query::tag(&world.state, &app(), &tag("v1")).unwrap().unwrap();
    assert_eq!((row.digest, row.revision, row.by.as_str()), (digest("m"), 3, "restorer"));
    let found = query::manifest(&world.state, &app(), &digest("m")).unwrap().unwrap();
    assert_eq!(found.bytes, "m");
    assert!(world.visible("app", "layer"));
    assert_eq!(world.count(Family::Referrers), 1);
    assert_eq!(query::catalog(&world.state, None, 10).unwrap(), [app()]);
    let ages = ages(&world.state, &place(&world, "m"), &found.row).unwrap();
    let protected = (world.now_ms, world.now_ms + WINDOW_MS);
    assert_eq!((ages.pulled_ms, ages.protected_ms), protected, "rules must not delete it again immediately");
    assert_eq!(trash(&world, &["m", "other"]), ["other:v3"]);
    assert_eq!(restore(&mut world, "m", None), refused(DeletionRefusal::NotInTrash));
}

#[test]
fn a_tag_can_be_restored_alone() {
    let mut world = ready_world();
    world.put_ok(image("m", &[], &["v1", "v2"]));
    for name in ["v1", "v2"] {
        assert_eq!(delete_tag(&mut world, name), Outcome::Done);
    }
    assert_eq!(restore(&mut world, "m", Some("v1")), progress(1, 0));
    assert_eq!(restore(&mut world, "m", Some("v1")), refused(DeletionRefusal::NotInTrash));
    assert_eq!(world.tags("app").unwrap(), ["v1"]);
    // The image is deleted with one tag, and restored with another one that was deleted before.
    assert_eq!(delete(&mut world, "m"), deleted(1));
    assert_eq!(restore(&mut world, "m", Some("v2")), progress(1, 1));
    assert_eq!(world.tags("app").unwrap(), ["v2"]);
    assert_eq!(delete_tag(&mut world, "v2"), Outcome::Done);
    world.put_ok(image("other", &[], &["v2"]));
    assert_eq!(restore(&mut world, "m", Some("v2")), progress(0, 0), "the tag points to another image by now");
    world.now_ms += WINDOW_MS;
    assert_eq!(restore(&mut world, "m", Some("v1")), refused(DeletionRefusal::RestoreExpired));
}

#[test]
fn an_image_comes_back_with_the_wanted_tags_only() {
    let mut world = ready_world();
    world.put_ok(image("m", &[], &["v1", "v2", "v3"]));
    for (wanted, restored) in [(&[][..], 0), (&["v1", "v3", "unknown"][..], 2)] {
        assert_eq!(delete(&mut world, "m"), deleted(3));
        assert_eq!(restore_tags(&mut world, "m", Some(wanted)), progress(restored, 1));
        assert_eq!(world.tags("app").unwrap().len(), usize::try_from(restored).unwrap());
        assert!(matches!(restore(&mut world, "m", None), Outcome::Deletion(_)));
    }
}

#[test]
fn an_image_is_not_restored_without_its_platforms_or_after_its_window() {
    let mut world = ready_world();
    for name in ["one", "two"] {
        world.put_ok(image(name, &[], &[]));
    }
    world.put_ok(index("all", &["one", "two"], &["v1"]));
    for name in ["all", "one"] {
        assert!(matches!(delete(&mut world, name), Outcome::ManifestDeleted { .. }));
    }
    let lacks = refused(DeletionRefusal::LacksManifests(vec![digest("one")]));
    assert_eq!(restore(&mut world, "all", None), lacks);
    assert!(!is_active(&world, "all"));
    assert_eq!(restore(&mut world, "one", None), progress(0, 1));
    assert_eq!(restore(&mut world, "all", None), progress(1, 1));
    assert_eq!(delete(&mut world, "all"), deleted(1));
    world.now_ms += WINDOW_MS;
    assert_eq!(restore(&mut world, "all", None), refused(DeletionRefusal::RestoreExpired));
    assert_eq!(restore(&mut world, "unknown", None), refused(DeletionRefusal::NotInTrash));
}

#[test]
fn a_platform_can_be_restored_as_long_as_its_index() {
    let mut world = ready_world();
    world.put_ok(image("platform", &[], &[]));
    world.put_ok(index("all", &["platform"], &[]));
    assert_eq!(delete(&mut world, "all"), deleted(0));
    // From now on, deleted images cannot be restored.
    set_lifecycle(&mut world, LifecycleRow { restore_ms: Some(0), ..LifecycleRow::default() });
    assert_eq!(delete(&mut world, "platform"), deleted(0));
    for name in ["platform", "all"] {
        assert_eq!(restore(&mut world, name, None), progress(0, 1), "{name}");
    }
}

#[test]
fn an_image_with_a_hold_can_be_restored_after_its_window() {
    let mut world = ready_world();
    world.put_ok(image("m", &[], &[]));
    assert_eq!(delete(&mut world, "m"), deleted(0));
    hold(&mut world, "m", None);
    world.now_ms += WINDOW_MS;
    assert_eq!(restore(&mut world, "m", None), progress(0, 1));
}

#[test]
fn below_level_6_deleting_a_blob_first_removes_the_images_in_the_trash_that_need_it() {
    let mut world = ready_world();
    for blob in ["layer", "other"] {
        world.upload(1, "app", blob);
    }
    world.put_ok(image("m", &["layer", "other"], &["v1"]));
    world.put_ok(image("platform", &["layer"], &[]));
    world.put_ok(index("all", &["platform"], &[]));
    world.put_ok(image("unrelated", &["other"], &[]));
    let delete_blob = |blob: &str| Command::DeleteBlob { repo: app(), digest: digest(blob), pin_ms: PIN_MS };
    for name in ["all", "platform", "unrelated"] {
        assert_eq!(delete(&mut world, name), deleted(0));
    }
    let needed = Outcome::Refused(Refusal::ReferredTo(vec![digest("m")]));
    assert_eq!(world.run(1, delete_blob("layer")), needed);
    assert_eq!(delete(&mut world, "m"), deleted(1));
    world.now_ms += PIN_MS;
    assert_eq!(world.run(1, delete_blob("layer")), Outcome::Done);
    world.check();
    assert_eq!(query::blob(&world.state, &digest("layer")).unwrap(), None, "its file is deleted immediately");
    assert_eq!(trash(&world, &["m", "all", "platform", "unrelated"]), ["unrelated"]);
    assert_eq!(restore(&mut world, "m", None), refused(DeletionRefusal::NotInTrash));
    assert_eq!(restore(&mut world, "unrelated", None), progress(0, 1));
    assert_eq!(world.run(1, delete_blob("layer")), Outcome::Refused(Refusal::UnknownBlob));
    assert_eq!(purge(&mut world, &["unrelated"]), progress(0, 0), "an active image is not purged");
}

/// The images `m` and `n` are in the trash, and a client has deleted their layer.
fn with_deleted_layer() -> World {
    let mut world = raised(ready_world(), HIDDEN_BLOBS);
    world.set_ack("", AckPolicy { regions: 1, copies: 1 });
    world.upload(1, "app", "layer");
    for name in ["m", "n"] {
        world.put_ok(image(name, &["layer"], &[]));
        assert_eq!(delete(&mut world, name), deleted(0));
    }

    let deletion = Command::DeleteBlob { repo: app(), digest: digest("layer"), pin_ms: PIN_MS };
    assert_eq!(world.run(1, deletion.clone()), Outcome::Done);
    assert_eq!(world.run(1, deletion), Outcome::Refused(Refusal::UnknownBlob));
    world.check();
    world
}

#[test]
fn a_deleted_blob_is_hidden_until_its_image_is_restored() {
    let mut world = with_deleted_layer();
    assert!(!world.visible("app", "layer"));
    assert_eq!(world.collect(&["layer"]), 0);
    assert_eq!(query::repos_showing(&world.state, &digest("layer"), 1).unwrap(), [app()], "its loss would count");

    let mount = Command::MountBlob { repo: "other".parse().unwrap(), from: app(), digest: digest("layer"), pin_ms: 1 };
    assert_eq!(world.run(1, mount), Outcome::Refused(Refusal::UnknownBlob));
    let unknown = Outcome::Refused(Refusal::ChildrenUnknown(vec![digest("layer")]));
    assert_eq!(world.put(image("new", &["layer"], &[])), unknown);

    assert_eq!(restore(&mut world, "m", None), progress(0, 1));
    assert!(world.visible("app", "layer"));
    assert_eq!(delete(&mut world, "m"), deleted(0));
    assert!(world.visible("app", "layer"), "a push may rely on the blob again");
}

#[test]
fn an_upload_shows_a_hidden_blob_again() {
    let mut world = with_deleted_layer();
    world.upload(1, "app", "layer");
    world.check();
    assert!(world.visible("app", "layer"));
}

#[test]
fn a_hidden_blob_is_collected_when_its_last_image_leaves_the_trash() {
    let mut world = with_deleted_layer();
    world.now_ms += WINDOW_MS;

    for (name, collected) in [("m", 0), ("n", 1)] {
        assert_eq!(forget(&mut world, &[name]), progress(0, 1));
        assert!(!world.visible("app", "layer"), "{name}");
        assert_eq!(world.collect(&["layer"]), collected, "{name}");
    }
}
