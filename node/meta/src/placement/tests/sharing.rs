//! The placement of a blob that many repositories show.

use super::{
    CountingView, Digest, Family, MemoryState, Regions, Topology, add_repo, desired_placement, encode, key, may_store,
    view_with_blob,
};
use crate::limits::PLACEMENT_REPOS;
use crate::placement::{is_shared_as_widely, residency_conflict};
use proptest::collection::{btree_map, vec};
use proptest::prelude::any;
use proptest::sample::select;
use proptest::{prop_assert_eq, proptest};
use std::collections::BTreeSet;

const REGIONS: [&str; 3] = ["ap", "eu", "us"];
/// Short names with the characters that sort around the slash.
const NAME: &str = "a(0|-a|\\.a|b)?(/[a0](-a)?){0,2}";

fn layer() -> Digest {
    Digest::sha256_of(b"base layer")
}

fn never_outside(region: &str) -> Regions {
    Regions::NeverOutside([region.to_owned()].into())
}

fn builds(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("builds/r{number}")).collect()
}

fn regions_with_copies(state: &MemoryState) -> Vec<String> {
    let desired = desired_placement(state, &Topology::read(state).unwrap(), &layer()).unwrap();
    desired.copies.into_keys().collect()
}

/// Builds in `eu` and a newer repository in `us` have the layer. Other repositories, which lack it, may be anywhere.
fn shared_by(count: usize, placed_in: fn(&str) -> Regions) -> MemoryState {
    let names = [builds(count), vec!["prod/app".to_owned()]].concat();
    let mut state = view_with_blob(&names, &layer(), &[("builds", placed_in("eu")), ("prod", placed_in("us"))]);
    for number in 0..500 {
        add_repo(&mut state, &format!("other/r{number}"), 1_000_000 + number);
    }
    state
}

#[test]
fn a_layer_in_20_000_repositories_is_placed_with_the_reads_of_1_000() {
    let only: fn(&str) -> Regions = |region| Regions::Only([region.to_owned()].into());
    for placed_in in [only, never_outside] {
        let rows_read = |count: usize| {
            let state = shared_by(count, placed_in);
            let topology = Topology::read(&state).unwrap();
            let view = CountingView::new(&state);

            let desired = desired_placement(&view, &topology, &layer()).unwrap();

            assert_eq!(Vec::from_iter(desired.copies.keys()), ["eu", "us"]);
            assert!(may_store(&view, &topology, &layer(), "us").unwrap());
            assert_eq!(may_store(&view, &topology, &layer(), "ap").unwrap(), placed_in("eu").allow("ap"));
            view.rows()
        };
        // The same remainder, so that `prod/app` has edges and no pin in both states.
        assert_eq!(rows_read(20_002), rows_read(1_000));
    }
}

#[test]
fn level_4_keeps_the_limit_that_its_nodes_apply() {
    for (count, expected) in [(PLACEMENT_REPOS - 1, &["eu", "us"][..]), (PLACEMENT_REPOS, &["eu"])] {
        let mut state = shared_by(count, never_outside);
        assert_eq!(regions_with_copies(&state), ["eu", "us"]);

        state.put(Family::Sys, key::LEVEL.to_vec(), encode(&4));
        assert_eq!(regions_with_copies(&state), expected);
    }
}

#[test]
fn the_policies_are_combined_once_for_all_topologies() {
    let policies = Topology::read(&shared_by(1, never_outside)).unwrap().policies().clone();
    let clone = policies.clone();

    assert!(std::ptr::eq(policies.placements(), clone.placements()));
    assert!(std::ptr::eq(policies.name_ranges(), clone.name_ranges()));
}

#[test]
fn a_restricted_layer_passes_only_to_repositories_that_permit_no_further_region() {
    let policies = [
        ("legal", Regions::NeverOutside(["eu".to_owned(), "us".to_owned()].into())),
        ("narrow", never_outside("eu")),
        ("other", never_outside("ap")),
        ("cached", Regions::Only(["eu".to_owned()].into())),
    ];
    let restricted = view_with_blob(&["legal/app".to_owned()], &layer(), &policies);
    let shared = view_with_blob(&["legal/app".to_owned(), "base".to_owned()], &layer(), &policies);
    let from = "legal/app".parse().unwrap();

    for (name, is_within) in [("legal/b", true), ("narrow", true), ("other", false), ("cached", false), ("team", false)]
    {
        let to = name.parse().unwrap();

        let conflict = residency_conflict(&restricted, &from, &to).unwrap();

        assert_eq!(conflict.is_none(), is_within, "{name}");
        assert!(conflict.is_none_or(|reason| reason.contains("must stay in eu,us")), "{name}");
        assert_eq!(is_shared_as_widely(&restricted, &layer(), &to).unwrap(), is_within, "{name}");
        assert!(is_shared_as_widely(&shared, &layer(), &to).unwrap(), "{name}");
    }
}

proptest! {
    #[test]
    fn the_search_by_name_misses_no_repository(
        repos in btree_map(NAME, any::<bool>(), 0..8),
        prefixes in vec((NAME, select(&REGIONS[..])), 0..8),
        default in select(&REGIONS[..]),
    ) {
        let mut policies = vec![("", never_outside(default)), ("builds", never_outside("eu"))];
        policies.extend(prefixes.iter().map(|(prefix, region)| (prefix.as_str(), never_outside(region))));
        let mut names = builds(40);
        names.extend(repos.iter().filter(|(_, has_layer)| **has_layer).map(|(name, _)| name.clone()));
        let mut state = view_with_blob(&names, &layer(), &policies);
        for (id, name) in (1_000..).zip(repos.keys().filter(|name| !names.contains(name))) {
            add_repo(&mut state, name, id);
        }

        let topology = Topology::read(&state).unwrap();
        let regions_of = |name: &String| topology.policies().of(&name.parse().unwrap()).regions.named().unwrap().clone();
        let expected: BTreeSet<String> = names.iter().flat_map(regions_of).collect();

        prop_assert_eq!(regions_with_copies(&state), Vec::from_iter(expected));
    }
}
