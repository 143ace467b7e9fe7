//! Clusters that `portolan cluster init` or `create` sets up, and that grow with join tokens.

use super::launch::{Node, READY_WITHIN};
use super::machines::Machines;
use super::master_key::KEY_FILE;
use super::{Cluster, Options};
use crate::{tool, wait};
use futures::future::try_join_all;
use serde_json::{Value, json};
use std::path::Path;
use std::time::Duration;
use tempfile::TempDir;

/// Time limit for `portolan cluster init` and `portolan cluster join`.
const COMMAND_WITHIN: Duration = Duration::from_secs(90);

/// Name of the configuration file in a data folder.
const CONFIG: &str = "portolan.toml";

const AUTH_MODE: &str = "PORTOLAN_AUTH_MODE";

impl Cluster {
    /// Creates a cluster with one node in the first region. Then others join, until each region has `nodes_per_region`:
    /// one of each region at the same time. With 0, the cluster keeps its single node. Waits until all nodes are ready.
    ///
    /// # Errors
    /// When a node does not become ready within the time limit.
    pub async fn create(machines: Machines, options: Options) -> crate::Result<Self> {
        let (regions, nodes_per_region) = (machines.regions.clone(), options.nodes_per_region);
        let mut cluster = Self::prepare_machines(machines, options)?;
        let region_count = if nodes_per_region == 0 { 1 } else { regions.len() };
        // In the same order as those of `portolan dev`.
        for region in regions.iter().take(region_count) {
            for _ in 0..nodes_per_region.max(1) {
                cluster.add_machine(region, None)?;
            }
        }
        cluster.init(&["cluster", "init"]).await?;
        for index in 0..nodes_per_region {
            let nodes = (0..regions.len()).map(|region| region * nodes_per_region + index);
            cluster.add_nodes(&nodes.filter(|node| *node != 0).collect::<Vec<usize>>()).await?;
        }
        Ok(cluster)
    }

    /// Creates a cluster with one node in the first region, and returns it with a join token for each other region.
    /// Waits until the node accepts pushes.
    ///
    /// # Errors
    /// When the node does not become ready within the time limit.
    pub async fn create_with_tokens(machines: Machines, options: Options) -> crate::Result<(Self, Vec<String>)> {
        let (first, others) = machines.regions.split_first().ok_or("a cluster needs a region")?;
        let (first, others) = (first.clone(), others.join(","));
        let mut cluster = Self::prepare_machines(machines, options)?;
        cluster.add_machine(&first, None)?;
        let mut options = vec!["cluster", "init", "--json"];
        if !others.is_empty() {
            options.extend(["--expect", others.as_str()]);
        }
        let created: Value = serde_json::from_str(&cluster.init(&options).await?)?;
        let tokens = created["tokens"].as_array().into_iter().flatten();
        let tokens = tokens.filter_map(|token| token["token"].as_str().map(str::to_owned)).collect();
        Ok((cluster, tokens))
    }

    /// Runs `portolan cluster create` with plain HTTP in the first region. One node joins in each other region, with the
    /// printed token. Waits until all nodes are ready. Later requests sign in as the printed admin.
    ///
    /// # Errors
    /// When a command fails, or a node does not become ready within the time limit.
    pub async fn create_closed(machines: Machines, mut options: Options) -> crate::Result<Self> {
        let regions = machines.regions.clone();
        let (first, others) = regions.split_first().ok_or("a cluster needs a region")?;
        // As in the printed join commands.
        options.environment.push((AUTH_MODE, "enforce".to_owned()));
        let mut cluster = Self::prepare_machines(machines, options)?;
        cluster.add_machine(first, None)?;
        let expected = others.join(",");
        let output = cluster.init(&["cluster", "create", "--plain-http", "--json", "--expect", &expected]).await?;
        let mut created: Value = serde_json::from_str(&output)?;
        cluster.sign_in(serde_json::from_value(created["admin"].take())?);
        for (index, region) in others.iter().enumerate() {
            let token = created["tokens"][index]["token"].as_str().ok_or("the output has too few tokens")?;
            let node = cluster.join_with_token(region, token, None).await?;
            cluster.restart(node)?;
            cluster.wait_ready(node).await?;
        }
        Ok(cluster)
    }

    /// Runs `portolan restore` with these arguments in the first region, and waits until the node accepts pushes.
    ///
    /// # Errors
    /// When the command fails, or the node does not become ready within the time limit.
    pub async fn restore(machines: Machines, options: Options, arguments: &[&str]) -> crate::Result<Self> {
        let region = machines.regions.first().ok_or("a cluster needs a region")?.clone();
        let mut cluster = Self::prepare_machines(machines, options)?;
        cluster.add_machine(&region, None)?;
        cluster.init(&[&["restore"], arguments].concat()).await?;
        Ok(cluster)
    }

    /// Starts a cluster that [`Cluster::create`] made elsewhere with one node per region, and whose data folders are now
    /// in the `folder` of the options. The nodes get new addresses, and find each other through `peer.seeds`.
    ///
    /// # Errors
    /// When a folder is missing, or a node does not become ready within the time limit.
    pub async fn reopen(machines: Machines, options: Options) -> crate::Result<Self> {
        let regions = machines.regions.clone();
        let mut cluster = Self::prepare_machines(machines, options)?;
        for region in &regions {
            let index = cluster.add_machine(region, None)?;
            let node = &mut cluster.nodes[index];
            node.id = node_id(&node.data)?;
            let text = std::fs::read_to_string(node.data.join(CONFIG))?;
            let old: toml::Table = text.parse()?;
            let setting = |table: &str, key: &str| old[table][key].as_str().ok_or("a setting is not a text");
            let text = text.replace(setting("node", "data_dir")?, &node.data.to_string_lossy());
            std::fs::write(node.data.join(CONFIG), text.replace(setting("peer", "advertise")?, &node.peer))?;
        }
        let seeds: Vec<&String> = cluster.nodes.iter().map(|node| &node.peer).collect();
        cluster.environment.push(("PORTOLAN_PEER_SEEDS".to_owned(), json!(seeds).to_string()));
        cluster.start_machines().await?;
        Ok(cluster)
    }

    /// A cluster without nodes, for machines.
    fn prepare_machines(machines: Machines, options: Options) -> crate::Result<Self> {
        if options.access {
            return Err("the option `access` is for `portolan dev`; use `Cluster::create_closed`".into());
        }
        let mut cluster = Self::prepare(options)?;
        cluster.machines = Some(machines);
        Ok(cluster)
    }

    /// Runs a command that creates the cluster on the first machine, and returns its output. Waits until the node
    /// accepts pushes.
    async fn init(&mut self, command: &[&str]) -> crate::Result<String> {
        let Node { name, region, data, .. } = self.nodes.first().ok_or("a cluster needs a region")?;
        let command = [command, &["--region", region.as_str()]].concat();
        let output = self.set_up(0, name, data, &command).await?;
        self.nodes[0].id = node_id(&self.nodes[0].data)?;
        self.restart(0)?;
        self.wait_writable(0).await?;
        Ok(output)
    }

    /// Whether nodes can join with tokens.
    #[must_use]
    pub fn can_join(&self) -> bool {
        self.machines.is_some()
    }

    /// Lets a new machine join in each of these regions, all at the same time. Waits until their nodes are ready, and
    /// returns them.
    ///
    /// # Errors
    /// When the cluster does not admit a node, or a node does not become ready within the time limit.
    pub async fn join(&mut self, regions: &[&str]) -> crate::Result<Vec<usize>> {
        let nodes =
            regions.iter().map(|region| self.add_machine(region, None)).collect::<crate::Result<Vec<usize>>>()?;
        self.add_nodes(&nodes).await?;
        Ok(nodes)
    }

    /// Lets a new machine join in a region with this token, and returns its node, which starts with
    /// [`Cluster::restart`]. Its data folder is in `disk`; `None`: beside those of the others.
    ///
    /// # Errors
    /// When the cluster does not admit the node.
    pub async fn join_with_token(&mut self, region: &str, token: &str, disk: Option<&Path>) -> crate::Result<usize> {
        let node = self.add_machine(region, disk)?;
        self.nodes[node].id = self.admit(node, token).await?;
        Ok(node)
    }

    /// Lets nodes join on empty machines, all at the same time, and waits until they are ready.
    async fn add_nodes(&mut self, nodes: &[usize]) -> crate::Result<()> {
        let (cluster, members) = (&*self, &self.running());
        let admissions = nodes.iter().map(|&node| async move {
            let Node { name, region, .. } = &cluster.nodes[node];
            let token = cluster.create_token(members, &json!({ "region": region, "names": name })).await?;
            cluster.admit(node, &token).await
        });
        let ids = try_join_all(admissions).await?;
        for (&node, id) in nodes.iter().zip(ids) {
            self.nodes[node].id = id;
            self.restart(node)?;
        }
        for &node in nodes {
            self.wait_ready(node).await?;
        }
        Ok(())
    }

    /// Creates a join token through one of these nodes. `request` has the fields of `POST /api/v1/tokens`.
    ///
    /// # Errors
    /// When the cluster refuses, or no node responds within the time limit.
    pub async fn create_token(&self, nodes: &[usize], request: &Value) -> crate::Result<String> {
        match self.change(nodes, "tokens", Some(request), READY_WITHIN).await? {
            Ok(created) => Ok(created["join_token"].as_str().ok_or("the response has no token")?.to_owned()),
            Err(refused) => Err(format!("{request}: {}", refused.reason).into()),
        }
    }

    /// Lets a new node join on the machine of a stopped one, whose disk is replaced by an empty one. The new node has
    /// the same name, and starts with [`Cluster::restart`].
    ///
    /// # Errors
    /// When the cluster does not admit the node.
    pub async fn join_again(&mut self, node: usize, token: &str) -> crate::Result<()> {
        self.lose_disk(node)?;
        std::fs::remove_file(self.nodes[node].data.join(CONFIG))?;
        self.nodes[node].id = self.admit(node, token).await?;
        Ok(())
    }

    /// Runs `portolan cluster join` with these options for another node on the machine of a stopped one. The other node
    /// never starts. Returns the output.
    ///
    /// # Errors
    /// When the cluster does not admit the node.
    pub async fn try_join(&self, node: usize, name: &str, options: &[&str]) -> crate::Result<String> {
        let folder = TempDir::with_prefix("portolan-join")?;
        self.set_up(node, name, folder.path(), &[&["cluster", "join"][..], options].concat()).await
    }

    /// Adds a machine without a node. Its data folder is in `disk`; `None`: beside those of the others.
    fn add_machine(&mut self, region: &str, disk: Option<&Path>) -> crate::Result<usize> {
        let machines = self.machines.as_ref().ok_or("the cluster has a static list of members")?;
        let number = machines.regions.iter().position(|known| known == region);
        let number = number.ok_or_else(|| format!("unknown region {region:?}"))? + 1;
        let index = self.nodes.iter().filter(|node| node.region == region).count() + 1;
        let address = machines.address.replace("{r}", &number.to_string()).replace("{i}", &index.to_string());
        let node = self.nodes.len();
        let [registry, peer, ops] = self.ports.of(node)?.map(|port| format!("{address}:{port}"));
        let name = format!("{region}-{index}");
        let data = disk.unwrap_or(&self.folder).join(&name);
        std::fs::create_dir_all(&data)?;
        // The node gets its id when it joins, and its process when it starts.
        self.nodes.push(Node { id: 0, name, region: region.to_owned(), registry, ops, peer, pid: 0, data });
        Ok(node)
    }

    /// Runs `portolan cluster join` on an empty machine, and returns the id of the new node. Repeats the command if no
    /// member answers, as its output advises.
    async fn admit(&self, node: usize, token: &str) -> crate::Result<u64> {
        let Node { name, data, .. } = &self.nodes[node];
        wait::until("an answer of the cluster", COMMAND_WITHIN, async || {
            match self.set_up(node, name, data, &["cluster", "join", token]).await {
                Err(error) if error.to_string().contains("retrying is safe") => Err(error.to_string()),
                other => Ok(other),
            }
        })
        .await??;
        node_id(data)
    }

    /// Runs a command that sets up a node on a machine.
    async fn set_up(&self, node: usize, name: &str, data: &Path, command: &[&str]) -> crate::Result<String> {
        let mut line = self.launcher(node);
        line.push(self.programs.get(&node).unwrap_or(&self.program).to_string_lossy().into_owned());
        let [folder, config] = [data.to_owned(), data.join(CONFIG)].map(|path| path.display().to_string());
        let peer = self.nodes[node].peer.as_str();
        let mut words: Vec<&str> = line.iter().map(String::as_str).chain(command.iter().copied()).collect();
        words.extend(["--name", name, "--data", &folder, "--config", &config]);
        if !command.contains(&"--peer-address") {
            words.extend(["--peer-address", peer]);
        }
        let key = self.setting(node, KEY_FILE).filter(|_| !command.iter().any(|word| word.starts_with("--key-")));
        words.extend(key.iter().flat_map(|key| ["--key-file", key.as_str()]));
        tool::run(COMMAND_WITHIN, words[0], &words[1..]).await
    }

    /// Settings of a node that joined with a token. Its configuration file has only defaults for them.
    pub(super) fn machine_variables(&self, node: usize) -> Vec<(&'static str, String)> {
        if self.machines.is_none() {
            return Vec::new();
        }
        let Node { registry, ops, .. } = &self.nodes[node];
        vec![
            ("PORTOLAN_PUBLIC_LISTEN", registry.clone()),
            ("PORTOLAN_OPS_LISTEN", ops.clone()),
            (AUTH_MODE, self.setting(node, AUTH_MODE).unwrap_or_else(|| "open".to_owned())),
        ]
    }

    /// Starts all nodes, and waits until they are ready.
    pub(super) async fn start_machines(&mut self) -> crate::Result<()> {
        for node in 0..self.nodes.len() {
            self.restart(node)?;
        }
        for node in 0..self.nodes.len() {
            self.wait_ready(node).await?;
        }
        Ok(())
    }
}

/// The id of the node that a data folder is set up for.
fn node_id(data: &Path) -> crate::Result<u64> {
    let identity: Value = serde_json::from_str(&std::fs::read_to_string(data.join("identity.json"))?)?;
    Ok(identity["node_id"].as_u64().ok_or("the data folder has no node id")?)
}
