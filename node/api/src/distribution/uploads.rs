//! `/v2/NAME/blobs/uploads/`: upload sessions, whole blobs and mounts.

use super::refused_mount;
use crate::call::AuthorizedRequest;
use crate::errors::ApiError;
use crate::protocol::headers;
use crate::protocol::query::Query;
use crate::protocol::route::RouteError;
use axum::body::Body;
use futures::{StreamExt, TryStreamExt};
use http::header::{CONTENT_LENGTH, CONTENT_RANGE};
use http::{HeaderValue, Response, StatusCode};
use http_body::Body as _;
use portolan_auth::Action;
use portolan_oci::{Algorithm, ContentRange, Digest, ParseError, RepoName};
use portolan_registry::{
    BodyError, ChunkHeaders, GateError, RegistryError, UploadBody, UploadId, UploadProgress, WriteOrigin,
};
use portolan_sabotage::Sabotage;

/// `POST`: starts a session, or stores the whole blob if the request has `?digest=` and a body, or the digest of the
/// empty blob. Ollama sends the digest without a body and expects a session, as from docker-registry. Below a full
/// quota, both are refused before the client has sent the blob.
pub(crate) async fn start(call: AuthorizedRequest, repo: RepoName) -> Result<Response<Body>, ApiError> {
    let digest: Option<Digest> = call.query.get("digest").map(str::parse).transpose()?;
    let has_body = !call.body.is_end_stream();
    let is_whole = move |digest: &Digest| has_body || *digest == Digest::of(digest.algorithm(), b"");
    let Some(digest) = digest.filter(is_whole) else {
        let progress = call.registry.uploads.start(WriteOrigin::Client, &repo, algorithm(&call.query)?).await?;
        return Ok(accepted(&repo, &progress, call.external_url().as_deref()));
    };
    let chunk = ChunkHeaders { range: None, length: content_length(&call) };
    let uploads = &call.registry.uploads;
    let wait = uploads.store_blob(WriteOrigin::Client, &repo, digest, chunk, upload_body(call.body)).await?;
    uploads.wait_for_copies(&repo, &digest, wait).await;
    Ok(headers::blob_created(&repo, &digest))
}

/// The hash algorithm of a new session: `digest-algorithm` (distribution-spec, "Pushing a blob in chunks"), otherwise
/// the algorithm of a digest in the query, otherwise SHA-256.
fn algorithm(query: &Query) -> Result<Algorithm, ParseError> {
    if let Some(name) = query.get("digest-algorithm") {
        return name.parse();
    }
    let named = ["digest", "mount"].into_iter().find_map(|key| query.get(key)?.parse::<Digest>().ok());
    Ok(named.map_or(Algorithm::Sha256, |digest| digest.algorithm()))
}

/// `POST ?mount=`, with or without `from=`. The blob of a repository that the client may not read counts as missing, so
/// that nobody learns the content of others. Then an upload starts, because common clients fail after another response.
pub(crate) async fn mount(
    call: AuthorizedRequest,
    repo: RepoName,
    from: Option<RepoName>,
    digest: Digest,
) -> Result<Response<Body>, ApiError> {
    let sources = match &from {
        Some(from) => vec![from.clone()],
        None => call.registry.uploads.mount_sources(&digest)?,
    };
    let mut readable = Vec::with_capacity(sources.len());
    for source in sources {
        if call.registry.upstreams.is_excluded(&source)? {
            continue;
        }

        // Sabotage: the client gets blobs that it may not read.
        let is_unchecked = portolan_sabotage::is(Sabotage::MountWithoutRight);
        if is_unchecked || call.registry.access.may_read(&call.identity, &source)? {
            readable.push(source);
        }
    }
    match call.registry.uploads.mount(WriteOrigin::Client, &repo, &readable, &digest).await {
        Ok(true) => return Ok(headers::blob_created(&repo, &digest)),
        Ok(false) => {}
        // A client that names no source has the bytes from elsewhere, and may upload them.
        Err(RegistryError::Gate(GateError::Denied(_))) => {
            if let Some(from) = &from {
                return Ok(refused_mount::session(&repo, from));
            }
        }
        Err(error) => return Err(error.into()),
    }

    // An upload starts instead, under the same limits as any other.
    let start = Action::StartUpload { repo: repo.clone() };
    call.transfers.admit(&start, &call.parts.headers, false).await?;
    let progress = call.registry.uploads.start(WriteOrigin::Client, &repo, digest.algorithm()).await?;
    Ok(accepted(&repo, &progress, call.external_url().as_deref()))
}

/// `GET` on a session.
pub(crate) async fn status(call: AuthorizedRequest, repo: RepoName, session: &str) -> Result<Response<Body>, ApiError> {
    let progress = call.registry.uploads.status(&repo, id(session)?).await?;
    let mut response = headers::empty(StatusCode::NO_CONTENT);
    headers::session(response.headers_mut(), &repo, &progress, call.external_url().as_deref());
    Ok(response)
}

/// `PATCH` on a session: appends the body. `Content-Range` is optional.
pub(crate) async fn append(call: AuthorizedRequest, repo: RepoName, session: &str) -> Result<Response<Body>, ApiError> {
    let id = id_for_bytes(&repo, session)?;
    let (chunk, external_url) = (chunk(&call)?, call.external_url());
    let progress = call.registry.uploads.append(&repo, id, chunk, upload_body(call.body)).await?;
    Ok(accepted(&repo, &progress, external_url.as_deref()))
}

/// `PUT` on a session: appends the body, if there is one, and completes the blob.
pub(crate) async fn finish(call: AuthorizedRequest, repo: RepoName, session: &str) -> Result<Response<Body>, ApiError> {
    let digest: Digest = call.query.get("digest").ok_or(RouteError::Missing("digest"))?.parse()?;
    let id = id_for_bytes(&repo, session)?;
    let chunk = chunk(&call)?;
    let wait = call.registry.uploads.finish(&repo, id, digest, chunk, upload_body(call.body)).await?;
    call.registry.uploads.wait_for_copies(&repo, &digest, wait).await;
    Ok(headers::blob_created(&repo, &digest))
}

/// `DELETE` on a session.
pub(crate) async fn cancel(call: AuthorizedRequest, repo: RepoName, session: &str) -> Result<Response<Body>, ApiError> {
    call.registry.uploads.cancel(&repo, id(session)?).await?;
    Ok(headers::empty(StatusCode::NO_CONTENT))
}

fn accepted(repo: &RepoName, progress: &UploadProgress, external_url: Option<&str>) -> Response<Body> {
    let mut response = headers::empty(StatusCode::ACCEPTED);
    headers::session(response.headers_mut(), repo, progress, external_url);
    response.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
    response
}

/// Parses a session id. A malformed one gets the same error as an unknown one.
fn id(session: &str) -> Result<UploadId, RegistryError> {
    session.parse().map_err(|_| RegistryError::UploadUnknown(session.chars().take(64).collect()))
}

/// Like [`id`], for a request that sends bytes, which is where a client learns that its mount was refused.
fn id_for_bytes(repo: &RepoName, session: &str) -> Result<UploadId, RegistryError> {
    refused_mount::error(repo, session).map_or_else(|| id(session), Err)
}

/// Range and length of the request body. Some clients send a `Content-Range` with the closing PUT although its body is
/// empty. It is ignored then.
fn chunk(call: &AuthorizedRequest) -> Result<ChunkHeaders, ApiError> {
    let length = content_length(call);
    let range = match call.header(&CONTENT_RANGE) {
        Some(_) if length == Some(0) => None,
        Some(range) => Some(ContentRange::parse(range)?),
        None => None,
    };
    Ok(ChunkHeaders { range, length })
}

fn content_length(call: &AuthorizedRequest) -> Option<u64> {
    call.header(&CONTENT_LENGTH)?.parse().ok()
}

fn upload_body(body: Body) -> UploadBody {
    body.into_data_stream().map_err(|error| BodyError(Box::new(error))).boxed()
}
