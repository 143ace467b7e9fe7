//! The checks of a signature that do not depend on a signer: its image, its key and its headers.

use super::certificate::{CertificateRole, SigningCertificate};
use super::envelope::NotationEnvelope;
use super::timestamp::SignedTime;
use crate::error::SignatureError;
use chrono::DateTime;
use portolan_oci::Digest;
use serde::Deserialize;
use serde_json::Value;

const PAYLOAD_TYPE: &str = "application/vnd.cncf.notary.payload.v1+json";
const SCHEME: &str = "io.cncf.notary.signingScheme";
const EXPIRY: &str = "io.cncf.notary.expiry";
const AUTHENTIC_TIME: &str = "io.cncf.notary.authenticSigningTime";
const PLUGIN: &str = "io.cncf.notary.verificationPlugin";
const INVALID_TIMESTAMP: &str = "its timestamp is invalid, or uses SHA-1, P-521, or ECDSA with SHA-512";
const AWS_PLUGIN: &str = "com.amazonaws.signer.notation.plugin";
const AWS_PROFILE: &str = "com.amazonaws.signer.signingProfileVersion";
const AWS_HEADERS: [&str; 5] = [
    AUTHENTIC_TIME,
    AWS_PROFILE,
    PLUGIN,
    "io.cncf.notary.verificationPluginMinVersion",
    "com.amazonaws.signer.signingJob",
];

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct NotationPayload {
    target_artifact: NotationTarget,
}

#[derive(Deserialize)]
struct NotationTarget {
    digest: Digest,
}

/// Who says when a signature was made. The `signingTime` of its author never counts.
pub(super) enum NotationScheme {
    /// With its timestamp, or why it has none.
    X509(Result<Box<SignedTime>, &'static str>),
    Aws {
        profile: String,
        at_ms: u64,
    },
}

/// A signature of an image by the key of a certificate.
pub(crate) struct NotationSignature {
    pub(super) certificate: SigningCertificate,
    pub(super) issuers: Vec<SigningCertificate>,
    pub(super) expiry_ms: Option<u64>,
    pub(super) scheme: NotationScheme,
}

impl NotationSignature {
    pub(crate) fn parse(media_type: &str, blob: &[u8], image: &Digest) -> Result<Self, SignatureError> {
        let envelope = NotationEnvelope::parse(media_type, blob)?;
        if text(&envelope, "cty")? != PAYLOAD_TYPE {
            return Err(SignatureError::malformed(format_args!("its content type is not {PAYLOAD_TYPE}")));
        }
        let payload: NotationPayload = serde_json::from_slice(&envelope.payload).map_err(SignatureError::malformed)?;
        if payload.target_artifact.digest != *image {
            return Err(SignatureError::OtherImage(*image));
        }
        let mut chain = envelope.chain.iter().map(|der| SigningCertificate::parse(der));
        let certificate = chain.next().ok_or(SignatureError::NoCertificate)??;
        check_key(&envelope, &certificate)?;
        let scheme = scheme(&envelope)?;
        check_critical(&envelope, &scheme)?;
        if certificate.role != CertificateRole::SignsCode {
            return Err(SignatureError::invalid(
                "the certificate must not be a CA, and must have the usages digitalSignature and codeSigning",
            ));
        }
        let expiry_ms = envelope.headers.contains_key(EXPIRY).then(|| time(&envelope, EXPIRY)).transpose()?;
        Ok(Self { certificate, issuers: chain.collect::<Result<_, _>>()?, expiry_ms, scheme })
    }

    pub(super) fn chain(&self) -> impl Iterator<Item = &SigningCertificate> {
        [&self.certificate].into_iter().chain(&self.issuers)
    }

    /// Checks the requirements of Notation that apply to each chain, regardless of the trusted CAs.
    pub(super) fn check_chain(&self) -> Result<(), SignatureError> {
        for (position, own) in self.chain().enumerate() {
            let is_in_order = self.issuers.get(position).map_or(own.is_self_issued, |issuer| own.follows(issuer));
            let problem = match &own.violation {
                Some(violation) => violation,
                None if is_in_order => continue,
                None => "is not followed by its issuer; a signature needs the whole chain, ending with its root",
            };
            return Err(SignatureError::invalid(format_args!(
                "the certificate \"{:.80}\" {problem}",
                own.subject.to_string()
            )));
        }
        Ok(())
    }
}

fn check_key(envelope: &NotationEnvelope, certificate: &SigningCertificate) -> Result<(), SignatureError> {
    let unsupported = "the key of the certificate is unsupported; use RSA with 2048, 3072 or 4096 bits, P-256 or P-384";
    let (name, algorithm) = certificate.algorithm().ok_or_else(|| SignatureError::invalid(unsupported))?;
    if text(envelope, "alg")? != name {
        return Err(SignatureError::invalid(format_args!("the key of the certificate needs the algorithm {name}")));
    }
    if !certificate.has_signed(algorithm, &envelope.message, &envelope.signature) {
        return Err(SignatureError::invalid("the signature was not made with the key of its certificate"));
    }
    Ok(())
}

fn scheme(envelope: &NotationEnvelope) -> Result<NotationScheme, SignatureError> {
    match text(envelope, SCHEME)? {
        "notary.x509" => {
            let token = envelope.timestamp.as_ref().ok_or("the signature has no timestamp");
            let time = token.and_then(|token| SignedTime::read(token, &envelope.signature).ok_or(INVALID_TIMESTAMP));
            Ok(NotationScheme::X509(time.map(Box::new)))
        }
        "notary.x509.signingAuthority" if envelope.headers.get(PLUGIN).is_some_and(|name| name != AWS_PLUGIN) => {
            Err(SignatureError::invalid(format_args!("the verification plugin {} is unknown", text(envelope, PLUGIN)?)))
        }
        "notary.x509.signingAuthority" => Ok(NotationScheme::Aws {
            profile: text(envelope, AWS_PROFILE)?.to_owned(),
            at_ms: time(envelope, AUTHENTIC_TIME)?,
        }),
        other => Err(SignatureError::invalid(format_args!("the signing scheme {other} is unknown"))),
    }
}

fn check_critical(envelope: &NotationEnvelope, scheme: &NotationScheme) -> Result<(), SignatureError> {
    let further: &[&str] = if matches!(scheme, NotationScheme::Aws { .. }) { &AWS_HEADERS } else { &[] };
    let is_known = |name: &str| {
        ([SCHEME, EXPIRY].contains(&name) || further.contains(&name)) && envelope.headers.contains_key(name)
    };
    let names = envelope.headers.get("crit").and_then(Value::as_array).ok_or_else(|| lacks("crit"))?;
    match names.iter().find(|name| !name.as_str().is_some_and(is_known)) {
        Some(name) => Err(SignatureError::invalid(format_args!("the critical header {name} is unknown or missing"))),
        None => Ok(()),
    }
}

fn lacks(name: &str) -> SignatureError {
    SignatureError::malformed(format_args!("it has no valid header {name}"))
}

fn text<'e>(envelope: &'e NotationEnvelope, name: &str) -> Result<&'e str, SignatureError> {
    envelope.headers.get(name).and_then(Value::as_str).ok_or_else(|| lacks(name))
}

fn time(envelope: &NotationEnvelope, name: &str) -> Result<u64, SignatureError> {
    let time = DateTime::parse_from_rfc3339(text(envelope, name)?).map_err(|_| lacks(name))?;
    time.timestamp_millis().try_into().map_err(|_| lacks(name))
}
