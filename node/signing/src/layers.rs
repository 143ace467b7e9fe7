//! Finds the signatures in a manifest, and tells attachments from images.

use crate::error::SignatureError;
use crate::json::check_values;
use crate::notation::{COSE, JWS};
use portolan_oci::Descriptor;
use portolan_oci::manifest::{ManifestKind, ParsedManifest};
use serde::Deserialize;

const LEGACY_PAYLOAD: &str = "application/vnd.dev.cosign.simplesigning.v1+json";
const DSSE_ENVELOPE: &str = "application/vnd.dsse.envelope.v1+json";
/// Maximum number of JSON values in a manifest with signatures. This is enough for a thousand signatures.
const MAX_VALUES: usize = 50_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SignatureFormat {
    /// A Sigstore bundle with a DSSE envelope, as a referrer.
    Bundle,
    /// A JSON payload with the signature in an annotation, under the tag `sha256-….sig` or as a referrer.
    Legacy,
    /// A DSSE envelope with everything else in annotations, under the tag `sha256-….att`.
    LegacyAttestation,
    /// A JWS or COSE envelope, as a referrer.
    Notation,
}

impl SignatureFormat {
    /// The format of a referrer, if it is a signature or an attestation.
    #[must_use]
    pub fn of_artifact(artifact_type: &str) -> Option<Self> {
        match artifact_type {
            "application/vnd.dev.cosign.artifact.sig.v1+json" => Some(Self::Legacy),
            "application/vnd.cncf.notary.signature" => Some(Self::Notation),
            other => other.starts_with("application/vnd.dev.sigstore.bundle").then_some(Self::Bundle),
        }
    }

    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Bundle => "bundle",
            Self::Legacy | Self::LegacyAttestation => "legacy",
            Self::Notation => "notation",
        }
    }
}

/// A blob with one signature.
#[derive(Clone, Debug)]
pub struct SignatureLayer {
    pub format: SignatureFormat,
    pub blob: Descriptor,
}

/// Returns the signatures of a manifest, the newest first. Legacy signatures of one payload share their blob, so the
/// parser of the registry, which lists each blob once, does not do.
pub fn signature_layers(format: SignatureFormat, manifest: &[u8]) -> Result<Vec<SignatureLayer>, SignatureError> {
    #[derive(Deserialize)]
    struct SignatureManifest {
        layers: Vec<Descriptor>,
    }
    check_values(manifest, "JSON values in its manifest", MAX_VALUES)?;
    let mut layers = serde_json::from_slice::<SignatureManifest>(manifest).map_err(SignatureError::malformed)?.layers;
    layers.retain(|layer| match format {
        SignatureFormat::Legacy => layer.media_type == LEGACY_PAYLOAD,
        SignatureFormat::LegacyAttestation => layer.media_type == DSSE_ENVELOPE,
        SignatureFormat::Notation => [JWS, COSE].contains(&layer.media_type.as_str()),
        SignatureFormat::Bundle => SignatureFormat::of_artifact(&layer.media_type) == Some(format),
    });
    if layers.is_empty() {
        return Err(SignatureError::malformed("its manifest has no layer with the media type of a signature"));
    }
    Ok(layers.into_iter().rev().map(|blob| SignatureLayer { format, blob }).collect())
}

/// Whether no runtime can take a manifest for an image or a chart, because it lists only signatures and documents.
#[must_use]
pub fn is_attachment(manifest: &ParsedManifest) -> bool {
    let is_document = |blob: &Descriptor| {
        let media_type = blob.media_type.to_ascii_lowercase();
        // Runtimes take a layer of an unspecific type for an archive.
        !media_type.is_empty()
            && !["tar", "layer", "rootfs", "gzip", "zstd", "wasm", "octet-stream"]
                .iter()
                .any(|word| media_type.contains(word))
    };
    // Docker unpacks each layer with one of its own types. The first blob is the configuration.
    let is_runtime_type = |blob: &Descriptor| {
        ["application/vnd.oci.image.", "application/vnd.docker."].iter().any(|own| blob.media_type.starts_with(own))
    };
    let lists_others = !(manifest.manifests.is_empty() && manifest.either.is_empty() && manifest.optional.is_empty());
    manifest.kind == ManifestKind::Image
        && !lists_others
        && manifest.blobs.iter().all(is_document)
        && !manifest.blobs.iter().skip(1).any(is_runtime_type)
}
