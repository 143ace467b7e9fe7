//! The page of a report.

use super::figures::{JSON, MAX_SECTIONS, Report};
use super::{spacetime, svg, tables};
use maud::{Html, html};
use portolan_test_kit::report::page::{self, Page};
use portolan_test_kit::report::text_format;
use std::time::{Duration, UNIX_EPOCH};

const STYLE: &str = include_str!("page.css");
const SCRIPT: &str = include_str!("page.js");

#[must_use]
pub fn draw(report: &Report) -> String {
    let run = &report.run;
    let title = text_format::clean(&format!("{}, seed {}", run.scenario, run.seed));
    let verdict = report.verdict();
    let content = html! {
        header class=(if report.held { "verdict held" } else { "verdict broken" }) {
            h1 { (verdict) }
            p { (title) }
        }
        (facts(report))
        p class="soft" { "Repeat this run:" }
        pre { (text_format::clean(&run.command)) }
        h2 { "Timeline" }
        (svg::timeline(report))
        h2 { "Effect of each kind of fault" }
        (tables::impacts(report))
        @if !report.periods.is_empty() {
            h2 { "Each ten minutes" }
            (tables::periods(report))
        }
        h2 { "Invariants" }
        (tables::verdicts(report))
        (violations(report))
        footer class="soft" {
            "The same data as JSON: " a href=(JSON) { (JSON) } "."
        }
    };
    Page { title: &format!("{verdict}: {title}"), style: STYLE, script: SCRIPT, content }.draw()
}

fn facts(report: &Report) -> Html {
    let (run, counts) = (&report.run, &report.counts);
    let failed = |failed, all| {
        format!(
            "{}, failed: {} ({})",
            text_format::count(all),
            text_format::count(failed),
            text_format::share(failed, all)
        )
    };
    let lost = match report.lost {
        None => "not checked".to_owned(),
        Some(0) => "none".to_owned(),
        Some(lost) => text_format::plural(lost, "acknowledged write", "acknowledged writes"),
    };
    let mut regions: Vec<&str> = report.nodes.iter().map(|node| node.region.as_str()).collect();
    regions.dedup();
    let nodes = format!(
        "{}: {} in {}",
        run.topology,
        text_format::plural(report.nodes.len(), "node", "nodes"),
        if regions.is_empty() { "no region".to_owned() } else { regions.join(", ") }
    );
    let began = UNIX_EPOCH + Duration::from_secs(run.began_unix.min(LAST_YEAR));
    let facts = [
        ("scenario", run.scenario.clone()),
        ("seed", run.seed.to_string()),
        ("length", text_format::duration(run.length)),
        ("faults", text_format::plural(report.events.len(), "fault", "faults")),
        ("calls", text_format::count(counts.calls)),
        ("lost", lost),
        ("pulls", failed(counts.failed_pulls, counts.pulls)),
        ("pushes", failed(counts.failed_pushes, counts.pushes)),
        ("expected refusals", text_format::count(report.expected_refusals)),
        ("topology", nodes),
        ("began", humantime::format_rfc3339_seconds(began).to_string().replace('T', " ").replace('Z', " UTC")),
        ("version", run.version.clone()),
    ];
    page::facts(facts)
}

/// The end of the year 9999, the latest date that can be formatted.
const LAST_YEAR: u64 = 253_402_300_799;

fn violations(report: &Report) -> Html {
    let all = &report.run.violations;
    html! {
        @if !all.is_empty() {
            h2 { "Violations" }
        }
        @for (place, violation) in all.iter().take(MAX_SECTIONS).enumerate() {
            section id=(format!("violation-{}", place + 1)) class="violation" {
                h3 {
                    (place + 1) ". " (text_format::clean(&violation.invariant)) " "
                    span class="unit" { "seen at " (text_format::moment(violation.at)) }
                }
                p { (text_format::clean(&violation.message)) }
                (spacetime::draw(report, &violation.records))
                (tables::calls(report, &violation.records))
            }
        }
        @if all.len() > MAX_SECTIONS {
            p { "The JSON file has " (text_format::count(all.len() - MAX_SECTIONS)) " more violations." }
        }
    }
}
