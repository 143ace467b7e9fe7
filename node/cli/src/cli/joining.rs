//! Arguments of the commands that create a cluster and add nodes to it.

use super::arguments::{ADMIN_TOKEN_HELP, QueryArgs, duration, node};
use clap::builder::{ArgPredicate, Resettable};
use clap::{Arg, ArgAction, Args, Subcommand};
use portolan_api::ProxyNetwork;
use portolan_config::config::{VALID_NAME, is_host_and_port, is_name};
use portolan_config::data_dir::{DEFAULT_CONFIG, DEFAULT_DATA_DIR};
use portolan_config::master_key::{CREDENTIALS_DIRECTORY, MasterKeySource};
use portolan_meta::row::NodeRole;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Arguments of `portolan cluster init`.
#[derive(Debug, Args)]
#[command(after_help = FILES_HELP)]
pub struct InitArgs {
    /// Region of this node
    #[arg(long, value_name = "REGION", default_value = "main", value_parser = new_name)]
    pub region: String,
    /// Regions of the nodes that you will add next; the command prints a join command for each region
    #[arg(long, value_name = "A,B", value_delimiter = ',', value_parser = new_name)]
    pub expect: Vec<String>,
    /// Certificate of your own intermediate CA (PEM), followed by the certificates of its issuers. The cluster issues
    /// the certificates of its nodes with this CA [default: generate a new CA]
    #[arg(long, value_name = "FILE", requires = "ca_key")]
    pub ca_cert: Option<PathBuf>,
    /// Private key for --ca-cert (PKCS #8, PEM); the command copies it into the data folder
    #[arg(long, value_name = "FILE", requires = "ca_cert")]
    pub ca_key: Option<PathBuf>,
    #[command(flatten)]
    pub node: NewNodeArgs,
}

/// Arguments of `portolan cluster create`: those of `init`, with other defaults.
#[derive(Debug, Args)]
#[command(
    mut_arg("public", |arg| arg.default_value("0.0.0.0:5000").help("Address on which the node listens for clients")),
    mut_arg("auth", |arg| arg.default_value("enforce")),
    mut_arg("https", https_by_default),
    mut_arg("https_names", |arg| arg.requires(Resettable::Reset)),
)]
pub struct CreateArgs {
    #[command(flatten)]
    pub init: InitArgs,
    /// Serve clients with plain HTTP instead of HTTPS, for use behind a proxy that terminates TLS
    #[arg(long, conflicts_with_all = ["https", "https_names", "tls_cert"])]
    plain_http: bool,
}

fn https_by_default(https: Arg) -> Arg {
    https
        .help("Serve clients with HTTPS; the cluster issues and renews the certificate [default]")
        .default_value("true")
        .default_value_if("tls_cert", ArgPredicate::IsPresent, "false")
        .default_value_if("plain_http", "true", "false")
}

/// Arguments of `portolan cluster join`. Options that follow those of a printed command replace them.
#[derive(Debug, Args)]
#[command(
    after_help = FILES_HELP,
    args_override_self = true,
    mut_arg("https", |arg| arg.conflicts_with(Resettable::Reset).overrides_with_all(["tls_cert", "tls_key"])),
    mut_arg("https_names", |arg| arg.overrides_with("tls_cert")),
)]
pub struct JoinArgs {
    /// Join token, as `portolan cluster token` prints it
    #[arg(value_name = "TOKEN", required = true)]
    pub token: Vec<String>,
    /// Region of this node [default: the region for which the token was created]
    #[arg(long, value_name = "REGION", value_parser = new_name)]
    pub region: Option<String>,
    #[command(flatten)]
    pub node: NewNodeArgs,
}

/// Arguments of `portolan cluster secret`.
#[derive(Debug, Args)]
#[command(after_help = "\
Each node reads the secret from the file that cluster.secret_file names in its configuration. When a node starts with an
empty data folder, it joins the nodes that peer.seeds lists. Anyone who has the secret can add nodes to the cluster.
The secret permits nothing else.")]
pub struct ClusterSecretArgs {
    /// Write the secret to this file, unless the file already contains a secret [default: print the secret]
    #[arg(long, value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
}

/// The source of the master key for a command.
#[derive(Clone, Debug, Default, Args)]
pub struct MasterKeyArgs {
    /// File with the master key for encryption at rest
    #[arg(long, value_name = "FILE", conflicts_with = "key_command")]
    key_file: Option<PathBuf>,
    /// Shell command that prints the master key, for example from a KMS
    #[arg(long, value_name = "COMMAND")]
    key_command: Option<String>,
}

impl MasterKeyArgs {
    /// The source in the options, or else the credential that systemd has given to this process.
    pub fn source(&self) -> MasterKeySource {
        let file = self.key_file.as_ref().map(|file| std::path::absolute(file).unwrap_or_else(|_| file.clone()));
        MasterKeySource::choose(file, self.key_command.clone(), std::env::var_os(CREDENTIALS_DIRECTORY).map(Into::into))
    }
}

/// Settings of a new node.
#[derive(Debug, Args)]
pub struct NewNodeArgs {
    /// Name of this node, unique in the cluster [default: the host name]
    #[arg(long, value_name = "NAME", value_parser = new_name)]
    pub name: Option<String>,
    /// Availability zone of this node within its region; the cluster spreads the copies of a blob over zones
    #[arg(long, value_name = "ZONE", value_parser = new_name)]
    pub zone: Option<String>,
    /// Address at which the other nodes reach this node [default: the IP address of this machine, and port 7000]
    #[arg(long, visible_alias = "peer", value_name = "HOST:PORT", value_parser = peer_address)]
    pub peer_address: Option<String>,
    /// Address on which the node listens for clients; give 0.0.0.0:5000 to serve clients on other machines
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:5000", value_parser = listen_address)]
    pub public: SocketAddr,
    /// Address on which the node serves metrics and health checks
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:9100", value_parser = listen_address)]
    pub ops: SocketAddr,
    /// Data folder of this node
    #[arg(long, value_name = "DIR", default_value = DEFAULT_DATA_DIR)]
    data: PathBuf,
    /// Configuration file to write
    #[arg(long, value_name = "FILE", default_value = DEFAULT_CONFIG)]
    config: PathBuf,
    /// Use this folder as the data folder, and DIR/portolan.toml as the configuration file; replaces --data and
    /// --config
    #[arg(long, value_name = "DIR", conflicts_with_all = ["data", "config"])]
    dir: Option<PathBuf>,
    /// Serve clients with HTTPS; the cluster issues and renews the certificate [default: plain HTTP]
    #[arg(long, conflicts_with = "tls_cert")]
    pub https: bool,
    /// Additional host names and IP addresses for the HTTPS certificate that the cluster issues, such as the name of a
    /// load balancer
    #[arg(long, value_name = "A,B", value_delimiter = ',', requires = "https", value_parser = client_host)]
    pub https_names: Vec<String>,
    /// Serve clients with HTTPS, using this certificate chain (PEM) instead of a certificate that the cluster issues
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    pub tls_cert: Option<PathBuf>,
    /// Private key for --tls-cert (PEM)
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub tls_key: Option<PathBuf>,
    /// IP addresses or networks of your load balancers; the node trusts the client addresses that they report in
    /// forwarding headers
    #[arg(long, value_name = "A,B", value_delimiter = ',', action = ArgAction::Set)]
    pub trusted_proxies: Vec<ProxyNetwork>,
    /// With enforce, this node always checks the roles of clients; with open, it uses the cluster's access mode, which
    /// `portolan access` sets
    #[arg(long, value_name = "MODE", default_value = "open", value_parser = ["open", "enforce"])]
    auth: String,
    #[command(flatten)]
    pub master_key: MasterKeyArgs,
    /// Do not start the node's systemd unit; instead, print the command that runs the node in the foreground
    #[arg(long)]
    pub no_service: bool,
    /// Print the result as JSON
    #[arg(long)]
    pub json: bool,
}

impl NewNodeArgs {
    pub fn enforces_roles(&self) -> bool {
        self.auth == "enforce"
    }

    /// Data folder of the node.
    pub fn data_dir(&self) -> &Path {
        self.dir.as_deref().unwrap_or(&self.data)
    }

    /// Path of its configuration file.
    pub fn config_file(&self) -> PathBuf {
        self.dir.as_ref().map_or_else(|| self.config.clone(), |dir| dir.join("portolan.toml"))
    }
}

const FILES_HELP: &str = "\
The command writes the configuration file, and stores the node's identity and certificates in the data folder. Then it
starts the systemd unit `portolan`, if that unit is installed. If the command fails, run it again.";

/// Arguments of `portolan cluster token`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, after_help = ADMIN_TOKEN_HELP)]
pub struct TokenArgs {
    #[command(subcommand)]
    pub(crate) command: Option<TokenCommand>,
    #[command(flatten)]
    pub(crate) create: CreateTokenArgs,
}

/// Commands about existing join tokens.
#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// List the join tokens that are still valid
    Ls(QueryArgs),
    /// Revoke a join token; nodes that have already joined with it remain in the cluster
    #[command(after_help = ADMIN_TOKEN_HELP)]
    Rm(RemoveTokenArgs),
}

/// Arguments of `portolan cluster token rm`.
#[derive(Debug, Args)]
pub(crate) struct RemoveTokenArgs {
    /// Id of the token, which is the first 8 characters after `ptl1.` in the token
    #[arg(value_name = "ID", value_parser = token_id)]
    pub(crate) id: String,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Properties of a new join token.
#[derive(Debug, Args)]
pub(crate) struct CreateTokenArgs {
    /// Region of the new nodes, which may be a new region [default: any]
    #[arg(long, value_name = "REGION", value_parser = new_name)]
    pub(crate) region: Option<String>,
    /// Number of nodes that may join with the token; more than one requires --region or --names
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub(crate) uses: u32,
    /// Lifetime of the token, such as 30m, 1h or 7d
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = duration)]
    pub(crate) ttl: Duration,
    /// Role of the new nodes: a full node stores blobs, a witness votes but stores no blobs, an edge node only caches
    /// blobs
    #[arg(long, value_name = "full|witness|edge", default_value = "full", value_parser = role)]
    pub(crate) role: NodeRole,
    /// Pattern that the names of the new nodes must match, such as 'us-*' [default: any name]
    #[arg(long, value_name = "PATTERN")]
    pub(crate) names: Option<String>,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Arguments of `portolan cluster replace`.
#[derive(Debug, Args)]
#[command(after_help = ADMIN_TOKEN_HELP)]
pub struct ReplaceArgs {
    /// Name of the node to replace
    #[arg(value_name = "NODE", value_parser = node)]
    pub(crate) node: String,
    /// Replace a node that is still running; the old node leaves the cluster after the new node has started
    #[arg(long)]
    pub(crate) live: bool,
    /// Lifetime of the token, such as 30m, 1h or 7d
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = duration)]
    pub(crate) ttl: Duration,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Parses the name of a node, a region or a zone that may not exist yet.
fn new_name(text: &str) -> Result<String, String> {
    if is_name(text) { Ok(text.to_owned()) } else { Err(format!("expected {VALID_NAME}")) }
}

fn peer_address(text: &str) -> Result<String, String> {
    if is_host_and_port(text) {
        Ok(text.to_owned())
    } else {
        Err("expected a host and a port, such as node-a.example.org:7000".to_owned())
    }
}

fn listen_address(text: &str) -> Result<SocketAddr, String> {
    text.parse().map_err(|_| "expected an IP address and a port, such as 0.0.0.0:5000".to_owned())
}

/// Parses a name for the certificate with which a node serves clients.
fn client_host(text: &str) -> Result<String, String> {
    if portolan_trust::is_host(text) {
        Ok(text.to_owned())
    } else {
        Err("expected a host name or an IP address, such as registry.example.org".to_owned())
    }
}

/// Parses the id of a join token, which becomes a part of a URL.
fn token_id(text: &str) -> Result<String, String> {
    text.parse::<portolan_trust::TokenId>().map(|id| id.to_string()).map_err(|error| error.to_string())
}

fn role(text: &str) -> Result<NodeRole, String> {
    match text {
        "full" => Ok(NodeRole::Full),
        "witness" => Ok(NodeRole::Witness),
        "edge" => Ok(NodeRole::Edge),
        _ => Err("expected full, witness or edge".to_owned()),
    }
}
