//! Arguments of the commands about repositories.

use super::arguments::{ADMIN_TOKEN_HELP, QueryArgs, explicit_prefix, region, repo_prefix};
use super::deletion::{LifecycleArgs, UsageArgs};
use super::events::BelowPrefixArgs;
use clap::{Args, Subcommand, ValueEnum};
use portolan_api::endpoints::stats::{GROUPINGS, first_day};
use portolan_meta::policy::{BlobChecks, PartitionContract, Regions, RepoPrefix};
use portolan_registry::TagReadsSetting;
use portolan_units::parse;

/// Commands about repositories.
#[derive(Debug, Subcommand)]
pub enum RepoCommand {
    /// List prefixes with their settings, and repositories with their effective settings
    Ls(BelowPrefixArgs),
    /// Show the settings that apply to a repository, and the prefix from which it inherits each setting
    Show(RepoShowArgs),
    /// Change settings for all repositories of a prefix; settings that you omit keep their values
    Set(Box<RepoSetArgs>),
    /// Show the size of each repository, and how much space deleting the repository would free
    Usage(UsageArgs),
    /// Show pulls, pushes and bytes served
    Stats(RepoStatsArgs),
}

/// Arguments of `portolan repo stats`.
#[derive(Debug, Args)]
pub struct RepoStatsArgs {
    /// Repository prefix: team covers team and team/app, but not team-x [default: all repositories]
    #[arg(value_name = "PREFIX", default_value = "", hide_default_value = true, value_parser = repo_prefix)]
    pub(crate) prefix: RepoPrefix,
    /// Period to report: a number of days up to and including today, such as 30d, or its first day in UTC, such as
    /// 2026-12-01
    #[arg(long, value_name = "DAYS|DATE", default_value = "30d", value_parser = since)]
    pub(crate) since: String,
    /// Grouping of the rows
    #[arg(long, value_name = "GROUP", default_value = "repo", value_parser = GROUPINGS)]
    pub(crate) by: String,
    /// Print the result as CSV
    #[arg(long, conflicts_with = "json")]
    pub(crate) csv: bool,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Keeps the text, because the clock of the cluster decides which day it is.
fn since(text: &str) -> Result<String, &'static str> {
    first_day(text, 0).map(|_| text.to_owned())
}

/// Arguments of `portolan repo show`.
#[derive(Debug, Args)]
pub struct RepoShowArgs {
    /// Name of the repository, which need not exist yet; / shows the settings of the prefix that covers all
    /// repositories
    #[arg(value_name = "NAME")]
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Arguments of `portolan repo set`.
#[derive(Debug, Args)]
#[command(after_help = format!("\
Examples:
  portolan repo set shop --retention 'expire pr-* older 14d' --retention 'untagged 7d'
  portolan repo set shop/prod --immutable 'v*' --ack-regions 2 --ack-copies 1
  portolan repo set shop --quota 500GB
  portolan repo set shop/base --inherit retention

{ADMIN_TOKEN_HELP}"))]
pub struct RepoSetArgs {
    /// Repository prefix: team covers team and team/app, but not team-x; / covers all repositories
    #[arg(value_name = "PREFIX", value_parser = prefix)]
    pub(crate) prefix: String,
    /// Regions that store copies of the blobs: all, or a list. Other regions fetch blobs from these regions for a pull,
    /// and may cache them
    #[arg(long, value_name = "all|A,B", value_parser = regions, conflicts_with = "never_outside")]
    pub(crate) regions: Option<Regions>,
    /// Store blobs only in these regions. Unlike with --regions, other regions do not even cache the blobs that they
    /// serve
    #[arg(long, value_name = "A,B", value_delimiter = ',', value_parser = region)]
    pub(crate) never_outside: Vec<String>,
    /// Number of copies of each blob in each region that stores the repository
    #[arg(long, value_name = "N")]
    pub(crate) copies: Option<u32>,
    /// Number of regions that must have stored the blobs before a push succeeds [default: 2, or 1 while only one
    /// region can store them]
    #[arg(long, value_name = "N")]
    pub(crate) ack_regions: Option<u32>,
    /// Number of copies of each blob that a push waits for in each region that counts toward --ack-regions
    #[arg(long, value_name = "N")]
    pub(crate) ack_copies: Option<u32>,
    /// How nodes read tags: linearizable returns the current tag after one round trip to the voters; local returns the
    /// current tag without a round trip, but moving a tag takes longer; bounded:2s may return a tag that is up to 2 s
    /// out of date
    #[arg(long, value_name = "HOW", value_parser = tag_reads)]
    pub(crate) tag_reads: Option<TagReadsSetting>,
    /// Which nodes a node asks before it reports a blob as missing to a pushing client: linearizable asks a
    /// majority of the voters; regional asks only the nodes of its own region [default: linearizable]
    #[arg(long, value_name = "linearizable|regional", value_parser = blob_checks)]
    pub(crate) blob_checks: Option<BlobChecks>,
    /// How a node answers a tag read while it cannot reach a majority of the voters: serve-stale returns the last known
    /// tag; fail returns an error
    #[arg(long, value_name = "serve-stale|fail", value_parser = partition)]
    pub(crate) without_leader: Option<PartitionContract>,
    /// Remove this setting from the prefix, so that the value of a shorter prefix or the default applies; repeatable
    #[arg(long, value_name = "SETTING", value_enum)]
    pub(crate) inherit: Vec<InheritableSetting>,
    /// Keep the current values of the options that you omit; this is the default
    #[arg(long, conflicts_with = "replace")]
    pub(crate) merge: bool,
    /// Remove the settings whose options you omit, so that the prefix inherits them
    #[arg(long)]
    pub(crate) replace: bool,
    #[command(flatten)]
    pub(crate) lifecycle: LifecycleArgs,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// A setting of a prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum InheritableSetting {
    /// Regions that store copies.
    Regions,
    /// Copies per region.
    Copies,
    /// Regions and copies that a push waits for.
    Ack,
    /// Consistency of tag reads.
    TagReads,
    /// Response to tag reads without a leader.
    WithoutLeader,
    /// Nodes that confirm a missing blob.
    BlobChecks,
    /// Retention rules.
    Retention,
    /// Tags that can never point to another image.
    Immutable,
    /// Maximum total size.
    Quota,
    /// How long deleted images can be restored.
    Restore,
}

/// Parses the regions that store copies.
fn regions(text: &str) -> Result<Regions, String> {
    if text == "all" {
        Ok(Regions::All)
    } else {
        text.split(',').map(region).collect::<Result<_, _>>().map(Regions::Only)
    }
}

/// Parses a prefix, which the node validates further.
fn prefix(text: &str) -> Result<String, String> {
    match text {
        "" | "/" => explicit_prefix(text).map(|_| String::new()),
        _ if text.trim_matches('/').is_empty() => {
            Err("a prefix needs a name component; use / for all repositories".to_owned())
        }
        _ => Ok(text.to_owned()),
    }
}

/// Parses the consistency of tag reads.
pub(crate) fn tag_reads(text: &str) -> Result<TagReadsSetting, String> {
    let error = || "expected linearizable, local, or bounded with a duration, such as bounded:2s".to_owned();
    match text.split_once(':') {
        None if text == "linearizable" => Ok(TagReadsSetting::Linearizable),
        None if text == "local" => Ok(TagReadsSetting::Local),
        Some(("bounded", bound)) => Ok(TagReadsSetting::BoundedMs(parse::milliseconds(bound).map_err(|_| error())?)),
        _ => Err(error()),
    }
}

pub(crate) fn partition(text: &str) -> Result<PartitionContract, String> {
    match text {
        "serve-stale" => Ok(PartitionContract::ServeStale),
        "fail" => Ok(PartitionContract::Fail),
        _ => Err("expected serve-stale or fail".to_owned()),
    }
}

pub(crate) fn blob_checks(text: &str) -> Result<BlobChecks, String> {
    match text {
        "linearizable" => Ok(BlobChecks::Linearizable),
        "regional" => Ok(BlobChecks::Regional),
        _ => Err("expected linearizable or regional".to_owned()),
    }
}
#[cfg(test)]
mod tests {
    use super::{TagReadsSetting, tag_reads};

    #[test]
    fn tag_reads_are_linearizable_or_bounded_by_a_duration() {
        for (text, want) in [
            ("linearizable", Some(TagReadsSetting::Linearizable)),
            ("bounded:2s", Some(TagReadsSetting::BoundedMs(2_000))),
            ("bounded:250ms", Some(TagReadsSetting::BoundedMs(250))),
            ("bounded:1h", Some(TagReadsSetting::BoundedMs(3_600_000))),
            ("bounded", None),
            ("bounded:", None),
            ("bounded:2", None),
            ("stale", None),
            ("", None),
        ] {
            assert_eq!(tag_reads(text).ok(), want, "{text:?}");
        }
    }
}
