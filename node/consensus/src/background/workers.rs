//! Background tasks: pings, the member list, node states, cluster time, the end of upgrades, snapshots, log purges and
//! gauges.
//!
//! Each task compares the current state with the desired one and takes one step. None of them holds anything that a
//! restart would lose, so their owner may drop them at any point.

use crate::background::node_state::{next_state, takes_copies};
use crate::background::pings::{PeerPings, ticks};
use crate::background::upgrade::{StableVersions, Upgrader};
use crate::clock::boot_time::millis;
use crate::clock::current_lead;
use crate::group::{RaftGroup, RaftStatus};
use crate::members::member_list::MemberList;
use crate::metrics;
use crate::reports::ping_reports::{LastPingReply, NodeCondition, PingReports};
use crate::reports::reason::reason;
use crate::reports::status::{ConsensusStatus, NodeProgress};
use crate::requests::propose::Proposer;
use crate::storage::change::AppliedChange;
use crate::storage::disk::blocking;
use crate::storage::snapshot::SnapshotTransfers;
use openraft::async_runtime::WatchReceiver;
use portolan_meta::command::Command;
use portolan_meta::deletion::downtime_wait;
use portolan_meta::id::NodeId;
use portolan_meta::level::{DOWNTIME, UNWRITABLE, level};
use portolan_meta::membership::{maintenance, unwritable_nodes};
use portolan_meta::query;
use portolan_meta::row::{NodeRole, NodeRow, NodeState};
use portolan_meta::view::{View, ViewError};
use portolan_peer::Member;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};
use tokio::sync::broadcast::error::RecvError;
use tokio::time::Instant;

pub(crate) struct ConsensusWorkers {
    pub(crate) group: Arc<RaftGroup>,
    pub(crate) proposer: Arc<Proposer>,
    pub(crate) reports: Arc<PingReports>,
    pub(crate) members: Arc<MemberList>,
    pub(crate) pings: Arc<PeerPings>,
    pub(crate) transfers: SnapshotTransfers,
    pub(crate) cluster_id: String,
    pub(crate) epoch: u64,
    pub(crate) version: String,
    pub(crate) versions: StableVersions,
}

impl ConsensusWorkers {
    /// Passes each change of the members to the peer client and the cluster clock.
    pub(crate) async fn follow_members(self: Arc<Self>) {
        let mut changes = self.group.notifier.changes.subscribe();
        let mut ticks = ticks(self.group.config.down_after_ms);
        loop {
            let is_check_due = tokio::select! {
                change = changes.recv() => match change {
                    Ok(AppliedChange::Blobs(_)) => continue,
                    Ok(AppliedChange::Topology | AppliedChange::Reset) | Err(RecvError::Lagged(_)) => false,
                    Err(RecvError::Closed) => return,
                },
                _ = ticks.tick() => true,
            };
            let (detector, within) = (self.group.peers.health(), self.group.config.answers_within());
            let is_silent = |node| is_check_due && node != self.group.node && !detector.answers(node, within);
            self.find_silent_members(is_silent).await;
            match self.group.state.read(|view| self.members.refresh(view, is_silent)) {
                Ok(true) => self.group.peers.set_members(self.members.others()),
                Ok(false) => {}
                Err(error) => tracing::error!(%error, "cannot read the members from the state"),
            }
            self.group.count_clocks(self.pings.compared().len());
        }
    }

    /// Looks for silent members at the addresses in `peer.seeds`. After a move of the whole cluster, no member answers
    /// at its committed address.
    async fn find_silent_members(&self, is_silent: impl Fn(NodeId) -> bool) {
        if !self.members.ids().into_iter().any(&is_silent) {
            return;
        }
        let limit = Duration::from_millis(self.group.config.ping_timeout_ms);
        for (node, address) in self.group.peers.find_members(limit).await {
            if is_silent(node) && self.members.record_address(node, &address) {
                tracing::info!(peer = node.0, address, "found a silent member at an address in peer.seeds");
            }
        }
    }

    /// Ends this node if a majority agrees on another state than its own.
    fn compare_states(&self) {
        let Some(found) = self.group.notifier.replicas.divergence(&self.pings.compared()) else { return };
        if found.odd_one_out {
            let members = self.members.current();
            let names = members.iter().filter(|member| found.nodes.contains(&member.node));
            let names: Vec<&str> = names.map(|member| member.name.as_str()).collect();
            self.group.peers.exclude(&format!(
                "its metadata differs from that of {} at log entry {}, and those nodes agree with each other",
                names.join(" and "),
                found.index
            ));
        }
    }

    /// Compares the states and records new starts. The leader also commits which nodes are silent or back.
    pub(crate) async fn update_node_states(self: Arc<Self>) {
        let mut ticks = ticks(self.group.config.ping_interval_ms);
        let mut leads_since = Instant::now();
        loop {
            ticks.tick().await;
            self.compare_states();
            self.update_node_states_once(&mut leads_since).await;
        }
    }

    async fn update_node_states_once(&self, leads_since: &mut Instant) {
        let rows = match self.group.state.read(query::nodes) {
            Ok(rows) => rows,
            Err(error) => {
                tracing::error!(%error, "cannot read the nodes from the state");
                return;
            }
        };
        let health = self.group.peers.health();
        for row in &rows {
            health.observed_start(row.id, row.incarnation);
        }
        // Without a majority nothing can be committed, and each attempt would wait for its deadline.
        let status = self.status();
        if !status.is_leader() {
            *leads_since = Instant::now();
            return;
        }
        for row in &rows {
            let (silence, answered) = if row.id == self.group.node {
                (Duration::ZERO, true)
            } else {
                (health.silence(row.id), self.reports.last_reply(row.id).is_some())
            };
            let Some(state) = next_state(&self.group.config, row.state, silence, answered) else { continue };
            let silence_ms = millis(silence);
            if state == NodeState::Up {
                tracing::info!(id = %row.id, peer = row.name, from = ?row.state, "a node is up");
            } else {
                let progress = status.nodes.get(&row.id);
                let address = progress.map_or(row.peer.as_str(), |progress| progress.address.as_str());
                let reason = progress.and_then(|progress| progress.last_error.as_deref());
                tracing::info!(
                    id = %row.id, peer = row.name, address, reason, from = ?row.state, to = ?state, silence_ms,
                    "a node is silent"
                );
            }
            let command = Command::SetNodeState { node: row.id, incarnation: row.incarnation, state };
            let deadline = Instant::now() + Duration::from_millis(self.group.config.down_after_ms);
            if let Err(error) = self.proposer.propose(command, deadline).await {
                // The next tick tries again.
                tracing::warn!(%error, peer = row.name, "cannot commit the state of a node");
            }
        }
        if let Err(error) = self.commit_unwritable(&rows, &status, leads_since.elapsed()).await {
            tracing::error!(%error, "cannot read from the state which nodes can store");
        }
    }

    /// Commits which full nodes cannot store. A silent node keeps its entry.
    async fn commit_unwritable(
        &self,
        rows: &[NodeRow],
        status: &ConsensusStatus,
        led_for: Duration,
    ) -> Result<(), ViewError> {
        let known = self.group.state.read(unwritable_nodes)?;
        let is_unwritable = |node: &NodeId| {
            let reported = status.nodes.get(node).filter(|progress| progress.answers);
            let condition = reported.and_then(|progress| progress.condition.as_ref());
            condition
                .map_or_else(|| known.contains(node), |condition| !takes_copies(&self.group.config, condition, led_for))
        };
        let full_nodes = rows.iter().filter(|row| row.role == NodeRole::Full).map(|row| row.id);
        let nodes: Vec<NodeId> = full_nodes.filter(is_unwritable).collect();
        if nodes == known || self.group.state.read(level)? < UNWRITABLE {
            return Ok(());
        }
        let deadline = Instant::now() + Duration::from_millis(self.group.config.down_after_ms);
        if let Err(error) = self.proposer.propose(Command::SetUnwritable { nodes }, deadline).await {
            // The next tick tries again.
            tracing::warn!(%error, "cannot commit which nodes can store");
        }
        Ok(())
    }

    /// Refreshes the gauges. This is a task of its own, because the others may wait for a majority.
    pub(crate) async fn refresh_gauges(self: Arc<Self>) {
        let mut ticks = ticks(self.group.config.housekeeping_interval_ms);
        let mut exposed = BTreeSet::new();
        loop {
            ticks.tick().await;
            let status = self.status();
            metrics::record(&status, self.group.log.bytes(), self.transfers.count());
            match self.group.state.read(|view| Ok::<_, ViewError>((query::nodes(view)?, maintenance(view)?))) {
                Ok((rows, maintenance)) => {
                    let current = maintenance.filter(|row| row.ends_ms > status.time.at_ms);
                    metrics::nodes(&rows, current.map(|row| row.node), &status, &mut exposed);
                }
                Err(error) => tracing::error!(%error, "cannot read the nodes from the state"),
            }
        }
    }

    /// Commits the time, finishes upgrades and compacts the log.
    pub(crate) async fn run_housekeeping(self: Arc<Self>) {
        let mut ticks = ticks(self.group.config.housekeeping_interval_ms);
        let mut history = SnapshotHistory::of(&self.status());
        loop {
            ticks.tick().await;
            self.group.log.record_gauges();
            self.group.state.record_gauges();
            if self.status().is_leader() {
                self.commit_time().await;
                self.commit_time_lead().await;
            }
            self.finish_upgrade().await;
            self.compact(&mut history).await;
            self.compact_deletions().await;
        }
    }

    async fn compact_deletions(&self) {
        let state = Arc::clone(&self.group.state);
        if let Err(error) = blocking(move || state.compact_deletions().map_err(std::io::Error::other)).await {
            tracing::warn!(%error, "cannot remove deleted rows from the state; retrying");
        }
    }

    /// Commits the time if no write has done so for long, because deadlines in the state must not wait for a write.
    async fn commit_time(&self) {
        let stamped = self.group.notifier.clock_ms.load(Ordering::Relaxed);
        if self.group.time().at_ms.saturating_sub(stamped) < self.group.config.stamp_interval_ms {
            return;
        }
        // No start has this incarnation, so the command changes only the clock. Every version knows it.
        let (node, incarnation, state) = (self.group.node, u64::MAX, NodeState::Up);
        let command = Command::SetNodeState { node, incarnation, state };
        let deadline = Instant::now() + Duration::from_millis(self.group.config.forwarded_timeout_ms);
        if let Err(error) = self.proposer.propose(command, deadline).await {
            tracing::debug!(%error, "cannot commit the cluster time");
        }
    }

    async fn commit_time_lead(&self) {
        let time = self.group.time();
        let read = |view: &dyn View| Ok((level(view)?, query::time_lead(view)?, downtime_wait(view, time.at_ms)?));
        let Ok::<_, ViewError>((DOWNTIME.., recorded, wait)) = self.group.state.read(read) else { return };
        let lead = current_lead(time, recorded, wait.map(|wait| wait.since_ms));
        if lead == recorded {
            return;
        }

        let deadline = Instant::now() + Duration::from_millis(self.group.config.forwarded_timeout_ms);
        if let Err(error) = self.proposer.propose(Command::SetTimeLead(lead), deadline).await {
            tracing::debug!(%error, "cannot commit the lead of the cluster time");
        }
    }

    async fn finish_upgrade(&self) {
        if let Err(error) = self.upgrader().finish_when_stable(&self.versions).await {
            // The next tick tries again.
            tracing::debug!(%error, "cannot finish the upgrade yet");
        }
    }

    /// See [`crate::Consensus::finish_upgrade`].
    pub(crate) fn upgrader(&self) -> Upgrader<'_> {
        Upgrader { group: &self.group, reports: &self.reports, proposer: &self.proposer, version: &self.version }
    }

    /// See [`crate::Consensus::upgrade_due_in`].
    pub(crate) fn upgrade_due_in(&self) -> Option<Duration> {
        let stable_for = self.versions.stable_for(Instant::now())?;
        Some(Duration::from_millis(self.group.config.upgrade_after_ms).saturating_sub(stable_for))
    }

    async fn compact(&self, history: &mut SnapshotHistory) {
        let (status, appended, transferring) =
            (self.status(), self.group.log.appended_bytes(), self.transfers.count() > 0);
        let step = history.step(self.group.config.snapshot_log_bytes, &status, appended, transferring);
        let done = match step {
            CompactionStep::Nothing => return,
            CompactionStep::Snapshot => self.group.raft.trigger().snapshot().await,
            CompactionStep::Purge { upto } => self.group.raft.trigger().purge_log(upto).await,
        };
        if let Err(error) = done {
            tracing::warn!(%error, ?step, "the log was not compacted");
        }
    }

    /// See [`crate::Consensus::status`].
    pub(crate) fn status(&self) -> ConsensusStatus {
        let raft = self.group.raft_status();
        // Clone the metrics: a second borrow while this one is held can wait for a writer that waits for this one.
        let metrics = self.group.raft.metrics().borrow_watched().clone();
        let membership = metrics.membership_config.membership();
        let voters: Vec<NodeId> = membership.voter_ids().map(NodeId).collect();
        let learners: Vec<NodeId> = membership.non_write_voter_ids().map(NodeId).collect();
        let offsets = self.group.clock.offsets(self.group.node);
        let members = self.members.current();
        let mut outdated_entries = self.members.outdated_entries();
        let nodes = members.iter().map(|member| {
            let clock_offset_ms = offsets.get(&member.node).copied();
            let outdated_entry = outdated_entries.remove(&member.node);
            (member.node, NodeProgress { clock_offset_ms, outdated_entry, ..self.progress(member, &raft) })
        });
        ConsensusStatus {
            node: self.group.node,
            cluster_id: self.cluster_id.clone(),
            epoch: self.epoch,
            term: raft.term,
            leader: raft.leader.filter(|leader| self.is_followed(*leader, &raft)),
            committed: raft.committed,
            applied: raft.applied,
            last_log: metrics.last_log_index.unwrap_or(0),
            snapshot: crate::encoding::types::index_of(metrics.snapshot),
            purged: crate::encoding::types::index_of(metrics.purged),
            voters,
            learners,
            nodes: nodes.collect::<BTreeMap<_, _>>(),
            unlisted: self.reports.unlisted(),
            time: self.group.time(),
            divergence: self.group.notifier.replicas.divergence(&self.pings.compared()),
        }
    }

    /// Whether a majority follows the leader that Raft reports. Raft reports a leader until it meets a newer one, which
    /// never happens without a majority.
    fn is_followed(&self, leader: NodeId, raft: &RaftStatus) -> bool {
        if leader == self.group.node {
            // `None` means that the election was only just won, with the votes of a majority.
            return raft.quorum.unwrap_or(true);
        }
        let lost_quorum = self.reports.last_reply(leader).is_some_and(|seen| seen.reply.quorum == Some(false));
        self.group.peers.health().answers(leader, self.group.config.answers_within()) && !lost_quorum
    }

    fn progress(&self, member: &Member, raft: &RaftStatus) -> NodeProgress {
        let (node, silent_after) = (member.node, self.group.config.silent_after());
        let lag = |applied| Some(raft.committed.saturating_sub(applied));
        let base =
            NodeProgress { name: member.name.clone(), address: member.address.clone(), ..NodeProgress::default() };
        if node == self.group.node {
            return NodeProgress {
                applied: Some(raft.applied),
                lag: lag(raft.applied),
                last_seen_ms: Some(0),
                round_trips: self.group.peers.health().round_trips(silent_after),
                answers: true,
                seen_at: Some(SystemTime::now()),
                condition: Some(self.reports.condition()),
                trust: self.reports.trust(),
                state_loads: self.reports.state_loads(),
                profile: self.group.config.profile.name().to_owned(),
                ..base
            };
        }
        let health = self.group.peers.health();
        let base = NodeProgress {
            answers: health.answers(node, self.group.config.answers_within()),
            seen_at: SystemTime::now().checked_sub(health.since_answer(node)),
            last_error: health.last_error(node).map(|error| reason(&error, &member.address)),
            ..base
        };
        let Some(LastPingReply { at, reply }) = self.reports.last_reply(node) else { return base };
        let (silence, applied) = (at.elapsed(), reply.applied);
        let condition = NodeCondition {
            ready: reply.ready,
            writable: reply.writable,
            disk_reserve_bytes: reply.disk_reserve_bytes,
            failures: reply.failures,
            certificates: reply.certificates,
            registry: reply.registry,
        };
        // These values are outdated once the node is silent.
        let (load, round_trips, leader, state_loads) = if silence <= silent_after {
            (reply.load, reply.round_trips, reply.leader, reply.state_loads)
        } else {
            Default::default()
        };
        NodeProgress {
            applied: Some(applied),
            lag: lag(applied),
            last_seen_ms: Some(millis(silence)),
            load,
            round_trips,
            leader,
            condition: Some(condition),
            trust: reply.trust,
            profile: reply.profile,
            state_loads,
            ..base
        }
    }
}

/// Next step to keep the log within its limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CompactionStep {
    Nothing,
    Snapshot,
    Purge { upto: u64 },
}

/// The last two snapshots, which determine how much of the log is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct SnapshotHistory {
    newest: u64,
    /// Index of the previous snapshot. After a start this is the purged index, which comes from an earlier snapshot.
    before: u64,
    /// [`RaftLog::appended_bytes`] when the newest snapshot was requested.
    mark: u64,
}

impl SnapshotHistory {
    fn of(status: &ConsensusStatus) -> Self {
        Self { newest: status.snapshot, before: status.purged, mark: 0 }
    }

    /// Requests a snapshot after each `limit` bytes of log, and purges the log up to the previous snapshot. So one to
    /// two times the limit remains for nodes that were away. Nothing is purged while a snapshot is sent, because its
    /// receiver needs the entries that follow it.
    fn step(&mut self, limit: u64, status: &ConsensusStatus, appended: u64, transferring: bool) -> CompactionStep {
        if status.snapshot > self.newest {
            (self.before, self.newest) = (self.newest, status.snapshot);
        }
        if self.before > status.purged && !transferring {
            return CompactionStep::Purge { upto: self.before };
        }
        if appended.saturating_sub(self.mark) < limit || status.applied <= status.snapshot {
            return CompactionStep::Nothing;
        }
        self.mark = appended;
        CompactionStep::Snapshot
    }
}

#[cfg(test)]
mod tests {
    use super::{BTreeMap, CompactionStep, ConsensusStatus, NodeId, SnapshotHistory};

    const LIMIT: u64 = 1_000;

    fn check(name: &str, history: (u64, u64, u64), state: (u64, u64, u64), appended: u64, expected: CompactionStep) {
        let ((newest, before, mark), (applied, snapshot, purged)) = (history, state);
        let status = ConsensusStatus { applied, snapshot, purged, ..status() };
        for transferring in [false, true] {
            let mut history = SnapshotHistory { newest, before, mark };
            let expected = match expected {
                CompactionStep::Purge { .. } if transferring => CompactionStep::Nothing,
                other => other,
            };
            assert_eq!(history.step(LIMIT, &status, appended, transferring), expected, "{name}, {transferring}");
        }
    }

    #[test]
    fn snapshots_depend_on_log_size_and_purges_on_the_previous_snapshot() {
        check("small", (0, 0, 0), (50, 0, 0), 999, CompactionStep::Nothing);
        check("grown", (0, 0, 0), (50, 0, 0), 1_000, CompactionStep::Snapshot);
        check("nothing is purged after the first snapshot", (0, 0, 1_000), (60, 50, 0), 1_500, CompactionStep::Nothing);
        check("grown again", (50, 0, 1_000), (90, 50, 0), 2_000, CompactionStep::Snapshot);
        check(
            "after the second snapshot, the log is purged up to the first",
            (50, 0, 2_000),
            (95, 90, 0),
            2_100,
            CompactionStep::Purge { upto: 50 },
        );
        check("once", (90, 50, 2_000), (95, 90, 50), 2_100, CompactionStep::Nothing);
        check("nothing new since the snapshot", (50, 0, 1_000), (50, 50, 0), 5_000, CompactionStep::Nothing);
        check("a snapshot from the leader", (50, 40, 1_000), (200, 200, 200), 1_100, CompactionStep::Nothing);
    }

    #[test]
    fn a_due_snapshot_is_requested_once() {
        let status = ConsensusStatus { applied: 50, ..status() };
        let mut history = SnapshotHistory::of(&status);
        assert_eq!(history.step(LIMIT, &status, 1_000, false), CompactionStep::Snapshot);
        assert_eq!(history.step(LIMIT, &status, 1_100, false), CompactionStep::Nothing);
        assert_eq!(
            history.step(LIMIT, &status, 2_100, false),
            CompactionStep::Snapshot,
            "a failed snapshot must be repeated"
        );
    }

    fn status() -> ConsensusStatus {
        ConsensusStatus {
            node: NodeId(1),
            cluster_id: "c".into(),
            epoch: 0,
            term: 1,
            leader: None,
            committed: 0,
            applied: 0,
            last_log: 0,
            snapshot: 0,
            purged: 0,
            voters: vec![],
            learners: vec![],
            nodes: BTreeMap::new(),
            unlisted: Vec::new(),
            time: crate::clock::ClusterTime::default(),
            divergence: None,
        }
    }
}
