//! A model of several stores on one prefix: a cluster, copies of its data folder, and a second URL. Each of them
//! deletes the objects that it does not know, whenever the marker permits that.

use super::cluster::{ClusterState, REGION, URL};
use portolan_meta::level::BUCKET_OWNERS;
use portolan_meta::storage::{self, BucketMarker, StorageCommand};
use portolan_sabotage::Sabotage;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeSet;

const WALKS: u64 = 200;
const STEPS: u32 = 300;
/// Another name of the prefix of [`URL`].
const ALIAS: &str = "gs://blobs/eu";

#[derive(Clone)]
struct Store {
    cluster: ClusterState,
    url: &'static str,
    recorded: BTreeSet<u32>,
}

impl Store {
    /// Commits a claim and writes it, unless the marker objects. Returns whether it did.
    fn claim(&mut self, marker: &mut BucketMarker, token: u32) -> bool {
        if marker.objection(&self.cluster.state, REGION, self.url).unwrap().is_some() {
            return false;
        }
        let (region, url) = (REGION.to_owned(), self.url.to_owned());
        let above = marker.claim.map_or(0, |claim| claim.number);
        self.cluster.change(StorageCommand::Claim { region, url: url.clone(), above, token, is_takeover: false });
        marker.claim = storage::owner(&self.cluster.state, REGION, &url).unwrap().claims.pop();
        marker.url = Some(url);
        true
    }
}

/// Returns the number of refused steps; `Err` once a store deletes an object that another one has recorded.
fn walk(seed: u64, with_alias: bool) -> Result<u32, String> {
    let mut random = StdRng::seed_from_u64(seed);
    let first = Store { cluster: ClusterState::at_level(BUCKET_OWNERS), url: URL, recorded: BTreeSet::new() };
    // As version 0.3 has written it.
    let mut marker =
        BucketMarker { cluster_id: "test".to_owned(), region: REGION.to_owned(), ..BucketMarker::default() };
    let (mut stores, mut objects, mut refused) = (vec![first], BTreeSet::new(), 0);
    assert!(stores[0].claim(&mut marker, 0));
    for step in 1..=STEPS {
        let (at, action) = (random.random_range(0..stores.len()), random.random_range(0..10));
        if action == 0 && stores.len() < 3 {
            let copy = stores[at].clone();
            stores.push(if with_alias { Store { url: ALIAS, recorded: BTreeSet::new(), ..copy } } else { copy });
        } else if !stores[at].claim(&mut marker, step) {
            refused += 1;
        } else if action < 7 {
            objects.insert(step);
            stores[at].recorded.insert(step);
        } else {
            objects.retain(|object| stores[at].recorded.contains(object));
            if stores.iter().any(|store| !store.recorded.is_subset(&objects)) {
                return Err(format!("seed {seed}: store {at} has deleted a recorded object in step {step}"));
            }
        }
    }
    Ok(refused)
}

#[test]
fn no_copy_and_no_second_store_deletes_a_recorded_object() {
    for with_alias in [false, true] {
        let refused: u32 = (0..WALKS / 10).map(|seed| walk(seed, with_alias).unwrap()).sum();
        assert!((1_000..STEPS * 18).contains(&refused), "the walks prove little: {refused} refusals");
    }
}

/// A sabotage affects the whole process, so this test starts itself again.
#[test]
fn a_store_that_ignores_the_owner_is_detected() {
    if portolan_sabotage::selected() == Ok(Some(Sabotage::IgnoreOwner)) {
        portolan_sabotage::arm();
        for with_alias in [false, true] {
            assert!((0..WALKS).any(|seed| walk(seed, with_alias).is_err()), "{with_alias}");
        }
        return;
    }
    let mut child = std::process::Command::new(std::env::current_exe().unwrap());
    child.arg("a_store_that_ignores_the_owner_is_detected");
    let output = child.env(portolan_sabotage::VARIABLE, Sabotage::IgnoreOwner.name()).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains(" 1 passed"), "{output:?}");
}
