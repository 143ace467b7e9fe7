//! `portolan logout`: removes the stored logins for a registry.

use super::terminal::print_line;
use crate::cli::LogoutArgs;
use crate::client::ClientError;
use crate::known_servers::KnownServers;
use crate::node_route::address;
use portolan_process::docker_config::{DockerConfig, registry_names};
use portolan_process::error::CommandError;
use serde_json::json;

/// Removes the login from each file in which commands would find it, and forgets the server. Needs no connection.
///
/// # Errors
/// Fails if the address is invalid, or a login cannot be removed.
pub async fn run(args: &LogoutArgs) -> Result<(), CommandError> {
    let server = args.registry.as_ref().unwrap_or(&args.server);
    let names = names_of(server).ok_or_else(|| ClientError::Address { server: server.clone() })?;

    let mut files = Vec::new();
    for config in DockerConfig::read_all() {
        let mut config = config?;
        for name in &names {
            if config.remove_login(name).await? {
                files.push(config.path().display().to_string());
            }
        }
    }
    files.dedup();
    KnownServers::forget(|known| names_of(known).is_some_and(|others| names.contains(&others[0])))?;

    if std::env::var_os("PORTOLAN_USER").is_some_and(|name| !name.is_empty()) {
        eprintln!("warning: commands still sign in with PORTOLAN_USER; unset it");
    }
    let registry = &names[0];
    let text = match files.as_slice() {
        _ if args.json => json!({ "registry": registry, "files": files }).to_string(),
        [] => format!("no login for {registry} is stored"),
        files => format!("removed the login for {registry} from {}", files.join(" and ")),
    };
    Ok(print_line(&text)?)
}

/// The names under which a login for a server may be stored; `None` if the address is invalid.
fn names_of(server: &str) -> Option<Vec<String>> {
    let url = address(server)?;
    Some(registry_names(url.host_str()?.trim_matches(['[', ']']), url.port_or_known_default()?))
}
