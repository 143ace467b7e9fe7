//! Whether a referrer belongs to its subject.
//!
//! BuildKit names a platform as the subject of its attestation, and lists both in the index. Builds with the same result
//! share the platform. If the attestation belonged to the platform, the provenance of one build, with its arguments,
//! would outlast the purge of that build, and travel with all others.

use crate::level::{LISTED_ATTESTATIONS, level};
use crate::row::ManifestRow;
use crate::view::{View, ViewError};
use portolan_oci::{Digest, media_type};

/// Whether a referrer of this type belongs only to the indexes that list it.
///
/// # Errors
/// See [`ViewError`].
pub fn belongs_to_indexes(view: &dyn View, artifact_type: Option<&str>) -> Result<bool, ViewError> {
    Ok(artifact_type == Some(media_type::BUILD_ATTESTATION) && level(view)? >= LISTED_ATTESTATIONS)
}

/// The subject of a manifest, if the manifest is kept, copied and removed with it.
///
/// # Errors
/// See [`ViewError`].
pub fn owning_subject(view: &dyn View, row: &ManifestRow) -> Result<Option<Digest>, ViewError> {
    Ok(if belongs_to_indexes(view, row.artifact_type.as_deref())? { None } else { row.subject })
}
