//! Tests of the marks and records of gated caches.

use super::world::{World, digest, image, raised, repo, tag};
use portolan_meta::cache_gate::{
    self, AdmissionGround, CacheAdmission, CacheChange, CacheEvidence, CacheMode, CacheRule, IMAGE_KEPT_MS, ImageRecord,
};
use portolan_meta::command::{Command, DeletionCommand, PutManifest};
use portolan_meta::decisions;
use portolan_meta::gate::{self, GateChange, GateCommand, GateRefusal, GateRow, TagEvidence};
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::policy::RepoPrefix;
use portolan_meta::query;
use portolan_meta::row::{ClusterRow, ManifestPlace};
use portolan_meta::upstream::{UpstreamChange, UpstreamRow};

const OUTDATED: Outcome = Outcome::Refused(Refusal::Gate(GateRefusal::Outdated));

fn of_upstream(change: UpstreamChange) -> Command {
    Command::Upstream { prefix: RepoPrefix::default(), change: Box::new(change) }
}

fn with_cache(level: u32) -> World {
    let mut world = raised(World::at_level_3(), level);
    let set = UpstreamChange::Set {
        row: Box::<UpstreamRow>::default(),
        credentials: None,
        expected: None,
        respects_residency: false,
    };
    assert_eq!(world.run(1, of_upstream(set)), Outcome::Done);
    world
}

fn gate_row(world: &World, mode: CacheMode, min_age_ms: u64) -> GateRow {
    let ClusterRow { cluster_id, epoch } = query::cluster(&world.state).unwrap().unwrap();
    GateRow { caches: Some(CacheRule { mode, min_age_ms, cluster_id, epoch }), ..GateRow::default() }
}

fn change_gate(world: &mut World, change: GateChange) {
    let command = Command::Gate(Box::new(GateCommand { change, expected: None, by: "mona".to_owned() }));
    assert!(matches!(world.run(1, command), Outcome::Revised(_)));
}

fn set_gate(world: &mut World, mode: CacheMode) {
    change_gate(world, GateChange::SetGate(gate_row(world, mode, 1_000)));
}

/// Fetches a manifest, and returns whether it is withheld.
fn fetch(world: &mut World, put: PutManifest) -> bool {
    let digest = put.digest;
    assert!(matches!(world.run(1, Command::PutFetched(Box::new(put))), Outcome::ManifestPut { .. }));
    cache_gate::mark(&world.state, &repo("app"), &digest).unwrap().is_some()
}

fn fetch_image(world: &mut World, name: &str) -> bool {
    fetch(world, image(name, &[], &[]))
}

fn admission(world: &World, name: &str) -> Command {
    let evidence = CacheEvidence { revision: cache_gate::revision(&world.state).unwrap(), ..CacheEvidence::default() };
    Command::CacheGate(Box::new(CacheChange::Admit(CacheAdmission {
        repo: repo("app"),
        digest: digest(name),
        platforms: Vec::new(),
        ground: AdmissionGround::Passed,
        evidence: Some(evidence),
        tag: None,
    })))
}

fn evict(world: &mut World, name: &str) {
    world.run(1, Command::DeleteManifest { repo: repo("app"), digest: digest(name), grace_ms: 0, by: String::new() });
    let place =
        ManifestPlace { repo: query::repo(&world.state, &repo("app")).unwrap().unwrap().id, digest: digest(name) };
    let empty = DeletionCommand::EmptyTrash { manifests: vec![place], tags: Vec::new() };
    world.run(1, Command::Deletion(Box::new(empty)));
    assert!(cache_gate::stored(&world.state, &repo("app"), &digest(name)).unwrap().is_none());
}

#[test]
fn nothing_marks_an_image_again_that_the_cache_has_served() {
    let mut world = with_cache(5);
    assert!(!fetch_image(&mut world, "before the gate"));
    set_gate(&mut world, CacheMode::All);
    assert!(fetch_image(&mut world, "passed"));
    assert!(fetch_image(&mut world, "refused"));
    assert_eq!(world.run(1, admission(&world, "passed")), Outcome::Done);

    let explain =
        |name| CacheChange::Explain { repo: repo("app"), tag: None, digest: digest(name), reason: "late".into() };
    for (name, is_withheld) in [("before the gate", false), ("passed", false), ("refused", true)] {
        world.run(1, Command::CacheGate(Box::new(explain(name))));
        assert_eq!(fetch_image(&mut world, name), is_withheld, "{name}, stored");

        let first_seen_ms = ImageRecord::read(&world.state, &repo("app"), &digest(name)).unwrap().first_seen_ms;
        world.now_ms += 1_000;
        evict(&mut world, name);
        assert_eq!(fetch_image(&mut world, name), is_withheld, "{name}, evicted");
        assert_eq!(ImageRecord::read(&world.state, &repo("app"), &digest(name)).unwrap().first_seen_ms, first_seen_ms);
    }
}

#[test]
fn a_rehearsal_marks_nothing_and_remembers_evicted_images() {
    let mut world = with_cache(5);
    let rehearsed = GateRow { rehearses: true, ..gate_row(&world, CacheMode::All, 1_000) };
    change_gate(&mut world, GateChange::SetGate(rehearsed));
    assert!(!fetch_image(&mut world, "a"));
    evict(&mut world, "a");

    set_gate(&mut world, CacheMode::All);
    assert!(!fetch_image(&mut world, "a"));
}

#[test]
fn a_document_gets_no_mark() {
    let mut world = with_cache(5);
    set_gate(&mut world, CacheMode::All);
    let evidence = TagEvidence { is_document: true, ..TagEvidence::default() };
    assert!(!fetch(&mut world, PutManifest { evidence, ..image("signature", &[], &[]) }));
}

#[test]
fn a_check_that_began_before_a_change_of_the_gates_has_no_effect() {
    let mut world = with_cache(5);
    fetch_image(&mut world, "a");
    set_gate(&mut world, CacheMode::Moves);
    let to = Some(digest("a"));
    let evidence = None;
    let follow = UpstreamChange::Follow { repo: repo("app"), tag: tag("v1"), revision: 0, to, evidence };
    assert_eq!(world.run(1, of_upstream(follow)), OUTDATED);

    fetch_image(&mut world, "b");
    let checked = admission(&world, "b");
    set_gate(&mut world, CacheMode::All);
    assert_eq!(world.run(1, checked), OUTDATED);
    assert!(fetch_image(&mut world, "b"));
}

#[test]
fn an_image_is_forgotten_a_year_after_its_manifest() {
    let mut world = with_cache(5);
    set_gate(&mut world, CacheMode::All);
    for name in ["stored", "recent", "old"] {
        fetch_image(&mut world, name);
        world.run(1, admission(&world, name));
    }
    evict(&mut world, "old");
    world.now_ms += IMAGE_KEPT_MS;
    evict(&mut world, "recent");

    let images = cache_gate::images(&world.state, None, 10).unwrap();
    world.run(1, Command::CacheGate(Box::new(CacheChange::Forget { tags: Vec::new(), images })));
    assert_eq!(["stored", "recent", "old"].map(|name| fetch_image(&mut world, name)), [false, false, true]);
}

#[test]
fn a_gate_from_another_epoch_refuses_no_first_pull() {
    let mut world = with_cache(5);
    let mut row = gate_row(&world, CacheMode::All, 1_000);
    row.caches.as_mut().unwrap().epoch += 1;
    change_gate(&mut world, GateChange::SetGate(row));
    assert!(!cache_gate::gates(&world.state, &repo("app")).unwrap()[0].checks_first_pulls());

    set_gate(&mut world, CacheMode::All);
    assert!(cache_gate::gates(&world.state, &repo("app")).unwrap()[0].checks_first_pulls());
}

#[test]
fn a_stricter_mode_and_a_longer_age_are_protective_decisions() {
    use CacheMode::{All, Moves};
    for (mode, min_age_ms, is_lost) in
        [(All, 1_000, true), (Moves, 2_000, true), (Moves, 1_000, false), (Moves, 0, false)]
    {
        let [mut restored, mut later] = [with_cache(5), with_cache(5)];
        set_gate(&mut restored, Moves);
        set_gate(&mut later, Moves);
        let row = gate_row(&later, mode, min_age_ms);
        change_gate(&mut later, GateChange::SetGate(row));

        let unknown = decisions::unknown(&restored.state, &later.state).unwrap();
        let lost = decisions::lacking(&restored.state, &unknown).unwrap();
        assert_eq!(!lost.is_empty(), is_lost, "{mode}, {min_age_ms} ms");
    }
}

#[test]
fn level_4_stores_a_gate_as_its_version_does() {
    let mut world = with_cache(4);
    set_gate(&mut world, CacheMode::All);
    assert_eq!(gate::gates(&world.state).unwrap()[0].caches, None);
    assert_eq!(cache_gate::revision(&world.state).unwrap(), None);
    assert!(!fetch_image(&mut world, "a"));
}
