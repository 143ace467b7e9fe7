//! Errors of encrypted credentials.

/// A credential cannot be stored or used, or the encryption cannot be changed.
#[derive(Debug, thiserror::Error)]
pub enum CredentialError {
    #[error("the credential has {bytes} bytes; the limit is {limit}")]
    TooLong { bytes: usize, limit: usize },
    #[error("this node has no active data key; check `portolan cluster encryption status`, then retry")]
    NoKey,
    #[error("this node lacks the key of the credential {0}; see `portolan cluster encryption status`")]
    Unreadable(String),
    #[error(
        "all nodes need {needed} ({found}); set encryption.key_file or \
         encryption.key_command, reload or start the nodes, then retry"
    )]
    MastersDiffer { needed: String, found: String },
    #[error(
        "the cluster already uses the master key {0}; to replace it, put the new key first in the key source of each \
         node, and reload the nodes"
    )]
    MasterUnchanged(String),
    #[error("the cluster has no master key; turn on encryption at rest with `portolan cluster encryption set`")]
    NeverEncrypted,
    #[error("another client has changed the encryption; check `portolan cluster encryption status`, then retry")]
    SettingsChanged,
    #[error("cannot write the file keyring in the data folder: {0}")]
    File(#[source] std::io::Error),
}
