//! Tables with the results for the terminal.

use super::outcome::{Better, Chart};
use super::ratio::{self, BEST_REGISTRY};
use super::target::{BASELINE, BASELINE_3, ENCRYPTED, NGINX, PORTOLAN_1, PORTOLAN_3};
use portolan_test_kit::report::stats;
use portolan_test_kit::report::table::plain;
use portolan_test_kit::report::text_format::number;

/// The pairs of servers that the table relates, with the headers of the columns.
const RATIOS: [((&str, &str), &str); 5] = [
    ((PORTOLAN_1, NGINX), "1 node / nginx"),
    ((PORTOLAN_1, BEST_REGISTRY), "1 node / best registry"),
    ((ENCRYPTED, PORTOLAN_1), "encrypted / 1 node"),
    ((PORTOLAN_1, BASELINE), "1 node / baseline"),
    ((PORTOLAN_3, BASELINE_3), "3 nodes / baseline"),
];

/// Returns tables for charts with the same targets.
#[must_use]
pub fn comparison(charts: &[Chart]) -> String {
    let mut targets: Vec<&str> = Vec::new();
    for bar in charts.iter().flat_map(|chart| &chart.cases).flat_map(|case| &case.bars) {
        if !targets.contains(&bar.name.as_str()) {
            targets.push(&bar.name);
        }
    }
    format!("{}\n\n{}", medians(charts, &targets), cpu_times(charts, &targets))
}

/// Returns a table in which each load has a row with the median of each target, and the ratios of Portolan to others.
fn medians(charts: &[Chart], targets: &[&str]) -> String {
    let has = |chart: &Chart, pair| chart.cases.iter().any(|case| ratio::ratio(chart, case, pair).is_some());
    let (pairs, ratios): (Vec<_>, Vec<_>) =
        RATIOS.into_iter().filter(|(pair, _)| charts.iter().any(|chart| has(chart, *pair))).unzip();
    let header = ["load", "unit"].into_iter().chain(targets.iter().copied()).chain(ratios);
    let header: Vec<&str> = header.collect();
    let columns = header.len();
    let mut table = plain(header, 2..columns);
    for chart in charts {
        for case in &chart.cases {
            let mut row = vec![chart.name_of(case), chart.unit.to_owned()];
            row.extend(targets.iter().map(|target| match case.of(target) {
                Some(bar) if bar.values.is_empty() => "no result".to_owned(),
                Some(bar) => number(bar.median()),
                None => String::new(),
            }));
            row.extend(pairs.iter().map(|pair| ratio::ratio(chart, case, *pair).map_or_else(String::new, number)));
            table.add_row(row);
        }
    }
    table.to_string()
}

/// Returns a table with the CPU time of each target for a request or a GiB.
fn cpu_times(charts: &[Chart], targets: &[&str]) -> String {
    let header = ["server CPU for a request or a GiB", "unit"].into_iter().chain(targets.iter().copied());
    let mut table = plain(header.collect::<Vec<_>>(), 2..targets.len() + 2);
    for chart in charts {
        for (case, unit) in chart.cases.iter().filter_map(|case| Some((case, chart.cpu_unit()?))) {
            let cost = |target: &&str| case.of(target).and_then(|bar| chart.cpu_cost(bar));
            let mut row = vec![chart.name_of(case), unit.to_owned()];
            row.extend(targets.iter().map(|target| cost(target).map_or_else(String::new, number)));
            table.add_row(row);
        }
    }
    table.to_string()
}

/// Returns a table for charts with any bars. Each bar has a row with its minimum, median and maximum.
#[must_use]
pub fn ranges(charts: &[Chart]) -> String {
    let mut table = plain(["", "unit", "min", "median", "max", "goal", "errors", "busy %"], 2..8);
    for chart in charts {
        table.add_row([chart.title.clone(), chart.unit.to_owned()]);
        for case in &chart.cases {
            for bar in &case.bars {
                let (min, max) = stats::range(&bar.values);
                let mut row = vec![format!("  {}: {}", case.name, bar.name), String::new()];
                row.extend([min, bar.median(), max].map(number));
                row.push(chart.goal.map_or_else(String::new, |goal| format_goal(chart.better, goal)));
                row.push(bar.errors.to_string());
                row.push(bar.busy().map_or_else(String::new, |busy| format!("{:.0}", busy * 100.0)));
                table.add_row(row);
            }
        }
    }
    table.to_string()
}

/// Formats a target value, for example `≤ 1.05`.
fn format_goal(better: Better, goal: f64) -> String {
    format!("{} {}", if better == Better::Higher { '≥' } else { '≤' }, number(goal))
}

#[cfg(test)]
mod tests {
    use super::{Better, Chart, NGINX, PORTOLAN_1, comparison, ranges};
    use crate::compare::target::{DOCKER_REGISTRY, ZOT};

    fn line(table: &str, name: &str) -> String {
        table.lines().find(|line| line.contains(name)).unwrap_or_default().to_owned()
    }

    #[test]
    fn each_load_has_a_row_with_medians_and_the_ratios_to_nginx_and_to_the_best_registry() {
        let mut chart = Chart::new("x", "Reads".to_owned(), ("requests/s", Better::Higher), String::new());
        chart.bar("small", PORTOLAN_1).values = vec![9_000.0, 3_000.0, 6_000.0];
        chart.bar("small", DOCKER_REGISTRY).values = vec![1_000.0, 1_000.0, 1_500.0];
        chart.bar("small", ZOT).values = vec![100.0];
        chart.bar("small", NGINX).values = vec![12_000.0, 12_000.0, 12_000.0];
        chart.bar("large", PORTOLAN_1).errors = 1;
        let table = comparison(&[chart]);
        let words: Vec<String> = line(&table, "small").split_whitespace().map(str::to_owned).collect();
        let expected = ["Reads,", "small", "requests/s", "6,000", "1,000", "100", "12,000", "0.500", "4.00"];
        assert_eq!(words, expected, "{table}");
        assert!(line(&table, "large").contains("no result"), "{table}");
    }

    #[test]
    fn the_cpu_time_for_each_request_follows() {
        let mut chart = Chart::new("x", "Reads, 1 client".to_owned(), ("requests/s", Better::Higher), String::new());
        for (server, rate) in [(PORTOLAN_1, 800.0), (NGINX, 1_000.0)] {
            let bar = chart.bar("1 client", server);
            (bar.values, bar.requests, bar.cpu_seconds) = (vec![rate], 2_000, 0.1);
        }
        let table = comparison(&[chart]);
        assert!(table.lines().any(|line| line.contains("µs") && line.matches("50.0").count() == 2), "{table}");
    }

    #[test]
    fn each_bar_has_a_row_with_minimum_median_and_maximum() {
        let mut chart = Chart::new("x", "Commits".to_owned(), ("s", Better::Lower), String::new());
        chart.goal = Some(2.5);
        let bar = chart.bar("far", "p50");
        (bar.values, bar.core_seconds, bar.cpu_seconds, bar.other_cpu_seconds) = (vec![3.0, 1.0, 2.0], 4.0, 1.0, 2.0);
        let table = ranges(&[chart]);
        let line = table.lines().last().unwrap_or_default();
        let words: Vec<&str> = line.split_whitespace().collect();
        assert_eq!(words, ["far:", "p50", "1.00", "2.00", "3.00", "≤", "2.50", "0", "75"], "{table}");
    }
}
