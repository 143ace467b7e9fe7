//! `portolan restore`: the latest and earlier moments, damaged backups, interruptions, and the cluster afterwards.

use crate::backup::{Place, small_cluster};
use crate::default_ack::wait_survives_a_region;
use crate::operator_cli::{CommandOutput, program, run};
use crate::s3::BucketServer;
use portolan_test_kit::binary::binary;
use portolan_test_kit::client::Registry;
use portolan_test_kit::cluster::PATIENT;
use portolan_test_kit::image::Image;
use portolan_test_kit::{Result, wait};
use serde_json::{Value, json};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant, SystemTime};
use tokio::process::{Child, Command};

/// Time limit for each step, on a busy machine.
const WITHIN: Duration = Duration::from_secs(90);
const REPO: &str = "team/app";
const CLUSTER: &str = "/api/v1/cluster";
/// Settings with which changes of the members take seconds.
const ENVIRONMENT: [(&str, &str); 4] = [
    PATIENT,
    ("PORTOLAN_CLUSTER_PROFILE", "lan"),
    ("PORTOLAN_CLUSTER_PROMOTE_AFTER_MS", "1000"),
    ("PORTOLAN_LIMITS_LEAVE_MS", "0"),
];

/// An empty machine for a new node.
pub(crate) struct Machine {
    pub(crate) folder: PathBuf,
    /// Addresses for clients, other nodes and operators.
    pub(crate) addresses: [String; 3],
    process: Option<Child>,
}

impl Machine {
    pub(crate) fn new(root: &Path, name: &str) -> Result<Self> {
        let listeners = (0..3).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<std::io::Result<Vec<_>>>()?;
        let addresses = listeners.iter().map(|listener| Ok(listener.local_addr()?.to_string()));
        let addresses =
            <[String; 3]>::try_from(addresses.collect::<Result<Vec<_>>>()?).map_err(|_| "three addresses")?;
        Ok(Self { folder: root.join(name), addresses, process: None })
    }

    /// A command that sets up the node of this machine.
    pub(crate) fn set_up(&self, command: &[&str], environment: &[(&'static str, String)]) -> Command {
        let (folder, name) = (self.folder.display().to_string(), self.folder.file_name().unwrap_or_default());
        let (name, [public, peer, ops]) = (name.to_string_lossy(), &self.addresses);
        let own = ["--dir", &folder, "--name", &name, "--public", public, "--peer-address", peer];
        let mut command = program(&[command, &own, &["--ops", ops, "--no-service", "--json"]].concat());
        command.envs(environment.iter().cloned());
        command
    }

    pub(crate) async fn restore(&self, place: &Place, options: &[&str]) -> Result<CommandOutput> {
        let command = [&["restore", &place.target, "--region", "eu"][..], options].concat();
        run(self.set_up(&command, &place.environment)).await
    }

    /// Starts the node, and waits until it accepts pushes.
    pub(crate) async fn start(&mut self) -> Result<()> {
        let log = std::fs::File::create(self.folder.join("node.log"))?;
        let mut command = Command::new(binary());
        command.args(["serve", "--config"]).arg(self.folder.join("portolan.toml")).envs(ENVIRONMENT);
        command.stdin(Stdio::null()).stderr(log).kill_on_drop(true);
        self.process = Some(command.spawn()?);
        let ops = Registry::new(&self.addresses[2], Duration::from_secs(5));
        let ready = wait::until("a node to accept pushes", WITHIN, async || {
            let response = ops.get("/readyz/write").await.map_err(|error| error.to_string())?;
            if response.status().is_success() { Ok(()) } else { Err(response.status().to_string()) }
        });
        let log = || std::fs::read_to_string(self.folder.join("node.log")).unwrap_or_default();
        ready.await.map_err(|error| format!("{error}\n{}", log()).into())
    }

    pub(crate) fn registry(&self) -> Registry {
        Registry::new(&self.addresses[0], Duration::from_secs(30))
    }

    /// Whether the folder has no data of a node.
    fn is_empty(&self) -> bool {
        ["state", "raft", "blobs", "restoring", "identity.json"].iter().all(|name| !self.folder.join(name).exists())
    }
}

async fn report(registry: &Registry, path: &str) -> Result<Value> {
    Ok(registry.get(path).await?.json().await?)
}

/// Runs a command with the admin token of a node, and returns its JSON.
pub(crate) async fn administer(server: &str, data: &Path, command: &[&str]) -> Result<Value> {
    let token = data.join("admin.token").display().to_string();
    run(program(&[command, &["--server", server, "--token-file", &token, "--json"]].concat())).await?.json()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_cluster_continues_where_the_backup_ends() -> Result<()> {
    let (mut old, root) = (small_cluster().await?, tempfile::tempdir()?);
    let server = BucketServer::start(&root.path().join("buckets")).await?;
    let place = Place::bucket(&server);
    let images = [1, 2, 3].map(|seed| Image::seeded(seed, &[50_000, 3_000_000]));
    let registry = old.registry(0);
    registry.push(REPO, "v1", &images[0]).await?;
    registry.push(REPO, "v1", &images[1]).await?;
    let (address, data) = (old.nodes()[0].registry.clone(), old.nodes()[0].data.clone());
    administer(&address, &data, &["repo", "set", "team", "--tag-reads", "bounded:2s"]).await?;
    administer(&address, &data, &["robot", "add", "ci"]).await?;
    place.back_up(&old, &[]).await?.success_output()?;

    let mut first = Machine::new(root.path(), "eu1")?;
    let began = Instant::now();
    let summary = first.restore(&place, &["--expect", "us,ap"]).await?.json()?;
    eprintln!("restored in {:?}", began.elapsed());
    assert_eq!((&summary["images"], &summary["missing"]), (&json!(1), &json!([])), "{summary}");
    first.start().await?;
    let (history, settings) = (format!("/api/v1/history?image={REPO}:v1"), "/api/v1/repos");
    for path in [history.as_str(), settings] {
        assert_eq!(report(&first.registry(), path).await?, report(&registry, path).await?);
    }
    let robots = administer(&first.addresses[0], &first.folder, &["robot", "ls"]).await?;
    assert!(robots.to_string().contains("\"ci\""), "{robots}");
    first.registry().pull_and_compare(REPO, "v1", &images[1]).await?;
    // The image that lost its tag is there, too.
    first.registry().manifest(REPO, &images[0].manifest.digest.to_string()).await?;

    let joins = summary["tokens"].as_array().ok_or("no tokens")?.iter().filter_map(|token| token["join"].as_str());
    let mut others = Vec::new();
    for (join, name) in joins.zip(["us1", "ap1"]) {
        let mut node = Machine::new(root.path(), name)?;
        let words: Vec<&str> = join.split_whitespace().skip(1).collect();
        run(node.set_up(&words, &[])).await?.success_output()?;
        node.start().await?;
        others.push(node);
    }
    assert_eq!(others.len(), 2, "{summary}");
    wait_survives_a_region(async || Ok(report(&first.registry(), CLUSTER).await?["tolerance"]["summary"].to_string()))
        .await?;
    others[1].registry().push(REPO, "v1", &images[2]).await?;
    first.registry().pull_and_compare(REPO, "v1", &images[2]).await?;
    let moves = report(&first.registry(), &history).await?["moves"].as_array().map(Vec::len);
    assert_eq!(moves, Some(3), "the revisions continue");

    // The old cluster is another one, and still serves.
    let (new, known) = (report(&first.registry(), CLUSTER).await?, report(&registry, CLUSTER).await?);
    assert_ne!(new["cluster_id"], known["cluster_id"]);
    registry.pull_and_compare(REPO, "v1", &images[1]).await?;
    old.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_moment_between_two_pushes_has_the_first_image() -> Result<()> {
    let (mut old, root) = (small_cluster().await?, tempfile::tempdir()?);
    let place = Place::folder(&root.path().join("backup"));
    let images = [1, 2].map(|seed| Image::seeded(seed, &[50_000]));
    let mut command = place.command(&old, &["--every", "10s"]).spawn()?;
    wait::until(
        "the first backup",
        WITHIN,
        async || {
            if place.backups().is_empty() { Err("none".to_owned()) } else { Ok(()) }
        },
    )
    .await?;
    old.registry(0).push(REPO, "v1", &images[0]).await?;
    place.wait_logged(&images[0]).await?;
    let between = humantime::format_rfc3339_millis(SystemTime::now()).to_string();
    old.registry(0).push(REPO, "v1", &images[1]).await?;
    place.wait_logged(&images[1]).await?;
    command.kill().await?;
    old.stop().await?;

    for (name, options, image) in [("then", &["--at", between.as_str()][..], &images[0]), ("latest", &[], &images[1])] {
        let mut node = Machine::new(root.path(), name)?;
        let summary = node.restore(&place, options).await?.json()?;
        assert_eq!(summary["missing"], json!([]), "{summary}");
        node.start().await?;
        node.registry().pull_and_compare(REPO, "v1", image).await?;
    }
    let node = Machine::new(root.path(), "early")?;
    let output = node.restore(&place, &["--at", "2020-01-01T00:00Z"]).await?;
    assert!(output.code == Some(1) && output.stderr.contains("the oldest one is from"), "{}", output.stderr);
    assert!(node.is_empty());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plain_target_gets_the_keys_of_credentials_only_if_it_is_from_before_version_0_6() -> Result<()> {
    let mut old = small_cluster().await?;
    let root = tempfile::tempdir()?;
    old.command(0, &["webhook", "set", "team", "ci", "--url", &format!("http://{}", old.nodes()[0].registry)]).await?;
    let [new, earlier] = ["new", "earlier"].map(|name| Place::folder(&root.path().join(name)));
    earlier.describe_as_released(&old).await?;

    // The second backup finds a target that exists.
    for _ in 0..2 {
        let output = new.back_up(&old, &["--same-disk", "--json"]).await?;
        assert!(output.stderr.contains("omits the keys of"), "{}", output.stderr);
        assert_ne!(output.json()?["omitted_credentials"], json!([]));
    }
    assert_eq!(std::fs::read_dir(new.files.join("keys"))?.count(), 0);
    assert_eq!(earlier.back_up(&old, &["--same-disk", "--json"]).await?.json()?["omitted_credentials"], json!([]));
    old.stop().await?;

    for (name, place, is_readable) in [("a", &new, false), ("b", &earlier, true)] {
        let summary = Machine::new(root.path(), name)?.restore(place, &[]).await?.json()?;
        assert_eq!(summary["unreadable"] == json!([]), is_readable, "{summary}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_fails_if_it_trusts_a_replaced_signer_again() -> Result<()> {
    let mut old = small_cluster().await?;
    let root = tempfile::tempdir()?;
    let place = Place::folder(&root.path().join("backup"));
    let mut backups = Vec::new();
    for identity in ["leaked", "new"] {
        old.command(0, &["signer", "set", "team", "ci", "--issuer", "https://id.invalid", "--identity", identity])
            .await?;
        backups.push(place.back_up(&old, &["--same-disk", "--json"]).await?.json()?);
    }
    old.stop().await?;
    let first = backups[0]["id"].as_str().ok_or_else(|| backups[0].to_string())?;

    let kept = Machine::new(root.path(), "kept")?.restore(&place, &["--backup", first]).await?;
    assert!(kept.stderr.contains("but without 1 later protective decision"), "{}", kept.stderr);
    assert_eq!(kept.json_of_failure()?["decisions"][0]["repeated"], false);

    let undoing = ["--backup", first, "--undo-decisions"];
    Machine::new(root.path(), "undone")?.restore(&place, &undoing).await?.json()?;
    Ok(())
}

/// The options that the error of a damaged backup advises.
fn advised_options(output: &CommandOutput) -> Result<Vec<&str>> {
    let (_, options) = output.stderr.split_once(", add ").ok_or_else(|| output.stderr.clone())?;
    Ok(options.split_whitespace().collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_earlier_backup_and_the_log_replace_a_damaged_backup() -> Result<()> {
    let (mut old, root) = (small_cluster().await?, tempfile::tempdir()?);
    let place = Place::folder(&root.path().join("backup"));
    let images = [1, 2].map(|seed| Image::seeded(seed, &[50_000]));
    let mut command = place.command(&old, &["--every", "10s"]).spawn()?;
    wait::until("the first backup", WITHIN, async || place.backups().pop().ok_or_else(|| "none".to_owned())).await?;
    for (image, tag) in images.iter().zip(["v1", "v2"]) {
        old.registry(0).push(REPO, tag, image).await?;
        place.wait_logged(image).await?;
    }
    command.kill().await?;
    place.back_up(&old, &[]).await?.success_output()?;
    old.stop().await?;

    let listing = run(program(&["backup", &place.target, "--list", "--json"])).await?.json()?;
    let backups = listing["backups"].as_array().ok_or("no list")?;
    let ids: Vec<&str> = backups.iter().rev().filter_map(|backup| backup["id"].as_str()).collect();
    assert_eq!(ids, place.backups(), "{listing}");
    assert_eq!((&listing["latest_moment"], &listing["damaged"]), (&backups[0]["at"], &json!([])), "{listing}");
    let backup_file = |id: &str, name| place.files.join("backups").join(id).join(name);
    for id in &ids[1..] {
        std::fs::write(backup_file(id, "state.gz"), "damaged")?;
    }
    let mut node = Machine::new(root.path(), "new")?;
    let unknown = node.restore(&place, &["--backup", "yesterday"]).await?;
    assert!(unknown.code == Some(1) && unknown.stderr.contains("--list"), "{}", unknown.stderr);
    let refused = node.restore(&place, &[]).await?;
    assert_eq!(advised_options(&refused)?, ["--backup", ids[0]]);
    let undoing = ["--backup", ids[0], "--undo-decisions"];
    Machine::new(root.path(), "undone")?.restore(&place, &undoing).await?.success_output()?;
    let restored = node.restore(&place, &["--backup", ids[0]]).await?;
    assert!(restored.code == Some(1) && restored.stderr.contains("may lack later revocations"), "{}", restored.stderr);
    node.start().await?;
    node.registry().pull_and_compare(REPO, "v2", &images[1]).await?;

    std::fs::write(backup_file(ids[0], "backup.json"), "damaged")?;
    let output = run(program(&["backup", &place.target, "--list"])).await?;
    assert!(output.code == Some(1) && output.stdout.contains(&format!("{}/backup.json", ids[0])), "{}", output.stdout);
    Ok(())
}

/// Changes the bytes of a file.
type Damage = fn(&mut Vec<u8>);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_backup_is_named_with_the_latest_intact_one() -> Result<()> {
    let (mut old, root) = (small_cluster().await?, tempfile::tempdir()?);
    let place = Place::folder(&root.path().join("backup"));
    let images = [1, 2].map(|seed| Image::seeded(seed, &[50_000, 2_000_000]));
    for (image, tag) in images.iter().zip(["v1", "v2"]) {
        old.registry(0).push(REPO, tag, image).await?;
        place.back_up(&old, &[]).await?.success_output()?;
    }
    old.stop().await?;
    let latest = place.files.join("backups").join(place.backups().pop().ok_or("no backup")?);
    // A file without content is removed.
    let damages: [(&str, &str, Damage); 4] = [
        ("missing", "state.gz", Vec::clear),
        ("truncated", "state.gz", |content| content.truncate(content.len() / 2)),
        ("flipped", "state.gz", |content| {
            let middle = content.len() / 2;
            content[middle] ^= 1;
        }),
        ("description", "backup.json", |content| content.truncate(10)),
    ];
    for (name, file, damage) in damages {
        let path = latest.join(file);
        let intact = std::fs::read(&path)?;
        let mut content = intact.clone();
        damage(&mut content);
        if content.is_empty() {
            std::fs::remove_file(&path)?;
        } else {
            std::fs::write(&path, content)?;
        }
        let node = Machine::new(root.path(), name)?;
        let output = node.restore(&place, &[]).await?;
        assert!(output.code == Some(1) && output.stderr.contains(file), "{name}: {}", output.stderr);
        assert!(node.is_empty(), "{name}");
        // The message has the option that restores the older one.
        let summary = node.restore(&place, &advised_options(&output)?).await?.json_of_failure()?;
        assert!(summary["not_examined"].to_string().contains(file), "{name}: {summary}");
        assert_eq!(summary["images"], 1, "{name}: {summary}");
        std::fs::write(&path, intact)?;
    }

    // Without a blob, the other images work.
    let lost = images[1].layers[1].digest;
    let (_, path) = place.blobs()?.into_iter().find(|(digest, _)| *digest == lost.to_string()).ok_or("no blob")?;
    std::fs::remove_file(path)?;
    let mut node = Machine::new(root.path(), "incomplete")?;
    let output = node.restore(&place, &[]).await?;
    assert!(
        output.stderr.contains("the cluster is restored, but the backup lacks blobs of 1 image"),
        "{}",
        output.stderr
    );
    let summary = output.json_of_failure()?;
    assert_eq!(summary["missing"], json!([format!("{REPO}:v2")]), "{summary}");
    node.start().await?;
    node.registry().pull_and_compare(REPO, "v1", &images[0]).await?;
    node.registry().push(REPO, "v2", &images[1]).await?;
    node.registry().pull_and_compare(REPO, "v2", &images[1]).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_restoration_can_be_repeated_and_a_used_folder_is_refused() -> Result<()> {
    let (mut old, root) = (small_cluster().await?, tempfile::tempdir()?);
    let place = Place::folder(&root.path().join("backup"));
    let image = Image::seeded(1, &[80_000_000]);
    old.registry(0).push(REPO, "v1", &image).await?;
    place.back_up(&old, &["--verify", "--restore"]).await?.success_output()?;
    old.stop().await?;

    let mut node = Machine::new(root.path(), "eu1")?;
    let mut command = node.set_up(&["restore", &place.target, "--region", "eu"], &[]);
    let mut restoring = command.stdout(Stdio::null()).spawn()?;
    wait::until("the begin of the restoration", WITHIN, async || {
        if node.folder.join("restoring/state").exists() { Ok(()) } else { Err("not yet".to_owned()) }
    })
    .await?;
    restoring.kill().await?;

    node.restore(&place, &[]).await?.success_output()?;
    // As after an interruption at the very end, when the data are complete.
    std::fs::create_dir(node.folder.join("restoring"))?;
    node.start().await?;
    assert!(!node.folder.join("restoring").exists());
    node.registry().pull_and_compare(REPO, "v1", &image).await?;
    if let Some(process) = &mut node.process {
        process.kill().await?;
    }
    let output = node.restore(&place, &[]).await?;
    assert!(output.code == Some(1) || output.code == Some(2), "{:?}", output.code);
    assert!(output.stderr.contains("belongs to a node already"), "{}", output.stderr);
    Ok(())
}
