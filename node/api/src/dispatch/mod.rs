//! Passes a request to its handler: route, identify, permit, handle, record.
//!
//! - `middleware`: assigns the request id, and applies the limits.
//! - `authorize`: checks the rights of the sender.
//! - `admin`: finds the endpoint of a request for `/api/v1/`.

pub(crate) mod admin;
pub mod authorize;
pub mod middleware;

use crate::call::AuthorizedRequest;
use crate::distribution::base;
use crate::distribution::blobs;
use crate::distribution::listing;
use crate::distribution::manifests;
use crate::distribution::token;
use crate::distribution::uploads;
use crate::endpoint::dry_run;
use crate::errors::{ApiError, respond};
use crate::limits::concurrency::{ConcurrencyLimits, ConcurrencySlot, QueuedRequestLimit};
use crate::limits::rates::{BytePace, RateLimits};
use crate::protocol::headers;
use crate::protocol::mirror;
use crate::protocol::query::Query;
use crate::protocol::redirect::{redirect, without_extra_slashes};
use crate::protocol::route::{RouteError, registry as registry_route};
use crate::public_api::PublicApi;
use crate::server::client_info::ClientInfo;
use crate::server::serve::sendfile::FileLane;
use crate::telemetry::audit_event::{AuditDetail, PendingEvent, describe};
use crate::telemetry::meter::{MeterInput, RequestSubject};
use crate::telemetry::span;
use admin::AdminRequest;
use authorize::{identify, permit, refusal};
use axum::body::Body;
use axum::extract::Request;
use futures::FutureExt;
use http::request::Parts;
use http::{Method, Response};
use http_body::Body as _;
use middleware::RequestContext;
use portolan_auth::{Access, AccessDenied, Action, AdminAudit, Credentials, Identity};
use portolan_registry::{AccessChangeError, AccessMode, AuditDecision, ProviderError, RegistryError};
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;

/// State that all requests share.
pub(crate) struct ApiState {
    api: PublicApi,
    transfers: Arc<ConcurrencyLimits>,
    rates: Arc<RateLimits>,
}

impl ApiState {
    pub(crate) fn is_stale(&self) -> bool {
        self.api.registry.is_stale()
    }

    pub(crate) fn new(api: PublicApi, waiting: &QueuedRequestLimit) -> Self {
        let limits = &api.registry.config().limits;
        let (transfers, rates) = (ConcurrencyLimits::new(limits, waiting), RateLimits::new(limits));
        Self { api, transfers: Arc::new(transfers), rates: Arc::new(rates) }
    }
}

/// The action of a request, and in the admin API its endpoint.
type FoundRoute = (Action, Option<Box<AdminRequest>>);

/// Prefix of the distribution API. Some clients append a slash to the paths below it, which are redirected.
const REGISTRY: &str = "/v2";

/// Answers a request for a path that this port does not serve.
pub(crate) fn not_found(request: &Request, context: &RequestContext) -> Response<Body> {
    let path = without_extra_slashes(request.uri().path());
    answer_unrouted(request, &context.id.0, path.as_deref(), RouteError::NoSuchPath)
}

/// Answers a request without an action: with a redirect to `path`, or else with the error.
fn answer_unrouted(request: &Request, id: &Arc<str>, path: Option<&str>, error: RouteError) -> Response<Body> {
    let mut span = span::begin(request, id, None);
    let response = match path {
        Some(path) => redirect(request.uri(), path),
        None => span.in_scope(|| respond(&error.into(), id)),
    };
    span::end(span, response)
}

/// Serves the distribution API.
pub(crate) async fn serve_registry(state: &ApiState, request: Request, context: RequestContext) -> Response<Body> {
    let route = |method: &Method, rest: &str, query: &Query| Ok((registry_route(method, rest, query)?, None));
    let is_base = request.uri().path().trim_end_matches('/') == REGISTRY;
    let mut response = serve(state, request, context, REGISTRY, route).await;

    // Also without a login, so that anybody can see where DNS has led a client.
    if is_base {
        response.headers_mut().insert(headers::REGION, headers::text(state.api.registry.region()));
    }
    response.headers_mut().insert(headers::API_VERSION, http::HeaderValue::from_static("registry/2.0"));
    response
}

/// Serves the admin API.
pub(crate) async fn serve_admin(state: &ApiState, request: Request, context: RequestContext) -> Response<Body> {
    let route = |method: &Method, rest: &str, query: &Query| {
        admin::route(method, rest, query).map(|(action, admin)| (action, Some(Box::new(admin))))
    };
    serve(state, request, context, "/api/v1", route).await
}

async fn serve(
    state: &ApiState,
    request: Request,
    context: RequestContext,
    prefix: &str,
    route: impl Fn(&Method, &str, &Query) -> Result<FoundRoute, RouteError>,
) -> Response<Body> {
    let RequestContext { id, client, meter } = context;
    let (upstreams, mut query) = (&state.api.registry.upstreams, Query::of(request.uri()));
    mirror::lengthen_subject(upstreams, &request, &mut query);
    let (mut action, admin) = match find_action(&request, &query, &id.0, prefix, route) {
        Ok(found) => found,
        Err(response) => return response,
    };
    mirror::rename(upstreams, &mut action, &request, &query);
    mirror::lengthen(upstreams, &mut action);
    let subject = Arc::new(RequestSubject::of(&action));
    let mut span = span::begin(&request, &id.0, Some(&subject));
    let (parts, body) = request.into_parts();
    let request = RoutedRequest { action, admin, subject, query, parts, body, client, meter };
    let answering = pin!(Some(answer(state, request, &id.0)));
    let answered = span.run(answering).await;
    let response =
        answered.unwrap_or_else(|error| span.in_scope(|| respond(&error.explained(&state.api.registry), &id.0)));
    span::end(span, response)
}

/// The action of a request, or the response if there is no such action.
fn find_action(
    request: &Request,
    query: &Query,
    id: &Arc<str>,
    prefix: &str,
    route: impl Fn(&Method, &str, &Query) -> Result<FoundRoute, RouteError>,
) -> Result<FoundRoute, Response<Body>> {
    let path = request.uri().path();
    let action_at = |path: &str| route(request.method(), below(prefix, path), query);
    match action_at(path) {
        Ok(action) => Ok(action),
        Err(error) => {
            let may_redirect = prefix == REGISTRY && matches!(error, RouteError::NoSuchPath);
            let path = path.strip_suffix('/').filter(|path| may_redirect && action_at(path).is_ok());
            Err(answer_unrouted(request, id, path, error))
        }
    }
}

/// A request with its action and its client.
struct RoutedRequest {
    action: Action,
    admin: Option<Box<AdminRequest>>,
    subject: Arc<RequestSubject>,
    query: Query,
    parts: Parts,
    body: Body,
    client: Arc<ClientInfo>,
    meter: MeterInput,
}

/// Identifies the client, and handles the request if the client may send it. The audit log records both.
async fn answer(state: &ApiState, mut request: RoutedRequest, id: &str) -> Result<Response<Body>, ApiError> {
    let (registry, https) = (&state.api.registry, state.api.https);
    mirror::refuse_loop(&registry.upstreams, &request.parts.headers)?;
    let mut form = Credentials::None;
    if matches!(request.action, Action::IssueToken) && request.parts.method == Method::POST {
        let (body, idle_ms) = (std::mem::take(&mut request.body), registry.config().uploads.idle_timeout_ms);
        form = token::read_form(body, &mut request.query, idle_ms).await?;
    }
    let (action, parts, client) = (&request.action, &request.parts, &*request.client);
    let sender = (parts, client);
    let identity = identify(registry, action, sender, form).await?;
    let permission = match permit(registry, &identity, action, request.admin.as_deref()).await {
        Ok(permission) => permission,
        Err(RegistryError::Denied(denied)) => {
            // A client without credentials repeats the request with a token.
            let is_bare = identity.is_bare();
            let event = (!is_bare).then(|| {
                tracing::info!(%identity, action = action.name(), reason = %denied, "denied");
                describe(action, parts, client, id, (&identity, AuditDecision::Denied(denied.clone())))
            });
            let response = respond(&refusal(denied, action, sender, https), id);
            if let Some(mut event) = event {
                event.status = response.status().as_u16();
                registry.audit.record(event);
            }
            return Ok(response);
        }
        Err(error) => return Err(error.into()),
    };
    let is_audited = registry.access.mode() != AccessMode::Open
        || matches!(action, Action::ChangeAdmin { audit: AdminAudit::InEveryMode, .. });
    let (detail, is_public) = (AuditDetail::default(), permission.is_public);
    let event = if is_audited {
        let event = describe(action, parts, client, id, (&identity, AuditDecision::Allowed(permission)));
        PendingEvent::new(event, action, &detail, |event| registry.audit.record(event))
    } else {
        None
    };
    let result = handle_permitted(state, request, identity, is_public, detail).await;
    let denied = result.as_ref().err().and_then(denial);
    let response = result.unwrap_or_else(|error| respond(&error.explained(registry), id));
    if let Some(event) = event {
        event.end(response.status(), denied);
    }
    Ok(response)
}

/// Why the use case has refused the client, for the audit log. `None`: the error has another reason.
fn denial(error: &ApiError) -> Option<AccessDenied> {
    match error {
        ApiError::Registry(RegistryError::Denied(denied)) => Some(denied.clone()),
        // The client has to show its password, or its identity provider does not accept it.
        ApiError::Registry(RegistryError::Access(AccessChangeError::SecretNotEnough))
        | ApiError::Provider(ProviderError::Refused { .. } | ProviderError::WrongClaims { .. }) => {
            Some(AccessDenied::SignIn { scope: None, defect: None })
        }
        _ => None,
    }
}

/// Handles a permitted request within the limits of its client and of the node. An `async fn` would keep the request in
/// memory twice, and copy it.
fn handle_permitted(
    state: &ApiState,
    request: RoutedRequest,
    identity: Arc<Identity>,
    is_public: bool,
    detail: AuditDetail,
) -> impl Future<Output = Result<Response<Body>, ApiError>> {
    let RoutedRequest { action, admin, subject, query, parts, body, client, meter } = request;
    meter.set_subject(subject);
    let (registry, transfers) = (Arc::clone(&state.api.registry), Arc::clone(&state.transfers));
    let https = state.api.https;
    let mut call = AuthorizedRequest { registry, transfers, parts, query, body, identity, is_public, detail, https };
    if matches!(action, Action::ReadBlob { .. })
        && let Some(counter) = call.counter()
    {
        meter.count_blob(counter);
    }
    async move {
        dry_run::check_query(&call.parts.method, &call.query, admin.as_ref().is_some_and(|admin| admin.has_dry_run))?;
        let (pace, _slot) = admit(state, &action, client.ip(), &mut call).await?;
        // Only the frequent reads are part of the future of each request. The others are larger by far, and have their
        // own memory.
        let response = match action {
            Action::Base => Ok(base::supported()),
            Action::IssueToken => token::issue(call).boxed().await,
            Action::ListRepositories => listing::catalog(call).boxed().await,
            Action::ListTags { repo } => listing::tags(call, repo).boxed().await,
            Action::ListReferrers { repo, subject } => listing::referrers(call, repo, subject).boxed().await,
            Action::ReadManifest { repo, reference } => manifests::read(&mut call, &repo, &reference).await,
            Action::PutManifest { repo, reference } => manifests::put(call, repo, reference).boxed().await,
            Action::DeleteTag { repo, tag } => manifests::delete(call, repo, tag.into()).boxed().await,
            Action::DeleteManifest { repo, digest } => manifests::delete(call, repo, digest.into()).boxed().await,
            Action::ReadBlob { repo, digest } => blobs::read(&mut call, &repo, &digest, pace.is_limited()).await,
            Action::DeleteBlob { repo, digest } => blobs::delete(call, repo, digest).boxed().await,
            Action::StartUpload { repo } => uploads::start(call, repo).boxed().await,
            Action::MountBlob { repo, from, digest } => uploads::mount(call, repo, from, digest).boxed().await,
            Action::ReadUpload { repo, session } => uploads::status(call, repo, &session).boxed().await,
            Action::AppendUpload { repo, session } => uploads::append(call, repo, &session).boxed().await,
            Action::FinishUpload { repo, session } => uploads::finish(call, repo, &session).boxed().await,
            Action::CancelUpload { repo, session } => uploads::cancel(call, repo, &session).boxed().await,
            Action::ReadAdmin { .. } | Action::ChangeAdmin { .. } => {
                let admin = admin.ok_or(RouteError::NoSuchPath)?;
                admin.handle(call).boxed().await
            }
        };
        Ok(response?.map(|body| pace.slow(body)))
    }
}

/// Waits until the limits of the client and of the node permit a request. An upload keeps its slot until its body has
/// been received or refused.
async fn admit(
    state: &ApiState,
    action: &Action,
    address: Option<IpAddr>,
    call: &mut AuthorizedRequest,
) -> Result<(BytePace, Option<ConcurrencySlot>), ApiError> {
    let ApiState { api: PublicApi { registry, .. }, transfers, rates } = state;
    if action.access() != Access::Read && registry.config().audit.required && registry.is_audit_failing() {
        return Err(ApiError::NotAudited);
    }
    let pace = rates.admit(&call.identity, address).await?;
    if pace.is_limited() {
        // The pause after each piece of a body is limited, and `sendfile` has larger pieces. So parallel downloads
        // would exceed the rate much sooner.
        call.parts.extensions.remove::<FileLane>();
    }
    let slot = transfers.admit(action, &call.parts.headers, !call.body.is_end_stream()).await?;
    call.body = pace.slow(std::mem::take(&mut call.body));
    Ok((pace, slot))
}

/// The rest of a path after a prefix, without the leading slash.
fn below<'p>(prefix: &str, path: &'p str) -> &'p str {
    let rest = path.strip_prefix(prefix).unwrap_or_default();
    rest.strip_prefix('/').unwrap_or(rest)
}
