//! The page with all results.

use super::chart::{self, SERVERS};
use super::outcome::{Bar, Better, Case, Chart, Outcome};
use super::ratio::BEST_REGISTRY;
use super::target::NGINX;
use maud::{Html, html};
use portolan_test_kit::report::page::{self, Page};
use portolan_test_kit::report::text_format::{self, number};
use portolan_test_kit::report::{plot, ratios};
use std::time::Duration;

const STYLE: &str = include_str!("page.css");

/// The servers to which the overview relates Portolan.
const OVERVIEW: [(&str, &str); 2] = [(NGINX, "nginx"), (BEST_REGISTRY, "the best other registry")];

/// Returns the page as HTML.
#[must_use]
pub fn draw(outcome: &Outcome) -> String {
    let (far, near): (Vec<_>, Vec<_>) = outcome.charts.iter().partition(|chart| chart.scenario.starts_with("wan-"));
    let skipped: Vec<String> = outcome.parts.iter().flat_map(|part| part.skipped.iter().cloned()).collect();
    let overview = OVERVIEW.map(|(other, name)| (name, chart::ratios(&outcome.charts, other)));
    let content = html! {
        h1 { (outcome.title) }
        p class="soft" { (outcome.ended) }
        p { (outcome.introduction) }
        (facts(outcome))
        pre { (text_format::clean(&outcome.command)) }
        (list("Notes", &outcome.notes))
        (list("Skipped", &skipped))
        @if overview.iter().any(|(_, ratios)| !ratios.is_empty()) { h2 { "At a glance" } }
        @for (name, ratios) in overview.iter().filter(|(_, ratios)| !ratios.is_empty()) {
            section {
                header {
                    h3 { "Portolan with one node : " (name) }
                    span class="unit" { "to the right: Portolan is better" }
                }
                (ratios::draw(ratios))
            }
        }
        @if !near.is_empty() {
            h2 { "On one machine" }
            @if chart::compare_servers(near.iter().copied()) {
                (legend(&near))
            }
            @for chart in near { (section(chart)) }
        }
        @if !far.is_empty() {
            h2 { "Across regions, over an emulated WAN" }
            @for chart in far { (section(chart)) }
        }
    };
    Page { title: outcome.title, style: STYLE, script: "", content }.draw()
}

/// Names the colors of the servers that these charts have.
fn legend(charts: &[&Chart]) -> Html {
    let has = |server: &str| charts.iter().flat_map(|chart| &chart.cases).any(|case| case.of(server).is_some());
    let servers = SERVERS.into_iter().filter(|(server, ..)| has(server));
    html! { div class="key" { @for (_, class, name) in servers { span { i class=(class) {} (name) } } } }
}

fn facts(outcome: &Outcome) -> Html {
    let minutes = |seconds: f64| format!("{} min", text_format::clock(Duration::from_secs_f64(seconds.round())));
    let known = outcome.machine.iter().chain(&outcome.versions).map(|(name, value)| (name.as_str(), value.clone()));
    let parts = outcome
        .parts
        .iter()
        .map(|part| (part.name, format!("{} of at most {}", minutes(part.seconds), minutes(part.bound_seconds))));
    page::facts(known.chain(parts))
}

fn list(title: &str, sentences: &[String]) -> Html {
    html! {
        @if !sentences.is_empty() {
            p { b { (title) } }
            ul { @for sentence in sentences { li { (text_format::clean(sentence)) } } }
        }
    }
}

fn section(chart: &Chart) -> Html {
    let (better, word) = match chart.better {
        Better::Higher => ("higher is better", "least"),
        Better::Lower => ("lower is better", "most"),
    };
    let goal = chart.goal.map(|goal| format!("; goal: at {word} {}", number(goal))).unwrap_or_default();
    html! {
        section id=(chart.scenario) {
            header {
                h3 { (chart.title) }
                span class="unit" { (chart.unit) ", " (better) (goal) }
            }
            @if !chart.note.is_empty() { p class="note" { (chart.note) } }
            (chart::bars(chart))
            @for one in &chart.plots { (plot::draw(one)) }
            (table(chart))
        }
    }
}

/// The columns of the table with the resources that the servers used.
const COLUMNS: [&str; 13] = [
    "load",
    "server",
    "server CPU",
    "per request",
    "per GiB",
    "client CPU",
    "router CPU",
    "other CPU",
    "machine busy",
    "peak memory",
    "written",
    "requests",
    "errors",
];

/// Returns a table of the resources that the servers used. It is empty for charts whose values come from the
/// measurements of another chart.
fn table(chart: &Chart) -> Html {
    let measured = |bar: &&Bar| bar.seconds > 0.0 || bar.errors > 0;
    html! {
        @if chart.cases.iter().flat_map(|case| &case.bars).any(|bar| measured(&bar)) {
            details {
                summary { "CPU, memory, disk, errors" }
                div class="scroll" {
                    table {
                        thead { tr { @for column in COLUMNS { th { (column) } } } }
                        tbody { @for case in &chart.cases { @for bar in case.bars.iter().filter(measured) { (row(case, bar)) } } }
                    }
                }
            }
        }
    }
}

fn row(case: &Case, bar: &Bar) -> Html {
    let per = |count: f64, scale: f64, unit: &str| format!("{} {unit}", number(bar.cpu_seconds / count * scale));
    let none = || "–".to_owned();
    let gib = bar.bytes as f64 / 1_073_741_824.0;
    let cells = [
        case.name.clone(),
        bar.name.clone(),
        format!("{:.2} s", bar.cpu_seconds),
        if bar.requests > 0 { per(bar.requests as f64, 1_000.0, "ms") } else { none() },
        if gib > 0.01 { per(gib, 1.0, "s") } else { none() },
        format!("{:.2} s", bar.client_cpu_seconds),
        format!("{:.2} s", bar.router_cpu_seconds),
        format!("{:.2} s", bar.other_cpu_seconds),
        bar.busy().map_or_else(none, |busy| format!("{:.0} %", busy * 100.0)),
        format!("{} MiB", number(bar.peak_mib.round())),
        format!("{} MiB", number(bar.written_mib)),
        number(bar.requests as f64),
    ];
    html! {
        tr {
            @for cell in cells { td { (text_format::clean(&cell)) } }
            @if let Some(first) = &bar.first_error {
                td class="errors" { (bar.errors) ": " (text_format::clean(first)) }
            } @else {
                td { (bar.errors) }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Better, Chart, Outcome, draw};
    use crate::compare::outcome::Part;
    use crate::compare::target::{DOCKER_REGISTRY, PORTOLAN_1};

    fn outcome() -> Outcome {
        let chart = |scenario, title: &str| {
            let mut chart = Chart::new(scenario, title.to_owned(), ("1/s", Better::Higher), "a note".to_owned());
            for (target, value) in [(PORTOLAN_1, 3_000.0), (DOCKER_REGISTRY, 1_500.0)] {
                let bar = chart.bar("a case", target);
                (bar.values, bar.seconds, bar.cpu_seconds, bar.requests) = (vec![value], 1.0, 0.5, 100);
            }
            chart
        };
        let mut charts = vec![chart("manifests", "Reads"), chart("wan-commit", "Commits")];
        let bar = charts[0].bar("a case", DOCKER_REGISTRY);
        (bar.errors, bar.first_error) = (2, Some("<500>".to_owned()));
        let part = Part { name: "loopback", seconds: 61.0, bound_seconds: 900.0, skipped: vec!["x & y".to_owned()] };
        Outcome {
            title: "A <title>",
            introduction: "How to read it.",
            ended: "today".to_owned(),
            command: "benches/compare --only tags".to_owned(),
            machine: vec![("CPU".to_owned(), "two <cores>".to_owned())],
            versions: vec![("nginx".to_owned(), "1".to_owned())],
            notes: vec!["docker-registry syncs no folder".to_owned()],
            parts: vec![part],
            charts,
        }
    }

    #[test]
    fn the_page_shows_charts_machine_command_and_skipped_scenarios() {
        let page = draw(&outcome());
        for part in [
            "<h3>Reads</h3>",
            "<h3>Commits</h3>",
            "3,000",
            "two &lt;cores&gt;",
            "benches/compare --only tags",
            "x &amp; y",
            "docker-registry syncs no folder",
            "1:01 min of at most 15:00 min",
            "5.00 ms",
            "2: &lt;500&gt;",
            "2.00×",
        ] {
            assert!(page.contains(part), "{part} is missing in {page}");
        }
        assert!(page.find("Across regions") > page.find("On one machine"));
    }

    #[test]
    fn the_page_has_no_scripts_or_external_resources_and_closes_its_tags() {
        let page = draw(&outcome());
        for word in ["<script", "http://", "https://", "url(", "@import"] {
            assert!(!page.contains(word), "{word}");
        }
        for tag in ["section", "svg", "table", "div", "ul", "text", "details", "style", "main"] {
            let (opened, closed) =
                (page.matches(&format!("<{tag}")).count(), page.matches(&format!("</{tag}>")).count());
            assert_eq!(opened, closed, "{tag}");
        }
        assert!(page.contains("prefers-color-scheme: dark"));
    }
}
