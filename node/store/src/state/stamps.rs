//! Stamps of reads. A stamp says whether the same read would return the same result again, without reading anything.
//!
//! The rows are hashed into groups. A reader notes the groups of all rows on which its result depends, also of missing
//! ones. A write notes its number in the groups of the rows that it changes. So a result is still valid if no group
//! that it depends on has a newer write than the reader saw. A write of an unrelated row in the same group costs a new
//! read.
//!
//! A write has three steps: it marks the groups, changes the database, and publishes its number. A reader has two: it
//! looks up the newest published number, and takes its snapshot.
//!
//! - A reader that saw the number of a write also sees its rows, so their marks do not count against its stamp.
//! - The marks of all other writes are newer than the stamp. They exist before anybody can see the new rows or hear of
//!   the write. So no reader returns to an older result, and none misses a write that was reported as applied.

use bytes::Bytes;
use portolan_meta::family::Family;
use portolan_meta::view::{PolicyCache, Row, View, ViewError};
use portolan_sabotage::Sabotage;
use std::cell::RefCell;
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};

/// Number of groups. A push changes some dozens of them.
const GROUPS: usize = 1 << 14;

/// Every write belongs to this group. Scans of a short prefix depend on it.
const ALL_ROWS: u32 = 0;

/// Length of the prefixes that have a group of their own. It distinguishes digests, with which the keys of a blob's
/// edges and locations begin.
const PREFIX_BYTES: usize = 32;

/// Says whether a result of [`super::StateDatabase::read_stamped`] is still valid; see [`super::StateDatabase::holds`].
#[derive(Clone, Debug)]
pub struct Stamp {
    /// Number of the newest write that the reader saw for certain.
    seen: u64,
    /// Groups on which the result depends.
    groups: Box<[u32]>,
}

/// The newest write of each group.
pub(super) struct RowStamps {
    /// Number of the newest write that readers can see.
    published: AtomicU64,
    /// Number of the newest write of each group, perhaps one that readers cannot see yet.
    changed: Box<[AtomicU64]>,
    /// Seeded, so that clients cannot choose names that share a group.
    hasher: RandomState,
}

impl RowStamps {
    pub(super) fn new() -> Self {
        let changed = (0..GROUPS).map(|_| AtomicU64::new(0)).collect();
        Self { published: AtomicU64::new(0), changed, hasher: RandomState::new() }
    }

    /// The number of the newest write that a snapshot contains if it is taken after this call.
    pub(super) fn newest(&self) -> u64 {
        self.published.load(Ordering::Acquire)
    }

    pub(super) fn holds(&self, stamp: &Stamp) -> bool {
        stamp.groups.iter().all(|group| self.changed[*group as usize].load(Ordering::Acquire) <= stamp.seen)
    }

    /// Begins a write. Allows one at a time.
    pub(super) fn begin(&self) -> StampedWrite<'_> {
        let write = StampedWrite { stamps: self, number: self.newest() + 1 };
        write.mark_group(ALL_ROWS);
        write
    }

    /// The group of a row, or of all rows whose keys begin with a prefix of [`PREFIX_BYTES`].
    fn group(&self, family: Family, key: &[u8]) -> u32 {
        let groups = GROUPS as u64 - 1;
        ALL_ROWS + 1 + (self.hasher.hash_one((family, key)) % groups) as u32
    }

    /// The group of all rows whose keys begin with `prefix`, and perhaps of further ones.
    fn group_of_scan(&self, family: Family, prefix: &[u8]) -> u32 {
        prefix.get(..PREFIX_BYTES).map_or(ALL_ROWS, |prefix| self.group(family, prefix))
    }
}

/// A write to the database. Mark all its rows before the database changes, and publish it afterwards.
pub(super) struct StampedWrite<'a> {
    stamps: &'a RowStamps,
    number: u64,
}

impl StampedWrite<'_> {
    /// Marks a row that changes or disappears.
    pub(super) fn mark(&self, family: Family, key: &[u8]) {
        // Sabotaged: results that depend on a tag remain valid when the tag moves.
        if family == Family::Tags && portolan_sabotage::is(Sabotage::ForgetKeptRows) {
            return;
        }
        self.mark_group(self.stamps.group(family, key));
        if key.len() > PREFIX_BYTES {
            self.mark_group(self.stamps.group_of_scan(family, key));
        }
    }

    /// Marks all rows.
    pub(super) fn mark_all(&self) {
        (0..GROUPS as u32).for_each(|group| self.mark_group(group));
    }

    /// Call this once readers see the new rows.
    pub(super) fn publish(self) {
        self.stamps.published.store(self.number, Ordering::Release);
    }

    fn mark_group(&self, group: u32) {
        self.stamps.changed[group as usize].store(self.number, Ordering::Release);
    }
}

/// Passes reads on, and notes the groups on which their results depend.
pub(super) struct StampingView<'a> {
    rows: &'a dyn View,
    stamps: &'a RowStamps,
    groups: RefCell<Vec<u32>>,
}

impl<'a> StampingView<'a> {
    pub(super) fn new(rows: &'a dyn View, stamps: &'a RowStamps) -> Self {
        Self { rows, stamps, groups: RefCell::default() }
    }

    /// `seen`: the result of [`RowStamps::newest`] before the snapshot was taken.
    pub(super) fn into_stamp(self, seen: u64) -> Stamp {
        let mut groups = self.groups.into_inner();
        groups.sort_unstable();
        groups.dedup();
        Stamp { seen, groups: groups.into() }
    }

    fn note(&self, group: u32) {
        self.groups.borrow_mut().push(group);
    }
}

impl View for StampingView<'_> {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, ViewError> {
        self.note(self.stamps.group(family, key));
        self.rows.get(family, key)
    }

    fn multi_get(&self, family: Family, keys: &[Vec<u8>]) -> Result<Vec<Option<Bytes>>, ViewError> {
        keys.iter().for_each(|key| self.note(self.stamps.group(family, key)));
        self.rows.multi_get(family, keys)
    }

    fn policy_cache(&self) -> PolicyCache {
        self.note(ALL_ROWS);
        self.rows.policy_cache()
    }

    fn scan(&self, family: Family, prefix: &[u8], after: Option<&[u8]>, limit: usize) -> Result<Vec<Row>, ViewError> {
        self.note(self.stamps.group_of_scan(family, prefix));
        self.rows.scan(family, prefix, after, limit)
    }
}
