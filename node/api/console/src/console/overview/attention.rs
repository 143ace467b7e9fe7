//! The problems on the overview, the most severe first.

use super::reports::{OverviewReports, known};
use crate::console::activity::offered;
use crate::console::address::{REGIONS, UPSTREAMS, image, repo, settings};
use crate::console::parts::{Tone, counted, cut, mark, notice, panel, prefix_name, size, with_commands};
use maud::{Html, html};
use portolan_registry::stats::{SizeTrend, SizesReport};
use portolan_registry::warnings::Severity;
use portolan_registry::{HighlightsReport, IssueReport};

/// Number of problems that are visible without a click, and on the whole page.
const VISIBLE: usize = 5;
const LISTED: usize = 60;
/// A quota or a region needs attention from this share on, or this number of days before it is full.
const NEARLY_FULL_PERCENT: u64 = 90;
const SOON_DAYS: u64 = 30;
/// The growth of a month says little about later days.
const FORECAST_DAYS: u64 = 365;

/// Severity, kind and description.
type AttentionItem = (Tone, &'static str, Html);

/// A banner while any node admits clients without a role.
pub(super) fn open_access(reports: &OverviewReports) -> Html {
    let open =
        known(&reports.cluster).and_then(|report| report.issues.iter().find(|issue| issue.name == "open_access"));
    html! {
        @if let Some(issue) = open {
            (notice(Tone::Warning, &html! { p { strong { "The registry is open: " } (with_commands(&issue.text)) } }))
        }
    }
}

/// Empty if nothing needs attention.
pub(super) fn attention(reports: &OverviewReports, is_cut_off: bool) -> Html {
    let (webhooks, upstreams) = (webhooks(reports), upstreams(reports));
    let is_shown = |issue: &&IssueReport| match issue.name.as_str() {
        "webhook_failing" => webhooks.is_empty(),
        "upstream_failing" => upstreams.is_empty(),
        "no_backup" => true,
        _ => issue.severity != Severity::Notice,
    };
    let issues = known(&reports.cluster).into_iter().flat_map(|report| &report.issues);
    let mut items: Vec<_> = issues.filter(is_shown).map(|one| issue(one, is_cut_off)).collect();
    items.extend(known(&reports.sizes).into_iter().flat_map(limits));
    items.extend(known(&reports.highlights).and_then(findings));
    items.extend(webhooks.into_iter().chain(upstreams));
    // The status of the cluster has the lasting failures, but a maintainer does not get it.
    if let (None, Some(Err(refusal))) = (&reports.cluster, &reports.webhooks) {
        items.push((Tone::Idle, "webhook", html! { "The state of the webhooks is unknown: " (refusal.message) }));
    }
    if items.is_empty() {
        return html! {};
    }
    items.sort_by_key(|(tone, ..)| (*tone != Tone::Bad, *tone != Tone::Warning));
    let (first, more) = items[..items.len().min(LISTED)].split_at(items.len().min(VISIBLE));
    let content = html! {
        (list(first))
        @if !more.is_empty() {
            details {
                summary { (items.len() - first.len()) " more" }
                (list(more))
                @if items.len() > LISTED { p { "These are the " (LISTED) " most severe problems." } }
            }
        }
    };
    panel("Needs attention", &content)
}

fn list(items: &[AttentionItem]) -> Html {
    html! { ul.problems { @for (tone, kind, text) in items { li { (mark(*tone, kind)) " " div { (text) } } } } }
}

fn issue(issue: &IssueReport, is_cut_off: bool) -> AttentionItem {
    let tone = if issue.severity == Severity::Notice { Tone::Idle } else { Tone::Warning };
    let tone = if issue.severity == Severity::Critical { Tone::Bad } else { tone };
    let command = issue.command.as_deref().filter(|command| !issue.text.contains(command));
    let text = html! {
        (with_commands(&issue.text))
        @if let Some(command) = command { div { (offered(command, is_cut_off)) } }
    };
    (tone, if issue.name.contains("backup") { "backup" } else { "cluster" }, text)
}

fn webhooks(reports: &OverviewReports) -> Vec<AttentionItem> {
    let all = known(&reports.webhooks).into_iter().flat_map(|report| &report.webhooks);
    let texts = all.filter(|one| one.needs_attention()).map(|one| {
        html! {
            a href=(settings(&one.prefix)) { (one.name) " of " (prefix_name(&one.prefix)) } ": "
            @if let Some(error) = &one.error { (cut(error)) } @else { (counted(one.lost, "event")) " lost" }
        }
    });
    texts.map(|text| (Tone::Warning, "webhook", text)).collect()
}

fn upstreams(reports: &OverviewReports) -> Vec<AttentionItem> {
    let all = known(&reports.upstreams).into_iter().flat_map(|report| &report.upstreams);
    let texts = all.filter_map(|one| {
        let error = one.error.as_ref()?;
        Some(html! { a href=(UPSTREAMS) { (one.url) " for " (prefix_name(&one.prefix)) } ": " (cut(error)) })
    });
    texts.map(|text| (Tone::Warning, "upstream", text)).collect()
}

fn findings(report: &HighlightsReport) -> Option<AttentionItem> {
    let text = html! {
        "Critical findings in " (counted(report.critical_repositories, "repository"))
        @if report.critical_repositories > report.critical.len() as u64 { ", including" } ": "
        @for (at, one) in report.critical.iter().enumerate() {
            @let reference = format!("{}:{}", one.repository, one.latest_tag);
            @if at > 0 { ", " }
            a href=(image(&reference)) { (reference) }
            @if one.tags > 1 { " and " a href=(repo(&one.repository)) { (counted(one.tags - 1, "older tag")) } }
        }
    };
    (!report.critical.is_empty()).then_some((Tone::Bad, "findings", text))
}

fn limits(report: &SizesReport) -> impl Iterator<Item = AttentionItem> {
    let regions = report.regions.iter().map(|one| ("storage", REGIONS.to_owned(), one));
    let quotas = report.quotas.iter().map(|one| ("quota", settings(&one.name), one));
    regions.chain(quotas).filter_map(|(kind, address, one)| {
        Some((urgency(one)?, kind, html! { a href=(address) { (prefix_name(&one.name)) } ": " (fill_text(one)) }))
    })
}

fn urgency(stored: &SizeTrend) -> Option<Tone> {
    let limit = stored.limit_bytes?;
    let is_near = stored.bytes >= limit / 100 * NEARLY_FULL_PERCENT;
    let is_soon = stored.full_in_days.is_some_and(|days| days <= SOON_DAYS);
    (is_near || is_soon).then_some(if stored.bytes >= limit { Tone::Bad } else { Tone::Warning })
}

/// Such as `4.1 GB of 5.0 GB, full in about 12 days`.
pub(super) fn fill_text(stored: &SizeTrend) -> String {
    let Some(limit) = stored.limit_bytes else { return size(stored.bytes) };
    let forecast = match stored.full_in_days {
        _ if stored.bytes >= limit => ", full".to_owned(),
        Some(0 | 1) => ", full in about a day".to_owned(),
        Some(days @ 2..=FORECAST_DAYS) => format!(", full in about {days} days"),
        Some(_) => ", lasts over a year".to_owned(),
        None => String::new(),
    };
    format!("{} of {}{forecast}", size(stored.bytes), size(limit))
}

#[cfg(test)]
mod tests {
    use super::{OverviewReports, SizeTrend, SizesReport, Tone, attention, fill_text, urgency};
    use serde_json::{from_value, json};

    fn quota(bytes: u64, full_in_days: Option<u64>) -> SizeTrend {
        SizeTrend { name: "team".to_owned(), bytes, limit_bytes: Some(5_000), full_in_days, ..SizeTrend::default() }
    }

    #[test]
    fn a_quota_needs_attention_if_it_is_nearly_or_soon_full() {
        for (bytes, days, tone, text) in [
            (1_000, None, None, "1.0 kB of 5.0 kB"),
            (1_000, Some(900), None, "1.0 kB of 5.0 kB, lasts over a year"),
            (1_000, Some(31), None, "1.0 kB of 5.0 kB, full in about 31 days"),
            (1_000, Some(30), Some(Tone::Warning), "1.0 kB of 5.0 kB, full in about 30 days"),
            (4_500, None, Some(Tone::Warning), "4.5 kB of 5.0 kB"),
            (5_000, Some(0), Some(Tone::Bad), "5.0 kB of 5.0 kB, full"),
        ] {
            assert_eq!((urgency(&quota(bytes, days)), fill_text(&quota(bytes, days)).as_str()), (tone, text));
        }
    }

    #[test]
    fn a_failing_upstream_appears_once_with_its_error() {
        let cluster = json!({"epoch": 0, "term": 1, "leader": 1, "asked": 1, "nodes": [],
            "issues": [{"name": "upstream_failing", "severity": "warning", "text": "upstream of hub fails"}]});
        let cluster = Some(Ok(from_value(cluster).expect("a status")));
        let mut reports = OverviewReports { cluster, ..OverviewReports::default() };
        assert!(attention(&reports, false).into_string().contains("upstream of hub fails"));

        let upstream = |prefix: &str, state: &str, error: Option<&str>| {
            json!({"prefix": prefix, "url": "https://example.com", "migrate": false, "ending": false, "state": state,
                "error": error})
        };
        let upstreams = [upstream("hub", "failing", Some("<h1>502")), upstream("quay", "ok", None)];
        reports.upstreams = Some(Ok(from_value(json!({"upstreams": upstreams})).expect("a list")));
        let html = attention(&reports, false).into_string();
        assert!(html.contains("\"/ui/upstreams\">https://example.com for hub</a>: &lt;h1&gt;502"), "{html}");
        assert_eq!(html.matches("<li>").count(), 1, "{html}");
    }

    #[test]
    fn the_most_severe_of_many_problems_comes_first() {
        let mut reports = OverviewReports::default();
        assert_eq!(attention(&reports, false).into_string(), "");
        let quotas = (4_901..=5_000).map(|bytes| quota(bytes, None)).collect();
        reports.sizes = Some(Ok(SizesReport { quotas, ..SizesReport::default() }));
        let html = attention(&reports, false).into_string();
        assert!(html.contains("</h2><ul class=\"problems\"><li><span class=\"mark bad\">"), "{html}");
        assert!(html.contains(">95 more<") && html.matches("<li>").count() == 60, "{html}");
    }
}
