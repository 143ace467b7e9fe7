//! States just past a limit: a command is refused, or the result depends on all rows.

use super::access::{grant, identified, oidc, plain, prefix, run, set_provider, user};
use super::deletion::place;
use super::settings::never_outside;
use super::world::{World, digest, image, index, raised, repo};
use portolan_meta::codec::encode;
use portolan_meta::command::{
    AccessChange, AccessCommand, Author, Command, DeletionCommand, DropReason, ExpiredImage, PutManifest,
    RecoveryCommand,
};
use portolan_meta::decisions::undone;
use portolan_meta::events::{self, EventType};
use portolan_meta::family::Family;
use portolan_meta::id::{PrincipalId, RepoId, StoreId};
use portolan_meta::limits::{
    DECISIONS_PER_DISMISSAL, EARLY_PREFIXES, GRANTS, GRANTS_PER_PRINCIPAL, GROUPS_PER_USER, HOLDS_PER_COMMAND,
    IMAGES_PER_EXPIRE, PARENTS_PER_DELETION, PLACEMENT_REPOS, POLICIES, PRINCIPALS, PROVIDERS, SCAN_EXCEPTIONS,
    WORKLOADS,
};
use portolan_meta::manifest_tree::abandoned_parts;
use portolan_meta::memory::MemoryState;
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::policy::PolicyRow;
use portolan_meta::row::{
    AccessCountRow, ChildKind, Decision, DecisionRow, ExternalId, HoldRow, ManifestPlace, ManifestRow, PrincipalKind,
    ReferrerRow, Role, StagedRow, WorkloadRow,
};
use portolan_meta::scan::{ExceptionName, ExceptionRow, FailureRow, ScanCommand, ScanTarget, exception_key, repos_of};
use portolan_meta::site_images::{ImageSelection, attachments};
use portolan_meta::tag_pattern::TagPattern;
use portolan_meta::upstream::{MAX_UPSTREAMS, UpstreamChange, UpstreamRow, awaiting_manifest};
use portolan_meta::{key, query};
use portolan_oci::Digest;
use std::collections::{BTreeMap, BTreeSet};

/// The limit because of which a command was refused.
fn exceeded_limit(outcome: &Outcome) -> Option<usize> {
    match outcome {
        Outcome::Refused(Refusal::TooMany { limit, .. }) => Some(*limit),
        Outcome::Refused(other) => panic!("refused for another reason: {other:?}"),
        _ => None,
    }
}

/// Like [`run`], but does not check the invariants, which reads all principals and compares them with their count.
fn run_unchecked(world: &mut World, change: AccessChange) -> Outcome {
    let command = AccessCommand { author: Author::Node, by: "tester".to_owned(), change };
    world.run(1, Command::Access(Box::new(command)))
}

fn create_unchecked(world: &mut World, change: AccessChange) -> PrincipalId {
    match run_unchecked(world, change) {
        Outcome::PrincipalChanged { principal, .. } => principal,
        other => panic!("{other:?}"),
    }
}

fn set_upstream(world: &mut World, name: &str) -> Outcome {
    let row = Box::new(UpstreamRow { prefix: prefix(name), ..UpstreamRow::default() });
    let change = Box::new(UpstreamChange::Set { row, credentials: None, expected: None, respects_residency: false });
    world.run(1, Command::Upstream { prefix: prefix(name), change })
}

fn delete(world: &mut World, name: &str) {
    let command = Command::DeleteManifest { repo: repo("app"), digest: digest(name), grace_ms: 0, by: String::new() };
    assert_eq!(world.run(1, command), Outcome::ManifestDeleted { tags: 0 });
}

/// Names of manifests, in the order in which a scan finds them.
fn names_by_digest(count: usize) -> Vec<String> {
    let mut names: Vec<String> = (0..count).map(|number| format!("manifest-{number}")).collect();
    names.sort_by_cached_key(|name| digest(name));
    names
}

/// Stores the rows of a manifest with a subject, without a command.
fn put_referrer(state: &mut MemoryState, subject: &ManifestPlace, referrer: &Digest) {
    let manifest = ManifestRow { subject: Some(subject.digest), ..ManifestRow::default() };
    state.put(Family::Manifests, key::manifest(subject.repo, referrer), encode(&manifest));

    let entry = ReferrerRow { media_type: String::new(), size: 0, artifact_type: None, annotations: BTreeMap::new() };
    state.put(Family::Referrers, key::referrer(subject.repo, &subject.digest, referrer), encode(&entry));
}

#[test]
fn grants_and_providers_beyond_their_limits_are_refused() {
    let mut world = World::at_level_2();
    let member = user(&mut world, "member");
    let mut is_refused = |change| matches!(run(&mut world, change), Outcome::Refused(_));

    let mut grants = (0..=GRANTS_PER_PRINCIPAL).map(|number| grant(member, &format!("p{number}"), Role::Reader));
    assert_eq!(grants.position(&mut is_refused), Some(GRANTS_PER_PRINCIPAL));

    let mut providers = (0..=PROVIDERS).map(|number| set_provider(&format!("p{number}"), Some(oidc(None, false))));
    assert_eq!(providers.position(&mut is_refused), Some(PROVIDERS));
}

#[test]
fn a_scan_finds_its_image_behind_many_repositories_with_the_same_configuration() {
    let mut world = World::at_level_3();
    let target = ScanTarget { image: digest("one"), config: digest("config") };
    // The id of a repository is the index of its first command.
    world.index += PLACEMENT_REPOS as u64;
    world.upload(1, "app", "config");
    world.put_ok(image("one", &["config"], &[]));
    for id in 1..=PLACEMENT_REPOS as u64 {
        world.state.put(
            Family::Edges,
            key::edge(ChildKind::Blob, &target.config, RepoId(id), &digest("other")),
            Vec::new(),
        );
    }

    assert_eq!(repos_of(&world.state, &target, 1).unwrap().len(), 0, "the nodes of earlier versions end the search");
    assert_eq!(repos_of(&raised(world, 5).state, &target, 1).unwrap().len(), 1);
}

#[test]
fn a_site_follows_an_image_whose_selected_tag_is_behind_many_others() {
    let mut world = World::at_level_3();
    for number in 0..1_024 {
        world.put(image("one", &[], &[&format!("build-{number}")]));
    }
    world.put(image("one", &[], &["stable"]));

    let pattern = TagPattern::parse("stable").unwrap();
    assert!(
        ImageSelection { tags: Some(&pattern), platforms: &[] }
            .has_image(&world.state, &repo("app"), digest("one"))
            .unwrap()
    );
}

#[test]
fn a_purge_removes_a_referrer_behind_many_that_an_index_needs() {
    for (level, is_left) in [(4, true), (5, false)] {
        let mut world = raised(World::ready(), level);
        let mut needed = names_by_digest(PARENTS_PER_DELETION + 2);
        let last = needed.pop().unwrap();
        world.put_ok(image("one", &[], &[]));
        world.put_ok(PutManifest { subject: Some(digest("one")), ..image(&last, &[], &[]) });
        let one = place(&world, "one");
        for referrer in needed.iter().map(|name| digest(name)) {
            put_referrer(&mut world.state, &one, &referrer);
            let edge = key::edge(ChildKind::Manifest, &referrer, one.repo, &digest("index"));
            world.state.put(Family::Edges, edge, Vec::new());
        }

        delete(&mut world, "one");
        let purge = DeletionCommand::Forget { manifests: vec![one], tags: Vec::new(), pin_ms: 0, is_purge: true };
        let outcome = world.run(1, Command::Deletion(Box::new(purge)));

        assert!(matches!(&outcome, Outcome::Deletion(done) if done.images == 1), "{outcome:?}");
        assert_eq!(query::manifest_row(&world.state, one.repo, &digest(&last)).unwrap().is_some(), is_left);
        assert_eq!(world.count(Family::Referrers), needed.len() + usize::from(is_left), "level {level}");
    }
}

#[test]
fn the_index_that_awaits_a_platform_is_found_behind_many_in_the_trash() {
    let mut world = raised(World::ready(), 5);
    assert_eq!(set_upstream(&mut world, ""), Outcome::Done);
    let names = names_by_digest(66);
    for name in &names {
        world.run(1, Command::PutFetched(Box::new(index(name, &["platform"], &[]))));
    }

    let (active, trashed) = names.split_last().unwrap();
    for name in trashed {
        delete(&mut world, name);
    }
    assert_eq!(world.count(Family::Edges), names.len(), "the indexes in the trash still await the platform");

    let found = awaiting_manifest(&world.state, &repo("app"), &digest("platform")).unwrap();
    assert_eq!(found.map(|manifest| manifest.digest), Some(digest(active)));
}

#[test]
fn a_copy_is_kept_for_a_repository_behind_many_others_with_the_same_layer() {
    for (level, expected) in [(4, Outcome::Done), (5, Outcome::Refused(Refusal::TargetLacks))] {
        let mut world = raised(World::ready(), level);
        world.set_policy("builds", never_outside("eu"));
        world.set_policy("prod", never_outside("us"));
        for number in 0..PLACEMENT_REPOS {
            world.upload(1, &format!("builds/{number}"), "layer");
        }
        let file = world.upload(2, "prod", "layer");

        let command =
            Command::DropLocation { digest: digest("layer"), store: StoreId(2), file, reason: DropReason::Surplus };

        assert_eq!(world.run(2, command), expected, "level {level}");
    }
}

#[test]
fn the_event_of_a_scan_reaches_more_repositories_than_one_apply_serves() {
    for (level, expected) in [(4, 1_024), (5, 1_025)] {
        let mut world = raised(World::ready(), level);
        let target = ScanTarget { image: digest("one"), config: digest("config") };
        for id in (1..=1_025).map(RepoId) {
            world.state.put(Family::Repos, key::repo_by_id(id), format!("app-{}", id.0).into_bytes());
            world.state.put(Family::Manifests, key::manifest(id, &target.image), encode(&ManifestRow::default()));
            world.state.put(Family::Edges, key::edge(ChildKind::Blob, &target.config, id, &target.image), Vec::new());
        }

        let failure = FailureRow { error: "unreadable".to_owned(), attempts: 1, at_ms: 0, conditions: (0, None) };
        let command = ScanCommand::RecordFailure { target, failure, as_of: 0 };
        assert_eq!(world.run(1, Command::Scan(Box::new(command))), Outcome::Done);
        world.finish_work();

        let mut finished = events::after(&world.state, 0, usize::MAX).unwrap();
        finished.retain(|event| event.kind == EventType::ScanFinished);
        let repos: BTreeSet<_> = finished.iter().map(|event| &event.repo).collect();
        assert_eq!(repos.len(), expected, "level {level}");
        assert_eq!(finished.len(), expected, "no repository gets the event twice");
    }
}

#[test]
fn the_attachments_of_an_image_contain_each_of_its_many_referrers() {
    let mut state = MemoryState::new();
    let one = ManifestPlace { repo: RepoId(1), digest: digest("one") };
    state.put(Family::Manifests, key::manifest(one.repo, &one.digest), encode(&ManifestRow::default()));
    for number in 0..8_193 {
        put_referrer(&mut state, &one, &digest(&format!("referrer-{number}")));
    }

    assert_eq!(attachments(&state, one.repo, one.digest, &[]).unwrap().manifests.len(), 8_193);
}

#[test]
fn the_search_for_abandoned_parts_continues_after_256_repositories() {
    let mut state = MemoryState::new();
    let staged: Vec<_> = (1..=257).map(|id| ManifestPlace { repo: RepoId(id), digest: digest("large") }).collect();
    for part in &staged {
        state.put(Family::Manifests, key::manifest_staged(part.repo, &part.digest), encode(&StagedRow { until_ms: 1 }));
    }

    let (first, cursor) = abandoned_parts(&state, RepoId(0), 1).unwrap();
    let (second, end) = abandoned_parts(&state, cursor.unwrap(), 1).unwrap();

    assert_eq!([first, second].concat(), staged);
    assert_eq!(end, None);
}

#[test]
fn a_dismissal_continues_until_no_undone_decision_is_left() {
    let mut world = World::at_level_3();
    for id in 0..=DECISIONS_PER_DISMISSAL as u64 {
        let row = DecisionRow { decision: Decision::Removal(PrincipalId(id)), index: id, at_ms: 0 };
        world.state.put(Family::Sys, row.decision.key(key::UNDONE), encode(&row));
    }

    for (expected, left) in [(Outcome::MoreToDo, 1), (Outcome::Done, 0)] {
        assert_eq!(world.run(1, Command::Recovery(RecoveryCommand::DismissDecisions)), expected);
        assert_eq!(undone(&world.state, usize::MAX).unwrap().len(), left);
    }
}

#[test]
fn a_policy_for_a_prefix_beyond_the_limit_of_the_level_is_refused() {
    let policy = PolicyRow { copies: Some(1), ..PolicyRow::default() };
    for (level, limit) in [(3, EARLY_PREFIXES), (4, POLICIES)] {
        let mut world = raised(World::ready(), level);
        for number in 1..limit {
            world.state.put(Family::Repos, key::policy(&prefix(&format!("team-{number}"))), encode(&policy));
        }

        for (name, expected) in [("last", None), ("further", Some(limit)), ("last", None)] {
            let outcome = world.run(1, Command::SetPolicy { prefix: prefix(name), policy: policy.clone() });
            assert_eq!(exceeded_limit(&outcome), expected, "{name} at level {level}");
        }
    }
}

#[test]
fn an_upstream_beyond_the_limit_is_refused() {
    let mut world = raised(World::ready(), 5);
    for number in 0..MAX_UPSTREAMS {
        assert_eq!(set_upstream(&mut world, &format!("cache-{number}")), Outcome::Done);
    }

    let outcome = set_upstream(&mut world, "further");

    assert!(matches!(&outcome, Outcome::Refused(Refusal::Upstream(reason)) if reason.contains("limit")), "{outcome:?}");
    assert_eq!(set_upstream(&mut world, "cache-0"), Outcome::Done, "a known upstream can still change");
}

#[test]
fn an_expiry_of_too_many_images_is_refused() {
    let mut world = raised(World::ready(), 5);
    world.put_ok(image("one", &[], &[]));
    let id = place(&world, "one").repo;

    for (count, expected) in [(IMAGES_PER_EXPIRE, None), (IMAGES_PER_EXPIRE + 1, Some(IMAGES_PER_EXPIRE))] {
        let expired = |number: usize| ExpiredImage { digest: digest(&number.to_string()), tags: Vec::new() };
        let images = (0..count).map(expired).collect();
        let command = DeletionCommand::Expire { repo: id, images, rules: Vec::new(), rule: String::new(), as_of_ms: 0 };

        assert_eq!(exceeded_limit(&world.run(1, Command::Deletion(Box::new(command)))), expected);
    }
}

#[test]
fn a_hold_or_a_release_of_too_many_images_is_refused() {
    let mut world = raised(World::ready(), 5);
    world.put_ok(image("one", &[], &[]));

    for (count, expected) in [(HOLDS_PER_COMMAND, None), (HOLDS_PER_COMMAND + 1, Some(HOLDS_PER_COMMAND))] {
        let digests: Vec<Digest> = (0..count).map(|number| digest(&number.to_string())).collect();
        let hold = HoldRow { until_ms: None, by: String::new(), reason: String::new(), at_ms: 0 };
        for command in [
            DeletionCommand::Hold { repo: repo("app"), digests: digests.clone(), name: "prod".to_owned(), hold },
            DeletionCommand::Release { repo: repo("app"), digests, name: "prod".to_owned() },
        ] {
            assert_eq!(exceeded_limit(&world.run(1, Command::Deletion(Box::new(command)))), expected);
        }
    }
}

#[test]
fn principals_and_grants_beyond_the_limits_of_the_cluster_are_refused() {
    let mut world = World::at_level_2();
    let counts = AccessCountRow { principals: PRINCIPALS as u64 - 1, grants: GRANTS as u64 - 1 };
    world.state.put(Family::Sys, key::access::COUNTS.to_vec(), encode(&counts));

    let last = create_unchecked(&mut world, plain("last", PrincipalKind::User));
    assert_eq!(exceeded_limit(&run_unchecked(&mut world, plain("further", PrincipalKind::Robot))), Some(PRINCIPALS));

    for (on, expected) in [("last", None), ("further", Some(GRANTS)), ("last", None)] {
        assert_eq!(exceeded_limit(&run_unchecked(&mut world, grant(last, on, Role::Reader))), expected, "{on}");
    }
}

#[test]
fn too_many_identities_of_a_robot_are_refused() {
    let mut world = World::at_level_2();
    assert_eq!(run(&mut world, set_provider("corp", Some(oidc(None, false)))), Outcome::Done);
    let robot = create_unchecked(&mut world, plain("ci", PrincipalKind::Robot));

    for (count, expected) in [(WORKLOADS, None), (WORKLOADS + 1, Some(WORKLOADS))] {
        let workload = |number: usize| WorkloadRow {
            provider: "corp".to_owned(),
            claims: BTreeMap::from([("repository_id".to_owned(), number.to_string())]),
        };
        let change = AccessChange::SetWorkloads { principal: robot, workloads: (0..count).map(workload).collect() };

        assert_eq!(exceeded_limit(&run(&mut world, change)), expected);
    }
}

#[test]
fn a_group_of_a_user_beyond_the_limit_is_refused() {
    let mut world = World::at_level_2();
    assert_eq!(run(&mut world, set_provider("corp", Some(oidc(None, false)))), Outcome::Done);
    let names = |count: usize| -> Vec<String> { (0..count).map(|number| format!("group-{number}")).collect() };
    for name in names(GROUPS_PER_USER) {
        create_unchecked(&mut world, identified(&name, PrincipalKind::Group, "corp", &name));
    }
    let confirm = |count: usize| AccessChange::ConfirmPerson {
        external: ExternalId { provider: "corp".to_owned(), subject: "7".to_owned() },
        name: "alice".to_owned(),
        groups: names(count),
    };

    let alice = create_unchecked(&mut world, confirm(GROUPS_PER_USER));
    let group = create_unchecked(&mut world, plain("further", PrincipalKind::Group));

    for change in [confirm(GROUPS_PER_USER + 1), AccessChange::SetMember { group, user: alice, is_member: true }] {
        assert_eq!(exceeded_limit(&run_unchecked(&mut world, change)), Some(GROUPS_PER_USER));
    }
}

#[test]
fn an_exception_from_gates_beyond_the_limit_is_refused() {
    let mut world = World::at_level_3();
    let exception = |id: &str| {
        let name = ExceptionName { prefix: prefix(""), id: id.to_owned(), only: prefix("") };
        ExceptionRow { name, until_ms: 60_000, reason: String::new(), by: String::new(), revision: 0 }
    };
    for number in 1..SCAN_EXCEPTIONS {
        let row = exception(&format!("CVE-{number}"));
        world.state.put(Family::Sys, exception_key(&row.name), encode(&row));
    }

    for (id, expected) in [("LAST", None), ("FURTHER", Some(SCAN_EXCEPTIONS)), ("LAST", None)] {
        let row = exception(id);
        let command = ScanCommand::SetException { name: row.name.clone(), row: Some(row), expected: None };

        assert_eq!(exceeded_limit(&world.run(1, Command::Scan(Box::new(command)))), expected, "{id}");
    }
}
