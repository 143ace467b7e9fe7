//! The sign-in of a browser with a password or a secret. It is that of `docker login`, so the same rules apply: the
//! same limits for wrong passwords, the same line in the audit log, and the same token, which lasts 30 days. The page
//! also has the way to the identity providers.

use super::address::{HOME, LOGIN, LOGOUT, after_sign_in, with_query};
use super::call::PageCall;
use super::frame::ConsolePage;
use super::parts::{command, empty, form, hidden, password, section, submit, user_name};
use super::principals::forms::FormOutcome;
use super::refusal::PageRefusal;
use super::serve::{PageReply, PageResult, get_page, post_form};
use super::session::BrowserSession;
use super::state::ConsoleState;
use axum::Router;
use bytes::Bytes;
use http::{Method, StatusCode};
use maud::{Html, html};
use portolan_api::endpoints::access::READ_ACCESS;
use portolan_api::query::encode;
use portolan_auth::{AccessDenied, Credentials, Defect, SecretText};
use portolan_registry::ProviderKind;
use serde::Deserialize;
use std::sync::Arc;

/// What `docker login` asks for.
const TOKEN: &str = "/v2/token?service=portolan&offline_token=true";

pub(crate) fn routes() -> Router<ConsoleState> {
    Router::new().route(LOGIN, get_page(show).merge(post_form(sign_in))).route(LOGOUT, post_form(sign_out))
}

/// `GET /ui/login[?next=]`.
async fn show(call: Arc<PageCall>) -> PageResult {
    Ok(page(&call, call.query.get("next"), &FormOutcome::default()).await.into())
}

/// `POST /ui/login`.
async fn sign_in(call: Arc<PageCall>) -> PageResult {
    let (name, next) = (call.form.get("name").unwrap_or_default().trim(), call.form.get("next"));
    match begin_session(&call, name, call.form.get("password").unwrap_or_default()).await {
        Ok(session) => Ok(PageReply::Session { session: Some(session), next: after_sign_in(next).to_owned() }),
        Err(refusal) => Ok(page(&call, next, &FormOutcome::refused(&refusal)).await.into()),
    }
}

/// `POST /ui/logout`.
async fn sign_out(_: Arc<PageCall>) -> PageResult {
    Ok(PageReply::Session { session: None, next: HOME.to_owned() })
}

/// The part of the response that docker stores.
#[derive(Deserialize)]
struct StoredLogin {
    /// Secrets and tokens have none.
    refresh_token: Option<String>,
}

/// Signs in with a password or a secret.
pub(crate) async fn begin_session(call: &PageCall, name: &str, password: &str) -> Result<BrowserSession, PageRefusal> {
    let wrong = || {
        let denied = AccessDenied::SignIn { scope: None, defect: Some(Defect::Wrong) };
        PageRefusal::new(StatusCode::UNAUTHORIZED, denied.to_string())
    };
    if password.is_empty() {
        return Err(wrong());
    }
    let response = call.api.with_password(name, password).send(Method::GET, TOKEN, &[], Bytes::new()).await?;
    let login: Option<StoredLogin> = serde_json::from_slice(&response.body).ok();
    let secret = Some(password.trim()).filter(|text| text.starts_with(SecretText::PREFIX));
    let token = login.and_then(|login| login.refresh_token).or_else(|| secret.map(str::to_owned));
    let token = token.ok_or_else(wrong)?;
    // An open cluster gives everybody a token, also after a wrong secret.
    let credentials = Credentials::of_password("", &token);
    let identity = call.registry.access.identify_credentials(&credentials, call.address).await;
    if identity.principal().is_none() || identity.defect.is_some() {
        return Err(wrong());
    }
    Ok(BrowserSession::new(token))
}

/// `next`: the address of the page that follows.
async fn page(call: &PageCall, next: Option<&str>, outcome: &FormOutcome) -> ConsolePage {
    let next = after_sign_in(next);
    let providers = providers(call, next).await;
    // A node that cannot tell shows only the form.
    let is_new = call.registry.access.has_principals().is_ok_and(|has_principals| !has_principals);
    let content = html! {
        @if is_new { (no_accounts()) }
        (form(LOGIN, &html! {
            (user_name(outcome.value(call, "name"), ""))
            (password("Password or secret", "password", "current-password"))
            (hidden("next", next))
            (submit("Sign in"))
        }))
        (providers)
    };
    outcome.page("Sign in", &content)
}

fn no_accounts() -> Html {
    empty(
        "This registry has no accounts yet.",
        &html! {
            p { "Run this command on the machine of a node. It prints a link that creates the first admin:" }
            (command("portolan console"))
        },
    )
}

/// Links to the identity providers where people sign in with a browser. The others check passwords.
async fn providers(call: &PageCall, next: &str) -> Html {
    let known = call.api.call(&READ_ACCESS, &[]).await.map(|access| access.providers).unwrap_or_default();
    let of_browsers = known.iter().filter(|provider| provider.kind == ProviderKind::Oidc);
    let links: Vec<(&str, String)> = of_browsers
        .map(|provider| {
            let address = format!("/login/{}", encode(&provider.name));
            (provider.name.as_str(), with_query(&address, &[("next", next)]))
        })
        .collect();
    if links.is_empty() {
        return html! {};
    }
    let list = html! { ul { @for (name, address) in &links { li { a href=(address) { "Sign in with " (name) } } } } };
    section("Identity providers", &list)
}
