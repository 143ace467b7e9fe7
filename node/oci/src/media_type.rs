//! Media types of manifests and blobs.

/// OCI image manifest.
pub const OCI_MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
/// OCI image index.
pub const OCI_INDEX: &str = "application/vnd.oci.image.index.v1+json";
/// OCI artifact manifest, which image-spec 1.1 removed before its release. Some clients still push it.
pub const OCI_ARTIFACT: &str = "application/vnd.oci.artifact.manifest.v1+json";
/// OCI image configuration.
pub const OCI_CONFIG: &str = "application/vnd.oci.image.config.v1+json";
/// The empty JSON object `{}`, used as the config of artifacts without one.
pub const OCI_EMPTY: &str = "application/vnd.oci.empty.v1+json";
/// OCI layer, tar.
pub const OCI_LAYER: &str = "application/vnd.oci.image.layer.v1.tar";
/// OCI layer, tar with gzip.
pub const OCI_LAYER_GZIP: &str = "application/vnd.oci.image.layer.v1.tar+gzip";
/// OCI layer, tar with zstd.
pub const OCI_LAYER_ZSTD: &str = "application/vnd.oci.image.layer.v1.tar+zstd";
/// Docker image manifest, schema 2.
pub const DOCKER_MANIFEST: &str = "application/vnd.docker.distribution.manifest.v2+json";
/// Docker manifest list.
pub const DOCKER_LIST: &str = "application/vnd.docker.distribution.manifest.list.v2+json";
/// Docker image configuration.
pub const DOCKER_CONFIG: &str = "application/vnd.docker.container.image.v1+json";
/// Docker layer, tar with gzip.
pub const DOCKER_LAYER: &str = "application/vnd.docker.image.rootfs.diff.tar.gzip";
/// Docker layer that clients download from another server instead of pushing it.
pub const DOCKER_FOREIGN_LAYER: &str = "application/vnd.docker.image.rootfs.foreign.diff.tar.gzip";
/// Docker image manifest, schema 1; not supported.
pub const DOCKER_SCHEMA1: &str = "application/vnd.docker.distribution.manifest.v1+json";
/// Docker image manifest, schema 1 with signatures; not supported.
pub const DOCKER_SCHEMA1_SIGNED: &str = "application/vnd.docker.distribution.manifest.v1+prettyjws";
/// Generic binary data.
pub const OCTET_STREAM: &str = "application/octet-stream";
/// The artifact type of the manifest in which BuildKit stores the provenance and the SBOM of a platform.
pub const BUILD_ATTESTATION: &str = "application/vnd.docker.attestation.manifest.v1+json";
/// An SBOM in the format of CycloneDX.
pub const CYCLONEDX: &str = "application/vnd.cyclonedx+json";

/// Defaults of HTTP clients. They describe the encoding of a body, not the kind of manifest.
const GENERIC: [&str; 4] = ["application/json", OCTET_STREAM, "text/plain", "application/x-www-form-urlencoded"];
/// Types of manifests with a known structure.
const KNOWN_MANIFESTS: [&str; 7] =
    [OCI_MANIFEST, OCI_INDEX, OCI_ARTIFACT, DOCKER_MANIFEST, DOCKER_LIST, DOCKER_SCHEMA1, DOCKER_SCHEMA1_SIGNED];

const OCI_NONDISTRIBUTABLE_PREFIX: &str = "application/vnd.oci.image.layer.nondistributable.";
/// Prefixes of the types of blobs. BuildKit cache manifests list such blobs where an index lists manifests.
const BLOB_PREFIXES: [&str; 5] = [
    "application/vnd.oci.image.layer.",
    "application/vnd.docker.image.rootfs.",
    "application/vnd.buildkit.cacheconfig.",
    OCI_CONFIG,
    DOCKER_CONFIG,
];

/// Maximum length in bytes (RFC 6838, section 4.2: two names of at most 127 characters).
pub const MAX_BYTES: usize = 255;

/// Returns a `Content-Type` without its parameters.
#[must_use]
pub fn essence(content_type: &str) -> &str {
    content_type.split(';').next().unwrap_or_default().trim()
}

/// Whether the type has the form `type/subtype`, each with at most 127 of the characters that RFC 6838, section 4.2,
/// permits.
#[must_use]
pub fn is_well_formed(media_type: &str) -> bool {
    let is_name = |name: &str| {
        let mut bytes = name.bytes();
        name.len() <= 127
            && bytes.next().is_some_and(|byte| byte.is_ascii_alphanumeric())
            && bytes.all(|byte| byte.is_ascii_alphanumeric() || b"!#$&-^_.+".contains(&byte))
    };
    media_type.split_once('/').is_some_and(|(kind, subtype)| is_name(kind) && is_name(subtype))
}

/// Whether the type does not identify a kind of manifest.
#[must_use]
pub fn is_generic(media_type: &str) -> bool {
    GENERIC.contains(&media_type)
}

/// Whether the type identifies a kind of manifest that this registry does not know, such as a custom or future one.
#[must_use]
pub fn is_unknown_manifest(media_type: &str) -> bool {
    !is_generic(media_type) && !KNOWN_MANIFESTS.contains(&media_type)
}

/// Whether layers of this type are downloaded from another server. Registries must not require them (image-spec,
/// "Non-Distributable Layers").
#[must_use]
pub fn is_nondistributable(media_type: &str) -> bool {
    media_type == DOCKER_FOREIGN_LAYER || media_type.starts_with(OCI_NONDISTRIBUTABLE_PREFIX)
}

/// Whether clients always request this type as a manifest, so that a blob with the digest would not be sufficient.
#[must_use]
pub fn is_known_manifest(media_type: &str) -> bool {
    KNOWN_MANIFESTS.contains(&media_type)
}

/// Whether an entry of an index is a blob, as in the cache manifests of BuildKit.
#[must_use]
pub fn is_blob_in_index(media_type: &str) -> bool {
    BLOB_PREFIXES.iter().any(|prefix| media_type.starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use super::{
        DOCKER_FOREIGN_LAYER, DOCKER_LAYER, DOCKER_SCHEMA1, OCI_INDEX, OCI_LAYER, OCI_MANIFEST, OCTET_STREAM, essence,
        is_blob_in_index, is_generic, is_known_manifest, is_nondistributable, is_unknown_manifest, is_well_formed,
    };

    #[test]
    fn essence_removes_parameters_and_whitespace() {
        let cases = [("a/b", "a/b"), ("a/b; charset=utf-8", "a/b"), (" a/b ;x", "a/b"), ("", "")];
        for (content_type, want) in cases {
            assert_eq!(essence(content_type), want);
        }
    }

    #[test]
    fn a_media_type_needs_a_type_and_a_subtype() {
        let long = format!("a/{}", "b".repeat(127));
        let too_long = format!("a/{}", "b".repeat(128));
        let cases = [
            (OCI_MANIFEST, true),
            ("a/b", true),
            ("application/vnd.example+json", true),
            (long.as_str(), true),
            (too_long.as_str(), false),
            ("", false),
            ("a", false),
            ("/", false),
            ("a/", false),
            ("/b", false),
            ("a/b/c", false),
            ("a/b c", false),
            ("a/b\r\nX-Header: 1", false),
            (".a/b", false),
        ];
        for (media_type, want) in cases {
            assert_eq!(is_well_formed(media_type), want, "{media_type:?}");
        }
    }

    #[test]
    fn generic_types_are_not_unknown_manifest_types() {
        let cases = [
            ("application/json", true, false),
            (OCTET_STREAM, true, false),
            (OCI_MANIFEST, false, false),
            (DOCKER_SCHEMA1, false, false),
            ("application/vnd.example.manifest+json", false, true),
        ];
        for (media_type, generic, unknown) in cases {
            assert_eq!((is_generic(media_type), is_unknown_manifest(media_type)), (generic, unknown), "{media_type}");
        }
    }

    #[test]
    fn known_media_types_distinguish_blobs_from_manifests() {
        let cases = [
            (DOCKER_FOREIGN_LAYER, true, true, false),
            ("application/vnd.oci.image.layer.nondistributable.v1.tar+gzip", true, true, false),
            (OCI_LAYER, false, true, false),
            (DOCKER_LAYER, false, true, false),
            ("application/vnd.buildkit.cacheconfig.v0", false, true, false),
            (OCI_MANIFEST, false, false, true),
            (OCI_INDEX, false, false, true),
            ("application/vnd.example.manifest+json", false, false, false),
            ("application/vnd.containerd.container.criu.checkpoint.criu.tar", false, false, false),
            ("", false, false, false),
        ];
        for (media_type, elsewhere, blob, manifest) in cases {
            let found = (is_nondistributable(media_type), is_blob_in_index(media_type), is_known_manifest(media_type));
            assert_eq!(found, (elsewhere, blob, manifest), "{media_type}");
        }
    }
}
