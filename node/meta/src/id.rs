//! Identifiers.

use serde::{Deserialize, Serialize};
use std::fmt;

/// Id of a node, never reused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NodeId(pub u64);

/// Id of a store, a place for copies of blobs. The disk of a node has the id of the node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct StoreId(pub u64);

impl StoreId {
    /// The id of the bucket that the log entry at `index` creates.
    #[must_use]
    pub const fn of_bucket(index: u64) -> Self {
        Self(1 << 63 | index)
    }

    #[must_use]
    pub const fn is_bucket(self) -> bool {
        self.0 >> 63 == 1
    }
}

/// Id of a repository, used in keys instead of its name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RepoId(pub u64);

/// Id of a user, a robot or a group: the log index of its creation, never reused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PrincipalId(pub u64);

impl PrincipalId {
    /// Everybody, also without credentials. The first two entries of the log create the Raft group and the cluster, so
    /// no command has created a principal with this id or the next one.
    pub const ANYONE: Self = Self(0);

    /// Everybody with valid credentials.
    pub const SIGNED_IN: Self = Self(1);
}

/// Id of a file in a store: the 128 bits of a ULID. Ids are never reused, so a delayed message cannot refer to another
/// file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct FileId(pub u128);

impl FileId {
    /// The id of an object in a bucket: a log index, 16 bits for the number of its data key, and 48 random ones.
    #[must_use]
    pub const fn of_object(index: u64, random: u64) -> Self {
        Self((index as u128) << 64 | (random & ((1 << 48) - 1)) as u128)
    }

    /// Adds the number of its data key to the id of an object.
    #[must_use]
    pub fn with_key_number(self, number: Option<usize>) -> Self {
        Self(self.0 | u128::from(number.unwrap_or(0) as u16) << 48)
    }

    /// The number of the data key of an object; `None` if it is plain.
    #[must_use]
    pub fn key_number(self) -> Option<usize> {
        Some(usize::from((self.0 >> 48) as u16)).filter(|number| *number > 0)
    }

    /// The log index in the id of an object.
    #[must_use]
    pub const fn index(self) -> u64 {
        (self.0 >> 64) as u64
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Display for StoreId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl From<NodeId> for StoreId {
    fn from(node: NodeId) -> Self {
        Self(node.0)
    }
}
