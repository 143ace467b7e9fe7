//! The ports for clients and operators: the public API, health and metrics.

use crate::file_limit::{client_handshakes, ops_connections};
use crate::listeners::{PublicSocket, tls_incoming};
use crate::public_tls::PublicTls;
use crate::stop::max_silence;
use crate::task_group::TaskGroup;
use metrics_exporter_prometheus::PrometheusHandle;
use portolan_api::{
    OpsApi, PublicApi, PublicService, ServeLimits, ServerStop, StartProgress, StartingService, ops_router, serve,
    tcp_incoming,
};
use portolan_config::config::NodeConfig;
use portolan_registry::Registry;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

/// Name of the public port's part of a node, for errors and logs.
const PUBLIC_API: &str = "the public API";
/// Interval at which a restarted node checks whether it is ready.
const READY_POLL: Duration = Duration::from_millis(20);

/// The registry, once the node has started it.
pub(crate) type ServingRegistry = Arc<OnceLock<Arc<Registry>>>;

/// The public port, from the beginning of a start.
pub(crate) struct PublicPort {
    pub(crate) group: TaskGroup,
    /// Cancelled when clients should use other nodes. The port is still open then.
    leaving: CancellationToken,
    /// Cancelled once the port is open, or cannot be opened.
    opened: CancellationToken,
    registry: ServingRegistry,
    api: Arc<OnceLock<PublicService>>,
}

impl PublicPort {
    /// Opens the port. Until [`PublicPort::serve`] is called, responses describe the progress of the start.
    ///
    /// After a restart (`is_restart`), the node keeps the port closed until it is ready, because load balancers without
    /// health checks rely on refused connections. After `limits.bootstrap_report_ms` it opens the port in any case.
    pub(crate) fn open(
        config: &NodeConfig,
        socket: PublicSocket,
        tls: Option<PublicTls>,
        progress: StartProgress,
        is_restart: bool,
    ) -> Self {
        let mut group = TaskGroup::new();
        let (leaving, opened) = (CancellationToken::new(), CancellationToken::new());
        let (registry, api) = (ServingRegistry::default(), Arc::new(OnceLock::<PublicService>::new()));
        let service = StartingService::new(Arc::clone(&api), progress);
        let (limits, max_wait) = (serve_limits(config), config.bootstrap_report);
        let stop = ServerStop { leaving: leaving.clone(), closing: group.stop.clone() };
        let handshakes = client_handshakes(config);
        let current = tls.as_ref().map(PublicTls::current);
        let (open_guard, serving) = (opened.clone().drop_guard(), Arc::clone(&registry));
        group.spawn(async move {
            if is_restart {
                let ready = tokio::time::timeout(max_wait, wait_until_ready(&serving));
                // The port opens after the time limit as well, unless the node is stopping.
                if stop.closing.run_until_cancelled(ready).await.is_none() {
                    return (PUBLIC_API, Ok(()));
                }
            }
            let listener = match socket.listen() {
                Ok(listener) => listener,
                Err(error) => return (PUBLIC_API, Err(error)),
            };
            drop(open_guard);
            let incoming = tcp_incoming(listener, stop.closing.clone());
            let cut = match current {
                None => serve(incoming, service, limits, stop).await,
                Some(current) => serve(tls_incoming(incoming, current, handshakes), service, limits, stop).await,
            };
            if cut > 0 {
                tracing::warn!(connections = cut, "cutting requests in flight: none of them advances");
            }
            (PUBLIC_API, Ok(()))
        });
        if let Some(tls) = tls {
            let stop = group.stop.clone();
            group.spawn(async move {
                tls.watch_files(stop).await;
                ("the renewal of the public certificate", Ok(()))
            });
        }
        Self { group, leaving, opened, registry, api }
    }

    /// Starts to serve the API. Returns once the port is open or cannot be opened (its part ends then), or once `stop`
    /// is cancelled.
    pub(crate) async fn serve(&self, config: &NodeConfig, registry: &Arc<Registry>, stop: &CancellationToken) {
        let issued = portolan_trust::TrustPaths::new(&config.node.data_dir).server_certificate;
        let api = PublicApi {
            registry: Arc::clone(registry),
            https: config.public.tls.is_some(),
            has_issued_certificate: config.public.tls.as_ref().is_some_and(|(certificate, _)| *certificate == issued),
            external_url: config.public.external_url.clone(),
            cors_origins: config.public.cors_origins.clone(),
            trusted_proxies: config.public.trusted_proxies.clone(),
        };
        // Each is set once per process.
        let _ = self.api.set(PublicService::new(api, portolan_api_console::pages));
        let _ = self.registry.set(Arc::clone(registry));
        let _ = stop.run_until_cancelled(self.opened.cancelled()).await;
    }

    /// Continues to serve, and asks clients to use another connection for their next request.
    pub(crate) fn leave(&self) {
        self.leaving.cancel();
    }
}

fn serve_limits(config: &NodeConfig) -> ServeLimits {
    let limits = &config.registry.limits;
    ServeLimits {
        connections: limits.connections,
        idle_timeout: Duration::from_millis(limits.idle_timeout_ms),
        header_timeout: Duration::from_millis(limits.header_timeout_ms),
        stall_timeout: Duration::from_millis(limits.stall_timeout_ms),
        drain: max_silence(config.shutdown),
    }
}

fn ops_limits(config: &NodeConfig) -> ServeLimits {
    ServeLimits {
        connections: ops_connections(config),
        idle_timeout: Duration::from_secs(620),
        header_timeout: Duration::from_secs(10),
        stall_timeout: Duration::from_secs(10),
        drain: Duration::from_millis(500),
    }
}

async fn wait_until_ready(registry: &ServingRegistry) {
    let is_ready =
        || registry.get().is_some_and(|registry| registry.pull_readiness().is_ok_and(|readiness| readiness.is_ready()));
    while !is_ready() {
        tokio::time::sleep(READY_POLL).await;
    }
}

/// Starts to serve health and metrics. Until the registry is set, endpoints that need it describe the progress of the
/// start.
pub(crate) fn start_ops(
    config: &NodeConfig,
    registry: ServingRegistry,
    start: StartProgress,
    listener: TcpListener,
    metrics: PrometheusHandle,
) -> TaskGroup {
    let mut group = TaskGroup::new();
    let limits = ops_limits(config);
    let router = ops_router(OpsApi { registry, start, metrics: Arc::new(move || metrics.render()) });
    let stop = ServerStop { leaving: group.stop.clone(), closing: group.stop.clone() };
    group.spawn(async move {
        serve(tcp_incoming(listener, stop.closing.clone()), router, limits, stop).await;
        ("the ops port", Ok(()))
    });
    group
}
