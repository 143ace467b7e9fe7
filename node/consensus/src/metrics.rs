//! Metrics of this crate.

use crate::error::ProposeError;
use crate::reports::status::ConsensusStatus;
use metrics::{
    Gauge, Histogram, Unit, counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram,
};
use portolan_meta::id::NodeId;
use portolan_meta::outcome::Outcome;
use portolan_meta::row::{NodeRow, NodeState};
use std::collections::BTreeSet;
use std::time::Duration;

/// Help texts of the gauges that [`record`] and [`nodes`] set.
const GAUGES: [(&str, &str); 17] = [
    ("portolan_raft_term", "Highest term that this node has seen."),
    ("portolan_raft_leader", "1 if this node is the leader and reaches a majority of the voters."),
    ("portolan_raft_has_leader", "1 if this node knows a leader that reaches a majority of the voters."),
    ("portolan_raft_committed_index", "Index of the last log entry that this node knows to be committed."),
    ("portolan_raft_applied_index", "Index of the last log entry that this node has applied."),
    ("portolan_raft_last_log_index", "Index of the last entry in the log of this node."),
    ("portolan_raft_snapshot_index", "Index of the last log entry that the newest snapshot of this node covers."),
    ("portolan_raft_purged_index", "Index of the last log entry that this node has purged."),
    ("portolan_raft_voters", "Number of voters."),
    (
        "portolan_raft_voters_up",
        "Number of voters that are up or draining; without a leader, voters that answer this node.",
    ),
    ("portolan_raft_learners", "Number of learners, which replicate the log but do not vote."),
    (
        "portolan_raft_lag_entries",
        "Number of entries by which a node lags: commit index minus its last reported applied index.",
    ),
    (
        "portolan_raft_snapshot_transfers",
        "Number of snapshots that this node is sending; it does not purge its log meanwhile.",
    ),
    ("portolan_nodes", "Number of nodes, by state."),
    (NODE_UP, "1 if a node is up or draining, otherwise 0; without a leader, 1 if it answers this node."),
    (IN_MAINTENANCE, "1 while a node is in maintenance, otherwise 0."),
    ("portolan_peer_silence_seconds", "Time since a peer last answered a ping of this node."),
];

const NODE_UP: &str = "portolan_node_up";
const IN_MAINTENANCE: &str = "portolan_node_in_maintenance";

/// Values of the label `result`.
const RESULTS: [&str; 6] = ["done", "refused", "no_leader", "unknown", "too_large", "stopped"];

/// Registers the help texts, and creates the metrics that would otherwise be absent until their first event. Repeated
/// calls are harmless.
pub(crate) fn describe(snapshot_log_bytes: u64) {
    for (name, help) in GAUGES {
        describe_gauge!(name, help);
    }
    describe_gauge!("portolan_raft_log_bytes", Unit::Bytes, "Estimated size of the stored log entries.");
    describe_gauge!("portolan_raft_log_limit_bytes", Unit::Bytes, "Log size at which the node creates a snapshot.");
    describe_histogram!(
        "portolan_raft_append_seconds",
        Unit::Seconds,
        "Time until an append to the Raft log is durable, including the wait in the queue."
    );
    describe_histogram!(
        "portolan_raft_apply_seconds",
        Unit::Seconds,
        "Time to apply a batch of log entries, including the write to the database."
    );
    describe_histogram!(
        "portolan_propose_seconds",
        Unit::Seconds,
        "Time from a proposal of this node until the node has applied it or given up."
    );
    describe_histogram!(
        "portolan_read_index_seconds",
        Unit::Seconds,
        "Time until the leader confirmed a read index; reads by tag wait for it."
    );
    describe_counter!("portolan_read_index_rounds_total", "Number of read index requests to the leader.");
    describe_counter!("portolan_raft_applied_entries_total", "Number of applied log entries.");
    describe_counter!("portolan_raft_snapshots_built_total", "Number of snapshots that this node created.");
    describe_counter!(
        "portolan_raft_snapshots_installed_total",
        "Number of snapshots that this node received and installed."
    );
    gauge!("portolan_raft_log_limit_bytes").set(number(snapshot_log_bytes));
    counter!("portolan_read_index_rounds_total").increment(0);
    counter!("portolan_raft_applied_entries_total").increment(0);
    counter!("portolan_raft_snapshots_built_total").increment(0);
    counter!("portolan_raft_snapshots_installed_total").increment(0);
    // Create the histograms without a value, so that their empty buckets are exposed.
    for name in ["portolan_raft_append_seconds", "portolan_raft_apply_seconds", "portolan_read_index_seconds"] {
        drop(histogram!(name));
    }
    for result in RESULTS {
        drop(proposals(result));
    }
}

/// Records the time until an append was durable, queueing included. `portolan_raft_fsync_seconds` has the sync alone.
pub(crate) fn appended(took: Duration) {
    histogram!("portolan_raft_append_seconds").record(took);
}

pub(crate) fn proposed(took: Duration, result: &Result<Outcome, ProposeError>) {
    let result = match result {
        Ok(Outcome::Refused(_)) => "refused",
        Ok(_) => "done",
        Err(ProposeError::NoLeader) => "no_leader",
        Err(ProposeError::Deadline) => "unknown",
        Err(ProposeError::TooLarge { .. }) => "too_large",
        Err(ProposeError::Stopped) => "stopped",
    };
    proposals(result).record(took);
}

fn proposals(result: &'static str) -> Histogram {
    histogram!("portolan_propose_seconds", "result" => result)
}

pub(crate) fn read_round() {
    counter!("portolan_read_index_rounds_total").increment(1);
}

pub(crate) fn read_confirmed(took: Duration) {
    histogram!("portolan_read_index_seconds").record(took);
}

pub(crate) fn applied(entries: usize, took: Duration) {
    counter!("portolan_raft_applied_entries_total").increment(entries as u64);
    histogram!("portolan_raft_apply_seconds").record(took);
}

/// Counts a snapshot of this node's state.
pub(crate) fn built() {
    counter!("portolan_raft_snapshots_built_total").increment(1);
}

/// Counts a received snapshot that replaced the state.
pub(crate) fn installed() {
    counter!("portolan_raft_snapshots_installed_total").increment(1);
}

/// Sets the gauges of the Raft group.
pub(crate) fn record(status: &ConsensusStatus, log_bytes: u64, transfers: usize) {
    let set = |name: &'static str, value: u64| gauge!(name).set(number(value));
    set("portolan_raft_term", status.term);
    set("portolan_raft_leader", u64::from(status.is_leader()));
    set("portolan_raft_has_leader", u64::from(status.leader.is_some()));
    set("portolan_raft_committed_index", status.committed);
    set("portolan_raft_applied_index", status.applied);
    set("portolan_raft_last_log_index", status.last_log);
    set("portolan_raft_snapshot_index", status.snapshot);
    set("portolan_raft_purged_index", status.purged);
    set("portolan_raft_log_bytes", log_bytes);
    set("portolan_raft_voters", status.voters.len() as u64);
    set("portolan_raft_learners", status.learners.len() as u64);
    set("portolan_raft_snapshot_transfers", transfers as u64);
    for (node, progress) in &status.nodes {
        if let Some(lag) = progress.lag {
            lag_of(node.to_string()).set(number(lag));
        }
        if *node != status.node
            && let Some(silence_ms) = progress.last_seen_ms
        {
            silence_of(node.to_string()).set(number(silence_ms) / 1000.0);
        }
    }
}

fn lag_of(node: String) -> Gauge {
    gauge!("portolan_raft_lag_entries", "node" => node)
}

fn silence_of(peer: String) -> Gauge {
    gauge!("portolan_peer_silence_seconds", "peer" => peer)
}

/// Id, name and region of a node, which are the labels of its gauges.
pub(crate) type NodeLabels = [String; 3];

fn of_node(metric: &'static str, [id, name, region]: &NodeLabels) -> Gauge {
    let labels = [("node", id.clone()), ("name", name.clone()), ("region", region.clone())];
    gauge!(metric, &labels)
}

/// Sets the gauges of the node states. `in_maintenance` is the node that restarts as planned. `exposed` has the labels
/// of the previous call. A gauge cannot be removed, so those of a removed node become NaN: otherwise the alerts would
/// report it as down until this node restarts.
pub(crate) fn nodes(
    rows: &[NodeRow],
    in_maintenance: Option<NodeId>,
    status: &ConsensusStatus,
    exposed: &mut BTreeSet<NodeLabels>,
) {
    let states =
        [(NodeState::Up, "up"), (NodeState::Down, "down"), (NodeState::Out, "out"), (NodeState::Draining, "draining")];
    for (state, label) in states {
        let count = rows.iter().filter(|row| status.state_of(row) == state).count();
        gauge!("portolan_nodes", "state" => label).set(number(count as u64));
    }
    let (mut voters_up, mut current) = (0, BTreeSet::new());
    for row in rows {
        let up = matches!(status.state_of(row), NodeState::Up | NodeState::Draining);
        voters_up += u64::from(up && status.voters.contains(&row.id));
        let labels = [row.id.to_string(), row.name.clone(), row.region.clone()];
        of_node(NODE_UP, &labels).set(f64::from(u8::from(up)));
        of_node(IN_MAINTENANCE, &labels).set(f64::from(u8::from(in_maintenance == Some(row.id))));
        current.insert(labels);
    }
    for labels in exposed.difference(&current) {
        of_node(NODE_UP, labels).set(f64::NAN);
        of_node(IN_MAINTENANCE, labels).set(f64::NAN);
        let [id, ..] = labels;
        if current.iter().all(|[other, ..]| other != id) {
            lag_of(id.clone()).set(f64::NAN);
            silence_of(id.clone()).set(f64::NAN);
        }
    }
    *exposed = current;
    gauge!("portolan_raft_voters_up").set(number(voters_up));
}

#[expect(clippy::cast_precision_loss, reason = "a gauge is a float; beyond 2^53 nobody reads the last digits")]
fn number(count: u64) -> f64 {
    count as f64
}
