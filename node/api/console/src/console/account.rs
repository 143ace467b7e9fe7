//! The person who has signed in: roles, password and secrets, and the command for docker.

use super::address::{ACCOUNT, LOGIN, LOGOUT, ROLES, with_query};
use super::call::PageCall;
use super::client::ApiClient;
use super::docker_setup;
use super::frame::ConsolePage;
use super::parts::{empty, facts, form, hidden, password, section, submit};
use super::principals::credentials::{create_secret, new_secret, secret_fields, secrets_table};
use super::principals::forms::{FormOutcome, changed};
use super::principals::grants::grants_table;
use super::principals::kinds::{REVOKE, address, read_with_roles};
use super::principals::rights::ManagedAccess;
use super::refusal::PageRefusal;
use super::repo_parts::{own_teams, team_links};
use super::serve::{PageResult, get_page, post_form};
use super::state::ConsoleState;
use axum::Router;
use http::StatusCode;
use maud::{Html, html};
use portolan_api::endpoints::principals::PrincipalEndpoints;
use portolan_auth::PrincipalRef;
use portolan_registry::{GrantsReport, PrincipalKind, PrincipalReport, PrincipalSettings};
use std::sync::Arc;

/// Number of roles on the page.
const ROWS: usize = 50;

pub(crate) fn routes() -> Router<ConsoleState> {
    Router::new().route(ACCOUNT, get_page(show).merge(post_form(change)))
}

/// `GET /ui/account`.
async fn show(call: Arc<PageCall>) -> PageResult {
    let Some(own) = call.identity.principal() else {
        let sign_in = with_query(LOGIN, &[("next", ACCOUNT)]);
        let content = html! {
            p { "You have not signed in. You see what everybody may see." }
            p { a href=(sign_in) { "Sign in" } }
        };
        return Ok(ConsolePage::new("Your account", content).into());
    };
    Ok(page(&call, own, &FormOutcome::default()).await?.into())
}

/// `POST /ui/account`. The field `change` says which form it is. A stolen session must not create lasting credentials,
/// so the API verifies the password again.
async fn change(call: Arc<PageCall>) -> PageResult {
    let Some(own) = call.identity.principal() else {
        return Err(PageRefusal::new(StatusCode::UNAUTHORIZED, "sign in first"));
    };
    // People without a password here have proved who they are at their identity provider.
    let current = call.form.get("current");
    let api = current.map_or_else(|| call.api.clone(), |current| call.api.with_password(&own.name, current));
    let answer = if call.form.get("change") == Some("password") {
        set_password(&call, &api, own).await
    } else {
        create_secret(&call, &api, None).await.map(|change| new_secret(&call, &change, ACCOUNT, &html! {}))
    };
    match answer {
        Ok(answer) => Ok(answer.into()),
        Err(refusal) => Ok(page(&call, own, &FormOutcome::refused(&refusal)).await?.into()),
    }
}

async fn set_password(call: &PageCall, api: &ApiClient, own: &PrincipalRef) -> Result<ConsolePage, PageRefusal> {
    let password = call.form.get("password").map(str::to_owned);
    let settings = PrincipalSettings { password, ..PrincipalSettings::default() };
    let change = api.call(&PrincipalEndpoints::of(own.kind).change, &[("name", &own.name)]).body(&settings).await?;
    let content = html! {
        (changed(&html! { p { "Your password is changed. All of your sign-ins have ended." } }, &change.unconfirmed))
        p { a href=(with_query(LOGIN, &[("next", ACCOUNT)])) { "Sign in with the new password" } }
    };
    Ok(ConsolePage::new("Your account", content))
}

async fn page(call: &PageCall, own: &PrincipalRef, outcome: &FormOutcome) -> Result<ConsolePage, PageRefusal> {
    let name = &*own.name;
    let (report, roles) = read_with_roles(call, own.kind, name).await?;
    let managed = ManagedAccess::of(call).await;
    let now_ms = call.registry.calendar_ms();
    let uses_browser = docker_setup::uses_browser(call, &report).await?;
    // Robots cannot revoke their own secrets.
    let revocation = (own.kind == PrincipalKind::User).then(|| format!("{}{REVOKE}", address(own.kind, name)));
    let content = html! {
        (facts(&[("Name", html! { (name) }), ("Signed in with", html! { (call.identity.proof.to_string()) })]))
        (form(LOGOUT, &submit("Sign out")))
        (section("Use docker", &docker_setup::login(call, name, uses_browser)))
        (docker_setup::authority(call)?)
        (section("Your roles", &html! {
            (team_links(&own_teams(call).await?))
            (own_roles(&report, &roles, &grants_table(&roles.grants, &managed, now_ms)))
        }))
        (section("Your secrets", &html! {
            p { "Programs and machines sign in with a secret, so that they do not need your password." }
            @if uses_browser { p { "Your secrets work for 30 days after your last sign-in. Each sign-in renews them." } }
            (secrets_table(&report.secrets, revocation.as_deref(), now_ms))
        }))
        @if !call.registry.access.is_cut_off() { (credentials(call, outcome, &report)) }
    };
    Ok(outcome.page("Your account", &content))
}

fn own_roles(report: &PrincipalReport, roles: &GrantsReport, table: &Html) -> Html {
    let others = report.groups.iter().map(String::as_str).chain(["signed-in", "anyone"]);
    html! {
        @if roles.grants.is_empty() {
            (empty("You have no roles of your own.", &html! {
                p { "If those of your groups are not enough, ask an admin or the maintainer of a repository." }
            }))
        } @else {
            (table)
        }
        p {
            "You also have the roles of: "
            @for (at, name) in others.take(ROWS).enumerate() {
                @if at > 0 { ", " }
                a href=(with_query(ROLES, &[("principal", name)])) { (name) }
            }
        }
    }
}

/// The forms for a new secret and a new password. Only users may change their credentials.
fn credentials(call: &PageCall, outcome: &FormOutcome, report: &PrincipalReport) -> Html {
    let current = html! {
        @if report.has_password { (password("Your current password", "current", "current-password")) }
    };
    let is_user = report.kind == PrincipalKind::User;
    html! {
        @if is_user && (report.has_password || report.provider.is_some()) {
            (section("New secret", &form(ACCOUNT, &html! {
                (hidden("change", "secret"))
                (secret_fields(call, outcome, &report.secrets))
                (current)
                (submit("Create a secret"))
            })))
        }
        @if is_user && report.has_password {
            (section("New password", &form(ACCOUNT, &html! {
                (hidden("change", "password"))
                (current)
                (password("New password", "password", "new-password"))
                (submit("Change the password"))
            })))
        }
    }
}
