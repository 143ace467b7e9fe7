//! Connections of a node that joins. It recognizes a member by the key of the cluster's CA, and a member checks that
//! the new node can be reached at its address.

use super::connect::describe_error;
use super::material::{TlsError, certificates, private_key, server_name};
use super::signatures::verify_signatures;
use super::verify::{date, public_key};
use crate::io::{Connector, IoStream};
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use portolan_tls::tls_provider;
use portolan_trust::{CertifiedNode, KeyFingerprint, NodeKey, is_uncertified};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::{CertificateError, ClientConfig, Error, InvalidMessage, RootCertStore, ServerConfig};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

/// Limit of concurrent handshakes with members that check the address of a new node.
const MAX_PROBES: usize = 16;
/// Time limit of such a handshake.
const PROBE_LIMIT: Duration = Duration::from_secs(5);
/// The reason not to ask a node for admission that has no cluster itself.
const WAITING: &str = "this node waits for a cluster too";
/// Pause after an accept error, such as "too many open files".
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Returns the connector of a node that joins with `key`. It accepts a server only if the certificate chain leads to
/// the CA whose key is `pinned`, as the join token says. Before that it sends nothing, not even its own certificate.
///
/// # Errors
/// The key cannot be used for TLS.
pub fn joining_connector(key: &NodeKey, pinned: KeyFingerprint) -> Result<Arc<dyn Connector>, TlsError> {
    let (chain, key) = self_signed(key)?;
    let mut config = ClientConfig::builder_with_provider(Arc::new(tls_provider()))
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(ExpectedKey::Authority(pinned)))
        .with_client_auth_cert(chain, key)?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(Arc::new(JoiningConnector(tokio_rustls::TlsConnector::from(Arc::new(config)))))
}

/// A node that has answered [`probe`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProbedNode {
    /// Fingerprint of its key. The node has proved that it has the key.
    pub key: KeyFingerprint,
    /// Whether it waits until a cluster admits it: no CA has certified its key.
    pub is_waiting: bool,
}

/// Completes a TLS handshake with the node at an address. A member checks with it that a new node can be reached at the
/// address that it gives, and a new node checks whether others know a cluster.
///
/// # Errors
/// The address cannot be reached within `limit`, or does not answer with TLS.
pub async fn probe(address: &str, limit: Duration) -> io::Result<ProbedNode> {
    let config = ClientConfig::builder_with_provider(Arc::new(tls_provider()))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(ExpectedKey::Any))
        .with_no_client_auth();
    let tls = tokio_rustls::TlsConnector::from(Arc::new(config));
    let handshake = async { tls.connect(server_name(), TcpStream::connect(address).await?).await };
    let late = || io::Error::new(io::ErrorKind::TimedOut, format!("no TLS handshake within {limit:?}"));
    let stream = timeout(limit, handshake).await.map_err(|_| late())?.map_err(describe_join_error)?;
    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
    let certificate = chain.first().ok_or_else(|| io::Error::other("the node has no certificate"))?;
    let key = public_key(certificate).map(|key| KeyFingerprint::of(&key)).map_err(io::Error::other)?;
    Ok(ProbedNode { key, is_waiting: chain.len() == 1 && is_uncertified(certificate) })
}

/// Answers [`probe`] on the peer port of a node that joins with `key`, until the returned future is dropped.
///
/// # Errors
/// The key cannot be used for TLS.
pub fn answer_probes(listener: TcpListener, key: &NodeKey) -> Result<BoxFuture<'static, Infallible>, TlsError> {
    let (chain, key) = self_signed(key)?;
    let config = ServerConfig::builder_with_provider(Arc::new(tls_provider()))
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_no_client_auth()
        .with_single_cert(chain, key)?;
    let tls = tokio_rustls::TlsAcceptor::from(Arc::new(config));
    Ok(Box::pin(async move {
        let mut handshakes = FuturesUnordered::new();
        loop {
            tokio::select! {
                // The connection has served its purpose, whatever the result.
                Some(_) = handshakes.next(), if !handshakes.is_empty() => {}
                accepted = listener.accept(), if handshakes.len() < MAX_PROBES => match accepted {
                    Ok((stream, _)) => handshakes.push(timeout(PROBE_LIMIT, tls.accept(stream))),
                    Err(error) => {
                        tracing::warn!(%error, "cannot accept connections on the peer port");
                        sleep(ACCEPT_PAUSE).await;
                    }
                },
            }
        }
    }))
}

/// Returns a certificate and the key for the connections of a node that has no certificate of the CA yet.
fn self_signed(key: &NodeKey) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), TlsError> {
    Ok((certificates("certificate", key.self_signed().as_bytes())?, private_key(key.to_pem().as_bytes())?))
}

struct JoiningConnector(tokio_rustls::TlsConnector);

impl Connector for JoiningConnector {
    /// A node that joins does not know which member has which id, so it never expects a certain one.
    fn connect(
        &self,
        address: String,
        _expected: Option<CertifiedNode>,
    ) -> BoxFuture<'static, io::Result<Box<dyn IoStream>>> {
        let tls = self.0.clone();
        Box::pin(async move {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            let stream = tls.connect(server_name(), stream).await.map_err(describe_join_error)?;
            Ok(Box::new(stream) as Box<dyn IoStream>)
        })
    }
}

/// Describes a failed handshake with a member for the operator of the new node.
fn describe_join_error(error: io::Error) -> io::Error {
    let message = match error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) {
        Some(Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {
            "this node does not belong to the cluster that the join token names, or the cluster has another secret; \
             nothing was sent. Check the address, and the token or secret"
                .to_owned()
        }
        Some(Error::General(reason)) if reason == WAITING => reason.clone(),
        // The answer of an HTTP server.
        Some(Error::InvalidMessage(InvalidMessage::InvalidContentType)) => {
            "there is no peer port of Portolan at this address; it is 7000 by default".to_owned()
        }
        // Members renew their certificates.
        Some(Error::InvalidCertificate(CertificateError::ExpiredContext { not_after, .. })) => {
            format!("its peer certificate expired on {}; check the clock of this machine", date(*not_after))
        }
        _ => return describe_error(error),
    };
    io::Error::new(error.kind(), message)
}

/// The key that a server must have. It verifies servers for a node that has no CA certificates, and for probes.
#[derive(Debug)]
enum ExpectedKey {
    /// A key with a certificate of the CA that has this key.
    Authority(KeyFingerprint),
    /// Any key, because the caller judges it after the handshake.
    Any,
}

impl ServerCertVerifier for ExpectedKey {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Self::Authority(pinned) = self else { return Ok(ServerCertVerified::assertion()) };
        let is_pinned = |certificate: &&CertificateDer<'_>| {
            public_key(certificate).is_ok_and(|key| KeyFingerprint::of(&key) == *pinned)
        };
        if intermediates.is_empty() && is_uncertified(end_entity) {
            return Err(Error::General(WAITING.to_owned()));
        }
        let authority = intermediates.iter().find(is_pinned).ok_or(CertificateError::UnknownIssuer)?;
        let mut roots = RootCertStore::empty();
        roots.add(authority.clone())?;
        WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::new(tls_provider()))
            .build()
            .map_err(|error| Error::General(error.to_string()))?
            .verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now)
    }

    verify_signatures!();
}
