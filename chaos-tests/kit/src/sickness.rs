//! Faults of a single node that keeps answering its clients: stalled syncs, a blocked peer port, and a firewall
//! between it and all other nodes. All need a preloaded library, which [`environment`] provides.

use crate::cluster::Cluster;
use crate::shim::build_library;
use crate::wan::namespace;
use crate::{Result, tool};
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Source of the library.
const SHIM: &str = include_str!("../shim/sickness.c");

/// Environment variable with the folder of the files that control the library.
const FOLDER: &str = "SICKNESS_DIR";

/// Environment variable with a part of a path. [`StalledSyncs`] then stalls the writes to such files instead.
pub const WRITES: &str = "SICKNESS_WRITES";

/// Time limit for a change of the firewall.
const FIREWALL_WITHIN: Duration = Duration::from_secs(30);

/// Puts the library into a folder that outlives the cluster, and returns the environment variables of the nodes.
///
/// # Errors
/// When there is no C compiler, or the folder cannot be written.
pub fn environment(folder: &Path) -> Result<Vec<(&'static str, String)>> {
    let library = folder.join("sickness.so");
    fs::write(&library, build_library("sickness", SHIM, folder)?)?;
    Ok(vec![("LD_PRELOAD", library.display().to_string()), (FOLDER, folder.display().to_string())])
}

/// Whether the nodes have the variables of [`environment`].
#[must_use]
pub fn is_prepared(cluster: &Cluster) -> bool {
    cluster.setting(0, FOLDER).is_some()
}

/// A node whose syncs do not return, as on a frozen volume.
pub struct StalledSyncs {
    marker: PathBuf,
}

impl StalledSyncs {
    /// Stalls all later syncs of a running node.
    ///
    /// # Errors
    /// When the node lacks the library.
    pub fn begin(cluster: &Cluster, node: usize) -> Result<Self> {
        let folder = cluster.setting(node, FOLDER).ok_or("the nodes lack the library that stalls syncs")?;
        let marker = Path::new(&folder).join(format!("{}.stall", cluster.pid(node)?.as_raw_nonzero()));
        fs::write(&marker, "")?;
        Ok(Self { marker })
    }

    /// Lets the waiting syncs continue.
    ///
    /// # Errors
    /// When the folder of the library is gone.
    pub fn end(self) -> Result<()> {
        Ok(fs::remove_file(self.marker)?)
    }
}

/// A node that no other node can call, while its own calls work. Unlike a [`Firewall`], this also works on loopback.
pub struct BlockedPort {
    marker: PathBuf,
}

impl BlockedPort {
    /// Resets the current and all later connections to the peer port of a node.
    ///
    /// # Errors
    /// When the nodes lack the library.
    pub fn begin(cluster: &Cluster, node: usize) -> Result<Self> {
        let folder = cluster.setting(node, FOLDER).ok_or("the nodes lack the library that blocks ports")?;
        let address: SocketAddr = cluster.nodes()[node].peer.parse()?;
        let marker = Path::new(&folder).join(format!("{}.blocked", address.port()));
        fs::write(&marker, "")?;
        Ok(Self { marker })
    }

    /// Lets the other nodes connect again.
    ///
    /// # Errors
    /// When the folder of the library is gone.
    pub fn end(self) -> Result<()> {
        Ok(fs::remove_file(self.marker)?)
    }
}

/// Drops the packets between a node and all others, also those of its region. The rules are in the namespace of the
/// region on the emulated WAN, so they never outlive a test.
pub struct Firewall {
    namespace: String,
    rules: [String; 3],
}

impl Firewall {
    /// Cuts off a running node.
    ///
    /// # Errors
    /// When the node lacks the library, is not on the emulated WAN, or `iptables` fails.
    pub async fn around(cluster: &Cluster, node: usize) -> Result<Self> {
        if !is_prepared(cluster) {
            return Err("the nodes lack the library that marks their connections".into());
        }
        let mark = cluster.pid(node)?.as_raw_nonzero();
        let node = &cluster.nodes()[node];
        let (address, port) = node.peer.rsplit_once(':').ok_or("a peer address without a port")?;
        let rules = [
            format!("OUTPUT --match mark --mark {mark}"),
            format!("OUTPUT --protocol tcp --source {address} --source-port {port}"),
            format!("INPUT --protocol tcp --destination {address} --destination-port {port}"),
        ];
        let firewall = Self { namespace: namespace::name(&node.region), rules };
        firewall.change("--append").await?;
        Ok(firewall)
    }

    /// Lets the packets pass again.
    ///
    /// # Errors
    /// When `iptables` fails.
    pub async fn remove(self) -> Result<()> {
        self.change("--delete").await
    }

    async fn change(&self, action: &str) -> Result<()> {
        for rule in &self.rules {
            let line = format!("netns exec {} iptables --wait {action} {rule} --jump DROP", self.namespace);
            tool::run(FIREWALL_WITHIN, "ip", &line.split(' ').collect::<Vec<_>>()).await?;
        }
        Ok(())
    }
}
