//! Errors of encrypted credentials.

/// A credential cannot be stored or used.
#[derive(Debug, thiserror::Error)]
pub enum CredentialError {
    #[error("the credential has {bytes} bytes; the limit is {limit}")]
    TooLong { bytes: usize, limit: usize },
    #[error("this node has no active data key; check `portolan cluster encryption status`, then retry")]
    NoKey,
    #[error("this node lacks the key of the credential {0}; see `portolan cluster encryption status`")]
    Unreadable(String),
    #[error("cannot write the file keyring in the data folder: {0}")]
    File(#[source] std::io::Error),
}
