//! `portolan cluster encryption`: shows and replaces the key that encrypts credentials.

use super::admin_api::call;
use super::formatting::minute;
use super::terminal::{print_line, render_table, table};
use crate::cli::EncryptionCommand;
use crate::client::NodeClient;
use portolan_api::endpoints::encryption::{READ_ENCRYPTION, ROTATE_DATA_KEY};
use portolan_process::error::CommandError;
use portolan_registry::{EncryptionReport, NodeKeysReport};
use std::time::Duration;

const UPDATE_INTERVAL: Duration = Duration::from_millis(500);

/// Runs a subcommand.
///
/// # Errors
/// Fails if the node refuses the request or does not answer. `status` also fails if a credential is unreadable.
pub async fn run(command: &EncryptionCommand) -> Result<(), CommandError> {
    let (query, endpoint, wait) = match command {
        EncryptionCommand::Status(query) => (query, &READ_ENCRYPTION, false),
        EncryptionCommand::Rotate { wait, query } => (query, &ROTATE_DATA_KEY, *wait),
    };
    let client = NodeClient::from_args(&query.server)?;
    let (mut report, mut json) = call(&client, endpoint, &[], &()).await?;
    let mut shown = String::new();
    while wait && report.rotating {
        let awaited = report.nodes.iter().filter(|node| node.missing_keys != Some(Vec::new()));
        let awaited = awaited.map(|node| node.node.as_str()).collect::<Vec<_>>().join(", ");
        if !awaited.is_empty() && awaited != shown {
            eprintln!("portolan: waiting until these nodes have the new key, or are down: {awaited}");
            shown = awaited;
        }
        tokio::time::sleep(UPDATE_INTERVAL).await;
        (report, json) = call(&client, &READ_ENCRYPTION, &[], &()).await?;
    }
    print_line(&if query.json { json.trim_end().to_owned() } else { render(&report) })?;
    if matches!(command, EncryptionCommand::Status(_)) && !report.unreadable.is_empty() {
        return Err(CommandError::NeedsAttention);
    }
    Ok(())
}

fn render(report: &EncryptionReport) -> String {
    let key = report.active_key.as_ref().zip(report.active_since.as_ref());
    let key = key.map_or_else(|| "none yet".to_owned(), |(id, since)| format!("{id}, since {}", minute(since)));
    let rotation = if report.rotating { "; a rotation is in progress" } else { "" };
    let mut nodes = table(&["NODE", "KEYS"]);
    for node in &report.nodes {
        nodes.add_row([node.node.clone(), describe(node)]);
    }
    let mut text =
        format!("active key: {key}{rotation}\nencrypted credentials: {}\n\n{}", report.sealed, render_table(&nodes));
    if !report.unreadable.is_empty() {
        text.push_str(
            "\n\nif no stopped node has the missing keys, run `portolan cluster encryption rotate --wait`;\n",
        );
        text.push_str(&render_unreadable(&report.unreadable));
    }
    text
}

fn describe(node: &NodeKeysReport) -> String {
    match node.missing_keys.as_deref() {
        None => "no answer".to_owned(),
        Some([]) if node.erasing => "complete; erasing plain credentials".to_owned(),
        Some([]) => "complete".to_owned(),
        Some(missing) => format!("lacks {}", missing.join(", ")),
    }
}

/// Lists credentials without a key, each with the command that sets it. A name begins with the noun of that command.
#[must_use]
pub fn render_unreadable(names: &[String]) -> String {
    let lines = names.iter().map(|name| match name.strip_prefix("bucket/").and_then(|rest| rest.split_once('/')) {
        Some((region, url)) => {
            format!("  {name}, with `portolan storage set {region} --bucket {url} --credentials-file FILE`")
        }
        None => format!("  {name}, with `portolan {} set`", name.split('/').next().unwrap_or(name)),
    });
    format!("set these credentials again, because their keys are missing:\n{}", lines.collect::<Vec<_>>().join("\n"))
}
