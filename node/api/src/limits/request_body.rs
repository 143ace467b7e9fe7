//! Reads a whole request body into memory: a manifest, the JSON of a change request, or a form.

use crate::errors::ApiError;
use axum::body::Body;
use bytes::{Bytes, BytesMut};
use http_body::Body as _;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use std::time::Duration;
use tokio::time::timeout;

/// Largest JSON and largest form, in bytes. Both take a few lines.
pub(crate) const SMALL_BODY_BYTES: usize = 64 * 1024;

/// Why a request body could not be read.
pub(crate) enum RequestBodyError {
    /// The body exceeds the limit.
    TooLong,
    /// The client sent nothing for the idle time.
    Idle,
    /// The body ended early.
    Broken(Box<dyn std::error::Error + Send + Sync>),
}

/// Reads a body, with at most `limit` bytes in memory. Fails if the client sends nothing for `idle_ms`.
pub(crate) async fn read_request_body(body: Body, limit: u64, idle_ms: u64) -> Result<Bytes, RequestBodyError> {
    // The announced length is enough to refuse a body before the client sends it.
    if body.size_hint().lower() > limit {
        return Err(RequestBodyError::TooLong);
    }
    let mut body = Limited::new(body, usize::try_from(limit).unwrap_or(usize::MAX));
    let mut bytes = BytesMut::new();
    loop {
        match timeout(Duration::from_millis(idle_ms), body.frame()).await {
            Err(_) => return Err(RequestBodyError::Idle),
            Ok(None) => return Ok(bytes.freeze()),
            Ok(Some(Ok(frame))) => {
                if let Some(data) = frame.data_ref() {
                    bytes.extend_from_slice(data);
                }
            }
            Ok(Some(Err(error))) if error.is::<LengthLimitError>() => return Err(RequestBodyError::TooLong),
            Ok(Some(Err(error))) => return Err(RequestBodyError::Broken(error)),
        }
    }
}

/// Reads JSON or a form. Fails if the client sends nothing for `idle_ms`.
pub async fn read_small_body(body: Body, idle_ms: u64) -> Result<Bytes, ApiError> {
    read_body_up_to(body, SMALL_BODY_BYTES, idle_ms).await
}

pub(crate) async fn read_body_up_to(body: Body, limit: usize, idle_ms: u64) -> Result<Bytes, ApiError> {
    read_request_body(body, limit as u64, idle_ms).await.map_err(|error| match error {
        RequestBodyError::TooLong => ApiError::BodyTooLong { limit },
        RequestBodyError::Idle => ApiError::BodySilent { idle_ms },
        RequestBodyError::Broken(error) => ApiError::BodyBroken(error),
    })
}
