//! The data folders and the backups of a released cluster that grew with a join token and enforces access control.

use super::administration::{Round, add_admin, admin};
use super::fixture::{RELEASED, WITHIN, folder};
use super::recording::{RecordedCommand, RecordedResponse, check_calls};
use super::{archive, world};
use crate::operator_cli::{CommandOutput, finish_upgrade, portolan, program};
use portolan_oci::Digest;
use portolan_test_kit::cluster::{Cluster, Machines, Options};
use portolan_test_kit::{Result, state_hash, wait};
use rustix::process::{Pid, Signal, kill_process};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::path::Path;
use std::time::{Duration, SystemTime};
use tempfile::TempDir;

const REGIONS: [&str; 2] = ["eu-west", "us-east"];
/// Age of the data when a test opens it. Nothing has expired yet.
const AGE: Duration = Duration::from_secs(300);
const REPORTS: [&str; 9] = [
    "access",
    "users",
    "robots",
    "groups",
    "roles",
    "providers",
    "holds",
    "lifecycle?prefix=shop",
    "gc/explain?image=shop/app:trashed",
];
/// Fields of these reports that change without a command, or depend on the node or on a restore.
const CHANGING: [&str; 4] = ["last_used_on", "cluster_id", "node", "node_id"];

/// The recorded behavior of the cluster.
#[derive(Serialize, Deserialize)]
struct JoinedFixture {
    answers: Vec<RecordedResponse>,
    calls: Vec<RecordedCommand>,
    /// Names and secrets, each with whether it may pull.
    logins: Vec<(String, String, bool)>,
    /// The first lines of the audit log of each node.
    audit: Vec<RecordedResponse>,
    /// The id of the backup from before the accounts of `shop`. Only the stored log entries lead from there to the end.
    first_backup: String,
}

impl JoinedFixture {
    /// Unpacks the files of a version, and returns the options for a cluster in the subfolder `data`.
    fn unpack(commit: &str, data: &str) -> Result<(Self, TempDir, Options)> {
        let (recorded, root) = (folder(commit), tempfile::tempdir()?);
        let arguments = archive::launcher_at(archive::unpack(&recorded.join("joined.tar.gz"), root.path(), AGE)?)?;
        let options = Options { folder: Some(root.path().join(data)), arguments, ..Options::patient_with_changes() };
        Ok((serde_json::from_slice(&std::fs::read(recorded.join("joined.json"))?)?, root, options))
    }

    /// Every node gives the recorded answers, and admits the same clients.
    async fn check(&self, cluster: &Cluster) -> Result<()> {
        for node in 0..cluster.nodes().len() {
            check_answers(cluster, node, &self.answers).await?;
            let image = "/v2/shop/app/manifests/v1";
            assert_eq!(cluster.registry(node).get(image).await?.status(), 401, "without a login");
            for (name, secret, may_pull) in &self.logins {
                let status = cluster.registry(node).with_login(name, secret).get(image).await?.status();
                assert_eq!(status, if *may_pull { 200 } else { 401 }, "{name}");
            }
        }
        Ok(())
    }
}

pub(super) async fn check_answers(cluster: &Cluster, node: usize, answers: &[RecordedResponse]) -> Result<()> {
    let registry = cluster.admin_registry(node, WITHIN);
    for released in answers {
        let response = RecordedResponse::ask(&registry, &released.path).await?;
        released.check(&response).map_err(|error| format!("node {node}, {}: {error}", released.path))?;
    }
    Ok(())
}

/// The image in the trash returns with all its blobs.
async fn check_trash(cluster: &Cluster) -> Result<()> {
    cluster.command(0, &["gc", "restore", "shop/app:trashed"]).await?;
    let registry = cluster.admin_registry(0, WITHIN);
    let manifest: Value = registry.get("/v2/shop/app/manifests/trashed").await?.json().await?;
    for blob in [&manifest["config"], &manifest["layers"][0]] {
        let digest = blob["digest"].as_str().ok_or_else(|| format!("not a manifest: {manifest}"))?;
        assert_eq!(Digest::sha256_of(&registry.blob("shop/app", digest).await?).to_string(), digest);
    }
    Ok(())
}

/// The first release has no join tokens, accounts or backups.
fn releases() -> impl Iterator<Item = &'static str> {
    RELEASED.into_iter().skip(1).inspect(|commit| eprintln!("release {commit}"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_joined_cluster_keeps_its_accounts_rules_trash_and_audit_log() -> Result<()> {
    for commit in releases() {
        let (fixture, root, options) = JoinedFixture::unpack(commit, "data")?;
        let mut cluster = Cluster::reopen(Machines::loopback(&REGIONS), options).await?;
        cluster.sign_in(admin());
        for (node, lines) in fixture.audit.chunks(1).enumerate() {
            cluster.wait_writable(node).await?;
            check_answers(&cluster, node, lines).await?;
        }
        fixture.check(&cluster).await?;
        finish_upgrade(&cluster).await?;
        fixture.check(&cluster).await?;
        check_trash(&cluster).await?;
        let calls = Round::run(&cluster, 0, "later").await?.calls();
        check_calls(&fixture.calls, &calls)?;
        // The released CA signs the certificate of a new node.
        cluster.join(&[REGIONS[1]]).await?;
        // This version continues in the target of the released one.
        cluster.command(0, &["backup", &root.path().join("backup").to_string_lossy(), "--verify"]).await?;
        state_hash::wait_until_equal(&cluster).await?;
        cluster.stop().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backups_and_stored_log_entries_are_restored_completely() -> Result<()> {
    for (commit, from_first) in releases().flat_map(|commit| [(commit, false), (commit, true)]) {
        let (fixture, root, options) = JoinedFixture::unpack(commit, "restored")?;
        let target = root.path().join("backup").display().to_string();
        let arguments = if from_first { vec![&*target, "--backup", &fixture.first_backup] } else { vec![&*target] };
        let mut cluster = Cluster::restore(Machines::loopback(&REGIONS), options, &arguments).await?;
        cluster.sign_in(admin());
        fixture.check(&cluster).await?;
        check_trash(&cluster).await?;
        cluster.stop().await?;
    }
    Ok(())
}

/// Records the version in `PORTOLAN_BIN`.
pub(super) async fn record(recorded: &Path) -> Result<()> {
    let root = tempfile::tempdir()?;
    let target = root.path().join("backup").display().to_string();
    let options = Options { folder: Some(root.path().join("data")), nodes_per_region: 1, ..Options::patient() };
    let mut cluster = Cluster::create(Machines::loopback(&REGIONS), options).await?;
    let mut paths = world::fill(&cluster).await?;
    add_admin(&mut cluster).await?;
    let calls = Round::run(&cluster, 0, "early").await?.calls();
    let mut backups =
        program(&["backup", &target, "--same-disk", "--every", "1h", "--server", &cluster.nodes()[0].registry]);
    let mut backups = backups.env("PORTOLAN_USER", admin().name).env("PORTOLAN_PASSWORD", admin().secret).spawn()?;
    let first_backup = wait_for_target(&target, |list| list["backups"][0]["id"].as_str().map(str::to_owned)).await?;
    cluster.command(0, &["access", "enforce"]).await?;
    // A purge removes the log, which the backup needs.
    let round = Round::run_only(&cluster, 0, "shop", |line| !line.starts_with("image purge")).await?;
    let mut logins = Vec::new();
    for (kind, name, may_pull) in
        [("user", "dev", true), ("user", "former", false), ("robot", "ci", true), ("robot", "leaked", false)]
    {
        logins.push((format!("shop-{name}"), round.printed(&format!("{kind} add TEAM-{name}"), "secret")?, may_pull));
    }
    paths.extend(REPORTS.map(|report| format!("/api/v1/{report}")));
    paths.extend(["v1", "pr-1", "trashed", "restored"].map(|tag| format!("/v2/shop/app/manifests/{tag}")));
    paths.push("/v2/early/app/manifests/leak".to_owned());
    let mut answers = Vec::new();
    let mut audit = Vec::new();
    let registry = cluster.admin_registry(1, WITHIN);
    for path in paths {
        let answer = RecordedResponse::ask(&registry, &path).await?.without(&CHANGING);
        // The revision of a provider covers its encrypted secret, which a restored cluster encrypts with a new key.
        answers.push(if path.ends_with("/providers") { answer.without(&["revision"]) } else { answer });
    }
    let end = SystemTime::now();
    cluster.command(0, &["cluster", "token"]).await?;
    let latest = |list: &Value| humantime::parse_rfc3339(list["latest_moment"].as_str()?).ok();
    wait_for_target(&target, |list| latest(list).filter(|latest| *latest >= end)).await?;
    kill_process(
        backups.id().and_then(|id| Pid::from_raw(id.cast_signed())).ok_or("the backup has ended")?,
        Signal::TERM,
    )?;
    backups.wait().await?;
    cluster.command(0, &["backup", &target]).await?;
    for node in 0..REGIONS.len() {
        audit.push(
            RecordedResponse::ask(&cluster.admin_registry(node, WITHIN), "/api/v1/audit?n=5").await?.without(&CHANGING),
        );
    }
    cluster.kill(1).await?;
    cluster.stop().await?;
    let fixture = JoinedFixture { answers, calls, logins, audit, first_backup };
    std::fs::write(recorded.join("joined.json"), serde_json::to_string_pretty(&fixture)? + "\n")?;
    archive::pack(root.path(), &recorded.join("joined.tar.gz"), |path| path.ends_with("restarted.log"))
}

/// Waits until `portolan backup --list` shows a value. Log entries reach the target within a minute.
async fn wait_for_target<T>(target: &str, find: impl Fn(&Value) -> Option<T>) -> Result<T> {
    wait::until("the backup", 2 * WITHIN, async || {
        let list = portolan(&["backup", target, "--list", "--json"]).await.and_then(CommandOutput::json);
        let list = list.map_err(|error| error.to_string())?;
        find(&list).ok_or_else(|| list.to_string())
    })
    .await
}
