//! State that the modules of this crate share: Raft, the applied state and the peers, with common queries.

use crate::clock::{ClusterClock, ClusterTime, counted_clocks};
use crate::config::ConsensusConfig;
use crate::encoding::types::{ApplyReply, EncodedProposal, RaftTypes, index_of};
use crate::quorum::early_commit::{SharedEntry, SyncedLog, is_distant};
use crate::quorum::read_vote::to_read_vote;
use crate::quorum::sole_replica::SoleReplica;
use crate::reports::ping_reports::{PingReports, STALLED};
use crate::storage::state_machine::{ApplyNotifier, StateMachine};
use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::metrics::{RaftMetrics, RaftServerMetrics};
use portolan_meta::command::Proposal;
use portolan_meta::id::NodeId;
use portolan_meta::outcome::Outcome;
use portolan_meta::{codec, level};
use portolan_peer::{LogPosition, PeerClock, Peers, ReadVote};
use portolan_sabotage::Sabotage;
use portolan_store::{RaftLog, StateDatabase};
use portolan_trace::TraceContext;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{Instrument, debug_span};

/// Longest wait for the clocks of a majority before the first time stamp of a new cluster. Nodes of the first release
/// do not report their clocks.
const FIRST_STAMP_WITHIN: Duration = Duration::from_secs(5);

pub(crate) type Raft = openraft::Raft<RaftTypes, StateMachine>;

pub(crate) struct RaftGroup {
    pub(crate) node: NodeId,
    pub(crate) config: ConsensusConfig,
    pub(crate) raft: Raft,
    pub(crate) log: Arc<RaftLog>,
    pub(crate) state: Arc<StateDatabase>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) reports: Arc<PingReports>,
    /// See [`crate::Consensus::set_short_of_space`].
    pub(crate) is_short_of_space: AtomicBool,
    pub(crate) notifier: ApplyNotifier,
    pub(crate) sole_replica: SoleReplica,
    pub(crate) synced: SyncedLog,
    /// On a follower, the newest entry that the leader has fsynced too, as far as it has announced that.
    pub(crate) shared_entry: watch::Sender<Option<SharedEntry>>,
    /// On a voter, the newest entry that it has committed early. On another node, the newest that a voter has passed on.
    pub(crate) early_entry: watch::Sender<Option<SharedEntry>>,
    pub(crate) clock: ClusterClock,
    /// Calls that continue after their result has become useless.
    pub(crate) calls: TaskTracker,
    pub(crate) stopping: CancellationToken,
}

/// Result of an attempt to commit a proposal.
pub(crate) enum ProposalResult {
    Applied {
        index: u64,
        outcome: Outcome,
    },
    /// The proposal was not accepted, and will not be committed.
    NotAccepted {
        /// The leader, if the node that refused the proposal knows it.
        leader: Option<NodeId>,
    },
    /// The proposal may have been committed, or may still be.
    Unknown,
    Stopped,
}

/// Raft state of this node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RaftStatus {
    pub(crate) term: u64,
    pub(crate) leader: Option<NodeId>,
    pub(crate) committed: u64,
    pub(crate) applied: u64,
    /// Whether a majority of the voters has answered this leader within its lease. `None` if this node does not lead or
    /// was elected only just now.
    pub(crate) quorum: Option<bool>,
}

impl RaftStatus {
    /// Committed entries that this node has not applied.
    pub(crate) fn lag(&self) -> u64 {
        self.committed.saturating_sub(self.applied)
    }
}

impl RaftGroup {
    pub(crate) fn raft_status(&self) -> RaftStatus {
        let applied = *self.notifier.applied.borrow();
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        // The metrics may lag behind the newest apply.
        let committed = index_of(metrics.cluster_committed).max(index_of(metrics.local_committed)).max(applied);
        let leader = metrics.current_leader.map(NodeId);
        let quorum = if leader == Some(self.node) { self.quorum(&metrics) } else { None };
        RaftStatus { term: metrics.current_term, leader, committed, applied, quorum }
    }

    /// Checks the time of the last answers, because openraft's leader keeps its role when it loses its majority. The
    /// limit is one heartbeat longer than the lease, so that a single late answer does not count as a loss.
    fn quorum(&self, metrics: &RaftMetrics<RaftTypes>) -> Option<bool> {
        if metrics.membership_config.membership().voter_ids().eq([self.node.0]) {
            return Some(true);
        }
        let timing = self.config.profile.timing();
        let acked = metrics.last_quorum_acked.as_ref()?;
        Some(acked.elapsed() <= timing.election_max + timing.heartbeat)
    }

    pub(crate) fn leader(&self) -> Option<NodeId> {
        self.raft.server_metrics().borrow_watched().current_leader.map(NodeId)
    }

    /// Whether all members know the calls of [`level::GEO_READS`].
    pub(crate) fn has_geo_reads(&self) -> bool {
        level::level(&self.state.latest()).is_ok_and(|level| level >= level::GEO_READS)
    }

    /// See [`crate::Consensus::is_stalled`].
    pub(crate) fn is_stalled(&self) -> bool {
        self.log.is_stalled() || self.state.is_stalled()
    }

    /// Whether a node can rely on writing its metadata. Another node counts as writable until a ping says otherwise.
    pub(crate) fn can_write(&self, node: NodeId) -> bool {
        if node == self.node {
            return !self.is_short_of_space.load(Ordering::Relaxed) && !self.is_stalled();
        }
        self.reports.last_reply(node).is_none_or(|seen| !seen.reply.failures.contains_key(STALLED))
    }

    pub(crate) fn leads(&self) -> bool {
        self.leader() == Some(self.node)
    }

    /// Returns the newest vote of this node, or `None` if Raft does not answer in time. The metrics may have an older
    /// one.
    pub(crate) async fn newest_vote(&self, within: Duration) -> Option<ReadVote> {
        let vote = self.raft.with_raft_state(|state| to_read_vote(state.vote_ref()));
        timeout(within, vote).await.ok()?.ok()
    }

    /// Whether this node may become the leader.
    pub(crate) fn has_vote(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.membership().voter_ids().any(|id| id == self.node.0)
    }

    /// Waits for a leader. Returns `None` if there is none before the deadline, or if Raft stopped.
    pub(crate) async fn wait_leader(&self, deadline: Instant) -> Option<NodeId> {
        let known = self.until(|metrics| metrics.current_leader.map(NodeId));
        timeout_at(deadline, known).await.ok().flatten()
    }

    /// Waits until this node no longer regards `leader` as the leader.
    pub(crate) async fn wait_leader_gone(&self, leader: NodeId) {
        self.wait_leader_change(Some(leader)).await;
    }

    /// Waits until this node knows another leader than `leader`, or none instead of it.
    pub(crate) async fn wait_leader_change(&self, leader: Option<NodeId>) {
        self.until(|metrics| (metrics.current_leader.map(NodeId) != leader).then_some(())).await;
    }

    /// Waits until this node regards `leader` as the leader, or until the deadline.
    pub(crate) async fn wait_led_by(&self, leader: NodeId, deadline: Instant) {
        // openraft publishes the leader in two metrics, which do not change at the same time.
        let mut metrics = self.raft.metrics();
        let led = async {
            self.until(|metrics| (metrics.current_leader == Some(leader.0)).then_some(())).await;
            loop {
                let known = metrics.borrow_watched().current_leader;
                if known == Some(leader.0) || metrics.changed().await.is_err() {
                    return;
                }
            }
        };
        // A timeout is harmless: this node only learns about the leader later.
        let _ = timeout_at(deadline, led).await;
    }

    /// Waits for a leader of a later term. Returns `None` if there is none before the deadline, or if Raft stopped.
    pub(crate) async fn wait_leader_after(&self, term: u64, deadline: Instant) -> Option<NodeId> {
        let later =
            self.until(|metrics| metrics.current_leader.filter(|_| metrics.vote.leader_id.term > term).map(NodeId));
        timeout_at(deadline, later).await.ok().flatten()
    }

    /// Waits until Raft has stopped, and returns the reason.
    pub(crate) async fn wait_stopped(&self) -> String {
        // The metrics with the reason change with every message, and would wake the thread of the caller each time.
        self.until(|_| None::<()>).await;
        let state = self.raft.metrics().borrow_watched().running_state.clone();
        state.err().map_or_else(|| "its task has ended".to_owned(), |error| error.to_string())
    }

    /// Ends all tasks and waits of this node once Raft has failed. Its metrics keep naming the last leader, so reads would
    /// otherwise retry until their deadlines, and delay the exit of the node.
    pub(crate) async fn stop_with_raft(self: Arc<Self>) {
        self.wait_stopped().await;
        self.stopping.cancel();
    }

    /// Waits until `pick` finds a value in the metrics. Returns `None` if Raft stopped.
    async fn until<T>(&self, mut pick: impl FnMut(&RaftServerMetrics<RaftTypes>) -> Option<T>) -> Option<T> {
        let mut metrics = self.raft.server_metrics();
        loop {
            if let Some(picked) = pick(&metrics.borrow_watched()) {
                return Some(picked);
            }
            if metrics.changed().await.is_err() {
                return None;
            }
        }
    }

    /// Waits until this node has applied an index. Returns false if it has not before the deadline, or if it stops.
    pub(crate) async fn wait_applied(&self, index: u64, deadline: Instant) -> bool {
        let mut applied = self.notifier.applied.subscribe();
        let waited = timeout_at(deadline, applied.wait_for(|applied| *applied >= index));
        tokio::select! {
            biased;
            result = waited.instrument(debug_span!("wait_applied", index)) => matches!(result, Ok(Ok(_))),
            () = self.stopping.cancelled() => false,
        }
    }

    /// Adds the time stamp to a proposal, and writes it through Raft if this node leads.
    pub(crate) async fn write(&self, proposal: &mut Proposal, deadline: Instant) -> ProposalResult {
        if self.state_ms() == 0 {
            self.clock.wait_for_majority(FIRST_STAMP_WITHIN).await;
        }
        proposal.at_ms = self.time().at_ms;
        let request =
            EncodedProposal { bytes: codec::encode_proposal(proposal).into(), trace: TraceContext::current() };
        match timeout_at(deadline, self.raft.client_write(request)).await {
            Err(_) => ProposalResult::Unknown,
            Ok(Ok(response)) => match response.data {
                ApplyReply(Some(outcome)) => ProposalResult::Applied { index: response.log_id.index, outcome },
                ApplyReply(None) => ProposalResult::Unknown,
            },
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward)))) => {
                ProposalResult::NotAccepted { leader: forward.leader_id.map(NodeId) }
            }
            Ok(Err(RaftError::APIError(error))) => {
                tracing::debug!(%error, "Raft discarded the log entry of a proposal");
                ProposalResult::Unknown
            }
            Ok(Err(RaftError::Fatal(_))) => ProposalResult::Stopped,
        }
    }

    /// Runs a call as a task, which continues if this future is dropped. Returns `None` if this node stops.
    pub(crate) async fn complete<T: Send + 'static>(
        &self,
        call: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let stopping = self.stopping.clone();
        let task = async move { stopping.run_until_cancelled(call).await };
        self.calls.spawn(task.in_current_span()).await.ok().flatten()
    }

    /// Whether this node may apply an entry before that node, its leader.
    pub(crate) fn is_distant(&self, leader: NodeId) -> bool {
        is_distant(&self.peers, leader, self.config.early_commit_rtt())
    }

    /// On a follower, commits the entries that it shares with the leader, if the two nodes are a majority.
    pub(crate) async fn commit_early(self: Arc<Self>) {
        let node = self.node;
        let mut entries = self.shared_entry.subscribe();
        while entries.changed().await.is_ok() {
            let Some(shared) = *entries.borrow_and_update() else { continue };
            let applied = *self.notifier.applied.borrow();
            if shared.entry.index <= applied {
                continue;
            }
            let check = self.raft.with_raft_state(move |state| {
                let voters = state.membership_state.effective().get_joint_config();
                shared.is_committed(node, state.vote_ref(), voters)
            });
            if !check.await.is_ok_and(|is_committed| is_committed) {
                continue;
            }
            self.early_entry.send_replace(Some(shared));
            if let Err(error) = self.raft.append_entries(shared.commit_request()).await {
                // This fails only if Raft stopped, which `Consensus::failed` reports.
                tracing::debug!(%error, "cannot commit an entry that the leader has fsynced");
            }
        }
    }

    /// Returns this node's estimate of the cluster time, which is never before an applied time stamp.
    pub(crate) fn time(&self) -> ClusterTime {
        self.clock.time(self.state_ms())
    }

    /// See [`crate::Consensus::expiry_time_ms`].
    pub(crate) fn expiry_time_ms(&self) -> u64 {
        self.clock.expiry_time_ms(self.state_ms())
    }

    /// Updates the number of clocks of which a majority has to agree.
    pub(crate) fn count_clocks(&self, members: usize) {
        self.clock.set_members(counted_clocks(&self.state, self.node, members));
    }

    /// Returns the clocks that this node reports to its peers.
    pub(crate) fn peer_clock(&self) -> PeerClock {
        self.clock.peer_clock(self.state_ms())
    }

    /// Newest applied time stamp; 0 before the first.
    fn state_ms(&self) -> u64 {
        self.notifier.clock_ms.load(Ordering::Relaxed)
    }

    /// Returns what is durable on this node's disk: the newest committed entry that it wrote, and the newest term that
    /// it voted in or followed.
    pub(crate) fn durable_position(&self) -> LogPosition {
        let flushed = self.raft.watch_log_progress().get().and_then(|flushed| flushed.last_log_id);
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        // Sabotaged: without fsync, no entry may be reported as durable.
        let flushed = flushed.filter(|_| !portolan_sabotage::is(Sabotage::SkipFsync));
        let index = index_of(flushed).min(index_of(metrics.local_committed));
        LogPosition { index, term: metrics.vote.leader_id.term }
    }

    /// On the leader, records how much of the committed log each follower has acknowledged. A push relies on these
    /// acknowledgements from its `201` on, so they are recorded immediately, not with the next ping. Also records the
    /// voters, for the announcements to the followers.
    pub(crate) async fn record_acknowledgements(self: Arc<Self>) {
        let mut metrics = self.raft.metrics();
        loop {
            let (replication, committed) = {
                let metrics = metrics.borrow_watched();
                self.synced.set_voters(metrics.membership_config.membership().get_joint_config());
                (metrics.replication.clone(), index_of(metrics.local_committed))
            };
            for (node, matched) in replication.into_iter().flatten() {
                if node != self.node.0 && matched.is_some() && !portolan_sabotage::is(Sabotage::SkipFsync) {
                    // Followers report their terms themselves, in pings.
                    let position = LogPosition { index: index_of(matched).min(committed), term: 0 };
                    self.peers.acknowledged(NodeId(node), position);
                }
            }
            if metrics.changed().await.is_err() {
                return;
            }
        }
    }
}
