//! Connections to members of the cluster.

use super::material::{RenewableTls, TlsError, TlsMaterial, server_name};
use super::verify::{PeerServerVerifier, STILL_JOINING, VerifierSettings, date, named_node};
use crate::certificate::CommittedKeys;
use crate::io::{Connector, IoStream};
use futures::future::BoxFuture;
use portolan_tls::tls_provider;
use portolan_trust::CertifiedNode;
use rustls::{CertificateError, ClientConfig};
use rustls_pki_types::CertificateDer;
use std::io;
use std::sync::Arc;
use tokio::net::TcpStream;

/// Connects over TCP and mutual TLS.
#[derive(Clone)]
pub struct PeerTlsConnector {
    tls: RenewableTls<tokio_rustls::TlsConnector>,
    settings: Arc<VerifierSettings>,
}

impl PeerTlsConnector {
    /// Creates a connector with this node's certificate.
    ///
    /// # Errors
    /// The certificates or the key are invalid.
    pub fn new(material: &TlsMaterial) -> Result<Self, TlsError> {
        let settings = VerifierSettings::new();
        Ok(Self { tls: RenewableTls::new(Self::config(material, &settings)?), settings })
    }

    /// Uses renewed certificates for new connections. Open connections are kept.
    ///
    /// # Errors
    /// The certificates or the key are invalid. The previous ones remain in use.
    pub fn renew(&self, material: &TlsMaterial) -> Result<(), TlsError> {
        self.tls.set(Self::config(material, &self.settings)?);
        Ok(())
    }

    /// Accepts expired certificates of nodes whose key is committed, also in the clones of this connector. Only the
    /// first call has an effect.
    pub fn set_committed_keys(&self, keys: Arc<dyn CommittedKeys>) {
        self.settings.set_committed_keys(keys);
    }

    fn config(
        material: &TlsMaterial,
        settings: &Arc<VerifierSettings>,
    ) -> Result<tokio_rustls::TlsConnector, TlsError> {
        let parsed = material.parse()?;
        let mut config = ClientConfig::builder_with_provider(Arc::new(tls_provider()))
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(PeerServerVerifier::new(parsed.roots, Arc::clone(settings))?)
            .with_client_auth_cert(parsed.chain, parsed.key)?;
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(tokio_rustls::TlsConnector::from(Arc::new(config)))
    }
}

impl Connector for PeerTlsConnector {
    fn connect(
        &self,
        address: String,
        expected: Option<CertifiedNode>,
    ) -> BoxFuture<'static, io::Result<Box<dyn IoStream>>> {
        let (tls, settings) = (self.tls.get(), Arc::clone(&self.settings));
        Box::pin(async move {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            let stream = tls.connect(server_name(), stream).await.map_err(describe_error)?;
            if let Some(expected) = expected {
                check_node(stream.get_ref().1.peer_certificates(), &expected, &settings)?;
            }
            Ok(Box::new(stream) as Box<dyn IoStream>)
        })
    }
}

/// Checks that a certificate names the expected node and has its key, or names none.
fn check_node(
    chain: Option<&[CertificateDer<'_>]>,
    expected: &CertifiedNode,
    settings: &VerifierSettings,
) -> io::Result<()> {
    let Some(certificate) = chain.and_then(<[_]>::first) else { return Ok(()) };
    let invalid = |message: String| io::Error::new(io::ErrorKind::InvalidData, message);
    let found =
        named_node(certificate).map_err(|error| invalid(format!("its peer certificate is invalid: {error}")))?;
    let Some(found) = found else { return Ok(()) };
    if found == *expected {
        return settings.check_key(certificate, &found);
    }
    Err(invalid(format!(
        "its peer certificate belongs to node {} of cluster {}, not to node {} of cluster {}; check the address of the \
         node and the peer certificate at that address",
        found.node, found.cluster_id, expected.node, expected.cluster_id
    )))
}

/// Describes a failed handshake for operators. rustls gives dates in seconds since 1970, and does not say that the
/// certificate is that of the peer.
pub(super) fn describe_error(error: io::Error) -> io::Error {
    let message = match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
        Some(rustls::Error::InvalidCertificate(certificate)) => match certificate {
            CertificateError::ExpiredContext { not_after, .. } => {
                format!("its peer certificate expired on {}", date(*not_after))
            }
            CertificateError::NotValidYetContext { not_before, .. } => {
                format!("its peer certificate is not valid before {}; check the clocks", date(*not_before))
            }
            CertificateError::UnknownIssuer => {
                "its peer certificate is not signed by this node's peer.ca; use the same CA on all nodes".to_owned()
            }
            // The members call a new node as soon as they have admitted it. That is no fault of TLS.
            refusal if *refusal == STILL_JOINING => {
                return io::Error::new(
                    io::ErrorKind::ConnectionRefused,
                    "the node is joining, and has not started yet",
                );
            }
            _ => return error,
        },
        _ => return error,
    };
    io::Error::new(error.kind(), message)
}
