//! The ports of a node, and their TLS material.

use crate::peer_tls::{PeerCertificateRenewal, verify_as_peer};
use crate::public_tls::{CurrentTls, PublicTls, PublicTlsFiles, explain_pair};
use crate::trust::ClusterTrust;
use futures::{Stream, StreamExt};
use portolan_api::AcceptedConnection;
use portolan_config::config::NodeConfig;
use portolan_config::own_node::SERVED_CERTIFICATE;
use portolan_config::peer_files::PeerFileSelection;
use portolan_peer::tls::{SERVER_NAME, TlsError};
use portolan_peer::{PeerTlsAcceptor as PeerAcceptor, PeerTlsConnector, TlsMaterial};
use portolan_process::error::{CommandError, chain};
use portolan_trust::TrustFolder;
use rustix::io::Errno;
use rustls::CertificateError;
use rustls_pki_types::UnixTime;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use x509_parser::extensions::GeneralName;
use x509_parser::parse_x509_certificate;

/// Time limit for the TLS handshake of a client.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time in which a client has to begin its handshake while half of the permitted handshakes are running.
const CROWDED_TIMEOUT: Duration = Duration::from_secs(1);
/// Length of the listen queue of the public port.
const BACKLOG: u32 = 1024;

/// The TLS material. The node reads and validates it before it binds a port.
pub struct NodeTls {
    /// Renews the certificate for calls between nodes.
    pub(crate) renewal: PeerCertificateRenewal,
    /// Opens connections to peers.
    pub(crate) connector: PeerTlsConnector,
    /// Accepts connections from peers.
    pub(crate) acceptor: PeerAcceptor,
    /// Follows the CA of the cluster.
    pub trust: ClusterTrust,
    /// Accepts connections from clients; `None` for plain HTTP.
    pub public: Option<PublicTls>,
}

impl NodeTls {
    /// Reads the files that the configuration names, or those in the data folder that have replaced them.
    ///
    /// # Errors
    /// Fails if a file cannot be read, or the certificates cannot be used.
    pub fn load(config: &NodeConfig) -> Result<Self, CommandError> {
        let selection = PeerFileSelection::new(config);
        let (files, is_certified) = (selection.current(), selection.has_own_certificate());
        if is_certified && !selection.is_own_configured() {
            tracing::info!(cert = %files.cert.display(), "the cluster's CA has replaced the certificate in [peer]");
        }
        let (material, connector, acceptor) = load_peer(&selection)?;
        if is_certified {
            acceptor.accept_newcomers();
        }
        let trust = ClusterTrust::new(&config.node.data_dir, selection.clone(), acceptor.clone());
        Ok(Self {
            renewal: PeerCertificateRenewal::new(config, selection, &material, connector.clone(), acceptor.clone()),
            connector,
            acceptor,
            trust,
            public: load_public(config)?,
        })
    }

    /// Loads the certificates as a start does, except for those that the cluster has not issued yet.
    ///
    /// # Errors
    /// As [`Self::load`].
    pub fn check(config: &NodeConfig) -> Result<(), CommandError> {
        let selection = PeerFileSelection::new(config);
        let files = selection.current();
        if [&files.ca, &files.cert, &files.key].iter().all(|file| file.exists()) {
            load_peer(&selection)?;
        }
        if config.public.tls_names.is_empty() {
            load_public(config)?;
        }
        Ok(())
    }
}

fn load_peer(selection: &PeerFileSelection) -> Result<(TlsMaterial, PeerTlsConnector, PeerAcceptor), CommandError> {
    let (files, read) = (selection.current(), |path: &Path| std::fs::read(path).map_err(CommandError::file(path)));
    let material = TlsMaterial { ca: read(&files.ca)?, cert: read(&files.cert)?, key: read(&files.key)? };
    let tls_error = |error: TlsError| {
        let reason = explain_pair(["peer.cert", "peer.key"], &material.cert, &material.key);
        CommandError::Tls { table: "peer", reason: reason.unwrap_or_else(|| chain(&error)) }
    };
    let connector = PeerTlsConnector::new(&material).map_err(tls_error)?;
    check_own_certificate(&material, selection.has_own_certificate())?;
    let acceptor = PeerAcceptor::new(&material).map_err(tls_error)?;
    Ok((material, connector, acceptor))
}

fn load_public(config: &NodeConfig) -> Result<Option<PublicTls>, CommandError> {
    let Some((cert, key)) = config.public.tls.clone() else { return Ok(None) };
    let is_issued_by_cluster = cert == TrustFolder::new(&config.node.data_dir).paths().server_certificate;
    let files = PublicTlsFiles { cert, key, client_ca: config.public.client_ca.clone() };

    let mut tls = PublicTls::load(files, config.public.tls_reload)?;
    tls.served_file = Some(config.node.data_dir.join(SERVED_CERTIFICATE));
    tls.is_issued_by_cluster = is_issued_by_cluster;
    Ok(Some(tls))
}

/// Checks that the other nodes would accept this node's certificate, because an error at the start is easier to
/// understand than peers that refuse every connection. A certificate that has expired or is not valid yet is only
/// logged: the node can still serve pulls of its blobs. `is_renewed` is whether the cluster renews the certificate.
fn check_own_certificate(material: &TlsMaterial, is_renewed: bool) -> Result<(), CommandError> {
    let refused = |error: String| CommandError::Tls {
        table: "peer",
        reason: format!(
            "the other nodes would refuse peer.cert: {error}; it must be signed by peer.ca, be valid for servers and \
             clients, and have the DNS name {SERVER_NAME}"
        ),
    };
    match verify_as_peer(material, UnixTime::now()) {
        Ok(()) => Ok(()),
        Err(rustls::Error::InvalidCertificate(CertificateError::Expired | CertificateError::ExpiredContext { .. })) => {
            if is_renewed {
                tracing::warn!("peer.cert has expired; this node renews it as soon as a voter answers");
            } else {
                tracing::warn!(
                    "peer.cert has expired, and the other nodes refuse it; replace the file, this node loads the new one"
                );
            }
            Ok(())
        }
        Err(rustls::Error::InvalidCertificate(
            CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. },
        )) => {
            tracing::warn!("peer.cert is not valid yet by the clock of this machine; check the clock");
            Ok(())
        }
        Err(error) => Err(refused(error.to_string())),
    }
}

/// The TLS connections of clients. Handshakes run concurrently with a time limit, and each uses the certificate that is
/// current at its beginning. A failed handshake is only logged.
pub(crate) fn tls_incoming(
    incoming: impl Stream<Item = io::Result<AcceptedConnection<TcpStream>>> + Send,
    current: CurrentTls,
    max_handshakes: usize,
) -> impl Stream<Item = io::Result<AcceptedConnection<TlsStream<TcpStream>>>> + Send {
    // Each handshake has a reference.
    let running = Arc::new(());
    incoming
        .map(move |accepted| {
            let acceptor = TlsAcceptor::from(Arc::clone(&current.borrow()));
            let running = Arc::clone(&running);
            async move {
                let AcceptedConnection { io, peer, .. } = accepted?;
                let is_silent = tokio::time::timeout(CROWDED_TIMEOUT, io.peek(&mut [0])).await.is_err();
                if is_silent && Arc::strong_count(&running) > max_handshakes / 2 {
                    return Ok(None);
                }
                match tokio::time::timeout(HANDSHAKE_TIMEOUT, acceptor.accept(io)).await {
                    Ok(Ok(io)) => {
                        let names = client_names(&io);
                        Ok(Some(AcceptedConnection { io, peer, names }))
                    }
                    Ok(Err(error)) => {
                        tracing::debug!(%error, "TLS handshake with a client failed");
                        Ok(None)
                    }
                    Err(_) => Ok(None),
                }
            }
        })
        .buffer_unordered(max_handshakes)
        .filter_map(|handshake| std::future::ready(handshake.transpose()))
}

/// The DNS names and URIs in the certificate of a client, which the handshake has verified. Empty without one.
fn client_names(connection: &TlsStream<TcpStream>) -> Arc<[String]> {
    let certificate = connection.get_ref().1.peer_certificates().and_then(|chain| chain.first());
    certificate.map_or_else(Arc::default, |certificate| certificate_names(certificate).into())
}

fn certificate_names(certificate: &[u8]) -> Vec<String> {
    let Ok((_, certificate)) = parse_x509_certificate(certificate) else { return Vec::new() };
    let Ok(Some(names)) = certificate.subject_alternative_name() else { return Vec::new() };
    let text = |name: &GeneralName<'_>| match name {
        GeneralName::DNSName(name) | GeneralName::URI(name) => Some((*name).to_owned()),
        _ => None,
    };
    names.value.general_names.iter().filter_map(text).collect()
}

/// The public port, bound but not listening. The kernel refuses connections, so that load balancers send requests to
/// other nodes.
pub(crate) struct PublicSocket {
    socket: TcpSocket,
    address: SocketAddr,
}

impl PublicSocket {
    fn bind(address: SocketAddr) -> Result<Self, CommandError> {
        Ok(Self { socket: bound_socket(address).map_err(|source| Self::failure(address, source))?, address })
    }

    /// Starts to listen.
    ///
    /// # Errors
    /// Fails if another process listens on the port by now.
    pub(crate) fn listen(self) -> Result<TcpListener, CommandError> {
        self.socket.listen(BACKLOG).map_err(|source| Self::failure(self.address, source))
    }

    fn failure(address: SocketAddr, source: io::Error) -> CommandError {
        CommandError::Listen { key: "public.listen", address, source }
    }
}

/// All ports of the node. They are bound before any database is opened, so that the node reports a port in use
/// immediately.
pub(crate) struct Listeners {
    /// Port for peers.
    pub(crate) peer: TcpListener,
    /// Port for clients, which does not listen yet.
    pub(crate) public: PublicSocket,
    /// Port for health and metrics.
    pub(crate) ops: TcpListener,
}

impl Listeners {
    /// Binds all ports.
    ///
    /// # Errors
    /// Fails at the first address that is in use or does not belong to this machine.
    pub(crate) async fn bind(config: &NodeConfig) -> Result<Self, CommandError> {
        let peer = bind("peer.listen", config.peer.listen).await?;
        let public = PublicSocket::bind(config.public.listen)?;
        let ops = bind("ops.listen", config.ops_listen).await?;
        Ok(Self { peer, public, ops })
    }
}

/// A socket that is bound but does not listen. Several may have the same address, unless one listens.
fn bound_socket(address: SocketAddr) -> io::Result<TcpSocket> {
    let address = supported(address);
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(socket)
}

/// `[::]` serves both families of addresses. On a kernel without IPv6, all addresses are those of `0.0.0.0`.
fn supported(address: SocketAddr) -> SocketAddr {
    let lacks_ipv6 =
        || TcpSocket::new_v6().is_err_and(|error| Errno::from_io_error(&error) == Some(Errno::AFNOSUPPORT));
    if address.ip() == Ipv6Addr::UNSPECIFIED && lacks_ipv6() {
        SocketAddr::from((Ipv4Addr::UNSPECIFIED, address.port()))
    } else {
        address
    }
}

/// Whether another program listens on an address.
pub fn is_taken(address: SocketAddr) -> bool {
    bound_socket(address).is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse)
}

/// Listens on an address of the configuration. `key` is the setting with the address.
///
/// # Errors
/// Fails if the address is in use or does not belong to this machine.
pub(crate) async fn bind(key: &'static str, address: SocketAddr) -> Result<TcpListener, CommandError> {
    TcpListener::bind(supported(address)).await.map_err(|source| CommandError::Listen { key, address, source })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::certificate_names;
    use rcgen::{CertificateParams, KeyPair, SanType};

    #[test]
    fn only_dns_names_and_uris_of_a_certificate_name_a_client() {
        let mut params = CertificateParams::new(vec!["ci.example.org".to_owned(), "10.0.0.7".to_owned()]).unwrap();
        params.subject_alt_names.push(SanType::URI("spiffe://example.org/ci".try_into().unwrap()));
        params.subject_alt_names.push(SanType::Rfc822Name("ci@example.org".try_into().unwrap()));
        let certificate = params.self_signed(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()).unwrap();
        assert_eq!(certificate_names(certificate.der()), ["ci.example.org", "spiffe://example.org/ci"]);
        assert!(certificate_names(b"no certificate").is_empty());
    }
}
