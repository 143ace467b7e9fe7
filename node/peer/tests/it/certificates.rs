//! Certificates that name a node, expired ones, and nodes that have none yet.

use crate::support::{Log, TIMEOUT, eventually, pair};
use crate::tls::{caller, serve_with, tls_caller};
use portolan_meta::id::NodeId;
use portolan_peer::tls::{ProbedNode, answer_probes, joining_connector, probe};
use portolan_peer::{
    CallSide, CertifyCall, CertifyReply, Connector, HelloCall, IdentityTable, JoinCall, JoinReply, LocalIdentity,
    PeerConfig, PeerError, PeerTlsAcceptor, PeerTlsConnector, Peers, RejectionKind, SharedAuthority, TlsMaterial,
};
use portolan_trust::{Authority, CertifiedNode, JoinSecret, KeyFingerprint, NodeKey, TokenId, TokenSecret};
use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::timeout;

const PEER: NodeId = NodeId(2);
/// Number of nodes that may join at the same time.
const MAX_NEWCOMERS: usize = 16;
/// The first bytes of a client, with an empty SETTINGS frame.
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
/// The cluster of all nodes in these tests.
const CLUSTER: &str = "cluster-a";

fn authority() -> Authority {
    Authority::create(CLUSTER, SystemTime::now()).unwrap()
}

/// Returns a certificate for a node that was issued some days ago, or by a clock that is ahead if the number is
/// negative.
fn issue(authority: &Authority, key: &NodeKey, cluster_id: &str, node: u64, days_ago: i64) -> TlsMaterial {
    let named = CertifiedNode { cluster_id: cluster_id.to_owned(), node };
    let (now, distance) = (SystemTime::now(), Duration::from_secs(days_ago.unsigned_abs() * 86_400));
    let issued = if days_ago < 0 { now + distance } else { now - distance };
    let chain = authority.certify(&key.public_key(), &named, issued).unwrap();
    TlsMaterial { ca: authority.certificate().into(), cert: chain.into(), key: key.to_pem().into() }
}

fn material(authority: &Authority, node: u64) -> TlsMaterial {
    issue(authority, &NodeKey::generate().unwrap(), CLUSTER, node, 0)
}

fn acceptor(authority: &Authority) -> PeerTlsAcceptor {
    PeerTlsAcceptor::new(&material(authority, 2)).unwrap()
}

fn unreachable(error: PeerError) -> String {
    match error {
        PeerError::Unreachable(reason) => reason,
        other => panic!("unexpected error: {other}"),
    }
}

#[tokio::test]
async fn a_caller_with_the_certificate_of_another_node_is_refused_and_both_sides_log_it() {
    let authority = authority();
    let (server, address) = serve_with(acceptor(&authority), &PeerConfig::default()).await;
    tls_caller(&material(&authority, 1), address).ping(PEER, TIMEOUT).await.unwrap();
    for (cluster_id, node) in [(CLUSTER, 3), ("cluster-b", 1)] {
        let (log, _guard) = Log::catch();
        let stolen = issue(&authority, &NodeKey::generate().unwrap(), cluster_id, node, 0);
        let error = tls_caller(&stolen, address).ping(PEER, TIMEOUT).await.unwrap_err();
        let PeerError::Refused { by: CallSide::Peer, rejection } = error else { panic!("unexpected error: {error}") };
        assert_eq!(rejection.kind, RejectionKind::Certificate);
        let names =
            format!("node 1 of cluster cluster-a has the peer certificate of node {node} of cluster {cluster_id}");
        assert!(rejection.reason.starts_with(&names), "{rejection}");
        let sides = ["refused a peer", "a peer refused this node"].map(|side| log.lines(side).len());
        assert_eq!(sides, [1, 1], "{cluster_id} {node}");
    }
    server.stop().await;
}

#[tokio::test]
async fn a_server_with_another_key_than_its_node_is_refused() {
    let (authority, key) = (authority(), NodeKey::generate().unwrap());
    let forged = PeerTlsAcceptor::new(&issue(&authority, &NodeKey::generate().unwrap(), CLUSTER, 2, 0)).unwrap();
    let (server, address) = serve_with(forged, &PeerConfig::default()).await;
    let (connector, table) =
        (PeerTlsConnector::new(&material(&authority, 1)).unwrap(), IdentityTable::new(LocalIdentity::unknown()));
    connector.set_committed_keys(table.clone());
    table.commit_key(PEER, key.fingerprint());
    let reason = unreachable(caller(Arc::new(connector), address).ping(PEER, TIMEOUT).await.unwrap_err());
    assert!(reason.contains("names node 2, but has another key than that node"), "{reason}");
    server.stop().await;
}

#[tokio::test]
async fn a_server_with_the_certificate_of_another_node_is_refused() {
    let authority = authority();
    let wrong = PeerTlsAcceptor::new(&material(&authority, 3)).unwrap();
    let (server, address) = serve_with(wrong, &PeerConfig::default()).await;
    let peers = tls_caller(&material(&authority, 1), address);
    let reason = unreachable(peers.ping(PEER, TIMEOUT).await.unwrap_err());
    assert!(reason.contains("belongs to node 3 of cluster cluster-a, not to node 2"), "{reason}");
    // A node that asks who responds at an address expects no certain one.
    peers.hello(&address.to_string(), HelloCall::default(), TIMEOUT).await.unwrap();
    server.stop().await;
}

#[tokio::test]
async fn an_expired_certificate_is_accepted_only_if_its_key_is_committed_for_its_node() {
    check_invalid_certificates(100, "its peer certificate expired on", "accepted an expired peer certificate").await;
}

#[tokio::test]
async fn a_certificate_that_is_not_valid_yet_is_accepted_only_if_its_key_is_committed_for_its_node() {
    let warning = "accepted a peer certificate that is not valid yet";
    check_invalid_certificates(-100, "its peer certificate is not valid before", warning).await;
}

/// Lets two nodes communicate whose certificates were issued this many days ago. `refusal` is part of the error if no
/// key is committed.
async fn check_invalid_certificates(days_ago: i64, refusal: &str, warning: &str) {
    let authority = authority();
    let (ours, theirs) = (NodeKey::generate().unwrap(), NodeKey::generate().unwrap());
    type Keys<'a> = &'a [(u64, &'a NodeKey)];
    let cases: [(&str, Keys<'_>, bool); 4] = [
        ("no key is committed", &[], false),
        ("only the key of the server is committed", &[(2, &theirs)], false),
        ("the keys are committed for each other's node", &[(1, &theirs), (2, &ours)], false),
        ("both keys are committed", &[(1, &ours), (2, &theirs)], true),
    ];
    for (case, keys, is_accepted) in cases {
        let (log, _guard) = Log::catch();
        let table = IdentityTable::new(LocalIdentity::unknown());
        for (node, key) in keys {
            table.commit_key(NodeId(*node), key.fingerprint());
        }
        let acceptor = PeerTlsAcceptor::new(&issue(&authority, &theirs, CLUSTER, 2, days_ago)).unwrap();
        acceptor.set_committed_keys(table.clone());
        let connector = PeerTlsConnector::new(&issue(&authority, &ours, CLUSTER, 1, days_ago)).unwrap();
        connector.set_committed_keys(table);
        let (server, address) = serve_with(acceptor, &PeerConfig::default()).await;
        let result = caller(Arc::new(connector), address).ping(PEER, TIMEOUT).await;
        assert_eq!(result.is_ok(), is_accepted, "{case}: {result:?}");
        if keys.is_empty() {
            let reason = unreachable(result.unwrap_err());
            assert!(reason.contains(refusal), "{reason}");
        }
        let warnings = log.lines(warning).len();
        assert!(!is_accepted || warnings == 2, "both sides must warn once, but there are {warnings} warnings");
        server.stop().await;
    }
}

#[tokio::test]
async fn a_node_that_was_away_while_the_ca_was_replaced_is_accepted_by_its_key() {
    let created = SystemTime::now() - Duration::from_secs(200 * 24 * 3_600);
    let (old, new) = (Authority::create(CLUSTER, created).unwrap(), authority());
    let (ours, theirs) = (NodeKey::generate().unwrap(), NodeKey::generate().unwrap());
    // Two cases: the certificate of the returning node is still valid, or has expired.
    for days_ago in [0, 100] {
        for keys in [&[][..], &[(1, &ours), (2, &theirs)]] {
            let table = IdentityTable::new(LocalIdentity::unknown());
            for (node, key) in keys {
                table.commit_key(NodeId(*node), key.fingerprint());
            }
            let acceptor = PeerTlsAcceptor::new(&issue(&new, &theirs, CLUSTER, 2, 0)).unwrap();
            acceptor.set_committed_keys(table.clone());
            acceptor.accept_newcomers();
            let connector = PeerTlsConnector::new(&issue(&old, &ours, CLUSTER, 1, days_ago)).unwrap();
            connector.set_committed_keys(table);
            let (server, address) = serve_with(acceptor, &PeerConfig::default()).await;
            let result = caller(Arc::new(connector), address).ping(PEER, TIMEOUT).await;
            assert_eq!(result.is_ok(), !keys.is_empty(), "{days_ago}: {result:?}");
            server.stop().await;
        }
    }
}

#[tokio::test]
async fn after_the_replacement_of_the_ca_a_stolen_key_has_no_connection() {
    let (old, new) = (authority(), authority());
    let (member, theirs) = (NodeKey::generate().unwrap(), NodeKey::generate().unwrap());
    let (table, thief) = (IdentityTable::new(LocalIdentity::unknown()), NodeKey::generate().unwrap());
    let both = [old.certificate(), new.certificate()].concat();
    let server_material = |ca: &str| TlsMaterial { ca: ca.into(), ..issue(&new, &theirs, CLUSTER, 2, 0) };
    let acceptor = PeerTlsAcceptor::new(&server_material(&both)).unwrap();
    acceptor.set_committed_keys(table.clone());
    acceptor.accept_newcomers();
    let (server, address) = serve_with(acceptor.clone(), &PeerConfig::default()).await;
    // The thief has the key of the old CA, and with it a certificate in the name of a member.
    let material = |key: &NodeKey| TlsMaterial { ca: both.clone().into(), ..issue(&old, key, CLUSTER, 1, 0) };
    let (own, stolen) = (tls_caller(&material(&member), address), tls_caller(&material(&thief), address));
    for peers in [&own, &stolen] {
        peers.ping(PEER, TIMEOUT).await.unwrap();
    }
    // Until this node knows the key of the member, it cannot distinguish them.
    table.commit_key(NodeId(1), member.fingerprint());
    unreachable(tls_caller(&material(&thief), address).ping(PEER, TIMEOUT).await.unwrap_err());
    acceptor.renew(&server_material(new.certificate())).unwrap();
    eventually("the end of the connection", async || stolen.ping(PEER, TIMEOUT).await.is_err()).await;
    own.ping(PEER, TIMEOUT).await.unwrap();
    server.stop().await;
}

fn join_call(name: &str) -> JoinCall {
    JoinCall {
        token: TokenId::generate(),
        secret: TokenSecret::generate(),
        name: name.to_owned(),
        region: "us-east".to_owned(),
        zone: String::new(),
        role: None,
        address: "127.0.0.1:7000".to_owned(),
        version: "0.2.0".to_owned(),
        newest_level: 2,
        master_keys: Vec::new(),
        server: None,
    }
}

#[tokio::test]
async fn a_node_without_a_certificate_can_join_and_make_no_other_call() {
    let authority = authority();
    let acceptor = acceptor(&authority);
    let (server, address) = serve_with(acceptor.clone(), &PeerConfig::default()).await;
    let (key, pinned, address) = (NodeKey::generate().unwrap(), authority.fingerprint(), address.to_string());
    let join = async |name| Peers::join(&address, &key, pinned, join_call(name), TIMEOUT).await;
    assert_eq!(join("us1").await, Err(PeerError::Busy), "the member does not accept new nodes yet");

    acceptor.accept_newcomers();
    let JoinReply::Accepted(accepted) = join("us1").await.unwrap() else { panic!("the node must be admitted") };
    assert_eq!((accepted.certificate, accepted.roots), (key.fingerprint().to_string(), "127.0.0.1".to_owned()));
    assert_eq!(join("refuse").await, Ok(JoinReply::Refused("us-east".to_owned())));

    let material =
        TlsMaterial { ca: authority.certificate().into(), cert: key.self_signed().into(), key: key.to_pem().into() };
    let peers = tls_caller(&material, address.parse().unwrap());
    let results = [
        peers.ping(PEER, TIMEOUT).await.map(|_| ()),
        peers.hello(&address, HelloCall::default(), TIMEOUT).await.map(|_| ()),
        peers.share_authority(PEER, pinned, TIMEOUT).await.map(|_| ()),
    ];
    for result in results {
        let Err(PeerError::Refused { by: CallSide::Peer, rejection }) = result else { panic!("accepted: {result:?}") };
        assert_eq!(rejection.kind, RejectionKind::Certificate);
    }
    // Members are still accepted.
    tls_caller(&self::material(&authority, 1), address.parse().unwrap()).ping(PEER, TIMEOUT).await.unwrap();
    server.stop().await;
}

#[tokio::test]
async fn a_join_token_is_sent_only_to_its_own_cluster() {
    let (theirs, ours) = (authority(), authority());
    let acceptor = acceptor(&theirs);
    acceptor.accept_newcomers();
    let (server, address) = serve_with(acceptor, &PeerConfig::default()).await;
    let key = NodeKey::generate().unwrap();
    let join = async |pinned| Peers::join(&address.to_string(), &key, pinned, join_call("us1"), TIMEOUT).await;
    let reason = unreachable(join(ours.fingerprint()).await.unwrap_err());
    assert!(reason.contains("does not belong to the cluster that the join token names"), "{reason}");
    assert_eq!(server.echo.secrets.lock().len(), 0);
    join(theirs.fingerprint()).await.unwrap();
    assert_eq!(server.echo.secrets.lock().len(), 1);
    server.stop().await;

    let expired = PeerTlsAcceptor::new(&issue(&theirs, &key, CLUSTER, 2, 100)).unwrap();
    let (server, address) = serve_with(expired, &PeerConfig::default()).await;
    let joined = Peers::join(&address.to_string(), &key, theirs.fingerprint(), join_call("us1"), TIMEOUT).await;
    let reason = unreachable(joined.unwrap_err());
    assert!(reason.contains("check the clock of this machine"), "{reason}");
    server.stop().await;
}

#[tokio::test]
async fn the_secret_of_a_cluster_lets_nodes_join_but_certifies_no_member() {
    let secrets = ["0123456789abcdefghjkmnpqrstvwxyz", "zyxwvtsrqpnmkjhgfedcba9876543210"];
    let [secret, other] = secrets.map(|text| JoinSecret::parse(text).unwrap());
    let [ours, forged] = [(); 2].map(|()| secret.certify(authority(), CLUSTER, SystemTime::now()).unwrap());
    let acceptor = acceptor(&ours);
    acceptor.accept_newcomers();
    let (server, address) = serve_with(acceptor, &PeerConfig::default()).await;
    let key = NodeKey::generate().unwrap();
    let join = async |secret: &JoinSecret| {
        let pinned = secret.token(Vec::new()).authority;
        Peers::join(&address.to_string(), &key, pinned, join_call("us1"), TIMEOUT).await
    };
    assert!(matches!(join(&secret).await, Ok(JoinReply::Accepted(_))));
    let reason = unreachable(join(&other).await.unwrap_err());
    assert!(reason.contains("the cluster has another secret"), "{reason}");

    // Everybody with the secret can create another CA below the same root.
    let stranger = TlsMaterial { ca: ours.certificate().into(), ..material(&forged, 3) };
    assert!(tls_caller(&stranger, address).ping(PEER, TIMEOUT).await.is_err());
    tls_caller(&material(&ours, 1), address).ping(PEER, TIMEOUT).await.unwrap();
    server.stop().await;
}

#[tokio::test]
async fn strangers_do_not_keep_out_a_node_that_joins() {
    let authority = authority();
    let acceptor = acceptor(&authority);
    acceptor.accept_newcomers();
    let (server, address) = serve_with(acceptor, &PeerConfig::default()).await;
    let (key, address) = (NodeKey::generate().unwrap(), address.to_string());
    let connector = joining_connector(&key, authority.fingerprint()).unwrap();
    let mut open = Vec::new();
    for _ in 0..20 {
        open.push(connector.connect(address.clone(), None).await.unwrap());
    }
    Peers::join(&address, &key, authority.fingerprint(), join_call("us1"), TIMEOUT).await.unwrap();
    // The oldest connection has made room.
    let end = async { while open[0].read(&mut [0; 64]).await.is_ok_and(|bytes| bytes > 0) {} };
    timeout(TIMEOUT, end).await.expect("the server must close the connection");
    server.stop().await;
}

#[tokio::test]
async fn a_node_that_finds_no_place_among_others_learns_that_the_member_is_busy() {
    let authority = authority();
    let acceptor = acceptor(&authority);
    acceptor.accept_newcomers();
    let (server, address) = serve_with(acceptor, &PeerConfig::default()).await;
    let (address, pinned) = (address.to_string(), authority.fingerprint());
    let mut joining = JoinSet::new();
    for _ in 0..MAX_NEWCOMERS {
        let (address, key) = (address.clone(), NodeKey::generate().unwrap());
        joining.spawn(async move { Peers::join(&address, &key, pinned, join_call("slow"), TIMEOUT).await });
    }
    eventually("the requests of the others", async || server.echo.secrets.lock().len() == MAX_NEWCOMERS).await;
    let key = NodeKey::generate().unwrap();
    let join = async || Peers::join(&address, &key, pinned, join_call("us1"), TIMEOUT).await;
    assert_eq!(join().await, Err(PeerError::Busy));
    // The node asks again, and gets the place of another one.
    joining.shutdown().await;
    eventually("a free place", async || matches!(join().await, Ok(JoinReply::Accepted(_)))).await;
    server.stop().await;
}

#[tokio::test]
async fn a_node_that_joins_can_send_only_a_request() {
    let authority = authority();
    let acceptor = acceptor(&authority);
    acceptor.accept_newcomers();
    let (server, address) = serve_with(acceptor, &PeerConfig::default()).await;
    let connector = joining_connector(&NodeKey::generate().unwrap(), authority.fingerprint()).unwrap();
    let mut stream = connector.connect(address.to_string(), None).await.unwrap();
    stream.write_all(HTTP2_PREFACE).await.unwrap();
    // Frames of an unknown type, which HTTP/2 ignores.
    let frame = [&b"\0\x40\0\xfe\0\0\0\0\0"[..], &[0; 0x4000]].concat();
    let sending = async { while stream.write_all(&frame).await.is_ok() {} };
    timeout(TIMEOUT, sending).await.expect("the server must close the connection");
    server.stop().await;
}

#[tokio::test]
async fn the_connections_of_a_removed_node_do_not_keep_out_members() {
    let authority = authority();
    let (acceptor, table) = (acceptor(&authority), IdentityTable::new(LocalIdentity::unknown()));
    acceptor.set_committed_keys(table.clone());
    let config = PeerConfig { max_connections: 1, ..PeerConfig::default() };
    let (server, address) = serve_with(acceptor, &config).await;
    let connect = async |node| {
        let connector = PeerTlsConnector::new(&material(&authority, node)).unwrap();
        connector.connect(address.to_string(), None).await
    };
    let mut open = connect(1).await.unwrap();
    open.write_all(HTTP2_PREFACE).await.unwrap();
    open.read_exact(&mut [0; 9]).await.unwrap();
    table.remove(NodeId(1), "by admin");
    eventually("a free place", async || connect(3).await.is_ok()).await;
    server.stop().await;
}

#[tokio::test]
async fn a_probe_returns_the_key_of_the_node_at_an_address() {
    let key = NodeKey::generate().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let limit = Duration::from_millis(100);
    let error = probe(&address, limit).await.unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::TimedOut, "a port that nobody answers");
    let answering = tokio::spawn(answer_probes(listener, &key).unwrap());
    let waiting = ProbedNode { key: key.fingerprint(), is_waiting: true };
    for _ in 0..2 {
        assert_eq!(probe(&address, TIMEOUT).await.unwrap(), waiting);
    }
    let asked = Peers::join(&address, &key, KeyFingerprint([7; 32]), join_call("us1"), TIMEOUT).await;
    assert!(unreachable(asked.unwrap_err()).contains("this node waits for a cluster too"));
    answering.abort();
    assert!(answering.await.unwrap_err().is_cancelled());
    assert!(probe(&address, TIMEOUT).await.is_err(), "a closed port");

    let authority = authority();
    let acceptor = PeerTlsAcceptor::new(&issue(&authority, &key, CLUSTER, 2, 0)).unwrap();
    let (server, address) = serve_with(acceptor, &PeerConfig::default()).await;
    let member = ProbedNode { is_waiting: false, ..waiting };
    assert_eq!(probe(&address.to_string(), TIMEOUT).await.unwrap(), member, "a running node");
    server.stop().await;
}

#[tokio::test]
async fn an_http_port_is_not_mistaken_for_a_peer_port() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let answering = tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await.unwrap();
        // The client closes the connection.
        while stream.read(&mut [0; 1024]).await.is_ok_and(|bytes| bytes > 0) {}
    });
    let error = probe(&address, TIMEOUT).await.unwrap_err().to_string();
    assert!(error.contains("no peer port of Portolan at this address"), "{error}");
    answering.await.unwrap();
}

#[tokio::test]
async fn calls_for_certificates_reach_their_handler() {
    let (_network, peers, server) = pair(&PeerConfig::default());
    let authority = KeyFingerprint([5; 32]);
    let call = CertifyCall { node: NodeId(7), public_key: "key".into(), authority, server_names: Vec::new() };
    let certified = CertifyReply { certificate: "7 by 1".to_owned(), roots: "key".to_owned() };
    assert_eq!(peers.certify(PEER, call, TIMEOUT).await, Ok(certified));
    let shared = |is_certified| SharedAuthority { key: format!("key {authority} for 1, {is_certified}") };
    assert_eq!(peers.share_authority(PEER, authority, TIMEOUT).await, Ok(shared(false)));
    server.stop().await;
    let ca = self::authority();
    let (server, address) = serve_with(acceptor(&ca), &PeerConfig::default()).await;
    let peers = tls_caller(&material(&ca, 1), address);
    assert_eq!(peers.share_authority(PEER, authority, TIMEOUT).await, Ok(shared(true)));
    server.stop().await;
}
