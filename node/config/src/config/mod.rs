//! The configuration of a node: a TOML file with one level of tables. Variables `PORTOLAN_TABLE_KEY` override its keys.
//! The node validates all settings before it binds a port, and reports all problems together.

mod check;
mod encryption;
mod enrollment;
mod load;
pub mod master_key;
mod nearest;
mod pem;
mod problem;
pub mod report;
mod tables;
mod text;
mod units;
mod values;
mod variables;

pub use check::{VALID_NAME, is_host_and_port, is_name, is_unspecified};
pub use enrollment::{EnrollmentSettings, node_name};
pub use nearest::{misspelt, nearest};
pub use problem::{ConfigProblem, ConfigProblems, SettingSource};
pub(crate) use tables::OPS_ADDRESS;
pub use tables::{MemberTable, PEER_PORT};
pub use text::{decode, line_of};
pub use variables::HOST_NAME;
pub(crate) use variables::{PREFIX, variable_of};

use load::{EmptyTable, Settings};
use master_key::MasterKeySource;
use portolan_api::ProxyNetwork;
use portolan_consensus::TimingProfile;
use portolan_meta::id::NodeId;
use portolan_meta::row::NodeRole;
use portolan_trust::TrustPaths;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;
use tables::{ClusterTable, EncryptionTable, NodeTable, OpsTable, PeerTable, ProcessLimits, PublicTable};

/// Default interval between checks for a renewed public certificate. A check reads two small files from the page cache,
/// and certificates are usually renewed days before they expire.
const TLS_RELOAD: Duration = Duration::from_secs(10);

/// A valid configuration.
#[derive(Debug)]
pub struct NodeConfig {
    /// `[node]`.
    pub node: NodeSettings,
    /// The static list of members, including this node. Empty if the cluster manages its members itself.
    pub members: Vec<MemberTable>,
    /// How the node gets into a cluster if its data folder is empty. `None`: by a command, or with the list of members.
    pub enrollment: Option<EnrollmentSettings>,
    /// Timing and limits of consensus, which are the other keys of `[cluster]`.
    pub consensus: portolan_consensus::ConsensusConfig,
    /// `[public]`.
    pub public: PublicSettings,
    /// `[peer]`.
    pub peer: PeerSettings,
    /// Address for `/metrics` and health checks.
    pub ops_listen: SocketAddr,
    /// `[storage]`.
    pub storage: portolan_store::StoreConfig,
    /// `[uploads]`, `[limits]`, `[reads]`, `[deletes]`, `[audit]`, `[scan]`, `[upstreams]`, `[webhooks]`.
    pub registry: portolan_registry::RegistryConfig,
    /// `[replication]`.
    pub replication: portolan_replication::ReplicationConfig,
    /// Time limit of a stop.
    pub shutdown: Duration,
    /// Time after SIGTERM until which a stop waits for transfers that advance.
    pub drain: Duration,
    /// Time for which a stop waits while another node is in maintenance.
    pub maintenance_wait: Duration,
    /// Time for which the node continues to serve after SIGTERM, so that load balancers notice.
    pub leave: Duration,
    /// Interval at which a starting node reports the peers that it waits for.
    pub bootstrap_report: Duration,
    /// `[auth]`.
    pub auth: portolan_auth::AuthConfig,
    /// `[encryption]`, or the credential from systemd.
    pub master_key: MasterKeySource,
    /// Warnings for the operator.
    pub warnings: Vec<String>,
    /// The keys of `[limits]` and `[replication]` that the file or a variable sets, as `table.key`.
    pub configured_limits: BTreeSet<String>,
}

/// `[node]`.
#[derive(Debug)]
pub struct NodeSettings {
    /// Name of the node, as in the list of members.
    pub name: String,
    /// Region of the node.
    pub region: String,
    /// Availability zone of the node; empty if there is none.
    pub zone: String,
    /// Role of the node.
    pub role: NodeRole,
    /// The data folder.
    pub data_dir: PathBuf,
}

/// `[public]`.
#[derive(Debug)]
pub struct PublicSettings {
    /// Listen address.
    pub listen: SocketAddr,
    /// Certificate chain and key; `None` for plain HTTP.
    pub tls: Option<(PathBuf, PathBuf)>,
    /// Names and addresses for which the CA of the cluster issues this certificate. Empty if it comes from elsewhere.
    pub tls_names: Vec<String>,
    /// Certificate authorities of clients; `None` if clients have no certificates.
    pub client_ca: Option<PathBuf>,
    /// Interval between checks for a renewed certificate.
    pub tls_reload: Duration,
    /// Proxies whose information about the client is trusted.
    pub trusted_proxies: Vec<ProxyNetwork>,
    /// Origins of browser interfaces that may read responses.
    pub cors_origins: Vec<String>,
    /// Scheme and host at which clients reach the registry, if the requests do not show them.
    pub external_url: Option<String>,
}

/// `[peer]`.
#[derive(Debug)]
pub struct PeerSettings {
    /// Listen address.
    pub listen: SocketAddr,
    /// Address at which other nodes reach this one.
    pub advertise: String,
    /// CA certificates.
    pub(crate) ca: PathBuf,
    /// Certificate of this node.
    pub(crate) cert: PathBuf,
    /// Private key of this node.
    pub(crate) key: PathBuf,
    /// Seeds and limits of the traffic between nodes, which are the other keys of `[peer]`.
    pub limits: portolan_peer::PeerConfig,
}

impl NodeConfig {
    /// Parses and validates a configuration. `variables` is the environment.
    ///
    /// # Errors
    /// All problems of the configuration.
    pub fn parse(text: &str, variables: impl IntoIterator<Item = (String, String)>) -> Result<Self, ConfigProblems> {
        let mut settings = Settings::read(text, variables);
        if settings.is_unreadable() {
            return Err(settings.problems.in_order());
        }
        let mut tables = ConfigTables::take(&mut settings);
        let own_files = enrollment::complete(&settings, &tables.cluster, &mut tables.node, &mut tables.peer);
        enrollment::check(&mut settings, &tables.cluster, &tables.node, &tables.peer_limits.seeds);
        check::node(&mut settings, &tables.node);
        check::cluster(&mut settings, &tables.cluster, &tables.node);
        check::public(&mut settings, &tables.public, &tables.auth);
        check::audit(&mut settings, &tables.registry);
        check::webhooks(&mut settings, &tables.registry.webhooks.allow_hosts);
        check::peer(&mut settings, &tables.peer, &tables.peer_limits.seeds, own_files.as_ref());
        let master_key = encryption::check(&mut settings, &tables.encryption, tables.node.data_dir.as_deref());
        let profile_is_set = settings.is_set("cluster.profile");
        let config = tables.resolve(profile_is_set);
        check_listeners(&mut settings, config.as_ref());
        let warnings = settings.warnings();
        let configured_limits = settings.set_keys(&["limits", "replication"]);
        let problems = settings.finish();
        match config {
            Some(config) if problems.0.is_empty() => Ok(Self { master_key, warnings, configured_limits, ..config }),
            _ => Err(problems),
        }
    }

    /// Parses only the address for health checks, because most users may not read the keys of the node.
    ///
    /// # Errors
    /// The problems of the configuration, if the address is unknown because of them.
    pub fn parse_ops_address(
        text: &str,
        variables: impl IntoIterator<Item = (String, String)>,
    ) -> Result<SocketAddr, ConfigProblems> {
        let mut settings = Settings::read(text, variables);
        let table: OpsTable = settings.take("ops");
        if settings.is_unreadable() || settings.has_problem("ops.listen") {
            return Err(settings.problems.in_order());
        }
        Ok(table.listen.unwrap_or(OPS_ADDRESS))
    }

    /// The id of this node according to the static list: its position from 1. `None` without a list.
    pub fn listed_id(&self) -> Option<NodeId> {
        let mut listed = (1..).map(NodeId).zip(&self.members);
        listed.find(|(_, member)| member.name == self.node.name).map(|(id, _)| id)
    }
}

/// The parsed tables, without defaults that depend on other settings.
struct ConfigTables {
    node: NodeTable,
    cluster: ClusterTable,
    consensus: portolan_consensus::ConsensusConfig,
    public: PublicTable,
    peer: PeerTable,
    peer_limits: portolan_peer::PeerConfig,
    ops: OpsTable,
    storage: portolan_store::StoreConfig,
    registry: portolan_registry::RegistryConfig,
    process: ProcessLimits,
    replication: portolan_replication::ReplicationConfig,
    auth: portolan_auth::AuthConfig,
    encryption: EncryptionTable,
}

impl ConfigTables {
    fn take(settings: &mut Settings) -> Self {
        let _: EmptyTable = settings.take("routing");
        Self {
            node: settings.take("node"),
            cluster: settings.take("cluster"),
            consensus: settings.take("cluster"),
            public: settings.take("public"),
            peer: settings.take("peer"),
            peer_limits: settings.take("peer"),
            ops: settings.take("ops"),
            storage: settings.take("storage"),
            registry: portolan_registry::RegistryConfig {
                uploads: settings.take("uploads"),
                limits: settings.take("limits"),
                reads: settings.take("reads"),
                deletes: settings.take("deletes"),
                audit: settings.take("audit"),
                scan: settings.take("scan"),
                upstreams: settings.take("upstreams"),
                webhooks: settings.take("webhooks"),
            },
            process: settings.take("limits"),
            replication: settings.take("replication"),
            auth: settings.take("auth"),
            encryption: settings.take("encryption"),
        }
    }

    /// Adds the defaults; `None` if a required setting is missing, which the checks have reported.
    fn resolve(self, profile_is_set: bool) -> Option<NodeConfig> {
        let name = self.node.name?;
        let listed = self.cluster.members.iter().find(|member| member.name == name);
        let advertise = self.peer.advertise.or_else(|| listed.map(|member| member.peer.clone()))?;
        let all_addresses = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
        let loopback = IpAddr::V4(Ipv4Addr::LOCALHOST);
        let public_address = if self.auth.is_explicit() { all_addresses } else { loopback };
        let data_dir = self.node.data_dir?;
        let tls = if self.public.tls_names.is_empty() {
            self.public.tls_cert.zip(self.public.tls_key)
        } else {
            let TrustPaths { server_certificate, server_key, .. } = TrustPaths::new(&data_dir);
            Some((server_certificate, server_key))
        };
        let mut consensus = self.consensus;
        if !profile_is_set {
            consensus.profile = TimingProfile::Wan;
        }
        Some(NodeConfig {
            node: NodeSettings {
                name,
                region: self.node.region?,
                zone: self.node.zone.unwrap_or_default(),
                role: self.node.role.unwrap_or(NodeRole::Full),
                data_dir,
            },
            enrollment: EnrollmentSettings::new(&self.cluster),
            members: self.cluster.members,
            consensus,
            public: PublicSettings {
                listen: self.public.listen.unwrap_or_else(|| SocketAddr::new(public_address, 5000)),
                tls,
                tls_names: self.public.tls_names,
                client_ca: self.public.client_ca,
                tls_reload: self.public.tls_reload_ms.map_or(TLS_RELOAD, Duration::from_millis),
                trusted_proxies: self.public.trusted_proxies,
                external_url: self.public.external_url.as_deref().and_then(check::origin_of),
                cors_origins: self.public.cors_origins,
            },
            peer: PeerSettings {
                listen: self.peer.listen.unwrap_or_else(|| SocketAddr::new(all_addresses, PEER_PORT)),
                advertise,
                ca: self.peer.ca?,
                cert: self.peer.cert?,
                key: self.peer.key?,
                limits: self.peer_limits,
            },
            ops_listen: self.ops.listen.unwrap_or(OPS_ADDRESS),
            storage: self.storage,
            registry: self.registry,
            replication: self.replication,
            shutdown: Duration::from_millis(self.process.shutdown_ms),
            drain: Duration::from_millis(self.process.drain_ms),
            maintenance_wait: Duration::from_millis(self.process.maintenance_wait_ms),
            leave: Duration::from_millis(self.process.leave_ms),
            bootstrap_report: Duration::from_millis(self.process.bootstrap_report_ms),
            auth: self.auth,
            master_key: MasterKeySource::Unset,
            warnings: Vec::new(),
            configured_limits: BTreeSet::new(),
        })
    }
}

/// Checks that no two listeners have the same address and port.
fn check_listeners(settings: &mut Settings, config: Option<&NodeConfig>) {
    let Some(config) = config else { return };
    let listeners = [
        ("public.listen", config.public.listen),
        ("peer.listen", config.peer.listen),
        ("ops.listen", config.ops_listen),
    ];
    for (index, (key, address)) in listeners.iter().enumerate() {
        for (other_key, other) in &listeners[..index] {
            let overlaps = address.ip() == other.ip() || address.ip().is_unspecified() || other.ip().is_unspecified();
            if address.port() == other.port() && address.port() != 0 && overlaps {
                settings.add_problem(key, format!("must not take the port of {other_key} ({other})"));
            }
        }
    }
}

#[cfg(test)]
mod page;
#[cfg(test)]
mod properties;
#[cfg(test)]
mod released;
#[cfg(test)]
mod replay;
#[cfg(test)]
mod tests;
