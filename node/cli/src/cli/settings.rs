//! Arguments of `portolan settings`.

use super::arguments::{QueryArgs, explicit_prefix};
use clap::{Args, Subcommand};
use portolan_registry::RepoPrefix;
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
pub enum SettingsCommand {
    /// Print the settings of the cluster as TOML, without secrets
    Export(SettingsExportArgs),
    /// Compare the settings of the cluster with a settings file; exit with 1 if they differ
    Diff(SettingsFileArgs),
    /// Change the settings of the cluster to match a settings file
    Apply(SettingsApplyArgs),
    /// Print the JSON Schema of the settings file, for editors
    Schema,
}

#[derive(Debug, Args)]
pub struct SettingsExportArgs {
    /// Omit the settings of this repository prefix and of all prefixes below it; repeatable
    #[arg(long, value_name = "PREFIX", value_parser = explicit_prefix)]
    pub(crate) unmanaged: Vec<RepoPrefix>,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

#[derive(Debug, Args)]
pub struct SettingsFileArgs {
    /// Settings file (TOML), in the format that `portolan settings export` prints
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Exit codes:
  0  the changes are made; with --dry-run, the cluster would accept them
  1  a request has failed; run the same command again to make the remaining changes
  2  the file is invalid, the cluster refuses it, or a required confirmation (--yes) is missing; nothing has changed")]
pub struct SettingsApplyArgs {
    /// Also remove entries, such as gates, robots or roles, that exist in the cluster but not in the file, and overrides
    /// that weaken a key of the file below a delegated prefix
    #[arg(long)]
    pub(crate) prune: bool,
    /// Let the cluster validate the file, show what would change, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not ask for a confirmation. The command otherwise asks before it removes entries, sets retention rules that
    /// delete images immediately, ends an inherited protection, or changes the access mode from enforce to another mode
    #[arg(long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) source: SettingsFileArgs,
}
