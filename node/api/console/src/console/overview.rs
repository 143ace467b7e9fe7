//! The first page: health, problems, pulls, pushes and sizes.
//!
//! `reports` reads them from the API, and `attention` selects the problems.

mod attention;
mod reports;

use super::address::{HOME, REGIONS, REPOS, image, repo, settings};
use super::call::PageCall;
use super::charts::{PERIOD, bar, daily_pulls, pulls_chart};
use super::first_push::{no_repositories, of_new_team};
use super::frame::ConsolePage;
use super::parts::{counted, live, number, panel, prefix_name, size, table, with_commands};
use super::regions;
use super::repo_parts::{own_teams, team_links};
use super::repository::copies;
use super::state::ConsoleSection;
use super::times::time;
use attention::{attention, fill_text, open_access};
use maud::{Html, html};
use portolan_registry::stats::{SizeTrend, SizesReport, StatsReport};
use portolan_registry::{HighlightsReport, RecentPush};
use portolan_units::time::parse_moment;
use reports::{OptionalReport, OverviewReports, known};
use std::cmp::Reverse;
use std::collections::BTreeMap;

pub(crate) const SECTION: ConsoleSection = ConsoleSection { title: "Overview", address: HOME, needs: None };

/// Number of quotas on the page.
const QUOTAS: usize = 6;
/// Age in milliseconds from which the time of a count is shown.
const OLD_COUNT_MS: u64 = 60_000;

pub(crate) async fn page(call: &PageCall) -> ConsolePage {
    let reports = Box::pin(OverviewReports::read(call)).await;
    let is_empty = known(&reports.highlights).is_some_and(|report| report.repositories == 0 && !report.counting);
    let teams = own_teams(call).await;
    let advice = match &teams {
        Ok(teams) => of_new_team(call, teams).await,
        Err(_) => None,
    };
    let teams = Some(teams).filter(|teams| !teams.as_ref().is_ok_and(BTreeMap::is_empty));
    let first = match advice {
        Some(advice) => advice,
        None if is_empty => no_repositories(call).await,
        None => part("Pulls per day", &reports.trend, pulls_chart),
    };
    let places = part("Regions", &reports.cluster, |report| {
        html! { (regions::summary(report)) p { a href=(REGIONS) { "Nodes and connections" } } }
    });
    let (now_ms, sizes) = (call.registry.now_ms(), known(&reports.sizes));
    let pushes = part("Recent pushes", &reports.highlights, |report| recent_pushes(report, now_ms));
    // All live parts exist from the start, so that the first push fills the open page.
    let content = html! {
        (live("status", &known(&reports.cluster).map(regions::status).unwrap_or_default()))
        (part("Your teams", &teams, team_links))
        (live("totals", &html! { @if !is_empty { (totals(&reports)) } }))
        (open_access(&reports))
        (live("attention", &attention(&reports, call.registry.access.is_cut_off())))
        div.panels { (live("pulls", &first)) (live("places", &places)) }
        (live("pushes", &html! { @if !is_empty { (pushes) } }))
        (live("rankings", &html! {
            @if !is_empty {
                div.panels {
                    (part(&format!("Most pulled in {PERIOD}"), &reports.pulled, most_pulled))
                    (part("Largest repositories", &reports.sizes, largest))
                    @if let Some(sizes) = sizes { (capacity(sizes)) }
                }
            }
        }))
    };
    ConsolePage::new("Overview", content)
}

/// A panel with a report, or with the reason why it is missing.
fn part<T>(title: &str, report: &OptionalReport<T>, show: impl FnOnce(&T) -> Html) -> Html {
    match report {
        Some(Ok(report)) => panel(title, &show(report)),
        Some(Err(refusal)) => panel(title, &html! { p.blank { "Not available: " (with_commands(&refusal.message)) } }),
        None => html! {},
    }
}

fn totals(reports: &OverviewReports) -> Html {
    html! {
        dl.totals {
            @if let Some(report) = known(&reports.highlights).filter(|report| !report.counting) {
                div.card { dt { "Repositories" } dd { a href=(REPOS) { (number(report.repositories)) } } }
                div.card { dt { "Tags" } dd { (number(report.tags)) } }
            }
            @if let Some(daily) = known(&reports.trend).map(daily_pulls) {
                div.card { dt { "Pulls today" } dd { (number(daily.last().copied().unwrap_or_default())) } }
                div.card { dt { "Pulls in " (PERIOD) } dd { (number(daily.iter().sum())) } }
            }
        }
    }
}

fn recent_pushes(report: &HighlightsReport, now_ms: u64) -> Html {
    let row = |push: &RecentPush| {
        let reference = format!("{}:{}", push.repository, push.tag);
        vec![
            html! { a href=(image(&reference)) { (reference) } },
            html! { (time(&push.pushed_at, now_ms)) " " small { "by " (push.pushed_by) } },
            html! { (size(push.bytes)) },
            copies(&push.regions),
        ]
    };
    let rows: Vec<_> = report.pushes.iter().map(row).collect();
    if report.counting {
        return html! { p.blank { "The node is counting the tags and their critical findings." } };
    }
    if rows.is_empty() {
        return html! { p.blank { "No image has a tag." } };
    }
    let is_old = |at: &&str| parse_moment(at).is_some_and(|at_ms| at_ms + OLD_COUNT_MS < now_ms);
    html! {
        (table("Pushed tags", &["Image", "Pushed", "Size", "Copies"], &rows))
        @if let Some(at) = report.counted_at.as_deref().filter(is_old) {
            p { small { "Tags and findings were counted " (time(at, now_ms)) "." } }
        }
    }
}

fn most_pulled(report: &StatsReport) -> Html {
    let entries = report.rows.iter().map(|row| (row.key.as_str(), row.pulls));
    ranking(entries, |pulls| counted(pulls, "pull"), "No pulls yet.")
}

fn largest(report: &SizesReport) -> Html {
    ranking(report.repositories.iter().map(|one| (one.name.as_str(), one.bytes)), size, "Not measured yet.")
}

/// Repositories with their values, the highest first.
fn ranking<'r>(entries: impl Iterator<Item = (&'r str, u64)>, text: fn(u64) -> String, none: &str) -> Html {
    let entries: Vec<_> = entries.filter(|(_, value)| *value > 0).collect();
    let Some(&(_, highest)) = entries.first() else { return html! { p.blank { (none) } } };
    html! {
        ol.bars {
            @for (name, value) in entries {
                (bar(&html! { a href=(repo(name)) { (name) } }, &text(value), value, Some(highest)))
            }
        }
    }
}

/// How full the regions and the fullest quotas are, and when they will be full.
fn capacity(report: &SizesReport) -> Html {
    let entry = |name: &Html, one: &SizeTrend| bar(name, &fill_text(one), one.bytes, one.limit_bytes);
    let mut quotas: Vec<&SizeTrend> = report.quotas.iter().collect();
    quotas.sort_by_key(|one| Reverse(one.bytes.saturating_mul(1_000) / one.limit_bytes.unwrap_or_default().max(1)));
    html! {
        @if !report.regions.is_empty() {
            (panel("Storage", &html! {
                ul.bars { @for one in &report.regions { (entry(&html! { (one.name) }, one)) } }
            }))
        }
        @if !quotas.is_empty() {
            (panel(if quotas.len() > QUOTAS { "Fullest quotas" } else { "Quotas" }, &html! {
                ul.bars {
                    @for one in quotas.iter().take(QUOTAS) {
                        (entry(&html! { a href=(settings(&one.name)) { (prefix_name(&one.name)) } }, one))
                    }
                }
            }))
        }
    }
}
