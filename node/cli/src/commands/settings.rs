//! `portolan settings`: one file describes the settings, and the usual endpoints make the cluster match it.
//!
//! ```text
//! file ──▶ entries ─┬─▶ plan ──▶ checks ──▶ steps ──▶ requests ──▶ sender
//! live ──▶ entries ─┘     └────▶ changes, comparison
//!             └──▶ export
//! ```
//!
//! `keys` declares each key once, for the reader, the comparison and the `schema`. Both sides pass through its
//! `spellings`, so equal values have equal texts. Derived deserializers would stop at the first error, and quote secrets.

mod apply;
mod changes;
mod checks;
pub(super) mod comparison;
mod entry;
mod export;
mod file;
mod gate_defaults;
mod identity;
mod keys;
mod live;
mod overrides;
mod ownership;
mod plan;
mod requests;
mod schema;
mod sender;
pub(super) mod spellings;
mod steps;
mod values;

use super::formatting::counted;
use super::terminal::print_line;
use crate::cli::{SettingsCommand, SettingsExportArgs, SettingsFileArgs};
use crate::client::NodeClient;
use changes::PlannedChanges;
use entry::SettingKind;
use file::SettingsDocument;
use live::LiveSettings;
use plan::SettingsPlan;
use portolan_process::error::CommandError;
use std::io;
use values::SecretReading;

/// # Errors
/// Fails if the file is invalid or differs in `diff`, or the node refuses a request or does not answer.
pub async fn run(command: &SettingsCommand) -> Result<(), CommandError> {
    match command {
        SettingsCommand::Export(args) => print_export(args).await,
        SettingsCommand::Diff(args) => diff(args).await,
        SettingsCommand::Apply(args) => apply::run(args).await,
        SettingsCommand::Schema => Ok(print_line(&format!("{:#}", schema::schema()))?),
    }
}

async fn print_export(args: &SettingsExportArgs) -> Result<(), CommandError> {
    let live = LiveSettings::read(&NodeClient::from_args(&args.query.server)?).await?;
    let file = SettingsDocument { unmanaged: args.unmanaged.iter().cloned().collect(), ..SettingsDocument::default() };
    let entries = gate_defaults::spelled_out(SettingsPlan::new(&file, &live, false).current, &live);
    let mut text = export::render(&live.cluster.id, &entries, &file.unmanaged);
    if args.query.json {
        text = toml::from_str::<serde_json::Value>(&text).map_err(io::Error::other)?.to_string();
    }
    Ok(print_line(&text)?)
}

async fn diff(args: &SettingsFileArgs) -> Result<(), CommandError> {
    let file = SettingsDocument::read(&args.file, SecretReading::Skipped)?;
    file.problems.check(&args.file)?;
    let live = LiveSettings::read(&NodeClient::from_args(&args.query.server)?).await?;
    live.cluster.check(&file, &args.file, args.query.json)?;

    let plan = SettingsPlan::new(&file, &live, false);
    let mut changes = PlannedChanges::of(&plan);
    changes.add_origins(&plan);
    for name in live.paused.iter().filter(|name| plan.current.contains_key(name)) {
        let command = if name.kind == SettingKind::Webhook { "webhook resume" } else { "downstream sync" };
        eprintln!("warning: {name} is paused; `portolan {command}` continues its deliveries");
    }
    for name in live.suspended.iter().filter(|name| plan.current.contains_key(name)) {
        eprintln!("warning: {}", super::gates::suspension(name.prefix.as_str()));
    }
    let skipped =
        plan.wanted.values().flat_map(|entry| entry.values.values()).filter(|value| value.is_object()).count();
    let mut summary =
        if changes.is_empty() { "the cluster matches the file" } else { "the cluster differs from the file" }
            .to_owned();
    if skipped > 0 {
        summary += &format!("; skipped the values of {}", counted(skipped as u64, "secret"));
    }
    changes.print(args.query.json, &summary)?;
    if changes.is_empty() { Ok(()) } else { Err(CommandError::NeedsAttention) }
}

#[cfg(test)]
mod tests;
