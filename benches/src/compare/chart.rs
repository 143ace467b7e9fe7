//! The charts of the page: the colors of the servers, and the details after each value.

use super::outcome::{self, Better, Chart};
use super::ratio;
use super::target::{
    BASELINE, BASELINE_3, DISTRIBUTION, DOCKER_REGISTRY, ENCRYPTED, NGINX, PORTOLAN_1, PORTOLAN_3, ZOT,
};
use maud::{Html, html};
use portolan_test_kit::report::bars::{Bar, Bars, Group};
use portolan_test_kit::report::lane::series;
use portolan_test_kit::report::ratios::Ratio;
use portolan_test_kit::report::stats;
use portolan_test_kit::report::text_format::number;

/// Utilization of all cores above which the machine may have limited the result.
const BUSY: f64 = 0.9;

/// The targets that the page distinguishes by color: name, CSS class and description.
pub const SERVERS: [(&str, &str, &str); 9] = [
    (PORTOLAN_1, "one", "Portolan, 1 node"),
    (PORTOLAN_3, "three", "Portolan, 3 nodes (all on this machine)"),
    (ENCRYPTED, "encrypted", "Portolan, 1 node with an encrypted disk"),
    (BASELINE, "baseline", "Portolan, 1 node of another binary"),
    (BASELINE_3, "baseline", "Portolan, 3 nodes of another binary"),
    (NGINX, "static", "nginx, the same content as static files"),
    (DISTRIBUTION, "distribution", "distribution 3, file system"),
    (ZOT, "zot", "zot, file system"),
    (DOCKER_REGISTRY, "registry", "Debian's docker-registry, file system"),
];

/// Whether the charts compare servers.
#[must_use]
pub fn compare_servers<'a>(charts: impl IntoIterator<Item = &'a Chart>) -> bool {
    let cases = charts.into_iter().flat_map(|chart| &chart.cases);
    cases.flat_map(|case| &case.bars).any(|bar| SERVERS.iter().any(|(name, ..)| *name == bar.name))
}

/// Returns the CSS class for the color of a bar. Bars that are no servers get a color by their position.
fn color(name: &str, index: usize) -> String {
    let server = SERVERS.iter().find(|(server, ..)| *server == name);
    server.map_or_else(|| series(index), |(_, class, _)| (*class).to_owned())
}

/// Draws the bars of a chart.
#[must_use]
pub fn bars(chart: &Chart) -> Html {
    let bar = |(index, bar): (usize, &outcome::Bar)| Bar {
        name: bar.name.clone(),
        class: color(&bar.name, index),
        values: bar.values.clone(),
        details: details(chart, bar),
    };
    let group =
        |case: &outcome::Case| Group { name: case.name.clone(), bars: case.bars.iter().enumerate().map(bar).collect() };
    let label = format!("{}, {}", chart.title, chart.unit);
    Bars { label, goal: chart.goal, groups: chart.cases.iter().map(group).collect() }.draw()
}

/// Returns the text after the value of a bar.
fn details(chart: &Chart, bar: &outcome::Bar) -> Html {
    let busy = bar.busy().filter(|busy| *busy > BUSY);
    let cpu_cost = chart.cpu_cost(bar).zip(chart.cpu_unit());
    html! {
        @if !bar.p99_ms.is_empty() && bar.requests > bar.p99_ms.len() as u64 {
            tspan class="more" dx="8" {
                // In a closed loop, the rate determines the median latency.
                @if cpu_cost.is_none() { "p50 " (number(stats::median(&bar.p50_ms))) " · " }
                "p99 " (number(stats::median(&bar.p99_ms))) " ms"
            }
        }
        @if let Some((cost, unit)) = cpu_cost {
            tspan class="more" dx="8" { (number(cost)) " " (unit) " CPU" }
        }
        @if bar.client_bound {
            tspan class="more" dx="6" { "◆" title { "the load generator may have limited the result" } }
        }
        @if let Some(busy) = busy {
            tspan class="more" dx="6" {
                (format!("▲ {:.0} %", busy * 100.0))
                title { "of the CPU time of the machine was used, which may have limited the result" }
            }
        }
        @if bar.errors > 0 { tspan class="errors" dx="8" { (bar.errors) " errors" } }
    }
}

/// Returns the ratios of Portolan to another server under all loads that both have completed. The name may be
/// [`ratio::BEST_REGISTRY`].
#[must_use]
pub fn ratios(charts: &[Chart], other: &str) -> Vec<Ratio> {
    let mut found = Vec::new();
    for chart in charts {
        let pair = match chart.better {
            Better::Higher => (PORTOLAN_1, other),
            Better::Lower => (other, PORTOLAN_1),
        };
        for case in &chart.cases {
            let times = ratio::ratio(chart, case, pair).filter(|times| times.is_finite() && *times > 0.0);
            found.extend(times.map(|times| Ratio { name: chart.name_of(case), times }));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::{bars, compare_servers, ratios};
    use crate::compare::outcome::{Better, Chart};
    use crate::compare::ratio::BEST_REGISTRY;
    use crate::compare::target::{DOCKER_REGISTRY, NGINX, PORTOLAN_1};

    fn chart(better: Better, ours: &[f64], theirs: &[f64]) -> Chart {
        let mut chart = Chart::new("x", "Reads".to_owned(), ("1/s", better), String::new());
        chart.bar("a & b", PORTOLAN_1).values = ours.to_vec();
        chart.bar("a & b", DOCKER_REGISTRY).values = theirs.to_vec();
        chart
    }

    #[test]
    fn a_chart_marks_missing_results_and_errors() {
        let mut chart = chart(Better::Higher, &[], &[2.0]);
        chart.bar("a & b", PORTOLAN_1).errors = 3;
        let svg = bars(&chart).into_string();
        assert!(svg.contains("no result") && svg.contains("class=\"errors\" dx=\"8\">3 errors"), "{svg}");
        assert!(svg.contains("class=\"one\"") && svg.contains("class=\"registry\""), "{svg}");
    }

    #[test]
    fn a_ratio_above_one_means_that_portolan_is_better() {
        let higher = ratios(&[chart(Better::Higher, &[8.0, 4.0], &[4.0, 1.0])], BEST_REGISTRY);
        assert_eq!(higher[0].times, 2.0, "the median of the pairwise ratios");
        let lower = ratios(&[chart(Better::Lower, &[4.0], &[2.0])], DOCKER_REGISTRY);
        assert_eq!(lower[0].times, 0.5);
        assert!(ratios(&[chart(Better::Higher, &[], &[2.0])], DOCKER_REGISTRY).is_empty());
        assert!(ratios(&[chart(Better::Higher, &[1.0], &[2.0])], NGINX).is_empty());
    }

    #[test]
    fn only_charts_with_a_known_server_compare_servers() {
        let mut other = Chart::new("x", "Joins".to_owned(), ("s", Better::Lower), String::new());
        other.bar("three regions", "first node").values.push(1.0);
        assert!(!compare_servers([&other]));
        assert!(compare_servers([&other, &chart(Better::Higher, &[1.0], &[])]));
    }
}
