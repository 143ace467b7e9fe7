//! The service of the public port. The distribution API has its own way past the router, whose layers cost more than a
//! small read. Both ways use the same middleware and the same functions.

use crate::dispatch::middleware::{MiddlewareState, RequestContext, limit_and_measure, limit_and_measure_route};
use crate::dispatch::{ApiState, not_found, serve_admin, serve_registry};
use crate::limits::concurrency::QueuedRequestLimit;
use crate::ports::cors;
use crate::ports::health::health_router;
use crate::protocol::headers;
use crate::public_api::PublicApi;
use crate::server::service::PortService;
use crate::telemetry::meter::RequestSubject;
use crate::telemetry::span;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn, from_fn_with_state};
use axum::routing::any;
use axum::{Extension, Router};
use futures::future::BoxFuture;
use http::header::{ORIGIN, VARY};
use http::{HeaderValue, Method, Response};
use std::pin::pin;
use std::sync::Arc;

/// Serves the registry API, the admin API, the sign-in by browser, the web console, and health.
pub struct PublicService(Arc<PublicRoutes>);

/// The routes of the pages for people.
pub struct PageRoutes {
    /// The sign-in by browser.
    pub login: Router,
    /// The web console.
    pub console: Router,
}

struct PublicRoutes {
    state: Arc<ApiState>,
    middleware: Arc<MiddlewareState>,
    /// Serves all paths, also to browsers.
    router: Router,
    /// Whether pages on other origins may read responses, which then depend on the origin.
    has_cors: bool,
}

impl PublicService {
    /// `/v2/` and `/api/v1/` are behind a middleware that assigns request ids, and limits, logs and measures requests.
    /// The health endpoints are not, so that a node at its request limit still answers them.
    /// `pages` gets the routes of the API without that middleware.
    #[must_use]
    pub fn new(api: PublicApi, pages: fn(&PublicApi, Router) -> PageRoutes) -> Self {
        let limits = &api.registry.config().limits;
        let waiting = QueuedRequestLimit::new(limits.queued_requests);
        let traffic = Arc::clone(api.registry.traffic());
        let middleware = Arc::new(
            MiddlewareState::new(limits, &waiting, traffic, api.trusted_proxies.clone())
                .with_external_url(api.external_url.as_deref()),
        );
        let health = health_router(Arc::clone(&api.registry));
        let cors = cors::layer(&api.cors_origins);
        let public = api.clone();
        let state = Arc::new(ApiState::new(api, &waiting));
        let routes = Router::new()
            .route("/v2", any(route_registry))
            .route("/v2/", any(route_registry))
            .route("/v2/{*rest}", any(route_registry))
            .route("/api/v1/{*rest}", any(route_admin))
            .fallback(route_nowhere)
            .with_state(Arc::clone(&state));
        let measured = from_fn_with_state(Arc::clone(&middleware), limit_and_measure_route);
        let PageRoutes { login, console } = pages(&public, routes.clone());
        let console = console.layer(from_fn(label_console)).layer(measured.clone());
        let router = routes.merge(login.layer(from_fn(label_login))).layer(measured);
        let has_cors = cors.is_some();
        // The CORS layer is outside that middleware, so that browsers may also read its error responses. It answers
        // preflight requests itself, so they need no slot.
        let router = match cors {
            Some(cors) => router.layer(cors),
            None => router,
        };
        // No page of another origin may read the console with the session of a browser.
        let router = router.merge(console).merge(health);
        Self(Arc::new(PublicRoutes { state, middleware, router, has_cors }))
    }
}

impl PortService for PublicService {
    fn answer(&self, request: Request) -> BoxFuture<'static, Response<Body>> {
        if is_direct(&request) {
            Box::pin(answer_directly(Arc::clone(&self.0), request))
        } else {
            self.0.router.answer(request)
        }
    }

    fn is_stale(&self) -> bool {
        self.0.state.is_stale()
    }
}

/// Answers a request of the distribution API without the router.
async fn answer_directly(routes: Arc<PublicRoutes>, request: Request) -> Response<Body> {
    let routes = &*routes;
    let is_head = request.method() == Method::HEAD;
    let next = |request, context| serve_registry(&routes.state, request, context);
    let mut response = limit_and_measure(&routes.middleware, request, next).await;
    if routes.has_cors {
        response.headers_mut().append(VARY, HeaderValue::from_static("origin"));
    }
    headers::complete(&mut response, is_head);
    response
}

/// Whether a request is for the distribution API and cannot come from a page in a browser, which may need CORS headers.
fn is_direct(request: &Request) -> bool {
    let path = request.uri().path();
    (path == "/v2" || path.starts_with("/v2/"))
        && request.method() != Method::OPTIONS
        && !request.headers().contains_key(ORIGIN)
}

async fn route_registry(
    State(state): State<Arc<ApiState>>,
    Extension(context): Extension<RequestContext>,
    request: Request,
) -> Response<Body> {
    serve_registry(&state, request, context).await
}

async fn route_admin(
    State(state): State<Arc<ApiState>>,
    Extension(context): Extension<RequestContext>,
    request: Request,
) -> Response<Body> {
    serve_admin(&state, request, context).await
}

async fn route_nowhere(Extension(context): Extension<RequestContext>, request: Request) -> Response<Body> {
    not_found(&request, &context)
}

/// Names the pages of the sign-in by browser in the metrics.
async fn label_login(context: Extension<RequestContext>, request: Request, next: Next) -> Response<Body> {
    label_pages(RequestSubject::login(), &context, request, next).await
}

/// Names the pages of the console in the metrics.
async fn label_console(context: Extension<RequestContext>, request: Request, next: Next) -> Response<Body> {
    label_pages(RequestSubject::console(), &context, request, next).await
}

/// Gives a page its label in the metrics, and a span.
async fn label_pages(
    subject: RequestSubject,
    context: &RequestContext,
    request: Request,
    next: Next,
) -> Response<Body> {
    context.meter.set_subject(Arc::new(subject));
    let mut span = span::begin(&request, &context.id.0, None);
    let page = pin!(Some(next.run(request)));
    let response = span.run(page).await;
    span::end(span, response)
}
