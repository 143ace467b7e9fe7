//! Tests of policies and their effect on targets, copies and pushes.

use super::world::{World, digest, image, raised, repo};
use portolan_meta::command::{Command, DropReason, NewCopy};
use portolan_meta::id::{FileId, NodeId, StoreId};
use portolan_meta::level::CONDITIONAL_POLICIES;
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::placement::{Topology, desired_placement, durability, placement_status};
use portolan_meta::policies::effective;
use portolan_meta::policy::{PolicyRow, Regions, RepoPrefix, TagReads};
use portolan_meta::query;
use portolan_meta::row::{AckPolicy, BandwidthLimit, BandwidthRow, NodeState, TrafficClass};

fn only(regions: &[&str]) -> PolicyRow {
    let regions = Regions::Only(regions.iter().map(|region| (*region).to_owned()).collect());
    PolicyRow { regions: Some(regions), ..PolicyRow::default() }
}

pub(super) fn never_outside(region: &str) -> PolicyRow {
    let regions = Regions::NeverOutside([region.to_owned()].into());
    PolicyRow { regions: Some(regions), ..PolicyRow::default() }
}

fn targets(world: &World, blob: &str) -> Vec<u64> {
    let topology = Topology::read(&world.state).unwrap();
    let mut found: Vec<u64> = desired_placement(&world.state, &topology, &digest(blob))
        .unwrap()
        .targets
        .iter()
        .map(|store| store.0)
        .collect();
    found.sort_unstable();
    found
}

fn missing(world: &World, blob: &str) -> Vec<u64> {
    let topology = Topology::read(&world.state).unwrap();
    let status = placement_status(&world.state, &topology, &digest(blob)).unwrap().unwrap();
    let mut found: Vec<u64> = status.missing.iter().map(|store| store.0).collect();
    found.sort_unstable();
    found
}

/// Copies a blob to a node, and returns whether the copy was accepted.
fn copy(world: &mut World, node: u64, blob: &str) -> (FileId, bool) {
    let file = world.file();
    let generation = query::blob(&world.state, &digest(blob)).unwrap().unwrap().generation;
    let found = vec![NewCopy { digest: digest(blob), file, generation }];
    match world.run(node, Command::AddLocations { store: StoreId(node), found }) {
        Outcome::LocationsAdded(accepted) => (file, accepted == [true]),
        other => panic!("{other:?}"),
    }
}

fn drop_surplus(world: &mut World, node: u64, blob: &str, file: FileId) -> Outcome {
    let store = StoreId(node);
    world.run(node, Command::DropLocation { digest: digest(blob), store, file, reason: DropReason::Surplus })
}

#[test]
fn targets_follow_the_policy_of_the_repository() {
    let mut world = World::new();
    world.upload(1, "team/app", "blob");
    assert_eq!(targets(&world, "blob"), [1, 2, 3]);
    world.set_policy("team", only(&["us"]));
    assert_eq!((targets(&world, "blob"), missing(&world, "blob")), (vec![2], vec![2]));
    world.set_policy("team/app", only(&["eu", "ap"]));
    assert_eq!(targets(&world, "blob"), [1, 3]);
    world.set_policy("team/app", PolicyRow::default());
    world.set_policy("team", PolicyRow::default());
    assert_eq!(targets(&world, "blob"), [1, 2, 3]);
}

#[test]
fn targets_combine_the_policies_of_all_repositories_of_a_blob() {
    let mut world = World::new();
    world.set_policy("a", only(&["eu"]));
    world.set_policy("b", only(&["us"]));
    world.upload(1, "a", "blob");
    assert_eq!(targets(&world, "blob"), [1]);
    world.upload(1, "b", "blob");
    assert_eq!(targets(&world, "blob"), [1, 2]);
    assert_eq!(world.run(1, Command::DeleteBlob { repo: repo("a"), digest: digest("blob"), pin_ms: 0 }), Outcome::Done);
    assert_eq!(targets(&world, "blob"), [2]);
    assert_eq!(world.run(1, Command::DeleteBlob { repo: repo("b"), digest: digest("blob"), pin_ms: 0 }), Outcome::Done);
    assert_eq!(targets(&world, "blob"), [0; 0], "no repository has the blob");
}

#[test]
fn never_outside_refuses_uploads_and_copies_in_other_regions() {
    let mut world = World::new();
    world.set_policy("app", never_outside("eu"));
    world.upload(1, "app", "blob");
    assert!(!copy(&mut world, 2, "blob").1);
    let file = world.file();
    let (repo, store) = (repo("app"), StoreId(2));
    let upload = Command::CommitBlob { repo, digest: digest("other"), size: 5, store, file, pin_ms: 1_000, sums: None };
    let barred = Refusal::Barred { region: "us".to_owned(), allowed: vec!["eu".to_owned()] };
    assert_eq!(world.run(2, upload), Outcome::Refused(barred));
    world.upload(2, "elsewhere", "blob");
    assert_eq!(targets(&world, "blob"), [1, 2, 3], "another repository of the blob allows the region");
    world.check();
}

#[test]
fn a_stricter_policy_refuses_late_copies_and_drops_existing_ones() {
    let mut world = World::new();
    let first = world.upload(1, "app", "blob");
    let (existing, accepted) = copy(&mut world, 2, "blob");
    assert!(accepted);
    world.set_policy("app", never_outside("eu"));
    assert!(!copy(&mut world, 3, "blob").1, "a copy made under the previous policy must be refused");
    assert_eq!(drop_surplus(&mut world, 1, "blob", first), Outcome::Refused(Refusal::TargetLacks));
    assert_eq!(drop_surplus(&mut world, 2, "blob", existing), Outcome::Done);
    let reclaimed = |world: &World| query::reclaims(&world.state, StoreId(2), None, 10).unwrap().len();
    assert_eq!(reclaimed(&world), 1);
    let unlinked = Command::Unlinked { store: StoreId(2), files: vec![existing] };
    assert_eq!(world.run(1, unlinked.clone()), Outcome::Refused(Refusal::ForeignStore));
    assert_eq!(world.run(2, unlinked), Outcome::Done);
    assert_eq!(reclaimed(&world), 0);
    world.check();
}

#[test]
fn a_surplus_copy_stays_until_all_targets_can_serve_the_blob() {
    let mut world = World::new();
    let first = world.upload(1, "app", "blob");
    world.set_policy("app", only(&["us", "ap"]));
    let refused = Outcome::Refused(Refusal::TargetLacks);
    copy(&mut world, 2, "blob");
    assert_eq!(drop_surplus(&mut world, 1, "blob", first), refused);
    copy(&mut world, 3, "blob");
    world.set_state(3, NodeState::Down);
    assert_eq!(drop_surplus(&mut world, 1, "blob", first), refused, "only one readable copy would remain");
    world.set_state(3, NodeState::Up);
    assert_eq!(drop_surplus(&mut world, 1, "blob", first), Outcome::Done);
}

#[test]
fn surplus_copies_do_not_count_for_the_ack_policy() {
    let mut world = World::new();
    let ack = Some(AckPolicy { regions: 2, copies: 1 });
    world.set_policy("app", PolicyRow { ack, ..only(&["us", "ap"]) });
    world.upload(1, "app", "blob");
    let put = |world: &mut World| world.put(image("m", &["blob"], &["v1"]));
    let pending = Outcome::Refused(Refusal::NotYetDurable(vec![digest("blob")]));
    assert_eq!(put(&mut world), pending);
    copy(&mut world, 2, "blob");
    assert_eq!(put(&mut world), pending, "a surplus copy must not count for the ack policy");
    copy(&mut world, 3, "blob");
    assert!(matches!(put(&mut world), Outcome::ManifestPut { .. }));
}

#[test]
fn an_invalid_policy_is_refused_and_changes_nothing() {
    let mut world = World::new();
    let cases = [
        only(&[]),
        PolicyRow { copies: Some(0), ..PolicyRow::default() },
        PolicyRow { copies: Some(17), ..PolicyRow::default() },
        PolicyRow { ack: Some(AckPolicy { regions: 0, copies: 1 }), ..PolicyRow::default() },
        PolicyRow { tag_reads: Some(TagReads::Bounded { ms: 0 }), ..PolicyRow::default() },
        PolicyRow { tag_reads: Some(TagReads::Bounded { ms: 3_600_001 }), ..PolicyRow::default() },
    ];
    for policy in cases {
        let outcome = world.run(1, Command::SetPolicy { prefix: RepoPrefix::default(), policy: policy.clone() });
        assert!(matches!(outcome, Outcome::Refused(Refusal::Policy(_))), "{policy:?}: {outcome:?}");
        assert_eq!(effective(&world.state, &repo("app")).unwrap(), portolan_meta::policy::Policy::default());
    }
}

#[test]
fn placement_status_names_the_only_or_the_unreachable_regions() {
    let mut world = World::new();
    world.upload(1, "app", "blob");
    let read_status = |world: &World| {
        let topology = Topology::read(&world.state).unwrap();
        placement_status(&world.state, &topology, &digest("blob")).unwrap().unwrap()
    };
    let regions = |world: &World| {
        let status = read_status(world);
        let unreachable: Vec<String> = status.unreachable_regions.into_iter().collect();
        (status.only_region, unreachable.join(" "), status.live_copies)
    };
    let only_in = |region: &str, copies| (Some(region.to_owned()), String::new(), copies);
    let unreachable = |regions: &str| (None, regions.to_owned(), 0);
    assert_eq!(regions(&world), only_in("eu", 1));
    world.set_state(1, NodeState::Down);
    assert_eq!(regions(&world), unreachable("eu"), "the blob is unreachable, not lost");
    world.set_state(1, NodeState::Up);
    copy(&mut world, 2, "blob");
    assert_eq!(regions(&world), (None, String::new(), 2));
    world.set_state(1, NodeState::Down);
    assert_eq!(regions(&world), only_in("us", 1));
    world.set_state(2, NodeState::Out);
    assert_eq!(regions(&world), unreachable("eu us"));
    world.set_state(1, NodeState::Draining);
    assert_eq!(regions(&world), only_in("eu", 1), "a draining node still serves its blobs");
}

#[test]
fn observed_states_decide_which_copies_count_but_not_where_they_belong() {
    let mut world = World::new();
    world.upload(1, "app", "blob");
    copy(&mut world, 2, "blob");
    world.set_state(2, NodeState::Out);
    // With the regions where the blob is durable.
    let read_status = |observed: &[(u64, NodeState)]| {
        let observed = observed.iter().map(|(node, state)| (NodeId(*node), *state)).collect();
        let topology = Topology::read(&world.state).unwrap().with_observed(observed);
        let durable = durability(&world.state, &topology, &digest("blob")).unwrap();
        let status = placement_status(&world.state, &topology, &digest("blob")).unwrap().unwrap();
        (status, durable.into_keys().collect::<Vec<_>>().join(" "))
    };
    let (committed, durable) = read_status(&[]);
    assert_eq!((committed.only_region.as_deref(), durable.as_str()), (Some("eu"), "eu"));
    let (silent, durable) = read_status(&[(1, NodeState::Down)]);
    let regions: Vec<&str> = silent.unreachable_regions.iter().map(String::as_str).collect();
    assert_eq!((silent.live_copies, regions, durable.as_str()), (0, vec!["eu", "us"], ""));
    let (returned, durable) = read_status(&[(1, NodeState::Down), (2, NodeState::Up)]);
    assert_eq!((returned.only_region.as_deref(), durable.as_str()), (Some("us"), "us"));
    for status in [silent, returned] {
        assert_eq!((status.missing, status.surplus), (committed.missing.clone(), committed.surplus.clone()));
    }
}

#[test]
fn the_first_reported_checksum_table_is_kept() {
    let mut world = World::new();
    let mut upload = |sums: Option<&str>| {
        let (repo, file) = (repo("app"), world.file());
        let sums = sums.map(digest);
        let command =
            Command::CommitBlob { repo, digest: digest("b"), size: 1, store: StoreId(1), file, pin_ms: 1, sums };
        assert!(matches!(world.run(1, command), Outcome::BlobCommitted { .. }));
        query::blob(&world.state, &digest("b")).unwrap().unwrap().sums
    };
    assert_eq!(upload(None), None);
    assert_eq!(upload(Some("table")), Some(digest("table")));
    assert_eq!(upload(Some("another")), Some(digest("table")));
}

#[test]
fn from_level_6_on_only_the_first_of_two_changes_replaces_the_bandwidth_limits() {
    let limits = |bytes_per_second| BandwidthRow {
        limits: vec![BandwidthLimit { from: None, to: None, class: None, bytes_per_second }],
    };
    let replace = |rate| Command::ReplaceBandwidth { old: BandwidthRow::default(), new: limits(rate) };

    let mut world = super::world::raised(World::at_level_3(), 5);
    assert!(matches!(world.run(1, replace(5)), Outcome::Refused(Refusal::LevelTooLow { .. })));

    let mut world = super::world::raised(world, 6);
    assert_eq!(world.run(1, replace(5)), Outcome::Done);
    assert_eq!(world.run(1, replace(9)), Outcome::Refused(Refusal::RevisionChanged));
    assert_eq!(query::bandwidth(&world.state).unwrap(), limits(5));
}

#[test]
fn the_first_matching_bandwidth_limit_applies_and_zero_is_refused() {
    let mut world = World::new();
    let limit = |from: &str, to: &str, class, bytes_per_second| {
        let name = |text: &str| (text != "*").then(|| text.to_owned());
        BandwidthLimit { from: name(from), to: name(to), class, bytes_per_second }
    };
    let row = |limits| BandwidthRow { limits };
    let outcome = world.run(1, Command::SetBandwidth(row(vec![limit("*", "*", None, 0)])));
    assert!(matches!(outcome, Outcome::Refused(Refusal::Policy(_))), "{outcome:?}");
    let limits = row(vec![limit("eu", "us", Some(TrafficClass::Repair), 5), limit("eu", "*", None, 9)]);
    assert_eq!(world.run(1, Command::SetBandwidth(limits)), Outcome::Done);
    let known = query::bandwidth(&world.state).unwrap();
    let cases = [
        ("eu", "us", TrafficClass::Repair, Some(5)),
        ("eu", "us", TrafficClass::Pull, Some(9)),
        ("eu", "ap", TrafficClass::Repair, Some(9)),
        ("us", "eu", TrafficClass::Repair, None),
    ];
    for (from, to, class, expected) in cases {
        assert_eq!(known.limit(from, to, class), expected, "{from} {to} {class:?}");
    }
}

#[test]
fn from_level_6_a_policy_replaces_only_the_expected_one() {
    let replacement = |policy: PolicyRow, expected: PolicyRow| Command::ReplacePolicy {
        prefix: RepoPrefix::default(),
        policy,
        expected: Box::new(expected),
    };
    let first = replacement(never_outside("eu"), PolicyRow::default());
    let mut world = raised(World::ready(), CONDITIONAL_POLICIES - 1);
    assert!(matches!(world.run(1, first.clone()), Outcome::Refused(Refusal::LevelTooLow { .. })));

    assert_eq!(world.run(1, Command::RaiseLevel { level: CONDITIONAL_POLICIES }), Outcome::Done);
    assert_eq!(world.run(1, first), Outcome::Done);
    let concurrent = replacement(only(&["us"]), PolicyRow::default());
    assert_eq!(world.run(1, concurrent), Outcome::Refused(Refusal::RevisionChanged));
    assert_eq!(effective(&world.state, &repo("app")).unwrap().regions, never_outside("eu").regions.unwrap());

    assert_eq!(world.run(1, replacement(PolicyRow::default(), never_outside("eu"))), Outcome::Done);
}
