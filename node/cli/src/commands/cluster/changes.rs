//! One line for each change of the status, for `--watch` without a terminal.

use crate::client::ClientError;
use crate::commands::formatting::{clock, now_ms};
use crate::commands::status::{is_shown_as_operation, operation_label, operation_progress};
use crate::commands::terminal::print_line;
use portolan_registry::{ClusterReport, IssueReport, OperationReport};
use std::collections::BTreeMap;
use std::io;
use std::time::{Duration, Instant};

/// Shortest interval between two lines about the progress of an operation.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// Name and node of a warning, and the number of earlier warnings with both.
type WarningKey = (String, Option<String>, usize);

/// Label of an operation, and the number of earlier operations with the same label.
type OperationKey = (String, usize);

/// What the lines so far say.
#[derive(Debug, Default)]
pub(super) struct ChangeLog {
    /// Whether pushes work, and the failures that the cluster survives.
    availability: String,
    /// Texts of the current warnings.
    warnings: BTreeMap<WarningKey, String>,
    /// The progress in the last line about each operation, and the time of that line.
    operations: BTreeMap<OperationKey, (String, Instant)>,
    /// The reason why no node answers.
    error: Option<String>,
}

impl ChangeLog {
    /// Prints the differences to the previous status, and the whole first one.
    ///
    /// # Errors
    /// Fails if standard output is closed.
    pub(super) fn print(&mut self, report: &ClusterReport) -> io::Result<()> {
        self.update(report, Instant::now()).iter().try_for_each(|line| print(line))
    }

    /// Prints an error, unless it is the previous one.
    ///
    /// # Errors
    /// Fails if standard output is closed.
    pub(super) fn print_error(&mut self, error: &ClientError) -> io::Result<()> {
        let text = error.to_string();
        if self.error.as_ref() == Some(&text) {
            return Ok(());
        }
        print(&text)?;
        self.error = Some(text);
        Ok(())
    }

    fn update(&mut self, report: &ClusterReport, now: Instant) -> Vec<String> {
        let mut lines = Vec::new();
        let ClusterReport { pushes, voters, voters_answering, failures_tolerated, .. } = report;
        let availability = format!("{pushes} {voters} {voters_answering} {failures_tolerated}");
        if self.error.take().is_some() || self.availability != availability {
            lines.push(report.summary.clone());
            self.availability = availability;
        }
        self.update_warnings(report, &mut lines);
        self.update_operations(&report.operations, now, &mut lines);
        lines
    }

    fn update_warnings(&mut self, report: &ClusterReport, lines: &mut Vec<String>) {
        let mut current: BTreeMap<WarningKey, String> = BTreeMap::new();
        // The summary and the lines about operations have some of the facts already.
        let is_separate =
            |issue: &&IssueReport| issue.text != report.summary && !is_shown_as_operation(issue, &report.operations);
        for issue in report.issues.iter().filter(is_separate) {
            let is_same = |(name, node, _): &&WarningKey| *name == issue.name && *node == issue.node;
            let key = (issue.name.clone(), issue.node.clone(), current.keys().filter(is_same).count());
            if !self.warnings.contains_key(&key) {
                lines.push(format!("{}: {}", issue.severity, issue.text));
            }
            current.insert(key, issue.text.clone());
        }
        let resolved = self.warnings.iter().filter(|(key, _)| !current.contains_key(*key));
        lines.extend(resolved.map(|(_, text)| format!("resolved: {text}")));
        self.warnings = current;
    }

    fn update_operations(&mut self, operations: &[OperationReport], now: Instant, lines: &mut Vec<String>) {
        let mut current: BTreeMap<OperationKey, (String, Instant)> = BTreeMap::new();
        for operation in operations {
            let label = operation_label(operation);
            let earlier = current.keys().filter(|(known, _)| *known == label).count();
            // The remaining time is no progress: it changes with every update.
            let is_due = |(progress, at): &(String, Instant)| {
                *progress != operation.text && now.duration_since(*at) >= PROGRESS_INTERVAL
            };
            let key = (label, earlier);
            let entry = match self.operations.get(&key) {
                Some(last) if !is_due(last) => last.clone(),
                _ => {
                    lines.push(format!("{}: {}", key.0, operation_progress(operation)));
                    (operation.text.clone(), now)
                }
            };
            current.insert(key, entry);
        }
        let ended = self.operations.keys().filter(|key| !current.contains_key(*key));
        lines.extend(ended.map(|(label, _)| format!("{label}: ended")));
        self.operations = current;
    }
}

/// Prints a line with the time.
fn print(line: &str) -> io::Result<()> {
    print_line(&format!("{} {line}", clock(now_ms())))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{ChangeLog, Duration, Instant};
    use serde_json::{Value, json};

    #[test]
    fn each_change_has_one_line() {
        let (mut log, began) = (ChangeLog::default(), Instant::now());
        let mut update = |second: u64, answering: u64, issues: Value, operations: Value| {
            let report = json!({"cluster_id": "c", "epoch": 0, "term": 1, "leader": 1, "nodes": [], "health": "ok",
                "pushes": "ok", "summary": format!("{answering} of 3 answer"), "voters": 3,
                "voters_answering": answering, "issues": issues, "operations": operations});
            log.update(&serde_json::from_value(report).unwrap(), began + Duration::from_secs(second))
        };
        let down = |text| json!([{"name": "node_down", "severity": "warning", "node": "us-1", "text": text}]);
        let drain = |left| json!([{"kind": "drain", "node": "eu-1", "text": format!("{left} copies left")}]);
        let none = || json!([]);
        assert_eq!(update(0, 3, none(), none()), ["3 of 3 answer"]);
        assert_eq!(update(1, 3, none(), none()), [""; 0]);
        assert_eq!(update(2, 2, down("down for 1 s"), none()), ["2 of 3 answer", "warning: down for 1 s"]);
        assert_eq!(update(3, 2, down("down for 2 s"), drain(9)), ["drain of eu-1: 9 copies left"]);
        assert_eq!(update(4, 2, down("down for 3 s"), drain(8)), [""; 0], "progress is printed every ten seconds");
        assert_eq!(update(14, 2, down("down for 13 s"), drain(1)), ["drain of eu-1: 1 copies left"]);
        assert_eq!(update(15, 3, none(), none()), ["3 of 3 answer", "resolved: down for 13 s", "drain of eu-1: ended"]);
        let draining = json!([{"name": "node_draining", "severity": "notice", "node": "eu-1", "text": "eu-1 drains"}]);
        assert_eq!(update(16, 3, draining, drain(9)), ["drain of eu-1: 9 copies left"], "the notice has the same fact");
    }

    #[test]
    fn the_remaining_time_of_an_operation_is_no_news() {
        let (mut log, began) = (ChangeLog::default(), Instant::now());
        let mut update = |second: u64| {
            // An operator has created two tokens for the same replacement.
            let operation = json!({"kind": "replacement", "node": "us-1", "text": "waits",
                "eta_ms": (3_600 - second) * 1_000, "ends_at": "2026-12-24T15:04:05.000Z"});
            let report = json!({"cluster_id": "c", "epoch": 0, "term": 1, "leader": 1, "nodes": [],
                "operations": [operation, operation]});
            let report = serde_json::from_value(report).unwrap();
            log.update(&report, began + Duration::from_secs(second)).len()
        };
        assert_eq!([update(0), update(1), update(60)], [3, 0, 0]);
    }
}
