#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use super::{Checkpoint, CheckpointFile, FOLDER_PREFIX, POINTER, StateDatabase, tables};
use crate::config::StoreConfig;
use crate::error::StoreError;
use bytes::Bytes;
use portolan_meta::family::Family;
use portolan_meta::view::{RowWrite, View, Writes};
use portolan_oci::Digest;
use rocksdb::statistics::Ticker;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

mod deletions;
mod hash;
mod policies;
mod stamps;

fn open(dir: &Path) -> Arc<StateDatabase> {
    StateDatabase::open(dir, &StoreConfig::default()).unwrap()
}

fn put(state: &StateDatabase, family: Family, rows: &[(&str, &str)], applied: u64) {
    let rows =
        rows.iter().map(|(key, value)| RowWrite::Put(family, key.as_bytes().to_vec(), value.as_bytes().to_vec()));
    let writes = Writes { rows: rows.collect(), ..Writes::default() };
    state.write(&writes, &[("applied", applied.to_be_bytes().to_vec())]).unwrap();
}

fn get(state: &StateDatabase, family: Family, key: &str) -> Option<Bytes> {
    state.read(|view| view.get(family, key.as_bytes()).unwrap())
}

fn applied(state: &StateDatabase) -> Option<u64> {
    state.marker("applied").unwrap().map(|bytes| u64::from_be_bytes(bytes.as_ref().try_into().unwrap()))
}

fn folders(dir: &Path, below: &str) -> Vec<String> {
    let names = std::fs::read_dir(dir.join("state").join(below)).unwrap();
    let mut names: Vec<_> = names.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

#[test]
fn rows_and_markers_survive_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let state = open(dir.path());
    assert_eq!(applied(&state), None);
    put(&state, Family::Tags, &[("a", "1"), ("b", "2")], 7);
    let delete = Writes { rows: vec![RowWrite::Delete(Family::Tags, b"a".to_vec())], ..Writes::default() };
    state.write(&delete, &[]).unwrap();
    drop(state);
    let state = open(dir.path());
    assert_eq!(get(&state, Family::Tags, "a"), None);
    assert_eq!(get(&state, Family::Tags, "b").unwrap(), "2");
    assert_eq!(get(&state, Family::Blobs, "b"), None, "column families must not share keys");
    assert_eq!(applied(&state), Some(7));
}

#[test]
fn a_cleared_family_has_no_rows_also_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let state = open(dir.path());
    put(&state, Family::Nodes, &[("", "0"), ("a", "1")], 1);
    put(&state, Family::Tags, &[("a", "1")], 2);
    state.clear(Family::Nodes).unwrap();
    state.checkpoint().unwrap();
    drop(state);
    let state = open(dir.path());
    assert_eq!(state.read(|view| view.scan(Family::Nodes, b"", None, 10)).unwrap(), []);
    assert_eq!((get(&state, Family::Tags, "a").unwrap(), applied(&state)), (Bytes::from("1"), Some(2)));
}

#[test]
fn a_scan_stays_within_its_prefix_and_continues_after_a_key() {
    let dir = tempfile::tempdir().unwrap();
    let state = open(dir.path());
    let sys = |keys: &[&[u8]]| Writes {
        rows: keys.iter().map(|key| RowWrite::Put(Family::Tags, key.to_vec(), b"v".to_vec())).collect(),
        ..Writes::default()
    };
    state.write(&sys(&[b"a", b"b\x00", b"b\x01", b"b\xff", b"b\xff\xff", b"c", b"\xff", b"\xff\xff"]), &[]).unwrap();
    type Case<'a> = (&'a [u8], Option<&'a [u8]>, usize, &'a [&'a [u8]]);
    let cases: &[Case<'_>] = &[
        (b"b", None, 10, &[b"b\x00", b"b\x01", b"b\xff", b"b\xff\xff"]),
        (b"b", None, 2, &[b"b\x00", b"b\x01"]),
        (b"b", Some(b"b\x01"), 10, &[b"b\xff", b"b\xff\xff"]),
        (b"b", Some(b"b\x00\x00"), 1, &[b"b\x01"]),
        (b"b", Some(b"a"), 1, &[b"b\x00"]),
        (b"b", Some(b"c"), 10, &[]),
        (b"b\xff", None, 10, &[b"b\xff", b"b\xff\xff"]),
        (b"\xff", None, 10, &[b"\xff", b"\xff\xff"]),
        (b"", None, 3, &[b"a", b"b\x00", b"b\x01"]),
        (b"", Some(b"\xff"), 10, &[b"\xff\xff"]),
        (b"d", None, 10, &[]),
        (b"b", None, 0, &[]),
    ];
    for (prefix, after, limit, expected) in cases {
        let check = |view: &dyn View| {
            let rows = view.scan(Family::Tags, prefix, *after, *limit).unwrap();
            let keys: Vec<_> = rows.iter().map(|(key, _)| key.as_ref()).collect();
            assert_eq!(keys, *expected, "prefix {prefix:?} after {after:?} limit {limit}");
        };
        state.read(check);
        check(&state.latest());
    }
}

#[test]
fn multi_get_returns_the_values_in_the_order_of_the_keys() {
    let dir = tempfile::tempdir().unwrap();
    let state = open(dir.path());
    put(&state, Family::Edges, &[("a", "1"), ("b", "2"), ("c", "3")], 1);
    let keys: Vec<Vec<u8>> = [b"c", b"x", b"a"].map(|key| key.to_vec()).into();
    let expected = vec![Some(Bytes::from("3")), None, Some(Bytes::from("1"))];
    assert_eq!(state.latest().multi_get(Family::Edges, &keys).unwrap(), expected);
    assert_eq!(state.read(|view| view.multi_get(Family::Edges, &keys).unwrap()), expected);
}

#[test]
fn a_reader_sees_a_snapshot_and_the_applier_the_latest_rows() {
    let dir = tempfile::tempdir().unwrap();
    let state = open(dir.path());
    put(&state, Family::Tags, &[("t", "old")], 1);
    state.read(|view| {
        put(&state, Family::Tags, &[("t", "new"), ("u", "new")], 2);
        assert_eq!(view.get(Family::Tags, b"t").unwrap().unwrap(), "old");
        assert_eq!(view.scan(Family::Tags, b"", None, 10).unwrap().len(), 1);
        assert_eq!(view.multi_get(Family::Tags, &[b"u".to_vec()]).unwrap(), [None]);
        assert_eq!(state.latest().get(Family::Tags, b"t").unwrap().unwrap(), "new");
    });
}

#[test]
fn a_checkpoint_is_immutable_and_survives_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let state = open(dir.path());
    put(&state, Family::Tags, &[("t", "one")], 1);
    let first = state.checkpoint().unwrap();
    put(&state, Family::Tags, &[("t", "two")], 2);
    assert_eq!(first.marker("applied").unwrap(), 1_u64.to_be_bytes());
    assert_eq!(first.marker("other"), None);
    assert_eq!(first.total_bytes(), first.files().iter().map(|file| file.size).sum::<u64>());
    assert!(matches!(first.open_file("../CURRENT-STATE"), Err(StoreError::NotFound { .. })));
    let id = first.id().to_owned();
    drop((first, state));
    let state = open(dir.path());
    let found = state.current_checkpoint().unwrap();
    assert_eq!((found.id(), found.marker("applied").unwrap()), (id.as_str(), &1_u64.to_be_bytes()[..]));
    assert_eq!(applied(&state), Some(2));
}

/// Whether a file below a folder contains these bytes.
fn contains(folder: &Path, wanted: &[u8]) -> bool {
    // RocksDB may remove files meanwhile.
    std::fs::read_dir(folder).into_iter().flatten().flatten().any(|entry| {
        let path = entry.path();
        if path.is_dir() {
            return contains(&path, wanted);
        }
        std::fs::read(path).is_ok_and(|bytes| bytes.windows(wanted.len()).any(|window| window == wanted))
    })
}

#[test]
fn an_erased_row_is_on_the_disk_until_the_next_checkpoint() {
    let dir = tempfile::tempdir().unwrap();
    let state = open(dir.path());
    // Compression keeps random bytes.
    let secret = Digest::sha256_of(b"secret").raw().to_vec();
    let write = |row| state.write(&Writes { rows: vec![row], ..Writes::default() }, &[]).unwrap();
    write(RowWrite::Put(Family::Manifests, b"a1".to_vec(), secret.clone()));
    let checkpoint = state.checkpoint().unwrap().id().to_owned();
    write(RowWrite::Delete(Family::Manifests, b"a1".to_vec()));
    assert_eq!(state.oldest_read(), None);
    state.read(|_| assert!(state.oldest_read().is_some(), "this read may see the row"));
    assert_eq!(state.erase_deleted(&[(Family::Manifests, b"a".to_vec())]), Some(checkpoint));
    assert!(contains(dir.path(), &secret), "the checkpoint has the row");
    state.checkpoint().unwrap();
    let deadline = Instant::now() + Duration::from_secs(20);
    while contains(dir.path(), &secret) {
        assert!(Instant::now() < deadline, "the row is still on the disk");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// After restarts and flushes, the manifest lists logs. This used to crash the read-only database of a checkpoint.
#[test]
fn checkpoints_work_after_restarts_and_flushes() {
    let dir = tempfile::tempdir().unwrap();
    let small = StoreConfig { state_write_buffer_bytes: 64 << 10, max_wal_bytes: 128 << 10, ..StoreConfig::default() };
    let value = "v".repeat(1000);
    let mut index = 0;
    for _ in 0..4 {
        let state = StateDatabase::open(dir.path(), &small).unwrap();
        for _ in 0..300 {
            index += 1;
            put(&state, Family::Tags, &[(&index.to_string(), &value)], index);
            if index.is_multiple_of(100) {
                state.flush().unwrap();
                let checkpoint = state.checkpoint().unwrap();
                assert_eq!(checkpoint.marker("applied").unwrap(), index.to_be_bytes());
            }
        }
    }
}

#[test]
fn an_old_checkpoint_stays_until_its_last_holder_drops_it() {
    let dir = tempfile::tempdir().unwrap();
    let state = open(dir.path());
    put(&state, Family::Tags, &[("t", "one")], 1);
    let first = state.checkpoint().unwrap();
    put(&state, Family::Tags, &[("t", "two")], 2);
    let second = state.checkpoint().unwrap();
    assert_eq!(folders(dir.path(), "checkpoints"), [first.id(), second.id()]);
    first.files().iter().for_each(|file| drop(first.open_file(&file.name).unwrap()));
    drop(first);
    assert_eq!(folders(dir.path(), "checkpoints"), [second.id()]);
    assert_eq!(state.current_checkpoint().unwrap().id(), second.id());
}

#[test]
fn an_incomplete_checkpoint_is_ignored_and_removed() {
    let dir = tempfile::tempdir().unwrap();
    let state = open(dir.path());
    put(&state, Family::Tags, &[("t", "one")], 1);
    let complete = state.checkpoint().unwrap().id().to_owned();
    drop(state);
    let unfinished = dir.path().join("state/checkpoints/7ZZZZZZZZZZZZZZZZZZZZZZZZZ");
    std::fs::create_dir(&unfinished).unwrap();
    std::fs::write(unfinished.join("CURRENT"), "x").unwrap();
    assert_eq!(open(dir.path()).current_checkpoint().unwrap().id(), complete);
    assert_eq!(folders(dir.path(), "checkpoints"), [complete]);
}

/// Sends a checkpoint to another state in pieces, as a peer does.
fn send(from: &Checkpoint, to: &StateDatabase) -> Result<super::IncomingCheckpoint, StoreError> {
    let incoming = to.incoming()?;
    for announced in from.files() {
        let mut source = from.open_file(&announced.name)?;
        let mut target = incoming.file(announced)?;
        let mut buffer = [0; 1000];
        loop {
            let read = source.read(&mut buffer).unwrap();
            if read == 0 {
                break;
            }
            target.write(&buffer[..read])?;
        }
        target.finish()?;
    }
    Ok(incoming)
}

#[test]
fn an_installed_snapshot_replaces_everything_and_survives_a_restart() {
    let (sender_dir, receiver_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (sender, receiver) = (open(sender_dir.path()), open(receiver_dir.path()));
    put(&sender, Family::Tags, &[("t", "sent"), ("u", "sent")], 9);
    put(&receiver, Family::Tags, &[("t", "own"), ("v", "own")], 3);
    receiver.checkpoint().unwrap();
    let checkpoint = sender.checkpoint().unwrap();
    receiver.read(|before| {
        receiver.install(send(&checkpoint, &receiver).unwrap(), |_| Ok(())).unwrap();
        assert_eq!(
            before.get(Family::Tags, b"v").unwrap().unwrap(),
            "own",
            "an open reader must see the previous state"
        );
        assert_eq!(get(&receiver, Family::Tags, "v"), None);
    });
    let check = |state: &StateDatabase| {
        assert_eq!(get(state, Family::Tags, "t").unwrap(), "sent");
        assert_eq!(get(state, Family::Tags, "v"), None);
        assert_eq!(applied(state), Some(9));
        assert!(state.current_checkpoint().is_none(), "the checkpoint from before the snapshot must be dropped");
    };
    check(&receiver);
    put(&receiver, Family::Blobs, &[("b", "after")], 10);
    drop(receiver);
    let receiver = open(receiver_dir.path());
    assert_eq!(get(&receiver, Family::Blobs, "b").unwrap(), "after");
    assert_eq!(applied(&receiver), Some(10));
    let states = folders(receiver_dir.path(), "").into_iter().filter(|name| name.starts_with(FOLDER_PREFIX)).count();
    assert_eq!(states, 1, "the replaced state must be removed");
    assert!(
        folders(receiver_dir.path(), "checkpoints").is_empty() && folders(receiver_dir.path(), "incoming").is_empty()
    );
}

#[test]
fn tables_that_were_hashed_before_are_not_hashed_again() {
    let (sender_dir, receiver_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (sender, receiver) = (open(sender_dir.path()), open(receiver_dir.path()));
    put(&sender, Family::Tags, &[("t", "sent")], 9);
    let sent = sender.checkpoint().unwrap();
    let received = tables(sent.files());
    assert!(!received.is_empty());
    receiver.install(send(&sent, &receiver).unwrap(), |_| Ok(())).unwrap();
    assert_eq!(*receiver.live().hashed.lock(), received, "after an installation");
    let own = tables(receiver.checkpoint().unwrap().files());
    drop(receiver);
    assert_eq!(*open(receiver_dir.path()).live().hashed.lock(), own, "after a restart");
}

#[test]
fn database_counters_continue_after_an_installation() {
    let (sender_dir, receiver_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (sender, receiver) = (open(sender_dir.path()), open(receiver_dir.path()));
    let count = |ticker| receiver.layout.options.get_ticker_count(ticker);
    put(&sender, Family::Tags, &[("t", "sent")], 9);
    put(&receiver, Family::Tags, &[("t", "own")], 3);
    let written = count(Ticker::BytesWritten);
    assert!(written > 0);
    receiver.install(send(&sender.checkpoint().unwrap(), &receiver).unwrap(), |_| Ok(())).unwrap();
    assert!(count(Ticker::BytesWritten) >= written, "a counter must not decrease");
    assert_eq!(get(&receiver, Family::Tags, "t").unwrap(), "sent");
    assert!(count(Ticker::BlockCacheMiss) > 0, "the read must miss the block cache");
    put(&receiver, Family::Tags, &[("t", "new")], 10);
    assert!(count(Ticker::BytesWritten) > written);
}

#[test]
fn a_snapshot_file_that_differs_from_its_announcement_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let state = open(dir.path());
    let announced =
        |name: &str| CheckpointFile { name: name.to_owned(), size: 3, digest: portolan_oci::Digest::sha256_of(b"abc") };
    let incoming = state.incoming().unwrap();
    for (name, bytes) in [("short", &b"ab"[..]), ("long", b"abcd"), ("wrong", b"abd")] {
        let mut target = incoming.file(&announced(name)).unwrap();
        let result = target.write(bytes).and_then(|()| target.finish());
        assert!(matches!(result, Err(StoreError::Corrupt { .. })), "{name}: {result:?}");
    }
    for name in ["../x", "a/b", "", ".", "..", ".hidden"] {
        assert!(matches!(incoming.file(&announced(name)), Err(StoreError::BadName { .. })), "{name:?}");
    }
    drop(incoming);
    assert!(folders(dir.path(), "incoming").is_empty(), "an abandoned snapshot must be removed");
}

#[test]
fn a_snapshot_that_cannot_be_opened_leaves_the_state_unchanged() {
    let dir = tempfile::tempdir().unwrap();
    let state = open(dir.path());
    put(&state, Family::Tags, &[("t", "own")], 3);
    let incoming = state.incoming().unwrap();
    let text = b"MANIFEST-000005\n";
    let announced = CheckpointFile {
        name: "CURRENT".into(),
        size: text.len() as u64,
        digest: portolan_oci::Digest::sha256_of(text),
    };
    let mut target = incoming.file(&announced).unwrap();
    target.write(text).unwrap();
    target.finish().unwrap();
    assert!(state.install(incoming, |_| Ok(())).is_err());
    assert_eq!(get(&state, Family::Tags, "t").unwrap(), "own");
    drop(state);
    assert_eq!(applied(&open(dir.path())), Some(3));
}

/// Simulates crashes before the pointer names the new state.
#[test]
fn an_interrupted_installation_leaves_the_old_state() {
    let dir = tempfile::tempdir().unwrap();
    let state = open(dir.path());
    put(&state, Family::Tags, &[("t", "own")], 3);
    drop(state);
    let root = dir.path().join("state");
    // One snapshot was received but not installed. Another was moved into place, but the pointer does not name it.
    std::fs::create_dir(root.join("incoming/half")).unwrap();
    std::fs::create_dir(root.join(format!("{FOLDER_PREFIX}new"))).unwrap();
    std::fs::write(root.join(format!("{POINTER}.tmp")), "db-ne").unwrap();
    assert_eq!(applied(&open(dir.path())), Some(3));
    assert!(!root.join(format!("{FOLDER_PREFIX}new")).exists() && !root.join("incoming/half").exists());
}

/// An installation drops its own checkpoint last. If a crash prevents that, the next start must drop it, because it
/// ends before the beginning of the Raft log.
#[test]
fn the_checkpoint_of_a_replaced_state_is_dropped() {
    let (sender_dir, receiver_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (sender, receiver) = (open(sender_dir.path()), open(receiver_dir.path()));
    put(&sender, Family::Tags, &[("t", "sent")], 9);
    put(&receiver, Family::Tags, &[("t", "own")], 3);
    let own = receiver.checkpoint().unwrap();
    receiver.install(send(&sender.checkpoint().unwrap(), &receiver).unwrap(), |_| Ok(())).unwrap();
    // Simulates the crash: the files of the old checkpoint remain.
    std::mem::forget(own);
    drop(receiver);
    assert_eq!(folders(receiver_dir.path(), "checkpoints").len(), 1);
    let receiver = open(receiver_dir.path());
    assert_eq!(applied(&receiver), Some(9));
    assert!(receiver.current_checkpoint().is_none(), "the checkpoint of index 3 must be dropped");
    assert!(folders(receiver_dir.path(), "checkpoints").is_empty());
    let fresh = receiver.checkpoint().unwrap().id().to_owned();
    drop(receiver);
    assert_eq!(open(receiver_dir.path()).current_checkpoint().unwrap().id(), fresh);
}

#[test]
fn a_missing_or_damaged_pointer_means_corruption_and_no_first_start() {
    let dir = tempfile::tempdir().unwrap();
    put(&open(dir.path()), Family::Tags, &[("t", "own")], 3);
    let pointer = dir.path().join("state").join(POINTER);
    for damage in [Some("../elsewhere"), Some("db-../x"), Some(""), None] {
        match damage {
            Some(text) => std::fs::write(&pointer, text).unwrap(),
            None => std::fs::remove_file(&pointer).unwrap(),
        }
        let opened = StateDatabase::open(dir.path(), &StoreConfig::default());
        assert!(matches!(opened, Err(StoreError::Corrupt { .. })), "{damage:?}");
    }
}

#[test]
fn a_snapshot_that_fails_verification_leaves_the_state_unchanged() {
    let (sender_dir, receiver_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (sender, receiver) = (open(sender_dir.path()), open(receiver_dir.path()));
    put(&sender, Family::Tags, &[("t", "theirs")], 9);
    put(&receiver, Family::Tags, &[("t", "ours")], 3);
    let incoming = send(&sender.checkpoint().unwrap(), &receiver).unwrap();
    let verify = |markers: &std::collections::BTreeMap<String, Vec<u8>>| {
        assert_eq!(markers["applied"], 9_u64.to_be_bytes());
        Err("announced as 8".to_owned())
    };
    assert!(matches!(receiver.install(incoming, verify), Err(StoreError::Corrupt { .. })));
    assert_eq!(applied(&receiver), Some(3));
    drop(receiver);
    let receiver = open(receiver_dir.path());
    assert_eq!(get(&receiver, Family::Tags, "t").unwrap(), "ours");
    assert_eq!(folders(receiver_dir.path(), "").iter().filter(|name| name.starts_with(FOLDER_PREFIX)).count(), 1);
}

#[test]
fn an_empty_snapshot_folder_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let state = open(dir.path());
    put(&state, Family::Tags, &[("t", "ours")], 3);
    assert!(state.install(state.incoming().unwrap(), |_| Ok(())).is_err());
    assert_eq!(applied(&state), Some(3));
}

#[test]
fn the_newest_checkpoint_is_available_while_another_is_created() {
    let dir = tempfile::tempdir().unwrap();
    let state = open(dir.path());
    put(&state, Family::Tags, &[("t", "one")], 1);
    let checkpoint = state.checkpoint().unwrap();
    let _guard = state.replacing.lock();
    assert_eq!(state.current_checkpoint().unwrap().id(), checkpoint.id());
}

/// Flips a bit of these bytes, in the file of the live database that has them and this extension.
fn damage(dir: &Path, extension: &str, bytes: &[u8]) {
    let state = dir.join("state");
    let live = state.join(std::fs::read_to_string(state.join(POINTER)).unwrap());
    let paths = std::fs::read_dir(live).unwrap().map(|entry| entry.unwrap().path());
    let found = paths.filter(|path| path.extension().is_some_and(|actual| actual == extension)).find_map(|path| {
        let contents = std::fs::read(&path).unwrap();
        let at = contents.windows(bytes.len()).position(|window| window == bytes)?;
        Some((path, contents, at))
    });
    let (path, mut contents, at) = found.unwrap();
    contents[at] ^= 1;
    std::fs::write(path, contents).unwrap();
}

/// The Raft log still has the lost writes.
#[test]
fn a_damaged_write_ahead_log_leaves_an_earlier_state() {
    let dir = tempfile::tempdir().unwrap();
    let state = open(dir.path());
    let value = |moment: u64| format!("{moment:-^700}");
    for moment in 1..=200 {
        put(&state, Family::Tags, &[(&moment.to_string(), &value(moment)), ("newest", &moment.to_string())], moment);
    }
    drop(state);
    damage(dir.path(), "log", value(120).as_bytes());
    let state = open(dir.path());
    assert_eq!(applied(&state), Some(119));
    assert_eq!(get(&state, Family::Tags, "newest").unwrap(), "119");
    for moment in 1..=200 {
        assert_eq!(get(&state, Family::Tags, &moment.to_string()).is_some(), moment < 120, "{moment}");
    }
}

#[test]
fn reading_a_row_with_a_flipped_bit_fails() {
    let dir = tempfile::tempdir().unwrap();
    // More than a block, because a start reads the first block of each table.
    let long = "x".repeat(20_000);
    put(&open(dir.path()), Family::Tags, &[("a", &long), ("b", "some value"), ("c", "another")], 1);
    // A start writes the rows of the write-ahead log to tables.
    drop(open(dir.path()));
    damage(dir.path(), "sst", b"some value");
    let state = open(dir.path());
    state.read(|view| {
        assert!(view.get(Family::Tags, b"a").is_ok(), "the row is in an intact block");
        assert!(view.get(Family::Tags, b"b").is_err());
        assert!(view.multi_get(Family::Tags, &[b"b".to_vec(), b"c".to_vec()]).is_err());
        assert!(view.scan(Family::Tags, b"", None, 10).is_err());
    });
    assert!(state.latest().get(Family::Tags, b"c").is_err(), "the row is in the damaged block");
    assert!(state.hash(&["applied"], || true).is_err());
}
