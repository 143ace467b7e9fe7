//! Tests that each warning reaches an operator who does not watch the status.
#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

use super::{KINDS, Severity};

/// Warnings whose alert measures the cause itself. The alerts of all others select them in `portolan_warnings`.
const MEASURED: [(&str, &str); 11] = [
    ("no_majority", "PortolanNoMajority"),
    ("no_leader", "PortolanNoLeader"),
    ("leader_unreached", "PortolanCutOff"),
    ("blobs_lost", "PortolanDamagedImages"),
    ("blobs_unreachable", "PortolanUnreachableBlobs"),
    ("certificate_ended", "PortolanCertificateEndsNow"),
    ("certificate_ends", "PortolanCertificateEndsSoon"),
    ("one_more_failure", "PortolanOneMoreFailureStopsWrites"),
    ("worker_failing", "PortolanWorkerFailing"),
    ("node_down", "PortolanNodeDown"),
    ("node_out", "PortolanNodeDown"),
];

fn read(path: &str) -> String {
    std::fs::read_to_string(format!("{}/../../../{path}", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

fn is_about(alert: &str, warning: &str) -> bool {
    let selected = alert.split_once("portolan_warnings{warning=").and_then(|(_, rest)| rest.split('"').nth(1));
    selected.is_some_and(|names| names.split('|').any(|name| name == warning))
        || MEASURED.contains(&(warning, alert.lines().next().unwrap()))
}

#[test]
fn each_warning_above_a_notice_has_an_alert_and_a_section_in_the_docs() {
    let (alerts, table) = (read("deploy/prometheus-alerts.yaml"), read("docs/troubleshooting.md"));
    for (warning, severity) in KINDS {
        let row = format!("| `{warning}` | {severity:?} |").to_lowercase();
        assert!(table.contains(&row), "docs/troubleshooting.md lacks the row {row}");
        if severity == Severity::Notice {
            continue;
        }
        let alert = alerts.split("- alert: ").find(|alert| is_about(alert, warning));
        let alert = alert.unwrap_or_else(|| panic!("deploy/prometheus-alerts.yaml has no alert for {warning}"));
        let (page, section) =
            alert.lines().find_map(|line| line.trim().strip_prefix("runbook: ")?.split_once('#')).unwrap();
        let anchor = |line: &str| line.trim_matches(|c: char| !c.is_alphanumeric()).to_lowercase().replace(' ', "-");
        assert!(
            read(page).lines().any(|line| line.starts_with('#') && anchor(line) == section),
            "{warning}: {page} has no section {section}"
        );
    }
}
