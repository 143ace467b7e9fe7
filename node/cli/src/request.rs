//! HTTP requests to a node and their responses, independent of the transport.

use crate::response_warnings::ResponseWarnings;
use http::Method;
use parking_lot::Mutex;
use portolan_https::ResponseBody;
use std::time::Duration;

/// Default time limit of a request.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub struct NodeRequest<'a> {
    pub(crate) method: Method,
    /// Path and query.
    pub(crate) target: String,
    /// The `Authorization` header. `None`: the client decides.
    pub(crate) authorization: Option<&'a str>,
    /// `ETag` of the content that a change may replace; `None` permits any.
    pub(crate) if_match: Option<String>,
    /// Body, as JSON.
    pub(crate) body: Option<String>,
    /// Time limit for the whole response, or for the head of a download.
    pub(crate) timeout: Duration,
    /// Takes the body of a successful response, which may be too large for the memory.
    pub(crate) download: Option<&'a DownloadSlot>,
}

/// The place for the body of a successful response.
#[derive(Default)]
pub(crate) struct DownloadSlot {
    /// Offset in bytes at which the content has to begin.
    pub(crate) offset: u64,
    /// The body, once the response has arrived.
    pub(crate) body: Mutex<Option<ResponseBody>>,
}

impl<'a> NodeRequest<'a> {
    /// Creates a GET request with the default time limit.
    pub fn get(target: impl Into<String>) -> Self {
        Self {
            method: Method::GET,
            target: target.into(),
            authorization: None,
            if_match: None,
            body: None,
            timeout: TIMEOUT,
            download: None,
        }
    }

    /// The same request with these credentials.
    pub(crate) fn signed(&self, authorization: &'a str) -> Self {
        Self { authorization: Some(authorization), ..self.clone() }
    }
}

pub struct NodeResponse {
    /// The HTTP status.
    pub(crate) status: u16,
    pub(crate) body: String,
    /// `ETag` of the content, if the node sends one.
    pub(crate) etag: Option<String>,
    /// Warnings and staleness, from the headers.
    pub(crate) warnings: ResponseWarnings,
}
