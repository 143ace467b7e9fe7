//! Arguments of `portolan events` and `portolan webhook`.

use super::arguments::{MergeArgs, QueryArgs, explicit_prefix, region, repo_prefix};
use super::audit::{Moment, moment};
use clap::{Args, Subcommand};
use portolan_registry::{EventId, RepoPrefix};
use std::path::PathBuf;

const TYPES: &str = "Types: image.pushed, image.replicated, tag.deleted, manifest.pushed, manifest.deleted,
artifact.attached, quarantine.changed, scan.finished, cluster.recovered";

/// Arguments of `portolan events`.
#[derive(Debug, Args)]
#[command(after_help = TYPES)]
pub struct EventsArgs {
    #[command(flatten)]
    pub(crate) below: BelowPrefixArgs,
    /// Types of events [default: all]
    #[arg(long, value_name = "TYPES", value_delimiter = ',')]
    pub(crate) on: Vec<String>,
    /// Only events of these tags, such as 'v*,!v*-rc*'
    #[arg(long, value_name = "GLOBS")]
    pub(crate) tags: Option<String>,
    /// Begin after this event
    #[arg(long, value_name = "ID", value_parser = event_id, conflicts_with = "since")]
    pub(crate) after: Option<EventId>,
    /// Begin at this age or time
    #[arg(long, value_name = "TIME", default_value = "24h", value_parser = moment)]
    pub(crate) since: Moment,
    /// Wait for further events
    #[arg(long, short)]
    pub(crate) follow: bool,
}

/// Arguments of a command that lists something below a prefix.
#[derive(Debug, Args)]
pub struct BelowPrefixArgs {
    /// Prefix of repository names [default: all]
    #[arg(value_name = "PREFIX", value_parser = repo_prefix, default_value = "", hide_default_value = true)]
    pub(crate) prefix: RepoPrefix,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// The subcommands of `portolan webhook`.
#[derive(Debug, Subcommand)]
pub enum WebhookCommand {
    /// Send the events of a prefix to a URL
    Set(Box<WebhookSetArgs>),
    /// List the webhooks; exit with 1 if one is failing or has lost events
    Ls(BelowPrefixArgs),
    /// Show the last attempts
    Log(WebhookArgs),
    /// Send a test event; exit with 1 unless the receiver accepts it
    Test(WebhookArgs),
    /// Send past events again
    Redeliver(RedeliverArgs),
    /// Hold back the events
    Pause(WebhookArgs),
    /// End a pause, retry now, or repeat rejected events
    Resume {
        #[command(flatten)]
        webhook: WebhookArgs,
        /// Give up the event that fails, or else the rejected ones
        #[arg(long)]
        skip: bool,
    },
    /// Remove a webhook
    Rm(WebhookArgs),
}

/// Selects a webhook.
#[derive(Debug, Args)]
pub struct WebhookArgs {
    /// Prefix of repository names, or / for all
    #[arg(value_name = "PREFIX", value_parser = explicit_prefix)]
    pub(crate) prefix: RepoPrefix,
    /// Name of the webhook
    #[arg(value_name = "NAME")]
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Arguments of `portolan webhook set`.
#[derive(Debug, Args)]
#[command(after_help = format!("{TYPES}

Without --merge, omitted options return to their defaults. The secret stays, and so do the headers while the URL does."))]
pub struct WebhookSetArgs {
    /// Address of the receiver, or - to read it from standard input
    #[arg(long, value_name = "URL", required_unless_present = "merge")]
    pub(crate) url: Option<String>,
    /// Types of events; `upstream` adds cached and imported images [default: image.pushed]
    #[arg(long, value_name = "TYPES", value_delimiter = ',')]
    pub(crate) on: Vec<String>,
    /// Only events of these tags, such as 'v*,!v*-rc*'
    #[arg(long, value_name = "GLOBS")]
    pub(crate) tags: Option<String>,
    /// Format of the requests [default: cloudevents]
    #[arg(long, value_parser = ["cloudevents", "distribution", "chat"])]
    pub(crate) format: Option<String>,
    /// File with the secret for signatures, or two during a rotation [default: a generated one]
    #[arg(long, value_name = "FILE")]
    pub(crate) secret_file: Option<PathBuf>,
    /// File with lines `Name: value`
    #[arg(long, value_name = "FILE")]
    pub(crate) headers_file: Option<PathBuf>,
    /// CA certificates of the receiver [default: those of the system]
    #[arg(long, value_name = "FILE")]
    pub(crate) ca_file: Option<PathBuf>,
    /// Name of this registry in the events [default: that of --server]
    #[arg(long, value_name = "HOST")]
    pub(crate) registry: Option<String>,
    /// Regions whose nodes may send [default: all]
    #[arg(long, value_name = "REGIONS", value_delimiter = ',', value_parser = region)]
    pub(crate) via: Vec<String>,
    #[command(flatten)]
    pub(crate) merging: MergeArgs,
    #[command(flatten)]
    pub(crate) webhook: WebhookArgs,
}

/// Arguments of `portolan webhook redeliver`.
#[derive(Debug, Args)]
pub struct RedeliverArgs {
    /// Send this event
    #[arg(long, value_parser = event_id, conflicts_with = "since", required_unless_present = "since")]
    pub(crate) id: Option<EventId>,
    /// Send the events from this age or time on
    #[arg(long, value_name = "TIME", value_parser = moment)]
    pub(crate) since: Option<Moment>,
    #[command(flatten)]
    pub(crate) webhook: WebhookArgs,
}

fn event_id(text: &str) -> Result<EventId, &'static str> {
    EventId::parse(text).ok_or("expected the id of an event, as `portolan events` shows it")
}
