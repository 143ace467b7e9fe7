//! What `portolan login` remembers for later commands: the server, and its CA certificates.
//!
//! The file lies beside the logins of docker. So a job that has a `DOCKER_CONFIG` of its own affects no other job.

use clap::ArgMatches;
use clap::parser::ValueSource;
use portolan_config::own_node::{self, own_config};
use portolan_process::docker_config::DockerConfig;
use portolan_process::error::CommandError;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::OnceLock;

const FILE: &str = "portolan.json";

/// Empty until the command line is parsed.
static GIVEN: OnceLock<GivenOptions> = OnceLock::new();

/// The options on the command line that rule out the server of the last login.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GivenOptions {
    has_server: bool,
    pub(crate) has_token_file: bool,
}

impl GivenOptions {
    pub(crate) fn of(matches: &ArgMatches) -> Self {
        Self { has_server: is_given(matches, "server"), has_token_file: is_given(matches, "token_file") }
    }

    /// Applies the options to the rest of this process.
    pub(crate) fn record(self) {
        GIVEN.get_or_init(|| self);
    }
}

/// Each server is an origin, such as `https://registry.example.org`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct KnownServers {
    /// The server of the last login.
    server: Option<String>,
    /// The content of the `--ca` of each login that had one. The file is often a download, which is soon deleted.
    authorities: BTreeMap<String, String>,
    /// The id of the sign-in token of each login that got it as its password. Other machines may use such a token too.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    typed_tokens: BTreeMap<String, String>,
}

impl KnownServers {
    /// Reads the file once. A damaged file causes a warning, and the next login replaces it.
    pub(crate) fn get() -> &'static Self {
        static KNOWN: OnceLock<KnownServers> = OnceLock::new();
        KNOWN.get_or_init(|| {
            let Some(path) = path().filter(|path| path.exists()) else { return Self::default() };
            let read = || -> io::Result<Self> { Ok(serde_json::from_slice(&std::fs::read(&path)?)?) };
            read().unwrap_or_else(|error| {
                eprintln!("warning: cannot read {}: {error}; `portolan login` replaces it", path.display());
                Self::default()
            })
        })
    }

    /// CA certificates in PEM.
    pub(crate) fn authorities_of(&self, server: &str) -> Option<&str> {
        self.authorities.get(server).map(String::as_str)
    }

    pub(crate) fn last_server(&self) -> Option<&str> {
        self.server.as_deref()
    }

    /// Whether the user has typed the sign-in token with this id, so that no login on this machine has created it.
    pub(crate) fn is_typed_token(&self, id: &str) -> bool {
        self.typed_tokens.values().any(|typed| typed == id)
    }

    /// Records a login. Without `ca`, the server keeps the certificates of an earlier one.
    pub(crate) fn remember(server: &str, ca: Option<String>, typed_token: Option<String>) -> Result<(), CommandError> {
        let mut known = Self::get().clone();
        known.server = Some(server.to_owned());
        known.authorities.extend(ca.map(|pem| (server.to_owned(), pem)));
        known.typed_tokens.extend(typed_token.map(|id| (server.to_owned(), id)));
        known.save()
    }

    /// Forgets the servers that `is_meant` selects.
    pub(crate) fn forget(is_meant: impl Fn(&str) -> bool) -> Result<(), CommandError> {
        let mut known = Self::get().clone();
        known.server.take_if(|server| is_meant(server));
        known.authorities.retain(|server, _| !is_meant(server));
        known.typed_tokens.retain(|server, _| !is_meant(server));
        known.save()
    }

    fn save(&self) -> Result<(), CommandError> {
        let Some(path) = path().filter(|_| self != Self::get()) else { return Ok(()) };
        portolan_durable::replace_json(&path, self).map_err(CommandError::file(&path))
    }
}

fn path() -> Option<PathBuf> {
    Some(DockerConfig::folder()?.join(FILE))
}

/// Whether commands without `--server` ask a node of this machine. If its configuration is unreadable, they must fail
/// instead of changing another cluster. An admin token must not go to another cluster either.
pub(crate) fn has_own_node() -> bool {
    ["PORTOLAN_CONFIG", "PORTOLAN_NODE_DATA_DIR", "PORTOLAN_ADMIN_TOKEN_FILE"].into_iter().any(has_variable)
        || GIVEN.get().is_some_and(|given| given.has_token_file)
        || own_config().try_exists().unwrap_or(true)
}

/// The server of the last login, if this command has no other.
pub(crate) fn remembered_server() -> Option<&'static str> {
    let has_other =
        GIVEN.get().is_some_and(|given| given.has_server) || has_variable("PORTOLAN_SERVER") || has_own_node();
    if has_other { None } else { KnownServers::get().server.as_deref() }
}

/// The server of commands that name none: the node of this machine, or else the server of the last login.
pub(crate) fn default_server() -> &'static str {
    remembered_server().unwrap_or_else(|| own_node::default_server())
}

fn has_variable(name: &str) -> bool {
    std::env::var_os(name).is_some_and(|value| !value.is_empty())
}

fn is_given(matches: &ArgMatches, name: &str) -> bool {
    // `value_source` panics for an option that the command does not have.
    let is_typed = matches.ids().any(|id| id == name) && matches.value_source(name) == Some(ValueSource::CommandLine);
    is_typed || matches.subcommand().is_some_and(|(_, matches)| is_given(matches, name))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::GivenOptions;
    use clap::{Arg, Command};

    #[test]
    fn only_a_parsed_option_counts_as_given() {
        let server = Arg::new("server").long("server").default_value("node");
        let show = Command::new("show").args([server, Arg::new("token_file").long("token-file"), Arg::new("name")]);
        let command = Command::new("portolan").subcommands([show, Command::new("version")]);

        for (line, expected) in [
            ("portolan version", [false, false]),
            ("portolan show", [false, false]),
            ("portolan show --server=node", [true, false]),
            ("portolan show --token-file token", [false, true]),
            ("portolan show -- --server", [false, false]),
        ] {
            let given = GivenOptions::of(&command.clone().try_get_matches_from(line.split(' ')).unwrap());
            assert_eq!([given.has_server, given.has_token_file], expected, "{line}");
        }
    }
}
