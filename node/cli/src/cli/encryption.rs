//! Arguments of `portolan cluster encryption`.

use super::arguments::QueryArgs;
use clap::Subcommand;
use portolan_registry::{EncryptedPlace, EncryptionRequest};
use std::path::PathBuf;

/// The subcommands of `portolan cluster encryption`.
#[derive(Debug, Subcommand)]
pub enum EncryptionCommand {
    /// Show the encrypted places, the keys, and the progress of a conversion
    Status(QueryArgs),
    /// Write a new master key to a file
    NewKey {
        /// File to create; it must not exist
        file: PathBuf,
    },
    /// Set the places in which images are encrypted, and convert existing blobs
    Set {
        /// all, none, or a list of disks, buckets and backups, separated by commas
        #[arg(value_parser = parse_scopes)]
        scopes: EncryptionRequest,
        /// Confirm that a copy of the master key exists outside the cluster
        #[arg(long)]
        yes: bool,
        /// Wait until all nodes and buckets are converted
        #[arg(long)]
        wait: bool,
        #[command(flatten)]
        query: QueryArgs,
    },
    /// Create a new data key for credentials and new files, or replace the master key
    Rotate {
        /// Switch to the master key that is first in the key source of each node
        #[arg(long, conflicts_with = "rewrite")]
        master: bool,
        /// Also encrypt existing blobs with the new data key
        #[arg(long)]
        rewrite: bool,
        /// Wait until the rotation has finished
        #[arg(long)]
        wait: bool,
        #[command(flatten)]
        query: QueryArgs,
    },
}

fn parse_scopes(text: &str) -> Result<EncryptionRequest, String> {
    let place = |word: &str| {
        serde_json::from_value(word.trim().into())
            .map_err(|_| format!("unknown scope {word:?}; give all, none, or a list such as disks,buckets,backups"))
    };
    let scopes = match text {
        "all" => EncryptedPlace::ALL.into(),
        "none" => Vec::new(),
        list => list.split(',').map(place).collect::<Result<_, _>>()?,
    };
    Ok(EncryptionRequest { scopes })
}
