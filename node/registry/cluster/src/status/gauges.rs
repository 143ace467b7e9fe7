//! Metrics with the facts of the status.

use super::report::{OperationKind, OperationReport};
use super::tolerance::failures_tolerated;
use metrics::{Unit, describe_gauge, gauge};
use portolan_consensus::ConsensusStatus;
use portolan_meta::row::BackupRow;
use portolan_registry_base::open_enum::variant_names;

/// Describes the metrics.
pub(crate) fn describe() {
    describe_gauge!(
        "portolan_backup_last_success_timestamp_seconds",
        Unit::Seconds,
        "Time of the latest complete backup to any target; 0 without one."
    );
    describe_gauge!(
        "portolan_backup_interval_seconds",
        Unit::Seconds,
        "Shortest interval at which backups are expected; 0 without one."
    );
    describe_gauge!("portolan_operations", "Number of changes of the cluster in progress, by kind.");
    describe_gauge!(
        "portolan_operation_remaining_seconds",
        Unit::Seconds,
        "Estimated time until the last operation of a kind ends; 0 if there is none, or unknown."
    );
    describe_gauge!("portolan_failures_tolerated", "Number of further voters that may fail before pushes fail.");
    describe_gauge!("portolan_critical_regions", "Number of regions whose failure stops pushes.");
}

/// Sets the gauges to the status that this node sees. `critical_regions` are those whose failure stops pushes.
pub(crate) fn record(status: &ConsensusStatus, critical_regions: &[String], operations: &[OperationReport]) {
    let number = |count: usize| f64::from(u32::try_from(count).unwrap_or(u32::MAX));
    gauge!("portolan_failures_tolerated").set(number(failures_tolerated(status)));
    gauge!("portolan_critical_regions").set(number(critical_regions.len()));
    for &kind in variant_names::<OperationKind>() {
        let of_kind: Vec<_> = operations.iter().filter(|operation| operation.kind.to_string() == kind).collect();
        let remaining_ms = of_kind.iter().filter_map(|operation| operation.eta_ms).max().unwrap_or_default();
        gauge!("portolan_operations", "operation" => kind).set(number(of_kind.len()));
        gauge!("portolan_operation_remaining_seconds", "operation" => kind).set(remaining_ms as f64 / 1_000.0);
    }
}

/// Alerts compare the time with their own clock, so it lacks the lead of the cluster time.
pub(super) fn record_backups(backups: &[BackupRow], lead_ms: u64) {
    let seconds = |ms: Option<u64>| ms.unwrap_or(0) as f64 / 1_000.0;
    gauge!("portolan_backup_last_success_timestamp_seconds")
        .set(seconds(backups.iter().map(|row| row.at_ms.saturating_sub(lead_ms)).max()));
    gauge!("portolan_backup_interval_seconds").set(seconds(backups.iter().filter_map(|row| row.every_ms).min()));
}
