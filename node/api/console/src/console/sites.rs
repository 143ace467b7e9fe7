//! The sites that follow this cluster, and which of them have an image. The same page lists the downstreams.

use super::address::{SITES, with_query};
use super::call::PageCall;
use super::downstreams;
use super::frame::ConsolePage;
use super::parts::{
    Tone, command, empty, field, filter, live, mark, next_page, notice, prefix_name, size, submit, table,
};
use super::serve::{PageResult, get_page, reasons};
use super::state::{ConsoleSection, ConsoleState};
use super::times::time;
use axum::Router;
use http::StatusCode;
use maud::{Html, html};
use portolan_api::endpoints::sites::LIST_SITES;
use portolan_registry::{OpenEnum, SiteReport, SiteState};
use std::sync::Arc;

pub(crate) const SECTION: ConsoleSection =
    ConsoleSection { title: "Sites", address: SITES, needs: Some(&LIST_SITES.route) };

/// Number of sites on a page.
const ENTRIES: usize = 100;

pub(crate) fn routes() -> Router<ConsoleState> {
    Router::new().route(SITES, get_page(show))
}

/// `GET /ui/sites[?q=][&from=]`. The sites that lag come first.
async fn show(call: Arc<PageCall>) -> PageResult {
    let text = call.query.get("q").unwrap_or_default().trim();
    let is_image = text.contains(':');
    let input = field("Image or prefix", "q", text, "Such as prod/app:v7 or prod");
    let form = filter(SITES, &html! { (input) (submit("Show sites")) });
    let report = match call.api.call(&LIST_SITES, &[(if is_image { "image" } else { "prefix" }, text)]).await {
        // The person can correct the name.
        Err(refusal) if matches!(refusal.status, StatusCode::BAD_REQUEST | StatusCode::NOT_FOUND) => {
            let content = html! { (form) (notice(Tone::Bad, &reasons(&refusal))) };
            return Ok(ConsolePage::new("Sites", content).with_status(refusal.status).into());
        }
        report => report?,
    };
    let mut sites: Vec<&SiteReport> = report.sites.iter().collect();
    sites.sort_by_key(|site| (!report.lags(site), site.error.is_none()));
    let from: usize = call.query.get("from").and_then(|from| from.parse().ok()).unwrap_or_default();
    let end = from.saturating_add(ENTRIES);
    let now_ms = call.registry.now_ms();
    let rows: Vec<_> = sites.iter().skip(from).take(ENTRIES).map(|site| row(site, is_image, now_ms)).collect();
    let mut columns = vec!["Site", "Prefix", "State", "Current as of", "Seen", "Version", "Saved by deltas"];
    columns.extend(is_image.then_some("Has image"));
    let list = html! {
        @if sites.is_empty() {
            (empty("No site follows these repositories.", &html! {
                p { "Give a robot the role reader. Then run this at the site, with the login of the robot:" }
                (command(&format!("portolan upstream set PREFIX --url https://{}/PREFIX --credentials-file login --follow", call.host())))
            }))
        } @else {
            p { (report.summary()) }
            (table("Sites", &columns, &rows))
        }
    };

    // The name of a repository ends before the tag or the digest.
    let downstreams = downstreams::of_prefix(&call, text.split([':', '@']).next().unwrap_or_default()).await;
    let content = html! {
        (form)
        (live("sites", &list))
        @if sites.len() > end { (next_page(&with_query(SITES, &[("q", text), ("from", &end.to_string())]))) }
        (live("downstreams", &downstreams))
    };
    Ok(ConsolePage::new("Sites", content).into())
}

fn row(site: &SiteReport, is_image: bool, now_ms: u64) -> Vec<Html> {
    let tone = match site.state {
        OpenEnum::Known(SiteState::Current) => Tone::Good,
        OpenEnum::Known(SiteState::Behind) => Tone::Busy,
        OpenEnum::Known(SiteState::Failing) => Tone::Bad,
        OpenEnum::Known(SiteState::Silent) | OpenEnum::Unknown(_) => Tone::Warning,
    };
    let mut cells = vec![
        html! { (site.name) },
        html! { (prefix_name(site.prefix.as_str())) },
        html! { (mark(tone, &site.state.to_string())) @if let Some(remark) = site.remark() { br; small { (remark) } } },
        site.current_as_of.as_ref().map_or(html! { "never" }, |at| time(at, now_ms)),
        time(&site.seen_at, now_ms),
        html! { (site.version) },
        html! { (size(site.delta_saved_bytes)) },
    ];
    cells.extend(is_image.then(|| match site.has_image {
        Some(true) => mark(Tone::Good, "yes"),
        Some(false) => mark(Tone::Warning, "no"),
        None => html! { "not selected" },
    }));
    cells
}
