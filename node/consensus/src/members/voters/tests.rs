//! Tests of the planner.
//!
//! A cluster is written as one word per member, in the order of their ids. Its first letter is the region, in upper
//! case for a current voter. The other characters deviate from a full member that is up:
//!
//! ```text
//! !  leaves      -  is down    +  shall vote always    e  edge
//! ~  lags        =  is out     0  shall never vote     w  witness
//! ```
#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

use super::{
    CandidateHealth, FaultTolerance, VoterCandidate, VoterObjection, VoterPlanReason, better_leaders, check_change,
    fault_tolerance, plan_voters,
};
use portolan_meta::id::NodeId;
use portolan_meta::placement::voters;
use portolan_meta::row::{MemberIntent, NodeRole, VotePreference, VoterSettingsRow};
use proptest::collection::vec;
use proptest::prelude::{Just, Strategy, any};
use proptest::{option, prop_assert, prop_assert_eq, prop_oneof, proptest};
use std::collections::BTreeSet;

fn candidate((id, word): (u64, &str)) -> VoterCandidate {
    let has = |mark: char| word[1..].contains(mark);
    VoterCandidate {
        id: NodeId(id),
        region: word[..1].to_lowercase(),
        role: match () {
            () if has('e') => NodeRole::Edge,
            () if has('w') => NodeRole::Witness,
            () => NodeRole::Full,
        },
        intent: if has('!') { MemberIntent::Removing } else { MemberIntent::Member },
        vote: match () {
            () if has('+') => VotePreference::Always,
            () if has('0') => VotePreference::Never,
            () => VotePreference::Auto,
        },
        health: match () {
            () if has('-') => CandidateHealth::Down,
            () if has('=') => CandidateHealth::Out,
            () => CandidateHealth::Up { is_steady: true },
        },
        missing_entries: Some(if has('~') { 1_001 } else { 1_000 }),
        is_in_raft: true,
    }
}

fn cluster(words: &str) -> (Vec<VoterCandidate>, BTreeSet<NodeId>) {
    let votes = |(id, word): (u64, &str)| word.starts_with(char::is_uppercase).then_some(NodeId(id));
    ((1..).zip(words.split(' ')).map(candidate).collect(), (1..).zip(words.split(' ')).filter_map(votes).collect())
}

/// Writes the regions of all members, in upper case for voters.
fn written(candidates: &[VoterCandidate], voters: &BTreeSet<NodeId>) -> String {
    let letter = |candidate: &VoterCandidate| match voters.contains(&candidate.id) {
        true => candidate.region.to_uppercase(),
        false => candidate.region.clone(),
    };
    candidates.iter().map(letter).collect()
}

fn ids(ids: &[u64]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

fn automatic() -> VoterSettingsRow {
    VoterSettingsRow::default()
}

fn count(count: u32) -> VoterSettingsRow {
    VoterSettingsRow { count: Some(count), ..automatic() }
}

fn manual() -> VoterSettingsRow {
    VoterSettingsRow { is_manual: true, ..automatic() }
}

/// Members, settings, the voters after the change (empty if there is none), and the reason.
type PlanCase = (&'static str, VoterSettingsRow, &'static str, VoterPlanReason);

fn check(cases: Vec<PlanCase>) {
    for (words, settings, expected, reason) in cases {
        let (candidates, current) = cluster(words);
        let plan = plan_voters(&candidates, &current, &settings);
        let next = plan.next.map(|next| written(&candidates, &next)).unwrap_or_default();
        assert_eq!((next.as_str(), plan.reason), (expected, reason), "{words} {settings:?}");
    }
}

#[test]
fn voters_grow_with_the_cluster_in_odd_steps() {
    use VoterPlanReason::{AwaitsMembers, Grows, Rebalances, Settled};
    check(vec![
        ("A", automatic(), "", Settled),
        ("A a", automatic(), "", Settled),
        ("A a a", automatic(), "AAA", Grows),
        ("A b", automatic(), "", Settled),
        ("A a b", automatic(), "AAB", Grows),
        ("A a b b c", automatic(), "AaBbC", Grows),
        ("A a b b cw", automatic(), "AaBbC", Grows),
        ("A a b b c", count(5), "AABBC", Grows),
        ("A B C d", automatic(), "", Settled),
        ("A B C d e", automatic(), "ABCDE", Grows),
        ("A B C d e~", automatic(), "", AwaitsMembers(ids(&[5]))),
        ("A b c~", automatic(), "", AwaitsMembers(ids(&[3]))),
        ("A b c-", automatic(), "", AwaitsMembers(ids(&[3]))),
        ("A b c d", VoterSettingsRow { preferred_regions: vec!["d".to_owned()], ..automatic() }, "ABcD", Grows),
        // No region keeps a majority once a third one can vote.
        ("A A B c", automatic(), "AaBC", Rebalances),
        ("A A A b c", automatic(), "AaaBC", Rebalances),
        ("A A A b", automatic(), "", Settled),
    ]);
}

#[test]
fn the_leadership_moves_to_the_preferred_regions_and_away_from_a_witness() {
    // The first member leads.
    let cases: [(&str, &str, &[u64]); 12] = [
        ("A B C", "", &[]),
        ("A B C", "a", &[]),
        ("A B C", "cb", &[3, 2]),
        ("A B C", "bac", &[2]),
        ("A A B", "a", &[]),
        ("A B c", "c", &[]),
        ("A B- C~", "bc", &[]),
        ("A B0 C!", "bc", &[]),
        ("A Bw C", "bc", &[3]),
        ("Aw B C", "", &[2, 3]),
        ("Aw B0 C~", "a", &[2]),
        ("Aw Bw C", "b", &[3]),
    ];
    for (words, preferred, expected) in cases {
        let (candidates, voters) = cluster(words);
        let preferred_regions: Vec<String> = preferred.chars().map(String::from).collect();
        let mut better = better_leaders(&candidates, &voters, NodeId(1), &preferred_regions);
        better.sort_unstable();
        let better: Vec<u64> = better.into_iter().map(|(_, id)| id.0).collect();
        assert_eq!(better, expected, "{words}, preferred: {preferred:?}");
    }
}

#[test]
fn a_vote_moves_only_if_its_holder_leaves_or_is_out() {
    use VoterPlanReason::{AwaitsMembers, Blocked, LacksSuccessor, Rebalances, Replaces};
    let no_majority = |up, voters| Blocked(VoterObjection::NoMajority { up, voters });
    check(vec![
        ("A B C- c", automatic(), "", VoterPlanReason::Settled),
        ("A B C= c", automatic(), "ABcC", Replaces(ids(&[3]))),
        ("A B C= a d", automatic(), "ABcaD", Replaces(ids(&[3]))),
        ("A B C= a", automatic(), "ABcA", Replaces(ids(&[3]))),
        ("A B C= ce", automatic(), "", LacksSuccessor(ids(&[3]))),
        ("A B C= c~", automatic(), "", AwaitsMembers(ids(&[4]))),
        ("A B C! c", automatic(), "ABcC", Replaces(ids(&[3]))),
        // The voter stays until its successor is ready, unless that one does not answer.
        ("A B C! c~", automatic(), "", AwaitsMembers(ids(&[4]))),
        ("A B C! c-", automatic(), "ABcc", Replaces(ids(&[3]))),
        ("A B C!", automatic(), "ABc", Replaces(ids(&[3]))),
        ("A B c!", automatic(), "", VoterPlanReason::Settled),
        ("A B- C!", automatic(), "", no_majority(1, 2)),
        ("A B= C=", automatic(), "", LacksSuccessor(ids(&[2, 3]))),
        ("A B= C= b", automatic(), "", no_majority(1, 3)),
        ("A!", automatic(), "", LacksSuccessor(ids(&[1]))),
        ("A! a", automatic(), "aA", Replaces(ids(&[1]))),
        ("A B C D! E", automatic(), "ABCde", Replaces(ids(&[4]))),
        // Demoted voters vote until another member can, edge nodes do not.
        ("A B C0", automatic(), "", LacksSuccessor(ids(&[3]))),
        ("A B C0 b", automatic(), "ABcB", Replaces(ids(&[3]))),
        ("A B Ce c", automatic(), "ABcC", Replaces(ids(&[3]))),
        ("A B Ce", automatic(), "ABc", Replaces(ids(&[3]))),
        ("A B C De Ee", automatic(), "ABCde", Replaces(ids(&[4, 5]))),
        ("Ae b", automatic(), "aB", Replaces(ids(&[1]))),
        ("A B C c+", automatic(), "ABcC", Rebalances),
        ("A A B B C", count(3), "AaBbC", Rebalances),
    ]);
}

#[test]
fn in_manual_mode_only_operators_give_votes() {
    use VoterPlanReason::{AwaitsOddNumber, LacksSuccessor, Replaces, Settled};
    check(vec![
        ("A b c", manual(), "", Settled),
        ("A B C= c", manual(), "", Settled),
        ("A B C d+", manual(), "", AwaitsOddNumber),
        ("A B C0 d", manual(), "", AwaitsOddNumber),
        ("A B C0 d+", manual(), "ABcD", Replaces(ids(&[3]))),
        ("A b+ c+", manual(), "ABC", VoterPlanReason::Grows),
        ("A B C! d", manual(), "ABcd", Replaces(ids(&[3]))),
        ("A B C! d+", manual(), "ABcD", Replaces(ids(&[3]))),
        ("A B C! d+~", manual(), "", VoterPlanReason::AwaitsMembers(ids(&[4]))),
        ("A0 b", manual(), "", LacksSuccessor(ids(&[1]))),
        // An operator may keep all votes in one region.
        ("A A A! a+ b c", manual(), "AAaAbc", Replaces(ids(&[3]))),
    ]);
}

#[test]
fn an_unsafe_change_is_refused() {
    let cases = [
        ("A B C", "A B c", None),
        ("A B C", "a b c", Some(VoterObjection::NoVoter)),
        ("A B- C- d", "A b c D", Some(VoterObjection::NoMajority { up: 1, voters: 3 })),
        ("A B- C", "A B- c", Some(VoterObjection::NoMajority { up: 1, voters: 2 })),
        ("A B C d~", "A B c D", Some(VoterObjection::NotReady(NodeId(4)))),
        ("A B C de", "A B c D", Some(VoterObjection::MayNotVote(NodeId(4)))),
        ("A B C d!", "A B c D", Some(VoterObjection::MayNotVote(NodeId(4)))),
        ("A B C a", "A B c A", Some(VoterObjection::RegionMajority("a".to_owned()))),
        ("A a a b c", "A A A b c", Some(VoterObjection::RegionMajority("a".to_owned()))),
        ("A A A a b c", "A A a A b c", None),
    ];
    for (words, new, expected) in cases {
        let (candidates, old) = cluster(words);
        assert_eq!(check_change(&candidates, &old, &cluster(new).1).err(), expected, "{words} to {new}");
    }
}

#[test]
fn fault_tolerance_counts_the_voters_that_answer() {
    let cases = [
        ("A", 0, &["a"][..]),
        ("A B C", 1, &[]),
        ("A B- C", 0, &["a", "c"]),
        ("A A B", 1, &["a"]),
        ("A A B B C", 2, &[]),
        ("A B", 0, &["a", "b"]),
        ("A B- C-", 0, &["a"]),
    ];
    for (words, nodes, regions) in cases {
        let (candidates, voters) = cluster(words);
        let regions = regions.iter().map(|region| (*region).to_owned()).collect();
        assert_eq!(fault_tolerance(&candidates, &voters), FaultTolerance { nodes, regions }, "{words}");
    }
}

fn random_candidate() -> impl Strategy<Value = VoterCandidate> {
    let intent = prop_oneof![4 => Just(MemberIntent::Member), 1 => Just(MemberIntent::Removing)];
    let vote = prop_oneof![
        4 => Just(VotePreference::Auto),
        1 => Just(VotePreference::Always),
        1 => Just(VotePreference::Never),
    ];
    let health = prop_oneof![
        6 => Just(CandidateHealth::Up { is_steady: true }),
        1 => Just(CandidateHealth::Up { is_steady: false }),
        1 => Just(CandidateHealth::Down),
        1 => Just(CandidateHealth::Out),
    ];
    let role = prop_oneof![6 => Just(NodeRole::Full), 1 => Just(NodeRole::Witness), 1 => Just(NodeRole::Edge)];
    let progress = (option::weighted(0.9, 0_u64..1_100), proptest::bool::weighted(0.9));
    (0_u8..5, role, intent, vote, health, progress).prop_map(
        |(region, role, intent, vote, health, (missing_entries, is_in_raft))| {
            let region = char::from(b'a' + region).to_string();
            VoterCandidate { id: NodeId(0), region, role, intent, vote, health, missing_entries, is_in_raft }
        },
    )
}

fn random_settings() -> impl Strategy<Value = VoterSettingsRow> {
    let preferred_regions = vec("[a-e]", 0..3);
    (any::<bool>(), option::weighted(0.3, 0_u32..4), preferred_regions).prop_map(|(is_manual, half, regions)| {
        VoterSettingsRow { is_manual, count: half.map(|half| 2 * half + 1), preferred_regions: regions }
    })
}

proptest! {
    #[test]
    fn planned_changes_are_safe_and_end(
        members in vec((random_candidate(), any::<bool>()), 1..12),
        settings in random_settings(),
    ) {
        let (mut candidates, votes): (Vec<VoterCandidate>, Vec<bool>) = members.into_iter().unzip();
        for (id, candidate) in (1..).zip(&mut candidates) {
            candidate.id = NodeId(id);
        }
        let has_vote = |(candidate, votes): (&VoterCandidate, bool)| votes.then_some(candidate.id);
        let mut voters: BTreeSet<NodeId> = candidates.iter().zip(votes).filter_map(has_vote).collect();
        for _ in 0..5 {
            let Some(next) = plan_voters(&candidates, &voters, &settings).next else { return Ok(()) };
            prop_assert!(next != voters);
            prop_assert_eq!(check_change(&candidates, &voters, &next), Ok(()));
            let stays = candidates.iter().filter(|candidate| next.contains(&candidate.id));
            prop_assert!(stays.clone().all(|candidate| candidate.intent == MemberIntent::Member));
            if !settings.is_manual {
                prop_assert!(next.len() % 2 == 1 || next.len() == 2 && voters.len() > 1, "{voters:?} to {next:?}");
            }
            voters = next;
        }
        prop_assert!(false, "the voters still change: {voters:?}, {candidates:?}");
    }

    #[test]
    fn after_a_permitted_change_the_cluster_can_commit(
        members in vec((random_candidate(), any::<[bool; 2]>()), 1..8),
    ) {
        let (mut candidates, mut sets) = (Vec::new(), [BTreeSet::new(), BTreeSet::new()]);
        for (id, (candidate, votes)) in (1..).map(NodeId).zip(members) {
            candidates.push(VoterCandidate { id, ..candidate });
            sets.iter_mut().zip(votes).for_each(|(set, votes)| set.extend(votes.then_some(id)));
        }
        let [old, new] = &sets;
        if check_change(&candidates, old, new).is_ok() {
            let answering = candidates.iter().filter(|candidate| matches!(candidate.health, CandidateHealth::Up { .. }));
            let answering: BTreeSet<NodeId> = answering.map(|candidate| candidate.id).collect();
            for voters in [old, new] {
                prop_assert!(voters.intersection(&answering).count() > voters.difference(&answering).count());
            }
            for added in candidates.iter().filter(|candidate| new.contains(&candidate.id) && !old.contains(&candidate.id)) {
                prop_assert!(answering.contains(&added.id) && added.is_in_raft && added.role != NodeRole::Edge);
                prop_assert!(added.intent == MemberIntent::Member && added.missing_entries.is_some());
            }
        }
    }

    /// The end of an upgrade must not move the votes of a cluster.
    #[test]
    fn a_new_cluster_has_the_planned_voters(regions in "[a-e]{1,12}") {
        let letters: Vec<String> = regions.chars().map(String::from).collect();
        let list: Vec<(&str, &str)> = letters.iter().map(|region| ("", region.as_str())).collect();
        let founding = voters(&list);
        let candidates: Vec<VoterCandidate> = (1..).zip(list).map(|(id, (_, region))| candidate((id, region))).collect();
        let current: BTreeSet<NodeId> = (1..).zip(founding).filter(|(_, votes)| *votes).map(|(id, _)| NodeId(id)).collect();
        let plan = plan_voters(&candidates, &current, &automatic());
        prop_assert_eq!(plan.next, None);
        prop_assert_eq!(plan.reason, VoterPlanReason::Settled);
        // A cluster that grows from its first node gets the same voters.
        let grown = plan_voters(&candidates, &BTreeSet::from([NodeId(1)]), &automatic()).next;
        prop_assert_eq!(grown.unwrap_or_else(|| BTreeSet::from([NodeId(1)])), current);
    }
}
