//! The webhooks of a prefix, with their last attempts.

use super::commands;
use crate::console::call::PageCall;
use crate::console::parts::{Tone, command, mark, section, table};
use crate::console::refusal::PageRefusal;
use crate::console::times::time;
use futures::future::try_join_all;
use maud::{Markup, html};
use portolan_api::endpoints::webhooks::{LIST_WEBHOOKS, READ_WEBHOOK_LOG, SET_WEBHOOK};
use portolan_registry::{RepoPrefix, WebhookAttempt, WebhookReport};

const SHOWN_ATTEMPTS: usize = 10;

pub(super) async fn webhooks(call: &PageCall, prefix: &RepoPrefix) -> Result<Markup, PageRefusal> {
    if !call.may_call(&LIST_WEBHOOKS.route, &[]) {
        return Ok(html! {});
    }
    let all = call.api.call(&LIST_WEBHOOKS, &[("prefix", prefix.as_str())]).await?.webhooks;
    let own = all.iter().filter(|webhook| webhook.prefix == prefix.as_str());
    let logs = try_join_all(own.clone().map(|webhook| attempts(call, webhook))).await?;
    let rows: Vec<_> = all.iter().map(row).collect();
    let content = html! {
        (table("Webhooks", &["Prefix", "Name", "Receiver", "Events", "State", "Missed"], &rows))
        @for webhook in own {
            @if call.may_call(&SET_WEBHOOK.route, &[("prefix", &webhook.prefix), ("name", &webhook.name)]) {
                (command(&commands::webhook(webhook)))
            }
        }
        @for log in logs { (log) }
    };
    Ok(html! { @if !all.is_empty() { (section("Webhooks", &content)) } })
}

fn row(webhook: &WebhookReport) -> Vec<Markup> {
    let state = if webhook.needs_attention() { "failing" } else { "paused" };
    vec![
        html! { (webhook.prefix) },
        html! { (webhook.name) },
        html! { (webhook.origin) },
        html! { (webhook.on.join(", ")) @if let Some(tags) = &webhook.tags { " of " code { (tags) } } },
        html! { @if let Some(error) = &webhook.error { (mark(Tone::Warning, state)) " " (error) } @else { "ok" } },
        html! { (webhook.rejected) " rejected, " (webhook.lost) " lost" },
    ]
}

async fn attempts(call: &PageCall, webhook: &WebhookReport) -> Result<Markup, PageRefusal> {
    let log = call.api.call(&READ_WEBHOOK_LOG, &[("prefix", &webhook.prefix), ("name", &webhook.name)]).await?;
    let row = |attempt: &WebhookAttempt| {
        vec![
            time(&attempt.at, call.registry.now_ms()),
            html! { code { (attempt.event) } },
            html! { (attempt.count) },
            html! { (attempt.error.as_deref().unwrap_or("delivered")) },
        ]
    };
    let rows: Vec<_> = log.attempts.iter().rev().take(SHOWN_ATTEMPTS).map(row).collect();
    let title = format!("Last attempts of {}", webhook.name);
    Ok(html! { @if !rows.is_empty() { h3 { (title) } (table(&title, &["Time", "Event", "Tries", "Result"], &rows)) } })
}
