//! Signatures, SBOMs and other manifests that refer to an image.

use super::copies::listed_bytes;
use super::fields::artifact_type;
use super::report::ReferrerReport;
use portolan_meta::deletion::attached_tag;
use portolan_meta::id::RepoId;
use portolan_meta::query;
use portolan_meta::row::ManifestRow;
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, RepoName, Tag};
use std::collections::BTreeMap;

/// Types of signatures: those of cosign 2 and of notation.
const SIGNATURES: [&str; 2] = ["application/vnd.dev.cosign.artifact.sig.", "application/vnd.cncf.notary.signature"];
/// Type of the signatures and attestations of cosign 3. An annotation distinguishes them.
const BUNDLE: &str = "application/vnd.dev.sigstore.bundle";
const BUNDLE_CONTENT: &str = "dev.sigstore.bundle.predicateType";
const BUNDLE_OF_SIGNATURE: &str = "https://sigstore.dev/cosign/sign/v1";
/// End of the tag with which cosign 2 attaches signatures.
const SIGNATURE_TAG: &str = ".sig";

/// The manifests that refer to an image by their subject, or with a tag such as `sha256-….sig`: at most `limit` of each
/// kind.
pub(super) fn referrers(
    view: &dyn View,
    (name, repo): (&RepoName, RepoId),
    image: &Digest,
    limit: usize,
) -> Result<Vec<ReferrerReport>, ViewError> {
    let by_subject = query::referrers(view, name, image, None, None, limit)?;
    let mut found: BTreeMap<Digest, Option<Tag>> = by_subject.into_iter().map(|(digest, _)| (digest, None)).collect();
    for tag in tags_for(view, name, image, limit)? {
        if let Some(row) = query::tag(view, name, &tag)? {
            found.insert(row.digest, Some(tag));
        }
    }
    let mut reports = Vec::new();
    for (digest, tag) in found {
        let Some(row) = query::manifest_row(view, repo, &digest)? else { continue };
        reports.push(ReferrerReport {
            digest,
            artifact_type: artifact_type(&row),
            signature: is_signature(&row, tag.as_ref()),
            tag: tag.map(|tag| tag.to_string()),
            bytes: listed_bytes(&row),
            annotations: row.annotations,
        });
    }
    Ok(reports)
}

/// The tags that attach something to an image. Without a kind such as `.sig`, the tag is a list of referrers, which the
/// repository has anyway.
fn tags_for(view: &dyn View, name: &RepoName, image: &Digest, limit: usize) -> Result<Vec<Tag>, ViewError> {
    let stem = format!("{}-{}", image.algorithm(), image.hex());
    let Ok(list) = stem.parse::<Tag>() else { return Ok(Vec::new()) };
    let after = query::tags(view, name, Some(&list), limit)?.unwrap_or_default();
    Ok(after.into_iter().take_while(|tag| attached_tag(tag).as_ref() == Some(image)).collect())
}

fn is_signature(row: &ManifestRow, tag: Option<&Tag>) -> bool {
    let artifact_type = row.artifact_type.as_deref().unwrap_or_default();
    let is_signed_bundle = || row.annotations.get(BUNDLE_CONTENT).is_some_and(|content| content == BUNDLE_OF_SIGNATURE);
    tag.is_some_and(|tag| tag.as_str().ends_with(SIGNATURE_TAG))
        || SIGNATURES.iter().any(|signature| artifact_type.starts_with(signature))
        || (artifact_type.starts_with(BUNDLE) && is_signed_bundle())
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{BUNDLE_CONTENT, ManifestRow, is_signature, referrers};
    use portolan_meta::query;
    use portolan_registry_deletion::lifecycle::fixtures::{TestRegistry, digest};

    #[test]
    fn signatures_are_distinguished_from_attestations() {
        let row = |artifact_type: &str, content: &str| ManifestRow {
            media_type: String::new(),
            size: 0,
            parts: 1,
            children: Vec::new(),
            subject: None,
            artifact_type: Some(artifact_type.to_owned()),
            annotations: [(BUNDLE_CONTENT.to_owned(), content.to_owned())].into(),
            at_ms: 0,
        };
        let bundle = "application/vnd.dev.sigstore.bundle.v0.3+json";
        for (artifact_type, content, tag, expected) in [
            ("application/vnd.dev.cosign.artifact.sig.v1+json", "", None, true),
            ("application/vnd.cncf.notary.signature", "", None, true),
            (bundle, "https://sigstore.dev/cosign/sign/v1", None, true),
            (bundle, "https://slsa.dev/provenance/v1", None, false),
            ("application/spdx+json", "", None, false),
            ("", "", Some("sha256-0.sig"), true),
            ("", "", Some("sha256-0.att"), false),
        ] {
            let tag = tag.map(|tag| tag.parse().unwrap());
            assert_eq!(is_signature(&row(artifact_type, content), tag.as_ref()), expected, "{artifact_type} {tag:?}");
        }
    }

    #[test]
    fn tags_that_name_the_image_attach_manifests() {
        let mut registry = TestRegistry::new();
        registry.push("app", "image", &[("layer", 10)], &["v1"]);
        let stem = format!("sha256-{}", digest("image").hex());
        registry.push("app", "signature", &[("payload", 5)], &[&format!("{stem}.sig")]);
        registry.push("app", "list", &[], &[&stem]);
        registry.push("app", "other", &[], &[&format!("sha256-{}.sig", digest("other image").hex())]);
        let (state, name) = (&registry.state, "app".parse().unwrap());
        let repo = query::repo(state, &name).unwrap().unwrap().id;
        let found = referrers(state, (&name, repo), &digest("image"), 10).unwrap();
        assert_eq!(found.len(), 1, "{found:?}");
        assert_eq!((found[0].digest, found[0].signature), (digest("signature"), true));
        assert_eq!(found[0].tag, Some(format!("{stem}.sig")));
        assert!(referrers(state, (&name, repo), &digest("other"), 10).unwrap().is_empty());
    }
}
