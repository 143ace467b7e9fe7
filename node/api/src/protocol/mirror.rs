//! Other names of cached repositories, and requests of the cluster to itself.

use crate::protocol::query::Query;
use axum::extract::Request;
use http::header::{HOST, VIA};
use http::{HeaderMap, Method};
use portolan_auth::{Action, SCOPES, Scope, ScopeTarget};
use portolan_oci::{Reference, RepoName};
use portolan_registry::{ImageRef, RegistryError, UpstreamError, Upstreams};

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

/// Replaces a short name of Docker Hub with the long one, also before the check of the rights.
pub(crate) fn lengthen(upstreams: &Upstreams, action: &mut Action) {
    let Some(long) = repo_of(action).and_then(|repo| upstreams.long_name(repo)) else { return };
    let reference = match &*action {
        Action::ReadManifest { reference, .. } => Some(reference.clone()),
        Action::DeleteTag { tag, .. } => Some(Reference::Tag(tag.clone())),
        Action::ReadBlob { digest, .. }
        | Action::DeleteManifest { digest, .. }
        | Action::DeleteBlob { digest, .. }
        | Action::ListReferrers { subject: digest, .. } => Some(Reference::Digest(*digest)),
        _ => None,
    };
    if let Some(repo) = repo_of(action).filter(|repo| !upstreams.keeps_short_name(repo, reference.as_ref())) {
        *repo = long;
    }
}

/// The repository of an action that a cache permits.
fn repo_of(action: &mut Action) -> Option<&mut RepoName> {
    match action {
        Action::ReadManifest { repo, .. }
        | Action::ReadBlob { repo, .. }
        | Action::ListTags { repo }
        | Action::ListReferrers { repo, .. }
        | Action::DeleteTag { repo, .. }
        | Action::DeleteManifest { repo, .. }
        | Action::DeleteBlob { repo, .. } => Some(repo),
        _ => None,
    }
}

/// Returns an image under the name that stores it.
pub(crate) fn stored_image(upstreams: &Upstreams, image: ImageRef) -> ImageRef {
    match upstreams.long_name(&image.repo) {
        Some(repo) if !upstreams.keeps_short_name(&image.repo, Some(&image.reference)) => ImageRef { repo, ..image },
        _ => image,
    }
}

/// Replaces a short name in the subject of a request to the admin API.
pub(crate) fn lengthen_subject(upstreams: &Upstreams, request: &Request, query: &mut Query) {
    if let Some(named) = query.get("image").and_then(|image| image.parse::<ImageRef>().ok()) {
        let stored = stored_image(upstreams, named.clone());
        query.replace_start("image", named.repo.as_str(), stored.repo.as_str());
        query.replace_start("below", named.repo.as_str(), stored.repo.as_str());
    }
    let is_hold = request.method() == Method::POST && request.uri().path().ends_with("/holds");
    let key = if is_hold { "prefix" } else { "repo" };
    if let Some(short) = query.get(key).and_then(|repo| repo.parse::<RepoName>().ok())
        && let Some(long) = upstreams.long_name(&short).filter(|_| !upstreams.keeps_short_name(&short, None))
    {
        query.replace_start(key, short.as_str(), long.as_str());
    }
}

/// Adds the long names to the scopes of a token, because docker asks only for the name that it pulls.
pub(crate) fn add_long_names(upstreams: &Upstreams, scopes: &mut Vec<Scope>) {
    for Scope { target, actions } in scopes.clone() {
        if let ScopeTarget::Repository(repo) = target
            && let Some(target) = upstreams.long_name(&repo).map(ScopeTarget::Repository)
            && scopes.len() < SCOPES
            && scopes.iter().all(|scope| scope.target != target)
        {
            scopes.push(Scope { target, actions });
        }
    }
}

/// After a change in DNS, the URL of an upstream may name this cluster.
pub(crate) fn refuse_loop(upstreams: &Upstreams, headers: &HeaderMap) -> Result<(), RegistryError> {
    let is_own = headers.get_all(VIA).iter().any(|via| via.to_str().is_ok_and(|via| upstreams.is_own_request(via)));
    if is_own { Err(UpstreamError::Loop.into()) } else { Ok(()) }
}
