//! The use cases of one node, their start and their shutdown.

use crate::catalog::ImageCatalog;
use crate::stats::UsageStats;
use portolan_consensus::{StateHash, StateHashError};
use portolan_peer::QuestionHandlers;
use portolan_registry_access::access::{AccessAdmin, AccessControl, AccessSetup, AuditTrail, People};
use portolan_registry_base::config::RegistryConfig;
use portolan_registry_base::credentials::CredentialStore;
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::image::Images;
use portolan_registry_base::layers::LowerLayers;
use portolan_registry_base::settings::ReplicatedSettings;
use portolan_registry_base::state::{ChangeFence, IntentWaits, RegionalChecks, StateServices};
use portolan_registry_base::tasks::RequestTasks;
use portolan_registry_base::telemetry;
use portolan_registry_cluster::admin::ClusterAdmin;
use portolan_registry_cluster::members::{DepartureTracker, Members};
use portolan_registry_cluster::node_maintenance::NodeMaintenance;
use portolan_registry_cluster::recovery::RecoveryServices;
use portolan_registry_cluster::status::{
    FailureProbe, LoadMeter, Readiness, ReadinessCheck, StatusReports, TrafficCounters,
};
use portolan_registry_cluster::storage::StorageAdmin;
use portolan_registry_cluster::tokens::JoinTokens;
use portolan_registry_cluster::trust::TrustAdmin;
use portolan_registry_content::admission::WriteAdmission;
use portolan_registry_content::list::Lists;
use portolan_registry_content::maintenance::ManifestMaintenance;
use portolan_registry_content::pull::Pulls;
use portolan_registry_content::push::Pushes;
use portolan_registry_content::uploads::Uploads;
use portolan_registry_deletion::delete::Deletions;
use portolan_registry_deletion::gc::{GarbageCollection, ImageHolds};
use portolan_registry_deletion::lifecycle::{LifecycleAdmin, PullTimes, UsageReports};
use portolan_registry_events::EventService;
use portolan_registry_gates::{GateEvaluator, GateServices, SignatureChecks};
use portolan_registry_scanning::{Scans, WorkerSetup};
use portolan_registry_upstreams::{UpstreamServices, Upstreams};
use portolan_workers::WorkerSet;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

const AUDIT_WORKER: &str = "audit";

/// The registry of one node.
pub struct Registry {
    /// Pulls of manifests and blobs.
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
    /// The feed of events, and webhooks.
    pub events: Arc<EventService>,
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
    pub fn start(config: RegistryConfig, layers: LowerLayers, access: AccessSetup) -> Arc<Self> {
        telemetry::describe();
        let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());
        let (leaving, workers) = (stop.child_token(), WorkerSet::new(&stop));
        let (consensus, state) = (&layers.consensus, StateServices::start(&config, &layers, &tasks, &workers));
        let StateServices { reader, long_reads, regional, writer, fence, intents } = state.clone();
        let audit = AuditTrail::new(&config.audit, &access, &layers, &writer);
        let credentials = CredentialStore::start(&layers, (&reader, &writer), &workers);
        let people = People::new(&layers, &reader, &writer, &credentials);
        let events = EventService::start(consensus, &state, &credentials, (&tasks, &leaving), &workers);
        let (content, signatures) = open_content(&config, &layers, state, (&tasks, &stop), &credentials);
        let scans = start_scans(&content, &access, &workers);
        let access = AccessControl::new(access, &layers, (&reader, &writer), &people);
        let UpstreamServices { admission, pulls, uploads, usage, pull_times, .. } = content.clone();
        let upstreams = Upstreams::start(content.clone(), &workers);
        let pushes = Arc::new(Pushes::new(&config, &layers, &reader, &writer, admission));
        let (traffic, departures) = (Arc::default(), DepartureTracker::new(Arc::clone(consensus)));
        let readiness = ReadinessCheck::new(&layers, &reader, config.reads.clone(), &leaving);
        let maintenance = NodeMaintenance::new(Arc::clone(consensus));
        let (load, watched) = (LoadMeter::new(&layers, &traffic, &uploads), (&departures, &maintenance, &audit));
        let probes = failure_probes(&people, &credentials, &intents, &upstreams, &events);
        let reports =
            Arc::new(StatusReports::new(&layers, &reader, &long_reads, (load, readiness), watched, &workers, probes));
        ManifestMaintenance::new(consensus.clone(), writer.clone(), config.uploads.sweep_interval_ms).start(&workers);
        let gc = GarbageCollection::new(&layers, (&reader, &long_reads), (&writer, &fence), &config, &leaving);
        workers.spawn("departures", Arc::clone(&departures).run_until(stop.clone()));
        let trust = TrustAdmin::new(consensus, &reader, &writer);
        Arc::new(Self {
            catalog: ImageCatalog::new(&reader, &long_reads, &pulls, &signatures),
            storage: StorageAdmin::new(&layers, &content.state, &credentials),
            stats: UsageStats::start(&layers, &content.state, &workers),
            gates: GateServices::new(content, signatures, &pushes, &upstreams),
            scans,
            pulls,
            uploads,
            upstreams,
            events,
            pushes,
            deletions: Deletions::new(Arc::clone(&reader), writer.clone(), fence.clone(), &config),
            gc,
            holds: ImageHolds::new(consensus, (&reader, &long_reads), &writer),
            lifecycle: LifecycleAdmin::new((&reader, &long_reads), (&writer, &fence)),
            usage,
            pull_times,
            lists: Lists::new(Arc::clone(&reader), config.limits.clone()),
            images: Images::new(&layers, &reader, &long_reads, &leaving),
            settings: ReplicatedSettings::new(&layers, &reader, &long_reads, (&writer, &fence), &config.limits),
            members: Members::new(&layers, (&reader, &long_reads, &writer), &departures, &trust, &credentials),
            tokens: JoinTokens::new(&layers, &reader, &writer),
            trust,
            principals: AccessAdmin::new(&access, &people, &credentials, (&reader, &writer, &fence), &long_reads),
            access,
            people,
            credentials,
            audit,
            reports,
            recovery: RecoveryServices::new(&layers, (&reader, &long_reads), &writer, (&workers, &stop)),
            admin: ClusterAdmin::new(Arc::clone(consensus), reader, writer),
            maintenance,
            layers,
            config,
            traffic,
            regional,
            tasks,
            stop,
            leaving,
            workers,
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
        self.regional.answer(&mut handlers);
        self.credentials.answer(&mut handlers);
        self.upstreams.answer(&mut handlers);
        self.storage.answer(&mut handlers);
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

    /// Whether this node can serve pulls, and is not cut off from the majority. Makes no call.
    ///
    /// # Errors
    /// `View`.
    pub fn fresh_readiness(&self) -> Result<Readiness, RegistryError> {
        self.reports.readiness.for_current_tags()
    }

    /// Whether this node can accept pushes: it can serve pulls, its disk has space, and a leader answers.
    ///
    /// # Errors
    /// `View`.
    pub async fn push_readiness(&self) -> Result<Readiness, RegistryError> {
        self.reports.readiness.for_pushes().await
    }

    /// Checks at an interval whether the disk is readable, for [`Self::pull_readiness`], until `stop` is cancelled.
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

/// Creates the services of blobs and manifests, which clients and upstreams share.
fn open_content(
    config: &RegistryConfig,
    layers: &LowerLayers,
    state: StateServices,
    (tracker, stop): (&TaskTracker, &CancellationToken),
    credentials: &Arc<CredentialStore>,
) -> (UpstreamServices, Arc<SignatureChecks>) {
    let tasks = RequestTasks::new(tracker.clone(), stop.clone());
    let pulls = Arc::new(Pulls::new((&state.reader, &state.regional), &layers.replication, config));
    let usage = UsageReports::new(&state.reader, &state.long_reads);
    let signatures = SignatureChecks::new(&state.reader, &pulls, &tasks, tracker);
    let admission =
        WriteAdmission::new(&state.reader, &usage, Arc::new(GateEvaluator::new(&state.reader, &signatures)));
    let uploads = Uploads::open(config, layers, &pulls, &state.writer, &tasks, admission.clone());
    let pull_times = PullTimes::new(&layers.consensus, &state.writer);
    let (config, layers, credentials) = (config.clone(), layers.clone(), Arc::clone(credentials));
    (
        UpstreamServices { config, layers, state, tasks, credentials, admission, pulls, uploads, usage, pull_times },
        signatures,
    )
}

fn start_scans(content: &UpstreamServices, node: &AccessSetup, workers: &WorkerSet) -> Arc<Scans> {
    let UpstreamServices { config, layers, state, pulls, uploads, .. } = content.clone();
    let AccessSetup { data_dir, node: name, region, .. } = node.clone();
    Scans::start(WorkerSetup { config: config.scan, data_dir, name, region, layers, state, pulls, uploads }, workers)
}

fn failure_probes(
    people: &Arc<People>,
    credentials: &Arc<CredentialStore>,
    intents: &Arc<IntentWaits>,
    upstreams: &Arc<Upstreams>,
    events: &Arc<EventService>,
) -> Vec<FailureProbe> {
    vec![
        FailureProbe::new("users_missing", people, People::missing_users),
        FailureProbe::new("credentials_unreadable", credentials, CredentialStore::failure),
        FailureProbe::new("encryption_failing", credentials, CredentialStore::conversion_failure),
        FailureProbe::new("intents_expiring", intents, IntentWaits::failure),
        FailureProbe::new("upstream_failing", upstreams, Upstreams::failure),
        FailureProbe::new("webhook_failing", events, EventService::failure),
    ]
}
