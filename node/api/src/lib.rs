//! The HTTP layer: the registry API, the admin API and health. Only this crate and the pages in `console` use axum.
//!
//! The path of a request:
//!
//! ```text
//!  serve ── connection ──▶ public_service
//!                            │
//!                          middleware: request id, limits, log line, metrics
//!                            │
//!                          route: method + path + query ──▶ auth::Action
//!                            │
//!                          authorize: registry::AccessControl ──▶ Identity, Permission ──▶ audit log
//!                            │                                  │
//!                          a handler per resource          challenge: where to get a token
//!                            │
//!                          registry (use case) ──▶ response; errors: the table of statuses
//! ```
//!
//! Decisions about content belong in the registry crate. A handler only converts headers to the types of a use case,
//! and the result to headers.
//!
//! In reading order: `public_api`, `route`, `query` and `redirect`, `dispatch`, `authorize`, `challenge`,
//! `external_url`, `rates` and `audit_event`, `call`, the handlers (`base`, `token`, `manifests`, `blobs`, `uploads`,
//! `listing`, and `admin` with `endpoint`, `endpoints`, `json_body` and `openapi`), `cookie`,
//! `request_body`, `errors`, `headers`, `body` and `multipart`, `concurrency`, `middleware` with `client_info`,
//! `proxy_network`, `meter`, `request_metrics`, `request_log` and `span`, `health`, `service`, `public_service` with
//! `cors`, `ops`, `starting`, `incoming`, `serve` with `connections`, `activity`, `connection_traffic`, `stall`,
//! `linger` and `deferred`.

// The futures of the use cases are nested deeply.
#![recursion_limit = "256"]

mod activity;
mod admin;
mod audit_event;
pub mod authorize;
mod base;
mod blob_delta;
mod blobs;
mod body;
mod call;
mod challenge;
pub mod client_info;
pub mod concurrency;
mod connection_traffic;
mod connections;
pub mod cookie;
mod cors;
mod deferred;
mod dispatch;
mod dry_run;
pub mod endpoint;
pub mod endpoints;
pub mod errors;
pub mod external_url;
mod forwarded;
pub mod headers;
mod health;
mod identification;
mod incoming;
mod json_body;
mod linger;
pub mod listing;
mod manifests;
mod meter;
pub mod middleware;
mod mirror;
mod multipart;
#[cfg(test)]
mod openapi;
mod ops;
mod proxy_network;
pub mod public_api;
mod public_service;
pub mod query;
mod rates;
mod redirect;
pub mod request_body;
mod request_limits;
mod request_log;
mod request_metrics;
mod route;
mod serve;
mod service;
mod span;
mod stall;
mod starting;
mod token;
mod typed_text;
mod uploads;

pub use incoming::{AcceptedConnection, ConnectionIo, tcp_incoming};
pub use listing::ReportAge;
pub use ops::{OpsApi, ops_router};
pub use proxy_network::ProxyNetwork;
pub use public_api::PublicApi;
pub use public_service::{PageRoutes, PublicService};
pub use query::encode as encode_query;
pub use request_log::{LineWriter, REQUEST_LOG_TARGET, RequestLog, set_request_log};
pub use serve::{ServeLimits, ServerStop, serve};
pub use service::PortService;
pub use span::RequestSpanSubscriber;
pub use starting::{StartProgress, StartingService};
