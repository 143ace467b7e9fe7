//! The text of a new configuration, with comments about the settings that operators change first.

use portolan_api::ProxyNetwork;
use portolan_config::master_key::MasterKeySource;
use portolan_meta::row::NodeRole;
use portolan_trust::TrustPaths;
use std::fmt::Write;
use std::net::SocketAddr;
use std::path::Path;

/// The settings of a new node.
pub(super) struct ConfigText<'a> {
    pub(super) name: &'a str,
    pub(super) region: &'a str,
    pub(super) zone: Option<&'a str>,
    pub(super) role: NodeRole,
    pub(super) data_dir: &'a Path,
    pub(super) trust: &'a TrustPaths,
    /// Address at which the other nodes reach this one.
    pub(super) peer_address: &'a str,
    /// Address on which the node listens for them.
    pub(super) peer_listen: SocketAddr,
    /// Address for clients.
    pub(super) public: SocketAddr,
    /// Address for metrics and health checks.
    pub(super) ops: SocketAddr,
    /// Certificate and key for clients; `None` for plain HTTP.
    pub(super) tls: Option<(&'a Path, &'a Path)>,
    pub(super) trusted_proxies: &'a [ProxyNetwork],
    pub(super) enforces_roles: bool,
}

impl ConfigText<'_> {
    /// Writes the file. Without `auth.mode`, a node accepts only clients on its own machine.
    pub(super) fn render(&self) -> String {
        let Self { name, region, peer_address, peer_listen, public, ops, trust, .. } = self;
        let mut node = format!("name = \"{name}\"\nregion = \"{region}\"\n");
        if let Some(zone) = self.zone {
            let _ = writeln!(node, "zone = \"{zone}\"");
        }
        match self.role {
            NodeRole::Full => {}
            NodeRole::Witness => node.push_str("role = \"witness\"\n"),
            NodeRole::Edge => node.push_str("role = \"edge\"\n"),
        }
        let mut clients = match self.tls {
            Some((cert, key)) => format!("tls_cert = {}\ntls_key = {}\n", toml_path(cert), toml_path(key)),
            None => "plain_http = true               # for HTTPS, give tls_cert and tls_key instead\n".to_owned(),
        };
        if !self.trusted_proxies.is_empty() {
            let networks: Vec<String> = self.trusted_proxies.iter().map(ToString::to_string).collect();
            let _ = writeln!(clients, "trusted_proxies = {}", toml::Value::from(networks));
        }
        let (hint, comment) = if public.ip().is_loopback() {
            ("       # for clients on other machines: \"0.0.0.0:5000\", and [auth] below", "# ")
        } else {
            ("", "")
        };
        let auth = if self.enforces_roles {
            "[auth]\nmode = \"enforce\"              # each request needs a role; with \"open\", `portolan access` decides\n".to_owned()
        } else {
            format!(
                "{comment}[auth]\n\
                 {comment}mode = \"open\"                 # the mode of the cluster decides; see `portolan access`\n\
                 # mode = \"enforce\"            # instead: this node demands a role for each request\n"
            )
        };
        let [data_dir, ca, cert, key] = [self.data_dir, &trust.roots, &trust.certificate, &trust.key].map(toml_path);
        let peer_address = toml::Value::String((*peer_address).to_owned());
        format!(
            "# The configuration of this node. A change takes effect after a restart.\n\
             \n[node]\n{node}data_dir = {data_dir}\n\
             \n[public]                        # the port for clients\n\
             listen = \"{public}\"{hint}\n\
             {clients}\
             \n[peer]                          # the port for other nodes, always with mutual TLS\n\
             listen = \"{peer_listen}\"\n\
             advertise = {peer_address}  # the address at which other nodes reach this one\n\
             ca = {ca}\n\
             cert = {cert}  # the node renews it\n\
             key = {key}\n\
             \n[ops]                           # the port for metrics and health checks, without access control\n\
             listen = \"{ops}\"\n\
             \n{auth}"
        )
    }
}

/// The table `[encryption]`; empty if the source needs no setting.
pub(super) fn encryption_table(source: &MasterKeySource) -> String {
    let setting = match source {
        MasterKeySource::Unset | MasterKeySource::Credential(_) => return String::new(),
        MasterKeySource::File(path) => format!("key_file = {}", toml_path(path)),
        MasterKeySource::Command(command) => format!("key_command = {}", toml::Value::String(command.clone())),
    };
    format!("\n[encryption]                    # the source of the master key\n{setting}\n")
}

/// A path as a TOML string.
pub(in crate::commands) fn toml_path(path: &Path) -> String {
    toml::Value::String(path.display().to_string()).to_string()
}
