//! The declaration of an operation of the admin API. Routing, `Allow`, permission, audit and `openapi.json` follow from
//! it. `endpoints` has all declarations.
//!
//! - `route`: method, path, required right and description. `parameter`: a parameter in it.
//! - `subject`: the image or repository of a request, which is parsed once for permission and handler.
//! - `call`, `reply`: the input and the output of a handler.
//!
//! - `json_body`, `typed_text`, `dry_run`: the checks that every change passes. `audit_values`: its record.

mod audit_values;
mod call;
pub(crate) mod dry_run;
mod json_body;
mod parameter;
mod reply;
mod route;
mod subject;
pub(crate) mod typed_text;

pub(crate) use call::AdminCall;
pub use parameter::{ApiParameter, ParameterKind, ParameterPlace};
pub use reply::{AgedReply, AgedTaggedReply, EndpointReply, RevisedReply, StreamReply, TaggedReply};
pub use route::{AdminRight, AdminRoute, ApiRefusal};
pub(crate) use subject::one_of;
pub use subject::{EndpointSubject, OptionalPrefix, SubjectScope};

use crate::call::AuthorizedRequest;
use crate::errors::ApiError;
use crate::protocol::query::Query;
use axum::body::Body;
use futures::future::BoxFuture;
use http::{Method, Response};
use portolan_auth::AdminAudit;
use schemars::JsonSchema;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

type ReplyFuture<R> = BoxFuture<'static, Result<R, ApiError>>;

/// A handler that has its subject already.
pub(crate) type BoundHandler = Box<dyn FnOnce(AuthorizedRequest) -> ReplyFuture<Response<Body>> + Send + Sync>;

/// An operation with the reply `R`, the request body `B` and the subject `S`.
pub struct AdminEndpoint<R, B = (), S = ()> {
    /// Everything except the handler.
    pub route: AdminRoute,
    handler: fn(AdminCall, S, B) -> ReplyFuture<R>,
}

impl AdminRoute {
    /// Completes a declaration. It does not compile if its right or its body contradicts the types of the handler.
    pub(crate) const fn handled_by<R, B, S>(
        self,
        handler: fn(AdminCall, S, B) -> ReplyFuture<R>,
    ) -> AdminEndpoint<R, B, S> {
        assert!(self.body.is_some() == (size_of::<B>() > 0), "a body needs both `accepts` and a type");
        let is_on_subject = matches!(self.right, AdminRight::OnSubject { .. });
        assert!(is_on_subject == (size_of::<S>() > 0), "a subject needs both a role on it and a type");
        AdminEndpoint { route: self, handler }
    }
}

/// An endpoint without its types, for the list of all.
pub(crate) trait AnyEndpoint: Sync {
    fn route(&self) -> &AdminRoute;

    /// Parses the subject. The handler gets the very value whose scope the permission check gets.
    fn bind(&'static self, query: &Query) -> (SubjectScope, BoundHandler);

    /// The schema of the body, and the headers and the content of the reply.
    #[cfg(test)]
    fn describe(&self, generators: [&mut schemars::SchemaGenerator; 2]) -> (Value, &[&str], Value);
}

impl<R, B, S> AnyEndpoint for AdminEndpoint<R, B, S>
where
    R: EndpointReply,
    B: Serialize + DeserializeOwned + JsonSchema + Send,
    S: EndpointSubject,
{
    fn route(&self) -> &AdminRoute {
        &self.route
    }

    fn bind(&'static self, query: &Query) -> (SubjectScope, BoundHandler) {
        let subject = S::of_query(query);
        let scope = subject.as_ref().map_or(SubjectScope::Invalid, S::scope);
        let handle = async move |request| {
            let subject = subject?;
            let (call, body) = AdminCall::of(request, &self.route);
            // A removal must be able to name everything that is stored.
            if matches!(*self.route.method, Method::POST | Method::PUT) {
                for parameter in self.route.parameters {
                    typed_text::check_parameter(&call.query, parameter.name)?;
                }
            }
            // The slot is held until the report is complete.
            let _slot = if self.route.is_expensive { Some(call.transfers.reports.take().await?) } else { None };
            let idle_ms = call.registry.config().uploads.idle_timeout_ms;
            let body: B = match self.route.body {
                Some(_) => json_body::parse(body, self.route.body_bytes, idle_ms).await?,
                None => {
                    if !self.route.method.is_safe() {
                        dry_run::check_body(body, idle_ms).await?;
                    }
                    serde_json::from_value(Value::Null)?
                }
            };
            if !self.route.method.is_safe() && !matches!(self.route.audit, AdminAudit::Described) {
                call.detail.set_values(audit_values::audit_values(
                    &self.route,
                    &call.query,
                    &serde_json::to_value(&body)?,
                ));
            }
            Ok((self.handler)(call, subject, body).await?.into_response())
        };
        (scope, Box::new(|request| Box::pin(handle(request))))
    }

    #[cfg(test)]
    fn describe(&self, [requests, replies]: [&mut schemars::SchemaGenerator; 2]) -> (Value, &[&str], Value) {
        (B::json_schema(requests).to_value(), R::HEADERS, R::content(replies))
    }
}
