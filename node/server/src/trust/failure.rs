//! Errors of the work on keys and certificates.

use portolan_consensus::ProposeError;
use portolan_meta::outcome::Refusal;
use portolan_meta::view::ViewError;
use portolan_peer::PeerError;
use portolan_trust::TrustError;

/// Why a key or a certificate is not up to date.
#[derive(Debug, thiserror::Error)]
pub(super) enum TrustFailure {
    /// A key, a certificate or a file cannot be used.
    #[error(transparent)]
    Files(#[from] TrustError),
    /// The state cannot be read.
    #[error("cannot read the state: {0}")]
    State(#[from] ViewError),
    /// No voter has issued the certificate.
    #[error("no voter has issued a certificate; the last one that was asked: {0}")]
    Issuers(PeerError),
    /// No voter has shared the key of a CA.
    #[error("no other voter has given the key of the CA to this one; the last one that was asked: {0}")]
    KeyOwners(PeerError),
    /// A change was not committed.
    #[error("the change of the CA or the key of this node was not committed: {0}")]
    Commit(#[from] ProposeError),
    /// The state does not permit a change.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The work on the files has ended unexpectedly.
    #[error("the work on the certificate files has failed: {0}")]
    Ended(#[from] tokio::task::JoinError),
}

/// Describes the error for another node.
impl From<TrustFailure> for PeerError {
    fn from(failure: TrustFailure) -> Self {
        Self::Remote(failure.to_string())
    }
}

/// Runs an operation on the files of the node.
///
/// # Errors
/// The operation failed.
pub(super) async fn on_disk<T: Send + 'static>(
    operation: impl FnOnce() -> Result<T, TrustError> + Send + 'static,
) -> Result<T, TrustFailure> {
    Ok(tokio::task::spawn_blocking(operation).await??)
}
