//! The measured servers, and their resource usage.

use crate::certificate::Certificate;
use crate::peer::{Peer, Program};
use hyper::header::HeaderValue;
use portolan_test_kit::cluster::{Cluster, Machines, MasterKeyFile, Options};
use portolan_test_kit::metrics::Metrics;
use portolan_test_kit::{Result, process, wait};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio_rustls::rustls::ClientConfig;

/// Portolan with one node.
pub const PORTOLAN_1: &str = "Portolan, 1 node";
/// Portolan with three nodes in three regions. Clients use the first node.
pub const PORTOLAN_3: &str = "Portolan, 3 nodes";
/// Portolan with one node, which encrypts its disk.
pub const ENCRYPTED: &str = "Portolan, encrypted";
/// Another binary of Portolan with one node.
pub const BASELINE: &str = "Portolan, baseline";
/// Another binary of Portolan with three nodes.
pub const BASELINE_3: &str = "Portolan, baseline, 3 nodes";
/// Version 3 of the registry `distribution` with the file system driver.
pub const DISTRIBUTION: &str = "distribution 3";
/// zot with local storage.
pub const ZOT: &str = "zot";
/// Debian's docker-registry with the file system driver.
pub const DOCKER_REGISTRY: &str = "docker-registry";
/// nginx with the same content as static files.
pub const NGINX: &str = "nginx, static";

/// The registries for comparison.
pub const REGISTRIES: [&str; 3] = [DISTRIBUTION, ZOT, DOCKER_REGISTRY];

/// Maximum time until all copies are complete before the next measurement.
const SETTLED_WITHIN: Duration = Duration::from_secs(60);

/// Maximum time for the metrics of a node.
pub const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// A server under load.
#[derive(Clone, Debug, Default)]
pub struct Target {
    /// Name for the report.
    pub name: &'static str,
    /// Address for clients, `host:port`.
    pub address: String,
    /// Settings of the clients, if the server requires TLS.
    pub tls: Option<Arc<ClientConfig>>,
    /// The header `Authorization` of the clients, if the server requires one.
    pub authorization: Option<HeaderValue>,
    /// Process ids of the server.
    pub pids: Vec<i32>,
    /// Addresses of the nodes' metrics, `host:port`. Empty for other servers than Portolan.
    pub ops: Vec<String>,
}

/// Resource usage of a server since its start or since [`Target::start_usage`].
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    /// CPU seconds of all processes.
    pub cpu_seconds: f64,
    /// Peak memory of the largest process, in MiB.
    pub peak_mib: f64,
    /// Data that was written to the disk, in MiB.
    pub written_mib: f64,
}

/// All running servers, as targets for the load.
#[derive(Default)]
pub struct Targets {
    clusters: Vec<Cluster>,
    peers: Vec<(Program, Peer)>,
    all: Vec<Target>,
    /// Servers that did not start, with the reasons.
    pub failures: Vec<String>,
}

impl Targets {
    /// Starts one node of Portolan, a node of another binary and a cluster of three nodes if they take part, and the
    /// servers for comparison, all with empty folders. The nodes write their log to a file.
    ///
    /// # Errors
    /// Portolan does not start.
    pub async fn start(programs: &[Program], three_nodes: bool, baseline: Option<PathBuf>) -> Result<Self> {
        let mut targets = Self::of_single_nodes(Cluster::start, baseline).await?;
        if three_nodes {
            targets.add_cluster(PORTOLAN_3, Cluster::start(Options::default()).await?);
        }
        for program in programs {
            targets.add(*program, program.start().await, None);
        }
        Ok(targets)
    }

    /// Starts a node of Portolan, and in the same way one of another binary, if any.
    async fn of_single_nodes(
        start: impl AsyncFn(Options) -> Result<Cluster>,
        baseline: Option<PathBuf>,
    ) -> Result<Self> {
        let options = |program| Options { regions: vec!["solo"], program, ..Options::default() };
        let mut targets = Self::default();
        targets.add_cluster(PORTOLAN_1, start(options(None)).await?);
        if baseline.is_some() {
            targets.add_cluster(BASELINE, start(options(baseline)).await?);
        }
        Ok(targets)
    }

    /// Starts single nodes of Portolan that enforce access control, and nginx.
    ///
    /// # Errors
    /// Portolan does not start.
    pub async fn start_enforcing(baseline: Option<PathBuf>) -> Result<Self> {
        let start = async |options: Options| Cluster::start(Options { access: true, ..options }).await;
        let mut targets = Self::of_single_nodes(start, baseline).await?;
        targets.add(Program::Nginx, Program::Nginx.start().await, None);
        Ok(targets)
    }

    /// Starts nginx with TLS, and single nodes of Portolan, which accept plain HTTP until [`Self::restart_with_tls`].
    ///
    /// # Errors
    /// Portolan does not start.
    pub async fn start_for_tls(certificate: &Certificate, baseline: Option<PathBuf>) -> Result<Self> {
        let mut targets = Self::of_single_nodes(create_node, baseline).await?;
        targets.add(Program::Nginx, Peer::nginx(Some(certificate)).await, Some(Arc::clone(&certificate.client)));
        Ok(targets)
    }

    /// Starts single nodes of Portolan: a plain one, a plain one of another binary, if any, and an encrypted one.
    ///
    /// # Errors
    /// A node does not start, or refuses to encrypt.
    pub async fn start_variants(key: &MasterKeyFile, baseline: Option<PathBuf>) -> Result<Self> {
        let mut targets = Self::of_single_nodes(create_node, baseline).await?;
        let encrypted = create_node(Options::default().with_master_key(key)).await?;
        encrypted.set_encryption("disks").await?;
        targets.add_cluster(ENCRYPTED, encrypted);
        Ok(targets)
    }

    pub(super) fn clusters(&self) -> &[Cluster] {
        &self.clusters
    }

    pub(super) fn add_cluster(&mut self, name: &'static str, cluster: Cluster) {
        self.all.push(of_cluster(name, &cluster, 0));
        self.clusters.push(cluster);
    }

    /// Restarts the single nodes with TLS.
    ///
    /// # Errors
    /// A node does not stop or start.
    pub async fn restart_with_tls(&mut self, certificate: &Certificate) -> Result<()> {
        for (cluster, target) in self.clusters.iter_mut().zip(&mut self.all) {
            certificate.install_at(cluster).await?;
            *target = Target { tls: Some(Arc::clone(&certificate.client)), ..of_cluster(target.name, cluster, 0) };
        }
        Ok(())
    }

    /// Adds a server, or the reason why it did not start.
    fn add(&mut self, program: Program, started: Result<Peer>, tls: Option<Arc<ClientConfig>>) {
        let (pid, peer) = match started.and_then(|peer| Ok((peer.pid()?, peer))) {
            Ok(running) => running,
            Err(error) => return self.failures.push(format!("{}: {error}", program.name())),
        };
        let name = match program {
            Program::Nginx => NGINX,
            Program::Distribution => DISTRIBUTION,
            Program::Zot | Program::ZotWithFsync => ZOT,
            Program::DockerRegistry => DOCKER_REGISTRY,
        };
        let (address, pids) = (peer.address.clone(), process::with_children(pid));
        self.all.push(Target { name, address, tls, pids, ..Target::default() });
        self.peers.push((program, peer));
    }

    /// Returns all targets.
    #[must_use]
    pub fn all(&self) -> Vec<Target> {
        self.all.clone()
    }

    /// Returns the targets that accept pushes.
    #[must_use]
    pub fn registries(&self) -> Vec<Target> {
        self.all.iter().filter(|target| target.name != NGINX).cloned().collect()
    }

    /// Adds a file to the root of nginx, if nginx runs.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn put_static(&self, path: &str, chunks: &[bytes::Bytes]) -> Result<()> {
        let nginx = self.peers.iter().find(|(program, _)| *program == Program::Nginx);
        nginx.map_or(Ok(()), |(_, nginx)| nginx.put(path, chunks))
    }

    /// Stops the clusters. The other servers stop when this value is dropped.
    ///
    /// # Errors
    /// A cluster does not stop.
    pub async fn stop(mut self) -> Result<()> {
        for cluster in &mut self.clusters {
            cluster.stop().await?;
        }
        Ok(())
    }
}

/// Creates a node as an operator does, so that its configuration can be changed.
async fn create_node(options: Options) -> Result<Cluster> {
    Cluster::create(Machines::loopback(&["solo"]), options).await
}

/// Returns a cluster as a target whose clients use the given node.
#[must_use]
pub fn of_cluster(name: &'static str, cluster: &Cluster, node: usize) -> Target {
    Target {
        name,
        address: cluster.nodes()[node].registry.clone(),
        tls: None,
        authorization: None,
        pids: (0..cluster.nodes().len()).flat_map(|at| cluster.pid(at)).map(|pid| pid.as_raw_nonzero().get()).collect(),
        ops: cluster.nodes().iter().map(|node| node.ops.clone()).collect(),
    }
}

/// Returns the targets in rotating order. Each repetition begins with another one, so that other activity on the
/// machine affects all equally.
pub fn rotated(targets: &[Target], repetition: usize) -> impl Iterator<Item = &Target> {
    targets.iter().cycle().skip(repetition % targets.len().max(1)).take(targets.len())
}

impl Target {
    /// Starts a measurement of the resource usage, and resets the peaks of the memory.
    ///
    /// # Errors
    /// A process does not exist.
    pub fn start_usage(&self) -> Result<Usage> {
        for pid in &self.pids {
            process::reset_peak(*pid)?;
        }
        self.usage()
    }

    /// Returns the resource usage since [`Target::start_usage`].
    ///
    /// # Errors
    /// A process does not exist.
    pub fn usage_since(&self, start: &Usage) -> Result<Usage> {
        let now = self.usage()?;
        Ok(Usage {
            cpu_seconds: now.cpu_seconds - start.cpu_seconds,
            peak_mib: now.peak_mib,
            written_mib: now.written_mib - start.written_mib,
        })
    }

    fn usage(&self) -> Result<Usage> {
        let mut usage = Usage::default();
        for pid in &self.pids {
            usage.cpu_seconds += process::cpu_seconds(*pid)?;
            usage.written_mib += process::written_mib(*pid)?;
            usage.peak_mib = usage.peak_mib.max(process::peak_mib(*pid)?);
        }
        Ok(usage)
    }

    /// Waits until no node copies blobs.
    ///
    /// # Errors
    /// The copies take too long, or a node fails.
    pub async fn settle(&self) -> Result<()> {
        // A recent commit may not have reached the workers yet, so three consecutive readings must find no copies.
        for _ in 0..3 {
            wait::until("the copies between nodes", SETTLED_WITHIN, || async {
                match self.active_copies().await {
                    Ok(0) => Ok(()),
                    Ok(busy) => Err(format!("{busy} copies are in progress")),
                    Err(error) => Err(error.to_string()),
                }
            })
            .await?;
            tokio::time::sleep(Duration::from_millis(30)).await;
        }
        Ok(())
    }

    async fn active_copies(&self) -> Result<u64> {
        let mut busy = 0.0;
        for ops in &self.ops {
            let metrics = Metrics::of(ops, ANSWER_WITHIN).await?;
            for name in ["queue", "in_flight", "unconfirmed"] {
                busy += metrics.sum(&format!("portolan_replication_{name}"));
            }
        }
        Ok(busy as u64)
    }
}
