//! Builds the use cases of one node in layers. Each layer takes what it needs from those before it.

use crate::catalog::ImageCatalog;
use crate::repositories::Repositories;
use crate::stats::UsageStats;
use portolan_registry_access::access::{AccessAdmin, AccessControl, AccessSetup, AuditTrail, People};
use portolan_registry_base::config::RegistryConfig;
use portolan_registry_base::credentials::CredentialStore;
use portolan_registry_base::image::Images;
use portolan_registry_base::layers::LowerLayers;
use portolan_registry_base::settings::ReplicatedSettings;
use portolan_registry_base::state::{IntentWaits, StateServices};
use portolan_registry_base::tasks::RequestTasks;
use portolan_registry_cluster::admin::ClusterAdmin;
use portolan_registry_cluster::configured_access::ConfiguredAccess;
use portolan_registry_cluster::members::{DepartureTracker, Members};
use portolan_registry_cluster::node_maintenance::NodeMaintenance;
use portolan_registry_cluster::recovery::RecoveryServices;
use portolan_registry_cluster::routing::RoutingAdmin;
use portolan_registry_cluster::status::{
    FailureProbe, LoadMeter, OWN_ACCESS, ReadinessCheck, StatusReports, StatusSources, TrafficCounters,
};
use portolan_registry_cluster::storage::StorageAdmin;
use portolan_registry_cluster::tokens::JoinTokens;
use portolan_registry_cluster::trust::TrustAdmin;
use portolan_registry_content::admission::WriteAdmission;
use portolan_registry_content::list::Lists;
use portolan_registry_content::maintenance::ManifestMaintenance;
use portolan_registry_content::pull::Pulls;
use portolan_registry_content::push::Pushes;
use portolan_registry_content::services::ContentServices;
use portolan_registry_content::uploads::Uploads;
use portolan_registry_deletion::delete::Deletions;
use portolan_registry_deletion::gc::{GarbageCollection, ImageHolds};
use portolan_registry_deletion::lifecycle::{LifecycleAdmin, PullTimes, UsageReports};
use portolan_registry_downstreams::Downstreams;
use portolan_registry_events::{AllowedReceivers, EventService};
use portolan_registry_gates::{GateEvaluator, GateServices, SignatureChecks};
use portolan_registry_scanning::{Scans, WorkerSetup};
use portolan_registry_sites::Hub;
use portolan_registry_upstreams::Upstreams;
use portolan_workers::WorkerSet;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The access to the state, and the tasks of the node.
pub(crate) struct StateLayer {
    pub(crate) config: RegistryConfig,
    pub(crate) layers: LowerLayers,
    pub(crate) state: StateServices,
    pub(crate) credentials: Arc<CredentialStore>,
    pub(crate) tasks: TaskTracker,
    pub(crate) stop: CancellationToken,
    pub(crate) leaving: CancellationToken,
    pub(crate) workers: WorkerSet,
}

impl StateLayer {
    pub(crate) fn start(config: RegistryConfig, layers: LowerLayers) -> Self {
        let tasks = TaskTracker::new();
        let stop = CancellationToken::new();
        let leaving = stop.child_token();
        let workers = WorkerSet::new(&stop);
        let state = StateServices::start(&config, &layers, &tasks, &workers);
        let credentials = CredentialStore::start(&layers, &state, &workers);
        Self { config, layers, state, credentials, tasks, stop, leaving, workers }
    }
}

/// Blobs, manifests and tags, from their push to their deletion.
pub(crate) struct ContentLayer {
    pub(crate) shared: ContentServices,
    signatures: Arc<SignatureChecks>,
    pub(crate) pushes: Arc<Pushes>,
    pub(crate) lists: Lists,
    pub(crate) deletions: Deletions,
    pub(crate) holds: ImageHolds,
    pub(crate) lifecycle: LifecycleAdmin,
    pub(crate) images: Images,
    pub(crate) settings: ReplicatedSettings,
}

impl ContentLayer {
    pub(crate) fn start(base: &StateLayer) -> Self {
        let StateLayer { config, layers, state, leaving, .. } = base;
        let tasks = RequestTasks::new(base.tasks.clone(), base.stop.clone());
        let pulls = Arc::new(Pulls::new(state, &layers.replication, config));
        let usage = UsageReports::new(state);
        let signatures = SignatureChecks::new(state, &pulls, &tasks, &base.tasks);
        let admission = WriteAdmission::new(state, &usage, Arc::new(GateEvaluator::new(state, &signatures)));
        let uploads = Uploads::open(config, layers, &pulls, state, &tasks, admission.clone());
        let maintenance = ManifestMaintenance::new(layers.consensus.clone(), state, config.uploads.sweep_interval_ms);
        maintenance.start(&base.workers);
        Self {
            signatures,
            pushes: Arc::new(Pushes::new(config, layers, state, admission.clone())),
            lists: Lists::new(state, config.limits.clone()),
            deletions: Deletions::new(state, config),
            holds: ImageHolds::new(&layers.consensus, state),
            lifecycle: LifecycleAdmin::new(state),
            images: Images::new(layers, state, leaving),
            settings: ReplicatedSettings::new(layers, state, &config.limits),
            shared: ContentServices {
                config: config.clone(),
                layers: layers.clone(),
                state: state.clone(),
                tasks,
                credentials: Arc::clone(&base.credentials),
                admission,
                pulls,
                uploads,
                usage,
                gc: GarbageCollection::new(layers, state, config, leaving),
                pull_times: PullTimes::new(&layers.consensus, state),
            },
        }
    }
}

/// Identities, their rights, and the audit log.
pub(crate) struct AccessLayer {
    pub(crate) audit: Arc<AuditTrail>,
    pub(crate) people: Arc<People>,
    pub(crate) control: Arc<AccessControl>,
    pub(crate) principals: AccessAdmin,
}

impl AccessLayer {
    pub(crate) fn start(base: &StateLayer, setup: AccessSetup) -> Self {
        let StateLayer { config, layers, state, credentials, .. } = base;
        let audit = AuditTrail::new(&config.audit, &setup, layers, state);
        let people = People::new(layers, state, credentials);
        let control = AccessControl::new(setup, layers, state, &people);
        let principals = AccessAdmin::new(&control, &people, credentials, state);
        Self { audit, people, control, principals }
    }
}

/// The use cases that build on the content.
pub(crate) struct CapabilityLayer {
    pub(crate) repositories: Repositories,
    pub(crate) upstreams: Arc<Upstreams>,
    pub(crate) downstreams: Arc<Downstreams>,
    pub(crate) events: Arc<EventService>,
    pub(crate) hub: Arc<Hub>,
    pub(crate) scans: Arc<Scans>,
    pub(crate) gates: GateServices,
    pub(crate) catalog: ImageCatalog,
    pub(crate) stats: UsageStats,
}

impl CapabilityLayer {
    pub(crate) fn start(base: &StateLayer, content: &ContentLayer, node: &AccessSetup) -> Self {
        let StateLayer { layers, state, credentials, tasks, leaving, workers, .. } = base;
        let ContentLayer { shared, signatures, pushes, .. } = content;
        let upstreams = Upstreams::start(shared.clone(), workers);
        let allowed = AllowedReceivers::new(&node.node, &base.config.webhooks.allow_hosts);
        let scanner = WorkerSetup {
            config: base.config.scan.clone(),
            data_dir: node.data_dir.clone(),
            name: node.node.clone(),
            region: node.region.clone(),
            layers: layers.clone(),
            state: state.clone(),
            pulls: Arc::clone(&shared.pulls),
            uploads: Arc::clone(&shared.uploads),
        };
        Self {
            repositories: Repositories {
                pulls: Arc::clone(&shared.pulls),
                pushes: Arc::clone(pushes),
                lists: content.lists.clone(),
                deletions: content.deletions.clone(),
                upstreams: Arc::clone(&upstreams),
            },
            events: EventService::start(&layers.consensus, state, credentials, allowed, tasks, leaving, workers),
            downstreams: Downstreams::start(shared.clone(), &upstreams, workers),
            hub: Hub::start(shared.clone(), leaving, workers),
            scans: Scans::start(scanner, workers),
            gates: GateServices::new(shared.clone(), Arc::clone(signatures), pushes, &upstreams),
            catalog: ImageCatalog::new(state, &shared.pulls, signatures),
            stats: UsageStats::start(layers, state, workers),
            upstreams,
        }
    }
}

/// The members of the cluster, and its status. It comes last, because the status reports on all other layers.
pub(crate) struct ClusterLayer {
    pub(crate) traffic: Arc<TrafficCounters>,
    pub(crate) maintenance: Arc<NodeMaintenance>,
    pub(crate) reports: Arc<StatusReports>,
    pub(crate) members: Members,
    pub(crate) trust: Arc<TrustAdmin>,
    pub(crate) tokens: JoinTokens,
    pub(crate) storage: StorageAdmin,
    pub(crate) recovery: RecoveryServices,
    pub(crate) admin: ClusterAdmin,
    pub(crate) routing: RoutingAdmin,
}

impl ClusterLayer {
    pub(crate) fn start(
        base: &StateLayer,
        content: &ContentLayer,
        access: &AccessLayer,
        capabilities: &CapabilityLayer,
        node: AccessSetup,
    ) -> Self {
        let StateLayer { config, layers, state, credentials, stop, leaving, workers, .. } = base;
        let traffic = Arc::default();
        let maintenance = NodeMaintenance::new(Arc::clone(&layers.consensus));
        let configured_access = ConfiguredAccess::start(&layers.consensus, state, node.auth.enforces(), workers);
        let trust = TrustAdmin::new(layers, state, &node.data_dir);
        let departures = DepartureTracker::new(Arc::clone(&layers.consensus));
        workers.spawn("departures", Arc::clone(&departures).run_until(stop.clone()));
        let sources = StatusSources {
            load: LoadMeter::new(layers, &traffic, &content.shared.uploads),
            readiness: ReadinessCheck::new(layers, state, config.reads.clone(), leaving),
            departures: Arc::clone(&departures),
            maintenance: Arc::clone(&maintenance),
            audit: Arc::clone(&access.audit),
            probes: vec![
                FailureProbe::new(OWN_ACCESS, &access.control, AccessControl::own_mode),
                FailureProbe::new("users_missing", &access.people, People::missing_users),
                FailureProbe::new("bucket_failing", &Arc::new(layers.clone()), LowerLayers::own_bucket_fault),
                FailureProbe::new("credentials_unreadable", credentials, CredentialStore::failure),
                FailureProbe::new("encryption_failing", credentials, CredentialStore::conversion_failure),
                FailureProbe::new("intents_expiring", &state.intents, IntentWaits::failure),
                FailureProbe::new("upstream_failing", &capabilities.upstreams, Upstreams::failure),
                FailureProbe::new("tags_withheld", &capabilities.upstreams, Upstreams::overdue_tags),
                FailureProbe::new("gate_suspended", &capabilities.upstreams, Upstreams::suspended_gates),
                FailureProbe::new("downstream_failing", &capabilities.downstreams, Downstreams::failure),
                FailureProbe::new("downstream_withdrawn", &capabilities.downstreams, Downstreams::withdrawn),
                FailureProbe::new("site_failing", &capabilities.hub, Hub::failure),
                FailureProbe::new("webhook_failing", &capabilities.events, EventService::failure),
            ],
        };
        Self {
            traffic,
            maintenance,
            reports: Arc::new(StatusReports::new(layers, state, sources, workers)),
            members: Members::new(layers, state, &departures, &trust, credentials),
            trust,
            tokens: JoinTokens::new(layers, state, node.join_options),
            storage: StorageAdmin::new(layers, state, credentials),
            recovery: RecoveryServices::new(layers, state, workers, stop),
            admin: ClusterAdmin::new(Arc::clone(&layers.consensus), state, configured_access),
            routing: RoutingAdmin::new(state),
        }
    }
}
