//! The interface between the state machine and the store that holds the state.

use crate::family::Family;
use crate::policy_table::Policies;
use bytes::Bytes;
use std::sync::{Arc, OnceLock};

/// An error below the state machine. The node has to stop, because it cannot apply the next entries.
#[derive(Debug, thiserror::Error)]
pub enum ViewError {
    /// The store cannot read.
    #[error("cannot read column family {family}: {source}")]
    Read {
        /// Column family of the read.
        family: &'static str,
        /// Error of the store.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// A row is invalid.
    #[error("invalid row in column family {family}, key {key}: {reason}")]
    Corrupt {
        /// Column family of the row.
        family: &'static str,
        /// Key of the row, in hex.
        key: String,
        /// Why the row is invalid.
        reason: String,
    },
}

/// A key and its value.
pub type Row = (Bytes, Bytes);

/// The decoded policies, once a reader has needed them. Each push reads the topology, which has up to thousands.
pub type PolicyCache = Arc<OnceLock<Policies>>;

/// A consistent view of the state.
pub trait View {
    /// Returns the value of a key.
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, ViewError>;

    /// Returns the values of several keys of one family, in the order of the keys. Stores override this with one
    /// batched read.
    fn multi_get(&self, family: Family, keys: &[Vec<u8>]) -> Result<Vec<Option<Bytes>>, ViewError> {
        keys.iter().map(|key| self.get(family, key)).collect()
    }

    /// Returns at most `limit` rows whose keys start with `prefix`, in key order. The first one has the lowest key
    /// greater than `after`, a whole key. `None` starts at the beginning of the prefix.
    fn scan(&self, family: Family, prefix: &[u8], after: Option<&[u8]>, limit: usize) -> Result<Vec<Row>, ViewError>;

    /// Returns a cache that only views with equal policies share.
    fn policy_cache(&self) -> PolicyCache {
        PolicyCache::default()
    }
}

/// A change of one row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RowWrite {
    /// Sets a row.
    Put(Family, Vec<u8>, Vec<u8>),
    /// Removes a row. A missing row is no error.
    Delete(Family, Vec<u8>),
}

/// The changes of one apply, in order. A later write of a row replaces an earlier one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Writes {
    /// The changes.
    pub rows: Vec<RowWrite>,
    /// Blobs whose row, locations or repositories changed. Replication plans them again.
    pub changed_blobs: Vec<portolan_oci::Digest>,
    /// Whether a node's row or a policy changed, so that the targets of any blob may have changed.
    pub topology_changed: bool,
}
