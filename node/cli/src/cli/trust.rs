//! Arguments of the commands about the CA of a cluster.

use super::arguments::{ADMIN_TOKEN_HELP, QueryArgs};
use clap::{Args, Subcommand};

/// Commands about the CA of a cluster.
#[derive(Debug, Subcommand)]
pub enum TrustCommand {
    /// Show the CA of the cluster and the progress of its replacement
    Status(QueryArgs),
    /// Replace the CA by a new one; every node gets a new certificate
    #[command(after_help = ADMIN_TOKEN_HELP)]
    Rotate(TrustChangeArgs),
    /// Replace certificates that were made by hand by those of a new CA of the cluster
    #[command(after_help = ADMIN_TOKEN_HELP)]
    Adopt(TrustChangeArgs),
}

/// Arguments of `portolan cluster trust rotate` and `portolan cluster trust adopt`.
#[derive(Debug, Args)]
pub struct TrustChangeArgs {
    /// Cancel the replacement; possible until all nodes have certificates of the new CA
    #[arg(long)]
    pub(crate) cancel: bool,
    /// Show the progress until all nodes have finished; Ctrl-C ends only the display
    #[arg(long)]
    pub(crate) wait: bool,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}
