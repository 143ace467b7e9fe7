//! What the cluster encrypts at rest.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A place where blobs rest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum EncryptionScope {
    Disks,
    Buckets,
    Backups,
}

/// The settings of a cluster that has a master key. Keys are numbered from 1, in the order of their activation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EncryptionRow {
    /// Fingerprint of the key that encrypts the data keys.
    pub master_key: String,
    pub scopes: BTreeSet<EncryptionScope>,
    /// Keys up to this number were once stored as plain text, so no file uses them.
    pub exposed_keys: usize,
    /// Files with a key up to this number are converted. At least `exposed_keys`.
    pub retired_keys: usize,
    /// Log index of the last change of `scopes` or `retired_keys`.
    pub revision: u64,
}
