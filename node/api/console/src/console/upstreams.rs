//! The registries from which this cluster fetches images, and the imports from them.

use super::address::{UPSTREAMS, repo};
use super::call::PageCall;
use super::frame::ConsolePage;
use super::parts::{Tone, command, counted, cut, empty, live, mark, prefix_name, section, size, table};
use super::serve::{PageResult, get_page};
use super::state::ConsoleState;
use super::times::time;
use axum::Router;
use maud::{Html, html};
use portolan_api::endpoints::upstreams::LIST_UPSTREAMS;
use portolan_registry::{ImportReport, OpenEnum, UpstreamReport, UpstreamState};
use std::sync::Arc;

/// Number of failed images that an import shows.
const SHOWN_FAILURES: usize = 3;

pub(crate) fn routes() -> Router<ConsoleState> {
    Router::new().route(UPSTREAMS, get_page(show))
}

/// The link to this page, for those who may read it.
pub(crate) fn link(call: &PageCall) -> Html {
    html! { @if call.may_call(&LIST_UPSTREAMS.route, &[]) { p { a href=(UPSTREAMS) { "Upstreams and imports" } } } }
}

/// The upstream of a repository or a folder, if it has one. Its readers may know that.
pub(crate) fn origin(call: &PageCall, name: &str) -> Option<Html> {
    let name = name.parse().ok()?;
    let upstream = call.registry.upstreams.of_folder(&name).ok()??;
    Some(html! { (upstream.kind()) " of " code { (upstream.source_of(&name).trim_end_matches('/')) } })
}

/// `GET /ui/upstreams`.
async fn show(call: Arc<PageCall>) -> PageResult {
    let (report, now_ms) = (call.api.call(&LIST_UPSTREAMS, &[]).await?, call.registry.now_ms());
    let upstreams: Vec<_> = report.upstreams.iter().map(|upstream| row(upstream, now_ms)).collect();
    let current = report.upstreams.iter().filter_map(|upstream| Some((&upstream.prefix, upstream.import.as_ref()?)));
    let imports: Vec<_> =
        current.chain(&report.finished).map(|(prefix, pass)| import_row(prefix, pass, now_ms)).collect();
    let example = command("portolan upstream set PREFIX --url URL");
    let content = html! {
        @if upstreams.is_empty() {
            (empty("There are no upstreams.", &html! { p { "To cache another registry, run:" } (example) }))
        } @else {
            (table("Upstreams", &["Prefix", "Kind", "Registry", "State", "Last fetch"], &upstreams))
        }
        @if !imports.is_empty() {
            (section("Imports", &table("Imports", &["Prefix", "State", "End", "Copied", "Failed"], &imports)))
        }
    };
    Ok(ConsolePage::new("Upstreams", live("upstreams", &content)).into())
}

fn row(upstream: &UpstreamReport, now_ms: u64) -> Vec<Html> {
    let tone = match upstream.state {
        OpenEnum::Known(UpstreamState::Ok) => Tone::Good,
        OpenEnum::Known(UpstreamState::Failing) => Tone::Bad,
        OpenEnum::Known(UpstreamState::RateLimited) | OpenEnum::Unknown(_) => Tone::Warning,
    };
    let state = html! {
        (mark(tone, &upstream.state.to_string()))
        @if upstream.follow && !upstream.current { " " (mark(Tone::Busy, "behind")) }
        @if upstream.ending { " " (mark(Tone::Busy, "ending")) }
        @if let Some(error) = upstream.error.as_ref().or(upstream.last_failure.as_ref()) { br; small { (cut(error)) } }
        @if let Some(wait) = &upstream.platforms_wait { br; small { "unpulled platforms are not stored yet: " (cut(wait)) } }
    };
    vec![
        prefix_link(&upstream.prefix),
        html! { (upstream.kind()) },
        html! { code { (upstream.url) } },
        state,
        optional_time(upstream.last_miss_at.as_deref(), now_ms),
    ]
}

fn import_row(prefix: &str, pass: &ImportReport, now_ms: u64) -> Vec<Html> {
    let state = match &pass.waiting {
        Some(wait) => html! { (mark(Tone::Warning, "paused")) br; small { (cut(&wait.reason)) } },
        None if pass.state == "running" => mark(Tone::Busy, &format!("{} %", pass.percent)),
        None if pass.failed.is_empty() => mark(Tone::Good, &pass.state),
        None => mark(Tone::Bad, "incomplete"),
    };
    let failed = html! {
        (counted(pass.failed.len() as u64, "image"))
        @for failure in pass.failed.iter().take(SHOWN_FAILURES) {
            br; small { code { (cut(&failure.reference)) } ": " (cut(&failure.error)) }
        }
    };
    let copied = html! {
        (counted(pass.tags, "tag")) ", " (size(pass.bytes))
        @if pass.withheld > 0 { br; small { (counted(pass.withheld, "image")) " withheld by gates" } }
    };
    vec![prefix_link(prefix), state, optional_time(pass.ends_at.as_deref(), now_ms), copied, failed]
}

fn prefix_link(prefix: &str) -> Html {
    html! { a href=(repo(prefix)) { (prefix_name(prefix)) } }
}

fn optional_time(at: Option<&str>, now_ms: u64) -> Html {
    at.map_or_else(|| html! { "–" }, |at| time(at, now_ms))
}
