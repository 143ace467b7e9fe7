//! Maps method, path and query to an action. Repository names contain slashes: hence one wildcard route and this
//! parser.
//!
//! An escaped slash (`%2F`) in the name of a repository is a slash, because some clients escape the whole name, such as
//! Portainer. Elsewhere in a path it is data, so that a proxy that filters by path has to know few spellings of a
//! resource.

use crate::protocol::query::{Query, segments};
use http::Method;
use portolan_auth::Action;
use portolan_oci::{Digest, ParseError, Reference, RepoName};

/// Few paths have more segments.
const USUAL_SEGMENTS: usize = 8;

/// Why a request has no action.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RouteError {
    #[error("no such path")]
    NoSuchPath,
    #[error("method not allowed; use {allow}")]
    Method {
        /// Value of the `Allow` header.
        allow: &'static str,
    },
    #[error(transparent)]
    Invalid(#[from] ParseError),
    /// A read names an invalid tag, which no manifest can have (distribution-spec, "Pulling manifests").
    #[error("manifest unknown: {0}")]
    NoTag(#[source] ParseError),
    #[error("missing query parameter {0}")]
    Missing(&'static str),
}

/// The action of a request below `/v2/`. `rest` is the path after the prefix, still percent-encoded.
pub(crate) fn registry(method: &Method, rest: &str, query: &Query) -> Result<Action, RouteError> {
    let decoded = rest.contains('%').then(|| segments(rest));
    let mut segments: Vec<&str> = Vec::with_capacity(USUAL_SEGMENTS);
    match &decoded {
        Some(decoded) => segments.extend(decoded.iter().map(|segment| &**segment)),
        None => segments.extend(rest.split('/')),
    }
    // The last segments decide, because a repository may have a name such as "blobs/uploads".
    match segments.as_slice() {
        [""] => read_only(method, Action::Base),
        ["_catalog"] => read_only(method, Action::ListRepositories),
        // No repository has this path, because further segments follow every name.
        ["token"] if is_read(method) || *method == Method::POST => Ok(Action::IssueToken),
        ["token"] => Err(RouteError::Method { allow: "GET, HEAD, POST" }),
        [name @ .., "tags", "list"] => {
            let repo = repo(name)?;
            read_only(method, Action::ListTags { repo })
        }
        [name @ .., "manifests", reference] => manifests(method, repo(name)?, reference),
        [name @ .., "referrers", subject] => {
            let (repo, subject) = (repo(name)?, subject.parse()?);
            read_only(method, Action::ListReferrers { repo, subject })
        }
        [name @ .., "blobs", "uploads"] | [name @ .., "blobs", "uploads", ""] => uploads(method, repo(name)?, query),
        [name @ .., "blobs", "uploads", session] => session_of(method, repo(name)?, session),
        [name @ .., "blobs", digest] => blobs(method, repo(name)?, digest.parse()?),
        _ => Err(RouteError::NoSuchPath),
    }
}

fn repo(segments: &[&str]) -> Result<RepoName, RouteError> {
    Ok(segments.join("/").parse()?)
}

pub(crate) fn is_read(method: &Method) -> bool {
    *method == Method::GET || *method == Method::HEAD
}

fn read_only(method: &Method, action: Action) -> Result<Action, RouteError> {
    if is_read(method) { Ok(action) } else { Err(RouteError::Method { allow: "GET, HEAD" }) }
}

fn manifests(method: &Method, repo: RepoName, reference: &str) -> Result<Action, RouteError> {
    let reference: Reference = reference.parse().map_err(|invalid| match invalid {
        ParseError::Tag { .. } if is_read(method) => RouteError::NoTag(invalid),
        other => RouteError::Invalid(other),
    })?;
    match *method {
        Method::GET | Method::HEAD => Ok(Action::ReadManifest { repo, reference }),
        Method::PUT => Ok(Action::PutManifest { repo, reference }),
        Method::DELETE => Ok(match reference {
            Reference::Tag(tag) => Action::DeleteTag { repo, tag },
            Reference::Digest(digest) => Action::DeleteManifest { repo, digest },
        }),
        _ => Err(RouteError::Method { allow: "GET, HEAD, PUT, DELETE" }),
    }
}

fn blobs(method: &Method, repo: RepoName, digest: Digest) -> Result<Action, RouteError> {
    match *method {
        Method::GET | Method::HEAD => Ok(Action::ReadBlob { repo, digest }),
        Method::DELETE => Ok(Action::DeleteBlob { repo, digest }),
        _ => Err(RouteError::Method { allow: "GET, HEAD, DELETE" }),
    }
}

/// A mount without `from` searches the repositories that the caller may read. An invalid digest or source starts an
/// upload instead of an error (distribution-spec, "Mounting a blob from another repository"): clients send empty names,
/// and names that are valid only in other registries.
fn uploads(method: &Method, repo: RepoName, query: &Query) -> Result<Action, RouteError> {
    if *method != Method::POST {
        return Err(RouteError::Method { allow: "POST" });
    }
    let mount = query.get("mount").and_then(|digest| digest.parse().ok());
    let from = query.get("from").map(str::parse).transpose();
    Ok(match (mount, from) {
        (Some(digest), Ok(from)) => Action::MountBlob { repo, from, digest },
        (None, _) | (_, Err(_)) => Action::StartUpload { repo },
    })
}

fn session_of(method: &Method, repo: RepoName, session: &str) -> Result<Action, RouteError> {
    let session = session.to_owned();
    match *method {
        Method::GET | Method::HEAD => Ok(Action::ReadUpload { repo, session }),
        Method::PATCH => Ok(Action::AppendUpload { repo, session }),
        Method::PUT => Ok(Action::FinishUpload { repo, session }),
        Method::DELETE => Ok(Action::CancelUpload { repo, session }),
        _ => Err(RouteError::Method { allow: "GET, HEAD, PATCH, PUT, DELETE" }),
    }
}

/// The tag, digest or upload session of a request, for the log.
pub(crate) fn reference(action: &Action) -> Option<String> {
    match action {
        Action::ReadManifest { reference, .. } | Action::PutManifest { reference, .. } => Some(reference.to_string()),
        Action::DeleteTag { tag, .. } => Some(tag.to_string()),
        Action::DeleteManifest { digest, .. }
        | Action::ReadBlob { digest, .. }
        | Action::DeleteBlob { digest, .. }
        | Action::MountBlob { digest, .. }
        | Action::ListReferrers { subject: digest, .. } => Some(digest.to_string()),
        Action::ReadUpload { session, .. }
        | Action::AppendUpload { session, .. }
        | Action::FinishUpload { session, .. }
        | Action::CancelUpload { session, .. } => Some(session.clone()),
        Action::Base
        | Action::IssueToken
        | Action::ListRepositories
        | Action::ListTags { .. }
        | Action::StartUpload { .. }
        | Action::ReadAdmin { .. }
        | Action::ChangeAdmin { .. } => None,
    }
}

/// The `handler` label of the request metrics, with the values that existing dashboards use.
pub(crate) const fn handler_label(action: &Action) -> &'static str {
    match action {
        Action::Base => "base",
        Action::IssueToken => "token",
        Action::ListRepositories => "catalog",
        Action::ListTags { .. } => "tags",
        Action::ListReferrers { .. } => "referrers",
        Action::ReadManifest { .. }
        | Action::PutManifest { .. }
        | Action::DeleteTag { .. }
        | Action::DeleteManifest { .. } => "manifest",
        Action::ReadBlob { .. } | Action::DeleteBlob { .. } => "blob",
        Action::StartUpload { .. } | Action::MountBlob { .. } => "blob_upload",
        Action::ReadUpload { .. }
        | Action::AppendUpload { .. }
        | Action::FinishUpload { .. }
        | Action::CancelUpload { .. } => "blob_upload_chunk",
        Action::ReadAdmin { .. } | Action::ChangeAdmin { .. } => "admin",
    }
}

#[cfg(test)]
mod tests;
