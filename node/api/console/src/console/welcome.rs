//! The first admin. `portolan console` prints a link to this page, which counts once and for ten minutes.

use super::address::{HOME, LOGIN};
use super::call::PageCall;
use super::frame::ConsolePage;
use super::parts::{command, form, hidden, password, submit, user_name};
use super::principals::forms::{FormOutcome, invalid};
use super::refusal::PageRefusal;
use super::serve::{PageReply, PageResult, get_page, post_form};
use super::sign_in::begin_session;
use super::state::ConsoleState;
use axum::Router;
use http::StatusCode;
use maud::html;
use portolan_api::endpoints::principals::CREATE_USER;
use portolan_api::endpoints::roles::GRANT_ROLE;
use portolan_registry::{GrantRequest, Lifetime, PrincipalRequest, RepoPrefix, Role};
use std::sync::Arc;

const WELCOME: &str = "/ui/welcome";

pub(crate) fn routes() -> Router<ConsoleState> {
    Router::new().route(WELCOME, get_page(show).merge(post_form(create)))
}

/// `GET /ui/welcome?code=`. Only the form uses the code.
async fn show(call: Arc<PageCall>) -> PageResult {
    Ok(page(&call, call.query.get("code").unwrap_or_default(), &FormOutcome::default()).into())
}

/// `POST /ui/welcome`.
async fn create(call: Arc<PageCall>) -> PageResult {
    let entered = |field| call.form.get(field).unwrap_or_default();
    let code = entered("code");
    let name = entered("name").trim();
    let password = entered("password");
    if name.is_empty() || password.is_empty() {
        let refusal = invalid("give a name and a password");
        return Ok(page(&call, code, &FormOutcome::refused(&refusal)).into());
    }
    let Some(admin) = call.registry.access.use_link(code) else { return Ok(used().into()) };
    let api = call.api.with_identity(admin);
    let user =
        PrincipalRequest { name: name.to_owned(), password: Some(password.to_owned()), ..PrincipalRequest::default() };
    if let Err(refusal) = api.call(&CREATE_USER, &[]).body(&user).await {
        // The link is used up, but the person may correct the form.
        let code = call.registry.access.next_link_code().unwrap_or_default();
        return Ok(page(&call, &code, &FormOutcome::refused(&refusal)).into());
    }
    let prefix = RepoPrefix::default();
    let principal = name.to_owned();
    let role = GrantRequest { prefix, principal, role: Role::Admin, ttl_ms: Lifetime::Omitted, ends_at: None };
    if let Err(refusal) = api.call(&GRANT_ROLE, &[]).body(&role).await {
        return Ok(without_role(name, &refusal).into());
    }
    Ok(match begin_session(&call, name, password).await {
        Ok(session) => PageReply::Session { session: Some(session), next: HOME.to_owned() },
        // The admin exists, and may sign in later.
        Err(_) => PageReply::Redirect(LOGIN.to_owned()),
    })
}

fn page(call: &PageCall, code: &str, outcome: &FormOutcome) -> ConsolePage {
    let content = html! {
        p { "This creates an admin, who may do everything and can add other people." }
        (form(WELCOME, &html! {
            (hidden("code", code))
            (user_name(outcome.value(call, "name"), "Letters, digits and . _ - @ +"))
            (password("Password", "password", "new-password"))
            (submit("Create the admin"))
        }))
    };
    outcome.page("Welcome to Portolan", &content).secret()
}

/// The page for a link that does not count.
fn used() -> ConsolePage {
    let refusal = PageRefusal::new(StatusCode::FORBIDDEN, "this link was used, has expired, or is of another node");
    let content = html! {
        p { "A link works once, within ten minutes. To get another one, run this command on the machine of the node:" }
        (command("portolan console"))
    };
    FormOutcome::refused(&refusal).page("Welcome to Portolan", &content)
}

/// The page if the user exists, but could not get the role.
fn without_role(name: &str, refusal: &PageRefusal) -> ConsolePage {
    let content = html! {
        p { "The user " (name) " exists, but is not an admin yet. Run this command on the machine of the node:" }
        (command(&format!("portolan role grant \"\" {name} admin")))
        p { a href=(LOGIN) { "Sign in" } }
    };
    FormOutcome::refused(refusal).page("Welcome to Portolan", &content)
}
