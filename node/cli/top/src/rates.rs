//! Computes rates from totals. Pure.

use portolan_registry::LoadReport;
use serde::Serialize;

/// Rates per second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub(crate) struct Rates {
    /// Completed requests.
    pub(crate) requests_per_s: f64,
    /// Requests that failed with an error of the node (5xx).
    pub(crate) faults_per_s: f64,
    /// Bytes of request bodies from clients.
    pub(crate) received_bytes_per_s: f64,
    /// Bytes of response bodies to clients.
    pub(crate) sent_bytes_per_s: f64,
}

impl Rates {
    /// The sum of two rates.
    pub(crate) fn plus(self, other: Self) -> Self {
        Self {
            requests_per_s: self.requests_per_s + other.requests_per_s,
            faults_per_s: self.faults_per_s + other.faults_per_s,
            received_bytes_per_s: self.received_bytes_per_s + other.received_bytes_per_s,
            sent_bytes_per_s: self.sent_bytes_per_s + other.sent_bytes_per_s,
        }
    }
}

/// Computes the rates of one node from its totals. Time is the node's own uptime. The data of other nodes is up to two
/// pings old, so by the local clock their rates would jump between zero and twice the real value.
#[derive(Debug, Default)]
pub(crate) struct RateCalculator {
    last: Option<LoadReport>,
    rates: Option<Rates>,
}

impl RateCalculator {
    /// Adds the newest totals and returns the rates; `None` while they are unknown.
    pub(crate) fn update(&mut self, load: Option<&LoadReport>) -> Option<Rates> {
        match (load, self.last) {
            // The last totals are kept, so that the next rate is the average over the silence.
            (None, _) => self.rates = None,
            (Some(load), Some(last)) if load == &last => {}
            (Some(load), Some(last)) if has_restarted(load, &last) => self.rates = growth(load, &LoadReport::default()),
            (Some(load), Some(last)) => self.rates = growth(load, &last).or(self.rates),
            (Some(_), None) => {}
        }
        self.last = load.copied().or(self.last);
        self.rates
    }
}

/// A restart resets all totals and the uptime to zero.
fn has_restarted(load: &LoadReport, last: &LoadReport) -> bool {
    load.up_ms < last.up_ms
        || load.requests < last.requests
        || load.received_bytes < last.received_bytes
        || load.sent_bytes < last.sent_bytes
}

fn growth(load: &LoadReport, last: &LoadReport) -> Option<Rates> {
    let took_ms = load.up_ms.saturating_sub(last.up_ms);
    let per_second = |total: u64, before: u64| to_f64(total.saturating_sub(before)) * 1_000.0 / to_f64(took_ms);
    (took_ms > 0).then(|| Rates {
        requests_per_s: per_second(load.requests, last.requests),
        faults_per_s: per_second(load.faults, last.faults),
        received_bytes_per_s: per_second(load.received_bytes, last.received_bytes),
        sent_bytes_per_s: per_second(load.sent_bytes, last.sent_bytes),
    })
}

/// A number for display, exact up to 2^53.
#[expect(clippy::cast_precision_loss, reason = "the display needs no more than 53 bits")]
fn to_f64(number: u64) -> f64 {
    number as f64
}

#[cfg(test)]
mod tests {
    use super::{LoadReport, RateCalculator, Rates};

    fn load(up_ms: u64, requests: u64, bytes: u64) -> LoadReport {
        LoadReport { up_ms, requests, received_bytes: bytes, ..LoadReport::default() }
    }

    fn rates(requests_per_s: f64, received_bytes_per_s: f64) -> Option<Rates> {
        Some(Rates { requests_per_s, received_bytes_per_s, ..Rates::default() })
    }

    #[test]
    fn rates_use_the_uptime_of_the_node_and_last_until_newer_totals() {
        let mut calculator = RateCalculator::default();
        let steps = [
            ("the first totals give no rate", Some(load(10_000, 5, 100)), None),
            ("higher totals", Some(load(12_000, 15, 2_100)), rates(5.0, 1_000.0)),
            ("the same totals again", Some(load(12_000, 15, 2_100)), rates(5.0, 1_000.0)),
            ("no requests", Some(load(13_000, 15, 2_100)), rates(0.0, 0.0)),
            ("a silent node", None, None),
            ("the average since the last totals", Some(load(23_000, 25, 2_100)), rates(1.0, 0.0)),
        ];
        for (case, load, expected) in steps {
            assert_eq!(calculator.update(load.as_ref()), expected, "{case}");
        }
    }

    #[test]
    fn a_restart_counts_from_zero_and_causes_no_negative_rate() {
        for (case, before, after, expected) in [
            ("a shorter uptime", load(60_000, 900, 9_000), load(2_000, 4, 10_000), rates(2.0, 5_000.0)),
            ("a longer uptime, but fewer requests", load(3_000, 900, 0), load(4_000, 8, 0), rates(2.0, 0.0)),
            ("no uptime yet", load(60_000, 900, 0), load(0, 0, 0), None),
        ] {
            let mut calculator = RateCalculator::default();
            calculator.update(Some(&before));
            assert_eq!(calculator.update(Some(&after)), expected, "{case}");
        }
    }
}
