//! A cluster of three regions that demands a login, behind a load balancer.

use super::session::PASSWORD;
use portolan_test_kit::balancer::Balancer;
use portolan_test_kit::client::Registry;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::Image;
use portolan_test_kit::{Result, wait};
use reqwest::Method;
use serde_json::json;
use std::time::Duration;
use tempfile::TempDir;

/// Time limit for each request, on a busy machine.
const WITHIN: Duration = Duration::from_secs(30);

/// Everybody may read `pub`. The robot `ci` may push there, and do everything in `team`. The user alice may push to
/// `team`. Nobody has a role in `other`.
pub(super) struct Site {
    cluster: Cluster,
    balancer: Balancer,
    secret: String,
    image: Image,
    _folder: TempDir,
}

impl Site {
    pub(super) async fn start() -> Result<Self> {
        let cluster = Cluster::start(Options { access: true, ..Options::patient() }).await?;
        let secret = cluster.add_robot(0, "ci", "team", "maintainer").await?;
        let alice = json!({ "name": "alice", "password": PASSWORD });
        let (status, body) = cluster.request(0, Method::POST, "users", Some(&alice)).await?;
        assert!(status.is_success(), "{status}: {body}");
        for (prefix, principal, role) in
            [("pub", "anyone", "reader"), ("pub", "ci", "writer"), ("team", "alice", "writer")]
        {
            cluster.portolan(0, &["role", "grant", prefix, principal, role]).await?;
        }
        let folder = TempDir::new()?;
        let balancer = Balancer::start(cluster.nodes(), folder.path()).await?;
        let image = Image::seeded(16, &[40_000]);
        let site = Self { cluster, balancer, secret, image, _folder: folder };
        // cosign signs images that exist, and BuildKit builds on one.
        for repo in ["team/cosign", "pub/cosign", "team/base"] {
            site.registry(0).push(repo, "v1", &site.image).await?;
        }
        // With another layer, because BuildKit mounts only layers that it has not downloaded.
        site.registry(0).push("pub/base", "v1", &Image::seeded(15, &[1_000])).await?;
        Ok(site)
    }

    /// Address of the load balancer.
    pub(super) fn host(&self) -> &str {
        self.balancer.address()
    }

    /// The secret of `ci`.
    pub(super) fn secret(&self) -> &str {
        &self.secret
    }

    pub(super) fn image(&self) -> &Image {
        &self.image
    }

    /// A client of a node that signs in as `ci`.
    pub(super) fn registry(&self, node: usize) -> Registry {
        Registry::new(&self.cluster.nodes()[node].registry, WITHIN).with_login("ci", &self.secret)
    }

    /// Waits until the audit log of a node has a mount of a layer in this repository.
    pub(super) async fn wait_mounted(&self, repo: &str) -> Result<()> {
        wait::until(&format!("a mount in {repo}"), WITHIN, async || {
            let mut lines = String::new();
            for node in 0..self.cluster.nodes().len() {
                let log = self.cluster.request(node, Method::GET, &format!("audit?repo={repo}"), None).await;
                lines += &log.map_err(|error| error.to_string())?.1;
            }
            if lines.contains("blob.mount") { Ok(()) } else { Err(lines) }
        })
        .await
    }

    pub(super) async fn stop(mut self) -> Result<()> {
        self.cluster.stop().await.map(|_| ())
    }
}
