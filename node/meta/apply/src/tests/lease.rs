//! Tests of write intents.

use super::world::{World, digest, image, repo, tag};
use portolan_meta::command::Command;
use portolan_meta::id::NodeId;
use portolan_meta::lease::{last_departure, may_read};
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::policy::{PolicyRow, RepoPrefix, TagReads};
use portolan_meta::query;
use portolan_meta::row::NodeState;

fn reads(tag_reads: TagReads) -> Command {
    Command::SetPolicy {
        prefix: RepoPrefix::default(),
        policy: PolicyRow { tag_reads: Some(tag_reads), ..PolicyRow::default() },
    }
}

fn push(name: &str) -> Command {
    Command::PutManifest(Box::new(image(name, &[], &["v1"])))
}

/// The tag is new, so it needs no intent.
fn leased() -> World {
    let mut world = World::at_level_3();
    assert_eq!(world.run(1, reads(TagReads::Local)), Outcome::Done);
    world.put_ok(image("old", &[], &["v1"]));
    world
}

fn is_readable(world: &World) -> bool {
    may_read(&world.state, NodeId(2), &repo("app")).unwrap()
}

/// Proposes a command that has to open an intent, and returns its repetition.
fn open(world: &mut World, command: &Command) -> Command {
    let Outcome::IntentOpened(intent) = world.run(1, command.clone()) else { panic!("no intent: {command:?}") };
    assert_eq!(query::tag(&world.state, &repo("app"), &tag("v1")).unwrap().unwrap().digest, digest("old"));
    assert!(!is_readable(world));
    Command::WithIntent { intent, command: Box::new(command.split_intent().0.clone()) }
}

#[test]
fn each_change_of_a_leased_tag_takes_effect_only_after_its_intent() {
    let by = String::new;
    for command in [
        push("new"),
        Command::DeleteTag { repo: repo("app"), tag: tag("v1"), by: by() },
        Command::DeleteManifest { repo: repo("app"), digest: digest("old"), grace_ms: 0, by: by() },
        reads(TagReads::Linearizable),
    ] {
        let mut world = leased();
        let [first, second] = [(); 2].map(|()| open(&mut world, &command));
        assert!(!matches!(world.run(1, first), Outcome::IntentOpened(_) | Outcome::Refused(_)));
        assert!(!is_readable(&world));
        // A second deletion is refused, and ends its intent nevertheless.
        world.run(1, second);
        assert!(is_readable(&world));
    }
}

#[test]
fn a_proposer_whose_intent_was_removed_begins_again() {
    let mut world = leased();
    let late = open(&mut world, &push("new"));
    for is_removed in [false, true] {
        world.now_ms += 16_000;
        world.run(1, Command::RemoveAbandonedIntents);
        assert_eq!(is_readable(&world), is_removed);
    }
    open(&mut world, &late);
}

#[test]
fn a_node_that_is_down_has_no_lease_and_writers_learn_of_its_departure() {
    let mut world = leased();
    assert_eq!(last_departure(&world.state).unwrap(), None);
    world.set_state(2, NodeState::Down);
    assert!(!is_readable(&world) && last_departure(&world.state).unwrap().is_some());
    let refusal = Refusal::LevelTooLow { required: 3, now: 2 };
    assert_eq!(World::ready().run(1, reads(TagReads::Local)), Outcome::Refused(refusal));
}
