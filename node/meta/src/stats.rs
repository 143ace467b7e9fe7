//! Counts of pulls and pushes, and stored sizes. A day is a number of days since the Unix epoch, in UTC. It comes first
//! in the keys, so the rows that expire next are the first ones.
//!
//! ```text
//! sys   "meta.stats.day" day:8 repo:8          CountsRow
//!       "meta.stats.tag" day:8 repo:8 tag      CountsRow, a part of the row above
//!       "meta.stats.month" day:8 repo:8        CountsRow of the expired days of the month that begins on this day
//!       "meta.stats.batch" node:8              incarnation and number of the last CountBatch
//!       "meta.stats.size" kind:1 name          SizeHistory
//! ```

mod rows;

pub use rows::{CountBatch, CountsKey, CountsRow, SizeHistory, SizeKind, StatsCommand, UseCounts};

use crate::codec::{corrupt, decode};
use crate::family::Family;
use crate::id::{NodeId, RepoId};
use crate::key::split_number;
use crate::view::{View, ViewError};

pub const DAYS: &[u8] = b"meta.stats.day";
pub const TAGS: &[u8] = b"meta.stats.tag";
pub const MONTHS: &[u8] = b"meta.stats.month";
const SIZES: &[u8] = b"meta.stats.size";
pub const BATCHES: &[u8] = b"meta.stats.batch";
pub const KEPT_DAYS: u64 = 90;
/// Maximum number of counts or sizes in one command.
pub const STATS_PER_COMMAND: usize = 256;

pub fn add(total: &mut UseCounts, counts: &UseCounts) {
    total.iter_mut().zip(counts).for_each(|(total, count)| *total = total.saturating_add(*count));
}

pub fn counts_key(table: &[u8], day: u64, repo: RepoId, tag: &str) -> Vec<u8> {
    [table, &day.to_be_bytes(), &repo.0.to_be_bytes(), tag.as_bytes()].concat()
}

/// Reverses [`counts_key`].
pub fn split_counts_key<'k>(table: &[u8], key: &'k [u8]) -> Result<(u64, RepoId, &'k [u8]), ViewError> {
    let parts = key.strip_prefix(table).and_then(split_number).and_then(|(day, rest)| Some((day, split_number(rest)?)));
    let (day, (repo, tag)) = parts.ok_or_else(|| corrupt(Family::Sys, key, "the key lacks a day or a repository"))?;
    Ok((day, RepoId(repo), tag))
}

pub fn batch_key(node: NodeId) -> Vec<u8> {
    [BATCHES, &node.0.to_be_bytes()].concat()
}

pub fn size_key(kind: SizeKind, name: &str) -> Vec<u8> {
    [SIZES, &[kind as u8], name.as_bytes()].concat()
}

/// Returns the first day of the month of a day. Years begin in March here, so that a leap day is the last one.
pub const fn month_of(day: u64) -> u64 {
    let of_era = (day + 719_468) % 146_097;
    let year = (of_era - of_era / 1_460 + of_era / 36_524 - of_era / 146_096) / 365;
    let of_year = of_era - (365 * year + year / 4 - year / 100);
    day - (5 * of_year + 2) % 153 / 5
}

/// Returns the first expired rows of each table. A month stays for 24 months after its last day has expired.
pub fn expired(view: &dyn View, today: u64) -> Result<Vec<(Vec<u8>, CountsRow)>, ViewError> {
    let mut rows = Vec::new();
    for (table, days) in [(DAYS, KEPT_DAYS), (TAGS, KEPT_DAYS), (MONTHS, 30 + KEPT_DAYS + 731)] {
        for (key, value) in view.scan(Family::Sys, table, None, STATS_PER_COMMAND)? {
            if split_counts_key(table, &key)?.0 + days <= today {
                rows.push((key.to_vec(), decode(Family::Sys, &key, &value)?));
            }
        }
    }
    Ok(rows)
}
