//! Requests to reload: SIGHUP, as `systemctl reload` and tools that renew certificates send it.
//!
//! The tasks that watch certificates then check their files immediately, and the node reads its master key again. All
//! other changes take effect after a restart, so the node only logs them, and checks whether it could start with them.

use crate::service_manager::{ServiceManager, ServiceState};
use portolan_config::config::report::EffectiveSetting;
use portolan_config::master_key::{MasterKeyError, MasterKeySource};
use portolan_keyring::Keyring;
use portolan_process::config_file;
use portolan_process::error::CommandError;
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;

/// Status of a node that serves, for the service manager.
pub const SERVING: &str = "serving";
/// The same, after a reload that has found problems.
const SERVING_WITH_INVALID_FILE: &str = "serving; cannot restart with the changed configuration, see the log";

/// Receives the requests to reload. Each receiver gets all of them.
pub struct ReloadRequests {
    /// `None` on a terminal. There, SIGHUP means that the terminal is gone, and ends the node.
    hangup: Option<Signal>,
}

impl ReloadRequests {
    /// Begins to receive requests. SIGHUP ends a process that has never called this.
    pub fn watch() -> Self {
        let hangup = if io::stderr().is_terminal() { None } else { signal(SignalKind::hangup()).ok() };
        Self { hangup }
    }

    async fn next(&mut self) {
        if let Some(hangup) = &mut self.hangup
            && hangup.recv().await.is_some()
        {
            return;
        }
        std::future::pending::<()>().await;
    }

    /// Waits until the next check of watched files: for `pause`, or until a request. Returns false once `stop` is
    /// cancelled.
    pub(crate) async fn next_check(&mut self, pause: Duration, stop: &CancellationToken) -> bool {
        tokio::select! {
            () = stop.cancelled() => false,
            () = tokio::time::sleep(pause) => true,
            () = self.next() => true,
        }
    }

    /// Reads the configuration with which the node starts, to answer requests with the changes since then.
    ///
    /// # Errors
    /// Those of [`config_file::load`].
    pub fn for_config(self, path: &Path) -> Result<ConfigReloads, CommandError> {
        Ok(ConfigReloads { requests: self, path: path.to_owned(), started: config_file::settings(path)? })
    }
}

/// Answers requests to reload the configuration.
pub struct ConfigReloads {
    requests: ReloadRequests,
    path: PathBuf,
    /// The settings with which the node has started.
    started: Vec<EffectiveSetting>,
}

impl ConfigReloads {
    /// Awaits `serving`, and meanwhile checks the configuration after each request.
    pub async fn answer_while<T>(
        &mut self,
        serving: impl Future<Output = T>,
        service: &ServiceManager,
        keys: &Arc<Keyring>,
    ) -> T {
        tokio::select! {
            result = serving => result,
            () = self.answer(service, keys) => std::future::pending().await,
        }
    }

    /// Never returns.
    async fn answer(&mut self, service: &ServiceManager, keys: &Arc<Keyring>) {
        loop {
            self.requests.next().await;
            service.notify(ServiceState::Reloading);
            let (path, started, keys) = (self.path.clone(), self.started.clone(), Arc::clone(keys));
            let is_valid = tokio::task::spawn_blocking(move || check_configuration(&path, &started, &keys)).await;
            let status = if is_valid.unwrap_or(false) { SERVING } else { SERVING_WITH_INVALID_FILE };
            service.notify(ServiceState::Status(status));
            service.notify(ServiceState::Ready);
        }
    }
}

/// Logs whether the node could start with its configuration as it is now, and which settings have changed.
fn check_configuration(path: &Path, started: &[EffectiveSetting], keys: &Keyring) -> bool {
    match config_file::load_for_restart(path) {
        Ok((config, settings)) => {
            for warning in &config.warnings {
                tracing::warn!("{warning}");
            }
            let changed = changed_keys(started, &settings);
            if changed.is_empty() {
                tracing::info!("reloading certificates; the configuration has the same settings");
            } else {
                tracing::info!(changed, "reloading certificates; the changed settings take effect after a restart");
            }
            let reloaded = reload_master_keys(&config.master_key, keys);
            if let Err(error) = &reloaded {
                tracing::warn!(%error, "the node keeps the master key in its memory and serves, but could not restart");
            }
            reloaded.is_ok()
        }
        Err(error) => {
            tracing::warn!(
                error = error.message(),
                "the node continues to serve, but cannot start with the changed configuration"
            );
            false
        }
    }
}

/// Takes the keys of a source even if it lacks the one in use: that is how an operator replaces a lost key.
fn reload_master_keys(source: &MasterKeySource, keys: &Keyring) -> Result<(), MasterKeyError> {
    keys.set_masters(source.read()?);
    let found = keys.master_fingerprints();
    if !found.is_empty() {
        tracing::info!(fingerprints = found.join(", "), "read the master key from {source}");
    }
    let missing = keys.protected_by().filter(|needed| !found.contains(needed));
    missing.map_or(Ok(()), |needed| Err(source.mismatch(&found, &needed)))
}

/// The changed keys that need a restart. Both lists have the same keys in the same order.
fn changed_keys(before: &[EffectiveSetting], after: &[EffectiveSetting]) -> String {
    let changed = before.iter().zip(after).filter(|(before, after)| before.value != after.value);
    let keys = changed.map(|(_, after)| after.key.as_str());
    keys.filter(|key| !key.starts_with("encryption.")).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::changed_keys;
    use portolan_config::config::report::effective_settings;

    #[test]
    fn only_settings_with_another_value_have_changed() {
        let settings = |text: &str| effective_settings(text, []);
        let before = settings("[node]\ndata_dir = \"/data\"\n[limits]\nshutdown_ms = 20000\n");
        for (text, expected) in [
            ("[limits]\nshutdown_ms = \"20s\"\n[node]\ndata_dir = \"/data\"\n", ""),
            (
                "[node]\ndata_dir = \"/data\"\nzone = \"a\"\n[limits]\nshutdown_ms = 5000\n",
                "node.zone, limits.shutdown_ms",
            ),
        ] {
            assert_eq!(changed_keys(&before, &settings(text)), expected, "{text}");
        }
    }
}
