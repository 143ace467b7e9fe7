//! The certificate of the public port and the CA certificates of its clients, and their renewal while the node serves.
//!
//! The node compares the content of the files every `public.tls_reload_ms`, and when a reload is requested. So it
//! detects a file that was rewritten, one that was replaced, and a symbolic link with a new target (as in Kubernetes
//! secrets) alike, on any file system. Connections keep the certificate with which they began.

use crate::recorder;
use crate::reload::ReloadRequests;
use portolan_process::error::{CommandError, chain};
use portolan_tls::tls_provider;
use portolan_trust::CertificateFacts;
use portolan_units::time;
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{RootCertStore, ServerConfig};
use rustls_pki_types::CertificateDer;
use sha2::{Digest, Sha256};
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use x509_parser::certificate::Validity;
use x509_parser::time::ASN1Time;
use x509_parser::x509::X509Version;

/// Longest pause before a changed pair is checked again. The node tries only a pair that has stayed the same, because
/// certificate and key are written one after the other.
const MAX_RECHECK_PAUSE: Duration = Duration::from_secs(1);
/// Size of the largest file that is read, in bytes.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// TLS configuration for the next handshake.
pub(crate) type CurrentTls = watch::Receiver<Arc<ServerConfig>>;

/// Files with a certificate chain, its key, and the certificate authorities of clients.
#[derive(Clone, Debug)]
pub struct PublicTlsFiles {
    /// `public.tls_cert`.
    pub(crate) cert: PathBuf,
    /// `public.tls_key`.
    pub(crate) key: PathBuf,
    /// `public.client_ca`; `None` if clients have no certificates.
    pub(crate) client_ca: Option<PathBuf>,
}

/// Content of the files.
struct CertificatePair {
    cert: Vec<u8>,
    key: Vec<u8>,
    client_ca: Option<Vec<u8>>,
}

/// Hash of the files. It detects changes without a second copy of the key in memory.
pub(crate) type Fingerprint = [u8; 32];

/// A valid pair, ready for handshakes.
struct UsableCertificate {
    server: Arc<ServerConfig>,
    certificates: Vec<CertificateDer<'static>>,
    /// The same certificates in PEM format.
    chain: String,
}

impl UsableCertificate {
    fn is_premature(&self) -> bool {
        recorder::validity_of("public", &self.certificates).is_some_and(|dates| ASN1Time::now() < dates.not_before)
    }
}

impl PublicTlsFiles {
    fn read(&self) -> Result<CertificatePair, String> {
        let client_ca = self.client_ca.as_deref().map(read_file).transpose()?;
        Ok(CertificatePair { cert: read_file(&self.cert)?, key: read_file(&self.key)?, client_ca })
    }
}

/// Reads a certificate or a key. Fails if the file is far too large to be one.
pub(crate) fn read_file(path: &Path) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes));
    match read {
        Ok(_) if bytes.len() as u64 > MAX_FILE_BYTES => Err(io::Error::other("the file is too large")),
        Ok(_) => Ok(bytes),
        Err(error) => Err(error),
    }
    .map_err(|error| format!("{}: {error}", path.display()))
}

impl CertificatePair {
    fn fingerprint(&self) -> Fingerprint {
        let mut hash = Sha256::new();
        for part in [Some(&self.cert), Some(&self.key), self.client_ca.as_ref()].into_iter().flatten() {
            hash.update((part.len() as u64).to_be_bytes());
            hash.update(part);
        }
        hash.finalize().into()
    }

    fn parse(&self) -> Result<UsableCertificate, String> {
        let certificates =
            portolan_pem::certificates(&self.cert).map_err(|error| format!("public.tls_cert: {}", chain(&error)))?;
        let key = portolan_pem::private_key(&self.key).map_err(|error| format!("public.tls_key: {}", chain(&error)))?;
        let builder = ServerConfig::builder_with_provider(Arc::new(tls_provider()))
            .with_safe_default_protocol_versions()
            .map_err(|error| chain(&error))?;
        let builder = match &self.client_ca {
            None => builder.with_no_client_auth(),
            Some(pem) => {
                let verifier = client_verifier(pem).map_err(|reason| format!("public.client_ca: {reason}"))?;
                builder.with_client_cert_verifier(verifier)
            }
        };
        let server = builder.with_single_cert(certificates.clone(), key);
        let mut server = server.map_err(|error| {
            explain_pair(["public.tls_cert", "public.tls_key"], &self.cert, &self.key).unwrap_or_else(|| chain(&error))
        })?;
        server.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        let chain = portolan_pem::only_certificates(&self.cert).map_err(|error| chain(&error))?;
        Ok(UsableCertificate { server: Arc::new(server), certificates, chain })
    }
}

/// Why rustls refuses a chain with its key, and the remedy. The first argument has the names of both settings.
#[must_use]
pub fn explain_pair([cert, key]: [&str; 2], chain: &[u8], secret: &[u8]) -> Option<String> {
    let (chain, secret) = (portolan_pem::certificates(chain).ok()?, portolan_pem::private_key(secret).ok()?);
    let Ok(signer) = tls_provider().key_provider.load_private_key(secret) else {
        return Some(format!(
            "{key} is of an unsupported kind; use ECDSA with P-256 or P-384, Ed25519, or RSA with 2048 to 4096 bits"
        ));
    };
    let public = signer.public_key()?;
    let parsed = chain.iter().map(|der| Some(x509_parser::parse_x509_certificate(der).ok()?.1));
    let parsed: Vec<_> = parsed.collect::<Option<_>>()?;
    match parsed.iter().position(|certificate| certificate.public_key().raw == public.as_ref()) {
        None => Some(format!("{key} does not match {cert}")),
        Some(0) => (parsed[0].version() != X509Version::V3).then(|| {
            format!(
                "{cert} is a certificate of version 1, which has no host names; issue it again with the \
                 extension subjectAltName"
            )
        }),
        Some(position) => Some(format!("{key} belongs to certificate {} in {cert}; put that one first", position + 1)),
    }
}

/// Verifies the certificates of clients. Most clients have none.
fn client_verifier(pem: &[u8]) -> Result<Arc<dyn ClientCertVerifier>, String> {
    let mut roots = RootCertStore::empty();
    for certificate in portolan_pem::certificates(pem).map_err(|error| chain(&error))? {
        roots.add(certificate).map_err(|error| chain(&error))?;
    }
    let provider = Arc::new(tls_provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).allow_unauthenticated();
    verifier.build().map_err(|error| chain(&error))
}

/// Result of one check: the hash of the files, or the reason why they cannot be read.
pub(crate) type FingerprintResult = Result<Fingerprint, String>;

/// Action after a check.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ReloadAction {
    /// Nothing has changed, or the change was refused already.
    Wait,
    /// The files have changed, and may still be incomplete.
    Recheck,
    /// The changed files have stayed the same: try them.
    Reload,
}

impl ReloadAction {
    /// Pause before the next check.
    pub(crate) fn pause(self, interval: Duration) -> Duration {
        match self {
            Self::Recheck => interval.min(MAX_RECHECK_PAUSE),
            Self::Wait | Self::Reload => interval,
        }
    }
}

/// Results of the checks so far.
pub(crate) struct CertificateWatch {
    /// Hash of the files in use.
    current: Fingerprint,
    /// Result of the last check, unless the files in use were unchanged.
    candidate: Option<FingerprintResult>,
    /// Result that could not be used, so that the node logs it only once.
    refused: Option<FingerprintResult>,
}

impl CertificateWatch {
    /// Starts with the hash of the files in use.
    pub(crate) const fn new(current: Fingerprint) -> Self {
        Self { current, candidate: None, refused: None }
    }

    /// Decides on the action after a check.
    pub(crate) fn next_action(&mut self, result: FingerprintResult) -> ReloadAction {
        if result == Ok(self.current) {
            (self.candidate, self.refused) = (None, None);
            return ReloadAction::Wait;
        }
        let is_settled = self.candidate.as_ref() == Some(&result);
        let is_refused = self.refused.as_ref() == Some(&result);
        self.candidate = Some(result);
        match (is_refused, is_settled) {
            (true, _) => ReloadAction::Wait,
            (false, true) => ReloadAction::Reload,
            (false, false) => ReloadAction::Recheck,
        }
    }

    /// Notes that the changed files are in use now.
    pub(crate) fn mark_loaded(&mut self, fingerprint: Fingerprint) {
        *self = Self::new(fingerprint);
    }

    /// Notes that the changed files cannot be used.
    pub(crate) fn mark_refused(&mut self) {
        self.refused.clone_from(&self.candidate);
    }

    /// Whether the node has refused a change, and the files are still not those in use.
    pub(crate) const fn is_refusing(&self) -> bool {
        self.refused.is_some()
    }
}

/// The certificate of the public port.
pub struct PublicTls {
    files: PublicTlsFiles,
    interval: Duration,
    watch: CertificateWatch,
    current: watch::Sender<Arc<ServerConfig>>,
    /// The certificates in use, in PEM format.
    served: String,
    /// Where the node keeps a copy of them; see [`portolan_config::own_node::SERVED_CERTIFICATE`].
    pub(crate) served_file: Option<PathBuf>,
    /// Whether the cluster issues the certificate. It then has exactly the names that the operator has asked for.
    pub(crate) is_issued_by_cluster: bool,
    /// The renewal that is not valid yet, so that the node logs it only once.
    postponed: Option<Fingerprint>,
}

impl PublicTls {
    /// Reads the files. `interval` is the pause between later checks.
    ///
    /// # Errors
    /// Fails if the files cannot be used.
    pub fn load(files: PublicTlsFiles, interval: Duration) -> Result<Self, CommandError> {
        let tls_error = |reason| CommandError::Tls { table: "public", reason };
        let pair = files.read().map_err(tls_error)?;
        let certificate = pair.parse().map_err(tls_error)?;
        let watch = CertificateWatch::new(pair.fingerprint());
        let current = watch::Sender::new(certificate.server);
        Ok(Self {
            files,
            interval,
            watch,
            current,
            served: certificate.chain,
            served_file: None,
            is_issued_by_cluster: false,
            postponed: None,
        })
    }

    /// Returns a receiver of the TLS configuration for the next handshake.
    pub(crate) fn current(&self) -> CurrentTls {
        self.current.subscribe()
    }

    /// Checks the files until `stop` is cancelled, and uses changed ones if they are valid.
    pub(crate) async fn watch_files(mut self, stop: CancellationToken) {
        let mut reloads = ReloadRequests::watch();
        self.save_served().await;

        // The files may have changed since they were loaded, and this task has missed earlier requests.
        let mut pause = Duration::ZERO;
        while reloads.next_check(pause, &stop).await {
            pause = self.check_files().await.pause(self.interval);
        }
    }

    async fn check_files(&mut self) -> ReloadAction {
        let files = self.files.clone();
        let read = tokio::task::spawn_blocking(move || files.read()).await;
        let read = read.unwrap_or_else(|error| Err(error.to_string()));
        let fingerprint = read.as_ref().map(CertificatePair::fingerprint).map_err(Clone::clone);
        let action = self.watch.next_action(fingerprint);
        if action == ReloadAction::Reload {
            match read.and_then(|pair| Ok((pair.fingerprint(), self.validate_renewal(&pair)?))) {
                // Not marked as refused, so that each check tries it again.
                Ok((fingerprint, certificate)) if certificate.is_premature() => self.postpone(fingerprint),
                Ok((fingerprint, certificate)) => {
                    self.activate(fingerprint, certificate);
                    self.save_served().await;
                }
                Err(reason) => {
                    self.watch.mark_refused();
                    tracing::warn!(
                        cert = %self.files.cert.display(),
                        reason,
                        "the changed certificate of the public port cannot be used; the node keeps the previous one"
                    );
                    recorder::record_refusal("public", &reason);
                }
            }
        }

        if !self.watch.is_refusing() {
            recorder::forget_refusal("public");
        }
        action
    }

    /// Validates a changed pair. Unlike at the start, an expired certificate is an error, because the node can keep
    /// the previous one.
    fn validate_renewal(&self, pair: &CertificatePair) -> Result<UsableCertificate, String> {
        let certificate = pair.parse()?;
        if let Some(issuer) = omitted_intermediate(&certificate.certificates, &self.served) {
            return Err(format!("the intermediate CA {issuer:?} is missing; append its certificate to the file"));
        }
        if !self.is_issued_by_cluster
            && let Some(names) = lost_names(&certificate.chain, &self.served)
        {
            return Err(format!(
                "it is not for {}; restart the node if you mean to change all names",
                names.join(" or ")
            ));
        }

        match recorder::validity_of("public", &certificate.certificates) {
            Some(Validity { not_after, .. }) if not_after < ASN1Time::now() => {
                Err(format!("it expired on {}", time::date(not_after.timestamp())))
            }
            _ => Ok(certificate),
        }
    }

    fn postpone(&mut self, fingerprint: Fingerprint) {
        self.watch.refused = None;
        if self.postponed.replace(fingerprint) != Some(fingerprint) {
            let cert = self.files.cert.display();
            tracing::info!(%cert, "the renewed certificate is not valid yet; the node keeps the previous one");
        }
    }

    async fn save_served(&self) {
        let Some(file) = &self.served_file else { return };
        let path = file.clone();
        let chain = self.served.clone();

        let saved =
            tokio::task::spawn_blocking(move || portolan_durable::replace(&path, chain.as_bytes(), 0o644)).await;
        if let Err(error) = saved.map_err(io::Error::from).flatten() {
            tracing::warn!(file = %file.display(), %error, "cannot save the certificate for commands on this machine");
        }
    }

    fn activate(&mut self, fingerprint: Fingerprint, certificate: UsableCertificate) {
        self.watch.mark_loaded(fingerprint);
        self.current.send_replace(certificate.server);
        self.served = certificate.chain;
        let validity = recorder::validity_of("public", &certificate.certificates);
        recorder::record_validity("public", validity.as_ref());
        let expiry_date = |validity: Validity| time::date(validity.not_after.timestamp());
        let valid_until = validity.map_or_else(|| "unknown".to_owned(), expiry_date);
        tracing::info!(cert = %self.files.cert.display(), valid_until, "the public port serves a renewed certificate");
    }
}

/// The names of the served certificate, if the renewal has none of them and so belongs to another server.
fn lost_names(renewed: &str, served: &str) -> Option<Vec<String>> {
    let renewed = CertificateFacts::from_pem(renewed).ok()?.hosts;
    let served = CertificateFacts::from_pem(served).ok()?.hosts;

    let is_kept = |old: &String| renewed.iter().any(|new| covers(new, old) || covers(old, new));
    (!served.is_empty() && !served.iter().any(is_kept)).then_some(served)
}

/// Whether a name in a certificate, such as `*.example.org`, is valid for a host.
fn covers(name: &str, host: &str) -> bool {
    match name.strip_prefix("*.") {
        Some(domain) => host.split_once('.').is_some_and(|(_, parent)| parent.eq_ignore_ascii_case(domain)),
        None => name.eq_ignore_ascii_case(host),
    }
}

/// The intermediate CA that has issued a renewed certificate, if the node serves it now and the renewal omits it.
fn omitted_intermediate(renewed: &[CertificateDer<'_>], served: &str) -> Option<String> {
    let [renewed] = renewed else { return None };
    let (_, renewed) = x509_parser::parse_x509_certificate(renewed).ok()?;

    let served = portolan_pem::certificates(served.as_bytes()).ok()?;
    let mut issuers = served.iter().skip(1).filter_map(|der| x509_parser::parse_x509_certificate(der).ok());
    let is_omitted = issuers.any(|(_, ca)| ca.subject() == renewed.issuer() && ca.subject() != ca.issuer());
    is_omitted.then(|| renewed.issuer().to_string())
}

#[cfg(test)]
mod tests;
