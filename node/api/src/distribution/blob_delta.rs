//! Answers the `GET` of a blob with a delta, if a site proposes bases.

use crate::call::AuthorizedRequest;
use crate::distribution::multipart::content_range;
use crate::errors::ApiError;
use crate::protocol::headers;
use crate::server::body::BlobBody;
use axum::body::Body;
use futures::StreamExt;
use http::header::{CACHE_CONTROL, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, ETAG, RETRY_AFTER};
use http::{HeaderName, HeaderValue, Response, StatusCode};
use portolan_oci::{Digest, RepoName};
use portolan_registry::RegistryError;
use portolan_registry::inventory::{DELTA_BASE, DELTA_BASES, DELTA_MEDIA_TYPE};
use portolan_replication::deltas::{DeltaOffer, EncodedDelta};
use std::sync::Arc;

pub(crate) static BASES: HeaderName = HeaderName::from_static(DELTA_BASES);

/// Returns `None` if the client gets the blob itself.
pub(crate) async fn read(
    call: &mut AuthorizedRequest,
    repo: &RepoName,
    digest: &Digest,
) -> Result<Option<Response<Body>>, ApiError> {
    let proposed = call.header(&BASES).unwrap_or_default().split(',');
    let bases: Vec<Digest> = proposed.filter_map(|base| base.trim().parse().ok()).collect();
    match call.registry.repositories.blob_delta(repo, digest, &bases).await? {
        DeltaOffer::Ready(delta) => send(call, delta).await.map(Some),
        // The encoding of a large layer takes longer than a site or a proxy waits for a response.
        DeltaOffer::Pending => {
            let mut response = headers::unstored(headers::empty(StatusCode::ACCEPTED));
            response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
            Ok(Some(response))
        }
        DeltaOffer::Refused => Ok(None),
    }
}

async fn send(call: &mut AuthorizedRequest, delta: Arc<EncodedDelta>) -> Result<Response<Body>, ApiError> {
    let size = delta.size;
    let parts = call.requested_ranges(&delta.digest)?.map(|ranges| ranges.resolve(size)).transpose();
    let parts = parts.map_err(|_| RegistryError::RangeUnsatisfiable { size })?;
    // A request for several ranges gets the whole delta.
    let part = parts.filter(|parts| parts.len() == 1).and_then(|mut parts| parts.pop());
    let (range, slot) = (part.clone().unwrap_or(0..size), call.transfers.downloads.take().await?);
    let length = range.end - range.start;
    let body = BlobBody::new(Arc::clone(&delta).read(range).map(Ok).boxed(), length, slot);
    let mut response = Response::new(Body::new(body));
    if let Some(part) = part {
        *response.status_mut() = StatusCode::PARTIAL_CONTENT;
        response.headers_mut().insert(CONTENT_RANGE, headers::text(content_range(&part, size)));
    }
    response.headers_mut().extend([
        (CONTENT_TYPE, HeaderValue::from_static(DELTA_MEDIA_TYPE)),
        (CONTENT_LENGTH, HeaderValue::from(length)),
        // No cache may return it for the blob, which has the same URL.
        (CACHE_CONTROL, HeaderValue::from_static("private, no-store")),
        (ETAG, headers::text(format!("\"{}\"", delta.digest))),
        (HeaderName::from_static(DELTA_BASE), headers::text(delta.base.to_string())),
    ]);
    Ok(response)
}
