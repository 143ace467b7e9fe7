//! Starts a node, from the lowest crate up, and stops it in reverse order.
//!
//! ```text
//!  lock the data folder, check the master key, bind all ports
//!    peer server (answers only hello) ── identity: from the data folder, or from the listed members
//!      preload: at the first start, the state of the nearest node
//!      log, state, blobs
//!        consensus ── replication ── registry ── peer server answers all calls
//!          boot: the cluster registers this start
//!            public API
//! ```

use crate::boot::{StartProposal, VersionFence};
use crate::condition::registry_url;
use crate::enrollment::options::join_options;
use crate::folder_history::{LocalFolderHistory, MemberAnswers};
use crate::http_ports::{PublicPort, start_ops};
use crate::listeners::{Listeners, NodeTls};
use crate::members::{other_members, static_members};
use crate::net::PeerNetwork;
use crate::peer_tls::PeerCertificateRenewal;
use crate::recovery::{follow_later_epoch, restart_with};
use crate::stop::{StopTimes, drain, max_silence};
use crate::storage::NodeStorage;
use crate::task_group::TaskGroup;
use crate::telemetry::Telemetry;
use crate::{boot, bootstrap, condition, folder_history, master_key, preload, recorder, recovery};
use metrics_exporter_prometheus::PrometheusHandle;
use portolan_api::StartProgress;
use portolan_auth::{AdminToken, AuthMode};
use portolan_config::config::NodeConfig;
use portolan_config::data_dir;
use portolan_config::own_address::is_own_address;
use portolan_consensus::{Consensus, LocalNode};
use portolan_keyring::Keyring;
use portolan_meta::id::NodeId;
use portolan_meta::query;
use portolan_peer::{LogPosition, PeerIdentity, Peers, Rejection};
use portolan_process::admin;
use portolan_process::error::CommandError;
use portolan_process::sabotage::version;
use portolan_process::setup::NodeSetup;
use portolan_registry::{AccessSetup, LowerLayers, Registry};
use portolan_replication::{NodeLocality, Replication};
use portolan_store::{Blobs, DataDir, FolderIdentity, StateDatabase, StoreError};
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Time limit for the commit of pushes whose clients have disconnected, after all other requests have ended.
const DISCONNECTED_PUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Minimum time between the end of readiness and a requested stop.
const LAST_REPORTS_WINDOW: Duration = Duration::from_millis(300);

/// Slower steps of a stop are logged.
const SLOW_STEP: Duration = Duration::from_secs(1);

pub struct RunningNode {
    storage: NodeStorage,
    peers: Arc<Peers>,
    consensus: Arc<Consensus>,
    replication: Arc<Replication>,
    registry: Arc<Registry>,
    /// The public API. It stops first.
    public: PublicPort,
    /// Health and metrics. It stops last, so that it reports the stop.
    ops: TaskGroup,
    /// Background tasks, such as the boot proposal and the update of gauges.
    background: TaskGroup,
    /// The peer server. It stops after consensus.
    peer_server: TaskGroup,
    /// Gets a rejection when the other nodes refuse this node permanently.
    rejection: watch::Receiver<Option<Rejection>>,
    history: LocalFolderHistory,
    times: StopTimes,
    /// Locks the folder until the process ends, so that no other process works on it.
    folder: DataDir,
}

impl RunningNode {
    /// Starts a node. Returns once it serves; it may not have a leader yet.
    ///
    /// # Errors
    /// Fails if a step fails. Tasks that are still running then end with the runtime.
    pub async fn start(
        config: NodeConfig,
        config_path: &Path,
        keys: Arc<Keyring>,
        metrics: PrometheusHandle,
        stop: &CancellationToken,
    ) -> Result<Self, CommandError> {
        let mut node_tls = NodeTls::load(&config)?;
        let folder = lock_folder(&config.node.data_dir)?;
        let mut history = LocalFolderHistory::load(&config, config_path, &folder)?;
        master_key::check_folder(&config, &keys, &node_tls).await?;
        let known = bootstrap::known_identity(&config, &folder)?;
        let admin = AdminToken::new(&admin::load_or_create_token(folder.path())?);
        let listeners = Listeners::bind(&config).await?;
        log_start(&config);

        let (serving, progress) = (Arc::new(OnceLock::new()), StartProgress::default());
        let mut ops = start_ops(&config, Arc::clone(&serving), progress.clone(), listeners.ops, metrics.clone());
        let tls = node_tls.public.take();
        let mut public = PublicPort::open(&config, listeners.public, tls, progress.clone(), known.is_some());
        let (net, mut peer_server) = PeerNetwork::open(&config, &node_tls, listeners.peer, known.as_ref());
        let found = find_identity((&config, config_path), (&folder, &keys), &net, known, &progress, stop).await;
        if found.is_err() {
            for group in [&mut public.group, &mut peer_server, &mut ops] {
                group.finish().await;
            }
        }
        let (identity, epoch, setup) = found?;
        net.mark_as_member(&identity);
        let first_identity = history.begin(&identity, epoch)?;
        preload::load_state(&config, (&folder, setup.as_ref()), &net, first_identity, &progress, stop).await?;
        let storage = NodeStorage::open(&folder, &config, Arc::clone(&keys)).await?;
        let local = local_node(&identity, epoch, &storage.state, &history)?;
        let own_identity = history.identity(&local, &storage.log, &storage.state)?;
        net.load_peers(own_identity.epoch, &storage.log, &storage.state)?;
        let answers = ask_members(&config, (&net, &storage), setup.as_ref(), &own_identity, &mut history).await?;

        let (layers, registry) = start_layers(&config, admin, (&net, &storage), &local, setup.as_ref()).await?;
        let LowerLayers { consensus, replication, .. } = layers;
        let level = answers.founding_level();
        let proposal = StartProposal::new(&consensus, level, config.auth.enforces(), &net.peers, folder.path(), setup);
        let proposal = proposal.secure(&consensus).await?;
        let fence = VersionFence::new(folder.path(), identity, Arc::clone(&net.peers));
        let mut background = start_background(&config, &local, &storage, metrics);
        watch_cluster(&mut background, &consensus, &net, &storage, (proposal, fence));
        master_key::watch(&mut background, &config, &consensus, keys);
        report_condition(&mut background, &config, &registry, &consensus, &storage.blobs);
        start_renewals(&mut background, node_tls.renewal, &config, &net, &consensus);
        progress.set("waiting for the cluster to confirm this start", "");
        public.serve(&config, &registry, stop).await;
        // Set once per process, and only after the public port is open: the ops port must not report the node as ready
        // earlier.
        let _ = serving.set(Arc::clone(&registry));
        log_serving(&local, &registry);
        Ok(Self {
            storage,
            rejection: net.rejection(),
            peers: net.peers,
            consensus,
            replication,
            registry,
            public,
            ops,
            background,
            peer_server,
            history,
            times: StopTimes::of(&config),
            folder,
        })
    }

    /// Runs until `stop` is cancelled or a part ends unexpectedly.
    ///
    /// # Errors
    /// Fails if a part ends unexpectedly, Raft fails, the node has to start again, or the other nodes refuse this node
    /// permanently.
    pub async fn run_until(&mut self, stop: &CancellationToken) -> Result<(), CommandError> {
        tokio::select! {
            biased;
            rejection = wait_for_rejection(&mut self.rejection) => Err(self.history.exclude(&rejection)),
            () = stop.cancelled() => Ok(()),
            restart = self.registry.recovery.restarts.requested() => {
                Err(restart_with(self.registry.recovery.cluster.task().as_ref(), self.folder.path(), restart))
            }
            // The state of this node no longer changes, so its responses would become more and more outdated.
            error = self.consensus.failed() => Err(CommandError::Consensus(error)),
            ended = self.public.group.next_unexpected_end() => ended,
            ended = self.ops.next_unexpected_end() => ended,
            ended = self.background.next_unexpected_end() => ended,
            ended = self.peer_server.next_unexpected_end() => ended,
        }
    }

    /// Begins the maintenance of this node. While another node is in maintenance, this one serves as before, for at
    /// most `limits.maintenance_wait_ms`.
    ///
    /// # Errors
    /// Fails if a part ends unexpectedly meanwhile.
    pub async fn begin_maintenance(&mut self) -> Result<(), CommandError> {
        let (max_wait, stop_limit) = (self.times.maintenance_wait, self.times.shutdown);
        if max_wait.is_zero() {
            return Ok(());
        }
        let (registry, never) = (Arc::clone(&self.registry), CancellationToken::new());
        tokio::select! {
            () = registry.maintenance.begin(max_wait, stop_limit) => Ok(()),
            ended = self.run_until(&never) => ended,
        }
    }

    /// Reports that the node is not ready and continues to serve, so that load balancers use other nodes before the
    /// port closes.
    ///
    /// # Errors
    /// Fails if a part ends unexpectedly meanwhile.
    pub async fn leave(&mut self) -> Result<(), CommandError> {
        self.registry.leave();
        self.public.leave();
        self.times.leaving_since = Some(Instant::now());
        let leave = self.times.leave;
        tracing::info!(leave_ms = leave.as_millis() as u64, "no longer ready; serving until load balancers notice");
        let never = CancellationToken::new();
        tokio::time::timeout(leave, self.run_until(&never)).await.unwrap_or(Ok(()))
    }

    /// Keeps the quorum for a moment, so that nodes that stop together can report their last pulls.
    pub async fn wait_for_last_reports(&mut self) {
        self.registry.leave();
        let since = *self.times.leaving_since.get_or_insert_with(Instant::now);
        if self.consensus.status().nodes.len() > 1 {
            tokio::time::sleep_until(since + LAST_REPORTS_WINDOW.min(self.times.shutdown / 10)).await;
        }
    }

    /// Transfers the leadership, and waits for the pulls and uploads that advance.
    ///
    /// # Errors
    /// Fails if Raft fails meanwhile.
    pub async fn finish_transfers(&mut self, signalled_at: Instant) -> Result<(), CommandError> {
        self.transfer_leadership().await;
        let ended = tokio::select! {
            () = drain(&self.registry, &mut self.public.group, &self.times, signalled_at) => Ok(()),
            error = self.consensus.failed() => Err(CommandError::Consensus(error)),
        };
        // The other steps keep half of the limit, however long the transfers took.
        self.times.leaving_since = self.times.leaving_since.max(Instant::now().checked_sub(self.times.shutdown / 2));
        ended
    }

    /// Stops the parts of the node in reverse order, within the configured time limit.
    ///
    /// # Errors
    /// Fails if the stop takes longer.
    pub async fn stop(self) -> Result<(), CommandError> {
        let (began, limit) = (self.times.leaving_since.unwrap_or_else(Instant::now), self.times.shutdown);
        // A quarter of the time is for the other steps, however long requests in flight take.
        let drain_deadline = began + max_silence(limit);
        match tokio::time::timeout_at(began + limit, self.shut_down(drain_deadline)).await {
            Ok(()) => {
                tracing::info!(took_ms = began.elapsed().as_millis() as u64, "stopped");
                Ok(())
            }
            Err(_) => Err(CommandError::ShutdownTimeout(limit)),
        }
    }

    async fn shut_down(mut self, drain_deadline: Instant) {
        self.registry.leave();
        // The leadership goes first, so that writes at other nodes do not wait for an election.
        let _ = tokio::time::timeout_at(drain_deadline, self.transfer_leadership()).await;
        if tokio::time::timeout_at(drain_deadline, stop_step("the public API", self.public.group.finish()))
            .await
            .is_err()
        {
            tracing::warn!("cutting requests in flight: they take longer than the stop may wait");
            self.public.group.tasks.shutdown().await;
        }
        // A push whose client has disconnected may wait for a quorum that is stopping as well. The shutdown of
        // consensus ends that wait.
        let mut registry = std::pin::pin!(self.registry.shutdown());
        let drained = tokio::time::timeout(DISCONNECTED_PUSH_TIMEOUT, &mut registry).await;
        stop_step("replication", self.replication.shutdown()).await;
        stop_step("the background tasks", self.background.finish()).await;
        stop_step("consensus", self.consensus.shutdown()).await;
        if drained.is_err() {
            stop_step("the registry", registry).await;
        }
        stop_step("the peer server", self.peer_server.finish()).await;
        stop_step("the ops port", self.ops.finish()).await;
        self.peers.set_members(Vec::new());
        let storage = self.storage;
        let flushed = tokio::task::spawn_blocking(move || {
            let result = storage.state.flush().map_err(CommandError::start("flushing the state"));
            storage.log.close();
            result
        });
        match flushed.await {
            Ok(Ok(())) => {}
            // No data is lost, because the Raft log has all changes.
            Ok(Err(error)) => tracing::warn!(%error, "cannot flush the state"),
            Err(error) => tracing::error!(%error, "the flush of the state panicked"),
        }
    }

    /// Transfers the leadership to the voter that is suited best, if this node leads and another voter answers.
    async fn transfer_leadership(&self) {
        if !self.consensus.status().is_leader() {
            return;
        }
        let deadline = Instant::now() + self.times.handover;
        match tokio::time::timeout_at(deadline, self.consensus.transfer_leadership(None, deadline)).await {
            Ok(Ok(change)) => {
                let name = self.peers.name(change.leader);
                tracing::info!(leader = change.leader.0, name, "transferred the leadership");
            }
            // The last running voter has no successor.
            Ok(Err(error)) => tracing::info!(%error, "did not transfer the leadership"),
            Err(_) => tracing::info!("no voter has taken over the leadership yet"),
        }
    }
}

/// Returns when the other nodes refuse this one permanently.
async fn wait_for_rejection(receiver: &mut watch::Receiver<Option<Rejection>>) -> Rejection {
    match receiver.wait_for(Option::is_some).await.map(|rejection| rejection.clone()) {
        Ok(Some(rejection)) => rejection,
        Ok(None) | Err(_) => std::future::pending().await,
    }
}

/// The identity of this node, from its data folder or from its peers, and what its first start in the current epoch has
/// to do. Only the peers and this setup provide an epoch.
async fn find_identity(
    (config, config_path): (&NodeConfig, &Path),
    (folder, keys): (&DataDir, &Keyring),
    net: &PeerNetwork,
    known: Option<FolderIdentity>,
    progress: &StartProgress,
    stop: &CancellationToken,
) -> Result<(FolderIdentity, Option<u64>, Option<NodeSetup>), CommandError> {
    let (identity, joined) = match known {
        Some(identity) => {
            recovery::resume((config, config_path), &identity, &net.peers, progress, stop).await?;
            (identity, None)
        }
        None => {
            let (identity, epoch) =
                bootstrap::join(config, config_path, (folder, keys), &net.peers, progress, stop).await?;
            (identity, Some(epoch))
        }
    };
    let setup = NodeSetup::load(folder.path()).map_err(CommandError::start("reading setup.json"))?;
    let epoch = joined.or(setup.as_ref().map(NodeSetup::epoch));
    Ok((identity, epoch, setup))
}

/// Refuses a data folder whose metadata was deleted. Without a member list, no other node can tell this node so before
/// it takes part in Raft, and the first node of a cluster would create a second one.
fn check_registered(
    config: &NodeConfig,
    setup: Option<&NodeSetup>,
    own_identity: &PeerIdentity,
) -> Result<(), CommandError> {
    let is_empty = own_identity.past.log_position.is_none_or(|position| position == LogPosition::default());
    if !config.members.is_empty() || setup.is_some() || !is_empty {
        return Ok(());
    }
    let reason = "the cluster has registered this node, but the Raft log is empty".to_owned();
    let damage = StoreError::Corrupt { what: config.node.data_dir.display().to_string(), reason };
    Err(CommandError::start("checking the data folder")(damage))
}

/// Asks the other members about this start, and shows it to them only if none objects. A member that remembered a
/// refused start would also refuse the newer folder, whose next start has the same incarnation.
async fn ask_members(
    config: &NodeConfig,
    (net, storage): (&PeerNetwork, &NodeStorage),
    setup: Option<&NodeSetup>,
    own_identity: &PeerIdentity,
    history: &mut LocalFolderHistory,
) -> Result<MemberAnswers, CommandError> {
    check_registered(config, setup, own_identity)?;
    let others = storage.state.read(|view| other_members(config, own_identity.node, view, setup));
    let others = others.map_err(CommandError::start("reading the members"))?;
    let cluster = storage.state.read(query::cluster).map_err(CommandError::start("reading the cluster"))?;
    let joins = setup.is_some_and(|setup| !setup.founds_cluster());
    let creates_cluster = own_identity.node == NodeId(1) && cluster.is_none() && !joins;
    let answers = MemberAnswers::gather(&config.node.name, &others, &net.peers, own_identity, creates_cluster).await;
    if let Some(rejection) = answers.rejection(own_identity) {
        return Err(history.exclude(&rejection));
    }
    answers.check_cluster(own_identity, &config.node.data_dir)?;
    net.identify(own_identity.clone());
    follow_later_epoch(&config.node.data_dir, (&answers, &others), own_identity, &net.peers).await?;
    Ok(answers)
}

/// Runs one step of a stop, and logs it if it is slow.
async fn stop_step(part: &'static str, stopping: impl Future<Output = ()>) {
    let began = Instant::now();
    stopping.await;
    let took = began.elapsed();
    if took > SLOW_STEP {
        tracing::info!(part, took_ms = took.as_millis() as u64, "slow to stop");
    }
}

/// Starts consensus, replication and the registry, and lets the peer server answer calls for all three.
async fn start_layers(
    config: &NodeConfig,
    admin: Option<AdminToken>,
    (net, storage): (&PeerNetwork, &NodeStorage),
    local: &LocalNode,
    setup: Option<&NodeSetup>,
) -> Result<(LowerLayers, Arc<Registry>), CommandError> {
    let consensus = Consensus::start(
        config.consensus.clone(),
        local.clone(),
        static_members(config, local.id),
        Arc::clone(&storage.log),
        Arc::clone(&storage.state),
        Arc::clone(&net.peers),
    )
    .await
    .map_err(CommandError::start("consensus"))?;
    let replication = Replication::start(
        config.replication.clone(),
        NodeLocality { node: local.id, region: config.node.region.clone(), zone: config.node.zone.clone() },
        Arc::clone(&storage.blobs),
        Arc::clone(&consensus),
        Arc::clone(&net.peers),
    );
    let (blobs, peers) = (Arc::clone(&storage.blobs), Arc::clone(&net.peers));
    let layers = LowerLayers { consensus, replication, blobs, peers };
    let registry = Registry::start(config.registry.clone(), layers.clone(), access_setup(config, admin));
    net.set_handlers(&layers, &registry);
    // The first listed node has asked all others whether they know a cluster, unless it follows a recovery.
    if setup.map_or(config.listed_id() == Some(NodeId(1)), NodeSetup::founds_cluster) {
        layers.consensus.initialize_if_first().await.map_err(CommandError::start("creating the cluster"))?;
    }
    Ok((layers, registry))
}

fn lock_folder(path: &Path) -> Result<DataDir, CommandError> {
    data_dir::create(path).map_err(|source| CommandError::DataDir { path: path.to_owned(), source })?;
    DataDir::lock(path).map_err(CommandError::start("locking the data folder"))
}

/// What access control knows about this node.
fn access_setup(config: &NodeConfig, admin: Option<AdminToken>) -> AccessSetup {
    AccessSetup {
        auth: config.auth.clone(),
        admin,
        data_dir: config.node.data_dir.clone(),
        node: config.node.name.clone(),
        region: config.node.region.clone(),
        join_options: join_options(config),
        is_own_address,
    }
}

/// The identity of this start. The epoch comes from the state, or from the other members if the folder was empty.
fn local_node(
    identity: &FolderIdentity,
    epoch: Option<u64>,
    state: &StateDatabase,
    history: &LocalFolderHistory,
) -> Result<LocalNode, CommandError> {
    let row = state.read(query::cluster).map_err(CommandError::start("reading the cluster id"))?;
    let (start, starts_before) = history.start_names();
    Ok(LocalNode {
        cluster_id: identity.cluster_id.clone(),
        epoch: row.map(|row| row.epoch).or(epoch).unwrap_or_default(),
        id: identity.node_id,
        storage_uuid: identity.storage_uuid.clone(),
        incarnation: identity.incarnation,
        version: version().to_owned(),
        start,
        starts_before,
    })
}

/// Logs the beginning of the service. Only now the node knows the mode of the cluster.
fn log_serving(local: &LocalNode, registry: &Registry) {
    let (id, cluster, incarnation) = (local.id.0, &local.cluster_id, local.incarnation);
    tracing::info!(id, cluster, incarnation, access = %registry.access.mode(), "serving");
}

fn log_start(config: &NodeConfig) {
    let (name, region) = (config.node.name.as_str(), config.node.region.as_str());
    tracing::info!(
        name,
        region,
        public = %config.public.listen,
        peer = %config.peer.listen,
        ops = %config.ops_listen,
        "starting"
    );
    let reason = match config.auth.mode {
        Some(AuthMode::Enforce) => None,
        Some(AuthMode::Open) => Some("auth.mode is \"open\""),
        None => Some("auth.mode is not set"),
    };
    if let Some(reason) = reason {
        tracing::warn!("{reason}: every client may push, pull and delete, unless the mode of the cluster is enforce");
    }
    recorder::record_certificates(config);
}

/// Starts the task that updates the condition in the pings of this node.
fn report_condition(
    background: &mut TaskGroup,
    config: &NodeConfig,
    registry: &Arc<Registry>,
    consensus: &Arc<Consensus>,
    blobs: &Arc<Blobs>,
) {
    let url = registry_url(config.public.tls.is_some(), config.public.listen, &config.peer.advertise);
    let (registry, consensus, blobs) = (Arc::clone(registry), Arc::clone(consensus), Arc::clone(blobs));
    let stop = background.stop.clone();
    background.spawn(async move {
        condition::keep_updated(&registry, &consensus, &blobs, &url, &stop).await;
        ("the readiness monitor", Ok(()))
    });
}

fn start_background(
    config: &NodeConfig,
    local: &LocalNode,
    storage: &NodeStorage,
    metrics: PrometheusHandle,
) -> TaskGroup {
    recorder::record_node_info(config, local);
    let mut group = TaskGroup::new();
    let stop = group.stop.clone();
    let (log, state, blobs) = (Arc::clone(&storage.log), Arc::clone(&storage.state), Arc::clone(&storage.blobs));
    group.spawn(async move {
        let gauges = || {
            log.record_gauges();
            state.record_gauges();
            blobs.record_gauges();
        };
        Telemetry::upkeep(metrics, gauges, stop).await;
        ("the metrics recorder", Ok(()))
    });
    group
}

/// Starts the tasks that load renewed certificates, and that follow the CA of the cluster.
fn start_renewals(
    background: &mut TaskGroup,
    files: PeerCertificateRenewal,
    config: &NodeConfig,
    net: &PeerNetwork,
    consensus: &Arc<Consensus>,
) {
    let loaded = files.loaded();
    files.start(background);
    net.trust.start_upkeep(config.public.tls_reload, loaded, (consensus, &net.peers), background);
}

/// Starts the tasks that register this start with the cluster, and track the identities of its nodes.
fn watch_cluster(
    background: &mut TaskGroup,
    consensus: &Arc<Consensus>,
    net: &PeerNetwork,
    storage: &NodeStorage,
    (proposal, fence): (StartProposal, VersionFence),
) {
    let stop = background.stop.clone();
    let (proposer, token) = (Arc::clone(consensus), stop.clone());
    background.spawn(async move { (boot::NAME, boot::propose_start(&proposer, &proposal, &token).await) });
    let (watched, identities, state, token) =
        (Arc::clone(consensus), Arc::clone(&net.table), Arc::clone(&storage.state), stop.clone());
    background.spawn(async move {
        boot::watch_state(&watched, (&identities, &state), fence, &token).await;
        ("the identity monitor", Ok(()))
    });
    let (table, log) = (Arc::clone(&net.table), Arc::clone(&storage.log));
    background.spawn(async move {
        folder_history::save_peer_records(&table, &log, &stop).await;
        ("the writer of peer records", Ok(()))
    });
}
