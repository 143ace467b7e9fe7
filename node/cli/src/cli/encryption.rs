//! Arguments of `portolan cluster encryption`.

use super::arguments::QueryArgs;
use clap::Subcommand;

/// The subcommands of `portolan cluster encryption`.
#[derive(Debug, Subcommand)]
pub enum EncryptionCommand {
    /// Show the active data key, and the keys that nodes lack
    Status(QueryArgs),
    /// Create a new data key, and encrypt all credentials with it
    Rotate {
        /// Wait until all credentials use the new key
        #[arg(long)]
        wait: bool,
        #[command(flatten)]
        query: QueryArgs,
    },
}
