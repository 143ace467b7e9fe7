//! A row of the comparison: the same closed loops against all targets in turn.

use super::bench::{Bench, ChartId};
use super::load::{self, Client, Until};
use super::outcome::Better;
use super::target::{Target, rotated};
use std::time::Duration;

/// A load.
pub struct Row<'a> {
    /// Name of the scenario.
    pub scenario: &'static str,
    /// The requests, for example `Manifest GET by tag`.
    pub title: &'a str,
    /// The number of clients, for example `8 clients`.
    pub load: &'a str,
    /// Unit of the rate: `requests/s`, `images/s` or `MiB/s`.
    pub unit: &'static str,
    /// Description of the method, in sentences.
    pub note: &'a str,
}

/// Measures a row in a chart of its own. Each repetition begins with another target.
pub async fn measure<C: Client>(
    bench: &mut Bench,
    row: &Row<'_>,
    targets: &[Target],
    clients: impl Fn(&Target) -> Vec<C>,
) -> ChartId {
    let (title, load) = (format!("{}, {}", row.title, row.load), row.load);
    let chart = bench.chart(row.scenario, title.as_str(), (row.unit, Better::Higher), row.note);
    let [warm_up, window] = [bench.plan.warm_up_ms, bench.plan.window_ms].map(Duration::from_millis);
    for repetition in 0..bench.plan.repetitions {
        for target in rotated(targets, repetition) {
            if !bench.begin(&title, target, bench.plan.loop_duration()) {
                continue;
            }
            match load::run(target, clients(target), Until::Window { warm_up, window }).await {
                Ok(sample) => {
                    let is_throughput = row.unit == "MiB/s";
                    let rate = if is_throughput { sample.mib_per_second() } else { sample.requests_per_second() };
                    bench.add(chart, load, target.name, rate, &sample);
                }
                Err(error) => bench.add_error(chart, load, target.name, &error),
            }
        }
    }
    chart
}
