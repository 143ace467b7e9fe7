//! Errors of signers, gates and quarantines.

use portolan_meta::gate::GateRefusal;
use portolan_oci::Digest;

/// Why a tag cannot move, a manifest cannot be pulled, or a signer, a gate or a quarantine cannot change.
#[derive(Debug, thiserror::Error)]
pub enum GateError {
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    Unknown(String),
    #[error("{0}")]
    Conflict(String),
    #[error("the settings have changed since you read them; read them again, then repeat the change")]
    SettingsChanged,
    /// A gate or a placement forbids it.
    #[error("{0}")]
    Denied(String),
    #[error("{message}")]
    Quarantined { message: String, digest: Digest },
    /// Neither passed nor refused, because a signature cannot be read now.
    #[error("{0}")]
    Unchecked(String),
    #[error("a gate, a signer, a signature or a report has changed during the check; retry")]
    Outdated,
}

impl From<GateRefusal> for GateError {
    fn from(refusal: GateRefusal) -> Self {
        match refusal {
            GateRefusal::Outdated => Self::Outdated,
            GateRefusal::Quarantined { digest, .. } => Self::Quarantined { message: refusal.to_string(), digest },
            GateRefusal::Changed => Self::SettingsChanged,
            GateRefusal::Conflict(reason) => Self::Conflict(reason),
        }
    }
}
