//! Errors of this crate, except those of parsers.

use crate::certified_node::InvalidNodeUri;
use crate::fingerprint::KeyFingerprint;
use std::io;
use std::path::PathBuf;
use thiserror::Error;

/// Why a key, a certificate or a file cannot be created or used.
#[derive(Debug, Error)]
pub enum TrustError {
    /// No key pair can be generated.
    #[error("cannot generate a key pair: {0}")]
    Generate(#[source] rcgen::Error),
    /// The certificate cannot be signed.
    #[error("cannot sign a certificate: {0}")]
    Sign(#[source] rcgen::Error),
    /// The private key is damaged, encrypted or in another format.
    #[error("invalid private key: {0}; expected an unencrypted PKCS #8 key in PEM format")]
    PrivateKey(#[source] rcgen::Error),
    /// The public key is not the DER of SubjectPublicKeyInfo.
    #[error("invalid public key: {0}")]
    PublicKey(#[source] rcgen::Error),
    /// The key is of a kind that nodes do not use.
    #[error("unsupported kind of key; nodes use ECDSA P-256")]
    KeyKind,
    /// The text has no certificate in PEM format.
    #[error("invalid PEM certificate: {0}")]
    Pem(#[source] portolan_pem::PemError),
    /// The bytes are no X.509 certificate.
    #[error("invalid X.509 certificate")]
    Certificate,
    /// The certificate names a node in an unknown form, or the names for a new certificate are invalid.
    #[error(transparent)]
    NodeUri(#[from] InvalidNodeUri),
    /// The certificate names more than one node.
    #[error("the certificate names several nodes; expected one URI that begins with portolan://")]
    SeveralNodes,
    /// The text cannot name a host in a certificate.
    #[error("invalid host {0:?} in a certificate; expected a host name or an IP address")]
    Host(String),
    /// The certificate would be valid for no host.
    #[error("no host for the certificate; expected host names or IP addresses")]
    NoHost,
    /// The certificate cannot sign others.
    #[error("the certificate does not belong to a CA; expected one with the basic constraint CA:TRUE")]
    NoAuthority,
    /// A CA may not certify the name that all nodes share.
    #[error(
        "the name constraints of the CA exclude the certificates of nodes; issue it again, and permit the DNS name {}",
        crate::PEER_NAME
    )]
    NameConstraints,
    /// A CA may not certify these names and addresses, at which a node serves clients.
    #[error(
        "name constraints exclude {}, so clients would refuse the certificate of the node; use a CA that permits \
         these names, or serve clients with a certificate of your own",
        .0.join(", ")
    )]
    ExcludedHosts(Vec<String>),
    /// Nodes would refuse the certificates of a CA for another reason.
    #[error(
        "nodes cannot verify the certificates of this CA ({reason}); use one of version 3 with an ECDSA or RSA key"
    )]
    Unverifiable {
        /// The result of the verification.
        reason: String,
    },
    /// A chain has more CAs than one of them permits.
    #[error("the path length of {subject:?} does not permit this CA below it; let a CA further up issue it")]
    PathTooLong {
        /// The CA with the limit.
        subject: String,
    },
    /// Clients would refuse a certificate in the chain of a CA.
    #[error("the certificate of {subject:?} has expired or is not valid yet; `openssl x509 -dates` shows its dates")]
    OutOfDate {
        /// Its subject.
        subject: String,
    },
    /// Others could guess the secret for new nodes.
    #[error("the secret is too short or too regular; create one with `portolan cluster secret`")]
    WeakSecret,
    /// The certificate belongs to another key.
    #[error("no certificate for the key with the fingerprint {key}")]
    KeyMismatch {
        /// Fingerprint of the key.
        key: KeyFingerprint,
    },
    /// There is no key to which a certificate could belong.
    #[error("{} does not exist; save the key before its certificate", path.display())]
    NoKey {
        /// The file of the key.
        path: PathBuf,
    },
    /// The content of a file cannot be used.
    #[error("cannot use {}: {source}", path.display())]
    Content {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: Box<TrustError>,
    },
    /// A file cannot be read, written or removed.
    #[error("cannot {action} {}: {source}", path.display())]
    File {
        /// What failed, as a verb.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
}
