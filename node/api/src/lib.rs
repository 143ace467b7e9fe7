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
//! In reading order; each group imports only from those before it:
//!
//! - `protocol`: paths, queries and headers.
//! - [`public_api`], [`errors`]: what this layer needs from the node, and the status of each failure.
//! - `limits`: concurrency, rates and sizes.
//! - `server`: connections.
//! - `telemetry`: the metrics, the log line, the span and the audit event of a request.
//! - `identification`, `call`: the sender of a request, and the input of a handler.
//! - `distribution`: the handlers of `/v2/`.
//! - [`endpoint`], [`endpoints`]: the declaration of an operation of `/api/v1/`, and all such operations.
//! - `dispatch`: from a request to its handler. `openapi` generates the description of the admin API.
//! - `ports`: the services of the public port and the ops port.

// The futures of the use cases are nested deeply.
#![recursion_limit = "256"]

mod call;
mod dispatch;
mod distribution;
pub mod endpoint;
pub mod endpoints;
pub mod errors;
mod identification;
mod limits;
#[cfg(test)]
mod openapi;
mod ports;
mod protocol;
pub mod public_api;
mod server;
mod telemetry;

pub use dispatch::{authorize, middleware};
pub use distribution::listing;
pub use distribution::listing::ReportAge;
pub use limits::{concurrency, request_body};
pub use ports::ops::{OpsApi, ops_router};
pub use ports::public_service::{PageRoutes, PublicService};
pub use ports::starting::{StartProgress, StartingService};
pub use protocol::proxy_network::ProxyNetwork;
pub use protocol::query::encode as encode_query;
pub use protocol::{cookie, external_url, headers, query};
pub use public_api::PublicApi;
pub use server::client_info;
pub use server::incoming::{AcceptedConnection, ConnectionIo, tcp_incoming};
pub use server::serve::{ServeLimits, ServerStop, serve};
pub use server::service::PortService;
pub use telemetry::request_log::{LineWriter, REQUEST_LOG_TARGET, RequestLog, set_request_log};
pub use telemetry::span::RequestSpanSubscriber;
