//! Arguments and values that several commands share.

use crate::known_servers::default_server;
use clap::Args;
use portolan_config::config::is_name;
use portolan_registry::RepoPrefix;
use portolan_units::parse::{self, UnitError};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

/// Where commands find credentials for a change.
pub(crate) const ADMIN_TOKEN_HELP: &str = "\
To change something, sign in with a role that permits the change, or use the admin token of the node at --server.
That token is the file admin.token in the node's data folder. On the node's machine, portolan looks for the file in
these folders: PORTOLAN_NODE_DATA_DIR; the node.data_dir that PORTOLAN_CONFIG or /etc/portolan/portolan.toml sets;
/var/lib/portolan; ./portolan-dev/NAME.";

/// Server and output format of a command.
#[derive(Clone, Debug, Args)]
pub struct QueryArgs {
    #[command(flatten)]
    pub server: ServerArgs,
    /// Print the result as JSON
    #[arg(long)]
    pub json: bool,
}

/// The options that say what a command does with the omitted options of a stored setting.
#[derive(Debug, Args)]
pub struct MergeArgs {
    /// Keep the stored values of the options that you omit; this is the default
    #[arg(long, conflicts_with = "replace")]
    merge: bool,
    /// Reset the options that you omit to their defaults; stored secrets are kept
    #[arg(long)]
    pub(crate) replace: bool,
}

/// Server of a command, and the identity of the client.
#[derive(Clone, Debug, Args)]
pub struct ServerArgs {
    /// Address of any node or load balancer: HOST:PORT for HTTPS, or http://HOST:PORT. On loopback without --ca,
    /// HOST:PORT also accepts plain HTTP
    #[arg(long, value_name = "ADDRESS", env = "PORTOLAN_SERVER", default_value = default_server())]
    pub server: String,
    /// CA certificates (PEM) that verify an https:// server [default: the CA of the node on this machine, or the --ca
    /// that you gave to `portolan login`, else the system store]
    #[arg(long, value_name = "FILE", env = "PORTOLAN_CA")]
    pub ca: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) credentials: CredentialArgs,
    /// Authenticate with the admin token in this file (admin.token in the data folder of the node) instead of as a user
    /// [default: search the data folders on this machine]
    #[arg(long, value_name = "FILE", env = "PORTOLAN_ADMIN_TOKEN_FILE")]
    pub(crate) token_file: Option<PathBuf>,
}

/// The user or robot that sends the requests of a command.
#[derive(Clone, Debug, Default, Args)]
pub struct CredentialArgs {
    /// User or robot to authenticate as [default: PORTOLAN_USER, else the login that docker has stored, else the admin
    /// token of a node on this machine]
    #[arg(long, value_name = "NAME")]
    pub(crate) user: Option<String>,
    /// Read the password or secret of --user from standard input [default: read the variable PORTOLAN_PASSWORD]
    #[arg(long)]
    pub(crate) password_stdin: bool,
}

/// Parses a prefix of repositories.
pub(crate) fn repo_prefix(text: &str) -> Result<RepoPrefix, String> {
    if text.contains('*') {
        return Err("write team for all repositories below team, and / for all repositories".to_owned());
    }
    RepoPrefix::parse(if text == "/" { "" } else { text }).map_err(|error| error.to_string())
}

/// For options with which an unset variable would do harm.
pub(crate) fn explicit_prefix(text: &str) -> Result<RepoPrefix, String> {
    if text.is_empty() {
        eprintln!("warning: the empty prefix covers all repositories; write / if you mean that");
    }
    repo_prefix(text)
}

/// Parses the name of a node, which becomes a part of a URL.
pub(crate) fn node(text: &str) -> Result<String, String> {
    if is_name(text) { Ok(text.to_owned()) } else { Err("expected the name of a node, such as eu-west-1".to_owned()) }
}

/// Parses the name of a region. Only the node knows which regions exist.
pub(crate) fn region(text: &str) -> Result<String, String> {
    match text.trim() {
        "" => Err("a region name must not be empty; separate region names with commas".to_owned()),
        name => Ok(name.to_owned()),
    }
}

/// Parses a duration, which the API counts in milliseconds.
pub(crate) fn duration(text: &str) -> Result<Duration, UnitError> {
    parse::milliseconds(text).map(Duration::from_millis)
}

/// Valid intervals between samples.
const VALID_INTERVALS: RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_secs(3600);

/// Parses an interval between samples.
pub(crate) fn interval(text: &str) -> Result<Duration, String> {
    let interval = duration(text).map_err(|error| error.to_string())?;
    if VALID_INTERVALS.contains(&interval) {
        Ok(interval)
    } else {
        Err("expected a duration from 100ms to 60m".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, interval};

    #[test]
    fn an_interval_has_a_unit_and_limits() {
        for (text, milliseconds) in [
            ("100ms", Some(100)),
            ("1s", Some(1_000)),
            ("60m", Some(3_600_000)),
            ("99ms", None),
            ("61m", None),
            ("1", None),
            ("s", None),
            ("1.5s", Some(1_500)),
            ("-1s", None),
            ("99999999999999999999s", None),
            ("", None),
        ] {
            assert_eq!(interval(text).ok(), milliseconds.map(Duration::from_millis), "{text:?}");
        }
    }
}
