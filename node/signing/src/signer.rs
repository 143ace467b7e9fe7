//! Checks the settings of a signer, and verifies signatures with them.

use crate::engine;
use crate::error::{SignatureError, SignerError, quoted};
use crate::notation::{NotationVerifier, SigningCertificate};
use crate::signature::{Signature, SignatureProof};
use portolan_meta::gate::SignerTrust;
use portolan_oci::Digest;
use sigstore_verify::crypto::{self, KeyAlgorithm, SigningScheme, VerificationKey};
use sigstore_verify::trust_root::{SIGSTORE_PRODUCTION_TRUSTED_ROOT, TrustedRoot};
use sigstore_verify::types::DerPublicKey;
use sigstore_verify::{CertificateError, Error, TimestampError, TransparencyLogError, VerificationPolicy, Verifier};

const MAX_ROOT_BYTES: usize = 64 << 10;
/// Maximum length of an issuer and of an identity.
const MAX_NAME_BYTES: usize = 1_024;

/// Returns the trust in the public key of a file.
pub fn key_trust(file: &[u8]) -> Result<SignerTrust, SignerError> {
    if String::from_utf8_lossy(file).contains("PRIVATE KEY") {
        return Err(SignerError::PrivateKey);
    }
    let pem = portolan_pem::normalized(file)?;
    if !pem.starts_with("-----BEGIN PUBLIC KEY-----") || pem.matches("-----BEGIN").count() > 1 {
        return Err(SignerError::NoKey);
    }
    verification_keys(&pem).map(|_| SignerTrust::Key(pem))
}

/// The digest of a public key in DER, as `openssl pkey -pubin -outform DER | sha256sum` prints it.
#[must_use]
pub fn key_fingerprint(pem: &str) -> Option<Digest> {
    DerPublicKey::from_pem(pem).ok().map(|der| Digest::sha256_of(der.as_bytes()))
}

/// Returns the trust in an identity, with the trusted root to store. The default is the public one of Sigstore as this
/// version knows it. It is stored too, so that nodes of all versions decide alike.
pub fn keyless_trust(issuer: &str, identity: &str, root: Option<&str>) -> Result<(SignerTrust, String), SignerError> {
    let is_name = |text: &str| {
        text.len() <= MAX_NAME_BYTES && !text.contains(|letter: char| letter.is_control() || letter == ' ')
    };
    if !is_name(issuer)
        || !issuer.split_once("://").is_some_and(|(scheme, rest)| scheme.starts_with("http") && !rest.is_empty())
    {
        return Err(SignerError::Issuer(quoted(issuer)));
    }
    if !is_name(identity) || identity.trim_matches('*').is_empty() {
        return Err(SignerError::Identity(quoted(identity)));
    }
    let root = root.unwrap_or(SIGSTORE_PRODUCTION_TRUSTED_ROOT).trim_start_matches('\u{feff}');
    if root.len() > MAX_ROOT_BYTES {
        return Err(SignerError::Root(format!("it has {} bytes, and the limit is {MAX_ROOT_BYTES}", root.len())));
    }
    let (issuer, identity) = (issuer.to_owned(), identity.to_owned());
    let trust = SignerTrust::Keyless { issuer, identity, root: Digest::sha256_of(root.as_bytes()) };
    SignerVerifier::new(&trust, Some(root))?;
    if has_rsa_authority(root) {
        let reason = "its timestamp authority has an RSA key, whose timestamps cannot be verified; use one with ECDSA";
        return Err(SignerError::Root(reason.to_owned()));
    }
    Ok((trust, root.to_owned()))
}

fn has_rsa_authority(root: &str) -> bool {
    let authorities = TrustedRoot::from_json(root).map(|root| root.timestamp_authorities).unwrap_or_default();
    let mut own = authorities.iter().filter_map(|authority| authority.cert_chain.certificates.first());
    own.any(|entry| SigningCertificate::parse(entry.raw_bytes.as_bytes()).is_ok_and(|parsed| parsed.is_rsa()))
}

/// cosign hashes with SHA-256 or SHA-384 for a P-384 key, depending on its version. For RSA, a KMS chooses the hash.
fn verification_keys(pem: &str) -> Result<Vec<VerificationKey>, SignerError> {
    let der = DerPublicKey::from_pem(pem).map_err(|_| SignerError::UnsupportedKey)?;
    let schemes: &[SigningScheme] = match KeyAlgorithm::from_spki(&der) {
        Ok(KeyAlgorithm::EcdsaP256) => &[SigningScheme::EcdsaP256Sha256],
        Ok(KeyAlgorithm::EcdsaP384) => &[SigningScheme::EcdsaP384Sha384, SigningScheme::EcdsaP384Sha256],
        Ok(KeyAlgorithm::Rsa) => {
            &[SigningScheme::RsaPkcs1Sha256, SigningScheme::RsaPkcs1Sha384, SigningScheme::RsaPkcs1Sha512]
        }
        _ => return Err(SignerError::UnsupportedKey),
    };
    let key = |scheme: &SigningScheme| {
        let key = VerificationKey::from_spki_with_scheme(&der, *scheme)?;
        crypto::validate_raw_public_key(*scheme, key.as_bytes()).map(|()| key)
    };
    schemes.iter().map(key).collect::<Result<_, _>>().map_err(|_| SignerError::UnsupportedKey)
}

/// Verifies signatures for one signer.
pub struct SignerVerifier(VerificationMethod);

enum VerificationMethod {
    Key(Vec<VerificationKey>),
    Keyless(Box<(Verifier, VerificationPolicy, SignerTrust)>),
    Notation(NotationVerifier),
}

impl SignerVerifier {
    /// `root` is the trusted root of a keyless signer, or the row with its certificates.
    pub fn new(trust: &SignerTrust, root: Option<&str>) -> Result<Self, SignerError> {
        engine::install();
        let issuer = match trust {
            SignerTrust::Key(pem) => return Ok(Self(VerificationMethod::Key(verification_keys(pem)?))),
            SignerTrust::Keyless { issuer, .. } => issuer,
            SignerTrust::X509 { subjects, aws_profiles, .. } => {
                let verifier = NotationVerifier::new(root.unwrap_or_default(), subjects, aws_profiles)?;
                return Ok(Self(VerificationMethod::Notation(verifier)));
            }
        };
        let root =
            TrustedRoot::from_json(root.unwrap_or_default()).map_err(|error| SignerError::Root(quoted(error)))?;
        if root.certificate_authorities.is_empty() || root.tlogs.is_empty() && root.timestamp_authorities.is_empty() {
            let reason = "it needs a certificate authority, and a transparency log or a timestamp authority";
            return Err(SignerError::Root(reason.to_owned()));
        }
        let mut policy = VerificationPolicy::any_identity().require_issuer(issuer);
        if root.ctlogs.is_empty() {
            policy = policy.skip_sct();
        }
        // The library then still requires a signed timestamp, without which the certificate has no time of use.
        if root.tlogs.is_empty() {
            policy = policy.skip_tlog_unsafe();
        }
        let verifier = Verifier::new(&root).map_err(|error| SignerError::Root(quoted(error)))?;
        Ok(Self(VerificationMethod::Keyless(Box::new((verifier, policy, trust.clone())))))
    }

    /// The next time at which the verdict of a signature may differ.
    #[must_use]
    pub fn next_change_ms(&self, signature: &Signature, now_ms: u64) -> Option<u64> {
        match (&self.0, &signature.proof) {
            (VerificationMethod::Notation(own), SignatureProof::Notation(signature)) => {
                own.next_change_ms(signature, now_ms)
            }
            _ => None,
        }
    }

    /// Succeeds if this signer has made the signature. Returns the identity in its certificate, if it has one.
    pub fn verify(&self, signature: &Signature, now_ms: u64) -> Result<Option<String>, SignatureError> {
        let ((verifier, policy, trust), signature) = match (&self.0, &signature.proof) {
            (VerificationMethod::Notation(own), SignatureProof::Notation(signature)) => {
                return own.verify(signature, now_ms).map(Some);
            }
            (VerificationMethod::Notation(_), _) => return Err(SignatureError::OtherTool("Notation")),
            (_, SignatureProof::Notation(_)) => return Err(SignatureError::OtherTool("cosign")),
            // Not with the `Verifier`, which insists on a log entry or a timestamp.
            (VerificationMethod::Key(keys), SignatureProof::Cosign(signature)) => {
                let is_valid = keys.iter().any(|key| key.verify(&signature.message, &signature.signed).is_ok());
                return if is_valid { Ok(None) } else { Err(SignatureError::OtherKey) };
            }
            (VerificationMethod::Keyless(keyless), SignatureProof::Cosign(signature)) => (&**keyless, signature),
        };
        let verified = signature.verify_keyless(verifier, policy)?.map_err(explain)?;
        let identity = verified.identity().map_or("", |name| name.as_str());
        if trust.has_identity(identity) {
            Ok(Some(quoted(identity)))
        } else {
            Err(SignatureError::OtherIdentity(quoted(identity)))
        }
    }
}

fn explain(error: Error) -> SignatureError {
    match error {
        Error::IssuerMismatch { actual, .. } => SignatureError::OtherIssuer(quoted(actual.unwrap_or_default())),
        Error::TransparencyLog(TransparencyLogError::IntegratedTimeInFuture { .. }) => SignatureError::Early,
        Error::Certificate(CertificateError::ChainInvalid(ref reason)) if !reason.contains("UnknownIssuer") => {
            SignatureError::Invalid(quoted(error))
        }
        Error::TransparencyLog(
            TransparencyLogError::UnknownLog { .. } | TransparencyLogError::LogKeyNotValidAt { .. },
        )
        | Error::Certificate(CertificateError::ChainInvalid(_) | CertificateError::NoValidAuthority { .. }) => {
            SignatureError::OutsideRoot(quoted(error))
        }
        Error::Timestamp(TimestampError::Invalid(ref reason)) if reason.contains("any trusted") => {
            SignatureError::OutsideRoot(quoted(error))
        }
        other => SignatureError::Invalid(quoted(other)),
    }
}
