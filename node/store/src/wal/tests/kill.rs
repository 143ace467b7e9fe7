//! A killed process loses no writes, so the logs that it leaves must be neither truncated nor refused.

use super::{contents, family, layout_of, logs, mark};
use crate::engine::{self, DatabaseLayout};
use crate::wal::{self, gaps, logs_in};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rocksdb::{DB, IteratorMode};
use std::io::{BufRead, BufReader, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

const FOLDER: &str = "PORTOLAN_STORE_WAL_FOLDER";
const FAMILIES: [&str; 3] = ["rows", "others", "rare"];
const ROUNDS: u64 = 16;

/// Small enough for a log to end every few hundred rows: because a buffer is full, or because of the limit for all
/// logs.
fn small() -> DatabaseLayout {
    let mut layout = layout_of(FAMILIES.map(|name| family(name, 48 << 10)).into());
    layout.options.set_max_total_wal_size(192 << 10);
    layout
}

fn family_of(row: u64) -> &'static str {
    FAMILIES[if row.is_multiple_of(97) { 2 } else { usize::from(row.is_multiple_of(5)) }]
}

/// Returns the number of rows. Each must be in its column family, and have all earlier ones before it.
fn rows(db: &DB) -> u64 {
    let keys_of = |name| {
        let keys = db.iterator_cf(db.cf_handle(name).unwrap(), IteratorMode::Start).map(|row| row.unwrap().0);
        keys.map(|key| u64::from_be_bytes(key.as_ref().try_into().unwrap())).collect::<Vec<_>>()
    };
    let found = FAMILIES.map(keys_of);
    let count = found.iter().map(Vec::len).sum::<usize>() as u64;
    for (name, keys) in FAMILIES.iter().zip(&found) {
        let expected: Vec<_> = (0..count).filter(|row| family_of(*row) == *name).collect();
        assert_eq!(*keys, expected, "the rows of {name} among {count}");
    }
    count
}

/// Not a test on its own: the child process of the test below runs this forever.
#[test]
fn child() {
    let Some(folder) = std::env::var_os(FOLDER) else { return };
    report("opening");
    let db = engine::open(folder.as_ref(), &small()).unwrap();
    let first = rows(&db);
    let mut rng = StdRng::seed_from_u64(first);
    for row in first..u64::MAX {
        super::write(&db, family_of(row), row..row + 1);
        report(&row.to_string());
        if rng.random_ratio(1, 20) {
            mark(&db);
        }
        if rng.random_ratio(1, 150) {
            db.flush_cf(db.cf_handle(FAMILIES[rng.random_range(0..3)]).unwrap()).unwrap();
        }
    }
}

fn report(message: &str) {
    std::io::stdout().write_all(format!("\n@{message}\n").as_bytes()).unwrap();
    std::io::stdout().flush().unwrap();
}

/// Runs a child process, and kills it `after` it has written `written` rows. Returns the number of rows that it
/// reported.
fn run_and_kill(folder: &Path, written: u64, after: Duration) -> Option<u64> {
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "wal::tests::kill::child", "--nocapture"])
        .env(FOLDER, folder)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines().map_while(Result::ok);
    let mut reported = lines.filter_map(|line| line.strip_prefix('@').map(str::to_owned));
    assert_eq!(reported.next().as_deref(), Some("opening"));
    let mut last = None;
    for _ in 0..written {
        last = reported.next();
    }
    // The time of the kill is random, so this sleep waits for no event.
    std::thread::sleep(after);
    child.kill().unwrap();
    assert!(child.wait().unwrap().code().is_none(), "the child process ended before it was killed");
    reported.last().or(last).map(|row| row.parse::<u64>().unwrap() + 1)
}

#[test]
fn logs_of_a_killed_process_are_replayed_completely() {
    let seed = rand::rng().random();
    eprintln!("seed {seed}");
    let mut rng = StdRng::seed_from_u64(seed);
    let folder = tempfile::tempdir().unwrap();
    let (mut expected, mut with_several_logs, mut with_gaps) = (0, 0, 0);
    for round in 0..ROUNDS {
        // Some processes are killed while they replay the logs of the previous one.
        let written = if round % 4 == 3 { 0 } else { rng.random_range(1..800) };
        let reported = run_and_kill(folder.path(), written, Duration::from_micros(rng.random_range(0..20_000)));
        let logs_before = contents(folder.path());
        with_several_logs += u64::from(logs_before.len() > 1);
        with_gaps += u64::from(!gaps(&logs_in(folder.path()).unwrap()).is_empty());
        // A kill can only cut the last record short.
        wal::recover(folder.path(), "raft", |logs| engine::replay(folder.path(), logs, "raft")).unwrap();
        let last = logs_before.len().saturating_sub(1);
        assert_eq!(logs(folder.path()).len(), logs_before.len());
        assert_eq!(contents(folder.path()).into_iter().take(last).collect::<Vec<_>>(), logs_before[..last]);
        if round % 3 == 0 {
            expected = expected.max(reported.unwrap_or(0));
            continue;
        }
        let found = rows(&engine::open(folder.path(), &small()).unwrap());
        expected = expected.max(reported.unwrap_or(0));
        assert!(found >= expected, "{found} of {expected} rows in round {round}");
    }
    eprintln!("{expected} rows; several logs after {with_several_logs} kills of {ROUNDS}, gaps after {with_gaps}");
    assert!(with_several_logs > 0, "no kill left more than one log");
}
