//! A state in memory, for the tests of all crates.

use crate::family::Family;
use crate::view::{Row, RowWrite, View, ViewError, Writes};
use bytes::Bytes;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Bound;

/// All rows, sorted. Two states are equal if all their rows are equal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemoryState {
    families: BTreeMap<Family, BTreeMap<Vec<u8>, Bytes>>,
}

impl MemoryState {
    /// Creates a state without rows.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Applies the changes in order.
    pub fn write(&mut self, writes: &Writes) {
        for write in &writes.rows {
            match write {
                RowWrite::Put(family, key, value) => self.put(*family, key.clone(), value.clone()),
                RowWrite::Delete(family, key) => {
                    if let Some(rows) = self.families.get_mut(family) {
                        rows.remove(key);
                    }
                }
            }
        }
        self.families.retain(|_, rows| !rows.is_empty());
    }

    /// Sets a row without a command.
    pub fn put(&mut self, family: Family, key: Vec<u8>, value: Vec<u8>) {
        self.families.entry(family).or_default().insert(key, value.into());
    }

    /// Returns all rows of a family, in the order of their keys.
    pub fn rows(&self, family: Family) -> impl Iterator<Item = (&[u8], &Bytes)> {
        self.families.get(&family).into_iter().flatten().map(|(key, value)| (key.as_slice(), value))
    }
}

impl View for MemoryState {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, ViewError> {
        Ok(self.families.get(&family).and_then(|rows| rows.get(key)).cloned())
    }

    fn scan(&self, family: Family, prefix: &[u8], after: Option<&[u8]>, limit: usize) -> Result<Vec<Row>, ViewError> {
        let Some(rows) = self.families.get(&family) else {
            return Ok(Vec::new());
        };
        let from = match after {
            Some(after) if after >= prefix => Bound::Excluded(after),
            _ => Bound::Included(prefix),
        };
        Ok(rows
            .range::<[u8], _>((from, Bound::Unbounded))
            .take_while(|(key, _)| key.starts_with(prefix))
            .take(limit)
            .map(|(key, value)| (Bytes::copy_from_slice(key), value.clone()))
            .collect())
    }
}

/// Counts the reads of a state, so that a test can assert a cost.
pub struct CountingView<'a> {
    state: &'a MemoryState,
    rows: RefCell<BTreeMap<Family, usize>>,
    scans: Cell<usize>,
}

impl<'a> CountingView<'a> {
    #[must_use]
    pub fn new(state: &'a MemoryState) -> Self {
        Self { state, rows: RefCell::default(), scans: Cell::default() }
    }

    /// Number of rows that were read. A read that finds nothing counts as one.
    pub fn rows(&self) -> usize {
        self.rows.borrow().values().sum()
    }

    /// The same for one family.
    pub fn rows_of(&self, family: Family) -> usize {
        self.rows.borrow().get(&family).copied().unwrap_or(0)
    }

    pub fn scans(&self) -> usize {
        self.scans.get()
    }

    fn count(&self, family: Family, rows: usize) {
        *self.rows.borrow_mut().entry(family).or_default() += rows.max(1);
    }
}

impl View for CountingView<'_> {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, ViewError> {
        self.count(family, 1);
        self.state.get(family, key)
    }

    fn scan(&self, family: Family, prefix: &[u8], after: Option<&[u8]>, limit: usize) -> Result<Vec<Row>, ViewError> {
        let rows = self.state.scan(family, prefix, after, limit)?;
        self.count(family, rows.len());
        self.scans.set(self.scans.get() + 1);
        Ok(rows)
    }
}
