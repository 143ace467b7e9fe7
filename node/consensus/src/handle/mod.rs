//! [`Consensus`], the handle through which other crates use Raft.
//!
//! - `settings`: configures openraft.
//! - `server`: handles the calls of other nodes.
//! - `state_hash`, `trial`: hash the state, and apply commands for a dry run.

mod handlers;
mod health;
mod server;
mod settings;
pub(crate) mod state_hash;
pub(crate) mod trial;

use crate::background::eraser::ErasedRows;
use crate::background::membership::MembershipController;
use crate::background::passed_commit;
use crate::background::pings::PeerPings;
use crate::background::upgrade::{IncompatibleNode, StableVersions, UpgradeError, UpgradeResult};
use crate::background::workers::ConsensusWorkers;
use crate::clock::{ClusterClock, ClusterTime, counted_clocks};
use crate::config::ConsensusConfig;
use crate::error::{ConsensusError, LeadershipTransferError, ProposeError, ReadBarrierError, StateHashError};
use crate::group::{Raft, RaftGroup};
use crate::leadership::failover;
use crate::leadership::leadership_transfer::{self, LeadershipTransfer};
use crate::members::member_list::MemberList;
use crate::members::voters::VoterPlan;
use crate::members::{self, LocalNode, StaticMember};
use crate::metrics;
use crate::preload::state_source::StateSource;
use crate::quorum::early_commit::SyncedLog;
use crate::quorum::sole_replica::SoleReplica;
use crate::recovery::export;
use crate::recovery::survey::{self, LogEnd};
use crate::reports::ping_reports::{NodeCondition, PingReports};
use crate::reports::status::ConsensusStatus;
use crate::requests::propose::Proposer;
use crate::requests::read_index::{self, ReadBarrier};
use crate::storage::change::AppliedChange;
use crate::storage::log_store::LogStore;
use crate::storage::snapshot::SnapshotTransfers;
use crate::storage::state_machine::{ApplyNotifier, BatchLimits, StateMachine};
use crate::storage::state_view::{Freshness, StateView};
use crate::storage::traces::EntryTraces;
use crate::transport::network::RaftTransport;
use crate::transport::unreachable_followers::UnreachableFollowers;
use futures::FutureExt;
use futures::future::BoxFuture;
use openraft::EmptyNode;
use openraft::errors::{InitializeError, RaftError};
use portolan_meta::automatic::AutomaticChange;
use portolan_meta::codec;
use portolan_meta::command::{Command, NodeBoot};
use portolan_meta::family::Family;
use portolan_meta::id::{NodeId, RepoId};
use portolan_meta::key;
use portolan_meta::outcome::Outcome;
use portolan_meta::row::{DedupeRow, NodeRole};
use portolan_meta_archive::ArchiveFrame;
use portolan_peer::{NodeLoad, PeerTrust, Peers, PingCall};
use portolan_store::{RaftLog, StateDatabase};
use portolan_workers::WorkerSet;
use server::ConsensusHandler;
use settings::{failure_detector_config, raft_settings};
use state_hash::{StateHash, StateHasher};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{broadcast, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{Instrument, debug_span};

/// Earlier starts that are committed with this one, for nodes that received messages from none of them.
const MAX_EARLIER_STARTS: usize = 64;

/// This node's part of the Raft group.
pub struct Consensus {
    local: LocalNode,
    members: Vec<StaticMember>,
    group: Arc<RaftGroup>,
    proposer: Arc<Proposer>,
    barrier: ReadBarrier,
    server: Arc<ConsensusHandler>,
    workers: Arc<ConsensusWorkers>,
    controller: Arc<MembershipController>,
    source: Arc<StateSource>,
    hasher: StateHasher,
    /// The background work.
    pub tasks: WorkerSet,
}

impl Consensus {
    /// Starts Raft on an opened log and state, and passes the member list to `peers`. The node takes part in the group
    /// as soon as the peer server has [`Self::raft_handler`] and [`Self::cluster_handler`].
    ///
    /// # Errors
    /// The member list or the settings are invalid, or the store failed.
    pub async fn start(
        config: ConsensusConfig,
        local: LocalNode,
        members: Vec<StaticMember>,
        log: Arc<RaftLog>,
        state: Arc<StateDatabase>,
        peers: Arc<Peers>,
    ) -> Result<Arc<Self>, ConsensusError> {
        members::check(&members, local.id).map_err(ConsensusError::Members)?;
        metrics::describe(config.snapshot_log_bytes);
        let settings = Arc::new(raft_settings(&config, &local.cluster_id)?);
        peers.health().configure(failure_detector_config(&config));
        if let Some(own) = members.iter().find(|member| member.id == local.id) {
            peers.introduce(PingCall { name: own.name.clone(), address: own.peer.clone() });
        }
        let list = MemberList::new(local.id, &members);
        state
            .read(|view| list.refresh(view, |_| false))
            .map_err(|error| ConsensusError::Store(std::io::Error::other(error)))?;
        peers.set_members(list.others());
        let clocks = counted_clocks(&state, local.id, list.current().len());
        let transfers = SnapshotTransfers::default();
        let notifier = ApplyNotifier::new((local.id, local.incarnation), config.change_backlog);
        let limits = BatchLimits { entries: config.apply_batch_entries, bytes: config.apply_batch_bytes };
        let traces = Arc::new(EntryTraces::new(config.traced_entries));
        let machine = StateMachine::open(Arc::clone(&state), notifier.clone(), limits, Arc::clone(&traces))?;
        let unreachable = UnreachableFollowers::default();
        let sole_replica = SoleReplica::default();
        let synced = SyncedLog::default();
        let network = RaftTransport::new(
            Arc::clone(&peers),
            transfers.clone(),
            Arc::clone(&traces),
            unreachable.clone(),
            sole_replica.clone(),
            synced.clone(),
            &config,
        );
        let log_store = LogStore::new(Arc::clone(&log), config.append_max_bytes, traces, synced.clone());
        let raft = start_raft(local.id, settings, network, log_store, machine).await?;
        let group = Arc::new(RaftGroup {
            node: local.id,
            clock: ClusterClock::new(clocks, &state),
            config,
            raft,
            log,
            state,
            peers,
            reports: Arc::new(PingReports::new()),
            is_short_of_space: AtomicBool::new(false),
            notifier,
            sole_replica,
            synced,
            shared_entry: watch::Sender::default(),
            early_entry: watch::Sender::default(),
            calls: TaskTracker::new(),
            stopping: CancellationToken::new(),
        });
        Ok(Self::assemble(local, members, Arc::new(list), group, (transfers, unreachable)))
    }

    fn assemble(
        local: LocalNode,
        members: Vec<StaticMember>,
        list: Arc<MemberList>,
        group: Arc<RaftGroup>,
        (transfers, unreachable): (SnapshotTransfers, UnreachableFollowers),
    ) -> Arc<Self> {
        let proposer = Arc::new(Proposer::new(Arc::clone(&group), local.incarnation));
        let reports = Arc::clone(&group.reports);
        let server = ConsensusHandler::new(
            Arc::clone(&group),
            Arc::clone(&reports),
            unreachable,
            local.version.clone(),
            Arc::clone(&list),
        );
        let source =
            StateSource::new(Arc::clone(&group), Arc::clone(&group.log), Arc::clone(&reports), transfers.clone());
        let workers = Arc::new(ConsensusWorkers {
            group: Arc::clone(&group),
            proposer: Arc::clone(&proposer),
            reports: Arc::clone(&reports),
            pings: PeerPings::new(&group, &list, &reports),
            members: list,
            transfers,
            cluster_id: local.cluster_id.clone(),
            epoch: local.epoch,
            version: local.version.clone(),
            versions: StableVersions::default(),
        });
        let controller = Arc::new(MembershipController::new(Arc::clone(&group), Arc::clone(&proposer), &members));
        let (barrier, waiting) = ReadBarrier::new(group.config.max_waiting_reads.get());
        let read_group = Arc::clone(&group);
        let rounds = group.config.max_read_rounds;
        let reads =
            read_index::serve(waiting, rounds, move |deadline| read_index::ask(Arc::clone(&read_group), deadline));
        let tasks = WorkerSet::new(&group.stopping);
        let spawn = |name, worker: BoxFuture<'static, ()>| {
            tasks.spawn(name, group.stopping.clone().run_until_cancelled_owned(worker).map(drop));
        };
        spawn("read_index", reads.boxed());
        spawn("raft_stop", Arc::clone(&group).stop_with_raft().boxed());
        spawn("pings", Arc::clone(&workers.pings).run().boxed());
        spawn("failover", failover::run(Arc::clone(&group)).boxed());
        spawn("passed_commits", passed_commit::run(Arc::clone(&group), Arc::clone(&workers.members)).boxed());
        spawn("peer_list", Arc::clone(&workers).follow_members().boxed());
        spawn("membership", Arc::clone(&controller).run().boxed());
        spawn("node_states", Arc::clone(&workers).update_node_states().boxed());
        spawn("raft_housekeeping", Arc::clone(&workers).run_housekeeping().boxed());
        spawn("raft_gauges", Arc::clone(&workers).refresh_gauges().boxed());
        spawn("acknowledgements", Arc::clone(&group).record_acknowledgements().boxed());
        spawn("early_commits", Arc::clone(&group).commit_early().boxed());
        spawn("checkpoints", Arc::clone(&source).remove_unused_checkpoints().boxed());
        spawn("metadata_eraser", Arc::clone(source.eraser()).run().boxed());
        let hasher = StateHasher::default();
        Arc::new(Self { local, members, group, proposer, barrier, server, workers, controller, source, hasher, tasks })
    }

    /// Creates a new group from the listed voters; does nothing if this node already has a log. Only the first listed
    /// member may call this, and only if no listed peer knows a cluster.
    ///
    /// # Errors
    /// Raft stopped, or this node is not a voter.
    pub async fn initialize_if_first(&self) -> Result<(), ConsensusError> {
        let voters = self.members.iter().filter(|member| member.voter);
        let voters: BTreeMap<u64, EmptyNode> = voters.map(|member| (member.id.0, EmptyNode {})).collect();
        match self.group.raft.initialize(voters).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(RaftError::APIError(error)) => Err(ConsensusError::Settings(error.to_string())),
            Err(RaftError::Fatal(error)) => Err(raft_error(error)),
        }
    }

    /// Returns the commands that register this start, to be proposed in this order before any others: the cluster's id,
    /// which only a new cluster lacks, and the start of this node.
    #[must_use]
    pub fn boot_commands(&self, founding_level: u32) -> [Command; 2] {
        let LocalNode { cluster_id, epoch, .. } = &self.local;
        let init = Command::InitCluster { cluster_id: cluster_id.clone(), epoch: *epoch, level: founding_level };
        let member = self.own_member();
        let boot = NodeBoot {
            id: member.id,
            name: member.name.clone(),
            region: member.region.clone(),
            zone: member.zone.clone(),
            role: member.role,
            peer: member.peer.clone(),
            storage_uuid: self.local.storage_uuid.clone(),
            incarnation: self.local.incarnation,
            version: self.local.version.clone(),
            start: self.local.start.clone(),
            starts_before: self.local.starts_before.iter().take(MAX_EARLIER_STARTS).cloned().collect(),
        };
        [init, Command::NodeBoot(boot)]
    }

    /// Proposes a command. Returns once this node has applied it, so that later local views include it.
    ///
    /// # Errors
    /// See [`ProposeError`]. Only [`ProposeError::NoLeader`] and [`ProposeError::TooLarge`] guarantee that the command
    /// was not applied.
    pub async fn propose(&self, command: Command, deadline: Instant) -> Result<Outcome, ProposeError> {
        self.proposer.propose(command, deadline).await
    }

    /// Returns the number of this start's next proposal; see [`Self::has_settled`].
    #[must_use]
    pub fn next_proposal(&self) -> u64 {
        self.proposer.next_sequence()
    }

    /// Whether the cluster will never apply a proposal of this start with a lower number that this node has not applied
    /// by now. Such a proposal had no outcome in time, and may still be on its way. The cluster refuses it once it has
    /// applied a later one. Returns false if the state cannot be read.
    #[must_use]
    pub fn has_settled(&self, number: u64) -> bool {
        let key = key::dedupe_window(self.group.node);
        let window = self.local().read(|view| codec::read::<DedupeRow>(view, Family::Dedupe, &key));
        let is_settled = |row: DedupeRow| row.incarnation == self.local.incarnation && row.settled_below >= number;
        window.is_ok_and(|window| window.is_some_and(is_settled))
    }

    /// Returns a view of the state. [`Freshness::Local`] never waits and never fails.
    ///
    /// # Errors
    /// See [`ReadBarrierError`].
    pub async fn view(&self, freshness: Freshness) -> Result<StateView, ReadBarrierError> {
        match freshness {
            Freshness::Local => Ok(self.local()),
            Freshness::Linearizable { deadline } => tokio::select! {
                biased;
                () = self.group.stopping.cancelled() => Err(ReadBarrierError::Stopped),
                view = self.linearizable_view(deadline).instrument(debug_span!("read_index")) => view,
            },
        }
    }

    async fn linearizable_view(&self, deadline: Instant) -> Result<StateView, ReadBarrierError> {
        let applied = *self.group.notifier.applied.borrow();
        if self.group.sole_replica.is_current(applied) {
            return Ok(self.local());
        }
        loop {
            let leader = self.group.leader();
            let index = self.barrier.pass(deadline).await?;
            tokio::select! {
                biased;
                is_applied = self.group.wait_applied(index, deadline) => {
                    return if is_applied { Ok(self.local()) } else { Err(ReadBarrierError::Unavailable) };
                }
                // The index may include entries that are lost with the leader, and never be reached.
                () = self.group.wait_leader_change(leader) => {}
            }
        }
    }

    /// Returns a view of the state that this node has applied, like `view(Freshness::Local)` without the `await`.
    #[must_use]
    pub fn local(&self) -> StateView {
        StateView::new(Arc::clone(&self.group.state))
    }

    /// Hashes the state that this node has applied. Nodes of the same version that have applied the same index have the
    /// same hash. Reads the whole state, so only one call runs at a time.
    ///
    /// # Errors
    /// See [`StateHashError`].
    pub async fn state_hash(&self) -> Result<StateHash, StateHashError> {
        self.hasher.hash(&self.group).await
    }

    /// Returns whether this node has no byte left of the manifests that were deleted in a repository up to a log index.
    /// Otherwise begins to remove them from the log, the tables and the snapshot; repeat the call then.
    #[must_use]
    pub fn erase_metadata(&self, repo: RepoId, index: u64) -> bool {
        self.source.eraser().erase(ErasedRows::Manifests(repo), index)
    }

    /// Like [`Self::erase_metadata`], for the replaced settings of identity providers.
    #[must_use]
    pub fn erase_providers(&self, index: u64) -> bool {
        self.source.eraser().erase(ErasedRows::Providers, index)
    }

    /// Subscribes to the changes that this node applies from now on. A receiver that lags behind has to rescan the
    /// state.
    #[must_use]
    pub fn changes(&self) -> broadcast::Receiver<AppliedChange> {
        self.group.notifier.changes.subscribe()
    }

    /// Subscribes to the changes that this node makes from now on without a request of a client, for the audit log.
    #[must_use]
    pub fn automatic_changes(&self) -> broadcast::Receiver<Arc<[AutomaticChange]>> {
        self.group.notifier.automatic.subscribe()
    }

    /// Subscribes to the newest index that this node has applied.
    #[must_use]
    pub fn applied(&self) -> watch::Receiver<u64> {
        self.group.notifier.applied.subscribe()
    }

    /// Rises whenever the applied state may have new rows about access, before [`Self::applied`] rises. So a cached
    /// decision is valid for one value. Read it before the view on which the decision depends.
    #[must_use]
    pub fn access_revision(&self) -> u64 {
        self.group.notifier.access.load(Ordering::Acquire)
    }

    /// Returns the status of the group, as this node sees it.
    #[must_use]
    pub fn status(&self) -> ConsensusStatus {
        self.workers.status()
    }

    /// Returns the ends of the logs of this node and of all members that answer within the time.
    ///
    /// # Errors
    /// The own log cannot be read.
    pub async fn log_ends(&self, within: Duration) -> io::Result<BTreeMap<NodeId, LogEnd>> {
        survey::log_ends(&self.group, &self.group.log, within).await
    }

    /// Sends a consistent snapshot of the state, until `send` returns `false`. Blocks, and delays the compaction of the
    /// state meanwhile.
    ///
    /// # Errors
    /// The state cannot be read.
    pub fn export_state(&self, send: impl FnMut(ArchiveFrame) -> bool) -> io::Result<()> {
        export::export_state(&self.group.state, send)
    }

    /// Sends the log entries after an index that this node has applied, until `send` returns `false`. Blocks.
    ///
    /// # Errors
    /// The log cannot be read, or no longer has the entries; see [`ConsensusStatus::purged`].
    pub fn export_log(&self, after: u64, send: impl FnMut(ArchiveFrame) -> bool) -> io::Result<()> {
        let applied = *self.group.notifier.applied.borrow();
        export::export_log(&self.group.log, (after, applied), send)
    }

    /// Sends the log entries that this node does not know to be committed, until `send` returns `false`. A recovery
    /// keeps them, although they were perhaps never acknowledged. Blocks.
    ///
    /// # Errors
    /// The log cannot be read.
    pub fn export_unconfirmed(&self, send: impl FnMut(ArchiveFrame) -> bool) -> io::Result<()> {
        let status = self.status();
        export::export_log(&self.group.log, (status.committed, status.last_log), send)
    }

    /// Returns the leader's latest plan for the voters; `None` on other nodes, and below level 2.
    #[must_use]
    pub fn voter_plan(&self) -> Option<VoterPlan> {
        self.controller.plan()
    }

    /// Returns the other members in the region of this node.
    #[must_use]
    pub fn neighbours(&self) -> Vec<NodeId> {
        self.workers.members.neighbours()
    }

    /// Waits until this node has applied an index. Returns false if it has not before the deadline.
    pub async fn wait_applied(&self, index: u64, deadline: Instant) -> bool {
        self.group.wait_applied(index, deadline).await
    }

    /// Returns the id of the cluster.
    #[must_use]
    pub fn cluster_id(&self) -> &str {
        &self.local.cluster_id
    }

    /// Returns this node's id.
    #[must_use]
    pub fn node(&self) -> NodeId {
        self.group.node
    }

    /// Returns the role of this node in its configuration. The state has an earlier one until it has the record of this
    /// start.
    #[must_use]
    pub fn role(&self) -> NodeRole {
        self.own_member().role
    }

    pub fn down_after(&self) -> Duration {
        Duration::from_millis(self.group.config.down_after_ms)
    }

    fn own_member(&self) -> &StaticMember {
        let own = self.members.iter().find(|member| member.id == self.local.id);
        own.expect("`start` checked that this node is listed")
    }

    /// Returns the incarnation of this node, which counts its starts.
    #[must_use]
    pub fn incarnation(&self) -> u64 {
        self.local.incarnation
    }

    /// Sets the condition that this node reports in pings. Until the first call it reports that it is ready and
    /// writable.
    pub fn set_condition(&self, condition: NodeCondition) {
        self.group.reports.set_condition(condition);
    }

    /// Sets the committed level up to which this node's data folder refuses older software. The node does not report
    /// higher levels as applied. Until the first call there is no limit.
    pub fn set_fenced_level(&self, level: u32) {
        self.group.reports.set_fenced_level(level);
    }

    /// Sets the load that this node reports in pings. It is stored here, so that an answer costs only a copy.
    pub fn set_load(&self, load: NodeLoad) {
        self.group.reports.set_load(load);
    }

    /// Sets the CAs of the certificates between nodes that this node reports in pings.
    pub fn set_trust(&self, trust: PeerTrust) {
        self.group.reports.set_trust(trust);
    }

    /// Returns this node's estimate of the cluster time, which is never before an applied time stamp. Compare times in
    /// the state with this one, never with the machine's clock.
    #[must_use]
    pub fn time(&self) -> ClusterTime {
        self.group.time()
    }

    /// The time by which secrets, roles and tokens end. Without a majority of the clocks, [`Self::time`] may lack a whole
    /// outage. The later clock of this machine counts then, so that what has ended stays ended.
    #[must_use]
    pub fn expiry_time_ms(&self) -> u64 {
        self.group.expiry_time_ms()
    }

    /// Returns the committed level, and the nodes that block the next one.
    ///
    /// # Errors
    /// The state cannot be read.
    pub fn upgrade(&self) -> Result<(u32, Vec<IncompatibleNode>), UpgradeError> {
        self.workers.upgrader().status()
    }

    /// Estimates the time until the cluster finishes an upgrade automatically, if no node blocks it. The leader
    /// decides. It may have measured for another time than this node. `None` while a node runs the previous version.
    #[must_use]
    pub fn upgrade_due_in(&self) -> Option<Duration> {
        self.workers.upgrade_due_in()
    }

    /// Returns the nodes that have not confirmed the committed level. The previous version must not be started on them.
    ///
    /// # Errors
    /// The state cannot be read.
    pub fn unconfirmed_nodes(&self) -> Result<Vec<NodeId>, UpgradeError> {
        Ok(self.workers.upgrader().unconfirmed()?.iter().map(|row| row.id).collect())
    }

    /// Finishes an upgrade: raises the committed level to the newest one, after which the previous version is refused.
    /// Works on any node. Returns once the nodes that answer have applied the level.
    ///
    /// # Errors
    /// See [`UpgradeError`].
    pub async fn finish_upgrade(&self, deadline: Instant) -> Result<UpgradeResult, UpgradeError> {
        self.workers.upgrader().finish(deadline).await
    }

    /// Transfers the leadership to the named voter, or else to the one that answers and is suited best. Works on any
    /// node. Returns once this node knows the new leader; succeeds without a change if the named node already leads.
    ///
    /// # Errors
    /// See [`LeadershipTransferError`].
    pub async fn transfer_leadership(
        &self,
        to: Option<NodeId>,
        deadline: Instant,
    ) -> Result<LeadershipTransfer, LeadershipTransferError> {
        tokio::select! {
            biased;
            () = self.group.stopping.cancelled() => Err(LeadershipTransferError::Stopped),
            done = leadership_transfer::transfer_leadership(&self.group, to, deadline) => done,
        }
    }

    /// Returns when Raft stops without a request, which only a failing store causes, or when a worker panics. The node
    /// must then be stopped; its log shows the cause.
    pub async fn failed(&self) -> ConsensusError {
        tokio::select! {
            reason = self.group.wait_stopped() => ConsensusError::Raft(reason),
            // Without pings or reads, the node would serve wrongly. A restart repairs that.
            (worker, reason) = self.tasks.failed() => ConsensusError::Raft(format!("worker {worker}: {reason}")),
        }
    }

    /// Stops all tasks and Raft, waits for them, and makes state and log durable. Waiting proposals and reads fail with
    /// `Stopped`. Further calls have no effect.
    pub async fn shutdown(&self) {
        self.tasks.shutdown().await;
        self.group.calls.close();
        self.group.calls.wait().await;
        if let Err(error) = self.group.raft.shutdown().await {
            tracing::error!(%error, "cannot shut down Raft");
        }
        let (state, log) = (Arc::clone(&self.group.state), Arc::clone(&self.group.log));
        let flushed = crate::storage::disk::blocking(move || {
            log.close();
            state.flush().map_err(std::io::Error::other)
        });
        if let Err(error) = flushed.await {
            tracing::error!(%error, "cannot flush the state; the next start restores it from the log");
        }
    }
}

/// Starts Raft. This is a plain function with a boxed future, because each crate that awaits an async function compiles
/// its body again. With openraft in it, that costs each of them a minute.
fn start_raft(
    node: NodeId,
    settings: Arc<openraft::Config>,
    network: RaftTransport,
    log: LogStore,
    machine: StateMachine,
) -> BoxFuture<'static, Result<Raft, ConsensusError>> {
    Box::pin(async move { Raft::new(node.0, settings, network, log, machine).await.map_err(raft_error) })
}

fn raft_error(error: impl std::fmt::Display) -> ConsensusError {
    ConsensusError::Raft(error.to_string())
}
