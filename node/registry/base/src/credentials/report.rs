//! Reports about the data keys, and about encryption at rest.

use crate::open_enum::OpenEnum;
use portolan_meta::keyring::EncryptionScope;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A scope of encryption at rest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum EncryptedPlace {
    Disks,
    Buckets,
    Backups,
}

impl EncryptedPlace {
    pub const ALL: [Self; 3] = [Self::Disks, Self::Buckets, Self::Backups];

    pub(super) const fn scope(self) -> EncryptionScope {
        match self {
            Self::Disks => EncryptionScope::Disks,
            Self::Buckets => EncryptionScope::Buckets,
            Self::Backups => EncryptionScope::Backups,
        }
    }
}

/// The wanted encryption at rest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct EncryptionRequest {
    /// The places to encrypt. The cluster decrypts the blobs in the others.
    pub scopes: Vec<EncryptedPlace>,
}

/// The keys, the encrypted places, and the progress of a conversion.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct EncryptionReport {
    /// Id of the key that encrypts new credentials and files; null until the cluster has created one.
    pub active_key: Option<String>,
    /// When that key became active, in RFC 3339.
    pub active_since: Option<String>,
    /// Whether a new key is being distributed, or credentials are still to be encrypted with it.
    pub rotating: bool,
    /// Number of encrypted credentials.
    pub sealed: usize,
    /// Names of the credentials that this node cannot decrypt.
    pub unreadable: Vec<String>,
    /// Fingerprint of the key that encrypts the data keys; null if encryption at rest was never on.
    pub master_key: Option<String>,
    /// The places in which blobs are encrypted.
    pub scopes: Vec<OpenEnum<EncryptedPlace>>,
    /// Revision of the settings, for `If-Match`.
    pub revision: u64,
    /// True unless all members and buckets are known to follow the settings, so also while a member does not answer.
    pub converting: bool,
    /// Known bytes that are left to convert. At least 1 while `converting` is true.
    pub pending_bytes: u64,
    /// The regions whose buckets have objects to convert.
    pub buckets: Vec<BucketConversionReport>,
    /// The members.
    pub nodes: Vec<NodeKeysReport>,
}

impl EncryptionReport {
    /// The scopes, for people.
    #[must_use]
    pub fn scopes_text(&self) -> String {
        let scopes = self.scopes.iter().map(ToString::to_string);
        scopes.reduce(|all, next| all + ", " + &next).unwrap_or_else(|| "none".to_owned())
    }
}

/// The conversion of the objects of one region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BucketConversionReport {
    /// Name of the region.
    pub region: String,
    /// Bytes that are left to convert.
    pub pending_bytes: u64,
    /// The operation that keeps failing in the bucket, with the answer of the server.
    #[serde(default)]
    pub error: Option<String>,
}

/// The keys and the disk of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeKeysReport {
    /// Name of the node.
    pub node: String,
    /// Ids of the keys in use that it lacks; null if it does not answer.
    pub missing_keys: Option<Vec<String>>,
    /// Whether its files may still contain plain credentials from before an upgrade.
    pub erasing: bool,
    /// Fingerprint of the key that encrypts its file `keyring`; null if none does, or if the node does not answer.
    pub master_key: Option<String>,
    /// Fingerprints of the master keys in its source, in their order.
    pub loaded_master_keys: Vec<String>,
    /// Whether the bucket of its region may still have the data keys under a previous master key.
    #[serde(default)]
    pub updating_bucket: bool,
    /// True unless its keyring and all its files are known to follow the settings.
    pub converting: bool,
    /// Bytes on its disk that are left to convert; null if it does not answer, or has not counted them yet.
    pub pending_bytes: Option<u64>,
    /// Why it cannot follow the settings.
    pub error: Option<String>,
}

/// The secret data keys.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub struct DataKeysReport {
    /// Each key that this node has, in hex: `ID:KEY`, or with a master key `ID:FINGERPRINT:NONCE:CIPHERTEXT`.
    pub keys: Vec<String>,
    /// Fingerprint of the key that encrypts them.
    pub master_key: Option<String>,
    /// Id of the key for new files of backups; null if these are plain.
    pub backup_key: Option<String>,
    /// Whether backups have to be encrypted. Their first key becomes active a moment later.
    #[serde(default)]
    pub encrypts_backups: bool,
}
