//! `WWW-Authenticate`: the address of the token service, and the scope that a client has to request.
//!
//! A response has one header with the scheme `Bearer` only: common clients read the first one, or prefer `Basic`. Every
//! value is quoted and none is empty, because docker stops at the first one that is not.

use crate::protocol::external_url::external_url;
use crate::protocol::headers;
use http::HeaderValue;
use http::request::Parts;
use portolan_auth::{AccessDenied, Defect};
use std::fmt::Write;

/// Name of this registry in requests for tokens, which clients have to repeat.
const SERVICE: &str = "portolan";

/// URL at which a client gets a token, with the scheme and the host that it uses itself. `None` if the host is missing
/// or invalid. See [`external_url`].
pub(crate) fn token_endpoint(request: &Parts, https: bool, trusts_proxy: bool) -> Option<String> {
    Some(format!("{}/v2/token", external_url(request, https, trusts_proxy)?))
}

/// The challenge for a refused request. `realm` is the URL of the token endpoint; the admin API has none.
pub(crate) fn challenge(denied: &AccessDenied, realm: Option<&str>) -> HeaderValue {
    let Some(realm) = realm else {
        return HeaderValue::from_static(match denied {
            AccessDenied::NeedsAdminToken => "Bearer realm=\"portolan admin\"",
            _ => "Bearer realm=\"portolan\"",
        });
    };
    let (scope, error) = match denied {
        // A client with a token asks for another one, and learns the reason from that response.
        AccessDenied::SignIn { scope, defect: Some(Defect::WrongNetwork { .. }) } => {
            (scope.as_ref(), Some("invalid_token"))
        }
        AccessDenied::SignIn { scope, .. } => (scope.as_ref(), None),
        AccessDenied::InvalidToken { scope } => (scope.as_ref(), Some("invalid_token")),
        AccessDenied::AnonymousToken { scope } | AccessDenied::InsufficientScope { scope } => {
            (Some(scope), Some("insufficient_scope"))
        }
        AccessDenied::NeedsAdminToken
        | AccessDenied::Forbidden { .. }
        | AccessDenied::InheritedProtection { .. }
        | AccessDenied::ImmutableTag
        | AccessDenied::Guessing { .. }
        | AccessDenied::Undecided => (None, None),
    };
    let mut text = format!("Bearer realm=\"{realm}\",service=\"{SERVICE}\"");
    // Writing to a string cannot fail.
    if let Some(scope) = scope {
        let _ = write!(text, ",scope=\"{scope}\"");
    }
    if let Some(error) = error {
        let _ = write!(text, ",error=\"{error}\"");
    }
    headers::text(text)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::challenge;
    use portolan_auth::{AccessDenied, Defect, Scope};
    use portolan_registry::Role;

    #[test]
    fn a_challenge_names_the_token_endpoint_the_scope_and_the_error() {
        let scope = || Scope::needed(&"team/app".parse().unwrap(), Role::Writer);
        let url = Some("https://eu.reg/v2/token");
        for (denied, realm, expected) in [
            (AccessDenied::SignIn { scope: None, defect: None }, url, ""),
            (AccessDenied::SignIn { scope: None, defect: Some(Defect::Wrong) }, url, ""),
            (
                AccessDenied::SignIn { scope: Some(scope()), defect: None },
                url,
                ",scope=\"repository:team/app:pull,push\"",
            ),
            (AccessDenied::InvalidToken { scope: None }, url, ",error=\"invalid_token\""),
            (
                AccessDenied::SignIn { scope: None, defect: Some(Defect::WrongNetwork { address: None }) },
                url,
                ",error=\"invalid_token\"",
            ),
            (
                AccessDenied::AnonymousToken { scope: scope() },
                url,
                ",scope=\"repository:team/app:pull,push\",error=\"insufficient_scope\"",
            ),
            (
                AccessDenied::InsufficientScope { scope: scope() },
                url,
                ",scope=\"repository:team/app:pull,push\",error=\"insufficient_scope\"",
            ),
        ] {
            let expected = format!("Bearer realm=\"https://eu.reg/v2/token\",service=\"portolan\"{expected}");
            assert_eq!(challenge(&denied, realm), expected, "{denied:?}");
        }
        for (denied, expected) in [
            (AccessDenied::NeedsAdminToken, "Bearer realm=\"portolan admin\""),
            (AccessDenied::SignIn { scope: Some(scope()), defect: None }, "Bearer realm=\"portolan\""),
        ] {
            assert_eq!(challenge(&denied, None), expected, "{denied:?}");
        }
    }
}
