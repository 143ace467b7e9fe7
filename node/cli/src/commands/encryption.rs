//! `portolan cluster encryption`: encryption at rest, and its keys.

mod progress;

use super::admin_api::print_result;
use super::formatting::{bytes, minute};
use super::replacement::print_changes;
use super::terminal::{print_line, print_report, render_marked_table, require_confirmation, table};
use crate::cli::{EncryptionCommand, QueryArgs};
use crate::client::{NodeClient, ReportResponse};
use portolan_api::endpoints::encryption::{ROTATE_DATA_KEY, SET_ENCRYPTION};
use portolan_api::endpoints::scan::READ_SCANNING;
use portolan_durable::sync_folder;
use portolan_keyring::MasterKey;
use portolan_process::error::CommandError;
use portolan_registry::{EncryptedPlace, EncryptionReport, EncryptionRequest, NodeKeysReport, RotationTarget};
use progress::{failures, read, remaining, wait_for};
use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

const KEY_LOSS: &str =
    "If the master key is lost, everything encrypted is lost, backups included. Nobody can recover it.";

/// Runs a subcommand.
///
/// # Errors
/// Fails if the node refuses the request or does not answer. `status` also fails if a credential is unreadable, or a
/// node cannot follow the settings.
pub async fn run(command: &EncryptionCommand) -> Result<(), CommandError> {
    match command {
        EncryptionCommand::Status(query) => {
            let report = read(&NodeClient::from_args(&query.server)?).await?;
            print_report(&report, query.json, render)?;
            let is_ok = report.data.unreadable.is_empty() && failures(&report.data).next().is_none();
            if is_ok { Ok(()) } else { Err(CommandError::NeedsAttention) }
        }
        EncryptionCommand::NewKey { file } => {
            let fingerprint = write_key(file).map_err(CommandError::file(file))?;
            Ok(print_line(&format!(
                "wrote a master key with the fingerprint {fingerprint} to {}\n{KEY_LOSS}\n\
                 Keep a copy outside the cluster, and give the key to each node, for example in encryption.key_file.",
                file.display()
            ))?)
        }
        EncryptionCommand::Set { scopes, yes, wait, query } => {
            let client = NodeClient::from_args(&query.server)?;
            if scopes.scopes.contains(&EncryptedPlace::Disks)
                && client.call(&READ_SCANNING, &[]).await.is_ok_and(|scanning| scanning.data.enabled)
            {
                eprintln!("portolan: with encrypted disks, only nodes that have scan.work_dir scan images");
            }

            let before = read(&client).await?.data;
            if before.master_key.is_none() {
                approve_first_use(&client, scopes, *yes).await?;
            }

            let change = client.call(&SET_ENCRYPTION, &[]).body(scopes).await?;
            let [old, new] = [&before, &change.data].map(|report| serde_json::json!({ "scopes": report.scopes }));
            print_changes(query, &old, &new)?;
            finish(&client, query, &change, wait.then_some(RotationTarget::AllFiles)).await
        }
        EncryptionCommand::Rotate { master, rewrite, wait, query } => {
            let (target, flag) = match (master, rewrite) {
                (true, _) => (RotationTarget::MasterKey, Some(("master", "true"))),
                (_, true) => (RotationTarget::AllFiles, Some(("rewrite", "true"))),
                _ => (RotationTarget::DataKey, None),
            };
            let client = NodeClient::from_args(&query.server)?;
            let change = client.call(&ROTATE_DATA_KEY, flag.as_slice()).await?;
            if *master {
                eprintln!(
                    "portolan: keep the old key until all nodes use the new one, and each target has a new backup"
                );
            }
            finish(&client, query, &change, wait.then_some(target)).await
        }
    }
}

/// Creates a file with a new master key, and returns its fingerprint.
fn write_key(path: &Path) -> io::Result<String> {
    let created = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
    let mut file = created.map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => io::Error::other("the file exists and may hold a key; choose another name"),
        _ => error,
    })?;
    let key = MasterKey::generate();
    writeln!(file, "{}", *key.export())?;
    file.sync_all()?;
    sync_folder(path)?;
    Ok(key.fingerprint())
}

/// Warns and asks before the cluster begins to depend on a master key.
async fn approve_first_use(client: &NodeClient, wanted: &EncryptionRequest, yes: bool) -> Result<(), CommandError> {
    let preview = client.call(&SET_ENCRYPTION, &[("dry_run", "true")]).body(wanted).await?.data;
    let Some(key) = preview.master_key else { return Ok(()) };
    eprintln!("After this change, no node starts without the master key {key}, even after `set none`.\n{KEY_LOSS}");
    if yes { Ok(()) } else { require_confirmation("Does a copy of the key exist outside the cluster?") }
}

/// Prints the report of a change, or the one at the end of the awaited work.
async fn finish(
    client: &NodeClient,
    query: &QueryArgs,
    change: &ReportResponse<EncryptionReport>,
    awaited: Option<RotationTarget>,
) -> Result<(), CommandError> {
    let Some(target) = awaited else { return print_result(query, change, render) };
    let (report, is_done) = wait_for(client, &change.data, target).await?;
    print_report(&report, query.json, render)?;
    if !is_done {
        eprintln!("portolan: stopped waiting, because another client has changed the encryption");
        return Err(CommandError::NeedsAttention);
    }
    Ok(())
}

fn render(report: &EncryptionReport) -> String {
    let key = report.active_key.as_ref().zip(report.active_since.as_ref());
    let key = key.map_or_else(|| "none yet".to_owned(), |(id, since)| format!("{id}, since {}", minute(since)));
    let rotation = if report.rotating { "; a rotation is in progress" } else { "" };
    let mut nodes = table(&["NODE", "DATA KEYS", "MASTER KEYS", "TO CONVERT"]);
    for node in &report.nodes {
        let pending = node.pending_bytes.map_or_else(|| "unknown".to_owned(), |size| bytes(size as f64));
        nodes.add_row([node.node.clone(), describe(node), master_keys(node), pending]);
    }
    let conversion = if report.converting { remaining(report).join("; ") } else { "nothing pending".to_owned() };
    let mut text = format!(
        "encrypted at rest: {}\nconversion: {conversion}\nmetadata: not encrypted by Portolan\nmaster key: {}\n\
         active key: {key}{rotation}\nencrypted credentials: {}\n\n{}",
        report.scopes_text(),
        report.master_key.as_deref().unwrap_or("none"),
        report.sealed,
        render_marked_table(&nodes, |row| report.nodes.get(row).is_some_and(|node| node.error.is_some()))
    );
    text.extend(failures(report).map(|failure| format!("\n\n{failure}")));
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

fn master_keys(node: &NodeKeysReport) -> String {
    let mark =
        |key: &String| if node.master_key.as_ref() == Some(key) { format!("{key} (in use)") } else { key.clone() };
    node.loaded_master_keys.iter().map(mark).reduce(|all, next| all + ", " + &next).unwrap_or_else(|| "-".to_owned())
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

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{EncryptionReport, render, write_key};
    use portolan_keyring::MasterKeys;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_new_key_is_private_and_never_replaces_a_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("master.key");
        let fingerprint = write_key(&path).unwrap();
        assert!(write_key(&path).is_err());
        assert_eq!(MasterKeys::parse(&std::fs::read(&path).unwrap()).unwrap().fingerprints(), [fingerprint]);
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }

    #[test]
    fn the_status_says_that_the_metadata_is_not_encrypted() {
        assert!(render(&EncryptionReport::default()).contains("\nmetadata: not encrypted by Portolan\n"));
    }
}
