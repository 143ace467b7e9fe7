//! Memory, disk usage and open files of every node stay within the limits of the scenario (P10).

use super::evidence::{Evidence, Invariant, Sample, Violation};
use crate::history::{Call, Micros};
use std::collections::BTreeMap;

/// See the module.
pub struct WithinLimits;

impl Invariant for WithinLimits {
    fn name(&self) -> &'static str {
        "within_limits"
    }

    fn promise(&self) -> &'static str {
        "P10"
    }

    fn checked_count(&self, evidence: &Evidence) -> usize {
        evidence.samples.len()
    }

    fn check(&self, evidence: &Evidence) -> Vec<Violation> {
        let bounds = &evidence.bounds;
        let mut found = Vec::new();
        if bounds.resident_bytes > 0 {
            found.extend(
                self.judge(evidence, "bytes of memory", |sample| (sample.resident_bytes, bounds.resident_bytes)),
            );
        }
        if bounds.open_files > 0 {
            found.extend(self.judge(evidence, "open files", |sample| (sample.open_files, bounds.open_files)));
        }
        if bounds.disk_factor > 0.0 {
            let pushed = Pushed::new(evidence);
            let allowed = |at| scaled(pushed.until(at), bounds.disk_factor).saturating_add(bounds.disk_slack_bytes);
            found.extend(self.judge(evidence, "bytes of disk", |sample| (sample.disk_bytes, allowed(sample.at))));
        }
        found
    }
}

impl WithinLimits {
    /// The worst sample of each node above its limit, and each node without samples, because it was not checked.
    fn judge(&self, evidence: &Evidence, unit: &str, of: impl Fn(&Sample) -> (u64, u64)) -> Vec<Violation> {
        let check_node = |node: usize| {
            let name = evidence.name(node);
            let mut samples = evidence.samples.iter().filter(|sample| sample.node == node).peekable();
            let (message, at) = if samples.peek().is_none() {
                (format!("{name} has no samples of its {unit}"), evidence.last_end())
            } else {
                let over = |sample: &&Sample| of(sample).0.saturating_sub(of(sample).1);
                let worst = samples.filter(|sample| over(sample) > 0).max_by_key(over)?;
                let (used, allowed) = of(worst);
                (format!("{name} had {used} {unit}; the limit is {allowed}"), worst.at)
            };
            Some(Violation { at, ..Violation::new(self.name(), message, []) })
        };
        let remains = |node: &usize| !evidence.final_state.lost_nodes.contains(node);
        (0..evidence.nodes.len()).filter(remains).filter_map(check_node).collect()
    }
}

/// Total size of the pushed blobs over time.
struct Pushed(Vec<(Micros, u64)>);

impl Pushed {
    fn new(evidence: &Evidence) -> Self {
        let mut first: BTreeMap<&str, (Micros, u64)> = BTreeMap::new();
        for record in &evidence.history.0 {
            if let Call::PutBlob { digest, size, .. } = &record.call {
                let known = first.entry(digest).or_insert((record.start, *size));
                known.0 = known.0.min(record.start);
            }
        }
        let mut pushes: Vec<(Micros, u64)> = first.into_values().collect();
        pushes.sort_unstable();
        let mut sum = 0;
        for push in &mut pushes {
            sum += push.1;
            push.1 = sum;
        }
        Self(pushes)
    }

    fn until(&self, at: Micros) -> u64 {
        let count = self.0.partition_point(|(start, _)| *start <= at);
        count.checked_sub(1).map_or(0, |last| self.0[last].1)
    }
}

/// The limit for disk space may be inexact.
fn scaled(bytes: u64, factor: f64) -> u64 {
    (bytes as f64 * factor) as u64
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{caught, evidence, passes, put_blob};
    use super::{Evidence, Sample, WithinLimits};
    use crate::history::Micros;

    /// A blob of 1,000 bytes is pushed at 10 ms. All nodes have two samples, and node 1 has these values at 20 ms.
    fn sampled(resident_bytes: u64, disk_bytes: u64, open_files: u64) -> Evidence {
        let mut evidence = evidence([put_blob("b", 1_000).at(10, 15)]);
        for (node, at) in [(0, 5), (1, 5), (2, 5), (0, 20), (2, 20)] {
            let at = Micros(at * 1000);
            evidence.samples.push(Sample {
                at,
                node,
                resident_bytes: 1,
                disk_bytes: 1,
                open_files: 1,
                ..Sample::default()
            });
        }
        evidence.samples.push(Sample {
            at: Micros(20_000),
            node: 1,
            resident_bytes,
            disk_bytes,
            open_files,
            ..Sample::default()
        });
        evidence.bounds.resident_bytes = 100;
        evidence.bounds.disk_factor = 1.5;
        evidence.bounds.disk_slack_bytes = 10;
        evidence.bounds.open_files = 20;
        evidence
    }

    #[test]
    fn usage_at_the_limit_passes() {
        passes(&WithinLimits, &sampled(100, 1_510, 20));
    }

    #[test]
    fn excess_memory_disk_space_and_open_files_are_caught() {
        caught(&WithinLimits, &sampled(101, 1, 1), "b-1 had 101 bytes of memory; the limit is 100", 0);
        caught(&WithinLimits, &sampled(1, 1_511, 1), "b-1 had 1511 bytes of disk; the limit is 1510", 0);
        caught(&WithinLimits, &sampled(1, 1, 21), "b-1 had 21 open files; the limit is 20", 0);
    }

    #[test]
    fn the_disk_limit_grows_with_the_pushed_bytes() {
        let mut evidence = sampled(1, 1, 1);
        evidence.samples[0].disk_bytes = 11;
        caught(&WithinLimits, &evidence, "a-1 had 11 bytes of disk; the limit is 10", 0);
    }

    #[test]
    fn a_node_without_samples_is_caught() {
        let mut evidence = sampled(1, 1, 1);
        evidence.bounds = super::super::evidence::Bounds { resident_bytes: 100, ..Default::default() };
        evidence.samples.retain(|sample| sample.node != 2);
        caught(&WithinLimits, &evidence, "c-1 has no samples", 0);
    }

    #[test]
    fn usage_without_a_limit_is_not_checked() {
        let mut evidence = sampled(u64::MAX, u64::MAX, u64::MAX);
        evidence.bounds = Default::default();
        passes(&WithinLimits, &evidence);
    }
}
