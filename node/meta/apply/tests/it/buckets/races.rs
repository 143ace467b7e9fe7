//! Two nodes write and delete the objects of one blob, in random order. Each acts on an arbitrarily old view. Proposals
//! and `DELETE` requests arrive late and repeatedly, and writers die. Meanwhile the blob is collected and pushed again,
//! the region leaves its bucket and returns to the same URL, and encryption is switched on and off.
//!
//! Every location must have its object at all times, and two listings must remove all other objects.

use super::cluster::{ClusterState, REGION, URL, WrittenCopy, of_storage};
use portolan_meta::command::{Command, DropReason};
use portolan_meta::id::{FileId, StoreId};
use portolan_meta::keyring::keyring;
use portolan_meta::query;
use portolan_meta::storage::{self, BucketStage, StorageCommand};
use portolan_oci::Digest;
use portolan_sabotage::Sabotage;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeSet;

const WALKS: u64 = 400;
const STEPS: usize = 300;
const BLOB: &str = "blob";

struct BucketWalk {
    random: StdRng,
    records_before_put: bool,
    digest: Digest,
    cluster: ClusterState,
    /// The state as each of the two nodes has applied it.
    views: [ClusterState; 2],
    objects: BTreeSet<FileId>,
    /// The requests and proposals that are on their way.
    puts: Vec<(u64, StoreId, WrittenCopy)>,
    deletes: Vec<FileId>,
    proposals: Vec<(u64, Command)>,
    /// The objects that have had a location.
    recorded: BTreeSet<(StoreId, FileId)>,
}

impl BucketWalk {
    /// Returns the last state, or the first violation.
    fn run(seed: u64, records_before_put: bool) -> Result<Self, String> {
        let (mut cluster, _) = ClusterState::with_bucket();
        cluster.set_encryption(false);
        cluster.rotate();
        let mut walk = Self {
            random: StdRng::seed_from_u64(seed),
            records_before_put,
            digest: cluster.push(1, BLOB),
            views: [cluster.clone(), cluster.clone()],
            cluster,
            objects: BTreeSet::new(),
            puts: Vec::new(),
            deletes: Vec::new(),
            proposals: Vec::new(),
            recorded: BTreeSet::new(),
        };
        for step in 0..STEPS {
            walk.step();
            if let Some((store, id)) = walk.location() {
                walk.recorded.insert((store, id));
                if !walk.objects.contains(&id) {
                    return Err(format!("seed {seed}, step {step}: the recorded object {id:?} is missing"));
                }
            }
        }
        Ok(walk)
    }

    fn location(&self) -> Option<(StoreId, FileId)> {
        let copies = query::locations(&self.cluster.state, &self.digest).unwrap();
        copies.iter().find(|copy| copy.store.is_bucket()).map(|copy| (copy.store, copy.file))
    }

    fn step(&mut self) {
        match self.random.random_range(0..103) {
            0..12 => self.views[0] = self.cluster.clone(),
            12..14 => self.views[1] = self.cluster.clone(),
            14..30 => self.act(0),
            30..42 => self.act(1),
            42..52 => self.end_put(),
            52..84 => {
                if let Some((node, command)) = deliver(&mut self.proposals, &mut self.random) {
                    self.cluster.propose(node, command);
                }
            }
            84..92 => {
                if let Some(id) = deliver(&mut self.deletes, &mut self.random) {
                    self.objects.remove(&id);
                }
            }
            92..96 => _ = self.cluster.push(1, BLOB),
            96 => self.cluster.collect(self.digest),
            97 => self.cluster.use_disks(&[]),
            98..101 => self.cluster.set_encryption(self.random.random()),
            _ => _ = self.cluster.change(self.cluster.set_bucket(URL)),
        }
    }

    /// One action of a node, which depends only on its view and on a listing.
    fn act(&mut self, at: usize) {
        let (view, node, digest) = (&self.views[at], at as u64 + 1, self.digest);
        let Some((store, row)) = storage::buckets(&view.state, REGION).unwrap().pop() else { return };
        let keys = keyring(&view.state).unwrap();
        let is_kept = |id: &FileId| row.stage != BucketStage::Active || !storage::is_outdated(&keys, *id);
        let command = match (self.random.random_range(0..8), row.stage, view.location(store, digest).filter(is_kept)) {
            (0, ..) => of_storage(StorageCommand::RaiseFloor { store, floor: view.index, listing: None }),
            (1..4, ..) => {
                let marks = query::reclaims(&view.state, store, None, usize::MAX).unwrap();
                let files: Vec<_> = marks.into_iter().map(|(id, _)| id).collect();
                for id in self.objects.iter().chain(&files) {
                    if !self.deletes.contains(id) && storage::may_delete(&view.state, store, &digest, *id).unwrap() {
                        self.deletes.push(*id);
                    }
                }
                Command::Unlinked { store, files }
            }
            (_, _, Some(file)) => Command::DropLocation { digest, store, file, reason: DropReason::Damaged },
            (_, BucketStage::Active, None) => {
                let Some(copy) = view.new_copy(digest, self.random.random()) else { return };
                self.puts.push((node, store, copy));
                if !self.records_before_put {
                    return;
                }
                Command::AddLocations { store, found: vec![copy.into()] }
            }
            (_, BucketStage::Leaving, None) => of_storage(StorageCommand::MarkEmptied { store }),
            _ => of_storage(StorageCommand::Remove { store }),
        };
        self.proposals.push((node, command));
    }

    fn end_put(&mut self) {
        let Some((node, store, copy)) = deliver(&mut self.puts, &mut self.random) else { return };
        self.objects.insert(copy.file);
        // Otherwise the writer has died, and leaves an orphan.
        if self.random.random_bool(0.8) {
            self.proposals.push((node, Command::AddLocations { store, found: vec![copy.into()] }));
        }
    }

    /// Returns the objects without a location that remain after the floor has reached the index of a later listing.
    fn garbage(mut self) -> BTreeSet<FileId> {
        self.cluster.change(self.cluster.set_bucket(URL));
        let (store, _) = storage::buckets(&self.cluster.state, REGION).unwrap().remove(0);
        self.cluster.change(StorageCommand::RaiseFloor { store, floor: self.cluster.index, listing: None });
        let location = self.location();
        self.objects.retain(|id| {
            location != Some((store, *id))
                && !storage::may_delete(&self.cluster.state, store, &self.digest, *id).unwrap()
        });
        self.objects
    }
}

/// Returns any of the messages. It may arrive again.
fn deliver<T: Clone>(messages: &mut Vec<T>, random: &mut StdRng) -> Option<T> {
    let at = (!messages.is_empty()).then(|| random.random_range(0..messages.len()))?;
    Some(if random.random_bool(0.35) { messages[at].clone() } else { messages.swap_remove(at) })
}

#[test]
fn no_recorded_object_is_deleted_and_no_other_one_remains() {
    let (mut deleted, mut returns) = (0, 0);
    for seed in 0..WALKS {
        let walk = BucketWalk::run(seed, false).unwrap();
        deleted += walk.recorded.iter().filter(|(_, id)| !walk.objects.contains(id)).count();
        returns += usize::from(walk.recorded.first().map(|copy| copy.0) != walk.recorded.last().map(|copy| copy.0));
        assert_eq!(walk.garbage(), BTreeSet::new(), "seed {seed}");
    }
    assert!(deleted >= 300 && returns >= 10, "the walks prove little: {deleted} deletions, {returns} returns");
}

#[test]
fn a_writer_that_records_before_its_put_ends_is_detected() {
    assert!((0..WALKS).any(|seed| BucketWalk::run(seed, true).is_err()));
}

/// A sabotage affects the whole process, so this test starts itself again.
#[test]
fn an_apply_that_ignores_the_floor_is_detected() {
    if portolan_sabotage::selected() == Ok(Some(Sabotage::IgnoreFloor)) {
        portolan_sabotage::arm();
        assert!((0..WALKS).any(|seed| BucketWalk::run(seed, false).is_err()));
        return;
    }
    let mut child = std::process::Command::new(std::env::current_exe().unwrap());
    child.arg("an_apply_that_ignores_the_floor_is_detected");
    let output = child.env(portolan_sabotage::VARIABLE, Sabotage::IgnoreFloor.name()).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains(" 1 passed"), "{output:?}");
}
