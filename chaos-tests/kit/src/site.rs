//! A site: one node that follows a hub through a proxy.

use crate::client::{Failure, Registry};
use crate::cluster::{Cluster, Options};
use crate::wan::proxy::{Faults, Proxy};
use crate::{Result, wait};
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;
use tempfile::NamedTempFile;

/// The followed prefix, at the hub and at the site.
pub const FLEET: &str = "fleet";
/// It outlasts the longest backoff of a site.
pub const CAUGHT_UP_WITHIN: Duration = Duration::from_secs(120);

pub struct Site {
    pub cluster: Cluster,
    pub client: Registry,
    pub link: Proxy,
    login: NamedTempFile,
}

impl Site {
    /// The options of a cluster with one node.
    #[must_use]
    pub fn one_node() -> Options {
        Options { regions: vec!["site"], ..Options::patient() }
    }

    /// Starts a site with a new robot of the hub. `arguments` are further ones of `upstream set`.
    ///
    /// # Errors
    /// When the node does not start, or a command fails.
    pub async fn start(hub: &Cluster, name: &str, options: Options, arguments: &[&str]) -> Result<Self> {
        let link = Proxy::start(hub.nodes()[0].registry.parse()?, Faults::default()).await?;
        let cluster = Cluster::start(options).await?;
        let site = Self { client: cluster.registry(0), cluster, link, login: NamedTempFile::new()? };
        site.sign_in(name, &hub.add_robot(0, name, FLEET, "reader").await?, arguments).await?;
        Ok(site)
    }

    /// Sets the upstream with this login.
    ///
    /// # Errors
    /// When the command fails.
    pub async fn sign_in(&self, name: &str, secret: &str, arguments: &[&str]) -> Result<()> {
        std::fs::write(&self.login, format!("{name}:{secret}\n"))?;
        let (url, login) = (format!("http://{}/{FLEET}", self.link.address()), self.login.path().display().to_string());
        let set = ["upstream", "set", FLEET, "--follow", "--url", &url, "--credentials-file", &login];
        self.cluster.command(0, &[&set, arguments].concat()).await.map(drop)
    }

    pub fn set_offline(&self, cut: bool) {
        self.link.set(Faults { cut, ..self.link.faults() });
    }

    /// Kills the node, and starts it again.
    ///
    /// # Errors
    /// When it does not become ready.
    pub async fn crash(&mut self) -> Result<()> {
        self.cluster.kill(0).await?;
        self.cluster.restart(0)?;
        self.cluster.wait_writable(0).await
    }

    /// Waits for a state of its entry in `upstream ls`.
    ///
    /// # Errors
    /// After the time limit.
    pub async fn wait_report(&self, is_wanted: impl Fn(&Value) -> bool) -> Result<()> {
        eventually("a state of the site", async || {
            let all: Value = self.client.get("/api/v1/upstreams").await?.json().await?;
            if is_wanted(&all["upstreams"][0]) { Ok(()) } else { Err(all.to_string().into()) }
        })
        .await
    }

    /// Waits until a repository has the tags that it has at the hub. Lists are local, so this fetches nothing.
    ///
    /// # Errors
    /// After the time limit.
    pub async fn wait_equal(&self, hub: &Registry, repo: &str) -> Result<()> {
        eventually("the tags of the hub", async || self.compare(hub, repo).await).await
    }

    /// # Errors
    /// When the tags of a repository differ from those at the hub.
    pub async fn compare(&self, hub: &Registry, repo: &str) -> Result<()> {
        let (wanted, found) = (served_tags(hub, repo).await?, served_tags(&self.client, repo).await?);
        if wanted == found { Ok(()) } else { Err(format!("{repo} has {found:?} instead of {wanted:?}").into()) }
    }
}

/// Repeats a check until it succeeds.
///
/// # Errors
/// After [`CAUGHT_UP_WITHIN`].
pub async fn eventually<T, F: Future<Output = Result<T>>>(what: &str, check: impl Fn() -> F) -> Result<T> {
    wait::until(what, CAUGHT_UP_WITHIN, || async { check().await.map_err(|error| error.to_string()) }).await
}

/// The tags of a repository with their digests, without quarantined ones.
///
/// # Errors
/// When a request fails.
pub async fn served_tags(registry: &Registry, repo: &str) -> Result<BTreeMap<String, String>> {
    let (response, mut tags) = (registry.get(&format!("/v2/{repo}/tags/list")).await?, BTreeMap::new());
    if response.status() == 404 {
        return Ok(tags);
    }
    let mut list: Value = response.error_for_status()?.json().await?;
    for tag in serde_json::from_value::<Vec<String>>(list["tags"].take())? {
        match registry.manifest(repo, &tag).await {
            Err(Failure::Status { status, .. }) if status == 403 || status == 404 => {}
            manifest => drop(tags.insert(tag, manifest?.digest)),
        }
    }
    Ok(tags)
}
