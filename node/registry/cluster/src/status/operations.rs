//! The changes of the cluster that are in progress, with their estimated ends. Pure.

use super::report::{OperationKind, OperationReport};
use super::warnings::text::remaining;
use super::warnings::{NamedNode, NodeDeparture};
use crate::members::{Departure, member_name};
use crate::node_maintenance::OngoingMaintenance;
use crate::trust::TrustReport;
use portolan_consensus::{ConsensusStatus, IncompatibleNode, NodeProgress};
use portolan_meta::id::NodeId;
use portolan_meta::limits::ADMISSION_MS;
use portolan_meta::row::{DrillRow, MemberIntent, MemberRow, NodeRow, NodeState, ReplacementRow, TokenRow};
use portolan_peer::{NodeLoad, StateLoadProgress};
use portolan_registry_base::open_enum::OpenEnum;
use portolan_units::rounded;
use portolan_units::time::rfc3339;
use std::collections::BTreeMap;
use std::time::Duration;

/// Number of log entries that a new node may lack once it has caught up.
const CAUGHT_UP_ENTRIES: u64 = 1_000;
/// Size of the blobs that a new node may lack once it has copied its share. Under load, every node has a short queue.
const COPIED_BYTES: u64 = 1_000_000_000;
/// Maximum number of nodes that the progress of an operation names.
const NODES_NAMED: usize = 3;

#[derive(Clone, Debug, Default)]
pub(crate) struct UpgradeProgress {
    /// Whether the cluster uses the features of the newest version.
    pub(crate) is_finished: bool,
    /// Nodes that have to be upgraded or started first.
    pub(crate) blockers: Vec<IncompatibleNode>,
    /// Estimated time until the cluster finishes the upgrade automatically, if no node blocks it.
    pub(crate) due_in: Option<Duration>,
}

pub(crate) struct OperationFacts<'a> {
    /// Committed rows of the nodes that have started.
    pub(crate) rows: &'a [NodeRow],
    pub(crate) members: &'a [(NodeId, MemberRow)],
    /// Members that drain or leave the cluster.
    pub(crate) departures: &'a [Departure],
    /// The planned stop that is in progress.
    pub(crate) maintenance: Option<OngoingMaintenance>,
    /// The drill that is in progress.
    pub(crate) drill: Option<&'a DrillRow>,
    /// Members that leave as soon as their replacement is up.
    pub(crate) replacements: &'a [(NodeId, ReplacementRow)],
    /// Join tokens with their ids.
    pub(crate) tokens: &'a [(String, TokenRow)],
    /// The change of the voters that is in progress or has to wait, in words.
    pub(crate) vote_change: Option<&'a str>,
    pub(crate) trust: &'a TrustReport,
    pub(crate) upgrade: &'a UpgradeProgress,
    pub(crate) status: &'a ConsensusStatus,
    /// Load of this node.
    pub(crate) own: &'a NodeLoad,
}

/// Lists the operations: first those that reduce the redundancy of the cluster.
pub(crate) fn current_operations(facts: &OperationFacts<'_>) -> Vec<OperationReport> {
    let mut operations: Vec<OperationReport> = facts.drill().into_iter().chain(facts.maintenance()).collect();
    operations.extend(facts.departures.iter().map(|departure| facts.departure(departure)));
    operations.extend(facts.replacements());
    operations.extend(facts.members.iter().filter_map(|(id, row)| facts.join(*id, row)));
    operations.extend(facts.vote_change.map(|text| OperationReport {
        command: Some("portolan cluster voters".to_owned()),
        ..operation(OperationKind::VoteChange, None, text.to_owned())
    }));
    operations.extend(facts.ca_rotation());
    operations.extend(facts.upgrade());
    operations
}

fn operation(kind: OperationKind, node: Option<String>, text: String) -> OperationReport {
    OperationReport { kind: kind.into(), node, text, eta_ms: None, ends_at: None, command: None }
}

impl OperationFacts<'_> {
    fn now_ms(&self) -> u64 {
        self.status.time.at_ms
    }

    fn ending_in(&self, time_left: Option<Duration>, operation: OperationReport) -> OperationReport {
        let eta_ms = time_left.map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX));
        let ends_at = eta_ms.map(|eta_ms| rfc3339(self.now_ms().saturating_add(eta_ms)));
        OperationReport { eta_ms, ends_at, ..operation }
    }

    fn ending_at(&self, ends_ms: u64, operation: OperationReport) -> OperationReport {
        self.ending_in(Some(Duration::from_millis(ends_ms.saturating_sub(self.now_ms()))), operation)
    }

    fn name(&self, id: NodeId) -> String {
        member_name(self.members, id)
    }

    /// Nobody can cancel a drill, because its nodes are silent.
    fn drill(&self) -> Option<OperationReport> {
        let DrillRow { region, started_ms, for_ms, by } = self.drill?;
        let text = format!("{region} fails on purpose, and its nodes return automatically; started by {by}");
        Some(self.ending_at(started_ms.saturating_add(*for_ms), operation(OperationKind::Drill, None, text)))
    }

    fn maintenance(&self) -> Option<OperationReport> {
        let OngoingMaintenance { node, ends_ms, is_awaited } = self.maintenance?;
        let waiting = if is_awaited { format!("; then {} stops", self.name(self.status.node)) } else { String::new() };
        let text = format!("restarts, and returns automatically{waiting}");
        Some(self.ending_at(ends_ms, operation(OperationKind::Maintenance, Some(self.name(node)), text)))
    }

    fn departure(&self, departure: &Departure) -> OperationReport {
        let Departure { node, intent, copies_left, time_left } = *departure;
        let (name, is_voter) = (self.name(node), self.status.voters.contains(&node));
        let progress = NodeDeparture { node: NamedNode::default(), copies_left, is_voter };
        let (kind, complete, command) = match intent {
            MemberIntent::Member | MemberIntent::Draining => {
                (OperationKind::Drain, "no copies and no vote left; it continues to serve", Some("drain"))
            }
            MemberIntent::Removing => (OperationKind::Removal, "the leader removes it next", Some("remove")),
            MemberIntent::Lost => (OperationKind::Removal, "the leader removes it next", None),
        };
        let mut text = remaining(&progress).unwrap_or_else(|| complete.to_owned());
        let full = if copies_left == Some(0) { Vec::new() } else { self.full_nodes() };
        if !full.is_empty() {
            text = format!("{text}; too little disk space on {}", some_names(&full));
        }
        let command = command.map(|command| format!("portolan cluster {command} {name} --cancel"));
        self.ending_in(time_left, OperationReport { command, ..operation(kind, Some(name), text) })
    }

    /// The nodes without disk space for the blobs that they have to copy.
    fn full_nodes(&self) -> Vec<String> {
        let full = self.status.nodes.iter().filter_map(|(id, progress)| {
            let load = if *id == self.status.node { self.own } else { progress.load.as_ref()? };
            let reserve_bytes = progress.condition.as_ref()?.disk_reserve_bytes?;
            let free_bytes = load.disk_free_bytes?.saturating_sub(reserve_bytes);
            (load.queue_bytes > free_bytes).then(|| self.name(*id))
        });
        full.collect()
    }

    /// Members whose replacement has joined, and then those whose replacement is expected.
    fn replacements(&self) -> Vec<OperationReport> {
        let joined = self.replacements.iter().map(|(old, row)| {
            let text = format!("leaves when {} is up", self.name(row.node));
            operation(OperationKind::Replacement, Some(self.name(*old)), text)
        });
        let is_member = |id: NodeId| self.members.iter().any(|(member, row)| *member == id && !row.intent.is_removal());
        let expected = self.tokens.iter().filter_map(|(id, token)| {
            let old = token.replaces.filter(|old| is_member(*old))?;
            let is_valid = token.uses_left > 0 && token.ends_ms > self.now_ms();
            let text = "waits for the new machine: run the join command there before the token ends".to_owned();
            let command = Some(format!("portolan cluster token rm {id}"));
            let report = operation(OperationKind::Replacement, Some(self.name(old)), text);
            is_valid.then(|| self.ending_at(token.ends_ms, OperationReport { command, ..report }))
        });
        joined.chain(expected).collect()
    }

    /// The progress of a new node, until it has the metadata and its share of the blobs.
    fn join(&self, id: NodeId, row: &MemberRow) -> Option<OperationReport> {
        if row.intent != MemberIntent::Member {
            return None;
        }
        let report = |text| operation(OperationKind::Join, Some(row.name.clone()), text);
        let load = self.status.nodes.iter().find_map(|(source, sender)| {
            let (_, progress) = sender.state_loads.iter().find(|(node, _)| *node == id)?;
            Some((source, progress))
        });
        if let Some((source, progress)) = load {
            let missing_bytes = progress.total_bytes.saturating_sub(progress.loaded_bytes);
            let time_left = missing_bytes.checked_div(progress.bytes_per_second).map(Duration::from_secs);
            return Some(self.ending_in(time_left, report(loading(&self.name(*source), progress))));
        }
        // Members of a static list have no time of admission.
        let is_new = row.changed_ms > 0 && row.changed_ms.saturating_add(ADMISSION_MS) > self.now_ms();
        let Some(node) = self.rows.iter().find(|node| node.id == id) else {
            let text = "has not started yet; without a start, its admission ends".to_owned();
            return is_new.then(|| self.ending_at(row.changed_ms.saturating_add(ADMISSION_MS), report(text)));
        };
        let progress =
            self.status.nodes.get(&id).filter(|progress| progress.answers && node.incarnation <= 1 && is_new)?;
        remaining_data(progress).map(report)
    }

    /// The replacement of the CA. Its end is unknown, because each phase waits for all nodes.
    fn ca_rotation(&self) -> Option<OperationReport> {
        let OpenEnum::Known(stage) = &self.trust.stage else { return None };
        let progress = stage.progress()?;
        let nodes: Vec<String> = self.trust.waiting_for.iter().map(|blocker| blocker.node.clone()).collect();
        let text = match nodes.as_slice() {
            [] => progress.to_owned(),
            nodes => format!("{progress}; waiting for {}", some_names(nodes)),
        };
        let command = Some("portolan cluster trust status".to_owned());
        Some(OperationReport { command, ..operation(OperationKind::CaRotation, None, text) })
    }

    fn upgrade(&self) -> Option<OperationReport> {
        let UpgradeProgress { is_finished, blockers, due_in } = self.upgrade;
        let report = |text, command: &str| OperationReport {
            command: Some(command.to_owned()),
            ..operation(OperationKind::Upgrade, None, text)
        };
        if self.rows.is_empty() {
            // The cluster is being created, and its level is not committed yet.
            return None;
        }
        if !is_finished && blockers.is_empty() {
            let text = "every node runs the new version; the cluster finishes the upgrade automatically".to_owned();
            return Some(self.ending_in(*due_in, report(text, "portolan cluster upgrade finish")));
        }
        if !is_finished {
            let text = blockers.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ");
            return Some(report(text, "portolan cluster upgrade status"));
        }
        let mut versions: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for row in self.rows.iter().filter(|row| row.state != NodeState::Out) {
            versions.entry(&row.version).or_default().push(&row.name);
        }
        let nodes = |(version, names): (&&str, &Vec<&str>)| format!("{} on version {version}", names.join(", "));
        (versions.len() > 1).then(|| {
            report(versions.iter().map(nodes).collect::<Vec<_>>().join("; "), "portolan cluster upgrade status")
        })
    }
}

/// The names of a few nodes, or else their number.
fn some_names(nodes: &[String]) -> String {
    if nodes.len() > NODES_NAMED { format!("{} nodes", nodes.len()) } else { nodes.join(", ") }
}

fn loading(source: &str, progress: &StateLoadProgress) -> String {
    let size = |bytes: u64| rounded::size(bytes as f64);
    format!(
        "has {} of {} of metadata from {source}, {}/s",
        size(progress.loaded_bytes),
        size(progress.total_bytes),
        size(progress.bytes_per_second)
    )
}

/// What a started node still lacks; `None` if it is complete.
fn remaining_data(progress: &NodeProgress) -> Option<String> {
    let entries = progress.lag.filter(|entries| *entries > CAUGHT_UP_ENTRIES);
    let bytes = progress.load.map(|load| load.queue_bytes).filter(|bytes| *bytes > COPIED_BYTES);
    match (entries, bytes) {
        (Some(entries), _) => Some(format!("catches up: {entries} log entries left")),
        (None, Some(bytes)) => Some(format!("copies its share of the blobs: {} left", rounded::size(bytes as f64))),
        (None, None) => None,
    }
}

#[cfg(test)]
mod tests;
