//! A cluster that `portolan cluster init` creates and that grows with join tokens, from the perspective of its
//! operator.

mod closed;
mod interrupted;
mod moved;
mod own_ca;
mod refused;
mod together;

use crate::operator_cli::{CommandOutput, portolan};
use portolan_test_kit::binary::binary;
use portolan_test_kit::client::Registry;
use portolan_test_kit::image::Image;
use portolan_test_kit::{Result, wait};
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, Issuer, KeyPair, SanType, date_time_ymd};
use serde_json::{Value, json};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::process::{Child, Command};

/// Time limit for each step, on a busy machine.
const WITHIN: Duration = Duration::from_secs(90);
const REPO: &str = "joined/app";
const REGIONS: [&str; 3] = ["eu", "us", "ap"];

/// Settings with which changes of the members and renewals of certificates take seconds.
const ENVIRONMENT: [(&str, &str); 8] = [
    ("PORTOLAN_CLUSTER_PROFILE", "lan"),
    ("PORTOLAN_CLUSTER_DOWN_AFTER_MS", "3000"),
    ("PORTOLAN_CLUSTER_OUT_AFTER_MS", "8000"),
    ("PORTOLAN_CLUSTER_PROMOTE_AFTER_MS", "1000"),
    ("PORTOLAN_REPLICATION_RECLAIM_MS", "500"),
    ("PORTOLAN_READS_LINEARIZABLE_TIMEOUT_MS", "4000"),
    ("PORTOLAN_PUBLIC_TLS_RELOAD_MS", "300"),
    ("PORTOLAN_LIMITS_LEAVE_MS", "0"),
];

/// A node with its own folder.
pub(crate) struct Node {
    name: String,
    pub(crate) folder: PathBuf,
    /// Address for clients.
    pub(crate) public: String,
    peer: String,
    ops: String,
    process: Option<Child>,
}

impl Node {
    /// An empty machine.
    fn new(root: &Path, name: &str) -> Result<Self> {
        let folder = root.join(format!("{name}-{}", std::fs::read_dir(root)?.count()));
        std::fs::create_dir(&folder)?;
        let listeners = (0..3).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<std::io::Result<Vec<_>>>()?;
        let addresses = listeners.iter().map(|listener| Ok(listener.local_addr()?.to_string()));
        let [public, peer, ops] =
            <[String; 3]>::try_from(addresses.collect::<Result<Vec<_>>>()?).map_err(|_| "three addresses")?;
        Ok(Self { name: name.to_owned(), folder, public, peer, ops, process: None })
    }

    /// `portolan cluster init` or a printed join command, with the options for this machine.
    fn command_line(&self, command: &[&str]) -> Vec<String> {
        let [data, config] = ["data", "node.toml"].map(|file| self.folder.join(file).display().to_string());
        let options =
            [("--name", &self.name), ("--peer-address", &self.peer), ("--data", &data), ("--config", &config)];
        let missing = options.into_iter().filter(|(option, _)| !command.contains(option));
        let missing = missing.flat_map(|(option, value)| [option.to_owned(), value.clone()]);
        command.iter().map(|word| (*word).to_owned()).chain(missing).collect()
    }

    async fn run(&self, command: &[&str]) -> Result<CommandOutput> {
        let command_line = self.command_line(command);
        portolan(&command_line.iter().map(String::as_str).collect::<Vec<&str>>()).await
    }

    /// Runs `portolan cluster init` or the printed join command for a new node. Returns the node and the output.
    async fn set_up(root: &Path, name: &str, command: &[&str]) -> Result<(Self, String)> {
        let node = Self::new(root, name)?;
        let output = node.run(command).await?;
        assert_eq!(output.code, Some(0), "{command:?}: {}{}", output.stdout, output.stderr);
        Ok((node, output.stdout))
    }

    /// Runs a `portolan` command with this node as its `--server`, and the admin token. Returns the output.
    async fn administer(&self, command: &[&str]) -> Result<String> {
        let token_file = self.folder.join("data/admin.token").display().to_string();
        let server = ["--server", &self.public, "--token-file", &token_file];
        let output = portolan(&[command, &server].concat()).await?;
        assert_eq!(output.code, Some(0), "{command:?}: {}{}", output.stdout, output.stderr);
        Ok(output.stdout)
    }

    fn start(&mut self) -> Result<()> {
        let log = std::fs::OpenOptions::new().create(true).append(true).open(self.folder.join("node.log"))?;
        let mut command = Command::new(binary());
        command.args(["serve", "--config"]).arg(self.folder.join("node.toml")).envs(ENVIRONMENT);
        command.env("PORTOLAN_PUBLIC_LISTEN", &self.public).env("PORTOLAN_OPS_LISTEN", &self.ops);
        command.stdin(Stdio::null()).stderr(log).kill_on_drop(true);
        self.process = Some(command.spawn()?);
        Ok(())
    }

    pub(crate) async fn kill(&mut self) -> Result<()> {
        if let Some(mut process) = self.process.take() {
            process.kill().await?;
        }
        Ok(())
    }

    pub(crate) async fn start_until_ready(&mut self) -> Result<()> {
        self.start()?;
        self.wait_ready().await
    }

    async fn wait_ready(&self) -> Result<()> {
        let ops = Registry::new(&self.ops, Duration::from_secs(5));
        let ready = wait::until("a node to accept pushes", WITHIN, async || {
            let response = ops.get("/readyz/write").await.map_err(|error| error.to_string())?;
            if response.status().is_success() { Ok(()) } else { Err(response.status().to_string()) }
        });
        ready.await.map_err(|error| format!("{error}\n{}", self.log().unwrap_or_default()).into())
    }

    pub(crate) fn registry(&self) -> Registry {
        Registry::new(&self.public, Duration::from_secs(30))
    }

    pub(crate) fn log(&self) -> Result<String> {
        Ok(std::fs::read_to_string(self.folder.join("node.log"))?)
    }

    /// A file with keys or certificates.
    pub(crate) fn trust(&self, file: &str) -> PathBuf {
        self.folder.join("data/trust").join(file)
    }

    /// Waits for a report of the admin API that `wanted` accepts.
    pub(crate) async fn report_until(&self, path: &str, wanted: impl Fn(&Value) -> bool) -> Result<Value> {
        wait::until(path, WITHIN, async || {
            let response = self.registry().get(path).await.map_err(|error| error.to_string())?;
            let report: Value = response.json().await.map_err(|error| error.to_string())?;
            if wanted(&report) { Ok(report) } else { Err(report.to_string()) }
        })
        .await
    }
}

/// The join commands in an output, without the name of the program.
fn join_commands(output: &str) -> Vec<Vec<&str>> {
    let lines = output.lines().filter(|line| line.trim().starts_with("portolan cluster join ptl1."));
    lines.map(|line| line.split_whitespace().skip(1).collect()).collect()
}

/// Creates a cluster with one node in each region.
pub(crate) async fn create_cluster(root: &Path) -> Result<Vec<Node>> {
    create_cluster_with(root, &[]).await
}

/// The same with further options of `portolan cluster init`.
async fn create_cluster_with(root: &Path, options: &[&str]) -> Result<Vec<Node>> {
    let init = [&["cluster", "init", "--region", "eu", "--expect", "us,ap"], options].concat();
    let (mut first, output) = Node::set_up(root, "eu1", &init).await?;
    first.start_until_ready().await?;
    let mut nodes = vec![first];
    let commands = join_commands(&output);
    assert_eq!(commands.len(), 2, "{output}");
    for (command, name) in commands.iter().zip(["us1", "ap1"]) {
        let (mut node, _) = Node::set_up(root, name, command).await?;
        node.start_until_ready().await?;
        nodes.push(node);
    }
    let has_all_votes = |report: &Value| report["voters"].as_array().is_some_and(|voters| voters.len() == 3);
    nodes[0].report_until("/api/v1/voters", has_all_votes).await?;
    Ok(nodes)
}

fn members(report: &Value) -> Vec<(u64, &str)> {
    let nodes = report["nodes"].as_array().into_iter().flatten();
    nodes.map(|node| (node["id"].as_u64().unwrap_or_default(), node["name"].as_str().unwrap_or_default())).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_regions_join_and_a_dead_node_is_replaced_under_its_name() -> Result<()> {
    let root = tempfile::tempdir()?;
    let mut nodes = create_cluster(root.path()).await?;
    let image = Image::seeded(1, &[200_000]);
    nodes[0].registry().push(REPO, "v1", &image).await?;
    for node in &nodes {
        node.registry().pull_and_compare(REPO, "v1", &image).await?;
    }
    let report = nodes[2].report_until("/api/v1/nodes", |report| members(report).len() == 3).await?;
    assert_eq!(members(&report), [(1, "eu1"), (1_025, "us1"), (1_026, "ap1")]);
    let regions: Vec<&Value> = report["nodes"].as_array().into_iter().flatten().map(|node| &node["region"]).collect();
    assert_eq!(regions, REGIONS.map(|region| json!(region)).iter().collect::<Vec<_>>());
    // Each token was for one node.
    let used = nodes[0].report_until("/api/v1/tokens", |report| report["tokens"][1]["uses_left"] == 0).await?;
    assert_eq!(used["tokens"][0]["uses_left"], 0, "{used}");

    nodes[1].kill().await?;
    // Without a leader, the state follows the pings, and is not recorded yet.
    let is_recorded = |report: &Value| !report["leader"].is_null() && report["nodes"][1]["state"] != "up";
    nodes[0].report_until("/api/v1/cluster", is_recorded).await?;
    let output = nodes[0].administer(&["cluster", "replace", "us1"]).await?;
    let commands = join_commands(&output);
    assert!(commands.len() == 1 && commands[0].ends_with(&["--name", "us1"]), "{output}");
    let (mut replacement, _) = Node::set_up(root.path(), "us1", &commands[0]).await?;

    // The old machine wakes up before the new one has started, and learns that it is no longer a member.
    nodes[1].start()?;
    let process = nodes[1].process.as_mut().ok_or("the process was started")?;
    let ended = tokio::time::timeout(WITHIN, process.wait()).await??;
    assert_eq!(ended.code(), Some(2), "{}", nodes[1].log()?);

    replacement.start_until_ready().await?;
    let is_replaced = |report: &Value| members(report) == [(1, "eu1"), (1_026, "ap1"), (1_027, "us1")];
    replacement.report_until("/api/v1/nodes", is_replaced).await?;
    replacement.registry().pull_and_compare(REPO, "v1", &image).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_node_hands_its_last_copies_to_its_replacement() -> Result<()> {
    let root = tempfile::tempdir()?;
    let mut nodes = create_cluster(root.path()).await?;
    nodes[0].administer(&["repo", "set", REPO, "--regions", "us"]).await?;
    let image = Image::seeded(2, &[200_000]);
    nodes[1].registry().push(REPO, "v1", &image).await?;
    let output = nodes[0].administer(&["cluster", "replace", "us1", "--live"]).await?;
    let command = join_commands(&output).pop().ok_or_else(|| output.clone())?;
    let (mut replacement, _) = Node::set_up(root.path(), "us2", &command).await?;
    replacement.start_until_ready().await?;
    let is_replaced = |report: &Value| members(report).iter().map(|(id, _)| *id).eq([1, 1_026, 1_027]);
    replacement.report_until("/api/v1/nodes", is_replaced).await?;
    let process = nodes[1].process.as_mut().ok_or("the process was started")?;
    tokio::time::timeout(WITHIN, process.wait()).await??;
    replacement.registry().pull_and_compare(REPO, "v1", &image).await?;
    Ok(())
}

/// Replaces the certificate in the data folder of a voter by one that has expired.
pub(crate) fn expire_certificate(data: &Path) -> Result<()> {
    let read = |file: &str| std::fs::read_to_string(data.join("trust").join(file));
    let identity: Value = serde_json::from_str(&std::fs::read_to_string(data.join("identity.json"))?)?;
    let (cluster, id) = (identity["cluster_id"].as_str().ok_or("no cluster")?, &identity["node_id"]);
    let authority = read("ca.pem")?;
    let issuer = Issuer::from_ca_cert_pem(&authority, KeyPair::from_pem(&read("ca.key")?)?)?;
    let mut params = CertificateParams::new(vec!["portolan-peer".to_owned()])?;
    params.subject_alt_names.push(SanType::URI(format!("portolan://{cluster}/node/{id}").try_into()?));
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    (params.not_before, params.not_after) = (date_time_ymd(2025, 1, 1), date_time_ymd(2025, 4, 1));
    let certificate = params.signed_by(&KeyPair::from_pem(&read("node.key")?)?, &issuer)?;
    std::fs::write(data.join("trust/node.pem"), certificate.pem() + &authority)?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_renews_its_expired_certificates_and_refuses_a_stolen_one() -> Result<()> {
    let root = tempfile::tempdir()?;
    let mut nodes = create_cluster(root.path()).await?;
    // Every voter gets the key of the CA.
    wait::until("the key of the CA", WITHIN, async || {
        if nodes.iter().all(|node| node.trust("ca.key").exists()) { Ok(()) } else { Err("missing".to_owned()) }
    })
    .await?;

    // The whole cluster was off for longer than its certificates were valid.
    for node in &mut nodes {
        node.kill().await?;
        expire_certificate(&node.folder.join("data"))?;
    }
    let read = |node: &Node| std::fs::read(node.trust("node.pem"));
    let expired = nodes.iter().map(read).collect::<std::io::Result<Vec<_>>>()?;
    nodes.iter_mut().try_for_each(Node::start)?;
    let mut logs = String::new();
    for node in &nodes {
        node.wait_ready().await?;
        logs += &node.log()?;
    }
    assert!(logs.contains("accepted an expired peer certificate"), "{logs}");
    wait::until("the renewal of the certificates", WITHIN, async || {
        let current = nodes.iter().map(read).collect::<std::io::Result<Vec<_>>>().map_err(|error| error.to_string())?;
        let is_renewed = current.iter().zip(&expired).all(|(current, expired)| current != expired);
        if is_renewed { Ok(()) } else { Err("there are expired ones".to_owned()) }
    })
    .await?;

    // A node with the key and the certificate of another one is not that node, and not itself either.
    nodes[2].kill().await?;
    let files = ["node.pem", "node.key"];
    let own = files.map(|file| std::fs::read(nodes[2].trust(file)));
    for file in files {
        std::fs::copy(nodes[1].trust(file), nodes[2].trust(file))?;
    }
    nodes[2].start()?;
    wait::until("the refusal", WITHIN, async || {
        let logs = nodes.iter().map(|node| node.log().unwrap_or_default()).collect::<String>();
        if logs.contains("each node needs its own certificate") { Ok(()) } else { Err("none".to_owned()) }
    })
    .await?;
    let ready = Registry::new(&nodes[2].ops, Duration::from_secs(5)).get("/readyz").await;
    assert!(ready.is_ok_and(|response| !response.status().is_success()));
    nodes[2].kill().await?;
    for (file, content) in files.into_iter().zip(own) {
        std::fs::write(nodes[2].trust(file), content?)?;
    }
    nodes[2].start_until_ready().await
}
