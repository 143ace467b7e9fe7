//! Objects after a change of the encryption settings.

use super::cluster::{ClusterState, of_storage};
use portolan_meta::command::{Command, DropReason};
use portolan_meta::id::NodeId;
use portolan_meta::keyring::KeyringCommand;
use portolan_meta::query;
use portolan_meta::storage::{StorageCommand, details};

#[test]
fn only_an_outdated_object_is_replaced() {
    let (mut cluster, store) = ClusterState::with_bucket();
    let digest = cluster.push(1, "a");
    let mut old = cluster.copy_to(store, digest);
    for number in [Some(1), Some(3), None] {
        cluster.set_encryption(number.is_some());
        cluster.run(1, Command::Keyring(KeyringCommand::Rewrite));
        cluster.rotate();
        let new = cluster.copy_to(store, digest);
        assert!(cluster.record(store, new), "a repetition changes nothing");
        cluster.rotate();
        assert!(!cluster.record(store, cluster.new_copy(digest, 1).unwrap()), "a rotation outdates nothing");
        assert_eq!((cluster.location(store, digest), new.file.key_number()), (Some(new.file), number));
        assert!(query::must_unlink(&cluster.state, store, old.file).unwrap() && !cluster.may_delete(store, new));
        old = new;
    }
}

#[test]
fn a_plain_object_is_refused_once_the_nodes_can_encrypt() {
    let (mut cluster, store) = ClusterState::with_bucket();
    let digest = cluster.push(1, "a");
    let plain = cluster.new_copy(digest, 0).unwrap();
    cluster.set_encryption(true);
    assert!(cluster.clone().record(store, plain), "no push waits for the key");
    cluster.rotate();
    assert!(!cluster.record(store, plain) && cluster.may_delete(store, plain));
}

#[test]
fn a_replaced_object_is_not_recorded_again_when_its_form_returns() {
    let (mut cluster, store) = ClusterState::with_bucket();
    let digest = cluster.push(1, "a");
    let plain = cluster.copy_to(store, digest);
    cluster.set_encryption(true);
    cluster.rotate();
    let encrypted = cluster.copy_to(store, digest);
    cluster.run(1, Command::Unlinked { store, files: vec![plain.file] });
    cluster.set_encryption(false);
    assert!(!cluster.record(store, plain) && !cluster.may_delete(store, encrypted));
}

#[test]
fn a_replacement_loses_against_a_collection_and_survives_a_drop() {
    let (mut cluster, store) = ClusterState::with_bucket();
    let digest = cluster.push(1, "a");
    cluster.copy_to(store, digest);
    cluster.set_encryption(true);
    cluster.rotate();
    let (new, mut dropped) = (cluster.new_copy(digest, 0).unwrap(), cluster.clone());
    assert!(dropped.drop_copy(store, digest, DropReason::Damaged) && dropped.record(store, new));
    cluster.collect(digest);
    cluster.push(1, "a");
    assert!(!cluster.record(store, new) && cluster.may_delete(store, new));
}

#[test]
fn late_and_foreign_reports_change_nothing() {
    let (mut cluster, store) = ClusterState::with_bucket();
    for (node, revision, is_complete) in [(1, 9, false), (1, 7, false), (2, 7, true), (2, 5, true), (3, 9, true)] {
        cluster.propose(node, of_storage(StorageCommand::ReportConversion { store, revision, is_complete }));
    }
    let row = details(&cluster.state, store).unwrap();
    assert_eq!((row.switched, row.converted), ([(NodeId(1), 9)].into(), 7));
}
