//! Settings of a prefix of repository names, each with the prefix that it comes from, and the size of the repositories.
//!
//! In reading order: `effective`, `commands`, `gates`, `usage`, `fields` and `change`.

mod change;
mod commands;
mod effective;
mod fields;
mod gates;
mod usage;

use super::address::{self, SETTINGS};
use super::call::PageCall;
use super::frame::ConsolePage;
use super::parts::{Tone, command, disclosure, filter, form, hidden, notice, panel, prefix_name, submit};
use super::refusal::PageRefusal;
use super::repo_parts::header;
use super::serve::{PageResult, get_page, post_form, prefix_routes, reasons};
use super::state::ConsoleState;
use axum::Router;
use effective::ShownSetting;
use fields::{LifecycleField, LifecycleForm};
use futures::join;
use http::StatusCode;
use maud::{Html, html};
use portolan_api::endpoints::gc::RUN_GC;
use portolan_api::endpoints::lifecycle::{READ_LIFECYCLE, SET_LIFECYCLE};
use portolan_api::endpoints::repos::READ_REPOS;
use portolan_api::endpoints::usage::READ_USAGE;
use portolan_registry::{LifecycleChange, LifecycleReport, RepoPrefix, ReposReport, UsageReport};
use std::sync::Arc;

pub(crate) fn routes() -> Router<ConsoleState> {
    prefix_routes(SETTINGS, get_page(show).merge(post_form(change_settings)))
}

/// `GET /ui/settings/[PREFIX][?size=true]`.
async fn show(call: Arc<PageCall>) -> PageResult {
    let prefix = call.prefix_below(SETTINGS)?;
    let reads = join!(read_lifecycle(&call, &prefix), read_placement(&call, &prefix), read_usage(&call, &prefix));
    let (lifecycle, placement, usage) = reads;
    let gates = part(gates::gates(&call, &prefix).await, Html::clone)?;
    let may_change = call.may_call(&SET_LIFECYCLE.route, &query(&prefix));
    let now_ms = call.registry.now_ms();
    let size = match usage {
        Some(usage) => part(usage, |report| usage::usage(report, now_ms))?,
        None => measurement(&prefix),
    };

    let content = html! {
        (header(&call, prefix.as_str(), SETTINGS))
        (part(lifecycle, |report| lifecycle_cards(report, may_change, may_set_quota(&call)))?)
        div.panels {
            (panel("Placement", &part(placement, |report| placement_card(report, &prefix, may_change))?))
            (panel("Size", &size))
            (gates)
        }
    };
    Ok(ConsolePage::new(title(&prefix), content).into())
}

/// A card for each setting about the lives of images, with the form that changes it.
fn lifecycle_cards(report: &LifecycleReport, may_change: bool, may_set_quota: bool) -> Html {
    let texts = LifecycleForm::of_settings(&report.settings, may_set_quota);
    let card = |(ShownSetting { name, value, origin }, field): (ShownSetting, LifecycleField)| {
        let fields = html! { (texts.only(field)) (submit("Preview the change")) };
        let content = html! {
            div.value { (value) }
            p { small { (origin) } }
            @if field == LifecycleField::Quota && !may_set_quota {
                p { small { "Only operators and admins change it." } }
            } @else if may_change {
                (disclosure(&format!("Change the {}", name.to_lowercase()), false, &form(&address(&report.prefix), &fields)))
            }
        };
        panel(name, &content)
    };
    html! { div.settings { @for setting in effective::lifecycle(report).zip(LifecycleField::ALL) { (card(setting)) } } }
}

fn placement_card(report: &ReposReport, prefix: &RepoPrefix, may_change: bool) -> Html {
    let (settings, _) = effective::placement_of(report, prefix);
    let change = html! {
        p { "This command has the current values. Leave out the options that the prefix should keep inheriting." }
        (command(&commands::placement(prefix, &settings)))
    };
    html! {
        (effective::placement(report, prefix))
        @if may_change { (disclosure("Change the placement", false, &change)) }
    }
}

/// A part of the page. Without a leader, some have the reason why they are missing.
fn part<T>(read: Result<T, PageRefusal>, show: impl FnOnce(&T) -> Html) -> Result<Html, PageRefusal> {
    match read {
        Ok(report) => Ok(show(&report)),
        Err(refusal) if refusal.status.is_server_error() => Ok(notice(Tone::Warning, &reasons(&refusal))),
        Err(refusal) => Err(refusal),
    }
}

/// `POST /ui/settings/[PREFIX]`: shows what new settings change. With `step=save`, it saves them; with `step=edit`, it
/// shows the form again.
async fn change_settings(call: Arc<PageCall>) -> PageResult {
    let prefix = call.prefix_below(SETTINGS)?;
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
    let content = html! { (header(&call, prefix.as_str(), SETTINGS)) (content) };
    Ok(ConsolePage::new(title(&prefix), content).with_status(status).into())
}

/// The form again, with what the person has entered.
async fn refused(call: &PageCall, prefix: &RepoPrefix, entered: &LifecycleForm, refusal: &PageRefusal) -> Html {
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
    parameters.extend(call.form.get("expire_immutable").map(|_| ("expire_immutable", "true")));
    call.api.call(&SET_LIFECYCLE, &parameters).body(&settings).if_match(&before.digest()).await
}

fn editor(prefix: &RepoPrefix, entered: &LifecycleForm) -> Html {
    form(&address(prefix), &html! { (entered.fields()) (submit("Preview the change")) })
}

/// A measurement reads the metadata of all images, so only a click begins one.
fn measurement(prefix: &RepoPrefix) -> Html {
    html! {
        p { "A measurement shows the largest repositories, and how much of the quota is used." }
        (filter(&address(prefix), &html! { (hidden("size", "true")) (submit("Measure the size")) }))
    }
}

/// Only operators change quotas. They may also start a collection.
fn may_set_quota(call: &PageCall) -> bool {
    call.may_call(&RUN_GC.route, &[])
}

fn title(prefix: &RepoPrefix) -> String {
    format!("Settings of {}", prefix_name(prefix.as_str()))
}

fn address(prefix: &RepoPrefix) -> String {
    address::settings(prefix.as_str())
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
