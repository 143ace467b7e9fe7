//! The rows and the commands of the keyring.

use crate::id::NodeId;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Identifies a data key: 32 hex digits that are derived from it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DataKeyId(pub String);

/// A value that is encrypted with AES-256-GCM. Its name is the associated data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sealed {
    pub key: DataKeyId,
    pub nonce: [u8; 12],
    pub ciphertext: Bytes,
}

/// The data keys of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyringRow {
    /// The keys that have been activated, each with that time. The last one encrypts new values.
    pub keys: Vec<(DataKeyId, u64)>,
    /// The key that the nodes are fetching.
    pub next: Option<DataKeyId>,
    pub is_rotation_requested: bool,
    /// Compromised members. The removal of each one causes a rotation.
    pub compromised: BTreeSet<NodeId>,
    /// Log entries up to this index, and rows that they have replaced, may contain credentials as plain text.
    pub plain_until: Option<u64>,
}

impl KeyringRow {
    /// The key that encrypts new values.
    #[must_use]
    pub fn active(&self) -> Option<&DataKeyId> {
        self.keys.last().map(|(id, _)| id)
    }

    /// The keys that each member should have.
    pub fn listed(&self) -> impl Iterator<Item = &DataKeyId> {
        self.keys.iter().map(|(id, _)| id).chain(&self.next)
    }

    /// Whether the leader has to create a key.
    #[must_use]
    pub const fn needs_key(&self) -> bool {
        self.is_rotation_requested || self.keys.is_empty() && self.next.is_none()
    }
}

/// A change of the keyring. Requires level 3.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyringCommand {
    /// Requests a new key: now, or when this member has been removed.
    Rotate { after_removal: Option<NodeId> },
    /// Lists a key that the proposer has saved, unless the next key is no longer `replaces`.
    AddKey { id: DataKeyId, replaces: Option<DataKeyId> },
    /// Activates the next key, if it is still this one.
    ActivateKey(DataKeyId),
    /// Replaces a value that still has this nonce, so that a concurrent change by its owner wins.
    ReplaceSealed { name: String, nonce: [u8; 12], value: Sealed },
    /// Replaces the plain secret in the row of a provider, if it still has one.
    SealProvider { provider: String, value: Sealed },
}
