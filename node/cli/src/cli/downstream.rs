//! Arguments of `portolan downstream`.

use super::arguments::{MergeArgs, QueryArgs, duration, explicit_prefix, region, repo_prefix};
use super::upstream::{RemoteRegistryArgs, fetch_rate};
use clap::{Args, Subcommand};
use portolan_meta::tag_pattern::TagPattern;
use portolan_registry::{DownstreamName, RepoPrefix};
use std::time::Duration;

/// The subcommands of `portolan downstream`.
#[derive(Debug, Subcommand)]
pub enum DownstreamAction {
    /// Push the tagged images of a prefix to another registry, now and whenever a tag is created or moved
    Set(Box<DownstreamSetArgs>),
    /// List the downstreams; exit with 1 unless all are up to date (with --image: unless all have that image)
    Ls(DownstreamListArgs),
    /// Compare all tags with a downstream, and push the missing tags; exit with 1 if a tag cannot be pushed
    Sync(DownstreamSyncArgs),
    /// Stop pushing to a downstream; the other registry keeps its images
    Rm(DownstreamArgs),
}

/// Arguments that name one downstream.
#[derive(Debug, Args)]
pub struct DownstreamArgs {
    /// Repository prefix, such as team, or / for all repositories
    #[arg(value_name = "PREFIX", value_parser = explicit_prefix)]
    pub(crate) prefix: RepoPrefix,
    /// Name that identifies the downstream among those of the prefix, such as customer
    #[arg(value_name = "NAME", value_parser = downstream_name)]
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Arguments of `portolan downstream set`.
#[derive(Debug, Args)]
#[command(after_help = "Omitted options keep their stored values.
If you change the host in --url, give the credentials or the credential helper again.
Portolan never deletes a tag or an image in the other registry.

Examples:
  portolan downstream set prod customer --url https://harbor.example.org/vendor --credentials-file login --tags 'v*'
  portolan downstream set prod customer --only 'app,tools/*' --dry-run")]
pub struct DownstreamSetArgs {
    #[command(flatten)]
    pub(crate) remote: RemoteRegistryArgs,
    /// Let only the nodes of these regions connect to the other registry [default: all regions]
    #[arg(long, value_name = "REGIONS", value_delimiter = ',', value_parser = region)]
    pub(crate) via: Vec<String>,
    /// Push only repositories whose names after the prefix match these patterns, such as '*,!internal/*'; ! excludes
    /// names [default: all]
    #[arg(long, value_name = "GLOBS", value_delimiter = ',')]
    pub(crate) only: Vec<String>,
    /// Push only tags that match these patterns, such as 'v*,!v*-rc*'; ! excludes tags [default: all]
    #[arg(long, value_name = "GLOBS", value_parser = TagPattern::parse)]
    pub(crate) tags: Option<TagPattern>,
    /// Maximum rate per second of all uploads to this downstream together, such as 2MB or 10Mbit [default: no limit]
    #[arg(long, value_name = "RATE", value_parser = fetch_rate)]
    pub(crate) rate: Option<u64>,
    /// Also overwrite tags that somebody else has pushed to the other registry
    #[arg(long)]
    pub(crate) overwrite: bool,
    /// Turn off --overwrite
    #[arg(long, conflicts_with = "overwrite")]
    pub(crate) no_overwrite: bool,
    /// Do not push the signatures, SBOMs or other artifacts that are attached to the images
    #[arg(long)]
    pub(crate) no_attachments: bool,
    /// Turn off --no-attachments
    #[arg(long, conflicts_with = "no_attachments")]
    pub(crate) attachments: bool,
    /// Also push repositories that `repo set --never-outside` restricts to certain regions. Without this option, the
    /// cluster reports their tags as failed
    #[arg(long)]
    pub(crate) ignore_never_outside: bool,
    /// Turn off --ignore-never-outside
    #[arg(long, conflicts_with = "ignore_never_outside")]
    pub(crate) respect_never_outside: bool,
    #[command(flatten)]
    pub(crate) merging: MergeArgs,
    /// List the repositories that would be pushed, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) downstream: DownstreamArgs,
}

/// Arguments of `portolan downstream ls`.
#[derive(Debug, Args)]
#[command(
    after_help = "With a prefix, --image or --wait, the command also exits with 1 if no downstream selects a tag.

Example:
  portolan downstream ls --image prod/app:v7 --wait 10m && ./deploy.sh"
)]
pub struct DownstreamListArgs {
    /// List only the downstreams that receive repositories of this prefix [default: all]
    #[arg(value_name = "PREFIX", value_parser = repo_prefix, conflicts_with = "image")]
    pub(crate) prefix: Option<RepoPrefix>,
    /// Check whether the downstreams have this image; if the image is still queued, the cluster pushes it before all
    /// other images
    #[arg(long, value_name = "REF")]
    pub(crate) image: Option<String>,
    /// Wait up to this time for downstreams that are behind or failing to catch up
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub(crate) wait: Option<Duration>,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Arguments of `portolan downstream sync`.
#[derive(Debug, Args)]
#[command(after_help = "A restore or a recovery pauses all downstreams. This command also resumes a paused downstream.
If you interrupt the command, the cluster continues to push; `portolan downstream ls` shows the progress.")]
pub struct DownstreamSyncArgs {
    /// Only list the missing tags, attachments and held images; exit with 1 if there are any
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) downstream: DownstreamArgs,
}

/// Parses the name of a downstream, which becomes a part of a URL.
pub(crate) fn downstream_name(text: &str) -> Result<String, String> {
    DownstreamName::parse(RepoPrefix::default(), text).map(|_| text.to_owned()).map_err(|error| error.to_string())
}
