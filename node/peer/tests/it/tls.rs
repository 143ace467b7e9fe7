//! Mutual TLS over the loopback interface.

use crate::support::{TIMEOUT, TestServer, append, client, eventually, identity, member};
use futures::StreamExt;
use futures::future::BoxFuture;
use portolan_meta::id::NodeId;
use portolan_oci::Digest;
use portolan_peer::tls::{SERVER_NAME, TlsError, accept_stream};
use portolan_peer::{
    Connector, IdentityTable, IoStream, LocalIdentity, PeerConfig, PeerError, PeerTlsAcceptor, PeerTlsConnector, Peers,
    ReadBlobCall, RelayMode, TlsMaterial,
};
use portolan_tls::tls_provider;
use portolan_trust::CertifiedNode;
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

const PEER: NodeId = NodeId(2);

struct Authority {
    pem: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    fn new() -> Self {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let pem = params.self_signed(&key).unwrap().pem();
        Self { pem, issuer: Issuer::new(params, key) }
    }

    fn node(&self, name: &str) -> TlsMaterial {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let params = CertificateParams::new(vec![name.to_owned()]).unwrap();
        let cert = params.signed_by(&key, &self.issuer).unwrap();
        TlsMaterial { ca: self.pem.clone().into(), cert: cert.pem().into(), key: key.serialize_pem().into() }
    }
}

async fn serve(material: &TlsMaterial, config: &PeerConfig) -> (TestServer, SocketAddr) {
    serve_with(PeerTlsAcceptor::new(material).unwrap(), config).await
}

/// Starts a server for node 2.
pub(crate) async fn serve_with(acceptor: PeerTlsAcceptor, config: &PeerConfig) -> (TestServer, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let incoming = accept_stream(listener, acceptor, config);
    let table = IdentityTable::new(LocalIdentity::known(identity(2)));
    (TestServer::start(config.clone(), identity(2), table, incoming), address)
}

/// Returns a client for node 1, which knows node 2.
pub(crate) fn caller(connector: Arc<dyn Connector>, address: SocketAddr) -> Arc<Peers> {
    let (peers, _) = client(PeerConfig::default(), 1, connector);
    peers.set_members(vec![member(2, &address.to_string())]);
    peers
}

pub(crate) fn tls_caller(material: &TlsMaterial, address: SocketAddr) -> Arc<Peers> {
    caller(Arc::new(PeerTlsConnector::new(material).unwrap()), address)
}

#[tokio::test]
async fn nodes_with_certificates_of_the_same_ca_can_communicate() {
    let authority = Authority::new();
    let (server, address) = serve(&authority.node(SERVER_NAME), &PeerConfig::default()).await;
    let peers = tls_caller(&authority.node(SERVER_NAME), address);
    peers.ping(PEER, TIMEOUT).await.unwrap();
    let (sender, mut answers) = append(&peers).await;
    sender.send("a".into()).await.unwrap();
    assert_eq!(answers.next().await, Some(Ok("a".into())));
    let bytes = bytes::Bytes::from(vec![3; 3 << 20]);
    let digest = Digest::sha256_of(&bytes);
    server.echo.blobs.lock().insert(digest, bytes.clone());
    let read = ReadBlobCall { digest, offset: 0, limit: None, relay: RelayMode::Never };
    let blob = peers.read_blob(PEER, read).await.unwrap();
    let pieces: Vec<_> = blob.stream.map(Result::unwrap).collect().await;
    assert_eq!(pieces.concat(), bytes);
    server.stop().await;
}

#[tokio::test]
async fn a_certificate_with_another_ca_or_name_is_refused_by_both_sides() {
    let (ours, theirs) = (Authority::new(), Authority::new());
    let with_ca = |ca: &Authority, own: TlsMaterial| TlsMaterial { ca: ca.pem.clone().into(), ..own };
    // (server, caller, case): in each row one side presents a wrong certificate.
    let cases = [
        (
            ours.node(SERVER_NAME),
            with_ca(&ours, theirs.node(SERVER_NAME)),
            "the caller has a certificate of another CA",
        ),
        (
            with_ca(&ours, theirs.node(SERVER_NAME)),
            ours.node(SERVER_NAME),
            "the server has a certificate of another CA",
        ),
        (ours.node("other-name"), ours.node(SERVER_NAME), "the certificate of the server has another name"),
    ];
    for (server_material, client_material, case) in cases {
        let (server, address) = serve(&server_material, &PeerConfig::default()).await;
        let result = tls_caller(&client_material, address).ping(PEER, TIMEOUT).await;
        assert!(matches!(result, Err(PeerError::Unreachable(_))), "{case}: {result:?}");
        server.stop().await;
    }
}

/// Trusts the CA, but presents no certificate.
struct Anonymous(tokio_rustls::TlsConnector);

impl Anonymous {
    fn new(authority: &Authority) -> Self {
        use rustls_pki_types::pem::PemObject;
        let mut roots = rustls::RootCertStore::empty();
        roots.add(rustls_pki_types::CertificateDer::from_pem_slice(authority.pem.as_bytes()).unwrap()).unwrap();
        let mut config = rustls::ClientConfig::builder_with_provider(Arc::new(tls_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();
        config.alpn_protocols = vec![b"h2".to_vec()];
        Self(tokio_rustls::TlsConnector::from(Arc::new(config)))
    }
}

impl Connector for Anonymous {
    fn connect(
        &self,
        address: String,
        _expected: Option<CertifiedNode>,
    ) -> BoxFuture<'static, io::Result<Box<dyn IoStream>>> {
        let tls = self.0.clone();
        Box::pin(async move {
            let stream = TcpStream::connect(address).await?;
            let name = rustls_pki_types::ServerName::try_from(SERVER_NAME).unwrap();
            Ok(Box::new(tls.connect(name, stream).await?) as Box<dyn IoStream>)
        })
    }
}

#[tokio::test]
async fn a_certificate_without_a_node_is_refused_once_the_cluster_issues_others() {
    let authority = Authority::new();
    let acceptor = PeerTlsAcceptor::new(&authority.node(SERVER_NAME)).unwrap();
    let (server, address) = serve_with(acceptor.clone(), &PeerConfig::default()).await;
    let peers = tls_caller(&authority.node(SERVER_NAME), address);
    acceptor.accept_newcomers();
    peers.ping(PEER, TIMEOUT).await.unwrap();
    acceptor.require_names();
    eventually("the end of the connection", async || peers.ping(PEER, TIMEOUT).await.is_err()).await;
    let result = tls_caller(&authority.node(SERVER_NAME), address).ping(PEER, TIMEOUT).await;
    assert!(matches!(result, Err(PeerError::Unreachable(_))), "{result:?}");
    server.stop().await;
}

#[tokio::test]
async fn a_caller_without_a_certificate_is_refused() {
    let authority = Authority::new();
    let (server, address) = serve(&authority.node(SERVER_NAME), &PeerConfig::default()).await;
    let peers = caller(Arc::new(Anonymous::new(&authority)), address);
    let result = peers.ping(PEER, TIMEOUT).await;
    assert!(matches!(result, Err(PeerError::Unreachable(_))), "{result:?}");
    let hello = peers.hello(&address.to_string(), portolan_peer::HelloCall::default(), TIMEOUT).await;
    assert!(matches!(hello, Err(PeerError::Unreachable(_))), "{hello:?}");
    server.stop().await;
}

#[tokio::test]
async fn silent_connections_are_dropped_and_do_not_delay_others() {
    let authority = Authority::new();
    let config = PeerConfig { handshake_timeout_ms: 200, max_handshakes: 4, ..PeerConfig::default() };
    let (server, address) = serve(&authority.node(SERVER_NAME), &config).await;
    let mut silent = Vec::new();
    for _ in 0..8 {
        silent.push(TcpStream::connect(address).await.unwrap());
    }
    let peers = tls_caller(&authority.node(SERVER_NAME), address);
    // On a busy machine, this handshake may exceed its timeout too.
    eventually("a handshake", async || peers.ping(PEER, TIMEOUT).await.is_ok()).await;
    for mut stream in silent {
        let ended = timeout(TIMEOUT, stream.read(&mut [0; 64])).await.unwrap();
        assert!(matches!(ended, Ok(0) | Err(_)), "{ended:?}");
    }
    server.stop().await;
}

#[tokio::test]
async fn the_number_of_accepted_connections_is_limited() {
    let authority = Authority::new();
    let config = PeerConfig { max_connections: 1, ..PeerConfig::default() };
    let (server, address) = serve(&authority.node(SERVER_NAME), &config).await;
    let first = tls_caller(&authority.node(SERVER_NAME), address);
    first.ping(PEER, TIMEOUT).await.unwrap();
    let second = tls_caller(&authority.node(SERVER_NAME), address);
    let result = second.ping(PEER, TIMEOUT).await;
    assert!(matches!(result, Err(PeerError::Unreachable(_))), "{result:?}");
    first.close();
    drop(first);
    eventually("the free place", async || second.ping(PEER, TIMEOUT).await.is_ok()).await;
    server.stop().await;
}

#[tokio::test]
async fn a_node_that_restarts_on_its_port_is_reachable_again() {
    let authority = Authority::new();
    let material = authority.node(SERVER_NAME);
    let (server, address) = serve(&material, &PeerConfig::default()).await;
    let peers = tls_caller(&authority.node(SERVER_NAME), address);
    peers.ping(PEER, TIMEOUT).await.unwrap();
    server.stop().await;
    assert!(matches!(peers.ping(PEER, TIMEOUT).await, Err(PeerError::Unreachable(_))));
    let listener = TcpListener::bind(address).await.unwrap();
    let incoming = accept_stream(listener, PeerTlsAcceptor::new(&material).unwrap(), &PeerConfig::default());
    let table = IdentityTable::new(LocalIdentity::known(identity(2)));
    let server = TestServer::start(PeerConfig::default(), identity(2), table, incoming);
    eventually("the reconnection", async || peers.ping(PEER, TIMEOUT).await.is_ok()).await;
    server.stop().await;
}

#[test]
fn an_error_names_the_invalid_pem_text() {
    let good = Authority::new().node(SERVER_NAME);
    let cases = [
        (TlsMaterial { ca: b"?".to_vec(), ..good.clone() }, "CA"),
        (TlsMaterial { cert: Vec::new(), ..good.clone() }, "certificate"),
        (TlsMaterial { key: b"-----BEGIN".to_vec(), ..good }, "key"),
    ];
    for (material, want) in cases {
        let error = PeerTlsConnector::new(&material).err().unwrap();
        assert!(matches!(error, TlsError::Pem { what, .. } if what == want), "{error}");
        assert!(PeerTlsAcceptor::new(&material).is_err());
    }
}

#[tokio::test]
async fn silent_connections_cannot_take_all_handshakes() {
    let authority = Authority::new();
    let config = PeerConfig { handshake_timeout_ms: 3_600_000, max_handshakes: 4, ..PeerConfig::default() };
    let (server, address) = serve(&authority.node(SERVER_NAME), &config).await;
    let mut silent = Vec::new();
    for _ in 0..8 {
        silent.push(TcpStream::connect(address).await.unwrap());
    }
    let peers = tls_caller(&authority.node(SERVER_NAME), address);
    eventually("a handshake", async || peers.ping(PEER, TIMEOUT).await.is_ok()).await;
    drop(silent);
    server.stop().await;
}
