//! Conclusions from the status of a cluster.

use portolan_registry::{ClusterHealth, ClusterReport, IssueReport, NodeReport, OperationReport};
use portolan_units::rounded;
use std::time::Duration;

/// Notices whose facts are among the operations.
const OPERATION_NOTICES: [&str; 3] = ["node_draining", "node_leaving", "node_in_maintenance"];
/// Time until the end of an operation from which on its date is shown.
const NEXT_DAY: Duration = Duration::from_secs(20 * 3_600);

/// The leader, if the node knows one.
pub fn leader(report: &ClusterReport) -> Option<&NodeReport> {
    report.nodes.iter().find(|node| report.leader == Some(node.id))
}

/// Whether the cluster needs attention. Older nodes report only whether they know a leader.
pub(crate) fn needs_attention(report: &ClusterReport) -> bool {
    if report.health.is_reported() { report.health != ClusterHealth::Ok } else { report.leader.is_none() }
}

/// Whether the operations have the fact of a notice already, and the operator need not decide.
pub fn is_shown_as_operation(issue: &IssueReport, operations: &[OperationReport]) -> bool {
    let is_same_node = |operation: &OperationReport| operation.node.is_some() && operation.node == issue.node;
    OPERATION_NOTICES.contains(&issue.name.as_str()) && issue.command.is_none() && operations.iter().any(is_same_node)
}

/// The words of a name in the API: `peer CA` for `peer_ca`.
pub(crate) fn words(name: &str) -> String {
    name.split('_').map(|word| if word == "ca" { "CA" } else { word }).collect::<Vec<_>>().join(" ")
}

/// The kind of an operation, with its node: `drain of us-1`.
pub fn operation_label(operation: &OperationReport) -> String {
    let kind = words(&operation.kind.to_string());
    match &operation.node {
        Some(node) => format!("{kind} of {node}"),
        None => kind,
    }
}

/// The progress of an operation: `7 copies left; ends at 14:32 UTC, in 4 min 05 s`.
pub fn operation_progress(operation: &OperationReport) -> String {
    let end = operation_end(operation).map_or_else(String::new, |end| format!("; ends at {end}"));
    format!("{}{end}", operation.text)
}

/// The estimated end of an operation: `14:32 UTC, in 4 min 05 s`.
pub(crate) fn operation_end(operation: &OperationReport) -> Option<String> {
    let time_left = Duration::from_millis(operation.eta_ms?);
    // The time has the format of RFC 3339.
    let ends_at = operation.ends_at.as_deref()?;
    let at = ends_at.get(if time_left < NEXT_DAY { 11..16 } else { 0..16 })?.replace('T', " ");
    Some(format!("{at} UTC, in {}", rounded::duration(time_left)))
}
