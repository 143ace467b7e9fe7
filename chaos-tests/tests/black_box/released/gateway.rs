//! The data of a released cluster between other registries. It has a gated cache, a downstream and a region that is out
//! of the routing, and its settings file delegates a prefix to a team.

mod recording;
mod scene;

pub(super) use recording::record;

use super::archive;
use super::capabilities::scene::Origin;
use super::fixture::{RELEASED, WITHIN, folder};
use super::joined::check_answers;
use super::recording::check_calls;
use crate::operator_cli::finish_upgrade;
use crate::settings_file::ManagedCluster;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::site::eventually;
use portolan_test_kit::{Result, state_hash};
use recording::GatewayFixture;
use scene::{CACHED, RELEASES, SETTINGS_FILE, UNROUTED_NODE, image, override_gate, run_commands, start_origin};
use std::path::PathBuf;
use std::time::Duration;

/// Age of the data when a test opens it. No image has reached the minimum age of the gate yet.
const AGE: Duration = Duration::from_secs(60);

/// The recorded cluster, and a new registry as its upstream and downstream.
pub(crate) struct RecordedGateway {
    pub(crate) managed: ManagedCluster,
    origin: Origin,
    fixture: GatewayFixture,
}

impl RecordedGateway {
    /// Starts the data of a version with a program. `None`: the current one.
    pub(crate) async fn start(commit: &str, program: Option<PathBuf>) -> Result<Self> {
        let fixture = serde_json::from_slice(&std::fs::read(folder(commit).join("gateway.json"))?)?;
        let files = tempfile::tempdir()?;
        let now = archive::unpack(&folder(commit).join("gateway.tar.gz"), files.path(), AGE)?;
        let origin = start_origin("new").await?;

        let mut options =
            Options { folder: Some(files.path().join("data")), program, ..Options::patient_with_changes() };
        options.environment.extend(archive::clock_at(now)?);
        let cluster = Cluster::start(options).await?;
        Ok(Self { managed: ManagedCluster { cluster, files }, origin, fixture })
    }

    /// Sends a further prefix to the other registry, as the downstream `copy`.
    pub(crate) async fn add_downstream(&self, prefix: &str) -> Result<()> {
        scene::add_downstream(&self.managed, prefix, "*").await
    }

    /// Every node withholds and serves the recorded images, one region is out of the routing, and the settings file
    /// leaves the settings of the team alone.
    pub(crate) async fn check_unchanged(&self) -> Result<()> {
        let cluster = &self.managed.cluster;
        for node in cluster.running() {
            check_answers(cluster, node, &self.fixture.answers).await?;
            self.wait_fresh(node, if node == UNROUTED_NODE { 503 } else { 200 }).await?;
        }

        self.managed.run(&format!("settings diff {SETTINGS_FILE}")).await?;
        assert_eq!(self.managed.count_writes(&format!("settings apply {SETTINGS_FILE} --prune --yes")).await?, 0);
        Ok(())
    }

    /// The downstream gets the selected tags, an override moves the withheld tag, and the region returns to the routing.
    pub(crate) async fn check_work_continues(&self) -> Result<()> {
        let other = self.origin.cluster.admin_registry(0, WITHIN);
        let registry = self.managed.cluster.registry(0);
        registry.push(RELEASES, "dev", &image("dev")).await?;
        registry.push(RELEASES, "v3", &image("v3")).await?;
        self.wait_sent("v2").await?;
        self.wait_sent("v3").await?;

        let calls = run_commands(&self.managed).await?;
        check_calls(&self.fixture.calls, &calls)?;
        // The new registry lacked this tag until `downstream sync`.
        self.wait_sent("v1").await?;
        assert_eq!(other.get("/v2/prod/app/manifests/dev").await?.status(), 404, "the downstream selects only v*");

        override_gate(&self.managed, "new").await?;
        let new = image("new");
        eventually("the move of the tag", async || Ok(registry.pull_and_compare(CACHED, "stable", &new).await?))
            .await?;

        let region = &self.managed.cluster.nodes()[UNROUTED_NODE].region;
        self.managed.run(&format!("cluster routing {region} on")).await?;
        self.wait_fresh(UNROUTED_NODE, 200).await
    }

    async fn wait_sent(&self, tag: &str) -> Result<()> {
        let other = self.origin.cluster.admin_registry(0, WITHIN);
        let sent = image(tag);
        eventually(&format!("{tag} in the downstream"), async || {
            Ok(other.pull_and_compare(RELEASES, tag, &sent).await?)
        })
        .await
    }

    async fn wait_fresh(&self, node: usize, expected: u16) -> Result<()> {
        eventually(&format!("the status {expected} of /readyz/fresh at node {node}"), async || {
            let status = self.managed.cluster.ops(node).get("/readyz/fresh").await?.status();
            if status == expected { Ok(()) } else { Err(status.to_string().into()) }
        })
        .await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_keeps_its_withheld_images_downstream_routing_and_delegated_prefix() -> Result<()> {
    // These capabilities exist from the fifth release on.
    for commit in RELEASED.into_iter().skip(4) {
        let mut gateway = RecordedGateway::start(commit, None).await?;
        gateway.check_unchanged().await?;

        finish_upgrade(&gateway.managed.cluster).await?;
        gateway.check_unchanged().await?;
        gateway.check_work_continues().await?;

        state_hash::wait_until_equal(&gateway.managed.cluster).await?;
        gateway.managed.cluster.stop().await?;
    }
    Ok(())
}
