//! Targets, acks and surplus in a region with a bucket.

use super::cluster::{ClusterState, REGION, URL};
use portolan_meta::command::Command;
use portolan_meta::command::DropReason::Surplus;
use portolan_meta::id::{NodeId, StoreId};
use portolan_meta::level::BUCKETS;
use portolan_meta::placement::{BucketTask, counted_copies, desired_placement, durable, placement_status};
use portolan_meta::policy::{PolicyRow, Regions, RepoPrefix};
use portolan_meta::row::{AckPolicy, NodeState};
use portolan_oci::Digest;

const EU_1: StoreId = StoreId(1);
const EU_2: StoreId = StoreId(2);
const US: StoreId = StoreId(3);

impl ClusterState {
    fn targets(&self, digest: Digest) -> Vec<StoreId> {
        let mut targets = desired_placement(&self.state, &self.topology(), &digest).unwrap().targets;
        targets.sort();
        targets
    }

    fn counted(&self, digest: Digest) -> Vec<StoreId> {
        counted_copies(&self.state, &self.topology(), &digest).unwrap()
    }

    fn is_durable(&self, digest: Digest, regions: u32, copies: u32) -> bool {
        durable(&self.state, &self.topology(), &digest, &Regions::All, AckPolicy { regions, copies }).unwrap()
    }

    fn tasks(&self, digest: Digest) -> Vec<(NodeId, BucketTask)> {
        placement_status(&self.state, &self.topology(), &digest).unwrap().unwrap().tasks
    }
}

#[test]
fn a_push_waits_for_the_bucket_which_counts_as_any_number_of_copies_in_one_region() {
    let (mut cluster, store) = ClusterState::with_bucket();
    let digest = cluster.push(1, "a");
    assert_eq!(cluster.targets(digest), [US, store]);
    assert!(!cluster.is_durable(digest, 1, 1));
    cluster.copy_to(store, digest);
    assert!(cluster.is_durable(digest, 1, 5) && !cluster.is_durable(digest, 2, 1));
    cluster.copy_to(US, digest);
    assert!(cluster.is_durable(digest, 2, 1));
}

#[test]
fn no_push_waits_for_the_backlog_of_a_move() {
    let mut cluster = ClusterState::at_level(BUCKETS);
    let digest = cluster.push(1, "a");
    let store = cluster.use_bucket(URL);
    assert_eq!(cluster.counted(digest), [EU_1]);
    assert_eq!(cluster.tasks(digest), [(NodeId(1), BucketTask::Write { store, is_awaited: false })]);
}

#[test]
fn the_holder_writes_the_object_unless_it_cannot_reach_the_bucket() {
    for (holder, other) in [(1, 2), (2, 1)] {
        let (mut cluster, store) = ClusterState::with_bucket();
        let (digest, write) = (cluster.push(holder, "a"), BucketTask::Write { store, is_awaited: true });
        assert_eq!(cluster.tasks(digest), [(NodeId(holder), write)]);
        cluster.report(holder, store, Some("timeout"), false);
        assert_eq!(cluster.tasks(digest), [(NodeId(other), write)]);
    }
}

#[test]
fn a_disk_copy_is_surplus_once_the_bucket_has_the_blob_even_if_other_regions_lack_it() {
    let (mut cluster, store) = ClusterState::with_bucket();
    let digest = cluster.push(1, "a");
    assert!(!cluster.drop_copy(EU_1, digest, Surplus));
    cluster.copy_to(store, digest);
    let file = cluster.location(EU_1, digest).unwrap();
    assert_eq!(cluster.tasks(digest), [(NodeId(1), BucketTask::Drop { store: EU_1, file, has_moved: true })]);
    assert!(!cluster.drop_copy(store, digest, Surplus));
    assert!(cluster.drop_copy(EU_1, digest, Surplus));
}

#[test]
fn during_an_outage_the_disks_take_only_the_blobs_that_the_bucket_lacks() {
    let (mut cluster, store) = ClusterState::with_bucket();
    let old = cluster.push(1, "old");
    cluster.copy_to(store, old);
    cluster.begin_outage(store);
    let new = cluster.push(1, "new");
    assert_eq!([cluster.targets(old), cluster.targets(new)], [vec![US, store], vec![EU_1, EU_2, US]]);
    for digest in [old, new] {
        assert_eq!((cluster.counted(digest), cluster.tasks(digest)), (vec![EU_1], vec![]));
        assert!(!cluster.drop_copy(EU_1, digest, Surplus));
    }
    cluster.report(1, store, None, false);
    assert_eq!((cluster.targets(new), cluster.counted(new)), (vec![US, store], vec![EU_1]));
    let later = cluster.push(1, "later");
    assert_eq!(cluster.counted(later), []);
}

#[test]
fn a_leaving_bucket_counts_and_keeps_an_object_until_all_new_targets_have_the_blob() {
    for next in [None, Some("s3://next")] {
        let (mut cluster, store) = ClusterState::with_bucket();
        let digest = cluster.push(3, "a");
        let object = cluster.copy_to(store, digest);
        cluster.use_disks(&[]);
        for target in next.map_or(vec![EU_1, EU_2], |url| vec![cluster.use_bucket(url)]) {
            assert!(cluster.counted(digest).contains(&store) && !cluster.drop_copy(store, digest, Surplus));
            cluster.copy_to(target, digest);
        }
        let mut reversed = cluster.clone();
        reversed.use_bucket(URL);
        assert!(!reversed.drop_copy(store, digest, Surplus));
        assert!(cluster.drop_copy(store, digest, Surplus) && cluster.may_delete(store, object));
    }
}

#[test]
fn a_bucket_without_nodes_does_not_count_but_keeps_its_objects() {
    for state in [NodeState::Down, NodeState::Out] {
        let (mut cluster, store) = ClusterState::with_bucket();
        let digest = cluster.push(3, "a");
        cluster.copy_to(store, digest);
        cluster.set_state(1, state);
        assert_eq!(cluster.counted(digest), [US, store]);
        cluster.set_state(2, state);
        assert_eq!(cluster.counted(digest), [US]);
        assert!(!cluster.drop_copy(store, digest, Surplus), "{state:?}");
    }
}

#[test]
fn an_abandoned_bucket_stops_counting_immediately() {
    let (mut cluster, store) = ClusterState::with_bucket();
    let digest = cluster.push(3, "a");
    cluster.copy_to(store, digest);
    cluster.use_disks(&[store]);
    assert_eq!((cluster.counted(digest), cluster.targets(digest)), (vec![US], vec![EU_1, EU_2, US]));
    assert!(!cluster.topology().has_bucket(REGION));
}

#[test]
fn residency_binds_a_bucket_but_never_drops_the_last_copy() {
    let (mut cluster, store) = ClusterState::with_bucket();
    let digest = cluster.push(1, "a");
    cluster.copy_to(store, digest);
    let policy = PolicyRow { regions: Some(Regions::NeverOutside(["us".to_owned()].into())), ..PolicyRow::default() };
    cluster.run(1, Command::SetPolicy { prefix: RepoPrefix::default(), policy });
    assert!(!cluster.drop_copy(store, digest, Surplus));
    cluster.copy_to(US, digest);
    assert!(cluster.drop_copy(store, digest, Surplus));
    assert!(!cluster.record(store, cluster.new_copy(digest, 0).unwrap()));
}
