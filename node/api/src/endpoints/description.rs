//! `/api/v1/openapi.json`: the description of the admin API.

use crate::distribution::listing::JSON;
use crate::endpoint::{AdminEndpoint, AdminRight, AdminRoute, AnyEndpoint, EndpointReply};
use axum::body::Body;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderValue, Method, Response};
use schemars::SchemaGenerator;
use serde_json::{Value, json};

pub(super) const ENDPOINTS: &[&dyn AnyEndpoint] = &[&READ_DESCRIPTION];

pub const READ_DESCRIPTION: AdminEndpoint<DescriptionReply> =
    AdminRoute::new(&Method::GET, "openapi.json", "readDescription", AdminRight::EVERYBODY)
        .summary("Get this OpenAPI description.")
        .returns(&[(200, "The operations of the admin API of this node.")])
        .handled_by(|_, (), ()| Box::pin(async move { Ok(DescriptionReply) }));

/// The committed file, which the tests of `openapi` generate.
pub(crate) const DESCRIPTION: &str = include_str!("../../openapi.json");

/// The text of the description.
pub struct DescriptionReply;

impl EndpointReply for DescriptionReply {
    type Report = Value;

    fn into_response(self) -> Response<Body> {
        let mut response = Response::new(Body::from(DESCRIPTION));
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(JSON));
        response.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from(DESCRIPTION.len()));
        response
    }

    fn content(_: &mut SchemaGenerator) -> Value {
        json!({JSON: {"schema": {"$ref": "#/components/schemas/Description"}}})
    }
}
