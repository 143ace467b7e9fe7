//! Errors of caches and migrations. They travel between nodes, and clients see their texts.

use serde::{Deserialize, Serialize};

/// Why something cannot be fetched from an upstream, or an upstream cannot be changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum UpstreamError {
    #[error("the upstream does not have it")]
    NotFound,
    /// Registries also answer so for repositories that do not exist.
    #[error("the upstream denies access to it")]
    Hidden,
    #[error("the upstream limits the rate of requests; retry in {retry_s} s")]
    RateLimited { retry_s: u64 },
    /// The upstream as a whole fails.
    #[error("the upstream is unavailable: {0}")]
    Down(String),
    /// Only this object fails.
    #[error("cannot fetch from the upstream: {0}")]
    Failed(String),
    /// A quota is full, or the repository is a cache.
    #[error("{0}")]
    Denied(String),
    #[error("invalid {field}: {reason}")]
    Invalid { field: String, reason: String },
    #[error("{0}")]
    Conflict(String),
    #[error("the prefix {0:?} has no upstream; see `portolan upstream ls`")]
    Unknown(String),
    #[error("the URL of an upstream leads back to this cluster; give the other registry a name of its own")]
    Loop,
}

impl UpstreamError {
    pub fn failed(cause: impl std::fmt::Display) -> Self {
        Self::Failed(cause.to_string())
    }

    pub fn invalid(field: &str, reason: impl std::fmt::Display) -> Self {
        Self::Invalid { field: field.to_owned(), reason: reason.to_string() }
    }

    /// Whether a client gets 404.
    pub const fn is_absent(&self) -> bool {
        matches!(self, Self::NotFound | Self::Hidden)
    }
}
