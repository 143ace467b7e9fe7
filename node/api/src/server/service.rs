//! The interface between the connections of a port and what the port serves.

use axum::Router;
use axum::body::Body;
use futures::future::BoxFuture;
use http::{Request, Response};
use tower::ServiceExt;

/// Answers the requests of a port.
pub trait PortService: Send + Sync + 'static {
    /// Answers a request. Errors are responses too.
    ///
    /// The future has its own memory, because a connection reserves that of its next request, also while it is idle.
    fn answer(&self, request: Request<Body>) -> BoxFuture<'static, Response<Body>>;

    /// Whether load balancers should avoid this node, because it has lost contact with its cluster.
    fn is_stale(&self) -> bool {
        false
    }
}

impl PortService for Router {
    fn answer(&self, request: Request<Body>) -> BoxFuture<'static, Response<Body>> {
        let answered = self.clone().oneshot(request);
        Box::pin(async move {
            match answered.await {
                Ok(response) => response,
                Err(never) => match never {},
            }
        })
    }
}
