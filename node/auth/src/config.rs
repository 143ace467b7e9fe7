//! `[auth]`: what this node demands of its clients. The mode of the cluster and all rights are in the replicated state.

use serde::{Deserialize, Serialize};

/// Who may use the registry through this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AuthMode {
    /// The mode of the cluster decides.
    Open,
    /// Only clients with the necessary role, whatever the mode of the cluster.
    Enforce,
}

/// The `[auth]` table.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AuthConfig {
    /// Who may use the registry through this node. `open`: everybody may read, write and delete images, until `portolan
    /// access` sets another access mode for the cluster. `enforce`: this node checks roles, regardless of the access
    /// mode of the cluster, and a cluster that it creates has the access mode `enforce`. If this key is not set, the
    /// node listens for clients on loopback only. In every mode, a change to the cluster itself requires the admin
    /// token or a role.
    pub mode: Option<AuthMode>,
    /// Lifetime of the access token that a client gets when it signs in. Clients request new tokens automatically.
    pub token_ms: u64,
}

impl Default for AuthConfig {
    fn default() -> Self {
        Self { mode: None, token_ms: 60 * 60 * 1_000 }
    }
}

impl AuthConfig {
    /// Whether the configuration sets the mode. If not, the node accepts only local clients.
    #[must_use]
    pub const fn is_explicit(&self) -> bool {
        self.mode.is_some()
    }

    /// Whether this node checks roles in every mode of the cluster.
    #[must_use]
    pub const fn enforces(&self) -> bool {
        matches!(self.mode, Some(AuthMode::Enforce))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{AuthConfig, AuthMode};

    #[test]
    fn only_a_configured_mode_is_explicit() {
        for (text, mode, is_explicit) in [
            ("{}", None, false),
            (r#"{"mode":"open"}"#, Some(AuthMode::Open), true),
            (r#"{"mode":"enforce"}"#, Some(AuthMode::Enforce), true),
        ] {
            let config: AuthConfig = serde_json::from_str(text).unwrap();
            assert_eq!((config.mode, config.is_explicit(), config.token_ms), (mode, is_explicit, 3_600_000), "{text}");
        }
        assert!(serde_json::from_str::<AuthConfig>(r#"{"mode":"rehearse"}"#).is_err());
    }
}
