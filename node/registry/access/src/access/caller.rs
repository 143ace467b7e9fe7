//! What access control learns from a request, and what it returns.

use portolan_auth::Scope;
use portolan_meta::policy::RepoPrefix;
use std::fmt;
use std::net::IpAddr;

/// What a request tells about its sender.
#[derive(Clone, Copy, Debug)]
pub struct Caller<'a> {
    /// The `Authorization` header.
    pub authorization: Option<&'a str>,
    /// Names in a verified client certificate.
    pub certificate: &'a [String],
    /// Address of the client; behind a trusted proxy the one that it reports.
    pub address: Option<IpAddr>,
    /// Address that the connection comes from.
    pub connection: Option<IpAddr>,
    /// Whether a proxy has forwarded the request, trusted or not.
    pub is_forwarded: bool,
    /// Whether the request is for `/api/v1`, where the admin token counts.
    pub is_admin_api: bool,
}

/// The repositories that a client may read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Readable {
    All,
    /// Those below these prefixes, none of which is below another one.
    Below(Vec<RepoPrefix>),
}

/// A new access token.
#[derive(Clone, PartialEq, Eq)]
pub struct IssuedToken {
    pub token: String,
    /// What it permits, of what the client has asked for.
    pub scopes: Vec<Scope>,
    /// Time after which the client should ask for another one, in seconds.
    pub expires_in: u64,
    /// A sign-in token, which clients store instead of the password.
    pub refresh_token: Option<String>,
}

/// Hides the tokens.
impl fmt::Debug for IssuedToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IssuedToken").field("expires_in", &self.expires_in).finish_non_exhaustive()
    }
}
