//! The node of this machine, as its configuration describes it. Commands without `--server` ask this node.

use crate::config::master_key::MasterKeySource;
use crate::config::{OPS_ADDRESS, decode, variable_of};
use crate::data_dir::{DEFAULT_CONFIG, DEFAULT_DATA_DIR};
use crate::own_address::{leads_to, plain_server};
use crate::service_variables::service_variables;
use portolan_trust::TrustFolder;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use url::Url;

/// Registry address of a node with the default settings.
pub const DEFAULT_SERVER: &str = "127.0.0.1:5000";
/// File in the data folder with the certificates that the node serves to clients. Commands recognize the node by it while
/// the configured file has a renewal that the node has not loaded, or has refused.
pub const SERVED_CERTIFICATE: &str = "served-certificate.pem";

/// The addresses of the node, for clients on this machine.
#[derive(Debug, PartialEq, Eq)]
struct OwnNode {
    /// Registry address, with `https://` if the node has a certificate, and with `http://` if commands need that.
    server: String,
    /// Address on which the registry listens.
    public: SocketAddr,
    /// Address on which the port for metrics and health checks listens.
    ops: SocketAddr,
    /// The CA certificates of the cluster, if they have issued the certificate for clients.
    ca: Option<PathBuf>,
    /// The certificate for clients, if the operator has provided it.
    certificate: Option<PathBuf>,
    data_dir: PathBuf,
    master_key: MasterKeySource,
}

impl OwnNode {
    /// Reads the configuration file. Returns `None` if this machine has none.
    fn get() -> Option<&'static Self> {
        static NODE: OnceLock<Option<OwnNode>> = OnceLock::new();
        let read = || {
            let path = own_config();
            let variables = if path == Path::new(DEFAULT_CONFIG) { service_variables() } else { BTreeMap::new() };
            Self::parse(&decode(std::fs::read(path).ok()?).ok()?, &variables)
        };
        NODE.get_or_init(read).as_ref()
    }

    /// Reads only the settings that matter to clients. Most users cannot read the keys of the node, so they could not
    /// validate the whole configuration. `variables` are those of the service, which override the file.
    fn parse(text: &str, variables: &BTreeMap<String, String>) -> Option<Self> {
        let config: toml::Table = text.parse().ok()?;
        let setting = |table: &str, key: &str| match variables.get(&variable_of(table, key)) {
            Some(value) => Some(value_of(value)),
            None => config.get(table)?.get(key).cloned(),
        };
        let path = |table, key| setting(table, key).and_then(|value| value.as_str().map(PathBuf::from));
        let address = |table| setting(table, "listen").and_then(|value| value.as_str()?.parse::<SocketAddr>().ok());
        let public = address("public").or_else(|| DEFAULT_SERVER.parse().ok())?;
        let data_dir = path("node", "data_dir").unwrap_or_else(|| DEFAULT_DATA_DIR.into());
        let trust = TrustFolder::new(&data_dir);
        let certificate = path("public", "tls_cert");
        // With `public.tls_names`, the cluster issues the certificate. `portolan config show` prints empty lists, too.
        let names = setting("public", "tls_names");
        let has_names = names.is_some_and(|names| names.as_array().is_some_and(|names| !names.is_empty()));
        let is_issued = has_names || certificate.as_ref() == Some(&trust.paths().server_certificate);
        let command = setting("encryption", "key_command").and_then(|value| value.as_str().map(str::to_owned));
        let server = match local_address(public) {
            address if certificate.is_some() || has_names => format!("https://{address}"),
            address if setting("public", "plain_http") == Some(true.into()) => plain_server(address),
            address => address.to_string(),
        };
        Some(Self {
            server,
            public,
            ops: address("ops").unwrap_or(OPS_ADDRESS),
            ca: is_issued.then(|| trust.paths().roots.clone()),
            certificate: certificate.filter(|_| !is_issued),
            data_dir,
            master_key: MasterKeySource::choose(path("encryption", "key_file"), command, None),
        })
    }

    /// Whether this is an address of the registry with TLS: `https://host[:port]`, or `host:port`.
    fn serves(&self, server: &str) -> bool {
        let url = Url::parse(&if server.contains("://") { server.to_owned() } else { format!("https://{server}") });
        url.is_ok_and(|url| {
            url.scheme() == "https"
                && url.port_or_known_default() == Some(self.public.port())
                && url.host_str().is_some_and(|host| leads_to(host, self.public.ip()))
        })
    }
}

/// The value of a variable, which is a plain text, or has the notation of the file.
fn value_of(text: &str) -> toml::Value {
    let parsed = toml::from_str::<toml::Table>(&format!("value = {text}")).ok();
    parsed.and_then(|mut table| table.remove("value")).unwrap_or_else(|| text.into())
}

/// The configuration file of the node of this machine.
pub fn own_config() -> PathBuf {
    std::env::var_os("PORTOLAN_CONFIG")
        .filter(|path| !path.is_empty())
        .map_or_else(|| DEFAULT_CONFIG.into(), PathBuf::from)
}

/// The server of commands that name none.
pub fn default_server() -> &'static str {
    OwnNode::get().map_or(DEFAULT_SERVER, |node| node.server.as_str())
}

/// The CA certificates for a server, if it is the node of this machine and the cluster has issued its certificate.
pub fn authorities_of(server: &str) -> Option<&'static Path> {
    OwnNode::get().filter(|node| node.serves(server))?.ca.as_deref()
}

/// The operator's certificate with which the node of this machine serves clients. In a container, commands have the
/// variables of the node.
pub fn own_certificate() -> Option<PathBuf> {
    let of_container = std::env::var_os(variable_of("public", "tls_cert")).map(PathBuf::from);
    of_container.or_else(|| OwnNode::get()?.certificate.clone())
}

/// The data folder of the node of this machine, if there is one.
pub fn own_data_dir() -> Option<&'static Path> {
    OwnNode::get().map(|node| node.data_dir.as_path())
}

/// The source of the master key of the node of this machine. In a container, commands have its variables.
pub fn own_master_key() -> MasterKeySource {
    let variable = |key| std::env::var(variable_of("encryption", key)).ok();
    match MasterKeySource::choose(variable("key_file").map(PathBuf::from), variable("key_command"), None) {
        MasterKeySource::Unset => OwnNode::get().map(|node| node.master_key.clone()).unwrap_or_default(),
        source => source,
    }
}

/// The registry address of the node of this machine, if this is the address of its port for metrics.
pub fn registry_instead_of(host: &str, port: u16) -> Option<&'static str> {
    let is_ops = |node: &&OwnNode| node.ops.port() == port && leads_to(host, node.ops.ip());
    OwnNode::get().filter(is_ops).map(|node| node.server.as_str())
}

/// The address at which this machine reaches a port that it listens on.
pub fn local_address(listen: SocketAddr) -> SocketAddr {
    let ip = match listen.ip() {
        ip if !ip.is_unspecified() => ip,
        IpAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
    };
    SocketAddr::new(ip, listen.port())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{BTreeMap, DEFAULT_DATA_DIR, OwnNode, Path, PathBuf, local_address};

    #[test]
    fn a_port_that_is_open_on_all_addresses_is_called_on_the_loopback_address() {
        for (listen, expected) in
            [("0.0.0.0:9100", "127.0.0.1:9100"), ("[::]:9100", "[::1]:9100"), ("10.0.0.7:9100", "10.0.0.7:9100")]
        {
            assert_eq!(local_address(listen.parse().unwrap()).to_string(), expected);
        }
    }

    #[test]
    fn commands_find_the_address_and_the_ca_of_their_node() {
        let own_ca = Some("/data/trust/ca.pem");
        for (config, server, ops, ca) in [
            ("", "127.0.0.1:5000", "127.0.0.1:9100", None),
            ("[public]\nlisten = \"0.0.0.0:5001\"\n[ops]\nlisten = \"0.0.0.0:9\"", "127.0.0.1:5001", "0.0.0.0:9", None),
            (
                "[node]\ndata_dir = \"/data\"\n[public]\ntls_cert = \"/data/trust/server.pem\"",
                "https://127.0.0.1:5000",
                "127.0.0.1:9100",
                own_ca,
            ),
            (
                "[node]\ndata_dir = \"/data\"\n[public]\ntls_names = [\"registry.example.org\"]",
                "https://127.0.0.1:5000",
                "127.0.0.1:9100",
                own_ca,
            ),
            ("[public]\ntls_names = []\nplain_http = true", "127.0.0.1:5000", "127.0.0.1:9100", None),
            ("[public]\nlisten = \"10.0.0.7:80\"\nplain_http = true", "http://10.0.0.7:80", "127.0.0.1:9100", None),
            // The system trusts the CA of this certificate.
            (
                "[public]\nlisten = \"10.0.0.7:443\"\ntls_cert = \"/etc/ssl/registry.pem\"",
                "https://10.0.0.7:443",
                "127.0.0.1:9100",
                None,
            ),
        ] {
            let data_dir = if config.contains("data_dir") { "/data" } else { DEFAULT_DATA_DIR };
            let node = OwnNode::parse(config, &BTreeMap::new()).unwrap();
            assert_eq!((node.server.as_str(), node.ops), (server, ops.parse().unwrap()), "{config}");
            assert_eq!((node.ca.as_deref(), &*node.data_dir), (ca.map(Path::new), Path::new(data_dir)), "{config}");
        }
        assert_eq!(OwnNode::parse("[public", &BTreeMap::new()), None);
    }

    #[test]
    fn the_ca_counts_for_all_addresses_of_the_node_with_tls() {
        for (listen, server, expected) in [
            ("127.0.0.1:5000", "https://127.0.0.1:5000", true),
            ("127.0.0.1:5000", "https://LOCALHOST:5000/", true),
            ("127.0.0.1:5000", "localhost:5000", true),
            ("127.0.0.1:5000", "http://localhost:5000", false),
            ("127.0.0.1:5000", "https://localhost:5001", false),
            ("0.0.0.0:443", "https://localhost", true),
            ("0.0.0.0:443", "https://[::1]:443", true),
            ("0.0.0.0:443", "https://registry.example.org", false),
            ("0.0.0.0:443", "", false),
        ] {
            let config = format!("[public]\nlisten = \"{listen}\"\ntls_names = [\"registry.example.org\"]");
            let node = OwnNode::parse(&config, &BTreeMap::new()).unwrap();
            assert_eq!(node.serves(server), expected, "{server} {listen}");
        }
    }

    #[test]
    fn the_variables_of_the_service_override_its_file() {
        let variables =
            [("PUBLIC_LISTEN", "0.0.0.0:443"), ("PUBLIC_TLS_NAMES", "[\"a.example\"]"), ("NODE_DATA_DIR", "/b")];
        let variables = variables.map(|(name, value)| (format!("PORTOLAN_{name}"), value.to_owned()));
        let file = "[node]\ndata_dir = \"/a\"\n[public]\nlisten = \"127.0.0.1:5001\"\n[ops]\nlisten = \"127.0.0.1:9\"";
        let node = OwnNode::parse(file, &variables.into()).unwrap();
        assert_eq!((node.server.as_str(), node.ops.port()), ("https://127.0.0.1:443", 9));
        assert_eq!(node.ca, Some(PathBuf::from("/b/trust/ca.pem")));
    }
}
