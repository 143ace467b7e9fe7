//! A child process writes log entries, state and blobs, and prints each write that is reported as durable. The test
//! repeatedly kills it with SIGKILL and checks that all printed writes exist. A kill keeps the page cache, so this
//! finds wrong orders between processes and files, but no skipped syncs. The tests of the flusher cover those.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use crate::encryption::encrypted_with;
use parking_lot::Mutex;
use portolan_keyring::DataKey;
use portolan_meta::family::Family;
use portolan_meta::keyring::KeyringRow;
use portolan_meta::view::{RowWrite, Writes};
use portolan_oci::{Algorithm, Digest};
use portolan_store::{Blobs, DataDir, FolderIdentity, PartKind, RaftLog, StateDatabase, StoreConfig, StoreError};
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const FOLDER: &str = "PORTOLAN_STORE_KILL_FOLDER";
/// Least number of kills, and most if the child process writes less than [`MIN_ENTRIES`].
const ROUNDS: u64 = 12;
const MAX_ROUNDS: u64 = 200;
const MIN_ENTRIES: u64 = 100;
/// The child process switches the encryption after each blob, and converts that blob.
static ENCRYPTS: AtomicBool = AtomicBool::new(true);

fn config() -> StoreConfig {
    // Small buffers, so that kills also interrupt flushes, syncs and the deletion of files.
    StoreConfig {
        reserve_bytes: 0,
        raft_write_buffer_bytes: 64 << 10,
        state_write_buffer_bytes: 64 << 10,
        max_wal_bytes: 256 << 10,
        sync_every_bytes: 64 << 10,
        ..StoreConfig::default()
    }
}

/// The value that the state must have for an applied index.
fn value(index: u64) -> Vec<u8> {
    index.to_string().repeat(20).into_bytes()
}

fn blob(index: u64) -> Vec<u8> {
    index.to_le_bytes().repeat(20_000)
}

/// Not a test on its own: the child process of the test below runs this forever.
#[test]
fn child() {
    let Some(folder) = std::env::var_os(FOLDER) else { return };
    let dir = DataDir::lock(folder.as_ref()).unwrap();
    let log = RaftLog::open(dir.path(), &config()).unwrap();
    let state = StateDatabase::open(dir.path(), &config()).unwrap();
    let blobs = Blobs::open(dir.path(), &config()).unwrap();
    let keys = vec![DataKey::generate()];
    blobs.keyring().add(keys.clone()).unwrap();
    blobs.follow(move || {
        Some(if ENCRYPTS.load(Ordering::SeqCst) { encrypted_with(&keys) } else { KeyringRow::default() })
    });
    let last = log.last().unwrap().map_or(0, |(index, _)| index);
    let applied = applied(&state);
    (applied + 1..=last).for_each(|index| apply(&state, index));
    for index in last + 1..u64::MAX {
        let callback = Box::new(move |outcome: Result<(), StoreError>| {
            outcome.unwrap();
            report(&format!("log {index}"));
        });
        log.append(vec![(index, value(index))], callback).unwrap();
        apply(&state, index);
        if index % 20 == 0 {
            let id = format!("part-{index}");
            let mut part = blobs.parts(PartKind::Upload).create(&id, Algorithm::Sha256, b"").unwrap();
            part.append(&blob(index)).unwrap();
            part.sync().unwrap();
            report(&format!("part {index}"));
            let digest = Digest::sha256_of(&blob(index));
            let stored = part.seal(&digest).unwrap();
            report(&format!("blob {index} {}", stored.file.0));
            ENCRYPTS.fetch_not(Ordering::SeqCst);
            blobs.outdated_files(Some(&digest)).unwrap().iter().for_each(|file| blobs.convert(file, |_| true).unwrap());
        }
        if index % 150 == 0 {
            let checkpoint = state.checkpoint().unwrap();
            let covered = u64::from_be_bytes(checkpoint.marker("applied").unwrap().try_into().unwrap());
            log.purge_to(covered - 20, &covered.to_be_bytes()).unwrap();
        }
    }
}

/// Prints a line in one piece, so that a killed process does not leave half a line that looks complete.
fn report(line: &str) {
    static OUT: Mutex<()> = Mutex::new(());
    let _guard = OUT.lock();
    std::io::stdout().write_all(format!("\n@{line}\n").as_bytes()).unwrap();
    std::io::stdout().flush().unwrap();
}

fn apply(state: &StateDatabase, index: u64) {
    // Two column families, and a row that every index replaces, so that a torn batch becomes visible.
    let rows = vec![
        RowWrite::Put(Family::Tags, index.to_be_bytes().to_vec(), value(index)),
        RowWrite::Put(Family::Blobs, b"newest".to_vec(), value(index)),
    ];
    let writes = Writes { rows, ..Writes::default() };
    state.write(&writes, &[("applied", index.to_be_bytes().to_vec())]).unwrap();
}

fn applied(state: &StateDatabase) -> u64 {
    state.marker("applied").unwrap().map_or(0, |bytes| u64::from_be_bytes(bytes.as_ref().try_into().unwrap()))
}

/// Writes that were reported to the child process as durable.
#[derive(Default)]
struct Acked {
    log: u64,
    parts: BTreeSet<u64>,
    blobs: BTreeSet<(u64, u128)>,
}

fn run_and_kill(folder: &Path, after: Duration, acked: &mut Acked) {
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "kill::child", "--nocapture"])
        .env(FOLDER, folder)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let reader = std::thread::spawn(move || {
        lines.map_while(Result::ok).filter(|line| line.starts_with('@')).collect::<Vec<_>>()
    });
    std::thread::sleep(after);
    child.kill().unwrap();
    assert!(child.wait().unwrap().code().is_none(), "the child process ended before it was killed");
    for line in reader.join().unwrap() {
        let words: Vec<&str> = line[1..].split(' ').collect();
        let index = words[1].parse().unwrap();
        match words[0] {
            "log" => {
                assert!(index > acked.log, "{index} after {}", acked.log);
                acked.log = index;
            }
            "part" => assert!(acked.parts.insert(index)),
            _ => assert!(acked.blobs.insert((index, words[2].parse().unwrap()))),
        }
    }
}

fn check(folder: &Path, acked: &Acked) {
    let log = RaftLog::open(folder, &config()).unwrap();
    let last = log.last().unwrap().map_or(0, |(index, _)| index);
    assert!(last >= acked.log, "entry {} was acknowledged, but the log ends at {last}", acked.log);
    let purged =
        log.purge_marker().unwrap().map_or(0, |bytes| u64::from_be_bytes(bytes.as_ref().try_into().unwrap()) - 20);
    let entries = log.entries(0, u64::MAX, u64::MAX).unwrap();
    assert_eq!(entries.iter().map(|(index, _)| *index).collect::<Vec<_>>(), (purged + 1..=last).collect::<Vec<_>>());
    assert!(entries.iter().all(|(index, bytes)| *bytes == value(*index)));

    let state = StateDatabase::open(folder, &config()).unwrap();
    let applied = applied(&state);
    assert!((purged..=last).contains(&applied), "applied {applied} of {purged}..={last}");
    state.read(|view| {
        let newest = view.get(Family::Blobs, b"newest").unwrap();
        assert_eq!(newest, (applied > 0).then(|| value(applied).into()), "the batch of {applied} is torn");
        let rows = view.scan(Family::Tags, b"", None, usize::MAX).unwrap();
        let expected: Vec<_> = (1..=applied).map(|index| index.to_be_bytes().to_vec()).collect();
        assert_eq!(rows.into_iter().map(|(key, _)| key.to_vec()).collect::<Vec<_>>(), expected, "not a prefix");
    });

    let blobs = Blobs::open(folder, &config()).unwrap();
    for (index, file) in &acked.blobs {
        let digest = Digest::sha256_of(&blob(*index));
        let files = blobs.files_of(&digest).unwrap();
        assert!(files.iter().any(|found| found.0 == *file), "blob {index} was sealed, but is missing");
        files.into_iter().for_each(|file| blobs.verify_whole(&digest, file).unwrap());
    }
    for info in blobs.parts(PartKind::Upload).list().unwrap() {
        let index: u64 = info.id.strip_prefix("part-").unwrap().parse().unwrap();
        let part = blobs.parts(PartKind::Upload).open(&info.id).unwrap();
        let content = blob(index);
        assert!(
            !acked.parts.contains(&index) || part.len() == content.len() as u64,
            "part {index} was synced, but is truncated"
        );
        let readable = part.reader().read_at(0, content.len()).unwrap();
        assert_eq!(readable, content[..usize::try_from(part.len()).unwrap()]);
        part.discard().unwrap();
    }
}

#[test]
fn acknowledged_writes_survive_every_kill() {
    let folder = tempfile::tempdir().unwrap();
    let mut acked = Acked::default();
    let mut round = 0;
    // On a busy machine, a round may end before the child process has opened the databases.
    while round < ROUNDS || acked.log < MIN_ENTRIES {
        assert!(round < MAX_ROUNDS, "the child process wrote only {} entries in {round} rounds", acked.log);
        // From before the databases are open until well into their flushes.
        run_and_kill(folder.path(), Duration::from_millis(20 + round * 53 % 400), &mut acked);
        check(folder.path(), &acked);
        round += 1;
    }
    eprintln!("{} entries, {} parts, {} blobs over {round} kills", acked.log, acked.parts.len(), acked.blobs.len());
}

#[test]
fn only_one_process_can_lock_a_data_folder() {
    let folder = tempfile::tempdir().unwrap();
    let first = DataDir::lock(folder.path()).unwrap();
    assert!(!first.holds_metadata());
    assert!(matches!(DataDir::lock(folder.path()), Err(StoreError::Locked { .. })));
    drop(RaftLog::open(first.path(), &config()).unwrap());
    assert!(first.holds_metadata());
    drop(first);
    assert!(DataDir::lock(folder.path()).is_ok());
    assert_eq!(FolderIdentity::load(folder.path()).unwrap(), None);
}
