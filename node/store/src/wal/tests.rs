#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod kill;

use super::{BLOCK, FULL, HEADER, LAST, REPLAY_FOLDER, gaps, logs_in, record, sync_mark};
use crate::config::StoreConfig;
use crate::engine::{self, DatabaseLayout, FamilySpec};
use crate::error::StoreError;
use rocksdb::{ColumnFamilyDescriptor, DB, IteratorMode, Options, WriteBatch};
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// Results in records of 1 KiB, so that each block begins with one. A skipped block then leaves a hole.
const VALUE_BYTES: usize = 1024 - 32;

fn layout() -> DatabaseLayout {
    layout_of(["rows", "others"].map(|name| family(name, 8 << 20)).into())
}

fn layout_of(families: Vec<FamilySpec>) -> DatabaseLayout {
    let options = engine::options(&StoreConfig::default());
    DatabaseLayout { name: "raft", options, cache_bytes: 1 << 20, write_buffers_bytes: None, families }
}

fn family(name: &'static str, write_buffer_bytes: u64) -> FamilySpec {
    FamilySpec { name, write_buffer_bytes, compress: false, bloom: false, compacts_deletions: false }
}

fn open(folder: &Path) -> Result<DB, StoreError> {
    engine::open(folder, &layout())
}

fn write(db: &DB, family: &str, rows: Range<u64>) {
    for row in rows {
        db.put_cf(db.cf_handle(family).unwrap(), row.to_be_bytes(), [b'x'; VALUE_BYTES]).unwrap();
    }
}

fn mark(db: &DB) {
    db.flush_wal(true).unwrap();
    db.write(sync_mark(db.latest_sequence_number())).unwrap();
}

/// Returns the number of rows. They must be the first ones, without a hole.
fn rows(db: &DB) -> u64 {
    let keys = db.iterator_cf(db.cf_handle("rows").unwrap(), IteratorMode::Start).map(|row| row.unwrap().0);
    let keys: Vec<_> = keys.map(|key| u64::from_be_bytes(key.as_ref().try_into().unwrap())).collect();
    assert_eq!(keys, (0..keys.len() as u64).collect::<Vec<_>>(), "a hole");
    keys.len() as u64
}

fn logs(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let mut logs: Vec<_> = paths.filter(|path| path.extension().is_some_and(|extension| extension == "log")).collect();
    logs.sort();
    logs
}

/// Returns the positions of the records in a log.
fn records(log: &[u8]) -> Vec<Range<usize>> {
    let mut found = Vec::new();
    for (number, block) in log.chunks(BLOCK).enumerate() {
        let mut at = 0;
        while let Some((_, payload)) = record(block, at) {
            let end = at + HEADER + payload.len();
            found.push(number * BLOCK + at..number * BLOCK + end);
            at = end;
        }
    }
    found
}

/// Creates a database with `before` rows, a mark, and `unmarked` rows that no mark covers.
fn database_with(before: u64, unmarked: u64) -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    let db = open(folder.path()).unwrap();
    write(&db, "rows", 0..before);
    if before > 0 {
        mark(&db);
    }
    write(&db, "rows", before..before + unmarked);
    folder
}

/// A way in which a disk damages the bytes of a record.
type Corruption = fn(&mut [u8]);
const CORRUPTIONS: [(&str, Corruption); 6] = [
    ("a bit of the payload", |bytes| bytes[HEADER + 20] ^= 1),
    ("a bit of the checksum", |bytes| bytes[1] ^= 0x10),
    ("a length beyond the block", |bytes| bytes[5] ^= 0x80),
    ("the kind of a recycled log", |bytes| bytes[6] ^= 4),
    ("a zeroed header", |bytes| bytes[..HEADER].fill(0)),
    ("a zeroed record", |bytes| bytes.fill(0)),
];

fn corrupt(log: &Path, at: &Range<usize>, corruption: Corruption) {
    let mut bytes = fs::read(log).unwrap();
    corruption(&mut bytes[at.clone()]);
    fs::write(log, bytes).unwrap();
}

fn is_refused(folder: &Path) -> bool {
    // Twice, because a refused start must not change the logs.
    (0..2).all(|_| match open(folder) {
        Err(StoreError::Corrupt { what, .. }) => what == "the raft database",
        Err(other) => panic!("{other}"),
        Ok(_) => false,
    })
}

#[test]
fn damage_in_the_synced_part_of_a_log_is_refused() {
    let folder = database_with(100, 0);
    let log = logs(folder.path()).remove(0);
    let intact = fs::read(&log).unwrap();
    let records = records(&intact);
    assert_eq!(records.len(), 101, "the log must have one record per row and the sync mark");
    for (case, corruption) in CORRUPTIONS {
        for row in [0, 1, 31, 32, 50, 98, 99] {
            fs::write(&log, &intact).unwrap();
            corrupt(&log, &records[row], corruption);
            assert!(is_refused(folder.path()), "{case} of row {row}");
        }
    }
    fs::write(&log, &intact).unwrap();
    assert_eq!(rows(&open(folder.path()).unwrap()), 100);
}

#[test]
fn a_log_that_a_crash_truncated_is_replayed_up_to_its_end() {
    let template = database_with(70, 0);
    let intact = fs::read(logs(template.path()).remove(0)).unwrap();
    for cut in (0..intact.len()).step_by(2_503).chain([BLOCK - 1, BLOCK, BLOCK + 1, BLOCK + HEADER]) {
        let folder = database_with(70, 0);
        fs::write(logs(folder.path()).remove(0), &intact[..cut]).unwrap();
        let remaining = rows(&open(folder.path()).unwrap());
        assert_eq!(remaining, cut as u64 / 1024, "cut at {cut}");
    }
}

/// The pages of unsynced writes reach a disk in any order.
#[test]
fn a_torn_unsynced_record_ends_the_replay_without_a_hole() {
    for (case, corruption) in CORRUPTIONS {
        for torn in [41, 42, 63, 64, 65, 70, 99, 101] {
            let folder = database_with(40, 60);
            let log = logs(folder.path()).remove(0);
            let bytes = fs::read(&log).unwrap();
            let records = records(&bytes);
            corrupt(&log, &records[torn], corruption);
            let before = records[..torn].iter().filter(|at| matches!(bytes[at.start + 6], FULL | LAST)).count() as u64;
            let db = open(folder.path()).unwrap_or_else(|error| panic!("{case} of record {torn}: {error}"));
            // One of the records is the mark.
            assert_eq!(rows(&db), before - 1, "{case} of record {torn}");
        }
    }
}

#[test]
fn a_log_without_marks_ends_at_its_first_damage() {
    for (case, corruption) in CORRUPTIONS {
        for row in [0, 31, 32, 33, 99] {
            let folder = database_with(0, 100);
            let log = logs(folder.path()).remove(0);
            corrupt(&log, &records(&fs::read(&log).unwrap())[row], corruption);
            assert_eq!(rows(&open(folder.path()).unwrap()), row as u64, "{case} of row {row}");
        }
    }
}

/// The mark in the second log covers the whole first one, so damage at the end of the first one is no torn write.
#[test]
fn damage_at_the_end_of_an_older_log_is_refused() {
    for (case, corruption) in CORRUPTIONS {
        let folder = tempfile::tempdir().unwrap();
        let db = open(folder.path()).unwrap();
        write(&db, "others", 0..1);
        write(&db, "rows", 0..40);
        db.flush_wal(true).unwrap();
        // Begins a second log. The first one stays, because it has unflushed rows.
        db.flush_cf(db.cf_handle("others").unwrap()).unwrap();
        write(&db, "rows", 40..50);
        mark(&db);
        drop(db);
        let logs = logs(folder.path());
        assert_eq!(logs.len(), 2);
        let last = records(&fs::read(&logs[0]).unwrap()).pop().unwrap();
        corrupt(&logs[0], &last, corruption);
        assert!(is_refused(folder.path()), "{case}");
    }
}

#[test]
fn a_mark_in_a_later_log_covers_earlier_logs() {
    for (synced, refused) in [(40, true), (39, false)] {
        let folder = database_with(0, 40);
        let log = logs(folder.path()).remove(0);
        let last = records(&fs::read(&log).unwrap()).pop().unwrap();
        corrupt(&log, &last, |bytes| bytes[HEADER + 20] ^= 1);
        fs::write(folder.path().join("000900.log"), log_with_one_batch(&sync_mark(synced), 41)).unwrap();
        let before = contents(folder.path());
        assert_eq!(is_refused(folder.path()), refused, "the mark claims {synced} synced writes");
        assert!(!refused || contents(folder.path()) == before, "a refused start must not change the files");
    }
}

/// A log with a single record.
fn log_with_one_batch(batch: &WriteBatch, sequence: u64) -> Vec<u8> {
    let payload = [&sequence.to_le_bytes(), &batch.data()[8..]].concat();
    let sum = crc32c::crc32c(&[&[FULL], payload.as_slice()].concat());
    let masked = sum.rotate_right(15).wrapping_add(0xa282_ead8);
    let length = u16::try_from(payload.len()).unwrap();
    [&masked.to_le_bytes()[..], &length.to_le_bytes(), &[FULL], &payload].concat()
}

/// A start does not read the data blocks of tables, so damage there appears on the first read.
#[test]
fn reading_a_damaged_block_of_a_table_fails() {
    let folder = database_with(100, 0);
    // A start writes the rows of the log to tables.
    drop(open(folder.path()).unwrap());
    let names = fs::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap().path());
    let table = names.into_iter().find(|path| path.extension().is_some_and(|extension| extension == "sst")).unwrap();
    let intact = fs::read(&table).unwrap();
    let mut bytes = intact.clone();
    bytes[intact.len() / 2] ^= 1;
    fs::write(&table, &bytes).unwrap();
    let db = open(folder.path()).unwrap();
    let family = db.cf_handle("rows").unwrap();
    let failed = engine::failed("raft", "reading");
    let corrupt = |error| matches!(failed(error), StoreError::Corrupt { .. });
    assert!((0..100_u64).any(|row| db.get_cf(family, row.to_be_bytes()).is_err_and(corrupt)));
    assert!(db.iterator_cf(family, IteratorMode::Start).any(|row| row.is_err_and(corrupt)));
    drop(db);
    fs::write(&table, &intact[..intact.len() - 1]).unwrap();
    assert!(is_refused(folder.path()), "a truncated table must be refused");
}

/// Creates a database with rows in two logs, because nothing was flushed before the second one began. Returns the
/// number of rows in the first log as well.
fn database_with_two_logs() -> (tempfile::TempDir, u64) {
    let folder = tempfile::tempdir().unwrap();
    drop(open(folder.path()).unwrap());
    let mut row = 0;
    let db = with_lazy_flushes(folder.path());
    while logs(folder.path()).len() < 2 {
        write(&db, "rows", row..row + 1);
        row += 1;
        if row == 31 {
            // The last record of the first block leaves less space than a header.
            let value = [b'x'; VALUE_BYTES - 3];
            db.put_cf(db.cf_handle("rows").unwrap(), row.to_be_bytes(), value).unwrap();
            row += 1;
        }
    }
    write(&db, "rows", row..row + 10);
    // The row that found the write buffer full is the first one of the second log.
    (folder, row - 1)
}

/// Keeps two full write buffers in memory, and with them their logs.
fn with_lazy_flushes(folder: &Path) -> DB {
    let mut options = Options::default();
    options.set_write_buffer_size(64 << 10);
    options.set_max_write_buffer_number(4);
    options.set_min_write_buffer_number_to_merge(3);
    let families = ["default", "rows", "others"].map(|name| ColumnFamilyDescriptor::new(name, options.clone()));
    DB::open_cf_descriptors(&layout().options, folder, families).unwrap()
}

fn contents(folder: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    logs(folder).into_iter().map(|log| (log.clone(), fs::read(log).unwrap())).collect()
}

/// Removes the last records of a log, as a power loss does with unsynced ones.
fn shorten(log: &Path, lost: usize) {
    let content = fs::read(log).unwrap();
    let records = records(&content);
    fs::write(log, &content[..records[records.len() - lost - 1].end]).unwrap();
}

#[test]
fn rows_after_a_hole_between_two_logs_are_discarded() {
    for remaining in [1, 31, 32, 33, 45] {
        let (folder, first_rows) = database_with_two_logs();
        let log = logs(folder.path()).remove(0);
        shorten(&log, usize::try_from(first_rows - remaining).unwrap());
        let ends_its_block = fs::metadata(&log).unwrap().len() % BLOCK as u64 == BLOCK as u64 - 3;
        assert_eq!(ends_its_block, remaining == 32);
        assert_eq!(rows(&open(folder.path()).unwrap()), remaining);
        // The result must remain the same after further writes.
        write(&open(folder.path()).unwrap(), "rows", remaining..first_rows);
        assert_eq!(rows(&open(folder.path()).unwrap()), first_rows);
    }
}

#[test]
fn logs_are_ordered_by_number_and_not_by_name() {
    let (folder, first_rows) = database_with_two_logs();
    let logs = logs(folder.path());
    fs::rename(&logs[0], folder.path().join("999999.log")).unwrap();
    fs::rename(&logs[1], folder.path().join("1000000.log")).unwrap();
    shorten(&folder.path().join("999999.log"), 3);
    assert_eq!(rows(&open(folder.path()).unwrap()), first_rows - 3);
}

#[test]
fn a_hole_between_synced_logs_is_refused_without_changing_them() {
    for (lost, refused) in [(4, false), (5, true)] {
        let (folder, first_rows) = database_with_two_logs();
        let logs = logs(folder.path());
        // This mark covers all but the last four rows of the first log.
        let mark = log_with_one_batch(&sync_mark(first_rows - 4), first_rows + 12);
        fs::write(&logs[1], [fs::read(&logs[1]).unwrap(), mark].concat()).unwrap();
        shorten(&logs[0], lost);
        let before = contents(folder.path());
        assert_eq!(is_refused(folder.path()), refused, "{lost} rows are lost");
        if refused {
            assert_eq!(contents(folder.path()), before);
            assert!(!folder.path().join(REPLAY_FOLDER).exists());
        }
    }
}

/// A log whose rows are in tables may outlive later ones, because logs are deleted in any order.
#[test]
fn a_gap_after_an_obsolete_log_is_no_hole() {
    let folder = database_with(0, 40);
    let saved = contents(folder.path());
    let db = open(folder.path()).unwrap();
    write(&db, "rows", 40..60);
    for family in ["rows", "others"] {
        db.flush_cf(db.cf_handle(family).unwrap()).unwrap();
    }
    write(&db, "rows", 60..70);
    mark(&db);
    drop(db);
    assert_eq!(logs(folder.path()).len(), 1);
    let [(path, bytes)] = saved.as_slice() else { panic!("{} logs", saved.len()) };
    fs::write(path, bytes).unwrap();
    let found = logs_in(folder.path()).unwrap();
    assert_eq!(gaps(&found), [(0, 61)]);
    let before = contents(folder.path());
    super::recover(folder.path(), "raft", |logs| engine::replay(folder.path(), logs, "raft")).unwrap();
    assert_eq!(contents(folder.path()), before);
    assert_eq!(rows(&open(folder.path()).unwrap()), 70);
}

/// RocksDB takes a damaged length for the end.
#[test]
fn a_manifest_is_refused_only_if_valid_records_follow_the_damage() {
    let folder = tempfile::tempdir().unwrap();
    let db = open(folder.path()).unwrap();
    for row in 0..4 {
        write(&db, "rows", row..row + 1);
        db.flush_cf(db.cf_handle("rows").unwrap()).unwrap();
    }
    mark(&db);
    drop(db);
    let name = fs::read_to_string(folder.path().join("CURRENT")).unwrap();
    let manifest = folder.path().join(name.trim());
    let intact = fs::read(&manifest).unwrap();
    let records = records(&intact);
    assert!(records.len() > 4, "{}", records.len());
    for (case, corruption) in CORRUPTIONS {
        for at in records[..records.len() - 1].iter().filter(|at| at.len() > HEADER + 20) {
            fs::write(&manifest, &intact).unwrap();
            corrupt(&manifest, at, corruption);
            assert!(is_refused(folder.path()), "{case} of the record at {}", at.start);
        }
    }
    // A crash may cut the last record short.
    let last = records.last().unwrap();
    fs::write(&manifest, &intact[..last.end - 1]).unwrap();
    let path = folder.path();
    assert!(super::check_manifest(path).unwrap().is_none());
    fs::write(&manifest, &intact).unwrap();
    assert_eq!(rows(&open(path).unwrap()), 4);
}
