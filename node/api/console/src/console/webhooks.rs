//! The webhooks at and below a prefix, and the changes of one.
//!
//! In reading order: `fields` and `view`.

mod fields;
mod view;

use super::address::WEBHOOKS;
use super::call::PageCall;
use super::parts::{Tone, notice};
use super::principals::credentials::shown_once;
use super::principals::forms::{FormOutcome, changed, required, unknown_form};
use super::refusal::PageRefusal;
use super::repo_parts::sees_webhooks;
use super::serve::{PageResult, get_page, post_form, prefix_routes};
use super::state::ConsoleState;
use axum::Router;
use fields::WebhookForm;
use http::StatusCode;
use maud::{Html, html};
use portolan_api::endpoints::webhooks::{
    LIST_WEBHOOKS, PAUSE_WEBHOOK, REMOVE_WEBHOOK, RESUME_WEBHOOK, SET_WEBHOOK, TEST_WEBHOOK,
};
use portolan_registry::{SecretChange, WebhookReport};
use std::sync::Arc;

pub(crate) fn routes() -> Router<ConsoleState> {
    prefix_routes(WEBHOOKS, get_page(show).merge(post_form(change)))
}

/// `GET /ui/webhooks/[PREFIX][?from=]`, and `?name=NAME[&remove=true]` for one of them.
async fn show(call: Arc<PageCall>) -> PageResult {
    let prefix = permitted_prefix(&call)?;
    let outcome = FormOutcome::default();
    let page = match call.query.get("name") {
        None => view::list(&call, &prefix, &read_all(&call, &prefix).await?, &outcome),
        Some(name) if call.query.get("remove").is_some() => view::removal(&call, &read(&call, &prefix, name).await?),
        Some(name) => view::details(&call, &read(&call, &prefix, name).await?, &outcome).await?,
    };
    Ok(page.into())
}

/// `POST /ui/webhooks/[PREFIX]`. The field `change` says which form it is.
async fn change(call: Arc<PageCall>) -> PageResult {
    let prefix = permitted_prefix(&call)?;
    let name = call.entered("name");
    let change = call.entered("change");
    let message = apply(&call, &prefix, change).await;

    let is_listed = change == "remove" || change == "add" && message.is_err();
    let outcome = FormOutcome::of(&call, message)?;
    let page = if is_listed {
        view::list(&call, &prefix, &read_all(&call, &prefix).await?, &outcome)
    } else {
        // No other page has the secret of a new webhook, so a failure must not hide the message.
        let details = async { view::details(&call, &read(&call, &prefix, name).await?, &outcome).await };
        details.await.unwrap_or_else(|_| outcome.page("Webhooks", &view::back(&prefix)))
    };
    // The URL of a chat is a secret too, and a refused form shows it again.
    Ok(page.secret().into())
}

async fn apply(call: &PageCall, prefix: &str, change: &str) -> Result<Html, PageRefusal> {
    let name = required(call, "name", "Name")?;
    let subject = [("prefix", prefix), ("name", name)];
    let text = match change {
        "add" => return add(call, &subject).await,
        "edit" => return edit(call, &read(call, prefix, name).await?).await,
        "test" => return test(call, &subject).await,
        "pause" => {
            call.api.call(&PAUSE_WEBHOOK, &subject).await.map(|_| "The webhook is paused, and keeps its events.")
        }
        "resume" => call.api.call(&RESUME_WEBHOOK, &subject).await.map(|_| "The webhook continues its deliveries."),
        "remove" => call.api.call(&REMOVE_WEBHOOK, &subject).await.map(|_| "The webhook is removed."),
        _ => Err(unknown_form()),
    };
    Ok(changed(&html! { p { (text?) } }, &[]))
}

async fn add(call: &PageCall, subject: &[(&'static str, &str)]) -> Result<Html, PageRefusal> {
    required(call, "url", "URL")?;
    let wanted = WebhookForm::entered(call).settings(None)?;

    // No webhook has the revision 0. So the form replaces none, also if the browser sends it again.
    let added = call.api.call(&SET_WEBHOOK, subject).if_match(&0).body(&wanted).await;
    let report = added.map_err(|refusal| outdated(refusal, "a webhook with this name exists already"))?;
    Ok(html! {
        (changed(&html! { p { "The webhook is added. Its requests are signed with this secret." } }, &[]))
        (shown_once(report.secret.as_deref().unwrap_or_default()))
    })
}

async fn edit(call: &PageCall, stored: &WebhookReport) -> Result<Html, PageRefusal> {
    let wanted = WebhookForm::entered(call).settings(Some(stored))?;
    let request = call.api.call(&SET_WEBHOOK, &[("prefix", &stored.prefix), ("name", &stored.name)]);
    let saved = request.if_match(&call.entered("revision").parse::<u64>().unwrap_or_default()).body(&wanted).await;
    let advice = "somebody else has changed this webhook; compare its settings with your form, and save again";
    let report = saved.map_err(|refusal| outdated(refusal, advice))?;

    let about_secret = if wanted.secrets.is_some() { "It has the new secret." } else { "Its secret stays the same." };
    Ok(html! {
        (changed(&html! { p { "The webhook is saved. " (about_secret) } }, &[]))
        @if wanted.headers.is_none() && report.changed.get("headers").is_some_and(|change| *change == SecretChange::Removed) {
            (notice(Tone::Warning, &html! { p { "Its further headers were for the previous URL, and are removed." } }))
        }
    })
}

/// Words the refusal of a wrong revision for the form.
fn outdated(refusal: PageRefusal, reason: &str) -> PageRefusal {
    if refusal.status == StatusCode::PRECONDITION_FAILED { PageRefusal::new(refusal.status, reason) } else { refusal }
}

async fn test(call: &PageCall, subject: &[(&'static str, &str)]) -> Result<Html, PageRefusal> {
    let log = call.api.call(&TEST_WEBHOOK, subject).await?;
    Ok(html! {
        @for attempt in &log.attempts {
            @if let Some(error) = &attempt.error {
                (notice(Tone::Bad, &html! { p { "The test from " (attempt.node) " has failed: " (error) } }))
            } @else {
                @let status = attempt.status.unwrap_or_default();
                (notice(Tone::Good, &html! { p { "The receiver answers " (status) " after " (attempt.duration_ms) " ms." } }))
            }
        }
    })
}

/// The prefix in the address, if the person may see its webhooks.
fn permitted_prefix(call: &PageCall) -> Result<String, PageRefusal> {
    let prefix = call.prefix_below(WEBHOOKS)?.to_string();
    if sees_webhooks(call, &prefix) { Ok(prefix) } else { Err(call.only_maintainers()) }
}

async fn read_all(call: &PageCall, prefix: &str) -> Result<Vec<WebhookReport>, PageRefusal> {
    Ok(call.api.call(&LIST_WEBHOOKS, &[("prefix", prefix)]).await?.webhooks)
}

async fn read(call: &PageCall, prefix: &str, name: &str) -> Result<WebhookReport, PageRefusal> {
    let found = read_all(call, prefix).await?.into_iter().find(|one| one.prefix == prefix && one.name == name);
    found.ok_or_else(|| PageRefusal::new(StatusCode::NOT_FOUND, format!("there is no webhook named {name}")))
}
