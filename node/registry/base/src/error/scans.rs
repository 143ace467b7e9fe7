//! Errors of vulnerability scans and their exceptions.

/// Why a request about scans fails. The failure of a scan itself is part of its report.
#[derive(Debug, thiserror::Error)]
pub enum ScanError {
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    Unknown(String),
    #[error("{0}")]
    Conflict(String),
    #[error("the settings have changed since you read them; read them again, then repeat the change")]
    SettingsChanged,
}
