//! The legacy format of cosign: a payload that names the image, with everything else in annotations.

use crate::error::SignatureError;
use data_encoding::{BASE64, HEXLOWER_PERMISSIVE};
use portolan_oci::Digest;
use serde::Deserialize;
use serde_json::json;
use sigstore_verify::types::{Bundle, DsseEnvelope};
use std::collections::BTreeMap;

pub(crate) const SIGNATURE: &str = "dev.cosignproject.cosign/signature";
const CERTIFICATE: &str = "dev.sigstore.cosign/certificate";
const LOG_ENTRY: &str = "dev.sigstore.cosign/bundle";
const TIMESTAMP: &str = "dev.sigstore.cosign/rfc3161timestamp";

#[derive(Deserialize)]
struct LegacyPayload {
    #[serde(alias = "Critical")]
    critical: CriticalClaims,
}

#[derive(Deserialize)]
struct CriticalClaims {
    #[serde(alias = "Image")]
    image: ImageClaim,
}

#[derive(Deserialize)]
struct ImageClaim {
    #[serde(rename = "docker-manifest-digest", alias = "Docker-manifest-digest")]
    digest: Digest,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct LogPromise {
    signed_entry_timestamp: String,
    payload: PromisedEntry,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PromisedEntry {
    body: String,
    integrated_time: i64,
    log_index: i64,
    #[serde(rename = "logID")]
    log_id: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct LoggedKind {
    kind: String,
    api_version: String,
}

#[derive(Deserialize)]
struct LegacyTimestamp {
    #[serde(rename = "SignedRFC3161Timestamp")]
    signed: String,
}

/// Returns the image that a payload names. As in cosign, the name of its repository does not count.
pub(crate) fn signed_image(payload: &[u8]) -> Result<Digest, SignatureError> {
    Ok(serde_json::from_slice::<LegacyPayload>(payload).map_err(SignatureError::malformed)?.critical.image.digest)
}

#[derive(Clone, Copy)]
pub(crate) enum LegacyContent<'a> {
    Signature(&'a [u8]),
    Attestation(&'a DsseEnvelope),
}

/// Returns a keyless signature or attestation as a bundle.
pub(crate) fn to_bundle(
    annotations: &BTreeMap<String, String>,
    content: LegacyContent<'_>,
) -> Result<Bundle, SignatureError> {
    let annotation = |name: &str| annotations.get(name).filter(|text| !text.is_empty());
    let pem = annotation(CERTIFICATE).ok_or(SignatureError::NoCertificate)?;
    let certificates = portolan_pem::certificates(pem.as_bytes()).map_err(SignatureError::malformed)?;
    let certificates: Vec<_> = certificates.iter().map(|der| json!({ "rawBytes": BASE64.encode(der) })).collect();
    let entry = annotation(LOG_ENTRY).map(|text| log_entry(text)).transpose()?;
    // That of an attestation covers its whole envelope, which a bundle cannot express.
    let timestamp = annotation(TIMESTAMP).filter(|_| matches!(content, LegacyContent::Signature(_)));
    let timestamp = timestamp.map(|text| serde_json::from_str::<LegacyTimestamp>(text)).transpose();
    let timestamp = timestamp.map_err(SignatureError::malformed)?.map(|at| json!({ "signedTimestamp": at.signed }));
    // Version 0.1 needs the log's promise, but no proof of inclusion. Version 0.2 can do with a timestamp alone.
    let version = if entry.is_some() { "0.1" } else { "0.2" };
    let mut bundle = json!({
        "mediaType": format!("application/vnd.dev.sigstore.bundle+json;version={version}"),
        "verificationMaterial": {
            "x509CertificateChain": { "certificates": certificates },
            "tlogEntries": Vec::from_iter(entry),
            "timestampVerificationData": { "rfc3161Timestamps": Vec::from_iter(timestamp) },
        },
    });
    match content {
        LegacyContent::Attestation(envelope) => bundle["dsseEnvelope"] = json!(envelope),
        LegacyContent::Signature(payload) => {
            let hash = ring::digest::digest(&ring::digest::SHA256, payload);
            bundle["messageSignature"] = json!({
                "messageDigest": { "algorithm": "SHA2_256", "digest": BASE64.encode(hash.as_ref()) },
                "signature": annotation(SIGNATURE),
            });
        }
    }
    Bundle::from_json(&bundle.to_string()).map_err(SignatureError::malformed)
}

fn log_entry(annotation: &str) -> Result<serde_json::Value, SignatureError> {
    let promise: LogPromise = serde_json::from_str(annotation).map_err(SignatureError::malformed)?;
    let log_id = HEXLOWER_PERMISSIVE.decode(promise.payload.log_id.as_bytes()).map_err(SignatureError::malformed)?;
    let body = BASE64.decode(promise.payload.body.as_bytes()).map_err(SignatureError::malformed)?;
    let LoggedKind { kind, api_version } = serde_json::from_slice(&body).map_err(SignatureError::malformed)?;
    Ok(json!({
        "logIndex": promise.payload.log_index.to_string(),
        "logId": { "keyId": BASE64.encode(&log_id) },
        "kindVersion": { "kind": kind, "version": api_version },
        "integratedTime": promise.payload.integrated_time.to_string(),
        "inclusionPromise": { "signedEntryTimestamp": promise.signed_entry_timestamp },
        "canonicalizedBody": promise.payload.body,
    }))
}
