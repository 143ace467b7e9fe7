//! The sign-in of a browser. Its cookie has a sign-in token with the epoch of the account's sessions. So every node
//! accepts it, and it is revoked by a sign-out, and with the password, the secret or the user.

use http::header::COOKIE;
use http::{HeaderMap, HeaderValue};
use portolan_api::cookie::BrowserCookie;
use portolan_api::headers;

const SESSION: BrowserCookie = BrowserCookie("portolan-session");

/// The token of a session.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct BrowserSession(String);

impl BrowserSession {
    pub(crate) const fn new(token: String) -> Self {
        Self(token)
    }

    /// Finds the session of a browser. `is_secure`: the browser uses TLS.
    pub(crate) fn find(headers: &HeaderMap, is_secure: bool) -> Option<Self> {
        let cookies = headers.get_all(COOKIE).iter().filter_map(|value| value.to_str().ok());
        SESSION.find(cookies, is_secure).filter(|token| !token.is_empty()).map(|token| Self(token.to_owned()))
    }

    pub(crate) fn token(&self) -> &str {
        &self.0
    }

    /// The value of `Authorization` for requests to the API.
    pub(crate) fn authorization(&self) -> HeaderValue {
        headers::text(format!("Bearer {}", self.0))
    }

    /// The value of `Set-Cookie` for the next session of a browser; `None` signs the browser out.
    pub(crate) fn cookie(session: Option<&Self>, is_secure: bool) -> HeaderValue {
        headers::text(match session {
            Some(session) => SESSION.set(is_secure, &session.0, None),
            None => SESSION.removal(is_secure),
        })
    }
}
