#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

use super::{CI, DR, SOAK, all, named, soaked};
use crate::faults::kind::Need;
use crate::faults::sides::Place;
use crate::scenario::{Disk, Faults, Network, Scenario};
use std::collections::BTreeSet;

fn places(scenario: &Scenario) -> Vec<Place> {
    let place =
        |region: &str, at: usize| Place { name: format!("{region}-{at}"), region: region.to_owned(), voter: at == 1 };
    let regions = ["eu-west", "us-east", "ap-south"];
    regions.iter().flat_map(|region| (1..=scenario.nodes_per_region).map(|at| place(region, at))).collect()
}

#[test]
fn every_scenario_is_found_by_its_unique_name() {
    let all = all().unwrap();
    let names: BTreeSet<&str> = all.iter().map(|scenario| scenario.name).collect();
    assert_eq!(names.len(), all.len());
    for name in CI.iter().map(|(name, _)| *name).chain(SOAK).chain([DR]) {
        assert_eq!(named(name).unwrap().name, name);
    }
    let unknown = named("none").unwrap_err().to_string();
    assert!(unknown.contains("unknown scenario \"none\"") && unknown.contains("processes"), "{unknown}");
}

#[test]
fn a_soak_test_can_be_limited_to_some_scenarios() {
    let selected = |only: &[&str]| soaked(&only.iter().map(ToString::to_string).collect::<Vec<_>>());
    assert_eq!(selected(&[]).unwrap(), SOAK);
    for only in [&["deletion"][..], &["wan-deletion"], &["deletion", "wan-deletion"]] {
        assert_eq!(selected(only).unwrap(), ["wan-deletion"]);
    }
    assert_eq!(selected(&["crowded", "forgetful"]).unwrap(), ["forgetful", "crowded"]);
    let unknown = selected(&["deletion", "links"]).unwrap_err().to_string();
    assert!(unknown.contains("\"links\"") && unknown.contains("crowded"), "{unknown}");
}

#[test]
fn every_scenario_has_only_faults_that_its_environment_supports() {
    for scenario in all().unwrap() {
        let places = places(&scenario);
        let schedule = scenario.faults.schedule(7, scenario.length, &places);
        let is_known = |name: &str| places.iter().any(|place| place.name == name || place.region == name);
        let has = |need: &Need| match need {
            Need::Wan => scenario.network != Network::Loopback,
            Need::ForgettingDisk => scenario.disk == Disk::Forgetting,
            Need::SmallDisk => matches!(scenario.disk, Disk::Small(_)),
            Need::Clock => scenario.clocks,
            Need::Sickness => scenario.sickness,
            // Without it, the run continues without the fault.
            Need::Root => true,
            Need::JoinTokens => scenario.joins,
            Need::AccessControl => scenario.access,
            Need::Bucket => scenario.bucket,
            Need::MasterKey => scenario.encryption,
        };
        for planned in &schedule.0 {
            let arguments = planned.fault.arguments();
            let mut names = arguments.node().into_iter().chain(arguments.regions());
            assert!(names.all(is_known), "{}: {planned:?}", scenario.name);
            assert!(planned.fault.kind().needs.iter().all(has), "{}: {planned:?}", scenario.name);
        }
        let is_sabotage = scenario.name.starts_with("sabotage-");
        let minimum = match scenario.name {
            "steady" => 0,
            "wipe" | "status" => 1,
            _ => 5,
        };
        assert!(is_sabotage || schedule.0.len() >= minimum, "{}", scenario.name);
    }
}

#[test]
fn a_recorded_seed_still_gives_the_same_faults() {
    let scenario = named("processes").unwrap();
    let mut schedule = scenario.faults.schedule(20_262_321, scenario.length, &places(&scenario)).0.into_iter();
    for text in [
        "clock us-east-1 +1h",
        "clock eu-west-1 -1day",
        "pause ap-south-1",
        "move-leader",
        "memory eu-west-1 96MiB",
        "move-leader",
        "hang-leader",
        "restart ap-south-1",
        "clock us-east-1 +1h",
        "kill ap-south-1",
        "memory eu-west-1 96MiB",
        "clock ap-south-1 -1day",
        "kill-all",
    ] {
        // A fault that was not possible at that time is not in the record.
        assert!(schedule.any(|planned| planned.fault.to_string() == text), "{text}");
    }
}

#[test]
fn the_ci_seed_gives_every_fault_of_each_pool() {
    let mut missing = Vec::new();
    for (name, seed) in CI {
        let scenario = named(name).unwrap();
        let Faults::Drawn(pool) = &scenario.faults else { continue };
        let wanted: BTreeSet<&str> = pool.faults.iter().map(|(fault, _)| fault.name()).collect();
        let schedule = scenario.faults.schedule(seed, scenario.length, &places(&scenario));
        let drawn: BTreeSet<&str> = schedule.0.iter().map(|planned| planned.fault.name()).collect();
        missing.extend(wanted.difference(&drawn).map(|kind| format!("{name}: {kind}")));
    }
    assert!(missing.is_empty(), "{missing:?}");
}
