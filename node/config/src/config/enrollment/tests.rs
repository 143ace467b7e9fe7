#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

use crate::config::properties::{check, write_certificate_files};
use crate::config::{ConfigProblems, NodeConfig};
use std::fs::{Permissions, set_permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// A complete configuration for the first node of a cluster.
const FILE: &str = "[node]\ndata_dir = \"/nonexistent/data\"\n[cluster]\ncreate = true\n[public]\nplain_http = true\n";

fn parse(text: &str, variables: &[(&str, &str)]) -> Result<NodeConfig, ConfigProblems> {
    let variables = [&[("HOSTNAME", "EU_1.example.org")][..], variables].concat();
    NodeConfig::parse(text, variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())))
}

#[test]
fn a_node_that_creates_or_joins_a_cluster_needs_only_a_data_folder() {
    let config = parse(FILE, &[]).unwrap();
    let enrollment = config.enrollment.unwrap();
    assert!(enrollment.creates_cluster && enrollment.secret_file.is_none());
    assert_eq!((config.node.name.as_str(), config.node.region.as_str()), ("eu-1", "main"));
    assert_eq!(config.peer.advertise, "EU_1.example.org:7000");
    assert_eq!(config.peer.ca, Path::new("/nonexistent/data/trust/ca.pem"));
    assert_eq!(config.peer.key, Path::new("/nonexistent/data/trust/node.key"));

    let variables = [
        ("PORTOLAN_CLUSTER_CREATE", "false"),
        ("PORTOLAN_CLUSTER_SECRET_FILE", "/nonexistent/secret"),
        ("PORTOLAN_NODE_REGION", "us"),
        ("PORTOLAN_PEER_LISTEN", "0.0.0.0:7100"),
    ];
    let config = parse(FILE, &variables).unwrap();
    let enrollment = config.enrollment.unwrap();
    assert!(!enrollment.creates_cluster && enrollment.secret_file.is_some());
    assert_eq!((config.node.region.as_str(), config.peer.advertise.as_str()), ("us", "EU_1.example.org:7100"));
    assert!(config.warnings.iter().any(|warning| warning.contains("cannot read it")), "{:?}", config.warnings);
}

#[test]
fn a_node_that_has_a_cluster_needs_no_secret() {
    let folder = tempfile::tempdir().unwrap();
    let data_dir = folder.path().display().to_string();
    let seeds = ("PORTOLAN_PEER_SEEDS", "[\"a:7000\", \"b:7000\"]");
    let variables = [("PORTOLAN_NODE_DATA_DIR", data_dir.as_str()), seeds];
    let secret = ("PORTOLAN_CLUSTER_SECRET_FILE", "/nonexistent/secret");
    assert!(parse(FILE, &variables).is_err());
    std::fs::write(folder.path().join("identity.json"), "{}").unwrap();
    assert!(parse(FILE, &variables).unwrap().warnings.is_empty());
    assert!(parse(FILE, &[&variables[..], &[secret]].concat()).unwrap().warnings.is_empty());
}

#[test]
fn a_secret_that_every_user_can_read_causes_a_warning() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().display().to_string();
    for (mode, warnings) in [(0o600, 0), (0o640, 0), (0o644, 1)] {
        set_permissions(file.path(), Permissions::from_mode(mode)).unwrap();
        let config = parse(FILE, &[("PORTOLAN_CLUSTER_SECRET_FILE", path.as_str())]).unwrap();
        assert_eq!(config.warnings.len(), warnings, "{mode:o}: {:?}", config.warnings);
    }
}

#[test]
fn without_these_settings_a_node_describes_itself() {
    let problems = parse(FILE, &[("PORTOLAN_CLUSTER_CREATE", "false")]).unwrap_err().to_string();
    for key in ["node.name", "node.region", "peer.advertise", "peer.ca", "peer.cert", "peer.key"] {
        assert!(problems.contains(&format!("{key}: is missing")), "{key}: {problems}");
    }
    // A configuration without a file has no keys.
    let problems = parse("", &[("PORTOLAN_NODE_NAME", "a")]).unwrap_err().to_string();
    assert!(problems.contains("PORTOLAN_NODE_DATA_DIR: node.data_dir: is missing"), "{problems}");
}

#[test]
fn the_cluster_issues_the_certificate_for_clients_if_it_knows_their_names_for_the_node() {
    let names = ("PORTOLAN_PUBLIC_TLS_NAMES", "[\"registry.example.org\", \"192.0.2.1\"]");
    let config = parse(FILE, &[names, ("PORTOLAN_PUBLIC_PLAIN_HTTP", "false")]).unwrap();
    let (certificate, key) = config.public.tls.unwrap();
    assert_eq!(certificate, Path::new("/nonexistent/data/trust/server.pem"));
    assert_eq!(key, Path::new("/nonexistent/data/trust/server.key"));
    assert_eq!(config.public.tls_names, ["registry.example.org", "192.0.2.1"]);
}

#[test]
fn contradictions_are_refused_and_a_secret_is_not_printed() {
    let secret = "5ecret5ecret5ecret5ecret5ecret5ecret";
    for (name, value, message) in [
        ("PORTOLAN_PEER_SEEDS", "[\"a:7000\", \"b:7000\"]", "cluster.create = true: requires cluster.secret_file"),
        ("PORTOLAN_CLUSTER_SECRET_FILE", secret, "cluster.secret_file: must be the absolute path of a file"),
        (
            "PORTOLAN_CLUSTER_MEMBERS",
            "[{ name = \"a\", region = \"eu\", peer = \"a:7000\" }]",
            "cluster.create = true: must be false together with cluster.members",
        ),
        (
            "PORTOLAN_PUBLIC_TLS_NAMES",
            "[\"a\", \"https://a\"]",
            "public.tls_names[2]: \"https://a\" must be a host name",
        ),
        ("PORTOLAN_PUBLIC_TLS_NAMES", "[\"a\"]", "must not be true together with public.tls_names"),
        ("PORTOLAN_PUBLIC_TLS_NAMES", "a", "must be a list of host names and IP addresses"),
    ] {
        let problems = parse(FILE, &[(name, value)]).unwrap_err().to_string();
        assert!(problems.contains(message) && !problems.contains(secret), "{name}: {problems}");
    }
    let folder = tempfile::tempdir().unwrap();
    write_certificate_files(folder.path()).unwrap();
    let [cert, key] = ["node.pem", "node.key"].map(|file| folder.path().join(file).display().to_string());
    let tls = [("PORTOLAN_PUBLIC_TLS_CERT", cert.as_str()), ("PORTOLAN_PUBLIC_TLS_KEY", key.as_str())];
    let own = [("PORTOLAN_PUBLIC_TLS_NAMES", "[\"a\"]"), ("PORTOLAN_PUBLIC_PLAIN_HTTP", "false")];
    let problems = parse(FILE, &[tls, own].concat()).unwrap_err().to_string();
    assert!(problems.contains("must not be set together with public.tls_cert and public.tls_key"), "{problems}");
}

#[test]
fn these_settings_have_the_properties_of_all_others() {
    for variables in [
        "HOSTNAME=eu-1\n",
        "HOSTNAME=eu-1\nPORTOLAN_CLUSTER_SECRET_FILE=/nonexistent\nPORTOLAN_PEER_SEEDS=[\"a:7000\", \"b:7000\"]\n",
        "HOSTNAME=eu-1\nPORTOLAN_PUBLIC_TLS_NAMES=[\"a\"]\nPORTOLAN_PUBLIC_PLAIN_HTTP=false\n",
        "HOSTNAME=-\n",
        "",
    ] {
        check(format!("{FILE}--- environment\n{variables}").as_bytes(), Path::new("/nonexistent"));
    }
}
