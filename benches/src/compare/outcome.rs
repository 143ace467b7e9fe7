//! Results of a run, as the page and the JSON file contain them.

use super::load::Sample;
use portolan_test_kit::report::plot::Plot;
use portolan_test_kit::report::stats;
use serde::Serialize;

/// All results of a run.
#[derive(Debug, Serialize)]
pub struct Outcome {
    /// Title of the page.
    pub title: &'static str,
    /// Explanation of the charts.
    pub introduction: &'static str,
    /// Time of the end, in UTC.
    pub ended: String,
    /// Command line of the run.
    pub command: String,
    /// Description of the machine, as pairs of a label and a value.
    pub machine: Vec<(String, String)>,
    /// Names and versions of the programs.
    pub versions: Vec<(String, String)>,
    /// Notes for readers, in sentences.
    pub notes: Vec<String>,
    /// Durations and skipped scenarios.
    pub parts: Vec<Part>,
    /// The measurements.
    pub charts: Vec<Chart>,
}

/// A part of the run: on loopback, or on the emulated WAN.
#[derive(Debug, Serialize)]
pub struct Part {
    pub name: &'static str,
    /// Duration in seconds.
    pub seconds: f64,
    /// Maximum duration in seconds.
    pub bound_seconds: f64,
    /// Skipped scenarios with the reasons.
    pub skipped: Vec<String>,
}

/// Whether higher or lower values are better.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Better {
    /// For rates.
    Higher,
    /// For durations.
    Lower,
}

/// Measurements with the same unit.
#[derive(Debug, Serialize)]
pub struct Chart {
    /// Name of the scenario, as for `--only`.
    pub scenario: &'static str,
    /// Measured quantity.
    pub title: String,
    /// Unit of the values.
    pub unit: &'static str,
    /// Whether higher or lower values are better.
    pub better: Better,
    /// Description of the method, in sentences.
    pub note: String,
    /// Target value in the same unit.
    pub goal: Option<f64>,
    /// Loads, in the order of the measurements.
    pub cases: Vec<Case>,
    /// Plots of the first repetition.
    pub plots: Vec<Plot>,
}

/// One load.
#[derive(Debug, Serialize)]
pub struct Case {
    /// Name of the load.
    pub name: String,
    /// Results of the targets.
    pub bars: Vec<Bar>,
}

/// Results of one target under one load.
#[derive(Debug, Default, Serialize)]
pub struct Bar {
    /// Name of the target.
    pub name: String,
    /// Value of each repetition.
    pub values: Vec<f64>,
    /// Median latency of each repetition, in milliseconds.
    pub p50_ms: Vec<f64>,
    /// 99th percentile of the latency in each repetition, in milliseconds.
    pub p99_ms: Vec<f64>,
    /// Number of successful requests in all repetitions.
    pub requests: u64,
    /// Transferred bytes in all repetitions.
    pub bytes: u64,
    /// Number of failed requests and wrong responses in all repetitions.
    pub errors: u64,
    /// Message of the first error.
    pub first_error: Option<String>,
    /// Duration of all measurements, in seconds.
    pub seconds: f64,
    /// CPU seconds of all processes of the server.
    pub cpu_seconds: f64,
    /// CPU seconds of the load generator during the measurements.
    pub client_cpu_seconds: f64,
    /// CPU seconds of the emulated WAN's router.
    pub router_cpu_seconds: f64,
    /// CPU seconds of everything else on the machine, including the kernel.
    pub other_cpu_seconds: f64,
    /// Duration of the measurements times the number of cores.
    pub core_seconds: f64,
    /// Peak memory of the largest process of the server, in MiB.
    pub peak_mib: f64,
    /// Data that the server has written to the disk, in MiB.
    pub written_mib: f64,
    /// Whether the machine was busy and the load generator used more CPU time than the server.
    pub client_bound: bool,
}

impl Bar {
    /// Creates a bar without values.
    #[must_use]
    pub fn new(name: &str) -> Self {
        Self { name: name.to_owned(), ..Self::default() }
    }

    /// Adds the result of one repetition.
    pub fn add(&mut self, value: f64, sample: &Sample, cores: usize) {
        let latencies: Vec<f64> = sample.latencies_ms().collect();
        if !latencies.is_empty() {
            self.values.push(value);
            self.p50_ms.push(stats::percentile(&latencies, 50));
            self.p99_ms.push(stats::percentile(&latencies, 99));
        } else if sample.bytes > 0 {
            self.values.push(value);
        }
        self.requests += latencies.len() as u64;
        self.bytes += sample.bytes;
        self.errors += sample.errors;
        self.first_error = self.first_error.take().or_else(|| sample.first_error.clone());
        self.seconds += sample.seconds;
        self.cpu_seconds += sample.usage.cpu_seconds;
        self.client_cpu_seconds += sample.client_cpu_seconds;
        self.peak_mib = self.peak_mib.max(sample.usage.peak_mib);
        self.written_mib += sample.usage.written_mib;
        self.core_seconds += sample.seconds * cores as f64;
        self.client_bound = is_client_bound(self.core_seconds, self.cpu_seconds, self.client_cpu_seconds);
    }

    /// Returns the used fraction of all cores, as far as it was measured.
    #[must_use]
    pub fn busy(&self) -> Option<f64> {
        let used = self.cpu_seconds + self.client_cpu_seconds + self.router_cpu_seconds + self.other_cpu_seconds;
        (self.core_seconds > 0.0).then(|| used / self.core_seconds)
    }

    /// Returns the median of the repetitions.
    #[must_use]
    pub fn median(&self) -> f64 {
        stats::median(&self.values)
    }
}

/// Whether the load generator, which shares the cores with the server, limited the result: the machine had little idle
/// time, and the load generator used most of it.
fn is_client_bound(core_seconds: f64, server: f64, client: f64) -> bool {
    const BUSY: f64 = 0.8;
    server + client > BUSY * core_seconds && client > server
}

impl Chart {
    /// Creates a chart without values.
    #[must_use]
    pub fn new(scenario: &'static str, title: String, (unit, better): (&'static str, Better), note: String) -> Self {
        Self { scenario, title, unit, better, note, goal: None, cases: Vec::new(), plots: Vec::new() }
    }

    /// Returns the bar of a load and a target, and creates it if it does not exist.
    pub fn bar(&mut self, case: &str, target: &str) -> &mut Bar {
        let at = self.cases.iter().position(|known| known.name == case).unwrap_or_else(|| {
            self.cases.push(Case { name: case.to_owned(), bars: Vec::new() });
            self.cases.len() - 1
        });
        self.cases[at].bar(target)
    }

    /// Returns the unit of [`Chart::cpu_cost`]. `None` if the chart shows no rate.
    #[must_use]
    pub fn cpu_unit(&self) -> Option<&'static str> {
        match self.unit {
            "requests/s" | "images/s" => Some("µs"),
            "MiB/s" => Some("s/GiB"),
            _ => None,
        }
    }

    /// Returns the CPU time of a server for each request, or for each transferred GiB. It depends less than a rate on
    /// the CPU time that the load generator leaves to the server.
    #[must_use]
    pub fn cpu_cost(&self, bar: &Bar) -> Option<f64> {
        let work = match self.cpu_unit()? {
            "s/GiB" => bar.bytes as f64 / 1_073_741_824.0,
            _ => bar.requests as f64 / 1e6,
        };
        (work > 0.0 && bar.cpu_seconds > 0.0).then(|| bar.cpu_seconds / work)
    }

    /// Returns the name of a load. The title of a chart with a single load names it already.
    #[must_use]
    pub fn name_of(&self, case: &Case) -> String {
        if self.cases.len() == 1 { self.title.clone() } else { format!("{}, {}", self.title, case.name) }
    }
}

impl Case {
    fn bar(&mut self, target: &str) -> &mut Bar {
        let at = self.bars.iter().position(|known| known.name == target).unwrap_or_else(|| {
            self.bars.push(Bar::new(target));
            self.bars.len() - 1
        });
        &mut self.bars[at]
    }

    /// Returns the bar of a target.
    #[must_use]
    pub fn of(&self, target: &str) -> Option<&Bar> {
        self.bars.iter().find(|bar| bar.name == target)
    }
}

#[cfg(test)]
mod tests {
    use super::{Bar, Better, Chart, is_client_bound};
    use crate::compare::load::Sample;

    #[test]
    fn a_busy_load_generator_marks_the_result_as_client_bound() {
        for (server, client, want) in [(0.5, 1.4, true), (1.4, 0.5, false), (0.1, 0.9, false), (1.0, 0.9, false)] {
            assert_eq!(is_client_bound(2.0, server, client), want, "server {server}, client {client}");
        }
    }

    #[test]
    fn bars_are_reused_and_keep_the_order_of_measurements() {
        let mut chart = Chart::new("x", String::new(), ("1/s", Better::Higher), String::new());
        for target in ["a", "b", "b", "a"] {
            chart.bar("first", target).requests += 1;
        }
        chart.bar("second", "b").requests += 1;
        let counts: Vec<_> = chart.cases[0].bars.iter().map(|bar| (bar.name.as_str(), bar.requests)).collect();
        assert_eq!(counts, [("a", 2), ("b", 2)]);
        assert_eq!(chart.cases.len(), 2);
        assert!(chart.cases[1].of("a").is_none());
    }

    #[test]
    fn cpu_time_is_related_to_requests_or_to_transferred_bytes() {
        let bar = Bar { requests: 1_000, bytes: 2 << 30, cpu_seconds: 0.5, ..Bar::default() };
        for (unit, want) in [("requests/s", Some(500.0)), ("images/s", Some(500.0)), ("MiB/s", Some(0.25)), ("s", None)]
        {
            let chart = Chart::new("x", String::new(), (unit, Better::Higher), String::new());
            assert_eq!(chart.cpu_cost(&bar), want, "{unit}");
            assert_eq!(chart.cpu_cost(&Bar::default()), None, "{unit}");
        }
    }

    #[test]
    fn a_repetition_without_successful_requests_has_no_value() {
        let mut bar = Bar::new("a");
        bar.add(0.0, &Sample { errors: 3, first_error: Some("gone".to_owned()), ..Sample::default() }, 2);
        assert_eq!((bar.values.len(), bar.errors, bar.first_error.as_deref()), (0, 3, Some("gone")));
    }
}
