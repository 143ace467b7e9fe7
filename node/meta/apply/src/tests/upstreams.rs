//! Tests of the rules that level 4 adds to caches and migrations. Level 3 keeps its own.

use super::world::{World, digest, image, index, raised, repo, tag};
use portolan_meta::command::{Command, DeletionCommand, TrashedTag};
use portolan_meta::events::{self, EventCause};
use portolan_meta::limits::{AWAITED_AT_ONCE, TAG_HISTORY_MS};
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::policy::RepoPrefix;
use portolan_meta::query;
use portolan_meta::row::{ChildKind, ManifestPlace};
use portolan_meta::upstream::{self, FollowedTag, RULE_AUTHOR, UpstreamChange, UpstreamRow};

fn change(world: &mut World, change: UpstreamChange) {
    let command = Command::Upstream { prefix: RepoPrefix::default(), change: Box::new(change) };
    assert_eq!(world.run(1, command), Outcome::Done);
}

fn settings(world: &World) -> UpstreamRow {
    upstream::upstreams(&world.state).unwrap().remove(0)
}

fn followed(world: &World) -> FollowedTag {
    upstream::followed_tag(&world.state, &settings(world), &repo("app"), &tag("v1")).unwrap()
}

fn fetch(world: &mut World, name: &str) {
    world.run(1, Command::PutFetched(Box::new(image(name, &[], &[]))));
    let (revision, to) = (followed(world).revision, Some(digest(name)));
    change(world, UpstreamChange::Follow { repo: repo("app"), tag: tag("v1"), revision, to, evidence: None });
}

/// A state that has fetched the image `a` as `app:v1`.
fn with_upstream(level: u32, migrates: bool) -> World {
    let mut world = World::at_level_3();
    world.run(1, Command::RaiseLevel { level });
    let row = Box::new(UpstreamRow { migrates, ..UpstreamRow::default() });
    change(&mut world, UpstreamChange::Set { row, credentials: None, expected: None, respects_residency: false });
    fetch(&mut world, "a");
    world
}

fn place(world: &World) -> ManifestPlace {
    ManifestPlace { repo: query::repo(&world.state, &repo("app")).unwrap().unwrap().id, digest: digest("a") }
}

fn remove(world: &mut World, command: DeletionCommand) -> Outcome {
    world.run(1, Command::Deletion(Box::new(command)))
}

#[test]
fn a_repeated_push_keeps_the_upstream_from_moving_its_tag() {
    for (level, expected) in [(3, "b"), (4, "a")] {
        let mut world = with_upstream(level, true);
        world.put_ok(image("a", &[], &["v1"]));
        assert_eq!(followed(&world).revision, 1);
        fetch(&mut world, "b");
        assert_eq!(followed(&world).digest, Some(digest(expected)), "level {level}");
    }
}

#[test]
fn a_tag_stays_deleted_however_long_the_migration_takes() {
    for (level, expected) in [(3, Some(digest("a"))), (4, None)] {
        let mut world = with_upstream(level, true);
        let manifest = place(&world);
        world.run(1, Command::DeleteTag { repo: repo("app"), tag: tag("v1"), by: "tester".to_owned() });
        world.now_ms += 2 * TAG_HISTORY_MS;
        let tags = vec![TrashedTag { manifest, tag: tag("v1") }];
        remove(&mut world, DeletionCommand::Forget { manifests: Vec::new(), tags, pin_ms: 0, is_purge: true });
        remove(&mut world, DeletionCommand::ForgetHistories { tags: vec![(manifest.repo, tag("v1"))] });
        fetch(&mut world, "a");
        assert_eq!(followed(&world).digest, expected, "level {level}");
    }
}

#[test]
fn a_deletion_in_a_cache_has_its_cause_and_an_emptied_trash_bars_nothing() {
    for (level, migrates, cause) in [(3, false, None), (4, false, Some(EventCause::Upstream)), (4, true, None)] {
        let mut world = with_upstream(level, migrates);
        world
            .run(1, Command::DeleteManifest { repo: repo("app"), digest: digest("a"), grace_ms: 0, by: String::new() });
        let deletions = events::after(&world.state, 2, usize::MAX).unwrap();
        assert_eq!(deletions.iter().map(|event| event.cause).collect::<Vec<_>>(), [cause; 2]);
        let empty = DeletionCommand::EmptyTrash { manifests: vec![place(&world)], tags: Vec::new() };
        assert_eq!(matches!(remove(&mut world, empty), Outcome::Deletion(done) if done.images == 1), level == 4);
        assert_eq!(
            upstream::is_deleted(&world.state, &settings(&world), &repo("app"), &digest("a")).unwrap(),
            migrates
        );
    }
}

#[test]
fn a_cache_that_becomes_a_migration_fetches_evicted_tags_again() {
    for (level, expected) in [(3, None), (4, Some(digest("b")))] {
        let mut world = with_upstream(level, false);
        world.run(1, Command::DeleteTag { repo: repo("app"), tag: tag("v1"), by: format!("{RULE_AUTHOR}unused\"") });
        let row = Box::new(UpstreamRow { migrates: true, ..UpstreamRow::default() });
        change(&mut world, UpstreamChange::Set { row, credentials: None, expected: None, respects_residency: false });
        fetch(&mut world, "b");
        assert_eq!(followed(&world).digest, expected, "level {level}");
    }
}

#[test]
fn a_prefix_can_be_a_cache_again_once_it_has_no_images() {
    for (level, name) in [(3, ""), (4, ""), (4, "app")] {
        let mut world = with_upstream(level, false);
        change(&mut world, UpstreamChange::Remove { force: true });
        let prefix = RepoPrefix::parse(name).unwrap();
        let row = Box::new(UpstreamRow { prefix: prefix.clone(), ..UpstreamRow::default() });
        let set = Command::Upstream {
            prefix,
            change: Box::new(UpstreamChange::Set { row, credentials: None, expected: None, respects_residency: false }),
        };
        assert!(matches!(world.run(1, set.clone()), Outcome::Refused(_)));
        world
            .run(1, Command::DeleteManifest { repo: repo("app"), digest: digest("a"), grace_ms: 0, by: String::new() });
        assert_eq!(world.run(1, set) == Outcome::Done, level == 4);
    }
}

#[test]
fn a_platform_gets_an_edge_from_each_of_many_indexes_that_await_it() {
    for (level, expected) in [(4, AWAITED_AT_ONCE), (5, AWAITED_AT_ONCE + 1)] {
        let mut world = raised(with_upstream(4, false), level);
        for number in 0..=AWAITED_AT_ONCE {
            world.run(1, Command::PutFetched(Box::new(index(&format!("index-{number}"), &["platform"], &[]))));
        }

        world.run(1, Command::PutFetched(Box::new(image("platform", &[], &[]))));
        world.finish_work();

        let indexes = query::parents(&world.state, ChildKind::Manifest, &digest("platform"), place(&world).repo, 1_000);
        assert_eq!(indexes.unwrap().len(), expected);
    }
}

#[test]
fn an_import_is_replaced_whole_and_undoes_no_concurrent_change() {
    let mut world = raised(with_upstream(4, false), 6);
    let prefix = RepoPrefix::default();
    let changed = Outcome::Refused(Refusal::RevisionChanged);
    let of_a = upstream::import_revision(&["a".to_owned()], None);

    for (staged, wanted, expected, outcome, stored) in [
        ("a", "a", 0, Outcome::Done, "a"),
        ("b", "b", 0, changed.clone(), "a"),
        ("c", "b", of_a, changed, "a"),
        ("b", "b", of_a, Outcome::Done, "b"),
    ] {
        change(&mut world, UpstreamChange::StageImportList { part: 0, lines: vec![staged.to_owned()] });
        let revision = upstream::import_revision(&[wanted.to_owned()], None);
        let replace = UpstreamChange::ReplaceImport { parts: 1, every_ms: None, revision, expected: Some(expected) };

        assert_eq!(world.run(1, Command::Upstream { prefix: prefix.clone(), change: Box::new(replace) }), outcome);
        assert_eq!(upstream::import_list(&world.state, &prefix).unwrap(), [stored]);
    }
}
