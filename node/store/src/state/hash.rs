//! The hash of a whole state, which shows whether two nodes have the same state.

use super::view::column_family;
use crate::engine;
use crate::error::StoreError;
use portolan_meta::family::Family;
use portolan_oci::{Algorithm, Digest, Hasher};
use rocksdb::{DB, ReadOptions, Snapshot};
use std::collections::BTreeMap;

const DATABASE: &str = "state";
/// Bytes that are read ahead, because the state is read from its first to its last row.
const READAHEAD_BYTES: usize = 1 << 20;
/// Number of bytes between two calls of `should_continue`.
const CHECK_INTERVAL_BYTES: usize = 1 << 20;

/// Precedes each row.
const ROW: &[u8] = &[1];
/// Follows the last row of a column family.
const END: &[u8] = &[0];

/// The hash of a state at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DatabaseHash {
    /// SHA-256 over every column family in the order of [`Family::ALL`]: its name, then its rows in the order of their
    /// keys, each after a byte 1, then a byte 0. The length (eight bytes, big-endian) precedes each name, key and
    /// value.
    pub digest: Digest,
    /// Number of rows without the markers.
    pub rows: u64,
    /// The hashed markers with their values at that moment.
    pub markers: BTreeMap<String, Vec<u8>>,
}

/// Selects the markers in `sys` that are hashed.
pub(super) struct MarkerFilter<'a> {
    /// Prefix of the keys of markers.
    pub(super) prefix: &'a [u8],
    /// Markers that are the same on every node. All others belong to this node only.
    pub(super) markers: &'a [&'a str],
}

impl MarkerFilter<'_> {
    fn classify(&self, family: Family, key: &[u8]) -> RowKind {
        match key.strip_prefix(self.prefix) {
            Some(name) if family == Family::Sys => {
                let known = self.markers.iter().find(|marker| marker.as_bytes() == name);
                known.map_or(RowKind::Own, |name| RowKind::Marker((*name).to_owned()))
            }
            _ => RowKind::Replicated,
        }
    }
}

enum RowKind {
    Replicated,
    Marker(String),
    Own,
}

/// Hashes the rows of a snapshot; `None` once `should_continue` returns `false`. Needs memory for one row and the
/// read-ahead, and does not displace blocks that other readers have cached.
pub(super) fn hash(
    db: &DB,
    snapshot: &Snapshot<'_>,
    filter: &MarkerFilter<'_>,
    should_continue: impl Fn() -> bool,
) -> Result<Option<DatabaseHash>, StoreError> {
    let mut hasher = Hasher::new(Algorithm::Sha256);
    let mut markers = BTreeMap::new();
    let mut count = 0;
    let mut bytes_since_check = 0;
    for family in Family::ALL {
        update_with_length(&mut hasher, family.name().as_bytes());
        let mut options = ReadOptions::default();
        options.set_snapshot(snapshot);
        options.fill_cache(false);
        options.set_readahead_size(READAHEAD_BYTES);
        let mut rows = db.raw_iterator_cf_opt(column_family(db, family), options);
        rows.seek_to_first();
        while let Some((key, value)) = rows.item() {
            match filter.classify(family, key) {
                RowKind::Replicated => {
                    row(&mut hasher, key, value);
                    count += 1;
                }
                RowKind::Marker(name) => {
                    row(&mut hasher, key, value);
                    markers.insert(name, value.to_vec());
                }
                RowKind::Own => {}
            }
            bytes_since_check += key.len() + value.len();
            if bytes_since_check >= CHECK_INTERVAL_BYTES {
                bytes_since_check = 0;
                if !should_continue() {
                    return Ok(None);
                }
            }
            rows.next();
        }
        rows.status().map_err(engine::failed(DATABASE, "hashing"))?;
        hasher.update(END);
    }
    Ok(Some(DatabaseHash { digest: hasher.finish(), rows: count, markers }))
}

fn row(hasher: &mut Hasher, key: &[u8], value: &[u8]) {
    hasher.update(ROW);
    update_with_length(hasher, key);
    update_with_length(hasher, value);
}

/// The length before the bytes ensures that different lists of rows have different input.
fn update_with_length(hasher: &mut Hasher, bytes: &[u8]) {
    hasher.update(&(bytes.len() as u64).to_be_bytes());
    hasher.update(bytes);
}
