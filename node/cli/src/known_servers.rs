//! What `portolan login` remembers for later commands: the server, and its CA certificates.
//!
//! The file lies beside the logins of docker. So a job that has a `DOCKER_CONFIG` of its own affects no other job.

use portolan_config::own_node::{self, own_config};
use portolan_https::{TrustStore, TrustStoreError};
use portolan_process::docker_config::DockerConfig;
use portolan_process::error::CommandError;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::OnceLock;

const FILE: &str = "portolan.json";

/// Each server is an origin, such as `https://registry.example.org`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct KnownServers {
    /// The server of the last login.
    server: Option<String>,
    /// The content of the `--ca` of each login that had one. The file is often a download, which is soon deleted.
    authorities: BTreeMap<String, String>,
}

impl KnownServers {
    /// Reads the file once. A damaged file causes a warning, and the next login replaces it.
    pub(crate) fn get() -> &'static Self {
        static KNOWN: OnceLock<KnownServers> = OnceLock::new();
        KNOWN.get_or_init(|| {
            let Some(path) = path().filter(|path| path.exists()) else { return Self::default() };
            let read = || -> io::Result<Self> { Ok(serde_json::from_slice(&std::fs::read(&path)?)?) };
            read().unwrap_or_else(|error| {
                eprintln!("warning: cannot read {}: {error}; `portolan login` replaces it", path.display());
                Self::default()
            })
        })
    }

    pub(crate) fn authorities_of(&self, server: &str) -> Option<Result<TrustStore, TrustStoreError>> {
        let pem = self.authorities.get(server)?;
        Some(TrustStore::from_pem(pem.as_bytes(), "the --ca of the last login"))
    }

    /// Records a login. Without `ca`, the server keeps the certificates of an earlier one.
    pub(crate) fn remember(server: &str, ca: Option<String>) -> Result<(), CommandError> {
        let mut known = Self::get().clone();
        known.server = Some(server.to_owned());
        known.authorities.extend(ca.map(|pem| (server.to_owned(), pem)));
        known.save()
    }

    /// Forgets the servers that `is_meant` selects.
    pub(crate) fn forget(is_meant: impl Fn(&str) -> bool) -> Result<(), CommandError> {
        let mut known = Self::get().clone();
        known.server.take_if(|server| is_meant(server));
        known.authorities.retain(|server, _| !is_meant(server));
        known.save()
    }

    fn save(&self) -> Result<(), CommandError> {
        let Some(path) = path().filter(|_| self != Self::get()) else { return Ok(()) };
        portolan_durable::replace_json(&path, self).map_err(CommandError::file(&path))
    }
}

fn path() -> Option<PathBuf> {
    Some(DockerConfig::folder()?.join(FILE))
}

/// Whether commands without `--server` ask a node of this machine. If its configuration is unreadable, they must fail
/// instead of changing another cluster.
pub(crate) fn has_own_node() -> bool {
    let is_named = std::env::var_os("PORTOLAN_CONFIG").is_some_and(|path| !path.is_empty());
    is_named || own_config().try_exists().unwrap_or(true)
}

/// The server of commands that name none: the node of this machine, or else the server of the last login.
pub(crate) fn default_server() -> &'static str {
    static SERVER: OnceLock<&str> = OnceLock::new();
    SERVER.get_or_init(|| {
        let remembered = if has_own_node() { None } else { KnownServers::get().server.as_deref() };
        remembered.unwrap_or_else(|| own_node::default_server())
    })
}
