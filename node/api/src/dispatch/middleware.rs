//! The middleware of the public API. It assigns a request id and a slot to each request, and logs and measures it.

use crate::errors::respond;
use crate::limits::concurrency::QueuedRequestLimit;
use crate::limits::request_limits::{RequestKind, RequestLimits};
use crate::protocol::external_url::ConfiguredUrl;
use crate::protocol::headers::{self, REQUEST_ID};
use crate::protocol::proxy_network::ProxyNetwork;
use crate::server::client_info::ClientInfo;
use crate::telemetry::meter::{MeterInput, MeteredBody, RequestMeter};
use crate::telemetry::request_metrics::RequestMetrics;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::middleware::Next;
use http::Response;
use http_body::Body as _;
use portolan_registry::TrafficCounters;
use portolan_registry::config::LimitSettings;
use std::sync::Arc;
use ulid::{ULID_LEN, Ulid};

/// Longest request id that is accepted from a client, in bytes.
const LONGEST_ID: usize = 128;

/// The id of a request in the log, in the response header and in the body of a server error.
#[derive(Clone, Debug)]
pub struct RequestId(pub Arc<str>);

/// What the middleware knows about a request, for its handler. An extension of each request that the router serves.
#[derive(Clone)]
pub(crate) struct RequestContext {
    pub(crate) id: RequestId,
    pub(crate) client: Arc<ClientInfo>,
    pub(crate) meter: MeterInput,
}

/// State of the middleware: the request limit, the metrics and the trusted proxies.
pub(crate) struct MiddlewareState {
    requests: RequestLimits,
    metrics: Arc<RequestMetrics>,
    trusted_proxies: Vec<ProxyNetwork>,
    external_url: Option<ConfiguredUrl>,
}

impl MiddlewareState {
    pub(crate) fn new(
        limits: &LimitSettings,
        waiting: &QueuedRequestLimit,
        traffic: Arc<TrafficCounters>,
        trusted_proxies: Vec<ProxyNetwork>,
    ) -> Self {
        let metrics = Arc::new(RequestMetrics::new(traffic));
        Self { requests: RequestLimits::new(limits, waiting), metrics, trusted_proxies, external_url: None }
    }

    pub(crate) fn with_external_url(self, url: Option<&str>) -> Self {
        Self { external_url: url.map(|url| ConfiguredUrl(url.into())), ..self }
    }
}

/// Handles one request with `next`. The slot is released, and the log line and the metrics are written, once the body
/// of the response has been sent.
pub(crate) async fn limit_and_measure<F>(
    state: &MiddlewareState,
    mut request: Request,
    next: impl FnOnce(Request, RequestContext) -> F,
) -> Response<Body>
where
    F: Future<Output = Response<Body>>,
{
    let id = identify(&request);
    let client = Arc::new(ClientInfo::of(&request, &state.trusted_proxies));
    // A client that passes no proxy, as with a list of mirrors, must not depend on one for its token.
    if let Some(url) =
        state.external_url.as_ref().filter(|_| client.is_behind_proxy || state.trusted_proxies.is_empty())
    {
        request.extensions_mut().insert(url.clone());
    }
    let mut meter = RequestMeter::begin(&request, Arc::clone(&id.0), Arc::clone(&client), Arc::clone(&state.metrics));
    let mut slot = None;
    let kind = RequestKind::of(&request);
    if kind == RequestKind::Inventory {
        // Its handler identifies the client again after the wait.
        request.extensions_mut().insert(Arc::clone(&client));
    }
    let mut response = match state.requests.take(kind).await {
        Ok(permit) => {
            slot = Some(permit);
            let input = meter.input();
            let request = request.map(|body| if body.is_end_stream() { body } else { Body::new(input.count(body)) });
            next(request, RequestContext { id: id.clone(), client, meter: input }).await
        }
        Err(error) => respond(&error, &id.0),
    };
    response.headers_mut().insert(REQUEST_ID, headers::text(&*id.0));
    meter.answered(response.status());
    response.map(|body| Body::new(MeteredBody::new(body, meter, slot)))
}

/// The middleware for the routes of a router, whose handlers find the context in the extensions of the request.
pub(crate) async fn limit_and_measure_route(
    State(state): State<Arc<MiddlewareState>>,
    request: Request,
    next: Next,
) -> Response<Body> {
    let route = |mut request: Request, context: RequestContext| {
        let extensions = request.extensions_mut();
        extensions.insert(context.id.clone());
        extensions.insert(Arc::clone(&context.client));
        extensions.insert(context);
        next.run(request)
    };
    limit_and_measure(&state, request, route).await
}

/// The request id of the client if it is safe to log, otherwise a new one.
fn identify(request: &Request) -> RequestId {
    let client_id = request.headers().get(REQUEST_ID).and_then(|value| value.to_str().ok());
    RequestId(match client_id {
        Some(id) if !id.is_empty() && id.len() <= LONGEST_ID && id.bytes().all(|byte| byte.is_ascii_graphic()) => {
            id.into()
        }
        _ => Arc::from(&*Ulid::generate().array_to_str(&mut [0; ULID_LEN])),
    })
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{MiddlewareState, RequestContext, limit_and_measure};
    use crate::limits::concurrency::QueuedRequestLimit;
    use crate::protocol::headers::REQUEST_ID;
    use crate::telemetry::meter::RequestSubject;
    use axum::body::Body;
    use futures::FutureExt;
    use http::{Request, Response};
    use metrics::with_local_recorder;
    use metrics_exporter_prometheus::PrometheusBuilder;
    use std::future::{pending, ready};
    use std::sync::Arc;

    fn request() -> Request<Body> {
        Request::get("/v2/").body(Body::empty()).unwrap()
    }

    #[test]
    fn each_request_counts_and_keeps_its_slot_until_its_end() {
        let recorder = PrometheusBuilder::new().build_recorder();
        with_local_recorder(&recorder, || {
            let limits = super::LimitSettings { requests: 1, ..super::LimitSettings::default() };
            let state = MiddlewareState::new(&limits, &QueuedRequestLimit::new(0), Arc::default(), Vec::new());
            let answer = |_: Request<Body>, _: RequestContext| ready(Response::new(Body::from("x")));
            let respond = || limit_and_measure(&state, request(), answer).now_or_never().unwrap();
            // The client disconnects before the response.
            let unanswered = limit_and_measure(&state, request(), |_, context| {
                context.meter.set_subject(Arc::new(RequestSubject::login()));
                pending()
            });
            assert!(unanswered.now_or_never().is_none());
            let (first, second) = (respond(), respond());
            assert_eq!((first.status().as_u16(), second.status().as_u16()), (200, 429));
            assert_ne!(first.headers()[REQUEST_ID], second.headers()[REQUEST_ID]);
            // The body of the first response had the only slot.
            drop(first);
            assert_eq!(respond().status(), 200);
        });
        let text = recorder.handle().render();
        for line in [
            "registry_http_requests_total{handler=\"login\",method=\"get\",code=\"499\"} 1",
            "registry_http_requests_total{handler=\"unknown\",method=\"get\",code=\"200\"} 2",
            "registry_http_requests_total{handler=\"unknown\",method=\"get\",code=\"429\"} 1",
            "registry_http_in_flight_requests{handler=\"login\"} 0",
        ] {
            assert!(text.lines().any(|found| found == line), "{line} in\n{text}");
        }
    }
}
