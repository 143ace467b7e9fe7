//! Connections that peers open to this node.

use super::material::{RenewableTls, TlsError, TlsMaterial};
use super::newcomers::{ADMISSION_LIMIT, NewcomerConnections, TOKEN_LIMIT, expire};
use super::verify::{PeerClientVerifier, VerifierSettings};
use crate::certificate::{CommittedKeys, ConnectedPeer, MAX_NEWCOMERS};
use crate::config::PeerConfig;
use crate::io::PeerConnection;
use crate::rejection_log::Throttle;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::{BoxStream, FuturesUnordered, unfold};
use parking_lot::Mutex;
use portolan_tls::tls_provider;
use rustls::ServerConfig;
use rustls::server::danger::ClientCertVerifier;
use rustls_pki_types::CertificateDer;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

/// Pause after an accept error, such as "too many open files".
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Time in which a caller has to begin its handshake while half of the permitted handshakes are running. Silent
/// connections would otherwise keep members in the listen queue.
const CROWDED_TIMEOUT: Duration = Duration::from_millis(100);
/// Interval at which refused connections are logged.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// Number of bytes that a newcomer may send over a connection: more than its only request has. The limits of HTTP/2 are
/// those for members, with which strangers could fill the memory.
const NEWCOMER_BYTES: u64 = 128 << 10;

/// Accepts TLS connections with a certificate that the cluster's CA signed, and on request those of nodes that join.
#[derive(Clone)]
pub struct PeerTlsAcceptor {
    tls: RenewableTls<ServerTls>,
    settings: Arc<VerifierSettings>,
    connections: Arc<AcceptedConnections>,
}

/// Open connections with the certificates of their callers. A connection may stay open for months, so a stolen key of a
/// former CA would otherwise remain useful after its replacement.
#[derive(Default)]
struct AcceptedConnections(Mutex<Vec<CertifiedConnection>>);

struct CertifiedConnection {
    chain: Vec<CertificateDer<'static>>,
    address: IpAddr,
    /// Cancelled at the end of the connection, or to end it.
    end: CancellationToken,
}

impl AcceptedConnections {
    /// Returns a token that ends the connection. The guard has to be dropped with the connection.
    fn add(&self, chain: &[CertificateDer<'static>], address: IpAddr) -> (CancellationToken, DropGuard) {
        let end = CancellationToken::new();
        let mut open = self.0.lock();
        open.retain(|connection| !connection.end.is_cancelled());
        open.push(CertifiedConnection { chain: chain.to_vec(), address, end: end.clone() });
        (end.clone(), end.drop_guard())
    }

    /// Ends the connections whose certificate is not that of a member any more.
    fn check(&self, verifier: &PeerClientVerifier) {
        for CertifiedConnection { chain, address, end } in &*self.0.lock() {
            let is_member = matches!(verifier.identify(chain, *address), Ok(ConnectedPeer::Member(_)));
            if !is_member && !end.is_cancelled() {
                tracing::warn!(remote = %address, "closed a peer connection: its certificate is not valid any more");
                end.cancel();
            }
        }
    }

    /// Ends the connections of nodes that were removed from the cluster.
    fn close_removed(&self, settings: &VerifierSettings) {
        let open = self.0.lock();
        for connection in open.iter().filter(|connection| settings.is_removed(&connection.chain)) {
            connection.end.cancel();
        }
    }
}

/// Configuration of a handshake, with the verifier that also identifies the caller afterwards.
#[derive(Clone)]
struct ServerTls {
    acceptor: tokio_rustls::TlsAcceptor,
    verifier: Arc<PeerClientVerifier>,
}

impl PeerTlsAcceptor {
    /// Creates an acceptor with this node's certificate.
    ///
    /// # Errors
    /// The certificates or the key are invalid.
    pub fn new(material: &TlsMaterial) -> Result<Self, TlsError> {
        let settings = VerifierSettings::new();
        let tls = RenewableTls::new(Self::config(material, &settings)?);
        Ok(Self { tls, settings, connections: Arc::default() })
    }

    /// Uses renewed certificates for new connections. After [`Self::accept_newcomers`], open connections are closed if
    /// the new CA certificates do not accept the caller any more.
    ///
    /// # Errors
    /// The certificates or the key are invalid. The previous ones remain in use.
    pub fn renew(&self, material: &TlsMaterial) -> Result<(), TlsError> {
        let tls = Self::config(material, &self.settings)?;
        let verifier = Arc::clone(&tls.verifier);
        self.tls.set(tls);
        self.connections.check(&verifier);
        Ok(())
    }

    /// Accepts expired certificates of nodes whose key is committed, also in the clones of this acceptor. Only the
    /// first call has an effect.
    pub fn set_committed_keys(&self, keys: Arc<dyn CommittedKeys>) {
        self.settings.set_committed_keys(keys);
    }

    /// Also accepts nodes without a certificate of the cluster's CA from now on, in the clones of this acceptor too.
    /// They can only ask to join, over a few connections with a time limit. This cannot be switched off again.
    pub fn accept_newcomers(&self) {
        self.settings.accept_newcomers();
    }

    /// Accepts members only with certificates that name them from now on, in the clones of this acceptor too, and
    /// closes other connections. A certificate without a name is valid for any node, and a cluster with its own CA
    /// needs none.
    pub fn require_names(&self) {
        if self.settings.require_names() {
            self.connections.check(&self.tls.get().verifier);
        }
    }

    fn config(material: &TlsMaterial, settings: &Arc<VerifierSettings>) -> Result<ServerTls, TlsError> {
        let parsed = material.parse()?;
        let verifier = PeerClientVerifier::new(parsed.roots, Arc::clone(settings))?;
        let mut config = ServerConfig::builder_with_provider(Arc::new(tls_provider()))
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_client_cert_verifier(Arc::clone(&verifier) as Arc<dyn ClientCertVerifier>)
            .with_single_cert(parsed.chain, parsed.key)?;
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(ServerTls { acceptor: tokio_rustls::TlsAcceptor::from(Arc::new(config)), verifier })
    }
}

/// Accepts connections. It has no tasks of its own: the handshakes advance while the stream is polled.
struct TlsListener {
    listener: TcpListener,
    acceptor: PeerTlsAcceptor,
    handshakes: FuturesUnordered<BoxFuture<'static, (SocketAddr, io::Result<PeerConnection>)>>,
    connections: Arc<Semaphore>,
    newcomers: Arc<NewcomerConnections>,
    max_handshakes: usize,
    deadline: Duration,
    log: Throttle<&'static str>,
}

/// Returns the accepted connections. Handshakes run concurrently, each with a timeout and all within a limit. A peer
/// without a certificate of the cluster's CA appears in this stream only if the acceptor accepts newcomers.
pub fn accept_stream(
    listener: TcpListener,
    acceptor: PeerTlsAcceptor,
    config: &PeerConfig,
) -> BoxStream<'static, io::Result<PeerConnection>> {
    let accepting = TlsListener {
        listener,
        acceptor,
        handshakes: FuturesUnordered::new(),
        connections: Arc::new(Semaphore::new(config.max_connections)),
        newcomers: Arc::default(),
        max_handshakes: config.max_handshakes.max(1),
        deadline: Duration::from_millis(config.handshake_timeout_ms),
        log: Throttle::new(LOG_INTERVAL),
    };
    unfold(accepting, |mut accepting| async move {
        let io = accepting.next().await;
        Some((Ok(io), accepting))
    })
    .boxed()
}

impl TlsListener {
    async fn next(&mut self) -> PeerConnection {
        loop {
            tokio::select! {
                Some((remote, done)) = self.handshakes.next(), if !self.handshakes.is_empty() => match done {
                    Ok(io) => return io,
                    Err(error) => {
                        if self.log.allow("handshake") {
                            tracing::warn!(%remote, %error, "a TLS handshake of an incoming peer connection failed");
                        }
                    }
                },
                accepted = self.listener.accept(), if self.handshakes.len() < self.max_handshakes => match accepted {
                    Ok((stream, remote)) => self.begin(stream, remote),
                    Err(error) => {
                        if self.log.allow("accept") {
                            tracing::error!(%error, "cannot accept connections on the peer port");
                        }
                        sleep(ACCEPT_PAUSE).await;
                    }
                },
            }
        }
    }

    fn begin(&self, stream: TcpStream, remote: SocketAddr) {
        let Ok(permit) = Arc::clone(&self.connections).try_acquire_owned() else {
            if self.log.allow("full") {
                tracing::warn!(%remote, "refused a peer connection: the limit peer.max_connections is reached");
                self.acceptor.connections.close_removed(&self.acceptor.settings);
            }
            return;
        };
        let (acceptor, deadline) = (self.acceptor.clone(), self.deadline);
        let newcomers = Arc::clone(&self.newcomers);
        let is_crowded = self.handshakes.len() > self.max_handshakes / 2;
        self.handshakes.push(Box::pin(async move {
            if is_crowded && timeout(CROWDED_TIMEOUT, stream.peek(&mut [0])).await.is_err() {
                return (remote, Err(io::ErrorKind::TimedOut.into()));
            }
            let result = match timeout(deadline, handshake(acceptor, stream, remote, permit, newcomers)).await {
                Ok(result) => result,
                Err(_) => Err(io::ErrorKind::TimedOut.into()),
            };
            (remote, result)
        }));
    }
}

async fn handshake(
    acceptor: PeerTlsAcceptor,
    stream: TcpStream,
    remote: SocketAddr,
    permit: OwnedSemaphorePermit,
    newcomers: Arc<NewcomerConnections>,
) -> io::Result<PeerConnection> {
    stream.set_nodelay(true)?;
    let stream = acceptor.tls.get().acceptor.accept(stream).await?;
    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
    let (end, guard) = acceptor.connections.add(chain, remote.ip());
    // With the current verifier, because the CA certificates may have changed since the beginning of the handshake.
    let peer = acceptor.tls.get().verifier.identify(chain, remote.ip())?;
    // A removed node can still connect, and so learns that it was removed. But it must not keep out members.
    let is_member = matches!(peer, ConnectedPeer::Member(_)) && !acceptor.settings.is_removed(chain);
    let remote = remote.to_string();
    if is_member {
        return Ok(PeerConnection::new(stream, remote).with_peer(peer).cut_by(end).with_guard((permit, guard)));
    }
    let has_token = match &peer {
        ConnectedPeer::Newcomer(newcomer) => newcomer.has_token.clone(),
        ConnectedPeer::Member(_) => CancellationToken::new(),
    };
    let Some((end, guard)) = newcomers.add(&has_token) else {
        return Err(io::Error::other(format!("{MAX_NEWCOMERS} nodes are joining already; try again later")));
    };
    let (received, sent) = tokio::io::split(stream);
    let stream = tokio::io::join(received.take(NEWCOMER_BYTES), sent);
    let connection = PeerConnection::new(stream, remote).with_peer(peer).with_guard((permit, guard));
    Ok(connection.cut_by(end).cut_when(expire(has_token, TOKEN_LIMIT, ADMISSION_LIMIT)))
}
