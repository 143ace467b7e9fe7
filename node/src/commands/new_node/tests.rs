#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

use super::{Membership, NewNode, NodeConfig, NodeId, NodeRole, listen_address, node_name};
use clap::Parser;
use portolan_cli::cli::{Cli, CliCommand, ClusterCommand, NewNodeArgs};
use portolan_meta::row::AuthorityRow;
use portolan_process::setup::{NodeSetup, SetupTask};
use portolan_store::FolderIdentity;
use portolan_trust::{Authority, CertifiedNode, NodeKey};
use std::net::TcpListener;
use std::path::Path;
use std::time::SystemTime;

fn args(folder: &Path, options: &[&str]) -> NewNodeArgs {
    let [data, config] = ["data", "etc/portolan.toml"].map(|name| folder.join(name).display().to_string());
    let own = ["portolan", "cluster", "init", "--name", "eu1", "--peer-address", "127.0.0.1:7000"];
    let line = [&own[..], &["--data", &data, "--config", &config], options].concat();
    match Cli::try_parse_from(line).unwrap().command {
        CliCommand::Cluster(ClusterCommand::Init(args)) => args.node,
        other => panic!("not cluster init: {other:?}"),
    }
}

fn found() -> SetupTask {
    let authority = AuthorityRow { key: [2; 32], certificate: String::new(), chain: String::new() };
    SetupTask::Found { authority, tokens: Vec::new(), safeguards: None }
}

/// Does what both commands do after the preparation, up to a step.
fn set_up(args: &NewNodeArgs, role: NodeRole, is_complete: bool) {
    let node = NewNode::prepare(args, true).unwrap();
    node.begin(found()).unwrap();
    if !is_complete {
        return;
    }
    let (authority, key) = (Authority::create("c", SystemTime::now()).unwrap(), NodeKey::generate().unwrap());
    let certified = CertifiedNode { cluster_id: "c".to_owned(), node: 1 };
    let certificate = authority.certify(&key.public_key(), &certified, SystemTime::now()).unwrap();
    node.trust.save_authority(&authority).unwrap();
    node.trust.save_node(&certificate, &key).unwrap();
    let peer_address = node.peer_address(None).unwrap();
    let (cluster_id, id, region) = ("c", NodeId(1), "eu");
    node.finish(&Membership { cluster_id, id, region, role, peer_address: &peer_address }).unwrap();
}

#[test]
fn the_written_configuration_is_valid_and_local() {
    for (role, options) in [(NodeRole::Full, &[][..]), (NodeRole::Witness, &["--zone", "a"])] {
        let folder = tempfile::tempdir().unwrap();
        // The name contains characters that TOML has to escape.
        let args = args(&folder.path().join("with \"quotes\" and spaces"), options);
        set_up(&args, role, true);
        let config = NodeConfig::parse(&std::fs::read_to_string(args.config_file()).unwrap(), []).unwrap();
        assert_eq!((config.node.name.as_str(), config.node.region.as_str()), ("eu1", "eu"));
        assert_eq!((config.node.role, config.node.zone.as_str()), (role, args.zone.as_deref().unwrap_or_default()));
        assert_eq!((config.node.data_dir.as_path(), config.listed_id()), (args.data_dir(), None));
        assert!(config.public.listen.ip().is_loopback() && config.public.tls.is_none());
        assert_eq!((config.peer.advertise.as_str(), config.peer.listen.port()), ("127.0.0.1:7000", 7_000));
        let identity = FolderIdentity::load(args.data_dir()).unwrap().unwrap();
        assert_eq!((identity.node_id, identity.incarnation), (NodeId(1), 0));
    }
}

#[test]
fn a_node_with_other_addresses_can_have_all_files_in_one_folder() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path().display().to_string();
    let line =
        "portolan cluster init --public 0.0.0.0:5001 --peer 127.0.0.1:7001 --ops 127.0.0.1:9101 --name eu1 --dir";
    let line = line.split(' ').chain([dir.as_str()]);
    let CliCommand::Cluster(ClusterCommand::Init(args)) = Cli::try_parse_from(line).unwrap().command else {
        panic!("not cluster init");
    };
    set_up(&args.node, NodeRole::Full, true);
    let config = std::fs::read_to_string(folder.path().join("portolan.toml")).unwrap();
    let config = NodeConfig::parse(&config, []).unwrap();
    assert_eq!(config.node.data_dir, folder.path());
    assert_eq!((config.public.listen.to_string().as_str(), config.auth.is_explicit()), ("0.0.0.0:5001", true));
    let addresses = (config.peer.listen.to_string(), config.ops_listen.to_string());
    assert_eq!(addresses, ("127.0.0.1:7001".to_owned(), "127.0.0.1:9101".to_owned()));
}

#[test]
fn the_certificate_for_clients_is_for_all_names_of_the_node() {
    let folder = tempfile::tempdir().unwrap();
    let args = args(folder.path(), &["--https", "--https-names", "registry.example.org,192.0.2.1"]);
    let node = NewNode::prepare(&args, true).unwrap();
    let names = node.server_names("[2001:db8::1]:7000");
    for name in ["registry.example.org", "192.0.2.1", "2001:db8::1", "localhost", "127.0.0.1"] {
        assert!(names.iter().any(|known| known == name), "{names:?}");
    }
    let (cluster_id, id, region, role) = ("c", NodeId(1), "eu", NodeRole::Full);
    let text = node.config_text(&Membership { cluster_id, id, region, role, peer_address: "127.0.0.1:7000" });
    let public = text.parse::<toml::Table>().unwrap()["public"].clone();
    let certificate = node.trust.paths().server_certificate.display().to_string();
    assert_eq!(public["tls_cert"].as_str(), Some(certificate.as_str()));
}

#[test]
fn a_command_can_be_repeated_until_the_node_has_started() {
    let folder = tempfile::tempdir().unwrap();
    let args = args(folder.path(), &[]);
    for is_complete in [false, true, true] {
        set_up(&args, NodeRole::Full, is_complete);
    }
    let error = |founds_cluster| NewNode::prepare(&args, founds_cluster).err().unwrap().to_string();
    assert!(error(false).contains("is set up for a node that has not started yet"), "{}", error(false));
    let identity = FolderIdentity::load(args.data_dir()).unwrap().unwrap();
    identity.next_incarnation(args.data_dir()).unwrap();
    NodeSetup::remove(args.data_dir()).unwrap();
    assert!(error(true).contains("belongs to a node already"), "{}", error(true));
}

#[test]
fn the_remains_of_an_interrupted_restoration_are_removed() {
    let folder = tempfile::tempdir().unwrap();
    let args = args(folder.path(), &[]);
    let state = args.data_dir().join("state");
    let node = NewNode::prepare(&args, true).unwrap();
    for name in ["state", "raft", "blobs", "keyring"] {
        std::fs::create_dir_all(node.restoring().join(name)).unwrap();
    }
    node.adopt_restored().unwrap();
    assert!(state.exists());
    drop(node);
    let node = NewNode::prepare(&args, true).unwrap();
    assert!(!state.exists() && !node.restoring().exists());
}

#[test]
fn the_configuration_of_another_node_is_not_replaced() {
    let folder = tempfile::tempdir().unwrap();
    let args = args(folder.path(), &[]);
    std::fs::create_dir_all(args.config_file().parent().unwrap()).unwrap();
    std::fs::write(args.config_file(), "mine").unwrap();
    let error = NewNode::prepare(&args, true).err().unwrap().to_string();
    assert!(error.contains("portolan.toml exists already"), "{error}");
    assert_eq!(std::fs::read_to_string(args.config_file()).unwrap(), "mine");
}

#[test]
fn a_wrong_certificate_for_clients_is_found_before_the_node_has_its_own() {
    let folder = tempfile::tempdir().unwrap();
    let given = folder.path().join("given.pem");
    std::fs::write(&given, "no certificate").unwrap();
    let given = given.display().to_string();
    let check = |options: &[&str]| {
        NewNode::prepare(&args(folder.path(), options), true).unwrap().check_client_certificate("eu", "127.0.0.1:7000")
    };
    check(&[]).unwrap();
    check(&["--https"]).unwrap();
    let error = check(&["--tls-cert", &given, "--tls-key", &given]).unwrap_err().message();
    assert!(error.contains("public.tls_cert") && !error.contains("peer."), "{error}");

    let pair = || portolan_trust::Authority::create("c", std::time::SystemTime::now()).unwrap();
    std::fs::write(&given, [pair().certificate(), pair().key()].concat()).unwrap();
    let error = check(&["--tls-cert", &given, "--tls-key", &given]).unwrap_err().message();
    assert_eq!(error, "--tls-key does not match --tls-cert");
}

#[test]
fn a_port_that_another_program_uses_is_reported_with_the_option_for_another_one() {
    let folder = tempfile::tempdir().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = listener.local_addr().unwrap();
    let args = args(folder.path(), &["--public", &taken.to_string()]);
    let error = NewNode::prepare(&args, true).unwrap().check_ports("127.0.0.1:7000").unwrap_err().to_string();
    assert!(error.starts_with(&format!("{taken} is in use")) && error.contains("add --public 127.0.0.1:"), "{error}");
}

#[test]
fn the_listen_address_follows_from_the_peer_address() {
    for (peer_address, listen) in [
        ("127.0.0.1:7100", "127.0.0.1:7100"),
        ("10.0.0.1:7100", "0.0.0.0:7100"),
        ("[2001:db8::1]:7100", "[::]:7100"),
        ("node-a.example.org:7100", "0.0.0.0:7100"),
    ] {
        assert_eq!(listen_address(peer_address).to_string(), listen);
    }
}

#[test]
fn the_host_name_becomes_a_node_name() {
    for (host, name) in [("eu1", "eu1"), ("EU_1.example.org", "eu-1"), ("-a-.b", "a"), ("", "")] {
        assert_eq!(node_name(host), name);
    }
}
