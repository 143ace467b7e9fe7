//! The public port of a node that is starting. It reports the progress of the start until it can serve the API.

use crate::ports::health;
use crate::protocol::headers::{self, API_VERSION};
use crate::server::service::PortService;
use axum::body::Body;
use futures::future::BoxFuture;
use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use parking_lot::Mutex;
use portolan_oci::{ErrorBody, ErrorCode, ErrorEntry};
use std::future::ready;
use std::sync::{Arc, OnceLock};

/// `Retry-After` in seconds during a start.
const RETRY_START: &str = "5";

/// Progress of a start, shared by the start itself and the ports that report it.
#[derive(Clone, Debug, Default)]
pub struct StartProgress(Arc<Mutex<StartStep>>);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct StartStep {
    summary: String,
    details: String,
}

impl StartProgress {
    /// Sets the current step. `summary` is public, `details` are for operators only.
    pub fn set(&self, summary: impl Into<String>, details: impl Into<String>) {
        *self.0.lock() = StartStep { summary: summary.into(), details: details.into() };
    }

    /// The current step, without details that only operators may see.
    #[must_use]
    pub fn summary(&self) -> String {
        let StartStep { summary, .. } = self.get();
        if summary.is_empty() { "the node is starting".to_owned() } else { format!("the node is starting: {summary}") }
    }

    /// The current step with all details.
    #[must_use]
    pub fn report(&self) -> String {
        let details = self.get().details;
        if details.is_empty() { self.summary() } else { format!("{} ({details})", self.summary()) }
    }

    fn get(&self) -> StartStep {
        self.0.lock().clone()
    }
}

/// Serves the API once it is set. Until then, requests get 503 with the current step of the start.
pub struct StartingService<S> {
    api: Arc<OnceLock<S>>,
    progress: StartProgress,
}

impl<S: PortService> StartingService<S> {
    /// Serves `api` once it is set.
    #[must_use]
    pub fn new(api: Arc<OnceLock<S>>, progress: StartProgress) -> Self {
        Self { api, progress }
    }
}

impl<S: PortService> PortService for StartingService<S> {
    fn answer(&self, request: Request<Body>) -> BoxFuture<'static, Response<Body>> {
        if let Some(api) = self.api.get() {
            return api.answer(request);
        }
        let mut response = if request.uri().path().starts_with("/readyz") {
            health::status_response(false)
        } else {
            unavailable(self.progress.summary())
        };
        headers::complete(&mut response, request.method() == Method::HEAD);
        Box::pin(ready(response))
    }

    fn is_stale(&self) -> bool {
        self.api.get().is_some_and(PortService::is_stale)
    }
}

fn unavailable(message: String) -> Response<Body> {
    let entry = ErrorEntry { code: ErrorCode::Unavailable, message, detail: None };
    let body = serde_json::to_vec(&ErrorBody { errors: vec![entry] }).unwrap_or_default();
    let mut response = Response::new(Body::from(body));
    *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert(RETRY_AFTER, HeaderValue::from_static(RETRY_START));
    headers.insert(API_VERSION, HeaderValue::from_static("registry/2.0"));
    response
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{StartProgress, StartingService};
    use crate::server::service::PortService;
    use axum::Router;
    use axum::body::Body;
    use axum::routing::get;
    use http::Request;
    use http_body_util::BodyExt;
    use std::sync::{Arc, OnceLock};

    async fn fetch(service: &impl PortService, path: &str) -> (u16, Option<String>, String) {
        let request = Request::get(path).body(Body::empty()).unwrap();
        let response = service.answer(request).await;
        let retry = response.headers().get("retry-after").map(|value| value.to_str().unwrap().to_owned());
        let status = response.status().as_u16();
        let body = response.into_body().collect().await.unwrap().to_bytes();
        (status, retry, String::from_utf8(body.to_vec()).unwrap())
    }

    #[tokio::test]
    async fn a_starting_node_reports_its_progress_until_it_serves() {
        let (api, progress) = (Arc::new(OnceLock::<Router>::new()), StartProgress::default());
        let service = StartingService::new(Arc::clone(&api), progress.clone());
        assert!(fetch(&service, "/v2/").await.2.contains("\"the node is starting\""));
        progress.set("it waits for b", "b: 10.0.0.2:7000: connection refused");
        let (status, retry, body) = fetch(&service, "/v2/a/manifests/t").await;
        assert_eq!((status, retry.as_deref()), (503, Some("5")));
        assert_eq!(body, r#"{"errors":[{"code":"UNAVAILABLE","message":"the node is starting: it waits for b"}]}"#);
        assert_eq!(fetch(&service, "/readyz/write").await, (503, None, "not ready\n".to_owned()));
        assert_eq!(progress.report(), "the node is starting: it waits for b (b: 10.0.0.2:7000: connection refused)");
        api.set(Router::new().route("/v2/", get(|| async { "here" }))).unwrap();
        assert_eq!(fetch(&service, "/v2/").await, (200, None, "here".to_owned()));
    }
}
