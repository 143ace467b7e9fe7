//! Settings of a prefix of repository names, each with the prefix that it comes from, and the size of the repositories.
//!
//! In reading order: `effective`, `commands`, `usage`, `fields` and `change`.

mod change;
mod commands;
mod effective;
mod fields;
mod gates;
mod usage;
mod webhooks;

use super::address::{self, SETTINGS};
use super::call::PageCall;
use super::frame::ConsolePage;
use super::parts::{Tone, command, filter, form, hidden, notice, prefix_name, section, submit, tabs};
use super::refusal::PageRefusal;
use super::repo_parts;
use super::serve::{PageResult, get_page, post_form, reasons};
use super::state::ConsoleState;
use axum::Router;
use fields::LifecycleForm;
use futures::join;
use http::StatusCode;
use maud::{Markup, html};
use portolan_api::endpoints::gc::RUN_GC;
use portolan_api::endpoints::lifecycle::{READ_LIFECYCLE, SET_LIFECYCLE};
use portolan_api::endpoints::repos::READ_REPOS;
use portolan_api::endpoints::usage::READ_USAGE;
use portolan_oci::RepoName;
use portolan_registry::{LifecycleChange, LifecycleReport, RepoPrefix, ReposReport, UsageReport};
use std::sync::Arc;

pub(crate) fn routes() -> Router<ConsoleState> {
    let page = get_page(show).merge(post_form(change_settings));
    // The empty prefix has no text after the slash.
    Router::new().route(SETTINGS, page.clone()).route(&format!("{SETTINGS}{{*prefix}}"), page)
}

/// `GET /ui/settings/[PREFIX][?size=true]`.
async fn show(call: Arc<PageCall>) -> PageResult {
    let prefix = requested(&call)?;
    let reads = join!(read_lifecycle(&call, &prefix), read_placement(&call, &prefix), read_usage(&call, &prefix));
    let (lifecycle, placement, usage) = reads;
    let gates = part(gates::gates(&call, &prefix).await, Markup::clone)?;
    let webhooks = part(webhooks::webhooks(&call, &prefix).await, Markup::clone)?;
    let own = lifecycle.as_ref().ok().filter(|_| call.may_call(&SET_LIFECYCLE.route, &query(&prefix)));
    let entered = own.map(|report| LifecycleForm::of_settings(&report.settings, may_set_quota(&call)));
    let now_ms = call.registry.now_ms();
    let placement_change = placement.as_ref().map(|report| placement_change(report, &prefix)).unwrap_or_default();
    let size = match usage {
        Some(usage) => part(usage, |report| usage::usage(report, now_ms))?,
        None => measurement(&prefix),
    };
    let content = html! {
        (path(&call, &prefix))
        (section("Retention and quota", &part(lifecycle, effective::lifecycle)?))
        (section("Placement", &part(placement, |report| effective::placement(report, &prefix))?))
        (section("Size", &size))
        (gates)
        (webhooks)
        @if let Some(entered) = entered {
            (section("Change retention and quota", &editor(&prefix, &entered)))
            (placement_change)
        }
    };
    Ok(ConsolePage::new(title(&prefix), content).into())
}

fn placement_change(report: &ReposReport, prefix: &RepoPrefix) -> Markup {
    let (settings, _) = effective::placement_of(report, prefix);
    let content = html! {
        p { "This command has the current values. Leave out the options that the prefix should keep inheriting." }
        (command(&commands::placement(prefix, &settings)))
    };
    section("Change the placement", &content)
}

/// A part of the page. Without a leader, some have the reason why they are missing.
fn part<T>(read: Result<T, PageRefusal>, show: impl FnOnce(&T) -> Markup) -> Result<Markup, PageRefusal> {
    match read {
        Ok(report) => Ok(show(&report)),
        Err(refusal) if refusal.status.is_server_error() => Ok(notice(Tone::Warning, &reasons(&refusal))),
        Err(refusal) => Err(refusal),
    }
}

/// `POST /ui/settings/[PREFIX]`: shows what new settings change. With `step=save`, it saves them; with `step=edit`, it
/// shows the form again.
async fn change_settings(call: Arc<PageCall>) -> PageResult {
    let prefix = requested(&call)?;
    let (entered, step) = (LifecycleForm::read(&call.form)?, call.form.get("step").unwrap_or_default());
    let (status, content) = if step == "edit" {
        (StatusCode::OK, editor(&prefix, &entered))
    } else {
        let is_final = step == "save";
        match send(&call, &prefix, &entered, is_final).await {
            Ok(change) if is_final => (StatusCode::OK, change::saved(&change, may_set_quota(&call))),
            Ok(change) => (StatusCode::OK, change::preview(&change, &entered, call.registry.now_ms())),
            Err(refusal) => (refusal.status, refused(&call, &prefix, &entered, &refusal).await),
        }
    };
    let content = html! { (path(&call, &prefix)) (content) };
    Ok(ConsolePage::new(title(&prefix), content).with_status(status).into())
}

/// The form again, with what the person has entered.
async fn refused(call: &PageCall, prefix: &RepoPrefix, entered: &LifecycleForm, refusal: &PageRefusal) -> Markup {
    if refusal.status == StatusCode::PRECONDITION_FAILED
        && let Ok(LifecycleReport { settings: now, .. }) = read_lifecycle(call, prefix).await
    {
        let message = change::outdated(entered.before.as_ref(), &now);
        return html! { (message) (editor(prefix, &entered.merged(&now))) };
    }
    html! { (notice(Tone::Bad, &reasons(refusal))) (editor(prefix, entered)) }
}

/// Sends the settings in a form to the API. Without `is_final`, nothing changes. The form has all settings, so the API
/// refuses it if somebody else has changed them since the person has opened it.
async fn send(
    call: &PageCall,
    prefix: &RepoPrefix,
    entered: &LifecycleForm,
    is_final: bool,
) -> Result<LifecycleChange, PageRefusal> {
    let before = match &entered.before {
        Some(before) => before.clone(),
        None => read_lifecycle(call, prefix).await?.settings,
    };
    let settings = entered.settings(&before)?;
    let mut parameters = query(prefix).to_vec();
    parameters.extend((!is_final).then_some(("dry_run", "true")));
    call.api.call(&SET_LIFECYCLE, &parameters).body(&settings).if_match(&before.digest()).await
}

fn editor(prefix: &RepoPrefix, entered: &LifecycleForm) -> Markup {
    form(&address(prefix), &html! { (entered.fields()) (submit("Preview the change")) })
}

/// A measurement reads the metadata of all images, so only a click begins one.
fn measurement(prefix: &RepoPrefix) -> Markup {
    filter(&address(prefix), &html! { (hidden("size", "true")) (submit("Measure the size")) })
}

/// Only operators change quotas. They may also start a collection.
fn may_set_quota(call: &PageCall) -> bool {
    call.may_call(&RUN_GC.route, &[])
}

/// The way to this page, and the settings of the prefixes above, from which this one inherits.
fn path(call: &PageCall, prefix: &RepoPrefix) -> Markup {
    let name = prefix.as_str().parse::<RepoName>().ok();
    let covering = name.map(|name| RepoPrefix::covering(&name)).unwrap_or_default();
    let is_shown = |other: &&RepoPrefix| *other == prefix || call.may_call(&READ_LIFECYCLE.route, &query(other));
    let prefixes: Vec<(&str, String, bool)> = covering
        .iter()
        .filter(is_shown)
        .map(|other| (prefix_name(other.as_str()), address(other), other == prefix))
        .collect();
    html! {
        (repo_parts::path(prefix.as_str(), Some("Settings")))
        @if !prefixes.is_empty() { (tabs("Prefixes", &prefixes)) }
    }
}

fn title(prefix: &RepoPrefix) -> String {
    format!("Settings of {}", prefix_name(prefix.as_str()))
}

fn address(prefix: &RepoPrefix) -> String {
    address::settings(prefix.as_str())
}

/// The prefix in the address of the page.
fn requested(call: &PageCall) -> Result<RepoPrefix, PageRefusal> {
    let prefix = RepoPrefix::parse(&call.below(SETTINGS));
    prefix.map_err(|error| PageRefusal::new(StatusCode::BAD_REQUEST, error.to_string()))
}

/// The query of reports about a prefix.
fn query(prefix: &RepoPrefix) -> [(&'static str, &str); 1] {
    [("prefix", prefix.as_str())]
}

async fn read_lifecycle(call: &PageCall, prefix: &RepoPrefix) -> Result<LifecycleReport, PageRefusal> {
    call.api.call(&READ_LIFECYCLE, &query(prefix)).await
}

/// Only a name has effective settings. For all repositories, there are those of the empty prefix.
async fn read_placement(call: &PageCall, prefix: &RepoPrefix) -> Result<ReposReport, PageRefusal> {
    let key = if prefix.as_str().is_empty() { "prefix" } else { "name" };
    call.api.call(&READ_REPOS, &[(key, prefix.as_str())]).await
}

async fn read_usage(call: &PageCall, prefix: &RepoPrefix) -> Option<Result<UsageReport, PageRefusal>> {
    call.query.get("size")?;
    Some(call.api.call(&READ_USAGE, &query(prefix)).await)
}
