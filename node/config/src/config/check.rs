//! Checks that concern several keys, or the files that keys name.

use super::load::Settings;
use super::pem;
use super::tables::{ClusterTable, MemberTable, NodeTable, PeerTable, PublicTable};
use portolan_trust::{TrustPaths, is_host};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use url::Url;

/// Whether a string can name a node, a zone or a region. Names are used in metrics, file names and URLs.
pub fn is_name(name: &str) -> bool {
    let edge = |byte: Option<&u8>| byte.is_some_and(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit());
    let bytes = name.as_bytes();
    bytes.len() <= 63
        && edge(bytes.first())
        && edge(bytes.last())
        && bytes.iter().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || *byte == b'-')
}

/// Description of a valid name.
pub const VALID_NAME: &str = "1 to 63 lower-case letters, digits and hyphens, with no hyphen at either end";

/// Whether a string is `host:port`.
pub fn is_host_and_port(address: &str) -> bool {
    address.rsplit_once(':').is_some_and(|(host, port)| {
        let host_is_plain = !host.is_empty() && !host.contains(char::is_whitespace) && !host.contains('/');
        host_is_plain && port.parse::<u16>().is_ok_and(|port| port != 0)
    })
}

/// Whether an address stands for all addresses of a machine: a node can listen on it, but others cannot call it.
pub fn is_unspecified(address: &str) -> bool {
    address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_unspecified())
}

/// Whether a string is an origin as browsers send it: `https://host` or `https://host:port`, in lower case and without
/// the default port. Origins are compared as strings, so any other spelling would never match.
fn is_origin(origin: &str) -> bool {
    let (host, default_port) = match origin.split_once("://") {
        Some(("https", host)) => (host, ":443"),
        Some(("http", host)) => (host, ":80"),
        _ => return false,
    };
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-.:[]".contains(&byte);
    !host.is_empty() && host.bytes().all(is_plain) && !host.ends_with(default_port) && !host.ends_with(':')
}

/// Checks `[node]`.
pub(crate) fn node(settings: &mut Settings, table: &NodeTable) {
    for (key, value) in [("node.name", &table.name), ("node.region", &table.region), ("node.zone", &table.zone)] {
        match value {
            Some(value) if !is_name(value) => settings.add_problem(key, format!("must be {VALID_NAME}")),
            None if key != "node.zone" && !settings.is_set(key) => settings.problems.missing(key, VALID_NAME),
            Some(_) | None => {}
        }
    }
    let folder_is_empty = table.data_dir.as_ref().is_some_and(|folder| folder.as_os_str().is_empty());
    if folder_is_empty {
        settings.add_problem("node.data_dir", "must be the path of a folder");
    } else if let Some(folder) = table.data_dir.as_ref().filter(|folder| folder.starts_with("~")) {
        // A node that already has its data in a folder with this name must continue to start.
        if folder.exists() {
            let message = "is a folder named \"~\" in the working directory: only shells expand \"~\"";
            settings.warn("node.data_dir", message);
        } else {
            settings.add_problem(
                "node.data_dir",
                "must be an absolute path such as \"/var/lib/portolan\": only shells expand \"~\"",
            );
        }
    } else if table.data_dir.is_none() && !settings.is_set("node.data_dir") {
        settings.problems.missing("node.data_dir", "the path of the data folder");
    }
}

/// Checks `[cluster]`, and that this node is a member. Without a list, the cluster manages its members itself.
pub(crate) fn cluster(settings: &mut Settings, table: &ClusterTable, node: &NodeTable) {
    let key = "cluster.members";
    if table.members.is_empty() {
        if settings.is_set(key) && !settings.has_problem(key) {
            settings.add_problem(key, "must list at least one node");
        }
        return;
    }
    let mut names: BTreeMap<&str, &MemberTable> = BTreeMap::new();
    let mut peers: BTreeMap<&str, &str> = BTreeMap::new();
    for (position, member) in (1..).zip(&table.members) {
        for (what, value) in [("name", &member.name), ("region", &member.region)] {
            if !is_name(value) {
                settings.add_entry_problem(key, position, format!("the {what} {value:?} must be {VALID_NAME}"));
            }
        }
        let is_unreachable =
            is_unspecified(&member.peer) && !table.members.iter().all(|member| is_unspecified(&member.peer));
        let problem = if !is_host_and_port(&member.peer) {
            "must be host:port"
        } else if is_unreachable && node.name.as_ref() == Some(&member.name) {
            // A node does not call itself, so this is only a warning.
            settings.warn(
                key,
                "the peer address of this node should be that of its machine, as in the configuration of other nodes",
            );
            ""
        } else if is_unreachable {
            "cannot be reached by other nodes: write the address of its machine, and 0.0.0.0 in peer.listen"
        } else {
            ""
        };
        if !problem.is_empty() {
            let message = format!("the peer address {:?} of {} {problem}", member.peer, member.name);
            settings.add_entry_problem(key, position, message);
        }
        if names.contains_key(member.name.as_str()) {
            settings.add_entry_problem(key, position, format!("duplicate name {}", member.name));
        } else {
            names.insert(&member.name, member);
        }
        if let Some(other) = peers.insert(&member.peer, &member.name) {
            let message = format!("{other} and {} have the same peer address {}", member.name, member.peer);
            settings.add_entry_problem(key, position, message);
        }
    }
    let (Some(name), Some(region)) = (&node.name, &node.region) else { return };
    match names.get(name.as_str()) {
        None => {
            let listed: Vec<&str> = table.members.iter().map(|member| member.name.as_str()).collect();
            settings.add_problem("node.name", format!("is not in cluster.members, which lists {}", listed.join(", ")));
        }
        Some(member) if member.region != *region => {
            settings.add_problem("node.region", format!("differs from cluster.members, which says {}", member.region));
        }
        Some(_) => {}
    }
}

/// Checks `[public]` and `[auth]`.
pub(crate) fn public(settings: &mut Settings, table: &PublicTable, auth: &portolan_auth::AuthConfig) {
    tls_names(settings, table);
    match (&table.tls_cert, &table.tls_key) {
        (Some(cert), Some(key)) => {
            certificates(settings, "public.tls_cert", cert);
            private_key(settings, "public.tls_key", key);
        }
        (Some(_), None) => settings.add_problem("public.tls_cert", "requires public.tls_key"),
        (None, Some(_)) => settings.add_problem("public.tls_key", "requires public.tls_cert"),
        (None, None) => {}
    }
    if let Some(ca) = &table.client_ca {
        certificates(settings, "public.client_ca", ca);
        if table.tls_cert.is_none() && table.tls_names.is_empty() {
            settings.add_problem("public.client_ca", "requires public.tls_cert: only TLS has certificates of clients");
        }
    }
    if table.external_url.as_ref().is_some_and(|url| origin_of(url).is_none()) {
        settings.add_problem(
            "public.external_url",
            "must be a URL without a path, such as \"https://registry.example.org:8443\"",
        );
    }
    for (position, origin) in (1..).zip(&table.cors_origins) {
        if !is_origin(origin) {
            let message = format!(
                "{origin:?} must be an origin as browsers send it, such as \"https://ui.example.org\" or \
                 \"http://localhost:8080\": no path, no \"*\""
            );
            settings.add_entry_problem("public.cors_origins", position, message);
        }
    }
    let has_tls = table.tls_cert.is_some() || table.tls_key.is_some() || !table.tls_names.is_empty();
    if table.plain_http && has_tls {
        let other = if table.tls_names.is_empty() { "public.tls_cert" } else { "public.tls_names" };
        settings.add_problem("public.plain_http", format!("must not be true together with {other}"));
    } else if !table.plain_http
        && !has_tls
        && !settings.is_set("public.tls_cert")
        && !settings.has_problem("public.tls_names")
        && !settings.has_problem("public.plain_http")
    {
        let message = "must be true (no TLS), or public.tls_cert and public.tls_key must be given, or public.tls_names \
                       for a certificate of the cluster";
        settings.add_problem("public.plain_http", message);
    }
    let is_invalid = settings.is_set("auth.mode") && auth.mode.is_none();
    if auth.mode.is_none() && !is_invalid && !table.listen.is_none_or(|listen| listen.ip().is_loopback()) {
        settings.add_problem(
            "public.listen",
            "must be a loopback address, unless auth.mode is set: \"enforce\" demands a role for each request; \"open\" \
             lets every client push, pull and delete until `portolan access` sets another mode for the cluster",
        );
    }
}

/// Scheme, host and port of a URL that has nothing else, as browsers write them.
pub(crate) fn origin_of(text: &str) -> Option<String> {
    let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"))?;
    Some(url.origin().ascii_serialization()).filter(|origin| url.as_str().strip_suffix('/') == Some(origin))
}

/// Checks `[webhooks]`. An entry in another form would never match a receiver.
pub(super) fn webhooks(settings: &mut Settings, allow_hosts: &[String]) {
    let is_receiver = |entry: &str| {
        let host = entry.rsplit_once(':').map_or(entry, |(host, _)| host);
        is_host_and_port(entry) && is_host(host.trim_matches(['[', ']'])) && !host.starts_with('*')
    };
    for (position, entry) in (1..).zip(allow_hosts).filter(|(_, entry)| !is_receiver(entry)) {
        let message = format!("{entry:?} must be one host with its port, such as \"ci.corp.example:443\"");
        settings.add_entry_problem("webhooks.allow_hosts", position, message);
    }
}

/// Checks the names for the certificate that the cluster issues.
fn tls_names(settings: &mut Settings, table: &PublicTable) {
    let key = "public.tls_names";
    for (position, name) in (1..).zip(&table.tls_names).filter(|(_, name)| !is_host(name)) {
        let message = format!("{name:?} must be a host name or an IP address, such as \"registry.example.org\"");
        settings.add_entry_problem(key, position, message);
    }
    if !table.tls_names.is_empty() && (table.tls_cert.is_some() || table.tls_key.is_some()) {
        let message = "must not be set together with public.tls_cert and public.tls_key: the certificate is from the \
                       cluster, or from these files";
        settings.add_problem(key, message);
    }
}

/// Checks `[audit]`.
pub(crate) fn audit(settings: &mut Settings, registry: &portolan_registry::RegistryConfig) {
    let table = &registry.audit;
    if table.syslog.as_ref().is_some_and(|address| !is_host_and_port(address) || is_unspecified(address)) {
        settings.add_problem("audit.syslog", "must be a host and a port such as \"siem.example.org:6514\"");
    }
    let is_url = |text: &str| Url::parse(text).is_ok_and(|url| matches!(url.scheme(), "http" | "https"));
    if table.otlp.as_ref().is_some_and(|url| !is_url(url)) {
        settings.add_problem("audit.otlp", "must be a URL such as \"https://collector.example.org:4318/v1/logs\"");
    }
    if let Some(ca) = &table.ca {
        certificates(settings, "audit.ca", ca);
    }
    match (&table.cert, &table.key) {
        (Some(cert), Some(key)) => {
            certificates(settings, "audit.cert", cert);
            private_key(settings, "audit.key", key);
        }
        (Some(_), None) => settings.add_problem("audit.cert", "requires audit.key"),
        (None, Some(_)) => settings.add_problem("audit.key", "requires audit.cert"),
        (None, None) => {}
    }
}

/// Checks `[peer]`. The files in `own` need not exist yet.
pub(crate) fn peer(settings: &mut Settings, table: &PeerTable, seeds: &[String], own: Option<&TrustPaths>) {
    let files = [("peer.ca", &table.ca), ("peer.cert", &table.cert), ("peer.key", &table.key)];
    let is_awaited = |path: &PathBuf| {
        own.is_some_and(|own| [&own.roots, &own.certificate, &own.key].contains(&path)) && !path.exists()
    };
    for (key, path) in files {
        match path {
            None if !settings.is_set(key) => {
                settings.problems.missing(key, "the path of a PEM file (nodes use mutual TLS)");
            }
            None => {}
            Some(path) if is_awaited(path) => {}
            Some(path) if key == "peer.key" => private_key(settings, key, path),
            Some(path) => certificates(settings, key, path),
        }
    }
    match table.advertise.as_deref() {
        Some(address) if !is_host_and_port(address) => {
            settings.add_problem("peer.advertise", "must be a host and a port such as \"node-a.example.org:7000\"");
        }
        Some(address) if is_unspecified(address) => {
            settings.warn("peer.advertise", "other nodes cannot reach this address; write the address of this machine");
        }
        None if !settings.is_set("peer.advertise") && !settings.is_set("cluster.members") => {
            let allowed =
                "the address of this node, such as \"node-a.example.org:7000\", unless cluster.members has it";
            settings.problems.missing("peer.advertise", allowed);
        }
        Some(_) | None => {}
    }
    for (position, seed) in (1..).zip(seeds) {
        if !is_host_and_port(seed) || is_unspecified(seed) {
            let message = format!("{seed:?} must be the address of a node, such as \"node-a.example.org:7000\"");
            settings.add_entry_problem("peer.seeds", position, message);
        }
    }
}

/// Explains why a PEM file cannot be used.
fn explain(settings: &Settings, path: &Path) -> Option<String> {
    let data_dir = settings.accepted("node.data_dir").and_then(|(_, folder)| folder.as_str());
    pem::explain(path, data_dir.map(Path::new))
}

fn certificates(settings: &mut Settings, key: &str, path: &Path) {
    if let Some(problem) = pem::problem(path, portolan_pem::certificates) {
        let problem = explain(settings, path).unwrap_or(problem);
        settings.add_problem(key, format!("must be a readable PEM file with a certificate: {problem}"));
    }
}

fn private_key(settings: &mut Settings, key: &str, path: &Path) {
    if let Some(problem) = pem::problem(path, portolan_pem::private_key) {
        let problem = explain(settings, path).unwrap_or(problem);
        settings.add_problem(key, format!("must be a readable PEM file with a private key: {problem}"));
    } else if pem::is_world_readable(path) {
        settings.warn(key, &format!("every user of this machine can read {0}; run chmod o= {0}", path.display()));
    }
}
