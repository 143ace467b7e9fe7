//! `/v2/NAME/blobs/DIGEST`.

use crate::call::AuthorizedRequest;
use crate::distribution::blob_delta;
use crate::distribution::manifests::deleted_response;
use crate::distribution::multipart::{Multipart, content_range};
use crate::errors::ApiError;
use crate::protocol::headers;
use crate::server::body::BlobBody;
use crate::server::serve::sendfile::{FileBody, FileLane};
use axum::body::Body;
use http::header::{ACCEPT_RANGES, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, IF_RANGE, LOCATION, USER_AGENT};
use http::{HeaderValue, Response, StatusCode};
use portolan_oci::{Digest, RepoName};
use portolan_registry::BlobDownload;
use portolan_replication::{BlobSource, DirectContent, OpenedBlob};

pub(crate) async fn read(
    call: &mut AuthorizedRequest,
    repo: &RepoName,
    digest: &Digest,
    has_rate_limit: bool,
) -> Result<Response<Body>, ApiError> {
    let is_public = call.is_public;
    let is_ollama = call.parts.headers.get(USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"ollama/"));
    let mut response = if headers::is_not_modified(&call.parts.headers, digest) {
        call.registry.repositories.blob_stat(repo, digest).await?;
        headers::empty(StatusCode::NOT_MODIFIED)
    } else if call.is_head() {
        let stat = call.registry.repositories.blob_check(repo, digest).await?;
        blob_response(call, Body::empty(), stat.size)
    } else if call.parts.headers.contains_key(&blob_delta::BASES)
        && let Some(delta) = Box::pin(blob_delta::read(call, repo, digest)).await?
    {
        return Ok(delta);
    } else {
        open(call, repo, digest, has_rate_limit).await?
    };
    headers::content(response.headers_mut(), digest);
    if response.status() == StatusCode::TEMPORARY_REDIRECT {
        return Ok(headers::unstored(response));
    }
    // Ollama expects a redirect to a CDN, and reads the address from any response.
    if is_ollama {
        response.headers_mut().insert(LOCATION, headers::text(call.parts.uri.path()));
    }
    headers::immutable(response.headers_mut(), is_public);
    Ok(response)
}

async fn open(
    call: &mut AuthorizedRequest,
    repo: &RepoName,
    digest: &Digest,
    has_rate_limit: bool,
) -> Result<Response<Body>, ApiError> {
    let ranges = call.requested_ranges(digest)?;
    let lane = call.parts.extensions.get::<FileLane>().cloned();
    let slot = call.transfers.downloads.take().await?;
    // A bucket would compare `If-Range` with an `ETag` of its own.
    let may_redirect =
        !has_rate_limit && call.query.get("redirect") != Some("false") && !call.parts.headers.contains_key(IF_RANGE);
    let opened = call.registry.repositories.blob_download(repo, digest, ranges.as_ref(), may_redirect).await?;
    let OpenedBlob { size, parts, source, stream, direct } = match opened {
        BlobDownload::Opened(opened) => opened,
        BlobDownload::Redirect(url) => {
            let mut response = headers::empty(StatusCode::TEMPORARY_REDIRECT);
            response.headers_mut().insert(LOCATION, headers::text(url));
            return Ok(response);
        }
    };
    tracing::debug!(%repo, %digest, source = source.label(), parts = parts.len(), "blob opened");
    let mut response = match parts.as_slice() {
        [part] => {
            let length = part.end - part.start;
            let body = match (direct, lane) {
                (Some(DirectContent::Memory(bytes)), _) => Body::from(bytes),
                (Some(DirectContent::File(file)), Some(lane)) if length > 0 => {
                    Body::new(FileBody::new(lane, file, slot))
                }
                _ => Body::new(BlobBody::new(stream, length, slot)),
            };
            let mut response = blob_response(call, body, length);
            if ranges.is_some() {
                response.headers_mut().insert(CONTENT_RANGE, headers::text(content_range(part, size)));
            }
            response
        }
        parts => {
            let multipart = Multipart::new(parts, size);
            let (kind, length) = (headers::text(multipart.content_type()), multipart.length());
            let body = BlobBody::new(multipart.delimit(stream), length, slot);
            let mut response = blob_response(call, Body::new(body), length);
            response.headers_mut().insert(CONTENT_TYPE, kind);
            response
        }
    };
    if ranges.is_some() {
        *response.status_mut() = StatusCode::PARTIAL_CONTENT;
    }
    response.headers_mut().insert(headers::SOURCE, source_of(source));
    Ok(response)
}

/// Source of the bytes: `local`, `following` (a transfer in progress), or `peer` or `through` with the id of the
/// holder.
fn source_of(source: BlobSource) -> HeaderValue {
    match source {
        BlobSource::Local | BlobSource::Following | BlobSource::Bucket => HeaderValue::from_static(source.label()),
        BlobSource::Peer(node) | BlobSource::Through(node) => headers::text(format!("{} {node}", source.label())),
    }
}

fn blob_response(call: &mut AuthorizedRequest, body: Body, length: u64) -> Response<Body> {
    let mut response = headers::reply(&mut call.parts.headers, body);
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    headers.insert(CONTENT_LENGTH, HeaderValue::from(length));
    headers.insert(ACCEPT_RANGES, HeaderValue::from_static("bytes"));
    response
}

pub(crate) async fn delete(
    call: AuthorizedRequest,
    repo: RepoName,
    digest: Digest,
) -> Result<Response<Body>, ApiError> {
    let deleted = call.registry.deletions.delete_blob(&repo, &digest).await?;
    Ok(deleted_response(&deleted.silent))
}
