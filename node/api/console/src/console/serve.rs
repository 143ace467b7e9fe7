//! Serves pages: reads the request, lets the page answer it, and adds the frame and the headers.

use super::address::{ACCOUNT, HOME, LOGIN, with_query};
use super::call::PageCall;
use super::frame::{ConsolePage, bare, connection, render};
use super::gzip;
use super::refusal::PageRefusal;
use super::session::BrowserSession;
use super::state::ConsoleState;
use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::routing::{MethodRouter, get, post};
use bytes::Bytes;
use http::header::{
    CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_ENCODING, CONTENT_SECURITY_POLICY, CONTENT_TYPE, LOCATION,
    REFERRER_POLICY, SET_COOKIE, VARY, X_CONTENT_TYPE_OPTIONS,
};
use http::{HeaderName, HeaderValue, Method, Response, StatusCode};
use maud::{Html, html};
use portolan_api::headers;
use portolan_oci::Digest;
use std::sync::Arc;
use std::time::Instant;

/// Pages load only files of this host, run only its script, send forms only to it, and cannot be inside another page.
const CONTENT_POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; \
                              connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'";
/// Forms need the origin; other sites do not learn addresses of pages.
const REFERRERS: &str = "same-origin";
const OPENER_POLICY: HeaderName = HeaderName::from_static("cross-origin-opener-policy");
const SERVER_TIMING: HeaderName = HeaderName::from_static("server-timing");

/// What a page answers.
pub(crate) type PageResult = Result<PageReply, PageRefusal>;

/// See [`PageResult`].
pub(crate) enum PageReply {
    Page(ConsolePage),
    /// Loads another page of the console.
    Redirect(String),
    /// A file that the browser saves.
    Download {
        name: &'static str,
        bytes: Bytes,
    },
    /// Begins a session of the browser, or ends it, and loads another page.
    Session {
        session: Option<BrowserSession>,
        next: String,
    },
}

impl From<ConsolePage> for PageReply {
    fn from(page: ConsolePage) -> Self {
        Self::Page(page)
    }
}

/// Serves a page with GET.
pub(crate) fn get_page<F, Fut>(show: F) -> MethodRouter<ConsoleState>
where
    F: Fn(Arc<PageCall>) -> Fut + Clone + Send + Sync + 'static,
    Fut: Future<Output = PageResult> + Send + 'static,
{
    get(move |State(console): State<ConsoleState>, request: Request| answer(console, request, show))
}

/// Handles a form that is sent with POST.
pub(crate) fn post_form<F, Fut>(handle: F) -> MethodRouter<ConsoleState>
where
    F: Fn(Arc<PageCall>) -> Fut + Clone + Send + Sync + 'static,
    Fut: Future<Output = PageResult> + Send + 'static,
{
    post(move |State(console): State<ConsoleState>, request: Request| answer(console, request, handle))
}

/// Routes a page about each prefix that follows `address`. The empty prefix has no text after the slash.
pub(crate) fn prefix_routes(address: &str, page: MethodRouter<ConsoleState>) -> Router<ConsoleState> {
    Router::new().route(address, page.clone()).route(&format!("{address}{{*prefix}}"), page)
}

/// `GET /ui/connection`. Open pages ask for it every few seconds, so it does not identify the person.
pub(crate) async fn connection_notice(State(console): State<ConsoleState>) -> Response<Body> {
    let mut response = secured(Response::new(Body::from(connection(&console.registry).into_string())));
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

async fn answer<F, Fut>(console: ConsoleState, request: Request, handle: F) -> Response<Body>
where
    F: Fn(Arc<PageCall>) -> Fut,
    Fut: Future<Output = PageResult>,
{
    let begun = Instant::now();
    let mut response = match PageCall::read(&console, request).await {
        Ok(call) => {
            let call = Arc::new(call);
            let result = handle(Arc::clone(&call)).await;
            respond(&call, result)
        }
        Err(refusal) => {
            let mut response = Response::new(Body::from(bare("Not possible", &reasons(&refusal))));
            *response.status_mut() = refusal.status;
            secured(response)
        }
    };
    let timing = format!("page;dur={:.1}", begun.elapsed().as_secs_f64() * 1e3);
    response.headers_mut().insert(SERVER_TIMING, headers::text(timing));
    response
}

fn respond(call: &PageCall, result: PageResult) -> Response<Body> {
    let mut response = match result {
        Ok(PageReply::Page(page)) => page_response(call, &page),
        Ok(PageReply::Redirect(address)) => redirect(&address),
        Ok(PageReply::Download { name, bytes }) => download(name, bytes),
        Ok(PageReply::Session { session, next }) => {
            let mut response = redirect(&next);
            let cookie = BrowserSession::cookie(session.as_ref(), call.is_secure());
            response.headers_mut().insert(SET_COOKIE, cookie);
            return response;
        }
        Err(refusal) if refusal.status == StatusCode::UNAUTHORIZED && !call.is_signed_in() => {
            let next = if call.method == Method::POST { HOME } else { call.target.as_str() };
            redirect(&with_query(LOGIN, &[("next", next)]))
        }
        Err(refusal) => page_response(call, &refusal_page(call, &refusal)),
    };
    // The page after a redirect says that the session has ended, and removes it.
    if call.has_ended && response.status() != StatusCode::SEE_OTHER {
        response.headers_mut().insert(SET_COOKIE, BrowserSession::cookie(None, call.is_secure()));
    }
    response
}

/// After a form, browsers load the other page with GET.
fn redirect(address: &str) -> Response<Body> {
    let mut response = headers::empty(StatusCode::SEE_OTHER);
    response.headers_mut().insert(LOCATION, headers::text(address));
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

fn refusal_page(call: &PageCall, refusal: &PageRefusal) -> ConsolePage {
    let sign_in = if call.is_signed_in() { "Sign in as somebody else" } else { "Sign in" };
    let (title, advice) = match refusal.status {
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => ("Not permitted", Some(sign_in)),
        StatusCode::NOT_FOUND => ("Not found", None),
        status if status.is_server_error() => ("Not possible now", None),
        _ => ("Not possible", None),
    };
    let content = html! {
        (reasons(refusal))
        @if let Some(advice) = advice {
            p { a href=(with_query(LOGIN, &[("next", call.target.as_str())])) { (advice) } }
        }
    };
    ConsolePage::new(title, content).with_status(refusal.status)
}

/// The reasons of a refusal.
pub(crate) fn reasons(refusal: &PageRefusal) -> Html {
    // A person with a browser may not have the program.
    let before = |advice| refusal.message.split_once(advice).map(|(cause, _)| cause);
    html! {
        @if let Some(cause) = before("`portolan role ls` shows your roles") {
            p { (cause) a href=(ACCOUNT) { "your account" } " shows your roles" }
        } @else if let Some(cause) = before("end the hold with `portolan") {
            p { (cause) "a maintainer can release the hold on the page of the image" }
        } @else if let Some(cause) = before("`portolan repo usage` shows") {
            p { (cause) "the settings of the prefix show what uses the space" }
        } @else if let Some(cause) = before("with `portolan gc restore") {
            p { (cause) "under Deleted images" }
        } @else {
            p { (refusal.message) }
        }
        @if !refusal.reasons.is_empty() { ul { @for reason in &refusal.reasons { li { (reason) } } } }
    }
}

fn page_response(call: &PageCall, page: &ConsolePage) -> Response<Body> {
    let text = render(call, page);
    let digest = Digest::sha256_of(text.as_bytes());
    let may_keep = !page.is_secret && page.status == StatusCode::OK && call.method != Method::POST;
    // A page that refreshes costs nothing while nothing changes.
    let mut response = if may_keep && headers::is_not_modified(&call.headers, &digest) {
        headers::empty(StatusCode::NOT_MODIFIED)
    } else {
        // The length of a compressed page could reveal parts of a secret in it.
        let is_compressed = !page.is_secret && portolan_api::headers::accepts_gzip(&call.headers);
        let body = if is_compressed { gzip::compress(text.as_bytes()) } else { text.into_bytes() };
        let mut response = Response::new(Body::from(body));
        *response.status_mut() = page.status;
        if is_compressed {
            response.headers_mut().insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        }
        response
    };
    let headers = response.headers_mut();
    if may_keep {
        headers::etag(headers, &digest);
    }
    let policy = if may_keep { "private, no-cache" } else { "no-store" };
    headers.insert(CACHE_CONTROL, HeaderValue::from_static(policy));
    headers.insert(VARY, HeaderValue::from_static("cookie, accept-encoding"));
    secured(response)
}

fn download(name: &str, bytes: Bytes) -> Response<Body> {
    let mut response = secured(Response::new(Body::from(bytes)));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    headers.insert(CONTENT_DISPOSITION, headers::text(format!("attachment; filename=\"{name}\"")));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

fn secured(mut response: Response<Body>) -> Response<Body> {
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/html; charset=utf-8"));
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(CONTENT_POLICY));
    headers.insert(REFERRER_POLICY, HeaderValue::from_static(REFERRERS));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(OPENER_POLICY, HeaderValue::from_static("same-origin"));
    response
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{Digest, PageRefusal, StatusCode, reasons};
    use portolan_registry::{DeletionError, RepoPrefix};

    #[test]
    fn advice_for_the_command_line_becomes_advice_for_the_console() {
        let quota =
            DeletionError::QuotaFull { prefix: RepoPrefix::parse("team").unwrap(), used_bytes: 2, quota_bytes: 1 };
        let held = DeletionError::Held { name: "prod".to_owned(), until: None };
        let in_trash = DeletionError::InTrash {
            image: "team/app:v1".to_owned(),
            digest: Digest::sha256_of(b"image"),
            rule: None,
            at: "2026-12-18".to_owned(),
            until: "2026-12-25".to_owned(),
        };

        for (error, expected) in [
            (quota, "are in use; the settings of the prefix show what uses the space"),
            (held, "held as prod; a maintainer can release the hold"),
            (in_trash, "restore it until 2026-12-25 under Deleted images"),
        ] {
            let text = reasons(&PageRefusal::new(StatusCode::FORBIDDEN, error.to_string())).into_string();
            assert!(text.contains(expected) && !text.contains("portolan"), "{text}");
        }
    }
}
