//! `portolan cluster status`.
//!
//! `view` renders the status. With `--watch`, `failover` asks one node after the other, and the output is a terminal
//! (`screen`) or one line per change (`changes`).

mod changes;
pub(super) mod failover;
mod screen;
mod view;

use super::admin_api::print_result;
use super::formatting::now_ms;
use super::status::needs_attention;
use super::terminal::{join_lines, print_line};
use crate::cli::StatusArgs;
use crate::client::NodeClient;
use changes::ChangeLog;
use failover::{FailoverClient, StatusUpdate};
use futures::StreamExt;
use portolan_process::error::CommandError;
use serde_json::json;
use std::io::{self, IsTerminal};

/// Prints the health of the cluster, its nodes and votes, the changes in progress and all warnings; or shows them until
/// the user quits.
///
/// # Errors
/// Fails if the node does not answer, or the cluster needs attention. The live view fails only if no node answers the
/// first request, or the output cannot be written.
pub async fn status(args: &StatusArgs) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&args.query.server)?;
    if args.watch {
        return watch(client, args).await;
    }
    let report = client.cluster().await?;
    print_result(&args.query, &report, |report| join_lines(&view::lines(report, args.verbose)))?;
    if needs_attention(&report.data) { Err(CommandError::NeedsAttention) } else { Ok(()) }
}

async fn watch(client: NodeClient, args: &StatusArgs) -> Result<(), CommandError> {
    let mut client = FailoverClient::new(client);
    let first = client.ask().await?;
    if !args.query.json && io::stdout().is_terminal() {
        return screen::show(client, first, args.interval, args.verbose).await;
    }
    let mut log = ChangeLog::default();
    let mut updates = futures::stream::iter([Ok(first)]).chain(client.updates(args.interval)).boxed();
    while let Some(update) = updates.next().await {
        match update {
            Ok(StatusUpdate { json, .. }) if args.query.json => print_line(json.trim_end())?,
            Err(error) if args.query.json => {
                print_line(&json!({"at_ms": now_ms(), "error": error.to_string()}).to_string())?;
            }
            Ok(StatusUpdate { report, .. }) => log.print(&report)?,
            Err(error) => log.print_error(&error)?,
        }
    }
    Ok(())
}
