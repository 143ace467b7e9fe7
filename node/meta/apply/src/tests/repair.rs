//! Tests of the repair of edges that the first release omitted.

use super::world::{PIN_MS, World, child, digest, image, repo};
use portolan_meta::command::{Command, MissingEdges};
use portolan_meta::family::Family;
use portolan_meta::limits;
use portolan_meta::manifest_tree;
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::query;
use portolan_meta::row::{ChildKind, EdgeRepairRow, ManifestPlace};

fn missing(world: &World, manifest: &str, blobs: &[&str]) -> MissingEdges {
    let repo = query::repo(&world.state, &repo("app")).unwrap().unwrap().id;
    let children = blobs.iter().map(|blob| child(blob, ChildKind::Blob)).collect();
    MissingEdges { manifest: ManifestPlace { repo, digest: digest(manifest) }, group: None, children }
}

#[test]
fn the_repair_adds_edges_to_pushed_layers_with_expired_pins() {
    let mut world = World::new();
    for blob in ["layer", "foreign", "deleted"] {
        world.upload(1, "app", blob);
    }
    world.upload(1, "other", "elsewhere");
    world.put_ok(image("image", &["layer"], &["v1"]));
    let deleted = Command::DeleteBlob { repo: repo("app"), digest: digest("deleted"), pin_ms: 0 };
    assert_eq!(world.run(1, deleted), Outcome::Done);
    world.now_ms += 2 * PIN_MS;
    assert_eq!(world.run(1, Command::RaiseLevel { level: 2 }), Outcome::Done);
    assert!(!world.visible("app", "foreign"));

    let listed = ["foreign", "deleted", "elsewhere", "never", "layer"];
    let found = vec![missing(&world, "image", &listed), missing(&world, "unknown", &["foreign"])];
    let start = EdgeRepairRow::default();
    let progress = EdgeRepairRow { after: Some(found[0].manifest), is_done: false };
    let step = |from, to, found: &[MissingEdges]| Command::RepairEdges { from, to, found: found.to_vec() };
    assert_eq!(world.run(1, step(progress, progress, &found)), Outcome::Done);
    assert!(!world.visible("app", "foreign"), "an outdated repair step must be ignored");
    assert_eq!(world.run(1, step(start, progress, &found)), Outcome::Done);
    assert!(world.visible("app", "foreign"));
    for blob in &listed[1..4] {
        assert!(!world.visible("app", blob), "{blob}");
    }
    assert_eq!(world.count(Family::Edges), 2 + 3, "the manifest must wait for the other three blobs");
    assert_eq!(manifest_tree::edge_repair(&world.state).unwrap(), progress);
    world.check();

    let done = EdgeRepairRow { is_done: true, ..progress };
    assert_eq!(world.run(2, step(progress, done, &[])), Outcome::Done);
    assert_eq!(world.run(2, step(done, start, &[])), Outcome::Done);
    assert_eq!(manifest_tree::edge_repair(&world.state).unwrap(), done, "a finished repair must not start again");
    for blob in &listed[1..4] {
        world.upload(1, "app", blob);
    }
    world.now_ms += 2 * PIN_MS;
    world.upload(1, "app", "tick");
    assert!(listed.iter().all(|blob| world.visible("app", blob)), "blobs pushed after the repair must remain visible");
    world.check();
}

#[test]
fn a_repair_step_over_a_limit_is_refused() {
    let mut world = World::at_level_2();
    world.upload(1, "app", "layer");
    let many = vec!["layer"; limits::MANIFEST_CHILDREN + 1];
    let cases =
        [vec![missing(&world, "image", &[]); limits::REPAIRED_MANIFESTS + 1], vec![missing(&world, "image", &many)]];
    for found in cases {
        let (from, to) = (EdgeRepairRow::default(), EdgeRepairRow::default());
        let outcome = world.run(1, Command::RepairEdges { from, to, found });
        assert!(matches!(outcome, Outcome::Refused(Refusal::TooMany { .. })), "{outcome:?}");
    }
}
