//! Reports to a client that `never-outside` forbids its mount.
//!
//! After any error status, crane and Docker upload the blob instead, which would take it out of its regions as well. So
//! the mount gets the location of a session, and the request with the bytes gets the error. No node stores this
//! session: its id is the name of the source.

use crate::protocol::headers;
use axum::body::Body;
use http::header::CONTENT_LENGTH;
use http::{HeaderValue, Response, StatusCode};
use portolan_oci::RepoName;
use portolan_registry::{GateError, RegistryError};

/// The start of the id. The source follows, with `~` for each slash.
const ID_PREFIX: &str = "never-outside~";

/// The response to the mount.
pub(super) fn session(repo: &RepoName, from: &RepoName) -> Response<Body> {
    let id = format!("{ID_PREFIX}{}", from.as_str().replace('/', "~"));

    let mut response = headers::empty(StatusCode::ACCEPTED);
    headers::session_at(response.headers_mut(), repo, &id, 0, None);
    response.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
    response
}

/// Returns the error if the id is that of a refused mount. Any client can make up an id, so the error contains nothing
/// but the names in the request.
pub(super) fn error(repo: &RepoName, id: &str) -> Option<RegistryError> {
    let from: RepoName = id.strip_prefix(ID_PREFIX)?.replace('~', "/").parse().ok()?;

    let reason = format!(
        "the blobs of {from} must stay in the regions of its never-outside setting, but {repo} may store them \
         elsewhere; restrict {repo} to the regions that `portolan repo show {from}` prints, or choose another \
         destination. If the blob is a public base layer, first copy the base image from its original registry to an \
         unrestricted repository, for example with `crane copy`"
    );
    Some(GateError::Denied(reason).into())
}
