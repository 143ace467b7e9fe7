//! Reports about the data keys.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The data keys, and the credentials that they encrypt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct EncryptionReport {
    /// Id of the key that encrypts new credentials; null until the cluster has created one.
    pub active_key: Option<String>,
    /// When that key became active, in RFC 3339.
    pub active_since: Option<String>,
    /// Whether a new key is being distributed, or credentials are still to be encrypted with it.
    pub rotating: bool,
    /// Number of encrypted credentials.
    pub sealed: usize,
    /// Names of the credentials that this node cannot decrypt.
    pub unreadable: Vec<String>,
    /// The members.
    pub nodes: Vec<NodeKeysReport>,
}

/// The data keys of one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeKeysReport {
    /// Name of the node.
    pub node: String,
    /// Ids of the keys in use that it lacks; null if it does not answer.
    pub missing_keys: Option<Vec<String>>,
    /// Whether its files may still contain plain credentials from before an upgrade.
    pub erasing: bool,
}

/// The secret data keys.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct DataKeysReport {
    /// Each key that this node has, as `ID:KEY` in hex.
    pub keys: Vec<String>,
}
