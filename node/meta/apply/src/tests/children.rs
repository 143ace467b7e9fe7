//! Tests of manifests with more children than one put can carry.

use super::world::{GRACE_MS, LARGE, PIN_MS, World, child, digest, image, index, large, large_part, repo};
use portolan_meta::command::{Command, PutManifest};
use portolan_meta::family::Family;
use portolan_meta::limits;
use portolan_meta::manifest_tree::ManifestWalk;
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::query;
use portolan_meta::row::{Child, ChildKind, ManifestPlace};

/// Enough layers for three groups, the last of which is not full.
const LAYERS: usize = 2 * limits::MANIFEST_CHILDREN + 10;

fn layers() -> Vec<String> {
    (0..LAYERS).map(|number| format!("layer-{number}")).collect()
}

fn groups() -> Vec<Vec<Child>> {
    let children: Vec<Child> = layers().iter().map(|layer| child(layer, ChildKind::Blob)).collect();
    children.chunks(limits::MANIFEST_CHILDREN).map(<[Child]>::to_vec).collect()
}

fn put_group(group: usize, children: &[Child]) -> Command {
    let group = u16::try_from(group).unwrap();
    let (repo, digest, children) = (repo("app"), digest("large"), children.to_vec());
    Command::PutManifestChildren { repo, digest, group, children, absent: Vec::new() }
}

fn put() -> PutManifest {
    PutManifest { groups: 3, is_durable: true, ..large(image("large", &[], &["v1"])) }
}

fn delete(name: &str) -> Command {
    Command::DeleteManifest { repo: repo("app"), digest: digest(name), grace_ms: GRACE_MS, by: String::new() }
}

fn sweep(world: &mut World) -> Outcome {
    let manifest = place(world);
    world.run(2, Command::SweepManifest { manifest })
}

fn place(world: &World) -> ManifestPlace {
    let repo = query::repo(&world.state, &repo("app")).unwrap().unwrap().id;
    ManifestPlace { repo, digest: digest("large") }
}

/// A state in which all layers were pushed.
fn world_with_layers() -> World {
    let mut world = World::at_level_2();
    for layer in layers() {
        world.upload(1, "app", &layer);
    }
    world
}

fn put_groups(world: &mut World) {
    assert_eq!(world.run(1, large_part("large")), Outcome::Done);
    for (number, group) in groups().iter().enumerate() {
        assert_eq!(world.run(1, put_group(number, group)), Outcome::Done);
    }
}

#[test]
fn a_manifest_with_groups_appears_only_when_it_is_complete() {
    let mut world = world_with_layers();
    assert_eq!(world.run(1, large_part("large")), Outcome::Done);
    let groups = groups();
    for (number, group) in groups.iter().enumerate().skip(1) {
        assert_eq!(world.run(1, put_group(number, group)), Outcome::Done);
    }
    assert_eq!(world.put(put()), Outcome::Refused(Refusal::PartsMissing), "one group of children is missing");
    assert_eq!(world.run(1, put_group(0, &groups[0])), Outcome::Done);
    assert_eq!(world.tags("app"), None);
    assert_eq!(query::manifest(&world.state, &repo("app"), &digest("large")).unwrap(), None);
    world.check();
    let unchecked = PutManifest { is_durable: false, ..put() };
    assert_eq!(world.put(unchecked), Outcome::Refused(Refusal::DurabilityUnseen));
    // The pins expire before the put.
    world.now_ms += 2 * PIN_MS;
    world.put_ok(put());
    world.put_ok(put());
    world.check();
    for layer in [0, LAYERS / 2, LAYERS - 1] {
        assert!(world.visible("app", &format!("layer-{layer}")), "{layer}");
    }
    let found = query::manifest(&world.state, &repo("app"), &digest("large")).unwrap().unwrap();
    assert_eq!(found.bytes.len(), LARGE);
    world.put_ok(index("index", &["large"], &[]));
    for limit in [1, 100, 10_000] {
        let mut walk = ManifestWalk::new(vec![child("index", ChildKind::Manifest), child("layer-0", ChildKind::Blob)]);
        let mut blobs = Vec::new();
        while !walk.is_done() {
            blobs.extend(walk.step(&world.state, &repo("app"), limit).unwrap());
        }
        assert_eq!(blobs.len(), LAYERS, "each blob must be returned once, {limit} per step");
    }
}

#[test]
fn a_group_over_a_limit_or_with_unknown_children_is_refused() {
    let mut world = World::at_level_2();
    let many = vec![child("x", ChildKind::Blob); limits::MANIFEST_CHILDREN + 1];
    assert!(matches!(world.run(1, put_group(0, &many)), Outcome::Refused(Refusal::TooMany { .. })));
    let out_of_range = put_group(usize::from(limits::MANIFEST_GROUPS), &[]);
    assert!(matches!(world.run(1, out_of_range), Outcome::Refused(Refusal::TooMany { .. })));
    let unknown = Outcome::Refused(Refusal::ChildrenUnknown(vec![digest("x")]));
    assert_eq!(world.run(1, put_group(0, &many[..1])), unknown);
    world.check();
}

#[test]
fn an_abandoned_push_is_removed_in_steps_after_it_expires() {
    let mut world = world_with_layers();
    let place = place(&world);
    put_groups(&mut world);
    let rows = |world: &World| world.count(Family::Edges);
    assert_eq!(
        (sweep(&mut world), rows(&world)),
        (Outcome::Done, LAYERS),
        "the push may still continue, so its groups must remain"
    );
    world.now_ms += limits::STAGED_MS;
    let found = portolan_meta::manifest_tree::partial_manifests(&world.state, None, 10).unwrap();
    assert_eq!(found.iter().map(|(found, _)| *found).collect::<Vec<_>>(), [place]);
    for _ in 0..3 {
        assert_eq!(sweep(&mut world), Outcome::MoreToDo);
        assert_eq!(
            world.put(put()),
            Outcome::Refused(Refusal::PartsMissing),
            "the push must fail after its groups were removed"
        );
        world.check();
    }
    assert_eq!(sweep(&mut world), Outcome::Done);
    assert_eq!((rows(&world), world.count(Family::Manifests)), (0, 0));
    assert!(world.visible("app", "layer-0"), "another client may rely on the layer");
    assert_eq!(portolan_meta::manifest_tree::partial_manifests(&world.state, None, 10).unwrap(), []);
    assert_eq!(world.put(put()), Outcome::Refused(Refusal::PartsMissing));
}

#[test]
fn a_large_manifest_is_deleted_at_once_and_its_edges_in_steps() {
    let mut world = world_with_layers();
    put_groups(&mut world);
    world.put_ok(put());
    world.now_ms += 2 * PIN_MS;
    assert_eq!(world.run(1, delete("large")), Outcome::ManifestDeleted { tags: 1 });
    assert_eq!(world.tags("app").unwrap(), Vec::<String>::new());
    assert_eq!(query::manifest(&world.state, &repo("app"), &digest("large")).unwrap(), None);
    assert_eq!(world.run(1, delete("large")), Outcome::Refused(Refusal::UnknownManifest));
    for _ in 0..3 {
        world.check();
        assert_eq!(sweep(&mut world), Outcome::MoreToDo);
    }
    assert_eq!(sweep(&mut world), Outcome::Done);
    assert_eq!((world.count(Family::Edges), world.count(Family::Manifests)), (0, 0));
    assert!(
        world.visible("app", "layer-0") && world.visible("app", &format!("layer-{}", LAYERS - 1)),
        "the blobs must remain visible during the grace period"
    );
    world.check();
}

#[test]
fn a_new_push_takes_over_the_groups_of_an_unfinished_deletion() {
    let mut world = world_with_layers();
    put_groups(&mut world);
    world.put_ok(put());
    assert_eq!(world.run(1, delete("large")), Outcome::ManifestDeleted { tags: 1 });
    assert_eq!(sweep(&mut world), Outcome::MoreToDo);
    assert_eq!(world.put(put()), Outcome::Refused(Refusal::PartsMissing), "the remaining groups are incomplete");
    put_groups(&mut world);
    assert_eq!(
        world.run(2, delete("large")),
        Outcome::Refused(Refusal::UnknownManifest),
        "the manifest was already deleted"
    );
    assert_eq!(sweep(&mut world), Outcome::Done);
    world.put_ok(put());
    assert_eq!(sweep(&mut world), Outcome::Done);
    assert_eq!(world.count(Family::Edges), LAYERS);
    world.check();
}

#[test]
fn from_level_2_on_a_repeated_push_adds_missing_edges() {
    for is_large in [false, true] {
        let mut world = World::new();
        world.upload(1, "app", "layer");
        world.upload(1, "app", "foreign");
        let put = |layers: &[&str]| {
            let put = image("image", layers, &[]);
            if is_large { large(put) } else { put }
        };
        world.run(1, large_part("image"));
        world.put_ok(put(&["layer"]));
        world.put_ok(put(&["layer", "foreign"]));
        assert_eq!(world.count(Family::Edges), 1, "the first release does not add edges");
        assert_eq!(world.run(1, Command::RaiseLevel { level: 2 }), Outcome::Done);
        for layers in [&["layer", "foreign"][..], &["layer"], &["foreign", "layer", "layer"]] {
            world.put_ok(put(layers));
            assert_eq!(world.count(Family::Edges), 2, "{layers:?}");
            world.check();
        }
        world.now_ms += 2 * PIN_MS;
        world.upload(1, "app", "tick");
        assert!(world.visible("app", "foreign"));
        assert!(matches!(world.run(1, delete("image")), Outcome::ManifestDeleted { .. }));
        assert_eq!(world.count(Family::Edges), 0);
        world.check();
    }
}

#[test]
fn a_manifest_of_the_first_release_can_get_groups_of_children() {
    let mut world = World::new();
    for layer in ["a", "b", "c", "d"] {
        world.upload(1, "app", layer);
    }
    let list = |names: &[&str]| names.iter().map(|name| child(name, ChildKind::Blob)).collect::<Vec<_>>();
    assert_eq!(world.run(1, large_part("large")), Outcome::Done);
    world.put_ok(large(image("large", &["a", "b"], &["v1"])));
    assert_eq!(world.run(1, Command::RaiseLevel { level: 2 }), Outcome::Done);
    let push = |world: &mut World| {
        for (number, group) in [&["a", "c"][..], &["b", "d"]].iter().enumerate() {
            assert_eq!(world.run(1, put_group(number, &list(group))), Outcome::Done);
            world.check();
        }
    };
    push(&mut world);
    assert_eq!(world.count(Family::Edges), 4);
    assert_eq!(world.run(1, delete("large")), Outcome::ManifestDeleted { tags: 1 });
    world.check();
    assert_eq!(sweep(&mut world), Outcome::MoreToDo);
    world.check();
    // The manifest is pushed again during its removal.
    assert_eq!(world.run(1, large_part("large")), Outcome::Done);
    push(&mut world);
    world.put_ok(PutManifest { groups: 2, ..put() });
    assert_eq!(world.count(Family::Edges), 4);
    world.check();
}

#[test]
fn a_late_layer_gets_an_edge_to_every_manifest_that_awaits_it() {
    for (is_mounted, manifests) in [(false, 1), (true, 2), (false, limits::AWAITED_AT_ONCE + 1)] {
        let mut world = World::at_level_2();
        world.upload(1, "app", "layer");
        world.upload(1, "other", "late");
        let name = |number: usize| format!("image-{number}");
        for number in 0..manifests {
            let absent = vec![digest("late"), digest("never")];
            world.put_ok(PutManifest { absent, ..image(&name(number), &["layer"], &[]) });
        }
        assert!(!world.visible("app", "late"));
        let mount = || {
            let (repo, from) = (repo("app"), repo(if is_mounted { "other" } else { "app" }));
            Command::MountBlob { repo, from, digest: digest("late"), pin_ms: PIN_MS }
        };
        if is_mounted {
            assert_eq!(world.run(1, mount()), Outcome::Done);
        } else {
            world.upload(1, "app", "late");
        }
        world.check();
        // The leader proposes these steps if there are too many manifests for one apply.
        let mut steps = 0;
        while let Some((_, blob)) = portolan_meta::manifest_tree::next_awaited_blob(&world.state).unwrap() {
            assert_eq!(blob, digest("late"));
            assert_eq!(world.run(1, mount()), Outcome::Done);
            steps += 1;
        }
        assert_eq!(steps, usize::from(manifests > limits::AWAITED_AT_ONCE));
        let repo = query::repo(&world.state, &repo("app")).unwrap().unwrap().id;
        let parents = query::parents(&world.state, ChildKind::Blob, &digest("late"), repo, 1_000).unwrap();
        assert_eq!(parents.len(), manifests);
        world.now_ms += 2 * PIN_MS;
        world.upload(1, "app", "tick");
        assert!(world.visible("app", "late"));
        for number in 0..manifests {
            assert!(matches!(world.run(1, delete(&name(number))), Outcome::ManifestDeleted { .. }));
        }
        assert_eq!(world.count(Family::Edges), 0, "no manifest waits for a blob any more");
        world.check();
    }
}

#[test]
fn no_blob_is_still_awaited_after_its_manifests_are_deleted() {
    for is_visible in [true, false] {
        let mut world = World::at_level_2();
        world.upload(1, "app", "layer");
        let name = |number: usize| format!("image-{number}");
        for number in 0..=limits::AWAITED_AT_ONCE {
            world.put_ok(PutManifest { absent: vec![digest("late")], ..image(&name(number), &["layer"], &[]) });
        }
        world.upload(1, "app", "late");
        assert!(portolan_meta::manifest_tree::next_awaited_blob(&world.state).unwrap().is_some());
        for number in 0..=limits::AWAITED_AT_ONCE {
            assert!(matches!(world.run(1, delete(&name(number))), Outcome::ManifestDeleted { .. }));
        }
        if is_visible {
            let (repo, from) = (repo("app"), repo("app"));
            let mount = Command::MountBlob { repo, from, digest: digest("late"), pin_ms: 0 };
            assert_eq!(world.run(1, mount), Outcome::Done);
        } else {
            world.now_ms += 2 * PIN_MS + GRACE_MS;
            world.upload(1, "app", "tick");
        }
        assert_eq!(portolan_meta::manifest_tree::next_awaited_blob(&world.state).unwrap(), None, "{is_visible}");
        world.check();
    }
}

#[test]
fn a_put_is_refused_if_a_blob_reported_as_absent_exists() {
    let mut world = World::at_level_2();
    world.upload(1, "app", "layer");
    let absent = vec![digest("never"), digest("layer")];
    let refused = Outcome::Refused(Refusal::ChildrenUnknown(vec![digest("layer")]));
    assert_eq!(world.put(PutManifest { absent: absent.clone(), ..image("m", &[], &[]) }), refused);
    let (repo, digest) = (repo("app"), digest("large"));
    let group = Command::PutManifestChildren { repo, digest, group: 0, children: Vec::new(), absent };
    assert_eq!(world.run(1, group), refused);
    world.check();
}
