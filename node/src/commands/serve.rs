//! `portolan serve`.

use portolan_cli::cli::ServeArgs;
use portolan_config::config::NodeConfig;
use portolan_config::data_dir;
use portolan_process::config_file;
use portolan_process::error::{CommandError, NodeRecovery};
use portolan_process::shutdown::StopSignal;
use portolan_server::assembly::RunningNode;
use portolan_server::reload::{ConfigReloads, ReloadRequests, SERVING};
use portolan_server::restart::start_again;
use portolan_server::service_manager::{ServiceManager, ServiceState};
use portolan_server::telemetry::Telemetry;
use portolan_server::{enrollment, file_limit, heap, master_key, memory_limit};
use std::time::Duration;
use tokio::time::Instant;

/// Time after which the service manager considers the node started, although it still waits for other nodes or copies
/// their state. That may take hours, and the installation of a package waits for the service manager.
const MAX_REPORTED_START: Duration = Duration::from_secs(30);
/// A longer wait at the stop is for another node.
const QUICK_MAINTENANCE: Duration = Duration::from_secs(1);
/// Time for the steps of the exit after the node has stopped, such as the export of the last traces.
const EXIT_TIME: Duration = Duration::from_secs(5);

/// Runs one node until a stop is requested.
///
/// # Errors
/// Fails if the node cannot start, if a part of it ends unexpectedly, or if it does not stop in time.
pub(crate) async fn run(args: &ServeArgs) -> Result<(), CommandError> {
    // First, because SIGHUP would end the process until then.
    let reloads = ReloadRequests::watch();
    let service = ServiceManager::from_environment();
    let result = run_node(args, reloads, &service).await;
    if let Err(error) = &result {
        service.notify(ServiceState::Status(&error.message()));
    }
    result
}

async fn run_node(args: &ServeArgs, reloads: ReloadRequests, service: &ServiceManager) -> Result<(), CommandError> {
    let mut config = config_file::load(&args.config)?;
    let reloads = reloads.for_config(&args.config)?;
    let mut telemetry = Telemetry::install(&config.node.name)?;
    for warning in &config.warnings {
        tracing::warn!("{warning}");
    }
    memory_limit::fit_settings(&mut config);
    file_limit::fit_settings(&mut config);
    heap::keep_transfer_buffers();
    let stop = StopSignal::watch(args.stop_on_stdin_eof)?;
    if args.silence_ms > 0 {
        service.notify(ServiceState::Status("silent, because it takes part in a drill"));
    }
    let silence = tokio::time::sleep(Duration::from_millis(args.silence_ms));
    if stop.token().run_until_cancelled(silence).await.is_none() {
        return Ok(());
    }
    let mut result = serve(config, args, &telemetry, &stop, (reloads, service)).await;
    if let Err(CommandError::Restart(restart)) = result {
        tokio::task::block_in_place(|| telemetry.flush());
        // A request to stop takes precedence.
        result = if stop.token().is_cancelled() { Ok(()) } else { Err(start_again(restart)) };
    }
    let result = result.map_err(|error| {
        if !telemetry.logs_exit_reason() {
            return error;
        }
        tracing::error!(error = error.message(), "the node exits");
        CommandError::Logged(Box::new(error))
    });
    // The flush blocks until the thread of the exporter has sent the last batch.
    tokio::task::block_in_place(|| telemetry.flush());
    stop.finish().await;
    result
}

async fn serve(
    config: NodeConfig,
    args: &ServeArgs,
    telemetry: &Telemetry,
    stop: &StopSignal,
    (mut reloads, service): (ConfigReloads, &ServiceManager),
) -> Result<(), CommandError> {
    let token = stop.token();
    let data_dir = config.node.data_dir.clone();
    let recovery = NodeRecovery::new(&config.node.name, &args.config, !config.members.is_empty());
    let stop_limit = config.maintenance_wait.max(config.drain) + config.shutdown + EXIT_TIME;
    service.notify(ServiceState::Status("starting; see the log"));
    let start = Box::pin(async {
        let keys = master_key::open_keyring(&config).await?;
        enrollment::run(&config, &keys, telemetry.renderer(), &token).await?;
        Ok((RunningNode::start(config, &args.config, keys.clone(), telemetry.renderer(), &token).await?, keys))
    });
    let (mut node, keys) = match service.notify_if_slow(MAX_REPORTED_START, ServiceState::Ready, start).await {
        Ok(started) => started,
        // A stop was requested while the node was waiting for a cluster or for its peers.
        Err(CommandError::Interrupted) => return Ok(()),
        Err(error) => {
            let error = error.with_recovery_steps(&data_dir, &recovery);
            return Err(match data_dir::ownership_problem(&data_dir, &error.message()) {
                Some(source) => CommandError::DataDir { path: data_dir, source },
                None => error,
            });
        }
    };
    service.notify(ServiceState::Status(SERVING));
    service.notify(ServiceState::Ready);
    let mut ended = reloads.answer_while(Box::pin(node.run_until(&token)), service, &keys).await;
    if let Err(CommandError::Restart(restart)) = ended
        && restart.is_abrupt
    {
        // The node still exists here, so nothing stops in an orderly way.
        return Err(start_again(restart));
    }
    if ended.is_ok() {
        service.notify(ServiceState::Stopping);
        service.notify(ServiceState::ExtendTimeout(stop_limit));
    }
    let (signalled_at, mut has_left) = (Instant::now(), false);
    if ended.is_ok() && stop.is_termination() {
        let waiting = ServiceState::Status("waiting for another node to restart");
        let maintenance = service.notify_if_slow(QUICK_MAINTENANCE, waiting, Box::pin(node.begin_maintenance()));
        ended = match stop.unless_urgent(maintenance).await {
            Some(Ok(())) => {
                has_left = true;
                node.leave().await
            }
            Some(Err(error)) => Err(error),
            None => Ok(()),
        };
    }
    service.notify(ServiceState::Status("stopping"));
    if ended.is_ok() {
        node.wait_for_last_reports().await;
    }
    if ended.is_ok() && has_left {
        ended = Box::pin(node.finish_transfers(signalled_at)).await;
    }
    let stopped = node.stop().await;
    ended.and(stopped)
}
