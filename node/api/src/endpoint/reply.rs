//! The output of a handler: a report, or a wrapper that adds headers.

use crate::distribution::listing::{JSON, ReportWithAge, json, with_age};
use crate::protocol::headers;
use axum::body::Body;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response};
use portolan_oci::Digest;
use portolan_registry::Staleness;
use schemars::{JsonSchema, SchemaGenerator};
use serde::Serialize;
use serde_json::{Value, json};
use std::marker::PhantomData;

const BYTES: &str = "application/octet-stream";

/// The successful response of an operation.
pub trait EndpointReply {
    /// The type as which a client parses the body.
    type Report;
    /// Headers besides the id of the request.
    const HEADERS: &'static [&'static str] = &[];

    fn into_response(self) -> Response<Body>;

    /// Media type and schema of the body, for OpenAPI.
    fn content(schemas: &mut SchemaGenerator) -> Value;
}

impl<T: Serialize + JsonSchema> EndpointReply for T {
    type Report = T;

    fn into_response(self) -> Response<Body> {
        json(&self, JSON)
    }

    fn content(schemas: &mut SchemaGenerator) -> Value {
        json!({JSON: {"schema": schemas.subschema_for::<T>()}})
    }
}

/// A report that states its age if no leader has confirmed it. The handler may add a status or a link.
pub struct AgedReply<T>(pub(crate) Response<Body>, PhantomData<T>);

impl<T: Serialize> AgedReply<T> {
    pub(crate) fn new(report: &T, stale: Option<Staleness>) -> Self {
        Self(with_age(report, stale), PhantomData)
    }
}

impl<T: Serialize + JsonSchema> EndpointReply for AgedReply<T> {
    type Report = T;
    const HEADERS: &'static [&'static str] = &["Warning", "Age"];

    fn into_response(self) -> Response<Body> {
        self.0
    }

    fn content(schemas: &mut SchemaGenerator) -> Value {
        ReportWithAge::<T>::content(schemas)
    }
}

/// An [`AgedReply`] to which the handler may have added an `ETag`.
pub struct AgedTaggedReply<T>(pub(crate) AgedReply<T>);

impl<T: Serialize + JsonSchema> EndpointReply for AgedTaggedReply<T> {
    type Report = T;
    const HEADERS: &'static [&'static str] = &["Warning", "Age", "OptionalETag"];

    fn into_response(self) -> Response<Body> {
        self.0.into_response()
    }

    fn content(schemas: &mut SchemaGenerator) -> Value {
        AgedReply::<T>::content(schemas)
    }
}

/// A report with an `ETag`. It identifies only the settings that a change replaces.
pub struct TaggedReply<T>(pub(crate) Digest, pub(crate) T);

impl<T: Serialize + JsonSchema> EndpointReply for TaggedReply<T> {
    type Report = T;
    const HEADERS: &'static [&'static str] = &["ETag"];

    fn into_response(self) -> Response<Body> {
        let mut response = self.1.into_response();
        headers::etag(response.headers_mut(), &self.0);
        response
    }

    fn content(schemas: &mut SchemaGenerator) -> Value {
        T::content(schemas)
    }
}

/// A report whose `ETag` is its revision.
pub struct RevisedReply<T>(pub(crate) u64, pub(crate) T);

impl<T: Serialize + JsonSchema> EndpointReply for RevisedReply<T> {
    type Report = T;
    const HEADERS: &'static [&'static str] = &["ETag"];

    fn into_response(self) -> Response<Body> {
        let mut response = self.1.into_response();
        response.headers_mut().insert(http::header::ETAG, headers::text(format!("\"{}\"", self.0)));
        response
    }

    fn content(schemas: &mut SchemaGenerator) -> Value {
        T::content(schemas)
    }
}

/// Bytes of any length.
pub struct StreamReply(pub(crate) Body);

impl EndpointReply for StreamReply {
    type Report = Self;

    fn into_response(self) -> Response<Body> {
        let mut response = Response::new(self.0);
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(BYTES));
        response
    }

    fn content(_: &mut SchemaGenerator) -> Value {
        json!({BYTES: {"schema": {"type": "string", "contentMediaType": BYTES}}})
    }
}
