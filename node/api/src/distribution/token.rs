//! `/v2/token`: access tokens for the registry API.
//!
//! Clients ask with GET or POST, and repeat the parameter `scope`, separate its values by spaces, or both. Other
//! parameters, such as `service` and `account`, are ignored.

use crate::call::AuthorizedRequest;
use crate::distribution::listing::{JSON, json};
use crate::errors::ApiError;
use crate::limits::request_body::read_small_body;
use crate::protocol::mirror::add_long_names;
use crate::protocol::query::Query;
use axum::body::Body;
use http::header::CACHE_CONTROL;
use http::{HeaderValue, Response};
use portolan_auth::{Credentials, SCOPES, Scope, SignInOrigin, parse_scopes};
use portolan_registry::IssuedToken;
use serde::Serialize;

/// Parameters that a client may send in the query or in the form.
const PARAMETERS: [&str; 4] = ["scope", "offline_token", "access_type", "grant_type"];

/// The response has no `issued_at`: a client with another clock would consider the token as expired.
#[derive(Serialize)]
struct TokenResponse<'a> {
    token: &'a str,
    /// The same token, under the name that OAuth uses.
    access_token: &'a str,
    expires_in: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    refresh_token: Option<&'a str>,
}

/// Reads the form of a POST. Adds its parameters to those of the query, and returns its credentials.
pub(crate) async fn read_form(body: Body, query: &mut Query, idle_ms: u64) -> Result<Credentials, ApiError> {
    let form = Query::of_form(&read_small_body(body, idle_ms).await?);
    query.add(&form, &PARAMETERS);
    Ok(credentials(&form))
}

/// A refresh token is a sign-in token, or the secret of a robot.
fn credentials(form: &Query) -> Credentials {
    let value = |key| form.get(key).unwrap_or_default();
    if value("grant_type") == "refresh_token" {
        Credentials::of_password("", value("refresh_token"))
    } else {
        Credentials::of_password(value("username"), value("password"))
    }
}

/// Issues a token for the permitted part of the requested scopes.
pub(crate) async fn issue(call: AuthorizedRequest) -> Result<Response<Body>, ApiError> {
    let too_many = || ApiError::Query { key: "scope", reason: format!("has more than {SCOPES} values; ask for fewer") };
    let mut asked = parse_scopes(call.query.all("scope")).ok_or_else(too_many)?;
    add_long_names(&call.registry.upstreams, &mut asked);
    let wanted = words(&asked);
    let issued = call.registry.access.issue(&call.identity, asked, gets_sign_in_token(&call)).await;
    if !wanted.is_empty() {
        let granted = issued.as_ref().map(|issued| words(&issued.scopes)).unwrap_or_default();
        call.detail.set(&[("scope", &wanted), ("granted", &granted)]);
    }
    let issued = issued?;
    let IssuedToken { token, expires_in, refresh_token, .. } = &issued;
    let refresh_token = refresh_token.as_deref();
    let mut response =
        json(&TokenResponse { token, access_token: token, expires_in: *expires_in, refresh_token }, JSON);
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}

/// A sign-in token that arrives as a password is not returned. docker would move it into a field of its file that Jib,
/// OpenTofu and others ignore.
fn gets_sign_in_token(call: &AuthorizedRequest) -> bool {
    let has = |key, wanted: &str| call.query.all(key).any(|value| value == wanted);
    let has_token = call.identity.principal().is_some_and(|own| matches!(own.origin, SignInOrigin::Token(_)));
    let is_asked_for = has("offline_token", "true") || has("access_type", "offline");
    is_asked_for && (!has_token || has("grant_type", "refresh_token"))
}

/// Scopes in the form in which clients ask for them.
fn words(scopes: &[Scope]) -> String {
    scopes.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::read_form;
    use crate::protocol::query::Query;
    use axum::body::Body;
    use portolan_auth::Credentials;

    #[tokio::test]
    async fn the_form_has_scopes_and_credentials() {
        let password = |name: &str, password: &str| Credentials::of_password(name, password);
        for (form, scopes, credentials) in [
            ("", &["query"][..], Credentials::None),
            (
                "grant_type=password&service=&username=alice&password=p%40ss+word",
                &["query"],
                password("alice", "p@ss word"),
            ),
            (
                "grant_type=refresh_token&refresh_token=abc&scope=a&scope=b+c",
                &["query", "a", "b c"],
                password("", "abc"),
            ),
        ] {
            let mut query = Query::parse("scope=query&password=ignored");
            let found = read_form(Body::from(form), &mut query, 1_000).await.unwrap();
            assert_eq!((query.all("scope").collect::<Vec<_>>(), found), (scopes.to_vec(), credentials), "{form}");
        }
    }
}
