//! Settings, holds, pauses and reported pulls.

use super::super::world::{World, boot, digest, image, repo};
use super::{delete, deleted, is_active, place, ready_world, refused, run};
use portolan_meta::command::{Command, DeletionCommand};
use portolan_meta::deletion::{ages, gc, holds, is_ready, reported_pulls};
use portolan_meta::family::Family;
use portolan_meta::id::NodeId;
use portolan_meta::lifecycle::Lifecycles;
use portolan_meta::limits;
use portolan_meta::outcome::{DeletionRefusal, Outcome, Refusal};
use portolan_meta::policy::RepoPrefix;
use portolan_meta::query;
use portolan_meta::row::{EdgeRepairRow, GcPauseRow, HoldRow, LifecycleRow, RetentionRule};

fn set(prefix: &str, row: LifecycleRow) -> DeletionCommand {
    DeletionCommand::SetLifecycle { prefix: RepoPrefix::parse(prefix).unwrap(), row, expected: None }
}

fn hold_as(name: &str, until_ms: Option<u64>) -> DeletionCommand {
    let hold = HoldRow { until_ms, by: "tester".to_owned(), reason: String::new(), at_ms: 1_000 };
    let digests = vec![digest("m"), digest("unknown")];
    DeletionCommand::Hold { repo: repo("app"), digests, name: name.to_owned(), hold }
}

fn is_invalid(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Refused(Refusal::Deletion(DeletionRefusal::Invalid(_))))
}

fn is_too_many(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Refused(Refusal::TooMany { .. }))
}

#[test]
fn a_new_cluster_is_ready_and_an_upgraded_one_after_its_repair() {
    let world = World::ready();
    assert!(is_ready(&world.state).unwrap() && gc(&world.state).unwrap().is_audited);
    assert_eq!(gc(&world.state).unwrap().since_ms, world.now_ms);

    let mut world = World::new();
    assert!(!is_ready(&world.state).unwrap());
    world.now_ms += 5;
    assert_eq!(world.run(1, Command::RaiseLevel { level: 2 }), Outcome::Done);
    assert!(!is_ready(&world.state).unwrap());
    let row = gc(&world.state).unwrap();
    assert_eq!((row.since_ms, row.is_audited), (world.now_ms, false));
    let from = EdgeRepairRow::default();
    let to = EdgeRepairRow { is_done: true, ..from };
    assert_eq!(world.run(1, Command::RepairEdges { from, to, found: Vec::new() }), Outcome::Done);
    assert!(is_ready(&world.state).unwrap());
}

#[test]
fn lifecycle_settings_are_replaced_and_limited() {
    let mut world = World::ready();
    let times = |ms| LifecycleRow { restore_ms: Some(ms), ..LifecycleRow::default() };
    let rules =
        |rule: RetentionRule, count| LifecycleRow { retention: Some(vec![rule; count]), ..LifecycleRow::default() };
    let rule = |ms| RetentionRule::Untagged { ms };
    assert!(is_invalid(&run(&mut world, set("team", times(limits::LIFECYCLE_MS + 1)))));
    assert!(is_invalid(&run(&mut world, set("team", rules(rule(limits::LIFECYCLE_MS + 1), 1)))));
    assert!(is_too_many(&run(&mut world, set("team", rules(rule(1), limits::RETENTION_RULES + 1)))));
    for row in [rules(rule(limits::LIFECYCLE_MS), limits::RETENTION_RULES), times(5)] {
        assert_eq!(run(&mut world, set("team", row.clone())), Outcome::Done);
        let settings = Lifecycles::read(&world.state).unwrap();
        assert_eq!(settings.iter().map(|(_, row)| row).collect::<Vec<_>>(), [&row]);
    }
    for number in 1..crate::policy::prefix_limit(&world.state).unwrap() {
        let command = set(&format!("team-{number}"), times(5));
        assert_eq!(world.run(1, Command::Deletion(Box::new(command))), Outcome::Done);
    }
    assert!(is_too_many(&run(&mut world, set("one-more", times(5)))));
    assert_eq!(run(&mut world, set("team", times(6))), Outcome::Done, "a known prefix can still change");
    assert_eq!(run(&mut world, set("team", LifecycleRow::default())), Outcome::Done);
    assert_eq!(run(&mut world, set("one-more", times(5))), Outcome::Done);
}

#[test]
fn a_condition_keeps_lifecycle_settings_that_the_client_has_not_read() {
    let mut world = World::ready();
    let times = |ms| LifecycleRow { restore_ms: Some(ms), ..LifecycleRow::default() };
    let prefix = RepoPrefix::parse("team").unwrap();
    let changed = refused(DeletionRefusal::SettingsChanged);
    for (row, expected, outcome) in [
        (times(1), times(9), &changed),
        // Without own settings, a prefix has the default row.
        (times(1), LifecycleRow::default(), &Outcome::Done),
        (times(2), LifecycleRow::default(), &changed),
        (times(2), times(1), &Outcome::Done),
        (LifecycleRow::default(), times(1), &changed),
        (LifecycleRow::default(), times(2), &Outcome::Done),
    ] {
        let command = DeletionCommand::SetLifecycle { prefix: prefix.clone(), row, expected: Some(expected) };
        assert_eq!(run(&mut world, command.clone()), *outcome, "{command:?}");
    }
    assert_eq!(Lifecycles::read(&world.state).unwrap().iter().count(), 0);
}

#[test]
fn holds_have_names_and_limits() {
    let mut world = ready_world();
    world.put_ok(image("m", &[], &[]));
    let names = |world: &World| -> Vec<String> {
        let found = holds(&world.state, &place(world, "m")).unwrap();
        found.into_iter().map(|(name, _)| name).collect()
    };
    let last_ms = world.now_ms + limits::LIFECYCLE_MS;
    assert!(is_invalid(&run(&mut world, hold_as("", None))));
    assert!(is_invalid(&run(&mut world, hold_as("prod", Some(last_ms + 1)))));
    assert!(is_too_many(&run(&mut world, hold_as(&"x".repeat(1_025), None))));
    for until_ms in [Some(last_ms), None] {
        assert_eq!(run(&mut world, hold_as("prod", until_ms)), Outcome::Done);
        assert_eq!(names(&world), ["prod"], "a hold replaces the one of the same name");
    }
    assert_eq!(world.count(Family::Manifests), 3, "the unknown image gets no hold");
    let until_ms = Some(world.now_ms + 1);
    for number in 1..limits::HOLDS_PER_IMAGE {
        assert_eq!(run(&mut world, hold_as(&format!("hold-{number}"), until_ms)), Outcome::Done);
    }
    assert!(is_too_many(&run(&mut world, hold_as("one-more", None))));
    world.now_ms += 1;
    assert_eq!(run(&mut world, hold_as("one-more", None)), Outcome::Done, "it replaces one that has ended");
    assert_eq!(names(&world).len(), limits::HOLDS_PER_IMAGE);
    for name in ["prod", "one-more"] {
        assert!(matches!(delete(&mut world, "m"), Outcome::Refused(_)));
        let (repo, digests) = (repo("app"), vec![digest("m"), digest("unknown")]);
        let release = DeletionCommand::Release { repo, digests, name: name.to_owned() };
        assert_eq!(run(&mut world, release), Outcome::Done);
    }
    assert_eq!(delete(&mut world, "m"), deleted(0));
    assert!(!is_active(&world, "m"));
}

#[test]
fn a_pause_is_limited_and_can_end_early() {
    let mut world = World::ready();
    let pause = |until_ms| GcPauseRow { until_ms, by: "tester".to_owned(), reason: "backup".to_owned() };
    let last_ms = world.now_ms + limits::GC_PAUSE_MS;
    assert!(is_invalid(&run(&mut world, DeletionCommand::Pause(Some(pause(last_ms + 1))))));
    let collect = || DeletionCommand::Collect { blobs: Vec::new(), ends_audit: false };
    assert_eq!(run(&mut world, DeletionCommand::Pause(Some(pause(last_ms)))), Outcome::Done);
    assert_eq!(run(&mut world, collect()), refused(DeletionRefusal::Paused { until_ms: last_ms }));
    assert_eq!(run(&mut world, DeletionCommand::Pause(None)), Outcome::Done);
    assert!(matches!(run(&mut world, collect()), Outcome::Deletion(_)));
}

#[test]
fn pulls_are_recorded_once_a_day_and_reports_never_go_back() {
    let mut world = ready_world();
    world.put_ok(image("m", &[], &[]));
    let start_ms = world.now_ms;
    let pulled = |world: &World| {
        let place = place(world, "m");
        let row = query::manifest_row(&world.state, place.repo, &place.digest).unwrap().unwrap();
        ages(&world.state, &place, &row).unwrap().pulled_ms
    };
    let reported = |world: &World| reported_pulls(&world.state).unwrap();
    assert_eq!((pulled(&world), reported(&world)), (0, vec![(NodeId(1), 0), (NodeId(2), 0), (NodeId(3), 0)]));
    // The time of a report, until when it reports, and the recorded pull and report.
    let (day, start) = (limits::PULL_INTERVAL_MS, start_ms);
    let cases = [
        (start, start, start, start),
        (start + 10, start + 10, start, start + 10),
        (start + 20, start + 5, start, start + 10),
        (start + day, start + 2 * day, start + day, start + day),
    ];
    for (now_ms, reported_ms, pulled_ms, until_ms) in cases {
        world.now_ms = now_ms;
        let manifests = ["m", "unknown"].map(|name| place(&world, name)).to_vec();
        let command = DeletionCommand::RecordPulls { pulled: manifests, pushed: Vec::new(), reported_ms, counts: None };
        assert_eq!(run(&mut world, command), Outcome::Done);
        assert_eq!((pulled(&world), reported(&world)[0]), (pulled_ms, (NodeId(1), until_ms)), "{now_ms}");
    }
    let manifests = vec![place(&world, "m"); limits::PULLS_PER_RECORD + 1];
    let too_many = DeletionCommand::RecordPulls { pulled: Vec::new(), pushed: manifests, reported_ms: 0, counts: None };
    assert!(is_too_many(&run(&mut world, too_many)));
    let report = DeletionCommand::RecordPulls { pulled: Vec::new(), pushed: Vec::new(), reported_ms: 0, counts: None };
    assert_eq!(world.run(4, Command::Deletion(Box::new(report.clone()))), Outcome::Refused(Refusal::UnknownNode));
    assert_eq!(world.run(4, Command::NodeBoot(boot(4, "eu", 1))), Outcome::Done);
    assert_eq!(world.run(4, Command::Deletion(Box::new(report))), Outcome::Done);
    assert_eq!(reported(&world).len(), 4);
}
