//! The recorded files of a released version, and the code that creates them.

use super::archive;
use super::recording::{RecordedCommand, RecordedResponse};
use super::world::{self, OpenUpload};
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::data_folder::is_kept;
use portolan_test_kit::{Result, wait};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

/// Commits of all released versions with recorded files, oldest first.
pub(crate) const RELEASED: [&str; 5] = ["e2c0929", "c9531511", "6d68b630", "2084bf5c", "71aaf1b1"];
pub(crate) const LATEST: &str = RELEASED[RELEASED.len() - 1];

pub(super) const WITHIN: Duration = Duration::from_secs(60);
/// Enough for a few pushes, so that the data folders have snapshots and a log that begins after them.
const LOG_BYTES: &str = "16384";
/// Age of the data when a test opens it: its pins and its trash have expired.
const AGE: Duration = Duration::from_secs(9 * 86_400);
/// For each group of commands, one that reads and one that changes, and one for each exit code.
const CALLS: [&str; 18] = [
    "cluster status --server SERVER --json",
    "cluster status --server SERVER",
    "cluster status --server SERVER --jsn",
    "top --server SERVER --once --json",
    "repo ls --server SERVER --json",
    "repo show team/app --server SERVER --json",
    "repo set team --copies 1 --server SERVER --token-file TOKEN --json",
    "repo set legal --never-outside eu-west --server SERVER --token-file TOKEN --json",
    "repo set team --copies 0 --server SERVER --token-file TOKEN",
    "image wait team/app:v1 --timeout 60s --server SERVER --json",
    "image status team/app:v1 --server SERVER --json",
    "image status team/none:v1 --server SERVER --json",
    "tag history team/app:latest --server SERVER --json",
    "rpo --server SERVER --json",
    "bandwidth set 20MB --class repair --server SERVER --token-file TOKEN --json",
    "bandwidth set 50MB --from eu-west --to us-east --server SERVER --token-file TOKEN --json",
    "bandwidth ls --server SERVER --json",
    "cluster transfer-leader --server SERVER --token-file TOKEN --json",
];

/// The recorded behavior of a released version.
#[derive(Serialize, Deserialize)]
pub(super) struct Fixture {
    #[serde(skip)]
    data: PathBuf,
    /// Responses to read requests.
    pub(super) answers: Vec<RecordedResponse>,
    /// Results of commands.
    pub(super) calls: Vec<RecordedCommand>,
    /// An incomplete upload.
    pub(super) upload: OpenUpload,
}

/// Folder with the files of a version.
pub(super) fn folder(commit: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("released").join(commit)
}

impl Fixture {
    pub(super) fn read(commit: &str) -> Result<Self> {
        let folder = folder(commit);
        let fixture: Self = serde_json::from_slice(&std::fs::read(folder.join("recorded.json"))?)?;
        Ok(Self { data: folder.join("data.tar.gz"), ..fixture })
    }

    /// Unpacks the data folders for `portolan dev --data`, and returns the time for its clock.
    pub(super) fn unpack(&self, folder: &Path) -> Result<SystemTime> {
        archive::unpack(&self.data, folder, AGE)
    }
}

/// Records the version in `PORTOLAN_BIN`.
pub(super) async fn record(target: &Path) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let environment = vec![
        ("PORTOLAN_CLUSTER_SNAPSHOT_LOG_BYTES", LOG_BYTES.to_owned()),
        ("PORTOLAN_CLUSTER_HOUSEKEEPING_INTERVAL_MS", "50".to_owned()),
    ];
    let data = Some(folder.path().to_owned());
    let mut cluster = Cluster::start(Options { folder: data, environment, ..Options::default() }).await?;
    let paths = world::fill(&cluster).await?;
    for node in 0..cluster.nodes().len() {
        wait::until("a snapshot", WITHIN, async || {
            let logs = cluster.logs(node).map_err(|error| error.to_string())?;
            if logs.contains("made a snapshot") { Ok(()) } else { Err("none was made".to_owned()) }
        })
        .await?;
    }
    // The log has these changes after the snapshot.
    let mut calls = Vec::new();
    for line in CALLS {
        calls.push(RecordedCommand::run(&cluster, line).await?);
    }
    let upload = world::begin_upload(&cluster).await?;
    let mut answers = Vec::new();
    for path in paths {
        answers.push(RecordedResponse::ask(&cluster.registry(0), &path).await?);
    }
    // One data folder in the state after a crash, the others after a regular stop.
    cluster.kill(2).await?;
    cluster.stop().await?;
    let fixture = Fixture { data: target.join("data.tar.gz"), answers, calls, upload };
    std::fs::write(target.join("recorded.json"), serde_json::to_string_pretty(&fixture)? + "\n")?;
    // `portolan dev` creates configurations and certificates again. Write-ahead logs also have the extension `.log`, but
    // are in a deeper folder.
    archive::pack(folder.path(), &fixture.data, |path| path.components().count() <= 2 && is_kept(path))
}
