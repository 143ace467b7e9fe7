//! The rows and the commands of the keyring.

use super::at_rest::{EncryptionRow, EncryptionScope};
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
    /// Present once the cluster has a master key.
    pub encryption: Option<EncryptionRow>,
}

impl KeyringRow {
    /// The key that encrypts new values.
    #[must_use]
    pub fn active(&self) -> Option<&DataKeyId> {
        self.keys.last().map(|(id, _)| id)
    }

    /// The fingerprint of the master key.
    #[must_use]
    pub fn master_key(&self) -> Option<&str> {
        self.encryption.as_ref().map(|row| row.master_key.as_str())
    }

    /// The keys that each member should have.
    pub fn listed(&self) -> impl Iterator<Item = &DataKeyId> {
        self.keys.iter().map(|(id, _)| id).chain(&self.next)
    }

    /// The number of an activated key, from 1.
    #[must_use]
    pub fn number_of(&self, key: &DataKeyId) -> Option<usize> {
        self.keys.iter().position(|(id, _)| id == key).map(|position| position + 1)
    }

    /// The key of new files; `None` if they are plain. They stay plain until the first protected key is active, so that
    /// no request waits for it.
    #[must_use]
    pub fn file_key(&self, scope: EncryptionScope) -> Option<&DataKeyId> {
        self.settings_of(scope).filter(|row| self.keys.len() > row.exposed_keys).and(self.active())
    }

    /// Whether a file needs no conversion. `key_number` is `None` for a plain file.
    #[must_use]
    pub fn accepts(&self, scope: EncryptionScope, key_number: Option<usize>) -> bool {
        self.settings_of(scope).map_or(key_number.is_none(), |row| key_number > Some(row.retired_keys))
    }

    /// Whether new files need no conversion. Until then, converting others is in vain.
    #[must_use]
    pub fn can_convert(&self, scope: EncryptionScope) -> bool {
        self.settings_of(scope).is_none_or(|row| self.keys.len() > row.retired_keys)
    }

    fn settings_of(&self, scope: EncryptionScope) -> Option<&EncryptionRow> {
        self.encryption.as_ref().filter(|row| row.scopes.contains(&scope))
    }

    /// Whether settings from a bucket or from an old data folder are later than these, and encrypt more.
    #[must_use]
    pub fn has_lost(&self, found: &EncryptionRow) -> bool {
        let own = self.encryption.clone().unwrap_or_default();
        found.revision > own.revision && !found.scopes.is_subset(&own.scopes)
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
    /// Lists a key that the proposer has saved, unless the next key is no longer `replaces`. With a master key,
    /// the proposer must have saved it encrypted.
    AddKey { id: DataKeyId, replaces: Option<DataKeyId>, is_protected: bool },
    /// Activates the next key, if it is still this one.
    ActivateKey(DataKeyId),
    /// Replaces a value that still has this nonce, so that a concurrent change by its owner wins.
    ReplaceSealed { name: String, nonce: [u8; 12], value: Sealed },
    /// Replaces the plain secret in the row of a provider, if it still has one.
    SealProvider { provider: String, value: Sealed },
    /// Sets the scopes. Only the first one sets the master key, and requests a data key that was never stored plain.
    /// `expected` is the revision that the proposer has read; 0 before the first one.
    SetEncryption { master_key: String, scopes: BTreeSet<EncryptionScope>, expected: u64 },
    /// Sets the fingerprint of the master key, if the cluster has one.
    ReplaceMaster(String),
    /// Requests a new key, and the conversion of all files to it.
    Rewrite,
}
