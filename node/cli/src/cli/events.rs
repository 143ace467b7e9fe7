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
    /// List only the events after the event with this id
    #[arg(long, value_name = "ID", value_parser = event_id, conflicts_with = "since")]
    pub(crate) after: Option<EventId>,
    /// List only the events since this time: an age such as 90m, or a time such as 2026-12-24T06:20:00Z
    #[arg(long, value_name = "TIME", default_value = "24h", value_parser = moment)]
    pub(crate) since: Moment,
    /// Keep running, and print new events as they happen
    #[arg(long, short)]
    pub(crate) follow: bool,
}

/// Arguments of a command that lists something below a prefix.
#[derive(Debug, Args)]
pub struct BelowPrefixArgs {
    /// Repository prefix, such as team [default: all repositories]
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
    /// List the webhooks; exit with 1 if a webhook is failing or has lost events
    Ls(BelowPrefixArgs),
    /// Show the latest delivery attempts of a webhook
    Log(WebhookArgs),
    /// Send a test event; exit with 1 unless the receiver accepts it
    Test(WebhookArgs),
    /// Send past events again
    Redeliver(RedeliverArgs),
    /// Stop sending the events of a webhook until `webhook resume`
    Pause(WebhookArgs),
    /// Resume a paused webhook, retry a failed delivery immediately, or send rejected events again
    Resume {
        #[command(flatten)]
        webhook: WebhookArgs,
        /// Skip the event whose delivery is failing; if there is no such event, skip the events that the receiver has
        /// rejected
        #[arg(long)]
        skip: bool,
    },
    /// Remove a webhook
    Rm(WebhookArgs),
}

/// Selects a webhook.
#[derive(Debug, Args)]
pub struct WebhookArgs {
    /// Repository prefix, such as team, or / for all repositories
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

Omitted options keep their stored values. If you change the URL, give the headers again."))]
pub struct WebhookSetArgs {
    /// Address of the receiver, or - to read it from standard input
    #[arg(long, value_name = "URL")]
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
    /// File with the secret that signs the requests; during a rotation, put the old and the new secret on two lines
    /// [default: generate a secret]
    #[arg(long, value_name = "FILE")]
    pub(crate) secret_file: Option<PathBuf>,
    /// File with HTTP headers to add to each request, as lines `Name: value`
    #[arg(long, value_name = "FILE")]
    pub(crate) headers_file: Option<PathBuf>,
    /// CA certificates that verify the receiver [default: system store]
    #[arg(long, value_name = "FILE")]
    pub(crate) ca_file: Option<PathBuf>,
    /// Host name of this registry in the events [default: the host of --server]
    #[arg(long, value_name = "HOST")]
    pub(crate) registry: Option<String>,
    /// Let only the nodes of these regions send the requests [default: all regions]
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
    /// Send the event with this id again
    #[arg(long, value_parser = event_id, conflicts_with = "since", required_unless_present = "since")]
    pub(crate) id: Option<EventId>,
    /// Send all events since this time again: an age such as 2h, or a time such as 2026-12-24T06:20:00Z
    #[arg(long, value_name = "TIME", value_parser = moment)]
    pub(crate) since: Option<Moment>,
    #[command(flatten)]
    pub(crate) webhook: WebhookArgs,
}

fn event_id(text: &str) -> Result<EventId, &'static str> {
    EventId::parse(text).ok_or("expected the id of an event, as `portolan events` shows it")
}
