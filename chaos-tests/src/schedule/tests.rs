#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

use super::{PlannedFault, Pool, Schedule, Step, conflict, is_allowed, keeps_majority, stops};
use crate::fault::Fault;
use crate::faults::sides::Place;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeSet;
use std::time::Duration;

const FAULTS: [&str; 22] = [
    "kill *",
    "pause *",
    "restart *",
    "kill-all",
    "cut * *",
    "cut-one-way * *",
    "isolate *",
    "isolate-leader",
    "flap * * 2s",
    "slow * * 400ms",
    "lossy * * 5%",
    "thin * * 10mbit",
    "full-disk *",
    "slow-fsync * 100ms",
    "failing-fsync * raft/*.log",
    "forget *",
    "rot *",
    "damage-log *",
    "lose-disk *",
    "clock * +1h",
    "memory * 256MiB",
    "move-leader",
];

/// Three regions. The first node of each one votes.
fn places(nodes_per_region: usize) -> Vec<Place> {
    let place = |region: &str, at: usize| Place {
        name: format!("{region}-{}", at + 1),
        region: region.to_owned(),
        voter: at == 0,
    };
    ["a", "b", "c"].iter().flat_map(|region| (0..nodes_per_region).map(|at| place(region, at))).collect()
}

fn fault(text: &str) -> Fault {
    text.parse().unwrap()
}

/// A random pool with random limits.
fn pool(random: &mut StdRng) -> Pool {
    let texts: Vec<&str> = FAULTS.into_iter().filter(|_| random.random_bool(0.6)).collect();
    let mut pool = Pool::of(&texts).unwrap();
    for (_, weight) in &mut pool.faults {
        *weight = random.random_range(1..10);
    }
    pool.max_active = random.random_range(1..5);
    pool.lose_majority = random.random_bool(0.2);
    pool.durations = Duration::from_millis(random.random_range(100..2_000))..Duration::from_secs(20);
    // Without gaps, thousands of attempts would follow each other while a fault excludes all others.
    pool.gaps = Duration::ZERO..Duration::from_millis(random.random_range(100..5_000));
    pool.quiet = Duration::from_secs(random.random_range(0..60));
    pool
}

#[test]
#[ignore = "takes over 30 s"]
fn random_schedules_respect_all_limits_and_depend_only_on_the_seed() {
    let seed = 20_261_121;
    eprintln!("seed {seed}");
    let mut random = StdRng::seed_from_u64(seed);
    let (mut most, mut kinds) = (0, BTreeSet::new());
    for round in 0..100 {
        let (pool, places) = (pool(&mut random), places(random.random_range(1..4)));
        let length = Duration::from_secs(random.random_range(1..600));
        let schedule = Schedule::draw(round, length, &pool, &places);
        // Some rounds are enough for this, and a schedule takes a tenth of a second.
        if round % 10 == 0 {
            assert_eq!(schedule, Schedule::draw(round, length, &pool, &places), "round {round}");
        }
        assert!(schedule.0.is_sorted_by_key(|planned| planned.begin));
        for (at, planned) in schedule.0.iter().enumerate() {
            assert!(
                !planned.fault.to_string().contains("* ") && !planned.fault.to_string().ends_with('*'),
                "{planned:?}"
            );
            assert!(planned.end + pool.quiet <= length && planned.begin < planned.end, "round {round}: {planned:?}");
            kinds.insert(planned.fault.name());
            let others: Vec<_> = schedule.0[..at].iter().filter(|other| other.overlaps(planned)).collect();
            most = most.max(others.len() + 1);
            assert!(others.len() < pool.max_active, "round {round}: {others:?}");
            assert!(others.iter().all(|other| !conflict(&other.fault, &planned.fault, &places)));
            let stopped: BTreeSet<usize> =
                others.iter().chain([&planned]).flat_map(|one| stops(&one.fault, 0, &places)).collect();
            let voters = stopped.iter().filter(|node| places[**node].voter).count();
            let is_bearable = voters <= 1 || (planned.fault.name() == "kill-all" && others.is_empty());
            assert!(pool.lose_majority || is_bearable, "round {round}: {stopped:?} stop");
        }
    }
    assert_eq!(kinds.len(), FAULTS.len(), "{kinds:?}");
    assert_eq!(most, 4, "maximum number of active faults");
}

#[test]
fn every_fault_of_a_pool_occurs_before_one_repeats() {
    let mut pool = Pool::of(&["kill *", "kill-all", "rot *", "cut * *", "clock * +1h"]).unwrap();
    (pool.max_active, pool.durations) = (1, Duration::from_secs(2)..Duration::from_secs(3));
    for seed in 0..20 {
        let schedule = Schedule::draw(seed, Duration::from_secs(120), &pool, &places(1));
        for round in schedule.0.as_chunks::<5>().0 {
            let kinds: BTreeSet<_> = round.iter().map(|planned| planned.fault.name()).collect();
            assert_eq!(kinds.len(), 5, "seed {seed}: {kinds:?}");
        }
    }
}

#[test]
fn each_period_has_the_same_faults_and_the_run_still_ends_quietly() {
    let period = Duration::from_secs(100);
    let pool = Pool { period: Some(period), ..Pool::of(&["kill *", "pause *", "rot *"]).unwrap() };
    let length = period * 5 / 2;
    let schedule = Schedule::draw(1, length, &pool, &places(1)).0;

    let count = schedule.iter().filter(|planned| planned.begin < period).count();
    assert!(count > 3 && schedule.len() > 2 * count, "{schedule:?}");
    for (earlier, later) in schedule.iter().zip(&schedule[count..]) {
        assert_eq!(earlier.fault, later.fault);
        assert_eq!([earlier.begin + period, earlier.end + period], [later.begin, later.end]);
    }
    assert!(schedule.iter().all(|planned| planned.end + pool.quiet <= length), "{schedule:?}");
}

#[test]
fn different_seeds_give_different_schedules() {
    let (pool, places) = (Pool::of(&["kill *", "pause *"]).unwrap(), places(1));
    let length = Duration::from_secs(300);
    assert_ne!(Schedule::draw(1, length, &pool, &places), Schedule::draw(2, length, &pool, &places));
    assert!(Schedule::draw(1, length, &pool, &places).0.len() > 15);
}

#[test]
fn a_majority_remains_whichever_node_leads() {
    let kept = |texts: &[&str]| {
        let faults: Vec<Fault> = texts.iter().map(|text| fault(text)).collect();
        keeps_majority(&faults.iter().collect::<Vec<_>>(), &places(2))
    };
    assert!(kept(&["kill a-1"]) && kept(&["kill a-1", "kill b-2"]), "b-2 does not vote");
    assert!(!kept(&["kill a-1", "pause b-1"]));
    assert!(!kept(&["kill-all"]));
    assert!(kept(&["isolate a", "kill a-1"]) && !kept(&["isolate a", "kill b-1"]));
    assert!(kept(&["cut a b"]) && !kept(&["cut a b", "kill c-1"]));
    assert!(kept(&["hang-leader"]) && !kept(&["hang-leader", "kill a-1"]));
    assert!(kept(&["move-leader", "kill a-1"]), "a leadership transfer stops no node");
    assert!(kept(&["isolate-leader"]) && !kept(&["isolate-leader", "memory b-1 64MiB"]));
    assert!(kept(&["clock a-1 +1h", "slow-fsync b-1 1s", "rot c-1"]));
}

#[test]
fn conflicting_faults_are_never_active_together() {
    let are_in_conflict = |a: &str, b: &str| {
        let (a, b) = (fault(a), fault(b));
        let both = [conflict(&a, &b, &places(2)), conflict(&b, &a, &places(2))];
        assert_eq!(both[0], both[1], "{a}, {b}");
        both[0]
    };
    assert!(are_in_conflict("kill a-1", "pause a-1") && !are_in_conflict("kill a-1", "pause a-2"));
    assert!(are_in_conflict("kill-all", "clock a-2 +1h") && are_in_conflict("hang-leader", "slow-fsync a-1 1s"));
    assert!(
        are_in_conflict("cut a b", "isolate b")
            && are_in_conflict("isolate-leader", "flap a c 1s")
            && !are_in_conflict("cut a b", "cut a c")
    );
    assert!(are_in_conflict("slow a b 1s", "slow b a 2s") && !are_in_conflict("slow a b 1s", "lossy a b 1%"));
    assert!(are_in_conflict("rot a-1", "rot b-1") && !are_in_conflict("cut a b", "kill a-1"));
}

#[test]
fn a_fault_is_added_only_below_the_limit_and_without_a_conflict() {
    let seconds = Duration::from_secs;
    let planned =
        |text: &str, begin, end| PlannedFault { fault: fault(text), begin: seconds(begin), end: seconds(end) };
    let pool = Pool { max_active: 2, ..Pool::of(&[]).unwrap() };
    let others = [planned("clock a-1 +1h", 0, 10), planned("rot b-1", 5, 15)];
    assert!(!is_allowed(&planned("clock c-1 +1h", 7, 8), &others, &pool, &places(1)));
    assert!(is_allowed(&planned("clock c-1 +1h", 11, 12), &others, &pool, &places(1)));
    assert!(!is_allowed(&planned("kill b-1", 11, 12), &others, &pool, &places(1)));
}

#[test]
fn faults_that_end_precede_faults_that_start_at_the_same_time() {
    let second = Duration::from_secs;
    let planned = |begin, end| PlannedFault { fault: fault("kill-all"), begin: second(begin), end: second(end) };
    let steps = Schedule(vec![planned(1, 3), planned(2, 4), planned(3, 5)]).steps();
    let expected = [
        (1, Step::Inject(0)),
        (2, Step::Inject(1)),
        (3, Step::Heal(0)),
        (3, Step::Inject(2)),
        (4, Step::Heal(1)),
        (5, Step::Heal(2)),
    ];
    assert_eq!(steps, expected.map(|(at, step)| (second(at), step)));
}

#[test]
fn no_node_is_stopped_that_would_restart_in_a_cut_off_region() {
    let places = places(2);
    let pool = Pool { max_active: 2, lose_majority: true, ..Pool::of(&[]).unwrap() };
    let planned = |text: &str, begin, end| PlannedFault {
        fault: fault(text),
        begin: Duration::from_secs(begin),
        end: Duration::from_secs(end),
    };
    let isolated = [planned("isolate c", 0, 10)];
    assert!(!is_allowed(&planned("kill c-2", 5, 15), &isolated, &pool, &places));
    assert!(!is_allowed(&planned("kill-all", 5, 15), &isolated, &pool, &places));
    assert!(is_allowed(&planned("kill c-2", 11, 15), &isolated, &pool, &places));
    let cut = [planned("cut a b", 0, 10)];
    assert!(!is_allowed(&planned("kill a-2", 5, 15), &cut, &pool, &places), "the leader may be in b");
    assert!(is_allowed(&planned("kill c-2", 5, 15), &cut, &pool, &places));
    let leader = [planned("isolate-leader", 0, 10)];
    assert!(!is_allowed(&planned("kill a-2", 5, 15), &leader, &pool, &places), "its region may be the leader's");
}
