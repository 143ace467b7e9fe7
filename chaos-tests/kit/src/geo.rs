//! A cluster on the emulated WAN: cuts off regions, counts the bytes on links, and runs clients within a region.

use crate::cluster::{Cluster, Machines, Node, Options};
use crate::forget::Forgetting;
use crate::large_blob::{LargeBlob, PullOutcome};
use crate::metrics::Metrics;
use crate::plain_http::http_client;
use crate::wan::{LinkChange, Topology, Wan, WanError, namespace};
use crate::{Error, Result, wait};
use std::future::Future;
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::{Mutex, MutexGuard};

/// A machine has only one WAN, so the tests of this process take turns.
pub static WAN_LOCK: Mutex<()> = Mutex::const_new(());

/// Time limit for another process to release the WAN of the machine.
const WAN_WITHIN: Duration = Duration::from_secs(300);

/// Time limit for a report of the admin API, which may wait for copies.
const REPORT_WITHIN: Duration = Duration::from_secs(30);

/// Address of a node. `{r}` is the number of its region, and `{i}` its number in the region.
const ADDRESS: &str = "10.77.{r}.{i}";

/// Three regions with distances of 80 to 100 ms.
pub const THREE: &str = r#"
    name = "three"
    seed = 1
    defaults = { rtt = "100ms", rate = "1gbit" }
    regions = [{ name = "eu-west", nodes = 4 }, { name = "us-east", nodes = 4 }, { name = "ap-south", nodes = 4 }]
    [[links]]
    between = ["eu-west", "us-east"]
    rtt = "80ms"
"#;

/// Two regions with a distance of 80 ms.
pub const TWO: &str = r#"
    name = "two"
    seed = 1
    defaults = { rtt = "80ms", rate = "1gbit" }
    regions = [{ name = "eu-west", nodes = 4 }, { name = "ap-south", nodes = 4 }]
"#;

/// A running WAN with a cluster. Dropping it removes both.
pub struct Geo {
    // The order of the fields matters: the cluster stops before its network, and both before the next test may start.
    pub cluster: Cluster,
    pub wan: Wan,
    topology: Topology,
    _wan_lock: MutexGuard<'static, ()>,
}

#[derive(Default)]
pub struct Plan {
    /// Number of nodes in each region.
    pub nodes_per_region: usize,
    /// Whether the cluster enforces access control; see [`Cluster::admin`].
    pub access: bool,
    /// Further arguments of `portolan dev`.
    pub arguments: Vec<String>,
    /// Environment variables of every node.
    pub environment: Vec<(&'static str, String)>,
    /// Data folder. `None`: a temporary one.
    pub folder: Option<PathBuf>,
    /// A disk that loses unsynced data when a node is killed. Not available with a `folder`.
    pub forgetting: Option<Forgetting>,
    /// Whether the nodes join with tokens; see [`Cluster::create`].
    pub joins: bool,
    /// Program of the nodes. `None`: the one under test.
    pub program: Option<PathBuf>,
}

impl Geo {
    /// [`Geo::start_on`] with a topology in TOML.
    ///
    /// # Errors
    /// When the topology is invalid, and as [`Geo::start_on`].
    pub async fn start(topology: &str, plan: Plan) -> Result<Self> {
        Self::start_on(Topology::parse(topology)?, plan).await
    }

    /// Starts the WAN of a topology and a cluster with the timing for long links, and waits until it is ready.
    ///
    /// # Errors
    /// When another process keeps the WAN, or the cluster does not become ready.
    pub async fn start_on(topology: Topology, plan: Plan) -> Result<Self> {
        let lock = WAN_LOCK.lock().await;
        let wan = wait::until("the machine's WAN", WAN_WITHIN, async || match Wan::up(&topology) {
            Err(busy @ WanError::Busy(_)) => Err(busy.to_string()),
            other => Ok(other),
        })
        .await??;
        let regions: Vec<String> = topology.regions.iter().map(|region| region.name.clone()).collect();
        let mut arguments: Vec<String> =
            ["--launcher", "ip netns exec wan-{region}", "--address", ADDRESS].map(str::to_owned).into();
        arguments.extend(["--regions".to_owned(), regions.join(",")]);
        arguments.extend(plan.arguments);
        let mut environment = vec![("PORTOLAN_CLUSTER_PROFILE", "wan".to_owned())];
        environment.extend(plan.environment);
        let options = Options {
            access: plan.access,
            arguments,
            environment,
            nodes_per_region: plan.nodes_per_region,
            folder: plan.folder,
            forgetting: plan.forgetting,
            program: plan.program,
            ..Options::default()
        };
        let cluster = if plan.joins {
            Cluster::create(Machines { regions, address: ADDRESS.to_owned() }, options).await?
        } else {
            Cluster::start(options).await?
        };
        for node in 0..cluster.nodes().len() {
            cluster.wait_ready(node).await?;
        }
        cluster.leader().await?;
        Ok(Self { cluster, wan, topology, _wan_lock: lock })
    }

    #[must_use]
    pub fn node(&self, at: usize) -> &Node {
        &self.cluster.nodes()[at]
    }

    /// Indexes of all nodes.
    pub fn all(&self) -> std::ops::Range<usize> {
        0..self.cluster.nodes().len()
    }

    /// Indexes of the nodes of a region.
    #[must_use]
    pub fn nodes_of(&self, region: &str) -> Vec<usize> {
        self.all().filter(|at| self.node(*at).region == region).collect()
    }

    /// The regions: that of the leader first, then the others in the order of the topology.
    ///
    /// # Errors
    /// When there is no leader.
    pub async fn regions(&self) -> Result<Vec<String>> {
        let leader = self.node(self.cluster.leader().await?).region.clone();
        let mut names: Vec<_> = self.topology.regions.iter().map(|region| region.name.clone()).collect();
        names.sort_by_key(|name| *name != leader);
        Ok(names)
    }

    /// Changes the links between two regions in both directions.
    ///
    /// # Errors
    /// When the change is invalid, or a region is unknown.
    pub fn set(&self, a: &str, b: &str, properties: &str) -> Result<()> {
        let change = LinkChange::parse(properties.split_whitespace())?;
        self.wan.set(a, b, change)?;
        Ok(self.wan.set(b, a, change)?)
    }

    /// Changes all links.
    ///
    /// # Errors
    /// When the change is invalid.
    pub fn set_all(&self, properties: &str) -> Result<()> {
        let change = LinkChange::parse(properties.split_whitespace())?;
        for from in &self.topology.regions {
            for to in self.topology.regions.iter().filter(|to| to.name != from.name) {
                self.wan.set(&from.name, &to.name, change)?;
            }
        }
        Ok(())
    }

    /// Total bytes that a region has received from all others, including packet headers. Waits until the router has
    /// counted all bytes up to now.
    ///
    /// # Errors
    /// When the router has stopped counting.
    pub async fn bytes_into(&self, region: &str) -> Result<u64> {
        let now = self.wan.status().round;
        wait::until("the next count of the router", Duration::from_secs(10), async || {
            let status = self.wan.status();
            // The next count may have started before this call.
            if status.round < now + 2 {
                return Err(format!("count {} of {}", status.round, now + 2));
            }
            Ok(status.links.iter().filter(|link| link.to == region).map(|link| link.carried_bytes).sum())
        })
        .await
    }

    /// The metrics of a node.
    ///
    /// # Errors
    /// When the node does not respond.
    pub async fn metrics(&self, at: usize) -> Result<Metrics> {
        self.cluster.metrics(at).await
    }

    /// Waits until these nodes know of no missing copy.
    ///
    /// # Errors
    /// After the time limit.
    pub async fn wait_settled(&self, nodes: impl IntoIterator<Item = usize>, within: Duration) -> Result<()> {
        self.cluster.wait_settled(nodes, within).await
    }

    /// Pulls a blob until a response is complete.
    ///
    /// # Errors
    /// After the time limit, or when a complete response has wrong bytes, which must never happen.
    pub async fn pull_until_complete(&self, at: usize, blob: &LargeBlob, repo: &str, within: Duration) -> Result<()> {
        wait::until(&format!("a complete pull at {}", self.node(at).name), within, async || {
            match blob.pull(self.node(at), repo, async |_| {}).await {
                Ok(PullOutcome::Complete) => Ok(Ok(())),
                Ok(other) => Err(format!("{other:?}")),
                Err(wrong) => Ok(Err(wrong)),
            }
        })
        .await?
    }

    /// Waits until a node knows a blob: it answers HEAD with 200.
    ///
    /// # Errors
    /// After the time limit.
    pub async fn wait_known(&self, at: usize, blob: &LargeBlob, repo: &str, within: Duration) -> Result<()> {
        let http = http_client();
        let url = format!("http://{}/v2/{repo}/blobs/{}", self.node(at).registry, blob.digest);
        wait::until(&format!("{} to know the blob", self.node(at).name), within, async || {
            match http.head(&url).send().await.map(|response| response.status().as_u16()) {
                Ok(200) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await
    }

    /// Waits until a node has exactly one file of a blob, with the correct content.
    ///
    /// # Errors
    /// After the time limit.
    pub async fn wait_copy(&self, at: usize, blob: &LargeBlob, within: Duration) -> Result<()> {
        let node = self.node(at);
        wait::until(&format!("a copy at {}", node.name), within, async || blob.check_file(node)).await
    }

    /// Replaces the settings of a repository prefix through the admin API.
    ///
    /// # Errors
    /// When the node refuses.
    pub async fn set_repos(&self, at: usize, prefix: &str, settings: &serde_json::Value) -> Result<()> {
        self.cluster.set_repos(at, prefix, settings).await
    }

    /// Sends a GET request to the admin API.
    ///
    /// # Errors
    /// When the status is not 200.
    pub async fn get_admin(&self, at: usize, path: &str) -> Result<serde_json::Value> {
        let response = self.cluster.admin_registry(at, REPORT_WITHIN).get(&format!("/api/v1/{path}")).await?;
        let status = response.status();
        if status == 200 {
            Ok(response.json().await?)
        } else {
            Err(format!("{path}: {status}: {}", response.text().await?).into())
        }
    }

    /// Runs a `portolan` command on this host for a node; see [`Cluster::command`].
    ///
    /// # Errors
    /// When the command fails or takes too long.
    pub async fn command(&self, at: usize, arguments: &[&str]) -> Result<String> {
        self.cluster.command(at, arguments).await
    }

    /// Stops the cluster and the WAN.
    ///
    /// # Errors
    /// When one of them does not stop.
    pub async fn down(mut self) -> Result<()> {
        self.wan.heal();
        self.cluster.stop().await?;
        drop(self.cluster);
        Ok(self.wan.down()?)
    }
}

/// Runs a client within a region: on a thread in its network namespace, which all sockets of the client belong to.
///
/// # Errors
/// Those of the client, or when the thread cannot enter the namespace.
pub async fn run_in_region<T, F, Fut>(region: String, client: F) -> Result<T>
where
    T: Send + 'static,
    F: FnOnce() -> Fut + Send + 'static,
    Fut: Future<Output = Result<T>>,
{
    let joined = tokio::task::spawn_blocking(move || {
        namespace::within(&region, move || -> Result<T> {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(client())
        })
    });
    joined.await?.map_err(Error::from)?
}
