//! Reads the path, the query and the headers of a request, and formats the headers of a response. The distribution API,
//! the admin API and the console share these modules.
//!
//! - `route`, `query`, `redirect`, `mirror`: from a URL to an action.
//! - `headers`, `cookie`, `challenge`: shared headers, cookies and `WWW-Authenticate`.
//! - `proxy_network`, `forwarded`, `external_url`: what trusted proxies report about a client.

pub(crate) mod challenge;
pub mod cookie;
pub mod external_url;
pub(crate) mod forwarded;
pub mod headers;
pub(crate) mod mirror;
pub(crate) mod proxy_network;
pub mod query;
pub(crate) mod redirect;
pub(crate) mod route;
