//! Signatures in handshakes, which prove that the other side has the key of its certificate. All verifiers check them
//! as rustls does by default.

use portolan_tls::tls_provider;
use rustls::crypto::WebPkiSupportedAlgorithms;

pub(super) fn algorithms() -> WebPkiSupportedAlgorithms {
    tls_provider().signature_verification_algorithms
}

/// The methods that `ServerCertVerifier` and `ClientCertVerifier` have in common, although no trait has them.
macro_rules! verify_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &rustls_pki_types::CertificateDer<'_>,
            signature: &rustls::DigitallySignedStruct,
        ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
            let algorithms = $crate::tls::signatures::algorithms();
            rustls::crypto::verify_tls12_signature(message, certificate, signature, &algorithms)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &rustls_pki_types::CertificateDer<'_>,
            signature: &rustls::DigitallySignedStruct,
        ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
            let algorithms = $crate::tls::signatures::algorithms();
            rustls::crypto::verify_tls13_signature(message, certificate, signature, &algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<rustls::SignatureScheme> {
            $crate::tls::signatures::algorithms().supported_schemes()
        }
    };
}

pub(super) use verify_signatures;
