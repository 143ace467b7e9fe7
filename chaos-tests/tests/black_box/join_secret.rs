//! Nodes that share a secret and get into a cluster without a command, as containers do.

use crate::operator_cli::{CommandOutput, portolan, program, run};
use portolan_test_kit::client::Registry;
use portolan_test_kit::image::Image;
use portolan_test_kit::{Result, wait};
use serde_json::{Value, json};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::process::{Child, Command};

/// Time limit for each step, on a busy machine.
const WITHIN: Duration = Duration::from_secs(90);
const REPO: &str = "secret/app";

/// Settings that all nodes of the tests share. Changes of the members take seconds with them.
const ENVIRONMENT: [(&str, &str); 9] = [
    ("PORTOLAN_CLUSTER_CREATE", "true"),
    ("PORTOLAN_CLUSTER_PROFILE", "lan"),
    ("PORTOLAN_CLUSTER_DOWN_AFTER_MS", "3000"),
    ("PORTOLAN_CLUSTER_OUT_AFTER_MS", "8000"),
    ("PORTOLAN_CLUSTER_PROMOTE_AFTER_MS", "1000"),
    ("PORTOLAN_READS_LINEARIZABLE_TIMEOUT_MS", "4000"),
    ("PORTOLAN_PUBLIC_PLAIN_HTTP", "true"),
    ("PORTOLAN_PUBLIC_TLS_RELOAD_MS", "300"),
    ("PORTOLAN_LIMITS_LEAVE_MS", "0"),
];

/// A container: it has variables and a volume, but no configuration file.
struct Container {
    folder: PathBuf,
    public: String,
    ops: String,
    variables: Vec<(String, String)>,
    process: Option<Child>,
}

impl Container {
    fn new(root: &Path, name: &str, region: &str, peer: &str, seeds: &[String]) -> Result<Self> {
        let folder = root.join(name);
        std::fs::create_dir(&folder)?;
        let addresses = free_addresses(2)?;
        let [public, ops] = &addresses[..] else { return Err("two addresses".into()) };
        let path = |path: PathBuf| path.display().to_string();
        let own = [
            ("NODE_NAME", name.to_owned()),
            ("NODE_REGION", region.to_owned()),
            ("NODE_DATA_DIR", path(folder.join("data"))),
            ("CLUSTER_SECRET_FILE", path(root.join("secret"))),
            ("PEER_ADVERTISE", peer.to_owned()),
            ("PEER_LISTEN", peer.to_owned()),
            ("PEER_SEEDS", json!(seeds).to_string()),
            ("PUBLIC_LISTEN", public.clone()),
            ("OPS_LISTEN", ops.clone()),
        ];
        let own = own.map(|(key, value)| (format!("PORTOLAN_{key}"), value));
        let shared = ENVIRONMENT.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let variables = shared.into_iter().chain(own).collect();
        Ok(Self { folder, public: public.clone(), ops: ops.clone(), variables, process: None })
    }

    /// A command in the container.
    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = program(arguments);
        command.envs(self.variables.iter().cloned());
        command
    }

    fn start(&mut self) -> Result<()> {
        let log = std::fs::File::options().create(true).append(true).open(self.folder.join("node.log"))?;
        self.process = Some(self.command(&["serve"]).stderr(log).spawn()?);
        Ok(())
    }

    async fn kill(&mut self) -> Result<()> {
        self.process.take().ok_or("the container is stopped")?.kill().await?;
        Ok(())
    }

    fn registry(&self) -> Registry {
        Registry::new(&self.public, Duration::from_secs(30))
    }

    fn has_cluster(&self) -> bool {
        self.folder.join("data/identity.json").exists()
    }

    /// Waits until `/readyz` contains all these texts.
    async fn wait_reason(&self, texts: &[&str]) -> Result<()> {
        let ops = Registry::new(&self.ops, Duration::from_secs(5));
        wait::until("the reason in /readyz", WITHIN, async || {
            let response = ops.get("/readyz").await.map_err(|error| error.to_string())?;
            let report = response.text().await.map_err(|error| error.to_string())?;
            if texts.iter().all(|text| report.contains(text)) { Ok(()) } else { Err(report) }
        })
        .await
    }

    async fn wait_ready(&self) -> Result<()> {
        let ops = Registry::new(&self.ops, Duration::from_secs(5));
        let ready = wait::until("a node to accept pushes", WITHIN, async || {
            let response = ops.get("/readyz/write").await.map_err(|error| error.to_string())?;
            if response.status().is_success() { Ok(()) } else { Err(response.status().to_string()) }
        });
        let log = self.folder.join("node.log");
        ready.await.map_err(|error| format!("{error}\n{}", std::fs::read_to_string(log).unwrap_or_default()).into())
    }

    /// Waits for a report about the nodes that `is_wanted` accepts.
    async fn wait_nodes(&self, is_wanted: impl Fn(&[Value]) -> bool) -> Result<()> {
        wait::until("the members", WITHIN, async || {
            let response = self.registry().get("/api/v1/nodes").await.map_err(|error| error.to_string())?;
            let report: Value = response.json().await.map_err(|error| error.to_string())?;
            if report["nodes"].as_array().is_some_and(|nodes| is_wanted(nodes)) {
                Ok(())
            } else {
                Err(report.to_string())
            }
        })
        .await
    }
}

fn free_addresses(count: usize) -> Result<Vec<String>> {
    let ports = (0..count).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<std::io::Result<Vec<_>>>()?;
    ports.iter().map(|port| Ok(port.local_addr()?.to_string())).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn containers_become_one_cluster_in_any_order_and_a_lost_volume_creates_no_second_one() -> Result<()> {
    let root = tempfile::tempdir()?;
    let secret = root.path().join("secret").display().to_string();
    portolan(&["cluster", "secret", "--file", &secret]).await?.success_output()?;
    let mut seeds = free_addresses(3)?;
    // The first node is the one that creates the cluster.
    seeds.sort();
    // Each node begins the list with itself, as many templates do.
    let container = |(at, region): (usize, &str)| {
        let mut own = seeds.clone();
        own.rotate_left(at);
        Container::new(root.path(), &format!("{region}1"), region, &seeds[at], &own)
    };
    let mut nodes = ["eu", "us", "ap"].into_iter().enumerate().map(container).collect::<Result<Vec<_>>>()?;

    nodes[2].start()?;
    nodes[2].wait_reason(&["waiting for a cluster", &seeds[0]]).await?;
    assert_eq!(run(nodes[2].command(&["health"])).await?.code, Some(1), "a node without a cluster is not ready");
    // It must not create a cluster while the second one may know another.
    nodes[0].start()?;
    nodes[0].wait_reason(&["waiting for a cluster", &seeds[1]]).await?;
    nodes[2].wait_reason(&["this node waits for a cluster too"]).await?;
    assert!(!nodes[0].has_cluster() && !nodes[2].has_cluster());
    nodes[1].start()?;
    for node in &nodes {
        node.wait_ready().await?;
    }
    nodes[1].wait_nodes(|members| members.len() == 3).await?;
    let image = Image::seeded(21, &[100_000]);
    nodes[2].registry().push(REPO, "v1", &image).await?;
    nodes[0].registry().pull_and_compare(REPO, "v1", &image).await?;

    // The node that has created the cluster loses its volume, as soon as the others have votes and the key of the CA.
    wait::until("the key of the CA on all nodes", WITHIN, async || {
        let has_key = |node: &Container| node.folder.join("data/trust/ca.key").exists();
        if nodes.iter().all(has_key) { Ok(()) } else { Err("a node has no ca.key".to_owned()) }
    })
    .await?;
    nodes[0].kill().await?;
    std::fs::remove_dir_all(nodes[0].folder.join("data"))?;
    nodes[0].start()?;
    nodes[0].wait_reason(&["the cluster has a member named eu1", "portolan cluster remove eu1 --lost"]).await?;
    assert!(!nodes[0].has_cluster(), "a second cluster");
    let token = nodes[1].folder.join("data/admin.token").display().to_string();
    let remove = ["cluster", "remove", "eu1", "--lost", "--yes", "--server", &nodes[1].public, "--token-file", &token];
    // The cluster refuses until a leader has recorded that the old node is down.
    wait::until("the removal of the lost node", WITHIN, async || {
        portolan(&remove).await.and_then(CommandOutput::success_output).map_err(|error| error.to_string())
    })
    .await?;
    nodes[0].wait_ready().await?;
    nodes[0].registry().pull_and_compare(REPO, "v1", &image).await?;
    nodes[1].wait_nodes(|members| members.len() == 3).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_another_secret_is_refused_until_it_has_a_join_token() -> Result<()> {
    let root = tempfile::tempdir()?;
    let secret = root.path().join("secret");
    portolan(&["cluster", "secret", "--file", &secret.display().to_string()]).await?.success_output()?;
    let seeds = free_addresses(1)?;
    let mut first = Container::new(root.path(), "eu1", "eu", &seeds[0], &seeds)?;
    first.start()?;
    first.wait_ready().await?;

    let other = portolan(&["cluster", "secret"]).await?.success_output()?;
    std::fs::write(&secret, &other)?;
    let mut second = Container::new(root.path(), "us1", "us", &free_addresses(1)?[0], &seeds)?;
    second.start()?;
    second.wait_reason(&["waiting for a cluster", "the cluster has another secret"]).await?;
    let log = std::fs::read_to_string(second.folder.join("node.log"))?;
    assert!(!log.contains(other.trim()), "the log contains the secret");

    let admin_token = first.folder.join("data/admin.token").display().to_string();
    let create = ["cluster", "token", "--region", "us", "--json", "--server", &first.public];
    let token = portolan(&[&create[..], &["--token-file", &admin_token]].concat()).await?.json()?;
    std::fs::write(&secret, token["token"].as_str().ok_or("no token")?)?;
    second.wait_ready().await?;
    first.wait_nodes(|members| members.len() == 2).await
}
