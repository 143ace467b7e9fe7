//! A result that was kept may be used as long as its stamp holds. So it must be what a new read would return.

use super::{open, send};
use crate::state::{Stamp, StateDatabase};
use bytes::Bytes;
use portolan_meta::family::Family;
use portolan_meta::view::{RowWrite, View, Writes};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::sync::atomic::{AtomicU64, Ordering};

const STEPS: u64 = 400;
const KEPT: usize = 64;

/// A read of some rows, also of missing ones.
#[derive(Debug)]
enum StateQuery {
    Keys(Family, Vec<Vec<u8>>),
    Prefix { family: Family, prefix: Vec<u8>, after: Option<Vec<u8>>, limit: usize },
}

type FoundRows = Vec<(Bytes, Option<Bytes>)>;

impl StateQuery {
    fn random(rng: &mut StdRng) -> Self {
        let family = random_family(rng);
        if rng.random_bool(0.5) {
            return Self::Keys(family, (0..rng.random_range(1..4)).map(|_| random_key(rng)).collect());
        }
        let (mut prefix, after) = (random_key(rng), rng.random_bool(0.2).then(|| random_key(rng)));
        prefix.truncate([1, 31, 32, 33, 42][rng.random_range(0..5)]);
        Self::Prefix { family, prefix, after, limit: rng.random_range(1..10) }
    }

    fn run(&self, view: &dyn View) -> FoundRows {
        match self {
            Self::Keys(family, keys) => {
                let found = match &keys[..] {
                    [key] => vec![view.get(*family, key).unwrap()],
                    keys => view.multi_get(*family, keys).unwrap(),
                };
                keys.iter().cloned().map(Bytes::from).zip(found).collect()
            }
            Self::Prefix { family, prefix, after, limit } => {
                let found = view.scan(*family, prefix, after.as_deref(), *limit).unwrap();
                found.into_iter().map(|(key, value)| (key, Some(value))).collect()
            }
        }
    }
}

fn random_family(rng: &mut StdRng) -> Family {
    Family::ALL[rng.random_range(0..Family::ALL.len())]
}

/// One of a few keys, many of which have the same beginning.
fn random_key(rng: &mut StdRng) -> Vec<u8> {
    let mut key = vec![rng.random_range(0..2); [8, 31, 32, 33, 42, 80][rng.random_range(0..6)]];
    key.push(rng.random_range(0..3));
    key
}

/// Changes some rows.
fn write_random(state: &StateDatabase, rng: &mut StdRng, step: u64) {
    let mut write = || match (random_family(rng), random_key(rng)) {
        (family, key) if rng.random_bool(0.3) => RowWrite::Delete(family, key),
        (family, key) => RowWrite::Put(family, key, step.to_be_bytes().to_vec()),
    };
    let rows = (0..3).map(|_| write()).collect();
    state.write(&Writes { rows, ..Writes::default() }, &[]).unwrap();
}

#[test]
fn a_result_is_what_a_new_read_would_return_as_long_as_its_stamp_holds() {
    let (dir, sender_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (state, sender, mut rng) = (open(dir.path()), open(sender_dir.path()), StdRng::seed_from_u64(1));
    let mut kept: Vec<(StateQuery, FoundRows, Stamp)> = Vec::new();
    let (mut valid, mut outdated) = (0, 0);
    for step in 1..=STEPS {
        write_random(&sender, &mut rng, STEPS + step);
        if step == STEPS / 2 {
            state.install(send(&sender.checkpoint().unwrap(), &state).unwrap(), |_| Ok(())).unwrap();
        } else {
            write_random(&state, &mut rng, step);
        }
        for (query, found, stamp) in &mut kept {
            let (now, new_stamp) = state.read_stamped(|view| query.run(view));
            if state.holds(stamp) {
                assert_eq!(now, *found, "step {step}: {query:?}");
                valid += 1;
            } else {
                outdated += usize::from(now != *found);
                (*found, *stamp) = (now, new_stamp);
            }
        }
        if kept.len() < KEPT {
            let query = StateQuery::random(&mut rng);
            let (found, stamp) = state.read_stamped(|view| query.run(view));
            kept.push((query, found, stamp));
        }
    }
    assert!(valid > 1_000 && outdated > 50, "the test has proved nothing: {valid} valid, {outdated} outdated");
}

#[test]
fn a_write_leaves_the_stamps_of_other_rows_valid() {
    let dir = tempfile::tempdir().unwrap();
    let state = open(dir.path());
    let key = |row: u32| row.to_be_bytes().repeat(10);
    let stamp = |row| state.read_stamped(|view| view.get(Family::Manifests, &key(row)).unwrap()).1;
    let stamps: Vec<Stamp> = (0..1_000).map(stamp).collect();
    let rows = vec![RowWrite::Put(Family::Manifests, key(7), b"new".to_vec())];
    state.write(&Writes { rows, ..Writes::default() }, &[("applied", vec![1])]).unwrap();
    assert!(!state.holds(&stamps[7]));
    // Some rows may share a group with the changed one.
    let ended = stamps.iter().filter(|stamp| !state.holds(stamp)).count();
    assert!(ended < 20, "one write ended {ended} of 1,000 stamps");
}

fn counter(view: &dyn View) -> u64 {
    let value = view.get(Family::Tags, b"counter").unwrap();
    value.map_or(0, |value| u64::from_be_bytes(value.as_ref().try_into().unwrap()))
}

#[test]
fn no_reader_returns_to_an_older_result() {
    const WRITES: u64 = 5_000;
    let dir = tempfile::tempdir().unwrap();
    let (state, reported) = (open(dir.path()), AtomicU64::new(0));
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                let (mut kept, mut stamp) = state.read_stamped(counter);
                while kept < WRITES {
                    let newest = reported.load(Ordering::Acquire).max(state.read(counter));
                    if state.holds(&stamp) {
                        assert!(kept >= newest, "{kept} is still valid, although {newest} was visible");
                    } else {
                        (kept, stamp) = state.read_stamped(counter);
                    }
                }
            });
        }
        for number in 1..=WRITES {
            let row = RowWrite::Put(Family::Tags, b"counter".to_vec(), number.to_be_bytes().to_vec());
            state.write(&Writes { rows: vec![row], ..Writes::default() }, &[]).unwrap();
            reported.store(number, Ordering::Release);
        }
    });
}
