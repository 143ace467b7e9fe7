//! The data of a released cluster with upstreams, webhooks, gates, scans, usage counts, a bucket and encryption.

mod recording;
pub(super) mod scene;

pub(super) use recording::record;

use super::archive;
use super::fixture::{RELEASED, WITHIN, folder};
use super::joined::check_answers;
use super::recording::check_calls;
use crate::operator_cli::finish_upgrade;
use crate::scanning::fixtures::{assert_fails, run};
use portolan_test_kit::cluster::{Cluster, KEY_FILE, Machines, Options};
use portolan_test_kit::data_folder::blob_files;
use portolan_test_kit::image::Image;
use portolan_test_kit::{Result, state_hash, wait};
use recording::CapabilitiesFixture;
use scene::{BACKLOG, BACKUP, BUCKET_NODE, MASTER_KEY, Origin, RECEIVER_LOGIN, Servers};
use std::path::PathBuf;
use std::time::Duration;
use tempfile::TempDir;

/// Age of the data when a test opens it. Nothing has expired yet.
const AGE: Duration = Duration::from_secs(60);

impl CapabilitiesFixture {
    /// Unpacks the files of a version, and returns the options for a cluster in the subfolder `data`.
    fn unpack(commit: &str, data: &str) -> Result<(Self, TempDir, Options)> {
        let (recorded, root) = (folder(commit), tempfile::tempdir()?);
        let now = archive::unpack(&recorded.join("capabilities.tar.gz"), root.path(), AGE)?;
        let mut options = Options { folder: Some(root.path().join(data)), ..Options::patient_with_changes() };
        options.arguments = archive::launcher_at(now)?;
        options.environment.extend(archive::clock_at(now)?);
        options.environment.push((KEY_FILE, root.path().join(MASTER_KEY).display().to_string()));
        let mut fixture: serde_json::Value =
            serde_json::from_slice(&std::fs::read(recorded.join("capabilities.json"))?)?;
        // A corrected result: it also counts images that are not read again yet, so it changes during an upgrade.
        for answer in fixture["settings"].as_array_mut().into_iter().flatten() {
            if let Some(fields) = answer.get_mut("json").and_then(serde_json::Value::as_object_mut) {
                fields.remove("not_scanned");
            }
        }
        Ok((serde_json::from_value(fixture)?, root, options))
    }
}

/// The recorded cluster, with its bucket and the other servers that its settings name.
pub(crate) struct RecordedCluster {
    pub(crate) cluster: Cluster,
    fixture: CapabilitiesFixture,
    servers: Servers,
    root: TempDir,
}

impl RecordedCluster {
    /// Starts the data of a version with a program. `None`: the current one.
    pub(crate) async fn start(commit: &str, program: Option<PathBuf>) -> Result<Self> {
        let (fixture, root, options) = CapabilitiesFixture::unpack(commit, "data")?;
        let servers = Servers::start(root.path()).await?;
        let cluster = Cluster::start(Options { program, ..options }).await?;
        Ok(Self { cluster, fixture, servers, root })
    }

    pub(crate) async fn check_reports(&self) -> Result<()> {
        for node in self.cluster.running() {
            check_answers(&self.cluster, node, &self.fixture.settings).await?;
            check_answers(&self.cluster, node, &self.fixture.activity).await?;
        }
        Ok(())
    }

    /// Every node serves all images, and the region with the bucket reads them from there.
    pub(crate) async fn check_content(&self) -> Result<()> {
        for node in self.cluster.running() {
            check_answers(&self.cluster, node, &self.fixture.content).await?;
        }
        let requests = self.servers.bucket.http.requests();
        assert!(requests.iter().any(|line| line.starts_with("GET") && line.contains("/blobs/")), "{requests:?}");
        Ok(())
    }

    /// The webhook delivers its backlog, the cache fetches, the gate decides, and new blobs are encrypted.
    pub(crate) async fn check_work_continues(&self) -> Result<()> {
        let (cluster, receiver) = (&self.cluster, &self.servers.receiver);
        receiver.respond(|_| reqwest::StatusCode::OK);
        // This ends the pause after the failed attempts.
        run(cluster, "webhook resume builds ci").await?;
        wait::until("the backlog of the webhook", WITHIN, async || {
            let mut tags = receiver.accepted("/data/tag");
            tags.dedup();
            if tags == BACKLOG { Ok(()) } else { Err(format!("{tags:?}")) }
        })
        .await?;
        assert!(receiver.requests().iter().all(|request| request.headers["authorization"] == RECEIVER_LOGIN));

        let (origin, image) = (Origin::start().await?, Image::seeded(100, &[5_000]));
        origin.cluster.registry(0).push("base", "v2", &image).await?;
        wait::until("a pull through the cache", WITHIN, async || {
            let pulled = cluster.registry(BUCKET_NODE).pull_and_compare("hub/base", "v2", &image).await;
            pulled.map_err(|error| error.to_string())
        })
        .await?;
        check_gate(cluster).await?;
        for node in cluster.nodes() {
            assert_eq!(blob_files(&node.data)?.into_iter().find(|file| !file.is_encrypted()), None);
        }
        self.check_commands().await
    }

    /// The commands of the recording print all their fields, and this version continues in the target of the backup.
    async fn check_commands(&self) -> Result<()> {
        let calls = scene::run_commands(&self.cluster, self.root.path()).await?;
        check_calls(&self.fixture.calls, &calls)
    }
}

/// The recorded signatures and scans decide about new tags.
async fn check_gate(cluster: &Cluster) -> Result<()> {
    run(cluster, "image promote staging/app:patched prod/app:v2").await?;
    assert_fails(run(cluster, "image promote staging/app:vulnerable prod/app:v3").await, &["CVE-2099-0001"]);
    assert_fails(run(cluster, "image promote staging/app:unsigned prod/app:v4").await, &["has no signature"]);
    Ok(())
}

/// These capabilities exist from the third release on.
fn releases() -> impl Iterator<Item = &'static str> {
    RELEASED.into_iter().skip(2).inspect(|commit| eprintln!("release {commit}"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_keeps_its_bucket_keys_cache_backlog_gates_scans_and_counts() -> Result<()> {
    for commit in releases() {
        let mut recorded = RecordedCluster::start(commit, None).await?;
        recorded.check_reports().await?;
        recorded.check_content().await?;
        finish_upgrade(&recorded.cluster).await?;
        recorded.check_reports().await?;
        recorded.check_content().await?;
        recorded.check_work_continues().await?;
        state_hash::wait_until_equal(&recorded.cluster).await?;
        recorded.cluster.stop().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_encrypted_backup_is_restored_with_its_gates_and_scans() -> Result<()> {
    for commit in releases() {
        let (fixture, root, options) = CapabilitiesFixture::unpack(commit, "restored")?;
        let target = root.path().join(BACKUP).display().to_string();
        let mut cluster = Cluster::restore(Machines::loopback(&["eu-west"]), options, &[&target]).await?;
        check_answers(&cluster, 0, &fixture.settings).await?;
        check_answers(&cluster, 0, &fixture.content).await?;
        check_gate(&cluster).await?;
        cluster.stop().await?;
    }
    Ok(())
}
