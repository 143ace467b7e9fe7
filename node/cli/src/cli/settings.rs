//! Arguments of `portolan settings`.

use super::arguments::{QueryArgs, explicit_prefix};
use clap::{Args, Subcommand};
use portolan_registry::RepoPrefix;
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
pub enum SettingsCommand {
    /// Print the settings of the cluster as TOML, without secrets
    Export(SettingsExportArgs),
    /// Compare the cluster with a file; exit with 1 if they differ
    Diff(SettingsFileArgs),
    /// Make the cluster match a file
    Apply(SettingsApplyArgs),
    /// Print the JSON Schema of the file, for editors
    Schema,
}

#[derive(Debug, Args)]
pub struct SettingsExportArgs {
    /// Leave out this prefix and everything below it; repeatable
    #[arg(long, value_name = "PREFIX", value_parser = explicit_prefix)]
    pub(crate) unmanaged: Vec<RepoPrefix>,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

#[derive(Debug, Args)]
pub struct SettingsFileArgs {
    /// File in the format of `portolan settings export`
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Exit codes:
  0  the changes are made; with --dry-run, the cluster would accept them
  1  a request has failed; the same command continues
  2  the file is invalid, the cluster refuses it, or --yes is missing; nothing has changed")]
pub struct SettingsApplyArgs {
    /// Also remove the entries that the file lacks
    #[arg(long)]
    pub(crate) prune: bool,
    /// Check the file with the cluster, and show what would change
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not ask before removals, rules that delete images now, or the end of the mode enforce
    #[arg(long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) source: SettingsFileArgs,
}
