//! The status of the cluster and of this node, for operators, load balancers and the other nodes.
//!
//! - `report`, `summary`: the status of the cluster. `tolerance`: the failures that it survives. `operations`: the
//!   changes that are in progress. `gauges`: metrics with the same facts.
//! - `warnings`: warnings for operators. `assessment`, `distance`, `losses` and `secret_ends` detect them;
//!   `warning_log` logs and counts them.
//! - `own_faults`: the faults of this node that its clients feel. `prefixes`: those that accept no pushes.
//! - `rpo_report`: the data that the loss of a region would destroy.
//! - `readiness`: readiness for pulls and pushes. `traffic`: counters of client traffic. `load`: the load of this node.

mod assessment;
mod distance;
mod gauges;
mod load;
mod losses;
mod operations;
mod own_faults;
mod prefixes;
mod probe;
mod readiness;
mod report;
mod rpo_report;
mod safeguards;
mod secret_ends;
mod summary;
mod tolerance;
mod traffic;
mod warning_log;
pub mod warnings;

use crate::members::{Departure, DepartureTracker, MemberOverview};
use crate::node_maintenance::{NodeMaintenance, OngoingMaintenance};
use crate::storage::bucket_failure;
use crate::trust::{TrustReport, trust_report};
use assessment::{AUDIT_FAILING, ClusterFacts, WORKER_FAILING, assess, sort};
use distance::{DistanceWatch, is_loopback};
pub use load::LoadMeter;
use operations::{OperationFacts, UpgradeProgress, current_operations};
use own_faults::{CERTIFICATE_REFUSED, COPIES_MISSING, OwnFaults};
use parking_lot::Mutex;
use portolan_consensus::{Consensus, ConsensusStatus};
use portolan_meta::id::NodeId;
use portolan_meta::level::{NEWEST, TRUST, level};
use portolan_meta::membership::{replacements, tokens};
use portolan_meta::placement::{Topology, ack_across_regions};
use portolan_meta::policy::RepoPrefix;
use portolan_meta::recovery::{backups, drill, recovery};
use portolan_meta::routing::unrouted_regions;
use portolan_meta::row::{AccessMode, BackupRow, DrillRow, NodeRole, NodeRow, RecoveryRow, ReplacementRow, TokenRow};
use portolan_meta::trust::trust;
use portolan_meta::view::ViewError;
use portolan_peer::{PeerHealth, Peers};
use portolan_registry_access::access::AuditTrail;
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::layers::LowerLayers;
use portolan_registry_base::state::{CachedResult, LongReads, StateReader, StateServices};
use portolan_replication::Replication;
use portolan_sabotage::Sabotage;
use portolan_workers::WorkerSet;
pub use prefixes::name_prefixes;
pub use probe::{FailureProbe, OWN_ACCESS};
pub use readiness::{Readiness, ReadinessCheck};
pub use report::{
    CertificateReport, ClusterHealth, ClusterReport, HealthReport, HealthState, IssueReport, LagReport, LinkReport,
    LoadReport, NodeChecks, NodeReport, OperationKind, OperationReport, OrderReport, PullStatus, PushStatus,
    RegionFailureReport, RegionLinkReport, ToleranceReport,
};
pub use rpo_report::{DamagedImage, RegionRpo, RpoReport};
pub use safeguards::forbidden_prefixes;
use secret_ends::SecretEndWatch;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use summary::{ClusterSummary, health_of, issue, lag_report, links, node_report, region_links};
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;
use tolerance::tolerance_report;
pub use traffic::TrafficCounters;
use warning_log::WarningHistory;
use warnings::{JoinMethod, Warning};

/// Interval between two measurements of the load, and between two checks for warnings. With the time between two pings,
/// reports of other nodes are a second or two late.
const INTERVAL: Duration = Duration::from_secs(1);
/// Maximum age of a shared report about losses. A new one may have to read much of the metadata.
const SHARED: Duration = Duration::from_secs(1);

/// Reports about the cluster, as this node knows it.
pub struct StatusReports {
    consensus: Arc<Consensus>,
    replication: Arc<Replication>,
    peers: Arc<Peers>,
    reader: Arc<StateReader>,
    long_reads: Arc<LongReads>,
    load: LoadMeter,
    pub readiness: ReadinessCheck,
    departures: Arc<DepartureTracker>,
    maintenance: Arc<NodeMaintenance>,
    audit: Arc<AuditTrail>,
    probes: Vec<FailureProbe>,
    own_faults: Mutex<OwnFaults>,
    refused_certificates: OnceLock<fn() -> Option<String>>,
    workers: WorkerSet,
    secret_ends: SecretEndWatch,
    distances: DistanceWatch,
    /// The latest report about losses, shared by concurrent requests.
    losses: CachedResult<Arc<RpoReport>>,
}

/// The parts of the state that the status depends on.
struct StatusRows {
    /// The nodes with their states as placement sees them.
    nodes: Vec<NodeRow>,
    topology: Topology,
    members: MemberOverview,
    /// The members that drain or leave.
    departures: Vec<Departure>,
    maintenance: Option<OngoingMaintenance>,
    /// The drill that is in progress.
    drill: Option<DrillRow>,
    /// The latest recovery from a lost majority.
    recovery: Option<RecoveryRow>,
    backups: Vec<BackupRow>,
    unrouted_regions: Vec<String>,
    safeguard_warnings: Vec<Warning>,
    replacements: Vec<(NodeId, ReplacementRow)>,
    tokens: Vec<(String, TokenRow)>,
    /// The CA and its replacement.
    trust: TrustReport,
    joins: JoinMethod,
    /// Whether an operator has created the certificates of the nodes.
    has_manual_certificates: bool,
}

/// The parts of a node whose state its status reports.
pub struct StatusSources {
    pub load: LoadMeter,
    pub readiness: ReadinessCheck,
    pub departures: Arc<DepartureTracker>,
    pub maintenance: Arc<NodeMaintenance>,
    pub audit: Arc<AuditTrail>,
    pub probes: Vec<FailureProbe>,
}

impl StatusReports {
    pub fn new(layers: &LowerLayers, state: &StateServices, sources: StatusSources, workers: &WorkerSet) -> Self {
        let StatusSources { load, readiness, departures, maintenance, audit, probes } = sources;
        let StateServices { reader, long_reads, .. } = state;
        Self {
            consensus: Arc::clone(&layers.consensus),
            replication: Arc::clone(&layers.replication),
            peers: Arc::clone(&layers.peers),
            reader: Arc::clone(reader),
            long_reads: Arc::clone(long_reads),
            load,
            readiness,
            departures,
            maintenance,
            audit,
            probes,
            own_faults: Mutex::default(),
            refused_certificates: OnceLock::new(),
            workers: workers.clone(),
            secret_ends: SecretEndWatch::new(&layers.consensus, reader, long_reads),
            distances: DistanceWatch::default(),
            losses: CachedResult::default(),
        }
    }

    /// The status of the cluster as this node knows it now. Makes no calls to other nodes.
    ///
    /// # Errors
    /// `View`, `Upgrade`.
    pub fn cluster(&self) -> Result<ClusterReport, RegistryError> {
        let status = self.consensus.status();
        let known = self.rows(&status)?;
        let (warnings, operations) = (self.warnings(&known, &status), self.operations(&known, &status)?);
        let StatusRows { nodes: rows, departures, members, topology, unrouted_regions, .. } = known;
        let exposed = self.replication.exposure().regions;
        let tolerance = tolerance_report(&status, &members.tolerance.regions, &topology, &exposed);
        let lags = self.replication.status().lags;
        let links = links(&rows, &status);
        let region_links = region_links(&rows, &links);
        let orders = self.orders(&rows);
        let (own, own_failures) = (self.load.measure(), self.failures());
        let node = |row: NodeRow| NodeReport {
            health: self.health(row.id),
            checks: self.checks(row.id, &status),
            enforces_roles: enforces_roles(row.id, &status, &own_failures),
            ..node_report(row, &status, &own, &departures, &members.vote_reasons)
        };
        let nodes = rows.into_iter().map(node).collect();
        let summary = ClusterSummary::of(&status, &warnings, &self.readiness.state_problems()?);
        Ok(ClusterReport {
            health: health_of(&warnings).into(),
            summary: summary.text,
            pushes: summary.pushes.into(),
            pulls: if status.leader.is_some() { PullStatus::Ok } else { PullStatus::Stale }.into(),
            voters: status.voters.len(),
            voters_answering: status.voters_answering(),
            failures_tolerated: summary.failures_tolerated,
            issues: warnings.iter().map(issue).collect(),
            cluster_id: status.cluster_id,
            epoch: status.epoch,
            term: status.term,
            leader: status.leader.map(|leader| leader.0),
            asked: status.node.0,
            nodes,
            lags: lags.into_iter().map(lag_report).collect(),
            links,
            region_links,
            orders,
            // For scripts of released versions, a healthy open cluster has an empty list.
            warnings: warnings
                .iter()
                .filter(|one| !matches!(one, Warning::OpenAccess(_) | Warning::ProfileTooTight(_)))
                .map(ToString::to_string)
                .collect(),
            tolerance,
            operations,
            unrouted_regions,
        })
    }

    /// The data that the loss of each region would destroy, that no node can read, and that is lost. The report is at
    /// most one second old.
    ///
    /// # Errors
    /// `View`.
    pub async fn rpo(&self) -> Result<Arc<RpoReport>, RegistryError> {
        let (replication, view) = (Arc::clone(&self.replication), self.reader.local());
        let now_ms = self.consensus.time().at_ms;
        let read = move || RpoReport::read(&replication, &view, now_ms).map(Arc::new);
        self.losses.get(&self.long_reads, SHARED, read).await
    }

    /// The duties of this node that have failed recently, each with the name of its warning and the reason. Pings carry them,
    /// so that every node reports them.
    #[must_use]
    pub fn failures(&self) -> BTreeMap<String, String> {
        let faults = self.own_faults.lock().observe(&self.readiness, &self.load.traffic);
        let missing = Some(self.replication.missing_files()).filter(|count| *count > 0).map(|count| count.to_string());
        let workers = self.workers.failures().into_iter().chain(self.replication.workers.failures());
        let workers = workers.map(|(name, reason)| format!("{name}: {reason}")).reduce(|all, next| all + "; " + &next);
        let failures = [(AUDIT_FAILING, self.audit.failure()), (COPIES_MISSING, missing), (WORKER_FAILING, workers)]
            .into_iter()
            .chain([(CERTIFICATE_REFUSED, self.refused_certificates.get().and_then(|describe| describe()))])
            .chain(faults.into_iter().map(|(name, reason)| (name, Some(reason))))
            .chain(self.probes.iter().map(|probe| (probe.name, (probe.failure)())));
        failures.filter_map(|(name, reason)| Some((name.to_owned(), reason?))).collect()
    }

    /// Sets the function that describes the changed certificates that this node does not use. The servers know them,
    /// and they are built on top of the registry.
    pub fn watch_certificates(&self, describe_refused: fn() -> Option<String>) {
        self.refused_certificates.get_or_init(|| describe_refused);
    }

    /// Measures the load immediately and then at each interval, until the node stops. A ping returns the last
    /// measurement, so that many pings cost no more than one.
    pub async fn publish_load(self: Arc<Self>, stop: CancellationToken) {
        let mut ticks = interval(INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while stop.run_until_cancelled(ticks.tick()).await.is_some() {
            self.consensus.set_load(self.load.measure());
        }
    }

    /// Checks for warnings at each interval, until the node stops.
    pub async fn watch_warnings(self: Arc<Self>, stop: CancellationToken) {
        tokio::join!(self.report_warnings(&stop), self.secret_ends.run_until(&stop));
    }

    async fn report_warnings(&self, stop: &CancellationToken) {
        let mut ticks = interval(INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut history = WarningHistory::new();
        gauges::describe();
        while stop.run_until_cancelled(ticks.tick()).await.is_some() {
            let status = self.consensus.status();
            let checked = self.rows(&status).map_err(RegistryError::from).and_then(|rows| {
                history.report(&self.warnings(&rows, &status));
                gauges::record_backups(&rows.backups, status.time.lead_ms);
                gauges::record(&status, &rows.members.tolerance.regions, &self.operations(&rows, &status)?);
                Ok(())
            });
            if let Err(error) = checked {
                tracing::error!(%error, "cannot read the members of the cluster");
            }
        }
    }

    fn rows(&self, status: &ConsensusStatus) -> Result<StatusRows, ViewError> {
        self.reader.local().read(|view| {
            let has_authority = trust(view)?.is_some_and(|row| row.authority.is_some());
            let topology = Topology::read(view)?;
            let nodes: Vec<NodeRow> = topology.nodes().cloned().collect();
            let has_nodes = |region: &String| nodes.iter().any(|node| node.region == *region);
            Ok(StatusRows {
                unrouted_regions: unrouted_regions(view)?.into_iter().filter(has_nodes).collect(),
                safeguard_warnings: safeguards::warnings(view, &nodes, status.time.at_ms)?,
                nodes,
                topology,
                backups: backups(view)?,
                members: MemberOverview::read(view, status, self.consensus.voter_plan())?,
                departures: self.departures.current(view)?,
                maintenance: self.maintenance.current(view)?,
                drill: drill(view, status.time.at_ms)?,
                recovery: recovery(view)?,
                replacements: replacements(view)?,
                tokens: tokens(view)?,
                trust: trust_report(view, status)?,
                // Join tokens name the CA of the cluster.
                joins: if has_authority { JoinMethod::Token } else { JoinMethod::MemberList },
                has_manual_certificates: !has_authority && level(view)? >= TRUST,
            })
        })
    }

    /// The changes that are in progress.
    fn operations(&self, known: &StatusRows, status: &ConsensusStatus) -> Result<Vec<OperationReport>, RegistryError> {
        let (level, blockers) = self.consensus.upgrade()?;
        let due_in = self.consensus.upgrade_due_in();
        Ok(current_operations(&OperationFacts {
            rows: &known.nodes,
            members: &known.members.members,
            departures: &known.departures,
            maintenance: known.maintenance,
            drill: known.drill.as_ref(),
            replacements: &known.replacements,
            tokens: &known.tokens,
            vote_change: known.members.vote_change.as_deref(),
            trust: &known.trust,
            upgrade: &UpgradeProgress { is_finished: level == NEWEST, blockers, due_in },
            status,
            own: &self.load.measure(),
        }))
    }

    /// The current warnings, the most severe first.
    fn warnings(&self, known: &StatusRows, status: &ConsensusStatus) -> Vec<Warning> {
        // The median of the clocks, because the clock of this machine may be wrong.
        let now = i64::try_from(status.time.wall_ms() / 1_000).unwrap_or(i64::MAX);
        let StatusRows { nodes: rows, topology, joins, has_manual_certificates, .. } = known;
        let uses_bucket = |region: &&str| topology.active_bucket(region).is_some_and(|(_, row)| !row.is_down);
        let mut warnings = assess(&ClusterFacts {
            own_failures: &self.failures(),
            rows,
            bucket_regions: &topology.all_regions().filter(uses_bucket).collect::<Vec<_>>(),
            waits_for_regions: ack_across_regions(topology, &topology.policies().below(&RepoPrefix::default()))
                .is_some(),
            departures: &known.departures,
            maintenance: known.maintenance,
            recovery: known.recovery.as_ref(),
            later_epoch: *self.peers.later_epoch().borrow(),
            earlier_epoch: self.peers.split_member(),
            status,
            joins: *joins,
            own: &self.load.measure(),
            now,
        });
        warnings.extend(topology.buckets().filter_map(|(_, row)| {
            let (url, reason) = (row.url.clone(), bucket_failure(topology, status, row)?);
            Some(if row.is_down {
                Warning::BucketDown { url, reason }
            } else {
                Warning::BucketUnreached { url, reason }
            })
        }));
        warnings.extend(losses::warnings(&self.replication.unreadable_blobs()));
        // On a single machine, as with `portolan dev`, no other one can use the certificates.
        let is_reachable = status.nodes.values().any(|node| !is_loopback(&node.address));
        warnings.extend((*has_manual_certificates && is_reachable).then_some(Warning::UnboundCertificates));
        warnings.extend(known.safeguard_warnings.iter().cloned());
        warnings.extend(known.unrouted_regions.iter().cloned().map(Warning::RegionUnrouted));
        warnings.extend(self.distances.warning(status, Instant::now()));
        let ending = self.secret_ends.soon(status.time.at_ms);
        warnings.extend((!ending.is_empty()).then_some(Warning::SecretsEnd(ending)));
        if status.leader.is_some() {
            warnings.extend(prefixes::warnings(topology, &warnings));
        }
        // Sabotaged: clients fail, and nothing says so.
        if portolan_sabotage::is(Sabotage::SilentStatus) {
            warnings.retain(|warning| warning.severity() == warnings::Severity::Notice);
        }
        sort(&mut warnings);
        warnings
    }

    fn orders(&self, rows: &[NodeRow]) -> Vec<OrderReport> {
        let full_nodes = rows.iter().filter(|row| row.role == NodeRole::Full);
        let regions: BTreeSet<&str> = full_nodes.map(|row| row.region.as_str()).collect();
        let order = |region: &str| OrderReport {
            region: region.to_owned(),
            nodes: self.replication.order(region).iter().map(|node| node.0).collect(),
        };
        regions.into_iter().map(order).collect()
    }

    fn checks(&self, node: NodeId, status: &ConsensusStatus) -> Option<NodeChecks> {
        if node == status.node {
            return Some(NodeChecks {
                serves: self.readiness.for_pulls().is_ok_and(|readiness| readiness.is_ready()),
                fresh: self.readiness.staleness().is_none(),
                stores: self.readiness.write_fault().is_none(),
            });
        }
        let condition = status.nodes.get(&node).filter(|progress| progress.answers)?.condition.as_ref()?;
        let fresh = !condition.failures.contains_key(own_faults::STALE);
        Some(NodeChecks { serves: condition.ready, fresh, stores: condition.writable })
    }

    fn health(&self, node: NodeId) -> HealthReport {
        let of = |state: HealthState| HealthReport { state: state.into(), ..HealthReport::default() };
        if node == self.consensus.node() {
            let ready = self.readiness.for_pulls().is_ok_and(|readiness| readiness.is_ready());
            return of(if ready { HealthState::Ok } else { HealthState::NotReady });
        }
        match self.peers.health().of(node) {
            PeerHealth::Healthy => of(HealthState::Ok),
            PeerHealth::Suspect { phi } => HealthReport { phi: Some(phi), ..of(HealthState::Suspect) },
            PeerHealth::Unreachable => of(HealthState::Gone),
            PeerHealth::NotReady => of(HealthState::NotReady),
            PeerHealth::Returning => of(HealthState::Returning),
            PeerHealth::Ejected { left } => {
                let ejected_ms = Some(u64::try_from(left.as_millis()).unwrap_or(u64::MAX));
                HealthReport { ejected_ms, ..of(HealthState::Ejected) }
            }
        }
    }
}

fn enforces_roles(node: NodeId, status: &ConsensusStatus, own: &BTreeMap<String, String>) -> Option<bool> {
    if !own.contains_key(OWN_ACCESS) {
        return Some(true);
    }
    let reported = if node == status.node { own } else { &status.nodes.get(&node)?.condition.as_ref()?.failures };
    Some(reported.get(OWN_ACCESS)? == AccessMode::Enforce.name())
}
