use super::world::{World, boot, repo};
use crate::apply;
use portolan_meta::command::{Command, NodeBoot, Proposal};
use portolan_meta::family::Family;
use portolan_meta::key;
use portolan_meta::level::{NEWEST, level};
use portolan_meta::outcome::{NodeConflict, Outcome, Refusal};
use portolan_meta::query;

fn raise(level: u32) -> Command {
    Command::RaiseLevel { level }
}

fn init(level: u32) -> Command {
    Command::InitCluster { cluster_id: "one".to_owned(), epoch: 0, level }
}

#[test]
fn the_level_rises_by_one_and_never_falls() {
    let mut world = World::new();
    assert_eq!(level(&world.state).unwrap(), 1);
    let (asked, now) = (3, 1);
    assert_eq!(world.run(1, raise(3)), Outcome::Refused(Refusal::Level { asked, now }));
    for to in [2, 2, 1] {
        assert_eq!(world.run(1, raise(to)), Outcome::Done);
        assert_eq!(level(&world.state).unwrap(), 2, "raised to {to}");
    }
}

#[test]
fn apply_fails_at_an_unsupported_level() {
    let mut world = World::empty();
    world.run(1, init(NEWEST));
    let command = raise(NEWEST + 1);
    let proposal = Proposal { key: world.next_key(1, &command), at_ms: 1, command };
    let error = apply(&world.state, world.index + 1, &proposal).unwrap_err().to_string();
    assert!(error.contains("upgrade this node"), "{error}");
}

#[test]
fn below_level_2_only_rows_of_the_first_release_are_written() {
    let mut world = World::empty();
    world.run(1, init(0));
    world.run(1, Command::NodeBoot(boot(1, "eu", 1)));
    world.upload(1, "app", "layer");
    let keys: Vec<&[u8]> = world.state.rows(Family::Sys).map(|(key, _)| key).collect();
    assert_eq!(keys, [key::CLOCK, key::CLUSTER]);
}

#[test]
fn a_start_from_an_outdated_data_folder_is_refused() {
    let start = |incarnation, name: &str, before: &[&str]| NodeBoot {
        start: name.to_owned(),
        starts_before: before.iter().map(|name| (*name).to_owned()).collect(),
        ..boot(1, "eu", incarnation)
    };
    let older = || Outcome::Refused(Refusal::NodeIdentity(NodeConflict::OlderFolder { start: "s3".to_owned() }));
    let cases = [
        ("the same start again", start(3, "s3", &["s2"]), Outcome::Done),
        ("the next start", start(4, "s4", &["s3", "s2"]), Outcome::Done),
        ("after starts that were not committed", start(6, "s6", &["s5", "s4", "s3"]), Outcome::Done),
        ("after a start of a version that does not send its starts", start(4, "s4", &["", "s2"]), Outcome::Done),
        ("after more starts than the node sends", start(9, "s9", &["s8", "s7"]), Outcome::Done),
        ("the same number, from an older copy", start(3, "other", &["s2"]), older()),
        ("a later number, from an older copy", start(5, "s5", &["s4", "other"]), older()),
        ("an earlier number, from an older copy", start(2, "other", &[]), older()),
    ];
    for (case, boot, expected) in cases {
        let mut world = World::empty();
        world.run(1, init(2));
        assert_eq!(world.run(1, Command::NodeBoot(start(3, "s3", &[]))), Outcome::Done);
        assert_eq!(world.run(1, Command::NodeBoot(boot)), expected, "{case}");
    }
}

#[test]
fn replica_digests_are_equal_until_the_states_diverge() {
    let digests = |diverges: bool| {
        let mut world = World::empty();
        world.run(1, init(2));
        world.run(1, Command::NodeBoot(boot(1, "eu", 1)));
        world.upload(1, "app", "layer");
        if diverges {
            world.state.put(
                Family::Pins,
                key::pin(&super::world::digest("layer"), portolan_meta::id::RepoId(3)),
                Vec::new(),
            );
            world.state.write(&portolan_meta::view::Writes {
                rows: vec![portolan_meta::view::RowWrite::Delete(Family::Repos, key::repo(&repo("app")))],
                ..Default::default()
            });
        }
        let mut seen = vec![query::replica_digest(&world.state).unwrap().unwrap()];
        for blob in ["two", "three"] {
            world.upload(1, "app", blob);
            seen.push(query::replica_digest(&world.state).unwrap().unwrap());
        }
        seen
    };
    let (first, second, diverged) = (digests(false), digests(false), digests(true));
    assert_eq!(first, second);
    assert_eq!(first[0], diverged[0]);
    assert!(first[1] != diverged[1] && first[2] != diverged[2], "different states must keep different digests");
}
