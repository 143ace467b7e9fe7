//! The fields of a certificate that count for Notation, and the chains to trusted ones.

use super::requirements::{forbidden_purpose, unsupported_extension, violation};
use super::subject::SubjectName;
use crate::error::SignatureError;
use ring::signature::{self, UnparsedPublicKey, VerificationAlgorithm};
use rustls_pki_types::{CertificateDer, UnixTime};
use std::ops::RangeInclusive;
use std::time::Duration;
use webpki::{ALL_VERIFICATION_ALGS, EndEntityCert, KeyUsage, anchor_from_trusted_cert};
use x509_parser::public_key::PublicKey;

/// Extended key usages.
pub(super) const CODE_SIGNING: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 3];
pub(super) const TIME_STAMPING: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 8];

/// In milliseconds since the Unix epoch.
pub(super) type ValidPeriod = RangeInclusive<u64>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CertificateRole {
    Authority,
    SignsCode,
    SignsTime,
    Other,
}

/// With the size in bits.
#[derive(Clone, Copy)]
enum CertifiedKey {
    Rsa(usize),
    Ecdsa(usize),
    Other,
}

#[derive(Clone)]
pub(crate) struct SigningCertificate {
    der: CertificateDer<'static>,
    pub(super) subject: SubjectName,
    pub(super) valid: ValidPeriod,
    pub(super) role: CertificateRole,
    pub(super) is_self_issued: bool,
    /// Why Notation refuses each signature with this certificate in its chain.
    pub(super) violation: Option<String>,
    pub(super) unsupported_extension: Option<String>,
    /// Its subject and its issuer, in DER.
    name: Vec<u8>,
    issuer: Vec<u8>,
    /// Number of CAs that may follow this one.
    path_length: Option<u32>,
    kind: CertifiedKey,
    key: Vec<u8>,
}

impl SigningCertificate {
    pub(crate) fn parse(der: &[u8]) -> Result<Self, SignatureError> {
        Self::read(der).ok_or_else(|| SignatureError::malformed("a certificate is invalid"))
    }

    fn read(der: &[u8]) -> Option<Self> {
        let (_, parsed) = x509_parser::parse_x509_certificate(der).ok().filter(|(rest, _)| rest.is_empty())?;
        let signs = parsed.key_usage().ok()?.is_some_and(|usage| usage.value.digital_signature());
        let role = match parsed.extended_key_usage().ok()?.map(|usage| usage.value) {
            _ if parsed.is_ca() => CertificateRole::Authority,
            Some(usage) if usage.time_stamping && forbidden_purpose(usage).is_none() => CertificateRole::SignsTime,
            usage if signs && usage.is_none_or(|usage| usage.code_signing) => CertificateRole::SignsCode,
            _ => CertificateRole::Other,
        };
        let kind = match parsed.public_key().parsed() {
            Ok(PublicKey::RSA(key)) => CertifiedKey::Rsa(key.key_size()),
            Ok(PublicKey::EC(key)) => CertifiedKey::Ecdsa(key.key_size()),
            _ => CertifiedKey::Other,
        };
        let [from_ms, until_ms] = [parsed.validity().not_before, parsed.validity().not_after]
            .map(|time| u64::try_from(time.timestamp()).unwrap_or(0).saturating_mul(1_000));
        Some(Self {
            der: der.to_vec().into(),
            subject: SubjectName::of_certificate(parsed.subject()),
            valid: from_ms..=until_ms,
            role,
            is_self_issued: parsed.subject().as_raw() == parsed.issuer().as_raw(),
            violation: violation(&parsed),
            unsupported_extension: unsupported_extension(&parsed),
            name: parsed.subject().as_raw().to_vec(),
            issuer: parsed.issuer().as_raw().to_vec(),
            path_length: parsed.basic_constraints().ok()?.and_then(|constraints| constraints.value.path_len_constraint),
            kind,
            key: parsed.public_key().subject_public_key.data.to_vec(),
        })
    }

    /// Whether it names the other certificate as its issuer.
    pub(super) fn follows(&self, other: &Self) -> bool {
        self.issuer == other.name
    }

    pub(crate) const fn is_rsa(&self) -> bool {
        matches!(self.kind, CertifiedKey::Rsa(_))
    }

    /// The only algorithm that Notation permits for this key, with its name in JWS.
    pub(super) fn algorithm(&self) -> Option<(&'static str, &'static dyn VerificationAlgorithm)> {
        match self.kind {
            CertifiedKey::Rsa(2_048) => Some(("PS256", &signature::RSA_PSS_2048_8192_SHA256)),
            CertifiedKey::Rsa(3_072) => Some(("PS384", &signature::RSA_PSS_2048_8192_SHA384)),
            CertifiedKey::Rsa(4_096) => Some(("PS512", &signature::RSA_PSS_2048_8192_SHA512)),
            CertifiedKey::Ecdsa(256) => Some(("ES256", &signature::ECDSA_P256_SHA256_FIXED)),
            CertifiedKey::Ecdsa(384) => Some(("ES384", &signature::ECDSA_P384_SHA384_FIXED)),
            _ => None,
        }
    }

    pub(super) fn has_signed(
        &self,
        algorithm: &'static dyn VerificationAlgorithm,
        message: &[u8],
        signed: &[u8],
    ) -> bool {
        UnparsedPublicKey::new(algorithm, &self.key).verify(message, signed).is_ok()
    }

    /// For each trusted certificate that this is, or leads to through `others`, the time in which the whole chain is
    /// valid. A renewed CA has several. Without any, it returns the reason.
    pub(super) fn trusted_periods(
        &self,
        others: &[Self],
        trusted: &[Self],
        usage: &'static [u8],
    ) -> Result<Vec<ValidPeriod>, &'static str> {
        let mut periods = Vec::new();
        let mut reason = "its CA is another one, or an intermediate CA is missing";
        for anchor in trusted {
            if anchor.der == self.der {
                periods.push(self.valid.clone());
            } else if anchor.role == CertificateRole::Authority {
                match self.period_below(anchor, others, usage) {
                    // A signature can carry another certificate for the trusted CA, so its checks do not cover this one.
                    Ok(_) if usage == CODE_SIGNING && anchor.violation.is_some() => {
                        reason =
                            "the trusted CA needs keyCertSign, critical keyUsage and basicConstraints, and no SHA-1";
                    }
                    Ok(period) => periods.push(period),
                    Err(error) => reason = chain_defect(&error).unwrap_or(reason),
                }
            }
        }
        if periods.is_empty() { Err(reason) } else { Ok(periods) }
    }

    fn period_below(&self, anchor: &Self, others: &[Self], usage: &'static [u8]) -> Result<ValidPeriod, webpki::Error> {
        let others: Vec<&Self> = others.iter().filter(|other| !other.is_self_issued).collect();
        let between: Vec<_> = others.iter().map(|other| other.der.clone()).collect();
        // The library needs a time. If the chain is ever valid, then when its last certificate begins.
        let at_ms = others.iter().map(|one| *one.valid.start()).fold(*self.valid.start(), u64::max);
        let time = UnixTime::since_unix_epoch(Duration::from_millis(at_ms));
        let usage = KeyUsage::required_if_present(usage);
        let own = EndEntityCert::try_from(&self.der)?;
        let anchors = [anchor_from_trusted_cert(&anchor.der)?];
        let path = own.verify_for_usage(ALL_VERIFICATION_ALGS, &anchors, &between, time, usage, None, None)?;
        // The library ignores the constraints of a trusted certificate.
        if anchor.path_length.is_some_and(|limit| path.intermediate_certificates().count() > limit as usize) {
            return Err(webpki::Error::PathLenConstraintViolated);
        }
        let is_used = |other: &&Self| path.intermediate_certificates().any(|used| *used.der() == *other.der);
        let periods = others.into_iter().filter(is_used).chain([anchor]).map(|one| &one.valid);
        Ok(periods.fold(self.valid.clone(), |one, other| *one.start().max(other.start())..=*one.end().min(other.end())))
    }
}

/// `None` if the chain belongs to another CA.
const fn chain_defect(error: &webpki::Error) -> Option<&'static str> {
    use webpki::Error;
    Some(match error {
        Error::UnknownIssuer | Error::InvalidSignatureForPublicKey => return None,
        Error::UnsupportedSignatureAlgorithmContext(_) | Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
            "a CA uses an unsupported algorithm: SHA-1, P-521, or ECDSA with SHA-512"
        }
        Error::PathLenConstraintViolated => "it is longer than a CA permits",
        Error::CertExpired { .. } => "its certificates are never valid at the same time",
        Error::RequiredEkuNotFoundContext(_) => "the extension extendedKeyUsage of a CA lacks codeSigning",
        _ => "a CA may not issue it, or a critical extension is unknown",
    })
}
