//! Arguments of the commands about retention, the trash, the garbage collection, holds and the size of repositories.

use super::arguments::{ADMIN_TOKEN_HELP, QueryArgs, duration, repo_prefix};
use clap::{Args, Subcommand};
use portolan_meta::limits::{GC_PAUSE_MS, LIFECYCLE_MS};
use portolan_meta::tag_pattern::TagPattern;
use portolan_registry::{Lifetime, RepoPrefix, parse_rule};
use portolan_units::{exact, parse};
use std::path::PathBuf;
use std::time::Duration;

/// Commands about the trash and the garbage collection.
#[derive(Debug, Subcommand)]
pub enum GcCommand {
    /// Show how much space was freed, what is in the trash, and what is waiting to be deleted
    Status(QueryArgs),
    /// Run the garbage collection now; the leader also runs it every 10 min
    #[command(after_help = ADMIN_TOKEN_HELP)]
    Run(GcRunArgs),
    /// Explain why a blob is still stored, or what the retention rules decide for an image or a repository
    Explain(GcExplainArgs),
    /// Restore an image from the trash, or everything that was deleted recently below a prefix
    #[command(after_help = ADMIN_TOKEN_HELP)]
    Restore(GcRestoreArgs),
    /// Pause the garbage collection for a while, for example during a backup
    #[command(after_help = ADMIN_TOKEN_HELP)]
    Pause(GcPauseArgs),
}

/// Arguments of `portolan gc run`.
#[derive(Debug, Args)]
pub struct GcRunArgs {
    /// Wait until the nodes have deleted the files, for up to an hour
    #[arg(long)]
    pub(crate) wait: bool,
    /// Resume deletions now. After the cluster has been stopped for a long time, retention rules and the trash
    /// otherwise wait before they delete expired images
    #[arg(long)]
    pub(crate) end_wait: bool,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Arguments of `portolan gc explain`.
#[derive(Debug, Args)]
pub struct GcExplainArgs {
    /// Digest of a blob, REPOSITORY:TAG, REPOSITORY@DIGEST, or REPOSITORY
    #[arg(value_name = "WHAT")]
    pub(crate) subject: String,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Arguments of `portolan gc restore`.
#[derive(Debug, Args)]
pub struct GcRestoreArgs {
    /// Image or tag to restore, as REPOSITORY[:TAG[@TIME]|@DIGEST], with a TIME such as 2026-12-18T09:30Z. With
    /// --since, give a repository prefix instead
    #[arg(value_name = "REF|PREFIX")]
    pub(crate) target: String,
    /// Restore everything below the prefix that was deleted within this time before now, such as 2h
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub(crate) since: Option<Duration>,
    /// Restore only what retention rules have deleted
    #[arg(long, requires = "since")]
    pub(crate) by_rule: bool,
    /// Show what would be restored, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Arguments of `portolan gc pause`.
#[derive(Debug, Args)]
pub struct GcPauseArgs {
    /// Length of the pause, such as 2d, at most 7d; 0s ends the pause
    #[arg(long = "for", value_name = "TIME", value_parser = pause_length)]
    pub(crate) length: Duration,
    /// Reason, which `portolan gc status` shows
    #[arg(long, value_name = "TEXT", default_value = "")]
    pub(crate) reason: String,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Lifecycle settings in `portolan repo set`.
#[derive(Debug, Args)]
pub(crate) struct LifecycleArgs {
    /// Rule that deletes or keeps images automatically, such as "expire pr-* older 14d". Repeat the option for several
    /// rules, or give "" for no rules
    #[arg(long, value_name = "RULE", value_parser = rule)]
    pub(crate) retention: Vec<String>,
    /// Take the retention rules from this JSON file, which is an ECR lifecycle policy or a Harbor retention policy
    #[arg(long, value_name = "FILE")]
    pub(crate) retention_from: Option<PathBuf>,
    /// Patterns of tags that cannot be moved to another image once they exist, such as "v*,!v*-rc*"; ! excludes tags
    #[arg(long, value_name = "GLOBS", value_parser = globs)]
    pub(crate) immutable: Option<String>,
    /// Maximum total size of all blobs below the prefix, such as 2TB
    #[arg(long, value_name = "SIZE", value_parser = quota)]
    pub(crate) quota: Option<u64>,
    /// Time after its deletion during which an image can be restored from the trash, such as 14d
    #[arg(long, value_name = "TIME", value_parser = restore_window)]
    pub(crate) restore: Option<RestoreWindow>,
    /// Show which settings would change and what new retention rules would delete, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// List all tags that the new retention rules affect [default: list only a sample of them]
    #[arg(long)]
    pub(crate) all: bool,
    /// Do not ask for a confirmation of new retention rules, of rules that can delete immutable tags, or of the end of an
    /// inherited protection
    #[arg(long)]
    pub(crate) yes: bool,
}

/// The value of `--restore`.
#[derive(Clone, Debug)]
pub(crate) struct RestoreWindow {
    pub(crate) length: Duration,
    /// The argument, whose unit may be ambiguous.
    pub(crate) text: String,
}

/// Arguments of `portolan repo usage`.
#[derive(Debug, Args)]
pub struct UsageArgs {
    /// Repository prefix: team covers team and team/app, but not team-x [default: all repositories]
    #[arg(value_name = "PREFIX", default_value = "", hide_default_value = true, value_parser = repo_prefix)]
    pub(crate) prefix: RepoPrefix,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Arguments of `portolan image hold`.
#[derive(Debug, Args)]
#[command(after_help = HOLD_HELP)]
pub struct HoldArgs {
    /// [HOST[:PORT]/]REPOSITORY[:TAG[@TIME]|@DIGEST], with a TIME such as 2026-12-18T09:30Z; - reads names from
    /// standard input, separated by white space
    #[arg(value_name = "REF|-", required = true)]
    pub(crate) images: Vec<String>,
    /// Name of the hold
    #[arg(long = "as", value_name = "NAME")]
    pub(crate) name: String,
    /// Time after which the hold expires, such as 7d; with none, it lasts until `portolan image release` [default: an
    /// existing hold keeps its end; none for a new one]
    #[arg(long = "for", value_name = "TIME", value_parser = hold_length)]
    pub(crate) length: Option<Lifetime>,
    /// Reason for the hold [default: an existing hold keeps its reason]
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    pub(crate) reason: String,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

const HOLD_HELP: &str = "\
Neither clients nor retention rules can delete an image while it is held.

Example, for a job that runs every day and holds all images in use:
  kubectl get pods -A -o jsonpath='{..imageID}' | portolan image hold - --as prod-eu --for 7d";

/// Arguments of `portolan image holds`.
#[derive(Debug, Args)]
pub struct HoldListArgs {
    /// Repository prefix: team covers team and team/app, but not team-x [default: all repositories]
    #[arg(value_name = "PREFIX", default_value = "", hide_default_value = true, value_parser = repo_prefix)]
    pub(crate) prefix: RepoPrefix,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Arguments of `portolan image release`.
#[derive(Debug, Args)]
#[command(after_help = ADMIN_TOKEN_HELP)]
pub struct ReleaseArgs {
    /// Image, as REPOSITORY[:TAG[@TIME]|@DIGEST]. TAG@TIME is the image that the tag pointed to at a time such as
    /// 2026-12-18T09:30Z
    #[arg(value_name = "REF")]
    pub(crate) image: String,
    /// Name of the hold
    #[arg(long = "as", value_name = "NAME")]
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Arguments of `portolan image purge`.
#[derive(Debug, Args)]
#[command(after_help = PURGE_HELP)]
pub struct PurgeArgs {
    /// Image, as REPOSITORY[:TAG[@TIME]|@DIGEST]. TAG@TIME is the image that the tag pointed to at a time such as
    /// 2026-12-18T09:30Z
    #[arg(value_name = "REF", required_unless_present = "trash", conflicts_with = "trash")]
    pub(crate) image: Option<String>,
    /// Empty the trash of the repositories below this prefix; / for all repositories
    #[arg(long, value_name = "PREFIX", value_parser = repo_prefix)]
    pub(crate) trash: Option<RepoPrefix>,
    /// Reason, for the audit log
    #[arg(long, value_name = "TEXT")]
    pub(crate) reason: String,
    /// Do not ask for a confirmation; required without a terminal
    #[arg(long)]
    pub(crate) yes: bool,
    /// Show what would be removed, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

const PURGE_HELP: &str = "\
Exit codes:
  0  no node stores any data that only the removed image needed; with --trash, this covers blobs, but not manifests
  1  a node may still store such data, or the request failed; run the command again
     The code is also 1 if only sites may still store the image, because this cluster cannot check them.
  2  wrong usage";

/// Parses a retention rule. An empty text stands for no rules.
fn rule(text: &str) -> Result<String, String> {
    if !text.is_empty() {
        parse_rule(text).map_err(|error| error.to_string())?;
    }
    Ok(text.to_owned())
}

/// Parses a quota. A number without a unit would be a few bytes, and 0 would block all uploads.
pub(crate) fn quota(text: &str) -> Result<u64, String> {
    if text.trim().bytes().all(|byte| byte.is_ascii_digit()) {
        return Err("expected a size with its unit, such as 500GB; `--inherit quota` removes the quota".to_owned());
    }
    parse::size(text).map_err(|error| error.to_string())
}

pub(crate) fn restore_window(text: &str) -> Result<RestoreWindow, String> {
    Ok(RestoreWindow { length: duration_up_to(LIFECYCLE_MS, text)?, text: text.to_owned() })
}

fn pause_length(text: &str) -> Result<Duration, String> {
    duration_up_to(GC_PAUSE_MS, text)
}

fn hold_length(text: &str) -> Result<Lifetime, String> {
    if text == "none" {
        return Ok(Lifetime::Unlimited);
    }

    let length = duration_up_to(LIFECYCLE_MS, text)?;
    if length.is_zero() {
        return Err("`portolan image release` ends a hold".to_owned());
    }
    Ok(Lifetime::Millis(u64::try_from(length.as_millis()).unwrap_or(u64::MAX)))
}

/// Parses a duration that the node would accept. Its error would name a field of the request instead of the option.
fn duration_up_to(max_ms: u64, text: &str) -> Result<Duration, String> {
    let time = duration(text).map_err(|error| error.to_string())?;
    if time > Duration::from_millis(max_ms) {
        return Err(format!("expected at most {}", exact::without_spaces(&exact::milliseconds(max_ms))));
    }
    Ok(time)
}

fn globs(text: &str) -> Result<String, String> {
    TagPattern::parse(text).map(|_| text.to_owned()).map_err(|error| error.to_string())
}
