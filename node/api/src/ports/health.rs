//! Readiness for pulls and pushes on the public port, for load balancers that cannot reach the ops port. Every client
//! has access here, so a response contains no reasons, and frequent requests are cheap.

use crate::protocol::query::Query;
use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::routing::get;
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use http::{HeaderValue, Response, StatusCode, Uri};
use portolan_registry::{Readiness, Registry, RegistryError};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// Time for which the result of a push check is reused, because each check asks the leader.
const SHARED_FOR: Duration = Duration::from_millis(250);

struct HealthEndpoint {
    registry: Arc<Registry>,
    /// Time and result of the last push check.
    writable: Mutex<Option<(Instant, bool)>>,
}

/// `/readyz` (the node serves pulls), `/readyz/fresh` (with current tags) and `/readyz/write` (it accepts pushes).
pub(crate) fn health_router(registry: Arc<Registry>) -> Router {
    Router::new()
        .route("/readyz", get(ready))
        .route("/readyz/fresh", get(fresh))
        .route("/readyz/write", get(ready_to_write))
        .with_state(Arc::new(HealthEndpoint { registry, writable: Mutex::default() }))
}

async fn ready(State(health): State<Arc<HealthEndpoint>>) -> Response<Body> {
    status_response(is_ready(&health.registry.pull_readiness()))
}

async fn fresh(State(health): State<Arc<HealthEndpoint>>, uri: Uri) -> Response<Body> {
    status_response(is_ready(&health.registry.fresh_readiness(Query::of(&uri).get("region"))))
}

async fn ready_to_write(State(health): State<Arc<HealthEndpoint>>) -> Response<Body> {
    status_response(health.is_writable().await)
}

impl HealthEndpoint {
    async fn is_writable(&self) -> bool {
        // A stopping node has to report this immediately, not after `SHARED_FOR`.
        if !is_ready(&self.registry.pull_readiness()) {
            return false;
        }
        let mut known = self.writable.lock().await;
        if let Some((_, writable)) = known.filter(|(at, _)| at.elapsed() < SHARED_FOR) {
            return writable;
        }
        let writable = is_ready(&self.registry.push_readiness().await);
        *known = Some((Instant::now(), writable));
        writable
    }
}

fn is_ready(readiness: &Result<Readiness, RegistryError>) -> bool {
    readiness.as_ref().is_ok_and(Readiness::is_ready)
}

/// A response with 200 or 503, and without reasons.
pub(crate) fn status_response(ready: bool) -> Response<Body> {
    let (status, text) =
        if ready { (StatusCode::OK, "ready\n") } else { (StatusCode::SERVICE_UNAVAILABLE, "not ready\n") };
    let mut response = Response::new(Body::from(text));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}
