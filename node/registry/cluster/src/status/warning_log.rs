//! Warnings in the log and in the metrics. The log has one line when a warning begins, and one when it ends.

use super::warnings::{KINDS, Severity, Warning};
use metrics::{describe_gauge, gauge};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

#[derive(Debug, PartialEq, Eq)]
enum WarningEvent {
    /// Name and text of a warning that has begun.
    Began(&'static str, String),
    /// Name, text and duration of a warning that has ended.
    Ended(&'static str, String, Duration),
}

/// A warning of the last checks.
struct TrackedWarning {
    text: String,
    since: Instant,
    /// Whether the last check found it.
    present: bool,
    /// Whether its beginning was logged.
    logged: bool,
}

/// The warnings of the last checks. A change is logged only if two checks in a row see it, so that short elections and
/// restarts leave no lines.
#[derive(Default)]
pub(crate) struct WarningHistory(BTreeMap<(&'static str, String), TrackedWarning>);

impl WarningHistory {
    /// Describes the metric, and starts without warnings.
    pub(crate) fn new() -> Self {
        describe_gauge!(
            "portolan_warnings",
            "Number of current warnings, as this node reports them in `portolan cluster status`."
        );
        Self::default()
    }

    /// Updates the metric, and logs the changes.
    pub(crate) fn report(&mut self, warnings: &[Warning]) {
        record(warnings);
        for event in self.update(warnings, Instant::now()) {
            match event {
                WarningEvent::Began(warning, text) => tracing::warn!(warning, "{text}"),
                WarningEvent::Ended(warning, text, lasted) => {
                    tracing::info!(warning, lasted_s = lasted.as_secs(), "resolved: {text}");
                }
            }
        }
    }

    fn update(&mut self, warnings: &[Warning], now: Instant) -> Vec<WarningEvent> {
        let mut events = Vec::new();
        let relevant = warnings.iter().filter(|warning| warning.severity() >= Severity::Warning);
        let mut current: BTreeMap<_, _> = relevant.map(|warning| (warning.key(), warning)).collect();
        self.0.retain(|key, tracked| {
            let before = tracked.present;
            tracked.present = current.remove(key).is_some_and(|warning| {
                if !tracked.logged {
                    tracked.text = warning.to_string();
                }
                true
            });
            if before && tracked.present && !tracked.logged {
                tracked.logged = true;
                events.push(WarningEvent::Began(key.0, tracked.text.clone()));
            }
            let is_over = !before && !tracked.present;
            if is_over && tracked.logged {
                events.push(WarningEvent::Ended(key.0, tracked.text.clone(), now.duration_since(tracked.since)));
            }
            // A warning that was never logged is forgotten at the first check without it.
            !(is_over || !tracked.present && !tracked.logged)
        });
        for (key, warning) in current {
            self.0.insert(key, TrackedWarning { text: warning.to_string(), since: now, present: true, logged: false });
        }
        events
    }
}

/// Sets the gauge of every kind, including those without a current warning.
fn record(warnings: &[Warning]) {
    for (name, severity) in KINDS {
        let count = u32::try_from(warnings.iter().filter(|warning| warning.kind().0 == name).count());
        gauge!("portolan_warnings", "warning" => name, "severity" => severity.name())
            .set(f64::from(count.unwrap_or(u32::MAX)));
    }
}

#[cfg(test)]
mod tests {
    use super::super::warnings::{NamedNode, NodeDeparture};
    use super::{Duration, Instant, Warning, WarningEvent, WarningHistory};

    #[test]
    fn a_warning_is_logged_once_at_its_start_and_once_at_its_end() {
        let mut history = WarningHistory::default();
        let began = Instant::now();
        let no_majority = |answering| Warning::NoMajority { answering, voters: 3, missing: Vec::new() };
        let mut update = |second, warnings: &[Warning]| history.update(warnings, began + Duration::from_secs(second));
        assert_eq!(update(0, &[no_majority(1)]), []);
        let text = no_majority(1).to_string();
        assert_eq!(update(1, &[no_majority(1)]), [WarningEvent::Began("no_majority", text.clone())]);
        assert_eq!(update(2, &[no_majority(0)]), [], "other numbers must not log the warning again");
        assert_eq!(update(3, &[]), [], "a single check without the warning must not end it");
        assert_eq!(update(4, &[no_majority(1)]), []);
        assert_eq!(update(5, &[]), []);
        assert_eq!(update(6, &[]), [WarningEvent::Ended("no_majority", text, Duration::from_secs(6))]);
        assert_eq!(update(7, &[]), []);
    }

    #[test]
    fn short_warnings_and_notices_are_not_logged() {
        let mut history = WarningHistory::default();
        let departure = NodeDeparture { node: NamedNode::default(), copies_left: None, is_voter: false };
        let draining = Warning::NodeDraining(departure);
        let election = Warning::NoLeader { answering: 3, voters: 3 };
        for warnings in [
            &[draining.clone(), election][..],
            std::slice::from_ref(&draining),
            std::slice::from_ref(&draining),
            &[],
            &[],
        ] {
            assert_eq!(history.update(warnings, Instant::now()), []);
        }
    }
}
