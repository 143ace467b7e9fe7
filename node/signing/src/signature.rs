//! Reads the signed content of a signature. Nothing outside of the signed bytes says what it vouches for.

use crate::error::{SignatureError, check_size};
use crate::json::check_values;
use crate::layers::{SignatureFormat, SignatureLayer};
use crate::legacy::LegacyContent;
use crate::notation::NotationSignature;
use crate::{engine, legacy};
use data_encoding::HEXLOWER;
use portolan_oci::{Algorithm, Digest};
use serde::Deserialize;
use serde_json::value::RawValue;
use sigstore_verify::types::{ArtifactDigest, Bundle, DsseEnvelope, HashAlgorithm, SignatureBytes, SignatureContent};
use sigstore_verify::{VerificationPolicy, VerificationResult, Verifier};

/// Maximum size of the blob of a signature or an attestation.
pub const MAX_SIGNATURE_BYTES: usize = 16 << 20;
/// Maximum size of each part that is not a predicate: certificates and log entries, subjects, a legacy payload.
const MAX_PART_BYTES: usize = 256 << 10;
const MAX_BUNDLE_VALUES: usize = 10_000;
/// The library reads a keyless statement into a tree, which takes about 32 MiB at this limit.
const MAX_STATEMENT_VALUES: usize = 500_000;
/// Each log entry and each timestamp costs a verification.
const MAX_PROOFS: usize = 16;
const MAX_TYPE_BYTES: usize = 1_024;
const IN_TOTO: &str = "application/vnd.in-toto+json";
/// The predicate type of a plain signature in a bundle.
pub const COSIGN_SIGNATURE: &str = "https://sigstore.dev/cosign/sign/v1";

#[derive(Deserialize)]
struct InTotoStatement<'a> {
    #[serde(borrow)]
    subject: &'a RawValue,
    #[serde(rename = "predicateType")]
    predicate_type: String,
}

#[derive(Deserialize)]
struct InTotoSubject {
    digest: SubjectDigests,
}

#[derive(Deserialize)]
struct SubjectDigests {
    sha256: Option<String>,
    sha512: Option<String>,
}

/// A signature or an attestation whose content names an image. It has not been verified yet.
pub struct Signature {
    /// `None` for a plain signature.
    pub predicate_type: Option<String>,
    pub(crate) proof: SignatureProof,
}

pub(crate) enum SignatureProof {
    Cosign(Box<CosignSignature>),
    Notation(Box<NotationSignature>),
}

pub(crate) struct CosignSignature {
    /// The bytes that were signed.
    pub(crate) message: Vec<u8>,
    pub(crate) signed: SignatureBytes,
    /// An error matters only to keyless signers.
    bundle: Result<Bundle, SignatureError>,
    image: Digest,
}

impl Signature {
    /// Reads the blob of a layer. Fails unless its signed content names the image.
    pub fn parse(layer: &SignatureLayer, blob: &[u8], image: &Digest) -> Result<Self, SignatureError> {
        engine::install();
        check_size(blob.len(), "bytes", MAX_SIGNATURE_BYTES)?;
        match layer.format {
            SignatureFormat::Bundle => Self::of_bundle(blob, image),
            SignatureFormat::Legacy => Self::of_legacy(layer, blob, image),
            SignatureFormat::LegacyAttestation => Self::of_attestation(layer, blob, image),
            SignatureFormat::Notation => {
                let signature = NotationSignature::parse(&layer.blob.media_type, blob, image)?;
                Ok(Self { predicate_type: None, proof: SignatureProof::Notation(Box::new(signature)) })
            }
        }
    }

    fn of_cosign(predicate_type: Option<String>, signature: CosignSignature) -> Self {
        Self { predicate_type, proof: SignatureProof::Cosign(Box::new(signature)) }
    }

    fn of_attestation(layer: &SignatureLayer, blob: &[u8], image: &Digest) -> Result<Self, SignatureError> {
        let annotations = &layer.blob.annotations;
        check_size(annotations.values().map(String::len).sum(), "bytes in its annotations", MAX_PART_BYTES)?;
        check_values(blob, "JSON values", MAX_BUNDLE_VALUES)?;
        let envelope: DsseEnvelope = serde_json::from_slice(blob).map_err(SignatureError::malformed)?;
        if envelope.payload_type != IN_TOTO {
            return Err(SignatureError::malformed("the envelope has no in-toto statement"));
        }
        let statement = envelope.payload.as_bytes();
        let predicate_type = read_statement(statement, image)?;
        let bundle = check_values(statement, "JSON values in a keyless statement", MAX_STATEMENT_VALUES)
            .and_then(|()| legacy::to_bundle(annotations, LegacyContent::Attestation(&envelope)));
        let (message, signed) = (envelope.pae(), envelope.signature.sig.clone());
        Ok(Self::of_cosign(Some(predicate_type), CosignSignature { message, signed, bundle, image: *image }))
    }

    fn of_legacy(layer: &SignatureLayer, payload: &[u8], image: &Digest) -> Result<Self, SignatureError> {
        let annotations = &layer.blob.annotations;
        check_size(payload.len(), "bytes in its payload", MAX_PART_BYTES)?;
        check_size(annotations.values().map(String::len).sum(), "bytes in its annotations", MAX_PART_BYTES)?;
        if legacy::signed_image(payload)? != *image {
            return Err(SignatureError::OtherImage(*image));
        }
        let signed = annotations.get(legacy::SIGNATURE).map_or("", String::as_str);
        let signature = CosignSignature {
            message: payload.to_vec(),
            signed: SignatureBytes::from_base64(signed).map_err(SignatureError::malformed)?,
            bundle: legacy::to_bundle(annotations, LegacyContent::Signature(payload)),
            image: *image,
        };
        Ok(Self::of_cosign(None, signature))
    }

    fn of_bundle(blob: &[u8], image: &Digest) -> Result<Self, SignatureError> {
        check_values(blob, "JSON values", MAX_BUNDLE_VALUES)?;
        let text = std::str::from_utf8(blob).map_err(SignatureError::malformed)?;
        let bundle = Bundle::from_json(text).map_err(SignatureError::malformed)?;
        let envelope = match &bundle.content {
            SignatureContent::DsseEnvelope(envelope) if envelope.payload_type == IN_TOTO => envelope,
            _ => return Err(SignatureError::malformed("the bundle has no DSSE envelope with an in-toto statement")),
        };
        let (payload, material) = (envelope.payload.as_bytes(), &bundle.verification_material);
        check_size(blob.len().saturating_sub(payload.len() / 3 * 4), "bytes besides its statement", MAX_PART_BYTES)?;
        let proofs = material.tlog_entries.len() + material.timestamp_verification_data.rfc3161_timestamps.len();
        check_size(proofs, "log entries and timestamps", MAX_PROOFS)?;
        let predicate_type = Some(read_statement(payload, image)?).filter(|kind| kind != COSIGN_SIGNATURE);
        let (message, signed) = (envelope.pae(), envelope.signature.sig.clone());
        let is_usable = match bundle.signing_certificate() {
            Some(_) => check_values(payload, "JSON values in a keyless statement", MAX_STATEMENT_VALUES),
            None => Err(SignatureError::NoCertificate),
        };
        let bundle = is_usable.map(|()| bundle);
        Ok(Self::of_cosign(predicate_type, CosignSignature { message, signed, bundle, image: *image }))
    }
}

impl CosignSignature {
    /// Verifies the certificate, the log entry and the time. The inner error is that of the library.
    pub(crate) fn verify_keyless(
        &self,
        verifier: &Verifier,
        policy: &VerificationPolicy,
    ) -> Result<Result<VerificationResult, sigstore_verify::Error>, SignatureError> {
        let bundle = self.bundle.as_ref().map_err(Clone::clone)?;
        if !matches!(bundle.content, SignatureContent::DsseEnvelope(_)) {
            return Ok(verifier.verify(self.message.as_slice(), bundle, policy));
        }
        let algorithm = match self.image.algorithm() {
            Algorithm::Sha256 => HashAlgorithm::Sha2256,
            Algorithm::Sha512 => HashAlgorithm::Sha2512,
        };
        let hash = HEXLOWER.decode(self.image.hex().as_bytes()).map_err(SignatureError::malformed)?;
        Ok(verifier.verify(ArtifactDigest::new(algorithm, hash).map_err(SignatureError::malformed)?, bundle, policy))
    }
}

/// Returns the predicate type of a statement about the image. Skips the predicate, which may be a large SBOM.
fn read_statement(payload: &[u8], image: &Digest) -> Result<String, SignatureError> {
    let statement: InTotoStatement<'_> = serde_json::from_slice(payload).map_err(SignatureError::malformed)?;
    check_size(statement.subject.get().len(), "bytes in its subjects", MAX_PART_BYTES)?;
    check_size(statement.predicate_type.len(), "bytes in its predicate type", MAX_TYPE_BYTES)?;
    if statement.predicate_type.contains(char::is_control) {
        return Err(SignatureError::malformed("its predicate type has a control character"));
    }
    let subjects: Vec<InTotoSubject> =
        serde_json::from_str(statement.subject.get()).map_err(SignatureError::malformed)?;
    let mut named = subjects.into_iter().filter_map(|subject| match image.algorithm() {
        Algorithm::Sha256 => subject.digest.sha256,
        Algorithm::Sha512 => subject.digest.sha512,
    });
    if named.any(|hex| hex == *image.hex()) {
        Ok(statement.predicate_type)
    } else {
        Err(SignatureError::OtherImage(*image))
    }
}
