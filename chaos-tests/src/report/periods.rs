//! The work and the resources of the nodes in each ten minutes of a long run, which show whether a cluster ages.

use crate::history::Micros;
use crate::invariants::{Evidence, Sample};
use portolan_test_kit::report::text_format;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

const MINUTES: u64 = 10;
const MICROS: u64 = MINUTES * 60 * 1_000_000;

/// The length of a period.
pub(crate) const PERIOD: Duration = Duration::from_micros(MICROS);

/// The titles of the cells of [`Period::cells`].
pub(super) const HEADER: [&str; 5] = ["minutes", "calls", "CPU ms per call", "MiB per node", "live blobs"];

/// The figures of ten minutes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Period {
    pub first_minute: u64,
    pub calls: usize,
    /// CPU time of all nodes. The time of a killed process since its last sample is missing.
    pub cpu_ms: u64,
    /// Mean resident memory of a node.
    pub resident_bytes: u64,
    /// Largest number of blobs on one node.
    pub blobs: usize,
}

impl Period {
    /// All complete periods of a run with this time under load.
    pub(super) fn all(evidence: &Evidence, length: Micros) -> Vec<Self> {
        let samples = with_cpu_since_last(&evidence.samples);
        let period = |number: u64| {
            let own: Vec<&Sample> = samples.iter().filter(|sample| sample.at.0 / MICROS == number).collect();
            let resident_bytes: u64 = own.iter().map(|sample| sample.resident_bytes).sum();
            Self {
                first_minute: number * MINUTES,
                calls: evidence.history.filter(move |record| record.end.0 / MICROS == number).count(),
                cpu_ms: own.iter().map(|sample| sample.cpu_ms).sum(),
                resident_bytes: resident_bytes / own.len().max(1) as u64,
                blobs: own.iter().map(|sample| sample.blobs).max().unwrap_or(0),
            }
        };
        (0..length.0 / MICROS).map(period).collect()
    }

    pub(super) fn cells(&self) -> [String; 5] {
        [
            format!("{} to {}", self.first_minute, self.first_minute + MINUTES),
            text_format::count(self.calls),
            format!("{:.1}", self.cpu_ms as f64 / self.calls.max(1) as f64),
            (self.resident_bytes >> 20).to_string(),
            text_format::count(self.blobs),
        ]
    }
}

/// Replaces the CPU time of each sample by the time since the previous sample of its node. A restarted node begins at 0.
fn with_cpu_since_last(samples: &[Sample]) -> Vec<Sample> {
    let mut last_ms = BTreeMap::new();
    let since_last = |sample: &Sample| {
        let before = last_ms.insert(sample.node, sample.cpu_ms).unwrap_or(0);
        Sample { cpu_ms: sample.cpu_ms.checked_sub(before).unwrap_or(sample.cpu_ms), ..*sample }
    };
    samples.iter().map(since_last).collect()
}

#[cfg(test)]
mod tests {
    use super::super::sample::{micros, record};
    use super::{Evidence, Period, Sample};

    #[test]
    fn each_complete_period_has_its_calls_and_the_cpu_time_across_restarts() {
        let sample = |second: f64, cpu_ms: u64, mib: u64| Sample {
            at: micros(second),
            cpu_ms,
            resident_bytes: mib << 20,
            blobs: 7,
            ..Sample::default()
        };
        let samples = vec![sample(590.0, 100, 50), sample(700.0, 130, 60), sample(800.0, 20, 20)];
        let mut evidence = Evidence { samples, ..Evidence::default() };
        evidence.history.0 = [1.0, 601.0, 602.0, 1_201.0].map(|end| record("a", end, true, Some(201))).into();

        let cells: Vec<_> = Period::all(&evidence, micros(1_300.0)).iter().map(Period::cells).collect();

        assert_eq!(cells, [["0 to 10", "1", "100.0", "50", "7"], ["10 to 20", "2", "25.0", "40", "7"]]);
    }
}
