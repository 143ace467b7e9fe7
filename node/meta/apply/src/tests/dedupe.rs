use super::world::{World, boot, digest, repo};
use portolan_meta::command::{Command, Proposal, ProposalKey};
use portolan_meta::family::Family;
use portolan_meta::id::{FileId, NodeId, StoreId};
use portolan_meta::limits;
use portolan_meta::outcome::{NodeConflict, Outcome, Refusal};
use portolan_meta::query;

fn upload(incarnation: u64, sequence: u64, settled_below: u64) -> Proposal {
    let key = ProposalKey { node: NodeId(1), incarnation, sequence, settled_below };
    let command = Command::CommitBlob {
        repo: repo("app"),
        digest: digest(&format!("{incarnation}-{sequence}")),
        size: 1,
        store: StoreId(1),
        file: FileId(u128::from(incarnation * 1_000_000 + sequence)),
        pin_ms: 1,
        sums: None,
    };
    Proposal { key, at_ms: 0, command }
}

fn outcomes(world: &World) -> usize {
    world.state.rows(Family::Dedupe).filter(|(key, _)| key.len() > 8).count()
}

#[test]
fn a_repeated_proposal_gets_the_first_outcome_and_changes_nothing() {
    let mut world = World::new();
    let proposal = upload(1, 10, 1);
    let first = world.apply(&proposal);
    assert!(matches!(first, Outcome::BlobCommitted { .. }));
    let before = world.state.clone();
    let later = Proposal { at_ms: 99_999_999, ..proposal };
    assert_eq!(world.apply(&later), first);
    assert_eq!(world.state, before, "a repeated proposal must not change the state, not even the clock");
}

#[test]
fn a_refused_proposal_stays_refused_when_repeated() {
    let mut world = World::new();
    let key = ProposalKey { node: NodeId(1), incarnation: 1, sequence: 10, settled_below: 1 };
    let command = Command::DeleteBlob { repo: repo("app"), digest: digest("a"), pin_ms: 0 };
    let proposal = Proposal { key, at_ms: 0, command };
    assert_eq!(world.apply(&proposal), Outcome::Refused(Refusal::UnknownRepo));
    world.upload(2, "app", "a");
    assert_eq!(
        world.apply(&proposal),
        Outcome::Refused(Refusal::UnknownRepo),
        "a repeated proposal must get its first outcome"
    );
    assert!(world.visible("app", "a"));
}

#[test]
fn a_settled_proposal_is_refused() {
    let mut world = World::new();
    world.apply(&upload(1, 10, 9));
    let refusal = Refusal::Settled { sequence: 8, settled_below: 9 };
    assert_eq!(world.apply(&upload(1, 8, 1)), Outcome::Refused(refusal));
    assert!(matches!(world.apply(&upload(1, 9, 1)), Outcome::BlobCommitted { .. }), "proposal 9 is not settled yet");
}

#[test]
fn proposals_of_an_older_incarnation_are_refused() {
    let mut world = World::new();
    world.run(1, Command::NodeBoot(boot(1, "eu", 5)));
    let refusal = Refusal::OldIncarnation { proposed: 1, known: 5 };
    let before = world.state.clone();
    assert_eq!(world.apply(&upload(1, 10, 1)), Outcome::Refused(refusal));
    assert_eq!(world.state, before);
}

#[test]
fn a_new_incarnation_may_reuse_sequence_numbers() {
    let mut world = World::new();
    for sequence in 10..20 {
        world.apply(&upload(1, sequence, 1));
    }
    let outcome = world.apply(&upload(2, 12, 1));
    let Outcome::BlobCommitted { file, .. } = outcome else { panic!("{outcome:?}") };
    assert_eq!(file, FileId(2_000_012));
}

#[test]
fn settled_outcomes_are_removed_in_bounded_steps() {
    let mut world = World::empty();
    world.run(1, Command::NodeBoot(boot(1, "eu", 1)));
    let many = 3 * limits::DEDUPE_TRIM;
    for sequence in 2..many {
        world.apply(&upload(1, sequence, 1));
    }
    assert_eq!(outcomes(&world) as u64, many - 1);
    world.apply(&upload(1, many, many));
    let after_one = outcomes(&world) as u64;
    assert!(after_one >= many - limits::DEDUPE_TRIM, "{after_one} left");
    for sequence in many + 1..many + 4 {
        world.apply(&upload(1, sequence, sequence));
    }
    assert_eq!(outcomes(&world), 1, "only the last proposal may still be repeated");
}

#[test]
fn outcomes_of_an_old_incarnation_are_removed_in_bounded_steps() {
    let mut world = World::empty();
    world.run(1, Command::NodeBoot(boot(1, "eu", 1)));
    let many = 2 * limits::DEDUPE_TRIM;
    for sequence in 2..many {
        world.apply(&upload(1, sequence, 1));
    }
    world.apply(&upload(2, 1, 1));
    assert!(outcomes(&world) as u64 > many - limits::DEDUPE_TRIM - 1);
    for sequence in 2..5 {
        world.apply(&upload(2, sequence, sequence));
    }
    assert_eq!(outcomes(&world), 1);
}

#[test]
fn a_node_with_a_wrong_identity_cannot_replace_a_dedupe_window() {
    let mut world = World::new();
    let mut conflicting = boot(1, "eu", 9);
    conflicting.storage_uuid = "other".to_owned();
    let key = ProposalKey { node: NodeId(1), incarnation: 9, sequence: 1, settled_below: 1 };
    let proposal = Proposal { key, at_ms: 0, command: Command::NodeBoot(conflicting) };
    let known = "uuid-1".to_owned();
    let refusal = Refusal::NodeIdentity(NodeConflict::OtherStorage { known });
    assert_eq!(world.apply(&proposal), Outcome::Refused(refusal));
    assert!(matches!(world.apply(&upload(1, 10, 1)), Outcome::BlobCommitted { .. }));
}

#[test]
fn the_clock_never_goes_back() {
    let mut world = World::new();
    let at = |sequence, at_ms| Proposal { at_ms, ..upload(1, sequence, 1) };
    for (sequence, at_ms, clock) in [(10, 5_000, 5_000), (11, 4_000, 5_000), (12, 5_001, 5_001), (13, 0, 5_001)] {
        world.apply(&at(sequence, at_ms));
        assert_eq!(query::clock_ms(&world.state).unwrap(), clock, "after {at_ms}");
    }
}
