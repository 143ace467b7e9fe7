//! Errors of changes of the storage of a region.

use portolan_meta::storage::StorageRefusal;

/// Why the storage of a region was not changed.
#[derive(Debug, thiserror::Error)]
pub enum StorageChangeError {
    #[error("{0}")]
    Invalid(String),
    /// The bucket has failed its check, or the region is not ready for the change.
    #[error("{0}")]
    Conflict(String),
    #[error("{}", StorageRefusal::Changed)]
    Changed,
}

impl From<StorageRefusal> for StorageChangeError {
    fn from(refusal: StorageRefusal) -> Self {
        if refusal == StorageRefusal::Changed { Self::Changed } else { Self::Conflict(refusal.to_string()) }
    }
}
