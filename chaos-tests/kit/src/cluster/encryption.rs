//! Clusters with a master key.

use super::master_key::{KEY_FILE, MasterKeyFile};
use super::{Cluster, Options};
use crate::wait;
use reqwest::Method;
use serde_json::Value;
use std::time::Duration;

impl Options {
    /// Gives a master key to each node, and to the commands that set one up.
    #[must_use]
    pub fn with_master_key(mut self, key: &MasterKeyFile) -> Self {
        self.environment.push((KEY_FILE, key.path().to_owned()));
        self
    }
}

impl Cluster {
    /// Sets or removes an environment variable of all nodes, from their next start on.
    pub fn set_variable(&mut self, name: &str, value: Option<&str>) {
        self.environment.retain(|(known, _)| known != name);
        self.environment.extend(value.map(|value| (name.to_owned(), value.to_owned())));
    }

    /// Runs `portolan cluster encryption set SCOPES --yes --wait`, and returns its output.
    ///
    /// # Errors
    /// When the command fails or takes too long.
    pub async fn set_encryption(&self, scopes: &str) -> crate::Result<String> {
        let at = *self.running().first().ok_or("no node runs")?;
        self.command(at, &["cluster", "encryption", "set", scopes, "--yes", "--wait"]).await
    }

    /// Waits until the status of the encryption is as wanted, and returns it.
    ///
    /// # Errors
    /// After the time limit.
    pub async fn wait_encryption(&self, within: Duration, is_wanted: impl Fn(&Value) -> bool) -> crate::Result<Value> {
        let at = *self.running().first().ok_or("no node runs")?;
        wait::until("the status of the encryption", within, async || {
            let response = self.request(at, Method::GET, "encryption", None).await;
            let (status, text) = response.map_err(|error| error.to_string())?;
            let report: Value = serde_json::from_str(&text).map_err(|error| error.to_string())?;
            if status.is_success() && is_wanted(&report) { Ok(report) } else { Err(text) }
        })
        .await
    }

    /// Waits until no file needs a conversion, and returns the status of the encryption.
    ///
    /// # Errors
    /// After the time limit.
    pub async fn wait_converted(&self, within: Duration) -> crate::Result<Value> {
        self.wait_encryption(within, |report| report["converting"] == false).await
    }
}
