//! The endpoints of an issuer.

use serde::Deserialize;

/// The document at `/.well-known/openid-configuration` (OpenID Connect Discovery 1.0, section 3; RFC 8414).
#[derive(Debug, Deserialize)]
pub(super) struct IssuerMetadata {
    pub(super) issuer: String,
    pub(super) jwks_uri: String,
    #[serde(default)]
    pub(super) authorization_endpoint: Option<String>,
    #[serde(default)]
    pub(super) token_endpoint: Option<String>,
    #[serde(default)]
    pub(super) device_authorization_endpoint: Option<String>,
    #[serde(default)]
    pub(super) userinfo_endpoint: Option<String>,
    #[serde(default)]
    pub(super) scopes_supported: Vec<String>,
    /// Absent: `client_secret_basic`.
    #[serde(default)]
    pub(super) token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

impl IssuerMetadata {
    /// Whether clients have to send their secret in the form instead of the header.
    pub(super) fn wants_secret_in_form(&self) -> bool {
        let supports = |methods: &Vec<String>, wanted: &str| methods.iter().any(|method| method == wanted);
        self.token_endpoint_auth_methods_supported
            .as_ref()
            .is_some_and(|methods| !supports(methods, "client_secret_basic") && supports(methods, "client_secret_post"))
    }
}
