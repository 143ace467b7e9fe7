//! Verifies the certificate of a server.
//!
//! `openssl req -x509` marks a self-signed certificate as that of a CA, and rustls refuses those for servers. Like OpenSSL
//! and Go, this verifier needs no chain for a certificate that is itself trusted. It still checks names and dates.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use std::path::PathBuf;
use std::time::Duration;

#[derive(Debug)]
pub(crate) struct ServerVerifier {
    pub(crate) roots: RootCertStore,
    pub(crate) certificates: Vec<CertificateDer<'static>>,
    pub(crate) algorithms: WebPkiSupportedAlgorithms,
    pub(crate) known: KnownServer,
}

/// Identifies a server whose certificate does not contain the address that the client connects to.
#[derive(Clone, Debug, Default)]
pub(crate) struct KnownServer {
    /// Names that count like the host of the URL.
    pub(crate) names: Vec<ServerName<'static>>,
    /// Files that begin with a certificate of the server.
    pub(crate) certificate_files: Vec<PathBuf>,
}

impl KnownServer {
    /// Reads the files for each handshake, because the certificate may be renewed while a command runs.
    fn has_certificate(&self, presented: &CertificateDer<'_>) -> bool {
        let read = |file: &PathBuf| portolan_pem::certificates(&std::fs::read(file).ok()?).ok();
        self.certificate_files.iter().filter_map(read).any(|chain| chain.first() == Some(presented))
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.known.has_certificate(own) {
            return Ok(ServerCertVerified::assertion());
        }

        let parsed = ParsedCertificate::try_from(own)?;
        if self.certificates.contains(own) {
            check_dates(own, now)?;
        } else {
            verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, chain, now, self.algorithms.all)?;
        }

        if !self.known.names.iter().any(|known| verify_server_name(&parsed, known).is_ok()) {
            verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

fn check_dates(der: &[u8], time: UnixTime) -> Result<(), CertificateError> {
    let (_, certificate) = x509_parser::parse_x509_certificate(der).map_err(|_| CertificateError::BadEncoding)?;
    let validity = certificate.validity();
    let [not_before, not_after] = [validity.not_before, validity.not_after]
        .map(|date| UnixTime::since_unix_epoch(Duration::from_secs(date.timestamp().try_into().unwrap_or(0))));
    if time < not_before {
        Err(CertificateError::NotValidYetContext { time, not_before })
    } else if time > not_after {
        Err(CertificateError::ExpiredContext { time, not_after })
    } else {
        Ok(())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{CertificateDer, Duration, KnownServer, RootCertStore, ServerCertVerifier, ServerVerifier, UnixTime};
    use portolan_tls::tls_provider;
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, date_time_ymd};

    fn self_signed() -> CertificateDer<'static> {
        let mut params = CertificateParams::new(["registry".to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        (params.not_before, params.not_after) = (date_time_ymd(2020, 1, 1), date_time_ymd(2030, 1, 1));
        params.self_signed(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()).unwrap().into()
    }

    #[test]
    fn a_trusted_certificate_is_accepted_for_its_names_and_dates_only() {
        let (trusted, other, mut roots) = (self_signed(), self_signed(), RootCertStore::empty());
        roots.add(trusted.clone()).unwrap();
        let algorithms = tls_provider().signature_verification_algorithms;
        let verifier =
            ServerVerifier { roots, certificates: vec![trusted.clone()], algorithms, known: KnownServer::default() };
        for (certificate, name, year, is_accepted) in [
            (&trusted, "registry", 2025, true),
            (&other, "registry", 2025, false),
            (&trusted, "other", 2025, false),
            (&trusted, "registry", 2019, false),
            (&trusted, "registry", 2031, false),
        ] {
            let now = UnixTime::since_unix_epoch(Duration::from_secs((year - 1970) * 365 * 86_400));
            let result =
                verifier.verify_server_cert(certificate, &verifier.certificates, &name.try_into().unwrap(), &[], now);
            assert_eq!(result.is_ok(), is_accepted, "{name} {year}: {result:?}");
        }
    }

    fn accepts(trusted: &[CertificateDer<'static>], known: &KnownServer, presented: &CertificateDer<'_>) -> bool {
        let verifier = ServerVerifier {
            roots: RootCertStore::empty(),
            certificates: trusted.to_vec(),
            algorithms: tls_provider().signature_verification_algorithms,
            known: known.clone(),
        };
        let in_2025 = UnixTime::since_unix_epoch(Duration::from_secs(1_750_000_000));
        verifier.verify_server_cert(presented, &[], &"10.0.1.10".try_into().unwrap(), &[], in_2025).is_ok()
    }

    #[test]
    fn a_further_name_replaces_the_address_but_not_the_trust() {
        let named =
            |name: &'static str| KnownServer { names: vec![name.try_into().unwrap()], certificate_files: Vec::new() };
        let trusted = [self_signed()];

        assert!(accepts(&trusted, &named("registry"), &trusted[0]));
        assert!(!accepts(&trusted, &named("other"), &trusted[0]));
        assert!(!accepts(&trusted, &named("registry"), &self_signed()));
    }

    #[test]
    fn only_the_current_first_certificate_of_the_servers_file_needs_no_ca() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let known = KnownServer { names: Vec::new(), certificate_files: vec![file.path().to_owned()] };
        let [old, new] = [(); 2].map(|()| rcgen::generate_simple_self_signed(["registry".to_owned()]).unwrap().cert);

        for (first, second) in [(&old, &new), (&new, &old)] {
            std::fs::write(file.path(), first.pem() + &second.pem()).unwrap();
            assert!(accepts(&[], &known, first.der()));
            assert!(!accepts(&[], &known, second.der()));
        }
    }
}
