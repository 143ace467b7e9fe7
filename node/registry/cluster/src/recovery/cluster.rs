//! Recoveries from the loss of a majority of the voters.
//!
//! One survivor continues the cluster alone, with a new epoch and everything in its log, and the other members follow
//! it. Both change the data folder, so this node restarts with a task for its next start.

mod report;
mod survey;

use super::restart::{NodeRestart, RestartRequests};
use super::writer::RecoveryWriter;
use parking_lot::Mutex;
use portolan_consensus::{
    Consensus, ConsensusStatus, ContestStep, EpochContest, KnownMember, OtherVoters, RecoveryTask, ReportedEpoch,
    reported_epochs,
};
use portolan_meta::access::settings;
use portolan_meta::command::RecoveryCommand;
use portolan_meta::id::NodeId;
use portolan_meta::query;
use portolan_meta::recovery::recovery;
use portolan_meta::row::GivenUpFolder;
use portolan_meta::view::{View, ViewError};
use portolan_peer::{HelloCall, Peers};
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::layers::LowerLayers;
use portolan_registry_base::state::LongReads;
use portolan_registry_deletion::gc::recovery_wait;
use portolan_replication::Replication;
use portolan_units::time::rfc3339;
pub use report::{RecoveryReport, RecoveryStarted, SilentVoterReport, SurvivorReport};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use survey::{ClusterSurvey, RecoveryRisks};
use tokio::sync::Mutex as AsyncMutex;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;
use ulid::Ulid;

/// Random bits of an epoch. The others are the time in seconds, so later recoveries have greater epochs.
const RANDOM_BITS: u32 = 20;
/// How long a starting member is asked again for its epoch.
const STARTING_PATIENCE: Duration = Duration::from_secs(3);
/// Interval at which the node looks for a leader, and for a later epoch.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Time without a leader after which the node follows members of a later epoch.
const FOLLOW_AFTER: Duration = Duration::from_secs(10);
/// Longest time that a ping, or the election of another leader meanwhile, may take.
const ELECTION_MARGIN_MS: u64 = 10_000;

/// Recovers the cluster from this node, or lets the node follow another one that has done so.
pub struct ClusterRecovery {
    consensus: Arc<Consensus>,
    replication: Arc<Replication>,
    peers: Arc<Peers>,
    long_reads: Arc<LongReads>,
    restarts: Arc<RestartRequests>,
    writer: RecoveryWriter,
    /// Every change that was acknowledged before this time is in the state, in milliseconds since the Unix epoch.
    complete_ms: AtomicU64,
    /// Held while the node decides on its task.
    deciding: AsyncMutex<()>,
    task: Mutex<Option<RecoveryTask>>,
}

impl ClusterRecovery {
    pub(super) fn new(
        layers: &LowerLayers,
        long_reads: &Arc<LongReads>,
        restarts: &Arc<RestartRequests>,
        writer: &RecoveryWriter,
    ) -> Arc<Self> {
        Arc::new(Self {
            consensus: Arc::clone(&layers.consensus),
            replication: Arc::clone(&layers.replication),
            peers: Arc::clone(&layers.peers),
            long_reads: Arc::clone(long_reads),
            restarts: Arc::clone(restarts),
            writer: writer.clone(),
            complete_ms: AtomicU64::new(0),
            deciding: AsyncMutex::new(()),
            task: Mutex::new(None),
        })
    }

    /// Returns what the next start of this node has to do; `None` if it is a usual one.
    #[must_use]
    pub fn task(&self) -> Option<RecoveryTask> {
        self.task.lock().clone()
    }

    /// Reports what is left of the cluster, and what a recovery from this node would keep.
    ///
    /// # Errors
    /// `Recovery` if the log of this node cannot be read; `View`, `Stopping`.
    pub async fn survey(&self) -> Result<RecoveryReport, RegistryError> {
        let survey = ClusterSurvey::take(&self.consensus).await?;
        let (consensus, replication) = (Arc::clone(&self.consensus), Arc::clone(&self.replication));
        let risks = self.long_reads.run(move || RecoveryRisks::find(&consensus, &replication)).await??;
        let rows = |view: &dyn View| Ok::<_, ViewError>((recovery(view)?, query::clock_ms(view)?));
        let (last, clock_ms) = self.consensus.local().read(rows)?;
        // All changes up to the state's clock were committed before those that this node may lack.
        let complete_ms = self.complete_ms.load(Ordering::Relaxed).max(clock_ms);
        Ok(RecoveryReport {
            node: survey.name(survey.status.node),
            epoch: survey.status.epoch,
            refusal: survey.refusal(),
            access_mode: Some(self.consensus.local().read(settings)?.mode.name().to_owned()),
            survivors: survey.survivors(),
            silent: survey.silent(),
            complete_until: (complete_ms > 0).then(|| rfc3339(complete_ms)),
            unconfirmed_entries: risks.entries,
            unconfirmed_tags: risks.tags.into_iter().collect(),
            unreadable_blobs: risks.unreadable_blobs,
            unreadable_images: risks.unreadable_images,
            more_unreadable_images: risks.has_more_images,
            // A recovery before the upgrade has left no time.
            recovered_at: last.as_ref().filter(|row| row.at_ms > 0).map(|row| rfc3339(row.at_ms)),
            awaited: last.into_iter().flat_map(|row| row.awaited).map(|id| survey.name(id)).collect(),
        })
    }

    /// Begins to recover the cluster from this node, which then restarts.
    ///
    /// # Errors
    /// `Recovery` if the cluster has a majority, another survivor has more, or another recovery is in progress; `View`.
    pub async fn recover(&self) -> Result<RecoveryStarted, RegistryError> {
        let _deciding = self.deciding.lock().await;
        if let Some(task) = self.task() {
            return Ok(RecoveryStarted { epoch: task.epoch() });
        }
        let survey = ClusterSurvey::take(&self.consensus).await?;
        if let Some(reason) = survey.refusal() {
            return Err(RegistryError::Recovery(reason));
        }
        let (before, others) = (survey.status.epoch, other_members(&survey.status));
        let voters = other_voters(&survey.status);
        let epoch = next_epoch(before);
        let mut plan = AnnouncedEpoch::new(&self.peers, epoch);
        let reported = self.reported_epochs(&survey.status, &others).await?;
        match EpochContest::new(before, epoch, voters.clone()).next(reported, Instant::now()) {
            // The next start waits until the other member has given up, or follows it.
            ContestStep::Begin | ContestStep::Wait { .. } => {}
            ContestStep::Cancel => {
                let reason = "a majority of the voters answers again, and can elect a leader";
                return Err(RegistryError::Recovery(reason.to_owned()));
            }
            ContestStep::GiveUp { to } => {
                let reason = format!("{to} recovers the cluster already, and this node will follow it");
                return Err(RegistryError::Recovery(reason));
            }
            ContestStep::Follow { node, .. } => {
                let reason =
                    format!("{node} has recovered the cluster; to follow it, run `portolan cluster recover --rejoin`");
                return Err(RegistryError::Recovery(reason));
            }
        }
        plan.is_final = true;
        tracing::warn!(epoch, "an operator recovers the cluster from this node, which restarts");
        self.restart_for(RecoveryTask::Found { epoch, before, others, voters, is_decided: false });
        Ok(RecoveryStarted { epoch })
    }

    /// Ends the wait after a recovery, so that the nodes delete unneeded files again.
    ///
    /// # Errors
    /// `Recovery` (a member has neither returned nor left, or the upgrade is not finished), `NoQuorum`.
    pub async fn finish(&self) -> Result<RecoveryStarted, RegistryError> {
        self.writer.propose(RecoveryCommand::EndWait).await?;
        let status = self.consensus.status();
        match self.consensus.local().read(|view| recovery_wait(view, status.time.at_ms))? {
            Some(wait) => Err(RegistryError::Recovery(wait.to_string())),
            None => Ok(RecoveryStarted { epoch: status.epoch }),
        }
    }

    /// Records that the cluster lacks nothing of the folder that a member has given up to follow this epoch.
    ///
    /// # Errors
    /// `Recovery` if the upgrade is not finished, `NoQuorum`.
    pub async fn record_comparison(&self, node: u64, epoch: u64) -> Result<RecoveryStarted, RegistryError> {
        let folder = GivenUpFolder { node: NodeId(node), epoch };
        self.writer.propose(RecoveryCommand::RecordComparison(folder)).await?;
        Ok(RecoveryStarted { epoch: self.consensus.status().epoch })
    }

    /// Lets this node give up its part of the cluster, and follow the members that have recovered the cluster without
    /// it. The node restarts.
    ///
    /// # Errors
    /// `Recovery` if no member has a later epoch; `View`.
    pub async fn rejoin(&self) -> Result<RecoveryStarted, RegistryError> {
        let _deciding = self.deciding.lock().await;
        if let Some(task) = self.task() {
            return Ok(RecoveryStarted { epoch: task.epoch() });
        }
        let status = self.consensus.status();
        let others = other_members(&status);
        let Some(epoch) = self.begun_epoch(&status, &others).await? else {
            let reason = "no member that answers has recovered the cluster without this node";
            return Err(RegistryError::Recovery(reason.to_owned()));
        };
        tracing::warn!(epoch, "an operator lets this node follow a recovery of the cluster, so it restarts");
        self.restart_for(RecoveryTask::Follow { epoch, others });
        Ok(RecoveryStarted { epoch })
    }

    /// Lets this node follow if other members recover the cluster while it has no leader. If it has one, the recovery
    /// was a mistake or began before a connection was back, and an operator has to decide. Also notes up to which time
    /// the state is complete. Ends with `stop`.
    pub async fn run_until(self: Arc<Self>, stop: CancellationToken) {
        let mut ticks = interval(CHECK_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut led_at, mut disputed) = (Instant::now(), None);
        while stop.run_until_cancelled(ticks.tick()).await.is_some() {
            let status = self.consensus.status();
            self.peers.announce_split(status.leader.is_some() && self.later_epoch().is_some());
            if status.leader.is_some() {
                (led_at, disputed) = (Instant::now(), self.later_epoch());
                self.complete_ms.fetch_max(complete_until(&status), Ordering::Relaxed);
                continue;
            }
            if self.later_epoch() > disputed && led_at.elapsed() >= FOLLOW_AFTER {
                match stop.run_until_cancelled(self.follow(&status)).await {
                    None => return,
                    Some(Ok(())) => {}
                    Some(Err(error)) => tracing::error!(%error, "cannot follow a recovery of the cluster"),
                }
            }
        }
    }

    /// Follows a member that has recovered the cluster, if it still answers.
    async fn follow(&self, status: &ConsensusStatus) -> Result<(), RegistryError> {
        let _deciding = self.deciding.lock().await;
        if self.task().is_some() {
            return Ok(());
        }
        let others = other_members(status);
        if let Some(epoch) = self.begun_epoch(status, &others).await? {
            tracing::warn!(epoch, "other members have recovered the cluster; this node follows them, so it restarts");
            self.restart_for(RecoveryTask::Follow { epoch, others });
        }
        Ok(())
    }

    /// The latest epoch in which another member has called this node, if it is later than that of this node.
    fn later_epoch(&self) -> Option<u64> {
        let later = *self.peers.later_epoch().borrow();
        later.map(|later| later.epoch)
    }

    /// Returns the latest epoch of the members that answer, if it is later than that of this node.
    async fn begun_epoch(
        &self,
        status: &ConsensusStatus,
        others: &[KnownMember],
    ) -> Result<Option<u64>, RegistryError> {
        let begun = self.reported_epochs(status, others).await?.into_values().filter_map(ReportedEpoch::begun);
        Ok(begun.max().filter(|epoch| *epoch > status.epoch))
    }

    async fn reported_epochs(
        &self,
        status: &ConsensusStatus,
        others: &[KnownMember],
    ) -> Result<BTreeMap<String, ReportedEpoch>, RegistryError> {
        let own = self.consensus.local().read(|view| query::node(view, status.node))?;
        let (name, folder) = own.map(|row| (row.name, row.storage_uuid)).unwrap_or_default();
        let call = HelloCall { name, storage_uuid: Some(folder) };
        Ok(reported_epochs(&self.peers, (&status.cluster_id, &call), others, STARTING_PATIENCE).await)
    }

    fn restart_for(&self, task: RecoveryTask) {
        *self.task.lock() = Some(task);
        self.restarts.request(NodeRestart { is_abrupt: false, silence: Duration::ZERO });
    }
}

/// An epoch that this node announces. Unless it is final, the announcement ends with this value, also if the client of
/// the request has left.
struct AnnouncedEpoch<'a> {
    peers: &'a Peers,
    is_final: bool,
}

impl<'a> AnnouncedEpoch<'a> {
    fn new(peers: &'a Peers, epoch: u64) -> Self {
        peers.announce_epoch(epoch);
        Self { peers, is_final: false }
    }
}

impl Drop for AnnouncedEpoch<'_> {
    fn drop(&mut self) {
        if !self.is_final {
            self.peers.announce_epoch(0);
        }
    }
}

/// Chooses an epoch that no other node chooses, not even one that this node cannot reach. Epochs are even; see
/// [`ReportedEpoch`].
fn next_epoch(before: u64) -> u64 {
    let id = Ulid::generate();
    let random = u64::try_from(id.random() % (1 << RANDOM_BITS)).unwrap_or_default();
    let epoch = ((id.timestamp_ms() / 1_000) << RANDOM_BITS) | random;
    epoch.max(before + 1).next_multiple_of(2)
}

fn other_members(status: &ConsensusStatus) -> Vec<KnownMember> {
    let others = status.nodes.iter().filter(|(id, _)| **id != status.node);
    others.map(|(_, node)| KnownMember { name: node.name.clone(), address: node.address.clone() }).collect()
}

fn other_voters(status: &ConsensusStatus) -> OtherVoters {
    let others = status.voters.iter().filter(|voter| **voter != status.node);
    let names = others.filter_map(|voter| Some(status.nodes.get(voter)?.name.clone())).collect();
    OtherVoters { names, needed: status.majority() - usize::from(status.voters.contains(&status.node)) }
}

/// Returns a time before which every acknowledged change is in the state of this node; 0 if there is no evidence. A
/// distant node may acknowledge a change before the leader applies it, but by less than the margin. So a node that has
/// applied as much as the leader lacks nothing older.
fn complete_until(status: &ConsensusStatus) -> u64 {
    let leader = status.leader.and_then(|leader| status.nodes.get(&leader));
    let leader = leader.filter(|leader| leader.applied.is_some_and(|applied| applied <= status.applied));
    let seen_ms = leader.and_then(|leader| leader.last_seen_ms);
    seen_ms.map_or(0, |seen_ms| status.time.at_ms.saturating_sub(seen_ms + ELECTION_MARGIN_MS))
}

#[cfg(test)]
mod tests {
    use super::{ConsensusStatus, ELECTION_MARGIN_MS, ReportedEpoch, complete_until, next_epoch, other_voters};
    use portolan_consensus::{ClusterTime, NodeProgress};
    use portolan_meta::id::NodeId;
    use portolan_registry_base::fixtures::cluster_status;

    #[test]
    fn each_recovery_has_its_own_epoch() {
        let [first, second] = [next_epoch(0), next_epoch(0)];
        assert_ne!(first, second);
        for before in [0, first, u64::from(u32::MAX) << 20] {
            let epoch = next_epoch(before);
            assert!(epoch > before && epoch < 1 << 53, "{epoch} after {before}");
            assert_eq!(ReportedEpoch::from_number(epoch), ReportedEpoch::Begun(epoch));
        }
    }

    #[test]
    fn a_learner_needs_more_of_the_other_voters() {
        for (node, names, needed) in [(1, 2, 1), (4, 3, 2)] {
            let mut status = ConsensusStatus { node: NodeId(node), ..cluster_status(4, 3) };
            status.nodes.iter_mut().for_each(|(id, progress)| progress.name = id.to_string());
            let voters = other_voters(&status);
            assert_eq!((voters.names.len(), voters.needed), (names, needed), "node {node}");
        }
    }

    #[test]
    fn a_state_is_complete_up_to_the_last_answer_of_a_leader_that_is_not_ahead() {
        for (leader, applied, expected) in [(Some(2), 7, 100), (Some(2), 8, 0), (None, 7, 0)] {
            let mut status = ConsensusStatus {
                leader: leader.map(NodeId),
                applied: 7,
                time: ClusterTime { at_ms: ELECTION_MARGIN_MS + 150, ..ClusterTime::default() },
                ..cluster_status(3, 3)
            };
            let progress = NodeProgress { applied: Some(applied), last_seen_ms: Some(50), ..NodeProgress::default() };
            status.nodes.insert(NodeId(2), progress);
            assert_eq!(complete_until(&status), expected, "{leader:?} at {applied}");
        }
    }
}
