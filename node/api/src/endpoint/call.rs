//! The input of a handler of the admin API.

use super::route::{AdminRight, AdminRoute};
use super::subject::SubjectScope;
use crate::call::AuthorizedRequest;
use crate::errors::ApiError;
use crate::limits::concurrency::ConcurrencyLimits;
use crate::protocol::query::{Query, segments};
use crate::telemetry::audit_event::AuditDetail;
use axum::body::Body;
use http::request::Parts;
use portolan_auth::{Identity, Who};
use portolan_oci::PageSize;
use portolan_registry::Registry;
use std::sync::Arc;

/// A permitted request, without its subject and its body.
pub(crate) struct AdminCall {
    pub(crate) registry: Arc<Registry>,
    pub(crate) transfers: Arc<ConcurrencyLimits>,
    pub(crate) identity: Arc<Identity>,
    pub(crate) detail: AuditDetail,
    pub(crate) parts: Parts,
    /// Only the declared parameters, so that the description lacks none.
    pub(crate) query: Query,
    /// The variable segment of the path; empty without one.
    pub(crate) name: String,
}

impl AdminCall {
    pub(super) fn of(request: AuthorizedRequest, route: &AdminRoute) -> (Self, Body) {
        let AuthorizedRequest { registry, transfers, identity, detail, parts, body, .. } = request;
        let mut query = Query::default();
        query.add(&request.query, &route.parameters.iter().map(|parameter| parameter.name).collect::<Vec<_>>());
        let mut from_end = route.path.rsplit('/').zip(segments(parts.uri.path()).into_iter().rev());
        let name = from_end.find(|(word, _)| word.starts_with('{')).unwrap_or_default().1.into_owned();
        (Self { registry, transfers, identity, detail, parts, query, name }, body)
    }

    /// The host under which the client knows this registry.
    pub(crate) fn host(&self) -> String {
        let header = self.parts.headers.get(http::header::HOST).and_then(|host| host.to_str().ok());
        self.parts.uri.authority().map(http::uri::Authority::as_str).or(header).unwrap_or_default().to_owned()
    }

    /// The client, as the state records the author of a change.
    pub(crate) fn by(&self) -> String {
        self.identity.to_string()
    }

    /// Whether the client may see a part of a response that names the images of another subject than the requested one.
    pub(crate) fn may_inspect(&self, scope: &SubjectScope) -> Result<bool, ApiError> {
        Ok(matches!(self.identity.who, Who::AdminToken)
            || self.registry.access.has(&self.identity, &AdminRight::READERS_OR_OBSERVERS.need(scope))?)
    }

    /// A query parameter that is `true` or `false`. Without it, `false` applies.
    pub(crate) fn flag(&self, key: &'static str) -> Result<bool, ApiError> {
        match self.query.get(key) {
            None | Some("false") => Ok(false),
            Some("true") => Ok(true),
            Some(_) => Err(ApiError::Query { key, reason: "must be true or false".to_owned() }),
        }
    }

    /// Also records it for the audit log.
    pub(crate) fn is_dry_run(&self) -> Result<bool, ApiError> {
        self.flag("dry_run").inspect(|is_dry_run| self.detail.set_dry_run(*is_dry_run))
    }

    /// A query parameter that the request must have. `advice` says what to give.
    pub(crate) fn required(&self, key: &'static str, advice: &str) -> Result<&str, ApiError> {
        self.query.get(key).ok_or_else(|| ApiError::missing(key, advice))
    }

    /// The parameter `n`. `limits.page_entries` is its default and its maximum.
    pub(crate) fn page_size(&self) -> Result<usize, ApiError> {
        Ok(PageSize::parse(self.query.get("n"), self.registry.config().limits.page_entries.max(1))?.get())
    }

    /// The last entry of the previous page.
    pub(crate) fn after(&self) -> Option<&str> {
        self.query.get("after").filter(|after| !after.is_empty())
    }
}
