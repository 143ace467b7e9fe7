//! Signers, the gates that require their signatures, and quarantines.
//!
//! ```text
//! sys   "meta.signer.settings" prefix 0 name   SignerRow
//!       "meta.signer.root" prefix 0 name       the trusted root of a keyless signer, or its certificates, as JSON
//!       "meta.gate" prefix                     GateRow
//!       "meta.quarantine.digest" digest        the QuarantineRows that cover the digest
//!       "meta.quarantine.count"                number of these digests
//! ```
//!
//! A node verifies signatures before it proposes a tag, and adds [`TagEvidence`] to the command. The apply only checks
//! that the evidence is complete and current.

mod rows;

pub use rows::{
    GateChange, GateCommand, GateEvidence, GateProof, GateRefusal, GateRequirement, GateRow, QuarantineRow,
    SignatureEvidence, SignerName, SignerRow, SignerTrust, TagEvidence,
};

use crate::codec::read;
use crate::deletion::attached_tag_stem;
use crate::family::Family;
use crate::id::RepoId;
use crate::level::{FURTHER_SIGNATURES, early_limit, level};
use crate::limits::{ACK_CLOSURE, GATES, SIGNERS};
use crate::manifest_tree::for_each_group;
use crate::policy::RepoPrefix;
use crate::query::{self, list};
use crate::row::ChildKind;
use crate::view::{View, ViewError};
use portolan_oci::{Digest, RepoName, Tag};
use std::collections::BTreeSet;

const SIGNER: &[u8] = b"meta.signer.settings";
const GATE: &[u8] = b"meta.gate";
const QUARANTINE: &[u8] = b"meta.quarantine.digest";
pub const QUARANTINE_COUNT: &[u8] = b"meta.quarantine.count";

fn signer_keys(prefix: &RepoPrefix) -> Vec<u8> {
    [SIGNER, prefix.as_str().as_bytes(), &[0]].concat()
}

pub fn signer_key(name: &SignerName) -> Vec<u8> {
    [&signer_keys(&name.prefix), name.name.as_bytes()].concat()
}

pub fn root_key(SignerName { prefix, name }: &SignerName) -> Vec<u8> {
    format!("meta.signer.root{prefix}\0{name}").into()
}

pub fn gate_key(prefix: &RepoPrefix) -> Vec<u8> {
    [GATE, prefix.as_str().as_bytes()].concat()
}

pub fn quarantine_key(digest: &Digest) -> Vec<u8> {
    [QUARANTINE, digest.to_string().as_bytes()].concat()
}

pub fn signer(view: &dyn View, name: &SignerName) -> Result<Option<SignerRow>, ViewError> {
    read(view, Family::Sys, &signer_key(name))
}

/// Returns the trusted root of a keyless signer.
pub fn trusted_root(view: &dyn View, name: &SignerName) -> Result<Option<String>, ViewError> {
    read(view, Family::Sys, &root_key(name))
}

/// Returns all signers, ordered by prefix and name.
pub fn signers(view: &dyn View) -> Result<Vec<SignerRow>, ViewError> {
    list(view, Family::Sys, SIGNER, None, SIGNERS, |_, row| Some(row))
}

/// Returns the signers that cover a repository, those of the shortest prefix first.
pub fn signers_of(view: &dyn View, repo: &RepoName) -> Result<Vec<SignerRow>, ViewError> {
    let mut found = Vec::new();
    for prefix in RepoPrefix::covering(repo) {
        found.extend(list(view, Family::Sys, &signer_keys(&prefix), None, SIGNERS, |_, row: SignerRow| Some(row))?);
    }
    Ok(found)
}

pub fn gate(view: &dyn View, prefix: &RepoPrefix) -> Result<Option<GateRow>, ViewError> {
    read(view, Family::Sys, &gate_key(prefix))
}

/// Returns all gates, ordered by prefix.
pub fn gates(view: &dyn View) -> Result<Vec<GateRow>, ViewError> {
    list(view, Family::Sys, GATE, None, GATES, |_, row| Some(row))
}

/// Returns the gates on all prefixes of a repository, the shortest first.
pub fn gates_of(view: &dyn View, repo: &RepoName) -> Result<Vec<GateRow>, ViewError> {
    RepoPrefix::covering(repo).iter().filter_map(|prefix| gate(view, prefix).transpose()).collect()
}

/// The tag under which cosign stores legacy signatures of an image.
#[must_use]
pub fn signature_tag(image: &Digest) -> Option<Tag> {
    format!("{}.sig", attached_tag_stem(image)?).parse().ok()
}

/// Returns the manifest with the legacy attestations of an image. They count from level 4 on.
pub fn legacy_attestations(view: &dyn View, repo: &RepoName, image: &Digest) -> Result<Option<Digest>, ViewError> {
    let tag = attached_tag_stem(image).and_then(|stem| format!("{stem}.att").parse().ok());
    let Some(row) = tag.map(|tag| query::tag(view, repo, &tag)).transpose()?.flatten() else { return Ok(None) };
    Ok((level(view)? >= FURTHER_SIGNATURES).then_some(row.digest))
}

/// Returns the quarantines that cover a digest, below any prefix.
pub fn quarantines_of(view: &dyn View, digest: &Digest) -> Result<Vec<QuarantineRow>, ViewError> {
    Ok(read(view, Family::Sys, &quarantine_key(digest))?.unwrap_or_default())
}

/// Returns a quarantine that stops pulls of a manifest. It reads a single key, so a cached result stays valid while
/// other rows change.
pub fn quarantine(view: &dyn View, repo: &RepoName, digest: &Digest) -> Result<Option<QuarantineRow>, ViewError> {
    Ok(quarantines_of(view, digest)?.into_iter().find(|row| row.prefix.covers(repo)))
}

/// Returns the quarantines that were ordered for the next `limit` digests, with the last digest if there may be more.
pub fn quarantines(
    view: &dyn View,
    after: Option<&Digest>,
    limit: usize,
) -> Result<(Vec<QuarantineRow>, Option<Digest>), ViewError> {
    let after = after.map(quarantine_key);
    let page = list(view, Family::Sys, QUARANTINE, after.as_deref(), limit, |key, rows: Vec<QuarantineRow>| {
        Some((std::str::from_utf8(key).ok()?.parse::<Digest>().ok()?, rows))
    })?;
    let next = page.last().filter(|_| page.len() == limit).map(|(digest, _)| *digest);
    let ordered = page.into_iter().flat_map(|(digest, rows)| rows.into_iter().filter(move |row| row.image == digest));
    Ok((ordered.collect(), next))
}

pub fn quarantine_count(view: &dyn View) -> Result<usize, ViewError> {
    Ok(read(view, Family::Sys, QUARANTINE_COUNT)?.unwrap_or(0))
}

/// Returns the manifests that an index lists, also through other indexes. Below level 5, it looks into no further index
/// beyond [`ACK_CLOSURE`] manifests.
pub fn platforms(view: &dyn View, repo: RepoId, index: &Digest) -> Result<BTreeSet<Digest>, ViewError> {
    let (mut found, mut pending) = (BTreeSet::new(), vec![*index]);
    let limit = early_limit(view, ACK_CLOSURE)?;
    while let Some(digest) = pending.pop().filter(|_| found.len() <= limit) {
        let Some(row) = query::manifest_row(view, repo, &digest)? else { continue };
        for_each_group(view, repo, &digest, row, |children| {
            let manifests = children.iter().filter(|child| child.kind == ChildKind::Manifest);
            pending.extend(manifests.map(|child| child.digest).filter(|digest| found.insert(*digest)));
            true
        })?;
    }
    Ok(found)
}

/// Returns why no tag may move to a manifest: it is quarantined, or it is an index that lists such a manifest.
pub fn quarantine_within(view: &dyn View, name: &RepoName, image: &Digest) -> Result<Option<GateRefusal>, ViewError> {
    if quarantine_count(view)? == 0 {
        return Ok(None);
    }
    let listed = query::repo(view, name)?.map(|repo| platforms(view, repo.id, image)).transpose()?;
    for digest in [*image].into_iter().chain(listed.into_iter().flatten()) {
        if let Some(row) = quarantine(view, name, &digest)? {
            return Ok(Some(row.refusal(name, digest)));
        }
    }
    Ok(None)
}
