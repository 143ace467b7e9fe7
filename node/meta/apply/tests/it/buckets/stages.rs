//! The commands of an operator, and the health of a bucket.

use super::cluster::{ClusterState, REGION, URL};
use portolan_meta::command::DropReason;
use portolan_meta::decisions::{Remedy, lacking, unknown};
use portolan_meta::keyring::{DataKeyId, Sealed, all_sealed};
use portolan_meta::level::BUCKETS;
use portolan_meta::limits::COPIES_PER_FORGET;
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::query;
use portolan_meta::row::NodeState;
use portolan_meta::storage::{self, BucketDetailsRow, BucketStage, StorageCommand, StorageRefusal};

const CHANGED: Outcome = Outcome::Refused(Refusal::Storage(StorageRefusal::Changed));

fn still_leaving() -> Outcome {
    Outcome::Refused(Refusal::Storage(StorageRefusal::StillLeaving(URL.to_owned())))
}

/// Stores credentials, or selects those of the machines.
fn set_credentials(cluster: &mut ClusterState, secret: Option<&'static str>) {
    let mut command = cluster.set_bucket(URL);
    if let StorageCommand::SetBucket { credentials, options, .. } = &mut command {
        options.machine_credentials = secret.is_none();
        *credentials =
            secret.map(|text| Sealed { key: DataKeyId("k".into()), nonce: [0; 12], ciphertext: text.into() });
    }
    assert_eq!(cluster.change(command), Outcome::Done);
}

#[test]
fn level_2_refuses_buckets() {
    let mut cluster = ClusterState::at_level(2);
    let refusal = Refusal::LevelTooLow { required: BUCKETS, now: 2 };
    assert_eq!(cluster.change(cluster.set_bucket(URL)), Outcome::Refused(refusal));
}

#[test]
fn a_change_is_refused_after_another_change_but_not_after_a_report() {
    let (mut cluster, store) = ClusterState::with_bucket();
    let (bucket, disks) = (cluster.set_bucket(URL), cluster.set_disks(&[]));
    cluster.begin_outage(store);
    assert_eq!(cluster.change(bucket.clone()), Outcome::Done);
    assert_eq!([cluster.change(bucket), cluster.change(disks)], [CHANGED; 2]);
}

#[test]
fn new_options_begin_no_move_and_keep_the_credentials_unless_they_replace_them() {
    let (mut cluster, store) = ClusterState::with_bucket();
    let before = cluster.row(store);
    set_credentials(&mut cluster, Some("old"));
    set_credentials(&mut cluster, Some("new"));
    assert_eq!(cluster.use_bucket(URL), store);
    let (name, sealed) = all_sealed(&cluster.state).unwrap().remove(0);
    assert_eq!((name, sealed.ciphertext), (storage::credentials_name(REGION, URL), "new".into()));
    set_credentials(&mut cluster, None);
    assert_eq!(all_sealed(&cluster.state).unwrap(), []);
    let after = cluster.row(store);
    assert_eq!((after.moving_since, after.up_since), (before.moving_since, before.up_since));
}

#[test]
fn a_region_leaves_one_bucket_at_a_time_and_can_return_to_it() {
    let (mut cluster, first) = ClusterState::with_bucket();
    let second = cluster.use_bucket("s3://second");
    assert_eq!(cluster.row(first).stage, BucketStage::Leaving);
    assert_eq!(cluster.change(cluster.set_bucket("s3://third")), still_leaving());
    assert_eq!(cluster.change(cluster.set_disks(&[])), still_leaving());
    assert_eq!(cluster.topology().buckets().count(), 2);
    assert_eq!(cluster.use_bucket(URL), first);
    assert_eq!((cluster.row(second).stage, cluster.row(first).up_since), (BucketStage::Leaving, cluster.index));
    cluster.use_disks(&[second]);
    assert_eq!([first, second].map(|store| cluster.row(store).stage), [BucketStage::Leaving, BucketStage::Abandoned]);
}

#[test]
fn a_bucket_is_removed_only_after_it_was_left_and_emptied() {
    let (mut cluster, store) = ClusterState::with_bucket();
    let steps = || [StorageCommand::Remove { store }, StorageCommand::MarkEmptied { store }];
    assert_eq!(steps().map(|step| cluster.change(step)), [CHANGED; 2], "it is active");
    let digest = cluster.push(1, "a");
    cluster.copy_to(store, digest);
    cluster.use_disks(&[]);
    assert_eq!(steps().map(|step| cluster.change(step)), [CHANGED; 2], "it has an object");
    assert!(cluster.drop_copy(store, digest, DropReason::Damaged));
    assert_eq!(steps().map(|step| cluster.change(step)), [CHANGED, Outcome::Done]);
    assert_eq!(cluster.change(cluster.set_bucket(URL)), still_leaving());
    assert_eq!(steps().map(|step| cluster.change(step)), [Outcome::Done, CHANGED]);
    assert_ne!(cluster.use_bucket(URL), store);
}

#[test]
fn an_abandoned_bucket_is_removed_in_steps_and_leaves_no_rows() {
    let (mut cluster, store) = ClusterState::with_bucket();
    set_credentials(&mut cluster, Some("secret"));
    for number in 0..=COPIES_PER_FORGET {
        let digest = cluster.push(1, &number.to_string());
        cluster.copy_to(store, digest);
        assert!(!cluster.record(store, cluster.new_copy(digest, 1).unwrap()));
    }
    cluster.use_disks(&[store]);
    for expected in [Outcome::MoreToDo, Outcome::Done, Outcome::Done] {
        assert_eq!(cluster.change(StorageCommand::Remove { store }), expected);
    }
    let state = &cluster.state;
    assert!(query::copies_in(state, store, None, 1).unwrap().is_empty());
    assert!(query::reclaims(state, store, None, 1).unwrap().is_empty());
    assert_eq!(all_sealed(state).unwrap(), []);
    assert_eq!(storage::details(state, store).unwrap(), BucketDetailsRow::default());
    assert_eq!(storage::bucket(state, store).unwrap(), None);
}

#[test]
fn a_bucket_is_down_from_a_lasting_failure_of_all_nodes_until_the_first_success() {
    let (mut cluster, store) = ClusterState::with_bucket();
    for (node, error, is_lasting, is_down) in [
        (1, Some("403"), true, false),
        (2, Some("403"), false, false),
        (2, Some("403"), true, true),
        (1, Some("503"), false, true),
        (2, None, false, false),
    ] {
        cluster.report(node, store, error, is_lasting);
        assert_eq!(cluster.row(store).is_down, is_down, "{node} {error:?} {is_lasting}");
    }
    assert_eq!(cluster.row(store).up_since, cluster.index);
    assert_eq!(Vec::from_iter(cluster.row(store).failures.into_values()), ["503"]);
    cluster.set_state(2, NodeState::Down);
    cluster.report(1, store, Some("503"), true);
    assert!(cluster.row(store).is_down, "a node that is down need not report");
}

#[test]
fn a_recovery_names_the_command_for_a_lost_change_of_the_storage() {
    let lost = |old: &ClusterState, new: &ClusterState| -> Vec<Remedy> {
        let rows = unknown(&old.state, &new.state).unwrap();
        lacking(&old.state, &rows).unwrap().into_iter().map(|lost| lost.remedy).collect()
    };
    let manual = |option: &str| [Remedy::Manual(format!("portolan storage set eu {option}"))];
    let (on_disks, (in_bucket, store)) = (ClusterState::at_level(BUCKETS), ClusterState::with_bucket());
    let mut later = in_bucket.clone();
    later.begin_outage(store);
    assert_eq!(lost(&in_bucket, &later), []);
    set_credentials(&mut later, Some("secret"));
    assert_eq!(lost(&on_disks, &later), manual("--bucket s3://blobs/eu"));
    assert_eq!(lost(&in_bucket, &later), manual("--bucket s3://blobs/eu"));
    later.use_disks(&[]);
    assert_eq!(lost(&in_bucket, &later), manual("--disks"));
    assert_eq!(lost(&on_disks, &later), []);
}
