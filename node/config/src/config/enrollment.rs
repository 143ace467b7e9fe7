//! How a node with an empty data folder gets into a cluster without a command: `cluster.create` and
//! `cluster.secret_file`. With either of them, everything that describes the node itself has a default.

use super::check::is_name;
use super::load::Settings;
use super::pem::is_world_readable;
use super::tables::{ClusterTable, NodeTable, PEER_PORT, PeerTable};
use portolan_trust::TrustPaths;
use std::fs::File;
use std::path::{Path, PathBuf};

/// Region of a node whose configuration names none.
const REGION: &str = "main";

/// How a node with an empty data folder gets into a cluster.
#[derive(Debug)]
pub struct EnrollmentSettings {
    /// Whether the node may create the cluster.
    pub creates_cluster: bool,
    /// File with the secret of the cluster, or with a join token.
    pub secret_file: Option<PathBuf>,
}

impl EnrollmentSettings {
    /// `None` if the node needs `portolan cluster init` or `join`, or has a member list.
    pub(super) fn new(table: &ClusterTable) -> Option<Self> {
        let ClusterTable { members, create, secret_file, .. } = table;
        let is_set = members.is_empty() && (*create || secret_file.is_some());
        is_set.then(|| Self { creates_cluster: *create, secret_file: secret_file.clone() })
    }
}

/// Adds the defaults to the settings that are missing. Returns the files with the keys and certificates of the node,
/// which need not exist yet; `None` if the node does not enroll.
pub(super) fn complete(
    settings: &Settings,
    cluster: &ClusterTable,
    node: &mut NodeTable,
    peer: &mut PeerTable,
) -> Option<TrustPaths> {
    EnrollmentSettings::new(cluster)?;
    let (host, is_missing) = (settings.host_name(), |key: &str| !settings.is_set(key));
    if is_missing("node.name") {
        node.name = Some(node_name(host)).filter(|name| is_name(name));
    }
    if is_missing("node.region") {
        node.region = Some(REGION.to_owned());
    }
    if is_missing("peer.advertise") {
        let port = peer.listen.map_or(PEER_PORT, |listen| listen.port());
        peer.advertise = (!host.is_empty()).then(|| format!("{host}:{port}"));
    }
    let own = TrustPaths::new(node.data_dir.as_deref().unwrap_or(Path::new("")));
    let files = [
        ("peer.ca", &mut peer.ca, &own.roots),
        ("peer.cert", &mut peer.cert, &own.certificate),
        ("peer.key", &mut peer.key, &own.key),
    ];
    for (key, path, default) in files {
        if is_missing(key) {
            *path = Some(default.clone());
        }
    }
    Some(own)
}

/// Checks the settings for the enrollment.
pub(super) fn check(settings: &mut Settings, table: &ClusterTable, node: &NodeTable, seeds: &[String]) {
    let secret_key = "cluster.secret_file";
    if !table.members.is_empty() {
        let reason = "together with cluster.members, whose nodes need neither a command nor a secret";
        if table.create {
            settings.add_problem("cluster.create", format!("must be false {reason}"));
        }
        if table.secret_file.is_some() {
            settings.add_secret_problem(secret_key, &format!("must not be set {reason}"));
        }
        return;
    }
    if table.secret_file.as_ref().is_some_and(|file| !file.is_absolute()) {
        settings.add_secret_problem(secret_key, "must be the absolute path of a file, not its content");
        return;
    }
    if let Some(file) = table.secret_file.as_ref().filter(|file| is_world_readable(file)) {
        let message = "every user of this machine can read it, and could add nodes to the cluster; run chmod o=";
        settings.warn(secret_key, &format!("{message} {}", file.display()));
    }
    // A node that has a cluster needs neither the secret nor the other nodes.
    if node.data_dir.as_ref().is_some_and(|folder| folder.join("identity.json").exists()) {
        return;
    }
    if let Some(file) = &table.secret_file {
        if let Err(error) = File::open(file) {
            let message = format!("this node needs the file to join its cluster, but cannot read it: {error}");
            settings.warn(secret_key, &message);
        }
    } else if table.create && seeds.len() > 1 && !settings.is_set(secret_key) {
        let message = format!("requires {secret_key}: without a secret, the other nodes in peer.seeds cannot join");
        settings.add_problem("cluster.create", message);
    }
}

/// The name of a node on this host: the first part of the host name, in the form of a node name. It is not valid if the
/// host name has no letters and digits.
pub fn node_name(host: &str) -> String {
    let first = host.split('.').next().unwrap_or_default().to_ascii_lowercase();
    first.replace(|character: char| !character.is_ascii_alphanumeric(), "-").trim_matches('-').to_owned()
}

#[cfg(test)]
mod tests;
