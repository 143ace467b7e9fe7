//! The pages about webhooks.

use super::fields::WebhookForm;
use crate::console::address::{WEBHOOKS, of_prefix, with_query};
use crate::console::call::PageCall;
use crate::console::frame::ConsolePage;
use crate::console::parts::{
    Tone, actions, disclosure, empty, facts, field, form, hidden, mark, next_page, notice, prefix_name, remove,
    section, submit, table, with_commands,
};
use crate::console::principals::forms::FormOutcome;
use crate::console::refusal::PageRefusal;
use crate::console::repo_parts::{ROWS, event_name, header};
use crate::console::times::time;
use maud::{Html, html};
use portolan_api::endpoints::webhooks::{PAUSE_WEBHOOK, READ_WEBHOOK_LOG, SET_WEBHOOK};
use portolan_registry::{WebhookAttempt, WebhookReport, WebhookState};

const SHOWN_ATTEMPTS: usize = 20;

/// The webhooks at and below a prefix, with the form for a new one.
pub(super) fn list(call: &PageCall, prefix: &str, all: &[WebhookReport], outcome: &FormOutcome) -> ConsolePage {
    let here = of_prefix(WEBHOOKS, prefix);
    let from: usize = call.query.get("from").and_then(|from| from.parse().ok()).unwrap_or_default();
    let end = from.saturating_add(ROWS);
    let rows: Vec<_> = all.iter().skip(from).take(ROWS).map(row).collect();

    let own = outcome.of_form(call, "add");
    let texts = if own.is_refused() { WebhookForm::entered(call) } else { WebhookForm::new() };
    let fields = html! {
        (hidden("change", "add"))
        (field("Name", "name", own.value(call, "name"), "Letters, digits and . _ -"))
        (texts.fields(None))
        (submit("Add the webhook"))
    };

    let content = html! {
        (header(call, prefix, WEBHOOKS))
        @if may_set(call, prefix) { (disclosure("Add a webhook", own.is_refused(), &form(&here, &fields))) }
        @if rows.is_empty() {
            (empty("There are no webhooks.", &html! {
                p { "A webhook notifies a pipeline or a chat of pushes, deletions and scans." }
            }))
        } @else {
            (table("Webhooks", &["Name", "Prefix", "Receiver", "Events", "State", "Missed"], &rows))
        }
        @if all.len() > end { (next_page(&with_query(&here, &[("from", &end.to_string())]))) }
    };
    outcome.page(&format!("Webhooks of {}", prefix_name(prefix)), &content)
}

/// One webhook with its buttons, its form and its last attempts.
pub(super) async fn details(
    call: &PageCall,
    webhook: &WebhookReport,
    outcome: &FormOutcome,
) -> Result<ConsolePage, PageRefusal> {
    let log = call.api.call(&READ_WEBHOOK_LOG, &[("prefix", &webhook.prefix), ("name", &webhook.name)]).await?;
    let now_ms = call.registry.now_ms();
    let attempts: Vec<_> = log.attempts.iter().rev().take(SHOWN_ATTEMPTS).map(|one| attempt(one, now_ms)).collect();

    let own = outcome.of_form(call, "edit");
    let texts = if own.is_refused() { WebhookForm::entered(call) } else { WebhookForm::of_stored(webhook) };
    let fields = html! {
        (hidden("revision", &webhook.revision.unwrap_or_default().to_string()))
        @if !call.maintains("") && call.identity.principal().is_none_or(|own| *own.name != *webhook.by) {
            (notice(Tone::Warning, &html! {
                p {
                    (webhook.by) " has set this webhook. A private address that only an admin may use stops working "
                    "when you save it. Test the webhook afterwards."
                }
            }))
        }
        (texts.fields(Some(webhook)))
        (submit("Save the webhook"))
    };

    let content = html! {
        (header(call, &webhook.prefix, WEBHOOKS))
        (facts(&[
            ("State", state(webhook)),
            ("Receiver", html! { (webhook.origin) }),
            ("Events", events(webhook)),
            ("Format", html! { (webhook.format) }),
            ("Missed", missed(webhook)),
            ("Set by", html! { (webhook.by) }),
        ]))
        (buttons(call, webhook))
        @if may_set(call, &webhook.prefix) {
            (disclosure("Edit the webhook", own.is_refused(), &form_of(webhook, "edit", &fields)))
        }
        (section("Last attempts", &html! {
            @if attempts.is_empty() {
                p { "Nothing was sent yet." }
            } @else {
                (table("Last attempts", &["Time", "Event", "Node", "Tries", "Result"], &attempts))
            }
        }))
    };
    Ok(outcome.page(&format!("Webhook {}", webhook.name), &content))
}

fn buttons(call: &PageCall, webhook: &WebhookReport) -> Html {
    let may_set = may_set(call, &webhook.prefix);
    let may_pause = call.may_call(&PAUSE_WEBHOOK.route, &[("prefix", &webhook.prefix), ("name", &webhook.name)]);
    let is_paused = webhook.state == WebhookState::Paused;

    actions(&html! {
        @if may_set { (form_of(webhook, "test", &submit("Test"))) }
        @if may_pause && !is_paused { (form_of(webhook, "pause", &submit("Pause"))) }
        // It also ends the backoff of a failing webhook, and the warning about lost events.
        @if may_pause && (is_paused || webhook.needs_attention()) { (form_of(webhook, "resume", &submit("Resume"))) }
        @if may_set { a href=(with_query(&address(webhook), &[("remove", "true")])) { "Remove…" } }
    })
}

/// The question before a removal.
pub(super) fn removal(call: &PageCall, webhook: &WebhookReport) -> ConsolePage {
    let content = html! {
        (header(call, &webhook.prefix, WEBHOOKS))
        p {
            (webhook.origin) " gets no further events, not even those that are waiting. The secret and the attempts are "
            "removed too. To stop the deliveries for a while, pause the webhook instead."
        }
        (actions(&html! {
            @if may_set(call, &webhook.prefix) { (form_of(webhook, "remove", &remove("Remove the webhook"))) }
            a href=(address(webhook)) { "Keep it" }
        }))
    };
    ConsolePage::new(format!("Remove the webhook {}", webhook.name), content)
}

pub(super) fn back(prefix: &str) -> Html {
    html! { p { a href=(of_prefix(WEBHOOKS, prefix)) { "Show the webhooks" } } }
}

fn may_set(call: &PageCall, prefix: &str) -> bool {
    call.may_call(&SET_WEBHOOK.route, &[("prefix", prefix), ("name", "any")])
}

fn address(webhook: &WebhookReport) -> String {
    with_query(&of_prefix(WEBHOOKS, &webhook.prefix), &[("name", &webhook.name)])
}

fn form_of(webhook: &WebhookReport, change: &str, content: &Html) -> Html {
    form(&address(webhook), &html! { (hidden("change", change)) (hidden("name", &webhook.name)) (content) })
}

fn row(webhook: &WebhookReport) -> Vec<Html> {
    vec![
        html! { a href=(address(webhook)) { (webhook.name) } },
        html! { (prefix_name(&webhook.prefix)) },
        html! { (webhook.origin) },
        events(webhook),
        state(webhook),
        missed(webhook),
    ]
}

fn events(webhook: &WebhookReport) -> Html {
    let names: Vec<&str> = webhook.on.iter().map(|kind| event_name(kind)).collect();
    html! { (names.join(", ")) @if let Some(tags) = &webhook.tags { ", for the tags " code { (tags) } } }
}

fn state(webhook: &WebhookReport) -> Html {
    let state = match webhook.error {
        _ if webhook.needs_attention() => mark(Tone::Warning, "failing"),
        Some(_) => mark(Tone::Idle, "paused"),
        None => mark(Tone::Good, "ok"),
    };
    html! { (state) @if let Some(error) = &webhook.error { " " (with_commands(error)) } }
}

fn missed(webhook: &WebhookReport) -> Html {
    html! { (webhook.rejected) " rejected, " (webhook.lost) " lost" }
}

fn attempt(attempt: &WebhookAttempt, now_ms: u64) -> Vec<Html> {
    vec![
        time(&attempt.at, now_ms),
        html! { code { (attempt.event) } },
        html! { (attempt.node) },
        html! { (attempt.count) },
        html! { (attempt.error.as_deref().unwrap_or("delivered")) },
    ]
}
