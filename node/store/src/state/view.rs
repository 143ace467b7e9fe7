//! Read access to the database for the state machine.

use bytes::Bytes;
use portolan_meta::family::Family;
use portolan_meta::view::{PolicyCache, Row, View, ViewError};
use rocksdb::{ColumnFamily, DB, Error, ReadOptions, Snapshot};

pub(super) fn column_family(db: &DB, family: Family) -> &ColumnFamily {
    db.cf_handle(family.name()).expect("every family is opened with the database")
}

/// Reads a snapshot of a database, or the newest rows if there is no snapshot.
pub(super) struct DatabaseReader<'a> {
    pub(super) db: &'a DB,
    pub(super) snapshot: Option<Snapshot<'a>>,
    pub(super) policies: Option<PolicyCache>,
}

impl DatabaseReader<'_> {
    fn options(&self) -> ReadOptions {
        let mut options = ReadOptions::default();
        if let Some(snapshot) = &self.snapshot {
            options.set_snapshot(snapshot);
        }
        options
    }
}

impl View for DatabaseReader<'_> {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, ViewError> {
        let value = self.db.get_cf_opt(column_family(self.db, family), key, &self.options());
        Ok(value.map_err(failed(family))?.map(Bytes::from))
    }

    fn multi_get(&self, family: Family, keys: &[Vec<u8>]) -> Result<Vec<Option<Bytes>>, ViewError> {
        let keys = keys.iter().map(Vec::as_slice);
        self.db
            .batched_multi_get_cf_opt(column_family(self.db, family), keys, false, &self.options())
            .into_iter()
            .map(|value| Ok(value.map_err(failed(family))?.map(|value| Bytes::copy_from_slice(&value))))
            .collect()
    }

    fn policy_cache(&self) -> PolicyCache {
        self.policies.clone().unwrap_or_default()
    }

    fn scan(&self, family: Family, prefix: &[u8], after: Option<&[u8]>, limit: usize) -> Result<Vec<Row>, ViewError> {
        let mut options = self.options();
        if let Some(end) = end_of(prefix) {
            options.set_iterate_upper_bound(end);
        }
        let mut iterator = self.db.raw_iterator_cf_opt(column_family(self.db, family), options);
        match after {
            Some(after) if after >= prefix => {
                iterator.seek(after);
                if iterator.key() == Some(after) {
                    iterator.next();
                }
            }
            _ => iterator.seek(prefix),
        }
        let mut rows = Vec::new();
        while rows.len() < limit
            && let Some((key, value)) = iterator.item()
        {
            rows.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
            // The next row may be in another block, or behind many deleted ones.
            if rows.len() < limit {
                iterator.next();
            }
        }
        iterator.status().map_err(failed(family))?;
        Ok(rows)
    }
}

fn failed(family: Family) -> impl Fn(Error) -> ViewError {
    move |source| ViewError::Read { family: family.name(), source: Box::new(source) }
}

/// Returns the first key after all keys with this prefix; `None` if no key can follow.
pub(super) fn end_of(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|&byte| byte != u8::MAX)?;
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    Some(end)
}
