//! Tests of the CAs of the cluster and of their replacement.

use super::world::World;
use portolan_meta::command::{AuthorityCommand, Command, JoinCommand, MembershipCommand};
use portolan_meta::id::NodeId;
use portolan_meta::membership::tokens;
use portolan_meta::outcome::{Outcome, Refusal, RotationRefusal};
use portolan_meta::row::{AuthorityRow, MemberIntent, NodeRole, NodeState, TokenRow, TrustPhase, TrustRow};
use portolan_meta::trust::{is_stolen, trust};

pub(super) fn authority(number: u8) -> AuthorityRow {
    AuthorityRow { key: [number; 32], certificate: format!("certificate {number}"), chain: format!("chain {number}") }
}

fn run(world: &mut World, command: AuthorityCommand) -> Outcome {
    let outcome = world.run(1, Command::Authority(Box::new(command)));
    world.check();
    outcome
}

fn done(world: &mut World, command: AuthorityCommand) {
    assert_eq!(run(world, command), Outcome::Done);
}

pub(super) fn request(adopts: bool, without: Option<u64>) -> AuthorityCommand {
    AuthorityCommand::Request { adopts, without: without.map(NodeId), by: "operator".to_owned() }
}

fn import(number: u8) -> AuthorityCommand {
    AuthorityCommand::Import { authority: authority(number), by: "operator".to_owned() }
}

fn cancel() -> AuthorityCommand {
    AuthorityCommand::Cancel { by: "operator".to_owned() }
}

fn refused(refusal: RotationRefusal) -> Outcome {
    Outcome::Refused(Refusal::Rotation(refusal))
}

fn row(world: &World) -> TrustRow {
    trust(&world.state).unwrap().unwrap()
}

/// Advances to the next phase, and returns it with the CA that signs and those that the nodes accept.
fn advance(world: &mut World) -> (TrustPhase, Option<u8>, Vec<u8>) {
    let revision = row(world).revision;
    // A delayed proposal of an earlier leader has no effect.
    for revision in [revision.wrapping_sub(1), revision] {
        done(world, AuthorityCommand::Advance { revision });
    }
    let row = row(world);
    let issuer = row.issuer().map(|authority| authority.key[0]);
    (row.phase, issuer, row.authorities().map(|authority| authority.key[0]).collect())
}

/// A cluster at level 2 with the CA 1.
fn world() -> World {
    let mut world = World::at_level_2();
    for number in [1, 2] {
        done(&mut world, AuthorityCommand::Record(authority(number)));
    }
    assert_eq!(row(&world).authority, Some(authority(1)));
    world
}

#[test]
fn below_level_2_there_is_no_ca() {
    let mut world = World::new();
    let commands = [AuthorityCommand::Record(authority(1)), request(true, None), cancel()];
    for command in commands {
        assert_eq!(run(&mut world, command), Outcome::Refused(Refusal::LevelTooLow { required: 2, now: 1 }));
    }
    assert_eq!(trust(&world.state).unwrap(), None);
}

#[test]
fn a_rotation_replaces_the_ca_phase_by_phase_and_ends_the_join_tokens() {
    let mut world = world();
    let token = TokenRow {
        secret_hash: [7; 32],
        region: None,
        role: NodeRole::Full,
        names: None,
        replaces: None,
        live: false,
        uses_left: 1,
        ends_ms: u64::MAX,
        created_ms: 0,
        created_by: "operator".to_owned(),
    };
    let create = JoinCommand::CreateToken { id: "one".to_owned(), row: token };
    assert_eq!(world.run(1, Command::Join(create)), Outcome::Done);

    // Without a request, the leader cannot begin a rotation.
    done(&mut world, AuthorityCommand::Introduce(authority(2)));
    assert_eq!(row(&world).next, None);
    for _ in 0..2 {
        done(&mut world, request(false, None));
    }
    // The leader that had the key of the first new CA is lost.
    for number in [9, 2] {
        done(&mut world, AuthorityCommand::Introduce(authority(number)));
    }
    assert_eq!((row(&world).phase, row(&world).request), (TrustPhase::Distributing, None));
    assert_eq!(advance(&mut world), (TrustPhase::Issuing, Some(2), vec![1, 2]));
    done(&mut world, AuthorityCommand::Introduce(authority(3)));
    assert_eq!(row(&world).next, Some(authority(2)), "it has signed certificates already");
    assert_eq!(tokens(&world.state).unwrap().len(), 1);
    assert_eq!(advance(&mut world), (TrustPhase::Retiring, Some(2), vec![2]));
    assert_eq!(tokens(&world.state).unwrap(), []);
    assert_eq!(run(&mut world, cancel()), refused(RotationRefusal::LastPhase));
    assert_eq!(advance(&mut world), (TrustPhase::Settled, Some(2), vec![2]));
    assert_eq!(run(&mut world, cancel()), refused(RotationRefusal::NothingToCancel));
    assert_eq!(row(&world).changed_by, "operator");
}

#[test]
fn a_cancelled_rotation_returns_to_the_previous_ca() {
    for phases in 0..3 {
        let mut world = world();
        done(&mut world, request(false, None));
        if phases > 0 {
            done(&mut world, AuthorityCommand::Introduce(authority(2)));
        }
        if phases > 1 {
            advance(&mut world);
        }
        done(&mut world, cancel());
        if phases > 1 {
            assert_eq!((row(&world).phase, row(&world).issuer()), (TrustPhase::Reverting, Some(&authority(1))));
            assert_eq!(advance(&mut world), (TrustPhase::Retiring, Some(1), vec![1]));
        }
        if phases > 0 {
            assert_eq!(advance(&mut world), (TrustPhase::Settled, Some(1), vec![1]));
        }
        assert_eq!((row(&world).phase, row(&world).request), (TrustPhase::Settled, None), "{phases}");
    }
}

#[test]
fn a_cluster_with_certificates_made_by_hand_adopts_a_ca_or_cancels_that() {
    let mut world = World::at_level_2();
    assert_eq!(run(&mut world, request(false, None)), refused(RotationRefusal::NoAuthority));
    assert_eq!(run(&mut world, cancel()), refused(RotationRefusal::NothingToCancel));
    for is_cancelled in [true, false] {
        done(&mut world, request(true, None));
        done(&mut world, AuthorityCommand::Introduce(authority(1)));
        assert_eq!((row(&world).issuer(), row(&world).authority), (None, None));
        assert_eq!(advance(&mut world), (TrustPhase::Issuing, Some(1), vec![1]));
        if is_cancelled {
            done(&mut world, cancel());
            assert_eq!(advance(&mut world), (TrustPhase::Retiring, None, vec![]));
            let revision = row(&world).revision;
            done(&mut world, AuthorityCommand::Advance { revision });
            assert_eq!(trust(&world.state).unwrap(), None);
        }
    }
    assert_eq!(advance(&mut world), (TrustPhase::Retiring, Some(1), vec![1]));
    assert_eq!(run(&mut world, request(true, None)), refused(RotationRefusal::HasAuthority));
}

#[test]
fn a_rotation_after_a_theft_waits_until_the_nodes_have_left() {
    let mut world = world();
    done(&mut world, request(false, None));
    done(&mut world, AuthorityCommand::Introduce(authority(2)));
    // The machine may have the key of both CAs, so another rotation follows.
    done(&mut world, request(false, Some(3)));
    for _ in 0..3 {
        advance(&mut world);
    }
    done(&mut world, AuthorityCommand::Introduce(authority(3)));
    assert_eq!(row(&world).next, None, "the new CA must wait for the removal");
    world.set_state(3, NodeState::Down);
    assert_eq!(world.set_intent(3, MemberIntent::Lost), Outcome::Done);
    assert_eq!(world.change_members(MembershipCommand::RemoveMember { node: NodeId(3) }), Outcome::Done);
    done(&mut world, AuthorityCommand::Introduce(authority(3)));
    assert_eq!(row(&world).next, Some(authority(3)));
}

#[test]
fn the_ca_of_an_operator_passes_the_same_phases_from_level_5() {
    assert_eq!(run(&mut world(), import(2)), Outcome::Refused(Refusal::LevelTooLow { required: 5, now: 2 }));

    let mut world = World::at_level_3();
    for level in [4, 5] {
        assert_eq!(world.run(1, Command::RaiseLevel { level }), Outcome::Done);
    }
    assert_eq!(run(&mut world, import(2)), refused(RotationRefusal::NoAuthority));
    done(&mut world, AuthorityCommand::Record(authority(1)));
    done(&mut world, import(2));
    assert_eq!(run(&mut world, import(3)), refused(RotationRefusal::UnderWay));

    for expected in [
        (TrustPhase::Issuing, Some(2), vec![1, 2]),
        (TrustPhase::Retiring, Some(2), vec![2]),
        (TrustPhase::Settled, Some(2), vec![2]),
    ] {
        assert_eq!(advance(&mut world), expected);
        done(&mut world, import(2));
        assert_eq!(row(&world).phase, expected.0, "a repetition changes nothing");
    }
}

#[test]
fn the_keys_that_a_compromised_node_had_are_never_imported_again() {
    let settle = |world: &mut World| while advance(world).0 != TrustPhase::Settled {};
    let mut world = World::at_level_3();
    assert_eq!(world.run(1, Command::RaiseLevel { level: 4 }), Outcome::Done);
    done(&mut world, AuthorityCommand::Record(authority(1)));
    done(&mut world, request(false, Some(90)));
    assert!(!is_stolen(&world.state, &authority(1).key).unwrap(), "a node of 0.4 would not write the row");
    done(&mut world, cancel());

    assert_eq!(world.run(1, Command::RaiseLevel { level: 5 }), Outcome::Done);
    done(&mut world, import(2));
    done(&mut world, request(false, Some(91)));
    settle(&mut world);
    done(&mut world, AuthorityCommand::Introduce(authority(3)));
    settle(&mut world);
    done(&mut world, import(4));
    settle(&mut world);

    for stolen in [1, 2] {
        assert_eq!(run(&mut world, import(stolen)), refused(RotationRefusal::StolenKey));
    }
    done(&mut world, import(3));
}
