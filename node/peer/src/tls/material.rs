//! Certificates and keys for both ends of a connection.

use parking_lot::RwLock;
use rustls::RootCertStore;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use std::sync::Arc;
use thiserror::Error;

/// Name in the certificate of each node. Callers expect it at any address.
pub const SERVER_NAME: &str = portolan_trust::PEER_NAME;

/// PEM texts: the cluster's CA, and this node's certificate chain and key.
#[derive(Clone)]
pub struct TlsMaterial {
    /// The CA that signs the certificates of the nodes.
    pub ca: Vec<u8>,
    /// This node's certificate chain.
    pub cert: Vec<u8>,
    /// Its private key.
    pub key: Vec<u8>,
}

/// Why TLS could not be set up.
#[derive(Debug, Error)]
pub enum TlsError {
    /// A PEM text is invalid, or lacks the expected content.
    #[error("the {what} is not valid PEM")]
    Pem {
        /// The invalid text.
        what: &'static str,
        /// The cause.
        source: portolan_pem::PemError,
    },
    /// rustls rejects the certificates or the key.
    #[error("invalid certificate or key")]
    Rustls(#[from] rustls::Error),
    /// The CA cannot verify client certificates.
    #[error("the CA certificates cannot be used to verify peers")]
    Verifier(#[from] rustls::server::VerifierBuilderError),
}

pub(super) struct ParsedTlsMaterial {
    pub(super) roots: Arc<RootCertStore>,
    pub(super) chain: Vec<CertificateDer<'static>>,
    pub(super) key: PrivateKeyDer<'static>,
}

impl TlsMaterial {
    pub(super) fn parse(&self) -> Result<ParsedTlsMaterial, TlsError> {
        let mut roots = RootCertStore::empty();
        for certificate in certificates("CA", &self.ca)? {
            roots.add(certificate)?;
        }
        let chain = certificates("certificate", &self.cert)?;
        let key = private_key(&self.key)?;
        Ok(ParsedTlsMaterial { roots: Arc::new(roots), chain, key })
    }
}

pub(super) fn certificates(what: &'static str, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    portolan_pem::certificates(pem).map_err(|source| TlsError::Pem { what, source })
}

pub(super) fn private_key(pem: &[u8]) -> Result<PrivateKeyDer<'static>, TlsError> {
    portolan_pem::private_key(pem).map_err(|source| TlsError::Pem { what: "key", source })
}

pub(super) fn server_name() -> ServerName<'static> {
    ServerName::try_from(SERVER_NAME).expect("the constant is a DNS name")
}

/// Configuration of the next handshake. Clones share it, so that a renewed certificate reaches all of them.
pub(super) struct RenewableTls<T>(Arc<RwLock<T>>);

impl<T> Clone for RenewableTls<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T: Clone> RenewableTls<T> {
    pub(super) fn new(value: T) -> Self {
        Self(Arc::new(RwLock::new(value)))
    }

    pub(super) fn get(&self) -> T {
        self.0.read().clone()
    }

    pub(super) fn set(&self, value: T) {
        *self.0.write() = value;
    }
}
