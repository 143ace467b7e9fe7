//! Locations in a bucket, and its floor.

use super::cluster::{ClusterState, URL, of_storage};
use portolan_meta::command::{Command, DropReason};
use portolan_meta::id::StoreId;
use portolan_meta::limits::LOCATIONS_PER_ADD;
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::query;
use portolan_meta::storage::{self, BucketListing, StorageCommand};

#[test]
fn only_the_full_nodes_of_the_region_act_for_its_bucket() {
    let (mut cluster, store) = ClusterState::with_bucket();
    let digest = cluster.push(1, "a");
    let copy = cluster.copy_to(store, digest);
    for command in [
        Command::AddLocations { store, found: vec![copy.into()] },
        Command::DropLocation { digest, store, file: copy.file, reason: DropReason::Damaged },
        Command::Unlinked { store, files: vec![copy.file] },
        of_storage(StorageCommand::Report { store, error: None, is_lasting: false }),
        of_storage(StorageCommand::RaiseFloor { store, floor: 1, listing: None }),
    ] {
        for (own, foreign) in [(1, 3), (2, 4)] {
            cluster.clone().run(own, command.clone());
            assert_eq!(cluster.propose(foreign, command.clone()), Outcome::Refused(Refusal::ForeignStore));
        }
    }
}

#[test]
fn a_dropped_or_refused_object_is_never_recorded_even_after_its_mark_is_gone() {
    let (mut cluster, store) = ClusterState::with_bucket();
    let digest = cluster.push(1, "a");
    let first = cluster.copy_to(store, digest);
    let mut with_second_writer = cluster.clone();
    let second = with_second_writer.new_copy(digest, 1).unwrap();
    assert!(!with_second_writer.record(store, second));
    for (mut cluster, copy) in [(cluster, first), (with_second_writer, second)] {
        assert!(cluster.record(store, first) && !cluster.may_delete(store, first), "a repetition changes nothing");
        assert!(cluster.drop_copy(store, digest, DropReason::Damaged));
        assert!(query::must_unlink(&cluster.state, store, copy.file).unwrap());
        cluster.run(1, Command::Unlinked { store, files: vec![copy.file] });
        assert!(!cluster.record(store, copy));
        cluster.copy_to(store, digest);
    }
}

#[test]
fn the_object_of_a_collected_blob_does_not_count_for_the_next_push() {
    let (mut cluster, store) = ClusterState::with_bucket();
    let digest = cluster.push(1, "a");
    let copy = cluster.copy_to(store, digest);
    cluster.collect(digest);
    assert!(cluster.may_delete(store, copy));
    cluster.run(1, Command::Unlinked { store, files: vec![copy.file] });
    cluster.push(1, "a");
    assert!(!cluster.record(store, copy));
}

#[test]
fn an_unrecorded_object_can_be_either_recorded_or_deleted() {
    for above in [0, 1] {
        let (mut cluster, store) = ClusterState::with_bucket();
        let digest = cluster.push(1, "a");
        let copy = cluster.new_copy(digest, 0).unwrap();
        cluster.change(StorageCommand::RaiseFloor { store, floor: copy.file.index() + above, listing: None });
        assert_eq!((cluster.may_delete(store, copy), cluster.record(store, copy)), (above == 1, above == 0));
    }
}

#[test]
fn the_floor_neither_falls_nor_passes_the_log() {
    let (mut cluster, store) = ClusterState::with_bucket();
    let listing = BucketListing { index: 3, ..BucketListing::default() };
    cluster.change(StorageCommand::RaiseFloor { store, floor: u64::MAX, listing: Some(listing) });
    let index = cluster.index;
    cluster.change(StorageCommand::RaiseFloor { store, floor: 1, listing: None });
    cluster.use_bucket(URL);
    let details = storage::details(&cluster.state, store).unwrap();
    assert_eq!((details.floor, details.listing), (index, listing));
}

#[test]
fn an_old_view_of_an_emptied_bucket_spares_a_later_bucket_with_the_same_url() {
    let (mut cluster, store) = ClusterState::with_bucket();
    let digest = cluster.push(1, "a");
    let orphan = cluster.new_copy(digest, 0).unwrap();
    cluster.use_disks(&[]);
    assert!(!cluster.clone().record(store, orphan), "a leaving bucket takes no objects");
    cluster.change(StorageCommand::MarkEmptied { store });
    let old_view = cluster.clone();
    cluster.change(StorageCommand::Remove { store });
    let later = cluster.use_bucket(URL);
    assert!(old_view.may_delete(store, orphan));
    assert!(!old_view.may_delete(store, cluster.copy_to(later, digest)));
}

#[test]
fn the_largest_confirmation_fits_into_one_apply_even_if_it_is_refused() {
    let (mut cluster, store) = ClusterState::with_bucket();
    let digest = cluster.push(1, "a");
    let found =
        (0..LOCATIONS_PER_ADD as u64).filter_map(|random| cluster.new_copy(digest, random)).map(Into::into).collect();
    cluster.run(1, Command::AddLocations { store, found });
    assert_eq!(query::reclaims(&cluster.state, store, None, usize::MAX).unwrap().len(), LOCATIONS_PER_ADD - 1);
}

#[test]
fn a_damaged_last_copy_becomes_an_orphan_without_a_mark() {
    let (mut cluster, store) = ClusterState::with_bucket();
    let digest = cluster.push(1, "a");
    let copy = cluster.copy_to(store, digest);
    assert!(cluster.drop_copy(StoreId(1), digest, DropReason::Surplus));
    assert!(cluster.drop_copy(store, digest, DropReason::Damaged));
    assert!(!query::must_unlink(&cluster.state, store, copy.file).unwrap());
    assert!(!cluster.record(store, copy));
}
