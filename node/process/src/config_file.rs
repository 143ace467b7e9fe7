//! Reads the configuration of a node from its file and from the environment.

use crate::error::CommandError;
use portolan_config::config::report::{EffectiveSetting, effective_settings};
use portolan_config::config::{HOST_NAME, NodeConfig, decode};
use portolan_config::data_dir::DEFAULT_CONFIG;
use portolan_config::own_address::host_name;
use portolan_config::service_variables::service_variables;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::Path;

/// Prefix of the variables without which an environment has no complete configuration.
const NODE_VARIABLES: &str = "PORTOLAN_NODE_";

/// Reads and validates a configuration. The default file may be missing if the environment has the settings of the
/// node, as in a container.
///
/// # Errors
/// Fails if the file cannot be read, or with all problems of the configuration.
pub fn load(path: &Path) -> Result<NodeConfig, CommandError> {
    load_with(path, environment())
}

/// [`load`] for a command about the node of this machine, whose service may have further variables.
///
/// # Errors
/// Those of [`load`].
pub fn load_for_service(path: &Path) -> Result<NodeConfig, CommandError> {
    load_with(path, service_environment(path))
}

/// Reads all settings of a valid configuration, with their origins.
///
/// # Errors
/// Those of [`load`].
pub fn settings(path: &Path) -> Result<Vec<EffectiveSetting>, CommandError> {
    settings_with(path, environment())
}

/// [`settings`] for a command about the node of this machine, whose service may have further variables.
///
/// # Errors
/// Those of [`load`].
pub fn settings_for_service(path: &Path) -> Result<Vec<EffectiveSetting>, CommandError> {
    settings_with(path, service_environment(path))
}

/// Reads what this process would read after a restart. The service may have other variables by then. Removed ones still
/// count.
///
/// # Errors
/// Those of [`load`].
pub fn load_for_restart(path: &Path) -> Result<(NodeConfig, Vec<EffectiveSetting>), CommandError> {
    let variables = merge(variables_of_service(path), environment());
    Ok((load_with(path, variables.clone())?, settings_with(path, variables)?))
}

/// The address for health checks of the node of this machine. Its other settings may have problems.
///
/// # Errors
/// Fails if the file cannot be read, or does not contain the address.
pub fn ops_address(path: &Path) -> Result<SocketAddr, CommandError> {
    let variables = service_environment(path);
    let text = read(path, Path::new(DEFAULT_CONFIG), &variables)?;
    NodeConfig::parse_ops_address(&text, variables)
        .map_err(|problems| CommandError::Config { path: path.to_owned(), problems })
}

fn load_with(path: &Path, variables: Vec<(String, String)>) -> Result<NodeConfig, CommandError> {
    let text = read(path, Path::new(DEFAULT_CONFIG), &variables)?;
    parse(path, &text, variables)
}

fn settings_with(path: &Path, variables: Vec<(String, String)>) -> Result<Vec<EffectiveSetting>, CommandError> {
    let text = read(path, Path::new(DEFAULT_CONFIG), &variables)?;
    parse(path, &text, variables.clone())?;
    Ok(effective_settings(&text, variables))
}

/// The environment, with the variables of the service. Those of this process take precedence, so that a user can try
/// others.
fn service_environment(path: &Path) -> Vec<(String, String)> {
    merge(environment(), variables_of_service(path))
}

/// The variables of the service; none if `path` is not its configuration.
fn variables_of_service(path: &Path) -> Vec<(String, String)> {
    if path == Path::new(DEFAULT_CONFIG) { service_variables().into_iter().collect() } else { Vec::new() }
}

/// Joins two environments. The first one takes precedence.
fn merge(first: Vec<(String, String)>, second: Vec<(String, String)>) -> Vec<(String, String)> {
    let merged: BTreeMap<String, String> = second.into_iter().chain(first).collect();
    merged.into_iter().collect()
}

/// The environment, with the name of this machine. Shells have that variable too, but do not export it.
fn environment() -> Vec<(String, String)> {
    let variables = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.to_string_lossy().into_owned())));
    let others = variables.filter(|(name, _)| name != HOST_NAME);
    others.chain([(HOST_NAME.to_owned(), host_name())]).collect()
}

/// Reads the text of a configuration; empty if there are only variables.
fn read(path: &Path, default: &Path, variables: &[(String, String)]) -> Result<String, CommandError> {
    let is_optional = path == default && variables.iter().any(|(name, _)| name.starts_with(NODE_VARIABLES));
    let bytes = match std::fs::read(path) {
        Err(error) if is_optional && error.kind() == io::ErrorKind::NotFound => Vec::new(),
        read => read.map_err(|source| CommandError::ConfigUnreadable { path: path.to_owned(), source })?,
    };
    decode(bytes).map_err(|problems| CommandError::Config { path: path.to_owned(), problems })
}

fn parse(path: &Path, text: &str, variables: Vec<(String, String)>) -> Result<NodeConfig, CommandError> {
    NodeConfig::parse(text, variables).map_err(|problems| CommandError::Config { path: path.to_owned(), problems })
}

#[cfg(test)]
mod tests {
    use super::{CommandError, merge, read};
    use std::path::Path;

    #[test]
    fn the_first_environment_takes_precedence() {
        let variable = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let second = vec![variable("PORTOLAN_NODE_NAME", "a"), variable("PORTOLAN_NODE_ZONE", "a")];
        let merged = merge(vec![variable("PORTOLAN_NODE_ZONE", "b")], second);
        assert_eq!(merged, [variable("PORTOLAN_NODE_NAME", "a"), variable("PORTOLAN_NODE_ZONE", "b")]);
    }

    #[test]
    fn only_the_default_file_may_be_missing_and_only_if_the_environment_describes_the_node() {
        let (default, other) = (Path::new("/missing/portolan.toml"), Path::new("/missing/other.toml"));
        for (path, variable, is_read) in [
            (default, "PORTOLAN_NODE_NAME", true),
            (default, "PORTOLAN_SERVER", false),
            (other, "PORTOLAN_NODE_NAME", false),
        ] {
            match read(path, default, &[(variable.to_owned(), "eu-1".to_owned())]) {
                Ok(text) => assert!(is_read && text.is_empty(), "{path:?} {variable}: {text}"),
                Err(CommandError::ConfigUnreadable { .. }) => assert!(!is_read, "{path:?} {variable}"),
                other => panic!("{path:?} {variable}: {other:?}"),
            }
        }
    }
}
