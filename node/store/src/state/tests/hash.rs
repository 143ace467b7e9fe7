use super::{open, put, send};
use crate::state::{DatabaseHash, StateDatabase};
use portolan_meta::family::Family;
use portolan_meta::view::{RowWrite, Writes};

fn hash(state: &StateDatabase) -> DatabaseHash {
    state.hash(&["applied"], || true).unwrap().expect("the hash was cancelled")
}

#[test]
fn states_with_the_same_rows_have_the_same_hash() {
    let (first_dir, second_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (first, second) = (open(first_dir.path()), open(second_dir.path()));
    put(&first, Family::Tags, &[("t", "1"), ("u", "2")], 1);
    put(&first, Family::Blobs, &[("b", "3")], 2);
    // The same rows in another order, with a row that is deleted again, and partly in tables.
    put(&second, Family::Blobs, &[("b", "3"), ("c", "4")], 1);
    put(&second, Family::Tags, &[("u", "2")], 1);
    second.checkpoint().unwrap();
    put(&second, Family::Tags, &[("t", "1")], 1);
    let delete = Writes { rows: vec![RowWrite::Delete(Family::Blobs, b"c".to_vec())], ..Writes::default() };
    second.write(&delete, &[("applied", 2_u64.to_be_bytes().to_vec())]).unwrap();
    let expected = hash(&first);
    assert_eq!(hash(&second), expected);
    assert_eq!(expected.markers["applied"], 2_u64.to_be_bytes());
    drop(second);
    assert_eq!(hash(&open(second_dir.path())), expected, "a restart must not change the hash");
    let third_dir = tempfile::tempdir().unwrap();
    let receiver = open(third_dir.path());
    receiver.install(send(&first.checkpoint().unwrap(), &receiver).unwrap(), |_| Ok(())).unwrap();
    assert_eq!(hash(&receiver), expected, "a snapshot transfer must not change the hash");
}

#[test]
fn any_different_row_changes_the_hash() {
    let mut seen = std::collections::BTreeMap::new();
    let mut check = |case: String, rows: &[(Family, &str, &str)], applied: u64| {
        let dir = tempfile::tempdir().unwrap();
        let state = open(dir.path());
        put(&state, Family::Tags, &[], applied);
        for (family, key, value) in rows {
            put(&state, *family, &[(key, value)], applied);
        }
        if let Some(same) = seen.insert(hash(&state).digest, case.clone()) {
            panic!("{case} has the same hash as {same}");
        }
    };
    check("nothing".into(), &[], 1);
    check("another index".into(), &[], 2);
    for family in Family::ALL {
        check(format!("a row in {}", family.name()), &[(family, "meta.k", "v")], 1);
    }
    let tags = Family::Tags;
    let history = Family::TagHistory;
    check("another value".into(), &[(tags, "meta.k", "w")], 1);
    check("another key".into(), &[(tags, "meta.l", "v")], 1);
    check("a byte of the value in the key".into(), &[(tags, "meta.kv", "")], 1);
    check("two rows".into(), &[(tags, "a", "bc"), (tags, "d", "e")], 1);
    check("two rows with another boundary between key and value".into(), &[(tags, "a", "b"), (tags, "cd", "e")], 1);
    check("two rows in two families".into(), &[(tags, "a", "bc"), (history, "d", "e")], 1);
    check("the name of a marker in another column family".into(), &[(tags, "marker.applied", "x")], 1);
}

#[test]
fn markers_of_this_node_do_not_change_the_hash() {
    let dir = tempfile::tempdir().unwrap();
    let state = open(dir.path());
    put(&state, Family::Tags, &[("t", "1")], 1);
    let expected = hash(&state);
    state.write(&Writes::default(), &[("own", b"x".to_vec()), ("applied-here", b"y".to_vec())]).unwrap();
    assert_eq!(hash(&state), expected);
    let all_markers = state.hash(&["applied", "own"], || true).unwrap().unwrap();
    assert!(all_markers.digest != expected.digest && all_markers.markers["own"] == b"x", "{all_markers:?}");
}

/// Each write changes rows of two column families and the marker. A hash that mixed two moments would match none of the
/// expected ones.
#[test]
fn a_hash_covers_a_consistent_snapshot_during_writes() {
    const HASHES: usize = 50;
    let (dir, replica_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let write = |state: &StateDatabase, moment: u64| {
        let value = moment.to_be_bytes().to_vec();
        let rows = [Family::Nodes, Family::Dedupe].map(|family| RowWrite::Put(family, b"k".to_vec(), value.clone()));
        let writes = Writes { rows: rows.into(), ..Writes::default() };
        state.write(&writes, &[("applied", value)]).unwrap();
    };
    let state = open(dir.path());
    write(&state, 0);
    let seen = std::thread::scope(|scope| {
        let hasher = scope.spawn(|| (0..HASHES).map(|_| hash(&state)).collect::<Vec<_>>());
        (1..).take_while(|_| !hasher.is_finished()).for_each(|moment| write(&state, moment));
        hasher.join().unwrap()
    });
    let replica = open(replica_dir.path());
    assert_eq!(seen.len(), HASHES);
    for found in seen {
        let at = u64::from_be_bytes(found.markers["applied"].as_slice().try_into().unwrap());
        write(&replica, at);
        assert_eq!(found, hash(&replica), "at {at}");
    }
}

#[test]
fn a_cancelled_hash_ends_early() {
    let dir = tempfile::tempdir().unwrap();
    let state = open(dir.path());
    let value = "v".repeat(700 << 10);
    put(&state, Family::Manifests, &[("a", &value), ("b", &value), ("c", &value), ("d", &value), ("e", &value)], 1);
    let calls = std::cell::Cell::new(0);
    let result = state.hash(&[], || {
        calls.set(calls.get() + 1);
        calls.get() < 2
    });
    assert_eq!((result.unwrap(), calls.get()), (None, 2));
}
