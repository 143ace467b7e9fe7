//! The sign-in of a browser with a password or a secret. It is that of `docker login`, so the same rules apply: the
//! same limits for wrong passwords, the same line in the audit log, and the same lifetime of 30 days. The page also has
//! the way to the identity providers.

use super::address::{HOME, LOGIN, LOGOUT, after_sign_in, with_query};
use super::call::PageCall;
use super::frame::ConsolePage;
use super::parts::{Tone, command, empty, form, hidden, notice, password, section, submit, user_name};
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

/// Parameter of the page after a sign-out that not all nodes know.
const SIGN_OUT: &str = "sign_out";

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

/// `POST /ui/logout`. The browser loses its cookie even if the cluster cannot revoke the sessions.
async fn sign_out(call: Arc<PageCall>) -> PageResult {
    let is_complete = match call.identity.principal() {
        Some(account) => match call.registry.principals.end_sessions(account).await {
            Ok(unconfirmed) => unconfirmed.is_empty(),
            Err(error) => {
                tracing::warn!(account = &*account.name, %error, "cannot revoke the sessions of an account");
                false
            }
        },
        // Without a leader, the node may be unable to verify a session.
        None => call.identity.defect.is_none(),
    };

    let next = if is_complete { HOME.to_owned() } else { with_query(LOGIN, &[(SIGN_OUT, "unconfirmed")]) };
    Ok(PageReply::Session { session: None, next })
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

    let session = call.registry.access.issue_session(&identity).await;
    session.map(BrowserSession::new).map_err(|error| {
        tracing::warn!(%error, "cannot issue the token of a session");
        PageRefusal::new(StatusCode::SERVICE_UNAVAILABLE, "the registry cannot sign you in now; try again in a minute")
    })
}

/// `next`: the address of the page that follows.
async fn page(call: &PageCall, next: Option<&str>, outcome: &FormOutcome) -> ConsolePage {
    let next = after_sign_in(next);
    let providers = providers(call, next).await;
    // A node that cannot tell shows only the form.
    let is_new = call.registry.access.has_principals().is_ok_and(|has_principals| !has_principals);
    let content = html! {
        @if call.query.get(SIGN_OUT).is_some() { (unconfirmed_sign_out()) }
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

fn unconfirmed_sign_out() -> Html {
    let text = html! {
        p {
            "This browser is signed out, but your other sessions may still work, because a node is unreachable or an "
            "upgrade is not finished. To revoke them, sign in and out again later."
        }
    };
    notice(Tone::Warning, &text)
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
