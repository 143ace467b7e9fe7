//! `portolan config`.

use portolan_cli::cli::{ConfigCheckArgs, ConfigCommand, ConfigShowArgs};
use portolan_cli::client::NodeClient;
use portolan_cli::commands::terminal::{Colour, paint, print_line};
use portolan_config::config::report::{EffectiveSetting, SettingOrigin};
use portolan_config::config::{ConfigProblem, ConfigProblems, NodeConfig, SettingSource, misspelt};
use portolan_config::master_key::MasterKeySource;
use portolan_process::config_file;
use portolan_process::error::CommandError;
use portolan_server::listeners::NodeTls;
use portolan_server::memory_limit;
use serde_json::{Value, json};
use std::path::Path;

/// Column of the comments about the origins. Longer settings move them to the right.
const ORIGINS: usize = 44;

/// Runs a command about the configuration of a node.
///
/// # Errors
/// Fails if the configuration cannot be read or is not valid, or if the server for the check does not answer.
pub(crate) async fn run(command: &ConfigCommand) -> Result<(), CommandError> {
    match command {
        ConfigCommand::Check(args) => check(args).await,
        ConfigCommand::Show(args) => show(args),
    }
}

async fn check(args: &ConfigCheckArgs) -> Result<(), CommandError> {
    let file = args.file.display().to_string();
    let config = match load_as_at_start(&args.file) {
        Err(CommandError::Config { path, problems }) if args.json => {
            let listed: Vec<Value> = problems.0.iter().map(describe_problem).collect();
            print_line(&json!({ "file": file, "valid": false, "warnings": [], "problems": listed }).to_string())?;
            return Err(CommandError::Logged(Box::new(CommandError::Config { path, problems })));
        }
        loaded => loaded?,
    };
    let mut warnings = config.warnings.clone();
    if let Some(server) = &args.server {
        let client = NodeClient::signing_in(server, args.ca.as_deref(), &args.credentials, args.token_file.as_deref())?;
        warnings.extend(check_region(&client, &config).await?);
    }
    if args.json {
        let report = json!({ "file": file, "valid": true, "warnings": warnings, "problems": [] });
        return Ok(print_line(&report.to_string())?);
    }
    let label = paint("warning:", Colour::Bad);
    let warnings = warnings.iter().map(|warning| format!("\n{label} {warning}"));
    Ok(print_line(&format!("{file}: valid{}", warnings.collect::<String>()))?)
}

/// Loads a configuration, and reports key files with which the node would not start as one of its problems.
fn load_as_at_start(path: &Path) -> Result<NodeConfig, CommandError> {
    let config = config_file::load_for_service(path)?;
    let invalid = |key: &str, allowed| {
        let problem = ConfigProblem { source: SettingSource::Missing, key: key.to_owned(), value: None, allowed };
        CommandError::Config { path: path.to_owned(), problems: ConfigProblems(vec![problem]) }
    };
    // A key command is not run, because it may need the identity of the service.
    if let MasterKeySource::File(_) = config.master_key
        && let Err(error) = config.master_key.read()
    {
        return Err(invalid("encryption.key_file", error.to_string()));
    }
    match NodeTls::check(&config) {
        Err(CommandError::Tls { table, reason }) => Err(invalid(table, reason)),
        checked => checked.map(|()| config),
    }
}

/// Returns a warning if the region of the node is new to the cluster, and looks like a misspelt one.
async fn check_region(client: &NodeClient, config: &NodeConfig) -> Result<Option<String>, CommandError> {
    let cluster = client.cluster().await?.data;
    let others = cluster.nodes.iter().filter(|node| node.name != config.node.name);
    let known: Vec<&str> = others.map(|node| node.region.as_str()).collect();
    let region = config.node.region.as_str();
    let meant = misspelt(region, known.iter().copied()).filter(|_| !known.contains(&region));
    Ok(meant.map(|meant| format!("node.region: {region:?} has no other node; did you mean {meant}?")))
}

fn show(args: &ConfigShowArgs) -> Result<(), CommandError> {
    let mut settings = config_file::settings_for_service(&args.file)?;
    let lowered = memory_limit::lowered_settings(config_file::load_for_service(&args.file)?);
    for setting in &mut settings {
        if let Some((_, value)) = lowered.iter().find(|(key, _)| *key == setting.key) {
            setting.value = value.to_string();
        }
    }

    if args.changed {
        settings.retain(|setting| setting.source != SettingOrigin::Default);
    }
    if args.json {
        let listed: Vec<Value> = settings.iter().map(describe_setting).collect();
        return Ok(print_line(&json!({ "settings": listed }).to_string())?);
    }
    Ok(print_line(render(&settings).trim_end())?)
}

/// Renders settings as a configuration file, with their origins in comments.
fn render(settings: &[EffectiveSetting]) -> String {
    let (mut text, mut current) = (String::new(), "");
    for setting in settings {
        let (table, key) = setting.key.split_once('.').unwrap_or_default();
        if table != current {
            let gap = if current.is_empty() { "" } else { "\n" };
            text.push_str(&format!("{gap}[{table}]\n"));
            current = table;
        }
        let value = setting.shown_value();
        if value.is_empty() {
            text.push_str(&format!("# {key} is not set\n"));
        } else {
            let assignment = format!("{key} = {value}");
            text.push_str(&format!("{assignment:<ORIGINS$}  # {}\n", setting.source));
        }
    }
    text
}

fn describe_setting(setting: &EffectiveSetting) -> Value {
    let (table, key) = setting.key.split_once('.').unwrap_or_default();
    let (source, line) = match &setting.source {
        SettingOrigin::Line(line) => ("file", Some(*line)),
        SettingOrigin::Variable(name) => (name.as_str(), None),
        SettingOrigin::Default => ("default", None),
    };
    json!({ "table": table, "key": key, "value": toml_to_json(&setting.shown_value()), "source": source, "line": line })
}

fn describe_problem(problem: &ConfigProblem) -> Value {
    let (line, variable) = match &problem.source {
        SettingSource::Line(line) => (Some(*line), None),
        SettingSource::Variable(name) => (None, Some(name.as_str())),
        SettingSource::Missing => (None, None),
    };
    json!({
        "line": line,
        "variable": variable,
        "key": problem.key,
        "value": problem.shown_value().map(toml_to_json),
        "message": problem.message(),
    })
}

/// Converts a value in the notation of the configuration. An empty text stands for no value.
fn toml_to_json(value: &str) -> Value {
    let parsed = toml::from_str::<toml::Table>(&format!("value = {value}")).ok();
    match parsed.and_then(|mut table| table.remove("value")) {
        Some(parsed) => json!(parsed),
        None if value.is_empty() => Value::Null,
        None => Value::String(value.to_owned()),
    }
}

#[cfg(test)]
mod tests;
