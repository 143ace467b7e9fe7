//! Logs, traces and metrics of a serving node.

use crate::log_lines::{self, LogLines};
use crate::recorder;
use metrics_exporter_prometheus::PrometheusHandle;
use portolan_api::{REQUEST_LOG_TARGET, RequestLog, RequestSpanSubscriber, set_request_log};
use portolan_process::error::{CommandError, chain};
use portolan_process::sabotage::version;
use portolan_trace::Exporter;
use std::io::{self, IsTerminal};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tracing::Level;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer};

/// Log levels without `RUST_LOG`: libraries log only problems. openraft warns about each heartbeat to a node that is
/// down, many times a second, and reports messages that arrive during a stop as errors. `portolan_consensus` logs once
/// that a node is down.
const DEFAULT_LEVELS: &str = "info,openraft=error,openraft::raft=off,h2=warn,hyper=warn,tonic=warn,rustls=warn";
const LEVELS_VARIABLE: &str = "RUST_LOG";
const LEVEL_NAMES: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];
/// Time limit at a stop for the export of the last traces.
const TRACE_FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// Time limit at a stop for the last lines of the log.
const LOG_FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Interval at which samples are merged into the histograms, and gauges are updated.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);

/// The installed telemetry of a serving node.
pub struct Telemetry {
    traces: Option<Exporter>,
    metrics: PrometheusHandle,
    terminal: bool,
    shows_errors: bool,
    lines: Arc<LogLines>,
}

/// The levels in `RUST_LOG`. If it is invalid, the default levels and the reason. A misspelt level would count as the
/// name of a module that does not exist, and silence everything.
fn levels(value: Option<String>) -> (EnvFilter, Option<String>) {
    let default = || EnvFilter::new(DEFAULT_LEVELS);
    let Some(value) = value else { return (default(), None) };
    let directives = value.split(',').map(str::trim).filter(|directive| !directive.is_empty());
    let unknown = directives
        .clone()
        .find(|directive| !directive.contains(['=', '[', ':']) && !is_level(directive) && !is_module(directive));
    if directives.count() == 0 {
        return (default(), Some("is empty".to_owned()));
    }
    if let Some(directive) = unknown {
        return (
            default(),
            Some(format!("has the unknown level {directive:?}; known levels: {}", LEVEL_NAMES.join(", "))),
        );
    }
    match EnvFilter::try_new(with_moved_modules(&value)) {
        Ok(filter) => (filter, None),
        Err(error) => (default(), Some(format!("is {value:?}: {error}"))),
    }
}

/// Lets a directive such as `portolan_registry::gc=debug` select the module in the nested crates and in the folders of
/// that crate, too. Released configurations name modules in this way.
fn with_moved_modules(levels: &str) -> String {
    let mut extended = levels.to_owned();
    for (name, rest) in levels.split(',').filter_map(|directive| directive.trim().split_once("::")) {
        extended.extend(nested_crates(name).iter().map(|nested| format!(",{name}_{nested}::{rest}")));
        extended.extend(folders(name).iter().map(|folder| format!(",{name}::{folder}::{rest}")));
    }
    extended
}

fn nested_crates(name: &str) -> &'static [&'static str] {
    match name {
        "portolan" => &["config", "process", "server", "cli"],
        "portolan_api" => &["console"],
        "portolan_registry" => {
            &["base", "access", "deletion", "content", "cluster", "upstreams", "events", "scanning", "gates"]
        }
        _ => &[],
    }
}

/// The folders of a crate whose modules are at its top level in 0.4.
fn folders(name: &str) -> &'static [&'static str] {
    match name {
        "portolan_api" => {
            &["dispatch", "distribution", "endpoint", "limits", "ports", "protocol", "server", "telemetry"]
        }
        "portolan_consensus" => &[
            "background",
            "clock",
            "encoding",
            "handle",
            "leadership",
            "members",
            "preload",
            "quorum",
            "recovery",
            "reports",
            "requests",
            "storage",
            "transport",
        ],
        "portolan_replication" => {
            &["copying", "disk", "holders", "planning", "serving", "sources", "transfers", "upkeep"]
        }
        _ => &[],
    }
}

fn is_level(word: &str) -> bool {
    word.parse::<LevelFilter>().is_ok()
}

/// Whether these levels log the error with which a node exits.
fn shows_errors(levels: &EnvFilter) -> bool {
    is_enabled(levels, || tracing::enabled!(Level::ERROR))
}

/// Whether these levels log the lines of requests.
fn shows_requests(levels: &EnvFilter) -> bool {
    is_enabled(levels, || tracing::enabled!(target: REQUEST_LOG_TARGET, Level::INFO))
}

/// Whether the levels depend on the spans that contain an event, as in `[request{repo=team/app}]=debug`.
fn selects_spans(levels: &EnvFilter) -> bool {
    levels.to_string().contains('[')
}

/// Evaluates the levels alone, because the layer for traces enables more.
fn is_enabled(levels: &EnvFilter, check: impl FnOnce() -> bool) -> bool {
    let subscriber = tracing_subscriber::registry().with(EnvFilter::new(levels.to_string()));
    tracing::subscriber::with_default(subscriber, check)
}

/// Sends the lines of requests to the log, past `tracing`, unless the levels hide them.
fn log_requests(lines: Arc<LogLines>, are_shown: bool) {
    if are_shown {
        set_request_log(RequestLog::Lines(Box::new(move |event: &[u8]| lines.write_request(event))));
    } else {
        set_request_log(RequestLog::Off);
    }
}

/// Whether a word begins like the name of a module that logs.
fn is_module(word: &str) -> bool {
    word.starts_with("portolan") || DEFAULT_LEVELS.split(',').any(|known| known.split('=').next() == Some(word))
}

impl Telemetry {
    /// Installs the log, the exporter of spans (if the `OTEL_*` variables request it) and the metrics recorder. Must be
    /// called inside the runtime.
    ///
    /// # Errors
    /// Fails if a log or a metrics recorder is installed already, or if the thread of the log cannot start.
    pub fn install(node: &str) -> Result<Self, CommandError> {
        let (filter, levels_error) =
            levels(std::env::var_os(LEVELS_VARIABLE).map(|value| value.to_string_lossy().into_owned()));
        let (terminal, shows_errors) = (io::stderr().is_terminal(), shows_errors(&filter));
        let shows_requests = shows_requests(&filter);
        let lines = LogLines::start((!terminal).then_some(node), io::stderr())
            .map_err(CommandError::start("starting the thread of the log"))?;
        let log_layer = tracing_subscriber::fmt::layer().with_writer(Arc::clone(&lines));
        let log_layer = if terminal {
            log_layer.with_ansi(std::env::var_os("NO_COLOR").is_none()).boxed()
        } else {
            log_layer.json().flatten_event(true).boxed()
        };
        let (traces, traces_error) = match Exporter::from_environment("portolan", node) {
            Ok(traces) => (traces, None),
            Err(error) => (None, Some(error)),
        };
        let registry = tracing_subscriber::registry();
        let installed = match &traces {
            // The filter needs the span of each request.
            None if selects_spans(&filter) => registry.with(log_layer.and_then(filter)).try_init(),
            None => RequestSpanSubscriber::new(registry.with(log_layer.and_then(filter))).try_init(),
            // Each layer has its own filter, so that a quiet log loses no traces.
            Some(traces) => registry.with(log_layer.with_filter(filter)).with(traces.layer()).try_init(),
        };
        installed.map_err(CommandError::start("installing the log"))?;
        tracing::info!(version = version(), "portolan");
        if let Some(reason) = levels_error {
            tracing::warn!("{LEVELS_VARIABLE} {reason}; using the default, {DEFAULT_LEVELS}");
        }
        if let Some(error) = traces_error {
            tracing::warn!(error = chain(&error), "no traces are exported");
        }
        let metrics = recorder::install()?;
        log_lines::register_metric();
        if !terminal {
            log_requests(Arc::clone(&lines), shows_requests);
        }
        Ok(Self { traces, metrics, terminal, shows_errors, lines })
    }

    /// Returns a handle that renders all metrics in Prometheus format.
    pub fn renderer(&self) -> PrometheusHandle {
        self.metrics.clone()
    }

    /// Merges samples into the histograms, and updates the gauges of the process and those that `gauges` records, until
    /// `stop` is cancelled.
    pub(crate) async fn upkeep(metrics: PrometheusHandle, gauges: impl Fn(), stop: CancellationToken) {
        let process = metrics_process::Collector::default();
        process.describe();
        let mut ticks = tokio::time::interval(UPKEEP_INTERVAL);
        while stop.run_until_cancelled(ticks.tick()).await.is_some() {
            metrics.run_upkeep();
            gauges();
            process.collect();
        }
    }

    /// Whether the log has to contain the reason why the node exits. On a terminal, the message of the command is
    /// enough.
    pub fn logs_exit_reason(&self) -> bool {
        !self.terminal && self.shows_errors
    }

    /// Exports the remaining traces and writes the last lines of the log, each with a time limit.
    pub fn flush(&mut self) {
        if let Some(traces) = self.traces.take()
            && let Err(error) = traces.shutdown(TRACE_FLUSH_TIMEOUT)
        {
            tracing::warn!(%error, "the last traces were not exported");
        }
        self.lines.flush_within(LOG_FLUSH_TIMEOUT);
    }
}

#[cfg(test)]
mod tests {
    use super::{DEFAULT_LEVELS, levels, selects_spans, shows_errors, shows_requests};
    use tracing_subscriber::EnvFilter;

    #[test]
    fn invalid_log_levels_are_reported_and_replaced_by_the_defaults() {
        let default = EnvFilter::new(DEFAULT_LEVELS).to_string();
        for (value, expected) in [
            ("", "is empty"),
            (" , ", "is empty"),
            ("eror", "has the unknown level \"eror\"; known levels: off, error, warn, info, debug, trace"),
            ("info,portolan_peer=debg", "is \"info,portolan_peer=debg\": "),
        ] {
            let (filter, reason) = levels(Some(value.to_owned()));
            assert_eq!(filter.to_string(), default, "{value:?}");
            assert!(reason.as_deref().is_some_and(|reason| reason.starts_with(expected)), "{value:?}: {reason:?}");
        }
        for value in
            ["warn", "INFO,portolan_peer=debug", "portolan_api", "off", "info,h2", "warn,portolan::commands=info"]
        {
            let (filter, reason) = levels(Some(value.to_owned()));
            assert!(reason.is_none() && filter.to_string() != default, "{value:?}: {reason:?}");
        }
        assert!(levels(None).1.is_none());
    }

    #[test]
    fn log_levels_of_other_modules_enable_no_errors_of_the_node() {
        for (value, expected) in [(DEFAULT_LEVELS, true), ("error", true), ("off", false), ("hyper=debug", false)] {
            assert_eq!(shows_errors(&EnvFilter::new(value)), expected, "{value}");
        }
    }

    #[test]
    fn levels_by_span_need_the_span_of_each_request() {
        for (value, expected) in [
            (DEFAULT_LEVELS, false),
            ("debug", false),
            ("info,portolan_api=debug", false),
            ("[request{repo=team/app}]=debug", true),
            ("warn,portolan_registry[request]=debug", true),
            ("info,[{request_id}]=trace", true),
        ] {
            assert_eq!(selects_spans(&EnvFilter::new(value)), expected, "{value}");
        }
    }

    #[test]
    fn a_quiet_level_for_requests_hides_their_lines() {
        for (value, expected) in [
            (DEFAULT_LEVELS, true),
            ("portolan_api=debug", true),
            ("warn", false),
            ("info,portolan_api::meter=warn", false),
            ("hyper=debug", false),
        ] {
            assert_eq!(shows_requests(&EnvFilter::new(value)), expected, "{value}");
        }
    }

    #[test]
    fn a_module_is_also_selected_without_the_name_of_its_folder() {
        let (filter, _) = levels(Some("warn,portolan_replication::scrub=debug".to_owned()));
        let scrub = || tracing::enabled!(target: "portolan_replication::disk::scrub", tracing::Level::DEBUG);
        let cache = || tracing::enabled!(target: "portolan_replication::disk::cache", tracing::Level::DEBUG);
        assert!(super::is_enabled(&filter, scrub) && !super::is_enabled(&filter, cache));
    }

    #[test]
    fn a_module_is_also_selected_by_the_name_of_its_outer_crate() {
        let (filter, _) = levels(Some("warn,portolan_registry::gc=debug".to_owned()));
        let gc = || tracing::enabled!(target: "portolan_registry_deletion::gc::holds", tracing::Level::DEBUG);
        let delete = || tracing::enabled!(target: "portolan_registry_deletion::delete", tracing::Level::DEBUG);
        assert!(super::is_enabled(&filter, gc) && !super::is_enabled(&filter, delete));
    }
}
