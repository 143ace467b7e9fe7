//! The CA certificates that a client trusts.

use crate::verifier::{KnownServer, ServerVerifier};
use portolan_pem::PemError;
use portolan_tls::tls_provider;
use rustls::client::WantsClientCert;
use rustls::{ClientConfig, ConfigBuilder, RootCertStore};
use rustls_pki_types::{CertificateDer, ServerName, TrustAnchor};
use std::env;
use std::fmt::{self, Display, Formatter};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use thiserror::Error;

/// Variables that name the system's certificates, for this and for other programs.
const VARIABLES: [&str; 2] = ["SSL_CERT_FILE", "SSL_CERT_DIR"];

/// The CA certificates of Debian and others, as one file. Their folder also has certificates of servers, which must not
/// be trusted.
const BUNDLE: &str = "/etc/ssl/certs/ca-certificates.crt";

/// Trusted CA certificates. `Display` says where they come from.
#[derive(Clone, Debug)]
pub struct TrustStore {
    roots: RootCertStore,
    /// The same ones, as a server would present them.
    certificates: Vec<CertificateDer<'static>>,
    origin: String,
    known: KnownServer,
}

/// The reason why there are no trusted CA certificates.
#[derive(Debug, Error)]
pub enum TrustStoreError {
    /// The file cannot be read, or is not valid PEM.
    #[error("cannot read the CA certificates {}: {source}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The text is not valid PEM.
    #[error("cannot read the CA certificates in {origin}: {source}")]
    Text {
        /// Description of the text.
        origin: String,
        /// The cause.
        source: PemError,
    },
    /// The file or text has no valid certificate.
    #[error("{origin} contains no valid PEM certificate")]
    Empty {
        /// The file, or a description of the text.
        origin: String,
    },
    /// The system has no CA certificates, or they cannot be read.
    #[error("found no CA certificates in the {origin}{}", cause_suffix(source.as_ref()))]
    System {
        /// Description of the place.
        origin: String,
        /// The first problem, if there was one.
        source: Option<rustls_native_certs::Error>,
    },
}

impl TrustStore {
    /// Trusts nothing. For a client of `http://` URLs, which needs no certificates.
    #[must_use]
    pub fn empty() -> Self {
        Self {
            roots: RootCertStore::empty(),
            certificates: Vec::new(),
            origin: "no CA certificates".to_owned(),
            known: KnownServer::default(),
        }
    }

    /// Reads a PEM file. Certificates of an unsupported kind are ignored.
    ///
    /// # Errors
    /// The file cannot be read, or has no valid certificate.
    pub fn from_file(path: &Path) -> Result<Self, TrustStoreError> {
        let failed = |source| TrustStoreError::File { path: path.to_owned(), source };
        let pem = std::fs::read(path).map_err(failed)?;
        Self::of(certificates(&pem).map_err(io::Error::other).map_err(failed)?, path.display().to_string())
    }

    /// Reads a PEM text. `origin` describes it in messages. Certificates of an unsupported kind are ignored.
    ///
    /// # Errors
    /// The text is malformed, or has no valid certificate.
    pub fn from_pem(pem: &[u8], origin: &str) -> Result<Self, TrustStoreError> {
        let failed = |source| TrustStoreError::Text { origin: origin.to_owned(), source };
        Self::of(certificates(pem).map_err(failed)?, origin.to_owned())
    }

    fn of(certificates: Vec<CertificateDer<'static>>, origin: String) -> Result<Self, TrustStoreError> {
        let roots = parsable(&certificates);
        if roots.is_empty() {
            Err(TrustStoreError::Empty { origin })
        } else {
            Ok(Self { roots, certificates, origin, ..Self::empty() })
        }
    }

    /// Reads the certificates of the system. `SSL_CERT_FILE` replaces them, and `SSL_CERT_DIR` adds a folder.
    ///
    /// # Errors
    /// There is no valid certificate.
    pub fn from_system() -> Result<Self, TrustStoreError> {
        let origin = system_origin(|name| env::var_os(name).map(|path| path.to_string_lossy().into_owned()));
        let bundle = || Some(PathBuf::from(BUNDLE)).filter(|path| path.exists());
        let file = env::var_os("SSL_CERT_FILE").map(PathBuf::from).or_else(bundle);
        let found = match file {
            Some(file) => {
                let folder = env::var_os("SSL_CERT_DIR").map(PathBuf::from);
                // If the file is damaged, the library reads its other certificates, or reports the cause.
                let own = Self::from_file(&file).ok();
                let mut found =
                    rustls_native_certs::load_certs_from_paths(own.is_none().then_some(&file), folder.as_deref());
                found.certs.extend(own.into_iter().flat_map(|own| own.certificates));
                found
            }
            None => rustls_native_certs::load_native_certs(),
        };
        let roots = parsable(&found.certs);
        if roots.is_empty() {
            return Err(TrustStoreError::System { origin, source: found.errors.into_iter().next() });
        }
        // The problems of single files do not matter while other certificates remain.
        Ok(Self { roots, certificates: found.certs, origin, ..Self::empty() })
    }

    /// Adds the certificates of the system, if it has any.
    #[must_use]
    pub fn and_system(mut self) -> Self {
        if let Ok(system) = Self::from_system() {
            self.roots.roots.extend(system.roots.roots);
            self.certificates.extend(system.certificates);
            self.origin = format!("{} and the {}", self.origin, system.origin);
        }
        self
    }

    /// Also accepts trusted certificates for this host name, at any address. The nodes behind a load balancer often
    /// have a certificate for its name only. Ignores an invalid name.
    #[must_use]
    pub fn also_for_name(mut self, name: &str) -> Self {
        self.known.names.extend(ServerName::try_from(name.to_owned()).ok());
        self
    }

    /// Also accepts exactly the certificate that a server loads from this file, whatever its issuer, names and dates.
    #[must_use]
    pub fn and_server_certificate(mut self, file: &Path) -> Self {
        self.known.certificate_files.push(file.to_owned());
        self
    }

    /// Begins the TLS settings of a client that trusts these certificates.
    ///
    /// # Errors
    /// None with the provider of this build.
    pub fn into_tls(self) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, rustls::Error> {
        let provider = tls_provider();
        let verifier = ServerVerifier {
            roots: self.roots,
            certificates: self.certificates,
            algorithms: provider.signature_verification_algorithms,
            known: self.known,
        };
        let builder = ClientConfig::builder_with_provider(Arc::new(provider)).with_safe_default_protocol_versions()?;
        Ok(builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier)))
    }

    /// The certificates, for a client of another library.
    #[must_use]
    pub fn into_anchors(self) -> Vec<TrustAnchor<'static>> {
        self.roots.roots
    }
}

impl Display for TrustStore {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(&self.origin)
    }
}

/// The certificates in a PEM text.
fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, PemError> {
    match portolan_pem::certificates(pem) {
        Err(PemError::NoCertificate) => Ok(Vec::new()),
        found => found,
    }
}

fn parsable(certificates: &[CertificateDer<'static>]) -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates.iter().cloned());
    roots
}

fn cause_suffix(error: Option<&rustls_native_certs::Error>) -> String {
    error.map_or_else(String::new, |error| format!(": {error}"))
}

fn system_origin(variable: impl Fn(&str) -> Option<String>) -> String {
    let set = VARIABLES.into_iter().filter_map(|name| Some(format!("{name}={}", variable(name)?)));
    let set: Vec<_> = set.collect();
    if set.is_empty() { "system store".to_owned() } else { format!("system store ({})", set.join(", ")) }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{TrustStore, TrustStoreError, system_origin};

    #[test]
    fn a_ca_file_needs_at_least_one_valid_certificate() {
        let folder = tempfile::tempdir().unwrap();
        let good = rcgen::generate_simple_self_signed(["registry".to_owned()]).unwrap().cert.pem();
        let unparsable = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        let read = |text: &str| {
            let path = folder.path().join("ca.pem");
            std::fs::write(&path, text).unwrap();
            TrustStore::from_file(&path)
        };
        assert_eq!(read(&good).unwrap().into_anchors().len(), 1);
        assert_eq!(read(&format!("\u{feff}{}", good.replace('\n', "\r\n"))).unwrap().into_anchors().len(), 1);
        assert_eq!(read(&format!("{unparsable}{good}{good}")).unwrap().into_anchors().len(), 2);
        for text in ["", "no certificate", unparsable] {
            assert!(matches!(read(text), Err(TrustStoreError::Empty { .. })), "{text:?}");
        }
        for text in ["-----BEGIN CERTIFICATE-----\n%\n-----END CERTIFICATE-----\n", "-----BEGIN CERTIFICATE-----\nAA"] {
            assert!(matches!(read(text), Err(TrustStoreError::File { .. })), "{text:?}");
        }
        let missing = TrustStore::from_file(&folder.path().join("missing.pem"));
        assert!(matches!(missing, Err(TrustStoreError::File { .. })));
    }

    #[test]
    fn a_text_is_read_like_a_file() {
        let good = rcgen::generate_simple_self_signed(["directory".to_owned()]).unwrap().cert.pem();
        let store = TrustStore::from_pem(good.as_bytes(), "the field ca").unwrap();
        assert_eq!((store.to_string().as_str(), store.into_anchors().len()), ("the field ca", 1));
        for (text, expected) in [
            ("", "the field ca contains no valid PEM certificate"),
            ("-----BEGIN CERTIFICATE-----\nAA", "cannot read the CA certificates in the field ca"),
        ] {
            let error = TrustStore::from_pem(text.as_bytes(), "the field ca").unwrap_err().to_string();
            assert!(error.starts_with(expected), "{error}");
        }
    }

    #[test]
    fn the_origin_lists_the_environment_variables_that_are_set() {
        assert_eq!(system_origin(|_| None), "system store");
        let file = system_origin(|name| (name == "SSL_CERT_FILE").then(|| "/ca.pem".to_owned()));
        assert_eq!(file, "system store (SSL_CERT_FILE=/ca.pem)");
    }
}
