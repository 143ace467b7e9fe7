//! `portolan webhook`: deliveries of events to other services.

use super::admin_api::{finish, print_result, read_file};
use super::formatting::{age, now_ms, prefix_label};
use super::replacement::{SettingReplacement, incomplete};
use super::terminal::{render_table, table};
use super::unused_prefix::warn_if_unused;
use crate::cli::{RedeliverArgs, WebhookArgs, WebhookCommand, WebhookSetArgs};
use crate::client::NodeClient;
use portolan_api::endpoint::AdminEndpoint;
use portolan_api::endpoints::webhooks::{
    LIST_WEBHOOKS, PAUSE_WEBHOOK, READ_WEBHOOK_LOG, REDELIVER_EVENTS, REMOVE_WEBHOOK, RESUME_WEBHOOK, SET_WEBHOOK,
    TEST_WEBHOOK,
};
use portolan_process::error::CommandError;
use portolan_registry::{WebhookLog, WebhookName, WebhookReport, WebhookSettings, WebhooksReport};
use portolan_units::time::rfc3339;
use std::io::{self, Read};
use std::path::Path;
use std::time::Duration;

const TEST_TIMEOUT: Duration = Duration::from_secs(60);
/// More than the node accepts.
const MAX_URL_BYTES: u64 = 32 << 10;

/// Runs a subcommand.
///
/// # Errors
/// Fails if the node refuses the request or does not answer, or if a webhook needs attention.
pub async fn run(command: &WebhookCommand) -> Result<(), CommandError> {
    match command {
        WebhookCommand::Set(args) => set(args).await,
        WebhookCommand::Ls(args) => {
            let client = NodeClient::from_args(&args.query.server)?;
            let report = client.call(&LIST_WEBHOOKS, &[("prefix", args.prefix.as_str())]).await?;
            let is_ok = !report.data.webhooks.iter().any(WebhookReport::needs_attention);
            finish(&args.query, &report.json, &render(&report.data), is_ok)
        }
        WebhookCommand::Log(args) => {
            let log = NodeClient::from_args(&args.query.server)?.call(&READ_WEBHOOK_LOG, &named(args)).await?;
            print_result(&args.query, &log, render_log)
        }
        WebhookCommand::Test(args) => {
            let client = NodeClient::from_args(&args.query.server)?;
            let log = client.call(&TEST_WEBHOOK, &named(args)).within(TEST_TIMEOUT).await?;
            let is_ok = log.data.attempts.iter().all(|attempt| attempt.error.is_none());
            finish(&args.query, &log.json, &[render_log(&log.data)], is_ok)
        }
        WebhookCommand::Redeliver(RedeliverArgs { id, since, webhook }) => {
            let since = since.map(|since| ("since", rfc3339(since.at_ms(now_ms()))));
            let which = id.map(|id| ("id", id.to_string())).or(since);
            change(
                webhook,
                &REDELIVER_EVENTS,
                which,
                "the events are queued; `portolan webhook log` shows the attempts",
            )
            .await
        }
        WebhookCommand::Pause(args) => {
            change(args, &PAUSE_WEBHOOK, None, "the webhook is paused; its events wait for 7 days").await
        }
        WebhookCommand::Resume { webhook, skip } => {
            change(webhook, &RESUME_WEBHOOK, Some(("skip", skip.to_string())), "the webhook continues").await
        }
        WebhookCommand::Rm(args) => change(args, &REMOVE_WEBHOOK, None, "the webhook is removed").await,
    }
}

fn named(args: &WebhookArgs) -> Vec<(&'static str, &str)> {
    vec![("prefix", args.prefix.as_str()), ("name", &args.name)]
}

async fn change(
    args: &WebhookArgs,
    endpoint: &AdminEndpoint<WebhooksReport, (), WebhookName>,
    option: Option<(&'static str, String)>,
    done: &str,
) -> Result<(), CommandError> {
    let mut parameters = named(args);
    parameters.extend(option.as_ref().map(|(name, value)| (*name, value.as_str())));
    let report = NodeClient::from_args(&args.query.server)?.call(endpoint, &parameters).await?;
    print_result(&args.query, &report, |_| done.to_owned())
}

fn read_lines(path: Option<&Path>) -> Result<Option<Vec<String>>, CommandError> {
    Ok(read_file(path)?.as_deref().map(filled_lines))
}

pub(super) fn filled_lines(text: &str) -> Vec<String> {
    text.split(['\n', '\r']).map(str::trim).filter(|line| !line.is_empty()).map(str::to_owned).collect()
}

async fn set(args: &WebhookSetArgs) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&args.webhook.query.server)?;
    let url = match args.url.as_deref() {
        Some("-") => Some(io::read_to_string(io::stdin().take(MAX_URL_BYTES))?),
        _ => args.url.clone(),
    };
    let WebhookArgs { prefix, name, query } = &args.webhook;
    let is_meant = |one: &WebhookReport| one.prefix == prefix.as_str() && one.name == *name;
    let listed = client.call(&LIST_WEBHOOKS, &[("prefix", prefix.as_str())]).strict().await?;
    let old = SettingReplacement::new(&args.merging, listed.data.webhooks.into_iter().find(is_meant));
    // No report has the URL, so the node keeps it.
    if url.is_none() && old.kept().is_none() {
        return Err(incomplete("--url"));
    }

    let headers = read_lines(args.headers_file.as_deref())?;
    let wanted = WebhookSettings {
        url: url.map(|url| url.trim_start_matches('\u{feff}').trim().to_owned()),
        on: old.list(&args.on, |old| old.on.clone()),
        tags: old.value(args.tags.clone(), |old| old.tags.clone()),
        format: old.value(args.format.clone(), |old| Some(old.format.clone())),
        secrets: read_lines(args.secret_file.as_deref())?,
        headers: headers.map(|lines| lines.into_iter().filter(|line| !line.starts_with('#')).collect()),
        ca: old.value(read_file(args.ca_file.as_deref())?, |old| old.ca.clone()),
        registry: old
            .value(args.registry.clone(), |old| old.registry.clone())
            .or_else(|| Some(client.server().to_owned())),
        via: old.list(&args.via, |old| old.via.clone()),
    };
    let request = client.call(&SET_WEBHOOK, &named(&args.webhook)).body(&wanted);
    let report = request.if_match(old.etag_or_absent(|old| old.revision)).await?;
    old.with_secrets(&report.data.changed).print(query, report.data.webhooks.first())?;
    warn_if_unused(&client, prefix.as_str()).await;
    let mut lines = render(&report.data);
    lines.extend(report.data.secret.map(|secret| format!("\nsecret for the receiver, shown only now:\n{secret}")));
    finish(&args.webhook.query, &report.json, &lines, true)
}

fn render(report: &WebhooksReport) -> Vec<String> {
    if report.webhooks.is_empty() {
        return vec!["no webhooks; `portolan webhook set` adds one".to_owned()];
    }
    let (mut rows, mut lines) =
        (table(&["PREFIX", "NAME", "RECEIVER", "ON", "TAGS", "STATE", "SENDER", "LAG"]), Vec::new());
    for webhook in &report.webhooks {
        let WebhookReport { name, origin, rejected, lost, .. } = webhook;
        let (prefix, state) = (prefix_label(&webhook.prefix), serde_json::json!(webhook.state));
        let lag = (webhook.lag_ms > 0).then(|| age(webhook.lag_ms));
        let [state, sender, lag] =
            [state.as_str(), webhook.sender.as_deref(), lag.as_deref()].map(|cell| cell.unwrap_or("-"));
        rows.add_row([
            prefix,
            name,
            origin,
            &webhook.on.join(","),
            webhook.tags.as_deref().unwrap_or("*"),
            state,
            sender,
            lag,
        ]);
        let missed = (rejected + lost > 0)
            .then(|| format!("{rejected} rejected, {lost} lost so far; `portolan webhook redeliver` repeats events"));
        lines.extend(webhook.error.iter().chain(&missed).map(|note| format!("\n{name} of {prefix}: {note}")));
    }
    lines.insert(0, render_table(&rows));
    lines
}

fn render_log(log: &WebhookLog) -> String {
    if log.attempts.is_empty() {
        return "no attempts; compare `portolan events` with the filters in `portolan webhook ls`".to_owned();
    }
    let mut rows = table(&["TIME", "EVENT", "NODE", "TOOK", "TRIES", "RESULT"]);
    for attempt in &log.attempts {
        let result =
            attempt.error.clone().unwrap_or_else(|| format!("delivered ({})", attempt.status.unwrap_or_default()));
        rows.add_row([
            &attempt.at,
            &attempt.event,
            &attempt.node,
            &format!("{} ms", attempt.duration_ms),
            &attempt.count.to_string(),
            &result,
        ]);
    }
    render_table(&rows)
}
