//! The parsed facts of a manifest. The state machine needs them, because it never parses a manifest.

use bytes::Bytes;
use portolan_meta::command::{ManifestBytes, PutManifest};
use portolan_meta::gate::TagEvidence;
use portolan_meta::limits::MANIFEST_FACT_BYTES;
use portolan_oci::manifest::ParsedManifest;
use portolan_oci::{Digest, RepoName, Tag};
use std::collections::{BTreeMap, BTreeSet};

/// The command that puts a manifest. The caller adds the bytes and the children. Annotations that would make the log
/// entry too long stay only in the bytes of the manifest, where a list of referrers finds them.
pub(crate) fn put_command(
    repo: &RepoName,
    digest: Digest,
    bytes: &Bytes,
    parsed: ParsedManifest,
    tags: Vec<Tag>,
    by: String,
) -> PutManifest {
    let mut unique = BTreeSet::new();
    let names = parsed.media_type.len() + parsed.artifact_type.as_ref().map_or(0, String::len);
    let annotations = if names + annotation_bytes(&parsed.annotations) <= MANIFEST_FACT_BYTES {
        parsed.annotations
    } else {
        BTreeMap::new()
    };
    PutManifest {
        repo: repo.clone(),
        digest,
        media_type: parsed.media_type,
        size: bytes.len() as u64,
        bytes: ManifestBytes::Parts(0),
        children: Vec::new(),
        subject: parsed.subject.map(|subject| subject.digest),
        artifact_type: parsed.artifact_type,
        annotations,
        tags: tags.into_iter().filter(|tag| unique.insert(tag.clone())).collect(),
        by,
        absent: Vec::new(),
        groups: 0,
        is_durable: false,
        condition: None,
        evidence: TagEvidence::default(),
    }
}

/// Total length of the annotations in bytes.
pub(crate) fn annotation_bytes(annotations: &BTreeMap<String, String>) -> usize {
    annotations.iter().map(|(key, value)| key.len() + value.len()).sum()
}
