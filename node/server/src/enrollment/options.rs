//! The options of a join command with which the new node serves clients like the one that prints it.

use portolan_auth::AuthMode;
use portolan_config::config::NodeConfig;
use portolan_config::own_address::server_names;
use portolan_trust::TrustFolder;
use portolan_units::text::shell_word;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Returns words for a shell.
#[must_use]
pub fn join_options(config: &NodeConfig) -> String {
    let trust = TrustFolder::new(&config.node.data_dir);
    let mut listen = config.public.listen;
    let mut words = Vec::new();
    match &config.public.tls {
        Some((certificate, _)) if *certificate == trust.paths().server_certificate => {
            let own = server_names(&[], &config.peer.advertise, listen.ip());
            let mut names = trust.load_server_names().unwrap_or_default();
            names.retain(|name| !own.contains(name));
            words.push("--https".to_owned());
            words.extend((!names.is_empty()).then(|| format!("--https-names {}", shell_word(&names.join(",")))));
        }
        Some((certificate, key)) => {
            let [certificate, key] = [certificate, key].map(|path| shell_word(&path.to_string_lossy()));
            words.push(format!("--tls-cert {certificate} --tls-key {key}"));
        }
        None => {}
    }
    let proxies: Vec<String> = config.public.trusted_proxies.iter().map(ToString::to_string).collect();
    words.extend((!proxies.is_empty()).then(|| format!("--trusted-proxies {}", shell_word(&proxies.join(",")))));
    words.extend((config.auth.mode == Some(AuthMode::Enforce)).then(|| "--auth enforce".to_owned()));
    match listen.ip() {
        // The defaults also give a node with plain HTTP for its own machine.
        address if address.is_loopback() && words.is_empty() => return String::new(),
        address if address.is_loopback() => {}
        // No other machine has this address.
        IpAddr::V4(_) => listen.set_ip(Ipv4Addr::UNSPECIFIED.into()),
        IpAddr::V6(_) => listen.set_ip(Ipv6Addr::UNSPECIFIED.into()),
    }
    words.push(format!("--public {}", shell_word(&listen.to_string())));
    words.join(" ")
}
