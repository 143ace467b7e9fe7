//! The input of a handler.

use crate::errors::ApiError;
use crate::limits::concurrency::ConcurrencyLimits;
use crate::protocol::external_url::external_url;
use crate::protocol::headers;
use crate::protocol::query::Query;
use crate::telemetry::audit_event::AuditDetail;
use axum::body::Body;
use http::header::{IF_RANGE, RANGE, USER_AGENT};
use http::request::Parts;
use http::{HeaderName, Method};
use portolan_auth::Identity;
use portolan_oci::range::if_range_matches;
use portolan_oci::{ByteRanges, Digest};
use portolan_registry::Registry;
use portolan_registry::inventory::SITE_AGENT;
use portolan_registry::stats::UseCounter;
use std::sync::Arc;

/// A request that has passed routing and the permission check.
pub(crate) struct AuthorizedRequest {
    pub(crate) registry: Arc<Registry>,
    pub(crate) transfers: Arc<ConcurrencyLimits>,
    pub(crate) parts: Parts,
    pub(crate) query: Query,
    pub(crate) body: Body,
    pub(crate) identity: Arc<Identity>,
    /// Whether everybody may read the response.
    pub(crate) is_public: bool,
    /// What the audit log records about a change besides its path and query.
    pub(crate) detail: AuditDetail,
    /// Whether the public port uses TLS.
    pub(crate) https: bool,
}

impl AuthorizedRequest {
    pub(crate) fn is_head(&self) -> bool {
        self.parts.method == Method::HEAD
    }

    /// The counter of the usage statistics. `None` for the requests of the console, of backups and of drills.
    pub(crate) fn counter(&self) -> Option<&Arc<UseCounter>> {
        (!headers::is_from_portolan(&self.parts.headers)).then_some(&self.registry.pull_times.counter)
    }

    pub(crate) fn is_from_site(&self) -> bool {
        self.header(&USER_AGENT).is_some_and(|agent| agent.ends_with(SITE_AGENT))
    }

    /// `None` if the header is missing or not text.
    pub(crate) fn header(&self, name: &HeaderName) -> Option<&str> {
        self.parts.headers.get(name).and_then(|value| value.to_str().ok())
    }

    /// The requested ranges, unless `If-Range` names other content (RFC 9110, section 13.1.5).
    pub(crate) fn requested_ranges(&self, digest: &Digest) -> Result<Option<ByteRanges>, ApiError> {
        let Some(range) = self.header(&RANGE) else { return Ok(None) };
        if self.parts.headers.get(IF_RANGE).is_some_and(|tag| !if_range_matches(tag.as_bytes(), digest)) {
            return Ok(None);
        }
        Ok(ByteRanges::parse(range, self.registry.config().limits.ranges)?)
    }

    /// The URL at which the client reaches this registry, such as `https://registry.example.org`, if the host is valid.
    ///
    /// `X-Forwarded-Proto` and `X-Forwarded-Host` take precedence, even from untrusted senders: only the sender gets
    /// the response, so a false value misleads nobody else.
    pub(crate) fn external_url(&self) -> Option<String> {
        external_url(&self.parts, self.https, true)
    }
}
