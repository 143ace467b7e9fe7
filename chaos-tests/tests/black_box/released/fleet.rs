//! The data of a released hub and its site. The hub comes from `cluster create`, gates its releases on signatures of
//! Notation, and is managed with a settings file that has every key.

mod recording;

pub(super) use recording::record;

use super::archive;
use super::capabilities::scene::forward;
use super::fixture::{RELEASED, WITHIN, folder};
use super::joined::check_answers;
use super::recording::check_calls;
use crate::operator_cli::finish_upgrade;
use crate::scanning::fixtures::assert_fails;
use crate::settings_file::ManagedCluster;
use portolan_test_kit::cluster::{AdminLogin, Cluster, Machines, Options};
use portolan_test_kit::site::Site;
use portolan_test_kit::{Result, state_hash};
use recording::{FleetFixture, HUB_ADDRESS, REGIONS, SETTINGS_FILE, image, release, run_commands};
use std::time::Duration;

/// Age of the data when a test opens it. Nothing has expired yet.
const AGE: Duration = Duration::from_secs(60);

/// The recorded clusters with the current version. The site does not reach the hub yet.
struct RecordedFleet {
    site: Cluster,
    hub: ManagedCluster,
    fixture: FleetFixture,
}

impl RecordedFleet {
    async fn start(commit: &str) -> Result<Self> {
        let fixture: FleetFixture = serde_json::from_slice(&std::fs::read(folder(commit).join("fleet.json"))?)?;
        let files = tempfile::tempdir()?;
        let now = archive::unpack(&folder(commit).join("fleet.tar.gz"), files.path(), AGE)?;

        let mut options = Options { folder: Some(files.path().join("hub")), ..Options::patient_with_changes() };
        options.arguments = archive::launcher_at(now)?;
        let mut cluster = Cluster::reopen(Machines::loopback(&REGIONS), options).await?;
        cluster.sign_in(AdminLogin { name: fixture.admin.clone(), secret: fixture.admin_secret.clone() });
        for node in cluster.running() {
            cluster.wait_writable(node).await?;
        }

        let mut options = Options { folder: Some(files.path().join("site")), ..Site::one_node() };
        options.environment.extend(archive::clock_at(now)?);
        Ok(Self { site: Cluster::start(options).await?, hub: ManagedCluster { cluster, files }, fixture })
    }

    /// Both clusters give the recorded answers, and the settings file still describes the hub exactly.
    async fn check_unchanged(&self) -> Result<()> {
        let hub = &self.hub.cluster;
        for node in hub.running() {
            check_answers(hub, node, &self.fixture.hub).await?;
            assert_eq!(hub.registry(node).get("/v2/fleet/app/manifests/v1").await?.status(), 401, "without a login");
        }
        check_answers(&self.site, 0, &self.fixture.site).await?;

        self.hub.run(&format!("settings diff {SETTINGS_FILE}")).await?;
        assert_eq!(self.hub.count_writes(&format!("settings apply {SETTINGS_FILE} --prune --yes")).await?, 0);
        Ok(())
    }

    /// The recorded signatures decide about a release, and the site gets it with its recorded login.
    async fn check_work_continues(&self) -> Result<()> {
        let _link = forward(HUB_ADDRESS, self.hub.address()).await?;
        assert_fails(self.hub.run("image promote staging/app:unsigned fleet/app:unsigned").await, &["no signature"]);
        release(&self.hub, "next").await?;
        self.site.admin_registry(0, WITHIN).pull_and_compare("fleet/app", "next", &image("next")).await?;

        let calls = run_commands(&self.hub, &self.site).await?;
        check_calls(&self.fixture.calls, &calls)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hub_and_its_site_keep_their_releases_signers_and_settings_file() -> Result<()> {
    // Sites exist from the fourth release on.
    for commit in RELEASED.into_iter().skip(3) {
        let mut fleet = RecordedFleet::start(commit).await?;
        fleet.check_unchanged().await?;

        finish_upgrade(&fleet.hub.cluster).await?;
        finish_upgrade(&fleet.site).await?;
        fleet.check_unchanged().await?;
        fleet.check_work_continues().await?;

        fleet.site.stop().await?;
        state_hash::wait_until_equal(&fleet.hub.cluster).await?;
        fleet.hub.cluster.stop().await?;
    }
    Ok(())
}
