//! Requests of clients that use the cluster as a mirror, and requests of the cluster to itself.

use crate::query::Query;
use axum::extract::Request;
use http::HeaderMap;
use http::header::{HOST, VIA};
use portolan_auth::Action;
use portolan_registry::{RegistryError, UpstreamError, Upstreams};

/// Gives a read the name that its repository has in the cache. Rights are checked afterwards, for that name.
pub(crate) fn rename(upstreams: &Upstreams, action: &mut Action, request: &Request, query: &Query) {
    let (Action::ReadManifest { repo, .. }
    | Action::ReadBlob { repo, .. }
    | Action::ListTags { repo }
    | Action::ListReferrers { repo, .. }) = action
    else {
        return;
    };
    let host = request
        .uri()
        .authority()
        .map(http::uri::Authority::as_str)
        .or_else(|| request.headers().get(HOST)?.to_str().ok());
    if let Some(cached) = upstreams.mirrored(repo, query.get("ns"), host.unwrap_or_default()) {
        *repo = cached;
    }
}

/// After a change in DNS, the URL of an upstream may name this cluster.
pub(crate) fn refuse_loop(upstreams: &Upstreams, headers: &HeaderMap) -> Result<(), RegistryError> {
    let is_own = headers.get_all(VIA).iter().any(|via| via.to_str().is_ok_and(|via| upstreams.is_own_request(via)));
    if is_own { Err(UpstreamError::Loop.into()) } else { Ok(()) }
}
