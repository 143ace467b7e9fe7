//! Tests of states that begin a cluster.

use super::invariants;
use super::property::states;
use super::world::{World, boot, digest, image, repo};
use portolan_meta::codec::read;
use portolan_meta::command::{Command, JoinCommand, MaintenanceCommand, RecoveryCommand};
use portolan_meta::family::Family;
use portolan_meta::founding::{INDEX_GAP, NODE_FAMILIES, recovered, restored, restored_copies};
use portolan_meta::id::{FileId, NodeId, StoreId};
use portolan_meta::key;
use portolan_meta::keyring::sealed_key;
use portolan_meta::level::RELEASED;
use portolan_meta::limits;
use portolan_meta::membership::{maintenance, members, tokens};
use portolan_meta::memory::MemoryState;
use portolan_meta::outcome::Outcome;
use portolan_meta::query;
use portolan_meta::recovery::{latest_drill, recovery};
use portolan_meta::row::{ClusterRow, NodeRole, TokenRow};
use portolan_meta::storage::{credentials_name, details_key};
use portolan_oci::Digest;
use proptest::{prop_assert_eq, proptest};

const CLUSTER: &str = "restored";

/// Founds a cluster with a state from a backup, and with all of its blobs.
fn restore(archived: &MemoryState) -> MemoryState {
    let mut state = MemoryState::new();
    for family in Family::ALL.into_iter().filter(|family| !NODE_FAMILIES.contains(family)) {
        for (key, value) in archived.rows(family) {
            state.put(family, key.to_vec(), value.to_vec());
        }
    }
    state.write(&restored(&state, CLUSTER).unwrap());
    let blobs = state.rows(Family::Blobs).map(|(key, _)| key::split_digest(key).unwrap().0);
    let copies: Vec<(Digest, FileId)> = blobs.zip((1..).map(FileId)).collect();
    state.write(&restored_copies(&state, StoreId(1), &copies).unwrap());
    state
}

fn count(state: &MemoryState, family: Family) -> usize {
    state.rows(family).count()
}

/// Continues a state at a log index.
fn world_at(state: MemoryState, index: u64) -> World {
    let mut world = World::empty();
    (world.state, world.index, world.now_ms) = (state, index, 1_000_000);
    world
}

#[test]
fn a_restore_drops_the_details_and_the_credentials_of_buckets() {
    let (mut state, details) = (MemoryState::new(), details_key(StoreId::of_bucket(7)));
    let keys = [details, sealed_key(&credentials_name("eu", "s3://b")), sealed_key("provider/corp/client_secret")];
    for key in &keys {
        state.put(Family::Sys, key.clone(), Vec::new());
    }
    let new = restore(&state);
    assert_eq!(keys.map(|key| new.rows(Family::Sys).any(|(kept, _)| kept[..] == key[..])), [false, false, true]);
}

proptest! {
    #[test]
    fn the_state_of_a_founded_cluster_keeps_the_invariants(state in states()) {
        let mut survivor = state.clone();
        survivor.write(&recovered(&state, NodeId(1), 9, 0).unwrap());
        invariants::check(&survivor);
        prop_assert_eq!(query::cluster(&survivor).unwrap().map(|row| row.epoch), Some(9));

        let new = restore(&state);
        invariants::check(&new);
        prop_assert_eq!(count(&new, Family::Loc), count(&state, Family::Blobs));
        for family in [Family::Manifests, Family::Tags, Family::TagHistory, Family::Blobs, Family::Edges] {
            prop_assert_eq!(count(&new, family), count(&state, family));
        }
    }
}

#[test]
fn a_recovery_ends_what_only_the_lost_part_could_complete() {
    let mut world = World::ready();
    let begin = MaintenanceCommand::Begin { incarnation: 1, return_within_ms: 60_000 };
    assert_eq!(world.run(3, Command::Maintenance(begin)), Outcome::Done);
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
        created_by: String::new(),
    };
    let create = JoinCommand::CreateToken { id: "one".to_owned(), row: token };
    assert_eq!(world.run(1, Command::Join(create)), Outcome::Done);
    let drill = RecoveryCommand::StartDrill { region: "ap".to_owned(), for_ms: 1_000, by: String::new() };
    assert_eq!(world.run(1, Command::Recovery(drill)), Outcome::Done);
    world.state.write(&recovered(&world.state, NodeId(1), 7, 0).unwrap());
    assert_eq!(maintenance(&world.state).unwrap(), None);
    assert_eq!(latest_drill(&world.state).unwrap(), None);
    assert!(tokens(&world.state).unwrap().is_empty());
    assert_eq!(members(&world.state).unwrap().len(), 3);
}

#[test]
fn below_level_2_a_recovery_changes_only_the_epoch() {
    let mut world = World::empty();
    let init = Command::InitCluster { cluster_id: "one".to_owned(), epoch: 0, level: RELEASED };
    assert_eq!(world.run(1, init), Outcome::Done);
    let before = world.state.clone();
    world.state.write(&recovered(&before, NodeId(1), 7, 0).unwrap());
    let row = ClusterRow { cluster_id: "one".to_owned(), epoch: 7 };
    assert_eq!(query::cluster(&world.state).unwrap(), Some(row));
    assert_eq!(
        (count(&world.state, Family::Sys), recovery(&world.state).unwrap()),
        (count(&before, Family::Sys), None)
    );
}

#[test]
fn a_state_without_a_cluster_cannot_be_recovered() {
    assert!(recovered(&MemoryState::new(), NodeId(1), 7, 0).is_err());
}

/// The lost part of the cluster goes on for a while after the last entry that the survivor has.
#[test]
fn a_recovered_cluster_uses_no_id_of_the_lost_part() {
    let mut world = World::ready();
    world.upload(1, "app", "old");
    let common = world.state.clone();
    let mut survivor = world_at(common.clone(), world.index + INDEX_GAP);
    survivor.state.write(&recovered(&common, NodeId(1), 7, 0).unwrap());
    assert_eq!(survivor.run(1, Command::NodeBoot(boot(1, "eu", 2))), Outcome::Done);
    for number in 0..10 {
        world.upload(2, &format!("lost-{number}"), "lost");
        survivor.upload(1, &format!("new-{number}"), "new");
    }
    let repos = |world: &World, prefix: &str| -> Vec<_> {
        let names = (0..10).map(|number| repo(&format!("{prefix}-{number}")));
        names.map(|name| query::repo(&world.state, &name).unwrap().unwrap().id).collect()
    };
    let (lost, new) = (repos(&world, "lost"), repos(&survivor, "new"));
    assert!(lost.iter().max() < new.iter().min(), "{lost:?} {new:?}");
    let next: Option<NodeId> = read(&survivor.state, Family::Sys, key::NEXT_NODE).unwrap();
    assert_eq!(next, Some(NodeId(2 * limits::NODES as u64 + 1)), "the lost part may have admitted that many nodes");
    survivor.check();
}

#[test]
fn a_restored_cluster_continues_with_new_nodes() {
    let mut world = World::ready();
    world.upload(2, "app", "layer");
    world.put_ok(image("m", &["layer"], &["v1"]));
    let revision =
        |world: &World| query::tag(&world.state, &repo("app"), &"v1".parse().unwrap()).unwrap().unwrap().revision;
    let before = revision(&world);
    let mut new = world_at(restore(&world.state), world.index + INDEX_GAP);
    let init = Command::InitCluster { cluster_id: CLUSTER.to_owned(), epoch: 0, level: 2 };
    assert_eq!(new.run(1, init), Outcome::Done, "the first start repeats the identity of the cluster");
    assert_eq!(new.run(1, Command::NodeBoot(boot(1, "main", 1))), Outcome::Done);
    new.check();
    let copies = query::locations(&new.state, &digest("layer")).unwrap();
    assert_eq!(copies.iter().map(|copy| copy.store).collect::<Vec<_>>(), [StoreId(1)]);
    new.upload(1, "app", "other");
    new.put_ok(image("m2", &["layer", "other"], &["v1"]));
    assert_eq!(revision(&new), before + 1);
    new.check();
}
