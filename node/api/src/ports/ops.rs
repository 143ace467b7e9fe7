//! The ops port: metrics and health for monitoring. Responses are short texts, or JSON where programs compare them.

use crate::distribution::listing::{JSON, json};
use crate::ports::starting::StartProgress;
use crate::protocol::headers::empty;
use crate::protocol::query::Query;
use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::routing::get;
use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderValue, Response, StatusCode, Uri};
use portolan_consensus::StateHashError;
use portolan_registry::{Readiness, Registry, RegistryError};
use serde::Serialize;
use std::sync::{Arc, OnceLock};

/// `Retry-After` in seconds while no state hash is available.
const RETRY_HASH: &str = "1";

/// Dependencies of the ops port.
#[derive(Clone)]
pub struct OpsApi {
    /// The use cases. Empty until the node has started, but the ops port responds from the beginning.
    pub registry: Arc<OnceLock<Arc<Registry>>>,
    /// Progress of the start, which is reported until then.
    pub start: StartProgress,
    /// Renders the metrics in the text format of Prometheus.
    pub metrics: Arc<dyn Fn() -> String + Send + Sync>,
}

/// Builds the router of the ops port: `/metrics`, `/healthz` (the process responds), `/readyz` (the node serves pulls),
/// `/readyz/fresh` (with current tags), `/readyz/write` (it accepts pushes) and `/statehash` (hash of the state).
pub fn ops_router(api: OpsApi) -> Router {
    Router::new()
        .route("/metrics", get(metrics))
        .route("/healthz", get(|| async { text(StatusCode::OK, "ok\n".to_owned()) }))
        .route("/readyz", get(ready))
        .route("/readyz/fresh", get(fresh))
        .route("/readyz/write", get(ready_to_write))
        .route("/statehash", get(state_hash))
        .fallback(|| async { empty(StatusCode::NOT_FOUND) })
        .with_state(api)
}

async fn metrics(State(api): State<OpsApi>) -> Response<Body> {
    let mut response = text(StatusCode::OK, (api.metrics)());
    let prometheus = HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
    response.headers_mut().insert(CONTENT_TYPE, prometheus);
    response
}

async fn ready(State(api): State<OpsApi>) -> Response<Body> {
    match api.registry.get() {
        Some(registry) => readiness(registry.pull_readiness(), registry.maintenance.awaited_node()),
        None => starting(&api.start),
    }
}

async fn fresh(State(api): State<OpsApi>, uri: Uri) -> Response<Body> {
    let Some(registry) = api.registry.get() else { return starting(&api.start) };
    readiness(registry.fresh_readiness(Query::of(&uri).get("region")), None)
}

async fn ready_to_write(State(api): State<OpsApi>) -> Response<Body> {
    match api.registry.get() {
        Some(registry) => readiness(registry.push_readiness().await, registry.maintenance.awaited_node()),
        None => starting(&api.start),
    }
}

/// One hash over all rows of the replicated state, and the log index up to which they are applied. Nodes of the same
/// version must report the same hash at the same index.
#[derive(Serialize)]
struct StateHashReport {
    applied: u64,
    rows: u64,
    sha256: String,
}

async fn state_hash(State(api): State<OpsApi>) -> Response<Body> {
    let Some(registry) = api.registry.get() else { return starting(&api.start) };
    match registry.state_hash().await {
        Ok(hash) => json(&StateHashReport { applied: hash.applied, rows: hash.rows, sha256: hash.digest.hex() }, JSON),
        Err(error) => no_hash(&error),
    }
}

fn no_hash(error: &StateHashError) -> Response<Body> {
    let with_retry = |status, message: &str| {
        let mut response = text(status, format!("{message}\n"));
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static(RETRY_HASH));
        response
    };
    match error {
        StateHashError::Busy => {
            with_retry(StatusCode::TOO_MANY_REQUESTS, "a state hash is being computed; retry later")
        }
        StateHashError::Stopped => with_retry(StatusCode::SERVICE_UNAVAILABLE, "this node is stopping"),
        StateHashError::Store(_) => {
            tracing::error!(
                error = error as &(dyn std::error::Error + 'static),
                "cannot read the metadata of this node to compute its hash"
            );
            let message = "cannot read the metadata of this node; see its log\n";
            text(StatusCode::INTERNAL_SERVER_ERROR, message.to_owned())
        }
    }
}

fn starting(start: &StartProgress) -> Response<Body> {
    text(StatusCode::SERVICE_UNAVAILABLE, format!("{}\n", start.report()))
}

/// Unlike the public port, the ops port reports the reasons, because only operators can reach it. `awaited` is the node
/// for which the stop of this one waits.
fn readiness(readiness: Result<Readiness, RegistryError>, awaited: Option<String>) -> Response<Body> {
    match readiness {
        Ok(readiness) if readiness.is_ready() => {
            let stop = awaited.map(|name| format!("the node has received SIGTERM, and stops when {name} is ready\n"));
            text(StatusCode::OK, format!("ready\n{}", stop.unwrap_or_default()))
        }
        Ok(Readiness { reasons }) => text(StatusCode::SERVICE_UNAVAILABLE, format!("{}\n", reasons.join("\n"))),
        Err(error) => text(StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")),
    }
}

fn text(status: StatusCode, message: String) -> Response<Body> {
    let mut response = Response::new(Body::from(message));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    response
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

    use super::no_hash;
    use http::header::RETRY_AFTER;
    use http_body_util::BodyExt;
    use portolan_consensus::StateHashError;

    #[tokio::test]
    async fn state_hash_errors_hide_internals_and_set_retry_after() {
        let broken = std::io::Error::other("/var/lib/secret: bad block");
        for (error, status, retry, words) in [
            (StateHashError::Busy, 429, true, "a state hash is being computed; retry later\n"),
            (StateHashError::Stopped, 503, true, "this node is stopping\n"),
            (StateHashError::Store(broken), 500, false, "cannot read the metadata of this node; see its log\n"),
        ] {
            let response = no_hash(&error);
            assert_eq!((response.status().as_u16(), response.headers().contains_key(RETRY_AFTER)), (status, retry));
            assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), words.as_bytes());
        }
    }
}
