//! Freshness of reads, and responses without a leader (P2 and P7 in `node/ARCHITECTURE.md`).

use super::staleness::{FreshnessClock, Staleness};
use crate::config::{ReadSettings, RegistryConfig, ms};
use crate::error::RegistryError;
use crate::telemetry;
use lru::LruCache;
use metrics::Counter;
use parking_lot::Mutex;
use portolan_consensus::{BootInstant, Consensus, Freshness, ReadBarrierError, StateView};
use portolan_meta::lease;
use portolan_meta::lease::LEASE;
use portolan_meta::level::level;
use portolan_meta::placement::Topology;
use portolan_meta::policies;
use portolan_meta::policy::{BlobChecks, PartitionContract, Policy, TagReads};
use portolan_meta::query;
use portolan_meta::view::ViewError;
use portolan_oci::RepoName;
use portolan_replication::{ObservedStates, observed_states};
use portolan_sabotage::Sabotage;
use portolan_store::Stamp;
use portolan_workers::WorkerSet;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Number of repositories whose read policy is kept in memory.
const KEPT_POLICIES: NonZeroUsize = NonZeroUsize::new(1_000).expect("not zero");

/// Interval between the read barriers of an idle node, and the pause after a failed one.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
const REFRESH_RETRY: Duration = Duration::from_millis(50);
/// Interval at which a read that waits for an election checks that there can be one.
const MAJORITY_CHECK: Duration = Duration::from_millis(200);

/// What a policy says about reads of tags and lists.
#[derive(Clone, Copy)]
struct ReadPolicy {
    tag_reads: TagReads,
    partition: Option<PartitionContract>,
    blob_checks: Option<BlobChecks>,
    /// Whether the tags are leased, and the state permits this node to use its lease.
    is_leased: bool,
}

impl From<Policy> for ReadPolicy {
    fn from(policy: Policy) -> Self {
        Self {
            tag_reads: policy.tag_reads,
            partition: policy.partition,
            blob_checks: policy.blob_checks,
            is_leased: false,
        }
    }
}

/// A view for a read, with the mark for its response.
pub struct FreshView {
    pub view: StateView,
    /// `None`: the response is not marked as stale.
    pub stale: Option<Staleness>,
    /// The leader confirmed the state before this read, within the bound that the policy allows. Later commits may be
    /// missing.
    by_bound: bool,
}

/// Reads the state with the required freshness.
pub struct StateReader {
    consensus: Arc<Consensus>,
    settings: ReadSettings,
    /// Longest wait for an election, as for writes.
    election_wait: Duration,
    pub(super) clock: FreshnessClock,
    /// Reads of tags under a lease, within a bound, after a barrier, and marked as stale.
    tag_reads: [Counter; 4],
    /// The policies of the repositories that were read last.
    policies: Mutex<LruCache<RepoName, (ReadPolicy, Stamp)>>,
}

impl StateReader {
    pub fn new(consensus: Arc<Consensus>, config: &RegistryConfig) -> Self {
        let (settings, election_wait) = (config.reads.clone(), ms(config.uploads.commit_timeout_ms));
        let policies = Mutex::new(LruCache::sparse(KEPT_POLICIES));
        let tag_reads = ["lease", "bounded", "barrier", "stale"].map(telemetry::tag_reads);
        Self { consensus, settings, election_wait, clock: FreshnessClock::default(), tag_reads, policies }
    }

    /// Whether a leader has confirmed the state since the start of this node.
    pub fn has_been_confirmed(&self) -> bool {
        self.clock.last().is_some()
    }

    /// The local state, for reads by digest. Never waits.
    pub fn local(&self) -> StateView {
        self.consensus.local()
    }

    /// The cluster time, in milliseconds since the Unix epoch.
    pub fn now_ms(&self) -> u64 {
        self.consensus.time().at_ms
    }

    /// See [`portolan_consensus::ClusterTime::wall_ms`].
    #[must_use]
    pub fn wall_ms(&self) -> u64 {
        self.consensus.time().wall_ms()
    }

    /// The cluster time of a moment that a person names. They differ only while the cluster time is ahead.
    pub fn stamp_at(&self, moment_ms: u64) -> Result<u64, RegistryError> {
        let lead = self.local().read(query::time_lead)?;
        Ok(lead.map_or(moment_ms, |lead| lead.stamp_at(moment_ms, self.wall_ms())))
    }

    /// The states of nodes that no leader can commit now, for reports about copies.
    pub fn observed_states(&self) -> Result<ObservedStates, RegistryError> {
        Ok(observed_states(&self.consensus)?)
    }

    /// Takes a read barrier each second. It renews the lease, and shows whether this node is cut off.
    pub fn keep_fresh(self: &Arc<Self>, workers: &WorkerSet) {
        let started = Instant::now();
        workers.controller_of("freshness", self, move |reader| async move {
            // A confirmation makes the node ready, which should follow the record of its start.
            let own = reader.local().read(|view| query::node(view, reader.consensus.node()))?;
            if own.is_none_or(|own| own.incarnation < reader.consensus.incarnation())
                && started.elapsed() < ms(reader.settings.ready_wait_ms)
            {
                return Ok::<_, ViewError>(REFRESH_RETRY);
            }
            let due_in = || reader.clock.last().and_then(|last| REFRESH_INTERVAL.checked_sub(last.elapsed()));
            if due_in().is_none() {
                // The clock records the result.
                let _ = reader.barrier().await;
            }
            Ok(due_in().unwrap_or(REFRESH_RETRY))
        });
    }

    /// Whether no majority has confirmed the state lately, although this node has asked.
    pub fn is_cut_off(&self) -> bool {
        self.clock.cut_off_at().is_some() || !self.has_been_confirmed()
    }

    /// Whether the last confirmation is so old that a barrier would have failed since, had this node been running.
    /// A node that resumes after a pause is in this state, until its first barrier ends.
    ///
    /// [`Self::is_cut_off`] waits for that barrier. A balancer cannot, because it would send clients in the meantime.
    pub fn is_confirmation_overdue(&self) -> bool {
        let limit = LEASE.saturating_add(ms(self.settings.linearizable_timeout_ms));
        self.clock.last().is_some_and(|last| last.elapsed() > limit)
    }

    pub(super) fn applied(&self) -> u64 {
        *self.consensus.applied().borrow()
    }

    /// Whether a leader is to be expected soon: there was one lately, and a majority of the voters answers.
    pub fn awaits_election(&self) -> bool {
        self.clock.last().is_some_and(|last| last.elapsed() < self.election_wait) && self.consensus.reaches_majority()
    }

    /// A view that has everything that was committed before this call. Waits for an election, because clients do not
    /// repeat such reads. A minority does not wait.
    pub async fn linearizable(&self) -> Result<StateView, RegistryError> {
        let deadline = Instant::now() + self.election_wait;
        match self.try_linearizable().await {
            // In a box, so that other reads do not carry its state.
            Err(RegistryError::NotConfirmed) if self.awaits_election() => {
                Box::pin(self.wait_for_leader(deadline)).await
            }
            view => view,
        }
    }

    /// Takes one long barrier. On a busy machine, each of several short ones could fail.
    async fn wait_for_leader(&self, deadline: Instant) -> Result<StateView, RegistryError> {
        let minority = async {
            while self.consensus.reaches_majority() {
                tokio::time::sleep(MAJORITY_CHECK).await;
            }
        };
        tokio::select! {
            view = self.barrier_until(deadline) => view,
            () = minority => Err(RegistryError::NotConfirmed),
        }
    }

    /// [`Self::linearizable`] within `reads.linearizable_timeout_ms`, for callers that have another answer. At a node
    /// that is cut off, this fails without a wait, unless a new entry suggests that the partition has ended.
    pub async fn try_linearizable(&self) -> Result<StateView, RegistryError> {
        if self.clock.cut_off_at().is_some_and(|index| index == self.applied()) {
            return Err(RegistryError::NotConfirmed);
        }
        self.barrier().await
    }

    /// Also waits at a node that is cut off, so a caller may repeat it without a pause.
    pub async fn barrier(&self) -> Result<StateView, RegistryError> {
        self.barrier_until(Instant::now() + ms(self.settings.linearizable_timeout_ms)).await
    }

    async fn barrier_until(&self, deadline: Instant) -> Result<StateView, RegistryError> {
        let sent = BootInstant::now();
        match self.consensus.view(Freshness::Linearizable { deadline }).await {
            Ok(view) => {
                self.clock.confirmed(if portolan_sabotage::is(Sabotage::LeaseFromReply) {
                    BootInstant::now()
                } else {
                    sent
                });
                Ok(view)
            }
            Err(ReadBarrierError::Unavailable) => {
                self.clock.failed(self.applied());
                Err(RegistryError::NotConfirmed)
            }
            Err(ReadBarrierError::Busy) => Err(RegistryError::Busy("reads")),
            Err(ReadBarrierError::Stopped) => Err(RegistryError::Stopping),
        }
    }

    /// A view for reads of tags and lists of a repository (`None`: of all repositories). It is as fresh as the policy
    /// requires, or marked as stale if the partition contract allows that.
    pub async fn confirmed(&self, repo: Option<&RepoName>) -> Result<FreshView, RegistryError> {
        self.confirmed_by(self.read_policy(repo)?).await
    }

    async fn confirmed_by(&self, policy: ReadPolicy) -> Result<FreshView, RegistryError> {
        if let TagReads::Bounded { ms: bound } = policy.tag_reads
            && self.clock.last().is_some_and(|last| last.elapsed() <= ms(bound))
        {
            return Ok(FreshView { view: self.local(), stale: None, by_bound: true });
        }
        let contract = policy.partition.unwrap_or(self.settings.without_leader);
        let may_be_stale = contract == PartitionContract::ServeStale;
        let confirmed = if may_be_stale { self.try_linearizable().await } else { self.linearizable().await };
        match confirmed {
            Ok(view) => Ok(FreshView { view, stale: None, by_bound: false }),
            Err(RegistryError::NotConfirmed | RegistryError::Stopping) if may_be_stale => {
                let view = self.local();
                let stale = Some(self.stale(&view)?);
                Ok(FreshView { view, stale, by_bound: false })
            }
            Err(error) => Err(error),
        }
    }

    /// Asks the leader to confirm the state, for reports that are sent in any case. Returns the mark for the report if
    /// no leader does.
    pub async fn confirm(&self) -> Result<Option<Staleness>, RegistryError> {
        match self.try_linearizable().await {
            Ok(_) => Ok(None),
            Err(RegistryError::NotConfirmed | RegistryError::Stopping) => Ok(Some(self.stale(&self.local())?)),
            Err(error) => Err(error),
        }
    }

    fn stale(&self, view: &StateView) -> Result<Staleness, RegistryError> {
        let age = self.age(view)?;
        telemetry::stale_answers().increment(1);
        Ok(Staleness { age, cause: "the cluster's leader cannot be reached" })
    }

    /// Reads from a repository with the freshness that its policy requires. `lookup` returns `None` if a view lacks the
    /// entry. Only a view that the leader confirmed for this read can prove that an entry does not exist: an older
    /// view, even within the bound of the policy, may lack later commits.
    ///
    /// # Errors
    /// The error of `unknown` if the entry does not exist; `NotConfirmed` if no leader confirms that.
    pub async fn find<T>(
        &self,
        repo: &RepoName,
        lookup: impl Fn(&StateView) -> Result<Option<T>, RegistryError>,
        unknown: impl FnOnce(&StateView) -> RegistryError,
    ) -> Result<(T, Option<Staleness>), RegistryError> {
        self.find_in(self.confirmed(Some(repo)).await?, lookup, unknown).await
    }

    /// [`Self::find`] for one tag, which a lease may cover.
    pub async fn find_tag<T>(
        &self,
        repo: &RepoName,
        lookup: impl Fn(&StateView) -> Result<Option<T>, RegistryError>,
        unknown: impl FnOnce(&StateView) -> RegistryError,
    ) -> Result<(T, Option<Staleness>), RegistryError> {
        let [leased, bounded, barrier, stale] = &self.tag_reads;
        // In this order: the state without an intent must include the barrier that gave the lease.
        let has_lease = self.settings.leases && self.clock.is_fresh();
        let policy = self.read_policy(Some(repo))?;
        if has_lease
            && policy.is_leased
            && let Some(found) = lookup(&self.local())?
        {
            leased.increment(1);
            return Ok((found, None));
        }
        let fresh = self.confirmed_by(policy).await?;
        let path = if fresh.by_bound { bounded } else { fresh.stale.map_or(barrier, |_| stale) };
        path.increment(1);
        self.find_in(fresh, lookup, unknown).await
    }

    pub(super) fn has_regional_checks(&self, repo: &RepoName) -> Result<bool, RegistryError> {
        Ok(self.read_policy(Some(repo))?.blob_checks == Some(BlobChecks::Regional))
    }

    async fn find_in<T>(
        &self,
        FreshView { mut view, mut stale, by_bound }: FreshView,
        lookup: impl Fn(&StateView) -> Result<Option<T>, RegistryError>,
        unknown: impl FnOnce(&StateView) -> RegistryError,
    ) -> Result<(T, Option<Staleness>), RegistryError> {
        let mut found = lookup(&view)?;
        if found.is_none() && (by_bound || stale.is_some() && self.awaits_election()) {
            (view, stale) = (self.linearizable().await?, None);
            found = lookup(&view)?;
        }
        match found {
            Some(found) => Ok((found, stale)),
            None if stale.is_some() => Err(RegistryError::NotConfirmed),
            None => Err(unknown(&view)),
        }
    }

    /// The policy for reads of a repository. Reads across all repositories follow the settings of the empty prefix.
    fn read_policy(&self, repo: Option<&RepoName>) -> Result<ReadPolicy, RegistryError> {
        let view = self.local();
        let Some(repo) = repo else {
            return Ok(view.read(policies::for_all)?.into());
        };
        if let Some((policy, stamp)) = self.policies.lock().get(repo)
            && view.holds(stamp)
        {
            return Ok(*policy);
        }
        let (policy, stamp) = view.read_stamped(|view| {
            let policy = ReadPolicy::from(policies::effective(view, repo)?);
            let is_leased = policy.tag_reads == TagReads::Local && lease::may_read(view, self.consensus.node(), repo)?;
            Ok::<_, ViewError>(ReadPolicy { is_leased, ..policy })
        });
        let policy = policy?;
        self.policies.lock().put(repo.clone(), (policy, stamp));
        Ok(policy)
    }

    /// The maximum age of the state: the time since its last confirmation. If this start of the node has seen none, an
    /// estimate from the committed cluster time.
    fn age(&self, view: &StateView) -> Result<Duration, RegistryError> {
        if let Some(last) = self.clock.last() {
            return Ok(last.elapsed());
        }
        let stamp = view.read(query::clock_ms)?;
        Ok(Duration::from_millis(self.consensus.time().at_ms.saturating_sub(stamp)))
    }

    /// Returns a linearizable view, if the cluster has the level of a feature. Below it, nodes of earlier versions could
    /// not decode its commands.
    pub async fn at_level(&self, required: u32, feature: &'static str) -> Result<StateView, RegistryError> {
        let state = self.linearizable().await?;
        if state.read(level)? < required { Err(RegistryError::LevelTooLow(feature)) } else { Ok(state) }
    }

    /// Checks that each of these regions has a node that stores blobs.
    pub fn check_regions(&self, regions: &[String]) -> Result<(), RegistryError> {
        let known: Vec<String> = self.local().read(Topology::read)?.all_regions().map(str::to_owned).collect();
        regions
            .iter()
            .find(|region| !known.contains(region))
            .map_or(Ok(()), |region| Err(RegistryError::RegionUnknown { region: region.clone(), known: known.clone() }))
    }
}
