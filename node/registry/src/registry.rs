//! The use cases of one node, their start and their shutdown.

use crate::assembly::{AccessLayer, CapabilityLayer, ClusterLayer, ContentLayer, StateLayer};
use crate::catalog::ImageCatalog;
use crate::repositories::Repositories;
use crate::stats::UsageStats;
use portolan_consensus::{StateHash, StateHashError};
use portolan_meta::query::calendar;
use portolan_peer::QuestionHandlers;
use portolan_registry_access::access::{AccessAdmin, AccessControl, AccessSetup, AuditTrail, People};
use portolan_registry_base::config::RegistryConfig;
use portolan_registry_base::credentials::CredentialStore;
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::image::Images;
use portolan_registry_base::layers::LowerLayers;
use portolan_registry_base::settings::ReplicatedSettings;
use portolan_registry_base::state::{ChangeFence, RegionalChecks};
use portolan_registry_base::telemetry;
use portolan_registry_cluster::admin::ClusterAdmin;
use portolan_registry_cluster::members::Members;
use portolan_registry_cluster::node_maintenance::NodeMaintenance;
use portolan_registry_cluster::recovery::RecoveryServices;
use portolan_registry_cluster::routing::RoutingAdmin;
use portolan_registry_cluster::status::{Readiness, StatusReports, TrafficCounters};
use portolan_registry_cluster::storage::StorageAdmin;
use portolan_registry_cluster::tokens::JoinTokens;
use portolan_registry_cluster::trust::TrustAdmin;
use portolan_registry_content::list::Lists;
use portolan_registry_content::pull::Pulls;
use portolan_registry_content::push::Pushes;
use portolan_registry_content::uploads::Uploads;
use portolan_registry_deletion::delete::Deletions;
use portolan_registry_deletion::gc::{GarbageCollection, ImageHolds};
use portolan_registry_deletion::lifecycle::{LifecycleAdmin, PullTimes, UsageReports};
use portolan_registry_downstreams::Downstreams;
use portolan_registry_events::EventService;
use portolan_registry_gates::GateServices;
use portolan_registry_scanning::Scans;
use portolan_registry_sites::Hub;
use portolan_registry_upstreams::Upstreams;
use portolan_workers::WorkerSet;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

const AUDIT_WORKER: &str = "audit";

/// The registry of one node.
pub struct Registry {
    /// The requests of clients for manifests, blobs, tags and referrers.
    pub repositories: Repositories,
    /// Pulls of stored manifests and blobs.
    pub pulls: Arc<Pulls>,
    /// Uploads and mounts of blobs.
    pub uploads: Arc<Uploads>,
    /// Pushes of manifests.
    pub pushes: Arc<Pushes>,
    /// Signatures, gates, promotion and quarantine.
    pub gates: GateServices,
    /// Vulnerability scans.
    pub scans: Arc<Scans>,
    /// Caches of other registries, and migrations.
    pub upstreams: Arc<Upstreams>,
    /// The registries to which the cluster pushes.
    pub downstreams: Arc<Downstreams>,
    /// The feed of events, and webhooks.
    pub events: Arc<EventService>,
    /// The sites that follow this cluster.
    pub hub: Arc<Hub>,
    /// Deletions of tags, manifests and blobs.
    pub deletions: Deletions,
    /// The garbage collection, the trash and purges.
    pub gc: Arc<GarbageCollection>,
    /// Protection of images from deletion.
    pub holds: ImageHolds,
    /// Retention rules, immutable tags and quotas.
    pub lifecycle: LifecycleAdmin,
    /// The size of repositories.
    pub usage: Arc<UsageReports>,
    /// Usage statistics.
    pub stats: UsageStats,
    /// The pulls through this node.
    pub pull_times: Arc<PullTimes>,
    /// Lists of tags, repositories and referrers, and the history of tags.
    pub lists: Lists,
    /// The durability of images in each region.
    pub images: Images,
    /// Search, folders, tags, and the parts of images.
    pub catalog: ImageCatalog,
    /// Settings of repositories, and bandwidth limits.
    pub settings: ReplicatedSettings,
    /// Members and voters of the cluster.
    pub members: Members,
    /// The disks or the bucket of each region.
    pub storage: StorageAdmin,
    /// Tokens for new members.
    pub tokens: JoinTokens,
    /// The CA that signs the certificates of the nodes.
    pub trust: Arc<TrustAdmin>,
    /// Who sends a request, and what they may do.
    pub access: Arc<AccessControl>,
    /// Users, robots, groups, their roles, and identity providers.
    pub principals: AccessAdmin,
    /// Sign-in at identity providers.
    pub people: Arc<People>,
    /// Encrypted credentials and their keys.
    pub credentials: Arc<CredentialStore>,
    /// The audit log of this node.
    pub audit: Arc<AuditTrail>,
    /// Reports about the cluster.
    pub reports: Arc<StatusReports>,
    /// Leadership transfer, and the end of an upgrade.
    pub admin: ClusterAdmin,
    /// The regions to which DNS and load balancers should lead clients.
    pub routing: RoutingAdmin,
    /// Backups, drills, and other use cases for disasters.
    pub recovery: RecoveryServices,
    /// The planned stop of this node.
    pub maintenance: Arc<NodeMaintenance>,
    pub(crate) layers: LowerLayers,
    config: RegistryConfig,
    traffic: Arc<TrafficCounters>,
    regional: Arc<RegionalChecks>,
    /// Writers of uploads and long reads. They continue after the client has disconnected, so that received bytes are
    /// kept.
    tasks: TaskTracker,
    stop: CancellationToken,
    /// Cancelled before the ports close, and with `stop`. From then on the node is not ready, so that load balancers
    /// use other nodes, and requests that wait for an image fail, so that clients ask another node.
    leaving: CancellationToken,
    /// The background work.
    pub workers: WorkerSet,
}

impl Registry {
    /// Starts the registry: resumes the upload sessions that an earlier start of this node left on disk, and starts the
    /// background workers. [`Registry::shutdown`] ends them.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    #[must_use]
    pub fn start(config: RegistryConfig, layers: LowerLayers, setup: AccessSetup) -> Arc<Self> {
        telemetry::describe();
        let base = StateLayer::start(config, layers);
        let content = ContentLayer::start(&base);
        let capabilities = CapabilityLayer::start(&base, &content, &setup);
        let access = AccessLayer::start(&base, setup.clone());
        let cluster = ClusterLayer::start(&base, &content, &access, &capabilities, setup);
        Arc::new(Self {
            repositories: capabilities.repositories,
            pulls: content.shared.pulls,
            uploads: content.shared.uploads,
            pushes: content.pushes,
            gates: capabilities.gates,
            scans: capabilities.scans,
            upstreams: capabilities.upstreams,
            downstreams: capabilities.downstreams,
            events: capabilities.events,
            hub: capabilities.hub,
            deletions: content.deletions,
            gc: content.shared.gc,
            holds: content.holds,
            lifecycle: content.lifecycle,
            usage: content.shared.usage,
            stats: capabilities.stats,
            pull_times: content.shared.pull_times,
            lists: content.lists,
            images: content.images,
            catalog: capabilities.catalog,
            settings: content.settings,
            members: cluster.members,
            storage: cluster.storage,
            tokens: cluster.tokens,
            trust: cluster.trust,
            access: access.control,
            principals: access.principals,
            people: access.people,
            credentials: base.credentials,
            audit: access.audit,
            reports: cluster.reports,
            admin: cluster.admin,
            routing: cluster.routing,
            recovery: cluster.recovery,
            maintenance: cluster.maintenance,
            layers: base.layers,
            config: base.config,
            traffic: cluster.traffic,
            regional: base.state.regional,
            tasks: base.tasks,
            stop: base.stop,
            leaving: base.leaving,
            workers: base.workers,
        })
        .with_workers()
    }

    fn with_workers(self: Arc<Self>) -> Arc<Self> {
        let (workers, stop, reports) = (&self.workers, || self.stop.clone(), Arc::clone(&self.reports));
        let is_ready = move || reports.readiness.for_pulls().is_ok_and(|readiness| readiness.is_ready());
        workers.spawn("upload_sweep", Arc::clone(&self.uploads).sweep_until(stop()));
        workers.spawn("load", Arc::clone(&self.reports).publish_load(stop()));
        workers.spawn("warnings", Arc::clone(&self.reports).watch_warnings(stop()));
        workers.spawn("node_maintenance", Arc::clone(&self.maintenance).end_when_ready(is_ready, stop()));
        workers.spawn("token_keys", Arc::clone(&self.access).run_until(stop()));
        workers.spawn("people", Arc::clone(&self.people).run_until(stop()));
        workers.spawn(AUDIT_WORKER, Arc::clone(&self.audit).run_until(Arc::clone(&self.access), stop()));
        workers.spawn("pull_times", Arc::clone(&self.pull_times).run_until(self.leaving.clone(), stop()));
        Arc::clone(&self.gc).start(workers);
        self
    }

    /// The handlers of the questions of other nodes, for the peer server.
    #[must_use]
    pub fn question_handlers(&self) -> QuestionHandlers {
        let mut handlers = self.layers.consensus.question_handlers();
        ChangeFence::answer(&self.layers.consensus, &mut handlers);
        self.layers.replication.answer(&mut handlers);
        self.regional.answer(&mut handlers);
        self.credentials.answer(&mut handlers);
        self.upstreams.answer(&mut handlers);
        self.downstreams.answer(&mut handlers);
        self.storage.answer(&mut handlers);
        self.audit.answer(&mut handlers);
        self.trust.answer(&mut handlers);
        self.recovery.scrub.answer(&mut handlers);
        handlers
    }

    /// Whether a request would be missing in the audit log.
    #[must_use]
    pub fn is_audit_failing(&self) -> bool {
        self.audit.is_failing() || self.workers.failures().contains_key(AUDIT_WORKER)
    }

    /// The settings of the registry.
    #[must_use]
    pub fn config(&self) -> &RegistryConfig {
        &self.config
    }

    /// The region of this node.
    #[must_use]
    pub fn region(&self) -> &str {
        self.layers.replication.region()
    }

    /// Counters of client traffic, which `api` increments.
    #[must_use]
    pub fn traffic(&self) -> &Arc<TrafficCounters> {
        &self.traffic
    }

    /// The cluster time, in milliseconds since the Unix epoch. Reports have times of the same clock.
    #[must_use]
    pub fn now_ms(&self) -> u64 {
        self.layers.consensus.time().at_ms
    }

    /// The cluster time without the time that a start in the future has skipped. Compare the reported ends of roles and
    /// secrets with this.
    #[must_use]
    pub fn calendar_ms(&self) -> u64 {
        // It only serves texts such as "in 3 days", so a failed read need not fail a page.
        self.layers.consensus.local().read(calendar).unwrap_or_default().date_ms(self.now_ms())
    }

    /// The hash of the applied state, and the log index that it belongs to. Nodes of one version have the same hash at
    /// the same index.
    ///
    /// # Errors
    /// See [`StateHashError`].
    pub async fn state_hash(&self) -> Result<StateHash, StateHashError> {
        self.layers.consensus.state_hash().await
    }

    /// Whether this node can serve pulls: it has joined the cluster, the cluster has confirmed its start, its state is
    /// at most `reads.ready_lag_entries` behind the known commits, its disk is readable, and it is not stopping. A
    /// leader is not necessary, because pulls by digest work without one.
    ///
    /// # Errors
    /// `View`.
    pub fn pull_readiness(&self) -> Result<Readiness, RegistryError> {
        self.reports.readiness.for_pulls()
    }

    /// Whether this node can serve pulls, is not cut off from the majority, and its region is in the routing. Makes no
    /// call. A check through a load balancer names the region that it expects, because the balancer may choose another.
    ///
    /// # Errors
    /// `View`.
    pub fn fresh_readiness(&self, expected_region: Option<&str>) -> Result<Readiness, RegistryError> {
        self.reports.readiness.for_current_tags(expected_region)
    }

    /// Whether this node has lost contact with its cluster, or is about to lose it for lack of disk space. It reads no
    /// state, so each response may ask.
    #[must_use]
    pub fn is_stale(&self) -> bool {
        self.reports.readiness.staleness().is_some() || self.layers.consensus.is_short_of_space()
    }

    /// Whether this node can accept pushes: it can serve pulls, it can store, and a leader answers or is being elected.
    ///
    /// # Errors
    /// `View`.
    pub async fn push_readiness(&self) -> Result<Readiness, RegistryError> {
        self.reports.readiness.for_pushes().await
    }

    /// Checks at an interval whether the disk can be read and written, until `stop` is cancelled.
    pub async fn watch_disk(&self, every: Duration, stop: &CancellationToken) {
        self.reports.readiness.watch_disk(every, stop).await;
    }

    /// Reports the node as not ready before it stops. The node still serves all requests.
    pub fn leave(&self) {
        self.leaving.cancel();
    }

    /// Stops the workers and the running uploads, whose bytes stay for a resumption, and awaits every task.
    pub async fn shutdown(&self) {
        self.workers.shutdown().await;
        self.tasks.close();
        self.tasks.wait().await;
    }
}
