#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

use super::{
    CancellationToken, FolderIdentity, JoinCredential, JoinSecret, KeyFingerprint, NodeConfig, ProbedNode, TrustFolder,
    founder, obstacles, run,
};
use metrics_exporter_prometheus::PrometheusBuilder;
use portolan_process::restored_data::{RESTORED, restoring};
use portolan_process::setup::NodeSetup;
use portolan_trust::{CertificateFacts, certified_keys};
use std::io;
use std::path::Path;

const SECRET: &str = "0123456789abcdefghjkmnpqrstvwxyz";

/// The first node of a cluster, which shares a secret with the others. Nobody listens at its address.
fn config(folder: &Path, names: &str) -> NodeConfig {
    std::fs::write(folder.join("secret"), format!("{SECRET}\n")).unwrap();
    let folder = folder.display();
    let text = format!(
        "[node]\nname = \"eu-1\"\ndata_dir = \"{folder}/data\"\n\
         [cluster]\ncreate = true\nsecret_file = \"{folder}/secret\"\n\
         [public]\ntls_names = {names}\n\
         [peer]\nlisten = \"127.0.0.1:0\"\nadvertise = \"127.0.0.1:1\"\nseeds = [\"127.0.0.1:1\"]\n\
         [ops]\nlisten = \"127.0.0.1:0\"\n"
    );
    NodeConfig::parse(&text, []).unwrap()
}

#[tokio::test]
async fn the_founder_creates_a_cluster_in_an_empty_folder_only() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    // A restoration that was interrupted before its end does not count.
    for name in RESTORED {
        std::fs::create_dir_all(data.join(name)).unwrap();
    }
    std::fs::create_dir(restoring(&data)).unwrap();
    let enroll = async |names: &str| {
        let metrics = PrometheusBuilder::new().build_recorder().handle();
        let keys = portolan_keyring::Keyring::open(&data);
        run(&config(folder.path(), names), &keys, metrics, &CancellationToken::new()).await.unwrap();
        FolderIdentity::load(&data).unwrap().unwrap()
    };
    let identity = enroll("[\"a.example.org\"]").await;
    assert!(!data.join(RESTORED[0]).exists() && !restoring(&data).exists());
    let setup = NodeSetup::load(&data).unwrap().unwrap();
    let token = JoinSecret::parse(SECRET).unwrap().token(Vec::new());
    assert!(identity.node_id.0 == 1 && setup.founds_cluster());
    assert_eq!((&setup.tokens()[0].id, &setup.tokens()[0].region), (&token.id.to_string(), &None));
    // The first start must not take the configuration for a file that a command may replace.
    assert!(setup.config.as_os_str().is_empty());
    let trust = TrustFolder::new(&data);
    let chain = trust.load_node().unwrap().unwrap().certificate;
    assert_eq!(certified_keys(chain.as_bytes()).last(), Some(&token.authority));
    let certificate = trust.load_server().unwrap().unwrap().certificate;
    assert!(CertificateFacts::from_pem(&certificate).unwrap().hosts.contains(&"a.example.org".to_owned()));

    // A node with an identity keeps it. The cluster will issue a certificate for the new name.
    let again = enroll("[\"b.example.org\"]").await;
    assert_eq!((again.cluster_id, again.storage_uuid), (identity.cluster_id, identity.storage_uuid));
    assert!(trust.load_server_names().unwrap().contains(&"b.example.org".to_owned()));
}

#[test]
fn all_nodes_agree_on_the_founder_whatever_the_order_of_their_seeds() {
    let mut seeds = ["us:7000", "ap:7000", "eu:7000"].map(str::to_owned);
    for _ in 0..seeds.len() {
        seeds.rotate_left(1);
        assert_eq!(founder(&seeds), Some("ap:7000"), "{seeds:?}");
    }
    assert_eq!(founder(&[]), None);
}

#[test]
fn a_cluster_is_created_only_while_all_other_seeds_wait() {
    let own = KeyFingerprint([1; 32]);
    let node = |key: u8, is_waiting| Ok(ProbedNode { key: KeyFingerprint([key; 32]), is_waiting });
    let silent = || Err(io::Error::from(io::ErrorKind::TimedOut));
    for (first, second, expected) in [
        (node(1, true), node(2, true), None),
        // This machine does not reach its own address.
        (silent(), node(2, true), None),
        (node(1, true), silent(), Some("b:7000: ")),
        (node(1, true), node(2, false), Some("b:7000 belongs to a cluster that does not admit this node: no leader")),
        (node(3, true), node(2, true), Some("another node answers at a:7000")),
        (silent(), node(1, true), Some("b:7000 is this node")),
    ] {
        let failures = ["  b:7000: no leader".to_owned()];
        let found = obstacles(own, "a:7000", &[("a:7000", first), ("b:7000", second)], &failures);
        assert_eq!(found.len(), usize::from(expected.is_some()), "{found:?}");
        assert!(expected.is_none_or(|expected| found[0].starts_with(expected)), "{found:?}");
    }
    assert!(obstacles(own, "a:7000", &[], &[]).is_empty());
}

#[test]
fn the_file_has_a_secret_or_a_token_and_no_error_shows_it() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let read = |content: &[u8]| {
        std::fs::write(file.path(), content).unwrap();
        JoinCredential::read(file.path())
    };
    let token = JoinSecret::parse(SECRET).unwrap().token(vec!["a:7000".to_owned()]).to_string();
    let marked: Vec<u8> = format!("\u{feff}{SECRET}\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert!(matches!(read(token.as_bytes()), Ok(JoinCredential::Token(_))));
    assert!(matches!(read(SECRET.as_bytes()), Ok(JoinCredential::Secret(_))));
    assert!(matches!(read(&marked), Ok(JoinCredential::Secret(_))));
    for (content, reason) in [
        (&token.as_bytes()[..50], "the join token is incomplete"),
        (&SECRET.as_bytes()[..20], "the secret is too short"),
        (&b"\xff5ecret"[..], "save the file as UTF-8"),
    ] {
        let Err(error) = read(content) else { panic!("{reason}: accepted") };
        let text = String::from_utf8_lossy(content);
        assert!(error.contains(reason) && !error.contains(text.as_ref()), "{error}");
    }
    assert!(JoinCredential::read(Path::new("/nonexistent/secret")).is_err_and(|error| error.contains("/nonexistent")));
}
