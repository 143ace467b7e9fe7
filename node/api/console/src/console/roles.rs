//! The roles of users, robots and groups, with forms that grant and revoke them, and the reason for a permission.

use super::address::{ROLES, with_query};
use super::call::PageCall;
use super::client::non_empty;
use super::frame::ConsolePage;
use super::parts::{Tone, choice, field, filter, form, hidden, next_page, notice, remove, section, submit};
use super::principals::forms::{FormOutcome, changed};
use super::principals::grants::{REVOKE_ROLE, grant_entered, grant_fields, grants_table, place};
use super::principals::kinds::access_tabs;
use super::principals::rights::ManagedAccess;
use super::refusal::PageRefusal;
use super::serve::{PageResult, get_page, post_form, reasons};
use super::state::ConsoleState;
use axum::Router;
use http::StatusCode;
use maud::{Html, html};
use portolan_api::endpoints::roles::{self, EXPLAIN_ROLE, LIST_ROLES};
use portolan_registry::{Explanation, GrantReport, RepoAction, Role};
use std::sync::Arc;

/// Rows of the table.
const ROWS: &str = "50";

pub(crate) fn routes() -> Router<ConsoleState> {
    Router::new()
        .route(ROLES, get_page(show).merge(post_form(grant)))
        .route(REVOKE_ROLE, get_page(show_revocation).merge(post_form(revoke)))
}

/// `GET /ui/roles[?prefix=&principal=&after=]`. `who`, `action` and `repo` ask for the reason of a permission.
async fn show(call: Arc<PageCall>) -> PageResult {
    Ok(page(&call, &FormOutcome::default()).await?.into())
}

/// `POST /ui/roles`: grants a role.
async fn grant(call: Arc<PageCall>) -> PageResult {
    let message = grant_entered(&call).await;
    Ok(page(&call, &FormOutcome::of(&call, message)?).await?.into())
}

/// The page below the outcome of a form.
async fn page(call: &PageCall, outcome: &FormOutcome) -> Result<ConsolePage, PageRefusal> {
    let asked = |name| call.query.get(name).unwrap_or_default().trim();
    let filters = [("principal", asked("principal")), ("prefix", asked("prefix"))];
    let parameters = [&[("n", ROWS)], &filters[..], &[("after", asked("after"))]].concat();
    let report = match call.api.call(&LIST_ROLES, &non_empty(&parameters)).await {
        // The person can correct the filter.
        Err(refusal) if refusal.status != StatusCode::UNAUTHORIZED => Err(notice(Tone::Bad, &reasons(&refusal))),
        report => Ok(report?),
    };
    let managed = ManagedAccess::of(call).await;
    let explanation = explanation(call).await;
    let content = html! {
        (access_tabs(call, ROLES))
        (filter(ROLES, &html! {
            (field("Name", "principal", filters[0].1, "A user, robot or group; anyone for everybody."))
            (field("Repositories", "prefix", filters[1].1, "A prefix such as team."))
            (submit("Show roles"))
        }))
        @match &report {
            Ok(report) => {
                (grants_table(&report.grants, &managed, call.registry.calendar_ms()))
                @if let Some(next) = &report.next {
                    (next_page(&with_query(ROLES, &[&filters[..], &[("after", next.as_str())]].concat())))
                }
            }
            Err(message) => { (message) }
        }
        @if managed.may_grant() { (section("Grant a role", &grant_form(call, outcome, &managed))) }
        (section("Permission check", &html! {
            @if let Some(explanation) = explanation { (explanation) }
            (question(call))
        }))
    };
    Ok(outcome.page("Roles", &content))
}

fn grant_form(call: &PageCall, outcome: &FormOutcome, managed: &ManagedAccess) -> Html {
    // The filter probably says who needs the role.
    let [principal, prefix] = ["principal", "prefix"].map(|name| call.query.get(name).unwrap_or_default());
    form(ROLES, &grant_fields(call, outcome, managed.roles(), principal, prefix))
}

fn question(call: &PageCall) -> Html {
    let asked = |field| call.query.get(field).unwrap_or_default();
    let actions = RepoAction::ALL.map(|action| (action.name(), action.name()));
    filter(
        ROLES,
        &html! {
            (field("Name", "who", asked("who"), "A user or robot, or anyone."))
            (choice("Action", "action", &actions, asked("action")))
            (field("Repository", "repo", asked("repo"), "Such as team/app."))
            (submit("Explain the permission"))
        },
    )
}

/// The answer to the question in the query. `None`: there is no complete one.
async fn explanation(call: &PageCall) -> Option<Html> {
    let asked = |field| call.query.get(field).map(str::trim).filter(|value| !value.is_empty());
    let (who, action, repo) = (asked("who")?, asked("action")?, asked("repo")?);
    Some(match call.api.call(&EXPLAIN_ROLE, &[("principal", who), ("action", action), ("repo", repo)]).await {
        Ok(Explanation { allowed: true, reason, limited_secrets, .. }) => {
            let text = html! {
                p { "Yes: " (reason) "." }
                @for secret in &limited_secrets { p { "Its secret " (secret) " works from some networks only." } }
            };
            notice(Tone::Good, &text)
        }
        Ok(Explanation { reason, .. }) => notice(Tone::Warning, &html! { p { "No: " (reason) "." } }),
        Err(refusal) => notice(Tone::Bad, &reasons(&refusal)),
    })
}

/// `GET /ui/roles/revoke?principal=&role=&prefix=`.
async fn show_revocation(call: Arc<PageCall>) -> PageResult {
    let asked = |field| call.query.get(field).unwrap_or_default();
    let (principal, role, prefix) = (asked("principal"), asked("role"), asked("prefix"));
    let parameters = non_empty(&[("n", ROWS), ("principal", principal), ("prefix", prefix)]);
    let mut report = call.api.call(&LIST_ROLES, &parameters).await?;
    report.grants.retain(|grant| grant.prefix == prefix && grant.role.to_string() == role);
    let managed = ManagedAccess::of(&call).await;
    let content = html! {
        @if report.grants.is_empty() {
            p { "There is no such role. Somebody may have revoked it already." }
        } @else if !report.grants.iter().all(|grant| managed.may_revoke(grant)) {
            p { "You cannot revoke this role now." }
        } @else {
            @for grant in &report.grants {
                p { (grant.principal) " will no longer be " (role) " of " (place(grant)) "." }
            }
            @if role == Role::Maintainer.name() && !managed.manages(None) {
                (notice(Tone::Warning, &html! {
                    p { "If you are a maintainer only through this role, you cannot grant it again yourself." }
                }))
            }
            (form(REVOKE_ROLE, &html! {
                (hidden("principal", principal))
                (hidden("role", role))
                (hidden("prefix", prefix))
                (remove("Revoke the role"))
            }))
        }
        p { a href=(ROLES) { "Back to the roles" } }
    };
    Ok(ConsolePage::new("Revoke a role", content).into())
}

/// `POST /ui/roles/revoke`.
async fn revoke(call: Arc<PageCall>) -> PageResult {
    let entered = ["principal", "role", "prefix"].map(|field| (field, call.form.get(field).unwrap_or_default()));
    let revoked = call.api.call(&roles::REVOKE_ROLE, &entered).await;
    let message = revoked.map(|change| {
        let text = html! { @for grant in &change.grants { (undo(grant)) } };
        changed(&text, &change.unconfirmed)
    });
    Ok(page(&call, &FormOutcome::of(&call, message)?).await?.into())
}

/// What was revoked, with a form that grants it again.
fn undo(grant: &GrantReport) -> Html {
    let role = grant.role.to_string();
    html! {
        p { (grant.principal) " is not " (role) " of " (place(grant)) " any more." }
        (form(ROLES, &html! {
            (hidden("principal", &grant.principal))
            (hidden("role", &role))
            (hidden("prefix", &grant.prefix))
            @if let Some(end) = &grant.ends_at { (hidden("ends_at", end)) }
            (submit("Grant it again"))
        }))
    }
}
