//! Sign-in of people at identity providers, in a browser at `/login`.
//!
//! A sign-in in a browser ends with a page of the console, or else with a token for `docker login`. The provider may
//! send the browser back to another node than the one at which the sign-in began, so everything that it needs is in
//! cookies.
//!
//! - `cookie`: those cookies. `pages`: what people see.

mod cookie;
mod pages;

use crate::console::BrowserSession;
use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::routing::get;
use cookie::{ConsoleReturn, LoginCookie};
use http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE, COOKIE, LOCATION, REFERRER_POLICY, SET_COOKIE};
use http::request::Parts;
use http::{HeaderValue, Response, StatusCode};
use portolan_api::client_info::ClientInfo;
use portolan_api::concurrency::{ConcurrencyLimit, QueuedRequestLimit};
use portolan_api::errors::{ApiError, respond};
use portolan_api::external_url::external_url;
use portolan_api::headers::{self, unstored};
use portolan_api::middleware::RequestId;
use portolan_api::public_api::PublicApi;
use portolan_api::query::{Query, encode, segments};
use portolan_auth::{Access, AccessDenied, Credentials, Defect, Identity, Permission};
use portolan_registry::{AuditDecision, AuditEvent, ProviderError, Registry};
use std::sync::Arc;

const CALLBACK: &str = "/login/callback";

/// The pages load only the files of the console, send no forms, and cannot be inside another page.
const CONTENT_POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; \
                              form-action 'none'; base-uri 'none'; frame-ancestors 'none'";

/// What the pages need.
#[derive(Clone)]
struct LoginState {
    registry: Arc<Registry>,
    https: bool,
    /// Requests that wait for a provider.
    slots: ConcurrencyLimit,
}

/// The pages for the sign-in in a browser.
pub(crate) fn routes(api: PublicApi) -> Router {
    let PublicApi { registry, https, .. } = api;
    let limits = &registry.config().limits;
    let slots = ConcurrencyLimit::new("sign-ins", limits.reports, &QueuedRequestLimit::new(limits.queued_requests));
    Router::new()
        .route("/login", get(choose))
        .route(CALLBACK, get(finish))
        .route("/login/{provider}", get(begin))
        .with_state(LoginState { registry, https, slots })
}

/// `GET /login`: the providers. With a single one, there is nothing to choose.
async fn choose(State(state): State<LoginState>, request: Parts) -> Response<Body> {
    match state.registry.people.for_browsers() {
        Ok(providers) => match &providers[..] {
            [provider] => redirect(&format!("/login/{}", encode(provider))),
            _ => page(StatusCode::OK, pages::choice(&providers)),
        },
        Err(error) => failed(&request, &error.into(), None),
    }
}

/// `GET /login/PROVIDER[?next=]`: sends the browser to the provider. `next`: the page of the console that follows.
async fn begin(State(state): State<LoginState>, request: Parts) -> Response<Body> {
    let next = Query::of(&request.uri).get("next").map(ConsoleReturn::to);
    match begin_at_provider(&state, &request, next.as_ref()).await {
        Ok(response) => response,
        Err(error) => failed(&request, &error, next.as_ref()),
    }
}

async fn begin_at_provider(
    state: &LoginState,
    request: &Parts,
    next: Option<&ConsoleReturn>,
) -> Result<Response<Body>, ApiError> {
    let base = base_url(state, request)?;
    let provider = segments(request.uri.path()).pop().unwrap_or_default().into_owned();
    let _slot = state.slots.take().await?;
    let begun = state.registry.people.begin_browser(&provider, &format!("{base}{CALLBACK}")).await?;
    let mut response = redirect(&begun.url);
    let is_secure = is_secure(&base);
    // Without `next`, that of an earlier sign-in must not count.
    let next = next.map_or_else(|| ConsoleReturn::removal(is_secure), |next| next.header(is_secure));
    for cookie in [LoginCookie { provider, begun }.header(is_secure), next] {
        response.headers_mut().append(SET_COOKIE, headers::text(cookie));
    }
    Ok(response)
}

/// `GET /login/callback`: the provider has sent the browser back.
async fn finish(State(state): State<LoginState>, request: Parts) -> Response<Body> {
    let is_secure = base_url(&state, &request).is_ok_and(|base| is_secure(&base));
    let next = ConsoleReturn::find(cookies(&request), is_secure);
    let mut response = match finish_at_provider(&state, &request, next.as_ref()).await {
        Ok((response, identity)) => {
            record(&state, &request, identity, AuditDecision::Allowed(Permission::without_grant()), response.status());
            response
        }
        Err(error) => {
            let response = failed(&request, &error, next.as_ref());
            if let ApiError::Provider(error) = &error {
                let denied = match error {
                    // Nobody has refused the person.
                    ProviderError::Unreachable { .. } | ProviderError::Registry(_) => AccessDenied::Undecided,
                    _ => AccessDenied::SignIn { scope: None, defect: Some(Defect::Wrong) },
                };
                let (nobody, decision) = (Arc::new(Identity::anonymous()), AuditDecision::Denied(denied));
                record(&state, &request, nobody, decision, response.status());
            }
            response
        }
    };
    for removal in [LoginCookie::removal(is_secure), ConsoleReturn::removal(is_secure)] {
        response.headers_mut().append(SET_COOKIE, headers::text(removal));
    }
    response
}

/// Records the end of a sign-in.
fn record(state: &LoginState, request: &Parts, identity: Arc<Identity>, decision: AuditDecision, status: StatusCode) {
    let client = request.extensions.get::<Arc<ClientInfo>>().cloned().unwrap_or_default();
    state.registry.audit.record(AuditEvent {
        request: request_id(request),
        address: client.connection(),
        forwarded: client.forwarded_for,
        agent: client.user_agent.clone(),
        identity,
        action: "login",
        method: None,
        values: serde_json::Map::new(),
        access: Access::Read,
        repo: None,
        reference: None,
        role: None,
        decision,
        status: status.as_u16(),
    });
}

/// Begins the session of the browser, or returns the page with the token for docker. Also returns the identity behind
/// the token.
async fn finish_at_provider(
    state: &LoginState,
    request: &Parts,
    next: Option<&ConsoleReturn>,
) -> Result<(Response<Body>, Arc<Identity>), ApiError> {
    let base = base_url(state, request)?;
    let query = Query::of(&request.uri);
    let cookie = LoginCookie::find(cookies(request), is_secure(&base));
    // Another page could otherwise sign the browser in as somebody else.
    let cookie = cookie.filter(|cookie| query.get("state") == Some(cookie.begun.state.as_str()));
    let Some(LoginCookie { provider, begun }) = cookie else {
        let reason = "is not that of your last sign-in, or more than 10 minutes have passed; begin again at /login";
        return Err(ApiError::Query { key: "state", reason: reason.to_owned() });
    };
    let Some(code) = query.get("code") else {
        let reason = query.get("error_description").or(query.get("error")).unwrap_or("the provider sent no code");
        return Err(ProviderError::Refused { provider, reason: reason.to_owned() }.into());
    };
    let _slot = state.slots.take().await?;
    let redirect_uri = format!("{base}{CALLBACK}");
    let person = state.registry.people.finish_browser(&provider, &redirect_uri, code, &begun).await?;
    let token = state.registry.access.issue_sign_in(person.principal, &person.provider).await?;
    let identity = state.registry.access.identify_credentials(&Credentials::of_password("", &token), None).await;
    let Some(ConsoleReturn(next)) = next else {
        let host = base.split_once("://").map_or(base.as_str(), |(_, host)| host);
        return Ok((page(StatusCode::OK, pages::signed_in(host, &person.name, &token)), identity));
    };
    let token = state.registry.access.issue_session(&identity).await?;
    let mut response = redirect(next);
    let session = BrowserSession::cookie(Some(&BrowserSession::new(token)), is_secure(&base));
    response.headers_mut().insert(SET_COOKIE, session);
    Ok((response, identity))
}

/// The values of the `Cookie` headers.
fn cookies(request: &Parts) -> impl Iterator<Item = &str> {
    request.headers.get_all(COOKIE).iter().filter_map(|value| value.to_str().ok())
}

/// Scheme and host with which the browser reaches this registry.
fn base_url(state: &LoginState, request: &Parts) -> Result<String, ApiError> {
    let client = request.extensions.get::<Arc<ClientInfo>>();
    let trusts_proxy = client.is_some_and(|client| client.is_behind_proxy);
    external_url(request, state.https, trusts_proxy).ok_or(ApiError::BadHost)
}

fn is_secure(base: &str) -> bool {
    base.starts_with("https:")
}

/// A redirect after which the browser sends GET.
fn redirect(target: &str) -> Response<Body> {
    let mut response = headers::empty(StatusCode::SEE_OTHER);
    response.headers_mut().insert(LOCATION, headers::text(target));
    unstored(response)
}

fn page(status: StatusCode, html: String) -> Response<Body> {
    let mut response = Response::new(Body::from(html));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/html; charset=utf-8"));
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(CONTENT_POLICY));
    headers.insert(REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    unstored(response)
}

fn request_id(request: &Parts) -> String {
    request.extensions.get::<RequestId>().map(|id| id.0.to_string()).unwrap_or_default()
}

/// A page with the reason of a failure. Its status and the log are those of the API. `next`: the page of the console
/// that the person wanted to open.
fn failed(request: &Parts, error: &ApiError, next: Option<&ConsoleReturn>) -> Response<Body> {
    let id = request_id(request);
    let status = respond(error, &id).status();
    let reason = match error {
        ApiError::Provider(ProviderError::Unreachable { provider, .. }) => {
            format!("The identity provider {provider} does not answer. Try again in a minute.")
        }
        _ if status.is_server_error() => {
            format!("The registry cannot sign you in now. Try again in a minute. Its log has the cause under {id}.")
        }
        _ => error.to_string(),
    };
    page(status, pages::failure(&reason, next.map(|next| next.0.as_str())))
}
