//! The metrics of a node at one point in time.

use crate::client::Registry;
use std::time::Duration;

/// Metrics that are not 0 while copies are missing or in progress.
const PENDING_COPIES: [&str; 5] = [
    "portolan_replication_missing_copies",
    "portolan_replication_incomplete",
    "portolan_replication_queue",
    "portolan_replication_in_flight",
    "portolan_replication_unconfirmed",
];

/// See the module.
pub struct Metrics(pub String);

impl Metrics {
    /// Reads the metrics from the ops port at `host:port`.
    ///
    /// # Errors
    /// When the node does not respond within the time limit.
    pub async fn of(ops: &str, within: Duration) -> crate::Result<Self> {
        Self::read(&Registry::new(ops, within)).await
    }

    /// Reads the metrics with a client of the ops port.
    ///
    /// # Errors
    /// When the node does not respond.
    pub async fn read(ops: &Registry) -> crate::Result<Self> {
        Ok(Self(ops.get("/metrics").await?.error_for_status()?.text().await?))
    }

    /// The missing copies that the node knows of.
    #[must_use]
    pub fn pending_copies(&self) -> Vec<(&'static str, f64)> {
        PENDING_COPIES.map(|name| (name, self.sum(name))).into_iter().filter(|(_, value)| *value != 0.0).collect()
    }

    /// Value of a metric, summed over its labels. 0: no such metric.
    #[must_use]
    pub fn sum(&self, name: &str) -> f64 {
        self.sum_with(name, "")
    }

    /// Value of a metric, summed over the series with this label, such as `source="local"`.
    #[must_use]
    pub fn sum_with(&self, name: &str, label: &str) -> f64 {
        self.values(name).filter(|(labels, _)| labels.contains(label)).map(|(_, value)| value).sum()
    }

    /// Values of a metric, with the value of one label.
    pub fn by_label<'a>(&'a self, name: &'a str, label: &'a str) -> impl Iterator<Item = (&'a str, f64)> {
        self.values(name).filter_map(move |(labels, value)| {
            let pairs = labels.strip_prefix('{')?.strip_suffix('}')?.split(',');
            let (_, text) = pairs.filter_map(|pair| pair.split_once('=')).find(|(key, _)| *key == label)?;
            Some((text.trim_matches('"'), value))
        })
    }

    fn values<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (&'a str, f64)> {
        self.0.lines().filter_map(move |line| {
            let rest = line.strip_prefix(name).filter(|rest| rest.starts_with(['{', ' ']))?;
            let (labels, value) = rest.rsplit_once(' ')?;
            Some((labels, value.parse().ok()?))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::Metrics;

    #[test]
    fn a_metric_is_selected_by_its_exact_name_and_summed_over_its_series() {
        let text = "# HELP a_b x\na_b{peer=\"1\",class=\"pull\"} 2\na_b{peer=\"2\",class=\"pull\"} 3.5\na_b_c 9\nd 4\n";
        let metrics = Metrics(text.to_owned());
        for (name, label, want) in [
            ("a_b", "", 5.5),
            ("a_b", "peer=\"2\"", 3.5),
            ("a_b", "peer=\"3\"", 0.0),
            ("d", "", 4.0),
            ("none", "", 0.0),
        ] {
            assert!((metrics.sum_with(name, label) - want).abs() < 1e-9, "{name} {label}");
        }
        let peers: Vec<_> = metrics.by_label("a_b", "peer").map(|(peer, _)| peer).collect();
        assert_eq!(peers, ["1", "2"]);
    }
}
