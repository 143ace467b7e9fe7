//! The settings that belong to this binary. Other crates define theirs in their `Config` structs.

use portolan_api::ProxyNetwork;
use portolan_meta::row::NodeRole;
use serde::Deserialize;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

/// Default port for other nodes.
pub const PEER_PORT: u16 = 7_000;
/// Default address for `/metrics` and health checks.
pub(crate) const OPS_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 9_100);

/// `[node]`: identity of the node.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct NodeTable {
    /// Name of this node. If `cluster.members` is set, that list must contain the name.
    pub(crate) name: Option<String>,
    /// Region of this node.
    pub(crate) region: Option<String>,
    /// Availability zone within the region. A region spreads the copies of each blob over its zones.
    pub(crate) zone: Option<String>,
    /// Node role. A `full` node stores blobs. A `witness` stores no blobs, but can vote. An `edge` node caches pulled
    /// blobs, and never votes. Nodes of all three roles keep the metadata, and serve pushes and pulls.
    pub(crate) role: Option<NodeRole>,
    /// Data folder, an absolute path.
    pub(crate) data_dir: Option<PathBuf>,
}

/// Keys of `[cluster]` that belong to this binary. The others belong to the crate for consensus.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ClusterTable {
    /// Has no effect. The node accepts this key so that existing configuration files remain valid.
    pub(crate) name: Option<String>,
    /// List of all nodes, each with `name`, `region` and `peer` (its address for other nodes). Use the same list on all
    /// nodes. The position in the list is the id of a node, so append new nodes, and never move or remove an entry.
    /// Omit this key on nodes that `portolan cluster create` or `portolan cluster join` has set up, because such a
    /// cluster manages its members itself.
    pub(crate) members: Vec<MemberTable>,
    /// Whether the node creates a cluster if it starts with an empty data folder. If `peer.seeds` lists several nodes,
    /// only the node whose address is first in alphabetical order creates the cluster, and only while all other listed
    /// nodes are also waiting for a cluster.
    pub(crate) create: bool,
    /// Absolute path of a file that lets a node with an empty data folder join its cluster. The file contains either a
    /// join token, or the secret that all nodes of a new cluster share (`portolan cluster secret`).
    pub(crate) secret_file: Option<PathBuf>,
}

/// One node of `cluster.members`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MemberTable {
    /// Name of the node.
    pub name: String,
    /// Region of the node.
    pub region: String,
    /// Address for other nodes, as `host:port`.
    pub peer: String,
}

/// `[public]`: the port for clients.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct PublicTable {
    /// Address and port for clients.
    pub(crate) listen: Option<SocketAddr>,
    /// Certificate chain of the public port, PEM.
    pub(crate) tls_cert: Option<PathBuf>,
    /// Private key of the public port, PEM.
    pub(crate) tls_key: Option<PathBuf>,
    /// DNS names and IP addresses at which clients reach this node. If this key is set, the CA of the cluster issues
    /// the node's HTTPS certificate for these names. Use this key instead of `tls_cert` and `tls_key`.
    pub(crate) tls_names: Vec<String>,
    /// Interval at which the node checks its certificate files for renewed certificates, including the files of
    /// `[peer]`.
    pub(crate) tls_reload_ms: Option<u64>,
    /// CA certificates that verify client certificates, PEM. If this key is set, a robot account can sign in with a
    /// client certificate. Clients without a certificate can still connect.
    pub(crate) client_ca: Option<PathBuf>,
    /// Whether the node serves plain HTTP instead of HTTPS. Must be `true` if the public port has no certificate.
    pub(crate) plain_http: bool,
    /// Networks of trusted proxies. Only from these proxies does the node accept the headers `Forwarded`,
    /// `X-Forwarded-For`, `X-Forwarded-Proto` and `X-Forwarded-Host`. These headers report the client's address, and
    /// the registry address that the client used.
    pub(crate) trusted_proxies: Vec<ProxyNetwork>,
    /// Address at which clients reach the registry, such as `https://registry.example.org:8443`. Set this key if your
    /// proxy does not report that address in a header. If `trusted_proxies` is set, the node uses the address only for
    /// requests from those proxies.
    pub(crate) external_url: Option<String>,
    /// Origins of web applications that may read the node's responses in a browser (CORS).
    pub(crate) cors_origins: Vec<String>,
}

/// `[peer]`: traffic between nodes, always with mutual TLS.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct PeerTable {
    /// Address and port on which this node listens for other nodes.
    pub(crate) listen: Option<SocketAddr>,
    /// Address at which other nodes reach this node. Required if `cluster.members` is not set.
    pub(crate) advertise: Option<String>,
    /// Certificate authorities that sign the certificates of all nodes, PEM.
    pub(crate) ca: Option<PathBuf>,
    /// Certificate of this node, PEM.
    pub(crate) cert: Option<PathBuf>,
    /// Private key of this node, PEM.
    pub(crate) key: Option<PathBuf>,
}

/// `[ops]`: health and metrics.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct OpsTable {
    /// Address and port for `/metrics` and health checks.
    pub(crate) listen: Option<SocketAddr>,
}

/// `[encryption]`: the source of the master key.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct EncryptionTable {
    /// Absolute path of a file with master keys, one per line. The file must be outside of the data folder. If neither
    /// this key nor `key_command` is set, the node uses the systemd credential `master-key`, if that credential exists.
    pub(crate) key_file: Option<PathBuf>,
    /// Command that prints the master keys. The node runs it with `/bin/sh -c`, and waits up to 30 seconds. Use this
    /// key instead of `key_file`.
    pub(crate) key_command: Option<String>,
}

/// Keys of `[limits]` that belong to this binary. The others belong to the crate for the registry.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ProcessLimits {
    /// Time limit for stopping the node, from the signal until the process exits. If the node first waits for its turn
    /// to restart (`maintenance_wait_ms`), the time starts after that wait. Transfers that still make progress extend
    /// this limit: see `drain_ms`.
    pub(crate) shutdown_ms: u64,
    /// Maximum time after SIGTERM for which a node waits for pulls and uploads that still make progress. The service
    /// manager must wait for this time plus `shutdown_ms` before it kills the node. `0`: transfers do not extend a
    /// stop.
    pub(crate) drain_ms: u64,
    /// Time for which a node continues to serve after SIGTERM while `/readyz` reports that the node is not ready, so
    /// that load balancers notice the stop. The maximum is half of `shutdown_ms`.
    pub(crate) leave_ms: u64,
    /// Maximum time after SIGTERM for which a node keeps serving because another node is restarting. This wait makes
    /// nodes restart one by one. The service manager must wait for this time plus `shutdown_ms` before it kills the
    /// node. `0`: the node does not wait for other nodes.
    pub(crate) maintenance_wait_ms: u64,
    /// Time after its start at which a node reports which other nodes it is still waiting for. A restarted node also
    /// keeps its public port closed until it is ready, but at most for this time.
    pub(crate) bootstrap_report_ms: u64,
}

impl Default for ProcessLimits {
    fn default() -> Self {
        Self {
            shutdown_ms: 20_000,
            drain_ms: 540_000,
            leave_ms: 7_000,
            maintenance_wait_ms: 0,
            bootstrap_report_ms: 5_000,
        }
    }
}
