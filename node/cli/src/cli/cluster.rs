//! Arguments of the commands about the nodes of a cluster.

use super::arguments::{ADMIN_TOKEN_HELP, QueryArgs, interval, node, region};
use super::encryption::EncryptionCommand;
use super::joining::{ClusterSecretArgs, CreateArgs, InitArgs, JoinArgs, ReplaceArgs, TokenArgs};
use super::recovery::RecoverArgs;
use super::trust::TrustCommand;
use clap::{Args, Subcommand};
use portolan_registry::VoterMode;
use std::time::Duration;

/// Arguments of `portolan cluster status`.
#[derive(Debug, Args)]
#[command(after_help = STATUS_EXIT_CODES)]
pub struct StatusArgs {
    #[command(flatten)]
    pub(crate) query: QueryArgs,
    /// Also show the certificates, the round-trip times, why each node is or is not a voter, and the order in which
    /// each region tries the nodes for reads
    #[arg(long, short)]
    pub(crate) verbose: bool,
    /// Keep updating the status until you press q or Ctrl-C; if the output is not a terminal, print a line for each
    /// change
    #[arg(long)]
    pub(crate) watch: bool,
    /// Interval between updates of --watch, such as 500ms, 1s or 1m
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = interval, requires = "watch")]
    pub(crate) interval: Duration,
}

/// Exit codes of `portolan cluster status`.
const STATUS_EXIT_CODES: &str = "\
Exit codes:
  0  no warning or critical issue exists; notices are possible (\"health\": \"ok\")
  1  a warning or critical issue exists (\"health\": \"warning\" or \"critical\"), or --server does not answer
  2  wrong usage
With --watch, the exit code is 0 after q or Ctrl-C, and 1 if --server does not answer the first request.";

/// Commands about a cluster.
#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Create a cluster with this machine as its first node, and set up HTTPS, access control and an admin
    Create(CreateArgs),
    /// Create an open cluster with plain HTTP; prefer `portolan cluster create`
    #[command(hide = true)]
    Init(InitArgs),
    /// Join a cluster as a new node on this machine, with a token from `portolan cluster token`
    Join(JoinArgs),
    /// Create a shared secret with which new nodes form a cluster at their start, without join commands
    Secret(ClusterSecretArgs),
    /// Create a join token for new nodes; list and remove tokens
    Token(TokenArgs),
    /// Create a join token for a machine that replaces a node
    Replace(ReplaceArgs),
    /// Show the health and the nodes of the cluster, and the remedy for each problem
    Status(StatusArgs),
    /// Transfer leadership to another voter
    TransferLeader(TransferLeaderArgs),
    /// Make DNS and load balancers stop or resume sending clients to a region, or show that state
    Routing(RoutingArgs),
    /// Move the blobs and the vote of a node to other nodes; the node continues to serve clients
    Drain(DrainArgs),
    /// Move the blobs and the vote of a node to other nodes, then remove the node from the cluster
    Remove(RemoveArgs),
    /// Prefer a node when the cluster selects its voters
    Promote(VoteArgs),
    /// Make a node a voter only while no other node can take its vote
    Demote(VoteArgs),
    /// Show the voters, or change how the cluster selects them
    Voters(VotersArgs),
    /// Show or replace the CA that signs the certificates of the nodes
    #[command(subcommand)]
    Trust(TrustCommand),
    /// Manage encryption at rest and its keys
    #[command(subcommand)]
    Encryption(EncryptionCommand),
    /// Show the state of an upgrade, or finish it
    #[command(subcommand)]
    Upgrade(UpgradeCommand),
    /// Show what a recovery would keep after a majority of the voters is lost, or perform that recovery
    Recover(RecoverArgs),
}

/// Arguments of `portolan cluster drain`.
#[derive(Debug, Args)]
#[command(after_help = ADMIN_TOKEN_HELP)]
pub struct DrainArgs {
    /// Name of the node
    #[arg(value_name = "NODE", value_parser = node, required_unless_present = "region")]
    pub(crate) node: Option<String>,
    /// Drain all nodes of this region together, so that blobs do not move from one of these nodes to another
    #[arg(long, value_name = "REGION", value_parser = region, conflicts_with = "node")]
    pub(crate) region: Option<String>,
    /// Cancel the drain, so that the node can store blobs and vote as before
    #[arg(long, conflicts_with = "wait")]
    pub(crate) cancel: bool,
    /// Show the progress until the node is drained; after Ctrl-C, the drain continues in the background
    #[arg(long)]
    pub(crate) wait: bool,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Arguments of `portolan cluster remove`.
#[derive(Debug, Args)]
#[command(after_help = ADMIN_TOKEN_HELP)]
pub struct RemoveArgs {
    /// Name of the node
    #[arg(value_name = "NODE", value_parser = node, required_unless_present = "region")]
    pub(crate) node: Option<String>,
    /// Remove all nodes of this region together, so that blobs do not move from one of these nodes to another
    #[arg(long, value_name = "REGION", value_parser = region, conflicts_with = "node")]
    pub(crate) region: Option<String>,
    /// Remove a node that is down and will not return, without waiting for its blobs; its copies of blobs are treated
    /// as lost
    #[arg(long, conflicts_with = "region")]
    pub(crate) lost: bool,
    /// Treat the node's machine as stolen or broken into. If the node has the private key of the cluster's CA, the
    /// cluster also replaces the CA
    #[arg(long, conflicts_with = "region")]
    pub(crate) compromised: bool,
    /// Cancel the removal, so that the node can store blobs and vote as before
    #[arg(long, conflicts_with_all = ["lost", "compromised", "wait", "yes"])]
    pub(crate) cancel: bool,
    /// Show the progress until the node is removed; after Ctrl-C, the removal continues in the background
    #[arg(long)]
    pub(crate) wait: bool,
    /// Do not ask for a confirmation
    #[arg(long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Arguments of `portolan cluster promote` and `portolan cluster demote`.
#[derive(Debug, Args)]
#[command(after_help = ADMIN_TOKEN_HELP)]
pub struct VoteArgs {
    /// Name of the node
    #[arg(value_name = "NODE", value_parser = node)]
    pub(crate) node: String,
    /// Cancel the promotion or demotion of the node, so that the cluster again decides whether the node votes
    #[arg(long)]
    pub(crate) cancel: bool,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Arguments of `portolan cluster voters`.
#[derive(Debug, Args)]
#[command(after_help = ADMIN_TOKEN_HELP)]
pub struct VotersArgs {
    /// With auto, the cluster selects the voters; with manual, you select them with `cluster promote` and `cluster
    /// demote` [default: no change]
    #[arg(value_name = "auto|manual", value_parser = voter_mode)]
    pub(crate) mode: Option<VoterMode>,
    /// Number of voters; must be odd [default: derived from the nodes and their regions]
    #[arg(long, value_name = "N")]
    pub(crate) count: Option<u32>,
    /// Regions that the cluster prefers for voters and for the leader, in this order; none clears the list [default: no
    /// change]
    #[arg(long, value_name = "none|A,B", value_delimiter = ',', value_parser = region)]
    pub(crate) preferred_regions: Option<Vec<String>>,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Commands about an upgrade of the cluster.
#[derive(Debug, Subcommand)]
pub enum UpgradeCommand {
    /// Show the state of the upgrade and the nodes that block it
    Status(QueryArgs),
    /// Finish the upgrade now, instead of 24 h after the last node was upgraded; the cluster then permanently refuses
    /// nodes that run the previous version
    #[command(after_help = ADMIN_TOKEN_HELP)]
    Finish(QueryArgs),
}

/// Arguments of `portolan cluster transfer-leader`.
#[derive(Debug, Args)]
#[command(after_help = ADMIN_TOKEN_HELP)]
pub struct TransferLeaderArgs {
    /// Name or id of the new leader [default: a voter in a preferred region, if there is one]
    #[arg(value_name = "NODE")]
    pub(crate) node: Option<String>,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Arguments of `portolan cluster routing`.
#[derive(Debug, Args)]
#[command(after_help = ADMIN_TOKEN_HELP)]
pub struct RoutingArgs {
    /// Name of the region [default: show all regions]
    #[arg(value_name = "REGION", value_parser = region, requires = "is_on")]
    pub(crate) region: Option<String>,
    /// With off, the nodes of the region fail the health check /readyz/fresh, but still serve requests, store blobs and
    /// vote; on undoes that
    #[arg(value_name = "off|on", value_parser = routing_switch)]
    pub(crate) is_on: Option<bool>,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

fn routing_switch(text: &str) -> Result<bool, String> {
    match text {
        "on" => Ok(true),
        "off" => Ok(false),
        _ => Err("expected off or on".to_owned()),
    }
}

fn voter_mode(text: &str) -> Result<VoterMode, String> {
    match text {
        "auto" => Ok(VoterMode::Auto),
        "manual" => Ok(VoterMode::Manual),
        _ => Err("expected auto or manual".to_owned()),
    }
}
